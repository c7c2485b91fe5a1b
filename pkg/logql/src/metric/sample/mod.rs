//! Conversion of log lines to samples of series.
//!
//! Invariants:
//! * A line that fails a parser or a conversion gives a sample of a series with the label
//!   `__error__`. Only filters, and an `unwrap` of a missing or empty label, skip lines.
//! * Series have dense numbers in order of first occurrence, stable for the life of the runner.

mod collect;
mod label_use;
mod source;
mod tally;

use std::sync::Arc;

use tailwater_golang::{bytes, duration, number};
use tailwater_model::{Labels, Timestamp};

pub use self::label_use::LabelUse;
use self::source::{Output, SampleSource};
use super::collected::Collect;
use super::column::Column;
use super::grid::Grid;
use super::hints::{ExtractionHints, SeriesGrouping, hints};
use super::logfmt_fields::LogfmtFields;
use super::series::Steps;
use super::series_index::SeriesIndex;
use crate::Error;
use crate::ast::{Conversion, Grouping, RangeAggregation, RangeOp, Unwrap};
use crate::codec::Codec as _;
use crate::columnar::Sampling;
use crate::matchers::Matchers;
use crate::pipeline::label_filter::LabelTest;
use crate::pipeline::names::{NameId, Names, PRESERVE_ERROR, WELL_KNOWN};
use crate::pipeline::{Pipeline, PipelineRunner, Projection};
use crate::prefilter::Prefilter;
use crate::rank::quantity_of;
use crate::tally::TallyOptions;

/// Value of `__error__` for failed conversions.
const ERROR: &str = "SampleExtractionErr";

/// Failed attempts to bypass the pipeline, beyond the successful ones, that start a pause.
const MAX_BYPASS_CREDIT: i32 = 32;

/// Length of that pause in lines.
const BYPASS_PAUSE_LINES: i32 = 1024;

/// Typical memory of a series and of a cached stream in a runner, in bytes.
const SERIES_BYTES: usize = 128;
const CACHED_STREAM_BYTES: usize = 1024;

/// Compiled range aggregation. Immutable; every reader of lines has its own [`SampleRunner`].
#[derive(Debug)]
pub struct SampleQuery {
    canonical: String,
    aggregation: RangeAggregation,
    pushed: Option<Grouping>,
    matchers: Matchers,
    pipeline: Pipeline,
    extractor: Extractor,
    series: SeriesKey,
    sees_level: bool,
    /// All lines of a stream without structured metadata belong to the same series.
    series_by_stream: bool,
    /// Set if lines may bypass the pipeline.
    logfmt_fields: Option<LogfmtFields>,
    tally: Option<TallyOptions>,
    collect: Option<Collect>,
}

/// Source of a line's value.
#[derive(Debug)]
pub(crate) enum Extractor {
    One,
    Bytes,
    Unwrap {
        label: NameId,
        conversion: Option<Conversion>,
        filters: Box<[LabelTest]>,
    },
    /// The quantity in a label. A line without one counts too, as NaN.
    Optional(NameId),
}

/// Labels that identify the series of a line.
#[derive(Debug)]
pub(crate) enum SeriesKey {
    /// All labels except these.
    Without(Box<[Box<str>]>),
    /// Only these labels, sorted by name.
    By(Box<[NameId]>),
}

impl SampleQuery {
    /// Compiles a range aggregation. `pushed` is the grouping of the enclosing aggregation, if it
    /// can be pushed down.
    ///
    /// # Errors Returns [`Error::Stage`] for errors found only when the pipeline is built, as for
    /// log queries.
    pub fn compile(aggregation: &RangeAggregation, pushed: Option<&Grouping>) -> Result<Self, Error> {
        Self::build(aggregation, pushed, Output::Series)
    }

