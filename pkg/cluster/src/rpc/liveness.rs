//! Tells a dead connection from a slow one, by bytes instead of by the answers to pings.
//!
//! A ping waits behind all data that was written before it, so on a slow link its answer is late
//! although both ends work. Here a connection fails only if nothing at all arrives. An end that
//! receives for long without a reason to write sends a *receipt*, so that the sender hears of it.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

use super::{Io, SILENCE_TIMEOUT};

/// An empty frame of HTTP/2 with an unassigned type, which receivers ignore (RFC 9113, 5.5).
const RECEIPT: &[u8] = &[0, 0, 0, 0xf0, 0, 0, 0, 0, 0];

/// Time since the first unanswered byte after which further ones get a receipt.
const RECEIPT_DELAY: Duration = Duration::from_secs(1);

/// Fewer unanswered bytes get no receipt. They are heartbeats, and hold up no ping.
const MIN_RECEIPT_BYTES: usize = 1024;

/// A connection whose reads fail after [`SILENCE_TIMEOUT`] without a byte.
pub(super) struct WatchedIo {
    io: Io,
    received: Counter,
    heard_at: Instant,
    /// It is moved only when it has fired, because that costs more than a read.
    timer: Pin<Box<Sleep>>,
    /// The bytes that have arrived since the last write, and the time of the first.
    unanswered_bytes: usize,
    unanswered_since: Instant,
    /// The part of a receipt that must be written before anything else.
    unsent: &'static [u8],
}

impl WatchedIo {
    pub(super) fn new(io: Io, received: Counter) -> Self {
        let now = Instant::now();
        let timer = Box::pin(sleep(SILENCE_TIMEOUT));
        Self { io, received, heard_at: now, timer, unanswered_bytes: 0, unanswered_since: now, unsent: &[] }
    }

    fn poll_silence(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        loop {
            ready!(self.timer.as_mut().poll(cx));
            let now = Instant::now();
            // A timer that is this late shows that this process has not run, nor sent its ping.
            if now > self.timer.deadline() + RECEIPT_DELAY {
                self.heard_at = self.heard_at.max(now - SILENCE_TIMEOUT / 2);
            }
            if now >= self.heard_at + SILENCE_TIMEOUT {
                return Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, format!("silent for {SILENCE_TIMEOUT:?}")));
            }
            self.timer.as_mut().reset(self.heard_at + SILENCE_TIMEOUT);
        }
    }

    /// Prepares for a write, which answers all bytes so far.
    fn poll_writable(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.unanswered_bytes = 0;
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.io).poll_write(cx, self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.unsent = &self.unsent[written..],
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for WatchedIo {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        if Pin::new(&mut self.io).poll_read(cx, buf)?.is_pending() {
            return self.poll_silence(cx).map(Err);
        }

        let bytes = buf.filled().len() - before;
        self.received.inc_by(bytes as u64);
        self.heard_at = Instant::now();
        if self.unanswered_bytes == 0 {
            self.unanswered_since = self.heard_at;
        }
        self.unanswered_bytes += bytes;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for WatchedIo {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_writable(cx))?;
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_writable(cx))?;
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    /// HTTP/2 flushes after every read, and only between frames. So a receipt may begin here.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let is_due =
            self.unanswered_bytes >= MIN_RECEIPT_BYTES && self.heard_at >= self.unanswered_since + RECEIPT_DELAY;
        if is_due && self.unsent.is_empty() {
            self.unsent = RECEIPT;
        }
        if !self.unsent.is_empty() {
            ready!(self.poll_writable(cx))?;
        }
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
