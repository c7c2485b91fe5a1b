//! Hands out the lines of a live capture piece by piece, for a copy on another machine.
//!
//! Invariant: the pieces from the default cursor on have each line once, or count it as missing.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::Error;
use crate::format::metadata::Metadata;
use crate::format::names;
use crate::read::chunks::Chunks;
use crate::read::{data_files, list_files};

/// A piece ends with the first chunk that reaches this size.
const PIECE_BYTES: usize = 4 << 20;

/// The place after the lines that a reader has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// The stem of a data file.
    file: String,
    /// The uncompressed position in it.
    offset: u64,
    /// The lines before it, deleted ones included.
    lines: u64,
}

/// The lines after a cursor.
#[derive(Debug)]
pub struct Piece {
    /// Lines of a data file. Empty if the reader has all.
    pub text: Vec<u8>,
    /// Lines before them that the disk cap has deleted unread.
    pub missing: u64,
    /// The cursor after them.
    pub next: Cursor,
}

/// The files of a capture at a moment.
pub struct Listing {
    folder: PathBuf,
    /// Names by stem.
    files: BTreeMap<String, String>,
    deleted_lines: u64,
}

impl Listing {
    /// Lists a folder. Its recorder must not write meanwhile, or a rename may hide a file.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn of(folder: &Path) -> Result<Self, Error> {
        let files = data_files(&list_files(folder)?);
        let deleted = Metadata::read(folder)?.deleted;

        let last_deleted = deleted.as_ref().and_then(|deleted| names::stem(&deleted.last_file)).unwrap_or_default();
        let kept = files.iter().filter(|file| file.stem() > last_deleted);
        let files = kept.map(|file| (file.stem().to_owned(), file.name.clone())).collect();
        Ok(Self { folder: folder.to_owned(), files, deleted_lines: deleted.map_or(0, |deleted| deleted.lines) })
    }

    /// Reads the next piece.
    ///
    /// # Errors
    /// A file cannot be read. It may have been deleted since the listing.
    pub fn read(&self, cursor: &Cursor) -> Result<Piece, Error> {
        let missing = self.deleted_lines.saturating_sub(cursor.lines);
        let mut next = Cursor { lines: cursor.lines + missing, ..cursor.clone() };
        let mut text = Vec::new();

        for (stem, name) in self.files.range(cursor.file.clone()..) {
            let offset = if *stem == cursor.file { cursor.offset } else { 0 };
            let mut chunks = Chunks::open(&self.folder, name, offset).map_err(Error::at(&self.folder.join(name)))?;
            while text.len() < PIECE_BYTES
                && let Some(chunk) = chunks.next()
            {
                text.extend_from_slice(&chunk);
            }

            next.file.clone_from(stem);
            next.offset = chunks.position;
            if !text.is_empty() {
                break;
            }
        }

        next.lines += memchr::memchr_iter(b'\n', &text).count() as u64;
        Ok(Piece { text, missing, next })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{PushFormat, PushRequest, Received, Recorder, RecorderOptions};

    #[test]
    fn pieces_have_each_line_once_or_count_it() {
        let folder = tempfile::tempdir().unwrap();
        let options =
            RecorderOptions { max_file: 3000, max_disk: 30_000, compress: true, redaction: Vec::new(), query: None };
        let mut recorder = Recorder::open(folder.path(), options).unwrap();
        let mut random = fastrand::Rng::with_seed(1);
        let mut cursor = Cursor::default();
        let mut expected = 0;
        let mut missing = 0;

        for number in 0..3000 {
            let body = format!(r#"{{"msg":"{number} {:x}"}}"#, random.u128(..));
            let request =
                PushRequest { format: PushFormat::Raw, content_type: None, encoding: None, body: body.as_bytes() };
            recorder.write(&Received::decode(&request, None, crate::PushLimits::LARGEST).unwrap().batch).unwrap();

            // The reader is away while the cap deletes files.
            if (number >= 500 || number % 7 != 0) && number != 2999 {
                continue;
            }

            loop {
                let piece = Listing::of(folder.path()).unwrap().read(&cursor).unwrap();
                cursor = piece.next;
                expected += piece.missing;
                missing += piece.missing;

                for line in str::from_utf8(&piece.text).unwrap().lines() {
                    assert!(line.contains(&format!(r#""msg":"{expected} "#)), "{expected}: {line}");
                    expected += 1;
                }
                if piece.text.is_empty() {
                    break;
                }
            }
        }

        assert_eq!(expected, 3000);
        assert!(missing > 0);
    }
}
