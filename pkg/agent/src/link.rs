//! The agent's WebSocket to its server (docs/formats/agents.md).
//!
//! Invariants:
//! * Without a session, reports are the only traffic.
//! * The server can change nothing but sessions on the configured sources.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{SinkExt as _, StreamExt as _};
use hyper::StatusCode;
use tailwater_agent::{OnDemand, Tally};
use tailwater_client::socket::{self, Socket};
use tailwater_client::{ClientError, Endpoint};
use tailwater_model::format::{format_bytes, format_duration, format_time};
use tailwater_model::{LogLimiter, Timestamp};
use tailwater_sessions::protocol::{self, FromAgent, Hello, ToAgent, Welcome};
use tailwater_source::{NoticeKind, Sink};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_tungstenite::tungstenite::Message;

const READ_BUFFER_BYTES: usize = 4 << 10;

/// Time for the server's answer to a `hello` or a ping, and for a write.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Time between two reports of progress, and between two pings, while a session runs.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
const SESSION_PING_INTERVAL: Duration = Duration::from_secs(5);

/// Delays of the first reports of a process, so that its rates appear soon.
const FIRST_REPORTS: [Duration; 3] = [Duration::from_secs(1), Duration::from_secs(3), Duration::from_secs(26)];

/// Shortest time between two notices of lost, and of new, connections.
const NOTICE_INTERVAL: Duration = Duration::from_secs(10);

const DEFAULT_REPORT_SECONDS: u64 = 240;
const SESSION_RETRY: Duration = Duration::from_secs(1);
const MAX_RETRY: Duration = Duration::from_secs(300);

/// Delay after a refusal that an operator has to repair.
const REFUSED_RETRY: Duration = Duration::from_secs(600);

/// Fields with which an order might try to choose what is read.
const INPUT_FIELDS: [&str; 5] = ["source", "sources", "file", "path", "command"];

/// Bytes of a ping, its pong and an acknowledgement on the wire, with TLS.
const PING_BYTES: f64 = 208.0;

/// How a connection or an attempt has ended.
enum Ended {
    /// It may work at once, or after the time that the server asks for.
    Lost(String, Option<Duration>),
    /// The server has no agents, or does not take this one.
    Refused(String),
    /// Another process has its ID, or it was removed.
    Final(String),
}

pub(super) struct Link {
    endpoint: Arc<Endpoint>,
    hello: Hello,
    tally: Arc<Tally>,
    /// `None` if the agent always sends.
    on_demand: Option<Arc<OnDemand>>,
    sink: Arc<Sink>,
    started_at: Instant,
    welcome: Option<Welcome>,
    /// True once the present connection has had its `welcome`.
    is_welcome: bool,
    next_report: Instant,
    early_reports: usize,
    last_received: Instant,
    /// The idle times after which the last connections were cut.
    idle_cuts: Vec<Duration>,
    /// Silence after which the agent pings although no session runs.
    keepalive: Option<Duration>,
    connections: LogLimiter,
}

impl Link {
    pub(super) fn new(
        endpoint: Arc<Endpoint>,
        hello: Hello,
        (tally, on_demand): (Arc<Tally>, Option<Arc<OnDemand>>),
        sink: Arc<Sink>,
    ) -> Self {
        let now = Instant::now();
        Self {
            endpoint,
            hello,
            tally,
            on_demand,
            sink,
            started_at: now,
            welcome: None,
            is_welcome: false,
            next_report: now + FIRST_REPORTS[0],
            early_reports: 0,
            last_received: now,
            idle_cuts: Vec::new(),
            keepalive: None,
            connections: LogLimiter::new(NOTICE_INTERVAL),
        }
    }

    /// An agent that always sends works without the connection, and says nothing about it.
    fn notify(&self, kind: NoticeKind, text: String) {
        if self.on_demand.is_some() {
            self.sink.notify(kind, "server", text);
        }
    }

    fn has_session(&self) -> bool {
        self.on_demand.as_ref().is_some_and(|on_demand| on_demand.is_active())
    }

