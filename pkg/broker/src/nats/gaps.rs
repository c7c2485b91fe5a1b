//! Notices messages that a stream has removed before they were delivered. The server passes them
//! without a word, so the counters of stream and consumer are compared before each pull.

use async_nats::jetstream::{consumer, stream};
use tailwater_model::format::format_count;

/// The share of a stream that a consumer reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Coverage {
    All,
    /// Some subjects of a stream that removes messages only at its limits.
    PartOfLog,
    /// Some subjects of a stream that also removes the messages that consumers have acknowledged.
    PartOfQueue,
}

/// The counters of a stream, and those of its consumer a moment later.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    /// All messages up to this sequence number are gone.
    removed: u64,
    /// The sequence number of the newest message.
    last: u64,
    /// The sequence number up to which the consumer has delivered.
    delivered: u64,
    /// The number of deliveries to all agents, with repeats.
    deliveries: u64,
    /// The number of messages that have not been delivered.
    pending: u64,
}

impl Sample {
    pub(super) fn new(stream: &stream::State, consumer: &consumer::Info) -> Self {
        Self {
            removed: stream.first_sequence.saturating_sub(1),
            last: stream.last_sequence,
            delivered: consumer.delivered.stream_sequence,
            deliveries: consumer.delivered.consumer_sequence,
            pending: consumer.num_pending,
        }
    }

    /// The sequence number up to which no message is left to deliver.
    pub(super) fn passed(&self, coverage: Coverage) -> u64 {
        let passed = self.delivered.max(self.removed);
        if coverage != Coverage::All && self.pending == 0 { passed.max(self.last) } else { passed }
    }
}

pub(super) struct GapWatch {
    /// It changes with the subjects of the stream.
    pub(super) coverage: Coverage,
    before: Sample,
    /// The messages up to this sequence number were delivered, reported, or not wanted.
    passed: u64,
    /// Deliveries since `before` that are known to be repeats.
    repeats: u64,
}

impl GapWatch {
    pub(super) fn new(coverage: Coverage, before: Sample, passed: u64) -> Self {
        Self { coverage, before, passed, repeats: 0 }
    }

    pub(super) fn passed(&self) -> u64 {
        self.passed
    }

    pub(super) fn count_repeat(&mut self) {
        self.repeats += 1;
    }

    /// Describes the gap since the last call, if there is one.
    pub(super) fn check(&mut self, now: Sample) -> Option<String> {
        let before = std::mem::replace(&mut self.before, now);
        let repeats = std::mem::take(&mut self.repeats);
        let deliveries = now.deliveries.saturating_sub(before.deliveries).saturating_sub(repeats);
        let from = self.passed;
        self.passed = now.passed(self.coverage).max(from);

        let missing = match self.coverage {
            Coverage::All => (self.passed - from).saturating_sub(deliveries),
            Coverage::PartOfQueue => before.pending.saturating_sub(deliveries).saturating_sub(now.pending),
            // Nothing tells which subjects the removed messages had.
            Coverage::PartOfLog => {
                let removed = now.removed.saturating_sub(from);
                let is_overtaken = removed > deliveries || (removed > 0 && now.removed > now.delivered);
                let range = format!("sequence numbers {} to {}", from.saturating_add(1), now.removed);
                return is_overtaken.then(|| format!("messages may be missing: the stream has removed the {range}"));
            }
        };

        let count = format_count(missing, "message");
        (missing > 0).then(|| format!("the stream has removed {count} that no agent had read"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEFORE: Sample = Sample { removed: 0, last: 200, delivered: 100, deliveries: 40, pending: 30 };

    fn check(coverage: Coverage, now: Sample) -> Option<String> {
        let mut watch = GapWatch::new(coverage, BEFORE, BEFORE.delivered);
        let gap = watch.check(now);
        assert_eq!(watch.check(now), None, "a gap is reported once");
        gap
    }

    #[test]
    fn whole_stream_counts_what_no_agent_got() {
        let shared = Sample { removed: 150, delivered: 160, deliveries: 100, ..BEFORE };
        assert_eq!(check(Coverage::All, shared), None);

        assert!(check(Coverage::All, Sample { deliveries: 93, ..shared }).unwrap().contains(" 7 messages"));
        assert!(check(Coverage::All, Sample { removed: 120, ..BEFORE }).unwrap().contains(" 20 messages"));
    }

    #[test]
    fn other_subjects_are_no_gap() {
        let read = Sample { removed: 90, delivered: 190, deliveries: 70, pending: 0, ..BEFORE };
        assert_eq!(check(Coverage::PartOfLog, read), None);
        assert_eq!(check(Coverage::PartOfQueue, Sample { removed: 200, ..read }), None);

        let mut quiet = GapWatch::new(Coverage::PartOfLog, BEFORE, 100);
        assert_eq!(quiet.check(read), None);
        assert_eq!(quiet.check(Sample { removed: 200, last: 300, ..read }), None);
    }

    #[test]
    fn part_of_a_stream_notices_being_overtaken() {
        let overtaken = Sample { removed: 150, pending: 10, ..BEFORE };

        assert!(check(Coverage::PartOfLog, overtaken).unwrap().contains("101 to 150"));
        assert!(check(Coverage::PartOfQueue, overtaken).unwrap().contains(" 20 messages"));
    }
}
