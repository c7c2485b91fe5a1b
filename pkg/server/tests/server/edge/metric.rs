//! Metric queries: response formats, alignment, limits with their error texts, and statistics.

use serde_json::{Value, json};

use super::client::{TestResponse, TestServer, form};

const INSTANT: &str = "/loki/api/v1/query";
const RANGE: &str = "/loki/api/v1/query_range";

/// Labels and value of each series in an instant response.
fn values(answer: &Value) -> Vec<(Value, String)> {
    assert_eq!(answer["data"]["resultType"], "vector", "{answer}");
    let series = answer["data"]["result"].as_array().unwrap().iter();
    series.map(|s| (s["metric"].clone(), s["value"][1].as_str().unwrap().to_owned())).collect()
}

#[tokio::test]
async fn metric_query_groups_by_parsed_labels() {
    let server = TestServer::start("").await;
    server.push(&json!({"app": "a"}), &["level=info n=1", "level=warn n=2", "level=info n=4 x"]).await;
    let ask = async |query: &str| values(&server.ask(INSTANT, &[("query", query)]).await.json());
    let one = |labels: Value, value: &str| vec![(labels, value.to_owned())];
    let sum = r#"sum(count_over_time({app="a"}[1h]))"#;
    assert_eq!(ask(sum).await, one(json!({}), "3"));
    let by_level = r#"sum by (level) (sum_over_time({app="a"} | logfmt | unwrap n [1h]))"#;
    let expected = [(json!({"level": "info"}), "5".to_owned()), (json!({"level": "warn"}), "2".to_owned())];
    assert_eq!(ask(by_level).await, expected);
    assert_eq!(ask(&format!("{sum} / 2 > 1")).await, one(json!({}), "1.5"));
    let absent = r#"absent_over_time({app="b", env="x"}[5m])"#;
    assert_eq!(ask(absent).await, one(json!({"app": "b", "env": "x"}), "1"));
    let quantile = r#"quantile_over_time(0.5, {app="a"} | logfmt | unwrap n [1h]) by ()"#;
    assert_eq!(ask(quantile).await, one(json!({}), "2"));
    assert_eq!(ask(r#"sum(rate({app="nobody"}[5m]))"#).await, []);
}

#[tokio::test]
async fn metric_query_aligns_the_range_to_steps() {
    let server = TestServer::start("limits_config: {reject_old_samples: false}").await;
    let values: Vec<_> = (0..10).map(|i| json!([format!("{}", (1_000 + i * 10) * 1_000_000_000_i64), "x"])).collect();
    let body = json!({"streams": [{"stream": {"app": "a"}, "values": values}]}).to_string();
    let json_type = [("Content-Type", "application/json")];
    assert_eq!(server.send("POST", "/loki/api/v1/push", &json_type, body.as_bytes()).await.status, 204);
    let params =
        [("query", r#"sum(count_over_time({app="a"}[30s]))"#), ("start", "1007"), ("end", "1071"), ("step", "30")];
    let answer = server.ask(RANGE, &params).await.json();
    assert_eq!(answer["data"]["resultType"], "matrix");
    // The range (960, 990] of the step at 990 has no lines.
    let points = json!([[1020, "3"], [1050, "3"], [1080, "3"]]);
    assert_eq!(answer["data"]["result"], json!([{"metric": {}, "values": points}]));
    let summary = &answer["data"]["stats"]["summary"];
    assert_eq!(
        (&summary["totalLinesProcessed"], &summary["totalPostFilterLines"], &summary["totalEntriesReturned"]),
        (&json!(9), &json!(9), &json!(3))
    );
    assert_eq!(summary["totalBytesProcessed"], 9);
    assert_eq!(answer["data"]["stats"]["ingester"]["totalReached"], 1);
}

#[tokio::test]
async fn metric_query_fails_on_unfiltered_parser_errors() {
    let server = TestServer::start("").await;
    server.push(&json!({"app": "a"}), &["n=1", "n=much"]).await;
    let query = r#"sum_over_time({app="a"} | logfmt | unwrap n [1h])"#;
    let answer = server.ask(INSTANT, &[("query", query)]).await;
    assert_eq!(answer.status, 400);
    let text = answer.text();
    assert!(
        text.starts_with("pipeline error: 'SampleExtractionErr' for series: '{__error__=\"SampleExtractionErr\""),
        "{text}"
    );
    assert!(text.contains("To skip all potential errors you can match empty errors.(e.g __error__=\"\")"), "{text}");
    let query = r#"sum_over_time({app="a"} | logfmt | unwrap n | __error__="" [1h])"#;
    assert_eq!(values(&server.ask(INSTANT, &[("query", query)]).await.json())[0].1, "1");
}

#[tokio::test]
async fn metric_query_limits_are_named_in_errors() {
    let settings = "limits_config: {max_query_series: 2, max_query_range: 10m, max_query_bytes_read: 20B, max_streams_matchers_per_query: 3}";
    let server = TestServer::start(settings).await;
    for app in ["a", "b", "c"] {
        server.push(&json!({"app": app}), &["12345"]).await;
    }
    let ask = async |query: &str| server.ask(INSTANT, &[("query", query)]).await;
    ask(r#"sum by (app) (count_over_time({app=~".+"}[5m]))"#).await.fails(
        400,
        "maximum number of series (2) reached for a single query; consider reducing query cardinality by adding more specific \
         stream selectors, reducing the time range, or aggregating results with functions like sum(), count() or topk(); \
         the label app has 3 values, and sum without (app) (...) leaves it out",
    );
    assert_eq!(ask(r#"sum(count_over_time({app=~".+"}[5m]))"#).await.status, 200);
    ask(r#"sum(count_over_time({app="a"}[1h]))"#).await.fails(400, "[interval] value exceeds limit: [1h] > [10m]");
    ask(r#"sum(count_over_time({app="a", a="", b="", c=""}[5m]))"#)
        .await
        .fails(400, "max streams matchers per query exceeded, matchers-count > limit (4 > 3)");
    server.push(&json!({"app": "a"}), &["1234567890"]).await;
    let text = "the query would read too many bytes (query: 25 B, limit: 20 B); consider adding more specific stream selectors or \
                reduce the time range of the query";
    ask(r#"sum(count_over_time({app=~".+"}[5m]))"#).await.fails(400, text);
    server.ask(RANGE, &[("query", r#"{app=~".+"}"#)]).await.fails(400, text);
    assert_eq!(server.ask(RANGE, &[("query", r#"{app="b"}"#)]).await.status, 200);
}

#[tokio::test]
async fn metric_query_memory_is_limited() {
    let server = TestServer::start("querier: {query_memory_mb: 1}").await;
    let lines: Vec<String> = (0..5_000).map(|i| format!("id={i:06}")).collect();
    server.push(&json!({"app": "a"}), &lines.iter().map(String::as_str).collect::<Vec<_>>()).await;
    let query = r#"sum by (id) (count_over_time({app="a"} | logfmt [1h]))"#;
    let answer = server.ask(INSTANT, &[("query", query)]).await;
    let text = "the query needs more than 1048576 bytes of memory for its series; narrow the selector or the time range, or group by fewer labels";
    answer.fails(400, text);
    let query = r#"sum(count_over_time({app="a"} | logfmt [1h]))"#;
    assert_eq!(values(&server.ask(INSTANT, &[("query", query)]).await.json())[0].1, "5000");
}

#[tokio::test]
async fn metric_query_memory_covers_all_its_parts() {
    let server = TestServer::start("querier: {query_memory_mb: 1}").await;
    server.push(&json!({"app": "a"}), &["x"]).await;
    // 10,001 steps of 8 bytes in each part of the query.
    let end = super::client::now() / 1_000_000_000 + 1;
    let ask = async |parts: usize| {
        let query = vec![r#"sum(count_over_time({app="a"}[5m]))"#; parts].join(" + ");
        let start = (end - 10_000).to_string();
        let end = end.to_string();
        let params = [("query", query.as_str()), ("start", &start), ("end", &end), ("step", "1")];
        server.ask(RANGE, &params).await
    };
    assert_eq!(ask(10).await.status, 200);
    let refused = ask(20).await;
    assert_eq!(refused.status, 400);
    assert!(refused.text().starts_with("the query needs more than 1048576 bytes of memory"), "{}", refused.text());
}

#[tokio::test]
async fn queries_that_exceed_the_budget_together_all_answer() {
    let server = TestServer::start("querier: {memory_budget_mb: 16}\nlimits_config: {max_query_parallelism: 3}").await;
    let lines: Vec<String> = (0..150).map(|id| format!("id={id}")).collect();
    server.push(&json!({"app": "a"}), &lines.iter().map(String::as_str).collect::<Vec<_>>()).await;
    // The series take 12 MB.
    let end = super::client::now() / 1_000_000_000 + 1;
    let [start, end] = [end - 10_000, end].map(|time| time.to_string());
    let query = r#"count(count_over_time({app="a"} | logfmt [1m]))"#;
    let params = [("query", query), ("start", &start), ("end", &end), ("step", "1")];
    for answer in futures_util::future::join_all((0..6).map(|_| server.ask(RANGE, &params))).await {
        assert_eq!(answer.json()["data"]["result"][0]["values"].as_array().unwrap().last().unwrap()[1], "150");
    }
    let metrics = server.get("/metrics").await;
    for name in ["query_memory_refusals_total", "memory_reserved_bytes", "memory_waiting"] {
        assert!(metrics.text().contains(&format!("tailwater_querier_{name} 0\n")), "{name}");
    }
}

/// Pushes one line per age in seconds, and returns the present.
async fn push_aged(server: &TestServer, ages: &[u128]) -> u128 {
    let now = super::client::now() / 1_000_000_000;
    let values: Vec<_> = ages.iter().map(|age| json!([format!("{}000000000", now - age), "x"])).collect();
    let body = json!({"streams": [{"stream": {"app": "a"}, "values": values}]}).to_string();
    let json_type = [("Content-Type", "application/json")];
    assert_eq!(server.send("POST", "/loki/api/v1/push", &json_type, body.as_bytes()).await.status, 204);
    now
}

#[tokio::test]
async fn long_windows_take_memory_by_their_steps() {
    let server = TestServer::start("querier: {query_memory_mb: 1}").await;
    let now = push_aged(&server, &[6 * 86_400 + 2, 86_400, 1]).await;
    let [start, end] = [now - 3, now].map(|time| time.to_string());
    let params = [("query", r#"count_over_time({app="a"}[6d])"#), ("start", &start), ("end", &end), ("step", "1")];
    let points = json!([[now - 3, "2"], [now - 2, "1"], [now - 1, "2"], [now, "2"]]);
    assert_eq!(server.ask(RANGE, &params).await.json()["data"]["result"][0]["values"], points);
}

#[tokio::test]
async fn lookback_holds_for_windows_and_offsets() {
    let server = TestServer::start("limits_config: {max_query_lookback: 1h, max_query_length: 3h}").await;
    let now = push_aged(&server, &[2 * 86_400, 600]).await;
    for (window, counts, is_cut) in [("[7d]", &["1"][..], true), ("[1m] offset 2d", &[], true), ("[1h]", &["1"], false)]
    {
        let query = format!(r#"count_over_time({{app="a"}}{window})"#);
        let answer = server.ask(INSTANT, &[("query", &query)]).await.json();
        assert_eq!(Vec::from_iter(values(&answer).into_iter().map(|(_, count)| count)), counts, "{window}");
        assert_eq!(answer["warnings"].to_string().contains("max_query_lookback (1h)"), is_cut, "{window}");
    }

    // The steps that remain of a longer range keep their times.
    let [start, end] = [now - 7200, now].map(|time| time.to_string());
    let params = [("query", r#"count_over_time({app="a"}[1s])"#), ("start", &start), ("end", &end), ("step", "1")];
    assert_eq!(server.ask(RANGE, &params).await.json()["data"]["result"][0]["values"], json!([[now - 600, "1"]]));
}

#[tokio::test]
async fn approx_topk_runs_where_it_is_enabled() {
    let server = TestServer::start("limits_config: {shard_aggregations: [quantile_over_time, approx_topk]}").await;
    server.push(&json!({"app": "a"}), &["n=1", "n=2", "n=2 again"]).await;
    let query = r#"approx_topk(1, sum by (n) (count_over_time({app="a"} | logfmt [1h])))"#;
    assert_eq!(values(&server.ask(INSTANT, &[("query", query)]).await.json()), [(json!({"n": "2"}), "2".to_owned())]);
}

#[tokio::test]
async fn metric_query_errors_have_lokis_status_500() {
    let server = TestServer::start("").await;
    server.push(&json!({"app": "a", "n": "1"}), &["x"]).await;
    server.push(&json!({"app": "a", "n": "2"}), &["x"]).await;
    let count = r#"count_over_time({app="a"}[5m])"#;
    let query = format!("{count} / on (app) {count}");
    server.ask(INSTANT, &[("query", &query)]).await.fails(
        500,
        "found duplicate series on the right hand-side;many-to-many matching not allowed: matching labels must be unique on one side",
    );
    let query = format!("approx_topk(1, {count})");
    server
        .ask(INSTANT, &[("query", &query)])
        .await
        .fails(500, "approx_topk is not enabled. See -limits.shard_aggregations");
}

#[tokio::test]
async fn metric_query_of_several_tenants_can_group() {
    let server = TestServer::start("querier: {multi_tenant_queries_enabled: true}").await;
    server.push_as("t1", &json!({"app": "a"}), &["x", "y"]).await;
    server.push_as("t2", &json!({"app": "a"}), &["z"]).await;
    let ask = async |query: &str| {
        let target = format!("{INSTANT}?{}", form(&[("query", query)]));
        values(&server.send("GET", &target, &[("X-Scope-OrgID", "t1|t2")], b"").await.json())
    };
    let of = |tenant: &str, value: &str| (json!({"__tenant_id__": tenant}), value.to_owned());
    assert_eq!(ask(r#"sum by (__tenant_id__) (count_over_time({app="a"}[5m]))"#).await, [of("t1", "2"), of("t2", "1")]);
    assert_eq!(ask(r#"sum(count_over_time({app="a"}[5m]))"#).await, [(json!({}), "3".to_owned())]);
    let one = r#"sum(count_over_time({app="a", __tenant_id__="t1"}[5m]))"#;
    assert_eq!(ask(one).await, [(json!({}), "2".to_owned())]);
}

#[tokio::test]
async fn queries_beyond_the_concurrency_limit_are_refused() {
    let server =
        TestServer::start("{limits_config: {max_query_parallelism: 1}, frontend: {max_outstanding_per_tenant: 1}}")
            .await;
    server.push(&json!({"app": "a"}), &["x"]).await;
    let ask = || server.ask(INSTANT, &[("query", r#"sum(count_over_time({app="a"}[5m]))"#)]);
    let answers = futures_join(ask(), ask(), ask(), ask()).await;
    assert!(answers.iter().any(|answer| answer.status == 200));
    for answer in &answers {
        if answer.status != 200 {
            answer.fails(429, "too many outstanding requests");
        }
    }
}

async fn futures_join<F: Future>(a: F, b: F, c: F, d: F) -> [F::Output; 4] {
    let (a, b, c, d) = tokio::join!(a, b, c, d);
    [a, b, c, d]
}

#[tokio::test]
async fn daily_steps_begin_at_the_start() {
    let server = TestServer::start("").await;
    let params = [("query", "vector(1)"), ("start", "1970-01-02T00:00+05:30"), ("end", "1970-01-02"), ("step", "1d")];
    let answer = server.ask(RANGE, &params).await.json();
    assert_eq!(answer["data"]["result"][0]["values"], json!([[66_600, "1"], [153_000, "1"]]));
}

#[tokio::test]
async fn pipeline_error_names_the_first_series() {
    let server = TestServer::start("").await;
    for app in ('a'..='p').rev() {
        server.push(&json!({"app": app}), &["level=warn n=many"]).await;
    }
    let text = server.ask(INSTANT, &[("query", r#"sum(rate({app=~".+"} | logfmt | unwrap n [1h]))"#)]).await.text();
    assert!(text.contains(r#"app="a", detected_level="warn""#), "{text}");
}

const DRILLDOWN: &str = "Source=grafana-lokiexplore-app";

async fn ask_with_tags(server: &TestServer, path: &str, params: &[(&str, &str)], tags: &str) -> TestResponse {
    server.send("GET", &format!("{path}?{}", form(params)), &[("X-Query-Tags", tags)], b"").await
}

/// The label `id` of each series in a response.
fn ids(answer: &Value) -> Vec<&str> {
    let series = answer["data"]["result"].as_array().unwrap_or_else(|| panic!("{answer}"));
    series.iter().map(|series| series["metric"]["id"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn drilldown_gets_the_largest_series() {
    let server = TestServer::start("limits_config: {max_query_series: 2}").await;
    server.push(&json!({"app": "a"}), &["id=a", "id=b", "id=c", "id=c", "id=d", "id=d", "id=e", "id=e", "id=e"]).await;
    let query = [("query", r#"sum by (id) (count_over_time({app="a"} | logfmt [5m]))"#), ("step", "60")];
    let warning = "maximum number of series (2) reached for a single query; only the 2 largest are returned";

    for path in [INSTANT, RANGE] {
        for tags in [DRILLDOWN, "a=b,broken,SOURCE==Grafana-LokiExplore-App"] {
            let answer = ask_with_tags(&server, path, &query, tags).await.json();
            assert_eq!(ids(&answer), ["c", "e"]);
            assert_eq!(answer["warnings"], json!([warning]));
        }
        for tags in ["Source=logvolhist", "Feature=grafana-lokiexplore-app", "Source=grafana-lokiexplore-app=x"] {
            assert_eq!(ask_with_tags(&server, path, &query, tags).await.status, 400, "{tags}");
        }
    }

    let few = [("query", r#"sum by (id) (count_over_time({app="a"} | logfmt | id=~"a|b" [5m]))"#)];
    let answer = ask_with_tags(&server, INSTANT, &few, DRILLDOWN).await.json();
    assert_eq!(ids(&answer), ["a", "b"]);
    assert_eq!(answer["warnings"], Value::Null);
}

#[tokio::test]
async fn drilldown_gets_series_that_exceed_the_memory_together() {
    let server = TestServer::start("limits_config: {max_query_series: 2}\nquerier: {query_memory_mb: 1}").await;
    let lines: Vec<_> = (0..300).map(|id| format!("id={id}")).collect();
    server.push(&json!({"app": "a"}), &lines.iter().map(String::as_str).collect::<Vec<_>>()).await;
    server.push(&json!({"app": "b"}), &["id=7", "id=250"]).await;
    let query = [("query", r#"sum by (id) (count_over_time({app=~".+"} | logfmt [1s]))"#), ("step", "1")];

    let refused = server.ask(RANGE, &query).await;
    assert!(refused.text().contains("bytes of memory"), "{}", refused.text());

    let answer = ask_with_tags(&server, RANGE, &query, DRILLDOWN).await.json();
    assert_eq!(ids(&answer), ["250", "7"]);
    assert!(answer["warnings"][0].as_str().unwrap().starts_with("maximum number of series (2)"));
}
