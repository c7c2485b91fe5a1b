//! Successful responses, compressed if the client accepts it. Errors are in [`crate::api_error`]
//! and are never compressed.

use std::io::Write;

use axum::body::Body;
use axum::http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE, VARY};
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;

/// Content type of the read endpoints.
pub(crate) const JSON_UTF8: &str = "application/json; charset=UTF-8";

pub(crate) const TEXT: &str = "text/plain; charset=utf-8";

/// Larger responses are compressed on a blocking thread.
const INLINE_GZIP_BYTES: usize = 64 << 10;

/// A response with status 200.
pub(crate) fn ok(content_type: &'static str, body: impl Into<Bytes>) -> Response {
    let mut response = Response::new(Body::from(body.into()));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// A response with status 200, compressed if `accepted`.
pub(crate) async fn ok_compressed(content_type: &'static str, body: Bytes, accepted: bool) -> Response {
    let packed = if accepted { compress(&body).await } else { None };
    let is_compressed = packed.is_some();

    let mut response = ok(content_type, packed.unwrap_or(body));
    response.headers_mut().insert(VARY, HeaderValue::from_static("Accept-Encoding"));
    if is_compressed {
        response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    response
}

/// Returns `None` for an empty body, and if the runtime shuts down.
async fn compress(body: &Bytes) -> Option<Bytes> {
    if body.is_empty() {
        return None;
    }
    if body.len() <= INLINE_GZIP_BYTES {
        return Some(gzip(body));
    }

    let plain = body.clone();
    tokio::task::spawn_blocking(move || gzip(&plain)).await.ok()
}

fn gzip(plain: &[u8]) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::with_capacity(plain.len() / 4 + 64), Compression::fast());
    // Writing to memory does not fail.
    let _written = encoder.write_all(plain);
    encoder.finish().unwrap_or_default().into()
}

/// Returns true if a request accepts gzip, by name or with `*`, and with a weight above zero.
pub(crate) fn accepts_gzip(headers: &HeaderMap) -> bool {
    let mut any = false;
    for value in headers.get_all(ACCEPT_ENCODING) {
        for item in value.to_str().unwrap_or_default().split(',') {
            let mut parts = item.split(';').map(str::trim);
            let coding = parts.next().unwrap_or_default();
            let refused = parts
                .filter_map(|p| p.strip_prefix("q=").or_else(|| p.strip_prefix("Q=")))
                .any(|q| q.parse::<f32>().is_ok_and(|q| q == 0.0));
            if coding.eq_ignore_ascii_case("gzip") {
                return !refused;
            }
            any |= coding == "*" && !refused;
        }
    }
    any
}

/// Adds the field `warnings` to a JSON object, unless there are none.
pub(crate) fn add_warnings(body: &mut Vec<u8>, warnings: &[String]) {
    if warnings.is_empty() {
        return;
    }

    let Some(end) = body.iter().rposition(|byte| *byte == b'}') else { return };
    let comma = if body[..end].trim_ascii_end().ends_with(b"{") { "" } else { "," };
    body.splice(end..end, format!(r#"{comma}"warnings":{}"#, serde_json::json!(warnings)).into_bytes());
}

/// Like [`add_warnings`] for a body that may have warnings already.
pub(crate) fn join_warnings(body: &mut Vec<u8>, warnings: &[String]) {
    // Quotes within strings are escaped, so only a key matches.
    const KEY: &[u8] = br#""warnings":[""#;

    if warnings.is_empty() {
        return;
    }
    let Some(key) = body.windows(KEY.len()).rposition(|window| window == KEY) else {
        return add_warnings(body, warnings);
    };

    let first = key + KEY.len() - 1;
    let items: String = warnings.iter().map(|warning| format!("{},", serde_json::json!(warning))).collect();
    body.splice(first..first, items.into_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_join_those_of_the_body() {
        let mut body = br#"{"data":["\"warnings\":[\""]}"#.to_vec();
        join_warnings(&mut body, &["a".to_owned()]);
        join_warnings(&mut body, &["b".to_owned()]);
        assert_eq!(body, br#"{"data":["\"warnings\":[\""],"warnings":["b","a"]}"#);
    }

    #[test]
    fn gzip_is_used_only_if_accepted() {
        let accepts = |value: &'static str| {
            accepts_gzip(&HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static(value))]))
        };
        assert!(accepts("gzip"));
        assert!(accepts("br, GZIP;q=0.5, *;q=0"));
        assert!(accepts("*"));
        assert!(!accepts("br, deflate"));
        assert!(!accepts("gzip;q=0"));
        assert!(!accepts("gzip; q=0.0, *"));
        assert!(!accepts_gzip(&HeaderMap::new()));
    }

    #[tokio::test]
    async fn compressed_responses_unpack_to_the_original_body() {
        let long = Bytes::from(vec![b'a'; INLINE_GZIP_BYTES + 1]);
        for plain in [Bytes::from_static(b"{}"), long] {
            let response = ok_compressed(JSON_UTF8, plain.clone(), true).await;
            assert_eq!(response.headers()[CONTENT_ENCODING], "gzip");
            assert_eq!(response.headers()[VARY], "Accept-Encoding");
            let packed = axum::body::to_bytes(response.into_body(), 1 << 20).await.unwrap();
            let mut unpacked = Vec::new();
            std::io::Read::read_to_end(&mut flate2::read::GzDecoder::new(&packed[..]), &mut unpacked).unwrap();
            assert_eq!(unpacked, plain);
        }
    }
}
