//! The progress of long work, for one observer per process.

use std::io::{self, Read};
use std::sync::OnceLock;

static OBSERVER: OnceLock<fn(Progress<'_>)> = OnceLock::new();

/// The state of one pass over a capture. A command may make several.
#[derive(Clone, Copy, Debug)]
pub struct Progress<'a> {
    /// A verb such as `reading`.
    pub action: &'static str,
    /// The capture or bucket, as the user has named it.
    pub subject: &'a str,
    /// Stored bytes that the pass has left behind.
    pub done: u64,
    /// Stored bytes of the whole pass.
    pub total: u64,
}

impl Progress<'_> {
    pub(crate) fn report(self) {
        if let Some(observer) = OBSERVER.get() {
            observer(self);
        }
    }
}

/// A reader that advances a pass by its bytes.
pub(crate) struct Observed<'p, 'a, R> {
    pub(crate) input: R,
    pub(crate) progress: &'p mut Progress<'a>,
}

impl<R: Read> Read for Observed<'_, '_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        self.progress.done += read as u64;
        self.progress.report();
        Ok(read)
    }
}

/// Sets the observer, which any thread may call. Only the first call has an effect.
pub fn observe_progress(observer: fn(Progress<'_>)) {
    OBSERVER.get_or_init(|| observer);
}
