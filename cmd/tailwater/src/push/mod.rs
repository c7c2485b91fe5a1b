//! `tailwater push`: sends the lines of files or of standard input to a server.

mod input;

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use encoding_rs::WINDOWS_1252;
use tailwater_client::HttpClient;
use tailwater_client::push::batch::{BatchLimits, LineBatch};
use tailwater_client::push::sender::{PushOutcome, PushSender};
use tailwater_client::timer::wait_until;
use tailwater_model::format::{format_bytes, format_count, format_duration, format_number};
use tailwater_model::parse::parse_duration;
use tailwater_model::{Backoff, Labels, Timestamp};
use tailwater_source::lines::{EncodingChoice, Line, LineReader, Windows1252Evidence};
use tailwater_terminal::signals::stop_on_signal;
use tailwater_terminal::{Screen, escape, print_status};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use self::input::{Conversion, Input};
use crate::error::Error;
use crate::flags::ServerArgs;
use crate::project;

const EXAMPLES: &str = "\
Examples:
  tailwater push --label app=web access.log             the lines of a file
  tailwater push --label app=web --label env=dev *.log  several files, in this order
  my-program 2>&1 | tailwater push --label app=my-program
  tail -F app.log | tailwater push --label app=web --batch-wait 100ms

All lines go to one stream, with the time at which they are read. Times increase from line to line,
so order is kept and equal lines stay separate. 429, 5xx and broken connections are retried. Lines
that the server refuses (400) are reported and counted, and the exit code is 1.

Lines are sent as UTF-8. UTF-16 and Windows-1252 are recognised and converted, a byte-order mark and
the CR of CR LF are removed, and a line that is too long for the server is cut and marked; each with
a notice. A pipe that stays open needs --encoding for Windows-1252. --encoding raw changes nothing.

A server's default limits are 4 MB/s per tenant, 3 MB/s per stream and 256 KiB per line;
limits_config.ingestion_rate_mb, per_stream_rate_limit and max_line_size in its configuration
raise them.";

const MAX_BATCH_LINES: usize = 10_000;
/// Bounds the memory of a line.
const MAX_LINE_BYTES: usize = 64 << 20;
/// The longest line that servers accept by default.
const DEFAULT_LINE_LIMIT: usize = 256 << 10;
/// Bounds for reading ahead in a pipe that looks like Windows-1252. One that ends within
/// these bounds is treated as a file; others are being followed.
const LOOKAHEAD_TIME: Duration = Duration::from_millis(500);
const LOOKAHEAD_BYTES: usize = 16 << 20;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
/// Later refusals are only counted.
const MAX_PRINTED_REFUSALS: u64 = 5;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));

/// Push lines of files or standard input
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct PushArgs {
    /// Files to read; none or - = standard input
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// A label of the stream (repeatable)
    #[arg(short, long = "label", value_name = "NAME=VALUE", required = true, value_parser = parse_label)]
    labels: Vec<(String, String)>,
    /// Encoding of the input: auto, raw (every byte as it is), or a name such as windows-1252
    #[arg(long, value_name = "NAME", default_value = "auto", value_parser = EncodingChoice::parse)]
    encoding: EncodingChoice,
    /// Send a batch when it reaches this size, in KiB
    #[arg(long, value_name = "KIB", default_value_t = 512, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    batch_kib: u32,
    /// Send a batch this long after its first line, even if it is not full
    #[arg(long, value_name = "DURATION", default_value = "250ms", value_parser = parse_duration)]
    batch_wait: Duration,
    /// How often to retry a batch
    #[arg(long, value_name = "N", default_value_t = 20)]
    retries: u32,
    /// Print only errors and losses to standard error
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Default)]
struct PushTotals {
    lines: u64,
    bytes: u64,
    batches: u64,
    refused_batches: u64,
    refused_lines: u64,
    too_long: u64,
    cut: u64,
}

impl PushTotals {
    fn is_clean(&self) -> bool {
        self.refused_lines == 0 && self.too_long == 0
    }
}

