//! The simulated cluster, its pushers and its tail, and the records of both.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_cluster::rpc::{self, Connect, Io, Peers, RpcMetrics, ServeMetrics};
use tailwater_cluster::{Directory, DirectoryConfig, DirectoryMetrics, Member, MemberState, Members, Role};
use tailwater_ingester::{Config as IngesterConfig, Ingester};
use tailwater_logql::LogQuery;
use tailwater_model::{Clock, Limits, LogId, TenantId, TenantIds, TenantLimits, Timestamp};
use tailwater_querier::{
    Config, EndReason, Ledger, OnSlow, Querier, ResumeMode, SessionEvent, StaticLogSet, TailRequest,
};
use tailwater_store::wal::{self, SyncPolicy};
use tailwater_visibility::Views;
use tailwater_wire::compress::BodyLimits;
use tailwater_wire::frame::{TailEncoding, decode_tail};
use tailwater_wire::log::{LogError, LogFuture, LogReader};
use tailwater_wire::peer::{ForwardedPush, PeerService, PushResponse, ReplicaSink, ReplicationStart};
use tailwater_wire::push::{PushEntry, decode_snappy, encode_request};
use tokio::sync::watch;
use turmoil::net::{TcpListener, TcpStream};

pub(crate) const INGESTERS: [&str; 3] = ["ingester-0", "ingester-1", "ingester-2"];
pub(crate) const QUERIER: &str = "querier";

const PORT: u16 = 9095;
const CLUSTER: &str = "simulated";
const TENANT: &str = "t";

/// Start of the simulation in nanoseconds.
const BEGIN: i64 = 1_700_000_000_000_000_000;

/// The simulated time with an offset.
struct SimClock {
    began: tokio::time::Instant,
    from: i64,
}

impl SimClock {
    /// The clock of a host that starts now.
    fn started(skew: i64) -> Arc<dyn Clock> {
        let since = turmoil::sim_elapsed().unwrap_or_default();
        Arc::new(Self { began: tokio::time::Instant::now(), from: BEGIN + skew + since.as_nanos() as i64 })
    }
}

impl Clock for SimClock {
    fn now(&self) -> Timestamp {
        Timestamp(self.from + self.began.elapsed().as_nanos() as i64)
    }
}

/// Pushed and delivered lines. They survive crashes of the hosts.
#[derive(Default)]
struct SimulationRecord {
    /// The acknowledged numbers of each ingester.
    acknowledged: [Vec<u64>; 3],
    /// The next number of each ingester. Numbers that were pushed but not acknowledged before a
    /// crash may be delivered or not.
    next: [u64; 3],
    delivered: BTreeMap<usize, Vec<u64>>,
    ledger: Ledger,
    ended: Option<EndReason>,
    unexpected: Vec<String>,
}

pub(crate) struct Simulation<'a> {
    pub(crate) sim: turmoil::Sim<'a>,
    members: Arc<watch::Sender<Arc<Members>>>,
    record: Arc<Mutex<SimulationRecord>>,
    pushing: Arc<AtomicBool>,
    up: HashMap<&'static str, bool>,
    _folder: tempfile::TempDir,
}

