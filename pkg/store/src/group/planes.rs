//! Lists of integers as *byte planes*: the lowest byte of all values, then the next byte, and so
//! on.
//!
//! Each plane is compressed alone. Random low bytes then stay as they are and cost no time, and
//! skewed high bytes get a Huffman code. The loops over planes compile to vector instructions.

use std::borrow::Cow;

use smallvec::SmallVec;
use tailwater_model::varint;
use zstd::bulk::Compressor;
use zstd::zstd_safe::{self, CParameter};

use crate::Error;
use crate::block::codec::{DecodeError, Decoder, write_bytes, write_signed};
use crate::block::frame::{self, compression_error};

/// Planes of fewer bytes are stored as they are, because a frame has about this overhead.
const MIN_COMPRESSED_BYTES: usize = 24;

/// A plane is compressed if that saves at least this fraction of it.
const MIN_SAVING_DIVISOR: usize = 16;

/// Shorter matches in a plane are chance, and cost more than the Huffman codes of their bytes.
const MIN_MATCH: u32 = 7;

/// Compresses planes and texts.
pub(super) struct PlaneWriter {
    planes: Compressor<'static>,
    texts: Compressor<'static>,
    plane: Vec<u8>,
    frame: Vec<u8>,
}

impl PlaneWriter {
    /// `level` is the compression level of texts.
    pub(super) fn new(level: i32) -> Result<Self, Error> {
        let mut planes = Compressor::new(1).map_err(compression_error)?;
        planes.set_parameter(CParameter::MinMatch(MIN_MATCH)).map_err(compression_error)?;
        let texts = Compressor::new(level).map_err(compression_error)?;
        Ok(Self { planes, texts, plane: Vec::new(), frame: Vec::new() })
    }

    /// Appends a list of integers. Its length is not stored.
    pub(super) fn integers<T: Copy + Ord + Into<i64>>(&mut self, values: &[T], out: &mut Vec<u8>) -> Result<(), Error> {
        let min = values.iter().copied().min().map_or(0, Into::into);
        let max = values.iter().copied().max().map_or(0, Into::into);
        let width = (u64::BITS - max.abs_diff(min).leading_zeros()).div_ceil(8);
        write_signed(out, min);
        out.push(width as u8);

        let mut plane = std::mem::take(&mut self.plane);
        for shift in (0..width).map(|number| number * 8) {
            plane.clear();
            plane.extend(values.iter().map(|value| (Into::<i64>::into(*value).wrapping_sub(min) >> shift) as u8));
            self.plane(&plane, out)?;
        }
        self.plane = plane;
        Ok(())
    }

    /// Appends one plane. Its length is not stored.
    pub(super) fn plane(&mut self, plane: &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
        write_smaller(&mut self.planes, plane, &mut self.frame, out)
    }

    /// Appends a text with its length.
    pub(super) fn text(&mut self, text: &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
        varint::write(out, text.len() as u64);
        write_smaller(&mut self.texts, text, &mut self.frame, out)
    }
}

/// Appends bytes, compressed if that pays. Readers see from the stored length which it is.
fn write_smaller(
    compressor: &mut Compressor<'_>,
    raw: &[u8],
    frame: &mut Vec<u8>,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    if raw.len() >= MIN_COMPRESSED_BYTES {
        frame.clear();
        frame.reserve(zstd_safe::compress_bound(raw.len()));
        compressor.compress_to_buffer(raw, frame).map_err(compression_error)?;
        if frame.len() < raw.len() - raw.len() / MIN_SAVING_DIVISOR {
            write_bytes(out, frame);
            return Ok(());
        }
    }
    write_bytes(out, raw);
    Ok(())
}

/// Decodes a plane of `len` bytes.
pub(super) fn read_plane<'a>(input: &mut Decoder<'a>, len: usize) -> Result<Cow<'a, [u8]>, DecodeError> {
    let stored_len = input.count()?;
    let stored = input.slice(stored_len)?;
    if stored_len == len {
        return Ok(Cow::Borrowed(stored));
    }
    let plane = frame::decompress(stored, len as u64, 0, "").map_err(|_| DecodeError("its zstd frame is broken"))?;
    Ok(Cow::Owned(plane))
}

