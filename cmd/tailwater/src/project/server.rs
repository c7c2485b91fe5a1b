//! The server of a project. Of all commands in the project, the one with the lock runs it. The
//! others are its clients, and one of them takes over when it ends.

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tailwater_client::address_file::POLL_INTERVAL;
use tailwater_client::{Endpoint, HttpClient};
use tailwater_config::Config;
use tailwater_net::ListenAddr;
use tailwater_server::Server;
use tailwater_terminal::print_status;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{DEFAULT_ADDRESS, Project, RETENTION};
use crate::error::Error;

/// Time for a server to start and to recover its log.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
const READY_INTERVAL: Duration = Duration::from_millis(5);
const MARK_INTERVAL: Duration = Duration::from_secs(60);
/// Blocks and the write-ahead log together stay below 1 GB.
const BLOCK_BYTES: u64 = 640 << 20;
const WAL_MB: u32 = 288;

pub(crate) enum Role {
    /// `stream`, with the address that the user wants.
    Stream(Option<ListenAddr>),
    /// A command that only reads. It leaves the default port to others.
    Reader,
}

/// A server that this process runs.
struct Hosted {
    server: Server,
    /// The address file and the project's lock.
    locks: [File; 2],
}

pub(crate) struct ProjectServer {
    pub(crate) address: SocketAddr,
    pub(crate) endpoint: Arc<Endpoint>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl ProjectServer {
    /// Starts the project's server or finds the running one, and waits until it is ready.
    pub(crate) async fn join(project: Project, role: Role) -> Result<Self, Error> {
        let (is_stream, deadline) = (matches!(role, Role::Stream(_)), Instant::now() + START_TIMEOUT);
        let late = || {
            Error::Failed(format!(
                "the server of {} does not start; without that folder it begins anew",
                project.folder.display()
            ))
        };
        let (listen, is_required) = match role {
            Role::Stream(Some(listen)) => (listen, true),
            Role::Stream(None) => (listen_at(DEFAULT_ADDRESS), false),
            Role::Reader => (ListenAddr { port: 0, ..listen_at(DEFAULT_ADDRESS) }, false),
        };
        if is_stream {
            project.remove_expired();
        }
        let (hosted, address) = loop {
            let hosted = try_host(&project, &listen, is_required).await?;
            match project.address_file().running() {
                Some(address) => break (hosted, address),
                None if Instant::now() > deadline => return Err(late()),
                None => sleep(POLL_INTERVAL).await,
            }
        };
        let endpoint = Arc::new(project.endpoint(address)?);
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let task = tokio::spawn(attend(project.clone(), hosted, address, is_stream, stopped));
        let mut http = HttpClient::new(Arc::clone(&endpoint));
        let mut is_reported = false;
        while let result @ (Err(_) | Ok(Err(_))) = timeout(ANSWER_TIMEOUT, http.get("/ready", &[])).await {
            if result.is_err() && !std::mem::replace(&mut is_reported, true) {
                print_status(
                    "waiting for the project's server; if its tailwater command is suspended, resume it with `fg`",
                );
            }
            if Instant::now() > deadline {
                return Err(if result.is_err() { Error::Failed(format!("{address} does not answer")) } else { late() });
            }
            sleep(READY_INTERVAL).await;
        }
        Ok(Self { address, endpoint, stop, task })
    }

    /// Shuts the server down if this process runs it.
    pub(crate) async fn leave(self) {
        self.stop.cancel();
        let _ended = self.task.await;
    }
}

fn listen_at(address: SocketAddr) -> ListenAddr {
    let host = if address.is_ipv6() { format!("[{}]", address.ip()) } else { address.ip().to_string() };
    ListenAddr { host, port: address.port() }
}

/// Serves, or waits for the chance to, until `stop`.
async fn attend(
    project: Project,
    mut hosted: Option<Hosted>,
    address: SocketAddr,
    is_stream: bool,
    stop: CancellationToken,
) {
    let ended = stop.clone();
    let marking = async {
        while is_stream && !ended.is_cancelled() {
            project.mark_used(address);
            let _elapsed = timeout(MARK_INTERVAL, ended.cancelled()).await;
        }
    };
    let serving = async {
        let mut delay = POLL_INTERVAL;
        while hosted.is_none() && timeout(delay, stop.cancelled()).await.is_err() {
            hosted = try_host(&project, &listen_at(address), false).await.unwrap_or_else(|error| {
                print_status(&format!("cannot take over the project's server: {error}"));
                delay = MARK_INTERVAL;
                None
            });
        }
        if let Some(Hosted { server, locks }) = hosted {
            server.run_until(stop.cancelled()).await;
            // Background tasks may hold the data open until the process ends, and so must the lock.
            let [_address, project_lock] = locks;
            std::mem::forget(project_lock);
        }
    };
    tokio::join!(marking, Box::pin(serving));
}

/// Starts the server, unless another process has the lock.
async fn try_host(project: &Project, listen: &ListenAddr, is_required: bool) -> Result<Option<Hosted>, Error> {
    let failed =
        |error| Error::Failed(format!("{}: {error}\n  XDG_STATE_HOME names another folder", project.folder.display()));
    let Some(lock) = project.try_lock().map_err(failed)? else { return Ok(None) };
    let mut config = config(project, listen);
    // The locks and the port of a process that ends are released one after the other.
    let mut retries = 0..3;
    let server = loop {
        match Box::pin(Server::start(config.clone())).await {
            Ok(server) => break server,
            Err(tailwater_server::Error::Bind { source, .. })
                if source.kind() == io::ErrorKind::AddrInUse
                    && !is_required
                    && retries.is_empty()
                    && config.server.http_listen_port != 0 =>
            {
                config.server.http_listen_port = 0;
            }
            Err(_) if retries.next().is_some() => sleep(POLL_INTERVAL).await,
            Err(error) => return Err(error.into()),
        }
    };
    let address = project.address_file().publish(server.addrs().http).map_err(failed)?;
    Ok(Some(Hosted { server, locks: [address, lock] }))
}

fn config(project: &Project, listen: &ListenAddr) -> Config {
    let mut config = local_config(project.folder.join("data"), listen);
    config.storage.max_bytes = BLOCK_BYTES;
    config.compactor.retention_enabled = true;
    (config.compactor.compaction_interval, config.compactor.retention_delete_delay) = (MARK_INTERVAL, MARK_INTERVAL);
    config.limits.retention_period = RETENTION;
    config
}

/// The configuration of one user's server, which takes lines of any rate, size and age.
pub(crate) fn local_config(data_dir: PathBuf, listen: &ListenAddr) -> Config {
    const UNLIMITED_MB: u32 = 1 << 20;
    const ANY_AGE: Duration = Duration::from_secs(100 * 365 * 24 * 3600);
    let mut config = Config { data_dir, auth_enabled: Some(false), ..Config::default() };
    (config.server.http_listen_address, config.server.http_listen_port) = (listen.host.clone(), listen.port);
    // A web site that points its name at this machine must not read a developer's logs.
    config.server.allowed_hosts = Some(Vec::new());
    config.server.graceful_shutdown_timeout = Duration::from_secs(2);
    (config.ingester.log_memory_mb, config.ingester.target_block_mb) = (64, 32);
    let wal = &mut config.ingester.wal;
    (wal.segment_mb, wal.keep_mb, wal.max_mb) = (16, 32, WAL_MB);
    let limits = &mut config.limits;
    (limits.ingestion_rate_mb, limits.ingestion_burst_size_mb) = (UNLIMITED_MB.into(), UNLIMITED_MB.into());
    limits.per_stream_rate_limit = u64::from(UNLIMITED_MB) << 20;
    limits.per_stream_rate_limit_burst = limits.per_stream_rate_limit;
    (limits.max_line_size, limits.max_global_streams_per_user, limits.max_label_names_per_series) = (0, 0, 64);
    (limits.reject_old_samples, limits.max_query_length) = (false, ANY_AGE);
    (limits.creation_grace_period, limits.out_of_order_window) = (ANY_AGE, ANY_AGE);
    config
}
