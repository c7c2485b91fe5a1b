//! Unpacks gzip, zstd and bzip2, which are recognised by their first bytes.
//!
//! Invariant: input that ends early or fails its checksum gives an error, never a normal end.

use std::fs::{File, Metadata};
use std::io::{self, BufRead, BufReader, Cursor, Read, Seek as _};
use std::sync::atomic::{AtomicU64, Ordering};

use flate2::bufread::GzDecoder;
use tailwater_model::Timestamp;

use crate::file::identity::modified;
use crate::lines::Windows1252Evidence;
use crate::pipe::READ_BYTES;

/// A format of compressed files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Packing {
    /// One or several members of gzip.
    Gzip,
    /// Frames of Zstandard.
    Zstd,
    /// One or several streams of bzip2.
    Bzip2,
    /// A format that is recognised but not unpacked, with a command that unpacks it.
    Other(&'static str),
}

/// The first bytes of each format. `?` stands for any byte.
const SIGNATURES: [(&[u8], Packing); 8] = [
    (b"\x1f\x8b", Packing::Gzip),
    (b"\x28\xb5\x2f\xfd", Packing::Zstd),
    // A skippable frame, with which parallel compressors begin.
    (b"\x50\x2a\x4d\x18", Packing::Zstd),
    (b"BZh?1AY&SY", Packing::Bzip2),
    (b"BZh?\x17\x72\x45\x38\x50\x90", Packing::Bzip2),
    (b"\xfd7zXZ", Packing::Other("xzcat")),
    (b"\x04\x22\x4d\x18", Packing::Other("lz4cat")),
    (b"PK\x03\x04", Packing::Other("unzip -p")),
];

fn agrees(start: &[u8], signature: &[u8]) -> bool {
    start.iter().zip(signature).all(|(byte, wanted)| byte == wanted || *wanted == b'?')
}

impl Packing {
    /// The format of an input with this beginning. `None` if it is not compressed.
    pub fn of(start: &[u8]) -> Option<Self> {
        let found = SIGNATURES.iter().find(|(signature, _)| start.len() >= signature.len() && agrees(start, signature));
        found.map(|(_, packing)| *packing)
    }

    /// Returns true if [`unpack`] reads the format.
    pub fn is_supported(self) -> bool {
        !matches!(self, Self::Other(_))
    }
}

/// The content of an input, which may be compressed.
pub struct Unpacked<'a> {
    /// `None` if the input is not compressed.
    pub packing: Option<Packing>,
    content: Box<dyn Read + 'a>,
}

/// Reads an input as far as it takes to know its format, which is never beyond a short line.
///
/// # Errors
/// The input cannot be read, or has a format that is not supported.
pub fn unpack<'a>(mut input: impl Read + 'a) -> io::Result<Unpacked<'a>> {
    let mut start = Vec::new();
    let mut buffer = vec![0; READ_BYTES];
    let mut has_ended = false;
    while !has_ended && SIGNATURES.iter().any(|(known, _)| start.len() < known.len() && agrees(&start, known)) {
        match input.read(&mut buffer) {
            Ok(0) => has_ended = true,
            Ok(length) => start.extend_from_slice(&buffer[..length]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }

    // A terminal reports its end only once.
    let rest = input.take(if has_ended { 0 } else { u64::MAX });
    let packing = Packing::of(&start);
    let input = BufReader::with_capacity(READ_BYTES, Cursor::new(start).chain(rest));
    let content: Box<dyn Read> = match packing {
        None => Box::new(input),
        Some(Packing::Gzip) => Box::new(GzipMembers(Some(GzDecoder::new(input)))),
        Some(Packing::Zstd) => Box::new(zstd::Decoder::with_buffer(input)?),
        Some(Packing::Bzip2) => Box::new(bzip2::bufread::MultiBzDecoder::new(input)),
        Some(Packing::Other(command)) => {
            let text = format!("is compressed, but not with gzip, zstd or bzip2; unpack it with {command}");
            return Err(io::Error::new(io::ErrorKind::Unsupported, text));
        }
    };
    Ok(Unpacked { packing, content })
}

impl Read for Unpacked<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.content.read(buffer).map_err(|error| match error.kind() {
            _ if self.packing.is_none() || error.raw_os_error().is_some() => error,
            kind @ io::ErrorKind::UnexpectedEof => {
                io::Error::new(kind, "the compressed data is truncated, so its last lines are missing")
            }
            _ => io::Error::new(io::ErrorKind::InvalidData, format!("the compressed data is corrupt ({error})")),
        })
    }
}

/// The members of a gzip file. Zeros may follow each, as tapes and some archivers pad them.
struct GzipMembers<R>(Option<GzDecoder<R>>);

