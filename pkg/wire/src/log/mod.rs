//! Interface between queriers and arrival logs: [`LogReader`], its requests and its responses.
//! In one process the ingester itself is the reader; in a cluster calls go over gRPC.
//!
//! Invariants:
//! * Positions are sequence numbers of the reader's own log. [`SeqRange`] excludes its beginning
//!   and includes its end; `as_of` and `through` are inclusive.
//! * [`LogReader::follow`] after position P yields every matching line of every batch after P
//!   exactly once, in log order, or a [`FollowEvent::Gap`] that names the trimmed batches. A slow
//!   consumer is late; it never loses lines.
//! * [`LogReader::read`] of a range yields the same lines as `follow` did between the same
//!   positions, or the same gap, whenever it runs.
//! * Backfill is in neither, nor in samples that continue after a position.
//! * A reader answers as if it had only what the request's [`View`] shows. Only positions and
//!   [`Gap::lines`] tell of other lines.
//! * The identity of a line is (log, seq, index): its batch and its index in the batch. It never
//!   changes.

mod backfill;
mod follow;
mod gaps;
mod label_values;
mod scan_stats;
mod slice;
mod state;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tailwater_logql::LogQuery;
use tailwater_logql::matchers::Matchers;
use tailwater_logql::metric::{Column, Grid, SampleQuery};
use tailwater_logql::patterns::Pattern;
use tailwater_logql::tally::Tally;
use tailwater_model::{LabelSet, Labels, LogId, Seq, SeqRange, TenantId, Timestamp};
use tailwater_visibility::View;

pub use self::backfill::{BackfillSpan, SkippedBackfill};
pub use self::follow::{
    FollowEvent, FollowPace, FollowPurpose, FollowRequest, FollowStream, HEARTBEAT, RELAXED_HEARTBEAT,
};
pub use self::gaps::{BlockGap, GapCause, GapsRequest, Moment, WantedBatches};
pub use self::label_values::LabelValues;
pub use self::scan_stats::{BlockScanStats, ScanStats};
pub use self::slice::{Slice, SliceBlock, SliceKey, SliceMember, SliceMembers, SliceScanner};
pub use self::state::{LogState, StateRequest};

/// Response of a [`LogReader`] that is on its way.
pub type LogFuture<T> = Pin<Box<dyn Future<Output = Result<T, LogError>> + Send>>;

/// End of the reason of [`LogError::Unavailable`] if a member does not know restricted views. It
/// still answers other requests.
pub const TOO_OLD_FOR_VIEWS: &str = "is too old for restricted roles";

/// Read access to one arrival log, in this process or on another node.
pub trait LogReader: Send + Sync + 'static {
    /// The log that is read.
    fn log_id(&self) -> LogId;

    /// Name of the member that owns the log. `None` outside a cluster, or if it is unknown.
    fn owner(&self) -> Option<Arc<str>> {
        None
    }

    /// Positions and clock of the log.
    fn state(&self, request: StateRequest) -> LogFuture<LogState>;

    /// Every matching line after a position, for as long as the stream is held.
    fn follow(&self, request: FollowRequest) -> FollowStream;

    /// Bytes that have arrived from the log's node, for any call. While they grow, that node is
    /// slow at worst. 0 if the log is in this process.
    fn received_bytes(&self) -> u64 {
        0
    }

    /// Returns true if gossip lists a holder of the log as running, so an answer is worth a wait.
    fn has_living_holder(&self) -> bool {
        false
    }

    /// The tenant's last batch of backfill, if the log is in this process. A follow must report at
    /// once that it has passed this batch, because the history of a new tail ends at its position.
    fn last_backfill(&self, _tenant: &TenantId) -> Seq {
        Seq::BEGINNING
    }

    /// The matching lines of a range of batches, one chunk per call.
    fn read(&self, request: ReadRequest) -> LogFuture<ReadChunk>;

    /// The matching lines of a time range as of a position: at most `limit`, the newest or oldest.
    fn select(&self, request: SelectRequest) -> LogFuture<SelectedLines>;

    /// Partial aggregates of the lines in a range of batches, per series and pane.
    fn samples(&self, request: SamplesRequest) -> LogFuture<SampledSeries>;

    /// Label names, or the values of one label, of the matching streams. Sorted, unique.
    fn labels(&self, request: LabelsRequest) -> LogFuture<Partial<Vec<String>>>;

    /// The matching streams.
    fn series(&self, request: SeriesRequest) -> LogFuture<Partial<Vec<Labels>>>;

    /// The distinct labels of the matching streams. Members send each other whole streams, so only
    /// a reader in this process can do without them.
    fn label_values(&self, request: SeriesRequest) -> LogFuture<Partial<LabelValues>> {
        let streams = self.series(request);
        Box::pin(async move {
            let Partial { value, warnings } = streams.await?;
            Ok(Partial { value: LabelValues::of_streams(&value), warnings })
        })
    }

    /// Totals over the matching streams within a time range.
    fn stats(&self, request: SeriesRequest) -> LogFuture<Partial<Stats>>;

    /// Bytes of the matching streams per step of a time range. Streams without any are left out.
    fn volume(&self, request: VolumeRequest) -> LogFuture<Partial<Vec<StreamVolume>>>;

    /// Patterns of the lines of the matching streams, those with the most lines first.
    fn patterns(&self, request: PatternsRequest) -> LogFuture<Partial<Vec<Pattern>>>;
}

