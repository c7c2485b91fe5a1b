//! The best explanation of `compare`: in young logs, behind a proxy, and for routes with names.

use std::ops::Range;

use serde_json::{Value, json};
use tailwater_integration::push::rfc3339;
use tailwater_integration::server::command;
use tailwater_integration::{Batch, Server, now_ns, within};

const SECOND: i64 = 1_000_000_000;
const ALL: &str = r#"{app=~".+"}"#;
const WEB: &str = r#"{app="web"}"#;

/// Seconds after the start of the range.
const BASELINE: Range<i64> = -600..0;
const RANGE: Range<i64> = 0..600;

struct Logs {
    server: Server,
    range_start: i64,
}

impl Logs {
    async fn new() -> Self {
        Self { server: Server::start().await, range_start: (now_ns() / SECOND - 700) * SECOND }
    }

    /// Writes each text so many times in the baseline and in the range.
    async fn with_counts(texts: &[(&str, i64, i64)]) -> Self {
        let logs = Self::new().await;
        for (text, before, after) in texts {
            logs.write(WEB, BASELINE, *before, text).await;
            logs.write(WEB, RANGE, *after, text).await;
        }
        logs
    }

    /// Spreads lines evenly over some seconds. `NAME` stands for another word in each.
    async fn write(&self, stream: &str, seconds: Range<i64>, count: i64, text: &str) {
        let mut lines = Batch::new();
        for index in 0..count {
            let offset = seconds.start * SECOND + index * (seconds.end - seconds.start) * SECOND / count;
            let name = String::from_iter([1, 20, 400].map(|unit| char::from(b'g' + (index / unit % 20) as u8)));
            lines = lines.line(stream, self.range_start + offset, &text.replace("NAME", &name));
        }
        if count > 0 {
            self.server.client().push_ok(&lines).await;
        }
    }

    fn time(&self, second: i64) -> String {
        (self.range_start + second * SECOND).to_string()
    }

    async fn compare(&self, query: &str, more: &[(&str, &str)]) -> Value {
        let [start, end] = [RANGE.start, RANGE.end].map(|second| self.time(second));
        let params = [more, &[("query", query), ("start", &start), ("end", &end)]].concat();
        self.server.client().get_with("/api/v1/compare", &params).await.json()["data"].take()
    }

    /// Returns the best explanation as text, after checking that its query has its lines.
    async fn explanation(&self, query: &str) -> String {
        let data = self.compare(query, &[]).await;
        let Some(list) = data["best"]["list"].as_str() else { return "none".to_owned() };
        let row = &data[list][data["best"]["index"].as_u64().unwrap() as usize];

        let count = format!("sum(count_over_time({} [10m] offset 1ns)) or vector(0)", row["query"].as_str().unwrap());
        for (key, end) in [("lines", RANGE.end), ("baseline_lines", BASELINE.end)] {
            let time = self.time(end);
            let answer =
                self.server.client().get_with("/loki/api/v1/query", &[("query", &count), ("time", &time)]).await;
            assert_eq!(answer.json()["data"]["result"][0]["value"][1], row[key].to_string(), "{row}");
        }

        match row["conditions"].as_array() {
            Some(conditions) => conditions.iter().map(format_condition).collect::<Vec<_>>().join(" "),
            None => row["shape"].as_str().unwrap().to_owned(),
        }
    }

    async fn print(&self) -> String {
        let mut command = command(["compare", WEB, "--before=10m", "--after=10m"]);
        command.args(["--at", &rfc3339(self.range_start), "--addr", &self.server.url()]);
        String::from_utf8(within("the command", command.output()).await.unwrap().stdout).unwrap()
    }
}

fn format_condition(condition: &Value) -> String {
    let value = condition.get("text").unwrap_or(&condition["value"]);
    [&condition["name"], &condition["op"], value].map(|part| part.as_str().unwrap()).concat()
}