    fn build(aggregation: &RangeAggregation, pushed: Option<&Grouping>, output: Output) -> Result<Self, Error> {
        let (tally, collect) = match output {
            Output::Series => (None, None),
            Output::Tally(options) => (Some(options), None),
            Output::Collected(collect) => (None, Some(collect)),
        };
        // Only matches are counted.
        let aggregation = &RangeAggregation { log: aggregation.log.without_context(), ..aggregation.clone() };

        let ExtractionHints { labelling, required, preserve_error, stages, sees_level } =
            hints(aggregation, pushed, tally);
        if stages != aggregation.log.stages {
            // Stages without effect must be valid nevertheless.
            Pipeline::new(&aggregation.log.stages)?;
        }
        let more = |names: &mut Names| {
            let projection = required.map(|all| Projection { names: all.iter().map(|n| names.intern(n)).collect() });
            let series = match &labelling {
                SeriesGrouping::Without(labels) => {
                    SeriesKey::Without(labels.iter().map(|l| l.as_str().into()).collect())
                }
                SeriesGrouping::By(labels) => SeriesKey::By(labels.iter().map(|l| names.intern(l)).collect()),
            };
            let extractor = match (Extractor::new(aggregation, names)?, collect) {
                (Extractor::Unwrap { label, .. }, Some(Collect::Episodes { .. })) => Extractor::Optional(label),
                (extractor, _) => extractor,
            };
            let fields = match (&series, &extractor) {
                (SeriesKey::By(group), Extractor::One | Extractor::Bytes) => LogfmtFields::new(group, None, names),
                (SeriesKey::By(group), Extractor::Unwrap { label, filters, .. }) if filters.is_empty() => {
                    LogfmtFields::new(group, Some(*label), names)
                }
                _ => None,
            };
            Ok((projection, series, extractor, fields))
        };
        let (mut pipeline, (projection, series, extractor, fields)) = Pipeline::with(&stages, more)?;
        pipeline.projection = projection;
        pipeline.preserves_errors = preserve_error;
        let series_by_stream = pipeline.stages.is_empty()
            && !sees_level
            && collect.is_none()
            && matches!(series, SeriesKey::By(_))
            && !matches!(extractor, Extractor::Unwrap { .. });
        Ok(Self {
            canonical: format!("{aggregation} {labelling:?} {output:?}"),
            aggregation: aggregation.clone(),
            pushed: pushed.cloned(),
            matchers: Matchers::new(&aggregation.log.selector)?,
            logfmt_fields: fields.filter(|_| pipeline.is_plain_logfmt() && !sees_level),
            pipeline,
            extractor,
            series,
            sees_level,
            series_by_stream,
            tally,
            collect,
        })
    }

    /// Compiles the output of [`SampleQuery::to_bytes`], possibly from another process.
    ///
    /// # Errors Returns an error for invalid bytes, and otherwise like [`SampleQuery::compile`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        let SampleSource { aggregation: (aggregation, pushed), output } = SampleSource::from_bytes(bytes)?;
        Self::build(&aggregation, pushed.as_ref(), output)
    }

    /// Encodes the query without loss: the decoded query gives the same series and values.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        SampleSource { aggregation: (self.aggregation.clone(), self.pushed.clone()), output: self.output() }.to_bytes()
    }

    /// Text that identifies the query: equal texts mean equal series.
    #[must_use]
    pub fn canonical(&self) -> &str {
        &self.canonical
    }

    /// Returns the source aggregation.
    #[must_use]
    pub fn aggregation(&self) -> &RangeAggregation {
        &self.aggregation
    }

    /// Returns the stream selector.
    #[must_use]
    pub fn matchers(&self) -> &Matchers {
        &self.matchers
    }

    /// Returns false only if no line inside `region` can pass. A region contains many lines with
    /// other bytes between them.
    #[must_use]
    pub fn may_match(&self, region: &[u8]) -> bool {
        self.pipeline.may_match(region)
    }

    /// Returns conditions that every counted line fulfils.
    #[must_use]
    pub fn prefilter(&self) -> &Prefilter {
        &self.pipeline.prefilter
    }

    /// Returns true if lines without structured metadata can be counted without reading them: see
    /// [`SampleRunner::series_of_stream`].
    #[must_use]
    pub fn counts_unread(&self) -> bool {
        self.series_by_stream && matches!(self.series, SeriesKey::By(_)) && self.pipeline.head.is_empty()
    }

    /// Returns true if the result depends on the order of samples, and so on their
    /// [`SampleKey`](super::SampleKey).
    #[must_use]
    pub fn needs_order(&self) -> bool {
        self.collect.is_some()
            || matches!(self.aggregation.op, RangeOp::FirstOverTime | RangeOp::LastOverTime | RangeOp::RateCounter)
    }

    pub(crate) fn pipeline(&self) -> &Pipeline {
        &self.pipeline
    }

    pub(crate) fn sampling(&self) -> Sampling<'_> {
        Sampling { extractor: &self.extractor, series: &self.series, tally: self.tally }
    }

    /// Returns true if the query can observe a detected level.
    pub(crate) fn sees_level(&self) -> bool {
        self.sees_level
    }

    /// Returns the windows of the range at these steps.
    #[must_use]
    pub fn grid(&self, steps: Steps) -> Grid {
        let range = i64::try_from(self.aggregation.range.as_nanos()).unwrap_or(i64::MAX);
        Grid::new(steps, range, self.aggregation.offset_nanos)
    }

    /// Creates an empty column for a series of this query.
    #[must_use]
    pub fn column(&self) -> Column {
        match self.collect {
            Some(collect) => collect.start().into(),
            None => Column::new(self.aggregation.op, self.aggregation.unwrap.is_some()),
        }
    }

    /// Creates a runner for this query. With `detect_level`, entries without `detected_level` get
    /// one.
    #[must_use]
    pub fn runner(self: &Arc<Self>, detect_level: bool) -> SampleRunner {
        SampleRunner {
            pipeline_runner: PipelineRunner::new(&self.pipeline, detect_level && self.sees_level),
            query: Arc::clone(self),
            series_index: SeriesIndex::default(),
            stream_series: None,
            bypass_credit: MAX_BYPASS_CREDIT,
            detect_level_of_errors: detect_level && !self.pipeline.preserves_errors,
        }
    }
}

