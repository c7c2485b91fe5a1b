//! An object store that fails on command, in its own process.
//!
//! The program is `s3-server` of this crate, which documents the commands. It ends when its
//! [`S3Server`] is dropped.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::Notify;

use crate::{ServerConfig, within};

const BUCKET: &str = "logs";
const ACCESS_KEY: &str = "tailwater-test";
const SECRET_KEY: &str = "tailwater-test-secret";

/// Maximum number of unread output lines. The oldest ones are dropped.
const MAX_OUTPUT_LINES: usize = 10_000;

#[derive(Default)]
struct StoreOutput {
    lines: Mutex<VecDeque<String>>,
    line_added: Notify,
}

/// A running object store.
pub struct S3Server {
    // Ends the process when it is dropped.
    _child: Child,
    commands: ChildStdin,
    output: Arc<StoreOutput>,
    url: String,
    folder: tempfile::TempDir,
}

impl S3Server {
    /// Starts a store that requires signed requests. `program` is
    /// `env!("CARGO_BIN_EXE_s3-server")`.
    ///
    /// # Panics
    /// If it does not start.
    pub async fn start(program: &str) -> Self {
        Self::run(Command::new(program).env("S3_ACCESS_KEY", ACCESS_KEY).env("S3_SECRET_KEY", SECRET_KEY)).await
    }

    /// Starts a store that listens on another address, for nodes in network namespaces.
    ///
    /// # Panics
    /// If it does not start.
    pub async fn start_on(program: &str, ip: std::net::IpAddr) -> Self {
        let mut command = Command::new(program);
        command.env("S3_ACCESS_KEY", ACCESS_KEY).env("S3_SECRET_KEY", SECRET_KEY).env("S3_LISTEN_IP", ip.to_string());
        Self::run(&mut command).await
    }

    /// Starts a store that accepts unsigned requests.
    ///
    /// # Panics
    /// If it does not start.
    pub async fn start_open(program: &str) -> Self {
        Self::run(Command::new(program).env_remove("S3_ACCESS_KEY")).await
    }

    async fn run(command: &mut Command) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        std::fs::create_dir(folder.path().join(BUCKET)).expect("the folder is writable");
        command.arg(folder.path()).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().expect("the store can be run");
        let output = Arc::new(StoreOutput::default());
        let mut lines = BufReader::new(child.stdout.take().expect("stdout is piped")).lines();
        let reader_output = output.clone();
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                let mut lines = reader_output.lines.lock();
                lines.push_back(line);
                if lines.len() > MAX_OUTPUT_LINES {
                    lines.pop_front();
                }
                drop(lines);
                reader_output.line_added.notify_one();
            }
        });
        let commands = child.stdin.take().expect("stdin is piped");
        let mut store = Self { _child: child, commands, output, url: String::new(), folder };
        store.url = store.next_output("listening ").await;
        store
    }

    /// Sets a fault, for example `slow 400 PUT .blk`, or `ok` for none. It is in force when this
    /// returns.
    ///
    /// # Panics
    /// If the store has ended.
    pub async fn set_fault(&mut self, command: &str) {
        let line = format!("{command}\n");
        self.commands.write_all(line.as_bytes()).await.expect("the store runs");
        let set = self.next_output("set ").await;
        assert_eq!(set, command);
    }

    /// Waits for a request that a fault applied to, since the last call or the last
    /// [`Self::set_fault`]. Returns `METHOD PATH`.
    ///
    /// # Panics
    /// After [`crate::DEADLINE`].
    pub async fn wait_for_fault(&mut self) -> String {
        self.next_output("! ").await
    }

    /// Ends the fault, and returns `METHOD PATH` of the requests that it applied to.
    ///
    /// # Panics
    /// If the store has ended.
    pub async fn end_fault(&mut self) -> Vec<String> {
        self.commands.write_all(b"ok\n").await.expect("the store runs");
        let mut requests = Vec::new();
        loop {
            let line = self.next_output("").await;
            if line == "set ok" {
                return requests;
            }
            requests.extend(line.strip_prefix("! ").map(str::to_owned));
        }
    }

    /// Returns the rest of the next output line with this prefix and drops the lines before it.
    async fn next_output(&self, prefix: &str) -> String {
        let line = async {
            loop {
                while let Some(line) = self.output.lines.lock().pop_front() {
                    if let Some(rest) = line.strip_prefix(prefix) {
                        return rest.to_owned();
                    }
                }
                self.output.line_added.notified().await;
            }
        };
        within(&format!("the store to say {prefix:?}"), line).await
    }

    /// URL without a slash at the end.
    #[must_use]
    pub fn endpoint(&self) -> &str {
        &self.url
    }

    /// Path of the bucket on [`Self::endpoint`], with a slash before and after.
    #[must_use]
    pub fn bucket(&self) -> String {
        format!("/{BUCKET}/")
    }

    /// The bucket with its credentials, as Loki's configuration names it.
    #[must_use]
    pub fn loki_url(&self) -> String {
        format!("s3://{ACCESS_KEY}:{SECRET_KEY}@{}/{BUCKET}", self.url.trim_start_matches("http://"))
    }

    /// Configuration of servers that store their blocks here, below the prefix `here`.
    #[must_use]
    pub fn server_config(&self, yaml: &str) -> ServerConfig {
        let config = ServerConfig::new(yaml).arg("--storage-url").arg(format!("s3://{BUCKET}/here"));
        self.environment().into_iter().fold(config, |config, (name, value)| config.env(name, value))
    }

    /// Environment variables with which clients reach this store.
    #[must_use]
    pub fn environment(&self) -> [(&str, &str); 5] {
        [
            ("AWS_ACCESS_KEY_ID", ACCESS_KEY),
            ("AWS_SECRET_ACCESS_KEY", SECRET_KEY),
            ("AWS_REGION", "us-east-1"),
            ("AWS_ENDPOINT_URL", &self.url),
            ("AWS_ALLOW_HTTP", "true"),
        ]
    }

    /// Folder with the objects of the servers that [`Self::server_config`] configures.
    #[must_use]
    pub fn store_folder(&self) -> PathBuf {
        self.folder.path().join(BUCKET).join("here")
    }

    /// Files of the objects whose names have this suffix.
    #[must_use]
    pub fn objects(&self, ends: &str) -> Vec<PathBuf> {
        files(&self.folder.path().join(BUCKET), ends)
    }
}

/// Returns the files below a folder whose names have this suffix, sorted; none if the folder does
/// not exist.
#[must_use]
pub fn files(folder: &Path, ends: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        // Files may disappear at any time.
        for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
            match entry.file_type() {
                Ok(kind) if kind.is_dir() => folders.push(entry.path()),
                Ok(_) if entry.file_name().to_string_lossy().ends_with(ends) => found.push(entry.path()),
                _ => {}
            }
        }
    }
    found.sort();
    found
}
