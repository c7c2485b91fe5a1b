//! The WebSocket of an agent (docs/formats/agents.md).
//!
//! Invariants:
//! * An idle connection has no buffer and no timer but that of its silence.
//! * Of two connections with one ID the later stays. Only another process makes the earlier one end
//!   with 4409, after which an agent does not return.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::response::Response;
use bytes::Bytes;
use tailwater_model::{TenantId, Timestamp};
use tailwater_sessions::protocol::{self, FromAgent, Hello, LabelMap, ToAgent, Welcome};
use tailwater_sessions::{AGENT_LABEL, Agent, AgentKey, Session, is_agent_id};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::orders::Orders;
use super::{audit_fields, check_id};
use crate::access::{Caller, CodedError};
use crate::app::App;
use crate::sessions::request::{self, Requester};
use crate::sessions::{Link, State as HubState, Urgency};
use crate::tail::{self, ClientOptions, Conversation, GOING_AWAY, POLICY_VIOLATION, TailEnd};

const HELLO_TIMEOUT: Duration = Duration::from_secs(30);

/// Shortest time of silence after which an agent is offline.
const MIN_SILENCE: Duration = Duration::from_secs(30);

/// Agents per second that return after a restart, and the longest time for all of them.
const RETURNS_PER_SECOND: usize = 100;
const MAX_RECONNECT_SECONDS: u64 = 240;

/// Most queued messages to which an `unsupported` is added.
const MAX_QUEUED: usize = 16;

/// An agent after its `hello`.
struct Registration {
    key: AgentKey,
    connected_at: Timestamp,
    process: String,
    /// True until a `welcome` has said that this connection has replaced another process.
    has_replaced: bool,
    /// The value in its last `welcome`.
    reconnect_seconds: u64,
    /// True if that had the label of its ID.
    is_labelled: bool,
    /// True if that had `watched`.
    is_watched: bool,
    orders: Orders,
}

/// The record of an agent that has just connected.
struct Admission {
    agent: Agent,
    /// True if the ID was unknown, or had another owner.
    is_new: bool,
    /// True if another process was online with the ID.
    has_replaced: bool,
}

struct AgentConnection {
    app: Arc<App>,
    requester: Requester,
    tenant: TenantId,
    agent: Option<Registration>,
    wake: Arc<Notify>,
    out: VecDeque<Bytes>,
    end: Option<TailEnd>,
    silent_at: Instant,
}

/// `GET /api/v1/agents/connect`
pub(crate) async fn connect(
    State(app): State<Arc<App>>,
    caller: Caller,
    request: Request,
) -> Result<Response, CodedError> {
    let requester = Requester::new(&app, caller, &request)?;
    let tenant = requester.tenant()?.clone();
    app.sessions.named_agent(app.access.as_deref(), &requester.caller, &tenant, request.headers())?;
    request::check_ready(&app)?;

    let response = match tail::accept(request.method(), request.headers()) {
        Ok(response) => response,
        Err(refusal) => return Ok(*refusal),
    };

    let caller = requester.caller.clone();
    let connection = AgentConnection {
        app: Arc::clone(&app),
        requester,
        tenant,
        agent: None,
        wake: Arc::default(),
        out: VecDeque::new(),
        end: None,
        silent_at: Instant::now() + HELLO_TIMEOUT,
    };
    let options = ClientOptions { takes_messages: true, is_quiet: true, ..ClientOptions::default() };
    tail::converse(app, request, caller, options, connection);
    Ok(response)
}

fn closed(code: u16, reason: &str) -> TailEnd {
    TailEnd::Closed(code, reason.to_owned())
}

impl AgentConnection {
    fn send(&mut self, message: &ToAgent) {
        self.out.push_back(protocol::encode(message).into());
    }

    /// The labels that the server gives to the agent's streams besides its ID.
    fn role_labels(&self) -> LabelMap {
        let Some(caller) = self.requester.caller.credential() else { return LabelMap::new() };
        caller.identity.role.config().set_labels.clone()
    }

    fn register(&mut self, mut hello: Hello) -> Result<(), TailEnd> {
        if hello.protocol < protocol::VERSION {
            let reason = format!("agent {:.20} is too old for this server", hello.version);
            return Err(closed(protocol::CLOSE_VERSION, &reason));
        }
        if !is_agent_id(&hello.agent_id) {
            return Err(closed(POLICY_VIOLATION, "agent_id must be a UUID, or up to 64 letters, digits, - _ and ."));
        }

        for labels in std::iter::once(&mut hello.labels).chain(&mut hello.source_labels) {
            labels.extend(self.role_labels());
        }
        let key = AgentKey::new(self.tenant.as_str(), &hello.agent_id);
        let Admission { agent, is_new, has_replaced } =
            self.app.sessions.change_state(Urgency::Now, |state| self.admit(state, &key, &hello))?;

        if has_replaced {
            tracing::warn!(
                tenant = key.tenant,
                agent = key.id,
                "another process has connected with the ID of an agent"
            );
        }
        if is_new {
            self.requester.note(&self.app, "agent.registered", &audit_fields(&agent));
        }
        self.requester.note(&self.app, "agent.connected", &audit_fields(&agent));

        self.agent = Some(Registration {
            key,
            connected_at: agent.connected_at,
            process: agent.process,
            has_replaced,
            reconnect_seconds: 0,
            is_labelled: false,
            is_watched: false,
            orders: Orders::default(),
        });
        self.follow_table()
    }

