//! Conversion of gossip state into members with unique names.

use std::collections::{BTreeMap, HashSet};

use chitchat::{ChitchatId, NodeState};

use super::confirm::Confirmations;
use super::keys;
use crate::member::{Member, Members};

/// Members as gossip lists them.
pub(super) struct MembershipView {
    pub(super) members: Members,
    /// Number of living nodes with missing or invalid values, which are not listed.
    pub(super) unready: usize,
    /// Number of living nodes that have not proved themselves, which are not listed either.
    pub(super) unconfirmed: usize,
    /// Names that several living nodes have.
    pub(super) conflicts: Vec<NameConflict>,
    /// Highest generation of any node with the name of this one.
    pub(super) own_generation: u64,
}

/// A name that several living nodes have.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct NameConflict {
    pub(super) name: String,
    /// Gossip address of the listed node.
    pub(super) used: String,
    /// Gossip address of another node with the name.
    pub(super) ignored: String,
}

/// Converts gossip state into members. Of several nodes with one name, a living one is listed, and
/// of those the one that started last. For the name of this node, this node is listed. With
/// `confirmations`, only confirmed nodes count, so no stranger can take the name of a member.
pub(super) fn view<'a>(
    states: impl Iterator<Item = (&'a ChitchatId, &'a NodeState)>,
    live: &HashSet<&ChitchatId>,
    me: &Member,
    mut confirmations: Option<&mut Confirmations>,
) -> MembershipView {
    let mut by_name: BTreeMap<String, Member> = BTreeMap::new();
    by_name.insert(me.name.clone(), Member { alive: true, ..me.clone() });
    let mut unready = 0;
    let mut unconfirmed = 0;
    let mut conflicts = Vec::new();
    let mut own_generation = me.generation;
    for (id, state) in states {
        let is_own_name = *id.node_id == *me.name;
        if is_own_name {
            own_generation = own_generation.max(id.generation_id);
        }
        if is_own_name && id.gossip_advertise_addr == me.gossip {
            // The entry is this node itself, now or before a restart.
            continue;
        }
        let alive = live.contains(id);
        let announced = keys::parse((&id.node_id, id.generation_id, id.gossip_advertise_addr), |key| state.get(key));
        let unlisted = if announced.is_some() { &mut unconfirmed } else { &mut unready };
        let member = match &mut confirmations {
            Some(confirmations) => confirmations.check(id, announced, alive),
            None => announced,
        };
        let Some(member) = member.map(|member| Member { alive, ..member }) else {
            *unlisted += usize::from(alive);
            continue;
        };
        let Some(other) = by_name.get(&member.name) else {
            by_name.insert(member.name.clone(), member);
            continue;
        };
        let wins = !is_own_name && (alive, member.generation) > (other.alive, other.generation);
        if alive && other.alive && member.gossip != other.gossip {
            let (winner, loser) = if wins { (&member, other) } else { (other, &member) };
            conflicts.push(NameConflict {
                name: member.name.clone(),
                used: winner.gossip.to_string(),
                ignored: loser.gossip.to_string(),
            });
        }
        if wins {
            by_name.insert(member.name.clone(), member);
        }
    }
    conflicts.sort();
    let members = Members { members: by_name.into_values().collect() };
    MembershipView { members, unready, unconfirmed, conflicts, own_generation }
}
