//! Decoding of the sections of a stripe, alone for queries, or all together for readers of whole
//! blocks.

use std::ops::Range;

use bytes::Bytes;

use super::footer::{StripeInfo, StripedFooter};
use crate::Error;
use crate::block::frame;
use crate::group::{
    GroupHeader, GroupInfo, GroupReader, LogEntries, Part, PartSource, RowNumber, StreamCache, StreamTable,
};

/// Decodes the bytes of [`StripeInfo::table`].
pub(crate) fn decode_streams(bytes: &[u8], stripe: &StripeInfo) -> Result<StreamTable, Error> {
    let what = format!("table of streams at {}", stripe.table.range.start);
    let raw = frame::read_part(bytes, stripe.table.raw_len, 0, &what)?;
    let table = StreamTable::decode(&raw).map_err(|error| error.in_part(&what))?;
    if table.len() != stripe.streams {
        return Err(Error::corrupt(what, "it has another number of streams than the footer says"));
    }
    Ok(table)
}

/// Decodes the bytes of [`GroupInfo::header`].
pub(crate) fn decode_header(bytes: &[u8], group: &GroupInfo) -> Result<GroupHeader, Error> {
    let what = format!("header of a row group at {}", group.header.range.start);
    let raw = frame::read_part(bytes, group.header.raw_len, 0, &what)?;
    GroupHeader::decode(&raw, group).map_err(|error| error.in_part(&what))
}

/// Returns the part of a group at an offset without its checksum, if that matches.
pub(crate) fn verify_part(bytes: &Bytes, offset: u64) -> Result<Bytes, Error> {
    frame::verify_checksum(bytes, format_args!("part of a row group at {offset}")).map(|part| bytes.slice_ref(part))
}

/// Bytes of an object from an offset.
#[derive(Debug)]
struct Window {
    offset: u64,
    bytes: Bytes,
}

impl Window {
    fn get(&self, range: &Range<u64>) -> Result<Bytes, Error> {
        let within = |at: u64| usize::try_from(at.checked_sub(self.offset)?).ok().filter(|at| *at <= self.bytes.len());
        let outside = || Error::corrupt(format!("part of a row group at {}", range.start), "it is outside its stripe");
        let (start, end) = within(range.start).zip(within(range.end)).ok_or_else(outside)?;
        Ok(self.bytes.slice(start..end))
    }
}

/// A whole stripe in memory.
#[derive(Debug)]
pub(crate) struct Stripe {
    pub(crate) streams: StreamTable,
    cache: StreamCache,
    parts: Window,
    headers: Window,
    table: Bytes,
}

/// A stripe in memory with what its footer says about it.
#[derive(Clone, Copy)]
pub(crate) struct LoadedStripe<'a> {
    pub(crate) stripe: &'a Stripe,
    pub(crate) info: &'a StripeInfo,
    pub(crate) groups: &'a [GroupInfo],
}

/// The parts of one group of a [`Stripe`].
struct StoredParts<'a> {
    parts: &'a Window,
    header: &'a GroupHeader,
}

impl PartSource for StoredParts<'_> {
    fn fetch(&self, parts: &[Part]) -> Result<Vec<Bytes>, Error> {
        let places = parts.iter().map(|part| self.header.place(*part));
        places.map(|place| verify_part(&self.parts.get(&place)?, place.start)).collect()
    }
}

impl Stripe {
    /// Returns the byte ranges that a stripe consists of.
    pub(crate) fn ranges(footer: &StripedFooter, info: &StripeInfo) -> [Range<u64>; 3] {
        [info.parts.clone(), footer.headers_of(info), info.table.range.clone()]
    }

    /// Takes the bytes of [`Stripe::ranges`].
    pub(crate) fn new(footer: &StripedFooter, info: &StripeInfo, bytes: Vec<Bytes>) -> Result<Self, Error> {
        let Ok([parts, headers, table]) = <[Bytes; 3]>::try_from(bytes) else {
            return Err(Error::corrupt("a stripe", "less was read than was asked for"));
        };
        Ok(Self {
            streams: decode_streams(&table, info)?,
            cache: StreamCache::default(),
            parts: Window { offset: info.parts.start, bytes: parts },
            headers: Window { offset: footer.headers_of(info).start, bytes: headers },
            table,
        })
    }

    /// Takes a stripe out of a whole object.
    pub(crate) fn of_object(object: &Bytes, footer: &StripedFooter, info: &StripeInfo) -> Result<Self, Error> {
        let object = Window { offset: 0, bytes: object.clone() };
        let bytes = Self::ranges(footer, info).iter().map(|range| object.get(range)).collect::<Result<_, _>>()?;
        Self::new(footer, info, bytes)
    }

    /// Calls `read` with a reader of one of its groups.
    pub(crate) fn read<T>(
        &self,
        group: &GroupInfo,
        read: impl FnOnce(&GroupReader<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let header = decode_header(&self.headers.get(&group.header.range)?, group)?;
        let source = StoredParts { parts: &self.parts, header: &header };
        read(&GroupReader::new(group, &header, &self.streams, &source))
    }

    /// Returns true if the levels of one of its groups must be detected again.
    pub(crate) fn has_outdated_levels(&self, group: &GroupInfo) -> Result<bool, Error> {
        Ok(decode_header(&self.headers.get(&group.header.range)?, group)?.has_outdated_levels())
    }

    /// Returns all entries of one of its groups.
    pub(crate) fn entries(&self, group: &GroupInfo) -> Result<Vec<LogEntries>, Error> {
        let rows: Vec<RowNumber> = (0..group.rows).collect();
        self.entries_of_rows(group, &rows)
    }

    /// Returns the entries of some rows of a group, given in ascending order.
    pub(super) fn entries_of_rows(&self, group: &GroupInfo, rows: &[RowNumber]) -> Result<Vec<LogEntries>, Error> {
        self.read(group, |reader| reader.entries(rows, &self.cache))
    }

    /// Returns the bytes of [`Stripe::ranges`].
    pub(super) fn bytes(&self) -> [&Bytes; 3] {
        [&self.parts.bytes, &self.headers.bytes, &self.table]
    }

    /// Verifies every part of a group, also those that entries are not rebuilt from. Returns the
    /// size of the parts as stored.
    pub(crate) fn verify(&self, group: &GroupInfo) -> Result<u64, Error> {
        let rows: Vec<RowNumber> = (0..group.rows).collect();
        self.read(group, |reader| {
            reader.load(reader.header.parts())?;
            reader.entries(&rows, &self.cache)?;
            Ok(reader.header.parts().map(|part| reader.header.place(part)).map(|place| place.end - place.start).sum())
        })
    }
}
