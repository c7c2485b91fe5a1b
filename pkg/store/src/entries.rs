//! Decoded log entries of one accepted push or one page or row group of a block.
//!
//! Invariants:
//! * Entries are immutable, and the runs cover them in order without gaps.
//! * Names and values of structured metadata are valid UTF-8; names are canonical, values not
//!   empty.
//! * Lines are the bytes that were sent.
//! * Every entry has a position in an arrival log.

use std::sync::Arc;

use smallvec::SmallVec;
use tailwater_model::{Seq, Timestamp};
use tailwater_wire::push::{EntrySpan, FIRST_BACKFILL_INDEX, PairSpan, Push};

use crate::Stream;

/// Structured metadata of an entry. Up to eight pairs need no allocation.
pub type Pairs<'a> = SmallVec<(&'a str, &'a str), 8>;

/// Log entries with their streams and positions.
#[derive(Debug)]
pub struct Entries {
    /// Earliest timestamp.
    pub min: i64,
    /// Latest timestamp.
    pub max: i64,
    /// Runs of consecutive entries of one stream.
    pub runs: Box<[Run]>,
    positions: EntryPositions,
    /// See [`Entries::into_earlier_log`].
    is_of_earlier_log: bool,
    /// For redacted entries a hash of what was stored, 0 for others. Empty if none is redacted.
    originals: Box<[u64]>,
    /// Body, entries and metadata. Its `streams` are empty, because `runs` replace them.
    push: Push,
}

/// Consecutive entries of one stream.
#[derive(Debug)]
pub struct Run {
    /// Stream of the entries.
    pub stream: Arc<Stream>,
    /// Number of the first entry, counted over all runs.
    pub first: u32,
    /// Number of entries.
    pub len: u32,
    /// Earliest timestamp.
    pub min: i64,
    /// Latest timestamp.
    pub max: i64,
    /// Total size of the lines in bytes.
    pub bytes: u64,
}

/// Position of an entry in its arrival log, with the acceptance time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryPosition {
    /// Sequence number of the batch; 0 for entries of other logs, which sort before all others.
    pub seq: Seq,
    /// Acceptance time of the batch. It never decreases within a log, so it orders entries with
    /// `seq` 0.
    pub accepted_at: Timestamp,
    /// Index in the batch; see [`FIRST_BACKFILL_INDEX`].
    pub index: u32,
}

impl EntryPosition {
    /// Returns true if the entry is backfill, which is never live.
    #[must_use]
    pub fn is_backfill(self) -> bool {
        self.index >= FIRST_BACKFILL_INDEX
    }

    /// Returns true if `position` is `entries` entries after this one in a run of consecutive
    /// positions.
    pub(crate) fn is_followed_by(self, entries: u32, position: Self) -> bool {
        (self.seq, self.accepted_at, self.index.checked_add(entries))
            == (position.seq, position.accepted_at, Some(position.index))
    }
}

/// Positions of all entries.
#[derive(Debug)]
enum EntryPositions {
    /// Consecutive positions in one batch. The field is the position of the first entry.
    Batch(EntryPosition),
    /// Sorted runs of consecutive positions in one batch, each with the number of its first entry
    /// and that entry's position. The first run starts at entry 0.
    PositionRuns(Box<[(u32, EntryPosition)]>),
}

impl Entries {
    /// Creates the entries of a batch that has no position yet. `push.entries` are the entries of
    /// `runs` in order, at least one.
    #[must_use]
    pub fn from_batch(runs: Vec<Run>, push: Push) -> Self {
        Self::new(
            runs,
            push,
            EntryPositions::Batch(EntryPosition { seq: Seq::BEGINNING, index: 0, accepted_at: Timestamp::MIN }),
        )
    }

    /// Creates entries of a block. The entries of each run are sorted by time and position.
    /// `position_runs` are sorted; each has the number of its first entry and that entry's
    /// position. The first of them starts at entry 0.
    #[must_use]
    pub fn from_runs(runs: Vec<Run>, push: Push, position_runs: Vec<(u32, EntryPosition)>) -> Self {
        Self::new(runs, push, EntryPositions::PositionRuns(position_runs.into_boxed_slice()))
    }

