//! Options and counters of sockets.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::Socket;

use super::read;

/// Columns of the table of UDP sockets.
const INODE_COLUMN: usize = 9;
const DROPS_COLUMN: usize = 12;

/// The table can skip a row while other sockets are closed.
const ATTEMPTS: usize = 3;

pub(crate) fn limit_unsent_bytes(socket: &Socket, bytes: u32) -> Option<()> {
    socket.set_tcp_notsent_lowat(bytes).ok()
}

pub(crate) fn set_ack_timeout(socket: &Socket, timeout: Option<Duration>) -> Option<()> {
    socket.set_tcp_user_timeout(timeout).ok()
}

pub(crate) fn dropped_datagrams(socket: &Socket) -> Option<u32> {
    let table = if socket.local_addr().ok()?.is_ipv4() { "/proc/net/udp" } else { "/proc/net/udp6" };
    let inode = rustix::fs::fstat(socket).ok()?.st_ino.to_string();
    (0..ATTEMPTS).find_map(|_| find_drops(&read(table)?, &inode))
}

fn find_drops(table: &str, inode: &str) -> Option<u32> {
    let row = table.lines().find(|row| row.split_whitespace().nth(INODE_COLUMN) == Some(inode))?;
    row.split_whitespace().nth(DROPS_COLUMN)?.parse().ok()
}

/// Linux has no such limit.
pub(crate) fn allow_large_datagrams(_local: SocketAddr) -> io::Result<()> {
    Ok(())
}
