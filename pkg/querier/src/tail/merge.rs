//! Merge of several sources into one order. No I/O: the caller passes events and the time, and
//! receives batches of lines.
//!
//! **The order of lines is part of the resume token format**, because checkpoints contain the key
//! of the last line emitted. A change of the order needs a new version of the token format
//! ([`crate::resume`]).
//!
//! Invariants:
//! * Every line is emitted exactly once, even if a restarted follow stream yields it again.
//! * Without a delay, lines are emitted with the next batch. With a delay, a line is emitted once
//!   `min(timestamp, accepted) + delay ≤ now`. A line older than one already emitted is emitted at
//!   once and counted as late. Silent sources therefore never stall others.
//! * Pending lines are bounded in bytes. Beyond the bound the oldest are emitted early and counted
//!   as `forced`.
//! * Sources may start at any time. Lines of a source that was silent are late like any others.
//! * A batch is sorted by [`SortKey`]. [`Merger::checkpoint`] is the set of all emitted lines.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;
use std::time::Duration;

use tailwater_model::{Seq, Timestamp};
use tailwater_wire::log::{MatchedBatch, MatchedLine};

use crate::tail::checkpoint::{Checkpoint, Frontier, SortKey};
use crate::tail::sources::{Positions, SourceId};

/// A line on its way from its batch to a frame.
#[derive(Clone, Debug)]
pub(crate) struct PendingLine {
    pub(crate) key: SortKey,
    batch: Arc<MatchedBatch>,
    index: u32,
}

impl PendingLine {
    pub(crate) fn line(&self) -> &MatchedLine {
        &self.batch.lines[self.index as usize]
    }

    pub(crate) fn text(&self) -> &[u8] {
        let line = self.line();
        &self.batch.text[line.offset as usize..][..line.len as usize]
    }

    /// Returns the text as a part of its batch's.
    pub(crate) fn shared_text(&self) -> bytes::Bytes {
        self.batch.line(self.line())
    }

    fn bytes(&self) -> usize {
        self.line().len as usize + PENDING_LINE_OVERHEAD
    }
}

/// Assumed memory per pending line beyond its text, in bytes.
const PENDING_LINE_OVERHEAD: usize = 160;

impl PartialEq for PendingLine {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key
    }
}
impl Eq for PendingLine {}
impl PartialOrd for PendingLine {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for PendingLine {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.key.cmp(&other.key)
    }
}

/// See the module documentation.
pub(crate) struct Merger {
    delay: Duration,
    max_bytes: usize,
    start: Arc<Positions>,
    consumed: Positions,
    until: SortKey,
    /// The latest time that the clock has shown.
    latest: Timestamp,
    /// Lines of the next batch.
    ready: Vec<PendingLine>,
    /// Lines that are not due yet.
    pending: BinaryHeap<Reverse<PendingLine>>,
    pending_bytes: usize,
    /// Number of pending lines per batch. Determines [`Checkpoint::emitted_through`].
    pending_batches: BTreeMap<(SourceId, Seq), u32>,
    counts: MergeCounts,
    /// Lines emitted up to and including the last batch.
    checkpoint: Checkpoint,
}

/// Number of lines emitted out of order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MergeCounts {
    /// Lines older than one already emitted.
    pub(crate) late: u64,
    /// Lines emitted before they were due, because too many were pending.
    pub(crate) forced: u64,
}

/// Lines to emit, with the checkpoints before and after them.
pub(crate) struct MergedBatch {
    /// Sorted by key.
    pub(crate) lines: Vec<PendingLine>,
    pub(crate) before: Checkpoint,
    pub(crate) after: Checkpoint,
}

impl MergedBatch {
    /// Returns the checkpoint after the line with `key`.
    pub(crate) fn checkpoint_at(&self, key: SortKey) -> Checkpoint {
        Checkpoint {
            start: Arc::clone(&self.after.start),
            completed: self.before.current.clone(),
            current: Frontier { consumed: Arc::clone(&self.after.current.consumed), until: key },
            emitted_through: Arc::clone(&self.before.emitted_through),
        }
    }
}

impl Merger {
    /// Creates a merger of the batches after `heads`.
    pub(crate) fn new(heads: Positions, delay: Duration, max_bytes: usize) -> Self {
        let checkpoint = Checkpoint::initial(heads.clone());
        Self {
            delay,
            max_bytes,
            consumed: heads,
            start: Arc::clone(&checkpoint.start),
            until: SortKey::end_of(Timestamp::MIN),
            latest: Timestamp::MIN,
            ready: Vec::new(),
            pending: BinaryHeap::new(),
            pending_bytes: 0,
            pending_batches: BTreeMap::new(),
            counts: MergeCounts::default(),
            checkpoint,
        }
    }

