//! The copied parts of an entry, and the rule by which the destination counts as having it.
//!
//! Invariants:
//! * Labels of the stream stay labels, and structured metadata stays metadata.
//! * Entries that are equal at the destination have the same fingerprint.

use std::hash::Hash as _;

use tailwater_client::response::LogEntry;
use tailwater_meaning::{Level, level};
use tailwater_model::{Category, Labels};
use xxhash_rust::xxh3::Xxh3Default;

/// The label that servers add to a stream that lacks it.
pub(crate) const SERVICE_NAME: &str = "service_name";
const UNKNOWN_SERVICE: &str = "unknown_service";

/// Labels about Loki's way of storing a stream or of running a query. The shards would multiply
/// streams, the marks of backfill are refused in a push, and the errors make metric queries fail.
const INTERNAL_LABELS: [&str; 6] =
    ["__stream_shard__", "__time_shard__", "__backfill__", "__backfill_shard__", "__error__", "__error_details__"];

pub(crate) type Fingerprint = u128;

pub(crate) fn is_internal(name: &str) -> bool {
    INTERNAL_LABELS.contains(&name)
}

/// The labels of one category that the sender has given, sorted by name.
pub(crate) fn own_labels(entry: &LogEntry, category: Category) -> impl Iterator<Item = (&str, &str)> + Clone {
    let pairs = entry.labels.in_category(category).map(|pair| (&*pair.name, &*pair.value));
    pairs.filter(move |(name, _)| !is_internal(name) && (category == Category::Stream || *name != level::LABEL))
}

pub(crate) fn stream(entry: &LogEntry) -> Labels {
    Labels::from_sorted(own_labels(entry, Category::Stream))
}

/// The metadata to push. Nothing tells whether the sender or the source has set `detected_level`,
/// so a known level is kept wherever Tailwater would find another.
pub(crate) fn metadata<'a>(entry: &'a LogEntry, stream: &Labels) -> Vec<(&'a str, &'a str)> {
    let mut metadata: Vec<_> = own_labels(entry, Category::Metadata).collect();

    let given = entry.labels.in_category(Category::Metadata).find(|pair| &*pair.name == level::LABEL);
    if let Some(given) = given.map(|pair| &*pair.value)
        && given != Level::Unknown.name()
        && given != level::detect(stream, &metadata, entry.line.as_bytes())
    {
        metadata.push((level::LABEL, given));
    }
    metadata
}

pub(crate) fn has_service_name(entry: &LogEntry) -> bool {
    own_labels(entry, Category::Stream).any(|(name, _)| name == SERVICE_NAME)
}

pub(crate) fn fingerprint(entry: &LogEntry) -> Fingerprint {
    fingerprint_in(own_labels(entry, Category::Stream), entry)
}

/// The fingerprint of a stored entry as it was pushed, if the server may have added its
/// `service_name`.
pub(crate) fn fingerprint_before_naming(entry: &LogEntry) -> Option<Fingerprint> {
    let service = entry.labels.get(SERVICE_NAME)?;
    let others = own_labels(entry, Category::Stream).filter(|(name, _)| *name != SERVICE_NAME);

    let may_be_added = service == UNKNOWN_SERVICE || others.clone().any(|(_, value)| value == service);
    may_be_added.then(|| fingerprint_in(others, entry))
}

fn fingerprint_in<'a>(stream: impl Iterator<Item = (&'a str, &'a str)>, entry: &LogEntry) -> Fingerprint {
    let mut hasher = Xxh3Default::new();
    for pair in stream {
        pair.hash(&mut hasher);
    }
    (entry.timestamp, &entry.line).hash(&mut hasher);
    for pair in own_labels(entry, Category::Metadata) {
        pair.hash(&mut hasher);
    }
    hasher.digest128()
}

#[cfg(test)]
pub(crate) mod tests {
    use tailwater_model::{LabelPair, LabelSet, Timestamp};

    use super::*;

    pub(crate) fn entry(stream: &[(&str, &str)], line: &str, metadata: &[(&str, &str)]) -> LogEntry {
        let mut pairs = Vec::new();
        for (category, list) in [(Category::Stream, stream), (Category::Metadata, metadata)] {
            pairs.extend(list.iter().map(|&(name, value)| LabelPair {
                name: name.into(),
                value: value.into(),
                category,
            }));
        }
        LogEntry { timestamp: Timestamp(7), line: line.to_owned(), labels: LabelSet::from_pairs(pairs) }
    }

    #[test]
    fn internal_labels_are_left_out() {
        let labels = [("app", "a"), ("__stream_shard__", "1"), ("__time_shard__", "1_2"), ("__backfill__", "true")];
        let entry = entry(&labels, "x", &[("__error__", "JSONParserErr"), ("user", "7")]);

        assert_eq!(stream(&entry).to_string(), r#"{app="a"}"#);
        assert_eq!(metadata(&entry, &stream(&entry)), [("user", "7")]);
    }

    #[test]
    fn level_is_stored_only_if_it_would_change() {
        for (line, level, is_stored) in
            [("level=error", "error", false), ("level=error", "unknown", false), ("all is well", "warn", true)]
        {
            let entry = entry(&[("app", "a")], line, &[("detected_level", level)]);
            assert_eq!(!metadata(&entry, &stream(&entry)).is_empty(), is_stored, "{line} {level}");
        }
    }

    #[test]
    fn fingerprint_ignores_only_what_servers_add() {
        let sent = fingerprint(&entry(&[("app", "a")], "x", &[]));
        let named = |service| fingerprint_before_naming(&entry(&[("app", "a"), ("service_name", service)], "x", &[]));

        let sharded = entry(&[("app", "a"), ("__stream_shard__", "1")], "x", &[("detected_level", "info")]);
        assert_eq!(fingerprint(&sharded), sent);
        assert_ne!(fingerprint(&entry(&[], "x", &[("app", "a")])), sent);
        assert_eq!(named("a"), Some(sent));
        assert_eq!(named("shop"), None);
    }
}
