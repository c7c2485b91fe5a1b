//! Merge of the partial aggregates of several workers, logs or tenants.

use std::hash::BuildHasher as _;

use hashbrown::hash_table::Entry;
use hashbrown::{DefaultHashBuilder, HashTable};
use tailwater_model::Labels;

use super::column::{Column, ColumnFull};

/// Memory of a series besides its labels and cells, with its entries in indexes, in bytes.
const SERIES_OVERHEAD: usize = 256;

/// Memory of a label besides its text, in bytes.
const LABEL_OVERHEAD: usize = 64;

/// Returns the memory of a series without its cells, in bytes.
#[must_use]
pub fn memory_of_labels(labels: &Labels) -> usize {
    let text: usize = labels.iter().map(|(name, value)| name.len() + value.len()).sum();
    SERIES_OVERHEAD + labels.len() * LABEL_OVERHEAD + text
}

/// Series with distinct labels and their partial aggregates.
#[derive(Debug, Default)]
pub struct MergedSeries {
    series: Vec<(Labels, Column)>,
    /// Positions of the first series. The others are added when the next part arrives, so a single
    /// part is never hashed.
    positions: HashTable<usize>,
    hasher: DefaultHashBuilder,
    memory: usize,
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
            self.index();
            for (labels, column) in part {
                self.add_one(labels, column, &mut budget)?;
            }
        }
        self.memory = limit - budget;
        Ok(())
    }

    fn add_one(&mut self, labels: Labels, column: Column, budget: &mut usize) -> Result<(), ColumnFull> {
        let Self { series, positions, hasher, .. } = self;
        let rehash = |at: &usize| hasher.hash_one(&series[*at].0);

        match positions.entry(hasher.hash_one(&labels), |at| series[*at].0 == labels, rehash) {
            Entry::Occupied(entry) => series[*entry.get()].1.merge(column, budget),
            Entry::Vacant(entry) => {
                charge(budget, &labels, &column)?;
                entry.insert(series.len());
                series.push((labels, column));
                Ok(())
            }
        }
    }

    fn index(&mut self) {
        let Self { series, positions, hasher, .. } = self;
        let hash = |at: &usize| hasher.hash_one(&series[*at].0);

        positions.reserve(series.len() - positions.len(), hash);
        for at in positions.len()..series.len() {
            positions.insert_unique(hash(&at), at, hash);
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
