//! The window of a range aggregation that moves from step to step.
//!
//! Invariants:
//! * The series at a step are those of [`series_at`](super::series_at) over the same lines, up to
//!   the rounding of sums. The order in which lines are added does not matter.
//! * A line counts in the pane of its timestamp, if that is in the current window or after it.
//! * A step takes amortized constant time per series, whatever the range. Quantiles, distinct
//!   counts and `rate_counter` are the exception: they merge all panes of the window.
//! * Series without a pane are removed, also from the runner.

mod panes;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use hashbrown::HashMap;
use tailwater_model::{Labels, Timestamp};

use self::panes::{SeriesPanes, panes_like};
use super::window::{Window, finish_series};
use super::{
    Column, Grid, MAX_STEPS, Pane, PipelineError, SampleKey, SampleQuery, SampleRunner, Series, SeriesNumber, Steps,
    memory_of_labels,
};

/// Number of series beyond twice those of the window at which the runner is replaced.
const MAX_SPARE_SERIES: usize = 64;

/// A pane without timestamps.
const NO_PANE: Pane = Pane { number: 0, first: i64::MAX, last: i64::MIN };

/// See the module documentation.
pub struct SlidingWindow {
    runner: SampleRunner,
    detect_level: bool,
    grid: Grid,
    step: u32,
    /// Pane of the last sample.
    pane: Pane,
    series: Vec<(Labels, Box<dyn SeriesPanes>)>,
    indexes: HashMap<Labels, usize>,
    /// Index in `series` for each series number of the runner, as far as it is known.
    index_by_number: Vec<Option<usize>>,
    /// Memory of `series` in bytes.
    memory: usize,
}

impl SlidingWindow {
    /// Creates an empty window at one of `steps`, which must be several. With `detect_level`,
    /// entries without `detected_level` get one.
    #[must_use]
    pub fn new(query: &Arc<SampleQuery>, steps: Steps, step: u32, detect_level: bool) -> Self {
        Self {
            runner: query.runner(detect_level),
            detect_level,
            grid: query.grid(steps),
            step,
            pane: NO_PANE,
            series: Vec::new(),
            indexes: HashMap::new(),
            index_by_number: Vec::new(),
            memory: 0,
        }
    }

    /// Returns the query.
    #[must_use]
    pub fn query(&self) -> &Arc<SampleQuery> {
        self.runner.query()
    }

    /// Returns the current step.
    #[must_use]
    pub fn step(&self) -> u32 {
        self.step
    }

    /// Returns the earliest and the latest timestamp in the window, or `None` if its range is 0.
    #[must_use]
    pub fn span(&self) -> Option<(Timestamp, Timestamp)> {
        self.grid.span(self.step).map(|(first, last)| (Timestamp(first), Timestamp(last)))
    }

    /// Returns a grid that starts with the current step, and has as many steps as a query may.
    #[must_use]
    pub fn grid_from_here(&self) -> Grid {
        let steps = self.grid.steps();
        self.query().grid(Steps { start: steps.time(self.step), count: MAX_STEPS, ..steps })
    }

    /// Same as [`SampleRunner::set_stream`]. Must be called again after any method but
    /// [`SlidingWindow::sample`] and [`SlidingWindow::add`].
    pub fn set_stream(&mut self, stream: &Labels) {
        self.runner.set_stream(stream);
    }

    /// Same as [`SampleRunner::run`]. The sample is not added yet.
    #[inline]
    pub fn sample(&mut self, time: Timestamp, line: &[u8], metadata: &[(&str, &str)]) -> Option<(SeriesNumber, f64)> {
        self.runner.run(time, line, metadata)
    }

    /// Same as [`SampleRunner::labels`].
    #[must_use]
    pub fn labels(&self, number: SeriesNumber) -> Option<&Labels> {
        self.runner.labels(number)
    }

