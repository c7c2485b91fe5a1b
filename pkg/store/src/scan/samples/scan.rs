//! One pass of several workers over the entries of a time range and a partition.
//!
//! Invariants:
//! * Entries outside [`SampleScan::bounds`] are neither counted nor hashed. The pane of a worker
//!   never reaches beyond them.
//! * Entries outside the overlap spans belong to the first partition. Scans of other partitions get
//!   only pages that touch a span, with their lines.
//! * Lines are counted without being read if no filter, parser or label distinguishes them.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tailwater_logql::columnar::Planner;
use tailwater_logql::metric::{
    self, Collected, Column, ColumnFull, Pane, SampleRunner, SeriesNumber, memory_of_labels,
};
use tailwater_logql::related::PartnerSet;
use tailwater_logql::tally::{Counter, Tally};
use tailwater_model::{Labels, Timestamp};
use tailwater_wire::log::{LateLines, SamplesRequest, ScanStats};
use tailwater_wire::push::EntrySpan;

use super::groups::visit_spans;
use crate::ByStream;
use crate::entries::{Entries, Run};
use crate::group::ColumnQuery;
use crate::scan::dedup::{SeenFull, SeenPartition, find_duplicates, may_have_duplicates};
use crate::scan::overlaps::OverlapSpans;
use crate::scan::page_scheduler::{PageScheduler, PageVisit, Visit};
use crate::scan::{SharedStats, max_workers, parsed_literals};

/// Maximum memory in bytes that a worker reserves at a time.
const MAX_RESERVATION: usize = 1 << 20;

/// Divisor of the request's memory limit that gives the maximum reservation. It keeps unused
/// reservations small.
const RESERVATION_DIVISOR: usize = 64;

/// Minimum number of lines for which the literals of the query are searched in the whole body
/// first.
const MIN_LINES_FOR_PREFILTER: u64 = 8;

/// Cache of the streams that the query selects.
pub(super) struct StreamSelection<'a> {
    request: &'a SamplesRequest,
    cache: ByStream<bool>,
}

impl<'a> StreamSelection<'a> {
    pub(super) fn new(request: &'a SamplesRequest) -> Self {
        Self { request, cache: ByStream::default() }
    }

    pub(super) fn selects(&mut self, run: &Run) -> bool {
        let matches = || self.request.query.matchers().matches(&run.stream.labels);
        *self.cache.entry(run.stream.id).or_insert_with(matches)
    }
}

/// State shared by the workers.
pub(super) struct SampleScan<'a> {
    pub(super) request: &'a SamplesRequest,
    /// First and last timestamp of the scan, both inclusive.
    pub(super) bounds: (i64, i64),
    /// Start of collection. Older entries are only counted as late.
    pub(super) from: i64,
    /// Latest timestamp that counts as late.
    pub(super) settled: i64,
    pub(super) seed: u64,
    pub(super) scheduler: PageScheduler,
    pub(super) spans: Arc<ByStream<OverlapSpans>>,
    /// Set after times and lengths did not suffice for a page.
    pub(super) columns_insufficient: Arc<AtomicBool>,
    pub(super) seen: SeenPartition,
    /// Unreserved memory in bytes.
    pub(super) memory: AtomicUsize,
    /// Set when the memory limit is exceeded.
    pub(super) out_of_memory: AtomicBool,
    pub(super) late: Mutex<LateLines>,
    pub(super) scanned: SharedStats,
}

/// State of one worker.
pub(super) struct SampleWorker<'a> {
    pub(super) runner: SampleRunner,
    /// Set if the query asks for a tally. The worker then has no series.
    pub(super) counter: Option<Counter>,
    /// The same for a query of partners.
    pub(super) partners: Option<PartnerSet>,
    charged_partner_bytes: usize,
    matching: StreamSelection<'a>,
    columns: Vec<Column>,
    /// Lines of each series that are not in its column yet. With very many series, these numbers
    /// still fit into the cache of the processor.
    totals: Vec<u64>,
    /// Number of series whose labels are accounted for.
    charged_series: u32,
    memory: usize,
    /// See [`SampleScan::bounds`].
    bounds: (i64, i64),
    pane: Pane,
    late: LateLines,
    pub(super) scanned: ScanStats,
}

/// Early end of the scan.
#[derive(Clone, Copy)]
pub(super) struct Stopped;

pub(super) fn flow(result: Result<(), Stopped>) -> ControlFlow<()> {
    if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
}

impl From<SeenFull> for Stopped {
    fn from(_: SeenFull) -> Self {
        Self
    }
}

