//! The newest batches, in memory, and line counts at evicted batches.
//!
//! Invariants:
//! * All batches that readers may see from [`RecentBatches::first`] on are here, in order. Sequence
//!   numbers are missing between two batches only if no reader could ever see a batch with them.
//! * Batches and line counts together stay within the log's memory, but the newest batch stays
//!   whatever its size.
//! * Batches that only a running flush keeps in memory count too, up to three quarters of it.
//! * The oldest batches are evicted first. Each leaves a sample: the number of lines that its
//!   tenant had until then. Samples are bounded too. Before the oldest sample, the size of a gap is
//!   a lower bound.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use smallvec::SmallVec;
use tailwater_model::{Seq, SeqRange};
use tailwater_wire::log::Gap;

use super::{Account, EvictedTotals, Fetched};
use crate::batch::Batch;

/// Maximum number of batches that a fetch returns.
pub(super) const FETCH_BATCHES: usize = 8;

/// Maximum number of batches that are scanned under one lock.
pub(super) const SCAN_BATCHES: usize = 256;

/// Maximum number of line counts.
const MAX_SAMPLES: usize = 1 << 17;

/// Number of line counts that even the smallest log keeps.
const MIN_SAMPLES: usize = 64;

/// Line counts take at most one part in this many of the log's memory.
const SAMPLES_SHARE: usize = 64;

/// Batches in memory; see [the module](self).
#[derive(Debug)]
pub(super) struct RecentBatches {
    /// No batch before this number is in memory.
    pub(super) first: Seq,
    /// Last number that readers may have seen.
    pub(super) head: Seq,
    pub(super) batches: VecDeque<Arc<Batch>>,
    /// Memory of the batches, in bytes.
    bytes: usize,
    max_bytes: usize,
    /// Set while a flush runs.
    pub(super) pinned: Option<Pinned>,
    /// Latest timestamp of all batches ever added.
    max_timestamp: i64,
    /// Latest timestamp of all evicted batches.
    pub(super) max_evicted_timestamp: Option<i64>,
    /// Bytes of the entries of all batches since the log was opened.
    pub(super) entry_bytes: u64,
    /// One sample per evicted batch, oldest first.
    line_counts: VecDeque<LineCountSample>,
    max_samples: usize,
    /// Gaps that begin before this batch may have more lines than the samples show.
    exact_after: Seq,
    /// Last flushed batch that a replica has skipped. It never saw whose lines those batches had,
    /// so its line counts cannot prove that a gap before this batch is empty.
    pub(super) unseen_through: Seq,
    /// True if line counts of former tenants are lost.
    forgot_tenants: bool,
    pub(super) evicted: EvictedTotals,
}

/// The batches that a flush keeps in memory.
#[derive(Debug, Default)]
pub(super) struct Pinned {
    /// Last of them.
    through: Seq,
    /// First of them.
    first: Option<Seq>,
    /// Memory of those that are not among the recent batches, in bytes.
    bytes: usize,
}

/// Number of a tenant's lines up to an evicted batch.
#[derive(Debug)]
struct LineCountSample {
    seq: Seq,
    account: Arc<Account>,
    /// Value of [`Batch::tenant_lines`].
    lines: u64,
}

fn max_samples(max_bytes: usize) -> usize {
    (max_bytes / SAMPLES_SHARE / size_of::<LineCountSample>()).clamp(MIN_SAMPLES, MAX_SAMPLES)
}

/// Evicted batches. Callers drop them after they have released the log's lock.
pub(super) type Evicted = SmallVec<Arc<Batch>, 4>;

impl RecentBatches {
    /// Creates an empty buffer, whose first batch will follow `head`.
    pub(super) fn new(max_bytes: usize, head: Seq) -> Self {
        Self {
            first: head.next(),
            head,
            batches: VecDeque::new(),
            bytes: 0,
            max_bytes,
            pinned: None,
            max_timestamp: i64::MIN,
            max_evicted_timestamp: None,
            entry_bytes: 0,
            line_counts: VecDeque::new(),
            max_samples: max_samples(max_bytes),
            exact_after: head,
            unseen_through: Seq::BEGINNING,
            forgot_tenants: head > Seq::BEGINNING,
            evicted: EvictedTotals::default(),
        }
    }

