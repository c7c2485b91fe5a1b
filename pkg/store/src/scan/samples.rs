//! Partial aggregates of a range aggregation per series and pane, computed by several workers.
//!
//! Invariants:
//! * The result equals that of a sequential scan of every line. Duplicates ([`super::dedup`]) count
//!   once. Their values are equal, so any of them may be counted.
//! * Only entries that may have a duplicate are compared: within a page those with a repeated
//!   timestamp, between runs those in time spans where runs of the stream overlap.
//!   Streams in order have no such spans.
//! * A request that continues after a position returns the samples of later batches, and the number
//!   of lines that are late for the steps already sent. Earlier batches are read only to detect
//!   duplicates.
//! * Lines are counted without being read if no filter, parser or label distinguishes them.
//! * Memory: the result, once per worker, and hashes of entries that may have a duplicate. Both are
//!   within the limit of the request.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tailwater_logql::metric::{self, Column, ColumnFull, Pane, SampleRunner, SeriesNumber};
use tailwater_model::{Labels, LogId, Seq, SeqRange, Timestamp};
use tailwater_wire::log::{LateLines, LogError, SampledSeries, SamplesRequest, ScanStats, add_warnings};
use tailwater_wire::push::EntrySpan;

use super::dedup::{SeenEntries, find_duplicates, may_have_duplicates};
use super::overlaps::{OverlapSpans, find_spans};
use super::page_scheduler::{PageScheduler, PageVisit, ScanPlan, Visit};
use super::queue::ScanOrder;
use super::view::ScanView;
use super::{Cancel, EntrySource, SharedStats, Unit, predicates, run_workers};
use crate::ByStream;
use crate::block_reader::BlockPredicate;
use crate::deletes::Deletion;
use crate::entries::{Entries, Run};

/// Maximum memory in bytes that a worker reserves at a time.
const MAX_RESERVATION: usize = 1 << 20;

/// Divisor of the request's memory limit that gives the maximum reservation. It keeps unused
/// reservations small.
const RESERVATION_DIVISOR: usize = 64;

/// Memory of a series besides label texts and column, in bytes.
const SERIES_OVERHEAD: usize = 256;

/// Memory of a label besides its text, in bytes.
const LABEL_OVERHEAD: usize = 64;

/// Bytes of lines between checks for cancellation.
const BYTES_PER_CANCEL_CHECK: u32 = 256 << 10;

/// Cost of a line besides its length, in the unit of [`BYTES_PER_CANCEL_CHECK`].
const LINE_OVERHEAD: u32 = 64;

/// Minimum number of lines for which the literals of the query are searched in the whole body
/// first.
const MIN_LINES_FOR_PREFILTER: u64 = 8;

