//! The thread that syncs a log at the interval of its policy, and on request.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tailwater_model::Backoff;

use super::SyncPolicy;
use super::log::WalShared;

/// Minimum interval of [`SyncPolicy::Interval`].
const MIN_SYNC_INTERVAL: Duration = Duration::from_millis(1);

/// Delay after a failed sync. Each attempt may copy a whole segment.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

/// Wakes the thread.
#[derive(Default)]
pub(super) struct SyncSignal {
    state: Mutex<SignalState>,
    changed: Condvar,
}

#[derive(Default)]
struct SignalState {
    is_requested: bool,
    is_stopped: bool,
}

impl SyncSignal {
    /// Requests a sync without waiting for it.
    pub(super) fn request(&self) {
        if !std::mem::replace(&mut self.state.lock().is_requested, true) {
            self.changed.notify_one();
        }
    }

    /// Waits for `delay`, and then for a request or the interval. Returns false once stopped.
    fn wait(&self, delay: Option<Duration>, interval: Option<Duration>) -> bool {
        let mut state = self.state.lock();
        if let Some(delay) = delay {
            self.changed.wait_while_for(&mut state, |state| !state.is_stopped, delay);
        }
        let is_idle = |state: &mut SignalState| !state.is_stopped && !state.is_requested;
        match interval {
            Some(interval) => drop(self.changed.wait_while_for(&mut state, is_idle, interval)),
            None => self.changed.wait_while(&mut state, is_idle),
        }
        state.is_requested = false;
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
