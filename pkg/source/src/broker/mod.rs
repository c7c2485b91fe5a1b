//! Sources whose positions a broker keeps. The clients of the brokers are in a crate above this
//! one, so that their features rebuild nothing else.
//!
//! Invariants:
//! * A [`Receipt`] is confirmed only when every server has answered for its chunk, and for all
//!   earlier chunks of the source. A disk buffer does not count.
//! * A [`Consumer`] outlives its reading, so that it can commit the last lines of a run.

mod kafka;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use tailwater_model::{Backoff, Timestamp};
use tokio::sync::watch;
use tokio::time::Instant;

pub use self::kafka::{Assignor, Kafka, Mechanism, OpenKafka, Role, Sasl, Tls};
use crate::assembler::{Assembler, ClockCheck, Writer};
use crate::context::{BACKOFF, Context};
use crate::{NoticeKind, Options, Progress, Sink, SourceError, Stream, lines};

/// Most memory of the chunks that a source has sent and no server has acknowledged. It also keeps a
/// topic from filling the disk buffer.
const MAX_UNCONFIRMED_BYTES: usize = 16 << 20;
/// Time for a consumer to yield its held entries after the stop. Later ones are read again.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// Approximate memory of a stream, apart from the text of its labels.
const STREAM_BYTES: usize = 256;

/// The client of a broker, with its settings.
pub trait Consumer: Send + Sync {
    /// Begins to read in the background. Dropping `intake` declares that nothing is left to commit.
    fn start(self: Box<Self>, intake: Intake);
}

/// Runs a consumer until it has ended its reading.
pub(crate) async fn run(context: Arc<Context>, consumer: Box<dyn Consumer>) {
    let (has_read, mut reading) = watch::channel(false);
    context.sink.await_at_end(reading.clone());
    consumer.start(Intake { context: Arc::clone(&context), has_read, unconfirmed_bytes: Arc::default() });

    let overdue = async {
        context.sink.stopped().await;
        tokio::time::sleep(STOP_TIMEOUT).await;
    };
    tokio::select! {
        has_ended = async { reading.wait_for(|has_read| *has_read).await.is_ok() } => {
            if !has_ended {
                context.sink.notify(NoticeKind::Error, &context.name, "reading has ended early");
            }
        }
        () = overdue => {}
    }
}

/// The proof that the servers have the lines of a chunk. Clones share it.
#[derive(Clone, Debug)]
pub struct Receipt {
    is_confirmed: Arc<AtomicBool>,
    bytes: usize,
    unconfirmed_bytes: Arc<AtomicUsize>,
}

impl Receipt {
    /// Declares that every server has answered for the chunk, and for those before it.
    pub fn confirm(&self) {
        if !self.is_confirmed.swap(true, Ordering::Relaxed) {
            self.unconfirmed_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }

    /// Returns true after [`Self::confirm`].
    pub fn is_confirmed(&self) -> bool {
        self.is_confirmed.load(Ordering::Relaxed)
    }

    /// Creates a receipt that no source waits for.
    pub fn for_test() -> Self {
        Self { is_confirmed: Arc::default(), bytes: 0, unconfirmed_bytes: Arc::default() }
    }
}

/// The surroundings of a [`Consumer`].
pub struct Intake {
    context: Arc<Context>,
    has_read: watch::Sender<bool>,
    unconfirmed_bytes: Arc<AtomicUsize>,
}

impl Intake {
    /// The delays between attempts.
    pub const BACKOFF: Backoff = BACKOFF;

    /// The destination of lines and notices.
    pub fn sink(&self) -> &Sink {
        &self.context.sink
    }

    /// The settings of the source.
    pub fn options(&self) -> &Options {
        &self.context.options
    }

    /// The source as the user wrote it, or the name of its job.
    pub fn name(&self) -> &str {
        &self.context.name
    }

    /// Reports an event of the source as a whole.
    pub fn notify(&self, kind: NoticeKind, text: impl Into<String>) {
        self.sink().notify(kind, self.name(), text);
    }

    /// Reports a failure and waits for the next attempt. Returns false if there is to be none.
    pub async fn retry(&self, text: String, backoff: &mut Backoff) -> bool {
        self.context.retry(self.name(), SourceError::temporary(text), backoff).await
    }

    /// Creates a stream with the user's labels. It has no `host`, because a message must get the
    /// same labels from every agent.
    pub fn stream(&self, name: &str, labels: &[(&str, &str)]) -> Arc<Stream> {
        self.context.stream_on(None, name, labels, &[])
    }

    /// Returns true if more messages may be read.
    pub fn has_room(&self) -> bool {
        self.sink().has_room() && self.unconfirmed_bytes.load(Ordering::Relaxed) < MAX_UNCONFIRMED_BYTES
    }

