//! The viewer of a receiver: its figures and top talkers above the lines of its capture.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use tailwater_capture::{Capture, Faults, Filter};
use tailwater_model::format::capture::{count, number, size};
use tailwater_net::ListenAddr;
use tailwater_recorder::{Metrics, Receiver};
use tailwater_viewer::{Options, Route};

use crate::capture::error::CommandError;
use crate::capture::open::{Opening, serve};

const TALKERS: usize = 5;

/// The figures of one moment, with the rows that show them.
struct Sample {
    at: Instant,
    rows: Vec<String>,
    metrics: Metrics,
}

/// A source of lines.
struct Talker<'a> {
    name: &'a str,
    lines_per_second: u64,
    lines: u64,
}

/// Formats the figures beside the top talkers. `before` is of about `seconds` earlier.
fn rows(now: &Metrics, before: &Metrics, seconds: f64, patterns: usize) -> Vec<String> {
    let rate = |now: u64, before: u64| (now.saturating_sub(before) as f64 / seconds).ceil() as u64;
    let cap = if now.stats.disk_cap == 0 { String::new() } else { format!(" / {}", size(now.stats.disk_cap)) };
    let dropped_note = if now.dropped > 0 { " (rejected; senders retry)" } else { "" };
    let redaction = match patterns {
        0 => "OFF; lines may hold secrets".to_owned(),
        _ => format!("on ({})", count(patterns as u64, "pattern")),
    };
    let figures = [
        format!("Connections:  {}", now.active_pushes),
        format!("Logs/sec:     {}", number(rate(now.stats.lines_written, before.stats.lines_written))),
        format!("Bytes/sec:    {}", size(rate(now.stats.bytes_written, before.stats.bytes_written))),
        format!("Disk used:    {}{cap}", size(now.stats.disk_usage)),
        format!("Dropped:      {}{dropped_note}", number(now.dropped)),
        format!("Redact:       {redaction}"),
    ];

    let mut talkers = Vec::new();
    for (name, &lines) in &now.talkers {
        let lines_before = before.talkers.get(name).copied().unwrap_or(0);
        talkers.push(Talker { name, lines_per_second: rate(lines, lines_before), lines });
    }
    talkers.sort_by_key(|talker| std::cmp::Reverse((talker.lines_per_second, talker.lines)));

    let mut right_column = vec!["Top talkers".to_owned()];
    for Talker { name, lines_per_second, lines } in talkers.into_iter().take(TALKERS) {
        let amount = match lines_per_second {
            0 => format!("{} total", number(lines)),
            _ => format!("{}/s", number(lines_per_second)),
        };
        right_column.push(format!(" {name:18.18} {amount}"));
    }
    right_column.resize(figures.len(), String::new());

    figures.iter().zip(right_column).map(|(left, right)| format!(" {left:44}{right}")).collect()
}

/// Runs until the user leaves the viewer.
pub(super) async fn show(
    receiver: &Arc<Receiver>,
    address: &str,
    dir: &Path,
    is_logtap: bool,
) -> Result<(), CommandError> {
    let title = format!("Receiving on {address}, writing to {}", dir.display());
    let receiver = Arc::clone(receiver);
    let patterns = receiver.redaction_patterns();
    let first = receiver.metrics();
    let max_bytes = first.stats.disk_cap;

    let last = Mutex::new(Sample { at: Instant::now(), rows: rows(&first, &first, 1.0, patterns), metrics: first });
    let panel = move || {
        let mut last = last.lock();
        let elapsed = last.at.elapsed();
        if elapsed.as_secs() >= 1 {
            let metrics = receiver.metrics();
            let rows = rows(&metrics, &last.metrics, elapsed.as_secs_f64(), patterns);
            *last = Sample { at: Instant::now(), rows, metrics };
        }

        let heading = match &last.metrics.failure {
            Some(cause) => format!("Pushes are rejected: {cause}"),
            None => title.clone(),
        };
        [heading].into_iter().chain(last.rows.clone()).chain([String::new()]).collect()
    };

    let viewer = Some(Options { is_logtap, panel: Some(Box::new(panel)), ..Options::new(Route::default()) });
    let opening = Opening {
        capture: Capture::open(dir)?,
        filter: Filter::default(),
        faults: Faults::default(),
        pace: None,
        listen: ListenAddr { host: "127.0.0.1".to_owned(), port: 0 },
        max_bytes,
        viewer,
    };
    Box::pin(serve(opening)).await
}
