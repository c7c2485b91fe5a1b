//! Pages of queries.

use std::sync::atomic::Ordering;
use std::time::Duration;

use proptest::prelude::*;
use tailwater_logql::context::CONTEXT_LABEL;
use tailwater_logql::parse_log;
use tailwater_model::Timestamp;
use tailwater_wire::log::{Direction, MatchedLine};

use super::logs::{Entry, World, block_on};
use super::{ByStream, add, model};
use crate::context::Line;
use crate::{Config, Error, LogsPage, LogsRequest, PageCursor, PagePlace};

fn request(world: &World, stages: &str, direction: Direction, limit: usize) -> LogsRequest {
    LogsRequest {
        views: world.views.clone(),
        expr: parse_log(&format!(r#"{{a=~".+"}} {stages}"#)).unwrap(),
        start: Timestamp(0),
        end: Timestamp(1 << 40),
        limit,
        direction,
        interval: Duration::ZERO,
    }
}

fn first_page(request: &LogsRequest) -> PagePlace {
    let origin = if request.direction == Direction::Forward { request.start } else { request.end };
    PagePlace { skip: 0, origin, is_paged_by_time: false }
}

fn is_context(line: &MatchedLine) -> bool {
    line.labels.get(CONTEXT_LABEL).is_some()
}

fn texts(lines: &[Line]) -> Vec<String> {
    let text =
        |(line, text): &Line| format!("{}{}", if is_context(line) { "-" } else { "" }, String::from_utf8_lossy(text));
    lines.iter().map(text).collect()
}

/// Pages through a query as a cursor does.
async fn all_pages(world: &World, mut request: LogsRequest) -> ByStream {
    let mut place = first_page(&request);
    let mut streams = ByStream::new();

    loop {
        let page = world.querier.select_page(request.clone(), place).await.unwrap();
        for (line, text) in &page.answer.lines {
            add(&mut streams, std::str::from_utf8(text).unwrap(), is_context(line));
        }

        let matches: Vec<_> = page.answer.lines.into_iter().filter(|(line, _)| !is_context(line)).collect();
        let plain = world.querier.select_logs_after(request.clone(), place.skip).await.unwrap();
        assert_eq!(texts(&matches), texts(&plain.lines));
        assert_eq!(page.matches, matches.len());

        let Some(next) = page.next else { return streams };
        place.skip = next.skip;
        match request.direction {
            Direction::Forward => request.start = next.timestamp,
            Direction::Backward => request.end = Timestamp(next.timestamp.nanos() + 1),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]

    #[test]
    fn pages_have_each_line_of_the_model_once(
        entries in prop::collection::vec((0..2_usize, 0..2_usize, 0..4_usize, 0..1000_i64, 0..100_u8), 0..80),
        times in prop::sample::select(vec![3, 20, 1000]),
        share in prop::sample::select(vec![4, 15, 50]),
        context in 1..4_usize,
        limit in prop::sample::select(vec![1, 2, 5, 1000]),
        direction in prop::sample::select(vec![Direction::Forward, Direction::Backward]),
        tenants in prop::sample::select(vec!["t", "t|u"]),
        stages in prop::sample::select(vec![
            r#"|= "hit" | context N"#,
            r#"| context N | pattern "<_> <n> <word>" | word="hit""#,
            r#"|= "hit" | label_format a="same" | context N | drop more"#,
        ]),
    ) {
        block_on(async {
            let mut world = World::new(tenants, Config::default());
            let mut stored = Vec::new();
            for (log, tenant, stream, timestamp, chance) in entries {
                let entry = world.entry(tenant, stream, timestamp % times, chance < share);
                world.push(log, tenant, vec![entry.clone()]).await;
                stored.push((log, entry));
            }
            let range = times / 5..times - times / 7;

            stored.sort_by_key(|(log, entry)| (entry.timestamp, *log));
            if direction == Direction::Backward {
                stored.reverse();
            }
            let mut expected = ByStream::new();
            for (_, entry) in stored.iter().filter(|(_, entry)| range.contains(&entry.timestamp)) {
                add(&mut expected, &entry.text, false);
            }
            for lines in expected.values_mut() {
                *lines = model(lines, 0, context);
            }
            expected.retain(|_, lines| !lines.is_empty());

            let request = request(&world, &stages.replace('N', &context.to_string()), direction, limit);
            let request = LogsRequest { start: Timestamp(range.start), end: Timestamp(range.end), ..request };
            assert_eq!(all_pages(&world, request).await, expected);
        });
    }
}

/// Returns a world with lines of (stream, text), one nanosecond apart.
async fn world_of(lines: &[(usize, &str)], config: Config) -> World {
    let world = World::new("t", config);
    let entry =
        |(timestamp, (stream, text)): (i64, &(usize, &str))| Entry { stream: *stream, timestamp, text: (*text).into() };
    world.push(0, 0, (0..).zip(lines).map(entry).collect()).await;
    world
}

async fn page(world: &World, stages: &str, limit: usize) -> Result<Vec<Line>, Error> {
    let request = request(world, stages, Direction::Forward, limit);
    Ok(world.querier.select_page(request.clone(), first_page(&request)).await?.answer.lines)
}

#[tokio::test(start_paused = true)]
async fn context_is_formatted_unless_that_fails() {
    let lines = [r#"{"m":"before"}"#, r#"{"m":"boom","bad":1}"#, "  at main", r#"{"other":1}"#].map(|text| (0, text));
    let world = world_of(&lines, Config::default()).await;

    let found = page(&world, r#"| json | bad="1" | line_format "{{.m}}" | context 2"#, 9).await.unwrap();

    assert_eq!(texts(&found), ["-before", "boom", "-  at main", r#"-{"other":1}"#]);
    assert_eq!(found[0].0.labels.get("m"), Some("before"));
    assert_eq!(found[2].0.labels.get("__error__"), None);
}

#[tokio::test(start_paused = true)]
async fn own_label_never_passes_for_the_mark() {
    let world = world_of(&[(0, "__context__=mine"), (0, "hit __context__=true")], Config::default()).await;

    let found = page(&world, r#"|= "hit" | logfmt | context 1"#, 9).await.unwrap();

    assert_eq!(texts(&found), ["-__context__=mine", "hit __context__=true"]);
    let own: Vec<_> = found.iter().map(|(line, _)| line.labels.get("original___context__")).collect();
    assert_eq!(own, [Some("mine"), Some("true")]);
}

#[tokio::test(start_paused = true)]
async fn page_by_time_ends_at_its_last_match_and_warns() {
    let lines = [(2, "hit a"), (3, "b-2"), (3, "b-1"), (2, "a+1"), (3, "hit b"), (2, "a+2")];

    for direction in [Direction::Forward, Direction::Backward] {
        let mut lines = lines;
        if direction == Direction::Backward {
            lines.reverse();
        }
        let world = world_of(&lines, Config::default()).await;
        let select = async |request: &LogsRequest, is_paged_by_time| {
            let place = PagePlace { is_paged_by_time, ..first_page(request) };
            world.querier.select_page(request.clone(), place).await.unwrap().answer
        };
        let mut request = request(&world, r#"|= "hit" | context 2"#, direction, 1);

        let by_cursor = select(&request, false).await;
        assert_eq!(texts(&by_cursor.lines), ["hit a", "-a+1", "-a+2"]);
        assert!(by_cursor.warnings.is_empty());

        let first = select(&request, true).await;
        assert_eq!(texts(&first.lines), ["hit a"]);
        assert!(matches!(&first.warnings[..], [warning] if warning.starts_with("context is cut off")));

        let last = first.lines[0].0.timestamp;
        match direction {
            Direction::Forward => request.start = Timestamp(last.nanos() + 1),
            Direction::Backward => request.end = last,
        }
        let second = select(&request, true).await;
        assert_eq!(texts(&second.lines), ["-b-2", "-b-1", "hit b"]);
        assert!(second.warnings.is_empty());
    }
}

/// Returns a world with 2000 numbered lines of one timestamp, of which number 7 matches.
async fn crowded_world(config: Config) -> World {
    let world = World::new("t", config);
    let entry = |n| Entry { stream: 0, timestamp: 5, text: if n == 7 { "hit".into() } else { format!("{n}") } };
    world.push(0, 0, (0..2000).map(entry).collect()).await;
    world
}

#[tokio::test(start_paused = true)]
async fn crowded_timestamp_is_read_once() {
    let world = crowded_world(Config::default()).await;

    assert_eq!(texts(&page(&world, r#"|= "hit" | context 1"#, 9).await.unwrap()), ["-6", "hit", "-8"]);
    // The match, a first chunk in each direction, and the instant.
    assert_eq!(world.logs[0].selected_lines.load(Ordering::Relaxed), 1 + 2 * 5 + 2000);
}

#[tokio::test(start_paused = true)]
async fn timestamp_beyond_the_memory_is_refused() {
    let world = crowded_world(Config { query_memory_bytes: 10_000, ..Config::default() }).await;

    assert!(matches!(page(&world, r#"|= "hit" | context 1"#, 9).await, Err(Error::LinesTooLarge { .. })));
}

#[tokio::test(start_paused = true)]
async fn page_without_the_stage_counts_lines_with_the_label_of_context() {
    let world = world_of(&[(0, "__context__=true"); 3], Config::default()).await;
    let request = request(&world, "| logfmt", Direction::Forward, 2);

    let LogsPage { matches, next, .. } =
        world.querier.select_page(request.clone(), first_page(&request)).await.unwrap();

    assert_eq!(matches, 2);
    assert_eq!(next, Some(PageCursor { timestamp: Timestamp(1), skip: 1 }));
}

#[tokio::test(start_paused = true)]
async fn context_beyond_the_memory_is_refused() {
    let mut lines = vec![(0, "a line of some length"); 200];
    lines[100] = (0, "hit");
    let world = world_of(&lines, Config { query_memory_bytes: 10_000, ..Config::default() }).await;

    assert_eq!(page(&world, r#"|= "hit" | context 2"#, 9).await.unwrap().len(), 5);
    assert!(matches!(page(&world, r#"|= "hit" | context 100"#, 9).await, Err(Error::LinesTooLarge { .. })));
}
