//! The hosts of a simulated cluster, and the passing of time.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tailwater_cluster::Role;
use tailwater_config::Config;
use tailwater_model::Timestamp;
use tailwater_store::objects::SimulatedBucket;

use super::TICK;
use super::process::{Process, World, copy_folder, create_log};

pub(super) const ZONES: usize = 3;

/// The objects for which all members compete. Only their requests take time.
const SHARED_OBJECTS: &[&str] = &[".roster", ".block-version", ".subsets"];

const HOUR_NANOS: i64 = 3_600_000_000_000;

/// The settings that all members have. The store is replaced, and so is the gRPC port.
const SETTINGS: &str = "
server: {http_listen_port: 0, grpc_listen_port: 0}
storage:
  url: 's3://simulated'
  s3: {endpoint: 'http://127.0.0.1:9', allow_http: true, access_key_id: none, secret_access_key: none}
querier: {resume_secret: simulated}
cluster: {global_limits: true, subset_rate_mb: 0.007}
";

/// A change of the settings. It may set values that a file must not have.
pub(super) type Adjustment = Box<dyn Fn(&mut Config)>;

pub(super) struct SimulatedCluster {
    pub(super) now: Duration,
    pub(super) hosts: Vec<Host>,
    pub(super) world: World,
    /// They apply to all later starts.
    pub(super) adjustments: Vec<Adjustment>,
    /// The replication factor. `None` runs servers outside a cluster.
    factor: Option<usize>,
    /// Operations on the store by processes that have ended.
    past_operations: BTreeMap<String, u64>,
    folder: tempfile::TempDir,
}

pub(super) struct Host {
    pub(super) name: String,
    pub(super) role: Role,
    pub(super) data_folder: PathBuf,
    /// The store of its next start, in place of that of all.
    pub(super) bucket: Option<Arc<SimulatedBucket>>,
    /// Value of `ingester.wal.sync`.
    pub(super) sync: &'static str,
    /// Time by which its clock is ahead, also after a restart.
    pub(super) clock_lead: Duration,
    pub(super) process: Option<Process>,
}

pub(super) fn empty_bucket() -> Arc<SimulatedBucket> {
    SimulatedBucket::with_slow_paths(SHARED_OBJECTS)
}

impl SimulatedCluster {
    pub(super) fn new(factor: Option<usize>) -> Self {
        // A run within one hour never crosses the end of a day, which would add manifests.
        let begin = Timestamp(Timestamp::now().nanos() / HOUR_NANOS * HOUR_NANOS);
        let bucket = empty_bucket();
        Self {
            now: Duration::ZERO,
            hosts: Vec::new(),
            factor,
            world: World {
                begin,
                network: Default::default(),
                gossip: Default::default(),
                bucket,
                positions: Arc::default(),
            },
            adjustments: Vec::new(),
            past_operations: BTreeMap::new(),
            folder: tempfile::tempdir().unwrap(),
        }
    }

    /// Makes logs keep only their last batch after a flush, as if each push filled a segment and
    /// the memory. Pushes of that size would take too long.
    pub(super) fn shorten_logs(&mut self) {
        self.adjustments.push(Box::new(|config| {
            config.ingester.log_memory_mb = 0;
            config.ingester.wal.segment_mb = 0;
            config.ingester.wal.keep_mb = 0;
        }));
    }

    /// Starts a new member, and returns its host. Its zone is that number modulo [`ZONES`].
    pub(super) fn add(&mut self, role: Role, random: &mut fastrand::Rng) -> usize {
        let host = self.add_host(role);
        if role.ingests() {
            create_log(&self.hosts[host].data_folder, random.u128(..));
        }
        self.start(host);
        host
    }

