//! `kube tap` and `untap`: their changes to objects, their refusals and the way back. Their effect
//! on pods is tested on a real node, in `integration/kubernetes`.

use std::time::Duration;

use serde_json::{Value, json};
use tailwater_integration::collector::{Process, Project};
use tailwater_integration::kube::{ApiServer, Refusal};

use crate::setup;

const RESOURCES: [&str; 3] = ["deployments", "statefulsets", "daemonsets"];

pub(crate) fn workload(kind: &str, name: &str) -> Value {
    let annotations = json!({"linkerd.io/inject": "enabled", "config.linkerd.io/skip-outbound-ports": "25"});
    let spec =
        json!({"serviceAccountName": name, "containers": [{"name": "app", "image": "a", "imagePullPolicy": "Always"}]});
    let template = json!({"metadata": {"labels": {"app": name}, "annotations": annotations}, "spec": spec});
    let spec = json!({"replicas": 2, "selector": {"matchLabels": {"app": name}}, "template": template});
    json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name, "labels": {"tier": "web"}}, "spec": spec})
}

async fn shop() -> (ApiServer, Project) {
    let (api, project) = setup().await;
    [("Deployment", "till"), ("StatefulSet", "db"), ("DaemonSet", "probe")]
        .into_iter()
        .for_each(|(kind, name)| api.put(workload(kind, name)));
    (api, project.env("LOGTAP_TAP_IMAGE", "example/tailwater"))
}

/// Runs `tap`, `untap` or `deploy` without its waits, because the fake server starts no pods.
pub(crate) async fn kube(project: &Project, line: &str, code: i32) -> Process {
    project.run(&Vec::from_iter(format!("kube {line} --wait 0s").split(' ')), code).await
}

fn session(tap: &Process) -> String {
    tap.stderr().split_once("Session: ").unwrap().1.lines().next().unwrap().to_owned()
}

/// Everything that a tap could leave behind.
fn traces(api: &ApiServer) -> Vec<Value> {
    let specs = RESOURCES.iter().flat_map(|resource| api.objects(resource)).map(|mut object| object["spec"].take());
    specs
        .chain(
            ["roles", "rolebindings", "configmaps", "pods", "serviceaccounts"]
                .iter()
                .flat_map(|name| api.objects(name)),
        )
        .collect()
}

#[tokio::test]
async fn untap_leaves_no_trace_of_any_sessions() {
    let (api, project) = shop().await;
    let before = traces(&api);
    (0..3).for_each(|_| api.refuse_once("update deployments till", Refusal::Conflict));
    let first = kube(&project, "tap --all --force --target recv:3100 --pin-images --sidecar-memory 1.5Gi", 0).await;
    let (id, till) = (
        session(&first),
        api.objects("deployments").into_iter().find(|one| one["metadata"]["name"] == "till").unwrap(),
    );
    assert!(first.stderr().contains(&format!("Tapped Deployment/till (session {id})")));
    let (annotations, sidecar) =
        (&till["spec"]["template"]["metadata"]["annotations"], &till["spec"]["template"]["spec"]["containers"][1]);
    assert_eq!(
        [&annotations["logtap.dev/tapped"], &annotations["config.linkerd.io/skip-outbound-ports"]],
        [&*id, "25,3100"]
    );
    assert_eq!(
        [&sidecar["name"], &sidecar["resources"]["limits"]["memory"]],
        [&format!("logtap-forwarder-{id}"), "3Gi"]
    );
    assert!(api.objects("rolebindings")[0]["subjects"].as_array().unwrap().iter().any(|one| one["name"] == "db"));
    kube(&project, "tap -l tier=web --force --target https://[::1]:443 --forwarder fluent-bit --image fb", 0).await;
    kube(&project, "tap --deployment till --follow --force --target recv:1", 0).await;

    let removed = kube(&project, &format!("untap --session {id} --deployment till"), 0).await;
    assert!(removed.stderr().contains("Removed 1 session(s) from 1 workload(s)"));
    assert_eq!((api.objects("roles").len(), api.objects("configmaps").len(), api.objects("pods").len()), (1, 1, 1));
    kube(&project, "untap --all --force", 0).await;
    assert_eq!(traces(&api), before);
}

#[tokio::test]
async fn refusals_name_their_flag_and_change_nothing() {
    let (api, project) = shop().await;
    let port = tailwater_integration::ReservedPort::any();
    let (before, closed) = (traces(&api), port.addr);
    api.put(json!({"kind": "Namespace", "metadata": {"name": "payments", "labels": {"environment": "production"}}}));
    for (line, code, text) in [
        ("tap --force --allow-prod --target a:1", 2, "--deployment"),
        ("tap --deployment till", 2, "--target"),
        ("tap --all --target a:1", 2, "--force"),
        ("tap --selector= --force --target a:1", 2, "--all"),
        ("tap --deployment till --target a:1 --image=", 2, "docker build"),
        ("tap --deployment till --force --target a:1 -n payments", 1, "--allow-prod"),
        (&format!("tap --deployment till --target {closed}"), 5, "--force"),
        ("tap --deployment tilt --force --target a:1", 3, "it has: till"),
        ("untap --force", 2, "--session"),
        ("untap --deployment till --session=", 2, "--session"),
        ("untap --all", 2, "--force"),
        ("untap --session lt-1", 3, "not found"),
    ] {
        let process = kube(&project, line, code).await;
        assert!(process.stderr().lines().last().unwrap().contains(text), "{line}");
    }
    let shown = kube(&project, "tap --deployment till --force --target a:1 --dry-run", 0).await;
    assert!(shown.stderr().contains("[dry-run] Deployment/till:"));
    assert!(shown.lines().iter().any(|line| line.starts_with("+ ") && line.ends_with("image: example/tailwater")));
    api.forbid("get namespaces");
    assert!(kube(&project, "tap --deployment till --force --target a:1", 4).await.stderr().contains("--allow-prod"));
    assert_eq!(traces(&api), before);
}

