//! The lines of a request with their times since the first.

use std::collections::HashSet;
use std::io::{self, Write};
use std::time::Duration;

use tailwater_client::response::LogEntry;
use tailwater_client::tail::writer::EntryWriter;
use tailwater_explore::level::{self, Level};
use tailwater_model::Timestamp;
use tailwater_model::format::{format_count, format_duration};
use tailwater_terminal::escape;
use tailwater_terminal::render::{cut_to_cells, source_name};
use tailwater_terminal::style::{Palette, SourceColours};
use unicode_width::UnicodeWidthStr as _;

const OFFSET_CELLS: usize = 8;
const MAX_SOURCE_CELLS: usize = 32;
const LEVEL_CELLS: usize = 5;
/// Lines with equal whole seconds are numbered in nanoseconds.
const WHOLE_SECOND_NANOS: i64 = 100_000;
const ZONE_STEP_SECONDS: u64 = 30 * 60;
const ZONE_TOLERANCE_SECONDS: u64 = 10;

pub(super) struct Timeline {
    palette: Palette,
    colours: SourceColours,
    source_cells: usize,
    first: Option<Timestamp>,
    slowest: Option<Step>,
}

/// The pause before a line.
#[derive(Clone, Copy)]
struct Step {
    /// Time of the line.
    end: Timestamp,
    pause: Duration,
}

impl Step {
    /// Returns true if the line before it has only whole seconds, and may have been the later one.
    fn may_be_rounding(self) -> bool {
        let start = self.end.saturating_sub(self.pause);
        self.pause.as_secs() == 0 && start.nanos().rem_euclid(1_000_000_000) < WHOLE_SECOND_NANOS
    }

    /// Returns true if it is about as long as the difference between two time zones.
    fn may_be_zone(self) -> bool {
        let seconds = self.pause.as_secs() + ZONE_TOLERANCE_SECONDS;
        seconds >= ZONE_STEP_SECONDS && seconds % ZONE_STEP_SECONDS <= 2 * ZONE_TOLERANCE_SECONDS
    }
}

fn format_pause(duration: Duration) -> String {
    if duration.as_secs() < 10 {
        format!("{} ms", (duration.as_micros() + 500) / 1000)
    } else {
        format_duration(duration)
    }
}

impl Timeline {
    pub(super) fn new(palette: Palette) -> Self {
        Self { palette, colours: SourceColours::default(), source_cells: 0, first: None, slowest: None }
    }

    /// Writes the summary of `entries`, which are sorted by time, and finds their slowest step.
    pub(super) fn write_heading(&mut self, out: &mut impl Write, id: &str, entries: &[LogEntry]) -> io::Result<()> {
        let steps = entries
            .windows(2)
            .map(|pair| Step { end: pair[1].timestamp, pause: pair[1].timestamp.since(pair[0].timestamp) });
        let total = steps.clone().map(|step| step.pause).sum();
        let slowest = steps.filter(|step| !step.may_be_rounding()).max_by_key(|step| step.pause);
        self.slowest = slowest.filter(|step| entries.len() > 2 && step.pause.as_millis() > 0);

        let services: HashSet<_> = entries.iter().map(|entry| source_name(&entry.labels)).collect();
        let errors = entries
            .iter()
            .filter(|entry| level::of_entry(&entry.labels, &entry.line).is_at_least(Level::Error))
            .count();
        let mut parts = vec![
            format_count(entries.len() as u64, "line"),
            format_count(services.len() as u64, "service"),
            format_pause(total),
        ];
        if errors > 0 {
            parts.push(self.palette.failure(format_count(errors as u64, "error")).to_string());
        }

        writeln!(out, "request {}   {}\n", self.palette.bold(escape::one_line(id)), parts.join(", "))
    }
}

impl EntryWriter for Timeline {
    fn widen_source_column(&mut self, entries: &[LogEntry]) {
        let widths = entries.iter().map(|entry| source_name(&entry.labels).width());
        self.source_cells = widths.fold(self.source_cells, usize::max).min(MAX_SOURCE_CELLS);
    }

    fn write(&mut self, out: &mut impl Write, entry: &LogEntry) -> io::Result<()> {
        let palette = self.palette;
        let name = cut_to_cells(&source_name(&entry.labels), MAX_SOURCE_CELLS);
        let level = level::of_entry(&entry.labels, &entry.line);

        let time = entry.timestamp;
        let first = *self.first.get_or_insert(time);
        let offset = if time < first {
            format!("-{}", format_pause(first.since(time)))
        } else {
            format!("+{}", format_pause(time.since(first)))
        };

        let mut text = String::new();
        escape::display(entry.line.trim_end(), OFFSET_CELLS + self.source_cells + LEVEL_CELLS + 6, &mut text);
        let (line, rest) = text.split_at(text.find('\n').unwrap_or(text.len()));

        let mut note = String::new();
        if let Some(step) = self.slowest.take_if(|step| step.end == time) {
            let pause = format_pause(step.pause);
            let doubt = if step.may_be_zone() { "; or was a log read in the wrong --input-zone?" } else { "" };
            note = palette.warning(format!("  ← slowest step: {pause} before this line{doubt}")).to_string();
        }

        writeln!(
            out,
            " {} {}{}  {}  {}{}{}",
            palette.dim(format!("{offset:OFFSET_CELLS$}")),
            palette.source(self.colours.colour_of(&name), &name),
            " ".repeat(self.source_cells.saturating_sub(name.width())),
            palette.level(level, format!("{:LEVEL_CELLS$}", level::tag(level))),
            palette.line(level, line),
            note,
            palette.line(level, rest),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_may_come_from_rounding_or_zones() {
        let step = |start_ms: i64, pause_ms| Step {
            end: Timestamp((start_ms + pause_ms) * 1_000_000),
            pause: Duration::from_millis(pause_ms as u64),
        };
        let steps = [step(5000, 280), step(5001, 280), step(5000, 3000), step(5001, 3_599_200)];

        assert_eq!(steps.map(Step::may_be_rounding), [true, false, false, false]);
        assert_eq!(steps.map(Step::may_be_zone), [false, false, false, true]);
    }
}
