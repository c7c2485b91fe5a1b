//! The budget of memory for queries, and the responses that hold a part of it.

use std::sync::Arc;

use bytes::Bytes;
use prometheus_client::registry::Registry;
use tailwater_config::Config;
use tailwater_memory::{Budget, Reservation};

/// The parts of `querier.memory_budget_mb`, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct MemoryShares {
    /// For the queries and rules that this process answers.
    pub(crate) own: usize,
    /// For the reads of other members.
    others: usize,
}

impl MemoryShares {
    pub(crate) fn new(config: &Config) -> Self {
        let total = match config.querier.memory_budget_mb {
            0 => tailwater_memory::process_limit() / 2,
            mebibytes => (mebibytes as usize).saturating_mul(1 << 20),
        };
        let others = if config.is_clustered() { total / 3 } else { 0 };
        Self { own: total - others, others }
    }

    pub(crate) fn budget_for_others(self, registry: &mut Registry) -> Arc<Budget> {
        let budget = Budget::new(self.others);
        let registry = registry.sub_registry_with_prefix("tailwater_cluster_read_memory");
        budget.register_metrics(registry, "reads for other members");
        Arc::new(budget)
    }
}

/// Returns a body whose memory stays reserved until it is sent or compressed.
pub(super) fn hold_until_sent(body: Vec<u8>, reservation: Option<Reservation>) -> Bytes {
    let Some(mut reservation) = reservation else { return body.into() };
    reservation.keep_only(body.len());
    Bytes::from_owner(HeldBody { body, _reservation: reservation })
}

struct HeldBody {
    body: Vec<u8>,
    _reservation: Reservation,
}

impl AsRef<[u8]> for HeldBody {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}
