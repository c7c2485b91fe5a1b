//! The bounds on the calls to the provider, which anybody can cause.
//!
//! Invariant: one address holds only a few of the turns, so it cannot keep others from signing in.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_access::{BoundedMap, sender_network};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

const MAX_CALLS: usize = 8;
const MAX_CALLS_PER_ADDRESS: usize = 2;
const MAX_WAIT: Duration = Duration::from_secs(5);

/// The provider stores each device code, and may ration them.
const MAX_STARTS_PER_ADDRESS: u32 = 10;
const WINDOW: Duration = Duration::from_secs(60);

/// Most addresses that are remembered. The oldest is evicted.
const MAX_ADDRESSES: usize = 10_000;

/// A bound is reached.
#[derive(Debug)]
pub(super) struct Throttled;

#[derive(Clone)]
struct Sender {
    turns: Arc<Semaphore>,
    window_start: Instant,
    starts: u32,
}

/// The permission for one call.
pub(super) struct Turn<'a> {
    _of_address: OwnedSemaphorePermit,
    _of_all: SemaphorePermit<'a>,
}

/// The bounds of one flow.
pub(super) struct Throttle {
    turns: Semaphore,
    senders: Mutex<BoundedMap<IpAddr, Sender>>,
}

impl Default for Throttle {
    fn default() -> Self {
        Self { turns: Semaphore::new(MAX_CALLS), senders: Mutex::new(BoundedMap::new(MAX_ADDRESSES)) }
    }
}

impl Throttle {
    /// Waits for a turn to call the provider.
    pub(super) async fn turn(&self, address: IpAddr) -> Result<Turn<'_>, Throttled> {
        let own = self.update(address, |sender| Arc::clone(&sender.turns));

        let waiting = async {
            Some(Turn { _of_address: own.acquire_owned().await.ok()?, _of_all: self.turns.acquire().await.ok()? })
        };
        timeout(MAX_WAIT, waiting).await.ok().flatten().ok_or(Throttled)
    }

    /// Counts the start of a flow.
    pub(super) fn start(&self, address: IpAddr) -> Result<(), Throttled> {
        self.update(address, |sender| {
            if sender.window_start.elapsed() >= WINDOW {
                sender.window_start = Instant::now();
                sender.starts = 0;
            }
            if sender.starts == MAX_STARTS_PER_ADDRESS {
                return Err(Throttled);
            }

            sender.starts += 1;
            Ok(())
        })
    }

    fn update<T>(&self, address: IpAddr, change: impl FnOnce(&mut Sender) -> T) -> T {
        let network = sender_network(address);
        let new = || Sender {
            turns: Arc::new(Semaphore::new(MAX_CALLS_PER_ADDRESS)),
            window_start: Instant::now(),
            starts: 0,
        };

        let mut senders = self.senders.lock();
        let mut sender = senders.get(&network).cloned().unwrap_or_else(new);
        let result = change(&mut sender);
        senders.insert(network, sender);
        result
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    const STRANGER: [u8; 4] = [192, 0, 2, 1];
    const COLLEAGUE: [u8; 4] = [192, 0, 2, 2];

    #[tokio::test(start_paused = true)]
    async fn flood_of_one_address_leaves_turns_to_others() {
        let throttle = Throttle::default();

        let flood = join_all((0..400).map(|_| throttle.turn(STRANGER.into())));
        let (of_stranger, of_colleague) = tokio::join!(flood, throttle.turn(COLLEAGUE.into()));

        assert_eq!(of_stranger.iter().flatten().count(), 2);
        assert!(of_colleague.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn address_starts_ten_flows_a_minute() {
        let throttle = Throttle::default();

        assert_eq!((0..30).flat_map(|_| throttle.start(STRANGER.into())).count(), 10);
        assert!(throttle.start(COLLEAGUE.into()).is_ok());

        tokio::time::sleep(WINDOW).await;
        assert!(throttle.start(STRANGER.into()).is_ok());
    }
}
