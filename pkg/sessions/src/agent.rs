//! The record of an agent.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tailwater_model::Timestamp;

use crate::protocol::{Hello, LabelMap, Queue};
use crate::{AGENT_LABEL, COUNTED_LEVELS, nanos};

const MAX_ID_BYTES: usize = 64;

/// Longer names and values are cut.
const MAX_TEXT_BYTES: usize = 255;

/// Most labels of an agent or of one of its sources, and most sources with labels of their own.
const MAX_LABELS: usize = 32;

/// Earlier totals are mostly lines from before the start of the agent, and give no rate.
const MIN_UPTIME: Duration = Duration::from_secs(3);

/// The name of an agent among all tenants.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AgentKey {
    /// The tenant.
    pub tenant: String,
    /// The ID, which is unique in the tenant.
    pub id: String,
}

impl AgentKey {
    /// Creates the key of an agent of a tenant.
    #[must_use]
    pub fn new(tenant: &str, id: &str) -> Self {
        Self { tenant: tenant.to_owned(), id: id.to_owned() }
    }
}

/// Returns true for a UUID, and for any other short text of letters, digits, `-`, `_` and `.`.
#[must_use]
pub fn is_agent_id(text: &str) -> bool {
    text.len() <= MAX_ID_BYTES
        && text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// The counts that an agent has reported of one source.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SourceCounts {
    /// The `source` of its lines.
    pub name: String,
    /// Bytes, then lines by [`COUNTED_LEVELS`], since the agent began.
    pub totals: [u64; 1 + COUNTED_LEVELS.len()],
    /// The same per second, between the last two reports.
    pub rates: Option<[f32; 1 + COUNTED_LEVELS.len()]>,
    /// Time of `totals`.
    #[serde(default, with = "nanos::optional")]
    at: Option<Timestamp>,
}

/// The last report of an agent about its queue.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct QueueReport {
    /// Size of the lines that wait for the server, in memory and on disk.
    pub bytes: u64,
    /// Lines that were dropped or refused since the agent began.
    pub dropped_lines: u64,
    /// The same per second, between the last two reports.
    pub drop_rate: Option<f32>,
    /// Time of the report.
    #[serde(with = "nanos")]
    at: Timestamp,
}

/// An agent as its member last described it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Agent {
    /// The tenant to which it pushes.
    pub tenant: String,
    /// Unique in the tenant.
    pub id: String,
    /// Name for people.
    pub name: String,
    /// The principal to which the ID belongs. `None` without access control.
    pub owner: Option<String>,
    /// The issuer of the owner's JWT, as in [`Owner::issuer`](crate::Owner::issuer).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner_issuer: Option<String>,
    /// The name of the owner's token. Records of 0.3.0 lack it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner_name: Option<String>,
    /// Version of its program.
    pub version: String,
    /// Labels of all its streams.
    pub labels: LabelMap,
    /// Labels that some of its sources have besides.
    pub source_labels: Vec<LabelMap>,
    /// False for an on-demand agent.
    pub always_sends: bool,
    /// True if its streams have the label of its ID only while a session runs.
    pub keeps_streams: bool,
    /// Differs between its processes; empty if it is unknown.
    pub process: String,
    /// In the order in which the agent has named them.
    pub sources: Vec<SourceCounts>,
    /// `None` before the first report, and for agents of 0.2.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<QueueReport>,
    /// The member of its last connection.
    pub member: String,
    /// Beginning of its last connection. It also orders the versions of the record.
    #[serde(with = "nanos")]
    pub connected_at: Timestamp,
    /// True until the member sees that connection end.
    pub is_connected: bool,
    /// Time of its last message.
    #[serde(with = "nanos")]
    pub last_seen: Timestamp,
    /// True if an administrator has removed it.
    pub is_forgotten: bool,
    /// The time at which its counts began, if it is known.
    #[serde(with = "nanos::optional")]
    began_at: Option<Timestamp>,
    /// Counts the changes within one connection.
    pub(crate) revision: u64,
}

fn cut(text: &str) -> String {
    text[..text.floor_char_boundary(MAX_TEXT_BYTES)].to_owned()
}

fn cut_labels(labels: &LabelMap) -> LabelMap {
    labels.iter().take(MAX_LABELS).map(|(name, value)| (cut(name), cut(value))).collect()
}

impl Agent {
    /// Tenant and ID.
    #[must_use]
    pub fn key(&self) -> AgentKey {
        AgentKey::new(&self.tenant, &self.id)
    }

