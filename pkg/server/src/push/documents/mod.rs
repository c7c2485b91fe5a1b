//! Pushes of documents in JSON, at the paths of VictoriaLogs.
//!
//! Their senders know neither streams nor bursts, so a request becomes several ordinary pushes.
//! Each document gets its own verdict.
//!
//! Many senders can only repeat a whole request, which would store lines twice. So a request that
//! is stored in part waits for the rate limits of its tenant.

pub(crate) mod elastic;
pub(crate) mod lines;

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::extract::Request;
use axum::http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use parking_lot::Mutex;
use tailwater_model::{TenantId, Timestamp};
use tailwater_wire::documents::{Document, Numbering, Options};
use tailwater_wire::push::{MAX_NAMED_REFUSALS, RequestBuilder};
use tokio::time::Instant;

use super::decoder::{PushDecoder, PushFormat};
use super::outcome::PushOutcome;
use super::{PushReceiver, Sender};
use crate::api_error::ApiError;
use crate::http::body::{self, RequestBody};
use crate::http::form::Form;
use crate::http::request_id::RequestId;

/// Size of the documents that are read and pushed together.
const BATCH_BYTES: usize = 512 << 10;
/// The answer to a bulk repeats a reason for each of its items.
const MAX_REASON_BYTES: usize = 400;
const RETRY_DELAY: Duration = Duration::from_millis(250);

static NUMBERING: LazyLock<Mutex<Numbering>> = LazyLock::new(|| Mutex::new(Numbering::new(fastrand::u32(..))));

/// The reason why a document is not stored.
#[derive(Clone, Debug)]
struct Refusal {
    status: StatusCode,
    reason: Arc<str>,
}

impl Refusal {
    fn new(status: StatusCode, reason: &str) -> Self {
        let status = match status {
            StatusCode::TOO_MANY_REQUESTS => status,
            _ if status.is_server_error() || status == super::distributor::NOT_ACCEPTING => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            _ => StatusCode::BAD_REQUEST,
        };
        Self { status, reason: reason[..reason.floor_char_boundary(MAX_REASON_BYTES)].into() }
    }

    fn is_temporary(&self) -> bool {
        self.status != StatusCode::BAD_REQUEST
    }

    /// Room for another stream takes too long to wait for.
    fn may_end_soon(&self) -> bool {
        self.is_temporary() && !self.reason.starts_with("stream_limit")
    }
}

/// A line of a request.
struct Sent<'a> {
    /// Its place in the request.
    number: usize,
    line: &'a [u8],
    index: &'a str,
}

struct Entry<'a> {
    number: usize,
    document: Document<'a>,
    time: Timestamp,
}

/// The documents of one push, and the lines among them that are none.
#[derive(Default)]
struct Batch<'a> {
    entries: Vec<Entry<'a>>,
    invalid: Vec<(usize, Refusal)>,
}

/// One request on its way into the push path.
struct Upload<'a> {
    receiver: &'a PushReceiver,
    id: RequestId,
    tenant: TenantId,
    sender: Sender,
    options: Options,
    /// A larger push can never pass the limits of the tenant.
    burst_bytes: usize,
    /// The sum of its pushes, for the headers of the answer.
    total: PushOutcome,
    /// The documents that are stored or dropped by a rule.
    accepted: usize,
    /// The end of its waiting.
    deadline: Instant,
}

impl<'a> Upload<'a> {
    /// Admits a request, and returns its body without compression.
    async fn begin(
        receiver: &'a PushReceiver,
        mut request: Request,
        max_wait: Duration,
    ) -> Result<(Self, RequestBody), ApiError> {
        let (tenant, sender) = receiver.admit(&mut request)?;
        let (head, body) = request.into_parts();
        let distributor = &receiver.distributor;
        let body =
            body::collect(body, distributor.max_body_size(), receiver.timeout, distributor.body_memory()).await?;

        let parameters = Form::parse(b"", head.uri.query().unwrap_or_default()).map_err(ApiError::bad_request)?;
        let headers =
            head.headers.iter().map(|(name, value)| (name.as_str(), str::from_utf8(value.as_bytes()).unwrap_or("?")));
        let options = Options::parse(parameters.iter(), headers)?;
        let coding = head.headers.get(CONTENT_ENCODING).map_or("", |value| value.to_str().unwrap_or("?"));
        let body = distributor.decompress(coding, body).await?;

        let limits = receiver.limits.limits(&tenant);
        let of_tenant = crate::metering::mebibytes_to_bytes(limits.ingestion_burst_size_mb);
        let burst_bytes = of_tenant.min(limits.per_stream_rate_limit_burst) as usize;
        let total = PushOutcome::empty(sender.mode);
        let id = RequestId::from_headers(&head.headers);
        let deadline = Instant::now() + max_wait;
        Ok((Self { receiver, id, tenant, sender, options, burst_bytes, total, accepted: 0, deadline }, body))
    }

