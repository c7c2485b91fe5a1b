//! Divides a query in two, by a text that about half of some of its entries have.
//!
//! Invariants:
//! * Each entry of the query is in exactly one half, also one that was not in the sample.
//! * Each half lacks an entry of the sample, so dividing again and again ends.
//! * Entries that are equal at the destination are in the same half.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};

use tailwater_client::response::LogEntry;
use tailwater_logql::ast::{MatchOp, Text};
use tailwater_model::Category;

use crate::entry::own_labels;
use crate::query::{Query, is_keyword};

/// Longer queries are refused by earlier releases of Loki, and their URLs by proxies.
const MAX_QUERY_BYTES: usize = 2500;
/// The lengths of the texts that are tried, in characters. Short ones divide unseen values best.
const TEXT_LENGTHS: [usize; 7] = [1, 2, 3, 4, 8, 16, 64];
/// The values that are examined, and the bytes of each after their common beginning.
const MAX_VALUES: usize = 128;
const MAX_VALUE_BYTES: usize = 1024;
/// The most promising texts of each length, which are then searched in the whole values.
const MAX_CANDIDATES: usize = 16;

/// Divides by a label of the streams, or else by the line or by metadata. `None` if the entries are
/// too much alike.
pub(crate) fn by_anything(query: &Query, sample: &[LogEntry]) -> Option<[Query; 2]> {
    by_stream(query, sample).or_else(|| by_line(query, sample)).or_else(|| by_metadata(query, sample))
}

pub(crate) fn by_stream(query: &Query, sample: &[LogEntry]) -> Option<[Query; 2]> {
    by_labels(query, sample.iter().map(|entry| own_labels(entry, Category::Stream)))
}

/// Divides by the labels of some streams.
pub(crate) fn by_labels<'a>(
    query: &Query,
    sample: impl ExactSizeIterator<Item: Iterator<Item = (&'a str, &'a str)>>,
) -> Option<[Query; 2]> {
    let (name, pattern) = dividing_label(sample)?;
    if_short([MatchOp::Re, MatchOp::NotRe].map(|op| query.with_matcher(name, op, &pattern)))
}

fn by_line(query: &Query, sample: &[LogEntry]) -> Option<[Query; 2]> {
    let text = Text::from(dividing_text(&sample.iter().map(|entry| entry.line.as_str()).collect())?);
    if_short(["|=", "!="].map(|op| query.with_stage(&format!("{op} {text}"))))
}

fn by_metadata(query: &Query, sample: &[LogEntry]) -> Option<[Query; 2]> {
    let (name, pattern) = dividing_label(sample.iter().map(|entry| own_labels(entry, Category::Metadata)))?;
    let pattern = Text::from(pattern.as_str());
    if_short([MatchOp::Re, MatchOp::NotRe].map(|op| query.with_stage(&format!("| {name}{op}{pattern}"))))
}

fn if_short(halves: [Query; 2]) -> Option<[Query; 2]> {
    (halves[0].to_string().len() <= MAX_QUERY_BYTES).then_some(halves)
}

/// A label with many values, and a regular expression for about half of them.
fn dividing_label<'a>(
    sample: impl ExactSizeIterator<Item: Iterator<Item = (&'a str, &'a str)>>,
) -> Option<(&'a str, String)> {
    let count = sample.len();
    let mut values = BTreeMap::<&str, Vec<&str>>::new();
    for (name, value) in sample.flatten() {
        values.entry(name).or_default().push(value);
    }

    let mut labels = Vec::new();
    for (name, mut values) in values {
        if values.len() < count {
            values.push("");
        }
        if !is_keyword(name) {
            labels.push((name, BTreeSet::from_iter(values)));
        }
    }
    labels.sort_by_key(|(_, values)| Reverse(values.len()));

    let (name, text) = labels.iter().find_map(|(name, values)| Some((*name, dividing_text(values)?)))?;
    Some((name, format!("(?s).*{}.*", regex_syntax::escape(text))))
}

