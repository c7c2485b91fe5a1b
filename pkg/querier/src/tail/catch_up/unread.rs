//! The lines of one source that a client still has to receive.

use std::sync::Arc;

use tailwater_model::{Seq, SeqRange, Timestamp};
use tailwater_wire::log::MatchedLine;

use crate::resume::{PartialRead, ResumePoint};
use crate::tail::checkpoint::{Checkpoint, SortKey};
use crate::tail::delivered::{Delivered, PortableCheckpoint, SourceKey};
use crate::tail::sources::{Positions, SourceId};

/// The ID of the source in its own checkpoints.
const ONLY: SourceId = SourceId::new(0);

/// See the module documentation. It needs no other source, so it can wait while a tail goes on.
#[derive(Clone, Debug)]
pub(crate) struct Unread {
    pub(crate) source_key: SourceKey,
    /// See [`Delivered::origin`].
    pub(crate) origin: Timestamp,
    /// Lines that the client has received.
    received: Vec<Checkpoint>,
    /// Lines that the client is to receive. It ends with [`Seq::MAX`] if those are all that the log
    /// has when it is read.
    target: Checkpoint,
    /// The last batch of which all lines are sent or reported. `None`: the source starts at the
    /// position that its log had at the origin.
    pub(crate) after: Option<Seq>,
    /// The end of the next batches, and the key up to which their lines are sent.
    pub(crate) partial: Option<(Seq, SortKey)>,
    /// Flushes have passed all these batches.
    pub(crate) is_flushed: bool,
}

/// Returns the key by which the lines of a push are sent.
pub(super) fn key_of(line: &MatchedLine) -> SortKey {
    SortKey::new(ONLY, line)
}

impl Unread {
    /// Returns the lines of a source of `target` that are not delivered.
    pub(crate) fn new(delivered: &Delivered, target: &PortableCheckpoint, source_key: &SourceKey) -> Option<Self> {
        let received = delivered.checkpoints.iter().filter_map(|checkpoint| checkpoint.of_source(source_key));
        Some(Self {
            source_key: source_key.clone(),
            origin: delivered.origin,
            received: received.collect(),
            target: target.of_source(source_key)?,
            after: delivered.delivered_through(source_key),
            partial: None,
            is_flushed: false,
        })
    }

    /// Returns all lines of a source after a batch, or since the origin, and up to another batch.
    pub(crate) fn whole(source_key: SourceKey, origin: Timestamp, after: Option<Seq>, through: Seq) -> Self {
        let target = Checkpoint::initial(Positions::from_iter([through]));
        Self { source_key, origin, received: Vec::new(), target, after, partial: None, is_flushed: false }
    }

    /// Returns the unfinished sources of the catch-up in a token.
    pub(crate) fn of_resume_point(origin: Timestamp, point: &ResumePoint) -> Vec<Self> {
        let ResumePoint::CatchUp { checkpoints, target, unfinished, partial } = point else { return Vec::new() };
        let delivered = Delivered { origin, checkpoints: checkpoints.clone() };

        let mut all = Vec::new();
        for (source_key, after) in unfinished {
            let partial = partial.as_ref().filter(|partial| partial.source_key == *source_key);
            let partial = partial.map(|partial| (partial.through, partial.last));
            all.extend(Self::new(&delivered, target, source_key).map(|new| Self { after: *after, partial, ..new }));
        }
        all
    }

    /// Inverse of [`Unread::of_resume_point`].
    pub(crate) fn to_resume_point(&self) -> ResumePoint {
        let source_keys: Arc<[SourceKey]> = Arc::new([self.source_key.clone()]);
        let received = self.received.iter().cloned();
        ResumePoint::CatchUp {
            checkpoints: received.map(|it| PortableCheckpoint::new(Arc::clone(&source_keys), it)).collect(),
            target: PortableCheckpoint::new(source_keys, self.target.clone()),
            unfinished: vec![(self.source_key.clone(), self.after)],
            partial: self.partial_read(),
        }
    }

    pub(super) fn partial_read(&self) -> Option<PartialRead> {
        self.partial.map(|(through, last)| PartialRead { source_key: self.source_key.clone(), through, last })
    }

    /// The last batch to read.
    pub(crate) fn through(&self) -> Seq {
        self.target.consumed(ONLY)
    }

    pub(crate) fn range(&self) -> SeqRange {
        SeqRange::new(self.after.unwrap_or_default(), self.through())
    }

    /// The position at which the feed of the target has begun to follow the source.
    pub(super) fn start_of_target(&self) -> Seq {
        self.target.start.seq(ONLY)
    }

    pub(super) fn contains(&self, line: &MatchedLine) -> bool {
        self.target.contains(ONLY, line) && !self.received.iter().any(|received| received.contains(ONLY, line))
    }

    /// Returns the lines up to a batch.
    pub(super) fn up_to(&self, through: Seq) -> Self {
        Self { target: self.target.up_to(through), ..self.clone() }
    }
}
