//! Hints of changes, from inotify.

use std::collections::HashSet;
use std::fs::File;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};

use super::file::link_to;
use crate::optional;

/// The kernel's default length of the queue.
const MAX_EVENTS: usize = 16_384;

/// A file that is watched, until this is dropped.
pub struct Watch {
    queue: Arc<OwnedFd>,
    descriptor: i32,
}

impl Drop for Watch {
    fn drop(&mut self) {
        let _already_removed = inotify::remove_watch(&self.queue, self.descriptor);
    }
}

/// The kernel's hints that open files have been written to. Hints can be lost, so a watched file
/// must still be polled.
pub struct Changes {
    queue: Option<Arc<OwnedFd>>,
    changed: HashSet<i32>,
}

impl Default for Changes {
    fn default() -> Self {
        let queue = optional(|| inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok());
        Self { queue: queue.map(Arc::new), changed: HashSet::new() }
    }
}

impl Changes {
    /// Returns `None` beyond the system's limits.
    #[must_use]
    pub fn watch(&self, file: &File) -> Option<Watch> {
        let queue = self.queue.as_ref()?;
        let descriptor = inotify::add_watch(queue, link_to(file), WatchFlags::MODIFY).ok()?;
        Some(Watch { queue: Arc::clone(queue), descriptor })
    }

    /// Takes the hints since the last call.
    pub fn update(&mut self) {
        let Some(queue) = &self.queue else { return };
        let mut buffer = [MaybeUninit::uninit(); 16 << 10];
        let mut events = inotify::Reader::new(queue, &mut buffer);
        self.changed.clear();
        self.changed.extend((0..MAX_EVENTS).map_while(|_| events.next().ok().map(|event| event.wd())));
    }

    /// Returns true if the last update had a hint for a file.
    #[must_use]
    pub fn includes(&self, watch: &Watch) -> bool {
        self.changed.contains(&watch.descriptor)
    }
}
