//! Reads of the stored lines next to *anchors*, which are timestamps in streams.
//!
//! A *sweep* reads all lines of some streams in one direction, chunk by chunk, and jumps to the
//! next anchor whenever no line is missing. One read thus serves all anchors that are close in
//! time. A sweep has a credit of lines that it may read in vain, and earns more with every read
//! that it saves. The sweep of all streams ends when its credit does. The remaining anchors are far
//! apart, and concurrent sweeps of single streams read just their neighbours.
//!
//! A chunk cannot end within a timestamp. If one timestamp fills it, that *instant* is read whole,
//! and other sweeps take its lines from the result.
//!
//! Invariants:
//! * The result has all lines at each anchor, and at least the requested number beyond it unless
//!   the range ends first. The lines of a stream and timestamp are there together or not at all.
//! * The result takes at most [`crate::Config::max_lines_bytes`], or the search fails.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use tailwater_logql::LogQuery;
use tailwater_logql::ast::{LogExpr, MatchOp, Matcher};
use tailwater_model::{Category, Labels, LogId, Seq, Timestamp};
use tailwater_wire::log::{
    Direction, LogError, LogFuture, LogReader, MatchedLine, ScanStats, SelectRequest, add_warnings, memory_of_lines,
};
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

use super::{ContextReader, Line, StreamKey};
use crate::Error;
use crate::blocking::run_blocking;
use crate::query::line_budget::LineBudget;
use crate::query::logs::{merge, with_tenant};

/// Number of lines that cost about as much as a read.
const LINES_PER_READ: usize = 300;

/// Credit with which a sweep starts for each anchor after its first, in lines.
const CREDIT_PER_ANCHOR: usize = 20;

/// Maximum credit, which carries a sweep over a pause between anchors. Tests use little.
const MAX_CREDIT: usize = if cfg!(test) { 20 } else { 100_000 };

/// Maximum credit that one read spends.
const MAX_CHUNK_LINES: usize = if cfg!(test) { 12 } else { 10_000 };

/// Lines that a read asks for beyond the neighbours: the anchor, and those that show the end of the
/// last timestamp.
const SPARE_LINES: usize = 4;

/// Maximum number of anchors in the sweep of a single stream.
const MAX_SWEEP_ANCHORS: usize = if cfg!(test) { 3 } else { 64 };

/// Maximum number of concurrent sweeps in one direction.
const MAX_CONCURRENT_SWEEPS: usize = 4;

/// The places in a stream whose neighbours are wanted.
pub(super) struct Anchors {
    pub(super) labels: Labels,
    pub(super) timestamps: BTreeSet<Timestamp>,
}

/// Stored lines by stream and timestamp. Those of one timestamp are oldest first.
#[derive(Default)]
pub(crate) struct Neighbours {
    pub(super) streams: HashMap<StreamKey, BTreeMap<Timestamp, Vec<Line>>>,
    /// Reasons why lines may be missing.
    pub(super) warnings: Vec<String>,
    pub(super) scanned: ScanStats,
    bytes: usize,
    /// Locks of the instants that are being read.
    instants: HashMap<(StreamKey, Timestamp), Arc<AsyncMutex<()>>>,
}

impl Neighbours {
    fn lock_of(&mut self, stream: StreamKey, timestamp: Timestamp) -> Arc<AsyncMutex<()>> {
        self.instants.retain(|_, lock| Arc::strong_count(lock) > 1);
        Arc::clone(self.instants.entry((stream, timestamp)).or_default())
    }

    /// Returns the lines of some streams at a timestamp, or `None` if a stream has none here.
    fn lines_at(&self, streams: &BTreeSet<StreamKey>, timestamp: Timestamp) -> Option<Vec<Line>> {
        let mut lines = Vec::new();
        for stream in streams {
            lines.extend_from_slice(self.streams.get(stream)?.get(&timestamp)?);
        }
        Some(lines)
    }
}

/// Test of a line that a log or its blocks have returned. Other lines count as absent.
pub(super) type LineTest<'a> = &'a (dyn Fn(LogId, StreamKey, &MatchedLine) -> bool + Sync);

/// A search for neighbours.
pub(super) struct Search<'a> {
    pub(super) reader: &'a ContextReader,
    pub(super) anchors: &'a HashMap<StreamKey, Anchors>,
    pub(super) range: RangeInclusive<Timestamp>,
    pub(super) exists: LineTest<'a>,
    pub(super) found: Mutex<Neighbours>,
}

/// A timestamp as a number that ascends in the direction of a sweep.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place(i64);

impl Place {
    fn of(timestamp: Timestamp, direction: Direction) -> Self {
        match direction {
            Direction::Forward => Self(timestamp.nanos()),
            Direction::Backward => Self(!timestamp.nanos()),
        }
    }

