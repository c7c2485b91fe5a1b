//! Collector of one log for a metric feed.
//!
//! Invariants:
//! * The partial aggregates contain the lines up to `position` that windows need, once `loaded` is
//!   set, and no later ones.
//! * All range aggregations of a step read the same range of the log.
//! * A log that is listed after ownerless logs were read may have been one of them. If it has
//!   blocks, it is not read until all aggregates have been reset.
//! * If the position at the opening of the feed is unknown, each step requests it first.
//! * A read that takes longer than a step is continued by the next one.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use futures_util::future::{join_all, try_join_all};
use tailwater_model::{LogId, Seq, SeqRange, TenantId, Timestamp};
use tailwater_wire::log::{
    GapCause, GapsRequest, LogError, LogFuture, LogReader, Moment, SampledSeries, StateRequest, WantedBatches,
    add_warnings,
};
use tokio::time::Instant;

use super::aggregates::PartialSeries;
use super::frame::StepNotices;
use super::{LeafTenant, StepPlan};
use crate::LogEnding;
use crate::cursor::UNCONFIRMED;
use crate::log_position::{STATE_TIMEOUT, position_at};

/// See the module documentation.
pub(super) struct LogCollector {
    reader: Arc<dyn LogReader>,
    membership: Membership,
    feed_opened_at: Instant,
    /// `None`: the log's position at the opening of the feed is not known yet.
    position: Option<Seq>,
    /// The lines up to `position` that windows need have been read.
    loaded: bool,
    /// The log's blocks may have been read with those of ownerless logs.
    may_repeat_blocks: bool,
    /// Last step to which the log contributed.
    settled: Option<u32>,
    pending_read: Option<LogFuture<SamplesOutcome>>,
}

/// Membership of a log in the log set.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Membership {
    Listed,
    /// Removed from the log set, but read for one more step.
    Removed,
    Inactive,
}

/// Result of a successful read.
struct Samples {
    parts: Vec<PartialSeries>,
    notices: StepNotices,
    read_warnings: Vec<String>,
    through: Seq,
    watermark: Timestamp,
}

enum SamplesOutcome {
    Samples(Samples),
    /// Nothing was read, because the log's blocks may be included already.
    AlreadyRead,
}

/// Contribution of a log to a step.
#[derive(Default)]
pub(super) struct StepContribution {
    pub(super) parts: Vec<PartialSeries>,
    pub(super) notices: StepNotices,
    /// Reasons for missing lines.
    pub(super) read_warnings: Vec<String>,
    /// Reason why the log does not contribute.
    pub(super) error: Option<LogError>,
    /// The aggregates must be reset, because the log's lines can only be counted anew.
    pub(super) needs_reset: bool,
}

impl LogCollector {
    /// Creates a collector that has read nothing. `position` is `None` if the log's position at the
    /// opening of the feed is unknown. Later lines in windows before the step `first` are late.
    pub(super) fn new(reader: Arc<dyn LogReader>, feed_opened_at: Instant, position: Option<Seq>, first: u32) -> Self {
        let settled = first.checked_sub(1);
        Self {
            reader,
            membership: Membership::Listed,
            feed_opened_at,
            position,
            loaded: false,
            may_repeat_blocks: false,
            settled,
            pending_read: None,
        }
    }

    pub(super) fn position(&self) -> Option<Seq> {
        self.position
    }

    pub(super) fn log_id(&self) -> LogId {
        self.reader.log_id()
    }

    /// Records that the log is listed, possibly with a new reader.
    pub(super) fn on_listed(&mut self, reader: &Arc<dyn LogReader>) {
        self.membership = Membership::Listed;
        if !Arc::ptr_eq(&self.reader, reader) {
            self.reader = Arc::clone(reader);
            self.pending_read = None;
        }
    }

    /// Records that the log is not listed.
    pub(super) fn on_unlisted(&mut self) {
        if self.membership == Membership::Listed {
            self.membership = Membership::Removed;
        }
    }

    /// Returns whether the log contributes to the next step.
    pub(super) fn is_active(&self) -> bool {
        self.membership != Membership::Inactive
    }

    pub(super) fn finish_step(&mut self) {
        if self.membership == Membership::Removed {
            self.membership = Membership::Inactive;
            self.pending_read = None;
        }
    }

    /// Records that the log's blocks may have been read with those of ownerless logs.
    pub(super) fn mark_possible_repeat(&mut self) {
        self.may_repeat_blocks = true;
    }

    /// Records that the aggregates were discarded, so that the next step reads all windows again.
    pub(super) fn reset(&mut self) {
        (self.loaded, self.may_repeat_blocks) = (false, false);
        self.pending_read = None;
    }

