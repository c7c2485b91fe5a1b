//! Bitmaps of the four-byte sequences in the lines of a page. They prove that a literal is not in
//! the page.
//!
//! A gram is four consecutive bytes of one line, with ASCII letters in lower case. Each gram sets
//! one bit. The halves of a bitmap of 2^(n+1) bits, combined with OR, are the bitmap of 2^n bits. A
//! bitmap is therefore built too large and folded until it suits the page.
//!
//! Invariant: no false negatives. If a line of the page contains a literal, in any ASCII case,
//! [`Grams::may_match`] returns true for it.

use bytes::Bytes;

use super::PageInfo;
use super::frame::{CRC_LEN, verify_checksum};
use crate::Error;

/// Length of a gram in bytes.
pub const GRAM_LEN: usize = 4;

/// log2 of the size of the largest bitmap in bits.
pub(super) const MAX_BITS: u8 = 20;
/// log2 of the size of the smallest bitmap in bits: one word.
pub(super) const MIN_BITS: u8 = 6;

/// Maximum fraction of set bits after folding, in 256ths.
const MAX_FILL: usize = 128;
/// Same as [`MAX_FILL`] for bitmaps larger than 1/[`LARGE_BITMAP_DIVISOR`] of their stored page.
/// Such pages hold random text. Searches in it are for identifiers, which are long and work with
/// fuller bitmaps.
const MAX_FILL_IF_LARGE: usize = 192;
/// Divisor of the stored page size above which a bitmap is large.
const LARGE_BITMAP_DIVISOR: usize = 8;
/// Divisor of the stored page size above which a bitmap is omitted, because fetching the page costs
/// as much.
const MAX_BITMAP_DIVISOR: usize = 2;

/// Maximum number of grams checked per literal. More grams would exclude few additional pages.
const MAX_PROBE_GRAMS: usize = 64;

/// log2 of the size of the first attempt at a bitmap, unless the previous page needed more. Its
/// marks fit into the processor's first cache.
const FIRST_BITS: u8 = 15;

/// 2^64 divided by the golden ratio, rounded to an odd number.
const HASH_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// Returns the bit of a gram in the largest bitmap. The low bits remain after folding, so they
/// depend on all bits of the gram.
fn bit(gram: [u8; GRAM_LEN]) -> usize {
    (u64::from(u32::from_le_bytes(gram)).wrapping_mul(HASH_MULTIPLIER) >> (64 - 20)) as usize
}

/// Builds the bitmaps of pages, one page at a time.
#[derive(Debug, Default)]
pub(crate) struct GramsBuilder {
    words: Vec<u64>,
    /// The bitmap with a byte per bit, which can be set without being read.
    marks: Vec<u8>,
    lower: Vec<u8>,
    /// log2 of the size of the previous bitmap.
    last_bits: u8,
}

/// Size and fill of a bitmap.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BitmapShape {
    /// log2 of the number of bits; 0 if the bitmap was omitted.
    pub(super) bits: u8,
    /// Fraction of set bits in 255ths, rounded up.
    pub(super) fill: u8,
}

impl GramsBuilder {
    /// Appends the bitmap of `lines`, which are separated by one byte each. `stored` is the size of
    /// the stored page in bytes.
    pub(crate) fn append(&mut self, lines: &[u8], lengths: &[u32], stored: usize, out: &mut Vec<u8>) -> BitmapShape {
        // At least half of the bits stay unset even if all grams differ. A larger bitmap would be
        // folded to this size.
        let fit = lines.len().saturating_mul(2).max(1 << MIN_BITS).next_power_of_two().trailing_zeros() as u8;
        let largest = fit.min(MAX_BITS);
        let attempt = (self.last_bits + 2).max(FIRST_BITS).min(largest);
        let mut bits = self.build(lines, lengths, attempt, stored);
        // Only a bitmap that could be folded is known to be large enough.
        if bits == attempt && attempt < largest {
            bits = self.build(lines, lengths, largest, stored);
        }
        self.last_bits = bits;
        let bytes = self.words.len() * 8;
        if bytes > stored / MAX_BITMAP_DIVISOR {
            return BitmapShape::default();
        }
        let set: usize = self.words.iter().map(|w| w.count_ones() as usize).sum();
        let start = out.len();
        out.extend(self.words.iter().flat_map(|w| w.to_le_bytes()));
        let crc = crc32c::crc32c(out.get(start..).unwrap_or_default());
        out.extend_from_slice(&crc.to_le_bytes());
        BitmapShape { bits, fill: (set * 255).div_ceil(bytes * 8) as u8 }
    }

