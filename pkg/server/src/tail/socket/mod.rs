//! The WebSocket of a tail. Frames of the session are sent as text messages, a ping is sent every
//! second, and control frames of the client are answered.
//!
//! Invariants:
//! * Frames are never interleaved: a frame that is partly written is completed before any other,
//!   also before control frames.
//! * The next frame is requested only after the previous one is in the kernel's send buffer. A slow
//!   client therefore holds one frame here, and the backlog stays in the session.
//! * A client that reads nothing for [`STALL_TIMEOUT`] while data is pending is closed. It finds
//!   the close reason after the data that it has not read; a browser tab that was suspended for
//!   that long reconnects when it resumes.
//! * The end of a tail is visible to the client: a close frame with code 1011 and a reason, or, for
//!   clients that reconnect only after an abnormal end, the end of the stream without a close
//!   frame. Both are followed by a half-close, so that everything written arrives.

mod close;

use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use tailwater_os::net::{limit_unsent_bytes, set_ack_timeout};
use tailwater_querier::SessionEvent;
use tailwater_wire::frame::HEARTBEAT_JSON;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};

pub(super) use self::close::Closing;
use super::codec::{self, ClientEvent, FrameReader};
use super::end::TailEnd;
use crate::http::stream::RawStream;
use crate::metrics::Metrics;

/// Time between pings, and before the first.
const PING_INTERVAL: Duration = Duration::from_secs(1);

/// The pings of all sockets fall on multiples of this time, because waking a thread costs more than
/// a ping.
const PING_GRID: Duration = Duration::from_millis(25);

/// Delay of a heartbeat after a data frame. Explore shows a frame only when another one arrives at
/// least 500 ms later; the rest is a margin for timers and networks.
const HEARTBEAT_DELAY: Duration = Duration::from_millis(600);

/// Longest time that a client may read nothing while data is pending.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(15);

/// Longest time for the closing handshake.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Unsent bytes that the kernel may buffer. The value is low, so that the session notices early
/// that a client is slow.
const MAX_UNSENT_BYTES: u32 = 128 << 10;

/// Time without an acknowledgement after which the kernel closes the connection.
const ACK_TIMEOUT: Duration = Duration::from_secs(30);

/// Bytes read from a client at a time.
const READ_BYTES: usize = 1024;

/// A source of data frames.
pub(super) trait FrameSource: Send {
    /// The next frame, or the end. Must be cancel-safe.
    fn next(&mut self) -> impl Future<Output = SessionEvent> + Send;

    /// See [`Conversation::on_message`].
    fn on_message(&mut self, _message: &[u8]) {}
}

/// The server's side of a socket.
pub(crate) trait Conversation: Send {
    /// The next text frame, or the end. Must be cancel-safe.
    fn next_frame(&mut self) -> impl Future<Output = Result<Bytes, TailEnd>> + Send;

    /// Takes a message of the client, with [`ClientOptions::takes_messages`].
    fn on_message(&mut self, message: &[u8]);

    /// A number for the next ping.
    fn ping_payload(&self) -> Option<u64> {
        None
    }

    /// Takes the number of a ping. The client has received all frames before that ping.
    fn on_pong(&mut self, _number: u64) {}

    /// Takes the end of the socket. Returns a frame to send before the close frame.
    fn on_end(&mut self, _end: &TailEnd) -> Option<Bytes> {
        None
    }
}

impl<F: FrameSource> Conversation for F {
    async fn next_frame(&mut self) -> Result<Bytes, TailEnd> {
        match self.next().await {
            SessionEvent::Frame(frame) => Ok(frame),
            SessionEvent::End(reason) => Err(TailEnd::Session(reason)),
        }
    }

    fn on_message(&mut self, message: &[u8]) {
        FrameSource::on_message(self, message);
    }
}

/// Differences between clients.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClientOptions {
    pub(crate) heartbeat: Heartbeat,
    /// End resumable tails and stalled clients without a close frame, because this client
    /// reconnects only then.
    pub(crate) drop_to_resume: bool,
    /// End them with code 1001 instead of 1011.
    pub(crate) invites_retry: bool,
    /// The client does not reconnect after a reset. It gets pongs in place of pings, because its
    /// answer to a process that has ended would cause one. It is also spared [`ACK_TIMEOUT`], which
    /// expires while a client is paused with a full buffer.
    pub(crate) exits_on_reset: bool,
    /// Pass the messages of the client on, instead of discarding them.
    pub(crate) takes_messages: bool,
    /// Send no pings, and count no frames: the client is an agent.
    pub(crate) is_quiet: bool,
}

