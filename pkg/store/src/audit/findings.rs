//! The result of an audit, and its description for operators.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use tailwater_model::format::format_count;
use tailwater_model::{LogId, Seq, TenantId, Timestamp};
use ulid::Ulid;

use super::compare::is_spanned;
use super::folder::Folder;
use super::{Missing, StoredBlock};
use crate::catalog::names::{self, BlockName};
use crate::catalog::{BlockMeta, Day, Manifest, Salvaged, Seal};
use crate::objects::ListedObject;
use crate::removals::LineRules;
use crate::{Error, ErrorKind};

/// The differences between the manifest and the folder of a day.
#[derive(Debug)]
pub struct Findings {
    pub(super) tenant: TenantId,
    pub(super) day: Day,
    pub(super) has_manifest: bool,
    /// True if the day has or had partitions, so that all its readers know them.
    pub(super) has_partitions: bool,
    pub(super) seal: Seal,
    /// True if the footers of the listed blocks were read.
    pub(super) is_verified: bool,
    /// The reason why the manifest or a partition cannot be read.
    pub(super) damage: Option<String>,
    /// True if the whole folder of a listed day is missing.
    pub(super) is_gone: bool,
    /// Lines of unlisted blocks that the day lacks.
    pub(super) missing: Vec<Missing>,
    /// Unlisted blocks with such lines, of whose removal or log a record may be missing.
    pub(super) uncertain: Vec<StoredBlock>,
    /// True if only the unknown checkpoint of a log could tell whether an unlisted block is lost.
    pub(crate) is_undecided: bool,
    /// Unlisted blocks that are too damaged to tell.
    pub(super) unreadable: Vec<BlockName>,
    /// The checkpoints of the logs that the manifest covers further than they have flushed.
    pub(super) overcovered: BTreeMap<LogId, Seq>,
    /// The right entries of listed blocks whose footers contradict the manifest.
    pub(super) corrected: BTreeMap<Ulid, Arc<BlockMeta>>,
    /// Listed blocks with deleted lines, each with the lines that must stay.
    pub(super) revived: BTreeMap<Ulid, Option<Missing>>,
    /// Listed blocks whose objects do not exist.
    pub(super) vanished: HashSet<Ulid>,
    /// Blocks that are missing or unreadable, and that no other block replaces.
    pub(super) lost: Vec<BlockName>,
    /// Objects that nothing needs, unless a writer is about to list them.
    pub(crate) leftovers: Vec<ListedObject>,
}

impl Findings {
    pub(super) fn new(tenant: &TenantId, day: Day, stored: &Salvaged, folder: &Folder) -> Self {
        Self {
            tenant: tenant.clone(),
            day,
            has_manifest: stored.version.is_some(),
            has_partitions: !stored.partitions.is_empty() || !folder.partitions.is_empty(),
            seal: stored.seal,
            is_verified: false,
            is_undecided: false,
            unreadable: Vec::new(),
            overcovered: BTreeMap::new(),
            damage: stored.damage.as_ref().map(Error::to_string),
            is_gone: false,
            missing: Vec::new(),
            uncertain: Vec::new(),
            corrected: BTreeMap::new(),
            revived: BTreeMap::new(),
            vanished: HashSet::new(),
            lost: Vec::new(),
            leftovers: Vec::new(),
        }
    }

    /// Returns false if queries of the day would be wrong without a warning. They notice a missing
    /// or damaged object by themselves.
    pub(crate) fn is_sound(&self) -> bool {
        let lacks_lines = self.is_gone || !self.missing.is_empty() || !self.uncertain.is_empty();
        !lacks_lines && self.corrected.is_empty() && self.revived.is_empty() && self.overcovered.is_empty()
    }

    /// Returns true if the manifest is known to match all blocks.
    pub(super) fn is_proven(&self) -> bool {
        self.is_sound() && self.has_manifest && self.is_verified && !self.is_undecided
    }

    /// Returns true if an earlier audit has made queries warn.
    pub(super) fn is_marked(&self) -> bool {
        self.seal == Seal::Incomplete
    }

    /// Returns true if a repair would change the day.
    #[must_use]
    pub fn needs_repair(&self) -> bool {
        !self.is_sound() || self.is_marked() || self.damage.is_some() || !self.vanished.is_empty()
    }

