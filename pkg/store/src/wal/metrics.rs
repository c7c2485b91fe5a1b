//! Metrics of the write-ahead log, and the log message about lost records.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Metrics of one log. Clones share their values.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    /// Appended records.
    pub records: Counter,
    /// Appended bytes, headers included.
    pub appended_bytes: Counter,
    /// Failed appends.
    pub append_failures: Counter,
    /// Syncs that had anything to write.
    pub syncs: Counter,
    /// Failed syncs.
    pub sync_failures: Counter,
    /// Corrupt ranges found. A range counts again each time it is reported.
    pub corrupt_stretches: Counter,
    /// Sequence numbers in corrupt ranges.
    pub lost_records: Counter,
    /// Segments deleted because all their records are in blocks.
    pub trimmed_segments: Counter,
    /// Size of all segments in bytes.
    pub bytes: Gauge,
    /// Number of segments.
    pub segments: Gauge,
}

impl Metrics {
    /// Registers all metrics.
    pub fn register(&self, registry: &mut Registry) {
        registry.register("tailwater_wal_records", "Records appended to the write-ahead log", self.records.clone());
        registry.register(
            "tailwater_wal_appended_bytes",
            "Bytes appended to the write-ahead log",
            self.appended_bytes.clone(),
        );
        registry.register(
            "tailwater_wal_append_failures",
            "Failed writes to the write-ahead log; the pushes got 503",
            self.append_failures.clone(),
        );
        registry.register("tailwater_wal_syncs", "Syncs of the write-ahead log to disk", self.syncs.clone());
        registry.register(
            "tailwater_wal_sync_failures",
            "Failed syncs of the write-ahead log; pushes that waited for them got 503",
            self.sync_failures.clone(),
        );
        registry.register(
            "tailwater_wal_corrupt_stretches",
            "Corrupt ranges found in the write-ahead log; must stay 0",
            self.corrupt_stretches.clone(),
        );
        registry.register(
            "tailwater_wal_lost_records",
            "Records lost to disk corruption; must stay 0",
            self.lost_records.clone(),
        );
        registry.register("tailwater_wal_trimmed_segments", "WAL segment files deleted", self.trimmed_segments.clone());
        registry.register("tailwater_wal_bytes", "Size of the write-ahead log on disk", self.bytes.clone());
        registry.register("tailwater_wal_segments", "WAL segment files on disk", self.segments.clone());
    }

    /// Counts and logs records that are lost because of corruption.
    pub(super) fn record_loss(&self, segment: &str, offset: u64, records: u64, reason: &str) {
        self.corrupt_stretches.inc();
        self.lost_records.inc_by(records);
        tracing::error!(
            segment,
            offset,
            records,
            reason,
            "a stretch of the write-ahead log cannot be read, its records are lost"
        );
    }
}
