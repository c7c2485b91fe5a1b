//! Columns of a page without its lines: times, lengths, positions.
//!
//! Invariants:
//! * Entries are sorted by (timestamp, sequence number, index), so times never decrease.
//! * Runs of positions cover all entries.
//! * Decoded columns match the totals in the page table; others are refused.

use tailwater_model::{Seq, Timestamp, varint};

use super::PageInfo;
use super::codec::{DecodeError, Decoder, write_signed};
use crate::entries::EntryPosition;

/// Times, lengths and positions of the entries of a page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Columns {
    /// Nanoseconds since the epoch, never decreasing.
    pub times: Vec<i64>,
    /// Bytes of each line.
    pub lengths: Vec<u32>,
    /// Runs of consecutive positions, each with the number of its first entry and that entry's
    /// position. The first run starts at entry 0.
    pub position_runs: Vec<(u32, EntryPosition)>,
}

/// Encoding of times: differences to the previous time.
const DELTA: u8 = 1;
/// Encoding of times: signed differences between successive differences, starting from 0.
const DELTA_OF_DELTA: u8 = 2;

impl Columns {
    pub(super) fn clear(&mut self) {
        self.times.clear();
        self.lengths.clear();
        self.position_runs.clear();
    }

    /// Appends an entry that sorts after all others.
    #[inline]
    pub(super) fn push(&mut self, timestamp: i64, line_len: u32, position: EntryPosition) {
        let number = self.times.len() as u32;
        self.times.push(timestamp);
        self.lengths.push(line_len);
        let continues = self.position_runs.last().is_some_and(|(first, start)| {
            let index = start.index.checked_add(number - first);
            (start.seq, index, start.accepted_at) == (position.seq, Some(position.index), position.accepted_at)
        });
        if !continues {
            self.position_runs.push((number, position));
        }
    }

    /// Returns the smallest and the largest sequence number.
    pub(super) fn seqs(&self) -> (Seq, Seq) {
        let seqs = self.position_runs.iter().map(|(_, position)| position.seq);
        (seqs.clone().min().unwrap_or_default(), seqs.max().unwrap_or_default())
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        encode_times(&self.times, out);
        self.lengths.iter().for_each(|len| varint::write(out, (*len).into()));
        self.encode_positions(out);
    }

    fn encode_positions(&self, out: &mut Vec<u8>) {
        let position_runs = &self.position_runs;
        varint::write(out, position_runs.len() as u64);
        let ends = position_runs.iter().skip(1).map(|(first, _)| *first).chain([self.times.len() as u32]);
        position_runs.iter().zip(ends).for_each(|((first, _), end)| varint::write(out, (end - first).into()));
        let mut before = 0;
        for (_, position) in position_runs {
            write_signed(out, position.seq.get().wrapping_sub(before) as i64);
            before = position.seq.get();
        }
        position_runs.iter().for_each(|(_, position)| varint::write(out, position.index.into()));
        let mut before = 0_i64;
        for (_, position) in position_runs {
            write_signed(out, position.accepted_at.nanos().wrapping_sub(before));
            before = position.accepted_at.nanos();
        }
    }

    /// Decodes the columns from the beginning of a page's first part.
    pub(super) fn decode(input: &mut Decoder<'_>, page: &PageInfo) -> Result<Self, DecodeError> {
        let lines = page.lines as usize;
        // Each entry has at least one byte for its time and one for its length.
        if lines == 0 || lines > input.remaining() {
            return Err(DecodeError("it has another number of entries"));
        }
        let times = decode_times(input, lines)?;
        let lengths = (0..lines).map(|_| input.varint_u32()).collect::<Result<Vec<_>, _>>()?;
        let columns = Self { times, lengths, position_runs: decode_positions(input, page.lines)? };
        let bytes: u64 = columns.lengths.iter().map(|len| u64::from(*len)).sum();
        let ends = (columns.times.first().copied(), columns.times.last().copied());
        if bytes != page.bytes || ends != (Some(page.min), Some(page.max)) {
            return Err(DecodeError("it is another page than the table says"));
        }
        if columns.seqs() != (page.min_seq, page.max_seq) {
            return Err(DecodeError("it has other places than the table says"));
        }
        Ok(columns)
    }
}