    fn timestamp(self, direction: Direction) -> Timestamp {
        Timestamp(Self::of(Timestamp(self.0), direction).0)
    }
}

/// The part of a stream that a sweep still needs.
struct Needs {
    /// Ascending.
    anchors: VecDeque<Place>,
    /// Number of lines that the last anchor lacks.
    missing: usize,
}

impl Needs {
    /// Passes the anchors before a place. Returns their number.
    fn pass_anchors(&mut self, before: Place, count: usize) -> usize {
        let passed = self.anchors.partition_point(|anchor| *anchor < before);
        if passed > 0 {
            self.anchors.drain(..passed);
            self.missing = count;
        }
        passed
    }
}

/// See the module documentation.
struct Sweep {
    tenant: usize,
    direction: Direction,
    /// Number of lines beyond each anchor.
    count: usize,
    /// By the hash of the stream.
    streams: HashMap<u64, Needs>,
    /// The first place that has not been read.
    position: Place,
    /// Labels that other streams have in addition, so that the selector can exclude those.
    foreign_names: BTreeSet<String>,
}

impl Sweep {
    /// Returns the place of the next read, or `None` at the end.
    fn next_place(&self) -> Option<Place> {
        let next = |needs: &Needs| if needs.missing > 0 { Some(self.position) } else { needs.anchors.front().copied() };
        self.streams.values().filter_map(next).min()
    }

    /// Returns the streams whose lines at the place of the next read are needed.
    fn streams_at(&self, place: Place) -> BTreeSet<StreamKey> {
        let needing =
            self.streams.iter().filter(|(_, needs)| needs.missing > 0 || needs.anchors.front() == Some(&place));
        needing.map(|(hash, _)| StreamKey { tenant: self.tenant, hash: *hash }).collect()
    }

    /// Divides the remaining work into sweeps of single streams.
    fn split(self) -> Vec<Self> {
        let mut sweeps = Vec::new();
        for (hash, mut needs) in self.streams {
            while needs.missing > 0 || !needs.anchors.is_empty() {
                let anchors = needs.anchors.drain(..needs.anchors.len().min(MAX_SWEEP_ANCHORS)).collect();
                let part = Needs { anchors, missing: std::mem::take(&mut needs.missing) };
                sweeps.push(Self { streams: HashMap::from([(hash, part)]), foreign_names: BTreeSet::new(), ..self });
            }
        }
        sweeps
    }
}

/// All lines from the place of a read to an end.
struct Chunk {
    lines: Vec<Line>,
    /// The first place whose lines are not in the chunk. `None`: the range ends first.
    end: Option<Place>,
    /// Other sweeps wait for the lines of an instant until its chunk has been taken.
    _instant: Option<OwnedMutexGuard<()>>,
}

