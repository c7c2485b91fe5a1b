//! Cursors over a log and blocks in memory.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use tailwater_logql::LogQuery;
use tailwater_memory::{Budget, TailMemory};
use tailwater_model::{LabelSet, Labels, TenantId, Timestamp};
use tailwater_visibility::View;
use tailwater_wire::log::{BlockStore, LogReader, MatchedLine, Moment};

use super::blocks::{Density, split};
use super::*;
use crate::tail::feed::FeedTenant;
use crate::testing::{TENANT, TestLog, TestLogSet};
use crate::{EndedLog, LogCoverage};

const LIMITS: CursorLimits = CursorLimits { chunk_bytes: 100, read_ahead_bytes: 1000, log_timeout: LOG_TIMEOUT };

struct Blocks {
    lines: Arc<TestLog>,
    /// For each read, the time since which it wants the manifests to have been read.
    reads: Mutex<Vec<std::time::Instant>>,
}

impl Blocks {
    fn of(lines: &Arc<TestLog>) -> Arc<Self> {
        Arc::new(Self { lines: Arc::clone(lines), reads: Mutex::default() })
    }
}

impl BlockStore for Blocks {
    fn through(&self, _: Arc<[(LogId, Seq)]>, _: LogId, fresh_since: std::time::Instant) -> Arc<dyn LogReader> {
        self.reads.lock().push(fresh_since);
        Arc::<TestLog>::clone(&self.lines)
    }
}

