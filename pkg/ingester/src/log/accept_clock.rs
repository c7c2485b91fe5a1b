//! Acceptance times and watermarks.
//!
//! Invariants:
//! * No time is before one that was issued earlier, to a batch or as a watermark, unless the clock
//!   is set back by more than [`tailwater_model::CLOCK_TOLERANCE`]. Times then follow the clock.
//! * Batches keep their times across such a step. Their [corrected](AcceptClock::correct) times
//!   never decrease with the sequence number, and give their ages.
//! * The step itself may have been the error. So readers
//!   [find their start](AcceptClock::date_for_start) by times that are corrected only while they
//!   are in the future.
//! * While a batch has its acceptance time but is not visible yet, watermarks do not exceed it.
//! * Acceptance times and the visibility of batches change together, under the log's lock. A
//!   watermark issued with a head therefore holds for everything after that head.

use std::collections::VecDeque;

use tailwater_model::{Seq, Timestamp};

/// Maximum number of remembered steps. Batches before a forgotten one count as younger.
const MAX_STEPS: usize = 16;

/// A batch, and a time at or before which it and all earlier ones were accepted.
#[derive(Clone, Copy, Debug)]
struct DatedBatch {
    seq: Seq,
    time: Timestamp,
}

/// A step back of the clock.
#[derive(Clone, Copy, Debug)]
struct StepBack {
    /// The last batch before the step.
    seq: Seq,
    /// The time of that batch.
    from: Timestamp,
    /// The first time after the step.
    to: Timestamp,
}

/// Issues acceptance times and watermarks; see [the module](self).
#[derive(Debug)]
pub(super) struct AcceptClock {
    /// Latest time issued since the last step.
    last: Timestamp,
    newest: DatedBatch,
    /// Latest time of any batch, also from before a step.
    latest: Timestamp,
    steps: VecDeque<StepBack>,
    /// Batches that are not visible yet, and their acceptance times.
    pending: VecDeque<(Seq, Timestamp)>,
}

impl Default for AcceptClock {
    fn default() -> Self {
        let newest = DatedBatch { seq: Seq::BEGINNING, time: Timestamp::MIN };
        Self { last: Timestamp::MIN, newest, latest: Timestamp::MIN, steps: VecDeque::new(), pending: VecDeque::new() }
    }
}

impl AcceptClock {
    /// Issues the acceptance time of a batch that becomes visible at once.
    pub(super) fn timestamp(&mut self, seq: Seq, now: Timestamp) -> Timestamp {
        self.follow(now);
        self.newest = DatedBatch { seq, time: self.last };
        self.latest = self.latest.max(self.last);
        self.last
    }

    /// Issues the acceptance time of a batch that becomes visible later.
    pub(super) fn begin(&mut self, seq: Seq, now: Timestamp) -> Timestamp {
        let accepted_at = self.timestamp(seq, now);
        self.pending.push_back((seq, accepted_at));
        accepted_at
    }

    /// Removes a pending batch, which is now visible or has failed.
    pub(super) fn complete(&mut self, seq: Seq) {
        match self.pending.front() {
            Some((first, _)) if *first == seq => drop(self.pending.pop_front()),
            _ => self.pending.retain(|(pending, _)| *pending != seq),
        }
    }

    /// A lower bound of the acceptance times of all batches that become visible later.
    pub(super) fn watermark(&mut self, now: Timestamp) -> Timestamp {
        if let Some((seq, accepted_at)) = self.pending.front() {
            return self.correct(*seq, *accepted_at);
        }
        self.follow(now);
        self.last
    }

    /// Notes a batch that has its time from an earlier process, or from the owner of the log.
    pub(super) fn restore(&mut self, seq: Seq, accepted_at: Timestamp) {
        if self.newest.time.is_ahead_of(accepted_at) {
            self.step_back(accepted_at);
        }
        self.last = self.last.max(accepted_at);
        self.newest = DatedBatch { seq, time: accepted_at };
        self.latest = self.latest.max(accepted_at);
    }

    /// Returns the latest time that any issued or restored batch has, without correction.
    pub(super) fn latest(&self) -> Timestamp {
        self.latest
    }

    /// Takes a reading of the clock. The caller reads it under the lock of this object, because a
    /// reading that has waited would look like a step back.
    pub(super) fn follow(&mut self, now: Timestamp) {
        if self.last.is_ahead_of(now) {
            self.step_back(now);
        }
        self.last = self.last.max(now);
    }

