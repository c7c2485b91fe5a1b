//! `stream`, `agent` and the reading commands as child processes in a project folder.
//!
//! Invariants:
//! * A command inherits only `PATH`. Its home, state, Docker socket and kubeconfig are in the
//!   temporary folder of its [`Project`], unless the test sets them.
//! * `stream` listens on a free port unless the test passes `--addr` or `--http-listen`.
//! * A command has its own process group, which is killed when its [`Process`] is dropped.
//! * Both outputs are kept, and printed when a test fails while the [`Process`] exists.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io::Write as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, ChildStdin, Command};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::{Client, DEADLINE, binary, client, eventually, server, within};

/// Selector of all collected entries.
pub const ALL: &str = r#"{service_name=~".+"}"#;

/// The memory within which a command answers any small input.
const MEMORY_CAP_KIB: u64 = 512 << 10;

/// Pause between two queries that wait for entries.
const QUERY_INTERVAL: Duration = Duration::from_millis(40);

/// A temporary folder `project` with a `.git` folder, and a home beside it. Clones share both.
#[derive(Clone)]
pub struct Project {
    _temporary: Arc<tempfile::TempDir>,
    folder: PathBuf,
    home: PathBuf,
    env: BTreeMap<String, OsString>,
}

impl Default for Project {
    fn default() -> Self {
        Self::new()
    }
}

impl Project {
    /// Creates the folders.
    #[must_use]
    pub fn new() -> Self {
        // The default prefix would make every path hidden.
        let temporary = tempfile::Builder::new().prefix("tailwater-").tempdir().expect("a temporary folder");
        let root = temporary.path().canonicalize().expect("the folder exists");
        let (folder, home) = (root.join("project"), root.join("home"));
        std::fs::create_dir_all(folder.join(".git")).expect("the folder is writable");
        std::fs::create_dir(&home).expect("the folder is writable");
        Self { _temporary: Arc::new(temporary), folder, home: home.clone(), env: BTreeMap::new() }
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("TZ", "UTC")
            .env("HOME", &home)
            .env("XDG_STATE_HOME", home.join("state"))
            .env("XDG_RUNTIME_DIR", home.join("run"))
            .env("DOCKER_HOST", format!("unix://{}/no-docker.sock", home.display()))
            .env("KUBECONFIG", home.join("no-kubeconfig"))
    }

    /// Sets an environment variable of all commands.
    #[must_use]
    pub fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.env.insert(name.to_owned(), value.as_ref().to_owned());
        self
    }

    /// Working directory of the commands.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// `HOME` of the commands. `XDG_STATE_HOME` is its subfolder `state`.
    #[must_use]
    pub fn home(&self) -> &Path {
        &self.home
    }

    /// Absolute path of a file of the project. Its parent folders are created.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        let path = self.folder.join(name);
        std::fs::create_dir_all(path.parent().unwrap_or(&self.folder)).expect("the folder is writable");
        path
    }

    /// Creates or truncates a file and writes to it.
    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.path(name), content).expect("the folder is writable");
    }

    /// Appends to a file, which is created if necessary.
    pub fn append(&self, name: &str, content: impl AsRef<[u8]>) {
        let file = std::fs::File::options().create(true).append(true).open(self.path(name));
        file.and_then(|mut file| file.write_all(content.as_ref())).expect("the folder is writable");
    }

    /// Prepares any program with the folder and environment of the project.
    #[must_use]
    pub fn program(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.current_dir(&self.folder).env_clear().envs(&self.env);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Prepares `tailwater ARGS…` for [`Process::spawn`]. Standard input is empty.
    #[must_use]
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = self.program(std::path::absolute(binary::path()).expect("the binary has a path"));
        let has_address = args.iter().any(|arg| arg.starts_with("--addr") || arg.starts_with("--http-listen"));
        match args {
            ["stream", rest @ ..] if !has_address => {
                command.args(["stream", "--http-listen", "127.0.0.1:0"]).args(rest)
            }
            _ => command.args(args),
        };
        command
    }

    /// Starts `tailwater ARGS…`.
    #[must_use]
    pub fn spawn(&self, args: &[&str]) -> Process {
        Process::spawn(&mut self.command(args))
    }

    /// Runs `tailwater ARGS…` to its end.
    ///
    /// # Panics
    /// If the exit code is not `code`.
    pub async fn run(&self, args: &[&str], code: i32) -> Process {
        let mut process = self.spawn(args);
        assert_eq!(process.exit_code().await, code, "exit code");
        process
    }

    /// Like [`Self::run`], but the command gets at most 512 MiB of memory.
    ///
    /// # Panics
    /// If the exit code is not `code`. A command that needs more memory aborts.
    pub async fn run_capped(&self, args: &[&str], code: i32) -> Process {
        // macOS does not apply this limit to mapped memory, and may reject it.
        let cap = if cfg!(target_os = "linux") { format!("ulimit -d {MEMORY_CAP_KIB} && ") } else { String::new() };
        let script = format!(r#"{cap}exec "$@""#);
        let binary = std::path::absolute(binary::path()).expect("the binary has a path");

        // The stack of each thread counts, so their number must not depend on the machine.
        let mut shell = self.program("sh");
        shell.env("TOKIO_WORKER_THREADS", "2").args(["-c", &script, "sh"]).arg(binary).args(args);

        let mut process = Process::spawn(&mut shell);
        assert_eq!(process.exit_code().await, code, "exit code");
        process
    }
}

