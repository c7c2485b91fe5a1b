//! The states of one rule's alerts, from turn to turn.
//!
//! ```text
//! pending ──for──▶ firing ──keep_firing_for──▶ resolved ──15 minutes──▶ forgotten
//! ```
//!
//! Invariants:
//! * The labels of an alert are its identity.
//! * A turn that fails, or that may lack lines, ends no alert.
//! * An alert is resolved only after it has been sent. An incident among turns that are evaluated
//!   late thus fires once.

pub mod stored;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tailwater_model::Timestamp;

use crate::{Pairs, Rule};

/// Time for which a resolved alert is sent again.
const RESOLVED_RETENTION: Duration = Duration::from_mins(15);

/// Time without a line after which an alert on a log query ends, unless `keep_firing_for` is set.
pub const DEFAULT_LINE_ALERT_DURATION: Duration = Duration::from_mins(5);

/// Most streams of a log query that get an alert each, unless the group has a `limit`.
pub const DEFAULT_LINE_ALERT_LIMIT: u64 = 100;

/// The only label of the series that counts the lines of all further streams. Its value is `true`.
pub const OVERFLOW_LABEL: &str = "other_streams";

/// The phase of an alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// It has ended.
    Resolved,
    /// It waits for `for`.
    Pending,
    /// It is sent.
    Firing,
}

impl State {
    /// Returns the name in the API, and in the label `alertstate`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Resolved => "inactive",
            Self::Pending => "pending",
            Self::Firing => "firing",
        }
    }
}

/// A series of a turn's result, with the rule's templates expanded.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Instance {
    /// Labels of the alert.
    pub labels: Pairs,
    /// Annotations of the alert.
    pub annotations: Pairs,
    /// Labels of the series, which select its lines.
    pub series: Pairs,
    /// Value of the series.
    #[serde(with = "stored::value")]
    pub value: f64,
}

/// An alert.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Alert {
    /// Its series at the last turn that had it.
    #[serde(flatten)]
    pub instance: Instance,
    /// Time of its first turn.
    #[serde(with = "stored::time")]
    pub active_at: Timestamp,
    /// Time at which it began to fire.
    #[serde(with = "stored::optional_time")]
    pub fired_at: Option<Timestamp>,
    /// Time of the first turn without its series, while it fires on.
    #[serde(with = "stored::optional_time")]
    pub missing_since: Option<Timestamp>,
    /// Time of its end.
    #[serde(with = "stored::optional_time")]
    pub resolved_at: Option<Timestamp>,
    /// Time of the last sending of its present state.
    #[serde(with = "stored::optional_time")]
    pub sent_at: Option<Timestamp>,
}

impl Alert {
    fn new(instance: Instance, time: Timestamp) -> Self {
        Self { instance, active_at: time, fired_at: None, missing_since: None, resolved_at: None, sent_at: None }
    }

    /// Returns its phase.
    #[must_use]
    pub fn state(&self) -> State {
        match (self.fired_at, self.resolved_at) {
            (_, Some(_)) => State::Resolved,
            (Some(_), None) => State::Firing,
            (None, None) => State::Pending,
        }
    }

    fn resolve(&mut self, time: Timestamp) {
        self.resolved_at = Some(time);
        self.sent_at = None;
    }
}

/// An alert that is due to be sent.
#[derive(Clone, Debug, PartialEq)]
pub struct Sending {
    /// The alert.
    pub alert: Alert,
    /// True if its present state has not been sent before.
    pub is_new: bool,
}

/// The lines that a turn's result rests on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Basis {
    /// All lines. A series that is missing has ended.
    Complete,
    /// Some lines. The result only starts and renews alerts.
    Partial,
}

/// A result that a rule cannot use.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResultError {
    /// Two series have become equal.
    #[error("the result has two series with the same labelset once the rule's labels are applied")]
    SameLabels,
    /// The result is larger than the group allows.
    #[error("exceeded limit of {limit} with {count} {unit}; raise the group's limit, or aggregate the query")]
    Limit {
        /// The group's `limit`.
        limit: u64,
        /// Size of the result.
        count: usize,
        /// `alerts` or `series`.
        unit: &'static str,
    },
}

/// The settings of a rule that govern the states of its alerts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// See [`Rule::pending_for`].
    pub pending_for: Duration,
    /// See [`Rule::keep_firing_for`].
    pub keep_firing_for: Duration,
    /// Most alerts. 0: no limit.
    pub limit: u64,
}

impl Policy {
    /// Returns the policy of a rule in a group with this limit.
    #[must_use]
    pub fn of(rule: &Rule, limit: u64) -> Self {
        Self { pending_for: rule.pending_for, keep_firing_for: rule.keep_firing_for, limit }
    }
}

/// The alerts of one rule.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Alerts {
    by_labels: BTreeMap<Pairs, Alert>,
}

