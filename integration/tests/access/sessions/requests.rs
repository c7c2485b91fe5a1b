//! The requests and messages of sessions, and who may use them.

use serde_json::{Value, json};
use tailwater_integration::{Batch, eventually};

use super::{Socket, error, post, refusal, session, setup, start};
use crate::support::{admin, assert_fields, audited, entry, holder, reload, replace_file, restart, run, stdout, token};

const SHOP: &str = r#"{app="shop"}"#;

#[tokio::test]
async fn a_session_delivers_its_lines_until_it_is_stopped() {
    let setup = setup();
    let server = setup.start().await;
    let (reader, pusher) = (holder(&server, "read"), holder(&server, "push"));
    let stream = r#"{app="shop", service_name="nginx", host="edge", filename="/log/error.log"}"#;
    pusher.push_ok(&Batch::one(stream, "ERROR before the start")).await;
    let filters = json!({"level": ["ERROR", "WARN"], "source": "nginx", "pattern": "ann@example.com"});
    let reply =
        post(&reader, "start", &json!({"selector": SHOP, "filters": filters, "reason": "a\nb \u{1b}[2J"})).await;
    let (shown, id) = (&reply.json()["session"], reply.json()["session"]["id"].as_str().unwrap().to_owned());
    let url = format!("ws://{}/api/v1/stream/ws/{id}", server.addr());
    assert_fields(
        shown,
        &json!({"status": "active", "websocket_url": url, "owner": "read", "filters": filters, "lines": 0}),
    );
    let [started, expires] =
        ["started_at", "expires_at"].map(|at| shown[at].as_str().unwrap().parse::<jiff::Timestamp>().unwrap());
    assert_eq!(expires.as_second() - started.as_second(), 300);

    for line in ["INFO ann@example.com", "ERROR bob", "ERROR ann@example.com"] {
        pusher.push_ok(&Batch::one(stream, line)).await;
    }
    let mut viewer = Socket::join(&server.client(), &id, &[("token", &token("colleague"))]).await;
    let line = viewer.next().await;
    assert_fields(
        &line,
        &json!({"type": "log", "level": "ERROR", "source": "nginx", "message": "ERROR ann@example.com"}),
    );
    assert_fields(&line["metadata"], &json!({"host": "edge", "file": "/log/error.log", "app": "shop"}));
    assert_eq!(line["timestamp"].as_str().unwrap().len(), "2026-12-18T09:00:01.123Z".len());
    assert_fields(&session(&reader, &id).await, &json!({"viewers": 1, "lines": 1, "bytes": 21}));

    let (colleague, stop) = (holder(&server, "colleague"), json!({ "session_id": id }));
    let listed = colleague.get("/api/v1/stream/sessions").await.json();
    assert_fields(
        &listed["sessions"][0],
        &json!({"id": id, "reason": null, "filters": null, "selector": null, "can_change": false}),
    );
    assert_eq!(refusal(&post(&colleague, "stop", &stop).await), (403, "forbidden".into()));
    assert_eq!(refusal(&post(&admin(&server, "other"), "stop", &stop).await), (404, "session_unknown".into()));
    pusher.push_ok(&Batch::one(stream, "WARN last ann@example.com")).await;
    for _ in 0..2 {
        assert_eq!(post(&reader, "stop", &stop).await.json()["session"]["status"], "stopped");
    }
    assert_eq!(viewer.lines(1).await, ["WARN last ann@example.com"]);
    assert_eq!(viewer.closed().await, (1000, "stopped".into()));
    assert_eq!(Socket::open(&reader, &format!("/api/v1/stream/ws/{id}"), &[]).await.err().unwrap().status, 410);
    assert_eq!(refusal(&post(&reader, "extend", &stop).await), (409, "session_ended".into()));
    for (path, total) in [("sessions", 0), ("sessions?all=true", 1)] {
        assert_eq!(reader.get(&format!("/api/v1/stream/{path}")).await.json()["total"], total);
    }
    let record = &audited(&server, "session.started")[0];
    assert_eq!((&record["filters"]["pattern"], &record["reason"]), (&json!("[REDACTED:email]"), &shown["reason"]));
    assert_fields(&audited(&server, "viewer.left")[0], &json!({"actor": "colleague", "session": id, "lines": 2}));
    assert_eq!(audited(&server, "session.stopped").len(), 1);
}

