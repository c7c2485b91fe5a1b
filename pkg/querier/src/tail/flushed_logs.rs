//! The flushed batches of a log that a feed has not read from its holders.
//!
//! Invariant: a feed reads a flushed log up to its head, however early the log leaves the list.
//! While blocks are unreadable its lines are late, not lost. If blocks may lack some, the feed
//! gets a gap without batches, and then the lines that they have.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt as _, unfold};
use tailwater_logql::LogQuery;
use tailwater_model::{LogId, Seq, SeqRange, Timestamp};
use tailwater_wire::log::{FollowEvent, FollowStream, Gap, LogError, LogReader, ReadChunk, StateRequest};
use tokio::time::{sleep, timeout};

use crate::log_position::position_at;
use crate::tail::feed::FeedTenant;
use crate::tail::log_access::{blocks_of, may_lack};
use crate::tail::sources::Source;
use crate::tail::unavailable::notice_reason;
use crate::tail::unnamed_logs::{CLOCK_MARGIN, RETRY_INTERVAL, SEARCH_TIMEOUT, StartSearch};
use crate::{LogEnding, LogSet};

/// Length of the text that is read from blocks at a time, in bytes.
const CHUNK_BYTES: usize = 1 << 20;

/// The position of a log when a feed opened.
#[derive(Clone, Copy)]
pub(crate) struct FeedStart {
    pub(crate) after: Seq,
    /// Blocks gave the position, and may lack lines of the feed before it.
    pub(crate) is_doubtful: bool,
}

/// Access of one feed to flushed logs.
#[derive(Clone)]
pub(crate) struct FlushedLogs {
    pub(crate) log_set: Arc<dyn LogSet>,
    pub(crate) query: Arc<LogQuery>,
    pub(crate) tenants: Arc<[FeedTenant]>,
    pub(crate) opened_at: Timestamp,
}

impl FlushedLogs {
    /// Returns the last batch of a log that has ended with all its lines in blocks.
    pub(crate) fn head(&self, log: LogId) -> Option<Seq> {
        match self.log_set.ending(log)? {
            LogEnding::Flushed(head) => Some(head),
            LogEnding::GivenUp => None,
        }
    }

    /// Returns the position of a log when the feed opened, `elapsed` ago. Of a flushed log, only
    /// blocks may know it.
    pub(crate) async fn start_of(&self, reader: &dyn LogReader, elapsed: Duration) -> Result<FeedStart, LogError> {
        let log = reader.log_id();
        let position = position_at(reader, elapsed).await.map(|after| FeedStart { after, is_doubtful: false });
        let Some(head) = self.head(log).filter(|_| position.is_err()) else { return position };

        match timeout(SEARCH_TIMEOUT, self.search_start(&self.tenants, log, SeqRange::new(Seq::BEGINNING, head))).await
        {
            Ok(start) => start.map_err(|reason| LogError::Unavailable { log, reason }),
            Err(_elapsed) => position,
        }
    }

    /// Returns the position before the first line of the feed in these batches, or else their end.
    async fn search_start(&self, tenants: &[FeedTenant], log: LogId, range: SeqRange) -> Result<FeedStart, String> {
        let since = self.opened_at.saturating_sub(CLOCK_MARGIN);
        let mut after = range.through;
        for tenant in tenants {
            let search = StartSearch { log_set: self.log_set.as_ref(), query: &self.query, tenant };
            let stored = self.log_set.batches_since(tenant.view.tenant(), since).await?;
            let before_lines = search.before_first_line(log, &stored, since).await?;
            after = after.min(before_lines.unwrap_or(Seq::MAX)).max(range.after);
        }

        let skipped = SeqRange::new(range.after, after);
        let mut is_doubtful = false;
        for tenant in tenants.iter().map(|tenant| tenant.view.tenant()) {
            is_doubtful |= !skipped.is_empty() && self.log_set.has_open_loss(tenant, log, skipped).await?;
        }
        Ok(FeedStart { after, is_doubtful })
    }

