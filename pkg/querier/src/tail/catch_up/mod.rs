//! Catch-up: reads the lines of a checkpoint that a client has not received.
//!
//! Invariants:
//! * Of each source exactly the lines in `target` that the client has not received are sent,
//!   reported in a gap, or left to the [backlog](crate::tail::session).
//! * The position is known after each chunk ([`CatchUp::resume_point`]).
//! * Sources that are missing from the feed are read up to the current head of their log. If one is
//!   unreadable, its position is kept for the next attempt, unless this is the last.

mod merge;
mod source_read;
mod unread;

use tailwater_model::{Seq, Timestamp};
use tailwater_wire::log::GapCause;

pub(crate) use self::merge::{CatchUpChunk, MergedSources, Policy};
pub(crate) use self::unread::Unread;
use crate::resume::ResumePoint;
use crate::tail::delivered::{Delivered, PortableCheckpoint};
use crate::tail::frame_buffer::FeedSnapshot;
use crate::tail::log_access::LogAccess;

/// See the module documentation.
pub(crate) struct CatchUp {
    pub(crate) delivered: Delivered,
    target: PortableCheckpoint,
    /// State of the feed at `target`. `None`: `target` belongs to another feed.
    snapshot: Option<FeedSnapshot>,
    pub(crate) sources: MergedSources,
    /// See [`Policy::is_last_attempt`].
    pub(crate) is_last_attempt: bool,
    pub(crate) tally: Tally,
}

/// The totals of a catch-up so far, for the comparison with the frames that it replaces.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    pub(crate) lines: u64,
    pub(crate) has_gaps: bool,
    pub(crate) has_unreachable_logs: bool,
    /// The feed has lost lines of these frames.
    pub(crate) has_gaps_of_feed: bool,
    /// The feed or the catch-up has left lines for later, so their numbers cannot be compared.
    pub(crate) has_deferred: bool,
}

impl CatchUp {
    /// Creates a catch-up to the current state of the feed. `with_missing` includes sources that
    /// the feed does not follow.
    pub(crate) fn to_feed(logs: &LogAccess, delivered: Delivered, snapshot: FeedSnapshot, with_missing: bool) -> Self {
        let mut target = logs.feed.portable(snapshot.checkpoint.clone());
        if with_missing {
            for source_key in delivered.missing_from_feed(&target, logs) {
                if logs.source(&source_key).is_some() || logs.log_set().store().is_some() {
                    // The end of the source is set once it has been read.
                    target.add(source_key, Seq::MAX);
                }
            }
        }

        let mut sources = Vec::new();
        for (id, source_key) in target.sources() {
            let Some(mut unread) = Unread::new(&delivered, &target, source_key) else { continue };
            let start = target.inner().start.seq(id);
            let is_whole = start < Seq::MAX && !snapshot.late_starts.contains(&source_key.log);
            if unread.after.is_none() && is_whole && delivered.origin == logs.feed.opened() {
                // The client has received all other lines of this feed, so it starts where the
                // source does.
                unread.after = Some(start);
            }
            sources.push(unread);
        }
        Self::new(logs, delivered, target, Some(snapshot), sources)
    }

    /// Continues a catch-up from its position. Returns `None` for any other position.
    pub(crate) fn resumed(logs: &LogAccess, origin: Timestamp, point: ResumePoint) -> Option<Self> {
        let sources = Unread::of_resume_point(origin, &point);
        let ResumePoint::CatchUp { checkpoints, target, .. } = point else { return None };
        Some(Self::new(logs, Delivered { origin, checkpoints }, target, None, sources))
    }

    fn new(
        logs: &LogAccess,
        delivered: Delivered,
        target: PortableCheckpoint,
        snapshot: Option<FeedSnapshot>,
        sources: Vec<Unread>,
    ) -> Self {
        let sources = MergedSources::new(logs, sources);
        Self { delivered, target, snapshot, sources, is_last_attempt: false, tally: Tally::default() }
    }

    /// Returns the delivered lines, the target and the state of the feed, once everything has been
    /// read.
    pub(crate) fn into_parts(mut self) -> (Delivered, PortableCheckpoint, Option<FeedSnapshot>) {
        for (unread, _) in self.sources.positions().filter(|(unread, _)| unread.through() == Seq::MAX) {
            if let Some(id) = self.target.source_id(&unread.source_key) {
                self.target.set(id, unread.after.unwrap_or_default());
            }
        }
        (self.delivered, self.target, self.snapshot)
    }

    /// Returns the position after the last chunk.
    pub(crate) fn resume_point(&self) -> ResumePoint {
        let mut unfinished = Vec::new();
        let mut partial = None;
        for (unread, is_finished) in self.sources.positions() {
            if !is_finished || unread.through() == Seq::MAX {
                unfinished.push((unread.source_key.clone(), unread.after));
                partial = partial.or_else(|| unread.partial_read());
            }
        }

        let checkpoints = self.delivered.checkpoints.clone();
        ResumePoint::CatchUp { checkpoints, target: self.target.clone(), unfinished, partial }
    }

    /// Reads the next lines. Returns `None` when everything has been read. Cancel-safe.
    pub(crate) async fn read(&mut self, logs: &LogAccess, may_defer: bool) -> Option<CatchUpChunk> {
        let chunk = self.sources.read(logs, Policy { is_last_attempt: self.is_last_attempt, may_defer }).await?;

        self.tally.lines += chunk.lines.len() as u64;
        self.tally.has_gaps |= !chunk.gaps.is_empty();
        self.tally.has_unreachable_logs |= chunk.gaps.iter().any(|gap| gap.cause == GapCause::Unreachable);
        self.tally.has_deferred |= !chunk.deferred.is_empty();
        Some(chunk)
    }
}
