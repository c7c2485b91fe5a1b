//! The servers, lines and readers of one row.
//!
//! Each push has one line, whose name is its `service_name`. Every reader can thus tell which lines
//! it has, and `| new` passes them all.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use parking_lot::Mutex;
use serde_json::json;
use tailwater_cluster::Role;
use tailwater_config::Config;
use tailwater_model::{LogId, Seq, Timestamp};
use tailwater_store::catalog::Day;
use tailwater_store::objects::Objects;
use tailwater_wire::log::{LogReader, StateRequest};

use super::super::TICK;
use super::super::cluster::SimulatedCluster;
use super::super::network::LinkFault;
use super::super::process::{Endpoint, Process, call};
use super::Reader;
use super::answers::{self, Poller};
use super::tails::{Activity, Habit, Tail};

pub(super) const TENANT: &str = "reading";
pub(super) const OTHER_TENANT: &str = "other";

/// Longest wait for a start, a request or the last lines.
const TIMEOUT: Duration = Duration::from_secs(70);

/// Time after the start at which lines of [`Stage::old_time`] expire.
const EXPIRY: Duration = Duration::from_secs(50);

/// Servers run, and their messages arrive, only at every so many ticks. That saves processor time.
const TICKS_PER_STEP: usize = 4;

const MAX_STORED_BYTES: usize = 20_000;

/// The store is replaced, and so is the gRPC port.
const SETTINGS: &str = "
server: {http_listen_port: 0, grpc_listen_port: 0}
storage:
  url: 's3://simulated'
  s3: {endpoint: 'http://127.0.0.1:9', allow_http: true, access_key_id: none, secret_access_key: none}
querier: {resume_secret: simulated, feed_ring_mb: 1}
ingester: {wal: {sync: os}}
cluster: {global_limits: false}
";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Setup {
    /// An ingester without replicas, and two queriers.
    Cluster,
    Single,
}

/// The way in which the compactor may remove lines.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Removal {
    None,
    BySize,
    ByAge,
    ByPendingRequest,
    ByRequest,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outage {
    Unavailable,
    Refusing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// The readers had it when they fell behind, and the mark follows it.
    Passed,
    Kept,
    Lost,
}

pub(super) struct Line {
    pub(super) name: &'static str,
    pub(super) log: LogId,
    pub(super) batch: Seq,
    pub(super) acknowledged_at: Timestamp,
    pub(super) fate: Fate,
}

pub(super) struct Stage {
    pub(super) cluster: SimulatedCluster,
    /// The host that takes pushes.
    pub(super) ingester: usize,
    /// The host of slow and resumed tails, and of marks.
    pub(super) near: usize,
    /// The host of the other readers. In a cluster, they fall behind because its link fails.
    far: usize,
    pub(super) setup: Setup,
    removal: Removal,
    /// The lines since the readers have opened.
    pub(super) lines: Vec<Line>,
    pub(super) tails: Vec<Tail>,
    pub(super) pollers: Vec<Poller>,
    /// The values that the label `cause` of a report may have.
    pub(super) causes: &'static [&'static str],
    /// The newest line at the return of the readers. Whoever has it has passed the gap.
    pub(super) last_missed: &'static str,
    /// The time from which no outage explains a warning.
    pub(super) calm_since: Timestamp,
}

impl Stage {
    pub(super) fn start(setup: Setup, removal: Removal) -> Self {
        let mut cluster = SimulatedCluster::new(None);
        // Some records have the real time. It must not be overtaken in some runs only.
        cluster.world.begin = cluster.world.begin.saturating_sub(Duration::from_hours(1));
        let roles: &[Role] = match setup {
            Setup::Cluster => &[Role::Ingester, Role::Querier, Role::Querier],
            Setup::Single => &[Role::All],
        };
        for role in roles {
            cluster.add_host(*role);
        }

        let mut stage = Self {
            cluster,
            ingester: 0,
            near: roles.len() / 2,
            far: roles.len() - 1,
            setup,
            removal,
            lines: Vec::new(),
            tails: Vec::new(),
            pollers: Vec::new(),
            causes: &[],
            last_missed: "",
            calm_since: Timestamp::MAX,
        };
        stage.start_hosts(&Vec::from_iter(0..roles.len()));
        stage
    }

    pub(super) fn with_readers_behind(setup: Setup, removal: Removal) -> Self {
        let mut stage = Self::start(setup, removal);
        stage.open_readers();
        stage.fall_behind();
        stage
    }

