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
    let others = |members: &Members| {
        let alive = members.members.iter().filter(|member| member.alive && member.name != hub.member());
        alive.map(|member| (member.name.clone(), member.generation, member.grpc)).collect::<Vec<_>>()
    };
    loop {
        let peers = others(&members.borrow_and_update());
        hub.acknowledged.send_replace(peers.iter().map(|(name, ..)| (name.clone(), 0)).collect());
        let sending = join_all(peers.iter().map(|(name, _, address)| keep_current(hub, name, *address, send)));
        tokio::select! {
            _ = sending, if !peers.is_empty() => {}
            is_over = async { members.wait_for(|members| others(members) != peers).await.is_err() } => if is_over { return },
        }
    }
}

async fn keep_current(hub: &Hub, name: &str, address: SocketAddr, send: &SendRecords) {
    let (mut cursor, known_before, mut backoff) = (0, hub.read(Table::last_change), BACKOFF);
    loop {
        hub.next_outgoing(cursor).await;
        let (records, next) = hub.read(|table| table.changes_after(cursor, known_before, MAX_CALL_BYTES));
        if !records.is_empty() {
            let sent = timeout(CALL_TIMEOUT, send(address, records.into())).await;
            if let Err(error) = sent.unwrap_or_else(|_| Err("no answer".to_owned())) {
                hub.metrics.sync_failures.inc();
                tracing::debug!(member = name, error, "records of sessions were not sent");
                sleep(backoff.next_delay()).await;
                continue;
            }
        }
        (cursor, backoff) = (next, BACKOFF);
        hub.acknowledged.send_modify(|all| _ = all.insert(name.to_owned(), cursor));
        sleep(PAUSE).await;
    }
}

/// Waits until the other members have the changes so far, for a second at most.
pub(super) async fn replicated(hub: &Hub) {
    let (change, mut acknowledged) = (hub.last_urgent(), hub.acknowledged.subscribe());
    let count = |all: &HashMap<String, u64>| all.values().filter(|cursor| **cursor >= change).count();
    if timeout(WAIT_FOR_ALL, acknowledged.wait_for(|all| count(all) == all.len())).await.is_err() {
        let _in_time = timeout(WAIT_FOR_ONE, acknowledged.wait_for(|all| count(all) > 0)).await;
    }
}
