//! A range aggregation with its window, and the loads that fill it.
//!
//! ```text
//! restart ─▶ queued ─▶ running ─▶ done
//!              ▲──────────┘ failure
//! ```
//!
//! Invariants:
//! * A restart empties the window and takes the feed's positions. Later lines are dispatched to the
//!   window, and a load adds those up to the positions. No line is in both.
//! * A window that may lack or wrongly have lines is *stale* until the next restart. That happens
//!   when a turn needs the window, or sooner if its loads are quick.
//! * A running load is never given up for a restart, so constant backfill cannot starve the turns.
//! * A turn waits for the load of a restart that followed every change before the turn. It does not
//!   wait after a failed load, or beyond [`MAX_LOAD_WAIT`], but has a warning then.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use smallvec::SmallVec;
use tailwater_logql::metric::{Column, SampleKey, SampleQuery, Series, SlidingWindow, Steps};
use tailwater_memory::{Claim, Demand, Purpose};
use tailwater_model::{Backoff, Labels, Limits, Seq, SeqRange, Timestamp};
use tailwater_wire::log::{BackfillSpan, LogError, LogReader, Partial, ReadScope, SamplesRequest, add_warnings};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::{AbortHandle, Id};
use tokio::time::{Instant, timeout};

use super::dispatch::Line;
use super::feed::{Context, Done, Tasks};
use super::lateness::Delays;
use super::logs::Positions;
use super::memory::Usage;
use super::newest::NewestLines;
use super::repeats::Novelty;
use crate::Error;
use crate::query::read_plan::position_of;

/// Time after a restart for which turns wait for the load.
const MAX_LOAD_WAIT: Duration = Duration::from_secs(120);

/// Timeout of a load. It is not that of queries, which a long window may exceed once.
const LOAD_TIMEOUT: Duration = Duration::from_secs(900);

/// Delays before a failed or incomplete load is repeated.
const LOAD_BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(120));

/// Delays before an evicted window is tried again.
const EVICTION_BACKOFF: Backoff = Backoff::new(Duration::from_secs(600), Duration::from_secs(6 * 3600));

/// After a load, a stale window rests for this multiple of the load's duration, unless a turn needs
/// it.
const REST_FACTOR: u32 = 10;

/// Time between the loads of a window from which retention may remove lines.
const RETENTION_INTERVAL: Duration = Duration::from_secs(600);

/// The turns of a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Cadence {
    /// Nanoseconds between turns, positive.
    pub(super) step: i64,
    pub(super) offset: Duration,
}

impl Cadence {
    /// Returns the evaluation times of all turns since 1970.
    pub(super) fn steps(self) -> Steps {
        Steps { start: Timestamp(0).saturating_sub(self.offset), step: self.step, count: u32::MAX }
    }
}

/// Number of an aggregation in its feed. It is never used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct AggregationId(u64);

/// The result of a load: partial aggregates of blocks and logs.
pub(super) type Loaded = Partial<Vec<Vec<(Labels, Column)>>>;

enum Load {
    /// No restart has happened yet, or the window was evicted. It takes no lines.
    Absent,
    Queued {
        positions: Positions,
        not_before: Instant,
    },
    Running {
        positions: Positions,
        step: u32,
        started_at: Instant,
        task: AbortHandle,
    },
    Done,
}

/// The value of an aggregation at a turn.
#[derive(Clone)]
pub(super) enum WindowResult {
    Series(Partial<Result<Vec<Series>, Error>>),
    /// There is no window.
    Polled,
}

/// See the module documentation.
pub(super) struct Aggregation {
    pub(super) cadence: Cadence,
    window: SlidingWindow,
    detect_level: bool,
    load: Load,
    /// Number of restarts.
    generation: u64,
    restarted_at: Instant,
    is_stale: bool,
    /// Time before which only a turn restarts a stale window.
    rests_until: Instant,
    /// Time at which the window becomes stale by itself.
    expires_at: Option<Instant>,
    is_polled: bool,
    /// A turn waits for the window.
    is_awaited: bool,
    /// Error of the last load.
    failure: Option<Error>,
    /// Reasons why the load of this generation is incomplete.
    warnings: Vec<String>,
    load_backoff: Backoff,
    eviction_backoff: Backoff,
    /// Lines with earlier timestamps may repeat lines that were never dispatched to the window.
    known_since: Timestamp,
    /// End of the window of the last turn.
    settled: Timestamp,
    /// Changes when a new line enters the window.
    pub(super) news: u64,
    /// Latest timestamp of a new line.
    latest: Timestamp,
    pub(super) delays: Delays,
    /// `None` until a query asks for lines.
    newest: Option<Arc<NewestLines>>,
}

