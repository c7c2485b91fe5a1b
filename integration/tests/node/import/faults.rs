//! Limits and faults of both servers.

use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};
use tailwater_integration::server::WIDE_LIMITS;

use super::proxy::Seen;
use super::*;

fn warn(answer: &mut Value) {
    answer["warnings"] = json!(["a block is damaged"]);
}

#[tokio::test]
async fn limits_of_the_source_are_learned_from_its_refusals() {
    let at = midnight() - HOUR;
    let mut batch = numbered(APP, at, MINUTE, 120);
    for n in 0..12 {
        batch = batch.line(APP, at + n, &"long ".repeat(1000));
    }
    let source = server_with(SMALL_PAGES, &batch).await;
    let loki = Proxy::start(&source, move |request| match request.length() {
        length if length > 7 * HOUR => Answer::Refuse(400, "the query time range exceeds the limit (limit: 7h)"),
        length if request.is_for_count() && length > 4 * HOUR => Answer::Refuse(400, "[interval] value exceeds limit"),
        length if request.is_for_count() && length > 2 * HOUR => Answer::Refuse(400, "maximum number of series (500)"),
        length if request.reads(at) && length > SECOND => Answer::Refuse(400, "the query would read too many bytes"),
        _ => Answer::PassUpTo(20_000),
    })
    .await;
    let destination = Server::start().await;

    let outcome = User::new().import(&loki.url(), &destination.url(), &["--since", "3d", "--retries", "0"]).await;

    outcome.assert(0, &["copied 132 lines"]);
    assert_has(&destination, &batch).await;
}

#[tokio::test]
async fn pages_of_long_lines_stay_below_the_size_that_loki_loses() {
    let long = "x".repeat(4000);
    let batches =
        (0..3).map(|part| (0..500).fold(Batch::new(), |batch, n| batch.line(APP, midnight() + part * 500 + n, &long)));
    let source = Server::with_config(WIDE_LIMITS).await;
    for batch in batches {
        store(source.client(), &batch).await;
    }
    let loki = Proxy::start(&source, |seen| match seen.number("limit") {
        1000.. if seen.reads(midnight() + 1499) => Answer::Hang,
        _ => Answer::Pass,
    })
    .await;
    let destination = Server::with_config(WIDE_LIMITS).await;

    User::new().import(&loki.url(), &destination.url(), &["--since", "2d"]).await.assert(0, &["copied 1500 lines"]);
}

#[tokio::test]
async fn passing_faults_of_both_servers_are_retried() {
    let faulty = |is_source: bool| {
        let requests = AtomicUsize::new(0);
        move |_: &Seen| match requests.fetch_add(1, Ordering::Relaxed) {
            3 | 20 => Answer::Refuse(429, "too many outstanding requests"),
            5 | 22 => Answer::Refuse(504, "request timed out"),
            7 | 24 => Answer::Cut,
            11 if is_source => Answer::Refuse(499, "the request was cancelled by the client"),
            9 | 26 => Answer::Refuse(500, "too many unhealthy instances in the ring"),
            _ => Answer::Pass,
        }
    };
    let batch = numbered(APP, midnight() - HOUR, 30 * SECOND, 200);
    let servers = [server_with(SMALL_PAGES, &batch).await, Server::start().await];
    let source = Proxy::start(&servers[0], faulty(true)).await;
    let destination = Proxy::start(&servers[1], faulty(false)).await;

    let outcome = User::new().import(&source.url(), &destination.url(), &["--since", "3d"]).await;

    outcome.assert(0, &["retrying up to 20 times"]);
    assert_has(&servers[1], &batch).await;
}

#[tokio::test]
async fn lasting_fault_is_a_gap_and_the_next_run_fills_it() {
    let at = midnight();
    let batch = numbered(APP, at - HOUR, HOUR, 3);
    let source = server_with("", &batch).await;
    let faults = AtomicUsize::new(0);
    let loki = Proxy::start(&source, move |request| {
        let is_broken = request.reads(at) && faults.fetch_add(1, Ordering::Relaxed) == 0;
        if is_broken { Answer::Refuse(500, "failed to load chunk \x1b[2J") } else { Answer::Pass }
    })
    .await;
    let destination = Server::start().await;
    let user = User::new();
    let args = ["--since", "3d", "--retries", "0"];

    let outcome = user.import(&loki.url(), &destination.url(), &args).await;
    outcome.assert(1, &["may be missing: the source returned 500", "failed to load chunk \\x1b"]);
    assert_eq!(outcome.rows(), ["1 1 equal", "2 1 gap"]);

    user.import(&loki.url(), &destination.url(), &args).await.assert(0, &["copied 1 line"]);
    assert_has(&destination, &batch).await;
}

