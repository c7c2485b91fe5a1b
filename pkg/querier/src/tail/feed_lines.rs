//! The lines that a feed wants of each log, and the position at which they begin.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use tailwater_logql::LogQuery;
use tailwater_model::{LogId, Seq, SeqRange, Timestamp};
use tailwater_wire::log::{FollowPurpose, LogReader};

use crate::LogEnding;
use crate::cursor::{Awaited, Gap, LogSource, STORE_PATIENCE, StartTime, StoredRange, Tiers, Wait};
use crate::tail::feed::FeedTenant;
use crate::tail::gap_fill::UnreadBatches;

/// See the module documentation.
pub(crate) struct FeedLines {
    pub(crate) tiers: Arc<Tiers>,
    pub(crate) query: Arc<LogQuery>,
    pub(crate) tenants: Vec<FeedTenant>,
    pub(crate) opened_at: Timestamp,
    pub(crate) purpose: FollowPurpose,
}

impl FeedLines {
    pub(super) fn source(&self, tenant: &FeedTenant, reader: &Arc<dyn LogReader>) -> LogSource {
        self.tiers.select(&self.query, tenant).in_log(reader.log_id(), Some(Arc::clone(reader)))
    }

    /// Returns the last batch of a log that has ended with all its lines in blocks.
    pub(super) fn flushed_head(&self, log: LogId) -> Option<Seq> {
        match self.tiers.log_set.ending(log)? {
            LogEnding::Flushed(head) => Some(head),
            LogEnding::GivenUp => None,
        }
    }

    /// Returns the position of a log when the feed opened, or the reason why it is unknown.
    pub(super) async fn find_start(
        &self,
        reader: &Arc<dyn LogReader>,
        elapsed: Duration,
    ) -> Result<FeedStart, Arc<str>> {
        let log = reader.log_id();
        let time = StartTime::new(self.opened_at, elapsed);
        let sources: Vec<_> = self.tenants.iter().map(|tenant| self.source(tenant, reader)).collect();
        let searches = sources.iter().map(|source| Box::pin(source.find_start_within(time, STORE_PATIENCE)));
        let starts = match try_join_all(searches).await {
            Ok(starts) => starts,
            Err(Wait { awaited: Awaited::Store(StoredRange { through, is_flushed: true }), reason, .. }) => {
                let unread = UnreadBatches { after: None, through, is_flushed: true, reason };
                return Ok(FeedStart { log, after: through, gaps: Vec::new(), unread: Some(unread) });
            }
            Err(wait) => return Err(wait.reason),
        };

        let after = starts.iter().map(|start| start.after).min().unwrap_or_default();
        // The feed itself meets the gaps after its start.
        let gaps = starts.into_iter().flat_map(|start| start.gaps);
        let before = gaps.map(|gap| Gap { range: gap.range.intersection(SeqRange::new(Seq::BEGINNING, after)), ..gap });
        Ok(FeedStart { log, after, gaps: before.filter(|gap| !gap.range.is_empty()).collect(), unread: None })
    }
}

/// The position of a log when a feed opened.
pub(crate) struct FeedStart {
    pub(crate) log: LogId,
    pub(crate) after: Seq,
    /// Earlier batches that may have had lines of the feed.
    pub(crate) gaps: Vec<Gap>,
    /// Earlier batches that could not be searched for such lines, because the store is unavailable.
    pub(crate) unread: Option<UnreadBatches>,
}
