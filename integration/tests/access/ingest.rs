//! What changes a push before it is stored: `set_labels` of a role, and redaction on ingest.

use serde_json::json;
use tailwater_integration::push::{otlp_json, otlp_protobuf};
use tailwater_integration::{Batch, Server, ServerConfig, now_ns};

use crate::support::{ALL, JSON, Setup, admin, flush, holder, run, stdout, texts};

#[tokio::test]
async fn set_labels_replaces_what_was_sent() {
    let setup = Setup::new().role("checkout", json!({"rights": ["push"], "set_labels": {"team": "checkout"}}));
    let server = setup.start().await;
    let client = holder(&server, "checkout");
    let batch = |line| Batch::one(r#"{app="a", team="shop"}"#, line).line(r#"{app="b"}"#, now_ns(), line);
    let resource = [("service.name", "a"), ("team", "shop")];
    let protobuf = &[("Content-Type", "application/x-protobuf")][..];
    for (path, headers, body) in [
        ("/loki/api/v1/push", protobuf, batch("protobuf").snappy()),
        ("/loki/api/v1/push", JSON, batch("JSON").json().to_string().into_bytes()),
        ("/api/prom/push", JSON, batch("legacy").legacy_json().to_string().into_bytes()),
        ("/otlp/v1/logs", protobuf, otlp_protobuf(&resource, &[(now_ns(), "OTLP", &[])])),
        ("/otlp/v1/logs", JSON, otlp_json(&resource, &[(now_ns(), "OTLP JSON", &[])]).to_string().into_bytes()),
    ] {
        let reply = client.send("POST", path, headers, body).await;
        assert!(reply.status < 300, "{path}: {}", reply.text());
    }
    let config = server.home().clone();
    let check = async |server: Server| {
        let reader = holder(&server, "read");
        assert_eq!(texts(&reader, r#"{team="checkout"}"#).await.len(), 8);
        assert_eq!(texts(&reader, r#"{service_name=~".+", team!="checkout"}"#).await, [""; 0]);
        server.kill().await;
    };
    check(server).await;
    // The write-ahead log has the new labels too.
    check(config.start().await).await;
}

#[tokio::test]
async fn ingest_redaction_precedes_truncation_and_storage() {
    const CARD: &str = "4539148803436467";
    let limited =
        || Setup::new().set("limits_config", "max_line_size: 100").set("limits_config", "max_line_size_truncate: true");
    let setup = limited().set("limits_config", "redact: [all]").set("limits_config", "redact_keep_labels: [instance]");
    let setup = setup.set("overrides", "mail: {redact: [email]}");
    let server = setup.start().await;
    let (at, padding) = (now_ns(), "x".repeat(91));
    let stream = |user| format!(r#"{{app="a", instance="192.0.2.1", user="{user}@example.com"}}"#);
    // The limit cuts the card in half.
    let batch = Batch::new().line(&stream("ann"), at, &format!("{padding} {CARD}"));
    let batch = batch.with_metadata(&stream("bob"), at + 1, "of cy@example.com", &[("card", CARD)]);
    for tenant in ["shop", "mail"] {
        admin(&server, tenant).push_ok(&batch).await;
    }
    let otlp = otlp_json(&[("service.name", "dee@example.com")], &[(at + 2, CARD, &[("card", CARD)])]);
    assert_eq!(admin(&server, "shop").send("POST", "/otlp/v1/logs", JSON, otlp.to_string()).await.status, 200);
    let of_mail = texts(&admin(&server, "mail"), ALL).await;
    assert!(of_mail[0].contains("x 4539") && of_mail[1] == "of [REDACTED:email]", "{of_mail:?}");
    let metrics = holder(&server, "admin").get("/metrics").await.text();
    let counted = ["tailwater_redactions_total{", r#"tenant="shop""#, r#"pattern="credit_card""#];
    assert!(metrics.lines().any(|line| counted.iter().all(|part| line.contains(part))), "{metrics}");

    let check = |place: &str, stored: &str| {
        let kept =
            ["x [REDACT", "of [REDACTED:email]", "[REDACTED:cc]", "192.0.2.1"].iter().all(|text| stored.contains(text));
        assert!(
            kept && !stored.contains("x 4") && !stored.contains(CARD) && !stored.contains("example"),
            "{place}: {stored}"
        );
    };
    let everything = r#"{service_name=~".+"}"#;
    check("memory", &format!("{:?}", admin(&server, "shop").lines(everything).await));
    let series = admin(&server, "shop").get_with("/loki/api/v1/series", &[("match[]", ALL)]).await.json();
    assert_eq!(series["data"].as_array().unwrap().len(), 1, "{series}");
    let first = server.home().clone();
    server.kill().await;

    let plain = limited();
    let server = ServerConfig::new(&plain.yaml()).data_dir(first.data()).start().await;
    check("write-ahead log", &format!("{:?}", admin(&server, "shop").lines(everything).await));
    flush(&server).await;
    let data = first.data().to_str().unwrap();
    let cat = ["storage", "cat", "--data-dir", data, "-o", "jsonl", "--include-common-labels", "shop", everything];
    check("blocks", &stdout(&run(&cat, &[]).await));
}

#[tokio::test]
async fn ingest_redaction_knows_names_of_fields() {
    let setup = Setup::new().set("limits_config", "redact: [secret]");
    let setup = setup.set("limits_config", "redact_keep_labels: [page_token]");
    let server = setup.start().await;
    let client = admin(&server, "shop");

    let metadata = [("password", "hunter2"), ("page_token", "7")];
    let batch = Batch::new().with_metadata(r#"{app="a", api_key="hunter2"}"#, now_ns(), "Loki", &metadata);
    client.push_ok(&batch).await;
    let resource = [("service.name", "b"), ("cloud.access-key", "hunter2")];
    let otlp = otlp_json(&resource, &[(now_ns(), "OTLP", &[("db.password", "hunter2")])]);
    assert_eq!(client.send("POST", "/otlp/v1/logs", JSON, otlp.to_string()).await.status, 200);

    let of_loki = r#"{api_key="[REDACTED:secret]"} | password="[REDACTED:secret]" | page_token="7""#;
    assert_eq!(texts(&client, of_loki).await, ["Loki"]);
    let of_otlp = r#"{service_name="b"} | db_password="[REDACTED:secret]" | cloud_access_key="[REDACTED:secret]""#;
    assert_eq!(texts(&client, of_otlp).await, ["OTLP"]);
}

#[tokio::test]
async fn ingest_redaction_widens_no_role() {
    let role = json!({"rights": ["read"], "select": [r#"{app="a", secret!="yes"}"#], "lines": r#"| token != "root""#});
    let server = Setup::new().set("limits_config", "redact: [secret]").role("guest", role).start().await;

    let batch = Batch::new().line(r#"{app="a"}"#, now_ns(), "open");
    let batch = batch.line(r#"{app="a", secret="yes"}"#, now_ns(), "hidden by its label");
    let batch = batch.with_metadata(r#"{app="a"}"#, now_ns(), "hidden by its metadata", &[("token", "root")]);
    admin(&server, "shop").push_ok(&batch).await;

    assert_eq!(texts(&admin(&server, "shop"), ALL).await.len(), 3);
    assert_eq!(texts(&holder(&server, "guest"), ALL).await, ["open"]);
    assert!(server.log().contains("guest: select: redact replaces every value of the label secret"));
}
