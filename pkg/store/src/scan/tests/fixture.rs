//! Random entries in blocks, write-ahead log and memory, and the same entries as plain batches.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use proptest::prelude::*;
use tailwater_model::{Labels, LogId, Seq, SeqRange, Timestamp};
use tailwater_wire::log::LogError;
use tailwater_wire::push;
use tokio::runtime::Runtime;

use crate::block::{BlockOptions, BlockVersion, BlockWriter, Entry};
use crate::block_reader::{BlockReader, BlockRef, BlockScope};
use crate::catalog::{Catalog, Refresh};
use crate::deletes::Deletion;
use crate::entries::{Entries, EntryPosition, Run};
use crate::objects::Objects;
use crate::scan::{EntrySource, SegmentEntries, Unit};
use crate::{Error, Stream};

pub(super) const STREAMS: [&[(&str, &str)]; 4] =
    [&[("app", "a")], &[("app", "a"), ("n", "1")], &[("app", "b")], &[("app", "b"), ("level", "info")]];

pub(super) const LINES: [&str; 8] = [
    "v=1",
    "v=2 x=yard level=error",
    "the needle in the haystack v=4",
    "The NEEDLE at the end",
    "",
    r#"{"x":"yard","v":8}"#,
    "GET /api/v1/users 500",
    "v=NaN status=500 needles",
];

pub(super) const METADATA: [&[(&str, &str)]; 4] =
    [&[], &[("trace", "1")], &[("trace", "2"), ("x", "m")], &[("level", "warn")]];

/// Runtime of all tests, on which fetches run.
pub(super) static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap());

pub(super) const OWN: u128 = 7;

/// Unit of timestamps, because query ranges are in milliseconds.
pub(super) const MS: i64 = 1_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Line {
    pub(super) stream: usize,
    pub(super) time: i64,
    pub(super) line: usize,
    pub(super) metadata: usize,
}

/// Batch of the own log or of another one.
#[derive(Clone, Debug)]
pub(super) struct Batch {
    pub(super) log: u128,
    pub(super) log_seq: Seq,
    pub(super) accepted_at: i64,
    /// Lines, sorted by stream.
    pub(super) lines: Vec<Line>,
}

impl Batch {
    /// Returns the sequence number in responses.
    pub(super) fn seq(&self) -> Seq {
        if self.log == OWN { self.log_seq } else { Seq::BEGINNING }
    }

    pub(super) fn entries(&self) -> Entries {
        let outgoing = |line: &Line| push::PushEntry {
            timestamp: Timestamp(line.time),
            line: LINES[line.line].as_bytes(),
            metadata: METADATA[line.metadata],
        };
        let body = push::encode_request([("{}", self.lines.iter().map(outgoing).collect::<Vec<_>>())]).unwrap();
        let plain = tailwater_wire::compress::snappy(&body, &tailwater_wire::compress::BodyLimits::default()).unwrap();
        let push = push::decode_protobuf(Bytes::from(plain)).unwrap();
        let mut runs: Vec<Run> = Vec::new();
        let mut of = None;
        for (number, line) in self.lines.iter().enumerate() {
            if of != Some(line.stream) {
                of = Some(line.stream);
                let stream = Arc::new(Stream::new(labels(line.stream)));
                runs.push(Run { stream, first: number as u32, len: 0, min: i64::MAX, max: i64::MIN, bytes: 0 });
            }
            let run = runs.last_mut().unwrap();
            run.len += 1;
            (run.min, run.max) = (run.min.min(line.time), run.max.max(line.time));
            run.bytes += LINES[line.line].len() as u64;
        }
        let mut entries = Entries::from_batch(runs, push);
        entries.set_position(self.seq(), Timestamp(self.accepted_at));
        entries
    }
}

pub(super) fn labels(stream: usize) -> Labels {
    Labels::from_pairs(STREAMS[stream].iter().map(|(n, v)| ((*n).into(), (*v).into())).collect())
}

/// Creates batches in the order of acceptance: those of two other logs, then those of the own log.
pub(super) fn batches() -> impl Strategy<Value = Vec<Batch>> {
    let time = prop_oneof![4 => 0_i64..4, 1 => -14_i64..4];
    let line = (0..STREAMS.len(), time, 0..LINES.len(), prop_oneof![2 => Just(0), 1 => 0..METADATA.len()]);
    let batch = (prop::collection::vec(line, 1..12), 0..4_u8, 0..3_usize);
    (prop::collection::vec(batch, 1..14), 0..5_usize).prop_map(|(all, earlier)| {
        let mut batches: Vec<Batch> = Vec::new();
        for (number, (lines, again, back)) in all.into_iter().enumerate() {
            let (log, log_seq) = match number {
                n if n >= earlier => (OWN, (n - earlier + 1) as u64),
                n => (1 + n as u128 % 2, 10 + n as u64),
            };
            let base = number as i64 * 3;
            let mut lines: Vec<Line> = lines
                .into_iter()
                .map(|(stream, time, line, metadata)| Line { stream, time: (base + time) * MS, line, metadata })
                .collect();
            // Some lines are sent twice.
            if again == 0
                && let Some(before) = number.checked_sub(1 + back).and_then(|n| batches.get(n))
            {
                lines.extend_from_slice(&before.lines);
            }
            // Some batches have equal lines, of which earlier batches have fewer or as many.
            lines.extend_from_within(lines.len().saturating_sub(back)..);
            lines.sort_by_key(|line| line.stream);
            batches.push(Batch { log, log_seq: Seq::new(log_seq), accepted_at: 1000 + number as i64, lines });
        }
        batches
    })
}

