//! The seal of a manifest or partition: a checksum, and the mark that the day lacks blocks.
//!
//! Earlier releases refuse a manifest with a further field, but take any ULID as its `change`. The
//! seal is therefore the lower half of that ID. The upper half stays random.

use bytes::Bytes;
use ulid::{ULID_LEN, Ulid};

use super::manifest::DocumentError;

/// Bits 32 to 63 of the ID. An ID of an earlier release has one of them once in two billion times.
const WHOLE_TAG: u32 = u32::from_be_bytes(*b"TWok");
const INCOMPLETE_TAG: u32 = u32::from_be_bytes(*b"TWin");

/// The text before the ID. No earlier value of the object can contain quotes.
const BEFORE_ID: &[u8] = b"\"change\":\"";

/// The state of an object for which its writer vouches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Seal {
    /// The object does not exist, or no audit has verified it since an earlier release wrote it.
    #[default]
    Absent,
    /// The object is as it was written.
    Whole,
    /// It is as it was written, but an audit has found that it contradicts the day's blocks.
    Incomplete,
}

impl Seal {
    /// Replaces the ID in an object's compact JSON by a sealed one.
    pub(super) fn apply(self, mut json: Vec<u8>, change: Ulid) -> Bytes {
        let tag = match self {
            Self::Absent => return json.into(),
            Self::Whole => WHOLE_TAG,
            Self::Incomplete => INCOMPLETE_TAG,
        };
        if let Some((start, checksum)) = id_start(&json).zip(checksum(&json)) {
            let sealed = Ulid(change.0 << 64 | u128::from(tag) << 32 | u128::from(checksum));
            json[start..start + ULID_LEN].copy_from_slice(sealed.to_string().as_bytes());
        }
        json.into()
    }

    /// Verifies an object with this ID. `print` writes its content anew, so that an object which an
    /// editor has only indented stays valid.
    pub(super) fn verify(json: &[u8], change: Ulid, print: impl FnOnce() -> Bytes) -> Result<Self, DocumentError> {
        let seal = match (change.0 >> 32) as u32 {
            WHOLE_TAG => Self::Whole,
            INCOMPLETE_TAG => Self::Incomplete,
            _ => return Ok(Self::Absent),
        };

        let expected = Some(change.0 as u32);
        if checksum(json) == expected || checksum(&print()) == expected {
            return Ok(seal);
        }
        Err(DocumentError::Damaged("its checksum is wrong (`tailwater storage repair` writes it anew)".to_owned()))
    }
}

fn id_start(json: &[u8]) -> Option<usize> {
    Some(memchr::memmem::find(json, BEFORE_ID)? + BEFORE_ID.len())
}

/// Returns the CRC-32C of all bytes but those of the ID.
fn checksum(json: &[u8]) -> Option<u32> {
    let (before, rest) = json.split_at_checked(id_start(json)?)?;
    Some(crc32c::crc32c_append(crc32c::crc32c(before), rest.get(ULID_LEN..)?))
}
