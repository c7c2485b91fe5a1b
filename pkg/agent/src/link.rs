//! The agent's WebSocket to its server (docs/formats/agents.md).
//!
//! Invariants:
//! * Without a session, reports are the only traffic.
//! * The server can change nothing but sessions on the configured sources.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{SinkExt as _, StreamExt as _};
use hyper::StatusCode;
use tailwater_client::socket::{self, Socket};
use tailwater_client::{ClientError, Endpoint};
use tailwater_model::format::{format_bytes, format_duration, format_time};
use tailwater_model::{LogLimiter, Timestamp};
use tailwater_sessions::protocol::{self, FromAgent, Hello, Queue, ToAgent, Welcome};
use tailwater_source::{NoticeKind, Sink};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_tungstenite::tungstenite::Message;

use crate::{Fanout, OnDemand, Tally};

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

const DEFAULT_REPORT_INTERVAL: Duration = Duration::from_secs(240);
const MAX_REPORT_INTERVAL: Duration = Duration::from_secs(7 * 86_400);
const SESSION_RETRY: Duration = Duration::from_secs(1);
const MAX_RETRY: Duration = Duration::from_secs(300);

/// Delay after a refusal that an operator has to repair.
const REFUSED_RETRY: Duration = Duration::from_secs(600);

/// Fields with which an order might try to choose what is read.
const INPUT_FIELDS: [&str; 5] = ["source", "sources", "file", "path", "command"];

/// Bytes of a ping, its pong and an acknowledgement on the wire, with TLS.
const PING_BYTES: f64 = 208.0;

/// Cuts after equal idle times from which the agent concludes that a proxy has a limit.
const IDLE_CUTS: usize = 3;

/// The end of a connection or of an attempt.
enum LinkError {
    /// The next attempt may work at once, or after the time that the server asks for.
    Lost { reason: String, retry_after: Option<Duration> },
    /// The server has no agents, or does not take this one.
    Refused(String),
    /// Another process has its ID, or it was removed.
    Final(String),
}

impl LinkError {
    fn lost(reason: impl Into<String>) -> Self {
        Self::Lost { reason: reason.into(), retry_after: None }
    }
}

/// The connection over which an agent reports its counts and gets its sessions.
pub struct Link {
    endpoint: Arc<Endpoint>,
    hello: Hello,
    tally: Arc<Tally>,
    /// `None` if the agent always sends.
    on_demand: Option<Arc<OnDemand>>,
    fanout: Arc<Fanout>,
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
    /// Creates a link. `on_demand` is `None` if the agent always sends.
    pub fn new(
        endpoint: Arc<Endpoint>,
        hello: Hello,
        tally: Arc<Tally>,
        on_demand: Option<Arc<OnDemand>>,
        fanout: Arc<Fanout>,
    ) -> Self {
        let now = Instant::now();
        Self {
            endpoint,
            hello,
            tally,
            on_demand,
            sink: Arc::clone(fanout.sink()),
            fanout,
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
    pub fn run(mut self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let losses = LogLimiter::new(NOTICE_INTERVAL);
            let mut failures = 0;
            let mut last_refusal = String::new();

            loop {
                self.is_welcome = false;
                let Err(error) = self.connect().await;
                if let Some(on_demand) = &self.on_demand {
                    on_demand.on_disconnect();
                } else {
                    self.tally.set_numbers_lines(false);
                }

                let delay = match error {
                    LinkError::Final(reason) => {
                        self.sink.notify(NoticeKind::Error, "server", format!("{reason}; it does not connect again"));
                        return;
                    }
                    LinkError::Refused(reason) => {
                        if reason != last_refusal {
                            self.notify(NoticeKind::Error, format!("{reason}; trying again every 10 minutes"));
                            last_refusal = reason;
                        }
                        REFUSED_RETRY
                    }
                    LinkError::Lost { reason, retry_after } => {
                        if self.is_welcome {
                            failures = 0;
                        }
                        let delay = self.retry_delay(failures).max(retry_after.unwrap_or_default().min(REFUSED_RETRY));
                        if !self.has_session() {
                            failures += 1;
                        }

                        if losses.allow().is_some() {
                            let text = format!("{reason}; connecting again in {}", format_duration(delay));
                            self.notify(NoticeKind::Warning, text);
                        }
                        delay
                    }
                };
                sleep(delay).await;
            }
        })
    }

    /// A random time within a window that doubles, so that a fleet does not return at once.
    fn retry_delay(&self, failures: u32) -> Duration {
        if self.has_session() {
            return SESSION_RETRY;
        }

        let first = self.welcome.as_ref().map_or(1, |welcome| welcome.reconnect_seconds.clamp(1, MAX_RETRY.as_secs()));
        Duration::from_secs(first << failures.min(10)).min(MAX_RETRY).mul_f64(fastrand::f64())
    }