/// Distribution of the batches.
#[derive(Clone, Debug)]
pub(super) struct Layout {
    /// Last own batch of the blocks up to the boundary.
    pub(super) covered: Seq,
    /// End of the flush before the last one.
    pub(super) cut: Seq,
    /// Number of further batches in a block beyond the boundary.
    pub(super) torn: u64,
    /// Last own batch in the write-ahead log.
    pub(super) on_disk: Seq,
    /// Timestamp at which blocks are split.
    pub(super) day: i64,
    /// True if blocks of other logs are merged with the first flush.
    pub(super) merged: bool,
    pub(super) page_bytes: usize,
    pub(super) cache_bytes: usize,
    /// Bit i is set if the i-th block has version 2.
    pub(super) columnar_blocks: u8,
}

pub(super) fn layouts() -> impl Strategy<Value = Layout> {
    let places = (0..14_u64, 0..14_u64, 0..3_u64, 0..14_u64);
    let cache_bytes = prop_oneof![Just(0), Just(4 << 10), Just(1 << 20)];
    let columnar_blocks = prop_oneof![Just(0), Just(u8::MAX), any::<u8>()];
    (places, 0..40_i64, any::<bool>(), 1..120_usize, cache_bytes, columnar_blocks).prop_map(
        |((covered, cut, torn, on_disk), day, merged, page_bytes, cache_bytes, columnar_blocks)| Layout {
            columnar_blocks,
            covered: Seq::new(covered),
            cut: Seq::new(cut.min(covered)),
            torn: Seq::new(torn).get(),
            on_disk: Seq::new(on_disk.max(covered)),
            day: day * MS,
            merged,
            page_bytes,
            cache_bytes,
        },
    )
}

/// Entries of a tenant in their places.
pub(super) struct ScanFixture {
    pub(super) objects: Objects,
    pub(super) reader: BlockReader,
    pub(super) blocks: Vec<BlockRef>,
    pub(super) deletions: Arc<[Deletion]>,
    columnar_blocks: u8,
    covered: Seq,
    on_disk: Seq,
    batches: Vec<(Seq, Arc<Entries>)>,
}

/// Creates a reader with an empty catalog.
pub(super) fn reader(objects: &Objects, cache_bytes: usize) -> BlockReader {
    let catalog = Arc::new(Catalog::new(objects.clone(), Refresh::Exclusive));
    BlockReader::new(catalog, None, cache_bytes, RUNTIME.handle().clone())
}

static NEXT: AtomicUsize = AtomicUsize::new(0);

impl ScanFixture {
    pub(super) fn new(batches: &[Batch], layout: &Layout) -> Self {
        let objects = Objects::open("memory:", &crate::objects::Options::default()).unwrap();
        let reader = reader(&objects, layout.cache_bytes);
        let mut fixture = Self {
            objects,
            reader,
            blocks: Vec::new(),
            deletions: Arc::default(),
            columnar_blocks: layout.columnar_blocks,
            covered: layout.covered,
            on_disk: layout.on_disk,
            batches: Vec::new(),
        };
        let own_batches = |after: Seq, through: Seq| {
            move |batch: &&Batch| batch.log == OWN && SeqRange::new(after, through).contains(batch.log_seq)
        };
        let earlier = |batch: &&Batch| batch.log != OWN;
        let mut cuts: Vec<Vec<&Batch>> = vec![
            batches.iter().filter(own_batches(Seq::BEGINNING, layout.cut)).collect(),
            batches.iter().filter(own_batches(layout.cut, layout.covered)).collect(),
            batches.iter().filter(own_batches(layout.covered, layout.covered + layout.torn)).collect(),
        ];
        if layout.merged {
            cuts[0].extend(batches.iter().filter(earlier));
        } else {
            cuts.push(batches.iter().filter(earlier).collect());
        }
        for cut in cuts {
            for early in [true, false] {
                fixture.write(&cut, |line| (line.time < layout.day) == early, layout.page_bytes);
            }
        }
        let own_batches = batches.iter().filter(|batch| batch.log == OWN && batch.log_seq > layout.covered);
        fixture.batches = own_batches.map(|batch| (batch.log_seq, Arc::new(batch.entries()))).collect();
        fixture
    }

