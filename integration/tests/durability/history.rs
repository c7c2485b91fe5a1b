//! History in blocks, the write-ahead log and memory. Tails continue it without a gap, and queries
//! return each line once, also while lines are moved.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::Value;
use tailwater_integration::ledger::Selection;
use tailwater_integration::lines::TestRng;
use tailwater_integration::load::{LoadOptions, ServerLoad, SharedLedger};
use tailwater_integration::read::RangeQuery;
use tailwater_integration::{Client, Server, ServerConfig, eventually, now_ns, seeds, within};
use tokio::task::JoinHandle;

use crate::{LOAD, SMALL, assert_complete, config, flush, read_until_marker, shared, wait_for_acknowledged, wal};

const DAY: i64 = 86_400_000_000_000;
const SECOND: i64 = 1_000_000_000;

/// Flushes blocks until it is stopped, and counts the flushes.
fn keep_flushing(client: Client, stop: Arc<AtomicBool>, flushes: Arc<AtomicUsize>) -> JoinHandle<()> {
    tokio::spawn(async move {
        while !stop.load(Ordering::Relaxed) {
            flush(&client).await;
            flushes.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tail_joins_blocks_to_live_lines() {
    let server_config = ServerConfig::new(&config(&[&SMALL[..], &[&wal("interval", 1, 0)]].concat()));
    let ledger = shared(10);
    let start = (now_ns() - 2 * DAY).to_string();
    for round in 0..seeds::short_or_long(2, 3) {
        let mut server = server_config.start().await;
        let stop = Arc::new(AtomicBool::new(false));
        let flushing = keep_flushing(server.client(), stop.clone(), Arc::default());
        let shape =
            LoadOptions { tenants: vec!["a".to_owned()], pause: Duration::from_millis(5), ..LoadOptions::default() };
        let load = ServerLoad::start(&server.client(), &ledger, &shape, round);
        let mut tails = Vec::new();
        for i in 0..seeds::short_or_long(2, 5) {
            wait_for_acknowledged(&ledger, 300).await;
            // Every second query has its own pipeline.
            let query = if i % 2 == 0 { LOAD.to_owned() } else { format!("{LOAD} | label_format x=`{i}` | x = `{i}`") };
            let params = [("query", query.as_str()), ("start", &start), ("limit", "10000000")];
            tails.push(server.tenant("a").tail(&params).await);
        }
        wait_for_acknowledged(&ledger, 300).await;
        let statuses = load.stop().await;
        assert_eq!(statuses.keys().copied().collect::<Vec<_>>(), [204]);
        for (i, mut tail) in tails.into_iter().enumerate() {
            let lines = read_until_marker(&mut tail, &server, &ledger, "a", &format!("z{round}{i}")).await;
            ledger.lock().assert_exact(&format!("round {round}, tail {i}"), "a", &lines, &Selection::ALL);
        }
        stop.store(true, Ordering::Relaxed);
        flushing.await.unwrap();
        assert_complete(&format!("round {round}"), &server, &ledger).await;
        server.assert_healthy();
        if round == 0 {
            server.kill().await;
        } else {
            let (status, log) = server.terminate().await;
            assert_eq!(status.code(), Some(0), "{log}");
        }
    }
}

/// Pushes lines with known timestamps within the last hour to the parts `m0` to `m3`, a third of
/// them a day earlier.
async fn push_random(server: &Server, ledger: &SharedLedger, begin: i64, pushes: Range<i64>, numbers: &mut TestRng) {
    for push in pushes {
        let at = begin + push * 5 * SECOND;
        let part = format!("m{}", numbers.below(4));
        let parts = [(part.as_str(), at), ("mold", at - DAY)];
        let parts = if push % 3 == 0 { &parts[..] } else { &parts[..1] };
        let (batch, receipt) = ledger.lock().push("a", parts, 1 + numbers.below(60) as usize, numbers);
        server.tenant("a").push_ok(&batch).await;
        ledger.lock().acknowledge(&receipt);
    }
}

/// Checks a query with random range, limit and direction against the ledger.
async fn check_page(when: &str, client: &Client, ledger: &SharedLedger, begin: i64, numbers: &mut TestRng) {
    let origin = if numbers.below(3) == 0 { begin - DAY } else { begin };
    let start = origin + numbers.below(3_000) as i64 * SECOND;
    let longest = if numbers.below(3) == 0 { 2 * DAY } else { 600 * SECOND };
    let end = start + 1 + numbers.below(longest.cast_unsigned()) as i64;
    let limit = [1, 7, 100, 1_000, 5_000][numbers.below(5) as usize];
    let forward = numbers.below(2) == 0;
    let query = RangeQuery { query: r#"{app="load", part=~"m.*"}"#, start, end, limit, forward };
    let when = format!("{when}, {query:?}");
    let page = query.page(client).await.unwrap_or_else(|e| panic!("{when}: {} {}", e.status, e.text()));
    assert!(page.warnings.is_empty(), "{when}: {:?}", page.warnings);
    let ledger = ledger.lock();
    let all = ledger.acknowledged("a").filter(|(part, at)| part.starts_with('m') && (start..end).contains(at)).count();
    assert_eq!(page.lines.len(), all.min(limit), "{when}: of {all}");
    let scope = |time: Range<i64>| Selection { time, part: "m", backward: !forward, ..Selection::ALL };
    if all <= limit {
        ledger.assert_exact(&when, "a", &page.lines, &scope(start..end));
        return;
    }
    // A full page may have only some of the lines at its last timestamp, but all before it.
    let times = page.lines.iter().map(|line| line.timestamp);
    let (cut, rest) = if forward {
        let cut = times.max().unwrap();
        (cut, start..cut)
    } else {
        let cut = times.min().unwrap();
        (cut, cut + 1..end)
    };
    let verdict = ledger.judge("a", &page.lines, &scope(start..end));
    let sound = verdict.phantom.is_empty() && verdict.duplicated.is_empty() && verdict.disordered.is_empty();
    assert!(sound, "{when}: {verdict}");
    let before: Vec<_> = page.lines.iter().filter(|line| line.timestamp != cut).cloned().collect();
    ledger.assert_exact(&when, "a", &before, &scope(rest));
}

/// Points of each series, by part.
fn series(answer: &Value) -> BTreeMap<String, Vec<(i64, f64)>> {
    let point = |pair: &Value| {
        let at = (pair[0].as_f64().unwrap() * 1e9).round() as i64;
        (at, pair[1].as_str().unwrap().parse::<f64>().unwrap())
    };
    let of = |series: &Value| {
        let points = match series["values"].as_array() {
            Some(points) => points.iter().map(point).collect(),
            None => vec![point(&series["value"])],
        };
        (series["metric"]["part"].as_str().unwrap_or_default().to_owned(), points)
    };
    answer["data"]["result"].as_array().unwrap().iter().map(of).collect()
}

/// Checks a metric query with random range and step against the ledger.
async fn check_count(when: &str, client: &Client, ledger: &SharedLedger, begin: i64, numbers: &mut TestRng) {
    let range = [1, 10, 300, 3_600, 90_000][numbers.below(5) as usize];
    let step = 60 + numbers.below(600) as i64;
    // Steps are aligned to multiples of the step since 1970, regardless of the start.
    let at = (begin / SECOND + numbers.below(4_000) as i64) / step * step;
    let (expression, by_part, per_second) = match numbers.below(4) {
        0 => ("sum(count_over_time(RANGE))", false, false),
        1 => ("sum by (part) (count_over_time(RANGE))", true, false),
        2 => ("sum(rate(RANGE))", false, true),
        _ => ("sum by (part) (rate(RANGE))", true, true),
    };
    let query = expression.replace("RANGE", &format!(r#"{{app="load", part=~"m.*"}}[{range}s]"#));
    let points = if numbers.below(2) == 0 { 1 } else { 1 + numbers.below(20) as i64 };
    let (start, end, step_text) = (at.to_string(), (at + (points - 1) * step).to_string(), step.to_string());
    let when = format!("{when}, {query} from {start}, {points} points of {step} s");
    let reply = if points == 1 {
        client.get_with("/loki/api/v1/query", &[("query", &query), ("time", &start)]).await
    } else {
        let params = [("query", query.as_str()), ("start", &start), ("end", &end), ("step", &step_text)];
        client.get_with("/loki/api/v1/query_range", &params).await
    };
    assert_eq!(reply.status, 200, "{when}: {}", reply.text());
    let answer = reply.json();
    let found = series(&answer);
    let mut wanted: BTreeMap<String, Vec<(i64, f64)>> = BTreeMap::new();
    let ledger = ledger.lock();
    for step_number in 0..points {
        // A range excludes its start and includes its end.
        let at = (at + step_number * step) * SECOND;
        let mut counts: BTreeMap<&str, u32> = BTreeMap::new();
        for (part, timestamp) in ledger.acknowledged("a") {
            if part.starts_with('m') && timestamp > at - range * SECOND && timestamp <= at {
                *counts.entry(if by_part { part } else { "" }).or_default() += 1;
            }
        }
        for (part, count) in counts {
            let value = if per_second { f64::from(count) / range as f64 } else { f64::from(count) };
            wanted.entry(part.to_owned()).or_default().push((at, value));
        }
    }
    let same = found.len() == wanted.len()
        && found.iter().zip(&wanted).all(|((a, found), (b, wanted))| {
            let close = |(a, b): (&(i64, f64), &(i64, f64))| a.0 == b.0 && (a.1 - b.1).abs() <= 1e-9 * b.1.abs();
            a == b && found.len() == wanted.len() && found.iter().zip(wanted).all(close)
        });
    assert!(same, "{when}: found {found:?}, wanted {wanted:?}");
}

async fn check_all(
    when: &str,
    server: &Server,
    ledger: &SharedLedger,
    begin: i64,
    checks: usize,
    numbers: &mut TestRng,
) {
    let client = server.tenant("a");
    for _ in 0..checks {
        check_page(when, &client, ledger, begin, numbers).await;
        check_count(when, &client, ledger, begin, numbers).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queries_return_each_line_once_while_it_moves() {
    for seed in seeds::for_test("history") {
        queries_across(seed, seeds::short_or_long(5, 400)).await;
    }
}

async fn queries_across(seed: u64, checks: usize) {
    let mut numbers = TestRng::new(seed);
    // Memory holds only a part of the unflushed lines, so queries also read the write-ahead log.
    let settings = ["target_block_mb: 1024", "max_block_age: 1h", "log_memory_mb: 1", &wal("interval", 1, 1)];
    let server_config = ServerConfig::new(&config(&settings));
    let ledger = shared(seed);
    let begin = now_ns() - 3_600 * SECOND;
    let mut server = server_config.start().await;
    let phase = |name: &str| format!("seed {seed}, {name}");
    push_random(&server, &ledger, begin, 0..200, &mut numbers).await;
    check_all(&phase("in WAL and memory"), &server, &ledger, begin, checks, &mut numbers).await;
    flush(&server.client()).await;
    check_all(&phase("in blocks"), &server, &ledger, begin, checks, &mut numbers).await;
    push_random(&server, &ledger, begin, 200..400, &mut numbers).await;
    check_all(&phase("in blocks, WAL and memory"), &server, &ledger, begin, checks, &mut numbers).await;
    server.kill().await;
    server = server_config.start().await;
    check_all(&phase("started again"), &server, &ledger, begin, checks, &mut numbers).await;
    // Everything moves while it is queried: new lines arrive, and all are flushed repeatedly.
    let stop = Arc::new(AtomicBool::new(false));
    let shape =
        LoadOptions { tenants: vec!["a".to_owned()], prefix: "x".to_owned(), pushers: 2, ..LoadOptions::default() };
    let others = LoadOptions { pause: Duration::from_millis(10), ..shape };
    let load = ServerLoad::start(&server.client(), &ledger, &others, seed);
    let flushes = Arc::new(AtomicUsize::new(0));
    let flushing = keep_flushing(server.client(), stop.clone(), flushes.clone());
    // Each check passes all lines and blocks so far, so under load they take ever longer.
    let checks = checks.min(40);
    check_all(&phase("while blocks are cut"), &server, &ledger, begin, checks, &mut numbers).await;
    push_random(&server, &ledger, begin, 400..500, &mut numbers).await;
    check_all(&phase("while more blocks are cut"), &server, &ledger, begin, checks, &mut numbers).await;
    eventually("three flushes beside queries", async || {
        check_all(&phase("until enough blocks are cut"), &server, &ledger, begin, 1, &mut numbers).await;
        flushes.load(Ordering::Relaxed) >= 3
    })
    .await;
    stop.store(true, Ordering::Relaxed);
    within("the flushes", flushing).await.unwrap();
    load.stop().await;
    assert_complete(&phase("at last"), &server, &ledger).await;
    server.assert_healthy();
}
