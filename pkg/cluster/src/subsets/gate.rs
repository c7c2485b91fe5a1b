//! The ingesters that take the pushes of each tenant. No I/O.

use std::sync::Arc;

use quick_cache::sync::Cache;
use tailwater_model::TenantId;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::CACHED_TENANTS;
use super::layouts::Layouts;

/// The rule for pushes under one active layout. A member must hold it from its decision to take a
/// push until the push is in its log, or the log's floor could pass the push.
pub struct Gate {
    /// `None` if others have subsets that this member could not read.
    layouts: Option<Arc<Layouts>>,
    by_tenant: Cache<TenantId, Arc<Subset>>,
}

/// The ingesters that may take a tenant's pushes.
#[derive(Clone, Debug)]
pub enum Admitted {
    /// All ingesters.
    All,
    /// Those of a subset.
    Subset(Arc<Subset>),
    /// Only other members know.
    Unknown,
}

/// The ingesters of a tenant.
#[derive(Debug)]
pub struct Subset {
    names: Vec<String>,
    /// Hashes of `names`.
    seeds: Vec<u64>,
    /// Further ingesters of the next and the previous layout, which members adopt one by one.
    spares: Vec<String>,
}

impl Gate {
    pub(super) fn new(layouts: Option<Arc<Layouts>>) -> Self {
        Self { layouts, by_tenant: Cache::new(CACHED_TENANTS) }
    }

    /// Returns the numbers of the active and the newest layout.
    pub(super) fn numbers(&self) -> Option<(u64, u64)> {
        self.layouts.as_ref().map(|layouts| (layouts.active, layouts.newest()))
    }

    /// Returns the ingesters that may take a tenant's pushes.
    #[must_use]
    pub fn admitted(&self, tenant: &TenantId) -> Admitted {
        let Some(layouts) = &self.layouts else { return Admitted::Unknown };
        if layouts.subset_size(layouts.active).is_none() {
            return Admitted::All;
        }
        if let Some(subset) = self.by_tenant.get(tenant) {
            return Admitted::Subset(subset);
        }

        let ranking = layouts.ranking(tenant);
        let names = ranking.subset(layouts.active).unwrap_or_default();
        let mut spares = Vec::new();
        for number in [layouts.newest(), layouts.active.saturating_sub(1)] {
            for name in ranking.subset(number).unwrap_or_default() {
                if !names.contains(&name) && !spares.contains(&name) {
                    spares.push(name);
                }
            }
        }

        let subset = Arc::new(Subset::new(&names, &spares));
        self.by_tenant.insert(tenant.clone(), Arc::clone(&subset));
        Admitted::Subset(subset)
    }
}

impl Subset {
    /// Creates a subset, with the ingesters that are tried after all of its own.
    #[must_use]
    pub fn new(names: &[&str], spares: &[&str]) -> Self {
        Self {
            names: names.iter().map(ToString::to_string).collect(),
            seeds: names.iter().map(|name| xxh3_64(name.as_bytes())).collect(),
            spares: spares.iter().map(ToString::to_string).collect(),
        }
    }

    /// The names of the ingesters.
    #[must_use]
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Returns the index of the ingester that the stream with this label text prefers.
    #[must_use]
    pub fn preferred(&self, labels: &[u8]) -> usize {
        let stream = xxh3_64(labels).to_le_bytes();
        let scored = self.seeds.iter().enumerate().max_by_key(|(_, seed)| xxh3_64_with_seed(&stream, **seed));
        scored.map_or(0, |(index, _)| index)
    }

    /// Returns all ingesters that are worth a try, beginning with the one at an index.
    pub fn candidates(&self, first: usize) -> impl Iterator<Item = &str> {
        let rotated = self.names.iter().cycle().skip(first).take(self.names.len());
        rotated.chain(&self.spares).map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Members of different releases must agree.
    #[test]
    fn streams_prefer_the_ingesters_of_all_releases() {
        let subset = Subset::new(&["a", "b", "c"], &[]);
        let streams = (0..12).map(|pod| format!(r#"{{pod="{pod}"}}"#));
        let preferred: Vec<_> = streams.map(|labels| subset.preferred(labels.as_bytes())).collect();
        assert_eq!(preferred, [2, 2, 2, 0, 0, 0, 1, 0, 2, 2, 1, 0]);
    }
}
