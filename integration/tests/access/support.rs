//! Tokens, configurations and requests that the modules share.
//!
//! Invariant: a token follows from its name, so tests refer to tokens by name.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use ring::digest::{SHA256, SHA512, digest};
use serde_json::{Value, json};
use tailwater_integration::cluster::Settings;
use tailwater_integration::lines::TestRng;
use tailwater_integration::read::metric;
use tailwater_integration::s3::S3Server;
use tailwater_integration::server::{command, signal};
use tailwater_integration::tail::TailEvent;
use tailwater_integration::{Batch, Client, Cluster, Pairs, Reply, Server, ServerConfig, Tail, eventually, within};

/// A route that needs the right `read` and no parameter.
pub(crate) const LABELS: &str = "/loki/api/v1/labels";
/// Selector of every stream of the tests.
pub(crate) const ALL: &str = r#"{app=~".+"}"#;
/// Header of a JSON body.
pub(crate) const JSON: Pairs<'static> = &[("Content-Type", "application/json")];
pub(crate) const SECOND: i64 = 1_000_000_000;

const BASE_62: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// Appends the checksum to the first 44 characters of a token.
pub(crate) fn with_checksum(head: &str) -> String {
    let mut crc = flate2::Crc::new();
    crc.update(head.as_bytes());
    let digit = |place| char::from(BASE_62[(crc.sum() / 62_u32.pow(place) % 62) as usize]);
    head.chars().chain((0..6).rev().map(digit)).collect()
}

pub(crate) fn token(name: &str) -> String {
    let bytes = digest(&SHA512, name.as_bytes());
    let random: String = bytes.as_ref()[..40].iter().map(|byte| char::from(BASE_62[usize::from(byte % 62)])).collect();
    with_checksum(&format!("twt_{random}"))
}

/// Public part of a token.
pub(crate) fn id(token: &str) -> &str {
    &token[4..12]
}

