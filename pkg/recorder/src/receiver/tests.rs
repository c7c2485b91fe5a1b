//! A real receiver on a port of this machine, with a capture in a temporary folder.

use std::net::Ipv4Addr;
use std::time::Instant;

use http_body_util::BodyExt as _;
use hyper::header::{ALLOW, AUTHORIZATION, RETRY_AFTER};
use tailwater_capture::{PushFormat, RecorderOptions, hex};
use tailwater_client::{Endpoint, HttpClient, HttpResponse, TlsOptions};
use tailwater_net::http::{Limits, Server, text_response};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use super::handover::{CLOSE_PATH, CURSOR_HEADER, LINES_PATH};
use super::*;
use crate::{Listener, WebhookOptions};

const RAW: &str = "/logtap/raw";
const LINE: &str = r#"{"msg":"hello"}"#;
const FIRST_CURSOR: &str = r#"{"file":"","offset":0,"lines":0}"#;

fn options() -> ReceiverOptions {
    ReceiverOptions { queue_lines: 2, ..ReceiverOptions::for_copy(Reporter::SILENT) }
}

fn open(options: ReceiverOptions) -> (TempDir, Arc<Receiver>) {
    let parent = tempfile::tempdir().unwrap();
    let files = RecorderOptions { max_file: 1 << 20, max_disk: 0, compress: false, redaction: Vec::new(), query: None };
    let recorder = Recorder::open(&parent.path().join("capture"), files).unwrap();
    (parent, Receiver::new(recorder, options))
}

async fn store(receiver: &Arc<Receiver>) -> Result<(), PushError> {
    let origin = Origin { address: Ipv4Addr::LOCALHOST.into(), format: PushFormat::Raw, began: Instant::now() };
    receiver.store(origin, HeaderMap::new(), LINE.into()).await
}

struct Client(HttpClient);

impl Client {
    /// Serves `receiver`, and sends the token `secret` to it.
    async fn of(receiver: &Arc<Receiver>) -> Self {
        let listener = Listener::bind("127.0.0.1:0", None).await.unwrap();
        let headers = HeaderMap::from_iter([(AUTHORIZATION, "Bearer secret".parse().unwrap())]);
        let endpoint = Endpoint::parse(&format!("http://{}", listener.address()), headers, &TlsOptions::default());

        tokio::spawn(listener.serve(Arc::clone(receiver), CancellationToken::new()));
        Self(HttpClient::new(Arc::new(endpoint.unwrap())))
    }

    async fn get(&mut self, path: &str) -> HttpResponse {
        self.0.get_response(path, &[]).await.unwrap()
    }

    async fn post(&mut self, path: &str, body: &str) -> HttpResponse {
        self.0.post(path, "application/json", body.to_owned().into()).await.unwrap()
    }
}

