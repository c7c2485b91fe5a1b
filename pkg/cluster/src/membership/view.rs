//! Conversion of gossip state into members with unique names.

use std::collections::HashSet;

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

/// Converts gossip state into members. With `confirmations`, only confirmed nodes count, so no
/// intruder can take the name of a member.
pub(super) fn view<'a>(
    states: impl Iterator<Item = (&'a ChitchatId, &'a NodeState)>,
    live: &HashSet<&ChitchatId>,
    me: &Member,
    mut confirmations: Option<&mut Confirmations>,
) -> MembershipView {
    let mut others = Vec::new();
    let mut unready = 0;
    let mut unconfirmed = 0;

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
        others.push(member);
    }

    let members = Members::gather(me, others);
    let mut conflicts = Vec::new();
    for Member { name, gossip, .. } in &members.namesakes {
        let used = members.get(name).map(|member| member.gossip.to_string()).unwrap_or_default();
        conflicts.push(NameConflict { name: name.clone(), used, ignored: gossip.to_string() });
    }
    conflicts.sort();
    MembershipView { members, unready, unconfirmed, conflicts, own_generation }
}
