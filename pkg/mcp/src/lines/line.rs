//! One entry as the text of a row.

use tailwater_client::context;
use tailwater_client::response::LogEntry;
use tailwater_explore::fields::metadata;
use tailwater_meaning::{Level, id, level};
use tailwater_model::{Category, LabelPair, LabelSet};
use tailwater_terminal::pretty::{Layout, lay_out};
use tailwater_terminal::render::source_name;

use crate::answer::{cut, joined, quoted, word};

/// Metadata that repeats the time or the level of its row.
const REPEATED: [&str; 5] =
    [level::LABEL, level::SEVERITY_NUMBER, "severity_text", "observed_timestamp", context::LABEL];
/// A shorter value may be in a line by chance.
const MIN_SAID_BYTES: usize = 6;

pub(crate) fn level_name(level: Level) -> &'static str {
    if level == Level::Unknown { "-" } else { level.name() }
}

pub(crate) fn service_of(entry: &LogEntry) -> String {
    word(&source_name(&entry.labels))
}

pub(super) fn is_worth_saying(pair: &LabelPair) -> bool {
    !REPEATED.contains(&&*pair.name)
}

/// Writes labels as filters.
pub(crate) fn pairs(labels: &[&LabelPair], bytes: usize) -> String {
    joined(labels.iter().map(|pair| written_pair(&pair.name, &pair.value, bytes)), " ", bytes)
}

fn written_pair(name: &str, value: &str, bytes: usize) -> String {
    let is_plain = !value.is_empty() && !value.contains(|c: char| c.is_whitespace() || "\"=,".contains(c));
    format!("{}={}", word(name), if is_plain { cut(value, bytes) } else { quoted(value, bytes) })
}

/// Writes a record with its message first, and without its time and level. Other text stays.
pub(super) fn readable(entry: &LogEntry) -> String {
    let Some(Layout { statement, fields }) = lay_out(&entry.line, &metadata(&entry.labels)) else {
        return entry.line.trim_end().to_owned();
    };

    let fields = fields.iter().map(|(name, value)| written_pair(name, value, usize::MAX));
    std::iter::once(statement).chain(fields).collect::<Vec<_>>().join(" ").trim().to_owned()
}

/// Cuts the text of an entry, and adds the labels of its own that neither it nor `common` has.
pub(super) fn with_labels(entry: &LogEntry, text: &str, common: &LabelSet, bytes: usize) -> String {
    let mut shown = cut(text, bytes);
    let is_said = |pair: &LabelPair| {
        let may_be_in_text = pair.category == Category::Parsed || pair.value.len() >= MIN_SAID_BYTES;
        let text = if pair.category == Category::Parsed { &entry.line } else { &shown };
        !is_worth_saying(pair)
            || common.get(&pair.name).is_some()
            || (may_be_in_text && pair.value.len() <= bytes && text.contains(&*pair.value))
    };

    let labels = entry.labels.pairs().iter();
    let mut own: Vec<_> = labels.filter(|pair| pair.category != Category::Stream && !is_said(pair)).collect();
    // One stack trace must not push out the IDs.
    own.sort_by_key(|pair| pair.value.len() > bytes / 4);
    if !own.is_empty() {
        shown = format!("{shown} {{{}}}", pairs(&own, bytes / 2));
    }

    if let Some(id) = id::of_entry(entry.line.as_bytes(), &metadata(&entry.labels))
        && !shown.contains(&id)
        && common.pairs().iter().all(|pair| *pair.value != id)
    {
        shown = format!("{shown} id:{}", word(&id));
    }
    shown
}

/// Writes the service and the text of an entry that stands alone.
pub(crate) fn example(entry: &LogEntry, bytes: usize) -> String {
    let entry = LogEntry { labels: tailwater_explore::fields::without_parsed(&entry.labels), ..entry.clone() };
    format!("{}: {}", service_of(&entry), with_labels(&entry, &readable(&entry), &LabelSet::default(), bytes))
}
