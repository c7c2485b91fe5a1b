//! The segments of a log.
//!
//! Invariants:
//! * The list is never empty, and only its last segment grows.
//! * Adding a segment takes amortized constant time, and so does the size of the log.
//! * Snapshots never change. The list is copied if it changes while one exists.
//! * The newest [`HELD_SEGMENTS`] at most hold their files open.

use std::sync::Arc;

use tailwater_model::Seq;

use super::index::stretch_bytes;
use super::segment::Segment;

/// Number of segments whose files stay open. They are usually synced by then, through the
/// descriptor that wrote them, to which the kernel reports every failed write.
const HELD_SEGMENTS: usize = 4;

/// Snapshot of the segments, oldest first. Never empty.
pub(super) type Segments = Arc<Vec<Arc<Segment>>>;

pub(super) struct SegmentList {
    segments: Segments,
    /// Size of all segments but the last, in bytes.
    sealed_bytes: u64,
    /// Size of new stretches in the indexes, in bytes.
    stretch_bytes: u64,
}

impl SegmentList {
    pub(super) fn new(segments: Vec<Arc<Segment>>) -> Self {
        let mut list = Self { segments: Arc::new(segments), sealed_bytes: 0, stretch_bytes: 0 };
        list.edit(|_| ());
        list.stretch_bytes = stretch_bytes(list.bytes());
        list
    }

    pub(super) fn as_slice(&self) -> &[Arc<Segment>] {
        &self.segments
    }

    pub(super) fn snapshot(&self) -> Segments {
        Arc::clone(&self.segments)
    }

    /// The segments that end at a sequence number or later.
    pub(super) fn reaching(&self, seq: Seq) -> &[Arc<Segment>] {
        &self.segments[self.segments.partition_point(|segment| segment.last() < seq)..]
    }

    /// Size of all segments in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.sealed_bytes + self.segments.last().map_or(0, |last| last.bytes())
    }

    pub(super) fn stretch_bytes(&self) -> u64 {
        self.stretch_bytes
    }

    pub(super) fn push(&mut self, segment: Arc<Segment>) {
        self.sealed_bytes = self.bytes();
        // All indexes are coarsened each time the log doubles.
        let stretch_bytes = stretch_bytes(self.sealed_bytes);
        let coarsened = if stretch_bytes > self.stretch_bytes { self.segments.len() } else { 1 };
        for segment in self.segments.iter().rev().take(coarsened) {
            segment.state.write().index.coarsen(stretch_bytes);
        }
        self.stretch_bytes = stretch_bytes;
        Arc::make_mut(&mut self.segments).push(segment);
        if let Some(old) = self.segments.iter().rev().nth(HELD_SEGMENTS) {
            old.file.release();
        }
    }

    /// Removes the oldest segments if they are still listed. They must not include the last.
    pub(super) fn remove_oldest(&mut self, oldest: &[Arc<Segment>]) {
        let is_oldest = |segment: &&Arc<Segment>| oldest.iter().any(|old| Arc::ptr_eq(old, segment));
        let count = self.segments.iter().take_while(is_oldest).count();
        let removed: u64 = Arc::make_mut(&mut self.segments).drain(..count).map(|segment| segment.bytes()).sum();
        self.sealed_bytes = self.sealed_bytes.saturating_sub(removed);
    }

    /// Changes the list, or the sizes of its segments, in any way. Takes linear time.
    pub(super) fn edit(&mut self, edit: impl FnOnce(&mut Vec<Arc<Segment>>)) {
        edit(Arc::make_mut(&mut self.segments));
        self.sealed_bytes = self.segments.iter().rev().skip(1).map(|segment| segment.bytes()).sum();
        self.segments.iter().rev().skip(HELD_SEGMENTS).for_each(|old| old.file.release());
    }
}
