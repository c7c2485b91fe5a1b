//! Prints the lines of a session. A broken connection is resumed, so each line is printed once.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::time::Duration;

use futures_util::StreamExt as _;
use hyper::StatusCode;
use serde_json::Value;
use tailwater_client::response::LogEntry;
use tailwater_client::socket::{self, Socket};
use tailwater_client::tail::writer::EntryWriter as _;
use tailwater_client::{ClientError, Endpoint};
use tailwater_model::format::format_count;
use tailwater_model::{Backoff, LabelSet, Labels, Timestamp};
use tailwater_terminal::render::{EntryRenderer, TimeFormat};
use tailwater_terminal::{Screen, escape, print_status};
use tokio::time::{Instant, sleep, timeout};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_util::sync::CancellationToken;

use super::{request_error, text};
use crate::error::Error;
use crate::flags::OutputArgs;

const READ_BUFFER_BYTES: usize = 64 << 10;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));

/// The server pings every second.
const READ_TIMEOUT: Duration = Duration::from_secs(15);

/// Time without a connection after which the command gives up.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(600);

/// The reason why a connection gives no more lines.
enum ConnectionEnd {
    SessionEnded,
    Broken,
}

struct Watch<'a> {
    id: &'a str,
    renderer: EntryRenderer,
    screen: Screen,
    /// The last token, or `true` to ask for the first.
    resume: String,
    has_losses: bool,
}

/// Prints until the session ends or `stop` comes.
pub(super) async fn run(
    endpoint: &Endpoint,
    id: &str,
    output: &OutputArgs,
    stop: CancellationToken,
) -> Result<(), Error> {
    if !id.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
        return Err(Error::Usage(format!("{id:?} is not a session ID; `tailwater sessions` lists them")));
    }

    let screen = Screen::detect(output.no_color);
    let renderer = EntryRenderer::new(output.options(), screen, TimeFormat::TimeOnly);
    let mut watch = Watch { id, renderer, screen, resume: "true".to_owned(), has_losses: false };

    tokio::select! {
        ended = watch.follow(endpoint) => ended?,
        () = stop.cancelled() => {}
    }
    if watch.has_losses { Err(Error::AlreadyReported) } else { Ok(()) }
}

impl Watch<'_> {
    async fn follow(&mut self, endpoint: &Endpoint) -> Result<(), Error> {
        let mut backoff = BACKOFF;
        let mut lost_at: Option<Instant> = None;

        loop {
            let parameters = [("batch", "true"), ("events", "all"), ("resume", &self.resume)];
            let target = endpoint.target(&format!("/api/v1/stream/ws/{}", self.id), &parameters);

            match socket::open(endpoint, &target, READ_BUFFER_BYTES).await {
                Ok(mut socket) => match self.read(&mut socket).await? {
                    ConnectionEnd::SessionEnded => return Ok(()),
                    ConnectionEnd::Broken => {
                        self.warn("the connection is lost; continuing where it was");
                        backoff = BACKOFF;
                        lost_at = Some(Instant::now());
                    }
                },
                Err(ClientError::Refused { status: StatusCode::GONE, .. }) if lost_at.is_some() => {
                    self.warn("the session ended while the connection was lost; its last lines may be missing");
                    self.has_losses = true;
                    return Ok(());
                }
                Err(error) if error.is_temporary() && lost_at.is_some_and(|at| at.elapsed() < RECONNECT_TIMEOUT) => {}
                Err(error) => return Err(request_error(error)),
            }

            sleep(backoff.next_delay()).await;
        }
    }

    async fn read(&mut self, socket: &mut Socket) -> Result<ConnectionEnd, Error> {
        while let Ok(Some(Ok(message))) = timeout(READ_TIMEOUT, socket.next()).await {
            match message {
                Message::Text(frame) => {
                    let messages: Vec<Value> = serde_json::from_str(&frame).unwrap_or_default();
                    self.print(&messages)?;
                }
                Message::Close(Some(frame)) if frame.code == CloseCode::Normal => {
                    return Ok(ConnectionEnd::SessionEnded);
                }
                Message::Close(Some(frame)) if frame.code != CloseCode::Away => {
                    return Err(Error::Failed(format!("the session has ended: {}", escape::one_line(&frame.reason))));
                }
                _ => {}
            }
        }
        Ok(ConnectionEnd::Broken)
    }

    fn print(&mut self, messages: &[Value]) -> io::Result<()> {
        let mut out = Vec::new();
        for message in messages {
            if message["type"] == "log" {
                self.renderer.write(&mut out, &entry(message))?;
            } else {
                self.on_control(message);
            }

            if let Some(token) = message["resume"].as_str() {
                token.clone_into(&mut self.resume);
            }
        }

        tokio::task::block_in_place(|| {
            let mut stdout = io::stdout().lock();
            stdout.write_all(&out)?;
            stdout.flush()
        })
    }

    fn on_control(&mut self, message: &Value) {
        let id = self.id;
        let sentence = match message["event"].as_str().unwrap_or_default() {
            "session_ending" if message["reason"] == "token" => {
                format!("the token ends in {} s", message["seconds_remaining"])
            }
            "session_ending" => {
                format!("ends in {} s; to keep it: tailwater sessions extend {id}", message["seconds_remaining"])
            }
            "lines_missing" => {
                self.has_losses = true;

                let lines = match message["count"].as_u64() {
                    Some(count) => format_count(count, "line"),
                    None => "lines".to_owned(),
                };
                let from = text(&message["from"]);
                let to = text(&message["to"]);
                let reason = text(&message["reason"]);
                format!("{lines} missing between {from} and {to}: {reason}")
            }
            "agent_offline" => "the agent is offline; the session waits for it".to_owned(),
            "agent_online" => "the agent is online".to_owned(),
            "session_extended" => format!("extended until {}", text(&message["expires_at"])),
            "session_ended" => format!("ended: {}", text(&message["reason"])),
            _ => return,
        };
        self.warn(&sentence);
    }

    fn warn(&self, sentence: &str) {
        print_status(&self.screen.err.warning(format!("session: {sentence}")).to_string());
    }
}

fn entry(message: &Value) -> LogEntry {
    let string = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);

    let mut labels = BTreeMap::new();
    if let Some(metadata) = message["metadata"].as_object() {
        for (name, value) in metadata {
            labels.insert(name.as_str(), string(value));
        }
    }
    labels.insert("service_name", string(&message["source"]));
    labels.insert("detected_level", string(&message["level"]).to_lowercase());
    let labels = Labels::from_pairs(labels.into_iter().map(|(name, value)| (name.into(), value.into())).collect());

    let time = string(&message["timestamp"]).parse::<jiff::Timestamp>();
    let timestamp = Timestamp(time.map_or(0, |time| time.as_nanosecond() as i64));
    LogEntry { timestamp, line: string(&message["message"]), labels: LabelSet::from(&labels) }
}
