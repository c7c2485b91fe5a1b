//! Division of overlapping windows into panes, so that a line is counted once however many windows
//! contain it.
//!
//! The window of step *i* is `(e − range, e]` with `e = time(i) − offset`. The bounds of all
//! windows divide time into *panes*. Every window is a sequence of whole panes, and every timestamp
//! is in at most one pane. If the range is at most one step, there is one pane per window. If it is
//! a multiple of the step, a pane is one step long. Otherwise a step has two panes.
//!
//! Invariants: panes are numbered from 0 in order of time. The bounds of windows increase with the
//! step.

use tailwater_model::Timestamp;

use std::ops::Range;

use super::series::Steps;

/// Length of a window in steps up to which its panes cost less than two further reads.
const MAX_UNSPLIT_STEPS: i64 = 256;

/// Windows of a range aggregation at the steps of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grid {
    steps: Steps,
    /// Window length in nanoseconds, not negative.
    range: i64,
    /// End of the first window.
    end: i64,
    /// Nanoseconds between window ends, at least 1. For a single window, its range.
    step: i64,
    /// Range divided by the step, and the remainder. Both are 0 if the range is at most one step.
    whole: i64,
    rest: i64,
}

/// Pane and its timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pane {
    /// Number of the pane.
    pub number: u64,
    /// Earliest timestamp, inclusive.
    pub first: i64,
    /// Latest timestamp, inclusive.
    pub last: i64,
}

impl Pane {
    /// Returns true if the pane contains the timestamp.
    #[must_use]
    #[inline]
    pub fn contains(&self, timestamp: i64) -> bool {
        self.first <= timestamp && timestamp <= self.last
    }
}

/// The reads for the windows of a grid.
#[derive(Debug)]
pub struct SplitGrid {
    /// They share no timestamp.
    pub parts: Vec<GridPart>,
    /// Computes series from the columns of all parts. It cannot assign timestamps to panes.
    pub windows: Grid,
}

/// One read of a [`SplitGrid`].
#[derive(Clone, Copy, Debug)]
pub struct GridPart {
    /// The grid to read with.
    pub grid: Grid,
    /// The number by which its columns must be [shifted](super::Column::shift).
    pub first_pane: u64,
}

impl Grid {
    /// Creates the windows `(t − offset − range, t − offset]`. Range and offset are in nanoseconds;
    /// a negative range is treated as zero.
    #[must_use]
    pub fn new(steps: Steps, range: i64, offset: i64) -> Self {
        let range = range.max(0);
        let step = if steps.count > 1 { steps.step.max(1) } else { range.max(1) };
        let (whole, rest) = if range <= step { (0, 0) } else { (range / step, range % step) };
        Self { steps, range, end: steps.start.nanos().saturating_sub(offset), step, whole, rest }
    }

    /// Steps of the query.
    #[must_use]
    pub fn steps(&self) -> Steps {
        self.steps
    }

    /// Window length in nanoseconds.
    #[must_use]
    pub fn range(&self) -> i64 {
        self.range
    }

    /// Nanoseconds from the end of the first window to the first step. [`Grid::steps`],
    /// [`Grid::range`] and this value determine the grid.
    #[must_use]
    pub fn offset(&self) -> i64 {
        self.steps.start.nanos().saturating_sub(self.end)
    }

    /// Returns the earliest and the latest timestamp in any window, or `None` if windows are empty.
    #[must_use]
    pub fn bounds(&self) -> Option<(i64, i64)> {
        let last = self.end_of(i64::from(self.steps.count) - 1);
        (self.range > 0).then(|| (self.end.saturating_sub(self.range).saturating_add(1), last))
    }

    /// Returns true if every pane ends at a multiple of `unit` nanoseconds, and starts after one.
    #[must_use]
    pub fn is_aligned_to(&self, unit: i64) -> bool {
        [self.end, self.step, self.range].iter().all(|nanos| nanos.checked_rem(unit) == Some(0))
    }

