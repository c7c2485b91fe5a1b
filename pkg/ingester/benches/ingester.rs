//! Cost of a line between decoder and log, and from the log to followers and queries. The cost per
//! line is the inverse of the reported items/s.
//!
//! `cargo bench -p tailwater-ingester --bench ingester`

use std::cell::RefCell;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use divan::counter::{BytesCount, ItemsCount};
use divan::{Bencher, black_box};
use futures_util::{FutureExt as _, StreamExt as _};
use tailwater_ingester::{Accepted, Config, Ingester, SyncPolicy, WalConfig};
use tailwater_logql::LogQuery;
use tailwater_logql::ast::{LineFilter, LineOp, LineOperand, LogExpr, MatchOp, Matcher, Stage};
use tailwater_model::{Limits, Seq, SystemClock, TenantId, TenantLimits, Timestamp};
use tailwater_visibility::View;
use tailwater_wire::log::{
    Direction, FollowPace, FollowPurpose, FollowRequest, FollowStream, LogReader as _, ReadScope, SelectRequest,
};
use tailwater_wire::push::{EntrySpan, PairSpan, Push, StreamSpan, encode_snappy, extract};

const LINES: usize = 1000;
const STREAMS: usize = 100;
const LINE_BYTES: usize = 180;

fn main() {
    divan::main();
}

