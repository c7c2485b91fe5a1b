//! The schedule by which an issuer's documents are fetched.
//!
//! Invariants:
//! * A demand is answered by a fetch that began after it, so a key that was published before its
//!   first use is never refused.
//! * However many callers demand one, fetches are [`MIN_INTERVAL`] apart.

use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use tailwater_oidc::Error;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout};

/// Longest time for which a key is accepted after a reachable issuer has withdrawn it.
const INTERVAL: Duration = Duration::from_secs(300);
const RETRY_INTERVAL: Duration = Duration::from_secs(15);
const MIN_INTERVAL: Duration = Duration::from_secs(2);

/// Longest time for which a request waits. Senders of lines give up after 10 seconds.
const MAX_WAIT: Duration = Duration::from_secs(6);

struct Fetch {
    began_at: Instant,
    outcome: Result<(), Error>,
}

#[derive(Default)]
pub(in crate::access) struct Renewal {
    demand: Notify,
    last: watch::Sender<Option<Fetch>>,
}

impl Renewal {
    /// Calls `fetch` at once, regularly and on demand. Messages name `setting`. Never returns.
    pub(in crate::access) async fn run<F>(&self, setting: &str, failures: &Counter, fetch: impl Fn() -> F)
    where
        F: Future<Output = Result<(), Error>>,
    {
        let mut earlier = Ok(());
        loop {
            let began_at = Instant::now();
            let outcome = fetch().await;

            match &outcome {
                _ if outcome == earlier => {}
                Ok(()) => tracing::info!("{setting}: the keys can be fetched again"),
                Err(error) => {
                    tracing::warn!("{setting}: the keys cannot be fetched; the previous keys stay in use: {error}")
                }
            }
            if outcome.is_err() {
                failures.inc();
            }

            let interval = if outcome.is_ok() { INTERVAL } else { RETRY_INTERVAL };
            earlier = outcome.clone();
            self.last.send_replace(Some(Fetch { began_at, outcome }));

            let _demanded_or_due = timeout(interval, self.demand.notified()).await;
            sleep_until(began_at + MIN_INTERVAL).await;
        }
    }

    /// Asks for a fetch without waiting for it.
    pub(in crate::access) fn request(&self) {
        self.demand.notify_one();
    }

    /// Waits for a new fetch.
    ///
    /// # Errors
    /// It has failed, or takes too long.
    pub(in crate::access) async fn demand(&self) -> Result<(), Error> {
        let asked_at = Instant::now();
        let mut fetches = self.last.subscribe();
        self.request();

        let is_new = |last: &Option<Fetch>| last.as_ref().is_some_and(|fetch| fetch.began_at >= asked_at);
        let outcome = match timeout(MAX_WAIT, fetches.wait_for(is_new)).await {
            Ok(Ok(last)) => last.as_ref().map(|fetch| fetch.outcome.clone()),
            _ => None,
        };
        outcome.unwrap_or_else(|| Err(Error::Unavailable(format!("no response within {MAX_WAIT:?}"))))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    /// Returns the number of fetches that have begun. Each takes a second, and the third fails.
    fn start(renewal: &Arc<Renewal>) -> impl Fn() -> u64 + use<> {
        let count = Arc::new(AtomicU64::new(0));
        let renewal = Arc::clone(renewal);
        let counted = Arc::clone(&count);

        tokio::spawn(async move {
            let fetch = || async {
                let number = counted.fetch_add(1, Ordering::SeqCst) + 1;
                sleep(Duration::from_secs(1)).await;
                if number == 3 { Err(Error::Unavailable("away".into())) } else { Ok(()) }
            };
            renewal.run("test", &Counter::default(), fetch).await;
        });
        move || count.load(Ordering::SeqCst)
    }

    #[tokio::test(start_paused = true)]
    async fn demands_share_a_fetch_that_begins_after_them() {
        let renewal = Arc::default();
        let fetches = start(&renewal);
        sleep(Duration::from_millis(500)).await;

        let outcomes = join_all((0..50).map(|_| renewal.demand())).await;
        assert!(outcomes.iter().all(Result::is_ok));
        assert_eq!(fetches(), 2);

        assert_eq!(renewal.demand().await, Err(Error::Unavailable("away".into())));
    }

    #[tokio::test(start_paused = true)]
    async fn keys_are_renewed_and_sooner_after_a_failure() {
        let fetches = start(&Arc::default());

        sleep(2 * INTERVAL + Duration::from_secs(10)).await;
        assert_eq!(fetches(), 3);

        sleep(RETRY_INTERVAL).await;
        assert_eq!(fetches(), 4);
    }
}
