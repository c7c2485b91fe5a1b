//! A scripted server, and runs of the agent whose lines a test supplies.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use hyper::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use tailwater_client::HttpResponse;
use tailwater_client::push::{Body, Destination, PushError};
use tailwater_model::{Labels, Timestamp};
use tailwater_source::broker::Receipt;
use tailwater_source::{Checkpoints, Chunk, Event, Progress, Sink, scrape};
use tailwater_wire::compress::BodyLimits;
use tailwater_wire::push::decode_snappy;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::pipeline::Pipeline;
use crate::{
    Agent, AgentOptions, BatchEncoder, Delivery, DiskBuffer, DrainPolicy, Enricher, Fanout, JobOptions, OnDemand,
    Processing, Route, Server,
};

pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
const BATCH_WAIT: Duration = Duration::from_millis(100);
const INPUT: &str = "input";

#[derive(Default)]
struct Script {
    /// The statuses of the next pushes. Later ones are stored.
    statuses: VecDeque<u16>,
    is_down: bool,
    is_hanging: bool,
    latency: Duration,
    /// The number of lines of each push.
    pushes: Vec<u64>,
    stored: Vec<String>,
}

/// A server that answers as a test says. Its clones share their state.
#[derive(Clone, Default)]
pub(crate) struct ScriptedServer(Arc<Mutex<Script>>);

impl ScriptedServer {
    fn new(script: Script) -> Self {
        Self(Arc::new(Mutex::new(script)))
    }

    pub(crate) fn answering(statuses: &[u16]) -> Self {
        Self::new(Script { statuses: statuses.iter().copied().collect(), ..Script::default() })
    }

    /// A server that answers 503 until [`Self::recover`].
    pub(crate) fn down() -> Self {
        Self::new(Script { is_down: true, ..Script::default() })
    }

    /// A server that holds its answers back until [`Self::recover`].
    pub(crate) fn hanging() -> Self {
        Self::new(Script { is_hanging: true, ..Script::default() })
    }

    pub(crate) fn with_latency(self, latency: Duration) -> Self {
        self.0.lock().latency = latency;
        self
    }

    pub(crate) fn recover(&self) {
        let mut script = self.0.lock();
        script.is_down = false;
        script.is_hanging = false;
    }

    pub(crate) fn pushes(&self) -> Vec<u64> {
        self.0.lock().pushes.clone()
    }

    pub(crate) fn stored(&self) -> Vec<String> {
        self.0.lock().stored.clone()
    }

    async fn answer(&self, body: &Body) -> u16 {
        self.0.lock().pushes.push(body.lines);
        let latency = self.0.lock().latency;
        sleep(latency).await;
        while self.0.lock().is_hanging {
            sleep(BATCH_WAIT).await;
        }

        let mut script = self.0.lock();
        if script.is_down {
            return 503;
        }
        if let Some(status) = script.statuses.pop_front() {
            return status;
        }

        let push = decode_snappy(&body.bytes, &BodyLimits::default()).unwrap();
        for entry in &push.entries {
            script.stored.push(String::from_utf8_lossy(push.line(entry)).into_owned());
        }
        204
    }
}

impl Destination for ScriptedServer {
    async fn push(&mut self, body: &Body) -> Result<(), PushError> {
        let status = StatusCode::from_u16(self.answer(body).await).unwrap();
        PushError::check(&HttpResponse { status, headers: HeaderMap::new(), body: "scripted".into() })
    }
}

/// The folder of a disk buffer.
pub(crate) struct Disk {
    folder: tempfile::TempDir,
    max_bytes: u64,
}

impl Disk {
    pub(crate) fn large() -> Self {
        Self { folder: tempfile::tempdir().unwrap(), max_bytes: u64::MAX }
    }

    pub(crate) fn for_one_batch() -> Self {
        Self { max_bytes: 1, ..Self::large() }
    }

    pub(crate) fn open(&self) -> DiskBuffer {
        DiskBuffer::open(self.folder.path().to_owned(), self.max_bytes).unwrap()
    }

    pub(crate) fn add_damaged_batch(&self, lines: u64) {
        std::fs::write(self.folder.path().join(format!("{:020}-{lines}.batch", 0)), "damaged").unwrap();
    }

    pub(crate) fn batches(&self) -> usize {
        std::fs::read_dir(self.folder.path()).unwrap().count()
    }
}

/// The settings of a run with one server.
pub(crate) struct Setup {
    pub(crate) disk: Option<DiskBuffer>,
    pub(crate) follows: bool,
    pub(crate) on_demand: Option<Arc<OnDemand>>,
}

