//! Faults that `open --inject` adds to a capture, to practise on.

use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use tailwater_model::format::capture::number;

use crate::format::entry::{Entry, Stream};
use crate::read::bounds::parse_time;
use crate::read::scan::ALL_CORES;
use crate::write::staged::NewCapture;
use crate::{Batch, Capture, Error, Filter};

const LABEL: &str = "_injected";
const SPIKE_LINES: [&str; 3] = ["error: connection timeout", "error: 503 service unavailable", "panic: runtime error"];
const SLOW_MARK: &str = " [SLOW: 5.2s]";

/// Faults, and the time in which they apply. The default has none.
#[derive(Debug, Default)]
pub struct Faults {
    given: usize,
    has_error_spike: bool,
    down: Vec<String>,
    slow: Vec<String>,
    window: Range<i64>,
}

/// The result of `open --inject-out`.
#[derive(Debug, Serialize)]
pub struct Injected {
    source: String,
    output: String,
    original_lines: u64,
    injected_lines: i64,
    total_lines: u64,
    faults_applied: usize,
}

impl fmt::Display for Injected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let total = number(self.total_lines);
        let original = number(self.original_lines);
        writeln!(f, "Wrote {total} lines to {}: {original} original, {:+} by faults", self.output, self.injected_lines)
    }
}

impl Faults {
    /// Parses the flags. Without `at`, the faults begin with the first line.
    ///
    /// # Errors
    /// A fault is unknown, or the time is invalid.
    pub fn new(faults: &[String], at: Option<&str>, duration: Duration, capture: &Capture) -> Result<Self, Error> {
        let mut parsed = Self { given: faults.len(), ..Self::default() };
        for fault in faults {
            match fault.split_once('=').filter(|(_, app)| !app.is_empty()) {
                None if fault == "error-spike" => parsed.has_error_spike = true,
                Some(("service-down", app)) => parsed.down.push(app.to_owned()),
                Some(("latency-spike", app)) => parsed.slow.push(app.to_owned()),
                _ => {
                    return Err(Error::usage(format!(
                        "--inject {fault:?}: write error-spike, service-down=APP or latency-spike=APP"
                    )));
                }
            }
        }

        if !faults.is_empty() {
            let start = match at {
                Some(at) => parse_time("--at", at, capture)?,
                None => capture.data_period()?.first().unwrap_or_default().timestamp(),
            };
            parsed.window = start.nanos()..start.saturating_add(duration).nanos();
        }
        Ok(parsed)
    }

    /// Passes on what becomes of an entry.
    pub(crate) fn apply(&self, entry: &Entry<'_>, each: &mut impl FnMut(&Entry<'_>)) {
        if !self.window.contains(&entry.time.nanos) {
            return each(entry);
        }

        let is_among = |apps: &[String]| apps.iter().any(|app| entry.stream.labels.get("app") == Some(app));
        if is_among(&self.down) {
            return;
        }

        let marked = || -> Arc<Stream> {
            let labels = entry.stream.labels.iter().chain([(LABEL, "true")]);
            Stream::new(labels.map(|(name, value)| (name.into(), value.into())).collect())
        };
        if is_among(&self.slow) {
            each(&Entry { stream: &marked(), line: &format!("{}{SLOW_MARK}", entry.line), ..*entry });
        } else {
            each(entry);
        }

        if self.has_error_spike {
            let stream = marked();
            for line in SPIKE_LINES {
                each(&Entry { time: entry.time, stream: &stream, line, meta: &[] });
            }
        }
    }
}

/// One chunk with its faults.
#[derive(Default)]
struct InjectedChunk {
    original_lines: u64,
    batch: Batch,
}

impl Capture {
    /// Writes the selected entries with the faults as a new capture.
    ///
    /// # Errors
    /// The target holds a capture, or cannot be written.
    pub fn inject(&self, filter: &Filter, faults: &Faults, target: &Path) -> Result<Injected, Error> {
        let mut new = NewCapture::new(target)?;
        let mut original_lines = 0;

        let collect = |chunk: &mut InjectedChunk, entry: &Entry<'_>| {
            chunk.original_lines += 1;
            faults.apply(entry, &mut |entry| chunk.batch.push(entry));
        };
        self.scan(filter, &self.selected_files(filter), ALL_CORES, collect, |part| {
            original_lines += part.value.original_lines;
            new.append("injected-000.jsonl", &part.value.batch)
        })?;

        let total_lines = new.publish(self.derived_metadata())?.total.lines;
        Ok(Injected {
            source: self.shown.clone(),
            output: target.display().to_string(),
            original_lines,
            injected_lines: total_lines as i64 - original_lines as i64,
            total_lines,
            faults_applied: faults.given,
        })
    }
}
