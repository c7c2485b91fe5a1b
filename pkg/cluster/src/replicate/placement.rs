//! Placement of replicas on nodes. No I/O.
//!
//! Invariants:
//! * The choice depends only on the log and the candidates: rendezvous hashing of (log, name). Each
//!   log has its own order of nodes.
//! * Nodes in zones that have neither the owner nor a replica come first.
//! * An owner begins replicas only on its shortlist. Readers therefore find a replica that gossip
//!   has not announced yet with a number of calls that does not grow with the cluster.

use std::cmp::Reverse;

use ring::digest::{SHA256, digest};
use tailwater_model::LogId;

use crate::member::{Member, MemberState, Members};

/// Number of the best nodes that are on an owner's shortlist.
pub(super) const SHORTLIST_LENGTH: usize = 16;

/// Returns the nodes on which the owner of a log may begin a replica.
pub(super) fn shortlist<'a>(log: LogId, owner: &Member, members: &'a Members) -> Vec<&'a Member> {
    let candidates = members.members.iter().filter(|member| member.accepts_pushes() && member.name != owner.name);
    best(log, owner.zone.as_deref(), candidates, SHORTLIST_LENGTH)
}

/// Returns the running nodes on which the owner may just have begun a replica. The list is twice as
/// long as a shortlist, because the owner may take nodes for away that this one hears of. `owner`
/// is `None` if gossip does not list it.
pub(crate) fn possible_replicas<'a>(log: LogId, owner: Option<&Member>, members: &'a Members) -> Vec<&'a Member> {
    let is_running = |member: &&Member| member.alive && member.role.ingests() && member.state != MemberState::Joining;
    let running = members.members.iter().filter(is_running);
    if owner.is_some_and(|owner| !owner.knows_version_2()) {
        // Earlier releases have no shortlist.
        return running.collect();
    }
    best(log, owner.and_then(|owner| owner.zone.as_deref()), running, 2 * SHORTLIST_LENGTH)
}

/// Returns the `count` best nodes, those outside `zone` first, and the best of small zones that
/// they lack. A quarter as many inside `zone` are added, for the case that all other zones refuse.
fn best<'a>(log: LogId, zone: Option<&str>, nodes: impl Iterator<Item = &'a Member>, count: usize) -> Vec<&'a Member> {
    let is_outside = |member: &Member| member.zone.is_some() && member.zone.as_deref() != zone;
    let mut nodes: Vec<_> = nodes.collect();
    if nodes.len() <= count {
        return nodes;
    }

    nodes.sort_by_cached_key(|member| Reverse((is_outside(member), score(log, &member.name))));
    let rest = nodes.split_off(count);
    for member in rest.iter().filter(|member| is_outside(member)) {
        if nodes.len() < count + count / 4 && nodes.iter().all(|listed| listed.zone != member.zone) {
            nodes.push(member);
        }
    }
    nodes.extend(rest.into_iter().filter(|member| !is_outside(member)).take(count / 4));
    nodes
}

/// Returns the rendezvous hash of a node for a log. Nodes with higher scores are preferred.
pub(super) fn score(log: LogId, name: &str) -> u64 {
    let hash = digest(&SHA256, &[&log.as_u128().to_le_bytes(), name.as_bytes()].concat());
    hash.as_ref().first_chunk().map_or(0, |first| u64::from_le_bytes(*first))
}

