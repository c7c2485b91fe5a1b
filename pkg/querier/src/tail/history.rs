//! History of a tail: the newest lines in the checkpoint at which its session joined the feed.
//!
//! Invariants:
//! * No line is in both history and live lines. Logs that read their own blocks return all lines
//!   before the checkpoint. If the querier reads blocks, one boundary per log separates blocks from
//!   the log. It never exceeds the position up to which all lines have been emitted. Of logs that
//!   the feed has not started, only flushed lines before the origin are history.
//! * Unreadable lines are omitted and reported. They never fail a session, nor delay it longer than
//!   [`READ_TIMEOUT`]. During an outage of the object store the limit is [`STORE_TIMEOUT`], after
//!   which the session receives the lines that are in the logs. Resumed histories wait the full
//!   time, because their clients expect all lines.
//! * A history waits for its memory, and begins again with more if that is too little. Lines beyond
//!   the most that a history may take are omitted and reported like unreadable ones.
//! * Histories of the same checkpoint have the same lines in the same order, except for lines
//!   deleted or expired since. A resumed session skips the lines sent before. Of lines in several
//!   logs with equal stream and time, only the number is certain.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use tailwater_memory::Holding;
use tailwater_model::{LogId, Seq, TenantId, Timestamp};
use tailwater_wire::frame::Notice;
use tailwater_wire::log::{
    BlockStore, Direction, LogError, LogReader, MatchedLine, ReadScope, SelectedLines, StateRequest, memory_of_lines,
};
use tailwater_wire::push::FIRST_BACKFILL_INDEX;
use tokio::time::{Instant, timeout, timeout_at};

use crate::LogsAnswer;
use crate::context::page::Page;
use crate::context::{ContextReader, StreamKey};
use crate::log_position::{STATE_TIMEOUT, position_at};
use crate::query::logs::by_time_and_stream;
use crate::resume::{HistoryProgress, LastSentLine};
use crate::tail::delivered::SourceKey;
use crate::tail::log_access::LogAccess;
use crate::tail::replay::{PendingRead, ReplayedLines, with_tenant_label};
use crate::tail::session::MAX_HISTORY_LINES;
use crate::tail::sources::{Source, SourceId};
use crate::tail::unavailable::{UnavailableLogs, notice_reason};

/// Timeout of a read.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout of the reads of context.
const CONTEXT_TIMEOUT: Duration = Duration::from_secs(20);

/// Duration of a store outage after which history is read without blocks.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);

/// Minimum time for a read during a store outage.
const MIN_READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Interval at which reads check for a store outage.
const STORE_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Reason reported for lines missing because of a store outage.
const STORE_UNRESPONSIVE: &str = "the object store does not respond";

/// Reason reported for lines that need too much memory.
const TOO_LARGE: &str = "its lines need more memory than querier.query_memory_mb allows; ask for fewer lines";

/// Maximum number of concurrent reads. Each holds up to the limit of lines.
const MAX_CONCURRENT_READS: usize = 16;

/// Maximum number of attempts to find boundaries that no log has trimmed.
const MAX_ATTEMPTS: usize = 3;

/// Memory of a first attempt per line and pair of reads, and beyond that, in bytes.
const FIRST_BYTES_PER_LINE: usize = 1 << 10;
const FIRST_SPARE_BYTES: usize = 256 << 10;

/// Factor by which the memory grows with each further attempt.
const MEMORY_GROWTH: usize = 4;

/// Lines, oldest first, and the logs or blocks with missing lines.
#[derive(Default)]
pub(crate) struct History {
    pub(crate) lines: ReplayedLines,
    /// Logs or blocks with missing lines, and the reasons.
    missing: Vec<(MissingPart, String)>,
    /// The timestamp of the oldest match, if the history has reached its limit.
    pub(crate) cut_at: Option<Timestamp>,
    /// Streams with matches, if the query has context.
    pub(crate) streams: BTreeSet<StreamKey>,
    /// Lines around the matches may be missing.
    pub(crate) lacks_context: bool,
    /// Lines are missing for lack of memory.
    is_too_large: bool,
    /// The memory that was reserved for reading it.
    pub(crate) memory: Option<Holding>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum MissingPart {
    Log(LogId),
    Blocks,
    /// Some lines of a query with the stage `new`.
    Sightings,
}

impl History {
    /// Returns the unsent lines of a query that has read backward.
    pub(super) fn of_answer(answer: LogsAnswer, progress: &HistoryProgress) -> Self {
        let mut history = Self { lines: answer.lines.into_iter().rev().collect(), ..Self::default() };
        if history.lines.len() >= progress.limit {
            history.cut_at = history.lines.front().map(|(line, _)| line.timestamp);
        }
        if let Some(last_sent) = &progress.last_sent {
            last_sent.remove_sent(&mut history.lines);
        }
        if !answer.warnings.is_empty() {
            history.add_missing(MissingPart::Sightings, answer.warnings.join("; "));
        }
        history
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.missing.is_empty()
    }

