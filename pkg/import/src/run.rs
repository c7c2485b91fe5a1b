//! The course of an import: copy, compare, copy once more where lines are missing, and compare.
//!
//! Invariants:
//! * The oldest waiting job is next, because the source's retention removes those lines first.
//! * The comparison asks both servers about the whole range, whatever the state says. The state
//!   forgets a day whose counts do not add up.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tailwater_client::Endpoint;
use tailwater_model::Timestamp;
use tailwater_model::format::{format_count, format_time};
use tokio::task::JoinSet;

use crate::reader::{LOOKBACK_MARGIN, Reader};
use crate::spans::{self, DAY, Span};
use crate::state::{Identity, State, Unfinished};
use crate::worker::{Done, Job, Worker};
use crate::{Day, Error, Phase, Progress, Report, Selector, Side, Verdict};

/// The tenant of requests that name none.
const DEFAULT_TENANT: &str = "fake";

/// The import of one tenant.
#[derive(Clone, Debug)]
pub struct Options {
    /// The server and tenant that have the lines.
    pub source: Arc<Endpoint>,
    /// The server and tenant that get them.
    pub destination: Arc<Endpoint>,
    /// The streams to copy.
    pub selector: Selector,
    /// The times to copy.
    pub range: Range<Timestamp>,
    /// The flags that have led to `range`. A run with the flags of an interrupted one keeps its
    /// start, so that a relative start leaves nothing out.
    pub range_flags: String,
    /// The origin of the range's start.
    pub start: Start,
    /// The most requests that are in flight.
    pub parallel: NonZeroU32,
    /// The most retries of one request.
    pub retries: u32,
    /// The folder of the states. Without it, none is kept.
    pub state_folder: Option<PathBuf>,
}

/// The origin of the start of a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// The user has asked for it, so a source that hides it makes the import incomplete.
    Given,
    /// It is a default, which yields to the source's lookback.
    Default,
}

/// Imports one tenant. `on_start` gets the range, and the part of it that earlier runs have copied.
/// The future may be dropped at any time, and another call continues.
///
/// # Errors
/// Both ends are the same, the destination is no Tailwater, or a server is away or denies access.
/// Lines that cannot be copied are no error, but make the report incomplete.
pub fn import<'a>(
    options: &'a Options,
    progress: &'a Arc<Progress>,
    on_start: &'a dyn Fn(&Range<Timestamp>, Duration),
) -> LocalBoxFuture<'a, Result<Report, Error>> {
    Box::pin(async move {
        let identity = identity(options)?;
        let connect =
            |side, endpoint| Reader::connect(side, Arc::clone(endpoint), options.retries, Arc::clone(progress));
        let source = connect(Side::Source, &options.source).await?;
        let mut destination = connect(Side::Destination, &options.destination).await?;
        destination.require_tailwater().await?;

        let mut state = State::open(options.state_folder.as_deref(), identity, Arc::clone(progress));
        let mut range = options.range.clone();
        if let Some(unfinished) = state.unfinished.take().filter(|unfinished| unfinished.range == options.range_flags) {
            range.start = range.start.min(Timestamp(unfinished.start));
        }
        state.unfinished = Some(Unfinished { range: options.range_flags.clone(), start: range.start.nanos() });
        state.save();

        let hidden = range.start..shown_part(&source, &range).start;
        let lacks_beginning = options.start == Start::Given && !state.done.missing_of(&hidden).is_empty();
        if lacks_beginning {
            progress.warn(&format!("lines {} may be missing: {}", spans::describe(&hidden), source.lookback_reason()));
        }
        range.start = hidden.end;
        on_start(&range, spans::length(&range) - state.done.missing_of(&range).iter().map(spans::length).sum());

        let mut run = Run {
            idle: (0..options.parallel.get()).map(|_| Worker::new(&source, &destination, options)).collect(),
            days: spans::cut(&range, DAY).into_iter().map(|span| Day { span, ..Day::default() }).collect(),
            source,
            state,
            progress: Arc::clone(progress),
        };
        run.copy_and_compare(&spans::cut(&range, DAY)).await?;

        // Lines may have reached the source late, or the destination may have lost some.
        let short_days = run.days.iter().filter(|day| matches!(day.verdict(), Verdict::Fewer(_)));
        let short_days: Vec<_> = short_days.map(|day| day.span.clone()).collect();
        if !short_days.is_empty() {
            let days = format_count(short_days.len() as u64, "day");
            progress.warn(&format!("the destination has fewer lines on {days}, so the source is read once more"));
            run.copy_and_compare(&short_days).await?;
        }

        run.warn_of_unknown_lookback();
        run.state.unfinished = None;
        run.state.save();
        Ok(Report { days: run.days, lacks_beginning })
    })
}

