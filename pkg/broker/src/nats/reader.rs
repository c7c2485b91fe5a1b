//! Pulls the messages of a consumer, and turns them into entries.
//!
//! Invariant: one pull is open at a time, and only while there is room for all that it asks for.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use async_nats::datetime::DateTime;
use async_nats::jetstream::consumer::pull::BatchConfig;
use async_nats::jetstream::{self, Context, consumer};
use async_nats::{Client, StatusCode, Subject, Subscriber};
use futures_util::{FutureExt as _, StreamExt as _};
use tailwater_model::format::format_count;
use tailwater_model::{Backoff, Timestamp};
use tailwater_source::broker::{Entries, Intake, Message};
use tailwater_source::{NoticeKind, Start, Stream};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::acks::Acks;
use super::consumer::{Attachment, Origin, Target};
use super::gaps::{GapWatch, Sample};

const MAX_PULLED: usize = 5000;
const MAX_PULLED_BYTES: usize = 4 << 20;
/// The room for the subjects of a message beside its largest payload.
const ENVELOPE_BYTES: usize = 64 << 10;
/// The time for which a pull waits for messages.
const PULL_TIME: Duration = Duration::from_secs(5);
/// A pull that has not ended this long after its time was lost with its connection.
const PULL_GRACE: Duration = Duration::from_secs(2);
/// Time for the first messages of a pull, which may have the rest of a held entry.
const FIRST_MESSAGE_TIME: Duration = Duration::from_millis(200);
/// Time for the messages that are on their way at the stop.
const DRAIN_TIME: Duration = Duration::from_millis(200);
const ROOM_INTERVAL: Duration = Duration::from_millis(10);
/// The cache of streams is emptied at this size.
const MAX_CACHED_STREAMS: usize = 4096;
const MAX_CREATION_SHIFT: Duration = Duration::from_millis(100);
const NANOS_PER_MICRO: u64 = 1000;

/// The consumer of the last attachment.
struct Known {
    name: String,
    stream: String,
    created: DateTime,
    gaps: GapWatch,
}

impl Known {
    /// A restart of the server moves the time of creation by a fraction of a millisecond.
    fn is(&self, consumer: &consumer::Info) -> bool {
        (self.created - consumer.created).unsigned_abs() < MAX_CREATION_SHIFT
    }
}

pub(super) struct Reader<'a> {
    intake: &'a Intake,
    client: &'a Client,
    context: Context,
    target: &'a Target,
    acks: &'a Acks,
    entries: Entries,
    streams: HashMap<String, Arc<Stream>>,
    known: Option<Known>,
    /// The greatest sequence number that has arrived.
    newest: u64,
    /// True if a new consumer may deliver messages that are still on their way to the servers.
    may_repeat: bool,
    backoff: Backoff,
}

impl<'a> Reader<'a> {
    pub(super) fn new(intake: &'a Intake, client: &'a Client, target: &'a Target, acks: &'a Acks) -> Self {
        Self {
            intake,
            client,
            context: jetstream::new(client.clone()),
            target,
            acks,
            entries: intake.entries(),
            streams: HashMap::new(),
            known: None,
            newest: 0,
            may_repeat: false,
            backoff: Intake::BACKOFF,
        }
    }

    /// Reads until the stop, or until all is read if the source does not follow.
    pub(super) async fn run(&mut self) {
        while let Err(problem) = self.read().await {
            if !self.intake.retry(problem, &mut self.backoff).await {
                break;
            }
        }

        self.entries.release_all();
        self.send();
    }

    /// Removes a temporary consumer. The answer also shows that the server has the last
    /// acknowledgements.
    pub(super) async fn leave(&self) {
        let Some(Known { name, stream, .. }) = &self.known else { return };
        let action = if self.target.durable.is_some() { "INFO" } else { "DELETE" };
        let _expires = self.client.request(format!("$JS.API.CONSUMER.{action}.{stream}.{name}"), "".into()).await;
    }

    async fn read(&mut self) -> Result<(), String> {
        let sink = self.intake.sink();
        let Some(attachment) = sink.until_stopped(Box::pin(self.attach())).await.transpose()? else { return Ok(()) };
        let last = attachment.stream.cached_info().state.last_sequence;
        let unanswered = attachment.consumer.cached_info().num_ack_pending;
        if unanswered > 0 && self.newest == 0 && !self.intake.options().follow {
            let messages = format_count(unanswered as u64, "message");
            let text = format!("another agent holds {messages}; if it was killed, this run may end without them");
            self.intake.notify(NoticeKind::Warning, text);
        }

        loop {
            let Some(checked) = sink.until_stopped(Box::pin(self.prepare(&attachment))).await else { return Ok(()) };
            let pending = checked?;
            let received = self.pull(&attachment).await?;
            self.backoff.reset();

            let has_read_all = self.newest > last || (pending == 0 && received == 0);
            if has_read_all && !self.intake.options().follow {
                return Ok(());
            }
            if received == 0 {
                sleep(ROOM_INTERVAL).await;
            }
        }
    }

