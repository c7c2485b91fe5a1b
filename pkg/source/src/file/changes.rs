//! The kernel's hints that open files have been written to. A file whose writes are hinted at is
//! polled less often. A lost hint therefore delays lines, and never loses them.

#[cfg(target_os = "linux")]
pub(super) use self::inotify::{Changes, Watch};
#[cfg(not(target_os = "linux"))]
pub(super) use self::none::{Changes, Watch};

#[cfg(target_os = "linux")]
mod inotify {
    use std::collections::HashSet;
    use std::fs::File;
    use std::mem::MaybeUninit;
    use std::os::fd::{AsRawFd as _, OwnedFd};
    use std::sync::Arc;

    use rustix::fs::inotify::{self, CreateFlags, WatchFlags};

    /// The kernel's default length of the queue.
    const MAX_EVENTS: usize = 16_384;

    pub(crate) struct Watch {
        queue: Arc<OwnedFd>,
        descriptor: i32,
    }

    impl Drop for Watch {
        fn drop(&mut self) {
            let _already_removed = inotify::remove_watch(&self.queue, self.descriptor);
        }
    }

    pub(crate) struct Changes {
        queue: Option<Arc<OwnedFd>>,
        changed: HashSet<i32>,
    }

    impl Changes {
        pub(crate) fn new() -> Self {
            Self {
                queue: inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok().map(Arc::new),
                changed: HashSet::new(),
            }
        }

        /// Returns `None` beyond the system's limits.
        pub(crate) fn watch(&self, file: &File) -> Option<Watch> {
            let queue = self.queue.as_ref()?;
            let path = format!("/proc/self/fd/{}", file.as_raw_fd());
            let descriptor = inotify::add_watch(queue, path, WatchFlags::MODIFY).ok()?;
            Some(Watch { queue: Arc::clone(queue), descriptor })
        }

        /// Takes the hints since the last call.
        pub(crate) fn update(&mut self) {
            let Some(queue) = &self.queue else { return };
            let mut buffer = [MaybeUninit::uninit(); 16 << 10];
            let mut events = inotify::Reader::new(queue, &mut buffer);
            self.changed.clear();
            self.changed.extend((0..MAX_EVENTS).map_while(|_| events.next().ok().map(|event| event.wd())));
        }

        pub(crate) fn includes(&self, watch: &Watch) -> bool {
            self.changed.contains(&watch.descriptor)
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod none {
    pub(crate) enum Watch {}

    pub(crate) struct Changes;

    impl Changes {
        pub(crate) fn new() -> Self {
            Self
        }

        pub(crate) fn watch(&self, _file: &std::fs::File) -> Option<Watch> {
            None
        }

        pub(crate) fn update(&mut self) {}

        pub(crate) fn includes(&self, _watch: &Watch) -> bool {
            false
        }
    }
}
