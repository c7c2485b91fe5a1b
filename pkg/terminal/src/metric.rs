//! Series of a metric query for people: rounded values, and curves in one row.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use tailwater_client::response::{MetricSample, MetricSeries};
use tailwater_explore::comparison::Span;
use tailwater_explore::grid::{Grid, value_of};
use tailwater_model::LabelSet;
use tailwater_model::format::format_number;

use crate::table::{Align, TextTable};

/// The signs of a curve, lowest first.
pub const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
/// Their replacements where the locale is not UTF-8.
pub const ASCII_BARS: [char; 8] = ['.', '.', ':', '-', '=', '+', '*', '#'];
/// The headings of [`Curve::figures`].
pub const FIGURES: [&str; 4] = ["last", "min", "avg", "max"];

/// Up to this many labels, a table also has columns for those that all series share.
const FEW_LABELS: usize = 2;

/// The value of a series in one step.
#[derive(Clone, Copy, Debug)]
struct Point {
    index: usize,
    value: f64,
}

/// A series on its grid.
#[derive(Clone, Debug)]
pub struct Curve {
    /// The labels of the series.
    pub labels: LabelSet,
    points: Vec<Point>,
    steps: usize,
}

impl Curve {
    /// Returns the curves of a result, that with the highest peak first.
    pub fn ranked(all: Vec<MetricSeries>, grid: Grid) -> Vec<Self> {
        let point = |sample: &MetricSample| Point { index: grid.index_of(sample), value: value_of(sample) };
        let curve = |series: MetricSeries| Self {
            points: series.samples.iter().map(point).collect(),
            labels: series.labels,
            steps: grid.steps(),
        };

        let mut curves: Vec<_> = all.into_iter().map(curve).collect();
        let peak = |curve: &Self| curve.values().fold(f64::NEG_INFINITY, f64::max);
        curves.sort_by(|a, b| peak(b).total_cmp(&peak(a)));
        curves
    }

    fn values(&self) -> impl Iterator<Item = f64> + '_ {
        self.points.iter().map(|point| point.value).filter(|value| !value.is_nan())
    }

    /// Returns the rounded values for [`FIGURES`]. Steps without a value count in none of them.
    pub fn figures(&self) -> [String; FIGURES.len()] {
        let last = self.points.last().filter(|point| point.index + 1 == self.steps).map(|point| point.value);
        let average = self.values().reduce(|a, b| a + b).map(|sum| sum / self.values().count() as f64);

        let figures = [last, self.values().reduce(f64::min), average, self.values().reduce(f64::max)];
        figures.map(|figure| figure.map_or_else(|| "-".to_owned(), format_value))
    }

    /// Returns the ends of the vertical axis, which includes 0.
    pub fn scale(&self) -> Range<f64> {
        let finite = || self.values().filter(|value| value.is_finite());
        finite().fold(0.0, f64::min)..finite().fold(0.0, f64::max)
    }

    /// Returns a height from 1 to `levels` for each of `cells` cells, or 0 for one without a value.
    /// A cell with several steps shows the highest, so that no peak is hidden.
    pub fn heights(&self, cells: usize, levels: usize) -> Vec<usize> {
        let Range { start: lowest, end: highest } = self.scale();
        let first_cell = |index: usize| (index as u128 * cells as u128 / self.steps as u128) as usize;

        let mut heights = vec![0; cells];
        for point in self.points.iter().filter(|point| !point.value.is_nan()) {
            let share = (point.value - lowest) / (highest - lowest);
            let height = ((share * levels as f64).ceil() as usize).clamp(1, levels.max(1));

            let first = first_cell(point.index);
            let count = (first_cell(point.index + 1) - first).max(1);
            for cell in heights.iter_mut().skip(first).take(count) {
                *cell = height.max(*cell);
            }
        }
        heights
    }

    /// Draws the curve in one row, on a scale of its own.
    pub fn sparkline(&self, cells: usize, bars: &[char; BARS.len()]) -> String {
        let sign = |height: usize| height.checked_sub(1).map_or(' ', |index| bars[index]);
        self.heights(cells, bars.len()).into_iter().map(sign).collect()
    }
}

/// The labels of the series in a table.
pub struct LabelColumns {
    /// The names that get a column.
    pub names: Vec<String>,
    /// The other labels, which all series share.
    pub common: LabelSet,
}

impl LabelColumns {
    /// Gives a column to each label that tells series apart.
    pub fn of(all: &[&LabelSet]) -> Self {
        let names: BTreeSet<_> = all.iter().flat_map(|labels| labels.pairs()).map(|pair| &*pair.name).collect();

        let mut common = all.first().map(|labels| labels.pairs().to_vec()).unwrap_or_default();
        common
            .retain(|pair| names.len() > FEW_LABELS && all.iter().all(|own| own.get(&pair.name) == Some(&*pair.value)));
        let common = LabelSet::from_pairs(common);

        let names = names.into_iter().filter(|name| common.get(name).is_none());
        Self { names: names.map(str::to_owned).collect(), common }
    }

