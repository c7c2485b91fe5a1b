//! Reader of a log that has ended with all its lines in blocks. It answers like a log that has
//! trimmed every batch, so that queries and tails stay complete after its owner has left.

use std::future::ready;
use std::sync::Arc;
use std::time::Instant;

use futures_util::future::BoxFuture;
use futures_util::stream::unfold;
use tailwater_logql::patterns::Pattern;
use tailwater_model::{Labels, LogId, Seq, SeqRange, TenantId, Timestamp};
use tailwater_wire::log::{
    FollowEvent, FollowRequest, FollowStream, Gap, HEARTBEAT, LabelsRequest, LogError, LogFuture, LogReader, LogState,
    Partial, PatternsRequest, ReadChunk, ReadRequest, ReadScope, SampledSeries, SamplesRequest, SelectRequest,
    SelectedLines, SeriesRequest, StateRequest, Stats, StreamVolume, VolumeRequest,
};

use super::SharedStorage;

/// Size of the lines that a follow reads from blocks at once, in bytes.
const FOLLOW_CHUNK_BYTES: usize = 1 << 20;

/// The list of what blocks lack, which a read of them does not show.
pub trait BlockLosses: Send + Sync {
    /// Returns true if blocks may lack a tenant's lines of these batches, or why that is unknown.
    fn may_lack<'a>(&'a self, tenant: &'a TenantId, log: LogId, range: SeqRange)
    -> BoxFuture<'a, Result<bool, String>>;
}

#[derive(Clone)]
pub(super) struct FlushedLog {
    log: LogId,
    /// Last batch of the log.
    head: Seq,
    /// Time since which the end of the log is known.
    since: Instant,
    blocks: Arc<dyn LogReader>,
    losses: Arc<dyn BlockLosses>,
}

impl FlushedLog {
    pub(super) fn new(log: LogId, head: Seq, storage: &SharedStorage) -> Self {
        let since = Instant::now();
        let blocks = storage.blocks.through(Arc::new([(log, head)]), log, since);
        Self { log, head, since, blocks, losses: Arc::clone(&storage.losses) }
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
        let (head, watermark) = (self.head, Timestamp::now());
        Box::pin(ready(Ok(LogState {
            head,
            complete_through: head,
            aged_through: if is_younger { Seq::BEGINNING } else { head },
            flushed_through: head,
            stored_through: head,
            watermark,
        })))
    }

    fn follow(&self, request: FollowRequest) -> FollowStream {
        let follow = Follow { log: self.clone(), request, is_idle: false, has_reported: false };
        Box::pin(unfold(follow, |mut follow| async move {
            let event = follow.next_event().await;
            Some((event.unwrap_or_else(|reason| FollowEvent::Unavailable { reason: reason.into() }), follow))
        }))
    }

    fn read(&self, request: ReadRequest) -> LogFuture<ReadChunk> {
        self.blocks.read(request)
    }

    fn select(&self, request: SelectRequest) -> LogFuture<SelectedLines> {
        self.respond(request.scope, SeqRange::new(Seq::BEGINNING, request.as_of), SelectedLines::default())
    }

    fn samples(&self, request: SamplesRequest) -> LogFuture<SampledSeries> {
        let through = request.range.through.min(self.head).max(request.range.after);
        let empty = SampledSeries { through, watermark: Timestamp::now(), ..SampledSeries::default() };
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

struct Follow {
    log: FlushedLog,
    /// All lines up to its `after` have been yielded.
    request: FollowRequest,
    is_idle: bool,
    /// A gap without batches has told the follower that blocks may lack lines.
    has_reported: bool,
}

impl Follow {
    async fn next_event(&mut self) -> Result<FollowEvent, String> {
        let FlushedLog { log, head, blocks, losses, .. } = &self.log;
        let FollowRequest { view, query, detect_level, after } = self.request.clone();
        if after >= *head {
            if std::mem::replace(&mut self.is_idle, true) {
                tokio::time::sleep(HEARTBEAT).await;
            }
            return Ok(FollowEvent::Idle { through: after, watermark: Timestamp::now() });
        }

        let range = SeqRange::new(after, *head);
        let chunk = blocks.read(ReadRequest { view, query, detect_level, range, max_bytes: FOLLOW_CHUNK_BYTES }).await;
        let ReadChunk { through, batch, .. } = chunk.map_err(|error| error.to_string())?;
        if !self.has_reported && losses.may_lack(self.request.view.tenant(), *log, range).await? {
            self.has_reported = true;
            return Ok(FollowEvent::Gap(Gap { range: SeqRange::new(after, after), lines: 0 }));
        }

        self.request.after = through;
        if batch.lines.is_empty() {
            return Ok(FollowEvent::Idle { through, watermark: Timestamp::MIN });
        }
        Ok(FollowEvent::Lines(Arc::new(batch)))
    }
}
