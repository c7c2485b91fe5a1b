//! The entries of one stripe before they are encoded, and their division into row groups.
//!
//! Streams of one service form a *band*, and small services share one. A band is cut by time. A
//! query of one service, or of a short time, thus reads few groups. Services that write JSON share
//! bands only with each other, because they have no columns in common with the others.

use std::ops::Range;

use hashbrown::HashMap;
use tailwater_model::{Labels, LogId};

use super::service_of;
use crate::block::{BlockOptions, Entry};
use crate::entries::{Entries, EntryPosition};
use crate::group::{MAX_ROWS, Row, StreamTotals};

/// Size of the lines and metadata of a group that is aimed at, in bytes. A query that rebuilds a
/// group has that much in memory.
const GROUP_BYTES: usize = 4 << 20;

/// Memory of a buffered entry besides its text. It bounds stripes of empty lines.
const ENTRY_BYTES: usize = size_of::<BufferedEntry>();

/// Size of the text up to which the buffer grows step by step.
const SMALL_TEXT_BYTES: usize = 2 << 20;

/// Maximum number of streams, so that their table fits into the cache.
const MAX_STREAMS: usize = 1 << 16;

/// Number of timestamps per group from which the cuts of a band are chosen.
const SAMPLES_PER_GROUP: usize = 256;

struct BufferedEntry {
    stream: u32,
    timestamp: i64,
    log: LogId,
    position: EntryPosition,
    /// Range of [`StripeBuffer::text`].
    line: Range<u32>,
    /// Range of [`StripeBuffer::pairs`].
    pairs: Range<u32>,
    /// Size of line and metadata.
    bytes: u32,
}

/// Stream of a stripe.
pub(super) struct BufferedStream {
    pub(super) labels: Labels,
    service: Box<str>,
    pub(super) totals: StreamTotals,
    pub(super) min: i64,
    pub(super) max: i64,
    /// True if its first line looks like JSON. Once the streams are sorted, that of its service.
    is_json: bool,
}

/// Entries in the order in which they were added. Their text has less than 4 GiB.
#[derive(Default)]
pub(super) struct StripeBuffer {
    pub(super) streams: Vec<BufferedStream>,
    numbers: HashMap<Labels, u32>,
    entries: Vec<BufferedEntry>,
    text: Vec<u8>,
    /// Offsets of a name, of its value, and after that.
    pairs: Vec<[u32; 3]>,
}

/// Indexes of the entries of a group, in its order.
pub(super) type GroupEntries = Vec<u32>;

impl StripeBuffer {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn is_full(&self, options: &BlockOptions) -> bool {
        self.text.len() + self.entries.len() * ENTRY_BYTES >= options.stripe_bytes || self.streams.len() >= MAX_STREAMS
    }

    pub(super) fn clear(&mut self) {
        self.streams.clear();
        self.numbers.clear();
        self.entries.clear();
        self.text.clear();
        self.pairs.clear();
    }

    /// Returns the number of a stream. An entry of it must follow.
    pub(super) fn stream(&mut self, labels: &Labels) -> u32 {
        *self.numbers.entry(labels.clone()).or_insert_with(|| {
            let totals = StreamTotals::default();
            let service = service_of(labels).into();
            let labels = labels.clone();
            self.streams.push(BufferedStream { labels, service, totals, min: i64::MAX, max: i64::MIN, is_json: false });
            self.streams.len() as u32 - 1
        })
    }

    /// Makes room for a full stripe once the text is no longer small, so that it is not moved again
    /// and again.
    #[inline]
    pub(super) fn reserve(&mut self, options: &BlockOptions) {
        if self.text.len() >= SMALL_TEXT_BYTES && self.text.capacity() < options.stripe_bytes {
            let factor = options.stripe_bytes / self.text.len();
            self.text.reserve_exact(options.stripe_bytes - self.text.len());
            self.entries.reserve_exact(self.entries.len() * factor);
        }
    }

    pub(super) fn push_all(&mut self, log: LogId, entries: &Entries) {
        for run in &entries.runs {
            let stream = self.stream(&run.stream.labels);
            for (span, position) in entries.entries(run).iter().zip(entries.positions(run)) {
                let metadata = entries.metadata(span);
                let entry =
                    Entry { timestamp: span.timestamp, line: entries.line(span), metadata: &metadata, position };
                self.push(stream, log, &entry);
            }
        }
    }

    pub(super) fn push(&mut self, stream: u32, log: LogId, entry: &Entry<'_>) {
        let start = self.text.len() as u32;
        self.text.extend_from_slice(entry.line);
        let line = start..self.text.len() as u32;

        let first_pair = self.pairs.len() as u32;
        for (name, value) in entry.metadata {
            let name_offset = self.text.len() as u32;
            self.text.extend_from_slice(name.as_bytes());
            let value_offset = self.text.len() as u32;
            self.text.extend_from_slice(value.as_bytes());
            self.pairs.push([name_offset, value_offset, self.text.len() as u32]);
        }
        let pairs = first_pair..self.pairs.len() as u32;
        let bytes = self.text.len() as u32 - start;

        let of = &mut self.streams[stream as usize];
        if of.totals.lines == 0 {
            of.is_json = entry.line.first() == Some(&b'{');
        }
        of.totals.lines += 1;
        of.totals.bytes += line.end - line.start;
        of.totals.metadata_bytes += bytes - (line.end - line.start);
        of.min = of.min.min(entry.timestamp);
        of.max = of.max.max(entry.timestamp);
        self.entries.push(BufferedEntry {
            stream,
            timestamp: entry.timestamp,
            log,
            position: entry.position,
            line,
            pairs,
            bytes,
        });
    }

