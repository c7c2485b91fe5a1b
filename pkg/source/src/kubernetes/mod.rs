//! Finds pods by list and watch, and starts a reader for each of their containers.
//!
//! A pod is identified by its UID, because names are used again.

mod api;
mod container;
mod discovery;
mod objects;
mod selection;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use serde_json::value::RawValue;
use tailwater_model::Backoff;
use tailwater_model::format::format_count;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

pub use self::api::{Api, Connection, path};
use self::container::{ContainerReader, Handover};
pub use self::discovery::{PodDiscovery, discover_pods};
use self::objects::Pod;
pub use self::objects::selector_text;
pub(crate) use self::selection::Selection;
use crate::context::{BACKOFF, Context, SourceError};
use crate::http::{JsonLines, parse, target};
use crate::sink::Claim;
use crate::timed::forget_missing;
use crate::{NoticeKind, Options};

/// The server is asked to end a watch after this time. One that lasts much longer is dead.
const WATCH_TIME: Duration = Duration::from_secs(290);
const WATCH_MARGIN: Duration = Duration::from_secs(30);
/// Interval of lists without the right to watch. A watch that lasts this long counts as a success.
const LIST_INTERVAL: Duration = Duration::from_secs(5);
/// A pod that returns later is sent again, and its lines count once.
const MAX_IDLE_HANDOVERS: usize = 256;
const GONE: u16 = 410;
/// The beginning of the names of the containers of taps.
pub const FORWARDER_PREFIX: &str = "logtap-forwarder-";

#[derive(Deserialize)]
struct WatchEvent {
    #[serde(rename = "type")]
    kind: String,
    object: Box<RawValue>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    code: u16,
    message: String,
}

/// A selected pod. Dropping it tells its readers that it is deleted.
struct Known {
    pod: watch::Sender<Arc<Pod>>,
    containers: HashMap<String, Claim>,
}

struct Supervisor {
    context: Arc<Context>,
    selection: Selection,
    api: Option<Arc<Api>>,
    /// By UID. `None` for pods that are not selected.
    pods: HashMap<String, Option<Known>>,
    /// By pod and container, also for some that are no longer selected.
    handovers: HashMap<String, Handover>,
    readers: JoinSet<()>,
    has_listed: bool,
    may_watch: bool,
    backoff: Backoff,
}

/// The names of the selected services and pods. `None` if they cannot be known.
pub(crate) async fn services(selection: &Selection, options: &Options) -> Option<BTreeSet<String>> {
    let (api, mut names) = (Api::connect(&options.kubernetes).await.ok()?, BTreeSet::new());
    for pod in api.list_pods(&selection.label_selector(&api).await.ok()?, &selection.field_selector()).await.ok()?.items
    {
        if selection.includes(&api, &pod).await.ok()? {
            names.extend([pod.service_name().to_owned(), pod.metadata.name]);
        }
    }
    Some(names)
}

pub(crate) async fn run(context: Arc<Context>, selection: Selection) {
    context.mark_started();
    let mut supervisor = Supervisor {
        context: Arc::clone(&context),
        selection,
        api: None,
        pods: HashMap::new(),
        handovers: HashMap::new(),
        readers: JoinSet::new(),
        has_listed: false,
        may_watch: true,
        backoff: BACKOFF,
    };
    while let Some(Err(failure)) = context.sink.until_stopped(Box::pin(supervisor.follow())).await
        && context.retry(&context.name, failure, &mut supervisor.backoff).await
    {}
    while supervisor.readers.join_next().await.is_some() {}
}

impl Supervisor {
    /// Follows the pods until a request fails.
    async fn follow(&mut self) -> Result<(), SourceError> {
        let api = match &self.api {
            Some(api) => Arc::clone(api),
            None => Arc::clone(self.api.insert(Arc::new(Api::connect(&self.context.options.kubernetes).await?))),
        };
        let selector = self.selection.label_selector(&api).await?;
        loop {
            let failure = match self.compare_list(&api, &selector).await {
                Ok(_) if !self.context.options.follow => return Ok(()),
                Ok(_) if !self.may_watch => {
                    sleep(LIST_INTERVAL).await;
                    continue;
                }
                Ok(version) => match self.watch(&api, &selector, version).await {
                    Err(SourceError { status: Some(403 | 405), text, .. }) => {
                        let text = format!("listing the pods every 5 s, without the right to watch them: {text}");
                        self.context.sink.notify(NoticeKind::Warning, &self.context.name, text);
                        self.may_watch = false;
                        continue;
                    }
                    Err(failure) => failure,
                },
                Err(failure) => failure,
            };
            if failure.status != Some(GONE) {
                return Err(failure);
            }
            // The version is too old. Only a new list shows the deletions since.
            sleep(self.backoff.next_delay()).await;
        }
    }

