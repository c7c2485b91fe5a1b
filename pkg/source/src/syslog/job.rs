//! Syslog as a job of a Promtail file: the labels of messages, and TLS.

use std::collections::HashMap;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};

use super::message::Header;
use crate::Stream;
use crate::context::Context;
use crate::scrape::{self, Discovered, meta_label};

const SEVERITIES: [&str; 8] =
    ["emergency", "alert", "critical", "error", "warning", "notice", "informational", "debug"];
const MAX_CACHED_NAMES: usize = 4096;

pub(super) struct Labeler {
    pub(super) settings: scrape::Syslog,
    names: HashMap<IpAddr, String>,
}

impl Labeler {
    pub(super) fn new(settings: scrape::Syslog) -> Self {
        Self { settings, names: HashMap::new() }
    }

    pub(super) fn stream(&mut self, context: &Context, header: &Header<'_>, sender: Option<IpAddr>) -> Arc<Stream> {
        let fields = [
            ("severity", SEVERITIES[usize::from(header.priority % 8)]),
            ("facility", if header.facility() == "clock" { "solaris-cron" } else { header.facility() }),
            ("hostname", header.host),
            ("app_name", header.app),
            ("proc_id", header.pid),
            ("msg_id", header.id),
        ];

        let given = fields.into_iter().filter(|(_, value)| !value.is_empty());
        let mut labels: Discovered =
            given.map(|(name, value)| (meta_label("__syslog_message_", name), value.into())).collect();
        if self.settings.labels_structured_data {
            for (name, value) in &header.data {
                labels.insert(meta_label("__syslog_message_sd_", name), value.clone());
            }
        }

        if let Some(address) = sender.map(|address| address.to_canonical()) {
            labels.insert("__syslog_connection_ip_address".to_owned(), address.to_string());
            if self.settings.resolves_senders {
                labels.insert("__syslog_connection_hostname".to_owned(), self.name_of(address));
            }
        }

        scrape::stream(&context.name, context.options.job.as_ref().and_then(|job| job.relabel(labels)))
    }

    fn name_of(&mut self, address: IpAddr) -> String {
        if self.names.len() >= MAX_CACHED_NAMES {
            self.names.clear();
        }
        let resolve = || tokio::task::block_in_place(|| dns_lookup::lookup_addr(&address)).unwrap_or_default();
        self.names.entry(address).or_insert_with(resolve).clone()
    }
}

/// The settings of a TLS listener. With `authorities`, senders need a certificate of one of them.
///
/// # Errors
/// A text that names the file that cannot be used.
pub fn tls_config(certificate: &Path, key: &Path, authorities: Option<&Path>) -> Result<Arc<ServerConfig>, String> {
    let invalid = |path: &Path, what: &dyn std::fmt::Display| format!("{}: {what}", path.display());
    let text = |path: &Path| crate::read_text(path).map_err(|error| error.to_string());
    let certificates = |path: &Path| {
        let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text(path)?.as_bytes()).collect();
        all.map_err(|error| invalid(path, &error))
    };

    let provider = tailwater_net::tls::provider();
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    let builder = match authorities {
        None => builder.with_no_client_auth(),
        Some(path) => {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(certificates(path)?);
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
            builder.with_client_cert_verifier(verifier.map_err(|error| invalid(path, &error))?)
        }
    };

    let private = PrivateKeyDer::from_pem_slice(text(key)?.as_bytes()).map_err(|error| invalid(key, &error))?;
    builder.with_single_cert(certificates(certificate)?, private).map(Arc::new).map_err(|e| invalid(certificate, &e))
}