impl Extractor {
    /// Returns the value of a line with this unwrapped text, or `None` if the text is invalid.
    #[inline]
    fn plain_value(&self, line: &[u8], text: &[u8]) -> Option<f64> {
        match self {
            Self::One => Some(1.0),
            #[expect(clippy::cast_precision_loss, reason = "a line has less than 2^53 bytes")]
            Self::Bytes => Some(line.len() as f64),
            Self::Optional(_) => None,
            Self::Unwrap { .. } if text.last().is_none_or(|b| *b == b'\r') => None,
            Self::Unwrap { conversion: Some(Conversion::Duration | Conversion::DurationSeconds), .. } => {
                duration::parse_go(text).ok().map(seconds)
            }

            Self::Unwrap { conversion, .. } => convert(std::str::from_utf8(text).ok()?, *conversion).ok(),
        }
    }

    fn new(aggregation: &RangeAggregation, names: &mut Names) -> Result<Self, Error> {
        let Some(Unwrap { label, conversion, filters }) = &aggregation.unwrap else {
            let bytes = matches!(aggregation.op, RangeOp::BytesOverTime | RangeOp::BytesRate);
            return Ok(if bytes { Self::Bytes } else { Self::One });
        };
        let mut intern = |name: &str| names.intern(name);
        let compile = |filter| {
            let stage = || format!("| {filter}");
            LabelTest::new(filter, &mut intern).map_err(|msg| Error::Stage { stage: stage(), msg })
        };
        let filters = filters.iter().map(compile).collect::<Result<_, _>>()?;
        Ok(Self::Unwrap { label: names.intern(label), conversion: *conversion, filters })
    }
}

/// Number of a series within a [`SampleRunner`].
pub type SeriesNumber = u32;

/// Runs a query over lines. Owns all mutable state.
#[derive(Debug)]
pub struct SampleRunner {
    query: Arc<SampleQuery>,
    pipeline_runner: PipelineRunner,
    series_index: SeriesIndex,
    /// Series of all lines of the current stream without structured metadata, if it is the same.
    stream_series: Option<SeriesNumber>,
    /// Lines that fail the query get a level, because the error lists all their labels.
    detect_level_of_errors: bool,
    /// Lines that may still fail to bypass the pipeline. At 0 the attempts pause, because each
    /// failure is wasted.
    bypass_credit: i32,
}

impl SampleRunner {
    /// Returns the query.
    #[must_use]
    pub fn query(&self) -> &Arc<SampleQuery> {
        &self.query
    }

    /// Selects the stream of the following lines. Cheap if the stream is unchanged.
    pub fn set_stream(&mut self, stream: &Labels) {
        self.pipeline_runner.labels.set_stream(stream);
        if self.query.series_by_stream
            && let SeriesKey::By(names) = &self.query.series
        {
            self.pipeline_runner.labels.begin(&[], None);
            self.stream_series = Some(self.series_index.group(&self.pipeline_runner.labels, names));
        }
    }

