//! A page of arrivals: the next lines of all logs, and the mark that continues after them.
//!
//! Invariants:
//! * The page has a prefix of each log's lines after the mark, so the next mark loses and repeats
//!   none.
//! * A page that is cut has at least one line, or its mark has moved on in a long scan. Once it is
//!   full, it waits for no slow log.
//! * The origin of the mark moves only if all logs were read to their heads, or to a line that is
//!   held. The mark then drops the logs that its tenants have left.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tailwater_model::{LogId, Seq};
use tailwater_wire::log::{BackfillSpan, MatchedLine, add_warnings};
use tokio::time::{Instant, timeout_at};

use super::Search;
use super::log_read::{FoundLine, LogPart, LogRead};
use super::survey::{Holder, Survey};
use super::token::{Mark, Place, Position};
use crate::cursor::Gap;
use crate::novelty::live::LiveJudge;
use crate::query::read_plan::coverage_warning;
use crate::tail::delivered::SourceKey;
use crate::tail::sources::Source;
use crate::tail::tenant_labels::TenantLabels;

/// Length of the text after which a page ends, in bytes.
pub(super) const MAX_PAGE_BYTES: usize = 1 << 20;

/// Minimum length of the text that is read of one tenant and log at a time, in bytes.
const MIN_SOURCE_BYTES: usize = 16 << 10;

/// Time for which a full page waits for further logs, whose lines may have arrived earlier.
const FULL_PAGE_DELAY: Duration = Duration::from_millis(100);

/// See the module documentation.
pub(super) struct Page {
    /// In the order of arrival.
    pub(super) lines: Vec<(MatchedLine, Bytes)>,
    pub(super) mark: Mark,
    pub(super) has_more: bool,
    /// The gaps of a draft, which its first page takes. A mark says only that there were some.
    pub(super) gaps: Vec<Gap>,
    /// See [`super::Arrivals::backfill`].
    pub(super) backfill: Option<BackfillSpan>,
    /// Reasons for missing lines that a later request may find.
    pub(super) warnings: Vec<String>,
    /// The listed logs that were read to their heads, with a source for each tenant.
    pub(super) sources: Vec<Source>,
}

/// The next lines of all logs, from which pages are taken.
pub(super) struct Draft<'a> {
    search: &'a Search<'a>,
    survey: Survey<'a>,
    /// The mark before the lines.
    mark: &'a Mark,
    pub(super) parts: BTreeMap<LogId, LogPart>,
    /// Some log has not answered in time for a full page.
    has_unread_logs: bool,
    warnings: Vec<String>,
}

/// Reads the page after a mark.
pub(super) async fn read(search: &Search<'_>, mark: &Mark, judge: Option<&mut LiveJudge>) -> Page {
    let mut draft = Draft::read(search, mark).await;
    draft.label_with_tenants();
    if let Some(judge) = judge
        && let Err(reason) = drop_known_lines(search, judge, mark, &mut draft.parts).await
    {
        // The mark stays, so the next page judges the same lines.
        judge.forget();
        draft.parts.clear();
        draft.has_unread_logs = false;
        draft.warnings.push(format!("the answer is partial: cannot tell which lines are new: {reason}"));
    }
    draft.take_page(search.limit, MAX_PAGE_BYTES)
}

/// Runs the stage `new`, and those after it.
///
/// # Errors
/// The reason why a line that seems new may be known.
async fn drop_known_lines(
    search: &Search<'_>,
    judge: &mut LiveJudge,
    mark: &Mark,
    parts: &mut BTreeMap<LogId, LogPart>,
) -> Result<(), String> {
    let mut past = mark.past(&search.tenants);
    let read = parts
        .iter()
        .map(|(log, part)| (*log, part.lines.front().map_or(part.start.after, |first| first.line.seq.previous())));
    for (log, position) in read {
        for tenant in &search.tenants {
            past.positions.insert(SourceKey { log, tenant: tenant.view.tenant().clone() }, position);
        }
    }

    let lines: Vec<_> =
        parts.values().flat_map(|part| &part.lines).map(|found| (found.line.clone(), found.text.clone())).collect();
    let verdicts = judge.find_new_lines(search.querier, &lines, &past).await.map_err(|error| error.to_string())?;
    if !verdicts.warnings.is_empty() {
        return Err(verdicts.warnings.join("; "));
    }

    for (found, passed) in parts.values_mut().flat_map(|part| &mut part.lines).zip(verdicts.value) {
        match passed {
            Some((line, text)) => *found = FoundLine { line, text, ..*found },
            None => found.is_dropped = true,
        }
    }
    for part in parts.values_mut() {
        part.lines.retain(|found| part.start.precedes(&found.line));
    }
    Ok(())
}

/// Returns the logs that may have lines after a mark.
fn logs_to_read(survey: &Survey<'_>, mark: &Mark) -> BTreeSet<LogId> {
    let mut logs = survey.since_origin.clone();
    for (log, place) in &mark.places {
        if *place != Place::Abandoned {
            logs.insert(*log);
        } else if matches!(survey.holder(*log), Holder::Abandoned) {
            logs.remove(log);
        }
    }
    logs
}

fn unreadable(survey: &Survey<'_>, log: LogId, reason: &str) -> String {
    format!("the answer is partial: {} cannot be read: {reason}", survey.name(log))
}

