//! Decompression of request bodies.
//!
//! Invariants:
//! * No output or allocation exceeds [`BodyLimits::max_decompressed`]. A length stated in the body
//!   is checked before memory is allocated for it.
//! * Bytes after the end of a compressed stream are treated as Loki treats them.

use std::borrow::Cow;
use std::io::Read;

use crate::Error;

/// Size limits of a request body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BodyLimits {
    /// Most bytes as received (Loki: `max_recv_msg_size`).
    pub max_body: usize,
    /// Most bytes after decompression (Loki: `max_decompressed_size`).
    pub max_decompressed: usize,
}

/// Loki's defaults. A server with little memory needs a lower `max_decompressed`.
impl Default for BodyLimits {
    fn default() -> Self {
        Self { max_body: 100 << 20, max_decompressed: 5000 << 20 }
    }
}

impl BodyLimits {
    /// Checks the size of a body as received.
    ///
    /// # Errors
    /// [`Error::TooLarge`] above [`BodyLimits::max_body`].
    pub fn check_body(&self, size: usize) -> Result<(), Error> {
        if size > self.max_body {
            let text = format!("message size too large than max ({size} vs {})", self.max_body);
            return Err(Error::TooLarge(text.into()));
        }
        Ok(())
    }

    fn check_decompressed(&self, size: u64) -> Result<(), Error> {
        if size > self.max_decompressed as u64 {
            let text = format!("decompressed message size too large than max ({size} vs {})", self.max_decompressed);
            return Err(Error::TooLarge(text.into()));
        }
        Ok(())
    }
}

/// A value of `Content-Encoding` or `grpc-encoding`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// No compression.
    Identity,
    /// Snappy's block format or its framed format.
    Snappy,
    /// gzip.
    Gzip,
    /// Deflate, raw or in zlib's envelope.
    Deflate,
    /// Zstandard.
    Zstd,
    /// LZ4's frame format.
    Lz4,
}

impl Encoding {
    /// Parses a name in any letter case. `None` if it is unknown.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        const NAMES: [(&str, Encoding); 10] = [
            ("", Encoding::Identity),
            ("identity", Encoding::Identity),
            ("snappy", Encoding::Snappy),
            ("x-snappy-framed", Encoding::Snappy),
            ("gzip", Encoding::Gzip),
            ("x-gzip", Encoding::Gzip),
            ("deflate", Encoding::Deflate),
            ("zlib", Encoding::Deflate),
            ("zstd", Encoding::Zstd),
            ("lz4", Encoding::Lz4),
        ];
        NAMES.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name.trim())).map(|(_, encoding)| encoding)
    }

    /// Decompresses a body.
    ///
    /// # Errors
    /// [`Error::Malformed`] for corrupt input, [`Error::TooLarge`] above the limits or 4 GiB.
    pub fn decode<'a>(self, body: &'a [u8], limits: &BodyLimits) -> Result<Cow<'a, [u8]>, Error> {
        limits.check_body(body.len())?;
        let body: Cow<'_, [u8]> = match self {
            Self::Identity => body.into(),
            Self::Snappy if body.starts_with(SNAPPY_FRAME_MAGIC) => {
                read_limited(snap::read::FrameDecoder::new(body), body.len(), limits, "snappy: corrupt input")?.into()
            }
            Self::Snappy => snappy(body, limits)?.into(),
            Self::Gzip => gzip(body, limits)?.into(),
            Self::Deflate => deflate(body, limits)?.into(),
            Self::Zstd => zstd(body, limits)?.into(),
            Self::Lz4 => lz4(body, limits)?.into(),
        };
        // Decoders address a body with 32 bits.
        BodyLimits { max_body: u32::MAX as usize, ..*limits }.check_body(body.len())?;
        Ok(body)
    }
}

const SNAPPY_FRAME_MAGIC: &[u8] = b"\xff\x06\0\0sNaPpY";

