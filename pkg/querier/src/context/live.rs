//! Context in the live part of a tail, whose feed follows all lines of the selected streams.
//!
//! Each stream has a *window*: its last unsent lines, and the number of lines that its last match
//! still lacks. A window follows from the last 2N lines of its stream, so it is only a cache. The
//! *past* of a window, which is the lines before its first, is read when it matters:
//!
//! * for a match with fewer than N lines before it in the window;
//! * for any line of a stream whose last match may still lack lines ([`Unfinished`]).
//!
//! Invariants:
//! * Windows take at most [`MAX_WINDOW_BYTES`] before lines are added. Eviction loses no context.
//! * [`ContextProgress`] is all that a resumed tail needs besides its position.
//! * A past that cannot be read holds no match back for longer than [`PAST_TIMEOUT`], and is
//!   reported.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use tailwater_model::{Limits, Seq, Timestamp};
use tailwater_wire::log::{Direction, MatchedLine};

use super::judge::Judge;
use super::neighbours::{Anchors, Neighbours, Search};
use super::{ContextReader, Line, StreamKey, memory_of};
use crate::tail::replay::PendingRead;

/// Time before a match in which earlier lines are looked for.
const LOOK_BACK: Duration = Duration::from_secs(3600);

/// Timeout of the reads of pasts.
const PAST_TIMEOUT: Duration = Duration::from_secs(10);

/// Memory of a tail's windows at which the least recently used half is evicted. Tests use little.
const MAX_WINDOW_BYTES: usize = if cfg!(test) { 3000 } else { 8 << 20 };

/// Maximum number of streams that [`Unfinished`] names.
const MAX_UNFINISHED: usize = 10_000;

/// The matches that a tail has sent, and the context that they lack. Part of resume tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ContextProgress {
    /// The history had all matches since this timestamp.
    pub(crate) history_since: Timestamp,
    /// Matches that were accepted since this time are live.
    pub(crate) live_since: Timestamp,
    pub(crate) unfinished: Unfinished,
}

/// Streams whose last match may lack lines after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Unfinished {
    /// By [`StreamKey::id`].
    Streams(BTreeSet<u64>),
    /// There were too many to name.
    Any,
}

impl ContextProgress {
    /// Returns the progress of a tail that begins at a time, and holds lines back for `delay`.
    pub(crate) fn new(now: Timestamp, delay: Duration) -> Self {
        let live_since = now.saturating_sub(delay);
        Self { history_since: Timestamp::MAX, live_since, unfinished: Unfinished::Streams(BTreeSet::new()) }
    }

    fn may_be_unfinished(&self, stream: StreamKey) -> bool {
        self.unfinished == Unfinished::Any || self.names(stream)
    }

    fn names(&self, stream: StreamKey) -> bool {
        matches!(&self.unfinished, Unfinished::Streams(streams) if streams.contains(&stream.id()))
    }

    fn set_unfinished(&mut self, stream: StreamKey, is_unfinished: bool) {
        let Unfinished::Streams(streams) = &mut self.unfinished else { return };
        if !is_unfinished {
            streams.remove(&stream.id());
        } else if streams.len() < MAX_UNFINISHED {
            streams.insert(stream.id());
        } else {
            self.unfinished = Unfinished::Any;
        }
    }
}

impl StreamKey {
    /// Returns a number for resume tokens.
    fn id(self) -> u64 {
        self.hash.wrapping_add(self.tenant as u64)
    }
}

/// See the module documentation.
struct Window {
    /// The first line that the window has seen.
    first: MatchedLine,
    past: Past,
    /// At most N stored lines, oldest first.
    unsent: VecDeque<Line>,
    /// Number of lines that the last match lacks.
    missing: usize,
    /// Number of the last [`LiveContext::prepare`] with a line of the stream.
    used: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Past {
    Unknown,
    Read,
    /// The past has no effect, or was unreadable.
    Ignored,
}

impl Window {
    fn memory(&self) -> usize {
        size_of::<Self>() + self.first.labels.heap_bytes() + self.unsent.iter().map(memory_of).sum::<usize>()
    }
}

/// The pasts of some streams.
pub(crate) struct Pasts {
    streams: Vec<StreamKey>,
    /// `None`: the reads failed.
    found: Option<Neighbours>,
}

/// The context of one tail.
pub(crate) struct LiveContext {
    reader: ContextReader,
    judge: Judge,
    progress: ContextProgress,
    windows: HashMap<StreamKey, Window>,
    /// Sum of [`Window::memory`].
    bytes: usize,
    /// For each prepared line that has not been added, the match that it yields.
    matches: VecDeque<Option<Line>>,
    /// Number of calls of [`LiveContext::prepare`].
    round: u64,
}

impl LiveContext {
    pub(crate) fn new(reader: ContextReader, progress: ContextProgress) -> Self {
        let judge = Judge::new(&reader);
        Self { reader, judge, progress, windows: HashMap::new(), bytes: 0, matches: VecDeque::new(), round: 0 }
    }

