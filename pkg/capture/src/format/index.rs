//! `index.jsonl`: one line per finished data file, and the summary from which it is made.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};

use super::entry::{ByStream, Entry};
use super::names::is_flat;
use super::time::{Period, Time};

/// Bounds on the labels of a summary. logtap's `slice` fails at index lines above 64 KiB.
const MAX_VALUES: usize = 1000;
const MAX_NAMES: usize = 1000;
const MAX_LINE_BYTES: usize = 60 << 10;
/// The longest line that is read. logtap lists every value of a label.
pub(crate) const MAX_READ_LINE_BYTES: usize = 32 << 20;
/// No file system has longer names.
const MAX_FILE_NAME_BYTES: usize = 255;
/// The memory for label counts that any capture and any single file may have.
pub(crate) const LABEL_MEMORY_BYTES: usize = 64 << 20;
/// Approximate memory of a label and of a value in [`LabelCounts`], without their texts.
const NAME_BYTES: usize = 400;
const VALUE_BYTES: usize = 64;

/// Lines by label name and value.
pub(crate) type LabelCounts = BTreeMap<String, BTreeMap<String, u64>>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct IndexEntry {
    pub(crate) file: String,
    pub(crate) from: Time,
    pub(crate) to: Time,
    pub(crate) lines: u64,
    /// Uncompressed.
    pub(crate) bytes: u64,
    /// `Some(None)` for null, which logtap's `slice` writes, together with unreliable times.
    #[serde(default, deserialize_with = "nullable", skip_serializing_if = "Option::is_none")]
    pub(crate) labels: Option<Option<LabelCounts>>,
    /// Replaces `labels` if some have too many values; those have none here. logtap would skip the
    /// file for a value that `labels` lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) partial_labels: Option<LabelCounts>,
    /// The size of the file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stored_bytes: Option<u64>,
}

fn nullable<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Option<LabelCounts>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

/// The fields of an [`IndexEntry`] whose size is fixed.
#[derive(Deserialize)]
struct Totals {
    file: String,
    from: Time,
    to: Time,
    lines: u64,
    bytes: u64,
    stored_bytes: Option<u64>,
}

impl IndexEntry {
    /// Parses a line, and subtracts the memory of its labels from `label_memory`. If that does not
    /// suffice, the entry is unreliable, so that its file is read in its place.
    pub(crate) fn parse(line: &[u8], label_memory: &mut usize) -> Option<Self> {
        if line.len() > MAX_READ_LINE_BYTES {
            return None;
        }

        let count = |byte| memchr::memchr_iter(byte, line).count();
        let needed = line.len() + count(b'{') * NAME_BYTES + count(b':') * VALUE_BYTES;
        let entry = if needed <= *label_memory {
            *label_memory -= needed;
            serde_json::from_slice(line).ok()?
        } else {
            let Totals { file, from, to, lines, bytes, stored_bytes } = serde_json::from_slice(line).ok()?;
            Self { file, from, to, lines, bytes, labels: Some(None), partial_labels: None, stored_bytes }
        };

        (entry.file.len() <= MAX_FILE_NAME_BYTES && is_flat(&entry.file)).then_some(entry)
    }

    pub(crate) fn is_reliable(&self) -> bool {
        self.labels != Some(None)
    }

    pub(crate) fn label_counts(&self) -> Option<&LabelCounts> {
        self.labels.as_ref().and_then(Option::as_ref).or(self.partial_labels.as_ref())
    }

    pub(crate) fn summary(&self) -> Summary {
        let labels = self.label_counts().cloned().unwrap_or_default();
        let period = Period(Some((self.from, self.to)));
        Summary { period, lines: self.lines, bytes: self.bytes, labels, ..Summary::default() }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut line = serde_json::to_vec(self).unwrap_or_default();
        line.push(b'\n');
        line
    }
}

/// Counts of a few entries, which are cheap to collect.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    period: Period,
    lines: ByStream<u64>,
}

impl Tally {
    #[inline]
    pub(crate) fn add(&mut self, entry: &Entry<'_>) {
        self.period.add(entry.time);
        *self.lines.entry(entry.stream, || 0) += 1;
    }
}

/// Times, sizes and label counts of some entries.
#[derive(Clone, Debug, Default)]
pub(crate) struct Summary {
    pub(crate) period: Period,
    pub(crate) lines: u64,
    pub(crate) bytes: u64,
    /// A label with too many values has none.
    pub(crate) labels: LabelCounts,
    /// Approximate memory of the labels that [`Self::add`] has counted.
    pub(crate) label_bytes: usize,
    /// True after [`Self::give_up_labels`].
    pub(crate) lacks_labels: bool,
}

impl Summary {
    pub(crate) fn add(&mut self, tally: &Tally, bytes: u64) {
        self.period.join(tally.period);
        self.bytes += bytes;
        for (stream, lines) in tally.lines.iter() {
            self.lines += lines;
            for (name, value) in stream.labels.iter() {
                self.add_value(name, value, *lines);
            }
        }
    }

