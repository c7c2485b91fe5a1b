//! Derives structured metadata from the text of a line.

use regex::bytes::Regex;
use smallvec::SmallVec;
use tailwater_logql::level;
use tailwater_logql::pipeline::decolorize;
use tailwater_source::Entry;

use crate::correlation::{self, CORRELATION_ID};

pub(crate) type Metadata<'a> = SmallVec<[(&'a str, &'a str); 6]>;

/// See the module documentation.
pub struct Enricher {
    id_patterns: Vec<Regex>,
    plain: Vec<u8>,
}

/// The findings in a line.
pub struct Enrichment<'a> {
    /// The line without colour codes.
    pub plain: &'a [u8],
    /// Its correlation ID.
    pub id: Option<&'a str>,
    /// Its level, if colour codes hide it from servers.
    level: Option<&'a str>,
    own: &'a [(String, String)],
}

impl Enricher {
    /// The first group of each pattern is a correlation ID.
    pub fn new(id_patterns: Vec<Regex>) -> Self {
        Self { id_patterns, plain: Vec::new() }
    }

    /// Examines an entry.
    pub fn enrich<'a>(&'a mut self, entry: Entry<'a>) -> Enrichment<'a> {
        let is_coloured = decolorize(entry.line, &mut self.plain);
        let (plain, own) = (if is_coloured { &self.plain } else { entry.line }, &entry.stream.metadata);
        let lacks = |name: &str| own.iter().all(|(known, _)| known != name) && entry.stream.labels.get(name).is_none();
        let level = (is_coloured && lacks("level")).then(|| level::detect(&entry.stream.labels, &[], plain));
        let id = correlation::find(plain, &self.id_patterns);
        Enrichment { plain, id, level: level.filter(|level| *level != "unknown"), own }
    }
}

impl<'a> Enrichment<'a> {
    /// All structured metadata of the entry.
    #[inline]
    pub(crate) fn metadata(&self) -> Metadata<'a> {
        let mut all = Metadata::new();
        self.own.iter().for_each(|(name, value)| all.push((name, value)));
        self.level.into_iter().for_each(|level| all.push(("level", level)));
        self.id.into_iter().for_each(|id| all.push((CORRELATION_ID, id)));
        all
    }
}
