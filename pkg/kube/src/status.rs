//! `status`: the tapped workloads and their receivers. Its JSON is that of logtap, and scripts rely
//! on it.
//!
//! Invariant: a pod counts as forwarding only if nothing is known to keep its lines from arriving.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;
use tailwater_model::format::format_bytes;

use crate::cluster::{name_of, text};
use crate::tapped::{Tapped, reach_all, remnants, tapped};
use crate::target::{Counters, RESTARTS, Reachability};
use crate::template::{self, TAPPED, annotation};
use crate::{Cluster, Error, Health, Receiver, Target, WorkloadSelector, fluent_bit, follower, pod, rbac, rollout};

/// A refusal of pods is shown for this time after its last event.
const RECENT: Duration = Duration::from_secs(600);
/// Most pods whose logs are read at a time. Each such group has the whole time limit.
const MAX_READS: usize = 32;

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
    /// The number of pods whose lines can arrive.
    ready: usize,
    total: usize,
    /// The reason why pods cannot be created or their lines do not arrive.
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
    /// A sentence for each pod that still has the sidecar of an ended tap.
    #[serde(skip)]
    remnants: Vec<String>,
}

/// Finds the tapped workloads, the state of their forwarders, and the counters of their receivers.
///
/// # Errors
/// Workloads or pods cannot be listed.
pub fn status(cluster: &Cluster) -> LocalBoxFuture<'_, Result<Status, Error>> {
    Box::pin(async move {
        let found = WorkloadSelector::All.find(cluster).await?;
        let all = tapped(cluster, &found).await?;
        let remnants = remnants(cluster, &found).await?.iter().map(ToString::to_string).collect();
        let receivers = reach_all(cluster, &all).await;

        let mut workloads = Vec::new();
        for tapped in all {
            cluster.renew_limit();
            workloads.push(Box::pin(workload_status(cluster, tapped, &receivers)).await?);
        }

        let has_unused_receiver = workloads.is_empty() && matches!(Receiver::find(cluster).await, Ok(Some(_)));
        Ok(Status { workloads, receivers, namespace: cluster.namespace().to_owned(), has_unused_receiver, remnants })
    })
}

/// The facts that all forwarders of a workload share.
struct Surroundings<'a> {
    cluster: &'a Cluster,
    receivers: &'a BTreeMap<String, Reachability>,
    /// True if the account of these forwarders has lost the role.
    lacks_role: bool,
}

impl Surroundings<'_> {
    /// The reason why the forwarder of a session in a pod brings no lines.
    async fn problem(&self, pod: &Value, session: &str) -> Option<String> {
        let name = name_of(pod);
        let subject = format!("the forwarder in Pod/{name}");
        let container = template::container_of(pod, session);
        let status = pod::status_of(pod, &pod::forwarder_name(session));

        if follower::is_gone(pod) {
            return Some(format!("Pod/{name} is gone; `untap --session {session}`, and tap again"));
        }
        if !pod::is_running(status) {
            let reason = pod::failure(status).or_else(|| pod::unschedulable_reason(pod));
            return Some(format!("{subject} does not run: {}", reason.as_deref().unwrap_or("it is starting")));
        }

        let target = template::target_of(pod, session).unwrap_or_default();
        let health = if fluent_bit::is_container(container) {
            None
        } else if !template::has_token(container) {
            return Some(format!("{subject} has no token with which to read logs; untap, and tap again"));
        } else if self.lacks_role {
            return Some(format!("{subject} has lost the role {}; untap, and tap again", rbac::NAME));
        } else {
            match Health::read(self.cluster, pod, session).await {
                Ok(health) => health,
                // The forwarder gets its lines by the same route.
                Err(error) => return Some(format!("the log of {subject} cannot be read: {error}")),
            }
        };

        // Pods may reach a host that this machine does not.
        let is_inside = target.parse().is_ok_and(|target: Target| target.is_internal());
        if let Some(reason) = self.receivers.get(target).and_then(Reachability::problem)
            && (is_inside || health.is_none())
        {
            return Some(format!("the receiver {target} is unreachable: {reason}"));
        }

        match health? {
            Health::Forwarding => None,
            Health::Starting => Some(format!("{subject} is starting")),
            health => Some(format!("{subject} {health}")),
        }
    }

    /// The result of [`Self::problem`] for each of `sessions` that a pod has.
    async fn problems(&self, pod: &Value, sessions: &[String]) -> Vec<Option<String>> {
        let mut all = Vec::new();
        for session in template::container_sessions(pod).filter(|id| sessions.iter().any(|known| known == id)) {
            all.push(self.problem(pod, session).await);
        }
        all
    }
}

