//! A port for a server that starts later, starts again, or never starts.

use std::net::SocketAddr;

use tokio::net::TcpSocket;

/// A port of 127.0.0.1 that refuses connections until a server listens on it. The kernel gives it
/// to no other test meanwhile.
pub struct ReservedPort {
    _socket: TcpSocket,
    /// Its address.
    pub addr: SocketAddr,
}

impl ReservedPort {
    /// Reserves any free port.
    ///
    /// # Panics
    /// If there is none.
    #[must_use]
    pub fn any() -> Self {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.set_reuseaddr(true).expect("the option exists");
        socket.bind(SocketAddr::from(([127, 0, 0, 1], 0))).expect("a free port");
        Self { addr: socket.local_addr().expect("the socket is bound"), _socket: socket }
    }
}
