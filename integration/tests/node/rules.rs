//! Alerting and recording rules on one server, from the push to the receiver.

use serde_json::{Value, json};
use tailwater_integration::prometheus::Engine;
use tailwater_integration::read::metric;
use tailwater_integration::rules::{STATUS_PATH, Sink, items, post_group, states, wait_for};
use tailwater_integration::{Batch, Client, Server, ServerConfig, eventually, now_ns};

const SHOP: &str = r#"{app="shop", pod="a"}"#;
const ERRORS: &str = r#"sum by (pod) (count_over_time({app="shop"} |= "failed" [30m]))"#;
const SECOND: i64 = 1_000_000_000;

fn config(sink: &Sink, mut ruler: Value) -> ServerConfig {
    ruler["receivers"] = json!([
        {"name": "hook", "webhook_url": sink.url("/hook"), "group_wait": "10ms"},
        {"name": "chat", "slack_url": sink.url("/slack"), "group_wait": "10ms", "match": {"team": "pay"}},
    ]);
    ruler["resend_delay"] = json!("1s");
    ServerConfig::new(&format!("ruler: {ruler}"))
}

fn group(name: &str, rule: &Value) -> Value {
    json!({"name": name, "interval": "1s", "rules": [rule]})
}

async fn push(client: &Client, lines: &[&str]) {
    client.push_ok(&lines.iter().fold(Batch::new(), |batch, line| batch.line(SHOP, now_ns(), line))).await;
}

/// Waits until a rule has had some further complete turns.
async fn wait_for_turns(client: &Client, rule: &str) {
    let mut turns = std::collections::BTreeSet::new();
    eventually("four turns", async || {
        turns.insert(wait_for(client, rule, "health", "ok").await["lastEvaluation"].to_string());
        turns.len() >= 4
    })
    .await;
}

#[tokio::test]
async fn rising_rule_fires_out_of_turn_with_its_lines() {
    let sink = Sink::start().await;
    let server = config(&sink, json!({})).start().await;
    let client = server.client();
    let annotations = json!({"summary": "{{ $value }}: {{ $labels.__line__ }}", "link": "{{ $labels.__link__ }}"});
    let expr = ERRORS.replace("30m", "20d") + " > 2";
    let rule = json!({"alert": "Payments", "expr": expr, "labels": {"team": "pay"}, "annotations": annotations});
    // No turn comes during the test.
    post_group(&client, &json!({"name": "g", "interval": "10d", "rules": [rule]})).await;

    let line = "payment failed <!channel> {{ .Value }}";
    eventually("the alert", async || {
        push(&client, &[line, "fine"]).await;
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        !sink.alerts("Payments").is_empty()
    })
    .await;

    let alert = sink.wait_for("Payments", "firing").await;
    assert_eq!(alert["labels"], json!({"alertname": "Payments", "pod": "a", "team": "pay"}));
    assert!(alert["annotations"]["summary"].as_str().unwrap().ends_with(line), "{alert}");
    assert!(alert["annotations"]["link"].as_str().unwrap().starts_with(&format!("{}/ui/?q=", server.url())), "{alert}");

    eventually("the message to Slack", async || !sink.bodies("/slack").is_empty()).await;
    let text = sink.bodies("/slack")[0]["text"].to_string();
    assert!(text.contains("payment failed &lt;!channel&gt;"), "{text}");

    assert_eq!(client.get(STATUS_PATH).await.json()["data"]["receiverLabels"], json!({"chat": {"team": "pay"}}));

    let status = wait_for(&client, "Payments", "state", "firing").await;
    let lines = client.lines(status["alerts"][0]["linesQuery"].as_str().unwrap()).await;
    assert!(lines.len() > 2 && lines.iter().all(|found| found.line == line), "{lines:?}");
}

