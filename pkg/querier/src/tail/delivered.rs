//! Lines that a client has received, in a form that is valid for any feed.
//!
//! Feeds assign source IDs independently, and IDs are part of the order of lines. A
//! [`PortableCheckpoint`] therefore contains the key of each source ID.
//!
//! Invariants:
//! * A line has been received if any of the checkpoints contains it. Checkpoints that the others
//!   cover together are removed, so there are rarely more than two. A token has room for four.
//! * A checkpoint makes no statement about sources that it does not name. Of logs that no
//!   checkpoint names, lines accepted before `origin` do not belong to the tail.

use std::sync::Arc;

use tailwater_model::{LogId, Seq, TenantId, Timestamp};

use crate::tail::checkpoint::{Checkpoint, Frontier, SortKey};
use crate::tail::log_access::LogAccess;
use crate::tail::sources::{Positions, SourceId};

/// Identity of a source in all feeds.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SourceKey {
    pub(crate) log: LogId,
    pub(crate) tenant: TenantId,
}

/// A checkpoint with the keys of its sources.
#[derive(Clone, Debug)]
pub(crate) struct PortableCheckpoint {
    source_keys: Arc<[SourceKey]>,
    checkpoint: Checkpoint,
}

impl PortableCheckpoint {
    /// Ignores keys beyond the sources of the checkpoint.
    pub(crate) fn new(source_keys: Arc<[SourceKey]>, checkpoint: Checkpoint) -> Self {
        Self { source_keys, checkpoint }
    }

    pub(crate) fn inner(&self) -> &Checkpoint {
        &self.checkpoint
    }

    /// Returns the sources of the checkpoint, ordered by ID.
    pub(crate) fn source_keys(&self) -> &[SourceKey] {
        let count = self.checkpoint.start.len().min(self.source_keys.len());
        self.source_keys.get(..count).unwrap_or_default()
    }

    /// Returns the last batch up to which the checkpoint contains all lines of a source.
    pub(crate) fn emitted_through(&self, source: SourceId) -> Seq {
        self.checkpoint.emitted_through.seq(source).max(self.checkpoint.start.seq(source))
    }

    /// Like [`PortableCheckpoint::emitted_through`], for all sources of a log. `None`: it has none.
    pub(crate) fn position_in(&self, log: LogId) -> Option<Seq> {
        self.sources().filter(|(_, source_key)| source_key.log == log).map(|(id, _)| self.emitted_through(id)).min()
    }

    pub(crate) fn source_id(&self, source_key: &SourceKey) -> Option<SourceId> {
        self.source_keys().iter().position(|other| other == source_key).map(SourceId::new)
    }

    /// Returns the lines of one source, see [`Checkpoint::of_source`]. `None`: it is not named.
    pub(crate) fn of_source(&self, source_key: &SourceKey) -> Option<Checkpoint> {
        Some(self.checkpoint.of_source(self.source_id(source_key)?))
    }

    /// Adds a source with all lines up to `seq`. Returns its ID.
    pub(crate) fn add(&mut self, source_key: SourceKey, seq: Seq) -> SourceId {
        let id = SourceId::new(self.source_keys().len());
        self.source_keys = self.source_keys().iter().cloned().chain([source_key]).collect();
        self.set(id, seq);
        id
    }

    /// Sets the lines of a source to exactly those up to `seq`.
    pub(crate) fn set(&mut self, source: SourceId, seq: Seq) {
        let set = |positions: &Positions| -> Arc<Positions> {
            let at = source.index();
            let mut seqs: Vec<Seq> = positions.iter().map(|(_, seq)| seq).collect();
            seqs.resize(seqs.len().max(at + 1), Seq::BEGINNING);
            if let Some(entry) = seqs.get_mut(at) {
                *entry = seq;
            }
            Arc::new(seqs.into_iter().collect())
        };
        let Checkpoint { start, completed, current, emitted_through } = &self.checkpoint;
        let frontier = |frontier: &Frontier| Frontier { consumed: set(&frontier.consumed), until: frontier.until };
        self.checkpoint = Checkpoint {
            start: set(start),
            completed: frontier(completed),
            current: frontier(current),
            emitted_through: set(emitted_through),
        };
    }

