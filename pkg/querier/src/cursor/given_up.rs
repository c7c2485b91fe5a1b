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
    /// False while `known` may lack earlier losses, because no roster has been read.
    has_roster: bool,
    tenants: Vec<TenantId>,
    since: Timestamp,
}

impl GivenUpLogs {
    /// Returns the state of a reader that begins now, which the losses so far do not concern.
    pub(crate) fn new(log_set: &dyn LogSet, tenants: &[TenantId], now: Timestamp) -> Self {
        let since = now.saturating_sub(CLOCK_MARGIN);
        let mut logs = Self { known: BTreeSet::new(), has_roster: false, tenants: tenants.to_vec(), since };
        logs.update(log_set);
        logs
    }

    /// Returns true if a log that may have had wanted lines was given up since the last call.
    pub(crate) fn update(&mut self, log_set: &dyn LogSet) -> bool {
        let lost_logs = log_set.lost_logs().borrow().clone();
        let had_roster = std::mem::replace(&mut self.has_roster, lost_logs.is_some());
        let earlier = std::mem::take(&mut self.known);

        let mut has_new_loss = false;
        for tenant in &self.tenants {
            for ended in log_set.ended_within(Duration::MAX, tenant, self.since) {
                if ended.head.is_some() {
                    continue;
                }
                let mut lost = lost_logs.as_deref().unwrap_or_default().iter();
                let may_be_new = had_roster || lost.any(|it| it.log == ended.log && it.started_at >= self.since);
                has_new_loss |= may_be_new && ended.may_have_tenant && !earlier.contains(&ended.log);
                self.known.insert(ended.log);
            }
        }
        has_new_loss
    }
}
