//! The limit of open files, and the reserve that connections of clients cannot take.
//!
//! The system gives each new file the lowest free descriptor. The number of a connection therefore
//! shows that all lower ones are in use, whatever uses them.
//!
//! Invariant: lasting connections of clients never have one of the highest descriptors. These stay
//! for the write-ahead log, the object store, other members, and a few single requests.
//!
//! When only the reserve is left, tails get 429 and gRPC gets `GOAWAY`. Other requests are served
//! once per connection, and beyond their share they get 503. Open connections are not affected.

use std::fmt;
use std::os::fd::AsRawFd;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;
pub(crate) use tailwater_os::process::open_file_limit as limit;

/// Reserved descriptors, unless that is less than an eighth or more than half of the limit.
const RESERVE: u64 = 256;

/// Single requests take at most one part in this many of the reserve.
const SINGLE_REQUESTS_SHARE: u64 = 8;

/// Raises the soft limit of open files of the process to the hard one. Programs that the process
/// starts afterwards inherit it.
pub fn raise_open_file_limit() {
    let before = limit();
    let limit = tailwater_os::process::raise_open_file_limit(u64::MAX);
    tracing::debug!(before, limit, "limit of open files");
}

fn reserve(limit: u64) -> u64 {
    RESERVE.max(limit / 8).min(limit / 2)
}

/// Returns true if a file has one of the reserved descriptors.
pub(crate) fn is_reserved(file: &impl AsRawFd) -> bool {
    let limit = limit();
    u64::try_from(file.as_raw_fd()).is_ok_and(|number| number >= limit - reserve(limit))
}

/// Number of connections per listener that may use the reserve for a single request.
pub(crate) fn max_single_requests() -> usize {
    usize::try_from(reserve(limit()).min(RESERVE) / SINGLE_REQUESTS_SHARE).unwrap_or(0)
}

/// Reports the open files and their limit under the names of Prometheus' client libraries.
#[derive(Debug)]
pub(crate) struct OpenFilesCollector;

impl Collector for OpenFilesCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        // The listing includes its own descriptor.
        let open = std::fs::read_dir("/dev/fd").ok().map(|files| (files.count() as u64).saturating_sub(1));
        for (name, help, value) in [
            ("process_open_fds", "Open files, sockets included", open),
            ("process_max_fds", "Limit of open files", Some(limit())),
        ] {
            let Some(value) = value else { continue };
            let gauge = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
            gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)?;
        }
        Ok(())
    }
}
