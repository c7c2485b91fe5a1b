//! Decoder for the protobuf form of a push. It copies nothing: one pass records spans of the body.
//!
//! It accepts exactly what a standard protobuf decoder accepts for `proto/tailwater/v1/push.proto`,
//! and rejects times that `google.protobuf.Timestamp` declares invalid. Tests compare it with
//! prost. Invariants:
//! * Fields may be in any order and may repeat. The last value of a repeated scalar wins; repeated
//!   messages of a singular field are merged.
//! * Unknown fields are skipped, including groups, whose nesting is bounded.
//! * `hash` and `parsed` are validated and dropped. Clients determine neither the identity of a
//!   stream nor what queries extract from a line.
//! * Errors have the texts of Go's generated decoders.
//!
//! The decoder is our own because it takes about half of prost's time per line.

use bytes::Bytes;

use super::{
    DecodedPush, EntrySpan, Flaw, MAX_LABELS_BYTES, MAX_RECORDS, NO_TIMESTAMP, PairSpan, Push, PushReport, StreamSpan,
    extract,
};
use crate::Error;
use crate::protobuf::{BYTES, MAX_DEPTH, ProtobufReader, VARINT, short_varint, wrong_wire_type};

/// Seconds from 0001-01-01T00:00:00Z to 10000-01-01T00:00:00Z.
const VALID_SECONDS: std::ops::Range<i64> = -62_135_596_800..253_402_300_800;

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// Estimates that save most reallocations of the spans.
const USUAL_ENTRY_BYTES: usize = 128;
const USUAL_STREAMS: usize = 16;

/// Decodes a push in its protobuf form.
///
/// # Errors
/// [`Error::Malformed`] for an invalid message; [`Error::TooLarge`] above 4 GiB, [`MAX_RECORDS`] or
/// [`MAX_LABELS_BYTES`].
pub fn decode_protobuf(body: impl Into<Bytes>) -> Result<Push, Error> {
    decode_body(body.into(), &mut Err)
}

/// Decodes a push from a client. Invalid entries are left out and reported.
pub(super) fn decode_leniently(body: Vec<u8>) -> Result<DecodedPush, Error> {
    let mut report = PushReport::default();
    let mut push = decode_body(body.into(), &mut |error| match error {
        Error::Malformed(text) => {
            report.refuse(Flaw::MalformedEntry, || text.into());
            Ok(())
        }
        other => Err(other),
    })?;
    if report.error().is_some() {
        // The body is stored, and must not contain the invalid entries.
        push = extract(&push, push.streams.iter().map(|stream| (push.labels(stream), push.entries(stream))))?;
    }
    Ok(report.finish(push))
}

/// Handler of an invalid entry. Decoding continues if it returns no error.
type OnInvalid<'a> = dyn FnMut(Error) -> Result<(), Error> + 'a;

fn decode_body(body: Bytes, on_invalid: &mut OnInvalid<'_>) -> Result<Push, Error> {
    if u32::try_from(body.len()).is_err() {
        return Err(too_large("message size too large than max", body.len(), u32::MAX as usize));
    }
    let mut push = Push::default();
    push.entries.reserve((body.len() / USUAL_ENTRY_BYTES).min(MAX_RECORDS));
    push.streams.reserve(USUAL_STREAMS);
    decode_push(&body, &mut push, on_invalid)?;
    push.body = body;
    Ok(push)
}

fn decode_push(body: &[u8], push: &mut Push, on_invalid: &mut OnInvalid<'_>) -> Result<(), Error> {
    let mut reader = ProtobufReader::new(body);
    while !reader.is_at_end() {
        match reader.read_key("PushRequest")? {
            (1, BYTES) => {
                let stream = reader.read_message()?;
                decode_stream(stream, push, on_invalid)?;
            }
            (2, BYTES) => {
                reader.read_bytes()?;
            }
            (1, wire) => return Err(wrong_wire_type(wire, "Streams")),
            (2, wire) => return Err(wrong_wire_type(wire, "Format")),
            (tag, wire) => reader.skip(tag, wire, MAX_DEPTH)?,
        }
    }
    Ok(())
}

fn decode_stream(mut reader: ProtobufReader<'_>, push: &mut Push, on_invalid: &mut OnInvalid<'_>) -> Result<(), Error> {
    let entries_start = push.entries.len();
    let (mut labels_offset, mut labels_len) = (0, 0);
    while !reader.is_at_end() {
        match reader.read_key("StreamAdapter")? {
            (2, BYTES) => {
                let entry = reader.read_message()?;
                match plain_entry(&entry, push.metadata.len()) {
                    Some(span) if push.entries.len() < MAX_RECORDS => push.entries.push(span),
                    _ => decode_entry(entry, push).or_else(&mut *on_invalid)?,
                }
            }
            (1, BYTES) => (labels_offset, labels_len) = reader.read_bytes()?,
            (3, VARINT) => {
                reader.read_varint()?;
            }
            (1, wire) => return Err(wrong_wire_type(wire, "Labels")),
            (2, wire) => return Err(wrong_wire_type(wire, "Entries")),
            (3, wire) => return Err(wrong_wire_type(wire, "Hash")),
            (tag, wire) => reader.skip(tag, wire, MAX_DEPTH - 1)?,
        }
    }
    if labels_len as usize > MAX_LABELS_BYTES {
        return Err(too_large("stream labels size too large than max", labels_len as usize, MAX_LABELS_BYTES));
    }
    check_count(push.streams.len())?;
    push.streams.push(StreamSpan {
        labels_offset,
        labels_len,
        entries_start: entries_start as u32,
        entries_len: (push.entries.len() - entries_start) as u32,
    });
    Ok(())
}

