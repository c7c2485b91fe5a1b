//! A WebSocket client of `/tail`.

use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use serde_json::Value;
use tokio::net::{TcpSocket, TcpStream};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::{self, Message, client::IntoClientRequest};

use crate::client::{self, Client, Reply};
use crate::within;

/// Receive buffer of a client that reads slowly.
const SMALL_BUFFER_BYTES: u32 = 64 << 10;

/// Pause of such a client between two frames. It then takes 160 KB per second.
const SLOW_PAUSE: Duration = Duration::from_millis(200);

/// A line that a tail delivered.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TailLine {
    /// Labels as `{a="b", c="d"}`, sorted by name.
    pub labels: String,
    /// Nanoseconds since 1970.
    pub timestamp: i64,
    /// Text of the line.
    pub line: String,
}

/// Message or end of a tail.
#[derive(Clone, Debug, PartialEq)]
pub enum TailEvent {
    /// A text frame with JSON.
    Frame(Value),
    /// A ping and its payload.
    Ping(Vec<u8>),
    /// A close frame: code and reason.
    Closed(u16, String),
    /// The connection ended without a close frame.
    Gone,
}

/// Reason why a tail could not be opened.
#[derive(Debug)]
pub enum TailOpenError {
    /// The server responded with an error.
    Refused(Reply),
    /// The connection failed.
    Broken(String),
}

/// An open tail.
pub struct Tail {
    socket: WebSocketStream<TcpStream>,
}

impl Tail {
    /// Opens `target` with the headers of the client.
    ///
    /// # Errors
    /// The response, if the server refuses the handshake.
    ///
    /// # Panics
    /// If the connection fails.
    pub async fn open(client: &Client, target: &str) -> Result<Self, Reply> {
        let stream = TcpStream::connect(client.addr()).await.expect("the server listens");
        Self::open_over(stream, client, target).await
    }

    /// Opens `target` on a connection with a small receive buffer, as a slow client has it.
    ///
    /// # Errors
    /// The response, if the server refuses the handshake.
    ///
    /// # Panics
    /// If the connection fails.
    pub async fn open_with_small_buffer(client: &Client, target: &str) -> Result<Self, Reply> {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.set_recv_buffer_size(SMALL_BUFFER_BYTES).expect("the socket is open");
        let stream = socket.connect(client.addr()).await.expect("the server listens");
        Self::open_over(stream, client, target).await
    }

    async fn open_over(stream: TcpStream, client: &Client, target: &str) -> Result<Self, Reply> {
        match within("the handshake", Self::handshake(stream, client, target)).await {
            Ok(tail) => Ok(tail),
            Err(TailOpenError::Refused(reply)) => Err(reply),
            Err(TailOpenError::Broken(why)) => panic!("{target}: {why}"),
        }
    }

    /// Opens `target` on a server that may be down, without a timeout.
    ///
    /// # Errors
    /// The reason, if it cannot be opened.
    pub async fn attempt(client: &Client, target: &str) -> Result<Self, TailOpenError> {
        let stream = TcpStream::connect(client.addr()).await.map_err(|e| TailOpenError::Broken(e.to_string()))?;
        Self::handshake(stream, client, target).await
    }

    async fn handshake(stream: TcpStream, client: &Client, target: &str) -> Result<Self, TailOpenError> {
        let mut request = format!("ws://{}{target}", client.addr()).into_client_request().expect("a valid URL");
        for (name, value) in client.headers() {
            let name = tungstenite::http::HeaderName::try_from(name).expect("a valid header name");
            request.headers_mut().append(name, value.parse().expect("a valid header value"));
        }
        stream.set_nodelay(true).map_err(|e| TailOpenError::Broken(e.to_string()))?;
        let config = tungstenite::protocol::WebSocketConfig::default().max_message_size(None).max_frame_size(None);
        match tokio_tungstenite::client_async_with_config(request, stream, Some(config)).await {
            Ok((socket, _)) => Ok(Self { socket }),
            Err(tungstenite::Error::Http(answer)) => {
                let (parts, body) = answer.into_parts();
                let headers = parts.headers.iter();
                let headers = headers.map(|(n, v)| (n.to_string(), String::from_utf8_lossy(v.as_bytes()).into_owned()));
                let body = body.unwrap_or_default().into();
                Err(TailOpenError::Refused(Reply { status: parts.status.as_u16(), headers: headers.collect(), body }))
            }
            Err(e) => Err(TailOpenError::Broken(e.to_string())),
        }
    }

    /// Returns the next event. The WebSocket library answers pings.
    ///
    /// # Panics
    /// After [`crate::DEADLINE`], if a frame is not JSON, or if the server violates the protocol.
    pub async fn event(&mut self) -> TailEvent {
        loop {
            match within("an event of the tail", self.socket.next()).await {
                Some(Ok(Message::Text(text))) => {
                    let frame = serde_json::from_str(&text);
                    return TailEvent::Frame(
                        frame.unwrap_or_else(|e| panic!("a frame that is not JSON ({e}): {text}")),
                    );
                }
                Some(Ok(Message::Ping(payload))) => return TailEvent::Ping(payload.to_vec()),
                Some(Ok(Message::Close(Some(close)))) => {
                    return TailEvent::Closed(close.code.into(), close.reason.to_string());
                }
                Some(Ok(Message::Close(None))) => return TailEvent::Closed(1005, String::new()),
                Some(Ok(Message::Pong(_) | Message::Frame(_))) => {}
                Some(Ok(Message::Binary(bytes))) => panic!("a binary frame: {bytes:?}"),
                None
                | Some(Err(
                    tungstenite::Error::ConnectionClosed
                    | tungstenite::Error::AlreadyClosed
                    | tungstenite::Error::Io(_)
                    | tungstenite::Error::Protocol(tungstenite::error::ProtocolError::ResetWithoutClosingHandshake),
                )) => return TailEvent::Gone,
                Some(Err(e)) => panic!("the tail broke the protocol: {e}"),
            }
        }
    }