fn identity(options: &Options) -> Result<Identity, Error> {
    let tenant = |endpoint: &Endpoint| endpoint.tenant().unwrap_or_else(|| DEFAULT_TENANT.to_owned());
    let identity = Identity {
        source: options.source.url(),
        source_tenant: tenant(&options.source),
        destination: options.destination.url(),
        destination_tenant: tenant(&options.destination),
        selector: options.selector.to_string(),
    };

    if options.source.has_address_of(&options.destination) && identity.source_tenant == identity.destination_tenant {
        let url = identity.source;
        return Err(Error::Usage(format!("{url} is both source and destination; name the destination with --addr")));
    }
    Ok(identity)
}

/// The part of a span that the source shows, and will show for a moment.
fn shown_part(source: &Reader, span: &Span) -> Span {
    source.horizon().saturating_add(LOOKBACK_MARGIN).max(span.start).min(span.end)..span.end
}

struct Run {
    /// All workers, except while jobs run.
    idle: Vec<Worker>,
    days: Vec<Day>,
    source: Reader,
    state: State,
    progress: Arc<Progress>,
}

impl Run {
    /// A lookback hides lines from the source's counts too, so the comparison cannot find it.
    fn warn_of_unknown_lookback(&self) {
        let last_empty = self.days.iter().take_while(|day| day.source_lines == 0).last();
        if let Some(day) = last_empty.filter(|_| !self.source.knows_lookback) {
            self.progress.warn(&format!(
                "the source shows no line before {}, and its max_query_lookback, which would hide them, cannot be \
                 read from /config/tenant/v1/limits\n  check that setting before you delete the source's data",
                format_time(day.span.end)
            ));
        }
    }

    async fn copy_and_compare(&mut self, days: &[Span]) -> Result<(), Error> {
        let missing = days.iter().flat_map(|day| self.state.done.missing_of(day));
        self.work(Phase::Copying, missing.map(Job::Plan).collect()).await?;

        // The lookback has moved on while the lines were copied.
        let mut counts = Vec::new();
        for day in days {
            let shown = shown_part(&self.source, day);
            let hidden = day.start..shown.start;
            if spans::length(&hidden) > LOOKBACK_MARGIN {
                let reason = self.source.lookback_reason();
                self.progress.warn(&format!("lines {} are not compared: {reason}", spans::describe(&hidden)));
            }
            if !shown.is_empty() {
                counts.push(Job::Count(shown));
            }
        }
        self.work(Phase::Comparing, counts).await
    }

    /// Runs jobs whose spans do not overlap, and the jobs that follow from them.
    async fn work(&mut self, phase: Phase, jobs: Vec<Job>) -> Result<(), Error> {
        if !jobs.is_empty() {
            self.progress.begin(phase, jobs.iter().map(|job| spans::length(job.span())).sum());
        }

        let by_start = |job: Job| (job.span().start, job);
        let mut waiting: BTreeMap<Timestamp, Job> = jobs.into_iter().map(by_start).collect();
        let mut running = JoinSet::new();
        loop {
            while !self.idle.is_empty()
                && let Some((_, job)) = waiting.pop_first()
                && let Some(mut worker) = self.idle.pop()
            {
                running.spawn(async move { (worker.run(&job).await, job, worker) });
            }

            let Some(ended) = running.join_next().await else { return Ok(()) };
            let (done, job, worker) = ended.map_err(|error| Error::Failed(format!("a job has failed: {error}")))?;
            self.idle.push(worker);
            waiting.extend(self.record(&job, done?).into_iter().map(by_start));
        }
    }

    /// Notes the result of a job, and returns the jobs that follow from it.
    fn record(&mut self, job: &Job, done: Done) -> Vec<Job> {
        let span = job.span();
        let index = self.days.partition_point(|day| day.span.end <= span.start);
        let day = self.days.get_mut(index).expect("each job lies within a day");

        match done {
            Done::Planned { slices, has_gap } => {
                day.has_gap |= has_gap;
                return slices;
            }
            Done::Copied { refused_lines, dropped_lines, has_gap } => {
                day.refused_lines += refused_lines;
                day.dropped_lines += dropped_lines;
                day.has_gap |= has_gap;
                if refused_lines == 0 && dropped_lines == 0 && !has_gap {
                    self.state.done.insert(span.clone());
                    self.state.save();
                }
            }
            Done::Counted { source_lines, destination_lines, is_partial } => {
                day.source_lines = source_lines;
                day.destination_lines = destination_lines;
                day.is_count_partial = is_partial;
                if !day.adds_up() {
                    self.state.done.remove(span);
                    self.state.save();
                }
            }
        }

        // Times without lines would make the import look nearly done at its start.
        let mut status = self.progress.update();
        match job {
            Job::Copy(_, queries) if queries.is_empty() => {
                status.total = status.total.saturating_sub(spans::length(span));
            }
            _ => status.done += spans::length(span),
        }
        Vec::new()
    }
}
