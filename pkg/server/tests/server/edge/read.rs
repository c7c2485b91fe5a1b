//! Log and metadata queries: response formats, parameters, tenants, compression.

use std::io::Read;

use serde_json::{Value, json};

use super::client::{Frame, Tail, TestServer, form};

#[tokio::test]
async fn metadata_queries_have_lokis_format() {
    let server = TestServer::start("").await;
    let read = async |path: &str, params: &[(&str, &str)]| server.ask(path, params).await;
    assert_eq!(read("/loki/api/v1/labels", &[]).await.text(), r#"{"status":"success"}"#);
    assert_eq!(read("/loki/api/v1/series", &[]).await.text(), r#"{"status":"success","data":[]}"#);
    server.push(&json!({"app": "a", "env": "x"}), &["one"]).await;
    server.push(&json!({"app": "b"}), &["two two"]).await;
    for path in ["/loki/api/v1/labels", "/loki/api/v1/label", "/api/prom/label"] {
        let answer = read(path, &[]).await;
        assert_eq!(answer.header("content-type"), Some("application/json; charset=UTF-8"));
        assert_eq!(answer.json(), json!({"status": "success", "data": ["app", "env", "service_name"]}));
    }
    let answer = read("/loki/api/v1/labels", &[("query", r#"{app="b"}"#)]).await;
    assert_eq!(answer.json()["data"], json!(["app", "service_name"]));
    for path in ["/loki/api/v1/label/app/values", "/api/prom/label/%61pp/values"] {
        assert_eq!(read(path, &[]).await.json()["data"], json!(["a", "b"]));
    }
    let b = json!([{"app": "b", "service_name": "b"}]);
    assert_eq!(read("/loki/api/v1/series", &[("match[]", r#"{app="b"}"#)]).await.json()["data"], b);
    assert_eq!(read("/api/prom/series", &[("match", r#"{app="b"}"#)]).await.json()["data"], b);
    assert_eq!(read("/loki/api/v1/series", &[("match[]", " { } ")]).await.json()["data"].as_array().unwrap().len(), 2);
    let stats = read("/loki/api/v1/index/stats", &[("query", r#"{app="b"}"#)]).await.json();
    assert_eq!((&stats["streams"], &stats["entries"], &stats["bytes"]), (&json!(1), &json!(1), &json!(7)));
}

#[tokio::test]
async fn read_errors_are_plain_text_without_newline() {
    let server = TestServer::start("auth_enabled: true").await;
    let ask = async |path: &str, params: &[(&str, &str)], tenant: &'static str| {
        server
            .send(
                "GET",
                &format!("{path}?{}", form(params)),
                &[("X-Scope-OrgID", tenant), ("Accept-Encoding", "gzip")],
                b"",
            )
            .await
    };
    let range = "/loki/api/v1/query_range";
    ask(range, &[("query", "")], "t").await.fails(400, "parse error : syntax error: unexpected $end");
    let bad_limit = [("query", r#"{app="a"}"#), ("limit", "0")];
    ask(range, &bad_limit, "t").await.fails(400, "limit must be a positive value");
    let many = [("query", r#"{app="a"}"#), ("limit", "5001")];
    let text = "max entries limit per query exceeded, limit > max_entries_limit_per_query (5001 > 5000)";
    ask(range, &many, "t").await.fails(400, text);
    let long = [("query", r#"{app="a"}"#), ("start", "0"), ("end", "100000000")];
    let text = "the query time range exceeds the limit (query length: 27777h46m40s, limit: 30d1h)";
    ask(range, &long, "t").await.fails(400, text);
    let text = "log queries are not supported as an instant query type, please change your query to a range query type";
    ask("/loki/api/v1/query", &[("query", r#"{app="a"}"#)], "t").await.fails(400, text);
    ask("/loki/api/v1/labels", &[("query", "rate({a=\"b\"}[1m])")], "t")
        .await
        .fails(400, "only label matchers are supported");
    ask("/loki/api/v1/index/stats", &[], "t").await.fails(400, "parse error : syntax error: unexpected $end");
    ask(range, &[("query", r#"{app="a"}"#)], "a|b").await.fails(500, "multiple org IDs present");
    ask("/api/prom/query", &[("query", "vector(1)")], "t")
        .await
        .fails(400, "rpc error: code = Code(400) desc = legacy endpoints only support streams result type");
    server.ask(range, &[("query", r#"{app="a"}"#)]).await.fails(401, "no org id\n");
}

#[tokio::test]
async fn constant_query_of_grafanas_health_check_works() {
    let server = TestServer::start("").await;
    let params = [("direction", "backward"), ("query", "vector(1)+vector(1)"), ("time", "4000000000")];
    let data = &server.ask("/loki/api/v1/query", &params).await.json()["data"];
    assert_eq!(data["resultType"], "vector");
    assert_eq!(data["result"], json!([{"metric": {}, "value": [4_000_000_000u64, "2"]}]));
    let data = &server.ask("/loki/api/v1/query", &[("query", "1+1")]).await.json()["data"];
    assert_eq!((&data["resultType"], &data["result"][1]), (&json!("scalar"), &json!("2")));
    let params = [("query", "vector(3)"), ("start", "7"), ("end", "125"), ("step", "30s")];
    let data = &server.ask("/loki/api/v1/query_range", &params).await.json()["data"];
    let points: Vec<_> = (0..=5).map(|i| json!([i * 30, "3"])).collect();
    assert_eq!((&data["resultType"], &data["result"]), (&json!("matrix"), &json!([{"metric": {}, "values": points}])));
}

#[tokio::test]
async fn parameters_in_the_body_and_long_queries_work() {
    let server = TestServer::start("").await;
    server.push(&json!({"app": "a"}), &["needle", "hay"]).await;
    let urlencoded = [("Content-Type", "application/x-www-form-urlencoded")];
    let body = form(&[("query", r#"{app="a"} |= "needle""#)]);
    let answer =
        server.send("POST", "/loki/api/v1/query_range?limit=7&query=ignored", &urlencoded, body.as_bytes()).await;
    assert_eq!(answer.json()["data"]["result"][0]["values"].as_array().unwrap().len(), 1);
    let long = format!(r#"{{app="a"}} |= "needle" != "{}""#, "x".repeat(100_000));
    let answer = server.ask("/loki/api/v1/query_range", &[("query", &long)]).await;
    assert_eq!(answer.json()["data"]["result"][0]["values"].as_array().unwrap().len(), 1);
    let longer = format!(r#"{{app="a"}} |= "{}""#, "x".repeat(131_072));
    let text = format!("parse error : input size too long ({} > 131072)", longer.len());
    server.ask("/loki/api/v1/query_range", &[("query", &longer)]).await.fails(400, &text);
    server.get("/loki/api/v1/query_range?query=%zz").await.fails(400, "invalid URL escape \"%zz\"");
}

#[tokio::test]
async fn successful_responses_are_compressed_if_accepted() {
    let server = TestServer::start("").await;
    server.push(&json!({"app": "a"}), &["one"]).await;
    let answer = server.send("GET", "/loki/api/v1/labels", &[("Accept-Encoding", "gzip")], b"").await;
    assert_eq!((answer.header("content-encoding"), answer.header("vary")), (Some("gzip"), Some("Accept-Encoding")));
    let mut text = String::new();
    flate2::read::GzDecoder::new(&answer.body[..]).read_to_string(&mut text).unwrap();
    assert_eq!(text, r#"{"status":"success","data":["app","service_name"]}"#);
    assert_eq!(server.get("/loki/api/v1/labels").await.header("content-encoding"), None);
}

#[tokio::test]
async fn parquet_is_refused() {
    let server = TestServer::start("").await;
    let target = format!("/loki/api/v1/query?{}", form(&[("query", "vector(1)")]));
    let accept = async |what: &'static str| server.send("GET", &target, &[("Accept", what)], b"").await;
    let text = "support for Parquet encoded responses is disabled. Enable with -frontend.support-parquet-encoding=true";
    accept("application/vnd.apache.parquet").await.fails(400, text);
    assert_eq!(accept("text/html").await.json()["status"], "success");
}

#[tokio::test]
async fn query_of_several_tenants_labels_each_stream() {
    let server = TestServer::start("querier: {multi_tenant_queries_enabled: true}").await;
    let body = r#"{"streams":[{"stream":{"app":"s"},"values":[["TS","line"]]}]}"#
        .replace("TS", &super::client::now().to_string());
    for tenant in ["t1", "t2"] {
        let headers = [("Content-Type", "application/json"), ("X-Scope-OrgID", tenant)];
        assert_eq!(server.send("POST", "/loki/api/v1/push", &headers, body.as_bytes()).await.status, 204);
    }
    let ask = async |tenants: &'static str| {
        let target = format!("/loki/api/v1/query_range?{}", form(&[("query", r#"{app="s"}"#)]));
        server.send("GET", &target, &[("X-Scope-OrgID", tenants)], b"").await.json()["data"]["result"].clone()
    };
    let tenants = |result: &Value| -> Vec<Value> {
        result.as_array().unwrap().iter().map(|stream| stream["stream"]["__tenant_id__"].clone()).collect()
    };
    assert_eq!(tenants(&ask("t2|t1").await), [json!("t1"), json!("t2")]);
    assert_eq!(tenants(&ask("t1").await), [Value::Null]);
    assert_eq!(ask("t3").await, json!([]));
}

#[tokio::test]
async fn legacy_query_has_text_labels_and_regexp() {
    let server = TestServer::start("").await;
    server.push(&json!({"app": "a"}), &["one", "two"]).await;
    let answer = server.ask("/api/prom/query", &[("query", r#"{app="a"}"#), ("regexp", "^t")]).await.json();
    let stream = &answer["streams"][0];
    assert_eq!(stream["labels"], r#"{app="a", detected_level="unknown", service_name="a"}"#);
    assert_eq!(stream["entries"].as_array().unwrap().len(), 1);
    assert_eq!(stream["entries"][0]["line"], "two");
}

#[tokio::test]
async fn categorized_responses_state_their_encoding_flags() {
    let server = TestServer::start("").await;
    server.push(&json!({"app": "a"}), &["k=v"]).await;
    let target = format!("/loki/api/v1/query_range?{}", form(&[("query", r#"{app="a"} | logfmt"#)]));
    let answer = server.send("GET", &target, &[("X-Loki-Response-Encoding-Flags", "categorize-labels")], b"").await;
    let text = answer.text();
    assert!(text.find("encodingFlags").unwrap() < text.find(r#""result":"#).unwrap(), "{text}");
    let value = &answer.json()["data"]["result"][0]["values"][0];
    assert_eq!(value[2], json!({"structuredMetadata": {"detected_level": "unknown"}, "parsed": {"k": "v"}}));
}

#[tokio::test]
async fn metadata_ranges_cover_whole_minutes() {
    let server = TestServer::start("").await;
    let at: i64 = server.push(&json!({"app": "a"}), &["one"]).await[0].parse().unwrap();
    for path in ["labels", "label/app/values", "series"] {
        for (millis, found) in [(at / 1_000_000, true), (at / 1_000_000 - 60_000, false)] {
            let time = millis.to_string();
            let answer = server.ask(&format!("/loki/api/v1/{path}"), &[("start", &time), ("end", &time)]).await;
            assert_eq!(answer.json()["data"].get(0).is_some(), found, "{path}");
        }
    }
}

#[tokio::test]
async fn tenant_label_lists_a_single_tenant() {
    let server = TestServer::start("querier: {multi_tenant_queries_enabled: true}").await;
    let answer = server.send("GET", "/loki/api/v1/label/__tenant_id__/values", &[("X-Scope-OrgID", "blue")], b"").await;
    assert_eq!(answer.json()["data"], json!(["blue"]));
}

const LINES_TOO_LARGE: &str = "the lines of the query need more than 524288 bytes of memory, half of \
    querier.query_memory_mb; ask for fewer lines, or shorten them with line_format, drop or keep";

#[tokio::test]
async fn log_query_memory_is_limited() {
    let server = TestServer::start("querier: {query_memory_mb: 1}").await;
    server.push(&json!({"app": "a"}), &["1", "2", "3", "4", "5", "6", "7", "8"]).await;
    let range = "/loki/api/v1/query_range";

    for stage in [
        r#"line_format `{{ repeat 100000 "x" }}`"#,
        r#"label_format big=`{{ __line__ }}{{ repeat 100000 "x" }}`"#,
        // Only the response is too large, where each of these bytes takes six.
        r#"line_format `{{ repeat 20000 "\x01" }}`"#,
    ] {
        let query = format!(r#"{{app="a"}} | {stage}"#);
        server.ask(range, &[("query", &query)]).await.fails(400, LINES_TOO_LARGE);

        let page = server.ask(range, &[("query", &query), ("limit", "3")]).await.json();
        assert_eq!(page["data"]["stats"]["summary"]["totalEntriesReturned"], 3, "{stage}");
    }
}

#[tokio::test]
async fn large_lines_are_never_omitted_silently() {
    let server = TestServer::start("querier: {query_memory_mb: 1}").await;
    server.push(&json!({"app": "a"}), &["1", "2", "3", "4", "5", "6", "7", "8"]).await;
    let query = r#"{app="a"} | line_format `{{ __line__ }}{{ repeat 100000 "x" }}`"#;

    server.ask("/loki/api/v1/detected_fields", &[("query", query)]).await.fails(400, LINES_TOO_LARGE);

    let capture = server.ask("/api/v1/capture", &[("query", query)]).await;
    assert_eq!(capture.header("x-tailwater-lines"), Some("8"));

    let target = format!("/loki/api/v1/tail?{}", form(&[("query", query), ("notices", "true")]));
    let mut tail = Tail::open(&server, &target, &[]).await.unwrap();
    let Frame::Text(frame) = tail.next_but_pings().await else { panic!("no frame") };
    assert!(frame["notices"].to_string().contains("querier.query_memory_mb"), "{frame}");
}
