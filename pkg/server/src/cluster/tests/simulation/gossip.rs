//! A stand-in for gossip. Once per [`ROUND`], each side of the partition hears the values of its
//! running members. They reach its members one after the other during the next round.
//!
//! Unlike in real gossip, a member also sees its own changes in the list only with that delay.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tailwater_cluster::{Member, Members, Membership};
use tokio::sync::watch;

use super::TICK;

const ROUND: Duration = Duration::from_secs(1);

/// Silence after which a member is listed as away.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Gossip {
    /// By host.
    nodes: BTreeMap<usize, Node>,
    /// The larger side, and the isolated one. They are equal while there is no partition.
    sides: [Side; 2],
    /// True if nodes may differ in their stores, or share a name. Each then needs its own list.
    pub(super) is_mixed: bool,
}

struct Node {
    announced: watch::Receiver<Member>,
    members: watch::Sender<Arc<Members>>,
    /// The side on which the last round has heard it.
    side: Option<usize>,
    /// True if it has left in good order. The next round still hears its last values.
    has_left: bool,
}

#[derive(Default)]
struct Side {
    /// The values of each host, and the time at which they were last heard.
    heard: BTreeMap<usize, (Member, Duration)>,
    list: Arc<Members>,
}

impl Gossip {
    pub(super) fn join(&mut self, host: usize, me: Member) -> Arc<Membership> {
        let (members, receiver) = watch::channel(Arc::new(Members::from(vec![me.clone()])));
        let membership = Membership::external(me, receiver, ROUND);
        self.nodes.insert(host, Node { announced: membership.watch_me(), members, side: None, has_left: false });
        membership
    }

    pub(super) fn clear(&mut self) {
        *self = Self { is_mixed: self.is_mixed, ..Self::default() };
    }

    pub(super) fn on_kill(&mut self, host: usize) {
        self.nodes.remove(&host);
    }

    pub(super) fn on_exit(&mut self, host: usize) {
        self.nodes.entry(host).and_modify(|node| node.has_left = true);
    }

    pub(super) fn step(&mut self, now: Duration, isolated: &BTreeSet<usize>) {
        let ticks_per_round = ROUND.as_millis() / TICK.as_millis();
        let tick = now.as_millis() / TICK.as_millis() % ticks_per_round;
        if tick == 0 {
            self.round(now, isolated);
        }

        for (host, node) in &self.nodes {
            if *host as u128 % ticks_per_round != tick {
                continue;
            }
            let Some(side) = node.side else { continue };

            let list = &self.sides[side].list;
            if self.is_mixed {
                let me = node.announced.borrow().clone();
                let own = Members::gather(&me, list.members.iter().filter(|it| it.gossip != me.gossip).cloned());
                if **node.members.borrow() != own {
                    node.members.send_replace(Arc::new(own));
                }
            } else if !Arc::ptr_eq(&node.members.borrow(), list) {
                node.members.send_replace(Arc::clone(list));
            }
        }
    }

    fn round(&mut self, now: Duration, isolated: &BTreeSet<usize>) {
        for (host, node) in &mut self.nodes {
            let own_side = usize::from(isolated.contains(host));
            node.side = Some(own_side);

            let member = node.announced.borrow();
            for (number, side) in self.sides.iter_mut().enumerate() {
                if number == own_side || isolated.is_empty() {
                    side.heard.insert(*host, (member.clone(), now));
                }
            }
        }
        self.nodes.retain(|_, node| !node.has_left);

        for side in &mut self.sides {
            let listed =
                side.heard.values().map(|(member, at)| Member { alive: now < *at + SILENCE_TIMEOUT, ..member.clone() });
            let mut list = Members::from(listed.collect::<Vec<_>>());
            list.members.sort_by(|a, b| a.name.cmp(&b.name));
            if *side.list != list {
                side.list = Arc::new(list);
            }
        }
    }
}
