//! The values of a push that were changed or left out, for its sender and for metrics.

use super::Push;

/// A decoded request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecodedPush {
    /// The entries that can be kept.
    pub push: Push,
    /// The differences between `push` and the request.
    pub report: PushReport,
}

/// A kind of invalid value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// Half of a UTF-16 surrogate pair in a JSON string.
    UnpairedSurrogate,
    /// Bytes that are not UTF-8.
    InvalidUtf8,
    /// A value of structured metadata that is not a string.
    MetadataValue,
    /// A name of structured metadata that is empty or not ASCII.
    MetadataName,
    /// A trace or span ID of the wrong length or notation.
    TraceId,
    /// A value with too many levels.
    DeepNesting,
    /// A field of an OTLP record with the wrong type or range.
    InvalidField,
    /// Data that the format has no place for.
    IgnoredData,
    /// Structured metadata that is not an object.
    MalformedMetadata,
    /// An entry that cannot be read.
    MalformedEntry,
    /// A stream that cannot be read.
    MalformedStream,
}

impl Flaw {
    /// All kinds.
    pub const ALL: [Self; 11] = [
        Self::UnpairedSurrogate,
        Self::InvalidUtf8,
        Self::MetadataValue,
        Self::MetadataName,
        Self::TraceId,
        Self::DeepNesting,
        Self::InvalidField,
        Self::IgnoredData,
        Self::MalformedMetadata,
        Self::MalformedEntry,
        Self::MalformedStream,
    ];

    /// The value of the metric label `reason`, and what happens to such values.
    #[must_use]
    pub fn describe(self) -> (&'static str, &'static str) {
        match self {
            Self::UnpairedSurrogate => ("unpaired_surrogate", "halves of surrogate pairs replaced by U+FFFD"),
            Self::InvalidUtf8 => ("invalid_utf8", "texts with bytes that are not UTF-8 and cannot be displayed"),
            Self::MetadataValue => ("metadata_not_string", "metadata values stored as their JSON text"),
            Self::MetadataName => ("metadata_name", "metadata names changed to ASCII"),
            Self::TraceId => ("invalid_trace_id", "invalid IDs stored as invalid_trace_id or invalid_span_id"),
            Self::DeepNesting => ("deep_nesting", "deeply nested values stored without decoding"),
            Self::InvalidField => ("invalid_field", "fields of a wrong type or range stored as text"),
            Self::IgnoredData => ("ignored_data", "unknown parts ignored"),
            Self::MalformedMetadata => ("malformed_metadata", "entries stored without their metadata"),
            Self::MalformedEntry => ("malformed_entry", "entries left out"),
            Self::MalformedStream => ("malformed_stream", "streams left out"),
        }
    }
}

/// Counts of the invalid values of a push.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PushReport {
    counts: [u64; Flaw::ALL.len()],
    error: Option<String>,
}

impl PushReport {
    /// Counts values that were changed, but kept.
    pub(crate) fn add(&mut self, flaw: Flaw, count: u64) {
        self.counts[flaw as usize] += count;
    }

    /// Counts a part that was left out. Only the first text is kept.
    pub(crate) fn refuse(&mut self, flaw: Flaw, text: impl FnOnce() -> String) {
        self.add(flaw, 1);
        self.error.get_or_insert_with(text);
    }

    /// Number of values with a flaw.
    #[must_use]
    pub fn count(&self, flaw: Flaw) -> u64 {
        self.counts[flaw as usize]
    }

    /// The flaws that occurred, with their counts.
    pub fn flaws(&self) -> impl Iterator<Item = (Flaw, u64)> {
        Flaw::ALL.into_iter().zip(self.counts).filter(|(_, count)| *count > 0)
    }

    /// The cause of the first part that was left out. `None` if all parts were kept.
    #[must_use]
    pub fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    /// All counts as one line of ASCII. Empty if the push has no flaws.
    #[must_use]
    pub fn summary(&self) -> String {
        self.flaws().map(|(flaw, count)| format!("{}: {count}", flaw.describe().1)).collect::<Vec<_>>().join("; ")
    }

    /// Adds the flaws that all formats can have.
    pub(crate) fn finish(mut self, push: Push) -> DecodedPush {
        let is_invalid = |text: &[u8]| !is_ascii(text) && std::str::from_utf8(text).is_err();
        self.add(Flaw::InvalidUtf8, push.entries.iter().filter(|entry| is_invalid(push.line(entry))).count() as u64);
        for (name, value) in push.metadata.iter().map(|pair| push.pair(pair)) {
            self.add(Flaw::InvalidUtf8, is_invalid(value).into());
            self.add(Flaw::MetadataName, (!name.is_ascii() || !name.iter().any(u8::is_ascii_alphanumeric)).into());
        }
        DecodedPush { push, report: self }
    }
}

/// Like [`slice::is_ascii`], which checks the end of a text byte by byte. This runs for every line.
fn is_ascii(text: &[u8]) -> bool {
    let Some(last) = text.last_chunk() else { return text.is_ascii() };
    let bits =
        text.as_chunks().0.iter().fold(u128::from_ne_bytes(*last), |bits, chunk| bits | u128::from_ne_bytes(*chunk));
    bits & u128::from_ne_bytes([0x80; 16]) == 0
}

#[cfg(test)]
mod tests {
    #[test]
    fn ascii_check_sees_every_byte() {
        for len in 0..50 {
            for at in 0..=len {
                let text: Vec<u8> = (0..len).map(|i| if i == at { 0x80 } else { 0x7f }).collect();
                assert_eq!(super::is_ascii(&text), at == len, "{at} of {len}");
            }
        }
    }
}
