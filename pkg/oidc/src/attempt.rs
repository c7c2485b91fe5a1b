//! The random values of one sign-in in a browser.
//!
//! Invariant: state, nonce and PKCE verifier are hashes of one secret, which only the browser
//! keeps. The server stores nothing, so any member can finish what another began. The provider's
//! URLs do not reveal the secret, so whoever reads a code there cannot use it.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use oauth2::{CsrfToken, PkceCodeVerifier};
use tailwater_model::Digest;

const SECRET_BYTES: u32 = 32;

/// The web page tells the provider's answer from its other links by this prefix of `state`.
const STATE_PREFIX: &str = "sign-in.";

/// One attempt to sign in with an authorization code.
pub struct Attempt {
    secret: String,
}

impl Attempt {
    /// Begins an attempt.
    #[must_use]
    pub fn random() -> Self {
        Self { secret: CsrfToken::new_random_len(SECRET_BYTES).into_secret() }
    }

    /// Continues the attempt with this [`Self::secret`]. `None` if `state` is that of another.
    #[must_use]
    pub fn resume(secret: &str, state: &str) -> Option<Self> {
        let attempt = Self { secret: secret.to_owned() };
        (attempt.state() == state).then_some(attempt)
    }

    /// The value that the browser keeps until the provider sends it back.
    #[must_use]
    pub fn secret(&self) -> &str {
        &self.secret
    }

    /// The value that the ID token must have in its claim `nonce`.
    #[must_use]
    pub fn nonce(&self) -> String {
        self.derive("nonce")
    }

    pub(crate) fn state(&self) -> String {
        format!("{STATE_PREFIX}{}", self.derive("state"))
    }

    pub(crate) fn verifier(&self) -> PkceCodeVerifier {
        PkceCodeVerifier::new(self.derive("verifier"))
    }

    /// Returns 43 characters, the least that PKCE allows.
    fn derive(&self, purpose: &str) -> String {
        let hash = Digest::of(format!("tailwater {purpose} {}", self.secret).as_bytes());
        URL_SAFE_NO_PAD.encode(hash.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempt_resumes_only_with_its_own_state() {
        let attempt = Attempt::random();
        let other = Attempt::random();

        let resumed = Attempt::resume(attempt.secret(), &attempt.state()).unwrap();

        assert_eq!(resumed.nonce(), attempt.nonce());
        assert_eq!(resumed.verifier().secret(), attempt.verifier().secret());
        assert_ne!(attempt.verifier().secret(), &attempt.nonce());
        assert_ne!(other.nonce(), attempt.nonce());
        assert!(Attempt::resume(attempt.secret(), &other.state()).is_none());
    }
}