    /// Makes this connection that of the agent, and wakes an earlier one so that it ends.
    fn admit(&self, state: &mut HubState, key: &AgentKey, hello: &Hello) -> Result<Admission, TailEnd> {
        let hub = &self.app.sessions;
        let config = &self.app.config.agents;
        let caller = &self.requester.caller;

        let known = state.table.agent(&key.tenant, &key.id);
        check_id(self.app.access.as_deref(), caller, &key.id, known)
            .map_err(|reason| closed(protocol::CLOSE_FORBIDDEN, reason))?;
        let most = config.max_per_tenant;
        if known.is_none() && most > 0 && !state.table.has_room_for_agent(&key.tenant, most) {
            hub.metrics.refused("agents.max_per_tenant");
            let reason = format!("the tenant has {most} agents (agents.max_per_tenant)");
            return Err(closed(protocol::CLOSE_TOO_MANY, &reason));
        }

        let is_new = known.is_none_or(|known| known.owner != caller.principal());
        let has_replaced = known.is_some_and(|known| hub.is_online(known) && !is_same_process(known, &hello.process));
        let agent = state.table.update_agent(key, |agent| {
            agent.connect(hello, hub.member(), config.max_sources, self.app.clock.now());
            agent.owner = caller.principal();
            agent.owner_name = caller.credential().map(|credential| credential.identity.name.clone());
            agent.owner_issuer = caller.issuer().map(str::to_owned);
            agent.keeps_streams = hello.keeps_streams && hello.always_sends && agent.owner.is_none();
            agent.clone()
        });

        let link = Link { connected_at: agent.connected_at, wake: Arc::clone(&self.wake) };
        if let Some(earlier) = state.links.insert(key.clone(), link) {
            earlier.wake.notify_one();
        }
        hub.metrics.agents.set(state.links.len() as i64);
        spread_returns(state);

        Ok(Admission { agent, is_new, has_replaced })
    }

    /// Queues the messages that the table asks for.
    fn follow_table(&mut self) -> Result<(), TailEnd> {
        let role_labels = self.role_labels();
        let Some(registration) = &mut self.agent else { return Ok(()) };
        let app = &self.app;

        let messages =
            app.sessions.change_state(Urgency::Soon, |state| registration.follow(app, state, role_labels))?;
        for message in &messages {
            self.send(message);
        }
        Ok(())
    }

    /// Changes the agent's record, unless another connection has taken it over.
    fn update(&self, urgency: Urgency, change: impl FnOnce(&mut Agent)) {
        let Some(Registration { key, connected_at, .. }) = &self.agent else { return };
        self.app.sessions.change(urgency, |table| {
            if table.agent(&key.tenant, &key.id).is_some_and(|agent| agent.connected_at == *connected_at) {
                table.update_agent(key, change);
            }
        });
    }

    fn on_report(&self, message: &FromAgent) {
        let now = self.app.clock.now();
        let max_sources = self.app.config.agents.max_sources;

        self.update(Urgency::Soon, |agent| {
            agent.last_seen = now;
            match message {
                FromAgent::Sources { add } => agent.add_sources(add, max_sources),
                FromAgent::Counts { n, q, .. } => {
                    if let Some(queue) = q {
                        agent.count_queue(*queue, now);
                    }
                    for (index, totals) in n {
                        if let Ok(index) = index.parse() {
                            agent.count(index, totals, now);
                        }
                    }
                }
                _ => {}
            }
        });
    }
}

