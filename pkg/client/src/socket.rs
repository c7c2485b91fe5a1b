//! WebSocket connections. The handshake uses the HTTP client, so that the whole text of a refusal
//! is available.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt as _, Limited};
use hyper::header::{
    CONNECTION, HeaderValue, RETRY_AFTER, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use hyper::upgrade::Upgraded;
use hyper::{Method, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

use crate::http::categorize_labels;
use crate::transport::{ResponseBody, Transport};
use crate::{ClientError, Endpoint, TransportError};

/// Servers read the history of a tail only after the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_MESSAGE_BYTES: usize = 64 << 20;
const MAX_REFUSAL_BYTES: usize = 64 << 10;

/// An open WebSocket.
pub type Socket = WebSocketStream<TokioIo<Upgraded>>;

/// Opens a WebSocket on a target (path and query).
///
/// `read_buffer` is the size of the read buffer in bytes: the memory of an idle socket, and the
/// most that one read returns.
///
/// # Errors
/// [`ClientError::Refused`] with the server's text if the status is not 101.
pub async fn open(endpoint: &Endpoint, target: &str, read_buffer: usize) -> Result<Socket, ClientError> {
    open_or_wait(endpoint, target, read_buffer).await.map_err(|(error, _)| error)
}

/// Like [`open`]. An error comes with the `Retry-After` of a refusal.
pub fn open_or_wait<'a>(
    endpoint: &'a Endpoint,
    target: &'a str,
    read_buffer: usize,
) -> BoxFuture<'a, Result<Socket, (ClientError, Option<Duration>)>> {
    Box::pin(async move {
        let mut retry_after = None;
        let upgraded = match timeout(HANDSHAKE_TIMEOUT, upgrade(endpoint, target, &mut retry_after)).await {
            Ok(result) => result,
            Err(_) => Err(endpoint.transport_error(TransportError::UpgradeTimeout(HANDSHAKE_TIMEOUT))),
        };
        let upgraded = upgraded.map_err(|error| (error, retry_after))?;

        let config = WebSocketConfig::default()
            .read_buffer_size(read_buffer)
            .max_message_size(Some(MAX_MESSAGE_BYTES))
            .max_frame_size(Some(MAX_MESSAGE_BYTES));
        Ok(WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Client, Some(config)).await)
    })
}

/// Performs the handshake. A refusal sets `retry_after`, even if its body never ends.
async fn upgrade(
    endpoint: &Endpoint,
    target: &str,
    retry_after: &mut Option<Duration>,
) -> Result<Upgraded, ClientError> {
    let key = generate_key();
    let headers = [
        (CONNECTION, HeaderValue::from_static("Upgrade")),
        (UPGRADE, HeaderValue::from_static("websocket")),
        (SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13")),
        (SEC_WEBSOCKET_KEY, HeaderValue::from_bytes(key.as_bytes()).expect("Base64 is valid in a header")),
        categorize_labels(),
    ];
    let request = endpoint.request(Method::GET, target, headers, Bytes::new())?;

    let mut transport = Transport::default();
    let response = transport.send(endpoint, request).await?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        let seconds = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
        *retry_after = seconds.map(Duration::from_secs);
        return Err(read_refusal(response).await);
    }

    let expected = derive_accept_key(key.as_bytes());
    if response.headers().get(SEC_WEBSOCKET_ACCEPT).is_none_or(|accept| *accept != expected) {
        return Err(ClientError::InvalidResponse {
            address: endpoint.address(),
            reason: "the WebSocket handshake has a wrong Sec-WebSocket-Accept".to_owned(),
        });
    }

    hyper::upgrade::on(response).await.map_err(|error| endpoint.transport_error(TransportError::of(&error)))
}

async fn read_refusal(response: Response<ResponseBody>) -> ClientError {
    let status = response.status();
    let text = match Limited::new(response.into_body(), MAX_REFUSAL_BYTES).collect().await {
        Ok(body) => String::from_utf8_lossy(&body.to_bytes()).trim_end().to_owned(),
        Err(_) => String::new(),
    };
    ClientError::Refused { status, text }
}
