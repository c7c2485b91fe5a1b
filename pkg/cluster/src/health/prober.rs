//! Probes the neighbours of this member, and further members whose calls have gone badly.
//!
//! Invariants:
//! * At most one probe per member is under way.
//! * The time that either end waits for a processor is not blamed on the link.
//! * The speed of a link is measured only after something was late, and with no more bytes than it
//!   takes to see that it is slow.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_model::CLOCK_TOLERANCE;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::calls::{CallVerdict, Symptoms, judge, neighbours};
use super::clock::{MemberClock, Reading};
use super::{Trouble, Troubles};
use crate::rpc::{Peer, Peers, ProbeError};
use crate::{Member, Members};

/// Pause between two probes of a member without symptoms.
const INTERVAL: Duration = Duration::from_secs(3);

/// Pause after a link was found slow for good. Each measurement takes a part of it.
const SLOW_LINK_INTERVAL: Duration = Duration::from_secs(10);

/// Pause after any other symptom.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// It exceeds the time after which a silent connection fails, so only a slow one reaches it.
const TIMEOUT: Duration = Duration::from_secs(6);

/// Least time after which a probe confirms that a link is slow, without waiting for its answer.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);

/// Time for which a single complaint of a slow link keeps diverting pushes. A second witness needs
/// about as long.
const ACCUSATION_TIME: Duration = Duration::from_secs(10);

/// Maximum number of probed members besides the neighbours.
const MAX_SUSPECTS: usize = 8;

/// Sizes of the probes that measure a link.
const PADDING_BYTES: [usize; 4] = [16 << 10, 32 << 10, 64 << 10, 128 << 10];

/// Time that a probe may take between idle neighbours. For the largest, it means 5 to 10 Mbit/s.
const TRANSFER_TIME: Duration = Duration::from_millis(200);

/// Number of round trips that a large probe may need on an idle connection. Each can wait for the
/// processors of both ends.
const ROUND_TRIPS: u32 = 8;

/// Longest round trip that distance explains.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(150);

/// Number of recent lags of which the longest counts.
const LAG_SAMPLES: usize = 20;

/// The values with which this member answers probes.
pub struct Vitals {
    pub(crate) clock: Arc<MemberClock>,
    lags: Mutex<VecDeque<Duration>>,
}

impl Vitals {
    /// Creates the values of a member that is not busy.
    #[must_use]
    pub fn new(clock: Arc<MemberClock>) -> Arc<Self> {
        Arc::new(Self { clock, lags: Mutex::default() })
    }

    /// Records by how much a timer was late.
    pub fn record_lag(&self, lag: Duration) {
        let mut lags = self.lags.lock();
        lags.push_front(lag);
        lags.truncate(LAG_SAMPLES);
    }

    pub(crate) fn lag(&self) -> Duration {
        self.lags.lock().iter().copied().max().unwrap_or_default()
    }
}

impl fmt::Debug for Vitals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Vitals").field("lag", &self.lag()).finish_non_exhaustive()
    }
}

/// The probes of this member. Dropping it ends them.
pub struct Prober {
    vitals: Arc<Vitals>,
    /// By the name of the member.
    targets: BTreeMap<String, Target>,
    /// The members whose link some member calls slow, with the time since when.
    accused: BTreeMap<String, Instant>,
}

/// A member that is probed.
struct Target {
    generation: u64,
    symptoms: Symptoms,
    link: Link,
    due_at: Instant,
    /// True if the last probe was to measure the link.
    has_measured: bool,
    /// The probe that is under way.
    running: JoinSet<Outcome>,
}

/// The delays on the way to a member that do not depend on the speed of the link, and its clock.
#[derive(Clone, Copy)]
struct Link {
    shortest_round_trip: Duration,
    /// The last lag that the member has reported.
    lag: Duration,
    /// `None` if the last probe got no answer.
    clock: Option<Reading>,
}

