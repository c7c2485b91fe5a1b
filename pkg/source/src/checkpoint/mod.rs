//! Positions that survive a restart.
//!
//! Invariants:
//! * A position covers only lines that are stored.
//! * The times of the lines of a file are on disk before these lines are sent.

mod position;
mod state_file;
mod testing;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

#[cfg(feature = "kubernetes")]
pub(crate) use self::position::PodLabels;
pub(crate) use self::position::{
    FilePosition, Inode, JournalPosition, KnownTimes, Naming, Position, SeenLine, StoredText, TimePosition, TimedRange,
};
use self::state_file::StateFile;
use crate::broker::Receipt;
use crate::{Chunk, Error, Sources, file};

/// Approximate memory of the labels in a position.
const POD_LABELS_BYTES: usize = 768;

type Positions = BTreeMap<Arc<str>, Position>;

/// The change of an input's position by a chunk.
#[derive(Clone, Debug)]
pub struct Progress {
    key: Arc<str>,
    /// The position after the chunk. Its lists hold only the chunk's own lines. `None` removes it.
    position: Option<Position>,
    /// Takes the place of key and position if a broker keeps them.
    receipt: Option<Receipt>,
}

impl From<Receipt> for Progress {
    fn from(receipt: Receipt) -> Self {
        Self { key: Arc::default(), position: None, receipt: Some(receipt) }
    }
}

impl Progress {
    /// The receipt that a broker's source waits for. [`Checkpoints::acknowledge`] leaves it alone.
    pub fn receipt(&self) -> Option<&Receipt> {
        self.receipt.as_ref()
    }

    pub(crate) fn to(key: &Arc<str>, position: Position) -> Option<Self> {
        Some(Self { key: Arc::clone(key), position: Some(position), receipt: None })
    }

    /// A chunk that removes a position, after the lines before it are stored.
    pub(crate) fn removal(key: &Arc<str>) -> Chunk {
        let mut chunk = Chunk::default();
        chunk.progress = Some(Self { key: Arc::clone(key), position: None, receipt: None });
        chunk
    }

    /// Appends changes that are acknowledged together with `earlier`. Only the last change of a
    /// file or the journal matters then.
    pub fn append(earlier: &mut Vec<Self>, later: Vec<Self>) {
        for next in later {
            earlier.retain(|known| known.key != next.key || matches!(known.position, Some(Position::Time(_))));
            earlier.push(next);
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        match &self.position {
            Some(Position::Time(position)) => position.name.len() + position.recent.capacity() * size_of::<SeenLine>(),
            Some(Position::File(position)) => {
                let labels = position.pod.as_ref().map_or(0, |_| POD_LABELS_BYTES);
                position.path.len() + labels + position.sent.capacity() * size_of::<TimedRange>()
            }
            Some(Position::Journal(position)) => position.cursor.len(),
            _ => 0,
        }
    }
}

#[derive(Default)]
struct State {
    positions: Positions,
    changed: BTreeSet<Arc<str>>,
    file: Option<StateFile>,
    /// A state file that another process holds.
    awaited: Option<PathBuf>,
}

/// The extent of a write to the state file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Save {
    /// Appends the changes, unless there are so many that a snapshot is due.
    Changes,
    Snapshot,
}

/// The positions of all inputs. The default keeps them in memory only.
#[derive(Default)]
pub struct Checkpoints(Mutex<State>);

impl Checkpoints {
    /// Locks and reads a state file. Also returns a warning if the file was damaged.
    pub fn open(path: &Path) -> Result<(Self, Option<String>), Error> {
        let (file, positions, warning) = StateFile::open(path)?;
        Ok((Self(Mutex::new(State { positions, file: Some(file), ..State::default() })), warning))
    }