    /// Reads the lines of the next push. `None` if there are none.
    fn next_batch<'b>(&self, lines: &mut std::iter::Peekable<impl Iterator<Item = Sent<'b>>>) -> Option<Batch<'b>> {
        let now = self.receiver.distributor.now();
        let mut room = BATCH_BYTES.min(self.burst_bytes).max(lines.peek()?.line.len());
        let mut batch = Batch::default();
        for _ in 0..MAX_NAMED_REFUSALS {
            let Some(Sent { number, line, index }) = lines.next_if(|next| next.line.len() <= room) else { break };
            room -= line.len();
            match self.read(line, index, now) {
                Ok(document) => {
                    room = room.saturating_sub(document.labels.len());
                    batch.entries.push(Entry { number, document, time: now });
                }
                Err(reason) => batch.invalid.push((number, Refusal::new(StatusCode::BAD_REQUEST, &reason))),
            }
        }

        let written: Vec<_> = batch.entries.iter().map(|entry| entry.document.time).collect();
        let times = NUMBERING.lock().assign(&written, now);
        for (entry, time) in batch.entries.iter_mut().zip(times) {
            entry.time = time;
        }
        if let Some((_, first)) = batch.invalid.first() {
            self.record_invalid(batch.invalid.len(), first);
        }
        Some(batch)
    }

    fn read<'b>(&self, line: &'b [u8], index: &str, now: Timestamp) -> Result<Document<'b>, String> {
        if line.len() > self.burst_bytes {
            return Err(format!(
                "it has {} bytes, and the bursts of the rate limits allow {}",
                line.len(),
                self.burst_bytes
            ));
        }
        Document::read(line, index, &self.options, now)
    }

    /// Counts and logs refusals that no ingester sees. Some senders read no verdicts.
    fn record_invalid(&self, lines: usize, first: &Refusal) {
        if let Some(ingester) = self.receiver.distributor.ingester() {
            ingester.count_malformed(&self.tenant, lines as u64);
        }
        let error = ApiError::bad_request(format!("a document is rejected: {}", first.reason));
        self.receiver.record(&self.tenant, &error.into(), &self.id);
    }

    /// Stores entries, and returns those that were refused.
    async fn push<'b>(&mut self, mut entries: Vec<Entry<'b>>) -> Vec<(Entry<'b>, Refusal)> {
        let mut refused = Vec::new();
        loop {
            let count = entries.len();
            let failed = self.push_once(std::mem::take(&mut entries)).await;
            self.accepted += count - failed.len();

            let may_wait = self.accepted > 0 && Instant::now() < self.deadline;
            for (entry, refusal) in failed {
                if may_wait && refusal.may_end_soon() {
                    entries.push(entry);
                } else {
                    refused.push((entry, refusal));
                }
            }
            if entries.is_empty() {
                return refused;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn push_once<'b>(&mut self, entries: Vec<Entry<'b>>) -> Vec<(Entry<'b>, Refusal)> {
        // Reading a batch has taken milliseconds.
        tokio::task::yield_now().await;
        if entries.is_empty() {
            return Vec::new();
        }

        let outcome = self.send(&entries).await.unwrap_or_else(PushOutcome::from);
        self.receiver.record(&self.tenant, &outcome, &self.id);
        self.total.backfill_lines += outcome.backfill_lines;
        self.total.deleted_lines += outcome.deleted_lines;
        let error = outcome.error();
        // The sender repeats no dropped document if it learns which others were refused.
        if error.as_ref().is_none_or(|error| !error.refused.is_empty()) {
            self.receiver.count_dropped(&self.tenant, &outcome);
            self.total.dropped.extend(outcome.dropped);
        }

        let Some(error) = error else { return Vec::new() };
        if error.refused.is_empty() {
            let refusal =
                Refusal::new(error.status, &format!("its push is not stored, or only in part: {}", error.text));
            return entries.into_iter().map(|entry| (entry, refusal.clone())).collect();
        }

        let mut by_time = HashMap::new();
        for group in error.refused {
            let refusal = Refusal::new(
                if group.is_temporary { StatusCode::TOO_MANY_REQUESTS } else { StatusCode::BAD_REQUEST },
                &group.reason,
            );
            by_time.extend(group.timestamps.into_iter().map(|time| (time, refusal.clone())));
        }
        entries
            .into_iter()
            .filter_map(|entry| by_time.get(&entry.time.0).map(|refusal| (entry, refusal.clone())))
            .collect()
    }

    async fn send(&self, entries: &[Entry<'_>]) -> Result<PushOutcome, ApiError> {
        let mut builder = RequestBuilder::default();
        let mut streams = HashMap::new();
        for Entry { document, time, .. } in entries {
            let stream = *streams.entry(&document.labels).or_insert_with(|| builder.add_stream(&document.labels));
            builder.add_entry(stream, *time, &document.line, &[]);
        }

        let distributor = &self.receiver.distributor;
        let body = RequestBody::from_bytes(builder.finish()?.to_vec(), distributor.body_memory())?;
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"))]);
        let decoder = PushDecoder::new(PushFormat::LokiV1, headers)
            .with_labels(self.sender.labels.clone())
            .with_mode(self.sender.mode);
        distributor.push(&self.tenant, decoder, body).await
    }
}
