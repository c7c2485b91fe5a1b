//! The proof that a call comes from a member (pkg/cluster/PROTOCOL.md). Calls carry no tokens, so
//! without it whoever reaches the port reads every tenant.

use std::ops::RangeInclusive;
use std::sync::Arc;

use http::HeaderValue;
use ring::hmac;
use tailwater_memory::Budget;
use tailwater_model::{Digest, Timestamp};
use tokio::sync::watch;

use crate::health::Vitals;
use crate::{Member, Quotas, Secret};

/// Metadata with `<unix seconds>.<nonce>.<HMAC>`.
pub(super) const PROOF_HEADER: &str = "tailwater-member";

/// Age of a valid proof in seconds. It is negative if the caller's clock is ahead.
const VALID_AGE: RangeInclusive<i64> = -60..=60;

/// The refusal of a proof of another age. Callers recognise it by this text.
pub(super) const CLOCKS_DIFFER: &str = "its clock and that of the call differ by more than 60 s";

/// Keeps signatures of calls from being valid for anything else.
const KEY_CONTEXT: &[u8] = b"tailwater member calls 1";

/// The cluster to which calls belong.
#[derive(Clone, Debug)]
pub struct ClusterIdentity {
    pub(super) id: String,
    key: Option<hmac::Key>,
    requires_proof: bool,
    /// The values with which this node answers the question who it is.
    pub(super) me: Option<watch::Receiver<Member>>,
    /// This node's part in the limits of the cluster.
    pub(super) quotas: Option<Arc<Quotas>>,
    pub(super) vitals: Option<Arc<Vitals>>,
    pub(super) memory: Option<Arc<Budget>>,
}

impl ClusterIdentity {
    /// With a secret, calls carry a proof. With `requires_proof` as well, others are refused.
    #[must_use]
    pub fn new(id: String, secret: Option<&Secret>, requires_proof: bool) -> Self {
        let derive = |secret: &Secret| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), KEY_CONTEXT);
        Self {
            id,
            key: secret.map(|secret| hmac::Key::new(hmac::HMAC_SHA256, derive(secret).as_ref())),
            requires_proof,
            me: None,
            quotas: None,
            vitals: None,
            memory: None,
        }
    }

    /// This identity for a node that tells callers its values, so that they need not trust gossip.
    #[must_use]
    pub fn with_member(self, me: watch::Receiver<Member>) -> Self {
        Self { me: Some(me), ..self }
    }

    /// This identity for a node that answers calls about the limits and the usage of tenants.
    #[must_use]
    pub fn with_quotas(self, quotas: Arc<Quotas>) -> Self {
        Self { quotas: Some(quotas), ..self }
    }

    /// This identity for a node that answers probes.
    #[must_use]
    pub fn with_vitals(self, vitals: Arc<Vitals>) -> Self {
        Self { vitals: Some(vitals), ..self }
    }

    /// Makes the reads that this member does for others share a budget.
    #[must_use]
    pub fn with_memory(self, memory: Option<Arc<Budget>>) -> Self {
        Self { memory, ..self }
    }

    fn signed_text(&self, method: &str, seconds_and_nonce: &str) -> String {
        format!("{}\n{method}\n{seconds_and_nonce}", self.id)
    }

    /// The proof for a call of the method with this path.
    pub(super) fn prove(&self, method: &str, now: Timestamp) -> Option<HeaderValue> {
        let key = self.key.as_ref()?;
        let head = format!("{}.{:016x}", now.nanos() / 1_000_000_000, fastrand::u64(..));
        let signature = hmac::sign(key, self.signed_text(method, &head).as_bytes());
        let mut proof =
            HeaderValue::try_from(format!("{head}.{}", Digest(signature.as_ref().try_into().ok()?).hex())).ok()?;
        proof.set_sensitive(true);
        Some(proof)
    }

    /// Checks the proof of a call, if one is required. The error is the reason for the caller.
    pub(super) fn check(&self, method: &str, proof: Option<&HeaderValue>, now: Timestamp) -> Result<(), &'static str> {
        let Some(key) = self.key.as_ref().filter(|_| self.requires_proof) else { return Ok(()) };
        let signed_at = || {
            let (head, signature) = proof?.to_str().ok()?.rsplit_once('.')?;
            hmac::verify(key, self.signed_text(method, head).as_bytes(), &Digest::from_hex(signature)?.0).ok()?;
            head.split_once('.')?.0.parse::<i64>().ok()
        };
        match signed_at() {
            None => Err("it has access control, and the call has no proof of cluster.secret"),
            Some(seconds) if VALID_AGE.contains(&(now.nanos() / 1_000_000_000).saturating_sub(seconds)) => Ok(()),
            Some(_) => Err(CLOCKS_DIFFER),
        }
    }
}

/// A cluster without a secret.
impl From<&str> for ClusterIdentity {
    fn from(id: &str) -> Self {
        Self::new(id.to_owned(), None, false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proof_holds_for_one_method_and_minute() {
        let cluster = |id: &str, secret: &str| ClusterIdentity::new(id.to_owned(), Secret::new(secret).as_ref(), true);
        let at = |seconds: i64| Timestamp(seconds * 1_000_000_000);
        let (ours, proof) = (cluster("c", "open sesame"), cluster("c", "open sesame").prove("/Read", at(1000)));
        for (method, now, is_valid) in
            [("/Read", 940, true), ("/Read", 1060, true), ("/Read", 1061, false), ("/Push", 1000, false)]
        {
            assert_eq!(ours.check(method, proof.as_ref(), at(now)).is_ok(), is_valid, "{method} {now}");
        }
        for other in [cluster("d", "open sesame"), cluster("c", "open barley"), "c".into()] {
            assert!(ours.check("/Read", other.prove("/Read", at(0)).as_ref(), at(0)).is_err());
        }
    }
}
