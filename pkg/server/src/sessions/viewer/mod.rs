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

mod lease;
mod messages;
mod open;
mod token;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde_json::Value;
use tailwater_logql::ast::Matcher;
use tailwater_model::{TenantId, Timestamp};
use tailwater_querier::{QuerySwitch, SessionEvent, run_blocking};
use tailwater_sessions::{End, Filter, Volume};
use tailwater_wire::frame::decode_tail;
use tokio::time::Instant;

use self::lease::ViewerLease;
use self::messages::Messages;
pub(crate) use self::open::{all_logs, join};
use super::request::{self, Requester};
use crate::access::{CodedError, EXPIRED, REVOKED};
use crate::app::App;
use crate::tail::{Changes, Conversation, TOO_FAST, TailEnd};

/// Time for the last lines of a session.
const END_TIMEOUT: Duration = Duration::from_secs(2);

/// Time after which the agent's filter is narrowed without a pong. The kernel has closed a dead
/// connection by then.
const NARROW_TIMEOUT: Duration = Duration::from_secs(35);

const NORMAL_CLOSURE: u16 = 1000;

/// The reason for which the tail switches.
enum Purpose {
    Filter(Filter),
    /// The switch to the same query only reads up to the newest lines.
    End {
        reason: End,
        deadline: Instant,
    },
}

/// The feed for a switch.
struct Prepared {
    feed: QuerySwitch,
    /// False if the agent has not confirmed the filter.
    is_complete: bool,
}

struct Switch {
    purpose: Purpose,
    /// `None` once the tail has the feed.
    preparing: Option<BoxFuture<'static, Result<Prepared, String>>>,
    is_complete: bool,
}

/// The moment at which the agent may stop sending for earlier filters.
#[derive(Clone, Copy)]
struct Narrowing {
    /// The number of frames that the client must have.
    frames: u64,
    /// The latest time, if no pong comes.
    deadline: Instant,
}

/// The lines that a viewer has had when its session ends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Delivered {
    /// All that the server has and the viewer may see.
    All,
    Unknown,
}

struct Viewer {
    app: Arc<App>,
    requester: Requester,
    tenant: TenantId,
    selector: Vec<Matcher>,
    filter: Filter,
    tail: tailwater_querier::Session,
    messages: Messages,
    /// `None` for `/ws/logs`.
    lease: Option<ViewerLease>,
    changes: Changes,
    switch: Option<Switch>,
    narrowing: Option<Narrowing>,
    frames_sent: u64,
    end: Option<TailEnd>,
    joined_at: Timestamp,
    /// Lines and bytes of earlier connections.
    volume_before: Volume,
    has_reported_history_cut: bool,
    /// True once `session_ended` is queued.
    has_finished: bool,
}

impl Viewer {
    fn prepare(
        &self,
        purpose: Purpose,
        filter: &Filter,
        widened: BoxFuture<'static, bool>,
    ) -> Result<Switch, CodedError> {
        let request = self.requester.tail(&self.app, &self.tenant, &self.selector, filter)?;
        let querier = Arc::clone(&self.app.querier);
        let preparing = async move {
            let is_complete = widened.await;
            let feed = querier.prepare_switch(&request).await.map_err(|error| error.to_string())?;
            Ok(Prepared { feed, is_complete })
        };
        Ok(Switch { purpose, preparing: Some(Box::pin(preparing)), is_complete: true })
    }

    fn begin_change(&mut self, json: Option<&Value>) -> Result<(), CodedError> {
        let json =
            json.ok_or_else(|| CodedError::new(axum::http::StatusCode::TOO_MANY_REQUESTS, "too_fast", TOO_FAST))?;
        let filter =
            run_blocking(|| Filter::parse(json)).map_err(|error| CodedError::bad_request(&error.to_string()))?;
        self.requester.tail(&self.app, &self.tenant, &self.selector, &filter)?;

        if self.is_audited() {
            let event = if self.lease.is_some() { "session.filter_changed" } else { "tail.query_changed" };
            let mut fields = self.audit_fields();
            fields.push(("filters", request::audited_filter(filter.to_json())));
            self.requester.audit(&self.app, event, &fields)?;
        }

        let widened = match &mut self.lease {
            Some(lease) => lease.widen(&filter),
            None => Box::pin(std::future::ready(true)),
        };
        self.switch = Some(self.prepare(Purpose::Filter(filter.clone()), &filter, widened)?);
        self.narrowing = None;
        Ok(())
    }

