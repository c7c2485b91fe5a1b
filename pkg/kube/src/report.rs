//! `check` and `status`. Their JSON is that of logtap, and scripts rely on it.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use serde::Serialize;
use serde_json::{Value, json};
use tailwater_model::format::format_duration;
use tailwater_source::kubernetes::FORWARDER_PREFIX;

use crate::cluster::{PODS, QUOTAS, REVIEWS, items, name_of, text};
use crate::target::Reach;
use crate::template::{self, TAPPED, TARGET, annotation};
use crate::workload::Workload;
use crate::{Choice, Cluster, Error, Probe, Quantity, Receiver, Target, follower, preflight, receiver, rollout};

/// The rights that the commands need: group, resources and verbs.
const RIGHTS: [(&str, &str, &str); 7] = [
    ("apps", "deployments statefulsets daemonsets", "get list update"),
    ("", "namespaces", "get"),
    ("rbac.authorization.k8s.io", "roles rolebindings", "get create update delete"),
    ("", "pods", "get list watch create delete"),
    ("", "pods/log", "get"),
    ("", "services", "create delete"),
    ("", "pods/portforward", "create"),
];
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A refusal of pods is shown for this time after its last event.
const RECENT: Duration = Duration::from_secs(600);

/// A workload with the sessions that read it.
#[derive(Serialize)]
struct Tapped {
    workload: Workload,
    sessions: Vec<String>,
    target: String,
    /// The followers among the sessions.
    #[serde(skip)]
    followers: Vec<Value>,
}

async fn tapped(cluster: &Cluster, workloads: &[Workload]) -> Result<Vec<Tapped>, Error> {
    let all_followers = follower::list(cluster).await?;
    let of_workload = |workload: &Workload| {
        let is_follower = |pod: &&Value| follower::workloads(pod).contains(&workload.to_string().as_str());
        let followers: Vec<_> = all_followers.iter().filter(is_follower).cloned().collect();
        let sessions =
            workload.sessions().into_iter().chain(followers.iter().map(|pod| annotation(pod, TAPPED).to_owned()));
        let target = annotation(
            followers.last().filter(|_| workload.sessions().is_empty()).unwrap_or(workload.template()),
            TARGET,
        );
        Tapped { workload: workload.clone(), sessions: sessions.collect(), target: target.to_owned(), followers }
    };
    Ok(workloads.iter().map(of_workload).filter(|tapped| !tapped.sessions.is_empty()).collect())
}

/// The state of each distinct receiver.
async fn reach_all(cluster: &Cluster, all: &[Tapped], probe: &impl Probe) -> BTreeMap<String, Reach> {
    let targets: std::collections::BTreeSet<_> = all.iter().map(|tapped| &tapped.target).collect();
    let reach = async |text: &String| match text.parse::<Target>() {
        Ok(target) => (text.clone(), target.reach(cluster, probe).await),
        Err(problem) => (text.clone(), Reach::Failed(problem)),
    };
    let reached = futures_util::future::join_all(targets.into_iter().map(reach)).await;
    // A receiver that does not answer must not take the time of the other requests.
    cluster.renew_limit();
    reached.into_iter().collect()
}

fn reach_text(reach: Option<&Reach>) -> String {
    match reach {
        Some(Reach::Direct(_) | Reach::Service(Some(_))) => "reachable".to_owned(),
        Some(Reach::Service(None)) => "a service of the cluster; its counters cannot be read from here".to_owned(),
        Some(Reach::Failed(reason)) => format!("unreachable: {reason}"),
        None => "unreachable".to_owned(),
    }
}

#[derive(Serialize)]
struct PodStatus {
    name: String,
    sidecar_running: bool,
}

#[derive(Serialize)]
struct WorkloadStatus {
    #[serde(flatten)]
    tapped: Tapped,
    pods: Vec<PodStatus>,
    ready: usize,
    total: usize,
    /// The reason why pods cannot be created or forwarders do not run.
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
}

/// The result of [`status`].
#[derive(Serialize)]
#[serde(transparent)]
pub struct Status {
    workloads: Vec<WorkloadStatus>,
    #[serde(skip)]
    receivers: BTreeMap<String, Reach>,
    #[serde(skip)]
    namespace: String,
    /// True if nothing is tapped, and a receiver is still there.
    #[serde(skip)]
    has_unused_receiver: bool,
}

