//! Partial aggregates for the windows of a metric feed.
//!
//! Invariants: each range aggregation uses at most [`StepPlan::memory`]. Panes that no later window
//! needs are removed.

use tailwater_logql::metric::{Column, Evaluated, EvaluationLimits, Steps, evaluate};
use tailwater_model::{Labels, TenantId};
use tailwater_wire::log::LogError;

use super::StepPlan;
use crate::Error;
use crate::query::metric::{MergedAggregates, in_order};

/// Series of a log for one range aggregation and tenant.
pub(super) struct PartialSeries {
    pub(super) leaf: usize,
    pub(super) tenant: TenantId,
    pub(super) series: Vec<(Labels, Column)>,
}

/// Partial aggregates per range aggregation. See the module documentation.
pub(super) struct WindowAggregates(Vec<MergedAggregates>);

impl WindowAggregates {
    pub(super) fn new(plan: &StepPlan) -> Self {
        Self(plan.compiled.distinct.iter().map(|_| MergedAggregates::default()).collect())
    }

    /// Returns the remaining memory per range aggregation, in bytes.
    pub(super) fn memory_limits(&self, plan: &StepPlan) -> Vec<usize> {
        self.0.iter().map(|merged| plan.memory.saturating_sub(merged.memory())).collect()
    }

    /// Adds the series of a log.
    ///
    /// # Errors
    /// The memory limit is exceeded. The aggregates are then incomplete and must be discarded.
    pub(super) fn add(&mut self, plan: &StepPlan, parts: Vec<PartialSeries>) -> Result<(), LogError> {
        for PartialSeries { leaf, tenant, series } in parts {
            if let Some(merged) = self.0.get_mut(leaf) {
                merged.add(series, plan.names_tenants().then_some(&tenant), plan.memory)?;
            }
        }
        Ok(())
    }

    /// Evaluates the expression at a step whose windows have been read.
    pub(super) fn evaluate(&self, plan: &StepPlan, step: u32) -> Result<Evaluated, Error> {
        let mut found = Vec::with_capacity(self.0.len());
        for (leaf, (aggregation, merged)) in plan.compiled.distinct.iter().zip(&self.0).enumerate() {
            found.push(merged.series_at(&aggregation.query, &plan.grid(leaf, u32::MAX), step)?);
        }
        let limits = EvaluationLimits { max_query_series: u32::try_from(plan.key.max_series).unwrap_or(u32::MAX) };
        let steps = Steps::instant(plan.time(step));
        Ok(evaluate(&plan.expr, steps, in_order(found, &plan.compiled.order), limits)?)
    }

    /// Removes all panes that only windows before `step` contain, and those beyond the lookback.
    pub(super) fn forget_before(&mut self, plan: &StepPlan, step: u32) {
        for (leaf, merged) in self.0.iter_mut().enumerate() {
            let grid = plan.grid(leaf, u32::MAX);
            let oldest_allowed = plan.lookback().cut_window(&grid, step).and_then(|oldest| grid.pane(oldest.nanos()));
            merged.forget_before(oldest_allowed.map_or(grid.window(step).start, |pane| pane.number));
        }
    }
}