/// The bytes that have arrived from a pipe.
struct Output {
    bytes: Arc<Mutex<Vec<u8>>>,
    reader: JoinHandle<()>,
}

impl Output {
    fn collect(pipe: Option<impl AsyncRead + Unpin + Send + 'static>) -> Self {
        let bytes = Arc::new(Mutex::new(Vec::new()));
        let kept = bytes.clone();
        let reader = tokio::spawn(async move {
            let Some(mut pipe) = pipe else { return };
            let mut buffer = vec![0; 1 << 16];
            while let Ok(count @ 1..) = pipe.read(&mut buffer).await {
                kept.lock().extend_from_slice(&buffer[..count]);
            }
        });
        Self { bytes, reader }
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.bytes.lock()).into_owned()
    }
}

/// A running or ended command. Every method that waits panics after [`DEADLINE`].
pub struct Process {
    child: Child,
    args: Vec<OsString>,
    stdin: Option<ChildStdin>,
    stdout: Output,
    stderr: Output,
}

impl Process {
    /// Starts a command of [`Project::command`] or [`Project::program`].
    #[must_use]
    pub fn spawn(command: &mut Command) -> Self {
        let mut child = command.process_group(0).kill_on_drop(true).spawn().expect("the program can be run");
        let (stdout, stderr) = (Output::collect(child.stdout.take()), Output::collect(child.stderr.take()));
        let args = command.as_std().get_args().map(OsStr::to_owned).collect();
        Self { stdin: child.stdin.take(), child, args, stdout, stderr }
    }

    /// Standard output so far.
    #[must_use]
    pub fn stdout(&self) -> String {
        self.stdout.text()
    }

    /// Lines of standard output so far.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        self.stdout().lines().map(str::to_owned).collect()
    }

    /// Standard error so far.
    #[must_use]
    pub fn stderr(&self) -> String {
        self.stderr.text()
    }

    /// Waits until a condition about the outputs holds.
    ///
    /// # Panics
    /// At once if the outputs end before.
    pub async fn wait_until(&self, what: &str, mut condition: impl FnMut(&Self) -> bool) {
        eventually(what, async || {
            let has_ended = self.outputs_have_ended();
            let holds = condition(self);
            assert!(holds || !has_ended, "the command ended before: {what}");
            holds
        })
        .await;
    }

    /// Waits until standard output contains `text`.
    pub async fn wait_for_stdout(&self, text: &str) {
        self.wait_until(&format!("{text:?} on stdout"), |process| process.stdout().contains(text)).await;
    }

    /// Waits until standard error contains `text`.
    pub async fn wait_for_stderr(&self, text: &str) {
        self.wait_until(&format!("{text:?} on stderr"), |process| process.stderr().contains(text)).await;
    }

    /// Waits until `stream` names its server, and returns a client of it.
    pub async fn server(&self) -> Client {
        self.client_after("web UI: http://").await
    }

    /// Waits until `agent` names the address of its metrics, and returns a client of it.
    pub async fn metrics(&self) -> Client {
        self.client_after("metrics: http://").await
    }

    /// Waits until standard error has an address after `prefix`, and returns a client of it.
    pub async fn client_after(&self, prefix: &str) -> Client {
        let address = || self.stderr().rsplit_once(prefix)?.1.split_once(['/', ','])?.0.parse().ok();
        self.wait_until(prefix, |_| address().is_some()).await;
        Client::new(address().expect("the address was printed"))
    }

    /// Writes to standard input, which must be piped.
    pub async fn input(&mut self, bytes: impl AsRef<[u8]>) {
        let stdin = self.stdin.as_mut().expect("standard input is piped");
        within("the command to read", stdin.write_all(bytes.as_ref())).await.expect("standard input is open");
    }

    /// Closes standard input.
    pub fn close_input(&mut self) {
        self.stdin = None;
    }

    /// Process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id().expect("the command runs")
    }

    /// Checks the peak memory of the running command, on systems that tell it.
    ///
    /// # Panics
    /// If it has been above 512 MiB.
    pub fn assert_within_memory_cap(&self) {
        let Ok(status) = std::fs::read_to_string(format!("/proc/{}/status", self.pid())) else { return };
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB"));
        let peak_kib: u64 = peak.and_then(|peak| peak.parse().ok()).expect("the command runs");

        assert!(peak_kib <= MEMORY_CAP_KIB, "the command took {} MiB", peak_kib >> 10);
    }

    /// Sends a signal such as `INT` to the command, but not to its children.
    pub async fn signal(&self, name: &str) {
        server::signal(self.pid(), name).await;
    }

    /// Waits for the end of the command and its outputs. Death by signal N gives -N.
    ///
    /// # Panics
    /// If the command has panicked.
    pub async fn exit_code(&mut self) -> i32 {
        let status = within("the command to end", self.child.wait()).await.expect("the child can be waited for");
        eventually("the outputs to end", async || self.outputs_have_ended()).await;
        assert!(!self.stderr().contains("panicked at"), "the command panicked");
        status.code().unwrap_or_else(|| -status.signal().unwrap_or_default())
    }

    /// Sends a signal and returns [`Self::exit_code`].
    pub async fn stop(&mut self, signal: &str) -> i32 {
        self.signal(signal).await;
        self.exit_code().await
    }

    fn outputs_have_ended(&self) -> bool {
        self.stdout.reader.is_finished() && self.stderr.reader.is_finished()
    }
}