/// Upper bound of the decompressed size of a body, from its `Content-Encoding` and first bytes
/// alone. At most [`BodyLimits::max_decompressed`], unless the body itself is longer. Bodies
/// without an encoding may be in snappy's format.
#[must_use]
pub fn max_decompressed_size(encoding: &str, body: &[u8], limits: &BodyLimits) -> usize {
    let max = match Encoding::parse(encoding) {
        Some(Encoding::Gzip | Encoding::Deflate) => body.len().saturating_mul(MAX_DEFLATE_RATIO),
        Some(Encoding::Zstd) => limits.max_decompressed,
        Some(Encoding::Snappy) if body.starts_with(SNAPPY_FRAME_MAGIC) => body.len().saturating_mul(MAX_SNAPPY_RATIO),
        Some(Encoding::Lz4) => body.len().saturating_mul(MAX_LZ4_RATIO),
        // Other formats may look like snappy with a stated length, so snappy's ratio bounds that
        // length.
        _ => snap::raw::decompress_len(body).unwrap_or(0).min(body.len().saturating_mul(MAX_SNAPPY_RATIO)),
    };
    max.min(limits.max_decompressed).max(body.len())
}

/// A match of 258 bytes takes at least two bits of input.
const MAX_DEFLATE_RATIO: usize = 1032;

/// Each additional byte of a match length stands for 255 bytes of output.
const MAX_LZ4_RATIO: usize = 255;

/// Decompresses snappy's raw (block) format.
///
/// # Errors
/// [`Error::Malformed`] for corrupt input, [`Error::TooLarge`] for a stated length above the limit.
pub fn snappy(body: &[u8], limits: &BodyLimits) -> Result<Vec<u8>, Error> {
    let corrupt = |_| Error::malformed("snappy: corrupt input");
    let len = snap::raw::decompress_len(body).map_err(corrupt)?;
    // Empty input is not valid snappy: compressed empty data still states its length, 0.
    if body.is_empty() {
        return Err(Error::malformed("snappy: corrupt input"));
    }
    limits.check_decompressed(len as u64)?;
    // A greater length than the input can produce is false, so no memory is allocated for it.
    if len > body.len().saturating_mul(MAX_SNAPPY_RATIO) {
        return Err(Error::malformed("snappy: corrupt input"));
    }
    let mut out = vec![0; len];
    let written = snap::raw::Decoder::new().decompress(body, &mut out).map_err(corrupt)?;
    out.truncate(written);
    Ok(out)
}

/// A copy element takes at least two bytes of input and produces at most 64 bytes. Literals produce
/// less.
const MAX_SNAPPY_RATIO: usize = 64;

/// Decompresses gzip, also with several members.
///
/// # Errors
/// [`Error::Malformed`] for corrupt input, [`Error::TooLarge`] for output above the limit.
pub fn gzip(body: &[u8], limits: &BodyLimits) -> Result<Vec<u8>, Error> {
    let decoder = flate2::read::MultiGzDecoder::new(body);
    if decoder.header().is_none() {
        return Err(Error::malformed(if body.is_empty() { "EOF" } else { "gzip: invalid header" }));
    }
    read_limited(decoder, body.len(), limits, "flate: corrupt input")
}

/// Decompresses deflate in zlib's envelope, as HTTP defines it, or raw, as Loki expects it.
///
/// # Errors
/// [`Error::Malformed`] for corrupt input, [`Error::TooLarge`] for output above the limit.
pub fn deflate(body: &[u8], limits: &BodyLimits) -> Result<Vec<u8>, Error> {
    // As raw deflate, this header would be a stored block with padding that no encoder writes.
    if matches!(*body, [method, flags, ..] if method & 0x8f == 8 && u16::from_be_bytes([method, flags]).is_multiple_of(31))
    {
        return read_limited(flate2::read::ZlibDecoder::new(body), body.len(), limits, "zlib: corrupt input");
    }
    read_limited(flate2::read::DeflateDecoder::new(body), body.len(), limits, "flate: corrupt input")
}

