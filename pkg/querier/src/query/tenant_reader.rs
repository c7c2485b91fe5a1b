//! Single reads of one tenant's logs and blocks, for queries that take several.

use std::sync::Arc;

use tailwater_logql::LogQuery;
use tailwater_logql::ast::Stage;
use tailwater_logql::metric::{Collected, Grid, SampleQuery, Steps};
use tailwater_model::spans::Times;
use tailwater_model::{Labels, LogId, Seq, SeqRange, Timestamp};
use tailwater_wire::log::{Direction, LogReader, SamplesRequest, ScanStats, SelectRequest, add_warnings};

use super::line_budget::LineBudget;
use super::logs::merge;
use super::read_plan::{QUERY_REFUSED, is_refusal, position_of};
use crate::context::Line;
use crate::tail::feed::FeedTenant;
use crate::{Error, Lookback, Querier, Span};

/// The last batch of each log that counts. Logs without one count with their lines in blocks.
pub(crate) type AsOf<'a> = Option<&'a [(LogId, Seq)]>;

pub(crate) fn last_batch(as_of: AsOf<'_>, reader: &dyn LogReader) -> Seq {
    as_of.and_then(|positions| position_of(positions, reader.log_id())).unwrap_or(Seq::MAX)
}

/// The faults and the cost of some reads.
#[derive(Debug, Default)]
pub(crate) struct ReadReport {
    /// Reasons for missing lines that pass when a member is back.
    pub(crate) outages: Vec<String>,
    /// Other reasons for missing lines.
    pub(crate) warnings: Vec<String>,
    /// True if `max_query_lookback` has hidden partners.
    pub(crate) is_cut: bool,
    pub(crate) scanned: ScanStats,
    pub(crate) logs: u64,
}

impl ReadReport {
    pub(crate) fn is_complete(&self) -> bool {
        self.outages.is_empty() && self.warnings.is_empty()
    }

    pub(crate) fn add(&mut self, other: Self) {
        add_warnings(&mut self.outages, other.outages);
        add_warnings(&mut self.warnings, other.warnings);
        self.is_cut |= other.is_cut;
        self.scanned += other.scanned;
        self.logs = self.logs.max(other.logs);
    }

    /// Adds the warnings of one response. Those that outlast its outage come again after it.
    fn add_warnings(&mut self, warnings: Vec<String>, has_outage: bool) {
        add_warnings(if has_outage { &mut self.outages } else { &mut self.warnings }, warnings);
    }

    /// Returns all reasons for missing lines.
    pub(crate) fn reasons(&self) -> Vec<String> {
        let mut reasons = self.outages.clone();
        add_warnings(&mut reasons, self.warnings.iter().cloned());
        reasons
    }
}

/// The lines of one tenant. Its reads must run within the memory of a query.
#[derive(Clone, Copy)]
pub(crate) struct TenantReader<'a> {
    pub(crate) querier: &'a Querier,
    pub(crate) tenant: &'a FeedTenant,
    pub(crate) as_of: AsOf<'a>,
}

/// The part of a query's lines that a read returns.
#[derive(Clone, Copy)]
pub(crate) struct Selection {
    pub(crate) span: Span,
    pub(crate) direction: Direction,
    pub(crate) limit: usize,
}

impl Selection {
    /// The limit of a read that only its memory bounds.
    pub(crate) const ALL_LINES: usize = i32::MAX as usize;
}

impl Span {
    pub(crate) fn of((first, last): Times) -> Self {
        Self { start: Timestamp(first), end: Timestamp(last.saturating_add(1)) }
    }

    pub(crate) fn times(self) -> Times {
        (self.start.nanos(), self.end.nanos().saturating_sub(1))
    }
}

impl TenantReader<'_> {
    pub(crate) fn lookback(self) -> Lookback {
        Lookback::new(&self.querier.limits().limits(self.tenant.view.tenant()), self.querier.clock().now())
    }

    /// Returns lines in the order of results.
    pub(crate) async fn select(
        self,
        query: &Arc<LogQuery>,
        Selection { span, direction, limit }: Selection,
        report: &mut ReadReport,
    ) -> Result<Vec<Line>, Error> {
        let Self { querier, tenant, as_of } = self;
        let times = query.prefilter().times.as_ref();
        let Some(span) = times.map_or(Some(span), |times| times.hull_within(span.times()).map(Span::of)) else {
            return Ok(Vec::new());
        };

        let budget = LineBudget::new(querier.allowance());
        let responses = querier.query_as_of(tenant.view.tenant(), as_of, |reader, scope| {
            budget.hold(reader.select(SelectRequest {
                view: tenant.view.clone(),
                scope,
                query: Arc::clone(query),
                detect_level: tenant.detect_level,
                as_of: last_batch(as_of, reader),
                start: span.start,
                end: span.end,
                direction,
                limit,
                max_bytes: querier.max_response_bytes(),
            }))
        });
        let responses = responses.await?;
        report.add(ReadReport { outages: responses.warnings, logs: responses.logs, ..ReadReport::default() });

        let mut parts = Vec::with_capacity(responses.values.len());
        for held in responses.values {
            self.note_scan(held.selected.scanned, report);
            report.add_warnings(held.selected.warnings, held.selected.has_outage);
            parts.push(held.selected.lines);
        }

        // Only if different entries yield different lines are equal lines repeated entries.
        let mut lines = merge(parts, direction, query.expr().stages.iter().all(Stage::preserves_entries));
        lines.truncate(limit);
        Ok(lines)
    }

    /// Returns what a query collects. A group occurs once for each log that has it, and for blocks.
    pub(crate) async fn collect(
        self,
        query: &Arc<SampleQuery>,
        times: Times,
        report: &mut ReadReport,
    ) -> Result<Vec<(Labels, Collected)>, Error> {
        let Self { querier, tenant, as_of } = self;
        let wanted = query.prefilter().times.as_ref().map_or(Some(times), |own| own.hull_within(times));
        let Some((first, last)) = wanted.filter(|(first, last)| first <= last) else { return Ok(Vec::new()) };

        let last = last.min(i64::MAX - 1);
        let grid = Grid::new(Steps::instant(Timestamp(last)), last.saturating_sub(first).saturating_add(1), 0);
        let responses = querier.query_as_of(tenant.view.tenant(), as_of, |reader, scope| {
            reader.samples(SamplesRequest {
                view: tenant.view.clone(),
                scope,
                query: Arc::clone(query),
                detect_level: tenant.detect_level,
                range: SeqRange::new(Seq::BEGINNING, last_batch(as_of, reader)),
                grid,
                from: Timestamp::MIN,
                settled: None,
                max_bytes: querier.allowance(),
            })
        });
        let responses =
            responses.await.map_err(|error| if is_refusal(&error) { Error::StageDuringUpgrade } else { error })?;
        if responses.warnings.iter().any(|warning| warning.contains(QUERY_REFUSED)) {
            return Err(Error::StageDuringUpgrade);
        }
        report.add(ReadReport { outages: responses.warnings, logs: responses.logs, ..ReadReport::default() });

        let mut groups = Vec::new();
        for part in responses.values {
            self.note_scan(part.scanned, report);
            report.add_warnings(part.warnings, part.has_outage);
            groups.extend(
                part.series.into_iter().filter_map(|(labels, column)| Some((labels, column.into_collected()?))),
            );
        }
        Ok(groups)
    }

    fn note_scan(self, scanned: ScanStats, report: &mut ReadReport) {
        self.querier.count_scanned(self.tenant.view.tenant(), scanned);
        report.scanned += scanned;
    }
}
