//! Construction of pushes: writes the protobuf form and records the spans in one pass.

use bytes::Bytes;
use tailwater_model::{Timestamp, varint};

use super::decode::too_many_records;
use super::{EntrySpan, MAX_LABELS_BYTES, MAX_RECORDS, NO_TIMESTAMP, PairSpan, Push, StreamSpan};
use crate::Error;

pub(super) const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// Builds a [`Push`] stream by stream. The labels of a stream precede its entries in the output but
/// may be known last, so its entries are buffered until it ends.
#[derive(Debug)]
pub struct PushBuilder {
    body: Vec<u8>,
    /// Entries of the current stream. Their spans are relative to this buffer until the stream
    /// ends.
    pending: Vec<u8>,
    push: Push,
    /// First entry of the current stream.
    entries_start: usize,
    /// First pair of metadata of the current stream.
    metadata_start: usize,
    /// Most bytes of the push.
    limit: usize,
}

impl Default for PushBuilder {
    fn default() -> Self {
        Self::with_limit(u32::MAX as usize)
    }
}

impl PushBuilder {
    /// A builder for a push of at most `limit` bytes, and never more than 4 GiB.
    pub(crate) fn with_limit(limit: usize) -> Self {
        Self {
            body: Vec::new(),
            pending: Vec::new(),
            push: Push::default(),
            entries_start: 0,
            metadata_start: 0,
            limit: limit.min(u32::MAX as usize),
        }
    }

    /// A builder for a push of about `bytes` bytes.
    #[must_use]
    pub fn with_capacity(bytes: usize) -> Self {
        Self { body: Vec::with_capacity(bytes), ..Self::default() }
    }

    /// Begins a stream. Discards entries added since the last [`PushBuilder::end_stream`].
    pub(crate) fn begin_stream(&mut self) {
        self.pending.clear();
        self.push.entries.truncate(self.entries_start);
        self.push.metadata.truncate(self.metadata_start);
    }

    /// Adds an entry to the current stream.
    ///
    /// # Errors
    /// [`Error::TooLarge`] for more than a push can hold.
    pub fn add_entry<'a>(
        &mut self,
        timestamp: i64,
        line: &[u8],
        metadata: impl Iterator<Item = (&'a [u8], &'a [u8])> + Clone,
    ) -> Result<(), Error> {
        let time = (timestamp != NO_TIMESTAMP)
            .then(|| (timestamp.div_euclid(NANOS_PER_SECOND), timestamp.rem_euclid(NANOS_PER_SECOND)));
        let time_len = time.map_or(0, |(s, n)| integer_len(s as u64) + integer_len(n as u64));
        let pairs = metadata.clone().map(|(n, v)| bytes_len(bytes_len(n.len()) + bytes_len(v.len()))).sum::<usize>();
        let len = time.map_or(0, |_| bytes_len(time_len)) + bytes_len(line.len()) + pairs;
        self.check_size(len)?;
        if self.push.entries.len() >= MAX_RECORDS {
            return Err(too_many_records());
        }
        let out = &mut self.pending;
        write_header(out, 0x12, len);
        if let Some((seconds, nanos)) = time {
            write_header(out, 0x0a, time_len);
            write_integer(out, 0x08, seconds as u64);
            write_integer(out, 0x10, nanos as u64);
        }
        write_header(out, 0x12, line.len());
        let line_offset = out.len();
        out.extend_from_slice(line);
        let metadata_start = self.push.metadata.len();
        for (name, value) in metadata {
            if self.push.metadata.len() >= MAX_RECORDS {
                return Err(too_many_records());
            }
            write_header(out, 0x1a, bytes_len(name.len()) + bytes_len(value.len()));
            write_header(out, 0x0a, name.len());
            let name_offset = out.len();
            out.extend_from_slice(name);
            write_header(out, 0x12, value.len());
            let value_offset = out.len();
            out.extend_from_slice(value);
            self.push.metadata.push(PairSpan {
                name_offset: name_offset as u32,
                name_len: name.len() as u32,
                value_offset: value_offset as u32,
                value_len: value.len() as u32,
            });
        }
        self.push.entries.push(EntrySpan {
            timestamp,
            line_offset: line_offset as u32,
            line_len: line.len() as u32,
            metadata_start: metadata_start as u32,
            metadata_len: (self.push.metadata.len() - metadata_start) as u32,
        });
        Ok(())
    }

    /// Ends the current stream. `labels` is its label text.
    ///
    /// # Errors
    /// [`Error::TooLarge`] for more than a push can hold.
    pub fn end_stream(&mut self, labels: &[u8]) -> Result<(), Error> {
        if labels.len() > MAX_LABELS_BYTES {
            let text = format!("stream labels size too large than max ({} vs {MAX_LABELS_BYTES})", labels.len());
            return Err(Error::TooLarge(text.into()));
        }
        if self.push.streams.len() >= MAX_RECORDS {
            return Err(too_many_records());
        }
        self.check_size(labels.len())?;
        let out = &mut self.body;
        write_header(out, 0x0a, bytes_len(labels.len()) + self.pending.len());
        write_header(out, 0x0a, labels.len());
        let labels_offset = out.len() as u32;
        out.extend_from_slice(labels);
        let base = out.len() as u32;
        out.append(&mut self.pending);
        for entry in &mut self.push.entries[self.entries_start..] {
            entry.line_offset += base;
        }
        for pair in &mut self.push.metadata[self.metadata_start..] {
            pair.name_offset += base;
            pair.value_offset += base;
        }
        self.push.streams.push(StreamSpan {
            labels_offset,
            labels_len: labels.len() as u32,
            entries_start: self.entries_start as u32,
            entries_len: (self.push.entries.len() - self.entries_start) as u32,
        });
        self.entries_start = self.push.entries.len();
        self.metadata_start = self.push.metadata.len();
        Ok(())
    }

    fn check_size(&self, more: usize) -> Result<(), Error> {
        // Bound of the keys and lengths of the fields written next.
        const HEADERS: usize = 64;
        let total = self.body.len().saturating_add(self.pending.len()).saturating_add(more).saturating_add(HEADERS);
        if total > self.limit {
            let text = format!("message size too large than max ({total} vs {})", self.limit);
            return Err(Error::TooLarge(text.into()));
        }
        Ok(())
    }

    /// Returns the push, without a stream that has not ended.
    #[must_use]
    pub fn finish(mut self) -> Push {
        self.begin_stream();
        self.push.body = Bytes::from(self.body);
        self.push
    }
}

