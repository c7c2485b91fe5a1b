//! The selection of files, for commands that read them once and keep no positions.

use std::io;
use std::path::PathBuf;

use tailwater_os::file::Metadata;

use super::Pattern;
use super::identity::{self, HEAD_BYTES};
use crate::Error;
use crate::lines::{self, EncodingChoice};

/// The files that an argument selects.
pub struct FileListing {
    /// Absolute paths, sorted.
    pub files: Vec<(PathBuf, Metadata)>,
    /// The paths that cannot be examined.
    pub errors: Vec<(PathBuf, io::Error)>,
    /// The links whose target is missing.
    pub broken_links: Vec<PathBuf>,
}

/// Lists the files of a path, a folder or a pattern, as a source does.
///
/// # Errors
/// [`Error::Usage`] for an invalid pattern.
pub fn list_files(text: &str, excludes: &[String]) -> Result<FileListing, Error> {
    let pattern = Pattern::parse(text, excludes).map_err(|what| Error::Usage(format!("{text}: {what}")))?;
    let listing = pattern.list();
    Ok(FileListing { files: listing.files, errors: listing.errors, broken_links: listing.broken_links })
}

/// Returns true if content with this beginning is no text.
pub fn is_binary(start: &[u8], encoding: EncodingChoice) -> bool {
    let head = &start[..start.len().min(HEAD_BYTES)];
    encoding != EncodingChoice::Raw && lines::newline_of(head, encoding).len() == 1 && identity::is_binary(head)
}