    /// Adds a host without a data folder or a process.
    pub(super) fn add_host(&mut self, role: Role) -> usize {
        let host = self.hosts.len();
        let name = format!("{role}-{host:03}");
        let data_folder = self.folder.path().join(&name);
        self.hosts.push(Host {
            name,
            role,
            data_folder,
            bucket: None,
            sync: "os",
            clock_lead: Duration::ZERO,
            process: None,
        });
        host
    }

    pub(super) fn start(&mut self, host: usize) {
        let Host { name, role, data_folder, bucket, sync, clock_lead, process } = &mut self.hosts[host];
        let mut text = format!("{SETTINGS}target: {role}\ndata_dir: '{}'\n", data_folder.display());
        text += &format!("ingester: {{orphan_after: 5s, wal: {{sync: {sync}}}}}\n");
        if let Some(factor) = self.factor {
            text += &format!(
                "common: {{replication_factor: {factor}, instance_availability_zone: z{}}}\n\
                 memberlist: {{node_name: {name}, join_members: [127.0.0.1]}}",
                host % ZONES,
            );
        }
        let bucket = bucket.as_ref().unwrap_or(&self.world.bucket);
        let mut config = Config::parse(&text, "simulation").unwrap().config;
        for adjust in &self.adjustments {
            adjust(&mut config);
        }
        process.insert(Process::start(&self.world, bucket, host, config, self.now)).machine.set_clock_lead(*clock_lead);
    }

    pub(super) fn set_clock_lead(&mut self, host: usize, lead: Duration) {
        self.hosts[host].clock_lead = lead;
        if let Some(process) = &self.hosts[host].process {
            process.machine.set_clock_lead(lead);
        }
    }

    /// Returns the time by which a host is ahead of the senders. They share a lead of all hosts.
    pub(super) fn lead_over_senders(&self, host: usize) -> Duration {
        let shared = self.hosts.iter().map(|host| host.clock_lead).min().unwrap();
        self.hosts[host].clock_lead.saturating_sub(shared)
    }

    pub(super) fn kill(&mut self, host: usize) {
        self.end(host);
        self.world.gossip.lock().on_kill(host);
    }

    /// Runs every process for one tick, then delivers what they have sent.
    pub(super) fn step(&mut self) {
        self.now += TICK;
        for number in 0..self.hosts.len() {
            let Host { name, process: Some(process), .. } = &self.hosts[number] else { continue };
            tracing::error_span!("member", %name, at = ?self.now).in_scope(|| process.run_until(self.now));

            if process.has_exited() {
                self.end(number);
                self.world.gossip.lock().on_exit(number);
            }
        }

        self.world.network.deliver();
        self.world.gossip.lock().step(self.now, &self.world.network.isolated());
    }

    pub(super) fn run_for(&mut self, seconds: u64) {
        let until = self.now + Duration::from_secs(seconds);
        while self.now < until {
            self.step();
        }
    }

    pub(super) fn processes(&self) -> impl Iterator<Item = &Process> {
        self.hosts.iter().filter_map(|host| host.process.as_ref())
    }

    pub(super) fn is_ready(&self, host: usize) -> bool {
        self.hosts[host].process.as_ref().is_some_and(|process| process.ready().is_some())
    }

    /// Returns the operations of all processes on the store so far.
    pub(super) fn store_operations(&self) -> BTreeMap<String, u64> {
        let mut counts = self.past_operations.clone();
        for process in self.processes() {
            process.count_store_operations(&mut counts);
        }
        counts
    }

    fn end(&mut self, host: usize) {
        let data_folder = &mut self.hosts[host].data_folder;
        if data_folder.exists() {
            let copy = data_folder.with_extension(self.now.as_millis().to_string());
            copy_folder(data_folder, &copy);
            // The server takes the copy for the original, as with a snapshot of its volume.
            drop(std::fs::rename(data_folder.join("wal/anchor"), copy.join("wal/anchor")));
            *data_folder = copy;
        }

        let process = self.hosts[host].process.take().unwrap();
        process.count_store_operations(&mut self.past_operations);
    }
}
