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

use crate::capture::failure::Failure;
use crate::capture::open::{Opening, serve};

const TALKERS: usize = 5;

/// The figures of one moment, with the rows that show them.
struct Sample {
    at: Instant,
    rows: Vec<String>,
    metrics: Metrics,
}

/// `before` is of about `seconds` earlier.
fn rows(now: &Metrics, before: &Metrics, seconds: f64, patterns: usize) -> Vec<String> {
    let rate = |now: u64, before: u64| (now.saturating_sub(before) as f64 / seconds).ceil() as u64;
    let cap = if now.stats.disk_cap == 0 { String::new() } else { format!(" / {}", size(now.stats.disk_cap)) };
    let figures = [
        format!("Connections:  {}", now.active_pushes),
        format!("Logs/sec:     {}", number(rate(now.stats.lines_written, before.stats.lines_written))),
        format!("Bytes/sec:    {}", size(rate(now.stats.bytes_written, before.stats.bytes_written))),
        format!("Disk used:    {}{cap}", size(now.stats.disk_usage)),
        format!(
            "Dropped:      {}{}",
            number(now.dropped),
            if now.dropped > 0 { " (refused; senders retry)" } else { "" }
        ),
        format!(
            "Redact:       {}",
            if patterns == 0 {
                "OFF; lines may hold secrets".to_owned()
            } else {
                format!("on ({})", count(patterns as u64, "pattern"))
            }
        ),
    ];
    let mut talkers: Vec<_> = now
        .talkers
        .iter()
        .map(|(name, lines)| (rate(*lines, before.talkers.get(name).copied().unwrap_or(0)), *lines, name))
        .collect();
    talkers.sort_by_key(|(rate, lines, _)| std::cmp::Reverse((*rate, *lines)));
    let talkers = talkers.into_iter().take(TALKERS).map(|(rate, lines, name)| {
        format!(
            " {name:18.18} {}",
            if rate > 0 { format!("{}/s", number(rate)) } else { format!("{} total", number(lines)) }
        )
    });
    let right = ["Top talkers".to_owned()].into_iter().chain(talkers).chain(std::iter::repeat(String::new()));
    figures.iter().zip(right).map(|(left, right)| format!(" {left:44}{right}")).collect()
}

/// Runs until the user leaves the viewer.
pub(super) async fn show(receiver: &Arc<Receiver>, address: &str, dir: &Path, is_logtap: bool) -> Result<(), Failure> {
    let (title, receiver) = (format!("Receiving on {address}, writing to {}", dir.display()), Arc::clone(receiver));
    let first = receiver.metrics();
    let (max_bytes, patterns) = (first.stats.disk_cap, receiver.redaction_patterns());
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
            Some(cause) => format!("Pushes are refused: {cause}"),
            None => title.clone(),
        };
        [heading].into_iter().chain(last.rows.clone()).chain([String::new()]).collect()
    };

    let viewer = Some(Options { is_logtap, panel: Some(Box::new(panel)), ..Options::new(Route::default()) });
    let (capture, listen) = (Capture::open(dir)?, ListenAddr { host: "127.0.0.1".to_owned(), port: 0 });
    Box::pin(serve(Opening {
        capture,
        filter: Filter::default(),
        faults: Faults::default(),
        pace: None,
        listen,
        max_bytes,
        viewer,
    }))
    .await
}
