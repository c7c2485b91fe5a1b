//! Changes of a day's blocks, as pure functions on manifests.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tailwater_model::{LogId, Seq};
use ulid::Ulid;

use super::manifest::{text, texts};
use super::{BlockMeta, Manifest, RemovedBlock};

/// A change of the blocks of a tenant's day.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Change {
    /// Blocks to add. Their objects must exist.
    pub add: Vec<BlockMeta>,
    /// Blocks to remove. All of them must be listed.
    #[serde(with = "texts")]
    pub remove: Vec<Ulid>,
    /// Time of removal, in nanoseconds. It is kept in [`Manifest::removed`] until the objects are
    /// deleted.
    pub removed_at: i64,
    /// Removed blocks to forget, because their objects are deleted.
    #[serde(with = "texts")]
    pub purge: Vec<Ulid>,
    /// The `min` of each block in `remove` and `purge`, by which its partition is found. If this is
    /// empty, all partitions are searched and written again.
    pub starts: Vec<i64>,
    /// Advance of `covered` to the last batch in the new blocks.
    pub covered: Option<Advance>,
}

/// Advance of `covered` of an arrival log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Advance {
    /// ID of the log.
    #[serde(with = "text")]
    pub log: LogId,
    /// Value that it must have; 0 if nothing is covered.
    pub expected: Seq,
    /// New value. A lower one than the current has no effect.
    pub to: Seq,
}

/// Result of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[must_use]
pub enum Committed {
    /// The change was made.
    Done,
    /// Nothing was changed, because `covered` has this value instead of the expected one.
    Stale(Seq),
    /// Nothing was changed, because this block was to be removed and is not listed.
    Gone(#[serde(with = "text")] Ulid),
}

impl Change {
    /// Creates a change that removes blocks at a time in nanoseconds.
    #[must_use]
    pub fn removing(blocks: &[Arc<BlockMeta>], removed_at: i64) -> Self {
        let remove = blocks.iter().map(|block| block.id).collect();
        let starts = blocks.iter().map(|block| block.min).collect();
        Self { remove, starts, removed_at, ..Self::default() }
    }

    /// Returns true if the change cannot add its blocks a second time, however late it is repeated.
    pub(super) fn is_repeatable(&self) -> bool {
        let advances = self.covered.is_some_and(|advance| advance.to > advance.expected);
        advances || !self.remove.is_empty() || self.add.is_empty()
    }

    /// Returns true if the manifest already includes this change. `tried`: an earlier attempt may
    /// have succeeded, and other changes may have followed.
    pub(super) fn is_in(&self, manifest: &Manifest, tried: bool) -> bool {
        let listed = self.listed_in(manifest);
        let added = self.add.iter().all(|block| listed.contains(&block.id));
        let removed = !self.remove.iter().any(|id| listed.contains(id));
        match self.covered {
            Some(advance) => {
                let is_there = manifest.covered.get(&advance.log) == Some(&advance.to) && advance.to > advance.expected;
                removed && is_there && (added || tried)
            }
            None if self.add.is_empty() => tried && !self.remove.is_empty() && self.has_removed_from(manifest),
            None => added && removed,
        }
    }

    /// Returns true if all blocks to be removed were removed at the time of this change.
    fn has_removed_from(&self, manifest: &Manifest) -> bool {
        let own = manifest.removed.iter().filter(|block| block.at == self.removed_at);
        let own: HashSet<_> = own.map(|block| block.id).collect();
        self.remove.iter().all(|id| own.contains(id))
    }

    /// Returns the blocks of this change that a manifest lists.
    fn listed_in(&self, manifest: &Manifest) -> HashSet<Ulid> {
        let named: BTreeSet<_> = self.add.iter().map(|block| block.id).chain(self.remove.iter().copied()).collect();
        manifest.blocks.iter().map(|block| block.id).filter(|id| named.contains(id)).collect()
    }

    /// Returns the changed manifest, or the reason for a rejection.
    pub(super) fn apply(&self, manifest: &Manifest) -> Result<Manifest, Committed> {
        let mut covered = manifest.covered.clone();
        if let Some(Advance { log, expected, to }) = self.covered {
            let actual = covered.get(&log).copied().unwrap_or_default();
            if actual != expected {
                return Err(Committed::Stale(actual));
            }
            covered.insert(log, actual.max(to));
        }
        let mut listed = self.listed_in(manifest);
        if let Some(gone) = self.remove.iter().find(|id| !listed.contains(id)) {
            return Err(Committed::Gone(*gone));
        }
        let (remove, purge): (BTreeSet<_>, BTreeSet<_>) = (self.remove.iter().collect(), self.purge.iter().collect());
        let removed = manifest.removed.iter().filter(|block| !purge.contains(&block.id)).cloned().collect();
        let mut next =
            Manifest { covered, blocks: Vec::with_capacity(manifest.blocks.len() + self.add.len()), removed };
        for block in &manifest.blocks {
            if remove.contains(&block.id) {
                listed.remove(&block.id);
                next.removed.push(RemovedBlock { id: block.id, min: block.min, max: block.max, at: self.removed_at });
            } else {
                next.blocks.push(Arc::clone(block));
            }
        }
        let new = self.add.iter().filter(|block| listed.insert(block.id));
        next.blocks.extend(new.cloned().map(Arc::new));
        Ok(next)
    }
}
