//! Accidents of operators. A seed chooses one, a replication factor or a single server, and the
//! crashes, flushes and outages of the store around it.
//!
//! Each acknowledged line must be returned once, or the answer must warn. If some copy of every
//! line has survived, the last queries must have them all, and no warning.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_cluster::Role;
use tailwater_model::TenantId;
use tailwater_store::catalog::{Day, names};
use tailwater_store::objects::SimulatedBucket;
use tokio::task::JoinHandle;

use super::checker::{Checker, Health, tenant_name};
use super::clients::{Client, PushSize};
use super::cluster::{SimulatedCluster, empty_bucket};
use super::process::copy_folder;

const TENANTS: usize = 2;

const PUSH: PushSize = PushSize { streams: 3, padding_bytes: 10 };

/// Longest wait for a start, a stop or the last lines.
const TIMEOUT: Duration = Duration::from_secs(90);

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

struct Trial {
    cluster: SimulatedCluster,
    /// `None` for a single server.
    factor: Option<usize>,
    random: fastrand::Rng,
    checker: Arc<Mutex<Checker>>,
    /// The host that the accident hits.
    victim: usize,
    /// The host of all tails and queries.
    reader: usize,
    tails: Vec<Option<JoinHandle<()>>>,
    requests: Vec<JoinHandle<()>>,
}

/// Runs one seed, and prints its result. Returns false if a promise was broken.
pub(super) fn run(seed: u64) -> bool {
    fastrand::seed(seed);
    let mut random = fastrand::Rng::with_seed(seed);
    let accident = ACCIDENTS[seed as usize % ACCIDENTS.len()];
    let needs_cluster = matches!(accident, Accident::Clone | Accident::OtherStore | Accident::ReusedName);
    let factor = Some(random.usize(usize::from(needs_cluster)..=3)).filter(|factor| *factor > 0);

    let mut trial = Trial::start(factor, random);
    trial.run_load(1);
    if trial.random.bool() {
        trial.end(trial.victim, End::Kill);
        trial.start_hosts(&[trial.victim]);
    }
    let health = trial.suffer(accident);
    trial.finish(health);

    let Checker { counts, violations, .. } = &*trial.checker.lock();
    println!("TAILWATER_TEST_SEED={seed}: {accident:?}, factor {factor:?}, {counts:?}");
    for violation in violations.iter().take(3) {
        println!("  {violation}");
    }
    violations.is_empty() && counts.acknowledged_lines > counts.pushed_lines / 3
}

impl Trial {
    fn start(factor: Option<usize>, mut random: fastrand::Rng) -> Self {
        let mut cluster = SimulatedCluster::new(factor);
        cluster.world.gossip.lock().is_mixed = true;
        let mut hosts = vec![cluster.add_host(Role::All)];
        let mut victim = 0;
        if factor.is_some() {
            hosts.extend([Role::Ingester, Role::Ingester, Role::Querier].map(|role| cluster.add_host(role)));
            victim = random.usize(..3);
        }

        let mut trial = Self {
            cluster,
            factor,
            random,
            checker: Arc::new(Mutex::new(Checker::new(TENANTS, TENANTS))),
            victim,
            reader: hosts.len() - 1,
            tails: (0..TENANTS).map(|_| None).collect(),
            requests: Vec::new(),
        };
        trial.start_hosts(&hosts);
        trial
    }

