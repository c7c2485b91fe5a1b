//! The screen as rows. It depends only on the state and the size, so a resize leaves no trace.

mod chart;
mod dialog;
mod lines;
mod overview;
mod row;
mod status;

use anstyle::{AnsiColor, Style};
use jiff::tz::TimeZone;
use tailwater_model::format::capture::number;

pub(super) use self::chart::Chart;
pub(super) use self::row::Charset;
use self::row::{BOLD, DIM, PLAIN, Row, coloured};
use super::app::{App, Mode, Screen};
use super::filter::{self, Kind, Term};
use super::line::{MINUTE, SECOND};
use super::log::{Connection, Log};
use super::route::DEFAULT_SINCE;

/// The display format of times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Clock {
    #[default]
    Local,
    Utc,
    Ago,
    SinceLast,
}

/// The choices of display, which outlast a view.
pub(super) struct Settings {
    pub(super) clock: Clock,
    pub(super) zone: TimeZone,
    pub(super) wraps: bool,
    pub(super) lays_out: bool,
    /// Columns by which the text is moved to the left.
    pub(super) scroll: usize,
    /// Names of fields.
    pub(super) columns: Vec<String>,
}

impl Settings {
    pub(super) fn shown_zone(&self) -> TimeZone {
        if self.clock == Clock::Utc { TimeZone::UTC } else { self.zone.clone() }
    }

    pub(super) fn format(&self, nanos: i64, format: &str) -> String {
        let time = jiff::Timestamp::from_nanosecond(nanos.into()).unwrap_or_default();
        time.to_zoned(self.shown_zone()).strftime(format).to_string()
    }

    /// `12:00 to 12:15`, with dates and seconds where they matter.
    pub(super) fn range(&self, from: i64, to: Option<i64>) -> String {
        let clock = if to.is_some_and(|to| to.saturating_sub(from) < 10 * MINUTE) { "%T" } else { "%R" };
        let point = |time, earlier| {
            let is_same_day = self.format(time, "%F") == self.format(earlier, "%F");
            self.format(time, &if is_same_day { clock.to_owned() } else { format!("%F {clock}") })
        };
        let first = point(from, super::source::now());
        to.map_or_else(|| format!("since {first}"), |to| format!("{first} to {}", point(to, from)))
    }
}

fn level_style(rank: usize) -> Style {
    [
        coloured(AnsiColor::Magenta).bold().invert(),
        coloured(AnsiColor::Red).bold(),
        coloured(AnsiColor::Yellow),
        coloured(AnsiColor::Green),
        DIM,
    ][rank]
}

/// `15 min`, `1 h`, `7 d`.
fn length_text(nanos: i64) -> String {
    let units =
        [(86_400, "d"), (3600, "h"), (60, "min")].into_iter().find(|(seconds, _)| nanos % (seconds * SECOND) == 0);
    let (seconds, unit) = units.unwrap_or((1, "s"));
    format!("{} {unit}", nanos / SECOND / seconds)
}

fn title(log: &Log, settings: &Settings, width: usize) -> Row {
    let term = |row: Row, term: &Term| {
        let text = match term {
            Term::Field { name, op: "=", values } if *name == log.schema.service => values.join(" "),
            Term::Pattern(pattern) if pattern.kind == Kind::Anywhere => {
                format!("{}: /{}", if pattern.not { "HIDE" } else { "GREP" }, pattern.value)
            }
            other => filter::write(std::slice::from_ref(other)),
        };
        row.with(&text, BOLD).with("  ", PLAIN)
    };
    let filters = if log.terms().is_empty() {
        Row::of("all lines  ", BOLD)
    } else {
        log.terms().iter().fold(Row::default(), term)
    };
    let range = match log.route.from.or(log.route.to) {
        None => format!("last {}", length_text(log.route.since.unwrap_or(DEFAULT_SINCE))),
        Some(_) => settings.range(log.start, log.route.to),
    };
    let zone = if settings.clock == Clock::Utc { " UTC" } else { "" };
    let right = Row::of(&format!("{range}{zone}"), DIM);
    filters.cut(width.saturating_sub(right.width() + 2).max(width / 2)).beside(right, width)
}

fn empty_text(log: &Log) -> Vec<Row> {
    let next = if log.is_live() { " The next one will appear here." } else { "" };
    let texts = match &log.connection {
        Connection::Refused(trouble, _) => vec![trouble.text.clone()],
        _ if log.is_loading() || log.hold.is_some() => Vec::new(),
        _ if log.terms().is_empty() => {
            vec![format!("This range has no line.{next}"), "t goes to an earlier time, such as -24h.".to_owned()]
        }
        _ => vec![
            format!("No line of this range matches.{next}"),
            "Esc takes back the last filter; t goes to an earlier time, such as -24h.".to_owned(),
        ],
    };
    let alternatives = log.alternatives.iter().map(|(term, lines)| format!("  without {term}: {}", number(*lines)));
    texts.into_iter().chain(alternatives).map(|text| Row::of(&text, PLAIN)).collect()
}

/// Exactly `height` rows.
pub(super) fn draw(app: &mut App, width: usize, height: usize) -> Vec<String> {
    let panel = app.panel.as_ref().filter(|_| height >= 16).map(|panel| panel()).unwrap_or_default();
    let mut rows: Vec<_> = panel.iter().map(|text| Row::of(text, PLAIN)).collect();
    let has_footer = height >= 5 || matches!(app.mode, Mode::Prompt(_));
    let body = height - usize::from(has_footer);
    match (&app.mode, &mut app.screen) {
        (Mode::Picker(picker), _) => rows = dialog::picker(picker, width, body),
        (_, Screen::Overview(overview)) => {
            rows.extend(overview::draw(overview, &app.settings, width, body - rows.len()))
        }
        (mode, Screen::Log(log)) => {
            rows.extend((height >= 5).then(|| title(log, &app.settings, width)));
            let brush = if let Mode::Histogram(brush) = mode { Some(*brush) } else { None };
            rows.extend((height >= 10).then(|| chart::histogram(log, brush, width)));
            let lines = lines::draw(log, &app.settings, width, body - rows.len());
            log.rows = std::iter::repeat_n(None, rows.len()).chain(lines.iter().map(|row| row.place)).collect();
            rows.extend(if lines.is_empty() {
                empty_text(log).into_iter().flat_map(|row| row.wrapped(width)).collect()
            } else {
                lines
            });
        }
    }
    rows.resize(body, Row::default());
    rows.extend(has_footer.then(|| status::footer(app, width)));
    rows.into_iter().map(|row| row.encode(width, app.charset)).collect()
}
