//! Readers that fall behind a short log. A seed chooses their absence, the removal of lines
//! meanwhile, an outage of the store at their return, and a replication factor or a single server.
//!
//! Every reader must get the lines that the blocks still have, and hear of the others. The tail of
//! a tenant that has lost nothing must get no report.

use std::time::Duration;

use tailwater_cluster::Role;
use tailwater_config::{Config, Target};
use tailwater_model::Timestamp;
use tailwater_store::catalog::Day;

use super::checker::{Attention, Health, WATCHED_TENANT};
use super::clients::{Client, OLD_LINE_AGE, PushSize};
use super::cluster::SimulatedCluster;
use super::network::LinkFault;
use super::positions::segments_in;
use super::trial::Trial;

const TENANTS: usize = 2;

const PUSH: PushSize = PushSize { streams: 3, padding_bytes: 400 };

/// About half of what is pushed during an absence.
const MAX_STORED_BYTES: u64 = 12_000;

/// The time of the simulation at which old lines expire. All of them are pushed before.
const EXPIRY: Duration = Duration::from_secs(24);

/// Time after which the members have given up the connections of a cut link. Earlier lines would
/// wait in these.
const DISCONNECT_SECONDS: u64 = 8;

/// An outage that outlasts the minute for which a reader retries a log.
const LONG_OUTAGE_SECONDS: u64 = 90;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Absence {
    /// The clients read nothing, and their frames are evicted.
    Stalled,
    /// The member of all readers is killed, and the alert continues from its saved state.
    ReaderKilled,
    Disconnected,
    /// The member of all readers cannot reach the logs, so open tails fall behind.
    LinkCut,
}

pub(super) const ABSENCES: [Absence; 4] =
    [Absence::Stalled, Absence::ReaderKilled, Absence::Disconnected, Absence::LinkCut];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Removal {
    None,
    /// Old lines of one tenant expire.
    Retention,
    SizeLimit,
}

/// Their number shares no divisor with that of the absences, so twelve seeds have all pairs.
const REMOVALS: [Removal; 3] = [Removal::None, Removal::Retention, Removal::SizeLimit];

/// The outage of the store at the return of the readers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outage {
    None,
    Short,
    Long,
}

/// Runs one seed, and prints its result. Returns false if a promise was broken.
pub(super) fn run(seed: u64) -> bool {
    fastrand::seed(seed);
    let mut random = fastrand::Rng::with_seed(seed);
    let absence = ABSENCES[seed as usize % ABSENCES.len()];
    let removal = REMOVALS[seed as usize % REMOVALS.len()];
    let round = seed as usize / (ABSENCES.len() * REMOVALS.len());
    let outage = [Outage::None, Outage::Short, Outage::Long][round % 3];
    let needs_cluster = matches!(absence, Absence::ReaderKilled | Absence::LinkCut);
    let factor = Some(random.usize(usize::from(needs_cluster)..=3)).filter(|factor| *factor > 0);

    let mut trial = start(absence, removal, factor, random);
    trial.push_at_ingesters(1, Removal::None);
    trial.wait_until("the first lines", |trial| !trial.checker.lock().awaits_lines());
    trial.set_absent(absence, true);
    trial.leave_behind(removal);
    trial.come_back(absence, outage);

    trial.finish(if removal == Removal::None { Health::Good } else { Health::Faulty });
    trial.expect_reports_of(removal);
    trial.conclude(&format!("TAILWATER_TEST_SEED={seed}: {absence:?}, removal {removal:?}, outage {outage:?}"))
}

fn start(absence: Absence, removal: Removal, factor: Option<usize>, random: fastrand::Rng) -> Trial {
    let mut cluster = SimulatedCluster::new(factor);
    let begin = cluster.world.begin;
    cluster.shorten_logs();
    cluster.adjustments.push(Box::new(move |config| configure(config, absence, removal, begin)));
    if let Some(factor) = factor {
        for _ in 0..factor.max(2) {
            cluster.add_host(Role::Ingester);
        }
    }
    cluster.add_host(if factor.is_some() { Role::Querier } else { Role::All });

    let mut trial = Trial::new(cluster, factor, random, 0, TENANTS);
    if removal == Removal::SizeLimit {
        trial.checker.lock().allow_removal_of_all_lines();
    }
    trial.add_marks_and_metric_tail();
    trial.add_alert();
    trial
}

fn configure(config: &mut Config, absence: Absence, removal: Removal, begin: Timestamp) {
    if absence == Absence::Stalled {
        config.querier.feed_ring_mb = 0;
    }
    // Otherwise an ingester would take over the alert, which would then not fall behind.
    if config.target == Target::Ingester {
        config.ruler.refusal = Some("only the reader runs rules".to_owned());
    }

    config.compactor.compaction_interval = Duration::from_secs(2);
    match removal {
        Removal::None => {}
        Removal::Retention => {
            let old_day = Day::from_nanos(begin.saturating_sub(OLD_LINE_AGE).nanos());
            config.compactor.retention_enabled = true;
            config.limits.retention_period = begin.saturating_add(EXPIRY).since(Timestamp(*old_day.range().end()));
        }
        Removal::SizeLimit => config.storage.max_bytes = MAX_STORED_BYTES,
    }
}