impl Aggregation {
    fn new(query: &Arc<SampleQuery>, cadence: Cadence, step: u32, now: Timestamp) -> Self {
        Self {
            cadence,
            window: SlidingWindow::new(query, cadence.steps(), step, false),
            detect_level: false,
            load: Load::Absent,
            generation: 0,
            restarted_at: Instant::now(),
            is_stale: true,
            rests_until: Instant::now(),
            expires_at: None,
            is_polled: false,
            is_awaited: false,
            failure: None,
            warnings: Vec::new(),
            load_backoff: LOAD_BACKOFF,
            eviction_backoff: EVICTION_BACKOFF,
            known_since: now,
            settled: Timestamp::MIN,
            news: 0,
            latest: Timestamp::MIN,
            delays: Delays::default(),
            newest: None,
        }
    }

    pub(super) fn query(&self) -> &Arc<SampleQuery> {
        self.window.query()
    }

    /// Returns true if this window or a later one has timestamps up to `time`.
    pub(super) fn reaches(&self, time: Timestamp) -> bool {
        self.window.span().is_some_and(|(first, _)| first <= time)
    }

    pub(super) fn invalidate(&mut self) {
        self.is_stale = true;
    }

    /// Keeps the newest lines from now on.
    pub(super) fn keep_lines(&mut self) -> Arc<NewestLines> {
        Arc::clone(
            self.newest.get_or_insert_with(|| Arc::new(NewestLines::new(self.window.query(), self.cadence.step))),
        )
    }

    pub(super) fn forget_lines(&self) {
        if let Some(newest) = &self.newest {
            newest.clear();
        }
    }

    pub(super) fn on_backfill(&mut self, span: &BackfillSpan, now: Timestamp) {
        if self.reaches(span.last) && span.stream.as_ref().is_none_or(|stream| self.query().matchers().matches(stream))
        {
            self.invalidate();
            self.known_since = self.known_since.max(span.last.saturating_add(Duration::from_nanos(1)).min(now));
        }
    }

    /// Repeats a load that has not succeeded. Its positions may lack the log.
    pub(super) fn on_log_returned(&mut self) {
        if !matches!(self.load, Load::Done) || !self.warnings.is_empty() {
            self.invalidate();
            self.load_backoff.reset();
        }
        if let Load::Queued { not_before, .. } = &mut self.load {
            *not_before = Instant::now();
        }
    }

    pub(super) fn clear_caches(&mut self) {
        self.window.clear_caches();
    }

