//! `inspect`: sizes, labels and a timeline, from the index.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use tailwater_golang::duration::format_go;
use tailwater_model::format::capture::{count, duration, number, size};

use crate::format::index::{IndexEntry, LABEL_MEMORY_BYTES, Summary};
use crate::format::metadata::Metadata;
use crate::format::names::INDEX;
use crate::format::time::{DAY, HOUR, MINUTE, Period, Time, or_zero};
use crate::read::losses::Losses;
use crate::read::writer::UNKNOWN_WRITER;
use crate::text::{self, excerpt, percent};
use crate::{Capture, Error};

const MAX_BUCKETS: i64 = 3000;
const MARKS_PER_ROW: usize = 30;
const MAX_SHOWN_VALUES: usize = 20;
const MARKS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// The result of `inspect`.
#[derive(Debug, Serialize)]
pub struct Inspection {
    dir: String,
    metadata: Metadata,
    files: usize,
    total_lines: u64,
    total_bytes: u64,
    disk_size: u64,
    #[serde(serialize_with = "or_zero")]
    data_from: Option<Time>,
    #[serde(serialize_with = "or_zero")]
    data_to: Option<Time>,
    lines_per_sec: f64,
    bucket_width: String,
    labels: BTreeMap<String, Vec<LabelValue>>,
    /// Labels with too many values for the index of some file.
    uncounted_labels: Vec<String>,
    timeline: Vec<Bucket>,
    active: bool,
    #[serde(flatten)]
    losses: Losses,
    #[serde(skip)]
    period: Period,
    /// The nanoseconds of a bucket.
    #[serde(skip)]
    width: i64,
}

#[derive(Debug, Serialize)]
struct LabelValue {
    value: String,
    lines: u64,
    bytes: u64,
}

#[derive(Debug, Serialize)]
struct Bucket {
    time: Time,
    lines: u64,
}

impl Capture {
    /// Summarizes the capture. With `verifies` all files are read.
    ///
    /// # Errors
    /// A file may not be read.
    pub fn inspect(&self, verifies: bool) -> Result<Inspection, Error> {
        let summaries = self.summaries(verifies)?;
        let total = self.total()?;
        let period = self.run_period()?;

        let mut labels = BTreeMap::new();
        let mut uncounted_labels = Vec::new();
        for (name, sums) in sum_labels(summaries) {
            if sums.is_none() {
                uncounted_labels.push(name.to_owned());
            }

            let mut values = Vec::new();
            for (value, sum) in sums.into_iter().flatten() {
                values.push(LabelValue { value: value.to_owned(), lines: sum.lines, bytes: sum.bytes as u64 });
            }
            values.sort_by_key(|value| std::cmp::Reverse(value.lines));
            labels.insert(name.to_owned(), values);
        }

        let width = match total.period.duration().as_nanos() as i64 {
            length if length < 2 * HOUR => MINUTE,
            length if length < 12 * HOUR => 5 * MINUTE,
            length if length < 3 * DAY => 15 * MINUTE,
            length if length < 7 * DAY => HOUR,
            length if length < MAX_BUCKETS * 4 * HOUR => 4 * HOUR,
            length => (length / DAY / MARKS_PER_ROW as i64 / 10 + 1) * DAY,
        };
        let start = total.period.first().map(|first| self.local(first.nanos).floor(width));

        // The period is that of the last run, and so are the totals of the metadata.
        let run_lines = if self.metadata.total_lines > 0 { self.metadata.total_lines } else { total.lines };
        Ok(Inspection {
            dir: self.shown.clone(),
            metadata: self.metadata.clone(),
            files: self.files.len(),
            total_lines: total.lines,
            total_bytes: total.bytes,
            disk_size: self.stored_bytes(),
            data_from: total.period.first(),
            data_to: total.period.last(),
            lines_per_sec: period.rate(run_lines),
            bucket_width: format_go(width),
            labels,
            uncounted_labels,
            timeline: start.map(|start| timeline(summaries, start, width)).unwrap_or_default(),
            active: self.is_live,
            losses: self.losses(),
            period,
            width,
        })
    }

