//! The memory of the reads that this member does for the queries of others.
//!
//! Invariant: it is apart from that of its own queries, and such a read calls no other member. So a
//! query that holds memory waits only for reads that can end by themselves.

use std::sync::Arc;

use tailwater_memory::{Budget, Claim, Demand, Purpose};
use tailwater_wire::log::{LogError, LogFuture, SampledSeries, SamplesRequest, SelectRequest, SelectedLines};
use tonic::Status;

use super::errors;

/// `None`: only the limit of each request holds.
#[derive(Clone)]
pub(super) struct ReadMemory(pub(super) Option<Arc<Budget>>);

impl ReadMemory {
    pub(super) async fn select(
        &self,
        purpose: Purpose,
        request: SelectRequest,
        read: impl Fn(SelectRequest) -> LogFuture<SelectedLines>,
    ) -> Result<SelectedLines, Status> {
        let tenant = request.view.tenant().as_str().into();
        let claim = Claim { tenant, purpose, demand: Demand::Elastic, limit: request.max_bytes };
        self.run(claim, |max_bytes| read(SelectRequest { max_bytes, ..request.clone() })).await
    }

    pub(super) async fn samples(
        &self,
        purpose: Purpose,
        request: SamplesRequest,
        read: impl Fn(SamplesRequest) -> LogFuture<SampledSeries>,
    ) -> Result<SampledSeries, Status> {
        // The memory of a tally decides what it forgets.
        let demand = if request.query.tally().is_some() { Demand::Whole } else { Demand::Elastic };
        let claim = Claim { tenant: request.view.tenant().as_str().into(), purpose, demand, limit: request.max_bytes };
        self.run(claim, |max_bytes| read(SamplesRequest { max_bytes, ..request.clone() })).await
    }

    async fn run<T>(&self, claim: Claim, attempt: impl Fn(usize) -> LogFuture<T>) -> Result<T, Status> {
        let result = match &self.0 {
            Some(budget) => budget.run(claim, |error| matches!(error, LogError::TooLarge { .. }), attempt).await,
            None => attempt(claim.limit).await,
        };
        result.map_err(|error| errors::to_status(&error))
    }
}
