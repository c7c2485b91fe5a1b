//! Passes: signed times with which the web page proves its origin behind a proxy.
//!
//! Invariants:
//! * `/ui/pass` never has CORS headers, so only scripts of the server's own origin can read a pass.
//! * A pass replaces the check of `Origin` and nothing else. It is no authentication.
//! * Members of different versions accept each other's passes (pkg/server/FORMAT.md).

use std::ops::RangeInclusive;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::RwLock;
use ring::hmac::{self, HMAC_SHA256, Key};
use ring::rand::SystemRandom;
use tailwater_model::Timestamp;

const SECOND: i64 = 1_000_000_000;

/// Age of a valid pass, in nanoseconds. It is negative if the issuer's clock is ahead.
const VALID_AGE: RangeInclusive<i64> = -60 * SECOND..=60 * SECOND;

/// Keeps signatures of passes and of resume tokens from being valid for each other.
const KEY_CONTEXT: &[u8] = b"tailwater passes 1";

#[derive(Clone)]
pub(crate) struct Passes {
    /// The first signs, and all verify.
    keys: Arc<RwLock<Vec<Key>>>,
}

fn derive(secret: &[u8]) -> Key {
    Key::new(HMAC_SHA256, hmac::sign(&Key::new(HMAC_SHA256, secret), KEY_CONTEXT).as_ref())
}

impl Passes {
    /// Without a secret, passes are valid only in this process.
    pub(crate) fn new(resume_secret: Option<&[u8]>) -> Self {
        let key = match resume_secret {
            Some(secret) => derive(secret),
            None => Key::generate(HMAC_SHA256, &SystemRandom::new()).expect("supported systems provide random bytes"),
        };
        Self { keys: Arc::new(RwLock::new(vec![key])) }
    }

    /// Replaces the secret in all clones. The first of `secrets` signs.
    pub(crate) fn set_secrets(&self, secrets: &[Vec<u8>]) {
        *self.keys.write() = secrets.iter().map(|secret| derive(secret)).collect();
    }

    pub(crate) fn issue(&self, now: Timestamp) -> String {
        let time = now.nanos().to_be_bytes();
        let Some(signature) = self.keys.read().first().map(|key| hmac::sign(key, &time)) else { return String::new() };
        URL_SAFE_NO_PAD.encode([&time, signature.as_ref()].concat())
    }

    pub(crate) fn is_valid(&self, pass: &str, now: Timestamp) -> bool {
        let bytes = URL_SAFE_NO_PAD.decode(pass).unwrap_or_default();
        bytes.split_first_chunk().is_some_and(|(time, signature)| {
            VALID_AGE.contains(&now.nanos().saturating_sub(i64::from_be_bytes(*time)))
                && self.keys.read().iter().any(|key| hmac::verify(key, time, signature).is_ok())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pass_lasts_a_minute_on_every_member() {
        let pass = Passes::new(Some(b"s")).issue(Timestamp(1000 * SECOND));
        for (now, is_valid) in [(939, false), (950, true), (1000, true), (1060, true), (1061, false)] {
            assert_eq!(Passes::new(Some(b"s")).is_valid(&pass, Timestamp(now * SECOND)), is_valid, "{now}");
        }
    }

    #[test]
    fn foreign_and_altered_passes_are_invalid() {
        let passes = Passes::new(None);
        let now = Timestamp(0);
        let pass = passes.issue(now);
        assert!(passes.is_valid(&pass, now));
        let other_time = format!("{}B{}", &pass[..9], &pass[10..]);
        for bad in ["", "é", &pass[..12], &other_time, &Passes::new(None).issue(now)] {
            assert!(!passes.is_valid(bad, now), "{bad}");
        }
    }
}
