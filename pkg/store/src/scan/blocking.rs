//! Scans on threads for blocking work. Their number is limited, and they are cancelled when the
//! caller drops the future.

use std::sync::Arc;

use tailwater_model::{LogId, TenantId};
use tailwater_wire::log::{LogError, LogFuture};

use super::{Cancel, Permits};

/// Cancels the scan when its future is dropped.
struct CancelOnDrop(Cancel);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.set();
    }
}

/// Runs `work` on a thread for blocking work after the tenant has got a permit. `log` is named in
/// errors. Requires a tokio runtime.
pub fn blocking<T: Send + 'static>(
    permits: Arc<Permits>,
    tenant: TenantId,
    log: LogId,
    work: impl FnOnce(&Cancel) -> Result<T, LogError> + Send + 'static,
) -> LogFuture<T> {
    let unavailable = move |reason: String| LogError::Unavailable { log, reason };
    Box::pin(async move {
        let permit = permits.request(&tenant).await.map_err(|e| unavailable(e.to_string()))?;
        let cancel = Cancel::default();
        let guard = CancelOnDrop(cancel.clone());
        let span = tracing::Span::current();
        let answer = tokio::task::spawn_blocking(move || {
            let answer = span.in_scope(|| work(&cancel));
            // The permit is held until the work ends, even if the future was dropped.
            drop(permit);
            answer
        })
        .await;
        drop(guard);
        answer.map_err(|e| unavailable(e.to_string()))?
    })
}
