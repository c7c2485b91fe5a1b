//! Data that is not where the configuration wants it. The first release ignored Loki's storage
//! settings and variables, and wrote to the locations that result without them.
//!
//! Invariants:
//! * A location that holds data stays in use until the data is moved.
//! * A log alone does not keep the blocks at their earlier location. A server whose blocks are
//!   where Loki's settings say may have its log in the same folder as the first release. Only that
//!   release has created the folder of blocks beside it.

use std::fmt;
use std::path::{Path, PathBuf};

use tailwater_ingester::ReplicaStore;

use super::Config;

/// The data at the locations of a configuration.
#[derive(Clone, Copy, Default)]
pub(super) struct StoredData {
    log: bool,
    replicas: bool,
    /// The folder of blocks has blocks, or belongs to the log.
    store: bool,
    /// The store is not a folder, so its content is unknown.
    remote_store: bool,
}

impl StoredData {
    pub(super) fn find(config: &Config) -> Self {
        if !config.ingester.wal.enabled {
            return Self::default();
        }

        let log = has_file(&config.wal_dir(), 0, "wal");
        let folder = config.storage_folder();
        Self {
            log,
            replicas: has_file(&ReplicaStore::folder(&config.data_dir), 1, "wal"),
            remote_store: folder.is_none(),
            store: folder.is_some_and(|folder| (log && folder.join(".lock").exists()) || has_file(&folder, 2, "blk")),
        }
    }

    /// Returns true if a server has run with exactly these locations.
    pub(super) fn is_complete(self) -> bool {
        self.store || (self.log && self.remote_store)
    }

    /// `wanted` with those locations of `earlier` that hold data. `None` if that changes nothing.
    pub(super) fn locations_to_keep(self, earlier: &Config, wanted: &Config) -> Option<Config> {
        let mut kept = wanted.clone();
        if self.store {
            copy_locations(earlier, &mut kept);
        } else if self.replicas || (self.log && !is_same_folder(&earlier.wal_dir(), &wanted.wal_dir())) {
            kept.storage.url = wanted.storage_url();
            kept.data_dir.clone_from(&earlier.data_dir);
            kept.ingester.wal.dir.clone_from(&earlier.ingester.wal.dir);
        }

        let relocation = Relocation { current: Box::new(kept), wanted: Box::new(wanted.clone()) };
        (relocation.blocks().is_some() || !relocation.logs().is_empty()).then_some(*relocation.current)
    }
}

/// Returns true if there is a file with this extension, `depth` folders below `folder`.
fn has_file(folder: &Path, depth: usize, extension: &str) -> bool {
    std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()).any(|path| match depth {
        0 => path.extension().is_some_and(|found| found == extension),
        _ => has_file(&path, depth - 1, extension),
    })
}

fn is_same_folder(a: &Path, b: &Path) -> bool {
    use std::os::unix::fs::MetadataExt as _;
    // Links and bind mounts give one folder several names.
    let identity = |path: &Path| path.metadata().ok().map(|meta| (meta.dev(), meta.ino()));
    a == b || identity(a).is_some_and(|a| Some(a) == identity(b))
}

pub(super) fn copy_locations(from: &Config, to: &mut Config) {
    to.data_dir.clone_from(&from.data_dir);
    to.ingester.wal.dir.clone_from(&from.ingester.wal.dir);
    to.storage.clone_from(&from.storage);
}

/// Makes `config` use the locations of `kept`.
pub(super) fn keep(kept: &Config, config: &mut Config) -> Relocation {
    let wanted = Box::new(config.clone());
    copy_locations(kept, config);
    Relocation { current: Box::new(config.clone()), wanted }
}

/// The difference between the locations in use and those that the configuration names.
#[derive(Clone, Debug)]
pub struct Relocation {
    /// The configuration with the locations that hold the data.
    pub current: Box<Config>,
    /// The configuration as it is written.
    pub wanted: Box<Config>,
}

impl Relocation {
    /// The folder of blocks, if they belong elsewhere.
    #[must_use]
    pub fn blocks(&self) -> Option<PathBuf> {
        let wanted = self.wanted.storage_folder();
        self.current.storage_folder().filter(|from| !wanted.is_some_and(|to| is_same_folder(from, &to)))
    }

    /// The folders of logs that belong elsewhere, with their destinations. The own log is last.
    #[must_use]
    pub fn logs(&self) -> Vec<(PathBuf, PathBuf)> {
        let folders = |config: &Config| [ReplicaStore::folder(&config.data_dir), config.wal_dir()];
        let moves = folders(&self.current).into_iter().zip(folders(&self.wanted));
        moves.filter(|(from, to)| from.exists() && !is_same_folder(from, to)).collect()
    }
}

impl fmt::Display for Relocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let places = |c: &Config| format!("the WAL in {} and the blocks in {}", c.wal_dir().display(), c.storage_url());
        write!(
            f,
            "existing data stays in use: {}; the configuration wants {}",
            places(&self.current),
            places(&self.wanted)
        )
    }
}
