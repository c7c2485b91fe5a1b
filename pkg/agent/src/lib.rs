//! Delivers the lines of sources to a server.
//!
//! Path of a line: the sink's queue → `batch` (with `enrich` and `pipeline`) → `disk_buffer` if the
//! server is away → `shipper` → a [`Destination`]. Positions are acknowledged in this order.
//! With `on_demand`, batches go into a ring instead, and only what sessions want goes on.
//! `fanout` takes the place of `batch` and `shipper` for several jobs, servers and tenants.

mod batch;
mod blocking;
mod correlation;
mod disk_buffer;
mod enrich;
mod fanout;
mod http;
mod metrics;
mod on_demand;
pub mod pipeline;
mod sender;
mod shipper;
mod stages;
mod tally;
#[cfg(test)]
mod testing;

pub use batch::{BatchEncoder, Body, Processing};
pub use correlation::{CORRELATION_ID, is_id_byte};
pub use disk_buffer::DiskBuffer;
pub use enrich::{Enricher, Enrichment, Metadata};
pub use fanout::{Fanout, Route};
pub use http::push_once;
pub use metrics::{Delivery, write_metrics};
pub use on_demand::{OnDemand, OnDemandOptions};
pub use sender::{Destination, Response};
pub use shipper::Shipper;
pub use stages::Stages;
pub use tally::Tally;

/// Reason why delivery cannot start. Later failures are notices.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The text is not a pipeline of LogQL.
    #[error("{0}\n  write stages of LogQL, for example '|= \"order\" | json | status >= 500'")]
    Stages(String),
    /// The folder of the disk buffer cannot be used.
    #[error("cannot use the disk buffer {}: {source}", folder.display())]
    DiskBuffer {
        /// The folder.
        folder: std::path::PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
}