    /// Sorts the streams, and returns the groups. Nothing may be added afterwards.
    pub(super) fn divide(&mut self, options: &BlockOptions) -> Vec<GroupEntries> {
        self.sort_streams();
        let sorted = self.sorted_entries();
        let target_rows = options.group_rows.clamp(1, MAX_ROWS / 2);

        let mut groups = Vec::new();
        let mut band = 0..0;
        let mut is_json = false;
        for service in self.streams.chunk_by(|a, b| a.service == b.service) {
            let rows: usize = service.iter().map(|stream| stream.totals.lines as usize).sum();
            let starts_band = rows >= target_rows / 2 || service[0].is_json != is_json;
            is_json = service[0].is_json;
            if (starts_band && band.len() >= target_rows / 16) || band.len() >= target_rows / 2 {
                self.cut_band(&sorted[band.clone()], target_rows, &mut groups);
                band.start = band.end;
            }
            band.end += rows;
        }
        self.cut_band(&sorted[band], target_rows, &mut groups);
        groups
    }

    fn sort_streams(&mut self) {
        let mut numbered: Vec<(usize, BufferedStream)> = self.streams.drain(..).enumerate().collect();
        numbered.sort_by(|(_, a), (_, b)| (&a.service, &a.labels).cmp(&(&b.service, &b.labels)));
        for service in numbered.chunk_by_mut(|(_, a), (_, b)| a.service == b.service) {
            let is_json = service.iter().filter(|(_, stream)| stream.is_json).count() * 2 > service.len();
            for (_, stream) in service {
                stream.is_json = is_json;
            }
        }
        numbered.sort_by_key(|(_, stream)| stream.is_json);

        let mut ranks = vec![0; numbered.len()];
        for (rank, (number, stream)) in (0..).zip(numbered) {
            ranks[number] = rank;
            self.streams.push(stream);
        }
        for entry in &mut self.entries {
            entry.stream = ranks[entry.stream as usize];
        }
    }

    /// Returns the indexes of all entries in the order of rows.
    fn sorted_entries(&self) -> Vec<u32> {
        let mut next = Vec::with_capacity(self.streams.len());
        let mut start = 0;
        for stream in &self.streams {
            next.push(start);
            start += stream.totals.lines as usize;
        }

        let mut sorted = vec![0; self.entries.len()];
        for (index, entry) in (0..).zip(&self.entries) {
            sorted[next[entry.stream as usize]] = index;
            next[entry.stream as usize] += 1;
        }

        for (stream, end) in self.streams.iter().zip(next) {
            sorted[end - stream.totals.lines as usize..end].sort_by_key(|index| {
                let entry = &self.entries[*index as usize];
                (entry.timestamp, entry.log, entry.position)
            });
        }
        sorted
    }

    /// Appends the groups of a band.
    fn cut_band(&self, band: &[u32], target_rows: usize, groups: &mut Vec<GroupEntries>) {
        let entry = |index: &u32| &self.entries[*index as usize];
        let bytes: usize = band.iter().map(|index| entry(index).bytes as usize).sum();
        let count = ((band.len() + target_rows / 2) / target_rows).max(bytes.div_ceil(GROUP_BYTES)).max(1);

        // Entries of one time stay together, so the groups of a stream do not overlap.
        let step = (band.len() / (count * SAMPLES_PER_GROUP)).max(1);
        let mut times: Vec<i64> = band.iter().step_by(step).map(|index| entry(index).timestamp).collect();
        times.sort_unstable();
        let cuts: Vec<i64> = (1..count).filter_map(|number| times.get(number * times.len() / count)).copied().collect();
        let mut slices = vec![Vec::new(); count];
        for index in band {
            slices[cuts.partition_point(|cut| *cut <= entry(index).timestamp)].push(*index);
        }

        // Very many entries of one time are cut nevertheless.
        for slice in slices {
            let mut group = Vec::with_capacity(slice.len().min(2 * target_rows));
            let mut bytes = 0;
            for index in slice {
                if group.len() >= 2 * target_rows || bytes >= 2 * GROUP_BYTES {
                    groups.push(std::mem::take(&mut group));
                    bytes = 0;
                }
                bytes += entry(&index).bytes as usize;
                group.push(index);
            }
            if !group.is_empty() {
                groups.push(group);
            }
        }
    }

    /// Returns the names and values of all structured metadata, for [`StripeBuffer::rows`].
    pub(super) fn pairs(&self) -> Vec<(&[u8], &[u8])> {
        let text = |start: u32, end: u32| &self.text[start as usize..end as usize];
        self.pairs.iter().map(|[name, value, end]| (text(*name, *value), text(*value, *end))).collect()
    }

    pub(super) fn rows<'a>(&'a self, group: &GroupEntries, pairs: &'a [(&'a [u8], &'a [u8])]) -> Vec<Row<'a>> {
        let row = |entry: &BufferedEntry| Row {
            stream: entry.stream,
            timestamp: entry.timestamp,
            log: entry.log,
            position: entry.position,
            line: &self.text[entry.line.start as usize..entry.line.end as usize],
            metadata: &pairs[entry.pairs.start as usize..entry.pairs.end as usize],
        };
        group.iter().map(|index| row(&self.entries[*index as usize])).collect()
    }
}