fn select_all(log_set: &Arc<TestLogSet>, read_ahead: Gauge) -> Selection {
    let query = Arc::new(LogQuery::parse(r#"{a=~".+"}"#).unwrap());
    let tenant = FeedTenant { view: View::unrestricted(TenantId::parse(TENANT).unwrap()), detect_level: false };
    let memory = TailMemory::within(&Budget::new(1 << 30));
    Tiers::new(Arc::<TestLogSet>::clone(log_set), memory, read_ahead).select(&query, &tenant)
}

/// A log with four batches, which has trimmed the first two.
struct Fixture {
    log: Arc<TestLog>,
    blocks: Arc<TestLog>,
    log_set: Arc<TestLogSet>,
    read_ahead: Gauge,
}

impl Fixture {
    /// Flushes have passed `flushed` batches.
    fn new(flushed: usize) -> Self {
        let log = TestLog::new(1);
        let blocks = TestLog::new(1);
        for (index, line) in ["a", "b", "c", "d"].into_iter().enumerate() {
            log.push(0, &[(0, line)]);
            if index < flushed {
                blocks.push(0, &[(0, line)]);
            }
        }
        *log.flushed_through.lock() = Seq::new(flushed as u64);
        log.trim(Seq::new(2));

        let log_set = TestLogSet::new(Some(Blocks::of(&blocks)));
        log_set.set(&[&log]);
        Self { log, blocks, log_set, read_ahead: Gauge::default() }
    }

    fn source(&self) -> LogSource {
        select_all(&self.log_set, self.read_ahead.clone()).in_log(self.log.log_id(), None)
    }

    fn open(&self, through: Seq, known: Knowledge) -> Cursor {
        Cursor::open(self.source(), Begin::After(Seq::BEGINNING, Moment::at(Timestamp(0))), through, known, LIMITS)
    }
}

/// Returns the lines and gaps up to the next wait or the end, and that.
async fn steps(cursor: &mut Cursor) -> String {
    let mut found = Vec::new();
    let last = loop {
        match cursor.next().await {
            Step::Lines(Chunk { batch, .. }) => {
                found.extend(batch.lines.iter().map(|line| String::from_utf8_lossy(&batch.line(line)).into_owned()));
            }
            Step::Gap(Gap { range, cause, .. }) if range.through == Seq::MAX => {
                found.push(format!("{}({}..)", cause.as_str(), range.first()));
            }
            Step::Gap(Gap { range, cause, .. }) => {
                found.push(format!("{}({}..={})", cause.as_str(), range.first(), range.through));
            }
            Step::Wait(Wait { awaited: Awaited::Log, .. }) => break "log?".to_owned(),
            Step::Wait(Wait { awaited: Awaited::Store(stored), .. }) => break format!("store({})?", stored.through),
            Step::End => break "end".to_owned(),
        }
    };
    found.push(last);
    found.join(" ")
}

#[tokio::test(start_paused = true)]
async fn trimmed_batches_come_from_blocks() {
    let fixture = Fixture::new(3);
    let mut cursor = fixture.open(Seq::MAX, Knowledge::Nothing);
    assert_eq!(steps(&mut cursor).await, "a b c d end");
    assert_eq!(steps(&mut cursor).await, "end");
    assert_eq!(fixture.read_ahead.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn unavailable_store_is_a_wait() {
    let fixture = Fixture::new(2);
    fixture.blocks.set_unavailable(Some("503"));
    let mut cursor = fixture.open(Seq::new(4), Knowledge::Nothing);
    for _ in 0..100 {
        assert_eq!(steps(&mut cursor).await, "store(2)?");
    }

    fixture.blocks.set_unavailable(None);
    assert_eq!(steps(&mut cursor).await, "a b c d end");
}

#[tokio::test(start_paused = true)]
async fn silent_store_is_a_wait() {
    let fixture = Fixture::new(2);
    fixture.blocks.set_unavailable(Some("silent"));
    let step = fixture.open(Seq::new(4), Knowledge::Nothing).next().await;
    assert!(matches!(step, Step::Wait(Wait { awaited: Awaited::Store(_), is_pending: true, .. })), "{step:?}");
}

#[tokio::test(start_paused = true)]
async fn recorded_gap_comes_once_before_its_lines() {
    let fixture = Fixture::new(2);
    fixture.log_set.has_lost_blocks.store(true, Ordering::Relaxed);
    assert_eq!(steps(&mut fixture.open(Seq::new(4), Knowledge::Nothing)).await, "data_loss(1..=2) a b c d end");
}

#[tokio::test(start_paused = true)]
async fn gap_before_a_start_ends_with_the_cursor() {
    let fixture = Fixture::new(3);
    fixture.log_set.in_catalog.lock().push(TestLog::new(2).log_id());
    fixture.log_set.has_lost_blocks.store(true, Ordering::Relaxed);

    let begin = Begin::At(StartTime::new(Timestamp(0), Duration::from_secs(60)));
    let mut cursor = Cursor::open(fixture.source(), begin, Seq::new(2), Knowledge::Nothing, LIMITS);
    assert_eq!(steps(&mut cursor).await, "data_loss(1..=2) end");
}

#[tokio::test(start_paused = true)]
async fn start_in_a_slow_log_is_early_by_a_bounded_time() {
    for (delay_ms, expected) in [(0, "c end"), (500, "c end"), (1500, "b c end"), (4900, "c end"), (5100, "log?")] {
        let log = TestLog::new(1);
        for (line, seconds) in [("a", 4), ("b", 2), ("c", 1)] {
            log.push(0, &[(0, line)]);
            tokio::time::sleep(Duration::from_secs(seconds)).await;
        }
        *log.state_delay.lock() = Duration::from_millis(delay_ms);
        let log_set = TestLogSet::new(None);
        log_set.set(&[&log]);

        let source = select_all(&log_set, Gauge::default()).in_log(log.log_id(), None);
        let begin = Begin::At(StartTime::new(Timestamp(0), Duration::from_secs(1)));
        let mut cursor = Cursor::open(source, begin, Seq::new(3), Knowledge::Nothing, LIMITS);
        assert_eq!(steps(&mut cursor).await, expected, "{delay_ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn batches_that_no_flush_has_passed_are_a_gap() {
    let fixture = Fixture::new(1);
    *fixture.log_set.lost_batch.lock() = Some((fixture.log.log_id(), Seq::new(2)));
    assert_eq!(steps(&mut fixture.open(Seq::new(4), Knowledge::Nothing)).await, "a data_loss(2..=2) c d end");
}

#[tokio::test(start_paused = true)]
async fn later_gap_does_not_hide_one_in_blocks() {
    let fixture = Fixture::new(1);
    *fixture.log_set.lost_batch.lock() = Some((fixture.log.log_id(), Seq::new(1)));
    let found = steps(&mut fixture.open(Seq::new(4), Knowledge::Nothing)).await;
    assert_eq!(found, "data_loss(1..=1) a data_loss(2..=2) c d end");
}

#[tokio::test(start_paused = true)]
async fn unreachable_log_is_a_wait_until_the_reader_gives_up() {
    let fixture = Fixture::new(2);
    fixture.log.set_unavailable(Some("it is down"));
    assert_eq!(steps(&mut fixture.open(Seq::new(4), Knowledge::Nothing)).await, "log?");
    assert_eq!(steps(&mut fixture.open(Seq::new(4), Knowledge::Unreachable)).await, "unreachable(1..=4) a b end");
    assert_eq!(steps(&mut fixture.open(Seq::MAX, Knowledge::Unreachable)).await, "unreachable(1..) a b end");
}

#[tokio::test(start_paused = true)]
async fn blocks_do_not_stand_in_for_a_log_that_may_still_appear() {
    let fixture = Fixture::new(2);
    fixture.log_set.clear();
    assert_eq!(steps(&mut fixture.open(Seq::MAX, Knowledge::Nothing)).await, "log?");
}

#[tokio::test(start_paused = true)]
async fn flushed_log_needs_no_holder() {
    let fixture = Fixture::new(4);
    fixture.log_set.clear();
    *fixture.log_set.coverage.lock() = LogCoverage::Complete;
    fixture.log_set.end(EndedLog { log: fixture.log.log_id(), head: Some(Seq::new(4)), may_have_tenant: true });
    assert_eq!(steps(&mut fixture.open(Seq::MAX, Knowledge::Nothing)).await, "a b c d end");
    assert_eq!(steps(&mut fixture.open(Seq::new(5), Knowledge::Nothing)).await, "a b c d unreachable(5..=5) end");
}

/// Returns the batches 11 to 25, of which the first ten have two lines of 100 bytes each.
fn read_ahead() -> MatchedBatch {
    let mut text = Vec::new();
    let mut lines = Vec::new();
    for number in 0..20_u8 {
        lines.push(MatchedLine {
            timestamp: Timestamp(0),
            accepted_at: Timestamp(0),
            seq: Seq::new(11 + u64::from(number / 2)),
            index: 0,
            offset: text.len() as u32,
            len: 100,
            labels: LabelSet::from(&Labels::from_pairs(Vec::new())),
            stream_hash: 0,
        });
        text.extend([number; 100]);
    }
    MatchedBatch { through: Seq::new(25), watermark: Timestamp(0), text: Bytes::from(text), lines }
}

#[test]
fn read_ahead_is_split_between_batches() {
    let parts = split(read_ahead(), 500);
    let ends: Vec<_> = parts.iter().map(|part| (part.through.get(), part.text.len())).collect();
    assert_eq!(ends, [(13, 600), (16, 600), (19, 600), (25, 200)]);

    let numbers = parts.iter().flat_map(|part| part.lines.iter().map(|line| part.line(line)[99]));
    assert_eq!(numbers.collect::<Vec<_>>(), (0..20).collect::<Vec<_>>());
}

#[test]
fn window_fits_the_read_ahead() {
    let density = Density::of(Seq::new(10), &read_ahead()).unwrap();
    assert_eq!(SeqRange::new(Seq::new(25), density.window_end(Seq::new(25), 8000)).len(), 45);
    assert_eq!(density.window_end(Seq::new(25), 1), Seq::new(26));
}

/// Searches blocks of 1000 batches, each accepted at its number, of which every `step`th has a
/// line. Returns the start and the reads.
async fn search_blocks(step: i64, since: i64) -> (Start, Vec<std::time::Instant>) {
    let lines = TestLog::new(1);
    for number in 1..=1000 {
        let line = [(0, "line")];
        lines.push(number, if number % step == 0 { &line } else { &[] });
    }
    let blocks = Blocks::of(&lines);
    let log_set = TestLogSet::new(Some(Arc::<Blocks>::clone(&blocks)));
    log_set.in_catalog.lock().push(lines.log_id());

    let ends = [(lines.log_id(), Seq::new(1000))];
    let mut starts =
        select_all(&log_set, Gauge::default()).search_blocks(&ends, Moment::at(Timestamp(since))).await.unwrap();
    (starts.remove(0), blocks.reads.lock().clone())
}

#[tokio::test(start_paused = true)]
async fn search_finds_the_first_line_since_any_time() {
    for step in [1, 7, 300] {
        for since in (0..=1001).step_by(13).chain(990..=1001) {
            let (start, _) = search_blocks(step, since).await;
            let first = (since.max(1)..=1000).find(|number| number % step == 0);
            let after = first.map_or(1000, |number| number - 1);
            assert_eq!(start.after, Seq::new(after.cast_unsigned()), "step {step}, since {since}");
            assert_eq!(start.may_have_lines, first.is_some(), "step {step}, since {since}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn search_reads_the_manifests_once() {
    let (_, reads) = search_blocks(1, 500).await;
    assert!(reads.len() > 2);
    assert!(reads.iter().all(|fresh_since| *fresh_since == reads[0]));
}

#[tokio::test(start_paused = true)]
async fn log_that_has_ended_before_the_time_takes_two_reads() {
    let (_, reads) = search_blocks(1, 2000).await;
    assert_eq!(reads.len(), 2);
}
