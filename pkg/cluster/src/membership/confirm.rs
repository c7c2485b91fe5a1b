//! Confirms members over TLS where gossip has no secret (docs/adr/0034-proven-members.md).
//!
//! Anybody can write such gossip, also in the name of a real member. It therefore says only whom to
//! ask, when to ask again, and who seems alive.
//!
//! Invariants:
//! * A node is listed only after it has answered a call, with the values of its last answer.
//! * A confirmed node is always asked at the address at which it was confirmed.
//! * A node of 0.2.0 or earlier answers only with its logs. Its other values are those of gossip,
//!   except for its URL, which stays empty: clients would send their credentials there.
//! * Each node has at most one call in progress.

use std::collections::HashMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chitchat::ChitchatId;
use tailwater_model::LogLimiter;
use tailwater_wire::log::{LogError, LogFuture};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::keys;
use crate::member::Member;
use crate::rpc::PeerInfo;

/// Number of calls in progress at which unconfirmed nodes wait. Confirmed ones never wait.
const MAX_CALLS: usize = 64;

const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Delay of the next call while gossip and the node disagree.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Delay of the next call otherwise. Forged gossip can withhold the changes of a node.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

static UNCONFIRMED: LogLimiter = LogLimiter::new(Duration::from_secs(60));

/// Asks the node at a gRPC address who it is, over a connection on which it must prove itself.
#[derive(Clone)]
pub struct Confirmer(pub Arc<dyn Fn(SocketAddr) -> LogFuture<PeerInfo> + Send + Sync>);

impl fmt::Debug for Confirmer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Confirmer")
    }
}

/// The answers of the nodes that gossip knows.
pub(super) struct Confirmations {
    confirmer: Confirmer,
    nodes: HashMap<ChitchatId, Node>,
    calls: JoinSet<Answer>,
}

#[derive(Default)]
struct Node {
    confirmed: Option<Member>,
    /// The values of gossip at the last call.
    asked_about: Option<Member>,
    asked_at: Option<Instant>,
    is_calling: bool,
}

struct Answer {
    id: ChitchatId,
    member: Result<Member, String>,
}

impl Confirmations {
    pub(super) fn new(confirmer: Confirmer) -> Self {
        Self { confirmer, nodes: HashMap::new(), calls: JoinSet::new() }
    }

    /// Forgets the nodes that gossip has forgotten.
    pub(super) fn retain(&mut self, is_known: impl Fn(&ChitchatId) -> bool) {
        self.nodes.retain(|id, _| is_known(id));
    }

    /// Returns the confirmed values of a node, and calls it if that is due. `announced` are the
    /// values of gossip, if they are valid.
    pub(super) fn check(&mut self, id: &ChitchatId, announced: Option<Member>, alive: bool) -> Option<Member> {
        let node = self.nodes.entry(id.clone()).or_default();
        let mut announced = announced.or_else(|| node.confirmed.clone())?;
        if let Some(confirmed) = &node.confirmed {
            announced.grpc = confirmed.grpc;
        }

        let has_room = node.confirmed.is_some() || self.calls.len() < MAX_CALLS;
        if has_room && node.is_due(&announced, alive) {
            node.asked_about = Some(announced.clone());
            node.asked_at = Some(Instant::now());
            node.is_calling = true;

            let call = (self.confirmer.0)(announced.grpc);
            let id = id.clone();
            self.calls.spawn(async move { Answer { id, member: ask(call, announced).await } });
        }
        node.confirmed.clone()
    }

    /// Waits until a call has ended, and takes its answer. It can be cancelled without loss.
    pub(super) async fn next_answer(&mut self) {
        let Some(joined) = self.calls.join_next().await else { return std::future::pending().await };
        let Ok(Answer { id, member }) = joined else { return };
        let Some(node) = self.nodes.get_mut(&id) else { return };

        node.is_calling = false;
        match member {
            Ok(member) => node.confirmed = Some(member),
            Err(reason) if node.confirmed.is_none() => {
                if let Some(suppressed) = UNCONFIRMED.allow() {
                    tracing::warn!(
                        name = &*id.node_id,
                        gossip = %id.gossip_advertise_addr,
                        reason,
                        suppressed,
                        "a node is ignored until it authenticates; if it is a running member, check its certificate"
                    );
                }
            }
            // The member is away. Its last values stay in force.
            Err(_) => {}
        }
    }
}

