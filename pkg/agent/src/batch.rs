//! Turns chunks into the body of a push.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::sync::Arc;

use smallvec::SmallVec;
use tailwater_client::push::{BodyBuilder, BodyFormat};
use tailwater_meaning::{Level, level};
use tailwater_model::{Labels, Timestamp};
use tailwater_sessions::{counted_as, source_of};
use tailwater_source::{Detail, Entry, Event, Progress};
use tailwater_visibility::redact::{Redactor, Scratch};

use crate::enrich::Metadata;
use crate::fanout::Encoded;
use crate::pipeline::Pipeline;
use crate::tally::Totals;
use crate::{Enricher, Tally};

const MAX_RECENT: usize = 8;
/// Name of the metadata with the number of a line in its file.
const LINE_NUMBER: &str = "line";

/// The treatment of the lines of a source.
pub struct Processing {
    /// Adds metadata.
    pub enricher: Enricher,
    /// Drop, rewrite and relabel lines.
    pub stages: Option<Pipeline>,
}

#[derive(Default)]
pub(crate) struct Batch {
    /// `None` if no line is left to send.
    pub(crate) encoded: Option<Encoded>,
    pub(crate) progress: Vec<Progress>,
    /// Lines that stages have dropped.
    pub(crate) filtered: u64,
    /// Lines that stages have grown beyond the size of any push.
    pub(crate) oversized: u64,
}

/// Builds one batch after the other.
pub struct BatchEncoder {
    /// The treatment of each group of sources.
    groups: Vec<Processing>,
    request: Request,
    /// The text of a line number.
    digits: String,
}

impl BatchEncoder {
    /// `groups` has an item for each group of sources.
    pub fn new(groups: Vec<Processing>) -> Self {
        Self { groups, request: Request::default(), digits: String::new() }
    }

    /// Sets the format of the bodies. Disk buffers and sessions take only protobuf, the default.
    #[must_use]
    pub fn with_format(mut self, format: BodyFormat) -> Self {
        self.request.builder = BodyBuilder::new(format);
        self
    }

    /// Counts all lines, and sends the labels that the tally knows.
    #[must_use]
    pub fn with_tally(mut self, tally: Option<Arc<Tally>>) -> Self {
        self.request.tally = tally;
        self
    }

    /// Redacts lines, labels and metadata after their stages.
    #[must_use]
    pub fn with_redactor(mut self, redactor: Option<Redactor>) -> Self {
        self.request.redactor = redactor;
        self
    }

    pub(crate) fn encode(&mut self, events: &[Event]) -> Batch {
        let mut batch = Batch::default();
        let mut volatile_lines = 0;
        let numbers_lines = self.request.tally.as_ref().is_some_and(|tally| tally.numbers_lines());

        for event in events {
            let Event::Lines(chunk) = event else { continue };

            let lines_before = self.request.builder.lines();
            for entry in chunk.entries().filter(|entry| !entry.is_stored) {
                self.digits.clear();
                if numbers_lines && let Some(Detail::LineNumber(number)) = entry.detail {
                    let _infallible = write!(self.digits, "{number}");
                }

                if !self.request.add(entry, &self.digits, &mut self.groups[entry.stream.group]) {
                    batch.filtered += 1;
                }
            }

            match &chunk.progress {
                Some(progress) => batch.progress.push(progress.clone()),
                None => volatile_lines += self.request.builder.lines() - lines_before,
            }
        }

        self.request.close_streams();
        let lines = self.request.builder.lines();
        match self.request.builder.finish() {
            Some(_) if lines == 0 => {}
            Some(body) => batch.encoded = Some(Encoded { body, volatile_lines }),
            None => batch.oversized = lines,
        }
        batch
    }
}

#[inline]
fn numbered<'a>(mut metadata: Metadata<'a>, line_number: &'a str) -> Metadata<'a> {
    if !line_number.is_empty() && metadata.iter().all(|(name, _)| *name != LINE_NUMBER) {
        metadata.push((LINE_NUMBER, line_number));
    }
    metadata
}

/// A stream of the present request.
struct Stream {
    /// The labels that it is sent with.
    labels: Labels,
    /// The level that they name.
    level: Option<Level>,
    totals: Totals,
}

/// The push that is being built.
#[derive(Default)]
struct Request {
    builder: BodyBuilder,
    streams: Vec<Stream>,
    numbers: HashMap<Labels, usize>,
    /// The streams of the last lines, which spare the next one the map.
    recent: Vec<(Labels, usize)>,
    tally: Option<Arc<Tally>>,
    redactor: Option<Redactor>,
    scratch: Scratch,
}

impl Request {
    /// Returns false if stages drop the entry. An empty `line_number` is not sent.
    fn add(&mut self, entry: Entry<'_>, line_number: &str, processing: &mut Processing) -> bool {
        let found = processing.enricher.enrich(entry);
        let Some(stages) = &mut processing.stages else {
            let number = self.stream_number(&entry.stream.labels);
            self.push(number, entry.time, entry.line, &numbered(found.metadata(), line_number));
            return true;
        };

        let Some((record, labels)) = stages.run(entry, &found.metadata()) else { return false };
        let number = self.stream_number(&labels);
        self.push(number, record.time, record.line(), &numbered(record.metadata(), line_number));
        true
    }

    #[inline]
    fn stream_number(&mut self, labels: &Labels) -> usize {
        if let Some((_, number)) = self.recent.iter().find(|(known, _)| known.ptr_eq(labels)) {
            return *number;
        }

        let number = match self.numbers.get(labels) {
            Some(number) => *number,
            None => self.add_stream(labels),
        };
        self.recent.truncate(MAX_RECENT - 1);
        self.recent.insert(0, (labels.clone(), number));
        number
    }

    fn add_stream(&mut self, labels: &Labels) -> usize {
        let mut sent = labels.clone();
        if let Some(redactor) = &self.redactor {
            let redacted =
                labels.iter().map(|(name, value)| (name.into(), redactor.redact_field_str(name, value).into()));
            sent = Labels::from_pairs(redacted.collect());
        }
        if let Some(tally) = &self.tally {
            sent = tally.stored_labels(&sent);
        }

        let number = self.builder.add_stream(&sent);
        let level = level::from_labels(sent.iter()).map(Level::of_detected);
        self.streams.push(Stream { labels: sent, level, totals: Totals::default() });
        self.numbers.insert(labels.clone(), number);
        number
    }

    #[inline]
    fn push(&mut self, number: usize, time: Timestamp, line: &[u8], metadata: &[(&str, &str)]) {
        if self.tally.is_some() {
            let stream = &mut self.streams[number];
            let level = level::of_entry(stream.level, metadata, line);
            stream.totals[0] += line.len() as u64;
            stream.totals[1 + counted_as(level)] += 1;
        }

        let Some(redactor) = &self.redactor else {
            return self.builder.add_entry(number, time, line, metadata);
        };
        let values: SmallVec<_, 6> =
            metadata.iter().map(|(name, value)| redactor.redact_field_str(name, value)).collect();
        let metadata: Metadata<'_> = metadata.iter().zip(&values).map(|((name, _), value)| (*name, &**value)).collect();
        let line = redactor.redact(line, &mut self.scratch).unwrap_or(line);
        self.builder.add_entry(number, time, line, &metadata);
    }

    /// Adds the counts of the streams to the tally, and forgets them.
    fn close_streams(&mut self) {
        self.numbers.clear();
        self.recent.clear();

        for Stream { labels, totals, .. } in self.streams.drain(..) {
            if let Some(tally) = &self.tally {
                tally.add(source_of(|name| labels.get(name)), &totals);
            }
        }
    }
}
