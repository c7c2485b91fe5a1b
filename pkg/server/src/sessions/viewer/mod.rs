//! The WebSockets of sessions and of `/ws/logs`: a tail whose filter the client can change.
//!
//! ```text
//! set_filter ─▶ the agent sends for both filters ─▶ the tail switches ─▶ filter_changed
//!                                  the agent sends for the new one only ◀─ the client has it
//! ```
//!
//! Invariants:
//! * The agent serves the old filter until a pong shows that the client has the answer. Until then
//!   it may resume with a token of the old filter.
//! * Lines that were accepted before the end of a session are sent before its close frame, or their
//!   loss is reported.

mod messages;
mod open;
mod lease;
mod token;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde_json::Value;
use tailwater_logql::ast::Matcher;
use tailwater_model::{TenantId, Timestamp};
use tailwater_querier::{QuerySwitch, SessionEvent, run_blocking};
use tailwater_sessions::{End, Filter};
use tailwater_wire::frame::decode_tail;
use tokio::time::Instant;

use self::messages::Messages;
pub(crate) use self::open::{all_logs, join};
use self::lease::Seat;
use super::request::{self, Asker};
use crate::access::{Denial, EXPIRED, REVOKED};
use crate::app::App;
use crate::tail::{Changes, Conversation, TOO_FAST, TailEnd};

/// Time for the last lines of a session.
const END_TIMEOUT: Duration = Duration::from_secs(2);

/// Time after which the agent's filter is narrowed without a pong. The kernel has closed a dead
/// connection by then.
const NARROW_TIMEOUT: Duration = Duration::from_secs(35);

const NORMAL_CLOSURE: u16 = 1000;

/// Why the tail switches.
enum Purpose {
    Filter(Filter),
    /// The switch to the same query only reads up to the newest lines.
    End(End, Instant),
}

struct Switch {
    purpose: Purpose,
    /// Gives the feed, and whether the agent has confirmed. `None` once the tail has the feed.
    preparing: Option<BoxFuture<'static, Result<(QuerySwitch, bool), String>>>,
    is_complete: bool,
}

struct Viewer {
    app: Arc<App>,
    asker: Asker,
    tenant: TenantId,
    selector: Vec<Matcher>,
    filter: Filter,
    tail: tailwater_querier::Session,
    messages: Messages,
    /// `None` for `/ws/logs`.
    seat: Option<Seat>,
    changes: Changes,
    switch: Option<Switch>,
    /// The frame after which the agent's filter is narrowed, and the latest time for that.
    narrow_after: Option<(u64, Instant)>,
    frames_sent: u64,
    end: Option<TailEnd>,
    joined_at: Timestamp,
    /// Lines and bytes of earlier connections.
    volume_before: (u64, u64),
    has_told_history_cut: bool,
    /// True once `session_ended` is queued.
    has_finished: bool,
}

impl Viewer {
    fn prepare(&self, purpose: Purpose, filter: &Filter, widened: BoxFuture<'static, bool>) -> Result<Switch, Denial> {
        let request = self.asker.tail(&self.app, &self.tenant, &self.selector, filter)?;
        let querier = Arc::clone(&self.app.querier);
        let preparing = async move {
            let is_complete = widened.await;
            querier
                .prepare_switch(&request)
                .await
                .map(|switch| (switch, is_complete))
                .map_err(|error| error.to_string())
        };
        Ok(Switch { purpose, preparing: Some(Box::pin(preparing)), is_complete: true })
    }

    fn begin_change(&mut self, json: Option<&Value>) -> Result<(), Denial> {
        let json = json.ok_or_else(|| Denial::new(axum::http::StatusCode::TOO_MANY_REQUESTS, "too_fast", TOO_FAST))?;
        let filter = run_blocking(|| Filter::parse(json)).map_err(|error| Denial::bad_request(&error.to_string()))?;
        self.asker.tail(&self.app, &self.tenant, &self.selector, &filter)?;
        let audited = ("filters", request::audited_filter(filter.to_json()));
        if self.seat.is_some() || self.app.audit_of_reads().is_some() {
            let event = if self.seat.is_some() { "session.filter_changed" } else { "tail.query_changed" };
            self.asker.audit(&self.app, event, &[self.audit_fields(), vec![audited]].concat())?;
        }
        let widened = self.seat.as_mut().map(|seat| seat.widen(&filter));
        let widened = widened.unwrap_or_else(|| Box::pin(std::future::ready(true)));
        self.switch = Some(self.prepare(Purpose::Filter(filter.clone()), &filter, widened)?);
        self.narrow_after = None;
        Ok(())
    }