    /// Reads all lines accepted before a step is due, up to a deadline.
    pub(super) async fn collect(
        &mut self,
        plan: &Arc<StepPlan>,
        step: u32,
        memory_limits: &[usize],
        deadline: Instant,
    ) -> StepContribution {
        if self.membership == Membership::Removed && self.has_read_to_end(plan) {
            return StepContribution::default();
        }

        let mut contribution = self.read_step(plan, step, memory_limits, deadline).await;
        // Blocks may have lines of the log that it did not give before it left.
        contribution.needs_reset |= self.membership == Membership::Removed && contribution.error.is_some();
        contribution
    }

    /// Returns true if the log has ended, and the aggregates have all its lines.
    fn has_read_to_end(&self, plan: &StepPlan) -> bool {
        let ending = plan.tiers.log_set.ending(self.log_id());
        self.loaded && self.position.is_some_and(|position| ending == Some(LogEnding::Flushed(position)))
    }

    async fn read_step(
        &mut self,
        plan: &Arc<StepPlan>,
        step: u32,
        memory_limits: &[usize],
        deadline: Instant,
    ) -> StepContribution {
        let mut contribution = StepContribution::default();
        let unavailable = |reason: &str| LogError::Unavailable { log: self.reader.log_id(), reason: reason.to_owned() };
        let (timed_out, clock_behind) = (unavailable("it did not respond in time"), unavailable("its clock is behind"));
        let relisted = unavailable("it has come to the tenant or returned, and is read from the next step on");
        loop {
            // The watermark of an earlier step's read does not reflect the current time.
            let is_new_read = self.pending_read.is_none();
            let pending_read = self.pending_read.get_or_insert_with(|| {
                let start = ReadStart {
                    feed_opened_at: self.feed_opened_at,
                    after: self.position,
                    // Needed even at the beginning of the log: its blocks may have lines of earlier
                    // logs.
                    load: !self.loaded,
                    may_repeat_blocks: self.may_repeat_blocks && !self.loaded,
                    settled: self.settled,
                    step,
                    memory_limits: memory_limits.to_vec(),
                };
                Box::pin(read_samples(Arc::clone(plan), Arc::clone(&self.reader), start))
            });
            let Ok(read) = tokio::time::timeout_at(deadline, pending_read).await else {
                contribution.error = Some(timed_out);
                return contribution;
            };
            self.pending_read = None;
            let Samples { parts, notices, read_warnings, through, watermark } = match read {
                Ok(SamplesOutcome::Samples(samples)) => samples,
                Ok(SamplesOutcome::AlreadyRead) => {
                    (contribution.error, contribution.needs_reset) = (Some(relisted), true);
                    return contribution;
                }
                Err(error) => {
                    contribution.error = Some(error);
                    return contribution;
                }
            };
            self.position = self.position.max(Some(through));
            self.loaded = true;
            contribution.parts.extend(parts);
            contribution.notices += notices;
            add_warnings(&mut contribution.read_warnings, read_warnings);
            if watermark >= plan.due_time(step) {
                self.settled = Some(step);
                return contribution;
            }
            if !is_new_read {
                continue;
            }
            let retry_at = Instant::now() + plan.due_time(step).since(watermark);
            if retry_at > deadline {
                contribution.error = Some(clock_behind);
                return contribution;
            }
            tokio::time::sleep_until(retry_at).await;
        }
    }
}

/// Parameters of a read.
struct ReadStart {
    feed_opened_at: Instant,
    /// `None`: after the log's position at the opening of the feed.
    after: Option<Seq>,
    /// Also read the lines up to `after` that windows need.
    load: bool,
    /// The log's blocks may have been read already.
    may_repeat_blocks: bool,
    settled: Option<u32>,
    step: u32,
    memory_limits: Vec<usize>,
}

