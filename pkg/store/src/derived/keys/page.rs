//! A page of a run: the postings whose keys begin with the same bits.
//!
//! Keys are random, so the gaps between them get a Rice code. Most have one zone. The others are
//! words that nearly every zone has, so the gaps between zones get an Elias gamma code.

use tailwater_model::varint;

use super::{Key, Posting};
use crate::block::codec::{DecodeError, Decoder};

const INVALID: DecodeError = DecodeError("a page of keys is impossible");

/// The parameters of a page that its run determines.
#[derive(Clone, Copy)]
pub(super) struct PageLayout {
    /// The lowest key that it may have.
    pub(super) first_key: u64,
    /// Number of keys that it may have.
    pub(super) key_span: u64,
    /// Number of zones of the run.
    pub(super) zones: u32,
}

impl PageLayout {
    pub(super) fn end_key(self) -> u64 {
        self.first_key + self.key_span
    }

    fn rice_bits(self, keys: u64) -> u32 {
        (self.key_span / keys.max(1)).max(1).ilog2()
    }

    fn zone_bits(self) -> u32 {
        u32::BITS - self.zones.saturating_sub(1).leading_zeros()
    }

    /// Encodes postings, which must be sorted, distinct and within the layout.
    pub(super) fn encode(self, postings: &[Posting]) -> Vec<u8> {
        let by_key = postings.chunk_by(|a, b| a.key() == b.key());
        let keys = by_key.clone().count() as u64;
        let rice_bits = self.rice_bits(keys);

        let mut out = BitWriter::default();
        varint::write(&mut out.bytes, keys);
        let mut next_key = self.first_key;
        for of_key in by_key {
            let gap = u64::from(of_key[0].key()) - next_key;
            next_key += gap + 1;
            out.unary(gap >> rice_bits);
            out.bits(gap, rice_bits);

            out.gamma(of_key.len() as u64);
            out.bits(of_key[0].zone().into(), self.zone_bits());
            for [previous, next] in of_key.array_windows() {
                out.gamma((next.zone() - previous.zone()).into());
            }
        }
        out.finish()
    }

    /// Calls `visit` with the postings of a page in their order.
    pub(super) fn decode(self, page: &[u8], mut visit: impl FnMut(Posting)) -> Result<(), DecodeError> {
        let mut header = Decoder::new(page);
        let keys = header.varint()?;
        let rice_bits = self.rice_bits(keys);

        let mut input = BitReader { bytes: header.slice(header.remaining())?, at: 0 };
        let mut next_key = self.first_key;
        for _ in 0..keys {
            let gap = input.unary()?.saturating_mul(1 << rice_bits) | input.bits(rice_bits);
            let key = next_key.saturating_add(gap);
            next_key = key.saturating_add(1);

            let count = input.gamma()?;
            let mut zone = 0;
            for index in 0..count {
                zone += if index == 0 { input.bits(self.zone_bits()) } else { input.gamma()? };
                if key >= self.end_key() || zone >= u64::from(self.zones) {
                    return Err(INVALID);
                }
                visit(Posting::new(key as Key, zone as u32));
            }
        }

        if input.at.div_ceil(8) == input.bytes.len() { Ok(()) } else { Err(INVALID) }
    }
}

/// Writes bits, the lowest first.
#[derive(Default)]
struct BitWriter {
    bytes: Vec<u8>,
    pending: u64,
    /// Number of bits in `pending`, below 32.
    len: u32,
}

impl BitWriter {
    /// Writes the lowest `count` bits of a value, at most 32.
    fn bits(&mut self, value: u64, count: u32) {
        self.pending |= (value & ((1 << count) - 1)) << self.len;
        self.len += count;
        if self.len >= 32 {
            self.bytes.extend_from_slice(&(self.pending as u32).to_le_bytes());
            self.pending >>= 32;
            self.len -= 32;
        }
    }

    fn unary(&mut self, zeros: u64) {
        for _ in 0..zeros / 32 {
            self.bits(0, 32);
        }
        let rest = (zeros % 32) as u32;
        self.bits(1 << rest, rest + 1);
    }

    /// The value must be positive.
    fn gamma(&mut self, value: u64) {
        let count = value.ilog2();
        self.unary(count.into());
        self.bits(value, count);
    }

    fn finish(mut self) -> Vec<u8> {
        self.bytes.extend_from_slice(&self.pending.to_le_bytes()[..self.len.div_ceil(8) as usize]);
        self.bytes
    }
}

/// Reads what [`BitWriter`] has written. Bits after the end are 0.
struct BitReader<'a> {
    bytes: &'a [u8],
    /// Number of bits that were read.
    at: usize,
}

impl BitReader<'_> {
    fn peek(&self) -> u32 {
        let rest = self.bytes.get(self.at / 8..).unwrap_or_default();
        let word = match rest.first_chunk() {
            Some(word) => u64::from_le_bytes(*word),
            None => rest.iter().rfold(0, |word, byte| word << 8 | u64::from(*byte)),
        };
        (word >> (self.at % 8)) as u32
    }

    fn bits(&mut self, count: u32) -> u64 {
        let value = u64::from(self.peek()) & ((1 << count) - 1);
        self.at += count as usize;
        value
    }

    fn unary(&mut self) -> Result<u64, DecodeError> {
        let start = self.at;
        while self.at / 8 < self.bytes.len() {
            let word = self.peek();
            self.at += word.trailing_zeros() as usize;
            if word != 0 {
                self.at += 1;
                return Ok((self.at - 1 - start) as u64);
            }
        }
        Err(INVALID)
    }

    fn gamma(&mut self) -> Result<u64, DecodeError> {
        match self.unary()? {
            count @ 0..32 => Ok(1 << count | self.bits(count as u32)),
            _ => Err(INVALID),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn pages_keep_their_postings_and_survive_any_change() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..1000 {
            let key_span = 1 << random.u32(18..=32);
            let zone_bits = random.u32(0..20);
            let layout =
                PageLayout { first_key: (1 << 32) - key_span, key_span, zones: random.u32(1..=1 << zone_bits) };

            let spread = key_span >> random.u32(0..=18);
            let mut postings = BTreeSet::new();
            for _ in 0..random.usize(..100) {
                postings.insert(Posting::new(Key::MAX - random.u64(..spread) as Key, random.u32(..layout.zones)));
            }
            let postings = Vec::from_iter(postings);

            let mut page = layout.encode(&postings);
            let mut decoded = Vec::new();
            layout.decode(&page, |posting| decoded.push(posting)).unwrap();
            assert_eq!(decoded, postings);

            let at = random.usize(..page.len());
            page[at] = random.u8(..);
            let _ = layout.decode(&page, |posting| assert!(posting.zone() < layout.zones));
        }
    }
}