/// Failure of a [`LogReader`].
#[derive(Clone, Debug, thiserror::Error)]
pub enum LogError {
    /// The log cannot be reached, or its node is shutting down.
    #[error("ingester {log} is unavailable: {reason}")]
    Unavailable {
        /// The log.
        log: LogId,
        /// The cause, for people.
        reason: String,
    },
    /// The log no longer holds the batches after the requested position ([`ReadScope::LogOnly`]):
    /// they are in blocks.
    #[error("the log {log} begins after {through}: what is before that is in blocks")]
    Trimmed {
        /// The log.
        log: LogId,
        /// Last trimmed batch.
        through: Seq,
    },
    /// The response would exceed the memory that the request allows.
    #[error(
        "the query needs more than {limit} bytes of memory for its series; narrow the selector or the time range, or group by fewer labels"
    )]
    TooLarge {
        /// The allowed memory, in bytes.
        limit: usize,
    },
}

/// A response that may be incomplete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partial<T> {
    /// The part of the response that could be computed.
    pub value: T,
    /// One message per missing part. Empty if the response is complete.
    pub warnings: Vec<String>,
}

impl<T> Partial<T> {
    /// A complete response.
    #[must_use]
    pub fn complete(value: T) -> Self {
        Self { value, warnings: Vec::new() }
    }

    /// Returns the value and adds the warnings to `warnings`, without duplicates.
    pub fn into_value(self, warnings: &mut Vec<String>) -> T {
        add_warnings(warnings, self.warnings);
        self.value
    }
}

/// The reason of a [`FollowEvent::Unavailable`] whose owner shuts down in good order. That is no
/// outage. Another such event with another reason follows if it becomes one.
pub const OWNER_IS_LEAVING: &str = "its owner is shutting down";

/// Adds warnings without duplicates.
pub fn add_warnings(warnings: &mut Vec<String>, more: impl IntoIterator<Item = String>) {
    for warning in more {
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }
}

/// Places where a read looks for lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum ReadScope {
    /// The log and all blocks, including blocks of other logs.
    #[default]
    All,
    /// Only the batches of the log after a position. The caller reads the others from blocks.
    LogOnly {
        /// The position.
        after: Seq,
    },
}

/// Blocks, for queriers that read them directly and ask ingesters for their logs only.
pub trait BlockStore: Send + Sync + 'static {
    /// A reader of blocks: of the logs in `flushed` each up to its position, of all other logs
    /// everything.
    ///
    /// It bears the id of the log `own`. Its [`LogReader::follow`] yields nothing. Its
    /// [`LogReader::read`], its [`LogReader::samples`] after a position, and every request with
    /// [`ReadScope::LogOnly`] concern `own` alone; all others concern all logs. Manifests that were
    /// read before `fresh_since` are revalidated.
    fn through(&self, flushed: Arc<[(LogId, Seq)]>, own: LogId, fresh_since: Instant) -> Arc<dyn LogReader>;

    /// The delete requests that queries of a tenant apply now, or the reason why they are unknown.
    /// [`LogReader::read`] and [`LogReader::follow`] of a log do not apply them.
    fn delete_requests(&self, _tenant: &TenantId) -> DeleteRequestsFuture {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }
}

