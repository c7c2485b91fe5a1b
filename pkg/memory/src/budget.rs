//! Runs queries within one budget.
//!
//! The need of a query is known only when it has run. It gets its whole limit if memory abounds.
//! Otherwise it gets a small *allowance*, and begins again with a larger one if that is too little.
//!
//! Invariants:
//! * A query holds no memory while it waits for some, so queries cannot deadlock.
//! * Each size of attempts has a pool of its own, so none waits for a larger one.
//! * The last attempt has the whole limit, even if that exceeds the budget.

use std::sync::Arc;

use prometheus_client::registry::Registry;

use crate::metrics::Metrics;
use crate::pool::{Party, Pool, Reservation};

/// Allowance of a first attempt while memory is short, in bytes. Most queries need far less.
const SMALL_BYTES: usize = 8 << 20;

/// Allowance of the second attempt, in bytes.
const MEDIUM_BYTES: usize = 64 << 20;

/// Peak memory of a large query per byte of its allowance. Results exist twice while they merge.
const PEAK_FACTOR: usize = 2;

tokio::task_local! {
    static ALLOWANCE: usize;
}

/// Returns the memory of the attempt that this task runs, in bytes. `None` outside of
/// [`Budget::run`].
#[must_use]
pub fn allowance() -> Option<usize> {
    ALLOWANCE.try_with(|bytes| *bytes).ok()
}

/// The reason for a query. Those of a tenant take turns with each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Purpose {
    /// A request of a client, or its read of a log on another member.
    Request,
    /// A slice of the query of another member.
    Slice,
    /// The evaluation of a rule.
    Rule,
}

/// The way in which a query depends on its memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demand {
    /// It gives its full result, or fails for lack of memory.
    Elastic,
    /// Less than its limit would change its result.
    Whole,
}

/// The memory that a query asks for.
#[derive(Clone, Debug)]
pub struct Claim {
    /// The tenant, or the list of tenants.
    pub tenant: Arc<str>,
    /// See [`Purpose`].
    pub purpose: Purpose,
    /// See [`Demand`].
    pub demand: Demand,
    /// The largest allowance, in bytes.
    pub limit: usize,
}

/// A size of attempts.
#[derive(Debug)]
struct Tier {
    max_allowance: usize,
    /// Reserved memory per byte of allowance.
    factor: usize,
    pool: Arc<Pool>,
}

impl Tier {
    fn allowance(&self, claim: &Claim) -> usize {
        self.max_allowance.min(claim.limit)
    }

    fn peak(&self, claim: &Claim) -> usize {
        self.allowance(claim).saturating_mul(self.factor)
    }
}

/// See the module documentation.
#[derive(Debug)]
pub struct Budget {
    /// In ascending order.
    tiers: [Tier; 3],
    metrics: Metrics,
}

impl Budget {
    /// Creates a budget of so many bytes.
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        let metrics = Metrics::default();
        metrics.budget_bytes.set(i64::try_from(bytes).unwrap_or(i64::MAX));
        let tiers = [
            Tier { max_allowance: SMALL_BYTES, factor: 1, pool: Pool::new(bytes / 4, metrics.clone()) },
            Tier { max_allowance: MEDIUM_BYTES, factor: PEAK_FACTOR, pool: Pool::new(bytes / 4, metrics.clone()) },
            Tier { max_allowance: usize::MAX, factor: PEAK_FACTOR, pool: Pool::new(bytes / 2, metrics.clone()) },
        ];
        Self { tiers, metrics }
    }

    /// Adds the metrics. `users` names those who share the budget, for the help texts.
    pub fn register_metrics(&self, registry: &mut Registry, users: &str) {
        self.metrics.register(registry, users);
    }

    pub(crate) fn largest_pool(&self) -> &Arc<Pool> {
        let [.., largest] = &self.tiers;
        &largest.pool
    }

    /// Makes attempts with growing allowances, until one has no error that `lacks_memory`.
    ///
    /// # Errors
    /// That of the last attempt.
    pub async fn run<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        claim: Claim,
        lacks_memory: fn(&E) -> bool,
        attempt: impl FnMut(usize) -> F,
    ) -> Result<T, E> {
        Ok(self.run_and_hold(claim, lacks_memory, attempt, || ()).await?.0)
    }

    /// Like [`Budget::run`], and the memory stays reserved. `on_long_wait` is called before the
    /// query waits for large ones.
    ///
    /// # Errors
    /// That of the last attempt.
    pub async fn run_and_hold<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        claim: Claim,
        lacks_memory: fn(&E) -> bool,
        mut attempt: impl FnMut(usize) -> F,
        mut on_long_wait: impl FnMut(),
    ) -> Result<(T, Reservation), E> {
        let mut needed = if claim.demand == Demand::Whole { claim.limit } else { 0 };
        loop {
            let (allowance, reservation) = self.reserve(&claim, needed, &mut on_long_wait).await;
            match ALLOWANCE.scope(allowance, attempt(allowance)).await {
                Err(error) if allowance < claim.limit && lacks_memory(&error) => {}
                result => return result.map(|value| (value, reservation)),
            }
            self.metrics.restarts.inc();
            needed = allowance + 1;
        }
    }

    /// Reserves memory for an allowance of at least `needed` bytes, and returns that allowance.
    async fn reserve(&self, claim: &Claim, needed: usize, on_long_wait: &mut impl FnMut()) -> (usize, Reservation) {
        let party = Party { tenant: Arc::clone(&claim.tenant), purpose: claim.purpose };
        let least = self.tiers.partition_point(|tier| tier.max_allowance < needed);
        for (index, tier) in self.tiers.iter().enumerate().skip(least).rev() {
            // A slow query must not keep out others with memory that it may never need.
            if (index == least || tier.pool.can_spare(tier.peak(claim)))
                && let Some(reservation) = tier.pool.try_reserve(party.clone(), tier.peak(claim))
            {
                return (tier.allowance(claim), reservation);
            }
        }
        if least > 0 {
            on_long_wait();
        }
        let tier = &self.tiers[least];
        (tier.allowance(claim), tier.pool.reserve(party, tier.peak(claim)).await)
    }
}