    /// Adds a source that starts after the batch `start`.
    pub(crate) fn start_source(&mut self, source: SourceId, start: Seq) {
        Arc::make_mut(&mut self.start).advance(source, start);
        self.consumed.advance(source, start);
    }

    /// Records that a source has no matching lines up to `seq`.
    pub(crate) fn advance(&mut self, source: SourceId, seq: Seq) {
        self.consumed.advance(source, seq);
    }

    /// Adds the lines of a batch, except those added before.
    pub(crate) fn push_batch(&mut self, source: SourceId, batch: &Arc<MatchedBatch>) {
        let consumed = self.consumed.seq(source);
        if self.delay.is_zero() {
            self.ready.reserve(batch.lines.len());
        }
        for (index, line) in (0u32..).zip(&batch.lines).filter(|(_, line)| line.seq > consumed) {
            let pending = PendingLine { key: SortKey::new(source, line), batch: Arc::clone(batch), index };
            if self.delay.is_zero() {
                self.ready.push(pending);
            } else {
                self.pending_bytes += pending.bytes();
                *self.pending_batches.entry((source, line.seq)).or_default() += 1;
                self.pending.push(Reverse(pending));
            }
        }
        self.advance(source, batch.through);
    }

    /// Returns the time at which [`Merger::drain_due`] will next return lines.
    pub(crate) fn next_due(&self) -> Option<Timestamp> {
        if !self.ready.is_empty() {
            return Some(Timestamp::MIN);
        }
        self.pending.peek().map(|Reverse(pending)| pending.key.emit_time().saturating_add(self.delay))
    }

    /// Returns all lines that are due at `now`.
    pub(crate) fn drain_due(&mut self, now: Timestamp) -> MergedBatch {
        let before = self.checkpoint.clone();
        let mut lines = std::mem::take(&mut self.ready);
        if self.delay.is_zero() {
            // The lines of each stream are sorted already, which only the stable sort uses.
            lines.sort();
            self.counts.late += lines.partition_point(|pending| pending.key <= self.until) as u64;
            if let Some(last) = lines.last() {
                self.until = self.until.max(last.key);
            }
        } else {
            self.counts.late += self.count_late();
            self.until = self.until.max(SortKey::end_of(now.saturating_sub(self.delay)));
            while self.pending.peek().is_some_and(|Reverse(pending)| pending.key <= self.until) {
                self.pop_into(&mut lines);
            }
            // Lines from before a step back of the clock would wait until it has caught up.
            let max_bytes = if self.latest.is_ahead_of(now) { 0 } else { self.max_bytes };
            self.latest = self.latest.max(now);
            while self.pending_bytes > max_bytes {
                self.counts.forced += 1;
                self.pop_into(&mut lines);
            }
            if let Some(last) = lines.last() {
                self.until = self.until.max(last.key);
            }
        }
        self.checkpoint = self.current_checkpoint();
        MergedBatch { lines, before, after: self.checkpoint.clone() }
    }

