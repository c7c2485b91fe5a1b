//! The record of a session.
//!
//! Invariants:
//! * [`Session::merge`] is commutative and idempotent, so members converge in any order.
//! * An end is final: it wins over every concurrent extension.
//! * What a viewer wants from the agent is a lease. It lapses without any member's help.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tailwater_model::Timestamp;

use crate::protocol::Lost;
use crate::{AgentKey, Filter, nanos};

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
    /// The lines of an agent.
    Agent {
        /// The ID of the agent.
        id: String,
        /// The name that the agent had at the start.
        name: String,
    },
    /// The lines of the streams that a selector matches.
    Selector(String),
}

/// The caller who has started a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// Name for people.
    pub name: String,
    /// Equal for all requests of one token, or of one person with JWTs of one issuer.
    pub principal: String,
    /// The issuer of its JWT. `None` for a token, and in a record that release 0.2.0 has written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// Name of the role.
    pub role: String,
}

/// The reason for the end of a session.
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

/// The time and the reason of the end of a session. The earlier of two is the lesser.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "(i64, End)", into = "(i64, End)")]
pub struct Ending {
    /// The first time at which the session does not run.
    pub at: Timestamp,
    /// The reason.
    pub reason: End,
}

impl From<(i64, End)> for Ending {
    fn from((nanos, reason): (i64, End)) -> Self {
        Self { at: Timestamp(nanos), reason }
    }
}

impl From<Ending> for (i64, End) {
    fn from(ending: Ending) -> Self {
        (ending.at.nanos(), ending.reason)
    }
}

/// An amount of lines. Volumes are ordered by their lines first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "(u64, u64)", into = "(u64, u64)")]
pub struct Volume {
    /// The number of lines.
    pub lines: u64,
    /// The length of their texts.
    pub bytes: u64,
}

impl Volume {
    /// Adds two volumes.
    #[must_use]
    pub fn saturating_add(self, other: Self) -> Self {
        Self { lines: self.lines.saturating_add(other.lines), bytes: self.bytes.saturating_add(other.bytes) }
    }
}

impl From<(u64, u64)> for Volume {
    fn from((lines, bytes): (u64, u64)) -> Self {
        Self { lines, bytes }
    }
}

impl From<Volume> for (u64, u64) {
    fn from(volume: Volume) -> Self {
        (volume.lines, volume.bytes)
    }
}

/// The part of a session that requests change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// The planned end.
    #[serde(with = "nanos")]
    pub expires_at: Timestamp,
    /// The filter of new viewers.
    pub filter: Filter,
    /// The ID of the owner's token, or the first digits of the fingerprint of its JWT's key.
    pub credential: Option<String>,
    /// The end of the owner's credential.
    #[serde(default, with = "nanos::optional")]
    pub credential_expires_at: Option<Timestamp>,
}

/// A viewer's connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Presence {
    /// The stages whose lines it needs from the agent.
    pub queries: Vec<String>,
    /// A number that [`Feedback::applied`] repeats once the agent follows `queries`.
    pub awaited: Option<u64>,
    /// The time of its last renewal.
    #[serde(with = "nanos")]
    pub seen_at: Timestamp,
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

/// The reports of the agent about a session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Feedback {
    /// True once the agent has been connected during the session.
    pub was_online: bool,
    /// Changes if the agent has forgotten the session, and begins its totals again.
    pub run: Option<String>,
    /// See [`Presence::awaited`].
    pub applied: BTreeSet<u64>,
    /// The lines that the agent has sent in this run.
    pub given: Volume,
    /// The same for all earlier runs.
    pub given_before: Volume,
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

        self.given_before = self.total_given();
        self.given = Volume::default();
        self.lost = 0;
        self.run = Some(run.chars().take(64).collect());
        true
    }

    fn total_given(&self) -> Volume {
        self.given.saturating_add(self.given_before)
    }

    /// Takes a report of the agent, unless it repeats a known total.
    pub fn on_lost(&mut self, lost: &Lost) {
        let count = lost.total.map_or(lost.count, |total| total.saturating_sub(self.lost));
        if count == 0 && lost.total.is_some() {
            return;
        }

        self.lost = self.lost.saturating_add(count);
        let cut = |time: &str| time.chars().take(40).collect();
        let reason = if lost.refused { "refused" } else { "agent_buffer" };
        self.add_loss(reason, count, (cut(&lost.from), cut(&lost.to)));
    }

    /// Adds a loss. 0 lines stand for an unknown number.
    pub fn add_loss(&mut self, reason: &str, lines: u64, range: (String, String)) {
        let last = self.losses.last();
        let number = last.map_or(0, |last| last.number) + 1;
        let total = last.map_or(0, |last| last.total).saturating_add(lines);

        self.losses.push(Loss { number, total, reason: reason.into(), range });
        self.losses.drain(..self.losses.len().saturating_sub(MAX_LOSSES));
    }
}

/// The lines that the agent must send for a session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    /// A line is wanted if it passes any of these stages.
    pub queries: BTreeSet<String>,
    /// See [`Presence::awaited`].
    pub awaited: BTreeSet<u64>,
}

