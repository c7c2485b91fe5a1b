//! The counts of one field's values.
//!
//! A field with too many different values keeps only candidates for its frequent ones, by the
//! algorithm of Misra and Gries. Their counts are then estimates.

use hashbrown::HashMap;

use super::ITEM_MEMORY;
use super::quantity::{Histogram, Quantity, Unit};

/// Most different values that are counted exactly.
pub(super) const MAX_VALUES: usize = 4096;

/// Number of candidates that are kept of a field with more values. A value that has more than one
/// in this many lines is among them.
const CANDIDATES: usize = 128;

/// Longest value that is counted, in bytes. Longer ones are texts that nobody filters by.
const MAX_VALUE_BYTES: usize = 256;

/// The counts of one field.
#[derive(Clone, Debug, PartialEq)]
pub struct FieldTally {
    /// Lines in which the field is not empty.
    pub lines: u64,
    /// Lines per value.
    pub values: HashMap<Box<str>, u64>,
    /// False if `values` has only estimates, of only the frequent values.
    pub is_exact: bool,
    pub(super) histograms: [Option<Box<Histogram>>; Unit::ALL.len()],
    /// True if values were not examined that may be quantities.
    pub(super) lacks_quantities: bool,
    /// False for a field that is only remembered as one to skip.
    is_counted: bool,
}

impl FieldTally {
    /// Memory of a field without its values, in bytes.
    pub(super) const MEMORY: usize = size_of::<Self>() + Unit::ALL.len() * size_of::<Histogram>();

    pub(super) fn new(is_counted: bool) -> Self {
        Self {
            lines: 0,
            values: HashMap::new(),
            is_exact: true,
            histograms: Default::default(),
            lacks_quantities: false,
            is_counted,
        }
    }

    pub(super) fn memory_of_values(&self) -> usize {
        self.values.keys().map(|value| value.len() + ITEM_MEMORY).sum()
    }

    pub(super) fn counter<'a>(&'a mut self, memory: &'a mut usize) -> Option<FieldCounter<'a>> {
        self.is_counted.then_some(FieldCounter { field: self, memory })
    }

    /// Returns the exact counts of the values that are quantities of a unit, or `None` if they are
    /// not known.
    #[must_use]
    pub fn numbers(&self, unit: Unit) -> Option<Histogram> {
        let histogram = self.histograms[unit as usize].as_deref();
        (!self.lacks_quantities).then(|| histogram.cloned().unwrap_or_default())
    }
}

/// Adds lines to a field.
#[derive(Debug)]
pub struct FieldCounter<'a> {
    field: &'a mut FieldTally,
    /// Bytes that the values of all fields may still take.
    memory: &'a mut usize,
}

impl FieldCounter<'_> {
    /// Returns false once the field has too many values. Callers may then estimate them.
    #[must_use]
    pub fn is_exact(&self) -> bool {
        self.field.is_exact
    }

    /// Counts lines with a value.
    pub fn add(&mut self, value: &str, lines: u64) {
        if value.is_empty() || lines == 0 {
            return;
        }

        self.add_lines(lines);
        self.add_value(value, lines);
        if let Some(quantity) = Quantity::parse(value) {
            self.histogram(quantity.unit).add(quantity.value, lines);
        }
    }

    /// Counts lines whose values are not empty. The caller adds their values and quantities.
    pub fn add_lines(&mut self, lines: u64) {
        self.field.lines = self.field.lines.saturating_add(lines);
    }

    /// Adds to the count of a value alone.
    pub fn add_value(&mut self, value: &str, lines: u64) {
        if let Some(count) = self.field.values.get_mut(value) {
            *count = count.saturating_add(lines);
            return;
        }
        if value.len() > MAX_VALUE_BYTES {
            return;
        }

        let capacity = if self.field.is_exact { MAX_VALUES } else { 4 * CANDIDATES };
        if self.field.values.len() >= capacity {
            self.keep_candidates();
        }
        match self.memory.checked_sub(value.len() + ITEM_MEMORY) {
            Some(memory_left) => {
                *self.memory = memory_left;
                self.field.values.insert(value.into(), lines);
            }
            None => self.field.is_exact = false,
        }
    }

    /// Returns the counts of the quantities of a unit.
    pub fn histogram(&mut self, unit: Unit) -> &mut Histogram {
        self.field.histograms[unit as usize].get_or_insert_default()
    }

    /// Counts lines of which only the quantities are known.
    pub(super) fn add_quantities(&mut self, unit: Unit, histogram: &Histogram) {
        self.add_lines(histogram.lines());
        self.histogram(unit).merge(histogram);
        self.field.is_exact = false;
    }

    /// Records that the quantities of some lines are not counted.
    pub fn skip_quantities(&mut self) {
        self.field.lacks_quantities = true;
    }

    fn keep_candidates(&mut self) {
        let mut counts: Vec<u64> = self.field.values.values().copied().collect();
        let (_, cut, _) = counts.select_nth_unstable_by(CANDIDATES, |a, b| b.cmp(a));

        self.field.values.retain(|value, count| {
            *count = count.saturating_sub(*cut);
            if *count == 0 {
                *self.memory += value.len() + ITEM_MEMORY;
            }
            *count > 0
        });
        self.field.values.shrink_to(4 * CANDIDATES);
        self.field.is_exact = false;
    }

    pub(super) fn merge(&mut self, other: FieldTally) {
        self.add_lines(other.lines);
        for (value, lines) in other.values {
            self.add_value(&value, lines);
        }
        self.field.is_exact &= other.is_exact;

        for (unit, histogram) in Unit::ALL.into_iter().zip(other.histograms) {
            if let Some(histogram) = histogram {
                self.histogram(unit).merge(&histogram);
            }
        }
        self.field.lacks_quantities |= other.lacks_quantities;
    }
}
