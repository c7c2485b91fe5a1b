//! A file in which a local server leaves its address. The server holds a lock on it, so a stale
//! address never leads to whoever has the port now.

use std::fs::File;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use tailwater_private::files::{Durability, Replacement};
use tokio::net::TcpStream;

/// Interval at which a client looks for a running server.
pub const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The path of the file with the address.
#[derive(Clone, Debug)]
pub struct AddressFile(pub PathBuf);

impl AddressFile {
    /// Writes the address. It counts as running until the returned file is closed.
    pub fn publish(&self, address: SocketAddr) -> io::Result<File> {
        Replacement::new(&self.0, Durability::Unsynced).write_with(|file| {
            file.lock()?;
            writeln!(file, "{address}")
        })
    }

    /// The address of the running server.
    pub fn running(&self) -> Option<SocketAddr> {
        let file = File::open(&self.0).ok()?;
        // The lock is free once the server has ended.
        if file.try_lock_shared().is_ok() {
            return None;
        }

        io::read_to_string(file).ok()?.trim().parse().ok()
    }

    /// Connects as soon as a server runs. The caller limits the time.
    pub(super) async fn connect(&self) -> TcpStream {
        loop {
            if let Some(address) = self.running()
                && let Ok(socket) = TcpStream::connect(address).await
            {
                return socket;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
