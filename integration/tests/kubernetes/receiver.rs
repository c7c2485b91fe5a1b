//! `deploy` and `recv --in-cluster`, with a real receiver behind tunnels that break on demand.

use serde_json::json;
use tailwater_integration::collector::{Process, Project};
use tailwater_integration::eventually;
use tailwater_integration::kube::ApiServer;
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
            api.forward("logtap-receiver", (round != 1).then_some(address));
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
async fn an_adopted_receiver_stays_until_its_lines_are_fetched() {
    let (api, project) = setup().await;
    assert!(
        kube(&project, "deploy --image i --dry-run", 0).await.stdout().contains("emptyDir")
            && api.objects("pods").is_empty()
    );
    kube(&project, "deploy --image i", 0).await;
    let ((_pod, address), before) = (start_pod(&api, &project).await, api.objects("pods"));
    push(address, 0..10).await;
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