/// Decodes a text of at most `max_len` bytes.
pub(super) fn read_text(input: &mut Decoder<'_>, max_len: u64) -> Result<Vec<u8>, DecodeError> {
    let len = input.varint_u32()?;
    if u64::from(len) > max_len {
        return Err(DecodeError("a text is too long"));
    }
    Ok(read_plane(input, len as usize)?.into_owned())
}

/// Integer type that planes are decoded to.
pub(super) trait Integer: Copy + TryFrom<i64> {
    /// Adds bits that are shifted left by `shift`, wrapping.
    fn add_bits(self, bits: u64, shift: u32) -> Self;
}

macro_rules! integer {
    ($($type:ty),*) => {$(
        impl Integer for $type {
            #[inline]
            fn add_bits(self, bits: u64, shift: u32) -> Self {
                self.wrapping_add((bits as Self).wrapping_shl(shift))
            }
        }
    )*};
}
integer!(u8, u16, u32, i64);

/// Decodes a list of `len` integers.
pub(super) fn read_integers<T: Integer>(input: &mut Decoder<'_>, len: usize) -> Result<Vec<T>, DecodeError> {
    let too_large = DecodeError("a number is too large");
    let min = T::try_from(input.signed_varint()?).map_err(|_| too_large)?;
    let width = input.byte()?;
    if usize::from(width) > size_of::<T>() {
        return Err(too_large);
    }

    let planes: SmallVec<_, 8> = (0..width).map(|_| read_plane(input, len)).collect::<Result<_, _>>()?;

    // Most lists have at most three planes, which are joined in one pass.
    let value = |bits: u32| min.add_bits(bits.into(), 0);
    let mut values: Vec<T> = match &planes[..] {
        [] => vec![min; len],
        [a] => a.iter().map(|a| value((*a).into())).collect(),
        [a, b] => a.iter().zip(b.iter()).map(|(a, b)| value(u32::from(*a) | u32::from(*b) << 8)).collect(),
        [a, b, c, ..] => {
            let bytes = a.iter().zip(b.iter()).zip(c.iter());
            bytes.map(|((a, b), c)| value(u32::from(*a) | u32::from(*b) << 8 | u32::from(*c) << 16)).collect()
        }
    };
    for (plane, number) in planes.iter().zip(0..).skip(3) {
        for (value, byte) in values.iter_mut().zip(plane.iter()) {
            *value = value.add_bits((*byte).into(), 8 * number);
        }
    }
    Ok(values)
}

/// Decodes a list of `len` integers that are all below `end`.
pub(super) fn read_indexes<T>(input: &mut Decoder<'_>, len: usize, end: usize) -> Result<Vec<T>, DecodeError>
where
    T: Integer + Ord + Into<u64>,
{
    let values: Vec<T> = read_integers(input, len)?;
    let largest = values.iter().copied().max();
    if largest.is_some_and(|largest| largest.into() >= end as u64) {
        return Err(DecodeError("it refers to something that does not exist"));
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn encoded(values: &[i64]) -> Vec<u8> {
        let mut out = Vec::new();
        PlaneWriter::new(1).unwrap().integers(values, &mut out).unwrap();
        out
    }

    #[test]
    fn equal_and_skewed_integers_take_little_space() {
        assert_eq!(encoded(&[7; 1000]).len(), 2);
        let skewed: Vec<i64> = (0..1000).map(|n| if n % 97 == 0 { 500 } else { 200 }).collect();
        // Huffman codes take at least one bit per value in each of the two planes.
        assert!(encoded(&skewed).len() < 2 * 1000 / 8 + 50, "{}", encoded(&skewed).len());
    }

    proptest! {
        #[test]
        fn integers_round_trip(values in prop::collection::vec(prop_oneof![any::<i64>(), -3..300_i64], 0..100)) {
            let bytes = encoded(&values);
            let mut input = Decoder::new(&bytes);
            prop_assert_eq!(read_integers::<i64>(&mut input, values.len()), Ok(values));
            prop_assert_eq!(input.finish(), Ok(()));
        }
    }
}
