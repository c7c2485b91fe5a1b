//! Feeds: each follows one combination of tenants, query, encoding and delay on all logs, and
//! encodes every frame once for all its sessions.
//!
//! The task of a feed lives as long as its [`Feed`] and sleeps until a follow stream has an event
//! or a line is due. A round reads the available events within a bound, merges and encodes the due
//! lines, publishes the frames under one lock and wakes the sessions.
//!
//! A feed that causes many socket writes pauses between rounds ([`Pacer`]).
//!
//! The feed of a query with context follows the selector alone and encodes nothing. Its sessions
//! pick their lines ([`crate::context::live`]). That of the stage `new` does the same with its
//! candidates.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_logql::LogQuery;
use tailwater_logql::context::ContextQuery;
use tailwater_logql::novelty::NewQuery;
use tailwater_model::{Clock, LabelSet, Timestamp};
use tailwater_visibility::{Restriction, View};
use tailwater_wire::frame::{Extras, FrameEncoder, TailEncoding};
use tailwater_wire::log::{FollowEvent, Gap, LogReader, MatchedLine};
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::log_set::LogSetWatch;
use crate::metrics::Metrics;
use crate::resume::TokenCodec;
use crate::tail::checkpoint::Checkpoint;
use crate::tail::delivered::{PortableCheckpoint, SourceKey};
use crate::tail::dropped::trimmed_notice;
use crate::tail::flushed_logs::FlushedLogs;
use crate::tail::follow_budget::FollowReservation;
use crate::tail::follower::{FollowerEvent, LogFollowers};
use crate::tail::frame_buffer::{Frame, FrameBuffer, Gaps};
use crate::tail::losses::{LostLog, LostLogs, settle};
use crate::tail::merge::{MergeCounts, MergedBatch, Merger, PendingLine};
use crate::tail::pacer::Pacer;
use crate::tail::session::EndReason;
use crate::tail::sources::{MAX_SOURCES, SourceId, Sources};
use crate::tail::tenant_labels::TenantLabels;
use crate::tail::unavailable::UnavailableLogs;
use crate::{Error, LogSet};

/// Maximum number of lines in a frame.
pub(crate) const MAX_FRAME_LINES: usize = 100;

/// Length at which a frame is finished, in bytes.
pub(crate) const MAX_FRAME_BYTES: usize = 32 << 10;

/// Maximum number of lines that context adds before the lines of one frame. A session may send them
/// in several parts, and a client that resumes before the last gets them again.
const MAX_FRAME_CONTEXT_LINES: usize = 5000;

/// Length of the lines at which a round stops reading from follow streams, in bytes.
const MAX_ROUND_BYTES: usize = 1 << 20;

/// Identity of a feed. Tails with equal keys share one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct FeedKey {
    /// Sorted, unique, at least one.
    pub(crate) tenants: Vec<FeedTenant>,
    /// Lines are labelled with their tenant.
    pub(crate) names_tenants: bool,
    pub(crate) query: String,
    pub(crate) encoding: TailEncoding,
    pub(crate) delay: Duration,
    /// Frames have notices about unavailable logs.
    pub(crate) notices: bool,
    /// Frames have resume tokens.
    pub(crate) resume: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct FeedTenant {
    pub(crate) view: View,
    pub(crate) detect_level: bool,
}

impl FeedKey {
    /// What the views of all tenants hide.
    pub(crate) fn restriction(&self) -> Option<&Arc<Restriction>> {
        self.tenants.first()?.view.restriction()
    }

    /// Returns true if numbers of trimmed lines would count lines that the tail may not see.
    pub(crate) fn hides_trimmed(&self) -> bool {
        self.restriction().is_some_and(|restriction| restriction.hides_lines())
    }
}

/// The query of a feed.
pub(crate) struct FeedQuery {
    /// Query that the logs evaluate.
    pub(crate) followed: Arc<LogQuery>,
    pub(crate) context: Option<Arc<ContextQuery>>,
    pub(crate) new: Option<Arc<NewQuery>>,
}

impl FeedQuery {
    /// Returns the most lines of a frame that sessions encode. The stage `new` needs whole batches.
    fn stored_frame_lines(&self) -> Option<usize> {
        let of_context =
            self.context.as_ref().map(|context| (MAX_FRAME_CONTEXT_LINES / context.lines).clamp(1, MAX_FRAME_LINES));
        of_context.or(self.new.as_ref().map(|_query| usize::MAX))
    }
}

/// Open feeds.
pub(crate) type Feeds = Mutex<HashMap<FeedKey, Weak<Feed>>>;