#[tokio::test]
async fn line_that_is_too_large_for_the_source_loses_no_others() {
    let batch = numbered(APP, midnight(), SECOND, 200).line(APP, midnight() + 5 * SECOND / 2, &"long ".repeat(10_000));
    let source = server_with("", &batch).await;
    let loki = Proxy::start(&source, |_| Answer::PassUpTo(30_000)).await;
    let destination = Server::start().await;

    let outcome = User::new().import(&loki.url(), &destination.url(), &["--since", "2d"]).await;

    outcome.assert(1, &["may be missing", "larger than max"]);
    assert_eq!(outcome.rows(), ["201 200 gap"]);
}

#[tokio::test]
async fn notice_of_an_engine_is_no_gap() {
    let source = server_with("", &numbered(APP, midnight(), 1, 2)).await;
    let notify = |answer: &mut Value| answer["warnings"] = json!(["Query was executed using another engine."]);
    let loki = Proxy::start(&source, move |seen| if seen.is_for_lines() { Answer::Edit(notify) } else { Answer::Pass });
    let loki = loki.await;
    let destination = Server::start().await;

    User::new().import(&loki.url(), &destination.url(), &["--since", "2d"]).await.assert(0, &["copied 2 lines"]);
}

#[tokio::test]
async fn warning_of_either_server_fails_the_import() {
    let servers = [server_with("", &numbered(APP, midnight(), 1, 2)).await, Server::start().await];
    let warning_of =
        |kind: fn(&Seen) -> bool| move |seen: &Seen| if kind(seen) { Answer::Edit(warn) } else { Answer::Pass };
    let of_lines = Proxy::start(&servers[0], warning_of(|seen| seen.reads(midnight()))).await;
    let of_source = Proxy::start(&servers[0], warning_of(Seen::is_for_count)).await;
    let of_destination = Proxy::start(&servers[1], warning_of(Seen::is_for_count)).await;

    for (source, destination, message, row) in [
        (of_lines.url(), servers[1].url(), "may be missing: the source warns: a block", "2 2 gap"),
        (of_source.url(), servers[1].url(), "cannot be compared: the source warns", "2 2 unknown"),
        (servers[0].url(), of_destination.url(), "cannot be compared: the destination warns", "2 2 unknown"),
    ] {
        let outcome = User::new().import(&source, &destination, &["--since", "2d", "--retries", "0"]).await;
        outcome.assert(1, &[message]);
        assert_eq!(outcome.rows(), [row]);
    }
}

#[tokio::test]
async fn different_counts_fail_the_import() {
    let source = server_with("", &numbered(APP, midnight() - 2, 1, 4)).await;
    let hide_lines = |answer: &mut Value| answer["data"]["result"] = json!([]);
    let loki =
        Proxy::start(
            &source,
            move |request| {
                if request.reads(midnight() - 1) { Answer::Edit(hide_lines) } else { Answer::Pass }
            },
        )
        .await;
    let destination = server_with("", &Batch::new().line(APP, midnight(), "of another sender")).await;

    let outcome = User::new().import(&loki.url(), &destination.url(), &["--since", "3d"]).await;

    outcome.assert(1, &["the counts differ"]);
    assert_eq!(outcome.rows(), ["2 0 2 fewer", "2 3 1 more"]);
}

#[tokio::test]
async fn lookback_of_the_source_is_reported() {
    let batch = Batch::new().line(APP, now_ns() - 5 * HOUR, "hidden").line(APP, now_ns() - HOUR, "shown");
    let source = server_with("limits_config: {max_query_lookback: 3h}", &batch).await;
    let querier = Proxy::start(&source, |request| {
        if request.path.ends_with("/limits") {
            Answer::Refuse(404, "404 page not found")
        } else if !request.is_for_count() && request.number("end") < now_ns() - 3 * HOUR {
            Answer::Refuse(400, "this data is no longer available, it is past now - max_query_lookback (3h)")
        } else {
            Answer::Pass
        }
    })
    .await;
    let destination = Server::start().await;

    for url in [source.url(), querier.url()] {
        let outcome = User::new().import(&url, &destination.url(), &["--since", "2d"]).await;
        outcome.assert(1, &["may be missing: the source shows no lines that are older than"]);
        assert_eq!(entries(&destination.client(), ALL).await.len(), 1);
    }
    User::new().import(&source.url(), &destination.url(), &[]).await.assert(0, &["skipped 1 that"]);
}

#[tokio::test]
async fn lookback_that_cannot_be_read_fails_the_import() {
    let servers = [Server::start().await, Server::start().await];
    let source = Proxy::start(&servers[0], |request| {
        if request.path.ends_with("/limits") { Answer::Refuse(429, "slow down") } else { Answer::Pass }
    })
    .await;

    let outcome = User::new().import(&source.url(), &servers[1].url(), &["--retries", "1"]).await;

    outcome.assert(1, &["the source returned 429"]);
    assert_eq!(source.take_seen().iter().filter(|request| request.path.ends_with("/limits")).count(), 2);
}

