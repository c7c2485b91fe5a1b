//! Removes the lines that several sources of a recording deliver.
//!
//! Invariant: of equal lines, as many pass as the source with most of them has.

use std::collections::HashMap;
use std::time::Duration;

use tailwater_client::response::LogEntry;
use tailwater_model::{Category, Timestamp};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The last 400,000 to 800,000 lines are remembered.
const GENERATION_LINES: usize = 400_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Past,
    Tail,
    /// The query at the end.
    Rest,
}

#[derive(Default)]
struct Generation {
    /// Lines per source, by fingerprint.
    counts: HashMap<u64, [u32; 3]>,
    newest: Option<Timestamp>,
}

pub(super) struct Overlap {
    generation_lines: usize,
    newer: Generation,
    older: Generation,
    /// All lines after this time are remembered.
    forgotten: Option<Timestamp>,
}

impl Default for Overlap {
    fn default() -> Self {
        Self {
            generation_lines: GENERATION_LINES,
            newer: Generation::default(),
            older: Generation::default(),
            forgotten: None,
        }
    }
}

impl Overlap {
    /// Returns false if another source has delivered the line.
    pub(super) fn admit(&mut self, entry: &LogEntry, source: Source) -> bool {
        // The last source must find all that was remembered when its range was chosen.
        if self.newer.counts.len() >= self.generation_lines && source != Source::Rest {
            self.forgotten = self.forgotten.max(self.older.newest);
            self.older = std::mem::take(&mut self.newer);
        }

        let hash = fingerprint(entry);
        let counts = match (self.older.counts.get_mut(&hash), source) {
            (Some(counts), _) => counts,
            // No source follows the last one, so its new lines need not be remembered.
            (None, Source::Rest) if !self.newer.counts.contains_key(&hash) => return true,
            (None, _) => self.newer.counts.entry(hash).or_default(),
        };

        let is_new = counts.iter().all(|count| *count <= counts[source as usize]);
        counts[source as usize] = counts[source as usize].saturating_add(1);
        self.newer.newest = self.newer.newest.max(Some(entry.timestamp));
        is_new
    }

    /// The earliest time from which every repeat is recognised.
    pub(super) fn remembered_from(&self) -> Timestamp {
        self.forgotten.map_or(Timestamp::MIN, |time| time.saturating_add(Duration::from_nanos(1)))
    }
}

/// Hashes the time, the labels of the stream and the line.
fn fingerprint(entry: &LogEntry) -> u64 {
    let mut hash = entry.timestamp.nanos() as u64;
    for pair in entry.labels.in_category(Category::Stream) {
        hash = xxh3_64_with_seed(pair.name.as_bytes(), hash);
        hash = xxh3_64_with_seed(pair.value.as_bytes(), hash);
    }
    xxh3_64_with_seed(entry.line.as_bytes(), hash)
}

#[cfg(test)]
mod tests {
    use tailwater_model::LabelSet;

    use super::Source::{Past, Rest, Tail};
    use super::*;

    fn entry(nanos: i64, line: &str) -> LogEntry {
        LogEntry { timestamp: Timestamp(nanos), line: line.into(), labels: LabelSet::default() }
    }

    #[test]
    fn equal_lines_pass_as_often_as_one_source_has_them() {
        let mut overlap = Overlap::default();
        let sources = [Past, Past, Tail, Tail, Tail, Rest, Rest, Rest, Rest];

        let passed = sources.map(|source| u8::from(overlap.admit(&entry(1, "a"), source)));

        assert_eq!(passed, [1, 1, 0, 0, 1, 0, 0, 0, 1]);
        assert!(overlap.admit(&entry(2, "a"), Tail));
        assert!(overlap.admit(&entry(1, "b"), Tail));
    }

    #[test]
    fn last_query_repeats_no_remembered_line() {
        for tailed in 0..20 {
            let mut overlap = Overlap { generation_lines: 4, ..Overlap::default() };
            for nanos in 0..tailed {
                assert!(overlap.admit(&entry(nanos, "a"), Tail));
            }
            assert!(overlap.newer.counts.len() + overlap.older.counts.len() <= 8, "memory is bounded");

            let start = overlap.remembered_from().nanos().max(0);
            let passed: Vec<_> = (start..40).filter(|nanos| overlap.admit(&entry(*nanos, "a"), Rest)).collect();
            assert_eq!(passed, Vec::from_iter(tailed..40));
        }
    }
}
