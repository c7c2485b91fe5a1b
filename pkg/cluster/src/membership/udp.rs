//! Gossip sockets, above all that of a cluster with a shared secret.
//!
//! The gossip library does not expose the encoding of its messages; only its own UDP socket encodes
//! and decodes them. That socket, the codec, is bound to the loopback interface and exchanges
//! datagrams only with a second socket, the tap. Outgoing messages are read from the tap, signed
//! and sent. Received messages are verified, written to the tap and decoded by the codec.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use anyhow::Context as _;
use async_trait::async_trait;
use chitchat::ChitchatEnvelope;
use chitchat::transport::{RecvOutcome, SendOutcome, Socket, Transport, UdpSocket as Codec};
use tailwater_model::LogLimiter;
use tokio::net::UdpSocket;
use tokio::time::timeout;

use super::auth::{AuthError, Fragment, HEADER_BYTES, MAX_DATAGRAM_BYTES, MessageAuth, Secret};
use super::metrics::{DropReason, MembershipMetrics};

/// Timeout for a datagram over the loopback interface.
const LOOPBACK_TIMEOUT: Duration = Duration::from_millis(100);

/// Shortest time between two answers to forged datagrams.
const REFUSAL_INTERVAL: Duration = Duration::from_millis(100);

/// The library's own socket.
pub(super) struct PlainUdp;

#[async_trait]
impl Transport for PlainUdp {
    async fn open(&self, listen: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let socket = Codec::open(listen).await?;
        allow_large_messages(&[socket.local_addr()?]);
        Ok(Box::new(socket))
    }
}

/// The library makes messages as large as a datagram can be.
fn allow_large_messages(sockets: &[SocketAddr]) {
    if let Err(error) = sockets.iter().copied().try_for_each(tailwater_os::net::allow_large_datagrams) {
        tracing::warn!(
            %error,
            "large gossip messages may fail, so that members miss each other; \
             run `sysctl -w net.inet.udp.maxdgram=65535`, and restart"
        );
    }
}

pub(super) struct AuthenticatedUdp {
    pub(super) secret: Secret,
    pub(super) cluster: String,
    pub(super) metrics: MembershipMetrics,
}

#[async_trait]
impl Transport for AuthenticatedUdp {
    async fn open(&self, listen: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let socket = UdpSocket::bind(listen).await.with_context(|| format!("cannot listen on {listen}/udp"))?;
        let (codec, tap) = match pair((Ipv4Addr::LOCALHOST, 0).into()).await {
            Ok(pair) => pair,
            Err(_) => pair((Ipv6Addr::LOCALHOST, 0).into()).await?,
        };
        let tap_addr = tap.local_addr()?;
        allow_large_messages(&[socket.local_addr()?, codec.local_addr()?, tap_addr]);
        Ok(Box::new(AuthenticatedSocket {
            auth: MessageAuth::new(&self.secret, &self.cluster),
            socket,
            codec,
            tap,
            tap_addr,
            buffer: vec![0; MAX_DATAGRAM_BYTES],
            first_fragment: None,
            pending_sender: None,
            refusals: LogLimiter::new(REFUSAL_INTERVAL),
            metrics: self.metrics.clone(),
        }))
    }
}

async fn pair(loopback: SocketAddr) -> anyhow::Result<(Codec, UdpSocket)> {
    let codec = Codec::open(loopback).await?;
    let tap = UdpSocket::bind(loopback).await?;
    // A connected socket receives datagrams from the codec only.
    tap.connect(codec.local_addr()?).await?;
    Ok((codec, tap))
}

struct AuthenticatedSocket {
    auth: MessageAuth,
    socket: UdpSocket,
    codec: Codec,
    tap: UdpSocket,
    tap_addr: SocketAddr,
    buffer: Vec<u8>,
    /// First fragment of a message whose second one has not arrived: sender, message ID and
    /// payload.
    first_fragment: Option<(SocketAddr, u64, Vec<u8>)>,
    /// Sender of the message that is on its way from the tap to the codec.
    pending_sender: Option<SocketAddr>,
    refusals: LogLimiter,
    metrics: MembershipMetrics,
}

