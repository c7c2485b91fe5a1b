//! Pushers that send to all nodes of a cluster, retry elsewhere after a failure, and record every
//! push in a ledger.
//!
//! Outcomes of a push and their records:
//! * 204: acknowledged.
//! * Connection failed: nothing was sent. The pusher tries another node, and only that one counts.
//! * Refused with 429 or 5xx: the lines may have been stored all the same, for example with too few
//!   replicas. The pusher sends them again, so they may be stored as often as they were sent.
//! * No response: in doubt. The pusher does not send again, so the lines are stored once or not at
//!   all.
//!
//! Any other status fails the test. Each part belongs to one pusher, which sends one push at a
//! time.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

use crate::cluster::{NodeDirectory, NodeInfo, Role};
use crate::ledger::PushReceipt;
use crate::lines::TestRng;
use crate::load::{SharedLedger, StatusCounts};
use crate::{Batch, Client};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeout of a response. After it the push is in doubt.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

/// Wait after a refusal.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// Time for retries after the pushers were stopped.
const FINAL_RETRY_TIMEOUT: Duration = Duration::from_secs(10);

/// Options of the pushers.
#[derive(Clone, Debug)]
pub struct ClusterLoadOptions {
    /// Tenants; pushers take them in turn.
    pub tenants: Vec<String>,
    /// Names of the nodes to push to; empty for all.
    pub nodes: Vec<String>,
    /// Number of concurrent pushers.
    pub pushers: usize,
    /// Maximum lines per part in a push.
    pub lines: u64,
    /// Pause between two pushes of a pusher.
    pub pause: Duration,
    /// Prefix of the names of parts.
    pub prefix: String,
    /// The ingester that receives a push also stores it. Must be false if ingesters leave during
    /// the test.
    pub routes: bool,
}

impl Default for ClusterLoadOptions {
    fn default() -> Self {
        Self {
            tenants: vec!["a".to_owned(), "b".to_owned()],
            nodes: Vec::new(),
            pushers: 4,
            lines: 20,
            // Checks read all lines so far, so the cost of a test grows quickly with its load.
            pause: Duration::from_millis(crate::seeds::short_or_long(80, 20)),
            prefix: String::new(),
            routes: true,
        }
    }
}

/// Results of all pushes.
#[derive(Clone, Debug, Default)]
pub struct LoadReport {
    /// Number of responses by status; 0 stands for no response.
    pub statuses: StatusCounts,
    /// Number of failed connections.
    pub unreachable: usize,
    /// Longest duration of a push with all its retries.
    pub longest: Duration,
    /// Texts of the first refusals.
    pub refusals: Vec<String>,
}

impl LoadReport {
    fn add(&mut self, other: Self) {
        for (status, count) in other.statuses {
            *self.statuses.entry(status).or_default() += count;
        }
        self.unreachable += other.unreachable;
        self.longest = self.longest.max(other.longest);
        self.refusals.extend(other.refusals);
        self.refusals.truncate(5);
    }
}

/// Running pushers.
pub struct ClusterLoad {
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<LoadReport>>,
}

impl ClusterLoad {
    /// Starts pushers. The seed determines their lines and nodes.
    #[must_use]
    pub fn start(directory: &NodeDirectory, ledger: &SharedLedger, shape: &ClusterLoadOptions, seed: u64) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let pusher = |number: usize| {
            let pusher = Pusher {
                tenant: shape.tenants[number % shape.tenants.len()].clone(),
                name: format!("{}p{number}", shape.prefix),
                directory: directory.clone(),
                ledger: ledger.clone(),
                shape: shape.clone(),
                numbers: TestRng::new(seed ^ (number as u64) << 32),
                stop: stop.clone(),
                outcome: LoadReport::default(),
                ready: Vec::new(),
            };
            tokio::spawn(pusher.run())
        };
        let tasks = (0..shape.pushers).map(pusher).collect();
        Self { stop, tasks }
    }

    /// Waits for the pushes in flight and stops.
    ///
    /// # Panics
    /// If a pusher panicked.
    pub async fn stop(self) -> LoadReport {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = LoadReport::default();
        for task in self.tasks {
            all.add(task.await.expect("a pusher does not panic"));
        }
        all
    }
}

enum PushAttempt {
    Unreachable,
    Unanswered,
    Answered(u16, String),
}

struct Pusher {
    tenant: String,
    name: String,
    directory: NodeDirectory,
    ledger: SharedLedger,
    shape: ClusterLoadOptions,
    numbers: TestRng,
    stop: Arc<AtomicBool>,
    outcome: LoadReport,
    /// Addresses at which a node was ready.
    ready: Vec<SocketAddr>,
}

