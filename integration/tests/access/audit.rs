//! The audit file.

use serde_json::{Value, json};
use tailwater_integration::client::target;
use tailwater_integration::read::metric;
use tailwater_integration::{Batch, Server, eventually, now_ns};

use crate::support::{
    ALL, SECOND, Setup, admin, assert_fields, audited, cookie, holder, id, outcome, reload, sign_in, token,
};

/// A query with a secret, and its text in a record.
const SEARCH: [&str; 2] = [r#"{app="a"} |= "ann@example.com""#, r#"{app="a"} |= "[REDACTED:email]""#];

#[track_caller]
fn only_record(server: &Server, event: &str) -> Value {
    let mut records = audited(server, event);
    assert_eq!(records.len(), 1, "{event}: {records:?}");
    records.remove(0)
}

/// Fields of a record about the token of a built-in role.
fn actor(name: &str) -> Value {
    json!({"actor": name, "role": name, "credential": id(&token(name)), "address": "127.0.0.1"})
}

#[tokio::test]
async fn sign_ins_and_deletions_are_recorded_first() {
    let setup = Setup::new().set("compactor", "retention_enabled: true");
    let server = setup.start().await;
    assert_eq!(sign_in(&server.client(), &token("unknown")).await.status, 401);
    let browser = server.client().header("Cookie", &cookie(&server, &token("read")).await);
    let login = only_record(&server, "login");
    assert_fields(&login, &actor("read"));
    let time: jiff::Timestamp = login["time"].as_str().unwrap().parse().unwrap();
    assert!((time.as_second() - now_ns() / SECOND).abs() < 600, "{login}");
    browser.lines(ALL).await;
    drop(browser.tail(&[("query", ALL)]).await);
    browser.send("DELETE", "/session", &[], "").await;
    assert_fields(&only_record(&server, "logout"), &actor("read"));

    let delete =
        target("/loki/api/v1/delete", &[("query", SEARCH[0]), ("start", &(now_ns() / SECOND - 60).to_string())]);
    assert_eq!(holder(&server, "read").send("POST", &delete, &[], "").await.status, 403);
    assert_eq!(outcome(&admin(&server, "shop").send("POST", &delete, &[], "").await), (204, String::new()));
    let deleted = only_record(&server, "lines.deleted");
    assert_fields(&deleted, &actor("admin"));
    assert_fields(&deleted, &json!({"tenant": "shop", "query": SEARCH[1]}));
    assert!(audited(&server, "query").is_empty() && audited(&server, "tail.opened").is_empty());

    // Rotation.
    let file = server.home().data().join("audit.jsonl");
    std::fs::rename(&file, setup.path("rotated")).unwrap();
    reload(&server).await;
    eventually("a record in a new file", async || {
        cookie(&server, &token("read")).await;
        !audited(&server, "login").is_empty()
    })
    .await;
}

#[tokio::test]
async fn reads_are_recorded_on_request() {
    let setup = Setup::new().set("auth", "audit_reads: true");
    let server = setup.start().await;
    let reader = holder(&server, "read");
    reader.lines(SEARCH[0]).await;
    let mut tail = reader.tail(&[("query", SEARCH[0])]).await;
    holder(&server, "push").push_ok(&Batch::one(r#"{app="a"}"#, "of ann@example.com")).await;
    tail.lines(1).await;
    tail.close(1000).await;
    eventually("the end of the tail", async || !audited(&server, "tail.closed").is_empty()).await;
    for event in ["query", "tail.opened", "tail.closed"] {
        let record = only_record(&server, event);
        assert_fields(&record, &actor("read"));
        assert_fields(&record, &json!({"tenant": "shop"}));
        assert!(event == "tail.closed" || record["query"] == SEARCH[1], "{record}");
        assert!(!record.to_string().contains("ann@"), "{record}");
    }
    // Queries in the body of a request.
    let form = [("Content-Type", "application/x-www-form-urlencoded")];
    let body = target("", &[("query", SEARCH[0])]).split_off(1);
    assert_eq!(reader.send("POST", "/loki/api/v1/query_range", &form, body).await.status, 200);
    assert_eq!(audited(&server, "query")[1]["query"], SEARCH[1]);
}

#[tokio::test]
async fn unwritable_file_stops_sign_ins_if_required() {
    for (is_required, status) in [(true, 503), (false, 200)] {
        // A named pipe refuses writes once its reader is gone, even those of root.
        let setup = Setup::new().set("auth", &format!("audit_required: {is_required}"));
        let pipe = setup.path("audit");
        assert!(tokio::process::Command::new("mkfifo").arg(&pipe).status().await.unwrap().success());
        let reader = std::fs::File::options().read(true).write(true).open(&pipe).unwrap();
        let setup = setup.set("auth", &format!("audit_file: {}", pipe.display()));
        let server = setup.start().await;
        drop(reader);
        let reply = sign_in(&server.client(), &token("read")).await;
        assert_eq!((reply.status, reply.header("set-cookie").is_empty()), (status, is_required), "{}", reply.text());
        assert!(metric(&holder(&server, "admin"), "tailwater_audit_failures_total").await >= Some(1.0));
    }
}
