//! Tests of the whole ingester through its public interface.

mod durable;
mod faulty_disk;
mod followers;
mod many_tails;
mod model;
mod payloads;
mod queries;
mod range_reads;
mod replicas;
mod replication;
mod samples;
mod short_replicas;
mod validation;
mod volumes;

use std::sync::Arc;

use futures_util::{FutureExt as _, StreamExt as _};
use tailwater_logql::LogQuery;
use tailwater_logql::ast::{LineFilter, LineOp, LineOperand, LogExpr, MatchOp, Matcher, Stage};
use tailwater_model::{Clock as _, Limits, ManualClock, Seq, TenantId, Timestamp};
use tailwater_visibility::View;
use tailwater_wire::log::{
    Direction, FollowEvent, FollowPace, FollowPurpose, FollowRequest, FollowStream, LogReader as _, ReadScope,
    SelectRequest,
};
use tailwater_wire::push::{EntrySpan, PairSpan, Push, StreamSpan, extract};

use self::faulty_disk::FaultyDisk;
use crate::{Accepted, Config, Ingester, PushError, WalConfig};

const SECOND: i64 = 1_000_000_000;

/// Initial time of the tests' clock.
const NOW: i64 = 1_800_000_000 * SECOND;

/// Timestamp, line and metadata.
type TestEntry<'a> = (i64, &'a str, &'a [(&'a str, &'a str)]);

