//! The endpoints with which a receiver in a cluster hands its capture over. They exist only with
//! `--fetch-token`, and need that token.

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::header::AUTHORIZATION;
use hyper::{Method, Request, Response, StatusCode};
use ring::digest::{SHA256, digest};
use tailwater_capture::{Cursor, Piece};

use super::receiver::Receiver;

/// Takes a cursor as JSON, and answers with the lines after it.
pub(in crate::capture) const LINES_PATH: &str = "/api/v1/capture/lines";
/// Makes the receiver refuse all further pushes.
pub(in crate::capture) const CLOSE_PATH: &str = "/api/v1/capture/close";
pub(in crate::capture) const CURSOR_HEADER: &str = "x-tailwater-cursor";
pub(in crate::capture) const MISSING_HEADER: &str = "x-tailwater-missing-lines";
const MAX_CURSOR_BYTES: usize = 4 << 10;

fn refusal(status: StatusCode, text: &str) -> Response<String> {
    let mut response = Response::new(format!("{text}\n"));
    *response.status_mut() = status;
    response
}

pub(super) async fn respond(receiver: &Arc<Receiver>, token: &str, request: Request<Incoming>) -> Response<String> {
    let ((head, body), receiver) = (request.into_parts(), Arc::clone(receiver));
    let given =
        head.headers.get(AUTHORIZATION).and_then(|value| value.as_bytes().strip_prefix(b"Bearer ")).unwrap_or_default();
    // The time of comparing hashes says nothing about the token.
    if digest(&SHA256, given).as_ref() != digest(&SHA256, token.as_bytes()).as_ref() || head.method != Method::POST {
        return refusal(StatusCode::FORBIDDEN, "this needs POST with the token of --fetch-token");
    }
    let body =
        Limited::new(body, MAX_CURSOR_BYTES).collect().await.map_or_else(|_| Bytes::new(), |body| body.to_bytes());
    let Ok(cursor) = serde_json::from_slice::<Cursor>(&body) else {
        return refusal(StatusCode::BAD_REQUEST, "the body is no cursor");
    };
    let answer = tokio::task::spawn_blocking(move || {
        if head.uri.path() == CLOSE_PATH {
            receiver.close();
            return Ok(Response::new(String::new()));
        }
        let Piece { text, missing, next } =
            receiver.listing().and_then(|listing| listing.read(&cursor)).map_err(|e| e.to_string())?;
        let response = Response::builder().header(CURSOR_HEADER, serde_json::to_string(&next).unwrap_or_default());
        let text =
            String::from_utf8(text).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned());
        response.header(MISSING_HEADER, missing).body(text).map_err(|error| error.to_string())
    });
    answer
        .await
        .map_err(|error| error.to_string())
        .flatten()
        .unwrap_or_else(|text| refusal(StatusCode::SERVICE_UNAVAILABLE, &text))
}