fn encode_times(times: &[i64], out: &mut Vec<u8>) {
    write_signed(out, times.first().copied().unwrap_or_default());
    let deltas = times.array_windows().map(|[a, b]| b.wrapping_sub(*a) as u64);
    // Division by a constant is a multiplication.
    let exponent = [9, 6, 3].into_iter().find(|exponent| match exponent {
        9 => deltas.clone().all(|d| d % 1_000_000_000 == 0),
        6 => deltas.clone().all(|d| d % 1_000_000 == 0),
        _ => deltas.clone().all(|d| d % 1_000 == 0),
    });
    let deltas = deltas.map(|d| match exponent {
        Some(9) => d / 1_000_000_000,
        Some(6) => d / 1_000_000,
        Some(_) => d / 1_000,
        None => d,
    });
    let second_deltas = deltas
        .clone()
        .scan(0_u64, |before, d| Some(varint::zigzag(d.wrapping_sub(std::mem::replace(before, d)) as i64)));
    let is_smaller = second_deltas.clone().map(varint::len).sum::<usize>() < deltas.clone().map(varint::len).sum();
    let encoding = if is_smaller { DELTA_OF_DELTA } else { DELTA };
    out.extend([exponent.unwrap_or(0), encoding]);
    match encoding {
        DELTA_OF_DELTA => second_deltas.for_each(|d| varint::write(out, d)),
        _ => deltas.for_each(|d| varint::write(out, d)),
    }
}

fn decode_times(input: &mut Decoder<'_>, lines: usize) -> Result<Vec<i64>, DecodeError> {
    let mut time = input.signed_varint()?;
    let [exponent, encoding] = input.array()?;
    if ![0, 3, 6, 9].contains(&exponent) || ![DELTA, DELTA_OF_DELTA].contains(&encoding) {
        return Err(DecodeError("its times are of an unknown kind"));
    }
    let scale = 10_u64.pow(exponent.into());
    let mut times = Vec::with_capacity(lines);
    times.push(time);
    let mut delta = 0_u64;
    for _ in 1..lines {
        delta = if encoding == DELTA_OF_DELTA {
            delta.wrapping_add_signed(input.signed_varint()?)
        } else {
            input.varint()?
        };
        let later = delta.checked_mul(scale).and_then(|d| time.checked_add_unsigned(d));
        time = later.ok_or(DecodeError("a time is out of range"))?;
        times.push(time);
    }
    Ok(times)
}

fn decode_positions(input: &mut Decoder<'_>, lines: u32) -> Result<Vec<(u32, EntryPosition)>, DecodeError> {
    let count = input.count()?;
    let mut position_runs = Vec::with_capacity(count);
    let mut first = 0_u32;
    for _ in 0..count {
        position_runs.push((first, EntryPosition { seq: Seq::BEGINNING, index: 0, accepted_at: Timestamp(0) }));
        let len = input.varint_u32()?;
        let end = first.checked_add(len).filter(|_| len > 0);
        first = end.ok_or(DecodeError("its places are of another number of entries"))?;
    }
    if first != lines {
        return Err(DecodeError("its places are of another number of entries"));
    }
    let mut seq = 0_u64;
    for (_, position) in &mut position_runs {
        seq = seq.wrapping_add_signed(input.signed_varint()?);
        position.seq = Seq::new(seq);
    }
    for (_, position) in &mut position_runs {
        position.index = input.varint_u32()?;
    }
    let mut accepted_at = 0_i64;
    for (_, position) in &mut position_runs {
        accepted_at = accepted_at.wrapping_add(input.signed_varint()?);
        position.accepted_at = Timestamp(accepted_at);
    }
    Ok(position_runs)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round_trip(times: &[i64]) -> usize {
        let mut out = Vec::new();
        encode_times(times, &mut out);
        let mut input = Decoder::new(&out);
        assert_eq!(decode_times(&mut input, times.len()).unwrap(), times);
        assert_eq!(input.remaining(), 0);
        out.len()
    }

    #[test]
    fn regular_times_take_one_byte() {
        let regular: Vec<_> = (0..100).map(|i| 1_700_000_000_000_000_123 + i * 5_000_000).collect();
        assert_eq!(round_trip(&regular), 9 + 2 + 99);
        let spread: Vec<_> = (0..100).map(|i| i * i * 1_000_000_000).collect();
        assert!(round_trip(&spread) < 2 + 2 + 99 * 2);
    }

    #[test]
    fn extreme_times_round_trip() {
        round_trip(&[i64::MIN]);
        round_trip(&[i64::MIN, i64::MAX]);
        round_trip(&[i64::MIN, i64::MIN, -1, 0, 0, 1, i64::MAX, i64::MAX]);
        round_trip(&[0, 0, i64::MAX, i64::MAX]);
    }
}