    /// Returns the notices for a client that knows the logs that were unavailable when it joined.
    pub(crate) fn notices(&self, joined: &UnavailableLogs) -> Vec<Notice> {
        let mut notices = Vec::new();
        for (part, reason) in &self.missing {
            let reason = format!("{}{reason}", Notice::INCOMPLETE_HISTORY);
            let what = match part {
                // The log stays away, so the `back` of this pair must not name it.
                MissingPart::Log(log) if joined.reason(*log).is_some() => "history".to_owned(),
                MissingPart::Log(log) => log.to_string(),
                MissingPart::Blocks => "blocks".to_owned(),
                MissingPart::Sightings => Notice::HISTORY_OF_NEW.to_owned(),
            };
            notices.extend([
                Notice::Away { what: what.clone(), reason, member: None },
                Notice::Back { what, member: None },
            ]);
        }
        notices
    }

    fn add_too_large(&mut self, part: MissingPart) {
        self.is_too_large = true;
        self.add_missing(part, TOO_LARGE.to_owned());
    }

    fn add_missing(&mut self, part: MissingPart, reason: String) {
        if !self.missing.iter().any(|(existing, _)| *existing == part) {
            self.missing.push((part, reason));
        }
    }
}

/// Reads the newest lines of a checkpoint, oldest first, except those sent before. `origin` is the
/// time at which the tail began; `unavailable` are logs that are not read.
pub(crate) fn read_history(
    logs: LogAccess,
    origin: Timestamp,
    mut progress: HistoryProgress,
    unavailable: UnavailableLogs,
    resumed: bool,
    context: Option<ContextReader>,
) -> PendingRead<History> {
    Box::pin(async move {
        if progress.limit == 0 {
            return History::default();
        }
        // Matches that were sent may have context that was not.
        let last_sent = if context.is_some() { progress.last_sent.take() } else { progress.last_sent };
        let mut reader =
            HistoryReader { logs, origin, progress, unavailable, resumed, started_at: Instant::now(), max_bytes: 0 };
        let mut history = reader.read_within_memory().await;
        if history.lines.len() >= reader.progress.limit {
            history.cut_at = history.lines.back().map(|(line, _)| line.timestamp);
        }
        if let Some(context) = &context {
            Box::pin(reader.add_context(context, &mut history)).await;
        }

        history.lines.make_contiguous().reverse();
        if let Some(last_sent) = &last_sent {
            last_sent.remove_sent(&mut history.lines);
        }
        if !history.is_complete() {
            reader.logs.feed.metrics().histories_incomplete.inc();
        }
        history
    })
}

impl LastSentLine {
    /// Compares a line with the last line sent: oldest first, streams with equal times in
    /// descending order of their hashes.
    fn compare(&self, line: &MatchedLine) -> Ordering {
        line.timestamp.cmp(&self.timestamp).then(self.stream_hash.cmp(&line.stream_hash))
    }

