//! Tools with which coding agents read logs, by the Model Context Protocol (docs/mcp.md).
//!
//! Invariants:
//! * The tools read only through the public API, so a caller sees what its own requests would see
//!   (docs/adr/0053-mcp.md).
//! * Nothing is remembered between two calls, so any member of a cluster can answer the next one.
//! * Nothing is printed, because standard output may carry the protocol.

mod answer;
mod arguments;
mod call;
mod catalog;
mod error;
mod lines;
mod logs;
mod protocol;
mod shapes;
mod steps;
mod tools;

pub use self::error::Error;
pub use self::logs::{Connection, Host, Logs};
pub use self::protocol::{MAX_MESSAGE_BYTES, answer_http, serve_stdio};
