//! Connections between members, in memory.
//!
//! Bytes arrive at the end of the tick in which they were written. Across a partition they wait
//! until it heals, as TCP repeats them, and attempts to connect get no answer.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use parking_lot::Mutex;
use tailwater_cluster::rpc::{Connect, Incoming, Io};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;

use super::traffic::{CALLED, CALLER, ConnectionFrames, Traffic};

/// Number of connections that wait to be accepted. Further ones are refused.
const BACKLOG: usize = 1024;

/// Returns the address of a host. No socket is opened to it.
pub(super) fn address(host: usize) -> SocketAddr {
    let [high, low] = u16::try_from(host).unwrap().to_be_bytes();
    SocketAddr::from(([127, 1, high, low], 9095))
}

#[derive(Default)]
pub(super) struct Network {
    listeners: Mutex<BTreeMap<SocketAddr, Listener>>,
    /// Connections with bytes or a close on their way.
    busy: Mutex<Vec<Arc<Mutex<Connection>>>>,
    /// The hosts on the smaller side of the partition.
    isolated: Mutex<BTreeSet<usize>>,
    pub(super) fault: Mutex<Option<LinkFault>>,
    pub(super) traffic: Mutex<Traffic>,
}

/// A fault of the link of one host. Its gossip still works.
#[derive(Clone, Copy)]
pub(super) enum LinkFault {
    NoCallsTo(usize),
    NoCallsFrom(usize),
    /// All connections of the host share this many bytes per tick in each direction.
    Thin {
        host: usize,
        bytes: usize,
    },
}

#[derive(Clone)]
struct Listener {
    host: usize,
    accepted: mpsc::Sender<Incoming>,
}

struct Connection {
    /// The directions, by the side that writes.
    wires: [Wire; 2],
    frames: ConnectionFrames,
    is_busy: bool,
}

/// One direction of a connection.
#[derive(Default)]
struct Wire {
    written: Vec<u8>,
    under_way: VecDeque<u8>,
    is_closed: bool,
    arrived: Vec<u8>,
    has_ended: bool,
    reader: Option<Waker>,
}

impl Network {
    pub(super) fn listen(&self, host: usize) -> BoxStream<'static, io::Result<Incoming>> {
        let (accepted, mut incoming) = mpsc::channel(BACKLOG);
        self.listeners.lock().insert(address(host), Listener { host, accepted });
        Box::pin(stream::poll_fn(move |context| incoming.poll_recv(context).map(|next| next.map(Ok))))
    }

    pub(super) fn dialer(self: &Arc<Self>, host: usize) -> Arc<dyn Connect> {
        Arc::new(Dialer { network: Arc::clone(self), host })
    }

    /// Separates these hosts from all others. An empty set heals the network.
    pub(super) fn isolate(&self, hosts: BTreeSet<usize>) {
        *self.isolated.lock() = hosts;
    }

    pub(super) fn isolated(&self) -> BTreeSet<usize> {
        self.isolated.lock().clone()
    }

    /// Delivers all that was written, except across the partition.
    pub(super) fn deliver(&self) {
        let mut traffic = self.traffic.lock();
        let mut busy = self.busy.lock();
        let thin = self.thin_shares(&busy);
        busy.retain(|connection| {
            let connection = &mut *connection.lock();
            if self.separates(connection.frames.hosts) {
                return true;
            }

            for (side, wire) in connection.wires.iter_mut().enumerate() {
                if wire.written.is_empty() && wire.under_way.is_empty() && wire.is_closed == wire.has_ended {
                    continue;
                }
                connection.frames.count(side, &wire.written, &mut traffic);
                wire.under_way.extend(std::mem::take(&mut wire.written));
                let share = match thin {
                    Some((host, shares)) if connection.frames.hosts.contains(&host) => {
                        shares[usize::from(connection.frames.hosts[side] == host)]
                    }
                    _ => usize::MAX,
                };
                wire.arrived.extend(wire.under_way.drain(..share.min(wire.under_way.len())));
                wire.has_ended = wire.is_closed && wire.under_way.is_empty();
                if let Some(reader) = wire.reader.take() {
                    reader.wake();
                }
            }
            connection.is_busy = connection.wires.iter().any(|wire| !wire.under_way.is_empty());
            connection.is_busy
        });
    }

    /// Returns the host with a thin link, and the bytes for each of its wires: inwards, and
    /// outwards.
    fn thin_shares(&self, busy: &[Arc<Mutex<Connection>>]) -> Option<(usize, [usize; 2])> {
        let Some(LinkFault::Thin { host, bytes }) = *self.fault.lock() else { return None };
        let mut wires = [0; 2];
        for connection in busy.iter().map(|it| it.lock()).filter(|it| it.frames.hosts.contains(&host)) {
            for (writer, wire) in connection.frames.hosts.iter().zip(&connection.wires) {
                wires[usize::from(*writer == host)] += usize::from(wire.written.len() + wire.under_way.len() > 0);
            }
        }
        Some((host, wires.map(|count| bytes / count.max(1))))
    }

    fn separates(&self, [caller, called]: [usize; 2]) -> bool {
        let is_cut = match *self.fault.lock() {
            Some(LinkFault::NoCallsTo(host)) => called == host,
            Some(LinkFault::NoCallsFrom(host)) => caller == host,
            Some(LinkFault::Thin { .. }) | None => false,
        };
        let isolated = self.isolated.lock();
        is_cut || isolated.contains(&caller) != isolated.contains(&called)
    }
}

