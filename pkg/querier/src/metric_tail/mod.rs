//! Tails of metric queries: the value of a query at every step.
//!
//! ```text
//! logs ─▶ collectors ─▶ partial aggregates ─▶ one frame per step ─▶ step buffer ─▶ sessions
//! ```
//!
//! A *feed* has one combination of tenants, expression, step, delay and series limit. When a step
//! is due, the feed reads the new lines of every log and adds them to the partial aggregates of its
//! windows. Each line is thus evaluated once, however many windows contain it. The frame of the
//! step is encoded once for all *sessions*. Steps before the start of the step buffer are evaluated
//! from the logs for a single session.
//!
//! Invariants:
//! * Steps are multiples of the step length since 1970, and numbered accordingly. Equal tails
//!   therefore share steps, and panes have the same numbers in all feeds.
//! * A step at `t` contains all lines accepted before `t + delay_for` on every log that responded.
//!   Its frame names the others.
//! * Logs that are listed later contribute from the next step on, starting at their position when
//!   the feed opened. Positions are ordered by the first listing of their logs, and logs are never
//!   removed from that order.
//! * If the querier reads blocks, the first windows include lines of logs without an owner. Each
//!   log is read either by position or with these, never both.
//! * A step warns if its new lines were flushed before it and their blocks have a gap, or if a log
//!   was given up since the step before.
//! * Lines that arrive after a step that should contain them are counted as late in the next frame.
//! * Each session receives all steps since its first, in order and once. Slow sessions receive them
//!   late.
//! * Partial aggregates are bounded by [`crate::Config::query_memory_bytes`] per range aggregation,
//!   frames by [`crate::Config::feed_ring_bytes`].

mod aggregates;
mod backfill;
mod collector;
mod feed;
mod frame;
mod ownerless_logs;
mod session;
mod step_buffer;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::RwLock;
use tailwater_golang::bytes;
use tailwater_logql::ast::MetricExpr;
use tailwater_logql::metric::{Grid, Steps, leaves};
use tailwater_model::{Clock, Limits, LogId, Seq, SeqRange, TenantId, TenantLimits, Timestamp};
use tailwater_visibility::Views;
use tailwater_wire::log::{
    BlockStore, LogError, LogFuture, LogReader, ReadScope, SampledSeries, SamplesRequest, StateRequest, add_warnings,
};
use tokio::sync::watch;

use self::feed::{StepFeed, StepFeedKey, StepFeeds};
pub use self::session::MetricSession;
use crate::blocking::run_blocking;
use crate::cursor::Tiers;
use crate::log_set::{Doubts, LogSetWatch};
use crate::metrics::Metrics;
use crate::querier::MAX_TAIL_TENANTS;
use crate::query::meta::MetaRequest;
use crate::query::metric::{CompiledAggregation, CompiledExpr, check_metric, compile};
use crate::query::range::{check_range, past_lookback};
use crate::{Error, Lookback, Querier};

/// Maximum number of attempts to read a log that flushes and trims lines meanwhile.
const MAX_READ_ATTEMPTS: u32 = 3;

/// Maximum time that a step waits for a log. Shorter steps wait for the length of a step.
const MAX_LOG_TIMEOUT: Duration = Duration::from_secs(15);

/// Logs with the last batch to read from blocks.
type BlockBoundaries = Arc<[(LogId, Seq)]>;

/// Parameters of a metric tail.
#[derive(Clone)]
pub struct MetricTailRequest {
    /// Tenants whose lines are queried.
    pub views: Views,
    /// Metric expression.
    pub expr: MetricExpr,
    /// Time between steps, at least one second.
    pub step: Duration,
    /// Earliest time of the first step, not in the future.
    pub start: Timestamp,
    /// Time between a step and its evaluation.
    pub delay_for: Duration,
    /// The credential that opens the tail, for [`TailInfo::owner`](crate::TailInfo::owner).
    pub owner: Option<String>,
}

/// Open feeds of metric queries.
pub(crate) struct MetricTails {
    feeds: Arc<StepFeeds>,
    /// True once feeds should end.
    closing: watch::Sender<bool>,
}

impl Default for MetricTails {
    fn default() -> Self {
        Self { feeds: Arc::default(), closing: watch::channel(false).0 }
    }
}

impl MetricTails {
    /// Ends all feeds, including those opened later.
    pub(crate) fn close(&self) {
        self.closing.send_replace(true);
    }
}

/// Query and dependencies of a feed, shared with its sessions. Only `readers` changes.
pub(crate) struct StepPlan {
    key: StepFeedKey,
    expr: MetricExpr,
    compiled: CompiledExpr,
    /// `None`: the querier does not read blocks.
    blocks: Option<Arc<dyn BlockStore>>,
    tiers: Arc<Tiers>,
    log_set: LogSetWatch,
    doubts: Doubts,
    /// Readers of all logs that contribute, ordered by their first listing.
    readers: RwLock<Vec<Arc<dyn LogReader>>>,
    limits: Arc<dyn TenantLimits>,
    clock: Arc<dyn Clock>,
    metrics: Metrics,
    /// Maximum memory per range aggregation, in bytes.
    memory: usize,
    /// Maximum size of the frames kept for sessions, in bytes.
    buffer_bytes: usize,
    /// Timeout of reads for a single session.
    timeout: Duration,
}

