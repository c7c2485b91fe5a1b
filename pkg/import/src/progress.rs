//! The state of a running import, and its messages for the user.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

/// Later problems are only counted in the report.
const MAX_NOTICES: usize = 50;
/// An import counts as slowed for this long after a server has made it wait.
const SLOWED_TIME: Duration = Duration::from_secs(10);

/// The work that an import is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// It reads the source and pushes to the destination.
    #[default]
    Copying,
    /// It counts the lines of both.
    Comparing,
}

/// The numbers of an import. Those of lines add up over all tenants.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// The present work.
    pub phase: Phase,
    /// The part of `total` that is done.
    pub done: Duration,
    /// The length of the time range that this phase covers.
    pub total: Duration,
    /// Lines that the destination has accepted.
    pub copied_lines: u64,
    /// Bytes of those lines. They are an estimate if lines were refused.
    pub copied_bytes: u64,
    /// Lines that were read and not pushed, because the destination had them.
    pub present_lines: u64,
    slowdown: Option<(Instant, String)>,
}

impl Status {
    /// The reason for which the import has lately waited.
    pub fn slowdown(&self) -> Option<&str> {
        self.slowdown.as_ref().filter(|(at, _)| at.elapsed() < SLOWED_TIME).map(|(_, text)| text.as_str())
    }
}

/// The meeting place of an import and of whoever shows it.
pub struct Progress {
    status: Mutex<Status>,
    topics: Mutex<HashSet<String>>,
    print: Box<dyn Fn(&str) + Send + Sync>,
}

impl Progress {
    /// `print` gets warnings, which may quote a server and must be escaped for a terminal.
    pub fn new(print: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self { status: Mutex::default(), topics: Mutex::default(), print: Box::new(print) }
    }

    /// The numbers at this moment.
    pub fn status(&self) -> Status {
        self.status.lock().clone()
    }

    pub(crate) fn update(&self) -> MutexGuard<'_, Status> {
        self.status.lock()
    }

    pub(crate) fn begin(&self, phase: Phase, total: Duration) {
        let mut status = self.update();
        status.phase = phase;
        status.done = Duration::ZERO;
        status.total = total;
    }

    pub(crate) fn slow_down(&self, reason: String) {
        self.update().slowdown = Some((Instant::now(), reason));
    }

    /// Prints a warning, unless the same one was printed before.
    pub(crate) fn warn(&self, text: &str) {
        self.warn_of(text, text);
    }

    /// Prints the first warning of a topic.
    pub(crate) fn warn_of(&self, topic: &str, text: &str) {
        let mut topics = self.topics.lock();
        if topics.len() > MAX_NOTICES || !topics.insert(topic.to_owned()) {
            return;
        }

        let is_last = topics.len() > MAX_NOTICES;
        (self.print)(if is_last { "further problems are not printed; the comparison names their days" } else { text });
    }
}
