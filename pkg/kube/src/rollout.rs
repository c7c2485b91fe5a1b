//! The effect of a tap on pods. The API accepts any template, and only the pods, conditions and
//! events tell whether it works.
//!
//! Invariants:
//! * A rollout that is blocked fails after a time. One that makes progress never fails.
//! * No wait ends with success before a tapped pod works, unless the workload stops replacing pods.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use serde_json::Value;
use tokio::time::Instant;

use crate::cluster::{EVENTS, PODS, items, name_of, text};
use crate::trial::RESOURCES_ADVICE;
use crate::wait::Wait;
use crate::workload::Workload;
use crate::{Cluster, Error, ErrorKind, Forwarder, Health, Kind, TapOptions, pod, template};

/// A forwarder that crashes at its start, or whose first push is refused, shows it in this time.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// The time for which controllers and forwarders may fail before that counts as lasting.
const RETRY_TIME: Duration = Duration::from_secs(20);
/// A container that has run for this time is healthy, whatever happened before.
const STABLE_TIME: Duration = Duration::from_secs(600);

/// The reason why a workload cannot create pods, if it has had one since a time.
pub(crate) async fn creation_failure(cluster: &Cluster, workload: &Workload, since: Timestamp) -> Option<String> {
    if workload.kind == Kind::Deployment {
        let is_failure = |condition: &&Value| condition["type"] == "ReplicaFailure" && condition["status"] == "True";
        let condition = items(&workload.object["status"]["conditions"]).iter().find(is_failure)?;
        return Some(text(&condition["message"]).to_owned());
    }

    let events = cluster.list_where(EVENTS, ("fieldSelector", "reason=FailedCreate")).await.ok()?;
    let is_recent = |event: &&Value| {
        let subject = &event["involvedObject"];
        subject["name"] == workload.name()
            && subject["kind"] == format!("{:?}", workload.kind)
            && text(&event["lastTimestamp"]).parse().is_ok_and(|time: Timestamp| time.as_second() >= since.as_second())
    };
    events.iter().rfind(is_recent).map(|event| text(&event["message"]).to_owned())
}

/// The result of one look at a pod or a workload.
enum Progress {
    Done,
    /// It goes on by itself.
    Busy,
    /// It fails with this error if it stays so for this time.
    Blocked(Error, Duration),
}

impl Progress {
    fn blocked(reason: impl Into<String>, limit: Duration) -> Self {
        Self::Blocked(Error::failed(reason), limit)
    }
}

/// The times since which a subject has been blocked without a break, by the limit of the obstacle.
/// A long wait for a pod must not use up the time of a short failure that follows it.
#[derive(Default)]
struct Blockage(BTreeMap<Duration, Instant>);

impl Blockage {
    /// Takes the result of a look. Fails once the subject has been blocked for too long.
    fn record(&mut self, progress: &Progress) -> Result<(), Error> {
        let Progress::Blocked(error, limit) = progress else {
            self.0.clear();
            return Ok(());
        };

        // Longer limits stay, so that obstacles that take turns still end the wait.
        self.0.retain(|known, _| known >= limit);
        let since = self.0.entry(*limit).or_insert_with(Instant::now);
        if since.elapsed() >= *limit { Err(error.clone()) } else { Ok(()) }
    }

    fn duration(&self) -> Duration {
        self.0.values().map(Instant::elapsed).max().unwrap_or_default()
    }
}

/// The forwarders of a session in the pods of one workload, or in the follower.
struct Forwarders<'a> {
    cluster: &'a Cluster,
    options: &'a TapOptions,
    session: &'a str,
    /// By the UID of the pod, the first look at which its forwarder worked.
    working_since: BTreeMap<String, Instant>,
    /// The pods whose forwarder has worked for [`SETTLE_TIME`].
    proven: BTreeSet<String>,
}

impl<'a> Forwarders<'a> {
    fn new(cluster: &'a Cluster, options: &'a TapOptions, session: &'a str) -> Self {
        Self { cluster, options, session, working_since: BTreeMap::new(), proven: BTreeSet::new() }
    }