/// Response of [`BlockStore::delete_requests`] that is on its way.
pub type DeleteRequestsFuture = Pin<Box<dyn Future<Output = Result<Vec<ActiveDelete>, String>> + Send>>;

/// Time for which a member may go on with the delete requests that it has read.
pub const DELETE_REQUESTS_TTL: Duration = Duration::from_secs(10);

/// A delete request that queries apply.
#[derive(Clone, Debug)]
pub struct ActiveDelete {
    /// ID, unique within the tenant.
    pub id: String,
    /// Earliest timestamp, inclusive.
    pub first: Timestamp,
    /// Latest timestamp, inclusive.
    pub last: Timestamp,
    /// Query that matches the deleted lines.
    pub query: Arc<LogQuery>,
    /// Time of its processing, if it has ended. It does not travel between members.
    pub accepted_before: Option<Timestamp>,
}

impl ActiveDelete {
    /// Returns true if the request concerns lines that were accepted at this time.
    #[must_use]
    pub fn concerns(&self, accepted_at: Timestamp) -> bool {
        self.accepted_before.is_none_or(|time| accepted_at < time)
    }
}

/// Trimmed batches that a reader wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The trimmed batches.
    pub range: SeqRange,
    /// Number of the tenant's lines in them, matching or not. 0: it is unknown.
    pub lines: u64,
}

/// Matching lines of consecutive batches, after the pipeline.
#[derive(Clone, Debug)]
pub struct MatchedBatch {
    /// All batches up to this one have been scanned.
    pub through: Seq,
    /// The log's clock after the last batch was accepted.
    pub watermark: Timestamp,
    /// Text that the lines point into.
    pub text: Bytes,
    /// The lines in log order; not empty.
    pub lines: Vec<MatchedLine>,
}

/// One matching line.
#[derive(Clone, Debug)]
pub struct MatchedLine {
    /// Time of the event according to its sender.
    pub timestamp: Timestamp,
    /// Time of acceptance.
    pub accepted_at: Timestamp,
    /// Batch of the line. [`Seq::BEGINNING`] for lines of earlier logs, which precede all others.
    pub seq: Seq,
    /// Index of the line in its batch; see [`crate::push::FIRST_BACKFILL_INDEX`].
    pub index: u32,
    /// Byte offset of the line in the text.
    pub offset: u32,
    /// Length of the line in bytes.
    pub len: u32,
    /// Labels after the pipeline.
    pub labels: LabelSet,
    /// [`Labels::loki_hash`] of the stream: the order among equal timestamps in query responses.
    pub stream_hash: u64,
}

impl MatchedBatch {
    /// Text of a line of this batch.
    #[must_use]
    pub fn line(&self, line: &MatchedLine) -> Bytes {
        self.text.slice(line.offset as usize..(line.offset + line.len) as usize)
    }
}

/// Request of [`LogReader::read`].
#[derive(Clone)]
pub struct ReadRequest {
    /// Tenant whose lines are read, and what is visible of them.
    pub view: View,
    /// Filter and pipeline.
    pub query: Arc<LogQuery>,
    /// Adds `detected_level` to entries without a level.
    pub detect_level: bool,
    /// Batches to read.
    pub range: SeqRange,
    /// The chunk ends with the batch whose matching text exceeds this number of bytes.
    pub max_bytes: usize,
}

