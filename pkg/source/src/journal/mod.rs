//! Reads systemd's journal through `journalctl`, which knows every file format and permission.

mod joiner;
mod origin;
mod record;

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher as _, RandomState};
use std::process::Stdio;
use std::sync::Arc;

use tailwater_model::Timestamp;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::Command;

use self::joiner::{Head, Joiner, Piece};
use self::record::{Record, Value};
use crate::assembler::{ClockCheck, UniqueTimesByStream, Writer, wait_until};
use crate::checkpoint::{JournalPosition, Naming, Position};
use crate::context::{BACKOFF, Context, SourceError, first_of};
use crate::lines::{EncodingChoice, LineReader};
use crate::notice::{clock_time, gap_text};
use crate::pipe::READ_BYTES;
use crate::{Detail, NoticeKind, Progress, Start, Stream, scrape, syslog};

/// Longest entry as JSON, in which a byte may take four.
const MAX_ENTRY_BYTES: usize = 64 << 20;
const MAX_ERROR_BYTES: u64 = 4 << 10;
const FIELDS: &str = "--output-fields=MESSAGE,PRIORITY,SYSLOG_IDENTIFIER,UNIT,_SYSTEMD_UNIT,_SYSTEMD_USER_UNIT,\
                      _COMM,_PID,_TRANSPORT,_HOSTNAME,_LINE_BREAK,CONTAINER_NAME,CONTAINER_ID,\
                      CONTAINER_PARTIAL_MESSAGE,CONTAINER_PARTIAL_ORDINAL";
/// The service of the kernel's messages.
const KERNEL: &str = "kernel";
/// Groups that may read the whole journal.
const READERS: [&str; 4] = ["root", "systemd-journal", "adm", "wheel"];

/// The entries that a source selects.
pub(crate) struct Filter {
    /// Arguments of `journalctl`.
    arguments: Vec<String>,
    /// The settings, if the source is a job of a Promtail file.
    job: Option<scrape::Journal>,
}

impl Filter {
    pub(crate) fn of_job(settings: scrape::Journal) -> Self {
        Self { arguments: settings.matches.clone(), job: Some(settings) }
    }

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let argument = |part: &str| match part.split_once('=').unwrap_or(("unit", part)) {
            (key @ ("unit" | "user-unit" | "identifier" | "priority" | "directory"), value) => {
                Ok(format!("--{key}={value}"))
            }
            ("container", name) => Ok(format!("CONTAINER_NAME={name}")),
            (key, _) => Err(format!(
                "{key:?} is not a filter; write a unit, or identifier=, container=, priority= or user-unit="
            )),
        };

        let parts = text.split(',').filter(|part| !part.is_empty());
        let mut arguments = parts.map(argument).collect::<Result<Vec<_>, _>>()?;

        // `journalctl` cannot select the kernel together with units.
        let mut units: Vec<_> = arguments.iter_mut().filter(|argument| argument.starts_with("--unit=")).collect();
        if let [only] = &mut units[..]
            && text.split(',').any(|part| part == KERNEL)
        {
            "_TRANSPORT=kernel".clone_into(only);
        }
        Ok(Self { arguments, job: None })
    }
}

/// The stream of an entry of a job, and its line if that is not the message.
fn scraped(
    context: &Context,
    settings: &scrape::Journal,
    json: &[u8],
    time: Timestamp,
) -> (Arc<Stream>, Option<Vec<u8>>) {
    const KEYWORDS: [&str; 8] = ["emerg", "alert", "crit", "error", "warning", "notice", "info", "debug"];

    if Timestamp::now().since(time) > settings.max_age {
        context.sink.notify(NoticeKind::Warning, &context.name, "an entry is left out, since it is older than max_age");
        return (scrape::stream(&context.name, None), None);
    }

    let fields: BTreeMap<String, Value> = serde_json::from_slice(json).unwrap_or_default();
    let fields = fields.iter().filter(|(name, _)| !name.starts_with("__"));
    let fields: BTreeMap<_, _> =
        fields.map(|(name, value)| (name, String::from_utf8_lossy(value.bytes()).into_owned())).collect();
    let whole = settings.is_json.then(|| serde_json::to_vec(&fields).unwrap_or_default());
    let mut discovered: scrape::Discovered =
        fields.into_iter().map(|(name, value)| (format!("__journal_{}", name.to_ascii_lowercase()), value)).collect();
    let keyword = discovered.get("__journal_priority").and_then(|number| KEYWORDS.get(number.parse::<usize>().ok()?));

    if let Some(keyword) = keyword {
        discovered.insert("__journal_priority_keyword".to_owned(), (*keyword).to_owned());
    }

    let labels = context.options.job.as_ref().and_then(|job| job.relabel(discovered));
    if labels.as_ref().is_some_and(tailwater_model::Labels::is_empty) {
        let text = "an entry is left out, since it has no label; `labels` of the journal gives each one some";
        context.sink.notify(NoticeKind::Warning, &context.name, text);
    }
    (scrape::stream(&context.name, labels.filter(|labels| !labels.is_empty())), whole)
}

