//! The source `pods:` as a user runs it, on a folder like the kubelet's and a fake API server.

use serde_json::json;
use tailwater_integration::collector::{ALL, Process, texts};
use tailwater_integration::kube::ApiServer;
use tailwater_integration::now_ns;
use tailwater_integration::push::rfc3339;
use tailwater_integration::read::RangeQuery;

use crate::support::{Fault, Setup, assert_contains};

const DAY: i64 = 86_400_000_000_000;
const SOURCE: &str = "pods:pods";

async fn node(server_config: &str) -> (Setup, ApiServer) {
    let api = ApiServer::start().await;
    let mut setup = Setup::with_config(server_config).await;
    setup.project = setup.project.clone().env("KUBECONFIG", api.kubeconfig()).env("NODE_NAME", "worker-1");
    (setup, api)
}

/// Appends lines to the log of the container `app`, a nanosecond apart from `time` on.
fn log(setup: &Setup, folder: &str, time: i64, lines: &[&str]) {
    let records = lines.iter().zip(time..).map(|(line, time)| format!("{} stdout F {line}\n", rfc3339(time)));
    setup.project.append(&format!("pods/{folder}/app/0.log"), records.collect::<String>());
}

async fn send_once(setup: &Setup, args: &[&str], code: i32) -> Process {
    setup.project.run(&[&["agent", "--addr", &setup.url, "--no-follow"], args].concat(), code).await
}

#[tokio::test]
async fn labels_are_those_of_the_api_source() {
    let (setup, api) = node("").await;
    api.create("web-5c8d7-x2x9z", |pod| {
        pod.owner("ReplicaSet", "web-5c8d7").label("app", "shop").label("team", "red").start().log("over the API")
    });
    log(&setup, "shop_web-5c8d7-x2x9z_uid-0", now_ns(), &["from the file"]);

    send_once(&setup, &["k8s:", SOURCE, "--keep-label", "team"], 0).await;

    let stored = setup.stored().await;
    assert_eq!(texts(&stored), ["over the API", "from the file"]);
    let mut expected = json!(stored[0].labels);
    expected["workload"] = json!("web");
    expected["stream"] = json!("stdout");
    assert_eq!(json!(stored[1].labels), expected);
    assert_eq!([stored[1].meta("pod_uid"), stored[1].meta("restart")], ["uid-0", "0"]);
}

#[tokio::test]
async fn agent_follows_new_static_and_deleted_pods() {
    let (setup, api) = node("").await;
    api.create("kube-system/etcd", |pod| pod.annotation("kubernetes.io/config.mirror", "9f").label("app", "store"));
    api.create("quiet", |pod| pod.annotation("tailwater/exclude", "true"));
    log(&setup, "kube-system_etcd_9f", now_ns(), &["java.lang.Error: a", "\tat A.b(A.java:1)"]);
    log(&setup, "shop_quiet_uid-1", now_ns(), &["hidden"]);
    let mut agent = setup.agent(&[SOURCE]);
    api.wait_for_requests("watch pods", 1).await;

    api.create("report-x2x9z", |pod| pod.owner("Job", "report"));
    api.update("report-x2x9z", |pod| pod.delete());
    log(&setup, "shop_report-x2x9z_uid-2", now_ns(), &["done"]);
    setup.wait_for(2).await;
    assert_eq!(agent.stop("TERM").await, 0);

    let stored = setup.stored().await;
    let found: Vec<_> = stored.iter().map(|entry| [&entry.line, entry.label("app"), entry.label("workload")]).collect();
    assert_eq!(found, [["java.lang.Error: a\n\tat A.b(A.java:1)", "store", ""], ["done", "report", "report"]]);
    assert_eq!(api.requests(" pods").len(), api.requests("fieldSelector=spec.nodeName").len());
}

#[tokio::test]
async fn killed_agent_stores_each_line_once_with_its_labels() {
    let (setup, api) = node("").await;
    api.create("db-0", |pod| pod.owner("StatefulSet", "main-db"));
    log(&setup, "shop_db-0_uid-0", now_ns(), &["a"]);
    setup.set_fault(Fault::NoAnswer);
    let mut agent = setup.agent(&[SOURCE]);
    setup.wait_for(1).await;
    agent.stop("KILL").await;

    api.forbid("list pods");
    setup.set_fault(Fault::None);
    log(&setup, "shop_db-0_uid-0", now_ns(), &["b"]);
    // Another set of sources has another state file, which takes the positions over.
    let mut agent = setup.agent(&[SOURCE, "other.log"]);
    setup.wait_for(2).await;
    assert_eq!(agent.stop("TERM").await, 0);

    let stored = setup.stored().await;
    assert_eq!(texts(&stored), ["a", "b"]);
    assert_eq!(stored[1].labels, stored[0].labels);
    assert_contains(&agent.stderr(), &["kubectl auth can-i list pods -A"]);
}

#[tokio::test]
async fn first_start_sends_old_lines_or_reports_their_refusal() {
    let (setup, api) = node("compactor: {retention_enabled: true}\nlimits_config: {retention_period: 30d}").await;
    api.create("web", |pod| pod);
    log(&setup, "shop_web_uid-0", now_ns() - 40 * DAY, &["beyond retention"]);
    log(&setup, "shop_web_uid-0", now_ns() - 20 * DAY, &["old"; 20]);

    let agent = send_once(&setup, &[SOURCE], 1).await;

    assert_contains(&agent.stderr(), &["1 rejected by the server"]);
    let query = RangeQuery { start: now_ns() - 29 * DAY, ..RangeQuery::all(ALL) };
    assert_eq!(query.read(&setup.server.client()).await.unwrap().lines.len(), 20);
}

#[tokio::test]
async fn stream_prints_chosen_pods_without_an_api_server() {
    let (setup, api) = node("").await;
    api.forbid("list pods");
    log(&setup, "shop_web-0_1", now_ns(), &["chosen"]);
    log(&setup, "office_web-0_2", now_ns(), &["left out"]);

    let mut stream = setup.stream(&["pods:pods/{shop,billing}_*", "--no-follow"]);

    assert_eq!(stream.exit_code().await, 1);
    assert_eq!(stream.lines(), ["chosen"]);
    assert_contains(&stream.stderr(), &["with the labels of their path"]);
    let labels = json!({
        "app": "web", "container": "app", "host": "worker-1", "job": "shop/app", "namespace": "shop",
        "node_name": "worker-1", "pod": "web-0", "service_name": "web", "stream": "stdout",
    });
    assert_eq!(json!(setup.stored().await[0].labels), labels);
}

#[tokio::test]
async fn same_pods_cannot_have_two_settings() {
    let (setup, _api) = node("").await;
    setup.project.write("agent.yaml", "sources: ['pods:pods', {source: 'pods:./pods', container: app}]");

    let refused = send_once(&setup, &["--config", "agent.yaml"], 2).await;

    assert_contains(&refused.stderr(), &["another source reads the same pods"]);
}

#[tokio::test]
async fn files_named_like_the_source_stay_files() {
    let setup = Setup::new().await;
    setup.project.write("pods", "a\n");
    setup.project.write("pods:old", "b\n");

    send_once(&setup, &["pods", "pods:old"], 0).await;
    let refused = send_once(&setup, &["pods:missing"], 2).await;

    let stored = setup.stored().await;
    assert_eq!(stored.iter().map(|entry| entry.label("job")).collect::<Vec<_>>(), ["files"; 2]);
    assert_contains(&refused.stderr(), &["set the variable NODE_NAME"]);
}
