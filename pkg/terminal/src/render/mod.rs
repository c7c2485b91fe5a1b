//! Log entries as text: aligned columns for people, raw lines, JSON or CSV for programs.

use std::fmt::Write as _;
use std::io::{self, Write};

use jiff::tz::TimeZone;
use serde::Serialize;
use tailwater_client::context::{LABEL as CONTEXT_LABEL, is_context};
use tailwater_client::response::LogEntry;
use tailwater_client::tail::writer::EntryWriter;
use tailwater_explore::level::{self, Level};
use tailwater_explore::{fields, is_attribute};
use tailwater_filter::label_name;
use tailwater_filter::language::is_detected;
use tailwater_meaning::id::CORRELATION_ID;
use tailwater_model::{Category, LabelPair, LabelSet, Timestamp};
use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr as _};

use super::context::{self, ContextGroups};
use super::row::{RowText, sort_fields};
use super::style::{Palette, SourceColour, SourceColours};
use super::{OutputFormat, Screen, csv, escape, terminal_width};

/// The width up to which the column of sources grows with the longest name seen.
const MAX_SOURCE_CELLS: usize = 24;
const MIN_SOURCE_CELLS: usize = 10;
/// The text in place of an unknown time, as wide as a time of day.
const UNDATED: &str = "     earlier";
const LEVEL_CELLS: usize = 5;
/// The lines of a terminal that the fields of a pretty row may fill. A pipe gets all fields.
const PRETTY_LINES: usize = 2;
/// Labels that may name the source, in order of preference.
const SOURCE_LABELS: [&str; 9] =
    ["service_name", "service", "app", "container", "component", "job", "pod", "filename", "host"];
/// Labels that tell the instances of a service apart, in order of preference.
const INSTANCE_LABELS: [&str; 7] = ["pod", "k8s_pod_name", "instance", "host", "hostname", "host_name", "filename"];
/// The indentation of a field with several lines, such as a stack trace.
const BLOCK_INDENT: usize = 4;
/// Loki's name for services that it does not know.
const NO_SERVICE: &str = "unknown_service";
/// Tenant of a line in queries of several tenants. It is shown after the name of the source.
const TENANT_LABEL: &str = "__tenant_id__";
/// Labels that the level column already shows.
const LEVEL_LABELS: [&str; 2] = ["level", "detected_level"];

/// The parts of a time that are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeFormat {
    /// Hours to milliseconds, for live lines.
    TimeOnly,
    /// Date and time, for lines of the past.
    DateAndTime,
    /// For live lines after a history of any age.
    DateUnlessToday,
}

/// The user's choices for printed entries.
#[derive(Clone, Debug)]
pub struct RenderOptions {
    /// Columns, the line alone, JSON or CSV.
    pub format: OutputFormat,
    /// Omits all labels, also from JSON.
    pub no_labels: bool,
    /// Prints every label of every line.
    pub include_common_labels: bool,
    /// Time zone of the printed times.
    pub zone: TimeZone,
}

impl Default for RenderOptions {
    fn default() -> Self {
        Self { format: OutputFormat::Default, no_labels: false, include_common_labels: false, zone: TimeZone::system() }
    }
}

/// Labels in front of the line.
#[derive(Clone, Debug)]
enum LabelDisplay {
    None,
    Source,
    /// The name of the source, and the labels that are not in this set.
    SourceAndVarying(LabelSet),
    All,
}

/// Knowledge of a collected entry beyond its labels.
#[derive(Clone, Copy, Default)]
pub struct Annotations<'a> {
    /// Replaces the name of the source.
    pub name: Option<&'a str>,
    /// Follows the line.
    pub id: Option<&'a str>,
    /// True if the time would make an old line look new.
    pub is_undated: bool,
}

impl EntryWriter for EntryRenderer {
    fn widen_source_column(&mut self, entries: &[LogEntry]) {
        for entry in entries {
            self.widen_to(&source_name(&entry.labels));
        }
        if let Some(groups) = &mut self.context {
            groups.prepare(entries);
        }
    }

    fn write(&mut self, out: &mut impl Write, entry: &LogEntry) -> io::Result<()> {
        self.write_as(out, entry, Annotations::default())
    }
}

