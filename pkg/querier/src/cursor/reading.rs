//! The state of a cursor, and its choice of the place to read next.
//!
//! ```text
//!   end ──▶ start ──▶ log ◀──▶ blocks, for what the log has trimmed or a flushed log had
//!                      └──▶ a gap, and blocks as far as they go, if no holder can be reached
//! ```

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tailwater_model::{Backoff, Seq, SeqRange};
use tailwater_wire::log::{self, GapCause, LogError, LogReader, Moment, ReadChunk, StateRequest};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::blocks::{BlockRead, Density, ReadAhead, StoredLines, split};
use super::source::{NO_READER, UNCONFIRMED};
use super::start::Located;
use super::{
    Awaited, Begin, CLOCK_MARGIN, Chunk, CursorLimits, Gap, Knowledge, LogSource, Start, StartTime, Step, StoredRange,
    Tier, Wait,
};
use crate::tail::unavailable::notice_reason;

/// Delay before a failed read is repeated.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

/// Time after which a read of the store counts as a wait. The read goes on.
const SLOW_STORE: Duration = Duration::from_secs(10);

/// The result of a task that reads the store.
enum Found {
    Start(Start),
    Lines(StoredLines),
}

/// A read of the store. It is a task, so that a paused reader holds no turn of the other cursors.
struct StoreTask {
    stored: StoredRange,
    task: JoinSet<Result<Found, String>>,
}

/// The state of the log, as far as the cursor knows it.
#[derive(Clone, Copy)]
enum LogStatus {
    Readable,
    /// It lacks the next batches. Whether blocks have them is not known yet.
    Lacks(log::Gap),
    Unreachable,
}

/// The bounds that the cursor must look up before it reads.
#[derive(Clone, Copy)]
struct Unknowns {
    end: bool,
    start: Option<StartTime>,
}

pub(super) struct Reading {
    source: LogSource,
    limits: CursorLimits,
    unknowns: Unknowns,
    /// The batches that are left to read.
    rest: SeqRange,
    /// The position of the last chunk. Only blocks of an unreachable log are read beyond it.
    passed: Seq,
    /// No batch of `rest` was accepted before this moment.
    accepted_since: Moment,
    log: LogStatus,
    /// Batches up to this one are read from blocks.
    stored_through: Seq,
    /// The end of the last gap of each cause.
    yielded_gaps: Vec<(GapCause, Seq)>,
    density: Option<Density>,
    store_task: Option<StoreTask>,
    /// Held until the reader has taken all steps of the last read.
    read_ahead: Option<ReadAhead>,
    steps: Vec<Step>,
    backoff: Backoff,
    retry_at: Option<Instant>,
}

impl Reading {
    pub(super) fn new(source: LogSource, begin: Begin, through: Seq, known: Knowledge, limits: CursorLimits) -> Self {
        let (after, accepted_since, start) = match begin {
            Begin::After(after, accepted_since) => (after, accepted_since, None),
            Begin::At(time) => (Seq::BEGINNING, Moment::at(time.earliest()), Some(time)),
        };
        let log = match known {
            Knowledge::Nothing | Knowledge::Flushed => LogStatus::Readable,
            Knowledge::Lacks(gap) => LogStatus::Lacks(gap),
            Knowledge::Unreachable => LogStatus::Unreachable,
        };
        Self {
            source,
            limits,
            unknowns: Unknowns { end: through == Seq::MAX, start },
            rest: SeqRange::new(after, through),
            passed: after,
            accepted_since,
            log,
            stored_through: if matches!(known, Knowledge::Flushed) { through } else { Seq::BEGINNING },
            yielded_gaps: Vec::new(),
            density: None,
            store_task: None,
            read_ahead: None,
            steps: Vec::new(),
            backoff: RETRY_BACKOFF,
            retry_at: None,
        }
    }