/// Implements [`LogReader::samples`](tailwater_wire::log::LogReader::samples). The caller sets
/// position, watermark and gap of `response`.
///
/// # Errors
/// [`LogError::TooLarge`]: the memory limit of the request is exceeded. [`LogError::Unavailable`]:
/// the log or the object store is unavailable.
pub fn samples(
    source: &dyn EntrySource,
    request: &SamplesRequest,
    mut response: SampledSeries,
    seed: u64,
    cancel: &Cancel,
) -> Result<SampledSeries, LogError> {
    let Some((first, last)) = request.grid.bounds() else { return Ok(response) };
    let settled = request.settled.map_or(i64::MIN, Timestamp::nanos);
    // Late lines are counted whatever their age.
    let first = if settled < first { first.max(request.from.nanos()) } else { first };
    let deletions = source.deletions()?;
    let mut units = source.collect(SeqRange::new(request.range.after, response.through), (first, last))?;
    let low = units.iter().map(Unit::min).min().unwrap_or(i64::MAX).max(first);
    let high = units.iter().map(Unit::max).max().unwrap_or(i64::MIN).min(last);
    // The first request has no known lines. Later requests know the lines of all other logs.
    let is_first_read = request.range.after == Seq::BEGINNING && request.settled.is_none();
    let known_units = if is_first_read {
        Vec::new()
    } else {
        source.collect(SeqRange::new(Seq::BEGINNING, request.range.after), (low, high))?
    };
    if !is_first_read {
        units = units.into_iter().map(Unit::without_other_logs).collect();
    }
    let log = source.log();
    let all = known_units.iter().chain(&units).cloned();
    let query = Arc::clone(&request.query);
    let selected = predicates::RunPredicate { query, times: (low, high) };
    let (spans, preliminary, warnings) = find_spans(all, selected, &request.view, log, cancel)?;
    response.scanned.blocks += preliminary;
    add_warnings(&mut response.warnings, warnings);
    let spans = Arc::new(spans);
    let columns_insufficient = Arc::new(AtomicBool::new(false));
    let scheduler = |units: Vec<Unit>, deletions: Arc<[Deletion]>, only_spans| {
        let predicate = predicates::SamplePredicate {
            query: Arc::clone(&request.query),
            times: if only_spans { (low, high) } else { (first, last) },
            spans: Arc::clone(&spans),
            only_spans,
            deletions: Arc::clone(&deletions),
            columns_insufficient: Arc::clone(&columns_insufficient),
        };
        PageScheduler::new(units, plan(Arc::new(predicate), deletions, request, log), cancel)
    };
    let lines = units.iter().map(Unit::lines).sum();
    let scan = SampleScan {
        request,
        bounds: (first, last),
        from: request.from.nanos(),
        settled,
        seed,
        scheduler: scheduler(units, deletions, false),
        spans: Arc::clone(&spans),
        columns_insufficient: Arc::clone(&columns_insufficient),
        seen: SeenEntries::default(),
        memory: AtomicUsize::new(request.max_bytes),
        out_of_memory: AtomicBool::new(false),
        late: Mutex::default(),
        scanned: SharedStats::default(),
    };
    if !known_units.is_empty() && !spans.is_empty() {
        let known_entries = scheduler(known_units, Arc::default(), true);
        scan.remember(&known_entries);
        let (preliminary, warnings) = known_entries.finish_preliminary()?;
        response.scanned.blocks += preliminary;
        add_warnings(&mut response.warnings, warnings);
    }
    let found = run_workers(lines, || scan.work());
    let (scanned, warnings) = scan.scheduler.finish()?;
    add_warnings(&mut response.warnings, warnings);
    response.scanned += scanned;
    response.scanned += scan.scanned.sum();
    response.late = *scan.late.lock();
    let too_large = LogError::TooLarge { limit: request.max_bytes };
    if scan.out_of_memory.load(Ordering::Relaxed) {
        return Err(too_large);
    }
    response.series = merge(found, request.max_bytes).map_err(|ColumnFull { .. }| too_large)?;
    Ok(response)
}

fn plan(
    predicate: Arc<dyn BlockPredicate>,
    deletions: Arc<[Deletion]>,
    request: &SamplesRequest,
    log: LogId,
) -> ScanPlan {
    let view = ScanView::of_lines(request.view.restriction());
    ScanPlan { order: ScanOrder::Any, predicate, deletions, detect_level: request.detect_level, view, log }
}

/// Merges the results of all workers.
fn merge(found: Vec<Vec<(Labels, Column)>>, mut memory: usize) -> Result<Vec<(Labels, Column)>, ColumnFull> {
    let mut found = found.into_iter();
    let Some(mut all) = found.next() else { return Ok(Vec::new()) };
    let mut positions: HashMap<Labels, usize> = HashMap::new();
    for part in found.filter(|part| !part.is_empty()) {
        if positions.is_empty() {
            positions = all.iter().enumerate().map(|(i, (labels, _))| (labels.clone(), i)).collect();
        }
        for (labels, column) in part {
            match positions.get(&labels) {
                Some(position) => all[*position].1.merge(column, &mut memory)?,
                None => {
                    positions.insert(labels.clone(), all.len());
                    all.push((labels, column));
                }
            }
        }
    }
    Ok(all)
}

/// Cache of the streams that the query selects.
struct StreamSelection<'a> {
    request: &'a SamplesRequest,
    cache: ByStream<bool>,
}

impl<'a> StreamSelection<'a> {
    fn new(request: &'a SamplesRequest) -> Self {
        Self { request, cache: ByStream::default() }
    }

    fn selects(&mut self, run: &Run) -> bool {
        let matches = || self.request.query.matchers().matches(&run.stream.labels);
        *self.cache.entry(run.stream.id).or_insert_with(matches)
    }
}

