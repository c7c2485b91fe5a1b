//! Reads the next lines after a mark from one log, and from blocks where the log has trimmed them.
//!
//! Invariants:
//! * A read ends at the head that the log had when it began, or earlier with at least one line.
//!   A long scan without a line ends earlier too, but has moved the position.
//! * A failed read moves nothing, so the next request repeats it. Only batches that nobody has are
//!   passed, and they set [`LogPart::has_losses`].
//! * Neither logs nor blocks return backfill for a read by position.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use tailwater_model::{LogId, Seq, SeqRange, Timestamp};
use tailwater_wire::log::{BackfillSpan, Gap, LogReader, MatchedLine, ReadChunk};
use tokio::time::Instant;

use super::Search;
use super::survey::{Holder, Survey};
use super::token::{Mark, Position};
use crate::tail::feed::FeedTenant;
use crate::tail::log_access::{blocks_of, may_lack};
use crate::tail::sources::{Source, SourceId};
use crate::tail::unnamed_logs::{CLOCK_MARGIN, FoundStart, StartSearch};

/// Time after which a scan without a line returns its progress, which a timeout would lose.
pub(super) const MAX_SCAN_TIME: Duration = Duration::from_secs(3);

/// A matching line of one of the search's tenants.
pub(super) struct FoundLine {
    /// Index of the tenant in [`Search::tenants`].
    pub(super) source: SourceId,
    pub(super) line: MatchedLine,
    pub(super) text: Bytes,
    /// True if the stage `new` has dropped it. A page still passes it in its turn.
    pub(super) is_dropped: bool,
}

/// The result of reading one log.
pub(super) struct LogPart {
    /// In the order of the log. The stage `new` also gets the part of a batch before `start`.
    pub(super) lines: Vec<FoundLine>,
    pub(super) start: Position,
    /// The position after these lines.
    pub(super) end: Position,
    /// The read has ended before the head.
    pub(super) has_more: bool,
    pub(super) has_losses: bool,
    /// See [`super::Arrivals::backfill`].
    pub(super) backfill: Option<BackfillSpan>,
    /// Reasons why the head may be too low.
    pub(super) warnings: Vec<String>,
}

/// The start of a log that the mark does not name.
struct Estimate {
    /// A batch before all matching lines since the origin. `None`: an ended log has none.
    after: Option<Seq>,
    has_losses: bool,
}

/// Some batches of one tenant.
struct TenantChunk {
    chunk: ReadChunk,
    has_losses: bool,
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
    /// Returns `None` for an ended log without a place or a line, which a mark need not name.
    ///
    /// # Errors
    /// The reason why the log cannot be read now.
    pub(super) async fn run(&self) -> Result<Option<LogPart>, String> {
        let timeout = self.search.querier.strictest_timeout(self.search.views.tenants());
        let scan_until = Instant::now() + MAX_SCAN_TIME.min(timeout / 2);

        let mut warnings = Vec::new();
        let holder = self.survey.holder(self.log);
        let head = match holder {
            Holder::Listed(reader) => self.survey.state(reader.as_ref()).await?.into_value(&mut warnings).head,
            Holder::Flushed(head) => head,
            Holder::Abandoned => Seq::MAX,
            Holder::Unknown => return Err("this member does not know it".to_owned()),
        };

        let mut has_losses = matches!(holder, Holder::Abandoned);
        let start = if let Some(position) = self.mark.position(self.log) {
            position
        } else {
            let estimate = self.estimate_start(&holder, head).await?;
            has_losses |= estimate.has_losses;
            match estimate.after {
                Some(after) => Position { after, index: 0, is_estimated: true },
                None if has_losses => Position::after(head),
                None => return Ok(None),
            }
        };

        let mut part =
            LogPart { lines: Vec::new(), start, end: start, has_more: false, has_losses, backfill: None, warnings };
        while part.lines.is_empty() && part.end.after < head {
            self.read_on(&holder, &mut part, head).await?;
            if Instant::now() >= scan_until {
                break;
            }
        }

        part.has_more = part.end.after < head;
        part.end.is_estimated &= part.has_more;
        Ok(Some(part))
    }

