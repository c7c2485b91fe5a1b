//! A fake Kubernetes API server, for tests without root and for faults that a real one does not
//! show on demand. It serves pods, their logs, the objects of taps and forwarded ports over plain
//! HTTP on loopback. It understands only the requests that Tailwater makes.
//!
//! Invariants:
//! * Pods change only when a test changes them. No controller makes pods.
//! * A call of [`ApiServer::update`] is atomic and causes at most one watch event. Tests therefore
//!   choose which states a client can see.
//! * Resource version `n` is the state after the first `n - 1` changes.

mod forward;
mod http;
mod kubelet;
mod logs;
mod objects;
mod pod;
mod pods;
mod selector;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Instant;

pub use pod::{LogFailure, Pod};
use serde_json::{Value, json};
use tokio::sync::watch;

/// Namespace of the kubeconfig's context, and of pods and objects that name no other.
pub const NAMESPACE: &str = "shop";

/// Delay that [`Refusal::Busy`] demands.
pub const RETRY_AFTER: std::time::Duration = std::time::Duration::from_secs(1);

/// The way in which a streamed response ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// A last chunk, as after a timeout or the death of a kubelet.
    Normal,
    /// A closed connection, in the middle of the next line if there is one.
    Cut,
}

/// A temporary error status.
#[derive(Clone, Copy, Debug)]
pub enum Refusal {
    /// 410.
    Expired,
    /// 429 with [`RETRY_AFTER`].
    Busy,
    /// 409, since a controller has written the object.
    Conflict,
}

/// A change of a pod. `None` means that the pod does not exist.
struct Change {
    before: Option<Value>,
    after: Option<Value>,
}

#[derive(Default)]
struct State {
    minor_version: u32,
    /// All pods, including deleted ones, whose open logs continue.
    pods: Vec<Pod>,
    objects: objects::Objects,
    /// The local ports that stand for pods, by the pod's name.
    forwards: HashMap<String, SocketAddr>,
    /// Raised to break the open tunnels.
    tunnel_breaks: usize,
    changes: Vec<Change>,
    oldest_version: usize,
    page_size: Option<usize>,
    watches_paused: bool,
    watch_ends: Vec<End>,
    forbidden: Vec<String>,
    refusals: Vec<(String, Refusal)>,
    requests: Vec<(String, Instant)>,
}

impl State {
    fn version(&self) -> usize {
        self.changes.len() + 1
    }

    /// Index of the newest pod of this name.
    fn find(&self, namespace: &str, name: &str) -> Option<usize> {
        self.pods.iter().rposition(|pod| pod.namespace == namespace && pod.name == name)
    }

    fn record(&mut self, index: usize, before: Option<Value>) {
        if self.pods[index].object() != before {
            self.pods[index].version = self.version() + 1;
            self.changes.push(Change { before, after: self.pods[index].object() });
        }
    }
}

/// The server. Dropping it closes all connections.
pub struct ApiServer {
    addr: SocketAddr,
    state: watch::Sender<State>,
    folder: tempfile::TempDir,
    task: tokio::task::JoinHandle<()>,
}

