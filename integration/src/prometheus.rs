//! The real Prometheus and Alertmanager, on loopback.

use std::process::Stdio;

use serde_json::Value;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::{Client, ReservedPort, eventually, skip};

/// A running program with its folder.
pub struct Engine {
    port: ReservedPort,
    _process: Child,
    _folder: TempDir,
}

impl Engine {
    /// Starts a Prometheus that takes remote write and scrapes nothing. Returns `None` after it has
    /// reported that the test is skipped.
    pub async fn prometheus(test: &str) -> Option<Self> {
        Self::start(test, "prometheus", "{}", &["--web.enable-remote-write-receiver", "--storage.tsdb.path=data"]).await
    }

    /// Starts an Alertmanager without peers and receivers, likewise.
    pub async fn alertmanager(test: &str) -> Option<Self> {
        let config = "{route: {receiver: nobody}, receivers: [{name: nobody}]}";
        Self::start(test, "prometheus-alertmanager", config, &["--cluster.listen-address=", "--storage.path=data"])
            .await
    }

    async fn start(test: &str, program: &str, config: &str, flags: &[&str]) -> Option<Self> {
        let folder = tempfile::tempdir().expect("a temporary folder");
        std::fs::write(folder.path().join("config.yaml"), config).expect("the folder is writable");
        let port = ReservedPort::any();

        let mut command = Command::new(program);
        command.args(flags).arg("--config.file=config.yaml").arg(format!("--web.listen-address={}", port.addr));
        command.current_dir(folder.path()).stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
        let Ok(process) = command.spawn() else {
            skip(test, &format!("it needs {program}, from the Debian package of that name"));
            return None;
        };

        let engine = Self { port, _process: process, _folder: folder };
        let client = engine.client();
        let is_ready =
            async || client.try_send("GET", "/-/ready", &[], "".into()).await.is_ok_and(|reply| reply.status == 200);
        eventually(&format!("{program} to be ready"), is_ready).await;
        Some(engine)
    }

    /// Returns its address.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.port.addr)
    }

    /// Returns a client of its API.
    #[must_use]
    pub fn client(&self) -> Client {
        Client::new(self.port.addr)
    }

    /// Returns the times in seconds and the values of the last hour of a Prometheus' only series
    /// that matches a selector.
    pub async fn samples(&self, selector: &str) -> Vec<(f64, f64)> {
        let answer = self.client().get_with("/api/v1/query", &[("query", &format!("{selector}[1h]"))]).await.json();
        let sample = |pair: &Value| Some((pair[0].as_f64()?, pair[1].as_str()?.parse().ok()?));
        crate::rules::items(&answer["data"]["result"][0]["values"]).iter().filter_map(sample).collect()
    }
}
