//! Drives the alerts of one rule through given times, for tests and backtests. Every alert counts
//! as sent once it fires.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tailwater_model::Timestamp;

use crate::alerts::on_lines::{self, ActiveStreams, Hits};
use crate::alerts::{Alert, Alerts, Basis, Instance, Policy, ResultError};
use crate::{CompiledRule, Pairs, Quotes, RuleGroup};

/// The resolution of times.
pub(crate) const TICK: Duration = Duration::from_nanos(1);

/// Expands the templates for a time, a series, its value and its newest lines.
pub(crate) type Expand<'a> = &'a dyn Fn(Timestamp, Pairs, f64, &Quotes) -> Instance;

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

pub(crate) struct Replay {
    policy: Policy,
    alerts: Alerts,
    changes: Vec<Alert>,
    /// Time without a line after which the alert of a stream ends. 0 for a metric query.
    quiet: Duration,
    max_streams: usize,
    interval: Duration,
    /// The time up to which the turns of a log query have run.
    clock: Timestamp,
    streams: ActiveStreams,
    /// The expanded templates of each of those streams. A line expands only those of its own.
    instances: BTreeMap<Pairs, Instance>,
}

impl Replay {
    pub(crate) fn new(group: &RuleGroup, rule: &CompiledRule, interval: Duration) -> Self {
        let is_on_lines = matches!(rule.expr, tailwater_logql::ast::Expr::Log(_));
        Self {
            policy: if is_on_lines { on_lines::policy(&rule.rule) } else { Policy::of(&rule.rule, group.limit) },
            alerts: Alerts::default(),
            changes: Vec::new(),
            quiet: if is_on_lines { on_lines::quiet_period(&rule.rule) } else { Duration::ZERO },
            max_streams: on_lines::max_streams(group),
            interval,
            clock: Timestamp::MIN,
            streams: ActiveStreams::default(),
            instances: BTreeMap::new(),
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
    pub(crate) fn line(&mut self, time: Timestamp, stream: Pairs, quotes: Quotes, expand: Expand<'_>) {
        self.advance(time.saturating_sub(TICK), expand);

        let line = Hits { stream, count: 1, earliest: time, seen_at: time, quotes };
        let Hits { stream, count, quotes, .. } = self.streams.add(line, self.max_streams);
        self.instances.insert(stream.clone(), expand(time, stream.clone(), *count as f64, quotes));

        self.apply_streams(time, Basis::Partial);
    }

    /// Runs the turns of a log query up to and including `end`. Only a turn ends an alert.
    pub(crate) fn advance(&mut self, end: Timestamp, expand: Expand<'_>) {
        while self.clock < end && self.alerts.active().next().is_some() {
            let time = turn_from(self.clock.saturating_add(TICK), self.interval);
            if time > end {
                break;
            }

            self.streams.expire(time, self.quiet);
            self.instances.clear();
            for Hits { stream, count, quotes, .. } in self.streams.iter() {
                self.instances.insert(stream.clone(), expand(time, stream.clone(), *count as f64, quotes));
            }

            self.apply_streams(time, Basis::Complete);
            self.clock = time;
        }
        self.clock = self.clock.max(end);
    }

    fn apply_streams(&mut self, time: Timestamp, basis: Basis) {
        let mut instances = self.instances.values().cloned().collect();
        on_lines::merge_equal_alerts(&mut instances);

        // The labels are unique now, and the policy has no limit.
        let _infallible = self.turn(time, instances, basis);
    }
}