/// The way in which a run of `journalctl` begins.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// The history before the position, for printing.
    History,
    /// At the cursor, whose own entry must come first. `--after-cursor` can drop an entry.
    Cursor,
    /// At the time of a cursor that `journalctl` does not accept.
    Time,
    New,
}

struct Journal {
    context: Arc<Context>,
    filter: Filter,
    key: Arc<str>,
    mode: Mode,
    /// The position after the last entry that was read.
    position: JournalPosition,
    /// The position of the last chunk.
    sent: JournalPosition,
    /// The position at the start, at which the numbering of equal times continues.
    resumed_at: JournalPosition,
    /// The start of the history that the user asked for, once it has been read again.
    backlog_until: Option<Timestamp>,
    hasher: RandomState,
    streams: HashMap<u64, Arc<Stream>>,
    joiner: Joiner,
    times: UniqueTimesByStream,
    clock: ClockCheck,
}

pub(crate) async fn run(context: Arc<Context>, filter: Filter) {
    context.mark_started();
    check_groups(&context).await;
    check_units(&context, &filter).await;
    let key: Arc<str> = format!("{}#cursor", context.key).into();
    let position = match context.sink.checkpoints.get(&key) {
        Some(Position::Journal(position)) => position,
        _ => {
            let cursor = context.options.job.as_ref().and_then(|job| job.take_cursor()).unwrap_or_default();
            JournalPosition {
                time: scrape::cursor_time(&cursor),
                cursor,
                naming: Naming::Grouped,
                ..JournalPosition::default()
            }
        }
    };

    if let Some(job) = &context.options.job {
        job.set_ready();
    }

    let mut journal = Journal {
        context: Arc::clone(&context),
        filter,
        key,
        mode: Mode::History,
        resumed_at: position.clone(),
        sent: position.clone(),
        position,
        backlog_until: None,
        hasher: RandomState::new(),
        streams: HashMap::new(),
        joiner: Joiner::new(&context),
        times: UniqueTimesByStream::default(),
        clock: ClockCheck::default(),
    };

    if context.options.repeats_history && !journal.position.cursor.is_empty() {
        journal.backlog_until = Some(context.started);
        let _reported_by_the_next_run = journal.read().await;
        journal.times = UniqueTimesByStream::default();
    }

    let mut backoff = BACKOFF;
    loop {
        let before = journal.position.cursor.clone();
        if journal.mode != Mode::Time {
            journal.mode = if before.is_empty() { Mode::New } else { Mode::Cursor };
        }

        let Err(failure) = journal.read().await else { return };
        if journal.position.cursor != before {
            backoff.reset();
        }

        if journal.mode == Mode::Cursor && failure.text.contains("cursor") {
            let time = clock_time(Timestamp(journal.position.time));
            let text = format!("the journal does not know the saved cursor; going on by time at {time}");
            context.sink.notify(NoticeKind::Warning, &context.name, text);
            journal.mode = Mode::Time;
        } else if !context.retry(&context.name, failure, &mut backoff).await {
            return;
        }
    }
}

/// Reports units without any entry. `journalctl` takes any name for a unit, and waits in silence.
async fn check_units(context: &Context, filter: &Filter) {
    for unit in filter.arguments.iter().filter_map(|argument| argument.strip_prefix("--unit=")) {
        let mut command = journalctl(context);
        command.args(filter.arguments.iter().filter(|argument| argument.starts_with("--directory=")));
        command.args(["--lines=1", "--output-fields=_PID", &format!("--unit={unit}")]).stderr(Stdio::null());
        let Some(Ok(output)) = context.sink.until_stopped(command.output()).await else { return };
        if !output.stdout.is_empty() {
            continue;
        }

        let text = match unit {
            KERNEL => "the kernel is not a unit; name it as a source of its own, journal:kernel".to_owned(),
            _ => format!(
                "the unit {unit} has no entries yet. A program is journal:identifier={unit}, a container \
                 journal:container={unit}, and the instances of a template are 'journal:{unit}@*'"
            ),
        };
        context.sink.notify(NoticeKind::Warning, &context.name, text);
    }
}

