//! Files with certificates and keys, in the forms that OpenSSL reads.

use std::fmt;
use std::path::Path;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::oid::db::rfc5280;
use x509_cert::der::{AnyRef, Decode as _, Reader as _, SliceReader, Tag, Tagged as _};

/// The text of a file. Errors name the file and the setting that has named it.
pub struct PemFile<'a> {
    setting: &'a str,
    path: &'a Path,
    text: String,
}

impl<'a> PemFile<'a> {
    /// Reads the file at `path`.
    pub fn read(setting: &'a str, path: &'a Path) -> Result<Self, String> {
        let mut file = Self { setting, path, text: String::new() };
        let bytes = std::fs::read(path).map_err(|error| file.error(error))?;

        file.text = String::from_utf8_lossy(&bytes).replace('\u{feff}', "");
        Ok(file)
    }

    /// Returns at least one certificate.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        let text = self.text.replace(" TRUSTED CERT", " CERT").replace(" X509 CERT", " CERT");

        let mut certificates = Vec::new();
        for der in CertificateDer::pem_slice_iter(text.as_bytes()) {
            let der = der.map_err(|error| self.error(error))?;
            if let Some(certificate) = without_trust_settings(der) {
                certificates.push(certificate);
            }
        }

        if certificates.is_empty() {
            return Err(self.error("the file contains no certificate"));
        }
        Ok(certificates)
    }

    /// Returns the first key.
    pub fn private_key(&self) -> Result<PrivateKeyDer<'static>, String> {
        PrivateKeyDer::from_pem_slice(self.text.as_bytes())
            .map_err(|error| self.error(format!("no unencrypted private key: {error}")))
    }

    /// Describes a fault of this file.
    pub fn error(&self, reason: impl fmt::Display) -> String {
        format!("{} {}: {reason}", self.setting, self.path.display())
    }
}

/// Removes the settings that OpenSSL appends in a `TRUSTED CERTIFICATE`. `None` if they do not
/// allow it for servers.
fn without_trust_settings(der: CertificateDer<'static>) -> Option<CertificateDer<'static>> {
    let length = SliceReader::new(&der).and_then(|mut reader| reader.tlv_bytes()).map_or(der.len(), <[u8]>::len);
    if length == der.len() {
        return Some(der);
    }

    let (certificate, settings) = der.split_at(length);
    let settings = Vec::<AnyRef<'_>>::from_der(settings).ok()?;
    settings.iter().all(allows_servers).then(|| certificate.to_vec().into())
}

fn allows_servers(purposes: &AnyRef<'_>) -> bool {
    let lists = |id: ObjectIdentifier| memchr::memmem::find(purposes.value(), id.as_bytes()).is_some();
    let has_servers = lists(rfc5280::ID_KP_SERVER_AUTH) || lists(rfc5280::ANY_EXTENDED_KEY_USAGE);

    // The sequence has the trusted purposes, the tagged list the rejected ones.
    match purposes.tag() {
        Tag::Sequence => has_servers,
        Tag::ContextSpecific { .. } => !has_servers,
        _ => true,
    }
}