async fn workload_status(
    cluster: &Cluster,
    tapped: Tapped,
    receivers: &BTreeMap<String, Reachability>,
) -> Result<WorkloadStatus, Error> {
    let workload = &tapped.workload;
    let mut found = workload.pods(cluster).await?;
    found.retain(|pod| !pod::is_terminating(pod));

    let mut of_followers = Vec::new();
    for pod in &tapped.followers {
        let lacks_role = rbac::is_missing(cluster, text(&pod["spec"]["serviceAccountName"])).await;
        of_followers.push(Surroundings { cluster, receivers, lacks_role }.problem(pod, annotation(pod, TAPPED)).await);
        cluster.renew_limit();
    }

    let sessions = workload.sessions();
    let lacks_role = !sessions.is_empty() && rbac::is_missing(cluster, workload.service_account()).await;
    let surroundings = Surroundings { cluster, receivers, lacks_role };
    let mut of_pods = Vec::new();
    for group in found.chunks(MAX_READS) {
        let reads = group.iter().map(|pod| surroundings.problems(pod, &sessions));
        of_pods.extend(futures_util::future::join_all(reads).await);
        cluster.renew_limit();
    }

    let ready = of_pods.iter().filter(|own| own.iter().chain(&of_followers).any(Option::is_none)).count();
    let mut problem = of_pods.into_iter().flatten().chain(of_followers).flatten().next();

    // A refusal of pods is the past once all sidecars run, and never concerns a follower.
    let is_running = |pod: &Value| pod::statuses(pod).iter().any(|one| pod::is_forwarder(one) && pod::is_running(one));
    let running = found.iter().filter(|pod| is_running(pod)).count() as u64;
    if !sessions.is_empty() && running < workload.replicas() {
        problem = rollout::creation_failure(cluster, workload, Timestamp::now() - RECENT).await.or(problem);
    }

    let is_followed = tapped.followers.iter().any(is_running);
    let pod_status = |pod| PodStatus { name: name_of(pod).to_owned(), sidecar_running: is_followed || is_running(pod) };
    let pods: Vec<_> = found.iter().map(pod_status).collect();
    Ok(WorkloadStatus { tapped, ready, total: pods.len(), pods, problem })
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for remnant in &self.remnants {
            writeln!(f, "warning: {remnant}")?;
        }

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
    let disk_bytes = counters.get("disk_usage_bytes").and_then(|text| text.parse().ok());
    let rows = [
        ("Logs received:", counters.get("logs_received_total").cloned()),
        ("Disk used:", disk_bytes.map(format_bytes)),
        ("Dropped:", counters.get("logs_dropped_total").cloned()),
    ];
    for (title, value) in rows {
        if let Some(value) = value {
            writeln!(f, "{title:14} {value}")?;
        }
    }

    if let Some(restarts) = counters.get(RESTARTS) {
        writeln!(f, "{:14} {restarts}; the capture is kept, and lines are counted from the last one", "Restarts:")?;
    } else if counters.get("logs_received_total").is_some_and(|lines| lines == "0") {
        writeln!(f, "warning: no line has arrived; if the pods have logged, `kubectl logs` of the forwarder says why")?;
    }
    Ok(())
}
