//! Load for a server. [`measure`] pushes numbered lines, tails them, and reports speed and every
//! line that is lost, repeated or out of order. [`demo`] generates the logs of a small shop.

mod compare;
mod delivery;
pub mod demo;
mod line;
mod load;
mod process;
mod report;
mod run;
mod scenario;
mod tails;
#[cfg(test)]
mod testing;

pub use compare::Comparison;
pub use line::{MAX_STREAMS, MIN_LINE_BYTES};
pub use load::PushFormat;
pub use report::Report;
pub use run::{Target, measure};
pub use scenario::Scenario;

/// The failure of a run, which then has no report. Texts may quote a server.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A process to measure does not exist.
    #[error("{0}")]
    Usage(String),
    /// The address or the credentials of a server are invalid.
    #[error(transparent)]
    Options(tailwater_client::Error),
    /// The server has closed tails, or this machine has reached a limit.
    #[error("{0}")]
    Failed(String),
    /// The server cannot be reached or refuses a request.
    #[error(transparent)]
    Client(#[from] tailwater_client::ClientError),
}
