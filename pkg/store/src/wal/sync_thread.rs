//! The thread that syncs a log at the interval of its policy, and on request.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tailwater_model::Backoff;

use super::SyncPolicy;
use super::log::WalShared;

/// Minimum interval of [`SyncPolicy::Interval`].
const MIN_SYNC_INTERVAL: Duration = Duration::from_millis(1);

/// Interval of a log without appends. The first append ends it.
const IDLE_SYNC_INTERVAL: Duration = Duration::from_secs(60);

/// Delay after a failed sync. Each attempt may copy a whole segment.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

/// Wakes the thread.
#[derive(Default)]
pub(super) struct SyncSignal {
    state: Mutex<SignalState>,
    changed: Condvar,
    /// True from the start of a sync until the next append. The sync takes the writer's lock, so it
    /// includes every append that did not see this.
    is_clean: AtomicBool,
}

#[derive(Default)]
struct SignalState {
    is_requested: bool,
    is_stopped: bool,
    /// The thread waits for an append.
    is_idle: bool,
}

impl SyncSignal {
    /// Requests a sync without waiting for it.
    pub(super) fn request(&self) {
        if !std::mem::replace(&mut self.state.lock().is_requested, true) {
            self.changed.notify_one();
        }
    }

    /// Starts the interval if the log was idle. The caller holds the writer's lock.
    pub(super) fn on_append(&self) {
        if self.is_clean.swap(false, Ordering::SeqCst) && std::mem::take(&mut self.state.lock().is_idle) {
            self.changed.notify_one();
        }
    }

    /// Waits for `delay`, and then for a request or the interval. Returns false once stopped.
    fn wait(&self, delay: Option<Duration>, interval: Option<Duration>) -> bool {
        let mut state = self.state.lock();
        if let Some(delay) = delay {
            self.changed.wait_while_for(&mut state, |state| !state.is_stopped, delay);
        }
        let waits = |state: &mut SignalState| !state.is_stopped && !state.is_requested;
        match interval {
            Some(interval) => {
                self.changed.wait_while_for(&mut state, waits, interval);
                if delay.is_none() && self.is_clean.load(Ordering::SeqCst) {
                    state.is_idle = true;
                    self.changed.wait_while_for(&mut state, |state| state.is_idle && waits(state), IDLE_SYNC_INTERVAL);
                    if !std::mem::take(&mut state.is_idle) {
                        self.changed.wait_while_for(&mut state, waits, interval);
                    }
                }
            }
            None => self.changed.wait_while(&mut state, waits),
        }
        state.is_requested = false;
        self.is_clean.store(true, Ordering::SeqCst);
        !state.is_stopped
    }
}

/// The running thread. Dropping this stops it.
pub(super) struct SyncThread {
    shared: Arc<WalShared>,
    thread: Option<JoinHandle<()>>,
}

impl SyncThread {
    pub(super) fn start(shared: Arc<WalShared>) -> io::Result<Self> {
        let interval = match shared.config.sync {
            SyncPolicy::Interval(every) => Some(every.max(MIN_SYNC_INTERVAL)),
            SyncPolicy::Os | SyncPolicy::Always => None,
        };
        let log = Arc::clone(&shared);
        let run = move || {
            let (mut backoff, mut delay) = (BACKOFF, None);
            while log.sync_signal.wait(delay, interval) {
                // Failures are logged and counted there.
                delay = log.sync_now().is_err().then(|| backoff.next_delay());
                if delay.is_none() {
                    backoff.reset();
                }
            }
        };
        let thread = Some(std::thread::Builder::new().name("wal-sync".to_owned()).spawn(run)?);
        Ok(Self { shared, thread })
    }
}

impl Drop for SyncThread {
    fn drop(&mut self) {
        let signal = &self.shared.sync_signal;
        signal.state.lock().is_stopped = true;
        signal.changed.notify_one();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