/// Decompresses Zstandard, one frame or several.
///
/// # Errors
/// [`Error::Malformed`] for corrupt input, [`Error::TooLarge`] for output above the limit.
pub fn zstd(body: &[u8], limits: &BodyLimits) -> Result<Vec<u8>, Error> {
    const CORRUPT: &str = "zstd: corrupt input";
    /// A frame names the window that its decoder reserves. 128 MiB is that of the highest level.
    const MAX_WINDOW_LOG: u32 = 27;

    if body.is_empty() {
        return Ok(Vec::new());
    }

    let mut decoder = zstd::Decoder::with_buffer(body).map_err(|_| Error::malformed(CORRUPT))?;
    decoder.window_log_max(MAX_WINDOW_LOG).map_err(|_| Error::malformed(CORRUPT))?;
    read_limited(decoder, body.len(), limits, CORRUPT).map_err(|error| match error {
        Error::TooLarge(_) => error,
        _ => Error::malformed(CORRUPT),
    })
}

/// Decompresses LZ4's frame format.
///
/// # Errors
/// [`Error::Malformed`] for corrupt input, [`Error::TooLarge`] for output above the limit.
pub fn lz4(body: &[u8], limits: &BodyLimits) -> Result<Vec<u8>, Error> {
    let out = read_limited(lz4_flex::frame::FrameDecoder::new(body), body.len(), limits, "lz4: corrupt input")?;
    // The decoder accepts some truncated input. A complete frame ends with a block of length 0 and,
    // if bit 2 of the flags is set, a checksum of four bytes.
    let checksum = if body.get(4).is_some_and(|flags| flags & 4 != 0) { 4 } else { 0 };
    let end = body.len().saturating_sub(checksum);
    if !body[..end].ends_with(&[0; 4]) {
        return Err(Error::malformed("unexpected EOF"));
    }
    Ok(out)
}

