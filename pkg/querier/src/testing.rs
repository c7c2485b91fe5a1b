//! Logs in memory for tests of tails.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, Stream, StreamExt as _, TryFutureExt as _, stream};
use parking_lot::Mutex;
use tailwater_logql::LogQuery;
use tailwater_logql::patterns::Pattern;
use tailwater_model::{Clock, LabelSet, Labels, LogId, ManualClock, Seq, SeqRange, TenantId, Timestamp};
use tailwater_wire::log::{
    BlockStore, Direction, FollowEvent, FollowRequest, FollowStream, Gap, GapCause, GapsRequest, LabelsRequest,
    LogError, LogFuture, LogReader, LogState, MatchedBatch, MatchedLine, Partial, PatternsRequest, ReadChunk,
    ReadRequest, ReadScope, SampledSeries, SamplesRequest, SelectRequest, SelectedLines, SeriesRequest,
    SkippedBackfill, StateRequest, Stats, StreamVolume, VolumeRequest,
};
use tailwater_wire::testing::FakeLog;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::query::logs::by_time_and_stream;
use crate::{LogCoverage, LogEnding, LostLog, LostLogs};

/// A log set that tests change, with optional blocks.
pub(crate) struct TestLogSet {
    pub(crate) logs: watch::Sender<Arc<[Arc<dyn LogReader>]>>,
    pub(crate) blocks: Mutex<Option<Arc<dyn BlockStore>>>,
    pub(crate) queries_read_store: AtomicBool,
    pub(crate) coverage: Mutex<LogCoverage>,
    pub(crate) layout: AtomicU64,
    /// Start of an outage of the store.
    pub(crate) outage: Arc<Mutex<Option<Instant>>>,
    /// No removed line was accepted after this time.
    pub(crate) removed_until: Mutex<Timestamp>,
    /// All their batches are in blocks.
    pub(crate) ended: Mutex<Vec<crate::EndedLog>>,
    /// Logs that the tenants have left. Tails do not follow them.
    pub(crate) former: Mutex<Vec<LogId>>,
    /// Logs that the catalog lists, with up to 1,000 batches. Without any, there is no catalog.
    pub(crate) in_catalog: Mutex<Vec<LogId>>,
    pub(crate) has_lost_blocks: AtomicBool,
    /// A batch that a flush has passed without its lines.
    pub(crate) lost_batch: Mutex<Option<(LogId, Seq)>>,
    pub(crate) doubts: watch::Sender<Option<String>>,
    pub(crate) lost_logs: watch::Sender<LostLogs>,
}

impl TestLogSet {
    /// Creates an empty log set.
    pub(crate) fn new(blocks: Option<Arc<dyn BlockStore>>) -> Arc<Self> {
        Arc::new(Self {
            logs: watch::Sender::new(Arc::new([])),
            blocks: Mutex::new(blocks),
            queries_read_store: AtomicBool::new(true),
            coverage: Mutex::new(LogCoverage::Unverified),
            layout: AtomicU64::new(0),
            outage: Arc::default(),
            removed_until: Mutex::new(Timestamp::MIN),
            ended: Mutex::default(),
            former: Mutex::default(),
            in_catalog: Mutex::default(),
            has_lost_blocks: AtomicBool::new(false),
            lost_batch: Mutex::default(),
            doubts: watch::Sender::default(),
            lost_logs: watch::Sender::new(Some(Arc::default())),
        })
    }

    pub(crate) fn set<L: LogReader>(&self, logs: &[&Arc<L>]) {
        self.logs.send_replace(logs.iter().map(|log| Arc::clone(log) as Arc<dyn LogReader>).collect());
    }

    /// Records the end of a log, which may stay listed. One log at a time can be lost.
    pub(crate) fn end(&self, ended: crate::EndedLog) {
        self.ended.lock().push(ended);
        self.in_catalog.lock().push(ended.log);

        if ended.head.is_none() {
            let revision = self.in_catalog.lock().len() as u64;
            self.lost_logs.send_replace(Some(vec![LostLog::new(ended.log, 1, revision)].into()));
        }
    }

    pub(crate) fn clear(&self) {
        self.logs.send_replace(Arc::new([]));
    }
}

