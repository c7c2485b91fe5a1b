//! The life of one client: finds topics, follows the group, fetches and commits.
//!
//! Invariants:
//! * Fetching always begins at offsets that are named here, and the library never moves to another
//!   by itself. So no removed message goes unnoticed.
//! * The client is polled while the servers are away, so the member keeps its partitions. Only
//!   fetching stops.
//! * A partition that is given up forgets its unconfirmed chunks. Its next owner reads them again,
//!   but this agent only after they have arrived.

use std::collections::{BTreeMap, BTreeSet};
use std::thread::park_timeout;
use std::time::{Duration, Instant};

use rdkafka::consumer::{CommitMode, Consumer as _};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::metadata::Metadata;
use rdkafka::{Message as _, Offset};
use tailwater_model::Timestamp;
use tailwater_model::format::format_count;
use tailwater_source::broker::{Intake, Role};
use tailwater_source::{NoticeKind, Start};

use super::Source;
use super::client::{Client, REQUEST_TIMEOUT, Rebalance};
use super::offsets::{self, Offsets, PartitionId, list_of};
use super::partition::Partition;

const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
const TOPICS_INTERVAL: Duration = Duration::from_secs(30);
const MISSING_TOPICS_INTERVAL: Duration = Duration::from_secs(5);
/// Servers that make no room for this long are away. Stopping earlier would discard fetched
/// messages whenever they are merely slower than the brokers.
const STALL_TIME: Duration = Duration::from_secs(1);
/// Time for the servers to acknowledge the last lines of a partition that moves to another member.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for the first fetch, which may have the rest of a held entry.
const FIRST_FETCH_TIME: Duration = Duration::from_secs(1);
const SHORT_WAIT: Duration = Duration::from_millis(10);
const IDLE_WAIT: Duration = Duration::from_millis(100);
/// Most messages and bytes between two looks at the room.
const MAX_POLLED: usize = 10_000;
const MAX_POLLED_BYTES: usize = 1 << 20;

pub(super) struct Session<'a> {
    source: &'a Source,
    intake: &'a Intake,
    client: &'a Client,
    /// The first offsets of partitions for which the group has none. `None` before the first
    /// contact. Without a group, they carry the positions over to the next session.
    starts: &'a mut Option<Offsets>,
    /// `None` before the first contact of this session.
    topics: Option<BTreeSet<String>>,
    partitions: BTreeMap<PartitionId, Partition<'a>>,
    /// Partitions that are taken on once they have a leader.
    leaderless: BTreeSet<PartitionId>,
    /// Those of them that `--tail` or `--since` concern, with the time from which they are read.
    late_starts: BTreeMap<PartitionId, Timestamp>,
    /// A source that does not follow fetches one topic at a time, because the event for the end of
    /// a partition names only its number.
    only_topic: Option<String>,
    /// False while the group divides the partitions.
    has_assignment: bool,
    is_reading: bool,
    /// True if the next fetch may bring messages that are still on their way to the servers.
    may_repeat: bool,
    fetching_since: Option<Instant>,
    full_since: Option<Instant>,
    next_commit: Instant,
    next_discovery: Instant,
}

impl<'a> Session<'a> {
    pub(super) fn new(
        source: &'a Source,
        intake: &'a Intake,
        client: &'a Client,
        starts: &'a mut Option<Offsets>,
    ) -> Self {
        Self {
            source,
            intake,
            client,
            starts,
            topics: None,
            partitions: BTreeMap::new(),
            leaderless: BTreeSet::new(),
            late_starts: BTreeMap::new(),
            only_topic: None,
            has_assignment: false,
            is_reading: true,
            may_repeat: false,
            fetching_since: None,
            full_since: None,
            next_commit: Instant::now(),
            next_discovery: Instant::now(),
        }
    }

    /// Runs until all is read and committed. An error asks for a new session.
    pub(super) fn run(mut self) -> Result<(), String> {
        let result = self.read();
        if result.is_ok() || !self.is_member() {
            self.finish_entries();
        }

        if result.is_ok() {
            self.commit_the_rest();
        } else if !self.is_member()
            && let Some(starts) = self.starts
        {
            starts.extend(self.partitions.iter().map(|(id, partition)| (id.clone(), partition.next)));
        }
        result
    }

    fn is_member(&self) -> bool {
        matches!(self.source.settings.role, Role::Member(_))
    }

