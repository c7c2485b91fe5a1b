//! Reader for the protobuf wire format that copies nothing.
//!
//! Invariants: a reader never leaves its message. Groups nest at most [`MAX_DEPTH`] deep. Errors
//! have the texts of Go's generated decoders.

use crate::Error;

/// Deepest nesting of messages and groups.
pub(crate) const MAX_DEPTH: u32 = 100;

/// Wire type of an integer in base 128.
pub(crate) const VARINT: u32 = 0;
/// Wire type of eight bytes.
pub(crate) const FIXED64: u32 = 1;
/// Wire type of length-delimited fields: bytes, strings and messages.
pub(crate) const BYTES: u32 = 2;
const GROUP_START: u32 = 3;
const GROUP_END: u32 = 4;
/// Wire type of four bytes.
pub(crate) const FIXED32: u32 = 5;

/// A position in the body. `buf` is the body up to the end of the current message.
#[derive(Clone, Copy)]
pub(crate) struct ProtobufReader<'a> {
    buf: &'a [u8],
    pos: usize,
}

impl<'a> ProtobufReader<'a> {
    /// A reader at the beginning of a message.
    pub(crate) fn new(buf: &'a [u8]) -> Self {
        Self { buf, pos: 0 }
    }

    /// Returns true if the end of the message is reached.
    #[inline]
    pub(crate) fn is_at_end(&self) -> bool {
        self.pos >= self.buf.len()
    }

    /// Reads an integer.
    #[inline(always)]
    pub(crate) fn read_varint(&mut self) -> Result<u64, Error> {
        match self.buf.get(self.pos) {
            Some(&byte) if byte < 0x80 => {
                self.pos += 1;
                Ok(u64::from(byte))
            }
            // The length of most entries.
            Some(&low) if let Some(&high @ ..0x80) = self.buf.get(self.pos + 1) => {
                self.pos += 2;
                Ok(u64::from(low & 0x7f) | u64::from(high) << 7)
            }
            _ => self.read_long_varint(),
        }
    }

    fn read_long_varint(&mut self) -> Result<u64, Error> {
        let mut value = 0;
        for shift in (0..70).step_by(7) {
            let byte = *self.buf.get(self.pos).ok_or_else(unexpected_eof)?;
            self.pos += 1;
            if shift == 63 && byte > 1 {
                break;
            }
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(Error::malformed("proto: integer overflow"))
    }

    /// Reads the number and the wire type of the next field. `message` is the name for errors.
    #[inline(always)]
    pub(crate) fn read_key(&mut self, message: &'static str) -> Result<(u32, u32), Error> {
        let key = self.read_varint()?;
        let (tag, wire) = (key >> 3, key as u32 & 7);
        // Invalid are field 0, field numbers of more than 29 bits, the end of a group outside of
        // one, and unknown wire types.
        if tag == 0 || key > u64::from(u32::MAX) || wire == GROUP_END || wire > FIXED32 {
            return Err(bad_key(message, tag, wire));
        }
        Ok((tag as u32, wire))
    }

    /// Reads a length-delimited field. Returns its offset in the body and its length.
    #[inline(always)]
    pub(crate) fn read_bytes(&mut self) -> Result<(u32, u32), Error> {
        let len = self.read_varint()?;
        if len > (self.buf.len() - self.pos) as u64 {
            return Err(past_end(len));
        }
        let start = self.pos;
        self.pos += len as usize;
        Ok((start as u32, len as u32))
    }

    /// Reads a message. Returns a reader for its fields.
    #[inline(always)]
    pub(crate) fn read_message(&mut self) -> Result<ProtobufReader<'a>, Error> {
        let (start, _) = self.read_bytes()?;
        Ok(ProtobufReader { buf: &self.buf[..self.pos], pos: start as usize })
    }

    /// Reads a field of `N` bytes.
    pub(crate) fn read_fixed<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let bytes = *self.remaining().first_chunk().ok_or_else(unexpected_eof)?;
        self.pos += N;
        Ok(bytes)
    }

    /// Offset of the message's end in the body.
    #[inline]
    pub(crate) fn end(&self) -> usize {
        self.buf.len()
    }

    /// The rest of the message.
    #[inline]
    pub(crate) fn remaining(&self) -> &'a [u8] {
        self.buf.get(self.pos..).unwrap_or_default()
    }

    /// Skips the value of an unknown field.
    #[cold]
    pub(crate) fn skip(&mut self, tag: u32, wire: u32, depth: u32) -> Result<(), Error> {
        if depth == 0 {
            return Err(Error::malformed("proto: recursion limit reached"));
        }
        match wire {
            VARINT => self.read_varint().map(drop),
            FIXED64 => self.read_fixed::<8>().map(drop),
            FIXED32 => self.read_fixed::<4>().map(drop),
            BYTES => self.read_bytes().map(drop),
            GROUP_START => loop {
                let key = self.read_varint()?;
                let (inner, wire) = (key >> 3, key as u32 & 7);
                if inner == 0 || key > u64::from(u32::MAX) || wire > FIXED32 {
                    return Err(bad_key("group", inner, wire));
                }
                if wire == GROUP_END {
                    return if inner == u64::from(tag) { Ok(()) } else { Err(bad_key("group", inner, wire)) };
                }
                self.skip(inner as u32, wire, depth - 1)?;
            },
            _ => Err(bad_key("", u64::from(tag), wire)),
        }
    }
}

/// Decodes an integer of at most five bytes without a branch per byte. Returns it and its length;
/// `None` for a longer one, or if fewer than eight bytes are left.
#[inline(always)]
pub(crate) fn short_varint(bytes: &[u8]) -> Option<(u64, usize)> {
    let word = u64::from_le_bytes(*bytes.first_chunk()?);
    let ends = !word & 0x80_8080_8080;
    let word = word & (ends ^ ends.checked_sub(1)?);
    let value = (0..5).fold(0, |value, byte| value | (word >> byte) & (0x7f << (7 * byte)));
    Some((value, ends.trailing_zeros() as usize / 8 + 1))
}

#[cold]
fn unexpected_eof() -> Error {
    Error::malformed("unexpected EOF")
}

#[cold]
fn past_end(len: u64) -> Error {
    if i64::try_from(len).is_err() {
        Error::malformed("proto: negative length found during unmarshaling")
    } else {
        unexpected_eof()
    }
}

#[cold]
pub(crate) fn wrong_wire_type(wire: u32, field: &'static str) -> Error {
    Error::malformed(format!("proto: wrong wireType = {wire} for field {field}"))
}

#[cold]
fn bad_key(message: &'static str, tag: u64, wire: u32) -> Error {
    Error::malformed(match wire {
        _ if wire > FIXED32 => format!("proto: illegal wireType {wire}"),
        GROUP_END => format!("proto: {message}: wiretype end group for non-group"),
        _ => format!("proto: {message}: illegal tag {tag} (wire type {wire})"),
    })
}
