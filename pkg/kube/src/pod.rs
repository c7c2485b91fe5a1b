//! The state of a pod and of its containers, as its object shows it.

use serde_json::Value;
use tailwater_source::kubernetes::FORWARDER_PREFIX;

use crate::cluster::{items, text};

/// Reasons of a waiting container that no waiting repairs.
const FATAL_REASONS: [&str; 6] = [
    "ErrImagePull",
    "ImagePullBackOff",
    "InvalidImageName",
    "ErrImageNeverPull",
    "CreateContainerConfigError",
    "CreateContainerError",
];

pub(crate) fn uid(pod: &Value) -> &str {
    text(&pod["metadata"]["uid"])
}

pub(crate) fn is_terminating(pod: &Value) -> bool {
    !pod["metadata"]["deletionTimestamp"].is_null()
}

/// Returns true if none of its containers will run again.
pub(crate) fn has_ended(pod: &Value) -> bool {
    matches!(text(&pod["status"]["phase"]), "Succeeded" | "Failed")
}

fn condition<'a>(pod: &'a Value, name: &str) -> &'a Value {
    items(&pod["status"]["conditions"]).iter().find(|condition| condition["type"] == name).unwrap_or(&Value::Null)
}

pub(crate) fn is_ready(pod: &Value) -> bool {
    condition(pod, "Ready")["status"] == "True"
}

/// Returns true while an init container is at work. A native sidecar is one too, but never ends.
pub(crate) fn is_initializing(pod: &Value) -> bool {
    let is_initialized = condition(pod, "Initialized")["status"] == "True";
    !is_initialized && items(&pod["status"]["initContainerStatuses"]).iter().any(is_running)
}

/// The reason why no node takes it.
pub(crate) fn unschedulable_reason(pod: &Value) -> Option<String> {
    let scheduled = condition(pod, "PodScheduled");
    (scheduled["status"] == "False").then(|| explanation(scheduled))
}

/// The reference to the object that replaces it. `Null` for a bare pod.
pub(crate) fn controller(pod: &Value) -> &Value {
    items(&pod["metadata"]["ownerReferences"]).iter().find(|owner| owner["controller"] == true).unwrap_or(&Value::Null)
}

pub(crate) fn statuses(pod: &Value) -> &[Value] {
    items(&pod["status"]["containerStatuses"])
}

/// The status of a container. `Null` until a node has taken the pod.
pub(crate) fn status_of<'a>(pod: &'a Value, container: &str) -> &'a Value {
    statuses(pod).iter().find(|status| status["name"] == container).unwrap_or(&Value::Null)
}

pub(crate) fn forwarder_name(session: &str) -> String {
    format!("{FORWARDER_PREFIX}{session}")
}

pub(crate) fn is_forwarder(container: &Value) -> bool {
    text(&container["name"]).starts_with(FORWARDER_PREFIX)
}

pub(crate) fn is_running(status: &Value) -> bool {
    status["state"]["running"].is_object()
}

/// The reason and the last line of the message of a state, a status or a condition.
pub(crate) fn explanation(state: &Value) -> String {
    let message = text(&state["message"]).trim().lines().next_back().unwrap_or_default();
    format!("{} {message}", text(&state["reason"])).trim().to_owned()
}

/// The reason why a container cannot be started.
pub(crate) fn start_failure(status: &Value) -> Option<String> {
    let waiting = &status["state"]["waiting"];
    // A node that pulls many images at once tries again a moment later.
    let is_throttled = text(&waiting["message"]).contains("pull QPS exceeded");
    (FATAL_REASONS.contains(&text(&waiting["reason"])) && !is_throttled).then(|| explanation(waiting))
}

/// The last end of a container, which may run again by now.
pub(crate) fn last_end(status: &Value) -> Option<String> {
    let end = status["state"].get("terminated").or(status["lastState"].get("terminated"))?;
    Some(format!("it has ended with exit code {} ({})", end["exitCode"], explanation(end)))
}

/// The reason why a container does not run, unless it is only starting.
pub(crate) fn failure(status: &Value) -> Option<String> {
    if is_running(status) { None } else { start_failure(status).or_else(|| last_end(status)) }
}

/// The reason why a container of the application cannot start, or keeps ending.
pub(crate) fn application_failure(pod: &Value) -> Option<String> {
    let all = items(&pod["status"]["initContainerStatuses"]).iter().chain(statuses(pod));
    all.filter(|status| !is_forwarder(status)).find_map(|status| {
        let keeps_ending = status["ready"] != true && status["restartCount"].as_u64() >= Some(2);
        let reason = if keeps_ending { last_end(status) } else { start_failure(status) }?;
        Some(format!("its container {} fails: {reason}", text(&status["name"])))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn native_sidecar_does_not_keep_a_pod_initializing() {
        let pod = |status: &str| {
            let conditions = json!([{"type": "Initialized", "status": status}]);
            json!({"status": {"conditions": conditions, "initContainerStatuses": [{"state": {"running": {}}}]}})
        };

        assert!(is_initializing(&pod("False")));
        assert!(!is_initializing(&pod("True")));
    }

    #[test]
    fn failure_leaves_out_states_that_pass() {
        let waiting = |reason, message| json!({"state": {"waiting": {"reason": reason, "message": message}}});
        let end = json!({"terminated": {"exitCode": 2, "reason": "Error", "message": "first\nlast\n"}});

        assert_eq!(failure(&waiting("ContainerCreating", "")), None);
        assert_eq!(failure(&waiting("ErrImagePull", "pull QPS exceeded")), None);
        assert_eq!(failure(&json!({"state": {"running": {}}, "lastState": end})), None);
        assert_eq!(failure(&waiting("ErrImagePull", "not found")).unwrap(), "ErrImagePull not found");
        assert_eq!(failure(&json!({"state": end})).unwrap(), "it has ended with exit code 2 (Error last)");
    }
}