    pub(super) fn max_bytes(&self) -> usize {
        self.max_bytes
    }

    /// Changes the memory limit and evicts batches beyond it.
    pub(super) fn set_max_bytes(&mut self, max_bytes: usize, evicted: &mut Evicted) {
        self.max_bytes = max_bytes;
        self.max_samples = max_samples(max_bytes);
        self.evict(evicted);
    }

    /// Memory of batches and line counts, in bytes.
    pub(super) fn memory(&self) -> usize {
        self.bytes + self.line_counts.len() * size_of::<LineCountSample>()
    }

    /// Adds a batch that has its position after all others, and evicts old ones if necessary.
    pub(super) fn add(&mut self, mut batch: Batch, evicted: &mut Evicted) {
        let account = &batch.account;
        account.total.store(batch.tenant_lines, Ordering::Relaxed);
        account.batches.fetch_add(1, Ordering::Relaxed);
        account.last.store(batch.seq, Ordering::Relaxed);
        self.max_timestamp = self.max_timestamp.max(batch.max);
        batch.cumulative_max = self.max_timestamp;
        batch.bytes_before = self.entry_bytes;
        self.entry_bytes = self.entry_bytes.saturating_add(batch.entry_bytes);
        self.bytes += batch.memory();
        self.head = batch.seq;
        self.batches.push_back(Arc::new(batch));
        self.evict(evicted);
    }

    /// Adds further batches of the running flush, if there is one.
    pub(super) fn pin(&mut self, batches: &[Arc<Batch>], evicted: &mut Evicted) {
        let Some(pinned) = &mut self.pinned else { return };
        for batch in batches {
            (pinned.first, pinned.through) = (pinned.first.or(Some(batch.seq)), batch.seq);
            pinned.bytes += if batch.seq < self.first { batch.memory() } else { 0 };
        }
        self.evict(evicted);
    }

    fn evict(&mut self, evicted: &mut Evicted) {
        let pinned = |recent: &Self| recent.pinned.as_ref().map_or(0, |p| p.bytes.min(recent.max_bytes / 4 * 3));
        while self.memory() + pinned(self) > self.max_bytes && self.batches.len() > 1 {
            evicted.extend(self.evict_oldest());
        }
    }

    /// Evicts the oldest batches for as long as they pass a test.
    pub(super) fn evict_while(&mut self, is_due: impl Fn(&Batch) -> bool, evicted: &mut Evicted) {
        while self.batches.front().is_some_and(|batch| is_due(batch)) {
            evicted.extend(self.evict_oldest());
        }
    }

    /// Evicts all batches and marks the numbers up to `head` as used.
    pub(super) fn evict_through(&mut self, head: Seq, evicted: &mut Evicted) {
        while let Some(batch) = self.evict_oldest() {
            evicted.push(batch);
        }
        self.head = self.head.max(head);
        self.first = self.head.next();
    }

    /// Marks the numbers up to `head` as used. No reader ever saw batches with them.
    pub(super) fn skip(&mut self, head: Seq) {
        if self.batches.is_empty() {
            self.first = self.first.max(head.next());
        }
        self.head = self.head.max(head);
    }

    fn evict_oldest(&mut self) -> Option<Arc<Batch>> {
        let batch = self.batches.pop_front()?;
        self.first = batch.seq + 1;
        self.bytes -= batch.memory();
        if let Some(pinned) = &mut self.pinned
            && pinned.first.is_some_and(|first| (first..=pinned.through).contains(&batch.seq))
        {
            pinned.bytes += batch.memory();
        }
        self.max_evicted_timestamp = Some(batch.cumulative_max);
        self.evicted.batches += 1;
        self.evicted.lines += batch.lines();
        batch.account.batches.fetch_sub(1, Ordering::Relaxed);
        batch.account.evicted.store(batch.tenant_lines, Ordering::Relaxed);
        while self.line_counts.len() >= self.max_samples {
            if let Some(sample) = self.line_counts.pop_front() {
                sample.account.unsampled.store(sample.lines, Ordering::Relaxed);
                self.exact_after = self.exact_after.max(sample.seq);
            }
        }
        self.line_counts.push_back(LineCountSample {
            seq: batch.seq,
            account: Arc::clone(&batch.account),
            lines: batch.tenant_lines,
        });
        Some(batch)
    }

