//! Filter between gossip and its socket. It counts messages, and drops those of other clusters
//! without an answer. It also saves work while nothing changes: an acknowledgement without values
//! is not sent, and only the digest of a large cluster is compressed.

use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use chitchat::transport::{RecvOutcome, SendOutcome, Socket, Transport};
use chitchat::{ChitchatEnvelope, ChitchatMessage, ProtocolVersion};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::metrics::{DropReason, MembershipMetrics};

/// Size of a digest from which on digests are compressed, in bytes. A smaller one fits into one
/// packet, even with the values for a joining node.
const MAX_PLAIN_DIGEST_BYTES: usize = 500;

/// Transport with a single socket that is already open. Its address is thus known before gossip
/// starts.
pub(super) struct OpenedTransport(Mutex<Option<Box<dyn Socket>>>);

impl OpenedTransport {
    /// `updated` is notified when gossip has applied new values of other nodes.
    pub(super) fn new(
        socket: Box<dyn Socket>,
        cluster: String,
        metrics: MembershipMetrics,
        updated: Arc<Notify>,
    ) -> Self {
        let socket = FilteredSocket { socket, cluster, metrics, compresses: false, updated, had_values: false };
        Self(Mutex::new(Some(Box::new(socket))))
    }
}

#[async_trait]
impl Transport for OpenedTransport {
    async fn open(&self, listen: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        self.0.lock().take().ok_or_else(|| anyhow::anyhow!("the socket for {listen} is in use"))
    }
}

struct FilteredSocket {
    socket: Box<dyn Socket>,
    cluster: String,
    metrics: MembershipMetrics,
    compresses: bool,
    updated: Arc<Notify>,
    /// True if the last received message had values.
    had_values: bool,
}

#[async_trait]
impl Socket for FilteredSocket {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        self.socket.local_addr()
    }

    async fn send(&mut self, to: SocketAddr, mut envelope: ChitchatEnvelope) -> anyhow::Result<SendOutcome> {
        if matches!(&envelope.message, ChitchatMessage::Ack { delta } if *delta == Default::default()) {
            return Ok(SendOutcome { num_bytes_sent: 0 });
        }
        let is_digest = matches!(envelope.message, ChitchatMessage::Syn { .. });
        // Answers too: a joining node does not know yet that the cluster is large.
        if self.compresses {
            envelope.version = ProtocolVersion::V1;
        }
        self.metrics.sent.inc();
        let outcome = self.socket.send(to, envelope).await?;
        self.compresses |= is_digest && outcome.num_bytes_sent > MAX_PLAIN_DIGEST_BYTES;
        Ok(outcome)
    }

    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        // Gossip asks for the next message when it has applied the last one.
        if std::mem::take(&mut self.had_values) {
            self.updated.notify_one();
        }
        loop {
            let outcome = self.socket.recv().await?;
            match &outcome.envelope.message {
                ChitchatMessage::Syn { cluster_id, .. } if *cluster_id != self.cluster => {
                    self.metrics.record_drop(DropReason::OtherCluster, outcome.from_addr);
                }
                ChitchatMessage::BadCluster => self.metrics.record_drop(DropReason::OtherCluster, outcome.from_addr),
                message => {
                    self.had_values = matches!(
                        message,
                        ChitchatMessage::SynAck { delta, .. } | ChitchatMessage::Ack { delta } if *delta != Default::default()
                    );
                    self.metrics.received.inc();
                    return Ok(outcome);
                }
            }
        }
    }
}
