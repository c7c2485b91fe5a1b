//! Conditions of scans on the entries of blocks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tailwater_logql::matchers::Matchers;
use tailwater_logql::metric::SampleQuery;
use tailwater_logql::{LogQuery, Prefilter};

use super::overlaps::OverlapSpans;
use super::volume::end_of_step;
use crate::block::PageInfo;
use crate::block_reader::{BlockPredicate, Projection};
use crate::deletes::Deletion;
use crate::{ByStream, Stream};

/// Lines that match a log query.
pub(super) struct LinePredicate {
    pub(super) query: Arc<LogQuery>,
    pub(super) times: (i64, i64),
}

impl BlockPredicate for LinePredicate {
    fn time_range(&self) -> (i64, i64) {
        self.times
    }

    fn selects(&self, stream: &Stream) -> bool {
        self.query.matchers().matches(&stream.labels)
    }

    fn matchers(&self) -> Option<&Matchers> {
        Some(self.query.matchers())
    }

    fn prefilter(&self) -> Option<&Prefilter> {
        Some(self.query.prefilter())
    }

    fn projection(&self, _: &Stream, _: &PageInfo, _: bool) -> Option<Projection> {
        Some(Projection::Lines)
    }
}

/// Time ranges of the runs of selected streams.
pub(super) struct RunPredicate {
    pub(super) query: Arc<SampleQuery>,
    pub(super) times: (i64, i64),
}

impl BlockPredicate for RunPredicate {
    fn time_range(&self) -> (i64, i64) {
        self.times
    }

    fn selects(&self, stream: &Stream) -> bool {
        self.query.matchers().matches(&stream.labels)
    }

    fn matchers(&self) -> Option<&Matchers> {
        Some(self.query.matchers())
    }

    fn prefilter(&self) -> Option<&Prefilter> {
        None
    }

    fn projection(&self, _: &Stream, _: &PageInfo, _: bool) -> Option<Projection> {
        Some(Projection::Table)
    }
}

/// Lines with a sample of a metric query.
pub(super) struct SamplePredicate {
    pub(super) query: Arc<SampleQuery>,
    pub(super) times: (i64, i64),
    /// Time spans in which duplicates are possible.
    pub(super) spans: Arc<ByStream<OverlapSpans>>,
    /// True to scan only lines within `spans`.
    pub(super) only_spans: bool,
    pub(super) deletions: Arc<[Deletion]>,
    /// Set after times and lengths did not suffice for a page. Later pages are then fetched as a
    /// whole.
    pub(super) columns_insufficient: Arc<AtomicBool>,
}

impl BlockPredicate for SamplePredicate {
    fn time_range(&self) -> (i64, i64) {
        self.times
    }

    fn selects(&self, stream: &Stream) -> bool {
        self.query.matchers().matches(&stream.labels)
    }

    fn matchers(&self) -> Option<&Matchers> {
        Some(self.query.matchers())
    }

    fn prefilter(&self) -> Option<&Prefilter> {
        Some(self.query.prefilter())
    }

    fn projection(&self, stream: &Stream, page: &PageInfo, _: bool) -> Option<Projection> {
        let compared = self.spans.get(&stream.hash).is_some_and(|spans| spans.overlaps(page.min, page.max));
        if self.only_spans && !compared {
            return None;
        }
        let may_be_deleted =
            |d: &Deletion| d.overlaps(page.min, page.max) && d.query.matchers().matches(&stream.labels);
        let unread = self.query.counts_unread()
            && !compared
            && !page.has_metadata
            && !self.columns_insufficient.load(Ordering::Relaxed)
            && !self.deletions.iter().any(may_be_deleted);
        Some(if unread { Projection::Columns } else { Projection::Lines })
    }
}

/// Data that a scan needs of each stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StreamDetail {
    /// First and last timestamp of each run.
    Bounds,
    /// Presence of entries.
    Presence,
    /// Number of entries and bytes of lines.
    Size,
    /// Bytes of lines and metadata per step; see [`end_of_step`].
    Volume(Option<i64>),
    /// Lines.
    Lines,
}

/// Entries of selected streams.
pub(super) struct StreamPredicate {
    /// Selectors, of which a stream must match at least one. An empty list selects all streams.
    pub(super) matchers: Vec<Arc<Matchers>>,
    pub(super) times: (i64, i64),
    pub(super) detail: StreamDetail,
}

impl BlockPredicate for StreamPredicate {
    fn time_range(&self) -> (i64, i64) {
        self.times
    }

    fn selects(&self, stream: &Stream) -> bool {
        self.matchers.is_empty() || self.matchers.iter().any(|m| m.matches(&stream.labels))
    }

    fn matchers(&self) -> Option<&Matchers> {
        if let [one] = &self.matchers[..] { Some(one) } else { None }
    }

    fn prefilter(&self) -> Option<&Prefilter> {
        None
    }

    fn projection(&self, _: &Stream, page: &PageInfo, is_whole: bool) -> Option<Projection> {
        let (start, end) = self.times;
        let within = is_whole && start <= page.min && page.max <= end;
        let table = match self.detail {
            StreamDetail::Bounds => true,
            // The earliest and the latest timestamp belong to entries.
            StreamDetail::Presence => is_whole && (start <= page.min || page.max <= end),
            StreamDetail::Size => within,
            StreamDetail::Volume(_) | StreamDetail::Lines if page.has_metadata => return Some(Projection::Lines),
            StreamDetail::Volume(step) => {
                within && end_of_step(page.min, self.times, step) == end_of_step(page.max, self.times, step)
            }
            StreamDetail::Lines => return Some(Projection::Lines),
        };
        Some(if table { Projection::Table } else { Projection::Columns })
    }
}
