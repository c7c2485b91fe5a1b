//! The sender of commands that wait for each of their pushes, such as `push` and `demo`.

use tailwater_model::Backoff;
use tailwater_model::parse::parse_size;
use tokio_util::sync::CancellationToken;

use super::{Body, Destination as _, Outcome, PushError, Retrier, RetryPolicy};
use crate::HttpClient;

/// The route of pushes.
pub const PUSH_PATH: &str = "/loki/api/v1/push";
/// The content type of pushes in protobuf with Snappy.
pub const PROTOBUF_CONTENT_TYPE: &str = "application/x-protobuf";
/// The message for a user whose pushed lines a waiting delete request deletes.
pub const DELETED_LINES_ADVICE: &str = "a waiting delete request deletes lines that were just pushed\n  send them \
    again once GET /loki/api/v1/delete lists it as processed, or cancel it";

/// Result of sending one batch. The texts are the server's, and must be escaped for a terminal.
#[derive(Debug, PartialEq, Eq)]
pub enum PushOutcome {
    /// All lines are stored.
    Accepted,
    /// The server refused some or all lines.
    Refused(PushError),
    /// All retries failed. This is the last error.
    GivenUp(PushError),
}

/// The reason why a batch is sent again.
#[derive(Debug)]
pub enum RetryNotice<'a> {
    /// The batch has failed for the first time. The text must be escaped for a terminal.
    Failed(String),
    /// A rate limit holds the batch back, which is no failure.
    Slowed {
        /// The result of [`PushError::slowdown`].
        text: String,
        /// The server's answer.
        error: &'a PushError,
    },
}

/// Sends batches over one connection.
pub struct PushSender {
    retrier: Retrier<HttpClient>,
    max_retries: u32,
    stop: CancellationToken,
    retries: u64,
}

impl PushSender {
    /// Creates a sender. Once `stop` is requested, a failing batch is retried only once.
    pub fn new(http: HttpClient, backoff: Backoff, max_retries: u32, stop: CancellationToken) -> Self {
        let retrier = Retrier::new(http, RetryPolicy::command(backoff, max_retries));
        Self { retrier, max_retries, stop, retries: 0 }
    }

    /// Number of retries so far, of all batches.
    pub fn retries(&self) -> u64 {
        self.retries
    }

    /// The number of lines that the server has stored as backfill since the last call.
    pub fn take_backfill_lines(&mut self) -> u64 {
        self.retrier.destination().take_backfill_lines()
    }

    /// Same as [`HttpClient::take_deleted_lines`].
    pub fn take_deleted_lines(&mut self) -> u64 {
        self.retrier.destination().take_deleted_lines()
    }

    /// Same as [`HttpClient::take_dropped_lines`].
    pub fn take_dropped_lines(&mut self) -> u64 {
        self.retrier.destination().take_dropped_lines()
    }

    /// The longest line that the server accepts, or `default` if it does not tell. `None` if it
    /// cannot be asked now.
    pub async fn line_limit(&mut self, default: usize) -> Option<usize> {
        let size = self.retrier.destination().published_limit("max_line_size").await.ok()?;
        Some(match size.and_then(|size| parse_size(&size)) {
            Some(0) => usize::MAX,
            Some(bytes) => usize::try_from(bytes).unwrap_or(usize::MAX),
            None => default,
        })
    }

    /// Sends a body. `on_retry` receives each slowdown, and the first other error that is retried.
    pub async fn send(&mut self, body: Body, on_retry: &mut (dyn FnMut(RetryNotice<'_>) + Send)) -> PushOutcome {
        let mut has_failed = false;
        let mut result = PushOutcome::Accepted;

        let report = |_: &Body, outcome| match outcome {
            Outcome::Accepted => {}
            Outcome::Retry(error, _) => {
                self.retries += 1;
                if let Some(text) = error.slowdown() {
                    on_retry(RetryNotice::Slowed { text, error: &error });
                } else if !has_failed {
                    has_failed = true;
                    let limit = self.max_retries;
                    on_retry(RetryNotice::Failed(format!(
                        "{error}\n  retrying up to {limit} times (--retries); Ctrl-C aborts"
                    )));
                }
            }
            Outcome::Drop(error) => result = PushOutcome::Refused(error),
            Outcome::Stop(error) => result = PushOutcome::GivenUp(error),
        };
        self.retrier.send(body, self.stop.cancelled(), report).await;

        result
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tailwater_model::Timestamp;

    use super::*;
    use crate::push::batch::LineBatch;
    use crate::testing::FakeLoki;

    const FAST_BACKOFF: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(2));

    struct Sent {
        outcome: PushOutcome,
        retries: u64,
        stored_lines: usize,
        notices: Vec<String>,
    }

    async fn send(responses: Vec<(u16, &'static str)>) -> Sent {
        let loki = FakeLoki::start(vec![], responses).await;
        let mut sender = PushSender::new(HttpClient::new(loki.endpoint()), FAST_BACKOFF, 3, CancellationToken::new());
        let mut batch = LineBatch::new();
        batch.push("line".into(), Timestamp(7));
        let body = batch.encode_and_clear("{app=\"a\"}").unwrap();

        let mut notices = Vec::new();
        let mut on_retry = |notice: RetryNotice<'_>| match notice {
            RetryNotice::Failed(text) | RetryNotice::Slowed { text, .. } => notices.push(text),
        };
        let outcome = sender.send(body, &mut on_retry).await;

        Sent { outcome, retries: sender.retries(), stored_lines: loki.stored().len(), notices }
    }

    #[tokio::test]
    async fn push_retries_temporary_errors_and_reports_once() {
        let sent = send(vec![(429, "ingestion rate limit exceeded"), (503, "wait"), (503, "more")]).await;

        assert_eq!(sent.outcome, PushOutcome::Accepted);
        assert_eq!(sent.retries, 3);
        assert_eq!(sent.stored_lines, 1);
        assert_eq!(sent.notices.len(), 2);
        assert_eq!(sent.notices[0], "slowed by the server's limit");
        assert!(sent.notices[1].contains("wait"), "{}", sent.notices[1]);
    }

    #[tokio::test]
    async fn push_refusal_is_final_and_keeps_server_text() {
        let sent = send(vec![(400, "entry too old\n")]).await;

        let PushOutcome::Refused(error) = &sent.outcome else { panic!("{:?}", sent.outcome) };
        assert_eq!(error.to_string(), "the server returned 400 Bad Request: entry too old");
        assert_eq!(sent.retries, 0);
        assert_eq!(sent.stored_lines, 0);
    }

    #[tokio::test]
    async fn push_gives_up_after_max_retries() {
        let sent = send(vec![(500, "x"), (500, "x"), (500, "x"), (500, "last"), (500, "x")]).await;

        assert!(matches!(sent.outcome, PushOutcome::GivenUp(error) if error.text == "last"));
        assert_eq!(sent.retries, 3);
    }
}