    pub(super) fn open_readers(&mut self) {
        self.lines.clear();
        self.tails = vec![
            Tail::new(Reader::LiveTail, Habit::Stays, self.far),
            Tail::new(Reader::SlowTail, Habit::Pauses, self.near),
            Tail::new(Reader::ResumedTail, Habit::Leaves, self.near),
            Tail::new(Reader::ResumedTail, Habit::Hops, self.near),
            Tail::new(Reader::NewTail, Habit::Leaves, self.near),
            Tail::new(Reader::RelatedTail, Habit::Leaves, self.near),
        ];
        if self.setup == Setup::Cluster {
            self.tails.extend([
                Tail::new(Reader::LiveTail, Habit::Stays, self.far).without_extensions(),
                Tail::new(Reader::SlowTail, Habit::Pauses, self.near).without_extensions(),
                Tail::new(Reader::NewTail, Habit::Stays, self.far),
            ]);
        }

        self.send(self.far, TENANT, "POST", "/loki/api/v1/rules/table", answers::rule_group());
        for reader in [Reader::MetricTail, Reader::LineAlert, Reader::MetricRule] {
            self.pollers.push(Poller::new(reader, self.far));
        }
        self.pause(2);
    }

    /// Lets all readers pass a line and fall behind. Then stores the line `before`.
    pub(super) fn fall_behind(&mut self) {
        self.store("passed");
        // Readers allow for clocks that differ by some seconds.
        self.pause(12);
        for line in &mut self.lines {
            line.fate = Fate::Passed;
        }

        let answer = self.send(self.near, TENANT, "GET", "/api/v1/mark", String::new());
        self.pollers.push(Poller::after_mark(&answer, self.near));
        for tail in &self.tails {
            tail.fall_behind();
        }
        if self.setup == Setup::Cluster {
            *self.cluster.world.network.fault.lock() = Some(LinkFault::NoCallsFrom(self.far));
            // An open connection would deliver its lines once the link is back.
            self.pause(8);
        }

        self.pause(2);
        self.store("before");
    }

    pub(super) fn come_back(&mut self) {
        *self.cluster.world.network.fault.lock() = None;
        for tail in &self.tails {
            tail.set_activity(Activity::Reading);
        }
        for poller in &mut self.pollers {
            poller.is_due = true;
        }

        if self.last_missed.is_empty() {
            self.last_missed = self.lines.last().unwrap().name;
            self.calm_since = self.now();
        }
    }

    /// Waits for a last line to reach all readers. Then each tail resumes once more.
    pub(super) fn finish(&mut self) {
        self.pause(3);
        self.push("last");
        self.run_until(Self::have_readers_all_lines);
        // One more step and turn show what stays.
        self.pause(6);

        for tail in self.tails.iter().filter(|tail| tail.has_extensions) {
            tail.set_activity(Activity::Disconnected);
        }
        self.pause(2);
        self.come_back();
        self.pause(3);
    }

    fn have_readers_all_lines(&self) -> bool {
        self.lines.iter().filter(|line| line.fate == Fate::Kept).all(|line| {
            self.tails.iter().all(|tail| tail.has_line(line.name))
                && self.pollers.iter().all(|poller| poller.has_ended() || poller.has_line(line.name))
        })
    }

    pub(super) fn disconnect_hopping_tails(&mut self) {
        for tail in self.tails.iter().filter(|tail| tail.habit == Habit::Hops) {
            tail.set_activity(Activity::Disconnected);
        }
        self.pause(2);
    }

    /// Gives the readers of a single server the time for an evaluation.
    pub(super) fn let_open_readers_read(&mut self) {
        self.pause(if self.setup == Setup::Single { 6 } else { 1 });
    }

    pub(super) fn end_trouble_in(&mut self, seconds: u64) {
        self.pause(seconds);
        self.calm_since = self.now();
    }

    /// Notes that these lines are gone.
    pub(super) fn lose(&mut self, names: &[&str], causes: &'static [&'static str]) {
        self.causes = causes;
        for line in self.lines.iter_mut().filter(|line| names.contains(&line.name)) {
            line.fate = Fate::Lost;
        }
    }

    pub(super) fn line(&self, name: &str) -> &Line {
        self.lines.iter().find(|line| line.name == name).unwrap()
    }

    pub(super) fn describe_lines(&self) -> String {
        let lines = self.lines.iter().map(|line| format!("{} is {}/{}", line.name, line.log, line.batch));
        lines.collect::<Vec<_>>().join(", ")
    }
}

