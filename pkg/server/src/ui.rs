//! The web page at `/ui/`. Its files need no tenant.
//!
//! Redirects are relative, so the page works under any prefix that a proxy strips.
//!
//! Other origins may frame only the page with `embed=1`, which shows nothing but the log.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, IF_NONE_MATCH, LOCATION,
    REFERRER_POLICY, VARY, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use tailwater_ui::{Caching, File, Files, HASH};

use crate::LoadState;
use crate::api_error::ApiError;
use crate::app::App;
use crate::http::response::{self, TEXT};
use crate::read::query_string;

pub(crate) const PASS_PATH: &str = "/ui/pass";

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    worker-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'self'; \
    require-trusted-types-for 'script'; trusted-types worker";

const OWN_FRAMES: &str = "frame-ancestors 'self'";

/// Scripts have these headers too, because a worker takes its policy from its own response.
const SECURITY_HEADERS: [(HeaderName, &str); 4] = [
    (CONTENT_SECURITY_POLICY, POLICY),
    (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (REFERRER_POLICY, "same-origin"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
];

/// `/ui/` and the files below it.
pub(crate) async fn file(State(app): State<Arc<App>>, uri: Uri, headers: HeaderMap) -> Response {
    let path = uri.path().strip_prefix("/ui/").unwrap_or_default();
    let state = app.load_state.lock().clone();
    if let Some(LoadState { view, progress, .. }) = &state
        && path == "loading"
    {
        let body =
            response::ok(response::JSON_UTF8, serde_json::json!({ "view": view, "progress": progress }).to_string());
        return (SECURITY_HEADERS, [(CACHE_CONTROL, "no-store")], body).into_response();
    }

    if let Some(LoadState { view, .. }) = &state
        && path.is_empty()
        && query_string(&uri, &headers).is_empty()
    {
        return redirect_to(&format!("./?{view}"));
    }

    let server = &app.config.server;
    let files = Files::of_build();
    let is_index = matches!(path, "" | "index.html");
    let file = if is_index && !server.trace_url.is_empty() {
        files.index_with_trace_url(&server.trace_url)
    } else {
        files.get(path, response::accepts_gzip(&headers))
    };

    let mut response = (SECURITY_HEADERS, file_response(file, &headers)).into_response();
    if is_index
        && is_embedded(&query_string(&uri, &headers))
        && let Some(policy) = policy_for_frames(&server.allowed_frame_origins)
    {
        response.headers_mut().insert(CONTENT_SECURITY_POLICY, policy);
    }
    response
}

/// Returns true if the page reads the query as `embed=1`. It takes the first value of a name, and
/// decodes names, so an encoded name before the parameter counts as another value.
fn is_embedded(query: &str) -> bool {
    let may_be_embed = |pair: &&str| pair.split('=').next().is_some_and(|name| name == "embed" || name.contains('%'));
    query.split('&').find(may_be_embed) == Some("embed=1")
}

fn policy_for_frames(origins: &[String]) -> Option<HeaderValue> {
    if origins.is_empty() {
        return None;
    }

    let ancestors = format!("{OWN_FRAMES} {}", origins.join(" "));
    HeaderValue::from_bytes(POLICY.replace(OWN_FRAMES, &ancestors).as_bytes()).ok()
}

/// `/ui/pass`; see [`crate::pass`].
pub(crate) async fn pass(State(app): State<Arc<App>>) -> Response {
    let pass = response::ok(TEXT, app.passes.issue(app.clock.now()));
    (SECURITY_HEADERS, [(CACHE_CONTROL, "no-store")], pass).into_response()
}

/// `/ui`, and `/` for browsers.
pub(crate) async fn redirect(uri: Uri, headers: HeaderMap) -> Response {
    let query = query_string(&uri, &headers);
    let location = if query.is_empty() { "ui/".to_owned() } else { format!("ui/?{query}") };
    redirect_to(&location)
}

fn redirect_to(location: &str) -> Response {
    (StatusCode::FOUND, [(LOCATION, location.as_bytes())], [(CACHE_CONTROL, "no-store")]).into_response()
}

/// Returns true if a browser navigates to `/`.
pub(crate) fn is_browser_at_root(method: &Method, uri: &Uri, headers: &HeaderMap) -> bool {
    let is_html = |item: &str| item.split(';').next().is_some_and(|name| name.trim().eq_ignore_ascii_case("text/html"));
    matches!(*method, Method::GET | Method::HEAD) && uri.path() == "/" && list_items(headers, ACCEPT).any(is_html)
}

fn file_response(file: Option<File>, headers: &HeaderMap) -> Response {
    let Some(file) = file else {
        // During a rolling upgrade another node has the file, so no cache may keep this response.
        return ([(CACHE_CONTROL, "no-store")], ApiError::not_found()).into_response();
    };

    let lifetime = match file.caching {
        Caching::Immutable => "public, max-age=31536000, immutable",
        Caching::Revalidate | Caching::Never => "no-cache",
    };
    let caching = [(CACHE_CONTROL, lifetime), (VARY, "Accept-Encoding")];
    // The tag is weak, because both encodings share it.
    let etag = (file.caching != Caching::Never).then(|| [(ETAG, format!("W/\"{HASH}\""))]);
    let is_current = |tag: &str| tag == "*" || tag.trim_start_matches("W/").trim_matches('"') == HASH;
    if etag.is_some() && list_items(headers, IF_NONE_MATCH).any(is_current) {
        return (StatusCode::NOT_MODIFIED, caching, etag, ()).into_response();
    }

    let encoding = file.is_gzip.then_some([(CONTENT_ENCODING, "gzip")]);
    (caching, etag, encoding, [(CONTENT_TYPE, file.content_type)], Body::from(file.content)).into_response()
}

fn list_items(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    headers.get_all(name).into_iter().flat_map(|value| value.to_str().unwrap_or_default().split(',')).map(str::trim)
}

#[cfg(test)]
mod tests {
    use axum::http::header::ACCEPT_ENCODING;

    use super::*;

    fn get(path: &str, name: HeaderName, value: &str) -> Response {
        let headers = HeaderMap::from_iter([(name, value.parse().unwrap())]);
        file_response(Files::Embedded.get(path, response::accepts_gzip(&headers)), &headers)
    }

    #[test]
    fn hashed_files_are_immutable_and_compressed() {
        let path = format!("a/{HASH}/worker.js");
        let response = get(&path, ACCEPT_ENCODING, "gzip, br");
        assert_eq!(response.headers()[CACHE_CONTROL], "public, max-age=31536000, immutable");
        assert_eq!(response.headers()[CONTENT_ENCODING], "gzip");
        assert_eq!(response.headers()[VARY], "Accept-Encoding");
        assert!(!get(&path, ACCEPT_ENCODING, "br").headers().contains_key(CONTENT_ENCODING));
    }

    #[test]
    fn index_and_loader_are_revalidated() {
        for path in ["", "start.js"] {
            let first = get(path, IF_NONE_MATCH, "\"older\"");
            assert_eq!(first.status(), 200);
            assert_eq!(first.headers()[CACHE_CONTROL], "no-cache");
            let etag = first.headers()[ETAG].to_str().unwrap();
            let second = get(path, IF_NONE_MATCH, &format!("\"older\", {etag}"));
            assert_eq!(second.status(), 304);
            assert_eq!(second.headers()[ETAG], etag);
        }
    }
}
