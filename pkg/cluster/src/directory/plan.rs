//! The routes that a log has, from gossip and the roster together. No I/O.
//!
//! Invariants:
//! * An open log has a route until an operator gives up its last holder. A member that the roster
//!   names and gossip does not is an absent route, so responses name it.
//! * A flushed log is read from blocks, never from a replica, which may end earlier. Its owner is
//!   still asked first, because it may have started again.

use std::net::SocketAddr;

use tailwater_model::Seq;

use super::registry::LogHolder;
use crate::member::{Member, MemberState, Members};
use crate::roster::{LogStatus, RosterEntry};

/// Name of the route to blocks. No member has it, because it contains white space.
const BLOCKS_NAME: &str = "the store";

/// A route that a log should have.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PlannedRoute<'a> {
    pub(super) name: &'a str,
    pub(super) owner: bool,
    pub(super) target: Target<'a>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Target<'a> {
    Member(&'a Member),
    /// A member that cannot be called, with the reason.
    Absent(String),
    /// The blocks of a log that ends with this batch.
    Blocks(Seq),
}

/// Identity of a target. An endpoint and its health are kept while it stays the same.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum TargetKey {
    Member { address: SocketAddr, generation: u64, owner: bool },
    Absent(String),
    Blocks(Seq),
}

impl PlannedRoute<'_> {
    /// Returns true if calls are likely to succeed.
    pub(super) fn is_usable(&self) -> bool {
        match self.target {
            Target::Member(member) => member.alive && member.state != MemberState::Joining,
            Target::Absent(_) => false,
            Target::Blocks(_) => true,
        }
    }

    /// Returns true if no running process has this copy of the log.
    pub(super) fn is_away(&self) -> bool {
        match self.target {
            Target::Member(member) => !member.alive,
            Target::Absent(_) => true,
            Target::Blocks(_) => false,
        }
    }

    pub(super) fn key(&self) -> TargetKey {
        match &self.target {
            Target::Member(m) => TargetKey::Member { address: m.grpc, generation: m.generation, owner: self.owner },
            Target::Absent(reason) => TargetKey::Absent(reason.clone()),
            Target::Blocks(head) => TargetKey::Blocks(*head),
        }
    }
}

/// Returns the routes of a log, the owner first. `holders` are those that gossip has announced.
/// Gossip alone does not register the log of an owner that is joining, so that is given apart.
pub(super) fn routes<'a>(
    holders: &[&'a LogHolder],
    joining_owner: Option<&'a Member>,
    entry: Option<&'a RosterEntry>,
    members: &'a Members,
) -> Vec<PlannedRoute<'a>> {
    let to_member =
        |member: &'a Member, owner| PlannedRoute { name: &member.name, owner, target: Target::Member(member) };
    let mut routes: Vec<_> = holders.iter().map(|holder| to_member(&holder.member, holder.owner)).collect();
    let Some(entry) = entry else { return routes };
    if let Some(owner) = joining_owner
        && !routes.iter().any(|route| route.owner)
    {
        routes.insert(0, to_member(owner, true));
    }
    match entry.status {
        LogStatus::Flushed(head) => {
            let may_run =
                |member: &Member| member.flushed.is_none() && (member.alive || member.state != MemberState::Leaving);
            routes.retain(|route| route.owner && matches!(route.target, Target::Member(member) if may_run(member)));
            routes.push(PlannedRoute { name: BLOCKS_NAME, owner: false, target: Target::Blocks(head) });
        }
        LogStatus::Abandoned => routes.retain(|route| !route.is_away()),
        LogStatus::Open => {
            let absent =
                |name: &'a str, owner| PlannedRoute { name, owner, target: Target::Absent(absence(name, members)) };
            let is_listed = |routes: &[PlannedRoute<'_>], name: &str| routes.iter().any(|route| route.name == name);
            let has_owner = routes.iter().any(|route| route.owner) || is_listed(&routes, &entry.owner);
            if !has_owner && !routes.iter().any(PlannedRoute::is_usable) {
                routes.insert(0, absent(&entry.owner, true));
            }
            for name in &entry.holders {
                if !is_listed(&routes, name) {
                    routes.push(absent(name, false));
                }
            }
            routes.retain(|route| !(route.is_away() && entry.forgotten.contains(route.name)));
        }
    }
    routes
}

/// Explains why an open log has no route to its owner, which happens while a replica is usable.
pub(super) fn owner_absence(entry: &RosterEntry, routes: &[PlannedRoute<'_>], members: &Members) -> Option<String> {
    let has_route = routes.iter().any(|route| route.owner || route.name == entry.owner);
    let is_awaited = entry.status == LogStatus::Open && !entry.forgotten.contains(&entry.owner);
    (is_awaited && !has_route).then(|| absence(&entry.owner, members))
}

/// Explains why a member of the roster does not answer for a log.
fn absence(name: &str, members: &Members) -> String {
    let what = match members.get(name) {
        Some(member) if member.alive && member.state == MemberState::Joining => {
            return format!("ingester {name} is starting");
        }
        Some(member) if member.alive => "has restarted without this WAL",
        Some(member) if member.state == MemberState::Leaving => "has left without flushing its WAL",
        Some(_) | None => "is down",
    };
    format!(
        "ingester {name} {what} (restart it with its data directory, or accept the data loss: tailwater cluster \
         forget {name})"
    )
}
