//! The troubles of members that run, and the work for which others avoid them
//! (docs/adr/0060-health.md).
//!
//! Invariants:
//! * Only a member itself announces its troubles. Others can complain of it.
//! * Health is a preference. A member is avoided only while a better one exists, so a trouble that
//!   all share takes none out.

mod calls;
mod clock;
mod prober;
mod report;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;

pub use self::calls::CallVerdict;
pub use self::clock::MemberClock;
pub use self::prober::{Prober, Vitals};
pub use self::report::{Finding, GENERAL_KINDS, findings};
use crate::Member;

/// Maximum number of complaints of a member. With the longest names, they fill a value of gossip.
const MAX_COMPLAINTS: usize = 3;

/// A reason why a running member does not do all its work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trouble {
    /// A write or a sync does not return.
    DiskStalled,
    /// The last write or sync has failed.
    DiskErrors,
    /// Its requests to the store fail.
    Store,
    /// They keep failing while those of another member succeed.
    StoreAlone,
    /// Others cannot call it.
    IncomingCalls,
    /// It cannot call others.
    OutgoingCalls,
    /// Its clock differs from those of the others.
    Clock,
    /// Its link to the others is too slow for its calls.
    SlowLink,
    /// Too few replicas of its log keep up to acknowledge a push.
    Replicas,
}

/// A set of troubles.
pub type Troubles = BTreeSet<Trouble>;

impl Trouble {
    /// Every trouble.
    pub const ALL: [Self; 9] = [
        Self::DiskStalled,
        Self::DiskErrors,
        Self::Store,
        Self::StoreAlone,
        Self::IncomingCalls,
        Self::OutgoingCalls,
        Self::Clock,
        Self::SlowLink,
        Self::Replicas,
    ];

    /// The name in gossip, metrics and `/ring`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::DiskStalled => "disk_stalled",
            Self::DiskErrors => "disk_errors",
            Self::Store => "store",
            Self::StoreAlone => "store_alone",
            Self::IncomingCalls => "incoming_calls",
            Self::OutgoingCalls => "outgoing_calls",
            Self::Clock => "clock",
            Self::SlowLink => "slow_link",
            Self::Replicas => "replicas",
        }
    }

    const fn handicap(self, work: Work) -> Handicap {
        use Work::{Maintenance, Pushes, Replicas, Rules, Slices};

        match (self, work) {
            (Self::DiskStalled, Pushes | Replicas)
            | (Self::Replicas, Pushes)
            | (Self::StoreAlone, Maintenance | Slices | Rules)
            | (Self::IncomingCalls, Pushes | Replicas | Slices)
            | (Self::OutgoingCalls, Rules) => Handicap::Unable,

            (Self::Clock | Self::SlowLink, _)
            | (Self::DiskStalled | Self::IncomingCalls, Maintenance | Rules)
            | (Self::OutgoingCalls, Pushes | Maintenance) => Handicap::Hampered,

            // A failed write goes on to the next member at once, and only a write shows a recovery.
            (Self::DiskErrors, _) => Handicap::None,
            (Self::DiskStalled | Self::Replicas | Self::Store | Self::StoreAlone | Self::OutgoingCalls, _) => {
                Handicap::None
            }
        }
    }
}

/// A kind of work that any of several members can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// Storing pushes.
    Pushes,
    /// Keeping replicas of other logs.
    Replicas,
    /// Changing layouts, manifests and blocks.
    Maintenance,
    /// Reading blocks for the queries of others.
    Slices,
    /// Evaluating rules.
    Rules,
}

/// The effect of troubles on a kind of work. Less is better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Handicap {
    /// No effect.
    #[default]
    None,
    /// The work is slow, or lacks a part.
    Hampered,
    /// The work probably fails.
    Unable,
}

fn worst_handicap(troubles: &Troubles, work: Work) -> Handicap {
    troubles.iter().map(|trouble| trouble.handicap(work)).max().unwrap_or_default()
}