/// The states of the forwarders in a pod.
fn forwarders(pod: &Value) -> impl Iterator<Item = &Value> {
    let own = items(&pod["status"]["containerStatuses"])
        .iter()
        .filter(|status| text(&status["name"]).starts_with(FORWARDER_PREFIX));
    own.map(|status| &status["state"])
}

/// Finds the tapped workloads, the state of their forwarders, and the counters of their receivers.
///
/// # Errors
/// Workloads or pods cannot be listed.
pub async fn status(cluster: &Cluster, probe: &impl Probe) -> Result<Status, Error> {
    let all = tapped(cluster, &Choice::All.find(cluster).await?).await?;
    let (receivers, mut workloads) = (reach_all(cluster, &all, probe).await, Vec::new());
    for tapped in all {
        let mut found = cluster.list(PODS, &tapped.workload.selector()).await?;
        found.retain(|pod| pod["metadata"]["deletionTimestamp"].is_null());
        let is_running = |pod: &Value| forwarders(pod).any(|state| state["running"].is_object());
        let is_followed = tapped.followers.iter().any(is_running);
        let pods: Vec<_> = found
            .iter()
            .map(|pod| PodStatus { name: name_of(pod).to_owned(), sidecar_running: is_followed || is_running(pod) })
            .collect();
        let waiting = found
            .iter()
            .chain(&tapped.followers)
            .flat_map(forwarders)
            .find_map(|state| state.get("waiting"))
            .map(|state| format!("{} {}", text(&state["reason"]), text(&state["message"])));
        // A refusal of pods is the past once all sidecars run, and never concerns a follower.
        let (wanted, running) = (tapped.workload.replicas(), found.iter().filter(|pod| is_running(pod)).count());
        let lacks_sidecars = !tapped.workload.sessions().is_empty() && (running as u64) < wanted;
        let refusal = match lacks_sidecars {
            true => rollout::refusal(cluster, &tapped.workload, Timestamp::now() - RECENT).await,
            false => None,
        };
        let problem = refusal.or(waiting);
        let (ready, total) = (pods.iter().filter(|pod| pod.sidecar_running).count(), pods.len());
        workloads.push(WorkloadStatus { tapped, pods, ready, total, problem });
    }
    let has_unused_receiver = workloads.is_empty() && matches!(Receiver::find(cluster).await, Ok(Some(_)));
    Ok(Status { workloads, receivers, namespace: cluster.namespace().to_owned(), has_unused_receiver })
}

/// Warns of taps that still send to the namespace's receiver, and waits for the pods of ended taps,
/// whose last lines are yet to come. Returns those that still forward after `patience`. Lists that
/// cannot be read count as empty.
pub async fn wait_for_senders(cluster: &Cluster, patience: Duration) -> Vec<String> {
    let workloads = Choice::All.find(cluster).await.unwrap_or_default();
    let taps = tapped(cluster, &workloads).await.unwrap_or_default();
    for Tapped { workload, sessions, .. } in taps.iter().filter(|tap| tap.target.starts_with(receiver::NAME)) {
        cluster.warn(format!("{workload} still sends here; `untap --session {}` ends that", sessions.join(",")));
    }
    let is_ending = |container: &Value| {
        let session = text(&container["name"]).strip_prefix(FORWARDER_PREFIX);
        container["state"]["running"].is_object()
            && session.is_some_and(|id| !taps.iter().any(|tap| tap.sessions.iter().any(|active| active == id)))
    };
    let (began, mut has_warned) = (Instant::now(), false);
    loop {
        let mut pods = cluster.list(PODS, "").await.unwrap_or_default();
        cluster.renew_limit();
        pods.retain(|pod| items(&pod["status"]["containerStatuses"]).iter().any(is_ending));
        if pods.is_empty() || began.elapsed() >= patience {
            return pods.iter().map(|pod| name_of(pod).to_owned()).collect();
        }
        if !std::mem::replace(&mut has_warned, true) {
            cluster.note(format!("waiting for the last lines of Pod/{}", name_of(&pods[0])));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.workloads.is_empty() {
            writeln!(f, "No tapped workloads in the namespace {}", self.namespace)?;
            if self.has_unused_receiver {
                writeln!(f, "A receiver is still there; `deploy --cleanup` fetches its lines and removes it")?;
            }
            return Ok(());
        }
        for (target, reach) in &self.receivers {
            writeln!(f, "Receiver:      {target} ({})", reach_text(Some(reach)))?;
            if let Reach::Direct(counters) | Reach::Service(Some(counters)) = reach {
                let rows = [
                    ("Logs received:", "logs_received_total"),
                    ("Disk used:", "disk_usage_bytes"),
                    ("Dropped:", "logs_dropped_total"),
                ];
                rows.iter().try_for_each(|(title, name)| {
                    counters.get(*name).map_or(Ok(()), |value| writeln!(f, "{title:14} {value}"))
                })?;
                if counters.get("logs_received_total").is_some_and(|lines| lines == "0") {
                    writeln!(
                        f,
                        "warning: no line has arrived; if the pods have logged, `kubectl logs` of the forwarder says why"
                    )?;
                }
            }
            writeln!(f)?;
        }
        writeln!(f, "Tapped workloads:")?;
        for WorkloadStatus { tapped, ready, total, problem, .. } in &self.workloads {
            let (name, sessions) = (tapped.workload.to_string(), tapped.sessions.join(","));
            writeln!(f, "  {name:35} ({})     {ready}/{total} pods forwarding   sessions: {sessions}", self.namespace)?;
            problem.iter().try_for_each(|problem| writeln!(f, "    problem: {}", problem.trim()))?;
        }
        Ok(())
    }
}

/// The result of [`check`]. Parts that could not be read are left out.
pub struct Check {
    json: serde_json::Map<String, Value>,
    lines: Vec<String>,
}

impl Serialize for Check {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.json.serialize(serializer)
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lines.iter().try_for_each(|line| writeln!(f, "{line}"))
    }
}