    /// Writes the index again from the data. Files that are gone or damaged keep their entries, so
    /// that their lines stay known as missing.
    ///
    /// # Errors
    /// The capture is being written, or the index cannot be written.
    pub fn write_index(&self) -> Result<(), Error> {
        let path = self.folder.join(INDEX);
        if self.has_unknown_writer {
            return Err(Error::usage(format!("{}: {UNKNOWN_WRITER}, so its index stays", self.shown)));
        }
        if self.is_live || !std::path::Path::new(&self.shown).is_dir() {
            return Err(Error::usage(format!("{} is a snapshot or is being written, so its index stays", self.shown)));
        }

        let old = crate::format::read_text(&path, u64::MAX).unwrap_or_default();
        let mut text = Vec::new();
        for line in old.split(['\n', '\r']) {
            let mut label_memory = LABEL_MEMORY_BYTES;
            if IndexEntry::parse(line.as_bytes(), &mut label_memory).is_some() {
                text.extend_from_slice(line.as_bytes());
                text.push(b'\n');
            }
        }

        let unindexed = self.files.iter().zip(self.summaries(false)?).filter(|(file, _)| file.index.is_none());
        let new = unindexed.filter_map(|(file, summary)| summary.index_entry(file.name.clone(), file.stored_bytes));
        text.extend(new.flat_map(|entry| entry.encode()));

        crate::format::replace_file(&path, &text, 0o640).map_err(Error::at(&path))
    }
}

/// The share of one label value in a capture.
#[derive(Default)]
struct ValueSum {
    lines: u64,
    /// An estimate from the mean line of each file.
    bytes: f64,
}

/// Sums the values of each label. A label is `None` if a file has too many of its values.
fn sum_labels(summaries: &[Summary]) -> BTreeMap<&str, Option<BTreeMap<&str, ValueSum>>> {
    let lacks_labels = summaries.iter().any(|summary| summary.lacks_labels);

    let mut labels = BTreeMap::new();
    for summary in summaries {
        for (name, values) in &summary.labels {
            let sums = labels.entry(name.as_str()).or_insert_with(|| Some(BTreeMap::<_, ValueSum>::new()));
            if values.is_empty() || lacks_labels {
                *sums = None;
            }
            let Some(sums) = sums else { continue };

            for (value, lines) in values {
                let sum = sums.entry(value.as_str()).or_default();
                sum.lines = sum.lines.saturating_add(*lines);
                sum.bytes += summary.bytes as f64 * *lines as f64 / summary.lines.max(1) as f64;
            }
        }
    }
    labels
}

/// Spreads the lines of each file evenly over its period.
fn timeline(summaries: &[Summary], start: Time, width: i64) -> Vec<Bucket> {
    let bucket_of = |time: Time| (time.nanos.abs_diff(start.nanos) / width as u64) as usize;
    let mut lines = Vec::<u64>::new();
    for summary in summaries {
        let Some((from, to)) = summary.period.0 else { continue };
        let first = bucket_of(from.min(to));
        let last = bucket_of(to.max(from));
        lines.resize(lines.len().max(last + 1), 0);

        let up_to = |buckets: usize| (u128::from(summary.lines) * buckets as u128 / (last - first + 1) as u128) as u64;
        for (done, lines) in lines[first..=last].iter_mut().enumerate() {
            *lines = lines.saturating_add(up_to(done + 1) - up_to(done));
        }
    }

    let times = std::iter::successors(Some(start), |time| Some(time.at(time.nanos.saturating_add(width))));
    times.zip(lines).map(|(time, lines)| Bucket { time, lines }).collect()
}

/// `2026-12-18 04:24:14 — 04:24:15`
pub(crate) fn period_text(from: Time, to: Time) -> String {
    let start = from.date_time();
    let end = from.at(to.nanos).date_time();

    let is_same_day = start[..10] == end[..10];
    let end = if is_same_day { &end[11..] } else { &end };
    format!("{start} — {end}{}", from.zone_suffix())
}

