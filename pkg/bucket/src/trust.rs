//! The certificates that the clients of a bucket trust (docs/adr/0027-certificates.md).
//!
//! All files that a setting names count together, and by the rules of `--tls-ca`. The roots of the
//! machine stay trusted beside them, because token services have public certificates. Only
//! `SSL_CERT_FILE` replaces these roots, as it does for OpenSSL.

use std::path::Path;

use rustls::pki_types::CertificateDer;
use tailwater_net::tls::{Advice, PemFile, Verifier};

use crate::settings::{Environment, Settings};
use crate::{Error, paths};

/// The certificates that the user has named so far.
pub(crate) struct Trust {
    named: Vec<CertificateDer<'static>>,
    advice: Advice,
    /// Faults of the files that were left out.
    faults: Vec<String>,
}

impl Trust {
    /// `ca_file` is the setting that errors advise for a certificate that is not trusted.
    pub(crate) fn new(ca_file: &'static str) -> Self {
        Self { named: Vec::new(), advice: Advice { ca_file, address: "the endpoint" }, faults: Vec::new() }
    }

    /// Trusts the certificates of the file that `setting` names.
    pub(crate) fn add(&mut self, setting: &str, path: &Path) -> Result<(), String> {
        paths::check(setting, path)?;

        let file = PemFile::read(setting, path)?;
        let certificates = file.certificates()?;
        if Verifier::with_named(certificates.clone()).is_none() {
            return Err(file.error("its certificates are corrupt"));
        }

        self.named.extend(certificates);
        Ok(())
    }

    /// As [`Self::add`], but an unusable file is only a warning.
    pub(crate) fn add_or_warn(&mut self, setting: &str, path: &Path) {
        if let Err(fault) = self.add(setting, path) {
            self.faults.push(fault);
        }
    }

    /// Adds the certificates that all providers trust, and reports the files that were left out.
    ///
    /// # Errors
    /// The endpoint has TLS, and nothing is trusted.
    pub(crate) fn into_verifier(
        mut self,
        endpoint: Option<&str>,
        settings: &Settings,
        environment: &Environment,
        warnings: &mut Vec<String>,
    ) -> Result<Verifier, Error> {
        if settings.is_on("allow_invalid_certificates") {
            warnings.push("the certificate of the store is not checked; name it in SSL_CERT_FILE instead".to_owned());
            return Ok(Verifier::trusting_all());
        }

        if let Some(pem) = settings.get("proxy_ca_certificate") {
            use rustls::pki_types::pem::PemObject as _;
            self.named.extend(CertificateDer::pem_slice_iter(pem.as_bytes()).flatten());
        }

        let mut system = Vec::new();
        if !settings.is_on("disable_system_certificates") {
            if let Some(file) = environment.get("SSL_CERT_FILE") {
                self.add_or_warn("SSL_CERT_FILE", Path::new(file));
            }
            system = rustls_native_certs::load_native_certs().certs;
        }

        let verifier = match Verifier::with_both(self.named, system) {
            Some(verifier) => verifier,
            None if endpoint.is_some_and(|endpoint| endpoint.starts_with("http://")) => Verifier::trusting_none(),
            None => {
                self.faults.push(
                    "this machine has no CA certificates; install the package ca-certificates, or name a file of \
                     root certificates in SSL_CERT_FILE"
                        .to_owned(),
                );
                return Err(Error::Client(self.faults.join("; ")));
            }
        };

        warnings.extend(self.faults.iter().map(|fault| format!("{fault}; it is not used")));
        Ok(verifier.with_advice(self.advice))
    }
}
