//! The taps that exist in a namespace, as its workloads and followers show them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::{Duration, Instant};

use serde::Serialize;
use serde_json::Value;
use tailwater_source::kubernetes::FORWARDER_PREFIX;

use crate::cluster::{PODS, name_of, text};
use crate::target::Reachability;
use crate::template::{self, TAPPED, TARGET, annotation};
use crate::workload::Workload;
use crate::{Cluster, Error, ErrorKind, Target, WorkloadSelector, follower, pod, receiver};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A workload with the sessions that read it.
#[derive(Serialize)]
pub(crate) struct Tapped {
    pub(crate) workload: Workload,
    pub(crate) sessions: Vec<String>,
    pub(crate) target: String,
    /// The pods of the sessions that follow from outside.
    #[serde(skip)]
    pub(crate) followers: Vec<Value>,
}

impl Tapped {
    /// The receivers of all its sessions.
    pub(crate) fn targets(&self) -> impl Iterator<Item = &str> {
        let of_sidecars = self.sessions.iter().filter_map(|id| template::target_of(self.workload.template(), id));
        let of_followers = self.followers.iter().map(|pod| annotation(pod, TARGET));
        of_sidecars.chain(of_followers).chain([self.target.as_str()])
    }
}

/// A pod that still has the sidecar of a session that its workload no longer has.
pub(crate) struct Remnant<'a> {
    pub(crate) workload: &'a Workload,
    pub(crate) pod: Value,
}

impl Remnant<'_> {
    pub(crate) fn sessions(&self) -> Vec<&str> {
        self.workload.ended_sessions(&self.pod)
    }
}

impl fmt::Display for Remnant<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = if pod::is_ready(&self.pod) { "" } else { " is not ready and" };
        let session = self.sessions().first().copied().unwrap_or_default();
        write!(f, "Pod/{} of {}{state} still has the sidecar of an ended tap", name_of(&self.pod), self.workload)?;

        match self.workload.no_rollout_reason() {
            Some(reason) => write!(f, ", until that replaces it: {reason}"),
            None => write!(f, "; `untap --session {session}` finishes that"),
        }
    }
}

/// The pods that have a forwarder and have not ended. A user who may not list pods has none.
pub(crate) async fn forwarder_pods(cluster: &Cluster) -> Result<Vec<Value>, Error> {
    let mut pods = match cluster.list(PODS, "").await {
        Err(error) if error.kind == ErrorKind::Permission => return Ok(Vec::new()),
        pods => pods?,
    };
    pods.retain(|pod| !pod::has_ended(pod) && template::container_sessions(pod).next().is_some());
    Ok(pods)
}

pub(crate) async fn remnants<'a>(cluster: &Cluster, workloads: &'a [Workload]) -> Result<Vec<Remnant<'a>>, Error> {
    let remnant = |pod: Value| {
        let workload = workloads.iter().find(|workload| workload.owns(&pod))?;
        workload.has_ended_sidecar(&pod).then_some(Remnant { workload, pod })
    };
    Ok(forwarder_pods(cluster).await?.into_iter().filter_map(remnant).collect())
}

/// Returns those of `workloads` that have a sidecar or a follower.
pub(crate) async fn tapped(cluster: &Cluster, workloads: &[Workload]) -> Result<Vec<Tapped>, Error> {
    let all_followers = follower::list(cluster).await?;

    let mut all = Vec::new();
    for workload in workloads {
        let name = workload.to_string();
        let follows_it = |pod: &&Value| follower::workloads(pod).contains(&name.as_str());
        let followers: Vec<_> = all_followers.iter().filter(follows_it).cloned().collect();

        let mut sessions = workload.sessions();
        let sender = match followers.last() {
            Some(pod) if sessions.is_empty() => pod,
            _ => workload.template(),
        };
        let target = annotation(sender, TARGET).to_owned();

        sessions.extend(followers.iter().map(|pod| annotation(pod, TAPPED).to_owned()));
        if !sessions.is_empty() {
            all.push(Tapped { workload: workload.clone(), sessions, target, followers });
        }
    }
    Ok(all)
}

/// The state of each distinct receiver, by its address.
pub(crate) async fn reach_all(cluster: &Cluster, all: &[Tapped]) -> BTreeMap<String, Reachability> {
    let targets: BTreeSet<_> = all.iter().flat_map(Tapped::targets).collect();
    let reach = async |text: &str| match text.parse::<Target>() {
        Ok(target) => (text.to_owned(), target.reach(cluster).await),
        Err(problem) => (text.to_owned(), Reachability::Failed(problem)),
    };
    let reached = futures_util::future::join_all(targets.into_iter().map(reach)).await;
    // A receiver that does not answer must not take the time of the other requests.
    cluster.renew_limit();
    reached.into_iter().collect()
}

/// Warns of taps that still send to the namespace's receiver, and waits for the pods of ended taps,
/// whose last lines are yet to come. Returns those that still forward after `timeout`. Lists that
/// cannot be read count as empty.
pub(crate) async fn wait_for_senders(cluster: &Cluster, timeout: Duration) -> Vec<String> {
    let workloads = WorkloadSelector::All.find(cluster).await.unwrap_or_default();
    let taps = tapped(cluster, &workloads).await.unwrap_or_default();
    for Tapped { workload, sessions, .. } in taps.iter().filter(|tap| tap.target.starts_with(receiver::NAME)) {
        cluster.warn(format!("{workload} still sends here; `untap --session {}` ends that", sessions.join(",")));
    }

    let is_ending = |container: &Value| {
        let session = text(&container["name"]).strip_prefix(FORWARDER_PREFIX);
        pod::is_running(container)
            && session.is_some_and(|id| !taps.iter().any(|tap| tap.sessions.iter().any(|active| active == id)))
    };

    let began = Instant::now();
    let mut has_warned = false;
    loop {
        let mut pods = cluster.list(PODS, "").await.unwrap_or_default();
        cluster.renew_limit();

        pods.retain(|pod| pod::statuses(pod).iter().any(is_ending));
        if pods.is_empty() || began.elapsed() >= timeout {
            return pods.iter().map(|pod| name_of(pod).to_owned()).collect();
        }

        if !has_warned {
            has_warned = true;
            cluster.note(format!("waiting for the last lines of Pod/{}", name_of(&pods[0])));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
