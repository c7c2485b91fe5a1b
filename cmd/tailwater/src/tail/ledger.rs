//! Counts the lines that a tail received and missed.

use std::time::{Duration, Instant};

use tailwater_model::format::{format_bytes, format_count, format_duration, format_number};

use crate::terminal::style::Palette;

/// Counters since the start of a tail.
#[derive(Clone, Debug)]
pub(crate) struct Ledger {
    /// Printed lines.
    pub(crate) lines: u64,
    /// Bytes of the printed lines.
    pub(crate) bytes: u64,
    /// Lines that the server reported as dropped.
    pub(crate) dropped: u64,
    /// The server could not read some of those lines, so that there may be more.
    pub(crate) has_uncounted: bool,
    /// Reopened connections.
    pub(crate) reconnects: u64,
    /// Lines that a new connection repeated and that were skipped.
    pub(crate) repeats: u64,
    /// New connections and notices after which lines may be missing.
    pub(crate) gaps: u64,
    started: Instant,
}

impl Ledger {
    pub(crate) fn new() -> Self {
        Self {
            lines: 0,
            bytes: 0,
            dropped: 0,
            has_uncounted: false,
            reconnects: 0,
            repeats: 0,
            gaps: 0,
            started: Instant::now(),
        }
    }

    /// Formats the counters in one line.
    pub(crate) fn summary(&self, palette: Palette) -> String {
        self.summary_after(self.started.elapsed(), palette)
    }

    fn summary_after(&self, length: Duration, palette: Palette) -> String {
        let rate = self.lines as f64 / length.as_secs_f64().max(0.001);
        let rate = if rate < 100.0 { format!("{rate:.1}") } else { format_number(rate as u64) };
        let mut parts = vec![
            palette.bold(format_count(self.lines, "line")).to_string(),
            format_bytes(self.bytes),
            format!("in {}", format_duration(length)),
            format!("{rate} lines/s"),
        ];
        let bound = if self.has_uncounted { "at least " } else { "" };
        let dropped = format!("{bound}{} dropped", format_number(self.dropped));
        parts.push(if self.dropped == 0 {
            palette.good(dropped).to_string()
        } else {
            palette.failure(dropped).to_string()
        });
        parts.push(format_count(self.reconnects, "reconnect"));
        if self.repeats > 0 {
            parts.push(format!("{} skipped", format_count(self.repeats, "repeat")));
        }
        if self.gaps > 0 {
            parts.push(palette.failure(format_count(self.gaps, "possible gap")).to_string());
        }
        format!("{} {}", palette.dim("ledger:"), parts.join(&palette.dim(" · ").to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ledger_summary_counts_received_and_missing_lines() {
        let mut ledger = Ledger { lines: 1500, bytes: 2048, ..Ledger::new() };
        let plain = Palette::new(false);
        assert_eq!(
            ledger.summary_after(Duration::from_secs(10), plain),
            "ledger: 1500 lines · 2.0 KiB · in 10.0 s · 150 lines/s · 0 dropped · 0 reconnects"
        );
        ledger.dropped = 7;
        ledger.reconnects = 1;
        ledger.repeats = 2;
        ledger.gaps = 1;
        let text = ledger.summary_after(Duration::from_secs(10), plain);
        assert!(text.ends_with("7 dropped · 1 reconnect · 2 repeats skipped · 1 possible gap"), "{text}");
    }
}