/// A streaming session, as every member of a cluster keeps it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// Unique in the cluster.
    pub id: String,
    /// The tenant of its lines.
    pub tenant: String,
    /// The agent or the streams that it shows.
    pub target: Target,
    /// `None` without access control.
    pub owner: Option<Owner>,
    /// The purpose, in the owner's words.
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
    /// The time of the request that has started it.
    #[serde(with = "nanos")]
    pub started_at: Timestamp,
    /// True if the agent was offline at the start.
    pub waits: bool,
    /// The part that requests change.
    pub terms: Versioned<Terms>,
    /// The time and the reason of its end, once a member has recorded that.
    pub end: Option<Ending>,
    /// The connections of viewers, by random IDs.
    pub viewers: BTreeMap<String, Versioned<Presence>>,
    /// True once it has had a viewer.
    pub was_viewed: bool,
    /// The lines and bytes that its furthest viewer has received.
    pub viewed: Volume,
    /// The reports of its agent.
    pub feedback: Versioned<Feedback>,
}

impl Session {
    /// The ID of its agent.
    #[must_use]
    pub fn agent_id(&self) -> Option<&str> {
        if let Target::Agent { id, .. } = &self.target { Some(id) } else { None }
    }

    /// The tenant and the ID of its agent.
    #[must_use]
    pub fn agent_key(&self) -> Option<AgentKey> {
        self.agent_id().map(|id| AgentKey::new(&self.tenant, id))
    }

    /// The time of the oldest line that it wants.
    #[must_use]
    pub fn begin(&self) -> Timestamp {
        self.started_at.saturating_sub(Duration::from_secs(self.history_seconds))
    }

    /// The time at which it ends or has ended, and the reason.
    #[must_use]
    pub fn ending(&self) -> Ending {
        if let Some(recorded) = self.end {
            return recorded;
        }

        let Terms { expires_at, credential_expires_at, .. } = self.terms.value;
        match credential_expires_at {
            Some(at) if at < expires_at => Ending { at, reason: End::TokenExpired },
            _ => Ending { at: expires_at, reason: End::Expired },
        }
    }

    /// Returns true until it ends.
    #[must_use]
    pub fn is_running(&self, now: Timestamp) -> bool {
        self.end.is_none() && now < self.ending().at
    }

    /// Its lines and bytes so far.
    #[must_use]
    pub fn volume(&self) -> Volume {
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

    /// The lines that its viewers need. `None` if it has had none for `idle_timeout`.
    #[must_use]
    pub fn demand(&self, idle_timeout: Duration, now: Timestamp) -> Option<Demand> {
        let mut demand = Demand::default();
        if !self.was_viewed && now.since(self.started_at) < idle_timeout {
            demand.queries.insert(self.agent_query(&self.first_filter, true));
        }

        let presences = self.viewers.values().map(|viewer| &viewer.value);
        for presence in presences.filter(|presence| presence.has_lease(idle_timeout, now)) {
            demand.queries.extend(presence.queries.iter().cloned());
            if !presence.has_left
                && let Some(awaited) = presence.awaited
            {
                demand.awaited.insert(awaited);
            }
        }

        (!demand.queries.is_empty()).then_some(demand)
    }

    /// Drops the presences that mean nothing any more.
    pub(crate) fn purge(&mut self, idle_timeout: Duration, now: Timestamp) {
        self.viewers.retain(|_, viewer| now.since(viewer.value.seen_at) < idle_timeout + PRESENCE_TIMEOUT);

        while self.viewers.len() > MAX_PRESENCES
            && let Some((id, _)) = self.viewers.iter().min_by_key(|(_, v)| (!v.value.has_left, v.value.seen_at))
        {
            self.viewers.remove(&id.clone());
        }
    }

    /// Adds what another member knows. Returns true if something was new.
    pub(crate) fn merge(&mut self, other: Self) -> bool {
        let end = self.end.into_iter().chain(other.end).min();
        let mut is_new = end != self.end;
        self.end = end;

        // A member of release 0.2.0 passes records on without the issuer.
        if let Some(owner) = &mut self.owner
            && owner.issuer.is_none()
        {
            owner.issuer = other.owner.and_then(|owner| owner.issuer);
            is_new |= owner.issuer.is_some();
        }

        is_new |= other.was_viewed && !self.was_viewed;
        self.was_viewed |= other.was_viewed;

        is_new |= other.viewed > self.viewed;
        self.viewed = self.viewed.max(other.viewed);

        is_new |= self.terms.merge(other.terms);
        is_new |= self.feedback.merge(other.feedback);

        for (id, viewer) in other.viewers {
            if let Some(known) = self.viewers.get_mut(&id) {
                is_new |= known.merge(viewer);
            } else {
                self.viewers.insert(id, viewer);
                is_new = true;
            }
        }

        is_new
    }
}

impl Presence {
    fn is_present(&self, now: Timestamp) -> bool {
        !self.has_left && now.since(self.seen_at) < PRESENCE_TIMEOUT
    }

    fn has_lease(&self, idle_timeout: Duration, now: Timestamp) -> bool {
        self.is_present(now) || now.since(self.seen_at) < idle_timeout
    }
}
