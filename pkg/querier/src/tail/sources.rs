//! Sources of a feed: each of its tenants in each of its logs.
//!
//! Invariants:
//! * A source gets its ID when it starts. An ID keeps its meaning for the lifetime of the feed, and
//!   sources are never removed.
//! * The progress of a feed is recorded per source. A log is followed once per tenant, and these
//!   streams advance independently.
//! * A batch has one tenant, so (source, seq, index) identifies a line within a feed, like (log,
//!   seq, index) does globally.

use std::sync::Arc;

use parking_lot::RwLock;
use smallvec::SmallVec;
use tailwater_logql::LogQuery;
use tailwater_model::{Seq, Timestamp};
use tailwater_visibility::View;
use tailwater_wire::log::{
    Direction, FollowPace, FollowPurpose, FollowRequest, FollowStream, LogFuture, LogReader, ReadScope, SelectRequest,
    SelectedLines,
};

use crate::tail::feed::FeedTenant;

/// Maximum number of sources of a feed over its lifetime.
pub(crate) const MAX_SOURCES: usize = 1 << 14;

/// Number of a source in its feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct SourceId(u32);

impl SourceId {
    /// Greater than the ID of every source.
    pub(crate) const MAX: Self = Self(u32::MAX);

    /// Returns the ID of the source at an index of [`Sources`].
    pub(crate) const fn new(index: usize) -> Self {
        Self(index as u32)
    }

    pub(crate) const fn index(self) -> usize {
        self.0 as usize
    }
}

/// A tenant in a log.
#[derive(Clone)]
pub(crate) struct Source {
    pub(crate) reader: Arc<dyn LogReader>,
    pub(crate) view: View,
    /// Depends on the limits of the tenant.
    pub(crate) detect_level: bool,
}

impl Source {
    pub(crate) fn new(reader: Arc<dyn LogReader>, tenant: &FeedTenant) -> Self {
        Self { reader, view: tenant.view.clone(), detect_level: tenant.detect_level }
    }

    pub(crate) fn tenant(&self) -> FeedTenant {
        FeedTenant { view: self.view.clone(), detect_level: self.detect_level }
    }

    pub(crate) fn follow(
        &self,
        query: &Arc<LogQuery>,
        after: Seq,
        purpose: FollowPurpose,
        pace: FollowPace,
    ) -> FollowStream {
        self.reader.follow(FollowRequest {
            view: self.view.clone(),
            query: Arc::clone(query),
            detect_level: self.detect_level,
            after,
            purpose,
            pace,
        })
    }

    /// Selects the newest `limit` lines since `start`, which may take `max_bytes` of memory.
    pub(crate) fn newest(
        &self,
        query: &Arc<LogQuery>,
        (scope, as_of): (ReadScope, Seq),
        start: Timestamp,
        limit: usize,
        max_bytes: usize,
    ) -> LogFuture<SelectedLines> {
        self.reader.select(SelectRequest {
            view: self.view.clone(),
            scope,
            query: Arc::clone(query),
            detect_level: self.detect_level,
            as_of,
            start,
            end: Timestamp::MAX,
            direction: Direction::Backward,
            limit,
            max_bytes,
        })
    }
}

/// Sources that a feed has started, shared by its task and its sessions. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Sources(Arc<RwLock<Vec<Arc<Source>>>>);

impl Sources {
    /// Adds a source. Returns `None` if there are [`MAX_SOURCES`] already.
    pub(crate) fn add(&self, source: Source) -> Option<SourceId> {
        let mut sources = self.0.write();
        let id = SourceId::new(sources.len());
        (sources.len() < MAX_SOURCES).then(|| {
            sources.push(Arc::new(source));
            id
        })
    }

    /// Replaces the reader of a source's log.
    pub(crate) fn replace_reader(&self, id: SourceId, reader: &Arc<dyn LogReader>) {
        if let Some(source) = self.0.write().get_mut(id.index()) {
            *source = Arc::new(Source { reader: Arc::clone(reader), ..Source::clone(source) });
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.0.read().len()
    }

    /// Returns the current sources.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (SourceId, Arc<Source>)> + use<> {
        let sources = self.0.read().clone();
        (0..).map(SourceId).zip(sources)
    }

    pub(crate) fn get(&self, id: SourceId) -> Option<Arc<Source>> {
        self.0.read().get(id.index()).cloned()
    }
}

/// Position per source: the last batch before it. Sources that are not named are at the beginning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Positions(SmallVec<Seq, 2>);

impl Positions {
    pub(crate) fn seq(&self, source: SourceId) -> Seq {
        self.0.get(source.index()).copied().unwrap_or_default()
    }

    /// Returns whether the source has a position, possibly the beginning.
    #[cfg(test)]
    pub(crate) fn names(&self, source: SourceId) -> bool {
        source.index() < self.0.len()
    }

    /// Moves a source forward to `seq`. Ignores earlier positions.
    pub(crate) fn advance(&mut self, source: SourceId, seq: Seq) {
        if self.0.len() <= source.index() {
            self.0.resize(source.index() + 1, Seq::BEGINNING);
        }
        self.0[source.index()] = self.0[source.index()].max(seq);
    }

    /// Returns the number of sources with a position.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (SourceId, Seq)> {
        (0..).map(SourceId).zip(self.0.iter().copied())
    }
}

impl FromIterator<Seq> for Positions {
    /// Collects the positions of the sources 0, 1, 2, …
    fn from_iter<T: IntoIterator<Item = Seq>>(iter: T) -> Self {
        Self(iter.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_only_move_forward() {
        let [a, b, c] = [0, 1, 2].map(SourceId::new);
        let mut positions: Positions = [3, 7].map(Seq::new).into_iter().collect();
        positions.advance(b, Seq::new(5));
        assert_eq!([a, b, c].map(|source| positions.seq(source).get()), [3, 7, 0]);
        positions.advance(c, Seq::new(2));
        positions.advance(a, Seq::new(4));
        assert_eq!(
            positions.iter().collect::<Vec<_>>(),
            [(a, 4), (b, 7), (c, 2)].map(|(source, seq)| (source, Seq::new(seq)))
        );
    }
}