    /// Returns the version of the list.
    async fn compare_list(&mut self, api: &Arc<Api>, selector: &str) -> Result<String, SourceError> {
        let list = api.list_pods(selector, &self.selection.field_selector()).await?;
        let uids: HashSet<_> = list.items.iter().map(|pod| pod.metadata.uid.as_str()).collect();
        self.pods.retain(|uid, _| uids.contains(uid.as_str()));
        if !self.has_listed {
            forget_missing(&self.context, |id| uids.contains(id.split('/').next().unwrap_or(id)));
            if self.context.options.kubernetes.only_new {
                self.pods.extend(old_pods(&list.items).map(|pod| (pod.metadata.uid.clone(), None)));
            }
        }
        for pod in list.items {
            self.apply(api, pod).await?;
        }
        if !std::mem::replace(&mut self.has_listed, true) {
            let place = if api.namespace.is_empty() {
                "all namespaces".to_owned()
            } else {
                format!("the namespace {}", api.namespace)
            };
            let (kind, text) = match self.pods.values().flatten().filter(|known| !known.containers.is_empty()).count() {
                0 if self.context.options.follow => {
                    (NoticeKind::Info, format!("no pods match in {place} yet, waiting"))
                }
                0 => (NoticeKind::Warning, format!("no pods match in {place}")),
                pods => (NoticeKind::Started, format!("reading {} in {place}", format_count(pods as u64, "pod"))),
            };
            self.context.sink.notify(kind, &self.context.name, text);
        }
        Ok(list.metadata.resource_version)
    }

    /// Watches from `version` on, over any number of connections.
    async fn watch(
        &mut self,
        api: &Arc<Api>,
        selector: &str,
        mut version: String,
    ) -> Result<std::convert::Infallible, SourceError> {
        loop {
            let parameters = [
                ("watch", "true"),
                ("allowWatchBookmarks", "true"),
                ("labelSelector", selector),
                ("fieldSelector", &self.selection.field_selector()),
                ("resourceVersion", &version),
                ("timeoutSeconds", &WATCH_TIME.as_secs().to_string()),
            ];
            let body =
                api.get(&target(&path("", &api.namespace, "pods"), &parameters), "watch pods", &api.namespace).await?;
            let (mut events, opened) = (JsonLines::new(body), Instant::now());
            while let Ok(Ok(Some(WatchEvent { kind, object }))) =
                timeout(WATCH_TIME + WATCH_MARGIN, events.next()).await
            {
                if kind == "ERROR" {
                    let Status { code, message } = parse(object.get().as_bytes())?;
                    return Err(SourceError {
                        status: Some(code),
                        ..SourceError::temporary(format!("the watch has failed: {message}"))
                    });
                }
                let pod: Pod = parse(object.get().as_bytes())?;
                let uid = pod.metadata.uid.clone();
                version.clone_from(&pod.metadata.resource_version);
                self.backoff.reset();
                if kind != "BOOKMARK" {
                    self.apply(api, pod).await?;
                }
                if kind == "DELETED" {
                    self.pods.remove(&uid);
                }
            }
            if opened.elapsed() < LIST_INTERVAL {
                sleep(self.backoff.next_delay()).await;
            }
        }
    }

    /// Passes the state of a pod to its readers, and starts those that it lacks.
    async fn apply(&mut self, api: &Arc<Api>, pod: Pod) -> Result<(), SourceError> {
        while self.readers.try_join_next().is_some() {}
        if self.handovers.len() > self.readers.len() + MAX_IDLE_HANDOVERS {
            self.handovers.retain(|_, handover| Arc::strong_count(handover) > 1);
        }
        let (pod, options) = (Arc::new(pod), &self.context.options.kubernetes);
        let (uid, spec) = (&pod.metadata.uid, &pod.spec);
        if !self.pods.contains_key(uid) {
            let known = || Known { pod: watch::Sender::new(Arc::clone(&pod)), containers: HashMap::new() };
            self.pods.insert(uid.clone(), self.selection.includes(api, &pod).await?.then(known));
        }
        let Some(Some(known)) = self.pods.get_mut(uid) else { return Ok(()) };
        known.pod.send_replace(Arc::clone(&pod));
        let init = spec
            .init_containers
            .iter()
            .filter(|init| !options.no_init || init.restart_policy.as_deref() == Some("Always"));
        for name in init.chain(&spec.containers).chain(&spec.ephemeral_containers).map(|container| &container.name) {
            if (options.containers.is_empty() || options.containers.contains(name))
                && !(options.session.is_some() && name.starts_with(FORWARDER_PREFIX))
                && let Some(claim) = self.context.sink.claim(&format!("{uid}/{name}"))
            {
                let handover = Arc::clone(self.handovers.entry(format!("{uid}/{name}")).or_default());
                known.containers.insert(name.clone(), claim);
                self.readers.spawn(
                    ContainerReader::new(&self.context, api, known.pod.subscribe(), name, !self.has_listed)
                        .run(handover),
                );
            }
        }
        Ok(())
    }
}

/// The pods that do not belong to the new side of a rollout in progress.
fn old_pods(pods: &[Pod]) -> impl Iterator<Item = &Pod> {
    // For each workload, the creation of the first pod of each revision.
    let mut workloads: HashMap<_, HashMap<&str, &str>> = HashMap::new();
    for pod in pods {
        let revisions = workloads.entry((&pod.metadata.namespace, pod.workload())).or_default();
        let created = revisions.entry(pod.revision()).or_insert(&pod.metadata.creation_timestamp);
        *created = (*created).min(&pod.metadata.creation_timestamp);
    }
    pods.iter().filter(move |pod| {
        let revisions = &workloads[&(&pod.metadata.namespace, pod.workload())];
        revisions.len() == 1 || revisions.values().any(|created| *created > revisions[pod.revision()])
    })
}
