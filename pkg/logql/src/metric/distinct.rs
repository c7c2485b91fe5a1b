//! The number of distinct values, in bounded memory.
//!
//! Invariants:
//! * Up to [`MAX_EXACT`] values are counted by their hashes. More are estimated by a HyperLogLog
//!   sketch, with a standard error of 0.8 %.
//! * The result depends only on the set of values, and not on their order or their division among
//!   members. The hash is therefore part of the protocol between members.

use xxhash_rust::xxh3::xxh3_64;

use super::column::{Cell, SampleKey};

/// A hash travels as the value of a sample, so it has only the bits that a float keeps.
const HASH_BITS: u32 = f64::MANTISSA_DIGITS;

/// The low bits of a hash, which select a register.
const INDEX_BITS: u32 = 14;

const RANK_BITS: u32 = HASH_BITS - INDEX_BITS;

pub(super) const REGISTERS: usize = 1 << INDEX_BITS;

/// The number of hashes that take as much memory as the registers.
const MAX_EXACT: usize = REGISTERS / size_of::<u64>();

/// Returns the sample for a text.
pub(super) fn hash(text: &str) -> f64 {
    (xxh3_64(text.as_bytes()) >> (u64::BITS - HASH_BITS)) as f64
}

/// A set of values, as far as its size needs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Distinct {
    /// Ascending, and at most [`MAX_EXACT`].
    Hashes(Vec<u64>),
    /// Each has the highest rank among its hashes: one more than their trailing zeros.
    Registers(Box<[u8; REGISTERS]>),
}

impl Default for Distinct {
    fn default() -> Self {
        Self::Hashes(Vec::new())
    }
}

impl Distinct {
    /// Creates the set of some hashes, which may repeat.
    pub(super) fn of_hashes(mut hashes: Vec<u64>) -> Self {
        // The stable sort is linear for two sorted runs.
        hashes.sort();
        hashes.dedup();
        if hashes.len() <= MAX_EXACT {
            return Self::Hashes(hashes);
        }
        let mut registers = Box::new([0; REGISTERS]);
        record(&mut registers, &hashes);
        Self::Registers(registers)
    }

    /// Adds the values of another set.
    pub(super) fn unite(&mut self, other: &Self) {
        match (&mut *self, other) {
            (_, Self::Hashes(more)) if more.is_empty() => {}
            (Self::Hashes(own), Self::Hashes(more)) => *self = Self::of_hashes([&own[..], more].concat()),
            (Self::Registers(own), Self::Hashes(more)) => record(own, more),
            (Self::Hashes(own), Self::Registers(more)) => {
                let mut registers = more.clone();
                record(&mut registers, own);
                *self = Self::Registers(registers);
            }
            (Self::Registers(own), Self::Registers(more)) => {
                for (own, more) in own.iter_mut().zip(more.iter()) {
                    *own = (*own).max(*more);
                }
            }
        }
    }

    pub(super) fn count(&self) -> f64 {
        match self {
            Self::Hashes(hashes) => hashes.len() as f64,
            Self::Registers(registers) => estimate(registers).round(),
        }
    }
}

impl Cell for Distinct {
    fn add(&mut self, value: f64, _: SampleKey) -> usize {
        let before = self.heap_bytes();
        let hash = value as u64;
        match self {
            Self::Registers(registers) => record(registers, &[hash]),
            Self::Hashes(hashes) => match hashes.binary_search(&hash) {
                Ok(_) => {}
                Err(index) if hashes.len() < MAX_EXACT => hashes.insert(index, hash),
                Err(_) => self.unite(&Self::Hashes(vec![hash])),
            },
        }
        self.heap_bytes().saturating_sub(before)
    }

    fn merge(&mut self, other: Self) -> usize {
        let before = self.heap_bytes();
        self.unite(&other);
        // Without this, the memory would rise and fall, and only the rises would be counted.
        if let Self::Hashes(hashes) = self {
            hashes.shrink_to_fit();
        }
        self.heap_bytes().saturating_sub(before)
    }

    fn is_empty(&self) -> bool {
        matches!(self, Self::Hashes(hashes) if hashes.is_empty())
    }

    fn heap_bytes(&self) -> usize {
        match self {
            Self::Hashes(hashes) => hashes.capacity() * size_of::<u64>(),
            Self::Registers(_) => REGISTERS,
        }
    }
}

fn record(registers: &mut [u8; REGISTERS], hashes: &[u64]) {
    for hash in hashes {
        let rank = (hash >> INDEX_BITS).trailing_zeros().min(RANK_BITS) as u8 + 1;
        let register = &mut registers[*hash as usize % REGISTERS];
        *register = rank.max(*register);
    }
}

/// The estimator of Ertl, "New cardinality estimation algorithms for HyperLogLog sketches" (2017).
/// Its correction for full registers is left out, because it matters only near 2^53 values.
fn estimate(registers: &[u8; REGISTERS]) -> f64 {
    let mut with_rank = [0_u32; 1 << u8::BITS];
    for rank in registers {
        with_rank[usize::from(*rank)] += 1;
    }
    let all = REGISTERS as f64;
    let of_used = with_rank[1..].iter().rev().fold(0.0, |sum, count| (sum + f64::from(*count)) / 2.0);
    let of_empty = all * sigma(f64::from(with_rank[0]) / all);
    all * all / (2.0 * std::f64::consts::LN_2 * (of_used + of_empty))
}

/// The paper's series for the share of empty registers: x + x² + 2x⁴ + 4x⁸ + …
fn sigma(share: f64) -> f64 {
    let mut sum = share;
    let mut power = share;
    for term in 0..32 {
        power *= power;
        sum += power * 2.0_f64.powi(term);
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set_of(numbers: std::ops::Range<usize>) -> Distinct {
        let mut set = Distinct::default();
        for number in numbers {
            set.add(hash(&format!("user-{number}")), SampleKey::default());
        }
        set
    }

    #[test]
    fn few_values_are_exact_and_many_are_close() {
        for count in [0, 1, 100, MAX_EXACT] {
            assert_eq!(set_of(0..count).count(), count as f64);
        }
        for count in [MAX_EXACT + 1, 10_000, 40_000, 80_000, 500_000] {
            let set = set_of(0..count);
            assert!((set.count() / count as f64 - 1.0).abs() < 0.025, "{} for {count}", set.count());
            assert_eq!(set.heap_bytes(), REGISTERS);
        }
    }

    #[test]
    fn overlapping_parts_merge_to_the_whole() {
        for (first, second) in
            [(0..20, 10..30), (0..2000, 1000..3000), (0..10, 5..9000), (0..9000, 8990..9010), (0..5000, 2500..9000)]
        {
            let whole = set_of(0..second.end);
            let mut merged = set_of(first);
            merged.merge(set_of(second));
            assert!(merged == whole);
        }
    }
}
