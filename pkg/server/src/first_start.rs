//! Decides whether a process starts a new installation. That gets the newest defaults, whereas an
//! existing one keeps those of its release.
//!
//! Invariant: a store is new only if neither it nor the data folder has traces of a server from
//! before this start.

use std::time::Duration;

use tailwater_model::Timestamp;
use tailwater_store::Error;
use tailwater_store::block_version::was_used_before;
use tailwater_store::objects::Objects;
use tokio::time::Instant;

/// Precision of the modification times of buckets.
const TIME_PRECISION: Duration = Duration::from_secs(1);

/// State of the data folder at the start of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DataFolder {
    /// It has no log that has ever had lines.
    New,
    /// An earlier process has written lines to it.
    Used,
}

/// Returns true if no server has used the store before `opened_at`.
///
/// `has_started` tells whether the process has stopped waiting for this answer, and may have
/// written objects. It is called after the store was listed, which may take long.
pub(crate) async fn is_store_new(
    objects: &Objects,
    data_folder: DataFolder,
    opened_at: Instant,
    has_started: impl FnOnce() -> bool,
) -> Result<bool, Error> {
    if data_folder == DataFolder::Used || objects.read_only() {
        return Ok(false);
    }
    if !was_used_before(objects, Timestamp::MAX).await? {
        return Ok(true);
    }
    if !has_started() {
        return Ok(false);
    }

    // The store was away at the start, and flushes or other members have reached it first.
    let now = objects.now().await?;
    let opened_at = now.saturating_sub(opened_at.elapsed() + TIME_PRECISION);
    Ok(!was_used_before(objects, opened_at).await?)
}
