//! State, configuration, metrics, and the endpoints that Grafana requests.

use serde_json::json;

use super::client::TestServer;

#[tokio::test]
async fn small_endpoints_have_lokis_format() {
    let server = TestServer::start("limits_config: {max_query_series: 7}").await;
    let ready = server.get("/ready").await;
    assert_eq!((ready.status, ready.text().as_str()), (200, "ready\n"));
    assert!(server.get("/services").await.text().contains("ingester => Running\n"));
    let build = server.get("/loki/api/v1/status/buildinfo").await;
    assert_eq!(build.header("content-type"), Some("application/json"));
    let build = build.json();
    for key in ["version", "revision", "branch", "buildUser", "buildDate", "goVersion"] {
        assert!(build[key].is_string(), "{key}");
    }
    let diff = server.get("/config?mode=diff").await;
    assert_eq!(diff.header("content-type"), Some("text/plain; charset=utf-8"));
    assert!(
        diff.text().contains("max_query_series: 7") && !diff.text().contains("max_query_lookback"),
        "{}",
        diff.text()
    );
    assert!(server.get("/config").await.text().contains("max_query_lookback"));
    assert!(server.get("/config?mode=defaults").await.text().contains("max_query_series: 500"));
    assert_eq!(server.get("/config?mode=x").await.status, 400);
    let limits = server.get("/loki/api/v1/drilldown-limits").await.json();
    assert_eq!(limits["limits"]["max_entries_limit_per_query"], 5000);
    assert_eq!(limits["limits"]["retention_period"], "0s");
    assert_eq!(limits["pattern_ingester_enabled"], true);
    let names: Vec<_> = limits["limits"].as_object().unwrap().keys().map(String::as_str).collect();
    let wanted = "discover_log_levels discover_service_name log_level_fields max_entries_limit_per_query \
                  max_line_size_truncate max_query_bytes_read max_query_length max_query_lookback max_query_range \
                  max_query_series metric_aggregation_enabled otlp_config pattern_persistence_enabled query_timeout \
                  retention_period retention_stream volume_enabled volume_max_series";
    assert_eq!(names.join(" "), wanted);
    assert_eq!(limits["limits"]["max_query_length"], "30d1h");
    let rules = server.get("/prometheus/api/v1/rules").await.json();
    assert_eq!(rules["data"]["groups"], json!([]));
    assert_eq!(server.get("/api/v1/tails").await.json(), json!({"tails": []}));
}

#[tokio::test]
async fn unknown_paths_are_404_and_wrong_methods_405() {
    let server = TestServer::start("").await;
    for path in ["/", "/loki/api/v1/nope", "/loki/api/v2alpha/tail"] {
        server.get(path).await.fails(404, "404 page not found\n");
    }
    for (method, path) in [
        ("GET", "/loki/api/v1/push"),
        ("DELETE", "/loki/api/v1/query_range"),
        ("PUT", "/loki/api/v1/tail"),
        ("POST", "/ready"),
    ] {
        let answer = server.send(method, path, &[], b"").await;
        assert_eq!((answer.status, answer.body.len()), (405, 0), "{method} {path}");
    }
}

#[tokio::test]
async fn format_query_returns_json_for_errors_too() {
    let server = TestServer::start("").await;
    let good = server.ask("/loki/api/v1/format_query", &[("query", r#"{a="b"}|="c""#)]).await;
    assert_eq!(good.header("content-type"), Some("application/json; charset=utf-8"));
    assert_eq!(good.json(), json!({"status": "success", "data": r#"{a="b"} |= "c""#}));
    let bad = server.ask("/loki/api/v1/format_query", &[("query", "{")]).await;
    let error = "parse error at line 1, col 2: syntax error: unexpected $end, expecting IDENTIFIER or }";
    assert_eq!(bad.status, 400);
    let body: serde_json::Value = serde_json::from_slice(&bad.body).unwrap();
    assert_eq!(body, json!({"status": "invalid-query", "error": error}));
}

#[tokio::test]
async fn metrics_count_requests_pushes_and_tails() {
    let server = TestServer::start("").await;
    server.push(&json!({"app": "a"}), &["one", "two"]).await;
    let answer = server.get("/metrics").await;
    assert_eq!(answer.header("content-type"), Some("text/plain; version=0.0.4; charset=utf-8"));
    let text = answer.text();
    let pushes =
        "tailwater_request_duration_seconds_count{method=\"POST\",route=\"/loki/api/v1/push\",status_code=\"204\"} 1\n";
    assert!(text.contains(pushes), "{text}");
    assert!(text.contains("tailwater_tail_sockets 0\n"), "{text}");
    // A client that disconnects before the response is counted with status 499.
    let mut leaver = server.connect().await;
    let head = b"POST /loki/api/v1/push HTTP/1.1\r\nHost: t\r\nContent-Length: 100\r\n\r\n";
    tokio::io::AsyncWriteExt::write_all(&mut leaver, head).await.unwrap();
    drop(leaver);
    let gone = "{method=\"POST\",route=\"/loki/api/v1/push\",status_code=\"499\"} 1\n";
    loop {
        let text = server.get("/metrics").await.text();
        if text.contains(gone) {
            break;
        }
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn limits_endpoint_requires_the_tenant_header() {
    let server = TestServer::start("auth_enabled: false").await;
    server.get("/loki/api/v1/drilldown-limits").await.fails(401, "no org id\n");
    let named = server.send("GET", "/config/tenant/v1/limits", &[("X-Scope-OrgID", "t")], b"").await;
    assert!(named.text().contains("max_query_series: 500"), "{}", named.text());
}