#[tokio::test]
async fn destination_must_be_a_tailwater() {
    let server = Server::start().await;
    let loki = Proxy::start(&server, |request| {
        if request.path.starts_with("/api/v1/") { Answer::Refuse(404, "404 page not found") } else { Answer::Pass }
    })
    .await;

    User::new().import(&server.url(), &loki.url(), &[]).await.assert(2, &["does not respond like a Tailwater"]);
}

#[tokio::test]
async fn metadata_never_becomes_labels() {
    let source = server_with("", &Batch::new().with_metadata(APP, midnight(), "x", &[("trace_id", "7")])).await;
    let proxy = Proxy::start(&source, |_| Answer::PassWithout("x-loki-response-encoding-flags")).await;
    let destination = Server::start().await;

    User::new().import(&proxy.url(), &destination.url(), &[]).await.assert(1, &["X-Loki-Response-Encoding-Flags"]);

    assert!(entries(&destination.client(), ALL).await.is_empty());
}

#[tokio::test]
async fn refusals_of_the_destination_are_named_and_counted() {
    let at = midnight();
    let batch = Batch::new()
        .line(APP, at - 9 * DAY, "expired")
        .line(APP, at, "fine")
        .line(APP, at, "more than ten bytes")
        .line(r#"{app="a", b="1", c="2"}"#, at, "labels")
        .line(r#"{app="b"}"#, at + MINUTE, "stream");
    let source = server_with("", &batch).await;
    let destination = Server::with_config(
        "compactor: {retention_enabled: true}\nlimits_config: {retention_period: 5d, max_line_size: 10, \
         max_label_names_per_series: 2, max_global_streams_per_user: 1}",
    )
    .await;

    let outcome = User::new().import(&source.url(), &destination.url(), &["--parallel", "1"]).await;

    outcome.assert(1, &["copied 1 line", "beyond retention", "max entry size", "3 label names", "stream limit"]);
    assert_eq!(outcome.rows(), ["1 0 1 refused", "4 1 3 refused"]);
}

#[tokio::test]
async fn pushes_are_split_for_the_destination_without_parting_equal_lines() {
    let at = midnight();
    let batch = (0..60).fold(Batch::new(), |batch, n| batch.line(APP, at + n / 30, &format!("line {}", n / 7)));
    let servers = [server_with("", &batch).await, Server::start().await];
    let destination = Proxy::start(&servers[1], |request| {
        let bytes: usize = request.headers.get("content-length").map_or(0, |bytes| bytes.parse().unwrap());
        if bytes > 110 { Answer::Refuse(413, "request body too large") } else { Answer::Pass }
    })
    .await;

    User::new().import(&servers[0].url(), &destination.url(), &["--since", "2d"]).await.assert(0, &[]);

    assert!(destination.take_seen().iter().filter(|request| request.path.ends_with("/push")).count() > 2);
    assert_has(&servers[1], &batch).await;
}

#[tokio::test]
async fn unreadable_stream_costs_no_other_its_lines() {
    let at = midnight();
    let healthy = (1..6).fold(Batch::new(), |batch, pod| batch.line(&format!(r#"{{pod="{pod}"}}"#), at, "fine"));
    let source = server_with("", &healthy).await;
    store(source.client(), &Batch::new().line(r#"{pod="6"}"#, at, "lost")).await;

    let loki = Proxy::start(&source, move |seen| {
        // The parts of a query name single digits.
        let query = seen.parameters.get("query").map_or("", String::as_str);
        let is_left_out = query.split(", ").any(|part| part.contains('~') && part.contains("=~") != part.contains('6'));
        let is_broken = seen.reads(at) && !is_left_out;
        if is_broken { Answer::Refuse(500, "failed to load chunk") } else { Answer::Pass }
    })
    .await;
    let destination = Server::start().await;

    let outcome = User::new().import(&loki.url(), &destination.url(), &["--since", "2d", "--retries", "0"]).await;

    outcome.assert(1, &[r#"they are of the stream {pod="6""#]);
    assert_has(&destination, &healthy).await;
    assert!(
        loki.take_seen()
            .iter()
            .filter(|seen| seen.is_for_lines())
            .all(|seen| seen.headers["accept-encoding"] == "gzip")
    );
}

#[tokio::test]
async fn empty_first_days_warn_of_a_lookback_that_is_not_published() {
    let source = server_with("limits_config: {max_query_lookback: 3d}", &numbered(APP, midnight(), -DAY, 5)).await;
    let gateway =
        Proxy::start(
            &source,
            |seen| if seen.path.ends_with("/limits") { Answer::Refuse(404, "") } else { Answer::Pass },
        )
        .await;
    let destination = Server::start().await;

    let outcome = User::new().import(&gateway.url(), &destination.url(), &["--since", "7d"]).await;
    assert!(outcome.err.contains("its max_query_lookback, which would hide them"), "{}", outcome.err);
}
