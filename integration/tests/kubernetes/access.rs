//! Kubeconfigs and a busy server.

use serde_json::json;
use tailwater_integration::kube::{ApiServer, RETRY_AFTER, Refusal};

use crate::{assert_notices, finish, read_once, setup, stream};

#[tokio::test]
async fn kubeconfig_flag_precedes_the_merged_variable() {
    let (api, project) = setup().await;
    api.create("web", |pod| pod.start().log("shop"));
    api.create("office/web", |pod| pod.start().log("office"));
    project.write("first.yaml", "current-context: office\n");
    let path = api.kubeconfig();
    let path = path.to_str().unwrap();
    let project = project.env("KUBECONFIG", format!("first.yaml:{path}"));
    finish(&mut stream(&project, &["k8s:"]), &["office"]).await;
    finish(&mut stream(&project, &["k8s:", "--kubeconfig", path]), &["shop"]).await;
}

#[tokio::test]
async fn broken_kubeconfig_leaves_other_sources_running() {
    let (api, project) = setup().await;
    std::fs::write(api.kubeconfig(), "clusters: [unclosed").unwrap();
    project.write("app.log", "");
    let process = stream(&project, &["k8s:", "app.log"]);
    process.wait_for_stderr(api.kubeconfig().to_str().unwrap()).await;
    project.append("app.log", "from a file\n");
    process.wait_for_stdout("from a file").await;
}

#[tokio::test]
async fn aliases_of_a_kubeconfig_are_bounded() {
    let (api, project) = setup().await;
    let users = "- {name: *x}\n".repeat(10_000);
    std::fs::write(api.kubeconfig(), format!("current-context: &x {}\nusers:\n{users}", "x".repeat(100_000))).unwrap();

    let stderr = project.run(&["kube", "status"], 1).await.stderr();
    assert!(stderr.contains("aliases repeat more than 16 MiB"), "{stderr:.500}");
}

#[tokio::test]
async fn server_without_a_scheme_is_named() {
    let api = ApiServer::start().await;
    let kubeconfig = std::fs::read_to_string(api.kubeconfig()).unwrap();
    std::fs::write(api.kubeconfig(), kubeconfig.replace("http://", "")).unwrap();

    let process = read_once(&api, &["k8s:"], 1).await;
    assert_notices(&process, "`server` must be a URL such as https://HOST:6443", 1);
    assert_notices(&process, "panicked", 0);
}

#[tokio::test]
async fn missing_context_and_login_program_are_named() {
    let api = ApiServer::start().await;
    read_once(&api, &["k8s:", "--context", "absent"], 1).await.wait_for_stderr("absent").await;
    api.write_kubeconfig(
        &json!({"exec": {"apiVersion": "client.authentication.k8s.io/v1", "command": "absent-login"}}),
    );
    read_once(&api, &["k8s:"], 1).await.wait_for_stderr("absent-login").await;
}

/// Load can only lengthen the measured pause.
#[tokio::test]
async fn busy_server_is_retried_after_its_delay() {
    let api = ApiServer::start().await;
    api.create("web", |pod| pod.start().log("served"));
    api.refuse_once("list pods", Refusal::Busy);
    assert_eq!(read_once(&api, &["k8s:"], 0).await.lines(), ["served"]);
    let times = api.requests("list pods");
    assert!(times[1] - times[0] >= RETRY_AFTER, "{times:?}");
}
