//! Streaming sessions and agents (docs/sessions.md).
//!
//! ```text
//! api ─────────┐                  ┌─▶ viewer: a tail, as messages
//! agents ──────┼─▶ Hub: Table ────┼─▶ agents: orders for the connected ones
//! maintenance ─┘        ▲         └─▶ sync: other members, and the file
//!                       └─ records of other members
//! ```
//!
//! Invariants:
//! * Lines take no path of their own: agents push, and viewers tail.
//! * All state is in the [`Table`]. Sockets derive what they send from it, so a repeated or missed
//!   wake-up changes nothing.

pub(crate) mod agents;
pub(crate) mod api;
mod file;
mod maintenance;
mod request;
mod sync;
pub(crate) mod viewer;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use tailwater_access::BoundedMap;
use tailwater_cluster::Members;
use tailwater_config::Config;
use tailwater_model::{Clock, Timestamp};
use tailwater_sessions::{Agent, AgentKey, Session, Table};
use tokio::sync::{Notify, watch};

use self::file::RecordFile;
pub(crate) use self::sync::SendRecords;
use crate::app::App;
use crate::metrics::SessionMetrics;

/// The name of a process that is in no cluster.
const ALONE: &str = "local";

/// Most agents whose last push is remembered.
const MAX_LAST_PUSHES: usize = 20_000;

/// The time at which others learn of a change.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Urgency {
    /// Sockets, other members and the file, at once.
    Now,
    /// Counts and renewals: other members and the file, within a second.
    Soon,
}

/// The connection of an agent to this process.
struct Link {
    connected_at: Timestamp,
    wake: Arc<Notify>,
}

struct State {
    table: Table,
    /// The number of the last change that was urgent.
    last_urgent: u64,
    links: HashMap<AgentKey, Link>,
    /// The `reconnect_seconds` that all connected agents have at least.
    reconnect_seconds: u64,
}

impl State {
    /// Makes the connection of an agent look at the table, if this process has it.
    fn wake_agent(&self, key: &AgentKey) {
        if let Some(link) = self.links.get(key) {
            link.wake.notify_one();
        }
    }

    fn wake_agents(&self) {
        for link in self.links.values() {
            link.wake.notify_one();
        }
    }
}

/// The sessions and agents of this process.
pub(crate) struct Hub {
    state: Mutex<State>,
    /// The name of this member, and the members of its cluster.
    membership: OnceLock<(String, watch::Receiver<Arc<Members>>)>,
    urgent: watch::Sender<()>,
    changed: watch::Sender<()>,
    /// The last change that each other member has.
    acknowledged: watch::Sender<HashMap<String, u64>>,
    /// Held from the check of the limits until a session exists.
    starting: tokio::sync::Mutex<()>,
    /// The hash of the last push that each agent has had stored.
    last_pushes: Mutex<BoundedMap<AgentKey, u64>>,
    rates: Mutex<maintenance::Rates>,
    file: Option<Mutex<RecordFile>>,
    clock: Arc<dyn Clock>,
    metrics: SessionMetrics,
}

impl Hub {
    /// Creates the hub with the records of the previous process. Blocks.
    pub(crate) fn open(config: &Config, clock: &Arc<dyn Clock>, registry: &mut Registry) -> Arc<Self> {
        let mut table = Table::new(config.sessions.idle_timeout);
        let file = config.ingester.wal.enabled.then(|| RecordFile::load(&config.data_dir, &mut table, clock.now()));
        table.take_touched();

        Arc::new(Self {
            state: Mutex::new(State {
                last_urgent: table.last_change(),
                table,
                links: HashMap::new(),
                reconnect_seconds: 0,
            }),
            membership: OnceLock::new(),
            urgent: watch::Sender::default(),
            changed: watch::Sender::default(),
            acknowledged: watch::Sender::default(),
            starting: tokio::sync::Mutex::default(),
            last_pushes: Mutex::new(BoundedMap::new(MAX_LAST_PUSHES)),
            rates: Mutex::default(),
            file: file.flatten().map(Mutex::new),
            clock: Arc::clone(clock),
            metrics: SessionMetrics::register(registry),
        })
    }

