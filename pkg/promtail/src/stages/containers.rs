//! The stages `docker` and `cri`, which unwrap the records of container runtimes and join the
//! pieces of long lines.

use std::collections::HashMap;
use std::time::Duration;

use foldhash::fast::RandomState;
use tailwater_agent::pipeline::{Record, Shared, Stage, Value, Verdict};
use tailwater_model::Labels;
use tokio::time::Instant;

use super::json::Extractor;
use super::timestamp::{TimeSetter, parse_rfc3339};
use super::{BoxedStage, MAX_STREAMS, Scope};
use crate::config::item::Item;

/// Docker cuts lines into pieces of this size.
const DOCKER_PIECE_BYTES: usize = 16 << 10;
/// A line whose last piece is missing for this time goes on without it.
const PIECE_TIMEOUT: Duration = Duration::from_secs(5);
/// A longer line goes on in several parts.
const MAX_JOINED_BYTES: usize = 16 << 20;

/// Unwraps a record. Returns whether it is the last piece of its line, or `None` if it is no
/// record.
trait Unwrap: FnMut(&mut Record, &mut Shared) -> Option<bool> + Send {}

impl<F: FnMut(&mut Record, &mut Shared) -> Option<bool> + Send> Unwrap for F {}

struct Joiner<F> {
    unwrap: F,
    /// The name of the value that has the text.
    value: &'static str,
    /// A joined line is cut to this size.
    max_bytes: usize,
    pieces: HashMap<Labels, (Record, Instant), RandomState>,
}

impl<F: Unwrap> Stage for Joiner<F> {
    fn run(&mut self, record: &mut Record, shared: &mut Shared) -> Verdict {
        let Some(is_last) = (self.unwrap)(record, shared) else { return Verdict::Next };
        if is_last && self.pieces.is_empty() {
            return Verdict::Next;
        }

        let labels = shared.labels(record);
        match self.pieces.remove(&labels) {
            Some((mut joined, _)) => {
                let room = self.max_bytes.saturating_sub(joined.line.len());
                joined.extend_line(&record.line()[..record.line.len().min(room)]);
                joined.time = record.time;
                joined.set_value(self.value, Value::Text(joined.line));
                *record = joined;
            }
            None if !is_last => record.line = record.line.part(0..record.line.len().min(self.max_bytes)),
            None => {}
        }

        if is_last || record.line.len() >= MAX_JOINED_BYTES || self.pieces.len() >= MAX_STREAMS {
            return Verdict::Next;
        }

        self.pieces.insert(labels, (std::mem::take(record), shared.now + PIECE_TIMEOUT));
        Verdict::Hold
    }

    fn held(&self) -> Option<(u64, Instant)> {
        self.pieces.values().map(|(record, due)| (record.chunk(), *due)).reduce(|a, b| (a.0.min(b.0), a.1.min(b.1)))
    }

    fn held_bytes(&self) -> usize {
        self.pieces.values().map(|(record, _)| record.buffer_bytes()).sum()
    }

    fn release(&mut self, now: Option<Instant>, released: &mut Vec<Record>) {
        let due = self.pieces.extract_if(|_, (_, due)| now.is_none_or(|now| *due <= now));
        released.extend(due.map(|(_, (record, _))| record));
    }
}

fn joiner(
    value: &'static str,
    max_bytes: usize,
    unwrap: impl FnMut(&mut Record, &mut Shared) -> Option<bool> + Send + 'static,
) -> BoxedStage {
    Box::new(Joiner { unwrap, value, max_bytes, pieces: HashMap::default() })
}

pub(super) fn docker(item: &Item<'_>, scope: &mut Scope<'_>) -> Option<BoxedStage> {
    if scope.has_plain_lines {
        item.warn("has no use here: the lines of docker_sd_configs are plain already");
    }

    let keys = [("output", "log"), ("stream", "stream"), ("timestamp", "time")];
    scope.values.extend(keys.map(|(name, _)| name.to_owned()));
    let mut extractor = Extractor::of_keys(&keys);
    let mut setter = TimeSetter::rfc3339("timestamp");
    Some(joiner("output", usize::MAX, move |record, shared| {
        extractor.run(record, record.line, &mut shared.scratch);
        if let Some(stream) = record.value_span("stream") {
            record.set_label("stream", stream);
        }
        setter.run(record, shared);

        let text = record.value_span("output")?;
        let has_newline = record.text(text).ends_with(b"\n");
        record.line = text.part(0..text.len() - usize::from(has_newline));
        record.set_value("output", Value::Text(record.line));
        Some(has_newline || text.len() < DOCKER_PIECE_BYTES)
    }))
}

pub(super) fn cri(item: &Item<'_>, scope: &mut Scope<'_>) -> Option<BoxedStage> {
    item.keys("max_partial_lines max_partial_line_size max_partial_line_size_truncate");
    // It has no effect, but must be a number.
    item.get("max_partial_lines").number::<u64>();

    let max_bytes = match item.get("max_partial_line_size").size() {
        Some(size) if size > 0 && item.get("max_partial_line_size_truncate").is_true() => size,
        _ => usize::MAX,
    };
    scope.values.extend(["time", "stream", "flags", "content"].map(str::to_owned));
    Some(joiner("content", max_bytes, |record, _| {
        let line = record.line;
        let text = record.line();
        let time = memchr::memchr(b' ', text).filter(|at| *at > 0)?;
        if !matches!(text[time + 1..].first_chunk(), Some(b"stdout " | b"stderr ")) {
            return None;
        }

        let flags_start = time + " stdout ".len();
        let flags_length = text[flags_start..].iter().position(|byte| *byte == b' ').filter(|at| *at > 0)?;
        let flags = flags_start..flags_start + flags_length;
        let is_last = text[flags.clone()] != *b"P";

        record.time = parse_rfc3339(&text[..time]).unwrap_or(record.time);
        record.line = line.part(flags.end + 1..line.len());
        let stream = line.part(time + 1..flags_start - 1);
        record.set_label("stream", stream);
        for (name, span) in
            [("time", line.part(0..time)), ("stream", stream), ("flags", line.part(flags)), ("content", record.line)]
        {
            record.set_value(name, Value::Text(span));
        }
        Some(is_last)
    }))
}
