//! Requests as browsers, proxies and programs send them.

use hyper::header::HeaderName;

use super::*;

/// The headers of Chromium in every request over plain HTTP.
const BROWSER: &str = "user-agent: Mozilla/5.0 (X11); accept-language: en";

fn headers(text: &str) -> HeaderMap {
    let pairs = text.split("; ").filter_map(|line| line.split_once(": "));
    pairs.map(|(name, value)| (name.parse::<HeaderName>().unwrap(), value.parse().unwrap())).collect()
}

fn guard_at(address: &str, protection: Protection, allowed: AllowLists) -> Guard {
    Guard::new(allowed, ListSource::Environment, address.parse().unwrap(), protection)
}

fn local(hosts: &str, origins: &str) -> Guard {
    guard_at("127.0.0.1:3100", Protection::None, AllowLists::parse(hosts, origins))
}

#[test]
fn rebinding_is_refused_whatever_a_script_adds() {
    for request in [
        format!("{BROWSER}; connection: keep-alive"),
        format!("{BROWSER}; connection: Upgrade; origin: http://site.example:3100"),
        format!("{BROWSER}; connection: keep-alive; x-forwarded-for: 192.0.2.1; x-forwarded-host: localhost"),
        "user-agent: curl/8; accept-language: ; connection: keep-alive".to_owned(),
        "user-agent: Mozilla/5.0 PowerShell/7; accept-language: *; connection: keep-alive".to_owned(),
    ] {
        for host in ["site.example:3100", "localhost.example:3100", "127.0.0.1.example:3100", "example.:3100"] {
            let refusal = local("", "*").check_host(&headers(&format!("host: {host}; {request}")));
            let text = format!("the host \"{host}\" is not allowed; add its name to TAILWATER_SERVER_ALLOWED_HOSTS");
            assert_eq!(refusal, Err(text), "{request}");
        }
    }
}

#[test]
fn programs_and_proxies_may_use_any_host() {
    for request in [
        "host: logs.example:3100; user-agent: curl/8".to_owned(),
        "host: logs.example:3100; user-agent: python-requests/2; connection: keep-alive".to_owned(),
        "host: logs.example:3100; user-agent: Mozilla/5.0 (Windows NT) WindowsPowerShell/5.1".to_owned(),
        "host: logs.example:3100; accept-language: *; sec-fetch-mode: cors; connection: keep-alive".to_owned(),
        "host: logs.example:3100; origin: http://logs.example:3100; connection: Upgrade".to_owned(),
        format!("{BROWSER}; host: logs.example:3100; x-forwarded-for: 192.0.2.1"),
        format!("{BROWSER}; host: logs.example:3100; connection: close"),
        format!("{BROWSER}; host: logs.example:3100; connection: keep-alive; via: 1.1 proxy"),
        format!("{BROWSER}; host: logs.example:3100; connection: upgrade"),
        format!("{BROWSER}; host: logs.example"),
        format!("{BROWSER}; host: logs.example:8080; connection: keep-alive"),
        format!("{BROWSER}; host: loki:3100; connection: keep-alive"),
        format!("{BROWSER}; host: [::1]:3100; connection: keep-alive"),
        format!("{BROWSER}; host: app.localhost:3100; connection: keep-alive"),
    ] {
        assert_eq!(local("", "").check_host(&headers(&request)), Ok(()), "{request}");
    }
}

#[test]
fn only_unprotected_local_listeners_refuse_by_default() {
    for (address, protection, host, is_refused) in [
        ("[::1]:3100", Protection::None, "site.example:3100", true),
        ("127.0.0.1:80", Protection::None, "site.example", true),
        ("0.0.0.0:3100", Protection::None, "site.example:3100", false),
        ("127.0.0.1:3100", Protection::TlsOrCredentials, "site.example:3100", false),
    ] {
        let guard = guard_at(address, protection, AllowLists::default());
        assert_eq!(guard.check_host(&headers(&format!("{BROWSER}; host: {host}"))).is_err(), is_refused, "{address}");
    }
}

#[test]
fn list_of_hosts_applies_to_every_client() {
    let check = |host| local("logs.example", "").check_host(&headers(&format!("host: {host}")));
    for host in ["localhost", "a.LOCALHOST:1", "127.0.0.1:3100", "192.0.2.1", "[::1]", "[::1]:1", "Logs.example.:1"] {
        assert_eq!(check(host), Ok(()), "{host}");
    }
    for host in ["", "localhost.example", "mylocalhost", "127.0.0.1.example", "a.logs.example", "[a.example]"] {
        assert!(check(host).is_err(), "{host}");
    }
}

