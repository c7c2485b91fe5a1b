//! One sick ingester among five. A seed chooses the sickness, its victim and the replication
//! factor.
//!
//! After [`DETOUR_TIME`] no push may fail, and work must have left the victim. Every member must
//! name it, and none may ever name another. Once it is cured, it gets work again.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt as _;
use tailwater_cluster::health::{Trouble, findings};
use tailwater_cluster::{Members, Role};
use tailwater_model::Seq;
use tailwater_wire::log::{LogReader as _, StateRequest};

use super::checker::Health;
use super::clients::PushSize;
use super::cluster::SimulatedCluster;
use super::network::LinkFault;
use super::process::Process;
use super::trial::Trial;
use crate::cluster::maintenance::maintainers;

const INGESTERS: usize = 5;
const TENANTS: usize = 6;

const DETOUR_TIME: Duration = Duration::from_secs(15);

const PUSH: PushSize = PushSize { streams: 8, padding_bytes: 10 };

/// 20 kB per second.
const THIN_BYTES_PER_TICK: usize = 500;

/// Its part for one ingester takes longer on the thin link than a follow or a ping may be silent.
const LARGE_PUSH: PushSize = PushSize { streams: 8, padding_bytes: 40_000 };

pub(super) const SICKNESSES: [Trouble; 6] = [
    Trouble::DiskStalled,
    Trouble::OutgoingCalls,
    Trouble::IncomingCalls,
    Trouble::Store,
    Trouble::Clock,
    Trouble::SlowLink,
];

/// Runs one seed, and prints its result. Returns false if a promise was broken.
pub(super) fn run(seed: u64) -> bool {
    fastrand::seed(seed);
    let sickness = SICKNESSES[seed as usize % SICKNESSES.len()];
    let round = seed as usize / SICKNESSES.len();
    // The first round hits the coordinator.
    let mut trial = start(seed, sickness, round % INGESTERS, [2, 1, 3][round % 3]);

    trial.push_for(Duration::from_secs(3), Health::Good);
    trial.wait_until("the first pushes", Trial::is_idle);
    trial.expect_findings(&[]);
    trial.set_sick(sickness, true);
    trial.push_for(DETOUR_TIME, Health::Faulty);
    trial.expect_detour(sickness);

    trial.set_sick(sickness, false);
    trial.wait_until("the recovery", |trial| trial.views().all(|members| findings(&members).is_empty()));
    trial.pause(10);
    let before = trial.batches_of_victim();
    trial.push_for(Duration::from_secs(5), Health::Good);
    if trial.batches_of_victim() == before || !trial.views().all(|members| trial.victim_maintains(&members)) {
        trial.report("the cured member gets no work");
    }
    trial.finish(Health::Good);
    trial.expect_findings(&[]);
    trial.conclude(&format!("TAILWATER_TEST_SEED={seed}: {sickness:?} of host {}", trial.victim))
}

fn start(seed: u64, sickness: Trouble, victim: usize, factor: usize) -> Trial {
    let mut cluster = SimulatedCluster::new(Some(factor));
    for role in [Role::Ingester; INGESTERS].into_iter().chain([Role::Querier]) {
        cluster.add_host(role);
    }
    cluster.hosts[victim].bucket = Some(cluster.world.bucket.other_way());
    if sickness == Trouble::DiskStalled {
        cluster.hosts[victim].sync = "always";
    }

    let mut trial = Trial::new(cluster, Some(factor), fastrand::Rng::with_seed(seed), victim, TENANTS);
    // The first layout of subsets comes meanwhile.
    trial.pause(5);
    trial
}

impl Trial {
    fn victim_process(&self) -> &Process {
        self.cluster.hosts[self.victim].process.as_ref().unwrap()
    }