impl Link {
    /// Returns the longest time of a probe that does not show a slow link.
    fn usual_time(self, vitals: &Vitals) -> Duration {
        TRANSFER_TIME + (self.shortest_round_trip + self.lag + vitals.lag()) * ROUND_TRIPS
    }
}

struct Outcome {
    found: Troubles,
    link: Link,
    began_at: Instant,
    ended_at: Instant,
}

impl Prober {
    /// Creates a prober that knows of no symptoms.
    #[must_use]
    pub fn new(vitals: Arc<Vitals>) -> Self {
        Self { vitals, targets: BTreeMap::new(), accused: BTreeMap::new() }
    }

    /// Takes the results of probes, starts those that are due, and judges this member.
    pub fn update(&mut self, me: &Member, members: &Members, peers: &Peers) -> CallVerdict {
        for target in self.targets.values_mut() {
            target.take_outcome();
        }
        let chosen = if me.takes_probes() { self.choose(me, members, peers) } else { Vec::new() };
        self.targets
            .retain(|name, target| chosen.iter().any(|it| it.name == *name && it.generation == target.generation));

        let readings = self.targets.values().filter_map(|target| target.link.clock);
        self.vitals.clock.confirm(readings.map(Reading::extrapolate).min());

        let doubts_own_link = me.has_trouble(Trouble::Replicas)
            || is_called_slow(me, members)
            || self.targets.iter().any(|(name, target)| {
                target.symptoms.has(Trouble::SlowLink)
                    && !members.get(name).is_some_and(|it| it.has_trouble(Trouble::SlowLink))
            });
        for member in chosen {
            let target = self.targets.entry(member.name.clone()).or_insert_with(|| Target::new(member));
            let peer = peers.peer(member.grpc);
            // The verdict takes further probes, each of seconds on such a link.
            if target.symptoms.has(Trouble::SlowLink) && peer.is_suspect() {
                peer.divert_pushes();
            }

            let seems_slow = target.symptoms.has(Trouble::SlowLink);
            let measures = doubts_own_link || seems_slow || is_called_slow(member, members) || peer.is_suspect();
            let is_due = Instant::now() >= target.due_at || (measures && !target.has_measured);
            if target.running.is_empty() && is_due {
                let confirms = seems_slow && !target.symptoms.has_lasting(Trouble::SlowLink);
                let patience = if confirms {
                    (target.link.usual_time(&self.vitals) * 2).clamp(CONFIRMATION_TIMEOUT, TIMEOUT)
                } else {
                    TIMEOUT
                };
                target.has_measured = measures;
                target.running.spawn(examine(peer, Arc::clone(&self.vitals), target.link, measures, patience));
            }
        }

        self.divert_from_accused(me, members, peers);

        let probed = self.targets.iter().map(|(name, target)| (name.as_str(), &target.symptoms)).collect();
        judge(&me.name, members, &probed)
    }

    /// Only the caller whose connection is congested notices a slow link at once. The pushes of the
    /// others would fail there before a second witness has measured it.
    fn divert_from_accused(&mut self, me: &Member, members: &Members, peers: &Peers) {
        self.accused.retain(|name, _| members.get(name).is_some_and(|member| is_called_slow(member, members)));

        for witness in members.members.iter().filter(|member| member.alive) {
            for (name, troubles) in witness.health.iter().flat_map(|health| &health.complaints) {
                let is_credible = troubles.contains(&Trouble::SlowLink)
                    && !witness.has_trouble(Trouble::SlowLink)
                    && !is_called_slow(witness, members);
                if let Some(member) = members.get(name).filter(|member| is_credible && member.name != me.name)
                    && self.accused.entry(name.clone()).or_insert_with(Instant::now).elapsed() < ACCUSATION_TIME
                {
                    peers.peer(member.grpc).divert_pushes();
                }
            }
        }
    }

