//! The sending half of `push`: batches, retries, refusals and totals.

use std::io::{self, IsTerminal as _};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tailwater_client::HttpClient;
use tailwater_client::push::PushError;
use tailwater_client::push::batch::{BatchLimits, LineBatch};
use tailwater_client::push::sender::{DELETED_LINES_ADVICE, PushOutcome, PushSender, RetryNotice};
use tailwater_model::format::{format_bytes, format_count, format_duration, format_number};
use tailwater_model::{Backoff, Timestamp};
use tailwater_source::lines::{EncodingChoice, Line};
use tailwater_terminal::progress::{self, ProgressLine, Share};
use tailwater_terminal::{Screen, escape, print_status};
use tokio_util::sync::CancellationToken;

use super::input::InputProgress;
use super::{DEFAULT_LINE_LIMIT, MAX_LINE_BYTES, PushArgs};
use crate::error::Error;

const MAX_BATCH_LINES: usize = 10_000;
/// The most by which the reader is ahead of the server.
const MAX_READ_AHEAD_BYTES: u64 = 2 << 20;
/// A push counts as slowed for this long after it has met a rate limit.
const SLOWED_TIME: Duration = Duration::from_secs(10);
/// Later refusals are only counted.
const MAX_PRINTED_REFUSALS: u64 = 5;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));

#[derive(Default)]
struct PushTotals {
    lines: u64,
    bytes: u64,
    batches: u64,
    backfill_lines: u64,
    deleted_lines: u64,
    dropped_lines: u64,
    refused_batches: u64,
    refused_lines: u64,
    /// True if `refused_lines` has whole batches that may be stored in part.
    has_uncounted: bool,
    too_long: u64,
    cut: u64,
    unreadable: u64,
}

impl PushTotals {
    fn is_clean(&self) -> bool {
        self.refused_lines == 0 && self.too_long == 0 && self.unreadable == 0
    }
}

/// The last time that a rate limit has held a batch back.
struct Slowdown {
    at: Instant,
    text: String,
    /// The settings that raise the limit, on a line of their own.
    hint: String,
}

/// Sends the entries of one stream.
pub(super) struct Pusher {
    sender: PushSender,
    labels: String,
    limits: BatchLimits,
    batch: LineBatch,
    encoding: EncodingChoice,
    /// The server's longest line, once it has been asked.
    line_limit: Option<usize>,
    quiet: bool,
    screen: Screen,
    line: ProgressLine,
    input: InputProgress,
    totals: PushTotals,
    started: Instant,
    slowdown: Option<Slowdown>,
    given_advice: Vec<&'static str>,
}

impl Pusher {
    pub(super) fn new(
        args: &PushArgs,
        http: HttpClient,
        labels: String,
        input: InputProgress,
        stop: CancellationToken,
    ) -> Self {
        let screen = Screen::detect(false);
        let is_typed = args.files.is_empty() && io::stdin().is_terminal();
        Self {
            sender: PushSender::new(http.with_backfill(args.time.is_auto()), BACKOFF, args.retries, stop),
            labels,
            limits: BatchLimits {
                lines: MAX_BATCH_LINES,
                bytes: args.batch_kib as usize * 1024,
                max_age: args.batch_wait,
            },
            batch: LineBatch::new(),
            encoding: args.encoding,
            line_limit: None,
            quiet: args.quiet,
            screen,
            line: ProgressLine::start("pushing", args.quiet || is_typed),
            input,
            totals: PushTotals::default(),
            started: Instant::now(),
            slowdown: None,
            given_advice: Vec::new(),
        }
    }

    /// Adds an entry, and sends the batch if it is full.
    pub(super) async fn add(&mut self, time: Timestamp, text: Bytes) -> Result<(), Error> {
        self.batch.push_at(text, time);
        if self.batch.is_full(self.limits) { self.send().await } else { Ok(()) }
    }