    /// Counts new lines of a selected stream.
    pub(super) fn add_lines(&mut self, stream: &Labels, lines: &[Line<'_>]) {
        if matches!(self.load, Load::Absent) {
            return;
        }
        let Some((first, last)) = self.window.span() else { return };
        let own_offset = self.query().aggregation().offset_nanos;
        self.window.set_stream(stream);

        let mut counted = SmallVec::<_, 16>::new();
        for line in lines.iter().filter(|line| line.novelty != Novelty::Repeat) {
            let Line { matched, text, metadata, novelty, .. } = line;
            let time = matched.timestamp;
            let Some(sample) = self.window.sample(time, text, metadata) else { continue };
            let delay = matched.accepted_at.nanos().saturating_sub(time.nanos().saturating_add(own_offset));
            self.delays.count(delay, time <= self.settled);
            if time < first {
                continue;
            }

            if *novelty == Novelty::Doubtful || time < self.known_since {
                self.is_stale = true;
            } else {
                let stream_hash = matched.stream_hash;
                let key =
                    SampleKey { timestamp: time.nanos(), stream_hash, seq: matched.seq.get(), index: matched.index };
                self.window.add(sample, key);
            }
            self.news += u64::from(time <= last);
            self.latest = self.latest.max(time);
            if self.newest.is_some() && !line.may_be_deleted {
                counted.push((sample.0, line));
            }
        }

        if let Some(newest) = self.newest.as_ref().filter(|_| !counted.is_empty()) {
            newest.add(&self.window, stream, &mut counted);
        }
    }

    /// Returns the generation that has every change so far, for a turn that is due.
    pub(super) fn generation_for_turn(&mut self, limits: &Limits) -> u64 {
        let lookback = self.query().aggregation().range.saturating_add(self.cadence.offset);
        let lookback = lookback.saturating_add(Timestamp(self.query().aggregation().offset_nanos).since(Timestamp(0)));
        let mut periods = limits.retention_stream.iter().map(|rule| rule.period).chain([limits.retention_period]);
        let may_expire = periods.any(|period| !period.is_zero() && period < lookback);

        let is_old = may_expire && matches!(self.load, Load::Done) && self.restarted_at.elapsed() >= RETENTION_INTERVAL;
        if is_old || self.detect_level != limits.detects_levels() {
            self.invalidate();
        }
        self.generation + u64::from(self.is_stale)
    }

    /// Returns the value at a turn, or `None` if the turn must wait. Turns must ask in ascending
    /// order, and again before each [`Aggregation::maintain`].
    pub(super) fn result_at(&mut self, step: u32, generation: u64) -> Option<WindowResult> {
        if self.is_polled {
            return Some(WindowResult::Polled);
        }

        let mut warnings = self.warnings.clone();
        let is_done = matches!(self.load, Load::Done);
        if let Some(failure) = &self.failure {
            warnings.push(format!("the answer is partial: earlier lines of the window cannot be read: {failure}"));
        } else if !is_done && self.restarted_at.elapsed() >= MAX_LOAD_WAIT {
            warnings.push("the answer is partial: earlier lines of the window are still being read".to_owned());
        } else if !is_done || self.generation < generation {
            self.is_awaited = true;
            return None;
        }

        self.advance(step);
        self.settled = self.window.span().map_or(Timestamp::MIN, |(_, last)| last);
        Some(WindowResult::Series(Partial { value: self.series(), warnings }))
    }

    /// Returns true if the window takes lines, is at a step, and has no line too many.
    pub(super) fn is_current_at(&self, step: u32) -> bool {
        !matches!(self.load, Load::Absent) && !self.is_stale && self.window.step() == step
    }

    pub(super) fn is_loaded(&self) -> bool {
        matches!(self.load, Load::Done)
    }

    /// Returns the series of the next turn as far as they are known.
    pub(super) fn series(&mut self) -> Result<Vec<Series>, Error> {
        Ok(self.window.series()?)
    }

    /// Moves the window to the next turn unless an earlier one waits, and restarts it if that is
    /// due. `positions` is `None` while they are unknown.
    pub(super) fn maintain(&mut self, next_step: u32, positions: Option<&Positions>, limits: &Limits, now: Instant) {
        let is_awaited = std::mem::take(&mut self.is_awaited);
        if !is_awaited {
            self.advance(next_step);
        }
        if self.expires_at.take_if(|expiry| *expiry <= now).is_some() {
            self.is_polled = false;
            self.invalidate();
        }

        let is_due = match self.load {
            Load::Absent => !self.is_polled,
            Load::Queued { .. } => true,
            Load::Running { .. } => false,
            Load::Done => is_awaited || now >= self.rests_until,
        };
        if let Some(positions) = positions
            && self.is_stale
            && is_due
        {
            self.restart(Arc::clone(positions), limits, now);
        }
    }

    fn advance(&mut self, step: u32) {
        if step > self.window.step() {
            let has_waiting_lines = self.window.span().is_some_and(|(_, last)| self.latest > last);
            self.news += u64::from(has_waiting_lines);
            if let Some(newest) = &self.newest {
                newest.prune(&self.window);
            }
            self.window.advance(step);
        }
    }

    fn restart(&mut self, positions: Positions, limits: &Limits, now: Instant) {
        // A queued window keeps its delay, and the time for which turns wait for it.
        let not_before = if let Load::Queued { not_before, .. } = self.load {
            not_before
        } else {
            self.restarted_at = now;
            now
        };

        self.detect_level = limits.detects_levels();
        self.empty_window();
        self.load = Load::Queued { positions, not_before };
        self.generation += 1;
        self.is_stale = false;
        self.expires_at = None;
    }

    fn empty_window(&mut self) {
        self.window = SlidingWindow::new(self.query(), self.cadence.steps(), self.window.step(), self.detect_level);
        self.warnings.clear();
    }

    /// Drops the window. Turns use instant queries for a while.
    fn evict(&mut self) {
        self.set_absent();
        self.empty_window();
        self.forget_lines();
        self.is_polled = true;
        self.failure = None;
        self.expires_at = Some(Instant::now() + self.eviction_backoff.next_delay());
    }

    fn set_absent(&mut self) {
        if let Load::Running { task, .. } = std::mem::replace(&mut self.load, Load::Absent) {
            task.abort();
        }
    }

    fn is_loadable(&self, now: Instant) -> bool {
        matches!(self.load, Load::Queued { not_before, .. } if not_before <= now) && !self.is_stale
    }

    fn start_load(&mut self, id: AggregationId, context: &Context, permit: OwnedSemaphorePermit, tasks: &mut Tasks) {
        let Load::Queued { positions, .. } = &self.load else { return };
        let config = context.querier.config();
        let request = SamplesRequest {
            view: context.view.clone(),
            scope: ReadScope::All,
            query: Arc::clone(self.query()),
            detect_level: self.detect_level,
            range: SeqRange::new(Seq::BEGINNING, Seq::MAX),
            grid: self.window.grid_from_here(),
            from: Timestamp::MIN,
            settled: None,
            max_bytes: config.query_memory_bytes.min(config.standing_memory_bytes),
        };

        let load = load(context.clone(), request, Arc::clone(positions));
        let task = tasks.spawn(async move {
            let result = timeout(LOAD_TIMEOUT, Box::pin(load)).await.unwrap_or(Err(Error::Timeout));
            // The permit also bounds the results that wait for the feed.
            Done::Load { id, result, permit }
        });
        context.metrics().loads.inc();
        let positions = Arc::clone(positions);
        self.load = Load::Running { positions, step: self.window.step(), started_at: Instant::now(), task };
    }

    /// Takes the result of a task, unless its load was cancelled.
    pub(super) fn on_loaded(&mut self, context: &Context, task_id: Id, result: Result<Loaded, Error>) {
        let Load::Running { positions, step, started_at, task } = &self.load else { return };
        if task.id() != task_id {
            return;
        }
        let now = Instant::now();
        self.rests_until = now + started_at.elapsed() * REST_FACTOR;

        match result {
            Ok(Partial { value, warnings }) => {
                for part in value {
                    self.window.merge(*step, part);
                }
                if warnings.is_empty() {
                    self.load_backoff.reset();
                } else {
                    context.metrics().failed_loads.inc();
                    self.expires_at = Some(now + self.load_backoff.next_delay().max(self.rests_until - now));
                }
                self.load = Load::Done;
                self.failure = None;
                self.warnings = warnings;
            }
            Err(Error::Log(LogError::TooLarge { .. })) => {
                context.metrics().evictions.inc();
                self.evict();
            }
            Err(error) => {
                context.metrics().failed_loads.inc();
                let not_before = now + self.load_backoff.next_delay();
                self.load = Load::Queued { positions: Arc::clone(positions), not_before };
                self.failure = Some(error);
            }
        }
    }

    fn memory(&self) -> usize {
        if self.is_polled { 0 } else { self.window.memory() + self.memory_of_lines() }
    }

    fn memory_of_lines(&self) -> usize {
        self.newest.as_ref().map_or(0, |newest| newest.memory())
    }
}

impl Drop for Aggregation {
    fn drop(&mut self) {
        self.set_absent();
    }
}

/// Reads the samples of all blocks and logs up to some positions, as an instant query would.
async fn load(context: Context, request: SamplesRequest, positions: Positions) -> Result<Loaded, Error> {
    let querier = &context.querier;
    let claim =
        Claim { limit: request.max_bytes, ..querier.claim(context.views.tenants(), Purpose::Rule, Demand::Elastic) };
    querier
        .memory()
        .run(claim, Error::lacks_memory, |max_bytes| {
            load_once(&context, SamplesRequest { max_bytes, ..request.clone() }, &positions)
        })
        .await
}

async fn load_once(context: &Context, request: SamplesRequest, positions: &Positions) -> Result<Loaded, Error> {
    let read = |reader: &dyn LogReader, scope| {
        let through = position_of(positions, reader.log_id()).unwrap_or(Seq::MAX);
        reader.samples(SamplesRequest { scope, range: SeqRange::new(Seq::BEGINNING, through), ..request.clone() })
    };
    let responses = context.querier.query_as_of(request.view.tenant(), Some(positions), read).await?;

    let mut loaded = Partial { value: Vec::new(), warnings: responses.warnings };
    for part in responses.values {
        context.querier.count_scanned(request.view.tenant(), part.scanned);
        add_warnings(&mut loaded.warnings, part.warnings);
        loaded.value.push(part.series);
    }
    Ok(loaded)
}

/// The distinct aggregations of a feed.
#[derive(Default)]
pub(super) struct Aggregations {
    all: BTreeMap<AggregationId, Aggregation>,
    ids: HashMap<(Vec<u8>, Cadence), AggregationId>,
    next_id: u64,
}

impl Aggregations {
    /// Returns the aggregation of a query, which is created at `step` if there is none.
    pub(super) fn share(
        &mut self,
        query: &Arc<SampleQuery>,
        cadence: Cadence,
        step: u32,
        now: Timestamp,
    ) -> AggregationId {
        *self.ids.entry((query.to_bytes(), cadence)).or_insert_with(|| {
            let id = AggregationId(self.next_id);
            self.next_id += 1;
            self.all.insert(id, Aggregation::new(query, cadence, step, now));
            id
        })
    }

