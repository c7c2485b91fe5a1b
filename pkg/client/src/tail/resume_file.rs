//! The file of `--resume-file`: a token that resumes the tail after the last printed frame.
//!
//! Invariants:
//! * A token is written only after the lines before it have been printed and flushed.
//! * The token is written to a temporary file that is then renamed, so a crash leaves the old token
//!   or the new one.
//! * Writes are at least [`WRITE_INTERVAL`] apart, except for the last one.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tailwater_private::files::{Durability, Replacement};

use crate::Error;

const WRITE_INTERVAL: Duration = Duration::from_millis(100);

/// Largest file that is read. Tokens are shorter.
const MAX_FILE_BYTES: u64 = 64 << 10;

/// Writer of the resume file. Does nothing without a path.
#[derive(Debug, Default)]
pub(crate) struct ResumeFile {
    path: Option<PathBuf>,
    last_write: Option<Instant>,
    changed: bool,
}

impl ResumeFile {
    /// Opens the file and returns the token in it. A missing file has no token.
    ///
    /// # Errors
    /// The file cannot be read or is too large.
    pub(crate) fn open(path: Option<PathBuf>) -> Result<(Self, Option<String>), Error> {
        let Some(existing) = &path else { return Ok((Self::default(), None)) };
        let file_error = |reason: String| Error::Failed(format!("--resume-file {}: {reason}", existing.display()));

        let token = match std::fs::metadata(existing) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => None,
            Ok(file) if file.len() > MAX_FILE_BYTES => {
                return Err(file_error("this is not a resume file: it is too large".to_owned()));
            }
            _ => Some(std::fs::read_to_string(existing).map_err(|e| file_error(e.to_string()))?),
        };

        let token = token.map(|text| text.trim().to_owned()).filter(|text| !text.is_empty());
        Ok((Self { path, ..Self::default() }, token))
    }

    /// Notes that there is a new token to write.
    pub(crate) fn mark_changed(&mut self) {
        self.changed = self.path.is_some();
    }

    /// Time of the next write. `None` if the token has not changed.
    pub(crate) fn next_write(&self) -> Option<Instant> {
        if !self.changed {
            return None;
        }

        match self.last_write {
            Some(last_write) => Some(last_write + WRITE_INTERVAL),
            None => Some(Instant::now()),
        }
    }

    /// Writes the token if it has changed. The output must have been flushed.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(crate) fn write(&mut self, token: Option<&str>) -> Result<(), Error> {
        if self.changed
            && let Some(path) = &self.path
            && let Some(token) = token
        {
            replace(path, token).map_err(|e| Error::Failed(format!("--resume-file {}: {e}", path.display())))?;
            self.changed = false;
            self.last_write = Some(Instant::now());
        }
        Ok(())
    }
}

fn replace(path: &Path, token: &str) -> io::Result<()> {
    let temporary = path.with_added_extension("new");
    Replacement::new(path, Durability::Whole).with_temporary(temporary).write(format!("{token}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resume_file_holds_the_last_token() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.pos");
        let (mut file, token) = ResumeFile::open(Some(path.clone())).unwrap();
        assert_eq!((token, file.next_write()), (None, None));
        file.write(Some("unchanged")).unwrap();
        assert!(!path.exists());
        file.mark_changed();
        assert!(file.next_write().is_some_and(|at| at <= Instant::now()));
        file.write(Some("one")).unwrap();
        file.mark_changed();
        assert!(file.next_write().is_some_and(|at| at > Instant::now() - WRITE_INTERVAL), "not at once again");
        file.write(Some("two")).unwrap();
        assert_eq!(ResumeFile::open(Some(path.clone())).unwrap().1.as_deref(), Some("two"));
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
        std::fs::write(&path, " \n").unwrap();
        assert_eq!(ResumeFile::open(Some(path)).unwrap().1, None);
        assert!(ResumeFile::open(Some(folder.path().to_owned())).is_err());
    }
}
