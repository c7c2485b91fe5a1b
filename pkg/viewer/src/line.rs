//! Lines as the viewer keeps them. The server detects levels, so that lines, counts and filters
//! agree.

use std::collections::HashSet;

use tailwater_client::response::LogEntry;
use tailwater_model::{Category, LabelSet};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Worst first. An index into this list is a rank.
pub(super) const LEVELS: [&str; 5] = ["fatal", "error", "warn", "info", "debug"];
pub(super) const ERROR: usize = 1;
pub(super) const WARN: usize = 2;
pub(super) const INFO: usize = 3;
/// Values of `detected_level` by rank. Every other value counts as info.
pub(super) const DETECTED_LEVELS: [&[&str]; 5] =
    [&["fatal", "critical"], &["error"], &["warn"], &["info"], &["debug", "trace"]];
pub(super) const LEVEL_LABEL: &str = "detected_level";

pub(super) const MILLISECOND: i64 = 1_000_000;
pub(super) const SECOND: i64 = 1000 * MILLISECOND;
pub(super) const MINUTE: i64 = 60 * SECOND;
const MAX_SHARED_LABEL_SETS: usize = 10_000;

pub(super) fn rank_of(level: &str) -> usize {
    DETECTED_LEVELS.iter().position(|names| names.contains(&level)).unwrap_or(INFO)
}

/// The place of a line: its time, and its order among the lines of that time.
pub(super) type Place = (i64, i64);

#[derive(Clone, Debug)]
pub(super) struct Line {
    pub(super) time: i64,
    /// The window assigns it.
    pub(super) order: i64,
    pub(super) text: Box<str>,
    pub(super) labels: LabelSet,
    /// Equal for equal lines.
    pub(super) identity: u64,
    pub(super) rank: u8,
    /// The memory of its labels, unless it shares them.
    label_bytes: u32,
    /// A tail has delivered it.
    pub(super) is_tailed: bool,
}

/// Makes lines that share equal labels.
#[derive(Default)]
pub(super) struct Lines(HashSet<LabelSet>);

impl Lines {
    pub(super) fn make(&mut self, LogEntry { timestamp, line, labels }: LogEntry) -> Line {
        if self.0.len() >= MAX_SHARED_LABEL_SETS {
            self.0.clear();
        }
        let (labels, label_bytes) =
            self.0.get(&labels).map_or_else(|| (labels.clone(), labels.heap_bytes()), |shared| (shared.clone(), 0));
        self.0.extend((label_bytes > 0).then(|| labels.clone()));
        let values = labels.in_category(Category::Stream).map(|pair| &*pair.value).chain([&*line]);
        let identity = values.fold(timestamp.nanos() as u64, |hash, text| xxh3_64_with_seed(text.as_bytes(), hash));
        let rank = rank_of(labels.get(LEVEL_LABEL).unwrap_or_default()) as u8;
        Line {
            time: timestamp.nanos(),
            order: 0,
            text: line.into(),
            labels,
            identity,
            rank,
            label_bytes: label_bytes as u32,
            is_tailed: false,
        }
    }
}

impl Line {
    #[cfg(test)]
    pub(super) fn of(time: i64, text: &str) -> Self {
        Lines::default().make(LogEntry {
            timestamp: tailwater_model::Timestamp(time),
            line: text.to_owned(),
            labels: LabelSet::default(),
        })
    }

    pub(super) fn place(&self) -> Place {
        (self.time, self.order)
    }

    pub(super) fn bytes(&self) -> usize {
        self.text.len() + self.label_bytes as usize
    }

    pub(super) fn is_error(&self) -> bool {
        usize::from(self.rank) <= ERROR
    }

    /// The word in the level column. A line without a level has none.
    pub(super) fn level_word(&self) -> String {
        match self.labels.get(LEVEL_LABEL).unwrap_or_default() {
            "critical" => "CRIT".to_owned(),
            level if DETECTED_LEVELS.iter().any(|names| names.contains(&level)) => level.to_uppercase(),
            _ => String::new(),
        }
    }

    pub(super) fn stream(&self) -> impl Iterator<Item = (&str, &str)> {
        self.labels.in_category(Category::Stream).map(|pair| (&*pair.name, &*pair.value))
    }

    /// Returns true if both are one entry, as the lines of a stack trace are.
    pub(super) fn continues(&self, before: &Self) -> bool {
        (self.text.starts_with([' ', '\t']) || self.text.starts_with("at ") || self.text.starts_with("Caused by"))
            && self.time.saturating_sub(before.time) <= 10 * MILLISECOND
            && self.stream().eq(before.stream())
    }

    /// The hash in links: FNV-1a of labels and text. Links are kept, so it must not change.
    pub(super) fn link_hash(&self) -> u32 {
        let texts = self.stream().flat_map(|(name, value)| [name, "\0", value, "\0"]).chain([&*self.text]);
        texts.flat_map(str::bytes).fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
    }
}
