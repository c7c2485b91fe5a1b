//! Volume of streams, grouped by labels.
//!
//! Invariants: a stream counts once in each of its groups. The steps of a group add up to its
//! total. If the groups exceed the limit, the largest remain.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use tailwater_model::{Labels, Timestamp};
use tailwater_wire::log::{Partial, ReadScope, SeriesRequest, VolumeRequest as LogVolumeRequest, add_warnings};

use crate::query::logs::{TENANT_LABEL, stream_with_tenant};
use crate::{Error, MetaRequest, Querier};

/// Grouping of streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeBy {
    /// By the values of the requested labels, else of the labels in matchers, else of all labels.
    Series,
    /// By label name: each label of a stream, or each requested one.
    Labels,
}

/// A volume query.
#[derive(Clone, Debug)]
pub struct VolumeRequest {
    /// Streams and time range, with one selector.
    pub meta: MetaRequest,
    /// Length of a step in nanoseconds, positive. `None`: the whole range is one step.
    pub step: Option<i64>,
    /// Grouping of streams.
    pub by: VolumeBy,
    /// Requested labels, which streams must have. Empty: see [`VolumeBy`].
    pub target_labels: Vec<String>,
    /// Maximum number of returned groups.
    pub limit: usize,
    /// Maximum number of groups before the query fails (`volume_max_series`).
    pub max_series: usize,
}

/// Volume of a group of streams.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    /// Labels of the group. With [`VolumeBy::Labels`], a single label with an empty value.
    pub labels: Labels,
    /// Total number of bytes.
    pub total: u64,
    /// Bytes per step by the end of the step, sorted by time. Empty steps are omitted.
    pub steps: Vec<(Timestamp, u64)>,
}

/// Mapping of streams to groups.
struct Grouping {
    by: VolumeBy,
    /// Labels that form groups. `None`: all.
    names: Option<BTreeSet<String>>,
    /// Labels that a stream must have.
    required: Vec<String>,
}

impl Grouping {
    fn new(request: &VolumeRequest) -> Self {
        let matched: BTreeSet<_> = request.meta.selectors.iter().flatten().map(|m| m.name.clone()).collect();
        let targets: BTreeSet<_> = request.target_labels.iter().cloned().collect();
        let required = targets.difference(&matched).cloned().collect();
        let names = match (request.by, targets.is_empty()) {
            (_, false) => Some(targets),
            (VolumeBy::Series, true) => Some(matched).filter(|names| !names.is_empty()),
            (VolumeBy::Labels, true) => None,
        };
        Self { by: request.by, names, required }
    }

    fn names(&self, name: &str) -> bool {
        self.names.as_ref().is_some_and(|names| names.contains(name))
    }

    fn groups(&self, stream: &Labels) -> Vec<Labels> {
        if self.required.iter().any(|name| stream.get(name).is_none()) {
            return Vec::new();
        }
        let counted = stream.iter().filter(|(name, _)| self.names.is_none() || self.names(name));
        match self.by {
            VolumeBy::Series => vec![Labels::from_pairs(counted.map(|(n, v)| (n.into(), v.into())).collect())],
            VolumeBy::Labels => {
                counted.map(|(n, _)| Labels::from_pairs_keeping_empty(vec![(n.into(), "".into())])).collect()
            }
        }
    }
}

