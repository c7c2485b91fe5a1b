//! Limits per tenant. Names, units and defaults are those of Loki's `limits_config`, so that the
//! settings of a Loki installation keep their meaning.

use std::sync::Arc;
use std::time::Duration;

use crate::TenantId;

/// Least time between two results that lines cause between the turns of a rule. The querier keeps
/// to it, and tests of rules simulate it.
pub const EARLY_RESULT_INTERVAL: Duration = Duration::from_secs(1);

/// Limits of a tenant. Where a field says so, 0 means unlimited.
#[derive(Clone, Debug, PartialEq)]
pub struct Limits {
    /// Accepted volume in MiB per second (`ingestion_rate_mb`).
    pub ingestion_rate_mb: f64,
    /// Burst in MiB (`ingestion_burst_size_mb`).
    pub ingestion_burst_size_mb: f64,
    /// Longest line in bytes; 0 = unlimited.
    pub max_line_size: usize,
    /// Truncate longer lines instead of rejecting them.
    pub max_line_size_truncate: bool,
    /// Longest label name in bytes.
    pub max_label_name_length: usize,
    /// Longest label value in bytes.
    pub max_label_value_length: usize,
    /// Most labels of a stream, not counting `service_name`.
    pub max_label_names_per_series: usize,
    /// Most active streams of the tenant; 0 = unlimited.
    pub max_global_streams_per_user: usize,
    /// Accepted volume of a stream in bytes per second.
    pub per_stream_rate_limit: u64,
    /// Burst of a stream in bytes.
    pub per_stream_rate_limit_burst: u64,
    /// Reject entries older than [`Limits::reject_old_samples_max_age`].
    pub reject_old_samples: bool,
    /// Greatest age of an entry, if [`Limits::reject_old_samples`] is set.
    pub reject_old_samples_max_age: Duration,
    /// Greatest distance of an entry's timestamp into the future.
    pub creation_grace_period: Duration,
    /// Greatest distance of an entry behind the newest of its stream (half of Loki's
    /// `max_chunk_age`).
    pub out_of_order_window: Duration,
    /// Accept structured metadata.
    pub allow_structured_metadata: bool,
    /// Most structured metadata of an entry, in bytes.
    pub max_structured_metadata_size: usize,
    /// Most structured metadata of an entry, in pairs.
    pub max_structured_metadata_entries_count: usize,
    /// Labels that a missing `service_name` is taken from, in this order; empty = never added.
    pub discover_service_name: Vec<String>,
    /// Detect the level of each entry (`detected_level`).
    pub discover_log_levels: bool,
    /// Increment repeated timestamps within a push by 1 ns.
    pub increment_duplicate_timestamp: bool,
    /// Names of the patterns that are redacted on ingest.
    pub redact: Vec<String>,
    /// Labels and fields of structured metadata that `redact` leaves alone.
    pub redact_keep_labels: Vec<String>,
    /// Largest `limit` of a log query.
    pub max_entries_limit_per_query: u32,
    /// Most series of a metric query; 0 = unlimited.
    pub max_query_series: usize,
    /// Longest time range of a query.
    pub max_query_length: Duration,
    /// Greatest age of what a query may read; zero = unlimited.
    pub max_query_lookback: Duration,
    /// Longest range of a range vector; zero = unlimited.
    pub max_query_range: Duration,
    /// Most bytes of lines that the streams of a query may have in its time range; 0 = unlimited.
    pub max_query_bytes_read: u64,
    /// Most concurrent queries of the tenant, others wait; 0 = unlimited.
    pub max_query_parallelism: usize,
    /// Timeout of a query.
    pub query_timeout: Duration,
    /// Most matchers of a query.
    pub max_streams_matchers_per_query: usize,
    /// Most concurrent tails of the tenant; 0 = unlimited. The default is above Loki's 10, because
    /// each open web page has a tail.
    pub max_concurrent_tail_requests: u32,
    /// Enable the volume endpoints.
    pub volume_enabled: bool,
    /// Operators that must be enabled. Only `approx_topk` has an effect.
    pub shard_aggregations: Vec<String>,
    /// Most series in a response of the volume endpoints.
    pub volume_max_series: usize,
    /// Retention of lines; zero = unlimited.
    pub retention_period: Duration,
    /// Retention of the lines of selected streams, which overrides `retention_period`.
    pub retention_stream: Vec<StreamRetention>,
    /// The lines that are acknowledged and not stored.
    pub drop: Vec<DropRule>,
    /// Effect of delete requests.
    pub deletion_mode: DeletionMode,
}

/// A rule for lines that are not stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DropRule {
    /// The name under which they are counted.
    pub name: String,
    /// A valid log query.
    pub query: String,
}

/// Retention of the streams that a selector matches. If several rules match a stream, the highest
/// priority applies, and among equal priorities the shortest period.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamRetention {
    /// A valid LogQL stream selector.
    pub selector: String,
    /// Rules with a higher priority override others.
    pub priority: i32,
    /// Retention period, at least a day.
    pub period: Duration,
}

/// Effect of a delete request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeletionMode {
    /// The request is rejected.
    Disabled,
    /// Queries omit the lines.
    FilterOnly,
    /// Queries omit the lines, and the compactor deletes them later.
    FilterAndDelete,
}

impl Limits {
    /// Returns true if entries get `detected_level`, which counts as structured metadata.
    #[must_use]
    pub fn detects_levels(&self) -> bool {
        self.discover_log_levels && self.allow_structured_metadata
    }

