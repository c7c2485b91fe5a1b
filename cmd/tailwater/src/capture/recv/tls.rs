//! The files of `--tls-cert` and `--tls-key`.

use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tailwater_capture::Error;
use tokio_rustls::TlsAcceptor;

use crate::capture::error::CommandError;

const MAX_PEM_BYTES: u64 = 1 << 20;

pub(super) fn acceptor(chain_file: &Path, key_file: &Path) -> Result<TlsAcceptor, CommandError> {
    let invalid = |path: &Path, what: &str| CommandError::usage(format!("{} {what}", path.display()));
    let read = |path: &Path| {
        std::fs::File::open(path).map_err(Error::at(path))?;
        tailwater_config::read_text(path, MAX_PEM_BYTES).map_err(|rest| invalid(path, &rest))
    };

    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(read(chain_file)?.as_bytes()).collect();
    let chain =
        chain.ok().filter(|chain| !chain.is_empty()).ok_or_else(|| invalid(chain_file, "has no certificate in PEM"))?;
    let key = PrivateKeyDer::from_pem_slice(read(key_file)?.as_bytes())
        .map_err(|_| invalid(key_file, "has no unencrypted key in PEM"))?;

    let identity = tailwater_net::tls::identity(chain, key)
        .map_err(|text| CommandError::usage(format!("{}: {text}", key_file.display())))?;

    let builder = rustls::ServerConfig::builder_with_provider(tailwater_net::tls::provider());
    let builder =
        builder.with_safe_default_protocol_versions().map_err(|error| CommandError::failed(error.to_string()))?;
    Ok(Arc::new(builder.with_no_client_auth().with_cert_resolver(identity)).into())
}