    /// Writes a block with the selected lines of the batches, unless there are none.
    pub(super) fn write(&mut self, batches: &[&Batch], takes: impl Fn(&Line) -> bool, page_bytes: usize) {
        let mut all = Vec::new();
        for batch in batches {
            for (line, index) in batch.lines.iter().zip(0..).filter(|(line, _)| takes(line)) {
                let position = EntryPosition { seq: batch.log_seq, index, accepted_at: Timestamp(batch.accepted_at) };
                all.push((labels(line.stream), batch.log, line.time, position, *line));
            }
        }
        all.sort_by(|a, b| (&a.0, a.1, a.2, a.3).cmp(&(&b.0, b.1, b.2, b.3)));
        let (Some(min), Some(max)) = (all.iter().map(|e| e.2).min(), all.iter().map(|e| e.2).max()) else { return };
        let is_columnar = self.columnar_blocks >> (self.blocks.len() % 8) & 1 == 1;
        let mut writer = BlockWriter::new(BlockOptions {
            version: if is_columnar { BlockVersion::V2 } else { BlockVersion::V1 },
            page_bytes,
            group_rows: page_bytes / 8,
            stripe_bytes: page_bytes * 30,
            ..BlockOptions::default()
        });
        let mut of = None;
        for (labels, log, timestamp, position, line) in &all {
            if of != Some((labels, log)) {
                of = Some((labels, log));
                writer.stream(labels, LogId::from_u128(*log));
            }
            let (text, metadata) = (LINES[line.line].as_bytes(), METADATA[line.metadata]);
            writer.entry(&Entry { timestamp: *timestamp, line: text, metadata, position: *position });
        }
        let path = format!("t/1970-01-01/{}.blk", NEXT.fetch_add(1, Ordering::Relaxed));
        let built = writer.finish().unwrap();
        RUNTIME.block_on(self.objects.put(&path, built.parts)).unwrap();
        self.blocks.push(BlockRef::new(path, (min, max), all.len() as u64));
    }
}

impl EntrySource for ScanFixture {
    fn log(&self) -> LogId {
        LogId::from_u128(OWN)
    }

    fn collect(&self, range: SeqRange, (first, last): (i64, i64)) -> Result<Vec<Unit>, LogError> {
        let boundaries = Arc::default();
        let other_logs = range.after == Seq::BEGINNING;
        let of_blocks = SeqRange { through: range.through.min(self.covered), ..range };
        let scope = BlockScope { own_log: self.log(), range: of_blocks, other_logs, boundaries };
        let blocks = self.blocks.iter().filter(|block| block.min <= last && block.max >= first).cloned();
        let mut units = self.reader.blocks(blocks, &scope);
        let in_range =
            self.batches.iter().filter(|(seq, batch)| range.contains(*seq) && batch.min <= last && batch.max >= first);
        let (disk, memory): (Vec<_>, Vec<_>) = in_range.cloned().partition(|(seq, _)| *seq <= self.on_disk);
        if !disk.is_empty() {
            units.push(Unit::Segment(Arc::new(Segment {
                entries: disk.into_iter().map(|(_, batch)| batch).collect(),
                batches: None,
            })));
        }
        units.extend(memory.into_iter().map(|(_, batch)| Unit::Batch(batch)));
        Ok(units)
    }

    fn deletions(&self) -> Result<Arc<[Deletion]>, LogError> {
        Ok(Arc::clone(&self.deletions))
    }
}

/// Some entries of the write-ahead log.
pub(super) struct Segment {
    pub(super) entries: Vec<Arc<Entries>>,
    pub(super) batches: Option<SeqRange>,
}

impl SegmentEntries for Segment {
    fn min(&self) -> i64 {
        self.entries.iter().map(|batch| batch.min).min().unwrap()
    }

    fn max(&self) -> i64 {
        self.entries.iter().map(|batch| batch.max).max().unwrap()
    }

    fn lines(&self) -> u64 {
        self.entries.iter().map(|batch| batch.lines()).sum()
    }

    fn batches(&self) -> Option<SeqRange> {
        self.batches
    }

    fn visit(&self, f: &mut dyn FnMut(Arc<Entries>) -> ControlFlow<()>) -> Result<(), Error> {
        for batch in &self.entries {
            if f(Arc::clone(batch)).is_break() {
                break;
            }
        }
        Ok(())
    }
}

/// The same entries as batches, without deletions.
pub(super) struct Plain(Vec<(Seq, Arc<Entries>)>);

impl Plain {
    pub(super) fn new(batches: &[Batch]) -> Self {
        Self(batches.iter().map(|batch| (batch.seq(), Arc::new(batch.entries()))).collect())
    }
}

impl EntrySource for Plain {
    fn log(&self) -> LogId {
        LogId::from_u128(OWN)
    }

    fn collect(&self, range: SeqRange, (first, last): (i64, i64)) -> Result<Vec<Unit>, LogError> {
        let in_range = self.0.iter().filter(|(seq, batch)| {
            let of_earlier = *seq == Seq::BEGINNING && range.after == Seq::BEGINNING;
            (of_earlier || range.contains(*seq)) && batch.min <= last && batch.max >= first
        });
        Ok(in_range.map(|(_, batch)| Unit::Batch(Arc::clone(batch))).collect())
    }
}