    async fn connect(&mut self) -> Result<Infallible, LinkError> {
        let mut socket = self.open().await?;

        let hello = Hello {
            time: format_time(Timestamp::now()),
            sources: self.tally.on_connect(),
            uptime_ms: Some(self.started_at.elapsed().as_millis() as u64),
            ..self.hello.clone()
        };
        send(&mut socket, vec![FromAgent::Hello(hello.into())]).await?;

        self.converse(&mut socket).await
    }

    async fn open(&self) -> Result<Socket, LinkError> {
        let target = self.endpoint.target(protocol::CONNECT_PATH, &[]);
        match socket::open_or_wait(&self.endpoint, &target, READ_BUFFER_BYTES).await {
            Ok(socket) => Ok(socket),
            Err((ClientError::Refused { status: StatusCode::NOT_FOUND, .. }, _)) => {
                let address = self.endpoint.address();
                Err(LinkError::Refused(format!("{address} has no on-demand agents; is it a Tailwater server?")))
            }
            Err((error, retry_after)) if error.is_temporary() => {
                let reason = error.to_string().lines().next().unwrap_or_default().to_owned();
                Err(LinkError::Lost { reason, retry_after })
            }
            Err((error, _)) => Err(LinkError::Refused(error.with_plain_text().to_string())),
        }
    }

