//! The real binary as a child process on a free port.
//!
//! Invariants:
//! * The child has ended once the [`Server`] is dropped. Its folder is removed with the last
//!   [`ServerConfig`] that refers to it.
//! * The log of a server is kept, and printed when a test fails while the server is alive.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::oneshot;

use crate::{Client, binary, within};

/// Limits that only tests about limits reach.
pub const WIDE_LIMITS: &str = "\
limits_config:
  ingestion_rate_mb: 4096
  ingestion_burst_size_mb: 4096
  per_stream_rate_limit: 4GB
  per_stream_rate_limit_burst: 4GB
  max_concurrent_tail_requests: 1000
";

/// Folder, configuration, arguments and environment of a server. It outlives the process, so a
/// server can be restarted with the same data.
#[derive(Clone)]
pub struct ServerConfig {
    folder: Arc<tempfile::TempDir>,
    data: PathBuf,
    has_data_flag: bool,
    http: String,
    binary: Option<PathBuf>,
    runner: Vec<OsString>,
    args: Vec<OsString>,
    env: Vec<(String, String)>,
}

impl ServerConfig {
    /// Creates a new folder with `yaml` as configuration file; without a file if `yaml` is empty.
    ///
    /// # Panics
    /// If the folder cannot be written.
    #[must_use]
    pub fn new(yaml: &str) -> Self {
        let folder = Arc::new(tempfile::tempdir().expect("a temporary folder"));
        let data = folder.path().join("data");
        let http = "127.0.0.1:0".to_owned();
        let (runner, args, env) = (Vec::new(), Vec::new(), Vec::new());
        let home = Self { folder, data, has_data_flag: true, http, binary: None, runner, args, env };
        if yaml.is_empty() {
            return home;
        }
        let file = home.folder.path().join("config.yaml");
        std::fs::write(&file, yaml).expect("the folder is writable");
        home.arg("--config").arg(file)
    }

    /// Adds an argument of `serve`.
    #[must_use]
    pub fn arg(mut self, arg: impl Into<OsString>) -> Self {
        self.args.push(arg.into());
        self
    }

    /// Adds an environment variable.
    #[must_use]
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.env.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Sets the listen address. The default is a free port of 127.0.0.1.
    #[must_use]
    pub fn listen_on(mut self, addr: SocketAddr) -> Self {
        self.http = addr.to_string();
        self
    }

    /// Sets the data folder.
    #[must_use]
    pub fn data_dir(mut self, folder: impl Into<PathBuf>) -> Self {
        self.data = folder.into();
        self
    }

    /// Runs the server in [`Self::folder`] without `--data-dir`, so that its file decides.
    #[must_use]
    pub fn without_data_flag(mut self) -> Self {
        self.has_data_flag = false;
        self
    }

    /// Sets the binary. The default is the binary under test.
    #[must_use]
    pub fn binary(mut self, path: impl Into<PathBuf>) -> Self {
        self.binary = Some(path.into());
        self
    }

    /// Runs the binary by this command, for example `ip netns exec NAME`. The command must replace
    /// itself by the binary.
    #[must_use]
    pub fn runner_command<S: Into<OsString>>(mut self, command: impl IntoIterator<Item = S>) -> Self {
        self.runner = command.into_iter().map(Into::into).collect();
        self
    }

    /// Folder of the configuration file and the data; removed with the last clone.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Data folder, as it is passed to the server.
    #[must_use]
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// Starts the process without waiting for it to listen.
    ///
    /// # Panics
    /// If the binary cannot be run.
    #[must_use]
    pub fn spawn(&self) -> StartingServer {
        let binary = self.binary.as_deref().unwrap_or_else(|| binary::path());
        let (program, runner) = match self.runner.split_first() {
            Some((first, rest)) => (first.as_os_str(), [rest, &[binary.into()]].concat()),
            None => (binary.as_os_str(), Vec::new()),
        };
        let mut command = Command::new(program);
        command.args(runner).args(["serve", "--http-listen", &self.http]);
        if self.has_data_flag {
            command.arg("--data-dir").arg(&self.data);
        } else {
            command.current_dir(self.folder());
        }
        command.args(&self.args);
        clean_environment(&mut command).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        command.envs(self.env.iter().map(|(name, value)| (name, value)));
        let mut child = command.kill_on_drop(true).spawn().expect("the binary can be run");
        let log = Arc::new(Mutex::new(String::new()));
        let mut lines = BufReader::new(child.stderr.take().expect("stderr is piped")).lines();
        let (bound, listening) = oneshot::channel();
        let keep = log.clone();
        tokio::spawn(async move {
            let mut bound = Some(bound);
            while let Ok(Some(line)) = lines.next_line().await {
                if let Some(listening) = ListenAddresses::parse(&line)
                    && let Some(bound) = bound.take()
                {
                    // The receiver is gone only if the test has ended.
                    let _ = bound.send(listening);
                }
                let mut log = keep.lock();
                log.push_str(&line);
                log.push('\n');
            }
        });
        StartingServer { child, log, listening, home: self.clone() }
    }

