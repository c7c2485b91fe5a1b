//! The positions of a feed in all logs, and the reads that advance them.
//!
//! Invariants:
//! * Every line up to a log's position was either dispatched, or is among the missed lines for
//!   which all windows are reloaded.
//! * A log has at most one read in flight. A slow log delays no other.
//! * A log that is listed later and has no blocks is read from its beginning. Any other is read
//!   after its blocks, because loads may have read them as those of a log without an owner.
//! * Batches in blocks are skipped only together with the causes of their gaps.
//! * A log that leaves the list is read to its end. Its lines count as missed if that fails, or
//!   if they are not in blocks.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use tailwater_logql::LogQuery;
use tailwater_model::{LogId, Seq, SeqRange, Timestamp};
use tailwater_wire::log::{
    BackfillSpan, GapCause, GapsRequest, LogError, LogReader, LogState, MatchedBatch, Moment, StateRequest,
    WantedBatches,
};
use tokio::task::{AbortHandle, Id};
use tokio::time::{Instant, timeout};

use super::feed::{Context, Done, Tasks};
use crate::TenantLogs;
use crate::cursor::{Awaited, Begin, CLOCK_MARGIN, Chunk, Cursor, CursorLimits, Knowledge, Step, Tier, Wait};
use crate::query::read_plan::{coverage_doubt, coverage_warning};
use crate::tail::feed::FeedTenant;

/// Size of the lines after which a read ends, in bytes.
const CHUNK_BYTES: usize = 2 << 20;

/// Timeout of the request for a log's state.
const STATE_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout of a read.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Time between the reads of a log for which a turn waits.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The positions of logs at one moment.
pub(super) type Positions = Arc<[(LogId, Seq)]>;

/// The place at which a read of a log begins.
#[derive(Clone, Copy)]
enum ReadBegin {
    Head,
    /// The log has come after the feed's start. Its lines since this time are new.
    NewLog(Timestamp),
    /// After a batch. No later one was accepted before the time.
    After(Seq, Timestamp),
}

/// The response of a log.
pub(super) struct LogRead {
    state: LogState,
    /// `None` if there was nothing to read.
    lines: Option<NewLines>,
}

/// The lines of some batches of a log.
pub(super) struct NewLines {
    pub(super) log: LogId,
    /// Lines of later batches must be ignored. They are read again.
    pub(super) through: Seq,
    pub(super) batches: Vec<MatchedBatch>,
    pub(super) backfill: Vec<BackfillSpan>,
    skip: Option<Skip>,
}

/// The reason why windows are reloaded instead of being brought up to date.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Skip {
    /// Blocks have the lines up to this batch, and a load is the quicker way to read them.
    Stored(Seq),
    Gap(GapCause),
}

impl LogRead {
    pub(super) fn has_lines(&self) -> bool {
        self.lines.as_ref().is_some_and(|lines| !lines.is_empty())
    }
}

impl NewLines {
    pub(super) fn is_empty(&self) -> bool {
        self.batches.iter().all(|batch| batch.lines.is_empty())
    }
}

/// The consequences of a read.
#[derive(Default)]
pub(super) struct Progress {
    pub(super) lines: Option<NewLines>,
    /// The position has skipped lines.
    pub(super) has_missed_lines: bool,
    /// The reason why a load may not find them either.
    pub(super) gap: Option<GapCause>,
    /// The log has responded for the first time, or again after a failure.
    pub(super) has_returned: bool,
}

struct LogPosition {
    reader: Arc<dyn LogReader>,
    is_listed: bool,
    /// Earliest time of the lines that are new to the feed. `None`: the log was listed when the
    /// feed began, so it starts at its head.
    new_since: Option<Timestamp>,
    /// `None` until the log has responded.
    position: Option<Seq>,
    /// All batches accepted before this time are up to the position.
    watermark: Timestamp,
    /// Failure of the last read.
    error: Option<LogError>,
    read: Option<AbortHandle>,
    /// Start of the last read.
    started_at: Timestamp,
    /// End of the last read. `None` if the next one is due at once.
    rests_since: Option<Instant>,
}

