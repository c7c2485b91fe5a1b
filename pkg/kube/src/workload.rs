//! Deployments, StatefulSets and DaemonSets.

use std::fmt;
use std::time::Duration;

use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use tailwater_source::kubernetes::selector_text;

use crate::cluster::{PODS, Resource, items, name_of, text};
use crate::{Cluster, Error, ErrorKind, pod, template};

/// Most names that a message lists.
const MAX_NAMED: usize = 20;

/// A kind of workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the kinds of Kubernetes")]
pub enum Kind {
    Deployment,
    StatefulSet,
    DaemonSet,
}

impl Kind {
    pub(crate) const ALL: [Self; 3] = [Self::Deployment, Self::StatefulSet, Self::DaemonSet];

    pub(crate) fn resource(self) -> Resource {
        match self {
            Self::Deployment => Resource::new("apps", "deployments"),
            Self::StatefulSet => Resource::new("apps", "statefulsets"),
            Self::DaemonSet => Resource::new("apps", "daemonsets"),
        }
    }
}

/// The workloads that a command is about.
#[derive(Clone, Debug)]
pub enum WorkloadSelector {
    /// The one of this kind and name.
    Named(Kind, String),
    /// Those with these labels.
    Labels(String),
    /// All of the namespace.
    All,
}

#[derive(Clone, Debug)]
pub(crate) struct Workload {
    pub(crate) kind: Kind,
    pub(crate) object: Value,
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}/{}", self.kind, self.name())
    }
}

impl Serialize for Workload {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let object = json!({
            "kind": format!("{:?}", self.kind),
            "name": self.name(),
            "namespace": self.object["metadata"]["namespace"],
            "replicas": self.replicas(),
        });
        object.serialize(serializer)
    }
}

impl Workload {
    pub(crate) fn name(&self) -> &str {
        name_of(&self.object)
    }

    pub(crate) fn template(&self) -> &Value {
        &self.object["spec"]["template"]
    }

    pub(crate) fn sessions(&self) -> Vec<String> {
        template::sessions(self.template())
    }

    pub(crate) fn replicas(&self) -> u64 {
        match self.kind {
            Kind::DaemonSet => self.object["status"]["desiredNumberScheduled"].as_u64().unwrap_or(0),
            _ => self.object["spec"]["replicas"].as_u64().unwrap_or(1),
        }
    }

    /// The number of pods that a change of the template replaces.
    pub(crate) fn rolled_replicas(&self) -> u64 {
        self.replicas().saturating_sub(self.partition())
    }

    fn partition(&self) -> u64 {
        self.object["spec"]["updateStrategy"]["rollingUpdate"]["partition"].as_u64().unwrap_or(0)
    }

    /// Returns true if its partition keeps one of its pods from getting a new template.
    pub(crate) fn holds_back(&self, pod: &Value) -> bool {
        let first = self.object["spec"]["ordinals"]["start"].as_u64().unwrap_or(0);
        let ordinal = name_of(pod).rsplit('-').next().and_then(|digits| digits.parse::<u64>().ok());
        let index = ordinal.and_then(|ordinal| ordinal.checked_sub(first));
        index.is_some_and(|index| index < self.partition())
    }

