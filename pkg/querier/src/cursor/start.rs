//! The position of a log at an earlier time.
//!
//! A log knows the acceptance times of its recent batches. For earlier ones, and after its end,
//! the position follows from the lines in blocks.
//!
//! Invariant: no matching line that was accepted since the time is before the position, or a gap
//! says that it may be missing.

use std::time::Duration;

use tailwater_model::{LogId, Seq, SeqRange, Timestamp};
use tailwater_wire::log::{Moment, StateRequest, WantedBatches};
use tokio::time::{Instant, timeout};

use super::blocks::{damage_in, join_by_cause};
use super::source::NO_READER;
use super::{Awaited, Gap, LOG_TIMEOUT, LogSource, Selection, StoredRange, Wait};
use crate::LogEnding;
use crate::log_position::{STATE_TIMEOUT, position_at};
use crate::tail::unavailable::notice_reason;

/// Time by which the clock of an ingester may be behind that of a querier.
pub(crate) const CLOCK_MARGIN: Duration = Duration::from_secs(5);

/// Timeout of [`LogSource::find_start`] in blocks.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(60);

/// Silence of the store after which [`LogSource::find_start`] does not try it.
const MAX_STORE_SILENCE: Duration = Duration::from_secs(2);

/// Factor by which each read of a search moves further away from the end of a log.
const REACH_FACTOR: u64 = 8;

/// Returns the time from which to read a log that a token or mark does not name. An origin that is
/// ahead of the clock says nothing, and a repeated line is better than a missing one.
pub(crate) fn usable_origin(origin: Timestamp, now: Timestamp) -> Timestamp {
    if origin.is_ahead_of(now) { Timestamp(0) } else { origin }
}

/// A moment in the past. A log finds it by its age, which needs no common clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StartTime {
    /// By the clock of a querier.
    time: Timestamp,
    age: Duration,
    measured_at: Instant,
}

impl StartTime {
    pub(crate) fn new(time: Timestamp, age: Duration) -> Self {
        Self { time, age, measured_at: Instant::now() }
    }

    /// The earliest time that the clock of a log may have shown.
    pub(crate) fn earliest(self) -> Timestamp {
        self.time.saturating_sub(CLOCK_MARGIN)
    }

    fn age(self) -> Duration {
        self.age.saturating_add(self.measured_at.elapsed())
    }
}

/// A position that was found by its time.
#[derive(Clone, Debug)]
pub(crate) struct Start {
    /// The last batch before the time, or before the first matching line since then.
    pub(crate) after: Seq,
    /// False if blocks were searched up to `after`, and have no such line.
    pub(crate) may_have_lines: bool,
    /// Batches up to `after` that may have had such lines.
    pub(crate) gaps: Vec<Gap>,
}

impl Start {
    fn after(after: Seq) -> Self {
        Self { after, may_have_lines: true, gaps: Vec::new() }
    }
}

/// The result of looking up a time in a log.
pub(super) enum Located {
    At(Start),
    /// Blocks must be searched for the first line that was accepted since a time.
    InBlocks(StoredRange, Moment),
}

/// A search in blocks for the first matching line that was accepted since a time.
struct Search<'a> {
    selection: &'a Selection,
    since: Timestamp,
    /// All reads share the manifests that were read since then.
    began: std::time::Instant,
}

/// The result of a [`Search`] in one log.
struct Found {
    start: Start,
    /// The last batch that is known to be older than the time.
    old_through: Seq,
}

impl LogSource {
    /// Returns the position of the log at a time.
    ///
    /// # Errors
    /// The log or the store does not respond.
    pub(crate) async fn find_start(&self, time: StartTime) -> Result<Start, Wait> {
        self.find_start_within(time, SEARCH_TIMEOUT).await
    }

    /// Like [`LogSource::find_start`], with a timeout for the search in blocks.
    pub(crate) async fn find_start_within(&self, time: StartTime, limit: Duration) -> Result<Start, Wait> {
        let (stored, since) = match self.locate(time, STATE_TIMEOUT).await? {
            Located::At(start) => return Ok(start),
            Located::InBlocks(stored, since) => (stored, since),
        };

        let silent = "the object store does not respond";
        if self.log_set().store_outage() >= MAX_STORE_SILENCE {
            return Err(Wait::for_store(stored, silent));
        }
        let search = timeout(limit, self.search_blocks(stored.through, since)).await;
        search.unwrap_or_else(|_elapsed| Err(silent.to_owned())).map_err(|reason| Wait::for_store(stored, reason))
    }

    /// Like [`LogSource::find_start`], for readers to which too early a position does no harm. A
    /// listed log begins with its first batch while the store is unavailable.
    ///
    /// # Errors
    /// The log does not respond, or the store, which alone has its lines.
    pub(crate) async fn find_start_or_earlier(&self, time: StartTime) -> Result<Start, Wait> {
        match self.find_start(time).await {
            Err(Wait { awaited: Awaited::Store(_), .. }) if self.listed_reader().is_some() => {
                Ok(Start::after(Seq::BEGINNING))
            }
            start => start,
        }
    }