    fn new(runs: Vec<Run>, mut push: Push, positions: EntryPositions) -> Self {
        push.streams = Vec::new();
        push.entries.shrink_to_fit();
        push.metadata.shrink_to_fit();
        Self {
            min: runs.iter().map(|r| r.min).min().unwrap_or(i64::MAX),
            max: runs.iter().map(|r| r.max).max().unwrap_or(i64::MIN),
            runs: runs.into_boxed_slice(),
            positions,
            is_of_earlier_log: false,
            originals: Box::default(),
            push,
        }
    }

    /// Sets the position of the batch.
    pub fn set_position(&mut self, seq: Seq, accepted_at: Timestamp) {
        self.positions = EntryPositions::Batch(EntryPosition { seq, accepted_at, ..self.position_in_own_log(0) });
    }

    /// Marks the entries of a batch as backfill.
    #[must_use]
    pub fn into_backfill(mut self) -> Self {
        let first = EntryPosition { index: FIRST_BACKFILL_INDEX, ..self.position_in_own_log(0) };
        self.positions = EntryPositions::Batch(first);
        self
    }

    /// Returns true if any entry is backfill.
    #[must_use]
    pub fn has_backfill(&self) -> bool {
        match &self.positions {
            EntryPositions::Batch(first) => first.is_backfill(),
            EntryPositions::PositionRuns(runs) => runs.iter().any(|(_, first)| first.is_backfill()),
        }
    }

    /// Returns the entries that are no backfill, or `None` if all are.
    pub(crate) fn without_backfill(&self) -> Option<Self> {
        let positions = self.runs.iter().flat_map(|run| self.positions(run));
        let is_live: Vec<bool> = positions.map(|position| !position.is_backfill()).collect();
        self.keep(&is_live)
    }

    /// Returns the position of an entry by its number over all runs.
    #[must_use]
    #[inline]
    pub fn position(&self, number: u32) -> EntryPosition {
        let position = self.position_in_own_log(number);
        if self.is_of_earlier_log { EntryPosition { seq: Seq::BEGINNING, ..position } } else { position }
    }

    /// Returns the position of each entry of a run in its own log, without a search for each.
    pub(crate) fn positions(&self, run: &Run) -> impl Iterator<Item = EntryPosition> {
        let position_runs: &[_] = if let EntryPositions::PositionRuns(runs) = &self.positions { runs } else { &[] };
        let later = &position_runs[position_runs.partition_point(|(first, _)| *first <= run.first)..];
        let mut later = later.iter().peekable();
        let mut next = self.position_in_own_log(run.first);
        (run.first..run.first + run.len).map(move |number| {
            let position = later.next_if(|(first, _)| *first == number).map_or(next, |(_, position)| *position);
            next = EntryPosition { index: position.index.saturating_add(1), ..position };
            position
        })
    }

    /// Returns a number that is equal for the entries of one push, and differs for other pushes to
    /// any log. Entries that only redaction makes equal get different numbers, so they count once.
    pub(crate) fn batch_key(&self, number: u32) -> u64 {
        let EntryPosition { seq, accepted_at, .. } = self.position_in_own_log(number);
        xxhash_rust::xxh3::xxh3_64([seq.get().to_le_bytes(), accepted_at.nanos().to_le_bytes()].as_flattened())
            ^ self.originals.get(number as usize).unwrap_or(&0)
    }

    /// Returns true if a view has changed an entry or its stream.
    pub(crate) fn is_redacted(&self) -> bool {
        !self.originals.is_empty()
    }

    /// Returns true if the entries are those of one push.
    pub(crate) fn is_one_batch(&self) -> bool {
        matches!(self.positions, EntryPositions::Batch(_))
    }

