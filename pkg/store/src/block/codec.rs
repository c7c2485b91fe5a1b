//! Encoding of integers and texts in a block, and decoding that does not trust its input.

use tailwater_model::varint::{self, VarintError};

use crate::Error;

/// Reason why bytes cannot be decoded. The caller names the part of the block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DecodeError(pub(crate) &'static str);

impl DecodeError {
    /// Converts the reason to an error that names the corrupt part.
    pub(crate) fn in_part(self, part: &str) -> Error {
        Error::corrupt(part, self.0)
    }
}

const TRUNCATED: DecodeError = DecodeError("it ends early");
const TRAILING_BYTES: DecodeError = DecodeError("bytes are left over");
const OVERFLOW: DecodeError = DecodeError("a number is too large");

/// Appends a zigzag-encoded integer.
pub(crate) fn write_signed(out: &mut Vec<u8>, value: i64) {
    varint::write(out, varint::zigzag(value));
}

/// Appends the length of `bytes`, then `bytes`.
pub(crate) fn write_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    varint::write(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Input that has not been decoded yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Decoder<'a>(&'a [u8]);

impl<'a> Decoder<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// Number of bytes not decoded yet.
    pub(crate) fn remaining(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn varint(&mut self) -> Result<u64, DecodeError> {
        // Most lines have 128 bytes or more. Without this case, reading a column of their lengths
        // takes 70 % longer.
        if let [low @ 0x80..=0xff, high @ 0..0x80, rest @ ..] = self.0 {
            self.0 = rest;
            return Ok(u64::from(low & 0x7f) | u64::from(*high) << 7);
        }
        varint::read(&mut self.0).map_err(|error| match error {
            VarintError::Truncated => TRUNCATED,
            VarintError::Overflow => OVERFLOW,
        })
    }

    /// Decodes a zigzag-encoded integer.
    pub(crate) fn signed_varint(&mut self) -> Result<i64, DecodeError> {
        self.varint().map(varint::unzigzag)
    }

    pub(crate) fn varint_u32(&mut self) -> Result<u32, DecodeError> {
        u32::try_from(self.varint()?).map_err(|_| OVERFLOW)
    }

    /// Decodes the number of items that follow, each of at least one byte. The count never exceeds
    /// the remaining bytes, so a table of this size can be allocated.
    pub(crate) fn count(&mut self) -> Result<usize, DecodeError> {
        let count = usize::try_from(self.varint()?).map_err(|_| OVERFLOW)?;
        if count > self.0.len() { Err(TRUNCATED) } else { Ok(count) }
    }

    pub(crate) fn byte(&mut self) -> Result<u8, DecodeError> {
        self.array().map(|[byte]| byte)
    }

    pub(crate) fn slice(&mut self, len: usize) -> Result<&'a [u8], DecodeError> {
        let (slice, rest) = self.0.split_at_checked(len).ok_or(TRUNCATED)?;
        self.0 = rest;
        Ok(slice)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let (array, rest) = self.0.split_first_chunk().ok_or(TRUNCATED)?;
        self.0 = rest;
        Ok(*array)
    }

    /// Decodes a length and that many bytes of text.
    pub(crate) fn text(&mut self) -> Result<&'a str, DecodeError> {
        let len = self.count()?;
        text(self.slice(len)?)
    }

    /// Refuses remaining bytes.
    pub(crate) fn finish(self) -> Result<(), DecodeError> {
        if self.0.is_empty() { Ok(()) } else { Err(TRAILING_BYTES) }
    }
}

pub(crate) fn text(bytes: &[u8]) -> Result<&str, DecodeError> {
    std::str::from_utf8(bytes).map_err(|_| DecodeError("a text is not valid UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_round_trip_and_truncation_is_detected() {
        for value in [0, 127, 128, 300, 0x3fff, 0x4000, u64::from(u32::MAX), u64::MAX] {
            let mut out = Vec::new();
            varint::write(&mut out, value);
            let mut input = Decoder::new(&out);
            assert_eq!((input.varint(), input.finish()), (Ok(value), Ok(())));
            for cut in 0..out.len() {
                assert_eq!(Decoder::new(&out[..cut]).varint(), Err(TRUNCATED));
            }
        }
    }

    #[test]
    fn integers_out_of_range_are_refused() {
        assert_eq!(Decoder::new(&[0xff; 11]).varint(), Err(OVERFLOW));
        assert_eq!(Decoder::new(&[0x80, 0x80, 0x80, 0x80, 0x10]).varint_u32(), Err(OVERFLOW));
        assert_eq!(Decoder::new(&[5, 1, 2, 3, 4]).count(), Err(TRUNCATED));
    }
}
