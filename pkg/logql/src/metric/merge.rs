//! Merge of the partial aggregates of several workers, logs or tenants.

use std::hash::BuildHasher as _;
use std::hint::black_box;

use hashbrown::{DefaultHashBuilder, HashTable};
use tailwater_model::Labels;

use super::column::{Column, ColumnFull};

/// Memory of a series besides its labels and cells, with its entries in indexes, in bytes.
const SERIES_OVERHEAD: usize = 248;

/// Memory of a label besides its text, in bytes. Most of it is taken by the copies in operators and
/// in messages between members.
const LABEL_OVERHEAD: usize = 60;

/// Number of series that are looked up together. Their data still fits into the processor's cache.
const LOOKUP_BATCH: usize = 128;

/// Returns the memory of a series without its cells, in bytes.
#[must_use]
pub fn memory_of_labels(labels: &Labels) -> usize {
    SERIES_OVERHEAD + labels.len() * LABEL_OVERHEAD + labels.heap_bytes()
}

/// Series with distinct labels and their partial aggregates.
#[derive(Debug, Default)]
pub struct MergedSeries {
    series: Vec<(Labels, Column)>,
    /// Positions of the first series. The others are added when the next part arrives, so a single
    /// part is never hashed.
    positions: HashTable<Slot>,
    hasher: DefaultHashBuilder,
    memory: usize,
}

/// The position of a series with the hash of its labels.
#[derive(Clone, Copy, Debug)]
struct Slot {
    hash: u64,
    at: usize,
}

impl MergedSeries {
    /// Adds series whose labels differ from each other. `limit` is the maximum memory in bytes.
    ///
    /// # Errors
    /// The memory exceeds the limit. The series are incomplete afterwards.
    pub fn add(&mut self, part: Vec<(Labels, Column)>, limit: usize) -> Result<(), ColumnFull> {
        if part.is_empty() {
            return Ok(());
        }
        let mut budget = limit.saturating_sub(self.memory);

        if self.series.is_empty() {
            for (labels, column) in &part {
                charge(&mut budget, labels, column)?;
            }
            self.series = part;
        } else {
            self.merge(part, &mut budget)?;
        }
        self.memory = limit - budget;
        Ok(())
    }

    /// Same as [`MergedSeries::add`], without a list of the whole part if there are series already.
    ///
    /// # Errors
    /// Same as [`MergedSeries::add`].
    pub fn extend(&mut self, mut part: impl Iterator<Item = (Labels, Column)>, limit: usize) -> Result<(), ColumnFull> {
        if self.series.is_empty() {
            // With room for the series that only later parts have, a merge moves nothing.
            let mut all = Vec::with_capacity(part.size_hint().1.unwrap_or_default() / 2 * 3);
            all.extend(part);
            return self.add(all, limit);
        }

        loop {
            let batch: Vec<_> = part.by_ref().take(LOOKUP_BATCH).collect();
            if batch.is_empty() {
                return Ok(());
            }
            self.add(batch, limit)?;
        }
    }

    fn merge(&mut self, part: Vec<(Labels, Column)>, budget: &mut usize) -> Result<(), ColumnFull> {
        self.index();

        let mut rest = part.into_iter();
        while !rest.as_slice().is_empty() {
            let batch = &rest.as_slice()[..rest.len().min(LOOKUP_BATCH)];
            for (position, (labels, column)) in self.find_all(batch).into_iter().zip(&mut rest) {
                match position {
                    Some(at) => self.series[at].1.merge(column, budget)?,
                    None => {
                        charge(budget, &labels, &column)?;
                        self.series.push((labels, column));
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the position of each series that is known.
    ///
    /// A lookup is a chain of cache misses. Each link has a short loop of its own, so that the
    /// processor waits for those of many series at once.
    fn find_all(&self, batch: &[(Labels, Column)]) -> Vec<Option<usize>> {
        let hashes: Vec<u64> = batch.iter().map(|(labels, _)| self.hasher.hash_one(labels)).collect();
        let by_hash = |hash: &u64| Some(self.positions.find(*hash, |slot| slot.hash == *hash)?.at);
        let mut found: Vec<Option<usize>> = hashes.iter().map(by_hash).collect();

        // This loop only loads the labels into the cache.
        black_box(found.iter().flatten().map(|at| self.series[*at].0.len()).sum::<usize>());

        for ((position, (labels, _)), hash) in found.iter_mut().zip(batch).zip(hashes) {
            if position.is_some_and(|at| self.series[at].0 != *labels) {
                *position = self.positions.find(hash, |slot| self.series[slot.at].0 == *labels).map(|slot| slot.at);
            }
        }
        found
    }

    fn index(&mut self) {
        let first = self.positions.len();
        self.positions.reserve(self.series.len() - first, |slot| slot.hash);

        let hashes: Vec<u64> = self.series[first..].iter().map(|(labels, _)| self.hasher.hash_one(labels)).collect();
        for (hash, at) in hashes.into_iter().zip(first..) {
            self.positions.insert_unique(hash, Slot { hash, at }, |slot| slot.hash);
        }
    }

    /// Removes all panes before `pane`, and series without any left.
    pub fn forget_before(&mut self, pane: u64) {
        let len = self.series.len();
        self.series.retain_mut(|(_, column)| {
            column.forget_before(pane);
            !column.is_empty()
        });

        if self.series.len() < len {
            self.positions.clear();
        }
        self.memory = self.series.iter().map(|(labels, column)| memory_of_labels(labels) + column.memory()).sum();
    }

    /// Returns the memory in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.memory
    }

    /// Returns the series, in no particular order.
    #[must_use]
    pub fn as_slice(&self) -> &[(Labels, Column)] {
        &self.series
    }

    /// Returns the series, in no particular order.
    #[must_use]
    pub fn into_vec(self) -> Vec<(Labels, Column)> {
        self.series
    }
}

fn charge(budget: &mut usize, labels: &Labels, column: &Column) -> Result<(), ColumnFull> {
    let needed = memory_of_labels(labels) + column.memory();
    *budget = budget.checked_sub(needed).ok_or(ColumnFull { needed })?;
    Ok(())
}
