//! An environment that reaches only local servers, and small stand-ins for services.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tailwater_integration::collector::Project;
use tailwater_integration::read::RangeQuery;
use tailwater_integration::{Batch, Server, ServerConfig, eventually, now_ns};
use tokio::net::TcpListener;

pub(crate) const STREAM: &str = r#"{app="shop"}"#;

pub(crate) const DAY_NS: i64 = 24 * 3600 * 1_000_000_000;

/// Answers requests on a free port until the test ends.
pub(crate) async fn serve(answer: impl Fn(&Request<Bytes>) -> Response<Bytes> + Send + Sync + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let answer = Arc::new(answer);

    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let answer = Arc::clone(&answer);
            let service = service_fn(move |request: Request<Incoming>| {
                let answer = Arc::clone(&answer);
                async move {
                    let (head, body) = request.into_parts();
                    let response = match body.collect().await {
                        Ok(body) => answer(&Request::from_parts(head, body.to_bytes())),
                        Err(_) => reply(400, ""),
                    };
                    Ok::<_, Infallible>(response.map(Full::new))
                }
            });
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(socket), service));
        }
    });
    addr
}

pub(crate) fn reply(status: u16, body: impl Into<Bytes>) -> Response<Bytes> {
    Response::builder().status(status).body(body.into()).unwrap()
}

pub(crate) fn header<'a>(request: &'a Request<Bytes>, name: &str) -> Option<&'a str> {
    request.headers().get(name).map(|value| value.to_str().unwrap())
}

/// The variables and the home of a user.
#[derive(Clone)]
pub(crate) struct User {
    pub(crate) project: Project,
    variables: Vec<(String, String)>,
}

impl User {
    /// A user without credentials, on a machine whose metadata services know no role.
    pub(crate) async fn new() -> Self {
        let metadata = serve(|_| reply(404, "")).await.to_string();
        let project = Project::new();
        let home = project.home().display().to_string();

        Self { project, variables: Vec::new() }.with(&[
            ("HOME", &home),
            ("AWS_METADATA_ENDPOINT", &format!("http://{metadata}")),
            ("AZURE_MSI_ENDPOINT", &format!("http://{metadata}")),
            ("GCE_METADATA_HOST", &metadata),
            ("GCE_METADATA_IP", &metadata),
        ])
    }

    pub(crate) fn with(&self, variables: &[(&str, &str)]) -> Self {
        let mut user = self.clone();
        for (name, value) in variables {
            user.project = user.project.env(name, value);
            user.variables.push(((*name).to_owned(), (*value).to_owned()));
        }
        user
    }

    /// Writes a file of the project, and returns its path.
    pub(crate) fn file(&self, name: &str, content: &str) -> String {
        self.project.write(name, content);
        self.project.path(name).display().to_string()
    }

    /// A server with an empty data folder.
    pub(crate) fn server(&self, url: &str, yaml: &str) -> ServerConfig {
        self.server_by_file(yaml).arg("--storage-url").arg(url)
    }

    /// A server whose file names its store.
    pub(crate) fn server_by_file(&self, yaml: &str) -> ServerConfig {
        self.variables.iter().fold(ServerConfig::new(yaml), |config, (name, value)| config.env(name, value))
    }

    /// Runs a command whose arguments have no spaces, and returns all its output.
    pub(crate) async fn run(&self, command: &str, code: i32) -> String {
        let process = self.project.run(&command.split(' ').collect::<Vec<_>>(), code).await;
        process.stdout() + &process.stderr()
    }

    /// Creates the capture `capture` with one line.
    pub(crate) fn write_capture(&self) {
        let line = r#"{"ts":"2026-03-01T10:00:00Z","labels":{"app":"shop"},"msg":"captured"}"#;
        self.project.write("capture/2026-03-01T100000-000.jsonl", format!("{line}\n"));
    }

    /// Sends a capture to a bucket and back.
    pub(crate) async fn assert_capture_travels(&self, url: &str) {
        self.write_capture();
        self.run(&format!("capture upload capture --to {url}"), 0).await;
        self.run(&format!("capture download {url} -o fetched"), 0).await;

        assert_has(&self.run("capture grep captured fetched", 0).await, &["captured"]);
        std::fs::remove_dir_all(self.project.path("fetched")).unwrap();
    }
}

#[track_caller]
pub(crate) fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in: {text}");
    }
}

pub(crate) async fn assert_not_ready(server: &Server, reason: &str) {
    let client = server.client();
    eventually(reason, async || {
        let reply = client.get("/ready").await;
        reply.status == 503 && reply.text().contains(reason)
    })
    .await;
}

pub(crate) async fn flush(server: &Server) {
    let reply = server.client().send("POST", "/flush", &[], "").await;
    assert_eq!(reply.status, 204, "{}", reply.text());
}

pub(crate) async fn store_line(server: &Server, line: &str) {
    server.client().push_ok(&Batch::one(STREAM, line)).await;
    flush(server).await;
}

/// All lines, sorted by their text.
pub(crate) async fn lines(server: &Server) -> Vec<String> {
    let query = RangeQuery { start: now_ns() - 7 * DAY_NS, ..RangeQuery::all(STREAM) };
    let answer = query.read(&server.client()).await.unwrap_or_else(|reply| panic!("{}", reply.text()));
    assert!(answer.warnings.is_empty(), "{:?}", answer.warnings);

    let mut lines: Vec<_> = answer.lines.into_iter().map(|line| line.line).collect();
    lines.sort();
    lines
}
