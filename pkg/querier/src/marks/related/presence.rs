//! The stage `in`, with one mark for the query and one for the inner query.
//!
//! Invariant: the consumer has exactly the lines before the outer mark that have a partner before
//! the inner mark, apart from those that had one at its start. Only one mark moves at a time:
//! * The outer one passes lines, and sends those with a known partner.
//! * The inner one passes partners, and looks up the stored lines that had none so far. That needs
//!   an outer mark between batches, which then stays until the lookup is over.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use tailwater_logql::LogQuery;
use tailwater_logql::related::PartnerSet;
use tailwater_model::spans::{Spans, Times};
use tailwater_wire::log::{Direction, MatchedLine, add_warnings};
use tokio::time::Instant;

use super::progress::{Lookup, Progress, Sent};
use super::{
    Consumer, PATIENCE, Plan, Portion, RETRY_INTERVAL, RelatedReader, Round, WARNING_PATIENCE, end_of_rest, read_values,
};
use crate::context::Line;
use crate::cursor::CLOCK_MARGIN;
use crate::marks::page::Draft;
use crate::marks::token::Mark;
use crate::query::logs::{compile_stoppably, label_with_tenant};
use crate::query::tenant_reader::{ReadReport, Selection, TenantReader};
use crate::related::stored::filter_of;
use crate::tail::feed::FeedTenant;
use crate::{Error, Querier, Span, run_blocking};

/// Maximum number of earlier lines that are read at a time.
const LOOKUP_LINES: usize = 2000;

/// The age beyond its window up to which a partner in backfill brings earlier lines. An import of
/// old logs would otherwise fill the tail.
const MAX_BACKFILL_AGE: Duration = Duration::from_hours(1);

/// Some stored lines of one tenant, in the order of their timestamps.
struct EarlierLines {
    lines: Vec<Line>,
    /// True for each line that counts.
    counts: Vec<bool>,
    has_more: bool,
}

impl RelatedReader {
    pub(super) async fn read_present(&mut self, querier: &Querier, round: &mut Round) -> Result<(), Error> {
        let is_within_batch = self.is_within_batch();
        let is_due = self.plan.consumer != Consumer::Tail || Instant::now() >= self.next_lookup;

        if self.progress.lookup.is_some() || (is_due && !is_within_batch) {
            Box::pin(self.advance_inner(querier, round)).await?;
            if self.progress.lookup.is_some() {
                return Ok(());
            }
        } else if !is_due {
            self.rest.at_most_until = self.rest.at_most_until.min(self.next_lookup);
        }

        Box::pin(self.advance_outer(querier, round)).await?;
        // The mark stays within its batch while the log is away.
        round.has_more |= is_due && is_within_batch && !self.is_within_batch();
        let now = querier.clock().now();
        run_blocking(|| {
            for known in &mut self.known {
                known.sweep(now);
            }
        });
        Ok(())
    }

    fn is_within_batch(&self) -> bool {
        let outer = &self.progress.outer;
        outer.places.keys().filter_map(|log| outer.position(*log)).any(|at| at.index > 0)
    }

    async fn advance_outer(&mut self, querier: &Querier, round: &mut Round) -> Result<(), Error> {
        let plan = Arc::clone(&self.plan);
        let search = plan.search(querier, &plan.parts.candidates);
        let mark = self.progress.outer.clone();
        let mut draft = Box::pin(Draft::read(&search, &mark)).await;
        let values = read_values(&mut draft, &plan.parts.values);

        let mut judged = vec![Vec::new(); plan.tenants.len()];
        for found in draft.lines().filter(|found| !found.is_dropped) {
            judged[found.source.index()].push((found.line.timestamp.nanos(), found.line.timestamp.nanos()));
        }
        let mut report = ReadReport::default();
        for (tenant, times) in judged.into_iter().enumerate() {
            self.learn_partners(querier, tenant, &times.into_iter().collect(), &mut report).await?;
        }
        if !self.accept(&report, round) {
            return Ok(());
        }

        for (found, value) in draft.lines().zip(values) {
            found.is_dropped |= !self.known[found.source.index()].has_partner(&value, found.line.timestamp);
        }
        plan.finish_lines(&mut draft);
        self.take_portions(draft, round);
        Ok(())
    }