    fn add_value(&mut self, name: &str, value: &str, lines: u64) {
        // No line of the index could hold such a name.
        if self.lacks_labels || self.label_bytes > LABEL_MEMORY_BYTES || name.len() > MAX_LINE_BYTES {
            return self.give_up_labels();
        }

        let memory = |value: &str| VALUE_BYTES + value.len();
        let Some(values) = self.labels.get_mut(name) else {
            if self.labels.len() <= MAX_NAMES {
                self.label_bytes += NAME_BYTES + name.len() + memory(value);
                self.labels.insert(name.to_owned(), [(value.to_owned(), lines)].into());
            }
            return;
        };

        if let Some(count) = values.get_mut(value) {
            *count += lines;
        } else if values.len() >= MAX_VALUES {
            // The label stays without values from now on.
            self.label_bytes = self.label_bytes.saturating_sub(values.keys().map(|value| memory(value)).sum());
            values.clear();
        } else if !values.is_empty() {
            self.label_bytes += memory(value);
            values.insert(value.to_owned(), lines);
        }
    }

    /// Frees the label counts, and counts only times and totals from now on.
    pub(crate) fn give_up_labels(&mut self) {
        self.labels.clear();
        self.label_bytes = 0;
        self.lacks_labels = true;
    }

    /// Adds times, totals and the names of labels.
    pub(crate) fn add_totals(&mut self, other: &Self) {
        self.period.join(other.period);
        self.lines = self.lines.saturating_add(other.lines);
        self.bytes = self.bytes.saturating_add(other.bytes);

        for name in other.labels.keys() {
            if self.labels.len() <= MAX_NAMES && !self.labels.contains_key(name) {
                self.labels.insert(name.clone(), BTreeMap::new());
            }
        }
    }

    pub(crate) fn label_names(&self) -> Vec<String> {
        self.labels.keys().cloned().collect()
    }

    /// Returns the line of the index, or `None` without entries.
    pub(crate) fn index_entry(&self, file: String, stored_bytes: u64) -> Option<IndexEntry> {
        let (from, to) = self.period.0?;

        // The labels with the most text lose their values until the line fits.
        let mut labels = self.labels.clone();
        let size = |values: &BTreeMap<String, u64>| serde_json::to_vec(values).map_or(0, |text| text.len());
        let mut by_size: Vec<_> =
            labels.iter_mut().map(|(name, values)| (name.len() * 6 + 8, size(values), values)).collect();
        by_size.sort_by_key(|(_, size, _)| *size);

        let mut used: usize = by_size.iter().map(|(name_size, ..)| name_size).sum();
        let has_room = !self.lacks_labels && used < MAX_LINE_BYTES && by_size.len() <= MAX_NAMES;
        for (_, size, values) in by_size {
            used += size;
            if used > MAX_LINE_BYTES {
                values.clear();
            }
        }

        let mut entry = IndexEntry {
            file,
            from,
            to,
            lines: self.lines,
            bytes: self.bytes,
            labels: None,
            partial_labels: None,
            stored_bytes: Some(stored_bytes),
        };
        if !has_room {
            entry.partial_labels = Some(LabelCounts::new());
        } else if labels.values().any(BTreeMap::is_empty) {
            entry.partial_labels = Some(labels);
        } else if !labels.is_empty() {
            entry.labels = Some(Some(labels));
        }
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Stream;

    #[test]
    fn entries_beyond_the_label_memory_are_unreliable() {
        let line = br#"{"file":"a","from":"2026-01-01T00:00:00Z","to":"2026-01-01T00:00:00Z","lines":3,"bytes":9,"labels":{"app":{"a":3}}}"#;
        let mut label_memory = 3000;

        assert_eq!(IndexEntry::parse(line, &mut label_memory).unwrap().summary().labels["app"]["a"], 3);

        let second = IndexEntry::parse(line, &mut label_memory).unwrap();
        assert!(!second.is_reliable());
        assert_eq!(second.lines, 3);
    }

    #[test]
    fn index_lines_stay_short_whatever_the_labels() {
        for (values, width) in [(5000, 4), (900, 200)] {
            let mut tally = Tally::default();
            for value in 0..values {
                let stream =
                    Stream::new(vec![("id".into(), format!("{value:0width$}").into()), ("app".into(), "a".into())]);
                tally.add(&Entry { time: Time::utc(0), stream: &stream, line: "", meta: &[] });
            }

            let mut summary = Summary::default();
            summary.add(&tally, 0);

            let line = summary.index_entry("f".into(), 0).unwrap().encode();
            let line: serde_json::Value = serde_json::from_slice(&line).unwrap();
            assert_eq!(line.get("labels"), None);
            assert_eq!(line["partial_labels"], serde_json::json!({"app": {"a": values}, "id": {}}));
        }
    }
}
