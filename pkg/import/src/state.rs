//! The file with which an import continues (docs/formats/import-state.md).
//!
//! Invariants:
//! * A span is done only after the destination has acknowledged all its lines.
//! * The file only saves time. Without it an import reads more, and stores the same.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tailwater_model::{Digest, Timestamp};

use crate::Progress;
use crate::spans::Spans;

const VERSION: u64 = 1;
/// Further spans are not saved, and so are read again.
const MAX_SPANS: usize = 10_000;

/// The source, destination and selection of an import. It has no credentials.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub(crate) source: String,
    pub(crate) source_tenant: String,
    pub(crate) destination: String,
    pub(crate) destination_tenant: String,
    pub(crate) selector: String,
}

/// The range of a run that has not reached its end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unfinished {
    /// The flags of the range, as the user has written them.
    pub(crate) range: String,
    pub(crate) start: i64,
}

#[derive(Deserialize)]
struct Header {
    tailwater_import: u64,
}

#[derive(Serialize, Deserialize)]
struct Content {
    tailwater_import: u64,
    #[serde(flatten)]
    identity: Identity,
    unfinished: Option<Unfinished>,
    done: Vec<[i64; 2]>,
}

pub(crate) struct State {
    pub(crate) done: Spans,
    pub(crate) unfinished: Option<Unfinished>,
    identity: Identity,
    /// `None` if nothing is saved.
    path: Option<PathBuf>,
    progress: Arc<Progress>,
}

impl State {
    /// Reads the state of an import from a folder. A file that cannot be used causes a warning.
    pub(crate) fn open(folder: Option<&Path>, identity: Identity, progress: Arc<Progress>) -> Self {
        let Identity { source, source_tenant, destination, destination_tenant, selector } = &identity;
        let key = format!("{source}\n{source_tenant}\n{destination}\n{destination_tenant}\n{selector}");
        let path = folder.map(|folder| folder.join(format!("{:.16}.json", Digest::of(key.as_bytes()).hex())));

        let mut state = Self { done: Spans::default(), unfinished: None, identity, path: path.clone(), progress };
        if let Some(path) = path
            && let Err(reason) = state.load(&path)
        {
            state.progress.warn(&format!("{} is not used, so all lines are read again: {reason}", path.display()));
        }
        state
    }

    fn load(&mut self, path: &Path) -> Result<(), String> {
        let bytes = match std::fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            result => result.map_err(|error| error.to_string())?,
        };

        let header: Header = serde_json::from_slice(&bytes).map_err(|error| error.to_string())?;
        if header.tailwater_import > VERSION {
            self.path = None;
            return Err("a newer version wrote it".to_owned());
        }

        let content: Content = serde_json::from_slice(&bytes).map_err(|error| error.to_string())?;
        self.unfinished = content.unfinished;
        for [start, end] in content.done.into_iter().take(MAX_SPANS) {
            self.done.insert(Timestamp(start)..Timestamp(end));
        }
        Ok(())
    }

    pub(crate) fn save(&self) {
        let Some(path) = &self.path else { return };

        let spans = self.done.as_slice().iter().take(MAX_SPANS);
        let content = Content {
            tailwater_import: VERSION,
            identity: self.identity.clone(),
            unfinished: self.unfinished.clone(),
            done: spans.map(|span| [span.start.nanos(), span.end.nanos()]).collect(),
        };
        let bytes = serde_json::to_vec(&content).expect("texts and numbers are valid JSON");

        if let Err(error) = tailwater_private::files::replace_secret(path, &bytes) {
            self.progress.warn(&format!(
                "{} cannot be written, so another run reads all lines again: {error}\n  set XDG_STATE_HOME to use \
                 another directory",
                path.display()
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    /// The state of a selector, and the warnings of opening it.
    fn open(folder: &Path, selector: &str) -> (State, Vec<String>) {
        let warnings = Arc::new(Mutex::new(Vec::new()));
        let printed = Arc::clone(&warnings);
        let progress = Progress::new(move |text| printed.lock().push(text.to_owned()));

        let identity = Identity { selector: selector.to_owned(), ..Identity::default() };
        let state = State::open(Some(folder), identity, Arc::new(progress));
        (state, warnings.lock().clone())
    }

    #[test]
    fn state_belongs_to_one_import() {
        let folder = tempfile::tempdir().unwrap();
        let (mut state, _) = open(folder.path(), "a");
        state.done.insert(Timestamp(1)..Timestamp(i64::MAX));
        state.unfinished = Some(Unfinished { range: "--since 7d".to_owned(), start: 1 });
        state.save();

        let (same, warnings) = open(folder.path(), "a");
        assert_eq!((same.done, same.unfinished, warnings), (state.done, state.unfinished, Vec::new()));
        assert_eq!(open(folder.path(), "b").0.done, Spans::default());
    }

    #[test]
    fn damaged_file_is_replaced_and_a_newer_one_is_kept() {
        let folder = tempfile::tempdir().unwrap();
        let path = open(folder.path(), "a").0.path.unwrap();

        for (content, is_kept) in [(r#"{"tailwater_import":1,"do"#, false), (r#"{"tailwater_import":2}"#, true)] {
            std::fs::write(&path, content).unwrap();
            let (state, warnings) = open(folder.path(), "a");
            state.save();

            assert!(warnings[0].contains("all lines are read again"), "{warnings:?}");
            assert_eq!(std::fs::read_to_string(&path).unwrap() == content, is_kept);
        }
    }
}