impl Check {
    /// Adds a part with its rows. `empty` stands for none.
    fn add(&mut self, key: &str, (title, empty): (&str, &str), part: Result<(Value, Vec<String>), Error>) {
        let rows = match part {
            Ok((json, rows)) => {
                self.json.insert(key.to_owned(), json);
                rows
            }
            Err(error) => vec![format!("cannot be read: {error}")],
        };
        self.lines.push(format!("{title:12}{}", rows.first().map_or(empty, String::as_str)));
        self.lines.extend(rows.iter().skip(1).map(|row| format!("{:12}{row}", "")));
    }
}

/// Looks at the rights, quotas, leftovers and workloads of a namespace. `memory` is that of a
/// sidecar.
pub async fn check(cluster: &Cluster, memory: Quantity, probe: &impl Probe) -> Check {
    let (mut check, namespace) = (Check { json: serde_json::Map::new(), lines: Vec::new() }, cluster.namespace());
    let version = cluster.call("GET", "/version", None, "get /version").await.map(|answer| {
        let version = text(&answer["gitVersion"]);
        (json!({"version": version, "namespace": namespace}), vec![format!("{version}, namespace {namespace}")])
    });
    check.add("cluster", ("Cluster:", ""), version);
    if let Err(refusal) = preflight::guard(cluster).await {
        check.lines.push(format!("{:12}{refusal}", "Guard:"));
    }
    check.add("rbac", ("Rights:", "all that tap, untap and deploy need"), rights(cluster).await);
    check.add("quotas", ("Quotas:", "none"), cluster.list(QUOTAS, "").await.map(|all| quotas(&all)));
    let workloads = Choice::All.find(cluster).await;
    let found = match &workloads {
        Ok(workloads) => leftovers(cluster, workloads, probe).await,
        Err(error) => Err(error.clone()),
    };
    check.add("orphans", ("Leftovers:", "none"), found);
    let candidates = workloads.map(|mut all| {
        all.retain(|workload| workload.sessions().is_empty());
        let row = |one: &Workload| {
            format!(
                "{:35} {} x {memory} = {} more memory",
                one.to_string(),
                one.replicas(),
                memory.times(one.replicas())
            )
        };
        (json!(all), all.iter().map(row).collect())
    });
    check.add("candidates", ("Candidates:", "none"), candidates);
    check
}