    /// Plans the reads of the windows. If they are much longer than the range of the query, the
    /// time that all of them share becomes one pane. The number of panes then follows that of the
    /// steps.
    #[must_use]
    pub fn split(self) -> SplitGrid {
        let count = self.steps.count;
        let is_long = self.whole > MAX_UNSPLIT_STEPS.max(2 * i64::from(count));
        let is_regular = self.bounds().is_some_and(|(first, last)| first > i64::MIN + 1 && last < i64::MAX);
        if !is_long || !is_regular {
            return SplitGrid { parts: vec![GridPart { grid: self, first_pane: 0 }], windows: self };
        }

        // From step to step, one pane leaves the window and one enters it.
        let moves = count - 1;
        let later_steps = Steps { start: Timestamp(self.end + self.step), step: self.step, count: moves };
        let leaving = Self::new(later_steps, self.step, self.range);
        let shared = Self::new(Steps::instant(Timestamp(self.end)), self.range - i64::from(moves) * self.step, 0);
        let entering = Self::new(later_steps, self.step, 0);
        let parts = vec![
            GridPart { grid: leaving, first_pane: 0 },
            GridPart { grid: shared, first_pane: moves.into() },
            GridPart { grid: entering, first_pane: count.into() },
        ];
        SplitGrid { parts, windows: Self { whole: count.into(), rest: 0, ..self } }
    }

    fn end_of(&self, step: i64) -> i64 {
        let end = i128::from(self.end) + i128::from(step) * i128::from(self.step);
        end.clamp(i64::MIN.into(), i64::MAX.into()) as i64
    }

    /// Returns the pane of a timestamp, or `None` if no window contains it.
    #[must_use]
    pub fn pane(&self, timestamp: i64) -> Option<Pane> {
        let (first, last) = self.bounds()?;
        if timestamp < first || timestamp > last {
            return None;
        }
        // First step whose window end is at or after the timestamp.
        let after = i128::from(timestamp) - i128::from(self.end);
        let step = after.div_euclid(self.step.into()) + i128::from(after.rem_euclid(self.step.into()) != 0);
        // Within the bounds, the step precedes the first one by at most the window length.
        let step = i64::try_from(step).ok()?;
        let (begin, end) = (self.end_of(step - 1), self.end_of(step));
        if self.range <= self.step {
            let begin = end.saturating_sub(self.range);
            let pane = Pane { number: u64::try_from(step).ok()?, first: begin.saturating_add(1), last: end };
            return pane.contains(timestamp).then_some(pane);
        }
        if self.rest == 0 {
            let number = u64::try_from(step.checked_add(self.whole - 1)?).ok()?;
            return Some(Pane { number, first: begin.saturating_add(1), last: end });
        }
        let number = u64::try_from(step.checked_add(self.whole)?).ok()?.checked_mul(2)?;
        let middle = end.saturating_sub(self.rest);
        Some(if timestamp <= middle {
            Pane { number, first: begin.saturating_add(1), last: middle }
        } else {
            Pane { number: number + 1, first: middle.saturating_add(1), last: end }
        })
    }

    /// Returns the earliest and the latest timestamp in the window of a step, or `None` if windows
    /// are empty.
    #[must_use]
    pub fn span(&self, step: u32) -> Option<(i64, i64)> {
        let end = self.end_of(step.into());
        (self.range > 0).then(|| (end.saturating_sub(self.range).saturating_add(1), end))
    }