    /// Answers, reports and pings, after the `hello`.
    async fn converse(&mut self, socket: &mut Socket) -> Result<Infallible, LinkError> {
        let on_demand = self.on_demand.clone();
        let on_demand = on_demand.as_deref();
        // The time of the `hello` or ping that has no answer yet.
        let mut asked_at = Some(Instant::now());
        let mut next_progress = Instant::now();
        // It stays true for one more report after the last session.
        let mut reports_progress = false;

        loop {
            let is_active = self.has_session();
            reports_progress |= is_active;

            let silence = if is_active { Some(SESSION_PING_INTERVAL) } else { self.keepalive };
            let ping_at = silence.map(|silence| self.last_received + silence);
            let deadline = asked_at.map(|at| at + ANSWER_TIMEOUT).or(ping_at);

            let messages = tokio::select! {
                biased;
                received = socket.next() => {
                    let Some(Ok(message)) = received else { return Err(self.on_cut()) };
                    self.last_received = Instant::now();
                    asked_at = None;
                    self.on_message(message)?
                }
                messages = confirmations(on_demand) => messages,
                () = sleep_until(next_progress), if reports_progress => {
                    next_progress = Instant::now() + PROGRESS_INTERVAL;
                    reports_progress = is_active;
                    on_demand.map(OnDemand::take_reports).unwrap_or_default()
                }
                () = sleep_until(self.next_report), if self.is_welcome => self.report(),
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                    if asked_at.is_some() {
                        return Err(LinkError::lost("the server did not respond"));
                    }
                    asked_at = Some(Instant::now());
                    write(socket.send(Message::Ping(Default::default()))).await?;
                    continue;
                }
            };
            send(socket, messages).await?;
        }
    }

    fn report(&mut self) -> Vec<FromAgent> {
        let interval = self.welcome.as_ref().and_then(report_interval).unwrap_or(DEFAULT_REPORT_INTERVAL);
        self.early_reports = (self.early_reports + 1).min(FIRST_REPORTS.len() + 1);
        let delay = FIRST_REPORTS.get(self.early_reports).map_or(interval, |early| interval.min(*early));
        self.next_report = Instant::now() + delay;

        let is_regular = self.early_reports > FIRST_REPORTS.len();
        self.tally.report(self.queue(), is_regular)
    }

    fn queue(&self) -> Queue {
        let dropped_lines = self.sink.ledger().sum(|counts| counts.dropped);
        let unread = self.sink.to_server.bytes() as u64;
        let (bytes, lost_lines) = match &self.on_demand {
            Some(on_demand) => (on_demand.unsent_bytes(), on_demand.evicted_lines()),
            None => (self.fanout.waiting_bytes(), 0),
        };
        Queue { bytes: unread + bytes, dropped_lines: dropped_lines + lost_lines + self.fanout.delivery().refused }
    }

    fn on_message(&mut self, message: Message) -> Result<Vec<FromAgent>, LinkError> {
        match message {
            Message::Text(text) => Ok(self.on_text(&text)),
            Message::Close(Some(frame)) => {
                let reason = frame.reason.to_string();
                Err(match u16::from(frame.code) {
                    protocol::CLOSE_REPLACED | protocol::CLOSE_FORGOTTEN => LinkError::Final(reason),
                    4400.. => LinkError::Refused(reason),
                    _ => LinkError::lost(reason),
                })
            }
            _ => Ok(Vec::new()),
        }
    }

    /// Follows a message of the server, and returns the answers.
    fn on_text(&mut self, text: &str) -> Vec<FromAgent> {
        let message = match protocol::decode(text.as_bytes()) {
            Ok(message) => message,
            Err(what) => return vec![FromAgent::Unsupported { what }],
        };

        if matches!(message, ToAgent::Start(_) | ToAgent::Update(_)) {
            if let Some(field) = input_field(text) {
                return vec![FromAgent::Unsupported { what: field.to_owned() }];
            }
            if self.on_demand.is_none() {
                return vec![FromAgent::Unsupported { what: "sessions".to_owned() }];
            }
        }

        match &message {
            ToAgent::Welcome(welcome) => self.on_welcome(welcome),
            ToAgent::Start(order) => {
                self.notify(NoticeKind::Started, format!("sending lines for {:.40}", order.session));
            }
            ToAgent::Stop { session, idle } => {
                let what = if *idle { "no viewer" } else { "ended" };
                self.notify(NoticeKind::Ended, format!("{session:.40} has {what}"));
            }
            ToAgent::Update(_) | ToAgent::Unsupported { .. } => {}
        }

        self.on_demand.as_ref().map(|on_demand| on_demand.on_message(&message)).unwrap_or_default()
    }

    fn on_welcome(&mut self, welcome: &Welcome) {
        self.tally.on_welcome(welcome.labels.clone(), welcome.max_sources);
        self.tally.set_numbers_lines(self.on_demand.is_some() || welcome.watched);
        if let Some(interval) = report_interval(welcome) {
            self.next_report = self.next_report.min(Instant::now() + interval);
        }

        if welcome.replaced && self.welcome.is_none() {
            let text = "another process was connected with this agent's ID; each agent needs its own --agent-id";
            self.sink.notify(NoticeKind::Warning, "server", text);
        }
        if !self.is_welcome && self.connections.allow().is_some() {
            self.notify(NoticeKind::Info, format!("connected as {} ({})", self.hello.name, self.hello.agent_id));
        }

        self.is_welcome = true;
        self.welcome = Some(welcome.clone());
    }

    /// Learns the idle limit of a proxy from cuts at equal times.
    fn on_cut(&mut self) -> LinkError {
        let idle = self.last_received.elapsed();
        self.idle_cuts.retain(|other| other.abs_diff(idle) <= idle / 10);
        if idle >= Duration::from_secs(1) && !self.has_session() {
            self.idle_cuts.push(idle);
        }

        if self.idle_cuts.len() >= IDLE_CUTS {
            let interval = idle.mul_f64(0.8);
            self.keepalive = Some(interval);
            self.idle_cuts.clear();

            let limit = format_duration(idle);
            let cost = format_bytes((PING_BYTES * 3600.0 / interval.as_secs_f64()) as u64);
            let text = format!(
                "the connection is cut after {limit} of silence; pings cost {cost} an hour from now on. \
                 Raise the idle limit of the proxy (nginx: proxy_read_timeout 10m)"
            );
            self.notify(NoticeKind::Warning, text);
        }
        LinkError::lost("the connection is lost")
    }
}

/// The time between reports, if the server names one.
fn report_interval(welcome: &Welcome) -> Option<Duration> {
    (welcome.report_seconds > 0).then(|| Duration::from_secs(welcome.report_seconds).min(MAX_REPORT_INTERVAL))
}

/// The first of [`INPUT_FIELDS`] that an order has.
fn input_field(order: &str) -> Option<&'static str> {
    let json: serde_json::Value = serde_json::from_str(order).unwrap_or_default();
    INPUT_FIELDS.into_iter().find(|field| json.get(field).is_some())
}

/// Waits for confirmations of orders. Cancel-safe.
async fn confirmations(on_demand: Option<&OnDemand>) -> Vec<FromAgent> {
    let Some(on_demand) = on_demand else { return std::future::pending().await };

    on_demand.confirmable().await;
    on_demand.take_confirmations()
}

async fn write<E>(writing: impl Future<Output = Result<(), E>>) -> Result<(), LinkError> {
    match timeout(ANSWER_TIMEOUT, writing).await {
        Ok(Ok(())) => Ok(()),
        _ => Err(LinkError::lost("the connection is lost")),
    }
}

/// Sends messages in as few packets as possible.
async fn send(socket: &mut Socket, messages: Vec<FromAgent>) -> Result<(), LinkError> {
    for message in &messages {
        write(socket.feed(Message::text(protocol::encode(message)))).await?;
    }
    write(socket.flush()).await
}