    fn on_prepared(&mut self, prepared: Result<Prepared, String>) {
        let Some(switch) = self.switch.take() else { return };
        match (prepared, switch.purpose) {
            (Ok(Prepared { feed, is_complete }), purpose) => {
                self.tail.switch(feed);
                self.switch = Some(Switch { purpose, preparing: None, is_complete });
            }
            (Err(_), Purpose::End { reason, .. }) => self.finish(reason, Delivered::Unknown),
            (Err(text), Purpose::Filter(_)) => {
                self.messages.control("error", &[("code", "not_ready".into()), ("message", text.into())]);
                self.narrow_after_queued_frames();
            }
        }
    }

    fn on_switched(&mut self, switch: Switch) {
        let filter = match switch.purpose {
            Purpose::End { reason, .. } => return self.finish(reason, Delivered::All),
            Purpose::Filter(filter) => filter,
        };

        let session = self.lease.as_ref().map(|lease| &lease.session);
        self.messages.token.received.filter = token::seal_unless_first(session, &filter);

        let mut fields = vec![("filter", filter.to_json()), ("position", self.messages.token.encode().into())];
        if !switch.is_complete {
            fields.push(("complete", false.into()));
        }
        self.messages.control("filter_changed", &fields);

        if let Some(lease) = &self.lease
            && self.requester.owns(&lease.session)
        {
            lease.publish(&filter);
        }
        self.narrow_after_queued_frames();
        self.filter = filter;
    }

    fn narrow_after_queued_frames(&mut self) {
        self.narrowing = Some(Narrowing { frames: self.messages.queued, deadline: Instant::now() + NARROW_TIMEOUT });
    }

    fn narrow(&mut self) {
        self.narrowing = None;
        if let Some(lease) = &mut self.lease {
            lease.narrow(&self.filter);
        }
    }

    fn on_frame(&mut self, frame: &[u8]) {
        // A feed encodes its lines once for all its clients and keeps only these bytes, so a tail
        // has no entries to pass on.
        let Ok(frame) = decode_tail(frame) else {
            self.end = Some(TailEnd::Refused("a frame of the tail cannot be read".to_owned()));
            return;
        };

        if !self.has_reported_history_cut
            && let Some(lease) = &self.lease
            && let Some(oldest) = self.tail.history_cut_at()
        {
            lease.report_missing(&mut self.messages, "history_incomplete", oldest);
            self.has_reported_history_cut = true;
        }

        let volume_before = self.messages.token.received.volume;
        let since = self.lease.as_ref().map_or(self.joined_at, |lease| lease.session.begin());
        self.messages.add(frame, since, self.app.clock.now());

        let volume = self.messages.token.received.volume;
        if volume != volume_before
            && let Some(lease) = &self.lease
        {
            lease.count(volume);
        }

        let has_switched = !self.tail.is_switching();
        if let Some(switch) = self.switch.take_if(|switch| has_switched && switch.preparing.is_none()) {
            self.on_switched(switch);
        }
    }

    fn on_session_changed(&mut self) {
        if let Some(reason) = self.lease.as_mut().and_then(|lease| lease.look(&mut self.messages)) {
            self.begin_end(reason);
        } else if self.narrowing.is_some_and(|narrowing| narrowing.deadline <= Instant::now()) {
            self.narrow();
        }
    }

