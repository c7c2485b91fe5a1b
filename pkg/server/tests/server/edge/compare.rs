//! `/api/v1/compare`, with causes that are planted among fields that always differ.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use fastrand::Rng;
use serde_json::{Value, json};

use super::client::{TestServer, now};

const ALL: &str = r#"{cluster="prod"}"#;
const ROUTES: [&str; 8] = ["/", "/cart", "/cart", "/search", "/search", "/search", "/orders", "/checkout"];
const PODS: u32 = 12;
const LINES_PER_SECOND: u64 = 10;

/// Seconds of the baseline, and of the range after it.
const HALF: u64 = 300;

/// A request, before it is written as a line.
struct Event {
    pod: u32,
    version: &'static str,
    route: &'static str,
    user: u32,
    status: u16,
    took_ms: f64,
    message: String,
    queue_depth: u16,
    /// A field that only the service `api` can have.
    lock: Option<String>,
    is_written: bool,
}

/// A server with the lines of a shop.
struct Shop {
    server: TestServer,
    start: u64,
}

impl Shop {
    /// `plant` changes the events of the range.
    async fn new(seed: u64, plant: impl Fn(&mut Event, &mut Rng)) -> Self {
        let server = TestServer::start("").await;
        let start = u64::try_from(now() / 1_000_000_000).unwrap() - 3 * HALF;
        let mut rng = Rng::with_seed(seed);

        let mut pods: BTreeMap<u32, Vec<Value>> = BTreeMap::new();
        for number in 0..2 * HALF * LINES_PER_SECOND {
            let mut event = Event {
                pod: rng.u32(..PODS),
                version: "4.18.2",
                route: ROUTES[rng.usize(..ROUTES.len())],
                user: rng.u32(..),
                status: if rng.u8(..100) == 0 { 502 } else { 200 },
                took_ms: (rng.f64() * 5.0).exp(),
                message: format!("order {} {}", rng.u16(..), ["paid", "shipped", "shown"][rng.usize(..3)]),
                queue_depth: rng.u16(20..60),
                lock: None,
                is_written: true,
            };
            if number >= HALF * LINES_PER_SECOND {
                plant(&mut event, &mut rng);
            }
            if !event.is_written {
                continue;
            }

            let millis = start * 1000 + number * 1000 / LINES_PER_SECOND;
            pods.entry(event.pod).or_default().push(json!([format!("{millis}000000"), line(&event, number, millis)]));
        }

        let stream = |(pod, values): (u32, Vec<Value>)| {
            let app = ["api", "cart", "edge"][pod as usize % 3];
            json!({"stream": {"cluster": "prod", "app": app, "pod": format!("{app}-{pod}")}, "values": values})
        };
        Self::push(server, start, pods.into_iter().map(stream).collect()).await
    }

    /// Writes each text so many times in the baseline and in the range. `#` stands for a counter.
    async fn with_counts(texts: &[(&str, u64, u64)]) -> Self {
        let server = TestServer::start("").await;
        let start = u64::try_from(now() / 1_000_000_000).unwrap() - 3 * HALF;

        let mut values = Vec::new();
        for (text, before, after) in texts.iter().copied() {
            for (first, count) in [(start, before), (start + HALF, after)] {
                for index in 0..count {
                    let millis = first * 1000 + index * HALF * 1000 / count;
                    let line = format!("msg=served {text} request_id=r#").replace('#', &values.len().to_string());
                    values.push(json!([format!("{millis}000000"), line]));
                }
            }
        }
        Self::push(server, start, json!([{"stream": {"cluster": "prod"}, "values": values}])).await
    }

    async fn push(server: TestServer, start: u64, streams: Value) -> Self {
        let body = json!({"streams": streams}).to_string();
        let headers = [("Content-Type", "application/json")];
        assert_eq!(server.send("POST", "/loki/api/v1/push", &headers, body.as_bytes()).await.status, 204);
        Self { server, start }
    }

    fn time(&self, seconds: u64) -> String {
        (self.start + seconds).to_string()
    }

    async fn compare(&self, more: &[(&str, &str)]) -> Value {
        let [start, end] = [HALF, 2 * HALF].map(|seconds| self.time(seconds));
        let params = [more, &[("query", ALL), ("start", &start), ("end", &end)]].concat();
        self.server.ask("/api/v1/compare", &params).await.json()["data"].take()
    }