fn access(path: &str, status: u16) -> String {
    format!(r#"10.0.0.1 - - [01/Mar/2026:10:00:00 +0000] "GET {path} HTTP/1.1" {status} 13 "-" "curl""#)
}

#[tokio::test]
async fn young_logs_begin_at_their_first_line() {
    let logs = Logs::new().await;
    logs.write(WEB, -120..600, 720, "served").await;

    let data = logs.compare(WEB, &[]).await;
    assert_eq!(data["baseline"], json!({"seconds": 120, "lines": 120, "start": logs.time(-120)}));
    assert_eq!([&data["best"], &data["messages"][0]["change"]], [&Value::Null, &json!("same")]);
    assert!(logs.print().await.contains("These logs begin at "));

    let times = [("start", -300), ("end", 0), ("baseline_start", -600), ("baseline_end", 600)];
    let times = times.map(|(name, second)| (name, logs.time(second)));
    let data = logs.compare(WEB, &times.each_ref().map(|(name, time)| (*name, time.as_str()))).await;
    assert_eq!(data["range"], json!({"seconds": 120, "lines": 120, "start": logs.time(-120)}));
    assert_eq!([&data["best"], &data["baseline"]["seconds"]], [&Value::Null, &json!(600)]);
}

#[tokio::test]
async fn pause_is_no_beginning() {
    let logs = Logs::new().await;
    for start in [-700, -100, 500] {
        logs.write(WEB, start..start + 10, 100, "exported").await;
    }

    assert_eq!(logs.compare(WEB, &[]).await["baseline"], json!({"seconds": 600, "lines": 100}));
}

#[tokio::test]
async fn error_or_service_that_begins_is_found() {
    let logs = Logs::new().await;
    logs.write(r#"{app="web", level="info"}"#, -300..600, 300, "served").await;
    logs.write(r#"{app="web", level="error"}"#, -6..600, 101, "refused").await;
    for query in [r#"{app="web"} |= "refused""#, r#"{app="web", level="error"}"#, r#"{level="error"}"#] {
        assert_eq!(logs.explanation(query).await, "refused", "{query}");
        assert_eq!(logs.compare(query, &[]).await["baseline"]["seconds"], 300, "{query}");
    }

    for text in ["sent", "opened a connection"] {
        logs.write(r#"{app="mail"}"#, 200..600, 400, text).await;
    }
    assert_eq!(logs.explanation(ALL).await, "service_name=mail");
}

#[tokio::test]
async fn concentrated_value_ranks_before_one_with_all_lines() {
    let lines = [
        ("route=/reports theme=dark took_ms=20", 26, 0),
        ("route=/reports theme=dark took_ms=320", 0, 26),
        ("route=/ theme=dark took_ms=20", 214, 201),
        ("route=/ theme=dark took_ms=310", 0, 13),
        ("route=/cart theme=light took_ms=20", 410, 410),
    ];
    assert_eq!(Logs::with_counts(&lines).await.explanation(WEB).await, "route=/reports took_ms>=300");
}

#[tokio::test]
async fn description_of_the_response_is_no_cause() {
    let lines = [
        (r#"{"route":"/search","res":{"type":"text/css; charset=utf-8","etag":"a"},"took_ms":20}"#, 60, 0),
        (r#"{"route":"/search","res":{"type":"text/css; charset=utf-8","etag":"a"},"took_ms":320}"#, 0, 60),
        (r#"{"route":"/search","res":{"type":"text/css; charset=utf-8","etag":"b"},"took_ms":20}"#, 10, 10),
        (r#"{"route":"/cart","res":{"type":"text/css; charset=utf-8","etag":"c"},"took_ms":20}"#, 300, 300),
    ];
    assert_eq!(Logs::with_counts(&lines).await.explanation(WEB).await, "route=/search took_ms>=300");
}

#[tokio::test]
async fn cause_is_found_though_a_proxy_repeats_its_symptom() {
    let failing = [
        ("level=info msg=served tenant=east", 80, 20),
        ("level=error msg=\"failed with status 500\" tenant=east", 0, 60),
        ("level=info msg=served tenant=west", 320, 320),
        (&access("/", 200), 400, 340),
        (&access("/", 500), 0, 60),
    ];
    assert_eq!(Logs::with_counts(&failing).await.explanation(WEB).await, "tenant=east detected_level=error");

    let slow = [
        ("msg=served tenant=east took_ms=20", 80, 20),
        ("msg=served tenant=east took_ms=320", 0, 60),
        ("msg=served tenant=west took_ms=20", 320, 320),
        ("request took 21 ms", 400, 340),
        ("request took 321 ms", 0, 60),
    ];
    assert_eq!(Logs::with_counts(&slow).await.explanation(WEB).await, "tenant=east took_ms>=300");
}

#[tokio::test]
async fn new_error_ranks_before_its_route_and_status() {
    let lines = [
        ("ERROR column coupon does not exist", 0, 58),
        (&access("/", 200), 400, 400),
        (&access("/checkout", 200), 80, 20),
        (&access("/checkout", 500), 0, 60),
    ];
    assert_eq!(Logs::with_counts(&lines).await.explanation(WEB).await, "column coupon does not exist");
}

#[tokio::test]
async fn grown_error_ranks_before_its_service() {
    let logs = Logs::with_counts(&[("ERROR cache is away", 15, 140), ("INFO served", 300, 300)]).await;
    logs.write(r#"{app="mail"}"#, -600..600, 1200, "INFO sent").await;
    assert_eq!(logs.explanation(ALL).await, "cache is away");
}

#[tokio::test]
async fn largest_error_explains_a_surge_over_few_lines() {
    let lines = [("ERROR cache is away", 5, 80), ("ERROR no avatar", 0, 25), ("ERROR card was not accepted", 5, 25)];
    assert_eq!(Logs::with_counts(&lines).await.explanation(WEB).await, "cache is away");
}

#[tokio::test]
async fn other_visitors_and_more_of_them_explain_nothing() {
    let other = [("msg=served country=BR", 60, 150), ("msg=served country=US", 640, 550)];
    let more = [("served", 300, 540), ("cache was hit", 200, 360), ("user signed in now", 100, 180)];
    let busy = [("msg=served country=BR", 5, 45), ("msg=served country=US", 300, 260)];
    for lines in [&other[..], &more, &busy] {
        assert_eq!(Logs::with_counts(lines).await.explanation(WEB).await, "none");
    }
}

#[tokio::test]
async fn routes_with_names_are_one_finding() {
    // The second number is more than a tally counts exactly.
    for count in [300, 4500] {
        let lines = [(&*access("/", 200), 400, 400), (&access("/products/NAME", 200), 30, count)];
        assert_eq!(Logs::with_counts(&lines).await.explanation(WEB).await, "detected_route=~/products/<_>");
    }
}

#[tokio::test]
async fn routes_with_names_are_one_cause() {
    for count in [60, 4500] {
        let lines = [
            (&*access("/", 200), count, count),
            (&access("/users/NAME/cart", 200), count, 10),
            (&access("/users/NAME/cart", 500), 0, count - 10),
        ];
        let logs = Logs::with_counts(&lines).await;
        assert_eq!(logs.explanation(WEB).await, "detected_route=~/users/<_>/cart detected_level=error");
    }
}

#[tokio::test]
async fn command_prints_the_text_of_a_route() {
    let lines = [(&*access("/", 200), 400, 400), (&access("/products/NAME", 200), 30, 300)];
    let text = Logs::with_counts(&lines).await.print().await;
    assert!(text.starts_with("Best explanation: detected_route like /products/<_>\n"), "{text}");
}

#[tokio::test]
async fn single_route_ranks_before_its_group() {
    for (status, count, expected) in
        [(500, 40, "path=/products/mug detected_level=error"), (200, 400, "path=/products/mug")]
    {
        let lines = [
            (&*access("/", 200), 400, 400),
            (&access("/products/NAME", 200), 100, 100),
            (&access("/products/mug", 200), 40, 0),
            (&access("/products/mug", status), 0, count),
        ];
        assert_eq!(Logs::with_counts(&lines).await.explanation(WEB).await, expected);
    }
}
