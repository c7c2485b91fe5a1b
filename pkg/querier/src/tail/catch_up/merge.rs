//! Reads several sources at once, and yields their lines in the order of acceptance.
//!
//! Invariants:
//! * A push is passed on when no readable source can have an earlier one. Sources that do not
//!   respond delay the others only briefly.
//! * A push that is partly sent is finished first, because a token has room for only one.
//! * A chunk is about one frame, so that the position of each source is exact after each frame.
//! * A catch-up without lines waits for memory before it reads. One that has lines never waits, so
//!   catch-ups cannot deadlock. Neither does a read keep memory while its log or store is silent.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tailwater_memory::Holding;
use tokio::time::{Instant, timeout_at};

use super::source_read::SourceRead;
use super::unread::Unread;
use crate::cursor::{CursorLimits, Gap, LOG_TIMEOUT, MAX_READ_AHEAD_BYTES};
use crate::tail::feed::{MAX_FRAME_BYTES, MAX_FRAME_LINES};
use crate::tail::log_access::LogAccess;
use crate::tail::replay::{ReplayedLines, with_tenant_label};
use crate::tail::tenant_labels::TenantLabels;

/// Length of the text that is read from the logs of all sources at a time, in bytes.
const MAX_CHUNK_BYTES: usize = 1 << 20;

/// Minimum length of text read from a source at a time, in bytes.
const MIN_SOURCE_BYTES: usize = 16 << 10;

/// Maximum number of sources that are read at once, besides those that have failed.
const MAX_CONCURRENT_READS: usize = 32;

/// Memory of the lines of all sources, in bytes.
const CHUNK_MEMORY: usize = 2 * MAX_CHUNK_BYTES;

/// Time without a response after which a read returns its memory.
const SILENCE: Duration = Duration::from_secs(1);

/// The handling of sources that cannot be read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    /// Unreachable sources that the feed does not follow are reported as lost.
    pub(crate) is_last_attempt: bool,
    /// Batches in an unavailable store may be left for later.
    pub(crate) may_defer: bool,
}

/// Result of a read.
#[derive(Debug, Default)]
pub(crate) struct CatchUpChunk {
    pub(crate) lines: ReplayedLines,
    /// They must be reported before the next token.
    pub(crate) gaps: Vec<Gap>,
    /// Lines that the positions have passed unread. The next token must keep them.
    pub(crate) deferred: Vec<Unread>,
    /// The reason why a source has begun to wait for the store.
    pub(crate) store_failure: Option<Arc<str>>,
}

impl CatchUpChunk {
    fn has_content(&self) -> bool {
        !self.lines.is_empty() || !self.gaps.is_empty() || !self.deferred.is_empty() || self.store_failure.is_some()
    }
}

/// The state of the memory of a catch-up.
enum Memory {
    /// It covers the lines that the sources have, and no read.
    Settled(Holding),
    Awaited(BoxFuture<'static, Holding>),
    /// It covers a read until a time.
    Reading(Holding, Instant),
    /// It covers the lines, while a read goes on.
    Silent(Holding),
}

/// See the module documentation.
pub(crate) struct MergedSources {
    sources: Vec<SourceRead>,
    memory: Memory,
    tenant_labels: Option<TenantLabels>,
}

impl MergedSources {
    pub(crate) fn new(logs: &LogAccess, sources: Vec<Unread>) -> Self {
        let memory = Memory::Settled(logs.feed.memory.read());
        Self {
            sources: sources.into_iter().map(SourceRead::new).collect(),
            memory,
            tenant_labels: logs.labels_by_tenant(),
        }
    }

    pub(crate) fn extend(&mut self, sources: Vec<Unread>) {
        self.sources.retain(|source| !source.is_finished());
        self.sources.extend(sources.into_iter().map(SourceRead::new));
    }

    /// Returns the position of each source, and whether it has been read to its end.
    pub(crate) fn positions(&self) -> impl Iterator<Item = (&Unread, bool)> {
        self.sources.iter().map(|source| (&source.unread, source.is_finished()))
    }

    pub(crate) fn waits_for_store(&self) -> bool {
        self.sources.iter().any(SourceRead::waits_for_store)
    }

    /// Returns the next lines or news, or `None` when everything has been read. Cancel-safe.
    pub(crate) async fn read(&mut self, logs: &LogAccess, policy: Policy) -> Option<CatchUpChunk> {
        loop {
            let mut chunk = CatchUpChunk { lines: self.take_lines(logs), ..CatchUpChunk::default() };
            if chunk.has_content() {
                return Some(chunk);
            }
            if self.sources.iter().all(SourceRead::is_finished) {
                return None;
            }

            self.read_within_memory(logs, policy, &mut chunk).await;
            if chunk.has_content() {
                return Some(chunk);
            }
        }
    }

