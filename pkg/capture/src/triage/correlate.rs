//! Services whose errors rise and fall together.

use std::cmp::Reverse;

use serde::Serialize;

use super::analysis::{Analysis, STEP, Service};
use crate::format::time::SECOND;

const MAX_LAG_STEPS: i64 = 5;
const MIN_COEFFICIENT: f64 = 0.5;
/// Errors in fewer steps meet by chance.
const MIN_STEPS: usize = 2;
/// Those with the most errors are compared.
const MAX_SERVICES: usize = 30;

#[derive(Clone, Debug, Serialize)]
pub(super) struct Correlation {
    pub(super) source: String,
    pub(super) target: String,
    pub(super) lag_seconds: i64,
    pub(super) pattern: &'static str,
    pub(super) confidence: f64,
    source_error: String,
    target_error: String,
}

/// Pearson's coefficient of the errors per step, with those of `target` taken `lag` steps later.
fn coefficient(source: &Service, target: &Service, lag: i64, (first, last): (i64, i64)) -> Option<f64> {
    if last - lag <= first {
        return None;
    }
    let sums = |service: &Service, from, to| {
        service
            .steps
            .range(from..=to)
            .fold((0.0, 0.0), |(sum, squares), (_, n)| (sum + *n as f64, squares + (*n as f64).powi(2)))
    };
    let ((x, xx), (y, yy), steps) =
        (sums(source, first, last - lag), sums(target, first + lag, last), (last - lag - first + 1) as f64);
    let products = source
        .steps
        .iter()
        .filter_map(|(step, errors)| Some(*errors as f64 * *target.steps.get(&(step + lag))? as f64));
    let (shared, xy) = products.fold((0, 0.0), |(shared, sum), product| (shared + 1, sum + product));
    let spread = ((steps * xx - x * x) * (steps * yy - y * y)).sqrt();
    (shared >= MIN_STEPS && spread > 0.0).then(|| (steps * xy - x * y) / spread)
}

/// The strongest first.
pub(super) fn correlations(analysis: &Analysis) -> Vec<Correlation> {
    let Some((first, last)) = analysis.period.0 else { return Vec::new() };
    let range = (first.nanos.div_euclid(STEP), last.nanos.div_euclid(STEP));
    let mut services: Vec<_> = analysis.services.iter().collect();
    services.sort_by_key(|(_, service)| Reverse(service.errors.count));
    services.truncate(MAX_SERVICES);
    services.sort_by_key(|(_, service)| service.errors.first_seen.nanos);
    let mut found = Vec::new();
    for (a, b) in services.iter().enumerate().flat_map(|(at, a)| services[at + 1..].iter().map(move |b| (a, b))) {
        let candidates = (0..=MAX_LAG_STEPS).flat_map(|lag| [(a, b, lag), (b, a, lag)]);
        let rated = candidates.filter_map(|(source, target, lag)| {
            Some(((coefficient(source.1, target.1, lag, range)? * 1000.0).round() / 1000.0, source, target, lag))
        });
        let best = rated.reduce(|best, other| if other.0 > best.0 { other } else { best });
        let Some((confidence, (source, cause), (target, effect), lag)) = best.filter(|best| best.0 > MIN_COEFFICIENT)
        else {
            continue;
        };
        let (source_error, target_error) = (cause.errors.example.clone(), effect.errors.example.clone());
        let pattern = match lag {
            0 => "co_failure",
            _ if target_error.contains(*source) || source_error.contains(*target) => "cascade_timeout",
            _ => "cascade_error",
        };
        let (source, target) = ((*source).clone(), (*target).clone());
        found.push(Correlation {
            source,
            target,
            lag_seconds: lag * STEP / SECOND,
            pattern,
            confidence,
            source_error,
            target_error,
        });
    }
    found.sort_by(|a, b| b.confidence.total_cmp(&a.confidence));
    found
}
