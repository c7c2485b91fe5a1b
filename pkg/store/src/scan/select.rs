//! Newest or oldest matching lines of a time range.
//!
//! Invariants:
//! * The result equals that of a sequential scan: sort by timestamp in the direction, then by
//!   ascending stream hash, then by position in the direction. Duplicates ([`super::dedup`])
//!   count once, at their first position. Then take `limit`.
//! * Units are scanned in the order of their best timestamp. After `limit` matches, the worst of
//!   them is a bound for all workers. Units, runs and entries beyond it are skipped.
//! * A result that exceeds the memory of the request is an error. Large lines that better ones
//!   displace from the result are none.
//! * Memory: a quarter more than the request allows, and [`MAX_PENDING_BYTES`] and a line per
//!   worker.

use std::cmp;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use tailwater_logql::columnar::Planner;
use tailwater_model::{LabelSet, Labels, Occurrences, Seq, SeqRange, Timestamp};
use tailwater_wire::log::{Direction, LogError, MatchedLine, ScanStats, SelectRequest, SelectedLines};
use tailwater_wire::push::EntrySpan;

use super::group_visit::GroupVisit;
use super::page_scheduler::{PageScheduler, ScanPlan, Visit};
use super::predicates::LinePredicate;
use super::queue::ScanOrder;
use super::view::ScanView;
use super::{Cancel, EntrySource, Evaluator, SharedStats, Unit, parsed_literals, run_workers};
use crate::Error;
use crate::block_reader::narrow;
use crate::entries::{Entries, EntryPosition, Run};
use crate::group::{ColumnQuery, RowNumber};

/// Maximum number of lines kept beyond the limit because they tie with the worst match. An earlier
/// duplicate found later may replace one of the matches.
const MAX_TIES: usize = 10_000;

/// Maximum number of matches that a worker collects before it shares them. Tests use few.
const MAX_PENDING_LINES: usize = if cfg!(test) { 2 } else { 256 };

/// Memory of matches at which a worker shares them, in bytes.
const MAX_PENDING_BYTES: usize = 1 << 20;

/// Candidates are pruned when they have grown by this fraction, so each is sorted only a few times.
const GROWTH_DIVISOR: usize = 4;

/// Factor by which the rebuilt share of a row group grows while the limit is not reached.
const REBUILD_GROWTH: usize = 4;

/// Matching line that may be part of the result.
struct Candidate {
    timestamp: i64,
    stream_hash: u64,
    stream_labels: Labels,
    position: EntryPosition,
    /// Hash of the original entry.
    entry_key: u128,
    batch_key: u64,
    /// Set by [`SelectScan::sort`]. More entries of the same batch can change it, so duplicates
    /// stay among the candidates.
    is_duplicate: bool,
    line: Box<[u8]>,
    labels: LabelSet,
}

impl Candidate {
    /// Returns the memory in bytes. Labels that it shares with the previous candidate are free.
    fn memory(&self, previous: Option<&Self>) -> usize {
        let shares_labels = previous.is_some_and(|previous| previous.labels.ptr_eq(&self.labels));
        let labels = if shares_labels { 0 } else { self.labels.heap_bytes() };
        size_of::<Self>() + self.line.len() + labels
    }
}

/// Candidates with their memory.
#[derive(Default)]
struct Candidates {
    lines: Vec<Candidate>,
    bytes: usize,
}

/// The best candidates of all workers.
#[derive(Default)]
struct BestCandidates {
    candidates: Candidates,
    /// Number of lines that were left after the last pruning.
    pruned_len: usize,
    /// The best line that was within the limit, but beyond the memory.
    overflow: Option<Candidate>,
    /// The best line that was beyond the memory, but only tied with the worst match.
    dropped_tie: Option<DroppedTie>,
}

/// Line that was beyond the limit only as long as no match of its time turns out to be a duplicate.
struct DroppedTie {
    line: Candidate,
    /// True if lines of its time and stream came from several batches, so that there may be
    /// duplicates.
    has_other_batches: bool,
}

/// State shared by the workers.
struct SelectScan<'a> {
    request: &'a SelectRequest,
    seed: u64,
    scheduler: PageScheduler,
    /// Timestamp of the worst match. Lines beyond it cannot be part of the result.
    bound: AtomicI64,
    best: Mutex<BestCandidates>,
    scanned: SharedStats,
}

