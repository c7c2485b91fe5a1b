//! Tenant labels for lines of tails with several tenants.
//!
//! Invariants:
//! * A label set is created once per source and original set, not per line.
//! * The cache is bounded by [`MAX_CACHED_SETS`] and [`MAX_CACHE_BYTES`]. It holds the original
//!   sets, so that their addresses stay unique. Entries are per source, because tenants may share a
//!   set.

use std::collections::HashMap;

use tailwater_model::{LabelSet, TenantId};

use crate::query::logs::with_tenant;
use crate::tail::sources::{SourceId, Sources};

const MAX_CACHED_SETS: usize = 4096;

/// Maximum size of all cached sets, original and labelled ones, in bytes.
const MAX_CACHE_BYTES: usize = 1 << 20;

/// Mapping of source IDs to tenants.
enum TenantOf {
    /// Sources of a feed.
    Feed(Sources),
    /// Tenants ordered by source ID.
    List(Vec<TenantId>),
}

/// See the module documentation.
pub(crate) struct TenantLabels {
    tenant_of: TenantOf,
    cache: HashMap<(SourceId, usize), (LabelSet, LabelSet)>,
    cache_bytes: usize,
}

impl TenantLabels {
    pub(crate) fn for_feed(sources: Sources) -> Self {
        Self { tenant_of: TenantOf::Feed(sources), cache: HashMap::new(), cache_bytes: 0 }
    }

    /// Creates tenant labels for sources that are numbered in this order.
    pub(crate) fn for_tenants(tenants: Vec<TenantId>) -> Self {
        Self { tenant_of: TenantOf::List(tenants), cache: HashMap::new(), cache_bytes: 0 }
    }

    /// Returns the labels of a line with its tenant.
    pub(crate) fn add(&mut self, source: SourceId, labels: &LabelSet) -> LabelSet {
        let key = (source, labels.address());
        if let Some((_, labelled)) = self.cache.get(&key) {
            return labelled.clone();
        }
        let labelled = match &self.tenant_of {
            TenantOf::Feed(sources) => sources.get(source).map(|source| with_tenant(labels, source.view.tenant())),
            TenantOf::List(tenants) => tenants.get(source.index()).map(|tenant| with_tenant(labels, tenant)),
        };
        let Some(labelled) = labelled else { return labels.clone() };
        let bytes = labels.heap_bytes() + labelled.heap_bytes();
        if bytes <= MAX_CACHE_BYTES {
            if self.cache_bytes + bytes > MAX_CACHE_BYTES || self.cache.len() >= MAX_CACHED_SETS {
                self.cache.clear();
                self.cache_bytes = 0;
            }
            self.cache_bytes += bytes;
            self.cache.insert(key, (labels.clone(), labelled.clone()));
        }
        labelled
    }
}

#[cfg(test)]
mod tests {
    use tailwater_model::{Labels, TenantId};
    use tailwater_visibility::View;

    use super::*;
    use crate::tail::sources::Source;
    use crate::testing::TestLog;

    fn labels(tenants: &[&str]) -> TenantLabels {
        let source = |tenant: &&str| Source {
            reader: TestLog::new(1),
            view: View::unrestricted(TenantId::parse(tenant).unwrap()),
            detect_level: false,
        };
        let sources = Sources::default();
        tenants.iter().for_each(|tenant| assert!(sources.add(source(tenant)).is_some()));
        TenantLabels::for_feed(sources)
    }

    fn set(pairs: &[(&str, &str)]) -> LabelSet {
        LabelSet::from(&Labels::from_pairs(pairs.iter().map(|(n, v)| ((*n).into(), (*v).into())).collect()))
    }

    #[test]
    fn label_sets_are_created_once_per_source() {
        let mut cache = labels(&["one", "two"]);
        let (a, b) = (SourceId::new(0), SourceId::new(1));
        let shared = set(&[("app", "x")]);
        let labels_a = cache.add(a, &shared);
        assert_eq!(labels_a.to_string(), r#"{__tenant_id__="one", app="x"}"#);
        assert!(cache.add(a, &shared).ptr_eq(&labels_a));
        assert_eq!(cache.add(b, &shared).to_string(), r#"{__tenant_id__="two", app="x"}"#);
    }

    #[test]
    fn existing_tenant_label_is_renamed() {
        let mut cache = labels(&["one"]);
        let source =
            |cache: &mut TenantLabels, pairs: &[(&str, &str)]| cache.add(SourceId::new(0), &set(pairs)).to_string();
        let renamed = r#"{__tenant_id__="one", original___tenant_id__="forged"}"#;
        assert_eq!(source(&mut cache, &[("__tenant_id__", "forged")]), renamed);
        assert_eq!(source(&mut cache, &[("__tenant_id__", "forged"), ("original___tenant_id__", "x")]), renamed);
    }

    #[test]
    fn cache_is_bounded() {
        let mut cache = labels(&["one"]);
        for i in 0..3 * MAX_CACHED_SETS {
            let labelled = cache.add(SourceId::new(0), &set(&[("i", &i.to_string())]));
            assert_eq!(labelled.get("i"), Some(i.to_string().as_str()));
            assert!(cache.cache.len() <= MAX_CACHED_SETS && cache.cache_bytes <= MAX_CACHE_BYTES);
        }
        let huge = set(&[("i", &"x".repeat(MAX_CACHE_BYTES))]);
        assert_eq!(cache.add(SourceId::new(0), &huge).get("__tenant_id__"), Some("one"));
        assert!(cache.cache_bytes <= MAX_CACHE_BYTES);
    }
}
