//! Filters that change while a socket is open.

use std::time::Duration;

use serde_json::{Value, json};
use tailwater_integration::{Batch, Server, now_ns};

use super::{Agent, Socket, agent_with_status, append, setup, start};
use crate::support::{admin, assert_fields, holder};

/// As many as a socket takes within ten seconds.
const SWITCHES: usize = 10;

const KINDS: [&str; 2] = ["even", "odd"];

fn numbered(numbers: std::ops::Range<usize>) -> impl Iterator<Item = String> {
    numbers.map(|number| format!("{number} {}", KINDS[number % 2]))
}

/// Checks that some division of all numbers into runs, one per filter, gives these lines.
struct Judge {
    filter: usize,
    /// The first number that no filter has judged. The next may have been judged as well.
    next: usize,
    /// Lines since the last switch.
    lines: usize,
}

impl Judge {
    fn on_line(&mut self, line: &str) {
        let number: usize = line.split(' ').next().unwrap().parse().unwrap();
        assert_eq!(number % 2, self.filter % 2, "{line} passed the wrong filter");
        // After a switch the old filter may have dropped one line, and the new one another.
        let skipped = if self.lines == 0 { 0..=2 } else { 1..=1 };
        assert!(number.checked_sub(self.next).is_some_and(|n| skipped.contains(&n)), "{line} came for {}", self.next);
        (self.next, self.lines) = (number + 1, self.lines + 1);
    }

    fn on_switch(&mut self) {
        (self.filter, self.lines) = (self.filter + 1, 0);
    }
}

/// Switches between even and odd lines, each time after some of them.
async fn switch_and_judge(viewer: &mut Socket) {
    let mut judge = Judge { filter: 0, next: 0, lines: 0 };
    while judge.filter < SWITCHES || judge.lines < 20 {
        let message = viewer.next().await;
        if message["event"] == "filter_changed" {
            judge.on_switch();
            assert_fields(&message, &json!({"filter": {"pattern": KINDS[judge.filter % 2]}, "complete": null}));
            continue;
        }
        judge.on_line(message["message"].as_str().unwrap_or_else(|| panic!("{message}")));
        if judge.lines == 20 && judge.filter < SWITCHES {
            viewer.set_filter(&json!({ "pattern": KINDS[(judge.filter + 1) % 2] })).await;
        }
    }
}

