//! The history of a tail: the newest lines that were decided at its start.

use std::sync::Arc;
use std::time::Duration;

use tailwater_model::Timestamp;
use tailwater_wire::log::Direction;
use tokio::time::Instant;

use super::progress::History;
use super::{Plan, Portion, RelatedReader, Round};
use crate::context::Line;
use crate::marks::token::Mark;
use crate::query::logs::{compile_stoppably, label_with_tenant};
use crate::query::tenant_reader::{ReadReport, Selection, TenantReader};
use crate::tail::feed::FeedTenant;
use crate::{Error, ErrorKind, Querier, Span};

/// Time for which a history is read again during an outage. It covers the failover from a silent
/// ingester to its replicas. New lines wait behind the history, so it is no longer.
const HISTORY_PATIENCE: Duration = Duration::from_secs(10);

impl RelatedReader {
    pub(super) async fn read_history(&mut self, querier: &Querier, round: &mut Round) -> Result<(), Error> {
        let plan = Arc::clone(&self.plan);
        let Some(history) = self.progress.history else { return Ok(()) };
        let (start, end) = match &self.progress.floor {
            Some(start) => (start, start.origin.saturating_sub(plan.time_to_decide(querier))),
            None => (&self.progress.outer, Timestamp::MAX),
        };

        let span = Span { start: history.start, end };
        let selection = Selection { span, direction: Direction::Backward, limit: history.limit };
        let mut report = ReadReport::default();
        let mut lines = Vec::new();
        let tenants = if span.start < span.end { &plan.tenants[..] } else { &[] };
        for tenant in tenants {
            match Box::pin(plan.select_history(querier, start, tenant, selection, &mut report)).await {
                Ok(found) => lines.extend(found),
                Err(error @ Error::StageDuringUpgrade) => return Err(error),
                Err(error) if error.kind() == ErrorKind::Unavailable => report.outages.push(error.to_string()),
                Err(error) => report.warnings.push(error.to_string()),
            }
            lines.sort_by_key(|(line, _): &Line| std::cmp::Reverse(line.timestamp));
            lines.truncate(history.limit);
        }

        if !report.outages.is_empty() {
            self.disturbed_at = querier.clock().now();
            if self.outage_since.get_or_insert_with(Instant::now).elapsed() < HISTORY_PATIENCE {
                round.delays = report.outages;
                return Ok(());
            }
        }
        // New lines may come much later, and have their own wait then.
        self.outage_since = None;

        lines.reverse();
        round.history_faults = report.reasons();
        if lines.len() == history.limit {
            round.history_cut_at = lines.first().map(|(line, _)| line.timestamp);
        }
        history.sent.remove_from(&mut lines);
        self.add_history(history, lines, round);
        Ok(())
    }

    fn add_history(&mut self, mut history: History, lines: Vec<Line>, round: &mut Round) {
        let (limit, max_bytes) = self.plan.portion_size();
        let mut all = lines.into_iter().peekable();
        while all.peek().is_some() {
            let mut lines = Vec::new();
            let mut bytes = 0;
            while let Some(line) = all.next_if(|_| lines.len() < limit && bytes < max_bytes) {
                history.sent.add(&line);
                bytes += line.1.len();
                lines.push(line);
            }

            self.progress.history = all.peek().map(|_next| history);
            round.portions.push(Portion { lines, progress: self.progress.clone() });
        }
        self.progress.history = None;
        round.has_more = true;
    }
}

impl Plan {
    async fn select_history(
        &self,
        querier: &Querier,
        start: &Mark,
        tenant: &FeedTenant,
        selection: Selection,
        report: &mut ReadReport,
    ) -> Result<Vec<Line>, Error> {
        let outer = self.positions(querier, start, tenant, &self.parts.candidates, report).await;
        let inner = self.positions(querier, start, tenant, &self.parts.inner_candidates, report).await;
        let outer = TenantReader { querier, tenant, as_of: Some(&outer) };
        let inner = TenantReader { querier, tenant, as_of: Some(&inner) };

        let read = || async move {
            let mut report = ReadReport::default();
            let expr = self.related.resolve(inner, &self.expr, selection.span.times(), &mut report).await?;
            Ok((outer.select(&compile_stoppably(expr).await?, selection, &mut report).await?, report))
        };
        let mut lines = self.read_stored(querier, report, read).await?;
        if self.views.tenants().as_slice().len() > 1 {
            label_with_tenant(&mut lines, tenant.view.tenant());
        }
        Ok(lines)
    }
}
