//! Delivers the lines of sources to servers.
//!
//! A job takes chunks from the queue of a sink and encodes them, with `enrich` and `pipeline`. The
//! [`Fanout`] holds the bodies for each server, in memory or in a [`DiskBuffer`], until `sender`
//! has pushed them. It acknowledges their positions in order. [`Agent`] runs all this, and ends it.
//!
//! With [`OnDemand`], bodies go into a ring instead, and only the lines that sessions want go on.
//! The [`Link`] gets these sessions from the server.

mod batch;
mod blocking;
mod disk_buffer;
mod drain;
mod enrich;
mod fanout;
mod identity;
mod late;
mod link;
mod metrics;
mod on_demand;
pub mod pipeline;
mod run;
mod sender;
mod stages;
mod tally;
#[cfg(test)]
mod testing;

pub use batch::{BatchEncoder, Processing};
pub use disk_buffer::DiskBuffer;
pub use drain::DrainPolicy;
pub use enrich::{Enricher, Enrichment, Metadata};
pub use fanout::{Fanout, JobOptions, Route};
pub use identity::Identity;
pub use link::Link;
pub use metrics::{Delivery, write_metrics};
pub use on_demand::{OnDemand, OnDemandOptions};
pub use run::{Agent, AgentOptions};
pub use sender::Server;
pub use stages::Stages;
pub use tally::Tally;

/// Reason why delivery cannot start or go on. Failures of servers are notices.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The text is not a pipeline of LogQL.
    #[error("{0}\n  write LogQL stages, for example '|= \"order\" | json | status >= 500'")]
    Stages(String),
    /// The folder of the disk buffer cannot be used.
    #[error("cannot use the disk buffer {}: {source}", folder.display())]
    DiskBuffer {
        /// The folder.
        folder: std::path::PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// A task has panicked.
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}
