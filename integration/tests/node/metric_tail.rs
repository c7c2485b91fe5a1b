//! Tails of metric queries send a frame per step, equal to the result of an instant query at that
//! time.

use std::time::Duration;

use serde_json::{Value, json};
use tailwater_integration::tail::TailEvent;
use tailwater_integration::{Batch, Client, Server, Tail, now_ns};

const QUERY: &str = r#"sum by (level) (count_over_time({app="m"} | logfmt [10s]))"#;
const STREAM: &str = r#"{app="m"}"#;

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

/// Number of late lines that frames report.
fn late(frames: &[Value]) -> u64 {
    let warnings = frames.iter().flat_map(|f| f["warnings"].as_array().map(Vec::as_slice).unwrap_or_default());
    let late_warnings = warnings.filter_map(|w| w.as_str()).filter(|w| w.contains("too late"));
    late_warnings.map(|w| w.split(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

#[tokio::test]
async fn metric_tail_frames_equal_instant_queries() {
    let server = Server::start().await;
    let client = server.client();
    let old = now_ns();
    for i in 0..20 {
        client.push_ok(&Batch::new().line(STREAM, old - i * 400_000_000, &format!("level=warn n={i}"))).await;
    }
    // The first tail has five seconds of history. The others have only live steps, and a delay of
    // one second, so that no line is late.
    let mut tail = client.tail(&[("query", QUERY), ("metrics", "1"), ("step", "1s"), ("since", "5s")]).await;
    let live = [("query", QUERY), ("metrics", "1"), ("step", "1s"), ("delay_for", "1")];
    let mut patient = client.tail(&live).await;
    let mut twin = client.tail(&live).await;
    client.wait_for_tails(3).await;
    let pusher = tokio::spawn({
        let client = client.clone();
        async move {
            for i in 0..60 {
                let level = ["info", "error", "debug"][i % 3];
                client.push_ok(&Batch::one(STREAM, &format!("level={level} n={i}"))).await;
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    });
    let (mut frames, mut exact) = (Vec::new(), Vec::new());
    for _ in 0..12 {
        frames.push(step(&mut tail).await);
    }
    for _ in 0..7 {
        let frame = step(&mut patient).await;
        assert_eq!(step(&mut twin).await, frame, "equal tails get equal frames");
        exact.push(frame);
    }
    pusher.await.unwrap();
    for frames in [&frames, &exact] {
        let times: Vec<_> = frames.iter().map(time).collect();
        assert!(times.windows(2).all(|pair| pair[1] == pair[0] + 1), "every second once and in order: {times:?}");
    }
    assert!(time(&frames[0]) >= old / 1_000_000_000 - 5 && time(&exact[0]) > old / 1_000_000_000);
    for frame in &exact {
        let mut answer = instant_query(&client, time(frame)).await;
        answer["time"] = frame["time"].clone();
        assert_eq!(*frame, answer);
    }
    assert_eq!(exact.last().unwrap()["data"]["result"].as_array().unwrap().len(), 4, "{exact:?}");
    // Without a delay, a line in transit may be late, and is reported. Only then may a frame
    // differ.
    let differ = async |frame: &Value| instant_query(&client, time(frame)).await["data"] != frame["data"];
    let mut different = 0;
    for frame in &frames {
        different += u64::from(differ(frame).await);
    }
    assert!(different == 0 || late(&frames) > 0, "{different} frames differ and nobody said so");
}

#[tokio::test]
async fn metric_tail_reports_late_lines_and_empty_steps() {
    let server = Server::start().await;
    let client = server.client();
    let mut tail = client.tail(&[("query", QUERY), ("metrics", "1"), ("step", "1s")]).await;
    let first = step(&mut tail).await;
    let at = time(&first);
    assert_eq!(first, json!({"status": "success", "data": {"resultType": "vector", "result": []}, "time": at}));
    let old = (at - 3) * 1_000_000_000 + 250_000_000;
    client
        .push_ok(&Batch::new().line(STREAM, old, "level=late").line(STREAM, now_ns() + 60_000_000_000, "later"))
        .await;
    let second = step(&mut tail).await;
    let text = format!("1 line came too late for steps that had already been sent, the oldest of {}.25", at - 3);
    assert_eq!(second["warnings"], json!([text]));
    assert_eq!(second["data"]["result"][0]["value"], json!([at + 1, "1"]));
    assert_eq!(step(&mut tail).await.get("warnings"), None, "told once");
}

#[tokio::test]
async fn metric_tail_continues_after_a_failed_step() {
    let server = Server::start().await;
    let client = server.client();
    let query = r#"sum_over_time({app="m"} | logfmt | unwrap n [1s])"#;
    let mut tail = client.tail(&[("query", query), ("metrics", "1"), ("step", "1s"), ("delay_for", "1")]).await;
    client.push_ok(&Batch::one(STREAM, "n=x")).await;
    let failed = loop {
        let frame = step(&mut tail).await;
        if frame["status"] == "error" {
            break frame;
        }
    };
    assert_eq!(failed["errorType"], "execution");
    assert!(failed["error"].as_str().unwrap().starts_with("pipeline error: 'SampleExtractionErr'"), "{failed}");
    let next = step(&mut tail).await;
    assert_eq!((time(&next), &next["status"]), (time(&failed) + 1, &json!("success")));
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