impl Simulation<'_> {
    pub(crate) fn new(seed: u64, skews: [i64; 3]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut sim = turmoil::Builder::new()
            .rng_seed(seed)
            .simulation_duration(Duration::from_secs(600))
            .tick_duration(Duration::from_millis(2))
            .min_message_latency(Duration::from_micros(200))
            .max_message_latency(Duration::from_millis(5))
            .tcp_capacity(1 << 16)
            .build();
        let members: Arc<watch::Sender<Arc<Members>>> = Arc::new(watch::Sender::new(Arc::default()));
        let record: Arc<Mutex<SimulationRecord>> = Arc::default();
        let pushing = Arc::new(AtomicBool::new(true));
        for (number, name) in INGESTERS.into_iter().enumerate() {
            let members = Arc::clone(&members);
            let record = Arc::clone(&record);
            let pushing = Arc::clone(&pushing);
            let dir = folder.path().join(name);
            sim.host(name, move || {
                let host_config = SimulatedHost { number, name, skew: skews[number], dir: dir.clone() };
                run_ingester(host_config, Arc::clone(&members), Arc::clone(&record), Arc::clone(&pushing))
            });
        }
        let members_of_querier = members.subscribe();
        let books_of_querier = Arc::clone(&record);
        sim.host(QUERIER, move || run_querier(members_of_querier.clone(), Arc::clone(&books_of_querier)));
        let up = INGESTERS.into_iter().map(|name| (name, true)).collect();
        Self { sim, members, record, pushing, up, _folder: folder }
    }

    /// Advances the simulation.
    pub(crate) fn run(&mut self, time: Duration) {
        let until = self.sim.elapsed() + time;
        while self.sim.elapsed() < until {
            self.sim.step().unwrap();
        }
        assert_eq!(self.record.lock().ended, None, "the tail has ended");
    }

    /// Changes a member in the view of all hosts.
    pub(crate) fn gossip(&self, name: &str, change: impl Fn(&mut Member)) {
        gossip(&self.members, name, change);
    }

    pub(crate) fn crash(&mut self, name: &'static str) {
        if self.up.insert(name, false) == Some(true) {
            self.sim.crash(name);
        }
    }

    pub(crate) fn bounce(&mut self, name: &'static str) {
        if self.up.insert(name, true) == Some(false) {
            self.sim.bounce(name);
        }
    }

    /// Repairs the network, the hosts and the membership.
    pub(crate) fn heal(&mut self) {
        for name in INGESTERS {
            self.bounce(name);
            self.sim.repair(QUERIER, name);
            self.sim.repair_oneway(name, QUERIER);
            self.sim.repair_oneway(QUERIER, name);
            self.gossip(name, |member| member.alive = true);
        }
    }

    pub(crate) fn stop_pushing(&self) {
        self.pushing.store(false, Ordering::Relaxed);
    }

    /// Compares acknowledged with delivered lines.
    pub(crate) fn check(&self) {
        let record = self.record.lock();
        let mut delivered_lines = 0;
        for (number, acknowledged) in record.acknowledged.iter().enumerate() {
            let delivered = record.delivered.get(&number).map_or(&[][..], Vec::as_slice);
            delivered_lines += delivered.len() as u64;
            assert!(delivered.is_sorted_by(|a, b| a < b), "ingester {number}: twice or out of order: {delivered:?}");
            let missing: Vec<_> = acknowledged.iter().filter(|n| delivered.binary_search(n).is_err()).collect();
            assert!(
                missing.is_empty(),
                "ingester {number}: of {} acknowledged missing {missing:?}",
                acknowledged.len()
            );
            assert!(acknowledged.len() > 50, "ingester {number} took only {}", acknowledged.len());
            assert!(delivered.last().is_none_or(|last| *last < record.next[number]), "nobody pushed that");
        }
        assert!(record.unexpected.is_empty(), "{:?}", record.unexpected);
        let Ledger { matched, delivered, dropped, trimmed } = record.ledger;
        assert_eq!((matched, dropped, trimmed), (delivered, 0, 0));
        assert_eq!(delivered, delivered_lines);
    }
}

fn gossip(members: &watch::Sender<Arc<Members>>, name: &str, change: impl Fn(&mut Member)) {
    members.send_modify(|members| {
        let mut all = Members::clone(members);
        for member in all.members.iter_mut().filter(|member| member.name == name) {
            change(member);
        }
        *members = Arc::new(all);
    });
}

/// Configuration of an ingester's host.
struct SimulatedHost {
    number: usize,
    name: &'static str,
    skew: i64,
    dir: std::path::PathBuf,
}

fn limits() -> Arc<dyn TenantLimits> {
    // Clocks are wrong on purpose, so limits that depend on the time must not refuse pushes.
    Arc::new(Arc::new(Limits {
        reject_old_samples: false,
        creation_grace_period: Duration::from_secs(86_400),
        max_query_lookback: Duration::ZERO,
        ..Limits::default()
    }))
}

