//! The receiver without its HTTP server: decodes pushes, redacts them and records them.
//!
//! Invariant: nothing reaches the disk before it is redacted, refusals included.

pub(crate) mod alerts;
mod decode;
pub(crate) mod fetch;
pub(crate) mod redaction;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Instant;

use tailwater_visibility::redact::Scratch;
use tailwater_wire::compress::BodyLimits;

pub use self::decode::{MAX_BODY_BYTES, PushFormat, PushRequest};
use self::redaction::Redaction;
use crate::format::entry::{ByStream, Entry};
use crate::format::parse::MAX_PAIRS;
use crate::write::audit::Record;
use crate::{Batch, Error, ErrorKind, Recorder};

const MAX_LINE_BYTES: usize = 16 << 20;
/// The labels of a stream, as they are written.
const MAX_LABELS_BYTES: usize = 1 << 20;
const LINE_OVERHEAD_BYTES: usize = 40;
const STREAM_OVERHEAD_BYTES: usize = 256;

/// The memory that one push may take while it is decoded.
#[derive(Clone, Copy, Debug)]
pub struct PushLimits {
    body: BodyLimits,
    /// Every line repeats its labels, so a small push can be a large batch.
    batch_bytes: usize,
    /// The memory of a batch beside its text. It bounds very short lines, and many streams.
    overhead_bytes: usize,
    /// The first capacity of a batch. Pages count only once they are written, but the allocator
    /// keeps those that a growing buffer leaves behind for a while.
    reserved_bytes: usize,
}

impl PushLimits {
    /// The largest push that a receiver takes.
    pub const LARGEST: Self = Self {
        body: BodyLimits { max_body: MAX_BODY_BYTES, max_decompressed: 64 << 20 },
        batch_bytes: 128 << 20,
        overhead_bytes: 64 << 20,
        reserved_bytes: (128 << 20) + MAX_LINE_BYTES + MAX_LABELS_BYTES,
    };

    /// A push of the size that senders use by default. Several of them fit into memory at once.
    pub const USUAL: Self = Self {
        body: BodyLimits { max_body: 4 << 20, max_decompressed: 4 << 20 },
        batch_bytes: 8 << 20,
        overhead_bytes: 4 << 20,
        reserved_bytes: 0,
    };
}

fn too_large(text: String) -> Error {
    Error::new(ErrorKind::TooLarge, text)
}

fn entry_too_large() -> Error {
    too_large(format!("an entry is larger than {} MiB", MAX_LINE_BYTES >> 20))
}

fn labels_too_large() -> Error {
    let limit = MAX_LABELS_BYTES >> 20;
    too_large(format!(
        "an entry has more than {limit} MiB of labels, or more than {MAX_PAIRS} labels or pairs of metadata"
    ))
}

/// Refuses an entry beyond the bounds of a receiver, which are within those of readers.
fn check_size(entry: &Entry<'_>) -> Result<(), Error> {
    let meta_bytes: usize = entry.meta.iter().map(|(name, value)| name.len() + value.len()).sum();
    if entry.line.len() + meta_bytes > MAX_LINE_BYTES {
        return Err(entry_too_large());
    }

    let pairs = entry.stream.labels.len().max(entry.meta.len());
    if pairs > MAX_PAIRS || entry.stream.encoded_bytes() > MAX_LABELS_BYTES {
        return Err(labels_too_large());
    }
    Ok(())
}

/// A decoded and redacted push.
#[derive(Debug, Default)]
pub struct Received {
    /// The entries.
    pub batch: Batch,
    /// The reason why other parts of the push cannot be stored.
    pub refusal: Option<String>,
    /// Replacements by pattern.
    pub redactions: Vec<(String, u64)>,
    /// Entries by the name of their source.
    pub talkers: BTreeMap<String, u64>,
    /// The size of the lines, without labels and times.
    line_bytes: u64,
}