    async fn advance_inner(&mut self, querier: &Querier, round: &mut Round) -> Result<(), Error> {
        let plan = Arc::clone(&self.plan);
        let mut report = ReadReport::default();
        let (mut lookup, arrived) = match self.progress.lookup.clone() {
            Some(lookup) => (lookup, None),
            None => self.read_inner_page(querier, round).await,
        };

        let started_at = Instant::now();
        let mut fresh = match arrived {
            Some(partners) => partners,
            None => plan.read_all_partners(querier, &lookup.target, lookup.times, &mut report).await?,
        };
        for (tenant, partners) in fresh.iter_mut().enumerate() {
            let times = partners.windows().iter().map(|window| window.times).collect();
            self.learn_partners(querier, tenant, &times, &mut report).await?;
            run_blocking(|| partners.subtract(|key| self.known[tenant].windows_of(key)));
        }

        // One round reads the lines of one tenant.
        lookup.tenant += fresh.iter().skip(lookup.tenant).take_while(|partners| partners.is_empty()).count();
        let earlier = match fresh.get(lookup.tenant) {
            Some(partners) => Some(self.look_up(querier, &lookup, partners.clone(), &mut report).await?),
            None => None,
        };
        if earlier.is_some() {
            self.next_lookup = end_of_rest(started_at);
        }
        if !self.accept(&report, round) {
            return Ok(());
        }

        if let Some(earlier) = earlier {
            self.add_earlier_lines(&mut lookup, earlier, round);
        }
        if fresh.iter().skip(lookup.tenant).any(|partners| !partners.is_empty()) {
            self.progress.lookup = Some(lookup);
            round.has_more = true;
            return Ok(());
        }

        run_blocking(|| {
            for (known, partners) in self.known.iter_mut().zip(&fresh) {
                known.add(partners);
            }
        });
        // The page of a lookup that was continued may not have been the last.
        round.has_more |= self.progress.lookup.take().is_some();
        self.progress.inner = Some(lookup.target);
        if let Some(last) = round.portions.last_mut() {
            last.progress = self.progress.clone();
        }
        Ok(())
    }

    /// Reads the next partners. Those in backfill are not returned by position, so then none are.
    async fn read_inner_page(&mut self, querier: &Querier, round: &mut Round) -> (Lookup, Option<Vec<PartnerSet>>) {
        let plan = Arc::clone(&self.plan);
        let search = plan.search(querier, &plan.parts.inner_candidates);
        let mark = self.inner_mark().clone();
        let mut draft = Box::pin(Draft::read(&search, &mark)).await;
        let values = read_values(&mut draft, &plan.parts.partners);

        let within = plan.related.stage.within;
        let mut partners = vec![PartnerSet::new(within); plan.tenants.len()];
        let mut times = Vec::new();
        for (found, value) in draft.lines().zip(values) {
            let timestamp = found.line.timestamp.nanos();
            if !std::mem::replace(&mut found.is_dropped, true) && plan.has_partners(&plan.tenants[found.source.index()])
            {
                partners[found.source.index()].add(&value, timestamp);
                times.push((timestamp, timestamp));
            }
        }

        let recent = (querier.clock().now().saturating_sub(within + MAX_BACKFILL_AGE).nanos(), i64::MAX);
        let live_lines = times.len();
        times.extend(draft.parts.values().filter_map(|part| part.backfill_times.hull_within(recent)));
        let has_backfill = times.len() > live_lines;

        let mut page = draft.take_page(usize::MAX, usize::MAX);
        round.gaps.append(&mut page.gaps);
        page.mark.has_losses = false;
        round.has_more |= page.has_more;
        add_warnings(&mut round.delays, page.warnings);
        self.rest.inner = page.sources;

        let times = Spans::from_iter(times).hull().unwrap_or((0, -1));
        (Lookup { target: page.mark, times, tenant: 0, sent: Sent::NOTHING }, (!has_backfill).then_some(partners))
    }