    /// Adds the last sample. Returns false if neither this window nor a later one contains it.
    pub fn add(&mut self, (number, value): (SeriesNumber, f64), key: SampleKey) -> bool {
        if !self.pane.contains(key.timestamp) {
            let first = self.grid.window(self.step).start;
            let Some(pane) = self.grid.pane(key.timestamp).filter(|pane| pane.number >= first) else { return false };
            self.pane = pane;
        }

        let Some(index) = self.index_of_number(number) else { return false };
        let pane = self.pane.number;
        self.change(index, |panes| panes.add(pane, value, key));
        true
    }

    /// Adds partial aggregates for the [`SlidingWindow::grid_from_here`] of a step, which may have
    /// passed.
    pub fn merge(&mut self, step: u32, series: Vec<(Labels, Column)>) {
        let shift = self.grid.window(step).start - self.grid.window(0).start;
        let first = self.grid.window(self.step).start;

        for (labels, column) in series {
            let index = self.index_of(labels);
            self.change(index, |panes| panes.merge(column, shift, first));
        }
    }

    /// Moves the window to a later step. Does nothing for any other step.
    pub fn advance(&mut self, step: u32) {
        if step <= self.step {
            return;
        }
        self.step = step;
        self.pane = NO_PANE;

        let first = self.grid.window(step).start;
        let len = self.series.len();
        self.series.retain_mut(|(_, panes)| panes.forget_before(first));
        self.memory = self.series.iter().map(|(labels, panes)| memory_of_labels(labels) + panes.memory()).sum();

        if self.series.len() < len {
            self.series.shrink_to(2 * self.series.len());
            self.indexes = self.series.iter().enumerate().map(|(index, (labels, _))| (labels.clone(), index)).collect();
            self.index_by_number.clear();
        }
        if self.runner.series_count() as usize > 2 * self.series.len() + MAX_SPARE_SERIES {
            self.clear_caches();
        }
    }

    /// Forgets the streams and series that lines have had. The samples stay.
    pub fn clear_caches(&mut self) {
        self.runner = self.query().runner(self.detect_level);
        self.index_by_number = Vec::new();
    }

    /// Returns the series at the current step, each with one value.
    ///
    /// # Errors
    /// Counted lines have an error.
    pub fn series(&mut self) -> Result<Vec<Series>, PipelineError> {
        let query = self.runner.query();
        let window = Window::new(query, &self.grid, self.step);
        let window_panes = self.grid.window(self.step);

        let found = self.series.iter_mut().filter_map(|(labels, panes)| {
            let before = panes.memory();
            let value = panes.value(window_panes.clone(), &window);
            self.memory = (self.memory + panes.memory()).saturating_sub(before);
            Some(Series::constant(labels.clone(), 1, value?))
        });
        finish_series(query, 1, found)
    }

    /// Estimates the memory in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.memory + self.runner.memory()
    }

    fn change(&mut self, index: usize, change: impl FnOnce(&mut dyn SeriesPanes)) {
        let Some((_, panes)) = self.series.get_mut(index) else { return };
        let before = panes.memory();
        change(panes.as_mut());
        self.memory = (self.memory + panes.memory()).saturating_sub(before);
    }

    fn index_of_number(&mut self, number: SeriesNumber) -> Option<usize> {
        let slot = number as usize;
        if let Some(Some(index)) = self.index_by_number.get(slot) {
            return Some(*index);
        }

        let index = self.index_of(self.runner.labels(number)?.clone());
        if self.index_by_number.len() <= slot {
            self.index_by_number.resize(slot + 1, None);
        }
        self.index_by_number[slot] = Some(index);
        Some(index)
    }

    /// Returns the index of a series, which is created if necessary.
    fn index_of(&mut self, labels: Labels) -> usize {
        *self.indexes.entry(labels).or_insert_with_key(|labels| {
            let panes = panes_like(&self.runner.query().column());
            self.memory += memory_of_labels(labels) + panes.memory();
            self.series.push((labels.clone(), panes));
            self.series.len() - 1
        })
    }
}
