//! Rules under access control: rights, the groups of restricted roles, and the audit.

use serde_json::{Value, json};
use tailwater_integration::rules::{STATUS_PATH, post_group, states, wait_for};
use tailwater_integration::{Batch, Client, ServerConfig, eventually, now_ns};

use crate::support::{Setup, admin, assert_fields, assert_refused, audited, holder};

const GROUPS: &str = "/loki/api/v1/rules";

fn group(name: &str) -> Value {
    json!({"name": name, "interval": "1s", "rules": [{"alert": name, "expr": "vector(1)"}]})
}

fn with_support() -> Setup {
    Setup::new().role("support", json!({"rights": ["read", "rules"], "select": [r#"{team="shop"}"#]}))
}

async fn names(client: &Client) -> Vec<String> {
    states(client).await.into_keys().collect()
}

#[tokio::test]
async fn restricted_role_has_only_its_own_groups() {
    let setup = with_support().role("blind", json!({"rights": ["rules"]}));
    let server = setup.start().await;
    let operator = admin(&server, "shop");
    let support = holder(&server, "support");
    post_group(&operator, &group("secret")).await;
    post_group(&support, &group("own")).await;

    assert_eq!(names(&support).await, ["own"]);
    assert_eq!(names(&holder(&server, "read")).await, ["own", "secret"]);
    assert!(!support.get(GROUPS).await.text().contains("secret"));
    assert_refused(&support.get(&format!("{GROUPS}/tests/secret")).await, 404, "group does not exist");
    assert_refused(
        &support.send("DELETE", &format!("{GROUPS}/tests/secret"), &[], "").await,
        404,
        "group does not exist",
    );
    assert_refused(
        &support.send("POST", "/api/v1/rules/mute?name=secret&for=1h", &[], "").await,
        404,
        r#"no alerting rule is named "secret"; `tailwater rules list` shows the names"#,
    );
    let post =
        async |client: &Client| client.send("POST", &format!("{GROUPS}/tests"), &[], group("secret").to_string()).await;
    assert_refused(&post(&support).await, 403, "this role may not use the name of that group; choose another one");
    let refused = post(&holder(&server, "blind")).await;
    assert!(refused.status == 403 && refused.text().contains("may not read"), "{}", refused.text());

    let empty = json!({"status": "success", "data": {"groups": []}});
    assert_eq!(holder(&server, "push").get(STATUS_PATH).await.json(), empty);
    assert_eq!(support.send("DELETE", &format!("{GROUPS}/tests"), &[], "").await.status, 202);
    assert_eq!(names(&operator).await, ["secret"]);

    assert_eq!(["rules.set", "rules.muted", "rules.deleted"].map(|event| audited(&server, event).len()), [2, 0, 1]);
    let expected = json!({"role": "support", "tenant": "shop", "namespace": "tests", "group": "own"});
    assert_fields(&audited(&server, "rules.set")[1], &expected);
    assert_fields(audited(&server, "rules.deleted").last().unwrap(), &json!({"namespace": "tests", "group": null}));
}

#[tokio::test]
async fn restricted_role_inherits_no_alert_of_another() {
    let setup = with_support();
    let with_role = |role: &str, folder: &std::path::Path| {
        let ruler = json!({"role": role, "storage": {"type": "local", "local": {"directory": folder}}});
        ServerConfig::new(&format!("{}\nruler: {ruler}", setup.yaml()))
    };
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir(folder.path().join("shop")).unwrap();
    std::fs::write(folder.path().join("shop/rules.yaml"), json!({"groups": [group("Always")]}).to_string()).unwrap();

    let unrestricted = with_role("read", folder.path());
    let server = unrestricted.start().await;
    let before = wait_for(&admin(&server, "shop"), "Always", "state", "firing").await;
    server.terminate().await;

    let server = with_role("support", folder.path()).data_dir(unrestricted.data()).start().await;
    let after = wait_for(&holder(&server, "support"), "Always", "state", "firing").await;
    assert_ne!(after["alerts"][0]["activeAt"], before["alerts"][0]["activeAt"]);
}

#[tokio::test]
async fn group_of_a_removed_role_stops_with_an_error() {
    let before = with_support();
    let config = before.config();
    let server = config.start().await;
    post_group(&holder(&server, "support"), &group("own")).await;
    server.terminate().await;

    let after = Setup::new();
    let server = ServerConfig::new(&after.yaml()).data_dir(config.data()).start().await;
    let rule = wait_for(&admin(&server, "shop"), "own", "health", "err").await;
    assert!(rule["lastError"].as_str().unwrap().contains("the role 'support' of this group is gone"), "{rule}");
}

#[tokio::test]
async fn edit_by_a_wider_role_keeps_the_restricted_one() {
    let setup = with_support();
    let server = setup.start().await;
    let support = holder(&server, "support");
    post_group(&support, &group("own")).await;

    let mut edited = group("own");
    edited["rules"][0]["labels"] = json!({"team": "shop"});
    post_group(&admin(&server, "shop"), &edited).await;

    wait_for(&support, "own", "labels", json!({"team": "shop"})).await;
    assert_fields(&audited(&server, "rules.set")[1], &json!({"labels": [{"team": "shop"}], "annotations": [{}]}));
}

const ALERTS: &str = "/prometheus/api/v1/alerts";

/// Lets alerts of both kinds quote a card number and a line of the team `hr`. Returns their starts.
async fn fire_with_private_lines(owner: &Client, sender: &Client) -> Vec<Value> {
    let queries = [("Line", r#"{team=~".+"}"#), ("Count", r#"sum by (team) (count_over_time({team=~".+"} [1h]))"#)];
    let rules = queries.map(|(name, expr)| {
        json!({"alert": name, "expr": expr, "keep_firing_for": "1h", "annotations": {"all": "{{ $labels.__lines__ }}"}})
    });
    post_group(owner, &json!({"name": "g", "interval": "1s", "rules": rules})).await;
    wait_for(owner, "Line", "health", "ok").await;

    let time = now_ns() - 5_000_000_000;
    let shop = Batch::new().line(r#"{team="shop"}"#, time, "harmless").line(
        r#"{team="shop"}"#,
        time,
        "private 4111111111111111",
    );
    sender.push_ok(&shop.line(r#"{team="hr"}"#, time, "private salary")).await;
    eventually("four alerts", async || owner.get(ALERTS).await.text().matches("private").count() == 4).await;
    states(owner).await.values().map(|rule| rule["alerts"][1]["activeAt"].clone()).collect()
}

async fn assert_private_lines_leave(owner: &Client, starts: Vec<Value>) {
    eventually("alerts without private lines", async || {
        let text = owner.get(ALERTS).await.text();
        text.matches("harmless").count() == 2
            && !["41111111", "salary", r#""hr""#].iter().any(|part| text.contains(part))
    })
    .await;
    assert_eq!(Vec::from_iter(states(owner).await.values().map(|rule| rule["alerts"][0]["activeAt"].clone())), starts);
}

#[tokio::test]
async fn narrowed_role_takes_its_hidden_lines_out_of_alerts() {
    let wide = Setup::new().role("support", json!({"rights": ["read", "rules"], "select": [r#"{team=~"shop|hr"}"#]}));
    let config = wide.config();
    let server = config.start().await;
    let starts = fire_with_private_lines(&holder(&server, "support"), &admin(&server, "shop")).await;
    server.terminate().await;

    let role = json!({"rights": ["read", "rules"], "select": [r#"{team="shop"}"#], "redact": ["all"]});
    let narrow = Setup::new().role("support", role);
    let server = ServerConfig::new(&narrow.yaml()).data_dir(config.data()).start().await;
    assert_private_lines_leave(&holder(&server, "support"), starts).await;
}

#[tokio::test]
async fn deleted_lines_leave_alerts() {
    let setup = Setup::new().set("compactor", "retention_enabled: true");
    let server = setup.start().await;
    let operator = admin(&server, "shop");
    let starts = fire_with_private_lines(&operator, &operator).await;

    let parameters = [("query", r#"{team=~".+"} |= "private""#), ("start", "1000000000")];
    let delete = tailwater_integration::client::target("/loki/api/v1/delete", &parameters);
    assert_eq!(operator.send("POST", &delete, &[], "").await.status, 204);
    assert_private_lines_leave(&operator, starts).await;
}
