//! Binary format of matched lines without their text. `pkg/cluster/PROTOCOL.md` describes it.
//!
//! Invariants:
//! * A label set is sent once while the dictionary contains it, and by its number afterwards. Equal
//!   label sets have one number, and the reader returns them as one shared [`LabelSet`].
//! * The dictionary has at most [`MAX_ENTRIES`] entries and [`MAX_DICTIONARY_BYTES`] on both sides.
//! * No input makes the reader panic. Its memory is proportional to the length of the input.

use std::mem::size_of;

use hashbrown::HashMap;
use tailwater_model::varint::{self, VarintError};
use tailwater_model::{Category, LabelPair, LabelSet, Seq, Timestamp};
use tailwater_wire::log::MatchedLine;

use super::DecodeError;

/// Maximum number of dictionary entries.
pub(super) const MAX_ENTRIES: usize = if cfg!(test) { 16 } else { 8192 };

/// Size at which the dictionary is full, in bytes. The last entry may exceed it.
pub(super) const MAX_DICTIONARY_BYTES: usize = if cfg!(test) { 2048 } else { 1 << 20 };

/// Minimum length of an encoded line in bytes.
const MIN_LINE_BYTES: usize = 7;

/// Code of a new dictionary entry.
const NEW_ENTRY: u64 = 0;

/// Code of a new dictionary entry before which the dictionary is cleared.
const CLEAR_DICTIONARY: u64 = 1;

/// Code of the first dictionary entry.
const FIRST_ENTRY: u64 = 2;

/// Encodes lines. Each stream of lines has its own writer.
#[derive(Default)]
pub(super) struct LineWriter {
    /// Numbers of entries by the address of the label set and the stream hash.
    entries: HashMap<(usize, u64), u32>,
    /// Keeps the label sets alive, so that their addresses remain unique.
    retained_sets: Vec<LabelSet>,
    /// Numbers of label sets by value. Equal sets may have several addresses.
    sets: HashMap<LabelSet, u32>,
    count: u32,
    bytes: usize,
}

/// Decodes the output of a [`LineWriter`].
#[derive(Default)]
pub(super) struct LineReader {
    entries: Vec<(LabelSet, u64)>,
    sets: Vec<LabelSet>,
    bytes: usize,
}

/// Values that are predicted for the next line. Only differences from them are encoded.
#[derive(Clone, Copy, Default)]
struct Prediction {
    timestamp: i64,
    accepted_at: i64,
    seq: Seq,
    index: i64,
    offset: i64,
}

fn write_signed(out: &mut Vec<u8>, number: i64) {
    varint::write(out, varint::zigzag(number));
}

fn write_text(out: &mut Vec<u8>, text: &str) {
    varint::write(out, text.len() as u64);
    out.extend_from_slice(text.as_bytes());
}