impl Node {
    fn is_due(&self, announced: &Member, alive: bool) -> bool {
        if self.is_calling {
            return false;
        }
        if self.asked_about.as_ref() != Some(announced) {
            return true;
        }

        let interval = if self.confirmed.as_ref() == Some(announced) { POLL_INTERVAL } else { RETRY_INTERVAL };
        alive && self.asked_at.is_none_or(|at| at.elapsed() >= interval)
    }
}

/// Returns the values of the node that gossip has announced, or the reason why there are none.
async fn ask(call: LogFuture<PeerInfo>, announced: Member) -> Result<Member, String> {
    let info = timeout(CALL_TIMEOUT, call).await.map_err(|_| format!("no response within {CALL_TIMEOUT:?}"))?;
    let info = info.map_err(|error| match error {
        LogError::Unavailable { reason, .. } => reason,
        other => other.to_string(),
    })?;

    if info.values.is_empty() {
        let logs = info.logs.into_iter().take(keys::MAX_LOGS).collect();
        return Ok(Member { logs, http: String::new(), ..announced });
    }

    let member = keys::parse_description(&info.values).ok_or("its response has invalid values")?;
    let is_same =
        member.name == announced.name && member.generation == announced.generation && member.gossip == announced.gossip;
    if is_same { Ok(member) } else { Err(format!("another process responds at {}", announced.grpc)) }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use tailwater_model::LogId;

    use super::*;
    use crate::member::{MemberState, Role};
    use crate::testing::member;

    fn node(name: &str, logs: &[u128]) -> Member {
        Member { alive: false, ..member(name, Role::All, None, logs) }
    }

    /// Confirmations in a network in which only `real` answers.
    fn confirmations(real: &Arc<Mutex<Member>>, is_old: bool) -> Confirmations {
        let real = Arc::clone(real);
        let ask = move |address: SocketAddr| -> LogFuture<PeerInfo> {
            let real = real.lock().clone();
            let values = if is_old { Vec::new() } else { keys::describe(&real) };
            let answer = if address == real.grpc {
                Ok(PeerInfo { name: String::new(), logs: real.logs, values })
            } else {
                Err(LogError::Unavailable { log: LogId::from_u128(0), reason: "no certificate".to_owned() })
            };
            Box::pin(std::future::ready(answer))
        };
        Confirmations::new(Confirmer(Arc::new(ask)))
    }

    /// The member that is listed after gossip has announced these values.
    async fn listed(confirmations: &mut Confirmations, announced: &Member) -> Option<Member> {
        let id = ChitchatId::new(announced.name.as_str(), announced.generation, announced.gossip);
        confirmations.check(&id, Some(announced.clone()), true);
        while !confirmations.calls.is_empty() {
            confirmations.next_answer().await;
        }
        confirmations.check(&id, Some(announced.clone()), true)
    }

    #[tokio::test(start_paused = true)]
    async fn strangers_are_not_listed() {
        let real = node("a", &[1]);
        let mut confirmations = confirmations(&Arc::new(Mutex::new(real.clone())), false);

        let stranger = node("x", &[9]);
        let with_real_address = Member { grpc: real.grpc, ..node("y", &[9]) };
        let namesake = Member { generation: 2, ..real.clone() };
        for announced in [stranger, with_real_address, namesake] {
            assert_eq!(listed(&mut confirmations, &announced).await, None, "{announced:?}");
        }
        assert_eq!(listed(&mut confirmations, &real).await, Some(real));
    }

    #[tokio::test(start_paused = true)]
    async fn values_come_from_the_member_itself() {
        let first = node("a", &[1]);
        let real = Arc::new(Mutex::new(first.clone()));
        let mut confirmations = confirmations(&real, false);
        listed(&mut confirmations, &first).await.unwrap();

        let forged = Member { name: first.name.clone(), gossip: first.gossip, ..node("x", &[9]) };
        assert_eq!(listed(&mut confirmations, &forged).await, Some(first.clone()));

        let leaving = Member { state: MemberState::Leaving, tokens: Some("0123abcd".to_owned()), ..first };
        *real.lock() = leaving.clone();
        tokio::time::advance(RETRY_INTERVAL).await;
        assert_eq!(listed(&mut confirmations, &forged).await, Some(leaving));
    }

    #[tokio::test(start_paused = true)]
    async fn earlier_release_is_listed_without_its_url() {
        let real = node("a", &[1]);
        let mut confirmations = confirmations(&Arc::new(Mutex::new(real.clone())), true);

        let announced = node("a", &[1, 9]);
        assert_eq!(listed(&mut confirmations, &announced).await, Some(Member { http: String::new(), ..real }));
    }
}