fn journalctl(context: &Context) -> Command {
    let mut command = Command::new("journalctl");

    // Without --merge, --follow leaves out earlier boots.
    command.args(["--output=json", "--all", "--quiet", "--no-pager", "--merge"]);
    if let Some(directory) = &context.options.journal_directory {
        command.arg("--directory").arg(directory);
    }

    // Its own process group keeps Ctrl-C from ending it first.
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0).kill_on_drop(true);
    command
}

/// Warns users who see only their own entries. `journalctl --quiet` does not.
async fn check_groups(context: &Context) {
    if context.options.journal_directory.is_none()
        && !rustix::process::geteuid().is_root()
        && let Ok(groups) = Command::new("id").arg("-Gn").output().await
        && !String::from_utf8_lossy(&groups.stdout).split_whitespace().any(|group| READERS.contains(&group))
    {
        let text = "only your own entries can be read. For all, join the group systemd-journal or adm: \
                    sudo usermod -aG systemd-journal $USER, then log in again";
        context.sink.notify(NoticeKind::Warning, &context.name, text);
    }
}

impl Journal {
    fn command(&self, follow: bool) -> Command {
        let options = &self.context.options;
        let mut command = journalctl(&self.context);
        command.args(&self.filter.arguments);
        if self.filter.job.is_none() {
            command.arg(FIELDS);
        }

        let oldest = self.filter.job.as_ref().map(|job| Timestamp::now().saturating_sub(job.max_age));
        let start = match self.mode {
            Mode::History => options.start,
            Mode::Cursor => Start::default(),
            Mode::Time => Start { tail: None, since: Some(Timestamp(self.position.time)) },
            Mode::New if oldest.is_some() => Start { tail: None, since: oldest },
            Mode::New if self.context.start.tail == Some(0) => Start { tail: None, since: Some(self.context.started) },
            Mode::New => self.context.start,
        };

        match start.tail {
            Some(lines) => command.arg(format!("--lines={}", lines.min(i32::MAX as u64))),
            None => command.arg("--no-tail"),
        };

        if let Some(since) = start.since {
            let microseconds = since.0.max(0) / 1000;
            command.arg(format!("--since=@{}.{:06}", microseconds / 1_000_000, microseconds % 1_000_000));
        }
        if self.mode == Mode::Cursor {
            command.arg(format!("--cursor={}", self.position.cursor));
        }
        if follow {
            command.arg("--follow");
        }
        command
    }

    /// Runs `journalctl` once. Returns an error if it is to be run again.
    async fn read(&mut self) -> Result<(), SourceError> {
        let follow = self.context.options.follow && self.mode != Mode::History;
        let mut child = self.command(follow).spawn().map_err(|error| {
            SourceError::permanent(format!("cannot run journalctl: {error}; it is part of the package systemd"))
        })?;
        let Some(out) = child.stdout.take() else { return Ok(()) };
        let Some(mut err) = child.stderr.take() else { return Ok(()) };
        let errors = tokio::spawn(async move {
            let mut text = Vec::new();
            let _partial = (&mut err).take(MAX_ERROR_BYTES).read_to_end(&mut text).await;
            let _discarded = tokio::io::copy(&mut err, &mut tokio::io::sink()).await;
            String::from_utf8_lossy(&text).trim().to_owned()
        });

        self.read_output(out).await;
        match self.context.sink.until_stopped(child.wait()).await {
            None => Ok(()),
            Some(Ok(status)) if status.success() && !follow => Ok(()),
            Some(_) => {
                let errors = errors.await.unwrap_or_default();
                Err(SourceError::temporary(format!(
                    "journalctl has ended: {}",
                    first_of(&[&errors, "no reason given"])
                )))
            }
        }
    }

    async fn read_output(&mut self, mut out: impl AsyncRead + Unpin) {
        let sink = Arc::clone(&self.context.sink);
        let mut reader = LineReader::new(EncodingChoice::Raw, MAX_ENTRY_BYTES);
        let mut buffer = vec![0; READ_BYTES];
        loop {
            tokio::select! {
                biased;
                () = sink.stopped() => break,
                length = out.read(&mut buffer) => match length {
                    Ok(length @ 1..) => reader.push_bytes(&buffer[..length]),
                    _ => break,
                },
                () = wait_until(self.joiner.deadline()) => self.joiner.release_due(),
            }

            while let Ok(Some(line)) = reader.next_line() {
                match serde_json::from_slice(&line.text) {
                    Ok(record) => self.push(record, &line.text),
                    Err(_) => sink.report_dropped(&self.context.name, 1, "an entry is corrupt or larger than 64 MiB"),
                }
            }

            self.send();
            sink.room().await;
        }

        self.joiner.release_all();
        self.send();
    }

