//! The reading half of `push`: turns the bytes of its inputs into entries with times.

use std::io;
use std::time::{Duration, Instant};

use encoding_rs::WINDOWS_1252;
use tailwater_client::timer::wait_until;
use tailwater_meaning::TimeRules;
use tailwater_model::Timestamp;
use tailwater_source::lines::{EncodingChoice, LineReader, Windows1252Evidence};
use tailwater_source::{AssumptionLog, Joined, Joiner, Lookahead, Multiline, OwnTimes, TraceHint};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::input::{Chunk, Chunks, Conversion, Input, Text};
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

/// A pipe that only copies a file has shorter waits. Others are not read ahead for their format.
const COPY_WAIT: Duration = Duration::from_millis(10);

pub(super) struct Reader<'a> {
    pusher: &'a mut Pusher,
    stop: CancellationToken,
    encoding: EncodingChoice,
    quiet: bool,
    /// `None` if lines get the time of reading.
    own_times: Option<OwnTimes>,
    time_rules: Option<TimeRules>,
    assumptions: AssumptionLog,
    trace_hint: TraceHint,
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
        let rule = args.multiline.rule(default_rule);
        Self {
            pusher,
            stop,
            encoding: args.encoding,
            quiet: args.quiet,
            own_times: args.own_times().map(OwnTimes::for_several_inputs),
            time_rules: args.own_times(),
            assumptions: AssumptionLog::default(),
            trace_hint: args.multiline.hint(&rule),
            last_time: Timestamp::MIN,
            read_at: Timestamp::now(),
            joiner: Joiner::new(rule, DEFAULT_LINE_LIMIT).with_own_times(args.own_times()),
            entry_deadline: None,
            entries: Vec::new(),
            idle: Duration::ZERO,
        }
    }

    /// Pushes the inputs, and reports those that cannot be read.
    pub(super) async fn run(mut self, mut inputs: mpsc::Receiver<Input>) -> Result<(), Error> {
        while let Some(input) = self.receive(&mut inputs).await? {
            match input {
                Input::Text(text, chunks) => self.push_text(text, chunks).await?,
                Input::Binary { name } => self.pusher.print_notice(&name, "is binary and is skipped"),
                Input::Unreadable { name, error } => self.pusher.report_unreadable(&name, &error),
            }
            self.complete_entry().await?;
        }
        self.pusher.send().await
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

    async fn push_text(&mut self, mut text: Text, mut chunks: Chunks) -> Result<(), Error> {
        let Text { conversion, modified, .. } = text;
        self.joiner.begin_input();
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
            let chunk = match chunk {
                Ok(chunk) => chunk,
                Err(error) => {
                    failure = Some(error);
                    break;
                }
            };
            self.read_at = chunk.read_at;
            let mut chunk = chunk.into_bytes();
            if std::mem::take(&mut is_first) {
                failure = self.find_first_time(&mut text, &mut chunk, &mut chunks).await.err();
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
            failure = self.add_lines(&text.name, &mut reader, modified).await?.or(failure);
        }

        if failure.is_none() {
            reader.end();
            failure = self.add_lines(&text.name, &mut reader, modified).await?;
        }
        if let Some(error) = failure {
            self.pusher.report_unreadable(&text.name, &error);
        }
        Ok(())
    }

    /// Extends the `start` of an input until it has a time, which the lines before it then take.
    async fn find_first_time(&mut self, text: &mut Text, start: &mut Vec<u8>, chunks: &mut Chunks) -> io::Result<()> {
        let Some((times, rules)) = self.own_times.as_mut().zip(self.time_rules.as_ref()) else { return Ok(()) };
        let modified = text.modified;
        let last_write = modified.unwrap_or_else(Timestamp::now);
        let deadline = modified.is_none().then(|| Instant::now() + FIRST_TIME_WAIT);
        times.begin_input();

        let mut lookahead = Lookahead::new(rules, self.encoding, last_write);
        let ahead = if text.preview.is_none() { gather(&mut lookahead, start, chunks, deadline).await } else { Ok(()) };
        let preview = text.preview.take().map_or_else(|| lookahead.finish(), |preview| *preview);
        if let Some(assumption) = times.adopt(&preview)
            && !self.quiet
            && let Some(assumption) = self.assumptions.add(assumption)
        {
            self.pusher.print_notice(&text.name, &assumption);
        }
        ahead?;

        loop {
            times.look_ahead(start, self.encoding, last_write);
            if times.has_time() || start.len() >= FIRST_TIME_BYTES {
                return Ok(());
            }

            let Some(bytes) = next_bytes(chunks, deadline).await? else { return Ok(()) };
            start.extend(bytes);
        }
    }

    /// `modified` is `None` for a pipe. Returns the error if its text cannot be decoded.
    async fn add_lines(
        &mut self,
        name: &str,
        reader: &mut LineReader,
        modified: Option<Timestamp>,
    ) -> Result<Option<io::Error>, Error> {
        while let Some(line) = reader.next_line().transpose() {
            let line = match line {
                Ok(line) => line,
                Err(error) => return Ok(Some(io::Error::other(error))),
            };
            if let Some(hint) = self.trace_hint.check(&line.text).filter(|_hint| !self.quiet) {
                self.pusher.print_notice(name, hint);
            }

            let time = self.time_of(&line.text, modified);
            let is_short =
                !line.is_partial && (line.text.len() <= DEFAULT_LINE_LIMIT || self.joiner.splits(&line.text));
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
        Ok(None)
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

/// Extends the `start` of an input as far as `lookahead` needs it. Only a pipe has a deadline.
async fn gather(
    lookahead: &mut Lookahead,
    start: &mut Vec<u8>,
    chunks: &mut Chunks,
    deadline: Option<Instant>,
) -> io::Result<()> {
    lookahead.push(start);
    while lookahead.wants_more() && start.len() < Lookahead::MAX_KEPT_BYTES {
        let limit = deadline.map(|deadline| deadline.min(Instant::now() + COPY_WAIT));
        let Some(bytes) = next_bytes(chunks, limit).await? else { break };
        lookahead.push(&bytes);
        start.extend(bytes);
    }
    Ok(())
}

async fn next_bytes(chunks: &mut Chunks, deadline: Option<Instant>) -> io::Result<Option<Vec<u8>>> {
    tokio::select! {
        biased;
        chunk = chunks.recv() => Ok(chunk.transpose()?.map(Chunk::into_bytes)),
        () = wait_until(deadline) => Ok(None),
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