/// The health that a member announces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// Its own troubles.
    pub troubles: Troubles,
    /// The troubles that its calls show of single other members, by their names.
    pub complaints: BTreeMap<String, Troubles>,
    /// A node whose gossip it keeps dropping, because secret or label differ.
    pub foreign_gossip: Option<SocketAddr>,
}

impl Health {
    /// Parses the result of `to_string`. Words of later releases are ignored.
    pub(crate) fn parse(text: &str) -> Self {
        let mut health = Self::default();
        for word in text.split(' ') {
            match word.split_once('=') {
                Some(("own", list)) => health.troubles = parse_troubles(list),
                Some(("gossip", address)) => health.foreign_gossip = address.parse().ok(),
                Some(("of", complaint)) => {
                    if let Some((name, list)) = complaint.rsplit_once(':') {
                        health.complaints.insert(name.to_owned(), parse_troubles(list));
                    }
                }
                _ => {}
            }
        }
        health
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "own={}", join_names(&self.troubles))?;
        for (name, troubles) in &self.complaints {
            write!(f, " of={name}:{}", join_names(troubles))?;
        }
        self.foreign_gossip.map_or(Ok(()), |address| write!(f, " gossip={address}"))
    }
}

fn parse_troubles(list: &str) -> Troubles {
    Trouble::ALL.into_iter().filter(|trouble| list.split(',').any(|name| name == trouble.name())).collect()
}

fn join_names(troubles: &Troubles) -> String {
    troubles.iter().map(|trouble| trouble.name()).collect::<Vec<_>>().join(",")
}

impl Member {
    /// Returns true if the member announces this trouble.
    #[must_use]
    pub fn has_trouble(&self, trouble: Trouble) -> bool {
        self.health.as_ref().is_some_and(|health| health.troubles.contains(&trouble))
    }

    /// Returns the effect of the announced troubles on a kind of work.
    #[must_use]
    pub fn handicap(&self, work: Work) -> Handicap {
        self.health.as_ref().map_or(Handicap::None, |health| worst_handicap(&health.troubles, work))
    }

    /// Like [`Member::handicap`], for work that `caller` sends. Its way to the member counts too.
    #[must_use]
    pub fn handicap_for(&self, caller: Option<&Self>, work: Work) -> Handicap {
        let of_way = match caller.filter(|caller| caller.name != self.name) {
            None => Handicap::None,
            Some(caller) if caller.has_trouble(Trouble::OutgoingCalls) => Handicap::Unable,
            Some(caller) if caller.has_trouble(Trouble::SlowLink) => Handicap::Hampered,
            Some(caller) => caller.complaint_of(&self.name).map_or(Handicap::None, |it| worst_handicap(it, work)),
        };
        of_way.max(self.handicap(work))
    }

    fn complaint_of(&self, name: &str) -> Option<&Troubles> {
        self.health.as_ref()?.complaints.get(name)
    }

    /// Returns true if the member sends and answers probes.
    fn takes_probes(&self) -> bool {
        self.is_active() && self.health.is_some()
    }
}

/// Keeps the candidates that are best suited to work which members divide among themselves.
///
/// A candidate that knows no health would not take over the share of a sick one. All stay then.
pub fn fittest<'a>(work: Work, candidates: impl Iterator<Item = &'a Member>) -> Vec<&'a Member> {
    let mut candidates: Vec<_> = candidates.collect();
    if candidates.iter().all(|member| member.health.is_some()) {
        keep_best(&mut candidates, |member| member.handicap(work));
    }
    candidates
}

/// Keeps the candidates with the least handicap, in their order.
pub fn keep_best(candidates: &mut Vec<&Member>, handicap: impl Fn(&Member) -> Handicap) {
    let handicaps: Vec<_> = candidates.iter().map(|member| handicap(member)).collect();
    let least = handicaps.iter().min();
    let mut in_order = handicaps.iter();
    candidates.retain(|_| in_order.next() == least);
}
