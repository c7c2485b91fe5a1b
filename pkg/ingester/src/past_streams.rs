//! The streams of a tenant that have had only backfill. They take no place of a live one.
//!
//! The tenant's limit of streams holds for each period of the history, so what fitted under that
//! limit when it was written fits again. Beyond a bound on all periods together, the streams that
//! were used longest ago are forgotten. That loses only their memory of recent pushes, and queries
//! count a repeated line once anyway.

use std::collections::HashMap;
use std::sync::Arc;

use tailwater_model::{Labels, Timestamp};

use crate::stream::Stream;
use crate::tenant::STREAM_IDLE_TIMEOUT;

/// Most such streams of one tenant.
pub(crate) const MAX_OF_TENANT: usize = 1 << 17;

/// Most such streams of all tenants.
pub(crate) const MAX_OF_ALL: usize = 1 << 19;

/// A span of time so short that all streams with a line in it were active together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Period(i64);

impl Period {
    /// The period of the streams that are restored from a log.
    pub(crate) const UNKNOWN: Self = Self(i64::MIN);

    pub(crate) fn of(time: Timestamp) -> Self {
        Self(time.nanos().div_euclid(STREAM_IDLE_TIMEOUT.as_nanos() as i64))
    }
}

/// See the module documentation. A stream counts in the period of its first line.
#[derive(Debug, Default)]
pub(crate) struct PastStreams {
    by_labels: HashMap<Labels, (Period, Arc<Stream>), foldhash::fast::RandomState>,
    counts: HashMap<Period, usize>,
}

impl PastStreams {
    pub(crate) fn len(&self) -> usize {
        self.by_labels.len()
    }

    pub(crate) fn count_in(&self, period: Period) -> usize {
        self.counts.get(&period).copied().unwrap_or(0)
    }

    pub(crate) fn get(&self, labels: &Labels) -> Option<&Arc<Stream>> {
        self.by_labels.get(labels).map(|(_, stream)| stream)
    }

    /// Adds a stream whose labels are new.
    pub(crate) fn insert(&mut self, period: Period, stream: Arc<Stream>) {
        *self.counts.entry(period).or_default() += 1;
        self.by_labels.insert(stream.labels.clone(), (period, stream));
    }

    pub(crate) fn remove(&mut self, labels: &Labels) -> Option<Arc<Stream>> {
        let (period, stream) = self.by_labels.remove(labels)?;
        self.counts.entry(period).and_modify(|count| *count -= 1);
        Some(stream)
    }

    /// Returns the number of the others.
    pub(crate) fn retain(&mut self, keep: impl Fn(&Stream) -> bool) -> usize {
        let mut removed = 0;
        for (_, (period, _)) in self.by_labels.extract_if(|_, (_, stream)| !keep(stream)) {
            self.counts.entry(period).and_modify(|count| *count -= 1);
            removed += 1;
        }
        self.counts.retain(|_, count| *count > 0);
        removed
    }

    /// Returns the time up to which half of the streams were last used.
    pub(crate) fn median_use(&self) -> Option<Timestamp> {
        let mut times: Vec<_> = self.by_labels.values().map(|(_, stream)| stream.last_used()).collect();
        times.sort_unstable();
        times.get(times.len() / 2).copied()
    }
}