    fn has_read_all(&self) -> bool {
        !self.intake.options().follow && self.has_assignment && self.partitions.values().all(Partition::is_read)
    }

    fn read(&mut self) -> Result<(), String> {
        while !self.intake.sink().is_stopped() && !self.has_read_all() {
            if self.next_discovery <= Instant::now() {
                self.discover()?;
            }

            if self.regulate()? {
                self.poll()?;
            } else {
                park_timeout(SHORT_WAIT);
            }

            if self.next_commit <= Instant::now() {
                self.catch_up();
                self.commit();
            }
        }
        Ok(())
    }

    /// Sends the last entries. A member that is stopped leaves unfinished ones to the next owner.
    fn finish_entries(&mut self) {
        let leaves_unfinished = self.is_member() && !self.has_read_all();
        for partition in self.partitions.values_mut() {
            if !leaves_unfinished {
                partition.entries.release_all();
            }
            partition.send();
        }
    }

    /// Stays in the group until the servers have all lines, or are given up.
    fn commit_the_rest(&mut self) {
        self.is_reading = false;
        self.intake.end_reading();

        let mut result = self.stop_fetching();
        while result.is_ok()
            && self.partitions.values().any(Partition::is_waiting)
            && !self.intake.sink().has_delivery_ended()
        {
            result = self.poll();
            if self.next_commit <= Instant::now() {
                self.commit();
            }
        }

        if let Err(problem) = result {
            self.intake.notify(NoticeKind::Warning, problem);
        }
        self.commit();
    }
}

