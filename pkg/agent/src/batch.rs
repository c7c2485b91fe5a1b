//! Turns chunks into the body of a push.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use tailwater_logql::level;
use tailwater_model::{Labels, Timestamp};
use tailwater_sessions::{Level, source_of};
use tailwater_source::{Entry, Event, Progress};
use tailwater_visibility::redact::{Redactor, Scratch};
use tailwater_wire::compress::BodyLimits;
use tailwater_wire::push::{RequestBuilder, decode_snappy, encode_snappy, extract};

use crate::enrich::Metadata;
use crate::pipeline::Pipeline;
use crate::tally::Totals;
use crate::{Enricher, Tally};

/// The treatment of the lines of a source.
pub struct Processing {
    /// Adds metadata.
    pub enricher: Enricher,
    /// Drop, rewrite and relabel lines.
    pub stages: Option<Pipeline>,
}

/// The body of a push.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Body {
    /// Protobuf, compressed with snappy.
    pub bytes: Bytes,
    /// The number of its entries.
    pub lines: u64,
    /// The tenant, if it is not that of the destination.
    pub tenant: Option<Arc<str>>,
}

impl Body {
    /// The first and the second half of the lines. `None` for a single line.
    pub(crate) fn split(&self) -> Option<[Self; 2]> {
        let push = decode_snappy(&self.bytes, &BodyLimits::default()).ok().filter(|push| push.entries.len() > 1)?;
        let middle = push.entries.len() / 2;
        let half = |index: usize| {
            let streams = push.streams().iter().map(|stream| {
                let entries = push.entries(stream);
                let at = middle.saturating_sub(stream.entries_start as usize).min(entries.len());
                (push.labels(stream), [&entries[..at], &entries[at..]][index])
            });
            let half = extract(&push, streams.filter(|(_, entries)| !entries.is_empty())).ok()?;
            Some(Self {
                bytes: encode_snappy(&half).ok()?.into(),
                lines: half.entries.len() as u64,
                tenant: self.tenant.clone(),
            })
        };
        Some([half(0)?, half(1)?])
    }
}

#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) body: Body,
    pub(crate) progress: Vec<Progress>,
    /// The lines of the body that their source cannot read again.
    pub(crate) volatile: u64,
    /// Lines that stages have dropped.
    pub(crate) filtered: u64,
    /// Lines that stages have grown beyond the size of any push.
    pub(crate) oversized: u64,
}

/// Builds one batch after the other.
pub struct BatchEncoder {
    /// The treatment of each group of sources.
    groups: Vec<Processing>,
    streams: Streams,
}

/// The streams of a request.
#[derive(Default)]
struct Streams {
    request: RequestBuilder,
    numbers: HashMap<Labels, usize>,
    /// The streams of the last lines, which spare the next one the map.
    recent: Vec<(Labels, usize)>,
    /// The labels that each stream is sent with, and its counts.
    sent: Vec<(Labels, Totals)>,
    tally: Option<Arc<Tally>>,
    redactor: Option<(Redactor, Scratch)>,
}

impl Streams {
    const MAX_RECENT: usize = 8;

    fn number(&mut self, is_same: impl Fn(&Labels) -> bool, labels: impl FnOnce() -> Labels) -> usize {
        if let Some((_, number)) = self.recent.iter().find(|(labels, _)| is_same(labels)) {
            return *number;
        }
        let labels = labels();
        let number = *self.numbers.entry(labels.clone()).or_insert_with(|| {
            let redact = |redactor: &Redactor| {
                labels.iter().map(|(name, value)| (name.into(), redactor.redact_str(value).into())).collect()
            };
            let sent = self
                .redactor
                .as_ref()
                .map_or_else(|| labels.clone(), |(redactor, _)| Labels::from_pairs(redact(redactor)));
            let sent = self.tally.as_ref().map_or_else(|| sent.clone(), |tally| tally.stored_labels(&sent));
            self.request.add_stream(&self.sent.push_mut((sent, Totals::default())).0.to_string())
        });
        self.recent.truncate(Self::MAX_RECENT - 1);
        self.recent.insert(0, (labels, number));
        number
    }

    #[inline]
    fn push(&mut self, number: usize, time: Timestamp, line: &[u8], metadata: &[(&str, &str)]) {
        if self.tally.is_some() {
            let (labels, totals) = &mut self.sent[number];
            totals[1 + Level::of_detected(level::detect(labels, metadata, line)).counted_as()] += 1;
            totals[0] += line.len() as u64;
        }
        let Some((redactor, scratch)) = &mut self.redactor else {
            return self.request.add_entry(number, time, line, metadata);
        };
        let values: smallvec::SmallVec<[_; 6]> = metadata.iter().map(|(_, value)| redactor.redact_str(value)).collect();
        let metadata: Metadata<'_> = metadata.iter().zip(&values).map(|((name, _), value)| (*name, &**value)).collect();
        self.request.add_entry(number, time, redactor.redact(line, scratch).unwrap_or(line), &metadata);
    }

    /// Returns `None` if stages drop the entry.
    fn add(&mut self, entry: Entry<'_>, processing: &mut Processing) -> Option<()> {
        let found = processing.enricher.enrich(entry);
        let Some(stages) = &mut processing.stages else {
            let number = self.number(|labels| labels.ptr_eq(&entry.stream.labels), || entry.stream.labels.clone());
            self.push(number, entry.time, entry.line, &found.metadata());
            return Some(());
        };
        let (record, labels) = stages.run(entry, &found.metadata())?;
        let number = self.number(|known| known.ptr_eq(&labels), || labels.clone());
        self.push(number, record.time, record.line(), &record.metadata());
        Some(())
    }
}

impl BatchEncoder {
    /// `groups` has an item for each group of sources.
    pub fn new(groups: Vec<Processing>) -> Self {
        Self { groups, streams: Streams::default() }
    }

    /// Counts all lines, and sends the labels that the tally knows.
    #[must_use]
    pub fn with_tally(mut self, tally: Option<Arc<Tally>>) -> Self {
        self.streams.tally = tally;
        self
    }

    /// Redacts lines, labels and metadata after their stages.
    #[must_use]
    pub fn with_redactor(mut self, redactor: Option<Redactor>) -> Self {
        self.streams.redactor = redactor.map(|redactor| (redactor, Scratch::default()));
        self
    }

    pub(crate) fn encode(&mut self, events: &[Event]) -> Batch {
        let (mut batch, Self { groups, streams }) = (Batch::default(), self);
        streams.numbers.clear();
        streams.recent.clear();
        for event in events {
            let Event::Lines(chunk) = event else { continue };
            let before = batch.body.lines;
            for entry in chunk.entries().filter(|entry| !entry.is_stored) {
                match streams.add(entry, &mut groups[entry.stream.group]) {
                    Some(()) => batch.body.lines += 1,
                    None => batch.filtered += 1,
                }
            }
            match &chunk.progress {
                Some(progress) => batch.progress.push(progress.clone()),
                None => batch.volatile += batch.body.lines - before,
            }
        }
        for (labels, totals) in streams.sent.drain(..) {
            streams.tally.iter().for_each(|tally| tally.add(source_of(|name| labels.get(name)), &totals));
        }
        match streams.request.finish() {
            Ok(bytes) => batch.body.bytes = Bytes::copy_from_slice(bytes),
            Err(_) => (batch.oversized, batch.body.lines, batch.volatile) = (batch.body.lines, 0, 0),
        }
        batch
    }
}
