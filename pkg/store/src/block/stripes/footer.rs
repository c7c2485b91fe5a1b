//! Footer of a block of version 2: the tables of its stripes and row groups.
//!
//! Invariants: the sections are contiguous, and every group refers to logs of the footer and to
//! streams of its stripe. Footers that violate this are refused.

use std::ops::Range;

use bytes::Bytes;
use tailwater_model::{LogId, Seq, varint};

use crate::block::Section;
use crate::block::codec::{DecodeError, Decoder, write_signed};
use crate::catalog::BatchRange;
use crate::group::{GroupInfo, MAX_ROWS};

/// Flags of a group.
const HAS_REPEATS: u8 = 1;
const OVERLAPS_OTHERS: u8 = 2;

const INVALID: DecodeError = DecodeError("a row group in its table is impossible");

/// Tables of a block of version 2.
#[derive(Debug, Default)]
pub struct StripedFooter {
    /// Stripes in the order of the object.
    pub stripes: Vec<StripeInfo>,
    /// Groups of all stripes.
    pub groups: Vec<GroupInfo>,
    /// Number of distinct streams.
    pub streams: u32,
    /// The last bytes before the footer, as far as they were read with it, and their offset.
    tail: Bytes,
    tail_offset: u64,
}

/// Row of the table of stripes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StripeInfo {
    /// Numbers of its groups, at least one.
    pub groups: Range<u32>,
    /// Byte range of the parts of its groups.
    pub parts: Range<u64>,
    /// Place of the table of its streams.
    pub table: Section,
    /// Number of streams in that table.
    pub streams: u32,
}

/// The times and the number of the entries of a stripe. A copy in another block has the same, and
/// so may other stripes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct StripeExtent {
    /// Earliest and latest timestamp.
    pub(crate) times: (i64, i64),
    pub(crate) lines: u64,
}

impl StripeExtent {
    pub(crate) fn of<'a>(groups: impl IntoIterator<Item = &'a GroupInfo>) -> Self {
        let mut extent = Self { times: (i64::MAX, i64::MIN), lines: 0 };
        for group in groups {
            extent.times = (extent.times.0.min(group.min), extent.times.1.max(group.max));
            extent.lines += u64::from(group.rows);
        }
        extent
    }
}

impl StripedFooter {
    /// Returns the groups of a stripe with their numbers.
    pub fn groups_of(&self, stripe: &StripeInfo) -> impl Iterator<Item = (u32, &GroupInfo)> + Clone {
        let groups = self.groups.get(stripe.groups.start as usize..stripe.groups.end as usize);
        stripe.groups.clone().zip(groups.unwrap_or_default())
    }

    /// Returns the earliest and the latest timestamp of a stripe.
    #[must_use]
    pub fn times_of(&self, stripe: &StripeInfo) -> (i64, i64) {
        self.extent_of(stripe).times
    }

    pub(crate) fn extent_of(&self, stripe: &StripeInfo) -> StripeExtent {
        StripeExtent::of(self.groups_of(stripe).map(|(_, group)| group))
    }

    /// Returns the byte range of the headers of a stripe's groups.
    #[must_use]
    pub fn headers_of(&self, stripe: &StripeInfo) -> Range<u64> {
        match self.groups.get(stripe.groups.start as usize..stripe.groups.end as usize).unwrap_or_default() {
            [] => 0..0,
            [only] => only.header.range.clone(),
            [first, .., last] => first.header.range.start..last.header.range.end,
        }
    }

    /// Returns the logs that the entries come from, with the sequence numbers in the block.
    #[must_use]
    pub fn logs(&self) -> Vec<BatchRange> {
        let mut logs: Vec<BatchRange> = Vec::new();
        for range in self.groups.iter().flat_map(|group| &group.logs) {
            range.add_to(&mut logs);
        }
        logs
    }

    /// Keeps those of the bytes before the footer that are headers and tables of streams. A query
    /// of a small block then needs no request for them. `end` is the offset of the footer.
    pub(in crate::block) fn keep_tail(&mut self, before_footer: &[u8], end: u64) {
        let headers = self.stripes.last().map_or(end, |last| last.parts.end);
        let len = before_footer.len().min(usize::try_from(end - headers).unwrap_or(usize::MAX));
        self.tail = Bytes::copy_from_slice(&before_footer[before_footer.len() - len..]);
        self.tail_offset = end - len as u64;
    }

    /// Returns a range of the object if it was read with the footer.
    pub(crate) fn at_hand(&self, range: &Range<u64>) -> Option<Bytes> {
        let start = usize::try_from(range.start.checked_sub(self.tail_offset)?).ok()?;
        let end = usize::try_from(range.end.checked_sub(self.tail_offset)?).ok()?;
        (start <= end && end <= self.tail.len()).then(|| self.tail.slice(start..end))
    }