impl<R: BufRead> Read for GzipMembers<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.0 {
            let length = member.read(buffer)?;
            if length > 0 || buffer.is_empty() {
                return Ok(length);
            }

            let input = member.get_mut();
            while input.fill_buf()?.first() == Some(&0) {
                input.consume(1);
            }
            let has_more = !input.fill_buf()?.is_empty();
            let ended = self.0.take();
            if has_more {
                self.0 = ended.map(|member| GzDecoder::new(member.into_inner()));
            }
        }
        Ok(0)
    }
}

/// An input that counts its bytes for a display of progress.
pub struct Counted<'a, R> {
    input: R,
    bytes: &'a AtomicU64,
}

impl<'a, R> Counted<'a, R> {
    /// Adds the length of each read to `bytes`.
    pub fn new(input: R, bytes: &'a AtomicU64) -> Self {
        Self { input, bytes }
    }
}

impl<R: Read> Read for Counted<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(buffer)?;
        self.bytes.fetch_add(length as u64, Ordering::Relaxed);
        Ok(length)
    }
}

/// The time of a file's last write; see [`plausible_last_write`].
pub fn last_write(metadata: &Metadata) -> Timestamp {
    plausible_last_write(modified(metadata))
}

/// Replaces a time of a last write that is ahead or unset by the present.
pub fn plausible_last_write(time: Timestamp) -> Timestamp {
    /// Archives that are built reproducibly have times near 1970 or 1980.
    const YEAR_1981: i64 = 347_155_200_000_000_000;

    match time.0 {
        ..YEAR_1981 => Timestamp::now(),
        time => Timestamp(time).min(Timestamp::now()),
    }
}

/// Returns true if content with this beginning is a tar archive.
pub fn is_tar(start: &[u8]) -> bool {
    matches!(start.get(257..263), Some(b"ustar\0" | b"ustar ")) && start[..257].contains(&0)
}

/// Reads a file ahead, and returns to its position. Returns true if its text is Windows-1252.
///
/// Damage shows only at a checksum, after its garbage. So a compressed file is checked here, before
/// any line is used. The lines of a truncated one are intact, and its reader meets the error.
///
/// # Errors
/// The file cannot be read, is damaged, or is an archive of several files.
pub fn examine(mut file: &File) -> io::Result<bool> {
    let position = file.stream_position()?;
    let mut content = unpack(file)?;
    let mut evidence = Windows1252Evidence::default();
    let mut chunk = Vec::new();
    let mut is_first = true;

    while content.packing.is_some() || !evidence.is_refuted() {
        chunk.clear();
        let read = content.by_ref().take(READ_BYTES as u64).read_to_end(&mut chunk);
        if std::mem::take(&mut is_first) && is_tar(&chunk) {
            let text = "is a tar archive; extract its files, or give it to tailwater open or tailwater push";
            return Err(io::Error::new(io::ErrorKind::Unsupported, text));
        }

        evidence.add(&chunk);
        match read {
            Ok(0) => break,
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => break,
            Err(error) => return Err(error),
        }
    }

    file.seek(io::SeekFrom::Start(position))?;
    Ok(evidence.holds())
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn packed(text: &[u8]) -> [Vec<u8>; 3] {
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(text).unwrap();
        let mut bzip2 = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
        bzip2.write_all(text).unwrap();
        [gzip.finish().unwrap(), zstd::encode_all(text, 1).unwrap(), bzip2.finish().unwrap()]
    }

    fn content(bytes: &[u8]) -> io::Result<String> {
        // The first read has only a part of the signature.
        io::read_to_string(unpack(bytes[..1].chain(&bytes[1..]))?)
    }

    #[test]
    fn all_members_of_each_format_are_unpacked() {
        for (first, second) in packed(b"a\n").iter().zip(packed(b"b\n")) {
            assert_eq!(content(&[&first[..], &second].concat()).unwrap(), "a\nb\n");
        }

        let [gzip, ..] = packed(b"a\n");
        assert_eq!(content(&[&gzip[..], &[0; 512]].concat()).unwrap(), "a\n");
        assert_eq!(content(b"BZh is text\n").unwrap(), "BZh is text\n");
    }

    #[test]
    fn every_truncation_is_an_error() {
        for bytes in packed(b"some lines\nof text\n") {
            for length in 10..bytes.len() {
                assert!(content(&bytes[..length]).is_err(), "{:?} at {length}", Packing::of(&bytes));
            }
        }
    }

    #[test]
    fn damage_is_found_before_lines_are_used() {
        let [mut gzip, ..] = packed(b"some lines\nof text\n");
        let checksum = gzip.len() - 8;
        gzip[checksum] ^= 1;
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&gzip).unwrap();
        file.rewind().unwrap();

        assert!(examine(&file).unwrap_err().to_string().contains("corrupt"));
    }
}
