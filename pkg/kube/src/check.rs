//! `check`: rights, quotas, taps, leftovers and candidates. Its JSON is that of logtap, and scripts
//! rely on it. There, `orphans` has both the taps and the leftovers.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use jiff::Timestamp;
use serde::Serialize;
use serde_json::{Value, json};
use tailwater_model::format::format_duration;

use crate::cluster::{PODS, QUOTAS, REVIEWS, name_of, text};
use crate::tapped::{Tapped, reach_all, remnants, tapped};
use crate::template::{self, TAPPED, annotation};
use crate::workload::Workload;
use crate::{
    Cluster, Error, Owner, Quantity, Receiver, Target, WorkloadSelector, follower, pod, preflight, rbac, receiver,
};

/// The rights that the commands need: group, resources and verbs.
const RIGHTS: [(&str, &str, &str); 8] = [
    ("apps", "deployments statefulsets daemonsets", "get list update"),
    ("", "namespaces", "get"),
    ("rbac.authorization.k8s.io", "roles rolebindings", "get create update delete"),
    ("", "pods", "get list watch create delete"),
    ("", "pods/log", "get"),
    ("", "services", "create delete"),
    ("", "pods/portforward", "create"),
    ("", "secrets", "get create"),
];

/// The result of [`check()`]. Parts that could not be read are left out.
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
        for line in &self.lines {
            writeln!(f, "{line}")?;
        }
        Ok(())
    }
}

/// One part of the result, for scripts and for people.
struct Section {
    json: Value,
    rows: Vec<String>,
}

impl Check {
    /// Adds a section under `key` and `title`. `empty` stands in if it has no rows.
    fn add(&mut self, key: &str, title: &str, empty: &str, section: Result<Section, Error>) {
        let rows = match section {
            Ok(Section { json, rows }) => {
                self.json.insert(key.to_owned(), json);
                rows
            }
            Err(error) => vec![format!("cannot be read: {error}")],
        };
        self.add_rows(title, empty, &rows);
    }

    fn add_rows(&mut self, title: &str, empty: &str, rows: &[String]) {
        self.lines.push(format!("{title:12}{}", rows.first().map_or(empty, String::as_str)));
        self.lines.extend(rows.iter().skip(1).map(|row| format!("{:12}{row}", "")));
    }
}

/// Looks at the rights, quotas, leftovers and workloads of a namespace. `memory` is that of a
/// sidecar.
pub fn check(cluster: &Cluster, memory: Quantity) -> LocalBoxFuture<'_, Check> {
    Box::pin(async move {
        let mut check = Check { json: serde_json::Map::new(), lines: Vec::new() };

        check.add("cluster", "Cluster:", "", version(cluster).await);
        if let Err(error) = preflight::guard(cluster).await {
            check.lines.push(format!("{:12}{error}", "Guard:"));
        }
        check.add("rbac", "Rights:", "all that tap, untap and deploy need", access_reviews(cluster).await);
        check.add("quotas", "Quotas:", "none", quotas(cluster).await);

        let workloads = WorkloadSelector::All.find(cluster).await;
        let found = match &workloads {
            Ok(workloads) => Box::pin(traces(cluster, workloads)).await,
            Err(error) => Err(error.clone()),
        };
        if let Ok(traces) = &found {
            check.add_rows("Taps:", "none", &traces.in_use);
        }
        check.add("orphans", "Leftovers:", "none", found.map(|traces| traces.leftovers));
        check.add("candidates", "Candidates:", "none", workloads.map(|all| candidates(all, memory)));
        check
    })
}

async fn version(cluster: &Cluster) -> Result<Section, Error> {
    let answer = cluster.call("GET", "/version", None, "get /version").await?;
    let version = text(&answer["gitVersion"]);
    let namespace = cluster.namespace();

    let json = json!({"version": version, "namespace": namespace});
    Ok(Section { json, rows: vec![format!("{version}, namespace {namespace}")] })
}

async fn access_reviews(cluster: &Cluster) -> Result<Section, Error> {
    let mut reviews = Vec::new();
    for (group, resources, verbs) in RIGHTS {
        for resource in resources.split(' ') {
            reviews.extend(verbs.split(' ').map(|verb| access_review(cluster, group, resource, verb)));
        }
    }
    let all = futures_util::future::try_join_all(reviews).await?;

    let mut missing = BTreeMap::<_, Vec<_>>::new();
    for right in all.iter().filter(|right| right["allowed"] == false) {
        missing.entry(text(&right["check"]["resource"])).or_default().push(text(&right["check"]["verb"]));
    }
    let rows = missing.iter().map(|(resource, verbs)| format!("missing: {} {resource}", verbs.join(", "))).collect();
    Ok(Section { json: all.into(), rows })
}

/// Asks the cluster whether the user may do one thing.
async fn access_review(cluster: &Cluster, group: &str, resource: &str, verb: &str) -> Result<Value, Error> {
    let (main, subresource) = resource.split_once('/').unwrap_or((resource, ""));
    let attributes = json!({
        "namespace": cluster.namespace(),
        "group": group,
        "resource": main,
        "subresource": subresource,
        "verb": verb,
    });
    let review = json!({
        "apiVersion": "authorization.k8s.io/v1",
        "kind": "SelfSubjectAccessReview",
        "spec": {"resourceAttributes": attributes},
    });

    let allowed = cluster.create(REVIEWS, &review).await?["status"]["allowed"] == true;
    Ok(json!({"check": {"resource": resource, "verb": verb, "group": group}, "allowed": allowed}))
}

