//! The rows of log lines. Only those on the screen are laid out.

use std::ops::Range;

use anstyle::{AnsiColor, Style};
use tailwater_model::format::capture::{count, number};
use tailwater_terminal::render::source_name;
use tailwater_terminal::style::SourceColour;

use super::row::{BOLD, DIM, PLAIN, Row, coloured};
use super::{Clock, Settings, level_style};
use crate::fields::{self, LEVEL_NAMES, MESSAGE_NAMES, TIME_NAMES, fields_of, is_among};
use crate::line::{Line, MILLISECOND, SECOND};
use crate::log::Log;
use crate::source::now;

/// The display limits of a closed line and of an opened one.
const MAX_SHOWN_BYTES: usize = 16 << 10;
const MAX_OPENED_BYTES: usize = 256 << 10;
const MAX_SOURCE_CELLS: usize = 16;
const COLUMN_CELLS: usize = 12;
/// The lines around the view whose sources decide the width of that column.
const SAMPLE_LINES: usize = 500;

pub(super) struct Layout<'a> {
    log: &'a Log,
    settings: &'a Settings,
    width: usize,
    height: usize,
    source_cells: usize,
}

fn rule(text: &str, style: Style) -> Row {
    Row::of(&format!("─── {text} ───"), style)
}

fn short_length(nanos: i64) -> String {
    match nanos.max(0) / SECOND {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} d", seconds / 86_400),
    }
}

impl<'a> Layout<'a> {
    fn new(log: &'a Log, settings: &'a Settings, width: usize, height: usize) -> Self {
        let lines = &log.window.lines;
        let eye = log.hold.and_then(|hold| log.window.index_of(hold.bottom)).map_or(lines.len(), |index| index + 1);
        let mut sample: Vec<_> = lines.range(eye.saturating_sub(SAMPLE_LINES)..eye).map(|line| &line.labels).collect();
        sample.sort_by_key(|labels| labels.address());
        sample.dedup_by_key(|labels| labels.address());
        let longest = sample.into_iter().map(|labels| Row::of(&source_name(labels), PLAIN).width()).max().unwrap_or(0);
        Self {
            log,
            settings,
            width,
            height,
            source_cells: longest.clamp(4, if width < 80 { 4 } else { MAX_SOURCE_CELLS }),
        }
    }

    fn time(&self, index: usize) -> String {
        let lines = &self.log.window.lines;
        let after = |earlier: usize| {
            format!(
                "{:>12}",
                format!("+{:.3} s", lines[index].time.saturating_sub(lines[earlier].time) as f64 / SECOND as f64)
            )
        };
        let time = lines[index].time;
        match self.settings.clock {
            Clock::Local if self.log.followed_id().is_some() && !self.log.window.has_older => after(0),
            Clock::SinceLast => after(index.saturating_sub(1)),
            Clock::Ago => format!("{:>12}", short_length(now().saturating_sub(time)) + " ago"),
            _ if self.width < 60 => self.settings.format(time, "%T"),
            _ => format!("{}.{:03}", self.settings.format(time, "%T"), time.rem_euclid(SECOND) / MILLISECOND),
        }
    }

    /// The columns before the text.
    fn head(&self, index: usize) -> Row {
        let line = &self.log.window.lines[index];
        if self.width < 30 {
            return Row::of(&line.level_word(), level_style(line.rank.into()))
                .fitted(5)
                .wrapped(0)
                .swap_remove(0)
                .with(" ", PLAIN)
                .cut(3);
        }
        let (name, word) = (source_name(&line.labels), line.level_word());
        let word = if self.width < 50 { format!("{word:1.1}") } else { format!("{word:5}") };
        let source: String = if self.width < 80 { name.chars().take(4).collect() } else { name.clone() };
        let mut head = Row::of(&self.time(index), DIM)
            .with(" ", PLAIN)
            .with(&word, level_style(line.rank.into()))
            .with(" ", PLAIN);
        head = head
            .then(Row::of(&source, coloured(SourceColour::of(&name).0)).fitted(self.source_cells))
            .with("  ", PLAIN);
        let fields = if self.settings.columns.is_empty() { Vec::new() } else { fields_of(line) };
        for column in &self.settings.columns {
            let value = fields.iter().find(|(name, _)| name == column).map_or("", |(_, value)| value);
            head = head
                .then(Row::of(&value[..value.floor_char_boundary(200)], coloured(AnsiColor::Cyan)).fitted(COLUMN_CELLS))
                .with(" ", PLAIN);
        }
        head
    }