#[tokio::test]
async fn routes_answer_each_protocol_in_its_way() {
    let (_folder, receiver) = open(options());
    let mut client = Client::of(&receiver).await;
    let loki = r#"{"streams":[{"stream":{"app":"a"},"values":[["1700000000000000000","hello"]]}]}"#;

    assert_eq!(client.post("/loki/api/v1/push", loki).await.status, 204);
    assert_eq!(client.post(RAW, LINE).await.status, 204);
    assert_eq!(client.post("/otlp/v1/logs", r#"{"resourceLogs":[]}"#).await.text(), "{}");
    assert!(client.get("/metrics").await.text().contains("logtap_logs_received_total 2\n"));

    assert_eq!(client.get(RAW).await.headers[ALLOW], "POST");
    assert_eq!(client.post("/healthz", "").await.headers[ALLOW], "GET, HEAD");
    assert_eq!(client.get("/loki/api/v1/labels").await.status, 404);
}

#[tokio::test]
async fn invalid_push_is_refused_for_good() {
    let (_folder, receiver) = open(options());

    let response = Client::of(&receiver).await.post("/loki/api/v1/push", "{").await;

    assert_eq!(response.status, 400);
    assert!(!response.headers.contains_key(RETRY_AFTER));
    assert_eq!(receiver.metrics().active_pushes, 0);
}

#[tokio::test(start_paused = true)]
async fn full_queue_refuses_with_429_until_it_has_room() {
    let (_folder, receiver) = open(options());
    let waiting_lines = receiver.queue.try_acquire_many(2).unwrap();

    let error = store(&receiver).await.unwrap_err();
    assert_eq!(error.status, 429);
    assert_eq!(error.lines, 1);
    assert_eq!(receiver.not_ready_reason().as_deref(), Some("writer backpressure"));
    assert_eq!(receiver.metrics().stats.lines_written, 0);

    drop(waiting_lines);
    store(&receiver).await.unwrap();
    assert_eq!(receiver.not_ready_reason(), None);
    assert_eq!(receiver.metrics().queue_length, 0);
}

#[tokio::test(start_paused = true)]
async fn large_push_waits_for_the_last_one_and_delays_no_other() {
    let (_folder, receiver) = open(options());
    let origin = Origin { address: Ipv4Addr::LOCALHOST.into(), format: PushFormat::Raw, began: Instant::now() };
    let large = Bytes::from(format!(r#"{{"msg":"{}"}}"#, "x".repeat(5 << 20)));
    let other_large_push = receiver.large_push.try_acquire().unwrap();

    assert_eq!(receiver.store(origin, HeaderMap::new(), large.clone()).await.unwrap_err().status, 429);
    store(&receiver).await.unwrap();

    drop(other_large_push);
    receiver.store(origin, HeaderMap::new(), large).await.unwrap();
    assert_eq!(receiver.stop().unwrap().lines_written, 2);
}

#[tokio::test]
async fn exhausted_body_memory_refuses_with_429() {
    let (_folder, receiver) = open(options());
    let mut client = Client::of(&receiver).await;
    let other_bodies = receiver.body_memory.try_acquire_many(BODY_MEMORY_BYTES as u32).unwrap();

    let response = client.post(RAW, LINE).await;
    assert_eq!(response.status, 429);
    assert_eq!(response.headers[RETRY_AFTER], "1");

    drop(other_bodies);
    assert_eq!(client.post(RAW, LINE).await.status, 204);
}

#[tokio::test]
async fn failing_disk_refuses_with_503_until_it_recovers() {
    let (parent, receiver) = open(options());
    let mut client = Client::of(&receiver).await;
    // A file in the place of the folder makes every write fail, also for root.
    let folder = parent.path().join("capture");
    std::fs::remove_dir_all(&folder).unwrap();
    std::fs::write(&folder, "").unwrap();

    let response = client.post(RAW, LINE).await;
    assert_eq!(response.status, 503);
    assert_eq!(response.headers[RETRY_AFTER], "1");
    assert_eq!(client.get("/readyz").await.status, 503);
    assert_eq!(client.get("/healthz").await.status, 200);
    assert_eq!(receiver.metrics().dropped, 1);

    std::fs::remove_file(&folder).unwrap();
    receiver.sync();
    assert_eq!(client.get("/readyz").await.status, 200);
    assert_eq!(client.post(RAW, LINE).await.status, 204);
    assert_eq!(receiver.stop().unwrap().lines_written, 1);
}

#[tokio::test]
async fn handover_needs_the_token() {
    for (token, status) in [(None, 404), (Some(""), 404), (Some("other"), 403), (Some("secret"), 200)] {
        let (_folder, receiver) = open(ReceiverOptions { fetch_token: token.map(str::to_owned), ..options() });
        let mut client = Client::of(&receiver).await;

        assert_eq!(client.post(LINES_PATH, FIRST_CURSOR).await.status, status, "{token:?}");
        assert_eq!(client.post(CLOSE_PATH, FIRST_CURSOR).await.status, status, "{token:?}");
        assert_eq!(store(&receiver).await.is_err(), status == 200, "only the token closes");
    }
}

#[tokio::test]
async fn closed_receiver_hands_over_each_line_once() {
    let (_folder, receiver) = open(ReceiverOptions { fetch_token: Some("secret".to_owned()), ..options() });
    let mut client = Client::of(&receiver).await;
    store(&receiver).await.unwrap();

    client.post(CLOSE_PATH, FIRST_CURSOR).await;
    assert_eq!(client.post(RAW, LINE).await.status, 503);

    let piece = client.post(LINES_PATH, FIRST_CURSOR).await;
    assert_eq!(piece.text().lines().count(), 1);
    assert_eq!(client.post(LINES_PATH, piece.headers[CURSOR_HEADER].to_str().unwrap()).await.text(), "");
    assert_eq!(client.post(LINES_PATH, "no cursor").await.status, 400);
}

type HookRequests = Arc<Mutex<Vec<hyper::Request<Bytes>>>>;

/// Starts a webhook that answers with `status`. Returns its address and the requests that it gets.
async fn webhook(status: StatusCode) -> (String, HookRequests) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let requests = HookRequests::default();

    let seen = Arc::clone(&requests);
    let server = Server::plain(listener, Limits { connections: 4, single_request: None });
    tokio::spawn(server.serve(move |_, request| {
        let seen = Arc::clone(&seen);
        async move {
            let (head, body) = request.into_parts();
            let body = body.collect().await.unwrap().to_bytes();
            seen.lock().push(hyper::Request::from_parts(head, body));
            text_response(status, String::new())
        }
    }));
    (address, requests)
}

#[tokio::test(flavor = "multi_thread")]
async fn webhook_gets_chosen_events_signed_and_in_order() {
    let (address, requests) = webhook(StatusCode::OK).await;
    let hooks = WebhookOptions {
        urls: format!("http://user:p%40ss@{address}/hook?key=1"),
        events: "start, stop".to_owned(),
        auth: "hmac-sha256:key".to_owned(),
        dir: "capture".to_owned(),
    };
    let (_folder, receiver) =
        open(ReceiverOptions { webhooks: Webhooks::start(hooks, Reporter::SILENT).unwrap(), ..options() });

    receiver.run(AlertRules::default(), store(&receiver)).await.unwrap();
    receiver.webhooks.send("rotation", None, None);
    receiver.finish().await.unwrap();

    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, b"key");
    let mut messages: Vec<serde_json::Value> = Vec::new();
    for request in requests.lock().iter() {
        let signature = hex(ring::hmac::sign(&key, request.body()).as_ref());
        assert_eq!(request.headers()["x-logtap-signature"], format!("sha256={signature}"));
        assert_eq!(request.headers()[AUTHORIZATION], "Basic dXNlcjpwQHNz");
        assert_eq!(request.uri(), "/hook?key=1");
        messages.push(serde_json::from_slice(request.body()).unwrap());
    }
    assert_eq!(Vec::from_iter(messages.iter().map(|message| &message["event"])), ["start", "stop"]);
    assert_eq!(messages[1]["stats"]["lines_written"], 1);
}

#[tokio::test]
async fn refused_event_is_counted_and_not_repeated() {
    let (address, requests) = webhook(StatusCode::INTERNAL_SERVER_ERROR).await;
    let hooks = WebhookOptions { urls: format!("http://{address}/"), ..WebhookOptions::default() };
    let webhooks = Webhooks::start(hooks, Reporter::SILENT).unwrap();

    webhooks.send_alert("losing", "lines are refused");
    webhooks.flush().await;

    assert_eq!(webhooks.unsent(), 1);
    assert_eq!(requests.lock().len(), 1);
}

#[tokio::test]
async fn rotations_leave_room_for_rarer_events() {
    let (address, _requests) = webhook(StatusCode::OK).await;
    let hooks = WebhookOptions { urls: format!("http://{address}/"), ..WebhookOptions::default() };
    let webhooks = Webhooks::start(hooks, Reporter::SILENT).unwrap();

    // The task of the URL does not run before this test awaits something.
    for _ in 0..1024 {
        webhooks.send("rotation", None, None);
    }
    assert_eq!(webhooks.unsent(), 64);

    webhooks.send("stop", None, None);
    assert_eq!(webhooks.unsent(), 64);
}

#[test]
fn invalid_webhook_options_quote_no_secret() {
    let none = WebhookOptions::default;
    for hooks in [
        WebhookOptions { urls: "no scheme/s3cret".to_owned(), ..none() },
        WebhookOptions { auth: "basic:s3cret".to_owned(), ..none() },
        WebhookOptions { events: "start,unknown".to_owned(), ..none() },
    ] {
        let error = Webhooks::start(hooks, Reporter::SILENT).err().unwrap();
        assert_eq!(error.kind, ErrorKind::Usage);
        assert!(!error.to_string().contains("s3cret"), "{error}");
    }
}