    async fn read_within_memory(&mut self, logs: &LogAccess, policy: Policy, chunk: &mut CatchUpChunk) {
        match &mut self.memory {
            Memory::Settled(_) if self.sources.iter().all(SourceRead::is_ready_to_wait) => {
                self.memory = Memory::Awaited(Box::pin(logs.feed.memory.reserve(CHUNK_MEMORY)));
            }
            Memory::Awaited(reservation) => self.memory = Memory::Reading(reservation.await, Instant::now() + SILENCE),
            Memory::Reading(_, until) => {
                let has_response = timeout_at(*until, self.read_any_source(logs, policy, chunk)).await.is_ok();
                self.settle_memory(logs, if has_response { Memory::Settled } else { Memory::Silent });
            }
            Memory::Settled(_) | Memory::Silent(_) => {
                self.read_any_source(logs, policy, chunk).await;
                self.settle_memory(logs, Memory::Settled);
            }
        }
    }

    /// Holds only the memory of the lines that the sources have.
    fn settle_memory(&mut self, logs: &LogAccess, state: fn(Holding) -> Memory) {
        let mut holding = match std::mem::replace(&mut self.memory, Memory::Silent(logs.feed.memory.read())) {
            Memory::Settled(holding) | Memory::Reading(holding, _) | Memory::Silent(holding) => holding,
            Memory::Awaited(_) => logs.feed.memory.read(),
        };
        // Cursors hold the memory of what they read ahead.
        holding.set(self.sources.iter().map(SourceRead::memory).sum::<usize>().min(CHUNK_MEMORY));
        self.memory = state(holding);
    }

    /// Waits until one of the sources without a next line has had a response.
    async fn read_any_source(&mut self, logs: &LogAccess, policy: Policy, chunk: &mut CatchUpChunk) {
        let count = self.sources.iter().filter(|source| !source.is_finished()).count().max(1);
        let limits = CursorLimits {
            chunk_bytes: (MAX_CHUNK_BYTES / count).max(MIN_SOURCE_BYTES),
            read_ahead_bytes: MAX_READ_AHEAD_BYTES / count,
            log_timeout: LOG_TIMEOUT,
        };

        poll_fn(|context| {
            let mut reads = 0;
            for source in self.sources.iter_mut().filter(|source| source.needs_read()) {
                reads += usize::from(!source.is_waiting());
                if reads > MAX_CONCURRENT_READS && !source.is_waiting() {
                    continue;
                }
                if source.poll_read(context, logs, (policy, limits), chunk).is_ready() {
                    return Poll::Ready(());
                }
            }
            Poll::Pending
        })
        .await;
    }

    /// Returns the index of the source whose line is next, unless a read must come first.
    fn next_source(&self) -> Option<usize> {
        if let Some(index) = self.sources.iter().position(|source| source.unread.partial.is_some()) {
            return self.sources[index].next_accepted_at().map(|_time| index);
        }
        if self.sources.iter().any(SourceRead::holds_others_back) {
            return None;
        }

        let sources = self.sources.iter().enumerate();
        sources.filter_map(|(index, source)| Some((source.next_accepted_at()?, index))).min().map(|(_, index)| index)
    }

    fn take_lines(&mut self, logs: &LogAccess) -> ReplayedLines {
        // The stage `new` judges whole pushes, and sends few of their lines.
        let needs_whole_pushes = logs.feed.new.is_some();
        let max_bytes = if needs_whole_pushes { MAX_CHUNK_BYTES } else { MAX_FRAME_BYTES };
        let max_lines = logs.feed.stored_frame_lines.unwrap_or(MAX_FRAME_LINES);

        let mut lines = ReplayedLines::new();
        let mut bytes = 0;
        while lines.len() < max_lines
            && bytes < max_bytes
            && let Some(index) = self.next_source()
        {
            let source = &mut self.sources[index];
            let tenant = logs.tenant_index(&source.unread.source_key.tenant);
            while let Some((line, text)) = source.take_line() {
                let line = with_tenant_label(&mut self.tenant_labels, tenant, line);
                bytes += text.len() + line.labels.heap_bytes();
                lines.push_back((line, text));

                let is_full = lines.len() >= max_lines || bytes >= max_bytes;
                if source.unread.partial.is_none() || (is_full && !needs_whole_pushes) {
                    break;
                }
            }
        }
        lines
    }
}
