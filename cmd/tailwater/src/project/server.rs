//! The server of a project. Of all commands in the project, the one with the lock runs it. The
//! others are its clients, and one of them takes over when it ends.

use std::fs::File;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tailwater_client::address_file::POLL_INTERVAL;
use tailwater_client::{Endpoint, HttpClient};
use tailwater_config::Config;
use tailwater_net::ListenAddr;
use tailwater_net::browser::AllowLists;
use tailwater_server::Server;
use tailwater_terminal::print_status;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{DEFAULT_ADDRESS, Project, RETENTION};
use crate::error::Error;
use crate::serve::is_port_taken;

/// Time for a server to start and to recover its log.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
const READY_INTERVAL: Duration = Duration::from_millis(5);
/// The locks and the port of a process that ends are released one after the other.
const START_RETRIES: u32 = 3;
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
    address_lock: File,
    project_lock: File,
}

/// The address for a server that this process starts.
enum Listen {
    /// The user has named it, so it is an error if it is taken.
    Required(ListenAddr),
    /// A free port replaces one that is taken.
    Preferred(ListenAddr),
}

/// The use of a project's server by this process.
pub(crate) struct ProjectServer {
    pub(crate) address: SocketAddr,
    pub(crate) endpoint: Arc<Endpoint>,
    /// True if no other process ran the server.
    pub(crate) began_as_host: bool,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl ProjectServer {
    /// Starts the project's server or finds the running one, and waits until it is ready.
    pub(crate) async fn join(project: Project, role: Role) -> Result<Self, Error> {
        let deadline = Instant::now() + START_TIMEOUT;
        let is_stream = matches!(role, Role::Stream(_));
        let listen = match role {
            Role::Stream(Some(listen)) => Listen::Required(listen),
            Role::Stream(None) => Listen::Preferred(listen_at(DEFAULT_ADDRESS)),
            Role::Reader => Listen::Preferred(ListenAddr { port: 0, ..listen_at(DEFAULT_ADDRESS) }),
        };

        if is_stream {
            project.remove_expired();
        }

        let (hosted, address) = loop {
            let hosted = try_host(&project, &listen).await?;
            match project.address_file().running() {
                Some(address) => break (hosted, address),
                None if Instant::now() > deadline => return Err(start_timeout(&project)),
                None => sleep(POLL_INTERVAL).await,
            }
        };

        let endpoint = Arc::new(project.endpoint(address)?);
        let stop = CancellationToken::new();
        let began_as_host = hosted.is_some();
        let task = tokio::spawn(attend(project.clone(), hosted, address, is_stream, stop.clone()));

        let server = Self { address, endpoint, began_as_host, stop, task };
        server.wait_until_ready(&project, deadline).await?;
        Ok(server)
    }

    async fn wait_until_ready(&self, project: &Project, deadline: Instant) -> Result<(), Error> {
        let mut http = HttpClient::new(Arc::clone(&self.endpoint));
        let mut is_reported = false;

        loop {
            let is_silent = match timeout(ANSWER_TIMEOUT, http.get("/ready", &[])).await {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(_)) => false,
                Err(_) => true,
            };

            if is_silent && !is_reported {
                is_reported = true;
                print_status(
                    "waiting for the project's server; if its tailwater command is suspended, resume it with `fg`",
                );
            }

            if Instant::now() > deadline {
                if is_silent {
                    return Err(Error::Failed(format!("{} did not respond", self.address)));
                }
                return Err(start_timeout(project));
            }
            sleep(READY_INTERVAL).await;
        }
    }

    /// Shuts the server down if this process runs it.
    pub(crate) async fn leave(self) {
        self.stop.cancel();
        let _ended = self.task.await;
    }
}

fn start_timeout(project: &Project) -> Error {
    let folder = project.folder.display();
    Error::Failed(format!(
        "the server for {folder} failed to start; remove that directory to start with an empty store"
    ))
}

fn listen_at(address: SocketAddr) -> ListenAddr {
    let host = if address.is_ipv6() { format!("[{}]", address.ip()) } else { address.ip().to_string() };
    ListenAddr { host, port: address.port() }
}

/// Serves, or waits for the chance to, until `stop`.
async fn attend(
    project: Project,
    hosted: Option<Hosted>,
    address: SocketAddr,
    is_stream: bool,
    stop: CancellationToken,
) {
    let marking = async {
        while is_stream && !stop.is_cancelled() {
            project.mark_used(address);
            let _elapsed = timeout(MARK_INTERVAL, stop.cancelled()).await;
        }
    };

    let serving = async {
        let hosted = match hosted {
            Some(hosted) => Some(hosted),
            None => take_over(&project, address, &stop).await,
        };
        let Some(Hosted { server, address_lock: _address_lock, project_lock }) = hosted else { return };

        server.run_until(stop.cancelled()).await;
        // Background tasks may hold the data open until the process ends, and so must the lock.
        std::mem::forget(project_lock);
    };

    tokio::join!(marking, Box::pin(serving));
}

