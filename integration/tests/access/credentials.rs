//! Where a credential stands, which tenant it selects, and what failures cause.

use std::net::SocketAddr;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::json;
use tailwater_integration::read::metric;
use tailwater_integration::{Batch, Client, Reply, Server, ServerConfig, eventually};

use crate::jwt;
use crate::support::{
    ALL, LABELS, Setup, admin, assert_fields, assert_refused, audited, cookie, entry, holder, id, outcome, sha256,
    sign_in, texts, ticket, token, upgrade, with_checksum,
};

const OPEN_WARNING: &str = "can read and write everything; set auth.tokens_file, or put a proxy in front";
const BLOCKED: &str = "too many failed attempts from this address";

fn basic(server: &Server, user: &str, password: &str) -> Client {
    server.client().header("Authorization", &format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}"))))
}

/// A well-formed token with the id of `token` and another secret.
fn with_wrong_secret(token: &str) -> String {
    with_checksum(&format!("{}{}", &token[..12], "x".repeat(32)))
}

#[tokio::test]
async fn open_server_warns_unless_on_loopback() {
    let server = ServerConfig::new("").listen_on(SocketAddr::from(([0, 0, 0, 0], 0))).launch().await;
    let client = Client::new(SocketAddr::from(([127, 0, 0, 1], server.addr().port())));
    eventually("the server to be ready", async || client.get("/ready").await.status == 200).await;
    // Without access control, credentials are not looked at.
    client.clone().bearer("wrong").push_ok(&Batch::one(r#"{app="a"}"#, "line")).await;
    assert_eq!(texts(&client, ALL).await, ["line"]);
    assert_eq!((client.get("/metrics").await.status, upgrade(&client, &[]).await), (200, 101));
    // A token that nobody has verified admits no other origin.
    assert_eq!(upgrade(&client.header("Origin", "https://evil.example"), &[("token", &token("read"))]).await, 403);
    let log = server.kill().await;
    assert_eq!(log.matches(OPEN_WARNING).count(), 1, "{log}");
    assert!(log.contains("anybody who reaches 0.0.0.0:"), "{log}");
    assert!(!Server::start().await.kill().await.contains(OPEN_WARNING));
}

#[tokio::test]
async fn invalid_credentials_get_uniform_answers() {
    let example = "twt_4kQ9xT2bExampleExampleExampleExample00001Ns3no";
    assert_eq!(with_checksum(&example[..44]), example);
    assert_eq!(sha256(example), "a84c1031e6822d53f832c2303701785dd3be2912422f8a37ba17411a86ecb268");
    let stand_in = token("example");
    let entries = [
        entry("expired", "read", &["shop"]) + "    expires: 2021-03-04T09:00:00Z\n",
        entry("revoked", "read", &["shop"]) + "    revoked: 2021-03-04T09:00:00Z\n",
        entry("example", "read", &["shop"])
            .replace(id(&stand_in), id(example))
            .replace(&sha256(&stand_in), &sha256(example)),
    ];
    let setup = Setup::new().set("auth", "failures_per_minute: 0").tokens(&entries.concat());
    let server = setup.start().await;
    let missing = server.tenant("shop").get(LABELS).await;
    assert_refused(&missing, 401, "a token is needed");
    let challenges: Vec<_> = missing.headers.iter().filter(|(name, _)| name == "www-authenticate").collect();
    assert_eq!(challenges.iter().map(|(_, value)| value).collect::<Vec<_>>(), [r#"Bearer realm="tailwater""#]);

    let right = token("read");
    let lasting_headers = |reply: Reply| -> Vec<_> {
        reply.headers.into_iter().filter(|(name, _)| !["date", "x-request-id"].contains(&name.as_str())).collect()
    };
    let first = lasting_headers(server.client().bearer("x").get(LABELS).await);
    for wrong in [
        format!("{}{}{}", &right[..20], if &right[20..21] == "a" { "b" } else { "a" }, &right[21..]),
        with_wrong_secret(&right),
        with_wrong_secret(&token("expired")),
        with_wrong_secret(&token("revoked")),
        token("unknown"),
        right[..49].to_owned(),
        format!("{right}0"),
        sha256(&right),
        example.to_owned(),
        "a.b.c".to_owned(),
    ] {
        for client in [server.client().bearer(&wrong), basic(&server, "shop", &wrong)] {
            let reply = client.get(LABELS).await;
            assert_eq!(outcome(&reply), (401, "the token is not valid".to_owned()), "{wrong}");
            assert_eq!(lasting_headers(reply), first, "{wrong}");
        }
    }
    assert_refused(&holder(&server, "expired").get(LABELS).await, 401, "the token expired on 2021-03-04");
    assert_refused(&holder(&server, "revoked").get(LABELS).await, 401, "the token is revoked");
    assert_refused(&holder(&server, "push").get(LABELS).await, 403, "the role 'push' may not read");
    assert_eq!(holder(&server, "read").bearer(&right).get(LABELS).await.status, 400, "two headers");
    assert_eq!(server.client().bearer(&"x".repeat(17 << 10)).get(LABELS).await.status, 400);
    for reply in [
        sign_in(&server.client(), "x").await,
        server.client().bearer("x").send("POST", "/api/v1/ticket", &[], "").await,
    ] {
        let error: serde_json::Value = serde_json::from_slice(&reply.body).unwrap();
        assert_eq!(
            (reply.status, &error["error"], error["code"].is_string()),
            (401, &json!("the token is not valid"), true)
        );
    }
}

#[tokio::test]
async fn tenant_follows_from_header_user_or_token() {
    let setup =
        Setup::new().set("querier", "multi_tenant_queries_enabled: true").tokens(&entry("two", "read", &["shop", "a"]));
    let server = setup.start().await;
    for tenant in ["shop", "a", "b"] {
        admin(&server, tenant).push_ok(&Batch::one(r#"{app="a"}"#, tenant)).await;
    }
    let in_tenant = |name, tenant| holder(&server, name).header("X-Scope-OrgID", tenant);
    for (client, expected) in [
        (holder(&server, "read"), &["shop"][..]),
        (basic(&server, "x", &token("read")), &["shop"]),
        (basic(&server, "b", &token("read")), &["shop"]),
        (basic(&server, "a", &token("two")), &["a"]),
        (basic(&server, "a", &token("two")).header("X-Scope-OrgID", "shop"), &["shop"]),
        (basic(&server, "b", &token("admin")), &["b"]),
        (in_tenant("two", "a|shop"), &["shop", "a"]),
    ] {
        assert_eq!(texts(&client, ALL).await, expected, "{client:?}");
    }
    for client in [holder(&server, "two"), holder(&server, "admin"), basic(&server, "b", &token("two"))] {
        assert_refused(&client.get(LABELS).await, 401, "no org id");
    }
    for (tenants, foreign) in [("b", "b"), ("shop|b", "b"), ("b|shop", "b"), ("b:shop", "b"), ("nowhere", "nowhere")] {
        let text = format!("the token is not for tenant '{foreign}'");
        assert_refused(&in_tenant("read", tenants).get(LABELS).await, 403, &text);
        assert_eq!(upgrade(&in_tenant("read", tenants), &[]).await, 403);
    }
    // Browsers name the tenant of a tail in a parameter.
    assert_eq!(upgrade(&holder(&server, "two"), &[("tenant", "a")]).await, 101);
    assert_eq!(upgrade(&holder(&server, "two"), &[("tenant", "b")]).await, 403);
    assert_eq!(in_tenant("push", "b").push(&Batch::one(r#"{app="a"}"#, "refused")).await.status, 403);
    assert_eq!(texts(&admin(&server, "b"), ALL).await, ["b"]);
}

#[tokio::test]
async fn single_tenant_server_needs_its_tenant() {
    let setup = Setup::new().tokens(&entry("other", "read", &["other"]));
    let server =
        ServerConfig::new(&format!("auth_enabled: false\nno_auth_tenant: shop\n{}", setup.yaml())).start().await;
    admin(&server, "ignored").push_ok(&Batch::one(r#"{app="a"}"#, "line")).await;
    assert_eq!(texts(&holder(&server, "read").header("X-Scope-OrgID", "other"), ALL).await, ["line"]);
    let other = holder(&server, "other").header("X-Scope-OrgID", "other");
    assert_refused(&other.get(LABELS).await, 403, "the token is not for tenant 'shop'");
}

#[tokio::test]
async fn first_credential_of_a_request_decides() {
    let setup = Setup::new().set("auth", "failures_per_minute: 0");
    let server = setup.start().await;
    let (right, nobody, reader) = (token("read"), server.client(), holder(&server, "read"));
    let browser = server.client().header("Cookie", &cookie(&server, &right).await);
    assert_eq!(browser.get(LABELS).await.status, 200);
    assert_eq!(browser.clone().bearer("wrong").get(LABELS).await.status, 401);
    assert_eq!(upgrade(&browser, &[("token", "wrong")]).await, 401);
    assert_eq!(upgrade(&nobody, &[("token", &right), ("ticket", "wrong")]).await, 401);
    assert_eq!(upgrade(&server.client().bearer("wrong"), &[("token", &right)]).await, 401);

    let misplaced = nobody.get_with("/loki/api/v1/query_range", &[("query", ALL), ("token", &right)]).await;
    assert_refused(&misplaced, 400, "a token must not be passed in a URL");
    assert_eq!(upgrade(&nobody, &[("token", &right)]).await, 101);
    assert_eq!(upgrade(&nobody, &[("token", &token("push"))]).await, 403);

    let once = ticket(&reader).await;
    assert_eq!(nobody.get_with(LABELS, &[("ticket", &once)]).await.status, 401);
    assert_eq!(server.client().header("Cookie", &format!("tailwater_session={once}")).get(LABELS).await.status, 401);
    assert_eq!(upgrade(&nobody, &[("ticket", &once)]).await, 101);
    assert_eq!(upgrade(&nobody, &[("ticket", &once)]).await, 401);
    // A ticket has the rights and tenants of the one who asked for it.
    assert_eq!(upgrade(&nobody, &[("ticket", &ticket(&holder(&server, "push")).await)]).await, 403);
    assert_eq!(upgrade(&server.tenant("other"), &[("ticket", &ticket(&reader).await)]).await, 403);
}

/// Sends ten different wrong tokens, each with the header `X-Forwarded-For` that `forwarded` makes.
async fn fail_ten_times(server: &Server, forwarded: fn(u8) -> String) {
    for attempt in 0..10 {
        let client = holder(server, &format!("unknown {attempt}")).header("X-Forwarded-For", &forwarded(attempt));
        assert_eq!(client.get(LABELS).await.status, 401, "attempt {attempt}");
    }
}

#[tokio::test]
async fn failures_block_credentials_new_to_the_address() {
    let setup = Setup::new().tokens(&entry("new", "read", &["shop"]));
    let server = setup.start().await;
    let (known, operator) = (holder(&server, "read"), holder(&server, "admin"));
    assert_eq!((known.get(LABELS).await.status, operator.get("/metrics").await.status), (200, 200));
    for _ in 0..20 {
        assert_eq!(server.client().get(LABELS).await.status, 401, "missing credentials do not count");
    }
    // The peer is no trusted proxy, so the header means nothing.
    fail_ten_times(&server, |attempt| format!("192.0.2.{attempt}")).await;
    for name in ["unknown", "new"] {
        let reply = holder(&server, name).header("X-Forwarded-For", "192.0.2.99").get(LABELS).await;
        assert_refused(&reply, 429, BLOCKED);
        assert!((1..=60).contains(&reply.header("retry-after").parse::<u32>().unwrap()), "{reply:?}");
    }
    assert_eq!(server.client().bearer(&with_wrong_secret(&token("read"))).get(LABELS).await.status, 429);
    assert_eq!(sign_in(&server.client(), &token("new")).await.status, 429);
    assert_eq!(upgrade(&server.client(), &[("token", &token("new"))]).await, 429);
    assert_eq!(holder(&server, "push").push(&Batch::one(r#"{app="a"}"#, "line")).await.status, 429);
    assert_eq!((known.get(LABELS).await.status, server.client().get("/ready").await.status), (200, 200));
    assert!(metric(&operator, "tailwater_auth_failures_total").await >= Some(10.0));
    let [record] = &audited(&server, "auth.blocked")[..] else { panic!("not one record of the block") };
    assert_fields(record, &json!({"address": "127.0.0.1"}));
}

#[tokio::test]
async fn old_tokens_lock_nobody_out() {
    let entries = [
        entry("expired", "read", &["shop"]) + "    expires: 2021-03-04T09:00:00Z\n",
        entry("revoked", "read", &["shop"]) + "    revoked: 2021-03-04T09:00:00Z\n",
    ];
    let setup = Setup::new().set("auth", "failures_per_minute: 2").tokens(&entries.concat());
    let server = setup.start().await;

    for _ in 0..3 {
        for name in ["expired", "revoked", "removed"] {
            assert_eq!(holder(&server, name).get(LABELS).await.status, 401, "{name}");
        }
    }
    assert_eq!(holder(&server, "read").get(LABELS).await.status, 200);

    assert_eq!(holder(&server, "guessed").get(LABELS).await.status, 401);
    assert_refused(&holder(&server, "push").get(LABELS).await, 429, BLOCKED);
}

#[tokio::test]
async fn failures_count_for_the_client_of_a_proxy() {
    let setup = Setup::new().set("auth", "trusted_proxies: [127.0.0.1/32, 10.0.0.0/8]");
    let server = setup.start().await;
    fail_ten_times(&server, |attempt| format!("192.0.2.{attempt}, 203.0.113.9")).await;
    fail_ten_times(&server, |attempt| format!("2001:db8:0:1::{attempt}")).await;
    for attempt in 0..10 {
        let client = server.client().header("X-Forwarded-For", "198.51.100.7");
        assert_eq!(sign_in(&client, &token(&format!("unknown {attempt}"))).await.status, 401);
    }
    for (forwarded, status) in [
        ("203.0.113.9", 429),
        ("192.0.2.200, 203.0.113.9, 10.1.2.3", 429),
        ("2001:db8:0:1:ffff::1", 429),
        ("198.51.100.7", 429),
        ("192.0.2.1", 200),
        ("203.0.113.9, 192.0.2.200", 200),
        ("203.0.113.9, no-address, 10.1.2.3", 200),
        ("2001:db8:0:2::1", 200),
    ] {
        let reply = holder(&server, "read").header("X-Forwarded-For", forwarded).get(LABELS).await;
        assert_eq!(reply.status, status, "{forwarded}");
    }
}

#[tokio::test]
async fn secrets_appear_in_no_output() {
    let setup = Setup::new().set("server", "log_level: debug").set("auth", "audit_reads: true");
    let setup = setup.set("auth", "failures_per_minute: 2");
    let setup =
        jwt::with_secret(setup.tokens(&(entry("revoked", "read", &["shop"]) + "    revoked: 2021-03-04T09:00:00Z\n")));
    let server = setup.start().await;
    let operator = holder(&server, "admin");
    assert_eq!(operator.get("/metrics").await.status, 200);
    let (cookie, ticket) = (cookie(&server, &token("read")).await, ticket(&holder(&server, "read")).await);
    let mut secrets = vec![jwt::SECRET.to_owned(), cookie["tailwater_session=".len()..].to_owned(), ticket.clone()];
    let mut answers = server.client().header("Cookie", &cookie).get("/session").await.text();
    assert_eq!(upgrade(&server.client(), &[("ticket", &ticket)]).await, 101);
    // The last ones get the address blocked.
    for credential in [token("read"), jwt::EXAMPLE.to_owned(), token("push"), token("revoked"), token("x"), token("y")]
    {
        let nobody = server.client();
        upgrade(&nobody, &[("token", &credential)]).await;
        for reply in [
            server.client().bearer(&credential).get_with("/loki/api/v1/query_range", &[("query", ALL)]).await,
            server.client().bearer(&credential).push(&Batch::one(r#"{app="a"}"#, "line")).await,
            basic(&server, "shop", &credential).get(LABELS).await,
            basic(&server, &credential, &credential).get(LABELS).await,
            nobody.get_with(LABELS, &[("token", &credential)]).await,
            nobody.get_with("/nothing", &[("token", &credential)]).await,
            sign_in(&nobody, &credential).await,
        ] {
            answers += &reply.text();
        }
        let encoded = BASE64_STANDARD.encode(format!("shop:{credential}"));
        secrets.extend([credential[credential.len() - 38..].to_owned(), sha256(&credential)[8..].to_owned(), encoded]);
    }
    for path in ["/config", "/metrics", "/ring?format=json", "/services"] {
        let reply = operator.get(path).await;
        assert_eq!(reply.status, 200, "{path}");
        answers += &reply.text();
    }
    let audit = std::fs::read_to_string(server.home().data().join("audit.jsonl")).unwrap();
    let log = server.terminate().await.1;
    for (place, text) in [("answers", answers), ("audit file", audit), ("log", log)] {
        let found: Vec<_> = text.lines().filter(|line| secrets.iter().any(|secret| line.contains(secret))).collect();
        assert!(!text.is_empty() && found.is_empty(), "{place}: {found:#?}");
    }
}
