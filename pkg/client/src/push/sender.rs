//! Sends batches in order, with the retry rules of Loki's clients.
//!
//! Responses 429 and 5xx and broken connections are retried with the same body. All other refusals
//! are final. In particular, a server that answers 400 has stored the valid lines, so a retry would
//! duplicate them.

use bytes::Bytes;
use tailwater_model::Backoff;
use tailwater_model::parse::parse_size;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{ClientError, HttpClient, HttpResponse, hint, is_temporary};

/// The route of pushes.
pub const PUSH_PATH: &str = "/loki/api/v1/push";
const LIMITS_PATH: &str = "/config/tenant/v1/limits";
/// The content type of pushes in protobuf with Snappy.
pub const PROTOBUF_CONTENT_TYPE: &str = "application/x-protobuf";

/// Number and delays of the retries of a batch.
#[derive(Clone, Copy, Debug)]
pub struct RetryPolicy {
    /// Delays between the attempts.
    pub backoff: Backoff,
    /// Retries of one batch before it is given up.
    pub max_retries: u32,
}

/// Result of sending one batch. The texts are the server's, and must be escaped for a terminal.
#[derive(Debug, PartialEq, Eq)]
pub enum PushOutcome {
    /// All lines are stored.
    Accepted,
    /// The server refused some or all lines, with this text.
    Refused(String),
    /// All retries failed. The text is the last error.
    GivenUp(String),
}

/// Sends batches over one connection.
pub struct PushSender {
    http: HttpClient,
    retry_policy: RetryPolicy,
    stop: CancellationToken,
    retries: u64,
    has_succeeded: bool,
}

impl PushSender {
    /// Creates a sender. Once `stop` is requested, a failing batch is retried only once.
    pub fn new(http: HttpClient, retry_policy: RetryPolicy, stop: CancellationToken) -> Self {
        Self { http, retry_policy, stop, retries: 0, has_succeeded: false }
    }

    /// Number of retries so far, of all batches.
    pub fn retries(&self) -> u64 {
        self.retries
    }

    /// The longest line that the server accepts, or `default` if it does not tell. `None` if it
    /// cannot be asked now.
    pub async fn line_limit(&self, default: usize) -> Option<usize> {
        // This path requires a tenant even where pushes do not.
        let endpoint = self.http.endpoint().with_default_tenant().into();
        let response = HttpClient::new(endpoint).get_response(LIMITS_PATH, &[]).await.ok();
        let limits = response.filter(|response| !is_temporary(response.status))?.text();
        let size = limits.lines().find_map(|line| line.strip_prefix("max_line_size:"));
        Some(match size.and_then(|size| parse_size(size.trim_matches([' ', '"']))) {
            Some(0) => usize::MAX,
            Some(bytes) => usize::try_from(bytes).unwrap_or(usize::MAX),
            None => default,
        })
    }

    /// Sends a body. `on_first_failure` receives the first error that is retried.
    pub async fn send(&mut self, body: Bytes, on_first_failure: &mut (dyn FnMut(String) + Send)) -> PushOutcome {
        let mut backoff = self.retry_policy.backoff;
        let mut reported = false;
        for attempt in 0.. {
            let reason = match self.http.post(PUSH_PATH, PROTOBUF_CONTENT_TYPE, body.clone()).await {
                Ok(response) if response.status.is_success() => {
                    self.has_succeeded = true;
                    return PushOutcome::Accepted;
                }
                Ok(response) if !is_temporary(response.status) => return PushOutcome::Refused(refusal_text(&response)),
                Ok(response) => refusal_text(&response),
                // At the start the arguments are wrong; later the server may be repaired.
                Err(e @ ClientError::Tls { .. }) if !self.has_succeeded => return PushOutcome::GivenUp(e.to_string()),
                Err(e) => e.to_string(),
            };
            if attempt >= self.retry_policy.max_retries || (self.stop.is_cancelled() && attempt > 0) {
                return PushOutcome::GivenUp(reason);
            }
            if !reported {
                on_first_failure(format!(
                    "{reason}\n  retrying up to {} times (--retries); Ctrl-C gives up",
                    self.retry_policy.max_retries
                ));
                reported = true;
            }
            self.retries += 1;
            tokio::select! {
                () = self.stop.cancelled() => {}
                () = sleep(backoff.next_delay()) => {}
            }
        }
        PushOutcome::GivenUp("too many retries".to_owned())
    }
}

fn refusal_text(response: &HttpResponse) -> String {
    let text = response.text();
    format!("the server answered {}: {text}{}", response.status, hint(response.status, &text))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tailwater_model::Timestamp;

    use super::*;
    use crate::push::batch::LineBatch;
    use crate::testing::FakeLoki;

    const FAST_RETRIES: RetryPolicy =
        RetryPolicy { backoff: Backoff::new(Duration::from_millis(1), Duration::from_millis(2)), max_retries: 3 };

    async fn send(pushes: Vec<(u16, &'static str)>) -> (PushOutcome, u64, usize, Vec<String>) {
        let loki = FakeLoki::start(vec![], pushes).await;
        let stop = CancellationToken::new();
        let mut sender = PushSender::new(HttpClient::new(loki.endpoint()), FAST_RETRIES, stop);
        let mut batch = LineBatch::new();
        batch.push(Bytes::from_static(b"line"), Timestamp(7));
        let mut notices = Vec::new();
        let body = batch.encode_and_clear("{app=\"a\"}").unwrap();
        let outcome = sender.send(body, &mut |text| notices.push(text)).await;
        (outcome, sender.retries(), loki.stored().len(), notices)
    }

    #[tokio::test]
    async fn push_retries_temporary_errors_and_reports_once() {
        let (outcome, retries, stored, notices) =
            send(vec![(429, "ingestion rate limit exceeded"), (503, "wait")]).await;
        assert_eq!((outcome, retries, stored, notices.len()), (PushOutcome::Accepted, 2, 1, 1));
        assert!(notices[0].contains("limits_config.ingestion_rate_mb"), "{}", notices[0]);
    }

    #[tokio::test]
    async fn push_refusal_is_final_and_keeps_server_text() {
        let (outcome, retries, stored, _) = send(vec![(400, "entry too old\n")]).await;
        assert_eq!(outcome, PushOutcome::Refused("the server answered 400 Bad Request: entry too old".to_owned()));
        assert_eq!((retries, stored), (0, 0));
    }

    #[tokio::test]
    async fn push_gives_up_after_max_retries() {
        let (outcome, retries, _, _) = send(vec![(500, "x"), (500, "x"), (500, "x"), (500, "last"), (500, "x")]).await;
        assert!(matches!(outcome, PushOutcome::GivenUp(reason) if reason.contains("last")));
        assert_eq!(retries, 3);
    }
}
