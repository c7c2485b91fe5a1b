//! Reads the next lines after a mark from one log, with a cursor for each tenant.
//!
//! Invariants:
//! * A read ends at the head that the log had when it began, or earlier with at least one line.
//!   A long scan without a line ends earlier too, but has moved the position.
//! * A failed read moves nothing, so the next request repeats it. Only the gaps of the cursors are
//!   passed unread, and they are in [`LogPart::gaps`].
//! * Neither logs nor blocks return backfill for a read by position.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use tailwater_model::spans::Spans;
use tailwater_model::{LogId, Seq, SeqRange, Timestamp};
use tailwater_wire::log::{BackfillSpan, GapCause, MatchedLine, Moment, ReadChunk};
use tokio::time::Instant;

use super::Search;
use super::survey::{Holder, Survey};
use super::token::{Mark, Position};
use crate::cursor::{
    Begin, CLOCK_MARGIN, Chunk, Cursor, CursorLimits, Gap, Knowledge, LogSource, Start, StartTime, Step, Tier,
    UNCONFIRMED, usable_origin,
};
use crate::tail::feed::FeedTenant;
use crate::tail::sources::SourceId;

/// Time after which a scan without a line returns its progress, which a timeout would lose.
pub(super) const MAX_SCAN_TIME: Duration = Duration::from_secs(3);

/// A matching line of one of the search's tenants.
pub(super) struct FoundLine {
    /// Index of the tenant in [`Search::tenants`].
    pub(super) source: SourceId,
    pub(super) line: MatchedLine,
    pub(super) text: Bytes,
    /// True if a stage of the querier has dropped it. A page still passes it in its turn.
    pub(super) is_dropped: bool,
}

/// The result of reading one log.
pub(super) struct LogPart {
    /// In the order of the log. The stage `new` also gets the part of a batch before `start`.
    pub(super) lines: VecDeque<FoundLine>,
    pub(super) start: Position,
    /// The position after these lines.
    pub(super) end: Position,
    /// The read has ended before the head.
    pub(super) has_more: bool,
    pub(super) gaps: Vec<Gap>,
    /// See [`super::Arrivals::backfill`].
    pub(super) backfill: Option<BackfillSpan>,
    /// The timestamps of all backfill that was passed.
    pub(super) backfill_times: Spans,
    /// The acceptance time of the line before which the part is [held](Self::hold_before).
    pub(super) held_since: Option<Timestamp>,
    /// Reasons why the head may be too low.
    pub(super) warnings: Vec<String>,
}

impl LogPart {
    /// Ends the part before its first line that must wait, and returns that line.
    pub(super) fn hold_before(&mut self, must_wait: impl Fn(&MatchedLine) -> bool) -> Option<MatchedLine> {
        let index = self.lines.iter().position(|found| !found.is_dropped && must_wait(&found.line))?;
        let first = self.lines.drain(index..).next()?.line;
        self.end = Position::before(&first);
        self.has_more = false;
        self.held_since = Some(first.accepted_at);
        Some(first)
    }
}

/// The start of a log that the mark does not name.
struct Estimate {
    /// A batch before all matching lines since the origin. `None`: an ended log has none.
    after: Option<Seq>,
    gaps: Vec<Gap>,
}

/// Some batches of one tenant.
struct TenantChunk {
    chunk: Chunk,
    gaps: Vec<Gap>,
}

/// One read of one log.
pub(super) struct LogRead<'a> {
    pub(super) search: &'a Search<'a>,
    pub(super) survey: &'a Survey<'a>,
    pub(super) mark: &'a Mark,
    pub(super) log: LogId,
    /// Length of the text after which the chunk of a tenant ends.
    pub(super) max_bytes: usize,
}