    async fn look(&mut self, pod: &Value) -> Progress {
        let name = name_of(pod);
        let uid = pod::uid(pod);
        let status = pod::status_of(pod, &pod::forwarder_name(self.session));

        if let Some(reason) = pod::start_failure(status).or_else(|| pod::last_end(status)) {
            let advice = if reason.contains("OOMKilled") { "Raise --sidecar-memory" } else { "Check --image" };
            return Progress::blocked(format!("the forwarder in Pod/{name} fails: {reason}. {advice}"), Duration::ZERO);
        }
        if self.proven.contains(uid) {
            return Progress::Done;
        }

        if !pod::is_running(status) {
            if pod::is_initializing(pod) {
                return Progress::Busy;
            }
            let reason = pod::unschedulable_reason(pod).unwrap_or_else(|| "`kubectl describe` says why".to_owned());
            return self.stalled(&format!("Pod/{name} does not start: {reason}"));
        }

        let health = self.health(pod).await;
        let subject = format!("the forwarder in Pod/{name}");
        match &health {
            Health::Starting => return self.stalled(&format!("{subject} does not begin its work")),
            Health::CannotRead(_) => return Progress::blocked(format!("{subject} {health}"), RETRY_TIME),
            Health::CannotSend(_) if !self.options.is_forced => {
                let text = format!("{subject} {health}. Check --target and network policies, or add --force");
                return Progress::Blocked(Error::new(ErrorKind::Network, text), RETRY_TIME);
            }
            Health::CannotSend(_) | Health::Forwarding => {}
        }

        if self.working_since.entry(uid.to_owned()).or_insert_with(Instant::now).elapsed() < SETTLE_TIME {
            return Progress::Busy;
        }
        if health != Health::Forwarding {
            self.cluster.warn(format!("{subject} {health}; they wait in the container's log"));
        }
        self.proven.insert(uid.to_owned());
        Progress::Done
    }

    /// A forwarder that does not tell its health is taken to work.
    async fn health(&self, pod: &Value) -> Health {
        if self.options.sidecar.forwarder == Forwarder::FluentBit {
            return Health::Forwarding;
        }

        match Health::read(self.cluster, pod, self.session).await {
            Ok(health) => health.unwrap_or(Health::Forwarding),
            // The forwarder gets its lines by the same route.
            Err(error) => Health::CannotRead(error.to_string()),
        }
    }

    /// An obstacle that may pass within the time of `--wait`.
    fn stalled(&self, reason: &str) -> Progress {
        Progress::blocked(format!("{reason} ({})", self.cluster.wait_advice()), self.cluster.wait_limit())
    }
}

/// Waits until a follower works.
pub(crate) async fn await_follower(
    cluster: &Cluster,
    options: &TapOptions,
    session: &str,
    name: &str,
) -> Result<(), Error> {
    let mut forwarders = Forwarders::new(cluster, options, session);
    let mut blockage = Blockage::default();
    let mut wait = Wait::begin(cluster);
    loop {
        let progress = match cluster.get(PODS, name).await {
            Ok(pod) => forwarders.look(&pod).await,
            Err(error) if error.kind == ErrorKind::Permission => {
                cluster.note("Skipped the check that the follower runs: it needs `get pods`");
                return Ok(());
            }
            Err(error) => Progress::Blocked(error, RETRY_TIME),
        };

        blockage.record(&progress)?;
        match progress {
            Progress::Done => return Ok(()),
            Progress::Busy if wait.is_over() && forwarders.working_since.is_empty() => {
                return Err(Error::failed(format!("Pod/{name} is still starting ({})", cluster.wait_advice())));
            }
            _ => wait.pause(&format!("Pod/{name} to forward")).await?,
        }
    }
}

/// The replacement of one workload's pods by tapped ones.
pub(crate) struct Rollout<'a> {
    workload: Workload,
    forwarders: Forwarders<'a>,
    began: Timestamp,
    pods_before: usize,
    /// True if all pods were healthy before the tap, so that a failing application is its fault.
    was_healthy: bool,
    /// True once a tapped pod has worked, with its forwarder and its application.
    has_working_pod: bool,
    blockage: Blockage,
}

fn is_healthy(pod: &Value) -> bool {
    let is_stable = |status: &Value| {
        let started = text(&status["state"]["running"]["startedAt"]).parse::<Timestamp>();
        status["restartCount"] == 0 || started.is_ok_and(|time| time < Timestamp::now() - STABLE_TIME)
    };
    pod::is_ready(pod) && pod::statuses(pod).iter().all(is_stable)
}