#[tokio::test]
async fn a_failed_workload_rolls_back_those_before_it() {
    let (api, project) = shop().await;
    let before = traces(&api);
    api.forbid("update daemonsets probe");
    assert!(kube(&project, "tap --all --force --target a:1", 4).await.stderr().contains("Rolled back Deployment/till"));
    assert_eq!(traces(&api), before);
    let kept = kube(&project, "tap --all --force --target a:1 --no-rollback", 4).await;
    assert!(kept.stderr().contains("untap --session lt-") && traces(&api) != before);
}

fn stateful_set(api: &ApiServer) -> Value {
    api.objects("statefulsets").remove(0)
}

/// A pod of a stateful set, whose containers all have `state`.
fn pod_of(set: &Value, name: &str, state: &Value) -> Value {
    let mut pod = set["spec"]["template"].clone();
    let status = |container: &Value| json!({"name": container["name"], "state": state});
    let statuses: Vec<_> = pod["spec"]["containers"].as_array().unwrap().iter().map(status).collect();

    pod["apiVersion"] = "v1".into();
    pod["kind"] = "Pod".into();
    pod["metadata"]["name"] = name.into();
    pod["metadata"]["ownerReferences"] =
        json!([{"kind": "StatefulSet", "name": set["metadata"]["name"], "controller": true}]);
    pod["status"] = json!({"phase": "Running", "containerStatuses": statuses});
    pod
}

#[tokio::test]
async fn tap_is_rolled_back_if_no_tapped_pod_appears() {
    let (api, project) = shop().await;
    let mut ending = pod_of(&stateful_set(&api), "db-0", &json!({"running": {}}));
    ending["metadata"]["deletionTimestamp"] = "2020-01-01T00:00:00Z".into();
    api.put(ending);
    api.forbid("create pods");
    let before = traces(&api);

    let line = "kube tap --statefulset db --force --target a:1 --wait 1s";
    let tap = project.run(&Vec::from_iter(line.split(' ')), 1).await;

    assert!(tap.stderr().contains("no pod with the sidecar has started in time"), "{}", tap.stderr());
    assert_eq!(traces(&api), before);
}

#[tokio::test]
async fn untap_deletes_stuck_pods_one_at_a_time_and_no_name_twice() {
    let (api, project) = shop().await;
    kube(&project, "tap --statefulset db --force --target a:1", 0).await;
    let tapped = stateful_set(&api);
    let broken = json!({"waiting": {"reason": "ErrImagePull"}});
    api.put(pod_of(&tapped, "db-0", &broken));
    api.put(pod_of(&tapped, "db-1", &broken));

    let mut untap = project.spawn(&["kube", "untap", "--statefulset", "db", "--wait", "8s"]);
    untap.wait_for_stderr("Deleted Pod/db-0").await;
    api.put(pod_of(&tapped, "db-0", &broken));

    assert_eq!(untap.exit_code().await, 1);
    assert!(untap.stderr().contains("Pod/db-0 still has its sidecar"), "{}", untap.stderr());
    let deletions = api.requests("delete pods db-");
    assert_eq!(deletions.len(), 2);
    assert!(deletions[1] - deletions[0] >= Duration::from_secs(3), "each pod has its own patience");
}

#[tokio::test]
async fn status_counts_only_own_pods_and_names_a_skipped_check() {
    let (api, project) = shop().await;
    let port = tailwater_integration::ReservedPort::any();
    kube(&project, &format!("tap --statefulset db --force --target {}", port.addr), 0).await;
    let tapped = stateful_set(&api);
    let running = json!({"running": {}});
    for ordinal in 0..40 {
        api.put(pod_of(&tapped, &format!("db-{ordinal}"), &running));
    }

    let mut foreign = pod_of(&tapped, "backup-0", &running);
    foreign["metadata"]["ownerReferences"][0]["name"] = "backup".into();
    api.put(foreign);
    api.forbid("get pods/log");

    let status = project.run(&["kube", "status", "--json"], 0).await;
    let workloads: Value = serde_json::from_str(&status.stdout()).unwrap();
    assert_eq!(workloads[0]["total"], 40);
    assert_eq!(status.stderr().matches("it needs `get pods/log`").count(), 1, "{}", status.stderr());
}
