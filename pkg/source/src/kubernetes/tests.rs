use serde_json::{Value, json};
use tokio::time::timeout;

use super::testing::Call::{ListPods, WatchPods};
use super::testing::{SCRIPT_TIME, Script, Step};
use super::*;
use crate::testing::{context, notices};

/// A pod whose name is also its UID. Its containers have no status, so they cause no requests.
fn pod(name: &str) -> Value {
    json!({
        "metadata": {"name": name, "uid": name, "resourceVersion": "2"},
        "spec": {
            "initContainers": [{"name": "setup"}, {"name": "proxy", "restartPolicy": "Always"}],
            "containers": [{"name": "app"}],
        },
    })
}

fn list(names: &[&str]) -> Step {
    let items: Vec<_> = names.iter().map(|name| pod(name)).collect();
    (ListPods, 200, json!({"metadata": {"resourceVersion": "1"}, "items": items}).to_string())
}

fn events(events: &[(&str, Value)]) -> Step {
    let lines = events.iter().map(|(kind, object)| json!({"type": kind, "object": object}).to_string() + "\n");
    (WatchPods, 200, lines.collect())
}

/// Runs a supervisor until the script has ended, and returns it with its requests.
async fn supervise(context: &Arc<Context>, selection: &str, steps: Vec<Step>) -> (Supervisor, Vec<String>) {
    let script = Script::new(steps);
    let mut supervisor = Supervisor::new(context, Selection::parse(selection).unwrap());
    supervisor.api = Some(script.api());

    let result = timeout(SCRIPT_TIME, Box::pin(supervisor.follow())).await;
    assert!(result.is_err(), "the supervisor has ended with {result:?}");
    (supervisor, script.finish())
}

fn selected(supervisor: &Supervisor) -> Vec<&str> {
    let mut uids: Vec<_> = supervisor.pods.iter().filter(|(_, known)| known.is_some()).map(|(uid, _)| &**uid).collect();
    uids.sort_unstable();
    uids
}

#[tokio::test(start_paused = true)]
async fn watch_continues_at_the_last_version() {
    let bookmark = json!({"metadata": {"resourceVersion": "9"}});
    let steps = vec![list(&["a"]), events(&[("ADDED", pod("b")), ("DELETED", pod("a")), ("BOOKMARK", bookmark)])];
    let (supervisor, requests) = supervise(&context(|_| {}), "", steps).await;

    assert_eq!(selected(&supervisor), ["b"]);
    assert!(requests[1].contains("resourceVersion=1") && requests[2].contains("resourceVersion=9"), "{requests:?}");
}

#[tokio::test(start_paused = true)]
async fn expired_version_leads_to_a_new_list() {
    for expiry in [events(&[("ERROR", json!({"code": 410}))]), (WatchPods, 410, String::new())] {
        let (supervisor, _) = supervise(&context(|_| {}), "", vec![list(&["a", "b"]), expiry, list(&["b", "c"])]).await;

        assert_eq!(selected(&supervisor), ["b", "c"]);
    }
}

#[tokio::test(start_paused = true)]
async fn lists_replace_a_forbidden_watch() {
    let context = context(|_| {});
    let steps = vec![list(&[]), (WatchPods, 403, "forbidden".to_owned()), list(&[]), list(&["a"])];
    let (supervisor, _) = supervise(&context, "", steps).await;

    assert_eq!(selected(&supervisor), ["a"]);
    assert!(notices(&context.sink)[1].starts_with("listing the pods every 5 s"));
}

#[tokio::test(start_paused = true)]
async fn all_pages_are_filtered_by_name() {
    let first_page = json!({"metadata": {"continue": "more"}, "items": [pod("web-1"), pod("db-1")]});
    let steps = vec![(ListPods, 200, first_page.to_string()), list(&["web-2"])];
    let (supervisor, requests) = supervise(&context(|_| {}), "web-*", steps).await;

    assert_eq!(selected(&supervisor), ["web-1", "web-2"]);
    assert!(requests[1].ends_with("continue=more"), "{requests:?}");
}

#[tokio::test(start_paused = true)]
async fn each_wanted_container_has_one_reader() {
    let context = context(|options| options.kubernetes.no_init = true);
    let (supervisor, _) = supervise(&context, "", vec![list(&["a"]), events(&[("MODIFIED", pod("a"))])]).await;

    let containers: BTreeSet<_> = supervisor.handovers.keys().map(String::as_str).collect();
    assert_eq!(containers, BTreeSet::from(["a/app", "a/proxy"]));
    assert_eq!(supervisor.readers.len(), 2);
}

#[test]
fn only_the_newest_side_of_a_rollout_is_new() {
    let replica = |workload: &str, revision: &str, created: &str| -> Pod {
        let metadata = json!({
            "name": format!("{workload}-{revision}"),
            "creationTimestamp": created,
            "labels": {"pod-template-hash": revision},
            "ownerReferences": [{"kind": "ReplicaSet", "name": format!("{workload}-{revision}")}],
        });
        serde_json::from_value(json!({"metadata": metadata})).unwrap()
    };

    let pods = [replica("web", "v1", "2024"), replica("web", "v2", "2025"), replica("db", "v1", "2026")];

    let old: Vec<_> = old_pods(&pods).map(|pod| pod.metadata.name.as_str()).collect();
    assert_eq!(old, ["web-v1", "db-v1"]);
}

#[test]
fn selections_are_labels_names_or_workloads() {
    for text in ["", "app=web", "!canary", "tier in (a,b)"] {
        assert!(matches!(Selection::parse(text), Ok(Selection::Labels(labels)) if labels == text));
    }

    for text in ["web-*", "po/web", "Pods/web"] {
        assert!(matches!(Selection::parse(text), Ok(Selection::Name(_))), "{text}");
    }

    for text in ["deploy/web", "deployment.apps/web"] {
        assert!(matches!(Selection::parse(text), Ok(Selection::Workload { plural: "deployments", .. })), "{text}");
    }

    for text in ["svc/web", "deploy/", "web-["] {
        assert!(Selection::parse(text).is_err(), "{text}");
    }
}

#[test]
fn selectors_of_workloads_become_parameters() {
    let selector = json!({
        "matchLabels": {"app": "web"},
        "matchExpressions": [
            {"key": "tier", "operator": "NotIn", "values": ["a", "b"]},
            {"key": "canary", "operator": "DoesNotExist"},
        ],
    });

    assert_eq!(selector_text(&selector), "app=web,tier notin (a,b),!canary");
}