/// The times at which a frame without lines is sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Heartbeat {
    #[default]
    Never,
    /// Once in a pause. Each further frame would make Explore hide the next line for up to 500 ms.
    AfterLines,
    /// Also with each ping of a pause.
    Periodic,
}

/// An upgraded connection.
pub(super) struct Socket {
    stream: RawStream,
    reader: FrameReader,
    out: WriteBuffer,
    metrics: Metrics,
    /// The start of the [`PING_GRID`].
    grid_origin: Instant,
}

/// The frames being written.
#[derive(Debug, Default)]
struct WriteBuffer {
    /// Control frames, then the header of `body`.
    head: Vec<u8>,
    /// Payload of a text frame.
    body: Bytes,
    /// Bytes of `head` and `body` that are in the kernel's send buffer.
    written: usize,
    /// The response to a ping that arrived in the meantime.
    pong: Vec<u8>,
}

impl WriteBuffer {
    fn is_empty(&self) -> bool {
        self.head.is_empty()
    }

    /// Adds a text frame. There must be none yet.
    fn push_text(&mut self, body: Bytes) {
        codec::header(OpCode::Data(Data::Text), body.len(), &mut self.head);
        self.body = body;
    }

    /// The bytes that are not written yet.
    fn remaining(&self) -> [&[u8]; 2] {
        let in_head = self.written.min(self.head.len());
        let in_body = (self.written - in_head).min(self.body.len());
        [&self.head[in_head..], &self.body[in_body..]]
    }

    fn advance(&mut self, n: usize) {
        self.written += n;
        if self.written == self.head.len() + self.body.len() {
            self.head.clear();
            self.body = Bytes::new();
            self.written = 0;
            self.head.append(&mut self.pong);
        }
    }
}

impl Socket {
    pub(super) fn new(stream: impl Into<RawStream>, metrics: Metrics, grid_origin: Instant) -> Self {
        let stream = stream.into();
        limit_unsent_bytes(stream.tcp(), MAX_UNSENT_BYTES);
        set_ack_timeout(stream.tcp(), Some(ACK_TIMEOUT));
        Self { stream, reader: FrameReader::default(), out: WriteBuffer::default(), metrics, grid_origin }
    }

    /// Runs the tail until it ends; then call [`Socket::close`]. `early_bytes` are those that the
    /// client sent directly after the handshake. `shutdown` turns true when the tail must end at
    /// once.
    pub(super) async fn run(
        &mut self,
        early_bytes: &[u8],
        frames: &mut impl Conversation,
        options: ClientOptions,
        mut shutdown: watch::Receiver<bool>,
    ) -> TailEnd {
        let past_grid = Duration::from_nanos_u128(self.grid_origin.elapsed().as_nanos() % PING_GRID.as_nanos());
        let mut ping = tokio::time::interval_at(Instant::now() + PING_INTERVAL - past_grid, PING_INTERVAL);
        ping.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut last_progress = Instant::now();
        let mut last_frame = Instant::now();
        let mut needs_heartbeat = options.heartbeat == Heartbeat::AfterLines;

        if options.exits_on_reset {
            self.disable_ack_timeout();
        }
        self.reader.kept = options.takes_messages.then(Vec::new);
        if let Err(end) = self.handle_input(early_bytes, frames) {
            return end;
        }

        let mut shutdown = pin!(async {
            if shutdown.wait_for(|shutdown| *shutdown).await.is_err() {
                std::future::pending().await
            }
        });

        loop {
            let end = tokio::select! {
                biased;
                readable = self.stream.readable() => match readable.and_then(|()| self.read(frames)) {
                    Ok(end) => end,
                    Err(_broken) => Some(TailEnd::Disconnected),
                },
                writable = self.stream.writable(), if !self.out.is_empty() => {
                    match writable.and_then(|()| self.write()) {
                        Ok(0) => None,
                        Ok(_) => {
                            last_progress = Instant::now();
                            None
                        }
                        Err(_broken) => Some(TailEnd::Disconnected),
                    }
                }
                event = frames.next_frame(), if self.out.is_empty() => match event {
                    Ok(frame) => {
                        if !options.is_quiet {
                            self.metrics.tail_frames.inc();
                        }
                        self.out.push_text(frame);
                        last_frame = Instant::now();
                        last_progress = last_frame;
                        needs_heartbeat = options.heartbeat != Heartbeat::Never;
                        self.write().err().map(|_broken| TailEnd::Disconnected)
                    }
                    Err(end) => Some(end),
                },
                _ = ping.tick(), if !options.is_quiet || !self.out.is_empty() => {
                    if self.out.is_empty() {
                        match frames.ping_payload() {
                            Some(number) => codec::numbered_ping(number, &mut self.out.head),
                            None if options.exits_on_reset => codec::pong(&[], &mut self.out.head),
                            None => codec::ping(&mut self.out.head),
                        }
                        if options.heartbeat == Heartbeat::Periodic && last_frame.elapsed() >= HEARTBEAT_DELAY {
                            self.out.push_text(Bytes::from_static(HEARTBEAT_JSON.as_bytes()));
                            needs_heartbeat = false;
                        }
                        last_progress = Instant::now();
                        self.write().err().map(|_broken| TailEnd::Disconnected)
                    } else {
                        (last_progress.elapsed() >= STALL_TIMEOUT).then_some(TailEnd::Stalled)
                    }
                }
                () = tokio::time::sleep_until(last_frame + HEARTBEAT_DELAY), if needs_heartbeat && self.out.is_empty() => {
                    self.out.push_text(Bytes::from_static(HEARTBEAT_JSON.as_bytes()));
                    needs_heartbeat = false;
                    last_progress = Instant::now();
                    self.write().err().map(|_broken| TailEnd::Disconnected)
                }
                () = &mut shutdown => Some(TailEnd::Shutdown),
            };
            if let Some(end) = end {
                return end;
            }
        }
    }

