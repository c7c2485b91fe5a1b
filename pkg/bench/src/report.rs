//! Report of a benchmark, as a table and as JSON.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;
use tailwater_model::format::{format_bytes, format_count, format_duration, format_number};
use tailwater_terminal::escape;
use tailwater_terminal::style::Palette;

/// The whole report. Field names are part of the JSON format. Their suffixes name the units.
#[derive(Debug, Serialize)]
pub struct Report {
    /// URL of the server.
    pub(crate) addr: String,
    /// Value of the label `bench`, which identifies the run.
    pub(crate) tag: String,
    pub(crate) load: LoadReport,
    pub(crate) push: PushReport,
    /// Tails that read as fast as they can.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tails: Option<TailsReport>,
    /// Tails that pause after every frame.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) slow_tails: Option<TailsReport>,
    /// Tails that received no lines.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) idle_tails: Option<IdleTailsReport>,
    /// Times of `--query`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) query: Option<QueryReport>,
    /// Usage from the first push to the last line. `None` without `--pid`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) server: Option<ServerUsageReport>,
    /// CPU time of the benchmark process, over the same period.
    pub(crate) own_cpu_seconds: Option<f64>,
}

/// Options of the run.
#[derive(Debug, Serialize)]
pub(crate) struct LoadReport {
    pub(crate) streams: u32,
    pub(crate) tenants: u32,
    pub(crate) connections: u32,
    /// Lines per push.
    pub(crate) batch: u32,
    /// Bytes per line.
    pub(crate) size: usize,
    /// Lines per second. `None` if the load had no fixed rate.
    pub(crate) rate: Option<u32>,
    pub(crate) duration_seconds: f64,
    /// `protobuf` or `json`.
    pub(crate) format: &'static str,
    /// Seconds that the tails waited for late lines.
    pub(crate) delay_for: u8,
    /// Tails that were opened and never read.
    pub(crate) stuck_tails: u32,
    /// Tails with a filter that no line passes.
    pub(crate) filter_tails: u32,
}

/// Results of the pushes.
#[derive(Debug, Serialize)]
pub(crate) struct PushReport {
    /// Acknowledged lines.
    pub(crate) accepted: u64,
    /// Lines that were not acknowledged.
    pub(crate) refused: u64,
    /// Lines that were due but could not be sent in time.
    pub(crate) late: u64,
    /// Acknowledged lines.
    pub(crate) lines_per_second: f64,
    /// Acknowledged bytes of lines.
    pub(crate) bytes_per_second: f64,
    /// Time until the last acknowledgement.
    pub(crate) seconds: f64,
    /// From the due time of a push until its acknowledgement.
    pub(crate) latency: LatencyReport,
    /// Reasons of refusals and the number of their lines.
    pub(crate) reasons: BTreeMap<String, u64>,
}

/// Totals of several tails.
#[derive(Debug, Default, Serialize)]
pub(crate) struct TailsReport {
    /// Number of tails.
    pub(crate) count: u32,
    /// Received lines, including duplicates.
    pub(crate) delivered: u64,
    /// Frames with lines.
    pub(crate) frames: u64,
    /// Bytes of these frames.
    pub(crate) bytes: u64,
    /// Acknowledged lines that were neither received nor reported as dropped.
    pub(crate) lost: u64,
    /// Lines that the server reported as dropped.
    pub(crate) dropped_and_told: u64,
    /// Lines received again.
    pub(crate) duplicates: u64,
    /// Lines received after a later line of the same stream.
    pub(crate) out_of_order: u64,
    /// Lines received although their push was not acknowledged.
    pub(crate) unacknowledged: u64,
    /// Damaged lines.
    pub(crate) broken: u64,
    /// Longest time without a line on any tail while lines were pushed, counted from the first
    /// line.
    pub(crate) longest_silence_ms: f64,
    /// Reasons why the server closed tails, and the number of these tails.
    pub(crate) closed: BTreeMap<String, u32>,
    /// From the due time of a line until its frame was read.
    pub(crate) latency: LatencyReport,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct LatencyReport {
    pub(crate) p50_ms: f64,
    pub(crate) p90_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) p99_9_ms: f64,
    pub(crate) max_ms: f64,
}

#[derive(Debug, Serialize)]
pub(crate) struct IdleTailsReport {
    /// Number of tails.
    pub(crate) count: u32,
    /// The server's memory per tail. `None` without `--pid`.
    pub(crate) resident_bytes_each: Option<u64>,
}

#[derive(Debug, Serialize)]
pub(crate) struct QueryReport {
    pub(crate) first_seconds: f64,
    /// Median of five runs, the first included.
    pub(crate) median_seconds: f64,
}

#[derive(Debug, Serialize)]
pub(crate) struct ServerUsageReport {
    /// User and kernel time.
    pub(crate) cpu_seconds: f64,
    pub(crate) cpu_us_per_push: Option<f64>,
    pub(crate) cpu_us_per_pushed_line: Option<f64>,
    /// Per line received by any tail.
    pub(crate) cpu_us_per_delivered_line: Option<f64>,
    /// Memory at the end of the run.
    pub(crate) resident_bytes: u64,
    /// Maximum since the start of the server, where the system tells it.
    pub(crate) peak_bytes: Option<u64>,
}