    /// Returns [`Health::Good`] if the accident can have lost no line.
    fn suffer(&mut self, accident: Accident) -> Health {
        match accident {
            Accident::StartInOutage => self.start_in_outage(),
            Accident::OldFolder => return self.put_back_folder(),
            Accident::LostFolder => return self.replace_folder(self.new_folder()),
            Accident::EmptyStore => self.replace_store(empty_bucket()),
            Accident::OlderStore => self.replace_store(self.cluster.world.bucket.snapshot()),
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

    fn replace_store(&mut self, bucket: Arc<SimulatedBucket>) {
        self.run_load(1);
        self.flush_all();
        self.run_load(1);
        let hosts = self.end_all();
        self.cluster.world.bucket = bucket;
        self.start_hosts(&hosts);
        self.run_load(3);

        // The logs have all lines, but a member cannot know that of the others.
        if self.factor.is_some() {
            self.send(self.reader, 0, |client| client.operate("DELETE", "/losses"));
        }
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

    fn finish(&mut self, health: Health) {
        self.run_load(3);
        // Replicas flush the logs whose owners are gone.
        self.pause(15);
        self.flush_all();
        for tenant in 0..TENANTS {
            self.send(self.reader, tenant, |client| client.query(health));
        }
        self.wait_until("the last queries", Self::is_idle);

        // A tail waits for a log that is away, until an operator gives that up.
        let reader = self.cluster.hosts[self.reader].process.as_ref().unwrap();
        if let Some(cluster) = &reader.listening().unwrap().app.cluster {
            let roster = cluster.roster.clone().unwrap();
            let name = self.cluster.hosts[self.victim].name.clone();
            reader.spawn(async move { drop(roster.forget(&name).await) });
        }
        self.wait_until("the lines of the tails", |trial| !trial.checker.lock().awaits_lines());
        self.checker.lock().finish();
        if health == Health::Good && self.checker.lock().counts.incomplete_tails > 0 {
            self.report("a tail lacks lines that were not lost");
        }
    }

    fn new_folder(&self) -> PathBuf {
        self.cluster.hosts[self.victim].data_folder.with_file_name("other")
    }

    fn copy_victim(&self) -> PathBuf {
        let copy = self.new_folder();
        copy_folder(&self.cluster.hosts[self.victim].data_folder, &copy);
        copy
    }

    fn start_hosts(&mut self, hosts: &[usize]) {
        for host in hosts {
            self.cluster.start(*host);
        }
        self.wait_until("a start", |trial| hosts.iter().all(|host| trial.cluster.is_ready(*host)));
        // Real gossip tells all members of a new one at once, and its stand-in takes two rounds.
        self.pause(2);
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

    fn flush_all(&mut self) {
        for host in 0..self.cluster.hosts.len() {
            self.send(host, 0, |client| client.operate("POST", "/flush"));
        }
        self.wait_until("the flushes", Self::is_idle);
    }

    /// Pushes and flushes at any process, also one that is not ready, and queries.
    fn run_load(&mut self, seconds: u64) {
        let until = self.cluster.now + Duration::from_secs(seconds);
        while self.cluster.now < until {
            let host = self.random.usize(..self.cluster.hosts.len());
            let tenant = self.random.usize(..TENANTS);
            match self.random.usize(..40) {
                0 => self.send(host, tenant, |client| client.operate("POST", "/flush")),
                1..5 => self.send(self.reader, tenant, |client| client.query(Health::Faulty)),
                5..16 => self.send(host, tenant, |client| client.push(PUSH, Health::Faulty)),
                _ => {}
            }
            self.step();
        }
    }

    fn pause(&mut self, seconds: u64) {
        let until = self.cluster.now + Duration::from_secs(seconds);
        self.wait_until("a time", |trial| trial.cluster.now >= until);
    }

    fn wait_until(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) {
        let deadline = self.cluster.now + TIMEOUT;
        while !is_done(self) {
            if self.cluster.now >= deadline {
                return self.report(&format!("waited for {what} in vain"));
            }
            self.step();
        }
    }

    /// Resumes the tails that have ended, and lets time pass.
    fn step(&mut self) {
        for tenant in 0..TENANTS {
            if self.cluster.is_ready(self.reader) && self.tails[tenant].as_ref().is_none_or(JoinHandle::is_finished) {
                self.tails[tenant] = self.spawn(self.reader, tenant, Client::tail);
            }
        }
        self.cluster.step();
    }

    fn is_idle(&self) -> bool {
        self.requests.iter().all(JoinHandle::is_finished)
    }

    fn send<F>(&mut self, host: usize, tenant: usize, request: impl FnOnce(Client) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.requests.extend(self.spawn(host, tenant, request));
    }

    fn spawn<F>(&self, host: usize, tenant: usize, request: impl FnOnce(Client) -> F) -> Option<JoinHandle<()>>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let process = self.cluster.hosts[host].process.as_ref()?;
        let server = process.listening()?.clone();
        let client = Client { server, tenant, begin: self.cluster.world.begin, checker: Arc::clone(&self.checker) };
        Some(process.spawn(request(client)))
    }

    fn report(&self, violation: &str) {
        self.checker.lock().violations.push(violation.to_owned());
    }
}
