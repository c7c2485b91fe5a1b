//! The requests that have a line of a query, each summed up over all its lines.
//!
//! A *request* is the lines with one `detected_id` near a matching line, up to the first long
//! pause. Its lines are read as episodes, in pieces of the range from the oldest to the newest.
//!
//! Invariant: memory grows with the requests that are open at one time, and by one window of a
//! [`PartnerFilter`] for each of the others.

use std::cmp::Ordering;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tailwater_logql::ast::{LogExpr, Matcher, Stage};
use tailwater_logql::metric::{Collected, Episode, SampleQuery};
use tailwater_logql::pipeline::{DURATION_LABEL, ID_LABEL, ROUTE_LABEL};
use tailwater_logql::related::PartnerFilter;
use tailwater_meaning::level::{self, Level};
use tailwater_model::{Labels, SERVICE_LABEL, TenantId, Timestamp};
use tailwater_visibility::Views;
use tailwater_wire::log::{Direction, LogError, ScanStats};

use super::logs::{split_tenants, visible_stats};
use super::tenant_reader::{ReadReport, TenantReader};
use crate::related::stored::{RelatedQuery, filter_of};
use crate::{Error, Querier, Span, run_blocking, run_stoppable};

const METHOD_LABEL: &str = "method";
const STATUS_LABEL: &str = "status";

/// Number of requests that one piece of the range is meant to have.
const REQUESTS_PER_PIECE: usize = 30_000;

/// Usual memory of a request that is open, in bytes.
const OPEN_REQUEST_BYTES: usize = 512;

/// The property by which requests are sorted. Equal ones go by their start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestOrder {
    /// [`RequestSummary::start`]
    Start,
    /// [`RequestSummary::duration`]
    Duration,
    /// The number of services.
    Services,
    /// The number of lines.
    Lines,
    /// Failure, then the status, then the level.
    Outcome,
}

/// Request of [`Querier::requests`].
#[derive(Clone)]
pub struct RequestsQuery {
    /// Tenants whose lines are queried.
    pub views: Views,
    /// A request is listed if one of its lines passes this within the span.
    pub filter: LogExpr,
    /// The streams that have the lines of requests.
    pub selector: Vec<Matcher>,
    /// The timestamps of the matching lines.
    pub span: Span,
    /// Maximum distance of a line from a matching one, and from the previous one.
    pub within: Duration,
    /// The order of the result.
    pub order: RequestOrder,
    /// Backward puts the greatest first.
    pub direction: Direction,
    /// Maximum number of requests.
    pub limit: usize,
}

/// The sum of the lines of one request.
#[derive(Clone, Debug, PartialEq)]
pub struct RequestSummary {
    /// The tenant of its lines.
    pub tenant: TenantId,
    /// The value of `detected_id`.
    pub id: String,
    /// The values of `service_name`.
    pub services: BTreeSet<String>,
    /// The most severe level.
    pub level: Level,
    /// The highest HTTP status.
    pub status: Option<u16>,
    /// Method and route of the last line that has them. The outermost service logs last.
    operation: Option<(i64, String)>,
    lines: Episode,
    /// The first timestamp of the episodes whose ends are not both whole seconds.
    precise_start: Option<Timestamp>,
}

/// Result of [`Querier::requests`].
#[derive(Debug)]
pub struct Requests {
    /// The first requests in the order.
    pub requests: Vec<RequestSummary>,
    /// Number of all requests, listed or not.
    pub total: u64,
    /// Reasons for missing lines.
    pub warnings: Vec<String>,
    /// Amount of data scanned.
    pub scanned: ScanStats,
}

impl RequestSummary {
    fn new(tenant: &TenantId, labels: &Labels, lines: Episode) -> Self {
        let operation = labels.get(METHOD_LABEL).zip(labels.get(ROUTE_LABEL));
        let first = Timestamp(lines.times.0);
        let is_coarse = first.is_whole_second() && Timestamp(lines.times.1).is_whole_second();
        Self {
            tenant: tenant.clone(),
            id: labels.get(ID_LABEL).unwrap_or_default().to_owned(),
            services: labels.get(SERVICE_LABEL).map(str::to_owned).into_iter().collect(),
            level: labels.get(level::LABEL).map_or(Level::Unknown, Level::of_detected),
            status: labels.get(STATUS_LABEL).and_then(|text| text.parse().ok()).filter(|it| (100..600).contains(it)),
            operation: operation.map(|(method, route)| (lines.times.1, format!("{method} {route}"))),
            lines,
            precise_start: (!is_coarse).then_some(first),
        }
    }