#[tokio::test]
async fn a_session_warns_before_each_end() {
    let setup = setup();
    let server = setup.start().await;
    let reader = holder(&server, "read");
    let id = start(&reader, &json!({"selector": SHOP, "timeout_seconds": 29})).await;
    let mut viewer = Socket::join(&reader, &id, &[]).await;
    let warning = viewer.next().await;
    assert!((1..=29).contains(&warning["seconds_remaining"].as_u64().unwrap()), "{warning}");
    post(&reader, "extend", &json!({"session_id": id, "timeout_seconds": 32})).await;
    assert_fields(&viewer.next().await, &json!({"type": "control", "event": "session_ending", "reason": "timeout"}));
    post(&reader, "extend", &json!({"session_id": id, "timeout_seconds": 1})).await;
    assert_eq!(viewer.closed().await, (1000, "timeout".into()));
    assert_eq!(session(&reader, &id).await["status"], "expired");
    eventually("the record of the end", async || audited(&server, "session.expired").len() == 1).await;
}

#[tokio::test]
async fn invalid_starts_and_limits_name_their_cause() {
    let setup =
        setup().set("sessions", "max_viewers: 2").role("brief", json!({"rights": ["stream"], "max_session": "1m"}));
    let server = setup.start().await;
    let reader = holder(&server, "read");
    for (field, value, text) in [
        ("timeout_seconds", json!(3601), "timeout_seconds must be between 1 and 3600"),
        ("timeout_seconds", json!(0), "between 1 and 3600"),
        ("timeout_seconds", json!("300"), "must be a number"),
        ("history_seconds", json!(901), "between 0 and 900"),
        ("filters", json!({"level": "loud"}), "no level"),
        ("selector", json!("{app=\"a\"} |= \"b\""), "selector must be"),
        ("selector", Value::Null, "agent_id or selector"),
        ("reason", json!("x".repeat(501)), "500 characters"),
    ] {
        let mut body = json!({ "selector": SHOP });
        body[field] = value;
        let reply = post(&reader, "start", &body).await;
        assert!(
            refusal(&reply) == (400, "bad_request".into()) && reply.text().contains(text),
            "{field}: {}",
            reply.text()
        );
    }
    assert_eq!(refusal(&post(&reader, "start", &json!({"agent_id": "none"})).await), (404, "agent_unknown".into()));
    let too_long = json!({"selector": SHOP, "timeout_seconds": 61});
    assert!(post(&holder(&server, "brief"), "start", &too_long).await.text().contains("between 1 and 60"));

    let mut ids = Vec::new();
    for _ in 0..5 {
        ids.push(start(&reader, &too_long).await);
    }
    let sixth = post(&reader, "start", &too_long).await;
    assert_eq!((sixth.status, &error(&sixth)["limit"]), (429, &json!("sessions.max_per_user")));
    let _viewers = (Socket::join(&reader, &ids[0], &[]).await, Socket::join(&reader, &ids[0], &[]).await);
    let third = Socket::open(&reader, &format!("/api/v1/stream/ws/{}", ids[0]), &[]).await.err().unwrap();
    assert_eq!((third.status, &error(&third)["limit"]), (429, &json!("sessions.max_viewers")));
}