    /// Begins a connection. The counts of the same process stay, so that its totals do not fall.
    pub fn connect(&mut self, hello: &Hello, member: &str, max_sources: usize, now: Timestamp) {
        let known = std::mem::take(&mut self.sources);
        if self.process == hello.process {
            let of = |name: &String| known.iter().find(|source| source.name == cut(name)).cloned();
            self.sources = hello.sources.iter().take(max_sources).map_while(of).collect();
        } else {
            self.queue = None;
        }
        self.add_sources(&hello.sources[self.sources.len()..], max_sources);

        self.name = cut(if hello.name.is_empty() { &hello.agent_id } else { &hello.name });
        self.version = cut(&hello.version);
        self.process = cut(&hello.process);
        self.labels = cut_labels(&hello.labels);
        self.source_labels = hello.source_labels.iter().take(MAX_LABELS).map(cut_labels).collect();
        self.always_sends = hello.always_sends;
        self.began_at = hello.uptime_ms.map(|ms| now.saturating_sub(Duration::from_millis(ms)));

        // A clock that is behind must not make the new connection look older.
        self.connected_at = now.max(self.connected_at.saturating_add(Duration::from_nanos(1)));
        self.member = member.to_owned();
        self.last_seen = now;
        self.is_connected = true;
        self.is_forgotten = false;
    }

    /// Adds sources, up to `max` in all.
    pub fn add_sources(&mut self, names: &[String], max: usize) {
        let new = names.iter().take(max.saturating_sub(self.sources.len()));
        self.sources.extend(new.map(|name| SourceCounts { name: cut(name), ..SourceCounts::default() }));
    }

    /// Takes the totals of the source with this index.
    pub fn count(&mut self, index: usize, reported: &[u64], now: Timestamp) {
        let Some(source) = self.sources.get_mut(index) else { return };
        let totals: [u64; 7] = std::array::from_fn(|i| reported.get(i).copied().unwrap_or(0));
        let has_grown = totals.iter().zip(source.totals).all(|(new, old)| *new >= old);

        let began_at = self.began_at.filter(|at| now.since(*at) >= MIN_UPTIME);
        let seconds = source.at.or(began_at).map_or(0.0, |at| now.since(at).as_secs_f32());
        let rate = |index: usize| (totals[index] - source.totals[index]) as f32 / seconds;
        source.rates = if has_grown && seconds > 0.0 { Some(std::array::from_fn(rate)) } else { None };

        source.totals = totals;
        source.at = Some(now);
    }

    /// Takes the state of its queue.
    pub fn count_queue(&mut self, queue: Queue, now: Timestamp) {
        let Queue { bytes, dropped_lines } = queue;
        let before = self.queue.map_or(0, |known| known.dropped_lines);
        let seconds = self.queue.map(|known| known.at).or(self.began_at).map_or(0.0, |at| now.since(at).as_secs_f32());

        let mut drop_rate = None;
        if seconds > 0.0 {
            drop_rate = dropped_lines.checked_sub(before).map(|lines| lines as f32 / seconds);
        }
        self.queue = Some(QueueReport { bytes, dropped_lines, drop_rate, at: now });
    }

    /// The time of its last counts.
    #[must_use]
    pub fn counted_at(&self) -> Option<Timestamp> {
        self.sources.iter().filter_map(|source| source.at).max()
    }

    /// The label sets that its streams are known to have. The first is common to all of them.
    pub fn label_sets(&self) -> impl Iterator<Item = LabelMap> {
        let services = self.sources.iter().map(|source| [("service_name".to_owned(), source.name.clone())].into());
        let own = std::iter::once(LabelMap::new()).chain(self.source_labels.iter().cloned()).chain(services);
        let id = (AGENT_LABEL.to_owned(), self.id.clone());
        own.map(move |own| self.labels.clone().into_iter().chain(own).chain([id.clone()]).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drop_rate_spans_two_reports_of_one_process() {
        let at = |seconds: i64| Timestamp(seconds * 1_000_000_000);
        let hello = |process: &str| Hello { process: process.into(), uptime_ms: Some(5000), ..Hello::default() };
        let mut agent = Agent::default();
        agent.connect(&hello("1"), "m", 2, at(100));

        for (second, dropped_lines, rate) in [(105, 20, 2.0), (125, 30, 0.5), (130, 30, 0.0)] {
            agent.count_queue(Queue { bytes: 7, dropped_lines }, at(second));
            assert_eq!(agent.queue.unwrap().drop_rate, Some(rate));
        }

        agent.connect(&hello("2"), "m", 2, at(140));
        assert_eq!(agent.queue, None);
    }

    #[test]
    fn rates_span_reconnections_and_end_with_the_process() {
        let at = |seconds: i64| Timestamp(seconds * 1_000_000_000);
        let hello = |process: &str| Hello {
            sources: vec!["a".into(), "b".into(), "beyond".into()],
            process: process.into(),
            uptime_ms: Some(5000),
            ..Hello::default()
        };

        let mut agent = Agent::default();
        agent.connect(&hello("1"), "m", 2, at(100));
        agent.count(1, &[1000, 0, 0, 10], at(105));
        agent.count(2, &[1], at(105));
        assert_eq!((agent.sources.len(), agent.sources[1].rates), (2, Some([100., 0., 0., 1., 0., 0., 0.])));

        agent.connect(&hello("1"), "n", 2, at(90));
        assert!(agent.connected_at > at(100));
        agent.count(1, &[1000, 0, 0, 10, 40], at(125));
        assert_eq!(agent.sources[1].rates, Some([0., 0., 0., 0., 2., 0., 0.]));

        agent.connect(&hello("2"), "n", 2, at(130));
        assert_eq!((agent.sources[1].totals, agent.sources[1].rates), ([0; 7], None));
    }
}
