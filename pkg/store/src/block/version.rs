//! Versions of the block format.

use std::fmt;

/// Version of the block format. Blocks of every version can be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum BlockVersion {
    /// Compressed pages of text, one stream each.
    V1,
    /// Lines split into shapes and typed columns.
    V2,
}

impl BlockVersion {
    /// Newest version that this release reads and writes.
    pub const NEWEST: Self = Self::V2;

    /// Bytes at the end of a block that [`Self::from_trailer`] needs.
    pub const TRAILER_BYTES: u64 = TRAILER_LEN as u64;

    /// Returns the number that trailers, settings and messages use.
    #[must_use]
    pub const fn number(self) -> u32 {
        match self {
            Self::V1 => 1,
            Self::V2 => 2,
        }
    }

    /// Returns the version with this number, or `None` if this release does not know it.
    #[must_use]
    pub const fn from_number(number: u32) -> Option<Self> {
        match number {
            1 => Some(Self::V1),
            2 => Some(Self::V2),
            _ => None,
        }
    }

    /// Returns the version that the last bytes of a block name. `None` means that the block is
    /// damaged or of an unknown version. The checksum, which covers the footer, is not verified.
    #[must_use]
    pub fn from_trailer(tail: &[u8]) -> Option<Self> {
        let trailer = tail.last_chunk::<TRAILER_LEN>()?;
        let field = trailer.get(VERSION_OFFSET..)?.first_chunk()?;
        let version = Self::from_number(u32::from_le_bytes(*field))?;

        trailer.ends_with(&version.magic()).then_some(version)
    }

    /// Returns the last bytes of a block of this version.
    pub(crate) const fn magic(self) -> [u8; 8] {
        match self {
            Self::V1 => *b"TWBLK001",
            Self::V2 => *b"TWBLK002",
        }
    }
}

impl fmt::Display for BlockVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.number().fmt(f)
    }
}

/// Length of the trailer, which is the same in all versions.
const TRAILER_LEN: usize = 32;
/// Offset of the version in the trailer.
const VERSION_OFFSET: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    fn tail(number: u32, magic: &[u8; 8]) -> Vec<u8> {
        [&[7; 20][..], &number.to_le_bytes(), &[0; 4], magic].concat()
    }

    #[test]
    fn trailer_names_version_in_field_and_magic() {
        assert_eq!(BlockVersion::from_trailer(&tail(1, b"TWBLK001")), Some(BlockVersion::V1));
        assert_eq!(BlockVersion::from_trailer(&tail(2, b"TWBLK002")), Some(BlockVersion::V2));
        assert_eq!(BlockVersion::from_trailer(&tail(1, b"TWBLK002")), None);
        assert_eq!(BlockVersion::from_trailer(&tail(3, b"TWBLK003")), None);
        assert_eq!(BlockVersion::from_trailer(b"TWBLK001"), None);
    }
}