    /// Returns the series of all lines of the current stream without structured metadata, if it
    /// does not depend on the line. Each line then has the value [`SampleRunner::line_value`].
    #[must_use]
    #[inline]
    pub fn series_of_stream(&self) -> Option<SeriesNumber> {
        self.stream_series.filter(|_| self.query.pipeline.head.is_empty())
    }

    /// Returns the value of a line of this length in bytes, for queries that do not read the line.
    #[must_use]
    #[inline]
    pub fn line_value(&self, bytes: u32) -> f64 {
        if matches!(self.query.extractor, Extractor::Bytes) { f64::from(bytes) } else { 1.0 }
    }

    /// Returns the sum of [`SampleRunner::line_value`] for lines with this total length.
    #[must_use]
    pub fn value_of_lines(&self, lines: u64, bytes: u64) -> f64 {
        if matches!(self.query.extractor, Extractor::Bytes) { bytes as f64 } else { lines as f64 }
    }

    /// Processes a line of the current stream. Returns its series and value, or `None` if it is not
    /// counted.
    #[inline]
    pub fn run(&mut self, timestamp: Timestamp, line: &[u8], metadata: &[(&str, &str)]) -> Option<(SeriesNumber, f64)> {
        let Self { query, pipeline_runner, series_index, stream_series, detect_level_of_errors, bypass_credit } = self;
        if !query.pipeline.passes_head(line) {
            return None;
        }
        if let Some(number) = stream_series
            && metadata.is_empty()
        {
            #[expect(clippy::cast_precision_loss, reason = "a line has less than 2^53 bytes")]
            let worth = if matches!(query.extractor, Extractor::Bytes) { line.len() as f64 } else { 1.0 };
            return Some((*number, worth));
        }
        if let Some(fields) = &query.logfmt_fields
            && metadata.is_empty()
        {
            if *bypass_credit > 0 {
                series_index.key.clear();
                let text = fields.read(&pipeline_runner.labels, line, &mut series_index.key);
                let value = text.and_then(|text| query.extractor.plain_value(line, text));
                if let Some(sample) = value.and_then(|value| Some((series_index.known_group()?, value))) {
                    *bypass_credit = MAX_BYPASS_CREDIT.min(*bypass_credit + 1);
                    return Some(sample);
                }
            }
            *bypass_credit = if *bypass_credit > -BYPASS_PAUSE_LINES { *bypass_credit - 1 } else { MAX_BYPASS_CREDIT };
        }
        let rewritten = pipeline_runner.run(&query.pipeline, timestamp, line, metadata)?;
        let value = match &query.extractor {
            Extractor::One => 1.0,
            #[expect(clippy::cast_precision_loss, reason = "a line has less than 2^53 bytes")]
            Extractor::Bytes => pipeline_runner.line(rewritten, line).len() as f64,
            Extractor::Optional(label) => pipeline_runner.labels.get(*label).map_or(f64::NAN, quantity_of),
            Extractor::Unwrap { label, conversion, filters } => {
                let text = pipeline_runner
                    .labels
                    .get(*label)
                    .map(|text| text.trim_end_matches('\r'))
                    .filter(|text| !text.is_empty())?;
                let value = convert(text, *conversion).unwrap_or_else(|details| {
                    pipeline_runner.labels.set_error(ERROR, &details);
                    0.0
                });
                let mut passes = true;
                for filter in filters {
                    passes &= filter.passes(&mut pipeline_runner.labels);
                }
                if !passes {
                    return None;
                }
                value
            }
        };
        if !pipeline_runner.labels.error().is_empty() && *detect_level_of_errors && !pipeline_runner.detect_level {
            return self.run_with_level(timestamp, line, metadata);
        }
        let number = match &query.series {
            SeriesKey::By(names) if pipeline_runner.labels.error().is_empty() => {
                series_index.group(&pipeline_runner.labels, names)
            }
            SeriesKey::By(_) => series_index.without(&mut pipeline_runner.labels, &[]),
            SeriesKey::Without(names) if pipeline_runner.labels.error().is_empty() => {
                series_index.without(&mut pipeline_runner.labels, names)
            }
            SeriesKey::Without(_) => series_index.without(&mut pipeline_runner.labels, &[]),
        };
        Some((number, value))
    }

