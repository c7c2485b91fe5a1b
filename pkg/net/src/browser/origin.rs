//! The page for which a browser sends a request, from `Origin`, `Sec-Fetch-Site` and `Referer`.

use hyper::header::{CONNECTION, CONTENT_TYPE, HOST, HeaderValue, ORIGIN, REFERER};
use hyper::{HeaderMap, Method};

use super::host::is_proxied;
use super::{FETCH_SITE, is_browser, text};

/// The content types of pushes. Browsers send them to another origin only after a preflight, unlike
/// those of forms, and those of their own reports such as `text/ping`.
const PREFLIGHTED_TYPES: [&str; 3] = ["application/json", "application/x-protobuf", "application/x-ndjson"];

/// Returns the origin of a request, unless it is that of the listener or is listed by name.
#[must_use]
pub fn find_foreign_origin<'h>(allowed: &[String], headers: &'h HeaderMap) -> Option<&'h HeaderValue> {
    // The browser knows the address that it has called, also if a proxy rewrites `Host`.
    if text(headers, FETCH_SITE) == "same-origin" {
        return None;
    }

    headers
        .get_all(ORIGIN)
        .iter()
        .find(|origin| !origin.to_str().is_ok_and(|origin| is_known(allowed, origin, headers)))
}

/// Returns true for a change by the proxy's own page, if the proxy has not passed `Host` on whole.
/// Over plain HTTP, browsers do not say whether an origin is the own one.
pub(super) fn is_own_page_of_proxy(method: &Method, headers: &HeaderMap) -> bool {
    let origin = text(headers, ORIGIN);
    let Some(authority) = origin.strip_prefix("http://") else { return false };

    // With `Connection ""`, nginx shows only in `Host`, which is the name of its upstream block.
    let names_upstream = !headers.contains_key(CONNECTION) && !text(headers, HOST).contains([':', '.']);
    if headers.contains_key(FETCH_SITE) || !is_browser(headers) || !(is_proxied(headers) || names_upstream) {
        return false;
    }

    // `$host` of nginx lacks the port.
    let name = authority.trim_end_matches(|c: char| c.is_ascii_digit()).strip_suffix(':').unwrap_or(authority);
    is_own(&format!("http://{name}"), headers) || needs_preflight(method, headers)
}

/// Returns true if a page of another origin can send a request only after a preflight, which it
/// does not pass. Only what no proxy adds counts, so headers such as `Authorization` do not.
fn needs_preflight(method: &Method, headers: &HeaderMap) -> bool {
    let content_type = text(headers, CONTENT_TYPE).split(';').next().unwrap_or_default().trim();
    PREFLIGHTED_TYPES.contains(&content_type) || !matches!(*method, Method::GET | Method::HEAD | Method::POST)
}

/// Returns true if the list has this very item; `*` matches only itself.
#[must_use]
pub fn is_listed_origin(allowed: &[String], origin: &[u8]) -> bool {
    allowed.iter().any(|listed| listed.as_bytes().eq_ignore_ascii_case(origin))
}

/// Returns true if a request without `Origin` may be from a page that is not allowed. Links, images
/// and frames send such requests.
pub(super) fn may_hide_foreign_page(allowed: &[String], method: &Method, headers: &HeaderMap) -> bool {
    let referrer = origin_of(text(headers, REFERER));
    match text(headers, FETCH_SITE) {
        // `none` stands for an address that the user has typed.
        "same-origin" | "none" => false,
        // Plain HTTP has no such header, except to loopback. Other methods would have an origin.
        "" => method.is_safe() && is_browser(headers) && !is_known(allowed, referrer, headers),
        _ => !is_listed_origin(allowed, referrer.as_bytes()),
    }
}

/// Writes an origin as browsers do: in lower case, without a slash and the scheme's own port.
pub(super) fn normalize(origin: &str) -> String {
    let origin = origin.trim_end_matches('/').to_ascii_lowercase();
    origin.strip_suffix(default_port(&origin)).unwrap_or(&origin).to_owned()
}

fn default_port(origin: &str) -> &'static str {
    if origin.starts_with("https:") { ":443" } else { ":80" }
}

/// An address without its path.
fn origin_of(url: &str) -> &str {
    url.match_indices('/').nth(2).map_or(url, |(path, _)| &url[..path])
}

fn is_known(allowed: &[String], origin: &str, headers: &HeaderMap) -> bool {
    is_listed_origin(allowed, origin.as_bytes()) || is_own(origin, headers)
}

fn is_own(origin: &str, headers: &HeaderMap) -> bool {
    let origin = normalize(origin);
    let Some((scheme, _)) = origin.split_once("://") else { return false };

    // A page of another origin can set this header only after a preflight, which it does not pass.
    let forwarded = text(headers, "x-forwarded-host").split(',').next().unwrap_or_default().trim();
    [text(headers, HOST), forwarded].into_iter().any(|host| normalize(&format!("{scheme}://{host}")) == origin)
}