/// Writes log entries and adapts the column widths to them.
pub struct EntryRenderer {
    output: OutputFormat,
    label_display: LabelDisplay,
    labels_in_json: bool,
    palette: Palette,
    to_terminal: bool,
    /// Formats the time column.
    pub times: TimeFormatter,
    /// False hides the time column.
    pub shows_time: bool,
    /// True leaves out the labels of parsers, for a query whose parsers only serve a filter.
    pub hides_parsed_labels: bool,
    /// Set if the entries are matches with their context.
    pub context: Option<ContextGroups>,
    needs_header: bool,
    /// The cells after which the fields of a pretty row are cut.
    row_cells: usize,
    source_cells: usize,
    source_colours: SourceColours,
    text: String,
    scratch: String,
}

impl EntryRenderer {
    /// Creates a renderer for standard output.
    pub fn new(options: RenderOptions, screen: Screen, clock: TimeFormat) -> Self {
        let label_display = if options.no_labels {
            LabelDisplay::None
        } else if options.include_common_labels {
            LabelDisplay::All
        } else {
            LabelDisplay::Source
        };

        let width = terminal_width().filter(|_width| screen.out_is_terminal && !options.include_common_labels);
        Self {
            output: options.format,
            row_cells: width.map_or(usize::MAX, |width| PRETTY_LINES * width),
            label_display,
            labels_in_json: !options.no_labels,
            palette: screen.out,
            to_terminal: screen.out_is_terminal,
            times: TimeFormatter::new(options.zone, clock),
            shows_time: true,
            hides_parsed_labels: false,
            context: None,
            needs_header: options.format == OutputFormat::Csv,
            source_cells: MIN_SOURCE_CELLS,
            source_colours: SourceColours::default(),
            text: String::new(),
            scratch: String::new(),
        }
    }

    /// Shows only labels that are not in `common`, besides the source.
    pub fn hide_common(&mut self, common: LabelSet) {
        if !matches!(self.label_display, LabelDisplay::None | LabelDisplay::All) {
            self.label_display = LabelDisplay::SourceAndVarying(common);
        }
    }

    /// Shows or hides the column of sources.
    pub fn toggle_sources(&mut self) {
        self.label_display =
            if matches!(self.label_display, LabelDisplay::None) { LabelDisplay::Source } else { LabelDisplay::None };
    }

    /// Writes the header of CSV, once. The first entry does so too.
    pub fn write_header(&mut self, out: &mut impl Write) -> io::Result<()> {
        if std::mem::take(&mut self.needs_header) {
            writeln!(out, "{}", csv::ENTRY_HEADER)?;
        }
        Ok(())
    }

    /// Writes an entry. Only the formats with columns show the annotations.
    pub fn write_as(&mut self, out: &mut impl Write, entry: &LogEntry, notes: Annotations<'_>) -> io::Result<()> {
        self.write_header(out)?;

        let unparsed = self
            .hides_parsed_labels
            .then(|| LogEntry { labels: fields::without_parsed(&entry.labels), ..entry.clone() });
        let entry = unparsed.as_ref().unwrap_or(entry);

        self.text.clear();
        match self.output {
            OutputFormat::Default | OutputFormat::Pretty => self.columns(entry, notes),
            OutputFormat::Raw if !self.to_terminal => {
                // Raw output in a pipe is exact, so nothing is escaped.
                out.write_all(entry.line.strip_suffix('\n').unwrap_or(&entry.line).as_bytes())?;
                return out.write_all(b"\n");
            }
            OutputFormat::Raw => escape::display(entry.line.trim_end_matches('\n'), 0, &mut self.text),
            OutputFormat::Jsonl => self.json(entry)?,
            OutputFormat::Csv => {
                let time = self.times.rfc3339_nano(entry.timestamp);
                let level = level::of_entry(&entry.labels, &entry.line).name();
                return csv::write_row(
                    out,
                    &csv::entry_row(&time, level, &entry.labels, &entry.line),
                    self.to_terminal,
                );
            }
        }
        self.text.push('\n');
        out.write_all(self.text.as_bytes())
    }

