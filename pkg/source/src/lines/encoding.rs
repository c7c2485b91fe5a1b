//! The encoding of an input: the user's choice, and its detection.

use std::io::{self, Read};

use encoding_rs::{BIG5, EUC_KR, Encoding, GBK, SHIFT_JIS, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_874};

use super::UnsupportedEncodingError;
use super::code_page::CodePage;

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
    /// This code page, for the lines that are not UTF-8.
    CodePage(&'static CodePage),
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
                .or_else(|| Self::of_code_page(text))
                .ok_or_else(|| {
                    "write auto, raw, or an encoding such as utf-8, utf-16le, windows-1252, shift_jis".to_owned()
                }),
        }
    }

    /// Parses a name that ends with the number of a code page of Windows, such as `cp932`.
    fn of_code_page(text: &str) -> Option<Self> {
        let (prefix, number) = text.split_at(text.find(|c: char| c.is_ascii_digit())?);
        let prefix = prefix.trim_end_matches(['-', '_']).to_ascii_lowercase();
        if !["", "cp", "ibm", "ms", "oem", "windows"].contains(&prefix.as_str()) {
            return None;
        }

        let encoding = match number.parse().ok()? {
            866 => encoding_rs::IBM866,
            874 => WINDOWS_874,
            932 => SHIFT_JIS,
            936 => GBK,
            949 => EUC_KR,
            950 => BIG5,
            1250..=1258 => Encoding::for_label(format!("windows-{number}").as_bytes())?,
            65001 => UTF_8,
            number => return CodePage::of(number).map(Self::CodePage),
        };
        Some(Self::Named(encoding))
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
/// bytes, no control characters, and no words that only another code page explains.
#[derive(Default)]
pub struct Windows1252Evidence {
    is_refuted: bool,
    /// The last bytes, the newest in the lowest bits.
    recent: u32,
    /// A bit for each byte from 128 on that has occurred.
    seen: u128,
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
            && self.recent.to_be_bytes()[3].is_ascii()
            && bytes.iter().fold(true, |all, byte| all & is_plain(*byte))
        {
            self.recent = u32::from_be_bytes(*last);
            return;
        }

        self.is_refuted = self.is_refuted || bytes.iter().any(|byte| self.refutes(*byte));
    }

    fn refutes(&mut self, byte: u8) -> bool {
        self.recent = self.recent << 8 | u32::from(byte);
        if is_foreign(self.recent.to_be_bytes()) {
            return true;
        }

        match byte {
            b' '..=b'~' | b'\t' | b'\n' | b'\r' => false,
            ..=0x7f | 0x81 | 0x8d | 0x8f | 0x90 | 0x9d => true,
            _ => {
                self.seen |= 1 << (byte - 128);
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
        let has = |bytes: &[u8]| bytes.iter().any(|byte| self.seen & 1 << (byte - 128) != 0);

        // No western language has these letters together. They are the Czech ř, the Croatian č and
        // ć, and the Hungarian ő and ű of Windows-1250.
        let is_central = (has(b"\xf8") && has(b"\xed\xfd") && !has(b"\xe5\xe6\xf0"))
            || (has(b"\x9a\x9e") && has(b"\xe6\xe8\xf8"))
            || (has(b"\xf5\xfb") && has(b"\xe1") && has(b"\xf6\xfc") && !has(b"\xe7"));
        self.seen != 0 && !self.is_refuted && !is_central
    }
}

/// Returns true if four bytes are no part of a text in Windows-1252.
fn is_foreign(bytes: [u8; 4]) -> bool {
    let is_high_letter = |byte: &u8| *byte >= 0xc0 && !matches!(byte, 0xd7 | 0xf7);
    match bytes {
        // Cyrillic, Greek, Hebrew and the scripts of Asia have whole words outside ASCII.
        [a, b, c, d] if [a, b, c, d].iter().all(is_high_letter) && !(a == b && b == c) => true,
        // These signs, and ì and ù, begin no syllable. In Windows-1250 they are letters.
        [_, _, 0xa3 | 0xa5 | 0xaf | 0xb3 | 0xb9 | 0xba | 0xbc | 0xbe | 0xec | 0xf9, b'a'..=b'z'] => true,
        [_, b'a'..=b'z', 0xbf, b'a'..=b'z'] => true,
        _ => false,
    }
}