impl From<&Histogram<u64>> for LatencyReport {
    fn from(micros: &Histogram<u64>) -> Self {
        if micros.is_empty() {
            return Self::default();
        }

        let quantile_ms = |quantile: f64| micros.value_at_quantile(quantile) as f64 / 1000.0;
        Self {
            p50_ms: quantile_ms(0.5),
            p90_ms: quantile_ms(0.9),
            p99_ms: quantile_ms(0.99),
            p99_9_ms: quantile_ms(0.999),
            max_ms: micros.max() as f64 / 1000.0,
        }
    }
}

impl Report {
    /// Returns true if every acknowledged line arrived once, in order and undamaged.
    pub fn is_clean(&self) -> bool {
        let tails_are_clean = self.tails.as_ref().is_none_or(TailsReport::is_clean);
        let slow_tails_are_clean = self.slow_tails.as_ref().is_none_or(TailsReport::accounts_for_each_line);

        // Without a fixed rate, refusals due to rate limits are expected.
        let has_refusals = self.push.refused > 0 && self.load.rate.is_some();
        let has_no_lines = self.push.accepted == 0 && self.load.duration_seconds > 0.0;

        tails_are_clean && slow_tails_are_clean && self.push.late == 0 && !has_refusals && !has_no_lines
    }

    /// The report for people.
    pub fn table(&self, palette: Palette) -> String {
        let mut out = String::new();
        let mut row = |name: &str, text: &str| {
            let _infallible = writeln!(out, "  {} {text}", palette.bold(format!("{name:<9}")));
        };

        if self.load.duration_seconds > 0.0 {
            self.load_rows(palette, &mut row);
        }

        for (name, tails) in [("tails", &self.tails), ("slow", &self.slow_tails)] {
            let Some(tails) = tails else { continue };
            for (index, line) in tails.rows(palette).iter().enumerate() {
                row(if index == 0 { name } else { "" }, line);
            }
        }

        if self.load.stuck_tails > 0 {
            row("stuck", &format!("{} opened and never read", format_count(self.load.stuck_tails.into(), "tail")));
        }
        if self.load.filter_tails > 0 {
            let tails = format_count(self.load.filter_tails.into(), "tail");
            row("filter", &format!("{tails} whose filters no line passes"));
        }
        if let Some(idle) = &self.idle_tails {
            let each = idle.resident_bytes_each.map_or_else(
                || "memory unknown without --pid".to_owned(),
                |bytes| format!("{} of the server's memory each", format_bytes(bytes)),
            );
            row("idle", &format!("{} · {each}", format_count(idle.count.into(), "tail")));
        }

        if let Some(query) = &self.query {
            let first = format_seconds(query.first_seconds);
            let median = format_seconds(query.median_seconds);
            row("query", &format!("first {first} · median {median}"));
        }

        if let Some(server) = &self.server {
            row("server", &server.text());
        }
        if let Some(seconds) = self.own_cpu_seconds {
            row("bench", &format!("{seconds:.2} s CPU of its own"));
        }
        out
    }

    fn load_rows(&self, palette: Palette, row: &mut impl FnMut(&str, &str)) {
        let load = &self.load;
        let rate = load.rate.map_or_else(|| "flat out".to_owned(), |r| format!("{} lines/s", format_number(r.into())));
        let tenants = if load.tenants > 1 { format!(" in each of {} tenants", load.tenants) } else { String::new() };
        row(
            "load",
            &format!(
                "{rate} for {} · {} · {} · {} · {} B a line · {}",
                format_seconds(load.duration_seconds),
                format_count(load.streams.into(), "stream") + &tenants,
                format_count(load.connections.into(), "connection"),
                format_count(load.batch.into(), "line") + " a push",
                load.size,
                load.format,
            ),
        );

        let push = &self.push;
        let refused = format_problems(palette, push.refused, "refused");
        let mut text = format!(
            "{} in {} = {} lines/s, {}/s · {refused}",
            format_count(push.accepted, "line"),
            format_seconds(push.seconds),
            format_number(push.lines_per_second as u64),
            format_bytes(push.bytes_per_second as u64),
        );
        if push.late > 0 {
            let _infallible = write!(text, " · {}", format_problems(palette, push.late, "not sent in time"));
        }
        row("pushed", &text);
        row("", &format!("acknowledged after {}", push.latency.text()));

        for (reason, lines) in &push.reasons {
            let text = format!("{}: {}", format_count(*lines, "line"), escape::message(reason));
            row("", &palette.failure(text).to_string());
        }
    }
}

