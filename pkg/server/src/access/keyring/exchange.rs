//! Sends the known signing keys to all other members, and learns which of them ignore keys.
//!
//! Invariant: gossip only supplies addresses. A member counts as one of an earlier release only
//! after it has answered a call, so a stranger in gossip cannot bring the old key of cookies back.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use tailwater_cluster::Members;
use tailwater_model::Backoff;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{Keyring, REFRESH_INTERVAL};
use crate::cluster::peers::Peer;

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));

/// Sends keys to the member at an address. The result is false if that member ignores them.
pub(crate) type SendKeys = Box<dyn Fn(SocketAddr, Bytes) -> BoxFuture<'static, Result<bool, String>> + Send + Sync>;

/// Never returns while there is gossip. `name` is that of this member.
pub(in crate::access) async fn run(
    keyring: &Keyring,
    name: &str,
    mut members: watch::Receiver<Arc<Members>>,
    send: &SendKeys,
) {
    loop {
        let peers = Peer::all_but(name, &members.borrow_and_update());
        keyring.change_legacy_members(|legacy| legacy.retain(|peer| peers.contains(peer)));

        let sending = join_all(peers.iter().map(|peer| keep_informed(keyring, peer, send)));
        let peers_changed = async { members.wait_for(|members| Peer::all_but(name, members) != peers).await.is_ok() };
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

async fn keep_informed(keyring: &Keyring, peer: &Peer, send: &SendKeys) {
    let mut backoff = BACKOFF;
    loop {
        let sent = timeout(CALL_TIMEOUT, send(peer.address, keyring.encode().into())).await;
        let took_keys = match sent.unwrap_or_else(|_| Err("no response".to_owned())) {
            Ok(took_keys) => took_keys,
            Err(error) => {
                tracing::debug!(member = peer.name, error, "signing keys were not sent");
                sleep(backoff.next_delay()).await;
                continue;
            }
        };

        keyring.change_legacy_members(|legacy| {
            if took_keys {
                legacy.remove(peer);
            } else {
                legacy.insert(peer.clone());
            }
        });
        backoff = BACKOFF;
        sleep(REFRESH_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::super::tests::open;
    use super::*;
    use crate::sessions::testing::members;

    #[tokio::test(start_paused = true)]
    async fn member_is_old_only_by_its_answer_and_until_it_leaves() {
        for (answer, is_old) in [(Ok(true), false), (Err("refused".to_owned()), false), (Ok(false), true)] {
            let keyring = open(&tempfile::tempdir().unwrap());
            let gossip = watch::Sender::new(members(&["a", "b"]));
            let send: SendKeys = Box::new(move |_, _| std::future::ready(answer.clone()).boxed());

            let mut running = Box::pin(run(&keyring, "a", gossip.subscribe(), &send));
            timeout(Duration::from_secs(5), &mut running).await.unwrap_err();
            assert_eq!(keyring.has_legacy_member(), is_old);

            gossip.send_replace(members(&["a"]));
            timeout(Duration::from_secs(5), &mut running).await.unwrap_err();
            assert!(!keyring.has_legacy_member());
        }
    }
}
