//! One X.509 certificate, and the checks that OpenSSL and curl apply to it.

use std::net::IpAddr;

use rustls::pki_types::{SignatureVerificationAlgorithm, UnixTime};
use x509_cert::der::asn1::AnyRef;
use x509_cert::der::oid::db::{rfc4519, rfc5280};
use x509_cert::der::oid::{AssociatedOid, ObjectIdentifier};
use x509_cert::der::{Decode, Encode as _, Reader as _, SliceReader};
use x509_cert::ext::pkix::constraints::name::GeneralSubtree;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage, NameConstraints, SubjectAltName};
use x509_cert::spki::AlgorithmIdentifierOwned;
use x509_cert::{TbsCertificate, Version};

use super::Advice;

/// Extensions that may be critical. Policies and revocation lists restrict nothing, because curl
/// asks for neither.
const UNDERSTOOD: [ObjectIdentifier; 10] = [
    BasicConstraints::OID,
    KeyUsage::OID,
    ExtendedKeyUsage::OID,
    SubjectAltName::OID,
    NameConstraints::OID,
    rfc5280::ID_CE_CERTIFICATE_POLICIES,
    rfc5280::ID_CE_POLICY_CONSTRAINTS,
    rfc5280::ID_CE_POLICY_MAPPINGS,
    rfc5280::ID_CE_INHIBIT_ANY_POLICY,
    rfc5280::ID_CE_CRL_DISTRIBUTION_POINTS,
];

pub(super) type Algorithms = [&'static dyn SignatureVerificationAlgorithm];

/// A parsed certificate. Errors of its functions are sentences for the user.
pub(super) struct Certificate<'a> {
    pub(super) der: &'a [u8],
    /// The part that the issuer has signed.
    signed: &'a [u8],
    signature: Vec<u8>,
    fields: TbsCertificate,
}

impl<'a> Certificate<'a> {
    pub(super) fn parse(der: &'a [u8]) -> Result<Self, String> {
        let parse = || -> x509_cert::der::Result<Self> {
            let all = x509_cert::Certificate::from_der(der)?;
            let signed = SliceReader::new(AnyRef::from_der(der)?.value())?.tlv_bytes()?;
            let signature = all.signature().raw_bytes().to_vec();
            Ok(Self { der, signed, signature, fields: all.tbs_certificate().clone() })
        };
        parse().map_err(|error| format!("a certificate cannot be read: {error}"))
    }

    fn fault(&self, what: &str) -> String {
        format!("the certificate {:?} {what}", self.fields.subject().to_string())
    }

    fn require(&self, condition: bool, otherwise: &str) -> Result<(), String> {
        if condition { Ok(()) } else { Err(self.fault(otherwise)) }
    }

    fn extension<T: for<'d> Decode<'d> + AssociatedOid>(&self) -> Result<Option<T>, String> {
        let found = self
            .fields
            .get_extension::<T>()
            .map_err(|_| self.fault(&format!("has an invalid extension {}", T::OID)))?;
        Ok(found.map(|(_, extension)| extension))
    }

    pub(super) fn names_as_issuer(&self, issuer: &Certificate<'_>) -> bool {
        // As text, because tools write the same name in different string types.
        self.fields.issuer().to_string().eq_ignore_ascii_case(&issuer.fields.subject().to_string())
    }

    /// The error for a certificate whose issuer is not known.
    pub(super) fn untrusted(&self, advice: Advice) -> String {
        let setting = advice.ca_file;
        if self.names_as_issuer(self) {
            self.fault(&format!("is self-signed and not trusted; to trust it, name its file with {setting}"))
        } else {
            let issuer = self.fields.issuer().to_string();
            self.fault(&format!(
                "is not trusted: its issuer {issuer:?} is unknown; name the issuer's file with {setting}"
            ))
        }
    }

    /// Checks what applies to every certificate of a server's chain.
    pub(super) fn check_usable(&self, now: UnixTime) -> Result<(), String> {
        let from = self.fields.validity().not_before;
        let until = self.fields.validity().not_after;
        let now = now.as_secs();
        self.require(
            from.to_unix_duration().as_secs() <= now,
            &format!("is not valid before {from}; check the clock"),
        )?;
        self.require(now <= until.to_unix_duration().as_secs(), &format!("has expired at {until}; renew it"))?;

        for extension in self.fields.extensions().into_iter().flatten().filter(|extension| extension.critical) {
            let id = extension.extn_id;
            self.require(UNDERSTOOD.contains(&id), &format!("has the unknown critical extension {id}"))?;
        }

        let usage = self.extension::<ExtendedKeyUsage>()?;
        let serves = usage.is_none_or(|usage| usage.0.contains(&rfc5280::ID_KP_SERVER_AUTH));
        self.require(serves, "is not meant for servers: its extendedKeyUsage lacks serverAuth")
    }

