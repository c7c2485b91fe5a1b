//! The sizes of the slices of a query.
//!
//! Both neighbours decode the row groups at their border, and a row group often spans its whole
//! block. A query is therefore cut only as often as that costs little, or as its members need.

use super::Times;
use super::cut::{Scale, length_of, lines_within, overlap};
use super::read::Read;
use crate::scan::Unit;

/// Factor by which a slice should exceed the lines that are decoded twice at its border.
const LINES_PER_BORDER_LINE: u64 = 8;

/// Factor by which a border weighs more in a [light](Read::is_light) read. That answers a whole row
/// group from its indexes and columns, but must compare the time of each row in one that is cut.
const LIGHT_BORDER_FACTOR: u64 = 16;

/// Factor by which a light read needs more lines to be worth another member.
const LIGHT_SLICE_FACTOR: u64 = 4;

/// Number of slices per member that a query aims at, so that quick members can relieve slow ones.
const SLICES_PER_MEMBER: u64 = 8;

/// Number of entries in the cache that a query aims at. The two at its ends are seldom used again.
pub(super) const CELLS_PER_QUERY: u64 = 64;

/// Factor by which slices may exceed the configured lines, unless their borders cost too much.
/// Other tenants wait for one slice at most.
const MAX_SLICE_GROWTH: u64 = 16;

/// Number of slices beyond which they grow further. A query may have about twice as many.
const MAX_SLICES: u64 = 1024;

/// Divisor of the average lines of slices that gives the excess from which one is halved.
const EXCESS_DIVISOR: u64 = 4;

/// The entries of a query, as far as the catalog tells.
#[derive(Clone, Copy)]
pub(super) struct Extent {
    /// The part of the query's range that has entries.
    pub(super) times: Times,
    pub(super) lines: u64,
    /// Number of lines that cost as much as a border: those of the row groups that span it.
    border_lines: u64,
    /// The configured lines of a slice.
    pub(super) slice_lines: u64,
    /// Number of lines that are worth another member.
    member_lines: u64,
}

/// The rule by which a time range is cut.
#[derive(Clone, Copy)]
pub(super) struct Sizes {
    /// Nanoseconds of the longest slices.
    pub(super) length: i128,
    /// Number of lines beyond which a slice is halved.
    pub(super) max_lines: u64,
    /// The same for the slices at both ends, which a query that has moved on scans again.
    pub(super) max_lines_at_ends: u64,
}

impl Extent {
    pub(super) fn new(units: &[Unit], read: &Read, (first, last): Times, slice_lines: u64) -> Self {
        let first = units.iter().map(Unit::min).min().unwrap_or(first).max(first);
        let last = units.iter().map(Unit::max).max().unwrap_or(last).min(last);
        let times = (first, last);

        // A merged block keeps the row groups of its inputs, about a slice's worth for each log.
        let at_border = |unit: &Unit| {
            let Unit::Block(block) = unit else { return 0.0 };
            let lines = block.lines().min(slice_lines.saturating_mul(block.log_count()));
            lines as f64 * overlap(unit, times) as f64 / length_of(times).max(1) as f64
        };
        let lines = lines_within(units, times);
        let mut border_lines = units.iter().map(at_border).sum::<f64>() as u64;
        let mut member_lines = slice_lines;
        if lines > slice_lines && read.is_light() {
            border_lines = border_lines.saturating_mul(LIGHT_BORDER_FACTOR);
            member_lines = member_lines.saturating_mul(LIGHT_SLICE_FACTOR);
        }
        Self { times, lines, border_lines, slice_lines, member_lines }
    }

    /// Returns the sizes for a number of members. With `are_cached_whole`, a slice is one entry of
    /// the cache.
    pub(super) fn sizes(self, scale: Scale, members: u64, are_cached_whole: bool) -> Sizes {
        let Self { times, lines, border_lines, slice_lines, member_lines } = self;
        let largest = slice_lines.saturating_mul(MAX_SLICE_GROWTH);
        let wanted =
            if are_cached_whole { round_up(lines / CELLS_PER_QUERY).clamp(slice_lines, largest) } else { largest };
        let economic = border_lines.saturating_mul(LINES_PER_BORDER_LINE).max(1);
        let mut max_lines = wanted.max(round_up(economic)).max(round_up(lines / MAX_SLICES));
        let mut length = scale.length_for(times, 1);

        // Members finish together if each has the same number of equal slices.
        if members > 1 {
            let affordable = (lines / members / economic).clamp(1, SLICES_PER_MEMBER);
            let per_member = round_up(lines.div_ceil(max_lines).div_ceil(members)).max(1 << affordable.ilog2());
            let count = members.saturating_mul(per_member).min(round_up(lines.div_ceil(member_lines)));

            let average = lines / count;
            max_lines = average.saturating_add(average / EXCESS_DIVISOR).max(member_lines);
            length = scale.even_length(times, count);
        }

        let max_lines_at_ends =
            if are_cached_whole { wanted.max(round_up(border_lines)).min(max_lines) } else { max_lines };
        Sizes { length, max_lines, max_lines_at_ends }
    }
}

/// Returns the next power of two, which stays the same while the number of lines drifts.
fn round_up(number: u64) -> u64 {
    number.checked_next_power_of_two().unwrap_or(u64::MAX)
}
