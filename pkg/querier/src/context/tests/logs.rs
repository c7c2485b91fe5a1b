//! Logs in memory that have several streams and run pipelines.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use futures_util::stream;
use tailwater_logql::LogQuery;
use tailwater_model::{Clock as _, Labels, Limits, LogId, ManualClock, Seq, SeqRange, TenantId, TenantIds, Timestamp};
use tailwater_visibility::Views;
use tailwater_wire::log::{
    Direction, FollowEvent, FollowRequest, FollowStream, LogError, LogFuture, LogReader, LogState, MatchedBatch,
    MatchedLine, Partial, ReadChunk, ReadRequest, SelectRequest, SelectedLines, SeriesRequest, SkippedBackfill,
    StateRequest,
};
use tailwater_wire::testing::FakeLog;
use tokio::sync::watch;

use super::HIT;
use crate::query::logs::by_time_and_stream;
use crate::{Config, Querier, StaticLogSet};

pub(super) const START: i64 = 1_000_000_000_000;

#[derive(Clone)]
pub(super) struct Entry {
    pub(super) stream: usize,
    pub(super) timestamp: i64,
    pub(super) text: String,
}

/// Stream 1 has the labels of stream 0 and one more.
fn labels(stream: usize) -> Labels {
    let mut pairs = vec![("a".into(), stream.max(1).to_string().into())];
    if stream == 1 {
        pairs.push(("more".into(), "yes".into()));
    }
    Labels::from_pairs(pairs)
}

#[derive(Clone)]
struct Batch {
    tenant: TenantId,
    accepted_at: Timestamp,
    entries: Vec<Entry>,
}

pub(super) struct Log {
    id: LogId,
    batches: watch::Sender<Vec<Batch>>,
    pub(super) fails_selects: AtomicBool,
    /// Number of lines that selects have returned.
    pub(super) selected_lines: AtomicUsize,
}

fn run(batches: &[Batch], tenant: &TenantId, query: &Arc<LogQuery>, range: SeqRange) -> MatchedBatch {
    let through = range.through.min(Seq::new(batches.len() as u64));
    let mut runner = query.runner(true);
    let mut text = BytesMut::new();
    let mut lines = Vec::new();
    let mut watermark = Timestamp(0);

    for (seq, batch) in (1..).map(Seq::new).zip(batches).filter(|(seq, _)| *seq > range.after && *seq <= through) {
        watermark = batch.accepted_at;
        for (index, entry) in (0..).zip(&batch.entries) {
            let stream = labels(entry.stream);
            let timestamp = Timestamp(entry.timestamp);
            runner.set_stream(&stream);
            if batch.tenant == *tenant
                && query.matchers().matches(&stream)
                && let Some(passed) = runner.run(timestamp, entry.text.as_bytes(), &[])
            {
                lines.push(MatchedLine {
                    timestamp,
                    accepted_at: batch.accepted_at,
                    seq,
                    index,
                    offset: text.len() as u32,
                    len: passed.line.len() as u32,
                    labels: passed.labels,
                    stream_hash: stream.loki_hash(),
                });
                text.extend_from_slice(passed.line);
            }
        }
    }
    MatchedBatch { through, watermark, text: text.freeze(), lines }
}

fn ready<T: Send + 'static>(response: T) -> LogFuture<T> {
    Box::pin(std::future::ready(Ok(response)))
}

impl FakeLog for Log {
    fn log_id(&self) -> LogId {
        self.id
    }

    fn state(&self, _: StateRequest) -> LogFuture<LogState> {
        let head = Seq::new(self.batches.borrow().len() as u64);
        ready(LogState {
            head,
            complete_through: head,
            aged_through: head,
            flushed_through: Seq::BEGINNING,
            stored_through: Seq::BEGINNING,
            is_unconfirmed: false,
            watermark: Timestamp::MAX,
        })
    }

    fn follow(&self, request: FollowRequest) -> FollowStream {
        Box::pin(stream::unfold((request, self.batches.subscribe()), |(mut request, mut batches)| async move {
            let range = SeqRange::new(request.after, Seq::MAX);
            let grown = batches.wait_for(|batches| batches.len() as u64 > range.after.get()).await.ok()?.clone();
            let batch = run(&grown, request.view.tenant(), &request.query, range);
            request.after = batch.through;

            let idle = FollowEvent::Idle { through: batch.through, watermark: batch.watermark, lag: Duration::ZERO };
            let event = if batch.lines.is_empty() { idle } else { FollowEvent::Lines(Arc::new(batch)) };
            Some((event, (request, batches)))
        }))
    }