    /// Checks that this is a certificate of the server `host`.
    pub(super) fn check_server(&self, host: &str, advice: Advice) -> Result<(), String> {
        let serves = |usage: KeyUsage| usage.digital_signature() || usage.key_encipherment() || usage.key_agreement();
        self.require(
            self.extension()?.is_none_or(serves),
            "is not meant for servers: its keyUsage lacks digitalSignature",
        )?;

        let names = self.hosts()?;
        let wanted = Host::parse(host);
        let listed: Vec<_> = names.iter().map(Host::text).collect();
        let what =
            format!("is not valid for the name {host}, only for {listed:?}; use one of these in {}", advice.address);
        self.require(names.iter().any(|name| name.matches(&wanted)), &what)
    }

    /// The alternative names of hosts, or else the common name.
    pub(super) fn hosts(&self) -> Result<Vec<Host>, String> {
        let mut hosts = Vec::new();
        for name in self.extension::<SubjectAltName>()?.into_iter().flat_map(|names| names.0) {
            match name {
                GeneralName::DnsName(name) => hosts.push(Host::name(name.as_str())),
                GeneralName::IpAddress(address) => hosts.push(Host::Address(address.into_bytes().into())),
                _ => {}
            }
        }

        if hosts.is_empty() {
            let attributes = self.fields.subject().iter();
            if let Some(common_name) = attributes.filter(|attribute| attribute.oid == rfc4519::CN).last() {
                hosts.push(Host::parse(&String::from_utf8_lossy(common_name.value.value())));
            }
        }
        Ok(hosts)
    }

    /// Checks that this certificate may vouch for `hosts`, with `below` authorities in between.
    pub(super) fn check_authority(&self, is_trusted: bool, below: usize, hosts: &[Host]) -> Result<(), String> {
        let usage = self.extension::<KeyUsage>()?;
        let basic = self.extension::<BasicConstraints>()?;

        // Roots without basic constraints count as authorities, other certificates do not.
        let is_old_root = usage.is_some() || (self.fields.version() == Version::V1 && self.names_as_issuer(self));
        let is_authority = basic.as_ref().map_or(is_trusted && is_old_root, |basic| basic.ca);
        self.require(
            is_authority && usage.is_none_or(|usage| usage.key_cert_sign()),
            "is no CA, but has signed another",
        )?;

        let longest = basic.and_then(|basic| basic.path_len_constraint);
        self.require(longest.is_none_or(|longest| below <= longest.into()), "allows fewer CAs below it (pathlen)")?;

        self.check_name_constraints(hosts)
    }

    fn check_name_constraints(&self, hosts: &[Host]) -> Result<(), String> {
        let Some(constraints) = self.extension::<NameConstraints>()? else { return Ok(()) };
        let permitted = constraints.permitted_subtrees.unwrap_or_default();
        let excluded = constraints.excluded_subtrees.unwrap_or_default();

        let restricts_subjects =
            permitted.iter().chain(&excluded).any(|tree| matches!(tree.base, GeneralName::DirectoryName(_)));
        self.require(!restricts_subjects, "has constraints on directory names, which are not supported")?;

        for host in hosts {
            // A list without constraints on this kind of name neither permits nor excludes it.
            let is_permitted = host.is_within_any(&permitted).unwrap_or(true);
            let is_excluded = host.is_within_any(&excluded).unwrap_or(false);
            self.require(is_permitted && !is_excluded, &format!("may not sign for {} (nameConstraints)", host.text()))?;
        }
        Ok(())
    }