    /// Replaces each gap whose lines the log could not count by what blocks have there. Most often
    /// that is nothing, as when a tenant comes to an old log. A gap stays if blocks cannot tell.
    pub(crate) fn fill_gaps(self, source: Arc<Source>, events: FollowStream) -> FollowStream {
        Box::pin(events.flat_map(move |event| match event {
            FollowEvent::Gap(gap) if gap.lines == 0 && !gap.range.is_empty() => {
                stream::once(self.clone().fill(Arc::clone(&source), gap)).flatten().boxed().right_stream()
            }
            event => stream::iter([event]).left_stream(),
        }))
    }

    async fn fill(self, source: Arc<Source>, gap: Gap) -> FollowStream {
        let found = timeout(SEARCH_TIMEOUT, self.follow_gap(&source, gap.range)).await;
        found.ok().flatten().unwrap_or_else(|| Box::pin(stream::iter([FollowEvent::Gap(gap)])))
    }

    async fn follow_gap(&self, source: &Source, range: SeqRange) -> Option<FollowStream> {
        let state = source.reader.state(StateRequest::default()).await.ok()?;
        if state.stored_through < range.through {
            return None;
        }

        let tenant = FeedTenant { view: source.view.clone(), detect_level: source.detect_level };
        let start = self.search_start(&[tenant], source.reader.log_id(), range).await.ok()?;
        let report = start.is_doubtful.then(|| doubt_after(range.after));
        let lines = self.follow(source, SeqRange::new(start.after, range.through))?;
        let end = FollowEvent::Idle { through: range.through, watermark: Timestamp::MIN };
        Some(Box::pin(stream::iter(report).chain(lines).chain(stream::iter([end]))))
    }

    /// Follows a source through a range of blocks. The stream ends once it has passed the range.
    /// `None`: the querier reads no blocks.
    pub(crate) fn follow(&self, source: &Source, range: SeqRange) -> Option<FollowStream> {
        let reader = blocks_of(self.log_set.as_ref(), source.reader.log_id(), range.through)?;
        let blocks = Source { reader, ..source.clone() };
        let follow = BlockFollow { logs: self.clone(), blocks, rest: range, has_failed: false, has_reported: false };
        Some(Box::pin(unfold(follow, |mut follow| async move { Some((follow.next_event().await?, follow)) })))
    }
}

/// Returns the event that says that the lines after a batch may be incomplete.
fn doubt_after(batch: Seq) -> FollowEvent {
    FollowEvent::Gap(Gap { range: SeqRange::new(batch, batch), lines: 0 })
}

struct BlockFollow {
    logs: FlushedLogs,
    blocks: Source,
    rest: SeqRange,
    has_failed: bool,
    /// The feed knows that blocks may lack lines.
    has_reported: bool,
}

impl BlockFollow {
    async fn next_event(&mut self) -> Option<FollowEvent> {
        if self.rest.is_empty() {
            return None;
        }
        if self.has_failed {
            sleep(RETRY_INTERVAL).await;
        }

        let event = self.read().await;
        self.has_failed = event.is_err();
        Some(event.unwrap_or_else(|reason| FollowEvent::Unavailable { reason: reason.into() }))
    }

    async fn read(&mut self) -> Result<FollowEvent, String> {
        let chunk = self.blocks.read(&self.logs.query, self.rest, CHUNK_BYTES).await;
        let ReadChunk { through, batch, .. } = chunk.map_err(|error| notice_reason(&error))?;

        // The read itself may have found the loss, so it comes first.
        let log = self.blocks.reader.log_id();
        if !self.has_reported && may_lack(&*self.logs.log_set, self.blocks.view.tenant(), log, self.rest).await? {
            self.has_reported = true;
            return Ok(doubt_after(self.rest.after));
        }

        // A read that does not advance has found no further block.
        self.rest.after = if through > self.rest.after { through } else { self.rest.through };
        if batch.lines.is_empty() {
            return Ok(FollowEvent::Idle { through: self.rest.after, watermark: Timestamp::MIN });
        }
        Ok(FollowEvent::Lines(Arc::new(batch)))
    }
}