/// Pushes until the end of the input or until the user stops it.
///
/// # Errors
/// The arguments are invalid, the input cannot be read, or lines were refused or could not be
/// delivered.
pub(crate) async fn run(args: PushArgs) -> Result<(), Error> {
    let labels = stream_labels(&args.labels)?;
    let endpoint = Arc::new(project::endpoint_for_push(&args.server)?);
    let stop = stop_on_signal()?;
    let screen = Screen::detect(false);

    let limits =
        BatchLimits { lines: MAX_BATCH_LINES, bytes: args.batch_kib as usize * 1024, max_age: args.batch_wait };
    let inputs =
        input::start(args.files, args.encoding).map_err(|e| Error::Failed(format!("cannot start a thread: {e}")))?;

    let mut pusher = InputPusher {
        sender: PushSender::new(HttpClient::new(endpoint), BACKOFF, args.retries, stop.clone()),
        labels,
        stop,
        limits,
        batch: LineBatch::new(),
        encoding: args.encoding,
        line_limit: None,
        quiet: args.quiet,
        screen,
        shows_progress: screen.err_is_terminal && !args.quiet,
        totals: PushTotals::default(),
        started: Instant::now(),
        progress_shown_at: None,
    };
    let outcome = pusher.run(inputs).await;

    if !args.quiet || !pusher.totals.is_clean() || pusher.totals.cut > 0 {
        pusher.clear_progress();
        print_status(&pusher.summary());
    }

    outcome?;
    if pusher.totals.is_clean() { Ok(()) } else { Err(Error::AlreadyReported) }
}

struct InputPusher {
    sender: PushSender,
    labels: String,
    stop: CancellationToken,
    limits: BatchLimits,
    batch: LineBatch,
    encoding: EncodingChoice,
    /// The server's longest line, once it has been asked.
    line_limit: Option<usize>,
    quiet: bool,
    screen: Screen,
    shows_progress: bool,
    totals: PushTotals,
    started: Instant,
    progress_shown_at: Option<Instant>,
}

impl InputPusher {
    async fn run(&mut self, mut inputs: mpsc::Receiver<Input>) -> Result<(), Error> {
        let mut outcome = Ok(());
        while outcome.is_ok()
            && let Some(input) = self.receive(&mut inputs).await?
        {
            outcome = self.push_input(input).await;
        }

        self.send().await?;
        outcome
    }