    fn absorb(&mut self, mut other: Self) {
        self.services.append(&mut other.services);
        self.level = std::cmp::max_by_key(self.level, other.level, |level| severity(*level));
        self.status = self.status.max(other.status);
        self.operation = self.operation.take().max(other.operation);
        self.lines = self.lines.join(other.lines);
        self.precise_start = self.precise_start.into_iter().chain(other.precise_start).min();
    }

    /// Returns the timestamp of its first line.
    #[must_use]
    pub fn start(&self) -> Timestamp {
        Timestamp(self.lines.times.0)
    }

    /// Returns the timestamp of its last line.
    #[must_use]
    pub fn end(&self) -> Timestamp {
        Timestamp(self.lines.times.1)
    }

    /// Returns the number of its lines.
    #[must_use]
    pub fn line_count(&self) -> u64 {
        self.lines.lines
    }

    /// Returns the time that its lines span, or the longest that one reports if that is longer.
    /// Beside precise timestamps, one in whole seconds stands for any time within its second.
    #[must_use]
    pub fn duration(&self) -> Duration {
        // An access log rounds its times down to a second, which must not lengthen the request.
        let end_of_first_second = self.start().saturating_add(Duration::from_secs(1));
        let start = self.precise_start.map_or(self.start(), |precise| precise.min(end_of_first_second));
        Duration::try_from_secs_f64(self.lines.max).unwrap_or_default().max(self.end().since(start))
    }

    /// Returns its method and route.
    #[must_use]
    pub fn operation(&self) -> Option<&str> {
        self.operation.as_ref().map(|(_, text)| text.as_str())
    }

    /// Returns true if it has an error or a status of 500 or more.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        severity(self.level) >= severity(Level::Error) || self.status >= Some(500)
    }

    fn compare(&self, other: &Self, order: RequestOrder) -> Ordering {
        let by_order = match order {
            RequestOrder::Start => Ordering::Equal,
            RequestOrder::Duration => self.duration().cmp(&other.duration()),
            RequestOrder::Services => self.services.len().cmp(&other.services.len()),
            RequestOrder::Lines => self.line_count().cmp(&other.line_count()),
            RequestOrder::Outcome => self.outcome().cmp(&other.outcome()),
        };
        by_order.then_with(|| (self.start(), &self.id, &self.tenant).cmp(&(other.start(), &other.id, &other.tenant)))
    }

    fn outcome(&self) -> impl Ord + use<> {
        (self.has_failed(), self.status, severity(self.level))
    }
}

fn severity(level: Level) -> Option<u8> {
    (level != Level::Unknown).then_some(level as u8)
}

/// The requests that have been read so far.
struct Table<'a> {
    query: &'a RequestsQuery,
    /// Those of the current tenant that may get more lines, by their IDs.
    open: HashMap<String, RequestSummary>,
    /// At least the first of the others.
    closed: Vec<RequestSummary>,
    /// Number of closed requests that are not among those.
    left_out: u64,
}

