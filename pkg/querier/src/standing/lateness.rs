//! Counts of lines by the time between their timestamp and their acceptance.

use std::time::Duration;

use super::Lateness;

/// Upper bounds of the buckets in milliseconds. The last bucket also takes all longer delays.
const BOUNDS: [u32; 20] = [
    0, 100, 250, 500, 1_000, 2_000, 3_000, 5_000, 10_000, 15_000, 30_000, 60_000, 120_000, 300_000, 600_000, 900_000,
    1_800_000, 3_600_000, 21_600_000, 86_400_000,
];

/// Totals since an aggregation began.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Delays {
    late_lines: u64,
    buckets: [u64; BOUNDS.len()],
}

impl Delays {
    /// Counts a line that an offset of `delay` nanoseconds would have caught.
    pub(super) fn count(&mut self, delay: i64, is_late: bool) {
        // Most delays are short, so this is quicker than a binary search.
        let bucket = BOUNDS.iter().position(|bound| delay <= i64::from(*bound) * 1_000_000);
        self.buckets[bucket.unwrap_or(BOUNDS.len() - 1)] += 1;
        self.late_lines += u64::from(is_late);
    }

    /// Summarizes the lines that were counted after `earlier`.
    pub(super) fn since(&self, earlier: &Self) -> Lateness {
        let counts = self.buckets.iter().zip(earlier.buckets).map(|(now, before)| now - before);
        let total: u64 = counts.clone().sum();

        let mut left = total - total / 100;
        let mut offset_p99 = Duration::ZERO;
        for (count, bound) in counts.zip(BOUNDS) {
            if left > 0 {
                offset_p99 = Duration::from_millis(bound.into());
            }
            left = left.saturating_sub(count);
        }
        Lateness { lines: self.late_lines - earlier.late_lines, offset_p99 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_catches_all_but_a_hundredth() {
        let mut delays = Delays::default();
        assert_eq!(delays.since(&Delays::default()), Lateness::default());

        for _ in 0..99 {
            delays.count(1_500_000_000, false);
        }
        delays.count(40_000_000_000, true);
        assert_eq!(delays.since(&Delays::default()), Lateness { lines: 1, offset_p99: Duration::from_secs(2) });

        let earlier = delays;
        delays.count(40_000_000_000, true);
        assert_eq!(delays.since(&earlier), Lateness { lines: 1, offset_p99: Duration::from_secs(60) });
    }
}