async fn run_ingester(
    host_config: SimulatedHost,
    members: Arc<watch::Sender<Arc<Members>>>,
    record: Arc<Mutex<SimulationRecord>>,
    pushing: Arc<AtomicBool>,
) -> turmoil::Result {
    let wal = wal::Config {
        dir: host_config.dir.clone(),
        sync: SyncPolicy::Os,
        segment_bytes: 1 << 20,
        keep_bytes: 64 << 20,
        max_bytes: 0,
    };
    let config = IngesterConfig { log_memory_bytes: 1 << 20, wal: Some(wal), ..IngesterConfig::default() };
    let clock = SimClock::started(host_config.skew);
    let ingester = loop {
        // The process before the crash may still hold the lock of the folder.
        match Ingester::open(config.clone(), limits(), Arc::clone(&clock)) {
            Ok(ingester) => break ingester,
            Err(_locked) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    };
    ingester.recover()?;
    let listener = TcpListener::bind(("0.0.0.0", PORT)).await?;
    let (accepted, incoming) = tokio::sync::mpsc::channel(16);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if accepted.send(Ok(Box::new(stream) as Io)).await.is_err() {
                return;
            }
        }
    });
    let incoming = futures_util::stream::unfold(incoming, |mut incoming| async move {
        let next: io::Result<Io> = incoming.recv().await?;
        Some((next, incoming))
    });
    let host: Arc<dyn PeerService> = Arc::new(LocalPeer(Some(Arc::clone(&ingester))));
    tokio::spawn(rpc::serve(
        incoming,
        host,
        CLUSTER.into(),
        rpc::Routes::default(),
        ServeMetrics::default(),
        std::future::pending(),
    ));
    join(&members, &host_config, ingester.log_id());
    push(&ingester, host_config.number, &record, &pushing, &clock).await;
    std::future::pending().await
}

/// Simplified gossip: adds a member.
fn join(members: &watch::Sender<Arc<Members>>, host_config: &SimulatedHost, log: LogId) {
    let grpc = SocketAddr::new(turmoil::lookup(host_config.name), PORT);
    let me = Member {
        name: host_config.name.to_owned(),
        generation: 1,
        role: Role::Ingester,
        state: MemberState::Active,
        zone: None,
        version: String::new(),
        protocol: 1,
        max_block_version: 2,
        http: String::new(),
        grpc,
        gossip: grpc,
        logs: vec![log],
        flushed: None,
        store: None,
        lacks_store: false,
        health: None,
        tokens: None,
        replicas: None,
        floor: None,
        has_ruler: false,
        alive: true,
    };
    members.send_modify(|members| {
        let mut all = Members::clone(members);
        all.members.retain(|member| member.name != me.name);
        all.members.push(me.clone());
        all.members.sort_by(|a, b| a.name.cmp(&b.name));
        *members = Arc::new(all);
    });
}

async fn push(
    ingester: &Arc<Ingester>,
    number: usize,
    record: &Mutex<SimulationRecord>,
    pushing: &AtomicBool,
    clock: &Arc<dyn Clock>,
) {
    let tenant = TenantId::parse(TENANT).unwrap();
    while pushing.load(Ordering::Relaxed) {
        let count = 1 + clock.now().nanos().unsigned_abs() % 3;
        let numbers: Vec<u64> = {
            let mut record = record.lock();
            let first = record.next[number];
            record.next[number] += count;
            (first..first + count).collect()
        };
        let lines: Vec<String> = numbers.iter().map(|n| format!("{number} {n}")).collect();
        // With equal timestamps the order is that of acceptance.
        let timestamp = clock.now();
        let entries = lines.iter().map(|line| PushEntry { timestamp, line: line.as_bytes(), metadata: &[] });
        let labels = format!("{{app=\"sim\", from=\"{number}\"}}");
        let body = encode_request([(labels.as_str(), entries)]).unwrap();
        let push = decode_snappy(&body, &BodyLimits::default()).unwrap();
        match ingester.push(&tenant, push, Some(&body)).await {
            Ok(_) => record.lock().acknowledged[number].extend(numbers),
            Err(error) => record.lock().unexpected.push(format!("refused: {error}")),
        }
        tokio::time::sleep(Duration::from_millis(23)).await;
    }
}