impl LogRead<'_> {
    /// Returns `None` for an ended log without a place or a line, if the mark has no room for it.
    /// Each later read then searches its blocks again.
    ///
    /// # Errors
    /// The reason why the log cannot be read now.
    pub(super) async fn run(&self) -> Result<Option<LogPart>, String> {
        let timeout = self.search.querier.strictest_timeout(self.search.views.tenants());
        let scan_until = Instant::now() + MAX_SCAN_TIME.min(timeout / 2);

        let mut warnings = Vec::new();
        let mut earliest = self.earliest();
        let holder = self.survey.holder(self.log);
        let head = match holder {
            Holder::Listed(reader) => {
                let state = self.survey.state(reader.as_ref()).await?.into_value(&mut warnings);
                if state.is_unconfirmed {
                    let name = self.survey.name(self.log);
                    warnings.push(format!("the answer is partial: {name} may lack lines: {UNCONFIRMED}"));
                }
                if state.watermark > Timestamp::MIN {
                    earliest = self.earliest_by(state.watermark);
                }
                state.head
            }
            Holder::Flushed(head) => head,
            Holder::Abandoned => Seq::MAX,
            Holder::Unknown => return Err("this member does not know it".to_owned()),
        };

        let is_abandoned = matches!(holder, Holder::Abandoned);
        let mut gaps = Vec::new();
        let start = if let Some(position) = self.mark.position(self.log) {
            position
        } else {
            let estimate = self.estimate_start(&holder, head).await?;
            gaps = estimate.gaps;
            match estimate.after {
                Some(after) => Position { after, index: 0, is_estimated: true },
                None if is_abandoned => {
                    gaps.push(self.gap(SeqRange::ALL, GapCause::Unreachable));
                    Position::after(head)
                }
                None if gaps.is_empty() && !self.survey.has_room_for_places() => return Ok(None),
                None => Position::after(head),
            }
        };
        if is_abandoned && start.after < head {
            gaps.push(self.gap(SeqRange::new(start.after, head), GapCause::Unreachable));
        }

        let mut part = LogPart {
            lines: VecDeque::new(),
            start,
            end: start,
            has_more: false,
            gaps,
            backfill: None,
            backfill_times: Spans::default(),
            held_since: None,
            warnings,
        };
        while part.lines.is_empty() && part.end.after < head {
            self.read_on(&holder, &mut part, head, earliest).await?;
            if Instant::now() >= scan_until {
                break;
            }
        }

        part.has_more = part.end.after < head;
        part.end.is_estimated &= part.has_more;
        Ok(Some(part))
    }

    fn gap(&self, range: SeqRange, cause: GapCause) -> Gap {
        Gap { log: self.log, range, cause, lines: None }
    }

    /// The earliest acceptance time of lines after the mark, in a log that it does not name.
    fn earliest(&self) -> Timestamp {
        self.origin().saturating_sub(CLOCK_MARGIN)
    }

    /// Like [`Self::earliest`], for a log whose clock has just shown a time, and may be far behind.
    /// A stalled append holds that time back too, so some lines from before the mark may count.
    fn earliest_by(&self, log_time: Timestamp) -> Timestamp {
        let age = self.search.querier.clock().now().since(self.earliest());
        self.earliest().min(log_time.saturating_sub(age))
    }

    fn origin(&self) -> Timestamp {
        usable_origin(self.mark.origin, self.survey.taken_at)
    }

    async fn estimate_start(&self, holder: &Holder<'_>, head: Seq) -> Result<Estimate, String> {
        let mut estimates = Vec::new();
        for tenant in &self.search.tenants {
            estimates.push(self.estimate_start_of(tenant, holder, head));
        }
        let estimates = try_join_all(estimates).await?;

        let after = estimates.iter().filter_map(|estimate| estimate.after).min();
        Ok(Estimate { after, gaps: estimates.into_iter().flat_map(|estimate| estimate.gaps).collect() })
    }

    async fn estimate_start_of(&self, tenant: &FeedTenant, holder: &Holder<'_>, head: Seq) -> Result<Estimate, String> {
        let is_listed = matches!(holder, Holder::Listed(_));
        if head == Seq::BEGINNING {
            return Ok(Estimate { after: is_listed.then_some(head), gaps: Vec::new() });
        }

        // Lines before the mark are left out by their times, so too early a start does no harm.
        let time = StartTime::new(self.origin(), self.search.querier.clock().now().since(self.earliest()));
        let start = Box::pin(self.source(tenant, holder).find_start_or_earlier(time)).await;
        let Start { after, may_have_lines, gaps } = start.map_err(|wait| wait.reason.to_string())?;
        Ok(Estimate { after: (is_listed || may_have_lines).then_some(after), gaps })
    }

    fn source(&self, tenant: &FeedTenant, holder: &Holder<'_>) -> LogSource {
        let reader = if let Holder::Listed(reader) = holder { Some(Arc::clone(reader)) } else { None };
        self.search.querier.tiers().select(&self.search.query, tenant).in_log(self.log, reader)
    }

    /// Reads one chunk of each tenant, and keeps the batches that all of them cover. After an
    /// estimated position, it begins with the first line that was accepted since `earliest`.
    async fn read_on(
        &self,
        holder: &Holder<'_>,
        part: &mut LogPart,
        head: Seq,
        earliest: Timestamp,
    ) -> Result<(), String> {
        let start = part.end;
        let begin = Begin::After(start.after, Moment { by_log: earliest, by_reader: self.earliest() });

        let mut reads = Vec::new();
        for tenant in &self.search.tenants {
            reads.push(self.read_tenant(holder, tenant, begin, head));
        }
        let chunks = try_join_all(reads).await?;

        let through = chunks.iter().map(|read| read.chunk.batch.through).fold(head, Seq::min);
        if through <= start.after {
            return Err("its response makes no progress".to_owned());
        }

        // A clock may have been set back, so the times after the first matching line do not matter.
        let lines = chunks.iter().flat_map(|read| &read.chunk.batch.lines).filter(|line| line.seq <= through);
        let first_batch =
            lines.filter(|line| !start.is_estimated || line.accepted_at >= earliest).map(|line| line.seq).min();
        let is_after_mark = |line: &MatchedLine| {
            (start.precedes(line) || self.search.new.is_some()) && first_batch.is_some_and(|first| line.seq >= first)
        };
        for (index, TenantChunk { chunk, gaps }) in chunks.iter().enumerate() {
            part.gaps.extend(gaps);
            part.backfill = part.backfill.take().or_else(|| chunk.backfill.spans().first().cloned());
            let backfill = chunk.backfill.spans().iter().map(|span| (span.first.nanos(), span.last.nanos()));
            part.backfill_times = part.backfill_times.union(&backfill.collect());
            for line in chunk.batch.lines.iter().filter(|line| line.seq <= through && is_after_mark(line)) {
                let text = chunk.batch.line(line);
                part.lines.push_back(FoundLine {
                    source: SourceId::new(index),
                    line: line.clone(),
                    text,
                    is_dropped: false,
                });
            }
        }

        part.lines.make_contiguous().sort_by_key(|found| (found.line.seq, found.line.index));
        part.end = Position { after: through, index: 0, is_estimated: start.is_estimated && first_batch.is_none() };
        Ok(())
    }

    /// Reads the next chunk of a tenant. The page has a deadline, so a failure is not retried.
    async fn read_tenant(
        &self,
        holder: &Holder<'_>,
        tenant: &FeedTenant,
        begin: Begin,
        head: Seq,
    ) -> Result<TenantChunk, String> {
        let log_timeout = self.search.querier.strictest_timeout(self.search.views.tenants());
        let limits = CursorLimits { chunk_bytes: self.max_bytes, read_ahead_bytes: 0, log_timeout };
        let mut cursor = Cursor::open(self.source(tenant, holder), begin, head, Knowledge::Nothing, limits);

        let mut gaps = Vec::new();
        loop {
            match cursor.next().await {
                Step::Lines(chunk) => return self.without_deleted(tenant, TenantChunk { chunk, gaps }).await,
                Step::Gap(gap) if gap.cause == GapCause::Unreachable && !matches!(holder, Holder::Abandoned) => {
                    return Err("no member serves it".to_owned());
                }
                Step::Gap(gap) => gaps.push(gap),
                Step::Wait(wait) if wait.is_pending => {}
                Step::Wait(wait) => return Err(wait.reason.to_string()),
                Step::End => {
                    let ReadChunk { batch, backfill, .. } = ReadChunk::empty(head);
                    return Ok(TenantChunk { chunk: Chunk { batch, backfill, tier: Tier::Blocks }, gaps });
                }
            }
        }
    }

    /// Withholds the lines that a delete request may cover, which a log still returns. The query
    /// may have changed their text and labels, so only their times can tell.
    async fn without_deleted(&self, tenant: &FeedTenant, mut read: TenantChunk) -> Result<TenantChunk, String> {
        let lines = &mut read.chunk.batch.lines;
        let may_have_deleted = read.chunk.tier == Tier::Log && !lines.is_empty();
        let blocks = self.search.querier.log_set().store();
        let Some(blocks) = blocks.filter(|_blocks| may_have_deleted) else { return Ok(read) };

        let mut requests = blocks.delete_requests(tenant.view.tenant()).await?;
        requests.retain(|request| request.query.matchers().may_overlap(self.search.query.matchers()));
        let withheld = lines.extract_if(.., |line| {
            requests.iter().any(|request| {
                request.concerns(line.accepted_at) && (request.first..=request.last).contains(&line.timestamp)
            })
        });
        let batches: BTreeSet<_> = withheld.map(|line| line.seq).collect();
        if let (Some(first), Some(last)) = (batches.first(), batches.last()) {
            read.gaps.push(self.gap(SeqRange::new(first.previous(), *last), GapCause::Deleted));
        }
        Ok(read)
    }
}