    /// Builds a bitmap of 2^`bits` bits and folds it. Returns log2 of its final size.
    fn build(&mut self, lines: &[u8], lengths: &[u32], mut bits: u8, stored: usize) -> u8 {
        self.marks.clear();
        self.marks.resize(1 << bits, 0);
        mark_lines(&mut self.marks, lines, lengths, &mut self.lower);
        // The product has the lowest bits of all eight bytes in its highest byte.
        let pack = |marks: [u8; 8]| (u64::from_le_bytes(marks).wrapping_mul(0x0102_0408_1020_4080) >> 56) as u8;
        let words = self.marks.as_chunks::<8>().0.as_chunks::<8>().0;
        self.words.clear();
        self.words.extend(words.iter().map(|word| u64::from_le_bytes(word.map(pack))));
        while bits > MIN_BITS {
            let (low, high) = self.words.split_at(self.words.len() / 2);
            let set: usize = low.iter().zip(high).map(|(l, h)| (l | h).count_ones() as usize).sum();
            let large = self.words.len() * 8 > stored / LARGE_BITMAP_DIVISOR;
            if set * 256 > (1 << (bits - 1)) * if large { MAX_FILL_IF_LARGE } else { MAX_FILL } {
                break;
            }
            self.fold();
            bits -= 1;
        }
        bits
    }

    fn fold(&mut self) {
        let half = self.words.len() / 2;
        let (low, high) = self.words.split_at_mut(half);
        for (l, h) in low.iter_mut().zip(high) {
            *l |= *h;
        }
        self.words.truncate(half);
    }
}

/// Returns a part of a line with all grams that are not in a start or an end that it shares with
/// the previous line. Lines of one stream often differ only in a few fields.
fn changed_part<'a>(line: &'a [u8], previous: &[u8]) -> &'a [u8] {
    let starts = line.as_chunks::<8>().0.iter().zip(previous.as_chunks::<8>().0);
    let rest = &line[(starts.take_while(|(a, b)| a == b).count() * 8).saturating_sub(GRAM_LEN - 1)..];
    let ends = rest.as_rchunks::<16>().1.iter().rev().zip(previous.as_rchunks::<16>().1.iter().rev());
    &rest[..rest.len() - (ends.take_while(|(a, b)| a == b).count() * 16).saturating_sub(GRAM_LEN - 1)]
}

/// Marks the grams of lines, which are separated by one byte each. `lower` is a scratch buffer.
fn mark_lines(marks: &mut [u8], lines: &[u8], lengths: &[u32], lower: &mut Vec<u8>) {
    let Some(mask) = marks.len().checked_sub(1) else { return };
    let (mut rest, mut previous) = (lines, &[][..]);
    for len in lengths {
        let (line, after) = rest.split_at(rest.len().min(*len as usize));
        lower.clear();
        lower.extend(changed_part(line, previous).iter().map(u8::to_ascii_lowercase));
        for gram in lower.array_windows::<GRAM_LEN>() {
            marks[bit(*gram) & mask] = 1;
        }
        (rest, previous) = (after.get(1..).unwrap_or_default(), line);
    }
}

/// Gram bitmap of one page.
#[derive(Clone, Debug)]
pub struct Grams {
    words: Bytes,
}

/// Hashed grams of a literal, for checks against many pages.
#[derive(Clone, Debug)]
pub struct Probe {
    bits: Box<[usize]>,
}

impl Probe {
    /// Creates a probe that ignores the case of ASCII letters.
    #[must_use]
    pub fn new(literal: &[u8]) -> Self {
        let grams = literal.array_windows::<GRAM_LEN>().take(MAX_PROBE_GRAMS);
        Self { bits: grams.map(|gram| bit(gram.map(|b| b.to_ascii_lowercase()))).collect() }
    }

    /// Returns the number of grams that are checked.
    #[must_use]
    pub fn grams(&self) -> usize {
        self.bits.len()
    }

    /// Returns false for literals shorter than [`GRAM_LEN`] bytes, which cannot exclude a page.
    #[must_use]
    pub fn can_exclude(&self) -> bool {
        !self.bits.is_empty()
    }
}

impl Grams {
    /// Takes a bitmap without its checksum. Returns `None` if no bitmap has that size.
    pub(crate) fn from_bitmap(words: Bytes) -> Option<Self> {
        words.len().is_power_of_two().then_some(Self { words })
    }

    /// Returns false only if no line of the page contains the literal. Returns true for all
    /// literals shorter than [`GRAM_LEN`] bytes.
    #[must_use]
    pub fn may_match(&self, probe: &Probe) -> bool {
        let mask = (self.words.len() * 8).wrapping_sub(1);
        probe.bits.iter().all(|bit| {
            let bit = bit & mask;
            self.words.get(bit >> 3).is_none_or(|byte| byte & (1 << (bit & 7)) != 0)
        })
    }

    /// Returns the size in memory in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        size_of::<Self>() + self.words.len()
    }
}

/// Returns the size of a bitmap in the object in bytes, with its checksum.
pub(super) fn stored_len(bits: u8) -> u64 {
    if bits == 0 { 0 } else { (1 << bits) / 8 + CRC_LEN as u64 }
}