/// An entry of a push request.
#[derive(Clone, Copy, Debug)]
pub struct PushEntry<'a> {
    /// The time of the entry.
    pub timestamp: Timestamp,
    /// The line.
    pub line: &'a [u8],
    /// Names and values of the structured metadata.
    pub metadata: &'a [(&'a str, &'a str)],
}

/// Encodes a request body of the type `application/x-protobuf`: snappy-compressed protobuf.
/// `streams` are pairs of label text and entries.
///
/// # Errors
/// [`Error::TooLarge`] for more than a push can hold (4 GiB, [`MAX_RECORDS`],
/// [`MAX_LABELS_BYTES`]).
pub fn encode_request<'a, E>(streams: impl IntoIterator<Item = (&'a str, E)>) -> Result<Vec<u8>, Error>
where
    E: IntoIterator<Item = PushEntry<'a>>,
{
    let mut push = PushBuilder::default();
    for (labels, entries) in streams {
        push.begin_stream();
        for entry in entries {
            let metadata = entry.metadata.iter().map(|(n, v)| (n.as_bytes(), v.as_bytes()));
            push.add_entry(entry.timestamp.nanos(), entry.line, metadata)?;
        }
        push.end_stream(labels.as_bytes())?;
    }
    encode_snappy(&push.finish())
}

/// Compresses the protobuf form of a push, which makes it a request body of the type
/// `application/x-protobuf`.
///
/// # Errors
/// [`Error::TooLarge`] for more than a push can hold.
pub fn encode_snappy(push: &Push) -> Result<Vec<u8>, Error> {
    snap::raw::Encoder::new().compress_vec(&push.body).map_err(|e| Error::TooLarge(e.to_string().into()))
}

/// Copies some entries into a new push. `streams` are pairs of label text and entries of `push`.
///
/// # Errors
/// [`Error::TooLarge`] for more than a push can hold.
pub fn extract<'a>(push: &Push, streams: impl IntoIterator<Item = (&'a [u8], &'a [EntrySpan])>) -> Result<Push, Error> {
    let streams: Vec<_> = streams.into_iter().collect();
    let entries: usize = streams.iter().map(|(_, entries)| entries.len()).sum();
    let share = push.body.len().div_ceil(push.entries.len().max(1)).saturating_mul(entries);

    let mut extracted = PushBuilder::with_capacity(share.min(push.body.len()));
    for (labels, entries) in streams {
        extracted.begin_stream();
        for entry in entries {
            extracted.add_entry(entry.timestamp, push.line(entry), push.metadata(entry))?;
        }
        extracted.end_stream(labels)?;
    }
    Ok(extracted.finish())
}

/// Writes the key and length of a length-delimited field.
#[inline]
pub(super) fn write_header(out: &mut Vec<u8>, key: u8, len: usize) {
    out.push(key);
    varint::write(out, len as u64);
}

/// Writes an integer field. Proto3 omits zeros.
#[inline]
pub(super) fn write_integer(out: &mut Vec<u8>, key: u8, value: u64) {
    if value != 0 {
        out.push(key);
        varint::write(out, value);
    }
}

/// Size of an integer field, key included.
#[inline]
pub(super) fn integer_len(value: u64) -> usize {
    if value == 0 { 0 } else { 1 + varint::len(value) }
}

/// Size of a length-delimited field of `len` bytes, key included.
#[inline]
pub(super) fn bytes_len(len: usize) -> usize {
    1 + varint::len(len as u64) + len
}
