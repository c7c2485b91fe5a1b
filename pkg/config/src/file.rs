//! Reading of a configuration file, in the encodings in which editors and shells save text.

use std::io::Read;
use std::path::Path;

use encoding_rs::{Encoding, UTF_16BE, UTF_16LE, WINDOWS_1252};

/// The largest configuration file, in bytes.
const MAX_FILE_BYTES: u64 = 16 << 20;

/// The text of a file.
#[derive(Debug, PartialEq)]
pub(super) struct FileText {
    pub(super) text: String,
    /// Set if the encoding is a guess.
    pub(super) warning: Option<&'static str>,
}

pub(super) fn read(path: &Path) -> Result<FileText, String> {
    decode(&read_bytes(path, MAX_FILE_BYTES)?)
}

/// Reads a file of at most `max` bytes.
pub fn read_bytes(path: &Path, max: u64) -> Result<Vec<u8>, String> {
    let unreadable = |e: std::io::Error| format!("cannot be read: {e}");
    // The size in the metadata is not reliable: a device reports none and may never end.
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path).map_err(unreadable)?;
    let size = file.take(max + 1).read_to_end(&mut bytes).map_err(unreadable)? as u64;

    if size > max {
        return Err(format!("is too long; allowed are at most {max} bytes"));
    }
    Ok(bytes)
}

/// Decodes text in UTF-8, UTF-16 or Windows-1252. Errors are those of [`read_text`].
pub fn decode_text(bytes: &[u8]) -> Result<String, String> {
    decode(bytes).map(|file| file.text)
}

/// Reads a text file of at most `max` bytes, in UTF-8, UTF-16 or Windows-1252.
///
/// # Errors
/// The rest of a sentence that begins with the name of the file.
pub fn read_text(path: &Path, max: u64) -> Result<String, String> {
    decode_text(&read_bytes(path, max)?)
}

fn decode(bytes: &[u8]) -> Result<FileText, String> {
    // YAML begins with an ASCII character, so a zero byte reveals UTF-16 without a mark.
    let declared = Encoding::for_bom(bytes).or(match bytes {
        [1..=0x7f, 0, ..] => Some((UTF_16LE, 0)),
        [0, 1..=0x7f, ..] => Some((UTF_16BE, 0)),
        _ => None,
    });

    let mut file = FileText { text: String::new(), warning: None };
    if let Some((encoding, mark)) = declared {
        let text = encoding.decode_without_bom_handling_and_without_replacement(&bytes[mark..]);
        let invalid = || format!("begins as {} but does not continue so; save it as UTF-8", encoding.name());
        file.text = text.ok_or_else(invalid)?.into_owned();
    } else {
        // Line by line, because one comment from another editor must not change the other lines.
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            match std::str::from_utf8(line) {
                Ok(line) => file.text.push_str(line),
                Err(_) => {
                    file.text.push_str(&WINDOWS_1252.decode_without_bom_handling(line).0);
                    file.warning = Some("lines that are not UTF-8 are read as Windows-1252");
                }
            }
        }
    }

    if file.text.contains('\0') {
        return Err("is not text in UTF-8, UTF-16 or Windows-1252; save it as UTF-8".to_owned());
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_decoded_from_common_encodings() {
        let text = "data_dir: /srv/café\r\n";
        for marked in [text.to_owned(), format!("\u{feff}{text}")] {
            let utf16 = |order: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(order).collect();
            for bytes in [marked.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
                assert_eq!(decode(&bytes), Ok(FileText { text: text.to_owned(), warning: None }));
            }
        }

        let mixed = decode(b"# 5 \x80\na: caf\xc3\xa9").unwrap();
        assert_eq!((mixed.text.as_str(), mixed.warning.is_some()), ("# 5 €\na: café", true));
        for binary in [&b"\xff\xfea"[..], b"\xff\xfe\0\0a\0\0\0", b"\x1f\x8b\x08\0"] {
            assert!(decode(binary).unwrap_err().ends_with("save it as UTF-8"));
        }
    }
}
