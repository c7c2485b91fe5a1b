//! The part of a flushed log that a feed has not read from its holders.
//!
//! Invariant: a feed reads a flushed log up to its head, however early the log leaves the list.
//! While blocks are unreadable its lines are late, not lost.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::unfold;
use tailwater_logql::LogQuery;
use tailwater_model::{LogId, Seq, SeqRange, Timestamp};
use tailwater_wire::log::{FollowEvent, FollowStream, LogError, LogReader, ReadChunk};
use tokio::time::{sleep, timeout};

use crate::log_position::position_at;
use crate::tail::feed::FeedTenant;
use crate::tail::log_access::blocks_of;
use crate::tail::sources::Source;
use crate::tail::unavailable::notice_reason;
use crate::tail::unnamed_logs::{CLOCK_MARGIN, RETRY_INTERVAL, SEARCH_TIMEOUT, StartSearch};
use crate::{LogEnding, LogSet};

/// Length of the text that is read from blocks at a time, in bytes.
const CHUNK_BYTES: usize = 1 << 20;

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
    pub(crate) async fn start_of(&self, reader: &dyn LogReader, elapsed: Duration) -> Result<Seq, LogError> {
        let log = reader.log_id();
        let position = position_at(reader, elapsed).await;
        let Some(head) = self.head(log).filter(|_| position.is_err()) else { return position };

        match timeout(SEARCH_TIMEOUT, self.search_start(log, head)).await {
            Ok(start) => start.map_err(|reason| LogError::Unavailable { log, reason }),
            Err(_elapsed) => position,
        }
    }

    async fn search_start(&self, log: LogId, head: Seq) -> Result<Seq, String> {
        let since = self.opened_at.saturating_sub(CLOCK_MARGIN);
        let mut start = head;
        for tenant in self.tenants.iter() {
            let search = StartSearch { log_set: self.log_set.as_ref(), query: &self.query, tenant };
            let stored = self.log_set.batches_since(tenant.view.tenant(), since).await?;
            let before_lines = search.before_first_line(log, &stored, since).await?;
            start = start.min(before_lines.unwrap_or(head));
        }
        Ok(start)
    }

    /// Follows a source through a range of blocks. The stream ends once it has passed the range.
    /// `None`: the querier reads no blocks.
    pub(crate) fn follow(&self, source: &Source, range: SeqRange) -> Option<FollowStream> {
        let reader = blocks_of(self.log_set.as_ref(), source.reader.log_id(), range.through)?;
        let blocks = Source { reader, ..source.clone() };
        let follow = BlockFollow { blocks, query: Arc::clone(&self.query), rest: range, has_failed: false };
        Some(Box::pin(unfold(follow, |mut follow| async move { Some((follow.next_event().await?, follow)) })))
    }
}

struct BlockFollow {
    blocks: Source,
    query: Arc<LogQuery>,
    rest: SeqRange,
    has_failed: bool,
}

impl BlockFollow {
    async fn next_event(&mut self) -> Option<FollowEvent> {
        if self.rest.is_empty() {
            return None;
        }
        if self.has_failed {
            sleep(RETRY_INTERVAL).await;
        }

        let chunk = self.blocks.read(&self.query, self.rest, CHUNK_BYTES).await;
        self.has_failed = chunk.is_err();
        let ReadChunk { through, batch, .. } = match chunk {
            Ok(chunk) => chunk,
            Err(error) => return Some(FollowEvent::Unavailable { reason: notice_reason(&error).into() }),
        };

        // A read that does not advance has found no further block.
        self.rest.after = if through > self.rest.after { through } else { self.rest.through };
        if batch.lines.is_empty() {
            return Some(FollowEvent::Idle { through: self.rest.after, watermark: Timestamp::MIN });
        }
        Some(FollowEvent::Lines(Arc::new(batch)))
    }
}