/// A shared feed. Dropping the last reference ends its task.
pub(crate) struct Feed {
    key: FeedKey,
    pub(crate) query: Arc<LogQuery>,
    /// If set, `query` is its selector.
    pub(crate) context: Option<Arc<ContextQuery>>,
    /// If set, `query` yields its candidates.
    pub(crate) new: Option<Arc<NewQuery>>,
    pub(crate) sources: Sources,
    log_set: LogSetWatch,
    pub(crate) buffer: Arc<Mutex<FrameBuffer>>,
    /// Maximum memory of the history of a session, in bytes.
    pub(crate) history_bytes: usize,
    opened: Timestamp,
    /// `None`: frames have no resume tokens.
    pub(crate) token_codec: Option<TokenCodec>,
    /// Changes when frames are published, a log is lost or the feed ends.
    pub(crate) published: watch::Receiver<u64>,
    task: AbortHandle,
    feeds: Weak<Feeds>,
    metrics: Metrics,
    next_session: AtomicU64,
    _follows: FollowReservation,
}

/// Dependencies and limits of a feed.
pub(crate) struct FeedOptions {
    pub(crate) follows: FollowReservation,
    pub(crate) log_set: LogSetWatch,
    /// The set from which `log_set` is chosen.
    pub(crate) all_logs: Arc<dyn LogSet>,
    /// True once feeds should end.
    pub(crate) closing: watch::Receiver<bool>,
    pub(crate) query: FeedQuery,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Metrics,
    /// `None`: frames have no resume tokens.
    pub(crate) token_codec: Option<TokenCodec>,
    pub(crate) buffer_bytes: usize,
    pub(crate) merge_bytes: usize,
    pub(crate) history_bytes: usize,
}

impl Feed {
    /// Opens a feed that starts after the newest batch of each log.
    ///
    /// # Errors
    /// The tenants and logs exceed [`MAX_SOURCES`].
    pub(crate) async fn open(key: FeedKey, options: FeedOptions, feeds: Weak<Feeds>) -> Result<Arc<Self>, Error> {
        let opened_at = options.clock.now();
        let lost_logs = options.all_logs.lost_logs();
        let tenants = key.tenants.as_slice().into();
        let query = Arc::clone(&options.query.followed);
        let flushed = FlushedLogs { log_set: options.all_logs, query, tenants, opened_at };
        let opened =
            LogFollowers::open(options.log_set.clone(), flushed, options.closing, options.metrics.clone()).await;
        let (followers, start) = opened.ok_or(Error::TooManySources { limit: MAX_SOURCES })?;
        let sources = followers.sources().clone();
        let merger = Merger::new(start, key.delay, options.merge_bytes);
        let buffer = Arc::new(Mutex::new(FrameBuffer::new(
            merger.checkpoint().clone(),
            followers.unavailable().clone(),
            options.buffer_bytes,
        )));
        let (published_tx, published) = watch::channel(0);
        let task = FeedTask {
            merger,
            counts: MergeCounts::default(),
            tenant_labels: key.names_tenants.then(|| TenantLabels::for_feed(sources.clone())),
            encoder: FrameEncoder::new(key.encoding.clone()),
            buffer: Arc::clone(&buffer),
            published: published_tx,
            clock: options.clock,
            metrics: options.metrics.clone(),
            sources: sources.clone(),
            announced: key.notices.then(|| followers.unavailable().clone()),
            unavailable: followers.unavailable().clone(),
            followers,
            lost_logs,
            gaps: Gaps::default(),
            hides_trimmed: key.hides_trimmed(),
            opened_at,
            token_codec: options.token_codec.clone(),
            source_keys: Arc::new([]),
            stored_frame_lines: options.query.stored_frame_lines(),
        };
        let task = tokio::spawn(task.run()).abort_handle();
        options.metrics.feeds.inc();
        Ok(Arc::new(Self {
            key,
            query: options.query.followed,
            context: options.query.context,
            new: options.query.new,
            sources,
            log_set: options.log_set,
            buffer,
            history_bytes: options.history_bytes,
            opened: opened_at,
            token_codec: options.token_codec,
            published,
            task,
            feeds,
            metrics: options.metrics,
            next_session: AtomicU64::new(1),
            _follows: options.follows,
        }))
    }

    pub(crate) fn key(&self) -> &FeedKey {
        &self.key
    }

    /// Returns true if only its sessions know which of its lines match.
    pub(crate) fn is_filtered_by_sessions(&self) -> bool {
        self.context.is_some() || self.new.is_some()
    }

