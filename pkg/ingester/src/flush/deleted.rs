//! Removal of deleted lines before they reach a block.
//!
//! The compactor completes a delete request when all known logs are flushed. A log that was given
//! up may return later. Its flush is the last chance to remove the lines.

use std::fmt;
use std::sync::Arc;

use tailwater_model::{DeletionMode, LogId, Seq, TenantId, TenantLimits};
use tailwater_store::Error;
use tailwater_store::catalog::BatchRange;
use tailwater_store::deletes::{DeleteFilter, Deletes, Deletion};

use super::plan::{DayGroup, FlushPlan};
use crate::batch::Batch;

/// The delete requests that flushes apply.
#[derive(Clone)]
pub struct FlushDeletes {
    /// The requests of all tenants.
    pub requests: Arc<Deletes>,
    /// Source of each tenant's deletion mode.
    pub limits: Arc<dyn TenantLimits>,
}

/// A group, and the batches that it refers to.
#[derive(Clone)]
pub(super) struct GroupLines {
    /// The log whose positions the lines get.
    pub(super) log: LogId,
    pub(super) batches: Arc<[Arc<Batch>]>,
    pub(super) group: Arc<DayGroup>,
}

/// The effect of delete requests on a group.
pub(super) struct Deleted {
    pub(super) rest: GroupLines,
    /// The batches that have lost lines.
    pub(super) batches: BatchRange,
    pub(super) by: Vec<Deletion>,
}

impl FlushDeletes {
    /// Returns the filter of a tenant's irrevocable requests, or `None` if it has none.
    pub(super) async fn filter(&self, tenant: &TenantId) -> Result<Option<DeleteFilter>, Error> {
        let limits = self.limits.limits(tenant);
        let deletions =
            self.requests.irrevocable(tenant, limits.deletion_mode == DeletionMode::FilterAndDelete).await?;
        Ok((!deletions.is_empty()).then(|| DeleteFilter::new(deletions, limits.discover_log_levels)))
    }
}

impl fmt::Debug for FlushDeletes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FlushDeletes").finish_non_exhaustive()
    }
}

impl GroupLines {
    /// Applies delete requests. Returns `None` if they delete no line.
    pub(super) fn without_deleted(&self, mut filter: DeleteFilter) -> Option<Deleted> {
        let (rest, batches) = self.leave_out(|batch| filter.kept(batch))?;
        Some(Deleted { rest, batches, by: filter.used() })
    }

    /// Like [`GroupLines::filtered`], and also returns the batches that have lost lines. Returns
    /// `None` if all lines stay.
    pub(super) fn leave_out(&self, mut select: impl FnMut(&Batch) -> Option<Vec<bool>>) -> Option<(Self, BatchRange)> {
        let mut batches: Option<BatchRange> = None;
        let rest = self.filtered(|batch| {
            let kept = select(batch)?;
            let first = batches.map_or(batch.seq, |earlier| earlier.first);
            batches = Some(BatchRange { log: self.log, first, last: batch.seq });
            Some(kept)
        });
        Some((rest, batches?))
    }

    /// Returns the group with only the lines that `select` keeps, which is all for `None`. They
    /// keep their positions.
    fn filtered(&self, mut select: impl FnMut(&Batch) -> Option<Vec<bool>>) -> Self {
        let DayGroup { tenant, day, refs, last } = &*self.group;
        let mut numbers: Vec<u32> = refs.iter().map(|run_ref| run_ref.batch).collect();
        numbers.sort_unstable();
        numbers.dedup();
        let batches = numbers.into_iter().filter_map(|number| self.batches.get(number as usize));
        let kept = batches.filter_map(|batch| match select(batch) {
            None => Some(Arc::clone(batch)),
            Some(keep) => {
                let (entries, account) = (Arc::new(batch.keep(&keep)?), Arc::clone(&batch.account));
                Some(Arc::new(Batch { entries, account, ..**batch }))
            }
        });
        let plan = FlushPlan::new(kept.collect(), Seq::MAX);
        let refs = plan.groups.into_iter().find(|group| group.day == *day).map(|group| group.refs).unwrap_or_default();
        let group = DayGroup { tenant: tenant.clone(), day: *day, refs, last: *last };
        Self { log: self.log, batches: plan.batches, group: Arc::new(group) }
    }
}
