//! Derives structured metadata from the text of a line.

use std::sync::LazyLock;

use regex::bytes::Regex;
use smallvec::SmallVec;
use tailwater_logql::level;
use tailwater_logql::pipeline::decolorize;
use tailwater_source::{Entry, Stream};

use crate::correlation::{self, CORRELATION_ID};

const ESCAPE: u8 = 0x1b;

/// A crash names no level, and must not vanish under a filter for errors.
static STACK_TRACE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?-u)^(?:Traceback |panic: |.*(?:Error|Exception)\b).*\n")
        .expect("the expression is a constant that the tests compile")
});

/// Names and values of structured metadata.
pub type Metadata<'a> = SmallVec<[(&'a str, &'a str); 6]>;

/// Finds the correlation ID of a line, and a level that colours or a stack trace would hide.
pub struct Enricher {
    /// `None` if nothing is derived.
    id_patterns: Option<Vec<Regex>>,
    plain: Vec<u8>,
}

/// The findings in a line.
pub struct Enrichment<'a> {
    /// The line without colour codes.
    pub plain: &'a [u8],
    /// The first ID that a pattern or a known field name gives.
    pub id: Option<&'a str>,
    /// Its level, if servers would not find it.
    level: Option<&'a str>,
    own: &'a [(String, String)],
}

impl Enricher {
    /// The first group of each pattern is a correlation ID.
    pub fn new(id_patterns: Vec<Regex>) -> Self {
        Self { id_patterns: Some(id_patterns), plain: Vec::new() }
    }

    /// An enricher that adds nothing.
    pub fn none() -> Self {
        Self { id_patterns: None, plain: Vec::new() }
    }

    /// Examines an entry.
    pub fn enrich<'a>(&'a mut self, entry: Entry<'a>) -> Enrichment<'a> {
        let Some(id_patterns) = &self.id_patterns else {
            return Enrichment { plain: entry.line, id: None, level: None, own: &entry.stream.metadata };
        };

        let is_usual = memchr::memchr2(ESCAPE, b'\n', entry.line).is_none();
        let is_coloured = !is_usual && decolorize(entry.line, &mut self.plain);
        let plain = if is_coloured { &self.plain } else { entry.line };

        let level = if is_usual || has_level(entry.stream) {
            None
        } else {
            match level::detect(&entry.stream.labels, &[], plain) {
                "unknown" => STACK_TRACE.is_match(plain).then_some("error"),
                level if is_coloured => Some(level),
                _ => None,
            }
        };

        Enrichment { plain, id: correlation::find(plain, id_patterns), level, own: &entry.stream.metadata }
    }
}

fn has_level(stream: &Stream) -> bool {
    stream.metadata.iter().any(|(name, _)| name == "level") || stream.labels.get("level").is_some()
}

impl<'a> Enrichment<'a> {
    /// All structured metadata of the entry.
    #[inline]
    pub(crate) fn metadata(&self) -> Metadata<'a> {
        let mut all = Metadata::new();
        for (name, value) in self.own {
            all.push((name, value));
        }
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
    fn a_level_is_added_only_where_servers_find_none() {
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
            ("WARN retrying after IOException\n\tat A.b", None),
            ("order {\n  lastError: 1\n}", None),
        ] {
            let entry = Entry {
                stream,
                time: Timestamp(1),
                line: line.as_bytes(),
                is_stored: false,
                is_backlog: false,
                is_undated: false,
            };
            assert_eq!(Enricher::new(Vec::new()).enrich(entry).level, level, "{line}");
        }
    }
}