/// Decodes an entry as encoders write it: seconds, nanoseconds, the line, and nothing else. `None`
/// for any other form.
#[inline]
fn plain_entry(reader: &ProtobufReader<'_>, metadata_start: usize) -> Option<EntrySpan> {
    let [0x0a, time_len, 0x08, rest @ ..] = reader.remaining() else { return None };
    let (seconds, seconds_len) = short_varint(rest)?;
    let [0x10, rest @ ..] = rest.get(seconds_len..)? else { return None };
    let (nanos, nanos_len) = short_varint(rest)?;
    let [0x12, rest @ ..] = rest.get(nanos_len..)? else { return None };
    let (line_len, prefix_len) = short_varint(rest)?;
    let is_plain = usize::from(*time_len) == seconds_len + nanos_len + 2
        && line_len == (rest.len() - prefix_len) as u64
        && nanos.cast_signed() < NANOS_PER_SECOND;
    let timestamp = seconds.cast_signed().checked_mul(NANOS_PER_SECOND)?.checked_add(nanos.cast_signed())?;
    is_plain.then(|| EntrySpan {
        timestamp,
        line_offset: (reader.end() as u64 - line_len) as u32,
        line_len: line_len as u32,
        metadata_start: metadata_start as u32,
        metadata_len: 0,
    })
}

fn decode_entry(mut reader: ProtobufReader<'_>, push: &mut Push) -> Result<(), Error> {
    let metadata_start = push.metadata.len();
    let (mut line_offset, mut line_len) = (0, 0);
    let mut time = None;
    while !reader.is_at_end() {
        match reader.read_key("EntryAdapter")? {
            (1, BYTES) => {
                let timestamp = reader.read_message()?;
                decode_timestamp(timestamp, time.get_or_insert_default())?;
            }
            (2, BYTES) => (line_offset, line_len) = reader.read_bytes()?,
            (3, BYTES) => {
                let pair = reader.read_message()?;
                check_count(push.metadata.len())?;
                push.metadata.push(decode_pair(pair)?);
            }
            (4, BYTES) => {
                let parsed = reader.read_message()?;
                decode_pair(parsed)?;
            }
            (1, wire) => return Err(wrong_wire_type(wire, "Timestamp")),
            (2, wire) => return Err(wrong_wire_type(wire, "Line")),
            (3, wire) => return Err(wrong_wire_type(wire, "StructuredMetadata")),
            (4, wire) => return Err(wrong_wire_type(wire, "Parsed")),
            (tag, wire) => reader.skip(tag, wire, MAX_DEPTH - 2)?,
        }
    }
    check_count(push.entries.len())?;
    push.entries.push(EntrySpan {
        timestamp: time.map_or(Ok(NO_TIMESTAMP), TimeFields::nanos)?,
        line_offset,
        line_len,
        metadata_start: metadata_start as u32,
        metadata_len: (push.metadata.len() - metadata_start) as u32,
    });
    Ok(())
}

#[derive(Clone, Copy, Default)]
struct TimeFields {
    seconds: i64,
    nanos: i32,
}

impl TimeFields {
    fn nanos(self) -> Result<i64, Error> {
        let Self { seconds, nanos } = self;
        if !VALID_SECONDS.contains(&seconds) {
            let bound = if seconds < 0 { "before 0001-01-01" } else { "after 10000-01-01" };
            return Err(Error::malformed(format!("timestamp: seconds:{seconds} nanos:{nanos}: {bound}")));
        }
        if !(0..NANOS_PER_SECOND).contains(&i64::from(nanos)) {
            let text = format!("timestamp: seconds:{seconds} nanos:{nanos}: nanos not in range [0, 1e9)");
            return Err(Error::malformed(text));
        }
        let nanos = i128::from(seconds) * i128::from(NANOS_PER_SECOND) + i128::from(nanos);
        Ok(nanos.clamp(i128::from(i64::MIN), i128::from(i64::MAX)) as i64)
    }
}

fn decode_timestamp(mut reader: ProtobufReader<'_>, time: &mut TimeFields) -> Result<(), Error> {
    while !reader.is_at_end() {
        match reader.read_key("Timestamp")? {
            (1, VARINT) => time.seconds = reader.read_varint()? as i64,
            (2, VARINT) => time.nanos = reader.read_varint()? as i32,
            (1, wire) => return Err(wrong_wire_type(wire, "Seconds")),
            (2, wire) => return Err(wrong_wire_type(wire, "Nanos")),
            (tag, wire) => reader.skip(tag, wire, MAX_DEPTH - 3)?,
        }
    }
    Ok(())
}

fn decode_pair(mut reader: ProtobufReader<'_>) -> Result<PairSpan, Error> {
    let mut pair = PairSpan::default();
    while !reader.is_at_end() {
        match reader.read_key("LabelPairAdapter")? {
            (1, BYTES) => (pair.name_offset, pair.name_len) = reader.read_bytes()?,
            (2, BYTES) => (pair.value_offset, pair.value_len) = reader.read_bytes()?,
            (1, wire) => return Err(wrong_wire_type(wire, "Name")),
            (2, wire) => return Err(wrong_wire_type(wire, "Value")),
            (tag, wire) => reader.skip(tag, wire, MAX_DEPTH - 3)?,
        }
    }
    Ok(pair)
}

#[inline]
fn check_count(records: usize) -> Result<(), Error> {
    if records >= MAX_RECORDS { Err(too_many_records()) } else { Ok(()) }
}

#[cold]
pub(super) fn too_many_records() -> Error {
    Error::TooLarge(format!("more than {MAX_RECORDS} records").into())
}

#[cold]
fn too_large(what: &str, size: usize, max: usize) -> Error {
    Error::TooLarge(format!("{what} ({size} vs {max})").into())
}