impl<'a> Draft<'a> {
    /// Reads all logs concurrently, and notes those that give no part.
    pub(super) async fn read(search: &'a Search<'a>, mark: &'a Mark) -> Self {
        let survey = Survey::take(search.querier, search.views.tenants(), Some(mark.origin)).await;
        let mut warnings = Vec::from_iter(survey.doubt.as_ref().map(coverage_warning));
        let mut unread = logs_to_read(&survey, mark);
        let max_bytes = (MAX_PAGE_BYTES / (unread.len() * search.tenants.len()).max(1)).max(MIN_SOURCE_BYTES);

        let mut reads = FuturesUnordered::new();
        for log in unread.iter().copied() {
            let survey = &survey;
            reads.push(async move { (log, LogRead { search, survey, mark, log, max_bytes }.run().await) });
        }

        let mut deadline = Instant::now() + search.querier.strictest_timeout(search.views.tenants());
        let mut parts = BTreeMap::new();
        let mut lines = 0;
        while let Ok(Some((log, outcome))) = timeout_at(deadline, reads.next()).await {
            unread.remove(&log);
            match outcome {
                Ok(Some(part)) => {
                    // Candidates of the stage `new` seldom fill a page.
                    lines += if search.new.is_some() { 0 } else { part.lines.len() };
                    parts.insert(log, part);
                }
                Ok(None) => {}
                Err(reason) => warnings.push(unreadable(&survey, log, &reason)),
            }

            if lines >= search.limit {
                deadline = deadline.min(Instant::now() + FULL_PAGE_DELAY);
            }
        }

        drop(reads);

        let has_unread_logs = lines >= search.limit && !unread.is_empty();
        if !has_unread_logs {
            warnings.extend(unread.into_iter().map(|log| unreadable(&survey, log, "no response within query_timeout")));
        }
        Self { search, survey, mark, parts, has_unread_logs, warnings }
    }

    /// Returns the lines that are left, log by log.
    pub(super) fn lines(&mut self) -> impl Iterator<Item = &mut FoundLine> {
        self.parts.values_mut().flat_map(|part| &mut part.lines)
    }

    pub(super) fn label_with_tenants(&mut self) {
        if !self.search.names_tenants() {
            return;
        }
        let tenants = self.search.tenants.iter().map(|tenant| tenant.view.tenant().clone());
        let mut labels = TenantLabels::for_tenants(tenants.collect());
        for found in self.lines() {
            found.line.labels = labels.add(found.source, &found.line.labels);
        }
    }

    /// Takes the lines that arrived first. The text of a page ends soon after `max_bytes`.
    pub(super) fn take_page(&mut self, limit: usize, max_bytes: usize) -> Page {
        let mut page = Page {
            lines: self.take_lines(limit, max_bytes),
            mark: self.mark.clone(),
            has_more: self.has_unread_logs,
            gaps: Vec::new(),
            backfill: None,
            warnings: self.warnings.clone(),
            sources: Vec::new(),
        };

        for (log, part) in &mut self.parts {
            let end = part.lines.front().map_or(part.end, |next| Position::before(&next.line));
            page.has_more |= part.has_more || !part.lines.is_empty();
            page.backfill = page.backfill.or_else(|| part.backfill.clone());
            page.mark.has_losses |= !part.gaps.is_empty();
            page.gaps.append(&mut part.gaps);
            page.mark.places.insert(*log, if end.after == Seq::MAX { Place::Abandoned } else { Place::At(end) });
            add_warnings(&mut page.warnings, part.warnings.iter().cloned());

            if let Holder::Listed(reader) = self.survey.holder(*log) {
                page.sources.extend(self.search.tenants.iter().map(|tenant| Source::new(Arc::clone(reader), tenant)));
            }
        }

        if !page.has_more && page.warnings.is_empty() {
            self.move_origin(&mut page.mark);
        }
        page
    }

    fn take_lines(&mut self, limit: usize, max_bytes: usize) -> Vec<(MatchedLine, Bytes)> {
        let mut lines = Vec::new();
        let mut bytes = 0;
        while lines.len() < limit && bytes < max_bytes {
            let waiting = self.parts.values_mut().map(|part| &mut part.lines).filter(|queue| !queue.is_empty());
            let earliest = waiting.min_by_key(|queue| queue.front().map(|found| found.line.accepted_at));
            let Some(FoundLine { line, text, is_dropped, .. }) = earliest.and_then(VecDeque::pop_front) else { break };
            if !is_dropped {
                bytes += text.len();
                lines.push((line, text));
            }
        }
        lines
    }

    /// Moves the origin of a mark that is after all lines but the held ones.
    fn move_origin(&self, mark: &mut Mark) {
        let survey = &self.survey;
        let held_since = self.parts.values().filter_map(|part| part.held_since).min();
        mark.origin = held_since.unwrap_or(survey.taken_at).max(mark.origin);
        mark.origin.rewind_to(survey.taken_at);

        // A log without a place is read from the origin on.
        let needed = if held_since.is_some() { &survey.since_origin } else { &survey.current };
        mark.places.retain(|log, place| match place {
            Place::At(_) => needed.contains(log) || self.parts.get(log).is_some_and(|part| part.held_since.is_some()),
            Place::Abandoned => matches!(survey.holder(*log), Holder::Abandoned),
        });
    }
}