#[test]
fn changes_need_an_own_or_listed_page() {
    for (method, request, is_allowed) in [
        (Method::POST, "user-agent: curl/8", true),
        (Method::POST, "origin: http://127.0.0.1:3100", true),
        (Method::POST, "origin: https://app.example; sec-fetch-site: cross-site", true),
        (Method::POST, "origin: https://proxy.example; sec-fetch-site: same-origin", true),
        (Method::POST, "origin: https://proxy.example; x-forwarded-host: proxy.example:443, inner", true),
        (Method::POST, BROWSER, true),
        (Method::POST, "origin: https://site.example", false),
        (Method::POST, "origin: https://site.example; x-forwarded-host: proxy.example", false),
        (Method::POST, "origin: http://127.0.0.1:3101; sec-fetch-site: same-site", false),
        (Method::POST, "origin: null", false),
        (Method::POST, "sec-fetch-site: cross-site", false),
        (Method::GET, "user-agent: curl/8", true),
        (Method::GET, "sec-fetch-site: none", true),
        (Method::GET, "sec-fetch-site: cross-site; referer: https://app.example/a/b", true),
        (Method::GET, "accept-language: en; referer: http://127.0.0.1:3100/ui/", true),
        (Method::GET, "sec-fetch-site: same-site", false),
        (Method::GET, "accept-language: en; referer: http://site.example/http://127.0.0.1:3100", false),
        (Method::HEAD, BROWSER, false),
    ] {
        let request = headers(&format!("host: 127.0.0.1:3100; {request}"));
        let result = local("", "https://app.example").check_change(&method, &request);

        assert_eq!(result.is_ok(), is_allowed, "{method} {request:?}");
        assert!(result.err().is_none_or(|text| text.ends_with("TAILWATER_SERVER_ALLOWED_ORIGINS")));
        assert!(is_allowed || method.is_safe() || may_be_from_page(&request), "{request:?}");
        assert_eq!(local("", "*").check_change(&method, &request), Ok(()));
    }
}

#[test]
fn own_page_makes_changes_through_nginx_over_plain_http() {
    let rewritten = "host: 127.0.0.1:3100; connection: close";
    let without_port = "host: logs.example; connection: close";
    let json = "content-type: application/json";

    for (method, request, is_allowed) in [
        (Method::POST, format!("{rewritten}; {json}"), true),
        (Method::POST, format!("host: backend; {json}"), true),
        (Method::DELETE, rewritten.to_owned(), true),
        (Method::POST, without_port.to_owned(), true),
        (Method::POST, format!("{rewritten}; x-forwarded-host: logs.example"), true),
        (Method::POST, rewritten.to_owned(), false),
        (Method::POST, format!("{rewritten}; content-type: Text/Plain;application/json"), false),
        (Method::POST, format!("{rewritten}; content-type: text/ping"), false),
        (Method::POST, format!("{rewritten}; authorization: Basic YTpi; x-scope-orgid: a"), false),
        (Method::POST, format!("{rewritten}; {json}; sec-fetch-site: cross-site"), false),
        (Method::POST, format!("{without_port}; sec-fetch-site: same-site"), false),
        (Method::POST, "host: other.example; connection: close".to_owned(), false),
        (Method::POST, "host: logs.example:9090; connection: close".to_owned(), false),
        (Method::POST, format!("host: logs.example; connection: keep-alive; {json}"), false),
    ] {
        let request = headers(&format!("{BROWSER}; origin: http://logs.example:8080; {request}"));
        assert_eq!(local("", "").check_change(&method, &request).is_ok(), is_allowed, "{method} {request:?}");
    }
}

#[test]
fn variables_are_lists_with_or_without_brackets() {
    assert_eq!(AllowLists::parse("", ""), AllowLists::default());
    assert_eq!(AllowLists::parse("[]", "[]").hosts, Some(Vec::new()));

    let lists = AllowLists::parse("[A.example., 'b']", "HTTPS://App.example:443/, http://[::1]");
    assert_eq!(lists.hosts.unwrap(), ["a.example", "b"]);
    assert_eq!(lists.origins, ["https://app.example", "http://[::1]"]);
}

#[test]
fn origin_of_a_site_is_refused_at_a_local_port_unless_listed() {
    let rebound = headers("host: site.example; origin: http://site.example");
    assert!(local("", "").check_local_origin(&rebound).is_err());
    assert!(local("", "http://site.example").check_local_origin(&rebound).is_ok());
    assert!(local("", "").check_local_origin(&headers("origin: http://127.0.0.1:3100")).is_ok());
}
