//! Checkpoints: the exact set of lines that a feed has emitted, in constant size per source.
//!
//! A feed reads the lines of each source in log order and emits them in time order. The emitted
//! lines are therefore never a prefix of the logs, but always the union of three sets:
//!
//! ```text
//! position ≤ start                                         older than the source
//! position ≤ completed.consumed and key ≤ completed.until  emitted by complete rounds
//! position ≤ current.consumed and key ≤ current.until      emitted by the current round so far
//! ```
//!
//! Positions are those of the line's source, keys are [`SortKey`]s. Checkpoints replace buffers of
//! sent lines. The history of a new session is the lines in a checkpoint; its live lines are all
//! others. A session that lagged reads the difference of two checkpoints. Resume tokens contain
//! checkpoints.
//!
//! **[`SortKey`] and [`Checkpoint`] are written into resume tokens.** A change of their fields or
//! of the order of keys needs a new version of the token format ([`crate::resume`]). Otherwise
//! clients lose or repeat lines after an update.
//!
//! Invariants:
//! * `until` and `consumed` never decrease. Each checkpoint of a feed contains all earlier ones,
//!   apart from lines before the start of a source.
//! * Sources may start at any time. A checkpoint that does not name a source is older than the
//!   source. The later of two checkpoints knows its start, and lines before that are in neither.
//! * A round emits lines in ascending order of [`SortKey`]. Within a batch `index` ascends, so
//!   lines of one stream with equal timestamps keep the order of acceptance.

use std::cmp::Ordering;
use std::sync::Arc;

use tailwater_model::{Seq, Timestamp};
use tailwater_wire::log::MatchedLine;

use crate::tail::sources::{Positions, SourceId};

/// Order in which a feed emits lines.
///
/// Time comes first. Timestamps in the future count as the time of acceptance, so that senders with
/// a fast clock delay no lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SortKey {
    emit_time: Timestamp,
    timestamp: Timestamp,
    source: SourceId,
    seq: Seq,
    index: u32,
}

impl SortKey {
    /// Greater than the key of every line.
    pub(crate) const MAX: Self = Self::end_of(Timestamp::MAX);

    pub(crate) fn new(source: SourceId, line: &MatchedLine) -> Self {
        Self {
            emit_time: line.timestamp.min(line.accepted_at),
            timestamp: line.timestamp,
            source,
            seq: line.seq,
            index: line.index,
        }
    }

    /// Upper bound of the keys of all lines with an emit time of at most `time`.
    pub(crate) const fn end_of(time: Timestamp) -> Self {
        Self { emit_time: time, timestamp: Timestamp::MAX, source: SourceId::MAX, seq: Seq::MAX, index: u32::MAX }
    }

    /// Returns emit time, timestamp, source, sequence number and index, for resume tokens.
    pub(crate) const fn parts(&self) -> (Timestamp, Timestamp, SourceId, Seq, u32) {
        (self.emit_time, self.timestamp, self.source, self.seq, self.index)
    }

    /// Inverse of [`SortKey::parts`].
    pub(crate) const fn from_parts(parts: (Timestamp, Timestamp, SourceId, Seq, u32)) -> Self {
        let (emit_time, timestamp, source, seq, index) = parts;
        Self { emit_time, timestamp, source, seq, index }
    }

    /// Returns the bound that admits the same lines of a source once that has the ID 0.
    fn for_only(self, source: SourceId) -> Self {
        let only = SourceId::new(0);
        match self.source.cmp(&source) {
            Ordering::Less => Self { source: only, seq: Seq::BEGINNING, index: 0, ..self },
            Ordering::Equal => Self { source: only, ..self },
            Ordering::Greater => self,
        }
    }

    pub(crate) const fn source(&self) -> SourceId {
        self.source
    }

    /// Time at which the line is due, without the feed's delay.
    pub(crate) const fn emit_time(&self) -> Timestamp {
        self.emit_time
    }
}

/// Set of lines up to a position per source and up to a key.
#[derive(Clone, Debug)]
pub(crate) struct Frontier {
    pub(crate) consumed: Arc<Positions>,
    pub(crate) until: SortKey,
}

impl Frontier {
    fn contains(&self, source: SourceId, seq: Seq, key: &SortKey) -> bool {
        seq <= self.consumed.seq(source) && *key <= self.until
    }
}

/// Set of lines that a feed has emitted. See the module documentation.
#[derive(Clone, Debug)]
pub(crate) struct Checkpoint {
    pub(crate) start: Arc<Positions>,
    pub(crate) completed: Frontier,
    pub(crate) current: Frontier,
    /// Per source, the last batch up to which all matching lines have been emitted. Readers of the
    /// lines missing in the checkpoint start after it.
    pub(crate) emitted_through: Arc<Positions>,
}

impl Checkpoint {
    /// Returns the checkpoint of a feed that starts after `heads`.
    pub(crate) fn initial(heads: Positions) -> Self {
        let start = Arc::new(heads);
        let frontier = Frontier { consumed: Arc::clone(&start), until: SortKey::end_of(Timestamp::MIN) };
        Self { completed: frontier.clone(), current: frontier, emitted_through: Arc::clone(&start), start }
    }

    /// Returns whether the line has been emitted.
    pub(crate) fn contains(&self, source: SourceId, line: &MatchedLine) -> bool {
        if line.seq <= self.start.seq(source) {
            return true;
        }
        let key = SortKey::new(source, line);
        self.completed.contains(source, line.seq, &key) || self.current.contains(source, line.seq, &key)
    }

    /// Returns the lines of one source, as a checkpoint in which that has the ID 0.
    pub(crate) fn of_source(&self, source: SourceId) -> Self {
        self.map(|positions| Positions::from_iter([positions.seq(source)]), |key| key.for_only(source))
    }

    /// Returns the lines up to a batch in each source.
    pub(crate) fn up_to(&self, through: Seq) -> Self {
        self.map(|positions| positions.iter().map(|(_, seq)| seq.min(through)).collect(), |key| key)
    }

    fn map(&self, map_positions: impl Fn(&Positions) -> Positions, map_key: impl Fn(SortKey) -> SortKey) -> Self {
        let [completed, current] = [&self.completed, &self.current].map(|frontier| Frontier {
            consumed: Arc::new(map_positions(&frontier.consumed)),
            until: map_key(frontier.until),
        });
        let start = Arc::new(map_positions(&self.start));
        Self { start, completed, current, emitted_through: Arc::new(map_positions(&self.emitted_through)) }
    }

    /// Returns the last batch that the feed has read from `source`.
    pub(crate) fn consumed(&self, source: SourceId) -> Seq {
        self.current.consumed.seq(source).max(self.start.seq(source))
    }
}
