//! Metadata queries: labels, label values, series and index statistics.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tailwater_access::BoundedMap;
use tailwater_golang::bytes;
use tailwater_logql::ast::Matcher;
use tailwater_logql::parse_selector;
use tailwater_model::{Digest, Timestamp};
use tailwater_querier::MetaRequest;
use tailwater_visibility::Views;
use tailwater_wire::log::{Partial, Stats};
use tailwater_wire::response;

use super::logs::allowed_range;
use super::{QueryContext, label_in_path, parse_stoppably, with_warnings};
use crate::api_error::ApiError;
use crate::app::App;
use crate::params::time_range;

/// Resolution of the time range of labels, label values and series, in nanoseconds.
const RESOLUTION: i64 = 60 * 1_000_000_000;

/// Label that selects tenants in a query of several.
const TENANT_LABEL: &str = "__tenant_id__";

/// Number and lifetime of [`RecentStats`].
const MAX_RECENT_STATS: usize = 256;
const STATS_LIFETIME: Duration = Duration::from_secs(10);

/// Views, the hash of a query, and a time range.
type StatsKey = (Views, Digest, Timestamp, Timestamp);

/// Statistics that were counted by reading. Grafana asks for them while somebody types.
pub(crate) struct RecentStats(Mutex<BoundedMap<StatsKey, (Instant, Stats)>>);

impl Default for RecentStats {
    fn default() -> Self {
        Self(Mutex::new(BoundedMap::new(MAX_RECENT_STATS)))
    }
}

/// `/loki/api/v1/labels`
pub(crate) async fn label_names(app: Arc<App>, context: QueryContext) -> Result<Vec<u8>, ApiError> {
    labels(&app, &context, None).await
}

/// `/loki/api/v1/label/{name}/values`
pub(crate) async fn label_values(app: Arc<App>, context: QueryContext) -> Result<Vec<u8>, ApiError> {
    let name = label_in_path(&context.uri)?;
    labels(&app, &context, Some(&name)).await
}

async fn labels(app: &App, context: &QueryContext, name: Option<&str>) -> Result<Vec<u8>, ApiError> {
    let (start, end) = time_range(&context.form, context.now).map_err(ApiError::bad_request)?;
    let selectors = match context.form.get("query") {
        "" => Vec::new(),
        query => vec![parse_stoppably(query, parse_selector).await?],
    };

    let Some((start, end)) = coarse_range(context, start, end)? else { return Ok(response::labels::<&str>(&[], &[])) };
    let request = MetaRequest { views: context.views.clone(), selectors, start, end };
    let mut found = app.querier.labels(&request, name).await?;

    if name == Some(TENANT_LABEL)
        && app.config.querier.multi_tenant_queries_enabled
        && found.value.is_empty()
        && let [tenant] = context.views.tenants().as_slice()
    {
        found.value.push(tenant.as_str().to_owned());
    }
    Ok(response::labels(&found.value, &found.warnings))
}

/// `/loki/api/v1/series`
pub(crate) async fn series(app: Arc<App>, context: QueryContext) -> Result<Vec<u8>, ApiError> {
    let (start, end) = time_range(&context.form, context.now).map_err(ApiError::bad_request)?;
    let selectors = matches(&context).await?;
    let Some((start, end)) = coarse_range(&context, start, end)? else { return Ok(response::series(&[], &[])) };
    let request = MetaRequest { views: context.views.clone(), selectors, start, end };
    let found = app.querier.series(&request).await?;
    Ok(response::series(&found.value, &found.warnings))
}

/// Checks a range against the limits and widens it to multiples of [`RESOLUTION`]. Clients rely on
/// Loki's coarse index: Grafana asks for the labels of a line at its time cut to milliseconds.
fn coarse_range(
    context: &QueryContext,
    start: Timestamp,
    end: Timestamp,
) -> Result<Option<(Timestamp, Timestamp)>, ApiError> {
    let floor = |time: Timestamp| time.nanos().saturating_sub(time.nanos().rem_euclid(RESOLUTION));
    let lookback = context.limits.max_query_lookback;
    let oldest = if lookback.is_zero() { Timestamp::MIN } else { context.now.saturating_sub(lookback) };
    let widen =
        |(start, end)| (Timestamp(floor(start)).max(oldest), Timestamp(floor(end).saturating_add(RESOLUTION - 1)));
    Ok(allowed_range(context, start, end)?.filter(|(start, end)| start <= end).map(widen))
}

/// The selectors of `match` and `match[]`. No selector, or `{}` alone, selects all series.
async fn matches(context: &QueryContext) -> Result<Vec<Vec<Matcher>>, ApiError> {
    let all: Vec<&str> = context.form.all("match").chain(context.form.all("match[]")).collect();
    if let [one] = all.as_slice()
        && one.split_whitespace().collect::<String>() == "{}"
    {
        return Ok(Vec::new());
    }

    let mut selectors = Vec::new();
    for text in all {
        // Next to other selectors, `{}` is invalid like any selector whose matchers all match the
        // empty string.
        selectors.push(parse_stoppably(text, parse_selector).await?);
    }
    Ok(selectors)
}

/// `/loki/api/v1/index/stats`
pub(crate) async fn index_stats(app: Arc<App>, context: QueryContext) -> Result<Vec<u8>, ApiError> {
    Ok(with_warnings(&stats(&app, &context).await?, response::index_stats))
}

/// `/loki/api/v1/index/shards`: always one shard, whatever size is requested.
pub(crate) async fn index_shards(app: Arc<App>, context: QueryContext) -> Result<Vec<u8>, ApiError> {
    let size = context.form.get("targetBytesPerShard");
    if !bytes::parse_humanize(size).is_ok_and(|size| size > 0) {
        return Err(ApiError::bad_request("targetBytesPerShard must be a positive value"));
    }
    Ok(with_warnings(&stats(&app, &context).await?, response::index_shards))
}

async fn stats(app: &App, context: &QueryContext) -> Result<Partial<Stats>, ApiError> {
    let (start, end) = time_range(&context.form, context.now).map_err(ApiError::bad_request)?;
    let selector = parse_stoppably(context.form.get("query"), parse_selector).await?;
    let Some((start, end)) = allowed_range(context, start, end)? else { return Ok(Partial::default()) };
    let request = MetaRequest { views: context.views.clone(), selectors: vec![selector], start, end };

    if context.views.restriction().is_none_or(|restriction| !restriction.is_opaque() || restriction.has_fast_volumes())
    {
        return Ok(app.querier.stats(&request).await?);
    }

    let key = (context.views.clone(), Digest::of(context.form.get("query").as_bytes()), start, end);
    if let Some((_, stats)) = app.recent_stats.0.lock().get(&key).filter(|(at, _)| at.elapsed() < STATS_LIFETIME) {
        return Ok(Partial::complete(*stats));
    }

    let found = app.querier.stats(&request).await?;
    if found.warnings.is_empty() {
        app.recent_stats.0.lock().insert(key, (Instant::now(), found.value));
    }
    Ok(found)
}
