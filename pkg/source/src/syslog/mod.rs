//! Receives syslog over UDP, TCP and Unix datagram sockets.

#[cfg(any(test, fuzzing))]
pub(crate) mod checks;
mod decoder;
mod frames;
mod job;
mod message;
mod time;
mod traditional;

use std::net::IpAddr;
use std::os::unix::fs::FileTypeExt as _;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use futures_util::FutureExt as _;
use jiff::ZonedDateTime;
use parking_lot::Mutex;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::net::{TcpListener, TcpStream, UnixDatagram};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use self::decoder::{Decoder, Sender};
use self::frames::Frames;
pub use self::job::tls_config;
use crate::assembler::wait_until;
use crate::context::{BACKOFF, Context, SourceError, first_of};
use crate::udp::{RECEIVE_BUFFER_BYTES, UdpReceiver};
use crate::{Chunk, NoticeKind, scrape};

const NAME: &str = "syslog";
const DEFAULT_HOST: &str = "127.0.0.1";
const DEFAULT_PORT: &str = "1514";
/// Above the 64 KiB of UDP, for Unix sockets.
const MAX_DATAGRAM_BYTES: usize = 1 << 20;
const TCP_READ_BYTES: usize = 16 << 10;
/// Further connections wait until one ends.
const MAX_CONNECTIONS: usize = 4096;
const KEEPALIVE: Duration = Duration::from_secs(120);
pub(crate) const MAX_CACHED_STREAMS: usize = 1024;
/// Approximate memory of a stream with its labels.
pub(crate) const STREAM_BYTES: usize = 600;

/// The level of a priority of syslog or the journal.
pub(crate) fn level(priority: u8) -> &'static str {
    ["fatal", "fatal", "fatal", "error", "warn", "info", "info", "debug"][usize::from(priority % 8)]
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Address {
    Udp(String),
    Tcp(String),
    Unix(String),
}

impl Address {
    /// Parses a URL. Without a scheme it stands for UDP and TCP.
    pub(crate) fn parse(text: &str) -> Result<Vec<Self>, String> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
        let (host, port) = match rest.rsplit_once(':') {
            Some(parts) if !rest.ends_with(']') => parts,
            _ if rest.bytes().all(|byte| byte.is_ascii_digit()) => ("", rest),
            _ => (rest, ""),
        };

        let port = first_of(&[port, DEFAULT_PORT]).parse::<u16>();
        match (scheme, port.map(|port| format!("{}:{port}", first_of(&[host, DEFAULT_HOST])))) {
            ("unix", _) if !rest.is_empty() => Ok(vec![Self::Unix(rest.to_owned())]),
            ("udp", Ok(address)) => Ok(vec![Self::Udp(address)]),
            ("tcp", Ok(address)) => Ok(vec![Self::Tcp(address)]),
            ("", Ok(address)) => Ok(vec![Self::Udp(address.clone()), Self::Tcp(address)]),
            _ => Err("write syslog:udp://HOST:PORT, syslog:tcp://HOST:PORT or syslog:unix:///PATH".to_owned()),
        }
    }

    fn failure(&self, error: &io::Error) -> SourceError {
        let (scheme, address) = match self {
            Self::Udp(address) => ("udp", address),
            Self::Tcp(address) => ("tcp", address),
            Self::Unix(path) => ("unix", path),
        };

        let text = format!("cannot listen on {scheme}://{address}: {error}");
        if error.kind() == io::ErrorKind::PermissionDenied && scheme != "unix" {
            return SourceError::permanent(format!("{text}. Ports below 1024 need root; use {DEFAULT_PORT}"));
        }
        SourceError::temporary(text)
    }
}

pub(crate) async fn run(context: Arc<Context>, addresses: Vec<Address>) {
    listen_on(context, addresses, None).await;
}

pub(crate) async fn run_job(context: Arc<Context>, settings: scrape::Syslog) {
    let address = settings.address.clone();
    let address = if settings.is_udp { Address::Udp(address) } else { Address::Tcp(address) };
    listen_on(context, vec![address], Some(settings)).await;
}

