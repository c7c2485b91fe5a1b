//! Tails of metric queries send a frame per step, equal to the result of an instant query at that
//! time.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use tailwater_integration::tail::TailEvent;
use tailwater_integration::{Batch, Client, Server, Tail, now_ns};

const QUERY: &str = r#"sum by (level) (count_over_time({app="m"} | logfmt [10s]))"#;
const STREAM: &str = r#"{app="m"}"#;
const SECOND: i64 = 1_000_000_000;

/// Returns the next frame that is not a ping.
async fn step(tail: &mut Tail) -> Value {
    loop {
        match tail.event().await {
            TailEvent::Frame(frame) => return frame,
            TailEvent::Ping(_) => {}
            end => panic!("the tail ended: {end:?}"),
        }
    }
}

fn time(frame: &Value) -> i64 {
    frame["time"].as_i64().unwrap_or_else(|| panic!("no step of whole seconds: {frame}"))
}

/// Result of an instant query, without its statistics.
async fn instant_query(client: &Client, time: i64) -> Value {
    let time = time.to_string();
    let mut answer = client.get_with("/loki/api/v1/query", &[("query", QUERY), ("time", &time)]).await.json();
    answer["data"].as_object_mut().unwrap().remove("stats");
    answer
}

/// Returns the frames up to and including the step at `last`, in seconds.
async fn steps_through(tail: &mut Tail, last: i64) -> Vec<Value> {
    let mut frames = Vec::new();
    while frames.last().is_none_or(|frame| time(frame) < last) {
        frames.push(step(tail).await);
    }
    frames
}

/// Number of late lines that frames report. They may have no other warnings.
fn count_late_lines(frames: &[Value]) -> usize {
    let mut lines = 0;
    for warning in frames.iter().filter_map(|frame| frame["warnings"].as_array()).flatten() {
        let text = warning.as_str().unwrap();
        assert!(text.contains("too late"), "{text}");
        lines += text.split(' ').next().unwrap().parse::<usize>().unwrap();
    }
    lines
}

/// A push of one line, with times in nanoseconds.
#[derive(Debug)]
struct Push {
    timestamp: i64,
    acknowledged: i64,
}

impl Push {
    /// Returns whether the line belongs to a step, but was still in transit when that was due.
    fn may_miss(&self, frame: &Value, delay: i64) -> bool {
        self.timestamp <= time(frame) * SECOND && self.acknowledged >= (time(frame) + delay) * SECOND
    }
}

/// Checks the frames of a tail that has `delay` seconds as `delay_for`. A frame may differ from the
/// query only if one of its lines was in transit, and a later frame must then report a late line.
async fn assert_frames_equal_queries(client: &Client, frames: &[Value], pushes: &[Push], delay: i64) {
    let times: Vec<_> = frames.iter().map(time).collect();
    assert!(times.windows(2).all(|pair| pair[1] == pair[0] + 1), "every second once and in order: {times:?}");

    for (index, frame) in frames.iter().enumerate() {
        let mut expected = instant_query(client, time(frame)).await;
        expected["time"] = frame["time"].clone();
        let mut result = frame.clone();
        result.as_object_mut().unwrap().remove("warnings");

        if !pushes.iter().any(|push| push.may_miss(frame, delay)) {
            assert_eq!(result, expected);
        } else if result != expected {
            assert!(count_late_lines(&frames[index + 1..]) > 0, "{result} is not {expected}, and no frame says so");
        }
    }

    let in_transit = pushes.iter().filter(|push| frames.iter().any(|frame| push.may_miss(frame, delay)));
    assert!(count_late_lines(frames) <= in_transit.count(), "{frames:?} report lines that were in time: {pushes:?}");
}

