//! The way back of the pods, after `untap` or a rollback has restored a template.
//!
//! Invariants:
//! * A pod is removed only if it has the sidecar of an ended session, is not ready, and its
//!   controller does not replace it.
//! * The pods of a workload are deleted one at a time, and no name twice.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use tailwater_model::format::{format_count, format_duration};
use tokio::time::Instant;

use crate::cluster::{PODS, REPLICA_SETS, if_found, name_of, text};
use crate::wait::Wait;
use crate::workload::Workload;
use crate::{Cluster, Error, ErrorKind, Kind, pod};

/// The time that a controller gets to replace a pod whose sidecar cannot run.
const BROKEN_TIME: Duration = Duration::from_secs(3);
/// The least such time for a pod that may still become ready.
const UNREADY_TIME: Duration = Duration::from_secs(15);

/// The replacement of one workload's tapped pods.
struct Restoration<'a> {
    cluster: &'a Cluster,
    workload: Workload,
    /// The fewest pods with an ended sidecar that a look has found.
    fewest_left: usize,
    progressed_at: Instant,
    /// By UID, the first of an unbroken series of looks at which such a pod was not ready.
    unready_since: BTreeMap<String, Instant>,
    /// By name, the UIDs of the pods that it has deleted.
    deleted: BTreeMap<String, String>,
}

impl Restoration<'_> {
    /// Takes one look. Returns the subject of the further wait, if there is one.
    async fn look(&mut self) -> Result<Option<String>, Error> {
        if if_found(self.workload.refresh(self.cluster).await)?.is_none() {
            return Ok(None);
        }

        let pods = self.workload.pods(self.cluster).await?;
        let (left, others): (Vec<_>, Vec<_>) = pods.iter().partition(|pod| self.workload.has_ended_sidecar(pod));
        if left.len() < self.fewest_left {
            self.fewest_left = left.len();
            self.progressed_at = Instant::now();
        }

        let limit = self.cluster.wait_limit().saturating_add(self.workload.replacement_time());
        let Some(first) = left.first() else {
            return Ok(self.unready_subject(&others, self.progressed_at.elapsed() >= limit));
        };

        // Before that, the controller would create the tapped pod again.
        if self.workload.is_observed() {
            self.remove_stuck(&left, &others).await?;
        }

        let workload = &self.workload;
        let name = name_of(first);
        let is_held_back = left.iter().all(|pod| workload.holds_back(pod));
        let partition_reason = is_held_back.then_some("its partition holds that pod back");
        if let Some(reason) = workload.no_rollout_reason().or(partition_reason)
            && workload.replicas() > 0
            && !left.iter().any(|pod| pod::is_terminating(pod) || self.is_removable(pod))
        {
            self.cluster.warn(format!("Pod/{name} keeps its sidecar until {workload} replaces it: {reason}"));
            return Ok(None);
        }
        if self.progressed_at.elapsed() >= limit {
            return Err(Error::failed(format!(
                "Pod/{name} still has its sidecar, because {workload} has replaced no pod for {}; \
                 `kubectl describe` says why, and --wait allows more time",
                format_duration(limit)
            )));
        }
        Ok(Some(format!("{workload} to replace {}", format_count(left.len() as u64, "tapped pod"))))
    }

    /// Returns the subject of the wait for the new pods. One that fails is only a warning.
    fn unready_subject(&self, pods: &[&Value], is_stalled: bool) -> Option<String> {
        let workload = &self.workload;
        let ready = pods.iter().filter(|pod| pod::is_ready(pod) && !pod::is_terminating(pod)).count() as u64;
        let is_paused = workload.object["spec"]["paused"] == true;
        // A controller that is behind may still create a tapped pod.
        if (ready >= workload.replicas() && (workload.is_observed() || is_stalled)) || is_paused {
            return None;
        }

        let failure = |pod: &&Value| Some(format!("Pod/{}: {}", name_of(pod), pod::application_failure(pod)?));
        let reason = match pods.iter().find_map(failure) {
            Some(reason) => reason,
            None if is_stalled => "`kubectl describe` says why".to_owned(),
            None => return Some(format!("the pods of {workload} to become ready")),
        };
        self.cluster.warn(format!("{workload} is restored, but not all its pods are ready; {reason}"));
        None
    }

    /// Returns true if a pod is not ready, and its removal would bring one without the sidecar.
    fn is_removable(&self, pod: &Value) -> bool {
        let is_rolling = self.workload.no_rollout_reason().is_none();
        let helps = match self.workload.kind {
            Kind::Deployment => is_rolling,
            // Such a pod comes back with the current revision, not with the restored template.
            Kind::StatefulSet if self.workload.holds_back(pod) => {
                let current = &self.workload.object["status"]["currentRevision"];
                has_broken_sidecar(pod) && pod["metadata"]["labels"]["controller-revision-hash"] != *current
            }
            Kind::StatefulSet | Kind::DaemonSet => is_rolling || has_broken_sidecar(pod),
        };
        helps && !pod::is_ready(pod) && !pod::is_terminating(pod) && !self.deleted.contains_key(name_of(pod))
    }

    /// The time for which a pod may be unready. One that is starting gets the time that its
    /// workload allows for that.
    fn patience(&self, pod: &Value) -> Duration {
        if has_broken_sidecar(pod) {
            BROKEN_TIME
        } else if pod::application_failure(pod).is_some() {
            UNREADY_TIME
        } else {
            UNREADY_TIME.max(self.workload.replacement_time())
        }
    }

    /// Removes the pods of `left` that block the rollout.
    async fn remove_stuck(&mut self, left: &[&Value], others: &[&Value]) -> Result<(), Error> {
        // The patience for the next pod begins when the last is gone, so its successor can start.
        if left.iter().any(|pod| self.deleted.get(name_of(pod)).is_some_and(|uid| uid == pod::uid(pod))) {
            return Ok(());
        }

        let mut unready_since = BTreeMap::new();
        let mut stuck = Vec::new();
        for &pod in left.iter().filter(|pod| self.is_removable(pod)) {
            let since = self.unready_since.get(pod::uid(pod)).copied().unwrap_or_else(Instant::now);
            if since.elapsed() >= self.patience(pod) {
                stuck.push(pod);
            }
            unready_since.insert(pod::uid(pod).to_owned(), since);
        }
        self.unready_since = unready_since;

        if self.workload.kind != Kind::Deployment {
            return self.delete_first(&stuck).await;
        }

        // A deployment keeps its old pods for as long as the new ones fail too.
        if let Some(first) = stuck.first()
            && stuck.len() == left.len()
            && others.iter().any(|pod| !pod::is_ready(pod))
        {
            self.scale_down(text(&pod::controller(first)["name"])).await?;
        }
        Ok(())
    }

    async fn delete_first(&mut self, stuck: &[&Value]) -> Result<(), Error> {
        let Some(pod) = stuck.first() else { return Ok(()) };
        let name = name_of(pod);

        match self.cluster.delete(PODS, name, pod::uid(pod)).await {
            Ok(_) => self.cluster.note(format!("Deleted Pod/{name}, which was not ready")),
            // Its successor has the name already.
            Err(error) if error.kind == ErrorKind::Conflict => return Ok(()),
            Err(error) => {
                let names: Vec<_> = stuck.iter().map(|pod| name_of(pod)).collect();
                return Err(self.needs_help(error, &format!("delete pod {}", names.join(" "))));
            }
        }

        self.deleted.insert(name.to_owned(), pod::uid(pod).to_owned());
        self.unready_since.clear();
        self.progressed_at = Instant::now();
        Ok(())
    }

    async fn scale_down(&self, name: &str) -> Result<(), Error> {
        let change = |set: &mut Value| {
            set["spec"]["replicas"] = 0.into();
            Ok(())
        };

        match self.cluster.update(REPLICA_SETS, name, change).await {
            Ok(Some(_)) => self.cluster.note(format!("Scaled down ReplicaSet/{name}, which had no ready pod")),
            Ok(None) => {}
            Err(error) => return Err(self.needs_help(error, &format!("scale replicaset {name} --replicas=0"))),
        }
        Ok(())
    }

    /// Words the refusal of a step for which somebody else can run `kubectl COMMAND`.
    fn needs_help(&self, error: Error, command: &str) -> Error {
        if error.kind == ErrorKind::Network {
            return error;
        }

        let workload = &self.workload;
        let namespace = self.cluster.namespace();
        error.reworded(|reason| {
            format!(
                "{workload} does not replace a tapped pod that is not ready; `kubectl {command} -n {namespace}` \
                 repairs that, which was rejected here: {reason}"
            )
        })
    }
}

