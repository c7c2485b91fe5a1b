//! The logs that were given up, for readers that count lines. No block records such a gap, and the
//! log may have come and gone between two of their reads.

use std::collections::BTreeSet;
use std::time::Duration;

use tailwater_model::{LogId, TenantId, Timestamp};

use super::CLOCK_MARGIN;
use crate::LogSet;

/// The logs whose loss a reader has dealt with. The roster bounds their number.
pub(crate) struct GivenUpLogs {
    known: BTreeSet<LogId>,
    tenants: Vec<TenantId>,
    since: Timestamp,
}

impl GivenUpLogs {
    /// Returns the state of a reader that begins now, which the losses so far do not concern.
    pub(crate) fn new(log_set: &dyn LogSet, tenants: &[TenantId], now: Timestamp) -> Self {
        let since = now.saturating_sub(CLOCK_MARGIN);
        let mut logs = Self { known: BTreeSet::new(), tenants: tenants.to_vec(), since };
        logs.update(log_set);
        logs
    }

    /// Returns true if a log that may have had lines of the reader was given up since the last call.
    pub(crate) fn update(&mut self, log_set: &dyn LogSet) -> bool {
        let earlier = std::mem::take(&mut self.known);
        let mut has_new_loss = false;
        for tenant in &self.tenants {
            for ended in log_set.ended_within(Duration::MAX, tenant, self.since) {
                if ended.head.is_none() {
                    self.known.insert(ended.log);
                    has_new_loss |= ended.may_have_tenant && !earlier.contains(&ended.log);
                }
            }
        }
        has_new_loss
    }
}
