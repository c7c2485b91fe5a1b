use std::sync::Arc;

use bytes::Bytes;
use hyper::{HeaderMap, StatusCode};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::pooled::url_for;
use crate::testing::RefusingPort;
use crate::{ClientError, ConnectError, Endpoint, EndpointOptions, HandshakeError, HttpClient, TransportError};

const NO_CONTENT: &[u8] = b"HTTP/1.1 204 No Content\r\n\r\n";

async fn listen() -> (TcpListener, Endpoint) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = EndpointOptions::local(listener.local_addr().unwrap()).endpoint().unwrap();
    (listener, endpoint)
}

/// A client for each of the two transports.
fn clients(endpoint: Endpoint) -> [HttpClient; 2] {
    let endpoint = Arc::new(endpoint);
    [HttpClient::new(Arc::clone(&endpoint)), HttpClient::with_dedicated_connection(endpoint)]
}

/// Reads the head of a request, writes `response`, and returns the head.
async fn answer(stream: &mut TcpStream, response: &[u8]) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }

    stream.write_all(response).await.unwrap();
    String::from_utf8(head).unwrap()
}

async fn answer_once(listener: &TcpListener, response: &[u8]) -> String {
    let (mut stream, _) = listener.accept().await.unwrap();
    answer(&mut stream, response).await
}

#[tokio::test]
async fn requests_share_a_connection() {
    let (listener, endpoint) = listen().await;
    let host = format!("host: {}\r\n", endpoint.address());

    for mut client in clients(endpoint) {
        let server = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            [answer(&mut stream, NO_CONTENT).await, answer(&mut stream, NO_CONTENT).await]
        };
        let requests = async {
            client.get("/first", &[("a", "b'c")]).await.unwrap();
            client.delete("/second", &[]).await.unwrap();
        };
        let ([first, second], ()) = tokio::join!(server, requests);

        assert!(first.starts_with("GET /first?a=b%27c HTTP/1.1\r\n"), "{first}");
        assert!(first.contains(&host) && !first.contains("content-length"), "{first}");
        assert!(second.starts_with("DELETE /second HTTP/1.1\r\n"), "{second}");
    }
}

#[tokio::test]
async fn redirects_are_not_followed() {
    let (listener, endpoint) = listen().await;
    let redirect = b"HTTP/1.1 307 Temporary Redirect\r\nlocation: /other\r\ncontent-length: 0\r\n\r\n";

    for mut client in clients(endpoint) {
        let (_, response) = tokio::join!(answer_once(&listener, redirect), client.get_response("/", &[]));
        assert_eq!(response.unwrap().status, StatusCode::TEMPORARY_REDIRECT);
    }
}

#[tokio::test]
async fn both_transports_report_a_closed_port_alike() {
    let port = RefusingPort::new();
    let expected = TcpStream::connect(port.address()).await.unwrap_err().to_string();

    for mut client in clients(port.endpoint().as_ref().clone()) {
        let error = client.get("/", &[]).await.unwrap_err();
        let ClientError::Connect { reason: ConnectError::Network(reason), .. } = error else { panic!("{error}") };
        assert_eq!(reason, expected);
    }
}

#[tokio::test]
async fn both_transports_report_broken_answers_alike() {
    let (listener, endpoint) = listen().await;
    let address = endpoint.address();
    let tls_alert = b"\x15\x03\x03\x00\x02\x02\x32";

    for mut client in clients(endpoint) {
        let (_, result) = tokio::join!(answer_once(&listener, b""), client.get("/", &[("secret", "1")]));
        let expected = format!("the connection to {address} failed: connection closed before message completed");
        assert_eq!(result.unwrap_err().to_string(), expected);

        let (_, result) = tokio::join!(answer_once(&listener, tls_alert), client.get("/", &[]));
        let error = result.unwrap_err();
        assert!(matches!(error, ClientError::Transport { reason: TransportError::NotHttp(_), .. }), "{error}");
    }
}

#[tokio::test]
async fn both_transports_notice_a_server_without_tls() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = Some(format!("https://{}", listener.local_addr().unwrap()));
    let mut options = EndpointOptions { addr, ..EndpointOptions::default() };
    options.tls.skips_verification = true;

    for mut client in clients(options.endpoint().unwrap()) {
        let server = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(NO_CONTENT).await.unwrap();
            stream
        };
        let (_stream, result) = tokio::join!(server, client.get("/", &[]));

        let error = result.unwrap_err();
        assert!(matches!(error, ClientError::Tls { reason: HandshakeError::NotTls, .. }), "{error}");
    }
}

#[tokio::test]
async fn early_connection_is_silent_until_its_request() {
    let (listener, endpoint) = listen().await;
    let mut client = HttpClient::new(Arc::new(endpoint));

    client.connect_early().await;
    let (mut stream, _) = listener.accept().await.unwrap();

    let (head, result) = tokio::join!(answer(&mut stream, NO_CONTENT), client.get("/first", &[]));
    assert!(result.is_ok() && head.starts_with("GET /first "), "{head}");
}

#[tokio::test]
async fn plain_requests_pass_a_proxy_through_a_tunnel() {
    let (proxy, proxy_endpoint) = listen().await;
    let server = RefusingPort::new();
    let mut endpoint = server.endpoint().as_ref().clone();
    endpoint.use_proxy_of(|name| (name == "HTTP_PROXY").then(|| proxy_endpoint.url())).unwrap();
    let mut client = HttpClient::new(Arc::new(endpoint));

    let refusal = answer_once(&proxy, b"HTTP/1.1 403 Forbidden\r\n\r\n");
    let (head, result) = tokio::join!(refusal, client.post_to("/push", HeaderMap::new(), Bytes::new()));
    assert!(head.starts_with(&format!("CONNECT {} HTTP/1.1\r\n", server.address())), "{head}");
    let error = result.unwrap_err();
    assert!(error.is_temporary() && error.to_string().contains("it returned 403 Forbidden"), "{error}");

    let tunnel = async {
        let (mut stream, _) = proxy.accept().await.unwrap();
        answer(&mut stream, b"HTTP/1.1 200 OK\r\n\r\n").await;
        answer(&mut stream, NO_CONTENT).await
    };
    let (head, result) = tokio::join!(tunnel, client.post_to("/push", HeaderMap::new(), Bytes::new()));
    assert!(result.is_ok() && head.starts_with("POST /push HTTP/1.1\r\n"), "{head}");
}

#[test]
fn reqwest_gets_only_targets_that_it_leaves_unchanged() {
    let endpoint = EndpointOptions::default().endpoint().unwrap();
    let is_pooled = |target: &str| url_for(&endpoint, &target.parse().unwrap()).is_some();

    assert!(is_pooled("/loki/api/v1/query?query=%7Ba%3D%22b%22%7D"));
    for target in ["/a/../b", "/hook?text='a'", "http://logs.example/push"] {
        assert!(!is_pooled(target), "{target}");
    }
}