    fn columns(&mut self, entry: &LogEntry, notes: Annotations<'_>) {
        let palette = self.palette;
        let level = level::of_entry(&entry.labels, &entry.line);

        if let Some(separator) = self.context.as_mut().and_then(|groups| groups.separator(entry)) {
            let _infallible = writeln!(self.text, "{}", palette.dim(separator));
        }

        let mut indent = LEVEL_CELLS + 1;
        if self.shows_time {
            let is_undated = notes.is_undated && self.to_terminal;
            let time = if is_undated { UNDATED.to_owned() } else { self.times.short(entry.timestamp) };
            indent += time.len() + 1;
            let _infallible = write!(self.text, "{} ", palette.dim(time));
        }

        let tag = level::tag(level);
        let pad = LEVEL_CELLS - tag.len();
        let _infallible = write!(self.text, "{}{:pad$} ", palette.level(level, tag), "");

        if matches!(self.label_display, LabelDisplay::Source | LabelDisplay::SourceAndVarying(_)) {
            self.source_column(entry, notes.name);
            indent += self.source_cells + 1;
        }

        let mark = if self.context.is_some() { context::mark(entry) } else { "" };
        self.text.push_str(mark);
        indent += mark.len();

        // Context is as dim as the lowest level.
        let level = if self.context.is_some() && is_context(entry) { Level::Trace } else { level };
        if self.output == OutputFormat::Pretty {
            self.pretty_text(entry, level, indent);
        } else {
            self.written_text(entry, level, indent);
        }
        if let Some(id) = notes.id {
            let _infallible = write!(self.text, "  {}", palette.source(SourceColour::of(id), escape::one_line(id)));
        }
    }

    /// Appends the labels, and the line as it is.
    fn written_text(&mut self, entry: &LogEntry, level: Level, indent: usize) {
        let labels = match &self.label_display {
            LabelDisplay::SourceAndVarying(common) => differing_labels(&entry.labels, common),
            LabelDisplay::All => entry.labels.to_string(),
            _ => String::new(),
        };
        if !labels.is_empty() {
            self.scratch.clear();
            escape::strict(&labels, &mut self.scratch);
            let _infallible = write!(self.text, "{} ", self.palette.dim(&self.scratch));
        }

        self.scratch.clear();
        escape::display(entry.line.trim_end(), indent, &mut self.scratch);
        let _infallible = write!(self.text, "{}", self.palette.line(level, &self.scratch));
    }

    /// Returns the text of [`OutputFormat::Pretty`] for a caller that writes its own columns.
    pub fn format_pretty(&mut self, entry: &LogEntry, level: Level, indent: usize) -> &str {
        self.text.clear();
        self.pretty_text(entry, level, indent);
        &self.text
    }

    /// Appends message and error, then fields and labels. Texts with several lines follow below.
    fn pretty_text(&mut self, entry: &LogEntry, level: Level, indent: usize) {
        let palette = self.palette;
        let displayed = |text: &str, indent| {
            let mut shown = String::new();
            escape::display(text.trim_end(), indent, &mut shown);
            shown
        };

        let line = entry.line.trim_end();
        let row = RowText::of(line, &fields::metadata(&entry.labels));
        let statement = row.headline();
        let RowText { context, mut fields, below, .. } = row;
        for pair in self.pretty_labels(&entry.labels, line) {
            let is_shown = fields.iter().any(|(name, value)| *value == *pair.value && label_name(name) == *pair.name);
            if !is_shown && !statement.ends_with(&format!(": {}", pair.value)) {
                fields.push((pair.name.to_string(), pair.value.to_string()));
            }
        }
        sort_fields(&mut fields);
        let (blocks, fields): (Vec<_>, Vec<_>) = fields.iter().partition(|(_, value)| value.trim_end().contains('\n'));

        let statement = displayed(&format!("{statement}\n{below}"), indent);
        let (first, rest) = statement.split_at(statement.find('\n').unwrap_or(statement.len()));
        let _infallible = write!(self.text, "{}", palette.line(level, first));
        let used = indent + first.width();
        self.pretty_details(&fields, &context, first.is_empty(), self.row_cells.saturating_sub(used));

        if !rest.is_empty() {
            let _infallible = write!(self.text, "{}", palette.line(level, rest));
        }
        for (name, value) in blocks {
            let name = palette.dim(escape::one_line(name) + "=");
            let _infallible = write!(self.text, "\n{:BLOCK_INDENT$}{name}{}", "", displayed(value, BLOCK_INDENT));
        }
    }

