//! Reads a log that can only be asked for by time, without a gap or a repeat.
//!
//! Each request begins a little before the newest line, and the lines that are known are dropped.
//! At least one known line must come back. Otherwise the source has deleted lines, which is
//! reported.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tailwater_model::Timestamp;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::assembler::{Assembler, ClockCheck, UniqueTimes};
use crate::checkpoint::{Position, SeenLine, TimePosition};
use crate::context::Context;
use crate::http::Body;
use crate::notice::{clock_time, gap_text};
use crate::{NoticeKind, Progress, Start, Stream};

/// The shortest time between two chunks. Engines send lines one by one.
const LINGER: Duration = Duration::from_millis(3);

/// Parses RFC 3339 with any offset and precision.
pub(crate) fn parse_time(text: &[u8]) -> Option<Timestamp> {
    static PARSER: jiff::fmt::temporal::DateTimeParser = jiff::fmt::temporal::DateTimeParser::new();
    PARSER.parse_timestamp(text).ok()?.as_nanosecond().try_into().ok().map(Timestamp)
}

/// Splits `TIME text`.
pub(crate) fn split_time(line: &[u8]) -> Option<(Timestamp, &[u8])> {
    const MAX_TIME_BYTES: usize = 40;
    let space = line.iter().take(MAX_TIME_BYTES).position(|byte| *byte == b' ')?;
    Some((parse_time(&line[..space])?, &line[space + 1..]))
}

/// The reason why a response yields no more bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Closed,
    Broken,
    /// The reader has left, and opens another connection at once.
    Reopen,
    Stopped,
}

/// The age of an input compared with that of its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// It existed when the source started, so the user's start applies to it.
    Existing,
    /// It has appeared since, and is read from its first line.
    New,
}

/// The relation of a response to the known lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Overlap {
    /// It continues their log, so lines are missing unless one of them comes back.
    Required,
    /// It comes from another log.
    #[cfg_attr(not(feature = "kubernetes"), expect(dead_code, reason = "only pods have a log for each run"))]
    NotExpected,
}

/// The state of one response.
#[derive(Default)]
struct Connection {
    /// Earlier lines are known.
    from: i64,
    /// The known lines that have not come back yet.
    known: HashMap<SeenLine, u32>,
    times: [UniqueTimes; 2],
    /// The time of the newest known line, as long as none has come back.
    awaits_overlap: Option<i64>,
    /// True if the first line is where the user wants to begin.
    sets_first: bool,
}

pub(crate) struct TimedInput {
    context: Arc<Context>,
    key: Arc<str>,
    /// The position after all lines that were read, including held ones.
    pub(crate) position: TimePosition,
    /// The number of lines to begin with, until the first request succeeds.
    pub(crate) tail: Option<u64>,
    /// True until the history has been read again for printing.
    pub(crate) repeats_history: bool,
    /// The time of the oldest line of which only some pieces have arrived.
    pub(crate) incomplete: Option<Timestamp>,
    /// New lines of this response.
    pub(crate) new_lines: u64,
    /// True if this response had to wait for the server.
    pub(crate) was_paused: bool,
    /// True if this response had one of the most recent known lines.
    pub(crate) has_overlapped: bool,
    /// The start of the history that the user asked for, once it has been read again.
    backlog_until: Option<Timestamp>,
    connection: Connection,
    assembler: Assembler<SeenLine>,
    clock: ClockCheck,
    send_at: Instant,
}

impl TimedInput {
    /// Continues at the saved position. Without one, only an input that existed at the start of
    /// the source may begin after its first line.
    pub(crate) fn new(context: &Arc<Context>, id: &str, origin: Origin) -> Self {
        let key: Arc<str> = format!("{}#{id}", context.key).into();
        let existed = origin == Origin::Existing;
        let start = if existed { context.start } else { Start::default() };
        let first =
            if start.tail == Some(0) { context.started.0 } else { start.since.map_or(0, |since| since.0.max(0)) };
        let first = match context.options.job.as_ref().and_then(|job| job.take_second(id)) {
            Some(second) => second.saturating_mul(1_000_000_000),
            None => first,
        };

        let (position, tail) = match context.sink.checkpoints.get(&key) {
            Some(Position::Time(position)) => (position, None),
            _ => (TimePosition { first, from: first, ..TimePosition::default() }, start.tail.filter(|tail| *tail > 0)),
        };
        Self {
            context: Arc::clone(context),
            key,
            repeats_history: existed && context.is_resumed && context.options.repeats_history,
            position,
            tail,
            incomplete: None,
            new_lines: 0,
            was_paused: false,
            has_overlapped: false,
            backlog_until: None,
            connection: Connection::default(),
            assembler: Assembler::new(context),
            clock: ClockCheck::default(),
            send_at: Instant::now(),
        }
    }

    /// Reads the input from its beginning if it was created after the source had started.
    pub(crate) fn note_creation(&mut self, created: Option<Timestamp>) {
        if created > Some(self.context.started) {
            self.tail = None;
        }
    }

