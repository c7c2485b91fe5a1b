//! Queue of a scan: items that wait for a worker, and fetches in flight.

use std::collections::{BinaryHeap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use tokio::task::JoinHandle;

use super::SegmentEntries;
use super::page_scheduler::MAX_FETCHES;
use crate::Error;
use crate::block_reader::{Block, OpenBlock};
use crate::entries::Entries;

/// Number of queued pages above which further blocks are not opened ahead of time.
const MAX_QUEUED_PAGES: usize = 256;

/// Order in which items are processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScanOrder {
    /// Cheapest order.
    Any,
    /// Earliest timestamp first.
    Oldest,
    /// Latest timestamp first.
    Newest,
}

impl ScanOrder {
    /// Returns the priority of a time range. Higher ranks are processed first.
    pub(super) fn rank(self, min: i64, max: i64) -> i64 {
        match self {
            Self::Any => 0,
            Self::Oldest => !min,
            Self::Newest => max,
        }
    }

    /// Returns the best timestamp of an item with this rank.
    pub(super) fn best(self, rank: i64) -> i64 {
        if self == Self::Oldest { !rank } else { rank }
    }
}

/// Item in the queue.
pub(super) struct Queued<T> {
    pub(super) rank: i64,
    /// Sequence number. Of items with equal rank, the lowest comes first.
    pub(super) serial: u64,
    pub(super) item: T,
}

impl<T> PartialEq for Queued<T> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<T> Eq for Queued<T> {}

impl<T> PartialOrd for Queued<T> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> Ord for Queued<T> {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.rank.cmp(&other.rank).then_with(|| other.serial.cmp(&self.serial))
    }
}

/// Item that needs no fetch by the scheduler.
pub(super) enum ReadyUnit {
    Batch(Arc<Entries>),
    Segment(Arc<dyn SegmentEntries>),
}

/// Open block with the pages that workers have claimed.
pub(super) struct BlockPages {
    pub(super) opened: OpenBlock,
    claimed: Box<[AtomicBool]>,
}

impl BlockPages {
    pub(super) fn claim(&self, number: usize) -> bool {
        self.claimed.get(number).is_some_and(|flag| !flag.swap(true, Ordering::Relaxed))
    }
}

/// Pages or row groups that are fetched together.
pub(super) struct PageGroup {
    pub(super) source: Arc<BlockPages>,
    /// Numbers of the items of `source`.
    pub(super) items: Range<usize>,
    pub(super) bytes: u64,
    /// Fetch of the pages; `None` if no bytes are needed.
    pub(super) task: Option<FetchTask>,
}

/// Fetch that is aborted on drop.
pub(super) struct FetchTask(pub(super) JoinHandle<Result<Vec<Bytes>, Error>>);

impl Drop for FetchTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

pub(super) enum QueueItem {
    ReadyUnit(ReadyUnit),
    PageGroup(PageGroup),
}

#[derive(Default)]
pub(super) struct QueueState {
    /// Items sorted by rank, best last. None is added after the start.
    pub(super) ready: Vec<Queued<ReadyUnit>>,
    pub(super) blocks: BinaryHeap<Queued<Arc<Block>>>,
    pub(super) pages: BinaryHeap<Queued<(Arc<BlockPages>, usize)>>,
    pub(super) in_flight: VecDeque<PageGroup>,
    pub(super) in_flight_bytes: u64,
    /// Number of blocks that are being opened.
    pub(super) opening: usize,
    /// Number of blocks opened so far, including failures.
    pub(super) opened: usize,
    /// Number of completed fetches.
    pub(super) fetches: usize,
    pub(super) fetched: u64,
    pub(super) serial: u64,
    /// True if the scan reads so little of each item that it fetches far ahead from the start.
    pub(super) is_narrow: bool,
}

impl QueueState {
    pub(super) fn clear(&mut self) {
        self.ready.clear();
        self.blocks.clear();
        self.pages.clear();
        self.in_flight.clear();
        self.in_flight_bytes = 0;
    }

    pub(super) fn add_block(&mut self, opened: OpenBlock, order: ScanOrder) {
        let claimed = (0..opened.len()).map(|_| AtomicBool::new(false)).collect();
        self.is_narrow |= opened.is_narrow();
        let source = Arc::new(BlockPages { opened, claimed });
        for number in 0..source.opened.len() {
            let Some((min, max)) = source.opened.times(number) else { continue };
            let rank = order.rank(min, max);
            self.serial += 1;
            self.pages.push(Queued { rank, serial: self.serial, item: (Arc::clone(&source), number) });
        }
    }

    /// Returns true if a block of this rank should be opened: its rank is the best, or the scan is
    /// long and few pages are queued.
    pub(super) fn should_open(&self, rank: i64, in_order: bool) -> bool {
        let few = self.pages.len() < MAX_QUEUED_PAGES;
        if !in_order {
            return few;
        }
        let best = self.ready.last().is_none_or(|other| other.rank <= rank)
            && self.pages.peek().is_none_or(|other| other.rank <= rank);
        best || (few && (self.fetches >= MAX_FETCHES || self.is_narrow))
    }

    pub(super) fn dequeue(&mut self, number: usize) -> Option<QueueItem> {
        let group = self.in_flight.remove(number)?;
        self.in_flight_bytes -= group.bytes;
        self.fetches += 1;
        self.fetched += group.bytes;
        Some(QueueItem::PageGroup(group))
    }
}

impl PageGroup {
    pub(super) fn is_ready(&self) -> bool {
        self.task.as_ref().is_none_or(|fetch| fetch.0.is_finished())
    }
}
