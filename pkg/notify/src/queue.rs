//! The contract between a dispatcher and the queue of one destination.
//!
//! Invariants:
//! * A queue does no I/O and reads no clock.
//! * At most one request of a queue is under way. Its content stays in the queue until it ends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tailwater_golang::layout;
use tailwater_golang::time::Time;
use tailwater_model::{Backoff, TenantId, Timestamp};
use tokio::time::Instant;

use crate::discovery::Discovery;
use crate::request::{Failure, Request};
use crate::settings::Destinations;
use crate::witness::{Firing, Subject};

/// The size of one queue's content, above which the oldest is dropped.
pub(crate) const MAX_QUEUE_BYTES: usize = 16 << 20;
/// The time after which undelivered content is dropped.
pub(crate) const MAX_AGE: Duration = Duration::from_secs(24 * 3600);
/// Content that is delivered within this time is not saved.
pub(crate) const SAVE_DELAY: Duration = Duration::from_secs(1);
/// The assumed memory of an item or a text beside its bytes.
pub(crate) const OVERHEAD_BYTES: usize = 48;
/// Longer settings are cut, because an `Instant` can overflow.
const MAX_DELAY: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

pub(crate) type Pairs = BTreeMap<String, String>;

/// One moment on both clocks. Schedules use the steady one, and ages the one that survives a
/// restart.
#[derive(Clone, Copy)]
pub(crate) struct Now {
    pub(crate) instant: Instant,
    pub(crate) time: Timestamp,
}

impl Now {
    pub(crate) fn read() -> Self {
        Self { instant: Instant::now(), time: Timestamp::now() }
    }

    pub(crate) fn after(self, delay: Duration) -> Instant {
        self.instant + delay.min(MAX_DELAY)
    }

    /// Returns true if content that was received at these Unix nanoseconds is too old.
    pub(crate) fn has_expired(self, received: i64) -> bool {
        self.time.since(Timestamp(received)) > MAX_AGE
    }
}

/// The numbers of items that have left a queue after a request.
#[derive(Default)]
pub(crate) struct Settled {
    pub(crate) sent: usize,
    pub(crate) refused: usize,
}

pub(crate) trait Queue: Default + Send + 'static {
    /// The kind in metrics and in names of files.
    const KIND: &'static str;
    /// The kind in messages.
    const TITLE: &'static str;
    /// The name of one item in messages.
    const ITEM: &'static str;

    type Input;
    /// The settings of one destination.
    type Route: Send;
    /// Content as it is saved. Its serialized form is a stored format.
    type Saved: Clone + Serialize + DeserializeOwned + Send;

    /// The destinations by their names, which have no secrets.
    fn routes(tenant: &TenantId, all: &Arc<Destinations>, discovery: &Discovery) -> BTreeMap<String, Self::Route>;

    fn backoff(route: &Self::Route) -> Backoff;

    fn push(&mut self, route: &Self::Route, inputs: &[Self::Input], now: Now);

    /// Drops the oldest content above the bounds. Returns the number of undelivered items in it.
    fn evict(&mut self, route: &Self::Route) -> usize;

    /// Drops what is too old. Returns the number of undelivered items in it.
    fn expire(&mut self, now: Now) -> usize;

    /// The time of the next request. While the server stops, nothing waits for further items.
    fn due(&self, route: &Self::Route, is_closing: bool, now: Now) -> Option<Instant>;

    /// Begins the request that is due.
    fn begin(&mut self, route: &Self::Route, is_closing: bool, now: Now) -> Option<Request>;

    /// The subject of the request that has begun, if another member may have outdated it.
    fn subject(&self, _route: &Self::Route) -> Option<Subject> {
        None
    }

    /// Gives that request up if it has one of these firings, and returns true then. The next one
    /// lacks them.
    fn retract(&mut self, _route: &Self::Route, _past: &[Firing], _now: Now) -> bool {
        false
    }

    fn finish(&mut self, failure: Option<&Failure>, now: Now) -> Settled;

    /// The number of undelivered items.
    fn waiting(&self) -> usize;

    /// Returns true if the queue has nothing to remember.
    fn is_idle(&self) -> bool {
        self.waiting() == 0
    }

    /// The time from which the content must be in the outbox.
    fn save_time(&self) -> Option<Instant>;

    fn save(&self) -> Vec<Self::Saved>;

    fn restore(&mut self, saved: Vec<Self::Saved>, now: Now);

    /// Takes the suitable content of a destination that this one replaces. Returns the number of
    /// its undelivered items that this queue has now.
    fn inherit(&mut self, route: &Self::Route, saved: Vec<Self::Saved>, now: Now) -> usize;
}

pub(crate) fn pairs_bytes(pairs: &Pairs) -> usize {
    pairs.iter().map(|(name, value)| name.len() + value.len() + 2 * OVERHEAD_BYTES).sum()
}

/// The labels of an alert, with those external ones that it lacks.
pub(crate) fn with_external_labels(labels: &Pairs, all: &Destinations) -> Pairs {
    let both = all.external_labels.iter().chain(labels).filter(|(_, value)| !value.is_empty());
    let mut merged = Pairs::new();
    for (name, value) in both {
        merged.insert(name.clone(), value.clone());
    }
    merged
}

/// Formats Unix nanoseconds in RFC 3339, in UTC and with milliseconds.
pub(crate) fn format_millis(nanos: i64) -> String {
    String::from_utf8_lossy(&layout::format(&Time::from_nanos(nanos), b"2006-01-02T15:04:05.000Z07:00")).into_owned()
}
