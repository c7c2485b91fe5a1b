//! Approximate size and age of the part of the log after a position, and the position at a time.
//!
//! Invariants:
//! * The samples are in log order. A size or an age is off by at most the distance between two.
//! * The position at a time is never too late. Within the remembered periods, the batches by which
//!   it is too early are at most [`PERIOD_NANOS`] older than that time. Resumed tails repeat them.

use std::collections::VecDeque;

use tailwater_model::{Seq, Timestamp};

use super::accept_clock::AcceptClock;

/// Maximum bytes of lines between two samples, before thinning.
const SAMPLE_BYTES: u64 = 1 << 20;

/// Maximum time between two samples, in nanoseconds, before thinning.
const SAMPLE_NANOS: u64 = 10_000_000_000;

/// Maximum number of samples. When it is reached, every other sample is removed.
const MAX_SAMPLES: usize = 1 << 16;

/// Length of the periods whose last batches are remembered.
const PERIOD_NANOS: i64 = 5_000_000_000;

/// Maximum number of remembered periods. They cover at least 45 hours.
const MAX_PERIODS: usize = 1 << 15;

/// Samples of the log's size and time; see [the module](self).
#[derive(Debug, Default)]
pub(super) struct BacklogIndex {
    samples: VecDeque<BacklogSample>,
    /// The last batch of each period that has any. Flushed ones stay, for tails that resume after
    /// their tenant has come to this log.
    period_ends: VecDeque<BacklogSample>,
    /// The last batch before the start of the process. A tail that began while the log was down
    /// continues exactly there, or it would repeat the end of its history.
    last_recovered: Option<BacklogSample>,
}

/// Size and time of the log at one batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BacklogSample {
    pub(super) seq: Seq,
    /// Bytes of all lines before the batch.
    pub(super) bytes_before: u64,
    pub(super) accepted_at: Timestamp,
}

impl BacklogSample {
    fn period(&self) -> i64 {
        self.accepted_at.nanos().div_euclid(PERIOD_NANOS)
    }
}

impl BacklogIndex {
    /// Records an appended batch.
    pub(super) fn add(&mut self, seq: Seq, bytes_before: u64, accepted_at: Timestamp) {
        let sample = BacklogSample { seq, bytes_before, accepted_at };
        self.end_period_with(sample);

        let is_far = |last: &BacklogSample| {
            bytes_before.saturating_sub(last.bytes_before) >= SAMPLE_BYTES
                || accepted_at.nanos().abs_diff(last.accepted_at.nanos()) >= SAMPLE_NANOS
        };
        if self.samples.back().is_none_or(is_far) {
            if self.samples.len() >= MAX_SAMPLES {
                let mut odd = false;
                self.samples.retain(|_| {
                    odd = !odd;
                    odd
                });
            }
            self.samples.push_back(sample);
        }
    }

    fn end_period_with(&mut self, sample: BacklogSample) {
        self.period_ends.pop_back_if(|last| last.period() == sample.period());
        if self.period_ends.len() >= MAX_PERIODS {
            self.period_ends.pop_front();
        }
        self.period_ends.push_back(sample);
    }

    /// Notes that all batches from before the start of the process are added.
    pub(super) fn finish_recovery(&mut self) {
        self.last_recovered = self.period_ends.back().copied();
    }

    /// The last sample at or before a batch, or the first sample if all are later.
    pub(super) fn at(&self, seq: Seq) -> Option<BacklogSample> {
        let after = self.samples.partition_point(|sample| sample.seq <= seq);
        self.samples.get(after.saturating_sub(1)).copied()
    }

    /// The last sampled batch that was accepted before a time, or [`Seq::BEGINNING`].
    pub(super) fn before(&self, time: Timestamp, clock: &AcceptClock, now: Timestamp) -> Seq {
        let is_before = |sample: &BacklogSample| clock.date_for_start(sample.seq, sample.accepted_at, now) < time;
        let last_in = |samples: &VecDeque<BacklogSample>| {
            let later = samples.partition_point(is_before);
            Some(samples.get(later.checked_sub(1)?)?.seq)
        };
        let sampled = last_in(&self.samples).max(last_in(&self.period_ends));
        sampled.max(self.last_recovered.filter(is_before).map(|sample| sample.seq)).unwrap_or(Seq::BEGINNING)
    }

    /// Drops the samples of sizes that only concern flushed batches.
    pub(super) fn trim(&mut self, flushed_through: Seq) {
        while self.samples.get(1).is_some_and(|next| next.seq <= flushed_through + 1) {
            self.samples.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_dense_and_are_trimmed() {
        let mut backlog = BacklogIndex::default();
        for seq in 1..=10_000_u64 {
            backlog.add(Seq::new(seq), seq * 10_000, Timestamp(seq as i64));
        }
        assert!(backlog.samples.len() <= 101, "{}", backlog.samples.len());
        let sample = backlog.at(Seq::new(5000)).unwrap();
        assert!(sample.seq <= Seq::new(5000) && 5000 * 10_000 - sample.bytes_before <= SAMPLE_BYTES);
        backlog.trim(Seq::new(5000));
        assert!(backlog.at(Seq::new(5001)).unwrap().seq <= Seq::new(5001) && backlog.samples.len() <= 51);
        assert_eq!(backlog.at(Seq::new(1)), backlog.samples.front().copied());
        let count = backlog.samples.len();
        backlog.add(Seq::new(10_001), 100_010_001, Timestamp(20_000_000_000));
        assert_eq!(backlog.samples.len(), count + 1, "a batch is also sampled after enough time");
    }

    #[test]
    fn position_at_a_time_is_too_early_by_at_most_five_seconds() {
        let second = |seconds: u64| Timestamp(seconds as i64 * 1_000_000_000);
        let steady: Vec<_> = (1..=300).collect();
        let with_pauses: Vec<_> = (1..=300).filter(|time| time % 60 < 8).collect();

        for times in [steady, with_pauses] {
            for batch_bytes in [1, SAMPLE_BYTES / 8, SAMPLE_BYTES] {
                let mut backlog = BacklogIndex::default();
                for (seq, time) in (1..).zip(&times) {
                    backlog.add(Seq::new(seq), seq * batch_bytes, second(*time));
                }
                backlog.trim(Seq::new(times.len() as u64 * 2 / 3));

                for start in 1..=320 {
                    let position = backlog.before(second(start), &AcceptClock::default(), second(320));
                    let (skipped, read) = times.split_at(position.get() as usize);
                    assert!(skipped.last().is_none_or(|time| *time < start), "{start}: {skipped:?}");
                    assert!(read.first().is_none_or(|time| time + 5 >= start), "{start}: {read:?}");
                }
            }
        }
    }

    #[test]
    fn samples_are_bounded() {
        let mut backlog = BacklogIndex::default();
        for seq in 1..=(2 * MAX_SAMPLES as u64) {
            backlog.add(Seq::new(seq), seq * SAMPLE_BYTES, Timestamp(seq as i64 * PERIOD_NANOS));
        }
        assert!(backlog.samples.len() <= MAX_SAMPLES);
        assert_eq!(backlog.period_ends.len(), MAX_PERIODS);
        assert!(backlog.samples.iter().is_sorted_by_key(|sample| sample.seq));
    }
}
