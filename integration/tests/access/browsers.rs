//! Sign-in by cookie, the origin rule, and CORS.

use serde_json::json;
use tailwater_integration::{Batch, Reply};

use crate::support::{LABELS, Setup, assert_fields, cookie, holder, outcome, sign_in, ticket, token, upgrade};

const FOREIGN: &str = "https://evil.example";
const ALLOWED: &str = "https://app.example";

fn setup() -> Setup {
    Setup::new().set("server", &format!("allowed_origins: ['{ALLOWED}']"))
}

/// Attributes of the cookie that a response sets, in lower case.
fn attributes(reply: &Reply) -> Vec<String> {
    reply.header("set-cookie").split(';').skip(1).map(|attribute| attribute.trim().to_lowercase()).collect()
}

fn cors_headers(reply: &Reply) -> Vec<&str> {
    reply.headers.iter().filter_map(|(name, _)| name.strip_prefix("access-control-")).collect()
}

#[tokio::test]
async fn sign_in_sets_a_cookie_for_any_prefix() {
    let support = json!({"rights": ["read", "stream"], "redact": ["email"]});
    let setup = setup().set("auth", "trusted_proxies: [127.0.0.1/32]").role("support", support);
    let server = setup.start().await;
    let reply = sign_in(&server.client(), &token("support")).await;
    let who = json!({
        "name": "support", "role": "support", "rights": ["read", "stream"], "tenants": ["shop"], "redacts": ["email"],
    });
    assert_fields(&reply.json(), &who);
    // Without `Path`, a browser uses the folder of the request, whatever prefix a proxy strips.
    let mut lasting = attributes(&reply);
    lasting.retain(|attribute| !attribute.starts_with("max-age=") && !attribute.starts_with("expires="));
    lasting.sort();
    assert_eq!(lasting, ["httponly", "samesite=strict"]);
    let behind_tls = sign_in(&server.client().header("X-Forwarded-Proto", "https"), &token("support")).await;
    assert!(attributes(&behind_tls).contains(&"secure".to_owned()), "{behind_tls:?}");

    let cookie = reply.header("set-cookie").split(';').next().unwrap();
    let value = cookie.strip_prefix("tailwater_session=").unwrap();
    let browser = server.client().header("Cookie", &format!("theme=dark; {cookie}; other=1"));
    assert_fields(&browser.get("/session").await.json(), &who);
    assert_eq!(browser.get("/config").await.status, 403);
    // A proxy that rewrites `Host` makes the origin of the page look foreign.
    let page = browser.clone().header("Origin", "https://proxy.example");
    let pass = server.client().get("/ui/pass").await.text();
    assert_eq!((upgrade(&page, &[]).await, upgrade(&page, &[("pass", &pass)]).await), (403, 101));
    assert_eq!(upgrade(&server.client(), &[("pass", &pass)]).await, 401, "a pass is no credential");
    assert_eq!(upgrade(&server.client(), &[("ticket", value)]).await, 401, "a cookie is no ticket");
    for at in [0, value.len() / 2, value.len() - 2] {
        let other = if &value[at..=at] == "A" { "B" } else { "A" };
        let forged = format!("tailwater_session={}{other}{}", &value[..at], &value[at + 1..]);
        assert_eq!(server.client().header("Cookie", &forged).get(LABELS).await.status, 401, "{forged}");
    }

    let signed_out = browser.send("DELETE", "/session", &[], "").await;
    assert!(
        signed_out.status < 300 && signed_out.header("set-cookie").starts_with("tailwater_session=;"),
        "{signed_out:?}"
    );
    assert!(attributes(&signed_out).contains(&"max-age=0".to_owned()), "{signed_out:?}");
    assert_eq!(browser.get(LABELS).await.status, 401);
}

