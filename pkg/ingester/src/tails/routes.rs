//! The groups of a router, and the search for their candidates in one batch.
//!
//! Invariants:
//! * Every line that a group matches is among its candidates. No line of backfill is.
//! * The index searches stored text, so it has no group whose view hides or redacts lines. The
//!   time that such a group takes thus tells nothing of hidden text.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use foldhash::fast::RandomState;
use prometheus_client::metrics::counter::Counter;
use tailwater_logql::LogQuery;
use tailwater_logql::index::{Entry, QueryId, QueryIndex, SelectorId};
use tailwater_model::Timestamp;
use tailwater_store::entries::Run;
use tailwater_visibility::Restriction;

use super::candidates::{Candidates, LineNumbers, Signal};
use super::selectors::Selectors;
use crate::batch::Batch;
use crate::match_reader::ReaderPosition;

/// Number of indexed queries from which the index costs less than their own searches.
const MIN_INDEXED_QUERIES: usize = if cfg!(test) { 2 } else { 4 };

/// Number of a group's candidates in one batch beyond which it reads the whole batch.
const MAX_LINES_PER_BATCH: usize = if cfg!(test) { 8 } else { 1024 };

/// Memory for the waiting candidates of all groups, and the least for one, in bytes.
const MAX_QUEUED_BYTES: usize = if cfg!(test) { 0 } else { 16 << 20 };
const MIN_QUEUE_BYTES: usize = if cfg!(test) { 300 } else { 2 << 10 };

/// Cost of a line, a selector or a candidate, in bytes of a step.
const ITEM_COST: usize = 32;

/// The wishes of a group.
pub(super) struct Registration {
    pub(super) query: Arc<LogQuery>,
    pub(super) detect_level: bool,
    pub(super) restriction: Option<Arc<Restriction>>,
    pub(super) signal: Arc<Signal>,
}

struct Route {
    signal: Arc<Signal>,
    selector: SelectorId,
}

/// The candidates in the batch that is being searched.
#[derive(Default)]
struct Search {
    /// Index of the next run, and of the next entry in it.
    run: usize,
    entry: usize,
    /// `None`: all lines.
    found: HashMap<QueryId, Option<LineNumbers>, RandomState>,
    /// The selectors whose plain queries are among them.
    seen_selectors: HashSet<SelectorId, RandomState>,
}

/// See the module documentation.
pub(super) struct Routes {
    routes: HashMap<QueryId, Route, RandomState>,
    selectors: Selectors,
    index: QueryIndex,
    search: Search,
    /// Buffer for the queries of one line.
    of_line: Vec<QueryId>,
    /// The groups to wake. Some may be repeated.
    woken: Vec<Arc<Signal>>,
    overflows: Counter,
}

impl Routes {
    pub(super) fn new(overflows: Counter) -> Self {
        Self {
            routes: HashMap::default(),
            selectors: Selectors::default(),
            index: QueryIndex::default(),
            search: Search::default(),
            of_line: Vec::new(),
            woken: Vec::new(),
            overflows,
        }
    }

    pub(super) fn insert(&mut self, id: QueryId, registration: Registration) {
        let Registration { query, detect_level, restriction, signal } = registration;
        let (selector_id, selector) = self.selectors.join(&query, restriction.as_ref());
        let is_opaque = restriction.is_some_and(|restriction| restriction.is_opaque());
        if !is_opaque && self.index.insert(id, selector_id, &query, detect_level) {
            selector.indexed.push(id);
        } else {
            selector.plain.push(id);
        }
        self.routes.insert(id, Route { signal, selector: selector_id });
    }

    pub(super) fn remove(&mut self, id: QueryId) {
        if let Some(route) = self.routes.remove(&id) {
            self.selectors.leave(route.selector, id);
            self.index.remove(id);
        }
    }

