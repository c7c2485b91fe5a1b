//! The next version of a day's manifest while changes are applied to it. No I/O.
//!
//! A day without partitions is treated as one part that covers all times, so a change means the
//! same in both layouts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tailwater_model::{LogId, Seq};
use ulid::Ulid;

use super::{Change, Committed, Manifest, Partition, Root, Seal};

/// A day with the parts that changes have needed.
pub(super) struct Draft {
    covered: BTreeMap<LogId, Seq>,
    parts: Vec<Part>,
    /// Only an audit or a repair changes that of an existing manifest.
    seal: Seal,
    /// Largest weight of a partition.
    max_weight: usize,
    /// True once a change was applied.
    pub(super) is_changed: bool,
}

struct Part {
    /// `None` for a day without partitions.
    stored: Option<Partition>,
    /// `None` until it is loaded.
    content: Option<Arc<Manifest>>,
    is_changed: bool,
}

impl Part {
    fn first(&self) -> i64 {
        self.stored.as_ref().map_or(i64::MIN, |stored| stored.first)
    }

    fn weight(&self) -> usize {
        let stored = || self.stored.as_ref().map_or(0, |stored| stored.weight);
        self.content.as_ref().map_or_else(stored, |content| content.weight())
    }
}

/// A finished draft.
#[derive(Default)]
pub(super) struct NextVersion {
    pub(super) root: Root,
    /// Partitions that must be written before the root, by ID.
    pub(super) new: Vec<(Ulid, Manifest)>,
    /// Partitions that the root no longer names.
    pub(super) replaced: Vec<Ulid>,
}

impl Draft {
    pub(super) fn new(root: &Root, max_weight: usize) -> Self {
        let part = |partition: &Partition| Part { stored: Some(partition.clone()), content: None, is_changed: false };
        let mut parts: Vec<_> = root.partitions.iter().map(part).collect();
        if parts.is_empty() {
            parts.push(Part { stored: None, content: Some(Arc::clone(&root.manifest)), is_changed: false });
        }
        let seal = if root.seal == Seal::Absent && root.manifest.covered.is_empty() { Seal::Whole } else { root.seal };
        Self { covered: root.manifest.covered.clone(), parts, seal, max_weight, is_changed: false }
    }

    /// Returns the numbers of the parts that have or get the blocks of a change, in order.
    pub(super) fn parts_of(&self, change: &Change) -> Vec<usize> {
        if change.starts.is_empty() && !(change.remove.is_empty() && change.purge.is_empty()) {
            return (0..self.parts.len()).collect();
        }

        let mut numbers = BTreeSet::new();
        for start in change.add.iter().map(|block| block.min).chain(change.starts.iter().copied()) {
            let home = self.parts.partition_point(|part| part.first() <= start).saturating_sub(1);
            // Blocks with equal starts may be on both sides of a cut.
            let ends_before = |part: &Part| part.stored.as_ref().is_some_and(|stored| stored.last < start);
            numbers.extend(self.parts.partition_point(ends_before).min(home)..=home);
        }
        numbers.into_iter().collect()
    }

    /// Returns the numbers of neighbours that are light enough to be joined with a changed part.
    pub(super) fn light_neighbours(&self) -> Vec<usize> {
        let mut numbers = Vec::new();
        for (number, pair) in self.parts.windows(2).enumerate() {
            if self.should_join(&pair[0], &pair[1]) {
                numbers.extend([number, number + 1]);
            }
        }
        numbers
    }

    fn should_join(&self, left: &Part, right: &Part) -> bool {
        (left.is_changed || right.is_changed) && left.weight().saturating_add(right.weight()) <= self.max_weight / 2
    }

    /// Returns the partition of a part, unless it is loaded.
    pub(super) fn unloaded(&self, number: usize) -> Option<Partition> {
        let part = &self.parts[number];
        if part.content.is_some() { None } else { part.stored.clone() }
    }

    pub(super) fn load(&mut self, number: usize, content: Arc<Manifest>) {
        self.parts[number].content = Some(content);
    }