    /// Removes the lines that were sent before.
    fn remove_sent(&self, lines: &mut ReplayedLines) {
        let mut equal = self.lines;
        lines.retain(|(line, _)| match self.compare(line) {
            Ordering::Less => false,
            Ordering::Equal => {
                let is_new = equal == 0;
                equal = equal.saturating_sub(1);
                is_new
            }
            Ordering::Greater => true,
        });
    }
}

impl HistoryProgress {
    /// Records a line that is about to be sent.
    pub(crate) fn on_sent(&mut self, line: &MatchedLine) {
        let (timestamp, stream_hash) = (line.timestamp, line.stream_hash);
        let before =
            self.last_sent.filter(|last_sent| (last_sent.timestamp, last_sent.stream_hash) == (timestamp, stream_hash));
        let lines = before.map_or(0, |last_sent| last_sent.lines) + 1;
        self.last_sent = Some(LastSentLine { timestamp, stream_hash, lines });
    }
}

struct HistoryReader {
    logs: LogAccess,
    origin: Timestamp,
    progress: HistoryProgress,
    unavailable: UnavailableLogs,
    resumed: bool,
    started_at: Instant,
    /// Memory of the lines in this attempt, in bytes.
    max_bytes: usize,
}

/// A read of a log or of blocks.
struct HistoryRead {
    /// ID in the checkpoint: of the source itself, for blocks of any source of the tenant.
    id: SourceId,
    source: Source,
    part: MissingPart,
    scope: ReadScope,
    as_of: Seq,
    limit: usize,
}

/// Lines, and the reason if lines in blocks are missing.
type ReadResult = (Result<SelectedLines, LogError>, Option<String>);

impl HistoryRead {
    async fn run(self, reader: &HistoryReader, max_bytes: usize) -> (Self, ReadResult) {
        let result = reader.select_with_timeout(&self, self.scope, reader.started_at, max_bytes).await;
        let (Err(LogError::Unavailable { reason, .. }), ReadScope::All, MissingPart::Log(_)) =
            (&result, self.scope, self.part)
        else {
            return (self, (result, None));
        };
        // The log may still have lines that are not in blocks.
        let reason = reason.clone();
        let Ok(Ok(state)) = timeout(STATE_TIMEOUT, self.source.reader.state(StateRequest::default())).await else {
            return (self, (result, None));
        };
        let log_only = reader
            .select_with_timeout(&self, ReadScope::LogOnly { after: state.flushed_through }, Instant::now(), max_bytes)
            .await;
        match log_only {
            Ok(_) | Err(LogError::TooLarge { .. }) => (self, (log_only, Some(reason))),
            Err(_) => (self, (result, None)),
        }
    }
}

impl HistoryReader {
    async fn read_within_memory(&mut self) -> History {
        let feed = Arc::clone(&self.logs.feed);
        let lines = self.progress.limit.saturating_add(self.progress.pending_lines);
        let pairs = (self.sources().count() + 1).min(MAX_CONCURRENT_READS).div_ceil(2);
        let mut wanted = lines.saturating_mul(FIRST_BYTES_PER_LINE * pairs).saturating_add(FIRST_SPARE_BYTES);
        loop {
            self.max_bytes = wanted.min(feed.history_bytes);
            // The reads have their lines beside the merged ones.
            let memory = feed.memory.reserve(self.max_bytes.saturating_mul(2)).await;
            self.started_at = Instant::now();

            let history = match self.blocks() {
                None => {
                    let (reads, mut history) = self.plan_log_reads();
                    self.read(reads, &mut history, true).await;
                    history
                }
                Some(blocks) => self.read_blocks_and_logs(blocks.as_ref()).await,
            };
            if !history.is_too_large || self.max_bytes == feed.history_bytes {
                return History { memory: Some(memory), ..history };
            }
            wanted = wanted.saturating_mul(MEMORY_GROWTH);
        }
    }

    /// Adds the context in the checkpoint to matches that are newest first. The rest of it is live.
    async fn add_context(&self, context: &ContextReader, history: &mut History) {
        let Some(oldest) = history.lines.back().map(|(line, _)| line.timestamp) else { return };
        history.streams = history.lines.iter().map(|(line, _)| context.stream_of(line)).collect();

        let checkpoint = &self.progress.checkpoint;
        let ids: BTreeMap<_, _> = self.sources().map(|(id, key)| ((key.log, &key.tenant), id)).collect();
        let exists = |log, tenant: &TenantId, line: &MatchedLine| match ids.get(&(log, tenant)) {
            _ if line.index >= FIRST_BACKFILL_INDEX => true,
            Some(id) => checkpoint.inner().contains(*id, line),
            None => line.accepted_at < self.origin,
        };
        let page = Page {
            matches: history.lines.make_contiguous(),
            skipped: &[],
            has_earlier_pages: false,
            direction: Direction::Backward,
            range: context.look_back_from(oldest)..=Timestamp::MAX,
            exists: &exists,
        };

        let is_store_down = self.logs.log_set().store_outage() >= STORE_TIMEOUT && !self.resumed;
        let patience = if is_store_down { MIN_READ_TIMEOUT } else { CONTEXT_TIMEOUT };
        let mut lines = match timeout(patience, context.with_context(&page)).await {
            Ok(Ok(found)) => {
                history.lacks_context = !found.warnings.is_empty();
                found.lines
            }
            Ok(Err(_)) | Err(_) => {
                history.lacks_context = true;
                page.without_context()
            }
        };
        lines.sort_by(|(a, _), (b, _)| by_time_and_stream(a, b, Direction::Backward));
        history.lines = lines.into();
    }

