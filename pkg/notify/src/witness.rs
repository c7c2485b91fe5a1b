//! The check of a message against what other members have told its receiver.
//!
//! A message waits for `group_wait` or a retry, and its process may be paused or cut off meanwhile.
//! Another member then runs the rule, and may tell the end of an alert. Nothing would correct a
//! firing that came after that.

use std::collections::BTreeMap;
use std::pin::Pin;

use tailwater_model::{TenantId, Timestamp};

use crate::RuleName;

/// The identity of one firing of an alert.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Firing {
    /// See [`Alert::labels`](crate::Alert::labels).
    pub labels: BTreeMap<String, String>,
    /// Time at which it began to fire.
    pub starts_at: Timestamp,
}

/// The rule and the receiver of a message.
#[derive(Clone, Debug)]
pub struct Subject {
    /// The tenant of the rule.
    pub tenant: TenantId,
    /// The rule.
    pub rule: RuleName,
    /// Name of the receiver.
    pub receiver: String,
}

/// Knows the sendings of all members. It is asked before each message that has a firing.
pub trait Witness: Send + Sync {
    /// Returns the firings that the receiver has got, and that have ended since. The message waits
    /// for the answer, so it must come soon. In doubt it is empty.
    fn past_firings(&self, subject: Subject) -> Pin<Box<dyn Future<Output = Vec<Firing>> + Send + '_>>;
}