impl crate::LogSet for TestLogSet {
    fn logs(&self) -> watch::Receiver<Arc<[Arc<dyn LogReader>]>> {
        self.logs.subscribe()
    }

    fn follow_logs_of(&self, _: &[TenantId]) -> watch::Receiver<Arc<[Arc<dyn LogReader>]>> {
        let former = self.former.lock();
        let current = self.logs.borrow().iter().filter(|log| !former.contains(&log.log_id())).cloned().collect();
        if former.is_empty() { self.logs() } else { watch::channel(current).1 }
    }

    fn doubts(&self) -> crate::Doubts {
        self.doubts.subscribe()
    }

    fn ended_within(&self, _: Duration, _: &TenantId, _: Timestamp) -> Vec<crate::EndedLog> {
        self.ended.lock().clone()
    }

    fn ending(&self, log: LogId) -> Option<LogEnding> {
        let head = self.ended.lock().iter().find(|ended| ended.log == log)?.head;
        Some(head.map_or(LogEnding::GivenUp, LogEnding::Flushed))
    }

    fn lost_logs(&self) -> watch::Receiver<LostLogs> {
        self.lost_logs.subscribe()
    }

    fn had_tenant(&self, log: LogId, _: &TenantId, _: Timestamp) -> bool {
        self.ended.lock().iter().any(|ended| ended.log == log && ended.may_have_tenant)
    }

    fn batches_since<'a>(&'a self, _: &'a TenantId, _: Timestamp) -> BoxFuture<'a, crate::StoredBatches> {
        let in_catalog = self.in_catalog.lock();
        let stored = in_catalog.iter().map(|log| (*log, SeqRange::new(Seq::BEGINNING, Seq::new(1000)))).collect();
        Box::pin(std::future::ready(if in_catalog.is_empty() { Err("no catalog".into()) } else { Ok(Some(stored)) }))
    }

    fn gaps_in_blocks<'a>(&'a self, request: GapsRequest<'a>) -> BoxFuture<'a, crate::BlockGaps> {
        let mut gaps = Vec::new();
        if self.has_lost_blocks.load(Ordering::Relaxed) {
            gaps.extend(request.all(GapCause::DataLoss));
        }
        if let Some((log, batch)) = *self.lost_batch.lock() {
            gaps.extend(request.gap(log, SeqRange::inclusive(batch, batch), GapCause::DataLoss));
        }
        let removed_until = *self.removed_until.lock();
        if removed_until > Timestamp::MIN && removed_until >= request.wanted.earliest().by_log {
            gaps.extend(request.all(GapCause::Unknown));
        }
        Box::pin(std::future::ready(Ok(gaps)))
    }

    fn store(&self) -> Option<Arc<dyn BlockStore>> {
        self.blocks.lock().clone()
    }

    fn queries_read_store(&self) -> bool {
        self.queries_read_store.load(Ordering::Relaxed)
    }

    fn store_outage(&self) -> Duration {
        self.outage.lock().map(|since| since.elapsed()).unwrap_or_default()
    }

    fn coverage(&self) -> LogCoverage {
        self.coverage.lock().clone()
    }

    fn may_gain_logs(&self) -> bool {
        true
    }

    fn renew(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    fn logs_of(&self, _: &TenantId) -> crate::TenantLogs {
        let layout = self.layout.load(Ordering::Relaxed);
        crate::TenantLogs { coverage: self.coverage(), readers: Arc::clone(&self.logs.borrow()), layout }
    }

    fn logs_since(&self, _: &TenantId, _: Timestamp) -> Arc<[Arc<dyn LogReader>]> {
        Arc::clone(&self.logs.borrow())
    }

    fn verified_state(&self, reader: &dyn LogReader) -> BoxFuture<'_, Result<Partial<LogState>, LogError>> {
        Box::pin(reader.state(StateRequest::default()).map_ok(Partial::complete))
    }

    fn has_member_without_sightings(&self) -> bool {
        false
    }
}

/// Timestamp, acceptance time and text.
type TestLine = (Timestamp, Timestamp, Bytes);

/// Tenant of tests with a single one.
pub(crate) const TENANT: &str = "t";

