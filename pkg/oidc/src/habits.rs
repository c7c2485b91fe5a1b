//! Deviations from OAuth that well-known providers have.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::AUTHORIZATION;
use oauth2::{HttpRequest, HttpResponse};
use serde_json::{Map, Value};

/// Returns a request with the client in its form in place of its header, if it has one there.
/// Glewlwyd does not undo the escapes in the header, and others look only at the form.
pub(crate) fn with_secret_in_form(request: &HttpRequest) -> Option<HttpRequest> {
    let mut request = request.clone();
    let header = request.headers_mut().remove(AUTHORIZATION)?;
    let escaped = String::from_utf8(STANDARD.decode(header.to_str().ok()?.strip_prefix("Basic ")?).ok()?).ok()?;
    let (id, secret) = escaped.split_once(':')?;

    let form = request.body_mut();
    if !form.split(|byte| *byte == b'&').any(|pair| pair.starts_with(b"client_id=")) {
        form.extend(format!("&client_id={id}").bytes());
    }
    form.extend(format!("&client_secret={secret}").bytes());
    Some(request)
}

/// Returns a request without the escapes in its header, if that has any.
pub(crate) fn with_unescaped_secret(request: &HttpRequest) -> Option<HttpRequest> {
    let mut request = request.clone();
    let header = request.headers_mut().get_mut(AUTHORIZATION)?;
    let escaped = STANDARD.decode(header.to_str().ok()?.strip_prefix("Basic ")?).ok()?;
    let (plain, _) =
        oauth2::url::form_urlencoded::parse(&escaped).next().filter(|(plain, _)| plain.as_bytes() != escaped)?;

    *header = format!("Basic {}", STANDARD.encode(&*plain)).parse().ok()?;
    Some(request)
}

/// Returns true if a provider has not recognized the client.
pub(crate) fn refuses_client(response: &HttpResponse) -> bool {
    let answer: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    match answer["error"].as_str() {
        Some("invalid_client" | "unauthorized_client") => true,
        Some("invalid_request") => answer["error_description"].as_str().is_some_and(|text| text.contains("client_")),
        Some(_) => false,
        None => matches!(response.status().as_u16(), 401 | 403),
    }
}

/// Turns seconds that are written as text into numbers. Entra ID's endpoints of version 1 send
/// them.
pub(crate) fn with_numbers(body: Vec<u8>) -> Vec<u8> {
    let Ok(mut answer) = serde_json::from_slice::<Map<String, Value>>(&body) else { return body };
    for name in ["expires_in", "interval"] {
        if let Some(value) = answer.get_mut(name)
            && let Some(seconds) = value.as_str().and_then(|text| text.parse::<u64>().ok())
        {
            *value = seconds.into();
        }
    }
    Value::from(answer).to_string().into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_moves_to_the_form_with_its_escapes() {
        for form in ["code=c", "code=c&client_id=logs"] {
            let header = format!("Basic {}", STANDARD.encode("logs:q8%2BZk%3A"));
            let request = http::Request::post("/").header(AUTHORIZATION, header).body(form.into()).unwrap();
            let moved = with_secret_in_form(&request).unwrap();

            assert_eq!(moved.body(), b"code=c&client_id=logs&client_secret=q8%2BZk%3A");
            assert!(with_secret_in_form(&moved).is_none());
        }
    }

    #[test]
    fn only_a_refused_client_is_tried_again() {
        for (error, expected) in
            [("unauthorized_client", true), ("authorization_pending", false), ("invalid_grant", false)]
        {
            let response = http::Response::builder().status(403).body(format!(r#"{{"error":"{error}"}}"#).into());
            assert_eq!(refuses_client(&response.unwrap()), expected, "{error}");
        }
    }

    #[test]
    fn seconds_may_be_text() {
        let body = with_numbers(br#"{"expires_in":"3599","interval":"5","user_code":"1234"}"#.into());
        assert_eq!(body, br#"{"expires_in":3599,"interval":5,"user_code":"1234"}"#);
    }
}
