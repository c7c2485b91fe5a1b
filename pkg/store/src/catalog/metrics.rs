//! Metrics of the catalog.

use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use super::manifest::BLOCK_MEMORY;
use super::manifest_cache::SLOT_MEMORY;
use super::{Catalog, Committed};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CommitLabels {
    outcome: &'static str,
}

/// Metrics of one catalog.
#[derive(Clone, Debug, Default)]
pub(super) struct CatalogMetrics {
    commits: Family<CommitLabels, Counter>,
    /// Attempts that lost a race.
    pub(super) conflicts: Counter,
    pub(super) writes: Counter,
    pub(super) forwarded: Counter,
    pub(super) forward_failures: Counter,
}

impl CatalogMetrics {
    pub(super) fn committed(&self, committed: &Committed) {
        let outcome = match committed {
            Committed::Done => "done",
            Committed::Stale(_) => "stale",
            Committed::Gone(_) => "gone",
        };
        self.commits.get_or_create_owned(&CommitLabels { outcome }).inc();
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        for outcome in ["done", "stale", "gone"] {
            self.commits.get_or_create(&CommitLabels { outcome }).inc_by(0);
        }
        registry.register(
            "tailwater_catalog_commits",
            "Changes of manifests; the outcome is `done`, or `stale` or `gone` if another change came first",
            self.commits.clone(),
        );
        registry.register(
            "tailwater_catalog_conflicts",
            "Writes of the catalog that were repeated because another process wrote first",
            self.conflicts.clone(),
        );
        registry.register(
            "tailwater_catalog_manifest_writes",
            "Replacements of manifests; each makes one or more changes",
            self.writes.clone(),
        );
        registry.register(
            "tailwater_catalog_forwarded_commits",
            "Manifest changes that another member handled for this member",
            self.forwarded.clone(),
        );
        registry.register(
            "tailwater_catalog_forward_failures",
            "Forwarded manifest changes that got no response, or a response that the store contradicts; they are sent \
             to the next member, or written directly",
            self.forward_failures.clone(),
        );
    }
}

/// Collector of the cache's size.
#[derive(Debug)]
pub(super) struct CacheSizes(pub(super) Arc<Catalog>);

impl Collector for CacheSizes {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let (days, weight) = self.0.days.size();
        let (tenants, tenants_weight) = self.0.tenants.size();
        let (partitions, partitions_weight) = self.0.partitions.size();
        let weight = weight + partitions_weight;
        let mut gauge = |name, help, value: usize| {
            let gauge = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
            let metric = encoder.encode_descriptor(name, help, None, gauge.metric_type())?;
            gauge.encode(metric)
        };
        gauge("tailwater_catalog_cached_days", "Days whose manifests are in memory", days)?;
        gauge(
            "tailwater_catalog_cached_blocks",
            "Approximate number of blocks in cached manifests",
            weight.saturating_sub((days + partitions) * SLOT_MEMORY) / BLOCK_MEMORY,
        )?;
        gauge(
            "tailwater_catalog_cached_bytes",
            "Approximate memory of cached manifests and lists of days",
            weight + tenants_weight,
        )?;
        gauge("tailwater_catalog_cached_tenants", "Tenants whose days are in memory", tenants)
    }
}
