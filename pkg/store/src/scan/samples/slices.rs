//! Division of a time range into slices with about equally many entries.
//!
//! The cuts follow a sample of the timestamps, so bursts do not cause further attempts. Each slice
//! reads the pages and batches that touch it. The total work is linear, unless single pushes cover
//! many slices, or one timestamp needs many partitions.

/// Maximum number of timestamps in a sample. It is even. Tests use few.
const MAX_SAMPLE_LEN: usize = if cfg!(test) { 32 } else { 1 << 16 };

/// Part of a time range that is scanned on its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Slice {
    /// First and last timestamp, both inclusive.
    pub(super) times: (i64, i64),
    /// Number of scans among which its entries are divided by hash.
    pub(super) partitions: u64,
}

/// Every `stride`th of the timestamps that were added.
pub(super) struct TimeSample {
    times: Vec<i64>,
    /// A power of two.
    stride: usize,
    added: usize,
}

impl Default for TimeSample {
    fn default() -> Self {
        Self { times: Vec::new(), stride: 1, added: 0 }
    }
}

impl TimeSample {
    pub(super) fn add(&mut self, timestamp: i64) {
        if self.added & (self.stride - 1) == 0 {
            if self.times.len() == MAX_SAMPLE_LEN {
                self.times = self.times.iter().step_by(2).copied().collect();
                self.stride *= 2;
            }
            self.times.push(timestamp);
        }
        self.added += 1;
    }

    /// Divides a range that contains all timestamps into slices with fewer than about `capacity`
    /// entries per partition. Each slice is shorter than the range, or has several partitions.
    pub(super) fn cut(mut self, (first, last): (i64, i64), capacity: usize) -> Vec<Slice> {
        self.times.sort_unstable();
        // The margin absorbs the error of the sample.
        let per_slice = (capacity / 4 * 3 / self.stride).min(self.times.len() / 2).max(1);

        let mut slices = Vec::new();
        let mut begin = first;
        let mut len = 0;
        for ties in self.times.chunk_by(|a, b| a == b) {
            let time = ties[0];
            if len + ties.len() > per_slice && time > begin {
                slices.push(Slice { times: (begin, time - 1), partitions: 1 });
                begin = time;
                len = 0;
            }
            len += ties.len();

            if len > per_slice {
                slices.push(Slice { times: (time, time), partitions: len.div_ceil(per_slice) as u64 });
                if time == last {
                    return slices;
                }
                begin = time + 1;
                len = 0;
            }
        }

        let partitions = if slices.is_empty() { 2 } else { 1 };
        slices.push(Slice { times: (begin, last), partitions });
        slices
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn cut(times: impl IntoIterator<Item = i64>, range: (i64, i64), capacity: usize) -> Vec<Slice> {
        let mut sample = TimeSample::default();
        for time in times {
            sample.add(time);
        }
        sample.cut(range, capacity)
    }

    #[test]
    fn number_of_slices_follows_the_entries() {
        let slices = cut(0..1000, (i64::MIN, i64::MAX), 200);
        assert_eq!(slices.len(), 8);
        assert!(slices.iter().all(|slice| slice.partitions == 1));

        assert_eq!(cut([5; 1000], (5, 5), 200), [Slice { times: (5, 5), partitions: 8 }]);
    }

    proptest! {
        #[test]
        fn slices_cover_the_range_once(
            times in prop::collection::vec(prop_oneof![-9..9_i64, Just(i64::MIN), Just(i64::MAX)], 0..100),
            capacity in 0..50_usize,
        ) {
            let slices = cut(times, (i64::MIN, i64::MAX), capacity);

            prop_assert_eq!(slices[0].times.0, i64::MIN);
            prop_assert_eq!(slices[slices.len() - 1].times.1, i64::MAX);
            prop_assert!(slices.iter().all(|slice| slice.times.0 <= slice.times.1));
            prop_assert!(slices.windows(2).all(|pair| pair[0].times.1 + 1 == pair[1].times.0));
            prop_assert!(slices.len() > 1 || slices[0].partitions > 1);
        }
    }
}