impl Default for Setup {
    fn default() -> Self {
        Self { disk: None, follows: true, on_demand: None }
    }
}

/// A running agent.
pub(crate) struct TestRun {
    pub(crate) sink: Arc<Sink>,
    end: Arc<Notify>,
    abort: Arc<Notify>,
    task: JoinHandle<Delivery>,
}

fn new_sink() -> Arc<Sink> {
    fastrand::seed(1);
    Sink::new(Checkpoints::default(), 1 << 20, false)
}

impl TestRun {
    /// Delivers as `agent` and `stream` do.
    pub(crate) fn one_server(server: &ScriptedServer, setup: Setup) -> Self {
        let fanout = Arc::new(Fanout::with_one_server(new_sink(), setup.disk));
        let options = AgentOptions {
            encoder: BatchEncoder::new(vec![Processing { enricher: Enricher::none(), stages: None }]),
            on_demand: setup.on_demand,
            batch_wait: BATCH_WAIT,
            drain_timeout: DRAIN_TIMEOUT,
            follows: setup.follows,
        };

        let agent = Agent::with_one_server(Arc::clone(&fanout), options, Server::new("server", server.clone()));
        Self::start(agent, fanout)
    }

    /// Delivers as Promtail mode does.
    pub(crate) fn several_servers(servers: Vec<(&ScriptedServer, Option<DiskBuffer>)>) -> Self {
        let (servers, disks): (Vec<_>, Vec<_>) = servers.into_iter().unzip();
        let fanout = Arc::new(Fanout::new(new_sink(), disks, || ()));
        let drain = DrainPolicy::UntilStalled { before_stop: None, after_stop: DRAIN_TIMEOUT };
        let mut agent = Agent::new(Arc::clone(&fanout), drain);

        let route = Route { labels: Labels::from_pairs(Vec::new()), batch_bytes: 1 << 20 };
        agent.spawn_job(JobOptions {
            name: "job".to_owned(),
            sink: Arc::clone(fanout.sink()),
            pipeline: Pipeline::new(Vec::new()),
            routes: vec![route; servers.len()],
            batch_wait: BATCH_WAIT,
        });
        for (index, server) in servers.into_iter().enumerate() {
            agent.spawn_server(index, Server::new("server", server.clone()));
        }

        Self::start(agent, fanout)
    }

    fn start(agent: Agent, fanout: Arc<Fanout>) -> Self {
        let sink = Arc::clone(fanout.sink());
        let end = Arc::new(Notify::new());
        let abort = Arc::new(Notify::new());

        let running = agent.run(Arc::clone(&end).notified_owned(), Arc::clone(&abort).notified_owned(), || ());
        let task = tokio::spawn(async move {
            running.await.unwrap();
            fanout.delivery()
        });
        Self { sink, end, abort, task }
    }

    /// Adds lines that can be read again, with the position after them.
    pub(crate) fn read(&self, lines: &[&str], position: i64) {
        self.send(lines, Some(Progress::numbered(INPUT, position)));
    }

    /// Adds lines of a broker.
    pub(crate) fn consume(&self, lines: &[&str]) -> Receipt {
        let receipt = Receipt::for_test();
        self.send(lines, Some(receipt.clone().into()));
        receipt
    }

    /// Adds lines that cannot be read again.
    pub(crate) fn receive(&self, lines: &[&str]) {
        self.send(lines, None);
    }

    fn send(&self, lines: &[&str], progress: Option<Progress>) {
        let stream = scrape::stream(INPUT, Some(Labels::from_pairs(vec![("app".into(), "test".into())])));
        let mut chunk = Chunk::default();
        for line in lines {
            chunk.push(&stream, Timestamp(1), line.as_bytes());
        }
        chunk.progress = progress;
        self.sink.send(chunk);
    }

    pub(crate) fn position(&self) -> Option<i64> {
        self.sink.checkpoints.number_of(INPUT)
    }

    /// The texts of the notices since the last call.
    pub(crate) fn notices(&self) -> Vec<String> {
        let mut texts = Vec::new();
        for event in self.sink.to_terminal.take(usize::MAX) {
            if let Event::Notice(_, notice) = event {
                texts.push(notice.text);
            }
        }
        texts
    }

    pub(crate) fn abort(&self) {
        self.abort.notify_one();
    }

    /// Ends the sources, and waits for the end of the run.
    pub(crate) async fn end(self) -> Delivery {
        self.sink.stop();
        self.end.notify_one();
        self.task.await.unwrap()
    }
}
