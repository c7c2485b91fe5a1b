//! Notices that this process has not run for a while, as under `SIGSTOP` or in heavy swapping. What
//! it has heard from other members is then old, although no request has failed.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

const BEAT_INTERVAL: Duration = Duration::from_millis(500);

/// Shortest time without a beat that counts. Marks allow five seconds for the news of a WAL.
const MIN_FREEZE: Duration = Duration::from_secs(3);

pub(super) struct Freezes {
    beats: Mutex<Beats>,
}

struct Beats {
    last: Instant,
    woke_at: Option<Instant>,
}

impl Freezes {
    /// Starts the background task, which ends when the result is dropped.
    pub(super) fn watch() -> Arc<Self> {
        let freezes = Arc::new(Self { beats: Mutex::new(Beats { last: Instant::now(), woke_at: None }) });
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
        if now.duration_since(beats.last) >= MIN_FREEZE {
            beats.woke_at = Some(now);
        }
        beats.last = now;
        beats.woke_at
    }
}
