//! Catch-up: reads from the logs the lines of a checkpoint that a client has not received.
//!
//! Invariants:
//! * Of each source exactly the lines in `target` that the client has not received are read. At
//!   most about [`MAX_CHUNK_BYTES`] are held at a time. The source that is furthest behind is read
//!   next.
//! * The position is known after each line ([`CatchUp::resume_point`]): the last batch read per
//!   source, and of the range being sent its end and the last line. A range that is read again has
//!   the same lines in the same order.
//! * Unreadable sources do not delay others. They are retried for [`SOURCE_TIMEOUT`] unless their
//!   log has ended, then read from blocks, then reported as lost with their positions. History
//!   gives up earlier, because live lines follow it; lines that a catch-up gives up are lost for
//!   the client.
//! * Sources that are missing from the feed are read up to the current head of their log. If one is
//!   unreadable, its position is kept for the next attempt, unless this is the last.
//! * Of a log without a reader, only blocks are read. The session reports if it may have had more.
//! * Blocks do not show what they lack. A range that is read from them while the catalog lists a
//!   loss, or before its flush, is reported, and the lines that they have follow.

mod interleave;
mod request;

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use tailwater_model::{Backoff, Seq, SeqRange, Timestamp};
use tailwater_wire::log::{MatchedLine, ReadChunk};
use tokio::time::Instant;

use self::interleave::HeldChunk;
use crate::resume::{PartialRead, ResumePoint};
use crate::tail::checkpoint::SortKey;
use crate::tail::delivered::{Delivered, PortableCheckpoint, SourceKey};
use crate::tail::frame_buffer::FeedSnapshot;
use crate::tail::log_access::LogAccess;
use crate::tail::replay::{ReplayedLines, with_tenant_label};
use crate::tail::sources::SourceId;
use crate::tail::tenant_labels::TenantLabels;

/// Maximum length of matching text held at a time, in bytes.
const MAX_CHUNK_BYTES: usize = 1 << 20;

/// Minimum length of text read from a source at a time, in bytes.
const MIN_SOURCE_BYTES: usize = 64 << 10;

/// Time for which an unreadable source is retried.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(60);

/// Delay before an unreadable source is retried.
const READ_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

/// Reason of losses that a trim caused.
const LOG_TRIMMED: &str = "log_trimmed";

/// Reason of losses in a log that does not answer.
pub(crate) const LOG_AWAY: &str = "log_away";

/// Reason of losses in a log that was given up or has vanished.
pub(crate) const LOG_GONE: &str = "log_gone";

/// A range of lines that cannot be delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LostRange {
    pub(crate) source_key: SourceKey,
    /// Last batch before the range.
    pub(crate) after: Seq,
    /// Last batch of the range, if known.
    pub(crate) through: Option<Seq>,
    /// Number of lines, matching or not. 0: unknown.
    pub(crate) lines: u64,
    pub(crate) reason: &'static str,
}

/// Result of a read.
#[derive(Debug, Default)]
pub(crate) struct CatchUpChunk {
    /// In time order.
    pub(crate) lines: ReplayedLines,
    pub(crate) lost: Vec<LostRange>,
}

impl CatchUpChunk {
    fn has_content(&self) -> bool {
        !self.lines.is_empty() || !self.lost.is_empty()
    }
}

/// See the module documentation.
pub(crate) struct CatchUp {
    delivered: Delivered,
    target: PortableCheckpoint,
    /// State of the feed at `target`. `None`: `target` belongs to another feed.
    snapshot: Option<FeedSnapshot>,
    /// Sources with unread lines.
    sources: Vec<SourceProgress>,
    request: Option<PendingRequest>,
    max_bytes: usize,
    tenant_labels: Option<TenantLabels>,
    /// Range that was read last.
    last_part: Option<ReplayedPart>,
    /// Unreadable sources that the feed does not follow are reported as lost.
    pub(crate) is_last_attempt: bool,
    /// Number of lines read so far.
    pub(crate) lines_found: u64,
    /// Some lines were lost.
    pub(crate) has_losses: bool,
    /// Some lines were lost for another reason than a trim.
    pub(crate) has_unread_logs: bool,
}

