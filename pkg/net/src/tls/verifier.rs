//! Verification of a server's certificate (docs/adr/0027-certificates.md).
//!
//! Exactly one set of rules judges a chain, and a refusal is final. With the roots of this machine
//! these are the rules of rustls. With certificates that the user names, they are the rules of curl
//! with OpenSSL. These accept the old certificates of private servers, and unlike rustls they also
//! check what the trusted certificate itself may do.
//!
//! If both kinds are trusted, a chain that mentions a named certificate is judged like curl.
//!
//! Invariants of an accepted certificate:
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

/// The settings that a refusal advises the user to change.
#[derive(Clone, Copy, Debug)]
pub struct Advice {
    /// The setting that names a file of trusted certificates.
    pub ca_file: &'static str,
    /// The setting with the server's address.
    pub address: &'static str,
}

/// The judge of servers' certificates.
#[derive(Debug)]
pub struct Verifier {
    trust: Trust,
    advice: Advice,
    algorithms: WebPkiSupportedAlgorithms,
    accepts_common_name: bool,
}

#[derive(Debug)]
enum Trust {
    /// The roots of this machine.
    System(RootCertStore),
    /// Certificates that the user has named.
    Named(Vec<CertificateDer<'static>>),
    /// Named certificates, and the roots of this machine for chains that mention none of them.
    Both(Vec<CertificateDer<'static>>, RootCertStore),
    /// Every certificate. Only the last invariant holds.
    Everything,
}

impl Verifier {
    /// Trusts the roots of this machine. `None` if none of them can be read.
    pub fn with_system_roots(certificates: Vec<CertificateDer<'static>>) -> Option<Self> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates);
        if roots.is_empty() { None } else { Some(Self::new(Trust::System(roots))) }
    }

    /// Trusts the certificates of a file. `None` if none of them can be read.
    pub fn with_named(certificates: Vec<CertificateDer<'static>>) -> Option<Self> {
        if parse_all(&certificates).is_empty() { None } else { Some(Self::new(Trust::Named(certificates))) }
    }

    /// Trusts named certificates beside the roots of this machine. `None` if none can be read.
    pub fn with_both(named: Vec<CertificateDer<'static>>, system: Vec<CertificateDer<'static>>) -> Option<Self> {
        if parse_all(&named).is_empty() {
            return Self::with_system_roots(system);
        }

        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(system);
        Some(Self::new(if roots.is_empty() { Trust::Named(named) } else { Trust::Both(named, roots) }))
    }

    /// Refuses every certificate.
    pub fn trusting_none() -> Self {
        Self::new(Trust::Named(Vec::new()))
    }

    /// Accepts every certificate.
    pub fn trusting_all() -> Self {
        Self::new(Trust::Everything)
    }

    /// Replaces the flags of the commands in refusals.
    #[must_use]
    pub fn with_advice(self, advice: Advice) -> Self {
        Self { advice, ..self }
    }

    /// Refuses a certificate that names the host only as its common name, unless it is trusted
    /// itself. An authority that also signs for users gives them such certificates.
    #[must_use]
    pub fn without_common_name(self) -> Self {
        Self { accepts_common_name: false, ..self }
    }

    fn new(trust: Trust) -> Self {
        let advice = Advice { ca_file: "--tls-ca", address: "--addr" };
        Self {
            trust,
            advice,
            algorithms: super::provider().signature_verification_algorithms,
            accepts_common_name: true,
        }
    }

    fn verify_with_rustls(&self, roots: &RootCertStore, server: &Server<'_>, now: UnixTime) -> Result<(), Error> {
        let own = ParsedCertificate::try_from(server.own)?;
        verify_server_cert_signed_by_trust_anchor(&own, roots, server.sent, now, self.algorithms.all)?;
        verify_server_name(&own, server.name)
    }

    fn verify_like_curl(
        &self,
        trusted: &[CertificateDer<'_>],
        server: &Server<'_>,
        now: UnixTime,
    ) -> Result<(), String> {
        let own = Certificate::parse(server.own)?;
        let host = server.name.to_str();
        let mut hosts = own.hosts()?;
        hosts.push(Host::parse(&host));

        let search = ChainSearch {
            trusted: parse_all(trusted),
            sent: parse_all(server.sent),
            hosts,
            now,
            algorithms: self.algorithms.all,
            advice: self.advice,
        };
        search.reach_trusted(&own, 0, &mut 0)?;

        own.check_server(&host, self.advice)?;
        if self.accepts_common_name || search.is_trusted(&own) {
            return Ok(());
        }

        let named = ParsedCertificate::try_from(server.own).and_then(|own| verify_server_name(&own, server.name));
        named.map_err(|_error| format!("the certificate lacks {host} among its alternative names; issue it again"))
    }
}

/// The name that was asked for, and the certificates that came back.
struct Server<'a> {
    name: &'a ServerName<'a>,
    own: &'a CertificateDer<'a>,
    sent: &'a [CertificateDer<'a>],
}

impl Server<'_> {
    /// Returns true if a certificate of the chain is among `named`, or has its issuer there.
    fn mentions(&self, named: &[CertificateDer<'_>]) -> bool {
        let named = parse_all(named);
        let mut chain = parse_all(self.sent);
        chain.extend(Certificate::parse(self.own));

        chain.iter().any(|sent| named.iter().any(|named| sent.der == named.der || sent.names_as_issuer(named)))
    }
}

/// Explains why rustls has refused a certificate.
fn explain(error: &Error, own: &[u8], advice: Advice) -> String {
    if let Ok(own) = Certificate::parse(own)
        && (own.names_as_issuer(&own) || *error == CertificateError::UnknownIssuer.into())
    {
        return own.untrusted(advice);
    }
    format!("{error}; if the certificate is from a private CA, name the file of that CA with {}", advice.ca_file)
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
    advice: Advice,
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
                .check_signed_by(issuer, self.algorithms, self.advice)
                .and_then(|()| issuer.check_authority(self.is_trusted(issuer), depth, &self.hosts))
                .and_then(|()| self.reach_trusted(issuer, depth + 1, signatures));
            match chain {
                Ok(()) => return Ok(()),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or_else(|| certificate.untrusted(self.advice)))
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
        let server = Server { name, own, sent };
        let verdict = match &self.trust {
            Trust::Both(trusted, _) if server.mentions(trusted) => self.verify_like_curl(trusted, &server, now),
            Trust::System(roots) | Trust::Both(_, roots) => {
                self.verify_with_rustls(roots, &server, now).map_err(|error| explain(&error, own, self.advice))
            }
            Trust::Named(trusted) => self.verify_like_curl(trusted, &server, now),
            Trust::Everything => Ok(()),
        };

        verdict.map_err(refusal)?;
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

        let certificate = Certificate::parse(certificate).map_err(refusal)?;
        let key = certificate.public_key().ok_or(CertificateError::BadEncoding)?;
        crypto::verify_tls13_signature_with_raw_key(message, &key.into(), signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rustls::ServerConfig;
    use rustls::sign::{CertifiedKey, SingleCertAndKey};
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;

    #[test]
    fn system_roots_are_judged_by_rustls_alone() {
        let root_key = rcgen::KeyPair::generate().unwrap();
        let mut root = rcgen::CertificateParams::new([]).unwrap();
        root.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let root = rcgen::CertifiedIssuer::self_signed(root, root_key).unwrap();
        let issue = |names: &[String]| {
            let mut params = rcgen::CertificateParams::new(names).unwrap();
            params.distinguished_name.push(rcgen::DnType::CommonName, "localhost");
            params.signed_by(&rcgen::KeyPair::generate().unwrap(), &root).unwrap().der().clone()
        };
        let verify = |verifier: &Verifier, own: &CertificateDer<'_>| {
            verifier.verify_server_cert(own, &[], &"localhost".try_into().unwrap(), &[], UnixTime::now())
        };
        let system = Verifier::with_system_roots(vec![root.der().clone()]).unwrap();
        let named = Verifier::with_named(vec![root.der().clone()]).unwrap();

        let modern = issue(&["localhost".to_owned()]);
        assert!(verify(&system, &modern).is_ok());
        assert!(verify(&named, &modern).is_ok());

        let only_common_name = issue(&[]);
        assert!(format!("{:?}", verify(&system, &only_common_name).unwrap_err()).contains("--tls-ca"));
        assert!(verify(&named, &only_common_name).is_ok());
        let strict = Verifier::with_named(vec![root.der().clone()]).unwrap().without_common_name();
        assert!(verify(&strict, &only_common_name).is_err() && verify(&strict, &modern).is_ok());

        // A named certificate of another chain changes nothing for the roots of the machine.
        let mut other = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
        other.distinguished_name.push(rcgen::DnType::CommonName, "other");
        other.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let other = other.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().der().clone();
        let both = Verifier::with_both(vec![other.clone()], vec![root.der().clone()]).unwrap();
        assert!(verify(&both, &other).is_ok());
        assert!(verify(&both, &modern).is_ok());
        assert!(verify(&both, &only_common_name).is_err());
    }

    #[tokio::test]
    async fn handshake_needs_the_key_of_the_certificate() {
        let own = rcgen::KeyPair::generate().unwrap();
        let other = rcgen::KeyPair::generate().unwrap();

        let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
        // Critical policies, so that rustls cannot parse the certificate.
        params.custom_extensions.push(rcgen::CustomExtension::from_oid_content(&[2, 5, 29, 32], vec![0x30, 0]));
        params.custom_extensions[0].set_criticality(true);
        let chain = vec![params.self_signed(&own).unwrap().der().clone()];
        assert!(ParsedCertificate::try_from(&chain[0]).is_err());

        let provider = crate::tls::provider();
        let verifier = Arc::new(Verifier::with_named(chain.clone()).unwrap());
        let client = crate::tls::config_builder().dangerous().with_custom_certificate_verifier(verifier);
        let connector = TlsConnector::from(Arc::new(client.with_no_client_auth()));

        for version in rustls::ALL_VERSIONS {
            for (key, is_accepted) in [(&own, true), (&other, false)] {
                let key = provider.key_provider.load_private_key(key.serialize_der().try_into().unwrap()).unwrap();
                let identity = Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain.clone(), key)));
                let server = ServerConfig::builder_with_provider(Arc::clone(&provider));
                let server = server.with_protocol_versions(&[version]).unwrap().with_no_client_auth();
                let acceptor = TlsAcceptor::from(Arc::new(server.with_cert_resolver(identity)));

                let (near, far) = tokio::io::duplex(1 << 16);
                let (connected, _) =
                    tokio::join!(connector.connect("localhost".try_into().unwrap(), near), acceptor.accept(far));
                assert_eq!(connected.is_ok(), is_accepted, "{version:?}");
            }
        }
    }
}
