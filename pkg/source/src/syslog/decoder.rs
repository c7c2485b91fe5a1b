//! Turns messages into entries: their stream, time and encoding, and the joining of stack traces.

use std::borrow::Cow;
use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::sync::Arc;

use jiff::ZonedDateTime;
use tailwater_model::Timestamp;

use super::job::Labeler;
use super::message::{Header, Message};
use super::time::{Choice, Clocks, MAX_BACKLOG, MAX_JOB_BACKLOG, MAX_STREAMS, SenderTime};
use super::{MAX_CACHED_STREAMS, NAME, STREAM_BYTES, level};
use crate::assembler::{Assembler, UniqueTimesByStream, Writer};
use crate::context::{Context, first_of};
use crate::lines::{self, EncodingChoice};
use crate::{Chunk, Detail, Multiline, NoticeKind, SENDER_TIME, Stream};

/// The form in which rsyslog relays a tab.
const ESCAPED_TAB: &[u8] = b"#011";

/// The origin of the messages of one datagram or connection.
pub(super) struct Sender {
    address: Option<IpAddr>,
    /// The writer of its last message, which a line without a header continues.
    last_writer: Option<u64>,
}

impl Sender {
    pub(super) fn new(address: Option<IpAddr>) -> Self {
        Self { address: address.map(|address| address.to_canonical()), last_writer: None }
    }

    fn address_text(&self) -> String {
        self.address.map(|address| address.to_string()).unwrap_or_default()
    }
}

/// The state that all connections share, because a sender may open one for each message.
pub(super) struct Decoder {
    context: Arc<Context>,
    pub(super) assembler: Assembler<()>,
    hasher: RandomState,
    streams: HashMap<u64, Arc<Stream>>,
    times: UniqueTimesByStream,
    clocks: Clocks,
    has_reported_clock: bool,
    has_reported_encoding: bool,
    job: Option<Labeler>,
}

impl Decoder {
    pub(super) fn new(context: &Arc<Context>, job: Option<Labeler>) -> Self {
        Self {
            context: Arc::clone(context),
            assembler: Assembler::new(context),
            hasher: RandomState::new(),
            streams: HashMap::new(),
            times: UniqueTimesByStream::default(),
            clocks: Clocks::default(),
            has_reported_clock: false,
            has_reported_encoding: false,
            job,
        }
    }

    pub(super) fn push(&mut self, bytes: &[u8], sender: &mut Sender, now: &ZonedDateTime) {
        let Message { header, mut time, mut text } = Message::parse(bytes, now);
        if let Some(job) = &self.job {
            if !job.settings.uses_incoming_time {
                time = None;
            }
            if job.settings.keeps_header {
                text = bytes.trim_ascii_end();
            }
        }

        let stream = self.stream(&header, sender, bytes.len() - text.len());
        let time = self.entry_time(&stream, time, &header, sender);

        let continued = if bytes.starts_with(b"<") { None } else { sender.last_writer };
        let program = (sender.address, header.host, header.app, header.pid, header.priority);
        let key = continued.unwrap_or_else(|| self.hasher.hash_one(program));
        sender.last_writer = Some(key);

        let text = self.decode(text);
        self.assembler.push_from(Writer { key, stream }, time, &text, text.len() as u64, ());
    }

    /// Removes the complete entries.
    pub(super) fn take(&mut self) -> Chunk {
        self.assembler.take().0
    }

    fn stream(&mut self, header: &Header<'_>, sender: &Sender, header_bytes: usize) -> Arc<Stream> {
        if self.streams.len() >= MAX_CACHED_STREAMS {
            self.streams.clear();
        }

        Arc::clone(self.streams.entry(self.hasher.hash_one((header, sender.address))).or_insert_with(|| {
            self.assembler.chunk.stream_bytes += STREAM_BYTES + header_bytes;
            match &mut self.job {
                Some(job) => job.stream(&self.context, header, sender.address),
                None => stream(&self.context, header, &sender.address_text()),
            }
        }))
    }

    /// Chooses the time of the next entry, and attaches the sender's if a server may refuse that.
    fn entry_time(
        &mut self,
        stream: &Stream,
        sent: Option<SenderTime>,
        header: &Header<'_>,
        sender: &Sender,
    ) -> Timestamp {
        if self.clocks.evict() {
            let text = format!(
                "the messages have more than {MAX_STREAMS} streams, whose clocks are learned anew; \
                 a host or program may have a counter in its name"
            );
            self.context.sink.notify(NoticeKind::Warning, NAME, text);
        }

        let arrival = Timestamp::now();
        let max_backlog = if self.job.is_some() { MAX_JOB_BACKLOG } else { MAX_BACKLOG };
        let choice = self.clocks.choose(stream.labels.loki_hash(), sent, arrival, max_backlog);
        if let Some(sent) = sent
            && !matches!(choice, Choice::Recent(_))
        {
            self.assembler.next_detail = Some(Detail::SenderTime(sent.instant));
            if choice == Choice::Arrival {
                self.report_clock(header, sender, sent);
            }
        }
        self.times.next(&stream.labels, choice.time(arrival))
    }

    fn report_clock(&mut self, header: &Header<'_>, sender: &Sender, sent: SenderTime) {
        if std::mem::replace(&mut self.has_reported_clock, true) {
            return;
        }

        let address = sender.address_text();
        let host = first_of(&[&address, header.host, "this machine"]);
        let text = format!(
            "a message from {host} has the time {}, so it is late, or its sender's clock or zone differs from ours; \
             such messages get the time of their arrival, and keep their own in {SENDER_TIME}",
            sent.instant
        );
        self.context.sink.notify(NoticeKind::Warning, NAME, text);
    }

    /// Converts a text to UTF-8, and restores the indentation by which frames are recognised.
    fn decode<'a>(&mut self, text: &'a [u8]) -> Cow<'a, [u8]> {
        let options = &self.context.options;
        let choice = if self.job.is_some() { EncodingChoice::Raw } else { options.encoding };
        let (text, notice) = lines::decode_message(text, choice);
        if let Some(notice) = notice
            && !std::mem::replace(&mut self.has_reported_encoding, true)
        {
            let kind = if notice.is_warning() { NoticeKind::Warning } else { NoticeKind::Info };
            self.context.sink.notify(kind, NAME, notice.text());
        }

        let tabs = text.chunks(ESCAPED_TAB.len()).take_while(|part| *part == ESCAPED_TAB).count();
        if tabs == 0 || matches!(options.multiline, Multiline::Off) {
            return text;
        }
        [&b"\t".repeat(tabs), &text[tabs * ESCAPED_TAB.len()..]].concat().into()
    }
}

fn stream(context: &Context, header: &Header<'_>, sender: &str) -> Arc<Stream> {
    let service = first_of(&[header.app, NAME]);
    let labels = [
        ("service_name", service),
        ("job", NAME),
        ("host", first_of(&[header.host, sender])),
        ("app", header.app),
        ("facility", header.facility()),
    ];

    let mut metadata = vec![
        ("level", level(header.priority)),
        ("pid", header.pid),
        ("msgid", header.id),
        ("sequence", header.sequence),
    ];
    metadata.extend(header.data.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    context.stream(service, &labels, &metadata)
}