    /// The limits of a request for several tenants. Limits on requests are the smallest of all
    /// tenants, disregarding unlimited ones; the others are those of the first tenant.
    #[must_use]
    pub fn strictest(limits: impl IntoIterator<Item = Arc<Self>>) -> Self {
        let mut all = limits.into_iter();
        let first = all.next().map_or_else(Self::default, Arc::unwrap_or_clone);
        all.fold(first, |mut strict, next| {
            let shorter = |a: Duration, b: Duration| if a.is_zero() || (!b.is_zero() && b < a) { b } else { a };
            let fewer = |a: usize, b: usize| [a, b].into_iter().filter(|n| *n > 0).min().unwrap_or(0);
            strict.max_query_length = shorter(strict.max_query_length, next.max_query_length);
            strict.max_query_lookback = shorter(strict.max_query_lookback, next.max_query_lookback);
            strict.query_timeout = shorter(strict.query_timeout, next.query_timeout);
            let entries = [strict.max_entries_limit_per_query, next.max_entries_limit_per_query];
            strict.max_entries_limit_per_query = entries.into_iter().filter(|n| *n > 0).min().unwrap_or(0);
            strict.max_streams_matchers_per_query =
                strict.max_streams_matchers_per_query.min(next.max_streams_matchers_per_query);
            strict.max_query_range = shorter(strict.max_query_range, next.max_query_range);
            strict.max_query_series = fewer(strict.max_query_series, next.max_query_series);
            strict.max_query_parallelism = fewer(strict.max_query_parallelism, next.max_query_parallelism);
            strict.volume_enabled &= next.volume_enabled;
            strict.shard_aggregations.retain(|name| next.shard_aggregations.contains(name));
            strict.volume_max_series = strict.volume_max_series.min(next.volume_max_series);
            let bytes = [strict.max_query_bytes_read, next.max_query_bytes_read];
            strict.max_query_bytes_read = bytes.into_iter().filter(|n| *n > 0).min().unwrap_or(0);
            strict
        })
    }
}

/// Source of the limits of tenants.
pub trait TenantLimits: Send + Sync + 'static {
    /// The current limits of `tenant`. Called for each push and query, so it must be cheap.
    fn limits(&self, tenant: &TenantId) -> Arc<Limits>;
}

/// Equal limits for all tenants.
impl TenantLimits for Arc<Limits> {
    fn limits(&self, _tenant: &TenantId) -> Arc<Limits> {
        Self::clone(self)
    }
}

impl Default for Limits {
    fn default() -> Self {
        const SERVICE_NAME_LABELS: [&str; 13] = [
            "service",
            "app",
            "application",
            "app_name",
            "name",
            "app_kubernetes_io_name",
            "container",
            "container_name",
            "k8s_container_name",
            "component",
            "workload",
            "job",
            "k8s_job_name",
        ];
        let hours = |h: u64| Duration::from_secs(h * 3600);
        Self {
            ingestion_rate_mb: 4.0,
            ingestion_burst_size_mb: 6.0,
            max_line_size: 256 << 10,
            max_line_size_truncate: false,
            max_label_name_length: 1024,
            max_label_value_length: 2048,
            max_label_names_per_series: 15,
            max_global_streams_per_user: 5000,
            per_stream_rate_limit: 3 << 20,
            per_stream_rate_limit_burst: 15 << 20,
            reject_old_samples: true,
            reject_old_samples_max_age: hours(7 * 24),
            creation_grace_period: Duration::from_secs(600),
            out_of_order_window: hours(1),
            allow_structured_metadata: true,
            max_structured_metadata_size: 64 << 10,
            max_structured_metadata_entries_count: 128,
            discover_service_name: SERVICE_NAME_LABELS.iter().map(|s| (*s).to_owned()).collect(),
            discover_log_levels: true,
            increment_duplicate_timestamp: false,
            redact: Vec::new(),
            redact_keep_labels: Vec::new(),
            max_entries_limit_per_query: 5000,
            max_query_series: 500,
            max_query_length: hours(721),
            max_query_lookback: Duration::ZERO,
            max_query_range: Duration::ZERO,
            max_query_bytes_read: 0,
            max_query_parallelism: 32,
            query_timeout: Duration::from_secs(60),
            max_streams_matchers_per_query: 1000,
            max_concurrent_tail_requests: 100,
            volume_enabled: true,
            shard_aggregations: Vec::new(),
            volume_max_series: 1000,
            retention_period: Duration::ZERO,
            retention_stream: Vec::new(),
            drop: Vec::new(),
            deletion_mode: DeletionMode::FilterAndDelete,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_of_several_tenants_are_the_strictest() {
        let hour = Duration::from_secs(3600);
        let limits = |lookback: Duration, entries: u32, matchers: usize| {
            Arc::new(Limits {
                max_query_lookback: lookback,
                max_entries_limit_per_query: entries,
                max_streams_matchers_per_query: matchers,
                ..Limits::default()
            })
        };
        let strict = Limits::strictest([limits(Duration::ZERO, 0, 7), limits(2 * hour, 5, 9), limits(hour, 6, 8)]);
        assert_eq!(strict, Limits::clone(&limits(hour, 5, 7)));
        assert_eq!(Limits::strictest([limits(hour, 0, 7)]), Limits::clone(&limits(hour, 0, 7)));
    }
}
