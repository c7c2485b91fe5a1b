//! A server with TLS: pushes, queries, tails, client certificates, and certificates that change
//! while connections are open.

use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde_json::json;
use tailwater_config::Config;
use tailwater_model::Timestamp;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::tls::testing::Authority;
use crate::{Certificates, Server};

const TIMEOUT: Duration = Duration::from_secs(30);

struct TlsServer {
    port: u16,
    certificates: Certificates,
    _stop: oneshot::Sender<()>,
}

async fn start(more: &str) -> TlsServer {
    let mut config =
        Config::parse(&format!("server: {{http_listen_port: 0, http_tls_config: {{{more}}}}}"), "test").unwrap().config;
    config.ingester.wal.enabled = false;
    let server = Server::start(config).await.unwrap();
    let port = server.addrs().http.port();
    let certificates = server.certificates();
    let (stop, stopped) = oneshot::channel::<()>();
    tokio::spawn(server.run_until(async move {
        let _stopped = stopped.await;
    }));
    TlsServer { port, certificates, _stop: stop }
}

fn files(dir: &tempfile::TempDir, authority: &Authority) -> String {
    let (cert, key, _) = authority.write(dir.path());
    format!("cert_file: {}, key_file: {}", cert.display(), key.display())
}

impl TlsServer {
    async fn connect(&self, config: Arc<ClientConfig>) -> std::io::Result<TlsStream<TcpStream>> {
        let tcp = TcpStream::connect(("127.0.0.1", self.port)).await?;
        TlsConnector::from(config).connect(ServerName::try_from("localhost").unwrap(), tcp).await
    }

    async fn request(&self, config: Arc<ClientConfig>, request: &str) -> std::io::Result<String> {
        let mut stream = self.connect(config).await?;
        stream.write_all(request.as_bytes()).await?;
        let mut answer = String::new();
        match tokio::time::timeout(TIMEOUT, stream.read_to_string(&mut answer)).await.unwrap() {
            // The length of the response is known, so a missing `close_notify` is no error.
            Err(error) if error.kind() != std::io::ErrorKind::UnexpectedEof => Err(error),
            _ => Ok(answer),
        }
    }
}

const READY: &str = "GET /ready HTTP/1.1\r\nHost: t\r\nConnection: close\r\n\r\n";

fn push(lines: &[String]) -> String {
    let now = Timestamp::now().nanos();
    let values: Vec<_> = (now..).zip(lines).map(|(at, line)| json!([at.to_string(), line])).collect();
    let body = json!({"streams": [{"stream": {"app": "a"}, "values": values}]}).to_string();
    let head = "POST /loki/api/v1/push HTTP/1.1\r\nHost: t\r\nConnection: close\r\nContent-Type: application/json";
    format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

#[tokio::test]
async fn tls_carries_pushes_queries_and_tails() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new();
    let server = start(&files(&dir, &authority)).await;
    let client = authority.client();
    let mut tail = server.connect(Arc::clone(&client)).await.unwrap();
    let open = "GET /loki/api/v1/tail?query=%7Bapp%3D%22a%22%7D HTTP/1.1\r\nHost: t\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
                Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    tail.write_all(open.as_bytes()).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(tail.read_u8().await.unwrap());
    }
    assert!(head.starts_with(b"HTTP/1.1 101"));

    let lines: Vec<String> = (0..3000).map(|i| format!("line {i} {}", "x".repeat(500))).collect();
    let answer = server.request(Arc::clone(&client), &push(&lines)).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 204"), "{answer}");
    let query = "GET /loki/api/v1/query_range?query=%7Bapp%3D%22a%22%7D&limit=5000 HTTP/1.1\r\nHost: t\r\nConnection: close\r\n\r\n";
    let answer = server.request(Arc::clone(&client), query).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("line 2999 x"));

    // All lines must arrive once and in order. The ping must be answered while they are being sent.
    tail.write_all(&[0x89, 0x82, 0, 0, 0, 0, b'h', b'i']).await.unwrap();
    let mut seen = 0;
    let mut pong = false;
    while seen < lines.len() || !pong {
        let frame = async {
            let first = tail.read_u8().await.unwrap();
            let length = match tail.read_u8().await.unwrap() {
                126 => u64::from(tail.read_u16().await.unwrap()),
                127 => tail.read_u64().await.unwrap(),
                short => u64::from(short),
            };
            let mut payload = vec![0; usize::try_from(length).unwrap()];
            tail.read_exact(&mut payload).await.unwrap();
            (first, payload)
        };
        let (first, payload) = tokio::time::timeout(TIMEOUT, frame).await.unwrap();
        match first {
            0x8a => pong |= payload == b"hi",
            0x81 => {
                let frame: serde_json::Value = serde_json::from_slice(&payload).unwrap();
                for stream in frame["streams"].as_array().unwrap() {
                    for value in stream["values"].as_array().unwrap() {
                        assert_eq!(value[1], lines[seen].as_str());
                        seen += 1;
                    }
                }
            }
            0x89 => {}
            other => panic!("{other:#x}"),
        }
    }
    // A client without TLS gets no response and does not affect others.
    let mut plain = TcpStream::connect(("127.0.0.1", server.port)).await.unwrap();
    plain.write_all(READY.as_bytes()).await.unwrap();
    let mut nothing = Vec::new();
    let _reset = tokio::time::timeout(TIMEOUT, plain.read_to_end(&mut nothing)).await.unwrap();
    assert!(!nothing.starts_with(b"HTTP"));
}

#[tokio::test]
async fn tls_refuses_clients_without_required_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new();
    let stranger = Authority::new();
    let ca = dir.path().join("ca.pem");
    let with =
        |auth: &str| format!("{}, client_ca_file: {}, client_auth_type: {auth}", files(&dir, &authority), ca.display());
    let server = start(&with("RequireAndVerifyClientCert")).await;
    assert!(server.request(authority.client(), READY).await.is_err());
    assert!(server.request(authority.client_of(&stranger), READY).await.is_err());
    assert!(server.request(stranger.client(), READY).await.is_err());
    let answer = server.request(authority.client_of(&authority), READY).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");

    let server = start(&with("VerifyClientCertIfGiven")).await;
    assert!(server.request(authority.client(), READY).await.unwrap().starts_with("HTTP/1.1 200"));
    assert!(server.request(authority.client_of(&stranger), READY).await.is_err());
}

#[tokio::test]
async fn tls_reload_keeps_open_connections() {
    let dir = tempfile::tempdir().unwrap();
    let before = Authority::new();
    let after = Authority::new();
    let server = start(&files(&dir, &before)).await;
    let mut open = server.connect(before.client()).await.unwrap();
    std::fs::write(dir.path().join("cert.pem"), "broken").unwrap();
    server.certificates.reload().await;
    assert!(server.request(before.client(), READY).await.is_ok(), "the old one stays in force");
    after.write(dir.path());
    server.certificates.reload().await;
    assert!(server.request(before.client(), READY).await.is_err());
    assert!(server.request(after.client(), READY).await.unwrap().starts_with("HTTP/1.1 200"));
    open.write_all(READY.as_bytes()).await.unwrap();
    let mut first = [0; 12];
    tokio::time::timeout(TIMEOUT, open.read_exact(&mut first)).await.unwrap().unwrap();
    assert_eq!(&first, b"HTTP/1.1 200");
}
