//! The stage `not in`, with a mark that trails the present.
//!
//! Invariants:
//! * A line is sent only after a complete read of its window, which began once the line was due.
//! * The mark stays before the first line of each log that has no partner and is not decided.

use std::sync::Arc;
use std::time::Duration;

use tailwater_logql::ast::Related;
use tailwater_logql::related::{PartnerFilter, PartnerSet};
use tailwater_model::Timestamp;
use tailwater_wire::log::{MatchedLine, add_warnings};
use tokio::time::Instant;

use super::{Consumer, PATIENCE, Plan, RelatedReader, Round, WARNING_PATIENCE, end_of_rest, read_values};
use crate::cursor::CLOCK_MARGIN;
use crate::marks::page::Draft;
use crate::marks::token::Mark;
use crate::query::tenant_reader::{ReadReport, TenantReader};
use crate::related::holes::{Hole, HoleCause};
use crate::related::stored::filter_of;
use crate::tail::feed::FeedTenant;
use crate::{Error, Querier, run_stoppable};

/// The most that a timestamp may be ahead of its arrival. All later lines of its log wait for it.
pub(super) const MAX_AHEAD: Duration = Duration::from_mins(15);

/// Shortest time between two rounds that leave no lines.
const MIN_INTERVAL: Duration = Duration::from_millis(500);

/// The stored lines of one tenant that matter to some lines.
struct Evidence {
    partners: PartnerFilter,
    /// The timestamps of the lines whose windows reach into a hole.
    undecidable: Vec<Hole>,
}

fn is_far_ahead(line: &MatchedLine) -> bool {
    line.timestamp.since(line.accepted_at) > MAX_AHEAD
}

/// The times after which lines are decided.
#[derive(Clone, Copy)]
struct Schedule {
    wait: Duration,
    /// Senders get the grace period to retry the pushes that have failed.
    not_before: Timestamp,
}

impl Schedule {
    /// Counts from the arrival too, so that the partner of a late line may be as late.
    fn due_at(self, line: &MatchedLine) -> Timestamp {
        let start = if is_far_ahead(line) { line.accepted_at } else { line.timestamp.max(line.accepted_at) };
        start.saturating_add(self.wait).max(self.not_before)
    }

    /// Removes the lines from the first of each log that is not due, and returns those first ones.
    fn hold(self, draft: &mut Draft<'_>, now: Timestamp) -> Vec<MatchedLine> {
        draft.parts.values_mut().filter_map(|part| part.hold_before(|line| self.due_at(line) > now)).collect()
    }
}

impl RelatedReader {
    pub(super) async fn read_absent(&mut self, querier: &Querier, round: &mut Round) -> Result<(), Error> {
        let plan = Arc::clone(&self.plan);
        let started_at = Instant::now();
        let now = querier.clock().now();
        let wait = plan.time_to_decide(querier);
        let usual =
            Schedule { wait, not_before: self.disturbed_at.saturating_add(querier.config().absence_grace_period) };

        let search = plan.search(querier, &plan.parts.candidates);
        let mark = self.progress.outer.clone();
        let mut draft = Box::pin(Draft::read(&search, &mark)).await;
        if let Some(start) = &self.progress.floor {
            drop_history(&mut draft, start, start.origin.saturating_sub(wait));
        }

        // Arrivals pass a line as soon as it has a partner, so that their callers need not wait.
        // Tails read the partners of lines that wait for retries too, and so notice an outage.
        let undisturbed = Schedule { not_before: Timestamp::MIN, ..usual };
        let mut held = if plan.consumer == Consumer::Tail { undisturbed.hold(&mut draft, now) } else { Vec::new() };

        let mut report = ReadReport::default();
        let evidence = plan.drop_lines_with_partners(querier, &mut draft, &mut report).await?;
        plan.finish_lines(&mut draft);

        if !report.outages.is_empty() {
            self.disturbed_at = now;
        }
        let mut schedule = usual;
        if let Some(waited) = self.note_reads(&report, round)
            && draft.lines().any(|found| !found.is_dropped)
        {
            // The lines of a tail that is behind are overdue at the first warning, which may pass.
            let is_recent = plan.consumer == Consumer::Tail && waited < WARNING_PATIENCE;
            let may_pass = is_recent || !report.outages.is_empty();
            schedule.wait = if may_pass { Duration::MAX } else { wait.saturating_add(PATIENCE) };
            add_warnings(&mut round.delays, report.reasons());
        }
        held.extend(schedule.hold(&mut draft, now));

        for found in draft.lines().filter(|found| !found.is_dropped) {
            let time = found.line.timestamp.nanos();
            let holes = evidence[found.source.index()].iter().flat_map(|evidence| &evidence.undecidable);
            let cause = holes.filter(|hole| hole.times.overlaps((time, time))).map(|hole| hole.cause).min();
            let cause = cause.or((!report.is_complete()).then_some(HoleCause::Lost));
            let cause = cause.or(is_far_ahead(&found.line).then_some(HoleCause::Future));
            found.is_dropped = cause.is_some();
            round.skipped.extend(cause);
        }
        querier.metrics().undecided_lines.inc_by(round.skipped.len() as u64);

        self.take_portions(draft, round);
        let origin = self.progress.outer.origin;
        self.progress.floor.take_if(|start| origin > start.origin.saturating_add(CLOCK_MARGIN));
        round.undecided_since = held.iter().map(|line| line.accepted_at).min();

        // A line that arrives from now on is due after the whole wait.
        let next_due = held.iter().map(|line| usual.due_at(line).since(now)).fold(wait, Duration::min);
        self.rest.at_least_until = end_of_rest(started_at).max(started_at + MIN_INTERVAL);
        if plan.consumer == Consumer::Tail {
            self.rest.outer.clear();
        }
        self.rest.at_most_until = started_at.checked_add(next_due).unwrap_or(started_at).min(self.rest.at_most_until);
        Ok(())
    }
}

