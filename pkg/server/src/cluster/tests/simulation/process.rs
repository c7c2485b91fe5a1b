//! A whole server on a runtime of its own, whose clock moves only when the simulation says so.
//! Dropping it is a kill: all its tasks end where they are.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use parking_lot::Mutex;
use tailwater_cluster::Member;
use tailwater_config::Config;
use tailwater_model::{Clock, Timestamp};
use tailwater_store::objects::SimulatedBucket;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use super::gossip::Gossip;
use super::machine::{Machine, MachineDisk};
use super::network::{Network, address};
use super::positions::Positions;
use crate::Server;
use crate::app::App;
use crate::cluster::{JoinFn, JoinOptions, join};
use crate::routes::Routes;
use crate::server::Environment;

/// Real time for which a thread for blocking work stays. Hundreds of runtimes must not keep theirs.
const THREAD_KEEP_ALIVE: Duration = Duration::from_millis(500);

const TURNS_PER_STALLED_TICK: usize = 20;

/// All that the processes share.
pub(super) struct World {
    /// The wall clock at the start of the simulation.
    pub(super) begin: Timestamp,
    pub(super) network: Arc<Network>,
    pub(super) gossip: Arc<Mutex<Gossip>>,
    pub(super) bucket: Arc<SimulatedBucket>,
    pub(super) positions: Arc<Positions>,
}

pub(super) struct Process {
    runtime: Runtime,
    /// The start, by the clock of the runtime and by that of the simulation.
    origin: Instant,
    started_at: Duration,
    endpoint: Arc<OnceLock<Endpoint>>,
    stop: Arc<Notify>,
    task: JoinHandle<()>,
    pub(super) machine: Arc<Machine>,
}

/// The parts of a server that clients use.
#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) app: Arc<App>,
    pub(super) routes: Routes,
}

struct ProcessClock {
    runtime: Handle,
    origin: Instant,
    started_at: Timestamp,
    machine: Arc<Machine>,
}

impl Clock for ProcessClock {
    fn now(&self) -> Timestamp {
        // Threads outside the runtime would get the real time.
        let _context = self.runtime.enter();
        let right = self.started_at.saturating_add(self.origin.elapsed());
        Timestamp(right.nanos() + self.machine.clock_error_nanos.load(Ordering::Relaxed))
    }
}

impl Process {
    pub(super) fn start(
        world: &World,
        bucket: &Arc<SimulatedBucket>,
        host: usize,
        config: Config,
        now: Duration,
    ) -> Self {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .thread_keep_alive(THREAD_KEEP_ALIVE)
            .build()
            .unwrap();
        let context = runtime.enter();
        let origin = Instant::now();

        let machine = Arc::new(Machine::new(&world.positions));
        let clock = ProcessClock {
            machine: Arc::clone(&machine),
            runtime: runtime.handle().clone(),
            origin,
            started_at: world.begin.saturating_add(now),
        };
        let environment = Environment {
            clock: Arc::new(clock),
            objects: Some(bucket.connect().unwrap()),
            disk: Arc::new(MachineDisk(Arc::clone(&machine))),
            join: simulated_join(world, host),
        };
        drop(context);

        let endpoint = Arc::new(OnceLock::new());
        let stop = Arc::new(Notify::new());
        let task = runtime.spawn(serve(config, environment, Arc::clone(&endpoint), Arc::clone(&stop)));
        Self { runtime, origin, started_at: now, endpoint, stop, task, machine }
    }

    /// Runs the server until this time of the simulation. Time stands still during blocking work.
    pub(super) fn run_until(&self, time: Duration) {
        let deadline = self.origin + (time - self.started_at);
        if !self.machine.is_stalled() {
            return self.runtime.block_on(async { sleep_until(deadline).await });
        }

        // Blocking work may never end now, so time must pass beside it.
        self.runtime.block_on(async {
            tokio::time::advance(deadline - Instant::now()).await;
            for _ in 0..TURNS_PER_STALLED_TICK {
                std::thread::yield_now();
                tokio::task::yield_now().await;
            }
        });
    }

    /// Skips to a time of the simulation, as after a freeze, and runs a request to its end.
    pub(super) fn wake_at<T>(&self, time: Duration, request: impl Future<Output = T>) -> T {
        self.runtime.block_on(async {
            tokio::time::advance(self.origin + (time - self.started_at) - Instant::now()).await;
            request.await
        })
    }