/// State shared by the workers.
struct SampleScan<'a> {
    request: &'a SamplesRequest,
    bounds: (i64, i64),
    /// Start of collection. Older entries are only counted as late.
    from: i64,
    /// Latest timestamp that counts as late.
    settled: i64,
    seed: u64,
    scheduler: PageScheduler,
    spans: Arc<ByStream<OverlapSpans>>,
    /// Set after times and lengths did not suffice for a page.
    columns_insufficient: Arc<AtomicBool>,
    seen: SeenEntries,
    /// Unreserved memory in bytes.
    memory: AtomicUsize,
    /// Set when the memory limit is exceeded.
    out_of_memory: AtomicBool,
    late: Mutex<LateLines>,
    scanned: SharedStats,
}

/// State of one worker.
struct SampleWorker<'a> {
    runner: SampleRunner,
    matching: StreamSelection<'a>,
    columns: Vec<Column>,
    /// Number of series whose labels are accounted for.
    charged_series: u32,
    memory: usize,
    pane: Pane,
    late: LateLines,
    scanned: ScanStats,
    unchecked_bytes: u32,
}

/// Early end of the scan.
struct Stopped;

impl SampleScan<'_> {
    /// Records earlier entries that later ones may duplicate.
    fn remember(&self, scheduler: &PageScheduler) {
        let mut matching = StreamSelection::new(self.request);
        scheduler.run(&|_| false, &mut |visit| {
            let seen = match visit {
                Visit::Entries(batch) => self.remember_batch(batch, &mut matching),
                Visit::Page(_) => Ok(()),
            };
            if seen.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
    }

    fn remember_batch(&self, batch: &Entries, matching: &mut StreamSelection<'_>) -> Result<(), Stopped> {
        for run in batch.runs.iter().filter(|run| matching.selects(run)) {
            let Some(spans) = self.spans.get(&run.stream.hash) else { continue };
            for entry in batch.entries(run).iter().enumerate().filter(|(_, entry)| spans.contains(entry.timestamp)) {
                let (_, memory) = self.seen.insert(batch, run, entry, self.seed);
                self.reserve_exact(memory)?;
            }
        }
        Ok(())
    }

    fn work(&self) -> Vec<(Labels, Column)> {
        let mut worker = SampleWorker {
            runner: self.request.query.runner(self.request.detect_level),
            matching: StreamSelection::new(self.request),
            columns: Vec::new(),
            charged_series: 0,
            memory: 0,
            // Empty pane, so that the first entry selects its own.
            pane: Pane { number: 0, first: i64::MAX, last: i64::MIN },
            late: LateLines::default(),
            scanned: ScanStats::default(),
            unchecked_bytes: 0,
        };
        self.scheduler.run(&|_| false, &mut |visit| {
            let looked = match visit {
                Visit::Entries(batch) => self.visit_entries(batch, &mut worker),
                Visit::Page(page) => self.visit_page(&page, &mut worker),
            };
            if looked.is_ok() && !self.out_of_memory.load(Ordering::Relaxed) {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        self.scanned.add(worker.scanned);
        *self.late.lock() += worker.late;
        let SampleWorker { columns, runner, .. } = worker;
        // Series with late lines only have empty columns.
        let numbered = columns.into_iter().zip(0..).filter(|(column, _)| !column.is_empty());
        numbered.filter_map(|(column, number)| Some((runner.labels(number)?.clone(), column))).collect()
    }

    fn visit_entries(&self, batch: &Entries, worker: &mut SampleWorker<'_>) -> Result<(), Stopped> {
        let (first, last) = self.bounds;
        let may_match = batch.lines() < MIN_LINES_FOR_PREFILTER || self.request.query.may_match(batch.body());
        for run in batch.runs.iter().filter(|run| run.overlaps(first, last)) {
            if !worker.matching.selects(run) {
                continue;
            }
            if !may_match {
                let (lines, bytes) = batch.size_within(run, first, last);
                worker.scanned.lines += lines;
                worker.scanned.bytes += bytes;
                continue;
            }
            worker.runner.set_stream(&run.stream.labels);
            let spans = self.spans.get(&run.stream.hash).filter(|spans| spans.overlaps(run.min, run.max));
            let duplicates = find_duplicates(batch, run, self.seed);
            match worker.runner.series_of_stream().filter(|_| spans.is_none() && duplicates.is_empty()) {
                Some(number) => self.count_run(batch, run, number, worker)?,
                None => self.visit_run(batch, run, spans, &duplicates, worker)?,
            }
        }
        Ok(())
    }

    /// Counts a run whose lines belong to one series. Only entries with structured metadata run
    /// through the pipeline.
    fn count_run(
        &self,
        batch: &Entries,
        run: &Run,
        number: SeriesNumber,
        worker: &mut SampleWorker<'_>,
    ) -> Result<(), Stopped> {
        let (mut lines, mut sum) = (0, 0.0);
        for (i, entry) in batch.entries(run).iter().enumerate() {
            if !worker.pane.contains(entry.timestamp) {
                self.add_run(worker, number, lines, sum)?;
                (lines, sum) = (0, 0.0);
                if !worker.enter_pane(self.request, entry.timestamp) {
                    continue;
                }
            }
            if entry.metadata_len > 0 {
                self.visit_line(batch, run, i, entry, worker)?;
                continue;
            }
            if !self.is_relevant(entry.timestamp) {
                continue;
            }
            worker.scan(entry);
            worker.scanned.matched += 1;
            if self.count_late(worker, entry.timestamp) {
                continue;
            }
            lines += 1;
            sum += worker.runner.line_value(entry.line_len);
        }
        self.add_run(worker, number, lines, sum)
    }

    /// Counts a page by times and lengths alone if possible; otherwise fetches its lines.
    fn visit_page(&self, page: &PageVisit<'_>, worker: &mut SampleWorker<'_>) -> Result<(), Stopped> {
        let Some(columns) = &page.columns else { return Ok(()) };
        worker.runner.set_stream(&page.stream.labels);
        let Some(number) =
            worker.runner.series_of_stream().filter(|_| !may_have_duplicates(&columns.times, &columns.lengths))
        else {
            self.columns_insufficient.store(true, Ordering::Relaxed);
            match page.entries() {
                Ok(Some(entries)) => self.visit_entries(&entries, worker)?,
                Ok(None) => {}
                Err(error) => self.scheduler.record(&error),
            }
            return Ok(());
        };
        let (mut lines, mut sum) = (0, 0.0);
        for (timestamp, line_len) in columns.times.iter().zip(&columns.lengths) {
            if !worker.pane.contains(*timestamp) {
                self.add_run(worker, number, lines, sum)?;
                (lines, sum) = (0, 0.0);
                if !worker.enter_pane(self.request, *timestamp) {
                    continue;
                }
            }
            if !self.is_relevant(*timestamp) {
                continue;
            }
            worker.scanned.lines += 1;
            worker.scanned.bytes += u64::from(*line_len);
            worker.scanned.matched += 1;
            if self.count_late(worker, *timestamp) {
                continue;
            }
            lines += 1;
            sum += worker.runner.line_value(*line_len);
        }
        self.add_run(worker, number, lines, sum)
    }

    fn visit_run(
        &self,
        batch: &Entries,
        run: &Run,
        spans: Option<&OverlapSpans>,
        duplicates: &[usize],
        worker: &mut SampleWorker<'_>,
    ) -> Result<(), Stopped> {
        let mut duplicates = duplicates.iter().peekable();
        for (i, entry) in batch.entries(run).iter().enumerate() {
            let mut counts = duplicates.next_if_eq(&&i).is_none();
            if spans.is_some_and(|spans| spans.contains(entry.timestamp)) {
                // The batch of the entry may continue in another run, so this run does not decide.
                let memory;
                (counts, memory) = self.seen.insert(batch, run, (i, entry), self.seed);
                self.charge(worker, memory)?;
            }
            if counts {
                self.visit_line(batch, run, i, entry, worker)?;
            }
        }
        Ok(())
    }

    fn visit_line(
        &self,
        batch: &Entries,
        run: &Run,
        i: usize,
        entry: &EntrySpan,
        worker: &mut SampleWorker<'_>,
    ) -> Result<(), Stopped> {
        if !worker.pane.contains(entry.timestamp) && !worker.enter_pane(self.request, entry.timestamp) {
            return Ok(());
        }
        if !self.is_relevant(entry.timestamp) {
            return Ok(());
        }
        worker.scan(entry);
        worker.unchecked_bytes += entry.line_len.saturating_add(LINE_OVERHEAD);
        if worker.unchecked_bytes >= BYTES_PER_CANCEL_CHECK {
            worker.unchecked_bytes = 0;
            if self.scheduler.is_stopped() {
                return Err(Stopped);
            }
        }
        let timestamp = Timestamp(entry.timestamp);
        let sample = if entry.metadata_len == 0 {
            worker.runner.run(timestamp, batch.line(entry), &[])
        } else {
            worker.runner.run(timestamp, batch.line(entry), &batch.metadata(entry))
        };
        let Some((number, value)) = sample else { return Ok(()) };
        worker.scanned.matched += 1;
        if self.count_late(worker, entry.timestamp) {
            // The line may have created its series.
            return self.charge_series(worker, number);
        }
        let position = batch.position(run.first + u32::try_from(i).unwrap_or(u32::MAX));
        let position = metric::SampleKey {
            timestamp: entry.timestamp,
            stream_hash: run.stream.hash,
            seq: position.seq.get(),
            index: position.index,
        };
        let pane = worker.pane.number;
        self.add(worker, number, |column, memory| column.add(pane, value, position, memory))
    }

    /// Returns true if an entry within a window is collected or counted as late.
    fn is_relevant(&self, timestamp: i64) -> bool {
        timestamp >= self.from || timestamp <= self.settled
    }

    /// Counts an entry if it is late. Returns true if the entry is not collected.
    fn count_late(&self, worker: &mut SampleWorker<'_>, timestamp: i64) -> bool {
        if timestamp <= self.settled {
            worker.late += LateLines { lines: 1, oldest: Timestamp(timestamp) };
        }
        timestamp < self.from
    }

    fn add_run(
        &self,
        worker: &mut SampleWorker<'_>,
        number: SeriesNumber,
        lines: u64,
        sum: f64,
    ) -> Result<(), Stopped> {
        if lines == 0 {
            return Ok(());
        }
        let pane = worker.pane.number;
        self.add(worker, number, |column, memory| column.add_many(pane, lines, sum, memory))
    }

    /// Changes the column of a series after reserving the required memory.
    fn add(
        &self,
        worker: &mut SampleWorker<'_>,
        number: SeriesNumber,
        change: impl Fn(&mut Column, &mut usize) -> Result<(), ColumnFull>,
    ) -> Result<(), Stopped> {
        self.charge_series(worker, number)?;
        let Some(column) = worker.columns.get_mut(number as usize) else { return Ok(()) };
        while let Err(ColumnFull { needed }) = change(column, &mut worker.memory) {
            worker.memory += self.reserve(needed)?;
        }
        Ok(())
    }

    /// Creates and accounts for all series up to `number`.
    fn charge_series(&self, worker: &mut SampleWorker<'_>, number: SeriesNumber) -> Result<(), Stopped> {
        while worker.columns.len() <= number as usize {
            worker.columns.push(self.request.query.column());
        }
        while worker.charged_series <= number {
            let text = |labels: &Labels| labels.iter().map(|(n, v)| n.len() + v.len() + LABEL_OVERHEAD).sum::<usize>();
            let cost = SERIES_OVERHEAD + worker.runner.labels(worker.charged_series).map_or(0, text);
            self.charge(worker, cost)?;
            worker.charged_series += 1;
        }
        Ok(())
    }

    fn charge(&self, worker: &mut SampleWorker<'_>, cost: usize) -> Result<(), Stopped> {
        while worker.memory < cost {
            worker.memory += self.reserve(cost)?;
        }
        worker.memory -= cost;
        Ok(())
    }

    /// Reserves memory of the request without a worker.
    fn reserve_exact(&self, cost: usize) -> Result<(), Stopped> {
        let reserved =
            self.memory.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |memory| memory.checked_sub(cost));
        reserved.map(|_room| ()).map_err(|_too_little| {
            self.out_of_memory.store(true, Ordering::Relaxed);
            Stopped
        })
    }

    fn reserve(&self, needed: usize) -> Result<usize, Stopped> {
        let min = needed.max(1);
        let max = min.max(MAX_RESERVATION.min(self.request.max_bytes / RESERVATION_DIVISOR));
        let reserved = self.memory.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |memory| {
            (memory >= min).then(|| memory - max.min(memory))
        });
        reserved.map(|memory| max.min(memory)).map_err(|_too_little| {
            self.out_of_memory.store(true, Ordering::Relaxed);
            Stopped
        })
    }
}

impl SampleWorker<'_> {
    fn scan(&mut self, entry: &EntrySpan) {
        self.scanned.lines += 1;
        self.scanned.bytes += u64::from(entry.line_len);
    }

    /// Selects the pane of a timestamp. Returns false if no window contains it.
    fn enter_pane(&mut self, request: &SamplesRequest, timestamp: i64) -> bool {
        let pane = request.grid.pane(timestamp);
        if let Some(pane) = pane {
            self.pane = pane;
        }
        pane.is_some()
    }
}