    pub(crate) fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Returns the logs that the feed follows, or will once they respond.
    pub(crate) fn logs(&self) -> Arc<[Arc<dyn LogReader>]> {
        Arc::clone(&self.log_set.borrow())
    }

    /// Time at which the feed was opened. Sources that join later start at the position that their
    /// log had at this time.
    pub(crate) fn opened(&self) -> Timestamp {
        self.opened
    }

    /// Adds the sources' keys to a checkpoint of this feed.
    pub(crate) fn portable(&self, checkpoint: Checkpoint) -> PortableCheckpoint {
        PortableCheckpoint::new(source_keys_of(&self.sources), checkpoint)
    }

    pub(crate) fn session_number(&self) -> u64 {
        self.next_session.fetch_add(1, Ordering::Relaxed)
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.task.abort();
        self.metrics.feeds.dec();
        if let Some(feeds) = self.feeds.upgrade() {
            let mut feeds = feeds.lock();
            // The key may already belong to a new feed.
            if feeds.get(&self.key).is_some_and(|feed| feed.strong_count() == 0) {
                feeds.remove(&self.key);
            }
        }
    }
}

/// State of a feed's task.
struct FeedTask {
    followers: LogFollowers,
    lost_logs: watch::Receiver<LostLogs>,
    merger: Merger,
    counts: MergeCounts,
    tenant_labels: Option<TenantLabels>,
    encoder: FrameEncoder,
    buffer: Arc<Mutex<FrameBuffer>>,
    published: watch::Sender<u64>,
    clock: Arc<dyn Clock>,
    metrics: Metrics,
    sources: Sources,
    /// Gaps since the last frame.
    gaps: Gaps,
    /// See [`FeedKey::hides_trimmed`].
    hides_trimmed: bool,
    opened_at: Timestamp,
    token_codec: Option<TokenCodec>,
    /// Keys of the sources, updated only for resume tokens.
    source_keys: Arc<[SourceKey]>,
    /// Logs unavailable after the last round.
    unavailable: UnavailableLogs,
    /// Unavailable logs according to the notices sent so far. `None`: frames have no notices.
    announced: Option<UnavailableLogs>,
    /// See [`FeedQuery::stored_frame_lines`].
    stored_frame_lines: Option<usize>,
}

/// Returns the keys of a feed's sources, ordered by ID.
fn source_keys_of(sources: &Sources) -> Arc<[SourceKey]> {
    sources
        .iter()
        .map(|(_, source)| SourceKey { log: source.reader.log_id(), tenant: source.view.tenant().clone() })
        .collect()
}

/// Result of waiting for events.
enum Received {
    /// Length of the received lines in bytes, possibly 0.
    Bytes(usize),
    /// No events or lines will follow.
    Ended,
    /// The feed cannot continue.
    Failed(Error),
}

impl FeedTask {
    async fn run(mut self) {
        let mut pacer = Pacer::new(Instant::now());
        let reason = loop {
            let is_full = match self.receive().await {
                Received::Bytes(received) => self.receive_ready(received),
                Received::Ended => break EndReason::IngestersGone,
                Received::Failed(error) => break EndReason::Failed(error.to_string()),
            };
            let sessions = self.emit_due();
            if let Some(pause) = pacer.pause_after(sessions, Instant::now()) {
                tokio::time::sleep(pause).await;
            } else if is_full {
                // Lets sessions send before the next round is encoded.
                tokio::task::yield_now().await;
            } else {
                // Usually the next round must wait anyway. A yield would wake another worker.
                tokio::task::coop::consume_budget().await;
            }
        };
        self.buffer.lock().end(reason);
        self.published.send_modify(|_| {});
    }

    /// Waits for an event or a due line. Returns [`Received::Ended`] if no events can follow and no
    /// lines are pending.
    async fn receive(&mut self) -> Received {
        let due = self.merger.next_due().map(|due| Instant::now() + due.since(self.clock.now()));
        tokio::select! {
            biased;
            event = self.followers.next() => match event {
                FollowerEvent::Ended => match due {
                    Some(due) => { tokio::time::sleep_until(due).await; Received::Bytes(0) }
                    None => Received::Ended,
                },
                event => self.apply(event),
            },
            // Each session reports for itself. Waking them here spares each a wait per frame.
            Ok(()) = self.lost_logs.changed() => {
                self.published.send_modify(|_| {});
                Received::Bytes(0)
            },
            () = async { match due { Some(due) => tokio::time::sleep_until(due).await, None => std::future::pending().await } } => Received::Bytes(0),
        }
    }