    /// Returns the server if a load balancer would send it requests.
    pub(super) fn ready(&self) -> Option<&Endpoint> {
        self.listening().filter(|Endpoint { app, .. }| {
            app.distributor.has_started() && app.distributor.refusal().is_none() && !app.is_stopping()
        })
    }

    /// Returns the server if a client that knows its address would reach it.
    pub(super) fn listening(&self) -> Option<&Endpoint> {
        self.endpoint.get()
    }

    pub(super) fn spawn(&self, client: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        self.runtime.spawn(client)
    }

    /// Begins an orderly shutdown.
    pub(super) fn stop(&self) {
        self.stop.notify_one();
    }

    pub(super) fn has_exited(&self) -> bool {
        self.task.is_finished()
    }

    /// Adds the operations on the store since the start to `counts`.
    pub(super) fn count_store_operations(&self, counts: &mut BTreeMap<String, u64>) {
        let Some(objects) = self.endpoint.get().and_then(|endpoint| endpoint.app.storage.objects()) else { return };
        let mut registry = prometheus_client::registry::Registry::default();
        objects.register(&mut registry);
        let mut page = String::new();
        prometheus_client::encoding::text::encode(&mut page, &registry).unwrap();

        for line in page.lines().filter(|line| line.starts_with("tailwater_objects_operations_total{")) {
            let operation = line.split('"').nth(1).unwrap();
            let count: u64 = line.rsplit(' ').next().unwrap().parse().unwrap();
            *counts.entry(format!("store: {operation}")).or_default() += count;
        }
    }
}

impl Drop for Process {
    /// The runtime waits for its blocking work.
    fn drop(&mut self) {
        self.machine.set_stalled(false);
    }
}

/// Returns the body of a response. That of a failure is the error.
pub(super) async fn call(
    server: Endpoint,
    tenant: &'static str,
    method: &'static str,
    target: String,
    body: String,
) -> Result<String, String> {
    let request = Request::builder()
        .method(method)
        .uri(target)
        .header("host", "localhost")
        .header("content-type", "application/json")
        .header("x-scope-orgid", tenant)
        .body(Body::from(body))
        .unwrap();

    let response = server.routes.call(request).await;
    let status = response.status();
    let text = String::from_utf8(to_bytes(response.into_body(), usize::MAX).await.unwrap().to_vec()).unwrap();
    if status.is_success() { Ok(text) } else { Err(format!("{status}: {text}")) }
}

async fn serve(config: Config, environment: Environment, endpoint: Arc<OnceLock<Endpoint>>, stop: Arc<Notify>) {
    let server = Box::pin(Server::start_in(config, environment)).await.unwrap();
    endpoint.get_or_init(|| Endpoint { app: server.loader().0, routes: server.routes() });
    server.run_until(stop.notified()).await;
}

/// The real way to join, with the simulated network and gossip.
fn simulated_join(world: &World, host: usize) -> JoinFn {
    let network = Arc::clone(&world.network);
    let gossip = Arc::clone(&world.gossip);
    Box::new(move |mut options: JoinOptions, peer_service| {
        options.grpc = address(host);
        options.gossip_advertise = address(host);
        options.incoming = network.listen(host);
        options.dialer = network.dialer(host);

        let me = options.member(0);
        options.start_gossip = Box::new(move |config, _| {
            let membership = gossip.lock().join(host, Member { generation: config.generation, ..me });
            Box::pin(std::future::ready(Ok(membership)))
        });
        Box::pin(join(options, peer_service))
    })
}

/// Creates an empty write-ahead log with a given ID, on which the places of its replicas depend.
pub(super) fn create_log(data_folder: &Path, id: u128) {
    let log = tailwater_model::LogId::from_u128(id);
    let text = format!("tailwater wal 1\nlog {log}\nboot \nclean true\nnext 1\nsynced 0\n");

    let folder = data_folder.join("wal");
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join("meta"), format!("{text}crc {:08x}\n", crc32c(text.as_bytes()))).unwrap();
}

fn crc32c(bytes: &[u8]) -> u32 {
    let mut crc = u32::MAX;
    for byte in bytes {
        crc ^= u32::from(*byte);
        for _ in 0..8 {
            crc = (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
        }
    }
    !crc
}

/// Copies a data folder as a kill leaves it. Parts of a dropped server may keep its files locked.
pub(super) fn copy_folder(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let copy = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_folder(&entry.path(), &copy);
        } else {
            std::fs::copy(entry.path(), copy).unwrap();
        }
    }
}
