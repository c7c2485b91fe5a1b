//! The use of a project by a command that lives long and reads rarely.
//!
//! Invariant: such a command never runs the project's server itself. A process keeps the store
//! locked until it ends, and `stream` would then get neither its own server nor its port. If no
//! server runs, a child process runs one for the length of a visit.

use std::net::SocketAddr;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use tailwater_client::address_file::POLL_INTERVAL;
use tailwater_client::{Endpoint, HttpClient};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::{sleep, timeout};

use super::{Project, ProjectServer, Role, project_for_reading};
use crate::error::Error;
use crate::flags::ServerArgs;

/// The arguments with which this program runs [`lend_store`].
const LEND_ARGUMENTS: [&str; 2] = ["mcp", "--lend-store"];
/// Time for a server that is starting or ending.
const READY_TIMEOUT: Duration = Duration::from_secs(20);

/// The server of a project, for a moment.
pub(crate) struct Visit {
    pub(crate) address: SocketAddr,
    pub(crate) endpoint: Arc<Endpoint>,
    /// Set if the server runs for this visit alone.
    pub(crate) lender: Option<Lender>,
}

/// A child process that runs the server until its input is closed.
pub(crate) struct Lender {
    child: Child,
    _turn: OwnedMutexGuard<()>,
}

impl Lender {
    /// Closes the child's input, and waits until the store is free.
    pub(crate) async fn end(mut self) {
        let _ended = self.child.wait().await;
    }
}

/// Finds the project of the reading commands anew for each visit.
pub(crate) struct Visitor {
    args: ServerArgs,
    /// Held while a child runs, whose server no other visit may rely on.
    turn: Arc<Mutex<()>>,
}

impl Visitor {
    pub(crate) fn new(args: ServerArgs) -> Self {
        Self { args, turn: Arc::default() }
    }

    /// Returns `None` if the arguments or the lack of a project mean another server.
    pub(crate) async fn visit(&self) -> Result<Option<Visit>, Error> {
        let turn = Arc::clone(&self.turn).lock_owned().await;
        let Some(project) = project_for_reading(&self.args) else { return Ok(None) };

        let Ok(running) = timeout(READY_TIMEOUT, ready_server(&project)).await else {
            return Err(Error::Failed(
                "the project's server is not responding; if its tailwater command is suspended, resume it".to_owned(),
            ));
        };
        match running? {
            Some(visit) => Ok(Some(visit)),
            None => borrow(&project, turn).await.map(Some),
        }
    }

    /// Waits until another command runs the project's server, or the project is no longer meant.
    pub(crate) async fn until_running(&self) {
        loop {
            sleep(POLL_INTERVAL).await;

            let _turn = self.turn.lock().await;
            if project_for_reading(&self.args).is_none_or(|project| project.address_file().running().is_some()) {
                return;
            }
        }
    }
}

/// Returns the running server once it is ready, or `None` once it has ended.
async fn ready_server(project: &Project) -> Result<Option<Visit>, Error> {
    while let Some(address) = project.address_file().running() {
        // An endpoint that follows the address file would wait for a successor that may never come.
        let endpoint = Arc::new(tailwater_client::EndpointOptions::local(address).endpoint()?);
        if HttpClient::new(Arc::clone(&endpoint)).get("/ready", &[]).await.is_ok() {
            return Ok(Some(Visit { address, endpoint, lender: None }));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(None)
}

async fn borrow(project: &Project, turn: OwnedMutexGuard<()>) -> Result<Visit, Error> {
    let failed = |error| Error::Failed(format!("cannot open the lines of the project: {error}"));
    let mut command = Command::new(tailwater_os::process::own_program().map_err(failed)?);
    command.arg0("tailwater").args(LEND_ARGUMENTS).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().map_err(failed)?;

    let mut line = String::new();
    if let Some(output) = child.stdout.take() {
        BufReader::new(output).read_line(&mut line).await.map_err(failed)?;
    }
    let Ok(address) = line.trim().parse() else {
        return Err(Error::Failed(format!("cannot open the lines of the project: {}", line.trim())));
    };

    let endpoint = Arc::new(project.endpoint(address)?);
    Ok(Visit { address, endpoint, lender: Some(Lender { child, _turn: turn }) })
}

/// Runs the project's server until standard input ends. Standard output gets one line, with the
/// address or the error. The caller must leave `joined`.
pub(crate) async fn lend_store(joined: &mut Option<ProjectServer>) -> Result<(), Error> {
    let line = match Box::pin(ProjectServer::join(Project::current_for_reading()?, Role::Reader)).await {
        Ok(server) => joined.insert(server).address.to_string(),
        Err(error) => error.to_string().replace('\n', " "),
    };

    let mut output = tokio::io::stdout();
    output.write_all(format!("{line}\n").as_bytes()).await?;
    output.flush().await?;

    let _ended = tokio::io::stdin().read_u8().await;
    Ok(())
}