    fn inner_mark(&self) -> &Mark {
        self.progress.inner.as_ref().unwrap_or(&self.progress.outer)
    }

    /// Reads the partners before the inner mark that lines of a tenant at some times may have.
    async fn learn_partners(
        &mut self,
        querier: &Querier,
        tenant: usize,
        judged: &Spans,
        report: &mut ReadReport,
    ) -> Result<(), Error> {
        let missing = self.known[tenant].plan_reads(judged, querier.clock().now());
        for times in missing.iter() {
            let partners =
                self.plan.read_partners(querier, self.inner_mark(), &self.plan.tenants[tenant], times, report).await?;
            run_blocking(|| self.known[tenant].add(&partners));
        }
        if report.is_complete() {
            self.known[tenant].cover(&missing);
        }
        Ok(())
    }

    /// Returns false if a round must wait, because its reads of stored lines are incomplete.
    fn accept(&mut self, report: &ReadReport, round: &mut Round) -> bool {
        let Some(waited) = self.note_reads(report, round) else { return true };

        self.rest.at_least_until = Instant::now() + RETRY_INTERVAL;
        let is_tail = self.plan.consumer == Consumer::Tail;
        let is_outage = !report.outages.is_empty();

        // Waiting does not bring lost lines back.
        if !is_outage && (waited >= WARNING_PATIENCE || !is_tail) {
            round.is_incomplete = true;
            return true;
        }

        let goes_on = is_tail && self.outage_since.is_some_and(|since| since.elapsed() >= PATIENCE);
        add_warnings(&mut round.delays, report.reasons());
        round.is_incomplete |= goes_on;
        round.has_more &= goes_on;
        goes_on
    }

    /// Reads the next lines before the outer mark that are within some windows.
    async fn look_up(
        &self,
        querier: &Querier,
        lookup: &Lookup,
        windows: PartnerSet,
        report: &mut ReadReport,
    ) -> Result<EarlierLines, Error> {
        let plan = &*self.plan;
        let tenant = &plan.tenants[lookup.tenant];
        let query = compile_stoppably(plan.expr.with_partners(filter_of(&plan.related.stage.label, windows)?)).await?;

        let span = Span::of((lookup.sent.timestamp, i64::MAX));
        let mut wanted = LOOKUP_LINES;
        let mut lines = loop {
            let selection = Selection { span, direction: Direction::Forward, limit: wanted + lookup.sent.count };
            match plan.select(querier, &self.progress.outer, tenant, &query, selection, report).await {
                Err(error) if error.lacks_memory() && wanted > 1 => wanted = wanted.div_ceil(8),
                lines => break lines?,
            }
        };
        let has_more = lines.len() == wanted + lookup.sent.count;
        lookup.sent.remove_from(&mut lines);

        let counts = match &self.progress.floor {
            Some(floor) => plan.are_after(querier, floor, tenant, &query, &lines, report).await?,
            None => vec![true; lines.len()],
        };
        if plan.views.tenants().as_slice().len() > 1 {
            label_with_tenant(&mut lines, tenant.view.tenant());
        }
        Ok(EarlierLines { lines, counts, has_more })
    }