impl Received {
    /// Decodes and redacts a push.
    ///
    /// # Errors
    /// The push is invalid or too large.
    pub fn decode(request: &PushRequest<'_>, redaction: Option<&Redaction>, limits: PushLimits) -> Result<Self, Error> {
        let mut received = Self { batch: Batch::with_capacity(limits.reserved_bytes), ..Self::default() };
        let mut scratch = Scratch::default();
        let mut streams = ByStream::default();
        let mut counts = ByStream::default();
        let mut overhead_bytes = 0;

        let refusal = decode::decode(request, limits, &mut |entry| {
            check_size(entry)?;

            let line = redaction.and_then(|redaction| redaction.line(entry.line, &mut scratch));
            let meta = redaction.map(|redaction| redaction.metadata(entry.meta_pairs(), &mut scratch));
            let stream = match redaction {
                Some(redaction) if redaction.may_change(entry.stream) => {
                    &*streams.cached(entry.stream, || redaction.stream(entry.stream, &mut scratch))
                }
                _ => entry.stream,
            };

            let entry = Entry {
                stream,
                line: line.as_deref().unwrap_or(entry.line),
                meta: meta.as_deref().unwrap_or(entry.meta),
                ..*entry
            };

            if redaction.is_some() {
                // A mark may be longer than what it replaces.
                check_size(&entry)?;
            }

            received.batch.push(&entry);
            received.line_bytes += entry.line.len() as u64;
            overhead_bytes += LINE_OVERHEAD_BYTES;
            *counts.entry(stream, || {
                overhead_bytes += STREAM_OVERHEAD_BYTES + stream.encoded_bytes();
                0
            }) += 1;

            if received.batch.bytes() > limits.batch_bytes {
                return Err(too_large(format!(
                    "the push is larger than {} MiB with the labels of each line; send smaller ones",
                    limits.batch_bytes >> 20
                )));
            }
            if overhead_bytes > limits.overhead_bytes {
                return Err(too_large("the push has too many lines or streams; send smaller ones".to_owned()));
            }
            Ok(())
        })?;

        for (stream, lines) in counts.iter() {
            *received.talkers.entry(stream.name().unwrap_or("-").to_owned()).or_default() += lines;
        }
        if let Some(redaction) = redaction {
            for (name, hits) in redaction.redactor.hits(&scratch) {
                received.redactions.push((redaction.shown_name(name), hits));
            }
        }
        Ok(Self { refusal, ..received })
    }
}

/// Sender, endpoint and start time of a push.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    /// The peer.
    pub address: IpAddr,
    /// The endpoint.
    pub format: PushFormat,
    /// The arrival of the request.
    pub began: Instant,
}

impl Recorder {
    /// Stores a push and audits it.
    ///
    /// # Errors
    /// As for [`Recorder::write`].
    pub fn receive(&mut self, push: &Received, origin: Origin) -> Result<(), Error> {
        self.write(&push.batch)?;

        let event = match origin.format {
            PushFormat::Raw => "raw_push_received",
            PushFormat::Otlp => "otlp_push_received",
            PushFormat::Loki | PushFormat::LokiLegacy => "loki_push_received",
        };
        let lines = push.batch.lines() as u64;
        let bytes = push.line_bytes;
        let nanos = origin.began.elapsed().as_nanos() as u64;
        let remote_ip = Some(origin.address.to_canonical());
        self.audit(&Record { remote_ip, lines, bytes, duration_ms: nanos, duration_ns: nanos, ..Record::new(event) });
        Ok(())
    }

    /// Audits a push that was refused. The reason is left out, because it may quote the push.
    pub fn audit_refusal(&mut self, origin: Origin, status: u16, lines: u64) {
        let remote_ip = Some(origin.address.to_canonical());
        let detail = Some(format!("status {status}"));
        self.audit(&Record { remote_ip, lines, detail, ..Record::new("push_refused") });
    }
}
