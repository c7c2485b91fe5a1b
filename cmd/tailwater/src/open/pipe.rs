//! Reads a pipe so that its lines are shown while it is open.

use std::fs::File;
use std::io::{self, Cursor, Read};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant};

use tailwater_source::unpack::{Counted, unpack};

use super::load::Shared;

/// The longest time for which bytes wait for further ones.
const WAIT: Duration = Duration::from_millis(200);
const READ_BYTES: usize = 64 << 10;
const MAX_QUEUED_READS: usize = 4;

/// A reason to use the bytes that have come. It is passed as an error, after which reading goes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Pause {
    #[error("the writer is slow")]
    Slow,
    /// The last entry is complete.
    #[error("the writer is silent")]
    Silent,
}

impl Pause {
    pub(super) fn of<T>(read: &io::Result<T>) -> Option<Self> {
        read.as_ref().err()?.get_ref()?.downcast_ref().copied()
    }
}

/// The unpacked content of a pipe, with pauses.
pub(super) struct Pipe {
    reads: Receiver<io::Result<Vec<u8>>>,
    bytes: Cursor<Vec<u8>>,
    /// The arrival of the first bytes after the last pause.
    since: Option<Instant>,
    is_silent: bool,
}

impl Pipe {
    pub(super) fn start(file: File, shared: Arc<Shared>) -> io::Result<Self> {
        let (sender, reads) = mpsc::sync_channel(MAX_QUEUED_READS);
        std::thread::Builder::new().name("pipe".to_owned()).spawn(move || {
            if let Err(error) = forward(Counted::new(file, &shared.read_bytes), &sender) {
                let _stopped = sender.send(Err(error));
            }
        })?;
        Ok(Self { reads, bytes: Cursor::default(), since: None, is_silent: true })
    }

    fn pause(&mut self, pause: Pause) -> io::Error {
        self.since = None;
        self.is_silent = pause == Pause::Silent;
        io::Error::other(pause)
    }
}

fn forward(input: impl Read, sender: &SyncSender<io::Result<Vec<u8>>>) -> io::Result<()> {
    let mut content = unpack(input)?;
    let mut buffer = vec![0; READ_BYTES];
    loop {
        let length = content.read(&mut buffer)?;
        if length == 0 || sender.send(Ok(buffer[..length].to_vec())).is_err() {
            return Ok(());
        }
    }
}

impl Read for Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.bytes.read(buffer)?;
        if length > 0 || buffer.is_empty() {
            return Ok(length);
        }
        if self.since.is_some_and(|since| since.elapsed() > WAIT) {
            return Err(self.pause(Pause::Slow));
        }

        match self.reads.recv_timeout(if self.is_silent { Duration::MAX } else { WAIT }) {
            Ok(bytes) => self.bytes = Cursor::new(bytes?),
            Err(RecvTimeoutError::Timeout) => return Err(self.pause(Pause::Silent)),
            Err(RecvTimeoutError::Disconnected) => return Ok(0),
        }
        self.is_silent = false;
        self.since.get_or_insert_with(Instant::now);
        self.bytes.read(buffer)
    }
}

/// Waits through the pauses of an input.
pub(super) struct WithoutPauses<R>(pub(super) R);

impl<R: Read> Read for WithoutPauses<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.0.read(buffer);
            if Pause::of(&read).is_none() {
                return read;
            }
        }
    }
}
