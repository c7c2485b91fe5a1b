//! Approximate size and age of the part of the log after a position.
//!
//! Invariants: the samples are in log order, and at most [`MAX_SAMPLES`]. Results are off by at
//! most the distance between two samples.

use std::collections::VecDeque;

use tailwater_model::{Seq, Timestamp};

use super::accept_clock::AcceptClock;

/// Maximum bytes of lines between two samples, before thinning.
const SAMPLE_BYTES: u64 = 1 << 20;

/// Maximum time between two samples, in nanoseconds, before thinning.
const SAMPLE_NANOS: u64 = 10_000_000_000;

/// Maximum number of samples. When it is reached, every other sample is removed.
const MAX_SAMPLES: usize = 1 << 16;

/// Maximum number of samples of flushed batches. They cover at least 45 hours.
const MAX_FLUSHED_SAMPLES: usize = 1 << 14;

/// Samples of the log's size and time; see [the module](self).
#[derive(Debug, Default)]
pub(super) struct BacklogIndex {
    samples: VecDeque<BacklogSample>,
    /// Earlier samples, for tails that resume after their tenant has come to this log.
    flushed: VecDeque<BacklogSample>,
    newest: Option<BacklogSample>,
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

impl BacklogIndex {
    /// Records an appended batch, if it is far enough from the last sample.
    pub(super) fn add(&mut self, seq: Seq, bytes_before: u64, accepted_at: Timestamp) {
        self.newest = Some(BacklogSample { seq, bytes_before, accepted_at });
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
            self.samples.push_back(BacklogSample { seq, bytes_before, accepted_at });
        }
    }

    /// Notes that all batches from before the start of the process are added.
    pub(super) fn finish_recovery(&mut self) {
        self.last_recovered = self.newest;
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
        let sampled = last_in(&self.samples).or_else(|| last_in(&self.flushed));
        sampled.max(self.last_recovered.filter(is_before).map(|sample| sample.seq)).unwrap_or(Seq::BEGINNING)
    }

    /// Sets the samples aside that only concern flushed batches, and thins them out.
    pub(super) fn trim(&mut self, flushed_through: Seq) {
        while self.samples.get(1).is_some_and(|next| next.seq <= flushed_through + 1) {
            let Some(sample) = self.samples.pop_front() else { break };
            let nanos_since = |last: &BacklogSample| sample.accepted_at.nanos().abs_diff(last.accepted_at.nanos());
            if self.flushed.back().is_none_or(|last| nanos_since(last) >= SAMPLE_NANOS) {
                self.flushed.push_back(sample);
            }
            if self.flushed.len() > MAX_FLUSHED_SAMPLES {
                self.flushed.pop_front();
            }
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
    fn flushed_batches_keep_their_times() {
        let second = |seconds: u64| Timestamp(seconds as i64 * 1_000_000_000);
        let mut backlog = BacklogIndex::default();
        for seq in 1..=1000 {
            backlog.add(Seq::new(seq), seq * SAMPLE_BYTES, second(seq));
        }

        backlog.trim(Seq::new(900));
        assert_eq!(backlog.flushed.len(), 90);
        assert_eq!(
            [1, 505, 950].map(|time| backlog.before(second(time), &AcceptClock::default(), second(1000)).get()),
            [0, 501, 949]
        );
    }

    #[test]
    fn samples_are_bounded() {
        let mut backlog = BacklogIndex::default();
        for seq in 1..=(2 * MAX_SAMPLES as u64) {
            backlog.add(Seq::new(seq), seq * SAMPLE_BYTES, Timestamp(0));
        }
        assert!(backlog.samples.len() <= MAX_SAMPLES);
        assert!(backlog.samples.iter().is_sorted_by_key(|sample| sample.seq));
    }
}
