//! The answer of `/ring`, and the messages for what needs action.

use serde::Deserialize;
use tailwater_store::catalog::HeldDay;

const HEARS_NOBODY: &str = "warning: this member receives no gossip from other members; if they are running, do not \
     forget them, but check cluster.secret, --join and UDP connectivity";

/// A log whose owner does not answer.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct AwayLog {
    pub(super) log: String,
    pub(super) away: Vec<String>,
    pub(super) running: Vec<String>,
}

/// Response of the server. Missing fields are empty, because the server may have another version.
#[derive(Debug, Deserialize)]
pub(super) struct RingResponse {
    pub(super) cluster: Option<ClusterInfo>,
    #[serde(default)]
    pub(super) members: Vec<RingMember>,
    #[serde(default)]
    troubles: Vec<Trouble>,
    /// The reason why the asked member takes no pushes.
    refusal: Option<String>,
    #[serde(default)]
    pub(super) away_logs: Vec<AwayLog>,
    #[serde(default)]
    held: Vec<HeldDay>,
    pub(super) block_version: Option<BlockVersionStatus>,
    store: Option<StoreStatus>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Trouble {
    member: Option<String>,
    kind: String,
    message: String,
}

/// The store as the server reaches it.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct StoreStatus {
    url: String,
    error: Option<String>,
    flush_error: Option<String>,
}

impl StoreStatus {
    fn warning(&self) -> Option<String> {
        let url = &self.url;
        if let Some(error) = &self.error {
            return Some(format!(
                "warning: the store {url} is unavailable ({error}); new lines of this server wait in its \
                 write-ahead log, and its queries that need blocks fail"
            ));
        }

        let error = self.flush_error.as_ref()?;
        Some(format!("warning: the last flush to the store {url} failed and will be retried: {error}"))
    }
}

/// The block version that the server wants to write, and the members that cannot read it.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct BlockVersionStatus {
    wanted: u32,
    held_back_by: Vec<OlderReader>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct OlderReader {
    name: String,
    alive: bool,
}

impl BlockVersionStatus {
    /// Returns what an operator can do, for each member that holds the version back.
    pub(super) fn advice(&self) -> Vec<String> {
        let wanted = self.wanted;

        let mut advice = Vec::new();
        for OlderReader { name, alive } in &self.held_back_by {
            let remedy = if *alive {
                "upgrade it".to_owned()
            } else {
                format!("restart it with a newer release, or remove it: tailwater cluster forget {name}")
            };
            advice.push(format!("block version {wanted} is held back by {name}, which cannot read it; {remedy}"));
        }
        advice
    }
}

impl RingResponse {
    /// Returns a message for everything that needs action.
    pub(super) fn messages(&self) -> Vec<String> {
        // A node outside its cluster takes the healthy members for strangers, or for dead.
        if let Some(reason) = &self.refusal {
            return vec![format!("warning: pushes are rejected here: {reason}")];
        }
        let is_alone = self.members.iter().filter(|member| member.alive).count() == 1;
        let is_shut_out = is_alone && self.troubles.iter().any(|trouble| trouble.kind == "foreign_gossip");

        let mut messages: Vec<_> =
            self.troubles.iter().map(|trouble| format!("warning: {}", trouble.message)).collect();
        if !is_shut_out {
            let has_met_none = self.members.iter().filter(|member| !member.gossip.is_empty()).count() == 1;
            if has_met_none && self.away_logs.iter().any(|log| !log.away.is_empty()) {
                messages.push(HEARS_NOBODY.to_owned());
            }
            messages.extend(self.away_logs.iter().filter_map(|log| log.advice(&self.members)));
            messages.extend(self.block_version.iter().flat_map(BlockVersionStatus::advice));
        }
        messages.extend(self.store.as_ref().and_then(StoreStatus::warning));
        messages.extend(self.held.iter().map(|day| format!("warning: {day}")));
        messages
    }

    /// Marks the members that have a trouble.
    pub(super) fn mark_sick_members(&mut self) {
        for member in &mut self.members {
            member.is_sick = self.troubles.iter().any(|trouble| trouble.member.as_ref() == Some(&member.name));
        }
    }

    /// Adds the members that gossip has forgotten, but logs or the block version still wait for.
    pub(super) fn add_missing_members(&mut self) {
        let known = self.members.len();
        for AwayLog { log, away, .. } in &self.away_logs {
            for name in away {
                match self.members.iter().position(|member| member.name == *name) {
                    Some(index) if index < known => {}
                    Some(index) => self.members[index].logs.push(log.clone()),
                    None => self.members.push(RingMember {
                        name: name.clone(),
                        logs: vec![log.clone()],
                        ..RingMember::default()
                    }),
                }
            }
        }

        for OlderReader { name, .. } in self.block_version.iter().flat_map(|status| &status.held_back_by) {
            if !self.members.iter().any(|member| member.name == *name) {
                self.members.push(RingMember { name: name.clone(), ..RingMember::default() });
            }
        }
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ClusterInfo {
    pub(super) name: String,
    pub(super) me: String,
    pub(super) replication_factor: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct RingMember {
    pub(super) name: String,
    pub(super) role: String,
    pub(super) state: String,
    pub(super) zone: Option<String>,
    pub(super) version: String,
    pub(super) http: String,
    pub(super) grpc: String,
    pub(super) gossip: String,
    pub(super) logs: Vec<String>,
    /// Last batch of its log, once that is closed and in blocks.
    pub(super) flushed: Option<u64>,
    #[serde(skip)]
    pub(super) is_sick: bool,
    pub(super) alive: bool,
}

impl AwayLog {
    /// Returns what an operator can do, or `None` if the log's owner is only starting.
    ///
    /// The words "is read from its copy" must stay: the manual tells operators to wait until they
    /// disappear before the next member is stopped.
    pub(super) fn advice(&self, members: &[RingMember]) -> Option<String> {
        let log = &self.log;
        let away = self.away.join(", ");
        let running = self.running.join(", ");

        let Some(first) = self.away.first() else {
            // An owner that has left in good order is no holder of its log any more.
            let is_starting = |member: &RingMember| member.state == "joining" && self.running.contains(&member.name);
            if running.is_empty() || members.iter().any(is_starting) {
                return None;
            }
            return Some(format!("WAL {log} is read from its copy on {running} while its owner is down"));
        };

        Some(if self.running.is_empty() {
            format!(
                "warning: WAL {log} may have unflushed lines, and every member that holds it is down: {away}. \
                 Restart one with its data directory, or accept the data loss: tailwater cluster forget {first}"
            )
        } else {
            format!("WAL {log} is read from its copy on {running} while {away} is down")
        })
    }
}
