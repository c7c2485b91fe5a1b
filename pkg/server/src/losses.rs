//! The lines that write-ahead logs or the store have lost. `DELETE /losses` accepts their loss.

use std::sync::Arc;
use std::time::Instant;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use serde_json::json;
use tailwater_cluster::BlockLosses;
use tailwater_model::{LogId, Seq, SeqRange, TenantId};
use tailwater_store::block_reader::BlockReader;
use tailwater_store::catalog::{LineBounds, Loss};
use tailwater_store::{ErrorKind, removals};

use crate::api_error::ApiError;
use crate::app::App;
use crate::http::response;

/// The route that accepts losses.
pub const LOSSES_PATH: &str = "/losses";

pub(crate) async fn accept(State(app): State<Arc<App>>) -> Response {
    match accept_all(&app).await {
        Ok(accepted) => response::ok("application/json", json!({ "accepted": accepted }).to_string()),
        Err(error) => error.with_newline().into_response(),
    }
}

async fn accept_all(app: &App) -> Result<Vec<Loss>, ApiError> {
    let Some(catalog) = app.storage.catalog() else { return Ok(Vec::new()) };
    let failure = |error: tailwater_store::Error| {
        let is_read_only = error.kind() == ErrorKind::Config;
        let status = if is_read_only { StatusCode::CONFLICT } else { StatusCode::SERVICE_UNAVAILABLE };
        ApiError::new(status, format!("no loss is accepted: {error}"))
    };

    if let Some(ingester) = app.distributor.ingester() {
        if ingester.recovering().is_some() {
            let text = "the server is still reading its write-ahead log; repeat this once it is ready";
            return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, text));
        }
        ingester.record_losses(catalog).await.map_err(failure)?;
    }

    removals::record_acceptance(catalog.objects(), app.clock.now()).await.map_err(failure)?;
    let accepted = catalog.accept_losses().await.map_err(failure)?;
    for loss in &accepted {
        tracing::warn!(%loss, "an operator has accepted a loss");
    }
    Ok(accepted)
}

/// Returns true if the catalog lists a loss, accepted or not, that may be among these batches.
pub(crate) async fn is_listed(history: Option<&BlockReader>, log: LogId, range: SeqRange) -> Result<bool, String> {
    let Some(history) = history else { return Ok(false) };
    let losses = history.catalog().losses(Some(Instant::now())).await.map_err(|error| error.to_string())?;

    let batches = Loss { log, first: range.first(), last: range.through, lines: LineBounds::UNKNOWN, accepted: false };
    let has_damaged_list = losses.open().any(|loss| loss.first == Seq::BEGINNING);
    Ok(has_damaged_list || losses.overlaps(&batches))
}

/// The losses of a cluster's store, for the followers of flushed logs.
pub(crate) struct ListedLosses(pub(crate) BlockReader);

impl BlockLosses for ListedLosses {
    fn may_lack<'a>(
        &'a self,
        tenant: &'a TenantId,
        log: LogId,
        range: SeqRange,
    ) -> BoxFuture<'a, Result<bool, String>> {
        let history = Some(&self.0);
        Box::pin(async move {
            Ok(has_open_loss(history, tenant, log, range).await? || is_listed(history, log, range).await?)
        })
    }
}

/// Returns true if a loss that no operator has accepted may have a tenant's lines of these batches.
pub(crate) async fn has_open_loss(
    history: Option<&BlockReader>,
    tenant: &TenantId,
    log: LogId,
    range: SeqRange,
) -> Result<bool, String> {
    let Some(history) = history else { return Ok(false) };
    // A line that was accepted just now may have any timestamp.
    let times = (i64::MIN, i64::MAX);

    match history.catalog().losses(Some(Instant::now())).await {
        Ok(losses) => {
            Ok(losses.open().any(|loss| may_have_batches(loss, log, range) && loss.lines.may_have(tenant, times)))
        }
        // No retry would help, and queries warn of these too.
        Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Refused) => Ok(true),
        Err(error) => Err(error.to_string()),
    }
}

fn may_have_batches(loss: &Loss, log: LogId, range: SeqRange) -> bool {
    let is_of_any_log = loss.is_of_blocks() || loss.first == Seq::BEGINNING;
    is_of_any_log || (loss.log == log && loss.first <= range.through && loss.last > range.after)
}