    /// Index of the first batch with this number or a greater one.
    pub(super) fn index_of(&self, seq: Seq) -> usize {
        let (Some(first), Some(last)) = (self.batches.front(), self.batches.back()) else { return 0 };
        if last.seq - first.seq + 1 == self.batches.len() as u64 {
            let index = usize::try_from(seq - first.seq).unwrap_or(usize::MAX);
            return index.min(self.batches.len());
        }
        self.batches.partition_point(|batch| batch.seq < seq)
    }

    /// Number of a batch before which all timestamps are before `time`.
    pub(super) fn first_reaching(&self, time: i64) -> Seq {
        let index = self.batches.partition_point(|batch| batch.cumulative_max < time);
        self.batches.get(index).map_or(self.head.next(), |batch| batch.seq)
    }

    /// Fetches some of the tenant's batches after `after` and up to `through`. The batch that
    /// follows `after` must not be evicted.
    pub(super) fn fetch(&self, account: &Arc<Account>, after: Seq, through: Seq) -> Fetched {
        let end = through.min(self.head);
        let mut batches = SmallVec::new();
        let mut scanned_through = after;
        for (scanned, batch) in self.batches.range(self.index_of(after + 1)..).enumerate() {
            if batch.seq > end {
                break;
            }
            if scanned == SCAN_BATCHES || batches.len() == FETCH_BATCHES {
                return Fetched::Batches { batches, through: scanned_through };
            }
            scanned_through = batch.seq;
            if Arc::ptr_eq(&batch.account, account) {
                batches.push(Arc::clone(batch));
            }
        }
        Fetched::Batches { batches, through: end.max(after) }
    }

    /// Counts the tenant's lines in a range of evicted batches. `seen`: number of its lines before
    /// the range, if known.
    pub(super) fn gap(&self, account: &Arc<Account>, range: SeqRange, seen: Option<u64>) -> Fetched {
        let end = if range.through + 1 == self.first {
            Some(account.evicted.load(Ordering::Relaxed))
        } else {
            self.lines_at(account, range.through)
        };
        let begin = seen.unwrap_or_else(|| self.sampled_lines(account, range.after));
        let has_counts = end.is_some() && (seen.is_some() || range.after >= self.exact_after);
        Fetched::Trimmed {
            gap: Gap { range, lines: end.map_or(0, |end| end.saturating_sub(begin)) },
            tenant_lines: end.or(seen),
            exact: has_counts && range.after >= self.unseen_through,
        }
    }

    /// Number of the tenant's lines up to an evicted batch, if known.
    pub(super) fn lines_at(&self, account: &Arc<Account>, seq: Seq) -> Option<u64> {
        match seq {
            Seq::BEGINNING if !self.forgot_tenants => Some(0),
            seq => (seq >= self.exact_after).then(|| self.sampled_lines(account, seq)),
        }
    }

    /// Number of the tenant's lines before its first batch in memory.
    pub(super) fn lines_before(&self, account: &Arc<Account>) -> u64 {
        let first = self.batches.iter().find(|batch| Arc::ptr_eq(&batch.account, account));
        first.map_or_else(|| account.total.load(Ordering::Relaxed), |b| b.tenant_lines.saturating_sub(b.lines()))
    }

    /// Number of the tenant's lines up to an evicted batch, according to the samples.
    fn sampled_lines(&self, account: &Arc<Account>, seq: Seq) -> u64 {
        let end = self.line_counts.partition_point(|sample| sample.seq <= seq);
        let last = self.line_counts.range(..end).rev().find(|sample| Arc::ptr_eq(&sample.account, account));
        last.map_or_else(|| account.unsampled.load(Ordering::Relaxed), |sample| sample.lines)
    }

    /// Marks the sizes of all gaps before the batches in memory as inexact.
    pub(super) fn forget_gaps(&mut self) {
        self.exact_after = self.exact_after.max(self.first);
        self.forgot_tenants = true;
    }
}
