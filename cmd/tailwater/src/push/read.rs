//! The reading half of `push`: turns the bytes of its inputs into entries with times.

use std::io;
use std::time::{Duration, Instant};

use encoding_rs::WINDOWS_1252;
use tailwater_client::timer::wait_until;
use tailwater_model::Timestamp;
use tailwater_source::lines::{EncodingChoice, LineReader, Windows1252Evidence};
use tailwater_source::{Joined, Joiner, Multiline, OwnTimes};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::input::{Chunk, Conversion, Input};
use super::send::Pusher;
use super::{DEFAULT_LINE_LIMIT, MAX_LINE_BYTES, PushArgs};
use crate::error::Error;

/// Bounds for reading ahead in a pipe that looks like Windows-1252. One that ends within
/// these bounds is treated as a file; others are being followed.
const LOOKAHEAD_TIME: Duration = Duration::from_millis(500);
const LOOKAHEAD_BYTES: usize = 16 << 20;
/// The first time of an input is searched for this far, and in a pipe for this long.
const FIRST_TIME_BYTES: usize = 1 << 20;
const FIRST_TIME_WAIT: Duration = Duration::from_millis(200);

type Chunks = mpsc::Receiver<io::Result<Chunk>>;

pub(super) struct Reader<'a> {
    pusher: &'a mut Pusher,
    stop: CancellationToken,
    encoding: EncodingChoice,
    quiet: bool,
    /// `None` if lines get the time of reading.
    own_times: Option<OwnTimes>,
    /// The time of the last line that had none of its own.
    last_time: Timestamp,
    /// The time at which the latest chunk was read.
    read_at: Timestamp,
    joiner: Joiner,
    /// The moment at which the held entry is complete. `None` in a file, whose next line is there.
    entry_deadline: Option<Instant>,
    entries: Vec<Joined>,
    /// The time that the last [`Self::receive`] has waited for its item, and not for the server.
    idle: Duration,
}

impl<'a> Reader<'a> {
    pub(super) fn new(args: &PushArgs, pusher: &'a mut Pusher, stop: CancellationToken) -> Self {
        let default_rule = if args.time.is_auto() { Multiline::StackTraces } else { Multiline::Off };
        Self {
            pusher,
            stop,
            encoding: args.encoding,
            quiet: args.quiet,
            own_times: args.time.own_times().map(OwnTimes::for_several_inputs),
            last_time: Timestamp::MIN,
            read_at: Timestamp::now(),
            joiner: Joiner::new(args.multiline.rule(default_rule), DEFAULT_LINE_LIMIT)
                .with_own_times(args.time.own_times()),
            entry_deadline: None,
            entries: Vec::new(),
            idle: Duration::ZERO,
        }
    }

    /// Pushes the inputs until one fails.
    pub(super) async fn run(mut self, mut inputs: mpsc::Receiver<Input>) -> Result<(), Error> {
        let mut outcome = Ok(());
        while outcome.is_ok()
            && let Some(input) = self.receive(&mut inputs).await?
        {
            outcome = self.push_input(input).await;
            self.complete_entry().await?;
        }

        self.pusher.send().await?;
        outcome
    }

