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

mod ring;
mod run;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tailwater_model::{Labels, Timestamp};
use tailwater_sessions::protocol::{FromAgent, Order, Progress, ToAgent};
use tailwater_wire::push::RequestBuilder;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use self::ring::Ring;
use self::run::Run;
use crate::Tally;
use crate::batch::Body;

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

/// A push with what follows from its success.
#[derive(Default)]
pub(crate) struct Outgoing {
    pub(crate) body: Body,
    /// True if it ends at a limit, not at the newest line.
    pub(crate) has_more: bool,
    /// Its lines, as numbers of blocks and indexes in them.
    lines: Vec<(u64, usize)>,
    /// For each session the lines and bytes that it wanted, and how many of them are in this push.
    shares: BTreeMap<String, (u64, u64, u64)>,
    times: Option<(Timestamp, Timestamp)>,
}

#[derive(Default)]
struct State {
    ring: Ring,
    runs: BTreeMap<String, Run>,
    away_since: Option<Instant>,
    in_flight_since: Option<Instant>,
    /// True once no further lines come.
    is_closed: bool,
}

/// See the module documentation.
pub struct OnDemand {
    pub(crate) options: OnDemandOptions,
    tally: Arc<Tally>,
    state: Mutex<State>,
    /// Wakes the one task that pushes.
    work: Notify,
    /// Wakes the connection.
    confirmable: Notify,
    /// Changes with each new connection.
    pub(crate) connected: watch::Sender<()>,
    /// Changes with each message of the server.
    pub(crate) ordered: watch::Sender<()>,
}

impl State {
    fn active(&mut self) -> impl Iterator<Item = (&String, &mut Run)> {
        let is_away = self.away_since.is_some_and(|since| since.elapsed() >= MAX_AWAY);
        self.runs.iter_mut().filter(move |(_, run)| !is_away && !run.is_paused && Instant::now() < run.ends_at)
    }
}

impl OnDemand {
    /// Creates an agent without lines or sessions.
    pub fn new(options: OnDemandOptions, tally: Arc<Tally>) -> Self {
        let (state, work, confirmable, connected, ordered) = Default::default();
        Self { options, tally, state, work, confirmable, connected, ordered }
    }

    /// Adds lines to the ring.
    pub(crate) fn add(&self, body: Body) {
        let State { ring, runs, .. } = &mut *self.state.lock();
        ring.push(body);
        runs.retain(|_, run| run.ends_at.elapsed() < GRACE);
        while let Some((number, block)) = ring.oldest().filter(|(number, _)| number + 1 < ring.end()) {
            let mut readers: Vec<_> = runs.values_mut().filter(|run| run.next == number).collect();
            let is_old = readers.is_empty() && block.added_at.elapsed() > self.options.history_age;
            if !is_old && ring.bytes <= self.options.history_bytes {
                break;
            }
            for run in &mut readers {
                let (mut lost, mut range) = (0, (Timestamp::MAX, Timestamp::MIN));
                block.for_each(&self.tally, |line| {
                    if !block.is_sent(line.index) && run.wants(block, &line) {
                        (lost, range) = (lost + 1, (range.0.min(line.time), range.1.max(line.time)));
                    }
                });
                run.next += 1;
                if lost > 0 {
                    run.lose(lost, range, false);
                }
            }
            ring.evict_oldest();
        }
        self.work.notify_one();
    }

    /// Declares that no lines follow.
    pub(crate) fn close(&self) {
        self.state.lock().is_closed = true;
        self.work.notify_one();
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }

    /// Returns true if a session wants lines at present.
    pub fn is_active(&self) -> bool {
        self.state.lock().active().next().is_some()
    }

    /// Waits until there may be something to push.
    pub(crate) async fn changed(&self) {
        self.work.notified().await;
    }

    /// Judges the next lines. `None` if no active session has any. [`Self::finish`] must follow.
    pub(crate) fn take(&self) -> Option<Outgoing> {
        let state = &mut *self.state.lock();
        let (mut outgoing, mut request) = (Outgoing::default(), RequestBuilder::default());
        let (mut streams, mut taken, mut judged) = (HashMap::<Labels, usize>::new(), 0, 0);
        // The sessions are borrowed from the state while the ring is read.
        let ring = std::mem::take(&mut state.ring);
        let max_bytes =
            if self.options.max_rate > 0 { MAX_PUSH_BYTES.min(self.options.max_rate) } else { MAX_PUSH_BYTES };
        while taken < max_bytes
            && judged < MAX_JUDGED_BYTES
            && let Some(number) = state.active().map(|(_, run)| run.next).min()
            && let Some(block) = ring.get(number)
        {
            let mut readers: Vec<_> =
                state.active().filter(|(_, run)| run.next == number).map(|(id, run)| (id, run, (0, 0, 0))).collect();
            let mut last_stream: Option<(Labels, usize)> = None;
            judged += 1 + block.for_each(&self.tally, |line| {
                let (is_new, mut is_wanted) = (!block.is_sent(line.index), false);
                for (_, run, share) in &mut readers {
                    if run.wants(block, &line) {
                        *share = (share.0 + 1, share.1 + line.text.len() as u64, share.2 + u64::from(is_new));
                        is_wanted = true;
                    }
                }
                if is_wanted && is_new {
                    last_stream.take_if(|(labels, _)| !labels.ptr_eq(line.labels));
                    let (_, stream) = last_stream.get_or_insert_with(|| {
                        let known = streams.entry(line.labels.clone());
                        (line.labels.clone(), *known.or_insert_with(|| request.add_stream(&line.labels.to_string())))
                    });
                    request.add_entry(*stream, line.time, line.text, line.metadata);
                    outgoing.lines.push((number, line.index));
                    outgoing.times = Some((outgoing.times.map_or(line.time, |(first, _)| first), line.time));
                    taken += line.text.len() + size_of::<Timestamp>() * 4;
                }
            });
            for (id, run, share) in readers {
                let sum = outgoing.shares.entry(id.clone()).or_default();
                (*sum, run.next) = ((sum.0 + share.0, sum.1 + share.1, sum.2 + share.2), number + 1);
            }
        }
        (state.ring, outgoing.has_more) = (ring, taken >= max_bytes || judged >= MAX_JUDGED_BYTES);
        // A push is not much larger than a block, which has been one.
        let bytes = request.finish().map(Bytes::copy_from_slice).unwrap_or_default();
        outgoing.body = Body { bytes, lines: outgoing.lines.len() as u64, tenant: None };
        state.in_flight_since = (judged > 0).then(Instant::now);
        (judged > 0).then_some(outgoing)
    }

