//! The pods and containers that a source selects. Each logs its own name.

use serde_json::json;
use tailwater_integration::kube::{ApiServer, ContainerKind};

use crate::{read_once, sorted};

async fn assert_selects(api: &ApiServer, args: &[&str], expected: &str) {
    assert_eq!(sorted(read_once(api, args, 0).await.lines()).join(" "), expected, "{args:?}");
}

async fn shop() -> ApiServer {
    let api = ApiServer::start().await;
    api.create("web-1", |pod| pod.label("app", "web").label("tier", "front").start().log("web-1"));
    api.create("web-12", |pod| pod.label("app", "web").label("tier", "cache").start().log("web-12"));
    api.create("db-0", |pod| pod.label("app", "db").start().log("db-0"));
    api.create("office/web-1", |pod| pod.label("app", "web").start().log("office/web-1"));
    api
}

#[tokio::test]
async fn names_and_labels_select_pods() {
    let api = shop().await;
    assert_selects(&api, &["k8s:pod/web-1"], "web-1").await;
    assert_selects(&api, &["k8s:web-*"], "web-1 web-12").await;
    assert_selects(&api, &["k8s:app=web,tier!=cache"], "web-1").await;
    assert_selects(&api, &["k8s:app in (db,web),!tier"], "db-0").await;
}

#[tokio::test]
async fn namespace_comes_from_flags_or_context() {
    let api = shop().await;
    assert_selects(&api, &["k8s:"], "db-0 web-1 web-12").await;
    assert_selects(&api, &["k8s:", "-n", "office"], "office/web-1").await;
    assert_selects(&api, &["k8s:", "--context", "office"], "office/web-1").await;
    assert_selects(&api, &["k8s:app=web", "-A"], "office/web-1 web-1 web-12").await;
}

#[tokio::test]
async fn workloads_select_by_their_selector() {
    let api = shop().await;
    let tier = |operator, values: &[&str]| json!([{"key": "tier", "operator": operator, "values": values}]);
    for (short, kind, labels, expressions, expected) in [
        ("deploy", "Deployment", json!({"app": "web"}), tier("NotIn", &["cache"]), "web-1"),
        ("sts", "StatefulSet", json!({}), tier("DoesNotExist", &[]), "db-0"),
        ("ds", "DaemonSet", json!({}), tier("Exists", &[]), "web-1 web-12"),
        ("rs", "ReplicaSet", json!({}), tier("In", &["back", "cache"]), "web-12"),
        ("job", "Job", json!({"app": "web", "tier": "front"}), json!([]), "web-1"),
    ] {
        api.create_workload(kind, "main", &json!({"matchLabels": labels, "matchExpressions": expressions}), None);
        assert_selects(&api, &[&format!("k8s:{short}/main")], expected).await;
    }
}

#[tokio::test]
async fn cronjob_selects_the_pods_of_its_jobs() {
    let api = shop().await;
    api.create_workload("CronJob", "report", &json!(null), None);
    for (job, owner) in [("report-29000001", "report"), ("manual", "report"), ("report-daily-29000001", "report-daily")]
    {
        api.create_workload("Job", job, &json!({"matchLabels": {"job-name": job}}), Some(("CronJob", owner)));
        api.create(&format!("{job}-x"), |pod| pod.owner("Job", job).label("job-name", job).start().log(job));
    }
    assert_selects(&api, &["k8s:cronjob/report"], "manual report-29000001").await;
}

#[tokio::test]
async fn container_flags_narrow_all_kinds() {
    let api = ApiServer::start().await;
    api.create("web", |pod| {
        pod.start().log("app");
        pod.add(ContainerKind::Application, "cache").start().log("cache");
        pod.add(ContainerKind::Ephemeral, "debug").start().log("debug");
        pod.add(ContainerKind::Init, "migrate").start().log("migrate").exit(0);
        pod.add(ContainerKind::Sidecar, "proxy").start().log("proxy")
    });
    assert_selects(&api, &["k8s:"], "app cache debug migrate proxy").await;
    assert_selects(&api, &["k8s:", "--no-init"], "app cache debug proxy").await;
    assert_selects(&api, &["k8s:", "-c", "cache"], "cache").await;
}

#[tokio::test]
async fn invalid_selection_reports_the_servers_message() {
    let api = shop().await;
    read_once(&api, &["k8s:deploy/absent"], 1).await.wait_for_stderr(r#""absent" not found"#).await;
    read_once(&api, &["k8s:app=a=b"], 1).await.wait_for_stderr("unable to parse requirement").await;
}
