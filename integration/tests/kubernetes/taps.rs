//! `kube tap` and `untap`: their changes to objects, their refusals and the way back. Their effect
//! on pods is tested on a real node, in `integration/kubernetes`.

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
