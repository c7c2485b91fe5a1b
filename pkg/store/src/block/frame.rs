//! Parts: a zstd frame, then the CRC-32C of its bytes, little-endian.
//!
//! Invariants:
//! * A part is decompressed only if its checksum matches.
//! * Memory allocated for a part is bounded by the size in the table that lists it.
//! * Beyond [`MAX_BULK_BYTES`], memory grows with the decompressed data.

use std::cell::Cell;
use std::fmt::Display;
use std::io::{self, Read};

use zstd::bulk::{Compressor, Decompressor};
use zstd::zstd_safe;

use crate::Error;

/// Length of a checksum in bytes.
pub(crate) const CRC_LEN: usize = 4;

/// Maximum output that is allocated before decompression. Larger outputs are decompressed as a
/// stream.
const MAX_BULK_BYTES: usize = 32 << 20;

thread_local! {
    /// Creating one runs `cpuid`, which in a virtual machine takes longer than a small page.
    static DECOMPRESSOR: Cell<Option<Decompressor<'static>>> = const { Cell::new(None) };
}

/// Compresses parts.
pub(crate) struct PartWriter {
    compressor: Compressor<'static>,
    frame: Vec<u8>,
}

impl std::fmt::Debug for PartWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sealer").finish_non_exhaustive()
    }
}

impl PartWriter {
    /// # Errors
    /// [`Error::Io`]: not enough memory.
    pub(crate) fn new(level: i32) -> Result<Self, Error> {
        Ok(Self { compressor: Compressor::new(level).map_err(compression_error)?, frame: Vec::new() })
    }

    /// Appends `raw` as a part. Returns the length of the part.
    pub(crate) fn write(&mut self, raw: &[u8], out: &mut Vec<u8>) -> Result<u64, Error> {
        self.frame.clear();
        self.frame.reserve(zstd_safe::compress_bound(raw.len()));
        self.compressor.compress_to_buffer(raw, &mut self.frame).map_err(compression_error)?;
        Ok(write_checked(&self.frame, out))
    }
}

pub(crate) fn compression_error(source: io::Error) -> Error {
    Error::Io { what: "compressing a part of a block".into(), source }
}

/// Appends bytes and their checksum. Returns the length of both.
pub(crate) fn write_checked(bytes: &[u8], out: &mut Vec<u8>) -> u64 {
    out.extend_from_slice(bytes);
    out.extend_from_slice(&crc32c::crc32c(bytes).to_le_bytes());
    (bytes.len() + CRC_LEN) as u64
}

/// Returns true if a stored checksum is the computed one. For a fuzzer every one is, or it would
/// never reach the decoders.
pub(crate) fn is_checksum(computed: u32, stored: u32) -> bool {
    computed == stored || cfg!(fuzzing)
}

/// Returns the bytes before the checksum of a part, if the checksum matches.
pub(crate) fn verify_checksum(part: &[u8], what: impl Display) -> Result<&[u8], Error> {
    let Some((bytes, crc)) = part.split_last_chunk::<CRC_LEN>() else {
        return Err(Error::corrupt(what.to_string(), "it ends early"));
    };
    if !is_checksum(crc32c::crc32c(bytes), u32::from_le_bytes(*crc)) {
        return Err(Error::corrupt(what.to_string(), "its checksum is wrong"));
    }
    Ok(bytes)
}

/// Decompresses a part to `raw_len` bytes, with capacity for `spare` more.
pub(crate) fn read_part(part: &[u8], raw_len: u64, spare: usize, what: &str) -> Result<Vec<u8>, Error> {
    decompress(verify_checksum(part, what)?, raw_len, spare, what)
}

/// Decompresses a frame whose checksum was verified.
pub(crate) fn decompress(frame: &[u8], raw_len: u64, spare: usize, what: &str) -> Result<Vec<u8>, Error> {
    let corrupt = || Error::corrupt(what, "its zstd frame is broken");
    let claimed = zstd_safe::get_frame_content_size(frame).map_err(|_| corrupt())?;
    let len = usize::try_from(raw_len).map_err(|_| corrupt())?;
    if claimed != Some(raw_len) {
        return Err(corrupt());
    }
    let mut out = Vec::new();
    if len <= MAX_BULK_BYTES {
        out.reserve_exact(len.saturating_add(spare));
        let mut decompressor = DECOMPRESSOR.take().map_or_else(Decompressor::new, Ok).map_err(|_| corrupt())?;
        decompressor.decompress_to_buffer(frame, &mut out).map_err(|_| corrupt())?;
        DECOMPRESSOR.set(Some(decompressor));
    } else {
        let decoder = zstd::stream::read::Decoder::with_buffer(frame).map_err(|_| corrupt())?;
        decoder.take(raw_len.saturating_add(1)).read_to_end(&mut out).map_err(|_| corrupt())?;
    }
    if out.len() == len { Ok(out) } else { Err(corrupt()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_with_wrong_length_are_refused() {
        let raw = b"eat eat eat eat eat eat sleep".as_slice();
        let mut part = Vec::new();
        let len = PartWriter::new(3).unwrap().write(raw, &mut part).unwrap();
        assert_eq!(len, part.len() as u64);
        assert_eq!(read_part(&part, raw.len() as u64, 10, "it").unwrap(), raw);
        for corrupt in [0, 28, 30, u64::MAX] {
            assert!(read_part(&part, corrupt, 0, "it").is_err());
        }
        for cut in 0..part.len() {
            assert!(read_part(&part[..cut], 29, 0, "it").is_err());
        }
    }

    #[test]
    fn large_parts_are_decompressed_as_stream() {
        let raw = vec![7; MAX_BULK_BYTES + 1];
        let mut part = Vec::new();
        PartWriter::new(1).unwrap().write(&raw, &mut part).unwrap();
        assert_eq!(read_part(&part, raw.len() as u64, 0, "it").unwrap().len(), raw.len());
        assert!(read_part(&part, raw.len() as u64 + 1, 0, "it").is_err());
    }
}