    pub(crate) fn reader(&self) -> &ContextReader {
        &self.reader
    }

    pub(crate) fn progress(&self) -> &ContextProgress {
        &self.progress
    }

    /// Records the history, which has all matches since a timestamp.
    pub(crate) fn on_history(&mut self, since: Timestamp, streams: &BTreeSet<StreamKey>) {
        self.progress.history_since = since;
        for stream in streams {
            self.progress.set_unfinished(*stream, true);
        }
    }

    /// Forgets the windows, because the next lines do not follow theirs.
    pub(crate) fn on_gap(&mut self) {
        self.windows.clear();
        self.bytes = 0;
    }

    /// Judges the lines that are added next. Returns a read whose result [`LiveContext::on_pasts`]
    /// must get before that.
    pub(crate) fn prepare(&mut self, lines: &VecDeque<Line>) -> Option<PendingRead<Pasts>> {
        self.evict();
        self.round += 1;

        let mut seen: HashMap<StreamKey, usize> = HashMap::new();
        let mut firsts = HashMap::new();
        for stored in lines {
            let found = self.judge.match_of(stored);
            let stream = self.reader.stream_of(&stored.0);
            let window = self.windows.entry(stream).or_insert_with(|| {
                let first = stored.0.clone();
                let window = Window { first, past: Past::Unknown, unsent: VecDeque::new(), missing: 0, used: 0 };
                self.bytes += window.memory();
                window
            });
            window.used = self.round;

            if window.past == Past::Unknown {
                let before = seen.entry(stream).or_insert(window.unsent.len());
                if self.progress.may_be_unfinished(stream) || (found.is_some() && *before < self.reader.query.lines) {
                    firsts.insert(stream, window.first.clone());
                    window.past = Past::Ignored;
                } else if found.is_some() {
                    window.past = Past::Ignored;
                }
                *before += 1;
            }
            self.matches.push_back(found);
        }

        (!firsts.is_empty()).then(|| self.read_pasts(firsts))
    }

    fn evict(&mut self) {
        if self.bytes <= MAX_WINDOW_BYTES {
            return;
        }

        let mut by_use: Vec<_> = self.windows.iter().map(|(stream, window)| (window.used, *stream)).collect();
        by_use.sort_unstable();
        for (_, stream) in by_use {
            if self.bytes <= MAX_WINDOW_BYTES / 2 {
                break;
            }
            self.bytes -= self.windows.remove(&stream).map_or(0, |window| window.memory());
            self.reader.querier.metrics().context_evictions.inc();
        }
    }

    fn read_pasts(&self, firsts: HashMap<StreamKey, MatchedLine>) -> PendingRead<Pasts> {
        let reader = self.reader.clone();
        let mut oldest = firsts.values().map(|first| first.timestamp).min().unwrap_or(Timestamp::MAX);
        if firsts.keys().any(|stream| self.progress.may_be_unfinished(*stream)) {
            // A stream may have been quiet ever since its match.
            oldest = oldest.min(self.progress.history_since).min(self.progress.live_since);
        }

        Box::pin(async move {
            let anchors_of = |(stream, first): (&StreamKey, &MatchedLine)| {
                (*stream, Anchors { labels: reader.stream_labels(&first.labels), timestamps: [first.timestamp].into() })
            };
            let anchors = firsts.iter().map(anchors_of).collect();
            let exists = |_, stream, line: &MatchedLine| firsts.get(&stream).is_none_or(|first| precedes(line, first));
            let range = reader.look_back_from(oldest)..=Timestamp::MAX;
            let search = Search { reader: &reader, anchors: &anchors, range, exists: &exists, found: Mutex::default() };

            let read =
                tokio::time::timeout(PAST_TIMEOUT, search.run(Direction::Backward, 2 * reader.query.lines)).await;
            let found = matches!(read, Ok(Ok(()))).then(|| search.found.into_inner());
            Pasts { streams: firsts.keys().copied().collect(), found }
        })
    }