impl ApiServer {
    /// Starts a server without pods on a free port.
    ///
    /// # Panics
    /// If it cannot listen or write its kubeconfig.
    pub async fn start() -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let addr = listener.local_addr().expect("a listener has an address");
        let state = watch::Sender::new(State { minor_version: 36, ..State::default() });
        let task = tokio::spawn(http::serve(listener, state.clone()));
        let server = Self { addr, state, folder: tempfile::tempdir().expect("a temporary folder"), task };
        server.write_kubeconfig(&json!({}));
        server.put(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}}));
        server
    }

    /// Path of a kubeconfig with the contexts [`NAMESPACE`] (current) and `office`. Each has the
    /// namespace of its name.
    #[must_use]
    pub fn kubeconfig(&self) -> PathBuf {
        self.folder.path().join("kubeconfig")
    }

    /// Writes the kubeconfig with the credentials `user`, which the server ignores.
    ///
    /// # Panics
    /// If the file cannot be written.
    pub fn write_kubeconfig(&self, user: &Value) {
        let context = |name| json!({"name": name, "context": {"cluster": "fake", "user": "tester", "namespace": name}});
        let config = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": NAMESPACE,
            "contexts": [context(NAMESPACE), context("office")],
            "clusters": [{"name": "fake", "cluster": {"server": format!("http://{}", self.addr)}}],
            "users": [{"name": "tester", "user": user}],
        });
        std::fs::write(self.kubeconfig(), config.to_string()).expect("a writable temporary folder");
    }

    /// Creates the pod `NAME` or `NAMESPACE/NAME` with a container `app` that has not started.
    pub fn create(&self, name: &str, script: impl FnOnce(&mut Pod) -> &mut Pod) {
        let (namespace, name) = name.split_once('/').unwrap_or((NAMESPACE, name));
        self.state.send_modify(|state| {
            let index = state.pods.len();
            state.pods.push(Pod::new(namespace, name, format!("uid-{index}")));
            script(&mut state.pods[index]);
            state.record(index, None);
        });
    }

    /// Changes the newest pod of this name, beginning with its container `app`.
    ///
    /// # Panics
    /// If there never was such a pod.
    pub fn update(&self, name: &str, script: impl FnOnce(&mut Pod) -> &mut Pod) {
        let (namespace, name) = name.split_once('/').unwrap_or((NAMESPACE, name));
        self.state.send_modify(|state| {
            let index = state.find(namespace, name).expect("the test has created the pod");
            let before = state.pods[index].object();
            script(state.pods[index].container("app"));
            state.record(index, before);
        });
    }

    /// Stores an object as an administrator would, in [`NAMESPACE`] unless it names another.
    pub fn put(&self, object: Value) {
        self.state.send_modify(|state| drop(state.objects.insert(NAMESPACE, object)));
    }

    /// The stored objects of a resource such as `roles`, in all namespaces.
    #[must_use]
    pub fn objects(&self, resource: &str) -> Vec<Value> {
        self.state.borrow().objects.all(resource).cloned().collect()
    }

    /// Leads the tunnels to a pod to a local port. Without one they fail.
    pub fn forward(&self, pod: &str, to: Option<SocketAddr>) {
        self.state.send_modify(|state| match to {
            Some(address) => drop(state.forwards.insert(pod.to_owned(), address)),
            None => drop(state.forwards.remove(pod)),
        });
    }

    /// Closes the open tunnels without a word.
    pub fn break_tunnels(&self) {
        self.state.send_modify(|state| state.tunnel_breaks += 1);
    }

    /// Acts as Kubernetes 1.`minor`. Before 1.29 a followed log goes silent at a rotation.
    pub fn set_minor_version(&self, minor: u32) {
        self.state.send_modify(|state| state.minor_version = minor);
    }

    /// Lowers the `limit` of lists that have one.
    pub fn set_page_size(&self, pods: usize) {
        self.state.send_modify(|state| state.page_size = Some(pods));
    }

    /// Withholds all watch events until [`Self::end_watches`].
    pub fn pause_watches(&self) {
        self.state.send_modify(|state| state.watches_paused = true);
    }

    /// Ends the open watches without the events that they have not yet sent.
    pub fn end_watches(&self, end: End) {
        self.state.send_modify(|state| {
            state.watch_ends.push(end);
            state.watches_paused = false;
        });
    }

    /// Expires all resource versions but the current one.
    pub fn compact(&self) {
        self.state.send_modify(|state| state.oldest_version = state.version());
    }

    /// Withdraws a right such as `watch pods` or `get pods/log`, or with a name as in
    /// `update deployments till`.
    pub fn forbid(&self, right: &str) {
        self.state.send_modify(|state| state.forbidden.push(right.to_owned()));
    }

    /// Refuses the next request that contains `part`, as in [`Self::requests`].
    pub fn refuse_once(&self, part: &str, refusal: Refusal) {
        self.state.send_modify(|state| state.refusals.push((part.to_owned(), refusal)));
    }

    /// Arrival times of the requests whose `VERB RESOURCE NAME?QUERY` contains `part`.
    #[must_use]
    pub fn requests(&self, part: &str) -> Vec<Instant> {
        self.state.borrow().requests.iter().filter(|(text, _)| text.contains(part)).map(|(_, time)| *time).collect()
    }

    /// Waits until `count` requests with `part` have been answered or have begun to stream.
    pub async fn wait_for_requests(&self, part: &str, count: usize) {
        crate::eventually(&format!("{count} of `{part}`"), async || self.requests(part).len() >= count).await;
    }
}

impl Drop for ApiServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}
