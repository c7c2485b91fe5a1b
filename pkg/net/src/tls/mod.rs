//! The parts of TLS that servers and clients share.

mod certificate;
#[cfg(any(test, fuzzing))]
pub mod checks;
mod pem;
mod verifier;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ConfigBuilder, WantsVerifier};

pub use self::pem::PemFile;
pub use self::verifier::{Advice, Verifier};

/// The cryptography of all TLS connections.
#[expect(deprecated, reason = "ring lacks post-quantum key exchange, but is what our other libraries use")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Begins the settings of a client.
pub fn config_builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("ring has cipher suites for the default versions")
}

/// Combines a certificate chain with its key. Unlike rustls it takes certificates of version 1,
/// which `openssl x509 -req` writes.
///
/// # Errors
/// The key is of an unsupported kind, or does not belong to the first certificate.
pub fn identity(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<Arc<SingleCertAndKey>, &'static str> {
    let key = provider().key_provider.load_private_key(key);
    let key = key.map_err(|_| "its key is not supported; allowed: RSA of 2048 to 4096 bits, P-256, P-384, Ed25519")?;
    if let Some(public) = key.public_key()
        && !chain.first().is_some_and(|own| own.windows(public.len()).any(|part| *part == *public))
    {
        return Err("the key does not belong to the first certificate");
    }
    Ok(Arc::new(CertifiedKey::new(chain, key).into()))
}