/// Response to a [`ReadRequest`]: the beginning of the range.
#[derive(Clone, Debug)]
pub struct ReadChunk {
    /// All batches up to this one have been scanned. The next request begins after it.
    pub through: Seq,
    /// Batches that were trimmed at the beginning of the range. From blocks: the batches of
    /// corrupt or missing ones, anywhere in the range.
    pub gap: Option<Gap>,
    /// The matching lines; `lines` may be empty.
    pub batch: MatchedBatch,
    /// Backfill in the scanned batches. Members of earlier releases report none.
    pub backfill: SkippedBackfill,
}

impl ReadChunk {
    /// A chunk without lines that ends at a batch.
    #[must_use]
    pub fn empty(through: Seq) -> Self {
        let batch = MatchedBatch { through, watermark: Timestamp::MIN, text: Bytes::new(), lines: Vec::new() };
        Self { through, gap: None, batch, backfill: SkippedBackfill::default() }
    }
}

/// Request of [`LogReader::select`].
#[derive(Clone)]
pub struct SelectRequest {
    /// Tenant whose lines are selected, and what is visible of them.
    pub view: View,
    /// Places to read.
    pub scope: ReadScope,
    /// Filter and pipeline.
    pub query: Arc<LogQuery>,
    /// Adds `detected_level` to entries without a level.
    pub detect_level: bool,
    /// Last batch to read.
    pub as_of: Seq,
    /// Earliest timestamp, inclusive.
    pub start: Timestamp,
    /// End of the time range, exclusive.
    pub end: Timestamp,
    /// Order of the response, and which lines the limit keeps.
    pub direction: Direction,
    /// Maximum number of lines.
    pub limit: usize,
    /// Maximum memory of the response's lines and labels, in bytes. A response is never shortened
    /// to fit: the request fails with [`LogError::TooLarge`].
    pub max_bytes: usize,
}

/// Order of a response, and which lines a limit keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Direction {
    /// Oldest first.
    Forward,
    /// Newest first.
    Backward,
}

/// Response to a [`SelectRequest`].
#[derive(Clone, Debug, Default)]
pub struct SelectedLines {
    /// Lines by timestamp in the requested direction. Equal timestamps are ordered by ascending
    /// `stream_hash`, and within a stream by (seq, index) in the requested direction. Entries that
    /// are equal in stream, timestamp, line and metadata appear once.
    pub lines: Vec<(MatchedLine, Bytes)>,
    /// One message per part that could not be read. Empty if the response is complete.
    pub warnings: Vec<String>,
    /// True if one of the warnings ends when a silent replica responds again. Only the caller's own
    /// member sets it.
    pub has_outage: bool,
    /// Cost of the read.
    pub scanned: ScanStats,
}

/// Returns the memory of selected lines in bytes. Neighbours that share labels count them once.
#[must_use]
pub fn memory_of_lines(lines: &[(MatchedLine, Bytes)]) -> usize {
    let mut bytes = size_of_val(lines);
    for neighbours in lines.chunk_by(|(a, _), (b, _)| a.labels.ptr_eq(&b.labels)) {
        bytes += neighbours.first().map_or(0, |(line, _)| line.labels.heap_bytes());
        bytes += neighbours.iter().map(|(_, text)| text.len()).sum::<usize>();
    }
    bytes
}

/// Request of [`LogReader::samples`].
#[derive(Clone)]
pub struct SamplesRequest {
    /// Tenant whose lines are aggregated, and what is visible of them.
    pub view: View,
    /// Places to read.
    pub scope: ReadScope,
    /// Filter, pipeline and range aggregation.
    pub query: Arc<SampleQuery>,
    /// Adds `detected_level` to entries without a level.
    pub detect_level: bool,
    /// Batches to read.
    pub range: SeqRange,
    /// Windows of the range aggregation.
    pub grid: Grid,
    /// Earliest timestamp to collect, even if a window begins earlier.
    pub from: Timestamp,
    /// For callers that continue after `range.after`: timestamps up to this one were answered as of
    /// that position, so later batches with such timestamps are late. Without it no line is late,
    /// and batches that were trimmed before the first one are not reported as a gap. With it,
    /// backfill is left out.
    pub settled: Option<Timestamp>,
    /// Maximum memory of the response and of its computation, in bytes. The search for duplicates
    /// may take a quarter more.
    pub max_bytes: usize,
}