    /// Describes what makes queries of the day wrong, with advice. `None` if nothing does.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        (!self.is_sound()).then(|| format!("{}; run `tailwater storage repair`", self.describe()))
    }

    /// Describes all findings in one line.
    #[must_use]
    pub fn describe(&self) -> String {
        let mut parts = Vec::from_iter(self.damage.clone());
        if self.is_gone {
            parts.push("its folder is missing".to_owned());
        } else if !self.has_manifest {
            parts.push("its manifest is missing".to_owned());
        }
        if !self.missing.is_empty() {
            let lines = format_count(self.missing_lines(), "line");
            parts.push(format!("the catalog lacks {lines} in {}", format_count(self.missing.len() as u64, "block")));
        }

        for (count, before, after) in [
            (self.uncertain.len(), "the catalog lacks", " that an earlier release may have left out on purpose"),
            (self.corrected.len(), "the manifest has wrong numbers for", ""),
            (self.revived.len(), "the manifest lists", " with deleted lines"),
            (self.vanished.len(), "the manifest lists", " that the folder lacks"),
        ] {
            if count > 0 {
                parts.push(format!("{before} {}{after}", format_count(count as u64, "block")));
            }
        }
        if !self.overcovered.is_empty() {
            parts.push("the manifest covers batches that were never flushed".to_owned());
        }
        if parts.is_empty() {
            parts.push("queries warn, although nothing is missing any more".to_owned());
        }
        format!("tenant {}, {}: {}", self.tenant, self.day, parts.join(", and "))
    }

    /// Number of the lines that a repair brings back.
    #[must_use]
    pub fn missing_lines(&self) -> u64 {
        self.missing.iter().map(Missing::lines).sum()
    }

    /// Describes each block that a repair leaves out, unless it is asked to list them.
    #[must_use]
    pub fn uncertain_blocks(&self) -> Vec<String> {
        let mut blocks = Vec::new();
        for StoredBlock { path, meta, .. } in &self.uncertain {
            blocks.push(format!("{path} ({})", format_count(meta.lines, "line")));
        }
        blocks
    }

    /// Paths of what no repair can bring back.
    #[must_use]
    pub fn lost_paths(&self) -> Vec<String> {
        let folder = self.is_gone.then(|| names::day_folder(&self.tenant, self.day));
        self.lost.iter().map(BlockName::path).chain(folder).collect()
    }

    /// Paths of the unlisted blocks that stay because they are damaged.
    #[must_use]
    pub fn unreadable_paths(&self) -> Vec<String> {
        self.unreadable.iter().map(BlockName::path).collect()
    }

    /// The blocks and partitions that a compactor deletes once they are old enough.
    #[must_use]
    pub fn leftovers(&self) -> &[ListedObject] {
        &self.leftovers
    }

    /// Passes on what was read from a listed block. Its damage is no fault of the manifest.
    pub(super) fn unless_damaged<T: Default>(
        &mut self,
        block: &StoredBlock,
        read: Result<T, Error>,
    ) -> Result<T, Error> {
        match read {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                self.vanished.insert(block.meta.id);
                Ok(T::default())
            }
            Err(error) if error.kind() == ErrorKind::Corrupt => Ok(T::default()),
            read => read,
        }
    }

    /// An older manifest lists blocks that were merged or rewritten since. Those are not lost: the
    /// folder has their successors, which that manifest cannot know.
    pub(super) fn note_lost_blocks(&mut self, manifest: &Manifest, folder: &Folder, removable: &LineRules) {
        let unlisted: Vec<_> = folder.readable().map(|block| Arc::clone(&block.meta)).collect();
        for block in manifest.blocks.iter().filter(|block| self.vanished.contains(&block.id)) {
            let was_rewritten = removable.may_match(block) && unlisted.iter().any(|other| other.may_share_lines(block));
            if !was_rewritten
                && !is_spanned(block, &unlisted)
                && !removable.match_all(block.max, Timestamp(block.created))
            {
                self.lost.push(block.name(&self.tenant));
            }
        }

        if self.needs_repair() {
            self.lost.extend(self.unreadable.iter().cloned());
        }
    }

    /// Adds the unnamed partitions to the leftovers, unless the right manifest may name them.
    pub(super) fn with_leftover_partitions(mut self, folder: Folder) -> Self {
        if self.is_sound() {
            self.leftovers.extend(folder.partitions.into_iter().map(|(_, object)| object));
        }
        self
    }
}