impl Registration {
    /// Returns the messages that bring the agent up to date with the table.
    ///
    /// # Errors
    /// The agent is removed, or has a newer connection.
    fn follow(&mut self, app: &App, state: &mut HubState, mut labels: LabelMap) -> Result<Vec<ToAgent>, TailEnd> {
        let hub = &app.sessions;
        let now = app.clock.now();
        let agent = self.own_record(state)?;

        let of_tenant = state.table.running(&self.key.tenant, now);
        let running: Vec<_> = of_tenant.filter(|session| session.agent_id() == Some(&self.key.id)).collect();
        let served: &[&Session] = if agent.always_sends { &[] } else { &running };
        let is_labelled = !agent.keeps_streams || !running.is_empty();
        let watched = agent.always_sends && !running.is_empty();
        let replaced = std::mem::take(&mut self.has_replaced);

        let mut messages = Vec::new();
        let has_changed = is_labelled != self.is_labelled || watched != self.is_watched;
        if has_changed || self.reconnect_seconds < state.reconnect_seconds {
            self.is_watched = watched;
            self.is_labelled = is_labelled;
            self.reconnect_seconds = wanted_seconds(state.links.len()).max(state.reconnect_seconds);
            if is_labelled {
                labels.insert(AGENT_LABEL.to_owned(), self.key.id.clone());
            }
            messages.push(ToAgent::Welcome(Welcome {
                protocol: protocol::VERSION,
                member: hub.member().to_owned(),
                report_seconds: app.config.agents.report_interval.as_secs(),
                reconnect_seconds: self.reconnect_seconds,
                sessions: served.iter().map(|session| session.id.clone()).collect(),
                labels,
                max_sources: app.config.agents.max_sources,
                replaced,
                watched,
            }));
        }
        messages.extend(self.orders.update(served, app.config.sessions.idle_timeout, now));

        let waiting = running.iter().filter(|session| session.waits && !session.feedback.value.was_online);
        let waiting: Vec<_> = waiting.map(|session| session.id.clone()).collect();
        for id in waiting {
            state.table.update_session(&id, |session| session.feedback.write(hub.member()).was_online = true);
        }

        Ok(messages)
    }

    /// The record of the agent, as long as it describes this connection.
    fn own_record<'s>(&self, state: &'s HubState) -> Result<&'s Agent, TailEnd> {
        let Some(agent) = state.table.agent(&self.key.tenant, &self.key.id) else {
            return Err(closed(protocol::CLOSE_FORGOTTEN, "an administrator has removed the agent"));
        };

        if agent.connected_at == self.connected_at {
            Ok(agent)
        } else if is_same_process(agent, &self.process) {
            Err(closed(GOING_AWAY, "the agent has a newer connection"))
        } else {
            Err(closed(protocol::CLOSE_REPLACED, "another process has connected with this agent_id"))
        }
    }
}

fn is_same_process(agent: &Agent, process: &str) -> bool {
    !process.is_empty() && agent.process == process
}

fn wanted_seconds(connections: usize) -> u64 {
    (connections.div_ceil(RETURNS_PER_SECOND) as u64).min(MAX_RECONNECT_SECONDS)
}

/// Tells all agents of a larger fleet, each time it has grown by a quarter.
fn spread_returns(state: &mut HubState) {
    let wanted = wanted_seconds(state.links.len());
    if wanted > state.reconnect_seconds + state.reconnect_seconds / 4 {
        state.reconnect_seconds = wanted;
        state.wake_agents();
    }
}

impl Conversation for AgentConnection {
    async fn next_frame(&mut self) -> Result<Bytes, TailEnd> {
        loop {
            if let Some(end) = self.end.take() {
                return Err(end);
            }
            if let Some(frame) = self.out.pop_front() {
                return Ok(frame);
            }
            if self.app.is_stopping() {
                return Err(closed(GOING_AWAY, "the server is going down"));
            }

            if timeout_at(self.silent_at, self.wake.notified()).await.is_err() {
                return Err(closed(GOING_AWAY, "the agent has been silent"));
            }
            self.follow_table()?;
        }
    }

    fn on_message(&mut self, text: &[u8]) {
        if self.end.is_some() {
            return;
        }

        match (protocol::decode(text), &self.agent) {
            (Ok(FromAgent::Hello(hello)), None) => self.end = self.register(*hello).err(),
            (_, None) => self.end = Some(closed(POLICY_VIOLATION, "the first message must be a hello")),
            (Ok(message @ (FromAgent::Sources { .. } | FromAgent::Counts { .. })), _) => self.on_report(&message),
            (Ok(message), Some(Registration { key, orders, .. })) => {
                orders.on_message(&self.app.sessions, key, &message);
            }
            (Err(what), _) if self.out.len() < MAX_QUEUED => self.send(&ToAgent::Unsupported { what }),
            (Err(_), _) => {}
        }

        self.silent_at = Instant::now() + (self.app.config.agents.report_interval * 5 / 2).max(MIN_SILENCE);
    }

    fn on_end(&mut self, end: &TailEnd) -> Option<Bytes> {
        let Registration { key, connected_at, .. } = self.agent.as_ref()?;
        let hub = &self.app.sessions;
        let now = self.app.clock.now();

        let was_silent = Instant::now() >= self.silent_at;
        self.update(Urgency::Now, |agent| {
            agent.is_connected = false;
            if !was_silent {
                agent.last_seen = now;
            }
        });

        let fields = hub.change_state(Urgency::Soon, |state| {
            if state.links.get(key).is_some_and(|link| link.connected_at == *connected_at) {
                state.links.remove(key);
            }
            hub.metrics.agents.set(state.links.len() as i64);
            state.table.agent(&key.tenant, &key.id).map(audit_fields)
        });

        if let Some(mut fields) = fields {
            fields.push(("reason", end.label().into()));
            self.requester.note(&self.app, "agent.disconnected", &fields);
        }
        None
    }
}
