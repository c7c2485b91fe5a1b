//! The connection of a client, as the HTTP library sees it. It adds timeouts and support for long
//! queries.
//!
//! Invariants:
//! * Between requests a connection may be idle for the idle timeout. Once the first byte of a
//!   request has arrived, the head must be complete within the read timeout. The body has the same
//!   timeout, which its reader enforces.
//! * A connection is closed if the client accepts no byte of a response for the write timeout.
//! * A connection with unread input closes in stages: first the sending side, and the other once
//!   the client stops sending, at most for the read timeout. An immediate close would reset the
//!   connection, and the client would not see the response.
//! * The HTTP library accepts request targets of at most 64 KiB, but Loki allows queries of 128
//!   KiB. The query string of a longer `GET` is therefore moved to the header [`LONG_QUERY`]. This
//!   buffers at most [`MAX_HEAD_BYTES`], and only the first line of a request.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

use crate::http::exchange::Exchange;
use crate::http::stream::{RawStream, Stream};

/// Header that carries the query string if the request target is too long for the HTTP library.
pub(crate) const LONG_QUERY: &str = "x-tailwater-long-query";

/// Longest request head in bytes, the same as in Go's HTTP server.
pub(crate) const MAX_HEAD_BYTES: usize = (1 << 20) + 4096;

/// Longest request line that is passed on unchanged.
const MAX_TARGET_BYTES: usize = 60_000;

/// Bytes read at a time while a long request line is incomplete.
const READ_CHUNK_BYTES: usize = 32 << 10;

/// Time without input after which a closing connection stops waiting for more.
const LINGER_TIMEOUT: Duration = Duration::from_secs(5);

/// Time limits for a client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    pub(crate) read: Duration,
    pub(crate) write: Duration,
    pub(crate) idle: Duration,
}

#[derive(Debug)]
pub(crate) struct Connection {
    stream: Stream,
    timeouts: Timeouts,
    exchange: Arc<Exchange>,
    /// No byte of the next request has arrived yet.
    between_requests: bool,
    /// The start of a request whose first line is incomplete.
    partial_line: Option<Vec<u8>>,
    /// Bytes to return before reading the stream, and how many of them are consumed.
    prefetched: (Vec<u8>, usize),
    /// End of the idle timeout or the read timeout, once it has started.
    read_until: Option<Instant>,
    /// Fires at `read_until` or earlier. It outlasts requests, so that they need not set a timer.
    read_deadline: Option<Pin<Box<Sleep>>>,
    write_deadline: Option<Pin<Box<Sleep>>>,
    /// Time at which the sending side was closed.
    closed_at: Option<Instant>,
}

impl Connection {
    pub(crate) fn new(stream: impl Into<Stream>, timeouts: Timeouts, exchange: Arc<Exchange>) -> Self {
        Self {
            stream: stream.into(),
            timeouts,
            exchange,
            between_requests: true,
            partial_line: None,
            prefetched: (Vec::new(), 0),
            read_until: None,
            read_deadline: None,
            write_deadline: None,
            closed_at: None,
        }
    }

    /// The underlying stream, for a connection that is upgraded to another protocol.
    pub(crate) fn into_raw(self) -> RawStream {
        self.stream.into_raw()
    }

