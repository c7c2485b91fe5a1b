//! Responses to queries as Loki's JSON.
//!
//! Invariants:
//! * Keys are in Loki's order. Grafana parses the text sequentially and needs `resultType` and
//!   `encodingFlags` before `result`, and `stream` before `values`.
//! * Entries have exactly two elements, or three if labels are categorized.
//! * Each result stream appears once. Streams are sorted by their label text; their entries keep
//!   the given order.
//! * An empty `result` is an empty array. The `data` of label names and values is absent if empty.

mod detected;
mod stats;
mod step;

use std::collections::{BTreeMap, HashMap};

use tailwater_golang::number::format_f;
use tailwater_model::{Category, LabelSet, Labels, Timestamp, selector_text};

pub use self::detected::{detected_fields, detected_labels, field_values, patterns};
pub use self::stats::QueryStats;
pub use self::step::{step_error, step_scalar, step_vector};
use crate::frame::TailEncoding;
use crate::json;

/// Content type of JSON responses.
pub const CONTENT_TYPE: &str = "application/json; charset=UTF-8";

/// An entry of a query result.
#[derive(Clone, Copy, Debug)]
pub struct ResultEntry<'a> {
    /// The time of the entry.
    pub timestamp: Timestamp,
    /// The line.
    pub line: &'a [u8],
    /// The labels after the pipeline.
    pub labels: &'a LabelSet,
}

