//! The end of a tail's connection.
//!
//! A closed socket answers any input with a reset, and the kernel soon gives up its unsent data. A
//! paused client would then lose frames that count as written, and logcli would exit. So the socket
//! of a client that reconnects [lingers](Socket::linger) until that client has read to the end.

use std::io;
use std::time::Duration;

use tokio::sync::watch;

use super::{CLOSE_TIMEOUT, ClientOptions, READ_BYTES, Socket, WriteBuffer};
use crate::tail::codec::ClientEvent;
use crate::tail::end::TailEnd;

/// Unsent bytes that the kernel may buffer while a stalled client is closed. The rest of a frame
/// and the close frame must fit.
const MAX_UNSENT_BYTES_ON_CLOSE: u32 = 16 << 20;

/// Most sockets that linger. They count against no limit of tails. Further ones are closed at once.
const MAX_LINGERING: i64 = 256;

/// The state of a connection after [`Socket::close`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::tail) enum Closing {
    Done,
    /// The client has not read to the end yet.
    Unanswered,
}

impl Socket {
    /// Sends the close frame for `end`, if it has one, and waits up to [`CLOSE_TIMEOUT`] for the
    /// client to close.
    pub(in crate::tail) async fn close(&mut self, end: &TailEnd, options: ClientOptions) -> Closing {
        if *end == TailEnd::Disconnected {
            return Closing::Done;
        }
        if *end == TailEnd::Stalled || options.drop_to_resume {
            tailwater_os::net::limit_unsent_bytes(self.stream.tcp(), MAX_UNSENT_BYTES_ON_CLOSE);
        }

        self.queue_close(end.close_frame(options));
        // logcli answers the end of the stream with a close frame, and leaves its socket open.
        let ends_with_frame = options.drop_to_resume && end.is_resumable();
        let answer = tokio::time::timeout(CLOSE_TIMEOUT, self.finish(ends_with_frame)).await;

        self.discard_input();
        if answer.is_ok() { Closing::Done } else { Closing::Unanswered }
    }

    /// Waits up to `limit` for a client that has not answered [`Socket::close`].
    pub(in crate::tail) async fn linger(mut self, limit: Duration, mut shutdown: watch::Receiver<bool>) {
        let lingering = self.metrics.tail_lingering_sockets.clone();
        if lingering.inc() < MAX_LINGERING {
            self.disable_ack_timeout();
            tokio::select! {
                _answer = tokio::time::timeout(limit, self.finish(true)) => {}
                _stopped = shutdown.wait_for(|shutdown| *shutdown) => {}
            }
            self.discard_input();
        }
        lingering.dec();
    }

    /// Puts the close frame behind a partly written frame, and discards others.
    fn queue_close(&mut self, mut close_frame: Vec<u8>) {
        if self.out.written == 0 {
            self.out = WriteBuffer::default();
        }
        self.out.pong.clear();
        self.out.pong.append(&mut close_frame);
        if self.out.is_empty() {
            self.out.head.append(&mut self.out.pong);
        }
    }

    /// Writes the rest, and waits until the client closes its side. With `ends_with_frame`, its
    /// close frame is enough.
    async fn finish(&mut self, ends_with_frame: bool) -> io::Result<()> {
        self.flush().await?;
        self.stream.shutdown().await?;

        loop {
            self.stream.readable().await?;
            let mut buffer = [0; READ_BYTES];
            match self.stream.try_read(&mut buffer) {
                Ok(0) => return Ok(()),
                Ok(n) if ends_with_frame && self.has_close_frame(&buffer[..n]) => return Ok(()),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn has_close_frame(&mut self, mut input: &[u8]) -> bool {
        while let Some(event) = self.reader.next(&mut input) {
            if matches!(event, ClientEvent::Close(_) | ClientEvent::Violation(..)) {
                return true;
            }
        }
        false
    }

    /// Unread input would turn the close into a reset, which discards what was written.
    fn discard_input(&mut self) {
        let mut ignored = [0; READ_BYTES];
        for _ in 0..64 {
            if !matches!(self.stream.try_read(&mut ignored), Ok(1..)) {
                break;
            }
        }
    }
}