    /// Returns the panes in the window of a step.
    #[must_use]
    pub fn window(&self, step: u32) -> Range<u64> {
        let (step, whole) = (u64::from(step), self.whole.unsigned_abs());
        if self.range == 0 {
            0..0
        } else if self.range <= self.step {
            step..step + 1
        } else if self.rest == 0 {
            step..step.saturating_add(whole)
        } else {
            2 * step + 1..(2 * step + 2).saturating_add(whole.saturating_mul(2))
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn grid(start: i64, step: i64, count: u32, range: i64, offset: i64) -> Grid {
        Grid::new(Steps { start: Timestamp(start), step, count }, range, offset)
    }

    #[test]
    fn window_start_is_exclusive() {
        let grid = grid(100, 10, 3, 10, 0);
        assert_eq!(grid.bounds(), Some((91, 120)));
        assert_eq!(grid.pane(90), None);
        assert_eq!(grid.pane(91).map(|p| p.number), Some(0));
        assert_eq!(grid.pane(100).map(|p| p.number), Some(0));
        assert_eq!(grid.pane(101).map(|p| p.number), Some(1));
        assert_eq!(grid.pane(121), None);
    }

    #[test]
    fn empty_range_has_no_panes() {
        let grid = grid(100, 10, 3, 0, 0);
        assert_eq!((grid.bounds(), grid.pane(100), grid.window(1)), (None, None, 0..0));
    }

    proptest! {
        /// A window contains a timestamp exactly if it contains its pane, and a window contains all
        /// timestamps of its panes.
        #[test]
        fn panes_partition_windows(
            start in -200_i64..200, step in 0_i64..30, count in 1_u32..12, range in 0_i64..100, offset in -40_i64..40,
            timestamp in -500_i64..700,
        ) {
            let grid = grid(start, step, if step == 0 { 1 } else { count }, range, offset);
            let pane = grid.pane(timestamp);
            if let Some(pane) = pane {
                prop_assert!(pane.contains(timestamp));
                prop_assert_eq!(grid.pane(pane.first), Some(pane));
                prop_assert_eq!(grid.pane(pane.last), Some(pane));
                prop_assert_ne!(grid.pane(pane.first - 1).map(|p| p.number), Some(pane.number));
            }
            let mut before = 0..0;
            for i in 0..grid.steps().count {
                let end = grid.steps().time(i).nanos() - offset;
                let inside = end - range < timestamp && timestamp <= end;
                let window = grid.window(i);
                prop_assert_eq!(pane.is_some_and(|p| window.contains(&p.number)), inside, "{:?} step {}", grid, i);
                prop_assert!(before.start <= window.start && before.end <= window.end);
                before = window;
                prop_assert_eq!(grid.span(i), (range > 0).then_some((end - range + 1, end)));
                if let Some((first, _)) = grid.span(i) {
                    prop_assert_eq!(grid.pane(first).map(|p| (p.number, p.first)), Some((before.start, first)), "a pane begins with it");
                }
            }
        }

        #[test]
        fn grid_is_determined_by_its_parts(
            start in any::<i64>(), step in any::<i64>(), count in 1_u32..12_000, range in any::<i64>(),
            offset in prop_oneof![any::<i64>(), Just(i64::MIN), Just(i64::MAX)],
        ) {
            let grid = grid(start, step, count, range, offset);
            prop_assert_eq!(Grid::new(grid.steps(), grid.range(), grid.offset()), grid);
        }

        #[test]
        fn extreme_times_do_not_panic(
            start in any::<i64>(), step in any::<i64>(), count in 1_u32..12_000, range in any::<i64>(), offset in any::<i64>(),
            timestamp in any::<i64>(),
        ) {
            let grid = grid(start, step, count, range, offset);
            if let Some(pane) = grid.pane(timestamp) {
                prop_assert!(pane.contains(timestamp));
            }
            let _window = grid.window(count - 1);
            let _span = grid.span(count - 1);
        }
    }

    #[test]
    fn split_grids_have_the_same_windows_in_few_panes() {
        for (step, count, range, offset) in [(1, 2, 300, 0), (3, 7, 1000, 5), (2, 40, 1000, -9), (5, 9, 17, 0)] {
            let grid = Grid::new(Steps { start: Timestamp(100), step, count }, range, offset);
            let SplitGrid { parts, windows } = grid.split();
            assert!(windows.window(count - 1).end <= 3 * u64::from(count));
            for time in -1000..300 {
                let panes: Vec<_> =
                    parts.iter().filter_map(|part| Some(part.grid.pane(time)?.number + part.first_pane)).collect();
                for step in 0..count {
                    let (first, last) = grid.span(step).unwrap();
                    let counted = panes.iter().filter(|pane| windows.window(step).contains(pane)).count();
                    assert_eq!(counted, usize::from((first..=last).contains(&time)), "{grid:?} {time} {step}");
                }
            }
        }
    }
}