    /// Keeps the agent connected. Returns only if it must not come back.
    pub(super) async fn run(mut self) {
        let (mut failures, mut last_refusal, losses) = (0, String::new(), LogLimiter::new(NOTICE_INTERVAL));
        loop {
            self.is_welcome = false;
            let ended = self.connect().await;
            self.on_demand.iter().for_each(|on_demand| on_demand.on_disconnect());
            let delay = match ended {
                Ended::Final(text) => {
                    return self.sink.notify(NoticeKind::Error, "server", format!("{text}; it does not connect again"));
                }
                Ended::Refused(text) => {
                    if std::mem::replace(&mut last_refusal, text.clone()) != text {
                        self.notify(NoticeKind::Error, format!("{text}; trying again every 10 minutes"));
                    }
                    REFUSED_RETRY
                }
                Ended::Lost(text, asked) => {
                    failures = if self.is_welcome { 0 } else { failures };
                    let delay = self.retry_delay(failures).max(asked.unwrap_or_default().min(REFUSED_RETRY));
                    failures += u32::from(!self.has_session());
                    if losses.allow().is_some() {
                        self.notify(
                            NoticeKind::Warning,
                            format!("{text}; connecting again in {}", format_duration(delay)),
                        );
                    }
                    delay
                }
            };
            sleep(delay).await;
        }
    }

    /// A random time within a window that doubles, so that a fleet does not return at once.
    fn retry_delay(&self, failures: u32) -> Duration {
        if self.has_session() {
            return SESSION_RETRY;
        }
        let first = self.welcome.as_ref().map_or(1, |welcome| welcome.reconnect_seconds.clamp(1, MAX_RETRY.as_secs()));
        Duration::from_secs(first << failures.min(10)).min(MAX_RETRY).mul_f64(fastrand::f64())
    }

    async fn connect(&mut self) -> Ended {
        let target = self.endpoint.target(protocol::CONNECT_PATH, &[]);
        let mut socket = match socket::open_or_wait(&self.endpoint, &target, READ_BUFFER_BYTES).await {
            Ok(socket) => socket,
            Err((ClientError::Refused { status: StatusCode::NOT_FOUND, .. }, _)) => {
                return Ended::Refused(format!(
                    "{} has no on-demand agents; is it a Tailwater?",
                    self.endpoint.address()
                ));
            }
            Err((error, asked)) if error.is_temporary() => {
                return Ended::Lost(error.to_string().lines().next().unwrap_or_default().to_owned(), asked);
            }
            Err((error, _)) => return Ended::Refused(error.with_plain_text().to_string()),
        };
        let (sources, uptime_ms) = (self.tally.on_connect(), Some(self.started_at.elapsed().as_millis() as u64));
        let hello = Hello { time: format_time(Timestamp::now()), sources, uptime_ms, ..self.hello.clone() };
        let Err(ended) = self.converse(&mut socket, hello).await;
        ended
    }