    /// Discards input until the client closes its side or the time is over.
    fn poll_linger(&mut self, cx: &mut Context<'_>, closed_at: Instant) -> Poll<()> {
        let end = || (closed_at + self.timeouts.read.max(LINGER_TIMEOUT)).min(Instant::now() + LINGER_TIMEOUT);
        let deadline = self.read_deadline.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(end())));
        let mut ignored = [0; READ_CHUNK_BYTES];
        while deadline.as_mut().poll(cx).is_pending() && Instant::now() < deadline.deadline() {
            let mut chunk = ReadBuf::new(&mut ignored);
            if ready!(Pin::new(&mut self.stream).poll_read(cx, &mut chunk)).is_err() || chunk.filled().is_empty() {
                break;
            }
            deadline.as_mut().reset(end());
        }
        Poll::Ready(())
    }

    fn poll_read_deadline(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.exchange.is_active() {
            return Poll::Pending;
        }

        let allowed = if self.between_requests { self.timeouts.idle } else { self.timeouts.read };
        let until = *self.read_until.get_or_insert_with(|| after(allowed));
        let timer = self.read_deadline.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(until)));

        while timer.deadline() != until {
            if timer.deadline() < until {
                ready!(timer.as_mut().poll(cx));
            }
            timer.as_mut().reset(until);
        }
        ready!(timer.as_mut().poll(cx));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "no complete request in time")))
    }

    fn poll_write_deadline(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let allowed = self.timeouts.write;
        let deadline = self.write_deadline.get_or_insert_with(|| Box::pin(tokio::time::sleep(allowed)));
        ready!(deadline.as_mut().poll(cx));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client takes nothing")))
    }

    /// Switches from the idle timeout to the read timeout.
    fn on_request_start(&mut self) {
        self.between_requests = false;
        self.read_until = None;
    }

    /// Reads until the partial request line is complete, then moves it to `prefetched`.
    fn poll_partial_line(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(mut partial_line) = self.partial_line.take() else { return Poll::Ready(Ok(())) };
        loop {
            let before = partial_line.len();
            partial_line.resize(before + READ_CHUNK_BYTES, 0);
            let mut chunk = ReadBuf::new(&mut partial_line[before..]);
            let polled = Pin::new(&mut self.stream).poll_read(cx, &mut chunk);
            let n = chunk.filled().len();
            partial_line.truncate(before + n);

            match polled {
                Poll::Pending => {
                    self.partial_line = Some(partial_line);
                    return self.poll_read_deadline(cx);
                }
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Ready(Ok(())) => {}
            }

            if n == 0 || partial_line.len() > MAX_HEAD_BYTES {
                break;
            }
            if let Some(end) = partial_line[before..].iter().position(|&b| b == b'\n') {
                if let Some(rewritten) = with_long_query(&partial_line, before + end + 1) {
                    partial_line = rewritten;
                }
                break;
            }
        }

        self.prefetched = (partial_line, 0);
        Poll::Ready(Ok(()))
    }
}

/// The time after a timeout, which may be practically endless.
fn after(timeout: Duration) -> Instant {
    Instant::now() + timeout.min(Duration::from_secs(u32::MAX.into()))
}

/// Moves the query string to the header [`LONG_QUERY`] if the first line (which ends at `line_end`)
/// is too long.
fn with_long_query(request: &[u8], line_end: usize) -> Option<Vec<u8>> {
    let (line, rest) = request.split_at_checked(line_end)?;
    if line.len() <= MAX_TARGET_BYTES {
        return None;
    }
    let version = line.iter().rposition(|&b| b == b' ')?;
    let question = line.iter().position(|&b| b == b'?')?;
    let query = line.get(question + 1..version)?;

    let mut out = Vec::with_capacity(request.len() + LONG_QUERY.len() + 8);
    out.extend_from_slice(&line[..question]);
    out.extend_from_slice(&line[version..]);
    out.extend_from_slice(LONG_QUERY.as_bytes());
    out.extend_from_slice(b": ");
    out.extend_from_slice(query);
    out.extend_from_slice(b"\r\n");
    out.extend_from_slice(rest);
    Some(out)
}

impl AsyncRead for Connection {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            let (bytes, gone) = &mut this.prefetched;
            if *gone < bytes.len() {
                let n = buf.remaining().min(bytes.len() - *gone);
                buf.put_slice(&bytes[*gone..*gone + n]);
                *gone += n;
                if *gone == bytes.len() {
                    this.prefetched = (Vec::new(), 0);
                }
                return Poll::Ready(Ok(()));
            }

            if this.partial_line.is_some() {
                ready!(this.poll_partial_line(cx))?;
                if this.prefetched.0.is_empty() {
                    return Poll::Ready(Ok(()));
                }
                continue;
            }

            let before = buf.filled().len();
            match Pin::new(&mut this.stream).poll_read(cx, buf) {
                Poll::Pending => return this.poll_read_deadline(cx),
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Ready(Ok(())) => {}
            }

            let arrived = &buf.filled()[before..];
            if !this.between_requests || arrived.is_empty() || this.exchange.is_active() {
                return Poll::Ready(Ok(()));
            }
            this.on_request_start();
            if !arrived.starts_with(b"GET ") {
                return Poll::Ready(Ok(()));
            }

            match arrived.iter().position(|&b| b == b'\n').map(|end| with_long_query(arrived, end + 1)) {
                None => this.partial_line = Some(arrived.to_vec()),
                Some(Some(rewritten)) => this.prefetched = (rewritten, 0),
                Some(None) => return Poll::Ready(Ok(())),
            }
            buf.set_filled(before);
        }
    }
}

