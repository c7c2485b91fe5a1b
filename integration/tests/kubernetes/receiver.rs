//! `deploy` and `recv --in-cluster`, with a real receiver behind the fake server's tunnels.

use serde_json::json;
use tailwater_integration::collector::{Process, Project};
use tailwater_integration::kube::ApiServer;
use tailwater_integration::{Client, eventually, skip};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::forwarder::captured;
use crate::setup;
use crate::taps::kube;

async fn post(address: impl tokio::net::ToSocketAddrs, path: &str, body: &str) -> String {
    let (mut socket, mut response) = (tokio::net::TcpStream::connect(address).await.unwrap(), String::new());
    let request =
        format!("POST {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    socket.write_all(request.as_bytes()).await.unwrap();
    socket.read_to_string(&mut response).await.unwrap();
    response
}

async fn push(address: impl tokio::net::ToSocketAddrs, numbers: std::ops::Range<usize>) {
    let body: String =
        numbers.map(|number| format!("{}\n", json!({"msg": format!("{number} ada@example.com")}))).collect();
    assert!(post(address, "/logtap/raw", &body).await.starts_with("HTTP/1.1 204"));
}

async fn start_pod(api: &ApiServer, project: &Project) -> (Process, std::net::SocketAddr) {
    eventually("the pod", async || !api.objects("pods").is_empty()).await;
    (api.run_receiver(project, &api.objects("pods")[0]).await, api.receiver_address().unwrap())
}

fn recv(project: &Project, flags: &str) -> Process {
    project.spawn(&Vec::from_iter("capture recv --in-cluster --compress=false".split(' ').chain(flags.split(' '))))
}

fn numbers(project: &Project, folder: &str) -> Vec<usize> {
    captured(project, folder)
        .iter()
        .map(|entry| entry["msg"].as_str().unwrap().split(' ').next().unwrap().parse().unwrap())
        .collect()
}

#[tokio::test]
async fn the_capture_comes_home_through_breaks_and_a_kill() {
    for denied in ["nothing", "get pods/portforward"] {
        let (api, project) = setup().await;
        api.forbid(denied);
        let mut command = recv(&project, "--image i --redact --max-file 20KB");
        let (_pod, address) = start_pod(&api, &project).await;
        for round in 0..4 {
            api.forward("logtap-receiver", Some(address).filter(|_| round != 1));
            push(address, round * 1000..(round + 1) * 1000).await;
            api.break_tunnels();
            if round == 1 {
                command.wait_for_stderr("lines wait in the cluster").await;
                command.signal("KILL").await;
                command = recv(&project, "--redact");
            } else {
                eventually("the lines", async || numbers(&project, "capture").len() == (round + 1) * 1000).await;
            }
        }
        assert!(post(address, "/api/v1/capture/lines", "{}").await.starts_with("HTTP/1.1 403"));
        push(address, 4000..4100).await;
        assert_eq!(command.stop("INT").await, 0);
        assert_eq!(numbers(&project, "capture"), Vec::from_iter(0..4100));
        assert!(!captured(&project, "capture")[0].to_string().contains("ada@"));
        assert!(
            api.objects("pods").is_empty()
                && api.objects("services").is_empty()
                && api.objects("namespaces").len() == 1
        );
    }
}

#[tokio::test]
async fn a_running_receiver_is_adopted_or_refused_and_fetched_before_its_end() {
    let (api, project) = setup().await;
    assert!(
        kube(&project, "deploy --image i --dry-run", 0).await.stdout().contains("emptyDir")
            && api.objects("pods").is_empty()
    );
    kube(&project, "deploy --image i", 0).await;
    let ((_pod, address), before) = (start_pod(&api, &project).await, api.objects("pods"));
    push(address, 0..10).await;
    assert!(kube(&project, "deploy --image i", 0).await.stderr().contains("Already running"));
    assert!(kube(&project, "deploy --image other", 1).await.stderr().contains("left alone"));
    let mut watcher = recv(&project, "-n shop --dir watched");
    eventually("the lines", async || numbers(&project, "watched").len() == 10).await;
    assert_eq!((watcher.stop("INT").await, api.objects("pods")), (0, before.clone()));

    api.forward("logtap-receiver", None);
    let pushed_at = jiff::Timestamp::now();
    assert!(kube(&project, "deploy --cleanup --dir home", 5).await.stderr().contains("connection refused"));
    assert_eq!(api.objects("pods"), before);
    api.forward("logtap-receiver", Some(address));
    assert!(kube(&project, "deploy --cleanup", 0).await.stderr().contains("Fetched 10 lines into ./capture"));
    assert!(api.objects("pods").is_empty() && api.objects("services").is_empty());
    let metadata = std::fs::read(project.path("capture/metadata.json")).unwrap();
    let time = |value: &serde_json::Value| value.as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
    let started = time(&serde_json::from_slice::<serde_json::Value>(&metadata).unwrap()["started"]);
    assert!(started < pushed_at, "the period is that of the lines, not of the fetch");
}

/// Starts the receiver with three lines. Returns it with its answer to the token in its arguments.
async fn start_and_try_token(api: &ApiServer, project: &Project) -> (Process, u16) {
    let (pod, address) = start_pod(api, project).await;
    push(address, 0..3).await;

    let args = api.objects("pods")[0]["spec"]["containers"][0]["args"].as_array().unwrap().clone();
    let token = args.last().unwrap().as_str().unwrap();
    let headers = [("Authorization", &*format!("Bearer {token}")), ("X-Tailwater-Fetch-Key", token)];
    let cursor = r#"{"file":"","offset":0,"lines":0}"#;
    let reply = Client::new(address).send("POST", "/api/v1/capture/lines", &headers, cursor).await;
    (pod, reply.status)
}

#[tokio::test]
async fn pod_does_not_show_the_key_to_its_capture() {
    let (api, project) = setup().await;
    kube(&project, "deploy --image i", 0).await;
    let (_pod, status) = start_and_try_token(&api, &project).await;

    assert_eq!(status, 403);
    assert!(!api.objects("pods")[0].to_string().contains(api.objects("secrets")[0]["data"]["key"].as_str().unwrap()));
    assert!(kube(&project, "deploy --cleanup", 0).await.stderr().contains("Fetched 3 lines"));
    assert!(api.objects("secrets").is_empty());
}

#[tokio::test]
async fn receiver_works_without_rights_on_secrets() {
    for right in ["get secrets", "create secrets"] {
        let (api, project) = setup().await;
        api.forbid(right);
        assert!(kube(&project, "deploy --image i", 0).await.stderr().contains("can fetch its lines"));
        let (_pod, status) = start_and_try_token(&api, &project).await;

        assert_eq!(status, 200);
        assert!(kube(&project, "deploy --cleanup", 0).await.stderr().contains("Fetched 3 lines"));
    }
}

#[tokio::test]
async fn receiver_stays_if_its_key_may_not_be_read() {
    let (api, project) = setup().await;
    kube(&project, "deploy --image i", 0).await;
    let _pod = start_pod(&api, &project).await;
    api.forbid("get secrets");

    assert!(kube(&project, "deploy --cleanup", 4).await.stderr().contains("get secrets"));
    assert_eq!(api.objects("pods").len(), 1);
}

#[tokio::test]
async fn cleanup_waits_for_the_pods_of_an_ended_tap_and_names_running_taps() {
    let (api, project) = setup().await;
    kube(&project, "deploy --image i", 0).await;
    let (_pod, address) = start_pod(&api, &project).await;
    api.put(crate::taps::workload("Deployment", "till"));
    kube(&project, "tap --deployment till --image i --force --target logtap-receiver:3100", 0).await;
    let sidecar = tailwater_integration::kube::ContainerKind::Application;
    api.create("old", |pod| pod.start().add(sidecar, "logtap-forwarder-lt-0").start());
    let mut cleanup = project.spawn(&["kube", "deploy", "--cleanup", "--dir", "home"]);
    cleanup.wait_for_stderr("waiting for the last lines of Pod/old").await;
    push(address, 0..3).await;
    api.update("old", |pod| pod.delete());
    assert_eq!(cleanup.exit_code().await, 0);
    assert!(["Deployment/till still sends here", "Fetched 3 lines"].iter().all(|text| cleanup.stderr().contains(text)));
}

#[tokio::test]
async fn kubectl_reaches_the_receiver_and_reads_the_objects() {
    let Some(kubectl) = std::env::var_os("TAILWATER_TEST_KUBECTL") else {
        return skip("kubectl_reaches_the_receiver_and_reads_the_objects", "TAILWATER_TEST_KUBECTL is not set");
    };
    let (api, project) = setup().await;
    kube(&project, "deploy --image i", 0).await;
    let _pod = start_pod(&api, &project).await;
    let mut list = Process::spawn(project.program(&kubectl).args(["get", "services", "-o", "name"]));
    assert_eq!((list.exit_code().await, list.stdout()), (0, "service/logtap-receiver\n".to_owned()));
    let theirs = Process::spawn(project.program(&kubectl).args([
        "port-forward",
        "--address=127.0.0.1",
        "logtap-receiver",
        ":3100",
    ]));
    theirs.wait_for_stdout(" -> 3100").await;
    push(theirs.stdout().split(' ').nth(2).unwrap(), 0..1000).await;
    let ours = recv(&project, "-n shop");
    ours.wait_for_stderr("Writing to").await;
    push(ours.stderr().split_once("From here:").unwrap().1.split_whitespace().next().unwrap(), 1000..2000).await;
    eventually("the lines", async || numbers(&project, "capture") == Vec::from_iter(0..2000)).await;
}
