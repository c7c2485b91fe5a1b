//! The invariants that the fuzz targets of `pkg/access/fuzz` check. A unit test runs them on the
//! corpus.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use serde_json::{Value, json};
use tailwater_model::{Digest, Timestamp};

use super::keys::MIN_SECRET_BYTES;
use super::{Algorithm, Issuer, IssuerConfig, Keys, verify};
use crate::{Cause, CredentialError, Identity, Roles, Tenants};

const SECRET: &[u8] = b"a secret that only the checks know";
const OTHER_SECRET: &[u8] = b"the secret of a different issuer";

const NOW_SECONDS: i64 = 1000;

fn check(keys: Keys, token: &str) -> Result<Identity, CredentialError> {
    let config = IssuerConfig { issuer: "i".into(), audience: vec!["a".into()], ..IssuerConfig::default() };
    let now = Timestamp(NOW_SECONDS * 1_000_000_000);
    verify(&[Issuer { config, keys }], &Roles::default(), token, &Digest::of(token.as_bytes()), now)
}

fn check_with_secret(secret: &[u8], token: &str) -> Result<Identity, CredentialError> {
    check(Keys::from_secret(secret).expect("the secret is long enough"), token)
}

/// Returns true if a token is refused before any of its claims is believed.
fn lacks_signature(checked: &Result<Identity, CredentialError>) -> bool {
    matches!(checked, Err(CredentialError::Invalid(fault)) if fault.cause <= Cause::Signature)
}

fn message(header: &[u8], claims: &[u8]) -> String {
    format!("{}.{}", URL_SAFE_NO_PAD.encode(header), URL_SAFE_NO_PAD.encode(claims))
}

/// Verifies `data` as a token. Then signs its first line as header and the rest as claims, because
/// a fuzzer finds no signature.
///
/// # Panics
/// A token is accepted against a rule, or tells more than `Invalid` without a valid signature.
pub fn token(data: &[u8]) {
    assert!(lacks_signature(&check_with_secret(SECRET, &String::from_utf8_lossy(data))));

    let Some(line_end) = data.iter().position(|byte| *byte == b'\n') else { return };
    let (header, claims) = data.split_at(line_end);
    let message = message(header, claims);
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, SECRET), message.as_bytes());
    let token = format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature));

    assert!(lacks_signature(&check_with_secret(OTHER_SECRET, &token)));
    assert!(lacks_signature(&check_with_secret(SECRET, &format!("{message}."))));

    let Ok(identity) = check_with_secret(SECRET, &token) else { return };
    let header: Value = serde_json::from_slice(header).expect("an accepted header is JSON");
    let claims: Value = serde_json::from_slice(claims).expect("accepted claims are JSON");
    let has = |claim: &str, value: &str| match &claims[claim] {
        Value::Array(items) => items.contains(&json!(value)),
        single => single == value,
    };

    assert_eq!(header["alg"], "HS256");
    assert!(header.get("crit").is_none());
    assert_eq!(claims["iss"], "i");
    assert!(has("aud", "a"));
    assert!(has("role", identity.role.name()));
    assert_eq!(claims["sub"], identity.name);
    assert!(!identity.name.contains(char::is_control));
    assert_ne!(identity.tenants, Tenants::All);
    assert!(identity.tenants.names().iter().all(|tenant| has("tenants", tenant)));

    let defaults = IssuerConfig::default();
    let leeway = defaults.leeway.as_secs() as i64;
    let remaining = claims["exp"].as_f64().expect("an accepted token expires") as i64 - NOW_SECONDS;
    assert!(remaining > -leeway);
    assert!(remaining <= defaults.max_lifetime.as_secs() as i64 + leeway);
}

/// Reads `data` as a file with a secret, and as one with keys.
///
/// # Panics
/// A weak secret or a mix of secrets and public keys is accepted, or a signature of zeros is.
pub fn key_file(data: &[u8]) {
    if Keys::from_secret(data).is_ok() {
        assert!(data.len() >= MIN_SECRET_BYTES);
    }

    let Ok(keys) = Keys::parse(&String::from_utf8_lossy(data)) else { return };
    let secrets = keys.0.iter().filter(|key| key.is_secret()).count();
    assert!(secrets == 0 || secrets == keys.0.len());

    let claims = json!({"iss": "i", "aud": "a", "sub": "s", "exp": 2000, "tenants": "t", "role": "read"}).to_string();
    for (algorithm, _) in Algorithm::ALL {
        let header = json!({"alg": algorithm, "kid": "1"}).to_string();
        for signature_bytes in [0, 32, 64, 256] {
            let signature = URL_SAFE_NO_PAD.encode(vec![0; signature_bytes]);
            let token = format!("{}.{signature}", message(header.as_bytes(), claims.as_bytes()));
            assert!(lacks_signature(&check(keys.clone(), &token)));
        }
    }
}
