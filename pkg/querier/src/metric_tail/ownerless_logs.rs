//! Lines in blocks of logs without an owner, which a metric feed cannot read by position. They are
//! read once, for the windows of the first steps.
//!
//! Invariants:
//! * Logs that the feed reads by position are excluded, all others are read entirely. If a log that
//!   was included here is listed later and has blocks, all aggregates are reset
//!   ([`super::collector`]).
//! * Ownerless logs do not grow, so they are read again only after a reset.
//! * Until they have been read, every step has a warning. A read that takes longer than a step is
//!   continued by the next one.
//! * If logs read their own blocks, nothing is read here.

use std::sync::Arc;

use futures_util::future::try_join_all;
use tailwater_model::{LogId, Seq, SeqRange};
use tailwater_wire::log::{LogError, LogFuture, add_warnings};
use tokio::time::Instant;

use super::aggregates::PartialSeries;
use super::{BlockBoundaries, StepPlan};

/// See the module documentation.
#[derive(Default)]
pub(super) struct OwnerlessLogs {
    /// Logs excluded from the last read. `None`: no read has started.
    excluded_logs: Option<Vec<LogId>>,
    loaded: bool,
    pending_read: Option<LogFuture<BlockContribution>>,
}

/// Series of ownerless logs, with the reasons for missing lines.
#[derive(Default)]
pub(super) struct BlockContribution {
    pub(super) parts: Vec<PartialSeries>,
    pub(super) read_warnings: Vec<String>,
}

impl OwnerlessLogs {
    /// Returns whether the last read may include lines of a log.
    pub(super) fn may_include(&self, log: LogId) -> bool {
        self.excluded_logs.as_ref().is_some_and(|excluded_logs| !excluded_logs.contains(&log))
    }

    /// Discards the result, so that the next step reads the lines again.
    pub(super) fn reset(&mut self) {
        *self = Self::default();
    }

    /// Excludes further logs from the read by restarting it. Returns false if it has finished.
    pub(super) fn exclude_more_logs(&mut self) -> bool {
        if !self.loaded {
            self.reset();
        }
        !self.loaded
    }

    /// Reads the lines unless they have been read, up to a deadline.
    ///
    /// # Errors
    /// [`LogError::TooLarge`].
    pub(super) async fn read(
        &mut self,
        plan: &Arc<StepPlan>,
        logs: Vec<LogId>,
        step: u32,
        memory_limits: &[usize],
        deadline: Instant,
    ) -> Result<BlockContribution, LogError> {
        if self.loaded || plan.blocks.is_none() {
            return Ok(BlockContribution::default());
        }
        let pending_read = self.pending_read.get_or_insert_with(|| {
            let boundaries = logs.iter().map(|log| (*log, Seq::BEGINNING)).collect();
            self.excluded_logs = Some(logs);
            Box::pin(read_blocks(Arc::clone(plan), boundaries, step..u32::MAX, memory_limits.to_vec()))
        });
        let incomplete = |warning| Ok(BlockContribution { parts: Vec::new(), read_warnings: vec![warning] });
        let Ok(read) = tokio::time::timeout_at(deadline, pending_read).await else {
            return incomplete(missing_warning("they were not read in time"));
        };
        self.pending_read = None;
        match read {
            Ok(read) => {
                self.loaded = true;
                Ok(read)
            }
            Err(error @ LogError::TooLarge { .. }) => Err(error),
            Err(error) => incomplete(warning_for(&error)),
        }
    }
}

/// Reads the samples of some steps from blocks. Logs in `boundaries` are read up to a position, all
/// others entirely.
///
/// # Errors
/// [`LogError::TooLarge`], or blocks are unreadable.
pub(super) async fn read_blocks(
    plan: Arc<StepPlan>,
    boundaries: BlockBoundaries,
    steps: std::ops::Range<u32>,
    memory_limits: Vec<usize>,
) -> Result<BlockContribution, LogError> {
    let Some(blocks) = plan.blocks.clone() else { return Ok(BlockContribution::default()) };
    // The reader needs an ID, which may be that of no log.
    let reader = blocks.through(boundaries, LogId::from_u128(0), std::time::Instant::now());
    let request = |leaf_tenant: super::LeafTenant<'_>| {
        let memory_limit = memory_limits.get(leaf_tenant.leaf).copied().unwrap_or_default();
        reader.samples(plan.samples_request(
            leaf_tenant,
            SeqRange::new(Seq::BEGINNING, Seq::MAX),
            steps.clone(),
            None,
            memory_limit,
        ))
    };
    let answers = try_join_all(plan.leaf_tenants().map(request).collect::<Vec<_>>()).await?;
    let mut contribution = BlockContribution::default();
    for (leaf_tenant, sampled) in plan.leaf_tenants().zip(answers) {
        add_warnings(&mut contribution.read_warnings, sampled.warnings);
        contribution.parts.push(PartialSeries {
            leaf: leaf_tenant.leaf,
            tenant: leaf_tenant.tenant.clone(),
            series: sampled.series,
        });
    }
    Ok(contribution)
}

/// Returns the warning of steps while blocks are unreadable.
pub(super) fn warning_for(error: &LogError) -> String {
    match error {
        LogError::Unavailable { reason, .. } => missing_warning(reason),
        other => missing_warning(&other.to_string()),
    }
}

pub(super) fn missing_warning(reason: &str) -> String {
    format!("flushed lines from WALs that no ingester has any more are missing: {reason}")
}
