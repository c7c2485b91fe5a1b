//! The byte stream of a client, with or without TLS: as an async stream for the HTTP library, and
//! as a non-blocking [`RawStream`] for tails, which must know how many bytes the kernel has
//! accepted.
//!
//! Invariants of [`RawStream`] with TLS:
//! * Bytes reported as written are in the kernel's send buffer, as without TLS, except for at most
//!   one byte. While encrypted data is still pending, one byte of it is reported as not written.
//!   The caller therefore calls again, and treats its frame as partly written.
//! * At most [`MAX_ENCRYPTED_BYTES`] of encrypted data are pending. Decrypted data that is not read
//!   yet is at most one TLS record.
//! * After a partial write, the caller must call again with the same remaining bytes until all are
//!   written.

use std::io::{self, IoSlice, Read, Write};
use std::pin::Pin;
use std::task::{Context, Poll};

use rustls::ServerConnection;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

/// Largest amount of encrypted data that the kernel has not accepted yet: one TLS record.
const MAX_ENCRYPTED_BYTES: usize = 16 << 10;

#[derive(Debug)]
pub(crate) enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

impl From<TcpStream> for Stream {
    fn from(tcp: TcpStream) -> Self {
        Self::Plain(tcp)
    }
}

impl From<TlsStream<TcpStream>> for Stream {
    fn from(tls: TlsStream<TcpStream>) -> Self {
        Self::Tls(Box::new(tls))
    }
}

impl Stream {
    pub(crate) fn peer_addr(&self) -> Option<std::net::SocketAddr> {
        match self {
            Self::Plain(tcp) => tcp.peer_addr().ok(),
            Self::Tls(tls) => tls.get_ref().0.peer_addr().ok(),
        }
    }

    /// Converts to a non-blocking stream.
    pub(crate) fn into_raw(self) -> RawStream {
        match self {
            Self::Plain(tcp) => RawStream::Plain(tcp),
            Self::Tls(tls) => {
                let (tcp, session) = tls.into_inner();
                RawStream::Tls(Box::new(RawTls::new(tcp, session)))
            }
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(tcp) => Pin::new(tcp).poll_read(cx, buf),
            Self::Tls(tls) => Pin::new(tls).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(tcp) => Pin::new(tcp).poll_write(cx, buf),
            Self::Tls(tls) => Pin::new(tls).poll_write(cx, buf),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            // `send` is cheaper than `writev`, which passes the layer of files.
            Self::Plain(tcp) if let [only] = bufs => Pin::new(tcp).poll_write(cx, only),
            Self::Plain(tcp) => Pin::new(tcp).poll_write_vectored(cx, bufs),
            Self::Tls(tls) => Pin::new(tls).poll_write_vectored(cx, bufs),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(tcp) => Pin::new(tcp).poll_flush(cx),
            Self::Tls(tls) => Pin::new(tls).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(tcp) => Pin::new(tcp).poll_shutdown(cx),
            Self::Tls(tls) => Pin::new(tls).poll_shutdown(cx),
        }
    }
}

/// A non-blocking stream that tells how many bytes the kernel has accepted.
pub(crate) enum RawStream {
    Plain(TcpStream),
    Tls(Box<RawTls>),
}

impl From<TcpStream> for RawStream {
    fn from(tcp: TcpStream) -> Self {
        Self::Plain(tcp)
    }
}

impl RawStream {
    /// The TCP socket, for its options.
    pub(crate) fn tcp(&self) -> &TcpStream {
        match self {
            Self::Plain(tcp) => tcp,
            Self::Tls(sealed) => &sealed.tcp,
        }
    }

    /// Waits until data may be available. Cancel-safe.
    pub(crate) async fn readable(&self) -> io::Result<()> {
        match self {
            Self::Tls(sealed) if sealed.decrypted > 0 => Ok(()),
            // Unlike `readable`, this stays registered between calls. One task owns the stream.
            _ => std::future::poll_fn(|cx| self.tcp().poll_read_ready(cx)).await,
        }
    }

    /// Waits until the kernel may accept data. Cancel-safe.
    pub(crate) async fn writable(&self) -> io::Result<()> {
        self.tcp().writable().await
    }

    /// Reads available data. Returns 0 at the end of the stream.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] if no data is available.
    pub(crate) fn try_read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(tcp) => tcp.try_read(buf),
            Self::Tls(sealed) => sealed.try_read(buf),
        }
    }

    /// Writes as much of `bufs` as the kernel accepts.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] if the kernel accepts nothing.
    pub(crate) fn try_write_vectored(&mut self, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Self::Plain(tcp) => tcp.try_io(Interest::WRITABLE, || SockRef::from(&*tcp).send_vectored(bufs)),
            Self::Tls(sealed) => sealed.try_write_vectored(bufs),
        }
    }

    /// Writes pending data and closes the sending side.
    ///
    /// # Errors
    /// The connection is broken.
    pub(crate) async fn shutdown(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(tcp) => tcp.shutdown().await,
            Self::Tls(sealed) => sealed.shutdown().await,
        }
    }
}

/// A TCP socket with its TLS session.
pub(crate) struct RawTls {
    tcp: TcpStream,
    session: ServerConnection,
    /// Decrypted bytes that are not read yet.
    decrypted: usize,
    /// True if a byte that the session has accepted is still reported as not written.
    has_unreported_byte: bool,
}

