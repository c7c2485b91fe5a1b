//! The task of one group: it evaluates the rules, sends their results and saves their state.
//!
//! Invariants:
//! * Each rule applies complete turns in ascending order, each once. It evaluates missed ones from
//!   history first.
//! * A new state of an alert is sent before it is saved. A crash can thus repeat a notification,
//!   but cannot lose it.
//! * In a cluster, the saved state is read before such a sending. A member that was paused thus
//!   does not repeat what another has sent meanwhile.
//! * The group goes on while the store is away.

mod context;
mod history;
mod inputs;
mod lease;
mod line_alerts;
mod lookups;
mod output;
mod rule;
mod state;

use std::sync::Arc;
use std::time::Duration;

use tailwater_model::Timestamp;
use tailwater_querier::{Turn, TurnResult};
use tailwater_rules::RuleGroup;
use tokio::sync::watch;
use tokio::time::Instant;

use self::context::Context;
use self::inputs::{Input, Inputs};
use self::lease::Lease;
pub(crate) use self::lease::find_saved;
use self::rule::RuleRun;
use self::state::{GroupState, RuleState};
use crate::Ruler;
use crate::definitions::GroupId;
use crate::status::{GroupStatus, format_time};

/// Longest time between two saves.
const SAVE_INTERVAL: Duration = Duration::from_mins(1);

/// Time until a failed save is repeated.
const SAVE_RETRY_DELAY: Duration = Duration::from_secs(10);

/// The scheduler's wish for a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// Evaluate these rules.
    Run(Arc<RuleGroup>),
    /// Save the state for another member, or for the next start.
    Release,
    /// Resolve the alerts and delete the state.
    Remove,
}

/// Runs a group until it is released or removed.
pub(crate) async fn run(ruler: Arc<Ruler>, id: GroupId, mut orders: watch::Receiver<Order>) {
    let mut lease = Lease::new(Arc::clone(&ruler), id.clone());
    let mut state = lease.acquire().await.unwrap_or_default();

    loop {
        let order = orders.borrow_and_update().clone();
        let group = match order {
            Order::Run(group) => group,
            Order::Release => return lease.release(&state).await,
            Order::Remove => {
                let context = Context::new(Arc::clone(&ruler), id, Arc::default());
                for rule in state.rules {
                    output::retire(&context, rule);
                }
                return lease.delete().await;
            }
        };

        let mut task = GroupTask::new(Context::new(Arc::clone(&ruler), id.clone(), group), &mut lease, state);
        task.run(&mut orders).await;
        state = task.state();
    }
}

struct GroupTask<'a> {
    context: Context,
    lease: &'a mut Lease,
    rules: Vec<RuleRun>,
    /// The status before the first turn.
    blank_status: GroupStatus,
    last_turn: Option<Timestamp>,
    next_save: Instant,
}

impl<'a> GroupTask<'a> {
    fn new(context: Context, lease: &'a mut Lease, mut state: GroupState) -> Self {
        let Context { ruler, id, group, .. } = &context;
        // The alerts of another role have the content of another view.
        let is_same_role = state.role.as_deref() == context.role();

        let mut rules = Vec::new();
        for rule in &group.rules {
            let blank = RuleState::new(group, rule);
            let known = if is_same_role { state.take_like(&blank) } else { None };
            rules.push(RuleRun::new(&context, rule, known.unwrap_or(blank)));
        }
        for rule in state.rules {
            output::retire(&context, rule);
        }

        let mut blank_status = GroupStatus::unknown(&ruler.config, &id.namespace, group);
        blank_status.query_offset = context.offset.as_secs_f64();
        blank_status.member = ruler.environment.peers.as_ref().map(|peers| peers.name().to_owned());
        Self { context, lease, rules, blank_status, last_turn: None, next_save: Instant::now() }
    }

    fn state(&self) -> GroupState {
        let rules = self.rules.iter().map(|rule| rule.state.clone()).collect();
        GroupState { role: self.context.role().map(str::to_owned), rules }
    }