impl Querier {
    /// Returns the volume of each group, in descending order, then by the text of the labels.
    ///
    /// # Errors
    /// [`Error::TooManyVolumes`], a selector does not compile, or an ingester is unavailable.
    pub fn volume<'a>(&'a self, request: &'a VolumeRequest) -> BoxFuture<'a, Result<Partial<Vec<Volume>>, Error>> {
        Box::pin(async move {
            let mut warnings = Vec::new();
            let grouping = Grouping::new(request);
            // Like Loki, adds up the tenants unless the tenant label is requested.
            let separate_tenants = request.meta.views.tenants().as_slice().len() > 1 && grouping.names(TENANT_LABEL);
            let mut groups: BTreeMap<Labels, BTreeMap<Timestamp, u64>> = BTreeMap::new();
            for (tenant, matchers) in request.meta.selectors_by_tenant().await? {
                let (start, end) = (request.meta.start, request.meta.end);
                let series =
                    SeriesRequest { view: request.meta.views.of(&tenant), scope: ReadScope::All, matchers, start, end };
                let log_request =
                    |scope| LogVolumeRequest { series: SeriesRequest { scope, ..series.clone() }, step: request.step };
                let responses = self.query_all(&tenant, |reader, scope| reader.volume(log_request(scope))).await?;
                add_warnings(&mut warnings, responses.warnings);
                for part in responses.values {
                    for stream in part.into_value(&mut warnings) {
                        let labels =
                            if separate_tenants { stream_with_tenant(&stream.labels, &tenant) } else { stream.labels };
                        for group in grouping.groups(&labels) {
                            let steps = groups.entry(group).or_default();
                            for (step, bytes) in &stream.bytes {
                                *steps.entry(*step).or_default() += bytes;
                            }
                        }
                        if groups.len() > request.max_series {
                            return Err(Error::TooManyVolumes { limit: request.max_series });
                        }
                    }
                }
            }
            let volume = |(labels, steps): (Labels, BTreeMap<_, u64>)| {
                let total = steps.values().sum();
                Volume { labels, total, steps: steps.into_iter().collect() }
            };
            let mut volumes: Vec<_> = groups.into_iter().map(volume).collect();
            volumes.sort_by_cached_key(|volume| (Reverse(volume.total), volume.labels.to_string()));
            volumes.truncate(request.limit);
            Ok(Partial { value: volumes, warnings })
        })
    }
}

#[cfg(test)]
mod tests {
    use tailwater_logql::ast::{MatchOp, Matcher};
    use tailwater_model::{TenantId, TenantIds};

    use super::*;

    fn groups(by: VolumeBy, matched: &[&str], targets: &[&str]) -> Vec<String> {
        let matcher = |name: &&str| Matcher { name: (*name).to_owned(), op: MatchOp::Re, value: ".*".into() };
        let tenants = TenantIds::from(TenantId::parse("t").unwrap());
        let selectors = vec![matched.iter().map(matcher).collect()];
        let request = VolumeRequest {
            meta: MetaRequest {
                views: tailwater_visibility::Views::unrestricted(tenants),
                selectors,
                start: Timestamp(0),
                end: Timestamp(1),
            },
            step: None,
            by,
            target_labels: targets.iter().map(|name| (*name).to_owned()).collect(),
            limit: 10,
            max_series: 10,
        };
        let stream = [("app", "a"), ("env", "x"), ("pod", "1")].map(|(n, v)| (n.into(), v.into()));
        Grouping::new(&request).groups(&Labels::from_pairs(stream.to_vec())).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn streams_are_grouped_by_requested_labels() {
        use VolumeBy::{Labels, Series};
        assert_eq!(groups(Series, &["app"], &[]), [r#"{app="a"}"#]);
        assert_eq!(groups(Series, &["pod", "app", "none"], &[]), [r#"{app="a", pod="1"}"#]);
        assert_eq!(groups(Series, &[], &[]), [r#"{app="a", env="x", pod="1"}"#]);
        assert_eq!(groups(Series, &["app"], &["env", "pod"]), [r#"{env="x", pod="1"}"#]);
        assert_eq!(
            groups(Series, &["app"], &["env", "none"]),
            Vec::<String>::new(),
            "it lacks a label that is asked for"
        );
        assert_eq!(groups(Series, &["none"], &["env", "none"]), [r#"{env="x"}"#], "the matcher allows that");
        assert_eq!(groups(Labels, &["app"], &[]), [r#"{app=""}"#, r#"{env=""}"#, r#"{pod=""}"#]);
        assert_eq!(groups(Labels, &["app"], &["pod"]), [r#"{pod=""}"#]);
    }
}
