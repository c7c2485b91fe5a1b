//! The state of a group that outlasts its task, and its stored form (docs/formats/rule-state.md).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tailwater_model::Timestamp;
use tailwater_rules::alerts::{Alert, Alerts, State, stored};
use tailwater_rules::{Pairs, Rule, RuleGroup, RuleKind};

use super::line_alerts::LineState;

/// Time within which the notifier usually delivers what it is given.
pub(super) const DELIVERY_TIME: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct GroupState {
    /// The role under which the rules ran.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) role: Option<String>,
    pub(super) rules: Vec<RuleState>,
}

impl GroupState {
    /// Removes the state of the first rule with the same kind, name and labels.
    pub(super) fn take_like(&mut self, other: &RuleState) -> Option<RuleState> {
        let is_like = |rule: &RuleState| {
            rule.is_alerting == other.is_alerting && rule.name == other.name && rule.labels == other.labels
        };
        let index = self.rules.iter().position(is_like)?;
        Some(self.rules.remove(index))
    }

    pub(super) fn has_recent_change(&self, now: Timestamp) -> bool {
        self.rules.iter().flat_map(RuleState::all_alerts).any(|alert| is_recent(alert, now))
    }

    /// Prepares to repeat what another member may not have delivered. It has saved this state at
    /// `saved_at`, and may have crashed afterwards.
    pub(super) fn repeat_undelivered(&mut self, saved_at: Timestamp, has_crashed: bool) {
        for rule in &mut self.rules {
            // Its last samples may arrive after ours, and would then be refused as too old.
            if !rule.is_alerting {
                rule.complete_through = rule.complete_through.map(|turn| turn.saturating_sub(DELIVERY_TIME));
            }

            if has_crashed {
                let unsend = |alert: &Alert| Alert {
                    sent_at: alert.sent_at.filter(|_time| !is_recent(alert, saved_at)),
                    ..alert.clone()
                };
                rule.alerts = rule.alerts.iter().map(unsend).collect();
            }
        }
    }
}

/// Returns true if an alert has fired or ended so lately that its notification may still wait.
fn is_recent(alert: &Alert, now: Timestamp) -> bool {
    alert.resolved_at.or(alert.fired_at).is_some_and(|time| now.since(time) < DELIVERY_TIME)
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RuleState {
    pub(super) is_alerting: bool,
    pub(super) name: String,
    /// As written, with those of the group.
    pub(super) labels: Pairs,
    /// The last turn that needs no further evaluation.
    #[serde(with = "stored::optional_time")]
    pub(super) complete_through: Option<Timestamp>,
    #[serde(default)]
    pub(super) alerts: Alerts,
    /// The alert that says that this rule fails.
    #[serde(default)]
    pub(super) failure: Alerts,
    /// The series of the last turn that was written. Those that end get a marker.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) written: BTreeSet<Pairs>,
    #[serde(default, skip_serializing_if = "LineState::is_empty")]
    pub(super) lines: LineState,
}

impl RuleState {
    pub(super) fn new(group: &RuleGroup, rule: &Rule) -> Self {
        let is_alerting = rule.kind == RuleKind::Alert;
        Self { is_alerting, name: rule.name.clone(), labels: group.labels_of(rule), ..Self::default() }
    }

    fn all_alerts(&self) -> impl Iterator<Item = &Alert> {
        self.alerts.iter().chain(self.failure.iter())
    }

    pub(super) fn has_unsent(&self) -> bool {
        self.all_alerts().any(|alert| alert.state() != State::Pending && alert.sent_at.is_none())
    }

    /// Takes over the work of another process on the same rule.
    pub(super) fn merge(&mut self, other: Self) {
        let is_ahead = other.complete_through >= self.complete_through;
        self.alerts = merge_alerts(&self.alerts, &other.alerts, is_ahead);
        self.failure = merge_alerts(&self.failure, &other.failure, is_ahead);
        self.lines.merge(other.lines);

        if is_ahead {
            self.complete_through = other.complete_through;
            self.written = other.written;
        }
    }
}

/// Of two versions of an alert, it keeps the one that has come further.
fn merge_alerts(own: &Alerts, other: &Alerts, is_other_ahead: bool) -> Alerts {
    let mut merged: BTreeMap<&Pairs, &Alert> = own.iter().map(|alert| (&alert.instance.labels, alert)).collect();
    for theirs in other.iter() {
        let ours = merged.get(&theirs.instance.labels);
        let is_same_sending = |ours: &Alert| ours.state() == theirs.state() && theirs.sent_at.is_some();
        let is_taken = match ours {
            None => true,
            Some(ours) if theirs.resolved_at.is_some_and(|end| ours.active_at > end) => false,
            Some(ours) if ours.resolved_at.is_some_and(|end| theirs.active_at > end) => true,
            Some(ours) if ours.sent_at.is_some() && theirs.state() == State::Pending => false,
            Some(ours) => is_other_ahead || is_same_sending(ours),
        };

        if is_taken {
            merged.insert(&theirs.instance.labels, theirs);
        }
    }
    merged.into_values().cloned().collect()
}

#[cfg(test)]
mod tests {
    use tailwater_rules::alerts::{Basis, Instance, Policy};

    use super::*;

    const RESEND: Duration = Duration::from_mins(1);

    fn at(seconds: i64) -> Timestamp {
        Timestamp(seconds * 1_000_000_000)
    }

    fn turn(rule: &mut RuleState, seconds: i64, is_present: bool) {
        let instances = if is_present { vec![Instance { value: f64::NAN, ..Instance::default() }] } else { Vec::new() };
        rule.alerts.apply(Policy::default(), at(seconds), instances, Basis::Complete).unwrap();
        rule.complete_through = Some(at(seconds));
    }

    fn reloaded(state: &GroupState) -> GroupState {
        serde_json::from_slice(&serde_json::to_vec(state).unwrap()).unwrap()
    }

    #[test]
    fn paused_member_does_not_repeat_the_sending_of_another() {
        let mut other = RuleState::default();
        turn(&mut other, 10, true);
        other.alerts.take_due(at(10), RESEND);

        let mut paused = RuleState::default();
        turn(&mut paused, 12, true);
        paused.merge(other);

        assert!(!paused.has_unsent());
        assert_eq!(paused.alerts.iter().map(|alert| alert.fired_at).collect::<Vec<_>>(), [Some(at(10))]);
        assert_eq!(paused.complete_through, Some(at(12)));
    }

    #[test]
    fn only_a_crash_soon_after_a_change_repeats_it() {
        let mut rule = RuleState { is_alerting: true, ..RuleState::default() };
        turn(&mut rule, 10, true);
        rule.alerts.take_due(at(10), RESEND);
        let state = GroupState { role: None, rules: vec![rule] };

        for (saved_at, has_crashed, is_repeated) in [(11, true, true), (11, false, false), (40, true, false)] {
            let mut taken = reloaded(&state);
            taken.repeat_undelivered(at(saved_at), has_crashed);
            assert_eq!(taken.rules[0].has_unsent(), is_repeated);
        }
    }
}