    /// Returns the number of the series with these labels, which are sorted by name.
    #[inline]
    pub fn series_of(&mut self, labels: &[(&str, &str)]) -> SeriesNumber {
        let names = &*self.pipeline_runner.labels.names();
        let grouped = match &self.query.series {
            SeriesKey::By(grouped) => Some(grouped.iter().map(|id| names.text(*id))),
            SeriesKey::Without(_) => None,
        };
        self.series_index.of_pairs(labels, grouped)
    }

    #[cold]
    fn run_with_level(
        &mut self,
        timestamp: Timestamp,
        line: &[u8],
        metadata: &[(&str, &str)],
    ) -> Option<(SeriesNumber, f64)> {
        self.pipeline_runner.detect_level = true;
        let sample = self.run(timestamp, line, metadata);
        self.pipeline_runner.detect_level = false;
        sample
    }

    /// Number of series.
    #[must_use]
    pub fn series_count(&self) -> u32 {
        self.series_index.series().len() as u32
    }

    /// Estimates the memory of the runner with its caches, in bytes.
    pub(super) fn memory(&self) -> usize {
        let series = self.series_index.series().len() * SERIES_BYTES + self.series_index.remembered_bytes();
        size_of::<Self>() + series + self.pipeline_runner.labels.cached_streams() * CACHED_STREAM_BYTES
    }

    /// Returns the labels of a series.
    #[must_use]
    pub fn labels(&self, number: SeriesNumber) -> Option<&Labels> {
        self.series_index.series().get(number as usize)
    }

    /// Pairs the labels of the series with their columns, which are in the order of their numbers.
    /// Series without a sample are left out.
    pub fn into_series(self, columns: Vec<Column>) -> impl Iterator<Item = (Labels, Column)> + use<> {
        let labels = self.series_index.into_series();
        labels.into_iter().zip(columns).filter(|(_, column)| !column.is_empty())
    }
}

/// Converts the text of an unwrapped label to a number.
pub(crate) fn convert(text: &str, conversion: Option<Conversion>) -> Result<f64, String> {
    match conversion {
        None => number::parse_float(text),
        Some(Conversion::Quantity) => Ok(quantity_of(text)),
        Some(Conversion::Hash) => Ok(super::distinct::hash(text)),
        Some(Conversion::Duration | Conversion::DurationSeconds) => duration::parse_go(text).map(seconds),
        #[expect(clippy::cast_precision_loss, reason = "as Loki: sizes above 2^53 are rounded")]
        Some(Conversion::Bytes) => bytes::parse_humanize(text).map(|bytes| bytes as f64),
    }
}

/// Converts to seconds like Go, which adds whole seconds and the fraction.
#[expect(clippy::cast_precision_loss, reason = "64 bits of nanoseconds have less than 2^53 seconds")]
pub(crate) fn seconds(nanos: i64) -> f64 {
    (nanos / 1_000_000_000) as f64 + (nanos % 1_000_000_000) as f64 / 1e9
}

