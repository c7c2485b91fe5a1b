//! The limit of open files: the server raises it, and connections never take the last files.

use std::process::Command;
use std::time::Duration;

use tailwater_integration::read::metric;
use tailwater_integration::{Batch, Client, Server, ServerConfig, eventually, within};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

use crate::long_outage::{large_batch, with_ulimit};
use crate::{LOAD, config, segments, wal};

/// Reads a metric, although its request may be refused at first.
async fn gauge(client: &Client, name: &str) -> f64 {
    let mut value = None;
    eventually(name, async || {
        value = metric(client, name).await;
        value.is_some()
    })
    .await;
    value.unwrap()
}

fn set_soft_limit(server: &Server, limit: u32) {
    let args = [format!("--pid={}", server.pid()), format!("--nofile={limit}:")];
    assert!(Command::new("prlimit").args(args).status().unwrap().success());
}

#[tokio::test]
async fn soft_limit_is_raised_to_the_hard_one() {
    let server = with_ulimit(ServerConfig::new(""), "ulimit -n 900; ulimit -Sn 100").start().await;
    assert_eq!(gauge(&server.client(), "process_max_fds").await, 900.0);
    assert!((5.0..50.0).contains(&gauge(&server.client(), "process_open_fds").await));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tails_and_idle_connections_leave_files_for_pushes() {
    let server_config = with_ulimit(ServerConfig::new(&config(&[&wal("always", 1, 64)])), "ulimit -n 128");
    let server = server_config.start().await;
    let (client, mut tails) = (server.tenant("a"), Vec::new());
    let refusal = loop {
        match client.try_tail(&[("query", LOAD)]).await {
            Ok(tail) => tails.push(tail),
            Err(reply) => break reply,
        }
    };
    assert_eq!(refusal.status, 429, "{}", refusal.text());
    assert!(refusal.text().contains("limit of 128 open files") && tails.len() > 32, "{}", refusal.text());

    let mut idle = Vec::new();
    for _ in 0..200 {
        idle.push(TcpStream::connect(server.addr()).await.unwrap());
    }
    // The first connections may have found descriptors that were free for a moment.
    for mut connection in idle.split_off(8) {
        let mut response = String::new();
        within("a refusal", connection.read_to_string(&mut response)).await.unwrap();
        assert!(response.starts_with("HTTP/1.1 503") && response.contains("open files"), "{response}");
    }
    assert!(gauge(&client, "tailwater_connections_refused_total").await > 192.0);
    assert!(server.log().contains("raise the limit of open files"), "{}", server.log());

    for number in 0..3 {
        client.push_ok(&large_batch(number)).await;
    }
    assert_eq!(segments(&server_config).len(), 3);
    client.push_ok(&Batch::one(LOAD, "last")).await;
    tails[0].lines_until("last").await;
    drop(tails);
    eventually("room for a tail", async || client.try_tail(&[("query", LOAD)]).await.is_ok()).await;
}

#[tokio::test]
async fn listener_waits_while_no_file_can_be_opened() {
    if tailwater_integration::skips::lacks_linux("prlimit") {
        return;
    }

    let server = with_ulimit(ServerConfig::new(""), "ulimit -n 500").start().await;
    set_soft_limit(&server, 3);
    let (client, begin) = (server.client(), std::time::Instant::now());
    let waiting = tokio::spawn(async move { client.get("/ready").await.status });
    eventually("a failed accept", async || server.log().contains("cannot accept a connection")).await;
    tokio::time::sleep(Duration::from_millis(200)).await;
    set_soft_limit(&server, 500);
    assert_eq!(within("the response", waiting).await.unwrap(), 200);
    let failures = gauge(&server.client(), "tailwater_accept_failures_total").await;
    assert!(failures >= 1.0 && failures < begin.elapsed().as_secs_f64() * 50.0, "{failures}");
}
