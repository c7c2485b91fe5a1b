//! The cursor: the one way to read a log by position (`docs/adr/0065-one-cursor.md`).
//!
//! A cursor opens after a batch or at a time, and yields [`Step`]s: lines, a gap, a wait or the
//! end. It chooses between the log, on whichever holder answers, and blocks. Its readers only
//! decide how long they wait, and how they word a gap.
//!
//! Invariants:
//! * A cursor passes a batch only with [`Step::Lines`]. If that may lack matching lines, a
//!   [`Step::Gap`] that covers the batch has come before.
//! * A gap needs evidence: a record of the store, a corrupt or missing block, or batches that
//!   neither the log nor a flush has. Whatever does not respond is a [`Step::Wait`].
//! * A cursor yields no gap twice.
//! * Memory is bounded by [`CursorLimits`], and time is linear in the batches.

mod blocks;
mod given_up;
mod reading;
mod source;
mod start;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::stream::{BoxStream, StreamExt as _, unfold};
use tailwater_model::{LogId, Seq, SeqRange};
use tailwater_wire::log::{self, BlockGap, GapCause, MatchedBatch, Moment, SkippedBackfill};

pub(crate) use self::blocks::MAX_READ_AHEAD_BYTES;
pub(crate) use self::given_up::GivenUpLogs;
use self::reading::Reading;
pub(crate) use self::source::{LogSource, Selection, Tiers, UNCONFIRMED};
pub(crate) use self::start::{CLOCK_MARGIN, Start, StartTime, usable_origin};

/// Time for which new lines wait behind earlier ones that are in an unavailable store.
pub(crate) const STORE_PATIENCE: Duration = Duration::from_secs(15);

/// Timeout of a request to a log, unless the reader has a deadline of its own.
pub(crate) const LOG_TIMEOUT: Duration = Duration::from_secs(15);

/// The next thing that a cursor has found.
#[derive(Debug)]
pub(crate) enum Step {
    Lines(Chunk),
    Gap(Gap),
    /// The cursor tries again when it is asked for the next step.
    Wait(Wait),
    /// No batch is left, or only those of a gap with [`GapCause::Unreachable`].
    End,
}

/// The matching lines of the next batches. There may be none.
#[derive(Debug)]
pub(crate) struct Chunk {
    pub(crate) batch: MatchedBatch,
    pub(crate) backfill: SkippedBackfill,
    pub(crate) tier: Tier,
}

/// The place from which lines were read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tier {
    /// Delete requests were not applied.
    Log,
    Blocks,
}

/// Batches of which matching lines may be missing. Those that remain still follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Gap {
    pub(crate) log: LogId,
    /// It ends with [`Seq::MAX`] if the end of the log is unknown.
    pub(crate) range: SeqRange,
    /// Number of the tenant's lines in them, matching or not.
    pub(crate) lines: Option<u64>,
    pub(crate) cause: GapCause,
}

impl From<BlockGap> for Gap {
    fn from(BlockGap { log, range, cause }: BlockGap) -> Self {
        Self { log, range, lines: None, cause }
    }
}

/// The reason why a cursor cannot go on for now.
#[derive(Clone, Debug)]
pub(crate) struct Wait {
    pub(crate) awaited: Awaited,
    /// The cause, for people.
    pub(crate) reason: Arc<str>,
    /// A read is slow, and has not failed yet.
    pub(crate) is_pending: bool,
}

/// The part of the system that does not respond.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Awaited {
    /// All holders of the log.
    Log,
    /// The object store. Later batches can be read without it.
    Store(StoredRange),
}

/// The batches from the position of a cursor on that only blocks can give.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StoredRange {
    pub(crate) through: Seq,
    /// False if the log is out of reach, and blocks may end earlier.
    pub(crate) is_flushed: bool,
}

impl Wait {
    fn for_log(reason: impl Into<Arc<str>>) -> Self {
        Self { awaited: Awaited::Log, reason: reason.into(), is_pending: false }
    }

    fn for_store(range: StoredRange, reason: impl Into<Arc<str>>) -> Self {
        Self { awaited: Awaited::Store(range), reason: reason.into(), is_pending: false }
    }
}

/// The place at which a cursor opens.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Begin {
    /// After a batch. No later one was accepted before the moment.
    After(Seq, Moment),
    /// Before the first line that was accepted since a time, or slightly earlier.
    At(StartTime),
}

/// Bounds of the reads of one cursor.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CursorLimits {
    /// Length of the text after which a chunk ends with its batch, in bytes.
    pub(crate) chunk_bytes: usize,
    /// Length of the text that may be read from blocks at once, in bytes. Without that, each chunk
    /// decodes whole row groups for a few of their lines.
    pub(crate) read_ahead_bytes: usize,
    pub(crate) log_timeout: Duration,
}

/// The known state of a log when a cursor opens.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Knowledge {
    #[default]
    Nothing,
    /// A follow of the log has found that it lacks the first batches.
    Lacks(log::Gap),
    /// Flushes have passed all batches that the cursor reads.
    Flushed,
    /// The reader has waited for the log long enough. Blocks give what they have.
    Unreachable,
}

/// See the module documentation.
pub(crate) struct Cursor {
    due: VecDeque<Step>,
    /// It keeps a pending read, which makes the cursor cancel-safe.
    reads: BoxStream<'static, Vec<Step>>,
}

impl Cursor {
    /// Opens a cursor that reads up to a batch. [`Seq::MAX`] stands for the present end of the log.
    pub(crate) fn open(source: LogSource, begin: Begin, through: Seq, known: Knowledge, limits: CursorLimits) -> Self {
        let reading = Box::new(Reading::new(source, begin, through, known, limits));
        let reads = unfold(reading, |mut reading| async move { Some((reading.next_steps().await, reading)) });
        Self { due: VecDeque::new(), reads: reads.boxed() }
    }

    /// Waits for the next step. Cancel-safe. After the end it returns the end again.
    pub(crate) async fn next(&mut self) -> Step {
        poll_fn(|context| self.poll_next(context)).await
    }

    pub(crate) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Step> {
        if self.due.is_empty() {
            self.due.extend(ready!(self.reads.poll_next_unpin(context)).unwrap_or_default());
        }
        Poll::Ready(self.due.pop_front().unwrap_or(Step::End))
    }

    /// Returns a further step of the last read. A gap and the chunk that passes it belong together.
    pub(crate) fn take_due(&mut self) -> Option<Step> {
        self.due.pop_front()
    }
}