/// Builds a push like the decoder: a body and spans that point into it.
fn push(now: i64, metadata: bool) -> Push {
    let (mut push, mut body) = (Push::default(), Vec::new());
    let mut add = |text: &[u8]| {
        let offset = body.len() as u32;
        body.extend_from_slice(text);
        (offset, text.len() as u32)
    };
    for stream in 0..STREAMS {
        let labels = format!(r#"{{app="app-{}", namespace="shop", pod="pod-{stream}"}}"#, stream % 10);
        let (labels_offset, labels_len) = add(labels.as_bytes());
        let entries_start = push.entries.len() as u32;
        for i in 0..LINES / STREAMS {
            let mut line = format!("ts={now} level=info msg=\"request served\" n={i} ");
            line.extend(std::iter::repeat_n('x', LINE_BYTES - line.len()));
            let (line_offset, line_len) = add(line.as_bytes());
            let metadata_start = push.metadata.len() as u32;
            if metadata {
                let ((name_offset, name_len), (value_offset, value_len)) = (add(b"trace_id"), add(b"0123456789abcdef"));
                push.metadata.push(PairSpan { name_offset, name_len, value_offset, value_len });
            }
            let metadata_len = u32::from(metadata);
            let timestamp = now + i as i64;
            push.entries.push(EntrySpan { timestamp, line_offset, line_len, metadata_start, metadata_len });
        }
        push.streams.push(StreamSpan {
            labels_offset,
            labels_len,
            entries_start,
            entries_len: (LINES / STREAMS) as u32,
        });
    }
    push.body = body.into();
    push
}

/// Builds a push whose body has the layout of a protobuf request.
fn decoded(now: i64) -> Push {
    let push = push(now, false);
    extract(&push, push.streams.iter().map(|stream| (push.labels(stream), push.entries(stream)))).expect("a push")
}

fn limits() -> Arc<dyn TenantLimits> {
    Arc::new(Arc::new(Limits {
        ingestion_rate_mb: 1e9,
        ingestion_burst_size_mb: 1e9,
        per_stream_rate_limit: 1 << 50,
        per_stream_rate_limit_burst: 1 << 50,
        ..Limits::default()
    }))
}

fn ingester() -> Arc<Ingester> {
    Ingester::new(Config { log_memory_bytes: 64 << 20, ..Config::default() }, limits(), Arc::new(SystemClock))
}

/// Opens and recovers an ingester with a write-ahead log.
fn durable(dir: &Path, log_memory_bytes: usize) -> Arc<Ingester> {
    let wal = WalConfig {
        dir: dir.to_owned(),
        sync: SyncPolicy::Interval(Duration::from_millis(100)),
        segment_bytes: 64 << 20,
        keep_bytes: 0,
        max_bytes: 0,
    };
    let config = Config { log_memory_bytes, wal: Some(wal), ..Config::default() };
    let ingester = Ingester::open(config, limits(), Arc::new(SystemClock)).expect("a write-ahead log");
    ingester.recover().expect("a write-ahead log that can be read");
    ingester
}

/// Pushes and returns the result, which is available at once without syncs and replicas.
fn accept(ingester: &Ingester, tenant: &TenantId, push: Push, original_body: Option<&[u8]>) -> Accepted {
    ingester.push(tenant, push, original_body).now_or_never().expect("nothing is waited for").expect("accepted")
}

fn tenant() -> TenantId {
    TenantId::parse("bench").expect("a tenant id")
}

fn query(app: &str, contains: Option<&str>) -> Arc<LogQuery> {
    let selector = vec![Matcher { name: "app".into(), op: MatchOp::Re, value: app.into() }];
    let filter =
        |text: &str| Stage::Line(LineFilter { op: LineOp::Contains, operands: vec![LineOperand::Text(text.into())] });
    let stages = contains.map(filter).into_iter().collect();
    Arc::new(LogQuery::compile(&LogExpr { selector, stages }).expect("a query"))
}

fn follow(ingester: &Ingester, query: &Arc<LogQuery>) -> FollowStream {
    let query = Arc::clone(query);
    ingester.follow(FollowRequest {
        view: View::unrestricted(tenant()),
        query,
        detect_level: false,
        after: Seq::MAX,
        purpose: FollowPurpose::Tail,
        pace: FollowPace::Steady,
    })
}

/// Validation, stream lookup and append of a decoded push, including the eviction of old batches.
#[divan::bench(args = [false, true])]
fn push_1000_lines(bencher: Bencher<'_, '_>, metadata: bool) {
    let (ingester, tenant) = (ingester(), tenant());
    bencher
        .counter(ItemsCount::new(LINES))
        .with_inputs(|| push(Timestamp::now().nanos(), metadata))
        .bench_local_values(|push| accept(&ingester, &tenant, push, None));
}

/// The same with a write-ahead log that is synced every 100 ms. With `has_original_body`, the log
/// stores the body as received.
#[divan::bench(args = [true, false])]
fn push_1000_lines_durably(bencher: Bencher<'_, '_>, has_original_body: bool) {
    let dir = tempfile::tempdir().expect("a folder");
    let (ingester, tenant) = (durable(dir.path(), 64 << 20), tenant());
    bencher
        .counter(ItemsCount::new(LINES))
        .with_inputs(|| {
            let push = decoded(Timestamp::now().nanos());
            let body = encode_snappy(&push).expect("a push");
            (push, has_original_body.then_some(body))
        })
        .bench_local_values(|(push, body)| accept(&ingester, &tenant, push, body.as_deref()));
}

/// Recovery from a write-ahead log with 1000 pushes of 1000 lines of 180 bytes.
#[divan::bench(sample_count = 3, sample_size = 1)]
fn recover_180_mb(bencher: Bencher<'_, '_>) {
    let dir = tempfile::tempdir().expect("a folder");
    let tenant = tenant();
    let ingester = durable(dir.path(), 64 << 20);
    for i in 0..1000 {
        let push = decoded(Timestamp::now().nanos() + i);
        let body = encode_snappy(&push).expect("a push");
        accept(&ingester, &tenant, push, Some(&body));
    }
    ingester.close_log().expect("a disk");
    drop(ingester);
    bencher.counter(BytesCount::new(1000 * LINES * LINE_BYTES)).bench_local(|| durable(dir.path(), 64 << 20));
}

/// Pushes with tail groups that match half of the streams, and whose followers are not polled.
#[divan::bench(args = [1, 10, 100])]
fn push_1000_lines_with_groups(bencher: Bencher<'_, '_>, groups: usize) {
    let (ingester, tenant) = (ingester(), tenant());
    let _follows: Vec<_> =
        (0..groups).map(|i| follow(&ingester, &query("app-[0-4]", Some(&format!("needle {i}"))))).collect();
    bencher
        .counter(ItemsCount::new(LINES))
        .with_inputs(|| push(Timestamp::now().nanos(), false))
        .bench_local_values(|push| accept(&ingester, &tenant, push, None));
}

/// One line per push.
#[divan::bench]
fn push_1_line(bencher: Bencher<'_, '_>) {
    let (ingester, tenant) = (ingester(), tenant());
    bencher
        .counter(ItemsCount::new(1_usize))
        .with_inputs(|| {
            let mut push = push(Timestamp::now().nanos(), false);
            push.body = push.body.slice(..400);
            push.streams.truncate(1);
            push.streams[0].entries_len = 1;
            push.entries.truncate(1);
            push
        })
        .bench_local_values(|push| accept(&ingester, &tenant, push, None));
}

/// Evaluation of a batch for one follower. All lines match, or none.
#[divan::bench(args = [true, false])]
fn follow_1000_lines(bencher: Bencher<'_, '_>, matching: bool) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    let _entered = runtime.enter();
    let (ingester, tenant) = (ingester(), tenant());
    let follow = RefCell::new(follow(&ingester, &query(".+", Some(if matching { "served" } else { "needle" }))));
    let ready = || follow.borrow_mut().next().now_or_never().flatten();
    bencher
        .counter(ItemsCount::new(LINES))
        .with_inputs(|| {
            while ready().is_some() {}
            accept(&ingester, &tenant, push(Timestamp::now().nanos(), false), None)
        })
        .bench_local_values(|_| black_box(ready()));
}

/// Query for the newest 100 of 200,000 lines, and for a text that no line contains.
#[divan::bench(args = [true, false])]
fn select_from_200_batches(bencher: Bencher<'_, '_>, matching: bool) {
    let runtime = tokio::runtime::Builder::new_multi_thread().build().expect("a runtime");
    let (ingester, tenant) = (ingester(), tenant());
    for _ in 0..200 {
        accept(&ingester, &tenant, push(Timestamp::now().nanos(), false), None);
    }
    let query = query(".+", Some(if matching { "served" } else { "needle" }));
    let request = SelectRequest {
        view: View::unrestricted(tenant),
        scope: ReadScope::All,
        query,
        detect_level: false,
        as_of: Seq::MAX,
        start: Timestamp::MIN,
        end: Timestamp::MAX,
        direction: Direction::Backward,
        limit: 100,
        max_bytes: 256 << 20,
    };
    bencher
        .counter(ItemsCount::new(200 * LINES))
        .bench_local(|| runtime.block_on(ingester.select(request.clone())).expect("an answer"));
}
