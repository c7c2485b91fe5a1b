//! Waiting for optional deadlines.

use std::time::Instant;

/// Returns at `deadline`, and never without one. Cancel-safe.
pub async fn wait_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline.into()).await,
        None => std::future::pending().await,
    }
}