    fn on_prepared(&mut self, prepared: Result<(QuerySwitch, bool), String>) {
        let Some(switch) = self.switch.take() else { return };
        match (prepared, switch.purpose) {
            (Ok((feed, is_complete)), purpose) => {
                self.tail.switch(feed);
                self.switch = Some(Switch { purpose, preparing: None, is_complete });
            }
            (Err(_), Purpose::End(end, _)) => self.finish(end, false),
            (Err(text), Purpose::Filter(_)) => {
                self.messages.control("error", &[("code", "not_ready".into()), ("message", text.into())]);
                self.narrow_after = Some((self.messages.queued, Instant::now() + NARROW_TIMEOUT));
            }
        }
    }

    fn on_switched(&mut self, switch: Switch) {
        let filter = match switch.purpose {
            Purpose::End(end, _) => return self.finish(end, true),
            Purpose::Filter(filter) => filter,
        };
        let first = self.seat.as_ref().map_or(&Filter::default(), |seat| &seat.session.first_filter) == &filter;
        self.messages.token.received.filter =
            token::seal(self.seat.as_ref().map_or("", |seat| &seat.session.secret), &filter).filter(|_| !first);
        let mut fields = vec![("filter", filter.to_json()), ("position", self.messages.token.encode().into())];
        fields.extend((!switch.is_complete).then(|| ("complete", false.into())));
        self.messages.control("filter_changed", &fields);
        self.seat.iter().filter(|seat| self.asker.owns(&seat.session)).for_each(|seat| seat.publish(&filter));
        self.narrow_after = Some((self.messages.queued, Instant::now() + NARROW_TIMEOUT));
        self.filter = filter;
    }

    fn narrow_if(&mut self, is_due: impl FnOnce(&mut (u64, Instant)) -> bool) {
        if let Some((_, seat)) = self.narrow_after.take_if(is_due).zip(self.seat.as_mut()) {
            seat.narrow(&self.filter);
        }
    }

    fn on_frame(&mut self, frame: &[u8]) {
        let Ok(frame) = decode_tail(frame) else {
            return self.end = Some(TailEnd::Refused("a frame of the tail cannot be read".to_owned()));
        };
        if let Some((seat, oldest)) = self.seat.as_ref().zip(self.tail.history_cut_at())
            && !std::mem::replace(&mut self.has_told_history_cut, true)
        {
            seat.report_missing(&mut self.messages, "history_incomplete", oldest);
        }
        let before = self.messages.token.received.volume;
        self.messages.add(frame, self.seat.as_ref().map_or(self.joined_at, Seat::begin), self.app.clock.now());
        let volume = self.messages.token.received.volume;
        self.seat.iter().filter(|_| volume != before).for_each(|seat| seat.count(volume));
        let has_switched = !self.tail.is_switching();
        if let Some(switch) = self.switch.take_if(|switch| has_switched && switch.preparing.is_none()) {
            self.on_switched(switch);
        }
    }

    fn on_session_changed(&mut self) {
        let Some(end) = self.seat.as_mut().and_then(|seat| seat.look(&mut self.messages)) else {
            return self.narrow_if(|(_, at)| *at <= Instant::now());
        };
        // The frames of a switch that has begun have tokens of another filter.
        let can_drain = matches!(end, End::Stopped | End::Expired) && !self.tail.is_switching();
        let purpose = Purpose::End(end, Instant::now() + END_TIMEOUT);
        self.switch =
            self.prepare(purpose, &self.filter, Box::pin(std::future::ready(true))).ok().filter(|_| can_drain);
        if self.switch.is_none() {
            self.finish(end, matches!(end, End::Revoked | End::TokenExpired));
        }
    }

