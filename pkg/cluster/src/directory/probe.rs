//! Requests for the heads of all holders of a log, shared by its follows on replicas.
//!
//! Invariant: all follows of a log probe at the same times, and share one round of requests then. A
//! change of the routes starts another round.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt as _, Shared};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::routes::{Heads, LogRoutes, Routes};

/// Interval at which better holders are probed while a replica is followed.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The answers of a round.
pub(super) type SharedHeads = Shared<BoxFuture<'static, Arc<Heads>>>;

/// The probes of one log.
pub(super) struct Probes {
    origin: Instant,
    last: Mutex<Option<Round>>,
}

struct Round {
    routes: Arc<Routes>,
    /// Time at which the next round is due.
    expires_at: Instant,
    heads: SharedHeads,
}

impl Default for Probes {
    fn default() -> Self {
        Self { origin: Instant::now(), last: Mutex::default() }
    }
}

impl Probes {
    /// Returns the time of the next round.
    pub(super) fn next_due(&self) -> Instant {
        let now = Instant::now();
        let since_last = Duration::from_nanos_u128((now - self.origin).as_nanos() % PROBE_INTERVAL.as_nanos());
        now + PROBE_INTERVAL - since_last
    }
}

impl LogRoutes {
    /// Joins the current round, or starts it.
    pub(super) fn probe(self: &Arc<Self>) -> SharedHeads {
        let routes = self.routes();
        let mut last = self.probes.last.lock();
        if let Some(round) = &*last
            && Instant::now() < round.expires_at
            && Arc::ptr_eq(&round.routes, &routes)
        {
            return round.heads.clone();
        }

        // As a task, the round ends even if all its follows are dropped.
        let log_routes = Arc::clone(self);
        let asked = Arc::clone(&routes);
        let task = tokio::spawn(async move { log_routes.heads(asked.list.iter(), false).await });
        let heads = task.map(|heads| Arc::new(heads.unwrap_or_default())).boxed().shared();

        *last = Some(Round { routes, expires_at: self.probes.next_due(), heads: heads.clone() });
        heads
    }
}
