//! The data of `/api/v1/compare` (docs/api.md). The range is the span after the time, and the
//! baseline the one before it.

use serde::Deserialize;

#[derive(Deserialize)]
pub(super) struct Comparison {
    pub(super) range: Span,
    pub(super) baseline: Span,
    pub(super) best: Option<Best>,
    pub(super) fields: Vec<FieldRow>,
    pub(super) messages: Vec<MessageRow>,
    #[serde(default)]
    pub(super) same_fields: Vec<String>,
    #[serde(default)]
    pub(super) skipped_fields: Vec<String>,
    #[serde(default)]
    pub(super) other_lines: OtherLines,
    /// A sentence, unless all lines were counted exactly.
    pub(super) sample: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct Span {
    pub(super) seconds: f64,
    pub(super) lines: u64,
}

#[derive(Deserialize)]
pub(super) struct Best {
    pub(super) list: String,
    pub(super) index: usize,
}

#[derive(Deserialize)]
pub(super) struct FieldRow {
    pub(super) conditions: Vec<Condition>,
    pub(super) lines: u64,
    pub(super) baseline_lines: u64,
    pub(super) query: String,
}

#[derive(Deserialize)]
pub(super) struct Condition {
    pub(super) name: String,
    pub(super) op: String,
    pub(super) value: String,
}

#[derive(Deserialize)]
pub(super) struct MessageRow {
    pub(super) shape: String,
    pub(super) level: Option<String>,
    /// `new`, `more`, `fewer`, `gone` or `same`.
    pub(super) change: String,
    pub(super) lines: u64,
    pub(super) baseline_lines: u64,
    pub(super) query: String,
}

/// The lines whose messages were not counted.
#[derive(Default, Deserialize)]
pub(super) struct OtherLines {
    pub(super) range: u64,
    pub(super) baseline: u64,
}
