//! Access of a session to logs and blocks: those of its feed and others.

use std::sync::Arc;

use tailwater_model::{Clock, LogId, Seq, TenantId};
use tailwater_wire::log::LogReader;

use crate::tail::delivered::SourceKey;
use crate::tail::feed::Feed;
use crate::tail::sources::Source;
use crate::tail::tenant_labels::TenantLabels;
use crate::{LogCoverage, LogSet};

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
        let boundary: Arc<[(LogId, Seq)]> = Arc::new([(source_key.log, through)]);
        let reader = self.log_set.catch_up_blocks()?.through(boundary, source_key.log, std::time::Instant::now());
        self.source_from(&source_key.tenant, reader)
    }

    /// Returns a source with the given reader. `None`: the tail does not include the tenant.
    pub(crate) fn source_from(&self, tenant: &TenantId, reader: Arc<dyn LogReader>) -> Option<Source> {
        let feed_tenant = self.feed.key().tenants.iter().find(|followed| followed.view.tenant() == tenant)?;
        Some(Source { reader, view: feed_tenant.view.clone(), detect_level: feed_tenant.detect_level })
    }

    /// Returns the tenant labels for sources in this order. `None`: lines have no tenant label.
    pub(crate) fn tenant_labels<'a>(&self, source_keys: impl Iterator<Item = &'a SourceKey>) -> Option<TenantLabels> {
        self.feed
            .key()
            .names_tenants
            .then(|| TenantLabels::for_tenants(source_keys.map(|source_key| source_key.tenant.clone()).collect()))
    }
}
