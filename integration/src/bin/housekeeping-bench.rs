//! Measures rounds of the compactor that have nothing to do. The script
//! `integration/housekeeping-bench` lists the arguments.
//!
//! The store is a minimal S3 in memory, so that only the chosen latency counts. Each day has one
//! block, old enough to be examined as an orphan. Retention and the size limit are enabled.
//!
//! Invariant: figures are printed only if the round had no failure and counted the bytes of all
//! blocks.

#![expect(clippy::print_stdout, reason = "the figures are the output")]

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::fmt::Write as _;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use serde_json::json;
use tailwater_integration::{Server, ServerConfig, now_ns};
use tokio::net::TcpListener;

const DAY: i64 = 86_400_000_000_000;

/// Size of each block according to its manifest.
const BLOCK_BYTES: usize = 1000;

/// Number of entries in a page of a listing.
const PAGE: usize = 1000;

const SINGLE: &str = "auth_enabled: true\nlimits_config: {retention_period: 3650d}\nstorage: {max_bytes: 1000GB}\n\
    compactor: {compaction_interval: 3s, retention_enabled: true}\n";

const MEMBER: &str = "server: {grpc_listen_address: 127.0.0.1, grpc_listen_port: 0}\n\
    memberlist: {bind_addr: [127.0.0.1], bind_port: 0}\n";

#[derive(Default)]
struct Store {
    /// Content and version by key.
    objects: BTreeMap<String, (Bytes, u64)>,
    versions: u64,
    /// Number of requests by kind.
    requests: BTreeMap<&'static str, usize>,
}

impl Store {
    fn with_catalog(tenants: usize, days: usize) -> Self {
        let (mut store, today) = (Self::default(), now_ns() / DAY);
        for tenant in (0..tenants).map(|n| format!("tenant{n}")) {
            let mut dates = Vec::new();
            for start in (1..=days as i64).map(|ago| (today - ago) * DAY) {
                let date = jiff::Timestamp::from_nanosecond(start.into()).expect("a recent time").strftime("%F");
                let (date, id) = (date.to_string(), format!("{:026}", store.versions + 1));
                let block = json!({
                    "id": id, "day": date, "min": start, "max": start, "lines": 1, "raw_bytes": BLOCK_BYTES,
                    "bytes": BLOCK_BYTES, "streams": 1, "level": 1, "created": start,
                    "logs": [{"log": id, "first": 1, "last": 1}],
                });
                let manifest = json!({
                    "version": 1, "tenant": tenant, "day": date, "change": id, "covered": {&id: 1}, "blocks": [block],
                });
                store.put(format!("{tenant}/{date}/{start}-{start}-{id}.blk"), Bytes::new());
                store.put(format!("{tenant}/{date}/manifest.json"), manifest.to_string().into());
                dates.push(date);
            }
            let listed = json!({"version": 1, "tenant": tenant, "change": format!("{:026}", 1), "days": dates});
            store.put(format!("{tenant}/tenant.json"), listed.to_string().into());
        }
        store
    }

    fn put(&mut self, key: String, content: Bytes) -> u64 {
        self.versions += 1;
        self.objects.insert(key, (content, self.versions));
        self.versions
    }

    /// Returns status, version and body of the response.
    fn answer(&mut self, request: &Parts, body: Bytes) -> (u16, u64, Bytes) {
        let key = request.uri.path().trim_start_matches("/logs").trim_start_matches('/');
        let kind = match request.method {
            Method::PUT => "writes",
            _ if key.is_empty() => "listings",
            _ if key.ends_with("manifest.json") => "reads of manifests",
            _ => "other reads",
        };
        *self.requests.entry(kind).or_default() += 1;
        let found = self.objects.get(key).cloned();
        let matches = |name| {
            let tag = request.headers.get(name)?;
            Some(found.as_ref().is_some_and(|(_, version)| tag == "*" || *tag == format!("\"{version}\"")))
        };
        match (kind, matches("if-match"), matches("if-none-match")) {
            ("writes", Some(false), _) | ("writes", _, Some(true)) => (412, 0, Bytes::new()),
            ("writes", ..) => (200, self.put(key.to_owned(), body), Bytes::new()),
            ("listings", ..) => (200, 0, self.list(request.uri.query().unwrap_or_default()).into()),
            (_, _, Some(true)) => (304, 0, Bytes::new()),
            _ => found.map_or((404, 0, Bytes::new()), |(content, version)| (200, version, content)),
        }
    }

