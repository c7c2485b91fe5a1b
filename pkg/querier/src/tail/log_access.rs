//! Access of a session to logs and blocks: those of its feed and others.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use tailwater_model::{Clock, LogId, Seq, SeqRange, TenantId, Timestamp};
use tailwater_wire::log::LogReader;

use crate::tail::delivered::SourceKey;
use crate::tail::feed::{Feed, FeedTenant};
use crate::tail::sources::Source;
use crate::tail::tenant_labels::TenantLabels;
use crate::tail::unnamed_logs::StartSearch;
use crate::{LogCoverage, LogEnding, LogSet};

/// Returns a reader of a log's batches in blocks, up to a position. `None`: there are no blocks.
pub(crate) fn blocks_of(log_set: &dyn LogSet, log: LogId, through: Seq) -> Option<Arc<dyn LogReader>> {
    Some(log_set.catch_up_blocks()?.through(Arc::new([(log, through)]), log, std::time::Instant::now()))
}

/// Returns true if a listed loss may have taken a tenant's lines of these batches from the blocks.
pub(crate) async fn may_lack(
    logs: &dyn LogSet,
    tenant: &TenantId,
    log: LogId,
    range: SeqRange,
) -> Result<bool, String> {
    Ok(logs.has_open_loss(tenant, log, range).await? || logs.has_loss(log, range).await?)
}

/// See the module documentation.
#[derive(Clone)]
pub(crate) struct LogAccess {
    pub(crate) feed: Arc<Feed>,
    pub(crate) log_set: Arc<dyn LogSet>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl LogAccess {
    /// Returns true if the log is known to have ended, so that only blocks can have its lines.
    pub(crate) fn has_ended(&self, log: LogId) -> bool {
        self.log_set.coverage() == LogCoverage::Complete
            && self.log_set.logs().borrow().iter().all(|reader| reader.log_id() != log)
    }

    /// Returns true if a log has a reader and no known end, so it may have lines beyond its blocks.
    pub(crate) fn is_open(&self, source_key: &SourceKey) -> bool {
        self.source(source_key).is_some() && self.log_set.ending(source_key.log).is_none()
    }

    /// Returns true if a log has ended with all its batches up to a position in blocks.
    pub(crate) fn is_in_blocks(&self, source_key: &SourceKey, through: Seq) -> bool {
        matches!(self.log_set.ending(source_key.log), Some(LogEnding::Flushed(head)) if head >= through)
    }

    /// Returns the last batch of a flushed log. Blocks may have any batch of other logs.
    pub(crate) fn end_in_blocks(&self, log: LogId) -> Seq {
        match self.log_set.ending(log) {
            Some(LogEnding::Flushed(head)) => head,
            Some(LogEnding::GivenUp) | None => Seq::MAX,
        }
    }

    /// Returns true if blocks may lack lines of a range, which a read of them does not show.
    pub(crate) async fn blocks_may_lack(&self, source_key: &SourceKey, range: SeqRange) -> Result<bool, String> {
        let SourceKey { log, tenant } = source_key;
        // A log that was given up is reported as a whole.
        if range.is_empty() || self.log_set.ending(*log) == Some(LogEnding::GivenUp) {
            return Ok(false);
        }
        may_lack(&*self.log_set, tenant, *log, range).await
    }

    /// Returns true if no further log can appear, as on a single server.
    pub(crate) fn is_final(&self) -> bool {
        self.log_set.logs().has_changed().is_err()
    }

    /// Returns the logs that may have lines of the tail which were accepted since a time.
    pub(crate) fn logs_since(&self, time: Timestamp) -> BTreeMap<LogId, Arc<dyn LogReader>> {
        let mut logs = BTreeMap::new();
        for tenant in &self.feed.key().tenants {
            let readers = self.log_set.logs_since(tenant.view.tenant(), time);
            logs.extend(readers.iter().map(|reader| (reader.log_id(), Arc::clone(reader))));
        }
        logs
    }

    /// Returns the sources that the feed does not follow, because their tenant has come to their
    /// log and left it again since a time.
    pub(crate) fn former_sources(&self, since: Timestamp) -> Vec<SourceKey> {
        let followed: HashSet<_> = self.feed.logs().iter().map(|reader| reader.log_id()).collect();

        let mut sources = Vec::new();
        for tenant in self.feed.key().tenants.iter().map(|tenant| tenant.view.tenant()) {
            let readers = self.log_set.logs_since(tenant, since);
            let former = readers.iter().map(|reader| reader.log_id()).filter(|log| !followed.contains(log));
            sources.extend(former.map(|log| SourceKey { log, tenant: tenant.clone() }));
        }
        sources
    }

    /// Returns a source with a current reader of its log. `None`: the log has no reader.
    pub(crate) fn source(&self, source_key: &SourceKey) -> Option<Source> {
        let log_set = self.log_set.logs();
        let listed = log_set.borrow().iter().find(|reader| reader.log_id() == source_key.log).cloned();
        // Feeds keep the readers of removed logs.
        let followed = || {
            self.feed
                .sources
                .iter()
                .map(|(_, s)| Arc::clone(&s.reader))
                .find(|reader| reader.log_id() == source_key.log)
        };
        self.source_from(&source_key.tenant, listed.or_else(followed)?)
    }

    /// Returns a source that reads blocks up to a position. `None`: the querier does not read
    /// blocks.
    pub(crate) fn blocks(&self, source_key: &SourceKey, through: Seq) -> Option<Source> {
        self.source_from(&source_key.tenant, blocks_of(self.log_set.as_ref(), source_key.log, through)?)
    }

    /// Returns a source with the given reader. `None`: the tail does not include the tenant.
    pub(crate) fn source_from(&self, tenant: &TenantId, reader: Arc<dyn LogReader>) -> Option<Source> {
        Some(Source::new(reader, self.tenant(tenant)?))
    }

    /// Returns the search for the start of a tail in the logs of a tenant. `None`: the tail does
    /// not include the tenant.
    pub(crate) fn start_search(&self, tenant: &TenantId) -> Option<StartSearch<'_>> {
        Some(StartSearch { log_set: self.log_set.as_ref(), query: &self.feed.query, tenant: self.tenant(tenant)? })
    }

    fn tenant(&self, tenant: &TenantId) -> Option<&FeedTenant> {
        self.feed.key().tenants.iter().find(|followed| followed.view.tenant() == tenant)
    }

    /// Returns the tenant labels for sources in this order. `None`: lines have no tenant label.
    pub(crate) fn tenant_labels<'a>(&self, source_keys: impl Iterator<Item = &'a SourceKey>) -> Option<TenantLabels> {
        self.feed
            .key()
            .names_tenants
            .then(|| TenantLabels::for_tenants(source_keys.map(|source_key| source_key.tenant.clone()).collect()))
    }
}