impl RawTls {
    fn new(tcp: TcpStream, mut session: ServerConnection) -> Self {
        session.set_buffer_limit(Some(MAX_ENCRYPTED_BYTES));
        // The next read reports an error in these packets.
        let decrypted = session.process_new_packets().map_or(0, |state| state.plaintext_bytes_to_read());
        Self { tcp, session, decrypted, has_unreported_byte: false }
    }

    fn try_read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.session.reader().read(buf) {
                Ok(n) => {
                    self.decrypted = self.decrypted.saturating_sub(n);
                    return Ok(n);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                // The client closed the connection without a TLS `close_notify`. The WebSocket
                // protocol has its own close frame.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(0),
                Err(error) => return Err(error),
            }
            self.decrypted = 0;
            self.session.read_tls(&mut NonBlocking(&self.tcp))?;
            let state = self.session.process_new_packets();
            let state = state.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            self.decrypted = state.plaintext_bytes_to_read();
            // Responses of the TLS protocol itself. What the kernel does not accept is sent with
            // the next write.
            match self.flush() {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                _ => {}
            }
        }
    }

    fn try_write_vectored(&mut self, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
        self.flush()?;
        if std::mem::take(&mut self.has_unreported_byte) {
            return Ok(1);
        }
        let taken = self.session.writer().write_vectored(bufs)?;
        match self.flush() {
            Ok(()) => Ok(taken),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock && taken > 0 => {
                self.has_unreported_byte = true;
                if taken > 1 { Ok(taken - 1) } else { Err(error) }
            }
            Err(error) => Err(error),
        }
    }

    /// Writes all encrypted data.
    fn flush(&mut self) -> io::Result<()> {
        while self.session.wants_write() {
            if self.session.write_tls(&mut NonBlocking(&self.tcp))? == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
        }
        Ok(())
    }

    async fn shutdown(&mut self) -> io::Result<()> {
        self.session.send_close_notify();
        loop {
            match self.flush() {
                Ok(()) => return self.tcp.shutdown().await,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.tcp.writable().await?,
                Err(error) => return Err(error),
            }
        }
    }
}

/// Adapts the socket for rustls, which expects `WouldBlock` from non-blocking I/O.
struct NonBlocking<'s>(&'s TcpStream);

impl Read for NonBlocking<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(buf)
    }
}

impl Write for NonBlocking<'_> {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.0.try_write(buf)
    }

    fn write_vectored(&mut self, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(bufs)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use rustls::pki_types::ServerName;
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;
    use crate::tls::testing::Authority;

    async fn pair() -> (tokio_rustls::client::TlsStream<TcpStream>, RawStream) {
        let authority = Authority::new();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let tcp = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (server, _) = listener.accept().await.unwrap();
        socket2::SockRef::from(&server).set_send_buffer_size(4096).unwrap();
        let acceptor = TlsAcceptor::from(authority.server());
        let connector = TlsConnector::from(authority.client());
        let name = ServerName::try_from("localhost").unwrap();
        let (client, server) = tokio::join!(connector.connect(name, tcp), acceptor.accept(server));
        (client.unwrap(), Stream::from(server.unwrap()).into_raw())
    }

    #[tokio::test]
    async fn raw_tls_sends_every_byte_once_to_slow_readers() {
        let (mut client, mut bare) = pair().await;
        let sent: Vec<u8> = (0..3_000_000_u32).map(|i| (i % 251) as u8).collect();
        let wanted = Arc::new(sent.clone());
        let reader = tokio::spawn(async move {
            let mut got = vec![0; wanted.len()];
            for piece in got.chunks_mut(100_000) {
                tokio::time::sleep(Duration::from_millis(1)).await;
                client.read_exact(piece).await.unwrap();
            }
            assert!(got == *wanted);
            let mut rest = Vec::new();
            assert_eq!(client.read_to_end(&mut rest).await.unwrap(), 0);
        });
        let mut written = 0;
        let mut waits = 0;
        while written < sent.len() {
            let (head, body) = sent[written..].split_at((sent.len() - written).min(7));
            match bare.try_write_vectored(&[IoSlice::new(head), IoSlice::new(body)]) {
                Ok(n) => {
                    assert!(n > 0 && n <= MAX_ENCRYPTED_BYTES);
                    written += n;
                }
                Err(error) => {
                    assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
                    waits += 1;
                    bare.writable().await.unwrap();
                }
            }
        }
        assert!(waits > 0, "the kernel took everything at once: nothing was tested");
        bare.shutdown().await.unwrap();
        reader.await.unwrap();
    }

    #[tokio::test]
    async fn raw_tls_is_readable_while_decrypted_data_remains() {
        let (mut client, mut bare) = pair().await;
        client.write_all(&[7; 3000]).await.unwrap();
        client.flush().await.unwrap();
        let mut got = 0;
        let mut piece = [0; 1000];
        while got < 3000 {
            tokio::time::timeout(Duration::from_secs(20), bare.readable()).await.unwrap().unwrap();
            match bare.try_read(&mut piece) {
                Ok(n) => got += n,
                Err(error) => assert_eq!(error.kind(), io::ErrorKind::WouldBlock),
            }
        }
        client.shutdown().await.unwrap();
        let end = loop {
            bare.readable().await.unwrap();
            match bare.try_read(&mut piece) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                other => break other.unwrap(),
            }
        };
        assert_eq!(end, 0);
    }
}
