//! The UDP socket of all sources that receive datagrams.
//!
//! Invariant: a datagram that has reached the socket is read or counted as dropped. Where the
//! system does not tell its drops, a notice and the ledger say so.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use socket2::SockRef;
use tailwater_os::net::{dropped_datagrams, enlarge_receive_buffer};
use tokio::net::UdpSocket;

use crate::{NoticeKind, Sink};

pub(crate) const RECEIVE_BUFFER_BYTES: usize = 4 << 20;
const COUNT_INTERVAL: Duration = Duration::from_secs(1);

/// A bound socket that reports its losses to a sink.
pub struct UdpReceiver {
    socket: UdpSocket,
    /// The same socket, for reads that cannot wait until the runtime has noticed a datagram.
    direct: std::net::UdpSocket,
    /// Tests replace the system's counter.
    read_drops: fn(&UdpSocket) -> Option<u32>,
    source: String,
    sink: Arc<Sink>,
}

impl UdpReceiver {
    /// More datagrams than the receive buffer holds. It bounds the reads while senders go on.
    pub const MAX_WAITING: usize = RECEIVE_BUFFER_BYTES / 128;

    /// Binds a socket whose losses count for `source`.
    ///
    /// # Errors
    /// The address is invalid, in use or not permitted.
    pub async fn bind(address: &str, source: &str, sink: &Arc<Sink>) -> io::Result<Self> {
        let socket = UdpSocket::bind(address).await?;
        enlarge_receive_buffer(&socket, RECEIVE_BUFFER_BYTES);

        let direct = SockRef::from(&socket).try_clone()?.into();
        Ok(Self { socket, direct, read_drops: dropped_datagrams, source: source.to_owned(), sink: Arc::clone(sink) })
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    /// Waits until a datagram may have arrived. Returns false once the sink is stopped.
    pub async fn wait(&self) -> bool {
        self.sink.until_stopped(self.socket.readable()).await.is_some()
    }

    /// Reads a waiting datagram, and returns its length and sender.
    ///
    /// # Errors
    /// None is waiting.
    pub fn try_receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        match self.socket.try_recv_from(buffer) {
            Err(_) if self.sink.is_stopped() => self.direct.recv_from(buffer),
            received => received,
        }
    }

    /// Runs `reading`, and reports the datagrams that the system drops or that are left unread.
    pub async fn count_drops_during(&self, reading: impl Future<Output = ()>) {
        let mut drops = Drops::default();
        let counting = async {
            loop {
                self.report(&mut drops);
                tokio::time::sleep(COUNT_INTERVAL).await;
            }
        };
        tokio::select! {
            () = reading => {}
            () = counting => {}
        }

        let mut unread = 0;
        while unread < Self::MAX_WAITING && self.direct.recv(&mut [0]).is_ok() {
            unread += 1;
        }
        if unread > 0 {
            self.sink.report_dropped(&self.source, unread as u64, "UDP messages arrived during the shutdown");
        }
        self.report(&mut drops);
    }

    fn report(&self, drops: &mut Drops) {
        let total = (self.read_drops)(&self.socket);
        if total.is_none() && !drops.is_unknown {
            self.sink.count(&self.source, |counts| counts.uncounted_sockets += 1);
            let text = "cannot count the UDP messages that the kernel drops, because this system does not show them; \
                        lines may be lost unnoticed";
            self.sink.notify(NoticeKind::Warning, &self.source, text.to_owned());
        } else if total.is_some() && drops.is_unknown {
            self.sink
                .count(&self.source, |counts| counts.uncounted_sockets = counts.uncounted_sockets.saturating_sub(1));
        }
        drops.is_unknown = total.is_none();

        if let Some(total) = total.filter(|total| *total != drops.reported) {
            let reason = "the receive buffer of UDP was full; raise net.core.rmem_max, or send syslog over TCP";
            self.sink.report_dropped(&self.source, total.wrapping_sub(drops.reported).into(), reason);
            drops.reported = total;
        }
    }
}

/// The state of the system's counter when it was last read.
#[derive(Default)]
struct Drops {
    reported: u32,
    is_unknown: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Checkpoints, Event};

    async fn bind() -> UdpReceiver {
        UdpReceiver::bind("127.0.0.1:0", "test", &Sink::new(Checkpoints::default(), 1 << 20, false)).await.unwrap()
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn each_datagram_is_read_or_counted() {
        let receiver = bind().await;
        SockRef::from(&receiver.socket).set_recv_buffer_size(8192).unwrap();
        let sender = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        for _ in 0..200 {
            sender.send_to(b"line", receiver.local_addr().unwrap()).unwrap();
        }

        receiver.sink.stop();
        receiver.count_drops_during(async { assert_eq!(receiver.try_receive(&mut [0; 9]).unwrap().0, 4) }).await;

        assert_eq!(receiver.sink.ledger().sum(|counts| counts.dropped), 199);
        assert_eq!(receiver.sink.ledger().sum(|counts| counts.uncounted_sockets), 0);
    }

    #[tokio::test]
    async fn unknown_drops_are_reported_once() {
        let receiver = UdpReceiver { read_drops: |_| None, ..bind().await };
        receiver.count_drops_during(tokio::task::yield_now()).await;

        assert_eq!(receiver.sink.ledger().sum(|counts| counts.uncounted_sockets), 1);
        let events = receiver.sink.to_terminal.take(usize::MAX);
        assert!(matches!(&events[..], [Event::Notice(_, notice)] if notice.text.starts_with("cannot count")));
    }
}