    /// Starts the process and waits until it listens. It may not be ready yet.
    ///
    /// # Panics
    /// If the process ends first, with its log.
    pub async fn launch(&self) -> Server {
        self.spawn().listening().await
    }

    /// Starts the process and waits until it is ready.
    ///
    /// # Panics
    /// If it does not become ready, with its log.
    pub async fn start(&self) -> Server {
        let server = self.launch().await;
        server.ready().await;
        server
    }
}

/// Addresses that a server reports at its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListenAddresses {
    /// Address for clients.
    pub http: SocketAddr,
    /// Address for other members of the cluster.
    pub grpc: Option<SocketAddr>,
    /// Address for gossip.
    pub gossip: Option<SocketAddr>,
}

impl ListenAddresses {
    /// Parses `listening http=ADDR grpc=ADDR gossip=ADDR`. Only members of a cluster report the
    /// latter two.
    fn parse(line: &str) -> Option<Self> {
        let rest = line.split_once("listening ")?.1;
        let named = |name: &str| rest.split_whitespace().find_map(|word| word.strip_prefix(name))?.parse().ok();
        Some(Self { http: named("http=")?, grpc: named("grpc="), gossip: named("gossip=") })
    }
}

/// A `tailwater serve` that has not reported its addresses yet.
pub struct StartingServer {
    child: Child,
    log: Arc<Mutex<String>>,
    listening: oneshot::Receiver<ListenAddresses>,
    home: ServerConfig,
}

impl StartingServer {
    /// Waits until the server listens.
    ///
    /// # Panics
    /// If the process ends first, with its log.
    pub async fn listening(self) -> Server {
        let Self { child, log, listening, home } = self;
        let Ok(listening) = within("the server to say where it listens", listening).await else {
            panic!("tailwater serve ended without listening; it said:\n{}", log.lock());
        };
        Server { child, listening, log, home }
    }

    /// Sends SIGKILL at any point of the start and returns the log.
    ///
    /// # Panics
    /// If the process cannot be waited for.
    pub async fn kill(mut self) -> String {
        self.child.kill().await.expect("the child can be waited for");
        self.log.lock().clone()
    }
}

/// A running `tailwater serve`.
pub struct Server {
    child: Child,
    listening: ListenAddresses,
    log: Arc<Mutex<String>>,
    home: ServerConfig,
}

impl Server {
    /// Starts a server without a configuration file.
    pub async fn start() -> Self {
        Self::with_config("").await
    }

    /// Starts a server with [`WIDE_LIMITS`].
    pub async fn start_with_wide_limits() -> Self {
        Self::with_config(WIDE_LIMITS).await
    }

    /// Starts a server with `yaml` as configuration file; without a file if `yaml` is empty.
    ///
    /// # Panics
    /// If it does not become ready, with its log.
    pub async fn with_config(yaml: &str) -> Self {
        ServerConfig::new(yaml).start().await
    }

    /// Waits until `/ready` answers 200.
    ///
    /// # Panics
    /// After [`crate::DEADLINE`].
    pub async fn ready(&self) {
        let client = self.client();
        crate::eventually("the server to be ready", async || client.get("/ready").await.status == 200).await;
    }

    /// Address for clients.
    #[must_use]
    pub const fn addr(&self) -> SocketAddr {
        self.listening.http
    }

    /// All addresses.
    #[must_use]
    pub const fn listening(&self) -> ListenAddresses {
        self.listening
    }

