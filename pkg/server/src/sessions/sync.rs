//! Sends the records of this member to all others (docs/adr/0020-session-records.md).
//!
//! Invariant: a cursor moves only when its member has answered, so nothing is skipped. A member
//! that is new or has restarted gets all records, as does everybody when the set of members
//! changes.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use tailwater_cluster::Members;
use tailwater_model::Backoff;
use tailwater_sessions::Table;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::Hub;
use crate::cluster::peers::Peer;

/// Size after which a call takes no further record.
const MAX_CALL_BYTES: usize = 512 << 10;

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));

/// Shortest time between two calls to a member, so that a burst of changes shares calls.
const PAUSE: Duration = Duration::from_millis(10);

/// Longest waits of a request for all other members, and for one of them.
const WAIT_FOR_ALL: Duration = Duration::from_millis(200);
const WAIT_FOR_ONE: Duration = Duration::from_millis(800);

/// Sends records to the member at an address.
pub(crate) type SendRecords = Box<dyn Fn(SocketAddr, Bytes) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// Never returns while there is gossip.
pub(super) async fn run(hub: &Hub, mut members: watch::Receiver<Arc<Members>>, send: &SendRecords) {
    loop {
        let peers = Peer::all_but(hub.member(), &members.borrow_and_update());
        hub.acknowledged.send_replace(peers.iter().map(|peer| (peer.name.clone(), 0)).collect());

        let sending = join_all(peers.iter().map(|peer| keep_current(hub, &peer.name, peer.address, send)));
        let peers_changed =
            async { members.wait_for(|members| Peer::all_but(hub.member(), members) != peers).await.is_ok() };
        tokio::select! {
            _ = sending, if !peers.is_empty() => {}
            has_gossip = peers_changed => {
                if !has_gossip {
                    return;
                }
            }
        }
    }
}

async fn keep_current(hub: &Hub, name: &str, address: SocketAddr, send: &SendRecords) {
    let known_before = hub.read(Table::last_change);
    let mut cursor = 0;
    let mut backoff = BACKOFF;

    loop {
        hub.next_outgoing(cursor).await;

        let (records, next) = hub.read(|table| table.changes_after(cursor, known_before, MAX_CALL_BYTES));
        if !records.is_empty() {
            let sent = timeout(CALL_TIMEOUT, send(address, records.into())).await;
            if let Err(error) = sent.unwrap_or_else(|_| Err("no response".to_owned())) {
                hub.metrics.sync_failures.inc();
                tracing::debug!(member = name, error, "records of sessions were not sent");
                sleep(backoff.next_delay()).await;
                continue;
            }
        }

        cursor = next;
        backoff = BACKOFF;
        hub.acknowledged.send_modify(|all| {
            all.insert(name.to_owned(), cursor);
        });
        sleep(PAUSE).await;
    }
}

/// Waits until the other members have the changes so far, for a second at most.
pub(super) async fn replicated(hub: &Hub) {
    let change = hub.last_urgent();
    let mut acknowledged = hub.acknowledged.subscribe();
    let count = |all: &HashMap<String, u64>| all.values().filter(|cursor| **cursor >= change).count();

    if timeout(WAIT_FOR_ALL, acknowledged.wait_for(|all| count(all) == all.len())).await.is_err() {
        let _in_time = timeout(WAIT_FOR_ONE, acknowledged.wait_for(|all| count(all) > 0)).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use futures_util::FutureExt as _;
    use tailwater_sessions::AgentKey;
    use tailwater_sessions::protocol::Hello;

    use super::*;
    use crate::sessions::Urgency;
    use crate::sessions::testing::{Setup, at, members, session};

    /// Merges records into a hub, after refusing some calls.
    fn deliver_to(receiver: &Setup, failures: u32) -> SendRecords {
        let hub = Arc::clone(&receiver.hub);
        let calls = AtomicU32::new(0);
        Box::new(move |_, records| {
            if calls.fetch_add(1, Ordering::Relaxed) < failures {
                return std::future::ready(Err("refused".to_owned())).boxed();
            }
            hub.merge(&records);
            std::future::ready(Ok(())).boxed()
        })
    }

    #[tokio::test(start_paused = true)]
    async fn records_are_sent_again_after_failures() {
        let sender = Setup::with_session();
        let receiver = Setup::new();
        let gossip = sender.join("a", &["a", "b"]);
        let send = deliver_to(&receiver, 3);

        timeout(Duration::from_secs(60), run(&sender.hub, gossip.subscribe(), &send)).await.unwrap_err();
        assert_eq!(receiver.session(), session("s"));
        assert_eq!(sender.hub.metrics.sync_failures.get(), 3);
        assert_eq!(sender.hub.acknowledged.borrow()["b"], sender.hub.last_urgent());
    }

    #[tokio::test(start_paused = true)]
    async fn new_member_gets_earlier_records() {
        let sender = Setup::with_session();
        let receiver = Setup::new();
        let gossip = sender.join("a", &["a"]);
        let send = deliver_to(&receiver, 0);

        let mut running = Box::pin(run(&sender.hub, gossip.subscribe(), &send));
        timeout(Duration::from_secs(5), &mut running).await.unwrap_err();
        assert_eq!(receiver.hub.read(Table::last_change), 0);

        gossip.send_replace(members(&["a", "b"]));
        timeout(Duration::from_secs(5), &mut running).await.unwrap_err();
        assert_eq!(receiver.session(), session("s"));

        drop(gossip);
        running.await;
    }

    #[tokio::test(start_paused = true)]
    async fn request_waits_for_members_only_for_a_while() {
        let setup = Setup::with_session();
        let last = setup.hub.last_urgent();

        for (of_b, of_c, wait) in
            [(last, last, Duration::ZERO), (last, 0, WAIT_FOR_ALL), (0, 0, WAIT_FOR_ALL + WAIT_FOR_ONE)]
        {
            setup.hub.acknowledged.send_replace([("b".to_owned(), of_b), ("c".to_owned(), of_c)].into());
            let start = tokio::time::Instant::now();
            replicated(&setup.hub).await;
            assert_eq!(start.elapsed(), wait);
        }
    }

    #[test]
    fn merged_connections_of_the_previous_process_are_closed() {
        let other = Setup::new();
        other.hub.change(Urgency::Now, |table| {
            for member in ["a", "b"] {
                table.update_agent(&AgentKey::new("t", member), |agent| {
                    agent.connect(&Hello::default(), member, 0, at(0))
                });
            }
        });
        let (records, _) = other.hub.read(|table| table.changes_after(0, u64::MAX, usize::MAX));

        let setup = Setup::new();
        let _gossip = setup.join("a", &["a", "b"]);
        setup.hub.merge(&[&records[..], b"torn"].concat());

        let is_connected = |id| setup.hub.read(|table| table.agent("t", id).unwrap().is_connected);
        assert!(!is_connected("a"));
        assert!(is_connected("b"));
        assert_eq!(setup.hub.metrics.sync_failures.get(), 1);
    }
}