/// See the module documentation.
#[derive(Default)]
pub(super) struct Logs {
    logs: Vec<LogPosition>,
    queries: Arc<[Arc<LogQuery>]>,
    began_at: Option<Timestamp>,
    /// The last [`TenantLogs::layout`].
    layout: u64,
    /// Warning about logs that may be unknown.
    coverage_warning: Option<String>,
}

impl Logs {
    /// Follows the changes of the log set. Returns true if a log may have come and gone unseen.
    pub(super) fn update(&mut self, context: &Context) -> bool {
        let TenantLogs { coverage, readers, layout } = context.querier.log_set().logs_of(context.view.tenant());
        let has_missed_layout = self.began_at.is_some() && layout > self.layout.saturating_add(1);
        self.layout = layout;
        self.coverage_warning = coverage_doubt(coverage, &readers).as_ref().map(coverage_warning);

        for log in &mut self.logs {
            let listed = readers.iter().find(|reader| reader.log_id() == log.reader.log_id());
            if log.is_listed != listed.is_some() {
                log.is_listed = listed.is_some();
                log.cancel_read();
            }
            if let Some(reader) = listed {
                log.reader = Arc::clone(reader);
            }
        }

        // A member that is cut off hears late of a new log, but then the others are behind too.
        let read_until = self.logs.iter().map(|log| log.watermark).fold(context.now(), Timestamp::min);
        let new_since = self.began_at.map(|began_at| read_until.max(began_at).saturating_sub(CLOCK_MARGIN));
        self.began_at.get_or_insert(context.now());

        for reader in readers.iter() {
            if self.logs.iter().all(|log| log.reader.log_id() != reader.log_id()) {
                self.logs.push(LogPosition::new(Arc::clone(reader), new_since));
            }
        }
        has_missed_layout
    }

    /// Replaces the queries. Reads in flight are repeated with the new ones.
    pub(super) fn set_queries(&mut self, queries: Vec<Arc<LogQuery>>) {
        if queries.iter().map(|query| query.canonical()).eq(self.queries.iter().map(|query| query.canonical())) {
            return;
        }
        self.queries = queries.into();
        for log in self.logs.iter_mut().filter(|log| log.position.is_some()) {
            log.cancel_read();
        }
    }

    /// Starts the reads that are due, and returns the time of the next.
    pub(super) fn start_reads(&mut self, context: &Context, pace: Pace, tasks: &mut Tasks) -> Option<Instant> {
        let mut next: Option<Instant> = None;
        for log in self.logs.iter_mut().filter(|log| log.read.is_none()) {
            if let Some(due) = log.next_read(pace).filter(|due| *due > Instant::now()) {
                next = Some(next.map_or(due, |next| next.min(due)));
                continue;
            }

            let read = read(context.clone(), Arc::clone(&log.reader), Arc::clone(&self.queries), log.next_begin());
            log.started_at = pace.now;
            log.read = Some(tasks.spawn(async move { Done::Read(Box::pin(read).await) }));
        }
        next
    }

    /// Takes the result of a task, unless its read was cancelled.
    pub(super) fn on_read(&mut self, task: Id, result: Result<LogRead, LogError>) -> Progress {
        let is_own = |log: &LogPosition| log.read.as_ref().is_some_and(|read| read.id() == task);
        let Some(index) = self.logs.iter().position(is_own) else { return Progress::default() };
        let log = &mut self.logs[index];
        log.read = None;
        log.rests_since = Some(Instant::now());

        let is_in_blocks = result.as_ref().is_ok_and(|read| read.state.stored_through >= read.state.head);
        let mut progress = match result {
            Ok(read) => log.advance(read),
            Err(error) => {
                log.error = Some(error);
                Progress::default()
            }
        };

        if !log.is_listed && log.rests_since.is_some() {
            self.logs.remove(index);
            progress.has_missed_lines |= !is_in_blocks;
        }
        progress
    }

    /// Returns true once every log has responded or failed.
    pub(super) fn are_located(&self) -> bool {
        self.logs.iter().all(|log| log.position.is_some() || log.error.is_some())
    }