impl Trial {
    fn set_absent(&mut self, absence: Absence, is_absent: bool) {
        match (absence, is_absent) {
            (Absence::Stalled, true) => self.checker.lock().attention = Attention::Stalled,
            (Absence::Disconnected, true) => self.checker.lock().attention = Attention::Away,
            (Absence::Stalled | Absence::Disconnected, false) => self.checker.lock().attention = Attention::Reading,
            (Absence::ReaderKilled, true) => self.cluster.kill(self.reader),
            (Absence::ReaderKilled, false) => self.start_hosts(&[self.reader]),
            (Absence::LinkCut, true) => {
                *self.cluster.world.network.fault.lock() = Some(LinkFault::NoCallsFrom(self.reader));
                self.pause(DISCONNECT_SECONDS);
            }
            (Absence::LinkCut, false) => *self.cluster.world.network.fault.lock() = None,
        }
    }

    /// Pushes lines, and waits until they have left the logs, and some of them the blocks.
    fn leave_behind(&mut self, removal: Removal) {
        for _ in 0..3 {
            self.push_at_ingesters(1, removal);
            self.flush_all();
        }
        self.wait_until("unread lines that only blocks have", Self::has_trimmed_unread_lines);

        if removal == Removal::Retention {
            self.wait_until("the expiry", |trial| trial.cluster.now > EXPIRY);
        }
        if removal != Removal::None {
            // The size limit needs a round to measure blocks, and another to cut them.
            self.pause(5);
        }
    }

    fn push_at_ingesters(&mut self, seconds: u64, removal: Removal) {
        let until = self.cluster.now + Duration::from_secs(seconds);
        while self.cluster.now < until {
            let host = self.random.usize(..self.reader.max(1));
            match self.random.usize(..16) {
                0..2 if removal == Removal::Retention => self.send(host, WATCHED_TENANT, Client::push_old_lines),
                kind @ 2..6 => self.send(host, kind % TENANTS, |client| client.push(PUSH, Health::Faulty)),
                _ => {}
            }
            self.step();
        }
        self.wait_until("the pushes", Self::is_idle);
    }

    /// Returns true if each tail lacks a line that no disk has any more. Memory has even less.
    fn has_trimmed_unread_lines(&self) -> bool {
        let segments: Vec<_> = self.cluster.hosts.iter().flat_map(|host| segments_in(&host.data_folder)).collect();
        (0..TENANTS).all(|tenant| {
            let unread = self.checker.lock().missing_in_tail(tenant);
            let mut positions = unread.into_iter().flat_map(|number| self.cluster.world.positions.of(tenant, number));
            positions.any(|line| segments.iter().all(|first| first.log != line.log || first.batch > line.batch))
        })
    }

    fn come_back(&mut self, absence: Absence, outage: Outage) {
        self.cluster.world.bucket.set_refusing(outage != Outage::None);
        self.set_absent(absence, false);
        match outage {
            Outage::None => {}
            Outage::Short => self.run_load(3),
            Outage::Long => self.expect_new_lines_in_outage(),
        }
        self.cluster.world.bucket.set_refusing(false);
    }

    fn expect_new_lines_in_outage(&mut self) {
        let first_new: Vec<_> = (0..TENANTS).map(|tenant| self.checker.lock().pushed(tenant)).collect();
        self.push_at_ingesters(1, Removal::None);
        self.pause(60);
        for (tenant, first) in first_new.into_iter().enumerate() {
            let last_missing = self.checker.lock().missing_in_tail(tenant).pop_last();
            if last_missing >= Some(first) {
                self.report(&format!("the tail of tenant {tenant} gets no new lines while the store is away"));
            }
        }
        self.pause(LONG_OUTAGE_SECONDS - 60);
    }

    fn expect_reports_of(&self, removal: Removal) {
        let mut checker = self.checker.lock();
        for tenant in 0..TENANTS {
            if removal == Removal::None || (removal == Removal::Retention && tenant != WATCHED_TENANT) {
                checker.expect_no_alarm(tenant);
            }
            // The manual lets marks warn of any tenant's removals.
            if removal == Removal::None && checker.is_mark_warned(tenant) {
                checker.violations.push(format!("the pages after the mark of tenant {tenant} have a false alarm"));
            }
        }

        // A tail that has all lines cannot have read them from blocks.
        if removal != Removal::None && (0..TENANTS).all(|tenant| checker.missing_in_tail(tenant).is_empty()) {
            checker.violations.push("no line was removed before the tails had read it".to_owned());
        }
    }
}