    /// Returns true if the servers lack a chunk. A message must not be read again meanwhile: both
    /// copies could share a push, where equal entries all count.
    pub fn has_unconfirmed(&self) -> bool {
        self.unconfirmed_bytes.load(Ordering::Relaxed) > 0
    }

    /// Creates the buffer for one ordered sequence of messages.
    pub fn entries(&self) -> Entries {
        Entries {
            context: Arc::clone(&self.context),
            assembler: Assembler::new(&self.context),
            clock: ClockCheck::default(),
            last_stream: None,
            unconfirmed_bytes: Arc::clone(&self.unconfirmed_bytes),
        }
    }

    /// Declares that no chunk follows.
    pub fn end_reading(&self) {
        self.has_read.send_replace(true);
    }
}

/// A message of a broker.
pub struct Message<'a> {
    /// Its offset or sequence number.
    pub number: u64,
    /// Only messages with equal writers are joined.
    pub writer: u64,
    /// Its labels.
    pub stream: &'a Arc<Stream>,
    /// The time to send.
    pub time: Timestamp,
    /// Its text.
    pub payload: &'a [u8],
}

/// A chunk that waits for the servers.
pub struct Sent {
    /// The numbers of its messages.
    pub numbers: Vec<u64>,
    /// The proof of their arrival.
    pub receipt: Receipt,
}

/// Turns messages into entries: decodes and cuts them, and joins stack traces.
pub struct Entries {
    context: Arc<Context>,
    assembler: Assembler<u64>,
    clock: ClockCheck,
    last_stream: Option<Arc<Stream>>,
    unconfirmed_bytes: Arc<AtomicUsize>,
}

impl Entries {
    /// Adds a message without its last line ending.
    pub fn push(&mut self, message: &Message<'_>) {
        let &Message { number, writer, stream, time, payload } = message;
        let line = payload.strip_suffix(b"\n").map_or(payload, |line| line.strip_suffix(b"\r").unwrap_or(line));
        let (text, notice) = lines::decode_message(line, self.context.options.encoding);
        if let Some(notice) = notice {
            let kind = if notice.is_warning() { NoticeKind::Warning } else { NoticeKind::Info };
            self.context.sink.notify(kind, &stream.name, notice.text());
        }

        // The chunk may be the last owner of a stream.
        if !self.last_stream.as_ref().is_some_and(|last| Arc::ptr_eq(last, stream)) {
            let label_bytes: usize = stream.labels.iter().map(|(name, value)| name.len() + value.len()).sum();
            self.assembler.chunk.stream_bytes += STREAM_BYTES + label_bytes;
            self.last_stream = Some(Arc::clone(stream));
        }

        self.clock.check(&self.context, &stream.name, time, time);
        self.assembler.release_before(time);
        self.assembler.push_from(Writer { key: writer, stream: Arc::clone(stream) }, time, &text, 0, number);
    }

    /// Returns true if the complete entries should be sent.
    pub fn is_full(&self) -> bool {
        self.assembler.chunk.is_full()
    }

    /// Returns true if no entry is complete.
    pub fn is_empty(&self) -> bool {
        self.assembler.chunk.is_empty()
    }

    /// The number of the first message whose entry waits for further lines.
    pub fn first_held(&self) -> Option<u64> {
        self.assembler.held().min()
    }

    /// Completes the entries that have waited long enough, and returns the moment for the next
    /// call. The wait of an entry begins at the first call after its last line.
    pub fn release_due(&mut self) -> Option<Instant> {
        self.assembler.release_due();
        self.assembler.deadline()
    }

    /// Completes all entries.
    pub fn release_all(&mut self) {
        self.assembler.release_all();
    }

    /// Sends the complete entries of a source that commits. Without any, the receipt stands for the
    /// earlier chunks.
    pub fn send(&mut self) -> Sent {
        let (mut chunk, numbers) = self.assembler.take();
        let bytes = chunk.bytes();
        self.unconfirmed_bytes.fetch_add(bytes, Ordering::Relaxed);
        let unconfirmed_bytes = Arc::clone(&self.unconfirmed_bytes);
        let receipt = Receipt { is_confirmed: Arc::default(), bytes, unconfirmed_bytes };

        chunk.progress = Some(Progress::from(receipt.clone()));
        self.context.sink.send(chunk);
        Sent { numbers, receipt }
    }

    /// Sends the complete entries of a source that keeps no position, and returns the numbers of
    /// their messages.
    pub fn send_without_receipt(&mut self) -> Vec<u64> {
        let (chunk, numbers) = self.assembler.take();
        self.context.sink.send(chunk);
        numbers
    }
}