    /// Leaves it to the kernel's limit of retransmissions to notice that the client is gone.
    fn disable_ack_timeout(&self) {
        set_ack_timeout(self.stream.tcp(), None);
    }

    /// Reads the available bytes. Returns the end of the tail if the client has ended it.
    fn read(&mut self, conversation: &mut impl Conversation) -> io::Result<Option<TailEnd>> {
        let mut buffer = [0; READ_BYTES];
        match self.stream.try_read(&mut buffer) {
            Ok(0) => Ok(Some(TailEnd::Disconnected)),
            Ok(n) => Ok(self.handle_input(&buffer[..n], conversation).err()),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn handle_input(&mut self, mut bytes: &[u8], conversation: &mut impl Conversation) -> Result<(), TailEnd> {
        while let Some(event) = self.reader.next(&mut bytes) {
            match event {
                ClientEvent::Ping(payload) => {
                    // Only the latest ping needs a response, so a client cannot make this buffer
                    // grow.
                    self.out.pong.clear();
                    codec::pong(&payload, &mut self.out.pong);
                    if self.out.is_empty() {
                        self.out.head.append(&mut self.out.pong);
                    }
                }
                ClientEvent::Pong(number) => conversation.on_pong(number),
                ClientEvent::Message(message) => conversation.on_message(&message),
                ClientEvent::Close(code) => return Err(TailEnd::ClosedByClient(code)),
                ClientEvent::Violation(code, reason) => return Err(TailEnd::ProtocolViolation(code.into(), reason)),
            }
        }
        Ok(())
    }

    /// Writes as much as the kernel accepts. Returns the number of bytes.
    fn write(&mut self) -> io::Result<usize> {
        let mut total = 0;
        while !self.out.is_empty() {
            let [head, body] = self.out.remaining();
            match self.stream.try_write_vectored(&[IoSlice::new(head), IoSlice::new(body)]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(n) => {
                    self.out.advance(n);
                    self.metrics.tail_bytes.inc_by(n as u64);
                    total += n;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(total)
    }

    async fn flush(&mut self) -> io::Result<()> {
        self.write()?;
        while !self.out.is_empty() {
            self.stream.writable().await?;
            self.write()?;
        }
        Ok(())
    }

    /// Sends a frame after [`Socket::run`] has returned, if the client takes it soon.
    pub(super) async fn send(&mut self, frame: Bytes) {
        let send = async {
            self.flush().await?;
            self.out.push_text(frame);
            self.flush().await
        };
        let _sent = tokio::time::timeout(CLOSE_TIMEOUT, send).await;
    }

    /// Sends a last frame, and the heartbeat after which Explore shows it.
    pub(super) async fn send_last(&mut self, frame: Bytes) {
        let send = async {
            self.flush().await?;
            self.out.push_text(frame);
            self.flush().await?;
            tokio::time::sleep(HEARTBEAT_DELAY).await;
            self.out.push_text(Bytes::from_static(HEARTBEAT_JSON.as_bytes()));
            self.flush().await
        };
        let _sent = tokio::time::timeout(HEARTBEAT_DELAY + CLOSE_TIMEOUT, send).await;
    }
}

#[cfg(test)]
mod tests;