    /// Reads until there is at least one step.
    pub(super) async fn next_steps(&mut self) -> Vec<Step> {
        if self.store_task.is_none() {
            self.read_ahead = None;
        }
        if let Some(retry_at) = self.retry_at.take() {
            sleep_until(retry_at).await;
        }

        while self.steps.is_empty() {
            match Box::pin(self.advance()).await {
                Ok(()) => {}
                Err(wait) if wait.awaited == Awaited::Log && self.can_do_without_log() => {
                    self.log = LogStatus::Unreachable;
                }
                Err(wait) => {
                    self.retry_at = (!wait.is_pending).then(|| Instant::now() + self.backoff.next_delay());
                    return vec![Step::Wait(wait)];
                }
            }
        }
        self.backoff.reset();
        std::mem::take(&mut self.steps)
    }

    fn can_do_without_log(&self) -> bool {
        let has_ended = self.source.has_left() || self.source.is_given_up();
        has_ended && self.unknowns.start.is_none() && !matches!(self.log, LogStatus::Unreachable)
    }

    fn reader(&self) -> Option<Arc<dyn LogReader>> {
        if matches!(self.log, LogStatus::Unreachable) { None } else { self.source.reader() }
    }

    async fn advance(&mut self) -> Result<(), Wait> {
        if self.store_task.is_some() {
            return self.finish_store_task().await;
        }
        if let Some(time) = self.unknowns.start {
            return self.find_start(time).await;
        }
        if self.unknowns.end {
            return self.find_end().await;
        }
        if self.rest.is_empty() {
            self.yield_unreachable_rest();
            self.steps.push(Step::End);
            return Ok(());
        }

        let flushed = self.stored_through.max(self.source.flushed_head().unwrap_or_default());
        if self.rest.after < flushed {
            self.start_block_read(StoredRange { through: flushed.min(self.rest.through), is_flushed: true });
            return Ok(());
        }

        match (self.reader(), self.log) {
            (Some(reader), LogStatus::Lacks(gap)) => self.explain_gap(reader.as_ref(), gap).await,
            (Some(reader), _) => self.read_log(reader.as_ref()).await,
            // This member may not have heard of the log yet.
            (None, LogStatus::Readable | LogStatus::Lacks(_)) => Err(Wait::for_log(NO_READER)),
            (None, LogStatus::Unreachable) => {
                if self.source.log_set().store().is_some() {
                    self.start_block_read(StoredRange { through: self.rest.through, is_flushed: false });
                } else {
                    self.rest.after = self.rest.through;
                }
                Ok(())
            }
        }
    }

    async fn find_start(&mut self, time: StartTime) -> Result<(), Wait> {
        // Readers give up on a log that keeps failing, so a slow one gets more time. Its start
        // may then be as early as that of a search in blocks.
        match self.source.locate(time, CLOCK_MARGIN).await? {
            Located::At(start) => self.on_start(start),
            Located::InBlocks(stored, since) => {
                let source = self.source.clone();
                let search = async move { source.search_blocks(stored.through, since).await.map(Found::Start) };
                self.spawn(StoredRange { through: stored.through.min(self.rest.through), ..stored }, search);
            }
        }
        Ok(())
    }

    fn on_start(&mut self, Start { after, gaps, .. }: Start) {
        self.unknowns.start = None;
        // The search may have passed the cursor's end. The next reader reports the gaps there.
        for gap in gaps {
            self.yield_gap(Gap { range: gap.range.intersection(self.rest), ..gap });
        }

        // Only the end of a log that was given up is not known. Blocks have nothing to read there.
        if after == Seq::MAX {
            self.unknowns.end = false;
            self.rest.after = self.rest.through;
        } else {
            self.yield_chunk(ReadChunk::empty(after.min(self.rest.through)), Tier::Log);
        }
    }

