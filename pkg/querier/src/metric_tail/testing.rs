//! Logs in memory for tests of metric tails, and a clock that advances with the runtime's.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use parking_lot::Mutex;
use tailwater_logql::ast::{Expr, MetricExpr};
use tailwater_logql::metric::{Column, SampleKey};
use tailwater_model::{Clock, Labels, LogId, Seq, SeqRange, TenantId, Timestamp};
use tailwater_wire::log::{
    BlockStore, Gap, LateLines, LogError, LogFuture, LogReader, LogState, Partial, ReadScope, SampledSeries,
    SamplesRequest, SeriesRequest, StateRequest, Stats,
};
use tailwater_wire::testing::FakeLog;
use tokio::time::Instant;

/// Multiple of every step in these tests. [`TokioClock`] starts a millisecond later.
pub(super) const BEGIN: i64 = 1_800_000_000_000_000_000;

/// A clock that advances with the runtime's, which tests may pause.
#[derive(Debug)]
pub(super) struct TokioClock {
    started: Instant,
    pub(super) error_nanos: AtomicI64,
}

impl TokioClock {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self { started: Instant::now(), error_nanos: AtomicI64::new(0) })
    }
}

impl Clock for TokioClock {
    fn now(&self) -> Timestamp {
        Timestamp(BEGIN + 1_000_000 + self.error_nanos.load(Ordering::Relaxed)).saturating_add(self.started.elapsed())
    }
}

pub(super) fn metric(text: &str) -> MetricExpr {
    let Ok(Expr::Metric(expr)) = tailwater_logql::syntax::parse(text) else { panic!("{text}") };
    expr
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct SampleLine {
    pub(super) tenant: &'static str,
    pub(super) stream: u64,
    pub(super) timestamp: i64,
    pub(super) text: String,
}

/// A log in memory that evaluates samples line by line, or blocks of several logs.
pub(super) struct SampleLog {
    id: LogId,
    clock: Arc<dyn Clock>,
    /// Acceptance time and lines of each batch.
    batches: Mutex<Vec<(i64, Vec<SampleLine>)>>,
    trimmed: Mutex<Seq>,
    pub(super) flushed_through: Mutex<Seq>,
    /// Last batch of the replica that answers requests for samples.
    pub(super) replica_head: Mutex<Seq>,
    /// For blocks: the lines of other logs.
    other_lines: Vec<SampleLine>,
    /// Requests receive no response.
    pub(super) is_stuck: Arc<AtomicBool>,
    /// Requests to blocks receive no response.
    pub(super) are_blocks_stuck: Arc<AtomicBool>,
    /// Nanoseconds by which the log's clock is slow.
    pub(super) clock_lag: AtomicI64,
    /// Number of samples in all responses, without late ones.
    pub(super) samples_returned: Mutex<u64>,
}

impl SampleLog {
    pub(super) fn new(id: u128, clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self {
            id: LogId::from_u128(id),
            clock,
            batches: Mutex::default(),
            trimmed: Mutex::default(),
            flushed_through: Mutex::default(),
            replica_head: Mutex::new(Seq::MAX),
            other_lines: Vec::new(),
            is_stuck: Arc::default(),
            are_blocks_stuck: Arc::default(),
            clock_lag: AtomicI64::new(0),
            samples_returned: Mutex::default(),
        })
    }

    pub(super) fn push(&self, lines: Vec<SampleLine>) {
        self.batches.lock().push((self.clock.now().nanos(), lines));
    }

    /// Removes all batches.
    pub(super) fn trim(&self) {
        *self.trimmed.lock() = Seq::new(self.batches.lock().len() as u64);
    }

    /// Returns all lines, also trimmed ones, with their acceptance times.
    pub(super) fn lines(&self) -> Vec<(i64, SampleLine)> {
        let batches = self.batches.lock();
        batches.iter().flat_map(|(at, lines)| lines.iter().map(|line| (*at, line.clone()))).collect()
    }

    /// Returns a log with the batches accepted before a time.
    pub(super) fn as_of(&self, time: i64) -> Arc<Self> {
        let log = Self::new(self.id.as_u128(), Arc::clone(&self.clock));
        *log.batches.lock() = self.batches.lock().iter().filter(|(at, _)| *at < time).cloned().collect();
        log
    }

    fn sampled(&self, request: &SamplesRequest) -> SampledSeries {
        let batches = self.batches.lock();
        let trimmed = *self.trimmed.lock();
        let SeqRange { after, through } = request.range;
        let through = through.min(Seq::new(batches.len() as u64)).min(*self.replica_head.lock());
        let mut runner = request.query.runner(request.detect_level);
        let (mut columns, mut late, mut samples_returned) = (HashMap::<Labels, Column>::new(), LateLines::default(), 0);
        let (mut seen, mut lost) = (HashSet::new(), 0);
        let other_lines: &[SampleLine] =
            if request.scope == ReadScope::All && after == Seq::BEGINNING { &self.other_lines } else { &[] };
        let start = if let ReadScope::LogOnly { after } = request.scope { after } else { Seq::BEGINNING };
        let numbered = (1..).map(Seq::new).zip(batches.iter().map(|(_, lines)| &lines[..]));
        let numbered = numbered.filter(|(seq, _)| SeqRange::new(start, through).contains(*seq));
        for (seq, lines) in std::iter::once((Seq::BEGINNING, other_lines)).chain(numbered) {
            let lines = lines.iter().filter(|line| line.tenant == request.view.tenant().as_str());
            if SeqRange::new(Seq::BEGINNING, trimmed).contains(seq) {
                lost += if seq > after { lines.count() as u64 } else { 0 };
                continue;
            }
            for (index, line) in (0..).zip(lines) {
                let is_new = seen.insert(line.clone());
                let stream = Labels::from_pairs(vec![("s".into(), format!("{}", line.stream).into())]);
                let pane = request.grid.pane(line.timestamp);
                let Some(pane) = pane.filter(|_| is_new && (seq == Seq::BEGINNING || seq > after)) else { continue };
                if !request.query.matchers().matches(&stream) {
                    continue;
                }
                runner.set_stream(&stream);
                let Some((number, value)) = runner.run(Timestamp(line.timestamp), line.text.as_bytes(), &[]) else {
                    continue;
                };
                if request.settled.is_some_and(|settled| line.timestamp <= settled.nanos()) {
                    late += LateLines { lines: 1, oldest: Timestamp(line.timestamp) };
                }
                if line.timestamp < request.from.nanos() {
                    continue;
                }
                samples_returned += 1;
                let sample_key =
                    SampleKey { timestamp: line.timestamp, stream_hash: line.stream, seq: seq.get(), index };
                let labels = runner.labels(number).unwrap().clone();
                let column = columns.entry(labels).or_insert_with(|| request.query.column());
                column.add(pane.number, value, sample_key, &mut usize::MAX.clone()).unwrap();
            }
        }
        *self.samples_returned.lock() += samples_returned;
        let gap = Gap { range: SeqRange::new(after, trimmed), lines: lost };
        SampledSeries {
            series: columns.into_iter().collect(),
            through,
            watermark: Timestamp(self.clock.now().nanos() - self.clock_lag.load(Ordering::Relaxed)),
            gap: (request.settled.is_some() && !gap.range.is_empty()).then_some(gap),
            late,
            ..SampledSeries::default()
        }
    }
}

