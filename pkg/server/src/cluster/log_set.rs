//! The logs of the cluster, as the querier asks for them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tailwater_cluster::subsets::{SubsetLogs, Subsets};
use tailwater_cluster::{Directory, Logs};
use tailwater_model::{TenantId, Timestamp};
use tailwater_querier::{LogCoverage, LogSet, TenantLogs};
use tailwater_store::block_reader::BlockReader;
use tailwater_wire::log::BlockStore;
use tokio::sync::watch;

use super::roster_sync::RosterSync;

/// All logs of the cluster, and the blocks that this process reads itself. The options are `None`
/// if lines are in memory only.
pub(super) struct ClusterLogSet {
    pub(super) directory: Arc<Directory>,
    pub(super) history: Option<BlockReader>,
    pub(super) roster: Option<Arc<RosterSync>>,
    pub(super) subsets: Option<Arc<Subsets>>,
}

impl LogSet for ClusterLogSet {
    fn logs(&self) -> watch::Receiver<Logs> {
        self.directory.logs()
    }

    fn coverage(&self) -> LogCoverage {
        self.roster.as_ref().map_or(LogCoverage::Unverified, |roster| roster.coverage())
    }

    fn renew(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(subsets) = &self.subsets {
                subsets.renew().await;
            }
        })
    }

    fn logs_of(&self, tenant: &TenantId) -> TenantLogs {
        let coverage = self.coverage();
        let Some(subsets) = &self.subsets else {
            return TenantLogs { coverage, readers: Arc::clone(&self.logs().borrow()), layout: 0 };
        };

        let SubsetLogs { logs, layout, doubt } = subsets.logs_of(tenant);
        TenantLogs { coverage: doubt.map_or(coverage, LogCoverage::Unknown), readers: logs, layout }
    }

    fn follow_logs_of(&self, tenants: &[TenantId]) -> watch::Receiver<Logs> {
        self.subsets.as_ref().map_or_else(|| self.logs(), |subsets| subsets.follow(tenants))
    }

    fn logs_since(&self, tenant: &TenantId, time: Timestamp) -> Logs {
        match &self.subsets {
            Some(subsets) => subsets.logs_since(tenant, time),
            None => Arc::clone(&self.logs().borrow()),
        }
    }

    fn blocks(&self) -> Option<Arc<dyn BlockStore>> {
        self.history.clone().map(|history| Arc::new(history) as Arc<dyn BlockStore>)
    }

    fn store_outage(&self) -> Duration {
        self.history.as_ref().map_or(Duration::ZERO, BlockReader::unanswered)
    }
}