impl LineWriter {
    /// Returns the encoded lines.
    pub(super) fn write<'l>(&mut self, lines: impl ExactSizeIterator<Item = &'l MatchedLine>) -> Vec<u8> {
        let mut out = Vec::with_capacity(16 + lines.len() * 16);
        varint::write(&mut out, lines.len() as u64);
        let mut prediction = Prediction::default();
        let mut last: Option<(&MatchedLine, u32)> = None;
        for line in lines {
            let entry = match last {
                Some((previous, entry))
                    if previous.labels.ptr_eq(&line.labels) && previous.stream_hash == line.stream_hash =>
                {
                    varint::write(&mut out, u64::from(entry) + FIRST_ENTRY);
                    entry
                }
                _ => self.entry(line, &mut out),
            };
            last = Some((line, entry));
            write_signed(&mut out, line.timestamp.0.wrapping_sub(prediction.timestamp));
            write_signed(&mut out, line.accepted_at.0.wrapping_sub(prediction.accepted_at));
            write_signed(&mut out, line.seq.get().wrapping_sub(prediction.seq.get()).cast_signed());
            write_signed(&mut out, i64::from(line.index) - prediction.index);
            write_signed(&mut out, i64::from(line.offset) - prediction.offset);
            varint::write(&mut out, line.len.into());
            prediction = Prediction::after(line);
        }
        out
    }

    /// Writes the code of a line's labels, followed by a new dictionary entry if necessary.
    fn entry(&mut self, line: &MatchedLine, out: &mut Vec<u8>) -> u32 {
        let key = (line.labels.address(), line.stream_hash);
        if let Some(entry) = self.entries.get(&key) {
            varint::write(out, u64::from(*entry) + FIRST_ENTRY);
            return *entry;
        }
        if self.count as usize >= MAX_ENTRIES || self.bytes > MAX_DICTIONARY_BYTES {
            *self = Self::default();
            varint::write(out, CLEAR_DICTIONARY);
        } else {
            varint::write(out, NEW_ENTRY);
        }
        out.extend_from_slice(&line.stream_hash.to_le_bytes());
        self.bytes += entry_size(&line.labels);
        match self.sets.get(&line.labels) {
            Some(set) => varint::write(out, u64::from(*set) + 1),
            None => {
                varint::write(out, 0);
                let pairs = line.labels.pairs();
                varint::write(out, pairs.len() as u64);
                for pair in pairs {
                    out.push(match pair.category {
                        Category::Stream => 0,
                        Category::Metadata => 1,
                        Category::Parsed => 2,
                    });
                    write_text(out, &pair.name);
                    write_text(out, &pair.value);
                }
                let number = self.sets.len() as u32;
                self.sets.insert(line.labels.clone(), number);
            }
        }
        let entry = self.count;
        self.count += 1;
        self.entries.insert(key, entry);
        self.retained_sets.push(line.labels.clone());
        entry
    }
}

/// Returns the number of bytes that an entry adds to the dictionary.
pub(super) fn entry_size(set: &LabelSet) -> usize {
    size_of::<LabelSet>() + set.heap_bytes()
}

impl Prediction {
    fn after(line: &MatchedLine) -> Self {
        Self {
            timestamp: line.timestamp.0,
            accepted_at: line.accepted_at.0,
            seq: line.seq,
            index: i64::from(line.index) + 1,
            offset: i64::from(line.offset) + i64::from(line.len),
        }
    }
}

/// Unread part of the input.
struct ByteReader<'a>(&'a [u8]);

impl<'a> ByteReader<'a> {
    fn slice(&mut self, len: usize) -> Result<&'a [u8], DecodeError> {
        let (slice, rest) = self.0.split_at_checked(len).ok_or(DecodeError("lines are cut short"))?;
        self.0 = rest;
        Ok(slice)
    }

    fn number(&mut self) -> Result<u64, DecodeError> {
        varint::read(&mut self.0).map_err(|error| match error {
            VarintError::Truncated => DecodeError("lines are cut short"),
            VarintError::Overflow => DecodeError("a number is too long"),
        })
    }

    fn signed(&mut self) -> Result<i64, DecodeError> {
        self.number().map(varint::unzigzag)
    }

    /// Reads a signed difference from a predicted 32-bit number.
    fn predicted(&mut self, prediction: i64) -> Result<u32, DecodeError> {
        let number = prediction.checked_add(self.signed()?).and_then(|number| u32::try_from(number).ok());
        number.ok_or(DecodeError("a number is too large"))
    }

    fn text(&mut self) -> Result<&'a str, DecodeError> {
        let len = usize::try_from(self.number()?).map_err(|_| DecodeError("a number is too large"))?;
        std::str::from_utf8(self.slice(len)?).map_err(|_| DecodeError("a label is not UTF-8"))
    }
}

