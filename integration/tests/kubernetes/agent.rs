//! Entries as a server stores them: labels, times, and restarts of the agent.

use serde_json::json;
use tailwater_integration::Server;
use tailwater_integration::collector::{ALL, Entry, entries, texts, wait_for_entries};
use tailwater_integration::kube::ApiServer;

use crate::{GAP, assert_notices, project, seconds_ago, setup};

async fn collect(api: &ApiServer, flags: &[&str], count: usize) -> Vec<Entry> {
    let (server, project) = (Server::start().await, project(api));
    let _agent = project.spawn(&[&["agent", "k8s:", "--addr", &server.url()], flags].concat());
    wait_for_entries(&server.client(), ALL, count).await
}

#[tokio::test]
async fn entries_have_labels_metadata_and_node_times() {
    let api = ApiServer::start().await;
    let time = seconds_ago(5) + 123_456_789;
    api.create("web-1", |pod| pod.label("app", "web").label("example.com/team", "red").zone(-7));
    api.update("web-1", |pod| pod.at(time).start().log("crash").exit(1).at(time + 10).start().log("same\nsame"));

    let stored = collect(&api, &["--label", "host=here"], 3).await;
    let expected = json!({
        "app": "web", "container": "app", "host": "here", "job": "shop/app",
        "namespace": "shop", "node_name": "worker-1", "pod": "web-1", "service_name": "web",
    });
    assert_eq!(json!(stored[0].labels), expected);
    let found: Vec<_> =
        stored.iter().map(|each| (each.timestamp - time, each.meta("pod_uid"), each.meta("restart"))).collect();
    assert_eq!(found, [(0, "uid-0", "0"), (10, "uid-0", "1"), (11, "uid-0", "1")]);

    let entry = &collect(&api, &["--pod-as-metadata", "--keep-label", "example.com/team"], 1).await[0];
    assert_eq!([entry.label("pod"), entry.meta("pod"), entry.label("example_com_team")], ["", "web-1", "red"]);
}

#[tokio::test]
async fn service_name_and_app_follow_their_precedence() {
    let api = ApiServer::start().await;
    let (annotation, name) = ("resource.opentelemetry.io/service.name", "app.kubernetes.io/name");
    api.create("a", |pod| pod.annotation(annotation, "otel").label(name, "name").start().log("otel name"));
    api.create("b", |pod| pod.label(name, "name").label("app", "short").start().log("name name"));
    api.create("c", |pod| pod.label("app", "short").owner("StatefulSet", "db").start().log("short short"));
    api.create("d", |pod| pod.owner("StatefulSet", "main-db").start().log("main-db main-db"));
    api.create("e", |pod| {
        pod.owner("ReplicaSet", "web-5c8d7").label("pod-template-hash", "5c8d7").start().log("web web")
    });
    api.create("f", |pod| pod.start().log("f f"));
    for entry in collect(&api, &[], 6).await {
        assert_eq!(format!("{} {}", entry.label("service_name"), entry.label("app")), entry.line);
    }
}

/// The first run ends in order, so a state file exists. The kill may precede or follow a save.
#[tokio::test]
async fn killed_agent_continues_without_gap_or_repeat() {
    let (api, project) = setup().await;
    let server = Server::start().await;
    let args = ["agent", "k8s:", "--addr", &server.url(), "--state", "state"];
    let mut expected = Vec::new();
    // The count exceeds the default of `--tail`. The lines have equal texts and times.
    let mut burst = |text| {
        expected.extend([text; 30]);
        [text; 30].join("\n")
    };
    api.create("web", |pod| pod.start().log("first"));
    let mut agent = project.spawn(&args);
    wait_for_entries(&server.client(), ALL, 1).await;
    assert_eq!(agent.stop("TERM").await, 0);

    api.update("web", |pod| pod.log(&burst("while stopped")));
    let mut agent = project.spawn(&args);
    wait_for_entries(&server.client(), ALL, 31).await;
    api.update("web", |pod| pod.log(&burst("in flight")));
    agent.stop("KILL").await;

    api.update("web", |pod| pod.log(&burst("while dead")).exit(1).start().log(&burst("next run")));
    api.create("later", |pod| pod.start().log(&burst("new pod")));
    let mut agent = project.spawn(&args);
    wait_for_entries(&server.client(), ALL, 1 + expected.len()).await;
    assert_eq!(agent.stop("TERM").await, 0);
    assert_eq!(texts(&entries(&server.client(), ALL).await)[1..], expected);
    assert_notices(&agent, GAP, 0);
}
