//! Rules in a cluster under load whose members die, pause and lose their store.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use tailwater_integration::cluster::Cluster;
use tailwater_integration::cluster_load::{ClusterLoad, ClusterLoadOptions};
use tailwater_integration::prometheus::Engine;
use tailwater_integration::push::rfc3339;
use tailwater_integration::read::metric;
use tailwater_integration::rules::{STATUS_PATH, Sink, post_group, states, wait_for};
use tailwater_integration::{Batch, Client, eventually, now_ns};

use crate::{S3_SERVER, finish, flush, shared};

/// Groups, each with an alert for its own incident. Both queriers own some, nearly always.
const GROUPS: usize = 8;

/// Time after which a member has saved that its notifications are delivered, also after a failure.
const SAVE_TIME: Duration = Duration::from_secs(20);

fn incidents(number: usize) -> String {
    format!(r#"sum by (incident) (count_over_time({{app="planted", group="{number}"}}[1h]))"#)
}

async fn plant(client: &Client, incident: &str) {
    let stream = |number| format!(r#"{{app="planted", group="{number}", incident="{incident}"}}"#);
    let batch = (0..GROUPS).fold(Batch::new(), |batch, number| batch.line(&stream(number), now_ns(), "failed"));
    client.push_ok(&batch).await;
}

async fn wait_for_incident(sink: &Sink, incident: &str) {
    let has_it =
        |number| sink.alerts(&format!("Incident{number}")).iter().any(|alert| alert["labels"]["incident"] == incident);
    eventually(&format!("the alerts of the incident {incident}"), async || (0..GROUPS).all(has_it)).await;
}

/// Waits until each group runs on one of these members only, and has had further healthy turns. A
/// member that was paused shows its old states at first, and a group that moves reads the store.
async fn wait_for_owners(cluster: &Cluster, members: &[&str]) {
    let client = cluster.tenant("i0", "a");
    let mut settled_turn = None;

    eventually(&format!("healthy rules on {members:?}"), async || {
        let mut running = 0.0;
        for member in members {
            running += metric(&cluster.tenant(member, "a"), "tailwater_ruler_groups").await.unwrap_or_default();
        }

        let states = states(&client).await;
        let owners: BTreeSet<&str> = states.values().filter_map(|rule| rule["member"].as_str()).collect();
        if running as usize != GROUPS
            || !owners.iter().eq(members)
            || states.values().any(|rule| rule["health"] != "ok")
        {
            settled_turn = None;
            return false;
        }

        let settled_turn = settled_turn.get_or_insert_with(|| rfc3339(now_ns() + 2_000_000_000));
        states.values().all(|rule| rule["lastEvaluation"].as_str() > Some(settled_turn.as_str()))
    })
    .await;
}

/// Waits until all recorded series have reached the present.
async fn wait_for_samples(prometheus: &Engine) {
    let now = now_ns() as f64 / 1e9;
    for number in 0..GROUPS {
        let name = format!("planted{number}");
        let has_new = async || prometheus.samples(&name).await.last().is_some_and(|(time, _)| *time > now);
        eventually("the last samples", has_new).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn incidents_fire_once_through_kills_pauses_and_an_outage() {
    let Some(prometheus) = Engine::prometheus("incidents_fire_once_through_kills_pauses_and_an_outage").await else {
        return;
    };
    let sink = Sink::start().await;
    let receivers = json!([{"name": "hook", "webhook_url": sink.url("/hook"), "group_wait": "10ms"}]);
    let writer = json!({"url": prometheus.url() + "/api/v1/write", "queue_config": {"batch_send_deadline": "1s"}});
    let settings = tailwater_integration::cluster::Settings::new()
        .set("ruler", &format!("receivers: {receivers}"))
        .set("ruler", &format!("remote_write: {}", json!({"enabled": true, "clients": {"main": writer}})));
    let mut cluster = Cluster::start(S3_SERVER, settings, 2, 2).await;

    let ledger = shared(1);
    let nodes = vec!["i0".to_owned(), "i1".to_owned()];
    let options = ClusterLoadOptions { pushers: 1, nodes, pause: Duration::from_millis(200), ..Default::default() };
    let pushers = ClusterLoad::start(cluster.directory(), &ledger, &options, 1);

    // An ingester owns no group here, so it shows that any member answers for all.
    let client = cluster.tenant("i0", "a");
    for number in 0..GROUPS {
        let rules = json!([
            {"alert": format!("Incident{number}"), "expr": incidents(number) + " > 0"},
            {"alert": format!("Waits{number}"), "expr": incidents(number) + " > 0", "for": "1h"},
            {"record": format!("planted{number}"), "expr": format!("sum({}) or vector(0)", incidents(number))},
        ]);
        post_group(&client, &json!({"name": format!("g{number}"), "interval": "2s", "rules": rules})).await;
    }
    wait_for_owners(&cluster, &["q0", "q1"]).await;

    // Only i1 has these lines, so they are missing while it is dead.
    plant(&cluster.tenant("i1", "a"), "first").await;
    wait_for_incident(&sink, "first").await;
    let active_at = wait_for(&client, "Waits0", "state", "pending").await["alerts"][0]["activeAt"].clone();
    cluster.kill("i1").await;
    wait_for(&client, "Incident0", "incomplete", true).await;
    plant(&client, "without-ingester").await;
    wait_for_incident(&sink, "without-ingester").await;
    cluster.run("i1").await;
    wait_for_owners(&cluster, &["q0", "q1"]).await;
    flush(&client).await;

    cluster.pause("q1").await;
    plant(&client, "during-pause").await;
    wait_for_incident(&sink, "during-pause").await;
    wait_for_owners(&cluster, &["q0"]).await;
    wait_for_samples(&prometheus).await;
    cluster.resume("q1").await;
    wait_for_owners(&cluster, &["q0", "q1"]).await;

    cluster.store().set_fault("down").await;
    plant(&client, "without-store").await;
    wait_for_incident(&sink, "without-store").await;
    cluster.store().set_fault("ok").await;

    // A crash before the state is saved may repeat a notification.
    tokio::time::sleep(SAVE_TIME).await;
    wait_for_owners(&cluster, &["q0", "q1"]).await;
    cluster.kill("q0").await;
    plant(&client, "without-owner").await;
    wait_for_incident(&sink, "without-owner").await;
    wait_for_owners(&cluster, &["q1"]).await;

    wait_for_samples(&prometheus).await;
    for number in 0..GROUPS {
        // Each message has all firing alerts of its rule, and must be caused by a new one.
        let rule = format!("Incident{number}");
        let messages: Vec<_> =
            sink.bodies("/hook").into_iter().filter(|body| body["commonLabels"]["alertname"] == rule).collect();
        assert_eq!(messages.len(), 5, "{}", json!(messages));

        let alerts = sink.alerts(&rule);
        let starts: BTreeSet<String> =
            alerts.iter().map(|alert| format!("{} {}", alert["labels"], alert["startsAt"])).collect();
        assert!(starts.len() == 5 && alerts.iter().all(|alert| alert["status"] == "firing"), "{alerts:#?}");

        let samples = prometheus.samples(&format!("planted{number}")).await;
        assert!(
            samples.array_windows().all(|[(a, before), (b, after)]| b - a == 2.0 && before <= after),
            "{samples:?}"
        );
    }
    assert_eq!(states(&client).await["Waits0"]["alerts"][1]["activeAt"], active_at);

    let report = pushers.stop().await;
    finish(&mut cluster, &ledger, &report).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undelivered_notification_moves_with_its_group() {
    let sink = Sink::start().await;
    sink.set_down(true);
    let receivers = json!([{"name": "hook", "webhook_url": sink.url("/hook"), "group_wait": "10ms"}]);
    let settings = tailwater_integration::cluster::Settings::new().set("ruler", &format!("receivers: {receivers}"));
    let mut cluster = Cluster::start(S3_SERVER, settings, 1, 2).await;
    let client = cluster.tenant("i0", "a");
    let group = |expr: &str| json!({"name": "g", "interval": "1s", "rules": [{"alert": "Moves", "expr": expr}]});

    post_group(&client, &group("vector(1)")).await;
    let owner = wait_for(&client, "Moves", "state", "firing").await["member"].as_str().unwrap().to_owned();
    eventually("the failure on the owner", async || {
        client.get(STATUS_PATH).await.json()["data"]["problems"].to_string().contains(&format!("on {owner}: receiver"))
    })
    .await;
    cluster.terminate(&owner).await;

    sink.set_down(false);
    sink.wait_for("Moves", "firing").await;
    post_group(&client, &group("vector(1) > 1")).await;
    sink.wait_for("Moves", "resolved").await;

    cluster.run(&owner).await;
    wait_for(&client, "Moves", "member", owner.as_str()).await;
    wait_for(&client, "Moves", "health", "ok").await;
    assert_eq!(
        Vec::from_iter(sink.alerts("Moves").iter().map(|alert| alert["status"].clone())),
        ["firing", "resolved"]
    );
}
