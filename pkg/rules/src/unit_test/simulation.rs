//! One rule under the simulated clock.

use std::collections::VecDeque;
use std::time::Duration;

use tailwater_logql::ast::{Expr, MetricExpr};
use tailwater_model::Timestamp;
use tailwater_model::format::format_number;

use super::clock_text;
use super::file::{FiringAlert, Test};
use super::lines::{Lines, Match};
use crate::alerts::{Basis, Instance, State};
use crate::replay::Replay;
use crate::{CompiledRule, MAX_LINES, Pairs, Rule, RuleGroup, RuleKind, TemplateContext};

const MAX_TURNS: u32 = 1_000_000;

/// Least time between two turns that lines cause.
const EARLY_PAUSE: Duration = Duration::from_secs(1);

/// The alerts of the rules of one name at one time.
#[derive(Clone, Default)]
pub(super) struct Observed {
    pub(super) firing: Vec<FiringAlert>,
    /// Labels, and the start of the wait.
    pub(super) pending: Vec<(Pairs, Timestamp)>,
}

/// The parts of a simulation that do not change.
struct Subject<'a> {
    test: &'a Test,
    lines: &'a Lines<'a>,
    rule: CompiledRule,
    offset: Duration,
}

pub(super) struct Simulation<'a> {
    subject: Subject<'a>,
    replay: Replay,
    interval: Duration,
    next_turn: Timestamp,
    /// The times at which lines wake a rising rule.
    early_turns: VecDeque<Timestamp>,
    /// The lines of a log query that are still to come.
    arrivals: VecDeque<Match>,
}

impl<'a> Simulation<'a> {
    /// Errors continue the sentence "the rule fails".
    pub(super) fn new(
        test: &'a Test,
        lines: &'a Lines<'a>,
        group: &RuleGroup,
        rule: &Rule,
        default_interval: Duration,
    ) -> Result<Self, String> {
        let failed = |error: String| format!("at once: {error}");
        let rule = CompiledRule::new(group, rule).map_err(|error| failed(error.to_string()))?;
        let offset = group.query_offset.unwrap_or_default();

        let mut early_turns = VecDeque::new();
        let mut arrivals = VecDeque::new();
        match &rule.expr {
            Expr::Log(_) if rule.rule.kind == RuleKind::Record => {
                return Err(failed("a log query has no samples to record".to_owned()));
            }
            Expr::Log(expr) => {
                arrivals = lines.matches(expr, &(Timestamp::MIN..=Timestamp::MAX), usize::MAX).map_err(failed)?.into();
            }
            Expr::Metric(expr) if rule.is_rising() && offset.is_zero() => {
                early_turns = wakeups(&lines.times_of(expr).map_err(failed)?);
            }
            Expr::Metric(_) => {}
        }

        Ok(Self {
            replay: Replay::new(group, &rule),
            subject: Subject { test, lines, rule, offset },
            interval: group.interval_or(default_interval),
            next_turn: Timestamp(0),
            early_turns,
            arrivals,
        })
    }

    /// Moves the clock to `end`, and includes what happens at that time.
    pub(super) fn run_until(&mut self, end: Timestamp) -> Result<(), String> {
        let subject = &self.subject;

        let Expr::Metric(expr) = &subject.rule.expr else {
            while let Some(line) = self.arrivals.pop_front_if(|line| line.time <= end) {
                let expand = |time, series, value, lines: &[String]| subject.instance(time, series, value, lines);
                self.replay.line(line.time, line.stream, &line.text, &expand);
                self.replay.take_changes();
            }
            self.replay.advance(end);
            return Ok(());
        };

        if end.since(Timestamp(0)) > self.interval.saturating_mul(MAX_TURNS) {
            let limit = format_number(MAX_TURNS.into());
            return Err(format!("at once: it has more than {limit} turns before an `eval_time`; write an earlier one"));
        }

        loop {
            let early = self.early_turns.pop_front_if(|time| *time < self.next_turn && *time <= end);
            let time = early.unwrap_or(self.next_turn);
            if time > end || time == Timestamp::MAX {
                return Ok(());
            }

            let failed = |error: String| format!("at {}: {}", clock_text(time), error.trim_end());
            let instances = subject.evaluate(expr, time).map_err(failed)?;
            let basis = if early.is_some() { Basis::Partial } else { Basis::Complete };
            self.replay.turn(time, instances, basis).map_err(|error| failed(error.to_string()))?;
            self.replay.take_changes();

            if early.is_none() {
                self.early_turns.pop_front_if(|early| *early == time);
                self.next_turn = time.saturating_add(self.interval);
            }
        }
    }

    pub(super) fn observe(&self, observed: &mut Observed) {
        for alert in self.replay.alerts().active() {
            let labels = alert.instance.labels.clone();
            if alert.state() == State::Firing {
                observed.firing.push(FiringAlert { labels, annotations: alert.instance.annotations.clone() });
            } else {
                observed.pending.push((labels, alert.active_at));
            }
        }
    }
}

impl Subject<'_> {
    /// Returns the alerts of a turn. A recording rule has none.
    fn evaluate(&self, expr: &MetricExpr, time: Timestamp) -> Result<Vec<Instance>, String> {
        let result = self.lines.evaluate(expr, time.saturating_sub(self.offset))?;
        if self.rule.rule.kind == RuleKind::Record {
            return Ok(Vec::new());
        }

        let mut instances = Vec::new();
        for (series, value) in result {
            let lines = self.evidence(&series, time)?;
            instances.push(self.instance(time, series, value, &lines));
        }
        Ok(instances)
    }

    /// Returns the newest lines behind a series, if the rule asks for them.
    fn evidence(&self, series: &Pairs, time: Timestamp) -> Result<Vec<String>, String> {
        if !self.rule.asks_for_lines() {
            return Ok(Vec::new());
        }
        let Some(behind) = self.rule.lines_of(series) else { return Ok(Vec::new()) };

        let expr = tailwater_logql::parse_log(&behind.query).map_err(|error| error.to_string())?;
        let last = time.saturating_sub(self.offset).saturating_sub(behind.offset);
        let first = last.saturating_sub(behind.window).saturating_add(Duration::from_nanos(1));

        Ok(self.lines.matches(&expr, &(first..=last), MAX_LINES)?.into_iter().map(|line| line.text).collect())
    }

    fn instance(&self, time: Timestamp, series: Pairs, value: f64, lines: &[String]) -> Instance {
        let query = |text: &str| self.lines.query(text, time);
        let context = TemplateContext {
            time,
            external_url: &self.test.external_url,
            external_labels: &self.test.external_labels,
            query: &query,
            link: &|_| String::new(),
        };
        self.rule.instance(series, value, lines, &context)
    }
}

/// Returns the times at which lines of these ascending times wake a rule.
fn wakeups(arrivals: &[Timestamp]) -> VecDeque<Timestamp> {
    let mut times: VecDeque<Timestamp> = VecDeque::new();
    for arrival in arrivals {
        match times.back() {
            Some(last) if arrival <= last => {}
            Some(last) => times.push_back(last.saturating_add(EARLY_PAUSE).max(*arrival)),
            None => times.push_back(*arrival),
        }
    }
    times
}
