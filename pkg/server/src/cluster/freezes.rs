//! Notices that this process has not run for a while, as under `SIGSTOP` or on a suspended machine.
//! What it has heard from other members is then old, although no request has failed.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_model::{Clock, Timestamp};
use tokio::time::{Instant, sleep};

const BEAT_INTERVAL: Duration = Duration::from_millis(500);

/// Shortest time without a beat that counts. Marks allow five seconds for the news of a WAL.
const MIN_FREEZE: Duration = Duration::from_secs(3);

pub(super) struct Freezes {
    clock: Arc<dyn Clock>,
    beats: Mutex<Beats>,
}

struct Beats {
    last: Instant,
    /// The same by the system clock, which alone goes on while the machine is suspended.
    last_time: Timestamp,
    woke_at: Option<Instant>,
}

impl Freezes {
    /// Starts the background task, which ends when the result is dropped.
    pub(super) fn watch(clock: Arc<dyn Clock>) -> Arc<Self> {
        let beats = Beats { last: Instant::now(), last_time: clock.now(), woke_at: None };
        let freezes = Arc::new(Self { clock, beats: Mutex::new(beats) });
        let weak = Arc::downgrade(&freezes);
        tokio::spawn(async move {
            while weak.upgrade().map(|freezes| freezes.woke_at()).is_some() {
                sleep(BEAT_INTERVAL).await;
            }
        });
        freezes
    }

    /// Returns the end of the last freeze. Each call is a beat, so the first task to run after a
    /// freeze sees it too.
    pub(super) fn woke_at(&self) -> Option<Instant> {
        let mut beats = self.beats.lock();
        let now = Instant::now();
        let time = self.clock.now();
        if now.duration_since(beats.last).max(time.since(beats.last_time)) >= MIN_FREEZE {
            beats.woke_at = Some(now);
        }
        beats.last = now;
        beats.last_time = time;
        beats.woke_at
    }
}

#[cfg(test)]
mod tests {
    use tailwater_model::ManualClock;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn suspended_machine_counts_as_frozen_and_an_idle_one_does_not() {
        let clock = Arc::new(ManualClock::new(Timestamp(0)));
        let freezes = Freezes::watch(Arc::clone(&clock) as _);
        sleep(Duration::from_secs(60)).await;
        assert_eq!(freezes.woke_at(), None);

        clock.advance(Duration::from_secs(60));
        assert_eq!(freezes.woke_at(), Some(Instant::now()));
    }
}
