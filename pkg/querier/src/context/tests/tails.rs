//! Tails, which are interrupted, fall behind and change their query.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use proptest::prelude::*;
use tailwater_logql::context::CONTEXT_LABEL;
use tailwater_logql::{LogQuery, parse_log};
use tailwater_model::{Clock as _, Timestamp};
use tailwater_wire::frame::{TailEncoding, decode_tail, resume_token};

use super::logs::{Entry, World, block_on};
use super::{ByStream, HIT, add, model};
use crate::tail::feed::MAX_FRAME_BYTES;
use crate::{Config, OnSlow, ResumeMode, Session, SessionEvent, TailRequest};

fn request(world: &World, stages: &str, limit: usize) -> TailRequest {
    let expr = parse_log(&format!(r#"{{a=~".+"}} {stages}"#)).unwrap();
    TailRequest {
        views: world.views.clone(),
        query: Arc::new(LogQuery::compile(&expr.without_context()).unwrap()),
        expr,
        limit,
        start: Timestamp(0),
        delay_for: Duration::ZERO,
        encoding: TailEncoding::v1([]),
        on_slow: OnSlow::Drop,
        resume: ResumeMode::WithTokens,
        notices: false,
        is_internal: false,
        owner: None,
    }
}

/// The client of a tail.
struct Client {
    request: TailRequest,
    session: Session,
    token: String,
    streams: ByStream,
    /// Number of lines of this session.
    lines: u64,
    /// Reasons in `dropped_entries`.
    losses: Vec<String>,
    /// Length of the longest frame, in bytes.
    longest_frame: usize,
    /// Number of frames since the last token.
    frames_after_token: usize,
}

impl Client {
    async fn open(world: &World, request: TailRequest) -> Self {
        world.tick();
        let session = world.querier.tail(request.clone()).await.unwrap();
        let token = session.initial_token().unwrap().to_string();
        Self {
            request,
            session,
            token,
            streams: ByStream::new(),
            lines: 0,
            losses: Vec::new(),
            longest_frame: 0,
            frames_after_token: 0,
        }
    }

    /// Reads at most this number of frames.
    async fn read(&mut self, frames: usize) {
        for _ in 0..frames {
            let Ok(event) = tokio::time::timeout(Duration::from_secs(1), self.session.next()).await else { return };
            let SessionEvent::Frame(bytes) = event else { panic!("{event:?}") };
            self.longest_frame = self.longest_frame.max(bytes.len());
            self.frames_after_token += 1;
            if let Some(token) = resume_token(&bytes) {
                token.clone_into(&mut self.token);
                self.frames_after_token = 0;
            }
            assert!(self.frames_after_token == 0 || bytes.len() >= MAX_FRAME_BYTES);

            let frame = decode_tail(&bytes).unwrap();
            self.losses.extend(frame.dropped.iter().map(|dropped| dropped.labels["reason"].clone()));
            for stream in frame.streams {
                for entry in &stream.entries {
                    add(&mut self.streams, &entry.line, stream.labels.contains_key(CONTEXT_LABEL));
                    self.lines += 1;
                }
            }

            let ledger = self.session.ledger();
            assert_eq!([ledger.matched, ledger.delivered, ledger.dropped], [self.lines, self.lines, 0]);
        }
    }

    async fn reconnect(&mut self, world: &World) {
        let resume = ResumeMode::From(world.querier.verify_token(&self.request, &self.token).unwrap());
        self.session = world.querier.tail(TailRequest { resume, ..self.request.clone() }).await.unwrap();
        self.lines = 0;
    }

    async fn switch(&mut self, world: &World, stages: &str) {
        world.tick();
        self.session.switch(world.querier.prepare_switch(&request(world, stages, 0)).await.unwrap());
        while self.session.is_switching() {
            self.read(1).await;
        }
    }

    /// Returns the lines that have arrived since the last call.
    async fn news(&mut self) -> Vec<String> {
        self.read(usize::MAX).await;
        std::mem::take(&mut self.streams).into_values().flatten().collect()
    }
}

/// Log, tenant, and for each entry its stream and its chance to match.
type Push = (usize, usize, Vec<(usize, u8)>);

#[derive(Clone, Debug)]
enum Step {
    Push(Push),
    Read(usize),
    Reconnect,
    /// Takes the token of a ledger frame.
    Progress,
}

fn push() -> impl Strategy<Value = Push> {
    (0..2_usize, 0..2_usize, prop::collection::vec((0..4_usize, 0..100_u8), 1..12))
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        5 => push().prop_map(Step::Push),
        3 => (1..4_usize).prop_map(Step::Read),
        2 => Just(Step::Reconnect),
        1 => Just(Step::Progress),
    ]
}

/// Pushes entries that have one timestamp, and returns them.
async fn pushed(world: &mut World, (log, tenant, entries): Push, share: u8) -> Vec<Entry> {
    let now = world.tick().nanos();
    let entries: Vec<_> =
        entries.iter().map(|(stream, chance)| world.entry(tenant, *stream, now, *chance < share)).collect();
    world.push(log, tenant, entries.clone()).await;
    entries
}

proptest! {
    #[test]
    fn interrupted_tails_have_each_line_of_the_model_once(
        past in prop::collection::vec(push(), 0..30),
        steps in prop::collection::vec(step(), 0..60),
        share in prop::sample::select(vec![4, 15, 50]),
        context in 1..4_usize,
        has_history in any::<bool>(),
        tenants in prop::sample::select(vec!["t", "t|u"]),
        feed_ring_bytes in prop::sample::select(vec![2000, 1 << 20]),
    ) {
        block_on(async {
            let mut world = World::new(tenants, Config { feed_ring_bytes, ..Config::default() });
            let mut stored = ByStream::new();
            for push in past {
                for entry in pushed(&mut world, push, share).await {
                    add(&mut stored, &entry.text, false);
                }
            }
            let old = stored.clone();

            let stages = format!(r#"|= "{HIT}" | context {context}"#);
            let mut client = Client::open(&world, request(&world, &stages, if has_history { 1000 } else { 0 })).await;
            for step in steps {
                match step {
                    Step::Push(push) => {
                        for entry in pushed(&mut world, push, share).await {
                            add(&mut stored, &entry.text, false);
                        }
                    }
                    Step::Read(frames) => client.read(frames).await,
                    Step::Reconnect => client.reconnect(&world).await,
                    Step::Progress => {
                        if let Some(token) = client.session.take_progress().and_then(|progress| progress.token) {
                            client.token = token.to_string();
                        }
                    }
                }
            }
            client.read(usize::MAX).await;

            for (stream, lines) in &mut stored {
                let first = if has_history { 0 } else { old.get(stream).map_or(0, Vec::len) };
                *lines = model(lines, first, context);
            }
            stored.retain(|_, lines| !lines.is_empty());
            assert_eq!(client.streams, stored);
            assert_eq!(client.losses, Vec::<String>::new());
        });
    }
}

/// Pushes lines of a stream, each with a timestamp of its own.
async fn write(world: &World, stream: usize, texts: &[&str]) {
    let entry = |text| Entry { stream, timestamp: world.tick().nanos(), text: format!("s{stream} {text}") };
    world.push(0, 0, texts.iter().map(entry).collect()).await;
}

const AROUND_HITS: &str = r#"|= "hit" | context 2"#;

#[tokio::test(start_paused = true)]
async fn limit_counts_the_matches_of_the_history() {
    let world = World::new("t", Config::default());
    write(&world, 0, &["a", "hit 1", "b", "hit 2", "c", "d", "e", "f", "g", "hit 3", "h"]).await;

    let mut client = Client::open(&world, request(&world, AROUND_HITS, 2)).await;
    let history = ["-s0 b", "s0 hit 2", "-s0 c", "-s0 d", "-s0 f", "-s0 g", "s0 hit 3", "-s0 h"];
    assert_eq!(client.news().await, history);

    write(&world, 0, &["i", "j"]).await;
    assert_eq!(client.news().await, ["-s0 i"]);
}

#[tokio::test(start_paused = true)]
async fn long_context_comes_in_parts_and_survives_a_resume() {
    const LINE_BYTES: usize = 4000;
    let world = World::new("t", Config::default());
    let mut client = Client::open(&world, request(&world, r#"|= "hit" | context 30"#, 0)).await;
    write(&world, 0, &["hit 0"]).await;
    assert_eq!(client.news().await, ["s0 hit 0"]);

    let long: Vec<_> = (0..30).map(|n| format!("{n:0LINE_BYTES$}")).collect();
    let mut texts: Vec<_> = long.iter().map(String::as_str).collect();
    texts.push("hit");
    let expected_of = |stream| {
        let context = long.iter().map(|text| format!("-s{stream} {text}"));
        context.chain([format!("s{stream} hit")]).collect::<Vec<_>>()
    };
    write(&world, 2, &texts).await;
    write(&world, 3, &texts).await;

    // The live tail breaks between two parts, so its token is still the one before them.
    client.read(2).await;
    assert_eq!(client.frames_after_token, 2);
    assert_eq!(client.session.take_progress().unwrap().token, None);
    client.streams.clear();

    // The catch-up breaks at its first token with lines.
    client.reconnect(&world).await;
    while client.streams.is_empty() || client.frames_after_token > 0 {
        client.read(1).await;
    }
    assert_eq!(std::mem::take(&mut client.streams), [("s2".to_owned(), expected_of(2))].into());
    client.reconnect(&world).await;
    assert_eq!(client.news().await, expected_of(3));

    write(&world, 4, &texts).await;
    assert_eq!(client.news().await, expected_of(4));
    assert_eq!(client.frames_after_token, 0);
    assert!(client.longest_frame < MAX_FRAME_BYTES + 2 * LINE_BYTES, "{}", client.longest_frame);
}

#[tokio::test(start_paused = true)]
async fn resumed_tail_finishes_many_quiet_streams() {
    let world = World::new("t", Config::default());
    let mut client = Client::open(&world, request(&world, AROUND_HITS, 0)).await;
    for stream in 2..42 {
        write(&world, stream, &["hit", "a"]).await;
    }
    assert_eq!(client.news().await.len(), 80);

    world.clock.set(world.clock.now().saturating_add(Duration::from_secs(3 * 3600)));
    client.reconnect(&world).await;
    write(&world, 7, &["b", "c"]).await;
    write(&world, 50, &["no match before"]).await;

    assert_eq!(client.news().await, ["-s7 b"]);
}

#[tokio::test(start_paused = true)]
async fn changed_query_starts_and_ends_context() {
    let world = World::new("t", Config::default());
    let mut client =
        Client::open(&world, TailRequest { on_slow: OnSlow::Wait, ..request(&world, r#"|= "x""#, 0) }).await;
    write(&world, 0, &["a", "hit 0", "b", "c"]).await;

    client.switch(&world, AROUND_HITS).await;
    write(&world, 0, &["hit 1", "d"]).await;
    assert_eq!(client.news().await, ["-s0 b", "-s0 c", "s0 hit 1", "-s0 d"]);

    client.switch(&world, r#"|= "hit""#).await;
    write(&world, 0, &["e", "hit 2", "f"]).await;
    assert_eq!(client.news().await, ["s0 hit 2"]);
}

#[tokio::test(start_paused = true)]
async fn unreadable_past_is_reported_with_the_match() {
    let world = World::new("t", Config::default());
    write(&world, 0, &["a"]).await;
    let mut client = Client::open(&world, request(&world, AROUND_HITS, 0)).await;

    world.logs[0].fails_selects.store(true, Ordering::Relaxed);
    write(&world, 0, &["b", "hit", "c"]).await;

    assert_eq!(client.news().await, ["-s0 b", "s0 hit", "-s0 c"]);
    assert_eq!(client.losses, ["log_context_unreadable"]);
}
