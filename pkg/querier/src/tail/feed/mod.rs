//! Feeds: each follows one combination of tenants, query, encoding and delay on all logs, and
//! encodes every frame once for all its sessions.
//!
//! The [`task`] of a feed lives as long as its [`Feed`].
//!
//! The feed of a query with context follows the selector alone and encodes nothing. Its sessions
//! pick their lines ([`crate::context::live`]). That of the stage `new` does the same with its
//! candidates.

mod task;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_logql::LogQuery;
use tailwater_logql::context::ContextQuery;
use tailwater_logql::novelty::NewQuery;
use tailwater_memory::TailShare;
use tailwater_model::{Clock, Timestamp};
use tailwater_visibility::{Restriction, View};
use tailwater_wire::frame::TailEncoding;
use tailwater_wire::log::{FollowPurpose, LogReader};
use tokio::sync::watch;
use tokio::task::AbortHandle;

use self::task::FeedTask;
use crate::Error;
use crate::cursor::Tiers;
use crate::log_set::LogSetWatch;
use crate::metrics::Metrics;
use crate::resume::TokenCodec;
use crate::tail::checkpoint::Checkpoint;
use crate::tail::delivered::{PortableCheckpoint, SourceKey};
use crate::tail::follow_budget::FollowReservation;
use crate::tail::frame_buffer::FrameBuffer;
use crate::tail::lag::EvaluationLag;
use crate::tail::sources::Sources;

/// Maximum number of lines in a frame.
pub(crate) const MAX_FRAME_LINES: usize = 100;

/// Length at which a frame is finished, in bytes.
pub(crate) const MAX_FRAME_BYTES: usize = 32 << 10;

/// Maximum number of lines that context adds before the lines of one frame. A session may send them
/// in several parts, and a client that resumes before the last gets them again.
const MAX_FRAME_CONTEXT_LINES: usize = 5000;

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
    /// An alert shares no feed with clients, whose load would delay it.
    pub(crate) purpose: FollowPurpose,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct FeedTenant {
    pub(crate) view: View,
    pub(crate) detect_level: bool,
}

impl FeedKey {
    /// Returns the restriction that the views of all tenants share.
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
    /// See [`FeedQuery::stored_frame_lines`].
    pub(crate) stored_frame_lines: Option<usize>,
    pub(crate) sources: Sources,
    log_set: LogSetWatch,
    pub(crate) buffer: Arc<Mutex<FrameBuffer>>,
    /// Maximum memory of the history of a session, in bytes.
    pub(crate) history_bytes: usize,
    pub(crate) memory: TailShare,
    pub(crate) lag: EvaluationLag,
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
    pub(crate) tiers: Arc<Tiers>,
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
    pub(crate) memory: TailShare,
}

impl Feed {
    /// Opens a feed that starts after the newest batch of each log.
    ///
    /// # Errors
    /// The tenants and logs exceed [`MAX_SOURCES`](crate::tail::sources::MAX_SOURCES).
    pub(crate) async fn open(key: FeedKey, options: FeedOptions, feeds: Weak<Feeds>) -> Result<Arc<Self>, Error> {
        let task = FeedTask::open(&key, &options).await?;
        let sources = task.sources.clone();
        let buffer = Arc::clone(&task.buffer);
        let published = task.published.subscribe();
        let opened_at = task.opened_at;
        let lag = task.followers.lag.clone();

        let task = tokio::spawn(task.run()).abort_handle();
        options.metrics.feeds.inc();
        Ok(Arc::new(Self {
            key,
            stored_frame_lines: options.query.stored_frame_lines(),
            query: options.query.followed,
            context: options.query.context,
            new: options.query.new,
            sources,
            log_set: options.log_set,
            buffer,
            history_bytes: options.history_bytes,
            memory: options.memory,
            lag,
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

/// Returns the keys of a feed's sources, ordered by ID.
fn source_keys_of(sources: &Sources) -> Arc<[SourceKey]> {
    sources
        .iter()
        .map(|(_, source)| SourceKey { log: source.reader.log_id(), tenant: source.view.tenant().clone() })
        .collect()
}