/// Drops the lines that the history of a tail has decided: those before its start and a timestamp.
fn drop_history(draft: &mut Draft<'_>, start: &Mark, end: Timestamp) {
    for (log, part) in &mut draft.parts {
        for found in part.lines.iter_mut().filter(|found| found.line.timestamp < end) {
            found.is_dropped = match start.position(*log) {
                Some(position) => !position.precedes(&found.line),
                None => found.line.accepted_at < start.origin.saturating_sub(CLOCK_MARGIN),
            };
        }
    }
}

impl Plan {
    pub(super) fn time_to_decide(&self, querier: &Querier) -> Duration {
        self.related.stage.within.saturating_add(querier.config().absence_grace_period)
    }

    /// Also drops the lines without a value. Returns the evidence of each tenant that needed any.
    async fn drop_lines_with_partners(
        &self,
        querier: &Querier,
        draft: &mut Draft<'_>,
        report: &mut ReadReport,
    ) -> Result<Vec<Option<Evidence>>, Error> {
        // The relation is symmetric, so the windows of these lines select their partners.
        let values = read_values(draft, &self.parts.values);
        let mut windows = vec![PartnerSet::new(self.related.stage.within); self.tenants.len()];
        for (found, value) in draft.lines().zip(&values).filter(|(found, _)| !found.is_dropped) {
            windows[found.source.index()].add(value, found.line.timestamp.nanos());
        }

        let mut all = Vec::new();
        for (tenant, windows) in self.tenants.iter().zip(windows) {
            let is_needed = !windows.is_empty() && self.has_partners(tenant);
            all.push(if is_needed { Some(self.read_evidence(querier, tenant, windows, report).await?) } else { None });
        }

        for (found, value) in draft.lines().zip(&values) {
            let evidence = all[found.source.index()].as_ref();
            found.is_dropped |= evidence.is_some_and(|it| it.partners.passes(value, found.line.timestamp.nanos()));
        }
        Ok(all)
    }

    async fn read_evidence(
        &self,
        querier: &Querier,
        tenant: &FeedTenant,
        windows: PartnerSet,
        report: &mut ReadReport,
    ) -> Result<Evidence, Error> {
        let stage = &self.related.stage;
        let wanted = filter_of(&stage.label, windows)?;
        let times = wanted.times().hull().unwrap_or((0, -1));
        let narrowed = Related { inner: stage.inner.with_partners(wanted), ..stage.clone() };
        let query = &Arc::new(run_stoppable(move |_| narrowed.compile_partners()).await?);

        let reader = TenantReader { querier, tenant, as_of: None };
        let read = || async move {
            let mut report = ReadReport::default();
            Ok((reader.read_partners(query, times, &mut report).await?, report))
        };
        let partners = filter_of(&stage.label, self.read_stored(querier, report, read).await?)?;

        let mut undecidable = reader.find_holes(query.matchers(), times).await.unwrap_or_else(|reason| {
            report.outages.push(format!("the answer is partial: {reason}"));
            Vec::new()
        });
        for hole in &mut undecidable {
            hole.times = hole.times.padded(stage.within);
        }
        Ok(Evidence { partners, undecidable })
    }
}