impl Pusher {
    async fn run(mut self) -> LoadReport {
        while !self.stop.load(Ordering::Relaxed) {
            let (batch, receipt) = {
                // The time is read under the lock, so lines that a copy lacks are later than it.
                let mut ledger = self.ledger.lock();
                let now = crate::now_ns();
                let names = [format!("{}s{}", self.name, self.numbers.below(3)), format!("{}s3", self.name)];
                let parts: Vec<_> = names.iter().map(|name| (name.as_str(), now)).collect();
                let parts = if self.numbers.below(3) == 0 { &parts[..] } else { &parts[..1] };
                let count = 1 + self.numbers.below(self.shape.lines) as usize;
                ledger.push(&self.tenant, parts, count, &mut self.numbers)
            };
            let begun = Instant::now();
            self.push(&batch, &receipt).await;
            self.outcome.longest = self.outcome.longest.max(begun.elapsed());
            tokio::time::sleep(self.shape.pause).await;
        }
        self.outcome
    }

    async fn push(&mut self, batch: &Batch, receipt: &PushReceipt) {
        let mut sent = false;
        let mut until = None;
        loop {
            if self.stop.load(Ordering::Relaxed)
                && *until.get_or_insert(Instant::now() + FINAL_RETRY_TIMEOUT) < Instant::now()
            {
                break;
            }
            let nodes = self.directory.find(&self.shape.nodes);
            if nodes.is_empty() {
                tokio::time::sleep(RETRY_BACKOFF).await;
                continue;
            }
            let node = &nodes[self.numbers.below(nodes.len() as u64) as usize];
            match self.attempt(node, batch, receipt, sent).await {
                PushAttempt::Unreachable => {
                    self.outcome.unreachable += 1;
                    self.ready.retain(|addr| *addr != node.addr);
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
                PushAttempt::Unanswered => {
                    *self.outcome.statuses.entry(0).or_default() += 1;
                    return;
                }
                PushAttempt::Answered(status, text) => {
                    *self.outcome.statuses.entry(status).or_default() += 1;
                    if status == 204 {
                        self.ledger.lock().acknowledge(receipt);
                        return;
                    }
                    assert!(status == 429 || status >= 500, "{}: {status} {text}", node.name);
                    if self.outcome.refusals.len() < 5 {
                        self.outcome.refusals.push(format!("{}: {status} {}", node.name, text.trim_end()));
                    }
                    sent = true;
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
            }
        }
        if !sent {
            self.ledger.lock().record_unsent(receipt);
        }
    }

    /// Returns false while a node is starting, and therefore forwards pushes to another one.
    async fn is_ready(&mut self, addr: SocketAddr) -> bool {
        if !self.ready.contains(&addr) {
            let client = Client::new(addr);
            let reply =
                tokio::time::timeout(CONNECT_TIMEOUT, client.try_send("GET", "/ready", &[], Bytes::new())).await;
            self.ready.extend(matches!(reply, Ok(Ok(reply)) if reply.status == 200).then_some(addr));
        }
        self.ready.contains(&addr)
    }

    /// Sends the push once. The ledger has it before anything is sent.
    async fn attempt(&mut self, node: &NodeInfo, batch: &Batch, receipt: &PushReceipt, again: bool) -> PushAttempt {
        let Ok(Ok(stream)) = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(node.addr)).await else {
            return PushAttempt::Unreachable;
        };
        if again {
            self.ledger.lock().record_resend(receipt);
        } else {
            let stores = self.shape.routes && node.role != Role::Querier && self.is_ready(node.addr).await;
            self.ledger.lock().record_route(receipt, stores.then_some(node.number));
        }
        let (kind, body) = if self.numbers.below(8) == 0 {
            ("application/json", batch.json().to_string().into_bytes())
        } else {
            ("application/x-protobuf", batch.snappy())
        };
        let client = Client::new(node.addr).header("X-Scope-OrgID", &self.tenant);
        let headers = [("Content-Type", kind)];
        let pushed = client.try_send_over(stream, "POST", "/loki/api/v1/push", &headers, body.into());
        match tokio::time::timeout(RESPONSE_TIMEOUT, pushed).await {
            Ok(Ok(reply)) => PushAttempt::Answered(reply.status, reply.text()),
            Ok(Err(_)) | Err(_) => PushAttempt::Unanswered,
        }
    }
}
