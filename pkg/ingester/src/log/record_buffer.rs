//! The newest records, in memory, so that replication streams need not read them from disk.
//!
//! Invariants:
//! * Records are kept only while replication streams exist.
//! * The buffer has every record from `first` to `head`, in order, including those for missing
//!   sequence numbers.
//! * Payloads take at most [`MAX_BUFFER_BYTES`], and span at most [`MAX_BUFFER_TIME`]. A stream
//!   that falls behind the buffer continues from disk.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_model::{Seq, SeqRange, Timestamp};
use tailwater_wire::peer::ReplicatedRecord;
use tokio::sync::Notify;

/// Maximum bytes of payloads. (Small in tests, so that streams fall behind.)
const MAX_BUFFER_BYTES: usize = if cfg!(test) { 2 << 10 } else { 16 << 20 };

/// Maximum number of records. It also bounds the memory of records without a payload.
const MAX_BUFFER_RECORDS: usize = 1 << 16;

/// Maximum time from the oldest batch to the newest. Without it, the memory of a quiet log would
/// grow for hours with records that all replicas have.
const MAX_BUFFER_TIME: Duration = Duration::from_secs(30);

/// Maximum bytes of payloads in a chunk of several records. (Small in tests, so that several chunks
/// are needed.)
pub(super) const MAX_CHUNK_BYTES: usize = if cfg!(test) { 400 } else { 256 << 10 };

/// Maximum number of records in a chunk.
const MAX_CHUNK_RECORDS: usize = 4096;

/// Buffer of records for replication streams; see [the module](self).
#[derive(Debug, Default)]
pub(super) struct RecordBuffer {
    contents: Mutex<BufferContents>,
    /// Number of replication streams.
    streams: AtomicUsize,
    /// Notifies the streams of new records.
    pub(super) added: Notify,
}

#[derive(Debug, Default)]
struct BufferContents {
    records: VecDeque<ReplicatedRecord>,
    bytes: usize,
    /// Records before this number must be read from disk.
    first: Seq,
    /// Last number that readers may have seen.
    head: Seq,
}

/// Registration of a replication stream. The buffer keeps records while any exists.
#[derive(Debug)]
pub(super) struct BufferReaderGuard(Arc<RecordBuffer>);

/// Records that follow a position.
#[derive(Debug)]
pub(super) enum BufferedRecords {
    /// The next chunk.
    Chunk(Vec<ReplicatedRecord>),
    /// The position is the end of the log.
    None,
    /// The records up to this number must be read from disk.
    OnDisk(Seq),
}

fn payload_bytes(record: &ReplicatedRecord) -> usize {
    match record {
        ReplicatedRecord::Batch { payload, .. } => payload.len(),
        ReplicatedRecord::Missing { .. } => 0,
    }
}

fn accepted_at(record: &ReplicatedRecord) -> Option<Timestamp> {
    match record {
        ReplicatedRecord::Batch { accepted_at, .. } => Some(*accepted_at),
        ReplicatedRecord::Missing { .. } => None,
    }
}

/// Number of records, from the first on, that fit into a chunk. At least one, unless `records` is
/// empty.
pub(super) fn chunk_len<'a>(records: impl Iterator<Item = &'a ReplicatedRecord>) -> usize {
    let mut bytes = 0;
    let chunk = records.take(MAX_CHUNK_RECORDS).enumerate().take_while(|(index, record)| {
        bytes += payload_bytes(record);
        *index == 0 || bytes <= MAX_CHUNK_BYTES
    });
    chunk.count()
}

impl RecordBuffer {
    /// Returns true if replication streams exist.
    pub(super) fn is_used(&self) -> bool {
        self.streams.load(Ordering::Relaxed) > 0
    }

    /// Adds a batch that readers can see. `record` is `None` if its payload is not in memory.
    /// Called under the log's write lock.
    pub(super) fn add(&self, seq: Seq, record: Option<ReplicatedRecord>) {
        let mut contents = self.contents.lock();
        let before = std::mem::replace(&mut contents.head, seq);
        match record.filter(|record| self.is_used() && payload_bytes(record) <= MAX_BUFFER_BYTES) {
            Some(record) => {
                if before.next() < seq {
                    let range = SeqRange::new(before, seq.previous());
                    // An open log skips only the numbers of failed batches, which no reader saw.
                    contents.records.push_back(ReplicatedRecord::Missing { range, lost: false });
                }
                contents.bytes += payload_bytes(&record);
                contents.records.push_back(record);
                while contents.exceeds_limits() {
                    let Some(oldest) = contents.records.pop_front() else { break };
                    contents.bytes -= payload_bytes(&oldest);
                    contents.first = oldest.last() + 1;
                }
            }
            None => contents.clear(),
        }
        drop(contents);
        self.added.notify_waiters();
    }

    /// Marks the numbers up to `head` as used, and clears the buffer. Called under the log's write
    /// lock.
    pub(super) fn skip(&self, head: Seq) {
        let mut contents = self.contents.lock();
        contents.head = contents.head.max(head);
        contents.clear();
        drop(contents);
        self.added.notify_waiters();
    }