    /// The moment at which [`Self::send`] is due.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.batch.deadline(self.limits)
    }

    /// Prints the summary. `outcome` is that of reading.
    pub(super) fn conclude(self, outcome: Result<(), Error>) -> Result<(), Error> {
        let summary = self.summary();
        drop(self.line);
        if !self.quiet || !self.totals.is_clean() || self.totals.cut > 0 {
            print_status(&summary);
        }

        outcome?;
        if self.totals.is_clean() { Ok(()) } else { Err(Error::AlreadyReported) }
    }

    /// The text to send for a line that exceeds the default limit of servers.
    pub(super) async fn fit_long_line(&mut self, name: &str, line: Line) -> Option<Bytes> {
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

    pub(super) fn report_unreadable(&mut self, name: &str, error: &io::Error) {
        self.totals.unreadable += 1;
        self.print_failure(&escape::message(&format!("{name}: {error}")));
    }

    pub(super) fn print_notice(&self, name: &str, text: &str) {
        print_status(&self.screen.err.warning(escape::message(&format!("{name}: {text}"))).to_string());
    }

    pub(super) async fn send(&mut self) -> Result<(), Error> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let lines = self.batch.lines();
        let bytes = self.batch.bytes();
        let body = self.batch.encode_and_clear(&self.labels)?;

        let palette = self.screen.err;
        let share = self.share();
        // Without a terminal the summary may be far away, as behind `tail -F`.
        let announces_slowdown = !self.quiet && !self.screen.err_is_terminal;
        let slowdown = &mut self.slowdown;
        let mut on_retry = |notice: RetryNotice<'_>| match notice {
            RetryNotice::Failed(text) => print_status(&palette.warning(escape::message(&text)).to_string()),
            RetryNotice::Slowed { text, error } => {
                progress::update(share, &text);
                if announces_slowdown && slowdown.is_none() {
                    print_status(&format!("{text}; lines are queued"));
                }
                *slowdown = Some(Slowdown { at: Instant::now(), text, hint: error.hint() });
            }
        };
        let outcome = self.sender.send(body, &mut on_retry).await;

        self.totals.batches += 1;
        self.totals.backfill_lines += self.sender.take_backfill_lines();
        self.record_deleted_lines();
        self.totals.dropped_lines += self.sender.take_dropped_lines();
        let stored = match outcome {
            PushOutcome::Accepted => lines,
            PushOutcome::Refused(error) => self.record_refusal(lines, &error, ""),
            PushOutcome::GivenUp(error) => self.record_refusal(lines, &error, "gave up; "),
        };
        self.totals.lines += stored;
        // The server does not tell the size of refused lines.
        self.totals.bytes += bytes * stored / lines;
        self.show_progress();
        Ok(())
    }

    /// Warns with the first such batch, because the summary may be far away.
    fn record_deleted_lines(&mut self) {
        let lines = self.sender.take_deleted_lines();
        if lines > 0 && self.totals.deleted_lines == 0 {
            print_status(&self.screen.err.warning(DELETED_LINES_ADVICE).to_string());
        }
        self.totals.deleted_lines += lines;
    }

    /// Returns the number of lines that are known to be stored. `prefix` precedes the sentence
    /// about the batch.
    fn record_refusal(&mut self, lines: u64, error: &PushError, prefix: &str) -> u64 {
        let refused = error.refused_lines.unwrap_or(lines).min(lines);
        self.totals.refused_batches += 1;
        self.totals.refused_lines += refused;
        self.totals.has_uncounted |= error.refused_lines.is_none();

        if let Some(advice) = error.backfill_advice {
            // The server's text has a sentence for each line, and the cause is the same for all.
            if !self.given_advice.contains(&advice) {
                self.given_advice.push(advice);
                self.print_failure(&format!("{}\n  {advice}", escape::message(&error.one_line())));
            }
        } else if self.totals.refused_batches <= MAX_PRINTED_REFUSALS {
            let reason = escape::message(&error.to_string());
            let lines = format_count(lines, "line");
            self.print_failure(&format!("{reason}\n  {prefix}this batch of {lines} is not stored, or only in part"));
        }
        lines - refused
    }

    fn print_failure(&self, text: &str) {
        print_status(&self.screen.err.failure(text).to_string());
    }

    fn share(&self) -> Option<Share> {
        // The text is exact for plain files. For packed or converted ones the reader bounds it.
        let read = self.input.read_bytes();
        let text = self.totals.bytes + self.totals.lines;
        let done = text.clamp(read.saturating_sub(MAX_READ_AHEAD_BYTES), read);
        self.input.total_bytes().map(|total| Share { done, total })
    }

    fn show_progress(&self) {
        let lines = format_count(self.totals.lines, "line");
        let text = match self.slowdown.as_ref().filter(|slowdown| slowdown.at.elapsed() < SLOWED_TIME) {
            Some(slowdown) => slowdown.text.clone(),
            None => {
                let rate = self.totals.bytes as f64 / self.started.elapsed().as_secs_f64().max(0.001);
                format!("pushed {lines} ({}), {}/s", format_bytes(self.totals.bytes), format_bytes(rate as u64))
            }
        };
        progress::update(self.share(), &text);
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

        if totals.backfill_lines > 0 {
            text.push_str(&format!("; {} as backfill, which no live tail shows", format_number(totals.backfill_lines)));
        }
        if totals.deleted_lines > 0 {
            let deleted = format!("; a delete request deletes {}", format_count(totals.deleted_lines, "line"));
            text.push_str(&palette.warning(deleted).to_string());
        }
        if totals.dropped_lines > 0 {
            text.push_str(&format!(
                "; {} dropped by the server's limits_config.drop",
                format_number(totals.dropped_lines)
            ));
        }
        if totals.has_uncounted {
            let refused = format!(
                "; not stored, or only in part: {} with {}",
                format_count(totals.refused_batches, "batch"),
                format_count(totals.refused_lines, "line")
            );
            text.push_str(&palette.failure(refused).to_string());
        } else if totals.refused_lines > 0 {
            let refused = format!("; {} rejected", format_count(totals.refused_lines, "line"));
            text.push_str(&palette.failure(refused).to_string());
        }
        if totals.unreadable > 0 {
            text.push_str(
                &palette.failure(format!("; {} not read whole", format_count(totals.unreadable, "input"))).to_string(),
            );
        }
        if totals.cut > 0 {
            text.push_str(&palette.warning(format!("; {} cut", format_count(totals.cut, "line"))).to_string());
        }
        if totals.too_long > 0 {
            text.push_str(
                &palette.failure(format!("; {} too long", format_count(totals.too_long, "line"))).to_string(),
            );
        }
        if let Some(Slowdown { text: slowed, hint, .. }) = &self.slowdown {
            text.push_str(&palette.dim(format!("; {slowed}{hint}")).to_string());
        }
        text
    }
}