    /// Returns whether all lines of the source `id` in `other` are contained. `None`: the source is
    /// not named here.
    fn covers_source(&self, other: &Self, id: SourceId, source_key: &SourceKey) -> Option<bool> {
        let own_id = self.source_id(source_key)?;
        let emitted_through = self.emitted_through(own_id);
        let has_same_ids =
            Arc::ptr_eq(&self.source_keys, &other.source_keys) || self.source_keys().starts_with(other.source_keys());
        // With different IDs, keys with equal times cannot be compared.
        let times = |key: &SortKey| (key.parts().0, key.parts().1);
        let reaches = |until: &SortKey| {
            let completed = &self.checkpoint.completed.until;
            *completed == SortKey::MAX || times(completed) > times(until) || (has_same_ids && completed >= until)
        };
        let covers = |frontier: &Frontier| {
            let seq = frontier.consumed.seq(id);
            seq <= emitted_through
                || (seq <= self.checkpoint.completed.consumed.seq(own_id) && reaches(&frontier.until))
        };
        let checkpoint = &other.checkpoint;
        Some(
            checkpoint.start.seq(id) <= emitted_through && covers(&checkpoint.completed) && covers(&checkpoint.current),
        )
    }

    pub(crate) fn sources(&self) -> impl Iterator<Item = (SourceId, &SourceKey)> {
        self.source_keys().iter().enumerate().map(|(at, source_key)| (SourceId::new(at), source_key))
    }

    /// Returns true if every line of `other` is certainly contained.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        other.sources().all(|(id, source_key)| self.covers_source(other, id, source_key) == Some(true))
    }

    /// Returns true if the lines of each source are certainly contained in one of the others.
    fn is_covered_by(&self, others: &[Self]) -> bool {
        self.sources()
            .all(|(id, source_key)| others.iter().any(|other| other.covers_source(self, id, source_key) == Some(true)))
    }

    /// Returns true if `other` may contain further lines of a source that is named here.
    pub(crate) fn lags(&self, other: &Self) -> bool {
        other.sources().any(|(id, source_key)| self.covers_source(other, id, source_key) == Some(false))
    }
}

/// See the module documentation.
#[derive(Clone, Debug)]
pub(crate) struct Delivered {
    /// Time at which the tail began, by the clock of that querier.
    pub(crate) origin: Timestamp,
    pub(crate) checkpoints: Vec<PortableCheckpoint>,
}

impl Delivered {
    pub(crate) fn new(origin: Timestamp, checkpoint: PortableCheckpoint) -> Self {
        Self { origin, checkpoints: vec![checkpoint] }
    }

    /// Adds the lines of a checkpoint.
    pub(crate) fn add(&mut self, checkpoint: PortableCheckpoint) {
        self.checkpoints.push(checkpoint);
        for index in (0..self.checkpoints.len() - 1).rev() {
            let earlier = self.checkpoints.remove(index);
            if !earlier.is_covered_by(&self.checkpoints) {
                self.checkpoints.insert(index, earlier);
            }
        }
    }

    /// Returns the last batch up to which all lines of a source have been received. `None`: no
    /// checkpoint names the source.
    pub(crate) fn delivered_through(&self, source_key: &SourceKey) -> Option<Seq> {
        let naming = self.checkpoints.iter().filter_map(|it| Some((it, it.source_id(source_key)?)));
        naming.map(|(checkpoint, id)| checkpoint.emitted_through(id)).max()
    }

    /// Returns the sources of the tail that `feed` does not name.
    pub(crate) fn missing_from_feed(&self, feed: &PortableCheckpoint, logs: &LogAccess) -> Vec<SourceKey> {
        let former = logs.former_sources(self.origin);
        let mut missing_from_feed: Vec<SourceKey> = Vec::new();
        for source_key in self.checkpoints.iter().flat_map(PortableCheckpoint::source_keys).chain(&former) {
            if feed.source_id(source_key).is_none() && !missing_from_feed.contains(source_key) {
                missing_from_feed.push(source_key.clone());
            }
        }
        missing_from_feed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source_key(number: usize) -> SourceKey {
        SourceKey { log: LogId::from_u128(number as u128), tenant: TenantId::parse("t").unwrap() }
    }

    fn checkpoint(positions: &[u64]) -> PortableCheckpoint {
        let heads = positions.iter().copied().map(Seq::new).collect();
        PortableCheckpoint::new((0..positions.len()).map(source_key).collect(), Checkpoint::initial(heads))
    }

    #[test]
    fn checkpoints_do_not_pile_up_while_a_feed_is_behind_in_changing_logs() {
        let mut delivered = Delivered::new(Timestamp(0), checkpoint(&[9; 8]));
        for behind in 0..8 {
            let mut positions = [9; 9];
            positions[behind] = 1;
            positions[8] = behind as u64;
            delivered.add(checkpoint(&positions));

            assert!(delivered.checkpoints.len() <= 2, "{delivered:?}");
            let through: Vec<_> = (0..9).map(|log| delivered.delivered_through(&source_key(log))).collect();
            positions[behind] = 9;
            assert_eq!(through, positions.map(|seq| Some(Seq::new(seq))));
        }
    }
}
