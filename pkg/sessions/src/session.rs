//! The record of a session. Times are nanoseconds.
//!
//! Invariants:
//! * [`Session::merge`] is commutative and idempotent, so members converge in any order.
//! * An end is final: it wins over every concurrent extension.
//! * What a viewer wants from the agent is a lease. It lapses without any member's help.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tailwater_model::Timestamp;

use crate::Filter;
use crate::protocol::Lost;

/// A viewer that has not renewed its presence for this long is gone. A client may stall for 15 s.
const PRESENCE_TIMEOUT: Duration = Duration::from_secs(20);

/// Most presences of a session; those of viewers that left first are dropped.
const MAX_PRESENCES: usize = 512;

/// Most losses that are kept. Their counts are totals, so dropping old ones hides no lines.
const MAX_LOSSES: usize = 8;

/// A value of which the later version wins, and then the later writer by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versioned<T> {
    version: u64,
    /// The member that has written it.
    pub writer: String,
    /// The value.
    #[serde(flatten)]
    pub value: T,
}

impl<T> Versioned<T> {
    /// The first version of a value.
    pub fn new(writer: &str, value: T) -> Self {
        Self { version: 0, writer: writer.to_owned(), value }
    }

    /// Begins the next version.
    pub fn write(&mut self, writer: &str) -> &mut T {
        self.version = self.version.saturating_add(1);
        writer.clone_into(&mut self.writer);
        &mut self.value
    }

    fn merge(&mut self, other: Self) -> bool {
        let is_later = (other.version, &other.writer) > (self.version, &self.writer);
        if is_later {
            *self = other;
        }
        is_later
    }
}

/// The lines that a session is about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// Those of an agent.
    Agent {
        /// Its ID.
        id: String,
        /// Its name at the start.
        name: String,
    },
    /// Those of the streams that a selector matches.
    Selector(String),
}

/// Who has started a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// Name for people.
    pub name: String,
    /// Equal for all requests of one token, or of one person with JWTs.
    pub principal: String,
    /// Name of the role.
    pub role: String,
}

/// Why a session has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum End {
    /// Somebody has stopped it.
    Stopped,
    /// Its time is over.
    Expired,
    /// The credential of its owner is revoked.
    Revoked,
    /// The credential of its owner has expired.
    TokenExpired,
}

/// What requests change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// The planned end.
    pub expires_at: i64,
    /// The filter of new viewers.
    pub filter: Filter,
    /// The ID of the owner's token, or the first digits of the fingerprint of its JWT's key.
    pub credential: Option<String>,
    /// The end of the owner's credential.
    pub credential_expires_at: Option<i64>,
}

/// A viewer's connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Presence {
    /// The stages whose lines it needs from the agent.
    pub queries: Vec<String>,
    /// A number that [`Feedback::applied`] repeats once the agent follows `queries`.
    pub awaited: Option<u64>,
    /// Its last renewal.
    pub seen_at: i64,
    /// True if its socket has closed.
    pub has_left: bool,
}

/// Lines that the agent did not deliver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// Counts the losses of the session, from 1.
    pub number: u64,
    /// The lines that this and all earlier losses are known to have.
    pub total: u64,
    /// The `reason` for viewers.
    pub reason: String,
    /// Times in RFC 3339.
    pub range: (String, String),
}

/// What the agent has said about a session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Feedback {
    /// True once the agent has been connected during the session.
    pub was_online: bool,
    /// Changes if the agent has forgotten the session, and begins its totals again.
    pub run: Option<String>,
    /// See [`Presence::awaited`].
    pub applied: BTreeSet<u64>,
    /// Lines and bytes of this run.
    pub given: (u64, u64),
    /// Lines and bytes of earlier runs.
    pub given_before: (u64, u64),
    /// True while lines wait at the agent.
    pub is_behind: bool,
    /// The newest losses.
    pub losses: Vec<Loss>,
    /// The lost lines of this run.
    lost: u64,
}

impl Feedback {
    /// Begins a run, or returns false if it is the present one.
    pub fn begin_run(&mut self, run: &str) -> bool {
        if self.run.as_deref() == Some(run) {
            return false;
        }
        (self.given_before, self.given, self.lost) = (self.total_given(), (0, 0), 0);
        self.run = Some(run.chars().take(64).collect());
        true
    }

    fn total_given(&self) -> (u64, u64) {
        (self.given.0.saturating_add(self.given_before.0), self.given.1.saturating_add(self.given_before.1))
    }

    /// Takes a report of the agent, unless it repeats a known total.
    pub fn on_lost(&mut self, lost: &Lost) {
        let count = lost.total.map_or(lost.count, |total| total.saturating_sub(self.lost));
        if count > 0 || lost.total.is_none() {
            self.lost = self.lost.saturating_add(count);
            let range = [&lost.from, &lost.to].map(|time| time.chars().take(40).collect()).into();
            self.add_loss(if lost.refused { "refused" } else { "agent_buffer" }, count, range);
        }
    }

    /// Adds a loss. 0 lines stand for an unknown number.
    pub fn add_loss(&mut self, reason: &str, lines: u64, range: (String, String)) {
        let (number, total) = self.losses.last().map_or((0, 0), |last| (last.number, last.total));
        self.losses.push(Loss { number: number + 1, total: total.saturating_add(lines), reason: reason.into(), range });
        self.losses.drain(..self.losses.len().saturating_sub(MAX_LOSSES));
    }
}

/// What the agent must send for a session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    /// A line is wanted if it passes any of these stages.
    pub queries: BTreeSet<String>,
    /// See [`Presence::awaited`].
    pub awaited: BTreeSet<u64>,
}