/// Returns the best `count` candidates for a log in addition to the nodes in `chosen`. `zone` is
/// that of the owner.
pub(super) fn choose<'a>(
    log: LogId,
    zone: Option<&str>,
    chosen: &[&Member],
    candidates: &[&'a Member],
    count: usize,
) -> Vec<&'a Member> {
    let mut zones: Vec<&str> =
        zone.into_iter().chain(chosen.iter().filter_map(|member| member.zone.as_deref())).collect();
    let mut remaining: Vec<_> = candidates.iter().map(|member| (score(log, &member.name), *member)).collect();
    remaining.retain(|(_, member)| !chosen.iter().any(|chosen| chosen.name == member.name));
    let mut best = Vec::new();
    while best.len() < count {
        let is_new = |member: &Member| member.zone.as_deref().is_some_and(|zone| !zones.contains(&zone));
        let Some(index) = (0..remaining.len())
            .max_by_key(|index| remaining.get(*index).map(|(score, member)| (is_new(member), *score)))
        else {
            break;
        };
        let (_, member) = remaining.swap_remove(index);
        zones.extend(member.zone.as_deref());
        best.push(member);
    }
    best
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::Role;
    use crate::testing::member;

    #[test]
    fn replicas_are_spread_over_zones_and_nodes() {
        let members: Vec<_> =
            (0..9).map(|n| member(&format!("n{n}"), Role::All, Some(["a", "b", "c"][n % 3]), &[])).collect();
        let all: Vec<_> = members.iter().collect();
        let mut counts = std::collections::BTreeMap::new();
        for log in (0..300).map(LogId::from_u128) {
            let two = choose(log, Some("a"), &[], &all, 2);
            let mut zones: Vec<_> = two.iter().filter_map(|member| member.zone.as_deref()).collect();
            zones.sort_unstable();
            assert_eq!(zones, ["b", "c"]);
            let mut shuffled = all.clone();
            fastrand::shuffle(&mut shuffled);
            assert_eq!(choose(log, Some("a"), &[], &shuffled, 2), two);
            for member in two {
                *counts.entry(member.name.clone()).or_insert(0) += 1;
            }
            // The second replica goes to the zone that has neither the owner nor the first one.
            let rest = choose(log, Some("a"), &[all[1]], &all, 1);
            assert_eq!(rest[0].zone.as_deref(), Some("c"));
        }
        assert_eq!(counts.len(), 6);
        assert!(counts.values().all(|count| (50..150).contains(count)), "{counts:?}");
    }

    fn large_cluster() -> Members {
        let node = |n: usize| member(&format!("n{n:03}"), Role::All, Some(["a", "b", "c"][n % 3]), &[]);
        Members::from((0..300).map(node).collect::<Vec<_>>())
    }

    #[test]
    fn shortlist_has_the_best_nodes_and_some_of_the_own_zone() {
        let members = large_cluster();
        let owner = &members.members[0];
        let others: Vec<_> = members.members.iter().skip(1).collect();

        for log in (0..20).map(LogId::from_u128) {
            let listed = shortlist(log, owner, &members);
            assert_eq!(choose(log, Some("a"), &[], &listed, 2), choose(log, Some("a"), &[], &others, 2));
            assert_eq!(listed.len(), 20);
            assert_eq!(listed.iter().filter(|member| member.zone == owner.zone).count(), 4);
        }
    }

    #[test]
    fn readers_ask_the_shortlist_of_an_owner_that_misses_nodes() {
        let members = large_cluster();
        let owner = &members.members[0];
        let mut seen_by_owner = members.clone();
        for member in seen_by_owner.members.iter_mut().skip(1).step_by(10) {
            member.alive = false;
        }

        for log in (0..20).map(LogId::from_u128) {
            let asked = possible_replicas(log, Some(owner), &members);
            assert_eq!(asked.len(), 40);
            assert!(shortlist(log, owner, &seen_by_owner).iter().all(|member| asked.contains(member)));
        }

        let older = Member { protocol: 1, ..owner.clone() };
        assert_eq!(possible_replicas(LogId::from_u128(1), Some(&older), &members).len(), 300);
    }

    #[test]
    fn nodes_with_the_highest_scores_are_chosen_within_a_zone() {
        let members: Vec<_> = (0..4).map(|n| member(&format!("n{n}"), Role::All, None, &[])).collect();
        let all: Vec<_> = members.iter().collect();
        let log = LogId::from_u128(7);
        assert_eq!(choose(log, Some("a"), &[], &all, 9).len(), 4);
        let best = choose(log, None, &[], &all, 1);
        assert_eq!(best[0].name, all.iter().max_by_key(|m| score(log, &m.name)).unwrap().name);
        assert!(choose(log, None, &[], &[], 2).is_empty());
    }

    /// Members of different releases must agree.
    #[test]
    fn scores_are_those_of_all_releases() {
        assert_eq!(score(LogId::from_u128(7), "ingester-0"), 0x8e5e_78d9_f8e0_bd7c);
    }
}