impl ServerUsageReport {
    fn text(&self) -> String {
        let mut parts = vec![format!("{:.2} s CPU", self.cpu_seconds)];
        if let Some(micros) = self.cpu_us_per_pushed_line {
            parts.push(format!("{micros:.2} µs per pushed line"));
        }
        if let Some(micros) = self.cpu_us_per_delivered_line {
            parts.push(format!("{micros:.2} µs per delivered line"));
        }
        if let Some(micros) = self.cpu_us_per_push {
            parts.push(format!("{micros:.0} µs per push"));
        }

        let resident = format_bytes(self.resident_bytes);
        parts.push(match self.peak_bytes {
            Some(peak) => format!("{resident} memory, peak {} since its start", format_bytes(peak)),
            None => format!("{resident} memory"),
        });
        parts.join(" · ")
    }
}

impl TailsReport {
    /// Returns true if each line arrived once and undamaged, or was reported as dropped.
    fn accounts_for_each_line(&self) -> bool {
        self.lost == 0 && self.duplicates == 0 && self.broken == 0
    }

    fn is_clean(&self) -> bool {
        self.accounts_for_each_line() && self.out_of_order == 0 && self.dropped_and_told == 0 && self.closed.is_empty()
    }

    fn rows(&self, palette: Palette) -> Vec<String> {
        let mut rows = vec![
            format!(
                "{} · {} delivered in {} · {} · {} · {}",
                format_count(self.count.into(), "tail"),
                format_count(self.delivered, "line"),
                format_count(self.frames, "frame"),
                format_problems(palette, self.lost, "lost"),
                format_problems(palette, self.duplicates, "duplicated"),
                format_problems(palette, self.out_of_order, "out of order"),
            ),
            format!(
                "received after {} · longest silence {}",
                self.latency.text(),
                format_seconds(self.longest_silence_ms / 1000.0)
            ),
        ];

        let rare = [
            (self.dropped_and_told, "reported as dropped by the server"),
            (self.unacknowledged, "received although their push was not acknowledged"),
            (self.broken, "damaged"),
        ];
        for (count, what) in rare {
            if count > 0 {
                rows.push(format_problems(palette, count, what));
            }
        }

        for (reason, tails) in &self.closed {
            let tails = format_count((*tails).into(), "tail");
            let text = format!("{tails} closed by the server: {}", escape::message(reason));
            rows.push(palette.failure(text).to_string());
        }
        rows
    }
}

impl LatencyReport {
    fn text(&self) -> String {
        let ms = |value: f64| format_seconds(value / 1000.0);
        format!(
            "p50 {} · p90 {} · p99 {} · p99.9 {} · max {}",
            ms(self.p50_ms),
            ms(self.p90_ms),
            ms(self.p99_ms),
            ms(self.p99_9_ms),
            ms(self.max_ms)
        )
    }
}

fn format_seconds(seconds: f64) -> String {
    format_duration(Duration::from_secs_f64(seconds))
}

/// Formats a number that should be zero.
fn format_problems(palette: Palette, number: u64, what: &str) -> String {
    let text = format!("{} {what}", format_number(number));
    if number == 0 { palette.good(text).to_string() } else { palette.failure(text).to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::report;

    #[test]
    fn report_table_shows_all_results() {
        let text = report().table(Palette::new(false));
        for expected in [
            "1000 lines/s for 10.0 s · 2 streams · 1 connection · 10 lines a push · 180 B a line · protobuf",
            "10,000 lines in 10.0 s = 1000 lines/s, 175.8 KiB/s · 0 refused",
            "1 tail · 10,000 lines delivered in 1000 frames · 0 lost · 0 duplicated · 0 out of order",
            "p50 501 µs · p90",
            "100 tails · 12.0 KiB of the server's memory each",
            "0.50 s CPU · 50.00 µs per pushed line · 50.00 µs per delivered line · 500 µs per push",
            "10.0 MiB memory, peak 20.0 MiB",
        ] {
            assert!(text.contains(expected), "{expected}\n{text}");
        }
    }

    #[test]
    fn any_delivery_problem_fails_the_run() {
        assert!(report().is_clean());
        type Spoil = fn(&mut Report);
        let spoils: [Spoil; 7] = [
            |r| r.tails.as_mut().unwrap().lost = 1,
            |r| r.tails.as_mut().unwrap().duplicates = 1,
            |r| r.tails.as_mut().unwrap().out_of_order = 1,
            |r| r.slow_tails = Some(TailsReport { lost: 1, ..TailsReport::default() }),
            |r| r.push.late = 1,
            |r| r.push.accepted = 0,
            |r| r.push.refused = 1,
        ];
        for spoil in spoils {
            let mut spoilt = report();
            spoil(&mut spoilt);
            assert!(!spoilt.is_clean());
        }
    }

    #[test]
    fn json_report_holds_numbers() {
        let json = serde_json::to_value(report()).unwrap();
        assert_eq!(json["tails"]["lost"], 0);
        assert_eq!(json["load"]["rate"], 1000);
        assert!(json.get("slow_tails").is_none());
        assert!((json["tails"]["latency"]["p50_ms"].as_f64().unwrap() - 0.5).abs() < 0.01);
    }
}
