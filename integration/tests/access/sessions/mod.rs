//! Streaming sessions and agents, with the real agent and with a scripted one.

mod agents;
mod clusters;
mod filters;
mod requests;

use std::collections::VecDeque;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::{Value, json};
use tailwater_integration::client::target;
use tailwater_integration::server::command;
use tailwater_integration::tail::TailEvent;
use tailwater_integration::{Client, Pairs, Reply, Tail, eventually};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::support::{JSON, Setup, entry, token};

/// Also has the tokens `agent`, `other-agent` and `colleague` for `shop`.
fn setup() -> Setup {
    let entries = [("agent", "agent"), ("other-agent", "agent"), ("colleague", "read")];
    Setup::new().tokens(&entries.map(|(name, role)| entry(name, role, &["shop"])).concat())
}

async fn post(client: &Client, verb: &str, body: &Value) -> Reply {
    client.send("POST", &format!("/api/v1/stream/{verb}"), JSON, body.to_string()).await
}

/// Starts a session and returns its ID.
async fn start(client: &Client, body: &Value) -> String {
    let reply = post(client, "start", body).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json()["session"]["id"].as_str().unwrap().to_owned()
}

async fn session(client: &Client, id: &str) -> Value {
    let reply = client.get(&format!("/api/v1/stream/sessions/{id}")).await;
    if reply.status == 404 { Value::Null } else { reply.json()["session"].clone() }
}

fn error(reply: &Reply) -> Value {
    serde_json::from_str(&reply.text()).unwrap()
}

/// Status and code of a refusal.
fn refusal(reply: &Reply) -> (u16, String) {
    (reply.status, error(reply)["code"].as_str().unwrap_or_default().to_owned())
}

/// Waits until the only agent has a status, and returns it.
async fn agent_with_status(client: &Client, status: &str) -> Value {
    let mut agent = Value::Null;
    eventually("the status of the agent", async || {
        agent = client.get("/api/v1/agents").await.json()["agents"][0].clone();
        agent["status"] == status
    })
    .await;
    agent
}

/// A WebSocket whose frames are messages, or arrays of them.
struct Socket {
    tail: Tail,
    messages: VecDeque<Value>,
}

impl Socket {
    async fn open(client: &Client, path: &str, params: Pairs<'_>) -> Result<Self, Reply> {
        Ok(Self { tail: Tail::open(client, &target(path, params)).await?, messages: VecDeque::new() })
    }

    async fn join(client: &Client, id: &str, params: Pairs<'_>) -> Self {
        let opened = Self::open(client, &format!("/api/v1/stream/ws/{id}"), params).await;
        opened.unwrap_or_else(|reply| panic!("{} {}", reply.status, reply.text()))
    }

    async fn try_next(&mut self) -> Result<Value, TailEvent> {
        loop {
            if let Some(message) = self.messages.pop_front() {
                return Ok(message);
            }
            match self.tail.event().await {
                TailEvent::Frame(Value::Array(messages)) => self.messages.extend(messages),
                TailEvent::Frame(message) => return Ok(message),
                TailEvent::Ping(_) => {}
                end => return Err(end),
            }
        }
    }

    async fn next(&mut self) -> Value {
        self.try_next().await.unwrap()
    }

    /// Skips messages up to the first whose field has a value.
    async fn until(&mut self, field: &str, value: &str) -> Value {
        loop {
            let message = self.next().await;
            if message[field] == value {
                return message;
            }
        }
    }

    /// The texts of the next messages, which must be lines.
    async fn lines(&mut self, count: usize) -> Vec<String> {
        let mut lines = Vec::new();
        while lines.len() < count {
            let message = self.next().await;
            lines.push(message["message"].as_str().unwrap_or_else(|| panic!("{message}")).to_owned());
        }
        lines
    }

