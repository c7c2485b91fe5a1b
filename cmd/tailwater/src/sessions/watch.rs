//! Prints the lines of a session. A broken connection is resumed, so each line is printed once.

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
use tokio_util::sync::CancellationToken;

use super::{failure, text};
use crate::error::Error;
use crate::flags::OutputArgs;

const READ_BUFFER_BYTES: usize = 64 << 10;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));

/// The server pings every second.
const SILENCE: Duration = Duration::from_secs(15);

/// Time without a connection after which the command gives up.
const PATIENCE: Duration = Duration::from_secs(600);

struct Watch<'a> {
    id: &'a str,
    renderer: EntryRenderer,
    screen: Screen,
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
        return Err(Error::Usage(format!("{id:?} is no ID of a session; `tailwater sessions` lists them")));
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
        let (mut backoff, mut lost_at) = (BACKOFF, None::<Instant>);
        loop {
            let parameters = [("batch", "true"), ("events", "all"), ("resume", &self.resume)];
            let target = endpoint.target(&format!("/api/v1/stream/ws/{}", self.id), &parameters);
            match socket::open(endpoint, &target, READ_BUFFER_BYTES).await {
                Ok(mut socket) => {
                    if self.read(&mut socket).await? {
                        return Ok(());
                    }
                    self.warn("the connection is lost; continuing where it was");
                    (backoff, lost_at) = (BACKOFF, Some(Instant::now()));
                }
                Err(ClientError::Refused { status: StatusCode::GONE, .. }) if lost_at.is_some() => {
                    self.warn("the session ended while the connection was lost; its last lines may be missing");
                    self.has_losses = true;
                    return Ok(());
                }
                Err(error) if error.is_temporary() && lost_at.is_some_and(|at| at.elapsed() < PATIENCE) => {}
                Err(error) => return Err(failure(error)),
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// Returns true at the end of the session, false if the connection has broken.
    async fn read(&mut self, socket: &mut Socket) -> Result<bool, Error> {
        while let Ok(Some(Ok(message))) = timeout(SILENCE, socket.next()).await {
            match message {
                Message::Text(frame) => self.print(&serde_json::from_str::<Vec<Value>>(&frame).unwrap_or_default())?,
                Message::Close(Some(frame)) if u16::from(frame.code) == 1000 => return Ok(true),
                Message::Close(Some(frame)) if u16::from(frame.code) != 1001 => {
                    return Err(Error::Failed(format!("the session has ended: {}", escape::one_line(&frame.reason))));
                }
                _ => {}
            }
        }
        Ok(false)
    }

    fn print(&mut self, messages: &[Value]) -> io::Result<()> {
        let mut out = Vec::new();
        for message in messages {
            if message["type"] == "log" {
                self.renderer.write(&mut out, &entry(message))?;
            } else {
                self.on_control(message);
            }
            message["resume"].as_str().iter().for_each(|token| (*token).clone_into(&mut self.resume));
        }
        tokio::task::block_in_place(|| io::stdout().write_all(&out).and_then(|()| io::stdout().flush()))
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
                let lines =
                    message["count"].as_u64().map_or_else(|| "lines".to_owned(), |count| format_count(count, "line"));
                let [from, to, reason] = ["from", "to", "reason"].map(|field| text(&message[field]));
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
    let mut labels: std::collections::BTreeMap<_, _> = message["metadata"]
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, value)| (name.as_str(), string(value)))
        .collect();
    labels.extend([
        ("service_name", string(&message["source"])),
        ("detected_level", string(&message["level"]).to_lowercase()),
    ]);
    let labels = Labels::from_pairs(labels.into_iter().map(|(name, value)| (name.into(), value.into())).collect());
    let time = string(&message["timestamp"]).parse::<jiff::Timestamp>().map_or(0, |time| time.as_nanosecond() as i64);
    LogEntry { timestamp: Timestamp(time), line: string(&message["message"]), labels: LabelSet::from(&labels) }
}