    /// Closes what the previous process has left open. Returns the work of keeping records current,
    /// shared and saved, which never ends.
    pub(crate) fn start(app: &Arc<App>) -> impl Future<Output = ()> + use<> {
        let app = Arc::clone(app);
        let hub = Arc::clone(&app.sessions);
        if let Some(cluster) = &app.cluster {
            hub.membership.get_or_init(|| (cluster.local.name.clone(), cluster.members.clone()));
        }

        hub.change(Urgency::Now, |table| maintenance::close_previous(table, hub.member(), hub.clock.now()));
        async move {
            let shared = async {
                if let Some(cluster) = &app.cluster {
                    sync::run(&hub, cluster.members.clone(), &cluster.send_records).await;
                }
            };
            tokio::join!(maintenance::run(&hub, app.access.as_deref()), shared, file::save_continuously(&hub));
        }
    }

    fn member(&self) -> &str {
        self.membership.get().map_or(ALONE, |(name, _)| name)
    }

    fn is_alive(&self, member: &str) -> bool {
        let has = |members: &Members| members.members.iter().any(|other| other.alive && other.name == member);
        member == self.member() || self.membership.get().is_some_and(|(_, members)| has(&members.borrow()))
    }

    fn is_online(&self, agent: &Agent) -> bool {
        agent.is_connected && self.is_alive(&agent.member)
    }

    fn viewers(&self, session: &Session, now: Timestamp) -> usize {
        session.viewer_members(now).filter(|member| self.is_alive(member)).count()
    }

    fn read<T>(&self, read: impl FnOnce(&Table) -> T) -> T {
        read(&self.state.lock().table)
    }

    fn change<T>(&self, urgency: Urgency, change: impl FnOnce(&mut Table) -> T) -> T {
        self.change_state(urgency, |state| change(&mut state.table))
    }

    /// Runs `change`, and wakes whom its changes concern.
    fn change_state<T>(&self, urgency: Urgency, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let before = state.table.last_change();
        let result = change(&mut state);

        let touched = state.table.take_touched();
        if state.table.last_change() == before {
            return result;
        }

        if urgency == Urgency::Now {
            for key in &touched {
                state.wake_agent(key);
            }
            state.last_urgent = state.table.last_change();
            self.urgent.send_replace(());
        }
        self.changed.send_replace(());
        result
    }

    /// Changes a session, if it exists. `change` also gets the name of this member.
    fn update<T>(&self, urgency: Urgency, id: &str, change: impl FnOnce(&mut Session, &str) -> T) -> Option<T> {
        self.change(urgency, |table| table.update_session(id, |session| change(session, self.member())))
    }

    /// Merges the records of another member.
    pub(crate) fn merge(&self, records: &[u8]) {
        let unreadable = self.change_state(Urgency::Now, |State { table, links, .. }| {
            let unreadable = table.merge(records, self.clock.now());
            for key in table.take_touched() {
                let is_here = |agent: &Agent| agent.is_connected && agent.member == self.member();
                match links.get(&key) {
                    Some(link) => link.wake.notify_one(),
                    // Others remember connections of the previous process.
                    None if table.agent(&key.tenant, &key.id).is_some_and(is_here) => {
                        table.update_agent(&key, |agent| agent.is_connected = false);
                    }
                    None => {}
                }
            }
            unreadable
        });
        self.metrics.sync_failures.inc_by(unreadable as u64);
    }

    fn last_urgent(&self) -> u64 {
        self.state.lock().last_urgent
    }

    /// Waits for the next change that others must get: an urgent one, or a second after another.
    async fn next_outgoing(&self, cursor: u64) {
        let mut urgent = self.urgent.subscribe();
        let mut changed = self.changed.subscribe();
        if self.last_urgent() > cursor {
            return;
        }

        let delayed = async {
            if self.read(Table::last_change) <= cursor {
                let _never_closed = changed.changed().await;
            }
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        };
        tokio::select! {
            _ = urgent.changed() => {}
            () = delayed => {}
        }
    }

    /// Wakes the connections of all agents, so that they see the shutdown.
    pub(crate) fn wake_agents(&self) {
        self.state.lock().wake_agents();
    }

    /// Writes the last changes to the file.
    pub(crate) async fn save(self: &Arc<Self>) {
        file::save(self).await;
    }
}

#[cfg(test)]
pub(crate) mod testing;
