//! Requests to a namespace within the time limit of a command, and the command's output.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tailwater_model::format::format_duration;
use tailwater_source::kubernetes::{Api, path};
use tailwater_source::{KubernetesOptions, SourceError, request_target};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::{Error, ErrorKind};

/// Attempts of a change that others keep overtaking.
const MAX_ATTEMPTS: u32 = 20;
const CONFLICT_DELAY: Duration = Duration::from_millis(20);
const PAGE_SIZE: &str = "500";
const DEFAULT_WAIT_LIMIT: Duration = Duration::from_secs(90);

/// The text that a command prints. It may contain text of the cluster.
#[derive(Clone, Copy, Debug)]
pub enum Output<'a> {
    /// A step, for standard error.
    Note(&'a str),
    /// A problem that stops nothing.
    Warning(&'a str),
    /// The changes of a dry run, for standard output.
    Diff(&'a str),
}

/// A kind of object, as the paths of the API name it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Resource {
    /// Empty for the core group.
    group: &'static str,
    plural: &'static str,
}

impl Resource {
    pub(crate) const fn new(group: &'static str, plural: &'static str) -> Self {
        Self { group, plural }
    }

    /// The right that `verb` needs, for messages.
    fn right(self, verb: &str) -> String {
        format!("{verb} {}", self.plural)
    }
}

pub(crate) const PODS: Resource = Resource::new("", "pods");
pub(crate) const SERVICES: Resource = Resource::new("", "services");
pub(crate) const SECRETS: Resource = Resource::new("", "secrets");
pub(crate) const CONFIG_MAPS: Resource = Resource::new("", "configmaps");
pub(crate) const EVENTS: Resource = Resource::new("", "events");
pub(crate) const LIMIT_RANGES: Resource = Resource::new("", "limitranges");
pub(crate) const NAMESPACES: Resource = Resource::new("", "namespaces");
pub(crate) const NODES: Resource = Resource::new("", "nodes");
pub(crate) const QUOTAS: Resource = Resource::new("", "resourcequotas");
pub(crate) const REPLICA_SETS: Resource = Resource::new("apps", "replicasets");
pub(crate) const REVIEWS: Resource = Resource::new("authorization.k8s.io", "selfsubjectaccessreviews");

/// The text of a string value. Empty for any other value.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub(crate) fn name_of(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

/// The metadata of an object that we make.
pub(crate) fn metadata(name: &str, role: &str) -> Value {
    json!({"name": name, "labels": {"app.kubernetes.io/managed-by": "logtap", "app.kubernetes.io/name": role}})
}

/// Takes a missing object for a success.
pub(crate) fn if_found<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// A namespace of a cluster.
pub struct Cluster {
    pub(crate) api: Arc<Api>,
    limit: Duration,
    deadline: Cell<Instant>,
    wait_limit: Duration,
    interrupt: RefCell<CancellationToken>,
    print: Box<dyn Fn(Output<'_>)>,
    noted: RefCell<BTreeSet<&'static str>>,
}

impl Cluster {
    /// Finds the cluster as kubectl does. All later requests together may take `limit`.
    ///
    /// # Errors
    /// There is no kubeconfig, or the cluster does not answer.
    pub async fn connect(
        options: &KubernetesOptions,
        limit: Duration,
        print: impl Fn(Output<'_>) + 'static,
    ) -> Result<Self, Error> {
        let deadline = Instant::now() + limit;
        let connecting = Api::connect(options);
        let api = timeout_at(deadline, connecting).await.map_err(|_| timed_out(limit))??;

        Ok(Self {
            api: Arc::new(api),
            limit,
            deadline: Cell::new(deadline),
            wait_limit: DEFAULT_WAIT_LIMIT,
            interrupt: RefCell::default(),
            print: Box::new(print),
            noted: RefCell::default(),
        })
    }

    /// Sets the time for which pods may make no progress. Zero turns the waits for pods off.
    #[must_use]
    pub fn with_wait_limit(self, limit: Option<Duration>) -> Self {
        Self { wait_limit: limit.unwrap_or(DEFAULT_WAIT_LIMIT), ..self }
    }

    /// Sets the signal that ends a wait. Requests are never interrupted, so their effect is known.
    #[must_use]
    pub fn with_interrupt(self, interrupt: CancellationToken) -> Self {
        Self { interrupt: RefCell::new(interrupt), ..self }
    }

    pub(crate) fn interrupt(&self) -> CancellationToken {
        self.interrupt.borrow().clone()
    }

    /// Lets the waits of a rollback run if the user has interrupted the command before it.
    pub(crate) fn forget_interrupt(&self) {
        if self.interrupt().is_cancelled() {
            self.interrupt.take();
        }
    }

    pub(crate) fn wait_limit(&self) -> Duration {
        self.wait_limit
    }

    pub(crate) fn waits(&self) -> bool {
        !self.wait_limit.is_zero()
    }

    /// The end of a message about a wait that has reached its limit.
    pub(crate) fn wait_advice(&self) -> String {
        format!("after {}; --wait allows more", format_duration(self.wait_limit))
    }

    /// The name of the namespace.
    pub fn namespace(&self) -> &str {
        &self.api.namespace
    }

    /// Gives the next requests the whole time limit again.
    pub fn renew_limit(&self) {
        self.deadline.set(Instant::now() + self.limit);
    }

    pub(crate) fn note(&self, text: impl AsRef<str>) {
        (self.print)(Output::Note(text.as_ref()));
    }

    pub(crate) fn note_once(&self, text: &'static str) {
        if self.noted.borrow_mut().insert(text) {
            self.note(text);
        }
    }

    pub(crate) fn warn(&self, text: impl AsRef<str>) {
        (self.print)(Output::Warning(text.as_ref()));
    }

    /// Prints the change of a dry run as a unified diff of YAML. `Null` is an object that is
    /// missing.
    pub(crate) fn show(&self, title: &str, before: &Value, after: &Value) {
        let before = diffable_yaml(before);
        let after = diffable_yaml(after);

        self.note(format!("[dry-run] {title}:"));
        let diff = similar::TextDiff::from_lines(&before, &after).unified_diff().header(title, title).to_string();
        (self.print)(Output::Diff(&diff));
    }

    /// Sends a request, and again while the cluster is busy.
    pub(crate) async fn call(
        &self,
        method: &str,
        target: &str,
        body: Option<&Value>,
        right: &str,
    ) -> Result<Value, Error> {
        let attempts = async {
            loop {
                match self.api.call(method, target, body, right).await {
                    Err(SourceError { status: Some(429), delay, .. }) => {
                        sleep(delay.unwrap_or(Duration::from_secs(1))).await
                    }
                    result => return result,
                }
            }
        };

        let answer = timeout_at(self.deadline.get(), Box::pin(attempts)).await.map_err(|_| timed_out(self.limit))?;
        Ok(answer?)
    }

    fn collection(&self, resource: Resource) -> String {
        let is_cluster_wide = [NAMESPACES, NODES, REVIEWS].contains(&resource);
        let namespace = if is_cluster_wide { "" } else { self.namespace() };
        path(resource.group, namespace, resource.plural)
    }

    pub(crate) fn object(&self, resource: Resource, name: &str) -> Result<String, Error> {
        let is_name = name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "-.".contains(c));
        if !is_name {
            return Err(Error::new(ErrorKind::Usage, format!("{name:?} is no name of an object in Kubernetes")));
        }

        Ok(format!("{}/{name}", self.collection(resource)))
    }

    pub(crate) async fn get(&self, resource: Resource, name: &str) -> Result<Value, Error> {
        self.call("GET", &self.object(resource, name)?, None, &resource.right("get")).await
    }

    /// All pages of the objects that have the labels.
    pub(crate) async fn list(&self, resource: Resource, labels: &str) -> Result<Vec<Value>, Error> {
        self.list_where(resource, ("labelSelector", labels)).await
    }

    pub(crate) async fn list_where(&self, resource: Resource, selector: (&str, &str)) -> Result<Vec<Value>, Error> {
        let mut all = Vec::new();
        let mut next = String::new();
        loop {
            let query = [selector, ("limit", PAGE_SIZE), ("continue", &next)];
            let target = request_target(&self.collection(resource), &query);
            let page = self.call("GET", &target, None, &resource.right("list")).await?;
            all.extend_from_slice(items(&page["items"]));

            text(&page["metadata"]["continue"]).clone_into(&mut next);
            if next.is_empty() {
                return Ok(all);
            }
        }
    }

    pub(crate) async fn create(&self, resource: Resource, object: &Value) -> Result<Value, Error> {
        self.call("POST", &self.collection(resource), Some(object), &resource.right("create")).await
    }

    /// Asks whether the cluster would create an object.
    pub(crate) async fn try_create(&self, resource: Resource, object: &Value) -> Result<(), Error> {
        let target = request_target(&self.collection(resource), &[("dryRun", "All")]);
        self.call("POST", &target, Some(object), &resource.right("create")).await.map(drop)
    }

    pub(crate) async fn last_lines(&self, pod: &str, container: &str, count: u32) -> Result<String, Error> {
        let request = Box::pin(self.api.last_lines(pod, container, count));
        Ok(timeout_at(self.deadline.get(), request).await.map_err(|_| timed_out(self.limit))??)
    }

    /// Deletes an object if it exists, without a grace period.
    pub(crate) async fn delete_at_once(&self, resource: Resource, name: &str) -> Result<(), Error> {
        let target = request_target(&self.object(resource, name)?, &[("gracePeriodSeconds", "0")]);
        if_found(self.call("DELETE", &target, None, &resource.right("delete")).await).map(drop)
    }

    /// Deletes an object if it exists. With a `uid`, another object of its name is an error.
    pub(crate) async fn delete(&self, resource: Resource, name: &str, uid: &str) -> Result<bool, Error> {
        let options = (!uid.is_empty())
            .then(|| json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": uid}}));

        let target = self.object(resource, name)?;
        let result = self.call("DELETE", &target, options.as_ref(), &resource.right("delete")).await;
        Ok(if_found(result)?.is_some())
    }

    /// Changes the newest copy of an object, again if somebody else has changed that meanwhile.
    /// Returns the stored object, or `None` if `change` has left it as it was.
    pub(crate) async fn update(
        &self,
        resource: Resource,
        name: &str,
        mut change: impl FnMut(&mut Value) -> Result<(), Error>,
    ) -> Result<Option<Value>, Error> {
        let mut attempt = 1;
        loop {
            let before = self.get(resource, name).await?;
            let mut object = before.clone();
            change(&mut object)?;
            if object == before {
                return Ok(None);
            }

            let target = self.object(resource, name)?;
            match self.call("PUT", &target, Some(&object), &resource.right("update")).await {
                Err(Error { kind: ErrorKind::Conflict, .. }) if attempt < MAX_ATTEMPTS => {
                    sleep(CONFLICT_DELAY * attempt).await
                }
                result => return result.map(Some),
            }
            attempt += 1;
        }
    }
}

/// An object without the fields that the cluster keeps for itself.
fn diffable_yaml(object: &Value) -> String {
    let Some(mut fields) = object.as_object().cloned() else { return String::new() };
    fields.remove("status");
    if let Some(metadata) = fields.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("managedFields");
    }

    // Scripts look for a sign with a space after it.
    let yaml = serde_saphyr::to_string(&Value::Object(fields)).unwrap_or_default();
    yaml.lines().map(|line| format!(" {line}\n")).collect()
}

fn timed_out(limit: Duration) -> Error {
    let limit = format_duration(limit);
    Error::new(ErrorKind::Network, format!("timed out: the cluster did not respond within {limit}; raise --timeout"))
}
