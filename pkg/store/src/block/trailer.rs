//! The end of a block of any version: the compressed footer, and the trailer with its place and
//! checksum.

use std::ops::Range;

use super::codec::{DecodeError, Decoder};
use super::footer::{Footer, KNOWN_FLAGS};
use super::frame::{self, PartWriter};
use super::{BlockVersion, StripedFooter};
use crate::Error;
use crate::objects::Objects;

/// Bytes to fetch from the end of an object at first. Most footers are smaller.
pub const FOOTER_READ_BYTES: u64 = 128 << 10;

/// Length of the footer, its length before compression, length of the object, version, CRC-32C,
/// magic.
const TRAILER_LEN: usize = BlockVersion::TRAILER_BYTES as usize;

/// Maximum size of a footer in bytes, before and after compression.
const MAX_FOOTER_BYTES: u64 = 1 << 30;

/// Name of the footer in errors.
const PART_NAME: &str = "footer of a block";

/// Tables of a block.
#[derive(Debug)]
pub enum BlockFooter {
    /// Those of version 1.
    Pages(Box<Footer>),
    /// Those of version 2.
    Stripes(Box<StripedFooter>),
}

/// Result of [`BlockFooter::locate`].
#[derive(Debug)]
pub enum FooterLookup {
    /// The decoded footer.
    Found(BlockFooter),
    /// Range of the object that has to be fetched. It reaches to the end of the object.
    NeedBytes(Range<u64>),
}

/// Result of [`BlockFooter::fetch`].
#[derive(Debug)]
pub struct FetchedFooter {
    /// The decoded footer.
    pub footer: BlockFooter,
    /// Size of the object in bytes.
    pub object_len: u64,
    /// Number of bytes that were read.
    pub fetched_bytes: u64,
}

impl BlockFooter {
    /// Reads the footer of a block.
    ///
    /// # Errors
    /// The object cannot be read, and those of [`BlockFooter::locate`].
    pub async fn fetch(objects: &Objects, path: &str) -> Result<FetchedFooter, Error> {
        let (mut tail, object_len) = objects.tail(path, FOOTER_READ_BYTES).await?;
        let mut fetched_bytes = tail.len() as u64;
        loop {
            match Self::locate(&tail, object_len)? {
                FooterLookup::Found(footer) => return Ok(FetchedFooter { footer, object_len, fetched_bytes }),
                FooterLookup::NeedBytes(range) if range.end - range.start > tail.len() as u64 => {
                    fetched_bytes += range.end - range.start;
                    tail = objects.ranges(path, &[range]).await?.pop().unwrap_or_default();
                }
                FooterLookup::NeedBytes(_) => return Err(Error::corrupt(PART_NAME, "it asks for what is there")),
            }
        }
    }

    /// Decodes the footer of a whole object.
    ///
    /// # Errors
    /// Those of [`BlockFooter::locate`].
    pub fn of_object(object: &[u8]) -> Result<Self, Error> {
        match Self::locate(object, object.len() as u64)? {
            FooterLookup::Found(footer) => Ok(footer),
            FooterLookup::NeedBytes(_) => Err(Error::corrupt(PART_NAME, "it does not fit its block")),
        }
    }

    /// Decodes the footer from the last bytes of an object of `object_len` bytes. The last
    /// [`FOOTER_READ_BYTES`] usually suffice. After [`FooterLookup::NeedBytes`] the caller fetches
    /// the range and repeats the call.
    ///
    /// # Errors
    /// [`Error::Corrupt`]: the object is not a block, or is incomplete. [`Error::UnknownFormat`]: a
    /// newer version wrote it.
    pub fn locate(tail: &[u8], object_len: u64) -> Result<FooterLookup, Error> {
        let corrupt = |reason: &str| Error::corrupt(PART_NAME, reason);
        if object_len < TRAILER_LEN as u64 || tail.len() as u64 > object_len {
            return Err(corrupt("the object is too short"));
        }
        let Some((before, trailer)) = tail.split_last_chunk::<TRAILER_LEN>() else {
            return Ok(FooterLookup::NeedBytes(object_len - TRAILER_LEN as u64..object_len));
        };
        let trailer = Trailer::decode(trailer).map_err(|e| e.in_part(PART_NAME))?;
        let version = BlockVersion::from_number(trailer.version);
        // Damage changes only one of the version and the magic.
        let is_named_twice = trailer.magic == format!("TWBLK{:03}", trailer.version).as_bytes();
        if is_named_twice && trailer.version > BlockVersion::NEWEST.number() {
            return Err(Error::newer(PART_NAME, format!("version {}", trailer.version)));
        }
        if ![BlockVersion::V1, BlockVersion::V2].iter().any(|known| known.magic() == trailer.magic) {
            return Err(corrupt("it does not end as a block does"));
        }

        if trailer.object_len != object_len {
            return Err(corrupt("the object has another length than was written"));
        }
        let len = u64::from(trailer.len);
        let end = object_len - TRAILER_LEN as u64;
        if len > end || len.max(trailer.raw_len.into()) > MAX_FOOTER_BYTES {
            return Err(corrupt("its length is impossible"));
        }

        let start = end - len;
        let Some(before_len) = before.len().checked_sub(trailer.len as usize) else {
            return Ok(FooterLookup::NeedBytes(start..object_len));
        };

        let (before, bytes) = before.split_at(before_len);
        if !frame::is_checksum(trailer.crc(bytes), trailer.crc) {
            return Err(corrupt("its checksum is wrong"));
        }
        let version = version.ok_or_else(|| Error::newer(PART_NAME, format!("version {}", trailer.version)))?;
        if !is_named_twice {
            return Err(corrupt("it does not end as a block does"));
        }

        let raw = frame::decompress(bytes, trailer.raw_len.into(), 0, PART_NAME)?;
        Self::decode(&raw, version, before, start).map(FooterLookup::Found)
    }

