//! JSON lines, Elasticsearch's bulk, and the rules that drop lines.

use serde_json::{Value, json};
use tailwater_integration::collector::{Project, entries, texts};
use tailwater_integration::read::metric;
use tailwater_integration::{Batch, Client, ServerConfig, now_ns};

const SHOP: &str = r#"{service_name="shop"}"#;

async fn bulk_statuses(client: &Client, documents: &[Value]) -> Vec<Value> {
    let lines: Vec<_> = documents.iter().map(|document| format!("{{\"create\":{{}}}}\n{document}\n")).collect();
    let reply = client.send("PUT", "/insert/elasticsearch/shop/_bulk?_stream_fields=pod", &[], lines.concat()).await;
    assert_eq!(reply.header("x-elastic-product"), "Elasticsearch");

    if reply.status != 200 {
        assert!(!reply.text().starts_with('{'), "rsyslog would not repeat it");
        return vec![json!(reply.status)];
    }

    let answer = reply.json();
    let items = answer["items"].as_array().unwrap();
    assert_eq!(answer["errors"], items.iter().any(|item| item["create"]["error"].is_object()));
    items.iter().map(|item| item["create"]["status"].clone()).collect()
}

#[tokio::test]
async fn equal_lines_are_all_kept_and_bad_ones_are_named() {
    let server = ServerConfig::new("").start().await;
    let client = server.client();
    let line = format!(r#"{{ "app":"shop", "ts":{} }}"#, now_ns() / 1_000_000_000 - 60);

    assert_eq!(client.send("POST", "/insert/jsonline", &[], format!("\u{feff}{line}\r\n\r\n{line}")).await.status, 200);
    assert_eq!(client.send("POST", "/insert/jsonline?debug=1", &[], line.clone()).await.status, 400);
    let reply = client.send("POST", "/insert/jsonline", &[], format!("{line}\ntext\n")).await;
    assert!(reply.status == 400 && reply.text().contains("line 2: it is no JSON object"), "{}", reply.text());
    assert_eq!(texts(&entries(&client, SHOP).await), [&line; 3]);
}

#[tokio::test]
async fn file_beyond_the_burst_waits_for_the_rate() {
    let limits = "limits_config: {per_stream_rate_limit: 10KB, per_stream_rate_limit_burst: 4KB}";
    let server = ServerConfig::new(limits).start().await;

    let reply = server.client().send("POST", "/insert/jsonline", &[], "{\"app\":\"shop\"}\n".repeat(900)).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    assert_eq!(entries(&server.client(), SHOP).await.len(), 900);

    let server = ServerConfig::new(limits).start().await;
    assert_eq!(bulk_statuses(&server.client(), &vec![json!({"app": "shop"}); 500]).await, [201; 500]);
}

#[tokio::test]
async fn each_item_of_a_bulk_has_its_own_verdict() {
    let server = ServerConfig::new("limits_config: {max_line_size: 100, max_global_streams_per_user: 1}").start().await;
    let client = server.client();
    let behind = now_ns() / 1_000_000_000 - 5 * 3600;
    let documents = [
        json!({"n": 1}),
        json!({"long": "x".repeat(100)}),
        json!({"pod": "b"}),
        json!([]),
        json!({"ts": behind}),
        json!({"n": 2}),
    ];

    assert_eq!(bulk_statuses(&client, &documents).await, [201, 400, 429, 400, 400, 201]);
    assert_eq!(bulk_statuses(&client, &[json!({"pod": "b"}), json!({"pod": "c"})]).await, [429]);
    assert_eq!(texts(&entries(&client, SHOP).await), [r#"{"n":1}"#, r#"{"n":2}"#]);
    assert!(client.get("/insert/elasticsearch/").await.json()["version"]["number"].is_string());

    let with_new_stream = "{\"app\":\"shop\"}\n{\"app\":\"mail\"}";
    assert_eq!(client.send("POST", "/insert/jsonline", &[], with_new_stream).await.status, 400);
}

#[tokio::test]
async fn dropped_lines_are_acknowledged_counted_and_warned_of() {
    let rules = json!([{"name": "quick", "query": format!("{SHOP} | json | ms < 10")}]);
    let server = ServerConfig::new(&format!("limits_config: {{drop: {rules}}}")).start().await;
    let client = server.client();
    let kept = [r#"{"ms":50}"#, r#"{"ms":"unknown"}"#, "no JSON"];
    for line in kept {
        client.push_ok(&Batch::one(r#"{app="shop"}"#, r#"{"ms":1}"#).line(r#"{app="shop"}"#, now_ns(), line)).await;
    }
    assert_eq!(bulk_statuses(&client, &[json!({"ms": 2})]).await, [201]);

    assert_eq!(texts(&entries(&client, SHOP).await), kept);
    assert_eq!(metric(&client, "tailwater_tenant_dropped_lines_total").await, Some(4.0));
    assert_eq!(client.get("/usage").await.json()["tenants"][0]["dropped_lines"], 4);
    for (query, warns) in [(SHOP, true), (r#"{service_name="mail"}"#, false)] {
        let process = Project::new().run(&["expect", "--addr", &server.url(), "--none", "--within=1s", query], 0).await;
        assert_eq!(process.stderr().contains(r#"limits_config.drop: "quick""#), warns, "{}", process.stderr());
    }
}
