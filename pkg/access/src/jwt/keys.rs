//! Keys that verify JWTs. A key has one algorithm, whatever a token claims.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ring::hmac;
use ring::signature::{ECDSA_P256_SHA256_FIXED, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;
use tailwater_model::Digest;
use x509_cert::der::Decode as _;
use x509_cert::der::asn1::{ObjectIdentifier, UintRef};
use x509_cert::spki::SubjectPublicKeyInfoRef;

use crate::Error;

const MIN_SECRET_BYTES: usize = 32;
const RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=8192;
const RSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.1");
const P256: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.3.1.7");

/// A supported signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    /// HMAC with SHA-256.
    Hs256,
    /// RSA PKCS #1 v1.5 with SHA-256.
    Rs256,
    /// ECDSA on P-256 with SHA-256.
    Es256,
}

impl Algorithm {
    /// All algorithms with their names in `alg`.
    pub const ALL: [(&str, Self); 3] = [("HS256", Self::Hs256), ("RS256", Self::Rs256), ("ES256", Self::Es256)];

    pub(super) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|(known, _)| *known == name).map(|(_, algorithm)| algorithm)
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
    material: Material,
}

impl Key {
    fn secret(secret: &[u8]) -> Result<Self, Error> {
        if secret.len() < MIN_SECRET_BYTES {
            return Err(Error::new(format!("the secret has {} bytes; it needs {MIN_SECRET_BYTES}", secret.len())));
        }
        let material = Material::Secret(hmac::Key::new(hmac::HMAC_SHA256, secret));
        Ok(Self { id: None, fingerprint: Digest::of(secret), material })
    }

    fn rsa(modulus: &[u8], exponent: &[u8]) -> Result<Self, Error> {
        let [n, e] = [modulus, exponent].map(|bytes| bytes.iter().copied().skip_while(|b| *b == 0).collect::<Vec<_>>());
        let bits = n.first().map_or(0, |first| n.len() * 8 - first.leading_zeros() as usize);
        if !RSA_BITS.contains(&bits) {
            return Err(Error::new(format!("an RSA key has {bits} bits; allowed: 2048 to 8192")));
        }
        Ok(Self { id: None, fingerprint: Digest::of(&n), material: Material::Rsa(RsaPublicKeyComponents { n, e }) })
    }

    fn p256(point: Vec<u8>) -> Result<Self, Error> {
        if point.len() != 65 || point[0] != 4 {
            return Err(Error::new("an EC key is no uncompressed point of P-256"));
        }
        Ok(Self { id: None, fingerprint: Digest::of(&point), material: Material::P256(point) })
    }

    pub(super) fn algorithm(&self) -> Algorithm {
        match self.material {
            Material::Secret(_) => Algorithm::Hs256,
            Material::Rsa(_) => Algorithm::Rs256,
            Material::P256(_) => Algorithm::Es256,
        }
    }

    pub(super) fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        match &self.material {
            Material::Secret(key) => hmac::verify(key, message, signature),
            Material::Rsa(key) => key.verify(&RSA_PKCS1_2048_8192_SHA256, message, signature),
            Material::P256(point) => UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point).verify(message, signature),
        }
        .is_ok()
    }
}

/// The keys of one issuer.
#[derive(Clone, Debug, Default)]
pub struct Keys(pub(super) Vec<Key>);

impl Keys {
    /// Takes a shared secret. A line end after it does not count.
    ///
    /// # Errors
    /// The secret is too short, or is a public key.
    pub fn from_secret(secret: &[u8]) -> Result<Self, Error> {
        if secret.trim_ascii().starts_with(b"-----BEGIN ") {
            return Err(Error::new("this is a PEM file; public keys belong in keys_file"));
        }
        let secret = secret.strip_suffix(b"\n").map_or(secret, |line| line.strip_suffix(b"\r").unwrap_or(line));
        Ok(Self(vec![Key::secret(secret)?]))
    }