    /// Registers a replication stream.
    pub(super) fn add_reader(self: &Arc<Self>) -> BufferReaderGuard {
        // The lock excludes a concurrent drop of the last guard, which clears the buffer.
        let _contents = self.contents.lock();
        self.streams.fetch_add(1, Ordering::Relaxed);
        BufferReaderGuard(Arc::clone(self))
    }

    /// The records that follow a position.
    pub(super) fn after(&self, seq: Seq) -> BufferedRecords {
        let contents = self.contents.lock();
        if seq >= contents.head {
            return BufferedRecords::None;
        }
        if seq + 1 < contents.first {
            return BufferedRecords::OnDisk(contents.first.previous());
        }
        let begin = contents.records.partition_point(|record| record.last() <= seq);
        let count = chunk_len(contents.records.range(begin..));
        BufferedRecords::Chunk(contents.records.range(begin..begin + count).cloned().collect())
    }
}

impl BufferContents {
    fn exceeds_limits(&self) -> bool {
        let oldest = self.records.iter().find_map(accepted_at);
        let newest = self.records.back().and_then(accepted_at);
        self.bytes > MAX_BUFFER_BYTES
            || self.records.len() > MAX_BUFFER_RECORDS
            || oldest.zip(newest).is_some_and(|(oldest, newest)| newest.since(oldest) > MAX_BUFFER_TIME)
    }

    fn clear(&mut self) {
        self.records = VecDeque::new();
        self.bytes = 0;
        self.first = self.head + 1;
    }
}

impl Drop for BufferReaderGuard {
    fn drop(&mut self) {
        let mut contents = self.0.contents.lock();
        if self.0.streams.fetch_sub(1, Ordering::Relaxed) == 1 {
            contents.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tailwater_model::TenantId;

    use super::*;

    /// Adds a batch that was accepted in the second `seq`.
    fn add(buffer: &RecordBuffer, seq: u64, bytes: usize) {
        let record = ReplicatedRecord::Batch {
            seq: Seq::new(seq),
            accepted_at: Timestamp(0).saturating_add(Duration::from_secs(seq)),
            tenant: TenantId::parse("t").unwrap(),
            tenant_lines: seq,
            min: 0,
            max: 0,
            lines: 1,
            payload: Bytes::from(vec![0; bytes]),
        };
        buffer.add(Seq::new(seq), Some(record));
    }

    #[test]
    fn old_records_leave_a_buffer_that_has_room() {
        let buffer = Arc::new(RecordBuffer::default());
        let _reader_guard = buffer.add_reader();
        for seq in 1..=100 {
            add(&buffer, seq, 1);
        }

        assert!(matches!(buffer.after(Seq::new(1)), BufferedRecords::OnDisk(seq) if seq == Seq::new(69)));
        assert!(matches!(buffer.after(Seq::new(69)), BufferedRecords::Chunk(records) if records.len() == 31));
    }

    #[test]
    fn buffer_has_the_newest_records_while_subscribed() {
        let buffer = Arc::new(RecordBuffer::default());
        let is_on_disk = |after, through| matches!(buffer.after(Seq::new(after)), BufferedRecords::OnDisk(seq) if seq == Seq::new(through));
        buffer.skip(Seq::new(10));
        add(&buffer, 11, 10);
        let reader_guard = buffer.add_reader();
        assert!(matches!(buffer.after(Seq::new(11)), BufferedRecords::None));
        assert!(is_on_disk(10, 11));
        for seq in 12..=40 {
            add(&buffer, seq, 100);
        }
        add(&buffer, 43, 100);
        let BufferedRecords::OnDisk(on_disk) = buffer.after(Seq::new(11)) else { panic!() };
        assert!(on_disk > Seq::new(20) && on_disk < Seq::new(30));
        let (mut after, mut seen) = (on_disk, Vec::new());
        while let BufferedRecords::Chunk(records) = buffer.after(after) {
            assert!(records.iter().map(payload_bytes).sum::<usize>() <= MAX_CHUNK_BYTES);
            after = records.last().unwrap().last();
            seen.extend(records);
        }
        assert_eq!(after, Seq::new(43));
        let range = SeqRange::inclusive(Seq::new(41), Seq::new(42));
        assert!(seen.contains(&ReplicatedRecord::Missing { range, lost: false }));
        // A batch whose payload is unknown or too large must be read from disk.
        buffer.add(Seq::new(44), None);
        assert!(is_on_disk(43, 44));
        add(&buffer, 45, MAX_BUFFER_BYTES + 1);
        assert!(is_on_disk(43, 45));
        add(&buffer, 46, MAX_CHUNK_BYTES + 1);
        assert!(matches!(buffer.after(Seq::new(45)), BufferedRecords::Chunk(records) if records.len() == 1));
        drop(reader_guard);
        assert!(is_on_disk(45, 46));
    }
}
