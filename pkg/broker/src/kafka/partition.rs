//! One partition on its way from the broker to the servers.
//!
//! Invariant: every message before `stored` has reached the servers, or was reported as a gap.

use std::collections::VecDeque;
use std::sync::Arc;

use rdkafka::Message as _;
use rdkafka::message::BorrowedMessage;
use tailwater_model::Timestamp;
use tailwater_source::broker::{Entries, Intake, Kafka, Message, Receipt, Role};
use tailwater_source::scrape::{self, Discovered};
use tailwater_source::{MAX_AHEAD, NoticeKind, Stream};

use super::client::CLIENT_ID;
use super::offsets::{NANOS_PER_MILLI, PartitionId};

/// Spreads the partitions evenly over a millisecond, however many there are.
const PARTITION_STRIDE: i64 = 618_033;

/// A chunk that waits for the servers.
struct Waiting {
    /// The offset to commit after it.
    offset: i64,
    receipt: Receipt,
}

pub(super) struct Partition<'a> {
    id: PartitionId,
    intake: &'a Intake,
    settings: &'a Kafka,
    stream: Arc<Stream>,
    /// The key of the message that `stream` was made for.
    key: Vec<u8>,
    phase: i64,
    /// The time of the last line that has got the time of its reading.
    last_read: Timestamp,
    has_been_ahead: bool,
    pub(super) entries: Entries,
    /// The offset of the next message to read.
    pub(super) next: i64,
    /// The offset at which a source that does not follow has read all.
    pub(super) end: Option<i64>,
    /// All earlier messages are in chunks.
    sent: i64,
    waiting: VecDeque<Waiting>,
    stored: i64,
    /// The offset that the group has.
    pub(super) committed: Option<i64>,
}

impl<'a> Partition<'a> {
    pub(super) fn new(id: PartitionId, start: i64, intake: &'a Intake, settings: &'a Kafka) -> Self {
        Self {
            stream: stream(&id, b"", intake, settings),
            key: Vec::new(),
            phase: phase(&id),
            last_read: Timestamp::MIN,
            has_been_ahead: false,
            id,
            intake,
            settings,
            entries: intake.entries(),
            next: start,
            end: None,
            sent: start,
            waiting: VecDeque::new(),
            stored: start,
            committed: None,
        }
    }

    pub(super) fn push(&mut self, message: &BorrowedMessage<'_>) {
        // A fetch may begin with the earlier messages of a batch.
        let offset = message.offset();
        if offset < self.next {
            return;
        }
        self.next = offset.saturating_add(1);

        // A tombstone deletes a key, and is no line.
        let Some(payload) = message.payload() else { return };
        let key = message.key().unwrap_or_default();
        if self.settings.labels_keys && key != self.key {
            self.key = key.to_vec();
            self.stream = stream(&self.id, key, self.intake, self.settings);
        }

        let millis = message.timestamp().to_millis().filter(|millis| *millis > 0 && self.settings.uses_incoming_time);
        let time = match millis.map(|millis| unique_time(millis, offset, self.phase)) {
            Some(time) if !self.is_ahead(time) => time,
            _ => {
                self.last_read = Timestamp::now().max(Timestamp(self.last_read.0 + 1));
                self.last_read
            }
        };

        self.entries.push(&Message { number: offset as u64, writer: 0, stream: &self.stream, time, payload });

        if self.entries.is_full() {
            self.send();
        }
    }

    /// Returns true for a time that servers may refuse, and reports the first.
    fn is_ahead(&mut self, time: Timestamp) -> bool {
        let is_ahead = time.since(Timestamp::now()) > MAX_AHEAD;
        if is_ahead && !std::mem::replace(&mut self.has_been_ahead, true) {
            self.intake.notify(
                NoticeKind::Warning,
                "the clock of a producer is ahead, so its lines get the time of their reading",
            );
        }
        is_ahead
    }