    pub(super) fn positions(&self) -> Positions {
        self.logs.iter().filter_map(|log| Some((log.reader.log_id(), log.position?))).collect()
    }

    /// Returns the reasons why lines that were accepted before a time may be unread.
    pub(super) fn warnings_at(&self, time: Timestamp) -> Vec<String> {
        let warning = |log: &LogPosition| {
            let reason = match log.read {
                Some(_) => "it did not respond in time",
                None => "its clock is behind, or only some of its replicas respond",
            };
            let silent = || LogError::Unavailable { log: log.reader.log_id(), reason: reason.to_owned() };
            let error = log.error.clone().unwrap_or_else(silent);
            format!("the answer is partial: {error}; its newest lines are missing")
        };
        let behind = self.logs.iter().filter(|log| log.watermark < time);
        behind.map(warning).chain(self.coverage_warning.clone()).collect()
    }
}

/// The urgency of reads.
#[derive(Clone, Copy)]
pub(super) struct Pace {
    pub(super) now: Timestamp,
    /// Time of the latest turn that is due.
    pub(super) awaited: Timestamp,
    /// Time between reads while no turn waits.
    pub(super) interval: Duration,
}

impl LogPosition {
    fn new(reader: Arc<dyn LogReader>, new_since: Option<Timestamp>) -> Self {
        Self {
            reader,
            is_listed: true,
            new_since,
            position: None,
            watermark: Timestamp::MIN,
            error: None,
            read: None,
            started_at: Timestamp::MIN,
            rests_since: None,
        }
    }

    fn cancel_read(&mut self) {
        if let Some(read) = self.read.take() {
            read.abort();
        }
        self.rests_since = None;
    }

    /// Returns the time of the next read, or `None` if it is due at once.
    fn next_read(&self, pace: Pace) -> Option<Instant> {
        let rests_since = self.rests_since?;
        if self.watermark >= pace.awaited {
            return Some(rests_since + pace.interval);
        }
        (self.started_at >= pace.awaited).then(|| rests_since + RETRY_INTERVAL)
    }

    fn next_begin(&self) -> ReadBegin {
        match (self.position, self.new_since) {
            (Some(after), since) => ReadBegin::After(after, self.watermark.max(since.unwrap_or(Timestamp::MIN))),
            (None, Some(since)) => ReadBegin::NewLog(since),
            (None, None) => ReadBegin::Head,
        }
    }

    fn advance(&mut self, LogRead { state, lines }: LogRead) -> Progress {
        let has_returned = self.error.take().is_some() || self.position.is_none();
        let is_initial = self.position.is_none() && self.new_since.is_none();
        let skip = lines.as_ref().and_then(|lines| lines.skip);
        let has_missed_lines = is_initial || skip.is_some();

        let before = self.position;
        let position = match (skip, &lines) {
            (Some(Skip::Stored(through)), _) => through,
            (None, Some(lines)) => lines.through,
            (None, None) if before.is_none() && !is_initial => Seq::BEGINNING,
            (Some(Skip::Gap(_)), _) | (None, None) => state.head,
        };
        self.position = before.max(Some(position));

        if self.position >= Some(state.head) {
            self.watermark = self.watermark.max(state.watermark);
            // The clock of the log may have been set back. A partial response has no time.
            if state.watermark > Timestamp::MIN {
                self.watermark.rewind_to(state.watermark);
            }
        } else if self.position > before {
            self.rests_since = None;
        }
        let gap = if let Some(Skip::Gap(cause)) = skip { Some(cause) } else { None };
        Progress { lines: if has_missed_lines { None } else { lines }, has_missed_lines, gap, has_returned }
    }
}

