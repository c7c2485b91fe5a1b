//! Tails of several tenants over real sockets.

use serde_json::{Value, json};

use super::client::{Frame, Tail, TestResponse, TestServer, form};

const SEVERAL: &str = "{auth_enabled: true, querier: {multi_tenant_queries_enabled: true}}";

fn target(params: &[(&str, &str)]) -> String {
    format!("/loki/api/v1/tail?{}", form(params))
}

async fn open_as(server: &TestServer, tenants: &str, query: &str) -> Result<Tail, TestResponse> {
    Tail::open(server, &target(&[("query", query)]), &[("X-Scope-OrgID", tenants)]).await
}

/// The next `n` streams.
async fn streams(tail: &mut Tail, n: usize) -> Vec<Value> {
    let mut all = Vec::new();
    while all.len() < n {
        let Frame::Text(frame) = tail.next_but_pings().await else { panic!("after {all:?}") };
        all.extend(frame["streams"].as_array().unwrap().iter().cloned());
    }
    all
}

#[tokio::test]
async fn tail_of_several_tenants_labels_each_line() {
    let server = TestServer::start(SEVERAL).await;
    let app = json!({"app": "a"});
    for tenant in ["red", "blue", "green"] {
        server.push_as(tenant, &app, &[&format!("old of {tenant}")]).await;
    }
    let mut tail = open_as(&server, "red|blue", r#"{app="a"}"#).await.unwrap();
    let old = streams(&mut tail, 2).await;
    for tenant in ["green", "blue", "red"] {
        server.push_as(tenant, &app, &[&format!("new of {tenant}")]).await;
    }
    let new = streams(&mut tail, 2).await;
    for (stream, (age, tenant)) in
        old.iter().chain(&new).zip([("old", "red"), ("old", "blue"), ("new", "blue"), ("new", "red")])
    {
        let labels = json!({"__tenant_id__": tenant, "app": "a", "detected_level": "unknown", "service_name": "a"});
        assert_eq!(stream["stream"], labels);
        assert_eq!(stream["values"][0][1], format!("{age} of {tenant}"));
    }
}

#[tokio::test]
async fn tail_tenant_label_exists_in_every_encoding() {
    let server = TestServer::start(SEVERAL).await;
    let both = ("X-Scope-OrgID", "red|blue");
    let path = target(&[("query", r#"{app="a", __tenant_id__=~"r.*"} | logfmt"#)]);
    let flags = ("X-Loki-Response-Encoding-Flags", "categorize-labels");
    let mut categorised = Tail::open(&server, &path, &[both, flags]).await.unwrap();
    let mut legacy = Tail::open(&server, &path.replace("/loki/api/v1/", "/api/prom/"), &[both]).await.unwrap();
    // A pushed label of that name is renamed.
    let labels = json!({"app": "a", "__tenant_id__": "forged"});
    server.push_as("blue", &labels, &["k=of-blue"]).await;
    server.push_as("red", &labels, &["k=v"]).await;
    let stream = streams(&mut categorised, 1).await.remove(0);
    let named = json!({"__tenant_id__": "red", "app": "a", "original___tenant_id__": "forged", "service_name": "a"});
    assert_eq!(stream["stream"], named);
    let parts = json!({"structuredMetadata": {"detected_level": "unknown"}, "parsed": {"k": "v"}});
    assert_eq!(stream["values"][0][2], parts);
    let stream = streams(&mut legacy, 1).await.remove(0);
    let named = r#"{__tenant_id__="red", app="a", detected_level="unknown", k="v", original___tenant_id__="forged", service_name="a"}"#;
    assert_eq!(stream["labels"], named);
}

#[tokio::test]
async fn tail_of_several_tenants_must_be_enabled() {
    let server = TestServer::start("auth_enabled: true").await;
    for path in ["/loki/api/v1/tail", "/api/prom/tail"] {
        let target = format!("{path}?{}", form(&[("query", r#"{app="a"}"#)]));
        let refused = Tail::open(&server, &target, &[("X-Scope-OrgID", "a|b")]).await.err().expect("a refusal");
        refused.fails(400, "multiple org IDs present");
        assert!(Tail::open(&server, &target, &[("X-Scope-OrgID", "a|a")]).await.is_ok());
    }
    let server = TestServer::start(SEVERAL).await;
    let refused = open_as(&server, "a|b/c", r#"{app="a"}"#).await.err().expect("a refusal");
    refused.fails(400, "tenant ID 'b/c' contains unsupported character '/'");
    let refused = open_as(&server, "a|b", r#"{app="a", __tenant_id__=~"("}"#).await.err().expect("a refusal");
    assert_eq!(refused.status, 400);
    let crowd: Vec<_> = (0..300).map(|i| i.to_string()).collect();
    let mut crowd = open_as(&server, &crowd.join("|"), r#"{app="a"}"#).await.unwrap();
    let reason = "rpc error: code = Code(400) desc = a tail is limited to 256 tenants, but the request names 300";
    assert_eq!(crowd.next().await, Frame::Close(1011, reason.to_owned()));
}

#[tokio::test]
async fn tail_of_several_tenants_respects_each_limit() {
    let settings = "
auth_enabled: true
querier: {multi_tenant_queries_enabled: true}
overrides:
  few: {max_concurrent_tail_requests: 1, discover_log_levels: false}
";
    let server = TestServer::start(settings).await;
    let mut both = open_as(&server, "few|many", r#"{app="a"}"#).await.unwrap();
    server.push_as("few", &json!({"app": "a"}), &["level=warn"]).await;
    server.push_as("many", &json!({"app": "a"}), &["level=warn"]).await;
    let levels: Vec<_> =
        streams(&mut both, 2).await.into_iter().map(|s| s["stream"]["detected_level"].clone()).collect();
    assert_eq!(levels, [Value::Null, json!("warn")]);
    let text = "rpc error: code = Code(400) desc = max concurrent tail requests limit exceeded, count > limit (2 > 1)";
    for tenants in ["few", "few|other"] {
        let mut refused = open_as(&server, tenants, r#"{app="a"}"#).await.unwrap();
        assert_eq!(refused.next().await, Frame::Close(1011, text.to_owned()));
    }
    let mut other = open_as(&server, "many|other", r#"{app="a"}"#).await.unwrap();
    assert_eq!(streams(&mut other, 1).await[0]["stream"]["__tenant_id__"], "many");
}

#[tokio::test]
async fn tail_list_hides_tails_of_other_tenants() {
    let server = TestServer::start(SEVERAL).await;
    let _both = open_as(&server, "red|blue", r#"{app="a"}"#).await.unwrap();
    let _one = open_as(&server, "red", r#"{app="a"}"#).await.unwrap();
    let seen = async |tenants: &str| -> Vec<String> {
        let answer = server.send("GET", "/api/v1/tails", &[("X-Scope-OrgID", tenants)], b"").await.json();
        let tails = answer["tails"].as_array().unwrap().iter();
        let mut tails: Vec<_> = tails.map(|tail| tail["tenant"].as_str().unwrap().to_owned()).collect();
        tails.sort();
        tails
    };
    while seen("red|blue").await.len() < 2 {
        tokio::task::yield_now().await;
    }
    assert_eq!(seen("red|blue").await, ["blue|red", "red"]);
    assert_eq!(seen("green|red|blue").await, ["blue|red", "red"]);
    assert_eq!(seen("red").await, ["red"]);
    assert_eq!(seen("red|green").await, ["red"]);
    assert!(seen("blue").await.is_empty());
}