    /// Searches more of a batch. Returns true once its candidates have reached their groups.
    pub(super) fn route(&mut self, batch: &Batch, budget: &mut usize) -> bool {
        if batch.has_backfill() {
            // Followers report at once that they have passed it.
            self.woken.extend(self.routes.values().map(|route| Arc::clone(&route.signal)));
            *budget = budget.saturating_sub(self.routes.len() * ITEM_COST);
            return true;
        }

        while let Some(run) = batch.runs.get(self.search.run) {
            if *budget == 0 || !self.search_run(batch, run, budget) {
                return false;
            }
            self.search.run += 1;
            self.search.entry = 0;
        }
        self.deliver(batch, budget);
        true
    }

    /// Gives all groups some batches that could not be searched.
    pub(super) fn route_to_all(&mut self, candidates: &Candidates) {
        let max_bytes = self.max_queue_bytes();
        for route in self.routes.values() {
            route.signal.add(candidates.clone(), max_bytes);
            self.woken.push(Arc::clone(&route.signal));
        }
    }

    pub(super) fn wake_groups(&mut self) {
        for signal in self.woken.drain(..) {
            signal.notify.notify_waiters();
        }
    }

    /// Returns false if the budget has ended within the run.
    fn search_run(&mut self, batch: &Batch, run: &Run, budget: &mut usize) -> bool {
        let Self { selectors, index, search, of_line, .. } = self;
        let uses_index = index.len() >= MIN_INDEXED_QUERIES;
        let (selected, comparisons) = selectors.of_stream(&run.stream);
        *budget = budget.saturating_sub((1 + comparisons + selected.ids.len()) * ITEM_COST);

        let mut has_indexed = false;
        for (id, selector) in selected.iter() {
            let unsearched = if uses_index { &[][..] } else { &selector.indexed };
            has_indexed |= unsearched.len() < selector.indexed.len();
            if selector.plain.len() + unsearched.len() > 0 && search.seen_selectors.insert(id) {
                search.found.extend(selector.plain.iter().chain(unsearched).map(|query| (*query, None)));
            }
        }
        if !has_indexed {
            return true;
        }

        let mut in_stream = index.in_stream(&run.stream.labels, selected.ids);
        for (entry, number) in batch.entries(run).iter().zip(run.first..).skip(search.entry) {
            let metadata = batch.metadata(entry);
            let line = Entry { timestamp: Timestamp(entry.timestamp), line: batch.line(entry), metadata: &metadata };
            let cost = in_stream.search(line, of_line);
            *budget = budget.saturating_sub(cost + (1 + of_line.len()) * ITEM_COST);

            for query in of_line.drain(..) {
                let lines = search.found.entry(query).or_insert_with(|| Some(LineNumbers::new()));
                lines.take_if(|lines| lines.len() >= MAX_LINES_PER_BATCH);
                if let Some(lines) = lines {
                    lines.push(number);
                }
            }
            search.entry += 1;
            if *budget == 0 {
                return false;
            }
        }
        true
    }

    fn deliver(&mut self, batch: &Batch, budget: &mut usize) {
        let seen = Some(batch.tenant_lines.saturating_sub(batch.lines()));
        let start = ReaderPosition { position: batch.seq.previous(), seen, watermark: batch.accepted_at };
        let max_bytes = self.max_queue_bytes();
        *budget = budget.saturating_sub(self.search.found.len() * 4 * ITEM_COST);

        for (query, lines) in self.search.found.drain() {
            let Some(route) = self.routes.get(&query) else { continue };
            // Whole batches join into ranges, which need no memory.
            let lines = lines.filter(|lines| 2 * (lines.len() as u64) <= batch.lines());
            let candidates = Candidates { start, through: batch.seq, tenant_lines: Some(batch.tenant_lines), lines };
            self.overflows.inc_by((!route.signal.add(candidates, max_bytes)).into());
            self.woken.push(Arc::clone(&route.signal));
        }
        // A drain visits the whole table, so it must not stay as large as one batch has made it.
        self.search.found.shrink_to(64);
        self.search.seen_selectors.clear();
        self.search.run = 0;
    }

    fn max_queue_bytes(&self) -> usize {
        MIN_QUEUE_BYTES.max(MAX_QUEUED_BYTES / self.routes.len().max(1))
    }
}