async fn push_numbers(server: &Server) {
    for first in (0..).step_by(7) {
        let add = |batch: Batch, (line, time): (String, i64)| batch.line(r#"{app="shop"}"#, time, &line);
        holder(server, "push").push_ok(&numbered(first..first + 7).zip(now_ns()..).fold(Batch::new(), add)).await;
    }
}

#[tokio::test]
async fn each_pushed_line_is_judged_by_one_filter() {
    let setup = setup();
    let server = setup.start().await;
    let reader = holder(&server, "read");
    let id = start(&reader, &json!({"selector": r#"{app="shop"}"#, "filters": {"pattern": "even"}})).await;
    let mut viewer = Socket::join(&reader, &id, &[("batch", "true")]).await;
    tokio::select! {
        () = push_numbers(&server) => {}
        () = switch_and_judge(&mut viewer) => {}
    }
}

#[tokio::test]
async fn backfill_passes_no_session() {
    const STREAM: &str = r#"{app="shop"}"#;
    const DAY: i64 = 86_400_000_000_000;

    let setup = setup();
    let server = setup.start().await;
    let reader = holder(&server, "read");
    let id = start(&reader, &json!({"selector": STREAM})).await;
    let mut viewer = Socket::join(&reader, &id, &[]).await;
    let marked = |mode| admin(&server, "shop").header("X-Tailwater-Backfill", mode);
    holder(&server, "push").push_ok(&Batch::one(STREAM, "first")).await;
    viewer.until("message", "first").await;

    marked("true").push_ok(&Batch::one(STREAM, "marked")).await;
    marked("auto").push_ok(&Batch::one(STREAM, "fresh").line(STREAM, now_ns() - DAY, "old")).await;
    holder(&server, "push").push_ok(&Batch::one(STREAM, "last")).await;

    assert_eq!(viewer.lines(2).await, ["fresh", "last"]);
}

#[tokio::test]
async fn each_line_of_an_agent_is_judged_by_one_filter() {
    let setup = setup();
    let server = setup.start().await;
    let (reader, agent) =
        (holder(&server, "read"), Agent::start(server.addr(), &["--on-demand", "--batch-wait", "5ms"]));
    agent_with_status(&reader, "online").await;
    let id = start(&reader, &json!({"agent_id": "edge", "history_seconds": 60, "filters": {"pattern": "even"}})).await;
    let mut viewer = Socket::join(&reader, &id, &[]).await;
    let writing = async {
        for first in (0..).step_by(7) {
            append(&agent.file(), &numbered(first..first + 7).map(|line| line + "\n").collect::<String>());
            tokio::time::sleep(Duration::from_millis(3)).await;
        }
    };
    tokio::select! {
        () = writing => {}
        () = switch_and_judge(&mut viewer) => {}
    }
}

#[tokio::test]
async fn each_line_of_a_loki_tail_is_judged_by_one_query() {
    let setup = setup();
    let server = setup.start().await;
    let query = |filter: usize| format!(r#"{{app="shop"}} |= "{}""#, KINDS[filter % 2]);
    let params = [("query", &*query(0)), ("set_query", "true")];
    let mut tail = Socket::open(&holder(&server, "read"), "/loki/api/v1/tail", &params).await.unwrap();
    tail.send(&json!({"type": "set_query", "query": "{app="})).await;
    assert!(tail.next().await["error"].as_str().unwrap().contains("parse error"));
    let judging = async {
        let (mut judge, mut asked) = (Judge { filter: 0, next: 0, lines: 0 }, 0);
        while judge.filter < SWITCHES - 1 || judge.lines == 0 {
            let frame = tail.next().await;
            if frame["query"].is_string() {
                judge.on_switch();
                assert!(frame["query"] == query(judge.filter) && frame["resume"].is_string(), "{frame}");
            }
            tailwater_integration::tail::lines(&frame).iter().for_each(|line| judge.on_line(&line.line));
            if judge.lines >= 20 && asked == judge.filter && asked < SWITCHES - 1 {
                asked += 1;
                tail.send(&json!({"type": "set_query", "query": query(asked)})).await;
            }
        }
    };
    tokio::select! {
        () = push_numbers(&server) => {}
        () = judging => {}
    }
}

#[tokio::test]
async fn a_switch_has_a_position_and_invalid_ones_change_nothing() {
    let setup = setup();
    let server = setup.start().await;
    let (reader, pusher, shop) = (holder(&server, "read"), holder(&server, "push"), r#"{app="shop"}"#);
    let id = start(&reader, &json!({"selector": shop, "filters": {"level": "error"}})).await;
    let mut viewer = Socket::join(&reader, &id, &[]).await;
    for filter in [json!({"regex": "("}), json!([])] {
        viewer.set_filter(&filter).await;
        assert_fields(&viewer.next().await, &json!({"event": "error", "code": "bad_request"}));
    }
    pusher.push_ok(&Batch::one(shop, "INFO before")).await;
    viewer.set_filter(&json!({"pattern": "INFO"})).await;
    let changed = viewer.next().await;
    pusher.push_ok(&Batch::one(shop, "ERROR after")).await;
    pusher.push_ok(&Batch::one(shop, "INFO after")).await;
    assert_eq!(viewer.lines(1).await, ["INFO after"]);
    let mut resumed = Socket::join(&reader, &id, &[("resume", changed["position"].as_str().unwrap())]).await;
    assert_eq!(resumed.lines(1).await, ["INFO after"]);

    for _ in 0..=SWITCHES {
        resumed.set_filter(&Value::Null).await;
    }
    assert_eq!(resumed.until("event", "error").await["code"], "too_fast");
    viewer.set_filter(&json!({"pattern": "x".repeat(70_000)})).await;
    assert_eq!(viewer.closed().await.0, 1009);
}

#[tokio::test]
async fn ws_logs_has_all_streams_and_only_lines() {
    let setup = setup().set("limits_config", "discover_service_name: []");
    let server = setup.start().await;
    let (reader, pusher) = (holder(&server, "read"), holder(&server, "push"));
    let mut plain = Socket::open(&reader, "/ws/logs", &[]).await.unwrap();
    let mut filtered = Socket::open(&reader, "/ws/logs", &[("events", "all")]).await.unwrap();
    plain.set_filter(&json!({"level": "loud"})).await;
    filtered.set_filter(&json!({"level": "warn", "sources": ["api"]})).await;
    assert_eq!(filtered.next().await["event"], "filter_changed");
    for (stream, line) in [(r#"{job="db"}"#, "ERROR 1"), (r#"{job="api"}"#, "INFO 2"), (r#"{job="api"}"#, "WARN 3")] {
        pusher.push_ok(&Batch::one(stream, line)).await;
    }
    assert_eq!(plain.lines(3).await, ["ERROR 1", "INFO 2", "WARN 3"]);
    let line = filtered.next().await;
    assert_eq!(line, json!({"source": "api", "level": "warn", "message": "WARN 3", "timestamp": line["timestamp"]}));
}