    /// The earliest acceptance time of lines after the mark, in a log that it does not name.
    fn earliest(&self) -> Timestamp {
        self.mark.origin.saturating_sub(CLOCK_MARGIN)
    }

    async fn estimate_start(&self, holder: &Holder<'_>, head: Seq) -> Result<Estimate, String> {
        let mut estimates = Vec::new();
        for tenant in &self.search.tenants {
            estimates.push(self.estimate_start_of(tenant, holder, head));
        }
        let estimates = try_join_all(estimates).await?;

        let after = estimates.iter().filter_map(|estimate| estimate.after).min();
        Ok(Estimate { after, has_losses: estimates.iter().any(|estimate| estimate.has_losses) })
    }

    async fn estimate_start_of(&self, tenant: &FeedTenant, holder: &Holder<'_>, head: Seq) -> Result<Estimate, String> {
        let log_set = self.search.querier.log_set();
        let search = StartSearch { log_set, query: &self.search.query, tenant };
        let age = self.search.querier.clock().now().since(self.earliest());

        let Holder::Listed(reader) = holder else {
            let stored = log_set.batches_since(tenant.view.tenant(), self.earliest()).await?;
            let after = search.before_first_line(self.log, &stored, self.earliest()).await?;
            return Ok(Estimate { after, has_losses: self.may_have_skipped(tenant, after.unwrap_or(head)).await? });
        };
        if head == Seq::BEGINNING {
            return Ok(Estimate { after: Some(head), has_losses: false });
        }

        let FoundStart { after, is_from_blocks } = search.position(reader.as_ref(), age).await?;
        Ok(Estimate { after: Some(after), has_losses: is_from_blocks && self.may_have_skipped(tenant, after).await? })
    }

    /// Returns true if lines after the mark may be missing before a start that blocks gave.
    async fn may_have_skipped(&self, tenant: &FeedTenant, start: Seq) -> Result<bool, String> {
        let log_set = self.search.querier.log_set();
        let skipped = SeqRange::new(Seq::BEGINNING, start);
        let has_loss = !skipped.is_empty() && log_set.has_open_loss(tenant.view.tenant(), self.log, skipped).await?;
        Ok(has_loss || self.may_have_removed(tenant).await?)
    }

    /// Reads one chunk of each tenant, and keeps the batches that all of them cover.
    async fn read_on(&self, holder: &Holder<'_>, part: &mut LogPart, head: Seq) -> Result<(), String> {
        let start = part.end;
        let range = SeqRange::new(start.after, head);

        let mut reads = Vec::new();
        for tenant in &self.search.tenants {
            reads.push(self.read_tenant(holder, tenant, range));
        }
        let chunks = try_join_all(reads).await?;

        let through = chunks.iter().map(|read| read.chunk.through).fold(head, Seq::min);
        if through <= start.after {
            return Err("its response makes no progress".to_owned());
        }

        let is_after_mark = |line: &MatchedLine| {
            (start.precedes(line) || self.search.new.is_some())
                && (!start.is_estimated || line.accepted_at >= self.earliest())
        };
        for (index, TenantChunk { chunk, has_losses }) in chunks.iter().enumerate() {
            part.has_losses |= has_losses;
            part.backfill = part.backfill.take().or_else(|| chunk.backfill.spans().first().cloned());
            for line in chunk.batch.lines.iter().filter(|line| line.seq <= through && is_after_mark(line)) {
                let text = chunk.batch.line(line);
                part.lines.push(FoundLine {
                    source: SourceId::new(index),
                    line: line.clone(),
                    text,
                    is_dropped: false,
                });
            }
        }

        part.lines.sort_by_key(|found| (found.line.seq, found.line.index));
        part.end = Position { after: through, index: 0, ..start };
        Ok(())
    }