impl AsyncWrite for Connection {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        match Pin::new(&mut this.stream).poll_write_vectored(cx, bufs) {
            Poll::Pending => this.poll_write_deadline(cx),
            Poll::Ready(result) => {
                this.write_deadline = None;
                Poll::Ready(result)
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        match Pin::new(&mut this.stream).poll_flush(cx) {
            Poll::Pending => return this.poll_write_deadline(cx).map_ok(drop),
            Poll::Ready(result) => result?,
        }
        this.write_deadline = None;

        // The HTTP library flushes only after it has written its whole buffer.
        if this.exchange.end_if_answered() {
            this.between_requests = true;
            this.read_until = None;
            // Starts the idle timeout, because the library may be waiting for input already.
            let _pending = this.poll_read_deadline(cx);
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.closed_at.is_none() {
            ready!(Pin::new(&mut this.stream).poll_shutdown(cx))?;
            this.closed_at = Some(Instant::now());
            this.read_deadline = None;
        }

        let has_unread_input = this.exchange.has_unread_body() || !this.between_requests;
        match this.closed_at {
            Some(closed_at) if has_unread_input => this.poll_linger(cx, closed_at).map(Ok),
            _ => Poll::Ready(Ok(())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    const LONG: Duration = Duration::from_secs(3600);

    async fn pair(timeouts: Timeouts) -> (TcpStream, Connection, Arc<Exchange>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (tcp, _) = listener.accept().await.unwrap();
        let exchange = Arc::<Exchange>::default();
        (client, Connection::new(tcp, timeouts, Arc::clone(&exchange)), exchange)
    }

    async fn read(connection: &mut Connection, n: usize) -> Vec<u8> {
        let mut all = vec![0; n];
        connection.read_exact(&mut all).await.unwrap();
        all
    }

    #[tokio::test]
    async fn long_query_string_moves_to_a_header() {
        let (mut client, mut connection, _) = pair(Timeouts { read: LONG, write: LONG, idle: LONG }).await;
        let query = "q=".to_owned() + &"x".repeat(140_000);
        let request = format!("GET /p?{query} HTTP/1.1\r\nHost: a\r\n\r\n");
        let short = "GET /p?q=1 HTTP/1.1\r\nHost: a\r\n\r\n";
        let writer = tokio::spawn(async move {
            client.write_all(request.as_bytes()).await.unwrap();
            let mut answer = [0; 2];
            client.read_exact(&mut answer).await.unwrap();
            // In two parts: the first part alone must not be taken for a long line.
            client.write_all(&short.as_bytes()[..9]).await.unwrap();
            client.flush().await.unwrap();
            tokio::task::yield_now().await;
            client.write_all(&short.as_bytes()[9..]).await.unwrap();
            client
        });
        let wanted = format!("GET /p HTTP/1.1\r\n{LONG_QUERY}: {query}\r\nHost: a\r\n\r\n");
        assert!(read(&mut connection, wanted.len()).await == wanted.as_bytes());
        connection.write_all(b"ok").await.unwrap();
        connection.between_requests = true;
        assert_eq!(read(&mut connection, short.len()).await, short.as_bytes());
        writer.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn timeouts_apply_to_idle_and_slow_clients() {
        let seconds = Duration::from_secs;
        let timeouts = Timeouts { read: seconds(30), write: seconds(30), idle: seconds(120) };
        let (_client, mut connection, _) = pair(timeouts).await;
        let begin = Instant::now();
        assert_eq!(connection.read_u8().await.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert_eq!(begin.elapsed().as_secs(), 120);

        let (mut client, mut connection, _) = pair(timeouts).await;
        client.write_all(b"G").await.unwrap();
        client.flush().await.unwrap();
        let begin = Instant::now();
        let dribble = tokio::spawn(async move {
            for _ in 0..100 {
                tokio::time::sleep(seconds(1)).await;
                if client.write_all(b"x").await.is_err() {
                    break;
                }
            }
            client
        });
        let error = loop {
            if let Err(error) = connection.read_u8().await {
                break error;
            }
        };
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert!((29..=31).contains(&begin.elapsed().as_secs()), "{:?}", begin.elapsed());
        dribble.abort();

        // While a response is pending no timeout applies to reading.
        let (_client, mut connection, exchange) = pair(timeouts).await;
        exchange.begin();
        assert!(tokio::time::timeout(seconds(500), connection.read_u8()).await.is_err());
    }
}