    /// The sequence number up to which the known consumer has delivered.
    fn passed(&self) -> Option<u64> {
        self.known.as_ref().map(|known| known.gaps.passed().max(self.newest))
    }

    async fn attach(&mut self) -> Result<Attachment, String> {
        let origin = match self.passed() {
            None => Origin::Start(self.intake.options().start),
            // Nobody knows what the other agents of a lost consumer had stored.
            Some(_) if self.target.durable.is_some() => Origin::Start(Start::default()),
            Some(passed) => Origin::Sequence(passed.saturating_add(1)),
        };
        let known_name = self.known.as_ref().map(|known| known.name.as_str());
        let attachment = self.target.attach(&self.context, known_name, origin).await?;

        let info = attachment.consumer.cached_info();
        // A list of delays replaces the one period.
        let ack_wait = info.config.backoff.iter().copied().fold(info.config.ack_wait, Duration::min);
        self.acks.attach(&info.stream_name, ack_wait);
        if self.known.as_ref().is_none_or(|known| !known.is(info)) {
            self.begin(&attachment);
        }

        let manner = match &self.target.durable {
            Some(name) => format!("as the consumer {name}"),
            None => "without a group, and takes nothing from it".to_owned(),
        };
        self.intake.notify(NoticeKind::Started, format!("reads the stream {} {manner}", info.stream_name));
        Ok(attachment)
    }

    /// Takes on a consumer that this source has not read yet.
    fn begin(&mut self, attachment: &Attachment) {
        let info = attachment.consumer.cached_info();
        let state = &attachment.stream.cached_info().state;
        if let Some(passed) = self.passed() {
            self.entries.release_all();
            self.send();
            self.acks.clear();
            self.may_repeat = true;

            if (state.first_sequence.saturating_sub(1)..=state.last_sequence).contains(&passed) {
                self.intake.notify(NoticeKind::Warning, "the consumer was removed, so messages may be read again");
            } else {
                let text = "messages may be missing: the consumer was removed, and so were the next messages";
                self.intake.notify(NoticeKind::Gap, text);
            }
        }

        let sample = Sample::new(state, info);
        let passed =
            if attachment.is_new { sample.passed(attachment.coverage) } else { info.delivered.stream_sequence };
        let gaps = GapWatch::new(attachment.coverage, sample, passed);
        self.known =
            Some(Known { name: info.name.clone(), stream: info.stream_name.clone(), created: info.created, gaps });
        self.newest = 0;
    }

    fn has_room(&self) -> bool {
        let waits_for_originals = self.may_repeat && self.intake.has_unconfirmed();
        self.intake.has_room() && self.acks.room() >= MAX_PULLED && !waits_for_originals
    }

    /// Waits for room, and reports a gap. Returns the number of messages that wait.
    async fn prepare(&mut self, attachment: &Attachment) -> Result<u64, String> {
        while !self.has_room() {
            sleep(ROOM_INTERVAL).await;
        }
        self.may_repeat = false;

        let stream = attachment.stream.get_info().await.map_err(|error| format!("the stream: {error}"))?;
        let consumer = attachment.consumer.get_info().await.map_err(|error| format!("the consumer: {error}"))?;
        let Some(known) = self.known.as_mut().filter(|known| known.is(&consumer)) else {
            return Err("the consumer has been created anew".to_owned());
        };

        known.gaps.coverage = self.target.coverage(&stream.config);
        if let Some(gap) = known.gaps.check(Sample::new(&stream.state, &consumer)) {
            self.intake.notify(NoticeKind::Gap, gap);
        }
        Ok(consumer.num_pending)
    }

    /// A pull within the limits of the consumer.
    fn request(&self, attachment: &Attachment) -> BatchConfig {
        let config = &attachment.consumer.cached_info().config;
        let within = |own: usize, limit: i64| if limit > 0 { own.min(limit as usize) } else { own };
        let time = if config.max_expires.is_zero() { PULL_TIME } else { PULL_TIME.min(config.max_expires) };
        let follows = self.intake.options().follow;

        BatchConfig {
            batch: within(MAX_PULLED, config.max_batch),
            max_bytes: within(MAX_PULLED_BYTES.max(self.client.max_payload() + ENVELOPE_BYTES), config.max_bytes),
            expires: follows.then_some(time),
            no_wait: !follows,
            ..BatchConfig::default()
        }
    }

