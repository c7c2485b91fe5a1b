//! The web page's routes, and what a browser needs to open a tail.

use serde_json::json;
use tailwater_config::Config;

use super::client::{Frame, Tail, TestServer, form};

fn tail_target(params: &str) -> String {
    format!("/loki/api/v1/tail?{}&{params}", form(&[("query", r#"{app="a"}"#)]))
}

#[tokio::test]
async fn page_files_need_no_tenant() {
    let server = TestServer::start("auth_enabled: true").await;
    let index = server.get("/ui/").await.text();
    let script = index.split('"').find(|text| text.ends_with("/main.js")).unwrap();
    for (path, media_type) in [("", "text/html"), ("start.js", "text/javascript"), (script, "text/javascript")] {
        let file = server.get(&format!("/ui/{path}")).await;
        assert_eq!(file.status, 200, "{path}");
        assert!(file.header("content-type").unwrap().starts_with(media_type));
        assert!(file.header("content-security-policy").unwrap().starts_with("default-src 'none'; script-src 'self';"));
        assert_eq!(file.header("x-content-type-options"), Some("nosniff"));
        let head = server.send("HEAD", &format!("/ui/{path}"), &[], b"").await;
        assert_eq!((head.status, head.body.len()), (200, 0));
        assert_eq!(head.header("content-length"), file.header("content-length"));
    }
    for path in ["/ui/a/0123/main.js", "/ui/main.js", "/ui/%ff"] {
        let missing = server.get(path).await;
        assert_eq!((missing.status, missing.header("cache-control")), (404, Some("no-store")), "{path}");
    }
    let metrics = server.get("/metrics").await.text();
    assert!(metrics.contains(r#"route="/ui/{*file}""#) && !metrics.contains("main.js"));
}

#[tokio::test]
async fn listed_origins_frame_only_the_embedded_page() {
    const OWN: &str = "frame-ancestors 'self';";
    const LISTED: &str = "frame-ancestors 'self' https://a.example http://b.example:8080;";
    let default = TestServer::start("").await;
    let listing =
        TestServer::start("server: {allowed_frame_origins: ['https://a.example', 'http://b.example:8080']}").await;

    for (server, target, ancestors) in [
        (&default, "/ui/?embed=1", OWN),
        (&listing, "/ui/?embed=1", LISTED),
        (&listing, "/ui/?q=%7B&embed=1&since=1h", LISTED),
        (&listing, "/ui/", OWN),
        (&listing, "/ui/?embed=10", OWN),
        (&listing, "/ui/?embed=0&embed=1", OWN),
        (&listing, "/ui/?%65mbed=0&embed=1", OWN),
    ] {
        let page = server.get(target).await;
        let policy = page.header("content-security-policy").unwrap();
        assert!(policy.contains(ancestors), "{target}: {policy}");
    }
}

#[tokio::test]
async fn index_carries_the_escaped_trace_url() {
    let server = TestServer::start(r#"server: {trace_url: 'https://t.example/?a="<b>"&id={trace_id}'}"#).await;

    let index = server.get("/ui/").await;

    let tag = r#"<meta name="trace-url" content="https://t.example/?a=&quot;&lt;b>&quot;&amp;id={trace_id}" />"#;
    assert_eq!(index.header("etag"), None);
    assert!(index.text().contains(tag));
}

#[tokio::test]
async fn redirects_are_relative_and_keep_the_query() {
    let server = TestServer::start("").await;
    let html = [("Accept", "text/html,application/xml;q=0.9,*/*;q=0.8")];
    for (target, location) in [("/", "ui/"), ("/?q=%7B&a=b", "ui/?q=%7B&a=b"), ("/ui", "ui/"), ("/ui?a", "ui/?a")] {
        let response = server.send("GET", target, &html, b"").await;
        assert_eq!((response.status, response.header("location")), (302, Some(location)));
    }
    assert_eq!(server.send("GET", "/", &[("Accept", "*/*")], b"").await.status, 404);
    assert_eq!(server.send("POST", "/", &html, b"").await.status, 404);
    assert_eq!(server.send("GET", "/other", &html, b"").await.status, 404);
}

#[tokio::test]
async fn pass_opens_tails_on_every_member() {
    let issuer = TestServer::start("querier: {resume_secret: s}\nserver: {allowed_origins: ['*']}").await;
    let origin = [("Origin", "https://proxy.example")];
    let pass = issuer.send("GET", "/ui/pass", &origin, b"").await;
    assert_eq!((pass.header("cache-control"), pass.header("access-control-allow-origin")), (Some("no-store"), None));
    let target = tail_target(&format!("pass={}", pass.text()));

    let member = TestServer::start("querier: {resume_secret: s}").await;
    assert!(Tail::open(&member, &target, &origin).await.is_ok());
    assert_eq!(Tail::open(&member, &tail_target(""), &origin).await.err().unwrap().status, 403);

    let stranger = TestServer::start("").await;
    let refusal = Tail::open(&stranger, &target, &origin).await.err().unwrap();
    assert!(refusal.status == 403 && refusal.text().starts_with("the pass is invalid"), "{}", refusal.text());
    assert!(Tail::open(&stranger, &target, &[("Origin", "http://t")]).await.is_ok());
}

#[tokio::test]
async fn flags_parameter_stands_for_the_header() {
    let server = TestServer::start("").await;
    let mut tail = Tail::open(&server, &tail_target("flags=categorize-labels"), &[]).await.unwrap();
    server.push(&json!({"app": "a"}), &["level=warn"]).await;
    let Frame::Text(frame) = tail.next_but_pings().await else { panic!() };
    assert_eq!(frame["streams"][0]["values"][0][2], json!({"structuredMetadata": {"detected_level": "warn"}}));
}

#[tokio::test]
async fn tenant_parameter_never_overrides_a_proxy() {
    let header = [("X-Scope-OrgID", "h")];
    for (settings, headers, tenant, expected) in [
        ("", &[][..], "p", Ok("p")),
        ("", &[], "a/b", Err(400)),
        ("", &header, "p", Ok("h")),
        ("auth_enabled: false", &[], "p", Ok("fake")),
        ("auth_enabled: true", &header, "p", Ok("h")),
        ("auth_enabled: true", &[], "p", Err(401)),
    ] {
        let server = TestServer::start(settings).await;
        let got = match Tail::open(&server, &tail_target(&format!("tenant={tenant}")), headers).await {
            Ok(_open) => {
                Ok(server.send("GET", "/api/v1/tails", headers, b"").await.json()["tails"][0]["tenant"].take())
            }
            Err(refusal) => Err(refusal.status),
        };
        assert_eq!(got, expected.map(Into::into), "{settings} {headers:?}");
    }
}

#[tokio::test]
async fn allowed_hosts_refuse_other_names() {
    // The test client sends `Host: t`.
    let server = TestServer::start("server: {allowed_hosts: []}").await;
    let text = "the host \"t\" is not allowed; add its name to server.allowed_hosts\n";
    for path in ["/ui/pass", "/loki/api/v1/labels", "/"] {
        server.get(path).await.fails(403, text);
    }
    Tail::open(&server, &tail_target(""), &[]).await.err().unwrap().fails(403, text);
    for settings in ["server: {allowed_hosts: [T]}", "server: {allowed_hosts: null}"] {
        assert_eq!(TestServer::start(settings).await.get("/ui/pass").await.status, 200);
    }
    for bad in ["http://t", "t:3100", "*"] {
        assert!(Config::parse(&format!("server: {{allowed_hosts: ['{bad}']}}"), "test").is_err(), "{bad}");
    }
}
