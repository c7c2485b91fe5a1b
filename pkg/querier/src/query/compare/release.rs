//! The releases that rank before the values which come with them.
//!
//! A failing request is often logged by a proxy and by other services too, without the version. Its
//! method and status then have a larger share of the lines than the release that causes them.

use tailwater_logql::tally::Tally;

use super::condition::Test;
use super::count::Sides;
use super::fields::{Difference, Field, is_steady};
use super::names::Kind;
use super::shares::{Counts, MAX_LINES_PER_EVENT};

/// Least part of the additional lines with its field that a release has. With less, other releases
/// write them too.
const MIN_COVERAGE: f64 = 0.7;

/// Ratio of the scores of a release and of the best difference that comes with it.
const LEAD: f64 = 1.01;

/// The additional lines of one release.
pub(super) struct Growth {
    lines: f64,
    seconds: Sides<f64>,
}

impl Growth {
    /// Returns `None` unless the difference is a release that has risen, and that has most of the
    /// lines which its field has gained in these tallies.
    pub(super) fn of(difference: &Difference, tallies: &Sides<Tally>, seconds: Sides<f64>) -> Option<Self> {
        let [condition] = &difference.conditions[..] else { return None };
        let Test::Equal(value) = &condition.test else { return None };
        if difference.kind != Kind::Release {
            return None;
        }

        let field = Field::new(&condition.name, tallies, 0);
        if is_steady(field.lines(), seconds) {
            return None;
        }

        let of_field = field.lines().additional(seconds);
        let own = field.lines_of(value).additional(seconds);
        (of_field > 0.0 && own >= MIN_COVERAGE * of_field).then(|| Self { lines: own.min(of_field), seconds })
    }

    /// Returns true if there are more of some lines, and the release accounts for that.
    fn explains(&self, counts: Counts) -> bool {
        let additional = counts.additional(self.seconds);
        additional > 0.0 && additional <= MAX_LINES_PER_EVENT * self.lines
    }

    /// Returns the score that puts the release before those of the others which it explains.
    pub(super) fn score_before(&self, others: &[Difference]) -> f64 {
        let explained = others.iter().filter(|other| self.explains(other.counts));
        explained.map(|other| LEAD * other.score).fold(0.0, f64::max)
    }
}