    /// Parses a JWKS document, or public keys in PEM.
    ///
    /// # Errors
    /// The text is neither, a key is too weak, or secrets are mixed with public keys.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let keys = if text.trim_start().starts_with('{') { parse_jwks(text)? } else { parse_pem(text)? };
        let secrets = keys.iter().filter(|key| key.algorithm() == Algorithm::Hs256).count();
        if secrets > 0 && secrets < keys.len() {
            return Err(Error::new("it has symmetric and public keys; keep one kind"));
        }
        Ok(Self(keys))
    }
}

/// Keys for encryption or for other algorithms are skipped, because issuers publish them too.
fn parse_jwks(text: &str) -> Result<Vec<Key>, Error> {
    let document: Value = serde_json::from_str(text).map_err(|error| Error::new(format!("invalid JSON: {error}")))?;
    let listed =
        document["keys"].as_array().ok_or_else(|| Error::new("it is no JWKS document: it has no list `keys`"))?;
    let mut keys = Vec::new();
    for (jwk, number) in listed.iter().zip(1..) {
        let text = |name: &str| jwk[name].as_str();
        let bytes = |name: &str| {
            let decoded = text(name).and_then(|text| URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok());
            decoded.ok_or_else(|| Error::new(format!("`{name}` is missing or is no base64url")))
        };
        let parse = || match (text("kty"), text("alg"), text("crv")) {
            _ if text("use").is_some_and(|usage| usage != "sig") => Ok(None),
            (Some("RSA"), None | Some("RS256"), _) => Key::rsa(&bytes("n")?, &bytes("e")?).map(Some),
            (Some("EC"), None | Some("ES256"), Some("P-256")) => {
                Key::p256([vec![4], bytes("x")?, bytes("y")?].concat()).map(Some)
            }
            (Some("oct"), None | Some("HS256"), _) => Key::secret(&bytes("k")?).map(Some),
            _ => Ok(None),
        };
        let key = parse().map_err(|error| error.at(format_args!("key {number}")))?;
        keys.extend(key.map(|key| Key { id: text("kid").map(str::to_owned), ..key }));
    }
    if keys.is_empty() && !listed.is_empty() {
        return Err(Error::new("it has no key for RS256, ES256 (P-256) or HS256"));
    }
    Ok(keys)
}

fn parse_pem(text: &str) -> Result<Vec<Key>, Error> {
    let key = |block: &str| {
        let (label, rest) = block.split_once("-----").unwrap_or_default();
        if label != "PUBLIC KEY" {
            let hint = "`openssl pkey -pubout` or `openssl x509 -pubkey -noout` prints one";
            return Err(Error::new(format!("it has a {label:.30} where a PUBLIC KEY is expected; {hint}")));
        }
        let encoded: String = rest.split("-----").next().unwrap_or_default().split_whitespace().collect();
        let invalid = || Error::new("a PUBLIC KEY is damaged");
        let der = STANDARD.decode(encoded).map_err(|_| invalid())?;
        let info = SubjectPublicKeyInfoRef::from_der(&der).map_err(|_| invalid())?;
        let bytes = info.subject_public_key.raw_bytes();
        if info.algorithm.oid == RSA {
            let [n, e] = <[UintRef<'_>; 2]>::from_der(bytes).map_err(|_| invalid())?;
            Key::rsa(n.as_bytes(), e.as_bytes())
        } else if info.algorithm.parameters_oid() == Ok(P256) {
            Key::p256(bytes.to_vec())
        } else {
            Err(Error::new("a key is neither RSA nor EC on the curve P-256"))
        }
    };
    let keys: Vec<_> = text.split("-----BEGIN ").skip(1).map(key).collect::<Result<_, _>>()?;
    if keys.is_empty() { Err(Error::new("it is neither a JWKS document nor PEM")) } else { Ok(keys) }
}