async fn read_samples(
    plan: Arc<StepPlan>,
    reader: Arc<dyn LogReader>,
    start: ReadStart,
) -> Result<SamplesOutcome, LogError> {
    let ReadStart { feed_opened_at, after, load, may_repeat_blocks, settled, step, memory_limits } = start;
    // A log without blocks now had none before.
    if may_repeat_blocks && reader.state(StateRequest::default()).await?.flushed_through > Seq::BEGINNING {
        return Ok(SamplesOutcome::AlreadyRead);
    }
    let after = match after {
        Some(after) => after,
        None => position_at(reader.as_ref(), feed_opened_at.elapsed(), STATE_TIMEOUT).await?,
    };
    let request = |leaf_tenant: LeafTenant<'_>, range: SeqRange, settled: Option<u32>| {
        let memory_limit = memory_limits.get(leaf_tenant.leaf).copied().unwrap_or_default();
        plan.samples(&reader, plan.samples_request(leaf_tenant, range, step..u32::MAX, settled, memory_limit))
    };
    let partial_series = |LeafTenant { leaf, tenant, .. }: LeafTenant<'_>, series| PartialSeries {
        leaf,
        tenant: tenant.clone(),
        series,
    };
    let (mut parts, mut read_warnings) = (Vec::new(), Vec::new());
    if load {
        let loads: Vec<_> = plan
            .leaf_tenants()
            .map(|leaf_tenant| request(leaf_tenant, SeqRange::new(Seq::BEGINNING, after), None))
            .collect();
        let loaded = try_join_all(loads).await?;
        for (leaf_tenant, sampled) in plan.leaf_tenants().zip(loaded) {
            add_warnings(&mut read_warnings, sampled.warnings);
            parts.push(partial_series(leaf_tenant, sampled.series));
        }
    }
    let mut answers = Vec::new();
    let (mut through, mut watermark) = (after, Timestamp::MAX);
    if let Some(first) = plan.leaf_tenants().next() {
        let first = request(first, SeqRange::new(after, Seq::MAX), settled).await?;
        (through, watermark) = (first.through, first.watermark);
        answers.push(first);
    }
    let remaining: Vec<_> = plan
        .leaf_tenants()
        .skip(1)
        .map(|leaf_tenant| request(leaf_tenant, SeqRange::new(after, through), settled))
        .collect();
    answers.extend(try_join_all(remaining).await?);
    if let Some(step) = settled {
        let range = SeqRange::new(after, through);
        add_warnings(&mut read_warnings, Box::pin(gap_warnings(&plan, reader.as_ref(), range, step)).await?);
    }

    let mut notices = StepNotices::default();
    // All range aggregations have the same trimmed lines.
    let mut trimmed: HashMap<&TenantId, u64> = HashMap::new();
    for (leaf_tenant, SampledSeries { series, gap, late, warnings, .. }) in plan.leaf_tenants().zip(answers) {
        notices.late += late;
        notices.has_gap |= gap.is_some();
        add_warnings(&mut read_warnings, warnings);
        let tenant_trimmed = trimmed.entry(leaf_tenant.tenant).or_default();
        *tenant_trimmed = gap.map_or(0, |gap| gap.lines).max(*tenant_trimmed);
        parts.push(partial_series(leaf_tenant, series));
    }
    // The number would count hidden lines too. It is a lower bound anyway.
    let is_hidden = plan.key.views.restriction().is_some_and(|restriction| restriction.hides_lines());
    notices.trimmed = trimmed.values().sum::<u64>().min(if is_hidden { 1 } else { u64::MAX });
    Ok(SamplesOutcome::Samples(Samples { parts, notices, read_warnings, through, watermark }))
}

/// Returns a warning for each cause of gaps in the flushed part of the batches since a step.
///
/// # Errors
/// The log cannot tell yet, so the batches must be read again.
async fn gap_warnings(
    plan: &StepPlan,
    reader: &dyn LogReader,
    range: SeqRange,
    settled: u32,
) -> Result<Vec<String>, LogError> {
    if range.is_empty() || plan.tiers.log_set.store().is_none() {
        return Ok(Vec::new());
    }

    let state = reader.state(StateRequest::default()).await?;
    if state.is_unconfirmed && range.after < state.flushed_through {
        return Err(LogError::Unavailable { log: reader.log_id(), reason: UNCONFIRMED.to_owned() });
    }
    if state.stored_through <= range.after {
        return Ok(Vec::new());
    }

    let ranges = [(reader.log_id(), SeqRange::new(range.after, range.through.min(state.stored_through)))];
    let wanted = WantedBatches::All { accepted_since: Moment::at(plan.time(settled)) };
    let mut searches = Vec::new();
    for LeafTenant { aggregation, tenant, .. } in plan.leaf_tenants() {
        let request = GapsRequest { tenant, matchers: aggregation.query.matchers(), ranges: &ranges, wanted };
        searches.push(plan.tiers.gap_causes(request));
    }

    let causes: BTreeSet<_> = join_all(searches).await.into_iter().flatten().collect();
    Ok(causes.into_iter().map(gap_warning).collect())
}

pub(super) fn gap_warning(cause: GapCause) -> String {
    format!("the step may be partial: lines may be missing, because {}", cause.describe())
}