    /// Returns true if a source that does not follow has all its messages.
    pub(super) fn is_read(&self) -> bool {
        self.end.is_some_and(|end| self.next >= end)
    }

    /// Continues at another offset, because the next message is gone.
    pub(super) fn jump_to(&mut self, offset: i64) {
        self.entries.release_all();
        self.next = offset;
    }

    /// Sends the complete entries.
    pub(super) fn send(&mut self) {
        let offset = self.entries.first_held().map_or(self.next, |held| held as i64);
        if self.entries.is_empty() && offset == self.sent {
            return;
        }

        self.sent = offset;
        if matches!(self.settings.role, Role::Member(_)) {
            self.waiting.push_back(Waiting { offset, receipt: self.entries.send().receipt });
        } else {
            self.entries.send_without_receipt();
        }
    }

    /// Returns true if the servers lack a chunk.
    pub(super) fn is_waiting(&self) -> bool {
        self.waiting.back().is_some_and(|last| !last.receipt.is_confirmed())
    }

    /// The offset to commit, unless the group has it.
    pub(super) fn uncommitted(&mut self) -> Option<i64> {
        while let Some(done) = self.waiting.pop_front_if(|first| first.receipt.is_confirmed()) {
            self.stored = done.offset;
        }
        (self.committed != Some(self.stored)).then_some(self.stored)
    }
}

fn stream(id: &PartitionId, key: &[u8], intake: &Intake, settings: &Kafka) -> Arc<Stream> {
    let topic = id.topic.as_str();
    let number = id.number.to_string();
    let Some(job) = &intake.options().job else {
        let labels = [("service_name", topic), ("job", "kafka"), ("topic", topic), ("partition", &number)];
        return intake.stream(topic, &labels);
    };

    let group = match &settings.role {
        Role::Member(name) | Role::Preview(name) => name.as_str(),
        Role::Observer => "",
    };
    let key = if key.is_empty() { "none".into() } else { String::from_utf8_lossy(key) };
    let found = [
        ("__meta_kafka_topic", topic),
        ("__meta_kafka_partition", &number),
        ("__meta_kafka_group_id", group),
        ("__meta_kafka_member_id", &CLIENT_ID),
        ("__meta_kafka_message_key", &key),
    ];
    let found: Discovered = found.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    scrape::stream(job.name(), job.relabel(found))
}

/// The nanoseconds of offset 0. They differ between partitions, which may share a stream and often
/// have equal offsets. A change would make the repeats after an upgrade count twice.
fn phase(id: &PartitionId) -> i64 {
    let of_topic = id.topic.bytes().fold(0, |hash, byte| (hash * 7919 + i64::from(byte)) % NANOS_PER_MILLI);
    (of_topic + i64::from(id.number) * PARTITION_STRIDE).rem_euclid(NANOS_PER_MILLI)
}

/// Fills the millisecond of a message with nanoseconds from its offset. Equal messages thus stay
/// distinct, and a repeated one gets the same time wherever the reading began.
fn unique_time(millis: i64, offset: i64, phase: i64) -> Timestamp {
    let nanos = (offset % NANOS_PER_MILLI + phase) % NANOS_PER_MILLI;
    Timestamp(millis.saturating_mul(NANOS_PER_MILLI).saturating_add(nanos))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn time(topic: &str, number: i32, offset: i64) -> i64 {
        unique_time(7, offset, phase(&PartitionId { topic: topic.to_owned(), number })).0
    }

    #[test]
    fn times_of_one_millisecond_differ_between_offsets_and_partitions() {
        let times: BTreeSet<_> =
            (0..100).flat_map(|number| (0..1000).map(move |offset| time("logs", number, offset))).collect();

        assert_eq!(times.len(), 100_000);
        assert!(times.iter().all(|time| time / NANOS_PER_MILLI == 7));
    }

    #[test]
    fn times_stay_the_same_in_all_releases() {
        assert_eq!(time("a", 1, 5_000_002), 7_618_132);
    }
}