/// Reads the state of a log, and its next lines.
async fn read(
    context: Context,
    reader: Arc<dyn LogReader>,
    queries: Arc<[Arc<LogQuery>]>,
    begin: ReadBegin,
) -> Result<LogRead, LogError> {
    let log = reader.log_id();
    let timed_out = |_elapsed| LogError::Unavailable { log, reason: "it did not respond in time".to_owned() };
    let state = timeout(STATE_TIMEOUT, reader.state(StateRequest::default())).await.map_err(timed_out)??;
    let mut lines = NewLines { log, through: state.head, batches: Vec::new(), backfill: Vec::new(), skip: None };

    let (after, accepted_since) = match begin {
        ReadBegin::After(after, since) if after < state.head && !queries.is_empty() => (after, Moment::at(since)),
        ReadBegin::NewLog(since) if state.stored_through > Seq::BEGINNING => {
            let stored = SeqRange::new(Seq::BEGINNING, state.stored_through);
            let wanted = WantedBatches::Since(Moment::at(since));
            lines.skip = Some(skip_stored(&context, &queries, (log, stored), wanted).await);
            return Ok(LogRead { state, lines: Some(lines) });
        }
        _ => return Ok(LogRead { state, lines: None }),
    };

    let tenant = FeedTenant { view: context.view.clone(), detect_level: false };
    let limits = CursorLimits { chunk_bytes: CHUNK_BYTES, read_ahead_bytes: 0, log_timeout: READ_TIMEOUT };
    let mut reads = Vec::new();
    for query in queries.iter() {
        let source = context.querier.tiers().select(query, &tenant).in_log(log, Some(Arc::clone(&reader)));
        let cursor = Cursor::open(source, Begin::After(after, accepted_since), state.head, Knowledge::Nothing, limits);
        reads.push(first_chunk(cursor, log, &state));
    }

    for outcome in try_join_all(reads).await? {
        match outcome {
            Ok(Chunk { batch, backfill, .. }) => {
                lines.through = lines.through.min(batch.through);
                lines.backfill.extend_from_slice(backfill.spans());
                lines.batches.push(batch);
            }
            Err(stored @ Skip::Stored(_)) => lines.skip = lines.skip.or(Some(stored)),
            Err(gap) => lines.skip = Some(gap),
        }
    }

    if let Some(Skip::Stored(through)) = lines.skip {
        let stored = (log, SeqRange::new(after, through));
        lines.skip = Some(skip_stored(&context, &queries, stored, WantedBatches::All { accepted_since }).await);
    }
    Ok(LogRead { state, lines: Some(lines) })
}

/// Returns the next lines, or the reason to skip some.
async fn first_chunk(mut cursor: Cursor, log: LogId, state: &LogState) -> Result<Result<Chunk, Skip>, LogError> {
    let through = match cursor.next().await {
        Step::Lines(chunk) if chunk.tier == Tier::Log || chunk.batch.through >= state.head => return Ok(Ok(chunk)),
        Step::Lines(chunk) => chunk.batch.through,
        // Deleted lines are to be left out, but must not hide the gaps after them.
        Step::Gap(gap) if gap.cause == GapCause::Deleted => gap.range.through,
        Step::Gap(gap) => return Ok(Err(Skip::Gap(gap.cause))),
        // The load warns for as long as the store is unavailable, and new lines are still read.
        Step::Wait(Wait { awaited: Awaited::Store(stored), .. }) if stored.is_flushed => stored.through,
        Step::Wait(wait) => return Err(LogError::Unavailable { log, reason: wait.reason.to_string() }),
        Step::End => state.head,
    };
    Ok(Err(Skip::Stored(through.max(state.stored_through).min(state.head))))
}

/// Passes flushed batches without reading them.
async fn skip_stored(
    context: &Context,
    queries: &[Arc<LogQuery>],
    (log, range): (LogId, SeqRange),
    wanted: WantedBatches,
) -> Skip {
    // A selector rules out only delete requests, which do not count here. Any query will do.
    if let Some(query) = queries.first() {
        let tenant = context.view.tenant();
        let request = GapsRequest { tenant, matchers: query.matchers(), ranges: &[(log, range)], wanted };
        if let Some(cause) = context.querier.tiers().gap_causes(request).await.first() {
            return Skip::Gap(*cause);
        }
    }
    Skip::Stored(range.through)
}
