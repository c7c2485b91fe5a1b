//! The effect of a change on the pods of a workload. The API accepts a template whose pods a quota
//! refuses, and only conditions and events tell of that.

use std::time::Duration;

use jiff::Timestamp;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::cluster::{EVENTS, items, text};
use crate::workload::Workload;
use crate::{Cluster, Kind};

/// Controllers create their first pod well within this time.
const WATCH_TIME: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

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

/// The reason why a changed workload keeps its pods for now.
fn no_rollout_reason(Workload { object, .. }: &Workload) -> Option<&'static str> {
    match &object["spec"] {
        spec if spec["paused"] == true => Some("it is paused"),
        spec if spec["updateStrategy"]["type"] == "OnDelete" => Some("its update strategy is OnDelete"),
        spec if spec["replicas"] == 0 => Some("it has no replicas"),
        _ => None,
    }
}

fn has_new_pod(Workload { object, .. }: &Workload) -> bool {
    let status = &object["status"];
    status["observedGeneration"].as_u64() >= object["metadata"]["generation"].as_u64()
        && status["updatedReplicas"].as_u64().or(status["updatedNumberScheduled"].as_u64()) > Some(0)
}

/// Waits until each changed workload has a new pod. Returns the first that cannot create one.
pub(crate) async fn first_refused(
    cluster: &Cluster,
    changed: &[Workload],
    since: Timestamp,
) -> Option<(Workload, String)> {
    let mut waiting = Vec::new();
    for workload in changed {
        match no_rollout_reason(workload) {
            Some(reason) => cluster.warn(format!("no pod of {workload} is tapped yet: {reason}")),
            None => waiting.push(workload.clone()),
        }
    }

    let end = Instant::now() + WATCH_TIME;
    while !waiting.is_empty() && Instant::now() < end {
        sleep(POLL_INTERVAL).await;
        for workload in std::mem::take(&mut waiting) {
            let object = cluster.get(workload.kind.resource(), workload.name()).await.unwrap_or(workload.object);
            let workload = Workload { object, kind: workload.kind };
            match creation_failure(cluster, &workload, since).await {
                Some(reason) => return Some((workload, reason)),
                None if has_new_pod(&workload) => {}
                None => waiting.push(workload),
            }
        }
    }

    for workload in &waiting {
        cluster.note(format!("{workload} has no new pod yet; `status` shows its progress"));
    }
    None
}