impl Table<'_> {
    /// Adds the lines of a piece, which is later than all earlier ones and ends at `last`.
    fn add_piece(&mut self, tenant: &TenantId, groups: Vec<(Labels, Collected)>, last: i64) {
        let mut parts = Vec::new();
        for (labels, collected) in groups {
            let Collected::Episodes(episodes) = collected else { continue };
            parts.extend(episodes.into_vec().into_iter().map(|lines| RequestSummary::new(tenant, &labels, lines)));
        }
        parts.sort_by_key(RequestSummary::start);

        let within = self.query.within;
        for part in parts {
            match self.open.get_mut(&part.id) {
                Some(open) if part.start().since(open.end()) <= within => open.absorb(part),
                Some(open) => self.closed.push(std::mem::replace(open, part)),
                None => drop(self.open.insert(part.id.clone(), part)),
            }
        }
        self.close_before(Timestamp(last).saturating_sub(within));
    }

    /// Closes the requests whose last line is older than a time.
    fn close_before(&mut self, time: Timestamp) {
        self.closed.extend(self.open.extract_if(|_, open| open.end() < time).map(|(_, request)| request));

        let RequestsQuery { order, direction, limit, .. } = *self.query;
        self.closed.sort_unstable_by(|a, b| match direction {
            Direction::Forward => a.compare(b, order),
            Direction::Backward => b.compare(a, order),
        });
        self.left_out += self.closed.len().saturating_sub(limit) as u64;
        self.closed.truncate(limit);
    }

    /// Reads the lines that pass a filter of IDs.
    async fn read(
        &mut self,
        reader: TenantReader<'_>,
        streams: &LogExpr,
        ids: PartnerFilter,
        report: &mut ReadReport,
    ) -> Result<(), Error> {
        let Some((first, last)) = ids.times().hull() else { return Ok(()) };
        let pieces = ids.window_count().div_ceil(REQUESTS_PER_PIECE) as i64;
        let mut length = last.saturating_sub(first) / pieces.max(1);
        let mut first = reader.lookback().cut(Timestamp(first)).map_or(first, Timestamp::nanos);

        let log = streams.with_partners(ids);
        let by = [ID_LABEL, SERVICE_LABEL, level::LABEL, STATUS_LABEL, METHOD_LABEL, ROUTE_LABEL].map(str::to_owned);
        let pause = self.query.within;
        let episodes = run_stoppable(move |_| SampleQuery::of_episodes(&log, DURATION_LABEL, &by, pause)).await?;
        let episodes = Arc::new(episodes);

        while first <= last {
            let end = first.saturating_add(length).min(last);
            let groups = match reader.collect(&episodes, (first, end), report).await {
                Err(error) if error.lacks_memory() && length > 0 && !reader.querier.can_get_more_memory() => {
                    length /= 2;
                    continue;
                }
                groups => groups?,
            };
            run_blocking(|| self.add_piece(reader.tenant.view.tenant(), groups, end));

            let limit = reader.querier.allowance();
            if self.open.len() * OPEN_REQUEST_BYTES > limit {
                return Err(LogError::TooLarge { limit }.into());
            }
            let Some(next) = end.checked_add(1) else { break };
            first = next;
        }
        run_blocking(|| self.close_before(Timestamp::MAX));
        Ok(())
    }
}

impl Querier {
    /// Lists requests. Dropping the future cancels it.
    ///
    /// # Errors
    /// As [`Querier::select_logs`]. Also if the requests are too many for the memory of a query.
    pub fn requests<'a>(&'a self, query: &'a RequestsQuery) -> BoxFuture<'a, Result<Requests, Error>> {
        Box::pin(self.run_limited(query.views.tenants(), move || {
            Box::pin(async move {
                let found = self.read_requests(query).await;
                found.map_err(|error| self.name_lack_of_memory(error, Error::TooManyPartners))
            })
        }))
    }

    async fn read_requests(&self, query: &RequestsQuery) -> Result<Requests, Error> {
        let tenants = query.views.tenants();
        let (filter, matching) = split_tenants(&query.filter.without_context(), tenants)?;
        let streams = LogExpr { selector: query.selector.clone(), stages: vec![Stage::DetectOutcome] };
        let (streams, selected) = split_tenants(&streams, tenants)?;
        self.check_regex_memory(vec![filter.clone()]).await?;
        let related = run_blocking(|| RelatedQuery::compile(&query.filter, tenants))?;

        let mut table = Table { query, open: HashMap::new(), closed: Vec::new(), left_out: 0 };
        let mut report = ReadReport::default();
        let mut warnings = Vec::new();
        for tenant in matching.iter().filter(|tenant| selected.contains(tenant)) {
            let reader = TenantReader { querier: self, tenant: &self.feed_tenant(&query.views, tenant), as_of: None };
            let times = query.span.times();
            let mut filter = match &related {
                Some(related) => Box::pin(related.resolve(reader, &filter, times, &mut report)).await?,
                None => filter.clone(),
            };
            filter.stages.push(Stage::Detect);

            let within = query.within;
            let ids = Arc::new(run_stoppable(move |_| SampleQuery::of_partners(&filter, ID_LABEL, within)).await?);
            let ids = filter_of(ID_LABEL, reader.read_partners(&ids, times, &mut report).await?)?;
            let is_cut = ids.times().hull().is_some_and(|(first, _)| reader.lookback().cut(Timestamp(first)).is_some());
            if (is_cut || report.is_cut) && warnings.is_empty() {
                warnings.push(reader.lookback().warning());
            }
            Box::pin(table.read(reader, &streams, ids, &mut report)).await?;
        }

        warnings.extend(report.reasons());
        let total = table.left_out + table.closed.len() as u64;
        Ok(Requests { requests: table.closed, total, warnings, scanned: visible_stats(report.scanned, &query.views) })
    }
}
