//! Rules under access control: rights, the groups of restricted roles, and the audit.

use serde_json::{Value, json};
use tailwater_integration::rules::{STATUS_PATH, post_group, states, wait_for};
use tailwater_integration::{Client, ServerConfig};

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
