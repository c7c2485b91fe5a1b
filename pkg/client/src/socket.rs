//! WebSocket connections. The handshake uses the HTTP client, so that the whole text of a refusal
//! is available.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::client::conn::http1;
use hyper::header::{
    CONNECTION, HOST, RETRY_AFTER, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION, UPGRADE, USER_AGENT,
};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

use super::http::{USER_AGENT_VALUE, error_chain};
use super::tls::MaybeTlsStream;
use super::{ClientError, Endpoint};

/// Servers read the history of a tail only after the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_MESSAGE_BYTES: usize = 64 << 20;
const MAX_REFUSAL_BYTES: usize = 64 << 10;

/// An open WebSocket.
pub type Socket = WebSocketStream<MaybeTlsStream>;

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
pub async fn open_or_wait(
    endpoint: &Endpoint,
    target: &str,
    read_buffer: usize,
) -> Result<Socket, (ClientError, Option<Duration>)> {
    let (address, mut retry_after) = (endpoint.address(), None);
    let stream = endpoint.connect().await.map_err(|error| (error, None))?;
    let opened = timeout(HANDSHAKE_TIMEOUT, handshake(endpoint, stream, target, read_buffer, &mut retry_after)).await;
    let reason = format!("no answer to the WebSocket handshake within {} s", HANDSHAKE_TIMEOUT.as_secs());
    opened.unwrap_or(Err(ClientError::Transport { address, reason })).map_err(|error| (error, retry_after))
}

async fn handshake(
    endpoint: &Endpoint,
    stream: MaybeTlsStream,
    target: &str,
    read_buffer: usize,
    retry_after: &mut Option<Duration>,
) -> Result<Socket, ClientError> {
    let transport_error = |reason: String| ClientError::Transport { address: endpoint.address(), reason };
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(|e| transport_error(error_chain(&e)))?;
    let connection_task = tokio::spawn(async move {
        // Errors of the connection also fail the pending handshake, which reports them.
        let _ended = connection.with_upgrades().await;
    });
    let key = generate_key();
    let mut request = Request::builder()
        .uri(target)
        .header(HOST, endpoint.address())
        .header(USER_AGENT, USER_AGENT_VALUE)
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, "websocket")
        .header(SEC_WEBSOCKET_VERSION, "13")
        .header(SEC_WEBSOCKET_KEY, &key)
        .header("x-loki-response-encoding-flags", "categorize-labels")
        .body(Empty::<Bytes>::new())
        .map_err(|e| transport_error(e.to_string()))?;
    endpoint.add_headers(request.headers_mut());
    let response = sender.send_request(request).await.map_err(|e| transport_error(error_chain(&e)))?;
    let status = response.status();
    if status != StatusCode::SWITCHING_PROTOCOLS {
        let seconds = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
        *retry_after = seconds.map(Duration::from_secs);
        let body = Limited::new(response.into_body(), MAX_REFUSAL_BYTES).collect().await;
        connection_task.abort();
        let text = body.map(|b| String::from_utf8_lossy(&b.to_bytes()).trim_end().to_owned()).unwrap_or_default();
        return Err(ClientError::Refused { status, text });
    }
    if response.headers().get(SEC_WEBSOCKET_ACCEPT).map(|v| v.as_bytes())
        != Some(derive_accept_key(key.as_bytes()).as_bytes())
    {
        return Err(ClientError::InvalidResponse {
            address: endpoint.address(),
            reason: "the WebSocket handshake has a wrong Sec-WebSocket-Accept".to_owned(),
        });
    }
    let upgraded = hyper::upgrade::on(response).await.map_err(|e| transport_error(error_chain(&e)))?;
    let parts = upgraded
        .downcast::<TokioIo<MaybeTlsStream>>()
        .map_err(|_| transport_error("the upgraded connection is not the one that was opened".to_owned()))?;
    let config = WebSocketConfig::default()
        .read_buffer_size(read_buffer)
        .max_message_size(Some(MAX_MESSAGE_BYTES))
        .max_frame_size(Some(MAX_MESSAGE_BYTES));
    let stream = parts.io.into_inner();
    let already_read = parts.read_buf.to_vec();
    Ok(WebSocketStream::from_partially_read(stream, already_read, Role::Client, Some(config)).await)
}
