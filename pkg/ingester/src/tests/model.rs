//! Model test: random operations on the log and its followers, compared with a list of all pushes.
//! Runs in memory, and with a write-ahead log that is trimmed and reopened.

use std::collections::BTreeMap;

use proptest::prelude::*;
use tailwater_model::{Seq, SeqRange};
use tailwater_visibility::View;
use tailwater_wire::log::{Gap, ReadRequest};
use tailwater_wire::push::encode_snappy;

use super::*;
use crate::SyncPolicy;

const STREAMS: [&str; 4] = [r#"{app="a"}"#, r#"{app="b"}"#, r#"{app="a",n="1"}"#, r#"{app="c"}"#];

#[derive(Clone, Debug)]
enum Op {
    /// Pushes to streams, each with its number of lines.
    Push {
        tenant: usize,
        streams: Vec<(usize, usize)>,
    },
    Join {
        tenant: usize,
        query: usize,
        back: u64,
    },
    Take {
        follower: usize,
        events: usize,
    },
    Leave {
        follower: usize,
    },
    /// Moves the clock forward or back.
    Tick {
        nanos: i64,
    },
    Read {
        tenant: usize,
        query: usize,
        after: Seq,
        len: u64,
        max_bytes: usize,
    },
    /// Marks the oldest unflushed batches as flushed.
    MarkFlushed {
        batches: u64,
    },
    /// Restarts the process. Followers resume at their positions.
    Reopen {
        clean: bool,
    },
}

fn op() -> impl Strategy<Value = Op> {
    let streams = proptest::collection::vec((0..STREAMS.len(), 1..5_usize), 1..4);
    prop_oneof![
        6 => (0..2_usize, streams).prop_map(|(tenant, streams)| Op::Push { tenant, streams }),
        2 => (0..2_usize, 0..3_usize, 0..30_u64).prop_map(|(tenant, query, back)| Op::Join { tenant, query, back }),
        4 => (0..8_usize, 1..6_usize).prop_map(|(follower, events)| Op::Take { follower, events }),
        1 => (0..8_usize).prop_map(|follower| Op::Leave { follower }),
        1 => (-50..100_i64).prop_map(|nanos| Op::Tick { nanos }),
        1 => (0..2_usize, 0..3_usize, 0..60_u64, 0..60_u64, 1..3000_usize)
            .prop_map(|(tenant, query, after, len, max_bytes)| Op::Read { tenant, query, after: Seq::new(after), len, max_bytes }),
    ]
}

fn durable_op() -> impl Strategy<Value = Op> {
    prop_oneof![
        30 => op(),
        1 => (0..20_u64).prop_map(|batches| Op::MarkFlushed { batches }),
        1 => any::<bool>().prop_map(|clean| Op::Reopen { clean }),
    ]
}

/// The lines of one batch.
struct ModelBatch {
    tenant: usize,
    /// Stream and line.
    lines: Vec<(usize, String)>,
}

/// A follower and the progress that the model expects of it.
struct ModelFollower {
    tenant: usize,
    query: usize,
    /// Position up to which the follower has returned all events.
    position: Seq,
    /// Lost lines that no gap has counted yet, because their number was unknown. A later gap may
    /// count them.
    uncounted: u64,
    follow: Option<FollowStream>,
}

/// Storage of the log under test.
struct LogStorage {
    memory: usize,
    files: Option<(tempfile::TempDir, WalConfig, Arc<FaultyDisk>)>,
    /// False once a restart has made the number of lost lines uncertain.
    exact: bool,
}

impl LogStorage {
    async fn open(&self, now: i64) -> Bench {
        match &self.files {
            Some((_, wal, disk)) => Bench::reopen(no_limits(), self.memory, wal, disk, now).await,
            None => Bench::with_memory(no_limits(), self.memory),
        }
    }

    /// Last sequence number that a gap may contain.
    fn trimmed(&self, bench: &Bench) -> u64 {
        let log = &bench.ingester.log;
        if self.files.is_some() { log.before_disk().min(log.before_memory()).get() } else { log.before_memory().get() }
    }
}

#[derive(Default)]
struct Model {
    batches: Vec<ModelBatch>,
    /// Acceptance times of the batches whose lines were read.
    accepted: BTreeMap<Seq, Timestamp>,
    /// Watermarks with their positions. All later batches must have later acceptance times.
    watermarks: Vec<(u64, Timestamp)>,
}

/// Sequence number, index within the batch, text.
type Line = (Seq, u32, String);

impl Model {
    fn matching(&self, tenant: usize, query: usize, after: Seq, through: Seq) -> Vec<Line> {
        let batches = self.batches.iter().zip((1..).map(Seq::new));
        let batches = batches.filter(|(b, seq)| b.tenant == tenant && SeqRange::new(after, through).contains(*seq));
        let lines = batches.flat_map(|(b, seq)| b.lines.iter().zip(0..).map(move |(line, index)| (seq, index, line)));
        let matching = lines.filter(|(_, _, (stream, line))| match query {
            0 => STREAMS[*stream].contains(r#"app="a""#),
            1 => STREAMS[*stream].contains(r#"app="b""#),
            _ => line.contains('7'),
        });
        matching.map(|(seq, index, (_, line))| (seq, index, line.clone())).collect()
    }

    fn lines_of(&self, tenant: usize, after: Seq, through: Seq) -> u64 {
        let batches = &self.batches[after.get() as usize..through.get() as usize];
        batches.iter().filter(|b| b.tenant == tenant).map(|b| b.lines.len() as u64).sum()
    }

    fn note(&mut self, batch: &tailwater_wire::log::MatchedBatch) -> Vec<Line> {
        self.accepted.extend(batch.lines.iter().map(|l| (l.seq, l.accepted_at)));
        let text = |line: bytes::Bytes| String::from_utf8(line.to_vec()).unwrap();
        batch.lines.iter().map(|l| (l.seq, l.index, text(batch.line(l)))).collect()
    }

    /// Checks an event of a follower: lines may be missing only if a gap reports them, and none may
    /// come twice.
    fn check(&mut self, following: &mut ModelFollower, event: &FollowEvent, trimmed: Seq, exact: bool) {
        let ModelFollower { tenant, query, position, uncounted, .. } = following;
        match event {
            FollowEvent::Unavailable { reason } => panic!("a log in the same process is never away: {reason}"),
            FollowEvent::Lines(batch) => {
                let got = self.note(batch);
                assert!(!got.is_empty());
                assert_eq!(
                    got,
                    self.matching(*tenant, *query, *position, batch.through),
                    "after {position}, trimmed {trimmed}"
                );
                self.watermarks.push((batch.through.get(), batch.watermark));
                *position = batch.through;
            }
            FollowEvent::Idle { through, watermark, .. } => {
                assert_eq!(self.matching(*tenant, *query, *position, *through), []);
                self.watermarks.push(((*through).get(), *watermark));
                assert!(*position <= *through);
                *position = *through;
            }
            FollowEvent::Gap(gap) => {
                assert_eq!(self.matching(*tenant, *query, *position, gap.range.after), []);
                assert!(
                    *position <= gap.range.after && gap.range.after < gap.range.through && gap.range.through <= trimmed
                );
                *uncounted = self.check_gap(*tenant, gap, *uncounted, exact);
                *position = gap.range.through;
            }
        }
    }

    fn check_gap(&self, tenant: usize, gap: &Gap, uncounted: u64, exact: bool) -> u64 {
        let lost = self.lines_of(tenant, gap.range.after, gap.range.through) + uncounted;
        assert!(if exact { gap.lines == lost } else { gap.lines <= lost }, "{gap:?} of {lost}");
        lost - gap.lines
    }

    /// Checks that `read` returns all lines of a range, or the gap that contains them.
    fn check_read(
        &mut self,
        (tenant, query): (usize, usize),
        mut after: Seq,
        through: Seq,
        mut read: impl FnMut(Seq) -> tailwater_wire::log::ReadChunk,
        trimmed: Seq,
        exact: bool,
    ) {
        let mut uncounted = 0;
        while after < through {
            let chunk = read(after);
            let begin = chunk.gap.map_or(after, |gap| {
                assert!(gap.range.after == after && gap.range.through <= trimmed.min(through));
                uncounted = self.check_gap(tenant, &gap, uncounted, exact);
                gap.range.through
            });
            assert!(chunk.through > after && chunk.through <= through && chunk.batch.through == chunk.through);
            assert_eq!(self.note(&chunk.batch), self.matching(tenant, query, begin, chunk.through));
            after = chunk.through;
        }
    }
}

fn queries() -> [Arc<LogQuery>; 3] {
    [app("a"), app("b"), query_of(vec![matcher("app", MatchOp::Re, ".+")], Some("7"))]
}

async fn run(mut storage: LogStorage, ops: Vec<Op>) {
    let durable = storage.files.is_some();
    let mut bench = storage.open(NOW).await;
    let tenants = [tenant("one"), tenant("two")];
    let queries = queries();
    let mut model = Model::default();
    let mut following: Vec<ModelFollower> = Vec::new();
    let mut lines = 0;
    for op in ops {
        let log = Arc::clone(&bench.ingester.log);
        match op {
            Op::Push { tenant, streams } => {
                let mut batch = ModelBatch { tenant, lines: Vec::new() };
                for (stream, n) in &streams {
                    batch.lines.extend((0..*n).map(|i| {
                        lines += 1;
                        (*stream, format!("line {lines} {}", "·".repeat((lines * 7 + i) % 90)))
                    }));
                }
                let mut at = batch.lines.iter();
                let take = |(stream, n): &(usize, usize)| {
                    let entries: Vec<TestEntry<'_>> =
                        at.by_ref().take(*n).map(|(_, line)| (NOW, &**line, &[][..])).collect();
                    (STREAMS[*stream], entries)
                };
                let taken: Vec<_> = streams.iter().map(take).collect();
                let parts: Vec<_> = taken.iter().map(|(stream, entries)| (*stream, entries.as_slice())).collect();
                let push = push_of(&parts);
                let original_body = (lines % 2 == 0).then(|| encode_snappy(&push).unwrap());
                let accepted = bench.ingester.push(&tenants[tenant], push, original_body.as_deref());
                let accepted = accepted.now_or_never().unwrap().unwrap();
                model.batches.push(batch);
                assert_eq!(accepted.seq, Some(Seq::new(model.batches.len() as u64)));
            }
            Op::Join { tenant, query, back } => {
                let after = log.head().get().saturating_sub(back);
                let request = FollowRequest {
                    view: View::unrestricted(tenants[tenant].clone()),
                    query: Arc::clone(&queries[query]),
                    detect_level: false,
                    after: Seq::new(after),
                    purpose: FollowPurpose::Tail,
                    pace: FollowPace::Steady,
                };
                let follow = bench.ingester.follow(request);
                following.push(ModelFollower {
                    tenant,
                    query,
                    position: Seq::new(after),
                    uncounted: 0,
                    follow: Some(follow),
                });
            }
            Op::Take { follower, events } => {
                let n = following.len().max(1);
                let Some(following) = following.get_mut(follower % n) else { continue };
                for _ in 0..events {
                    let Some(follow) = &mut following.follow else { break };
                    // A read from disk is not ready at once.
                    let event = if durable { follow.next().await } else { ready(follow) };
                    let Some(event) = event else { break };
                    model.check(following, &event, Seq::new(storage.trimmed(&bench)), storage.exact);
                }
            }
            Op::Leave { follower } => {
                if follower < following.len() {
                    following.swap_remove(follower);
                }
            }
            Op::Tick { nanos } => bench.advance(nanos),
            Op::Read { tenant, query, after, len, max_bytes } => {
                let after = after.min(log.head());
                let through = (after + len).min(log.head());
                let of = bench.ingester.tenants.get_or_create(&tenants[tenant]);
                let read = |after| {
                    let (tenant, query) = (tenants[tenant].clone(), Arc::clone(&queries[query]));
                    let request = ReadRequest {
                        view: View::unrestricted(tenant),
                        query,
                        detect_level: false,
                        range: SeqRange::new(after, through),
                        max_bytes,
                    };
                    let source = crate::read::TenantSource {
                        log: Arc::clone(&log),
                        end: log.end(),
                        account: Arc::clone(&of.account),
                        history: None,
                        scope: tailwater_wire::log::ReadScope::All,
                        flushes_columns: false,
                    };
                    let cancel = tailwater_store::scan::Cancel::default();
                    crate::read::chunk(&source, &request, &crate::flush::FlushTrigger::default(), &cancel).unwrap()
                };
                model.check_read(
                    (tenant, query),
                    after,
                    through,
                    read,
                    Seq::new(storage.trimmed(&bench)),
                    storage.exact,
                );
            }
            Op::MarkFlushed { batches } => log.set_flushed(log.flushed_through() + batches),
            Op::Reopen { clean } => {
                if clean {
                    bench.ingester.close();
                    bench.ingester.close_log().unwrap();
                }
                let (id, now) = (log.id(), bench.clock.now().nanos());
                // The number of lines trimmed before the restart is lost.
                storage.exact &= log.before_disk() == Seq::BEGINNING;
                following.iter_mut().for_each(|f| f.follow = None);
                // Watermarks hold within one process only.
                model.watermarks.clear();
                drop((bench, log));
                bench = storage.open(now).await;
                assert_eq!(
                    (bench.ingester.log.id(), bench.ingester.log.head()),
                    (id, Seq::new(model.batches.len() as u64))
                );
                for f in &mut following {
                    let (tenant, query) = (tenants[f.tenant].clone(), Arc::clone(&queries[f.query]));
                    let request = FollowRequest {
                        view: View::unrestricted(tenant),
                        query,
                        detect_level: false,
                        after: f.position,
                        purpose: FollowPurpose::Tail,
                        pace: FollowPace::Steady,
                    };
                    f.follow = Some(bench.ingester.follow(request));
                }
            }
        }
    }
    for mut following in following {
        while following.position < bench.ingester.log.head() {
            let Some(follow) = &mut following.follow else { break };
            let event = follow.next().await.unwrap();
            model.check(&mut following, &event, Seq::new(storage.trimmed(&bench)), storage.exact);
        }
    }
    for (position, watermark) in &model.watermarks {
        let mut later = model.accepted.range(Seq::new(position + 1)..);
        assert!(later.all(|(_, accepted)| accepted >= watermark));
    }
    assert_eq!(bench.ingester.tail_counts(), (0, 0));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    // At most 64 pushes: even the smallest log counts the lines of 64 trimmed batches exactly.
    #[test]
    fn followers_get_every_line_once_or_a_gap(memory in 3_000..40_000_usize, ops in proptest::collection::vec(op(), 1..120)) {
        prop_assume!(ops.iter().filter(|op| matches!(op, Op::Push { .. })).count() <= 64);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(run(LogStorage { memory, files: None, exact: true }, ops));
    }

}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn followers_get_every_line_once_across_restarts(memory in 3_000..20_000_usize, ops in proptest::collection::vec(durable_op(), 1..120)) {
        prop_assume!(ops.iter().filter(|op| matches!(op, Op::Push { .. })).count() <= 64);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let wal = WalConfig { dir: dir.path().to_owned(), sync: SyncPolicy::Os, segment_bytes: 1 << 10, keep_bytes: 0, max_bytes: 0 };
        let files = Some((dir, wal, Arc::default()));
        runtime.block_on(run(LogStorage { memory, files, exact: true }, ops));
    }
}
