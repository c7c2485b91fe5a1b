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
use tailwater_model::TenantId;
use tailwater_sessions::protocol::{self, FromAgent, Hello, LabelMap, ToAgent, Welcome};
use tailwater_sessions::{AGENT_LABEL, Agent, AgentKey, Session, is_agent_id};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::orders::Orders;
use super::{audit_fields, check_id};
use crate::access::{Caller, Denial};
use crate::app::App;
use crate::sessions::request::{self, Asker};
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
    connected_at: i64,
    process: String,
    /// The value in its last `welcome`.
    reconnect_seconds: u64,
    /// True if that had the label of its ID.
    is_labelled: bool,
    orders: Orders,
}

struct AgentConnection {
    app: Arc<App>,
    asker: Asker,
    tenant: TenantId,
    agent: Option<Registration>,
    wake: Arc<Notify>,
    out: VecDeque<Bytes>,
    end: Option<TailEnd>,
    silent_at: Instant,
}

/// `GET /api/v1/agents/connect`
pub(crate) async fn connect(State(app): State<Arc<App>>, caller: Caller, request: Request) -> Result<Response, Denial> {
    let asker = Asker::new(&app, caller, &request)?;
    let tenant = asker.tenant()?.clone();
    app.sessions.named_agent(&asker.caller, &tenant, request.headers())?;
    request::check_ready(&app)?;
    let response = match tail::accept(request.method(), request.headers()) {
        Ok(response) => response,
        Err(refusal) => return Ok(*refusal),
    };
    let (caller, silent_at) = (asker.caller.clone(), Instant::now() + HELLO_TIMEOUT);
    let (wake, out) = Default::default();
    let connection =
        AgentConnection { app: Arc::clone(&app), asker, tenant, agent: None, wake, out, end: None, silent_at };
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
        self.asker
            .caller
            .credential()
            .map(|caller| caller.identity.role.config().set_labels.clone())
            .unwrap_or_default()
    }

    fn register(&mut self, mut hello: Hello) -> Result<(), TailEnd> {
        if hello.protocol < protocol::VERSION {
            return Err(closed(
                protocol::CLOSE_VERSION,
                &format!("agent {:.20} is too old for this server", hello.version),
            ));
        }
        if !is_agent_id(&hello.agent_id) {
            return Err(closed(POLICY_VIOLATION, "agent_id must be a UUID, or up to 64 letters, digits, - _ and ."));
        }
        for labels in std::iter::once(&mut hello.labels).chain(&mut hello.source_labels) {
            labels.extend(self.role_labels());
        }
        let (app, key) = (Arc::clone(&self.app), (self.tenant.to_string(), hello.agent_id.clone()));
        let (hub, config, caller) = (&app.sessions, &app.config.agents, &self.asker.caller);
        let (agent, is_new, replaced) = hub.change_state(Urgency::Now, |state| {
            let known = state.table.agent(&key.0, &key.1);
            check_id(caller, &key.1, known).map_err(|reason| closed(protocol::CLOSE_FORBIDDEN, reason))?;
            let most = config.max_per_tenant;
            if known.is_none() && most > 0 && !state.table.has_room_for_agent(&key.0, most) {
                hub.metrics.refused("agents.max_per_tenant");
                let reason = format!("the tenant has {most} agents (agents.max_per_tenant)");
                return Err(closed(protocol::CLOSE_TOO_MANY, &reason));
            }
            let is_new = known.is_none_or(|known| known.owner != caller.principal());
            let replaced = known.is_some_and(|known| hub.is_online(known) && !is_same_process(known, &hello.process));
            let agent = state.table.update_agent(&key, |agent| {
                agent.connect(&hello, hub.member(), config.max_sources, app.clock.now());
                agent.owner = caller.principal();
                agent.keeps_streams = hello.keeps_streams && hello.always_sends && agent.owner.is_none();
                agent.clone()
            });
            let link = Link { connected_at: agent.connected_at, wake: Arc::clone(&self.wake) };
            state.links.insert(key.clone(), link).iter().for_each(|earlier| earlier.wake.notify_one());
            hub.metrics.agents.set(state.links.len() as i64);
            spread_returns(state);
            Ok((agent, is_new, replaced))
        })?;
        if replaced {
            tracing::warn!(tenant = key.0, agent = key.1, "another process has connected with the ID of an agent");
        }
        for event in is_new.then_some("agent.registered").into_iter().chain(["agent.connected"]) {
            self.asker.note(&app, event, &audit_fields(&agent));
        }
        let (connected_at, process) = (agent.connected_at, agent.process);
        self.agent = Some(Registration {
            key,
            connected_at,
            process,
            reconnect_seconds: 0,
            is_labelled: false,
            orders: Orders::default(),
        });
        self.follow_table(replaced)
    }

    /// Queues what the table asks of the agent.
    fn follow_table(&mut self, replaced: bool) -> Result<(), TailEnd> {
        let mut labels = self.role_labels();
        let Some(own) = &mut self.agent else { return Ok(()) };
        let (hub, config, now) = (&self.app.sessions, &self.app.config, self.app.clock.now());
        let messages = hub.change_state(Urgency::Soon, |HubState { table, links, reconnect_seconds, .. }| {
            let agent = table.agent(&own.key.0, &own.key.1);
            let agent =
                agent.ok_or_else(|| closed(protocol::CLOSE_FORGOTTEN, "an administrator has removed the agent"))?;
            if agent.connected_at != own.connected_at && is_same_process(agent, &own.process) {
                return Err(closed(GOING_AWAY, "the agent has a newer connection"));
            } else if agent.connected_at != own.connected_at {
                return Err(closed(protocol::CLOSE_REPLACED, "another process has connected with this agent_id"));
            }
            let running = table.running(&own.key.0, now).filter(|session| session.agent_id() == Some(&own.key.1));
            let running: Vec<_> = running.collect();
            let served: &[&Session] = if agent.always_sends { &[] } else { &running };
            let mut messages = Vec::new();
            let is_labelled = !agent.keeps_streams || !running.is_empty();
            if std::mem::replace(&mut own.is_labelled, is_labelled) != is_labelled
                || own.reconnect_seconds < *reconnect_seconds
            {
                own.reconnect_seconds = wanted_seconds(links.len()).max(*reconnect_seconds);
                labels.extend(is_labelled.then(|| (AGENT_LABEL.to_owned(), own.key.1.clone())));
                messages.push(ToAgent::Welcome(Welcome {
                    protocol: protocol::VERSION,
                    member: hub.member().to_owned(),
                    report_seconds: config.agents.report_interval.as_secs(),
                    reconnect_seconds: own.reconnect_seconds,
                    sessions: served.iter().map(|session| session.id.clone()).collect(),
                    labels,
                    max_sources: config.agents.max_sources,
                    replaced,
                }));
            }
            messages.extend(own.orders.update(served, config.sessions.idle_timeout, now));
            let waiting = running.iter().filter(|session| session.waits && !session.feedback.value.was_online);
            for id in waiting.map(|session| session.id.clone()).collect::<Vec<_>>() {
                table.update_session(&id, |session| session.feedback.write(hub.member()).was_online = true);
            }
            Ok(messages)
        })?;
        messages.iter().for_each(|message| self.send(message));
        Ok(())
    }

    /// Changes the agent's record, unless another connection has taken it over.
    fn update(&self, urgency: Urgency, change: impl FnOnce(&mut Agent)) {
        let Some(Registration { key, connected_at, .. }) = &self.agent else { return };
        self.app.sessions.change(urgency, |table| {
            if table.agent(&key.0, &key.1).is_some_and(|agent| agent.connected_at == *connected_at) {
                table.update_agent(key, change);
            }
        });
    }

    fn on_report(&self, message: &FromAgent) {
        let (now, max_sources) = (self.app.clock.now(), self.app.config.agents.max_sources);
        self.update(Urgency::Soon, |agent| {
            agent.last_seen = now.nanos();
            match message {
                FromAgent::Sources { add } => agent.add_sources(add, max_sources),
                FromAgent::Counts { n, .. } => {
                    let counts = n.iter().filter_map(|(index, totals)| Some((index.parse().ok()?, totals)));
                    counts.for_each(|(index, totals)| agent.count(index, totals, now));
                }
                _ => {}
            }
        });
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
        state.links.values().for_each(|link| link.wake.notify_one());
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
            self.follow_table(false)?;
        }
    }

    fn on_message(&mut self, text: &[u8]) {
        match (protocol::decode(text), &self.agent) {
            _ if self.end.is_some() => return,
            (Ok(FromAgent::Hello(hello)), None) => self.end = self.register(*hello).err(),
            (_, None) => self.end = Some(closed(POLICY_VIOLATION, "the first message must be a hello")),
            (Ok(message @ (FromAgent::Sources { .. } | FromAgent::Counts { .. })), _) => self.on_report(&message),
            (Ok(message), Some(Registration { key, orders, .. })) => {
                orders.on_message(&self.app.sessions, (&key.0, &key.1), &message);
            }
            (Err(what), _) if self.out.len() < MAX_QUEUED => self.send(&ToAgent::Unsupported { what }),
            (Err(_), _) => {}
        }
        self.silent_at = Instant::now() + (self.app.config.agents.report_interval * 5 / 2).max(MIN_SILENCE);
    }

    fn on_end(&mut self, end: &TailEnd) -> Option<Bytes> {
        let Registration { key, connected_at, .. } = self.agent.as_ref()?;
        let (hub, now) = (&self.app.sessions, self.app.clock.now());
        let was_silent = Instant::now() >= self.silent_at;
        self.update(Urgency::Now, |agent| {
            (agent.is_connected, agent.last_seen) = (false, if was_silent { agent.last_seen } else { now.nanos() });
        });
        let fields = hub.change_state(Urgency::Soon, |state| {
            if state.links.get(key).is_some_and(|link| link.connected_at == *connected_at) {
                state.links.remove(key);
            }
            hub.metrics.agents.set(state.links.len() as i64);
            state.table.agent(&key.0, &key.1).map(audit_fields)
        });
        if let Some(fields) = fields {
            let fields: Vec<_> = fields.into_iter().chain([("reason", end.label().into())]).collect();
            self.asker.note(&self.app, "agent.disconnected", &fields);
        }
        None
    }
}