/// A range whose lines are being sent.
struct ReplayedPart {
    source_key: SourceKey,
    range: SeqRange,
}

type PendingOutcome = Pin<Box<dyn Future<Output = Result<ReadOutcome, String>> + Send>>;

struct PendingRequest {
    source: usize,
    started_at: Instant,
    answer: PendingOutcome,
}

enum ReadOutcome {
    /// Position of the log at the origin of the tail, and earlier batches that may belong to it.
    Start(Seq, Option<SeqRange>),
    /// Current head of the log.
    Head(Seq),
    /// The start of a range, and that range if it may lack lines.
    Chunk(ReadChunk, Option<SeqRange>),
    /// The source has lines that were read before.
    Held,
}

/// Progress within one source.
struct SourceProgress {
    source_key: SourceKey,
    /// ID in `target`.
    id: SourceId,
    /// ID in `tenant_labels`.
    label_index: SourceId,
    /// IDs in the delivered checkpoints, see [`Delivered::source_ids`].
    source_ids: Vec<(usize, SourceId)>,
    /// Last batch read. `None`: the source starts at the log's position at the origin, which is not
    /// known yet.
    after: Option<Seq>,
    /// Last batch to read. `None`: the current head of the log, which is not known yet.
    through: Option<Seq>,
    /// The feed does not follow the source.
    missing_from_feed: bool,
    /// Last batch that the log has trimmed. Batches up to it are read from blocks.
    trimmed: Seq,
    /// All remaining batches are read from blocks, because the log is unreadable.
    from_blocks: bool,
    /// End of the last range that was reported because blocks may lack lines of it.
    doubted_through: Seq,
    /// Last batch with a matching line.
    last: Seq,
    /// End of a range whose lines up to a key were sent before the tail was resumed.
    resume_after: Option<(Seq, SortKey)>,
    /// Lines of the current range, and the last batch before it.
    lines: Vec<(MatchedLine, Bytes)>,
    part_after: Seq,
    /// Losses within the current range.
    lost: Vec<LostRange>,
    /// Acceptance time of the last batch read.
    read_until: Timestamp,
    held: Option<HeldChunk>,
    failure: Option<Failure>,
    backoff: Backoff,
}

struct Failure {
    since: Instant,
    retry_at: Instant,
}

impl SourceProgress {
    fn new(delivered: &Delivered, source_key: SourceKey, id: SourceId, label_index: usize) -> Self {
        let source_ids = delivered.source_ids(&source_key);
        let after = delivered.delivered_through(&source_ids);
        Self {
            source_key,
            id,
            label_index: SourceId::new(label_index),
            source_ids,
            after,
            through: None,
            missing_from_feed: false,
            trimmed: Seq::BEGINNING,
            from_blocks: false,
            doubted_through: Seq::BEGINNING,
            last: after.unwrap_or_default(),
            resume_after: None,
            lines: Vec::new(),
            lost: Vec::new(),
            part_after: after.unwrap_or_default(),
            read_until: Timestamp::MIN,
            held: None,
            failure: None,
            backoff: READ_BACKOFF,
        }
    }

    fn on_success(&mut self) {
        self.failure = None;
        self.backoff.reset();
    }

    fn start_after(&mut self, before: Seq) {
        self.on_success();
        self.after = Some(before);
        self.last = before;
        self.part_after = before;
    }

    /// Notes for the next chunk that blocks may lack lines of a range.
    fn doubt(&mut self, range: SeqRange) {
        self.doubted_through = range.through;
        self.note_loss(range, LOG_TRIMMED);
    }

