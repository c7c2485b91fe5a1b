//! The stages `in` and `not in` on lines as they arrive, for tails and for arrivals
//! (`docs/adr/0074-related-lines.md`).
//!
//! A [`RelatedReader`] works in rounds. Each yields some *portions* of lines, and with each the
//! [`Progress`] after it.
//!
//! Invariants:
//! * The progress has only positions. All else follows from stored lines, so any querier continues
//!   from it without a loss or a repeat.
//! * A round that fails leaves the progress after its last portion.

mod absence;
mod arrivals;
mod history;
mod known;
mod presence;
mod progress;

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select_all;
use tailwater_logql::LogQuery;
use tailwater_logql::ast::LogExpr;
use tailwater_logql::metric::SampleQuery;
use tailwater_logql::related::{LiveRelated, PartnerKey};
use tailwater_memory::Holding;
use tailwater_model::{LogId, Seq, TenantId, Timestamp};
use tailwater_visibility::Views;
use tailwater_wire::log::{BackfillSpan, MatchedLine, add_warnings};
use tokio::time::{Instant, sleep_until};

pub(super) use self::arrivals::arrivals;
use self::known::KnownPartners;
pub(crate) use self::progress::{Progress, ProgressCodec};
use super::Search;
use super::log_read::FoundLine;
use super::page::{Draft, MAX_PAGE_BYTES, Page};
use super::token::Mark;
use super::wait::Wait;
use crate::context::Line;
use crate::cursor::Gap;
use crate::novelty::StoredEntry;
use crate::query::logs::split_tenants;
use crate::query::tenant_reader::ReadReport;
use crate::related::holes::HoleCause;
use crate::related::stored::RelatedQuery;
use crate::tail::feed::{FeedTenant, MAX_FRAME_BYTES, MAX_FRAME_LINES};
use crate::tail::sources::Source;
use crate::{Error, ErrorKind, Querier, run_blocking};

/// Time for which incomplete reads are repeated, before lines are passed with a report.
const PATIENCE: Duration = Duration::from_mins(1);

/// Time for which a tail repeats reads that warn of lost lines. An ingester that has just started
/// warns until the store has confirmed its WAL.
const WARNING_PATIENCE: Duration = Duration::from_secs(10);

/// Shortest and longest time between the starts of two rounds, unless the first has left lines.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
const MAX_INTERVAL: Duration = Duration::from_secs(10);

/// Time between two rounds while a read fails.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// After reading stored lines, a reader leaves them alone for this many times as long.
const REST_FACTOR: u32 = 3;

/// Returns the time before which no further stored lines should be read.
fn end_of_rest(read_since: Instant) -> Instant {
    Instant::now() + (REST_FACTOR * read_since.elapsed()).min(MAX_INTERVAL)
}

/// The user of a reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Consumer {
    /// Its portions are frames.
    Tail,
    /// It takes one portion of at most so many lines, and asks which lines are undecided.
    Arrivals { limit: usize },
}

/// Some lines, and the progress after them.
pub(crate) struct Portion {
    pub(crate) lines: Vec<Line>,
    pub(crate) progress: Progress,
}

/// The worst outcome of the reads of stored lines in one round.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum StoredReads {
    #[default]
    None,
    Complete,
    /// A read has warned of lost lines.
    Warned,
    /// A member or the store has not responded.
    Outage,
}

/// The result of [`RelatedReader::read`].
#[derive(Default)]
pub(crate) struct Round {
    /// Each has lines. The reader's own progress may be beyond the last.
    pub(crate) portions: Vec<Portion>,
    /// The next round has work at once.
    pub(crate) has_more: bool,
    /// Reasons why lines are late.
    pub(crate) delays: Vec<String>,
    /// Lines were gone before they were read. Each round that begins within a gap has it again.
    pub(crate) gaps: Vec<Gap>,
    /// Lines may be missing or repeated, because stored lines could not be read.
    pub(crate) is_incomplete: bool,
    /// The cause for each line that `not in` has skipped.
    pub(crate) skipped: Vec<HoleCause>,
    /// Reasons why the history is incomplete.
    pub(crate) history_faults: Vec<String>,
    /// The timestamp of the oldest line of a history that has reached its limit.
    pub(crate) history_cut_at: Option<Timestamp>,
    /// The arrival of the oldest line that `not in` has yet to decide.
    undecided_since: Option<Timestamp>,
    backfill: Option<BackfillSpan>,
    stored_reads: StoredReads,
}

/// The news for which a reader waits between two rounds.
struct Rest {
    /// No round begins before this.
    at_least_until: Instant,
    at_most_until: Instant,
    outer: Vec<Source>,
    inner: Vec<Source>,
}

impl Rest {
    fn new() -> Self {
        let now = Instant::now();
        Self {
            at_least_until: now + MIN_INTERVAL,
            at_most_until: now + MAX_INTERVAL,
            outer: Vec::new(),
            inner: Vec::new(),
        }
    }
}