    /// Decodes a footer that starts at `offset`, after the bytes `before`.
    fn decode(raw: &[u8], version: BlockVersion, before: &[u8], offset: u64) -> Result<Self, Error> {
        let mut input = Decoder::new(raw);
        let flags = input.varint().map_err(|e| e.in_part(PART_NAME))?;
        let known_flags = if version == BlockVersion::V1 { KNOWN_FLAGS } else { 0 };
        if flags & !known_flags != 0 {
            return Err(Error::newer(PART_NAME, format!("flags {flags}")));
        }

        let footer = match version {
            BlockVersion::V1 => Footer::decode(input, flags, offset).map(|footer| Self::Pages(Box::new(footer))),
            BlockVersion::V2 => StripedFooter::decode(input, offset).map(|mut footer| {
                footer.keep_tail(before, offset);
                Self::Stripes(Box::new(footer))
            }),
        };
        footer.map_err(|e| e.in_part(PART_NAME))
    }

    /// Returns the tables of a block of version 1.
    #[must_use]
    pub fn pages(&self) -> Option<&Footer> {
        if let Self::Pages(footer) = self { Some(footer) } else { None }
    }

    /// Returns the version of the block.
    #[must_use]
    pub fn version(&self) -> BlockVersion {
        match self {
            Self::Pages(_) => BlockVersion::V1,
            Self::Stripes(_) => BlockVersion::V2,
        }
    }
}

/// Appends a footer and its trailer to a block that has `before` bytes so far.
pub(super) fn write(
    raw: &[u8],
    version: BlockVersion,
    before: u64,
    writer: &mut PartWriter,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let start = out.len();
    let len = writer.write(raw, out)? - frame::CRC_LEN as u64;
    out.truncate(start + len as usize);
    if len.max(raw.len() as u64) > MAX_FOOTER_BYTES {
        return Err(Error::Full { what: PART_NAME.into() });
    }

    let trailer = Trailer {
        len: len as u32,
        raw_len: raw.len() as u32,
        object_len: before + len + TRAILER_LEN as u64,
        version: version.number(),
        crc: 0,
        magic: version.magic(),
    };
    let crc = trailer.crc(&out[start..]);
    out.extend_from_slice(&trailer.checked_fields());
    out.extend_from_slice(&crc.to_le_bytes());
    out.extend_from_slice(&trailer.magic);
    Ok(())
}

/// Last bytes of a block.
struct Trailer {
    len: u32,
    raw_len: u32,
    object_len: u64,
    version: u32,
    crc: u32,
    magic: [u8; 8],
}

impl Trailer {
    /// Returns the fields that the checksum covers in addition to the footer.
    fn checked_fields(&self) -> Vec<u8> {
        let mut head = Vec::with_capacity(TRAILER_LEN);
        head.extend_from_slice(&self.len.to_le_bytes());
        head.extend_from_slice(&self.raw_len.to_le_bytes());
        head.extend_from_slice(&self.object_len.to_le_bytes());
        head.extend_from_slice(&self.version.to_le_bytes());
        head
    }

    fn crc(&self, footer: &[u8]) -> u32 {
        crc32c::crc32c_append(crc32c::crc32c(footer), &self.checked_fields())
    }

    fn decode(bytes: &[u8; TRAILER_LEN]) -> Result<Self, DecodeError> {
        let mut input = Decoder::new(bytes);
        Ok(Self {
            len: u32::from_le_bytes(input.array()?),
            raw_len: u32::from_le_bytes(input.array()?),
            object_len: u64::from_le_bytes(input.array()?),
            version: u32::from_le_bytes(input.array()?),
            crc: u32::from_le_bytes(input.array()?),
            magic: input.array()?,
        })
    }
}