    /// Waits for the next item, and sends the batch when it is due. `None` also after a signal.
    async fn receive<T>(&mut self, channel: &mut mpsc::Receiver<T>) -> Result<Option<T>, Error> {
        loop {
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return Ok(None),
                () = wait_until(self.batch.deadline(self.limits)) => self.send().await?,
                item = channel.recv() => return Ok(item),
            }
        }
    }

    async fn push_input(&mut self, input: Input) -> Result<(), Error> {
        let Input { name, conversion, mut chunks } = input;
        let unreadable = |e: io::Error| Error::Failed(format!("{name}: {e}"));
        let mut reader = LineReader::new(self.encoding, MAX_LINE_BYTES).skipping_holes();
        if conversion == Conversion::FromWindows1252 {
            reader.assume(WINDOWS_1252);
        }
        let mut evidence = (conversion == Conversion::Undecided).then(Windows1252Evidence::default);

        while let Some(chunk) = self.receive(&mut chunks).await? {
            let chunk = chunk.map_err(unreadable)?;
            reader.push_bytes(&chunk);

            if let Some(evidence) = &mut evidence {
                evidence.add(&chunk);
            }
            if let Some(evidence) = evidence.take_if(|evidence| evidence.holds()) {
                let ahead = timeout(LOOKAHEAD_TIME, read_ahead(&mut chunks, &mut reader, evidence)).await;
                ahead.unwrap_or(Ok(())).map_err(unreadable)?;
            }
            self.add_lines(&name, &mut reader).await?;
        }

        reader.end();
        self.add_lines(&name, &mut reader).await
    }

    async fn add_lines(&mut self, name: &str, reader: &mut LineReader) -> Result<(), Error> {
        while let Some(line) = reader.next_line().map_err(|e| Error::Failed(format!("{name}: {e}")))? {
            let is_short = line.text.len() <= DEFAULT_LINE_LIMIT && !line.is_partial;
            let text = if is_short { Some(line.text) } else { self.fit_long_line(name, line).await };
            if let Some(text) = text {
                self.batch.push(text, Timestamp::now());
            }
            if self.batch.is_full(self.limits) {
                self.send().await?;
            }
        }

        for notice in reader.take_notices().iter().filter(|notice| !self.quiet || notice.is_warning()) {
            self.print_notice(name, &notice.text());
        }
        Ok(())
    }

    /// The text to send for a line that exceeds the default limit of servers.
    async fn fit_long_line(&mut self, name: &str, line: Line) -> Option<Bytes> {
        if self.encoding == EncodingChoice::Raw {
            if line.is_partial {
                self.totals.too_long += 1;
                self.print_failure(&format!("skipped a line that is longer than {} MiB", MAX_LINE_BYTES >> 20));
                return None;
            }
            return Some(line.text);
        }

        if self.line_limit.is_none() {
            self.line_limit = self.sender.line_limit(DEFAULT_LINE_LIMIT).await;
        }
        let limit = self.line_limit.unwrap_or(DEFAULT_LINE_LIMIT).min(MAX_LINE_BYTES);
        if line.text.len() <= limit && !line.is_partial {
            return Some(line.text);
        }

        self.totals.cut += 1;
        if self.totals.cut <= MAX_PRINTED_REFUSALS {
            let at = line.source.start;
            let size = format_bytes(limit as u64);
            let advice = "the server's limits_config.max_line_size raises this, --encoding raw cuts nothing";
            self.print_notice(name, &format!("the line at byte {at} is cut to {size}; {advice}"));
        }
        Some(line.cut(limit))
    }

    fn print_notice(&self, name: &str, text: &str) {
        self.clear_progress();
        print_status(&self.screen.err.warning(escape::message(&format!("{name}: {text}"))).to_string());
    }

    async fn send(&mut self) -> Result<(), Error> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let lines = self.batch.lines();
        let bytes = self.batch.bytes();
        let body = self.batch.encode_and_clear(&self.labels)?;

        let palette = self.screen.err;
        let shows_progress = self.shows_progress;
        let mut notice = |text: String| {
            if shows_progress {
                clear_line();
            }
            print_status(&palette.warning(escape::message(&text)).to_string());
        };
        let outcome = self.sender.send(body, &mut notice).await;

        self.totals.batches += 1;
        match outcome {
            PushOutcome::Accepted => {
                self.totals.lines += lines;
                self.totals.bytes += bytes;
            }
            PushOutcome::Refused(reason) => self.record_refusal(lines, &reason, ""),
            PushOutcome::GivenUp(reason) => self.record_refusal(lines, &reason, "gave up; "),
        }
        self.show_progress();
        Ok(())
    }

    /// `prefix` precedes the sentence about the batch.
    fn record_refusal(&mut self, lines: u64, reason: &str, prefix: &str) {
        self.totals.refused_batches += 1;
        self.totals.refused_lines += lines;

        if self.totals.refused_batches <= MAX_PRINTED_REFUSALS {
            let reason = escape::message(reason);
            let lines = format_count(lines, "line");
            self.print_failure(&format!("{reason}\n  {prefix}this batch of {lines} is not stored, or only in part"));
        }
    }

    fn print_failure(&self, text: &str) {
        self.clear_progress();
        print_status(&self.screen.err.failure(text).to_string());
    }

    fn show_progress(&mut self) {
        let is_recent = self.progress_shown_at.is_some_and(|at| at.elapsed() < PROGRESS_INTERVAL);
        if !self.shows_progress || is_recent {
            return;
        }

        self.progress_shown_at = Some(Instant::now());
        let totals = &self.totals;
        let rate = totals.bytes as f64 / self.started.elapsed().as_secs_f64().max(0.001);
        let text = format!(
            "\r\u{1b}[2K{} · {} · {}/s",
            format_count(totals.lines, "line"),
            format_bytes(totals.bytes),
            format_bytes(rate as u64)
        );

        let mut err = io::stderr().lock();
        let _closed = err.write_all(text.as_bytes()).and_then(|()| err.flush());
    }

    fn clear_progress(&self) {
        if self.shows_progress {
            clear_line();
        }
    }

    fn summary(&self) -> String {
        let totals = &self.totals;
        let palette = self.screen.err;
        let retries = match self.sender.retries() {
            1 => "1 retry".to_owned(),
            retries => format!("{} retries", format_number(retries)),
        };

        let mut text = format!(
            "{} {} ({}) in {}, {retries}, {}",
            palette.bold("pushed"),
            format_count(totals.lines, "line"),
            format_bytes(totals.bytes),
            format_count(totals.batches, "batch"),
            format_duration(self.started.elapsed()),
        );

        if totals.refused_lines > 0 {
            let refused = format!(
                "; not stored, or only in part: {} with {}",
                format_count(totals.refused_batches, "batch"),
                format_count(totals.refused_lines, "line")
            );
            text.push_str(&palette.failure(refused).to_string());
        }
        if totals.cut > 0 {
            text.push_str(&palette.warning(format!("; {} cut", format_count(totals.cut, "line"))).to_string());
        }
        if totals.too_long > 0 {
            text.push_str(
                &palette.failure(format!("; {} too long", format_count(totals.too_long, "line"))).to_string(),
            );
        }
        text
    }
}