impl StepPlan {
    /// Returns all steps before `end`.
    fn steps(&self, end: u32) -> Steps {
        // With a single step, panes would have other numbers.
        Steps { start: Timestamp(0), step: self.key.step, count: end.max(2) }
    }

    /// Returns the windows of a range aggregation at all steps before `end`. The numbers of panes
    /// do not depend on `end`.
    fn grid(&self, leaf: usize, end: u32) -> Grid {
        let steps = self.steps(end);
        self.compiled.distinct.get(leaf).map_or_else(|| Grid::new(steps, 0, 0), |leaf| leaf.query.grid(steps))
    }

    fn time(&self, step: u32) -> Timestamp {
        self.steps(u32::MAX).time(step)
    }

    /// Returns the time at which a step is evaluated.
    fn due_time(&self, step: u32) -> Timestamp {
        self.time(step).saturating_add(self.key.delay)
    }

    /// Returns the first step at or after a time.
    fn step_from(&self, time: Timestamp) -> u32 {
        let (quotient, rest) = (time.nanos().div_euclid(self.key.step), time.nanos().rem_euclid(self.key.step));
        u32::try_from((quotient + i64::from(rest > 0)).max(0)).unwrap_or(u32::MAX)
    }

    /// Returns the first step that is due after a time.
    fn step_due_after(&self, now: Timestamp) -> u32 {
        self.step_from(Timestamp(now.saturating_sub(self.key.delay).nanos().saturating_add(1)))
    }

    fn lookback(&self) -> Lookback {
        let tenants = self.key.views.tenants().as_slice();
        Lookback::new(&Limits::strictest(tenants.iter().map(|tenant| self.limits.limits(tenant))), self.clock.now())
    }

    /// Returns a warning if `max_query_lookback` cuts a window of the step.
    fn cut_warning(&self, step: u32) -> Option<String> {
        let lookback = self.lookback();
        let mut grids = (0..self.compiled.distinct.len()).map(|leaf| self.grid(leaf, u32::MAX));
        grids.any(|grid| lookback.cut_window(&grid, step).is_some()).then(|| lookback.warning())
    }

    /// Returns the time for which a step waits for a log.
    fn log_timeout(&self) -> Duration {
        Duration::from_nanos(self.key.step.unsigned_abs()).min(MAX_LOG_TIMEOUT)
    }

    /// Returns each range aggregation with each of its tenants.
    fn leaf_tenants(&self) -> impl Iterator<Item = LeafTenant<'_>> {
        let leaves = self.compiled.distinct.iter().enumerate();
        leaves.flat_map(|(leaf, aggregation)| {
            aggregation.tenants.iter().map(move |tenant| LeafTenant { leaf, aggregation, tenant })
        })
    }

    /// Creates a request for the samples of some steps in a range of a log. `settled` is the last
    /// step that was evaluated with all earlier batches.
    fn samples_request(
        &self,
        leaf_tenant: LeafTenant<'_>,
        range: SeqRange,
        steps: Range<u32>,
        settled: Option<u32>,
        max_bytes: usize,
    ) -> SamplesRequest {
        let LeafTenant { leaf, aggregation, tenant } = leaf_tenant;
        let grid = self.grid(leaf, steps.end);
        let first = Timestamp(grid.span(steps.start).map_or(i64::MAX, |(first, _)| first));
        let limits = self.limits.limits(tenant);
        SamplesRequest {
            view: self.key.views.of(tenant),
            scope: ReadScope::All,
            query: Arc::clone(&aggregation.query),
            detect_level: limits.detects_levels(),
            range,
            grid,
            from: self.lookback().cut(first).unwrap_or(first),
            settled: settled.and_then(|step| grid.span(step)).map(|(_, last)| Timestamp(last)),
            max_bytes,
        }
    }

    /// Reads the samples of a log in a range. If the querier reads blocks, it reads the flushed
    /// lines from these, and later ones from the log.
    fn samples(&self, reader: &Arc<dyn LogReader>, request: SamplesRequest) -> LogFuture<SampledSeries> {
        let Some(blocks) = self.blocks.clone() else { return reader.samples(request) };
        let (reader, log) = (Arc::clone(reader), reader.log_id());
        Box::pin(async move {
            let mut trimmed = None;
            for _ in 0..MAX_READ_ATTEMPTS {
                let boundary = reader.state(StateRequest::default()).await?.flushed_through;
                let log_request = SamplesRequest { scope: ReadScope::LogOnly { after: boundary }, ..request.clone() };
                let mut sampled = match reader.samples(log_request).await {
                    // The log has flushed and trimmed lines meanwhile.
                    Err(error @ LogError::Trimmed { .. }) => {
                        trimmed = Some(error);
                        continue;
                    }
                    sampled => sampled?,
                };
                if request.range.after < boundary {
                    let flushed = SeqRange::new(request.range.after, request.range.through.min(boundary));
                    // A replica that has taken over since the boundary was read may end before it.
                    sampled.through = sampled.through.max(flushed.through);
                    let block_request = SamplesRequest {
                        scope: ReadScope::LogOnly { after: request.range.after },
                        range: flushed,
                        ..request.clone()
                    };
                    let block_reader = blocks.through(Arc::new([(log, boundary)]), log, std::time::Instant::now());
                    let stored = block_reader.samples(block_request).await?;
                    sampled.series.extend(stored.series);
                    sampled.late += stored.late;
                    add_warnings(&mut sampled.warnings, stored.warnings);
                    sampled.scanned += stored.scanned;
                    // Trimmed lines were read from blocks.
                    sampled.gap = sampled.gap.filter(|gap| gap.range.through > boundary);
                }
                return Ok(sampled);
            }
            let reason = || "it puts lines into blocks faster than they can be read".to_owned();
            Err(trimmed.unwrap_or_else(|| LogError::Unavailable { log, reason: reason() }))
        })
    }

    /// Returns whether series are labelled with their tenant.
    fn names_tenants(&self) -> bool {
        self.key.views.tenants().as_slice().len() > 1
    }
}

