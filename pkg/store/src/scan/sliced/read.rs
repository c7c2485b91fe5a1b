//! The two kinds of reads that are cut into slices, their partial results, and the sum of those.

use std::ops::Range;

use bytes::Bytes;
use tailwater_logql::Prefilter;
use tailwater_logql::ast::{LabelFormatValue, LineOp, LogExpr, Stage};
use tailwater_logql::metric::{Column, ColumnFull, Grid, MergedSeries, memory_of_labels};
use tailwater_logql::tally::{Tally, TallyBuilder};
use tailwater_model::{Labels, Seq, Timestamp};
use tailwater_visibility::View;
use tailwater_wire::log::{
    Direction, LogError, LogFuture, MatchedLine, SampledSeries, SamplesRequest, ScanStats, SelectRequest,
    SelectedLines, Slice, SliceScanner, add_warnings, memory_of_lines,
};

use super::Times;
use crate::scan::samples::samples_between;
use crate::scan::{Cancel, EntrySource, select};

/// Memory of a tally per byte of its encoding, roughly.
const TALLY_EXPANSION: usize = 4;

/// A request whose result is the sum of the results of its slices.
#[derive(Clone)]
pub(super) enum Read {
    Lines(SelectRequest),
    Samples(SamplesRequest),
}

/// The result of a read in a time range. It has lines, series or a tally.
#[derive(Debug, Default)]
pub(super) struct Part {
    pub(super) lines: Vec<(MatchedLine, Bytes)>,
    series: Vec<(Labels, Column)>,
    tally: Tally,
    pub(super) warnings: Vec<String>,
    pub(super) scanned: ScanStats,
}

impl Part {
    fn of_lines(SelectedLines { lines, warnings, has_outage: _, scanned }: SelectedLines) -> Self {
        Self { lines, warnings, scanned, ..Self::default() }
    }

    pub(super) fn of_samples(SampledSeries { series, tally, warnings, scanned, .. }: SampledSeries) -> Self {
        Self { series, tally, warnings, scanned, ..Self::default() }
    }

    pub(super) fn into_lines(self) -> SelectedLines {
        SelectedLines { lines: self.lines, warnings: self.warnings, has_outage: false, scanned: self.scanned }
    }

    pub(super) fn into_samples(self, response: &SampledSeries) -> SampledSeries {
        let Self { series, tally, warnings, scanned, .. } = self;
        SampledSeries { series, tally, warnings, scanned, ..*response }
    }

    /// Returns the memory in bytes.
    pub(super) fn memory(&self) -> usize {
        let series: usize = self.series.iter().map(|(labels, column)| memory_of_labels(labels) + column.memory()).sum();
        let tally = if self.tally.lines == 0 { 0 } else { self.tally.encode().len() * TALLY_EXPANSION };
        size_of::<Self>() + memory_of_lines(&self.lines) + series + tally
    }

    /// Returns a copy with only some panes, of which the first gets a new number.
    fn copy(&self, panes: &Range<u64>, number: u64) -> Self {
        let series = self.series.iter().filter_map(|(labels, column)| {
            let column = column.part(panes, number)?;
            Some((labels.clone(), column))
        });
        Self { lines: self.lines.clone(), series: series.collect(), tally: self.tally.clone(), ..Self::default() }
    }
}

impl Read {
    pub(super) fn view(&self) -> &View {
        match self {
            Self::Lines(request) => &request.view,
            Self::Samples(request) => &request.view,
        }
    }

    pub(super) fn prefilter(&self) -> &Prefilter {
        match self {
            Self::Lines(request) => request.query.prefilter(),
            Self::Samples(request) => request.query.prefilter(),
        }
    }

    pub(super) fn detects_level(&self) -> bool {
        match self {
            Self::Lines(request) => request.detect_level,
            Self::Samples(request) => request.detect_level,
        }
    }

    pub(super) fn max_bytes(&self) -> usize {
        match self {
            Self::Lines(request) => request.max_bytes,
            Self::Samples(request) => request.max_bytes,
        }
    }

    /// Returns the read with less memory, and with another limit of lines if one is given. A tally
    /// keeps its memory, which decides what it forgets.
    pub(super) fn within(&self, max_bytes: usize, limit: Option<usize>) -> Self {
        let max_bytes = max_bytes.min(self.max_bytes());
        match self {
            Self::Lines(request) => {
                Self::Lines(SelectRequest { max_bytes, limit: limit.unwrap_or(request.limit), ..request.clone() })
            }
            Self::Samples(request) if request.query.tally().is_some() => self.clone(),
            Self::Samples(request) => Self::Samples(SamplesRequest { max_bytes, ..request.clone() }),
        }
    }