/// Decodes the grams of consecutive pages from the range returned by
/// [`super::Footer::grams_range`]. Pages without grams yield `None` and may contain any literal.
///
/// # Errors
/// [`Error::Corrupt`]: the bytes are damaged or belong to other pages.
pub fn decode_grams(bytes: &Bytes, pages: &[PageInfo]) -> Result<Vec<Option<Grams>>, Error> {
    let mut at = 0;
    let mut grams = Vec::with_capacity(pages.len());
    for page in pages {
        let what = || format!("grams of the page at {}", page.offset);
        let len = stored_len(page.grams_bits) as usize;
        if len == 0 {
            grams.push(None);
            continue;
        }
        let part = bytes.get(at..at + len).ok_or_else(|| Error::corrupt(what(), "they end early"))?;
        let words = verify_checksum(part, what())?;
        grams.push(Some(Grams { words: bytes.slice_ref(words) }));
        at += len;
    }
    Ok(grams)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn build(lines: &[&str], stored: usize) -> (BitmapShape, Bytes) {
        let lengths: Vec<_> = lines.iter().map(|l| l.len() as u32).collect();
        let mut out = Vec::new();
        let body: String = lines.iter().map(|l| format!("{l}\n")).collect();
        let shape = GramsBuilder::default().append(body.as_bytes(), &lengths, stored, &mut out);
        assert_eq!(out.len() as u64, stored_len(shape.bits));
        (shape, out.into())
    }

    fn grams(lines: &[&str]) -> Grams {
        let (shape, bytes) = build(lines, 1 << 20);
        let page = PageInfo { grams_bits: shape.bits, ..PageInfo::default() };
        decode_grams(&bytes, &[page]).unwrap().remove(0).unwrap()
    }

    fn random(seed: u64, len: usize) -> String {
        let next = |state: &mut u64| {
            *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            Some(char::from(b'a' + ((*state >> 33) % 26) as u8))
        };
        let mut state = seed;
        std::iter::from_fn(move || next(&mut state)).take(len).collect()
    }

    #[test]
    fn grams_ignore_ascii_case() {
        let grams = grams(&["GET /Orders", "", "xyz", "status=500"]);
        for literal in [&b"get /orders"[..], b"GET /", b"Orders", b"tatus=50", b"abc", b"", b"\xff"] {
            assert!(grams.may_match(&Probe::new(literal)));
        }
        assert!(!grams.may_match(&Probe::new(b"/orders/17")));
        // Grams do not cross lines.
        assert!(!grams.may_match(&Probe::new(b"ers\nxyz\nstat")));
    }

    #[test]
    fn bitmap_size_follows_page_content() {
        let text = random(1, 100_000);
        let (full, _) = build(&[&text], 1 << 20);
        assert!(full.bits == 17 && (64..=128).contains(&full.fill), "{full:?}");
        let (less, _) = build(&[&text[..20_000]], 1 << 20);
        assert_eq!(less.bits, 15);
        let repeated = text[..100].repeat(1000);
        let (few, _) = build(&[&repeated], 1 << 20);
        assert_eq!(few.bits, 8);
        assert_eq!(build(&[], 1 << 20).0, BitmapShape { bits: MIN_BITS, fill: 0 });
    }

    #[test]
    fn large_bitmaps_are_fuller_or_omitted() {
        let text = random(1, 80_000);
        let (fuller, _) = build(&[&text], 60_000);
        assert!(fuller.bits == 16 && fuller.fill <= 192, "{fuller:?}");
        let (none, bytes) = build(&[&text], 1000);
        assert_eq!((none, bytes.len()), (BitmapShape::default(), 0));
        assert!(decode_grams(&bytes, &[PageInfo::default()]).unwrap().remove(0).is_none());
    }

    #[test]
    fn grams_exclude_most_absent_literals() {
        let text = random(1, 200_000);
        let grams = grams(&[&text]);
        let kept = (0..1000).filter(|seed| grams.may_match(&Probe::new(random(seed + 7, 10).as_bytes()))).count();
        assert!(kept < 100, "{kept} of 1000");
    }

    proptest! {
        /// Lines consist of few pieces, so that neighbours share starts and ends.
        #[test]
        fn bitmap_equals_that_of_all_grams(
            pieces in prop::collection::vec("[a-zA-Z0-9 ]{0,40}", 3),
            lines in prop::collection::vec(prop::collection::vec(0..3_usize, 0..5), 1..30),
            numbers in prop_oneof![Just(0), 0..3000_u64],
        ) {
            let lines = lines.iter().map(|line| line.iter().map(|piece| &*pieces[*piece]).collect::<String>());
            // These may need a larger bitmap than the first attempt.
            let random = (0..numbers).map(|number| format!("{:x}", number.wrapping_mul(HASH_MULTIPLIER)));
            let lines: Vec<_> = lines.chain(random).collect();
            let lengths: Vec<_> = lines.iter().map(|line| line.len() as u32).collect();
            let mut out = Vec::new();
            let shape = GramsBuilder::default().append(lines.join("\n").as_bytes(), &lengths, 1 << 20, &mut out);
            let mut expected = vec![0_u8; (1 << shape.bits) / 8];
            for line in &lines {
                for gram in line.to_ascii_lowercase().as_bytes().array_windows() {
                    let bit = bit(*gram) % (1 << shape.bits);
                    expected[bit / 8] |= 1 << (bit % 8);
                }
            }
            prop_assert_eq!(&out[..out.len() - CRC_LEN], expected);
            prop_assert!(shape.fill <= 129, "{:?}", shape);
        }
    }
}