    fn note_loss(&mut self, range: SeqRange, reason: &'static str) {
        let source_key = self.source_key.clone();
        let through = Some(range.through).filter(|through| *through != Seq::MAX);
        self.lost.push(LostRange { source_key, after: range.after, through, lines: 0, reason });
    }

    fn is_complete(&self) -> bool {
        matches!((self.after, self.through), (Some(after), Some(through)) if after >= through)
    }

    /// Returns the last batch of which all lines are read or lost.
    fn read_through(&self) -> Seq {
        let after = self.after.unwrap_or_default();
        // Reads from blocks have no known end.
        if after == Seq::MAX { self.last } else { after }
    }
}

impl CatchUp {
    /// Creates a catch-up to the current state of the feed. `with_missing` includes sources that
    /// the feed does not follow. `is_last_attempt` reports the unreadable ones as lost.
    pub(crate) fn to_feed(
        logs: &LogAccess,
        delivered: Delivered,
        snapshot: FeedSnapshot,
        with_missing: bool,
        is_last_attempt: bool,
    ) -> Self {
        let mut target = logs.feed.portable(snapshot.checkpoint.clone());
        let missing = if with_missing { delivered.missing_from_feed(&target, logs) } else { Vec::new() };
        let mut sources = Vec::new();
        for (label_index, source_key) in target.source_keys().iter().enumerate() {
            let id = SourceId::new(label_index);
            let mut progress = SourceProgress::new(&delivered, source_key.clone(), id, label_index);
            progress.through = Some(target.inner().consumed(id));
            if progress.after.is_none() && delivered.origin == logs.feed.opened() {
                // The client has received all other lines of this feed, so it starts where the
                // source does.
                progress.after = Some(target.inner().start.seq(id));
            }
            sources.push(progress);
        }
        for source_key in missing {
            let mut progress = SourceProgress::new(
                &delivered,
                source_key.clone(),
                SourceId::new(target.source_keys().len()),
                sources.len(),
            );
            progress.missing_from_feed = true;
            if logs.source(&source_key).is_none() {
                if logs.log_set.catch_up_blocks().is_none() {
                    continue;
                }
                progress.from_blocks = true;
                progress.through = Some(logs.end_in_blocks(source_key.log));
            }
            // The end of the source is set once it has been read.
            progress.id = target.add(source_key, Seq::MAX);
            sources.push(progress);
        }
        Self { is_last_attempt, ..Self::new(logs, delivered, target, Some(snapshot), sources) }
    }

    /// Continues the catch-up of an earlier session.
    pub(crate) fn resumed(
        logs: &LogAccess,
        delivered: Delivered,
        target: PortableCheckpoint,
        unfinished: Vec<(SourceKey, Option<Seq>)>,
        last_part: Option<&PartialRead>,
    ) -> Self {
        let sources = unfinished.into_iter().enumerate().filter_map(|(label_index, (source_key, after))| {
            let id = target.source_id(&source_key)?;
            let mut progress = SourceProgress::new(&delivered, source_key, id, label_index);
            (progress.after, progress.last, progress.part_after) =
                (after, after.unwrap_or_default(), after.unwrap_or_default());
            let through = target.inner().consumed(id);
            progress.missing_from_feed = through == Seq::MAX;
            progress.through = Some(through).filter(|_| !progress.missing_from_feed);
            progress.resume_after = last_part
                .filter(|last_part| last_part.source_key == progress.source_key)
                .map(|last_part| (last_part.through, last_part.last));
            Some(progress)
        });
        let sources = sources.collect();
        Self::new(logs, delivered, target, None, sources)
    }

    fn new(
        logs: &LogAccess,
        delivered: Delivered,
        target: PortableCheckpoint,
        snapshot: Option<FeedSnapshot>,
        sources: Vec<SourceProgress>,
    ) -> Self {
        Self {
            max_bytes: (MAX_CHUNK_BYTES / sources.len().max(1)).max(MIN_SOURCE_BYTES),
            tenant_labels: logs.tenant_labels(sources.iter().map(|progress| &progress.source_key)),
            delivered,
            target,
            snapshot,
            sources,
            request: None,
            last_part: None,
            is_last_attempt: false,
            lines_found: 0,
            has_losses: false,
            has_unread_logs: false,
        }
    }