/// Pushes and requests.
impl Stage {
    pub(super) fn push(&mut self, name: &'static str) {
        self.push_at(name, self.now());
    }

    pub(super) fn push_at(&mut self, name: &'static str, time: Timestamp) {
        let stream = json!({"app": "shop", "service_name": name});
        self.push_stream(TENANT, &stream, time, "an order has failed");

        let log = self.endpoint(self.ingester).app.storage.ingester.clone().unwrap();
        let id = log.log_id();
        let state = self.run_on(self.ingester, async move { log.state(StateRequest::default()).await }).unwrap();
        self.lines.push(Line { name, log: id, batch: state.head, acknowledged_at: self.now(), fate: Fate::Kept });
    }

    /// Pushes a line that no reader selects.
    pub(super) fn push_unread(&mut self, tenant: &'static str, app: &str, time: Timestamp, text: &str) {
        self.push_stream(tenant, &json!({"app": app, "time": time.nanos().to_string()}), time, text);
    }

    fn push_stream(&mut self, tenant: &'static str, stream: &serde_json::Value, time: Timestamp, text: &str) {
        let body = json!({"streams": [{"stream": stream, "values": [[time.nanos().to_string(), text]]}]});
        self.send(self.ingester, tenant, "POST", "/loki/api/v1/push", body.to_string());
    }

    /// Pushes a line that only a block has afterwards.
    pub(super) fn store(&mut self, name: &'static str) {
        self.push(name);
        self.flush_and_trim();
    }

    pub(super) fn flush_and_trim(&mut self) {
        // A log keeps its newest batch.
        self.push_unread(OTHER_TENANT, "shop", self.now(), "ends the log");
        self.request("POST", "/flush");

        let segment = self.segment_of(self.lines.last().unwrap().name);
        assert!(self.run_until(|_| !segment.exists()), "the log is not trimmed");
    }

    /// Stores so much that the limit takes all earlier blocks.
    pub(super) fn exceed_size_limit(&mut self) {
        self.let_open_readers_read();
        let text: String = std::iter::repeat_with(fastrand::alphanumeric).take(2 * MAX_STORED_BYTES).collect();
        self.push_unread(TENANT, "other", self.now(), &text);
        self.flush_and_trim();
        self.pause(8);
    }

    /// Returns a timestamp that expires during the run.
    pub(super) fn old_time(&self) -> Timestamp {
        let time = self.cluster.world.begin.saturating_sub(Duration::from_hours(48));
        Timestamp(*Day::from_nanos(time.nanos()).range().end())
    }

    pub(super) fn wait_for_expiry(&mut self) {
        assert!(self.cluster.now < EXPIRY, "the lines have expired too early");
        self.pause((EXPIRY - self.cluster.now).as_secs() + 6);
    }

    /// Sends a request of the tenant or an operator to the ingester, and returns the answer.
    pub(super) fn request(&mut self, method: &'static str, target: &str) -> String {
        self.send(self.ingester, TENANT, method, target, String::new())
    }

    fn send(&mut self, host: usize, tenant: &'static str, method: &'static str, target: &str, body: String) -> String {
        let call = call(self.endpoint(host), tenant, method, target.to_owned(), body);
        self.run_on(host, call).unwrap_or_else(|error| panic!("{method} {target}: {error}"))
    }

    fn endpoint(&self, host: usize) -> Endpoint {
        self.cluster.hosts[host].process.as_ref().unwrap().listening().unwrap().clone()
    }

    fn run_on<T: Send + 'static>(&mut self, host: usize, work: impl Future<Output = T> + Send + 'static) -> T {
        let result = Arc::new(Mutex::new(None));
        let slot = Arc::clone(&result);
        self.cluster.hosts[host].process.as_ref().unwrap().spawn(async move {
            let value = work.await;
            *slot.lock() = Some(value);
        });

        self.run_until(|_| result.lock().is_some());
        result.lock().take().expect("a request ends in time")
    }
}

/// Servers, their files, and time.
impl Stage {
    pub(super) fn kill_ingester(&mut self) {
        self.cluster.kill(self.ingester);
    }

    pub(super) fn start_ingester(&mut self) {
        self.start_hosts(&[self.ingester]);
    }

    /// Sets the ingester's clock back until its next start.
    pub(super) fn set_ingester_clock_back(&mut self, lag: Duration) {
        self.cluster.hosts[self.ingester].process.as_ref().unwrap().machine.set_clock_lag(lag);
    }