/// Reads on while a pipe looks like Windows-1252, and converts it if it ends so.
async fn read_ahead(
    chunks: &mut mpsc::Receiver<io::Result<Vec<u8>>>,
    reader: &mut LineReader,
    mut evidence: Windows1252Evidence,
) -> io::Result<()> {
    let mut bytes = 0;
    while evidence.holds() && bytes < LOOKAHEAD_BYTES {
        let Some(chunk) = chunks.recv().await.transpose()? else {
            reader.assume(WINDOWS_1252);
            break;
        };
        reader.push_bytes(&chunk);
        evidence.add(&chunk);
        bytes += chunk.len();
    }
    Ok(())
}

fn clear_line() {
    let mut err = io::stderr().lock();
    let _closed = err.write_all(b"\r\x1b[2K").and_then(|()| err.flush());
}

/// Parses `name=value` and checks that Loki accepts the name.
pub(crate) fn parse_label(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or_else(|| format!("{text:?} has no '='; write NAME=VALUE"))?;

    let is_legal = |i: usize, c: char| c.is_ascii_alphabetic() || c == '_' || c == ':' || (i > 0 && c.is_ascii_digit());
    if name.is_empty() || !name.chars().enumerate().all(|(i, c)| is_legal(i, c)) {
        return Err(format!("{name:?} is not a label name; use letters, digits and _, and no digit at the start"));
    }
    if value.is_empty() {
        return Err(format!("label {name} has no value; write {name}=VALUE"));
    }
    Ok((name.to_owned(), value.to_owned()))
}

/// Formats the labels as a selector.
fn stream_labels(labels: &[(String, String)]) -> Result<String, Error> {
    let mut names: Vec<_> = labels.iter().map(|(name, _)| name).collect();
    names.sort();
    if let Some(duplicate) = names.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(Error::Usage(format!("--label {} is given twice", duplicate[0])));
    }

    let pairs = labels.iter().map(|(n, v)| (n.as_str().into(), v.as_str().into())).collect();
    Ok(Labels::from_pairs(pairs).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_arguments_are_checked() {
        assert_eq!(parse_label("app=a=b").unwrap(), ("app".to_owned(), "a=b".to_owned()));
        for bad in ["app", "=x", "1a=x", "a-b=x", "a="] {
            assert!(parse_label(bad).is_err(), "{bad}");
        }

        let duplicate = [("a".to_owned(), "1".to_owned()), ("a".to_owned(), "2".to_owned())];
        assert!(stream_labels(&duplicate).unwrap_err().to_string().contains("twice"));

        let labels = [("b".to_owned(), "x\"y".to_owned()), ("a".to_owned(), "1".to_owned())];
        assert_eq!(stream_labels(&labels).unwrap(), r#"{a="1", b="x\"y"}"#);
    }
}
