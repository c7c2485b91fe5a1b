//! A server with rules in every state, a mute, and messages that wait in its outbox.

use std::path::Path;

use serde_json::{Value, json};
use tailwater_integration::fixtures::scenes::{ALERTMANAGER, ruler_settings};
use tailwater_integration::fixtures::{Machine, stop};
use tailwater_integration::rules::{Sink, post_group, states, wait_for};
use tailwater_integration::{Batch, eventually};

const FAILURES: &str = r#"sum by (app) (count_over_time({app="shop"} |= "failed" [6h]))"#;
const UPGRADES: &str = r#"sum(count_over_time({app="shop"} |= "upgraded" [6h]))"#;

fn kept_group() -> Value {
    json!({"name": "kept", "interval": "1s", "query_offset": "0s", "labels": {"team": "shop"}, "rules": [
        {"alert": "Firing", "expr": FAILURES, "annotations": {"summary": "{{ $value }} failed"}},
        {"alert": "Pending", "expr": FAILURES, "for": "5h"},
        {"alert": "Panic", "expr": r#"{app="shop"} |= "panic""#, "keep_firing_for": "6h",
         "annotations": {"summary": "{{ $value }}: {{ $labels.__line__ }}"}},
        {"alert": "Muted", "expr": UPGRADES},
        {"alert": "Upgraded", "expr": UPGRADES, "for": "1s"},
    ]})
}

/// A group that is deleted, so that only the outbox knows its messages.
fn deleted_group() -> Value {
    json!({"name": "deleted", "interval": "1s", "rules": [
        {"record": "queued:failures", "expr": FAILURES},
        {"alert": "Queued", "expr": FAILURES, "for": "2s"},
    ]})
}

pub(crate) async fn write_rules(fixture: &Path) {
    let told = Sink::start().await;
    let away = Sink::start_on(ALERTMANAGER).await;
    away.set_down(true);

    let mut machine = Machine::default();
    let server = machine.start(&ruler_settings(&told, &away)).await;
    let client = server.client();
    post_group(&client, &kept_group()).await;
    post_group(&client, &deleted_group()).await;
    wait_for(&client, "Panic", "health", "ok").await;
    machine.run(&format!("rules mute Muted --for 2h --addr {}", server.url())).await;

    client.push_ok(&Batch::one(r#"{app="shop"}"#, "panic: payment failed")).await;
    for rule in ["Firing", "Panic", "Queued"] {
        machine.notes["messages"][rule] = told.wait_for(rule, "firing").await;
    }

    assert_eq!(client.send("DELETE", "/loki/api/v1/rules/tests/deleted", &[], "").await.status, 202);
    told.wait_for("Queued", "resolved").await;
    eventually("all queues to be saved", async || machine.files("data/outbox", ".json").len() == 3).await;

    machine.notes["states"] = json!(states(&client).await);
    machine.notes["groups"] = json!(client.get("/loki/api/v1/rules").await.text());
    machine.run(&format!("storage backup backup --addr {}", server.url())).await;
    stop(server).await;
    machine.pack(fixture);
}