impl FromIterator<Alert> for Alerts {
    fn from_iter<I: IntoIterator<Item = Alert>>(alerts: I) -> Self {
        Self { by_labels: alerts.into_iter().map(|alert| (alert.instance.labels.clone(), alert)).collect() }
    }
}

impl Alerts {
    /// Returns all alerts, also the resolved ones, ordered by their labels.
    pub fn iter(&self) -> impl Iterator<Item = &Alert> {
        self.by_labels.values()
    }

    /// Returns the alerts that are pending or firing.
    pub fn active(&self) -> impl Iterator<Item = &Alert> {
        self.iter().filter(|alert| alert.state() != State::Resolved)
    }

    /// Applies the result of a turn. Returns true if any alert has changed its state.
    ///
    /// # Errors
    /// Equal labels change nothing. A result beyond the limit makes the rule forget its alerts.
    pub fn apply(
        &mut self,
        policy: Policy,
        time: Timestamp,
        instances: Vec<Instance>,
        basis: Basis,
    ) -> Result<bool, ResultError> {
        let count = instances.len();
        let present: BTreeMap<Pairs, Instance> =
            instances.into_iter().map(|instance| (instance.labels.clone(), instance)).collect();
        if present.len() < count {
            return Err(ResultError::SameLabels);
        }
        if policy.limit > 0 && count as u64 > policy.limit {
            self.by_labels.clear();
            return Err(ResultError::Limit { limit: policy.limit, count, unit: "alerts" });
        }

        let mut has_changed = false;
        if basis == Basis::Complete {
            self.by_labels.retain(|labels, alert| {
                let state = alert.state();
                let stays = present.contains_key(labels) || age_missing(alert, policy, time);
                has_changed |= alert.state() != state || (!stays && state == State::Pending);
                stays
            });
        }

        for instance in present.into_values() {
            has_changed |= self.renew(policy, time, instance);
        }
        Ok(has_changed)
    }

    /// Returns true if the alert of a series is new, or begins to fire.
    fn renew(&mut self, policy: Policy, time: Timestamp, instance: Instance) -> bool {
        let mut has_changed = true;
        let alert = match self.by_labels.entry(instance.labels.clone()) {
            Entry::Occupied(known) if known.get().state() != State::Resolved => {
                has_changed = false;
                let alert = known.into_mut();
                alert.instance = instance;
                alert.missing_since = None;
                // A turn from history may show that it began earlier.
                if alert.fired_at.is_none() {
                    alert.active_at = alert.active_at.min(time);
                }
                alert
            }
            entry => entry.insert_entry(Alert::new(instance, time)).into_mut(),
        };

        if alert.fired_at.is_none() && time.since(alert.active_at) >= policy.pending_for {
            alert.fired_at = Some(time);
            has_changed = true;
        }
        has_changed
    }

    /// Ends all alerts, because their rule is gone.
    pub fn resolve_all(&mut self, time: Timestamp) {
        self.by_labels.retain(|_, alert| alert.state() != State::Pending);
        for alert in self.by_labels.values_mut().filter(|alert| alert.state() == State::Firing) {
            alert.resolve(time);
        }
    }

    /// Makes the alerts due that have been sent, without making them new.
    pub fn repeat_sendings(&mut self) {
        for sent_at in self.by_labels.values_mut().filter_map(|alert| alert.sent_at.as_mut()) {
            *sent_at = Timestamp(0);
        }
    }

    /// Returns the alerts whose state is new, or was last sent more than `resend_delay` ago, and
    /// records their sending.
    pub fn take_due(&mut self, time: Timestamp, resend_delay: Duration) -> Vec<Sending> {
        let mut due = Vec::new();
        for alert in self.by_labels.values_mut().filter(|alert| alert.state() != State::Pending) {
            if alert.sent_at.is_none_or(|sent_at| time.since(sent_at) > resend_delay) {
                let is_new = alert.sent_at.is_none();
                alert.sent_at = Some(time);
                due.push(Sending { alert: alert.clone(), is_new });
            }
        }
        due
    }
}

/// Advances an alert whose series is not in a complete result. Returns false if it is forgotten.
fn age_missing(alert: &mut Alert, policy: Policy, time: Timestamp) -> bool {
    if let Some(resolved_at) = alert.resolved_at {
        // Turns from history can pass that time before anything is sent.
        return alert.sent_at.is_none() || time.since(resolved_at) <= RESOLVED_RETENTION;
    }
    let Some(fired_at) = alert.fired_at else { return false };

    let missing_since = *alert.missing_since.get_or_insert(time);
    // An alert can start out of turn, and so be younger than a turn that is evaluated late.
    if time.since(missing_since) >= policy.keep_firing_for && alert.sent_at.is_some() && time > fired_at {
        alert.resolve(time);
    }
    true
}
