//! The sending half of `push`: batches, retries, refusals and totals.

use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tailwater_client::HttpClient;
use tailwater_client::push::batch::{BatchLimits, LineBatch};
use tailwater_client::push::sender::{PushOutcome, PushSender};
use tailwater_model::format::{format_bytes, format_count, format_duration, format_number};
use tailwater_model::{Backoff, Timestamp};
use tailwater_source::lines::{EncodingChoice, Line};
use tailwater_terminal::{Screen, escape, print_status};
use tokio_util::sync::CancellationToken;

use super::input::InputProgress;
use super::{DEFAULT_LINE_LIMIT, MAX_LINE_BYTES, PushArgs};
use crate::error::Error;

const MAX_BATCH_LINES: usize = 10_000;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
/// Later refusals are only counted.
const MAX_PRINTED_REFUSALS: u64 = 5;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));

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
    shows_progress: bool,
    input: InputProgress,
    totals: PushTotals,
    started: Instant,
    progress_shown_at: Option<Instant>,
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
        Self {
            sender: PushSender::new(http, BACKOFF, args.retries, stop),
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
            shows_progress: screen.err_is_terminal && !args.quiet,
            input,
            totals: PushTotals::default(),
            started: Instant::now(),
            progress_shown_at: None,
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
        if !self.quiet || !self.totals.is_clean() || self.totals.cut > 0 {
            self.clear_progress();
            print_status(&self.summary());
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

    pub(super) fn print_notice(&self, name: &str, text: &str) {
        self.clear_progress();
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
        let share =
            self.input.total_bytes().map(|total| format!("{} % · ", self.input.read_bytes() * 100 / total.max(1)));
        let share = share.unwrap_or_default();
        let text = format!(
            "\r\u{1b}[2K{share}{} · {} · {}/s",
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

fn clear_line() {
    let mut err = io::stderr().lock();
    let _closed = err.write_all(b"\r\x1b[2K").and_then(|()| err.flush());
}