    /// Returns the last batch of the own log that is read.
    pub(super) fn through(&self) -> Seq {
        match self {
            Self::Lines(request) => request.as_of,
            Self::Samples(request) => request.range.through,
        }
    }

    pub(super) fn times(&self) -> Times {
        match self {
            Self::Lines(request) => (request.start.nanos(), request.end.nanos().saturating_sub(1)),
            Self::Samples(request) => {
                request.grid.bounds().map_or((0, -1), |(first, last)| (first.max(request.from.nanos()), last))
            }
        }
    }

    /// Returns the order in which slices must be added, if it matters.
    pub(super) fn direction(&self) -> Option<Direction> {
        match self {
            Self::Lines(request) => Some(request.direction),
            Self::Samples(_) => None,
        }
    }

    /// Returns the grid, if the result has series with several steps.
    pub(super) fn stepped_grid(&self) -> Option<&Grid> {
        match self {
            Self::Samples(request) if request.query.tally().is_none() && request.grid.steps().count > 1 => {
                Some(&request.grid)
            }
            _ => None,
        }
    }

    /// Returns true if indexes and columns probably decide the lines, so that few are rebuilt.
    pub(super) fn is_light(&self) -> bool {
        let runs_on_columns = |stage: &Stage| match stage {
            Stage::Line(filter) if filter.op == LineOp::Re => !self.prefilter().literals.is_empty(),
            Stage::Line(filter) => matches!(filter.op, LineOp::Contains | LineOp::NotContains),
            Stage::LabelFormat(items) => items.iter().all(|item| matches!(item.value, LabelFormatValue::Rename(_))),
            Stage::Json(_) | Stage::Logfmt { .. } | Stage::Pattern(_) | Stage::DetectFields => true,
            Stage::Label(_) | Stage::Drop(_) | Stage::Keep(_) | Stage::Context(_) | Stage::New(_) => true,
            Stage::Related(_) | Stage::Partners(_) | Stage::Rank(_) | Stage::Picks(_) => true,
            Stage::Regexp(_)
            | Stage::Detect
            | Stage::DetectCause
            | Stage::DetectDuration
            | Stage::DetectOutcome
            | Stage::Unpack
            | Stage::LineFormat(_)
            | Stage::Decolorize => false,
        };
        let is_tally = matches!(self, Self::Samples(request) if request.query.tally().is_some());
        let is_opaque = self.view().restriction().is_some_and(|restriction| restriction.is_opaque());
        !is_tally && !is_opaque && self.expr().stages.iter().all(runs_on_columns)
    }

    pub(super) fn expr(&self) -> &LogExpr {
        match self {
            Self::Lines(request) => request.query.expr(),
            Self::Samples(request) => &request.query.aggregation().log,
        }
    }

    /// Returns false if a template of the query may read the clock.
    pub(super) fn is_repeatable(&self) -> bool {
        let text = match self {
            Self::Lines(request) => request.query.canonical(),
            Self::Samples(request) => request.query.canonical(),
        };
        let templates = text.split_once("{{").map_or("", |(_, rest)| rest);
        // The text is quoted, so the letter of an escape may precede the word.
        !templates.split(|c: char| !c.is_ascii_alphanumeric()).any(|word| word.ends_with("now"))
    }

    /// Returns all of the request that a result depends on, apart from times and positions.
    pub(super) fn identity(&self) -> Vec<u8> {
        let (numbers, query) = match self {
            Self::Lines(request) => {
                let kind = usize::from(request.direction == Direction::Backward);
                ([kind, usize::from(request.detect_level), request.limit], request.query.to_bytes())
            }
            Self::Samples(request) => {
                // The memory decides what a tally forgets.
                let memory = if request.query.tally().is_some() { request.max_bytes } else { 0 };
                ([2, usize::from(request.detect_level), memory], request.query.to_bytes())
            }
        };
        let tenant = self.view().tenant().as_str();
        let role = self.view().restriction().map(|restriction| restriction.fingerprint().0).unwrap_or_default();

        let mut bytes: Vec<u8> = numbers.into_iter().chain([tenant.len()]).flat_map(usize::to_le_bytes).collect();
        bytes.extend_from_slice(tenant.as_bytes());
        bytes.extend_from_slice(&role);
        bytes.extend_from_slice(&query);
        bytes
    }

    /// Returns numbers that determine the panes within a time range. They stay the same when the
    /// query moves on by whole steps, or when one pane covers the range.
    pub(super) fn pane_layout(&self, (first, last): Times) -> [i64; 4] {
        let Self::Samples(SamplesRequest { grid, .. }) = self else { return [0; 4] };
        if grid.pane(first).is_some_and(|pane| pane.contains(last)) {
            return [0; 4];
        }
        let step = grid.steps().step.max(1);
        [step, grid.range().min(step), grid.range() % step, first_window_end(grid).rem_euclid(step)]
    }

