//! Builder of the index of a block.
//!
//! Structured metadata is buffered until the end of the block, when the number of values per name
//! is known. [`MAX_VALUES`], [`MAX_NAMES`] and [`MAX_BUFFERED_BYTES`] bound the buffer. Names that
//! exceed a limit are not indexed, and the footer marks them.

use std::collections::{BTreeMap, HashMap};
use std::io;

use tantivy::directory::RamDirectory;
use tantivy::tokenizer::{RawTokenizer, TokenizerManager};
use tantivy::{Directory, SingleSegmentIndexWriter, TantivyDocument, TantivyError};

use super::{Fields, MIN_INDEXED_STREAMS, WORD_TOKENIZER, files, schema, term};
use crate::Error;
use crate::block::footer::Indexed;
use crate::block::{PageInfo, StreamEntry};

/// Maximum number of distinct values of an indexed name per block. Names with more values are
/// mostly identifiers, and their index would be as large as the lines.
const MAX_VALUES: usize = 16_384;

/// Maximum number of metadata names listed per block.
const MAX_NAMES: usize = 1024;

/// Approximate maximum size of buffered structured metadata in bytes.
const MAX_BUFFERED_BYTES: usize = 32 << 20;

/// Memory of a buffered value besides its text, in bytes.
const VALUE_OVERHEAD: usize = 64;

/// Initial memory of tantivy's writer in bytes. It grows on demand; most blocks have few terms.
const WRITER_MEMORY: usize = 1 << 20;

/// Collects the metadata of pages for the index.
#[derive(Default)]
pub(in crate::block) struct IndexBuilder {
    metadata: MetadataTerms,
}

impl std::fmt::Debug for IndexBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Builder").field("metadata", &self.metadata).finish_non_exhaustive()
    }
}

/// Encoded index, and the names of structured metadata for the footer.
#[derive(Debug, Default)]
pub(in crate::block) struct BuiltIndex {
    /// Section before compression; empty if nothing is indexed.
    pub(in crate::block) section: Vec<u8>,
    pub(in crate::block) indexed: Indexed,
    pub(in crate::block) names: Vec<(Box<str>, bool)>,
    pub(in crate::block) names_complete: bool,
}

impl IndexBuilder {
    /// Adds the metadata of the next page.
    pub(in crate::block) fn page<'a>(&mut self, pairs: impl Iterator<Item = (&'a str, &'a str)>) {
        self.metadata.page(pairs);
    }

    /// Leaves all structured metadata out of the index. The footer still lists its names.
    pub(in crate::block) fn omit_metadata(&mut self) {
        for name_terms in self.metadata.names.values_mut() {
            *name_terms = NameTerms { indexed: false, values: HashMap::new() };
        }
    }

    /// Builds the index for the streams and pages of the block.
    pub(in crate::block) fn finish(self, streams: &[StreamEntry], pages: &[PageInfo]) -> Result<BuiltIndex, Error> {
        let texts = self.metadata.texts();
        let indexed =
            Indexed { metadata: texts.iter().any(Option::is_some), streams: streams.len() >= MIN_INDEXED_STREAMS };
        let names = self.metadata.names.into_iter().map(|(name, name_terms)| (name, name_terms.indexed)).collect();
        let mut built = BuiltIndex { section: Vec::new(), indexed, names, names_complete: !self.metadata.more_names };
        if indexed == Indexed::default() {
            return Ok(built);
        }
        let mut writer = IndexWriter::new()?;
        let Fields { label, metadata } = writer.fields;
        if indexed.metadata {
            debug_assert_eq!(self.metadata.pages.len(), pages.len());
            for terms in &self.metadata.pages {
                let texts = terms.iter().filter_map(|id| texts.get(*id as usize)?.as_ref());
                writer.add(|document| texts.for_each(|text| document.add_text(metadata, text)))?;
            }
        }
        if indexed.streams {
            for entry in streams {
                let labels = entry.stream.labels.iter().filter_map(|(name, value)| term(name, value));
                writer.add(|document| labels.for_each(|text| document.add_text(label, text)))?;
            }
        }
        built.section = writer.finish()?;
        Ok(built)
    }
}

