//! The encoding of an input: the user's choice, and its detection.

use std::io::{self, Read};

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

use super::UnsupportedEncodingError;

/// Number of bytes that [`of_start`] examines.
pub(super) const START_BYTES: usize = 4;

/// Value of `--encoding`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EncodingChoice {
    /// UTF-8, unless the first bytes show UTF-16.
    Auto,
    /// Every byte but `\n` belongs to a line.
    Raw,
    /// This encoding, unless a byte-order mark names another.
    Named(&'static Encoding),
}

impl EncodingChoice {
    /// Parses `auto`, `raw` or the name of an encoding.
    pub fn parse(text: &str) -> Result<Self, String> {
        let label = text.to_ascii_lowercase();
        let compact = label.replace(['-', '_'], "").replace("utf16", "utf-16");
        match label.as_str() {
            "auto" => Ok(Self::Auto),
            "raw" => Ok(Self::Raw),
            _ => [label, compact]
                .iter()
                .find_map(|label| Encoding::for_label_no_replacement(label.as_bytes()))
                .map(Self::Named)
                .ok_or_else(|| {
                    "write auto, raw, or an encoding such as utf-8, utf-16le, windows-1252, shift_jis".to_owned()
                }),
        }
    }
}

/// Returns true if fewer than [`START_BYTES`] are a complete line, which must not wait for more.
pub(super) fn is_short_line(start: &[u8]) -> bool {
    start.contains(&b'\n') && !start.iter().any(|byte| matches!(byte, 0 | 0xfe | 0xff))
}

/// The encoding of an input with this beginning, and the length of its byte-order mark.
pub(crate) fn of_start(
    start: &[u8],
    choice: EncodingChoice,
) -> Result<(&'static Encoding, usize), UnsupportedEncodingError> {
    let unmarked = match (start, choice) {
        ([0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..], _) => return Err(UnsupportedEncodingError),
        (_, EncodingChoice::Named(encoding)) => encoding,
        ([b' '..=b'~', 0, b' '..=b'~', 0, ..], _) => UTF_16LE,
        ([0, b' '..=b'~', 0, b' '..=b'~', ..], _) => UTF_16BE,
        _ => UTF_8,
    };
    Ok(Encoding::for_bom(start).unwrap_or((unmarked, 0)))
}

/// Evidence that an input is Windows-1252: it has invalid UTF-8, no valid character of several
/// bytes, and no control characters. Only a complete input allows this conclusion.
#[derive(Default)]
pub struct Windows1252Evidence {
    has_high_bytes: bool,
    is_refuted: bool,
    /// The last bytes, the newest in the lowest bits.
    recent: u32,
}

impl Windows1252Evidence {
    /// Reads an input as far as it matters.
    pub fn of(mut input: impl Read) -> io::Result<Self> {
        let mut evidence = Self::default();
        let mut chunk = Vec::new();
        while !evidence.is_refuted && input.by_ref().take(64 << 10).read_to_end(&mut chunk)? > 0 {
            evidence.add(&chunk);
            chunk.clear();
        }
        Ok(evidence)
    }

    /// Examines the next bytes.
    pub fn add(&mut self, bytes: &[u8]) {
        // Without branches, so that the usual case is vectorised.
        let is_plain = |byte: u8| (byte.wrapping_sub(b' ') < 95) | (byte == b'\t') | (byte == b'\n') | (byte == b'\r');
        if let Some(last) = bytes.last_chunk()
            && bytes.iter().fold(true, |all, byte| all & is_plain(*byte))
        {
            self.recent = u32::from_be_bytes(*last);
            return;
        }

        self.is_refuted = self.is_refuted || bytes.iter().any(|byte| self.refutes(*byte));
    }

    fn refutes(&mut self, byte: u8) -> bool {
        self.recent = self.recent << 8 | u32::from(byte);
        match byte {
            b' '..=b'~' | b'\t' | b'\n' | b'\r' => false,
            ..=0x7f | 0x81 | 0x8d | 0x8f | 0x90 | 0x9d => true,
            _ => {
                self.has_high_bytes = true;
                let is_utf16_mark = matches!(self.recent, 0xfffe | 0xfeff);
                is_utf16_mark || (0..3).any(|from| std::str::from_utf8(&self.recent.to_be_bytes()[from..]).is_ok())
            }
        }
    }

    pub(crate) fn is_refuted(&self) -> bool {
        self.is_refuted
    }

    /// Returns true if the input is Windows-1252, provided that it ends here.
    pub fn holds(&self) -> bool {
        self.has_high_bytes && !self.is_refuted
    }
}
