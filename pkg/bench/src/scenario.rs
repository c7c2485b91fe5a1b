//! The load and the tails of a benchmark.

use std::time::Duration;

use super::load::{LoadOptions, PushFormat};
use super::report::LoadReport;

/// Target for the default batch size.
const PUSHES_PER_SECOND: u32 = 100;
const MAX_DEFAULT_BATCH_LINES: u32 = 1000;

/// The work that one run gives a server.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// Lines per second over all connections. `None` pushes as fast as the server accepts.
    pub rate: Option<u32>,
    /// Time of pushing.
    pub duration: Duration,
    /// Streams per tenant.
    pub streams: u32,
    /// Connections for pushes. At most one per stream is used.
    pub connections: u32,
    /// Lines per push. `None` chooses them from the rate.
    pub batch: Option<u32>,
    /// Bytes per line.
    pub size: usize,
    /// Encoding of the pushes.
    pub format: PushFormat,
    /// Tails that read as fast as they can.
    pub tails: u32,
    /// Tails that pause after every frame while lines are pushed.
    pub slow_tails: u32,
    /// Tails that receive no lines.
    pub idle_tails: u32,
    /// Tails with different line filters that no line passes.
    pub filter_tails: u32,
    /// Tails that never read.
    pub stuck_tails: u32,
    /// Tenants that the pushes go to in turn.
    pub tenants: u32,
    /// Requests a flush after the last push, and counts its processor time too.
    pub flush: bool,
    /// A query to time after the pushes.
    pub query: Option<String>,
    /// Seconds that the tails wait for late lines.
    pub delay_for: u8,
    /// Time between opening the tails and the first push.
    pub warmup: Duration,
    /// Time without a new line after which missing lines count as lost.
    pub settle: Duration,
}

impl Scenario {
    pub(crate) fn load(&self, tag: &str) -> LoadOptions {
        let default_batch = match self.rate {
            Some(rate) => (rate / PUSHES_PER_SECOND).clamp(1, MAX_DEFAULT_BATCH_LINES),
            None => MAX_DEFAULT_BATCH_LINES,
        };

        LoadOptions {
            tag: tag.to_owned(),
            streams: self.streams,
            tenants: self.tenants,
            connections: self.connections.min(self.streams),
            batch: self.batch.unwrap_or(default_batch),
            size: self.size,
            rate: self.rate,
            duration: self.duration,
            format: self.format,
        }
    }

    pub(crate) fn load_report(&self, options: &LoadOptions) -> LoadReport {
        LoadReport {
            streams: options.streams,
            tenants: options.tenants,
            connections: options.connections,
            batch: options.batch,
            size: options.size,
            rate: options.rate,
            duration_seconds: options.duration.as_secs_f64(),
            format: if options.format == PushFormat::Json { "json" } else { "protobuf" },
            delay_for: self.delay_for,
            stuck_tails: self.stuck_tails,
            filter_tails: self.filter_tails,
        }
    }
}
