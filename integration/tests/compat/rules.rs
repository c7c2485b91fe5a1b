//! Rules with their states, a mute and an outbox. These expire, so the server's clock is set back.

use serde_json::Value;
use tailwater_integration::fixtures::scenes::{ALERTMANAGER, ruler_settings};
use tailwater_integration::fixtures::{Machine, settings, stop};
use tailwater_integration::rules::{Sink, items, states, wait_for};
use tailwater_integration::{Batch, Client, eventually, eventually_ok};

use crate::{machine, test_each_release};

async fn assert_groups_and_mute(machine: &Machine, client: &Client) {
    assert_eq!(client.get("/loki/api/v1/rules").await.text(), machine.note("groups"));
    wait_for(client, "Muted", "mutedUntil", machine.notes["states"]["Muted"]["mutedUntil"].as_str().unwrap()).await;
}

/// Checks that a message is about the alert that the release has sent to its other receiver.
fn assert_same_alert(machine: &Machine, rule: &str, message: &Value) {
    for key in ["labels", "startsAt", "fingerprint"] {
        assert_eq!(message[key], machine.notes["messages"][rule][key], "{key} of {rule}");
    }
}

fn statuses(sink: &Sink, rule: &str) -> Vec<Value> {
    sink.alerts(rule).iter().map(|alert| alert["status"].clone()).collect()
}

test_each_release!(alerts_continue_without_a_second_message_and_a_mute_holds);
async fn alerts_continue_without_a_second_message_and_a_mute_holds(release: &str) {
    let machine = machine(release, "rules");
    let told = Sink::start().await;
    let away = Sink::start().await;
    let Some(server) = machine.start_back_then(&ruler_settings(&told, &away)).await else { return };
    let client = server.client();

    client.push_ok(&Batch::new().line(r#"{app="shop"}"#, machine.packed_at(), "panic: upgraded")).await;
    assert_groups_and_mute(&machine, &client).await;

    // This one fires a turn after the muted one.
    told.wait_for("Upgraded", "firing").await;
    wait_for(&client, "Muted", "state", "firing").await;
    assert!(told.alerts("Muted").is_empty());

    for (rule, state) in [("Firing", "firing"), ("Pending", "pending"), ("Panic", "firing")] {
        let found = wait_for(&client, rule, "state", state).await;
        let start = machine.notes["states"][rule]["alerts"][0]["activeAt"].as_str().unwrap();
        assert_eq!(found["alerts"][0]["activeAt"], start, "{rule}");
    }
    eventually_ok("the lines before and after the upgrade to count once", async || {
        let alert = &states(&client).await["Panic"]["alerts"][0];
        if alert["annotations"]["summary"] == "2: panic: upgraded" { Ok(()) } else { Err(alert.to_string()) }
    })
    .await;

    assert_eq!(client.send("DELETE", "/loki/api/v1/rules/tests/kept", &[], "").await.status, 202);
    for rule in ["Firing", "Panic"] {
        assert_same_alert(&machine, rule, &told.wait_for(rule, "resolved").await);
        assert_eq!(statuses(&told, rule), ["resolved"], "{rule}");

        away.wait_for(rule, "resolved").await;
        assert_eq!(statuses(&away, rule), ["firing", "resolved"], "{rule}");
    }
    assert!(told.alerts("Queued").is_empty());
}

test_each_release!(outbox_is_delivered_to_every_kind_of_destination);
async fn outbox_is_delivered_to_every_kind_of_destination(release: &str) {
    let machine = machine(release, "rules");
    let told = Sink::start().await;
    let away = Sink::start_on(ALERTMANAGER).await;
    let Some(server) = machine.start_back_then(&ruler_settings(&told, &away)).await else { return };

    let firing = away.wait_for("Firing", "firing").await;
    assert_same_alert(&machine, "Firing", &firing);
    assert_eq!(firing["annotations"]["summary"], "1 failed");
    assert_eq!(items(&firing["lines"]), ["panic: payment failed"]);

    // The group of the following rules is deleted, so no evaluation can repeat their messages.
    assert_same_alert(&machine, "Queued", &away.wait_for("Queued", "resolved").await);
    eventually("the alert at the Alertmanager", async || {
        away.bodies("/api/v2/alerts").iter().flat_map(items).any(|alert| alert["labels"]["alertname"] == "Queued")
    })
    .await;
    eventually("the samples", async || away.raw_bodies("/write").iter().any(|body| has_queued_samples(body))).await;

    stop(server).await;
    assert_eq!(statuses(&away, "Queued"), ["firing", "resolved"]);
}

#[expect(clippy::disallowed_methods, reason = "the server under test has written the body")]
fn has_queued_samples(body: &[u8]) -> bool {
    let request = snap::raw::Decoder::new().decompress_vec(body).unwrap();
    String::from_utf8_lossy(&request).contains("queued:failures")
}

test_each_release!(backup_restores_rules_and_mutes);
async fn backup_restores_rules_and_mutes(release: &str) {
    let machine = machine(release, "rules");
    machine.remove("data");
    machine.run("storage restore backup").await;

    let Some(server) = machine.start_back_then(&settings()).await else { return };
    assert_groups_and_mute(&machine, &server.client()).await;
    wait_for(&server.client(), "Firing", "state", "firing").await;
}
