//! Counts over time as one row of bars.

use std::time::Duration;

use anstyle::AnsiColor;
use tailwater_explore::counts::{Counts, Steps, add_counts, errors_of, lines_of};
use tailwater_explore::rise::rise_of;
use tailwater_explore::steps::{NANOSECOND, TimeRange, multiple, round_down, step_end, whole_steps};
use tailwater_filter::ranks::{LEVELS, UNKNOWN, WARN};
use tailwater_model::Timestamp;
use tailwater_model::format::capture::number;

use super::LEVEL_STYLES;
use super::row::{DIM, PLAIN, REVERSE, Row, coloured};
use crate::log::Log;
use crate::window::Side;

const MAX_BARS: usize = 120;
const LEGEND_CELLS: usize = 38;

/// A choice of bars, by the start times of those at its ends.
#[derive(Clone, Copy)]
pub(crate) struct Brush {
    pub(crate) fixed: Timestamp,
    pub(crate) moving: Timestamp,
}

impl Brush {
    pub(crate) fn at(bar_start: Timestamp) -> Self {
        Self { fixed: bar_start, moving: bar_start }
    }

    fn first(self) -> Timestamp {
        self.fixed.min(self.moving)
    }

    fn last(self) -> Timestamp {
        self.fixed.max(self.moving)
    }
}

/// Bars of equal lengths of time. There is at least one.
pub(crate) struct Chart {
    start: Timestamp,
    bar_length: Duration,
    bars: Vec<Counts>,
}

impl Chart {
    pub(super) fn new(steps: &Steps, range: TimeRange, step: Duration, max_bars: usize) -> Self {
        let start = round_down(range.start, step);
        let step_count = whole_steps(step_end(range.last(), step).since(start), step).max(1);
        let steps_per_bar = step_count.div_ceil(max_bars.max(1) as u64);
        let bars = vec![Counts::default(); step_count.div_ceil(steps_per_bar) as usize];

        let mut chart = Self { start, bar_length: multiple(step, steps_per_bar), bars };
        for (time, counts) in steps {
            let bar = chart.bar_of(*time);
            add_counts(&mut chart.bars[bar], counts);
        }
        chart
    }

    /// Leaves out incomplete bars at both ends, because they would look like a drop.
    pub(super) fn of_whole_bars(steps: &Steps, range: TimeRange, step: Duration, max_bars: usize) -> Self {
        let last = step_end(range.end, step).saturating_sub(step);
        let step_count = whole_steps(last.since(step_end(range.start, step)), step).max(1);
        let steps_per_bar = step_count.div_ceil(max_bars as u64);
        let shown_count = step_count - step_count % steps_per_bar;
        let first = last.saturating_sub(multiple(step, shown_count - 1));

        let shown = steps.range(first..=last).map(|(time, counts)| (*time, *counts)).collect();
        Self::new(&shown, TimeRange::new(first.saturating_sub(NANOSECOND), last), step, max_bars)
    }

    /// Returns the histogram of a view. It ends with the newest line, so that it stands still while
    /// nothing arrives.
    pub(crate) fn of(log: &Log, width: usize) -> Self {
        let statistics = &log.statistics;
        let mut range = log.counted_range();
        if let Some(newest) = statistics.newest_step() {
            range.end = range.end.max(newest);
        }

        let max_bars = width.saturating_sub(LEGEND_CELLS).max(width / 2).min(MAX_BARS);
        Self::new(&statistics.steps, range, statistics.step, max_bars)
    }

    /// Returns the start of the bar that has the chosen line, or else the rise of errors, or else
    /// the newest line.
    pub(crate) fn first_choice(&self, log: &Log) -> Timestamp {
        let statistics = &log.statistics;
        let end = statistics.newest_step().unwrap_or(statistics.counted_until);
        let chosen = log.viewport.cursor().map(|place| place.time);
        let range = TimeRange::new(log.start, end.saturating_add(NANOSECOND));
        let rise =
            || Some(rise_of(&statistics.steps, range, statistics.step, 0)?.begin.saturating_add(statistics.step));

        self.start_of(self.bar_of(chosen.or_else(rise).unwrap_or(end)))
    }

    /// Returns the start of the bar beside the one with this start, within the chart.
    pub(crate) fn neighbour(&self, bar_start: Timestamp, side: Side) -> Timestamp {
        let start = match side {
            Side::Older => bar_start.saturating_sub(self.bar_length),
            Side::Newer => bar_start.saturating_add(self.bar_length),
        };
        start.clamp(self.start, self.start_of(self.bars.len() - 1))
    }

    pub(crate) fn range_of(&self, brush: Brush) -> TimeRange {
        TimeRange::new(brush.first(), brush.last().saturating_add(self.bar_length))
    }

    /// Returns the bar of the step that ends at this time.
    fn bar_of(&self, time: Timestamp) -> usize {
        let offset = time.saturating_sub(NANOSECOND).since(self.start);
        (whole_steps(offset, self.bar_length) as usize).min(self.bars.len() - 1)
    }

    fn start_of(&self, bar: usize) -> Timestamp {
        self.start.saturating_add(multiple(self.bar_length, bar as u64))
    }

    /// Draws the bars with `value` as their height. The colour of errors has a scale of its own, so
    /// that a few stay visible among many lines.
    pub(super) fn row(&self, value: fn(&Counts) -> u64, brush: Option<Brush>) -> Row {
        let highest = self.bars.iter().map(value).max().unwrap_or(0);
        let most_errors = self.bars.iter().map(errors_of).max().unwrap_or(0);

        let mut row = Row::default();
        for (bar, counts) in self.bars.iter().enumerate() {
            let is_chosen =
                brush.is_some_and(|brush| self.start_of(bar + 1) > brush.first() && self.start_of(bar) <= brush.last());
            let style = match errors_of(counts) {
                _ if is_chosen => REVERSE,
                0 if counts[WARN] * 10 > lines_of(counts) => coloured(AnsiColor::Yellow),
                0 => DIM,
                errors if errors * 3 > most_errors => coloured(AnsiColor::Red),
                _ => PLAIN,
            };
            row = row.with_bar(value(counts), highest, style);
        }
        row
    }
}

/// Lists the levels that occur, as far as they fit.
pub(super) fn legend(total: &Counts, cells: usize) -> Row {
    let mut row = Row::default();
    for (rank, lines) in total.iter().enumerate().filter(|(_, lines)| **lines > 0) {
        let gap = if row.width() == 0 { "" } else { "  " };
        let name = if rank == UNKNOWN { "no level" } else { LEVELS[rank].name() };
        let item = Row::of(gap, PLAIN).with(name, LEVEL_STYLES[rank]).with(&format!(" {}", number(*lines)), PLAIN);

        if row.width() + item.width() > cells {
            break;
        }
        row = row.then(item);
    }
    row
}

pub(super) fn histogram(log: &Log, brush: Option<Brush>, width: usize) -> Row {
    let bars = Chart::of(log, width).row(lines_of, brush);
    let legend = legend(&log.statistics.total, width.saturating_sub(bars.width() + 2));
    bars.beside(legend, width)
}