    /// Returns the delivered lines, the target and the state of the feed, once everything has been
    /// read.
    pub(crate) fn into_parts(self) -> (Delivered, PortableCheckpoint, Option<FeedSnapshot>) {
        (self.delivered, self.target, self.snapshot)
    }

    /// Returns the position after `last_sent`, a line of the range read last. `None`: after the
    /// whole range.
    pub(crate) fn resume_point(&self, last_sent: Option<&MatchedLine>) -> ResumePoint {
        let replaying = self.last_part.as_ref().zip(last_sent);
        let unfinished = self.sources.iter().filter_map(|progress| {
            let replaying = replaying.filter(|(last_part, _)| last_part.source_key == progress.source_key);
            let after = replaying.map_or_else(
                || progress.after.map(|_| progress.read_through()),
                |(last_part, _)| Some(last_part.range.after),
            );
            (replaying.is_some() || progress.missing_from_feed || !progress.is_complete())
                .then(|| (progress.source_key.clone(), after))
        });
        let last_part = replaying.map(|(last_part, line)| {
            let last = SortKey::new(SourceId::new(0), line);
            PartialRead { source_key: last_part.source_key.clone(), through: last_part.range.through, last }
        });
        ResumePoint::CatchUp {
            checkpoints: self.delivered.checkpoints.clone(),
            target: self.target.clone(),
            unfinished: unfinished.collect(),
            partial: last_part,
        }
    }

    /// Reads the next lines. Returns `None` when everything has been read. Cancel-safe.
    pub(crate) async fn read(&mut self, logs: &LogAccess) -> Option<CatchUpChunk> {
        loop {
            if self.request.is_none() && !self.request_next(logs).await {
                return None;
            }
            // A request that was cancelled is awaited again.
            let Some(PendingRequest { source, started_at, answer }) = &mut self.request else { continue };
            let (index, started_at, outcome) = (*source, *started_at, answer.as_mut().await);
            self.request = None;
            let chunk = match outcome {
                Ok(ReadOutcome::Start(before, doubtful)) => self.on_start(index, before, doubtful),
                Ok(ReadOutcome::Head(head)) => {
                    self.on_head(index, head);
                    None
                }
                Ok(ReadOutcome::Chunk(chunk, doubtful)) => {
                    if let Some(range) = doubtful {
                        self.sources.get_mut(index)?.doubt(range);
                    }
                    self.interleave(logs, index, started_at, chunk)
                }
                Ok(ReadOutcome::Held) => self.release(logs, index, started_at),
                Err(reason) => self.on_failure(logs, index, started_at, &reason),
            };
            if let Some(chunk) = chunk {
                self.has_losses |= !chunk.lost.is_empty();
                self.has_unread_logs |= chunk.lost.iter().any(|lost| lost.reason != LOG_TRIMMED);
                return Some(chunk);
            }
        }
    }

    /// Requests more lines of the source that is furthest behind. Returns false if none is left.
    async fn request_next(&mut self, logs: &LogAccess) -> bool {
        let (target, missing_id) =
            (&mut self.target, |progress: &SourceProgress| progress.missing_from_feed.then_some(progress.id));
        self.sources.retain(|progress| {
            if let (true, Some(id)) = (progress.is_complete(), missing_id(progress)) {
                target.set(id, progress.read_through());
            }
            !progress.is_complete()
        });
        loop {
            let now = Instant::now();
            let ready =
                |progress: &SourceProgress| progress.failure.as_ref().is_none_or(|failure| failure.retry_at <= now);
            // A token has room for one range that is partly sent, so that one is finished first.
            let has_partial = self.sources.iter().any(|progress| progress.resume_after.is_some());
            let is_due = |progress: &SourceProgress| !has_partial || progress.resume_after.is_some();
            let next = self.sources.iter().enumerate().filter(|(_, progress)| is_due(progress) && ready(progress));
            if let Some((index, progress)) = next.min_by_key(|(_, progress)| progress.read_until) {
                let answer = progress.request(logs, self.delivered.origin, self.max_bytes);
                self.request = Some(PendingRequest { source: index, started_at: now, answer });
                return true;
            }
            let due = self.sources.iter().filter(|progress| is_due(progress));
            let retry_at = due.filter_map(|progress| progress.failure.as_ref().map(|f| f.retry_at)).min();
            let Some(retry_at) = retry_at else { return false };
            tokio::time::sleep_until(retry_at).await;
        }
    }