    /// Puts the pasts into their windows. Returns false if lines of them may be missing.
    pub(crate) fn on_pasts(&mut self, pasts: Pasts) -> bool {
        let Some(mut found) = pasts.found else { return false };

        for stream in pasts.streams {
            let past = found.streams.remove(&stream).unwrap_or_default();
            self.on_past(stream, past.into_values().flatten().collect());
        }
        found.warnings.is_empty()
    }

    fn on_past(&mut self, stream: StreamKey, mut past: Vec<Line>) {
        let Some(window) = self.windows.get_mut(&stream) else { return };
        let lines = self.reader.query.lines;
        self.bytes -= window.memory();

        if let Some(at) = past.iter().rposition(|stored| self.judge.match_of(stored).is_some()) {
            let (last_match, _) = &past[at];
            let is_sent = self.progress.names(stream)
                || last_match.timestamp >= self.progress.history_since
                || last_match.accepted_at >= self.progress.live_since;
            let sent_after = if is_sent { lines } else { 0 };

            if window.unsent.is_empty() {
                window.missing = sent_after.saturating_sub(past.len() - at - 1);
            }
            past.drain(..past.len().min(at + 1 + sent_after));
        }
        for stored in past.into_iter().rev().take(lines.saturating_sub(window.unsent.len())) {
            window.unsent.push_front(stored);
        }

        window.past = Past::Read;
        self.bytes += window.memory();
        self.progress.set_unfinished(stream, window.missing > 0);
    }

    /// Takes the next prepared line, and passes the lines that are due with it to `send`.
    pub(crate) fn add(&mut self, stored: &Line, mut send: impl FnMut(Line)) {
        let found = self.matches.pop_front().flatten();
        let (line, text) = stored;
        let stream = self.reader.stream_of(line);
        let Some(window) = self.windows.get_mut(&stream) else { return };
        let lines = self.reader.query.lines;

        if let Some(found) = found {
            for before in window.unsent.drain(..) {
                self.bytes -= memory_of(&before);
                send(self.judge.context_of(&before));
            }
            send(found);
            window.missing = lines;
            self.progress.set_unfinished(stream, true);
        } else if window.past == Past::Read && precedes(line, &window.first) {
            // The line comes late from another log, and the past has it.
        } else if window.missing > 0 {
            send(self.judge.context_of(stored));
            window.missing -= 1;
            self.progress.set_unfinished(stream, window.missing > 0);
        } else {
            // The text is a part of its batch, which the window must not keep alive.
            let copy = (line.clone(), text.to_vec().into());
            self.bytes += memory_of(&copy);
            window.unsent.push_back(copy);
            if window.unsent.len() > lines {
                self.bytes -= window.unsent.pop_front().as_ref().map_or(0, memory_of);
            }
        }
    }
}

impl ContextReader {
    /// Returns the earliest timestamp that a line before a match of a tail may have.
    pub(crate) fn look_back_from(&self, timestamp: Timestamp) -> Timestamp {
        let limits = self.views.tenants().as_slice().iter().map(|tenant| self.querier.limits().limits(tenant));
        let lookback = Limits::strictest(limits).max_query_lookback;

        let earliest = timestamp.saturating_sub(LOOK_BACK);
        if lookback.is_zero() { earliest } else { earliest.max(self.querier.clock().now().saturating_sub(lookback)) }
    }
}

/// Returns true if a line is neither newer than another nor was accepted after it.
fn precedes(line: &MatchedLine, other: &MatchedLine) -> bool {
    // Lines in blocks may lack the number of their batch.
    let seq = if line.seq == Seq::BEGINNING { other.seq } else { line.seq };
    line.timestamp <= other.timestamp
        && (line.accepted_at, seq, line.index) < (other.accepted_at, other.seq, other.index)
}
