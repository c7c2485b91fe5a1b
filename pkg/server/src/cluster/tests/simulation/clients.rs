//! The requests of clients. Each runs on the runtime of its server, and ends with that.
//!
//! Pushes, queries and flushes pass the routes of the HTTP port. Tails begin at the querier,
//! because a WebSocket needs a real socket.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::StatusCode;
use parking_lot::Mutex;
use serde_json::json;
use tailwater_logql::LogQuery;
use tailwater_model::{TenantIds, Timestamp};
use tailwater_querier::{OnSlow, ResumeMode, SessionEvent, TailRequest};
use tailwater_visibility::Views;
use tailwater_wire::frame::TailEncoding;

use super::checker::{Checker, Health, tenant_name};
use super::process::Endpoint;

const QUERY: &str = r#"{app="sim"}"#;
const ENCODED_QUERY: &str = "%7Bapp%3D%22sim%22%7D";

/// More lines than any tenant gets.
const LIMIT: usize = 5000;

/// The size of a push. Each stream gets one line.
#[derive(Clone, Copy)]
pub(super) struct PushSize {
    pub(super) streams: u64,
    pub(super) padding_bytes: usize,
}

/// A client of one tenant at one server.
pub(super) struct Client {
    pub(super) server: Endpoint,
    pub(super) tenant: usize,
    /// A time before all lines.
    pub(super) begin: Timestamp,
    pub(super) checker: Arc<Mutex<Checker>>,
}

impl Client {
    /// Pushes new lines. A failed push is not repeated, so no line is stored twice.
    pub(super) async fn push(self, size: PushSize, health: Health) {
        let numbers = self.checker.lock().on_push(self.tenant, size.streams);
        let now = self.server.app.clock.now().nanos().to_string();
        let stream = |number: u64| {
            // Random text keeps its size on the way between members.
            let mut random = fastrand::Rng::with_seed(number);
            let padding: String = std::iter::repeat_with(|| random.alphanumeric()).take(size.padding_bytes).collect();
            let line = format!("{} {number} {padding}", tenant_name(self.tenant));
            json!({"stream": {"app": "sim", "part": (number % 8).to_string()}, "values": [[now, line]]})
        };
        let body = json!({"streams": numbers.clone().map(stream).collect::<Vec<_>>()}).to_string();

        let (status, text) = self.send("POST", "/loki/api/v1/push", body).await;
        if status == StatusCode::NO_CONTENT {
            self.checker.lock().on_acknowledgement(self.tenant, numbers);
        } else if health == Health::Good || status != StatusCode::SERVICE_UNAVAILABLE {
            self.report("a push", status, &text);
        }
    }

    pub(super) async fn query(self, health: Health) {
        let expected = self.checker.lock().acknowledged(self.tenant);
        let start = self.begin.nanos();
        let target = format!("/loki/api/v1/query_range?query={ENCODED_QUERY}&start={start}&limit={LIMIT}");

        let (_, body) = self.send("GET", &target, String::new()).await;
        self.checker.lock().on_answer(self.tenant, &expected, &body, health);
    }

    pub(super) async fn flush(self) {
        let (status, text) = self.send("POST", "/flush", String::new()).await;
        if status != StatusCode::NO_CONTENT {
            self.report("a flush", status, &text);
        }
    }

    /// Sends the request of an operator, which may fail during a fault.
    pub(super) async fn operate(self, method: &'static str, target: &'static str) {
        self.send(method, target, String::new()).await;
    }

    /// Follows the tenant from its last token on, or from its first line, until the tail ends.
    pub(super) async fn tail(self) {
        let querier = &self.server.app.querier;
        let expr = tailwater_logql::parse_log(QUERY).unwrap();
        let mut request = TailRequest {
            views: Views::unrestricted(TenantIds::parse(&tenant_name(self.tenant)).unwrap()),
            owner: None,
            query: Arc::new(LogQuery::compile(&expr).unwrap()),
            expr,
            limit: LIMIT,
            start: self.begin,
            delay_for: Duration::ZERO,
            encoding: TailEncoding::V1 { categorize: false, flags: Vec::new() },
            on_slow: OnSlow::Wait,
            resume: ResumeMode::WithTokens,
            notices: true,
            is_internal: false,
        };
        let token = self.checker.lock().token(self.tenant);
        if let Some(token) = token {
            request.resume = ResumeMode::From(querier.verify_token(&request, &token).unwrap());
        }

        let Ok(mut session) = querier.tail(request).await else { return };
        while let SessionEvent::Frame(frame) = session.next().await {
            self.checker.lock().on_frame(self.tenant, &frame);
        }
    }

    async fn send(&self, method: &str, target: &str, body: String) -> (StatusCode, Vec<u8>) {
        let request = Request::builder()
            .method(method)
            .uri(target)
            .header("host", "localhost")
            .header("content-type", "application/json")
            .header("x-scope-orgid", tenant_name(self.tenant))
            .body(Body::from(body))
            .unwrap();

        let response = self.server.routes.call(request).await;
        (response.status(), to_bytes(response.into_body(), usize::MAX).await.unwrap().to_vec())
    }

    fn report(&self, request: &str, status: StatusCode, text: &[u8]) {
        let text = String::from_utf8_lossy(text);
        self.checker.lock().violations.push(format!("{request} of tenant {} has got {status}: {text}", self.tenant));
    }
}
