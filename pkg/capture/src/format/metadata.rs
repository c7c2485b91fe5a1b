//! `metadata.json`: the run that made a capture.

use std::io;
use std::path::Path;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tailwater_text::json::{MAX_TREE_VALUES, fits_tree};

use super::names::METADATA;
use super::time::{Period, Time, or_zero};

const MAX_BYTES: u64 = 16 << 20;
/// Further gaps are added to the last one.
const MAX_GAPS: usize = 100;
pub(crate) const FORMAT: &str = "jsonl";
pub(crate) const VERSION: u64 = 1;

/// The fields from `writer` on are unknown to logtap, which ignores them.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Metadata {
    pub(crate) version: u64,
    pub(crate) format: String,
    /// False if the file lacks `format`.
    #[serde(skip)]
    pub(crate) names_format: bool,
    #[serde(serialize_with = "or_zero")]
    pub(crate) started: Option<Time>,
    /// `None` while the run lasts, and after a crash.
    #[serde(serialize_with = "or_zero")]
    pub(crate) stopped: Option<Time>,
    pub(crate) total_lines: u64,
    pub(crate) total_bytes: u64,
    pub(crate) labels_seen: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) redaction: Option<Redaction>,
    /// Set by writers that lock the folder while they run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) writer: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) query: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) deleted: Option<Deleted>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) gaps: Vec<Gap>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Redaction {
    pub(crate) enabled: bool,
    #[serde(default)]
    pub(crate) patterns: Vec<String>,
}

/// The totals of the files that the disk cap has deleted, in all runs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Deleted {
    pub(crate) files: u64,
    pub(crate) lines: u64,
    pub(crate) bytes: u64,
    pub(crate) from: Time,
    pub(crate) to: Time,
    pub(crate) last_file: String,
}

/// Lines that the writer knows it did not get.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Gap {
    /// The time at which it was noticed.
    pub(crate) time: Time,
    /// 0 if the number is unknown.
    pub(crate) lines: u64,
    pub(crate) reason: String,
}

impl Default for Metadata {
    fn default() -> Self {
        Self::from_fields(Map::new())
    }
}

impl Metadata {
    /// The metadata of a capture that is written here.
    pub(crate) fn new() -> Self {
        let writer = Some(concat!("tailwater ", env!("CARGO_PKG_VERSION")).to_owned());
        Self { writer, labels_seen: Some(Vec::new()), ..Self::default() }
    }

    /// Fields of a wrong type count as missing.
    pub(crate) fn read(folder: &Path) -> io::Result<Self> {
        let text = super::read_text(&folder.join(METADATA), MAX_BYTES)?;
        if !fits_tree(text.as_bytes()) {
            return Err(io::Error::other(format!("it has more than {MAX_TREE_VALUES} values")));
        }

        let fields: Map<_, _> = serde_json::from_str(&text)?;
        Ok(Self::from_fields(fields.into_iter().map(|(name, value)| (name.to_ascii_lowercase(), value)).collect()))
    }

    fn from_fields(mut fields: Map<String, Value>) -> Self {
        fn take<T: DeserializeOwned>(fields: &mut Map<String, Value>, name: &str) -> Option<T> {
            let value = fields.remove(name)?;
            let text = || value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            T::deserialize(&value).ok().or_else(|| serde_json::from_str(text().trim_end_matches(".0")).ok())
        }

        let fields = &mut fields;
        Self {
            version: take(fields, "version").unwrap_or(VERSION),
            names_format: fields.get("format").is_some_and(|format| format == FORMAT),
            format: take::<String>(fields, "format")
                .map(|format| format.trim().to_ascii_lowercase())
                .filter(|format| !format.is_empty())
                .unwrap_or_else(|| FORMAT.to_owned()),
            started: take(fields, "started"),
            stopped: take(fields, "stopped"),
            total_lines: take(fields, "total_lines").unwrap_or(0),
            total_bytes: take(fields, "total_bytes").unwrap_or(0),
            labels_seen: take(fields, "labels_seen"),
            redaction: take(fields, "redaction").filter(|redaction: &Redaction| redaction.enabled),
            writer: take(fields, "writer"),
            query: take(fields, "query"),
            deleted: take(fields, "deleted"),
            gaps: take(fields, "gaps").unwrap_or_default(),
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec_pretty(self).unwrap_or_default()
    }

    pub(crate) fn write(&self, folder: &Path) -> io::Result<()> {
        super::replace_file(&folder.join(METADATA), &self.encode(), 0o600)
    }

    /// From start to stop, if the run has both.
    pub(crate) fn period(&self) -> Period {
        Period(self.started.zip(self.stopped))
    }

    /// The patterns with which all lines are redacted, if there are any.
    pub(crate) fn redaction_patterns(&self) -> Option<&[String]> {
        self.redaction.as_ref().map(|redaction| redaction.patterns.as_slice())
    }

    /// Keeps only the patterns that are also in `others`, for lines that were redacted with those.
    pub(crate) fn keep_redaction_patterns(&mut self, others: &[String]) {
        let Some(redaction) = &mut self.redaction else { return };

        redaction.patterns.retain(|name| others.contains(name));
        if redaction.patterns.is_empty() {
            self.redaction = None;
        }
    }

    pub(crate) fn add_gap(&mut self, gap: Gap) {
        let is_full = self.gaps.len() >= MAX_GAPS;
        match self.gaps.last_mut() {
            Some(last) if is_full || last.reason == gap.reason => last.lines = last.lines.saturating_add(gap.lines),
            _ => self.gaps.push(gap),
        }
    }
}
