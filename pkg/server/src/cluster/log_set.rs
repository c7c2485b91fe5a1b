//! The logs of the cluster, as the querier asks for them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tailwater_cluster::subsets::{SubsetLogs, Subsets};
use tailwater_cluster::{Directory, Logs, Members};
use tailwater_model::{LogId, TenantId, Timestamp};
use tailwater_querier::{
    BlockGaps, Doubts, EndedLog, LogCoverage, LogEnding, LogSet, LostLogs, StoredBatches, TenantLogs,
};
use tailwater_store::block_reader::BlockReader;
use tailwater_wire::log::{BlockStore, GapsRequest, LogError, LogReader, LogState, Partial};
use tokio::sync::watch;

use super::ended_logs::EndedLogs;
use super::roster_sync::RosterSync;
use crate::storage::{block_gaps, stored_batches};

/// All logs of the cluster, and the blocks that this process reads itself. The options are `None`
/// if lines are in memory only.
pub(super) struct ClusterLogSet {
    pub(super) members: watch::Receiver<Arc<Members>>,
    pub(super) directory: Arc<Directory>,
    pub(super) history: Option<BlockReader>,
    pub(super) roster: Option<Arc<RosterSync>>,
    pub(super) ended: Option<Arc<EndedLogs>>,
    pub(super) subsets: Option<Arc<Subsets>>,
}

impl LogSet for ClusterLogSet {
    fn logs(&self) -> watch::Receiver<Logs> {
        self.directory.logs()
    }

    fn coverage(&self) -> LogCoverage {
        self.roster.as_ref().map_or(LogCoverage::Unverified, |roster| roster.coverage())
    }

    /// Health and sightings came with the same release.
    fn has_member_without_sightings(&self) -> bool {
        let members = self.members.borrow();
        members
            .members
            .iter()
            .any(|member| member.alive && member.health.is_none() && member.version != env!("CARGO_PKG_VERSION"))
    }

    fn renew(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(ended) = &self.ended {
                ended.wait_until_informed().await;
            }
            if let Some(subsets) = &self.subsets {
                subsets.renew().await;
            }
            if let Some(roster) = &self.roster {
                roster.renew().await;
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

    fn verified_state(&self, reader: &dyn LogReader) -> BoxFuture<'_, Result<Partial<LogState>, LogError>> {
        Box::pin(self.directory.verified_state(reader.log_id()))
    }

    fn doubts(&self) -> Doubts {
        self.subsets.as_ref().map_or_else(|| watch::channel(None).1, |subsets| subsets.doubts())
    }

    fn ended_within(&self, age: Duration, tenant: &TenantId, since: Timestamp) -> Vec<EndedLog> {
        let had_tenant = |owner: &str| self.subsets.as_ref().is_none_or(|it| it.had_tenant(owner, tenant, since));
        let listed: Vec<LogId> = self.logs().borrow().iter().map(|reader| reader.log_id()).collect();
        let recent = self.ended.iter().flat_map(|ended| ended.within(age, &listed));
        recent.map(|it| EndedLog { log: it.log, head: it.head, may_have_tenant: had_tenant(&it.owner) }).collect()
    }

    fn ending(&self, log: LogId) -> Option<LogEnding> {
        self.ended.as_ref()?.ending(log)
    }

    fn may_gain_logs(&self) -> bool {
        true
    }

    fn lost_logs(&self) -> watch::Receiver<LostLogs> {
        self.roster.as_ref().map_or_else(|| watch::channel(None).1, |roster| roster.lost_logs())
    }

    fn had_tenant(&self, log: LogId, tenant: &TenantId, since: Timestamp) -> bool {
        let Some(owner) = self.ended.as_ref().and_then(|ended| ended.owner(log)) else { return true };
        self.subsets.as_ref().is_none_or(|subsets| subsets.had_tenant(&owner, tenant, since))
    }

    fn batches_since<'a>(&'a self, tenant: &'a TenantId, time: Timestamp) -> BoxFuture<'a, StoredBatches> {
        Box::pin(stored_batches(self.history.as_ref(), tenant, time))
    }

    fn gaps_in_blocks<'a>(&'a self, request: GapsRequest<'a>) -> BoxFuture<'a, BlockGaps> {
        Box::pin(block_gaps(self.history.as_ref(), request))
    }

    fn store(&self) -> Option<Arc<dyn BlockStore>> {
        self.history.clone().map(|history| Arc::new(history) as Arc<dyn BlockStore>)
    }

    fn queries_read_store(&self) -> bool {
        true
    }

    fn store_outage(&self) -> Duration {
        self.history.as_ref().map_or(Duration::ZERO, BlockReader::unanswered)
    }
}