async fn rights(cluster: &Cluster) -> Result<(Value, Vec<String>), Error> {
    let each = |(group, resources, verbs): &(&'static str, &'static str, &'static str)| {
        let (group, verbs) = (*group, *verbs);
        resources.split(' ').flat_map(move |resource| verbs.split(' ').map(move |verb| (group, resource, verb)))
    };
    let ask = async |(group, resource, verb): (&str, &str, &str)| {
        let (main, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        let attributes = json!({"namespace": cluster.namespace(), "group": group, "resource": main, "subresource": subresource, "verb": verb});
        let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview", "spec": {"resourceAttributes": attributes}});
        let allowed = cluster.create(REVIEWS, &review).await?["status"]["allowed"] == true;
        Ok::<_, Error>(json!({"check": {"resource": resource, "verb": verb, "group": group}, "allowed": allowed}))
    };
    let all = futures_util::future::try_join_all(RIGHTS.iter().flat_map(each).map(ask)).await?;
    let mut missing = BTreeMap::<_, Vec<_>>::new();
    for right in all.iter().filter(|right| right["allowed"] == false) {
        missing.entry(text(&right["check"]["resource"])).or_default().push(text(&right["check"]["verb"]));
    }
    let rows = missing.iter().map(|(resource, verbs)| format!("missing: {} {resource}", verbs.join(", "))).collect();
    Ok((all.into(), rows))
}

fn quotas(all: &[Value]) -> (Value, Vec<String>) {
    let row = |quota: &Value| {
        let amount = |part: &str, name: &str| {
            let keys = [format!("requests.{name}"), name.to_owned(), format!("limits.{name}")];
            keys.iter()
                .find(|key| !quota["status"]["hard"][key].is_null())
                .map_or("", |key| text(&quota["status"][part][key]))
        };
        let amounts = [("hard", "memory"), ("used", "memory"), ("hard", "cpu"), ("used", "cpu")];
        let ([mem_hard, mem_used, cpu_hard, cpu_used], name) =
            (amounts.map(|(part, name)| amount(part, name)), name_of(quota));
        let limits = [("memory", mem_used, mem_hard), ("cpu", cpu_used, cpu_hard)]
            .into_iter()
            .filter(|(.., hard)| !hard.is_empty());
        let limits: String = limits.map(|(name, used, hard)| format!("  {name} {used} of {hard}")).collect();
        (
            json!({"name": name, "mem_hard": mem_hard, "mem_used": mem_used, "cpu_hard": cpu_hard, "cpu_used": cpu_used}),
            format!("{name}{limits}"),
        )
    };
    let (json, rows): (Vec<_>, _) = all.iter().map(row).unzip();
    (json.into(), rows)
}

async fn leftovers(
    cluster: &Cluster,
    workloads: &[Workload],
    probe: &impl Probe,
) -> Result<(Value, Vec<String>), Error> {
    let is_stale =
        |one: &Tapped| one.followers.is_empty() && template::container_sessions(one.workload.template()).count() == 0;
    let (stale, running): (Vec<_>, Vec<_>) = tapped(cluster, workloads).await?.into_iter().partition(is_stale);
    let (reached, mut rows) = (reach_all(cluster, &running, probe).await, Vec::new());
    let sidecars = Vec::from_iter(running.iter().map(|Tapped { workload, sessions, target, .. }| {
        let reach = reached.get(target);
        rows.push(format!(
            "{workload} is tapped (session {}), target {target} ({})",
            sessions.join(","),
            reach_text(reach)
        ));
        let is_reachable = matches!(reach, Some(Reach::Direct(_) | Reach::Service(Some(_))));
        json!({"workload": workload, "sessions": sessions, "target": target, "target_reachable": is_reachable})
    }));
    let stale = Vec::from_iter(stale.iter().map(|Tapped { workload, .. }| {
        let ids = annotation(workload.template(), TAPPED);
        rows.push(format!("{workload} has the annotation of {ids} but no sidecar; `untap --session` removes it"));
        json!({"workload": workload, "annotation": ids})
    }));
    let pods = cluster.list(PODS, &format!("app.kubernetes.io/name={}", receiver::NAME)).await.unwrap_or_default();
    let receivers = Vec::from_iter(pods.iter().map(|pod| {
        let created = text(&pod["metadata"]["creationTimestamp"]).parse().unwrap_or_else(|_| Timestamp::now());
        let age = Timestamp::now().duration_since(created).try_into().unwrap_or(Duration::ZERO);
        rows.push(format!(
            "the receiver Pod/{} is {} old; `deploy --cleanup` removes it",
            name_of(pod),
            format_duration(age)
        ));
        json!({"pod_name": name_of(pod), "namespace": cluster.namespace(), "age": age.as_nanos() as u64})
    }));
    Ok((json!({"sidecars": sidecars, "stale_workloads": stale, "receivers": receivers}), rows))
}
