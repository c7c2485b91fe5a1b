//! Offsets of partitions, and the requests for them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use rdkafka::consumer::Consumer as _;
use rdkafka::error::KafkaResult;
use rdkafka::{Offset, TopicPartitionList};
use tailwater_source::Start;

use super::client::{Client, REQUEST_TIMEOUT};

pub(super) const NANOS_PER_MILLI: i64 = 1_000_000;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PartitionId {
    pub(super) topic: String,
    pub(super) number: i32,
}

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "partition {} of {}", self.number, self.topic)
    }
}

pub(super) type Offsets = BTreeMap<PartitionId, i64>;

pub(super) fn ids_of(list: &TopicPartitionList) -> Vec<PartitionId> {
    let elements = list.elements();
    elements.iter().map(|item| PartitionId { topic: item.topic().to_owned(), number: item.partition() }).collect()
}

pub(super) fn list_of<'a>(offsets: impl IntoIterator<Item = (&'a PartitionId, Offset)>) -> TopicPartitionList {
    let mut list = TopicPartitionList::new();
    for (id, offset) in offsets {
        // Only negative numbers are refused, and no broker gives such an offset.
        let _valid = list.add_partition(&id.topic, id.number).set_offset(offset);
    }
    list
}

/// The offsets of an answer. Partitions without one are left out.
pub(super) fn read(answer: KafkaResult<TopicPartitionList>, what: &str) -> Result<Offsets, String> {
    let list = answer.map_err(|error| format!("cannot get {what}: {error}"))?;
    let mut offsets = Offsets::new();

    for (id, item) in ids_of(&list).into_iter().zip(list.elements()) {
        item.error().map_err(|error| format!("cannot get {what} for {id}: {error}"))?;
        if let Offset::Offset(offset) = item.offset() {
            offsets.insert(id, offset);
        }
    }
    Ok(offsets)
}

/// The offsets that the group has committed.
pub(super) fn committed(client: &Client, ids: &[PartitionId]) -> Result<Offsets, String> {
    if ids.is_empty() {
        return Ok(Offsets::new());
    }

    let list = list_of(ids.iter().map(|id| (id, Offset::Invalid)));
    read(client.committed_offsets(list, REQUEST_TIMEOUT), "the offsets of the group")
}

/// The offsets of the oldest messages that the brokers keep.
pub(super) fn beginnings(client: &Client, ids: &[PartitionId]) -> Result<Offsets, String> {
    at(client, ids, Offset::Beginning)
}

/// The offsets after the newest messages.
pub(super) fn ends(client: &Client, ids: &[PartitionId]) -> Result<Offsets, String> {
    at(client, ids, Offset::End)
}

/// Returns the partitions that have a leader. A request for the offsets of another fails for all.
pub(super) fn with_leader(client: &Client, ids: &[PartitionId]) -> Result<Vec<PartitionId>, String> {
    if ids.is_empty() {
        return Ok(Vec::new());
    }

    let metadata =
        client.fetch_metadata(None, REQUEST_TIMEOUT).map_err(|error| format!("cannot reach the brokers: {error}"))?;
    let mut led = BTreeSet::new();
    for topic in metadata.topics() {
        led.extend(
            topic
                .partitions()
                .iter()
                .filter(|partition| partition.leader() >= 0)
                .map(|partition| (topic.name(), partition.id())),
        );
    }
    Ok(ids.iter().filter(|id| led.contains(&(id.topic.as_str(), id.number))).cloned().collect())
}

/// A number in `place` is a time in milliseconds.
fn at(client: &Client, ids: &[PartitionId], place: Offset) -> Result<Offsets, String> {
    if ids.is_empty() {
        return Ok(Offsets::new());
    }

    let list = list_of(ids.iter().map(|id| (id, place)));
    read(client.offsets_for_times(list, REQUEST_TIMEOUT), "the range of offsets")
}

/// The partitions of the topics that the group has never read. A new partition of another topic
/// must be read from its beginning.
pub(super) fn of_unread_topics(client: &Client, ids: &[PartitionId]) -> Result<Vec<PartitionId>, String> {
    let known: BTreeSet<_> = committed(client, ids)?.into_keys().map(|id| id.topic).collect();
    Ok(ids.iter().filter(|id| !known.contains(&id.topic)).cloned().collect())
}

/// The offsets at which `--tail` and `--since` begin.
pub(super) fn starts(client: &Client, ids: &[PartitionId], start: Start) -> Result<Offsets, String> {
    let mut offsets = beginnings(client, ids)?;
    let ends = ends(client, ids)?;
    let since = start.since.map(|since| at(client, ids, Offset::Offset(since.nanos().max(0) / NANOS_PER_MILLI)));
    let since = since.transpose()?;

    for (id, offset) in &mut offsets {
        let Some(&end) = ends.get(id) else { continue };
        if let Some(tail) = start.tail {
            *offset = end.saturating_sub_unsigned(tail).max(*offset);
        }
        if let Some(since) = &since {
            *offset = since.get(id).copied().unwrap_or(end).max(*offset);
        }
    }
    Ok(offsets)
}