/// Implements [`LogReader::select`](tailwater_wire::log::LogReader::select).
///
/// # Errors
/// [`LogError::TooLarge`]: the result exceeds the memory of the request.
/// [`LogError::Unavailable`]: the log or the object store is unavailable.
pub fn select(
    source: &dyn EntrySource,
    request: &SelectRequest,
    seed: u64,
    cancel: &Cancel,
) -> Result<SelectedLines, LogError> {
    let (start, end) = (request.start.nanos(), request.end.nanos());
    if request.limit == 0 || start >= end {
        return Ok(SelectedLines::default());
    }
    let times = (start, end - 1);
    let deletions = source.deletions()?;
    let mut units = source.collect(SeqRange::new(Seq::BEGINNING, request.as_of), times)?;
    narrow(&mut units, &request.view, request.query.prefilter(), times, cancel);
    let lines: u64 = units.iter().map(Unit::lines).sum();
    let plan = ScanPlan {
        order: match request.direction {
            Direction::Forward => ScanOrder::Oldest,
            Direction::Backward => ScanOrder::Newest,
        },
        predicate: Arc::new(LinePredicate {
            query: Arc::clone(&request.query),
            detect_level: request.detect_level,
            times,
        }),
        deletions,
        detect_level: request.detect_level,
        view: ScanView::of_lines(request.view.restriction()),
        log: source.log(),
    };
    let search = SelectScan {
        request,
        seed,
        scheduler: PageScheduler::new(units, plan, cancel),
        bound: AtomicI64::new(match request.direction {
            Direction::Forward => i64::MAX,
            Direction::Backward => i64::MIN,
        }),
        best: Mutex::default(),
        scanned: SharedStats::default(),
    };
    run_workers(lines, || search.work());
    search.into_response()
}