#[tokio::test]
async fn state_and_mutes_outlast_restarts() {
    let sink = Sink::start().await;
    let config = config(&sink, json!({}));
    let server = config.start().await;
    let client = server.client();
    let expr = format!("{ERRORS} > 0");
    post_group(&client, &group("fires", &json!({"alert": "Fires", "expr": expr}))).await;
    post_group(&client, &group("waits", &json!({"alert": "Waits", "expr": expr, "for": "1h"}))).await;
    post_group(&client, &group("muted", &json!({"alert": "Muted", "expr": expr}))).await;
    assert_eq!(client.send("POST", "/api/v1/rules/mute?name=Muted&for=2h", &[], "").await.status, 200);

    push(&client, &["failed"]).await;
    sink.wait_for("Fires", "firing").await;
    wait_for_turns(&client, "Waits").await;
    let before = states(&client).await;
    server.terminate().await;

    let server = config.start().await;
    let client = server.client();
    for rule in ["Fires", "Waits", "Muted"] {
        wait_for_turns(&client, rule).await;
        let after = states(&client).await;
        for key in ["state", "activeAt", "firedAt"] {
            assert_eq!(after[rule]["alerts"][0][key], before[rule]["alerts"][0][key], "{key} of {rule}");
        }
    }
    assert_eq!([sink.alerts("Fires").len(), sink.alerts("Waits").len(), sink.alerts("Muted").len()], [1, 0, 0]);

    assert_eq!(client.send("DELETE", "/api/v1/rules/mute?name=Muted", &[], "").await.status, 200);
    sink.wait_for("Muted", "firing").await;
    assert_eq!(client.send("DELETE", "/loki/api/v1/rules/tests/fires", &[], "").await.status, 202);
    sink.wait_for("Fires", "resolved").await;
}

#[tokio::test]
async fn resolution_during_a_mute_comes_after_it_despite_a_restart() {
    let sink = Sink::start().await;
    let config = config(&sink, json!({}));
    let server = config.start().await;
    post_group(&server.client(), &group("g", &json!({"alert": "Ends", "expr": "vector(1)"}))).await;
    sink.wait_for("Ends", "firing").await;
    assert_eq!(server.client().send("POST", "/api/v1/rules/mute?name=Ends&for=2h", &[], "").await.status, 200);
    server.terminate().await;

    let server = config.start().await;
    let client = server.client();
    post_group(&client, &group("g", &json!({"alert": "Ends", "expr": "vector(1) > 1"}))).await;
    wait_for(&client, "Ends", "state", "inactive").await;
    wait_for_turns(&client, "Ends").await;
    assert_eq!(sink.alerts("Ends").len(), 1);

    assert_eq!(client.send("DELETE", "/api/v1/rules/mute?name=Ends", &[], "").await.status, 200);
    sink.wait_for("Ends", "resolved").await;
}

#[tokio::test]
async fn new_receiver_learns_of_firing_alerts() {
    let sink = Sink::start().await;
    let without_receivers = ServerConfig::new("ruler: {resend_delay: 1s}");
    let server = without_receivers.start().await;
    post_group(&server.client(), &group("g", &json!({"alert": "Always", "expr": "vector(1)"}))).await;
    wait_for_turns(&server.client(), "Always").await;
    server.terminate().await;

    let yaml = format!("ruler: {}", json!({"receivers": [{"name": "hook", "webhook_url": sink.url("/hook")}]}));
    let _server = ServerConfig::new(&yaml).data_dir(without_receivers.data()).start().await;
    sink.wait_for("Always", "firing").await;
}

#[tokio::test]
async fn unsent_notification_outlasts_a_restart() {
    let sink = Sink::start().await;
    sink.set_down(true);
    let config = config(&sink, json!({}));
    let server = config.start().await;
    post_group(&server.client(), &group("g", &json!({"alert": "Always", "expr": "vector(1)"}))).await;
    wait_for_turns(&server.client(), "Always").await;
    server.terminate().await;

    sink.set_down(false);
    let _server = config.start().await;
    sink.wait_for("Always", "firing").await;
}