    #[inline]
    fn position_in_own_log(&self, number: u32) -> EntryPosition {
        match &self.positions {
            EntryPositions::Batch(position) => {
                EntryPosition { index: position.index.saturating_add(number), ..*position }
            }
            EntryPositions::PositionRuns(position_runs) => {
                let after = position_runs.partition_point(|(first, _)| *first <= number);
                let stretch = after.checked_sub(1).and_then(|i| position_runs.get(i));
                let nowhere = (number, EntryPosition { seq: Seq::BEGINNING, index: 0, accepted_at: Timestamp::MIN });
                let (first, position) = *stretch.unwrap_or(&nowhere);
                EntryPosition { index: position.index.saturating_add(number - first), ..position }
            }
        }
    }

    /// Sets all sequence numbers to 0, so that the entries sort before those of the own log. Their
    /// order stays the same.
    #[must_use]
    pub fn into_earlier_log(mut self) -> Self {
        self.is_of_earlier_log = true;
        self
    }

    /// Returns the entries whose number is true in `keep`, or `None` if none is. The lines are
    /// shared.
    #[must_use]
    pub fn keep(&self, keep: &[bool]) -> Option<Self> {
        let kept = |number: usize| keep.get(number).is_some_and(|keep| *keep);
        let mut entries = Vec::with_capacity(keep.iter().filter(|keep| **keep).count());
        let mut runs = Vec::new();
        let mut position_runs: Vec<(u32, EntryPosition)> = Vec::new();
        for run in &self.runs {
            let first = entries.len() as u32;
            let (mut min, mut max, mut bytes) = (i64::MAX, i64::MIN, 0);
            for (entry, number) in self.entries(run).iter().zip(run.first..).filter(|(_, n)| kept(*n as usize)) {
                let position = self.position_in_own_log(number);
                let next = entries.len() as u32;
                if !position_runs.last().is_some_and(|(first, start)| start.is_followed_by(next - first, position)) {
                    position_runs.push((next, position));
                }
                (min, max) = (min.min(entry.timestamp), max.max(entry.timestamp));
                bytes += u64::from(entry.line_len);
                entries.push(*entry);
            }
            let len = entries.len() as u32 - first;
            if len > 0 {
                runs.push(Run { stream: Arc::clone(&run.stream), first, len, min, max, bytes });
            }
        }
        let (body, metadata) = (self.push.body.clone(), self.push.metadata.clone());
        let push = Push { body, streams: Vec::new(), entries, metadata };
        let positions = EntryPositions::PositionRuns(position_runs.into_boxed_slice());
        let originals = self.originals.iter().zip(keep).filter(|(_, keep)| **keep).map(|(hash, _)| *hash).collect();
        (!runs.is_empty()).then(|| Self {
            is_of_earlier_log: self.is_of_earlier_log,
            originals,
            ..Self::new(runs, push, positions)
        })
    }

    /// Replaces lines and metadata. `push` and `originals` have one item per entry.
    pub(crate) fn replace_text(&mut self, push: Push, originals: Vec<u64>) {
        self.push = push;
        self.originals = if originals.iter().any(|hash| *hash != 0) { originals.into() } else { Box::default() };
        for run in &mut self.runs {
            let entries = self.push.entries.iter().skip(run.first as usize).take(run.len as usize);
            run.bytes = entries.map(|entry| u64::from(entry.line_len)).sum();
        }
    }

    /// Returns the size in memory in bytes, without allocator overhead.
    #[must_use]
    pub fn memory(&self) -> usize {
        let positions = match &self.positions {
            EntryPositions::Batch(_) => 0,
            EntryPositions::PositionRuns(position_runs) => size_of_val::<[_]>(position_runs),
        };
        size_of::<Self>()
            + self.push.body.len()
            + self.runs.len() * size_of::<Run>()
            + self.push.entries.capacity() * size_of::<EntrySpan>()
            + self.push.metadata.capacity() * size_of::<PairSpan>()
            + positions
    }

    /// Returns the number of entries.
    #[must_use]
    #[inline]
    pub fn lines(&self) -> u64 {
        self.push.entries.len() as u64
    }

    /// Returns the buffer that contains all lines, with other bytes between them.
    #[must_use]
    #[inline]
    pub fn body(&self) -> &[u8] {
        &self.push.body
    }

