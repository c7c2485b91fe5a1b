//! The steps in which an answer shows numbers over time.

use std::ops::Range;
use std::time::Duration;

use tailwater_client::response::MetricSeries;
use tailwater_explore::grid::{Grid, value_of};
use tailwater_model::Timestamp;
use tailwater_terminal::metric::{format_length, format_value};

use crate::Error;
use crate::arguments::written;
use crate::call::length;

/// A few more show no more of a trend, and cost a model as much as another row.
const USUAL_STEPS: u64 = 15;
const MAX_STEPS: usize = 120;
const DAY_SECONDS: u64 = 86_400;
const STEP_SECONDS: [u64; 16] = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 21_600, 43_200];

/// Returns a round step for a range.
pub(crate) fn round_step(range: &Range<Timestamp>) -> Duration {
    let seconds = length(range).as_secs();
    let round = STEP_SECONDS.into_iter().find(|step| seconds <= step * USUAL_STEPS);
    Duration::from_secs(round.unwrap_or_else(|| seconds.div_ceil(USUAL_STEPS * DAY_SECONDS) * DAY_SECONDS))
}

/// Returns the ends of the steps that cover a range. They are multiples of the step, to which a
/// server would move them anyway.
pub(crate) fn grid(range: &Range<Timestamp>, step: Option<Duration>) -> Result<Grid, Error> {
    let step = step.unwrap_or_else(|| round_step(range));
    let nanos = i64::try_from(step.as_nanos()).unwrap_or(i64::MAX);
    if step.is_zero() || step.subsec_nanos() > 0 {
        return Err(Error::Usage("step must be whole seconds, such as 30s or 5m".to_owned()));
    }

    let next_end = |time: i64| Timestamp(time.saturating_sub(time.rem_euclid(nanos)).saturating_add(nanos));
    let grid = Grid { start: next_end(range.start.nanos()), end: next_end(range.end.nanos().saturating_sub(1)), step };
    if grid.steps() > MAX_STEPS + 1 {
        return Err(Error::Usage(format!("the range has more than {MAX_STEPS} steps; choose a longer step")));
    }
    Ok(grid)
}

/// Writes the value of each step, and `absent` for a step without one.
pub(crate) fn values(series: &MetricSeries, grid: Grid, absent: &str) -> String {
    let mut cells = vec![absent.to_owned(); grid.steps()];
    for sample in &series.samples {
        cells[grid.index_of(sample)] = format_value(value_of(sample));
    }
    cells.join(" ")
}

pub(crate) fn describe(grid: Grid) -> String {
    format!("every {} from {} to {}", format_length(grid.step), written(grid.start), written(grid.end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grid_covers_the_range_in_round_steps() {
        let minutes = |count: i64| Timestamp(count * 60_000_000_000);
        let uneven = grid(&(minutes(2)..minutes(62)), None).unwrap();
        let even = grid(&(minutes(5)..minutes(65)), None).unwrap();

        assert_eq!(describe(uneven), "every 5m from 1970-01-01T00:05:00Z to 1970-01-01T01:05:00Z");
        assert_eq!(describe(even), "every 5m from 1970-01-01T00:10:00Z to 1970-01-01T01:05:00Z");
        assert!(grid(&(minutes(0)..minutes(60)), Some(Duration::from_secs(1))).is_err());
    }
}
