//! The lines that write-ahead logs or the store have lost. `DELETE /losses` accepts their loss.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde_json::json;
use tailwater_store::catalog::Loss;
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
