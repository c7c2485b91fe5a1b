//! Assignment of a log range's entries to blocks.
//!
//! A [`FlushPlan`] holds the batches and, per tenant and UTC day, references to their runs. Its
//! memory grows with runs, not with lines, and no line is copied. The streams of a day are sorted
//! by service and labels. Equal labels are one stream, whatever the IDs of the streams are.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use tailwater_model::{Labels, Seq, TenantId};
use tailwater_store::ByStream;
use tailwater_store::block::service_of;
use tailwater_store::catalog::Day;
use tailwater_store::entries::Run;

use crate::batch::Batch;

/// A range of the log, grouped for flushing.
pub(super) struct FlushPlan {
    /// The batches, in log order.
    pub(super) batches: Arc<[Arc<Batch>]>,
    /// Last sequence number of the range.
    pub(super) through: Seq,
    /// One group per tenant and day, sorted.
    pub(super) groups: Vec<DayGroup>,
}

/// Entries of one tenant and UTC day.
pub(super) struct DayGroup {
    pub(super) tenant: TenantId,
    pub(super) day: Day,
    /// References sorted by stream; those of a stream are in log order.
    pub(super) refs: Vec<RunRef>,
    /// Last batch with entries of the group.
    pub(super) last: Seq,
}

/// Reference to a run of a batch with at least one entry of the day.
#[derive(Clone, Copy, Debug)]
pub(super) struct RunRef {
    /// Rank of the run's stream among the tenant's streams, sorted by service and labels.
    pub(super) rank: u32,
    /// Index of the batch in [`FlushPlan::batches`].
    pub(super) batch: u32,
    /// Index of the run in the batch.
    pub(super) run: u32,
}

impl RunRef {
    /// Returns the run with its batch, given [`FlushPlan::batches`].
    #[inline]
    pub(super) fn resolve<'a>(&self, batches: &'a [Arc<Batch>]) -> Option<(&'a Batch, &'a Run)> {
        let batch = batches.get(self.batch as usize)?;
        Some((batch, batch.runs.get(self.run as usize)?))
    }
}

/// Runs of one tenant while a plan is built. Streams are numbered in order of appearance.
#[derive(Default)]
struct TenantRuns {
    by_id: ByStream<u32>,
    by_labels: HashMap<Labels, u32, foldhash::fast::RandomState>,
    days: BTreeMap<Day, Vec<RunRef>>,
}

impl FlushPlan {
    /// Groups the batches of a range that ends at `through`. The number of batches, and of runs per
    /// batch, must fit into 32 bits.
    pub(super) fn new(batches: Vec<Arc<Batch>>, through: Seq) -> Self {
        let mut tenants: BTreeMap<TenantId, TenantRuns> = BTreeMap::new();
        for (number, batch) in batches.iter().enumerate() {
            let tenant = &batch.account.tenant;
            // `entry` would clone the ID for every batch.
            if !tenants.contains_key(tenant) {
                tenants.insert(tenant.clone(), TenantRuns::default());
            }
            let Some(runs) = tenants.get_mut(tenant) else { continue };
            for (index, run) in batch.runs.iter().enumerate() {
                runs.add(batch, run, number as u32, index as u32);
            }
        }
        let groups = tenants.into_iter().flat_map(|(tenant, runs)| runs.into_groups(&tenant, &batches)).collect();
        Self { batches: batches.into(), through, groups }
    }
}

impl TenantRuns {
    fn add(&mut self, batch: &Batch, run: &Run, number: u32, index: u32) {
        if run.len == 0 {
            return;
        }
        let stream = match self.by_id.get(&run.stream.id) {
            Some(stream) => *stream,
            None => {
                let next = self.by_labels.len() as u32;
                let stream = *self.by_labels.entry(run.stream.labels.clone()).or_insert(next);
                self.by_id.insert(run.stream.id, stream);
                stream
            }
        };
        // `into_groups` replaces the number of the stream by its rank.
        let run_ref = RunRef { rank: stream, batch: number, run: index };
        let (first, last) = (Day::from_nanos(run.min), Day::from_nanos(run.max));
        if first == last {
            self.days.entry(first).or_default().push(run_ref);
            return;
        }
        let days: BTreeSet<Day> = batch.entries(run).iter().map(|entry| Day::from_nanos(entry.timestamp)).collect();
        for day in days {
            self.days.entry(day).or_default().push(run_ref);
        }
    }

    fn into_groups(self, tenant: &TenantId, batches: &[Arc<Batch>]) -> Vec<DayGroup> {
        let mut sorted: Vec<(&Labels, u32)> = self.by_labels.iter().map(|(labels, stream)| (labels, *stream)).collect();
        sorted.sort_by_cached_key(|(labels, _)| (service_of(labels), *labels));
        let mut ranks = vec![0; sorted.len()];
        for (rank, (_, stream)) in sorted.iter().enumerate() {
            ranks[*stream as usize] = rank as u32;
        }
        let groups = self.days.into_iter().map(|(day, mut refs)| {
            let last =
                refs.last().and_then(|r| batches.get(r.batch as usize)).map_or(Seq::BEGINNING, |batch| batch.seq);
            for run_ref in &mut refs {
                run_ref.rank = ranks[run_ref.rank as usize];
            }
            // The sort is stable: the references of a stream stay in log order.
            refs.sort_by_key(|run_ref| run_ref.rank);
            DayGroup { tenant: tenant.clone(), day, refs, last }
        });
        groups.collect()
    }
}
