//! Stores received pushes: in the ingester of this process, or in that of another member.
//!
//! Invariants:
//! * A push is stored here if possible. It is forwarded to another member if this process has no
//!   ingester, is still starting, or is leaving the cluster. A forwarded push is never
//!   forwarded again.
//! * A push that no other member can take waits for the start. Its body counts towards
//!   [`BodyMemory`] meanwhile.
//! * Large pushes are decoded on a blocking thread, within the [`DecodeBudget`]. Small pushes are
//!   decoded in place: a push of a thousand lines takes some hundred microseconds, which costs less
//!   than handing it to another thread.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use tailwater_config::Config;
use tailwater_ingester::{Ingester, PushAck};
use tailwater_model::{Clock, TenantId};
use tailwater_wire::compress::BodyLimits;
use tailwater_wire::peer::{ForwardedPush, PushResponse};
use tailwater_wire::push::{self, DecodedPush};
use tokio::sync::watch;

use super::outcome::PushOutcome;
use crate::api_error::ApiError;
use crate::body::{BodyMemory, DecodeBudget, MAX_INLINE_DECODE_BYTES, RequestBody};
use crate::cluster::forward::{Forwarded, PushForwarder};
use crate::push::decoder::{DecodeOptions, PushDecoder, PushFormat};

/// The status with which a member refuses a forwarded push before storing any of it. Clients never
/// see it.
pub(crate) const NOT_ACCEPTING: StatusCode = StatusCode::MISDIRECTED_REQUEST;

/// Longest time that a request waits for the recovery of the log. Most senders give up after 10 s.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(8);

pub(crate) struct Distributor {
    ingester: Option<Arc<Ingester>>,
    decode_options: DecodeOptions,
    /// Longest time that a push waits for its share of the decode budget.
    decode_timeout: Duration,
    decode_budget: DecodeBudget,
    body_memory: Arc<BodyMemory>,
    /// Set once this process has joined a cluster.
    forwarder: OnceLock<PushForwarder>,
    /// True once the log is recovered, and other members can know of it.
    started: watch::Sender<bool>,
    /// True from then until the process leaves its cluster.
    accepting: AtomicBool,
}

/// A decoded push on its way to an ingester.
enum Destination {
    /// Appended to the log of this process; the receipt resolves when the push is durable.
    Local(PushAck),
    /// To be sent to another member, in the encoding of the arrival log.
    Remote(Bytes),
    /// There is nothing to store.
    Nowhere,
}

impl Distributor {
    pub(crate) fn new(config: &Config, clock: &Arc<dyn Clock>, ingester: Option<Arc<Ingester>>) -> Arc<Self> {
        Arc::new(Self {
            ingester,
            decode_options: DecodeOptions {
                caps: BodyLimits {
                    max_body: config.distributor.max_recv_msg_size,
                    max_decompressed: config.distributor.max_decompressed_size,
                },
                clock: Arc::clone(clock),
                otlp_index_attributes: config.distributor.otlp_resource_attributes_as_index_labels.clone(),
            },
            decode_timeout: config.server.http_server_read_timeout,
            decode_budget: DecodeBudget::default(),
            body_memory: Arc::default(),
            forwarder: OnceLock::new(),
            started: watch::Sender::new(false),
            accepting: AtomicBool::new(false),
        })
    }

    /// Enables forwarding of pushes that cannot be stored here. Only the first call has an effect.
    pub(crate) fn set_forwarder(&self, forwarder: PushForwarder) {
        self.forwarder.get_or_init(|| forwarder);
    }

    /// Stores further pushes here.
    pub(crate) fn start(&self) {
        self.accepting.store(true, Ordering::SeqCst);
        self.started.send_replace(true);
    }

    /// Returns true once [`Distributor::start`] has been called.
    pub(crate) fn has_started(&self) -> bool {
        self.accepting.load(Ordering::Relaxed) || *self.started.borrow()
    }

    /// Forwards all further pushes, if this process is in a cluster.
    pub(crate) fn leave(&self) {
        self.accepting.store(false, Ordering::SeqCst);
    }

    pub(crate) fn ingester(&self) -> Option<&Arc<Ingester>> {
        self.ingester.as_ref()
    }

    /// Largest body of a push as received, in bytes.
    pub(crate) fn max_body_size(&self) -> usize {
        self.decode_options.caps.max_body
    }

    /// Largest body of a forwarded push in bytes. Snappy enlarges random data by at most a sixth.
    pub(crate) fn max_forwarded_size(&self) -> usize {
        let decompressed = self.decode_options.caps.max_decompressed;
        decompressed.saturating_add(decompressed / 6 + 32)
    }

    pub(crate) fn decode_budget(&self) -> &DecodeBudget {
        &self.decode_budget
    }

    pub(crate) fn body_memory(&self) -> &Arc<BodyMemory> {
        &self.body_memory
    }

    /// Returns true if pushes are not forwarded.
    pub(crate) fn stores_locally(&self) -> bool {
        self.accepting_ingester().is_some()
    }

    /// The ingester, unless pushes must be forwarded.
    fn accepting_ingester(&self) -> Option<&Arc<Ingester>> {
        let ingester = self.ingester.as_ref()?;
        let must_forward = self.forwarder.get().is_some() && !self.accepting.load(Ordering::Relaxed);
        (!must_forward).then_some(ingester)
    }