    /// Asks for messages once, and returns the number that has arrived.
    async fn pull(&mut self, attachment: &Attachment) -> Result<usize, String> {
        let request = self.request(attachment);
        let wanted = request.batch;
        let inbox = Subject::from(self.client.new_inbox());
        let mut messages = self.client.subscribe(inbox.clone()).await.map_err(|error| error.to_string())?;
        attachment.consumer.request_batch(request, inbox).await.map_err(|error| error.to_string())?;

        let began = Instant::now();
        let mut received = 0;
        let mut end = None;
        while received < wanted
            && end.is_none()
            && let Some(message) = self.next(&mut messages, began).await
        {
            match message.status {
                None | Some(StatusCode::OK) => {
                    self.take(message)?;
                    received += 1;
                }
                Some(status) => end = Some((status, message.description.unwrap_or_default())),
            }
        }

        // Those that are on their way would wait for their second delivery.
        if self.intake.sink().is_stopped() && matches!(timeout(DRAIN_TIME, messages.drain()).await, Ok(Ok(()))) {
            let deadline = Instant::now() + DRAIN_TIME;
            while let Ok(Some(message)) = timeout_at(deadline, messages.next()).await
                && message.status.is_none()
            {
                self.take(message)?;
            }
        }
        self.send();

        match end {
            None | Some((StatusCode::TIMEOUT | StatusCode::NOT_FOUND, _)) => Ok(received),
            // The next message would have exceeded the bytes of the pull.
            Some((StatusCode::REQUEST_TERMINATED, _)) if received > 0 => Ok(received),
            Some((status, reason)) => Err(format!("the server has ended a pull: {status} {reason}")),
        }
    }

    /// The next message of a pull. `None` at the stop, and if the pull was lost.
    async fn next(&mut self, messages: &mut Subscriber, began: Instant) -> Option<async_nats::Message> {
        if let Some(ready) = messages.next().now_or_never() {
            return ready;
        }

        let lost = (began + PULL_TIME).max(Instant::now()) + PULL_GRACE;
        let mut wake = (began + FIRST_MESSAGE_TIME).max(Instant::now() + ROOM_INTERVAL);
        loop {
            self.send();
            match self.intake.sink().until_stopped(timeout_at(wake, messages.next())).await? {
                Ok(message) => return message,
                Err(_) if wake >= lost => return None,
                Err(_) => wake = self.entries.release_due().map_or(lost, |due| due.min(lost)),
            }
        }
    }

    fn take(&mut self, message: async_nats::Message) -> Result<(), String> {
        let message = jetstream::Message { message, context: self.context.clone() };
        let info = message.info().map_err(|error| format!("a message is not from JetStream: {error}"))?;
        let sequence = info.stream_sequence;
        self.newest = self.newest.max(sequence);
        if info.delivered > 1
            && let Some(known) = &mut self.known
        {
            known.gaps.count_repeat();
        }

        if !message.reply.clone().is_some_and(|reply| self.acks.hold(sequence, reply)) {
            return Ok(());
        }

        let mut writer = DefaultHasher::new();
        message.subject.as_str().hash(&mut writer);
        let stream = &self.stream(message.subject.as_str());
        let time = unique_time(info.published, sequence);
        self.entries.push(&Message {
            number: sequence,
            writer: writer.finish(),
            stream,
            time,
            payload: &message.payload,
        });

        if self.entries.is_full() {
            self.send();
        }
        Ok(())
    }

    fn stream(&mut self, subject: &str) -> Arc<Stream> {
        if let Some(known) = self.streams.get(subject) {
            return Arc::clone(known);
        }
        if self.streams.len() >= MAX_CACHED_STREAMS {
            self.streams.clear();
        }

        let stream = self.intake.stream(subject, &[("service_name", subject), ("job", "nats"), ("subject", subject)]);
        self.streams.insert(subject.to_owned(), Arc::clone(&stream));
        stream
    }

    fn send(&mut self) {
        if self.entries.is_empty() {
            return;
        }

        if self.target.durable.is_some() {
            let sent = self.entries.send();
            self.acks.answer_after(sent.numbers, Some(sent.receipt));
        } else {
            self.acks.answer_after(self.entries.send_without_receipt(), None);
        }
    }
}

/// The time at which the stream has stored a message. If the server's clock has only microseconds,
/// the sequence number keeps equal messages apart.
fn unique_time(stored: DateTime, sequence: u64) -> Timestamp {
    let nanos = u64::try_from(stored.unix_timestamp_nanos()).unwrap_or_default();
    let extra = if nanos.is_multiple_of(NANOS_PER_MICRO) { sequence % NANOS_PER_MICRO } else { 0 };
    Timestamp(nanos.saturating_add(extra).try_into().unwrap_or(i64::MAX))
}