/// A range aggregation with one of its tenants.
#[derive(Clone, Copy)]
struct LeafTenant<'a> {
    leaf: usize,
    aggregation: &'a CompiledAggregation,
    tenant: &'a TenantId,
}

impl Querier {
    /// Opens a metric tail: all steps since `start`, then each when it is due.
    ///
    /// # Errors
    /// The request exceeds the tenants' limits, a pipeline does not compile, or no ingester is
    /// available.
    pub fn tail_metric(&self, request: MetricTailRequest) -> BoxFuture<'_, Result<MetricSession, Error>> {
        Box::pin(async move {
            let MetricTailRequest { views, expr, step, start, delay_for, owner } = request;
            let tenants = views.tenants();
            let tenant_list = tenants.as_slice();
            if tenant_list.len() > MAX_TAIL_TENANTS {
                return Err(Error::TooManyTenants { count: tenant_list.len(), limit: MAX_TAIL_TENANTS });
            }
            let limits = Limits::strictest(tenant_list.iter().map(|tenant| self.limits().limits(tenant)));
            check_metric(&expr, &limits)?;
            let now = self.clock().now();
            if start > now {
                return Err(past_lookback(limits.max_query_lookback));
            }
            let Some((start, _)) = check_range(&limits, start, now, now)? else {
                return Err(past_lookback(limits.max_query_lookback));
            };
            let compiled = run_blocking(|| compile(&expr, tenants))?;
            self.check_bytes(&views, &expr, (start, now), limits.max_query_bytes_read).await?;
            let query = expr.to_string();
            let account = self.account(tenants, owner, query.clone(), now);
            let admission = self.admit(&account).await?;
            let step = i64::try_from(step.as_nanos()).unwrap_or(i64::MAX).max(1);
            let plan = Arc::new(StepPlan {
                key: StepFeedKey {
                    views: views.clone(),
                    query,
                    step,
                    delay: delay_for,
                    max_series: limits.max_query_series,
                },
                expr,
                compiled,
                blocks: self.blocks(),
                tiers: Arc::clone(self.tiers()),
                log_set: self.wait_for_logs(tenants.as_slice()).await?,
                doubts: self.log_set().doubts(),
                readers: RwLock::default(),
                limits: self.shared_limits(),
                clock: self.clock(),
                metrics: self.metrics().clone(),
                memory: self.config().query_memory_bytes,
                buffer_bytes: self.config().feed_ring_bytes,
                timeout: self.strictest_timeout(tenants),
            });
            let first = plan.step_from(start);
            let MetricTails { feeds, closing } = self.metric_tails();
            let feed = StepFeed::shared(plan, feeds, closing.subscribe()).await;
            Ok(MetricSession::join(feed, first, self.config().tail_max_duration, account, admission))
        })
    }

    /// Refuses tails whose first windows exceed the tenants' `max_query_bytes_read`.
    async fn check_bytes(
        &self,
        views: &Views,
        expr: &MetricExpr,
        (start, end): (Timestamp, Timestamp),
        limit: u64,
    ) -> Result<(), Error> {
        let leaves = leaves(expr);
        if limit == 0 || leaves.is_empty() {
            return Ok(());
        }
        let longest = leaves.iter().map(|leaf| leaf.aggregation.range).max().unwrap_or_default();
        let selectors = leaves.iter().map(|leaf| leaf.aggregation.log.selector.clone()).collect();
        let start = start.saturating_sub(longest);
        let bytes_stored = self.stats(&MetaRequest { views: views.clone(), selectors, start, end }).await?.value.bytes;
        if bytes_stored <= limit {
            return Ok(());
        }
        Err(Error::TooManyBytes { bytes: bytes::format_humanize(bytes_stored), limit: bytes::format_humanize(limit) })
    }
}