    /// Waits up to [`RECOVERY_TIMEOUT`] while the ingester starts and no other member is ready.
    pub(crate) async fn wait_for_recovery(&self) {
        if self.ingester.is_some()
            && !self.has_started()
            && !self.forwarder.get().is_some_and(PushForwarder::has_target)
        {
            let mut started = self.started.subscribe();
            drop(tokio::time::timeout(RECOVERY_TIMEOUT, started.wait_for(|is| *is)).await);
        }
    }

    /// Decodes a push and stores it, here or in another member. Returns once the push is durable.
    ///
    /// # Errors
    /// The push cannot be decoded, and nothing is stored.
    pub(super) async fn push(
        self: &Arc<Self>,
        tenant: &TenantId,
        decoder: PushDecoder,
        body: RequestBody,
    ) -> Result<PushOutcome, ApiError> {
        self.wait_for_recovery().await;

        let forwarder = if decoder.is_forwarded() { None } else { self.forwarder.get() };
        let mode = decoder.mode;
        let (destination, outcome) = self.decode(tenant, decoder, body, forwarder.is_some()).await?;

        Ok(match (destination, forwarder) {
            (Destination::Nowhere, _) => outcome,
            (Destination::Local(receipt), _) => {
                let appended = receipt.backfill_lines();
                let stored = receipt.await.map(drop).map_err(ApiError::from);
                let has_failed = stored.as_ref().is_err_and(|error| error.status.is_server_error());
                PushOutcome { stored, backfill_lines: if has_failed { 0 } else { appended }, ..outcome }
            }
            (Destination::Remote(body), Some(forwarder)) => {
                let Forwarded { stored, mode, backfill_lines } =
                    forwarder.send(ForwardedPush { tenant: tenant.clone(), body, mode }).await;
                PushOutcome { stored, mode, backfill_lines, ..outcome }
            }
            (Destination::Remote(_), None) => PushOutcome { stored: Err(not_accepting()), ..outcome },
        })
    }

    /// Stores a push that another member has forwarded.
    pub(crate) async fn push_forwarded(self: &Arc<Self>, push: ForwardedPush) -> PushResponse {
        let result = async {
            if self.accepting_ingester().is_none() {
                return Err(not_accepting());
            }
            let ForwardedPush { tenant, body, mode } = push;
            let request_body = RequestBody::from_bytes(body.to_vec(), &self.body_memory)?;
            drop(body);
            self.push(&tenant, PushDecoder::new(PushFormat::Forwarded, HeaderMap::new()).with_mode(mode), request_body)
                .await
        };

        let PushOutcome { stored, backfill_lines, .. } = result.await.unwrap_or_else(PushOutcome::from);
        match stored {
            Ok(()) => PushResponse {
                status: StatusCode::NO_CONTENT.as_u16(),
                message: String::new(),
                refused_lines: 0,
                backfill_lines,
            },
            Err(ApiError { status, text, refused_lines, .. }) => {
                PushResponse { status: status.as_u16(), message: text, refused_lines, backfill_lines }
            }
        }
    }

    /// Decodes a push and appends it to the local log, or encodes it for another member.
    async fn decode(
        self: &Arc<Self>,
        tenant: &TenantId,
        mut decoder: PushDecoder,
        body: RequestBody,
        may_forward: bool,
    ) -> Result<(Destination, PushOutcome), ApiError> {
        let max_size = decoder.max_expanded_size(&body, &self.decode_options.caps);
        let distributor = Arc::clone(self);
        let tenant = tenant.clone();

        let work = move || {
            let DecodedPush { push, report } = decoder.decode(&body, &distributor.decode_options)?;
            let is_whole = report.error().is_none();
            let outcome = PushOutcome {
                entries: push.entries.len() as u64,
                report,
                stored: Ok(()),
                mode: decoder.mode,
                backfill_lines: 0,
            };
            let mut original_body = decoder.original_body(body);
            if !is_whole {
                original_body = None;
            }

            let destination = match distributor.accepting_ingester() {
                _ if push.streams.is_empty() && (decoder.allows_empty() || !is_whole) => Destination::Nowhere,
                Some(ingester) => {
                    Destination::Local(ingester.push_as(decoder.mode, &tenant, push, original_body.as_deref()))
                }
                None if may_forward => {
                    let body = match original_body {
                        Some(body) => body,
                        None => RequestBody::from_bytes(push::encode_snappy(&push)?, &distributor.body_memory)?,
                    };
                    Destination::Remote(Bytes::from_owner(body))
                }
                None => return Err(not_accepting()),
            };
            Ok((destination, outcome))
        };

        // While the disk delays appends, they must not block the threads that serve tails and
        // queries.
        if max_size <= MAX_INLINE_DECODE_BYTES && !self.ingester.as_ref().is_some_and(|ingester| ingester.is_busy()) {
            return work();
        }

        let permit = self.decode_budget.acquire(max_size, self.decode_timeout).await?;
        // The work completes and keeps its permit until then, even if the client disconnects.
        let span = tracing::Span::current();
        let task = tokio::task::spawn_blocking(move || {
            let result = span.in_scope(work);
            drop(permit);
            result
        });
        task.await.unwrap_or_else(|error| Err(ApiError::internal(error)))
    }
}

fn not_accepting() -> ApiError {
    ApiError::new(NOT_ACCEPTING, "this node takes no pushes now")
}
