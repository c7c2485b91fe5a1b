//! Limits for slow clients and for large requests.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::client::{Tail, TestServer};

/// Reads to the end of the stream.
async fn rest(tcp: &mut tokio::net::TcpStream) -> String {
    let mut raw = Vec::new();
    let _reset = tokio::time::timeout(Duration::from_secs(20), tcp.read_to_end(&mut raw)).await.unwrap();
    String::from_utf8_lossy(&raw).into_owned()
}

#[tokio::test]
async fn slow_request_heads_and_bodies_time_out() {
    let server = TestServer::start("server: {http_server_read_timeout: 300ms}").await;
    let mut dribbler = server.connect().await;
    dribbler.write_all(b"GET /ready HTTP/1.1\r\nHost: ").await.unwrap();
    let mut stopper = server.connect().await;
    let head =
        b"POST /loki/api/v1/push HTTP/1.1\r\nHost: t\r\nContent-Type: application/json\r\nContent-Length: 100\r\n\r\n{";
    stopper.write_all(head).await.unwrap();
    assert_eq!(rest(&mut dribbler).await, "");
    let answer = rest(&mut stopper).await;
    assert!(answer.starts_with("HTTP/1.1 503 "), "{answer}");
    assert_eq!(server.get("/ready").await.status, 200);
}

#[tokio::test]
async fn request_head_size_is_limited() {
    let server = TestServer::start("").await;
    let mut tcp = server.connect().await;
    let head = format!("GET /ready HTTP/1.1\r\nHost: t\r\nX: {}\r\n\r\n", "x".repeat(2 << 20));
    let _cut_off = tcp.write_all(head.as_bytes()).await;
    let answer = rest(&mut tcp).await;
    assert!(answer.is_empty() || answer.starts_with("HTTP/1.1 431 "), "{}", &answer[..answer.len().min(200)]);
    assert_eq!(server.get("/ready").await.status, 200);
}

#[tokio::test]
async fn connections_beyond_the_limit_wait() {
    let server = TestServer::start("server: {http_listen_conn_limit: 1}").await;
    let mut first = server.connect().await;
    first.write_all(b"GET /ready HTTP/1.1\r\nHost: t\r\n\r\n").await.unwrap();
    let mut answer = [0; 12];
    first.read_exact(&mut answer).await.unwrap();
    assert_eq!(&answer, b"HTTP/1.1 200");
    let mut second = server.connect().await;
    second.write_all(b"GET /ready HTTP/1.1\r\nHost: t\r\nConnection: close\r\n\r\n").await.unwrap();
    let waiting = tokio::time::timeout(Duration::from_millis(200), second.read_u8()).await;
    assert!(waiting.is_err());
    drop(first);
    assert!(rest(&mut second).await.starts_with("HTTP/1.1 200"));
    drop(second);
    // A tail counts as a connection until it ends.
    let tail = Tail::query(&server, r#"{app="a"}"#).await;
    let mut third = server.connect().await;
    third.write_all(b"GET /ready HTTP/1.1\r\nHost: t\r\nConnection: close\r\n\r\n").await.unwrap();
    assert!(tokio::time::timeout(Duration::from_millis(200), third.read_u8()).await.is_err());
    drop(tail);
    assert!(rest(&mut third).await.starts_with("HTTP/1.1 200"));
}