    /// Waits for the next item, and sends what becomes due. `None` also after a signal.
    async fn receive<T>(&mut self, channel: &mut mpsc::Receiver<T>) -> Result<Option<T>, Error> {
        self.idle = Duration::ZERO;
        loop {
            let began = Instant::now();
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return Ok(None),
                () = wait_until(self.pusher.deadline()) => {
                    self.idle += began.elapsed();
                    self.pusher.send().await?;
                }
                item = channel.recv() => {
                    self.idle += began.elapsed();
                    return Ok(item);
                }
                () = wait_until(self.entry_deadline) => {
                    self.idle += began.elapsed();
                    self.complete_entry().await?;
                }
            }
        }
    }

    async fn push_input(&mut self, input: Input) -> Result<(), Error> {
        let Input { name, conversion, modified, mut chunks } = input;
        let unreadable = |e: io::Error| Error::Failed(format!("{name}: {e}"));
        let mut reader = LineReader::new(self.encoding, MAX_LINE_BYTES).skipping_holes();
        if conversion == Conversion::FromWindows1252 {
            reader.assume(WINDOWS_1252);
        }

        let mut evidence = (conversion == Conversion::Undecided).then(Windows1252Evidence::default);
        let mut is_first = true;
        let mut failure = None;
        while failure.is_none()
            && let Some(chunk) = self.receive(&mut chunks).await?
        {
            let chunk = chunk.map_err(unreadable)?;
            self.read_at = chunk.read_at;
            let mut chunk = chunk.into_bytes();
            if std::mem::take(&mut is_first) {
                failure = self.find_first_time(&mut chunk, &mut chunks, modified).await.err();
            } else if let Some(times) = &mut self.own_times
                && modified.is_none()
                && times.has_time()
            {
                times.add_idle(self.idle);
                times.look_ahead(&chunk, self.encoding, Timestamp::now());
            }
            reader.push_bytes(&chunk);

            if let Some(evidence) = &mut evidence {
                evidence.add(&chunk);
            }
            if let Some(evidence) = evidence.take_if(|evidence| evidence.holds()) {
                let ahead = timeout(LOOKAHEAD_TIME, read_ahead(&mut chunks, &mut reader, evidence)).await;
                failure = failure.or(ahead.unwrap_or(Ok(())).err());
            }
            self.add_lines(&name, &mut reader, modified).await?;
        }

        if let Some(error) = failure {
            return Err(unreadable(error));
        }
        reader.end();
        self.add_lines(&name, &mut reader, modified).await
    }

    /// Extends the `start` of an input until it has a time, which the lines before it then take.
    async fn find_first_time(
        &mut self,
        start: &mut Vec<u8>,
        chunks: &mut Chunks,
        modified: Option<Timestamp>,
    ) -> io::Result<()> {
        let Some(times) = &mut self.own_times else { return Ok(()) };
        let last_write = modified.unwrap_or_else(Timestamp::now);
        let deadline = modified.is_none().then(|| Instant::now() + FIRST_TIME_WAIT);
        times.begin_input();

        loop {
            times.look_ahead(start, self.encoding, last_write);
            if times.has_time() || start.len() >= FIRST_TIME_BYTES {
                return Ok(());
            }

            let chunk = tokio::select! {
                biased;
                () = wait_until(deadline) => None,
                chunk = chunks.recv() => chunk,
            };
            let Some(chunk) = chunk else { return Ok(()) };
            start.extend(chunk?.into_bytes());
        }
    }

    /// `modified` is `None` for a pipe.
    async fn add_lines(
        &mut self,
        name: &str,
        reader: &mut LineReader,
        modified: Option<Timestamp>,
    ) -> Result<(), Error> {
        while let Some(line) = reader.next_line().map_err(|e| Error::Failed(format!("{name}: {e}")))? {
            let time = self.time_of(&line.text, modified);
            let is_short = line.text.len() <= DEFAULT_LINE_LIMIT && !line.is_partial;
            let text = if is_short { Some(line.text) } else { self.pusher.fit_long_line(name, line).await };
            if let Some(text) = text {
                self.joiner.push(time, text, &mut self.entries);
            }
            for entry in self.entries.drain(..) {
                self.pusher.add(entry.time, entry.text).await?;
            }
        }

        let wait = if modified.is_none() { self.joiner.wait() } else { None };
        self.entry_deadline = wait.map(|wait| Instant::now() + wait);

        for notice in reader.take_notices().iter().filter(|notice| !self.quiet || notice.is_warning()) {
            self.pusher.print_notice(name, &notice.text());
        }
        if let Some(times) = &mut self.own_times {
            times.check_lag_of_pipe();
            if let Some(text) = times.take_notice() {
                self.pusher.print_notice(name, &text);
            }
        }
        Ok(())
    }

    fn time_of(&mut self, line: &[u8], modified: Option<Timestamp>) -> Timestamp {
        let written = match modified {
            Some(modified) if self.own_times.is_some() => modified,
            _ => self.read_at,
        };

        self.last_time = written.max(Timestamp(self.last_time.0 + 1));
        match &mut self.own_times {
            Some(times) if modified.is_some() => times.next_or_last_write(line, written),
            Some(times) => times.next(line, written, self.last_time),
            None => self.last_time,
        }
    }

    async fn complete_entry(&mut self) -> Result<(), Error> {
        self.entry_deadline = None;
        match self.joiner.take() {
            Some(entry) => self.pusher.add(entry.time, entry.text).await,
            None => Ok(()),
        }
    }
}

/// Reads on while a pipe looks like Windows-1252, and converts it if it ends so.
async fn read_ahead(chunks: &mut Chunks, reader: &mut LineReader, mut evidence: Windows1252Evidence) -> io::Result<()> {
    let mut bytes = 0;
    while evidence.holds() && bytes < LOOKAHEAD_BYTES {
        let Some(chunk) = chunks.recv().await.transpose()?.map(Chunk::into_bytes) else {
            reader.assume(WINDOWS_1252);
            break;
        };
        reader.push_bytes(&chunk);
        evidence.add(&chunk);
        bytes += chunk.len();
    }
    Ok(())
}
