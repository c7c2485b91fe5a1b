//! Correlation IDs, and the timeline of `tailwater request`.

use tailwater_integration::collector::Process;
use tailwater_integration::{Batch, now_ns};

use crate::support::{Setup, assert_contains, ends};

#[tokio::test]
async fn correlation_ids_become_metadata() {
    let mut cases = [
        ("order=77 request_id=req-123", "77"),
        ("[req-111] trace_id=req-222", "req-222"),
        ("rid: req-111 trace_id=req-222", "req-222"),
        ("[req-111] with request_id req-222", "req-222"),
        (
            "rid: req-111 traceparent: 00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
            "4bf92f3577b34da6a3ce929d0e0e4736",
        ),
        (r#"{"msg": "spaced", "requestId" : "a.b_c-1"}"#, "a.b_c-1"),
        (r#"request_id="req-123" quoted"#, "req-123"),
        ("request_id=none trace_id=req-123", "req-123"),
        ("[req-abc-123] received", "req-abc-123"),
        ("[0b5e1c9a-6f0d-4c57-9d3e-2a7c8e4f1b60] received", "0b5e1c9a-6f0d-4c57-9d3e-2a7c8e4f1b60"),
        ("request_id: missing", ""),
        ("rid=ab123", ""),
        ("grid=abc123", ""),
        ("[WARNING] no digit", ""),
        ("[2026-01-02 15:04:05] a time", ""),
        (&format!("rid={}", "1".repeat(129)), ""),
    ]
    .map(|(line, id)| (line.to_owned(), id))
    .to_vec();
    for name in "request_id requestId req_id rid correlation_id correlationId trace_id traceId x-request-id".split(' ')
    {
        let forms =
            [format!(r#"{{"{name}":"abc123"}}"#), format!("a=b {name}=abc123"), format!("got {name}: abc123, ok")];
        cases.extend(forms.map(|line| (line, "abc123")));
    }
    let setup = Setup::new().await;
    setup.project.write("app.log", cases.iter().map(|(line, _)| format!("{line}\n")).collect::<String>());
    setup.send_once(&["app.log", "--id-pattern", r"order=(\d+)"]).await;
    let stored = setup.stored().await;
    assert_eq!(stored.len(), cases.len());
    for (entry, (line, id)) in stored.iter().zip(cases) {
        assert_eq!([entry.meta("correlation_id"), entry.label("correlation_id")], [id, ""], "{line}");
    }
}

/// A server with the requests `req-abc-123` and `req-abc-1234`, ten minutes old.
async fn orders() -> Setup {
    let (setup, start) = (Setup::new().await, now_ns() - 600_000_000_000);
    let mut batch = Batch::new();
    for (ms, service, line, metadata) in [
        (0, "api", "received POST /orders", [("level", "info"), ("correlation_id", "req-abc-123")]),
        (184, "api", "201 Created", [("level", "info"), ("correlation_id", "req-abc-123")]),
        (41, "worker", "job started", [("level", "info"), ("trace_id", "req-abc-123")]),
        (172, "database", "duplicate key in req-abc-123", [("level", "error"), ("pid", "7")]),
        (90, "worker", "other job req-abc-1234", [("level", "info"), ("correlation_id", "req-abc-1234")]),
    ] {
        batch = batch.with_metadata(&format!("{{service_name={service:?}}}"), start + ms * 1_000_000, line, &metadata);
    }
    setup.server.client().push_ok(&batch).await;
    setup
}

fn request(setup: &Setup, args: &[&str]) -> Process {
    setup.project.spawn(&[&["request", "--addr", &setup.server.url()], args].concat())
}

#[tokio::test]
async fn timeline_orders_the_lines_of_all_services() {
    let setup = orders().await;
    let timeline = ends(request(&setup, &["req-abc-123"]), 0).await;
    let rows: Vec<_> =
        timeline.lines().iter().map(|row| row.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    let expected = [
        "request req-abc-123 4 lines, 3 services, 184 ms, 1 error",
        "",
        "+0 ms api INFO received POST /orders",
        "+41 ms worker INFO job started",
        "+172 ms database ERROR duplicate key in req-abc-123 ← slowest step: 131 ms before this line",
        "+184 ms api INFO 201 Created",
    ];
    assert_eq!(rows, expected);
}

#[tokio::test]
async fn whole_second_is_marked_and_not_first() {
    let setup = Setup::new().await;
    let second = (now_ns() / 1_000_000_000 - 60) * 1_000_000_000;
    let mut batch = Batch::new();
    for (ms, service) in [(0, "nginx"), (208, "api"), (233, "api")] {
        batch = batch.line(&format!("{{service_name={service:?}}}"), second + ms * 1_000_000, "req-abc-123");
    }
    setup.server.client().push_ok(&batch).await;

    let timeline = ends(request(&setup, &["req-abc-123"]), 0).await.stdout();
    assert_contains(&timeline, &["2 services, 25 ms", "whole seconds", "slowest step: 25 ms"]);
    assert_contains(timeline.lines().last().unwrap(), &["~0 s", "nginx"]);
}

#[tokio::test]
async fn part_of_an_id_must_match_only_one() {
    let setup = orders().await;
    assert_contains(&ends(request(&setup, &["c-1234"]), 0).await.stdout(), &["request req-abc-1234 ", "1 line,"]);
    let several = ends(request(&setup, &["abc-12"]), 1).await;
    let listed = several.stdout() + &several.stderr();
    assert!(listed.contains("req-abc-1234") && listed.replace("req-abc-1234", "").contains("req-abc-123"));
}

#[tokio::test]
async fn unknown_id_names_the_searched_range() {
    let setup = orders().await;
    assert_contains(&ends(request(&setup, &["req-abc-123", "--since", "5m"]), 1).await.stderr(), &["5m", "--since"]);
    // An ID is neither a pattern nor LogQL.
    for id in ["req.abc.1234", "a\"b`(\\"] {
        assert_contains(&ends(request(&setup, &[id]), 1).await.stderr(), &["1h"]);
    }
}

#[tokio::test]
async fn following_adds_each_new_line_once() {
    let setup = orders().await;
    let mut timeline = request(&setup, &["req-abc-123", "-f"]);
    timeline.wait_for_stdout("201 Created").await;
    setup.project.write("mail.log", "[req-abc-1234] other mail\n[req-abc-123] mail sent\n");
    setup.send_once(&["mail.log"]).await;
    timeline.wait_for_stdout("mail sent").await;
    assert_eq!(timeline.stop("INT").await, 0);
    assert_eq!(["201 Created", "mail sent", "other"].map(|text| timeline.stdout().matches(text).count()), [1, 1, 0]);
}