#[derive(Default)]
struct Batches {
    batches: Vec<(TenantId, Vec<TestLine>)>,
    appended: Vec<Instant>,
    /// Reason why requests fail and follow streams wait.
    unavailable: Option<Arc<str>>,
    trimmed: Seq,
    /// For blocks of several logs: the number of batches of the log with this ID. Later batches are
    /// of other logs.
    own: Option<Seq>,
    /// Tenants whose follow streams yield nothing for now.
    paused: HashSet<TenantId>,
    /// Reads that need the log's blocks fail.
    without_blocks: bool,
    /// Number of reads after which the log becomes unavailable.
    reads_left: Option<usize>,
    /// The lag that one follow stream reports next.
    lag: Option<Duration>,
}

impl Batches {
    fn head(&self) -> Seq {
        Seq::new(self.batches.len() as u64)
    }

    /// The batches of a range, with their numbers and tenants.
    fn range(&self, range: SeqRange) -> impl Iterator<Item = (Seq, &TenantId, &[TestLine])> {
        let numbered = (1..).map(Seq::new).zip(&self.batches);
        let numbered = numbered.map(|(seq, (tenant, lines))| (seq, tenant, &lines[..]));
        numbered.skip(range.after.get() as usize).take(range.len() as usize)
    }
}

/// A log in memory, or blocks of several logs. All lines are in one stream per log, whatever their
/// tenant.
pub(crate) struct TestLog {
    id: LogId,
    batches: Arc<Mutex<Batches>>,
    /// Changes when follow streams should check for new events. True: they end.
    changed: watch::Sender<bool>,
    labels: LabelSet,
    stream: Labels,
    /// Determines the age of batches. `None`: the runtime's clock does.
    clock: Option<Arc<ManualClock>>,
    /// Requests fail. Follow streams continue.
    pub(crate) fails_requests: AtomicBool,
    /// Time that a request for the state takes to reach the log.
    pub(crate) state_delay: Mutex<Duration>,
    /// Warnings of all responses.
    pub(crate) warnings: Mutex<Vec<String>>,
    pub(crate) flushed_through: Mutex<Seq>,
    pub(crate) watermark: Mutex<Timestamp>,
}

impl TestLog {
    pub(crate) fn new(id: u128) -> Arc<Self> {
        Arc::new(Self::build(id, None))
    }

    /// Returns a log whose batches age by `clock`.
    pub(crate) fn with_clock(id: u128, clock: &Arc<ManualClock>) -> Arc<Self> {
        Arc::new(Self::build(id, Some(Arc::clone(clock))))
    }

    fn build(id: u128, clock: Option<Arc<ManualClock>>) -> Self {
        let stream = Labels::from_pairs(vec![("a".into(), format!("n{id}").into())]);
        Self {
            id: LogId::from_u128(id),
            batches: Arc::default(),
            changed: watch::Sender::new(false),
            labels: LabelSet::from(&stream),
            stream,
            clock,
            fails_requests: AtomicBool::new(false),
            state_delay: Mutex::default(),
            warnings: Mutex::default(),
            flushed_through: Mutex::default(),
            watermark: Mutex::new(Timestamp::MAX),
        }
    }

    /// Appends a batch of (timestamp, line) of [`TENANT`], accepted at `now`.
    pub(crate) fn push(&self, now: i64, lines: &[(i64, &str)]) {
        self.push_as(TENANT, now, lines);
    }

    /// Appends a batch of a tenant.
    pub(crate) fn push_as(&self, tenant: &str, now: i64, lines: &[(i64, &str)]) {
        let tenant = TenantId::parse(tenant).unwrap();
        let line = |(timestamp, text): &(i64, &str)| {
            (Timestamp(*timestamp), Timestamp(now), Bytes::copy_from_slice(text.as_bytes()))
        };
        let mut batches = self.batches.lock();
        batches.batches.push((tenant, lines.iter().map(line).collect()));
        batches.appended.push(Instant::now());
        drop(batches);
        self.changed.send_replace(false);
    }

    /// Removes all batches up to and including `through`.
    pub(crate) fn trim(&self, through: Seq) {
        self.batches.lock().trimmed = through;
    }

