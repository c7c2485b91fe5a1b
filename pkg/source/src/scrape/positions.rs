//! Promtail's positions: their takeover, and our own positions in their form.
//!
//! Invariant: an exported position is never ahead of the acknowledged lines of any job.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};

use tailwater_os::file::Metadata;

use super::job_key;
use crate::checkpoint::{Inode, Position};
use crate::file::identity::inode;
use crate::{Checkpoints, Error};

const CURSOR: &str = "cursor-";
const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// The positions that one job may continue at.
#[derive(Default)]
pub(super) struct Inherited {
    pub(super) files: HashMap<PathBuf, (Inode, u64)>,
    pub(super) cursor: Option<String>,
    pub(super) containers: HashMap<String, i64>,
}

/// The entries of a `positions.yaml` at the start.
#[derive(Default)]
pub struct ForeignPositions {
    /// The files that exist, with their identities.
    files: HashMap<String, (Inode, u64)>,
    /// Cursors by job and seconds by container.
    others: HashMap<String, String>,
}

pub(super) fn inode_at(path: &str) -> Option<Inode> {
    Metadata::at(Path::new(path)).ok().map(|metadata| inode(&metadata))
}

/// The container's ID at the end of a key.
fn container_of(key: &str) -> &str {
    key.rsplit_once('#').map_or(key, |(_, id)| id)
}

/// The time of the entry that a cursor of the journal names.
pub(crate) fn cursor_time(cursor: &str) -> i64 {
    let microseconds = cursor.split(';').find_map(|part| i64::from_str_radix(part.strip_prefix("t=")?, 16).ok());
    microseconds.unwrap_or(0).saturating_mul(1000)
}

impl ForeignPositions {
    /// Takes the entries of the file. Those of files that do not exist are left out, and so are
    /// those of files that were created after `written`, in nanoseconds.
    pub fn new(entries: impl IntoIterator<Item = (String, String)>, written: Option<i64>) -> Self {
        let mut all = Self::default();
        let inode_at = |path: &str| inode_at(path).filter(|inode| written.is_none_or(|time| inode.created <= time));
        for (key, value) in entries {
            if let Some(name) = key.strip_prefix(CURSOR).or(key.strip_prefix("journal-")) {
                all.others.insert(name.to_owned(), value);
            } else if let Some(inode) = inode_at(&key)
                && let Ok(offset) = value.parse()
            {
                all.files.insert(key, (inode, offset));
            }
        }
        all
    }

    /// Removes our positions that Promtail has passed, after it has run in between.
    pub fn overrule(&self, checkpoints: &Checkpoints, jobs: &[&str]) -> Result<(), Error> {
        let cursors: HashMap<_, _> =
            jobs.iter().filter_map(|job| Some((format!("{}#cursor", job_key(job)), self.others.get(*job)?))).collect();
        checkpoints.discard(|key, position| match position {
            Position::File(own) => {
                self.files.get(&own.path).is_some_and(|(inode, offset)| *inode != own.inode || *offset > own.offset)
            }
            Position::Lines { path, lines, .. } => self.files.get(path).is_some_and(|(_, theirs)| theirs > lines),
            Position::Journal(own) => cursors.get(key).is_some_and(|cursor| cursor_time(cursor) > own.time),
            Position::Time(own) => self.second(container_of(key)) > Some(own.latest / NANOS_PER_SECOND),
            Position::Source { .. } => false,
        })
    }

    fn second(&self, container: &str) -> Option<i64> {
        self.others.get(container)?.parse().ok()
    }

    pub(super) fn inherit(&self, job: &str, checkpoints: &Checkpoints) -> Inherited {
        let own = checkpoints.with_prefix(&job_key(job));
        let own_paths: HashSet<_> = own.iter().filter_map(|(_, position)| path_of(position)).collect();
        let files = self.files.iter().filter(|(path, _)| !own_paths.contains(path.as_str()));
        Inherited {
            files: files.map(|(path, position)| (path.into(), *position)).collect(),
            cursor: self.others.get(job).cloned(),
            containers: self.others.keys().filter_map(|id| Some((id.clone(), self.second(id)?))).collect(),
        }
    }

    /// The entries of a `positions.yaml` from which Promtail continues after the acknowledged
    /// lines. Inputs that no job has read keep the entries of the start.
    pub fn export(&self, checkpoints: &Checkpoints, jobs: &[&str]) -> BTreeMap<String, String> {
        let mut numbers = BTreeMap::<String, u64>::new();
        let mut entries = BTreeMap::new();
        let mut lower = |key: String, value: u64| {
            numbers.entry(key).and_modify(|known| *known = value.min(*known)).or_insert(value);
        };

        for job in jobs {
            for (key, position) in checkpoints.with_prefix(&job_key(job)) {
                match position {
                    // The position in a rotated file says nothing about the one that has its name.
                    Position::File(file) if inode_at(&file.path) == Some(file.inode) => lower(file.path, file.offset),
                    Position::Lines { path, inode, lines, .. } if inode_at(&path) == Some(inode) => lower(path, lines),
                    Position::Time(time) if time.latest > 0 => {
                        lower(format!("{CURSOR}{}", container_of(&key)), (time.latest / NANOS_PER_SECOND) as u64);
                    }
                    Position::Journal(journal) => {
                        entries.insert(format!("{CURSOR}{job}"), journal.cursor);
                    }
                    _ => {}
                }
            }
        }

        entries.extend(numbers.into_iter().map(|(key, value)| (key, value.to_string())));
        for (path, (_, offset)) in self.files.iter().filter(|(path, (inode, _))| inode_at(path) == Some(*inode)) {
            entries.entry(path.clone()).or_insert_with(|| offset.to_string());
        }

        for (name, value) in &self.others {
            entries.entry(format!("{CURSOR}{name}")).or_insert_with(|| value.clone());
        }
        entries
    }
}

fn path_of(position: &Position) -> Option<&str> {
    match position {
        Position::File(file) => Some(&file.path),
        Position::Lines { path, .. } => Some(path),
        _ => None,
    }
}