    /// Reads lines until a timeout or a store outage. `since` is the start of the reads.
    async fn select_with_timeout(
        &self,
        read: &HistoryRead,
        scope: ReadScope,
        since: Instant,
        max_bytes: usize,
    ) -> Result<SelectedLines, LogError> {
        let HistoryRead { source, as_of, limit, .. } = read;
        let feed = &self.logs.feed;
        let query = feed.context.as_ref().map_or(&feed.query, |context| &context.matches);
        let mut response = source.newest(query, (scope, *as_of), self.progress.start, *limit, max_bytes);
        let (log, end) = (source.reader.log_id(), Instant::now() + READ_TIMEOUT);
        let timed_out = |reason: &str| Err(LogError::Unavailable { log, reason: reason.to_owned() });
        loop {
            let now = Instant::now();
            if now >= end {
                return timed_out("it did not respond in time");
            }
            if let Ok(result) = timeout_at(end.min(now + STORE_POLL_INTERVAL), response.as_mut()).await {
                return result;
            }
            let is_store_down = self.logs.log_set().store_outage() >= STORE_TIMEOUT;
            if is_store_down && !self.resumed && since.elapsed() >= MIN_READ_TIMEOUT {
                return timed_out(STORE_UNRESPONSIVE);
            }
        }
    }

    fn sources(&self) -> impl Iterator<Item = (SourceId, &SourceKey)> {
        self.progress
            .checkpoint
            .source_keys()
            .iter()
            .enumerate()
            .map(|(at, source_key)| (SourceId::new(at), source_key))
    }

    /// Returns `None` if each log of the checkpoint reads its own blocks.
    fn blocks(&self) -> Option<Arc<dyn BlockStore>> {
        let has_ended_log = self.sources().any(|(_, source_key)| self.logs.source(source_key).is_none());
        self.logs.log_set().store().filter(|_store| has_ended_log || self.logs.log_set().queries_read_store())
    }

    fn is_listed(&self, log: LogId) -> bool {
        self.logs.log_set().logs().borrow().iter().any(|reader| reader.log_id() == log)
    }

    /// Returns the sources of the checkpoint that can be read, and a history with the missing ones.
    fn started(&self, has_blocks: bool) -> (Vec<(SourceId, Source)>, History) {
        let (mut started, mut history) = (Vec::new(), History::default());
        // A log that has never answered is not in the checkpoint. When it returns, only its lines
        // since the origin follow.
        for log in self.unavailable.logs().filter(|_| !self.resumed) {
            let reason = self.unavailable.reason(log).map(ToString::to_string);
            history.add_missing(MissingPart::Log(log), reason.unwrap_or_default());
        }
        for (id, source_key) in self.sources() {
            if let Some(reason) = self.unavailable.reason(source_key.log) {
                history.add_missing(MissingPart::Log(source_key.log), reason.to_string());
            } else if let Some(source) = self.logs.source(source_key) {
                started.push((id, source));
            } else if !has_blocks
                || self.progress.checkpoint.emitted_through(id) < self.progress.checkpoint.inner().consumed(id)
            {
                history.add_missing(MissingPart::Log(source_key.log), "no member serves it".to_owned());
            }
        }
        (started, history)
    }

    /// Plans one read per source, for logs that read their own blocks.
    fn plan_log_reads(&self) -> (Vec<HistoryRead>, History) {
        let (started, history) = self.started(false);
        let reads = started.into_iter().map(|(id, source)| self.log_read(id, source, ReadScope::All)).collect();
        (reads, history)
    }

    fn log_read(&self, id: SourceId, source: Source, scope: ReadScope) -> HistoryRead {
        let as_of = self.progress.checkpoint.inner().consumed(id);
        // Lines that the feed held back are live. They must not use up the limit.
        let limit = self.progress.limit.saturating_add(self.progress.pending_lines);
        HistoryRead { id, part: MissingPart::Log(source.reader.log_id()), source, scope, as_of, limit }
    }

