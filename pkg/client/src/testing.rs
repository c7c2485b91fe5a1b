//! Servers for tests: a scripted Loki for pushes and tails, and a port that refuses connections.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{SinkExt as _, StreamExt as _};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::header::{CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, UPGRADE};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tailwater_wire::compress::{self, BodyLimits};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role};

use crate::{Endpoint, EndpointOptions};

/// Script of one tail connection.
pub enum TailScript {
    /// Refuses the tail with a status and a text.
    Refuse(u16, &'static str),
    /// Sends frames, then drops the connection without a close frame.
    ThenCut(Vec<String>),
    /// Sends frames, then closes the connection with a reason.
    ThenClose(Vec<String>, &'static str),
    /// Sends frames, then keeps the connection open.
    ThenStay(Vec<String>),
}

#[derive(Default)]
struct FakeLokiState {
    tails: VecDeque<TailScript>,
    /// Responses to the next pushes. Later pushes are answered 204.
    pushes: VecDeque<(u16, &'static str)>,
    requests: Vec<String>,
    bodies: Vec<Bytes>,
}

/// A scripted Loki. It stops when dropped.
pub struct FakeLoki {
    address: SocketAddr,
    state: Arc<Mutex<FakeLokiState>>,
    _tasks: JoinSet<()>,
}

impl FakeLoki {
    /// Starts the server on a free port.
    pub async fn start(tails: Vec<TailScript>, pushes: Vec<(u16, &'static str)>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let state = Arc::new(Mutex::new(FakeLokiState {
            tails: tails.into(),
            pushes: pushes.into(),
            ..FakeLokiState::default()
        }));

        let mut tasks = JoinSet::new();
        let shared = Arc::clone(&state);
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let state = Arc::clone(&shared);
                connections.spawn(async move {
                    let service = service_fn(move |request| serve_request(request, Arc::clone(&state)));
                    let connection =
                        hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service);
                    let _ended = connection.with_upgrades().await;
                });
            }
        });

        Self { address, state, _tasks: tasks }
    }

    /// The endpoint of this server.
    pub fn endpoint(&self) -> Arc<Endpoint> {
        Arc::new(EndpointOptions::local(self.address).endpoint().unwrap())
    }

    /// Path and query of every request so far.
    pub fn requests(&self) -> Vec<String> {
        self.state.lock().requests.clone()
    }

    /// Entries of all pushes that were answered 204.
    pub fn stored(&self) -> Vec<(String, i64, Vec<u8>)> {
        self.state.lock().bodies.iter().flat_map(|body| lines_of_body(body)).collect()
    }
}

/// A port that refuses connections until this value is dropped, because it is bound and nobody
/// listens.
#[cfg(test)]
pub(crate) struct RefusingPort(tokio::net::TcpSocket);

#[cfg(test)]
impl RefusingPort {
    pub(crate) fn new() -> Self {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        Self(socket)
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.0.local_addr().unwrap()
    }

    pub(crate) fn endpoint(&self) -> Arc<Endpoint> {
        Arc::new(EndpointOptions::local(self.address()).endpoint().unwrap())
    }
}

async fn serve_request(
    request: Request<Incoming>,
    state: Arc<Mutex<FakeLokiState>>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    state.lock().requests.push(request.uri().to_string());
    let text = |status: u16, text: &'static str| {
        Ok(Response::builder().status(status).body(Full::new(Bytes::from_static(text.as_bytes()))).unwrap())
    };

    if request.uri().path() == "/loki/api/v1/push" {
        let body = request.into_body().collect().await.unwrap().to_bytes();
        let mut state = state.lock();
        let (status, reply) = state.pushes.pop_front().unwrap_or((204, ""));
        if status == 204 {
            state.bodies.push(body);
        }
        return text(status, reply);
    }

    let Some(script) = state.lock().tails.pop_front() else { return text(503, "the script is over") };
    if let TailScript::Refuse(status, reply) = script {
        return text(status, reply);
    }

    let key = request.headers()[SEC_WEBSOCKET_KEY].clone();
    tokio::spawn(async move {
        let upgraded = hyper::upgrade::on(request).await.unwrap();
        run_script(script, WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Server, None).await).await;
    });

    let response = Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, "websocket")
        .header(SEC_WEBSOCKET_ACCEPT, derive_accept_key(key.as_bytes()));
    Ok(response.body(Full::default()).unwrap())
}

async fn run_script<S>(script: TailScript, mut socket: WebSocketStream<S>)
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    let frames = match &script {
        TailScript::Refuse(..) => return,
        TailScript::ThenCut(frames) | TailScript::ThenClose(frames, _) | TailScript::ThenStay(frames) => frames,
    };
    for frame in frames {
        socket.send(Message::text(frame.as_str())).await.unwrap();
    }

    match script {
        TailScript::Refuse(..) | TailScript::ThenCut(_) => return,
        TailScript::ThenClose(_, reason) => {
            let frame = CloseFrame { code: CloseCode::Error, reason: reason.into() };
            let _gone = socket.close(Some(frame)).await;
        }
        TailScript::ThenStay(_) => {}
    }

    while let Some(Ok(_)) = socket.next().await {}
}

/// A frame with an entry of the stream `{app="a"}` for each time and line.
pub fn frame(entries: &[(i64, &str)]) -> String {
    let streams: Vec<_> = entries
        .iter()
        .map(|(at, line)| serde_json::json!({"stream": {"app": "a"}, "values": [[at.to_string(), line]]}))
        .collect();
    serde_json::json!({ "streams": streams }).to_string()
}

/// Labels, time and line of each entry of a push body.
pub fn lines_of_body(body: &[u8]) -> Vec<(String, i64, Vec<u8>)> {
    let raw = compress::snappy(body, &BodyLimits::default()).unwrap();
    let push = tailwater_wire::push::decode_protobuf(Bytes::from(raw)).unwrap();
    let mut lines = Vec::new();
    for stream in push.streams() {
        let labels = String::from_utf8(push.labels(stream).to_vec()).unwrap();
        for entry in push.entries(stream) {
            lines.push((labels.clone(), entry.timestamp, push.line(entry).to_vec()));
        }
    }
    lines
}
