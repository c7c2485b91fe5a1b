//! Queries to the index of a block.

use std::sync::Arc;

use tailwater_logql::matchers::Matchers;
use tantivy::directory::error::OpenReadError;
use tantivy::postings::SegmentPostings;
use tantivy::schema::{Field, IndexRecordOption};
use tantivy::{DocSet, InvertedIndexReader, SegmentReader, TERMINATED, TantivyError, Term};

use super::files::IndexFiles;
use super::{Fields, MIN_INDEXED_STREAMS, PART_NAME, schema, term};
use crate::Error;
use crate::block::footer::{Footer, Indexed};
use crate::block::frame;

/// Open index of a block.
pub struct Index {
    segment: SegmentReader,
    fields: Fields,
    indexed: Indexed,
    pages: u32,
    memory: usize,
}

impl std::fmt::Debug for Index {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Index").field("indexed", &self.indexed).field("memory", &self.memory).finish_non_exhaustive()
    }
}

/// Pages that may match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PageSet {
    /// All pages, because the index excludes none.
    All,
    /// These pages, sorted by number.
    Only(Vec<u32>),
}

impl PageSet {
    /// Returns true if the page may match.
    #[must_use]
    pub fn contains(&self, page: u32) -> bool {
        match self {
            Self::All => true,
            Self::Only(pages) => pages.binary_search(&page).is_ok(),
        }
    }

    fn intersect(self, other: Self) -> Self {
        match (self, other) {
            (Self::All, set) | (set, Self::All) => set,
            (Self::Only(mut a), Self::Only(b)) => {
                a.retain(|page| b.binary_search(page).is_ok());
                Self::Only(a)
            }
        }
    }
}

impl Footer {
    /// Returns true if the index should be used to select streams. For few streams,
    /// [`Footer::select`] is as fast and needs no fetch.
    #[must_use]
    pub fn index_selects(&self, matchers: &Matchers) -> bool {
        self.indexed.streams
            && self.streams.len() >= MIN_INDEXED_STREAMS
            && matchers.equality().any(|(name, value)| term(name, value).is_some())
    }

    /// Tests the labels of each stream. Returns the sorted numbers of those that match.
    #[must_use]
    pub fn select(&self, matchers: &Matchers) -> Vec<u32> {
        let streams = self.streams.iter().zip(0..);
        streams.filter(|(entry, _)| matchers.matches(&entry.stream.labels)).map(|(_, number)| number).collect()
    }

    /// Returns true if the index may exclude pages that [`Footer::pages_without_index`] does not.
    #[must_use]
    pub fn index_prunes(&self, pairs: &[(&str, &str)]) -> bool {
        self.pages_without_index(pairs) == PageSet::All
            && self.indexed.metadata
            && pairs.iter().any(|(name, value)| self.name(name) == Some(true) && term(name, value).is_some())
    }

    /// Same as [`Index::pages_with`] by the footer alone. It excludes all pages if a name does not
    /// occur in the block.
    #[must_use]
    pub fn pages_without_index(&self, pairs: &[(&str, &str)]) -> PageSet {
        let missing = |(name, _): &(&str, &str)| self.names_complete && self.name(name).is_none();
        if pairs.iter().any(missing) { PageSet::Only(Vec::new()) } else { PageSet::All }
    }

    /// Returns whether the values of a metadata name are indexed, or `None` for unknown names.
    fn name(&self, name: &str) -> Option<bool> {
        let at = self.names.binary_search_by(|(known, _)| (**known).cmp(name)).ok()?;
        self.names.get(at).map(|(_, indexed)| *indexed)
    }
}

impl Index {
    /// Opens an index from the bytes of [`Footer::index`].
    ///
    /// # Errors
    /// [`Error::Corrupt`]: the index is damaged, or the block has none. [`Error::UnknownFormat`]:
    /// its checksum is right, but this version of tantivy cannot open it.
    pub fn open(section: &[u8], footer: &Footer) -> Result<Self, Error> {
        if section.len() as u64 != footer.index.range.end.saturating_sub(footer.index.range.start) {
            return Err(Error::corrupt(PART_NAME, "it has another length than the footer says"));
        }
        let files = frame::read_part(section, footer.index.raw_len, 0, PART_NAME)?;
        let memory = files.len() + size_of::<Self>() + OPEN_BYTES;
        let directory = IndexFiles::unpack(files).map_err(|e| e.in_part(PART_NAME))?;
        let index = tantivy::Index::open(directory).map_err(unknown_format)?;
        let (expected, fields) = schema();
        if index.schema() != expected {
            return Err(unknown_format("its schema is another"));
        }
        let segments = index.searchable_segments().map_err(unknown_format)?;
        let [segment] = segments.as_slice() else {
            return Err(Error::corrupt(PART_NAME, "it does not have one segment"));
        };
        let segment = SegmentReader::open(segment).map_err(unknown_format)?;
        let (pages, streams) = (footer.pages.len() as u64, footer.streams.len() as u64);
        let Indexed { metadata, streams: labels } = footer.indexed;
        let matching_documents = pages * u64::from(metadata) + streams * u64::from(labels);
        if u64::from(segment.max_doc()) != matching_documents {
            return Err(Error::corrupt(PART_NAME, "it is the index of another block"));
        }
        Ok(Self { segment, fields, indexed: footer.indexed, pages: pages as u32, memory })
    }