/// Topics and partitions.
impl Session<'_> {
    fn discover(&mut self) -> Result<(), String> {
        self.next_discovery = Instant::now() + TOPICS_INTERVAL;
        let Some(metadata) = self.metadata()? else { return Ok(()) };
        self.report_topics(&metadata);

        let mut names = BTreeSet::new();
        let mut ids = Vec::new();
        for topic in metadata.topics().iter().filter(|topic| self.source.topics.selects(topic.name())) {
            names.insert(topic.name().to_owned());
            let id = |number| PartitionId { topic: topic.name().to_owned(), number };
            ids.extend(topic.partitions().iter().map(|partition| id(partition.id())));
        }

        if self.starts.is_none() {
            *self.starts = Some(self.first_offsets(&ids)?);
        }
        if let Some(job) = &self.intake.options().job {
            job.set_ready();
        }

        if self.is_member() {
            self.join(&names)?;
            ids.retain(|id| self.leaderless.contains(id));
        }
        ids.retain(|id| !self.partitions.contains_key(id));
        if !ids.is_empty() {
            self.add(&ids)?;
        }

        self.has_assignment |= names.is_empty() || !self.is_member();
        self.topics = Some(names);
        Ok(())
    }

    /// Returns `None` after a failure that the client overcomes by itself.
    fn metadata(&self) -> Result<Option<Metadata>, String> {
        // A request for a single topic could create it.
        let error = match self.client.fetch_metadata(None, REQUEST_TIMEOUT) {
            Ok(metadata) => return Ok(Some(metadata)),
            Err(error) => error,
        };

        let cause = if self.topics.is_none() { self.client.connection_failure() } else { None };
        let problem = format!("cannot reach the brokers: {}", cause.unwrap_or(error.to_string()));
        if self.topics.is_none() || !self.intake.options().follow {
            return Err(problem);
        }
        self.intake.notify(NoticeKind::Error, problem);
        Ok(None)
    }

    fn report_topics(&mut self, metadata: &Metadata) {
        let present: Vec<_> = metadata.topics().iter().map(|topic| topic.name()).collect();
        for problem in self.source.topics.missing(&present) {
            self.intake.notify(NoticeKind::Error, problem);
            self.next_discovery = Instant::now() + MISSING_TOPICS_INTERVAL;
        }

        if self.topics.is_none() && self.intake.options().job.is_some() {
            for topic in present.iter().filter(|topic| self.source.topics.resembles(topic)) {
                let text = format!("Promtail would also read the topic {topic}; add it to `topics` if you need it");
                self.intake.notify(NoticeKind::Warning, text);
            }
        }
    }

    fn first_offsets(&mut self, ids: &[PartitionId]) -> Result<Offsets, String> {
        let start = self.intake.options().start;
        if start == Start::default() {
            return Ok(Offsets::new());
        }

        let unread = if self.is_member() { offsets::of_unread_topics(self.client, ids)? } else { ids.to_vec() };
        let first = offsets::starts(self.client, &offsets::with_leader(self.client, &unread)?, start)?;
        let since = start.since.unwrap_or_else(Timestamp::now);
        self.late_starts.extend(unread.into_iter().filter(|id| !first.contains_key(id)).map(|id| (id, since)));
        Ok(first)
    }

    /// Returns the partitions that can be read now, and puts off the others.
    fn take_led(&mut self, ids: &[PartitionId]) -> Result<Vec<PartitionId>, String> {
        let led = offsets::with_leader(self.client, ids)?;
        self.leaderless.extend(ids.iter().cloned());
        for id in &led {
            self.leaderless.remove(id);
            if let Some(since) = self.late_starts.remove(id) {
                let first =
                    offsets::starts(self.client, std::slice::from_ref(id), Start { since: Some(since), tail: None })?;
                self.starts.get_or_insert_default().extend(first);
            }
        }

        for id in &self.leaderless {
            self.intake.notify(NoticeKind::Error, format!("{id} has no leader, so its messages cannot be read now"));
            self.next_discovery = Instant::now() + MISSING_TOPICS_INTERVAL;
        }
        Ok(led)
    }

    fn join(&self, topics: &BTreeSet<String>) -> Result<(), String> {
        if topics.is_empty() || self.topics.as_ref() == Some(topics) {
            return Ok(());
        }

        let names: Vec<_> = topics.iter().map(String::as_str).collect();
        self.client.subscribe(&names).map_err(|error| format!("cannot join the group: {error}"))
    }

    /// Takes on partitions. Fetching is stopped afterwards, unless none of them has a leader.
    fn add(&mut self, wanted: &[PartitionId]) -> Result<(), String> {
        let ids = &self.take_led(wanted)?;
        if ids.is_empty() && !wanted.is_empty() {
            return Ok(());
        }

        self.stop_fetching()?;
        self.may_repeat = true;

        let role = &self.source.settings.role;
        let committed = if *role == Role::Observer { Offsets::new() } else { offsets::committed(self.client, ids)? };
        let start_of = |id: &PartitionId| {
            let own = self.starts.as_ref().and_then(|starts| starts.get(id));
            if self.is_member() { committed.get(id).or(own) } else { own.or(committed.get(id)) }.copied()
        };
        let mut first: Offsets = ids.iter().filter_map(|id| Some((id.clone(), start_of(id)?))).collect();
        let unread: Vec<_> = ids.iter().filter(|id| !first.contains_key(id)).cloned().collect();
        first.extend(offsets::beginnings(self.client, &unread)?);
        let ends = if self.intake.options().follow { Offsets::new() } else { offsets::ends(self.client, ids)? };

        for id in ids {
            let start = *first.get(id).ok_or_else(|| format!("the brokers name no first offset for {id}"))?;
            let mut partition = Partition::new(id.clone(), start, self.intake, &self.source.settings);
            partition.committed = committed.get(id).copied();
            partition.end = ends.get(id).copied();
            self.partitions.insert(id.clone(), partition);
        }

        let count = format_count(self.partitions.len() as u64, "partition");
        let manner = match role {
            Role::Member(group) => format!("as a member of the group {group}"),
            Role::Preview(_) | Role::Observer => "without a group, and commits nothing".to_owned(),
        };
        self.intake.notify(NoticeKind::Started, format!("reads {count} {manner}"));
        self.check_ends(&ends)
    }

    /// Keeps a source that does not follow from taking an offset beyond the end for its goal.
    fn check_ends(&mut self, ends: &Offsets) -> Result<(), String> {
        let is_beyond = |(id, end): (&PartitionId, &i64)| self.partitions.get(id).is_some_and(|own| own.next > *end);
        if ends.iter().any(is_beyond) {
            self.return_into_range()?;
        }
        Ok(())
    }

    fn rebalance(&mut self, rebalance: Rebalance) -> Result<(), String> {
        match rebalance {
            Rebalance::Assigned(ids) => {
                let added = self.stop_fetching().and_then(|()| self.add(&ids));
                // The group needs its answer in any case.
                self.client.fetch(&list_of([]))?;
                added?;

                // The next run must not choose a later start.
                self.next_commit = Instant::now();
                self.has_assignment = true;
                Ok(())
            }
            Rebalance::Revoked(ids) => {
                if !self.client.assignment_lost() {
                    self.hand_over(&ids);
                }
                for id in &ids {
                    self.partitions.remove(id);
                    self.leaderless.remove(id);
                }

                self.has_assignment = false;
                self.fetching_since = None;
                self.client.fetch_nothing()
            }
        }
    }

    /// Commits as much as possible, so that the next owners repeat little.
    fn hand_over(&mut self, ids: &[PartitionId]) {
        let deadline = Instant::now() + HANDOVER_TIMEOUT;
        let is_waiting = |id| self.partitions.get(id).is_some_and(Partition::is_waiting);
        while ids.iter().any(is_waiting) && Instant::now() < deadline && !self.intake.sink().has_delivery_ended() {
            park_timeout(SHORT_WAIT);
        }
        self.commit();
    }
}

