//! One search for many literals, which come and go without a rebuild.
//!
//! Each literal is filed under one of its *grams*, a window of a few bytes that few others use. A
//! search tests the gram at each position in a bitmap, and compares only the literals behind a hit.
//! An automaton would have to be built again whenever a tail opens.
//!
//! Invariant: every literal in a text is found, whatever its ASCII case. Others may be found too.

use hashbrown::HashMap;

/// Widths of grams in bytes. A literal takes the first that fits.
const WIDTHS: [usize; 3] = [8, 4, MIN_LITERAL_BYTES];

pub(super) const MIN_LITERAL_BYTES: usize = 2;

/// Length of the end of a literal that is searched. It bounds the cost of a comparison.
const MAX_LITERAL_BYTES: usize = 128;

/// Comparisons per gram and text, after which all its literals count as found.
const MAX_COMPARISONS: usize = 64;

/// Bits of the bitmap per gram. One in this many positions takes a needless lookup.
const BITS_PER_GRAM: usize = 64;

const MIN_BITS: usize = 1 << 12;

/// The bit in which the cases of an ASCII letter differ.
const CASE_BIT: u8 = 0x20;

/// The position of a literal, for its removal.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    table: usize,
    gram: u64,
}

/// See the module documentation.
#[derive(Default)]
pub(super) struct Literals {
    /// By the index in [`WIDTHS`].
    tables: [GramTable; WIDTHS.len()],
    /// Number of the current search.
    search: u64,
}

#[derive(Default)]
struct GramTable {
    buckets: HashMap<u64, Bucket>,
    /// Its length in bits is a power of two.
    bitmap: Vec<u64>,
    /// Grams in the bitmap, removed ones included.
    marked: usize,
}

#[derive(Default)]
struct Bucket {
    literals: Vec<Literal>,
    /// The last search that has found the gram, and its comparisons here.
    search: u64,
    comparisons: usize,
}

struct Literal {
    id: usize,
    text: Box<[u8]>,
    /// Offset of the end of its gram.
    gram_end: usize,
}

impl Literals {
    /// Adds a literal of at least [`MIN_LITERAL_BYTES`].
    pub(super) fn insert(&mut self, id: usize, text: &[u8]) -> Place {
        let text = &text[text.len().saturating_sub(MAX_LITERAL_BYTES)..];
        let index = WIDTHS.iter().position(|width| *width <= text.len()).unwrap_or(WIDTHS.len() - 1);
        let table = &mut self.tables[index];

        // IDs tend to differ at their ends.
        let grams = text.windows(WIDTHS[index]).map(gram_of).enumerate().rev();
        let rarest = grams.min_by_key(|(_, gram)| table.buckets.get(gram).map_or(0, |bucket| bucket.literals.len()));
        let (start, gram) = rarest.unwrap_or_default();
        table.insert(gram, Literal { id, text: text.into(), gram_end: start + WIDTHS[index] });
        Place { table: index, gram }
    }

    pub(super) fn remove(&mut self, id: usize, Place { table, gram }: Place) {
        let table = &mut self.tables[table];
        let Some(bucket) = table.buckets.get_mut(&gram) else { return };
        bucket.literals.retain(|literal| literal.id != id);
        if bucket.literals.is_empty() {
            table.buckets.remove(&gram);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tables.iter().all(|table| table.buckets.is_empty())
    }

    /// Adds the IDs of the literals in a text. An ID may be repeated.
    pub(super) fn search(&mut self, text: &[u8], found: &mut Vec<usize>) {
        self.search += 1;
        for (table, width) in self.tables.iter_mut().zip(WIDTHS) {
            if !table.buckets.is_empty() {
                table.search(text, width, self.search, found);
            }
        }
    }
}

impl GramTable {
    fn insert(&mut self, gram: u64, literal: Literal) {
        self.buckets.entry(gram).or_default().literals.push(literal);
        self.marked += 1;
        if self.marked * BITS_PER_GRAM <= self.bitmap.len() * 64 {
            mark(&mut self.bitmap, gram);
            return;
        }

        let bits = (self.buckets.len() * 3 / 2 * BITS_PER_GRAM).next_power_of_two().max(MIN_BITS);
        self.bitmap = vec![0; bits / 64];
        self.marked = self.buckets.len();
        for gram in self.buckets.keys() {
            mark(&mut self.bitmap, *gram);
        }
    }

    fn search(&mut self, text: &[u8], width: usize, search: u64, found: &mut Vec<usize>) {
        let Self { buckets, bitmap, .. } = self;
        let mask = u64::MAX >> (64 - 8 * width);
        let shift = shift_for(bitmap);

        let mut window = 0;
        for (index, byte) in text.iter().enumerate() {
            window = (window << 8) | u64::from(byte | CASE_BIT);
            let gram = window & mask;
            let bit = bit_of(gram, shift);
            if bitmap[bit / 64] & (1 << (bit % 64)) != 0
                && let Some(bucket) = buckets.get_mut(&gram)
            {
                bucket.compare(text, index + 1, search, found);
            }
        }
    }
}

impl Bucket {
    /// Compares the literals with a text in which the gram ends at an offset.
    fn compare(&mut self, text: &[u8], gram_end: usize, search: u64, found: &mut Vec<usize>) {
        if std::mem::replace(&mut self.search, search) != search {
            self.comparisons = 0;
        }
        if self.comparisons == usize::MAX {
            return;
        }
        if self.comparisons >= MAX_COMPARISONS {
            self.comparisons = usize::MAX;
            found.extend(self.literals.iter().map(|literal| literal.id));
            return;
        }

        self.comparisons += self.literals.len();
        for literal in &self.literals {
            let rest = gram_end.checked_sub(literal.gram_end).and_then(|start| text.get(start..));
            if rest
                .and_then(|rest| rest.get(..literal.text.len()))
                .is_some_and(|it| it.eq_ignore_ascii_case(&literal.text))
            {
                found.push(literal.id);
            }
        }
    }
}

fn gram_of(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |gram, byte| (gram << 8) | u64::from(byte | CASE_BIT))
}

fn shift_for(bitmap: &[u64]) -> u32 {
    64 - (bitmap.len() * 64).trailing_zeros()
}

/// Fibonacci hashing.
fn bit_of(gram: u64, shift: u32) -> usize {
    (gram.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> shift) as usize
}

fn mark(bitmap: &mut [u64], gram: u64) {
    let bit = bit_of(gram, shift_for(bitmap));
    bitmap[bit / 64] |= 1 << (bit % 64);
}
