//! Pushes with invalid parts: the rest is stored, and the sender learns what is not.

use serde_json::json;
use tailwater_integration::push::otlp_json;
use tailwater_integration::read::metric;
use tailwater_integration::{Server, ServerConfig, now_ns};

use crate::texts;

const JSON: [(&str, &str); 1] = [("Content-Type", "application/json")];

#[tokio::test]
async fn invalid_values_are_reported_and_counted() {
    let config = ServerConfig::new("");
    let server = config.start().await;
    let (client, at) = (server.client(), || now_ns().to_string());
    let push = |labels, values| {
        client.send(
            "POST",
            "/api/prom/push",
            &JSON,
            json!({"streams": [{"stream": labels, "values": values}]}).to_string(),
        )
    };
    let reply = push(json!({"a": "b"}), json!([[at(), "changed", {"号": 7}]])).await;
    let warning = "metadata values stored as their JSON text: 1; metadata names changed to ASCII: 1";
    assert_eq!((reply.status, reply.header("x-tailwater-warning")), (204, warning));
    for (labels, values, cause) in [
        (json!({"a": "b"}), json!([[1, "x"], [at(), "kept"]]), "(entries stored: 1; entries left out: 1)"),
        (json!({"a": "b"}), json!([[at()[..13], "x"]]), "looks like milliseconds"),
        (json!({"a": "b", "k8s.pod": "p"}), json!([[at(), "x"]]), "write k8s_pod"),
    ] {
        let reply = push(labels, values).await;
        assert!(reply.status == 400 && reply.text().contains(cause), "{}", reply.text());
    }
    assert_eq!(metric(&client, "tailwater_push_invalid_values_total").await, Some(3.0));
    assert_eq!(metric(&client, "tailwater_discarded_lines_total").await, Some(3.0));
    server.kill().await;
    let server = config.start().await;
    assert_eq!(texts(&server.client().lines(r#"{a="b"}"#).await), ["changed", "kept"]);
    assert_eq!(texts(&server.client().lines(r#"{a="b"} | u53f7 = 7"#).await), ["changed"]);
}

#[tokio::test]
async fn otlp_partial_success_counts_rejected_records() {
    let server = Server::start().await;
    let client = server.client();
    let push = |times: &[i64]| {
        let records: Vec<_> = times.iter().map(|at| (*at, "line", &[][..])).collect();
        client.send("POST", "/otlp/v1/logs", &JSON, otlp_json(&[("service.name", "s")], &records).to_string())
    };
    let partial = &push(&[1, now_ns(), 2]).await.json()["partialSuccess"];
    assert_eq!(partial["rejectedLogRecords"], "2");
    assert!(partial["errorMessage"].as_str().unwrap().contains("too old"));
    assert_eq!(client.lines(r#"{service_name="s"}"#).await.len(), 1);
    assert_eq!(push(&[]).await.json(), json!({}));
    let refused = push(&[1]).await;
    assert_eq!((refused.status, refused.header("content-type")), (400, "application/json"));
    assert!(refused.text().starts_with(r#"{"code":3,"message":"entry for stream"#), "{}", refused.text());
}