async fn quotas(cluster: &Cluster) -> Result<Section, Error> {
    let mut objects = Vec::new();
    let mut rows = Vec::new();
    for quota in cluster.list(QUOTAS, "").await? {
        let status = &quota["status"];
        let mut object = json!({"name": name_of(&quota)});
        let mut row = name_of(&quota).to_owned();

        for (name, prefix) in [("memory", "mem"), ("cpu", "cpu")] {
            let keys = [format!("requests.{name}"), name.to_owned(), format!("limits.{name}")];
            let key = keys.iter().find(|key| !status["hard"][key].is_null());
            let hard = key.map_or("", |key| text(&status["hard"][key]));
            let used = key.map_or("", |key| text(&status["used"][key]));

            object[format!("{prefix}_hard")] = hard.into();
            object[format!("{prefix}_used")] = used.into();
            if !hard.is_empty() {
                row.push_str(&format!("  {name} {used} of {hard}"));
            }
        }

        objects.push(object);
        rows.push(row);
    }
    Ok(Section { json: objects.into(), rows })
}

/// The objects of taps in a namespace.
struct Traces {
    /// The rows of the taps and the receiver that are at work.
    in_use: Vec<String>,
    leftovers: Section,
}

async fn traces(cluster: &Cluster, workloads: &[Workload]) -> Result<Traces, Error> {
    let is_stale =
        |one: &Tapped| one.followers.is_empty() && template::container_sessions(one.workload.template()).count() == 0;
    let (stale, running): (Vec<_>, Vec<_>) = tapped(cluster, workloads).await?.into_iter().partition(is_stale);
    let reached = reach_all(cluster, &running).await;
    let mut in_use = Vec::new();
    let mut rows = Vec::new();

    let mut sidecars = Vec::new();
    for Tapped { workload, sessions, target, followers } in &running {
        for pod in followers.iter().filter(|pod| follower::is_gone(pod)) {
            let id = annotation(pod, TAPPED);
            rows.push(format!("the follower of {workload} is gone; `untap --session {id}` removes the rest"));
        }
        if workload.sessions().is_empty() && followers.iter().all(follower::is_gone) {
            continue;
        }

        let Some(reach) = reached.get(target) else { continue };
        let is_reachable = reach.counters().is_some();
        in_use.push(format!("{workload} is tapped (session {}), target {target} ({reach})", sessions.join(",")));
        sidecars.push(json!({
                "workload": workload,
                "sessions": sessions,
                "target": target,
                "target_reachable": is_reachable,
        }));
    }

    let mut stale_workloads = Vec::new();
    for Tapped { workload, .. } in &stale {
        let ids = annotation(workload.template(), TAPPED);
        rows.push(format!("{workload} has the annotation of {ids} but no sidecar; `untap --session` removes it"));
        stale_workloads.push(json!({"workload": workload, "annotation": ids}));
    }

    rows.extend(remnants(cluster, workloads).await?.iter().map(ToString::to_string));
    if rbac::is_left_over(cluster).await {
        rows.push(format!("no tap needs Role/{} and its binding; `deploy --cleanup` removes them", rbac::NAME));
    }

    let is_used = is_receiver_used(cluster, &running).await;
    let mut receivers = Vec::new();
    for pod in cluster.list(PODS, &format!("app.kubernetes.io/name={}", receiver::NAME)).await.unwrap_or_default() {
        let name = name_of(&pod);
        let created = text(&pod["metadata"]["creationTimestamp"]).parse().unwrap_or_else(|_| Timestamp::now());
        let age = Timestamp::now().duration_since(created).try_into().unwrap_or(Duration::ZERO);
        let row = format!("the receiver Pod/{name} is {} old", format_duration(age));
        if pod::is_terminating(&pod) {
            in_use.push(format!("{row}, and is being deleted"));
        } else if is_used {
            in_use.push(row);
        } else {
            rows.push(format!("{row}; `deploy --cleanup` removes it"));
        }
        receivers.push(json!({"pod_name": name, "namespace": cluster.namespace(), "age": age.as_nanos() as u64}));
    }

    let json = json!({"sidecars": sidecars, "stale_workloads": stale_workloads, "receivers": receivers});
    Ok(Traces { in_use, leftovers: Section { json, rows } })
}

/// Returns true if the namespace's receiver lives, and a tap or a `recv --in-cluster` uses it.
async fn is_receiver_used(cluster: &Cluster, taps: &[Tapped]) -> bool {
    let Ok(Some(found)) = Receiver::find(cluster).await else { return false };

    let namespace = cluster.namespace();
    let mut targets = taps.iter().flat_map(Tapped::targets).filter_map(|text| text.parse::<Target>().ok());
    let has_sender = targets.any(|target| target.receiver_namespace(namespace) == Some(namespace));
    found.end_reason().is_none() && (has_sender || found.owner() == Some(Owner::Recv))
}

/// The workloads without a sidecar, with the memory that one would add.
fn candidates(mut workloads: Vec<Workload>, memory: Quantity) -> Section {
    workloads.retain(|workload| workload.sessions().is_empty());

    let row = |workload: &Workload| {
        let replicas = workload.replicas();
        format!("{:35} {replicas} x {memory} = {} more memory", workload.to_string(), memory.times(replicas))
    };
    Section { json: json!(workloads), rows: workloads.iter().map(row).collect() }
}
