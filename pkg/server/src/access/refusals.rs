//! Tells the operator why credentials are refused, which their senders do not learn.

use std::net::IpAddr;
use std::time::Duration;

use tailwater_access::{Cause, CredentialError, jwt, token};
use tailwater_model::format::format_time;
use tailwater_model::{Digest, LogLimiter};

/// Shortest time between two messages with the same cause.
const INTERVAL: Duration = Duration::from_secs(60);

/// Each cause has a limit of its own, so that a frequent one hides no other.
pub(super) struct RefusalLog([LogLimiter; Cause::ALL.len()]);

impl RefusalLog {
    pub(super) fn new() -> Self {
        Self(Cause::ALL.map(|_| LogLimiter::new(INTERVAL)))
    }

    /// `text` is the credential. Only its public name is logged.
    pub(super) fn report(&self, error: &CredentialError, text: &str, address: IpAddr) {
        let cause = error.cause();
        let Some(suppressed) = self.0[cause as usize].allow() else { return };

        let detail = match error {
            CredentialError::Invalid(fault) => fault.detail.clone(),
            CredentialError::Expired(time) => format!("it expired at {}", format_time(*time)),
            CredentialError::Revoked => "it is revoked".to_owned(),
            CredentialError::NotEntitled(text) => text.clone(),
        };
        let credential = public_name(text);
        tracing::warn!(cause = cause.name(), %address, credential, suppressed, "a credential was rejected: {detail}");
    }
}

/// The name that audit records have too. Any other text may be a password, which its hash would
/// betray.
fn public_name(text: &str) -> Option<String> {
    let is_jwt = text.starts_with("eyJ") && text.matches('.').count() == 2;
    if is_jwt {
        return Some(jwt::public_name(&Digest::of(text.as_bytes())));
    }
    token::id_of(text).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cause_has_its_own_limiter() {
        assert!(Cause::ALL.into_iter().map(|cause| cause as usize).eq(0..=Cause::NotEntitled as usize));
    }
}