    /// Appends fields and context as far as they fit into `cells`.
    fn pretty_details(&mut self, fields: &[&fields::Field], context: &str, is_first: bool, mut cells: usize) {
        let named = fields.iter().map(|(name, value)| (escape::one_line(name) + "=", value.trim_end()));
        let context = (!context.is_empty()).then(|| (escape::one_line(context), ""));

        let mut gap = if is_first { "" } else { "  " };
        for (name, value) in named.chain(context) {
            let mut shown = String::new();
            escape::display(value, 0, &mut shown);

            // A further detail needs room for its gap and an ellipsis.
            let width = gap.len() + name.width() + shown.width();
            if width + "  …".width() > cells {
                let cut = cut_to_cells(&format!("{name}{shown}  …"), cells.saturating_sub(gap.len()));
                let _infallible = write!(self.text, "{gap}{}", self.palette.dim(cut));
                return;
            }

            let _infallible = write!(self.text, "{gap}{}{shown}", self.palette.dim(name));
            cells -= width;
            gap = "  ";
        }
    }

    /// Returns the labels that follow the fields: those of the entry itself, and its instance.
    fn pretty_labels<'a>(&self, labels: &'a LabelSet, line: &str) -> Vec<&'a LabelPair> {
        // Most labels of a parser repeat what the row already says.
        let has_parsed = labels.in_category(Category::Parsed).next().is_some();
        let written = if has_parsed { fields::parse(line).fields } else { Vec::new() };
        let is_repeated = |pair: &LabelPair| {
            let own = pair.name.trim_end_matches("_extracted");
            is_detected(own)
                || (own == CORRELATION_ID && line.contains(&*pair.value))
                || written.iter().any(|(name, value)| *value == *pair.value && label_name(name) == own)
        };

        let instance = INSTANCE_LABELS.into_iter().find(|name| labels.get(name).is_some());
        let is_shown = |pair: &&LabelPair| match self.label_display {
            LabelDisplay::None => false,
            LabelDisplay::All => true,
            _ if Some(&*pair.name) == instance => *pair.value != source_name(labels),
            _ => pair.category != Category::Stream && is_attribute(&pair.name) && !is_repeated(pair),
        };
        labels.pairs().iter().filter(is_shown).collect()
    }

    fn source_column(&mut self, entry: &LogEntry, given_name: Option<&str>) {
        let name = given_name.map_or_else(|| source_name(&entry.labels), escape::one_line);
        self.widen_to(&name);

        let shorten = if given_name.is_some() { cut_middle } else { cut_to_cells };
        let shown = shorten(&name, self.source_cells);
        let pad = self.source_cells.saturating_sub(shown.width());
        let colour = self.source_colours.colour_of(&name);
        let _infallible = write!(self.text, "{}{:pad$} ", self.palette.source(colour, &shown), "");
    }

    fn json(&mut self, entry: &LogEntry) -> io::Result<()> {
        let labels = self.labels_in_json.then_some(LabelsAsJson(&entry.labels));
        let line = JsonLine { labels, line: &entry.line, timestamp: self.times.rfc3339_nano(entry.timestamp) };
        escape::json(&serde_json::to_string(&line)?, &mut self.text);
        Ok(())
    }

    /// Widens the source column for a name, up to its maximum.
    pub fn widen_to(&mut self, name: &str) {
        self.source_cells = self.source_cells.max(name.width()).min(MAX_SOURCE_CELLS);
    }
}

#[derive(Serialize)]
struct JsonLine<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    labels: Option<LabelsAsJson<'a>>,
    line: &'a str,
    timestamp: String,
}

/// Serializes a label set as a JSON object.
pub struct LabelsAsJson<'a>(pub &'a LabelSet);

impl Serialize for LabelsAsJson<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.pairs().iter().map(|p| (&p.name, &p.value)))
    }
}

/// Returns the name of a line's source, escaped for display.
pub fn source_name(labels: &LabelSet) -> String {
    let named = SOURCE_LABELS.iter().filter_map(|name| labels.get(name)).find(|v| !v.is_empty() && *v != NO_SERVICE);
    let first = || {
        labels
            .in_category(Category::Stream)
            .find(|p| !LEVEL_LABELS.contains(&&*p.name) && &*p.name != TENANT_LABEL && &*p.value != NO_SERVICE)
            .map(|p| &*p.value)
    };

    let mut name = escape::one_line(named.or_else(first).unwrap_or("-"));
    if let Some(tenant) = labels.get(TENANT_LABEL) {
        name.push('@');
        escape::strict(tenant, &mut name);
    }
    name
}