    /// Returns the size in memory in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        let of_group = |group: &GroupInfo| size_of::<GroupInfo>() + group.logs.len() * size_of::<BatchRange>();
        size_of::<Self>()
            + self.stripes.len() * size_of::<StripeInfo>()
            + self.groups.iter().map(of_group).sum::<usize>()
            + self.tail.len()
    }

    /// Returns the footer before compression.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = vec![0];
        let logs = self.logs();
        varint::write(&mut out, self.streams.into());
        varint::write(&mut out, logs.len() as u64);
        for range in &logs {
            out.extend_from_slice(&range.log.as_u128().to_le_bytes());
        }

        varint::write(&mut out, self.stripes.len() as u64);
        for stripe in &self.stripes {
            varint::write(&mut out, stripe.parts.end - stripe.parts.start);
            write_section(&stripe.table, &mut out);
            varint::write(&mut out, stripe.streams.into());
            varint::write(&mut out, stripe.groups.len() as u64);
            for (_, group) in self.groups_of(stripe) {
                write_group(group, &logs, &mut out);
            }
        }
        out
    }

    /// Decodes a footer after its flags. Sections end at `end`, where the footer begins.
    pub(in crate::block) fn decode(mut input: Decoder<'_>, end: u64) -> Result<Self, DecodeError> {
        let mut footer = Self { streams: input.varint_u32()?, ..Self::default() };
        let mut logs = Vec::new();
        for _ in 0..input.count()? {
            logs.push(LogId::from_u128(u128::from_le_bytes(input.array()?)));
        }

        for _ in 0..input.count()? {
            let parts = 0..input.varint()?;
            let table = read_section(&mut input)?;
            let streams = input.varint_u32()?;
            let first = footer.groups.len() as u32;
            for _ in 0..input.count()? {
                footer.groups.push(read_group(&mut input, &logs, streams)?);
            }
            footer.stripes.push(StripeInfo { groups: first..footer.groups.len() as u32, parts, table, streams });
        }
        input.finish()?;

        if footer.place_sections() != Some(end) || footer.stripes.iter().any(|stripe| stripe.groups.is_empty()) {
            return Err(DecodeError("its sections are not one after the other"));
        }
        Ok(footer)
    }

    /// Moves the sections, which have their lengths, one after the other. Returns where they end.
    pub(super) fn place_sections(&mut self) -> Option<u64> {
        let mut at = 0_u64;
        let mut place = |range: &mut Range<u64>| {
            *range = at..at.checked_add(range.end - range.start)?;
            at = range.end;
            Some(())
        };
        for stripe in &mut self.stripes {
            place(&mut stripe.parts)?;
            for group in self.groups.get_mut(stripe.groups.start as usize..stripe.groups.end as usize)? {
                group.stripe_offset = stripe.parts.start;
            }
        }
        for group in &mut self.groups {
            place(&mut group.header.range)?;
        }
        for stripe in &mut self.stripes {
            place(&mut stripe.table.range)?;
        }
        Some(at)
    }
}

fn write_section(section: &Section, out: &mut Vec<u8>) {
    varint::write(out, section.range.end - section.range.start);
    varint::write(out, section.raw_len);
}

fn read_section(input: &mut Decoder<'_>) -> Result<Section, DecodeError> {
    Ok(Section { range: 0..input.varint_u32()?.into(), raw_len: input.varint_u32()?.into() })
}

fn write_group(group: &GroupInfo, logs: &[BatchRange], out: &mut Vec<u8>) {
    let mut flags = 0;
    if group.has_repeats {
        flags |= HAS_REPEATS;
    }
    if group.overlaps_others {
        flags |= OVERLAPS_OTHERS;
    }
    out.push(flags);

    varint::write(out, group.rows.into());
    varint::write(out, group.bytes);
    write_signed(out, group.min);
    varint::write(out, group.max.abs_diff(group.min));
    varint::write(out, group.streams.start.into());
    varint::write(out, group.streams.len() as u64);
    write_section(&group.header, out);

    varint::write(out, group.logs.len() as u64);
    for range in &group.logs {
        varint::write(out, logs.iter().position(|known| known.log == range.log).unwrap_or_default() as u64);
        varint::write(out, range.first.get());
        varint::write(out, range.last.get() - range.first.get());
    }
}

fn read_group(input: &mut Decoder<'_>, logs: &[LogId], streams: u32) -> Result<GroupInfo, DecodeError> {
    let flags = input.byte()?;
    let rows = input.varint_u32()?;
    let bytes = input.varint_u32()?.into();
    let min = input.signed_varint()?;
    let max = min.checked_add_unsigned(input.varint()?).ok_or(INVALID)?;
    let first_stream = input.varint_u32()?;
    let end_stream = first_stream.checked_add(input.varint_u32()?).ok_or(INVALID)?;
    let header = read_section(input)?;

    let mut ranges = Vec::new();
    for _ in 0..input.count()? {
        let log = *logs.get(input.varint_u32()? as usize).ok_or(INVALID)?;
        let first = input.varint()?;
        let last = first.checked_add(input.varint()?).ok_or(INVALID)?;
        ranges.push(BatchRange { log, first: Seq::new(first), last: Seq::new(last) });
    }

    let is_possible = flags <= HAS_REPEATS | OVERLAPS_OTHERS
        && (1..=MAX_ROWS).contains(&(rows as usize))
        && (1..=rows as usize).contains(&ranges.len())
        && (first_stream < end_stream && end_stream <= streams);
    if !is_possible {
        return Err(INVALID);
    }
    Ok(GroupInfo {
        rows,
        bytes,
        min,
        max,
        streams: first_stream..end_stream,
        logs: ranges,
        has_repeats: flags & HAS_REPEATS != 0,
        overlaps_others: flags & OVERLAPS_OTHERS != 0,
        header,
        stripe_offset: 0,
    })
}