/// Response to a [`SamplesRequest`].
#[derive(Clone, Debug, Default)]
pub struct SampledSeries {
    /// Partial aggregates of every series with a sample in a window. Entries that are equal in
    /// stream, timestamp, line and metadata count once.
    pub series: Vec<(Labels, Column)>,
    /// The result in place of `series`, if the query asks for a [tally](SampleQuery::tally).
    pub tally: Tally,
    /// All batches up to this one have been scanned.
    pub through: Seq,
    /// The log's clock then: later batches are accepted at or after this time.
    pub watermark: Timestamp,
    /// Batches that were trimmed at the beginning of the range.
    pub gap: Option<Gap>,
    /// Lines in a window that are not later than `settled`, including lines from before `from`.
    pub late: LateLines,
    /// One message per part that could not be read. Empty if the response is complete.
    pub warnings: Vec<String>,
    /// True if one of the warnings ends when a silent replica responds again. Only the caller's own
    /// member sets it.
    pub has_outage: bool,
    /// Cost of the read.
    pub scanned: ScanStats,
}

/// Lines that were accepted after their window had been answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LateLines {
    /// Number of lines.
    pub lines: u64,
    /// Their earliest timestamp; [`Timestamp::MAX`] if there are none.
    pub oldest: Timestamp,
}

impl Default for LateLines {
    fn default() -> Self {
        Self { lines: 0, oldest: Timestamp::MAX }
    }
}

impl std::ops::AddAssign for LateLines {
    fn add_assign(&mut self, more: Self) {
        self.lines += more.lines;
        self.oldest = self.oldest.min(more.oldest);
    }
}

/// Request of [`LogReader::labels`].
#[derive(Clone)]
pub struct LabelsRequest {
    /// Tenant whose streams are read, and what is visible of them.
    pub view: View,
    /// Places to read.
    pub scope: ReadScope,
    /// Selector; `None` selects every stream.
    pub matchers: Option<Arc<Matchers>>,
    /// Earliest timestamp, inclusive.
    pub start: Timestamp,
    /// Latest timestamp, inclusive.
    pub end: Timestamp,
    /// Label whose values are requested; `None` requests the label names.
    pub name: Option<String>,
}

/// Request of [`LogReader::series`] and [`LogReader::stats`].
#[derive(Clone)]
pub struct SeriesRequest {
    /// Tenant whose streams are read, and what is visible of them.
    pub view: View,
    /// Places to read.
    pub scope: ReadScope,
    /// Selectors of which a stream must match one; without any, every stream matches.
    pub matchers: Vec<Arc<Matchers>>,
    /// Earliest timestamp, inclusive.
    pub start: Timestamp,
    /// Latest timestamp, inclusive.
    pub end: Timestamp,
}

/// Totals over streams (`/loki/api/v1/index/stats`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Streams with entries in the range.
    pub streams: u64,
    /// Batches of the log with such entries.
    pub chunks: u64,
    /// Bytes of their lines.
    pub bytes: u64,
    /// Number of entries.
    pub entries: u64,
}

/// Request of [`LogReader::volume`].
#[derive(Clone)]
pub struct VolumeRequest {
    /// Streams and time range.
    pub series: SeriesRequest,
    /// Length of a step in nanoseconds, positive. Steps begin at its multiples. Without it the
    /// whole range is one step.
    pub step: Option<i64>,
}

/// Volume of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamVolume {
    /// The stream.
    pub labels: Labels,
    /// Bytes of lines and structured metadata per step, without empty steps. The key is the end of
    /// the step; the last step ends with the range. Sorted by time.
    pub bytes: Vec<(Timestamp, u64)>,
}

/// Request of [`LogReader::patterns`].
#[derive(Clone)]
pub struct PatternsRequest {
    /// Streams and time range.
    pub series: SeriesRequest,
    /// Length of a step in nanoseconds, positive. Steps begin at its multiples.
    pub step: i64,
    /// Detects the level of entries without one.
    pub detect_level: bool,
    /// Maximum number of patterns.
    pub limit: usize,
}