    /// Runs until the order, or a setting of the tenant, changes.
    async fn run(&mut self, orders: &mut watch::Receiver<Order>) {
        let mut inputs = Inputs::open(&self.context, &mut self.rules).await;
        self.publish_status();

        while self.context.is_current() {
            let input = tokio::select! {
                _ = orders.changed() => return,
                () = tokio::time::sleep_until(self.next_save) => {
                    self.save().await;
                    continue;
                }
                input = inputs.next() => input,
            };

            let time = self.apply(input).await;
            self.send(time).await;
            self.publish_status();
        }
    }

    /// Returns the time of the evaluation.
    async fn apply(&mut self, input: Input) -> Timestamp {
        let now = self.context.now();
        match input {
            Input::Turn(turn) => return self.apply_turn(turn).await,
            Input::Early { rule, value } => self.rules[rule].apply_early(&self.context, now, value).await,
            Input::Lines { rule, event } => self.rules[rule].apply_lines(&self.context, now, event).await,
            Input::Silence => {
                for rule in &mut self.rules {
                    rule.apply_silence(&self.context, now);
                }
            }
        }
        now
    }

    async fn apply_turn(&mut self, Turn { time, results }: Turn) -> Timestamp {
        // Another member may have evaluated the turns that this one has missed.
        let has_missed = |rule: &RuleRun| rule.has_missed_turns(&self.context, time);
        if !self.lease.is_read() || (self.context.is_clustered() && self.rules.iter().any(has_missed)) {
            self.adopt_changes().await;
        }

        let mut results = results.into_iter();
        for rule in &mut self.rules {
            let result: Option<TurnResult> = if rule.metric_expr().is_some() { results.next() } else { None };
            rule.apply_turn(&self.context, time, result).await;
        }
        self.last_turn = Some(time);

        // The validity of a sending counts from its time, so a late turn must not date it back.
        time.max(self.context.now().saturating_sub(self.context.interval))
    }

    async fn send(&mut self, time: Timestamp) {
        if self.context.is_clustered() && self.rules.iter().any(|rule| rule.state.has_unsent()) {
            self.adopt_changes().await;
        }

        for rule in &mut self.rules {
            rule.send_due(&self.context, time);
            if std::mem::take(&mut rule.has_changed) && self.lease.is_healthy() {
                self.next_save = Instant::now();
            }
        }
    }

    /// Takes over what another process has saved since this one has last read or written the state.
    async fn adopt_changes(&mut self) {
        let Some(mut saved) = self.lease.read_changes().await else { return };
        if saved.role.as_deref() != self.context.role() {
            return;
        }

        for rule in &mut self.rules {
            if let Some(other) = saved.take_like(&rule.state) {
                rule.state.merge(other);
            }
        }
    }

    async fn save(&mut self) {
        let state = self.state();
        let delay = match self.lease.save(&state).await {
            // A further save tells the next owner that the notifications have left this member.
            Ok(true) if state.has_recent_change(self.context.now()) => state::DELIVERY_TIME,
            Ok(true) => self.time_until_regular_save(),
            Ok(false) => {
                self.adopt_changes().await;
                Duration::from_secs(1)
            }
            Err(_counted_and_logged) => SAVE_RETRY_DELAY,
        };
        self.next_save = Instant::now() + delay;
    }

    /// Each group has its own place in the interval, so that the writes of all are spread.
    fn time_until_regular_save(&self) -> Duration {
        let interval = SAVE_INTERVAL.as_nanos();
        let elapsed =
            (self.context.id.digest() % interval + self.context.now().nanos().unsigned_abs() as u128) % interval;
        Duration::from_nanos_u128(interval - elapsed).max(Duration::from_secs(1))
    }

    fn publish_status(&self) {
        let mut status = self.blank_status.clone();
        for (rule, rule_status) in self.rules.iter().zip(&mut status.rules) {
            rule.describe(&self.context, rule_status);
            status.evaluation_time += rule_status.evaluation_time;
        }
        if let Some(time) = self.last_turn {
            status.last_evaluation = format_time(time);
        }

        self.context.ruler.statuses.lock().insert(self.context.id.clone(), Arc::new(status));
    }
}