    /// Returns the best explanation as text, after checking the counts of the first rows.
    async fn explanation(&self) -> String {
        let data = self.compare(&[("limit", "2")]).await;
        for row in ["fields", "messages"].iter().flat_map(|list| data[list].as_array().unwrap()) {
            let query = row["query"].as_str().unwrap();
            assert_eq!(row["baseline_lines"], self.count(query, HALF).await, "{query}");
            assert_eq!(row["lines"], self.count(query, 2 * HALF).await, "{query}");
        }

        let best = &data[data["best"]["list"].as_str().unwrap()][0];
        assert_eq!(data["best"]["index"], 0, "{data}");
        title(best)
    }

    /// Returns the rows of `fields` or `messages` as texts.
    async fn titles(&self, list: &str) -> Vec<String> {
        self.compare(&[]).await[list].as_array().unwrap().iter().map(title).collect()
    }

    /// Counts the lines of a query in the half that ends at a second.
    async fn count(&self, query: &str, end: u64) -> u64 {
        let query = format!("sum(count_over_time({query} [{HALF}s] offset 1ns))");
        let answer =
            self.server.ask("/loki/api/v1/query", &[("query", &query), ("time", &self.time(end))]).await.json();
        answer["data"]["result"][0]["value"][1].as_str().map_or(0, |count| count.parse().unwrap())
    }
}

fn title(row: &Value) -> String {
    let text = |condition: &Value| ["name", "op", "value"].map(|key| condition[key].as_str().unwrap()).concat();
    match row["conditions"].as_array() {
        Some(conditions) => conditions.iter().map(text).collect::<Vec<_>>().join(" "),
        None => format!("{}: {}", row["change"].as_str().unwrap(), row["shape"].as_str().unwrap()),
    }
}

/// Writes an event in the format of its service, with IDs, times and counters as decoys.
fn line(event: &Event, number: u64, millis: u64) -> String {
    let Event { version, route, user, status, took_ms, message, .. } = event;
    let level = if *status >= 500 { "error" } else { "info" };
    let clock = format!("{:02}:{:02}", millis / 3_600_000 % 24, millis / 60_000 % 60);
    match event.pod % 3 {
        0 => json!({
            "level": level, "msg": message, "version": version, "route": route, "status": status,
            "duration_ms": (took_ms * 10.0).round() / 10.0, "user": format!("u{user}"), "stamp": millis,
            "bucket": clock, "n": 97_000 + number, "batch": format!("b{}", number / 40), "request_id": number / 600,
            "queue_depth": event.queue_depth, "lock": event.lock,
        })
        .to_string(),
        1 => format!(
            "level={level} msg=\"{message}\" version={version} route={route} status={status} duration_ms={took_ms:.1} user=u{user}"
        ),
        _ => format!(
            r#"10.0.{}.{} - - [29/Dec/2026:{clock}:00 +0000] "GET {route} HTTP/1.1" {status} 512"#,
            user % 200,
            user % 199
        ),
    }
}

#[tokio::test]
async fn ids_times_and_counters_explain_nothing() {
    for seed in 0..3 {
        let data = Shop::new(seed, |_, _| {}).await.compare(&[]).await;

        assert_eq!([&data["best"], &data["fields"], &data["sample"]], [&Value::Null, &json!([]), &Value::Null]);
        assert_eq!(data["range"], json!({"seconds": HALF, "lines": HALF * LINES_PER_SECOND}));
        assert_eq!(data["skipped_fields"], json!(["batch", "bucket", "n", "request_id", "stamp", "user"]));
        assert!(data["same_fields"].as_array().unwrap().contains(&json!("route")));
    }
}

#[tokio::test]
async fn version_ranks_before_its_errors_and_messages() {
    let plant = |event: &mut Event, rng: &mut Rng| {
        if event.pod < PODS / 2 && event.pod % 3 != 2 {
            event.pod += PODS;
            event.version = "4.19.0";
            if rng.u8(..5) == 0 {
                event.status = 504;
                event.message = "pool is full".to_owned();
            }
        }
    };
    assert_eq!(Shop::new(1, plant).await.explanation().await, "version=4.19.0");
}