    /// JSON and logfmt with the message first, and without the fields that have columns.
    fn laid_out(&self, text: &str) -> Option<Row> {
        let (mut fields, is_whole) = self.settings.lays_out.then(|| fields::parse(text))?;
        let message = fields.iter().position(|(name, _)| is_among(name, &MESSAGE_NAMES)).map(|at| fields.remove(at).1);
        fields.retain(|(name, _)| !is_among(name, &LEVEL_NAMES) && !is_among(name, &TIME_NAMES));
        let field = |row: Row, (name, value): &fields::Field| {
            let gap = if row.width() == 0 { "" } else { "  " };
            row.with(&format!("{gap}{name}="), DIM).with(value, PLAIN)
        };
        (is_whole && (message.is_some() || !fields.is_empty()))
            .then(|| fields.iter().fold(Row::of(&message.unwrap_or_default(), PLAIN), field))
    }

    fn text_rows(&self, text: &str, cells: usize, is_opened: bool) -> Vec<Row> {
        let Settings { wraps, scroll, .. } = *self.settings;
        let most = if is_opened {
            MAX_OPENED_BYTES
        } else if wraps {
            MAX_SHOWN_BYTES
        } else {
            (8 * (scroll + cells) + 200).min(MAX_SHOWN_BYTES)
        };
        let shown = &text[..text.floor_char_boundary(most)];
        let row = (!is_opened)
            .then(|| self.laid_out(&text[..text.floor_char_boundary(MAX_SHOWN_BYTES)]))
            .flatten()
            .unwrap_or_else(|| Row::of(shown, PLAIN));
        let row = if shown.len() < text.len() {
            row.with(&format!(" … {} more", count((text.len() - shown.len()) as u64, "byte")), DIM)
        } else {
            row
        };
        let row = row.highlighted(self.log.search.as_ref().map(|search| &search.regex));
        if wraps || is_opened { row.wrapped(cells) } else { vec![row.scrolled(scroll).cut(cells)] }
    }

    fn details(&self, line: &Line) -> Vec<Row> {
        let fields = fields_of(line);
        let cells = fields.iter().map(|(name, _)| name.len()).max().unwrap_or(0).clamp(4, (self.width / 3).max(4));
        let time = ("time".to_owned(), self.settings.format(line.time, "%F %T%.9f %:z"));
        let field = |(name, value): &fields::Field| {
            let parts = Row::of(&value[..value.floor_char_boundary(MAX_SHOWN_BYTES)], PLAIN)
                .wrapped(self.width.saturating_sub(cells + 6));
            let names = std::iter::once(name.clone()).chain(std::iter::repeat(String::new()));
            parts.into_iter().zip(names).map(move |(part, name)| {
                Row::of("    ", PLAIN).then(Row::of(&name, DIM).fitted(cells)).with("  ", PLAIN).then(part)
            })
        };
        [time].iter().chain(&fields).flat_map(field).collect()
    }

    /// The rows that stand before an entry.
    fn notes(&self, index: usize) -> Vec<Row> {
        let (log, time) = (self.log, self.log.window.lines[index].time);
        let Some(before) = index.checked_sub(1).map(|before| log.window.lines[before].time) else { return Vec::new() };
        let mut rows: Vec<_> =
            log.notes.range(before..time).map(|(_, text)| rule(text, coloured(AnsiColor::Red).bold())).collect();
        rows.extend(log.paused_at.filter(|at| (before..time).contains(at)).map(|_| rule("you paused here", DIM)));
        let day = self.settings.format(time, "%-d %B %Y");
        rows.extend((day != self.settings.format(before, "%-d %B %Y")).then(|| rule(&format!("new day, {day}"), BOLD)));
        rows
    }

