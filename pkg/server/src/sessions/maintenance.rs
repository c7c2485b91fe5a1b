//! What time does to sessions and agents: ends, lapsed leases, and old records.
//!
//! Invariant: every member sees by itself that a session is over. Only one records and audits that:
//! the one that has last changed its terms, or the first by name if that is gone.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use tailwater_model::Timestamp;
use tailwater_sessions::{Agent, End, Session, Table};
use tokio::time::{Instant, sleep, timeout};

use super::{Hub, Urgency, request};
use crate::app::App;

/// Time between two looks while sessions run.
const INTERVAL: Duration = Duration::from_millis(500);

/// Time between two purges of agents, and longest sleep without sessions.
const PURGE_INTERVAL: Duration = Duration::from_secs(600);

/// Ends the connections that the records of this member still show.
pub(super) fn close_previous(table: &mut Table, member: &str, now: Timestamp) {
    let connected = table.agents().filter(|agent| agent.is_connected && agent.member == member);
    for key in connected.map(Agent::key).collect::<Vec<_>>() {
        table.update_agent(&key, |agent| agent.is_connected = false);
    }
    let viewed = table.sessions().filter(|session| session.viewer_members(now).any(|other| other == member));
    for id in viewed.map(|session| session.id.clone()).collect::<Vec<_>>() {
        table.update_session(&id, |session| {
            let own = session.viewers.values_mut().filter(|viewer| viewer.writer == member);
            own.for_each(|viewer| viewer.write(member).has_left = true);
        });
    }
}

/// Never returns.
pub(super) async fn run(app: &App) {
    let (hub, mut purged_at) = (&*app.sessions, Instant::now());
    let mut urgent = hub.urgent.subscribe();
    loop {
        let now = hub.clock.now();
        urgent.mark_unchanged();
        let ended: Vec<_> =
            hub.read(|table| table.sessions().filter_map(|session| due_end(app, session, now)).collect());
        ended.into_iter().for_each(|(id, end)| record_end(app, &id, end));
        let has_open = hub.change_state(Urgency::Soon, |state| {
            state.table.purge_sessions(now);
            if purged_at.elapsed() >= PURGE_INTERVAL {
                state.table.purge_agents(now);
                purged_at = Instant::now();
            }
            let open: Vec<_> = state.table.sessions().filter(|session| session.end.is_none()).collect();
            // Leases and terms lapse without a change of the table.
            let keys = open.iter().filter_map(|session| Some((session.tenant.clone(), session.agent_id()?.to_owned())));
            keys.filter_map(|key| state.links.get(&key)).for_each(|link| link.wake.notify_one());
            app.sessions.rates.lock().sample(&open, now);
            hub.metrics.running.set(open.iter().filter(|session| session.is_running(now)).count() as i64);
            !open.is_empty()
        });
        if !has_open {
            let _changed_or_due = timeout(PURGE_INTERVAL, urgent.changed()).await;
        }
        sleep(INTERVAL).await;
    }
}

/// The end that this member has to record for a session.
fn due_end(app: &App, session: &Session, now: Timestamp) -> Option<(String, (i64, End))> {
    if session.end.is_some() || !is_responsible(&app.sessions, session) {
        return None;
    }
    let (at, end) = session.ending();
    let credential = session.terms.value.credential.as_deref();
    let is_revoked = || app.access.as_deref().zip(credential).is_some_and(|(access, id)| !access.is_in_force(id, now));
    let end = if at <= now { (at.nanos(), end) } else { is_revoked().then_some((now.nanos(), End::Revoked))? };
    Some((session.id.clone(), end))
}

fn is_responsible(hub: &Hub, session: &Session) -> bool {
    let is_first = || {
        let Some((name, members)) = hub.membership.get() else { return true };
        members.borrow().members.iter().all(|member| !member.alive || member.name >= *name)
    };
    let writer = session.terms.writer.as_str();
    writer == hub.member() || (!hub.is_alive(writer) && is_first())
}

fn record_end(app: &App, id: &str, end: (i64, End)) {
    let ended = app.sessions.update(Urgency::Now, id, |session, _| {
        // A request may have stopped or extended it meanwhile.
        let is_due = session.end.is_none() && (end.1 == End::Revoked || session.ending().0.nanos() == end.0);
        session.end = if is_due { Some(end) } else { session.end };
        is_due.then(|| session.clone())
    });
    if let Some((session, access)) = ended.flatten().zip(app.access.as_deref()) {
        let event = if end.1 == End::Expired { "session.expired" } else { "session.revoked" };
        access.audit.note(event, None, &request::audit_fields_of_end(&session));
    }
}

/// The recent volumes of the running sessions, for their rates.
#[derive(Default)]
pub(super) struct Rates(HashMap<String, VecDeque<(Timestamp, u64)>>);

impl Rates {
    const WINDOW: Duration = Duration::from_secs(60);

    /// Time after the start in which the history of a session arrives.
    const HISTORY_TIME: Duration = Duration::from_secs(2);

    fn sample(&mut self, open: &[&Session], now: Timestamp) {
        let mut known = std::mem::take(&mut self.0);
        for session in open {
            let mut samples = known.remove(&session.id).unwrap_or_default();
            samples.retain(|(at, _)| now.since(*at) <= Self::WINDOW && *at <= now);
            let is_history =
                session.history_seconds > 0 && now.since(Timestamp(session.started_at)) < Self::HISTORY_TIME;
            samples.extend((!is_history).then(|| (now, session.volume().1)));
            self.0.insert(session.id.clone(), samples);
        }
    }

    /// Extrapolates the last minute, or all of a younger session but its history.
    pub(super) fn bytes_per_hour(&self, session: &Session, now: Timestamp) -> u64 {
        let start = Timestamp(session.started_at);
        let oldest = self.0.get(&session.id).and_then(|samples| samples.front()).copied();
        let is_whole = session.history_seconds == 0 && now.since(start) <= Self::WINDOW;
        let Some((since, before)) = is_whole.then_some((start, 0)).or(oldest) else { return 0 };
        (session.volume().1.saturating_sub(before) as f64 * 3600.0 / now.since(since).as_secs_f64().max(1.0)) as u64
    }
}
