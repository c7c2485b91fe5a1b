//! A project with a server behind a faulty proxy, and numbered lines.

use std::ops::Range;
use std::process::Stdio;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tailwater_integration::collector::{ALL, Entry, Process, Project, entries, texts, wait_for_entries};
use tailwater_integration::server::WIDE_LIMITS;
use tailwater_integration::{Client, Server, binary, eventually};
use tokio::net::TcpListener;

/// The proxy's treatment of pushes.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum Fault {
    #[default]
    None,
    /// Closes the connection.
    Away,
    /// Answers with this status.
    Status(u16),
    /// Passes the push on and never answers.
    NoAnswer,
}

#[derive(Default)]
struct Proxy {
    fault: Fault,
    /// Pushes since the fault was set.
    pushes: usize,
}

async fn forward(
    request: Request<Incoming>,
    server: Client,
    proxy: Arc<Mutex<Proxy>>,
) -> Result<Response<Full<Bytes>>, Box<dyn std::error::Error + Send + Sync>> {
    let (head, body) = request.into_parts();
    let body = body.collect().await?.to_bytes();
    let mut fault = Fault::None;
    if head.uri.path().ends_with("/push") {
        let mut proxy = proxy.lock();
        proxy.pushes += 1;
        fault = proxy.fault;
    }
    match fault {
        Fault::Away => return Err("away".into()),
        Fault::Status(status) => return Ok(Response::builder().status(status).body("not today".into())?),
        Fault::None | Fault::NoAnswer => {}
    }
    let names = ["content-type", "content-encoding", "x-scope-orgid", "x-tailwater-backfill"];
    let headers: Vec<_> =
        names.iter().filter_map(|&name| Some((name, head.headers.get(name)?.to_str().ok()?))).collect();
    let reply = server.try_send(head.method.as_str(), &head.uri.to_string(), &headers, body).await?;
    if fault == Fault::NoAnswer {
        std::future::pending::<()>().await;
    }
    Ok(Response::builder().status(reply.status).body(reply.body.into())?)
}

/// A project whose commands send to a server through a proxy.
pub(crate) struct Setup {
    pub(crate) project: Project,
    pub(crate) server: Server,
    /// URL of the proxy.
    pub(crate) url: String,
    proxy: Arc<Mutex<Proxy>>,
}

impl Setup {
    pub(crate) async fn new() -> Self {
        Self::with_config(WIDE_LIMITS).await
    }

    pub(crate) async fn with_config(yaml: &str) -> Self {
        let server = Server::with_config(yaml).await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (client, proxy) = (server.client(), Arc::<Mutex<Proxy>>::default());
        let shared = proxy.clone();
        let service = service_fn(move |request| forward(request, client.clone(), shared.clone()));
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(socket), service.clone()));
            }
        });
        Self { project: Project::new(), server, url, proxy }
    }

    pub(crate) fn set_fault(&self, fault: Fault) {
        *self.proxy.lock() = Proxy { fault, pushes: 0 };
    }

    /// Waits until `count` pushes have met the present fault.
    pub(crate) async fn wait_for_pushes(&self, count: usize) {
        eventually("pushes", async || self.proxy.lock().pushes >= count).await;
    }

    pub(crate) fn agent(&self, args: &[&str]) -> Process {
        self.project.spawn(&[&["agent", "--addr", &self.url], args].concat())
    }

    /// Starts `stream` with raw output.
    pub(crate) fn stream(&self, args: &[&str]) -> Process {
        self.project.spawn(&[&["stream", "--addr", &self.url, "-o", "raw"], args].concat())
    }

    /// Sends the present lines of sources with an agent, which must succeed.
    pub(crate) async fn send_once(&self, args: &[&str]) -> Process {
        ends(self.agent(&[&["--from-start", "--no-follow"], args].concat()), 0).await
    }

    /// Starts `stream` on a pseudo-terminal, with arguments for a shell. The screen is `stdout`.
    pub(crate) fn stream_on_terminal(&self, args: &str) -> Process {
        self.on_terminal(&format!("stream --addr {} {args}", self.url))
    }

    /// Like [`Self::stream_on_terminal`], for any command.
    pub(crate) fn on_terminal(&self, args: &str) -> Process {
        let line = format!(r#"stty rows 40 cols 160; exec "$BINARY" {args}"#);
        let mut script = self.project.program("script");
        script.args(["--quiet", "--return", "--flush", "--command", &line, "/dev/null"]).stdin(Stdio::piped());
        Process::spawn(script.env("TERM", "xterm").env("BINARY", std::path::absolute(binary::path()).unwrap()))
    }

    pub(crate) async fn stored(&self) -> Vec<Entry> {
        entries(&self.server.client(), ALL).await
    }

    /// Texts of the stored entries of one service.
    pub(crate) async fn stored_of(&self, service: &str) -> Vec<String> {
        let found = entries(&self.server.client(), &format!("{{service_name={service:?}}}")).await;
        found.into_iter().map(|entry| entry.line).collect()
    }

    pub(crate) async fn wait_for(&self, count: usize) -> Vec<Entry> {
        wait_for_entries(&self.server.client(), ALL, count).await
    }

    /// Waits for the numbered lines, ends the command, and checks that exactly those are stored.
    pub(crate) async fn finish(&self, mut command: Process, numbers: Range<usize>) {
        self.wait_for(numbers.len()).await;
        assert_eq!(command.stop("TERM").await, 0);
        assert_numbered(&texts(&self.stored().await), numbers);
    }
}

/// Waits for the end of a command and checks its exit code.
pub(crate) async fn ends(mut command: Process, code: i32) -> Process {
    assert_eq!(command.exit_code().await, code, "exit code");
    command
}

/// Lines such as `line 7`, with their newlines.
pub(crate) fn numbered(numbers: Range<usize>) -> String {
    numbers.map(|n| format!("line {n}\n")).collect()
}

/// Numbered lines of about 1 kB that do not compress well.
pub(crate) fn bulky(numbers: Range<usize>) -> String {
    let noise = |n: usize| format!("{:016x}", (n as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    numbers.map(|n| format!("line {n} {}\n", (n * 62..n * 62 + 62).map(noise).collect::<String>())).collect()
}

/// Checks that no numbered line is missing, repeated or out of order.
#[track_caller]
pub(crate) fn assert_numbered(lines: &[impl AsRef<str>], numbers: Range<usize>) {
    for (line, n) in lines.iter().map(AsRef::as_ref).zip(numbers.clone()) {
        assert!(line.split(' ').take(2).eq(["line", &n.to_string()]), "{line:.60} stands in place of line {n}");
    }
    assert_eq!(lines.len(), numbers.len(), "number of lines");
}

#[track_caller]
pub(crate) fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
}

/// Runs a shell script in the project.
pub(crate) async fn shell(project: &Project, script: &str) {
    ends(Process::spawn(project.program("sh").args(["-ec", script])), 0).await;
}
