//! Routes that differ only in a name, such as `/products/red-mug`, and count as one.
//!
//! Invariant: the count of a group is that of its pattern if the field [is
//! complete](Field::is_complete). Otherwise it is an estimate, and a row needs another pass.

use std::collections::BTreeSet;

use tailwater_logql::pipeline::ROUTE_LABEL;
use tailwater_logql::tally::FieldTally;
use tailwater_meaning::kind;

use super::condition::Test;
use super::fields::{Difference, Field};
use super::shares::Counts;

/// Single routes stand for their group if they have this part of its change.
const MIN_COVERAGE: f64 = 0.7;

/// Several values of `detected_route`.
pub(super) struct RouteGroup<'a> {
    pub(super) test: Test,
    members: BTreeSet<&'a str>,
}

impl<'a> RouteGroup<'a> {
    /// Returns the groups in some tallies of one field. Only `detected_route` has any.
    pub(super) fn all_of(fields: &[&Field<'a>]) -> Vec<Self> {
        let of_routes = fields.iter().filter(|field| field.name == ROUTE_LABEL);
        let distinct: BTreeSet<&str> = of_routes.flat_map(|field| field.values()).collect();
        let routes = Vec::from_iter(distinct);

        let mut groups = Vec::new();
        for kind in kind::group_routes(&routes) {
            if let Some(pattern) = kind.pattern {
                let members = kind.members.iter().map(|index| routes[*index]).collect();
                groups.push(Self { test: Test::Matches { pattern, text: kind.text }, members });
            }
        }
        groups
    }

    /// Returns true for the test of one of its routes.
    pub(super) fn contains(&self, test: &Test) -> bool {
        matches!(test, Test::Equal(route) if self.members.contains(route.as_str()))
    }

    pub(super) fn lines_in(&self, field: &Field<'_>) -> Counts {
        field.counts(|tally| self.count(tally))
    }

    fn count(&self, tally: &FieldTally) -> u64 {
        let counts = self.members.iter().filter_map(|route| tally.values.get(*route));
        let known: u64 = counts.clone().sum();
        if tally.is_exact {
            return known;
        }

        // The values that a tally keeps are mostly a sample of the rare ones that it has forgotten.
        let forgotten = tally.lines.saturating_sub(tally.values.values().sum());
        known + forgotten.saturating_mul(counts.count() as u64) / tally.values.len().max(1) as u64
    }

    /// Keeps either the difference of the group, or the first `max_routes` of its routes.
    pub(super) fn remove_overlap(&self, found: &mut Vec<Difference>, totals: Counts, max_routes: usize) {
        let Some(own) = found.iter().position(|difference| difference.conditions[0].test == self.test) else { return };

        let routes = found.iter().filter(|difference| self.contains(&difference.conditions[0].test));
        let of_routes: f64 = routes.take(max_routes).map(|difference| difference.counts.excess(totals)).sum();
        if of_routes / found[own].counts.excess(totals) >= MIN_COVERAGE {
            found.remove(own);
        } else {
            found.retain(|difference| !self.contains(&difference.conditions[0].test));
        }
    }
}