/// See the module documentation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// Unique in the cluster.
    pub id: String,
    /// Its tenant.
    pub tenant: String,
    /// Its lines.
    pub target: Target,
    /// `None` without access control.
    pub owner: Option<Owner>,
    /// As the owner gave it.
    pub reason: Option<String>,
    /// The filter at the start.
    pub first_filter: Filter,
    /// The stages of the owner's role, which end every query of the agent.
    pub scope: String,
    /// True if the agent must not learn `pattern` and `regex`.
    pub hides_text: bool,
    /// The age of its oldest line.
    pub history_seconds: u64,
    /// A resume token for the position of all logs at the start.
    pub position: Option<String>,
    /// A random text that no client learns. It encrypts the filters in resume tokens.
    pub secret: String,
    /// Its start.
    pub started_at: i64,
    /// True if the agent was offline at the start.
    pub waits: bool,
    /// What requests change.
    pub terms: Versioned<Terms>,
    /// The time and the reason of its end, once a member has recorded that.
    pub end: Option<(i64, End)>,
    /// The connections of viewers, by random IDs.
    pub viewers: BTreeMap<String, Versioned<Presence>>,
    /// True once it has had a viewer.
    pub was_viewed: bool,
    /// The lines and bytes that its furthest viewer has received.
    pub viewed: (u64, u64),
    /// What its agent has said.
    pub feedback: Versioned<Feedback>,
}

impl Session {
    /// The ID of its agent.
    #[must_use]
    pub fn agent_id(&self) -> Option<&str> {
        if let Target::Agent { id, .. } = &self.target { Some(id) } else { None }
    }

    /// The time at which it ends or has ended, and the reason.
    #[must_use]
    pub fn ending(&self) -> (Timestamp, End) {
        let Terms { expires_at, credential_expires_at, .. } = self.terms.value;
        let by_token = credential_expires_at.filter(|at| *at < expires_at).map(|at| (at, End::TokenExpired));
        let (at, end) = self.end.or(by_token).unwrap_or((expires_at, End::Expired));
        (Timestamp(at), end)
    }

    /// Returns true until it ends.
    #[must_use]
    pub fn is_running(&self, now: Timestamp) -> bool {
        self.end.is_none() && now < self.ending().0
    }

    /// Its lines and bytes so far.
    #[must_use]
    pub fn volume(&self) -> (u64, u64) {
        self.viewed.max(self.feedback.value.total_given())
    }

    /// The members of the viewers that are connected.
    pub fn viewer_members(&self, now: Timestamp) -> impl Iterator<Item = &str> {
        let present = self.viewers.values().filter(move |viewer| viewer.value.is_present(now));
        present.map(|viewer| viewer.writer.as_str())
    }

    /// The stages that the agent runs for a filter.
    #[must_use]
    pub fn agent_query(&self, filter: &Filter, with_text: bool) -> String {
        format!("{} {}", filter.stages(with_text && !self.hides_text), self.scope).trim().to_owned()
    }

    /// What its viewers need. `None` if it has had none for `idle_timeout`.
    #[must_use]
    pub fn demand(&self, idle_timeout: Duration, now: Timestamp) -> Option<Demand> {
        let mut demand = Demand::default();
        if !self.was_viewed && now.since(Timestamp(self.started_at)) < idle_timeout {
            demand.queries.insert(self.agent_query(&self.first_filter, true));
        }
        let presences = self.viewers.values().map(|viewer| &viewer.value);
        for presence in presences.filter(|presence| presence.has_lease(idle_timeout, now)) {
            demand.queries.extend(presence.queries.iter().cloned());
            demand.awaited.extend(presence.awaited.filter(|_| !presence.has_left));
        }
        (!demand.queries.is_empty()).then_some(demand)
    }

    /// Drops the presences that mean nothing any more.
    pub(crate) fn purge(&mut self, idle_timeout: Duration, now: Timestamp) {
        self.viewers.retain(|_, viewer| now.since(Timestamp(viewer.value.seen_at)) < idle_timeout + PRESENCE_TIMEOUT);
        while self.viewers.len() > MAX_PRESENCES
            && let Some((id, _)) = self.viewers.iter().min_by_key(|(_, v)| (!v.value.has_left, v.value.seen_at))
        {
            self.viewers.remove(&id.clone());
        }
    }

    /// Adds what another member knows. Returns true if something was new.
    pub(crate) fn merge(&mut self, other: Self) -> bool {
        let before = (self.end, self.was_viewed, self.viewed);
        self.end = self.end.into_iter().chain(other.end).min();
        (self.was_viewed, self.viewed) = (self.was_viewed || other.was_viewed, self.viewed.max(other.viewed));
        let mut is_new = self.terms.merge(other.terms) | self.feedback.merge(other.feedback);
        for (id, viewer) in other.viewers {
            is_new |= match self.viewers.get_mut(&id) {
                Some(known) => known.merge(viewer),
                None => self.viewers.insert(id, viewer).is_none(),
            };
        }
        is_new || before != (self.end, self.was_viewed, self.viewed)
    }
}

impl Presence {
    fn is_present(&self, now: Timestamp) -> bool {
        !self.has_left && now.since(Timestamp(self.seen_at)) < PRESENCE_TIMEOUT
    }

    fn has_lease(&self, idle_timeout: Duration, now: Timestamp) -> bool {
        self.is_present(now) || now.since(Timestamp(self.seen_at)) < idle_timeout
    }
}