    /// Like [`Self::open`], for a folder with one file per set of sources. An input continues where
    /// the last command with any other set has left it.
    pub fn open_among_others(path: &Path, sources: &Sources) -> Result<(Self, Option<String>), Error> {
        let siblings = state_file::newer_siblings(path);
        let keys = sources.keys();
        let (mut checkpoints, warning) = Self::open(path)?;
        let own = &mut checkpoints.0.get_mut().positions;

        for mut other in siblings {
            other.retain(|key, position| match position {
                Position::File(file) if key.starts_with(file::KEY_PREFIX) => sources.selects(Path::new(&file.path)),
                _ => keys.contains(&**key) || key.rsplit_once('#').is_some_and(|(source, _)| keys.contains(source)),
            });

            // The keys of files are random, so only the path shows that two positions compete.
            let paths: BTreeSet<_> = other.values().filter_map(Position::file_path).collect();
            own.retain(|_, position| position.file_path().is_none_or(|path| !paths.contains(path)));
            own.append(&mut other);
        }

        checkpoints.save(Save::Snapshot)?;
        Ok((checkpoints, warning))
    }

    /// Saves the positions in a file once the process that holds it has ended.
    pub fn take_over_later(&self, path: PathBuf) {
        self.0.lock().awaited = Some(path);
    }

    /// Returns the agent's ID, which is `new` at the first call for a state file.
    pub fn agent_id(&self, new: String) -> Result<String, Error> {
        let state = &mut *self.0.lock();
        let Some(file) = &mut state.file else { return Ok(new) };
        let id = file.agent_id.get_or_insert(new).clone();
        file.rewrite(&state.positions)?;
        Ok(id)
    }

    /// The folder of the state file, which the process can write to.
    #[cfg(feature = "kubernetes")]
    pub(crate) fn folder(&self) -> Option<PathBuf> {
        Some(self.0.lock().file.as_ref()?.path.parent()?.to_owned())
    }

    /// Unlocks the state file. Later changes are not saved.
    pub fn close(&self) {
        self.0.lock().file = None;
    }

    /// Returns true if no source has been started with this state.
    pub fn is_empty(&self) -> bool {
        self.0.lock().positions.is_empty()
    }

    pub(crate) fn get(&self, key: &str) -> Option<Position> {
        self.0.lock().positions.get(key).cloned()
    }

    pub(crate) fn with_prefix(&self, prefix: &str) -> Vec<(Arc<str>, Position)> {
        let state = self.0.lock();
        let found = state.positions.iter().filter(|(key, _)| key.starts_with(prefix));
        found.map(|(key, position)| (Arc::clone(key), position.clone())).collect()
    }

    /// Removes the positions for which `is_outdated` is true.
    pub(crate) fn discard(&self, is_outdated: impl Fn(&str, &Position) -> bool) -> Result<(), Error> {
        self.0.lock().positions.retain(|key, position| !is_outdated(key, position));
        self.save(Save::Snapshot)
    }

    /// Saves the first position of an input.
    pub(crate) fn insert(&self, key: &str, position: Position) {
        let mut state = self.0.lock();
        let key = Arc::from(key);
        state.positions.insert(Arc::clone(&key), position);
        state.append(&BTreeSet::from([key]));
    }