    /// Returns blocks of several logs, of each up to a batch, as the log `own`.
    pub(crate) fn as_blocks(own: LogId, mut logs: Vec<(Arc<Self>, Seq)>) -> Arc<Self> {
        logs.sort_by_key(|(log, _)| log.id != own);
        let blocks = Self::new(own.as_u128());
        {
            let mut batches = blocks.batches.lock();
            for (log, through) in logs {
                batches.batches.extend(log.batches.lock().batches.iter().take(through.get() as usize).cloned());
                if log.id == own {
                    batches.own = Some(batches.head());
                }
            }
        }
        blocks
    }

    /// Makes the log unavailable for a reason, or available again. With the reason `silent`
    /// requests time out, with any other they fail.
    pub(crate) fn set_unavailable(&self, reason: Option<&str>) {
        self.batches.lock().unavailable = reason.map(Arc::from);
        self.changed.send_modify(|_| {});
    }

    pub(crate) fn report_lag(&self, lag: Duration) {
        self.batches.lock().lag = Some(lag);
        self.changed.send_modify(|_| {});
    }

    pub(crate) fn fail_after_reads(&self, reads: usize) {
        self.batches.lock().reads_left = Some(reads);
    }

    /// Makes the log's blocks unreadable, or readable again.
    pub(crate) fn set_without_blocks(&self, without_blocks: bool) {
        self.batches.lock().without_blocks = without_blocks;
    }

    /// Pauses the follow streams of a tenant, or continues them.
    pub(crate) fn pause(&self, tenant: &TenantId, pause: bool) {
        let mut batches = self.batches.lock();
        if pause {
            batches.paused.insert(tenant.clone());
        } else {
            batches.paused.remove(tenant);
        }
        drop(batches);
        self.changed.send_replace(false);
    }

    /// Ends all follow streams.
    pub(crate) fn close(&self) {
        self.changed.send_replace(true);
    }

    fn respond<T: Send + 'static>(&self, response: impl FnOnce() -> T) -> LogFuture<T> {
        if self.fails_requests.load(Ordering::Relaxed) {
            return self.fail("requests fail");
        }
        match self.batches.lock().unavailable.clone() {
            None => {}
            Some(reason) if &*reason == "silent" => return Box::pin(std::future::pending()),
            Some(reason) => return self.fail(&reason),
        }
        ready(response())
    }

    fn fail<T: Send + 'static>(&self, reason: &str) -> LogFuture<T> {
        let error = LogError::Unavailable { log: self.id, reason: reason.to_owned() };
        Box::pin(std::future::ready(Err(error)))
    }

    /// Tenant whose lines a request receives. `None`: the selector does not match the log's stream.
    fn matching_tenant(&self, tenant: &TenantId, query: &LogQuery) -> Option<TenantId> {
        query.matchers().matches(&self.stream).then(|| tenant.clone())
    }

    fn partial<T>(&self, value: T) -> Partial<T> {
        Partial { value, warnings: self.warnings.lock().clone() }
    }

    /// Last batch that is older than `age`.
    fn aged_through(&self, batches: &Batches, age: Option<std::time::Duration>) -> Seq {
        let Some(age) = age else { return batches.head() };
        let is_older = |(appended, (_, lines)): &(&Instant, &(TenantId, Vec<TestLine>))| match &self.clock {
            None => appended.elapsed() > age,
            Some(clock) => lines.iter().all(|(_, accepted, _)| *accepted <= clock.now().saturating_sub(age)),
        };
        Seq::new(batches.appended.iter().zip(&batches.batches).filter(is_older).count() as u64)
    }
}

/// Returns the lines of a tenant in a range as one batch, and the gap before them.
fn matching_lines(
    batches: &Batches,
    labels: &LabelSet,
    tenant: Option<&TenantId>,
    SeqRange { after, through }: SeqRange,
) -> (Option<Gap>, MatchedBatch) {
    let first = after.max(batches.trimmed);
    let trimmed = SeqRange::new(after, first);
    let lost = batches.range(trimmed).filter(|(_, owner, _)| Some(*owner) == tenant);
    let gap =
        (!trimmed.is_empty()).then(|| Gap { range: trimmed, lines: lost.map(|(.., lines)| lines.len() as u64).sum() });
    let (mut text, mut lines) = (BytesMut::new(), Vec::new());
    let mut watermark = Timestamp(0);
    for (seq, owner, batch) in batches.range(SeqRange::new(first, through)) {
        watermark = batch.last().map_or(watermark, |(_, accepted_at, _)| *accepted_at);
        for (index, (timestamp, accepted_at, line)) in batch.iter().enumerate().filter(|_| Some(owner) == tenant) {
            lines.push(MatchedLine {
                timestamp: *timestamp,
                accepted_at: *accepted_at,
                seq: if batches.own.is_some_and(|own| seq > own) { Seq::BEGINNING } else { seq },
                index: index as u32,
                offset: text.len() as u32,
                len: line.len() as u32,
                labels: labels.clone(),
                stream_hash: 7,
            });
            text.extend_from_slice(line);
        }
    }
    (gap, MatchedBatch { through: through.max(first), watermark, text: text.freeze(), lines })
}