    /// Receives available events, up to [`MAX_ROUND_BYTES`]. Returns true if that is reached.
    fn receive_ready(&mut self, mut received: usize) -> bool {
        use futures_util::FutureExt as _;
        while received < MAX_ROUND_BYTES {
            // Events that end the feed are returned again by the next call.
            match self.followers.next().now_or_never() {
                None | Some(FollowerEvent::Ended | FollowerEvent::TooManySources) => break,
                Some(event) => match self.apply(event) {
                    Received::Bytes(more) => received += more.max(1),
                    Received::Ended | Received::Failed(_) => break,
                },
            }
        }
        received >= MAX_ROUND_BYTES
    }

    fn apply(&mut self, event: FollowerEvent) -> Received {
        match event {
            FollowerEvent::Event(source, event) => return Received::Bytes(self.apply_event(source, event)),
            FollowerEvent::Started(sources, start) => {
                sources.into_iter().for_each(|source| self.merger.start_source(source, start.after));
                self.gaps.uncounted += u64::from(start.is_doubtful);
            }
            FollowerEvent::AvailabilityChanged => {}
            FollowerEvent::TooManySources => return Received::Failed(Error::TooManySources { limit: MAX_SOURCES }),
            FollowerEvent::Ended => return Received::Ended,
        }
        Received::Bytes(0)
    }

    fn apply_event(&mut self, source: SourceId, event: FollowEvent) -> usize {
        match event {
            FollowEvent::Lines(batch) => {
                self.merger.push_batch(source, &batch);
                batch.text.len() + batch.lines.len() * size_of::<PendingLine>()
            }
            FollowEvent::Idle { through, .. } => {
                self.merger.advance(source, through);
                0
            }
            FollowEvent::Unavailable { .. } => 0,
            FollowEvent::Gap(Gap { range, lines }) => {
                if let Some(source) = self.sources.get(source) {
                    let (log, tenant) = (source.reader.log_id(), source.view.tenant());
                    let (after, through) = (range.after.get(), range.through.get());
                    tracing::warn!(%log, %tenant, after, through, lines, "a tail may have missed lines from a WAL");
                }
                self.gaps += Gaps {
                    counted: u64::from(lines > 0),
                    uncounted: u64::from(lines == 0),
                    lines: if self.hides_trimmed { 0 } else { lines },
                };
                self.metrics.trimmed_lines.inc_by(lines);
                self.merger.advance(source, range.through);
                0
            }
        }
    }

    /// Emits all due lines. Returns the number of sessions if there were any.
    fn emit_due(&mut self) -> usize {
        let now = self.clock.now();
        let source_count = self.merger.checkpoint().start.len();
        let merged = self.merger.drain_due(now);
        // Resumed sessions may be waiting for a source.
        let has_new_sources = merged.after.start.len() > source_count;
        let keep_entries = self.buffer.lock().has_dropping_sessions();
        self.unavailable = self.followers.unavailable().clone();
        let frames = match self.stored_frame_lines {
            None => self.encode(&merged, keep_entries, now),
            Some(frame_lines) => self.stored_frames(&merged, frame_lines),
        };
        let published = !frames.is_empty();
        let counts = self.merger.counts();
        self.metrics.late_lines.inc_by(counts.late - self.counts.late);
        self.metrics.forced_lines.inc_by(counts.forced - self.counts.forced);
        self.counts = counts;
        let (next, sessions) = {
            let mut buffer = self.buffer.lock();
            let next = buffer.publish(frames, merged.after, self.merger.pending_lines(), self.unavailable.clone());
            (next, buffer.sessions())
        };
        if published || has_new_sources {
            self.published.send_replace(next);
        }
        if published { sessions } else { 0 }
    }

    fn encode(&mut self, merged: &MergedBatch, keep_entries: bool, now: Timestamp) -> Vec<Frame> {
        let mut frames = Vec::new();
        let mut first = 0;
        for (i, pending) in merged.lines.iter().enumerate() {
            if i == first {
                self.encoder.reserve((merged.lines.len() - i).min(MAX_FRAME_LINES), MAX_FRAME_BYTES);
            }
            let labels = labels_of(&mut self.tenant_labels, pending);
            self.encoder.push(pending.line().timestamp, pending.text(), &labels);
            let last = i + 1 == merged.lines.len();
            if last || self.encoder.lines() >= MAX_FRAME_LINES || self.encoder.len_bytes() >= MAX_FRAME_BYTES {
                let checkpoint = if last { merged.after.clone() } else { merged.checkpoint_at(pending.key) };
                frames.push(self.frame(&merged.lines[first..=i], checkpoint, keep_entries, now));
                first = i + 1;
            }
        }
        let has_changes = self.announced.as_ref().is_some_and(|announced| *announced != self.unavailable);
        if frames.is_empty() && (self.gaps.any() || has_changes) {
            frames.push(self.frame(&[], merged.after.clone(), keep_entries, now));
        }
        self.metrics.frames.inc_by(frames.len() as u64);
        self.metrics.encoded_lines.inc_by(merged.lines.len() as u64);
        frames
    }