    fn read(&self, request: ReadRequest) -> LogFuture<ReadChunk> {
        let batch = run(&self.batches.borrow(), request.view.tenant(), &request.query, request.range);
        ready(ReadChunk { through: batch.through, gap: None, batch, backfill: SkippedBackfill::default() })
    }

    fn select(&self, request: SelectRequest) -> LogFuture<SelectedLines> {
        if self.fails_selects.load(Ordering::Relaxed) {
            return Box::pin(std::future::ready(Err(LogError::Unavailable { log: self.id, reason: "test".into() })));
        }

        let range = SeqRange::new(Seq::BEGINNING, request.as_of);
        let batch = run(&self.batches.borrow(), request.view.tenant(), &request.query, range);
        let within = batch.lines.iter().filter(|line| (request.start..request.end).contains(&line.timestamp));
        let mut lines: Vec<_> = within.map(|line| (line.clone(), batch.line(line))).collect();
        if request.direction == Direction::Backward {
            lines.reverse();
        }
        lines.sort_by(|(a, _), (b, _)| by_time_and_stream(a, b, request.direction));
        lines.truncate(request.limit);
        self.selected_lines.fetch_add(lines.len(), Ordering::Relaxed);

        // Concurrent selects overlap, as they do on a real log.
        Box::pin(async move {
            tokio::task::yield_now().await;
            Ok(SelectedLines { lines, ..SelectedLines::default() })
        })
    }

    fn series(&self, _: SeriesRequest) -> LogFuture<Partial<Vec<Labels>>> {
        let batches = self.batches.borrow();
        let entries = batches.iter().flat_map(|batch| &batch.entries);
        ready(Partial::complete(entries.map(|entry| labels(entry.stream)).collect()))
    }
}

/// A querier of two logs.
pub(super) struct World {
    pub(super) querier: Arc<Querier>,
    pub(super) logs: [Arc<Log>; 2],
    pub(super) clock: Arc<ManualClock>,
    pub(super) views: Views,
    /// Number of entries so far.
    count: usize,
}

impl World {
    pub(super) fn new(tenants: &str, config: Config) -> Self {
        let log = |id| {
            let batches = watch::Sender::new(Vec::new());
            Arc::new(Log {
                id: LogId::from_u128(id),
                batches,
                fails_selects: AtomicBool::new(false),
                selected_lines: AtomicUsize::new(0),
            })
        };
        let logs = [log(1), log(2)];
        let readers = logs.iter().map(|log| Arc::clone(log) as Arc<dyn LogReader>).collect::<Vec<_>>();
        let clock = Arc::new(ManualClock::new(Timestamp(START)));

        let limits = Arc::new(Arc::new(Limits::default()));
        let querier = Querier::new(config, StaticLogSet::new(readers), limits, Arc::clone(&clock) as Arc<_>);
        Self { querier, logs, clock, views: Views::unrestricted(TenantIds::parse(tenants).unwrap()), count: 0 }
    }

    /// Returns an entry with a unique text, whose first word names tenant and stream.
    pub(super) fn entry(&mut self, tenant: usize, stream: usize, timestamp: i64, is_match: bool) -> Entry {
        self.count += 1;
        let text = format!("{}{stream} {} {}", self.tenant(tenant), self.count, if is_match { HIT } else { "other" });
        Entry { stream, timestamp, text }
    }

    fn tenant(&self, number: usize) -> TenantId {
        let tenants = self.views.tenants().as_slice();
        tenants[number % tenants.len()].clone()
    }

    /// Appends a batch, and lets feeds read it.
    pub(super) async fn push(&self, log: usize, tenant: usize, entries: Vec<Entry>) {
        let batch = Batch { tenant: self.tenant(tenant), accepted_at: self.tick(), entries };
        self.logs[log].batches.send_modify(|batches| batches.push(batch));
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    /// Advances the clock, and returns the new time.
    pub(super) fn tick(&self) -> Timestamp {
        self.clock.set(self.clock.now().saturating_add(Duration::from_millis(1)));
        self.clock.now()
    }
}

/// Runs a test on a clock that advances whenever all tasks wait.
pub(super) fn block_on<T>(test: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap().block_on(test)
}