/// Adds an event for each [`TestLog::report_lag`].
fn with_lags(
    events: impl Stream<Item = FollowEvent>,
    batches: Arc<Mutex<Batches>>,
    changed: watch::Receiver<bool>,
) -> impl Stream<Item = FollowEvent> {
    let changes = stream::unfold(changed, |mut changed| async { changed.changed().await.ok().map(|()| ((), changed)) });
    let lags = changes.filter_map(move |()| std::future::ready(batches.lock().lag.take()));
    let idle = lags.map(|lag| Some(FollowEvent::Idle { through: Seq::BEGINNING, watermark: Timestamp(0), lag }));
    let all = stream::select(events.map(Some).chain(stream::iter([None])), idle);
    all.scan((), |(), event| std::future::ready(event))
}

fn ready<T: Send + 'static>(response: T) -> LogFuture<T> {
    Box::pin(std::future::ready(Ok(response)))
}

impl FakeLog for TestLog {
    fn log_id(&self) -> LogId {
        self.id
    }

    fn state(&self, request: StateRequest) -> LogFuture<LogState> {
        let delay = *self.state_delay.lock();
        let age_now = request.age.map(|age| age.saturating_sub(delay));
        let state = self.respond(|| {
            let batches = self.batches.lock();
            let (head, aged_through) = (batches.head(), self.aged_through(&batches, age_now));
            let flushed_through = *self.flushed_through.lock();
            LogState {
                head,
                complete_through: head,
                aged_through,
                flushed_through,
                stored_through: flushed_through,
                is_unconfirmed: false,
                watermark: *self.watermark.lock(),
            }
        });
        if delay.is_zero() { state } else { Box::pin(tokio::time::sleep(delay).then(|()| state)) }
    }

    fn follow(&self, request: FollowRequest) -> FollowStream {
        let (matching, tenant) =
            (self.matching_tenant(request.view.tenant(), &request.query), request.view.tenant().clone());
        let (batches, labels) = (Arc::clone(&self.batches), self.labels.clone());
        let next = move |after| {
            let batches = batches.lock();
            if let Some(reason) = &batches.unavailable {
                return Err(Arc::clone(reason));
            }
            let head = if batches.paused.contains(&tenant) { after } else { batches.head() };
            Ok(matching_lines(&batches, &labels, matching.as_ref(), SeqRange::new(after, head)))
        };
        let state = (request.after, false, self.changed.subscribe(), next);
        let events = stream::unfold(state, |(after, is_unavailable, mut changed, next)| async move {
            loop {
                // Changes after this line wake the stream again.
                let is_closed = *changed.borrow_and_update();
                let (gap, batch) = match next(after) {
                    Ok(found) => found,
                    Err(reason) if !is_unavailable => {
                        return Some((FollowEvent::Unavailable { reason }, (after, true, changed, next)));
                    }
                    Err(_) if is_closed || changed.changed().await.is_err() => return None,
                    Err(_) => continue,
                };
                if let Some(gap) = gap {
                    return Some((FollowEvent::Gap(gap), (gap.range.through, false, changed, next)));
                }
                if is_unavailable && batch.through <= after {
                    let idle = FollowEvent::Idle { through: after, watermark: Timestamp(0), lag: Duration::ZERO };
                    return Some((idle, (after, false, changed, next)));
                }
                if batch.through > after {
                    let through = batch.through;
                    let event = if batch.lines.is_empty() {
                        FollowEvent::Idle { through, watermark: Timestamp(0), lag: Duration::ZERO }
                    } else {
                        FollowEvent::Lines(Arc::new(batch))
                    };
                    return Some((event, (through, false, changed, next)));
                }
                if is_closed || changed.changed().await.is_err() {
                    return None;
                }
            }
        });
        Box::pin(with_lags(events, Arc::clone(&self.batches), self.changed.subscribe()))
    }

