//! Many different followers: the index against the plain path, roles, and lag.

use std::time::Duration;

use proptest::prelude::*;
use proptest::sample::select;
use tailwater_model::SeqRange;
use tailwater_visibility::redact::Patterns;
use tailwater_visibility::{Restriction, RestrictionConfig};
use tailwater_wire::log::{MatchedBatch, ReadRequest};

use super::*;

const SELECTORS: [&str; 5] = [
    r#"{app="a"}"#,
    r#"{app=~"a|b"}"#,
    r#"{app="b", user="ann"}"#,
    r#"{app="b", user!="ann"}"#,
    r#"{owner=~".*REDACTED.*"}"#,
];

const STAGES: [&str; 14] = [
    "",
    r#"|= "timeout""#,
    r#"|~ "(?i)TIME" != "x""#,
    r#"|= "ann@example.com""#,
    r#"|= "REDACTED""#,
    r#"| user="ann""#,
    r#"| user=~"an.*|bob""#,
    r#"| json | user="ann""#,
    r#"| json | user_extracted="bob""#,
    r#"| logfmt | user="bob""#,
    "| json | ms > 10",
    "| json | ms > 100",
    r#"| json | __error__!="""#,
    r#"| pattern "<_>=<user> <_>" | user="bob""#,
];

const STREAMS: [&str; 4] =
    [r#"{app="a"}"#, r#"{app="b"}"#, r#"{app="b", user="ann"}"#, r#"{app="a", owner="ann@example.com"}"#];

const LINES: [&str; 9] = [
    "a TIMEOUT",
    "timeout for ann@example.com",
    r#"{"user":"ann","ms":50}"#,
    r#"{"user":"\u0061nn","ms":500}"#,
    r#"{"user":"bob","ms":"slow"}"#,
    r#"{"user":"Ann","ms":5"#,
    "user=bob ms=11",
    "nothing",
    "secret timeout",
];

const METADATA: [&[(&str, &str)]; 4] = [&[], &[], &[("user", "ann")], &[("user", "bob")]];

fn view(role: usize) -> View {
    let config = match role {
        0 => RestrictionConfig { select: vec![r#"{app="a"}"#.to_owned()], ..RestrictionConfig::default() },
        1 => RestrictionConfig { lines: r#"!= "secret""#.to_owned(), ..RestrictionConfig::default() },
        2 => RestrictionConfig { redact: vec!["email".to_owned()], ..RestrictionConfig::default() },
        _ => RestrictionConfig::default(),
    };
    let restriction = Restriction::of_role(&config, &Patterns::new(Vec::new()).unwrap()).unwrap();
    View::new(tenant("t"), restriction.map(Arc::new))
}

fn follow_request(bench: &Bench, query: &str, role: usize) -> FollowRequest {
    let query = Arc::new(LogQuery::parse(query).unwrap());
    let purpose = if role == 3 { FollowPurpose::Alert } else { FollowPurpose::Tail };
    FollowRequest {
        view: view(role),
        query,
        detect_level: true,
        after: bench.ingester.log.head(),
        purpose,
        pace: FollowPace::Relaxed,
    }
}

type Found = Vec<(Seq, u32, String, bytes::Bytes)>;

fn add_lines(found: &mut Found, batch: &MatchedBatch) {
    found.extend(batch.lines.iter().map(|line| (line.seq, line.index, line.labels.to_string(), batch.line(line))));
}

struct Reader {
    request: FollowRequest,
    events: FollowStream,
    found: Found,
}

impl Reader {
    fn read(&mut self) {
        while let Some(event) = ready_once(&mut self.events) {
            match event {
                FollowEvent::Lines(batch) => add_lines(&mut self.found, &batch),
                event => assert!(matches!(event, FollowEvent::Idle { .. }), "{event:?}"),
            }
        }
    }

    /// Compares its lines with those of a read, which uses no index.
    async fn check(mut self, bench: &Bench) {
        settle().await;
        self.read();
        let FollowRequest { view, query, detect_level, after, .. } = self.request;
        let range = SeqRange::new(after, bench.ingester.log.head());
        let request = ReadRequest { view, query: Arc::clone(&query), detect_level, range, max_bytes: 1 << 30 };

        let mut expected = Found::new();
        add_lines(&mut expected, &bench.ingester.read(request).await.unwrap().batch);
        assert_eq!(self.found, expected, "{}", query.canonical());
    }
}

fn ready_once(events: &mut FollowStream) -> Option<FollowEvent> {
    events.next().now_or_never().flatten()
}

type Metadata = &'static [(&'static str, &'static str)];

#[derive(Clone, Debug)]
enum Action {
    Open(String, usize),
    Close(usize),
    Read(usize),
    /// Lets the routers run.
    Yield,
    Push(Vec<(usize, &'static str, Metadata)>),
}

fn any_action() -> impl Strategy<Value = Action> {
    let query =
        (select(&SELECTORS[..]), select(&STAGES[..])).prop_map(|(selector, stages)| format!("{selector} {stages}"));
    let entry = (0..STREAMS.len(), select(&LINES[..]), select(&METADATA[..]));
    prop_oneof![
        4 => (query, 0..8_usize).prop_map(|(query, role)| Action::Open(query, role)),
        1 => (0..40_usize).prop_map(Action::Close),
        2 => (0..40_usize).prop_map(Action::Read),
        1 => Just(Action::Yield),
        3 => prop::collection::vec(entry, 1..40).prop_map(Action::Push),
    ]
}

async fn run_actions(actions: Vec<Action>) {
    let bench = Bench::new(no_limits());
    let mut readers = Vec::new();
    let mut times = NOW..;
    for action in actions {
        match action {
            Action::Open(query, role) => {
                let request = follow_request(&bench, &query, role);
                readers.push(Reader { events: bench.ingester.follow(request.clone()), request, found: Found::new() });
            }
            Action::Close(index) if index < readers.len() => readers.swap_remove(index).check(&bench).await,
            Action::Read(index) if index < readers.len() => readers[index].read(),
            Action::Close(_) | Action::Read(_) | Action::Yield => tokio::task::yield_now().await,
            Action::Push(entries) => {
                let mut streams = STREAMS.map(|_| Vec::new());
                for ((stream, line, metadata), time) in entries.into_iter().zip(&mut times) {
                    streams[stream].push((time, line, metadata));
                }
                bench.push(&Vec::from_iter(STREAMS.into_iter().zip(streams.iter().map(Vec::as_slice)))).unwrap();
            }
        }
    }
    for reader in readers {
        reader.check(&bench).await;
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, ..ProptestConfig::default() })]

    #[test]
    fn followers_get_what_a_read_gets(actions in prop::collection::vec(any_action(), 1..100)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        runtime.block_on(tokio::task::coop::unconstrained(run_actions(actions)));
    }
}

/// Lets the routers run, and returns the indexes of the followers that they wake.
async fn woken_by(followers: &mut [FollowStream], push: impl FnOnce()) -> Vec<usize> {
    struct Flag(std::sync::atomic::AtomicBool);
    impl std::task::Wake for Flag {
        fn wake(self: Arc<Self>) {
            self.0.store(true, std::sync::atomic::Ordering::Relaxed);
        }
    }

    let mut flags = Vec::new();
    for events in followers {
        let flag = Arc::new(Flag(false.into()));
        let waker = Arc::clone(&flag).into();
        while events.poll_next_unpin(&mut std::task::Context::from_waker(&waker)).is_ready() {}
        flags.push(flag);
    }
    push();
    tokio::time::sleep(Duration::from_millis(1)).await;
    (0..flags.len()).filter(|index| flags[*index].0.load(std::sync::atomic::Ordering::Relaxed)).collect()
}

#[tokio::test(start_paused = true)]
async fn push_wakes_only_candidates_and_tells_a_role_nothing_of_hidden_text() {
    let bench = Bench::new(no_limits());
    let queries = [("ann@example.com", 4), ("bob@example.com", 4), ("ann@example.com", 2), ("bob@example.com", 2)];
    let mut followers = queries.map(|(text, role)| {
        bench.ingester.follow(follow_request(&bench, &format!(r#"{{app="a"}} |= "{text}""#), role))
    });

    for (stream, expected) in [(STREAMS[0], &[0, 2, 3][..]), (STREAMS[1], &[])] {
        let push = || drop(bench.push(&[(stream, &[(NOW, "mail to ann@example.com", &[])])]));
        assert_eq!(woken_by(&mut followers, push).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn follower_reports_its_lag_between_lines_and_its_end() {
    let bench = Bench::new(no_limits());
    let mut follow = bench.follow(&app("a"), Seq::BEGINNING);
    follow.next().await;
    let line = "x".repeat(2000);
    for time in NOW..NOW + 3 {
        bench.push(&[(STREAMS[0], &[(time, &line, &[])])]).unwrap();
    }
    bench.advance(7 * SECOND);

    let mut lags = Vec::new();
    let mut lines = 0;
    while lags.last().is_none_or(|(_, lag)| *lag > 0) {
        tokio::time::sleep(Duration::from_secs(1)).await;
        match follow.next().await.unwrap() {
            FollowEvent::Idle { lag, .. } => lags.push((lines, lag.as_secs())),
            FollowEvent::Lines(batch) => lines += batch.lines.len(),
            event => panic!("{event:?}"),
        }
    }
    assert!(lags.contains(&(1, 7)) && lags.last() == Some(&(3, 0)), "{lags:?}");
}