    async fn converse(&mut self, socket: &mut Socket, hello: Hello) -> Result<std::convert::Infallible, Ended> {
        send(socket, vec![FromAgent::Hello(hello.into())]).await?;
        let (mut asked_at, mut next_progress) = (Some(Instant::now()), Instant::now());
        let (on_demand, mut was_active) = (self.on_demand.clone(), false);
        loop {
            let is_active = self.has_session();
            let silence = if is_active { Some(SESSION_PING_INTERVAL) } else { self.keepalive };
            let ping_at = silence.map(|silence| self.last_received + silence);
            let deadline = asked_at.map(|at| at + ANSWER_TIMEOUT).or(ping_at);
            let confirmable = async {
                match &on_demand {
                    Some(on_demand) => on_demand.confirmable().await,
                    None => std::future::pending().await,
                }
            };
            was_active |= is_active;
            let messages = tokio::select! {
                biased;
                received = socket.next() => {
                    let Some(Ok(message)) = received else { return Err(self.on_cut()) };
                    (self.last_received, asked_at) = (Instant::now(), None);
                    self.on_message(message)?
                }
                () = confirmable => on_demand.iter().flat_map(|on_demand| on_demand.take_messages(false)).collect(),
                () = sleep_until(next_progress), if was_active => {
                    (next_progress, was_active) = (Instant::now() + PROGRESS_INTERVAL, is_active);
                    on_demand.iter().flat_map(|on_demand| on_demand.take_messages(true)).collect()
                }
                () = sleep_until(self.next_report), if self.is_welcome => self.report(),
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                    if asked_at.replace(Instant::now()).is_some() {
                        return Err(Ended::Lost("the server does not answer".to_owned(), None));
                    }
                    write(socket.send(Message::Ping(Default::default()))).await?;
                    continue;
                }
            };
            send(socket, messages).await?;
        }
    }

    fn report(&mut self) -> Vec<FromAgent> {
        let seconds = self.welcome.as_ref().map(|welcome| welcome.report_seconds).filter(|seconds| *seconds > 0);
        let interval = Duration::from_secs(seconds.unwrap_or(DEFAULT_REPORT_SECONDS).min(7 * 86_400));
        self.early_reports = (self.early_reports + 1).min(FIRST_REPORTS.len() + 1);
        self.next_report =
            Instant::now() + FIRST_REPORTS.get(self.early_reports).map_or(interval, |early| interval.min(*early));
        self.tally.report(self.early_reports > FIRST_REPORTS.len())
    }

    fn on_message(&mut self, message: Message) -> Result<Vec<FromAgent>, Ended> {
        let text = match message {
            Message::Text(text) => text,
            Message::Close(Some(frame)) => {
                let (code, reason) = (u16::from(frame.code), frame.reason.to_string());
                return Err(match code {
                    protocol::CLOSE_REPLACED | protocol::CLOSE_FORGOTTEN => Ended::Final(reason),
                    4400.. => Ended::Refused(reason),
                    _ => Ended::Lost(reason, None),
                });
            }
            _ => return Ok(Vec::new()),
        };
        let message = match protocol::decode(text.as_bytes()) {
            Ok(message) => message,
            Err(what) => return Ok(vec![FromAgent::Unsupported { what }]),
        };
        let json: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
        let input = INPUT_FIELDS.into_iter().find(|field| json.get(field).is_some());
        match &message {
            ToAgent::Start(_) | ToAgent::Update(_) if let Some(field) = input => {
                return Ok(vec![FromAgent::Unsupported { what: field.to_owned() }]);
            }
            ToAgent::Welcome(welcome) => self.on_welcome(welcome),
            ToAgent::Start(_) | ToAgent::Update(_) if self.on_demand.is_none() => {
                return Ok(vec![FromAgent::Unsupported { what: "sessions".to_owned() }]);
            }
            ToAgent::Start(order) => {
                self.notify(NoticeKind::Started, format!("sending lines for {:.40}", order.session))
            }
            ToAgent::Stop { session, idle } => {
                self.notify(
                    NoticeKind::Ended,
                    format!("{session:.40} has {}", if *idle { "no viewer" } else { "ended" }),
                );
            }
            ToAgent::Update(_) | ToAgent::Unsupported { .. } => {}
        }
        Ok(self.on_demand.iter().flat_map(|on_demand| on_demand.on_message(&message)).collect())
    }

    fn on_welcome(&mut self, welcome: &Welcome) {
        let is_repeated = std::mem::replace(&mut self.is_welcome, true);
        self.tally.on_welcome(welcome.labels.clone(), welcome.max_sources);
        if welcome.replaced && self.welcome.is_none() {
            let text = "another process was connected with this agent's ID; a copy needs its own --agent-id";
            self.sink.notify(NoticeKind::Warning, "server", text);
        }
        if !is_repeated && self.connections.allow().is_some() {
            self.notify(NoticeKind::Info, format!("connected as {} ({})", self.hello.name, self.hello.agent_id));
        }
        if welcome.report_seconds > 0 {
            let interval = Duration::from_secs(welcome.report_seconds.min(7 * 86_400));
            self.next_report = self.next_report.min(Instant::now() + interval);
        }
        self.welcome = Some(welcome.clone());
    }

    /// Learns the idle limit of a proxy from three cuts at equal times.
    fn on_cut(&mut self) -> Ended {
        let idle = self.last_received.elapsed();
        self.idle_cuts.retain(|other| other.abs_diff(idle) <= idle / 10);
        self.idle_cuts.extend((idle >= Duration::from_secs(1) && !self.has_session()).then_some(idle));
        if self.idle_cuts.len() >= 3 {
            let interval = idle.mul_f64(0.8);
            (self.keepalive, self.idle_cuts) = (Some(interval), Vec::new());
            let (limit, cost) =
                (format_duration(idle), format_bytes((PING_BYTES * 3600.0 / interval.as_secs_f64()) as u64));
            let text = format!(
                "the connection is cut after {limit} of silence; pings cost {cost} an hour from now on. \
                 Raise the idle limit of the proxy (nginx: proxy_read_timeout 10m)"
            );
            self.notify(NoticeKind::Warning, text);
        }
        Ended::Lost("the connection is lost".to_owned(), None)
    }
}

async fn write<E>(writing: impl Future<Output = Result<(), E>>) -> Result<(), Ended> {
    let is_written = timeout(ANSWER_TIMEOUT, writing).await.is_ok_and(|written| written.is_ok());
    if is_written { Ok(()) } else { Err(Ended::Lost("the connection is lost".to_owned(), None)) }
}

/// Sends messages in as few packets as possible.
async fn send(socket: &mut Socket, messages: Vec<FromAgent>) -> Result<(), Ended> {
    for message in &messages {
        write(socket.feed(Message::text(protocol::encode(message)))).await?;
    }
    write(socket.flush()).await
}