#[tokio::test]
async fn foreign_origins_cannot_use_the_cookie() {
    let setup = setup().set("compactor", "retention_enabled: true");
    let server = setup.start().await;
    let neighbour = format!("http://127.0.0.1:{}", server.addr().port() ^ 1);
    for (origin, is_allowed) in
        [(&*server.url(), true), (ALLOWED, true), (FOREIGN, false), (&neighbour, false), ("null", false)]
    {
        let cookie = cookie(&server, &token("admin")).await;
        let page = server.tenant("shop").header("Cookie", &cookie).header("Origin", origin);
        assert_eq!(upgrade(&page, &[]).await, if is_allowed { 101 } else { 403 }, "{origin}");
        assert_eq!(page.get(LABELS).await.status, 200, "{origin}");
        for reply in [
            page.push(&Batch::one(r#"{app="a"}"#, "line")).await,
            page.send("POST", LABELS, &[], "").await,
            page.send("POST", "/api/v1/ticket", &[], "").await,
            page.send("DELETE", "/loki/api/v1/delete?request_id=1", &[], "").await,
            page.send("DELETE", "/session", &[], "").await,
        ] {
            let (status, text) = outcome(&reply);
            let is_refused = status == 403 && text.contains(&format!("requests from {origin} are not allowed"));
            assert!(is_refused != is_allowed && status != 401, "{origin}: {status} {text}");
            assert!(is_allowed || reply.header("set-cookie").is_empty(), "{origin} has changed the cookie");
        }
    }
}

#[tokio::test]
async fn credential_in_the_request_admits_any_origin() {
    let setup = setup();
    let server = setup.start().await;
    let (page, reader) = (server.client().header("Origin", FOREIGN), holder(&server, "read"));
    assert_eq!(upgrade(&page, &[("token", &token("read"))]).await, 101);
    assert_eq!(upgrade(&page, &[("ticket", &ticket(&reader).await)]).await, 101);
    assert_eq!(upgrade(&page, &[("token", &token("unknown"))]).await, 401);
    let page = page.bearer(&token("read"));
    assert_eq!((upgrade(&page, &[]).await, page.send("POST", LABELS, &[], "").await.status), (101, 200));
}

#[tokio::test]
async fn foreign_pages_change_nothing_with_a_login_of_the_browser() {
    let setup = setup();
    let server = setup.start().await;
    let browser = server.tenant("shop").header("User-Agent", "Mozilla/5.0");

    // A proxy adds this token to every request of its user.
    let proxied = browser.clone().bearer(&token("push"));
    for (origin, status) in [(FOREIGN, 403), (ALLOWED, 204)] {
        let reply = proxied.clone().header("Origin", origin).push(&Batch::one(r#"{app="a"}"#, "line")).await;
        assert_eq!(reply.status, status, "{origin}: {}", reply.text());
    }

    let neighbour = browser.header("Cookie", &cookie(&server, &token("admin")).await);
    let reply = neighbour.header("Sec-Fetch-Site", "same-site").get("/flush").await;
    assert!(reply.status == 403 && reply.text().contains("server.allowed_origins"), "{}", reply.text());
}

#[tokio::test]
async fn cors_is_for_allowed_origins_without_credentials() {
    let setup = setup();
    let server = setup.start().await;
    let preflight = async |origin| {
        let headers = [
            ("Origin", origin),
            ("Access-Control-Request-Method", "POST"),
            ("Access-Control-Request-Headers", "authorization"),
        ];
        server.client().send("OPTIONS", LABELS, &headers, "").await
    };
    let allowed = preflight(ALLOWED).await;
    assert_eq!(allowed.status, 204);
    for (name, value) in [
        ("access-control-allow-headers", "authorization, content-type, x-scope-orgid"),
        ("access-control-allow-methods", "POST"),
        ("access-control-max-age", "600"),
        ("vary", "Origin"),
    ] {
        assert!(allowed.header(name).contains(value), "{name}: {allowed:?}");
    }
    let page = server.client().header("Origin", ALLOWED);
    // A page must be able to read a refusal too.
    for reply in [allowed, page.get(LABELS).await, page.bearer(&token("read")).get(LABELS).await] {
        assert_eq!(reply.header("access-control-allow-origin"), ALLOWED);
        assert!(!cors_headers(&reply).contains(&"allow-credentials"), "{reply:?}");
    }
    let foreign = [preflight(FOREIGN).await, holder(&server, "read").header("Origin", FOREIGN).get(LABELS).await];
    assert_eq!(foreign.each_ref().map(|reply| (reply.status, cors_headers(reply))), [(204, vec![]), (200, vec![])]);
}