impl fmt::Display for Inspection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Capture: {}{}", self.dir, if self.active { " (active)" } else { "" })?;
        writeln!(f, "Format:  {} (v{})", self.metadata.format, self.metadata.version)?;
        if let Some((from, to)) = self.period.0 {
            writeln!(f, "Period:  {} ({})", period_text(from, to), duration(self.period.duration()))?;
            let is_near = |a: Time, b: Time| a.nanos.abs_diff(b.nanos) < MINUTE as u64;
            if let Some((first, last)) = self.data_from.zip(self.data_to)
                && (!is_near(first, from) || !is_near(last, to))
            {
                writeln!(f, "Entries: {}", period_text(from.at(first.nanos), last))?;
            }
        }
        if let Some(query) = &self.metadata.query {
            writeln!(f, "Query:   {}", text::printable(query))?;
        }

        writeln!(f, "Size:    {} ({})", size(self.disk_size), count(self.files as u64, "file"))?;
        writeln!(f, "Data:    {} (uncompressed)", size(self.total_bytes))?;
        writeln!(f, "Lines:   {}", number(self.total_lines))?;
        if self.losses.missing_lines > 0 {
            writeln!(f, "Missing: {}", number(self.losses.missing_lines))?;
        }

        let run = match self.metadata.total_lines {
            lines if lines == 0 || lines == self.total_lines => String::new(),
            lines => format!(" (the period is that of the last run, which wrote {})", count(lines, "line")),
        };
        match self.lines_per_sec {
            0.0 => {}
            rate @ ..10.0 => writeln!(f, "Rate:    ~{rate:.1} lines/sec{run}")?,
            rate => writeln!(f, "Rate:    ~{} lines/sec{run}", number(rate.round() as u64))?,
        }

        if let Some(redaction) = &self.metadata.redaction {
            writeln!(f, "Redact:  {}", text::printable(&redaction.patterns.join(", ")))?;
        }

        self.write_labels(f)?;
        self.write_timeline(f)
    }
}

impl Inspection {
    /// Writes `bucket_width` as logtap does, `1-min buckets` in place of `1m0s`.
    #[must_use]
    pub fn with_logtap_width(self) -> Self {
        Self { bucket_width: self.width_text(), ..self }
    }

    fn width_text(&self) -> String {
        let units = [(DAY, "day"), (HOUR, "hour"), (MINUTE, "min")];
        let (amount, unit) = units.into_iter().find(|(unit, _)| self.width >= *unit).unwrap_or((1, "ns"));
        format!("{}-{unit} buckets", self.width / amount)
    }

    fn write_labels(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.labels.is_empty() {
            writeln!(f, "\nLabels:")?;
        }

        let shown = || self.labels.values().flat_map(|values| values.iter().take(MAX_SHOWN_VALUES));
        let width = shown().map(|value| excerpt(&value.value, 60).chars().count()).fold(16, usize::max);
        let digits = shown().map(|value| number(value.lines).len()).fold(6, usize::max);

        for (name, values) in &self.labels {
            writeln!(f, "  {}:", excerpt(name, 200))?;
            for LabelValue { value, lines, bytes } in values.iter().take(MAX_SHOWN_VALUES) {
                let share = percent(*lines, self.total_lines);
                let unit = if *lines == 1 { "line " } else { "lines" };
                let value = excerpt(value, 60);
                writeln!(
                    f,
                    "    {value:width$} {:>digits$} {unit} {:>8}   ({share:.1}%)",
                    number(*lines),
                    size(*bytes)
                )?;
            }

            match values.len() {
                0 => writeln!(f, "    too many values for the index; triage counts them")?,
                1..=MAX_SHOWN_VALUES => {}
                all => {
                    let further = count((all - MAX_SHOWN_VALUES) as u64, "further value");
                    writeln!(f, "    and {further}; --json lists them")?;
                }
            }
        }
        Ok(())
    }

    fn write_timeline(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(highest) = self.timeline.iter().map(|bucket| bucket.lines).max() else { return Ok(()) };
        writeln!(f, "\nTimeline ({}):", self.width_text())?;

        let has_days = self.width.saturating_mul(self.timeline.len() as i64) > DAY;
        for row in self.timeline.chunks(MARKS_PER_ROW) {
            let mark = |bucket: &Bucket| match bucket.lines {
                0 => '·',
                lines => MARKS[((percent(lines, highest) * 0.08).ceil() as usize).clamp(1, MARKS.len()) - 1],
            };
            let marks: String = row.iter().map(mark).collect();
            let time = row[0].time.date_time();
            let time = if has_days { &time[..16] } else { &time[11..16] };
            writeln!(f, "  {time} {marks}")?;
        }
        Ok(())
    }
}