    fn entry(&self, entry: Range<usize>) -> Vec<Row> {
        let (log, lines) = (self.log, &self.log.window.lines);
        let has = |place: Option<_>| {
            place.is_some_and(|place| (lines[entry.start].place()..=lines[entry.end - 1].place()).contains(&place))
        };
        let (is_opened, mut head) = (has(log.opened), self.head(entry.start));
        if has(log.hold.and_then(|hold| hold.cursor))
            || (log.selected.is_some() && log.selection().contains(&entry.start))
        {
            head = head.reversed();
        }
        let (indent, cells) = (" ".repeat(head.width()), self.width.saturating_sub(head.width()));
        let parts =
            lines.range(entry.clone()).flat_map(|line| line.text.lines().chain(line.text.is_empty().then_some("")));
        let is_hit = |part: &str| log.search.as_ref().is_some_and(|search| search.regex.is_match(part));
        let (mut rows, mut hidden) = (Vec::new(), 0);
        for (number, part) in parts.enumerate() {
            if is_opened || number < 2 || (rows.len() < 8 && is_hit(part)) {
                rows.extend(self.text_rows(part, cells, is_opened));
            } else {
                hidden += 1;
            }
        }
        if !is_opened && rows.len() > self.height.max(2) - 1 {
            hidden += rows.drain(self.height.max(3) - 2..).len();
        }
        rows.extend((hidden > 0).then(|| Row::of(&format!("… {} more, Enter opens", number(hidden as u64)), DIM)));
        let heads = std::iter::once(head).chain(std::iter::repeat_with(|| Row::of(&indent, PLAIN)));
        let mut rows: Vec<_> = heads.zip(rows).map(|(head, row)| head.then(row)).collect();
        if is_opened {
            rows.extend(self.details(&lines[entry.start]));
            let scroll = log.hold.map_or(0, |hold| hold.entry_scroll).min(rows.len().saturating_sub(self.height));
            return rows.into_iter().skip(scroll).take(self.height).collect();
        }
        self.notes(entry.start).into_iter().chain(rows).collect()
    }

    /// The last line that fits if the entry of `first` is followed by this many rows.
    fn fill_from(&self, first: usize, rows: usize) -> usize {
        let mut entry = self.log.entry_of(first);
        let mut used = self.entry(entry.clone()).len();
        while entry.end < self.log.window.lines.len() {
            let next = self.log.entry_of(entry.end);
            used += self.entry(next.clone()).len();
            if used > rows {
                break;
            }
            entry = next;
        }
        entry.end - 1
    }

    /// The rows that end with this line, and the first line that is whole among them.
    fn rows_until(&self, last: usize) -> (Vec<Row>, usize) {
        let (mut rows, mut next, mut first) = (Vec::new(), Some(last), last);
        let lines = &self.log.window.lines;
        // A loss after the last line must not wait for another line.
        let after =
            self.log.notes.range(lines[last].time..).filter(|_| last + 1 == lines.len() && !self.log.window.has_newer);
        rows.extend(after.rev().map(|(_, text)| rule(text, coloured(AnsiColor::Red).bold())));
        while let Some(entry) = next.filter(|_| rows.len() < self.height).map(|index| self.log.entry_of(index)) {
            let mut own = self.entry(entry.clone());
            own.truncate(if rows.is_empty() && self.height < 3 { 1 } else { usize::MAX });
            own.iter_mut().for_each(|row| row.place = Some(lines[entry.start].place()));
            rows.extend(own.into_iter().rev());
            first = if rows.len() <= self.height { entry.start } else { first };
            next = entry.start.checked_sub(1);
        }
        rows.truncate(self.height);
        rows.reverse();
        (rows, first)
    }
}

/// Draws the lines, and records in the view which ones are visible.
pub(super) fn draw(log: &mut Log, settings: &Settings, width: usize, height: usize) -> Vec<Row> {
    let reveal = log.reveal.take();
    let (layout, window) = (Layout::new(log, settings, width, height), &log.window);
    // A view that was paused before its first line stays empty.
    let held = log.hold.map(|hold| window.lines.partition_point(|line| line.place() <= hold.bottom));
    let target = reveal.and_then(|(place, is_centred)| Some((window.index_of(place)?, is_centred)));
    let Some(mut last) = held.unwrap_or(window.lines.len()).checked_sub(1).or(target.map(|(index, _)| index)) else {
        return Vec::new();
    };
    let (mut rows, mut first) = layout.rows_until(last);
    if let Some((index, is_centred)) =
        target.filter(|(index, _)| !(first..=last).contains(index) || rows.len() < height || held == Some(0))
    {
        last = if is_centred || index < first {
            layout.fill_from(index, if is_centred { height.div_ceil(2) } else { height })
        } else {
            last.max(index)
        };
        (rows, first) = layout.rows_until(last);
        if rows.len() < height && log.replay.is_none() {
            last = last.max(layout.fill_from(first, height));
            (rows, first) = layout.rows_until(last);
        }
    }
    let (first, last) = (window.lines[first].place(), window.lines[last].place());
    log.visible = Some((first, last));
    log.hold.iter_mut().for_each(|hold| hold.bottom = last);
    rows
}