/// Terms of the structured metadata added so far.
#[derive(Debug, Default)]
struct MetadataTerms {
    names: BTreeMap<Box<str>, NameTerms>,
    /// True if names were omitted from `names`.
    more_names: bool,
    /// Number of term IDs assigned, including those of names that are no longer indexed.
    terms: u32,
    /// Term IDs of each page.
    pages: Vec<Box<[u32]>>,
    buffered_bytes: usize,
    ids: Vec<u32>,
}

#[derive(Debug)]
struct NameTerms {
    indexed: bool,
    /// Term ID by value.
    values: HashMap<Box<str>, u32>,
}

impl MetadataTerms {
    fn page<'a>(&mut self, pairs: impl Iterator<Item = (&'a str, &'a str)>) {
        self.ids.clear();
        for (name, value) in pairs {
            if !self.names.contains_key(name) {
                if self.names.len() >= MAX_NAMES || term(name, "").is_none() {
                    self.more_names = true;
                    continue;
                }
                self.names.insert(name.into(), NameTerms { indexed: true, values: HashMap::new() });
            }
            let Some(name_terms) = self.names.get_mut(name) else { continue };
            if !name_terms.indexed {
                continue;
            }
            let id = name_terms.values.get(value).copied().or_else(|| {
                let room = name_terms.values.len() < MAX_VALUES
                    && self.buffered_bytes < MAX_BUFFERED_BYTES
                    && term(name, value).is_some();
                room.then(|| {
                    self.buffered_bytes += value.len() + VALUE_OVERHEAD;
                    self.terms += 1;
                    name_terms.values.insert(value.into(), self.terms - 1);
                    self.terms - 1
                })
            });
            match id {
                Some(id) => {
                    self.buffered_bytes += size_of::<u32>();
                    self.ids.push(id);
                }
                None => *name_terms = NameTerms { indexed: false, values: HashMap::new() },
            }
        }
        self.pages.push(self.ids.as_slice().into());
    }

    /// Returns the text of each term; `None` for names that are not indexed.
    fn texts(&self) -> Vec<Option<String>> {
        let mut texts = vec![None; self.terms as usize];
        for (name, name_terms) in &self.names {
            for (value, id) in &name_terms.values {
                if let Some(text) = texts.get_mut(*id as usize) {
                    *text = term(name, value);
                }
            }
        }
        texts
    }
}

/// tantivy index under construction.
struct IndexWriter {
    files: RamDirectory,
    writer: SingleSegmentIndexWriter,
    fields: Fields,
}

impl IndexWriter {
    fn new() -> Result<Self, Error> {
        let files = RamDirectory::create();
        let (schema, fields) = schema();
        let tokenizers = TokenizerManager::default();
        // tantivy requires a tokenizer for each field of the schema.
        tokenizers.register(WORD_TOKENIZER, RawTokenizer::default());
        let index = tantivy::Index::builder().schema(schema).tokenizers(tokenizers);
        let writer = index.single_segment_index_writer(files.clone(), WRITER_MEMORY).map_err(build_error)?;
        Ok(Self { files, writer, fields })
    }

    fn add(&mut self, fill: impl FnOnce(&mut TantivyDocument)) -> Result<(), Error> {
        let mut document = TantivyDocument::new();
        fill(&mut document);
        self.writer.add_document(document).map_err(build_error)
    }

    fn finish(self) -> Result<Vec<u8>, Error> {
        let index = self.writer.finalize().map_err(build_error)?;
        let mut contents = Vec::new();
        for path in index.directory().list_managed_files() {
            // tantivy also lists files that it has not written.
            if let (Some(name), Ok(file)) = (path.to_str(), self.files.open_read(&path)) {
                contents.push((name.to_owned(), file.read_bytes().map_err(|e| build_error(e.into()))?));
            }
        }
        contents.sort_by(|a, b| a.0.cmp(&b.0));
        Ok(files::pack(&contents))
    }
}

fn build_error(error: TantivyError) -> Error {
    Error::Io { what: "making the index of a block".into(), source: io::Error::other(error) }
}