    /// URL without a slash at the end.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.addr())
    }

    /// Client without a tenant header.
    #[must_use]
    pub fn client(&self) -> Client {
        Client::new(self.addr())
    }

    /// Client of one tenant, or of several (`a|b`).
    #[must_use]
    pub fn tenant(&self, tenant: &str) -> Client {
        Client::new(self.addr()).header("X-Scope-OrgID", tenant)
    }

    /// Everything that the server has written to stderr.
    #[must_use]
    pub fn log(&self) -> String {
        self.log.lock().clone()
    }

    /// A folder that lives as long as the server.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.home.folder()
    }

    /// Configuration for a restart with the same data.
    #[must_use]
    pub const fn home(&self) -> &ServerConfig {
        &self.home
    }

    /// Process id.
    ///
    /// # Panics
    /// If the process has ended.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id().expect("the server runs")
    }

    /// Resident memory in bytes.
    ///
    /// # Panics
    /// If the process has ended.
    #[must_use]
    pub fn resident_bytes(&self) -> u64 {
        let kibibytes = if cfg!(target_os = "linux") {
            let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("the server runs");
            status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap_or_default().replace("kB", "")
        } else {
            output_of("ps", &["-o", "rss=", "-p", &self.pid().to_string()])
        };
        kibibytes.trim().parse::<u64>().expect("the server runs") << 10
    }

    /// Checks that the process runs and has not panicked.
    ///
    /// # Panics
    /// Otherwise, with its log.
    pub fn assert_healthy(&mut self) {
        let ended = self.child.try_wait().expect("the child can be asked");
        let log = self.log();
        assert!(ended.is_none(), "the server ended with {ended:?}; it said:\n{log}");
        assert!(!log.contains("panicked at"), "the server panicked:\n{log}");
    }

    /// Sends SIGTERM and waits for the end of the process. Returns its status and log.
    ///
    /// # Panics
    /// After [`crate::DEADLINE`].
    pub async fn terminate(mut self) -> (ExitStatus, String) {
        signal(self.pid(), "TERM").await;
        let status = within("the server to drain", self.child.wait()).await.expect("the child can be waited for");
        (status, self.log())
    }

    /// Sends SIGKILL and returns the log.
    ///
    /// # Panics
    /// If the process had ended before, or had panicked.
    pub async fn kill(mut self) -> String {
        self.assert_healthy();
        self.child.kill().await.expect("the child can be waited for");
        self.log()
    }
}

impl Drop for Server {
    #[expect(clippy::disallowed_methods, reason = "a destructor cannot await the end of the process")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            use std::io::Write as _;
            // The test harness prints the log next to the failed assertion. An error of the write
            // is ignored.
            let _ = writeln!(std::io::stderr(), "--- log of the server ---\n{}--- end ---", self.log.lock());
        }
        // The next server with this data folder needs its lock, which a dying process still holds.
        let deadline = std::time::Instant::now() + crate::DEADLINE;
        while self.child.start_kill().is_ok()
            && matches!(self.child.try_wait(), Ok(None))
            && std::time::Instant::now() < deadline
        {
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
    }
}

/// Sends a signal to one process.
///
/// # Panics
/// If the process does not exist.
pub async fn signal(pid: u32, name: &str) {
    // Small systems have `kill` only in the shell.
    let status = Command::new("sh").args(["-c", &format!("kill -s {name} {pid}")]).status().await;
    assert!(status.expect("sh can be run").success(), "no process {pid}");
}

/// With this variable, the binary acts as if the system told none of its optional facts.
pub const UNKNOWN_SYSTEM: &str = "TAILWATER_TEST_UNKNOWN_SYSTEM";

/// Runs a program of the system, and returns its trimmed output.
pub(crate) fn output_of(program: &str, args: &[&str]) -> String {
    let output = std::process::Command::new(program).args(args).output().expect("the system has the program");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

/// A command of the binary, without environment variables that configure it.
pub fn command<I: IntoIterator<Item = S>, S: AsRef<std::ffi::OsStr>>(args: I) -> Command {
    let mut command = Command::new(binary::path());
    command.args(args).kill_on_drop(true);
    clean_environment(&mut command);
    command
}

/// Removes the environment variables that configure the binary.
fn clean_environment(command: &mut Command) -> &mut Command {
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        let foreign = ["TAILWATER_", "LOKI_", "AWS_", "AZURE_", "GOOGLE_", "SSL_CERT_"]
            .iter()
            .any(|prefix| text.starts_with(prefix));
        if foreign || text == "RUST_LOG" || text == "NO_COLOR" {
            command.env_remove(&name);
        }
    }
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listen_addresses_are_parsed() {
        let addr = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        let one = ListenAddresses { http: addr(41), grpc: None, gossip: None };
        assert_eq!(ListenAddresses::parse("listening http=127.0.0.1:41"), Some(one));
        let member = ListenAddresses { grpc: Some(addr(42)), gossip: Some(addr(43)), ..one };
        let line = "listening http=127.0.0.1:41 grpc=127.0.0.1:42 gossip=127.0.0.1:43";
        assert_eq!(ListenAddresses::parse(line), Some(member));
        assert_eq!(ListenAddresses::parse("not listening"), None);
    }
}
