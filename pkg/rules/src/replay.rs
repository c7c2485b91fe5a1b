//! Drives the alerts of one rule through given times, for tests and backtests. Every alert counts
//! as sent once it fires.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tailwater_model::{Category, LabelSet, Timestamp};

use crate::alerts::{
    Alert, Alerts, Basis, DEFAULT_LINE_ALERT_DURATION, DEFAULT_LINE_ALERT_LIMIT, Instance, OVERFLOW_LABEL, Policy,
    ResultError,
};
use crate::{CompiledRule, MAX_LINES, Pairs, RuleGroup};

/// The resolution of times.
pub(crate) const TICK: Duration = Duration::from_nanos(1);

/// Expands the templates for a time, a series, its value and its newest lines.
pub(crate) type Expand<'a> = &'a dyn Fn(Timestamp, Pairs, f64, &[String]) -> Instance;

/// Returns the labels by which lines of a log query belong to one alert.
pub(crate) fn stream_of(labels: &LabelSet) -> Pairs {
    labels.in_category(Category::Stream).map(|pair| (pair.name.to_string(), pair.value.to_string())).collect()
}

/// Returns the first turn at or after a time.
pub(crate) fn turn_from(time: Timestamp, interval: Duration) -> Timestamp {
    let step = i64::try_from(interval.as_nanos()).unwrap_or(i64::MAX).max(1);
    let rest = (step - time.nanos().rem_euclid(step)) % step;
    Timestamp(time.nanos().saturating_add(rest))
}

/// Returns the labels under which a recording rule writes the series of a turn.
pub(crate) fn recorded_labels<'a>(
    rule: &CompiledRule,
    limit: u64,
    series: impl Iterator<Item = &'a Pairs>,
) -> Result<Vec<Pairs>, ResultError> {
    let labels: Vec<_> = series.map(|series| rule.recorded_labels(series)).collect();

    let count = labels.len();
    if BTreeSet::from_iter(&labels).len() < count {
        return Err(ResultError::SameLabels);
    }
    if limit > 0 && count as u64 > limit {
        return Err(ResultError::Limit { limit, count, unit: "series" });
    }
    Ok(labels)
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
    interval: Duration,
    /// The time up to which the turns of a log query have run.
    clock: Timestamp,
    bursts: BTreeMap<Pairs, Burst>,
}

impl Replay {
    pub(crate) fn new(group: &RuleGroup, rule: &CompiledRule, interval: Duration) -> Self {
        let mut policy = Policy::of(&rule.rule, group.limit);
        let max_streams = if group.limit == 0 { DEFAULT_LINE_ALERT_LIMIT } else { group.limit };

        let mut quiet = Duration::ZERO;
        if matches!(rule.expr, tailwater_logql::ast::Expr::Log(_)) {
            quiet = if policy.keep_firing_for.is_zero() { DEFAULT_LINE_ALERT_DURATION } else { policy.keep_firing_for };
            policy = Policy { keep_firing_for: Duration::ZERO, limit: 0, ..policy };
        }
        Self {
            policy,
            alerts: Alerts::default(),
            changes: Vec::new(),
            quiet,
            max_streams,
            interval,
            clock: Timestamp::MIN,
            bursts: BTreeMap::new(),
        }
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
            let due = self.alerts.take_due(time, Duration::MAX, false);
            self.changes.extend(due.into_iter().map(|sending| sending.alert));
        }
        Ok(())
    }

    /// Applies a line of a log query. Streams beyond the limit share one alert.
    pub(crate) fn line(&mut self, time: Timestamp, stream: Pairs, text: &str, expand: Expand<'_>) {
        self.advance(time.saturating_sub(TICK), expand);

        let named = self.bursts.keys().filter(|stream| !stream.contains_key(OVERFLOW_LABEL));
        let has_room = self.bursts.contains_key(&stream) || (named.count() as u64) < self.max_streams;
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

        self.apply_bursts(time, Basis::Partial);
    }

    /// Runs the turns of a log query up to and including `end`. Only a turn ends an alert.
    pub(crate) fn advance(&mut self, end: Timestamp, expand: Expand<'_>) {
        while self.clock < end && self.alerts.active().next().is_some() {
            let time = turn_from(self.clock.saturating_add(TICK), self.interval);
            if time > end {
                break;
            }

            let expired = time.saturating_sub(self.quiet);
            self.bursts.retain(|_, burst| burst.last_at > expired);
            for (stream, burst) in &mut self.bursts {
                burst.instance = expand(time, stream.clone(), burst.count as f64, &burst.newest);
            }

            self.apply_bursts(time, Basis::Complete);
            self.clock = time;
        }
        self.clock = self.clock.max(end);
    }

    fn apply_bursts(&mut self, time: Timestamp, basis: Basis) {
        // Streams that the rule's labels make equal share the alert of the first.
        let mut instances: Vec<_> = self.bursts.values().map(|burst| burst.instance.clone()).collect();
        instances.sort_by(|a, b| a.labels.cmp(&b.labels));
        instances.dedup_by(|a, b| a.labels == b.labels);

        // The labels are unique now, and the policy has no limit.
        let _infallible = self.turn(time, instances, basis);
    }
}
