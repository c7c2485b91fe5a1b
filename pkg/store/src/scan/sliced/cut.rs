//! Division of a time range into slices with about equally many lines.
//!
//! Slices are intervals on a fixed scale of time, or their halves of halves. A query that has moved
//! on therefore has the same slices in the range that it shares with its predecessor.

use super::Times;
use super::read::{Read, first_window_end};
use super::sizes::Sizes;
use crate::group::SECOND;
use crate::scan::Unit;

/// Base 2 logarithm of the factor by which a slice may be shorter than its query. Lines with one
/// timestamp cannot be separated, so halving must end somewhere.
const MAX_DEPTH: u32 = 16;

/// Number of leading bits to which an even length is rounded up. It then stays the same while the
/// time range of the entries drifts.
const LENGTH_BITS: u32 = 6;

/// Number of steps from which an even length is rounded up to whole ones.
const MIN_WHOLE_STEPS: i128 = 16;

/// The borders at which a query may be cut.
#[derive(Clone, Copy)]
pub(super) struct Scale {
    /// A timestamp at which intervals of all lengths begin.
    origin: i128,
    /// Nanoseconds between steps. Intervals that are at least as long share no pane.
    step: i128,
}

/// A slice with the units that overlap it.
pub(super) struct TimeSlice<'a> {
    pub(super) times: Times,
    pub(super) units: Vec<&'a Unit>,
}

impl Scale {
    pub(super) fn of(read: &Read) -> Self {
        // At the end of a second, a border needs only the seconds of the rows.
        let Some(grid) = read.stepped_grid() else { return Self { origin: 1, step: SECOND.into() } };
        let step = i128::from(grid.steps().step.max(1));

        // The origin is near 1970, so that it stays when the query moves on.
        Self { origin: (i128::from(first_window_end(grid)) + 1).rem_euclid(step), step }
    }

    /// Returns the shortest length of intervals of which `count` are as long as a time range.
    pub(super) fn length_for(self, times: Times, count: u64) -> i128 {
        let mut length = self.step;
        while length * i128::from(count.max(1)) < length_of(times) {
            length *= 2;
        }
        length
    }

    /// Returns a length of intervals of which `count` are barely as long as a time range.
    pub(super) fn even_length(self, times: Times, count: u64) -> i128 {
        let exact = (length_of(times) / i128::from(count.max(1))).max(1);
        let unit = if exact >= self.step * MIN_WHOLE_STEPS { self.step } else { 1 };

        let precision = unit << ((exact / unit).ilog2() + 1).saturating_sub(LENGTH_BITS);
        (exact + precision - 1) / precision * precision
    }

    /// Returns the length of the first half of an interval, in whole steps if possible.
    fn half(self, length: i128) -> i128 {
        let unit = if length > self.step && length % self.step == 0 { self.step } else { 1 };
        length / unit / 2 * unit
    }

    /// Returns the first timestamp of the interval of a length that contains a timestamp.
    fn floor(self, timestamp: i64, length: i128) -> i128 {
        self.origin + (i128::from(timestamp) - self.origin).div_euclid(length) * length
    }

    /// Returns the parts of a time range in the intervals of a length.
    pub(super) fn intervals(self, times: Times, length: i128) -> Vec<Times> {
        let starts = std::iter::successors(Some(self.floor(times.0, length)), |start| Some(start + length));
        starts.map_while(|start| clip(start, length, times)).collect()
    }

    /// Cuts a time range into slices, in ascending order. Times without units are left out.
    pub(super) fn cut(self, times: Times, units: &[Unit], sizes: Sizes) -> Vec<TimeSlice<'_>> {
        let all: Vec<&Unit> = units.iter().collect();
        if lines_within(units, times) <= sizes.max_lines_at_ends {
            return vec![TimeSlice { times, units: all }];
        }

        let length = sizes.length;
        let min_length = (length_of(times) >> MAX_DEPTH).max(1);
        let whole = |part: Times| {
            let overlapping: Vec<&Unit> = all.iter().copied().filter(|unit| overlaps(unit, part)).collect();
            (self.floor(part.0, length), length, overlapping)
        };
        let mut pending: Vec<_> = self.intervals(times, length).into_iter().rev().map(whole).collect();
        let mut slices = Vec::new();

        while let Some((start, length, mut units)) = pending.pop() {
            let Some(times) = clip(start, length, times) else { continue };
            units.retain(|unit| overlaps(unit, times));
            if units.is_empty() {
                continue;
            }

            let is_at_end = length_of(times) < length;
            let max_lines = if is_at_end { sizes.max_lines_at_ends } else { sizes.max_lines };
            if length <= min_length || lines_within(units.iter().copied(), times) <= max_lines {
                slices.push(TimeSlice { times, units });
            } else {
                let half = self.half(length);
                pending.push((start + half, length - half, units.clone()));
                pending.push((start, half, units));
            }
        }
        slices
    }
}

pub(super) fn length_of((first, last): Times) -> i128 {
    i128::from(last) - i128::from(first) + 1
}

/// Returns the part of a time range that is in an interval.
fn clip(start: i128, length: i128, times: Times) -> Option<Times> {
    let first = i64::try_from(start.max(times.0.into())).ok()?;
    let last = i64::try_from((start + length - 1).min(times.1.into())).ok()?;
    (first <= last).then_some((first, last))
}

pub(in crate::scan) fn overlaps(unit: &Unit, (first, last): Times) -> bool {
    unit.min() <= last && unit.max() >= first
}

/// Returns the nanoseconds that a unit has in common with a time range.
pub(super) fn overlap(unit: &Unit, (first, last): Times) -> i128 {
    length_of((unit.min().max(first), unit.max().min(last))).max(0)
}

/// Estimates the lines in a time range, as if each unit had its lines at even distances.
pub(in crate::scan) fn lines_within<'a>(units: impl IntoIterator<Item = &'a Unit>, times: Times) -> u64 {
    let share = |unit: &Unit| {
        unit.lines() as f64 * overlap(unit, times) as f64 / length_of((unit.min(), unit.max())).max(1) as f64
    };
    units.into_iter().map(share).sum::<f64>().ceil() as u64
}
