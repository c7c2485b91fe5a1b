//! Keys that verify JWTs. A key serves only algorithms of its own kind, whatever a token claims.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use ring::signature::{self, ECDSA_P256_SHA256_FIXED, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey};
use rustls::pki_types::SubjectPublicKeyInfoDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::Value;
use tailwater_model::Digest;
use x509_cert::der::Decode as _;
use x509_cert::der::asn1::{ObjectIdentifier, UintRef};
use x509_cert::spki::SubjectPublicKeyInfoRef;

use super::token::{Token, shown};
use crate::{Cause, CredentialError, Error};

pub(super) const MIN_SECRET_BYTES: usize = 32;
const RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=8192;
const RSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.1");
const P256: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.3.1.7");

/// The first byte and the length of an uncompressed point of P-256 (SEC 1, 2.3.3).
const UNCOMPRESSED: u8 = 4;
const POINT_BYTES: usize = 65;

const PEM_BEGIN: &str = "-----BEGIN ";

/// A supported signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    /// HMAC with SHA-256.
    Hs256,
    /// RSA PKCS #1 v1.5 with SHA-256.
    Rs256,
    /// RSA PSS with SHA-256.
    Ps256,
    /// RSA PSS with SHA-384.
    Ps384,
    /// RSA PSS with SHA-512.
    Ps512,
    /// ECDSA on P-256 with SHA-256.
    Es256,
}

impl Algorithm {
    /// All algorithms with their names in `alg`.
    pub const ALL: [(&str, Self); 6] = [
        ("HS256", Self::Hs256),
        ("RS256", Self::Rs256),
        ("ES256", Self::Es256),
        ("PS256", Self::Ps256),
        ("PS384", Self::Ps384),
        ("PS512", Self::Ps512),
    ];

    pub(super) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|(known, _)| *known == name).map(|(_, algorithm)| algorithm)
    }

    pub(super) fn name(self) -> &'static str {
        Self::ALL.into_iter().find(|(_, algorithm)| *algorithm == self).map_or("", |(name, _)| name)
    }

    fn rsa_parameters(self) -> Option<&'static RsaParameters> {
        match self {
            Self::Rs256 => Some(&signature::RSA_PKCS1_2048_8192_SHA256),
            Self::Ps256 => Some(&signature::RSA_PSS_2048_8192_SHA256),
            Self::Ps384 => Some(&signature::RSA_PSS_2048_8192_SHA384),
            Self::Ps512 => Some(&signature::RSA_PSS_2048_8192_SHA512),
            Self::Hs256 | Self::Es256 => None,
        }
    }

    fn is_pss(self) -> bool {
        matches!(self, Self::Ps256 | Self::Ps384 | Self::Ps512)
    }
}

#[derive(Clone, Debug)]
enum Material {
    Secret(hmac::Key),
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    /// An uncompressed point.
    P256(Vec<u8>),
}

#[derive(Clone, Debug)]
pub(super) struct Key {
    pub(super) id: Option<String>,
    pub(super) fingerprint: Digest,
    /// The only algorithm that it serves, if its JWK names one.
    algorithm: Option<Algorithm>,
    material: Material,
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.fingerprint == other.fingerprint && self.id == other.id && self.algorithm == other.algorithm
    }
}

impl Key {
    fn new(fingerprint: Digest, material: Material) -> Self {
        Self { id: None, fingerprint, algorithm: None, material }
    }

    fn secret(secret: &[u8]) -> Result<Self, Error> {
        if secret.len() < MIN_SECRET_BYTES {
            return Err(invalid(format!("the secret has {} bytes; it needs {MIN_SECRET_BYTES}", secret.len())));
        }

        let material = Material::Secret(hmac::Key::new(hmac::HMAC_SHA256, secret));
        Ok(Self::new(Digest::of(secret), material))
    }

    fn rsa(modulus: &[u8], exponent: &[u8]) -> Result<Self, Error> {
        let n = without_leading_zeros(modulus);
        let e = without_leading_zeros(exponent);
        let bits = n.first().map_or(0, |first| n.len() * 8 - first.leading_zeros() as usize);
        if !RSA_BITS.contains(&bits) {
            return Err(invalid(format!("an RSA key has {bits} bits; allowed: 2048 to 8192")));
        }

        Ok(Self::new(Digest::of(&n), Material::Rsa(RsaPublicKeyComponents { n, e })))
    }

    fn p256(point: Vec<u8>) -> Result<Self, Error> {
        if point.len() != POINT_BYTES || point[0] != UNCOMPRESSED {
            return Err(invalid("an EC key is no uncompressed point of P-256"));
        }
        Ok(Self::new(Digest::of(&point), Material::P256(point)))
    }

