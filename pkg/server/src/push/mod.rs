//! Pushes over HTTP and gRPC. A handler receives the body and maps the outcome to its protocol; the
//! [`Distributor`] decodes and stores.

pub(crate) mod decoder;
pub(crate) mod distributor;
pub(crate) mod grpc;
pub(crate) mod http;
mod outcome;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use tailwater_model::{LogLimiter, TenantId};
use tailwater_wire::push::Flaw;

use self::decoder::{PushDecoder, PushFormat};
use self::distributor::Distributor;
use self::outcome::PushOutcome;
use crate::api_error::ApiError;
use crate::body;
use crate::metrics::Metrics;
use crate::request_id::RequestId;
use crate::tenancy::Tenancy;

static REFUSED_PUSHES: LogLimiter = LogLimiter::new(Duration::from_secs(1));
static CHANGED_PUSHES: LogLimiter = LogLimiter::new(Duration::from_secs(60));

/// Longest part of an error text that is logged, in bytes. The text may quote the push.
const MAX_LOGGED_ERROR_BYTES: usize = 500;

/// Response header about values that were changed in a push that succeeded.
const WARNING_HEADER: &str = "x-tailwater-warning";

/// The state of the push endpoints. It exists before the process joins a cluster.
pub(crate) struct PushReceiver {
    pub(crate) distributor: Arc<Distributor>,
    pub(crate) tenancy: Tenancy,
    pub(crate) metrics: Metrics,
    /// Time limit for receiving a body.
    pub(crate) timeout: Duration,
}

impl PushReceiver {
    async fn receive(&self, request: Request, format: PushFormat, id: &RequestId) -> PushOutcome {
        let tenant = match self.tenancy.claim(request.headers()).and_then(Tenancy::single) {
            Ok(tenant) => tenant,
            Err(error) => return error.into(),
        };
        let outcome = self.store(request, &tenant, format).await.unwrap_or_else(PushOutcome::from);
        self.record(&tenant, &outcome, id);
        outcome
    }

    async fn store(&self, request: Request, tenant: &TenantId, format: PushFormat) -> Result<PushOutcome, ApiError> {
        let (head, body) = request.into_parts();
        let distributor = &self.distributor;
        let body = body::collect(body, distributor.max_body_size(), self.timeout, distributor.body_memory()).await?;
        distributor.push(tenant, PushDecoder::new(format, head.headers), body).await
    }

    /// Counts and logs what was changed or refused.
    fn record(&self, tenant: &TenantId, outcome: &PushOutcome, id: &RequestId) {
        let report = &outcome.report;
        report.flaws().for_each(|(flaw, count)| self.metrics.invalid_values(flaw, count));
        if let (lines @ 1.., Some(ingester)) = (report.count(Flaw::MalformedEntry), self.distributor.ingester()) {
            ingester.count_malformed(tenant, lines);
        }
        if let Some(ApiError { status, text, .. }) = outcome.error() {
            if let Some(suppressed) = REFUSED_PUSHES.allow() {
                let error = &text[..text.floor_char_boundary(MAX_LOGGED_ERROR_BYTES)];
                let _span = id.enter_missing_span("push", Some(tenant.as_str()));
                tracing::warn!(%tenant, status = status.as_u16(), error, suppressed, "push refused, in whole or in part");
            }
        } else if report.flaws().next().is_some()
            && let Some(suppressed) = CHANGED_PUSHES.allow()
        {
            let _span = id.enter_missing_span("push", Some(tenant.as_str()));
            tracing::warn!(%tenant, changes = report.summary(), suppressed, "push stored with changes");
        }
    }
}
