//! Refusal of connections and tails for which no open files are left ([`crate::http::open_files`]).

use std::io::{Read as _, Write as _};
use std::net::Shutdown;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::UPGRADE;
use axum::middleware::{Next, from_fn};
use axum::response::IntoResponse;
use prometheus_client::metrics::counter::Counter;
use tailwater_model::LogLimiter;
use tokio::net::TcpStream;

use crate::api_error::ApiError;
use crate::http::listener::Protocol;
use crate::http::open_files;

const RETRY_AFTER_SECONDS: u32 = 1;

/// Bytes of a refused request that are discarded. Unread bytes turn the close into a reset.
const MAX_DISCARDED_BYTES: u64 = 64 << 10;

static REFUSALS: LogLimiter = LogLimiter::new(Duration::from_secs(10));

/// Refuses, counts and logs.
#[derive(Clone)]
pub(crate) struct ConnectionRefuser(pub(crate) Counter);

impl ConnectionRefuser {
    /// Counts a refusal and returns its text.
    fn record(&self) -> String {
        self.0.inc();
        let limit = open_files::limit();
        if let Some(suppressed) = REFUSALS.allow() {
            tracing::warn!(limit, suppressed, "connections and tails are rejected: raise the limit of open files");
        }
        format!("too many connections: the server is near its limit of {limit} open files (ulimit -n)")
    }

    /// Closes a connection without waiting for the client. `protocol` is that of the explanation;
    /// `None` with TLS, where it would need a handshake.
    pub(crate) fn close(&self, tcp: TcpStream, protocol: Option<Protocol>) {
        let text = self.record();
        let (Some(protocol), Ok(mut tcp)) = (protocol, tcp.into_std()) else { return };
        let response = match protocol {
            Protocol::Http => http_response(&text),
            Protocol::Grpc => go_away(&text),
        };
        // The socket does not block, and its buffer is empty.
        let _client_is_gone = tcp.write_all(&response).and_then(|()| tcp.shutdown(Shutdown::Write));
        let _would_block = std::io::copy(&mut tcp.take(MAX_DISCARDED_BYTES), &mut std::io::sink());
    }

    /// Makes a router refuse tails, which would keep their connections.
    pub(crate) fn without_tails(&self, router: Router) -> Router {
        let refuser = self.clone();
        router.layer(from_fn(move |request: Request, next: Next| {
            let is_tail =
                request.headers().get(UPGRADE).is_some_and(|to| to.as_bytes().eq_ignore_ascii_case(b"websocket"));
            let refusal = is_tail.then(|| ApiError::new(StatusCode::TOO_MANY_REQUESTS, refuser.record()));
            async move {
                match refusal {
                    Some(refusal) => refusal.retry_after(RETRY_AFTER_SECONDS).into_response(),
                    None => next.run(request).await,
                }
            }
        }))
    }
}

fn http_response(text: &str) -> Vec<u8> {
    let head = format!("HTTP/1.1 503 Service Unavailable\r\nretry-after: {RETRY_AFTER_SECONDS}\r\nconnection: close");
    format!("{head}\r\ncontent-type: text/plain; charset=utf-8\r\ncontent-length: {}\r\n\r\n{text}", text.len()).into()
}

/// The frames of an HTTP/2 server that processes nothing: empty SETTINGS, then GOAWAY with the code
/// `REFUSED_STREAM` (RFC 9113, 6.8).
fn go_away(text: &str) -> Vec<u8> {
    const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    const GOAWAY: [u8; 6] = [7, 0, 0, 0, 0, 0];
    const LAST_STREAM_AND_CODE: [u8; 8] = [0, 0, 0, 0, 0, 0, 0, 7];
    let [_, len @ ..] = ((LAST_STREAM_AND_CODE.len() + text.len()) as u32).to_be_bytes();
    [&SETTINGS[..], &len, &GOAWAY, &LAST_STREAM_AND_CODE, text.as_bytes()].concat()
}