    async fn find_end(&mut self) -> Result<(), Wait> {
        let flushed_head = self.source.flushed_head();

        // The owner of a flushed log may have started again.
        let may_grow = flushed_head.is_none() || self.source.listed_reader().is_some();
        let head = match self.reader().filter(|_reader| may_grow) {
            Some(reader) => match self.ask_log(reader.state(StateRequest::default())).await {
                Ok(state) => Some(state.head),
                Err(wait) => Some(flushed_head.ok_or(wait)?),
            },
            None => flushed_head,
        };

        match head {
            Some(head) => self.rest.through = head,
            None if matches!(self.log, LogStatus::Unreachable) => {}
            None => return Err(Wait::for_log(NO_READER)),
        }
        self.unknowns.end = false;
        Ok(())
    }

    async fn read_log(&mut self, reader: &dyn LogReader) -> Result<(), Wait> {
        let request = self.source.selection.request(self.rest, self.limits.chunk_bytes);
        let chunk = self.ask_log(reader.read(request)).await?;
        if chunk.through <= self.rest.after {
            return Err(Wait::for_log("its response makes no progress"));
        }

        match chunk.gap {
            // The lines after the gap are read again when it is their turn.
            Some(gap) if self.source.log_set().store().is_some() => self.log = LogStatus::Lacks(gap),
            Some(gap) => {
                self.yield_gap_of_log(gap, GapCause::Trimmed);
                self.yield_chunk(chunk, Tier::Log);
            }
            None => self.yield_chunk(chunk, Tier::Log),
        }
        Ok(())
    }

    /// Finds out whether the batches that the log lacks were flushed or lost.
    async fn explain_gap(&mut self, reader: &dyn LogReader, gap: log::Gap) -> Result<(), Wait> {
        let through = gap.range.through.min(self.rest.through);
        if through <= self.rest.after {
            self.log = LogStatus::Readable;
            return Ok(());
        }

        if self.source.log_set().store().is_none() {
            self.yield_gap_of_log(gap, GapCause::Trimmed);
            self.yield_chunk(ReadChunk::empty(through), Tier::Log);
        } else {
            let state = self.ask_log(reader.state(StateRequest::default())).await?;
            if state.is_unconfirmed {
                return Err(Wait::for_store(StoredRange { through, is_flushed: false }, UNCONFIRMED));
            }

            let flushed = state.stored_through;
            if self.rest.after < flushed && flushed < through {
                // A report stands for all before its end, so the gaps of these blocks come first.
                self.stored_through = flushed;
                return Ok(());
            }
            if flushed < through {
                // A replica or an interrupted flush may still have stored some of these lines.
                let range = SeqRange::new(flushed.max(gap.range.after), through);
                let lines = if range == gap.range { gap.lines } else { 0 };
                self.yield_gap_of_log(log::Gap { range, lines }, GapCause::DataLoss);
            }
            self.stored_through = through;
        }
        self.log = LogStatus::Readable;
        Ok(())
    }

    fn ask_log<T, F: Future<Output = Result<T, LogError>>>(
        &self,
        response: F,
    ) -> impl Future<Output = Result<T, Wait>> + use<T, F> {
        let limit = self.limits.log_timeout;
        async move {
            match timeout(limit, response).await {
                Ok(response) => response.map_err(|error| Wait::for_log(notice_reason(&error))),
                Err(_elapsed) => Err(Wait::for_log(format!("no response within {} s", limit.as_secs()))),
            }
        }
    }

    fn start_block_read(&mut self, stored: StoredRange) {
        let CursorLimits { chunk_bytes, read_ahead_bytes, .. } = self.limits;
        let mut window = SeqRange::new(self.rest.after, stored.through);
        let mut max_bytes = chunk_bytes;

        // The first read is short. It ends most catch-ups, and tells how dense the lines are.
        if let Some(density) = self.density {
            if read_ahead_bytes > chunk_bytes {
                self.read_ahead = ReadAhead::take(&self.source.selection, self.limits);
            }
            max_bytes = self.read_ahead.as_ref().map_or(chunk_bytes, ReadAhead::bytes);
            // Gaps of an unflushed range are known only up to a line, so its reads end with one.
            if stored.is_flushed {
                window.through = window.through.min(density.window_end(window.after, max_bytes));
            }
        }

        let source = self.source.clone();
        let read = BlockRead { source, window, stored, accepted_since: self.accepted_since, max_bytes };
        self.spawn(stored, async move { read.run().await.map(Found::Lines) });
    }

