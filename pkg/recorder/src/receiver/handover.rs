//! The endpoints with which a receiver in a cluster hands its capture over. They exist only with
//! `--fetch-token`, and need that token.
//!
//! Invariant: a token that is the hash of a key admits only those who send that key. Others can see
//! the arguments of a pod, and receivers of 0.2.0 take the token from nowhere else.

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::header::AUTHORIZATION;
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use ring::digest::{SHA256, digest};
use tailwater_capture::{Cursor, Piece, hex};

use super::Receiver;

/// Takes a cursor as JSON, and answers with the lines after it.
pub const LINES_PATH: &str = "/api/v1/capture/lines";
/// Makes the receiver refuse all further pushes.
pub const CLOSE_PATH: &str = "/api/v1/capture/close";
/// The cursor after the lines of an answer, as JSON.
pub const CURSOR_HEADER: &str = "x-tailwater-cursor";
/// The number of lines before an answer that the disk cap has deleted unread.
pub const MISSING_HEADER: &str = "x-tailwater-missing-lines";
/// The key of which the token is the hash.
pub const KEY_HEADER: &str = "x-tailwater-fetch-key";
/// The beginning of a token that is the hash of a key.
pub const HASH_PREFIX: &str = "sha256:";
const MAX_CURSOR_BYTES: usize = 4 << 10;

/// The token that stands for a key.
#[must_use]
pub fn token_of_key(key: &[u8]) -> String {
    format!("{HASH_PREFIX}{}", hex(digest(&SHA256, key).as_ref()))
}

pub(super) async fn respond(receiver: &Arc<Receiver>, token: &str, request: Request<Incoming>) -> Response<String> {
    let (head, body) = request.into_parts();
    if !has_token(&head.headers, token) || head.method != Method::POST {
        return refusal(
            StatusCode::FORBIDDEN,
            "this needs POST with the token of --fetch-token or its key, which needs a client of 0.3.0",
        );
    }

    let body = Limited::new(body, MAX_CURSOR_BYTES).collect().await;
    let body = body.map_or_else(|_| Bytes::new(), |body| body.to_bytes());
    let Ok(cursor) = serde_json::from_slice::<Cursor>(&body) else {
        return refusal(StatusCode::BAD_REQUEST, "the body is no cursor");
    };

    let receiver = Arc::clone(receiver);
    let answer = tokio::task::spawn_blocking(move || {
        if head.uri.path() == CLOSE_PATH {
            receiver.close();
            return Ok(Response::new(String::new()));
        }
        lines_after(&receiver, &cursor)
    });

    match answer.await.map_err(|error| error.to_string()).flatten() {
        Ok(response) => response,
        Err(text) => refusal(StatusCode::SERVICE_UNAVAILABLE, &text),
    }
}

fn has_token(headers: &HeaderMap, token: &str) -> bool {
    if token.starts_with(HASH_PREFIX) {
        return headers.get(KEY_HEADER).is_some_and(|key| token_of_key(key.as_bytes()) == token);
    }

    let given = headers.get(AUTHORIZATION).and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
    // The time of comparing hashes says nothing about the token.
    digest(&SHA256, given.unwrap_or_default()).as_ref() == digest(&SHA256, token.as_bytes()).as_ref()
}

/// Reads the piece after `cursor`. Blocks.
fn lines_after(receiver: &Receiver, cursor: &Cursor) -> Result<Response<String>, String> {
    let piece = receiver.listing().and_then(|listing| listing.read(cursor));
    let Piece { text, missing, next } = piece.map_err(|error| error.to_string())?;
    let text = String::from_utf8(text).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned());

    let response = Response::builder()
        .header(CURSOR_HEADER, serde_json::to_vec(&next).unwrap_or_default())
        .header(MISSING_HEADER, missing);
    response.body(text).map_err(|error| error.to_string())
}

fn refusal(status: StatusCode, text: &str) -> Response<String> {
    let mut response = Response::new(format!("{text}\n"));
    *response.status_mut() = status;
    response
}