impl SelectScan<'_> {
    fn work(&self) {
        let SelectRequest { query, detect_level, .. } = self.request;
        let mut evaluator = Evaluator::without_view(Arc::clone(query), *detect_level);
        let mut column_query = None;
        let mut found = Candidates::default();
        let mut visit_entries = |entries: &Entries| {
            self.visit_entries(entries, &mut evaluator, &mut found);
            self.share(&mut found);
            ControlFlow::Continue(())
        };

        self.scheduler.run(&|best| self.is_beyond(best), &mut |visit| match visit {
            Visit::Entries(entries) => visit_entries(entries),
            Visit::Group(group) => {
                let query =
                    column_query.get_or_insert_with(|| ColumnQuery::new(Planner::of_logs(query, *detect_level)));
                group.attempt(|group| self.visit_group(group, query, &mut visit_entries))
            }
            _ => ControlFlow::Continue(()),
        });
    }

    /// Rebuilds the rows that may pass, the best first, until the others are beyond the bound.
    fn visit_group(
        &self,
        group: &mut GroupVisit<'_, '_>,
        query: &mut ColumnQuery<'_>,
        visit: &mut dyn FnMut(&Entries) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, Error> {
        let mut scanned = ScanStats::default();
        let mut rows =
            group.candidates(query, self.request.start.nanos(), self.request.end.nanos() - 1, &mut scanned)?;
        self.scanned.add(scanned);
        if rows.is_empty() {
            return Ok(ControlFlow::Continue(()));
        }

        let times = group.reader.times()?;
        let worst_first = |row: &RowNumber| match self.request.direction {
            Direction::Forward => !times[*row as usize],
            Direction::Backward => times[*row as usize],
        };
        let mut count = self.request.limit;
        loop {
            rows.retain(|row| self.may_want(times[*row as usize]));
            if rows.is_empty() || self.scheduler.is_stopped() {
                return Ok(ControlFlow::Continue(()));
            }

            let worse = rows.len().saturating_sub(count);
            rows.select_nth_unstable_by_key(worse, worst_first);
            let mut best = rows.split_off(worse);
            best.sort_unstable();
            if group.visit_entries(&best, visit)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
            count = count.saturating_mul(REBUILD_GROWTH);
        }
    }

    fn visit_entries(&self, batch: &Entries, evaluator: &mut Evaluator, found: &mut Candidates) {
        let (start, end) = (self.request.start.nanos(), self.request.end.nanos());
        let last = end.saturating_sub(1);
        let backward = self.request.direction == Direction::Backward;
        let may_match = evaluator.may_match(batch) && parsed_literals::may_match(self.request.query.prefilter(), batch);
        let mut scanned = ScanStats::default();
        for run in batch.runs.iter().filter(|run| run.overlaps(start, last)) {
            let best = match self.request.direction {
                Direction::Forward => run.min,
                Direction::Backward => run.max,
            };
            if self.is_beyond(best) || !evaluator.selects(run) {
                continue;
            }
            if !may_match {
                let (lines, bytes) = batch.size_within(run, start, last);
                scanned.lines += lines;
                scanned.bytes += bytes;
                continue;
            }
            let entries = batch.entries(run);
            for number in 0..entries.len() {
                // Entries are usually sorted by time, so the best ones come first in this order.
                let i = if backward { entries.len() - 1 - number } else { number };
                let entry = &entries[i];
                if !(start..end).contains(&entry.timestamp) || !self.may_want(entry.timestamp) {
                    continue;
                }
                scanned.lines += 1;
                scanned.bytes += u64::from(entry.line_len);
                // Templates can take any time for a line.
                if self.scheduler.is_stopped() {
                    return;
                }

                if let Some(hit) = evaluator.run(run, batch, entry) {
                    scanned.matched += 1;
                    let (line, labels) = (hit.line.into(), hit.labels);
                    self.add(found, self.candidate(batch, run, i, entry, line, labels));
                }
            }
        }
        self.scanned.add(scanned);
    }

    fn candidate(
        &self,
        batch: &Entries,
        run: &Run,
        i: usize,
        entry: &EntrySpan,
        line: Box<[u8]>,
        labels: LabelSet,
    ) -> Candidate {
        let number = run.first + u32::try_from(i).unwrap_or(u32::MAX);
        Candidate {
            timestamp: entry.timestamp,
            stream_hash: run.stream.hash,
            stream_labels: run.stream.labels.clone(),
            position: batch.position(number),
            entry_key: batch.entry_key(entry, self.seed),
            batch_key: batch.batch_key(number),
            is_duplicate: false,
            line,
            labels,
        }
    }

    fn may_want(&self, timestamp: i64) -> bool {
        !self.is_beyond(timestamp) && self.request.query.prefilter().may_pass_within((timestamp, timestamp))
    }

    fn is_beyond(&self, timestamp: i64) -> bool {
        let bound = self.bound.load(Ordering::Relaxed);
        match self.request.direction {
            Direction::Forward => timestamp > bound,
            Direction::Backward => timestamp < bound,
        }
    }

    /// Adds a match to those of a worker.
    fn add(&self, found: &mut Candidates, candidate: Candidate) {
        found.bytes += candidate.memory(found.lines.last());
        found.lines.push(candidate);

        if found.lines.len() >= self.request.limit.min(MAX_PENDING_LINES) || found.bytes >= MAX_PENDING_BYTES {
            self.share(found);
        }
    }

    /// Moves the matches of a worker to those of the scan, and tightens the bound if that is due.
    fn share(&self, found: &mut Candidates) {
        if found.lines.is_empty() {
            return;
        }
        let mut best = self.best.lock();
        best.candidates.lines.append(&mut found.lines);
        best.candidates.bytes += std::mem::take(&mut found.bytes);

        let SelectRequest { limit, max_bytes, .. } = *self.request;
        let len = best.candidates.lines.len();
        let has_grown = len >= limit && len > best.pruned_len + best.pruned_len / GROWTH_DIVISOR;
        let is_too_large = best.candidates.bytes > max_bytes.saturating_add(max_bytes / GROWTH_DIVISOR);
        if has_grown || is_too_large {
            self.prune(&mut best);
        }
    }

    /// Sorts the candidates, and drops those beyond the limit or the memory of the request.
    fn prune(&self, best: &mut BestCandidates) {
        let lines = &mut best.candidates.lines;
        self.sort(lines);

        let mut originals = lines.iter().enumerate().filter(|(_, candidate)| !candidate.is_duplicate);
        let mut within_limit = lines.len();
        if let Some((at, worst)) = originals.nth(self.request.limit - 1) {
            within_limit = at + 1;
            let others = lines[within_limit..].iter().take(MAX_TIES);
            let ties = others.take_while(|other| self.compare_time(other, worst).is_eq()).count();
            self.tighten_bound(worst.timestamp);
            lines.truncate(within_limit + ties);
        }

        let mut bytes = 0;
        let mut within_memory = 0;
        for candidate in &*lines {
            let total = bytes + candidate.memory(lines[..within_memory].last());
            if total > self.request.max_bytes {
                break;
            }
            bytes = total;
            within_memory += 1;
        }

        let has_other_batches = |of: &Candidate| {
            lines.iter().any(|line| self.compare_time(line, of).is_eq() && line.batch_key != of.batch_key)
        };
        if let Some(tie) = &mut best.dropped_tie {
            tie.has_other_batches |= has_other_batches(&tie.line);
        }
        let has_other_batches = lines.get(within_memory).is_some_and(has_other_batches);

        if let Some(dropped) = lines.drain(within_memory..).next() {
            let is_better = |earlier: &Candidate| self.compare_time(&dropped, earlier).is_lt();
            if within_memory >= within_limit {
                if best.dropped_tie.as_ref().is_none_or(|tie| is_better(&tie.line)) {
                    best.dropped_tie = Some(DroppedTie { line: dropped, has_other_batches });
                }
            } else if best.overflow.as_ref().is_none_or(is_better) {
                // Only better lines can still displace this one and avert the error.
                self.tighten_bound(dropped.timestamp);
                best.overflow = Some(dropped);
            }
        }
        best.candidates.bytes = bytes;
        best.pruned_len = within_memory;
    }

    fn tighten_bound(&self, timestamp: i64) {
        match self.request.direction {
            Direction::Forward => self.bound.fetch_min(timestamp, Ordering::Relaxed),
            Direction::Backward => self.bound.fetch_max(timestamp, Ordering::Relaxed),
        };
    }

    /// Sorts the matches in the order of the result and marks duplicates.
    fn sort(&self, found: &mut [Candidate]) {
        // Ascending positions first, so that the first of several duplicates is kept.
        found.sort_unstable_by(|a, b| self.compare_time(a, b).then_with(|| a.position.cmp(&b.position)));
        for ties in found.chunk_by_mut(|a, b| self.compare_time(a, b).is_eq()) {
            let is_one_batch = ties.windows(2).all(|pair| pair[0].batch_key == pair[1].batch_key);
            let mut seen = Occurrences::default();
            for candidate in ties {
                candidate.is_duplicate = !is_one_batch && !seen.insert(candidate.entry_key, candidate.batch_key);
            }
        }
        if self.request.direction == Direction::Backward {
            found.sort_unstable_by(|a, b| self.compare_time(a, b).then_with(|| b.position.cmp(&a.position)));
        }
    }

    fn compare_time(&self, a: &Candidate, b: &Candidate) -> cmp::Ordering {
        let time = match self.request.direction {
            Direction::Forward => a.timestamp.cmp(&b.timestamp),
            Direction::Backward => b.timestamp.cmp(&a.timestamp),
        };
        time.then_with(|| a.stream_hash.cmp(&b.stream_hash)).then_with(|| a.stream_labels.cmp(&b.stream_labels))
    }

    fn into_response(self) -> Result<SelectedLines, LogError> {
        let (mut scanned, warnings) = self.scheduler.finish()?;
        scanned += self.scanned.sum();

        let mut best = std::mem::take(&mut *self.best.lock());
        self.prune(&mut best);
        let mut found = best.candidates.lines;
        found.retain(|c| !c.is_duplicate);
        found.truncate(self.request.limit);

        let doubtful_tie = best.dropped_tie.filter(|tie| tie.has_other_batches).map(|tie| tie.line);
        for overflow in best.overflow.iter().chain(&doubtful_tie) {
            let worst = found.get(self.request.limit - 1);
            if worst.is_none_or(|worst| self.compare_time(worst, overflow).is_ge()) {
                return Err(LogError::TooLarge { limit: self.request.max_bytes });
            }
        }

        let lines = found.into_iter().map(|c| {
            let line = Bytes::from(c.line);
            let matched = MatchedLine {
                timestamp: Timestamp(c.timestamp),
                accepted_at: c.position.accepted_at,
                seq: c.position.seq,
                index: c.position.index,
                offset: 0,
                len: u32::try_from(line.len()).unwrap_or(u32::MAX),
                labels: c.labels,
                stream_hash: c.stream_hash,
            };
            (matched, line)
        });
        Ok(SelectedLines { lines: lines.collect(), warnings, has_outage: false, scanned })
    }
}