fn ready<T: Send + 'static>(response: T) -> LogFuture<T> {
    Box::pin(std::future::ready(Ok(response)))
}

impl FakeLog for SampleLog {
    fn log_id(&self) -> LogId {
        self.id
    }

    fn state(&self, request: StateRequest) -> LogFuture<LogState> {
        if self.is_stuck.load(Ordering::Relaxed) {
            return Box::pin(std::future::pending());
        }
        let (batches, now) = (self.batches.lock(), self.clock.now());
        let time = request.age.map_or(i64::MAX, |age| now.saturating_sub(age).nanos());
        let aged_through = Seq::new(batches.partition_point(|(at, _)| *at < time) as u64);
        let (head, flushed_through) = (Seq::new(batches.len() as u64), *self.flushed_through.lock());
        ready(LogState {
            head,
            complete_through: head,
            aged_through,
            flushed_through,
            stored_through: flushed_through,
            is_unconfirmed: false,
            watermark: Timestamp::MAX,
        })
    }

    fn samples(&self, request: SamplesRequest) -> LogFuture<SampledSeries> {
        let sampled = self.sampled(&request);
        let cost: usize = sampled.series.iter().map(|(_, column)| 300 + column.memory()).sum();
        let (limit, is_stuck) = (request.max_bytes, Arc::clone(&self.is_stuck));
        Box::pin(async move {
            while is_stuck.load(Ordering::Relaxed) {
                tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            }
            if cost > limit { Err(LogError::TooLarge { limit }) } else { Ok(sampled) }
        })
    }

    fn stats(&self, request: SeriesRequest) -> LogFuture<Partial<Stats>> {
        let inside =
            |line: &SampleLine| request.start.nanos() <= line.timestamp && line.timestamp <= request.end.nanos();
        let bytes = self.lines().iter().filter(|(_, line)| inside(line)).map(|(_, line)| line.text.len() as u64).sum();
        ready(Partial::complete(Stats { bytes, ..Stats::default() }))
    }
}

/// Blocks with the flushed lines of some logs. They do not respond while the first log's
/// `are_blocks_stuck` is set.
pub(super) struct SampleBlocks(pub(super) Vec<Arc<SampleLog>>);

impl BlockStore for SampleBlocks {
    fn through(&self, boundaries: Arc<[(LogId, Seq)]>, own: LogId, _: std::time::Instant) -> Arc<dyn LogReader> {
        let (mut batches, mut other_lines) = (Vec::new(), Vec::new());
        for log in &self.0 {
            let boundary = boundaries.iter().find(|(id, _)| *id == log.id).map_or(Seq::MAX, |(_, through)| *through);
            let through = boundary.min(*log.flushed_through.lock());
            let flushed = log.batches.lock()[..through.get() as usize].to_vec();
            if log.id == own {
                batches = flushed;
            } else {
                other_lines.extend(flushed.into_iter().flat_map(|(_, lines)| lines));
            }
        }
        let clock = Arc::clone(&self.0[0].clock);
        let blocks = Arc::into_inner(SampleLog::new(own.as_u128(), clock)).unwrap();
        let is_stuck = Arc::clone(&self.0[0].are_blocks_stuck);
        Arc::new(SampleLog { batches: Mutex::new(batches), other_lines, is_stuck, ..blocks })
    }
}

pub(super) fn tenant() -> TenantId {
    TenantId::parse("t").unwrap()
}
