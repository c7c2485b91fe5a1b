//! Metrics of replicas.

use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use super::{ReplicaInfo, StoreInner};
use crate::flush::FlushMetrics;

/// Counters over all replicas.
#[derive(Clone, Debug)]
pub(super) struct ReplicaMetrics {
    pub(super) flusher: FlushMetrics,
    /// Orphaned logs that were flushed from here.
    pub(super) flushed_logs: Counter,
}

impl Default for ReplicaMetrics {
    fn default() -> Self {
        Self { flusher: FlushMetrics::new(), flushed_logs: Counter::default() }
    }
}

impl ReplicaMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "tailwater_copies_flushed",
            "Replicas that were flushed here because their owner was gone",
            self.flushed_logs.clone(),
        );
    }
}

/// Gauges of each replica, computed on each scrape.
#[derive(Debug)]
pub(super) struct ReplicaCollector(pub(super) Arc<StoreInner>);

impl Collector for ReplicaCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let replicas: Vec<ReplicaInfo> = self.0.replicas().iter().map(|replica| replica.info()).collect();
        let gauge = |value: u64| ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
        let count = gauge(replicas.len() as u64);
        count.encode(encoder.encode_descriptor(
            "tailwater_copies",
            "Replicas of other members' WALs on this node",
            None,
            MetricType::Gauge,
        )?)?;
        let mut encode_each = |name, help, value: fn(&ReplicaInfo) -> u64| {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for replica in &replicas {
                gauge(value(replica)).encode(family.encode_family(&[("log", replica.log.to_string())])?)?;
            }
            Ok::<_, std::fmt::Error>(())
        };
        encode_each("tailwater_copy_head", "Sequence number of the last push in a replica", |replica| {
            replica.head.get()
        })?;
        encode_each("tailwater_copy_covered", "Sequence number up to which a replica is flushed", |replica| {
            replica.flushed_through.get()
        })?;
        encode_each("tailwater_copy_bytes", "Size of a replica on disk", |replica| replica.bytes)?;
        encode_each("tailwater_copy_written", "1 while the WAL's owner writes to the replica", |replica| {
            replica.is_written.into()
        })
    }
}