    fn on_start(&mut self, index: usize, before: Seq, doubtful: Option<SeqRange>) -> Option<CatchUpChunk> {
        let progress = self.sources.get_mut(index)?;
        progress.start_after(before);
        progress.doubt(doubtful?);
        Some(self.take_chunk(index, Vec::new()))
    }

    fn on_head(&mut self, index: usize, head: Seq) {
        let Some(progress) = self.sources.get_mut(index) else { return };
        progress.on_success();
        progress.through = Some(head);
    }

    fn on_chunk(
        &mut self,
        logs: &LogAccess,
        index: usize,
        started_at: Instant,
        chunk: &ReadChunk,
    ) -> Option<CatchUpChunk> {
        let progress = self.sources.get_mut(index)?;
        let (after, through) = (progress.after?, progress.through?);
        let from_blocks = progress.from_blocks || progress.trimmed > after;
        if let Some(gap) = &chunk.gap {
            if !from_blocks && logs.log_set.catch_up_blocks().is_some() {
                progress.trimmed = gap.range.through.min(through);
                return None;
            }
            let (source_key, lines) = (progress.source_key.clone(), gap.lines);
            let (after, end) = (gap.range.after, Some(gap.range.through));
            progress.lost.push(LostRange { source_key, after, through: end, lines, reason: LOG_TRIMMED });
            if progress.lines.is_empty() {
                progress.part_after = gap.range.through.min(through);
            }
        }
        if chunk.through <= after && progress.from_blocks {
            // Blocks have no more lines.
            progress.after = Some(through);
        } else if chunk.through <= after {
            return self.on_failure(logs, index, started_at, "its response makes no progress");
        } else {
            progress.after = Some(chunk.through.min(through));
        }
        progress.on_success();
        progress.read_until = chunk.batch.watermark;
        let batch = &chunk.batch;
        for line in &batch.lines {
            progress.last = progress.last.max(line.seq);
            if !self.delivered.contains(&progress.source_ids, line) && self.target.inner().contains(progress.id, line) {
                progress.lines.push((
                    with_tenant_label(&mut self.tenant_labels, progress.label_index, line.clone()),
                    batch.line(line),
                ));
            }
        }
        // A source that the feed does not follow keeps its position until the last attempt.
        let is_final = !progress.missing_from_feed || (self.is_last_attempt && logs.is_open(&progress.source_key));
        let may_lack_end = progress.from_blocks && is_final && progress.last < through;
        if may_lack_end && progress.is_complete() && !logs.is_in_blocks(&progress.source_key, through) {
            progress.note_loss(SeqRange::new(progress.last, through), LOG_AWAY);
        }
        let has_whole_part =
            progress.resume_after.is_none_or(|(end, _)| progress.after >= Some(end) || progress.is_complete());
        if !has_whole_part {
            return None;
        }
        Some(self.take_chunk(index, Vec::new())).filter(CatchUpChunk::has_content)
    }