    /// Reads blocks up to a boundary of each log, and each log after it.
    async fn read_blocks_and_logs(&self, blocks: &dyn BlockStore) -> History {
        let mut attempts_left = MAX_ATTEMPTS;
        loop {
            attempts_left -= 1;
            let (started, mut history) = self.started(true);
            let logs: BTreeMap<LogId, Arc<dyn LogReader>> =
                started.iter().map(|(_, source)| (source.reader.log_id(), Arc::clone(&source.reader))).collect();
            let states = logs.values().map(|reader| timeout(STATE_TIMEOUT, reader.state(StateRequest::default())));
            let (states, mut boundaries) = tokio::join!(join_all(states), self.unstarted_positions());
            let mut flushed = BTreeMap::new();
            for (log, state) in logs.into_keys().zip(states) {
                match state {
                    Ok(Ok(state)) => {
                        flushed.insert(log, state.flushed_through);
                    }
                    // The lines of an ended log are in blocks, unless an operator has given it up.
                    Ok(Err(_)) if !self.resumed && !self.is_listed(log) => {}
                    Ok(Err(error)) => history.add_missing(MissingPart::Log(log), notice_reason(&error)),
                    Err(_elapsed) => history.add_missing(MissingPart::Log(log), "it did not respond in time".into()),
                }
            }
            // The start of unavailable logs is unknown, so all their lines may be live.
            boundaries.extend(self.unavailable.logs().map(|log| (log, Seq::BEGINNING)));
            // The catalog must include the blocks that these responses refer to.
            let fresh_since = std::time::Instant::now();
            let reads = self.plan_reads(blocks, started, &boundaries, &flushed, fresh_since);
            if self.read(reads, &mut history, attempts_left == 0).await {
                return history;
            }
        }
    }

    /// Returns the history's end in logs that the feed has not started: their position at the
    /// origin.
    async fn unstarted_positions(&self) -> BTreeMap<LogId, Seq> {
        let followed = self.logs.feed.logs();
        let mut listed: BTreeMap<_, _> = followed.iter().map(|reader| (reader.log_id(), Arc::clone(reader))).collect();
        if self.resumed {
            // Only a resumed session reads live lines of logs that its feed does not follow.
            listed.extend(self.logs.logs_since(self.origin));
        }
        let started = |log: LogId| self.sources().any(|(_, source_key)| source_key.log == log);
        let unstarted = listed
            .into_values()
            .filter(|reader| !started(reader.log_id()) && self.unavailable.reason(reader.log_id()).is_none());
        // The additional age ensures that the feed's request for this position never returns an
        // earlier one. That of a catch-up may, if the log is slow.
        let age = self.logs.clock.now().since(self.origin) + 2 * STATE_TIMEOUT;
        let position = |reader: Arc<dyn LogReader>| async move {
            (reader.log_id(), position_at(reader.as_ref(), age, STATE_TIMEOUT).await.unwrap_or_default())
        };
        join_all(unstarted.map(position)).await.into_iter().collect()
    }

    fn plan_reads(
        &self,
        blocks: &dyn BlockStore,
        started: Vec<(SourceId, Source)>,
        unstarted_positions: &BTreeMap<LogId, Seq>,
        flushed: &BTreeMap<LogId, Seq>,
        fresh_since: std::time::Instant,
    ) -> Vec<HistoryRead> {
        let mut sources_by_tenant: BTreeMap<&TenantId, Vec<(SourceId, LogId)>> = BTreeMap::new();
        for (id, source_key) in self.sources() {
            sources_by_tenant.entry(&source_key.tenant).or_default().push((id, source_key.log));
        }
        let (mut log_reads, mut block_reads) = (Vec::new(), Vec::new());
        let mut started: BTreeMap<SourceId, Source> = started.into_iter().collect();
        for (tenant, sources) in sources_by_tenant {
            let mut boundaries = unstarted_positions.clone();
            for (id, log) in &sources {
                let emitted_through = self.progress.checkpoint.emitted_through(*id);
                let boundary = flushed.get(log).map_or(emitted_through, |flushed| emitted_through.min(*flushed));
                boundaries.insert(*log, boundary);
                let Some((source, flushed)) = started.remove(id).zip(flushed.get(log)) else { continue };

                // A log may have trimmed the batches of an old checkpoint, so blocks stand in.
                let after = if self.resumed { *flushed } else { boundary };
                log_reads.push(self.log_read(*id, source, ReadScope::LogOnly { after }));
                if boundary < after.min(self.progress.checkpoint.inner().consumed(*id))
                    && let Some(stored) =
                        self.logs.source_from(tenant, blocks.through([(*log, after)].into(), *log, fresh_since))
                {
                    let read = self.log_read(*id, stored, ReadScope::LogOnly { after: boundary });
                    log_reads.push(HistoryRead { part: MissingPart::Blocks, ..read });
                }
            }
            let Some((id, log)) = sources.first().copied() else { continue };
            let reader = blocks.through(boundaries.into_iter().collect(), log, fresh_since);
            let Some(source) = self.logs.source_from(tenant, reader) else { continue };
            let (part, limit) = (MissingPart::Blocks, self.progress.limit);
            block_reads.push(HistoryRead { id, source, part, scope: ReadScope::All, as_of: Seq::MAX, limit });
        }
        // Lines in logs are newer than those in blocks. Lines of one stream with equal times thus
        // keep their order.
        log_reads.append(&mut block_reads);
        log_reads
    }

