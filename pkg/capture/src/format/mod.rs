//! The files of a capture (docs/formats/capture.md).

pub(crate) mod entry;
pub(crate) mod index;
pub(crate) mod metadata;
pub(crate) mod names;
pub(crate) mod parse;
pub(crate) mod time;

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use tailwater_private::files::{Durability, Replacement};

/// Begins the names of files that are being written. Readers and copies ignore them.
pub(crate) const TEMPORARY_PREFIX: &str = ".tmp-";

/// Reads at most `max` bytes of a text file.
pub(crate) fn read_text(path: &Path, max: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    open_regular(path)?.take(max).read_to_end(&mut bytes)?;
    Ok(decode_text(&bytes))
}

/// Decodes UTF-8 or, with a byte order mark, UTF-16.
pub(crate) fn decode_text(bytes: &[u8]) -> String {
    let utf16 = |units: &[u8], unit: fn([u8; 2]) -> u16| {
        char::decode_utf16(units.as_chunks().0.iter().copied().map(unit)).map(|c| c.unwrap_or('\u{fffd}')).collect()
    };

    match bytes {
        [0xff, 0xfe, units @ ..] => utf16(units, u16::from_le_bytes),
        [0xfe, 0xff, units @ ..] => utf16(units, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, text @ ..] | text => String::from_utf8_lossy(text).into_owned(),
    }
}

/// Opens a file for reading. A named pipe would block for ever.
pub(crate) fn open_regular(path: &Path) -> io::Result<File> {
    if path.metadata()?.is_file() { File::open(path) } else { Err(io::Error::other("not a regular file")) }
}

/// The folder that contains `path`.
pub(crate) fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Creates a file in `folder` that is removed unless it gets a name.
pub(crate) fn temporary_file(folder: &Path, mode: u32) -> io::Result<tempfile::NamedTempFile> {
    tempfile::Builder::new()
        .prefix(TEMPORARY_PREFIX)
        .permissions(std::fs::Permissions::from_mode(mode))
        .tempfile_in(folder)
}

/// Replaces a file of a capture. Several commands may do so at once, so the temporary name is new.
pub(crate) fn replace_file(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let temporary = parent(path).join(format!("{TEMPORARY_PREFIX}{:016x}", fastrand::u64(..)));
    Replacement::new(path, Durability::Whole).with_temporary(temporary).with_mode(mode).write(content)
}
