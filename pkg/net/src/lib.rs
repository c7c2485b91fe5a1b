//! Network helpers that servers and clients share.

mod address;
pub mod browser;
pub mod http;
pub mod prometheus;
pub mod tls;

pub use address::{ListenAddr, listen, parse_listen_addr};