impl<'a> Rollout<'a> {
    /// Notes the state of a workload before its change. `None` if there is nothing to wait for.
    pub(crate) async fn prepare(
        cluster: &'a Cluster,
        options: &'a TapOptions,
        session: &'a str,
        workload: &Workload,
    ) -> Result<Option<Self>, Error> {
        if let Some(reason) = workload.no_rollout_reason() {
            cluster.warn(format!("no pod of {workload} is tapped yet: {reason}"));
            return Ok(None);
        }
        if !cluster.waits() {
            return Ok(None);
        }

        let mut pods = match workload.pods(cluster).await {
            Err(error) if error.kind == ErrorKind::Permission => {
                cluster.note(format!("Skipped the check that the sidecars of {workload} run: it needs `list pods`"));
                return Ok(None);
            }
            pods => pods?,
        };
        pods.retain(|pod| !pod::is_terminating(pod));

        Ok(Some(Self {
            workload: workload.clone(),
            forwarders: Forwarders::new(cluster, options, session),
            began: Timestamp::now(),
            pods_before: pods.len(),
            was_healthy: !pods.is_empty() && pods.iter().all(is_healthy),
            has_working_pod: false,
            blockage: Blockage::default(),
        }))
    }

    async fn look(&mut self) -> Result<Progress, Error> {
        let cluster = self.forwarders.cluster;
        let session = self.forwarders.session;
        self.workload.refresh(cluster).await?;
        if !self.workload.sessions().iter().any(|known| known == session) {
            return Ok(Progress::blocked("somebody else has removed the sidecar again; use --follow", Duration::ZERO));
        }

        let pods = self.workload.pods(cluster).await?;
        let is_new = |pod: &&Value| template::container_sessions(pod).any(|id| id == session);
        let new_pods: Vec<_> = pods.iter().filter(is_new).filter(|pod| !pod::is_terminating(pod)).collect();

        let mut done = 0;
        let mut obstacles = Vec::new();
        for pod in &new_pods {
            match self.look_at_pod(pod).await {
                Progress::Done => done += 1,
                Progress::Busy => {}
                Progress::Blocked(error, limit) => obstacles.push((error, limit)),
            }
        }
        self.has_working_pod |= done > 0;
        if let Some((error, limit)) = obstacles.into_iter().min_by_key(|(_, limit)| *limit) {
            return Ok(Progress::Blocked(error, limit));
        }

        // An autoscaler may take the last pod away meanwhile.
        if self.workload.replicas() == 0 {
            cluster.warn(format!("no pod of {} is tapped yet: it has no replicas", self.workload));
            return Ok(Progress::Done);
        }

        // The rollout of an application that fails by itself never gets further.
        let is_stuck = !self.was_healthy && new_pods.iter().any(|pod| !pod::is_ready(pod));
        if done >= self.workload.rolled_replicas() || (done > 0 && is_stuck) {
            return Ok(Progress::Done);
        }
        if pods.iter().any(pod::is_terminating) || done < new_pods.len() as u64 {
            return Ok(Progress::Busy);
        }
        Ok(self.look_at_controller(&pods, done).await)
    }

    async fn look_at_pod(&mut self, pod: &Value) -> Progress {
        let progress = self.forwarders.look(pod).await;
        if matches!(progress, Progress::Blocked(_, Duration::ZERO)) || !self.was_healthy {
            return progress;
        }

        if let Some(reason) = pod::application_failure(pod) {
            let text = format!("Pod/{} was started anew, and {reason}. --follow restarts no pod", name_of(pod));
            return Progress::blocked(text, Duration::ZERO);
        }
        if !matches!(progress, Progress::Done) || pod::is_ready(pod) {
            return progress;
        }

        let cluster = self.forwarders.cluster;
        let limit = cluster.wait_limit().saturating_add(self.workload.replacement_time());
        let text = format!("Pod/{} does not become ready with the sidecar ({})", name_of(pod), cluster.wait_advice());
        Progress::blocked(text, limit)
    }