/// Starts the server once the process that runs it has ended. `None` if `stop` comes first.
async fn take_over(project: &Project, address: SocketAddr, stop: &CancellationToken) -> Option<Hosted> {
    let listen = Listen::Preferred(listen_at(address));
    let mut delay = POLL_INTERVAL;

    while timeout(delay, stop.cancelled()).await.is_err() {
        match try_host(project, &listen).await {
            Ok(Some(hosted)) => return Some(hosted),
            Ok(None) => {}
            Err(error) => {
                print_status(&format!("cannot take over the project's server: {error}"));
                delay = MARK_INTERVAL;
            }
        }
    }
    None
}

/// Starts the server, unless another process has the lock.
async fn try_host(project: &Project, listen: &Listen) -> Result<Option<Hosted>, Error> {
    let failed = |error| {
        Error::Failed(format!("{}: {error}\n  set XDG_STATE_HOME to use another directory", project.folder.display()))
    };
    let Some(project_lock) = project.try_lock().map_err(failed)? else { return Ok(None) };

    let (Listen::Required(address) | Listen::Preferred(address)) = listen;
    let mut config = config(project, address);
    let mut retries = 0;
    let server = loop {
        let error = match Server::start(config.clone()).await {
            Ok(server) => break server,
            Err(error) => error,
        };

        let may_change_port = matches!(listen, Listen::Preferred(_)) && config.server.http_listen_port != 0;
        if retries < START_RETRIES {
            retries += 1;
            sleep(POLL_INTERVAL).await;
        } else if may_change_port && is_port_taken(&error) {
            config.server.http_listen_port = 0;
        } else {
            return Err(error.into());
        }
    };

    let address_lock = project.address_file().publish(server.addrs().http).map_err(failed)?;
    Ok(Some(Hosted { server, address_lock, project_lock }))
}

fn config(project: &Project, listen: &ListenAddr) -> Config {
    let mut config = local_config(project.folder.join("data"), listen);
    config.storage.max_bytes = BLOCK_BYTES;
    config.compactor.retention_enabled = true;
    config.compactor.retention_from_arrival = true;
    config.compactor.compaction_interval = MARK_INTERVAL;
    config.compactor.retention_delete_delay = MARK_INTERVAL;
    config.limits.retention_period = RETENTION;
    config
}

/// The configuration of one user's server, which takes lines of any rate, size and age.
fn local_config(data_dir: PathBuf, listen: &ListenAddr) -> Config {
    const UNLIMITED_MB: u32 = 1 << 20;
    const ANY_AGE: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

    let mut config = Config { data_dir, auth_enabled: Some(false), ..Config::default() };
    config.server.http_listen_address = listen.host.clone();
    config.server.http_listen_port = listen.port;
    config.server.graceful_shutdown_timeout = Duration::from_secs(2);

    let allowed = AllowLists::from_environment();
    // A web site that points its name at this machine must not read a developer's logs.
    config.server.allowed_hosts = Some(allowed.hosts.unwrap_or_default());
    config.server.allowed_origins = allowed.origins;

    config.ingester.log_memory_mb = 64;
    config.ingester.target_block_mb = 32;
    config.ingester.wal.segment_mb = 16;
    config.ingester.wal.keep_mb = 32;
    config.ingester.wal.max_mb = WAL_MB;

    let limits = &mut config.limits;
    limits.ingestion_rate_mb = UNLIMITED_MB.into();
    limits.ingestion_burst_size_mb = UNLIMITED_MB.into();
    limits.per_stream_rate_limit = u64::from(UNLIMITED_MB) << 20;
    limits.per_stream_rate_limit_burst = limits.per_stream_rate_limit;

    limits.max_line_size = 0;
    limits.max_global_streams_per_user = 0;
    limits.max_label_names_per_series = 64;

    limits.reject_old_samples = false;
    limits.max_query_length = ANY_AGE;
    limits.creation_grace_period = ANY_AGE;
    limits.out_of_order_window = ANY_AGE;

    config
}

/// The configuration of a server for captures and files, whose lines no limit may refuse.
pub(crate) fn temporary_config(data_dir: PathBuf, listen: &ListenAddr) -> Config {
    const ANY_SIZE: usize = 32 << 20;
    const ANY_TIME: Duration = Duration::from_secs(290 * 365 * 24 * 3600);

    let mut config = local_config(data_dir, listen);
    config.distributor.max_recv_msg_size = 2 * ANY_SIZE;
    config.distributor.max_decompressed_size = 2 * ANY_SIZE;

    let limits = &mut config.limits;
    limits.max_label_name_length = ANY_SIZE;
    limits.max_label_value_length = ANY_SIZE;
    limits.max_label_names_per_series = ANY_SIZE;
    limits.max_structured_metadata_size = ANY_SIZE;
    limits.max_structured_metadata_entries_count = ANY_SIZE;
    limits.creation_grace_period = ANY_TIME;
    limits.out_of_order_window = ANY_TIME;
    limits.max_query_length = ANY_TIME;
    config
}