    async fn read_tenant(
        &self,
        holder: &Holder<'_>,
        tenant: &FeedTenant,
        range: SeqRange,
    ) -> Result<TenantChunk, String> {
        let Holder::Listed(reader) = holder else { return self.read_blocks(tenant, range).await };

        let chunk = self.read_chunk(Arc::clone(reader), tenant, range).await?;
        let read = match chunk.gap {
            Some(gap) if self.is_flushed(reader.as_ref(), gap).await? => {
                return self
                    .read_blocks(tenant, SeqRange::new(range.after, gap.range.through.min(range.through)))
                    .await;
            }
            Some(_) => TenantChunk { chunk, has_losses: true },
            None if self.survey.has_ended(self.log) => self.checked(tenant, range.after, chunk).await?,
            None => TenantChunk { chunk, has_losses: false },
        };
        self.without_deleted(tenant, read).await
    }

    /// Withholds the lines that a delete request may cover, which a log still returns. The query
    /// may have changed their text and labels, so only their times can tell.
    async fn without_deleted(&self, tenant: &FeedTenant, mut read: TenantChunk) -> Result<TenantChunk, String> {
        let lines = &mut read.chunk.batch.lines;
        let blocks = self.search.querier.log_set().catch_up_blocks();
        let Some(blocks) = blocks.filter(|_blocks| !lines.is_empty()) else { return Ok(read) };

        let requests = blocks.delete_requests(tenant.view.tenant()).await?;
        let count = lines.len();
        lines.retain(|line| {
            !requests.iter().any(|request| {
                request.concerns(line.accepted_at) && (request.first..=request.last).contains(&line.timestamp)
            })
        });
        read.has_losses |= lines.len() < count;
        Ok(read)
    }

    /// Returns true if blocks stand in for a gap. Otherwise the log has lost these batches.
    async fn is_flushed(&self, reader: &dyn LogReader, gap: Gap) -> Result<bool, String> {
        let has_blocks = self.search.querier.log_set().catch_up_blocks().is_some();
        Ok(has_blocks && self.survey.state(reader).await?.value.stored_through >= gap.range.through)
    }

    async fn read_blocks(&self, tenant: &FeedTenant, range: SeqRange) -> Result<TenantChunk, String> {
        let blocks = blocks_of(self.search.querier.log_set(), self.log, range.through).ok_or("there are no blocks")?;

        let block_reads = &self.search.querier.arrivals_budget().block_reads;
        let permit = block_reads.acquire().await.map_err(|error| error.to_string())?;
        let chunk = self.read_chunk(blocks, tenant, range).await?;
        drop(permit);

        self.checked(tenant, range.after, chunk).await
    }

    /// Finds out whether a chunk from blocks may lack lines, of which the blocks cannot tell.
    async fn checked(&self, tenant: &FeedTenant, after: Seq, chunk: ReadChunk) -> Result<TenantChunk, String> {
        let log_set = self.search.querier.log_set();
        let is_damaged = may_lack(log_set, tenant.view.tenant(), self.log, SeqRange::new(after, chunk.through)).await?;
        Ok(TenantChunk { chunk, has_losses: is_damaged || self.may_have_removed(tenant).await? })
    }

    /// Returns true if the blocks that were just read may hide or lack lines after the mark.
    async fn may_have_removed(&self, tenant: &FeedTenant) -> Result<bool, String> {
        let Some(blocks) = self.search.querier.log_set().catch_up_blocks() else { return Ok(false) };

        // In this order, because the end of a delete request is recorded as a removal.
        let requests = blocks.delete_requests(tenant.view.tenant()).await?;
        let is_deleting = requests.iter().any(|request| request.concerns(self.earliest()));
        Ok(is_deleting || blocks.removed_until().await? >= self.earliest())
    }

    async fn read_chunk(
        &self,
        reader: Arc<dyn LogReader>,
        tenant: &FeedTenant,
        range: SeqRange,
    ) -> Result<ReadChunk, String> {
        let chunk = Source::new(reader, tenant).read(&self.search.query, range, self.max_bytes);
        chunk.await.map_err(|error| error.to_string())
    }
}
