//! Drives the alerts of one rule through given times, for tests and backtests. Every alert counts
//! as sent once it fires.

use std::collections::BTreeMap;
use std::time::Duration;

use tailwater_model::{Category, LabelSet, Timestamp};

use crate::alerts::{
    Alert, Alerts, Basis, DEFAULT_LINE_ALERT_DURATION, DEFAULT_LINE_ALERT_LIMIT, Instance, OVERFLOW_LABEL, Policy,
    ResultError, State,
};
use crate::{CompiledRule, MAX_LINES, Pairs, RuleGroup};

/// Expands the templates for a time, a series, its value and its newest lines.
pub(crate) type Expand<'a> = &'a dyn Fn(Timestamp, Pairs, f64, &[String]) -> Instance;

/// Returns the labels by which lines of a log query belong to one alert.
pub(crate) fn stream_of(labels: &LabelSet) -> Pairs {
    labels.in_category(Category::Stream).map(|pair| (pair.name.to_string(), pair.value.to_string())).collect()
}

/// The lines of a stream since its alert began.
struct Burst {
    count: u64,
    last_at: Timestamp,
    newest: Vec<String>,
    instance: Instance,
}

pub(crate) struct Replay {
    policy: Policy,
    alerts: Alerts,
    changes: Vec<Alert>,
    /// Time without a line after which the alert of a stream ends. 0 for a metric query.
    quiet: Duration,
    max_streams: u64,
    bursts: BTreeMap<Pairs, Burst>,
}

impl Replay {
    pub(crate) fn new(group: &RuleGroup, rule: &CompiledRule) -> Self {
        let mut policy = Policy::of(&rule.rule, group.limit);
        let max_streams = if group.limit == 0 { DEFAULT_LINE_ALERT_LIMIT } else { group.limit };

        let mut quiet = Duration::ZERO;
        if matches!(rule.expr, tailwater_logql::ast::Expr::Log(_)) {
            quiet = if policy.keep_firing_for.is_zero() { DEFAULT_LINE_ALERT_DURATION } else { policy.keep_firing_for };
            policy = Policy { keep_firing_for: Duration::ZERO, limit: 0, ..policy };
        }
        Self { policy, alerts: Alerts::default(), changes: Vec::new(), quiet, max_streams, bursts: BTreeMap::new() }
    }

    pub(crate) fn alerts(&self) -> &Alerts {
        &self.alerts
    }

    /// Returns how long a result or a line can affect the state of an alert.
    pub(crate) fn memory(&self) -> Duration {
        self.policy.pending_for.saturating_add(self.policy.keep_firing_for).saturating_add(self.quiet)
    }

    /// Returns the alerts that have fired or ended since the last call, in that order of events.
    pub(crate) fn take_changes(&mut self) -> Vec<Alert> {
        std::mem::take(&mut self.changes)
    }

    /// Applies the result of a metric query.
    pub(crate) fn turn(&mut self, time: Timestamp, instances: Vec<Instance>, basis: Basis) -> Result<(), ResultError> {
        if self.alerts.apply(self.policy, time, instances, basis)? {
            self.changes.extend(self.alerts.take_due(time, Duration::MAX).into_iter().map(|sending| sending.alert));
        }
        Ok(())
    }

    /// Applies a line of a log query. Streams beyond the limit share one alert.
    pub(crate) fn line(&mut self, time: Timestamp, stream: Pairs, text: &str, expand: Expand<'_>) {
        self.advance(time);

        let has_room = self.bursts.contains_key(&stream) || (self.bursts.len() as u64) < self.max_streams;
        let stream = if has_room { stream } else { Pairs::from([(OVERFLOW_LABEL.to_owned(), "true".to_owned())]) };
        let new = || Burst { count: 0, last_at: time, newest: Vec::new(), instance: Instance::default() };
        let burst = self.bursts.entry(stream.clone()).or_insert_with(new);

        burst.count += 1;
        burst.last_at = time;
        if burst.newest.len() == MAX_LINES {
            burst.newest.remove(0);
        }
        burst.newest.push(text.to_owned());
        burst.instance = expand(time, stream, burst.count as f64, &burst.newest);

        let instances = vec![burst.instance.clone()];
        self.apply_bursts(time, instances, Basis::Partial);
    }

    /// Lets time pass without lines, up to and including `end`.
    pub(crate) fn advance(&mut self, end: Timestamp) {
        let mut previous = Timestamp::MIN;

        while let Some(time) = self.next_event(previous).filter(|time| *time <= end) {
            let quiet = self.quiet;
            self.bursts.retain(|_, burst| burst.last_at.saturating_add(quiet) > time);

            // Streams whose alerts have equal labels share one.
            let by_labels: BTreeMap<_, _> =
                self.bursts.values().map(|burst| (&burst.instance.labels, &burst.instance)).collect();
            let instances = by_labels.into_values().cloned().collect();
            self.apply_bursts(time, instances, Basis::Complete);
            previous = time;
        }
    }

    /// Returns the first time after `previous` at which a burst ends, or has lasted for `for`.
    fn next_event(&self, previous: Timestamp) -> Option<Timestamp> {
        let first_end = self.bursts.values().map(|burst| burst.last_at.saturating_add(self.quiet)).min()?;
        let pending = self.alerts.iter().filter(|alert| alert.state() == State::Pending);
        let due = pending.map(|alert| alert.active_at.saturating_add(self.policy.pending_for));

        due.chain([first_end]).filter(|time| *time > previous).min()
    }

    fn apply_bursts(&mut self, time: Timestamp, instances: Vec<Instance>, basis: Basis) {
        // The labels are unique, and the policy has no limit.
        let _infallible = self.turn(time, instances, basis);
    }
}
