//! Changes of the tokens file, and files and roles that prevent the start.

use std::os::unix::fs::PermissionsExt as _;

use serde_json::json;
use tailwater_integration::read::metric;
use tailwater_integration::tail::TailEvent;
use tailwater_integration::{Batch, Client, eventually};

use crate::support::{
    ALL, LABELS, Setup, admin, assert_refused, audited, cookie, entry, holder, id, reload, replace_file, sha256,
    ticket, token, upgrade,
};

async fn wait_for_status(client: &Client, status: u16) {
    eventually(&format!("status {status}"), async || client.get(LABELS).await.status == status).await;
}

#[tokio::test]
async fn revoked_token_loses_sockets_cookies_and_tickets() {
    let setup = Setup::new().set("auth", "failures_per_minute: 0").tokens(&entry("ann", "read", &["shop"]));
    let server = setup.start().await;
    let (ann, query) = (holder(&server, "ann"), ("query", ALL));
    let browser = server.client().header("Cookie", &cookie(&server, &token("ann")).await);
    let unused = ticket(&ann).await;
    let tails = [
        ann.tail(&[query]).await,
        ann.tail(&[("query", &format!("count_over_time({ALL}[1m])")), ("metrics", "1")]).await,
        browser.tail(&[query]).await,
        server.client().tail(&[query, ("ticket", &ticket(&ann).await)]).await,
        server.client().tail(&[query, ("token", &token("ann"))]).await,
    ];
    let mut other = holder(&server, "read").tail(&[query]).await;
    // No signal: the server notices the change itself.
    let _setup = setup.tokens("    revoked: 2021-03-04T09:00:00Z\n");
    for mut tail in tails {
        assert_eq!(tail.until_end().await.1, TailEvent::Closed(1008, "the token is revoked".to_owned()));
    }
    assert_refused(&ann.get(LABELS).await, 401, "the token is revoked");
    assert_eq!(browser.get(LABELS).await.status, 401);
    assert_eq!(upgrade(&server.client(), &[("ticket", &unused)]).await, 401);
    admin(&server, "shop").push_ok(&Batch::one(r#"{app="a"}"#, "later")).await;
    assert_eq!(other.lines(1).await[0].line, "later");
}

#[tokio::test]
async fn tail_ends_with_its_tokens_rights() {
    let narrow = json!({"rights": ["read"], "select": [r#"{app="b"}"#]});
    let setup = Setup::new().set("auth", "failures_per_minute: 0").role("narrow", narrow);
    let before = std::fs::read_to_string(setup.tokens_file()).unwrap();
    let names = ["removed", "expired", "demoted", "narrowed", "moved"];
    let setup = setup.tokens(&names.map(|name| entry(name, "read", &["shop"])).concat());
    let server = setup.start().await;
    let mut tails = Vec::new();
    for name in names {
        tails.push((name, holder(&server, name).tail(&[("query", ALL)]).await));
    }
    let changed = [
        entry("expired", "read", &["shop"]) + "    expires: 2021-03-04T09:00:00Z\n",
        entry("demoted", "push", &["shop"]),
        entry("narrowed", "narrow", &["shop"]),
        entry("moved", "read", &["other"]),
    ];
    replace_file(&setup.tokens_file(), &(before + &changed.concat()));
    reload(&server).await;
    for (name, mut tail) in tails {
        let end = tail.until_end().await.1;
        assert!(matches!(end, TailEvent::Closed(1008, _)), "{name}: {end:?}");
    }
}

#[tokio::test]
async fn unusable_file_leaves_the_last_content() {
    let setup = Setup::new().set("auth", "failures_per_minute: 0");
    let (server, file) = (setup.start().await, setup.tokens_file());
    let (reader, operator) = (holder(&server, "read"), holder(&server, "admin"));
    let failures = async || metric(&operator, "tailwater_auth_file_failures_total").await.unwrap_or(0.0);
    let unknown_role = format!("version: 1\ntokens:\n{}", entry("new", "unknown", &["shop"]));
    for content in [Some("{{{ garbage"), Some(""), Some(&unknown_role), None] {
        let before = failures().await;
        content.map_or_else(|| std::fs::remove_file(&file).unwrap(), |text| replace_file(&file, text));
        reload(&server).await;
        eventually(&format!("a failure for {content:?}"), async || failures().await > before).await;
        assert_eq!(reader.get(LABELS).await.status, 200, "{content:?}");
    }
    let is_error = |line: &str| line.to_lowercase().contains("error") && line.contains("tokens.yaml");
    eventually("an error in the log", async || server.log().lines().any(is_error)).await;
    replace_file(&file, "version: 1\ntokens: []\n");
    reload(&server).await;
    wait_for_status(&reader, 401).await;
    assert_eq!(operator.get("/metrics").await.status, 401);
    replace_file(&file, &format!("version: 1\ntokens:\n{}", entry("new", "read", &["shop"])));
    reload(&server).await;
    wait_for_status(&holder(&server, "new"), 200).await;
    eventually("a record per change", async || audited(&server, "auth.file_changed").len() == 2).await;
}

#[tokio::test]
async fn invalid_file_prevents_the_start() {
    let (good, hash) = (entry("ann", "read", &["shop"]), sha256(&token("ann")));
    // The fourth entry begins in line 21.
    for (entries, lines) in [
        (good.clone() + "    colour: red\n", ["21", "27"]),
        (entry("ann", "unknown", &["shop"]), ["21", "24"]),
        (good.replace(&hash, &hash[1..]), ["21", "23"]),
        (good.replace(id(&token("ann")), id(&token("read"))), ["21", "21"]),
    ] {
        let message = Setup::new().tokens(&entries).refusal(&[]).await;
        let mut words = message.split(|c: char| !c.is_alphanumeric());
        assert!(message.contains("tokens.yaml") && words.any(|word| lines.contains(&word)), "{entries}{message}");
        assert!(!message.contains(&hash[8..]), "{message}");
    }
    let setup = Setup::new();
    let set_mode = |mode| std::fs::set_permissions(setup.tokens_file(), std::fs::Permissions::from_mode(mode)).unwrap();
    set_mode(0o602);
    assert!(setup.refusal(&[]).await.contains("tokens.yaml"));
    set_mode(0o644);
    let log = setup.start().await.kill().await;
    assert!(log.lines().any(|line| line.to_lowercase().contains("warn") && line.contains("tokens.yaml")), "{log}");
}

#[tokio::test]
async fn invalid_role_prevents_the_start() {
    for (name, role, named) in [
        ("read", json!({"rights": ["read"]}), "read"),
        ("own", json!({"rights": ["fly"]}), "fly"),
        ("own", json!({"rights": ["read"], "selct": [ALL]}), "selct"),
        ("own", json!({"rights": ["read"], "select": ["{team="]}), "select"),
        ("own", json!({"rights": ["read"], "lines": "| line_format `x`"}), "lines"),
        ("own", json!({"rights": ["read"], "redact": ["emails"]}), "emails"),
        ("own", json!({"rights": ["read", "admin"], "select": [ALL]}), "admin"),
        ("own", json!({"rights": ["read", "metrics"], "redact": ["all"]}), "metrics"),
        ("own", json!({"rights": ["read"], "set_labels": {"team": "a"}}), "set_labels"),
    ] {
        let message = Setup::new().set("auth", &format!("roles: {}", json!({name: role}))).refusal(&[]).await;
        assert!(message.contains("auth.roles") && message.contains(named), "{role}: {message}");
    }
    for pattern in ["(", "x*", "ORDER"] {
        let patterns = json!([{"name": "own", "pattern": pattern, "replacement": "[ORDER]"}]);
        let message = Setup::new().set("redaction", &format!("patterns: {patterns}")).refusal(&[]).await;
        assert!(message.contains("redaction.patterns"), "{pattern}: {message}");
    }
}
