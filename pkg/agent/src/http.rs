//! Pushes over HTTP, and decides which responses are final.

use std::time::Duration;

use hyper::StatusCode;
use tailwater_client::push::sender::{PROTOBUF_CONTENT_TYPE, PUSH_PATH};
use tailwater_client::{HttpClient, hint};

use crate::{Body, Destination, Response};

const MAX_REASON_CHARS: usize = 400;
const MAX_RETRY_AFTER: u64 = 300;

impl Destination for HttpClient {
    async fn prepare(&mut self) {
        self.connect_early().await;
    }

    async fn push(&mut self, body: &Body) -> Response {
        push_once(self, PROTOBUF_CONTENT_TYPE, body.bytes.clone()).await
    }
}

/// Sends a push in any format once.
pub async fn push_once(client: &mut HttpClient, content_type: &'static str, body: bytes::Bytes) -> Response {
    let first_line =
        |text: &str| text.lines().next().unwrap_or_default().chars().take(MAX_REASON_CHARS).collect::<String>();
    let response = match client.post(PUSH_PATH, content_type, body).await {
        Ok(response) if response.status.is_success() => return Response::Stored,
        Ok(response) => response,
        Err(error) => return Response::Failed(first_line(&error.to_string())),
    };
    let status = response.status;
    let body = response.text();
    let text = format!("{status}: {}{}", first_line(&body), hint(status, &body).replace("\n ", ";"));
    let number = |name: &str| response.headers.get(name).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
    let refused = number("x-tailwater-refused-lines");
    // Proxies and TLS ports also answer 400, and servers do so for an invalid tenant.
    let is_misdirected =
        body.starts_with('<') || ["HTTPS", "tenant ID", "org ID"].iter().any(|word| body.contains(word));
    match status {
        StatusCode::PAYLOAD_TOO_LARGE => Response::TooLarge(text),
        StatusCode::BAD_REQUEST if body.contains("message size too large") => Response::TooLarge(text),
        StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY if refused.is_some() || !is_misdirected => {
            Response::Refused(text, refused)
        }
        StatusCode::TOO_MANY_REQUESTS => Response::Throttled(
            text,
            number("retry-after").map(|seconds| Duration::from_secs(seconds.clamp(1, MAX_RETRY_AFTER))),
        ),
        // A wrong address or password is repaired some day, and the lines must still be there.
        _ => Response::Failed(text),
    }
}
