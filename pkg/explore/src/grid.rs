//! Metric queries over a range of time.

use std::ops::Range;
use std::time::Duration;

use tailwater_client::query::pages::{QUERY_RANGE_PATH, Warnings, decode_response};
use tailwater_client::response::{MetricSample, MetricSeries, QueryResult};
use tailwater_client::{Error, HttpClient};
use tailwater_model::{LabelSet, Timestamp};

/// The steps of a range that has no step of its own, at most. There are more than a curve has
/// cells, so that a window such as `[5m]` leaves out less between two steps.
const MAX_STEPS: u64 = 300;
const DAY_SECONDS: u64 = 86_400;
const STEP_SECONDS: [u64; 14] = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 1800, 3600, 10_800, 21_600];

/// The times at which a metric query is evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grid {
    /// The first time.
    pub start: Timestamp,
    /// No time is later than this.
    pub end: Timestamp,
    /// The distance of the times.
    pub step: Duration,
}

impl Grid {
    /// Chooses a round step. The last time is the end of the range, so its value is the newest.
    pub fn fitting(range: &Range<Timestamp>) -> Self {
        let seconds = range.end.since(range.start).as_secs();
        let round = STEP_SECONDS.into_iter().find(|step| seconds / step <= MAX_STEPS);
        let step = round.unwrap_or_else(|| seconds.div_ceil(MAX_STEPS * DAY_SECONDS) * DAY_SECONDS);

        let start = range.end.saturating_sub(Duration::from_secs(seconds - seconds % step));
        Self { start, end: range.end, step: Duration::from_secs(step) }
    }

    /// Runs a metric query at these times.
    pub async fn evaluate(
        self,
        http: &mut HttpClient,
        query: &str,
        warnings: &mut Warnings,
    ) -> Result<QueryResult, Error> {
        let start = self.start.nanos().to_string();
        let end = self.end.nanos().to_string();
        let step = self.step.as_secs_f64().to_string();

        let body =
            http.get(QUERY_RANGE_PATH, &[("query", query), ("start", &start), ("end", &end), ("step", &step)]).await?;
        decode_response(http, &body, warnings)
    }

    /// Returns the number of times.
    pub fn steps(self) -> usize {
        let whole = self.end.since(self.start).as_nanos() / self.step.as_nanos().max(1);
        usize::try_from(whole).unwrap_or(usize::MAX).saturating_add(1)
    }

    /// Returns the nearest step, because a server may move the times to multiples of the step.
    pub fn index_of(self, sample: &MetricSample) -> usize {
        let offset = sample.seconds - self.start.nanos() as f64 / 1e9;
        ((offset / self.step.as_secs_f64()).round() as usize).min(self.steps() - 1)
    }
}

/// Returns the series of any result. A scalar is a series without labels.
pub fn into_series(result: QueryResult) -> Vec<MetricSeries> {
    match result {
        QueryResult::Vector(series) | QueryResult::Matrix(series) => series,
        QueryResult::Scalar(sample) => vec![MetricSeries { labels: LabelSet::default(), samples: vec![sample] }],
        QueryResult::Streams(_) => Vec::new(),
    }
}

/// Returns the number of a sample, which is NaN if its text is none.
pub fn value_of(sample: &MetricSample) -> f64 {
    sample.value.parse().unwrap_or(f64::NAN)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;

    #[test]
    fn fitting_grid_ends_with_the_range() {
        let grid = |seconds: i64| Grid::fitting(&(Timestamp(0)..Timestamp(seconds * SECOND)));

        assert_eq!(
            grid(3607),
            Grid { start: Timestamp(7 * SECOND), end: grid(3607).end, step: Duration::from_secs(15) }
        );
        assert_eq!([0, 86_400, 400 * 86_400].map(|seconds| grid(seconds).step.as_secs()), [1, 300, 172_800]);
    }
}
