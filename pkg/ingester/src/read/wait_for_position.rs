//! Start of a follow stream at a position that the replica has not reached. Its client may have
//! read more from the owner or from another replica.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::stream::{self, Stream};
use tailwater_model::Seq;
use tailwater_wire::log::{FollowEvent, HEARTBEAT};
use tokio::sync::watch;

use crate::log::ArrivalLog;

/// Interval of idle events: shorter than the promised one, because timers fire late.
const IDLE_INTERVAL: Duration = HEARTBEAT.saturating_sub(Duration::from_millis(50));

/// Yields idle events until the replica has reached the position or the node is closed. Yields
/// nothing before the replica is ready.
pub(crate) fn wait_for_position(
    log: Arc<ArrivalLog>,
    closed: Arc<AtomicBool>,
    ready: watch::Receiver<bool>,
    after: Seq,
) -> impl Stream<Item = FollowEvent> + Send {
    let state = (log, closed, ready, false);
    stream::unfold(state, move |(log, closed, mut ready, has_waited)| async move {
        ready.wait_for(|is_ready| *is_ready).await.ok()?;
        if log.head() >= after || closed.load(Ordering::Acquire) {
            return None;
        }
        if has_waited {
            tokio::time::sleep(IDLE_INTERVAL).await;
            if log.head() >= after {
                return None;
            }
        }
        let watermark = log.end().watermark;
        Some((FollowEvent::Idle { through: after, watermark, lag: Duration::ZERO }, (log, closed, ready, true)))
    })
}