impl SampleScan<'_> {
    /// Records earlier entries that later ones may duplicate.
    pub(super) fn remember(&self, scheduler: &PageScheduler) {
        let mut matching = StreamSelection::new(self.request);
        let mut remember = |batch: &Entries| flow(self.remember_batch(batch, &mut matching));
        scheduler.run(&|_| false, &mut |visit| match visit {
            Visit::Entries(batch) => remember(batch),
            Visit::Group(group) => group.attempt(|group| visit_spans(group, &self.spans, self.bounds, &mut remember)),
            _ => ControlFlow::Continue(()),
        });
    }

    fn remember_batch(&self, batch: &Entries, matching: &mut StreamSelection<'_>) -> Result<(), Stopped> {
        for run in batch.runs.iter().filter(|run| matching.selects(run)) {
            let Some(spans) = self.spans.get(&run.stream.hash) else { continue };
            for (i, entry) in batch.entries(run).iter().enumerate() {
                if self.is_in_bounds(entry.timestamp) && spans.contains(entry.timestamp) {
                    self.seen.insert(batch, run, i, entry)?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn work(&self) -> (impl Iterator<Item = (Labels, Column)> + use<>, Tally) {
        // The tallies of all workers take one half of the memory, and their sum the other.
        let tally_bytes = self.request.max_bytes / 2 / max_workers();
        let mut worker = SampleWorker {
            runner: self.request.query.runner(self.request.detect_level),
            counter: self.request.query.tally().map(|options| Counter::new(options, tally_bytes)),
            partners: self.request.query.partner_set(),
            charged_partner_bytes: 0,
            matching: StreamSelection::new(self.request),
            columns: Vec::new(),
            totals: Vec::new(),
            charged_series: 0,
            memory: 0,
            bounds: self.bounds,
            // Empty pane, so that the first entry selects its own.
            pane: Pane { number: 0, first: i64::MAX, last: i64::MIN },
            late: LateLines::default(),
            scanned: ScanStats::default(),
        };
        let mut column_query = None;
        self.scheduler.run(&|_| false, &mut |visit| {
            match visit {
                Visit::Entries(batch) => flow(self.visit_entries(batch, &mut worker))?,
                Visit::Page(page) => flow(self.visit_page(&page, &mut worker))?,
                Visit::Group(group) => {
                    let planner = || Planner::of_samples(&self.request.query, self.request.detect_level);
                    let query = column_query.get_or_insert_with(|| ColumnQuery::new(planner()));
                    group.attempt(|group| self.visit_group(group, query, &mut worker))?;
                }
                Visit::GroupExtent(..) | Visit::Totals(..) => {}
            }
            flow(if self.out_of_memory.load(Ordering::Relaxed) { Err(Stopped) } else { Ok(()) })
        });
        // The scan learns of a lack of memory from its flag.
        let _stopped = self.flush_totals(&mut worker);
        self.scanned.add(worker.scanned);
        *self.late.lock() += worker.late;

        let partners = worker.partners.filter(|partners| !partners.is_empty());
        let partners = partners.map(|partners| (Labels::from_pairs(Vec::new()), Collected::Partners(partners).into()));
        let series = worker.runner.into_series(worker.columns).chain(partners);
        (series, worker.counter.map(Counter::finish).unwrap_or_default())
    }

    pub(super) fn has_one_pane(&self) -> bool {
        self.request.grid.pane(self.bounds.0).is_some_and(|pane| pane.contains(self.bounds.1))
    }

    /// Counts a line for each item, in a scan that [has one pane](Self::has_one_pane).
    pub(super) fn add_to_totals(&self, series: &[SeriesNumber], worker: &mut SampleWorker<'_>) -> Result<(), Stopped> {
        let Some(highest) = series.iter().max() else { return Ok(()) };
        self.charge_series(worker, *highest)?;

        worker.totals.resize(worker.columns.len(), 0);
        for number in series {
            worker.totals[*number as usize] += 1;
        }
        Ok(())
    }

    fn flush_totals(&self, worker: &mut SampleWorker<'_>) -> Result<(), Stopped> {
        worker.enter_pane(self.request, self.bounds.0);
        for (number, lines) in (0..).zip(std::mem::take(&mut worker.totals)) {
            self.add_run(worker, number, lines, lines as f64)?;
        }
        Ok(())
    }

    /// Returns true if the request continues a tail, which no backfill reaches.
    pub(super) fn is_live(&self) -> bool {
        self.request.settled.is_some()
    }

    pub(super) fn visit_entries(&self, batch: &Entries, worker: &mut SampleWorker<'_>) -> Result<(), Stopped> {
        if self.is_live() && batch.has_backfill() {
            return batch.without_backfill().map_or(Ok(()), |live| self.visit_entries(&live, worker));
        }

        let (first, last) = self.bounds;
        let query = &self.request.query;
        let may_match = batch.lines() < MIN_LINES_FOR_PREFILTER
            || (query.may_match(batch.body()) && parsed_literals::may_match(query.prefilter(), batch));
        let is_first_partition = self.seen.partition().is_first();
        for run in batch.runs.iter().filter(|run| run.overlaps(first, last)) {
            if !worker.matching.selects(run) {
                continue;
            }
            let spans = self.spans.get(&run.stream.hash).filter(|spans| spans.overlaps(run.min, run.max));
            if !is_first_partition && (spans.is_none() || !may_match) {
                continue;
            }
            if !may_match {
                let (lines, bytes) = batch.size_within(run, first, last);
                worker.scanned.lines += lines;
                worker.scanned.bytes += bytes;
                continue;
            }
            worker.runner.set_stream(&run.stream.labels);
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
        let skips_lines = self.is_live() && columns.position_runs.iter().any(|(_, first)| first.is_backfill());
        let Some(number) = worker
            .runner
            .series_of_stream()
            .filter(|_| !skips_lines && !may_have_duplicates(&columns.times, &columns.lengths))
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
            let mut counts = duplicates.next_if_eq(&&i).is_none() && self.seen.partition().is_first();
            if self.is_in_bounds(entry.timestamp) && spans.is_some_and(|spans| spans.contains(entry.timestamp)) {
                // The batch of the entry may continue in another run, so this run does not decide.
                counts = self.seen.insert(batch, run, i, entry)?;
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
        // Templates can take any time for a line.
        if self.scheduler.is_stopped() {
            return Err(Stopped);
        }

        let timestamp = Timestamp(entry.timestamp);
        if let Some(counter) = &mut worker.counter {
            let passes = worker.runner.tally(counter, timestamp, batch.line(entry), &batch.metadata(entry));
            worker.scanned.matched += u64::from(passes);
            return Ok(());
        }
        if let Some(partners) = &mut worker.partners {
            if let Some(value) = worker.runner.partner_value(timestamp, batch.line(entry), &batch.metadata(entry)) {
                partners.add(value, entry.timestamp);
                worker.scanned.matched += 1;
            }
            return self.charge_partners(worker);
        }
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

    fn is_in_bounds(&self, timestamp: i64) -> bool {
        (self.bounds.0..=self.bounds.1).contains(&timestamp)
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
    #[inline]
    pub(super) fn add(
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
    #[inline]
    fn charge_series(&self, worker: &mut SampleWorker<'_>, number: SeriesNumber) -> Result<(), Stopped> {
        while worker.columns.len() <= number as usize {
            worker.columns.push(self.request.query.column());
        }
        while worker.charged_series <= number {
            let cost = worker.runner.labels(worker.charged_series).map_or(0, memory_of_labels);
            self.charge(worker, cost)?;
            worker.charged_series += 1;
        }
        Ok(())
    }

    pub(super) fn charge_partners(&self, worker: &mut SampleWorker<'_>) -> Result<(), Stopped> {
        let bytes = worker.partners.as_ref().map_or(0, PartnerSet::memory);
        let growth = bytes.saturating_sub(worker.charged_partner_bytes);
        worker.charged_partner_bytes += growth;
        self.charge(worker, growth)
    }

    fn charge(&self, worker: &mut SampleWorker<'_>, cost: usize) -> Result<(), Stopped> {
        while worker.memory < cost {
            worker.memory += self.reserve(cost)?;
        }
        worker.memory -= cost;
        Ok(())
    }

    fn reserve(&self, needed: usize) -> Result<usize, Stopped> {
        let min = needed.max(1);
        let max = min.max(MAX_RESERVATION.min(self.request.max_bytes / RESERVATION_DIVISOR));
        let reserved = self.memory.try_update(Ordering::Relaxed, Ordering::Relaxed, |memory| {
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

    /// Selects the pane of a timestamp. Returns false if it is outside the bounds or all windows.
    fn enter_pane(&mut self, request: &SamplesRequest, timestamp: i64) -> bool {
        let (first, last) = self.bounds;
        if !(first..=last).contains(&timestamp) {
            return false;
        }
        let Some(pane) = request.grid.pane(timestamp) else { return false };
        self.pane = Pane { number: pane.number, first: pane.first.max(first), last: pane.last.min(last) };
        true
    }
}
