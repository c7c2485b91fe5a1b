//! The unit in which lines leave a source.

use std::ops::Range;
use std::sync::Arc;

use tailwater_model::{Labels, Timestamp};

use crate::Progress;

/// The labels and metadata that consecutive lines of an input share.
#[derive(Debug, PartialEq, Eq)]
pub struct Stream {
    /// Name of the input for people, such as `api-2` or `app.log`.
    pub name: Arc<str>,
    /// Stream labels.
    pub labels: Labels,
    /// Structured metadata of each line.
    pub metadata: Vec<(String, String)>,
    /// The caller's number for the source, from [`Options::group`](crate::Options::group).
    pub group: usize,
}

/// A line, or several joined lines.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// Labels and metadata, shared with neighbouring entries.
    pub stream: &'a Arc<Stream>,
    /// The time to send.
    pub time: Timestamp,
    /// The text without the line ending.
    pub line: &'a [u8],
    /// True if an earlier run has sent the entry, so that it is only printed.
    pub is_stored: bool,
    /// True if it is older than the history that the user asked for.
    pub is_backlog: bool,
    /// True if it was in a file before the start, so that `time` says nothing about its age.
    pub is_undated: bool,
}

#[derive(Debug)]
struct Span {
    time: Timestamp,
    text: Range<u32>,
    stream: u32,
}

/// Entries with the position after them. Their text is copied into one buffer, so that a waiting
/// chunk does not keep the larger buffers of its input alive.
#[derive(Debug, Default)]
pub struct Chunk {
    streams: Vec<Arc<Stream>>,
    text: Vec<u8>,
    spans: Vec<Span>,
    /// An earlier run has sent the entries from this time on.
    pub(crate) stored_from: Option<Timestamp>,
    /// Earlier entries are backlog.
    pub(crate) backlog_until: Option<Timestamp>,
    pub(crate) is_undated: bool,
    /// Memory of streams that no other chunk shares.
    pub stream_bytes: usize,
    /// The change of position once the entries are stored. `None` if they cannot be read again.
    pub progress: Option<Progress>,
}

impl Chunk {
    /// Sources send a chunk at about this size.
    pub(crate) const TARGET_BYTES: usize = 128 << 10;

    /// Appends an entry.
    pub fn push(&mut self, stream: &Arc<Stream>, time: Timestamp, line: &[u8]) {
        // Inputs alternate between at most two streams.
        let mut recent = self.streams.iter().enumerate().rev().take(2);
        let index = match recent.find(|(_, known)| Arc::ptr_eq(known, stream)) {
            Some((index, _)) => index,
            None => {
                self.streams.push(Arc::clone(stream));
                self.streams.len() - 1
            }
        };

        let start = self.text.len() as u32;
        self.text.extend_from_slice(line);
        self.spans.push(Span { time, text: start..self.text.len() as u32, stream: index as u32 });
    }

    /// The entries in order.
    pub fn entries(&self) -> impl ExactSizeIterator<Item = Entry<'_>> {
        self.entries_from(0)
    }

    /// The entries after the first `skipped`.
    pub fn entries_from(&self, skipped: usize) -> impl ExactSizeIterator<Item = Entry<'_>> {
        self.spans.get(skipped..).unwrap_or_default().iter().map(|span| Entry {
            stream: &self.streams[span.stream as usize],
            time: span.time,
            line: &self.text[span.text.start as usize..span.text.end as usize],
            is_backlog: Some(span.time) < self.backlog_until,
            is_undated: self.is_undated,
            is_stored: self.stored_from.is_some_and(|from| span.time >= from),
        })
    }

    /// The name, lines and bytes of each series of entries with one stream.
    pub(crate) fn totals(&self) -> impl Iterator<Item = (&Arc<str>, u64, u64)> {
        self.spans.chunk_by(|a, b| a.stream == b.stream).map(|spans| {
            let bytes = spans.iter().map(|span| span.text.len() as u64).sum();
            (&self.streams[spans[0].stream as usize].name, spans.len() as u64, bytes)
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// Returns true if the chunk should be sent.
    pub fn is_full(&self) -> bool {
        self.bytes() >= Self::TARGET_BYTES
    }

    /// Approximate memory, once [`Self::shrink`] has been called.
    pub(crate) fn bytes(&self) -> usize {
        let progress = self.progress.as_ref().map_or(0, Progress::bytes);
        size_of::<Self>() + self.text.len() + size_of_val(&self.spans[..]) + self.stream_bytes + progress
    }

    pub(crate) fn reserve(&mut self, bytes: usize) {
        self.text.reserve(bytes);
    }

    pub(crate) fn shrink(&mut self) {
        self.text.shrink_to_fit();
        self.spans.shrink_to_fit();
    }

    /// Merges the two outputs of an input, whose entries are completed at different moments.
    pub(crate) fn sort_by_time(&mut self) {
        if self.streams.len() > 1 {
            self.spans.sort_by_key(|span| span.time);
        }
    }
}