    /// Returns the set of all lines emitted so far.
    pub(crate) fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }

    fn current_checkpoint(&self) -> Checkpoint {
        let until = if self.delay.is_zero() { SortKey::MAX } else { self.until };
        let frontier = Frontier { consumed: Arc::new(self.consumed.clone()), until };
        let emitted_through = self.emitted_through(&frontier.consumed);
        Checkpoint { start: Arc::clone(&self.start), completed: frontier.clone(), current: frontier, emitted_through }
    }

    /// Changes the bound of the pending lines, for the next [`Merger::drain_due`].
    pub(crate) fn set_max_bytes(&mut self, max_bytes: usize) {
        self.max_bytes = max_bytes;
    }

    pub(crate) fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }

    pub(crate) fn pending_lines(&self) -> usize {
        self.pending.len()
    }

    pub(crate) fn counts(&self) -> MergeCounts {
        self.counts
    }

    fn pop_into(&mut self, lines: &mut Vec<PendingLine>) {
        let Some(Reverse(pending)) = self.pending.pop() else { return };
        self.pending_bytes -= pending.bytes();
        let batch = (pending.key.source(), pending.line().seq);
        if let Some(remaining) = self.pending_batches.get_mut(&batch) {
            *remaining -= 1;
            if *remaining == 0 {
                self.pending_batches.remove(&batch);
            }
        }
        lines.push(pending);
    }

    /// Returns the number of pending lines that are older than one already emitted.
    fn count_late(&self) -> u64 {
        match self.pending.peek() {
            Some(Reverse(first)) if first.key <= self.until => {
                self.pending.iter().filter(|Reverse(pending)| pending.key <= self.until).count() as u64
            }
            _ => 0,
        }
    }

    fn emitted_through(&self, consumed: &Arc<Positions>) -> Arc<Positions> {
        if self.pending_batches.is_empty() {
            return Arc::clone(consumed);
        }
        let emitted_through = consumed.iter().map(|(source, seq)| {
            let first = self.pending_batches.range((source, Seq::BEGINNING)..=(source, Seq::MAX)).next();
            first.map_or(seq, |((_, seq), _)| seq.previous())
        });
        Arc::new(emitted_through.collect())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use bytes::Bytes;
    use proptest::prelude::*;
    use tailwater_model::{LabelSet, Labels, SeqRange};

    use super::*;

    const A: SourceId = SourceId::new(0);
    const B: SourceId = SourceId::new(1);

    fn batch(seq: u64, lines: &[(i64, i64)]) -> Arc<MatchedBatch> {
        let labels = LabelSet::from(&Labels::from_pairs(vec![("a".into(), "b".into())]));
        let lines = lines.iter().enumerate().map(|(i, (timestamp, accepted_at))| MatchedLine {
            timestamp: Timestamp(*timestamp),
            accepted_at: Timestamp(*accepted_at),
            seq: Seq::new(seq),
            index: i as u32,
            offset: 0,
            len: 1,
            labels: labels.clone(),
            stream_hash: 0,
        });
        let lines = lines.collect();
        Arc::new(MatchedBatch {
            through: Seq::new(seq),
            watermark: Timestamp(0),
            text: Bytes::from_static(b"x"),
            lines,
        })
    }

    fn times(merged: &MergedBatch) -> Vec<i64> {
        merged.lines.iter().map(|h| h.line().timestamp.nanos()).collect()
    }

    #[test]
    fn lines_without_delay_are_emitted_at_once() {
        let mut m = Merger::new(Positions::default(), Duration::ZERO, 1 << 20);
        m.push_batch(A, &batch(1, &[(5, 9), (3, 9)]));
        assert_eq!(times(&m.drain_due(Timestamp(10))), [3, 5]);
        m.push_batch(B, &batch(1, &[(4, 9)]));
        assert_eq!(times(&m.drain_due(Timestamp(10))), [4]);
        assert_eq!(m.counts(), MergeCounts { late: 1, forced: 0 });
        assert!(m.drain_due(Timestamp(10)).lines.is_empty());
    }

    #[test]
    fn lines_with_delay_are_merged_by_time() {
        let mut m = Merger::new(Positions::default(), Duration::from_nanos(10), 1 << 20);
        m.push_batch(A, &batch(1, &[(100, 100), (1_000_000, 103)]));
        m.push_batch(B, &batch(1, &[(99, 104)]));
        assert_eq!(m.next_due(), Some(Timestamp(109)));
        assert!(times(&m.drain_due(Timestamp(108))).is_empty());
        assert_eq!(times(&m.drain_due(Timestamp(110))), [99, 100]);
        assert_eq!(times(&m.drain_due(Timestamp(113))), [1_000_000]);
        m.push_batch(B, &batch(2, &[(50, 120)]));
        assert_eq!(times(&m.drain_due(Timestamp(120))), [50]);
        assert_eq!(m.counts().late, 1);
    }

    #[test]
    fn delayed_lines_leave_when_the_clock_is_set_back() {
        let ahead = 7_200_000_000_000;
        let mut m = Merger::new(Positions::default(), Duration::from_secs(5), 1 << 20);
        m.push_batch(A, &batch(1, &[(ahead, ahead)]));
        assert!(m.drain_due(Timestamp(ahead)).lines.is_empty());

        m.push_batch(A, &batch(2, &[(1, 1)]));
        assert_eq!(times(&m.drain_due(Timestamp(1))), [1, ahead]);
    }

    #[test]
    fn full_buffer_emits_oldest_lines() {
        let mut m = Merger::new(Positions::default(), Duration::from_secs(5), 2 * (PENDING_LINE_OVERHEAD + 1));
        m.push_batch(A, &batch(1, &[(4, 4), (2, 4), (3, 4)]));
        assert_eq!(times(&m.drain_due(Timestamp(5))), [2]);
        assert_eq!(m.counts().forced, 1);
    }

    /// Source, batch and index of a line.
    type Id = (SourceId, Seq, u32);

    /// Index of a source, the last batch before its start, lines, and the time until the next step.
    /// A known index means another batch of that source.
    type MergeStep = (usize, u64, Vec<(i64, i64)>, i64);

    fn merge_steps() -> impl Strategy<Value = Vec<MergeStep>> {
        let lines = prop::collection::vec((0i64..100, 0i64..100), 0..6);
        prop::collection::vec((0usize..6, 0u64..4, lines, 0i64..30), 1..50)
    }

    /// Returns the lines that a catch-up from one checkpoint to a later one delivers.
    fn difference(all: &[(SourceId, Arc<MatchedBatch>)], from: &Checkpoint, to: &Checkpoint) -> Vec<Id> {
        let read = all.iter().flat_map(|(source, batch)| {
            let after = from.emitted_through.seq(*source).max(to.start.seq(*source));
            let range = SeqRange::new(after, to.consumed(*source));
            batch.lines.iter().filter(move |l| range.contains(l.seq)).map(|l| (*source, l))
        });
        let missing = read.filter(|(source, l)| !from.contains(*source, l) && to.contains(*source, l));
        missing.map(|(source, l)| (source, l.seq, l.index)).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        /// For any events, delays and starts of sources, each line is emitted once. Every
        /// checkpoint contains exactly the lines emitted so far, and the difference of any two is
        /// the lines emitted between them.
        #[test]
        fn checkpoints_contain_exactly_the_emitted_lines(
            delay in prop_oneof![Just(0u64), 1u64..50],
            max_bytes in prop_oneof![Just(1usize << 20), Just(3 * PENDING_LINE_OVERHEAD)],
            steps in merge_steps(),
            cut in any::<prop::sample::Index>(),
        ) {
            let mut m = Merger::new(Positions::default(), Duration::from_nanos(delay), max_bytes);
            let (mut seqs, mut starts, mut now) = (Vec::<u64>::new(), Vec::<Seq>::new(), 0);
            let mut all: Vec<(SourceId, Arc<MatchedBatch>)> = Vec::new();
            let mut out: HashSet<Id> = HashSet::new();
            // Number of each line in the order of emission, by source, batch and index.
            let mut numbers = [[[usize::MAX; 6]; 64]; 4];
            // Checkpoints with the number of lines emitted before them.
            let mut checkpoints = vec![(m.checkpoint().clone(), 0)];
            let mut expected = 0;
            for (which, before, lines, wait) in steps {
                now += wait;
                if which >= seqs.len() && seqs.len() < 4 {
                    // The log is not empty: lines before the start of the source are never emitted,
                    // but they are in each checkpoint that names the source.
                    let source = SourceId::new(seqs.len());
                    for seq in 1..=before {
                        all.push((source, batch(seq, &lines)));
                    }
                    m.start_source(source, Seq::new(before));
                    seqs.push(before);
                    starts.push(Seq::new(before));
                } else {
                    let source = SourceId::new(which % seqs.len());
                    let seq = &mut seqs[which % starts.len()];
                    *seq += 1;
                    let b = batch(*seq, &lines);
                    m.push_batch(source, &b);
                    // A restarted follow stream may repeat a batch.
                    m.push_batch(source, &b);
                    expected += lines.len();
                    all.push((source, b));
                }
                let merged = m.drain_due(Timestamp(now));
                let check = |checkpoint: &Checkpoint, out: &HashSet<Id>| {
                    for (source, b) in all.iter().filter(|(source, _)| checkpoint.start.names(*source)) {
                        for line in &b.lines {
                            let old = line.seq <= starts[source.index()];
                            let given = old || out.contains(&(*source, line.seq, line.index));
                            prop_assert_eq!(checkpoint.contains(*source, line), given);
                            prop_assert!(given || line.seq > checkpoint.emitted_through.seq(*source));
                        }
                    }
                    Ok(())
                };
                // A checkpoint within the batch, as at the end of a frame.
                if !merged.lines.is_empty() {
                    let index = cut.index(merged.lines.len());
                    let mut half = out.clone();
                    half.extend(merged.lines[..=index].iter().map(|h| (h.key.source(), h.line().seq, h.line().index)));
                    let checkpoint = merged.checkpoint_at(merged.lines[index].key);
                    check(&checkpoint, &half)?;
                    checkpoints.push((checkpoint, half.len()));
                }
                for pending in &merged.lines {
                    numbers[pending.key.source().index()][pending.line().seq.get() as usize][pending.line().index as usize] = out.len();
                    prop_assert!(out.insert((pending.key.source(), pending.line().seq, pending.line().index)), "twice");
                }
                prop_assert!(merged.lines.is_sorted());
                check(&merged.after, &out)?;
                check(m.checkpoint(), &out)?;
                checkpoints.push((merged.after, out.len()));
            }
            for (index, (to, until)) in checkpoints.iter().enumerate() {
                for (from, had) in &checkpoints[..index] {
                    let found = difference(&all, from, to);
                    prop_assert_eq!(found.len(), until - had);
                    for (source, seq, index) in found {
                        prop_assert!((*had..*until).contains(&numbers[source.index()][seq.get() as usize][index as usize]));
                    }
                }
            }
            let rest = m.drain_due(Timestamp(1_000_000));
            prop_assert_eq!(out.len() + rest.lines.len(), expected);
            prop_assert_eq!(m.pending_lines(), 0);
        }
    }
}
