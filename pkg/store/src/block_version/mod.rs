//! The version of the blocks that a process writes, and what the store remembers about it.
//!
//! The server decides on the version from its configuration, the store's [`Marker`] and the members
//! of its cluster. Flushes and the compactor learn the result from a [`WriteVersion`].

mod marker;
mod traces;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

pub use self::marker::{MARKER_PATH, Marker, MarkerFile, MemberRecord, MemberRecords};
pub use self::traces::was_used_before;
use crate::block::BlockVersion;

/// Time for which ingest counts as busy after a flush that was behind. While pushes arrive that
/// fast, the next flush begins sooner.
const BUSY_TIME: Duration = Duration::from_secs(5);

/// The newest version that blocks may be written in at this moment. It can fall as well as rise.
/// Clones share the value, which is version 1 by default.
#[derive(Clone, Debug)]
pub struct WriteVersion(Arc<AtomicU32>);

impl WriteVersion {
    /// Creates a handle with this version.
    #[must_use]
    pub fn new(version: BlockVersion) -> Self {
        Self(Arc::new(AtomicU32::new(version.number())))
    }

    /// Returns the current version.
    #[must_use]
    pub fn get(&self) -> BlockVersion {
        BlockVersion::from_number(self.0.load(Ordering::Relaxed)).unwrap_or(BlockVersion::V1)
    }

    /// Changes the version for all work that begins from now on.
    pub fn set(&self, version: BlockVersion) {
        self.0.store(version.number(), Ordering::Relaxed);
    }
}

impl Default for WriteVersion {
    fn default() -> Self {
        Self::new(BlockVersion::V1)
    }
}

/// Tells the compactor that pushes need the processor. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct IngestLoad {
    /// Time at which a flush was last behind.
    behind_at: Arc<Mutex<Option<Instant>>>,
}

impl IngestLoad {
    /// Records that a flush does not keep up with pushes.
    pub fn report_behind(&self) {
        *self.behind_at.lock() = Some(Instant::now());
    }

    /// Returns true if a flush was behind within the last seconds.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.behind_at.lock().is_some_and(|at| at.elapsed() < BUSY_TIME)
    }
}
