//! Discovery of members through seeds. Host names are resolved repeatedly, because their addresses
//! change.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use tailwater_model::with_jitter;
use tokio::net::lookup_host;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

/// Interval at which seeds are contacted while no other member is known.
const ISOLATED_LOOKUP_INTERVAL: Duration = Duration::from_secs(1);

/// Interval at which seeds are contacted otherwise. It lets two halves of a cluster that have
/// forgotten each other reunite.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(15);

/// Number of attempts without another member after which that is logged.
const ROUNDS_BEFORE_WARNING: u64 = 10;

/// Timeout for resolving a name.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of addresses to contact at a time. They are selected at random.
const MAX_CONTACTS: usize = 16;

/// Resolves the seeds at intervals and sends their addresses to `contacts`, until its receiver is
/// dropped. `isolated` is true while no other member is known.
pub(super) async fn run(
    seeds: Vec<String>,
    own_address: SocketAddr,
    isolated: watch::Receiver<bool>,
    contacts: mpsc::Sender<Vec<SocketAddr>>,
) {
    let mut failing = BTreeSet::new();
    let mut isolated_rounds = 0_u64;
    loop {
        let mut addresses = BTreeSet::new();
        for (seed, result) in join_all(seeds.iter().map(async |seed| (seed, resolve(seed).await))).await {
            match result {
                Ok(resolved) => {
                    addresses.extend(resolved);
                    if failing.remove(seed) {
                        tracing::info!(%seed, "the seed is found again");
                    }
                }
                // A headless service has no addresses until its first pod is ready, so a failure is
                // logged only once.
                Err(reason) => {
                    if failing.insert(seed.clone()) {
                        tracing::warn!(%seed, %reason, "the seed is not found; trying again");
                    }
                }
            }
        }
        let mut addresses: Vec<_> = addresses.into_iter().collect();
        fastrand::shuffle(&mut addresses);
        addresses.truncate(MAX_CONTACTS);

        isolated_rounds = if *isolated.borrow() { isolated_rounds + 1 } else { 0 };
        if isolated_rounds == ROUNDS_BEFORE_WARNING && addresses.iter().any(|address| *address != own_address) {
            tracing::warn!(
                ?addresses,
                "no other member responds to gossip; if another member is running, check --join, the UDP port, \
                 cluster.secret and memberlist.cluster_label"
            );
        }

        if contacts.send(addresses).await.is_err() {
            return;
        }
        let interval = if *isolated.borrow() { ISOLATED_LOOKUP_INTERVAL } else { LOOKUP_INTERVAL };
        sleep(with_jitter(interval)).await;
    }
}

async fn resolve(seed: &str) -> Result<Vec<SocketAddr>, String> {
    if let Ok(address) = seed.parse() {
        return Ok(vec![address]);
    }
    match timeout(LOOKUP_TIMEOUT, lookup_host(seed)).await {
        Ok(Ok(addresses)) => Ok(addresses.collect()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no response within {LOOKUP_TIMEOUT:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn seeds_are_resolved_or_rejected() {
        assert_eq!(resolve("10.0.0.1:7946").await, Ok(vec![([10, 0, 0, 1], 7946).into()]));
        assert!(resolve("localhost:7946").await.unwrap().iter().all(|a| a.ip().is_loopback() && a.port() == 7946));
        // The maximum length of a label is 63 characters. The resolver rejects this name without
        // asking a server.
        let impossible = format!("{}.invalid:1", "x".repeat(64));
        for invalid in [impossible.as_str(), "nonsense", "host:port", ""] {
            assert!(resolve(invalid).await.is_err(), "{invalid}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn seeds_are_contacted_more_often_while_isolated() {
        let (isolated, is_isolated) = watch::channel(true);
        let (contacts, mut received) = mpsc::channel(1);
        tokio::spawn(run(vec!["10.0.0.1:1".to_owned()], ([10, 0, 0, 2], 1).into(), is_isolated, contacts));
        let start = tokio::time::Instant::now();
        for _ in 0..5 {
            assert_eq!(received.recv().await.unwrap().len(), 1);
        }
        assert!(start.elapsed() <= Duration::from_secs(5));
        isolated.send_replace(false);
        received.recv().await.unwrap();
        let joined = tokio::time::Instant::now();
        received.recv().await.unwrap();
        received.recv().await.unwrap();
        assert!(joined.elapsed() >= Duration::from_secs(7), "{:?}", joined.elapsed());
    }
}