    /// The reason why it keeps its pods after a change.
    pub(crate) fn no_rollout_reason(&self) -> Option<&'static str> {
        match &self.object["spec"] {
            spec if spec["paused"] == true => Some("it is paused"),
            spec if spec["updateStrategy"]["type"] == "OnDelete" => Some("its update strategy is OnDelete"),
            _ if self.replicas() == 0 => Some("it has no replicas"),
            _ if self.rolled_replicas() == 0 => Some("its partition holds all pods back"),
            _ => None,
        }
    }

    /// The time that its settings allow for the end of one pod and the start of the next.
    pub(crate) fn replacement_time(&self) -> Duration {
        let number = |value: &Value| u64::from(value.as_u64().and_then(|n| u32::try_from(n).ok()).unwrap_or(0));
        let start_seconds = |container: &Value| {
            let startup = &container["startupProbe"];
            let delays =
                number(&startup["initialDelaySeconds"]) + number(&container["readinessProbe"]["initialDelaySeconds"]);
            delays.saturating_add(number(&startup["periodSeconds"]) * number(&startup["failureThreshold"]))
        };

        let spec = &self.template()["spec"];
        let start = items(&spec["containers"]).iter().map(start_seconds).max().unwrap_or(0);
        let pauses = number(&spec["terminationGracePeriodSeconds"]) + number(&self.object["spec"]["minReadySeconds"]);
        Duration::from_secs(start.saturating_add(pauses))
    }

    /// Returns true if its controller has seen its last change.
    pub(crate) fn is_observed(&self) -> bool {
        self.object["status"]["observedGeneration"].as_u64() >= self.object["metadata"]["generation"].as_u64()
    }

    pub(crate) async fn refresh(&mut self, cluster: &Cluster) -> Result<(), Error> {
        self.object = cluster.get(self.kind.resource(), self.name()).await?;
        Ok(())
    }

    /// Returns true if it controls a pod.
    pub(crate) fn owns(&self, pod: &Value) -> bool {
        let controller = pod::controller(pod);
        let name = text(&controller["name"]);
        match self.kind {
            // A replica set has the name of its deployment and a hash.
            Kind::Deployment => {
                controller["kind"] == "ReplicaSet" && name.rsplit_once('-').is_some_and(|(own, _)| own == self.name())
            }
            kind => controller["kind"] == format!("{kind:?}") && name == self.name(),
        }
    }

    /// Its pods that have not ended. The selector may also match those of other workloads.
    pub(crate) async fn pods(&self, cluster: &Cluster) -> Result<Vec<Value>, Error> {
        let mut pods = cluster.list(PODS, &self.selector()).await?;
        pods.retain(|pod| self.owns(pod) && !pod::has_ended(pod));
        Ok(pods)
    }

    /// The sessions whose sidecar is in one of its pods, but no longer in its template.
    pub(crate) fn ended_sessions<'a>(&self, pod: &'a Value) -> Vec<&'a str> {
        let is_ended = |id: &&str| !template::container_sessions(self.template()).any(|active| active == *id);
        template::container_sessions(pod).filter(is_ended).collect()
    }

    pub(crate) fn has_ended_sidecar(&self, pod: &Value) -> bool {
        !self.ended_sessions(pod).is_empty()
    }

    /// The labels of its pods.
    pub(crate) fn selector(&self) -> String {
        selector_text(&self.object["spec"]["selector"])
    }

    pub(crate) fn service_account(&self) -> &str {
        match text(&self.template()["spec"]["serviceAccountName"]) {
            "" => "default",
            name => name,
        }
    }
}

impl WorkloadSelector {
    /// The workloads. A kind that the user may not list is a warning, unless that holds for all.
    pub(crate) async fn find(&self, cluster: &Cluster) -> Result<Vec<Workload>, Error> {
        let labels = match self {
            Self::Named(kind, name) => return Ok(vec![named(cluster, *kind, name).await?]),
            Self::Labels(labels) if labels.trim().is_empty() => {
                return Err(Error::new(ErrorKind::Usage, "--selector is empty; --all selects every workload"));
            }
            Self::Labels(labels) => labels.as_str(),
            Self::All => "",
        };

        let mut all = Vec::new();
        let mut refusals = Vec::new();
        for kind in Kind::ALL {
            match cluster.list(kind.resource(), labels).await {
                Ok(objects) => all.extend(objects.into_iter().map(|object| Workload { kind, object })),
                Err(error) if error.kind == ErrorKind::Permission && refusals.len() + 1 < Kind::ALL.len() => {
                    refusals.push(error)
                }
                Err(error) => return Err(error),
            }
        }

        for error in refusals {
            cluster.warn(format!("skipped a workload type: {error}"));
        }
        Ok(all)
    }
}

async fn named(cluster: &Cluster, kind: Kind, name: &str) -> Result<Workload, Error> {
    let error = match cluster.get(kind.resource(), name).await {
        Ok(object) => return Ok(Workload { kind, object }),
        Err(error) if error.kind == ErrorKind::NotFound => error,
        Err(error) => return Err(error),
    };

    for other in Kind::ALL.into_iter().filter(|other| *other != kind) {
        if cluster.get(other.resource(), name).await.is_ok() {
            let flag = format!("--{other:?}").to_lowercase();
            return Err(error.reworded(|_| format!("{kind:?}/{name} not found; it is a {other:?} ({flag})")));
        }
    }

    let others = cluster.list(kind.resource(), "").await.unwrap_or_default();
    let names = others.iter().take(MAX_NAMED).map(name_of).collect::<Vec<_>>().join(", ");
    let names = if names.is_empty() { "none" } else { &names };
    let namespace = cluster.namespace();
    Err(error.reworded(|_| format!("{kind:?}/{name} not found in the namespace {namespace} (-n); it has: {names}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_counts_from_the_first_ordinal() {
        let spec = json!({"ordinals": {"start": 5}, "updateStrategy": {"rollingUpdate": {"partition": 2}}});
        let workload = Workload { kind: Kind::StatefulSet, object: json!({"spec": spec}) };
        let holds_back = |name: &str| workload.holds_back(&json!({"metadata": {"name": name}}));

        assert_eq!(["db-4", "db-5", "db-6", "db-7"].map(holds_back), [false, true, true, false]);
    }
}
