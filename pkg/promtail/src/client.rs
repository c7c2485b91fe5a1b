//! The meaning of a server's answers for a client of a Promtail file, and their counters.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tailwater_agent::{Body, Destination, Response};
use tailwater_model::Backoff;

use crate::Client;
use crate::status::Counters;

const MAX_REASON_CHARS: usize = 400;
const MAX_RETRY_AFTER: u64 = 300;

/// The answer of a server.
#[derive(Clone, Debug, Default)]
pub struct Reply {
    /// The HTTP status.
    pub status: u16,
    /// The body.
    pub text: String,
    /// The seconds of `Retry-After`.
    pub retry_after: Option<u64>,
    /// The number of refused lines, if the server gives it.
    pub refused_lines: Option<u64>,
}

/// A connection to the server of a [`Client`].
pub trait Transport: Send + 'static {
    /// Sends snappy-compressed protobuf once. The error is a text for the user.
    fn post(&mut self, body: bytes::Bytes, tenant: Option<&str>) -> impl Future<Output = Result<Reply, String>> + Send;
}

pub(crate) struct Metered<T> {
    pub(crate) transport: T,
    pub(crate) client: Client,
    pub(crate) host: String,
    pub(crate) counters: Arc<Counters>,
}

impl<T: Transport> Destination for Metered<T> {
    fn name(&self) -> &str {
        &self.host
    }

    fn backoff(&self) -> Backoff {
        self.client.backoff
    }

    async fn push(&mut self, body: &Body) -> Response {
        let (began, tenant) = (Instant::now(), body.tenant.as_deref().or(self.client.tenant.as_deref()));
        let reply = tokio::time::timeout(self.client.timeout, self.transport.post(body.bytes.clone(), tenant)).await;
        let reply = reply.unwrap_or_else(|_| Err(format!("no answer within {:?} (timeout)", self.client.timeout)));
        let status = reply.as_ref().map_or(-1, |reply| i32::from(reply.status));
        let response = reply.map_or_else(Response::Failed, |Reply { status, text, retry_after, refused_lines }| {
            let text = format!("{status}: {:.MAX_REASON_CHARS$}", text.lines().next().unwrap_or_default());
            match status {
                200..300 => Response::Stored,
                413 if body.lines > 1 => Response::TooLarge(text),
                429 if !self.client.drops_throttled => Response::Throttled(
                    text,
                    retry_after.map(|seconds| Duration::from_secs(seconds.clamp(1, MAX_RETRY_AFTER))),
                ),
                400..500 if status != 408 => Response::Refused(text, refused_lines),
                _ => Response::Failed(text),
            }
        });
        self.counters.count_push(&self.host, tenant.unwrap_or_default(), body, (status, &response), began.elapsed());
        response
    }
}