    /// Reads the newest lines, newest first. Returns false if a log has trimmed lines after its
    /// boundary and another attempt is allowed.
    async fn read(&self, reads: Vec<HistoryRead>, history: &mut History, is_last: bool) -> bool {
        let HistoryProgress { checkpoint, limit, last_sent, .. } = &self.progress;
        let mut tenant_labels = self.logs.tenant_labels(checkpoint.source_keys().iter());
        let has_several_reads = reads.len() > 1;
        // Concurrent reads share twice the memory of a history.
        let history_bytes = self.max_bytes;
        let read_bytes = history_bytes / reads.len().clamp(2, MAX_CONCURRENT_READS) * 2;
        let answers = reads.into_iter().map(|read| read.run(self, read_bytes));
        // Results are processed in order, so that lines with equal times are ordered by source.
        let mut answers = stream::iter(answers).buffered(MAX_CONCURRENT_READS);
        let mut lines: Vec<(MatchedLine, Bytes)> = Vec::new();
        while let Some((HistoryRead { id, part, scope, .. }, (result, missing_blocks))) = answers.next().await {
            if let Some(reason) = missing_blocks {
                history.add_missing(MissingPart::Blocks, reason);
            }
            let mut selected = match result {
                Ok(selected) => selected,
                Err(LogError::Trimmed { .. }) if !is_last => return false,
                Err(LogError::TooLarge { .. }) => {
                    history.add_too_large(part);
                    continue;
                }
                // The error names a log, but its ingester is not at fault.
                Err(LogError::Unavailable { reason, .. })
                    if part == MissingPart::Blocks || reason == STORE_UNRESPONSIVE =>
                {
                    history.add_missing(part, reason);
                    continue;
                }
                Err(error) => {
                    history.add_missing(part, notice_reason(&error));
                    continue;
                }
            };
            for warning in selected.warnings {
                history.add_missing(part, warning);
            }
            // Blocks answer with the earlier batches of the log too, which another read has.
            if let (MissingPart::Blocks, ReadScope::LogOnly { after }) = (part, scope) {
                selected.lines.retain(|(line, _)| line.seq > after);
            }
            // No feed emits backfill, so it is history even within `delay_for`.
            let is_history =
                |line: &MatchedLine| line.index >= FIRST_BACKFILL_INDEX || checkpoint.inner().contains(id, line);
            let emitted = selected.lines.into_iter().filter(|(line, _)| is_history(line)).take(*limit);
            let new =
                emitted.filter(|(line, _)| last_sent.is_none_or(|last_sent| last_sent.compare(line) != Ordering::Less));
            lines.extend(new.map(|(line, text)| (with_tenant_label(&mut tenant_labels, id, line), text)));
            if has_several_reads {
                lines.sort_by(|(a, _), (b, _)| by_time_and_stream(a, b, Direction::Backward));
                // Lines sent before are the oldest here, so they must not be cut off. A log that
                // was unreadable then may add lines, but does not displace those of others.
                lines.truncate(if last_sent.is_none() { *limit } else { MAX_HISTORY_LINES });
                while memory_of_lines(&lines) > history_bytes {
                    lines.truncate(lines.len() / 2);
                    history.add_too_large(part);
                }
            }
        }
        history.lines = lines.into();
        true
    }
}
