//! Tells the notifier from the saved states which firings are over.
//!
//! It does not ask the task of a group, which may be busy, or gone because its member stops.

use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tailwater_notify::{Firing, Notifier, RuleName, Subject, Witness};
use tailwater_store::objects::Objects;
use tokio::time::{Instant, timeout};

use super::lease::read_saved;
use super::state::GroupState;
use crate::definitions::GroupId;

/// Time limit of a read. It leaves a group that is handed over the time for its last message.
const READ_TIMEOUT: Duration = Duration::from_millis(1500);

/// A receiver gets one message at a time, so the waits for a slow store add up. Once they reach
/// [`READ_TIMEOUT`] within this time, messages leave unchecked for the rest of it.
const PERIOD: Duration = Duration::from_secs(10);

/// The time for which reads have held up messages in the present period.
struct Waits {
    period_began: Instant,
    total: Duration,
    /// Reads for several receivers overlap, and that time counts once.
    counted_until: Instant,
}

impl Waits {
    fn begin(now: Instant) -> Self {
        Self { period_began: now, total: Duration::ZERO, counted_until: now }
    }

    fn admit(&mut self, now: Instant) -> bool {
        if now >= self.period_began + PERIOD {
            *self = Self::begin(now);
        }
        self.total < READ_TIMEOUT
    }

    fn add(&mut self, began: Instant, ended: Instant) {
        self.total += ended.saturating_duration_since(began.max(self.counted_until));
        self.counted_until = ended;
    }
}

pub(crate) struct SavedStates {
    objects: Objects,
    waits: Mutex<Waits>,
}

impl SavedStates {
    pub(crate) fn new(objects: Objects) -> Self {
        Self { objects, waits: Mutex::new(Waits::begin(Instant::now())) }
    }

    async fn read(&self, id: &GroupId) -> Option<GroupState> {
        let began = Instant::now();
        if !self.waits.lock().admit(began) {
            return None;
        }

        let outcome = timeout(READ_TIMEOUT, read_saved(&self.objects, id)).await;
        self.waits.lock().add(began, Instant::now());
        // The group's own requests report a store that fails.
        outcome.ok()?.ok()?
    }
}

impl Witness for SavedStates {
    fn past_firings(&self, Subject { tenant, rule, receiver }: Subject) -> BoxFuture<'_, Vec<Firing>> {
        Box::pin(async move {
            let id = GroupId { tenant, namespace: rule.namespace, name: rule.group };
            self.read(&id).await.map(|state| state.past_firings(&rule.rule, &receiver)).unwrap_or_default()
        })
    }
}

/// Takes the past firings of another member's state out of the messages that wait. They would be
/// saved as undelivered, after which no read could show that they are past.
pub(super) fn forget_past(notifier: &Notifier, id: &GroupId, state: &GroupState) {
    for name in state.rules.iter().map(|rule| &rule.name) {
        let rule = RuleName { namespace: id.namespace.clone(), group: id.name.clone(), rule: name.clone() };
        for receiver in notifier.lagging(&id.tenant, &rule).into_keys() {
            let past = state.past_firings(name, &receiver);
            notifier.forget_past(&Subject { tenant: id.tenant.clone(), rule: rule.clone(), receiver }, &past);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const READ: Duration = Duration::from_millis(500);

    #[test]
    fn slow_store_delays_a_series_of_messages_by_one_timeout() {
        let start = Instant::now();
        let mut waits = Waits::begin(start);
        let mut now = start;
        for _message in 0..100 {
            if waits.admit(now) {
                waits.add(now, now + READ);
                now += READ;
            }
        }

        assert_eq!(now - start, READ_TIMEOUT);
        assert!(waits.admit(start + PERIOD));
    }

    #[test]
    fn simultaneous_reads_count_once() {
        let start = Instant::now();
        let mut waits = Waits::begin(start);
        for _receiver in 0..100 {
            waits.add(start, start + READ);
        }
        assert!(waits.admit(start + READ));
    }
}