    /// Returns a table of the labels and then of the figures that `headings` name.
    pub fn table<'a>(&self, headings: &[&str], rows: impl Iterator<Item = (&'a LabelSet, Vec<String>)>) -> TextTable {
        let labels = self.names.iter().map(|name| (name.as_str(), Align::Left));
        let columns: Vec<_> = labels.chain(headings.iter().map(|heading| (*heading, Align::Right))).collect();

        let mut table = TextTable::new(&columns);
        for (labels, figures) in rows {
            let values = self.names.iter().map(|name| labels.get(name).unwrap_or("-").to_owned());
            table.push_row(values.chain(figures).collect());
        }
        table
    }
}

/// Rounds to three significant digits, but keeps all digits before the point.
pub fn format_value(value: f64) -> String {
    let size = value.abs();
    let sign = if value < 0.0 { "-" } else { "" };

    if value.is_nan() {
        "NaN".to_owned()
    } else if value.is_infinite() {
        format!("{}Inf", if value < 0.0 { '-' } else { '+' })
    } else if size >= 1e15 || (size > 0.0 && size < 1e-4) {
        format!("{value:.2e}")
    } else if size >= 100.0 || size.fract() == 0.0 {
        format!("{sign}{}", format_number(size.round() as u64))
    } else {
        let decimals = (2.0 - size.log10().floor()) as usize;
        format!("{value:.decimals$}").trim_end_matches('0').trim_end_matches('.').to_owned()
    }
}

/// Formats a number of lines in a span of a comparison as a rate.
pub fn format_per_minute(lines: u64, span: &Span) -> String {
    let rate = lines as f64 * 60.0 / span.seconds;
    match rate {
        _ if lines == 0 => "0".to_owned(),
        ..0.1 => "<0.1".to_owned(),
        _ => format_value((rate * 10.0).round() / 10.0),
    }
}

/// Formats a part in whole percent. Only none is `0 %`, and only all is `100 %`.
pub fn format_share(part: u64, whole: u64) -> String {
    let percent = part as f64 * 100.0 / whole.max(1) as f64;
    match percent {
        _ if part == 0 || part >= whole => format!("{percent:.0} %"),
        ..0.1 => "<0.1 %".to_owned(),
        ..9.95 => format!("{percent:.1} %"),
        99.5.. => ">99 %".to_owned(),
        _ => format!("{percent:.0} %"),
    }
}

/// Formats a length as flags take it: `30s`, `1h30m`.
pub fn format_length(length: Duration) -> String {
    format!("{:#}", jiff::SignedDuration::try_from(length).unwrap_or(jiff::SignedDuration::MAX)).replace(' ', "")
}

#[cfg(test)]
mod tests {
    use tailwater_model::Timestamp;

    use super::*;

    const SECOND: i64 = 1_000_000_000;

    fn curve(values: &[(u8, &str)]) -> Curve {
        let grid = Grid { start: Timestamp(0), end: Timestamp(7 * SECOND), step: Duration::from_secs(1) };
        let sample =
            |(second, value): &(u8, &str)| MetricSample { seconds: f64::from(*second), value: (*value).into() };
        let series = MetricSeries { labels: LabelSet::default(), samples: values.iter().map(sample).collect() };
        Curve::ranked(vec![series], grid).remove(0)
    }

    #[test]
    fn values_are_rounded() {
        let values =
            [0.037_169_999_999_999_995, 57.0, 99.99, 1.5, -12.345, 1_234_567.8, 0.0, 2e-7, 3e20, f64::INFINITY];
        let texts = ["0.0372", "57", "100", "1.5", "-12.3", "1,234,568", "0", "2.00e-7", "3.00e20", "+Inf"];
        assert_eq!(values.map(format_value), texts);
    }

    #[test]
    fn shares_are_never_rounded_to_none_or_all() {
        let shares = [0, 1, 35, 5800, 9999, 10_000].map(|part| format_share(part, 10_000));
        assert_eq!(shares, ["0 %", "<0.1 %", "0.3 %", "58 %", ">99 %", "100 %"]);
    }

    #[test]
    fn curves_show_gaps_and_keep_peaks() {
        let curve = curve(&[(0, "1"), (1, "8"), (4, "0"), (5, "NaN"), (6, "3")]);

        assert_eq!(curve.sparkline(8, &BARS), "▁█  ▁ ▃ ");
        assert_eq!(curve.sparkline(4, &BARS), "█ ▁▃");
        assert_eq!(curve.sparkline(16, &BARS), "▁▁██    ▁▁  ▃▃  ");
        assert_eq!(curve.figures(), ["-", "0", "3", "8"]);
    }
}
