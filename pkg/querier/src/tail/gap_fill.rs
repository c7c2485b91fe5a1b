//! The batches that a feed cannot follow in their log: trimmed ones, and the rest of a flushed log.
//!
//! Invariants:
//! * A cursor reads them before the later batches of their log.
//! * If the store is unavailable for [`STORE_PATIENCE`], the feed skips them, and each session
//!   reads them later. New lines thus never wait long.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt as _, unfold};
use tailwater_model::{Seq, SeqRange, Timestamp};
use tailwater_wire::log::{FollowEvent, FollowStream, GapCause, Moment};
use tokio::time::{Instant, timeout};

use crate::cursor::{
    Awaited, Begin, Cursor, CursorLimits, Gap, Knowledge, LOG_TIMEOUT, LogSource, MAX_READ_AHEAD_BYTES, STORE_PATIENCE,
    Step, StoredRange, Wait,
};

const LIMITS: CursorLimits =
    CursorLimits { chunk_bytes: 1 << 20, read_ahead_bytes: MAX_READ_AHEAD_BYTES / 4, log_timeout: LOG_TIMEOUT };

/// Duration of a read after which clients hear that the new lines of its log are late.
const SLOW_READ: Duration = Duration::from_secs(2);

/// It omits the error, which may name objects that a restricted role must not know of.
const WAITS_FOR_STORE: &str = "its lines wait for the object store";

/// An event of one source of a feed.
pub(crate) enum SourceEvent {
    /// It is never a gap.
    Log(FollowEvent),
    /// The lines that remain in these batches follow.
    Gap(Gap),
    /// The source continues after these batches.
    Unread(UnreadBatches),
}

/// Batches that a feed has skipped, because the store is unavailable.
#[derive(Clone, Debug)]
pub(crate) struct UnreadBatches {
    /// `None`: they begin at the position that the log had when the feed opened.
    pub(crate) after: Option<Seq>,
    pub(crate) through: Seq,
    /// See [`StoredRange::is_flushed`].
    pub(crate) is_flushed: bool,
    pub(crate) reason: Arc<str>,
}

pub(crate) type SourceEvents = BoxStream<'static, SourceEvent>;

/// Returns the time before which no batch after an event was accepted.
pub(crate) fn watermark_of(event: &FollowEvent) -> Timestamp {
    match event {
        FollowEvent::Lines(batch) => batch.watermark,
        FollowEvent::Idle { watermark, .. } => *watermark,
        FollowEvent::Gap(_) | FollowEvent::Unavailable { .. } => Timestamp::MIN,
    }
}

/// Replaces each gap of a follow by what a cursor finds there.
pub(crate) fn fill_gaps(source: LogSource, events: FollowStream, mut accepted_since: Timestamp) -> SourceEvents {
    Box::pin(events.flat_map(move |event| match event {
        FollowEvent::Gap(gap) => read(source.clone(), gap.range, Knowledge::Lacks(gap), accepted_since).right_stream(),
        event => {
            accepted_since = accepted_since.max(watermark_of(&event));
            stream::iter([SourceEvent::Log(event)]).left_stream()
        }
    }))
}

/// Reads a range with a cursor. The last event passes its end, unless that is [`Seq::MAX`].
pub(crate) fn read(source: LogSource, range: SeqRange, known: Knowledge, accepted_since: Timestamp) -> SourceEvents {
    let begin = Begin::After(range.after, Moment::at(accepted_since));
    let cursor = Cursor::open(source.clone(), begin, range.through, known, LIMITS);
    let fill = Fill { source, cursor, rest: range, accepted_since, waits_since: None };
    Box::pin(unfold(fill, |mut fill| async move { Some((fill.next_event().await?, fill)) }))
}

fn waiting_for_store() -> SourceEvent {
    SourceEvent::Log(FollowEvent::Unavailable { reason: WAITS_FOR_STORE.into() })
}

struct Fill {
    source: LogSource,
    cursor: Cursor,
    rest: SeqRange,
    accepted_since: Timestamp,
    /// Time of the first failure of the store since the last progress.
    waits_since: Option<Instant>,
}

impl Fill {
    async fn next_event(&mut self) -> Option<SourceEvent> {
        while !self.rest.is_empty() {
            let step = match timeout(SLOW_READ, self.cursor.next()).await {
                Ok(step) => step,
                // No newer lines wait behind an open end.
                Err(_elapsed) if self.rest.through == Seq::MAX => continue,
                Err(_elapsed) => return Some(waiting_for_store()),
            };
            match step {
                Step::Lines(chunk) => {
                    self.waits_since = None;
                    self.rest.after = chunk.batch.through;
                    if chunk.batch.lines.is_empty() {
                        return Some(self.progress());
                    }
                    return Some(SourceEvent::Log(FollowEvent::Lines(Arc::new(chunk.batch))));
                }
                // Sessions report a log that was given up as a whole.
                Step::Gap(gap) if gap.cause == GapCause::Unreachable && self.source.is_given_up() => {}
                Step::Gap(gap) => return Some(SourceEvent::Gap(gap)),
                Step::Wait(Wait { awaited: Awaited::Log, reason, .. }) => {
                    return Some(SourceEvent::Log(FollowEvent::Unavailable { reason }));
                }
                // No newer lines wait behind an open end, and the owner may still return after it.
                Step::Wait(_) if self.rest.through == Seq::MAX => {}
                Step::End if self.rest.through == Seq::MAX => return None,
                Step::Wait(Wait { awaited: Awaited::Store(stored), reason, .. }) => {
                    if self.waits_since.get_or_insert_with(Instant::now).elapsed() >= STORE_PATIENCE {
                        return Some(self.skip(stored, reason));
                    }
                    return Some(waiting_for_store());
                }
                Step::End => {
                    self.rest.after = self.rest.through;
                    return Some(self.progress());
                }
            }
        }
        None
    }

    fn progress(&self) -> SourceEvent {
        SourceEvent::Log(FollowEvent::Idle { through: self.rest.after, watermark: Timestamp::MIN, lag: Duration::ZERO })
    }

    fn skip(&mut self, StoredRange { through, is_flushed }: StoredRange, reason: Arc<str>) -> SourceEvent {
        let after = std::mem::replace(&mut self.rest.after, through);

        let begin = Begin::After(through, Moment::at(self.accepted_since));
        self.cursor = Cursor::open(self.source.clone(), begin, self.rest.through, Knowledge::Nothing, LIMITS);
        SourceEvent::Unread(UnreadBatches { after: Some(after), through, is_flushed, reason })
    }
}