/// Builds a push as the decoders do.
fn push_of(streams: &[(&str, &[TestEntry<'_>])]) -> Push {
    let (mut push, mut body) = (Push::default(), Vec::new());
    let mut add = |text: &str| {
        let offset = body.len() as u32;
        body.extend_from_slice(text.as_bytes());
        (offset, text.len() as u32)
    };
    for (labels, entries) in streams {
        let (labels_offset, labels_len) = add(labels);
        let entries_start = push.entries.len() as u32;
        for (timestamp, line, metadata) in *entries {
            let (line_offset, line_len) = add(line);
            let metadata_start = push.metadata.len() as u32;
            for (name, value) in *metadata {
                let ((name_offset, name_len), (value_offset, value_len)) = (add(name), add(value));
                push.metadata.push(PairSpan { name_offset, name_len, value_offset, value_len });
            }
            let metadata_len = metadata.len() as u32;
            push.entries.push(EntrySpan { timestamp: *timestamp, line_offset, line_len, metadata_start, metadata_len });
        }
        let entries_len = entries.len() as u32;
        push.streams.push(StreamSpan { labels_offset, labels_len, entries_start, entries_len });
    }
    push.body = body.into();
    extract(&push, push.streams.iter().map(|stream| (push.labels(stream), push.entries(stream)))).unwrap()
}

fn matcher(name: &str, op: MatchOp, value: &str) -> Matcher {
    Matcher { name: name.into(), op, value: value.into() }
}

fn query_of(selector: Vec<Matcher>, contains: Option<&str>) -> Arc<LogQuery> {
    let filter =
        |text: &str| Stage::Line(LineFilter { op: LineOp::Contains, operands: vec![LineOperand::Text(text.into())] });
    Arc::new(LogQuery::compile(&LogExpr { selector, stages: contains.map(filter).into_iter().collect() }).unwrap())
}

/// `{app="…"}`
fn app(name: &str) -> Arc<LogQuery> {
    query_of(vec![matcher("app", MatchOp::Eq, name)], None)
}

/// `{service_name=~".+"}`
fn match_all() -> Arc<LogQuery> {
    query_of(vec![matcher("service_name", MatchOp::Re, ".+")], None)
}

fn tenant(name: &str) -> TenantId {
    TenantId::parse(name).unwrap()
}

/// Limits that no test reaches.
fn no_limits() -> Limits {
    Limits {
        ingestion_rate_mb: 1e9,
        ingestion_burst_size_mb: 1e9,
        per_stream_rate_limit: 1 << 50,
        per_stream_rate_limit_burst: 1 << 50,
        max_global_streams_per_user: 0,
        max_line_size: 0,
        max_structured_metadata_size: 0,
        reject_old_samples: false,
        ..Limits::default()
    }
}

/// Waits until the WAL in a directory is free. Another thread may still be dropping it, or a task
/// of this runtime may hold it, so the wait must not block.
async fn wait_until_unlocked(dir: &std::path::Path) {
    let Ok(lock) = std::fs::File::open(dir.join("lock")) else { return };
    let began = std::time::Instant::now();
    while lock.try_lock().is_err() && began.elapsed().as_secs() < 10 {
        settle().await;
    }
}

/// An ingester with a clock for tests.
struct Bench {
    ingester: Arc<Ingester>,
    clock: Arc<ManualClock>,
}

impl Bench {
    fn new(limits: Limits) -> Self {
        Self::with_memory(limits, 64 << 20)
    }

    fn with_memory(limits: Limits, log_memory_bytes: usize) -> Self {
        let clock = Arc::new(ManualClock::new(Timestamp(NOW)));
        let limits = Arc::new(Arc::new(limits));
        let config = Config { log_memory_bytes, ..Config::default() };
        Self { ingester: Ingester::new(config, limits, Arc::<ManualClock>::clone(&clock)), clock }
    }

    /// Opens and recovers an ingester with the write-ahead log on a disk.
    async fn reopen(
        limits: Limits,
        log_memory_bytes: usize,
        wal: &WalConfig,
        disk: &Arc<FaultyDisk>,
        now: i64,
    ) -> Self {
        wait_until_unlocked(&wal.dir).await;
        let bench = Self::open(limits, log_memory_bytes, wal, disk, now);
        let ingester = Arc::clone(&bench.ingester);
        tokio::task::spawn_blocking(move || ingester.recover()).await.unwrap().unwrap();
        bench
    }

    /// Opens an ingester with the write-ahead log on a disk, without recovering it.
    fn open(limits: Limits, log_memory_bytes: usize, wal: &WalConfig, disk: &Arc<FaultyDisk>, now: i64) -> Self {
        let clock = Arc::new(ManualClock::new(Timestamp(now)));
        let config = Config { log_memory_bytes, wal: Some(wal.clone()), ..Config::default() };
        let (disk, limits) = (Arc::clone(disk) as _, Arc::new(Arc::new(limits)));
        let ingester = Ingester::open_on(disk, config, limits, Arc::<ManualClock>::clone(&clock)).unwrap();
        Self { ingester, clock }
    }

    /// Moves the clock forward, or back if `nanos` is negative.
    fn advance(&self, nanos: i64) {
        self.clock.set(Timestamp(self.clock.now().nanos() + nanos));
    }

    fn push(&self, streams: &[(&str, &[TestEntry<'_>])]) -> Result<Accepted, PushError> {
        self.push_to(&tenant("t"), push_of(streams))
    }

    /// Pushes to a log that needs neither syncs nor replicas, so that the result is available at
    /// once.
    fn push_to(&self, tenant: &TenantId, push: Push) -> Result<Accepted, PushError> {
        self.ingester.push(tenant, push, None).now_or_never().expect("nothing is waited for")
    }

    fn follow(&self, query: &Arc<LogQuery>, after: Seq) -> FollowStream {
        let query = Arc::clone(query);
        self.ingester.follow(FollowRequest {
            view: View::unrestricted(tenant("t")),
            query,
            detect_level: false,
            after,
            purpose: FollowPurpose::Tail,
            pace: FollowPace::Steady,
        })
    }

    /// Timestamp, labels with metadata, and text of all lines of the tenant `t`, sorted by time.
    async fn stored(&self) -> Vec<(i64, String, String)> {
        let request = SelectRequest {
            view: View::unrestricted(tenant("t")),
            scope: ReadScope::All,
            query: match_all(),
            detect_level: false,
            as_of: Seq::MAX,
            start: Timestamp::MIN,
            end: Timestamp::MAX,
            direction: Direction::Forward,
            limit: 1000,
            max_bytes: 256 << 20,
        };
        let selected = self.ingester.select(request).await.unwrap();
        let text = |line: &[u8]| String::from_utf8_lossy(line).into_owned();
        selected.lines.iter().map(|(l, line)| (l.timestamp.nanos(), l.labels.to_string(), text(line))).collect()
    }
}

/// The next event of a follower, if it is available without waiting.
fn ready(follow: &mut FollowStream) -> Option<FollowEvent> {
    // Followers yield between the steps of a long scan.
    (0..1000).find_map(|_| follow.next().now_or_never().flatten())
}

/// Lets the routers finish. The clock must be paused.
async fn settle() {
    tokio::time::sleep(std::time::Duration::from_millis(1)).await;
}

/// Waits for the next event that is not a heartbeat.
async fn next(follow: &mut FollowStream) -> Option<FollowEvent> {
    loop {
        match follow.next().await {
            Some(FollowEvent::Idle { .. }) => {}
            other => return other,
        }
    }
}

fn lines(event: &FollowEvent) -> Vec<String> {
    let FollowEvent::Lines(batch) = event else { panic!("no lines: {event:?}") };
    batch.lines.iter().map(|l| String::from_utf8_lossy(&batch.line(l)).into_owned()).collect()
}
