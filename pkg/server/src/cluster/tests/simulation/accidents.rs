//! Accidents of operators. A seed chooses one, a replication factor or a single server, and the
//! crashes, flushes and outages of the store around it.
//!
//! Each acknowledged line must be returned once, or a report must cover it. If some copy of every
//! line has survived, the last queries must have them all, and no warning.
//!
//! The first round of seeds, which is the short run, has only tails and queries. Later rounds add
//! marks, a metric tail and an alert, and every second one has short logs.

use std::path::PathBuf;
use std::sync::Arc;

use tailwater_cluster::Role;
use tailwater_model::TenantId;
use tailwater_store::catalog::{Day, names};
use tailwater_store::objects::SimulatedBucket;

use super::checker::{Health, tenant_name};
use super::cluster::{SimulatedCluster, empty_bucket};
use super::process::copy_folder;
use super::trial::Trial;

const TENANTS: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Accident {
    /// A start while the store is away, which must raise no alarm.
    StartInOutage,
    OldFolder,
    LostFolder,
    EmptyStore,
    OlderStore,
    LostManifest,
    OlderManifest,
    Clone,
    OtherStore,
    ReusedName,
}

pub(super) const ACCIDENTS: [Accident; 10] = [
    Accident::StartInOutage,
    Accident::OldFolder,
    Accident::LostFolder,
    Accident::EmptyStore,
    Accident::OlderStore,
    Accident::LostManifest,
    Accident::OlderManifest,
    Accident::Clone,
    Accident::OtherStore,
    Accident::ReusedName,
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Kill,
    Shutdown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Logs {
    /// They keep all lines of a run.
    Long,
    /// They keep no flushed line, so the store has the only copy.
    Short,
}

/// Runs one seed, and prints its result. Returns false if a promise was broken.
pub(super) fn run(seed: u64) -> bool {
    fastrand::seed(seed);
    let mut random = fastrand::Rng::with_seed(seed);
    let accident = ACCIDENTS[seed as usize % ACCIDENTS.len()];
    let needs_cluster = matches!(accident, Accident::Clone | Accident::OtherStore | Accident::ReusedName);
    let factor = Some(random.usize(usize::from(needs_cluster)..=3)).filter(|factor| *factor > 0);

    let round = seed as usize / ACCIDENTS.len();
    // Readers of blocks cannot tell that a manifest is lost until the audit has found it
    // (docs/reference/running.md, "Undetected failures").
    let awaits_audit = matches!(accident, Accident::LostManifest | Accident::OlderManifest);
    let logs = if round.is_multiple_of(2) || awaits_audit { Logs::Long } else { Logs::Short };

    let mut trial = Trial::start(factor, logs, random);
    if round > 0 {
        trial.add_marks_and_metric_tail();
        // The rule would be lost with its store.
        if accident != Accident::EmptyStore {
            trial.add_alert();
        }
    }
    trial.run_load(1);
    if trial.random.bool() {
        trial.end(trial.victim, End::Kill);
        trial.start_hosts(&[trial.victim]);
    }
    let health = trial.suffer(accident, logs);
    trial.finish(health);
    trial.conclude(&format!("TAILWATER_TEST_SEED={seed}: {accident:?}, {logs:?} logs"))
}

impl Trial {
    fn start(factor: Option<usize>, logs: Logs, mut random: fastrand::Rng) -> Self {
        let mut cluster = SimulatedCluster::new(factor);
        cluster.world.gossip.lock().is_mixed = true;
        if logs == Logs::Short {
            cluster.shorten_logs();
        }
        cluster.add_host(Role::All);
        let mut victim = 0;
        if factor.is_some() {
            for role in [Role::Ingester, Role::Ingester, Role::Querier] {
                cluster.add_host(role);
            }
            victim = random.usize(..3);
        }

        Self::new(cluster, factor, random, victim, TENANTS)
    }

    /// Returns [`Health::Good`] if the accident can have lost no line.
    fn suffer(&mut self, accident: Accident, logs: Logs) -> Health {
        match accident {
            Accident::StartInOutage => self.start_in_outage(),
            Accident::OldFolder => return self.put_back_folder(),
            Accident::LostFolder => return self.replace_folder(self.new_folder()),
            Accident::EmptyStore => return self.replace_store(empty_bucket(), logs),
            Accident::OlderStore => return self.replace_store(self.cluster.world.bucket.snapshot(), logs),
            Accident::LostManifest => return self.replace_manifest(&empty_bucket()),
            Accident::OlderManifest => {
                self.flush_all();
                return self.replace_manifest(&self.cluster.world.bucket.snapshot());
            }
            Accident::Clone => self.start_clone(),
            Accident::OtherStore => self.mistype_store(),
            Accident::ReusedName => self.reuse_name(),
        }
        Health::Good
    }

    fn start_in_outage(&mut self) {
        self.cluster.world.bucket.set_refusing(true);
        for _ in 0..self.random.usize(1..=2) {
            self.end_somehow(self.victim);
            self.start_hosts(&[self.victim]);
            self.run_load(1);
        }
        self.cluster.world.bucket.set_refusing(false);
    }

    fn put_back_folder(&mut self) -> Health {
        self.end_somehow(self.victim);
        let copy = self.copy_victim();
        self.start_hosts(&[self.victim]);
        self.replace_folder(copy)
    }

    fn replace_folder(&mut self, folder: PathBuf) -> Health {
        self.run_load(2);
        let end = self.end_somehow(self.victim);
        self.cluster.hosts[self.victim].data_folder = folder;
        self.start_with_or_without_store(&[self.victim]);

        // Members flush at their shutdown, and single servers do not.
        let has_copy = self.factor.is_some_and(|factor| factor > 1 || end == End::Shutdown);
        if has_copy { Health::Good } else { Health::Faulty }
    }

    fn replace_store(&mut self, bucket: Arc<SimulatedBucket>, logs: Logs) -> Health {
        self.run_load(1);
        self.flush_all();
        self.run_load(1);
        let hosts = self.end_all();
        self.cluster.world.bucket = bucket;
        self.start_hosts(&hosts);
        self.run_load(3);

        // Long logs have all lines, but a member cannot know that of the others.
        if self.factor.is_some() {
            if logs == Logs::Short {
                // A query that is under way would expect the lost lines or a warning.
                self.wait_until("the queries", Self::is_idle);
                self.checker.lock().allow_removal_of_present_lines();
            }
            self.send(self.reader, 0, |client| client.operate("DELETE", "/losses"));
        }
        if logs == Logs::Long { Health::Good } else { Health::Faulty }
    }

    fn replace_manifest(&mut self, source: &Arc<SimulatedBucket>) -> Health {
        self.run_load(1);
        self.flush_all();
        let hosts = self.end_all();

        let day = Day::from_nanos(self.cluster.world.begin.nanos());
        let path = names::manifest_path(&TenantId::parse(&tenant_name(0)).unwrap(), day);
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
            let store = self.cluster.world.bucket.connect().unwrap();
            match source.connect().unwrap().get(&path).await.unwrap() {
                Some((content, _)) => store.put(&path, vec![content]).await.unwrap(),
                None => store.delete(&path).await.unwrap(),
            }
        });

        // Queries warn from the first round of the compactor on.
        self.checker.lock().on_damaged_manifest(0);
        self.start_hosts(&hosts);
        self.pause(15);
        Health::Faulty
    }

    fn start_clone(&mut self) {
        let clone = self.cluster.add_host(Role::Ingester);
        let mut hosts = vec![clone];
        if self.random.bool() {
            self.end_somehow(self.victim);
            hosts.push(self.victim);
        }
        self.cluster.hosts[clone].data_folder = self.copy_victim();

        self.random.shuffle(&mut hosts);
        for host in hosts {
            self.start_with_or_without_store(&[host]);
        }
    }

    fn mistype_store(&mut self) {
        let mut host = self.victim;
        if self.random.bool() {
            host = self.cluster.add_host(Role::Ingester);
        } else {
            self.end_somehow(host);
        }
        self.cluster.hosts[host].bucket = Some(empty_bucket());
        self.cluster.start(host);
        self.run_load(8);
        if self.cluster.is_ready(host) {
            self.report("a member with another store is ready");
        }

        self.end_somehow(host);
        self.cluster.hosts[host].bucket = None;
        self.start_hosts(&[host]);
    }

    fn reuse_name(&mut self) {
        let namesake = self.cluster.add_host(Role::Ingester);
        self.cluster.hosts[namesake].name = self.cluster.hosts[self.victim].name.clone();
        if self.random.bool() {
            self.cluster.hosts[namesake].data_folder = self.copy_victim();
        }
        self.cluster.start(namesake);
        self.run_load(8);
        if self.cluster.is_ready(self.victim) {
            self.report("a member that has lost its name is ready");
        }

        let mut hosts = [namesake, self.victim];
        self.random.shuffle(&mut hosts);
        self.end(hosts[0], End::Shutdown);
        self.wait_until("the last member with the name", |trial| trial.cluster.is_ready(hosts[1]));
    }

    fn new_folder(&self) -> PathBuf {
        self.cluster.hosts[self.victim].data_folder.with_file_name("other")
    }

    fn copy_victim(&self) -> PathBuf {
        let copy = self.new_folder();
        copy_folder(&self.cluster.hosts[self.victim].data_folder, &copy);
        copy
    }

    fn start_with_or_without_store(&mut self, hosts: &[usize]) {
        self.cluster.world.bucket.set_refusing(self.random.bool());
        self.start_hosts(hosts);
        self.run_load(1);
        self.cluster.world.bucket.set_refusing(false);
    }

    fn end(&mut self, host: usize, end: End) {
        if end == End::Kill {
            return self.cluster.kill(host);
        }
        self.cluster.hosts[host].process.as_ref().unwrap().stop();
        self.wait_until("a shutdown", |trial| trial.cluster.hosts[host].process.is_none());
    }

    fn end_somehow(&mut self, host: usize) -> End {
        let end = if self.random.bool() { End::Kill } else { End::Shutdown };
        self.end(host, end);
        end
    }

    fn end_all(&mut self) -> Vec<usize> {
        let hosts: Vec<_> = (0..self.cluster.hosts.len()).rev().collect();
        for host in &hosts {
            self.end_somehow(*host);
        }
        // No process is left that remembers the others.
        self.cluster.world.gossip.lock().clear();
        hosts
    }
}