    /// Returns the approximate size in memory in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.memory
    }

    /// Returns the sorted numbers of the streams that match. `footer` belongs to the same block.
    ///
    /// # Errors
    /// [`Error::Corrupt`]
    pub fn select(&self, footer: &Footer, matchers: &Matchers) -> Result<Vec<u32>, Error> {
        if !footer.index_selects(matchers) {
            return Ok(footer.select(matchers));
        }
        let labels = self.inverted(self.fields.label)?;
        let terms = matchers.equality().filter_map(|(name, value)| term(name, value));
        // The rarest label leaves the fewest streams to test.
        let mut best: Option<(u32, Term)> = None;
        for text in terms {
            let term = Term::from_field_text(self.fields.label, &text);
            let frequency = labels.doc_freq(&term).map_err(|e| corrupt(&e.into()))?;
            if best.as_ref().is_none_or(|(least, _)| frequency < *least) {
                best = Some((frequency, term));
            }
        }
        let Some((_, term)) = best else { return Ok(footer.select(matchers)) };
        let first = self.pages * u32::from(self.indexed.metadata);
        let mut selected = matching_documents(&labels, &term, first)?;
        let matches = |number: &u32| {
            footer.streams.get(*number as usize).is_some_and(|entry| matchers.matches(&entry.stream.labels))
        };
        selected.retain(matches);
        Ok(selected)
    }

    /// Returns the pages that have an entry with each of the pairs, not necessarily the same entry.
    /// `footer` belongs to the same block.
    ///
    /// # Errors
    /// [`Error::Corrupt`]
    pub fn pages_with(&self, footer: &Footer, pairs: &[(&str, &str)]) -> Result<PageSet, Error> {
        let mut set = footer.pages_without_index(pairs);
        if !self.indexed.metadata {
            return Ok(set);
        }
        let metadata = self.inverted(self.fields.metadata)?;
        for (name, value) in pairs.iter().filter(|(name, _)| footer.name(name) == Some(true)) {
            // A name with a value that is too long for a term is not indexed, so no page has this
            // value.
            let Some(text) = term(name, value) else { return Ok(PageSet::Only(Vec::new())) };
            let term = Term::from_field_text(self.fields.metadata, &text);
            set = set.intersect(PageSet::Only(matching_documents(&metadata, &term, 0)?));
        }
        Ok(set)
    }

    fn inverted(&self, field: Field) -> Result<Arc<InvertedIndexReader>, Error> {
        self.segment.inverted_index(field).map_err(|e| corrupt(&e))
    }
}

/// Approximate memory of an open tantivy index besides its files.
const OPEN_BYTES: usize = 16 << 10;

/// Returns the numbers of the documents with a term, relative to `first`.
fn matching_documents(index: &InvertedIndexReader, term: &Term, first: u32) -> Result<Vec<u32>, Error> {
    let postings: Option<SegmentPostings> =
        index.read_postings(term, IndexRecordOption::Basic).map_err(|e| corrupt(&e.into()))?;
    let Some(mut postings) = postings else { return Ok(Vec::new()) };
    let mut matching_documents = Vec::new();
    let mut document = postings.doc();
    while document != TERMINATED {
        let number = document.checked_sub(first);
        matching_documents
            .push(number.ok_or_else(|| Error::corrupt(PART_NAME, "a document has terms of another kind"))?);
        document = postings.advance();
    }
    Ok(matching_documents)
}

fn unknown_format(reason: impl std::fmt::Display) -> Error {
    Error::UnknownFormat { what: PART_NAME.into(), reason: format!("another version wrote it ({reason})") }
}

fn corrupt(error: &TantivyError) -> Error {
    let reason = match error {
        TantivyError::IncompatibleIndex(_) | TantivyError::OpenReadError(OpenReadError::IncompatibleIndex(_)) => {
            return unknown_format(error);
        }
        TantivyError::OpenReadError(OpenReadError::FileDoesNotExist(path)) => format!("{} is missing", path.display()),
        _ => error.to_string(),
    };
    Error::corrupt(PART_NAME, reason)
}