    /// Returns `None` for a key of another `use` or algorithm, which issuers publish too.
    fn from_jwk(jwk: &Value) -> Result<Option<Self>, Error> {
        let text = |name: &str| jwk[name].as_str();
        let bytes = |name: &str| {
            let decoded = text(name).and_then(|text| URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok());
            decoded.ok_or_else(|| invalid(format!("`{name}` is missing or is no base64url")))
        };

        if text("use").is_some_and(|usage| usage != "sig") {
            return Ok(None);
        }

        let algorithm = text("alg").and_then(Algorithm::named);
        let rsa = || Self::rsa(&bytes("n")?, &bytes("e")?);
        let key = match (text("kty"), text("alg"), text("crv")) {
            (Some("RSA"), None | Some("RS256"), _) => rsa()?,
            // Release 0.2.0 ignored these keys, so an unusable one must not stop the start.
            (Some("RSA"), _, _) if algorithm.is_some_and(Algorithm::is_pss) => {
                let Ok(key) = rsa() else { return Ok(None) };
                key
            }
            (Some("EC"), None | Some("ES256"), Some("P-256")) => {
                Self::p256([vec![UNCOMPRESSED], bytes("x")?, bytes("y")?].concat())?
            }
            (Some("oct"), None | Some("HS256"), _) => Self::secret(&bytes("k")?)?,
            _ => return Ok(None),
        };
        Ok(Some(Self { id: text("kid").map(str::to_owned), algorithm, ..key }))
    }

    /// Reads one section of a PEM file, given its text after [`PEM_BEGIN`].
    fn from_pem(section: &str) -> Result<Self, Error> {
        let (label, rest) = section.split_once("-----").unwrap_or_default();
        if label != "PUBLIC KEY" {
            let hint = "`openssl pkey -pubout` or `openssl x509 -pubkey -noout` prints the public key";
            return Err(invalid(format!("it has a {label:.30} where a PUBLIC KEY is expected; {hint}")));
        }

        // rustls needs each marker at the start of a line. Templates indent keys, or join their
        // lines, and web pages add no-break spaces.
        let body = rest.split_once("-----").map_or(rest, |(body, _)| body);
        let body: String = body.split_whitespace().collect();
        let pem = format!("{PEM_BEGIN}{label}-----\n{body}\n-----END {label}-----\n");

        let damaged = || invalid("a PUBLIC KEY is corrupt");
        let der = SubjectPublicKeyInfoDer::from_pem_slice(pem.as_bytes()).map_err(|_| damaged())?;
        let info = SubjectPublicKeyInfoRef::from_der(&der).map_err(|_| damaged())?;
        let bytes = info.subject_public_key.raw_bytes();

        if info.algorithm.oid == RSA {
            let numbers = Vec::<UintRef<'_>>::from_der(bytes).map_err(|_| damaged())?;
            let [modulus, exponent] = numbers[..] else { return Err(damaged()) };
            Self::rsa(modulus.as_bytes(), exponent.as_bytes())
        } else if info.algorithm.parameters_oid() == Ok(P256) {
            Self::p256(bytes.to_vec())
        } else {
            Err(invalid("a key is neither RSA nor EC on the curve P-256"))
        }
    }

    pub(super) fn is_secret(&self) -> bool {
        matches!(self.material, Material::Secret(_))
    }

    fn serves(&self, algorithm: Algorithm) -> bool {
        let is_of_its_kind = match self.material {
            Material::Secret(_) => algorithm == Algorithm::Hs256,
            Material::Rsa(_) => algorithm.rsa_parameters().is_some(),
            Material::P256(_) => algorithm == Algorithm::Es256,
        };
        is_of_its_kind && self.algorithm.is_none_or(|only| only == algorithm)
    }

    fn has_signed(&self, token: &Token<'_>) -> bool {
        let message = token.message.as_bytes();
        let signature = token.signature.as_slice();
        match &self.material {
            Material::Secret(key) => hmac::verify(key, message, signature).is_ok(),
            Material::Rsa(key) => {
                token.algorithm.rsa_parameters().is_some_and(|scheme| key.verify(scheme, message, signature).is_ok())
            }
            Material::P256(point) => {
                UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point).verify(message, signature).is_ok()
            }
        }
    }
}

/// The keys of one issuer.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Keys(pub(super) Vec<Key>);

impl Keys {
    /// Takes a shared secret. A line end after it does not count.
    ///
    /// # Errors
    /// The secret is too short, or is a public key.
    pub fn from_secret(secret: &[u8]) -> Result<Self, Error> {
        if secret.trim_ascii().starts_with(PEM_BEGIN.as_bytes()) {
            return Err(invalid("this is a PEM file; public keys belong in keys_file"));
        }

        Ok(Self(vec![Key::secret(without_line_end(secret))?]))
    }

    /// Returns true if a secret has what an editor may have added: a byte order mark, or white
    /// space beyond one line end. That is a part of the secret, which may be any bytes.
    #[must_use]
    pub fn has_invisible_bytes(secret: &[u8]) -> bool {
        let secret = without_line_end(secret);
        let has_mark = [&b"\xef\xbb\xbf"[..], b"\xff\xfe", b"\xfe\xff"].iter().any(|mark| secret.starts_with(mark));

        has_mark || secret.trim_ascii() != secret
    }

    /// Parses a JWKS document, or public keys in PEM.
    ///
    /// # Errors
    /// The text is neither, a key is too weak, or secrets are mixed with public keys.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let mut keys = if text.trim_start().starts_with('{') { parse_jwks(text)? } else { parse_pem(text)? };