/// The compiled query of a reader.
struct Plan {
    views: Views,
    /// Without matchers of tenants.
    expr: LogExpr,
    related: RelatedQuery,
    parts: LiveRelated,
    /// The tenants that the query selects.
    tenants: Vec<FeedTenant>,
    consumer: Consumer,
}

/// See the module documentation.
pub(crate) struct RelatedReader {
    plan: Arc<Plan>,
    progress: Progress,
    /// For `in`, one for each tenant of the plan.
    known: Vec<KnownPartners>,
    memory: Holding,
    rest: Rest,
    /// The time before which `in` looks for no earlier lines.
    next_lookup: Instant,
    /// The first of the latest rounds in a row whose reads have had an outage.
    outage_since: Option<Instant>,
    /// The same for warnings without an outage.
    warned_since: Option<Instant>,
    /// The last time at which pushes may have failed: an outage, or the start of the process.
    disturbed_at: Timestamp,
}

impl RelatedReader {
    /// Compiles a query with the stage.
    pub(crate) fn new(
        querier: &Querier,
        views: &Views,
        expr: &LogExpr,
        consumer: Consumer,
        progress: Progress,
        memory: Holding,
    ) -> Result<Self, Error> {
        expr.reject_rank()?;
        let (expr, tenants) = split_tenants(&expr.without_context(), views.tenants())?;
        let related =
            run_blocking(|| RelatedQuery::compile(&expr, views.tenants()))?.ok_or(Error::RelatedNeedsOwnTail)?;
        let parts = run_blocking(|| LiveRelated::compile(&expr, &related.stage))?;

        let tenants: Vec<_> = tenants.iter().map(|tenant| querier.feed_tenant(views, tenant)).collect();
        Ok(Self {
            known: tenants.iter().map(|_| KnownPartners::new(related.stage.within)).collect(),
            plan: Arc::new(Plan { views: views.clone(), expr, related, parts, tenants, consumer }),
            progress,
            memory,
            rest: Rest::new(),
            next_lookup: Instant::now(),
            outage_since: None,
            warned_since: None,
            disturbed_at: querier.started_at,
        })
    }

    pub(crate) fn progress(&self) -> &Progress {
        &self.progress
    }

    fn tenant_ids(&self) -> Vec<TenantId> {
        self.plan.tenants.iter().map(|tenant| tenant.view.tenant().clone()).collect()
    }

    /// Runs a round. It must not be cancelled, unless the reader is dropped too.
    ///
    /// # Errors
    /// The query exceeds a limit, or a member is too old. Other faults are [`Round::delays`].
    pub(crate) async fn read(&mut self, querier: &Querier) -> Result<Round, Error> {
        let mut round = Round::default();
        self.rest = Rest::new();
        let outcome = if self.plan.tenants.is_empty() {
            Ok(())
        } else if self.progress.history.is_some() {
            Box::pin(self.read_history(querier, &mut round)).await
        } else if self.plan.related.stage.is_negated {
            Box::pin(self.read_absent(querier, &mut round)).await
        } else {
            Box::pin(self.read_present(querier, &mut round)).await
        };

        match outcome {
            Err(error) if error.kind() == ErrorKind::BadRequest => return Err(error),
            Err(error) => {
                round.delays.push(format!("the answer is partial: {error}"));
                round.has_more = false;
            }
            Ok(()) => {}
        }
        // Whole rounds count, or a complete read for one mark would prolong the wait of the other.
        match round.stored_reads {
            StoredReads::None => {}
            StoredReads::Complete => (self.outage_since, self.warned_since) = (None, None),
            StoredReads::Warned => self.outage_since = None,
            StoredReads::Outage => self.warned_since = None,
        }
        if !round.delays.is_empty() {
            self.rest.at_most_until = self.rest.at_most_until.min(Instant::now() + RETRY_INTERVAL);
        }

        let bytes = self.known.iter().map(KnownPartners::memory).sum();
        if !self.memory.is_within_capacity(bytes) {
            return Err(Error::TooManyLivePartners);
        }
        self.memory.set(bytes);
        Ok(round)
    }

    /// Returns when a round may find something, or the querier closes. Cancel-safe.
    pub(crate) async fn wait(&self, querier: &Querier) {
        let Rest { at_least_until, at_most_until, outer, inner } = &self.rest;
        let mut logs = querier.log_set().follow_logs_of(self.plan.views.tenants().as_slice());
        logs.mark_unchanged();

        let news = async {
            sleep_until(*at_least_until).await;
            let parts = &self.plan.parts;
            let mut waits = vec![Wait::start(&parts.candidates, outer, &self.progress.outer)];
            waits.extend(self.progress.inner.iter().map(|mark| Wait::start(&parts.inner_candidates, inner, mark)));
            let logs_changed = async {
                if logs.changed().await.is_err() {
                    pending::<()>().await;
                }
            };
            tokio::select! {
                _ = select_all(waits.iter_mut().map(|wait| Box::pin(wait.news()))) => {}
                () = logs_changed => {}
                () = sleep_until(*at_most_until) => {}
            }
        };

        let mut closing = querier.closing();
        tokio::select! {
            () = news => {}
            _ = closing.wait_for(|is_closing| *is_closing) => {}
        }
    }

