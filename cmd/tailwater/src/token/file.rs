//! Changes of the tokens file.
//!
//! Invariants: a server always finds a whole file, and concurrent commands lose no change.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use tailwater_access::{MAX_TOKENS_FILE_BYTES, TokenList};
use tailwater_private::files::{Durability, Replacement};
use tailwater_terminal::print_status;

use crate::error::Error;

/// The content of a tokens file.
#[derive(Default)]
pub(super) struct TokensFile {
    pub(super) list: TokenList,
    /// A change drops them, so the user is told.
    has_comments: bool,
}

/// The treatment of a file that is missing or empty.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfMissing {
    Create,
    Fail,
}

pub(super) fn read(path: &Path) -> Result<TokensFile, Error> {
    let failed = |what: String| Error::Failed(format!("{} {what}", path.display()));
    let text = tailwater_config::read_text(path, MAX_TOKENS_FILE_BYTES).map_err(failed)?;
    let list = TokenList::parse(&text).map_err(|error| failed(format!("is invalid: {error}")))?;

    let marks_in_names: usize = list.entries().iter().map(|entry| entry.name.matches('#').count()).sum();
    let has_comments = text.matches('#').count() > marks_in_names;
    Ok(TokensFile { list, has_comments })
}

/// Changes the list and replaces the file.
pub(super) fn change<T>(
    path: &Path,
    if_missing: IfMissing,
    change: impl FnOnce(&mut TokenList) -> Result<T, Error>,
) -> Result<T, Error> {
    let unwritable = |error: io::Error| Error::Failed(format!("{} cannot be written: {error}", path.display()));

    // A symbolic link stays one.
    let target = fs::canonicalize(path).or_else(|_| std::path::absolute(path)).map_err(unwritable)?;
    // The folder is locked, because the file is replaced.
    let folder = File::open(target.parent().unwrap_or(&target)).map_err(unwritable)?;
    folder.lock().map_err(unwritable)?;

    let is_new = match fs::metadata(&target) {
        Ok(metadata) => metadata.len() == 0,
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    };
    let mut file = if is_new && if_missing == IfMissing::Create { TokensFile::default() } else { read(path)? };
    let result = change(&mut file.list)?;

    replace(&target, &file.list).map_err(unwritable)?;

    if file.has_comments {
        print_status(&format!("note: the comments of {} are not kept", path.display()));
    }
    Ok(result)
}

fn replace(target: &Path, list: &TokenList) -> io::Result<()> {
    let temporary = target.with_added_extension("new");
    let replacement = Replacement::new(target, Durability::Durable).with_temporary(temporary).with_mode(0o600);

    replacement.write_with(|file| {
        copy_access(target, file)?;
        file.write_all(list.to_yaml().as_bytes())
    })?;
    Ok(())
}

/// Gives a new file the mode and the owner of `old`, so that the server can read it.
fn copy_access(old: &Path, file: &File) -> io::Result<()> {
    if let Ok(old) = fs::metadata(old) {
        let new = file.metadata()?;
        if new.uid() != old.uid() || new.gid() != old.gid() {
            std::os::unix::fs::fchown(file, Some(old.uid()), Some(old.gid()))?;
        }
        file.set_permissions(old.permissions())?;
    } else if let Some(Ok(folder)) = old.parent().map(fs::metadata) {
        // Only root may give a first file to the service that owns the folder.
        let _not_root = std::os::unix::fs::fchown(file, Some(folder.uid()), Some(folder.gid()));
    }
    Ok(())
}