    /// Applies a change, unless it is refused or was made already. `numbers` are its parts, which
    /// must be loaded. `tried` is as in [`Change::is_in`].
    pub(super) fn apply(&mut self, change: &Change, numbers: &[usize], tried: bool) -> Committed {
        let mut current = Manifest { covered: self.covered.clone(), ..Manifest::default() };
        for content in numbers.iter().filter_map(|number| self.parts[*number].content.as_ref()) {
            current.append(content);
        }
        if change.is_in(&current, tried) {
            return Committed::Done;
        }
        let next = match change.apply(&current) {
            Ok(next) => next,
            Err(refused) => return refused,
        };

        let mut contents = vec![Manifest::default(); numbers.len()];
        let home =
            |start: i64| numbers.partition_point(|number| self.parts[*number].first() <= start).saturating_sub(1);
        for block in next.blocks {
            contents[home(block.min)].blocks.push(block);
        }
        for block in next.removed {
            contents[home(block.min)].removed.push(block);
        }

        for (number, content) in numbers.iter().zip(contents) {
            self.parts[*number].content = Some(Arc::new(content));
            self.parts[*number].is_changed = true;
        }
        self.covered = next.covered;
        self.is_changed = true;
        Committed::Done
    }

    /// Joins light parts and splits heavy ones. A day gets its first partitions only with
    /// `may_partition`.
    pub(super) fn finish(mut self, may_partition: bool) -> NextVersion {
        let mut next = NextVersion { root: Root { seal: self.seal, ..Root::default() }, ..NextVersion::default() };
        let revisions = self.parts.iter().filter_map(|part| Some(part.stored.as_ref()?.revision));
        let revision = revisions.max().unwrap_or_default().saturating_add(1);
        let parts = self.join_light_parts(&mut next.replaced);
        let mut manifest = Manifest { covered: self.covered, ..Manifest::default() };

        if let [only] = parts.as_slice()
            && let Some(content) = &only.content
        {
            let fits = match &only.stored {
                Some(_) => only.weight() <= self.max_weight / 2,
                None => only.weight() <= self.max_weight * 2 || !may_partition,
            };
            if fits {
                manifest.append(content);
                next.replaced.extend(only.stored.as_ref().map(|stored| stored.id));
                next.root.manifest = Arc::new(manifest);
                return next;
            }
        }

        for part in parts {
            let changed = if part.is_changed { part.content } else { None };
            let Some(content) = changed else {
                next.root.partitions.extend(part.stored);
                continue;
            };
            next.replaced.extend(part.stored.as_ref().map(|stored| stored.id));

            let pieces = match content.weight() {
                0 => Vec::new(),
                weight if weight <= self.max_weight => vec![Arc::unwrap_or_clone(content)],
                _ => content.split(self.max_weight),
            };
            let mut key = part.stored.map(|stored| stored.key);
            for mut piece in pieces {
                piece.covered.clone_from(&manifest.covered);
                let id = Ulid::generate();
                next.root.partitions.push(Partition::new(id, key.take().unwrap_or(id), revision, &piece));
                next.new.push((id, piece));
            }
        }
        next.root.manifest = Arc::new(manifest);
        next
    }

    /// Takes the parts, with light neighbours joined. Adds the absorbed partitions to `replaced`.
    fn join_light_parts(&mut self, replaced: &mut Vec<Ulid>) -> Vec<Part> {
        let mut parts: Vec<Part> = Vec::new();
        for mut part in std::mem::take(&mut self.parts) {
            // The blocks of a day without partitions have no other place to stay.
            part.is_changed |= part.stored.is_none();

            if let Some(left) = parts.last_mut()
                && self.should_join(left, &part)
                && let Some(joined) = &mut left.content
                && let Some(content) = &part.content
            {
                Arc::make_mut(joined).append(content);
                left.is_changed = true;
                replaced.extend(part.stored.as_ref().map(|stored| stored.id));
            } else {
                parts.push(part);
            }
        }
        parts
    }
}