    /// Returns the next frame with lines.
    ///
    /// # Panics
    /// If none arrives in time, or the tail ends first.
    pub async fn frame(&mut self) -> Value {
        let next = async {
            loop {
                match self.event().await {
                    TailEvent::Frame(frame) if !lines(&frame).is_empty() => return frame,
                    TailEvent::Frame(_) | TailEvent::Ping(_) => {}
                    end => panic!("the tail ended: {end:?}"),
                }
            }
        };
        within("a line", next).await
    }

    /// Returns the next line of a streaming session.
    ///
    /// # Panics
    /// If none arrives in time, or any other message comes first.
    pub async fn log_message(&mut self) -> Value {
        let next = async {
            loop {
                match self.event().await {
                    TailEvent::Frame(message) if message["type"] == "log" => return message,
                    TailEvent::Ping(_) => {}
                    other => panic!("not a line: {other:?}"),
                }
            }
        };
        within("a line", next).await
    }

    /// Reads frames until at least `count` lines have arrived. Call [`Self::lines_within`] next to
    /// check that no more follow.
    ///
    /// # Panics
    /// If the tail ends first or reports dropped lines.
    pub async fn lines(&mut self, count: usize) -> Vec<TailLine> {
        let mut all = Vec::new();
        while all.len() < count {
            let frame = self.frame().await;
            assert!(frame.get("dropped_entries").is_none_or(Value::is_null), "lines were dropped: {frame}");
            all.extend(lines(&frame));
        }
        all
    }

    /// Reads slowly while `work` runs, and returns the frames. A tail with a small buffer thus
    /// falls behind, but is not closed as stalled, however long the work takes.
    ///
    /// # Panics
    /// If the tail ends.
    pub async fn read_slowly_during(&mut self, work: impl Future<Output = ()>) -> Vec<Value> {
        let mut frames = Vec::new();
        let read = async {
            loop {
                tokio::time::sleep(SLOW_PAUSE).await;
                match self.event().await {
                    TailEvent::Frame(frame) => frames.push(frame),
                    TailEvent::Ping(_) => {}
                    end => panic!("the tail ended: {end:?}"),
                }
            }
        };

        tokio::select! {
            () = read => {}
            () = Box::pin(work) => {}
        }
        frames
    }

    /// Reads frames until the line `last` arrives.
    ///
    /// # Panics
    /// If the tail ends first or reports dropped lines.
    pub async fn lines_until(&mut self, last: &str) -> Vec<TailLine> {
        let mut all = Vec::new();
        while !all.iter().any(|delivered: &TailLine| delivered.line == last) {
            all.extend(self.lines(1).await);
        }
        all
    }

    /// Reads to the end of the tail.
    ///
    /// # Panics
    /// If it does not end.
    pub async fn until_end(&mut self) -> (Vec<TailLine>, TailEvent) {
        let mut all = Vec::new();
        let ended = async {
            loop {
                match self.event().await {
                    TailEvent::Frame(frame) => all.extend(lines(&frame)),
                    TailEvent::Ping(_) => {}
                    end => return end,
                }
            }
        };
        let end = within("the tail to end", ended).await;
        (all, end)
    }

    /// Returns the lines that arrive within `window`. Only for checks that nothing arrives, which
    /// no event can report.
    pub async fn lines_within(&mut self, window: Duration) -> Vec<TailLine> {
        let mut all = Vec::new();
        let end = tokio::time::Instant::now() + window;
        while let Ok(event) = tokio::time::timeout_at(end, self.event()).await {
            match event {
                TailEvent::Frame(frame) => all.extend(lines(&frame)),
                TailEvent::Ping(_) => {}
                TailEvent::Closed(..) | TailEvent::Gone => break,
            }
        }
        all
    }

    /// Sends a close frame and reads to the end of the tail.
    ///
    /// # Panics
    /// If the frame cannot be sent.
    pub async fn close(&mut self, code: u16) -> TailEvent {
        let frame = tungstenite::protocol::CloseFrame { code: code.into(), reason: "".into() };
        self.socket.send(Message::Close(Some(frame))).await.expect("the tail is open");
        self.until_end().await.1
    }

    /// Sends a text frame, which the server must ignore.
    ///
    /// # Panics
    /// If it cannot be sent.
    pub async fn send_text(&mut self, text: &str) {
        self.socket.send(Message::text(text)).await.expect("the tail is open");
    }

    /// The socket, for tests that violate the protocol.
    #[must_use]
    pub fn into_tcp(self) -> TcpStream {
        self.socket.into_inner()
    }
}

/// Lines of a frame, in order.
///
/// # Panics
/// If the frame has another structure.
#[must_use]
pub fn lines(frame: &Value) -> Vec<TailLine> {
    let mut all = Vec::new();
    for stream in frame["streams"].as_array().map(Vec::as_slice).unwrap_or_default() {
        let labels = client::labels(&stream["stream"]);
        for value in stream["values"].as_array().expect("values is a list") {
            let (timestamp, line) = (client::nanoseconds(&value[0]), client::text(&value[1]));
            all.push(TailLine { labels: labels.clone(), timestamp, line });
        }
    }
    all
}