impl LineReader {
    /// Returns the decoded lines. If `text_len` is given, all lines must lie within a text of this
    /// length.
    ///
    /// # Errors
    /// The input is invalid. The reader cannot be used afterwards.
    pub(super) fn read(&mut self, bytes: &[u8], text_len: Option<usize>) -> Result<Vec<MatchedLine>, DecodeError> {
        let mut rest = ByteReader(bytes);
        let count = usize::try_from(rest.number()?).map_err(|_| DecodeError("a number is too large"))?;
        if count > rest.0.len() / MIN_LINE_BYTES {
            return Err(DecodeError("lines are cut short"));
        }
        let mut lines = Vec::with_capacity(count);
        let mut prediction = Prediction::default();
        for _ in 0..count {
            let (labels, stream_hash) = self.labels(&mut rest)?;
            let line = MatchedLine {
                timestamp: Timestamp(prediction.timestamp.wrapping_add(rest.signed()?)),
                accepted_at: Timestamp(prediction.accepted_at.wrapping_add(rest.signed()?)),
                seq: Seq::new(prediction.seq.get().wrapping_add(rest.signed()?.cast_unsigned())),
                index: rest.predicted(prediction.index)?,
                offset: rest.predicted(prediction.offset)?,
                len: u32::try_from(rest.number()?).map_err(|_| DecodeError("a number is too large"))?,
                labels,
                stream_hash,
            };
            let end = line.offset.checked_add(line.len);
            if text_len.is_some_and(|len| end.is_none_or(|end| end as usize > len)) {
                return Err(DecodeError("a line lies outside its text"));
            }
            prediction = Prediction::after(&line);
            lines.push(line);
        }
        if rest.0.is_empty() { Ok(lines) } else { Err(DecodeError("more lines than were said")) }
    }

    fn labels(&mut self, rest: &mut ByteReader<'_>) -> Result<(LabelSet, u64), DecodeError> {
        match rest.number()? {
            code @ (NEW_ENTRY | CLEAR_DICTIONARY) => {
                if code == CLEAR_DICTIONARY {
                    *self = Self::default();
                }
                if self.entries.len() >= MAX_ENTRIES || self.bytes > MAX_DICTIONARY_BYTES {
                    return Err(DecodeError("too many labels"));
                }
                let hash = rest.slice(8)?.try_into().map_err(|_| DecodeError("lines are cut short"))?;
                let set = match rest.number()? {
                    0 => self.set(rest)?,
                    number => {
                        let set = usize::try_from(number - 1).ok().and_then(|number| self.sets.get(number));
                        set.ok_or(DecodeError("no such labels"))?.clone()
                    }
                };
                self.bytes += entry_size(&set);
                let entry = (set, u64::from_le_bytes(hash));
                self.entries.push(entry.clone());
                Ok(entry)
            }
            code => {
                let entry = usize::try_from(code - FIRST_ENTRY).ok().and_then(|entry| self.entries.get(entry));
                entry.cloned().ok_or(DecodeError("no such labels"))
            }
        }
    }

    fn set(&mut self, rest: &mut ByteReader<'_>) -> Result<LabelSet, DecodeError> {
        let count = usize::try_from(rest.number()?).map_err(|_| DecodeError("a number is too large"))?;
        if count > rest.0.len() / 3 {
            return Err(DecodeError("lines are cut short"));
        }
        let mut pairs = Vec::with_capacity(count);
        for _ in 0..count {
            let category = match rest.slice(1)? {
                [0] => Category::Stream,
                [1] => Category::Metadata,
                [2] => Category::Parsed,
                _ => return Err(DecodeError("no such category")),
            };
            pairs.push(LabelPair { category, name: rest.text()?.into(), value: rest.text()?.into() });
        }
        let set = LabelSet::from_pairs(pairs);
        self.sets.push(set.clone());
        Ok(set)
    }
}

/// Returns the lengths of texts as varints.
pub(super) fn lengths(texts: impl Iterator<Item = usize>) -> Vec<u8> {
    let mut out = Vec::new();
    texts.for_each(|len| varint::write(&mut out, len as u64));
    out
}

/// Splits a text into `count` texts with the given [`lengths`].
pub(super) fn texts(lengths: &[u8], text: &bytes::Bytes, count: usize) -> Result<Vec<bytes::Bytes>, DecodeError> {
    let (mut rest, mut start) = (ByteReader(lengths), 0_usize);
    let mut texts = Vec::with_capacity(count);
    for _ in 0..count {
        let len = usize::try_from(rest.number()?).ok();
        let end = len.and_then(|len| start.checked_add(len)).filter(|end| *end <= text.len());
        let end = end.ok_or(DecodeError("a line lies outside its text"))?;
        texts.push(text.slice(start..end));
        start = end;
    }
    if rest.0.is_empty() && start == text.len() { Ok(texts) } else { Err(DecodeError("more text than lines")) }
}