#[tokio::test]
async fn line_alert_misses_nothing_while_its_rule_is_off() {
    let sink = Sink::start().await;
    let with_rules = config(&sink, json!({}));
    let server = with_rules.start().await;
    let client = server.client();
    push(&client, &["panic before the rule"]).await;
    let annotations = json!({"lines": "{{ $value }}: {{ $labels.__lines__ }}"});
    let rule = json!({"alert": "Panic", "expr": r#"{app="shop"} |= "panic""#, "keep_firing_for": "2s", "annotations": annotations});
    post_group(&client, &group("g", &rule)).await;
    wait_for(&client, "Panic", "health", "ok").await;
    server.terminate().await;

    let server = config(&sink, json!({"disabled_tenants": "fake"})).data_dir(with_rules.data()).start().await;
    let client = server.client();
    client.push_ok(&Batch::new().line(SHOP, now_ns() - 1800 * SECOND, "panic with an old time")).await;
    let old = Batch::new().line(r#"{app="shop", pod="old"}"#, now_ns() - 5 * SECOND, "panic in a backfill");
    assert_eq!(client.header("X-Tailwater-Backfill", "true").push(&old).await.status, 204);
    server.terminate().await;

    let _server = with_rules.start().await;
    let alert = sink.wait_for("Panic", "firing").await;
    assert_eq!(alert["labels"]["pod"], "a");
    assert_eq!(alert["annotations"]["lines"], "1: panic with an old time");
    sink.wait_for("Panic", "resolved").await;
    assert_eq!(sink.alerts("Panic").len(), 2);
}

#[tokio::test]
async fn streams_beyond_the_limit_share_one_alert() {
    let server = Server::start().await;
    let client = server.client();
    let rule = json!({"alert": "Any", "expr": r#"{app="shop"}"#});
    post_group(&client, &json!({"name": "g", "interval": "1s", "limit": 2, "rules": [rule]})).await;
    wait_for(&client, "Any", "health", "ok").await;

    let stream = |pod| format!(r#"{{app="shop", pod="{pod}"}}"#);
    client.push_ok(&(0..5).fold(Batch::new(), |batch, pod| batch.line(&stream(pod), now_ns(), "line"))).await;

    let rule = wait_for(&client, "Any", "state", "firing").await;
    let alerts = items(&rule["alerts"]);
    let rest = alerts.iter().find(|alert| alert["labels"]["other_streams"] == "true").unwrap();
    assert_eq!((alerts.len(), &rest["value"]), (3, &json!("3e+00")));
}

#[tokio::test]
async fn silence_during_an_outage_starts_no_alert() {
    let config = ServerConfig::new("");
    let server = config.start().await;
    let client = server.client();
    push(&client, &["alive"]).await;
    post_group(&client, &group("g", &json!({"alert": "Silent", "expr": r#"absent_over_time({app="shop"}[30m])"#})))
        .await;
    wait_for(&client, "Silent", "health", "ok").await;
    server.terminate().await;

    let server = config.start().await;
    let rule = wait_for(&server.client(), "Silent", "incomplete", true).await;
    assert!(rule["lastError"].as_str().unwrap().contains("agents have two minutes"), "{rule}");
}

#[tokio::test]
async fn restart_ends_no_alert_whose_lines_an_agent_has_kept() {
    let sink = Sink::start().await;
    let config = config(&sink, json!({}));
    let server = config.start().await;
    let rule = json!({"alert": "Fails", "expr": ERRORS.replace("30m", "10s") + " > 0"});
    post_group(&server.client(), &group("g", &rule)).await;
    wait_for(&server.client(), "Fails", "health", "ok").await;
    let began = now_ns();
    push(&server.client(), &["failed"]).await;
    sink.wait_for("Fails", "firing").await;
    server.terminate().await;

    let server = config.start().await;
    let client = server.client();
    assert_eq!(wait_for(&client, "Fails", "incomplete", true).await["state"], "firing");

    let kept = (1..120).fold(Batch::new(), |batch, second| batch.line(SHOP, began + second * SECOND, "failed"));
    client.push_ok(&kept).await;
    wait_for_turns(&client, "Fails").await;
    assert_eq!(sink.alerts("Fails").len(), 1);
}

#[tokio::test]
async fn renamed_or_emptied_file_ends_no_alert() {
    let folder = tempfile::tempdir().unwrap();
    let [a, b, c] = ["a", "b", "c"].map(|name| folder.path().join("fake").join(name));
    std::fs::create_dir(folder.path().join("fake")).unwrap();
    std::fs::write(&a, json!({"groups": [group("g", &json!({"alert": "On", "expr": "vector(1)"}))]}).to_string())
        .unwrap();

    let sink = Sink::start().await;
    let storage = json!({"type": "local", "local": {"directory": folder.path()}});
    let config = config(&sink, json!({"storage": storage, "poll_interval": "1s"}));
    let server = config.start().await;
    sink.wait_for("On", "firing").await;

    std::fs::rename(&a, &b).unwrap();
    let client = server.client();
    eventually("the new name", async || client.get(STATUS_PATH).await.json()["data"]["groups"][0]["file"] == "b").await;
    wait_for_turns(&client, "On").await;
    server.terminate().await;

    std::fs::rename(&b, &c).unwrap();
    let server = config.start().await;
    let client = server.client();
    wait_for_turns(&client, "On").await;

    std::fs::write(&c, "").unwrap();
    eventually("the problem", async || client.get(STATUS_PATH).await.text().contains("is empty")).await;
    wait_for_turns(&client, "On").await;
    assert_eq!(sink.alerts("On").len(), 1);

    std::fs::write(&c, "groups: []").unwrap();
    sink.wait_for("On", "resolved").await;
}

#[tokio::test]
async fn edited_rule_keeps_its_alert_in_an_existing_group() {
    let folder = tempfile::tempdir().unwrap();
    let files = [
        ("old/a", json!([{"alert": "On", "expr": "vector(1)"}])),
        ("old/b", json!([{"alert": "Other", "expr": "vector(1)"}])),
        ("new/b", json!([{"alert": "Other", "expr": "vector(1)"}, {"alert": "On", "expr": "vector(2)"}])),
    ];
    for (name, rules) in files {
        let path = folder.path().join(name.replace('/', "/fake/"));
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, json!({"groups": [{"name": "g", "interval": "1s", "rules": rules}]}).to_string()).unwrap();
    }

    let sink = Sink::start().await;
    let config =
        config(&sink, json!({"storage": {"type": "local", "local": {"directory": folder.path().join("old")}}}));
    let server = config.start().await;
    sink.wait_for("On", "firing").await;
    server.terminate().await;

    std::fs::remove_dir_all(folder.path().join("old")).unwrap();
    std::fs::rename(folder.path().join("new"), folder.path().join("old")).unwrap();
    let server = config.start().await;
    wait_for_turns(&server.client(), "On").await;
    assert_eq!(sink.alerts("On").len(), 1);
}

#[tokio::test]
async fn bad_files_and_settings_are_reported_and_stop_nothing_else() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir(folder.path().join("fake")).unwrap();
    let good = "\u{feff}groups:\r\n- {name: g, interval: 1s, rules: [{alert: Good, expr: vector(1)}]}\r\n";
    std::fs::write(folder.path().join("fake/good.yaml"), good).unwrap();
    std::fs::write(folder.path().join("fake/bad.yaml"), "groups:\n- name: g\n  rules: [{alert: Bad, expr: 'sum('}]\n")
        .unwrap();
    let mut ruler = json!({"storage": {"type": "local", "local": {"directory": folder.path()}}});

    let server = Server::with_config(&format!("ruler: {ruler}")).await;
    let client = server.client();
    wait_for(&client, "Good", "state", "firing").await;
    let problems = client.get(STATUS_PATH).await.json()["data"]["problems"].to_string();
    assert!(problems.contains("bad.yaml:3:") && problems.contains("alerts are sent nowhere"), "{problems}");
    assert!(server.log().contains("bad.yaml:3:"));
    assert_eq!(metric(&client, "tailwater_ruler_problems").await, Some(1.0));

    ruler["remote_write"] = json!({"enabled": true});
    let server = Server::with_config(&format!("ruler: {ruler}")).await;
    let client = server.client();
    push(&client, &["pushes work"]).await;
    let status = client.get(STATUS_PATH).await.json();
    assert_eq!(status["data"]["groups"], json!([]));
    assert!(status["data"]["problems"][0].as_str().unwrap().contains("remote_write"), "{status}");
    assert_eq!(metric(&client, "tailwater_ruler_off").await, Some(1.0));
}

#[tokio::test]
async fn prometheus_and_alertmanager_take_the_results() {
    const TEST: &str = "prometheus_and_alertmanager_take_the_results";
    let (Some(prometheus), Some(alertmanager)) = tokio::join!(Engine::prometheus(TEST), Engine::alertmanager(TEST))
    else {
        return;
    };
    let writer = json!({"url": prometheus.url() + "/api/v1/write", "queue_config": {"batch_send_deadline": "100ms"}});
    let remote_write = json!({"enabled": true, "clients": {"main": writer}});
    let ruler = json!({"alertmanager_url": alertmanager.url(), "remote_write": remote_write});
    let config = ServerConfig::new(&format!("ruler: {ruler}"));
    let server = config.start().await;
    let client = server.client();

    push(&client, &["failed once", "failed twice"]).await;
    post_group(&client, &group("record", &json!({"record": "shop:failures", "expr": ERRORS}))).await;
    let annotations = json!({"line": "{{ $labels.__line__ }}"});
    post_group(&client, &group("alert", &json!({"alert": "Fails", "expr": ERRORS, "annotations": annotations}))).await;

    let active = async || alertmanager.client().get("/api/v2/alerts").await.json();
    eventually("the alert", async || active().await[0]["annotations"]["line"] == "failed twice").await;
    eventually("ALERTS", async || !prometheus.samples(r#"ALERTS{alertstate="firing"}"#).await.is_empty()).await;
    eventually("samples", async || prometheus.samples("shop:failures").await.len() > 2).await;

    // The restart fills in the turns since the last save, of which Prometheus has some.
    server.kill().await;
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    let server = config.start().await;
    let restart = now_ns() as f64 / 1e9;
    let has_new = async || prometheus.samples("shop:failures").await.last().is_some_and(|(time, _)| *time > restart);
    eventually("samples after the restart", has_new).await;

    let samples = prometheus.samples("shop:failures").await;
    assert!(samples.array_windows().all(|[(a, _), (b, value)]| b - a == 1.0 && *value == 2.0), "{samples:?}");
    assert_eq!(server.client().send("DELETE", "/loki/api/v1/rules/tests", &[], "").await.status, 202);
    eventually("the end of the alert", async || active().await == json!([])).await;
}

#[tokio::test]
async fn every_alert_has_its_line_without_a_search() {
    let sink = Sink::start().await;
    let server = config(&sink, json!({})).start().await;
    let client = server.client();
    post_group(&client, &group("g", &json!({"alert": "Many", "expr": ERRORS}))).await;
    wait_for_turns(&client, "Many").await;

    let mut batch = Batch::new();
    for pod in 0..130 {
        batch = batch.line(&format!(r#"{{app="shop", pod="{pod}"}}"#), now_ns(), &format!("{pod} failed"));
    }
    client.push_ok(&batch).await;

    eventually("all alerts", async || sink.alerts("Many").len() >= 130).await;
    for alert in sink.alerts("Many") {
        assert_eq!(alert["lines"], json!([format!("{} failed", alert["labels"]["pod"].as_str().unwrap())]));
    }
    wait_for_turns(&client, "Many").await;
    assert_eq!(metric(&client, "tailwater_ruler_evidence_searches_total").await, Some(0.0));

    post_group(&client, &group("later", &json!({"alert": "Later", "expr": ERRORS.replace("by (pod)", "")}))).await;
    assert_eq!(items(&sink.wait_for("Later", "firing").await["lines"]).len(), 5);
    wait_for_turns(&client, "Later").await;
    assert_eq!(metric(&client, "tailwater_ruler_evidence_searches_total").await, Some(1.0));
}

#[tokio::test]
async fn fields_of_later_lines_change_annotations_but_no_label() {
    let sink = Sink::start().await;
    let server = config(&sink, json!({})).start().await;
    let client = server.client();
    let rule = json!({
        "alert": "Fatal", "expr": r#"{app="shop"} | logfmt"#,
        "labels": {"team": "{{ $labels.team }}"}, "annotations": {"user": "{{ $labels.user }}"},
    });
    post_group(&client, &group("g", &rule)).await;
    wait_for(&client, "Fatal", "health", "ok").await;

    push(&client, &["team=pay user=1"]).await;
    assert_eq!(sink.wait_for("Fatal", "firing").await["annotations"]["user"], "1");
    push(&client, &["team=mail user=2"]).await;

    eventually("the second line", async || states(&client).await["Fatal"]["alerts"][0]["annotations"]["user"] == "2")
        .await;
    wait_for_turns(&client, "Fatal").await;
    assert_eq!(sink.alerts("Fatal").iter().map(|alert| &alert["labels"]["team"]).collect::<Vec<_>>(), ["pay"]);
}
