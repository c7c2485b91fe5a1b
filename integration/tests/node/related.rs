//! Related and ranked lines through the API of a server.

use serde_json::{Value, json};
use tailwater_integration::rules::{post_group, wait_for};
use tailwater_integration::{Batch, Client, Server, now_ns};

const SECOND: i64 = 1_000_000_000;
const JOBS: &str = r#"{app="jobs"}"#;
const FAILED: &str = r#"{app=~".+"} | logfmt | trace_id in ({app="api"} | logfmt | status >= 500) within 1m"#;

fn unfinished(within: &str) -> String {
    format!(r#"{JOBS} |= "started" | logfmt | job not in ({JOBS} |= "done" | logfmt) within {within}"#)
}

/// Returns the lines of a query, sorted, and its warnings.
async fn ask(client: &Client, query: &str) -> (Vec<String>, Value) {
    let reply = client.get_with("/loki/api/v1/query_range", &[("query", query)]).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    let answer = reply.json();
    let mut lines: Vec<_> = tailwater_integration::client::lines(&answer).into_iter().map(|line| line.line).collect();
    lines.sort();
    (lines, answer["warnings"].clone())
}

#[tokio::test]
async fn tail_and_list_show_the_whole_of_a_failed_request() {
    let server = Server::start().await;
    let client = server.client();
    let [failing, fine] = ["trace_id=4bf92f3577b34da6a3ce929d0e0e4736", "trace_id=00f067aa0ba902b7a3ce929d0e0e4736"];
    let earlier = format!("{failing} msg=query");
    let failure = format!("{failing} method=GET path=/cart status=502");
    let later = format!("{failing} msg=rollback");

    client.push_ok(&Batch::one(r#"{app="db"}"#, &earlier).line(r#"{app="db"}"#, now_ns(), fine)).await;
    let mut tail = client.tail(&[("query", FAILED)]).await;
    client.push_ok(&Batch::one(r#"{app="api"}"#, &failure)).await;
    assert_eq!(Vec::from_iter(tail.lines(2).await.into_iter().map(|line| line.line)), [earlier, failure]);
    client.push_ok(&Batch::one(r#"{app="db"}"#, fine).line(r#"{app="db"}"#, now_ns(), &later)).await;
    assert_eq!(tail.lines(1).await[0].line, later);

    let params = [("query", r#"{app="db"}"#), ("sort", "outcome"), ("limit", "1")];
    let data = &client.get_with("/api/v1/requests", &params).await.json()["data"];
    let row = ["lines", "services", "operation", "failed", "status"].map(|field| data["requests"][0][field].clone());
    assert_eq!(json!(row), json!([3, ["api", "db"], "GET /cart", true, 502]));
    assert_eq!([&data["total"], &data["left_out"]], [2, 1]);
}

#[tokio::test]
async fn tenants_have_their_own_partners_and_share_a_rank() {
    let server = Server::with_config("auth_enabled: true\nquerier: {multi_tenant_queries_enabled: true}\n").await;
    let of = |tenant: &str| server.client().header("X-Scope-OrgID", tenant);
    of("a").push_ok(&Batch::one(r#"{app="api"}"#, "trace_id=1 status=500 took=1s")).await;
    of("b").push_ok(&Batch::one(r#"{app="api"}"#, "trace_id=1 status=200 took=2m")).await;

    let both = of("a|b");
    assert_eq!(ask(&both, FAILED).await.0, ["trace_id=1 status=500 took=1s"]);
    assert_eq!(ask(&both, r#"{app="api"} | logfmt | top 1 took"#).await.0, ["trace_id=1 status=200 took=2m"]);
    assert_eq!(ask(&both, r#"{app="api"} | last 1 by (__tenant_id__)"#).await.0.len(), 2);

    let mut tail = both.tail(&[("query", FAILED), ("limit", "1")]).await;
    assert!(tail.lines(1).await[0].labels.contains(r#"__tenant_id__="a""#));
    of("b").push_ok(&Batch::one(r#"{app="api"}"#, "trace_id=1 status=503")).await;
    assert!(tail.lines(2).await.iter().all(|line| line.labels.contains(r#"__tenant_id__="b""#)));
}

#[tokio::test]
async fn each_job_without_an_end_has_an_alert() {
    let server = Server::with_config("querier: {absence_grace_period: 0s}\n").await;
    let client = server.client();
    let rule = json!({"alert": "Stuck", "expr": unfinished("1s")});
    post_group(&client, &json!({"name": "g", "interval": "1s", "rules": [rule]})).await;
    wait_for(&client, "Stuck", "health", "ok").await;

    let now = now_ns();
    let lines = ["job=1 started", "job=2 started", "job=3 started", "job=1 done"];
    client.push_ok(&lines.iter().fold(Batch::new(), |batch, line| batch.line(JOBS, now, line))).await;
    let rule = wait_for(&client, "Stuck", "state", "firing").await;
    assert_eq!(
        Vec::from_iter(rule["alerts"].as_array().unwrap().iter().map(|alert| &alert["labels"]["job"])),
        ["2", "3"]
    );
}

#[tokio::test]
async fn rejected_end_leaves_its_job_undecided() {
    let server = Server::with_config("limits_config: {max_line_size: 100}\n").await;
    let client = server.client();
    let ago = |seconds: i64| now_ns() - seconds * SECOND;
    client.push_ok(&Batch::new().line(JOBS, ago(900), "job=1 started").line(JOBS, ago(300), "job=2 started")).await;
    let too_long = format!("job=2 done output={}", "x".repeat(100));
    assert_eq!(client.push(&Batch::new().line(JOBS, ago(290), &too_long)).await.status, 400);

    let (lines, warnings) = ask(&client, &unfinished("1m")).await;
    assert_eq!(lines, ["job=1 started"]);
    assert!(warnings[0].as_str().unwrap().ends_with("were rejected"), "{warnings}");
}

#[tokio::test]
async fn evicted_end_leaves_its_job_undecided() {
    let server = Server::with_config("ingester: {wal: {enabled: false}, log_memory_mb: 1}\n").await;
    let client = server.client();
    let then = now_ns() - 300 * SECOND;
    client.push_ok(&Batch::new().line(JOBS, then + SECOND, "job=1 done")).await;
    for number in 0..20 {
        client.push_ok(&Batch::new().line(r#"{app="other"}"#, then + number, &"x".repeat(100_000))).await;
    }
    client.push_ok(&Batch::new().line(JOBS, then, "job=1 started")).await;

    let (lines, warnings) = ask(&client, &unfinished("1m")).await;
    assert!(lines.is_empty() && warnings.to_string().contains("have expired"), "{lines:?} {warnings}");
}

#[tokio::test]
async fn places_without_a_range_reject_ranks_and_counts_ignore_them() {
    let server = Server::start().await;
    let client = server.client();
    client.push_ok(&Batch::one(JOBS, "one").line(JOBS, now_ns(), "two")).await;
    let ranked = format!("{JOBS} | last 1");

    let count = format!("sum(count_over_time({ranked} [1h]))");
    let answer = client.get_with("/loki/api/v1/query", &[("query", &count)]).await.json();
    assert_eq!(answer["data"]["result"][0]["value"][1], "2");
    assert_eq!(answer["warnings"], json!(["a metric query ignores the stage last 1, and counts all lines"]));

    let params = [("query", ranked.as_str()), ("limit", "1"), ("cursor", "true")];
    assert_eq!(client.get_with("/loki/api/v1/query_range", &params).await.json().get("cursor"), None);

    let mark = client.get("/api/v1/mark").await.json()["data"]["mark"].as_str().unwrap().to_owned();
    let live_count = format!("count_over_time({FAILED} [1m])");
    for reply in [
        client.try_tail(&[("query", &ranked)]).await.err().unwrap(),
        client.get_with("/api/v1/arrivals", &[("query", &ranked), ("after", &mark)]).await,
        client.try_tail(&[("query", &live_count), ("metrics", "1")]).await.err().unwrap(),
        client.get_with("/api/v1/compare", &[("query", FAILED)]).await,
        client.get_with("/api/v1/requests", &[("query", &ranked)]).await,
    ] {
        assert!(reply.status == 400 && reply.text().contains("remove the stage"), "{}", reply.text());
    }
}

#[tokio::test]
async fn logcli_gets_no_second_page_of_ranked_lines() {
    let server = Server::start().await;
    let logcli = server.client().header("User-Agent", "loki-logcli/3.5.8");
    let first = now_ns();
    let batch = (0..4).fold(Batch::new(), |batch, at| batch.line(JOBS, first + at, &format!("line {at}")));
    logcli.push_ok(&batch).await;
    let ranked = format!("{JOBS} | last 2");
    let page = async |limit: &str, end: i64| {
        let start = first.to_string();
        let end = (first + end).to_string();
        let params = [("query", ranked.as_str()), ("limit", limit), ("start", &start), ("end", &end)];
        logcli.get_with("/loki/api/v1/query_range", &params).await
    };

    assert!(page("30", 9).await.text().contains("line 2"));
    assert_eq!(page("29", 3).await.json()["data"]["result"], json!([]));
    assert!(page("30", 3).await.text().contains("line 1"), "a query of the same range is no page");

    assert!(page("1", 9).await.text().contains("line 3"));
    let cut = page("1", 4).await;
    assert!(cut.status == 400 && cut.text().contains("raise --batch"), "{}", cut.text());
}

#[tokio::test]
async fn status_without_a_path_decides_the_outcome_of_a_request() {
    let server = Server::start().await;
    let client = server.client();
    let lines = [
        "level=info request_id=req-500003 status=500",
        r#"{"request_id":"req-500004","http":{"method":"POST","route":"/pay","status":503}}"#,
    ];
    client.push_ok(&lines.iter().fold(Batch::new(), |batch, line| batch.line(JOBS, now_ns(), line))).await;

    let answer = client.get_with("/api/v1/requests", &[("query", JOBS), ("sort", "outcome")]).await.json();
    let rows = answer["data"]["requests"].as_array().unwrap().iter();
    let outcomes = Vec::from_iter(rows.map(|row| [&row["failed"], &row["status"], &row["operation"]]));
    assert_eq!(json!(outcomes), json!([[true, 503, "POST /pay"], [true, 500, null]]));
}

#[tokio::test]
async fn timestamps_in_whole_seconds_do_not_lengthen_a_request() {
    let server = Server::start().await;
    let client = server.client();
    let second = (now_ns() / SECOND - 60) * SECOND;
    let lines = [
        (r#"{app="proxy"}"#, 0, "request_id=req-100001 took=13ms"),
        (r#"{app="proxy"}"#, 0, "request_id=req-100002"),
        (r#"{app="proxy"}"#, 0, "request_id=req-100003"),
        (r#"{app="proxy"}"#, 3000, "request_id=req-100003"),
        (r#"{app="api"}"#, 900, "request_id=req-100001"),
        (r#"{app="api"}"#, 2500, "request_id=req-100002"),
        (r#"{app="api"}"#, 4000, "request_id=req-100004"),
        (r#"{app="api"}"#, 4250, "request_id=req-100004"),
    ];
    for (stream, millis, line) in lines {
        client.push_ok(&Batch::new().line(stream, second + millis * 1_000_000, line)).await;
    }

    let answer = client.get_with("/api/v1/requests", &[("query", r#"{app=~".+"}"#), ("sort", "duration")]).await.json();
    let rows = answer["data"]["requests"].as_array().unwrap().iter();
    let durations = Vec::from_iter(rows.map(|row| [&row["id"], &row["duration_seconds"]]));
    let expected = json!([["req-100003", 3.0], ["req-100002", 1.5], ["req-100004", 0.25], ["req-100001", 0.013]]);
    assert_eq!(json!(durations), expected);
}