    fn list(&self, query: &str) -> String {
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let query: HashMap<_, _> =
            pairs.map(|(name, value)| (name, percent_decode_str(value).decode_utf8_lossy())).collect();
        let prefix = query.get("prefix").map_or("", |prefix| prefix);
        let mut after = query.get("continuation-token").map_or(prefix, |token| token).to_owned();
        let mut xml = String::new();
        for _ in 0..PAGE {
            let next = self.objects.range::<str, _>((Bound::Excluded(after.as_str()), Bound::Unbounded)).next();
            let Some((key, (content, version))) = next.filter(|(key, _)| key.starts_with(prefix)) else {
                return format!("<ListBucketResult>{xml}</ListBucketResult>");
            };
            let folder = key[prefix.len()..].split_once('/').filter(|_| query.contains_key("delimiter"));
            let written = if let Some((folder, _)) = folder {
                after = format!("{prefix}{folder}/~");
                write!(xml, "<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>")
            } else {
                after.clone_from(key);
                write!(
                    xml,
                    "<Contents><Key>{key}</Key><LastModified>2020-01-01T00:00:00Z</LastModified>\
                     <ETag>\"{version}\"</ETag><Size>{}</Size></Contents>",
                    content.len()
                )
            };
            written.expect("strings take any text");
        }
        format!("<ListBucketResult>{xml}<NextContinuationToken>{after}</NextContinuationToken></ListBucketResult>")
    }
}

async fn serve(listener: TcpListener, store: Arc<Mutex<Store>>, latency: Duration) {
    while let Ok((socket, _)) = listener.accept().await {
        let store = Arc::clone(&store);
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let store = Arc::clone(&store);
            async move {
                let (request, body) = request.into_parts();
                let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
                tokio::time::sleep(latency).await;
                let (status, version, body) = store.lock().answer(&request, body);
                let response = Response::builder()
                    .status(status)
                    .header("etag", format!("\"{version}\""))
                    .header("content-length", body.len())
                    .header("last-modified", "Fri, 01 Jan 2021 00:00:00 GMT");
                Ok::<_, Infallible>(response.body(Full::new(body)).expect("valid headers"))
            }
        });
        tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(socket), service));
    }
}

async fn metric(server: &Server, name: &str) -> f64 {
    let (text, name) = (server.client().get("/metrics").await.text(), format!("tailwater_{name} "));
    text.lines().find_map(|line| line.strip_prefix(&name)?.parse().ok()).expect("the server has the metric")
}

#[tokio::main]
async fn main() {
    let args: Vec<usize> = std::env::args().skip(1).map(|text| text.parse().expect("a number")).collect();
    let [tenants, days, millis] =
        [(0, 1000), (1, 30), (2, 30)].map(|(at, default)| args.get(at).copied().unwrap_or(default));
    let store = Arc::new(Mutex::new(Store::with_catalog(tenants, days)));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let endpoint = format!("http://{}", listener.local_addr().expect("it is bound"));
    tokio::spawn(serve(listener, Arc::clone(&store), Duration::from_millis(millis as u64)));
    println!("{tenants} tenants x {days} days, {millis} ms per request; requests of round 1 include the start");
    for (name, member) in [("single process", ""), ("cluster", MEMBER)] {
        let config = ServerConfig::new(&format!("{SINGLE}{member}"))
            .arg("--storage-url")
            .arg("s3://logs")
            .env("AWS_ACCESS_KEY_ID", "key")
            .env("AWS_SECRET_ACCESS_KEY", "secret")
            .env("AWS_ENDPOINT_URL", &endpoint)
            .env("AWS_ALLOW_HTTP", "true");
        let mut server = config.start().await;
        for round in [1.0, 2.0] {
            while metric(&server, "housekeeping_rounds_total").await < round {
                server.assert_healthy();
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
            let requests = std::mem::take(&mut store.lock().requests);
            for name in ["housekeeping_failures_total", "housekeeping_unfinished_tenants"] {
                assert_eq!(metric(&server, name).await, 0.0, "{name}: {}", server.log());
            }
            assert_eq!(metric(&server, "stored_bytes").await, (tenants * days * BLOCK_BYTES) as f64);
            let (seconds, resident) =
                (metric(&server, "housekeeping_last_round_seconds").await, server.resident_bytes() >> 20);
            println!("{name}, round {round}: {seconds:.1} s, {resident} MiB resident, {requests:?}");
        }
        server.kill().await;
    }
}
