//! Division of a time range into slices with about equally many lines.
//!
//! Slices are halves of halves on a fixed scale of time. A query that has moved on therefore has
//! the same slices in the range that it shares with its predecessor.

use super::Times;
use super::read::{Read, first_window_end};
use crate::scan::Unit;

/// Base 2 logarithm of the factor by which a slice may be shorter than its query. Lines with one
/// timestamp cannot be separated, so halving must end somewhere.
const MAX_DEPTH: u32 = 16;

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
        let Some(grid) = read.stepped_grid() else { return Self { origin: 0, step: 1 } };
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

    /// Returns the first timestamp of the interval of a length that contains a timestamp.
    fn floor(self, timestamp: i64, length: i128) -> i128 {
        self.origin + (i128::from(timestamp) - self.origin).div_euclid(length) * length
    }

    /// Returns the parts of a time range in the intervals of a length.
    pub(super) fn intervals(self, times: Times, length: i128) -> Vec<Times> {
        let starts = std::iter::successors(Some(self.floor(times.0, length)), |start| Some(start + length));
        starts.map_while(|start| clip(start, length, times)).collect()
    }

    /// Cuts a time range into slices of at most about `max_lines` lines, in ascending order. Times
    /// without units are left out.
    pub(super) fn cut(self, times: Times, units: &[Unit], max_lines: u64) -> Vec<TimeSlice<'_>> {
        let all: Vec<&Unit> = units.iter().collect();
        if lines_within(units, times) <= max_lines {
            return vec![TimeSlice { times, units: all }];
        }

        let length = self.length_for(times, 1);
        let start = self.floor(times.0, length);
        let min_length = (length_of(times) >> MAX_DEPTH).max(1);
        let mut pending = vec![(start + length, length, all.clone()), (start, length, all)];
        let mut slices = Vec::new();

        while let Some((start, length, mut units)) = pending.pop() {
            let Some(times) = clip(start, length, times) else { continue };
            units.retain(|unit| overlaps(unit, times));
            if units.is_empty() {
                continue;
            }

            if length <= min_length || lines_within(units.iter().copied(), times) <= max_lines {
                slices.push(TimeSlice { times, units });
            } else {
                let half = length / 2;
                pending.push((start + half, length - half, units.clone()));
                pending.push((start, half, units));
            }
        }
        slices
    }
}

fn length_of((first, last): Times) -> i128 {
    i128::from(last) - i128::from(first) + 1
}

/// Returns the part of a time range that is in an interval.
fn clip(start: i128, length: i128, times: Times) -> Option<Times> {
    let first = i64::try_from(start.max(times.0.into())).ok()?;
    let last = i64::try_from((start + length - 1).min(times.1.into())).ok()?;
    (first <= last).then_some((first, last))
}

pub(super) fn overlaps(unit: &Unit, (first, last): Times) -> bool {
    unit.min() <= last && unit.max() >= first
}

/// Estimates the lines in a time range, as if each unit had its lines at even distances.
pub(super) fn lines_within<'a>(units: impl IntoIterator<Item = &'a Unit>, (first, last): Times) -> u64 {
    let share = |unit: &Unit| {
        let common = length_of((unit.min().max(first), unit.max().min(last))).max(0);
        unit.lines() as f64 * common as f64 / length_of((unit.min(), unit.max())).max(1) as f64
    };
    units.into_iter().map(share).sum::<f64>().ceil() as u64
}
