//! An agent that sends lines only for sessions.
//!
//! ```text
//! batches ─▶ ring ─▶ a cursor per session ─▶ wanted lines, unless sent ─▶ one push at a time
//! ```
//!
//! Invariants:
//! * Sources never wait for the server. The ring overwrites its oldest lines, and a session whose
//!   cursor is there counts those that it wanted as lost.
//! * An order is confirmed only while no push is in flight. The server then has every line that
//!   earlier queries have judged.
//! * Only the monotonic clock ends a session.

mod outgoing;
mod ring;
mod run;
mod serve;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_client::push::Body;
use tailwater_sessions::protocol::{FromAgent, Order, ToAgent, Welcome};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use self::outgoing::{Outgoing, OutgoingBuilder, PushEnd};
use self::ring::Ring;
use self::run::{LossCause, OrderKind, Run};
pub(crate) use self::serve::serve;
use crate::Tally;

/// Time without a connection after which sessions pause.
const MAX_AWAY: Duration = Duration::from_secs(30);

/// Time for which a session is kept after its end, because an extension may be on its way.
const GRACE: Duration = Duration::from_secs(60);

const MAX_SESSIONS: usize = 256;

/// Bytes of lines after which a push takes no further block, and bytes that are judged at a time.
const MAX_PUSH_BYTES: usize = 256 << 10;
const MAX_JUDGED_BYTES: usize = 2 << 20;

/// Settings of an on-demand agent.
#[derive(Clone, Copy, Debug)]
pub struct OnDemandOptions {
    /// Size of the ring.
    pub history_bytes: usize,
    /// Age at which lines leave the ring, unless a session still needs them.
    pub history_age: Duration,
    /// Most compressed bytes that are pushed per second. 0 is unlimited.
    pub max_rate: usize,
}

#[derive(Default)]
struct State {
    ring: Ring,
    runs: BTreeMap<String, Run>,
    away_since: Option<Instant>,
    in_flight_since: Option<Instant>,
    /// True once no further lines come.
    is_closed: bool,
    /// Lines that a session wanted and the ring has overwritten.
    evicted_lines: u64,
}

impl State {
    fn active(&mut self) -> impl Iterator<Item = (&String, &mut Run)> {
        let is_away = self.away_since.is_some_and(|since| since.elapsed() >= MAX_AWAY);
        self.runs.iter_mut().filter(move |(_, run)| !is_away && !run.is_paused && Instant::now() < run.ends_at)
    }

    /// Starts or updates a session. The error is the answer to the server.
    fn follow(&mut self, order: &Order, kind: OrderKind) -> Result<(), FromAgent> {
        let refusal = |what: &str| FromAgent::Unsupported { what: what.to_owned() };
        let queries = run::compile(order).ok_or_else(|| refusal("query"))?;

        let is_new = !self.runs.contains_key(&order.session);
        if is_new && (kind != OrderKind::Start || order.session.is_empty() || self.runs.len() >= MAX_SESSIONS) {
            return Err(refusal("session"));
        }

        let run = self.runs.entry(order.session.clone()).or_insert_with(|| Run::new(order, &self.ring));
        run.follow(order, queries, kind);
        run.is_confirmable = is_new || self.in_flight_since.is_none();
        Ok(())
    }

    /// Pauses a session, and returns its last messages.
    fn pause(&mut self, session: &str, reason: &str) -> Vec<FromAgent> {
        let Some(run) = self.runs.get_mut(session) else { return Vec::new() };

        let mut messages = Vec::from_iter(run.take_loss());
        messages.push(run.pause(reason));
        messages
    }

    /// Marks the lines of an answered push as sent, and adds them to the totals of its sessions.
    fn record(&mut self, outgoing: &Outgoing, refused: u64) {
        for line in &outgoing.lines {
            if let Some(block) = self.ring.get_mut(line.block) {
                block.mark_sent(line.index);
            }
        }

        for (id, share) in &outgoing.shares {
            let Some(run) = self.runs.get_mut(id) else { continue };

            let lost = refused.min(share.new_lines);
            run.progress.lines += share.lines - lost;
            run.progress.bytes += share.bytes;
            if lost > 0
                && let Some(times) = outgoing.times
            {
                run.lose(lost, times, LossCause::Refused);
            }
        }
    }
}

/// The ring of recent lines, and the sessions that read it.
pub struct OnDemand {
    options: OnDemandOptions,
    tally: Arc<Tally>,
    state: Mutex<State>,
    /// Wakes the one task that pushes.
    work: Notify,
    /// Wakes the connection.
    confirmable: Notify,
    /// Changes with each new connection.
    connected: watch::Sender<()>,
    /// Changes with each message of the server.
    ordered: watch::Sender<()>,
}

impl OnDemand {
    /// Creates an agent without lines or sessions.
    pub fn new(options: OnDemandOptions, tally: Arc<Tally>) -> Self {
        // All its lines are sent for sessions.
        tally.set_numbers_lines(true);
        Self {
            options,
            tally,
            state: Mutex::default(),
            work: Notify::new(),
            confirmable: Notify::new(),
            connected: watch::Sender::default(),
            ordered: watch::Sender::default(),
        }
    }

    /// Adds lines to the ring, and evicts those that are too old or too many.
    pub(crate) fn add(&self, body: Body) {
        let State { ring, runs, evicted_lines, .. } = &mut *self.state.lock();
        ring.push(body);
        runs.retain(|_, run| run.ends_at.elapsed() < GRACE);

        // The newest block always stays.
        while let Some((number, block)) = ring.oldest().filter(|(number, _)| number + 1 < ring.end()) {
            let readers: Vec<_> = runs.values_mut().filter(|run| run.next == number).collect();
            let is_old = readers.is_empty() && block.added_at.elapsed() > self.options.history_age;
            if !is_old && ring.bytes <= self.options.history_bytes {
                break;
            }

            // Sessions mostly want the same lines, which count once.
            let mut lost = 0;
            for run in readers {
                lost = lost.max(run.skip_evicted(block, &self.tally));
            }
            *evicted_lines += lost;
            ring.evict_oldest();
        }
        self.work.notify_one();
    }