        if keys.iter().any(Key::is_secret) {
            // Release 0.2.0 ignored keys for PSS, so a file of secrets may have some.
            keys.retain(|key| !key.algorithm.is_some_and(Algorithm::is_pss));
            if !keys.iter().all(Key::is_secret) {
                return Err(invalid("it has symmetric and public keys; keep one kind"));
            }
        }
        Ok(Self(keys))
    }

    /// Takes the public keys of a JWKS document that an issuer publishes. Its other keys are
    /// skipped, because the operator cannot remove them.
    ///
    /// # Errors
    /// The document has no usable key. That is a fault of the issuer, and withdraws nothing.
    pub fn from_published(document: &Value) -> Result<Self, Error> {
        let listed = listed_keys(document)?;
        let usable = |jwk: &Value| Key::from_jwk(jwk).ok().flatten().filter(|key| !key.is_secret());

        let keys: Vec<_> = listed.iter().filter(|jwk| is_for_signatures(jwk)).filter_map(usable).collect();
        if keys.is_empty() {
            return Err(invalid("it has no public key for RS256, PS256, PS384, PS512 or ES256 (P-256)"));
        }
        Ok(Self(keys))
    }

    /// Returns true if no token can be verified.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The fingerprints of the keys, which are the anchors of identities.
    pub fn fingerprints(&self) -> impl Iterator<Item = &Digest> {
        self.0.iter().map(|key| &key.fingerprint)
    }

    /// Finds the key that has signed a token. A token without `kid` is refused if several keys
    /// serve its algorithm. Errors name the `origin` of the keys.
    pub(super) fn find_signer(&self, token: &Token<'_>, origin: &str) -> Result<&Key, CredentialError> {
        let algorithm = token.algorithm.name();
        let mut candidates: Vec<_> = self.0.iter().filter(|key| key.serves(token.algorithm)).collect();
        if candidates.is_empty() {
            return Err(CredentialError::invalid(Cause::Algorithm, format!("the issuer has no key for {algorithm}")));
        }

        if let Some(id) = &token.key_id {
            // Secrets and keys in PEM have no ID, so that of the token says nothing about them.
            candidates.retain(|key| key.id.as_ref().is_none_or(|known| known == id));
            if candidates.is_empty() {
                let id = shown(Some(&id.as_str().into()));
                let detail = format!("{origin} has no key for {algorithm} with the kid {id}");
                return Err(CredentialError::invalid(Cause::UnknownKey, detail));
            }
        } else if candidates.len() > 1 {
            let detail = format!("it has no kid, and {origin} has several keys for {algorithm}");
            return Err(CredentialError::invalid(Cause::UnknownKey, detail));
        }

        let signer = candidates.into_iter().find(|key| key.has_signed(token));
        signer.ok_or_else(|| CredentialError::invalid(Cause::Signature, "no key of its issuer has signed it"))
    }
}

fn invalid(reason: impl Into<String>) -> Error {
    Error::InvalidKey(reason.into())
}

fn without_line_end(text: &[u8]) -> &[u8] {
    text.strip_suffix(b"\n").map_or(text, |line| line.strip_suffix(b"\r").unwrap_or(line))
}

fn without_leading_zeros(number: &[u8]) -> Vec<u8> {
    number.iter().copied().skip_while(|byte| *byte == 0).collect()
}

fn listed_keys(document: &Value) -> Result<&Vec<Value>, Error> {
    document["keys"].as_array().ok_or_else(|| invalid("it is not a JWKS document: it has no list `keys`"))
}

fn parse_jwks(text: &str) -> Result<Vec<Key>, Error> {
    let document: Value = serde_json::from_str(text).map_err(|error| invalid(format!("invalid JSON: {error}")))?;
    let listed = listed_keys(&document)?;

    let mut keys = Vec::new();
    let mut has_supported_key = false;
    for (jwk, number) in listed.iter().zip(1..) {
        if let Some(key) = Key::from_jwk(jwk).map_err(|error| error.at(format_args!("key {number}")))? {
            has_supported_key = true;
            if is_for_signatures(jwk) {
                keys.push(key);
            }
        }
    }

    if !has_supported_key && !listed.is_empty() {
        return Err(invalid("it has no key for RS256, PS256, PS384, PS512, ES256 (P-256) or HS256"));
    }
    Ok(keys)
}

/// Returns false if `key_ops` reserves a key for other operations (RFC 7517, 4.3).
fn is_for_signatures(jwk: &Value) -> bool {
    let is_signature = |operation: &Value| operation == "verify" || operation == "sign";
    match &jwk["key_ops"] {
        Value::Null => true,
        Value::Array(operations) => operations.iter().any(is_signature),
        single => is_signature(single),
    }
}

fn parse_pem(text: &str) -> Result<Vec<Key>, Error> {
    let keys: Vec<_> = text.split(PEM_BEGIN).skip(1).map(Key::from_pem).collect::<Result<_, _>>()?;
    if keys.is_empty() {
        return Err(invalid("it is neither a JWKS document nor PEM"));
    }
    Ok(keys)
}