    /// Sets the stream of each output.
    pub(crate) fn set_streams(&mut self, streams: &[Arc<Stream>]) {
        self.position.name = streams.first().map(|stream| stream.name.to_string()).unwrap_or_default();
        self.assembler.set_streams(streams);
    }

    pub(crate) fn notify(&self, kind: NoticeKind, text: impl Into<String>) {
        self.context.sink.notify(kind, &self.position.name, text);
    }

    pub(crate) fn report_lost_connection(&self) {
        let time = if self.position.latest > 0 { Timestamp(self.position.latest) } else { self.context.started };
        self.notify(NoticeKind::Info, format!("connection lost, going on at {}", clock_time(time)));
    }

    /// The lines to ask for next.
    pub(crate) fn request(&self) -> Start {
        if self.repeats_history {
            return self.context.options.start;
        }
        Start { tail: self.tail, since: (self.position.from > 0).then_some(Timestamp(self.position.from)) }
    }

    /// Prepares for the response to [`Self::request`].
    pub(crate) fn begin(&mut self, overlap: Overlap) {
        if self.repeats_history {
            self.backlog_until.get_or_insert(self.context.started);
        }

        let mut known = HashMap::new();
        for line in &self.position.recent {
            *known.entry(*line).or_default() += 1;
        }

        let can_overlap = known.keys().any(|(time, _)| *time >= self.position.from);
        let must_overlap = overlap == Overlap::Required && can_overlap && !self.repeats_history;
        self.connection = Connection {
            from: self.position.from,
            awaits_overlap: must_overlap.then_some(self.position.latest),
            known,
            times: Default::default(),
            sets_first: !self.repeats_history && self.tail.take().is_some(),
        };
        self.new_lines = 0;
        self.was_paused = false;
        self.has_overlapped = false;
    }

    /// Returns true if a line at `time` would show that known lines have been deleted.
    pub(crate) fn is_after_gap(&self, time: Timestamp) -> bool {
        self.connection.awaits_overlap.is_some_and(|newest| time.0 > newest)
    }

    /// Moves the position back to `time` if the source's clock has been set back before it.
    pub(crate) fn rewind(&mut self, time: Timestamp, now: Timestamp) {
        if self.repeats_history || self.position.latest <= now.0 {
            return;
        }

        self.clock.check(&self.context, &self.position.name, time, Timestamp(self.position.latest));
        self.position.recent.retain(|(known, _)| *known <= time.0);
        self.position.latest = time.0;
        self.position.from = self.position.from.min(time.0);
        self.connection.from = self.connection.from.min(time.0);
    }

    /// Takes a line of the response. `size` exceeds the length of `text` if that is a part.
    pub(crate) fn push(&mut self, output: usize, time: Timestamp, text: &[u8], size: u64) {
        if self.is_after_gap(time) {
            self.connection.awaits_overlap = None;
            self.notify(NoticeKind::Gap, gap_text(Timestamp(self.position.latest), time, "its log was rotated"));
        }

        let connection = &mut self.connection;
        let position = &mut self.position;
        let unique = connection.times[output].next(time);
        let seen = (time.0, xxh3_64_with_seed(text, output as u64));

        let mut is_known = time.0 < connection.from;
        if let Some(count) = connection.known.get_mut(&seen)
            && *count > 0
        {
            *count -= 1;
            is_known = true;
            self.has_overlapped = true;
        }

        if is_known {
            connection.awaits_overlap = None;
        }
        if self.repeats_history {
            self.backlog_until = self.backlog_until.min(Some(time));
        }

        // History consists of the known lines, and any other response of the new ones.
        if is_known != self.repeats_history {
            return;
        }

        if !is_known {
            if std::mem::take(&mut connection.sets_first) {
                position.first = time.0;
                position.from = time.0;
            }

            // Known lines come first. An older line after this one is new, from a clock set back.
            if time.since(Timestamp(connection.from)) > Duration::from_secs(1) && time.0 > position.latest {
                connection.from = i64::MIN;
            }
            self.clock.check(&self.context, &position.name, time, Timestamp(position.latest));
            position.latest = position.latest.max(time.0);
            position.ended = false;
            position.recent.push_back(seen);
            position.known_run = position.run;
            self.new_lines += 1;
        }

        let shown = text.strip_suffix(b"\r").unwrap_or(text);
        self.assembler.release_before(time);
        self.assembler.push(output, unique, shown, size - (text.len() - shown.len()) as u64, seen);
    }