    /// The size of the lines that an active session has not looked at yet.
    pub(crate) fn unsent_bytes(&self) -> u64 {
        let state = &mut *self.state.lock();
        let next = state.active().map(|(_, run)| run.next).min();
        next.map_or(0, |number| state.ring.bytes_from(number) as u64)
    }

    pub(crate) fn evicted_lines(&self) -> u64 {
        self.state.lock().evicted_lines
    }

    /// Declares that no lines follow.
    pub(crate) fn close(&self) {
        self.state.lock().is_closed = true;
        self.work.notify_one();
    }

    fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }

    /// Returns true if a session wants lines at present.
    pub(crate) fn is_active(&self) -> bool {
        self.state.lock().active().next().is_some()
    }

    /// Waits until there may be something to push.
    async fn changed(&self) {
        self.work.notified().await;
    }

    /// Judges the next lines. `None` if no active session has any. [`Self::finish`] must follow.
    fn take(&self) -> Option<Outgoing> {
        let max_bytes = match self.options.max_rate {
            0 => MAX_PUSH_BYTES,
            rate => MAX_PUSH_BYTES.min(rate),
        };
        let is_full =
            |builder: &OutgoingBuilder| builder.taken_bytes >= max_bytes || builder.judged_bytes >= MAX_JUDGED_BYTES;

        let state = &mut *self.state.lock();
        let mut builder = OutgoingBuilder::default();
        // The sessions are borrowed from the state while the ring is read.
        let ring = std::mem::take(&mut state.ring);
        while !is_full(&builder)
            && let Some(number) = state.active().map(|(_, run)| run.next).min()
            && let Some(block) = ring.get(number)
        {
            let readers = state.active().filter(|(_, run)| run.next == number).collect();
            builder.judge(number, block, readers, &self.tally);
        }
        state.ring = ring;

        if builder.judged_bytes == 0 {
            state.in_flight_since = None;
            return None;
        }
        state.in_flight_since = Some(Instant::now());
        let has_more = is_full(&builder);
        Some(builder.finish(has_more))
    }

    /// Returns true if a session of a push still exists.
    fn is_wanted(&self, outgoing: &Outgoing) -> bool {
        let state = self.state.lock();
        outgoing.shares.keys().any(|id| state.runs.contains_key(id))
    }

    fn finish(&self, outgoing: &Outgoing, end: PushEnd) {
        let state = &mut *self.state.lock();
        state.in_flight_since = None;
        if let PushEnd::Answered { refused } = end {
            state.record(outgoing, refused);
        }

        // Before the next push is taken, or a busy agent would never confirm.
        if state.runs.values().any(|run| run.unconfirmed.is_some()) {
            for run in state.runs.values_mut() {
                run.is_confirmable = true;
            }
            self.confirmable.notify_one();
        }
    }

    /// Follows a message of the server. Returns the answers that need not wait.
    pub(crate) fn on_message(&self, message: &ToAgent) -> Vec<FromAgent> {
        let state = &mut *self.state.lock();
        let answers = match message {
            ToAgent::Welcome(welcome) => {
                self.on_welcome(state, welcome);
                Vec::new()
            }
            ToAgent::Start(order) => Vec::from_iter(state.follow(order, OrderKind::Start).err()),
            ToAgent::Update(order) => Vec::from_iter(state.follow(order, OrderKind::Update).err()),
            ToAgent::Stop { session, idle: true } => state.pause(session, "idle"),
            ToAgent::Stop { session, idle: false } => {
                let answers = state.pause(session, "stop");
                state.runs.remove(session);
                answers
            }
            ToAgent::Unsupported { .. } => Vec::new(),
        };

        self.ordered.send_replace(());
        self.work.notify_one();
        self.confirmable.notify_one();
        answers
    }

    fn on_welcome(&self, state: &mut State, welcome: &Welcome) {
        state.runs.retain(|id, _| welcome.sessions.contains(id));

        // The server repeats `start` for those that have viewers.
        if state.away_since.take().is_some() {
            for run in state.runs.values_mut() {
                run.is_paused = true;
            }
            self.connected.send_replace(());
        }
    }

    /// Notes that the connection is lost.
    pub(crate) fn on_disconnect(&self) {
        self.state.lock().away_since.get_or_insert_with(Instant::now);
    }

    /// Waits until [`Self::take_confirmations`] may have one. Cancel-safe.
    pub(crate) async fn confirmable(&self) {
        self.confirmable.notified().await;
    }

    /// Returns the confirmations that are due.
    pub(crate) fn take_confirmations(&self) -> Vec<FromAgent> {
        self.state.lock().runs.values_mut().filter_map(Run::take_confirmation).collect()
    }

    /// Returns the confirmations that are due, and the losses, progress and ends of sessions.
    pub(crate) fn take_reports(&self) -> Vec<FromAgent> {
        let State { ring, runs, in_flight_since, .. } = &mut *self.state.lock();

        let mut messages = Vec::new();
        for run in runs.values_mut() {
            messages.extend(run.take_confirmation());
            messages.extend(run.take_loss());
            if run.is_paused {
                continue;
            }

            if run.ends_at <= Instant::now() {
                messages.push(run.pause("timeout"));
            } else {
                messages.extend(run.take_progress(ring, *in_flight_since));
            }
        }
        messages
    }
}
