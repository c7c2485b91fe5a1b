//! `status`: the tapped workloads and their receivers. Its JSON is that of logtap, and scripts rely
//! on it.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;
use tailwater_source::kubernetes::FORWARDER_PREFIX;

use crate::cluster::{PODS, items, name_of, text};
use crate::tapped::{Tapped, reach_all, tapped};
use crate::target::{Counters, Reachability};
use crate::{Cluster, Error, Receiver, WorkloadSelector, rollout};

/// A refusal of pods is shown for this time after its last event.
const RECENT: Duration = Duration::from_secs(600);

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

/// The result of [`status()`].
#[derive(Serialize)]
#[serde(transparent)]
pub struct Status {
    workloads: Vec<WorkloadStatus>,
    #[serde(skip)]
    receivers: BTreeMap<String, Reachability>,
    #[serde(skip)]
    namespace: String,
    /// True if nothing is tapped, and a receiver is still there.
    #[serde(skip)]
    has_unused_receiver: bool,
}

/// The states of the forwarders in a pod.
fn forwarders(pod: &Value) -> impl Iterator<Item = &Value> {
    let containers = items(&pod["status"]["containerStatuses"]).iter();
    let own = containers.filter(|status| text(&status["name"]).starts_with(FORWARDER_PREFIX));
    own.map(|status| &status["state"])
}

/// Finds the tapped workloads, the state of their forwarders, and the counters of their receivers.
///
/// # Errors
/// Workloads or pods cannot be listed.
pub async fn status(cluster: &Cluster) -> Result<Status, Error> {
    let all = tapped(cluster, &WorkloadSelector::All.find(cluster).await?).await?;
    let receivers = reach_all(cluster, &all).await;

    let mut workloads = Vec::new();
    for tapped in all {
        workloads.push(workload_status(cluster, tapped).await?);
    }

    let has_unused_receiver = workloads.is_empty() && matches!(Receiver::find(cluster).await, Ok(Some(_)));
    Ok(Status { workloads, receivers, namespace: cluster.namespace().to_owned(), has_unused_receiver })
}

async fn workload_status(cluster: &Cluster, tapped: Tapped) -> Result<WorkloadStatus, Error> {
    let mut found = cluster.list(PODS, &tapped.workload.selector()).await?;
    found.retain(|pod| pod["metadata"]["deletionTimestamp"].is_null());

    let is_running = |pod: &Value| forwarders(pod).any(|state| state["running"].is_object());
    let is_followed = tapped.followers.iter().any(is_running);
    let pod_status = |pod| PodStatus { name: name_of(pod).to_owned(), sidecar_running: is_followed || is_running(pod) };
    let pods: Vec<_> = found.iter().map(pod_status).collect();

    let waiting = found.iter().chain(&tapped.followers).flat_map(forwarders).find_map(|state| state.get("waiting"));
    let mut problem = waiting.map(|state| format!("{} {}", text(&state["reason"]), text(&state["message"])));

    // A refusal of pods is the past once all sidecars run, and never concerns a follower.
    let running = found.iter().filter(|pod| is_running(pod)).count() as u64;
    if !tapped.workload.sessions().is_empty() && running < tapped.workload.replicas() {
        problem = rollout::creation_failure(cluster, &tapped.workload, Timestamp::now() - RECENT).await.or(problem);
    }

    let ready = pods.iter().filter(|pod| pod.sidecar_running).count();
    Ok(WorkloadStatus { tapped, ready, total: pods.len(), pods, problem })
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
            writeln!(f, "Receiver:      {target} ({reach})")?;
            if let Some(counters) = reach.counters() {
                write_counters(f, counters)?;
            }
            writeln!(f)?;
        }

        writeln!(f, "Tapped workloads:")?;
        for WorkloadStatus { tapped, ready, total, problem, .. } in &self.workloads {
            let name = tapped.workload.to_string();
            let sessions = tapped.sessions.join(",");
            writeln!(f, "  {name:35} ({})     {ready}/{total} pods forwarding   sessions: {sessions}", self.namespace)?;
            if let Some(problem) = problem {
                writeln!(f, "    problem: {}", problem.trim())?;
            }
        }
        Ok(())
    }
}

fn write_counters(f: &mut fmt::Formatter<'_>, counters: &Counters) -> fmt::Result {
    let rows = [
        ("Logs received:", "logs_received_total"),
        ("Disk used:", "disk_usage_bytes"),
        ("Dropped:", "logs_dropped_total"),
    ];
    for (title, name) in rows {
        if let Some(value) = counters.get(name) {
            writeln!(f, "{title:14} {value}")?;
        }
    }

    if counters.get("logs_received_total").is_some_and(|lines| lines == "0") {
        writeln!(f, "warning: no line has arrived; if the pods have logged, `kubectl logs` of the forwarder says why")?;
    }
    Ok(())
}
