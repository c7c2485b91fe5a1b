//! One heartbeat per connection, in place of the `Idle` events of all its follows
//! (docs/adr/0050-heartbeats.md).
//!
//! The called node still runs each follow. It omits the `Idle` events of those that the heartbeat
//! *covers*, and the caller makes one for each of them from every heartbeat.
//!
//! Invariants:
//! * The position of a log in a heartbeat is one that all its covered follows have scanned.
//! * A heartbeat applies to a follow only if the caller has received exactly the events that were
//!   sent before it. So a position never passes a line that is in flight.
//! * A follow is covered only if it has had an event since the previous heartbeat. One that is
//!   stuck or lost falls silent at the caller.
//! * A heartbeat stands for no lag, so a follow is not covered until it has sent that it has none.
//! * A follow that is not covered sends all its events. That holds for all follows while no stream
//!   of heartbeats is open.

mod receiver;
mod sender;

use std::time::Duration;

use tailwater_model::{Seq, Timestamp};
use tailwater_wire::log::FollowEvent;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};

pub(super) use self::receiver::{FollowHeartbeats, HeartbeatReceiver};
pub(super) use self::sender::{Callers, TrackedFollow};

/// Time between two heartbeats. It is half of the silence that ends a follow on a member which
/// gossip reports as dead, and twice [`HEARTBEAT`](tailwater_wire::log::HEARTBEAT).
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

/// Metadata with a [`FollowId`]. The response repeats it if heartbeats may cover the follow.
pub(super) const FOLLOW_HEADER: &str = "tailwater-follow";

/// Identity of a follow in heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FollowId {
    /// Random number that all follows of a connection share.
    caller: u64,
    number: u64,
}

impl FollowId {
    pub(super) fn read(metadata: &MetadataMap) -> Option<Self> {
        let (caller, number) = metadata.get(FOLLOW_HEADER)?.to_str().ok()?.split_once('.')?;
        Some(Self { caller: u64::from_str_radix(caller, 16).ok()?, number: number.parse().ok()? })
    }

    pub(super) fn write(self, metadata: &mut MetadataMap) {
        let text = format!("{:016x}.{}", self.caller, self.number);
        let value: AsciiMetadataValue = text.parse().expect("digits and a dot are valid metadata");
        metadata.insert(FOLLOW_HEADER, value);
    }
}

/// The content of an `Idle` event.
#[derive(Clone, Copy, Debug)]
struct Progress {
    through: Seq,
    watermark: Timestamp,
}

impl Progress {
    fn after(event: &FollowEvent) -> Option<Self> {
        match event {
            FollowEvent::Lines(batch) => Some(Self { through: batch.through, watermark: batch.watermark }),
            FollowEvent::Idle { through, watermark, .. } => Some(Self { through: *through, watermark: *watermark }),
            FollowEvent::Gap(gap) => Some(Self { through: gap.range.through, watermark: Timestamp::MIN }),
            FollowEvent::Unavailable { .. } => None,
        }
    }

    fn min(self, other: Self) -> Self {
        Self { through: self.through.min(other.through), watermark: self.watermark.min(other.watermark) }
    }

    fn max(self, other: Self) -> Self {
        Self { through: self.through.max(other.through), watermark: self.watermark.max(other.watermark) }
    }
}