    /// Returns true if a session of a push still exists.
    pub(crate) fn is_wanted(&self, outgoing: &Outgoing) -> bool {
        let state = self.state.lock();
        outgoing.shares.keys().any(|id| state.runs.contains_key(id))
    }

    /// Ends a push: with the number of its lines that the server has refused, or `None` if it was
    /// given up.
    pub(crate) fn finish(&self, outgoing: &Outgoing, refused: Option<u64>) {
        let state = &mut *self.state.lock();
        state.in_flight_since = None;
        if let Some(refused) = refused {
            for (number, index) in &outgoing.lines {
                state.ring.get_mut(*number).into_iter().for_each(|block| block.mark_sent(*index));
            }
            for (id, (lines, bytes, new)) in &outgoing.shares {
                let Some(run) = state.runs.get_mut(id) else { continue };
                let lost = refused.min(*new);
                (run.progress.lines, run.progress.bytes) =
                    (run.progress.lines + lines - lost, run.progress.bytes + bytes);
                outgoing.times.into_iter().filter(|_| lost > 0).for_each(|times| run.lose(lost, times, true));
            }
        }
        // Before the next push is taken, or a busy agent would never confirm.
        if state.runs.values().any(|run| run.unconfirmed.is_some()) {
            state.runs.values_mut().for_each(|run| run.is_confirmable = true);
            self.confirmable.notify_one();
        }
    }

    /// Follows a message of the server. Returns the answers that need not wait.
    pub fn on_message(&self, message: &ToAgent) -> Vec<FromAgent> {
        let (state, mut answers) = (&mut *self.state.lock(), Vec::new());
        match message {
            ToAgent::Welcome(welcome) => {
                state.runs.retain(|id, _| welcome.sessions.contains(id));
                // The server repeats `start` for those that have viewers.
                if state.away_since.take().is_some() {
                    state.runs.values_mut().for_each(|run| run.is_paused = true);
                    self.connected.send_replace(());
                }
            }
            ToAgent::Start(order) => answers.extend(Self::follow(state, order, true).err()),
            ToAgent::Update(order) => answers.extend(Self::follow(state, order, false).err()),
            ToAgent::Stop { session, idle } => {
                if let Some(run) = state.runs.get_mut(session) {
                    run.is_paused = true;
                    let reason = if *idle { "idle" } else { "stop" }.to_owned();
                    answers.extend(
                        run.take_loss()
                            .into_iter()
                            .chain([FromAgent::Stopped(Progress { reason, ..run.progress.clone() })]),
                    );
                }
                state.runs.retain(|id, _| *idle || id != session);
            }
            ToAgent::Unsupported { .. } => {}
        }
        self.ordered.send_replace(());
        self.work.notify_one();
        self.confirmable.notify_one();
        answers
    }

    fn follow(state: &mut State, order: &Order, is_start: bool) -> Result<(), FromAgent> {
        let refusal = |what: &str| FromAgent::Unsupported { what: what.to_owned() };
        let queries = run::compile(order).ok_or_else(|| refusal("query"))?;
        let is_new = !state.runs.contains_key(&order.session);
        if is_new {
            if !is_start || order.session.is_empty() || state.runs.len() >= MAX_SESSIONS {
                return Err(refusal("session"));
            }
            state.runs.insert(order.session.clone(), Run::new(order, &state.ring));
        }
        if let Some(run) = state.runs.get_mut(&order.session) {
            run.follow(order, queries, is_start);
            run.is_confirmable = is_new || state.in_flight_since.is_none();
        }
        Ok(())
    }

    /// Notes that the connection is lost.
    pub fn on_disconnect(&self) {
        self.state.lock().away_since.get_or_insert_with(Instant::now);
    }

    /// Waits until [`Self::take_messages`] may have a confirmation. Cancel-safe.
    pub async fn confirmable(&self) {
        self.confirmable.notified().await;
    }

    /// Returns the confirmations that are due. `with_totals` adds losses, progress and ends.
    pub fn take_messages(&self, with_totals: bool) -> Vec<FromAgent> {
        let (State { ring, runs, in_flight_since, .. }, mut messages) = (&mut *self.state.lock(), Vec::new());
        for run in runs.values_mut() {
            let is_confirmable = run.is_confirmable;
            messages.extend(run.unconfirmed.take_if(|_| is_confirmable));
            if !with_totals {
                continue;
            }
            messages.extend(run.take_loss());
            if run.ends_at <= Instant::now() && !std::mem::replace(&mut run.is_paused, true) {
                messages.push(FromAgent::Stopped(Progress { reason: "timeout".to_owned(), ..run.progress.clone() }));
            } else if !run.is_paused {
                messages.extend(run.take_progress(ring, *in_flight_since));
            }
        }
        messages
    }
}