    /// Saves the times of lines that have none of their own. After a crash they get the same times
    /// again, so the server counts them once.
    pub fn before_send<'a>(&self, batch: impl IntoIterator<Item = &'a Progress>) {
        let mut state = self.0.lock();
        let mut keys = BTreeSet::new();
        for Progress { key, position, .. } in batch {
            if let Some(Position::File(saved)) = state.positions.get_mut(key)
                && let Some(Position::File(next)) = position
                && saved.found == next.found
            {
                saved.head = next.head;
                saved.times = next.times;
                for range in &next.sent {
                    if saved.sent.last().is_none_or(|last| range.end > last.end) {
                        saved.sent.push(*range);
                    }
                }
                keys.insert(Arc::clone(key));
            }
        }
        state.append(&keys);
    }

    /// Moves positions past stored lines. Batches must be acknowledged in order.
    pub fn acknowledge<'a>(&self, batch: impl IntoIterator<Item = &'a Progress>) {
        let mut state = self.0.lock();
        for Progress { key, position, .. } in batch.into_iter().filter(|progress| progress.receipt.is_none()) {
            let next = match (state.positions.remove(key), position) {
                // A container's position moves from file to file; `found` tells them apart.
                (Some(Position::File(mut saved)), Some(Position::File(next))) if saved.found == next.found => {
                    saved.sent.retain(|range| range.end > next.offset);
                    let times = if saved.sent.is_empty() { next.times } else { saved.times };
                    Some(Position::File(FilePosition { times, ..next.with_sent(saved.sent) }))
                }
                (Some(Position::Time(mut saved)), Some(Position::Time(next))) => {
                    saved.recent.extend(&next.recent);
                    let mut merged = next.with_recent(saved.recent);
                    merged.trim();
                    Some(Position::Time(merged))
                }
                (_, next) => next.clone(),
            };

            if let Some(next) = next {
                state.positions.insert(Arc::clone(key), next);
            }
            state.changed.insert(Arc::clone(key));
        }
    }

    /// Writes the changed positions.
    pub(crate) fn save(&self, extent: Save) -> Result<(), Error> {
        let state = &mut *self.0.lock();
        if let Some(Ok((file, ..))) = state.awaited.as_deref().map(StateFile::open) {
            state.awaited = None;
            return state.file.insert(file).rewrite(&state.positions);
        }

        let changed = std::mem::take(&mut state.changed);
        state.append(&changed);
        match &mut state.file {
            Some(file) if extent == Save::Snapshot || file.needs_rewrite() => file.rewrite(&state.positions),
            _ => Ok(()),
        }
    }
}

impl State {
    fn append(&mut self, keys: &BTreeSet<Arc<str>>) {
        if let Some(file) = &mut self.file {
            file.append(keys.iter().map(|key| (&**key, self.positions.get(key))));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Version 1 must stay readable.
    const VERSION_1: &str = r#"{"tailwater_state":1,"records":3}
["docker",{"source":{"since":5}}]
["docker#1f",{"time":{"name":"api","first":0,"latest":9,"from":7,"recent":[[9,42]],"run":null,"ended":false}}]
["journal#cursor",{"journal":{"cursor":"s=1","time":9,"count":1,"first":2}}]
["file#1",{"file":{"path":"/a.log","inode":[1,2,3],"head":[4,5],"found":6,"first":0,"offset":4,"mark":7,"ended":false,"sent":[{"start":4,"end":8,"time":9,"ends_entry":true}]}}]
["docker",null]
"#;

    fn open(text: &str) -> (Vec<String>, Option<String>, usize) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state");
        std::fs::write(&path, text).unwrap();

        let (checkpoints, warning) = Checkpoints::open(&path).unwrap();
        assert!(matches!(Checkpoints::open(&path), Err(Error::StateInUse(_))));
        let keys = checkpoints.with_prefix("").iter().map(|(key, _)| key.to_string()).collect();
        (keys, warning, std::fs::read_dir(folder.path()).unwrap().count())
    }

    #[test]
    fn later_records_win_and_a_torn_append_is_ignored() {
        let (keys, warning, _) = open(&format!("{VERSION_1}[\"file#1\",{{\"fi"));
        assert_eq!((keys, warning), (["docker#1f", "file#1", "journal#cursor"].map(String::from).to_vec(), None));
    }

    #[test]
    fn intact_records_of_a_damaged_snapshot_are_used() {
        let (keys, warning, _) = open(&VERSION_1.replace("\"latest\":9", "\0\0"));
        assert_eq!(keys, ["file#1", "journal#cursor"]);
        assert!(warning.unwrap().contains("inputs whose positions are lost"));
    }

    #[test]
    fn damaged_and_unknown_files_are_kept_aside() {
        for text in [&VERSION_1[..50], "positions: {}", &VERSION_1.replace("state\":1", "state\":2")] {
            let (keys, warning, files) = open(text);
            assert!(keys.is_empty() && warning.is_some(), "{text}");
            assert_eq!(files, 3, "the state, its lock and the copy");
        }
    }
}
