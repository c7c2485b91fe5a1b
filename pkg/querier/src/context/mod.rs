//! The stage `| context N`, which runs on the querier alone (`docs/adr/0040-context.md`).
//!
//! * [`neighbours`] reads the stored lines around given places with ordinary selects.
//! * [`judge`] runs the query on stored lines, to tell matches from context.
//! * [`page`] adds context to the matches of a query or of a tail's history.
//! * [`live`] picks matches and context from all lines that a tail follows.
//!
//! Invariants:
//! * A line that passes the query is never context. Any other line belongs to the nearest match
//!   before it if that is within N lines, and else to the nearest one after it. It is sent with
//!   that match, and thus once.
//! * Every line is read through the caller's view, so hidden lines are neither sent nor counted.

mod judge;
pub(crate) mod live;
mod neighbours;
pub(crate) mod page;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use tailwater_logql::context::ContextQuery;
use tailwater_model::{Category, LabelSet, Labels, TenantId};
use tailwater_visibility::Views;
use tailwater_wire::log::MatchedLine;

use crate::Querier;
use crate::query::logs::{TENANT_LABEL, own_labels};

/// A line with its text. It has the tenant label if the request has several tenants.
pub(crate) type Line = (MatchedLine, Bytes);

/// A stored stream. Results order the lines of one timestamp like their keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct StreamKey {
    /// Index among the tenants of the request.
    tenant: usize,
    hash: u64,
}

/// A query with context, and the lines that it may read. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ContextReader {
    pub(crate) querier: Arc<Querier>,
    pub(crate) views: Views,
    pub(crate) query: Arc<ContextQuery>,
}

impl ContextReader {
    fn names_tenants(&self) -> bool {
        self.views.tenants().as_slice().len() > 1
    }

    fn tenant(&self, stream: StreamKey) -> &TenantId {
        &self.views.tenants().as_slice()[stream.tenant]
    }

    pub(crate) fn stream_of(&self, line: &MatchedLine) -> StreamKey {
        let name = line.labels.get(TENANT_LABEL);
        let tenant = self.views.tenants().as_slice().iter().position(|tenant| Some(tenant.as_str()) == name);
        StreamKey { tenant: tenant.unwrap_or(0), hash: line.stream_hash }
    }

    fn own_labels<'a>(
        &self,
        labels: &'a LabelSet,
        category: Category,
    ) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
        own_labels(labels, category, self.names_tenants())
    }

    /// Returns the labels of the stream that are left on a line.
    fn stream_labels(&self, labels: &LabelSet) -> Labels {
        let pairs = self.own_labels(labels, Category::Stream);
        Labels::from_pairs(pairs.map(|(name, value)| (name.into(), value.into())).collect())
    }
}

/// Returns the memory of a line in bytes, as if it shared its labels with no other.
fn memory_of((line, text): &Line) -> usize {
    size_of::<Line>() + text.len() + line.labels.heap_bytes()
}