    /// Returns the lines and losses of the current range and starts the next one.
    fn take_chunk(&mut self, index: usize, more: Vec<LostRange>) -> CatchUpChunk {
        let Some(progress) = self.sources.get_mut(index) else { return CatchUpChunk::default() };
        let key = |line: &MatchedLine| SortKey::new(SourceId::new(0), line);
        let (mut lines, mut lost) = (std::mem::take(&mut progress.lines), std::mem::take(&mut progress.lost));
        lost.extend(more);
        lines.sort_by_key(|(line, _)| key(line));
        if let Some((end, last)) = progress.resume_after {
            lines.retain(|(line, _)| line.seq > end || key(line) > last);
            progress.resume_after = progress.resume_after.filter(|_| progress.after < Some(end));
        }
        let through = progress.after.unwrap_or_default();
        let after = std::mem::replace(&mut progress.part_after, through);
        self.last_part = (!lines.is_empty())
            .then(|| ReplayedPart { source_key: progress.source_key.clone(), range: SeqRange::new(after, through) });
        self.lines_found += lines.len() as u64;
        CatchUpChunk { lines: lines.into(), lost }
    }

    /// Handles a failed request: retries it, switches to blocks, or gives the source up.
    fn on_failure(
        &mut self,
        logs: &LogAccess,
        index: usize,
        started_at: Instant,
        reason: &str,
    ) -> Option<CatchUpChunk> {
        let progress = self.sources.get_mut(index)?;
        let now = Instant::now();
        let since = progress.failure.as_ref().map_or(now, |failure| failure.since);
        let has_read_log = !progress.from_blocks && progress.after.is_none_or(|after| progress.trimmed <= after);
        let may_recover = !(has_read_log && logs.has_ended(progress.source_key.log));
        // A source that the feed does not follow can wait for a later attempt once it has a start.
        let can_postpone = progress.missing_from_feed && progress.after.is_some();
        // The client may have paused, so the timeout applies to the start of the attempt.
        if started_at < since + SOURCE_TIMEOUT && may_recover && !can_postpone {
            progress.failure = Some(Failure { since, retry_at: now + progress.backoff.next_delay() });
            return None;
        }
        progress.on_success();
        let source_key = progress.source_key.clone();
        let listed = logs.source(&source_key).is_some();
        let Some(after) = progress.after else {
            tracing::warn!(log = %source_key.log, reason, "a resumed tail continues without part of a WAL");
            let through = (!progress.missing_from_feed).then(|| self.target.inner().start.seq(progress.id));
            progress.start_after(through.unwrap_or_default());
            progress.through.get_or_insert_default();
            let lost = LostRange { source_key, after: Seq::BEGINNING, through, lines: 0, reason: LOG_AWAY };
            return Some(CatchUpChunk { lost: vec![lost], ..CatchUpChunk::default() });
        };
        if progress.trimmed > after && !progress.from_blocks {
            // The log has trimmed these batches, and blocks are unreadable.
            let through = std::mem::take(&mut progress.trimmed);
            progress.after = Some(through);
            let lost = LostRange { source_key, after, through: Some(through), lines: 0, reason: LOG_TRIMMED };
            return Some(self.take_chunk(index, vec![lost]));
        }
        let can_wait = progress.missing_from_feed && !self.is_last_attempt;
        if !progress.from_blocks && logs.log_set.catch_up_blocks().is_some() && !(can_wait && listed) {
            progress.from_blocks = true;
            progress.through.get_or_insert(logs.end_in_blocks(source_key.log));
            return None;
        }
        let end = progress.through.filter(|through| *through != Seq::MAX);
        if progress.missing_from_feed {
            // The next attempt continues after the last batch read.
            self.target.set(progress.id, progress.read_through());
        }
        progress.through = Some(after);
        if can_wait {
            return Some(self.take_chunk(index, Vec::new())).filter(CatchUpChunk::has_content);
        }
        tracing::warn!(log = %source_key.log, reason, after = after.get(), "a tail continues without part of a WAL");
        let lost =
            LostRange { source_key, after, through: end, lines: 0, reason: if listed { LOG_AWAY } else { LOG_GONE } };
        Some(self.take_chunk(index, vec![lost]))
    }
}