fn has_broken_sidecar(pod: &Value) -> bool {
    let mut sidecars = pod::statuses(pod).iter().filter(|status| pod::is_forwarder(status));
    pod::unschedulable_reason(pod).is_some() || sidecars.any(|status| pod::failure(status).is_some())
}

/// Waits until the workloads have ready pods without the sidecars of ended sessions. One that fails
/// does not stop the others.
pub(crate) async fn await_workloads(cluster: &Cluster, workloads: &[Workload]) -> Result<(), Error> {
    if !cluster.waits() {
        return Ok(());
    }

    let begin = |workload: &Workload| Restoration {
        cluster,
        workload: workload.clone(),
        fewest_left: usize::MAX,
        progressed_at: Instant::now(),
        unready_since: BTreeMap::new(),
        deleted: BTreeMap::new(),
    };
    let mut waiting: Vec<_> = workloads.iter().map(begin).collect();
    let mut wait = Wait::begin(cluster);
    let mut first_error = None;
    loop {
        let mut subjects = Vec::new();
        for mut restoration in std::mem::take(&mut waiting) {
            cluster.renew_limit();
            let may_retry = restoration.progressed_at.elapsed() < cluster.wait_limit();
            let subject = match restoration.look().await {
                Ok(subject) => subject,
                Err(error) if error.kind == ErrorKind::Network && may_retry => Some(format!("the cluster: {error}")),
                // The first look has not got as far as the pods.
                Err(error) if error.kind == ErrorKind::Permission && restoration.fewest_left == usize::MAX => {
                    cluster.note(format!("Skipped the wait for {}: it needs `list pods`", restoration.workload));
                    None
                }
                Err(error) if first_error.is_none() => {
                    first_error = Some(error);
                    None
                }
                Err(error) => {
                    cluster.warn(error.to_string());
                    None
                }
            };

            if let Some(subject) = subject {
                subjects.push(subject);
                waiting.push(restoration);
            }
        }

        let Some(subject) = subjects.first() else { return first_error.map_or(Ok(()), Err) };
        wait.pause(subject).await?;
    }
}

/// Waits until a follower that is being deleted has sent its last lines.
pub(crate) async fn await_follower(cluster: &Cluster, name: &str) -> Result<(), Error> {
    let mut wait = Wait::begin(cluster);
    while cluster.waits() && cluster.get(PODS, name).await.is_ok_and(|pod| !pod::has_ended(&pod)) {
        if wait.is_over() {
            return Err(Error::failed(format!("Pod/{name} has not ended ({})", cluster.wait_advice())));
        }
        wait.pause(&format!("the last lines of Pod/{name}")).await?;
    }
    Ok(())
}