impl Drop for Process {
    #[expect(clippy::print_stderr, reason = "the test harness shows it beside the failure")]
    fn drop(&mut self) {
        // A child that has not been waited for still owns the id of its group.
        if let Some(pid) = self.child.id() {
            // After a failure, `kill_on_drop` still ends the command itself.
            let _ = std::process::Command::new("sh").args(["-c", &format!("kill -s KILL -- -{pid}")]).output();
        }
        if std::thread::panicking() {
            let (args, stdout, stderr) = (&self.args, self.stdout(), self.stderr());
            eprintln!("--- stdout of {args:?} ---\n{}--- stderr ---\n{}--- end ---", end(&stdout), end(&stderr));
        }
    }
}

/// The last 4 kB of a text.
fn end(text: &str) -> &str {
    &text[text.ceil_char_boundary(text.len().saturating_sub(4_000))..]
}

/// A stored entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The text.
    pub line: String,
    /// Nanoseconds since 1970.
    pub timestamp: i64,
    /// Labels of the stream.
    pub labels: BTreeMap<String, String>,
    /// Structured metadata.
    pub metadata: BTreeMap<String, String>,
}

impl Entry {
    /// Value of a stream label; empty if it is absent.
    #[must_use]
    pub fn label(&self, name: &str) -> &str {
        self.labels.get(name).map_or("", String::as_str)
    }

    /// Value of structured metadata; empty if it is absent.
    #[must_use]
    pub fn meta(&self, name: &str) -> &str {
        self.metadata.get(name).map_or("", String::as_str)
    }
}

/// Texts of entries.
#[must_use]
pub fn texts(entries: &[Entry]) -> Vec<&str> {
    entries.iter().map(|entry| entry.line.as_str()).collect()
}

/// Reads all entries of `query` from a week ago to an hour ahead, oldest first.
///
/// # Panics
/// If the query fails, or if a whole page has one timestamp.
pub async fn entries(client: &Client, query: &str) -> Vec<Entry> {
    const HOUR: i64 = 3_600_000_000_000;
    const PAGE: usize = 5_000;
    let client = client.clone().header("X-Loki-Response-Encoding-Flags", "categorize-labels");
    let (mut start, end, limit) =
        (crate::now_ns() - 168 * HOUR, (crate::now_ns() + HOUR).to_string(), PAGE.to_string());
    let mut all = Vec::new();
    loop {
        let from = start.to_string();
        let params = [("query", query), ("start", &from), ("end", &end), ("limit", &limit), ("direction", "forward")];
        let mut page = parse_entries(&client.get_with("/loki/api/v1/query_range", &params).await.json());
        if page.len() < PAGE {
            all.append(&mut page);
            return all;
        }
        start = page[PAGE - 1].timestamp;
        assert_ne!(page[0].timestamp, start, "a page holds one timestamp only");
        all.extend(page.into_iter().filter(|entry| entry.timestamp < start));
    }
}

fn parse_entries(answer: &Value) -> Vec<Entry> {
    let pairs = |object: &Value| {
        object.as_object().into_iter().flatten().map(|(name, value)| (name.clone(), client::text(value))).collect()
    };
    let mut all = Vec::new();
    for stream in answer["data"]["result"].as_array().expect("result is a list") {
        all.extend(stream["values"].as_array().expect("values is a list").iter().map(|value| Entry {
            line: client::text(&value[1]),
            timestamp: client::nanoseconds(&value[0]),
            labels: pairs(&stream["stream"]),
            metadata: pairs(&value[2]["structuredMetadata"]),
        }));
    }
    all.sort_by_key(|entry| entry.timestamp);
    all
}

/// Waits until `query` has at least `count` entries, and returns all of them.
///
/// # Panics
/// After [`DEADLINE`], with the last entries.
pub async fn wait_for_entries(client: &Client, query: &str, count: usize) -> Vec<Entry> {
    let deadline = Instant::now() + DEADLINE;
    loop {
        let found = entries(client, query).await;
        if found.len() >= count {
            return found;
        }
        let stored = found.len();
        assert!(Instant::now() < deadline, "{query}: {stored} of {count} entries:\n{}", end(&texts(&found).join("\n")));
        tokio::time::sleep(QUERY_INTERVAL).await;
    }
}
