//! Removes the lines that several sources of a recording deliver.
//!
//! Invariant: of equal lines, as many pass as the source with most of them has.

use std::collections::HashMap;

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

#[derive(Default)]
pub(super) struct Overlap {
    newer: Generation,
    older: Generation,
    /// All lines after this time are remembered.
    pub(super) forgotten: Option<Timestamp>,
}

impl Overlap {
    /// Returns false if another source has delivered the line.
    pub(super) fn admit(&mut self, entry: &LogEntry, source: Source) -> bool {
        // The last source must find all that was remembered when its range was chosen.
        if self.newer.counts.len() >= GENERATION_LINES && source != Source::Rest {
            self.forgotten = self.forgotten.max(self.older.newest);
            self.older = std::mem::take(&mut self.newer);
        }
        let labels = entry.labels.in_category(Category::Stream).flat_map(|pair| [&*pair.name, &*pair.value]);
        let hash = labels
            .chain([&*entry.line])
            .fold(entry.timestamp.nanos() as u64, |hash, text| xxh3_64_with_seed(text.as_bytes(), hash));
        let counts = match (self.older.counts.get_mut(&hash), source) {
            (Some(counts), _) => counts,
            (None, Source::Rest) if !self.newer.counts.contains_key(&hash) => return true,
            (None, _) => self.newer.counts.entry(hash).or_default(),
        };
        let is_new = counts.iter().all(|count| *count <= counts[source as usize]);
        counts[source as usize] = counts[source as usize].saturating_add(1);
        self.newer.newest = self.newer.newest.max(Some(entry.timestamp));
        is_new
    }
}

#[cfg(test)]
mod tests {
    use tailwater_model::LabelSet;

    use super::Source::{Past, Rest, Tail};
    use super::*;

    #[test]
    fn equal_lines_pass_as_often_as_one_source_has_them() {
        let (mut overlap, entry) =
            (Overlap::default(), LogEntry { timestamp: Timestamp(1), line: "a".into(), labels: LabelSet::default() });
        let passed = [Past, Past, Tail, Tail, Tail, Rest, Rest, Rest, Rest]
            .map(|source| u8::from(overlap.admit(&entry, source)));
        assert_eq!(passed, [1, 1, 0, 0, 1, 0, 0, 0, 1]);
        assert!(overlap.admit(&LogEntry { timestamp: Timestamp(2), ..entry }, Tail));
    }
}