    pub(super) fn retain(&mut self, is_used: impl Fn(AggregationId) -> bool) {
        self.all.retain(|id, _| is_used(*id));
        self.ids.retain(|_, id| is_used(*id));
    }

    pub(super) fn get(&self, id: AggregationId) -> Option<&Aggregation> {
        self.all.get(&id)
    }

    pub(super) fn get_mut(&mut self, id: AggregationId) -> Option<&mut Aggregation> {
        self.all.get_mut(&id)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Aggregation> {
        self.all.values_mut()
    }

    pub(super) fn queries(&self) -> Vec<&SampleQuery> {
        self.all.values().map(|aggregation| aggregation.query().as_ref()).collect()
    }

    pub(super) fn selecting(&self, stream: &Labels) -> Vec<AggregationId> {
        let selecting = self.all.iter().filter(|(_, aggregation)| aggregation.query().matchers().matches(stream));
        selecting.map(|(id, _)| *id).collect()
    }

    pub(super) fn has_loadable(&self) -> bool {
        let now = Instant::now();
        self.all.values().any(|aggregation| aggregation.is_loadable(now))
    }

    /// Starts a load. First attempts go before retries, and short windows before long ones.
    pub(super) fn start_load(&mut self, context: &Context, permit: OwnedSemaphorePermit, tasks: &mut Tasks) {
        let now = Instant::now();
        let loadable = self.all.iter_mut().filter(|(_, aggregation)| aggregation.is_loadable(now));
        let rank = |of: &Aggregation| {
            let is_overdue = now - of.restarted_at >= MAX_LOAD_WAIT;
            (of.failure.is_some(), !is_overdue, of.query().aggregation().range)
        };
        if let Some((id, aggregation)) = loadable.min_by_key(|(_, aggregation)| rank(aggregation)) {
            aggregation.start_load(*id, context, permit, tasks);
        }
    }

    pub(super) fn usage(&self) -> Usage {
        let mut usage = Usage { windows: self.all.len(), ..Usage::default() };
        for aggregation in self.all.values() {
            let bytes = aggregation.memory();
            usage.bytes += bytes;
            usage.largest = usage.largest.max(bytes);
            usage.polled += usize::from(aggregation.is_polled);
            usage.loading += usize::from(matches!(aggregation.load, Load::Queued { .. } | Load::Running { .. }));
        }
        usage
    }

    /// Returns false if no aggregation keeps a line.
    pub(super) fn forget_most_lines(&self) -> bool {
        let keeping = self.all.values().filter(|aggregation| aggregation.memory_of_lines() > 0);
        let Some(largest) = keeping.max_by_key(|aggregation| aggregation.memory_of_lines()) else { return false };
        largest.forget_lines();
        true
    }

    pub(super) fn evict_largest(&mut self) {
        if let Some(largest) = self.all.values_mut().max_by_key(|aggregation| aggregation.memory()) {
            largest.evict();
        }
    }
}
