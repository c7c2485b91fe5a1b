//! The counts of a view: lines by level and time, their rate, and the late and missing ones.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tailwater_explore::counts::{Counts, Steps, add_counts};
use tailwater_explore::steps::{SECOND, TimeRange, step_end};
use tailwater_model::Timestamp;

use crate::line::Line;

/// The limit of the histogram's steps. Beyond it, their length is doubled.
const MAX_KEPT_STEPS: usize = 2000;
/// The seconds over which the rate is averaged.
const RATE_SECONDS: usize = 3;

struct RateSample {
    at: Instant,
    arrived: u64,
}

pub(crate) struct Statistics {
    /// The time at which the counts of the server end, and those of the tail begin.
    pub(crate) counted_until: Timestamp,
    /// True once the counts of the server are included.
    pub(crate) is_counted: bool,
    pub(crate) step: Duration,
    pub(crate) steps: Steps,
    pub(crate) total: Counts,
    /// The lines that the tail has delivered.
    pub(crate) arrived: u64,
    /// The lines that arrived after a later one was drawn.
    pub(crate) late: u64,
    /// The lines that the server has reported as dropped.
    pub(crate) missing: u64,
    pub(crate) last_arrival: Instant,
    rate_samples: VecDeque<RateSample>,
}

impl Statistics {
    pub(super) fn new(range: TimeRange) -> Self {
        Self {
            counted_until: range.end,
            is_counted: false,
            step: range.step(),
            steps: Steps::new(),
            total: Counts::default(),
            arrived: 0,
            late: 0,
            missing: 0,
            last_arrival: Instant::now(),
            rate_samples: VecDeque::from([RateSample { at: Instant::now(), arrived: 0 }]),
        }
    }

    pub(crate) fn lines_per_second(&self) -> f64 {
        let Some((oldest, newest)) = self.rate_samples.front().zip(self.rate_samples.back()) else { return 0.0 };
        let seconds = (newest.at - oldest.at).as_secs_f64().max(1.0);
        (newest.arrived - oldest.arrived) as f64 / seconds
    }

    /// Returns the end of the newest step that has lines.
    pub(crate) fn newest_step(&self) -> Option<Timestamp> {
        self.steps.keys().next_back().copied()
    }

    pub(super) fn sample_rate(&mut self) {
        if self.rate_samples.back().is_some_and(|sample| sample.at.elapsed() < SECOND) {
            return;
        }

        self.rate_samples.push_back(RateSample { at: Instant::now(), arrived: self.arrived });
        if self.rate_samples.len() > RATE_SECONDS + 1 {
            self.rate_samples.pop_front();
        }
    }

    /// Forgets the counts by level, before the server counts anew.
    pub(super) fn forget_counts(&mut self) {
        self.steps.clear();
        self.total = Counts::default();
        self.is_counted = false;
    }

    pub(super) fn add_counted(&mut self, steps: &Steps, total: &Counts) {
        self.add_steps(steps);
        add_counts(&mut self.total, total);
        self.is_counted = true;
    }

    pub(super) fn note_arrival(&mut self, lines: usize) {
        self.arrived += lines as u64;
        self.last_arrival = Instant::now();
    }

    pub(super) fn add_tailed(&mut self, lines: &[Line], drawn_until: Timestamp) {
        for line in lines {
            if line.time < drawn_until {
                self.late += 1;
            }
            self.total[line.rank()] += 1;
            self.steps.entry(step_end(line.time, self.step)).or_default()[line.rank()] += 1;
        }

        while self.steps.len() > MAX_KEPT_STEPS {
            self.step *= 2;
            let shorter = std::mem::take(&mut self.steps);
            self.add_steps(&shorter);
        }
    }

    fn add_steps(&mut self, steps: &Steps) {
        for (time, counts) in steps {
            add_counts(self.steps.entry(step_end(*time, self.step)).or_default(), counts);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tailwater_explore::counts::sum_counts;

    #[test]
    fn merged_steps_lose_no_line() {
        let mut statistics = Statistics::new(TimeRange::new(Timestamp(0), Timestamp(1)));
        let lines: Vec<_> = (1..=5000).map(|second| Line::of(second * 1_000_000_000, "text")).collect();

        statistics.add_tailed(&lines, lines[10].time);

        assert_eq!(statistics.step, 4 * SECOND);
        assert_eq!(statistics.total, [0, 0, 0, 0, 0, 5000]);
        assert_eq!(sum_counts(statistics.steps.values()), statistics.total);
        assert_eq!(statistics.late, 10);
    }
}
