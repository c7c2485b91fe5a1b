//! The bytes that each tenant has pushed to this process and scanned through it, since its start.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use tailwater_cluster::TenantUsage;
use tailwater_model::TenantId;

/// Maximum number of tenants that are counted by name, lower in tests.
const MAX_TENANTS: usize = if cfg!(test) { 4 } else { 1 << 16 };

#[derive(Debug, Default)]
struct Counts {
    received: AtomicU64,
    scanned: AtomicU64,
}

impl Counts {
    fn usage(&self) -> TenantUsage {
        TenantUsage {
            received_bytes: self.received.load(Ordering::Relaxed),
            scanned_bytes: self.scanned.load(Ordering::Relaxed),
            stored_bytes: None,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Counters {
    named: RwLock<HashMap<TenantId, Counts>>,
    /// The tenants beyond [`MAX_TENANTS`].
    others: Counts,
}

impl Counters {
    pub(super) fn add_received(&self, tenant: &TenantId, bytes: u64) {
        self.add(tenant, bytes, |counts| &counts.received);
    }

    pub(super) fn add_scanned(&self, tenant: &TenantId, bytes: u64) {
        self.add(tenant, bytes, |counts| &counts.scanned);
    }

    /// Returns the counts by tenant. The empty name has the sum of the unnamed ones.
    pub(super) fn usage(&self) -> BTreeMap<String, TenantUsage> {
        let named = self.named.read();
        let usage = named.iter().map(|(tenant, counts)| (tenant.to_string(), counts.usage()));
        usage.chain([(String::new(), self.others.usage())]).collect()
    }

    fn add(&self, tenant: &TenantId, bytes: u64, counter: fn(&Counts) -> &AtomicU64) {
        // A query may name any tenant, and must not take the place of one that has lines.
        if bytes == 0 {
            return;
        }
        if let Some(counts) = self.named.read().get(tenant) {
            counter(counts).fetch_add(bytes, Ordering::Relaxed);
            return;
        }

        let mut named = self.named.write();
        let has_room = named.len() < MAX_TENANTS || named.contains_key(tenant);
        let counts = if has_room { &*named.entry(tenant.clone()).or_default() } else { &self.others };
        counter(counts).fetch_add(bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenants_beyond_the_bound_are_summed() {
        let counters = Counters::default();
        counters.add_scanned(&TenantId::parse("without-lines").unwrap(), 0);
        for name in ["a", "b", "c", "d", "e", "f", "a"] {
            counters.add_received(&TenantId::parse(name).unwrap(), 10);
        }

        let usage = counters.usage();
        let received: Vec<_> = usage.iter().map(|(name, usage)| (name.as_str(), usage.received_bytes)).collect();
        assert_eq!(received, [("", 20), ("a", 20), ("b", 10), ("c", 10), ("d", 10)]);
    }
}
