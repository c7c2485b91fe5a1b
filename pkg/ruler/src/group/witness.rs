//! Tells the notifier from the saved states which firings are over.
//!
//! It does not ask the task of a group, which may be busy, or gone because its member stops.

use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tailwater_notify::{Firing, Subject, Witness};
use tailwater_store::objects::Objects;
use tokio::time::{Instant, timeout};

use super::lease::read_saved;
use super::state::GroupState;
use crate::definitions::GroupId;

/// Time limit of a read. It leaves a group that is handed over the time for its last message.
const READ_TIMEOUT: Duration = Duration::from_millis(1500);

/// Time without reads after a failed one. A receiver gets one message at a time, so their waits for
/// a store that is away would add up.
const REST: Duration = Duration::from_secs(10);

pub(crate) struct SavedStates {
    objects: Objects,
    failed_at: Mutex<Option<Instant>>,
}

impl SavedStates {
    pub(crate) fn new(objects: Objects) -> Self {
        Self { objects, failed_at: Mutex::default() }
    }

    async fn read(&self, id: &GroupId) -> Option<GroupState> {
        if self.failed_at.lock().is_some_and(|time| time.elapsed() < REST) {
            return None;
        }

        // The group's own requests report a store that fails.
        let Ok(Ok(state)) = timeout(READ_TIMEOUT, read_saved(&self.objects, id)).await else {
            *self.failed_at.lock() = Some(Instant::now());
            return None;
        };
        state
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