/// The lines are errors, of a service and of its proxy. In the second case the release is older.
#[tokio::test]
async fn version_ranks_before_values_that_a_proxy_logs_too() {
    for earlier in [0, 40] {
        let errors = [
            ("method=GET version=2.3.9", 45, 25),
            ("method=GET version=2.4.0", 0, 20),
            ("method=POST version=2.4.0", earlier, 180),
            ("method=GET", 45, 45),
            ("method=POST", earlier + 4, 184),
            ("", earlier + 14, 194),
        ];
        assert_eq!(Shop::with_counts(&errors).await.titles("fields").await[..2], ["version=2.4.0", "method=POST"]);
    }
}

#[tokio::test]
async fn version_ranks_before_errors_that_a_proxy_logs_too() {
    let lines = [
        ("level=info version=2.3.9", 400, 200),
        ("level=info version=2.4.0", 0, 20),
        ("level=error version=2.4.0", 0, 180),
        ("level=info", 400, 220),
        ("level=error", 0, 180),
    ];
    assert_eq!(Shop::with_counts(&lines).await.explanation().await, "version=2.4.0");
}

#[tokio::test]
async fn version_does_not_explain_what_others_have_too() {
    let of_both_versions = [
        ("method=GET version=2.3.9", 90, 45),
        ("method=GET version=2.4.0", 0, 45),
        ("method=POST version=2.3.9", 4, 180),
        ("method=POST version=2.4.0", 0, 180),
    ];
    let of_another_service =
        [("method=GET version=2.3.9", 90, 0), ("method=GET version=2.4.0", 0, 95), ("method=POST", 4, 360)];

    for errors in [&of_both_versions[..], &of_another_service] {
        assert_eq!(Shop::with_counts(errors).await.explanation().await, "method=POST");
    }
}

#[tokio::test]
async fn share_that_others_push_down_explains_nothing() {
    let lines = [("method=GET", 88, 96), ("method=POST", 83, 372), ("", 54, 193)];
    assert_eq!(Shop::with_counts(&lines).await.titles("fields").await, ["method=POST"]);

    let lines = [("queue=mail job=j#", 100, 100), ("", 20, 900)];
    assert_eq!(Shop::with_counts(&lines).await.titles("fields").await, [""; 0]);
}

#[tokio::test]
async fn share_that_remains_when_others_end_explains_nothing() {
    let errors = [
        ("status=504 took_ms=3000.#", 164, 0),
        ("status=503 took_ms=50.#", 56, 44),
        ("status=500 took_ms=60.#", 48, 30),
    ];
    assert_eq!(Shop::with_counts(&errors).await.titles("fields").await, ["status=504"]);
}

#[tokio::test]
async fn pods_that_rose_alike_are_listed_both() {
    let errors = [("pod=a", 76, 76), ("pod=b", 76, 76), ("pod=c", 70, 287), ("pod=d", 82, 276), ("", 304, 553)];
    assert_eq!(Shop::with_counts(&errors).await.titles("fields").await, ["pod=c", "pod=d"]);
}

#[tokio::test]
async fn value_is_not_repeated_with_its_symptom() {
    let lines = [("level=info path=/p#", 4200, 4200), ("level=warn path=/admin.php", 0, 600)];
    assert_eq!(Shop::with_counts(&lines).await.titles("fields").await, ["path=/admin.php", "detected_level=warn"]);
}