    /// Records the outcome of reads of stored lines. If they are incomplete, it returns for how
    /// long reads have had this kind of fault.
    fn note_reads(&mut self, report: &ReadReport, round: &mut Round) -> Option<Duration> {
        if report.is_complete() {
            if report.logs > 0 {
                round.stored_reads = round.stored_reads.max(StoredReads::Complete);
            }
            return None;
        }

        let is_outage = !report.outages.is_empty();
        round.stored_reads = round.stored_reads.max(if is_outage { StoredReads::Outage } else { StoredReads::Warned });
        let since = if is_outage { &mut self.outage_since } else { &mut self.warned_since };
        Some(since.get_or_insert_with(Instant::now).elapsed())
    }

    /// Moves the lines of a draft of the outer query into portions.
    fn take_portions(&mut self, mut draft: Draft<'_>, round: &mut Round) {
        let (limit, max_bytes) = self.plan.portion_size();
        draft.label_with_tenants();
        loop {
            let Page { lines, mut mark, has_more, gaps, backfill, warnings, sources } =
                draft.take_page(limit, max_bytes);
            round.gaps.extend(gaps);
            mark.has_losses = false;
            self.progress.outer = mark;
            if !lines.is_empty() {
                round.portions.push(Portion { lines, progress: self.progress.clone() });
            }

            if draft.lines().next().is_none() {
                round.has_more |= has_more;
                round.backfill = backfill;
                add_warnings(&mut round.delays, warnings);
                self.rest.outer = sources;
                return;
            }
        }
    }
}

impl Plan {
    /// Returns the most lines of a portion, and the bytes after which it ends.
    fn portion_size(&self) -> (usize, usize) {
        match self.consumer {
            Consumer::Tail => (MAX_FRAME_LINES, MAX_FRAME_BYTES),
            Consumer::Arrivals { limit } => (limit, MAX_PAGE_BYTES),
        }
    }

    fn search<'a>(&self, querier: &'a Querier, query: &Arc<LogQuery>) -> Search<'a> {
        let Self { views, tenants, .. } = self;
        Search {
            querier,
            views: views.clone(),
            tenants: tenants.clone(),
            query: Arc::clone(query),
            new: None,
            limit: usize::MAX,
        }
    }

    /// Returns false for a tenant that the inner query does not select.
    fn has_partners(&self, tenant: &FeedTenant) -> bool {
        self.related.tenants.contains(tenant.view.tenant())
    }

    /// Runs reads of stored lines within the limits of a query.
    async fn read_stored<T, F>(
        &self,
        querier: &Querier,
        report: &mut ReadReport,
        read: impl Fn() -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<(T, ReadReport), Error>>,
    {
        querier.metrics().related_lookups.inc();
        let (value, own) = querier.run_limited(self.views.tenants(), || Box::pin(read())).await?;
        report.add(own);
        Ok(value)
    }

    /// Returns the position of a mark in each log of a tenant.
    async fn positions(
        &self,
        querier: &Querier,
        mark: &Mark,
        tenant: &FeedTenant,
        query: &Arc<LogQuery>,
        report: &mut ReadReport,
    ) -> Vec<(LogId, Seq)> {
        let past = mark.past(std::slice::from_ref(tenant));
        Box::pin(past.resolve(querier, tenant, query)).await.into_value(&mut report.outages)
    }

    /// Runs all stages but `in` on the lines of a draft that are not dropped.
    fn finish_lines(&self, draft: &mut Draft<'_>) {
        let mut runner = self.parts.whole.runner(false);
        run_blocking(|| {
            for found in draft.lines().filter(|found| !found.is_dropped) {
                let stored = (found.line.clone(), found.text.clone());
                let entry = StoredEntry::new(&stored, false);
                runner.set_stream(&entry.stream);
                let Some(passed) = runner.run(entry.line.timestamp, entry.text, &entry.metadata) else {
                    found.is_dropped = true;
                    continue;
                };
                found.text = Bytes::copy_from_slice(passed.line);
                found.line = MatchedLine { labels: passed.labels, ..stored.0.clone() };
            }
        });
    }
}

/// Returns the value by which each line of a draft has partners, and drops the lines without one.
fn read_values(draft: &mut Draft<'_>, query: &Arc<SampleQuery>) -> Vec<String> {
    let mut runner = query.runner(false);
    let mut values = Vec::new();
    run_blocking(|| {
        for FoundLine { line, text, is_dropped, .. } in draft.lines() {
            let stored = (line.clone(), text.clone());
            let entry = StoredEntry::new(&stored, false);
            runner.set_stream(&entry.stream);
            let value = runner.partner_value(line.timestamp, text, &entry.metadata);
            let value = value.filter(|value| PartnerKey::of(value).is_some());
            *is_dropped |= value.is_none();
            values.push(value.unwrap_or_default().to_owned());
        }
    });
    values
}