impl Search<'_> {
    /// Finds `count` lines beyond each anchor.
    ///
    /// # Errors
    /// Those of a log query.
    pub(super) async fn run(&self, direction: Direction, count: usize) -> Result<(), Error> {
        let mut by_tenant: BTreeMap<usize, HashMap<u64, Needs>> = BTreeMap::new();
        for (stream, Anchors { timestamps, .. }) in self.anchors {
            let mut anchors: Vec<_> = timestamps.iter().map(|timestamp| Place::of(*timestamp, direction)).collect();
            anchors.sort_unstable();
            by_tenant
                .entry(stream.tenant)
                .or_default()
                .insert(stream.hash, Needs { anchors: anchors.into(), missing: 0 });
        }

        let mut remaining = Vec::new();
        for (tenant, streams) in by_tenant {
            let position = Place(i64::MIN);
            let mut sweep = Sweep { tenant, direction, count, streams, position, foreign_names: BTreeSet::new() };
            if sweep.streams.len() > 1 {
                self.advance(&mut sweep).await?;
            }
            remaining.extend(sweep.split());
        }

        let finish = |mut sweep: Sweep| async move {
            while sweep.next_place().is_some() {
                self.advance(&mut sweep).await?;
            }
            Ok(())
        };
        let sweeps: Vec<_> = remaining.into_iter().map(finish).collect();
        stream::iter(sweeps).buffer_unordered(MAX_CONCURRENT_SWEEPS).try_collect().await
    }

    /// Reads until the sweep is complete. That of several streams ends with its credit.
    async fn advance(&self, sweep: &mut Sweep) -> Result<(), Error> {
        let is_shared = sweep.streams.len() > 1;
        let anchors: usize = sweep.streams.values().map(|needs| needs.anchors.len()).sum();
        let mut credit = (anchors.saturating_sub(1) * CREDIT_PER_ANCHOR).min(MAX_CREDIT);
        // It grows while reads have only lines of other streams, which the selector cannot exclude.
        let mut neighbours = sweep.count + SPARE_LINES;

        while let Some(place) = sweep.next_place() {
            let chunk = match self.read_chunk(sweep, place, neighbours + credit.min(MAX_CHUNK_LINES)).await {
                Err(Error::Log(LogError::TooLarge { .. })) if is_shared => break,
                Err(Error::Log(LogError::TooLarge { .. })) if credit > 0 => {
                    credit = 0;
                    continue;
                }
                chunk => chunk?,
            };

            let lines = chunk.lines.len();
            let Taken { needed, anchors } = self.take(sweep, chunk)?;
            let earned = anchors.saturating_sub(1) * LINES_PER_READ;
            credit = (credit + earned).saturating_sub(lines - needed).min(MAX_CREDIT);
            if is_shared && credit == 0 {
                break;
            }
            neighbours = if needed == 0 {
                (neighbours * 2).min(sweep.count + MAX_CHUNK_LINES)
            } else {
                sweep.count + SPARE_LINES
            };
        }
        Ok(())
    }

    /// Keeps the lines of a chunk that the sweep needs, and moves it to the chunk's end.
    fn take(&self, sweep: &mut Sweep, mut chunk: Chunk) -> Result<Taken, Error> {
        let mut found = self.found.lock();
        let mut taken = Taken::default();

        let is_same_place = |(a, _): &Line, (b, _): &Line| (a.timestamp, a.stream_hash) == (b.timestamp, b.stream_hash);
        for lines in chunk.lines.chunk_by_mut(is_same_place) {
            let (line, _) = &lines[0];
            let Some(needs) = sweep.streams.get_mut(&line.stream_hash) else {
                if sweep.streams.len() == 1 {
                    let labels = line.labels.in_category(Category::Stream);
                    sweep.foreign_names.extend(labels.map(|pair| pair.name.to_string()));
                }
                continue;
            };

            let place = Place::of(line.timestamp, sweep.direction);
            taken.anchors += needs.pass_anchors(place, sweep.count);
            if needs.anchors.pop_front_if(|anchor| *anchor == place).is_some() {
                needs.missing = sweep.count;
                taken.anchors += 1;
            } else if needs.missing > 0 {
                needs.missing = needs.missing.saturating_sub(lines.len());
            } else {
                continue;
            }

            taken.needed += lines.len();
            if sweep.direction == Direction::Backward {
                lines.reverse();
            }
            self.keep(&mut found, sweep.tenant, lines)?;
        }

        let Some(end) = chunk.end else {
            sweep.streams.clear();
            return Ok(taken);
        };
        sweep.position = end;
        sweep.streams.retain(|_, needs| {
            taken.anchors += needs.pass_anchors(end, sweep.count);
            needs.missing > 0 || !needs.anchors.is_empty()
        });
        Ok(taken)
    }

    /// Adds the lines of one stream and timestamp to the result, unless it has them.
    fn keep(&self, found: &mut Neighbours, tenant: usize, lines: &[Line]) -> Result<(), Error> {
        let (first, _) = &lines[0];
        let stream = StreamKey { tenant, hash: first.stream_hash };
        let known = found.streams.entry(stream).or_default();
        if known.contains_key(&first.timestamp) {
            return Ok(());
        }

        // A response may share one buffer, which a single line must not keep alive.
        let mut lines: Vec<Line> = lines.iter().map(|(line, text)| (line.clone(), text.to_vec().into())).collect();
        if self.reader.names_tenants() {
            for (line, _) in &mut lines {
                line.labels = with_tenant(&line.labels, self.reader.tenant(stream));
            }
        }
        found.bytes += memory_of_lines(&lines);
        known.insert(first.timestamp, lines);

        let limit = self.reader.querier.max_response_bytes();
        if found.bytes > limit { Err(LogError::TooLarge { limit }.into()) } else { Ok(()) }
    }

    /// Reads about `limit` lines, and more if they all have one timestamp.
    async fn read_chunk(&self, sweep: &Sweep, from: Place, limit: usize) -> Result<Chunk, Error> {
        let expr = LogExpr { selector: self.selector(sweep), stages: Vec::new() };
        let query = Arc::new(run_blocking(|| LogQuery::compile(&expr))?);
        let range = match sweep.direction {
            Direction::Forward => from.timestamp(sweep.direction)..=*self.range.end(),
            Direction::Backward => *self.range.start()..=from.timestamp(sweep.direction),
        };

        let chunk = self.read(sweep, &query, range, limit).await?;
        if chunk.end.is_none_or(|end| end > from) { Ok(chunk) } else { self.read_instant(sweep, &query, from).await }
    }

    /// Reads all lines of one place, unless another sweep has found those that this one needs.
    async fn read_instant(&self, sweep: &Sweep, query: &Arc<LogQuery>, place: Place) -> Result<Chunk, Error> {
        let timestamp = place.timestamp(sweep.direction);
        let next = place.0.checked_add(1).map(Place);
        let end = next.filter(|next| self.range.contains(&next.timestamp(sweep.direction)));

        let streams = sweep.streams_at(place);
        let lock = streams.first().map(|stream| self.found.lock().lock_of(*stream, timestamp)).unwrap_or_default();
        let guard = lock.lock_owned().await;
        let known = self.found.lock().lines_at(&streams, timestamp);
        if let Some(lines) = known {
            return Ok(Chunk { lines, end, _instant: None });
        }

        // The memory ends before this number of lines does.
        let max_bytes = self.reader.querier.max_response_bytes();
        let chunk = self.read(sweep, query, timestamp..=timestamp, max_bytes / size_of::<Line>() + 1).await?;
        if chunk.end.is_some() {
            return Err(LogError::TooLarge { limit: max_bytes }.into());
        }
        Ok(Chunk { lines: chunk.lines, end, _instant: Some(guard) })
    }

    /// Returns a selector for the streams of a sweep, and few others.
    fn selector(&self, sweep: &Sweep) -> Vec<Matcher> {
        let labels_of = |hash: &u64| Some(&self.anchors.get(&StreamKey { tenant: sweep.tenant, hash: *hash })?.labels);
        let streams: Vec<&Labels> = sweep.streams.keys().filter_map(labels_of).collect();
        let equal = |name: &str, value: &str| Matcher { name: name.to_owned(), op: MatchOp::Eq, value: value.into() };

        let mut selector = Vec::new();
        for (name, value) in streams.first().into_iter().flat_map(|first| first.iter()) {
            if streams.iter().all(|labels| labels.get(name) == Some(value)) {
                selector.push(equal(name, value));
            }
        }
        if let [only] = streams[..] {
            let absent = sweep.foreign_names.iter().filter(|name| only.get(name).is_none());
            selector.extend(absent.map(|name| equal(name, "")));
        } else {
            selector.extend(self.reader.query.stored.matchers().iter().cloned());
        }
        selector
    }

    async fn read(
        &self,
        sweep: &Sweep,
        query: &Arc<LogQuery>,
        range: RangeInclusive<Timestamp>,
        limit: usize,
    ) -> Result<Chunk, Error> {
        let ContextReader { querier, views, .. } = self.reader;
        let Sweep { tenant, direction, .. } = *sweep;
        let tenant_id = &views.tenants().as_slice()[tenant];
        let limits = querier.limits().limits(tenant_id);

        let budget = LineBudget::new(querier.allowance());
        let select = |reader: &dyn LogReader, scope| -> LogFuture<_> {
            let log = reader.log_id();
            let response = budget.hold(reader.select(SelectRequest {
                view: views.of(tenant_id),
                scope,
                query: Arc::clone(query),
                detect_level: limits.detects_levels(),
                as_of: Seq::MAX,
                start: *range.start(),
                end: Timestamp(range.end().nanos().saturating_add(1)),
                direction,
                limit,
                max_bytes: querier.max_response_bytes(),
            }));
            Box::pin(async move { Ok((log, response.await?)) })
        };
        let responses = querier.query_all(tenant_id, select).await?;
        querier.metrics().context_reads.inc();

        // A full response may lack lines of its last timestamp.
        let place_of = |line: &MatchedLine| Place::of(line.timestamp, direction);
        let lasts = responses.values.iter().filter_map(|(_, held)| held.selected.lines.get(limit - 1));
        let end = lasts.map(|(line, _)| place_of(line)).min();

        let mut found = self.found.lock();
        add_warnings(&mut found.warnings, responses.warnings);
        let mut parts = Vec::new();
        for (log, held) in responses.values {
            let mut part = held.selected;
            add_warnings(&mut found.warnings, part.warnings);
            found.scanned += part.scanned;
            querier.count_scanned(tenant_id, part.scanned);

            part.lines.retain(|(line, _)| {
                let stream = StreamKey { tenant, hash: line.stream_hash };
                end.is_none_or(|end| place_of(line) < end) && (self.exists)(log, stream, line)
            });
            parts.push(part.lines);
        }
        Ok(Chunk { lines: merge(parts, direction, true), end, _instant: None })
    }
}

/// The use that a sweep had of a chunk.
#[derive(Default)]
struct Taken {
    /// Number of lines that it kept.
    needed: usize,
    /// Number of anchors that it passed.
    anchors: usize,
}