    /// Looks a time up in the log. See [`position_at`] for the limit.
    pub(super) async fn locate(&self, time: StartTime, limit: Duration) -> Result<Located, Wait> {
        let ending = self.log_set().ending(self.log);
        let Some(reader) = self.reader() else {
            let ending = ending.ok_or_else(|| Wait::for_log(NO_READER))?;
            return Ok(Located::InBlocks(stored_range(ending), Moment::at(time.earliest())));
        };

        let position = position_at(reader.as_ref(), time.age(), limit).await;
        let position = position.map_err(|error| Wait::for_log(notice_reason(&error)));
        let is_known = position.as_ref().is_ok_and(|after| *after > Seq::BEGINNING);
        if is_known || self.log_set().store().is_none() {
            return position.map(|after| Located::At(Start::after(after)));
        }
        if let Some(head) = self.flushed_head() {
            return Ok(Located::InBlocks(stored_range(LogEnding::Flushed(head)), Moment::at(time.earliest())));
        }

        // A log may lack the times of old batches. The tenant may have been there long before.
        let position = position?;
        let state = match timeout(LOG_TIMEOUT, reader.state(StateRequest::default())).await {
            Ok(state) => state.map_err(|error| Wait::for_log(notice_reason(&error)))?,
            Err(_elapsed) => return Err(Wait::for_log("it did not respond in time")),
        };
        if state.flushed_through == Seq::BEGINNING {
            return Ok(Located::At(Start::after(position)));
        }

        let mut since = Moment::at(time.earliest());
        if state.watermark > Timestamp::MIN {
            since.by_log = state.watermark.saturating_sub(time.age());
        }
        Ok(Located::InBlocks(StoredRange { through: state.flushed_through, is_flushed: true }, since))
    }

    pub(super) async fn search_blocks(&self, through: Seq, since: Moment) -> Result<Start, String> {
        let mut starts = self.selection.search_blocks(&[(self.log, through)], since).await?;
        starts.pop().ok_or_else(|| "the search has no result".to_owned())
    }
}

fn stored_range(ending: LogEnding) -> StoredRange {
    match ending {
        LogEnding::Flushed(head) => StoredRange { through: head, is_flushed: true },
        LogEnding::GivenUp => StoredRange { through: Seq::MAX, is_flushed: false },
    }
}

impl Selection {
    /// Returns the position at a time of several logs, whose blocks are searched up to a batch.
    /// That is [`Seq::MAX`] for a log that was given up. It has no gaps, because it is reported as
    /// a whole.
    ///
    /// # Errors
    /// The reason why the store cannot be read.
    pub(crate) async fn search_blocks(&self, logs: &[(LogId, Seq)], since: Moment) -> Result<Vec<Start>, String> {
        let search = Search { selection: self, since: since.by_log, began: std::time::Instant::now() };
        let stored = self.log_set().batches_since(self.tenant.view.tenant(), since.by_log).await?;

        let mut starts = Vec::new();
        let mut uncertain = Vec::new();
        for &(log, through) in logs {
            let recent = stored.as_ref().map_or(SeqRange::ALL, |stored| stored.get(&log).copied().unwrap_or_default());
            let Found { start, old_through } = search.search_log(log, recent, through).await?;
            let skipped = SeqRange::new(old_through, start.after);
            if through < Seq::MAX && !skipped.is_empty() {
                uncertain.push((log, skipped));
            }
            starts.push(start);
        }

        let wanted = WantedBatches::Since(since);
        let recorded = if uncertain.is_empty() { Vec::new() } else { self.gaps(&uncertain, wanted).await? };
        for ((log, _), start) in logs.iter().zip(&mut starts) {
            let skipped = uncertain.iter().find(|(of, _)| of == log).map(|(_, range)| *range).unwrap_or_default();
            let found = start.gaps.iter().chain(recorded.iter().filter(|gap| gap.log == *log));
            let clipped = found.map(|gap| Gap { range: gap.range.intersection(skipped), ..*gap });
            start.gaps = join_by_cause(clipped.filter(|gap| !gap.range.is_empty()).collect());
        }
        Ok(starts)
    }
}

impl Search<'_> {
    /// A merged block may have a day of earlier lines, so this is a binary search.
    async fn search_log(&self, log: LogId, recent: SeqRange, through: Seq) -> Result<Found, String> {
        let mut start = Start { after: through, may_have_lines: false, gaps: Vec::new() };
        let mut old_through = Seq::BEGINNING;
        let mut rest = recent.intersection(SeqRange::new(Seq::BEGINNING, through));

        // Most often all lines are late enough, which the first read shows. Otherwise few or none
        // are, so the next reads stay within a growing reach of the end.
        let mut middle = rest.after;
        let mut reach = 1;
        while !rest.is_empty() {
            match self.first_line(log, SeqRange::new(middle, rest.through), &mut start.gaps).await? {
                Some((batch, accepted_at)) if accepted_at < self.since => {
                    old_through = batch;
                    rest.after = batch.max(middle.next());
                }
                Some((batch, _)) => {
                    start.after = batch.previous();
                    start.may_have_lines = true;
                    rest.through = middle;
                }
                None => rest.through = middle,
            }
            let midpoint = rest.after.get().midpoint(rest.through.get());
            middle = Seq::new(midpoint.max(rest.through.get().saturating_sub(reach)));
            reach = reach.saturating_mul(REACH_FACTOR);
        }
        Ok(Found { start, old_through })
    }

    /// Returns the batch and the acceptance time of the first matching line in a range.
    async fn first_line(
        &self,
        log: LogId,
        mut range: SeqRange,
        damage: &mut Vec<Gap>,
    ) -> Result<Option<(Seq, Timestamp)>, String> {
        while !range.is_empty() {
            let chunk = self.selection.read_blocks(log, range, 1, self.began).await?;
            damage.extend(damage_in(log, &chunk, range));
            if let Some(line) = chunk.batch.lines.first() {
                return Ok(Some((line.seq, line.accepted_at)));
            }
            range.after = chunk.through;
        }
        Ok(None)
    }
}
