//! Numbers and durations as values of fields, and their counts between round bounds.
//!
//! Invariant: a value is at least a bound exactly if the label filter `name >= bound` passes it.

use std::sync::LazyLock;

use tailwater_golang::{duration, number};

/// The bounds of each power of ten. They include those of the classes of HTTP's statuses.
const MANTISSAS: [&str; 7] = ["1", "1.5", "2", "3", "4", "5", "7"];

/// The powers of ten: from a microsecond in seconds to some days in nanoseconds.
const EXPONENTS: std::ops::Range<i32> = -6..15;

const BOUND_COUNT: usize = MANTISSAS.len() * (EXPONENTS.end - EXPONENTS.start) as usize;

/// The round numbers between which values are counted, in ascending order.
pub static BOUNDS: LazyLock<[f64; BOUND_COUNT]> = LazyLock::new(|| {
    // They are parsed, so that each equals the number that a query writes.
    std::array::from_fn(|index| {
        let exponent = EXPONENTS.start + (index / MANTISSAS.len()) as i32;
        format!("{}e{exponent}", MANTISSAS[index % MANTISSAS.len()]).parse().expect("the text is a number")
    })
});

/// Longest text of a quantity, in bytes. Longer digits are an ID.
const MAX_TEXT_BYTES: usize = 24;

/// The kind of a quantity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// A number without a unit.
    Plain,
    /// A duration such as `1.5s`, in nanoseconds.
    Nanoseconds,
}

impl Unit {
    /// The units, by their number.
    pub const ALL: [Self; 2] = [Self::Plain, Self::Nanoseconds];
}

/// A value that has an order.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Quantity {
    /// A finite number.
    pub value: f64,
    /// Its unit.
    pub unit: Unit,
}

impl Quantity {
    /// Reads the value of a field.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim_end_matches('\r');
        let digits = text.strip_prefix('-').unwrap_or(text);
        if !digits.starts_with(|first: char| first.is_ascii_digit()) || text.len() > MAX_TEXT_BYTES {
            return None;
        }

        // The parsers describe their errors, which is slow, so IDs and times do not get to them.
        let has_only = |others: &str| digits.chars().all(|c| c.is_ascii_digit() || others.contains(c));
        if has_only(".eE+-") {
            let value = number::parse_float(text).ok().filter(|value| value.is_finite())?;
            Some(Self { value, unit: Unit::Plain })
        } else if has_only(".nuµmsh") {
            Some(Self { value: duration::parse_go(text).ok()? as f64, unit: Unit::Nanoseconds })
        } else {
            None
        }
    }
}

/// The counts of quantities of one unit.
#[derive(Clone, Debug, PartialEq)]
pub struct Histogram {
    /// Item `i` counts the values below bound `i` that are not below the bound before it.
    pub(super) counts: [u64; BOUND_COUNT + 1],
    /// The least value.
    pub min: f64,
    /// The greatest value.
    pub max: f64,
}

impl Default for Histogram {
    fn default() -> Self {
        Self { counts: [0; BOUND_COUNT + 1], min: f64::INFINITY, max: f64::NEG_INFINITY }
    }
}

impl Histogram {
    /// Counts a value.
    #[inline]
    pub fn add(&mut self, value: f64, lines: u64) {
        let count = &mut self.counts[BOUNDS.partition_point(|bound| *bound <= value)];
        *count = count.saturating_add(lines);
        self.min = self.min.min(value);
        self.max = self.max.max(value);
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for (count, more) in self.counts.iter_mut().zip(other.counts) {
            *count = count.saturating_add(more);
        }
        self.min = self.min.min(other.min);
        self.max = self.max.max(other.max);
    }

    /// Returns the number of values.
    #[must_use]
    pub fn lines(&self) -> u64 {
        self.counts.iter().fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// Returns the number of values below one of the [`BOUNDS`], given by its index.
    #[must_use]
    pub fn below(&self, bound: usize) -> u64 {
        self.counts.iter().take(bound + 1).fold(0, |sum, count| sum.saturating_add(*count))
    }
}
