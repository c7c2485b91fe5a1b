//! `/mcp` has the access rules of the routes that its tools read.

use serde_json::{Value, json};
use tailwater_integration::{Batch, Client, Reply, eventually, now_ns};

use crate::support::{
    SECOND, Setup, admin, assert_fields, audited, cookie, entry, holder, outcome, reload, replace_file, token,
};

/// Calls a tool without a handshake, which a server without sessions does not need.
async fn post(client: &Client, tool: &str, arguments: &Value) -> Reply {
    let headers = [("Content-Type", "application/json"), ("Accept", "application/json, text/event-stream")];
    let params = json!({"name": tool, "arguments": arguments});
    let message = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params});
    client.send("POST", "/mcp", &headers, message.to_string()).await
}

async fn ask(client: &Client, tool: &str, arguments: &Value) -> String {
    let reply = post(client, tool, arguments).await;
    assert_eq!((reply.status, reply.header("mcp-session-id")), (200, ""), "{}", reply.text());
    reply.json()["result"]["content"][0]["text"].as_str().unwrap().to_owned()
}

async fn mark(client: &Client) -> String {
    let answer = ask(client, "mark", &json!({})).await;
    answer.split_once("Mark: ").unwrap_or_else(|| panic!("{answer}")).1.trim().to_owned()
}

#[tokio::test]
async fn tools_see_only_what_the_role_may() {
    let role = json!({"rights": ["read"], "select": [r#"{app="web"}"#], "redact": ["all"]});
    let setup = Setup::new().role("support", role);
    let setup = setup.set("auth", "audit_reads: true");
    let server = setup.start().await;
    let support = holder(&server, "support");
    let after = mark(&support).await;

    let line = "level=error msg=refused user=ann@example.com request_id=req-4711";
    let now = now_ns();
    let batch = Batch::new().line(r#"{app="web"}"#, now - 600 * SECOND, "up").line(r#"{app="web"}"#, now, line);
    admin(&server, "shop").push_ok(&batch.line(r#"{app="hidden"}"#, now, line)).await;
    admin(&server, "other").push_ok(&Batch::one(r#"{app="web"}"#, &format!("{line} hidden=1"))).await;

    for (tool, arguments) in [
        ("overview", json!({})),
        ("search", json!({})),
        ("measure", json!({"by": "app,user"})),
        ("fields", json!({})),
        ("request", json!({"id": "req-4711"})),
        ("compare", json!({"at": "-5m"})),
        ("since", json!({"after": after})),
        ("wait", json!({"after": after})),
    ] {
        let records = audited(&server, "query").len();
        let answer = ask(&support, tool, &arguments).await;
        assert!(answer.contains("REDACTED") && !answer.contains("ann@") && !answer.contains("hidden"), "{answer}");

        let expected = json!({"actor": "support", "tenant": "shop", "address": "127.0.0.1"});
        assert_fields(&audited(&server, "query")[records], &expected);
    }

    let whole = ask(&admin(&server, "shop"), "search", &json!({"query": "refused"})).await;
    assert!(whole.contains("Found: 2 matching lines") && whole.contains("&tenant=shop"), "{whole}");
    assert!(!server.log().contains("rmcp"), "{}", server.log());
}

#[tokio::test]
async fn pages_and_hosts_need_to_be_allowed() {
    let setup = Setup::new().set("server", "allowed_origins: [https://console.example]");
    let setup = setup.set("server", "allowed_hosts: [logs.example]");
    let server = setup.start().await;
    let browser = server.client().header("Cookie", &cookie(&server, &token("read")).await);

    for client in [holder(&server, "read"), browser] {
        let foreign = post(&client.clone().header("Origin", "https://other.example"), "mark", &json!({})).await;
        assert_eq!(foreign.status, 403, "{}", foreign.text());
        mark(&client.header("Origin", "https://console.example")).await;
    }

    let named = |host| holder(&server, "read").header("Host", host);
    assert_eq!(outcome(&post(&named("other.example"), "mark", &json!({})).await).0, 403);
    assert!(ask(&named("logs.example"), "search", &json!({})).await.contains("Page: http://logs.example/ui/?"));
}

#[tokio::test]
async fn revoked_token_gets_no_line_from_its_wait() {
    let setup = Setup::new().set("auth", "audit_reads: true");
    let without_agent = std::fs::read_to_string(setup.tokens_file()).unwrap();
    let setup = setup.tokens(&entry("agent", "read", &["shop"]));
    let server = setup.start().await;
    let agent = holder(&server, "agent");

    let revoke = async {
        let is_waiting = |record: &Value| record["route"] == "/api/v1/arrivals";
        eventually("the wait", async || audited(&server, "query").iter().any(is_waiting)).await;
        replace_file(&setup.tokens_file(), &without_agent);
        reload(&server).await;
        eventually("the revocation", async || post(&agent, "mark", &json!({})).await.status == 401).await;
        admin(&server, "shop").push_ok(&Batch::one(r#"{app="a"}"#, "a secret")).await;
    };
    let arguments = json!({"within": "50s"});
    let (reply, ()) = tokio::join!(post(&agent, "wait", &arguments), revoke);

    assert_eq!(outcome(&reply), (401, "the token is revoked".to_owned()));
}

#[tokio::test]
async fn any_member_answers_and_passes_warnings_on() {
    let setup = Setup::new().set("common", "replication_factor: 1");
    let mut cluster = setup.cluster(2, 0).await;
    let after = mark(&holder(cluster.server("i0"), "read")).await;
    holder(cluster.server("i0"), "push").push_ok(&Batch::one(r#"{app="a"}"#, "deployed")).await;

    let other = holder(cluster.server("i1"), "read");
    let answer = ask(&other, "since", &json!({"after": after})).await;
    assert!(answer.contains("Arrived: 1 matching line "), "{answer}");

    cluster.kill("i0").await;
    let absent = ask(&other, "wait", &json!({"query": "rollback", "after": after, "within": "100ms"})).await;
    assert!(absent.contains("INCOMPLETE") && absent.contains("Cannot tell"), "{absent}");
    let stored = ask(&other, "search", &json!({"query": r#"{app="a"}"#})).await;
    assert!(stored.contains("INCOMPLETE"), "{stored}");
}
