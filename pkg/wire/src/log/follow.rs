//! The request and the events of a follow, which yields matching lines as they are accepted.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_core::Stream;
use tailwater_logql::LogQuery;
use tailwater_model::{Seq, Timestamp};
use tailwater_visibility::View;

use super::{Gap, MatchedBatch};

/// Lines of a followed log, as they are accepted.
pub type FollowStream = Pin<Box<dyn Stream<Item = FollowEvent> + Send>>;

/// Maximum silence of a [`FollowStream`] of a log in this process. The follows of a log on another
/// member share a heartbeat that comes half as often.
pub const HEARTBEAT: Duration = Duration::from_millis(250);

/// [`HEARTBEAT`] for [`FollowPace::Relaxed`].
pub const RELAXED_HEARTBEAT: Duration = Duration::from_secs(1);

/// Request of [`LogReader::follow`](super::LogReader::follow).
#[derive(Clone)]
pub struct FollowRequest {
    /// Tenant whose lines are followed, and what is visible of them.
    pub view: View,
    /// Filter and pipeline. Equal canonical queries of a tenant share one evaluation.
    pub query: Arc<LogQuery>,
    /// Adds `detected_level` to entries without a level.
    pub detect_level: bool,
    /// The stream begins with the batch after this one.
    pub after: Seq,
    /// Decides only about the turns in an overload.
    pub purpose: FollowPurpose,
    /// Applies to a log in this process.
    pub pace: FollowPace,
}

/// The frequency with which a follow reports progress without a match. Lines never wait for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowPace {
    /// Every [`HEARTBEAT`], as another member needs it to tell silence from failure.
    Steady,
    /// Every [`RELAXED_HEARTBEAT`], because thousands of idle follows add up.
    Relaxed,
}

/// The reason for a follow. Those of a tenant take turns with each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum FollowPurpose {
    /// A client reads the lines.
    #[default]
    Tail,
    /// A rule alerts on them.
    Alert,
}

/// Item of a [`FollowStream`].
#[derive(Clone, Debug)]
pub enum FollowEvent {
    /// Matching lines.
    Lines(Arc<MatchedBatch>),
    /// Progress without a match; repeated while idle, as [`HEARTBEAT`] describes.
    Idle {
        /// All batches up to this one have been scanned.
        through: Seq,
        /// The log's clock then: later batches are accepted at or after this time.
        watermark: Timestamp,
        /// Age of the oldest batch that waits for evaluation, which needs no common clock. A stream
        /// that is behind also sends this event between its lines.
        lag: Duration,
    },
    /// Batches were trimmed before they were read.
    Gap(Gap),
    /// The log cannot be read for the time being. The stream retries and continues where it was;
    /// any other event means that it has.
    Unavailable {
        /// The cause, for people.
        reason: Arc<str>,
    },
}