struct Dialer {
    network: Arc<Network>,
    host: usize,
}

impl Connect for Dialer {
    fn connect(&self, to: SocketAddr) -> BoxFuture<'static, io::Result<Io>> {
        let listener = self.network.listeners.lock()[&to].clone();
        let hosts = [self.host, listener.host];
        if self.network.separates(hosts) {
            return Box::pin(std::future::pending());
        }
        let Ok(place) = listener.accepted.try_reserve() else {
            return Box::pin(std::future::ready(Err(io::ErrorKind::ConnectionRefused.into())));
        };

        let connection = Connection { wires: Default::default(), frames: ConnectionFrames::new(hosts), is_busy: false };
        let connection = Arc::new(Mutex::new(connection));
        let end = |side| -> Io {
            Box::new(End { network: Arc::clone(&self.network), connection: Arc::clone(&connection), side })
        };
        place.send(end(CALLED).into());
        Box::pin(std::future::ready(Ok(end(CALLER))))
    }
}

/// The socket of one side.
struct End {
    network: Arc<Network>,
    connection: Arc<Mutex<Connection>>,
    side: usize,
}

impl End {
    fn send(&self, change: impl FnOnce(&mut Wire)) {
        let mut connection = self.connection.lock();
        change(&mut connection.wires[self.side]);
        let was_busy = std::mem::replace(&mut connection.is_busy, true);
        drop(connection);

        if !was_busy {
            self.network.busy.lock().push(Arc::clone(&self.connection));
        }
    }
}

impl AsyncRead for End {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut connection = self.connection.lock();
        let wire = &mut connection.wires[1 - self.side];
        if wire.arrived.is_empty() && !wire.has_ended {
            wire.reader = Some(context.waker().clone());
            return Poll::Pending;
        }

        let rest = wire.arrived.split_off(wire.arrived.len().min(buffer.remaining()));
        buffer.put_slice(&std::mem::replace(&mut wire.arrived, rest));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for End {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.send(|wire| wire.written.extend_from_slice(bytes));
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.send(|wire| wire.is_closed = true);
        Poll::Ready(Ok(()))
    }
}

impl Drop for End {
    fn drop(&mut self) {
        self.send(|wire| wire.is_closed = true);
    }
}