    /// Returns the latest time, by the present clock, at which a batch can have been accepted.
    pub(super) fn correct(&self, seq: Seq, accepted_at: Timestamp) -> Timestamp {
        let later_steps = self.steps.iter().filter(|step| seq <= step.seq);
        later_steps.map(|step| step.to).fold(accepted_at, Timestamp::min)
    }

    /// Returns the time of a batch for a reader that must not start too late. It never decreases
    /// with the sequence number.
    ///
    /// Once the clock has reached the time before a step again, that time may have been right.
    /// Earlier batches then keep their times, and later ones are at least as young.
    pub(super) fn date_for_start(&self, seq: Seq, accepted_at: Timestamp, now: Timestamp) -> Timestamp {
        let mut time = accepted_at;
        for step in &self.steps {
            let is_before_step = seq <= step.seq;
            let is_reached_again = !step.from.is_ahead_of(now);
            if is_before_step && !is_reached_again {
                time = time.min(step.to);
            } else if !is_before_step && is_reached_again {
                time = time.max(step.from);
            }
        }
        time
    }

    fn step_back(&mut self, now: Timestamp) {
        self.last = now;
        if self.newest.time <= now {
            return;
        }

        if self.steps.len() == MAX_STEPS {
            self.steps.pop_front();
        }
        self.steps.push_back(StepBack { seq: self.newest.seq, from: self.newest.time, to: now });
        self.newest.time = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watermark_waits_for_pending_batches() {
        let mut accept_clock = AcceptClock::default();
        let at = Timestamp;
        assert_eq!(accept_clock.watermark(at(10)), at(10));
        assert_eq!(accept_clock.begin(Seq::new(1), at(5)), at(10));
        assert_eq!(accept_clock.begin(Seq::new(2), at(20)), at(20));
        assert_eq!(accept_clock.watermark(at(30)), at(10));
        accept_clock.complete(Seq::new(1));
        assert_eq!(accept_clock.watermark(at(30)), at(20));
        assert_eq!(accept_clock.begin(Seq::new(3), at(25)), at(25));
        accept_clock.complete(Seq::new(3));
        accept_clock.complete(Seq::new(2));
        assert_eq!(accept_clock.watermark(at(30)), at(30));
        assert_eq!(accept_clock.timestamp(Seq::new(4), at(1)), at(30));
    }

    fn hour(number: i64) -> Timestamp {
        Timestamp(number * 3_600_000_000_000)
    }

    #[test]
    fn batches_before_a_step_back_are_dated_by_it() {
        let times = [1, 50, 2, 3, 90, 4].map(hour);
        let mut owner = AcceptClock::default();
        let mut recovered = AcceptClock::default();
        for (seq, time) in (1..).map(Seq::new).zip(times) {
            assert_eq!(owner.timestamp(seq, time), time);
            recovered.restore(seq, time);
        }

        for mut clock in [owner, recovered] {
            assert_eq!(clock.latest(), hour(90));
            let corrected: Vec<_> = (1..).zip(times).map(|(seq, time)| clock.correct(Seq::new(seq), time)).collect();
            assert_eq!(corrected, [1, 2, 2, 3, 4, 4].map(hour));
            assert_eq!(clock.watermark(hour(5)), hour(5));
        }
    }

    #[test]
    fn start_trusts_the_times_before_a_step_once_the_clock_has_reached_them() {
        let times = [10, 11, 2, 3, 90, 13].map(hour);
        let mut clock = AcceptClock::default();
        for (seq, time) in (1..).map(Seq::new).zip(times) {
            clock.restore(seq, time);
        }

        for (now, expected) in
            [(4, [2, 2, 2, 3, 13, 13]), (14, [10, 11, 11, 11, 13, 13]), (91, [10, 11, 11, 11, 90, 90])]
        {
            let dated = (1..).zip(times).map(|(seq, time)| clock.date_for_start(Seq::new(seq), time, hour(now)));
            assert_eq!(Vec::from_iter(dated), expected.map(hour), "{now}");
        }
    }

    #[test]
    fn replica_that_catches_up_sees_no_step() {
        let mut replica = AcceptClock::default();
        replica.watermark(hour(9));
        replica.restore(Seq::new(1), hour(1));
        assert_eq!(replica.last, hour(9));
        assert!(replica.steps.is_empty());
    }
}