    /// Waits for the next bytes of a response until `deadline`, and sends lines meanwhile.
    /// Cancel-safe.
    pub(crate) async fn receive(&mut self, body: &mut Body, mut deadline: Instant) -> Result<Bytes, End> {
        loop {
            let now = Instant::now();
            let chunk = &self.assembler.chunk;
            if !chunk.is_empty() && (chunk.is_full() || self.send_at <= now) {
                self.send();
                if !self.context.sink.has_room() {
                    self.was_paused = true;
                    self.context.sink.room().await;
                    deadline += now.elapsed();
                }
            }

            if self.context.sink.is_stopped() {
                return Err(End::Stopped);
            }

            let wake = if self.assembler.chunk.is_empty() {
                self.assembler.deadline().unwrap_or(deadline)
            } else {
                self.send_at
            };

            tokio::select! {
                biased;
                bytes = body.next() => return bytes.map_err(|_| End::Broken)?.ok_or(End::Closed),
                () = self.context.sink.stopped() => {}
                () = tokio::time::sleep_until(wake) => {
                    if wake == deadline {
                        return Err(End::Reopen);
                    }
                    self.assembler.release_due();
                }
            }
        }
    }

    /// Sends all lines and the position at the end of a response.
    pub(crate) fn finish(&mut self) {
        self.assembler.release_all();
        self.send();
        self.repeats_history = false;
        self.connection = Connection::default();
    }

    fn send(&mut self) {
        let (mut chunk, mut seen) = self.assembler.take();
        if self.repeats_history {
            chunk.stored_from = Some(Timestamp(self.position.first));
        } else {
            chunk.backlog_until = self.backlog_until;
            let held = self.assembler.held().map(|(time, _)| time);
            self.position.advance(held.chain(self.incomplete.map(Timestamp::nanos)).min());
            seen.retain(|(time, _)| *time >= self.position.from);
            chunk.progress = Progress::to(&self.key, Position::Time(self.position.with_recent(seen.into())));
        }

        self.send_at = Instant::now() + LINGER;
        // Empty responses must not fill the queue while the server is away.
        if !chunk.is_empty() || self.context.sink.has_room() {
            self.context.sink.send(chunk);
        }
    }

    /// Removes the position of an input that is gone.
    pub(crate) fn forget(&self) {
        self.context.sink.send(Progress::removal(&self.key));
    }
}

/// Removes the positions of inputs that disappeared between two runs.
pub(crate) fn forget_missing(context: &Context, exists: impl Fn(&str) -> bool) {
    let prefix = format!("{}#", context.key);
    for (key, position) in context.sink.checkpoints.with_prefix(&prefix) {
        if let Position::Time(position) = position
            && !exists(&key[prefix.len()..])
        {
            if !position.ended {
                // A developer does not expect the lines between two runs.
                let kind = if context.options.repeats_history { NoticeKind::Info } else { NoticeKind::Gap };
                let text = "its container was removed since the last run, so its last lines may be missing";
                context.sink.notify(kind, &position.name, text);
            }
            context.sink.send(Progress::removal(&key));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::{Multiline, testing};

    const SECOND: i64 = 1_000_000_000;

    fn input(context: &Arc<Context>) -> TimedInput {
        let mut input = TimedInput::new(context, "1", Origin::Existing);
        input.set_streams(&["out", "err"].map(|name| context.stream("a", &[("stream", name)], &[])));
        input
    }

    #[test]
    fn each_line_arrives_once_through_reconnects_and_crashes() {
        for seed in 0..100 {
            let mut random = fastrand::Rng::with_seed(seed);
            let precision = [1000, SECOND][seed as usize % 2];
            let mut now = 1000 * SECOND;

            // Equal texts and times, and one output that is stamped a little earlier.
            let log = [(); 300].map(|()| {
                now += random.i64(0..4) * 20_000_000;
                let output = random.usize(..2);
                (output, now / precision * precision - output as i64 * 30_000_000, format!("{output}"))
            });

            let context = testing::context(|options| options.multiline = Multiline::StackTraces);
            let mut reader = input(&context);
            let mut stored = Vec::new();
            for end in (0..=log.len()).filter(|end| *end == log.len() || random.u8(..10) == 0) {
                let since = reader.request().since.map_or(0, |since| since.0 / SECOND * SECOND);
                reader.begin(Overlap::Required);
                for (output, time, text) in log[..end].iter().filter(|(_, time, _)| *time >= since) {
                    reader.push(*output, Timestamp(*time), text.as_bytes(), 1);
                }

                let crashes = end % 2 == 1;
                if crashes {
                    reader.send()
                } else {
                    reader.finish()
                }

                stored.extend(testing::deliver(&context.sink));
                if crashes {
                    reader = input(&context);
                }
            }

            assert_eq!((stored.len(), BTreeSet::from_iter(&stored).len()), (300, 300), "seed {seed}");
            assert_eq!(context.sink.ledger().sum(|counts| counts.gaps), 0, "seed {seed}");
        }
    }

    #[test]
    fn a_response_without_a_known_line_is_one_gap() {
        let context = testing::context(|_| {});
        let mut reader = input(&context);
        for seconds in [[1, 2], [5, 6]] {
            reader.begin(Overlap::Required);
            for second in seconds {
                reader.push(0, Timestamp(second * SECOND), b"a", 1);
            }
            reader.finish();
        }

        assert_eq!(context.sink.ledger().sum(|counts| counts.gaps), 1);
    }
}
