//! Access of a session to logs and blocks: those of its feed and others.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use tailwater_model::{Clock, LogId, TenantId, Timestamp};
use tailwater_wire::log::LogReader;

use crate::LogSet;
use crate::cursor::{LogSource, Selection, Tiers};
use crate::tail::delivered::SourceKey;
use crate::tail::feed::{Feed, FeedTenant};
use crate::tail::sources::{Source, SourceId};
use crate::tail::tenant_labels::TenantLabels;

/// See the module documentation.
#[derive(Clone)]
pub(crate) struct LogAccess {
    pub(crate) feed: Arc<Feed>,
    pub(crate) tiers: Arc<Tiers>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl LogAccess {
    pub(crate) fn log_set(&self) -> &dyn LogSet {
        self.tiers.log_set.as_ref()
    }

    /// Returns true if a log has a reader and no known end, so it may have lines beyond its blocks.
    pub(crate) fn is_open(&self, source_key: &SourceKey) -> bool {
        self.source(source_key).is_some() && self.log_set().ending(source_key.log).is_none()
    }

    /// Returns the logs that may have lines of the tail which were accepted since a time.
    pub(crate) fn logs_since(&self, time: Timestamp) -> BTreeMap<LogId, Arc<dyn LogReader>> {
        let mut logs = BTreeMap::new();
        for tenant in &self.feed.key().tenants {
            let readers = self.log_set().logs_since(tenant.view.tenant(), time);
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
            let readers = self.log_set().logs_since(tenant, since);
            let former = readers.iter().map(|reader| reader.log_id()).filter(|log| !followed.contains(log));
            sources.extend(former.map(|log| SourceKey { log, tenant: tenant.clone() }));
        }
        sources
    }

    /// Returns a source with a current reader of its log. `None`: the log has no reader.
    pub(crate) fn source(&self, source_key: &SourceKey) -> Option<Source> {
        let log_set = self.log_set().logs();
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

    /// Returns what a cursor reads of a source. `None`: the tail does not include the tenant.
    pub(crate) fn log_source(&self, source_key: &SourceKey) -> Option<LogSource> {
        let reader = self.source(source_key).map(|source| source.reader);
        Some(self.selection(&source_key.tenant)?.in_log(source_key.log, reader))
    }

    /// Returns a source with the given reader. `None`: the tail does not include the tenant.
    pub(crate) fn source_from(&self, tenant: &TenantId, reader: Arc<dyn LogReader>) -> Option<Source> {
        Some(Source::new(reader, self.tenant(tenant)?))
    }

    /// Returns the lines of a tenant that the tail selects. `None`: it does not include the tenant.
    pub(crate) fn selection(&self, tenant: &TenantId) -> Option<Selection> {
        Some(self.tiers.select(&self.feed.query, self.tenant(tenant)?))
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

    /// Like [`LogAccess::tenant_labels`], numbered by [`LogAccess::tenant_index`].
    pub(crate) fn labels_by_tenant(&self) -> Option<TenantLabels> {
        let key = self.feed.key();
        let tenants = key.tenants.iter().map(|tenant| tenant.view.tenant().clone());
        key.names_tenants.then(|| TenantLabels::for_tenants(tenants.collect()))
    }

    /// Returns the place of a tenant among those of the tail.
    pub(crate) fn tenant_index(&self, tenant: &TenantId) -> SourceId {
        let index = self.feed.key().tenants.iter().position(|followed| followed.view.tenant() == tenant);
        index.map_or(SourceId::MAX, SourceId::new)
    }
}