    fn set_sick(&mut self, sickness: Trouble, is_sick: bool) {
        let host = self.victim;
        let machine = &self.victim_process().machine;
        let fault = match sickness {
            Trouble::DiskStalled => return machine.set_stalled(is_sick),
            Trouble::Clock => {
                return machine.clock_error_nanos.store(i64::from(is_sick) * -120_000_000_000, Ordering::Relaxed);
            }
            Trouble::Store => return self.cluster.hosts[host].bucket.as_ref().unwrap().set_refusing(is_sick),
            Trouble::OutgoingCalls => LinkFault::NoCallsFrom(host),
            Trouble::IncomingCalls => LinkFault::NoCallsTo(host),
            _ => LinkFault::Thin { host, bytes: THIN_BYTES_PER_TICK },
        };
        *self.cluster.world.network.fault.lock() = is_sick.then_some(fault);

        if is_sick && sickness == Trouble::SlowLink {
            for tenant in 0..TENANTS {
                self.send(self.reader, tenant, |client| client.push(LARGE_PUSH, Health::Faulty));
            }
        }
    }

    fn expect_detour(&mut self, sickness: Trouble) {
        if sickness != Trouble::SlowLink && self.views().any(|members| self.victim_maintains(&members)) {
            self.report("the sick member keeps its work on the store");
        }
        // A member with a working link leads even its own pushes around itself.
        if matches!(sickness, Trouble::DiskStalled | Trouble::IncomingCalls | Trouble::Store) {
            for tenant in 0..TENANTS {
                self.send(self.victim, tenant, |client| client.push(PUSH, Health::Good));
            }
        }
        self.push_for(Duration::from_secs(20), Health::Good);
        self.expect_findings(&[sickness.name()]);

        if self.factor > Some(1) && sickness != Trouble::SlowLink {
            for tenant in 0..TENANTS {
                self.send(self.reader, tenant, |client| client.query(Health::Good));
            }
        }
        self.wait_until("the answers beside a sick member", Self::is_idle);
        if self.factor > Some(1) || sickness != Trouble::IncomingCalls {
            self.wait_until("the tails beside a sick member", |trial| !trial.checker.lock().awaits_lines());
        }
    }

    /// Pushes at the healthy members, and checks at each step that none of them is named.
    fn push_for(&mut self, time: Duration, health: Health) {
        let until = self.cluster.now + time;
        while self.cluster.now < until {
            let host = self.random.usize(..=INGESTERS);
            let tenant = self.random.usize(..TENANTS);
            if host != self.victim && self.random.usize(..6) == 0 {
                self.send(host, tenant, |client| client.push(PUSH, health));
            }
            self.step();

            let victim = &self.cluster.hosts[self.victim].name;
            for finding in self.views().take(1).flat_map(|members| findings(&members)) {
                if !finding.message.contains(victim) {
                    self.report(&format!("a false alarm: {}", finding.message));
                }
            }
        }
    }

    /// Checks that every member names these troubles of the victim, and nothing else.
    fn expect_findings(&self, kinds: &[&str]) {
        let victim = Some(self.cluster.hosts[self.victim].name.clone());
        for found in self.views().map(|members| findings(&members)) {
            if !found.iter().map(|it| (&it.member, it.kind)).eq(kinds.iter().map(|kind| (&victim, *kind))) {
                return self.report(&format!("expected {kinds:?}, and got {found:?}"));
            }
        }
    }

    fn views(&self) -> impl Iterator<Item = Arc<Members>> {
        let clusters = self.cluster.processes().filter_map(|process| process.listening()?.app.cluster.as_ref());
        clusters.map(|cluster| Arc::clone(&cluster.members.borrow()))
    }

    fn victim_maintains(&self, members: &Members) -> bool {
        maintainers(members).any(|member| member.name == self.cluster.hosts[self.victim].name)
    }

    fn batches_of_victim(&self) -> Seq {
        let ingester = self.victim_process().listening().unwrap().app.distributor.ingester().unwrap();
        ingester.state(StateRequest::default()).now_or_never().unwrap().unwrap().head
    }
}