#[tokio::test]
async fn a_viewer_sees_by_the_own_role_until_the_owner_is_revoked() {
    let role = json!({"rights": ["stream"], "select": [r#"{team="shop"}"#], "redact": ["email"]});
    let setup = setup().role("support", role);
    let server = setup.start().await;
    let (support, pusher) = (holder(&server, "support"), holder(&server, "push"));
    let id = start(&holder(&server, "read"), &json!({ "selector": SHOP })).await;
    let mut viewer = Socket::join(&support, &id, &[]).await;
    pusher.push_ok(&Batch::one(r#"{app="shop", team="hr"}"#, "salary")).await;
    pusher.push_ok(&Batch::one(r#"{app="shop", team="shop"}"#, "of ann@example.com")).await;
    assert_eq!(viewer.lines(1).await, ["of [REDACTED:email]"]);
    assert_eq!(session(&support, &id).await["lines"], Value::Null);

    let mut own = Socket::join(&holder(&server, "read"), &id, &[("events", "all")]).await;
    let (tokens, owner) = (std::fs::read_to_string(setup.tokens_file()).unwrap(), entry("read", "read", &["shop"]));
    replace_file(&setup.tokens_file(), &tokens.replace(&owner, ""));
    reload(&server).await;
    assert_eq!(viewer.closed().await, (1008, "the token is revoked".into()));
    assert_eq!(
        (own.until("event", "session_ended").await["reason"].clone(), own.closed().await.0),
        (json!("revoked"), 1008)
    );
    assert_eq!(session(&support, &id).await["status"], "revoked");
}

#[tokio::test]
async fn a_session_needs_its_audit_record_if_that_is_required() {
    if tailwater_integration::skips::lacks_linux("/dev/full") {
        return;
    }

    let setup = setup().set("auth", "audit_required: true").set("auth", "audit_file: /dev/full");
    let server = setup.start().await;
    let reader = holder(&server, "read");
    assert_eq!(refusal(&post(&reader, "start", &json!({ "selector": SHOP })).await), (503, "audit_unavailable".into()));
    assert_eq!(reader.get("/api/v1/stream/sessions").await.json()["total"], 0);
}

#[tokio::test]
async fn pages_of_other_origins_start_no_session() {
    let server = tailwater_integration::Server::start().await;
    let page = server.client().header("Origin", "https://evil.example");
    assert_eq!(post(&page, "start", &json!({ "selector": SHOP })).await.status, 403);
    assert_eq!(Socket::open(&page, "/ws/logs", &[]).await.err().unwrap().status, 403);
}

#[tokio::test]
async fn a_session_and_its_tokens_survive_a_restart() {
    let setup = setup();
    let server = setup.start().await;
    holder(&server, "push").push_ok(&Batch::one(SHOP, "history")).await;
    let id = start(&holder(&server, "read"), &json!({"selector": SHOP, "history_seconds": 60})).await;
    let resume =
        Socket::join(&holder(&server, "read"), &id, &[("resume", "true")]).await.next().await["resume"].clone();
    let file = server.home().data().join("sessions.jsonl");
    eventually("the saved session", async || std::fs::read_to_string(&file).is_ok_and(|text| text.contains(&id))).await;

    let server = restart(server).await;
    holder(&server, "push").push_ok(&Batch::one(SHOP, "later")).await;
    let reader = holder(&server, "read");
    assert_eq!(Socket::join(&reader, &id, &[("resume", resume.as_str().unwrap())]).await.lines(1).await, ["later"]);
    assert_eq!(Socket::join(&reader, &id, &[]).await.lines(2).await, ["history", "later"]);
}

#[tokio::test]
async fn the_command_prints_a_session_and_lists_it() {
    let setup = setup();
    let server = setup.start().await;
    holder(&server, "push").push_ok(&Batch::one(SHOP, "ERROR one")).await;
    let environment = [("LOKI_ADDR", &*server.url()), ("LOKI_BEARER_TOKEN", &*token("read"))];
    let args = [
        "sessions",
        "start",
        SHOP,
        "--history",
        "1m",
        "--timeout",
        "2s",
        "-l",
        "warn",
        "-o",
        "raw",
        "--reason",
        "\u{1b}[2J\u{202e}",
    ];
    assert_eq!(stdout(&run(&args, &environment).await), "ERROR one\n");
    let list = stdout(&run(&["sessions", "list", "--all"], &environment).await);
    assert!(list.contains("\texpired\t") && list.contains("1 line") && !list.contains('\u{1b}'), "{list}");
    let json = stdout(&run(&["sessions", "list", "--all", "-o", "json"], &environment).await);
    assert!(json.contains(r"[2J\u202e") && serde_json::from_str::<Value>(&json).is_ok(), "{json}");
    let unknown = run(&["sessions", "start", "nobody"], &environment).await;
    assert!(String::from_utf8_lossy(&unknown.stderr).contains("there is no agent 'nobody'"), "{unknown:?}");
}

#[tokio::test]
async fn websocket_url_keeps_the_tls_of_a_proxy() {
    let setup = setup().set("server", "public_url: http://logs.example");
    let server = setup.start().await;
    let reader = holder(&server, "read").header("X-Forwarded-Proto", "https");

    let reply = post(&reader, "start", &json!({"selector": SHOP})).await.json();

    let url = reply["session"]["websocket_url"].as_str().unwrap();
    assert!(url.starts_with(&format!("wss://{}/", server.addr())), "{url}");
}
