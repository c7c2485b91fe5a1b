//! Counts over time as one row of bars.

use anstyle::AnsiColor;
use tailwater_model::format::capture::number;

use super::level_style;
use super::row::{DIM, PLAIN, Row, coloured};
use crate::line::{LEVELS, WARN};
use crate::log::Log;
use crate::source::{Counts, Steps, add_counts, errors_of, rise_of, step_end};

const MAX_BARS: usize = 120;
const LEGEND_CELLS: usize = 38;

/// Bars of equal lengths of time.
pub(crate) struct Chart {
    start: i64,
    pub(crate) length: i64,
    pub(crate) bars: Vec<Counts>,
}

impl Chart {
    pub(super) fn new(steps: &Steps, (start, end): (i64, i64), step: i64, most: usize) -> Self {
        let start = start.div_euclid(step) * step;
        let count = (step_end(end - 1, step).saturating_sub(start) / step).max(1) as usize;
        let merged = count.div_ceil(most.max(1));
        let mut chart = Self {
            start,
            length: step.saturating_mul(merged as i64),
            bars: vec![Counts::default(); count.div_ceil(merged)],
        };
        for (time, counts) in steps {
            let bar = chart.bar_of(*time);
            add_counts(&mut chart.bars[bar], counts);
        }
        chart
    }

    /// Only whole bars, because a part of one would look like a drop.
    pub(super) fn of_whole_bars(steps: &Steps, (start, end): (i64, i64), step: i64, most: usize) -> Self {
        let last = step_end(end, step) - step;
        let count = ((last - step_end(start, step)) / step).max(1);
        let per_bar = (count as u64).div_ceil(most as u64) as i64;
        let first = last - (count - count % per_bar - 1) * step;
        Self::new(
            &steps.range(first..=last).map(|(time, counts)| (*time, *counts)).collect(),
            (first - 1, last),
            step,
            most,
        )
    }

    /// It ends with the newest line, so that it stands still while nothing arrives.
    pub(crate) fn of(log: &Log, width: usize) -> Self {
        let end = log.steps.keys().next_back().map_or(log.counted_until, |newest| log.counted_until.max(*newest));
        Self::new(
            &log.steps,
            (log.start, end),
            log.step,
            width.saturating_sub(LEGEND_CELLS).max(width / 2).min(MAX_BARS),
        )
    }

    /// The bar of the chosen line, else where errors begin to rise, else the last one with lines.
    pub(crate) fn first_choice(&self, log: &Log) -> usize {
        let end = log.steps.keys().next_back().copied().unwrap_or(log.counted_until);
        let chosen = log.hold.and_then(|hold| hold.cursor).map(|(time, _)| time);
        self.bar_of(chosen.or(rise_of(&log.steps, (log.start, end), log.step)).unwrap_or(end))
    }

    /// The bar of the step that ends at this time.
    fn bar_of(&self, time: i64) -> usize {
        ((time.saturating_sub(self.start).saturating_sub(1) / self.length).max(0) as usize).min(self.bars.len() - 1)
    }

    pub(crate) fn start_of(&self, bar: usize) -> i64 {
        self.start.saturating_add(self.length.saturating_mul(bar as i64))
    }

    /// Errors have a scale of their own, so that a few stay visible among many lines.
    pub(super) fn row(&self, value: impl Fn(&Counts) -> u64, is_chosen: impl Fn(usize) -> bool) -> Row {
        let [highest, most_errors] =
            [&value as &dyn Fn(&Counts) -> u64, &errors_of].map(|of| self.bars.iter().map(of).max().unwrap_or(0));
        self.bars.iter().enumerate().fold(Row::default(), |row, (bar, counts)| {
            let style = match errors_of(counts) {
                0 if counts[WARN] * 10 > counts.iter().sum() => coloured(AnsiColor::Yellow),
                0 => DIM,
                errors if errors * 3 > most_errors => coloured(AnsiColor::Red),
                _ => PLAIN,
            };
            row.with_bar(value(counts), highest, if is_chosen(bar) { PLAIN.invert() } else { style })
        })
    }
}

/// The levels that occur, as far as they fit.
pub(super) fn legend(total: &Counts, cells: usize) -> Row {
    let mut row = Row::default();
    for (rank, lines) in total.iter().enumerate().filter(|(_, lines)| **lines > 0) {
        let item = Row::of(if row.width() == 0 { "" } else { "  " }, PLAIN)
            .with(LEVELS[rank], level_style(rank))
            .with(&format!(" {}", number(*lines)), PLAIN);
        if row.width() + item.width() > cells {
            break;
        }
        row = row.then(item);
    }
    row
}

/// `brush` has the start times of two bars.
pub(super) fn histogram(log: &Log, brush: Option<(i64, i64)>, width: usize) -> Row {
    let chart = Chart::of(log, width);
    let is_chosen =
        |bar| brush.is_some_and(|(a, b)| chart.start_of(bar + 1) > a.min(b) && chart.start_of(bar) <= a.max(b));
    let bars = chart.row(|counts| counts.iter().sum(), is_chosen);
    let legend = legend(&log.total, width.saturating_sub(bars.width() + 2));
    bars.beside(legend, width)
}