/// SHA-256 in hexadecimal digits.
pub(crate) fn sha256(text: &str) -> String {
    digest(&SHA256, text.as_bytes()).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Six lines of a tokens file.
pub(crate) fn entry(name: &str, role: &str, tenants: &[&str]) -> String {
    let token = token(name);
    let (id, hash, tenants) = (id(&token), sha256(&token), json!(tenants));
    format!(
        "  - id: {id}\n    name: {name}\n    hash: sha256:{hash}\n    role: {role}\n    tenants: {tenants}\n    \
         created: 2020-01-01T00:00:00Z\n"
    )
}

/// Replaces a file in one step. Only its owner may read the new one.
pub(crate) fn replace_file(path: &Path, text: &str) {
    let mut file = tempfile::NamedTempFile::new_in(path.parent().unwrap()).unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file.persist(path).unwrap();
}

async fn start_cluster(settings: Settings, ingesters: usize, queriers: usize) -> Cluster {
    let store = S3Server::start(env!("CARGO_BIN_EXE_s3-server")).await;
    let mut cluster = Cluster::new(store, settings).with_admin_token(&token("admin"));
    cluster.populate(ingesters, queriers).await;
    cluster
}

/// Settings and tokens file of servers with access control. It must outlive them.
pub(crate) struct Setup {
    folder: tempfile::TempDir,
    settings: Settings,
    roles: Value,
    tokens: String,
}

impl Setup {
    /// Has the token `admin` for all tenants, and the tokens `read` and `push` for `shop`.
    pub(crate) fn new() -> Self {
        let settings = Settings::with_wide_limits().set("ingester", "wal: {sync: os}");
        let tokens = "version: 1\ntokens:\n".to_owned();
        let setup = Self { folder: tempfile::tempdir().unwrap(), settings, roles: json!({}), tokens };
        let file = format!("tokens_file: {}", setup.tokens_file().display());
        let entries =
            [entry("admin", "admin", &["*"]), entry("read", "read", &["shop"]), entry("push", "push", &["shop"])];
        setup.set("auth", &file).tokens(&entries.concat())
    }

    /// Adds or replaces a setting.
    pub(crate) fn set(mut self, section: &str, line: &str) -> Self {
        self.settings = self.settings.set(section, line);
        self
    }

    /// Appends text to the tokens file.
    pub(crate) fn tokens(mut self, entries: &str) -> Self {
        self.tokens.push_str(entries);
        replace_file(&self.tokens_file(), &self.tokens);
        self
    }

    /// Adds a role, and a token of the same name for `shop`.
    pub(crate) fn role(mut self, name: &str, role: Value) -> Self {
        self.roles[name] = role;
        let roles = format!("roles: {}", self.roles);
        self.set("auth", &roles).tokens(&entry(name, name, &["shop"]))
    }

    /// Limits the log to what [`evict`] and [`move_to_blocks`] displace.
    pub(crate) fn with_small_log(self) -> Self {
        self.set("ingester", "log_memory_mb: 1").set("ingester", "wal: {sync: os, segment_mb: 1, keep_mb: 0}")
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(crate) fn tokens_file(&self) -> PathBuf {
        self.path("tokens.yaml")
    }

    pub(crate) fn settings(&self) -> Settings {
        self.settings.clone()
    }

    pub(crate) fn yaml(&self) -> String {
        self.settings.yaml()
    }

    pub(crate) fn config(&self) -> ServerConfig {
        ServerConfig::new(&self.yaml())
    }

    pub(crate) async fn start(&self) -> Server {
        self.config().start().await
    }

    /// Starts ingesters `i0`, `i1`… and queriers `q0`, `q1`…
    pub(crate) async fn cluster(&self, ingesters: usize, queriers: usize) -> Cluster {
        start_cluster(self.settings.clone().set("cluster", "secret: tailwater-test-secret"), ingesters, queriers).await
    }

    /// Like [`Self::cluster`], for settings with mutual TLS.
    pub(crate) async fn cluster_without_secret(&self, ingesters: usize, queriers: usize) -> Cluster {
        start_cluster(self.settings.clone(), ingesters, queriers).await
    }

    /// Runs a server that must refuse to start, and returns its message.
    pub(crate) async fn refusal(&self, flags: &[&str]) -> String {
        let (file, data) = (self.path("config.yaml"), self.path("data"));
        replace_file(&file, &self.yaml());
        let paths = ["--config", file.to_str().unwrap(), "--data-dir", data.to_str().unwrap()];
        let output = run(&[&["serve", "--http-listen", "127.0.0.1:0"], &paths[..], flags].concat(), &[]).await;
        assert!(!output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    }
}

/// Client with the token of this name, and without a tenant header.
pub(crate) fn holder(server: &Server, name: &str) -> Client {
    server.client().bearer(&token(name))
}

/// Client with the token `admin`.
pub(crate) fn admin(server: &Server, tenant: &str) -> Client {
    server.tenant(tenant).bearer(&token("admin"))
}

/// Status and text, without a final line feed.
pub(crate) fn outcome(reply: &Reply) -> (u16, String) {
    (reply.status, reply.text().trim_end().to_owned())
}

#[track_caller]
pub(crate) fn assert_refused(reply: &Reply, status: u16, text: &str) {
    assert_eq!(outcome(reply), (status, text.to_owned()));
}

/// Status of the handshake of a tail of all streams.
pub(crate) async fn upgrade(client: &Client, params: Pairs<'_>) -> u16 {
    client.try_tail(&[&[("query", ALL)], params].concat()).await.map_or_else(|reply| reply.status, |_| 101)
}

/// Returns the next frame, with or without lines.
pub(crate) async fn next_frame(tail: &mut Tail) -> Value {
    loop {
        match tail.event().await {
            TailEvent::Frame(frame) => return frame,
            TailEvent::Ping(_) => {}
            end => panic!("the tail ended: {end:?}"),
        }
    }
}

/// Texts of the lines of a query, oldest first.
pub(crate) async fn texts(client: &Client, query: &str) -> Vec<String> {
    client.lines(query).await.into_iter().map(|line| line.line).collect()
}

/// Labels and values of an instant query.
pub(crate) async fn vector(client: &Client, query: &str) -> Value {
    let answer = client.get_with("/loki/api/v1/query", &[("query", query)]).await.json();
    answer["data"]["result"].as_array().unwrap().iter().map(|one| json!([one["metric"], one["value"][1]])).collect()
}

pub(crate) async fn flush(server: &Server) {
    assert_eq!(outcome(&holder(server, "admin").send("POST", "/flush", &[], "").await), (204, String::new()));
}

/// Displaces all entries from the memory of a small log, so that reads use its segments.
pub(crate) async fn evict(server: &Server) {
    let mut rng = TestRng::new(1);
    let incompressible: String = (0..12_500).map(|_| format!("{:016x}", rng.next())).collect();
    for _ in 0..7 {
        admin(server, "filler").push_ok(&Batch::one(r#"{app="filler"}"#, &incompressible)).await;
    }
}

/// Removes all entries from a small log, so that reads use blocks.
pub(crate) async fn move_to_blocks(server: &Server) {
    let trimmed = async || metric(&holder(server, "admin"), "tailwater_wal_trimmed_segments_total").await;
    let before = trimmed().await;
    evict(server).await;
    flush(server).await;
    eventually("a trimmed log", async || trimmed().await > before).await;
}

/// Kills a server and starts it again.
pub(crate) async fn restart(server: Server) -> Server {
    let config = server.home().clone();
    server.kill().await;
    config.start().await
}

/// Makes a server read its files again. It may not have done so when this returns.
pub(crate) async fn reload(server: &Server) {
    signal(server.pid(), "HUP").await;
}

pub(crate) async fn sign_in(client: &Client, token: &str) -> Reply {
    client.send("POST", "/session", JSON, json!({"token": token}).to_string()).await
}

/// Signs in and returns the value of the header `Cookie`.
pub(crate) async fn cookie(server: &Server, token: &str) -> String {
    let reply = sign_in(&server.client(), token).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.header("set-cookie").split(';').next().unwrap().to_owned()
}

pub(crate) async fn ticket(client: &Client) -> String {
    let answer = client.send("POST", "/api/v1/ticket", &[], "").await.json();
    assert_eq!(answer["expires_in"], 30);
    answer["ticket"].as_str().unwrap().to_owned()
}

/// Records of the audit file in the data folder that are of this event.
pub(crate) fn audited(server: &Server, event: &str) -> Vec<Value> {
    let text = std::fs::read_to_string(server.home().data().join("audit.jsonl")).unwrap_or_default();
    let whole = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    whole.map(|line| serde_json::from_str::<Value>(line).unwrap()).filter(|record| record["event"] == event).collect()
}

/// Asserts that an object has the fields of `expected`, beside others.
#[track_caller]
pub(crate) fn assert_fields(object: &Value, expected: &Value) {
    for (name, value) in expected.as_object().unwrap() {
        assert_eq!(&object[name], value, "{name} of {object}");
    }
}

/// Runs a command of the binary to its end.
pub(crate) async fn run(args: &[&str], environment: Pairs<'_>) -> Output {
    within("a command", command(args).envs(environment.iter().copied()).stdin(Stdio::null()).output()).await.unwrap()
}

/// Standard output of a command that must have succeeded.
#[track_caller]
pub(crate) fn stdout(output: &Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout.clone()).unwrap()
}

/// Sends one gRPC message and returns the status code of the call.
pub(crate) async fn grpc(addr: SocketAddr, method: &str, metadata: Pairs<'_>, message: &[u8]) -> u8 {
    let call = async {
        let stream = TokioIo::new(tokio::net::TcpStream::connect(addr).await.unwrap());
        let (mut sender, connection) =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
        tokio::spawn(connection);
        let headers = [("content-type", "application/grpc"), ("te", "trailers")].iter().chain(metadata);
        let request = hyper::Request::post(format!("http://{addr}/{method}"));
        let request = headers.fold(request, |request, (name, value)| request.header(*name, *value));
        let body = Bytes::from([&[0], &(message.len() as u32).to_be_bytes()[..], message].concat());
        let (head, body) = sender.send_request(request.body(Full::new(body)).unwrap()).await.unwrap().into_parts();
        let status = match head.headers.get("grpc-status") {
            Some(status) => status.clone(),
            None => body.collect().await.unwrap().trailers().expect("a call ends with trailers")["grpc-status"].clone(),
        };
        status.to_str().unwrap().parse().unwrap()
    };
    within("a gRPC call", call).await
}
