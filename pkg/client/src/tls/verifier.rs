//! Verification of a server's certificate by the rules of curl with OpenSSL.
//!
//! rustls implements the stricter rules of the public web, and is asked first. Private servers
//! often have certificates that it refuses: self-signed ones that are marked as CA, those of
//! version 1, those with a common name only, and those that the user trusts without their issuer.
//!
//! Invariants, whichever rules accept a certificate:
//! * It names the host and has not expired.
//! * It is trusted itself, or valid signatures of authorities lead from it to a trusted one.
//! * The server has signed the handshake with its key.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme};

use super::certificate::{Algorithms, Certificate, Host};

/// Most signatures that are checked for one server. It also ends cycles of certificates.
const MAX_SIGNATURES: usize = 64;

#[derive(Debug)]
pub(super) struct Verifier {
    trusted: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
    trusts_all: bool,
}

impl Verifier {
    /// Creates a verifier. `None` if none of the certificates can be read.
    pub(super) fn new(trusted: Vec<CertificateDer<'static>>, algorithms: WebPkiSupportedAlgorithms) -> Option<Self> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        (!roots.is_empty() || !parse_all(&trusted).is_empty()).then_some(Self {
            trusted,
            roots,
            algorithms,
            trusts_all: false,
        })
    }

    /// A verifier for which only the last invariant holds.
    pub(super) fn trusting_all(algorithms: WebPkiSupportedAlgorithms) -> Self {
        Self { trusted: Vec::new(), roots: RootCertStore::empty(), algorithms, trusts_all: true }
    }

    fn verify_like_curl(
        &self,
        own: &[u8],
        sent: &[CertificateDer<'_>],
        host: &str,
        now: UnixTime,
    ) -> Result<(), String> {
        let own = Certificate::parse(own)?;
        let mut hosts = own.hosts()?;
        hosts.push(Host::parse(host));
        let (trusted, sent) = (parse_all(&self.trusted), parse_all(sent));
        let search = ChainSearch { trusted, sent, hosts, now, algorithms: self.algorithms.all };
        search.reach_trusted(&own, 0, &mut 0)?;
        own.check_server(host)
    }
}

fn parse_all<'a>(certificates: &'a [CertificateDer<'_>]) -> Vec<Certificate<'a>> {
    certificates.iter().filter_map(|der| Certificate::parse(der).ok()).collect()
}

struct ChainSearch<'a> {
    trusted: Vec<Certificate<'a>>,
    /// The further certificates that the server has sent.
    sent: Vec<Certificate<'a>>,
    hosts: Vec<Host>,
    now: UnixTime,
    algorithms: &'a Algorithms,
}

impl ChainSearch<'_> {
    fn is_trusted(&self, certificate: &Certificate<'_>) -> bool {
        self.trusted.iter().any(|trusted| trusted.der == certificate.der)
    }

    /// Finds a chain from a certificate that is `depth` steps above the server's own.
    fn reach_trusted(&self, certificate: &Certificate<'_>, depth: usize, signatures: &mut usize) -> Result<(), String> {
        certificate.check_usable(self.now)?;
        if self.is_trusted(certificate) {
            return Ok(());
        }
        let mut first_error = None;
        let known = self.trusted.iter().chain(&self.sent);
        for issuer in known.filter(|issuer| issuer.der != certificate.der && certificate.names_as_issuer(issuer)) {
            *signatures += 1;
            if *signatures > MAX_SIGNATURES {
                break;
            }
            let chain = certificate
                .check_signed_by(issuer, self.algorithms)
                .and_then(|()| issuer.check_authority(self.is_trusted(issuer), depth, &self.hosts))
                .and_then(|()| self.reach_trusted(issuer, depth + 1, signatures));
            match chain {
                Ok(()) => return Ok(()),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or_else(|| certificate.untrusted()))
    }
}

fn refusal(reason: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(std::io::Error::other(reason)))).into()
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.trusts_all {
            return Ok(ServerCertVerified::assertion());
        }
        let strict = ParsedCertificate::try_from(own).and_then(|own| {
            verify_server_cert_signed_by_trust_anchor(&own, &self.roots, sent, now, self.algorithms.all)?;
            verify_server_name(&own, name)
        });
        strict.or_else(|_| self.verify_like_curl(own, sent, &name.to_str(), now).map_err(refusal))?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if ParsedCertificate::try_from(certificate).is_ok() {
            return crypto::verify_tls12_signature(message, certificate, signed, &self.algorithms);
        }
        let certificate = Certificate::parse(certificate).map_err(refusal)?;
        let scheme = self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        match scheme.and_then(|(_, algorithms)| certificate.verifies(message, signed.signature(), algorithms)) {
            Some(true) => Ok(HandshakeSignatureValid::assertion()),
            _ => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if ParsedCertificate::try_from(certificate).is_ok() {
            return crypto::verify_tls13_signature(message, certificate, signed, &self.algorithms);
        }
        let key =
            Certificate::parse(certificate).map_err(refusal)?.public_key().ok_or(CertificateError::BadEncoding)?;
        crypto::verify_tls13_signature_with_raw_key(message, &key.into(), signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rustls::sign::{CertifiedKey, SingleCertAndKey};
    use rustls::{ClientConfig, ServerConfig};
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;

    #[tokio::test]
    async fn handshake_needs_the_key_of_the_certificate() {
        let [own, other] = [(); 2].map(|()| rcgen::KeyPair::generate().unwrap());
        let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
        // Critical policies, so that rustls cannot parse the certificate.
        params.custom_extensions.push(rcgen::CustomExtension::from_oid_content(&[2, 5, 29, 32], vec![0x30, 0]));
        params.custom_extensions[0].set_criticality(true);
        let chain = vec![params.self_signed(&own).unwrap().der().clone()];
        assert!(ParsedCertificate::try_from(&chain[0]).is_err());
        let provider = crypto::ring::default_provider();
        let verifier = Arc::new(Verifier::new(chain.clone(), provider.signature_verification_algorithms).unwrap());
        let client = ClientConfig::builder().dangerous().with_custom_certificate_verifier(verifier);
        let connector = TlsConnector::from(Arc::new(client.with_no_client_auth()));
        for version in rustls::ALL_VERSIONS {
            for (key, is_accepted) in [(&own, true), (&other, false)] {
                let key = provider.key_provider.load_private_key(key.serialize_der().try_into().unwrap()).unwrap();
                let identity = Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain.clone(), key)));
                let server = ServerConfig::builder_with_protocol_versions(&[version]).with_no_client_auth();
                let acceptor = TlsAcceptor::from(Arc::new(server.with_cert_resolver(identity)));
                let (near, far) = tokio::io::duplex(1 << 16);
                let (connected, _) =
                    tokio::join!(connector.connect("localhost".try_into().unwrap(), near), acceptor.accept(far));
                assert_eq!(connected.is_ok(), is_accepted, "{version:?}");
            }
        }
    }
}
