//! Reader of a log that has ended with all its lines in blocks. It answers like a log that has
//! trimmed every batch, which sends queries and tails to the blocks after its owner has left.

use std::future::ready;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::stream::{self, StreamExt as _};
use tailwater_logql::patterns::Pattern;
use tailwater_model::{Clock, Labels, LogId, Seq, SeqRange, Timestamp};
use tailwater_wire::log::{
    FollowEvent, FollowRequest, FollowStream, Gap, HEARTBEAT, LabelsRequest, LogError, LogFuture, LogReader, LogState,
    Partial, PatternsRequest, ReadChunk, ReadRequest, ReadScope, SampledSeries, SamplesRequest, SelectRequest,
    SelectedLines, SeriesRequest, StateRequest, Stats, StreamVolume, VolumeRequest,
};

pub(super) struct FlushedLog {
    log: LogId,
    /// Last batch of the log.
    head: Seq,
    /// Time since which the end of the log is known.
    since: Instant,
    clock: Arc<dyn Clock>,
}

impl FlushedLog {
    pub(super) fn new(log: LogId, head: Seq, clock: Arc<dyn Clock>) -> Self {
        Self { log, head, since: Instant::now(), clock }
    }

    /// Returns the batches of a range that the log has had.
    fn gap_in(&self, range: SeqRange) -> Option<Gap> {
        let range = SeqRange::new(range.after, range.through.min(self.head));
        (!range.is_empty()).then_some(Gap { range, lines: 0 })
    }

    /// Returns `empty` if no batch is in both `scope` and `range`. Otherwise the caller must read
    /// the batches from blocks.
    fn respond<T: Send + 'static>(&self, scope: ReadScope, range: SeqRange, empty: T) -> LogFuture<T> {
        let after = match scope {
            ReadScope::All => range.after,
            ReadScope::LogOnly { after } => after.max(range.after),
        };
        let is_empty = after >= self.head.min(range.through);
        Box::pin(ready(if is_empty { Ok(empty) } else { Err(LogError::Trimmed { log: self.log, through: self.head }) }))
    }

    fn respond_for_all<T: Default + Send + 'static>(&self, scope: ReadScope) -> LogFuture<T> {
        self.respond(scope, SeqRange::new(Seq::BEGINNING, Seq::MAX), T::default())
    }
}

/// Returns the time in a log's ID, which is a ULID.
fn created_at(log: LogId) -> Timestamp {
    let millis = i64::try_from(log.as_u128() >> 80).unwrap_or(i64::MAX);
    Timestamp(millis.saturating_mul(1_000_000))
}

impl LogReader for FlushedLog {
    fn log_id(&self) -> LogId {
        self.log
    }

    fn state(&self, request: StateRequest) -> LogFuture<LogState> {
        let is_younger = request.age.is_some_and(|age| created_at(self.log) >= Timestamp::now().saturating_sub(age));
        if !is_younger && request.age.is_some_and(|age| age > self.since.elapsed()) {
            let reason = "it has left, and only it knows when its lines were accepted".to_owned();
            return Box::pin(ready(Err(LogError::Unavailable { log: self.log, reason })));
        }
        let head = self.head;
        Box::pin(ready(Ok(LogState {
            head,
            complete_through: head,
            aged_through: if is_younger { Seq::BEGINNING } else { head },
            flushed_through: head,
            stored_through: head,
            is_unconfirmed: false,
            watermark: self.clock.now(),
        })))
    }

    fn follow(&self, request: FollowRequest) -> FollowStream {
        let gap = self.gap_in(SeqRange::new(request.after, Seq::MAX));
        let through = self.head.max(request.after);
        let heartbeats = stream::unfold((Duration::ZERO, Arc::clone(&self.clock)), move |(delay, clock)| async move {
            tokio::time::sleep(delay).await;
            Some((FollowEvent::Idle { through, watermark: clock.now(), lag: Duration::ZERO }, (HEARTBEAT, clock)))
        });
        Box::pin(stream::iter(gap.map(FollowEvent::Gap)).chain(heartbeats))
    }

    fn read(&self, request: ReadRequest) -> LogFuture<ReadChunk> {
        let gap = self.gap_in(request.range);
        let through = gap.map_or(request.range.after, |gap| gap.range.through);
        Box::pin(ready(Ok(ReadChunk { gap, ..ReadChunk::empty(through) })))
    }

    fn select(&self, request: SelectRequest) -> LogFuture<SelectedLines> {
        self.respond(request.scope, SeqRange::new(Seq::BEGINNING, request.as_of), SelectedLines::default())
    }

    fn samples(&self, request: SamplesRequest) -> LogFuture<SampledSeries> {
        let through = request.range.through.min(self.head).max(request.range.after);
        let empty = SampledSeries { through, watermark: self.clock.now(), ..SampledSeries::default() };
        self.respond(request.scope, request.range, empty)
    }

    fn labels(&self, request: LabelsRequest) -> LogFuture<Partial<Vec<String>>> {
        self.respond_for_all(request.scope)
    }

    fn series(&self, request: SeriesRequest) -> LogFuture<Partial<Vec<Labels>>> {
        self.respond_for_all(request.scope)
    }

    fn stats(&self, request: SeriesRequest) -> LogFuture<Partial<Stats>> {
        self.respond_for_all(request.scope)
    }

    fn volume(&self, request: VolumeRequest) -> LogFuture<Partial<Vec<StreamVolume>>> {
        self.respond_for_all(request.series.scope)
    }

    fn patterns(&self, request: PatternsRequest) -> LogFuture<Partial<Vec<Pattern>>> {
        self.respond_for_all(request.series.scope)
    }
}