#[tokio::test]
async fn metric_tail_frames_equal_instant_queries() {
    let server = Server::start().await;
    let client = server.client();
    let start = now_ns() / SECOND;
    for i in 0..20 {
        let timestamp = start * SECOND - i * 400_000_000;
        client.push_ok(&Batch::new().line(STREAM, timestamp, &format!("level=warn n={i}"))).await;
    }

    let mut prompt = client.tail(&[("query", QUERY), ("metrics", "1"), ("step", "1s"), ("since", "5s")]).await;
    let opened = now_ns() / SECOND;
    // The equal tails name their first step, because a second may end between their requests.
    let first = start.to_string();
    let delayed = [("query", QUERY), ("metrics", "1"), ("step", "1s"), ("start", &first), ("delay_for", "1")];
    let mut patient = client.tail(&delayed).await;
    let mut twin = client.tail(&delayed).await;
    client.wait_for_tails(3).await;

    let mut pushes = Vec::new();
    for i in 0..60 {
        let level = ["info", "error", "debug"][i % 3];
        let timestamp = now_ns();
        client.push_ok(&Batch::new().line(STREAM, timestamp, &format!("level={level} n={i}"))).await;
        pushes.push(Push { timestamp, acknowledged: now_ns() });
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    // By the first step after the last push, every late line has been reported.
    let last = now_ns() / SECOND + 1;
    let prompt_frames = steps_through(&mut prompt, last).await;
    let patient_frames = steps_through(&mut patient, last).await;
    assert_eq!(steps_through(&mut twin, last).await, patient_frames, "equal tails get equal frames");
    assert!((start - 5..=opened - 4).contains(&time(&prompt_frames[0])), "five seconds of history: {prompt_frames:?}");
    assert_eq!(time(&patient_frames[0]), start);
    assert_frames_equal_queries(&client, &prompt_frames, &pushes, 0).await;
    assert_frames_equal_queries(&client, &patient_frames, &pushes, 1).await;

    let series = patient_frames.iter().flat_map(|frame| frame["data"]["result"].as_array().unwrap());
    let levels: BTreeSet<_> = series.map(|series| series["metric"]["level"].as_str().unwrap()).collect();
    assert_eq!(levels, BTreeSet::from(["debug", "error", "info", "warn"]));
}

#[tokio::test]
async fn metric_tail_reports_late_lines_and_empty_steps() {
    let server = Server::start().await;
    let client = server.client();
    let opened = now_ns();
    let mut tail = client.tail(&[("query", QUERY), ("metrics", "1"), ("step", "1s")]).await;
    let first = step(&mut tail).await;
    let at = time(&first);
    assert!(at * SECOND >= opened, "a tail without `start` or `since` has no history");
    assert_eq!(first, json!({"status": "success", "data": {"resultType": "vector", "result": []}, "time": at}));
    let old = (at - 3) * SECOND + 250_000_000;
    client.push_ok(&Batch::new().line(STREAM, old, "level=late").line(STREAM, now_ns() + 60 * SECOND, "later")).await;
    let frames = steps_through(&mut tail, now_ns() / SECOND + 1).await;
    let report = frames.iter().find(|frame| frame.get("warnings").is_some()).expect("a report of the late line");
    let text = format!("1 line came too late for steps that had already been sent, the oldest of {}.25", at - 3);
    assert_eq!(report["warnings"], json!([text]));
    assert_eq!(report["data"]["result"][0]["value"], json!([time(report), "1"]));
    assert_eq!(count_late_lines(&frames), 1, "told once");
    assert_eq!(step(&mut tail).await.get("warnings"), None, "told once");
}

#[tokio::test]
async fn metric_tail_continues_after_a_failed_step() {
    let server = Server::start().await;
    let client = server.client();
    let query = r#"sum_over_time({app="m"} | logfmt | unwrap n [1s])"#;
    let mut tail = client.tail(&[("query", query), ("metrics", "1"), ("step", "1s"), ("delay_for", "1")]).await;
    // A push that takes longer than the delay may be late, and then fails no step.
    let mut slow_pushes = 0;
    let frames = loop {
        let timestamp = now_ns();
        client.push_ok(&Batch::new().line(STREAM, timestamp, "n=x")).await;
        let acknowledged = now_ns();
        let frames = steps_through(&mut tail, acknowledged / SECOND + 2).await;
        if acknowledged - timestamp < SECOND {
            break frames;
        }
        slow_pushes += 1;
        assert!(slow_pushes < 10, "ten pushes in a row took longer than the delay");
    };

    let from_failure: Vec<_> = frames.iter().skip_while(|frame| frame["status"] != "error").collect();
    let [failed, next, ..] = from_failure[..] else { panic!("no step has failed: {frames:?}") };
    assert_eq!(failed["errorType"], "execution");
    assert!(failed["error"].as_str().unwrap().starts_with("pipeline error: 'SampleExtractionErr'"), "{failed}");
    assert_eq!((time(next), &next["status"]), (time(failed) + 1, &json!("success")));
}

#[tokio::test]
async fn metric_tail_without_opt_in_is_refused_as_by_loki() {
    let server = Server::start().await;
    let client = server.client();
    let mut plain = client.tail(&[("query", QUERY)]).await;
    assert_eq!(plain.until_end().await.1, TailEvent::Closed(1011, "only log selector is supported".to_owned()));
    for (params, text) in [
        (vec![("query", STREAM), ("metrics", "1")], "metrics=1 is for metric queries, this is a log query"),
        (vec![("query", QUERY), ("metrics", "2")], "invalid metrics '2', expected 0 or 1"),
        (vec![("query", QUERY), ("metrics", "1"), ("step", "0.9")], "step must be at least 1s, not \"0.9\""),
        (vec![("query", QUERY), ("metrics", "1"), ("step", "?")], "cannot parse \"?\" to a valid duration"),
    ] {
        let refused = client.try_tail(&params).await.err().unwrap();
        assert_eq!((refused.status, refused.text().split(". ").next()), (400, Some(text)));
    }
}

#[tokio::test]
async fn metric_tail_counts_towards_the_limit() {
    let server = Server::with_config("limits_config: {max_concurrent_tail_requests: 1}").await;
    let client = server.client();
    let params = [("query", QUERY), ("metrics", "1"), ("step", "1s")];
    let mut tail = client.tail(&params).await;
    step(&mut tail).await;
    let mut second = client.tail(&params).await;
    let text = "rpc error: code = Code(400) desc = max concurrent tail requests limit exceeded, count > limit (2 > 1)";
    assert_eq!(second.until_end().await.1, TailEvent::Closed(1011, text.to_owned()));
    let open = client.get("/api/v1/tails").await.json();
    assert_eq!(open["tails"][0]["ledger"]["dropped"], 0);
    assert!(open["tails"][0]["ledger"]["delivered"].as_u64().unwrap() > 0);
    let metrics = client.get("/metrics").await.text();
    assert!(metrics.contains("tailwater_querier_tail_steps_total"), "{metrics}");
    let (status, log) = server.terminate().await;
    assert!(status.success(), "{log}");
    assert_eq!(tail.until_end().await.1, TailEvent::Closed(1011, "all ingesters closed the connection".to_owned()));
}