#[tokio::test]
async fn rare_new_messages_follow_real_changes() {
    let lines = [
        ("error=stray", 0, 2),
        ("error=refused", 2, 300),
        ("error=slow", 80, 0),
        ("error=expired", 0, 60),
        ("", 500, 500),
    ];
    let data = Shop::with_counts(&lines).await.compare(&[]).await;

    let rows = data["messages"].as_array().unwrap().iter().map(|row| format!("{} {}", row["change"], row["lines"]));
    assert_eq!(
        rows.collect::<Vec<_>>(),
        [r#""new" 60"#, r#""more" 300"#, r#""gone" 0"#, r#""new" 2"#, r#""same" 500"#]
    );
}

#[tokio::test]
async fn failing_pod_is_found_though_its_share_is_steady() {
    for (pod, name) in [(4, "cart-4"), (5, "edge-5")] {
        let plant = |event: &mut Event, rng: &mut Rng| {
            if event.pod == pod && rng.bool() {
                event.status = 502;
            }
        };
        let explanation = Shop::new(2, plant).await.explanation().await;
        assert_eq!(explanation, format!("pod={name} detected_level=error"));
    }
}

#[tokio::test]
async fn flooding_pod_ranks_before_its_service() {
    let plant = |event: &mut Event, rng: &mut Rng| {
        if rng.u8(..4) == 0 {
            event.pod = 3;
        }
    };
    assert_eq!(Shop::new(3, plant).await.explanation().await, "pod=api-3");
}

#[tokio::test]
async fn new_message_ranks_before_its_level_and_source() {
    let plant = |event: &mut Event, rng: &mut Rng| {
        if event.pod.is_multiple_of(3) && rng.u8(..10) == 0 {
            event.status = 500;
            event.message = format!("certificate {} has expired", rng.u32(..));
        }
    };
    assert_eq!(Shop::new(4, plant).await.explanation().await, "new: certificate <_> has expired");
}

#[tokio::test]
async fn slow_route_is_named_with_its_duration() {
    let plant = |event: &mut Event, _: &mut Rng| {
        if event.route == "/checkout" {
            event.took_ms += 1100.0;
        }
    };
    assert_eq!(Shop::new(5, plant).await.explanation().await, "route=/checkout duration_ms>=1000");
}

#[tokio::test]
async fn route_that_runs_into_a_timeout_is_named() {
    let plant = |event: &mut Event, _: &mut Rng| {
        if event.route == "/checkout" {
            event.took_ms = 5000.0;
        }
    };
    assert_eq!(Shop::new(5, plant).await.explanation().await, "route=/checkout duration_ms>=5000");
}

#[tokio::test]
async fn new_field_is_named_though_no_value_repeats() {
    let plant = |event: &mut Event, rng: &mut Rng| event.lock = Some(format!("row{}", rng.u32(..)));
    assert_eq!(Shop::new(5, plant).await.explanation().await, "lock!=");
}

#[tokio::test]
async fn two_slow_routes_are_named_both() {
    let plant = |event: &mut Event, _: &mut Rng| {
        if ["/checkout", "/orders"].contains(&event.route) {
            event.took_ms += 1100.0;
        }
    };
    let data = Shop::new(13, plant).await.compare(&[]).await;

    let mut routes = [0, 1].map(|row| data["fields"][row]["conditions"][0]["value"].as_str().unwrap());
    routes.sort_unstable();
    assert_eq!(routes, ["/checkout", "/orders"]);
}

#[tokio::test]
async fn one_busy_user_is_found_among_all() {
    let plant = |event: &mut Event, rng: &mut Rng| {
        if rng.u8(..5) == 0 {
            event.user = 7;
        }
    };
    assert_eq!(Shop::new(6, plant).await.explanation().await, "user=u7");
}

#[tokio::test]
async fn silent_source_is_named_and_not_the_others() {
    let shop = Shop::new(10, |event, _| event.is_written = event.pod % 3 == 2).await;
    let data = shop.compare(&[("query", r#"{app=~"api|edge"}"#)]).await;
    let apps = data["fields"].as_array().unwrap().iter().filter(|row| row["conditions"][0]["name"] == "service_name");
    assert_eq!(apps.map(|row| &row["conditions"][0]["value"]).collect::<Vec<_>>(), ["api"]);

    let data = shop.compare(&[("query", r#"{app="api"}"#)]).await;
    assert_eq!([&data["best"]["list"], &data["messages"][0]["change"]], ["messages", "gone"]);
}

#[tokio::test]
async fn gauge_that_jumps_is_no_counter() {
    let explanation = Shop::new(11, |event, _| event.queue_depth += 900).await.explanation().await;
    assert_eq!(explanation, "queue_depth>=700");
}

#[tokio::test]
async fn single_new_lines_do_not_displace_the_explanation() {
    let plant = |event: &mut Event, rng: &mut Rng| match rng.u8(..50) {
        0 => event.message = format!("said {}", String::from_iter([0; 6].map(|_| rng.char('g'..='z')))),
        1..25 => event.message = "order 1 paid".to_owned(),
        _ => {}
    };
    let data = Shop::new(12, plant).await.compare(&[("limit", "4"), ("query", &format!("{ALL} | context 2"))]).await;

    let best = &data["messages"][data["best"]["index"].as_u64().unwrap() as usize];
    assert_eq!([&best["shape"], &best["change"], &data["messages"][3]["change"]], ["order <_> paid", "more", "new"]);
    assert!(best["query"].as_str().unwrap().contains("| context 2 | context 0 | detect"));
}

#[tokio::test]
async fn curves_add_up_and_new_messages_keep_a_place() {
    let plant = |event: &mut Event, rng: &mut Rng| {
        if event.pod == 0 && rng.u8(..50) == 0 {
            event.message = "disk is slow".to_owned();
        }
    };
    let shop = Shop::new(7, plant).await;
    let data = shop.compare(&[("step", "60"), ("only", "messages"), ("limit", "8")]).await;

    let messages = data["messages"].as_array().unwrap();
    let new = messages.iter().find(|row| row["shape"] == "disk is slow").unwrap();
    assert_eq!([&new["change"], &new["level"], &messages[0]["change"]], ["new", "info", "same"]);
    assert!(messages.is_sorted_by_key(|row| Reverse(row["lines"].as_u64())));
    assert!(data["messages_total"].as_u64().unwrap() > 8 && data["fields"] == json!([]));
    for row in messages {
        let samples = row["samples"].as_array().unwrap();
        assert_eq!(row["lines"], samples.iter().map(|sample| sample[1].as_u64().unwrap()).sum::<u64>());

        let first: u64 = row["first"].as_str().unwrap().parse().unwrap();
        assert!((0..60).contains(&(first / 1_000_000_000 - samples[0][0].as_u64().unwrap())), "{row}");
    }
}

#[tokio::test]
async fn baseline_loses_the_range_and_excluded_spans() {
    let shop = Shop::new(8, |_, _| {}).await;
    let exclude = format!("{},{}", shop.time(HALF - 10), shop.time(HALF + 30));
    let params = [("baseline_start", shop.time(0)), ("baseline_end", shop.time(2 * HALF + 50)), ("exclude", exclude)];
    let data = shop.compare(&params.each_ref().map(|(name, value)| (*name, value.as_str()))).await;

    assert_eq!(data["range"], json!({"seconds": HALF - 30, "lines": (HALF - 30) * LINES_PER_SECOND}));
    assert_eq!(data["baseline"], json!({"seconds": HALF + 40, "lines": (HALF - 10) * LINES_PER_SECOND}));

    let data = shop.compare(&[("baseline_end", &shop.time(0))]).await;
    assert_eq!([&data["best"], &data["messages"][0]["change"]], [&Value::Null, &json!("same")]);
}

#[tokio::test]
async fn sample_says_so_and_finds_the_cause() {
    let shop = Shop::new(9, |event, _| event.version = "4.19.0").await;
    let data = shop.compare(&[("max_lines", "600")]).await;

    let sentence =
        "This is a sample. It counts the lines in 20 % of the range and 20 % of the baseline, spread over their time.";
    assert_eq!(data["sample"], sentence);
    assert!((550..=650).contains(&data["range"]["lines"].as_u64().unwrap()), "{}", data["range"]);
    assert_eq!(data["fields"][0]["conditions"], json!([{"name": "version", "op": "=", "value": "4.19.0"}]));
}

#[tokio::test]
async fn invalid_requests_say_what_to_write() {
    let server = TestServer::start("").await;
    for (name, value, text) in [
        ("query", r#"rate({a="b"}[1m])"#, r#"compare takes a log query such as {app="api"}, not a metric query"#),
        ("exclude", "now", r#"exclude has "now"; write START,END"#),
        ("exclude", "now,1700000000", r#"exclude has "now,1700000000", which ends before it begins"#),
        ("baseline_start", "noon", r#"baseline_start has "noon", which is no time"#),
        ("baseline_start", "now", "baseline_end, which is start by default, must not be before baseline_start"),
        ("only", "labels", r#"only has "labels"; write fields or messages"#),
        ("step", "1s", "the range has more than 1000 steps; choose a longer step"),
        ("limit", "1001", "limit must be at most 1000"),
        ("max_lines", "0", r#"max_lines has "0"; write a number from 1 to 10000000"#),
    ] {
        server.ask("/api/v1/compare", &[(name, value), ("query", ALL)]).await.fails(400, text);
    }
}