/// A text that some values contain and others do not, as evenly as a short one can.
fn dividing_text<'a>(values: &BTreeSet<&'a str>) -> Option<&'a str> {
    if values.len() < 2 {
        return None;
    }

    let values: Vec<&str> = values.iter().copied().step_by(values.len().div_ceil(MAX_VALUES)).collect();
    let smaller_half = |having: usize| having.min(values.len() - having);

    let mut best = None;
    let mut best_half = 0;
    for length in TEXT_LENGTHS {
        let mut candidates = Vec::from_iter(count_texts(&values, length));
        candidates.sort_by_key(|(_, having)| Reverse(smaller_half(*having)));

        for (text, _) in candidates.into_iter().take(MAX_CANDIDATES) {
            let half = smaller_half(values.iter().filter(|value| value.contains(text)).count());
            if half > best_half {
                best = Some(text);
                best_half = half;
            }
        }
        if best_half * 4 >= values.len() {
            break;
        }
    }
    best
}

/// Counts the sorted values that have each text of `length` characters near their first difference.
fn count_texts<'a>(values: &[&'a str], length: usize) -> BTreeMap<&'a str, usize> {
    let ends = values.first().zip(values.last());
    let common = ends.map_or(0, |(first, last)| first.bytes().zip(last.bytes()).take_while(|(a, b)| a == b).count());

    let mut counts = BTreeMap::new();
    for value in values {
        let start = value.floor_char_boundary(common.saturating_sub(length * char::MAX.len_utf8()));
        let part = &value[start..value.floor_char_boundary(common + MAX_VALUE_BYTES)];

        let borders: Vec<usize> = part.char_indices().map(|(at, _)| at).chain([part.len()]).collect();
        let texts: HashSet<&str> = borders.windows(length + 1).map(|at| &part[at[0]..at[length]]).collect();
        for text in texts {
            // It may stand for bytes that are not UTF-8, which a filter would not find.
            if !text.contains(char::REPLACEMENT_CHARACTER) {
                *counts.entry(text).or_default() += 1;
            }
        }
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::tests::entry;

    fn halves(sample: &[LogEntry]) -> Option<[String; 2]> {
        let query = Query::default().with_matcher("job", MatchOp::Eq, "j");
        by_anything(&query, sample).map(|halves| halves.map(|half| half.to_string()))
    }

    #[test]
    fn streams_come_before_lines_and_lines_before_metadata() {
        let first = entry(&[("pod", "a")], "x", &[("id", "1")]);
        let first_half = |other: LogEntry| halves(&[first.clone(), other]).map(|[half, _]| half);

        assert_eq!(first_half(entry(&[("pod", "a.")], "y", &[])).unwrap(), r#"{job="j", pod=~"(?s).*\\..*"}"#);
        assert_eq!(first_half(entry(&[("pod", "a")], "x\n", &[])).unwrap(), r#"{job="j"} |= "\n""#);
        assert_eq!(first_half(entry(&[("pod", "a")], "x", &[])).unwrap(), r#"{job="j"} | id=~"(?s).*1.*""#);
    }

    #[test]
    fn entries_that_become_equal_are_not_divided() {
        let shards = ["1", "2"].map(|shard| entry(&[("pod", "a"), ("__stream_shard__", shard)], "x", &[]));
        assert_eq!(halves(&shards), None);
    }

    #[test]
    fn text_divides_similar_values_evenly() {
        let numbered: Vec<_> = (0..100).map(|n| format!("{} größe {n:05}", "0123456789".repeat(500))).collect();
        let reordered = ["ab ba", "ba ab"].map(str::to_owned).to_vec();

        for lines in [numbered, reordered] {
            let text = dividing_text(&lines.iter().map(String::as_str).collect()).unwrap();
            let having = lines.iter().filter(|line| line.contains(text)).count();
            assert!(having.min(lines.len() - having) * 10 >= lines.len(), "{having} have {text:?}");
        }
    }
}
