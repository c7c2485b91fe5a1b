//! Turns the results of probes into troubles and complaints. No I/O.
//!
//! A failed call does not tell which end is at fault, so a trouble needs two witnesses. A member
//! has it if its probes of all its neighbours show it, or if two other members complain of it.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::{MAX_COMPLAINTS, Trouble, Troubles};
use crate::{Member, Members};

/// Number of members that each one probes at all times. It does not grow with the cluster.
const NEIGHBOURS: usize = 3;

const WITNESSES: usize = 2;

/// Time for which at least two probes in a row must show a trouble.
const MIN_DURATION: Duration = Duration::from_secs(4);

/// [`MIN_DURATION`] for a slow link, which a burst of load resembles.
const MIN_SLOW_DURATION: Duration = Duration::from_secs(8);

/// Returns the members that follow this one by name.
pub(super) fn neighbours<'a>(me: &str, members: &'a Members) -> Vec<&'a Member> {
    let (before, after) = members.members.split_at(members.members.partition_point(|member| *member.name < *me));
    after.iter().chain(before).filter(|member| member.name != me && member.takes_probes()).take(NEIGHBOURS).collect()
}

/// The troubles that the last probe of a member has shown.
#[derive(Default)]
pub(super) struct Symptoms(BTreeMap<Trouble, Symptom>);

struct Symptom {
    since: Instant,
    is_lasting: bool,
}

impl Symptoms {
    pub(super) fn record(&mut self, found: &Troubles, began_at: Instant, ended_at: Instant) {
        // A congested link also breaks connections. Only an answer shows that it is quick again.
        let stays_slow = self.has_lasting(Trouble::SlowLink) && found.contains(&Trouble::IncomingCalls);
        self.0.retain(|trouble, _| found.contains(trouble) || (stays_slow && *trouble == Trouble::SlowLink));
        for (trouble, symptom) in &mut self.0 {
            let needed = if *trouble == Trouble::SlowLink { MIN_SLOW_DURATION } else { MIN_DURATION };
            symptom.is_lasting = ended_at >= symptom.since + needed;
        }
        for trouble in found {
            self.0.entry(*trouble).or_insert(Symptom { since: began_at, is_lasting: false });
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has(&self, trouble: Trouble) -> bool {
        self.0.contains_key(&trouble)
    }

    pub(super) fn has_lasting(&self, trouble: Trouble) -> bool {
        self.0.get(&trouble).is_some_and(|symptom| symptom.is_lasting)
    }
}

/// The part of a member's health that calls show.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct CallVerdict {
    /// See [`Health::troubles`](super::Health::troubles).
    pub troubles: Troubles,
    /// See [`Health::complaints`](super::Health::complaints).
    pub complaints: BTreeMap<String, Troubles>,
}

/// Judges the member `me` by the symptoms of those that it probes, and by the complaints of others.
pub(super) fn judge(me: &str, members: &Members, probed: &BTreeMap<&str, &Symptoms>) -> CallVerdict {
    let neighbours = neighbours(me, members);

    let mut verdict = CallVerdict::default();

    for trouble in [Trouble::IncomingCalls, Trouble::Clock, Trouble::SlowLink] {
        let witnesses = neighbours.iter().filter(|member| !is_blamed_by_another(member, trouble, me, members));
        let of_neighbours: Vec<_> = witnesses.filter_map(|member| probed.get(member.name.as_str())).collect();
        let is_everywhere = of_neighbours.len() >= WITNESSES && of_neighbours.iter().all(|it| it.has(trouble));
        if !is_everywhere {
            for (name, _) in probed.iter().filter(|(_, symptoms)| symptoms.has_lasting(trouble)) {
                verdict.complaints.entry((*name).to_owned()).or_default().insert(trouble);
            }
        } else if of_neighbours.iter().all(|symptoms| symptoms.has_lasting(trouble)) {
            verdict.troubles.insert(if trouble == Trouble::IncomingCalls { Trouble::OutgoingCalls } else { trouble });
        }
    }
    verdict.complaints = verdict.complaints.into_iter().take(MAX_COMPLAINTS).collect();

    // Two wrong clocks would outvote a right one, which its own probes judge well enough.
    let complaints = members.members.iter().filter(|other| other.alive).filter_map(|other| other.complaint_of(me));
    let credible = complaints.filter(|it| !it.contains(&Trouble::Clock));
    for trouble in [Trouble::IncomingCalls, Trouble::SlowLink] {
        if credible.clone().filter(|complaint| complaint.contains(&trouble)).count() >= WITNESSES {
            verdict.troubles.insert(trouble);
        }
    }
    verdict
}

/// Returns true if a member besides `me` has the trouble with this one, but not with all of its own
/// neighbours. It then tells nothing about `me`.
fn is_blamed_by_another(member: &Member, trouble: Trouble, me: &str, members: &Members) -> bool {
    members.members.iter().filter(|other| other.alive && other.name != me).any(|other| {
        complains(other, member, trouble)
            && !neighbours(&other.name, members).iter().all(|it| complains(other, it, trouble))
    })
}

fn complains(caller: &Member, called: &Member, trouble: Trouble) -> bool {
    caller.complaint_of(&called.name).is_some_and(|complaint| complaint.contains(&trouble))
}