    fn push(&mut self, record: Record, json: &[u8]) {
        let Record { cursor, microseconds, message, origin, is_continued, is_continuation } = record;
        let context = &self.context;
        let time = microseconds.parse().map_or_else(|_| Timestamp::now(), |us: i64| Timestamp(us.saturating_mul(1000)));
        let previous = Timestamp(self.position.time);
        if self.mode == Mode::History {
            self.backlog_until = self.backlog_until.min(Some(time));
        }
        match self.mode {
            Mode::History if time > previous => return,
            Mode::Time if time <= previous => return,
            Mode::Cursor if cursor == self.position.cursor => {
                self.mode = Mode::New;
                return;
            }
            Mode::Cursor => {
                let text = gap_text(previous, time, "the journal has deleted entries");
                context.sink.notify(NoticeKind::Gap, &context.name, text);
            }
            _ => {}
        }

        let key = self.hasher.hash_one(&origin);
        let mut piece = Piece { pipe: self.hasher.hash_one(origin.pipe()), is_continued, is_continuation };
        let mut text = Cow::Borrowed(message.bytes());
        let mut detail = None;
        let stream = match &self.filter.job {
            Some(settings) => {
                // Promtail sends each record as it is.
                piece = Piece { is_continued: false, is_continuation: false, ..piece };
                let (stream, whole) = scraped(context, settings, json, time);
                text = whole.map_or(text, Cow::Owned);
                self.stream_for(stream.labels.loki_hash(), || stream)
            }
            None => {
                detail = origin.default_level().map(Detail::Level);
                let context = Arc::clone(context);
                let naming = self.position.naming;
                self.stream_for(key, || origin.stream(&context, naming))
            }
        };

        let mut unique = self.times.next(&stream.labels, time);
        if self.mode != Mode::History {
            self.mode = Mode::New;
            self.clock.check(&self.context, &self.context.name, time, previous);
            if time.0 == self.resumed_at.time {
                unique.0 = unique.0.saturating_add(self.resumed_at.count);
            }
            let count = if time == previous { self.position.count + 1 } else { 1 };
            let first = if self.position.cursor.is_empty() { time.0 } else { self.position.first };
            self.position = JournalPosition { cursor, time: time.0, count, first, naming: self.position.naming };
        }

        let head = Head { writer: Writer { key, stream }, detail, time: unique };
        self.joiner.push(head, &piece, &text, time, self.position.clone());
    }

    /// The stream with this hash. The memory of a new one counts for the chunk.
    fn stream_for(&mut self, hash: u64, create: impl FnOnce() -> Arc<Stream>) -> Arc<Stream> {
        if self.streams.len() >= syslog::MAX_CACHED_STREAMS {
            self.streams.clear();
        }

        Arc::clone(self.streams.entry(hash).or_insert_with(|| {
            self.joiner.assembler.chunk.stream_bytes += syslog::STREAM_BYTES;
            create()
        }))
    }

    fn send(&mut self) {
        let (mut chunk, position) = self.joiner.take();
        if self.mode == Mode::History {
            chunk.stored_from = Some(Timestamp(self.position.first));
        } else if position.is_some() || !chunk.is_empty() {
            if let Some(position) = position {
                self.sent = position;
            }
            chunk.backlog_until = self.backlog_until;
            chunk.progress = Progress::to(&self.key, Position::Journal(self.sent.clone()));
        }

        self.context.sink.send(chunk);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_become_arguments() {
        assert_eq!(Filter::parse("nginx,priority=3").unwrap().arguments, ["--unit=nginx", "--priority=3"]);
        assert_eq!(Filter::parse("kernel,priority=3").unwrap().arguments, ["_TRANSPORT=kernel", "--priority=3"]);
        assert!(Filter::parse("").unwrap().arguments.is_empty());
        assert!(Filter::parse("output=cat").is_err());
    }

    #[test]
    fn cursors_contain_their_time() {
        assert_eq!(scrape::cursor_time("s=ab;i=1;t=ff;x=2"), 255_000);
        assert_eq!(scrape::cursor_time("s=ab"), 0);
    }
}
