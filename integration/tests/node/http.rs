//! HTTP as real senders and browsers use it.

use std::time::Duration;

use tailwater_integration::read::warnings;
use tailwater_integration::server::WIDE_LIMITS;
use tailwater_integration::{Batch, Client, Server, ServerConfig, Tail, eventually, now_ns, within};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const STREAM: &str = r#"{a="b"}"#;

async fn send(server: &Server, request: &str) -> TcpStream {
    let mut tcp = TcpStream::connect(server.addr()).await.unwrap();
    tcp.write_all(request.as_bytes()).await.unwrap();
    tcp
}

/// Reads one whole response, and returns its head.
async fn response(tcp: &mut TcpStream) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(tcp.read_u8().await.unwrap().into());
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).map_or(0, |n| n.parse().unwrap());
    tcp.read_exact(&mut vec![0; length]).await.unwrap();
    head
}

#[tokio::test]
async fn early_responses_reach_clients_that_write_first() {
    let server = Server::with_config("auth_enabled: true\ndistributor: {max_recv_msg_size: 1MB}").await;
    let body = "x".repeat(20 << 20);
    for (path, tenant, status) in
        [("/loki/api/v1/push", "", 401), ("/loki/api/v1/push", "t", 413), ("/v1/logs", "t", 404), ("/ready", "t", 405)]
    {
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: t\r\nX-Scope-OrgID: {tenant}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let head = response(&mut send(&server, &request).await).await;
        assert!(head.starts_with(&format!("HTTP/1.1 {status}")) && head.contains("connection: close"), "{head}");
    }
}

#[tokio::test]
async fn timeouts_neither_cut_downloads_nor_drop_uploads() {
    let server = Server::with_config(&format!(
        "{WIDE_LIMITS}server: {{http_server_idle_timeout: 1s, http_server_read_timeout: 3s}}"
    ))
    .await;
    let line = "x".repeat(100_000);
    server.client().push_ok(&(0..80).fold(Batch::new(), |batch, _| batch.line(STREAM, now_ns(), &line))).await;
    let mut download =
        send(&server, "GET /loki/api/v1/query_range?query=%7Ba%3D%22b%22%7D HTTP/1.1\r\nHost: t\r\n\r\n").await;
    let push = "POST /loki/api/v1/push HTTP/1.1\r\nHost: t\r\nContent-Length: 2\r\n";
    let mut idle = send(&server, &format!("{push}Expect: 100-continue\r\n\r\n{{}}")).await;
    let head = response(&mut send(&server, &format!("{push}\r\n")).await).await;
    assert!(head.starts_with("HTTP/1.1 503") && head.contains("retry-after"), "{head}");
    assert!(response(&mut download).await.starts_with("HTTP/1.1 200"));
    within("the end of an idle connection", idle.read_to_end(&mut Vec::new())).await.unwrap();
}

#[tokio::test]
async fn long_targets_work_on_a_kept_connection() {
    let server = Server::start().await;
    let mut tcp = send(&server, "").await;
    for _ in 0..12 {
        let request = format!("GET /loki/api/v1/labels?x={} HTTP/1.1\r\nHost: t\r\n\r\n", "y".repeat(70_000));
        tcp.write_all(request.as_bytes()).await.unwrap();
        assert!(response(&mut tcp).await.starts_with("HTTP/1.1 200"));
    }
}

#[tokio::test]
async fn doubled_slashes_are_ignored() {
    let server = Server::start().await;
    let client = server.client();
    let mut tail = Tail::open(&client, "//loki/api/v1/tail?query=%7Ba%3D%22//%22%7D").await.unwrap();
    let body = Batch::one(r#"{a="//"}"#, "line").snappy();
    assert_eq!(
        client.send("POST", "//loki//api/v1/push", &[("Content-Type", "application/x-protobuf")], body).await.status,
        204
    );
    assert_eq!(tail.lines(1).await[0].line, "line");
    let reply = client.send("POST", "/loki/api/v1/push/v1/logs", &[], "").await;
    assert!(reply.status == 404 && reply.text().contains("/otlp/v1/logs"), "{}", reply.text());
}

#[tokio::test]
async fn pushes_and_tails_wait_for_the_recovery() {
    let config = ServerConfig::new(WIDE_LIMITS);
    let server = config.start().await;
    server
        .client()
        .push_ok(&(0..50_000).fold(Batch::new(), |batch, _| batch.line(r#"{a="old"}"#, now_ns(), "old")))
        .await;
    server.kill().await;
    let server = config.launch().await;
    let (client, batch) = (server.client(), Batch::one(STREAM, "early"));
    let (mut tail, ()) = tokio::join!(client.tail(&[("query", STREAM)]), client.push_ok(&batch));
    assert_eq!(tail.lines(1).await[0].line, "early");
    assert!(tail.lines_within(Duration::from_millis(100)).await.is_empty());
}

#[tokio::test]
async fn origins_must_be_own_or_allowed() {
    let server = Server::with_config("server: {allowed_origins: ['https://app.example']}").await;
    for (origin, may_tail, has_cors) in [
        ("https://app.example", true, true),
        (&server.url(), true, false),
        ("http://app.example", false, false),
        ("https://app.example.other.example", false, false),
        ("http://127.0.0.1", false, false),
        ("null", false, false),
    ] {
        let client = server.client().header("Origin", origin);
        let refusal = client.try_tail(&[("query", STREAM)]).await.err().map(|reply| reply.status);
        assert_eq!(refusal, (!may_tail).then_some(403), "{origin}");
        let asks = [("Access-Control-Request-Method", "POST"), ("Access-Control-Request-Headers", "content-type")];
        let preflight = client.send("OPTIONS", "/otlp/v1/logs", &asks, "").await;
        let expected = if has_cors { (204, "content-type") } else { (403, "") };
        assert_eq!((preflight.status, preflight.header("access-control-allow-headers")), expected, "{origin}");
        for reply in [preflight, client.get("/loki/api/v1/labels").await, client.get("/loki/api/v1/query").await] {
            assert_eq!(reply.header("access-control-allow-origin") == origin, has_cors, "{origin}");
        }
    }
}

#[tokio::test]
async fn empty_answers_point_to_the_tenant_header() {
    for (yaml, writer, reader, is_warned) in
        [("", "", "a", true), ("", "a", "", true), ("", "a", "b", false), ("auth_enabled: true", "fake", "a", false)]
    {
        let server = Server::with_config(yaml).await;
        server.tenant(writer).push_ok(&Batch::one(STREAM, "line")).await;
        for path in ["/loki/api/v1/labels", "/loki/api/v1/query_range"] {
            let answer = server.tenant(reader).get_with(path, &[("query", STREAM)]).await.json();
            assert_eq!(warnings(&answer).concat().contains("X-Scope-OrgID"), is_warned, "{writer} {reader} {answer}");
            assert!(
                warnings(&server.tenant(writer).get_with(path, &[("query", r#"{a="c"}"#)]).await.json()).is_empty()
            );
        }
    }
}

#[tokio::test]
async fn senders_at_the_wrong_port_are_advised() {
    let server = ServerConfig::new("").arg("--grpc-listen=127.0.0.1:0").start().await;
    let reply = Client::new(server.listening().grpc.unwrap()).send("POST", "/v1/logs", &[], "").await;
    assert!(reply.status == 400 && reply.text().contains("--http-listen"), "{}", reply.text());
    // The log has one such message per second.
    eventually("advice in the log", async || {
        send(&server, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await;
        server.log().contains("--otlp-grpc-listen")
    })
    .await;
}