/// The result of a log query, from entries in result order. The encoding selects the v1 or the
/// legacy form. Returns `None` if the entries take more than `max_bytes`.
#[must_use]
pub fn streams<'a>(
    entries: impl IntoIterator<Item = ResultEntry<'a>>,
    encoding: &TailEncoding,
    warnings: &[String],
    stats: &QueryStats,
    max_bytes: usize,
) -> Option<Vec<u8>> {
    let mut groups = StreamGroups::default();
    for entry in entries {
        groups.add(entry, encoding);
    }

    let mut out = Vec::with_capacity(groups.estimated_bytes.min(max_bytes) + 4096);
    match encoding {
        TailEncoding::V1 { flags, .. } => {
            out.extend_from_slice(br#"{"status":"success","#);
            if !warnings.is_empty() {
                write_member(&mut out, "warnings", |out| json::strings(out, warnings));
            }
            out.extend_from_slice(br#""data":{"resultType":"streams","#);
            if !flags.is_empty() {
                write_member(&mut out, "encodingFlags", |out| json::strings(out, flags));
            }
            out.extend_from_slice(br#""result":"#);
            groups.write(&mut out, encoding, max_bytes)?;
            out.extend_from_slice(br#","stats":"#);
            stats.write(&mut out);
            out.extend_from_slice(b"}}");
        }
        TailEncoding::Legacy => {
            out.extend_from_slice(br#"{"streams":"#);
            groups.write(&mut out, encoding, max_bytes)?;
            out.extend_from_slice(br#","stats":"#);
            stats.write(&mut out);
            out.push(b'}');
        }
    }
    Some(out)
}

/// Appends `"name":value,`.
fn write_member(out: &mut Vec<u8>, name: &str, value: impl FnOnce(&mut Vec<u8>)) {
    json::string(out, name.as_bytes());
    out.push(b':');
    value(out);
    out.push(b',');
}

/// Size of an encoded entry besides its line, in bytes.
const ENTRY_OVERHEAD: usize = 32;

/// Groups entries into result streams. Entries are encoded straight into the response, so that it
/// is the only copy of their lines.
#[derive(Default)]
struct StreamGroups<'a> {
    /// Indexes into `entries` by the label text of a stream.
    streams: BTreeMap<String, usize>,
    entries: Vec<Vec<ResultEntry<'a>>>,
    /// Indexes into `entries` by the address of a label set, which the entries keep alive.
    by_address: HashMap<usize, usize>,
    estimated_bytes: usize,
}

impl<'a> StreamGroups<'a> {
    fn add(&mut self, entry: ResultEntry<'a>, encoding: &TailEncoding) {
        let index = *self.by_address.entry(entry.labels.address()).or_insert_with(|| {
            let label_text = match encoding {
                TailEncoding::V1 { categorize: true, .. } => {
                    let of_stream = entry.labels.in_category(Category::Stream);
                    selector_text(of_stream.map(|pair| (&*pair.name, &*pair.value)))
                }
                _ => entry.labels.to_string(),
            };
            self.estimated_bytes += entry.labels.heap_bytes();
            *self.streams.entry(label_text).or_insert_with(|| {
                self.entries.push(Vec::new());
                self.entries.len() - 1
            })
        });

        // Escapes make most lines a little longer.
        self.estimated_bytes += entry.line.len() + entry.line.len() / 4 + ENTRY_OVERHEAD;
        self.entries[index].push(entry);
    }

    /// Appends the streams in the order of their label texts. Returns `None` once `out` exceeds
    /// `max_bytes`.
    fn write(mut self, out: &mut Vec<u8>, encoding: &TailEncoding, max_bytes: usize) -> Option<()> {
        out.push(b'[');
        for (number, index) in self.streams.into_values().enumerate() {
            if number > 0 {
                out.push(b',');
            }
            write_stream(out, &std::mem::take(&mut self.entries[index]), encoding, max_bytes)?;
        }
        out.push(b']');
        Some(())
    }
}

/// Appends a result stream, which has at least one entry.
fn write_stream(
    out: &mut Vec<u8>,
    entries: &[ResultEntry<'_>],
    encoding: &TailEncoding,
    max_bytes: usize,
) -> Option<()> {
    let mut is_first = true;
    for neighbours in entries.chunk_by(|a, b| a.labels.ptr_eq(b.labels)) {
        let labels = neighbours[0].labels;
        let mut encoded = encoding.labels(labels);
        if *encoding == TailEncoding::Legacy {
            encoded.entry = parsed_member(labels);
        }

        for entry in neighbours {
            if is_first {
                encoding.begin_stream(out, &encoded);
                is_first = false;
            } else {
                out.push(b',');
            }
            encoding.entry(out, entry.timestamp, entry.line, &encoded);
            if out.len() > max_bytes {
                return None;
            }
        }
    }
    out.extend_from_slice(b"]}");
    Some(())
}

/// `,"parsed":{…}` with the labels that the query parsed, which the legacy form repeats in each
/// entry. Empty without such labels.
fn parsed_member(labels: &LabelSet) -> Box<[u8]> {
    let mut out = Vec::new();
    let parsed = labels.in_category(Category::Parsed).map(|p| (&*p.name, &*p.value));
    if parsed.clone().next().is_some() {
        out.extend_from_slice(br#","parsed":"#);
        json::object(&mut out, parsed);
    }
    out.into()
}

/// A value of a metric query at one time.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sample {
    /// The time. Responses have it in milliseconds, rounded down.
    pub timestamp: Timestamp,
    /// The value.
    pub value: f64,
}

/// An instant vector: one sample per series, in the given order.
#[must_use]
pub fn vector(samples: &[(Labels, Sample)], warnings: &[String], stats: &QueryStats) -> Vec<u8> {
    series_result("vector", samples.iter().map(|(labels, sample)| (labels, sample)), warnings, stats, write_value)
}

/// A range vector. Samples are sorted by time, series are in the given order.
#[must_use]
pub fn matrix<'a>(
    series: impl IntoIterator<Item = (&'a Labels, impl IntoIterator<Item = Sample>)>,
    warnings: &[String],
    stats: &QueryStats,
) -> Vec<u8> {
    series_result("matrix", series, warnings, stats, |out, samples| {
        out.extend_from_slice(br#","values":["#);
        for (i, sample) in samples.into_iter().enumerate() {
            if i > 0 {
                out.push(b',');
            }
            write_sample(out, &sample);
        }
        out.push(b']');
    })
}

/// A scalar.
#[must_use]
pub fn scalar(sample: Sample, warnings: &[String], stats: &QueryStats) -> Vec<u8> {
    metric_result("scalar", warnings, stats, |out| write_sample(out, &sample))
}

fn series_result<'a, T>(
    kind: &str,
    series: impl IntoIterator<Item = (&'a Labels, T)>,
    warnings: &[String],
    stats: &QueryStats,
    values: impl Fn(&mut Vec<u8>, T),
) -> Vec<u8> {
    metric_result(kind, warnings, stats, |out| write_series(out, series, values))
}

fn write_series<'a, T>(
    out: &mut Vec<u8>,
    series: impl IntoIterator<Item = (&'a Labels, T)>,
    values: impl Fn(&mut Vec<u8>, T),
) {
    out.push(b'[');
    for (i, (labels, value)) in series.into_iter().enumerate() {
        if i > 0 {
            out.push(b',');
        }
        out.extend_from_slice(br#"{"metric":"#);
        json::object(out, labels.iter());
        values(out, value);
        out.push(b'}');
    }
    out.push(b']');
}

fn metric_result(kind: &str, warnings: &[String], stats: &QueryStats, result: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::with_capacity(4096);
    write_success(&mut out, kind, result);
    out.extend_from_slice(br#","stats":"#);
    stats.write(&mut out);
    out.push(b'}');
    write_warnings(&mut out, warnings);
    out.push(b'}');
    out
}

/// Appends `{"status":"success","data":{"resultType":…,"result":…`.
fn write_success(out: &mut Vec<u8>, kind: &str, result: impl FnOnce(&mut Vec<u8>)) {
    out.extend_from_slice(br#"{"status":"success","data":{"#);
    write_member(out, "resultType", |out| json::string(out, kind.as_bytes()));
    out.extend_from_slice(br#""result":"#);
    result(out);
}

/// The start of the only warnings that do not say that an answer lacks lines.
pub const OTHER_TENANTS_HINT: &str = "lines of other tenants exist";

/// Appends `,"warnings":[…]` if there are any.
fn write_warnings(out: &mut Vec<u8>, warnings: &[String]) {
    if !warnings.is_empty() {
        out.extend_from_slice(br#","warnings":"#);
        json::strings(out, warnings);
    }
}

/// Appends `,"value":[seconds,"value"]`.
fn write_value(out: &mut Vec<u8>, sample: &Sample) {
    out.extend_from_slice(br#","value":"#);
    write_sample(out, sample);
}

/// Appends `[seconds,"value"]`.
fn write_sample(out: &mut Vec<u8>, sample: &Sample) {
    out.push(b'[');
    write_seconds(out, sample.timestamp);
    out.push(b',');
    json::string(out, format_f(sample.value).as_bytes());
    out.push(b']');
}

/// Appends a time in seconds, with at most three decimals.
fn write_seconds(out: &mut Vec<u8>, time: Timestamp) {
    let milliseconds = time.nanos().div_euclid(1_000_000);
    if milliseconds < 0 {
        out.push(b'-');
    }
    let (seconds, rest) = (milliseconds.unsigned_abs() / 1000, milliseconds.unsigned_abs() % 1000);
    json::integer(out, seconds);
    if rest > 0 {
        let decimals = format!(".{rest:03}");
        out.extend_from_slice(decimals.trim_end_matches('0').as_bytes());
    }
}

/// Label names, or the values of a label, in the given order.
#[must_use]
pub fn labels<S: AsRef<str>>(values: &[S], warnings: &[String]) -> Vec<u8> {
    let mut out = br#"{"status":"success""#.to_vec();
    if !values.is_empty() {
        out.extend_from_slice(br#","data":"#);
        json::strings(&mut out, values.iter().map(AsRef::as_ref));
    }
    write_warnings(&mut out, warnings);
    out.push(b'}');
    out
}

/// The labels of streams, in the given order.
#[must_use]
pub fn series(streams: &[Labels], warnings: &[String]) -> Vec<u8> {
    let mut out = br#"{"status":"success","data":["#.to_vec();
    for (i, labels) in streams.iter().enumerate() {
        if i > 0 {
            out.push(b',');
        }
        json::object(&mut out, labels.iter());
    }
    out.push(b']');
    write_warnings(&mut out, warnings);
    out.push(b'}');
    out
}

/// Statistics of streams (`index/stats`), without an envelope.
#[must_use]
pub fn index_stats(stats: &crate::log::Stats) -> Vec<u8> {
    let crate::log::Stats { streams, chunks, bytes, entries } = stats;
    format!(r#"{{"streams":{streams},"chunks":{chunks},"bytes":{bytes},"entries":{entries}}}"#).into_bytes()
}

/// Statistics of streams as a single shard that covers everything (`index/shards`).
#[must_use]
pub fn index_shards(stats: &crate::log::Stats) -> Vec<u8> {
    let stats = String::from_utf8(index_stats(stats)).unwrap_or_default();
    format!(r#"{{"shards":[{{"bounds":{{"min":0,"max":{}}},"stats":{stats}}}]}}"#, u64::MAX).into_bytes()
}

#[cfg(test)]
mod tests;