    fn frame(&mut self, lines: &[PendingLine], checkpoint: Checkpoint, keep_entries: bool, now: Timestamp) -> Frame {
        let gaps = std::mem::take(&mut self.gaps);
        let dropped = if gaps.any() { vec![trimmed_notice(gaps.lines, now)] } else { Vec::new() };
        let notices = match &mut self.announced {
            Some(before) => self.unavailable.changes_since(&std::mem::replace(before, self.unavailable.clone())),
            None => Vec::new(),
        };
        let lost_logs = self.lost_logs.borrow().clone();
        let token = self.token(&checkpoint, lost_logs.as_deref());
        let extras = Extras { notices: &notices, resume: token.as_deref(), resumed: None };
        let bytes = self.encoder.finish(&dropped, &extras);
        let entries = if keep_entries {
            let entry = |pending: &PendingLine| {
                (pending.line().timestamp, labels_of(&mut self.tenant_labels, pending).into_owned())
            };
            lines.iter().map(entry).collect()
        } else {
            Vec::new()
        };
        let accepted_at = lines.iter().map(|pending| pending.line().accepted_at).min();
        let lines = u32::try_from(lines.len()).unwrap_or(u32::MAX);
        Frame {
            bytes,
            lines,
            accepted_at,
            checkpoint,
            entries,
            gaps,
            unavailable: self.unavailable.clone(),
            token,
            lost_logs,
            stored: None,
        }
    }

    /// Divides lines into frames that the sessions encode.
    fn stored_frames(&mut self, merged: &MergedBatch, frame_lines: usize) -> Vec<Frame> {
        let mut frames = Vec::new();
        let mut rest = &merged.lines[..];
        while !rest.is_empty() {
            let lines = rest.split_off(..frame_lines.min(rest.len())).unwrap_or_default();
            let checkpoint = match lines.last() {
                Some(last) if !rest.is_empty() => merged.checkpoint_at(last.key),
                _ => merged.after.clone(),
            };
            frames.push(self.stored_frame(lines, checkpoint));
        }

        let has_changes = self.announced.as_ref().is_some_and(|announced| *announced != self.unavailable);
        if frames.is_empty() && (self.gaps.any() || has_changes) {
            frames.push(self.stored_frame(&[], merged.after.clone()));
        }
        if let Some(announced) = &mut self.announced {
            announced.clone_from(&self.unavailable);
        }
        frames
    }

    fn stored_frame(&mut self, pending: &[PendingLine], checkpoint: Checkpoint) -> Frame {
        let mut lines = Vec::with_capacity(pending.len());
        for pending in pending {
            let labels = labels_of(&mut self.tenant_labels, pending).into_owned();
            lines.push((MatchedLine { labels, ..pending.line().clone() }, pending.shared_text()));
        }

        Frame {
            bytes: bytes::Bytes::new(),
            lines: u32::try_from(lines.len()).unwrap_or(u32::MAX),
            accepted_at: lines.iter().map(|(line, _)| line.accepted_at).min(),
            checkpoint,
            entries: Vec::new(),
            gaps: std::mem::take(&mut self.gaps),
            unavailable: self.unavailable.clone(),
            token: None,
            lost_logs: None,
            stored: Some(lines.into()),
        }
    }

    /// Returns the resume token of a frame, which is the same for all sessions.
    fn token(&mut self, checkpoint: &Checkpoint, lost_logs: Option<&[LostLog]>) -> Option<Arc<str>> {
        let token_codec = self.token_codec.as_ref()?;
        if self.source_keys.len() != self.sources.len() {
            self.source_keys = source_keys_of(&self.sources);
        }
        let settled = lost_logs.map(settle);
        token_codec.encode_checkpoint(self.opened_at, &self.source_keys, checkpoint, settled.as_ref()).map(Arc::from)
    }
}

/// Returns the labels of a line, with its tenant if the feed has several.
fn labels_of<'a>(tenant_labels: &mut Option<TenantLabels>, pending: &'a PendingLine) -> Cow<'a, LabelSet> {
    let labels = &pending.line().labels;
    match tenant_labels {
        None => Cow::Borrowed(labels),
        Some(tenant_labels) => Cow::Owned(tenant_labels.add(pending.key.source(), labels)),
    }
}