/// Reads `decoder` to its end, but at most one byte beyond the limit.
fn read_limited(
    decoder: impl Read,
    compressed: usize,
    limits: &BodyLimits,
    corrupt: &'static str,
) -> Result<Vec<u8>, Error> {
    let max = limits.max_decompressed as u64;
    let capacity = compressed.saturating_mul(4).min(limits.max_decompressed);
    let mut out = Vec::with_capacity(capacity);
    if let Err(e) = decoder.take(max.saturating_add(1)).read_to_end(&mut out) {
        return Err(Error::malformed(match e.kind() {
            _ if out.is_empty() => "EOF",
            std::io::ErrorKind::UnexpectedEof => "unexpected EOF",
            _ => corrupt,
        }));
    }
    limits.check_decompressed(out.len() as u64)?;
    Ok(out)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;
    use crate::ErrorKind;

    const LIMITS: BodyLimits = BodyLimits { max_body: 1 << 20, max_decompressed: 1 << 20 };

    fn gz(body: &[u8]) -> Vec<u8> {
        let mut out = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
        out.write_all(body).unwrap();
        out.finish().unwrap()
    }

    fn raw_deflate(body: &[u8]) -> Vec<u8> {
        let mut out = flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::best());
        out.write_all(body).unwrap();
        out.finish().unwrap()
    }

    fn zst(body: &[u8]) -> Vec<u8> {
        ::zstd::encode_all(body, 1).unwrap()
    }

    fn lz(body: &[u8]) -> Vec<u8> {
        let mut out = lz4_flex::frame::FrameEncoder::new(Vec::new());
        out.write_all(body).unwrap();
        out.finish().unwrap()
    }

    fn snap(body: &[u8]) -> Vec<u8> {
        snap::raw::Encoder::new().compress_vec(body).unwrap()
    }

    type Codec = (&'static str, fn(&[u8]) -> Vec<u8>, fn(&[u8], &BodyLimits) -> Result<Vec<u8>, Error>);

    const ALL: [Codec; 5] = [
        ("snappy", snap, snappy),
        ("gzip", gz, gzip),
        ("deflate", raw_deflate, deflate),
        ("zstd", zst, zstd),
        ("lz4", lz, lz4),
    ];

    #[test]
    fn decompression_round_trips_up_to_the_limit() {
        for (name, encode, decode) in ALL {
            for len in [0, 1, 1000, LIMITS.max_decompressed] {
                let body: Vec<u8> = (0..len).map(|i| ((i * i) >> 5) as u8).collect();
                assert_eq!(decode(&encode(&body), &LIMITS).unwrap(), body, "{name} {len}");
            }
        }
    }

    #[test]
    fn decompression_bombs_are_rejected() {
        let zeros = vec![0; 8 << 20];
        for (name, encode, decode) in ALL {
            let bomb = encode(&zeros);
            let error = decode(&bomb, &LIMITS).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::TooLarge, "{name}");
            let text = error.to_string();
            assert!(
                text.starts_with("request body too large: decompressed message size too large than max ("),
                "{text}"
            );
            assert!(text.ends_with(" vs 1048576)"), "{text}");
        }
        let frames: Vec<u8> = [zst(&zeros[..600 << 10]), zst(&zeros[..600 << 10])].concat();
        assert_eq!(zstd(&frames, &LIMITS).unwrap_err().kind(), ErrorKind::TooLarge);
    }

    #[test]
    fn decompressed_size_is_bounded_before_decompression() {
        let wide = BodyLimits { max_body: usize::MAX, max_decompressed: usize::MAX };
        for (name, encode, _) in ALL {
            let bomb = encode(&vec![0; 8 << 20]);
            let size = max_decompressed_size(name, &bomb, &wide);
            assert!(size >= 8 << 20, "{name} {size}");
            assert_eq!(max_decompressed_size(name, &bomb, &LIMITS), LIMITS.max_decompressed.max(bomb.len()), "{name}");
        }
        assert_eq!(max_decompressed_size("", br#"{"streams":[]}"#, &LIMITS), 123);
        assert_eq!(max_decompressed_size("", &snap(&[7; 1000]), &LIMITS), 1000);
        assert_eq!(max_decompressed_size("", &[0xff; 20], &LIMITS), 20);
    }

    #[test]
    fn snappy_length_beyond_its_ratio_is_rejected() {
        // Nine bytes that state a length of 4 GiB - 1.
        let body = [&[0xff, 0xff, 0xff, 0xff, 0x0f][..], b"abcd"].concat();
        let wide = BodyLimits { max_body: usize::MAX, max_decompressed: usize::MAX };
        assert_eq!(snappy(&body, &wide).unwrap_err().to_string(), "snappy: corrupt input");
        assert_eq!(snappy(&body, &LIMITS).unwrap_err().kind(), ErrorKind::TooLarge);
    }

    #[test]
    fn corrupt_input_is_a_bad_request() {
        for (name, encode, decode) in ALL {
            let whole =
                encode(&(1..9000u32).flat_map(|i| i.wrapping_mul(0x0101_0101).to_le_bytes()).collect::<Vec<_>>());
            for cut in [1, 5, whole.len() / 2, whole.len() - 1] {
                let error = decode(&whole[..cut], &LIMITS).expect_err(name);
                assert_eq!(error.kind(), ErrorKind::BadRequest, "{name} {cut}: {error}");
            }
            assert!(decode(b"\xffgarbage\xff\xff", &LIMITS).is_err(), "{name}");
        }
        assert_eq!(gzip(b"{}", &LIMITS).unwrap_err().to_string(), "gzip: invalid header");
    }

    #[test]
    fn bodies_above_the_limit_are_rejected() {
        assert!(LIMITS.check_body(1 << 20).is_ok());
        let text = LIMITS.check_body((1 << 20) + 1).unwrap_err().to_string();
        assert_eq!(text, "request body too large: message size too large than max (1048577 vs 1048576)");
    }
}