impl AuthenticatedSocket {
    /// Answers a forged datagram with an empty message. Its sender finds that forged in turn, and
    /// so can tell a wrong secret from a dead cluster. An empty message gets no answer.
    fn send_refusal(&self, forged_bytes: usize, to: SocketAddr) {
        if forged_bytes > HEADER_BYTES && self.refusals.allow().is_some() {
            for datagram in self.auth.sign(&[], 0) {
                // The sender tries again if this is lost.
                let _ = self.socket.try_send_to(&datagram, to);
            }
        }
    }

    /// Verifies the first `len` bytes of the buffer. Returns a message once it is complete.
    fn receive(&mut self, len: usize, from: SocketAddr) -> Option<Vec<u8>> {
        let (fragment, id, payload) = match self.auth.verify(self.buffer.get(..len)?) {
            Ok(verified) => verified,
            Err(AuthError::Malformed) => {
                self.metrics.record_drop(DropReason::Malformed, from);
                return None;
            }
            Err(AuthError::Forged) => {
                self.metrics.record_drop(DropReason::Forged, from);
                self.send_refusal(len, from);
                return None;
            }
        };
        match fragment {
            Fragment::Whole => (!payload.is_empty()).then(|| payload.to_vec()),
            Fragment::First => {
                self.first_fragment = Some((from, id, payload.to_vec()));
                None
            }
            Fragment::Second => {
                let is_same_message = |first: &(SocketAddr, u64, Vec<u8>)| (first.0, first.1) == (from, id);
                let (.., mut message) = self.first_fragment.take().filter(is_same_message)?;
                message.extend_from_slice(payload);
                (message.len() <= MAX_DATAGRAM_BYTES).then_some(message)
            }
        }
    }
}

#[async_trait]
impl Socket for AuthenticatedSocket {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        Ok(self.socket.local_addr()?)
    }

    async fn send(&mut self, to: SocketAddr, envelope: ChitchatEnvelope) -> anyhow::Result<SendOutcome> {
        // A datagram that arrived after `LOOPBACK_TIMEOUT` belongs to an earlier message.
        let mut message = vec![0; MAX_DATAGRAM_BYTES];
        while self.tap.try_recv(&mut message).is_ok() {}
        self.codec.send(self.tap_addr, envelope).await?;
        let len = timeout(LOOPBACK_TIMEOUT, self.tap.recv(&mut message)).await.context("the loopback is silent")??;
        message.truncate(len);
        let datagrams = self.auth.sign(&message, fastrand::u64(..));
        if datagrams.is_empty() {
            self.metrics.record_drop(DropReason::TooLong, to);
        }
        let mut num_bytes_sent = 0;
        for datagram in datagrams {
            num_bytes_sent += self.socket.send_to(&datagram, to).await?;
        }
        Ok(SendOutcome { num_bytes_sent })
    }

    // Cancel safe: `pending_sender` keeps the progress between calls.
    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        loop {
            if let Some(from_addr) = self.pending_sender {
                let outcome = timeout(LOOPBACK_TIMEOUT, self.codec.recv()).await;
                self.pending_sender = None;
                match outcome {
                    Ok(Ok(outcome)) if outcome.from_addr == self.tap_addr => {
                        let num_bytes_received = outcome.num_bytes_received + HEADER_BYTES;
                        return Ok(RecvOutcome { from_addr, num_bytes_received, ..outcome });
                    }
                    Ok(Err(error)) => return Err(error),
                    // The datagram is from another program, or is no gossip message.
                    Ok(Ok(_)) | Err(_) => self.metrics.record_drop(DropReason::Malformed, from_addr),
                }
                continue;
            }
            let (len, from) = match self.socket.recv_from(&mut self.buffer).await {
                Ok(received) => received,
                Err(error)
                    if matches!(
                        error.kind(),
                        ErrorKind::OutOfMemory | ErrorKind::ConnectionReset | ErrorKind::ConnectionRefused
                    ) =>
                {
                    continue;
                }
                Err(error) => return Err(error).context("the gossip socket is broken"),
            };
            let Some(message) = self.receive(len, from) else { continue };
            if self.tap.send(&message).await.is_ok() {
                self.pending_sender = Some(from);
            }
        }
    }
}