    pub(super) fn check_signed_by(
        &self,
        issuer: &Certificate<'_>,
        algorithms: &Algorithms,
        advice: Advice,
    ) -> Result<(), String> {
        let setting = advice.ca_file;
        let id = content(self.fields.signature());
        let fitting: Vec<_> = algorithms.iter().copied().filter(|known| *known.signature_alg_id() == id).collect();

        let Some(is_valid) = issuer.verifies(self.signed, &self.signature, &fitting) else {
            return Err(self.fault(&format!(
                "is signed with a weak or unsupported algorithm ({}); to trust it directly, name its file with \
                 {setting}",
                self.fields.signature().oid
            )));
        };
        self.require(
            is_valid,
            &format!(
                "is not trusted: its signature is not from the known issuer of that name, or that key is too weak; \
                 check {setting}"
            ),
        )
    }

    /// Returns true if this certificate's key has made the signature. `None` if none of the
    /// algorithms is for such a key.
    pub(super) fn verifies(&self, message: &[u8], signature: &[u8], algorithms: &Algorithms) -> Option<bool> {
        let key = self.fields.subject_public_key_info();
        let id = content(&key.algorithm);
        let algorithm = algorithms.iter().find(|known| *known.public_key_alg_id() == id)?;
        Some(algorithm.verify_signature(key.subject_public_key.as_bytes()?, message, signature).is_ok())
    }

    /// The public key with its algorithm, in DER.
    pub(super) fn public_key(&self) -> Option<Vec<u8>> {
        self.fields.subject_public_key_info().to_der().ok()
    }
}

/// An identifier in the form in which rustls has them. Empty, and so equal to none, after an error.
fn content(id: &AlgorithmIdentifierOwned) -> Vec<u8> {
    id.to_der().and_then(|der| Ok(AnyRef::from_der(&der)?.value().to_vec())).unwrap_or_default()
}

/// A host that a certificate or the user names.
#[derive(PartialEq)]
pub(super) enum Host {
    /// In lower case and without a final dot.
    Name(String),
    Address(Vec<u8>),
}

impl Host {
    fn name(text: &str) -> Self {
        Self::Name(text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase())
    }

    pub(super) fn parse(text: &str) -> Self {
        match text.parse() {
            Ok(IpAddr::V4(address)) => Self::Address(address.octets().into()),
            Ok(IpAddr::V6(address)) => Self::Address(address.octets().into()),
            Err(_) => Self::name(text),
        }
    }

    fn text(&self) -> String {
        match self {
            Self::Name(name) => name.clone(),
            Self::Address(bytes) => <[u8; 4]>::try_from(&bytes[..])
                .map(IpAddr::from)
                .or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from))
                .map_or_else(|_| "an invalid address".to_owned(), |address| address.to_string()),
        }
    }

    /// Compares with a host. `*` stands for the first label of a name that has at least three.
    fn matches(&self, host: &Self) -> bool {
        if let (Self::Name(pattern), Self::Name(name)) = (self, host)
            && let Some(domain) = pattern.strip_prefix("*.")
        {
            return domain.contains('.') && name.split_once('.').is_some_and(|(_, rest)| rest == domain);
        }
        self == host
    }

    /// Compares with several name constraints. `None` if all are about other kinds of names.
    fn is_within_any(&self, constraints: &[GeneralSubtree]) -> Option<bool> {
        constraints.iter().filter_map(|tree| self.is_within(&tree.base)).reduce(|a, b| a || b)
    }

    /// Compares with a name constraint. `None` if that is about another kind of name.
    fn is_within(&self, constraint: &GeneralName) -> Option<bool> {
        match (self, constraint) {
            (Self::Name(name), GeneralName::DnsName(domain)) => {
                let domain = domain.as_str().to_ascii_lowercase();
                let is_open = domain.is_empty() || domain.starts_with('.');
                Some(name.strip_suffix(&domain).is_some_and(|rest| is_open || rest.is_empty() || rest.ends_with('.')))
            }
            (Self::Address(address), GeneralName::IpAddress(range)) => {
                let (network, mask) = range.as_bytes().split_at(range.as_bytes().len() / 2);
                let mut bytes = address.iter().zip(network).zip(mask);
                Some(address.len() == network.len() && bytes.all(|((own, network), mask)| (own ^ network) & mask == 0))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_match_one_label_of_names() {
        for (pattern, host, expected) in [
            ("*.Logs.test", "a.logs.test.", true),
            ("*.logs.test", "logs.test", false),
            ("*.logs.test", "a.b.logs.test", false),
            ("*.test", "logs.test", false),
            ("*.0.0.1", "127.0.0.1", false),
        ] {
            assert_eq!(Host::parse(pattern).matches(&Host::parse(host)), expected, "{pattern} {host}");
        }
    }
}