async fn listen_on(context: Arc<Context>, addresses: Vec<Address>, job: Option<scrape::Syslog>) {
    if !context.options.follow {
        return context.sink.notify(NoticeKind::Error, NAME, "has no earlier lines for --no-follow to read");
    }

    let tls = job.as_ref().and_then(|job| job.tls.clone()).map(TlsAcceptor::from);
    let decoder = Mutex::new(Decoder::new(&context, job.map(job::Labeler::new)));
    let receiver = &Arc::new(Receiver { context, decoder, holds_entry: Notify::new(), tls });
    let listeners = addresses.iter().map(|address| async move {
        let mut backoff = BACKOFF;
        while let Err(error) = receiver.listen(address).await {
            if !receiver.context.retry(NAME, address.failure(&error), &mut backoff).await {
                break;
            }
        }
    });
    tokio::join!(futures_util::future::join_all(listeners), receiver.release_due_entries());

    let last = receiver.decode(|decoder| decoder.assembler.release_all());
    receiver.context.sink.send(last);
}

struct Receiver {
    context: Arc<Context>,
    decoder: Mutex<Decoder>,
    /// Tells that an entry waits for further lines.
    holds_entry: Notify,
    tls: Option<TlsAcceptor>,
}

impl Receiver {
    /// Runs `work` on the decoder, and returns the entries that are complete afterwards.
    fn decode(&self, work: impl FnOnce(&mut Decoder)) -> Chunk {
        let mut decoder = self.decoder.lock();
        work(&mut decoder);
        if decoder.assembler.deadline().is_some() {
            self.holds_entry.notify_one();
        }
        decoder.take()
    }

    /// Sends the entries that no further line has continued, until the sink is stopped.
    async fn release_due_entries(&self) {
        loop {
            let deadline = self.decoder.lock().assembler.deadline();
            tokio::select! {
                () = self.context.sink.stopped() => return,
                () = self.holds_entry.notified() => {}
                () = wait_until(deadline) => self.send(self.decode(|decoder| decoder.assembler.release_due())).await,
            }
        }
    }

    async fn listen(self: &Arc<Self>, address: &Address) -> io::Result<()> {
        let sink = &self.context.sink;
        let announce = |url: String| {
            if let Some(job) = &self.context.options.job {
                job.set_ready();
            }
            sink.notify(NoticeKind::Started, NAME, format!("listening on {url}"));
        };

        let mut buffer = vec![0; MAX_DATAGRAM_BYTES];
        match address {
            Address::Tcp(address) => {
                let listener = TcpListener::bind(address).await?;
                announce(format!("tcp://{}", listener.local_addr()?));
                self.accept(&listener).await;
            }
            Address::Udp(address) => {
                let socket = UdpReceiver::bind(address, NAME, sink).await?;
                announce(format!("udp://{}", socket.local_addr()?));

                let receive = |buffer: &mut [u8]| socket.try_receive(buffer).map(|(n, from)| (n, Some(from.ip())));
                let reading = async {
                    while socket.wait().await {
                        self.read_datagrams(&mut buffer, receive).await;
                    }
                    self.read_datagrams(&mut buffer, receive).await;
                };
                socket.count_drops_during(reading).await;
            }
            Address::Unix(path) => {
                let is_socket = fs::symlink_metadata(path).is_ok_and(|metadata| metadata.file_type().is_socket());
                let is_refused = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
                if is_socket && UnixDatagram::unbound()?.connect(path).is_err_and(is_refused) {
                    fs::remove_file(path)?;
                }

                let socket = UnixDatagram::bind(path)?;
                announce(format!("unix://{path}"));
                let receive = |buffer: &mut [u8]| socket.try_recv(buffer).map(|length| (length, None));
                while sink.until_stopped(socket.readable()).await.is_some() {
                    self.read_datagrams(&mut buffer, receive).await;
                }

                let _already_removed = fs::remove_file(path);
                self.read_datagrams(&mut buffer, receive).await;
            }
        }
        Ok(())
    }

    /// Reads the waiting datagrams, at most about one receive buffer of them.
    async fn read_datagrams(
        &self,
        buffer: &mut [u8],
        receive: impl Fn(&mut [u8]) -> io::Result<(usize, Option<IpAddr>)>,
    ) {
        for _ in 0..2 * RECEIVE_BUFFER_BYTES / Chunk::TARGET_BYTES {
            let now = ZonedDateTime::now();
            let chunk = self.decode(|decoder| {
                while !decoder.assembler.chunk.is_full()
                    && let Ok((length, address)) = receive(buffer)
                {
                    decoder.push(&buffer[..length], &mut Sender::new(address), &now);
                }
            });

            if chunk.is_empty() {
                return;
            }
            self.send(chunk).await;
        }
        tokio::task::yield_now().await;
    }

