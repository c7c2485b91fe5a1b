//! Derives structured metadata from the text of a line.

use std::borrow::Cow;

use regex::bytes::Regex;
use smallvec::SmallVec;
use tailwater_meaning::id::{self, CORRELATION_ID, ID_BYTES};
use tailwater_meaning::{Level, colour, level};
use tailwater_source::{Entry, Stream};

/// Names and values of structured metadata.
pub type Metadata<'a> = SmallVec<(&'a str, &'a str), 6>;

/// Finds the correlation ID of a line, and the level of an entry with colours or several lines,
/// which Loki would miss.
pub struct Enricher {
    /// `None` if nothing is derived.
    id_patterns: Option<Vec<Regex>>,
    plain: Vec<u8>,
    /// The text of a value of metadata.
    value: String,
}

/// The findings in a line.
pub struct Enrichment<'a> {
    /// The line without colour codes.
    pub plain: &'a [u8],
    /// The first ID that a pattern or a known field name gives.
    pub id: Option<&'a str>,
    /// Its level, if Loki may not find it.
    level: Option<&'a str>,
    own: Metadata<'a>,
}

impl Enricher {
    /// The first group of each pattern is a correlation ID.
    pub fn new(id_patterns: Vec<Regex>) -> Self {
        Self { id_patterns: Some(id_patterns), plain: Vec::new(), value: String::new() }
    }

    /// An enricher that adds nothing.
    pub fn none() -> Self {
        Self { id_patterns: None, plain: Vec::new(), value: String::new() }
    }

    /// Examines an entry.
    pub fn enrich<'a>(&'a mut self, entry: Entry<'a>) -> Enrichment<'a> {
        let own = entry.metadata(&mut self.value).collect();
        let Some(id_patterns) = &self.id_patterns else {
            return Enrichment { plain: entry.line, id: None, level: None, own };
        };

        let is_usual = memchr::memchr2(colour::ESCAPE, b'\n', entry.line).is_none();
        let mut plain = entry.line;
        if !is_usual && let Cow::Owned(stripped) = colour::strip(entry.line) {
            self.plain = stripped;
            plain = &self.plain;
        }

        let is_hidden = !is_usual && !has_level(entry.stream);
        let level = is_hidden.then(|| level::detect(&entry.stream.labels, &[], plain));
        let level = level.filter(|name| *name != Level::Unknown.name());

        let id = captured_id(plain, id_patterns).or_else(|| id::find(plain));
        Enrichment { plain, id, level, own }
    }
}

/// Returns the first group, or else the match, of the first pattern that gives an ID.
fn captured_id<'a>(line: &'a [u8], patterns: &[Regex]) -> Option<&'a str> {
    patterns.iter().find_map(|pattern| {
        let groups = pattern.captures(line)?;
        let id = groups.iter().skip(1).flatten().next().or(groups.get(0))?.as_bytes();
        str::from_utf8(id).ok().filter(|id| (1..=*ID_BYTES.end()).contains(&id.len()))
    })
}

fn has_level(stream: &Stream) -> bool {
    stream.metadata.iter().any(|(name, _)| name == "level") || stream.labels.get("level").is_some()
}

impl<'a> Enrichment<'a> {
    /// All structured metadata of the entry.
    #[inline]
    pub fn metadata(&self) -> Metadata<'a> {
        let mut all = Metadata::from(self.own.as_slice());
        if let Some(level) = self.level {
            all.push((level::LABEL, level));
        }
        if let Some(id) = self.id {
            all.push((CORRELATION_ID, id));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tailwater_model::{Labels, Timestamp};

    use super::*;

    #[test]
    fn a_level_is_added_only_where_loki_may_miss_it() {
        let stream = &Arc::new(Stream {
            name: "a".into(),
            labels: Labels::from_pairs(Vec::new()),
            metadata: Vec::new(),
            group: 0,
        });
        for (line, level) in [
            ("\x1b[33mWARN\x1b[0m slow", Some("warn")),
            ("Traceback (most recent call last):\n  a\nKeyError: 7", Some("error")),
            ("java.io.IOException: a\n\tat A.b", Some("error")),
            ("WARN retrying after IOException\n\tat A.b", Some("warn")),
            ("WARN slow", None),
            ("order {\n  lastError: 1\n}", None),
        ] {
            let entry = Entry {
                stream,
                time: Timestamp(1),
                line: line.as_bytes(),
                is_stored: false,
                is_backlog: false,
                is_undated: false,
                detail: None,
            };
            assert_eq!(Enricher::new(Vec::new()).enrich(entry).level, level, "{line}");
        }
    }

    #[test]
    fn patterns_of_the_user_give_ids() {
        let patterns = [Regex::new(r"#(\d+)").unwrap(), Regex::new(r"job-\w+").unwrap()];

        assert_eq!(captured_id(b"job-a order #77", &patterns), Some("77"));
        assert_eq!(captured_id(b"job-a", &patterns), Some("job-a"));
    }
}