/// Returns the error of a series whose lines must not be counted.
pub(super) fn fatal_error(labels: &Labels) -> Option<&str> {
    let error = labels.get(WELL_KNOWN[0]).filter(|error| !error.is_empty())?;
    (labels.get(WELL_KNOWN[PRESERVE_ERROR as usize]) != Some("true")).then_some(error)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::ast::{Expr, MetricExpr};
    use crate::metric::leaves;
    use crate::metric::series_index::MAX_REMEMBERED_BYTES;

    fn query(text: &str) -> Arc<SampleQuery> {
        let Ok(Expr::Metric(expr)) = crate::parse(text) else { panic!("{text}") };
        let leaf = &leaves(&expr)[0];
        Arc::new(SampleQuery::compile(leaf.aggregation, leaf.pushed.as_ref()).unwrap())
    }

    fn stream(pairs: &[(&str, &str)]) -> Labels {
        Labels::from_pairs(pairs.iter().map(|(n, v)| ((*n).into(), (*v).into())).collect())
    }

    /// Creates a runner with the current stream `{a="1", pod="x"}`.
    fn runner(text: &str) -> SampleRunner {
        let mut runner = query(text).runner(false);
        runner.set_stream(&stream(&[("a", "1"), ("pod", "x")]));
        runner
    }

    /// Returns the value of a line and the labels of its series.
    fn sample(runner: &mut SampleRunner, line: &str, metadata: &[(&str, &str)]) -> Option<(String, f64)> {
        let (number, value) = runner.run(Timestamp(0), line.as_bytes(), metadata)?;
        Some((runner.labels(number).unwrap().to_string(), value))
    }

    fn one(text: &str, line: &str) -> Option<(String, f64)> {
        sample(&mut runner(text), line, &[])
    }

    #[test]
    fn line_values_are_counts_sizes_or_labels() {
        let stream_labels = r#"{a="1", pod="x"}"#.to_owned();
        assert_eq!(one(r#"rate({a="1"}[1m])"#, "line"), Some((stream_labels.clone(), 1.0)));
        assert_eq!(one(r#"bytes_rate({a="1"}[1m])"#, "line"), Some((stream_labels.clone(), 4.0)));
        assert_eq!(
            one(r#"bytes_rate({a="1"} | line_format "{{.pod}}" [1m])"#, "line"),
            Some((stream_labels.clone(), 1.0))
        );
        let unwrapped = |conversion: &str, value: &str| {
            let query = format!(r#"sum_over_time({{a="1"}} | logfmt | unwrap {conversion} [1m])"#);
            one(&query, &format!("v={value}"))
        };
        assert_eq!(unwrapped("v", "-1e3"), Some((stream_labels.clone(), -1000.0)));
        assert_eq!(unwrapped("duration(v)", "1m0.5s"), Some((stream_labels.clone(), 60.5)));
        assert_eq!(unwrapped("duration_seconds(v)", "-250ms"), Some((stream_labels.clone(), -0.25)));
        assert_eq!(unwrapped("bytes(v)", "2KiB"), Some((stream_labels, 2048.0)));
        assert_eq!(unwrapped("v", ""), None, "nothing to unwrap is no error");
        assert_eq!(unwrapped("w", "1"), None);
    }

    #[test]
    fn conversion_errors_can_be_filtered() {
        let query =
            |filter: &str| format!(r#"sum by (a) (sum_over_time({{a="1"}} | logfmt | unwrap v {filter} [1m]))"#);
        let (labels, value) = one(&query(""), "v=many").unwrap();
        assert!(labels.starts_with(r#"{__error__="SampleExtractionErr", __error_details__="#), "{labels}");
        assert!(labels.ends_with(r#"a="1", pod="x", v="many"}"#), "an error bears all labels: {labels}");
        assert_eq!(value, 0.0);
        assert_eq!(one(&query(r#"| __error__="""#), "v=many"), None);
        assert_eq!(one(&query(r#"| __error__="""#), "v=1"), Some((r#"{a="1"}"#.into(), 1.0)));
    }

    #[test]
    fn groups_keep_empty_but_not_missing_labels() {
        let mut runner = runner(r#"sum by (a, k, z) (rate({a="1"} | label_format z="" [1m]))"#);
        assert_eq!(sample(&mut runner, "", &[]), Some((r#"{a="1", z=""}"#.into(), 1.0)));
        assert_eq!(sample(&mut runner, "", &[("k", "v")]), Some((r#"{a="1", k="v", z=""}"#.into(), 1.0)));
        assert_eq!(sample(&mut runner, "", &[]), Some((r#"{a="1", z=""}"#.into(), 1.0)));
        assert_eq!(runner.series_count(), 2);
    }

    #[test]
    fn series_numbers_follow_first_occurrence() {
        let mut runner = runner(r#"rate({a="1"} | logfmt [1m])"#);
        let mut number = |line: &str| runner.run(Timestamp(0), line.as_bytes(), &[]).unwrap().0;
        assert_eq!([number("x=1"), number("x=2"), number("y=1"), number("x=1 x=3"), number("x=2")], [0, 1, 2, 0, 1]);
        // Equal labels from another stream belong to the same series.
        runner.set_stream(&stream(&[("a", "1"), ("pod", "x"), ("x", "2")]));
        assert_eq!(runner.run(Timestamp(0), b"", &[]).unwrap().0, 1);
        assert_eq!((runner.series_count(), runner.labels(3)), (3, None));
    }

    #[test]
    fn series_survive_cleared_caches() {
        for query in [r#"rate({a="1"} | logfmt [1m])"#, r#"sum by (x) (rate({a="1"} | logfmt [1m]))"#] {
            let mut runner = runner(query);
            let lines: Vec<_> = (0..20).map(|n| format!("x={n}{}", "·".repeat(1 << 19))).collect();
            for _ in 0..2 {
                for (line, want) in lines.iter().zip(0..) {
                    assert_eq!(runner.run(Timestamp(0), line.as_bytes(), &[]).unwrap().0, want);
                    assert!(runner.series_index.remembered_bytes() <= MAX_REMEMBERED_BYTES + (2 << 20), "{query}");
                }
            }
        }
    }

    #[test]
    fn unread_lines_are_counted_if_possible() {
        let counted = |query: &str| {
            let mut runner = runner(query);
            let number = runner.series_of_stream()?;
            assert_eq!(runner.run(Timestamp(0), b"line", &[]), Some((number, runner.line_value(4))), "{query}");
            Some(runner.labels(number)?.to_string())
        };
        assert_eq!(counted(r#"sum(rate({a="1"}[1m]))"#).as_deref(), Some("{}"));
        assert_eq!(counted(r#"sum by (pod, k) (bytes_rate({a="1"}[1m]))"#).as_deref(), Some(r#"{pod="x"}"#));
        assert_eq!(counted(r#"absent_over_time({a="1"} | json [1m])"#).as_deref(), Some("{}"));
        for looked_at in [
            r#"rate({a="1"}[1m])"#,
            r#"sum(rate({a="1"} |= "x" [1m]))"#,
            r#"sum(rate({a="1"} | unwrap v [1m]))"#,
            r#"sum by (detected_level) (rate({a="1"}[1m]))"#,
            r#"sum by (x) (rate({a="1"} | json [1m]))"#,
        ] {
            assert_eq!(counted(looked_at), None, "{looked_at}");
        }
    }

    #[test]
    fn stages_without_effect_must_be_valid() {
        let Ok(Expr::Metric(expr)) = crate::parse(r#"sum(rate({a="1"} | json x="a..b" [1m]))"#) else {
            panic!("no query")
        };
        let leaf = &leaves(&expr)[0];
        assert!(SampleQuery::compile(leaf.aggregation, leaf.pushed.as_ref()).is_err());
    }

    fn any_line() -> impl Strategy<Value = String> {
        let key = prop_oneof![4 => "[ab]", 1 => "app|xa|a_b|a.b|\"a|éa"];
        let value = prop_oneof![4 => "[12]s?", 1 => "|x|é|\u{fffd}|\"1 a=2\"|`1`|1=2|1\r"];
        prop::collection::vec((key, value).prop_map(|(key, value)| format!("{key}={value}")), 0..9)
            .prop_map(|pairs| pairs.join(" "))
    }

    proptest! {
        #[test]
        fn lines_that_bypass_the_pipeline_give_the_same_samples(
            unwrap in "b|duration\\(b\\)|bytes\\(b\\)|app",
            group in "|a|a, b|app, a|a_b",
            lines in prop::collection::vec((any::<bool>(), any_line()), 0..30),
        ) {
            let text = format!(r#"max_over_time({{app=~".+"}} | logfmt | unwrap {unwrap} [1m]) by ({group})"#);
            let Ok(Expr::Metric(MetricExpr::Range(aggregation))) = crate::parse(&text) else { panic!("{text}") };
            let streams = [&[("app", "1")][..], &[("a", "stream"), ("app", "2")]]
                .map(|pairs| Labels::from_pairs(pairs.iter().map(|(n, v)| ((*n).into(), (*v).into())).collect()));
            let [bypassing, full] = [true, false].map(|bypasses| {
                let mut query = SampleQuery::compile(&aggregation, None).unwrap();
                query.logfmt_fields = bypasses.then_some(query.logfmt_fields.unwrap());
                let mut runner = Arc::new(query).runner(true);
                let sample = |(stream, line): &(bool, String)| {
                    runner.set_stream(&streams[usize::from(*stream)]);
                    let (number, value) = runner.run(Timestamp(0), line.as_bytes(), &[])?;
                    Some((runner.labels(number).cloned(), value))
                };
                lines.iter().map(sample).collect::<Vec<_>>()
            });
            prop_assert_eq!(bypassing, full);
        }
    }
}