    /// Skips messages up to the close frame. Returns its code and reason.
    async fn closed(&mut self) -> (u16, String) {
        loop {
            match self.try_next().await {
                Ok(_) => {}
                Err(TailEvent::Closed(code, reason)) => return (code, reason),
                Err(end) => panic!("{end:?}"),
            }
        }
    }

    async fn send(&mut self, message: &Value) {
        self.tail.send_text(&message.to_string()).await;
    }

    async fn set_filter(&mut self, filter: &Value) {
        self.send(&json!({ "type": "set_filter", "filter": filter })).await;
    }

    /// Connects as an agent that the test plays, and sends its `hello`.
    async fn hello(client: &Client, id: &str, labels: &Value) -> Self {
        let mut socket = Self::open(client, "/api/v1/agents/connect", &[]).await.unwrap();
        let hello = json!({"type": "hello", "protocol": 2, "agent_id": id, "name": "edge", "labels": labels, "sources": ["nginx"]});
        socket.send(&hello).await;
        socket
    }
}

/// `tailwater agent`, named `edge`, which follows `app.log`.
struct Agent {
    folder: tempfile::TempDir,
    args: Vec<String>,
    process: Option<tokio::process::Child>,
}

impl Agent {
    fn start(addr: SocketAddr, flags: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let [file, state] = ["app.log", "state"].map(|name| folder.path().join(name).display().to_string());
        std::fs::write(&file, "").unwrap();
        let (addr, token) = (format!("http://{addr}"), token("agent"));
        let args = [
            "agent",
            &file,
            "--from-start",
            "--state",
            &state,
            "--name",
            "edge",
            "--addr",
            &addr,
            "--bearer-token",
            &token,
        ];
        let mut agent =
            Self { folder, args: args.iter().chain(flags).map(|arg| (*arg).to_owned()).collect(), process: None };
        agent.spawn();
        agent
    }

    fn spawn(&mut self) {
        let log = std::fs::File::create(self.folder.path().join("errors")).unwrap();
        let mut command = command(&self.args);
        self.process =
            Some(command.env("NO_PROXY", "*").stdin(Stdio::null()).stderr(log).kill_on_drop(true).spawn().unwrap());
    }

    async fn kill(&mut self) {
        self.process.take().unwrap().kill().await.unwrap();
    }

    fn file(&self) -> PathBuf {
        self.folder.path().join("app.log")
    }

    fn write(&self, lines: &str) {
        append(&self.file(), lines);
    }

    fn errors(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("errors")).unwrap()
    }
}

fn append(file: &std::path::Path, lines: &str) {
    std::fs::OpenOptions::new().append(true).open(file).unwrap().write_all(lines.as_bytes()).unwrap();
}

/// A TCP proxy that counts bytes, and cuts its connections on request.
struct Link {
    addr: SocketAddr,
    cuts: watch::Sender<()>,
    bytes: Arc<AtomicU64>,
}

impl Link {
    async fn to(server: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let link = Self { addr: listener.local_addr().unwrap(), cuts: watch::Sender::default(), bytes: Arc::default() };
        let (cuts, bytes) = (link.cuts.clone(), Arc::clone(&link.bytes));
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let (mut cut, bytes) = (cuts.subscribe(), Arc::clone(&bytes));
                tokio::spawn(async move {
                    let mut server = TcpStream::connect(server).await.ok()?;
                    let (mut up, mut down) = (vec![0; 16 << 10], vec![0; 16 << 10]);
                    loop {
                        let (to, data) = tokio::select! {
                            _ = cut.changed() => return None::<()>,
                            read = client.read(&mut up) => (&mut server, &up[..read.ok().filter(|n| *n > 0)?]),
                            read = server.read(&mut down) => (&mut client, &down[..read.ok().filter(|n| *n > 0)?]),
                        };
                        bytes.fetch_add(data.len() as u64, Ordering::Relaxed);
                        to.write_all(data).await.ok()?;
                    }
                });
            }
        });
        link
    }
}