    /// Returns one batch at a time, so that tests cover many chunk boundaries.
    fn read(&self, request: ReadRequest) -> LogFuture<ReadChunk> {
        self.respond(|| {
            let matching = self.matching_tenant(request.view.tenant(), &request.query);
            let mut batches = self.batches.lock();
            batches.reads_left = batches.reads_left.and_then(|reads| reads.checked_sub(1));
            if batches.reads_left == Some(0) {
                batches.unavailable = Some("503".into());
            }
            let SeqRange { after, through } = request.range;
            let through = through.min(batches.head()).max(after);
            let range = SeqRange::new(after, after.max(batches.trimmed).next().min(through));
            let (gap, batch) = matching_lines(&batches, &self.labels, matching.as_ref(), range);
            ReadChunk { through: batch.through.min(through), gap, batch, backfill: SkippedBackfill::default() }
        })
    }

    fn select(&self, request: SelectRequest) -> LogFuture<SelectedLines> {
        let (trimmed, without_blocks) = {
            let batches = self.batches.lock();
            (batches.trimmed, batches.without_blocks)
        };
        match request.scope {
            ReadScope::LogOnly { after } if after < trimmed => {
                let error = LogError::Trimmed { log: self.id, through: trimmed };
                return Box::pin(std::future::ready(Err(error)));
            }
            ReadScope::All if without_blocks => return self.fail("no store"),
            _ => {}
        }
        self.respond(|| self.select_now(&request))
    }

    fn samples(&self, request: SamplesRequest) -> LogFuture<SampledSeries> {
        let through = request.range.through.min(self.batches.lock().head());
        ready(SampledSeries { through, warnings: self.warnings.lock().clone(), ..SampledSeries::default() })
    }

    fn labels(&self, _: LabelsRequest) -> LogFuture<Partial<Vec<String>>> {
        ready(self.partial(vec!["a".to_owned()]))
    }

    fn series(&self, _: SeriesRequest) -> LogFuture<Partial<Vec<Labels>>> {
        ready(self.partial(Vec::new()))
    }

    fn stats(&self, _: SeriesRequest) -> LogFuture<Partial<Stats>> {
        ready(self.partial(Stats { streams: 1, chunks: 2, bytes: 3, entries: 4 }))
    }

    fn volume(&self, _: VolumeRequest) -> LogFuture<Partial<Vec<StreamVolume>>> {
        ready(self.partial(Vec::new()))
    }

    fn patterns(&self, _: PatternsRequest) -> LogFuture<Partial<Vec<Pattern>>> {
        ready(self.partial(Vec::new()))
    }
}

impl TestLog {
    fn select_now(&self, request: &SelectRequest) -> SelectedLines {
        let matching = self.matching_tenant(request.view.tenant(), &request.query);
        let batches = self.batches.lock();
        let after = if let ReadScope::LogOnly { after } = request.scope { after } else { Seq::BEGINNING };
        let through = request.as_of.min(batches.head());
        let range = SeqRange::new(after, through.max(after));
        let (_, batch) = matching_lines(&batches, &self.labels, matching.as_ref(), range);
        let within = |l: &&MatchedLine| l.timestamp >= request.start && l.timestamp < request.end;
        let mut lines: Vec<_> = batch.lines.iter().filter(within).map(|l| (l.clone(), batch.line(l))).collect();
        lines.sort_by(|(a, _), (b, _)| response_order(a, b, request.direction));
        lines.truncate(request.limit);
        SelectedLines { lines, warnings: self.warnings.lock().clone(), ..SelectedLines::default() }
    }
}

/// Order of the lines of one log in responses.
fn response_order(a: &MatchedLine, b: &MatchedLine, direction: Direction) -> std::cmp::Ordering {
    let position = |line: &MatchedLine| (line.seq, line.index);
    by_time_and_stream(a, b, direction).then_with(|| match direction {
        Direction::Forward => position(a).cmp(&position(b)),
        Direction::Backward => position(b).cmp(&position(a)),
    })
}