    /// Reads the last lines of the session, if the viewer may have them.
    fn begin_end(&mut self, reason: End) {
        self.switch = None;
        if matches!(reason, End::Revoked | End::TokenExpired) {
            self.finish(reason, Delivered::All);
            return;
        }

        // The frames of a switch that has begun have tokens of another filter.
        if !self.tail.is_switching() {
            let purpose = Purpose::End { reason, deadline: Instant::now() + END_TIMEOUT };
            self.switch = self.prepare(purpose, &self.filter, Box::pin(std::future::ready(true))).ok();
        }
        if self.switch.is_none() {
            self.finish(reason, Delivered::Unknown);
        }
    }

    fn finish(&mut self, end: End, delivered: Delivered) {
        if let Some(lease) = &self.lease
            && (delivered == Delivered::Unknown || lease.is_agent_behind())
        {
            lease.report_missing(&mut self.messages, "session_ended", self.app.clock.now());
        }

        let (reason, close) = match end {
            End::Stopped => ("stopped", TailEnd::Closed(NORMAL_CLOSURE, "stopped".to_owned())),
            End::Expired => ("timeout", TailEnd::Closed(NORMAL_CLOSURE, "timeout".to_owned())),
            End::Revoked => ("revoked", TailEnd::Unauthorized(REVOKED)),
            End::TokenExpired => ("revoked", TailEnd::Unauthorized(EXPIRED)),
        };
        self.messages.optional("session_ended", &[("reason", reason.into())]);
        self.end = Some(close);
        self.has_finished = true;
    }

    /// Returns true for the viewer of a session, and for any other if reads are recorded.
    fn is_audited(&self) -> bool {
        self.lease.is_some() || self.app.audit_of_reads().is_some()
    }

    fn audit_fields(&self) -> Vec<(&'static str, Value)> {
        match &self.lease {
            Some(lease) => request::audit_fields(&lease.session),
            None => vec![("tenant", self.tenant.as_str().into()), ("route", "/ws/logs".into())],
        }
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
                if let Err(error) = self.begin_change(json.as_ref()) {
                    self.messages.control("error", &[("code", error.code.into()), ("message", error.text().into())]);
                }
                continue;
            }

            let ending = self.switch.as_ref().and_then(|switch| match switch.purpose {
                Purpose::End { reason, deadline } => Some((reason, deadline)),
                Purpose::Filter(_) => None,
            });
            let preparing = self.switch.as_mut().and_then(|switch| switch.preparing.as_mut());
            let overdue = ending.map(|(end, deadline)| async move {
                tokio::time::sleep_until(deadline).await;
                end
            });

            tokio::select! {
                biased;
                end = maybe(overdue) => self.finish(end, Delivered::Unknown),
                () = maybe(self.lease.as_mut().map(ViewerLease::changed)), if ending.is_none() => self.on_session_changed(),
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
        self.narrowing.map(|_| self.frames_sent)
    }

    fn on_pong(&mut self, frames: u64) {
        if self.narrowing.is_some_and(|narrowing| frames >= narrowing.frames) {
            self.narrow();
        }
    }

    fn on_end(&mut self, end: &TailEnd) -> Option<Bytes> {
        self.app.metrics.tail_closed(end.label());

        if self.is_audited() {
            let volume = self.messages.token.received.volume;
            let mut fields = self.audit_fields();
            fields.extend([
                ("seconds", self.app.clock.now().since(self.joined_at).as_secs().into()),
                ("lines", (volume.lines - self.volume_before.lines).into()),
                ("bytes", (volume.bytes - self.volume_before.bytes).into()),
            ]);
            let event = if self.lease.is_some() { "viewer.left" } else { "tail.closed" };
            self.requester.note(&self.app, event, &fields);
        }

        // The owner's socket ends with its credential, before the record shows the end.
        let is_owner = self.lease.as_ref().is_some_and(|lease| self.requester.owns(&lease.session));
        if self.has_finished || !is_owner || !matches!(end, TailEnd::Unauthorized(REVOKED | EXPIRED)) {
            return None;
        }

        while self.messages.pop().is_some() {}
        self.messages.optional("session_ended", &[("reason", "revoked".into())]);
        self.messages.pop()
    }
}