    fn spawn(&mut self, stored: StoredRange, read: impl Future<Output = Result<Found, String>> + Send + 'static) {
        let mut task = JoinSet::new();
        task.spawn(Box::pin(read));
        self.store_task = Some(StoreTask { stored, task });
    }

    async fn finish_store_task(&mut self) -> Result<(), Wait> {
        let Some(StoreTask { stored, task }) = &mut self.store_task else { return Ok(()) };
        let stored = *stored;
        let Ok(joined) = timeout(SLOW_STORE, task.join_next()).await else {
            let reason = format!("the object store has not responded within {} s", SLOW_STORE.as_secs());
            return Err(Wait { is_pending: true, ..Wait::for_store(stored, reason) });
        };

        self.store_task = None;
        let found = joined.and_then(Result::ok).unwrap_or_else(|| Err("the read has stopped".to_owned()));
        match found.map_err(|reason| Wait::for_store(stored, reason))? {
            Found::Start(start) => self.on_start(start),
            Found::Lines(lines) => self.on_stored_lines(lines, stored),
        }
        Ok(())
    }

    fn on_stored_lines(&mut self, StoredLines { mut chunk, gaps }: StoredLines, stored: StoredRange) {
        self.density = Density::of(self.rest.after, &chunk.batch);
        // An interrupted flush has stored only some days, so any of these batches may lack lines.
        if !stored.is_flushed {
            self.yield_unreachable_rest();
        }
        for gap in gaps {
            // A resumed tail knows a gap by its end, so the report must include all that is before.
            self.yield_gap(Gap { range: SeqRange::new(self.passed, gap.range.through), ..gap });
        }

        let scanned = chunk.through;
        if stored.is_flushed {
            self.yield_chunk(chunk, Tier::Blocks);
        } else if let Some(last) = chunk.batch.lines.last() {
            // Later batches may be only in the log.
            chunk.through = last.seq;
            self.yield_chunk(chunk, Tier::Blocks);
        }
        self.rest.after = scanned;
    }

    fn yield_unreachable_rest(&mut self) {
        let range = SeqRange::new(self.passed, self.rest.through);
        self.yield_gap(Gap { log: self.source.log, range, lines: None, cause: GapCause::Unreachable });
    }

    fn yield_gap_of_log(&mut self, gap: log::Gap, cause: GapCause) {
        let range = gap.range.intersection(self.rest);
        let lines = Some(gap.lines).filter(|lines| *lines > 0);
        self.yield_gap(Gap { log: self.source.log, range, lines, cause });
    }

    /// Yields the part of a gap that no earlier one of its cause has covered.
    fn yield_gap(&mut self, mut gap: Gap) {
        if let Some((_, through)) = self.yielded_gaps.iter().find(|(cause, _)| *cause == gap.cause) {
            gap.range.after = gap.range.after.max(*through);
        }
        if gap.range.is_empty() {
            return;
        }

        self.yielded_gaps.retain(|(cause, _)| *cause != gap.cause);
        self.yielded_gaps.push((gap.cause, gap.range.through));
        self.steps.push(Step::Gap(gap));
    }

    fn yield_chunk(&mut self, ReadChunk { through, mut batch, mut backfill, .. }: ReadChunk, tier: Tier) {
        batch.through = through.min(self.rest.through);
        self.passed = batch.through;
        self.rest.after = batch.through;
        if let Some(last) = batch.lines.last() {
            self.accepted_since = self.accepted_since.at_least(last.accepted_at);
        }

        let part_bytes = if self.read_ahead.is_some() { self.limits.chunk_bytes } else { usize::MAX };
        for batch in split(batch, part_bytes) {
            let backfill = std::mem::take(&mut backfill);
            self.steps.push(Step::Lines(Chunk { batch, backfill, tier }));
        }
    }
}
