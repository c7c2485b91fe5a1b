//! Rules as their users see them: the API, and a server that receives alerts and samples.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::{Client, eventually};

/// The route that lists the states of rules.
pub const STATUS_PATH: &str = "/prometheus/api/v1/rules";

/// Posts a group into the namespace `tests`.
///
/// # Panics
/// If it is refused.
pub async fn post_group(client: &Client, group: &Value) {
    let reply = client.send("POST", "/loki/api/v1/rules/tests", &[], group.to_string()).await;
    assert_eq!(reply.status, 202, "{}", reply.text());
}

/// Returns the states of all rules by their names. Each has the `member` of its group.
pub async fn states(client: &Client) -> BTreeMap<String, Value> {
    let status = client.get(STATUS_PATH).await.json();
    let mut states = BTreeMap::new();
    for group in items(&status["data"]["groups"]) {
        for rule in items(&group["rules"]) {
            let mut rule = rule.clone();
            rule["member"] = group["member"].clone();
            states.insert(rule["name"].as_str().unwrap_or_default().to_owned(), rule);
        }
    }
    states
}

/// Waits until a key of a rule has a value, and returns the rule.
pub async fn wait_for(client: &Client, rule: &str, key: &str, value: impl Into<Value>) -> Value {
    let value = value.into();
    let mut found = Value::Null;
    eventually(&format!("{key} of {rule} to be {value}"), async || {
        found = states(client).await.remove(rule).unwrap_or_default();
        found[key] == value
    })
    .await;
    found
}

/// Returns the items of a list. Other values have none.
#[must_use]
pub fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

#[derive(Default)]
struct Received {
    /// Paths and bodies.
    posts: Vec<(String, Bytes)>,
    is_down: bool,
}

/// An HTTP server on loopback that keeps all posts.
pub struct Sink {
    addr: SocketAddr,
    received: Arc<Mutex<Received>>,
    _server: JoinSet<()>,
}

impl Sink {
    /// Starts one on a free port.
    ///
    /// # Panics
    /// If there is none.
    pub async fn start() -> Self {
        Self::start_on(SocketAddr::from(([127, 0, 0, 1], 0))).await
    }

    /// Starts one on an address, as soon as no other test uses that.
    ///
    /// # Panics
    /// After [`crate::DEADLINE`].
    pub async fn start_on(addr: SocketAddr) -> Self {
        let mut listener = None;
        eventually(&format!("{addr} to be free"), async || {
            listener = TcpListener::bind(addr).await.ok();
            listener.is_some()
        })
        .await;
        let listener = listener.expect("the address was free");
        let addr = listener.local_addr().expect("the socket is bound");
        let received = Arc::<Mutex<Received>>::default();

        let mut server = JoinSet::new();
        server.spawn(serve(listener, Arc::clone(&received)));
        Self { addr, received, _server: server }
    }

    /// Returns the address of a path such as `/hook`.
    #[must_use]
    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.addr)
    }

    /// While it is down, it answers 503 and keeps nothing.
    pub fn set_down(&self, is_down: bool) {
        self.received.lock().is_down = is_down;
    }

    /// Returns the JSON bodies that were posted to a path.
    #[must_use]
    pub fn bodies(&self, path: &str) -> Vec<Value> {
        self.raw_bodies(path).iter().map(|body| serde_json::from_slice(body).unwrap_or_default()).collect()
    }

    /// Returns the bodies that were posted to a path.
    #[must_use]
    pub fn raw_bodies(&self, path: &str) -> Vec<Bytes> {
        let received = self.received.lock();
        let posts = received.posts.iter().filter(|(other, _)| other == path);
        posts.map(|(_, body)| body.clone()).collect()
    }

    /// Returns the alerts of a rule in all messages to a webhook at `/hook`.
    #[must_use]
    pub fn alerts(&self, rule: &str) -> Vec<Value> {
        let bodies = self.bodies("/hook");
        let alerts = bodies.iter().flat_map(|body| items(&body["alerts"]));
        alerts.filter(|alert| alert["labels"]["alertname"] == rule).cloned().collect()
    }

    /// Waits for an alert of a rule with a `status` at that webhook, and returns the first.
    pub async fn wait_for(&self, rule: &str, status: &str) -> Value {
        let find = || self.alerts(rule).into_iter().find(|alert| alert["status"] == status);
        eventually(&format!("{rule} to be {status} at the webhook"), async || find().is_some()).await;
        find().unwrap_or_default()
    }
}

async fn serve(listener: TcpListener, received: Arc<Mutex<Received>>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        let received = Arc::clone(&received);
        let service = service_fn(move |request| keep(Arc::clone(&received), request));
        connections.spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

async fn keep(
    received: Arc<Mutex<Received>>,
    request: Request<Incoming>,
) -> Result<Response<Empty<Bytes>>, Infallible> {
    let path = request.uri().path().to_owned();
    let body = request.into_body().collect().await;

    let mut received = received.lock();
    let mut response = Response::new(Empty::new());
    match body {
        Ok(body) if !received.is_down => received.posts.push((path, body.to_bytes())),
        _ => *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE,
    }
    Ok(response)
}