    /// Returns the entries of a run.
    #[must_use]
    #[inline]
    pub fn entries(&self, run: &Run) -> &[EntrySpan] {
        let first = run.first as usize;
        self.push.entries.get(first..first + run.len as usize).unwrap_or_default()
    }

    /// Returns number and line bytes of the entries of a run in `[start, end]`.
    #[must_use]
    pub fn size_within(&self, run: &Run, start: i64, end: i64) -> (u64, u64) {
        if run.within(start, end) {
            return (u64::from(run.len), run.bytes);
        }
        let inside = self.entries(run).iter().filter(|e| (start..=end).contains(&e.timestamp));
        inside.fold((0, 0), |(lines, bytes), e| (lines + 1, bytes + u64::from(e.line_len)))
    }

    /// Returns the line of an entry.
    #[must_use]
    #[inline]
    pub fn line(&self, entry: &EntrySpan) -> &[u8] {
        self.push.line(entry)
    }

    /// Returns the structured metadata of an entry.
    #[must_use]
    #[inline]
    pub fn metadata(&self, entry: &EntrySpan) -> Pairs<'_> {
        metadata_of(&self.push, entry)
    }

    /// Returns the size of line and metadata of an entry in bytes.
    #[must_use]
    #[inline]
    pub fn bytes(&self, entry: &EntrySpan) -> u64 {
        let first = entry.metadata_start as usize;
        let pairs = self.push.metadata.get(first..first + entry.metadata_len as usize).unwrap_or_default();
        let metadata = pairs.iter().map(|pair| u64::from(pair.name_len) + u64::from(pair.value_len));
        u64::from(entry.line_len) + metadata.sum::<u64>()
    }

    /// Returns the sum of [`Entries::bytes`] of all entries. This size decides about work.
    #[must_use]
    pub fn total_bytes(&self) -> u64 {
        self.push.entries.iter().map(|entry| self.bytes(entry)).sum()
    }

    /// Encodes some entries as a push. `streams` yields label text and entries of each stream.
    ///
    /// # Errors
    /// The entries exceed the size limit of a push.
    pub fn extract<'a>(
        &self,
        streams: impl IntoIterator<Item = (&'a [u8], &'a [EntrySpan])>,
    ) -> Result<Push, tailwater_wire::Error> {
        tailwater_wire::push::extract(&self.push, streams)
    }

    /// Returns a seeded hash of timestamp, line and metadata, to compare entries of one stream.
    #[must_use]
    pub fn entry_key(&self, entry: &EntrySpan, seed: u64) -> u128 {
        let hash = |bytes: &[u8]| xxhash_rust::xxh3::xxh3_128_with_seed(bytes, seed);
        let chain = |key: u128, bytes: &[u8]| hash([key.to_le_bytes(), hash(bytes).to_le_bytes()].as_flattened());
        let key = chain(entry.timestamp.cast_unsigned().into(), self.line(entry));
        self.push.metadata(entry).fold(key, |key, (name, value)| chain(chain(key, name), value))
    }

    /// Returns the push that contains lines and metadata. It has no streams.
    #[must_use]
    pub fn push(&self) -> &Push {
        &self.push
    }
}

impl Run {
    /// Returns true if the run may have entries in `[start, end]`.
    #[must_use]
    pub fn overlaps(&self, start: i64, end: i64) -> bool {
        self.min <= end && self.max >= start
    }

    /// Returns true if all entries are in `[start, end]`.
    #[must_use]
    pub fn within(&self, start: i64, end: i64) -> bool {
        start <= self.min && self.max <= end
    }
}

/// Returns the structured metadata of an entry of a push.
#[inline]
fn metadata_of<'a>(push: &'a Push, entry: &EntrySpan) -> Pairs<'a> {
    if entry.metadata_len == 0 {
        return Pairs::new();
    }
    let text = |bytes| std::str::from_utf8(bytes).unwrap_or_default();
    push.metadata(entry).map(|(name, value)| (text(name), text(value))).collect()
}
