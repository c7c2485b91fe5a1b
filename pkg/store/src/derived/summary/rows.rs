//! Rows whose streams are numbered, so that work on labels is done once per stream.
//!
//! Streams and rows stay in the order of their arrival, which is that of their memory. A pass over
//! very many of them in the order of a hash table would miss the processor's cache for each.

use std::hash::BuildHasher as _;

use hashbrown::{DefaultHashBuilder, HashMap, HashTable};
use tailwater_model::Labels;

use super::{Cells, Class, NameSet};

/// A row that has the number of its stream.
pub(crate) struct NumberedRow {
    pub(crate) stream: u32,
    pub(super) class: Class,
    pub(crate) cells: Cells,
}

/// Distinct rows, and their distinct streams. Each stream has a row.
#[derive(Default)]
pub(crate) struct Rows {
    pub(super) streams: Vec<Labels>,
    pub(super) rows: Vec<NumberedRow>,
    /// Both have each number with its hash, so that a growing table need not read all texts again.
    stream_numbers: HashTable<(u64, u32)>,
    row_numbers: HashTable<(u64, u32)>,
    hasher: DefaultHashBuilder,
}

impl Rows {
    /// Returns the number of a stream. A row of it must follow.
    pub(crate) fn add_stream(&mut self, stream: &Labels) -> u32 {
        let hash = self.hasher.hash_one(stream);
        self.find_stream(hash, stream).unwrap_or_else(|| {
            let number = self.streams.len() as u32;
            self.streams.push(stream.clone());
            self.stream_numbers.insert_unique(hash, (hash, number), |(hash, _)| *hash);
            number
        })
    }

    fn find_stream(&self, hash: u64, stream: &Labels) -> Option<u32> {
        let found = self.stream_numbers.find(hash, |(_, number)| self.streams[*number as usize] == *stream);
        found.map(|(_, number)| *number)
    }

    /// Returns the cells of a row. A new row has none, and must get one.
    pub(crate) fn add_row(&mut self, stream: u32, class: Class) -> &mut Cells {
        let hash = self.hasher.hash_one((stream, &class));
        let found = self.row_numbers.find(hash, |(_, number)| {
            let row = &self.rows[*number as usize];
            row.stream == stream && row.class == class
        });
        let number = found.map(|(_, number)| *number).unwrap_or_else(|| {
            let number = self.rows.len() as u32;
            self.rows.push(NumberedRow { stream, class, cells: Cells::default() });
            self.row_numbers.insert_unique(hash, (hash, number), |(hash, _)| *hash);
            number
        });
        &mut self.rows[number as usize].cells
    }

    pub(super) fn has_stream(&self, stream: &Labels) -> bool {
        !self.streams.is_empty() && self.find_stream(self.hasher.hash_one(stream), stream).is_some()
    }

    pub(super) fn reserve(&mut self, streams: usize) {
        self.stream_numbers.reserve(streams.saturating_sub(self.streams.len()), |(hash, _)| *hash);
        self.row_numbers.reserve(streams.saturating_sub(self.rows.len()), |(hash, _)| *hash);
    }

    pub(super) fn into_parts(self) -> (Vec<Labels>, Vec<NumberedRow>) {
        (self.streams, self.rows)
    }

    pub(crate) fn lines(&self) -> u64 {
        self.rows.iter().flat_map(|row| row.cells.as_slice()).map(|cell| cell.lines).fold(0, u64::saturating_add)
    }
}

/// Streams without some of their labels.
pub(super) struct ReducedStreams {
    pub(super) distinct: Vec<Labels>,
    /// For each original stream, its index in `distinct`.
    pub(super) indexes: Vec<u32>,
}

impl ReducedStreams {
    /// Reduces distinct streams. Only the distinct results are built.
    pub(super) fn new(streams: &[Labels], omitted: &NameSet) -> Self {
        if omitted.is_empty() {
            return Self { distinct: streams.to_vec(), indexes: (0..streams.len() as u32).collect() };
        }

        let mut distinct = Vec::new();
        let mut indexes = Vec::with_capacity(streams.len());
        let mut known: HashMap<Vec<(&str, &str)>, u32> = HashMap::new();
        let mut kept = Vec::new();
        for stream in streams {
            kept.clear();
            kept.extend(stream.iter().filter(|(name, _)| !omitted.contains(name)));
            indexes.push(*known.entry_ref(kept.as_slice()).or_insert_with(|| {
                distinct.push(Labels::from_sorted(kept.iter().copied()));
                distinct.len() as u32 - 1
            }));
        }
        Self { distinct, indexes }
    }
}
