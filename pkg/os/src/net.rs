//! Options and counters of sockets.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::time::Duration;

use socket2::SockRef;

use crate::{optional, system};

/// Size below which no buffer of a socket is made, in bytes.
const MIN_BUFFER_BYTES: usize = 64 << 10;

/// Limits the bytes that the kernel accepts for a TCP connection before it can send them.
///
/// Without Linux's option for that, it limits the whole send buffer. That includes the bytes in
/// flight, so a connection then sends at most `bytes` per round trip.
pub fn limit_unsent_bytes(connection: &impl AsFd, bytes: u32) {
    let socket = SockRef::from(connection);
    if optional(|| system::limit_unsent_bytes(&socket, bytes)).is_none() {
        set_largest(bytes as usize, |bytes| socket.set_send_buffer_size(bytes));
    }
}

/// Sets the time without an acknowledgement after which the kernel closes a TCP connection. With
/// `None`, and on other systems than Linux, the kernel's limit of retransmissions decides.
pub fn set_ack_timeout(connection: &impl AsFd, timeout: Option<Duration>) {
    optional(|| system::set_ack_timeout(&SockRef::from(connection), timeout));
}

/// Makes the receive buffer of a socket as large as the system permits, up to `bytes`.
pub fn enlarge_receive_buffer(socket: &impl AsFd, bytes: usize) {
    set_largest(bytes, |bytes| SockRef::from(socket).set_recv_buffer_size(bytes));
}

/// Linux lowers a size that exceeds its limit, whereas macOS may reject it.
fn set_largest(mut bytes: usize, set: impl Fn(usize) -> io::Result<()>) {
    while set(bytes).is_err() && bytes > MIN_BUFFER_BYTES {
        bytes /= 2;
    }
}

/// Returns the number of datagrams that the kernel has dropped for a UDP socket. It wraps around.
/// Only Linux tells it.
pub fn dropped_datagrams(socket: &impl AsFd) -> Option<u32> {
    optional(|| system::dropped_datagrams(&SockRef::from(socket)))
}

/// Lets the UDP socket of this process with a local address send datagrams of any size. macOS
/// limits them to 9,216 bytes by default. It takes an address because libraries hide their sockets.
///
/// # Errors
/// The limit remains.
pub fn allow_large_datagrams(local: SocketAddr) -> io::Result<()> {
    system::allow_large_datagrams(local)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::net::UdpSocket;

    use super::*;

    #[test]
    fn largest_datagram_arrives() {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        allow_large_datagrams(address).unwrap();

        socket.send_to(&vec![7; 65_507], address).unwrap();
        assert_eq!(socket.recv(&mut vec![0; 1 << 16]).unwrap(), 65_507);
    }

    #[test]
    fn rejected_size_of_a_buffer_is_halved() {
        for (limit, expected) in [(300 << 10, &[1024, 512, 256][..]), (0, &[1024, 512, 256, 128, 64])] {
            let tried = RefCell::new(Vec::new());
            set_largest(1 << 20, |bytes| {
                tried.borrow_mut().push(bytes >> 10);
                if bytes <= limit { Ok(()) } else { Err(io::ErrorKind::OutOfMemory.into()) }
            });
            assert_eq!(tried.into_inner(), expected);
        }
    }
}