async fn run_querier(members: watch::Receiver<Arc<Members>>, record: Arc<Mutex<SimulationRecord>>) -> turmoil::Result {
    let clock = SimClock::started(0);
    let peers = Peers::new(Arc::new(SimulatedNetwork), CLUSTER.into(), RpcMetrics::default());
    let host: Arc<dyn PeerService> = Arc::new(LocalPeer(None));
    let config = DirectoryConfig { me: QUERIER.to_owned(), require_complete: false, clock: Arc::clone(&clock) };
    let directory = Directory::new(members, config, host, peers, None, DirectoryMetrics::default());
    // Lines before the start of the tail are history, which is read only from the logs that are
    // reachable at that time.
    directory.logs().wait_for(|nodes| nodes.len() == INGESTERS.len()).await?;
    let querier =
        Querier::new(Config::default(), StaticLogSet::watching(directory.logs(), None), limits(), Arc::clone(&clock));
    let expr = tailwater_logql::parse_log(r#"{app="sim"}"#).unwrap();
    let request = TailRequest {
        views: Views::unrestricted(TenantIds::parse(TENANT).unwrap()),
        owner: None,
        query: Arc::new(LogQuery::compile(&expr).unwrap()),
        expr,
        limit: 100_000,
        start: Timestamp(BEGIN - 3_600_000_000_000),
        delay_for: Duration::ZERO,
        encoding: TailEncoding::V1 { categorize: false, flags: Vec::new() },
        on_slow: OnSlow::Wait,
        resume: ResumeMode::Disabled,
        notices: true,
        is_internal: false,
    };
    let mut session = loop {
        match querier.tail(request.clone()).await {
            Ok(session) => break session,
            // The ingester is not reachable yet.
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    };
    loop {
        let event = session.next().await;
        let mut record = record.lock();
        record.ledger = session.ledger();
        match event {
            SessionEvent::Frame(frame) => {
                let frame = decode_tail(&frame).unwrap();
                record.unexpected.extend(frame.dropped.iter().map(|dropped| format!("{dropped:?}")));
                for entry in frame.streams.iter().flat_map(|stream| &stream.entries) {
                    let (from, number) = entry.line.split_once(' ').unwrap();
                    record.delivered.entry(from.parse().unwrap()).or_default().push(number.parse().unwrap());
                }
            }
            SessionEvent::End(reason) => {
                record.ended = Some(reason);
                return Ok(());
            }
        }
    }
}

/// The simulated network.
struct SimulatedNetwork;

impl Connect for SimulatedNetwork {
    fn connect(&self, to: SocketAddr) -> Pin<Box<dyn Future<Output = io::Result<Io>> + Send>> {
        Box::pin(async move { Ok(Box::new(TcpStream::connect(to).await?) as Io) })
    }
}

/// The services of a member with or without a log.
struct LocalPeer(Option<Arc<Ingester>>);

fn not_here<T: Send + 'static>(log: LogId) -> LogFuture<T> {
    Box::pin(async move { Err(LogError::Unavailable { log, reason: "it is not simulated".to_owned() }) })
}

impl PeerService for LocalPeer {
    fn log(&self, log: LogId) -> Option<Arc<dyn LogReader>> {
        let own = self.0.as_ref().filter(|own| own.log_id() == log)?;
        Some(Arc::clone(own) as Arc<dyn LogReader>)
    }

    fn logs(&self) -> Vec<LogId> {
        self.0.iter().map(|own| own.log_id()).collect()
    }

    fn push(&self, _: ForwardedPush) -> LogFuture<PushResponse> {
        not_here(LogId::from_u128(0))
    }

    fn replicate(&self, begin: ReplicationStart) -> LogFuture<Arc<dyn ReplicaSink>> {
        not_here(begin.log)
    }
}