/// Messages.
impl Session<'_> {
    /// Starts or stops fetching as the room demands. Returns false if a poll must wait for room.
    fn regulate(&mut self) -> Result<bool, String> {
        if self.intake.has_room() {
            self.full_since = None;
            self.start_fetching()?;
        } else if self.fetching_since.is_some() {
            if self.full_since.get_or_insert_with(Instant::now).elapsed() < STALL_TIME {
                return Ok(false);
            }
            self.stop_fetching()?;
        }
        Ok(true)
    }

    fn start_fetching(&mut self) -> Result<(), String> {
        if !self.intake.options().follow {
            let unread =
                self.partitions.iter().find(|(_, partition)| !partition.is_read()).map(|(id, _)| id.topic.clone());
            if std::mem::replace(&mut self.only_topic, unread) != self.only_topic {
                self.stop_fetching()?;
            }
        }

        self.may_repeat &= self.intake.has_unconfirmed();
        if self.fetching_since.is_none() && !self.partitions.is_empty() && !self.may_repeat {
            let fetched = self
                .partitions
                .iter()
                .filter(|(id, _)| self.only_topic.as_ref().is_none_or(|topic| id.topic == *topic));
            let offsets = fetched.map(|(id, partition)| (id, Offset::Offset(partition.next)));
            self.client.fetch(&list_of(offsets))?;
            self.fetching_since = Some(Instant::now());
        }
        Ok(())
    }

    fn stop_fetching(&mut self) -> Result<(), String> {
        if self.fetching_since.take().is_some() { self.client.fetch_nothing() } else { Ok(()) }
    }

    /// Takes the messages and events that have arrived, or waits a moment for one.
    fn poll(&mut self) -> Result<(), String> {
        let client = self.client;
        let holds_entries = self.partitions.values().any(|partition| partition.entries.first_held().is_some());
        let mut wait = if holds_entries || !self.is_reading { SHORT_WAIT } else { IDLE_WAIT };
        let mut id = PartitionId { topic: String::new(), number: 0 };
        let mut bytes = 0;
        let mut failure = None;

        for _ in 0..MAX_POLLED {
            let message = match client.poll(wait) {
                Some(Ok(message)) => message,
                other => {
                    failure = other.and_then(Result::err);
                    break;
                }
            };

            message.topic().clone_into(&mut id.topic);
            id.number = message.partition();
            if self.fetching_since.is_some()
                && let Some(partition) = self.partitions.get_mut(&id)
            {
                partition.push(&message);
            }

            wait = Duration::ZERO;
            bytes += message.payload_len();
            if bytes >= MAX_POLLED_BYTES {
                break;
            }
        }

        // While messages arrive, the next ones may continue an entry.
        let may_release = !wait.is_zero() && self.has_fetched();
        for partition in self.partitions.values_mut() {
            if may_release {
                partition.entries.release_due();
            }
            partition.send();
        }

        while let Some(rebalance) = client.next_rebalance() {
            self.rebalance(rebalance)?;
        }
        failure.map_or(Ok(()), |error| self.handle(&error))
    }

    fn has_fetched(&self) -> bool {
        self.fetching_since.is_some_and(|since| since.elapsed() >= FIRST_FETCH_TIME)
    }

    /// Passes the markers of transactions, which have offsets but are no messages. Also completes
    /// the entries of quiet partitions beside busy ones.
    fn catch_up(&mut self) {
        if !self.has_fetched() || self.full_since.is_some() {
            return;
        }

        let positions = offsets::read(self.client.position(), "the positions").unwrap_or_default();
        for (id, partition) in &mut self.partitions {
            partition.next = positions.get(id).map_or(partition.next, |position| partition.next.max(*position));
            partition.entries.release_due();
            partition.send();
        }
    }

    fn handle(&mut self, error: &KafkaError) -> Result<(), String> {
        if let KafkaError::PartitionEOF(number) = *error {
            // Compaction may have removed the last messages.
            let id = self
                .only_topic
                .clone()
                .filter(|_topic| self.fetching_since.is_some())
                .map(|topic| PartitionId { topic, number });
            if let Some(partition) = id.and_then(|id| self.partitions.get_mut(&id)) {
                partition.next = partition.next.max(partition.end.unwrap_or_default());
            }
            return Ok(());
        }

        let reason = self.client.reason(error);
        match error.rdkafka_error_code() {
            _ if matches!(error, KafkaError::MessageConsumptionFatal(_)) => return Err(reason),
            Some(RDKafkaErrorCode::Fatal) => return Err(reason),
            Some(RDKafkaErrorCode::AutoOffsetReset) => {
                // The log was cut by an election, and may have grown past the offset since.
                if self.is_reading && !self.return_into_range()? && reason.contains("truncation") {
                    self.intake.notify(NoticeKind::Gap, format!("messages may be missing: {reason}"));
                }
            }
            Some(RDKafkaErrorCode::GroupAuthorizationFailed) if self.source.settings.role == Role::Observer => {}
            Some(RDKafkaErrorCode::AllBrokersDown) => {}
            Some(
                RDKafkaErrorCode::BrokerTransportFailure | RDKafkaErrorCode::Resolve | RDKafkaErrorCode::PollExceeded,
            ) => self.intake.notify(NoticeKind::Warning, reason),
            _ if self.intake.options().follow => self.intake.notify(NoticeKind::Error, reason),
            _ => return Err(reason),
        }
        Ok(())
    }

    /// Moves the partitions whose next message does not exist to their beginning, and reports them.
    /// Returns false if there is none. Fetching is stopped afterwards.
    fn return_into_range(&mut self) -> Result<bool, String> {
        self.stop_fetching()?;
        let ids = offsets::with_leader(self.client, &Vec::from_iter(self.partitions.keys().cloned()))?;
        let beginnings = offsets::beginnings(self.client, &ids)?;
        let ends = offsets::ends(self.client, &ids)?;
        let mut has_moved = false;

        for (id, partition) in &mut self.partitions {
            let Some(&beginning) = beginnings.get(id) else { continue };
            let Some(&end) = ends.get(id) else { continue };
            let next = partition.next;
            let text = if next < beginning {
                let count = format_count(beginning.abs_diff(next), "message");
                let last = beginning - 1;
                format!("the broker has removed up to {count} of {id} before they were read (offsets {next} to {last})")
            } else if next > end {
                format!("{id} ends at offset {end}, before {next}, so it was cut or created anew; it is read again")
            } else {
                continue;
            };

            self.intake.notify(NoticeKind::Gap, text);
            partition.jump_to(beginning);
            self.may_repeat |= next > end;
            has_moved = true;
        }
        Ok(has_moved)
    }

    fn commit(&mut self) {
        self.next_commit = Instant::now() + COMMIT_INTERVAL;
        if !self.is_member() {
            return;
        }

        let changed: Offsets =
            self.partitions.iter_mut().filter_map(|(id, own)| Some((id.clone(), own.uncommitted()?))).collect();
        if changed.is_empty() {
            return;
        }

        let list = list_of(changed.iter().map(|(id, offset)| (id, Offset::Offset(*offset))));
        let Err(error) = self.client.commit(&list, CommitMode::Sync) else {
            for (id, partition) in &mut self.partitions {
                partition.committed = changed.get(id).copied().or(partition.committed);
            }
            return;
        };

        let is_rebalance = error.rdkafka_error_code() == Some(RDKafkaErrorCode::RebalanceInProgress);
        let kind = if is_rebalance { NoticeKind::Info } else { NoticeKind::Warning };
        self.intake.notify(kind, format!("cannot commit, so lines may be read again: {error}"));
    }
}