    fn finish(&mut self, end: End, has_all_lines: bool) {
        if let Some(seat) = self.seat.as_ref().filter(|seat| !has_all_lines || seat.is_agent_behind()) {
            seat.report_missing(&mut self.messages, "session_ended", self.app.clock.now());
        }
        let (reason, close) = match end {
            End::Stopped => ("stopped", TailEnd::Closed(NORMAL_CLOSURE, "stopped".to_owned())),
            End::Expired => ("timeout", TailEnd::Closed(NORMAL_CLOSURE, "timeout".to_owned())),
            End::Revoked => ("revoked", TailEnd::Unauthorized(REVOKED)),
            End::TokenExpired => ("revoked", TailEnd::Unauthorized(EXPIRED)),
        };
        self.messages.optional("session_ended", &[("reason", reason.into())]);
        (self.end, self.has_finished) = (Some(close), true);
    }

    fn audit_fields(&self) -> Vec<(&'static str, Value)> {
        let of_tail = || vec![("tenant", self.tenant.as_str().into()), ("route", "/ws/logs".into())];
        self.seat.as_ref().map_or_else(of_tail, |seat| request::audit_fields(&seat.session))
    }
}

/// Waits for a future, or for ever.
async fn maybe<T>(future: Option<impl Future<Output = T>>) -> T {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}

impl Conversation for Viewer {
    async fn next_frame(&mut self) -> Result<Bytes, TailEnd> {
        loop {
            if let Some(frame) = self.messages.pop() {
                self.frames_sent += 1;
                return Ok(frame);
            }
            if let Some(end) = self.end.take() {
                return Err(end);
            }
            if self.switch.is_none()
                && let Some(json) = self.changes.pop()
            {
                if let Err(denial) = self.begin_change(json.as_ref()) {
                    self.messages.control("error", &[("code", denial.code.into()), ("message", denial.text().into())]);
                }
                continue;
            }
            let ending = self.switch.as_ref().and_then(|switch| match switch.purpose {
                Purpose::End(end, deadline) => Some((end, deadline)),
                Purpose::Filter(_) => None,
            });
            let preparing = self.switch.as_mut().and_then(|switch| switch.preparing.as_mut());
            let overdue = ending.map(|(end, deadline)| async move {
                tokio::time::sleep_until(deadline).await;
                end
            });
            tokio::select! {
                biased;
                end = maybe(overdue) => self.finish(end, false),
                () = maybe(self.seat.as_mut().map(Seat::changed)), if ending.is_none() => self.on_session_changed(),
                prepared = maybe(preparing) => self.on_prepared(prepared),
                event = self.tail.next() => match event {
                    SessionEvent::Frame(frame) => self.on_frame(&frame),
                    SessionEvent::End(reason) => return Err(TailEnd::Session(reason)),
                },
            }
        }
    }

    fn on_message(&mut self, message: &[u8]) {
        self.changes.receive(message, "set_filter", "filter");
    }

    fn ping_payload(&self) -> Option<u64> {
        self.narrow_after.map(|_| self.frames_sent)
    }

    fn on_pong(&mut self, frames: u64) {
        self.narrow_if(|(after, _)| frames >= *after);
    }

    fn on_end(&mut self, end: &TailEnd) -> Option<Bytes> {
        self.app.metrics.tail_closed(end.label());
        if self.seat.is_some() || self.app.audit_of_reads().is_some() {
            let ((lines, bytes), before) = (self.messages.token.received.volume, self.volume_before);
            let seconds = self.app.clock.now().since(self.joined_at).as_secs();
            let counts = [("seconds", seconds), ("lines", lines - before.0), ("bytes", bytes - before.1)];
            let fields = [self.audit_fields(), counts.map(|(name, count)| (name, count.into())).into()].concat();
            self.asker.note(&self.app, if self.seat.is_some() { "viewer.left" } else { "tail.closed" }, &fields);
        }
        // The owner's socket ends with its credential, before the record shows the end.
        let is_owner = self.seat.as_ref().is_some_and(|seat| self.asker.owns(&seat.session));
        if self.has_finished || !is_owner || !matches!(end, TailEnd::Unauthorized(REVOKED | EXPIRED)) {
            return None;
        }
        while self.messages.pop().is_some() {}
        self.messages.optional("session_ended", &[("reason", "revoked".into())]);
        self.messages.pop()
    }
}
