//! Documents in JSON, as the senders of VictoriaLogs and Elasticsearch write them.
//!
//! Invariant: a document becomes a line byte for byte, but for its ignored fields.

pub mod bulk;
mod fields;
mod options;
#[cfg(test)]
mod tests;
mod times;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use jiff::tz::TimeZone;
use serde::de::IgnoredAny;
use tailwater_meaning::TimeReader;
use tailwater_model::{Timestamp, selector_text};

pub use self::options::Options;
pub use self::times::Numbering;
use crate::labels::normalize_name;

/// The fields that name a service, in order of preference and in any case.
#[rustfmt::skip]
const SERVICE_FIELDS: [&str; 19] = [
    "service.name", "service_name", "servicename", "resource.service.name", "service", "app", "application", "app_name",
    "appname", "app-name", "programname", "program", "syslog_identifier", "kubernetes.labels.app",
    "kubernetes.container_name", "kubernetes.container.name", "container_name", "container.name", "job",
];
/// The fields in which shippers write the time. Others of the same document may be its payload.
const TIME_FIELDS: [&str; 2] = ["_time", "@timestamp"];
/// A longer value is no name of a service.
const MAX_SERVICE_BYTES: usize = 256;
/// A time that is only guessed, and is further ahead, must not get its document refused.
const MAX_AHEAD: Duration = Duration::from_mins(5);

/// Returns the lines that are not empty, with their numbers and without their ends.
pub fn lines(body: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    let mut start = 0;
    let all = memchr::memchr_iter(b'\n', body).chain([body.len()]).map(move |end| {
        let line = &body[std::mem::replace(&mut start, end + 1)..end];
        line.strip_suffix(b"\r").unwrap_or(line)
    });
    (1..).zip(all).filter(|(_, line)| !line.trim_ascii_start().is_empty())
}

/// A document as an entry.
#[derive(Debug, PartialEq, Eq)]
pub struct Document<'a> {
    /// The label text of its stream.
    pub labels: String,
    /// `None` for the time of its arrival.
    pub time: Option<Timestamp>,
    /// Its text.
    pub line: Cow<'a, [u8]>,
}

impl<'a> Document<'a> {
    /// Reads a line. `index` names its service if no field does.
    ///
    /// # Errors
    /// The reason why the line is no document.
    pub fn read(line: &'a [u8], index: &str, options: &Options, now: Timestamp) -> Result<Self, String> {
        check_object(line)?;
        let time = read_time(line, options, now);
        let line = if options.ignored.is_empty() { line.into() } else { Cow::from(fields::without(line, options)) };
        Ok(Self { labels: read_labels(&line, index, options), time, line })
    }
}

fn check_object(line: &[u8]) -> Result<(), String> {
    let what = match line.trim_ascii_start() {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0, ..] | [_, 0, ..] => "it is UTF-16; send UTF-8",
        [0x1f, 0x8b, ..] => "it is compressed; add the header Content-Encoding: gzip",
        [b'{', ..] => {
            let Err(error) = serde_json::from_slice::<IgnoredAny>(line) else { return Ok(()) };
            return Err(format!("it is invalid JSON at column {}; write one whole object per line", error.column()));
        }
        _ => "it is no JSON object; write one object per line, or send the file with tailwater push",
    };
    Err(what.to_owned())
}

fn read_time(line: &[u8], options: &Options, now: Timestamp) -> Option<Timestamp> {
    let mut reader = TimeReader::new(TimeZone::UTC);
    if !options.time_fields.is_empty() {
        return read_named_time(line, &options.time_fields, &reader, now);
    }

    let time = read_named_time(line, &TIME_FIELDS, &reader, now).or_else(|| reader.read(line, now));
    time.filter(|time| time.since(now) <= MAX_AHEAD)
}

fn read_named_time(line: &[u8], names: &[impl AsRef<[u8]>], reader: &TimeReader, now: Timestamp) -> Option<Timestamp> {
    let mut found = BTreeMap::new();
    fields::visit(line, &mut |path, value| {
        if let Some(rank) = names.iter().position(|name| name.as_ref() == path)
            && let Some(time) = reader.read_value(fields::text(value).as_bytes(), now)
        {
            found.insert(rank, time);
        }
    });
    found.into_values().next()
}

fn read_labels(line: &[u8], index: &str, options: &Options) -> String {
    let mut labels = BTreeMap::new();
    let mut service = Cow::from(without_date(index));
    let mut service_rank = SERVICE_FIELDS.len();
    fields::visit(line, &mut |path, value| {
        if value.is_empty() {
            return;
        }
        if options.stream_fields.iter().any(|name| name.as_bytes() == path) {
            labels.insert(normalize_name(path), fields::text(value));
        }
        if let Some(rank) =
            SERVICE_FIELDS[..service_rank].iter().position(|name| name.as_bytes().eq_ignore_ascii_case(path))
            && value.len() <= MAX_SERVICE_BYTES
            && value != b"-"
        {
            service_rank = rank;
            service = fields::text(value);
        }
    });

    labels.extend(options.extra_labels.iter().map(|(name, value)| (name.clone(), value.into())));
    if !service.is_empty() {
        labels.entry("service_name".to_owned()).or_insert(service);
    }
    selector_text(labels.iter().map(|(name, value)| (name.as_str(), &**value)))
}

/// Returns `shop` for `shop-2026.01.02`, because the indexes of all days are one service.
fn without_date(index: &str) -> &str {
    let name = index.trim_end_matches(|c: char| c.is_ascii_digit() || "-_.".contains(c));
    let date = index[name.len()..].find("-20").map(|at| name.len() + at);
    date.filter(|at| index.len() - at >= "-2026.01".len()).map_or(index, |at| &index[..at])
}