    /// Finds out why no further pod is being replaced. `done` pods have been.
    async fn look_at_controller(&self, pods: &[Value], done: u64) -> Progress {
        let workload = &self.workload;
        let is_short = (pods.len() as u64) < workload.replicas();

        if (is_short || workload.kind == Kind::Deployment)
            && let Some(reason) = creation_failure(self.forwarders.cluster, workload, self.began).await
        {
            let text = format!("it cannot start a pod with the sidecar: {reason}. {RESOURCES_ADVICE}");
            return Progress::blocked(text, if done == 0 { SETTLE_TIME } else { RETRY_TIME });
        }
        if is_short && pods.len() < self.pods_before {
            let text = "it does not replace a pod that it has deleted; `kubectl describe` says why";
            return Progress::blocked(format!("{text}. {RESOURCES_ADVICE}"), RETRY_TIME);
        }
        if done > 0 {
            return Progress::Busy;
        }

        let Some(unready) = pods.iter().find(|pod| !pod::is_ready(pod)) else {
            return self.forwarders.stalled("it replaces no pod; `kubectl describe` says why");
        };
        let text = format!("it replaces no pod while Pod/{} is not ready; --follow needs no new pod", name_of(unready));
        match pod::application_failure(unready) {
            Some(_) => Progress::blocked(text, RETRY_TIME),
            None => self.forwarders.stalled(&text),
        }
    }

    /// Takes one look. Returns true if there is no need for another.
    async fn advance(&mut self, wait: &Wait<'_>) -> Result<bool, Error> {
        let proven_before = self.forwarders.proven.len();
        let mut progress = self.look().await.unwrap_or_else(|error| Progress::Blocked(error, RETRY_TIME));
        if self.forwarders.proven.len() > proven_before {
            self.blockage = Blockage::default();
        }

        // The first pod is worth the time that the workload itself allows for it.
        let workload = &self.workload;
        if matches!(progress, Progress::Busy) && !self.has_working_pod && wait.is_over_by(workload.replacement_time()) {
            let text =
                "no pod with the sidecar has started in time; `kubectl describe` says why, and --wait allows more";
            // A forwarder that has just begun still gets its time to settle.
            progress = Progress::blocked(text, 2 * SETTLE_TIME);
        }

        let recorded = self.blockage.record(&progress);
        recorded.map_err(|error| error.reworded(|text| format!("{workload} cannot be tapped: {text}")))?;

        // In a long rollout, some pod is always starting.
        let is_moving = match progress {
            Progress::Done => return Ok(true),
            Progress::Busy => true,
            Progress::Blocked(..) => self.blockage.duration() < SETTLE_TIME,
        };
        let leaves_it = self.has_working_pod && is_moving && wait.is_over();
        if leaves_it {
            let text = format!("the rollout of {} goes on; `status` shows its progress", self.summary());
            self.forwarders.cluster.warn(text);
        }
        Ok(leaves_it)
    }

    fn summary(&self) -> String {
        let total = self.workload.rolled_replicas();
        format!("{} ({} of {total} pods forward)", self.workload, total.min(self.forwarders.proven.len() as u64))
    }
}

/// Waits until the pods of the changed workloads forward, or for the time of `--wait`.
pub(crate) async fn await_all(cluster: &Cluster, mut rollouts: Vec<Rollout<'_>>) -> Result<(), Error> {
    let mut wait = Wait::begin(cluster);
    while let Some(first) = rollouts.first() {
        wait.pause(&format!("the rollout of {}", first.summary())).await?;

        for mut rollout in std::mem::take(&mut rollouts) {
            cluster.renew_limit();
            if !rollout.advance(&wait).await? {
                rollouts.push(rollout);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_failure_after_a_long_wait_has_its_own_time() {
        let long = Duration::from_secs(3600);
        let began = Instant::now().checked_sub(RETRY_TIME).unwrap();
        let mut blockage = Blockage(BTreeMap::from([(long, began)]));

        assert!(blockage.record(&Progress::blocked("no answer", RETRY_TIME)).is_ok());
        assert!(blockage.record(&Progress::blocked("pulling", long)).is_ok());
        assert!(blockage.duration() >= RETRY_TIME);

        assert!(blockage.record(&Progress::blocked("crash", Duration::ZERO)).is_err());
        assert!(blockage.record(&Progress::Busy).is_ok());
        assert_eq!(blockage.duration(), Duration::ZERO);
    }
}
