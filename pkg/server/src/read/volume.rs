//! Volume queries: `index/volume` and `index/volume_range`.

use std::sync::Arc;

use axum::http::StatusCode;
use tailwater_logql::parse_match;
use tailwater_model::Timestamp;
use tailwater_querier::{MetaRequest, Volume, VolumeBy, VolumeRequest};
use tailwater_wire::log::Partial;
use tailwater_wire::response::{self, QueryStats, Sample};

use super::logs::allowed_range;
use super::{QueryContext, parse_stoppably};
use crate::api_error::ApiError;
use crate::app::App;
use crate::params::VolumeParams;

/// `/loki/api/v1/index/volume`
pub(crate) async fn index_volume(app: Arc<App>, context: QueryContext) -> Result<Vec<u8>, ApiError> {
    let Partial { value: found, warnings } = volumes(&app, &context, false).await?;
    let end = |volume: &Volume| volume.steps.last().map_or(Timestamp::MIN, |(end, _)| *end);
    let samples: Vec<_> = found.iter().map(|v| (v.labels.clone(), sample(end(v), v.total))).collect();
    Ok(response::vector(&samples, &warnings, &stats(&context, samples.len())))
}

/// `/loki/api/v1/index/volume_range`
pub(crate) async fn index_volume_range(app: Arc<App>, context: QueryContext) -> Result<Vec<u8>, ApiError> {
    let Partial { value: found, warnings } = volumes(&app, &context, true).await?;
    let stats = stats(&context, found.iter().map(|volume| volume.steps.len()).sum());
    // As in Loki, series with a single sample are returned as a vector.
    if found.iter().all(|volume| volume.steps.len() <= 1) {
        let first = |v: &Volume| v.steps.first().map(|(at, bytes)| (v.labels.clone(), sample(*at, *bytes)));
        return Ok(response::vector(&found.iter().filter_map(first).collect::<Vec<_>>(), &warnings, &stats));
    }
    let series = found.iter().map(|v| (&v.labels, v.steps.iter().map(|(at, bytes)| sample(*at, *bytes))));
    Ok(response::matrix(series, &warnings, &stats))
}

async fn volumes(app: &App, context: &QueryContext, in_steps: bool) -> Result<Partial<Vec<Volume>>, ApiError> {
    if !context.limits.volume_enabled {
        return Err(ApiError::new(StatusCode::NOT_FOUND, "not found"));
    }

    let params = VolumeParams::parse(&context.form, context.now, in_steps).map_err(ApiError::bad_request)?;
    let selector = parse_stoppably(context.form.get("query"), parse_match).await?;
    let Some((start, end)) = allowed_range(context, params.start, params.end)? else { return Ok(Partial::default()) };

    let request = VolumeRequest {
        meta: MetaRequest { views: context.views.clone(), selectors: vec![selector], start, end },
        step: params.step,
        by: if params.by_labels { VolumeBy::Labels } else { VolumeBy::Series },
        target_labels: params.target_labels,
        limit: params.limit as usize,
        max_series: context.limits.volume_max_series,
    };
    Ok(app.querier.volume(&request).await?)
}

#[expect(clippy::cast_precision_loss, reason = "memory has less than 2^53 bytes")]
fn sample(timestamp: Timestamp, bytes: u64) -> Sample {
    Sample { timestamp, value: bytes as f64 }
}

fn stats(context: &QueryContext, returned: usize) -> QueryStats {
    QueryStats { returned: returned as u64, took: context.started_at.elapsed(), ..QueryStats::default() }
}