    async fn accept(self: &Arc<Self>, listener: &TcpListener) {
        let sink = &self.context.sink;
        let mut connections = JoinSet::new();
        let mut backoff = BACKOFF;
        loop {
            let has_room = connections.len() < MAX_CONNECTIONS;
            if !has_room {
                sink.notify(NoticeKind::Warning, NAME, format!("{MAX_CONNECTIONS} connections are open, others wait"));
            }

            tokio::select! {
                () = sink.stopped() => break,
                Some(_) = connections.join_next() => {}
                accepted = listener.accept(), if has_room => match accepted {
                    Ok((socket, from)) => {
                        connections.spawn(Arc::clone(self).read_connection(socket, from.ip()));
                    }
                    Err(error) => {
                        let failure = SourceError::temporary(format!("cannot accept a connection: {error}"));
                        self.context.retry(NAME, failure, &mut backoff).await;
                    }
                },
            }
        }

        while connections.join_next().await.is_some() {}
    }

    async fn read_connection(self: Arc<Self>, socket: TcpStream, sender: IpAddr) {
        let _unsupported = SockRef::from(&socket).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE));
        let Some(tls) = &self.tls else { return self.read_frames(socket, sender).await };
        match self.context.sink.until_stopped(tokio::time::timeout(KEEPALIVE, tls.accept(socket))).await {
            Some(Ok(Ok(socket))) => Box::pin(self.read_frames(socket, sender)).await,
            Some(Ok(Err(error))) => {
                self.context.sink.notify(NoticeKind::Warning, NAME, format!("TLS with {sender} has failed: {error}"));
            }
            _ => {}
        }
    }

    async fn read_frames(&self, mut socket: impl AsyncRead + Unpin, sender: IpAddr) {
        let sink = &self.context.sink;
        let mut frames = Frames::default();
        let mut origin = Sender::new(Some(sender));

        // After a stop, the bytes that have arrived are still read.
        let mut reads_after_stop = RECEIVE_BUFFER_BYTES / TCP_READ_BYTES;
        let mut reason = None;
        let mut is_closed = false;
        while reason.is_none() && !is_closed {
            frames.buffer.reserve(TCP_READ_BYTES);
            let mut read = sink.until_stopped(socket.read_buf(&mut frames.buffer)).await;
            if read.is_none() && reads_after_stop > 0 {
                reads_after_stop -= 1;
                read = tokio::task::unconstrained(socket.read_buf(&mut frames.buffer)).now_or_never();
            }

            is_closed = match read {
                Some(Ok(length)) => length == 0,
                // Many senders close without the last message of TLS.
                Some(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => true,
                _ => break,
            };

            let now = ZonedDateTime::now();
            let chunk = self.decode(|decoder| {
                reason = loop {
                    match frames.next() {
                        Ok(Some(frame)) => decoder.push(&frame, &mut origin, &now),
                        Ok(None) => break None,
                        Err(error) => break Some(error),
                    }
                };

                if is_closed && let Some(frame) = frames.finish() {
                    decoder.push(&frame, &mut origin, &now);
                }
            });
            self.send(chunk).await;
        }

        if !frames.buffer.is_empty() {
            let reason = match reason {
                Some(error) => {
                    sink.count(NAME, |counts| counts.gaps += 1);
                    format!("{error}; later messages on it are lost too")
                }
                None => "its last message is unfinished".to_owned(),
            };
            sink.report_dropped(NAME, 1, &format!("the connection from {sender} is closed: {reason}"));
        }
    }

    async fn send(&self, chunk: Chunk) {
        if chunk.is_empty() {
            return;
        }

        if self.context.options.blocks_when_full {
            self.context.sink.send(chunk);
            self.context.sink.room().await;
        } else {
            self.context.sink.send_evictable(chunk).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_get_the_default_host_and_port() {
        let both = |address: &str| vec![Address::Udp(address.to_owned()), Address::Tcp(address.to_owned())];

        assert_eq!(Address::parse(""), Ok(both("127.0.0.1:1514")));
        assert_eq!(Address::parse("514"), Ok(both("127.0.0.1:514")));
        assert_eq!(Address::parse("tcp://[::1]"), Ok(vec![Address::Tcp("[::1]:1514".to_owned())]));
        assert_eq!(Address::parse("unix:///run/a"), Ok(vec![Address::Unix("/run/a".to_owned())]));
        for text in ["udp://:70000", "tls://localhost", "unix://"] {
            assert!(Address::parse(text).is_err(), "{text}");
        }
    }
}