    fn choose<'a>(&self, me: &Member, members: &'a Members, peers: &Peers) -> Vec<&'a Member> {
        let mut chosen = neighbours(&me.name, members);
        let limit = chosen.len() + MAX_SUSPECTS;
        let suspects = peers.suspects();

        for member in members.members.iter().filter(|member| member.takes_probes() && member.name != me.name) {
            let has_symptoms = self.targets.get(&member.name).is_some_and(|target| !target.symptoms.is_empty());
            let is_wanted = has_symptoms || suspects.contains(&member.grpc);
            if is_wanted && chosen.len() < limit && chosen.iter().all(|other| other.name != member.name) {
                chosen.push(member);
            }
        }
        chosen
    }
}

/// Returns true if a second witness is wanted for the slow link of a member.
fn is_called_slow(member: &Member, members: &Members) -> bool {
    let mut complaints = members.members.iter().filter(|it| it.alive).filter_map(|it| it.complaint_of(&member.name));
    complaints.any(|complaint| complaint.contains(&Trouble::SlowLink))
}

impl Target {
    fn new(member: &Member) -> Self {
        Self {
            generation: member.generation,
            symptoms: Symptoms::default(),
            link: Link { shortest_round_trip: MAX_ROUND_TRIP, lag: Duration::ZERO, clock: None },
            due_at: Instant::now(),
            has_measured: false,
            running: JoinSet::new(),
        }
    }

    fn take_outcome(&mut self) {
        let Some(Ok(outcome)) = self.running.try_join_next() else { return };
        self.link = outcome.link;
        self.symptoms.record(&outcome.found, outcome.began_at, outcome.ended_at);

        let pause = match &self.symptoms {
            symptoms if symptoms.is_empty() => INTERVAL,
            symptoms if symptoms.has_lasting(Trouble::SlowLink) && !symptoms.has(Trouble::IncomingCalls) => {
                SLOW_LINK_INTERVAL
            }
            _ => RETRY_INTERVAL,
        };
        self.due_at = outcome.ended_at + pause;
    }
}

/// Sends an empty probe. With `measures`, ever larger ones follow until one shows a trouble.
async fn examine(peer: Arc<Peer>, vitals: Arc<Vitals>, mut link: Link, measures: bool, patience: Duration) -> Outcome {
    let began_at = Instant::now();
    let mut found = probe(&peer, &vitals, &mut link, 0, patience).await;
    for bytes in PADDING_BYTES {
        if measures && found.is_empty() {
            found = probe(&peer, &vitals, &mut link, bytes, patience).await;
        }
    }
    Outcome { found, link, began_at, ended_at: Instant::now() }
}

async fn probe(peer: &Peer, vitals: &Vitals, link: &mut Link, padding_bytes: usize, patience: Duration) -> Troubles {
    let sent_at = vitals.clock.system_time();
    let began_at = Instant::now();
    let result = timeout(patience, peer.probe(padding_bytes)).await;
    let round_trip = began_at.elapsed();

    let mut found = Troubles::new();
    link.clock = None;
    match result {
        Ok(Ok(answer)) => {
            link.lag = answer.lag.min(TIMEOUT);
            link.shortest_round_trip = link.shortest_round_trip.min(round_trip);
            // This is the latest time that it may have, so a slow answer cannot set ours back.
            link.clock = Some(Reading { time: answer.time, taken_at: began_at });
            if sent_at.since(answer.time).max(answer.time.since(vitals.clock.system_time())) > CLOCK_TOLERANCE {
                found.insert(Trouble::Clock);
            }
        }
        Ok(Err(ProbeError::Clock)) => return [Trouble::Clock, Trouble::IncomingCalls].into(),
        Ok(Err(ProbeError::Failed)) => return [Trouble::IncomingCalls].into(),
        Ok(Err(ProbeError::TooLarge)) | Err(_) => {}
    }

    if round_trip > link.usual_time(vitals) {
        found.insert(Trouble::SlowLink);
    }
    found
}
