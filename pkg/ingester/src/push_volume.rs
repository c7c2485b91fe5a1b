//! Signals of the volume of pushes, for tasks that would otherwise have to poll it.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::watch;

/// Bytes of accepted lines from one signal to the next.
const STEP_BYTES: u64 = 64 << 20;

/// Counts the bytes of accepted lines.
#[derive(Debug, Default)]
pub(crate) struct PushVolume {
    total: AtomicU64,
    steps: watch::Sender<()>,
}

impl PushVolume {
    pub(crate) fn add(&self, bytes: u64) {
        let before = self.total.fetch_add(bytes, Ordering::Relaxed);
        if before % STEP_BYTES + bytes >= STEP_BYTES {
            self.steps.send_replace(());
        }
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.steps.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_full_step_is_signalled() {
        let volume = PushVolume::default();
        let mut steps = volume.subscribe();
        let mut is_signalled = |bytes| {
            volume.add(bytes);
            steps.borrow_and_update().has_changed()
        };

        assert!(!is_signalled(STEP_BYTES - 1));
        assert!(is_signalled(2));
        assert!(!is_signalled(STEP_BYTES - 2));
        assert!(is_signalled(3 * STEP_BYTES));
    }
}
