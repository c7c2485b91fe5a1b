//! The unit in which lines leave a source.

use std::fmt::Write as _;
use std::ops::Range;
use std::sync::Arc;

use tailwater_meaning::Level;
use tailwater_model::{Labels, Timestamp};

use crate::Progress;

/// Name of the metadata with the time that a sender of syslog has given a message.
pub const SENDER_TIME: &str = "sender_time";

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

/// A fact about one entry, which would need a [`Stream`] for each entry as metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// The number of its first line in its file, from 1.
    LineNumber(u64),
    /// Its level, which replaces that of its stream.
    Level(Level),
    /// The time in the header of a syslog message.
    SenderTime(jiff::Timestamp),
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
    /// The fact that its stream does not have.
    pub detail: Option<Detail>,
}

impl<'a> Entry<'a> {
    /// Its structured metadata, without the line number. `buffer` takes the text of a value.
    pub fn metadata(self, buffer: &'a mut String) -> impl Iterator<Item = (&'a str, &'a str)> {
        let own = match self.detail {
            Some(Detail::Level(level)) => Some(("level", level.name())),
            Some(Detail::SenderTime(time)) => {
                buffer.clear();
                let _infallible = write!(buffer, "{time}");
                Some((SENDER_TIME, buffer.as_str()))
            }
            Some(Detail::LineNumber(_)) | None => None,
        };

        let shared = self.stream.metadata.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        shared.filter(move |(name, _)| own.is_none_or(|(replaced, _)| replaced != *name)).chain(own)
    }
}

#[derive(Debug)]
struct Span {
    time: Timestamp,
    text: Range<u32>,
    stream: u32,
    /// An index of the chunk's details, or [`NO_DETAIL`].
    detail: u32,
}

const NO_DETAIL: u32 = u32::MAX;

/// Entries with the position after them. Their text is copied into one buffer, so that a waiting
/// chunk does not keep the larger buffers of its input alive.
#[derive(Debug, Default)]
pub struct Chunk {
    streams: Vec<Arc<Stream>>,
    text: Vec<u8>,
    spans: Vec<Span>,
    details: Vec<Detail>,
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
        self.spans.push(Span { time, text: start..self.text.len() as u32, stream: index as u32, detail: NO_DETAIL });
    }

    /// Gives the last entry a detail, if there is one.
    pub(crate) fn attach(&mut self, detail: Option<Detail>) {
        if let Some(detail) = detail
            && let Some(span) = self.spans.last_mut()
        {
            span.detail = self.details.len() as u32;
            self.details.push(detail);
        }
    }

    /// Replaces each [`Detail::Level`] by the level that the text of its entry shows, if any.
    pub(crate) fn prefer_own_levels(&mut self) {
        for span in &self.spans {
            if let Some(Detail::Level(level)) = self.details.get_mut(span.detail as usize) {
                let own =
                    tailwater_meaning::level::of_line(&self.text[span.text.start as usize..span.text.end as usize]);
                if own != Level::Unknown {
                    *level = own;
                }
            }
        }
    }

    /// Adds all present entries once more for each of `streams`. They share their text.
    pub(crate) fn repeat_for(&mut self, streams: &[Arc<Stream>]) {
        let count = self.spans.len();
        for stream in streams {
            let stream_index = self.streams.len() as u32;
            self.streams.push(Arc::clone(stream));
            for index in 0..count {
                let span = &self.spans[index];
                self.spans.push(Span { stream: stream_index, text: span.text.clone(), ..*span });
            }
        }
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
            detail: self.details.get(span.detail as usize).copied(),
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
        let entries = size_of_val(&self.spans[..]) + size_of_val(&self.details[..]);
        size_of::<Self>() + self.text.len() + entries + self.stream_bytes + progress
    }

    pub(crate) fn reserve(&mut self, bytes: usize) {
        self.text.reserve(bytes);
    }

    pub(crate) fn shrink(&mut self) {
        self.text.shrink_to_fit();
        self.spans.shrink_to_fit();
        self.details.shrink_to_fit();
    }

    /// Merges the two outputs of an input, whose entries are completed at different moments.
    pub(crate) fn sort_by_time(&mut self) {
        if self.streams.len() > 1 {
            self.spans.sort_by_key(|span| span.time);
        }
    }
}