    fn start_hosts(&mut self, hosts: &[usize]) {
        for host in hosts {
            let config = self.config(*host);
            let world = &self.cluster.world;
            let bucket = self.cluster.hosts[*host].bucket.as_ref().unwrap_or(&world.bucket);
            self.cluster.hosts[*host].process = Some(Process::start(world, bucket, *host, config, self.cluster.now));
        }

        let is_ready = self.run_until(|stage| hosts.iter().all(|host| stage.cluster.is_ready(*host)));
        assert!(is_ready, "a server does not start");
        // The stand-in for gossip takes two rounds.
        self.pause(2);
    }

    fn config(&self, number: usize) -> Config {
        let host = &self.cluster.hosts[number];
        let mut text = format!("{SETTINGS}target: {}\ndata_dir: '{}'\n", host.role, host.data_folder.display());
        if self.setup == Setup::Cluster {
            text += &format!("memberlist: {{node_name: {}, join_members: [127.0.0.1]}}\n", host.name);
        }
        if self.removal == Removal::ByAge {
            let period = self.cluster.world.begin.saturating_add(EXPIRY).since(self.old_time());
            text += &format!("limits_config: {{retention_period: {}s}}\n", period.as_secs());
        }
        if self.removal != Removal::None {
            let is_enabled = self.removal != Removal::BySize;
            text += &format!("compactor: {{compaction_interval: 2s, retention_enabled: {is_enabled}}}\n");
        }

        let mut config = Config::parse(&text, "table").unwrap().config;
        match self.removal {
            Removal::BySize => config.storage.max_bytes = MAX_STORED_BYTES as u64,
            Removal::ByRequest => config.compactor.delete_request_cancel_period = Duration::from_secs(5),
            Removal::None | Removal::ByAge | Removal::ByPendingRequest => {}
        }
        if number != self.far {
            config.ruler.refusal = Some("another member runs the rules".to_owned());
        }

        // With a segment per batch, a flush trims the log without megabytes of further lines.
        config.ingester.log_memory_mb = 0;
        config.ingester.wal.segment_mb = 0;
        config.ingester.wal.keep_mb = 0;
        config
    }

    pub(super) fn wal_folder(&self) -> PathBuf {
        self.cluster.hosts[self.ingester].data_folder.join("wal")
    }

    pub(super) fn segment_of(&self, name: &str) -> PathBuf {
        self.wal_folder().join(format!("{:020}.wal", self.line(name).batch.get()))
    }

    pub(super) fn set_outage(&self, outage: Option<Outage>) {
        self.cluster.world.bucket.set_unavailable(outage == Some(Outage::Unavailable));
        self.cluster.world.bucket.set_refusing(outage == Some(Outage::Refusing));
    }

    pub(super) fn stored_paths(&self) -> Vec<String> {
        self.edit_store(async |store| store.list("").map_ok(|object| object.path).try_collect().await.unwrap())
    }

    /// Works on the store behind the back of the servers.
    pub(super) fn edit_store<T>(&self, edit: impl AsyncFnOnce(Objects) -> T) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        runtime.block_on(async { edit(self.cluster.world.bucket.connect().unwrap()).await })
    }

    pub(super) fn now(&self) -> Timestamp {
        self.cluster.world.begin.saturating_add(self.cluster.now)
    }

    pub(super) fn pause(&mut self, seconds: u64) {
        let until = self.cluster.now + Duration::from_secs(seconds);
        while self.cluster.now < until {
            self.step();
        }
    }

    /// Returns false after [`TIMEOUT`].
    fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) -> bool {
        let deadline = self.cluster.now + TIMEOUT;
        while !is_done(self) && self.cluster.now < deadline {
            self.step();
        }
        is_done(self)
    }

    /// Connects the clients that want to read, and lets time pass.
    fn step(&mut self) {
        for tail in &mut self.tails {
            if let Some(process) = &self.cluster.hosts[tail.host].process {
                tail.connect(process);
            }
        }
        for poller in &mut self.pollers {
            if let Some(process) = &self.cluster.hosts[poller.host].process {
                poller.connect(process);
            }
        }

        for _ in 1..TICKS_PER_STEP {
            self.cluster.now += TICK;
            self.cluster.world.gossip.lock().step(self.cluster.now, &BTreeSet::new());
        }
        self.cluster.step();
    }
}