    fn add_earlier_lines(&self, lookup: &mut Lookup, earlier: EarlierLines, round: &mut Round) {
        let (limit, max_bytes) = self.plan.portion_size();
        let mut all = earlier.lines.into_iter().zip(earlier.counts).peekable();
        while all.peek().is_some() {
            let mut lines = Vec::new();
            let mut bytes = 0;
            while let Some((line, counts)) = all.next_if(|_| lines.len() < limit && bytes < max_bytes) {
                lookup.sent.add(&line);
                if counts {
                    bytes += line.1.len();
                    lines.push(line);
                }
            }

            let progress = Progress { lookup: Some(lookup.clone()), ..self.progress.clone() };
            round.portions.extend((!lines.is_empty()).then_some(Portion { lines, progress }));
        }

        if !earlier.has_more {
            lookup.tenant += 1;
            lookup.sent = Sent::NOTHING;
        }
    }
}

impl Plan {
    /// Reads the partners of each tenant that are before a mark.
    async fn read_all_partners(
        &self,
        querier: &Querier,
        mark: &Mark,
        times: Times,
        report: &mut ReadReport,
    ) -> Result<Vec<PartnerSet>, Error> {
        let mut all = Vec::new();
        for tenant in &self.tenants {
            all.push(self.read_partners(querier, mark, tenant, times, report).await?);
        }
        Ok(all)
    }

    async fn read_partners(
        &self,
        querier: &Querier,
        mark: &Mark,
        tenant: &FeedTenant,
        times: Times,
        report: &mut ReadReport,
    ) -> Result<PartnerSet, Error> {
        if !self.has_partners(tenant) {
            return Ok(PartnerSet::default());
        }

        let positions = self.positions(querier, mark, tenant, &self.parts.inner_candidates, report).await;
        let reader = TenantReader { querier, tenant, as_of: Some(&positions) };
        let read = || async move {
            let mut report = ReadReport::default();
            Ok((reader.read_partners(&self.parts.partners, times, &mut report).await?, report))
        };
        self.read_stored(querier, report, read).await
    }

    /// Reads lines that are before a mark, and within `max_query_lookback`.
    async fn select(
        &self,
        querier: &Querier,
        mark: &Mark,
        tenant: &FeedTenant,
        query: &Arc<LogQuery>,
        mut selection: Selection,
        report: &mut ReadReport,
    ) -> Result<Vec<Line>, Error> {
        let positions = self.positions(querier, mark, tenant, &self.parts.candidates, report).await;
        let reader = TenantReader { querier, tenant, as_of: Some(&positions) };
        selection.span.start = reader.lookback().cut(selection.span.start).unwrap_or(selection.span.start);

        let read = || async move {
            let mut report = ReadReport::default();
            Ok((reader.select(query, selection, &mut report).await?, report))
        };
        self.read_stored(querier, report, read).await
    }

    /// Returns true for each line of a query that is after a mark. Lines do not name their logs, so
    /// those that clocks cannot tell are compared with the lines before the mark.
    async fn are_after(
        &self,
        querier: &Querier,
        mark: &Mark,
        tenant: &FeedTenant,
        query: &Arc<LogQuery>,
        lines: &[Line],
        report: &mut ReadReport,
    ) -> Result<Vec<bool>, Error> {
        let latest = mark.origin.saturating_add(CLOCK_MARGIN);
        let doubtful = lines.iter().map(|(line, _)| line).filter(|line| line.accepted_at <= latest);
        let times: Spans = doubtful.map(|line| (line.timestamp.nanos(), line.timestamp.nanos())).collect();
        let Some(times) = times.hull() else { return Ok(vec![true; lines.len()]) };

        let selection = Selection { span: Span::of(times), direction: Direction::Forward, limit: Selection::ALL_LINES };
        let before = self.select(querier, mark, tenant, query, selection, report).await?;
        let before: HashSet<_> = before.iter().map(|(line, _)| identity(line)).collect();
        Ok(lines.iter().map(|(line, _)| !before.contains(&identity(line))).collect())
    }
}

fn identity(line: &MatchedLine) -> (i64, u64, i64, u32) {
    (line.timestamp.nanos(), line.stream_hash, line.accepted_at.nanos(), line.index)
}