    /// Returns the number of the pane that has a timestamp, or else of the next one.
    fn pane_from(&self, timestamp: i64) -> u64 {
        let Self::Samples(SamplesRequest { grid, .. }) = self else { return 0 };
        if let Some(pane) = grid.pane(timestamp) {
            return pane.number;
        }
        // There are gaps only between windows, which then are the panes.
        let after = u128::try_from(i128::from(timestamp) - i128::from(first_window_end(grid))).unwrap_or(0);
        let step = u128::from(grid.steps().step.max(1).unsigned_abs());
        u64::try_from(after.div_ceil(step)).unwrap_or(u64::MAX)
    }

    /// Returns the form of a result for the cache: its panes from one timestamp until before
    /// another, numbered from 0.
    pub(super) fn extract(&self, part: &Part, from: i64, until: Option<i64>) -> Part {
        let end = until.map_or(u64::MAX, |until| self.pane_from(until));
        part.copy(&(self.pane_from(from)..end), 0)
    }

    /// Returns a cached result with the panes of this request.
    pub(super) fn restore(&self, cached: &Part, (first, _): Times) -> Part {
        cached.copy(&(0..u64::MAX), self.pane_from(first))
    }

    /// Scans a time range. Blocks the thread.
    pub(super) fn scan(
        &self,
        source: &dyn EntrySource,
        times: Times,
        seed: u64,
        cancel: &Cancel,
    ) -> Result<Part, LogError> {
        let part = match self {
            Self::Lines(request) => Part::of_lines(select(source, &narrowed(request, times), seed, cancel)?),
            Self::Samples(request) => Part::of_samples(samples_between(source, request, times, seed, cancel)?),
        };

        // A cancelled scan ends early, and its result must not reach a cache.
        if cancel.is_set() {
            return Err(LogError::Unavailable { log: source.log(), reason: "the query was cancelled".to_owned() });
        }
        Ok(part)
    }

    /// Makes another member scan a slice.
    pub(super) fn send(&self, scanner: &dyn SliceScanner, slice: Slice) -> LogFuture<Part> {
        match self {
            Self::Lines(request) => {
                let selected = scanner.select(request.clone(), slice);
                Box::pin(async move { selected.await.map(Part::of_lines) })
            }
            Self::Samples(request) => {
                let sampled = scanner.samples(request.clone(), slice);
                Box::pin(async move { sampled.await.map(Part::of_samples) })
            }
        }
    }
}

fn narrowed(request: &SelectRequest, (first, last): Times) -> SelectRequest {
    SelectRequest { start: Timestamp(first), end: Timestamp(last.saturating_add(1)), ..request.clone() }
}

pub(super) fn first_window_end(grid: &Grid) -> i64 {
    grid.span(0).map_or(0, |(_, end)| end)
}

/// The sum of the results of slices, within the limits of their request.
pub(super) struct Sum {
    limit: usize,
    max_bytes: usize,
    lines: Vec<(MatchedLine, Bytes)>,
    line_bytes: usize,
    series: MergedSeries,
    tally: TallyBuilder,
    warnings: Vec<String>,
    pub(super) scanned: ScanStats,
}

impl Sum {
    pub(super) fn new(read: &Read) -> Self {
        Self {
            limit: if let Read::Lines(request) = read { request.limit } else { usize::MAX },
            max_bytes: read.max_bytes(),
            lines: Vec::new(),
            line_bytes: 0,
            series: MergedSeries::default(),
            tally: TallyBuilder::new(read.max_bytes() / 2),
            warnings: Vec::new(),
            scanned: ScanStats::default(),
        }
    }

    /// Returns the number of lines until the limit.
    pub(super) fn missing_lines(&self) -> usize {
        self.limit - self.lines.len()
    }

    /// Adds a part. Lines must come in the order of the result.
    pub(super) fn add(&mut self, mut part: Part) -> Result<(), LogError> {
        let too_large = LogError::TooLarge { limit: self.max_bytes };
        self.scanned += part.scanned;
        add_warnings(&mut self.warnings, part.warnings);

        part.lines.truncate(self.missing_lines());
        self.line_bytes += memory_of_lines(&part.lines);
        if self.line_bytes > self.max_bytes {
            return Err(too_large);
        }
        self.lines.append(&mut part.lines);

        self.tally.add(part.tally);
        self.series.add(part.series, self.max_bytes).map_err(|ColumnFull { .. }| too_large)
    }

    pub(super) fn finish(self) -> Part {
        let Self { lines, series, tally, warnings, scanned, .. } = self;
        Part { lines, series: series.into_vec(), tally: tally.finish(), warnings, scanned }
    }
}