/// Returns the labels that are neither common nor in a column of their own, as a selector. The text
/// is empty if there are none.
fn differing_labels(labels: &LabelSet, common: &LabelSet) -> String {
    let source = SOURCE_LABELS.iter().find(|name| labels.get(name).is_some());
    let pairs = labels.pairs().iter().filter(|p| {
        common.get(&p.name) != Some(&*p.value)
            && !LEVEL_LABELS.contains(&&*p.name)
            && ![TENANT_LABEL, CONTEXT_LABEL].contains(&&*p.name)
            && Some(&&*p.name) != source
    });

    let rest = LabelSet::from_pairs(pairs.cloned().collect());
    if rest.pairs().is_empty() { String::new() } else { rest.to_string() }
}

/// Returns the labels that all entries share.
pub fn common_labels(entries: &[LogEntry]) -> LabelSet {
    let Some((first, rest)) = entries.split_first() else { return LabelSet::from_pairs(Vec::new()) };

    let mut common = first.labels.pairs().to_vec();
    let mut last = &first.labels;
    for entry in rest {
        if !entry.labels.ptr_eq(last) {
            last = &entry.labels;
            common.retain(|p| last.get(&p.name) == Some(&*p.value));
        }
    }
    LabelSet::from_pairs(common)
}

/// Shortens `text` to `cells` cells, with an ellipsis at the end.
pub fn cut_to_cells(text: &str, cells: usize) -> String {
    if text.width() <= cells {
        return text.to_owned();
    }

    let mut cut = String::new();
    let mut used = 0;
    for c in text.chars() {
        used += c.width().unwrap_or(0);
        if used + 1 > cells {
            break;
        }
        cut.push(c);
    }
    cut.push('…');
    cut
}

/// Shortens `text` in the middle, because the names of pods and files differ at their ends.
pub fn cut_middle(text: &str, cells: usize) -> String {
    if text.width() <= cells {
        return text.to_owned();
    }

    let ends = text.char_indices().rev().map(|(at, _)| &text[at..]);
    let end = ends.take_while(|end| end.width() <= cells * 2 / 3).last().unwrap_or_default();
    cut_to_cells(text, cells - end.width()) + end
}

/// Formats times. The text of the last second is cached, because lines are mostly in order of time.
pub struct TimeFormatter {
    zone: TimeZone,
    clock: TimeFormat,
    second: Option<i64>,
    second_text: String,
}

impl TimeFormatter {
    /// Creates a formatter for a zone.
    pub fn new(zone: TimeZone, clock: TimeFormat) -> Self {
        Self { zone, clock, second: None, second_text: String::new() }
    }

    /// Formats a time as `12:34:56.789`, after the date if the format has one.
    pub fn short(&mut self, at: Timestamp) -> String {
        let second = at.nanos().div_euclid(1_000_000_000);
        if self.second != Some(second) {
            let format = match self.clock {
                TimeFormat::TimeOnly => "%H:%M:%S",
                TimeFormat::DateUnlessToday if self.zoned(at).date() == self.zoned(Timestamp::now()).date() => {
                    "%H:%M:%S"
                }
                TimeFormat::DateAndTime | TimeFormat::DateUnlessToday => "%Y-%m-%d %H:%M:%S",
            };
            self.second_text = self.zoned(at).strftime(format).to_string();
            self.second = Some(second);
        }

        let milliseconds = at.nanos().rem_euclid(1_000_000_000) / 1_000_000;
        format!("{}.{milliseconds:03}", self.second_text)
    }

    /// Formats a time in RFC 3339 without trailing zeros, like Go's `RFC3339Nano`.
    pub fn rfc3339_nano(&self, at: Timestamp) -> String {
        let zoned = self.zoned(at);
        if zoned.offset().is_zero() {
            zoned.timestamp().to_string()
        } else {
            zoned.strftime("%Y-%m-%dT%H:%M:%S%.f%:z").to_string()
        }
    }

    fn zoned(&self, at: Timestamp) -> jiff::ZonedDateTime {
        crate::time::zoned(at, &self.zone)
    }
}

#[cfg(test)]
mod tests;
