//! Services whose errors rise and fall together.

use std::cmp::Reverse;
use std::ops::RangeInclusive;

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

/// The sums over a service's errors per step.
#[derive(Default)]
struct Sums {
    errors: f64,
    squares: f64,
}

impl Sums {
    fn of(service: &Service, steps: RangeInclusive<i64>) -> Self {
        let mut sums = Self::default();
        for (_, &errors) in service.steps.range(steps) {
            sums.errors += errors as f64;
            sums.squares += (errors as f64).powi(2);
        }
        sums
    }
}

/// Pearson's coefficient of the errors per step, with those of `target` taken `lag` steps later.
fn coefficient(source: &Service, target: &Service, lag: i64, steps: &RangeInclusive<i64>) -> Option<f64> {
    let first = *steps.start();
    let last = *steps.end();
    if last - lag <= first {
        return None;
    }

    let mut shared_steps = 0;
    let mut products = 0.0;
    for (step, errors) in &source.steps {
        if let Some(later) = target.steps.get(&(step + lag)) {
            shared_steps += 1;
            products += *errors as f64 * *later as f64;
        }
    }

    let x = Sums::of(source, first..=last - lag);
    let y = Sums::of(target, first + lag..=last);
    let n = (last - lag - first + 1) as f64;
    let spread = ((n * x.squares - x.errors * x.errors) * (n * y.squares - y.errors * y.errors)).sqrt();
    (shared_steps >= MIN_STEPS && spread > 0.0).then(|| (n * products - x.errors * y.errors) / spread)
}

/// A service with its name.
type Named<'a> = (&'a String, &'a Service);

impl Correlation {
    fn new((source, cause): Named<'_>, (target, effect): Named<'_>, lag: i64, confidence: f64) -> Self {
        let source_error = cause.errors.example.clone();
        let target_error = effect.errors.example.clone();
        let pattern = match lag {
            0 => "co_failure",
            _ if target_error.contains(source) || source_error.contains(target) => "cascade_timeout",
            _ => "cascade_error",
        };

        Self {
            source: source.clone(),
            target: target.clone(),
            lag_seconds: lag * STEP / SECOND,
            pattern,
            confidence,
            source_error,
            target_error,
        }
    }
}

/// Tries all lags in both directions. Of equally strong ones, the first counts.
fn strongest(a: Named<'_>, b: Named<'_>, steps: &RangeInclusive<i64>) -> Option<Correlation> {
    let mut best = None;
    let mut threshold = MIN_COEFFICIENT;
    for lag in 0..=MAX_LAG_STEPS {
        for (source, target) in [(a, b), (b, a)] {
            let Some(coefficient) = coefficient(source.1, target.1, lag, steps) else { continue };

            let confidence = (coefficient * 1000.0).round() / 1000.0;
            if confidence > threshold {
                threshold = confidence;
                best = Some(Correlation::new(source, target, lag, confidence));
            }
        }
    }
    best
}

/// Returns the correlated pairs of services, the strongest first.
pub(super) fn correlations(analysis: &Analysis) -> Vec<Correlation> {
    let Some((first, last)) = analysis.period.0 else { return Vec::new() };
    let steps = first.nanos.div_euclid(STEP)..=last.nanos.div_euclid(STEP);

    let mut services: Vec<_> = analysis.services.iter().collect();
    services.sort_by_key(|(_, service)| Reverse(service.errors.count));
    services.truncate(MAX_SERVICES);
    services.sort_by_key(|(_, service)| service.errors.first_seen.nanos);

    let mut found = Vec::new();
    for (at, a) in services.iter().enumerate() {
        for b in &services[at + 1..] {
            if let Some(correlation) = strongest(*a, *b, &steps) {
                found.push(correlation);
            }
        }
    }

    found.sort_by(|a, b| b.confidence.total_cmp(&a.confidence));
    found
}
