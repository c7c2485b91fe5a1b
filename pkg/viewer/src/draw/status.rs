//! The last row: one sentence about the state, the counts, and the keys that help now.

use std::time::Duration;

use anstyle::{AnsiColor, Style};
use tailwater_client::tail::reconnect::TOO_MANY_TAILS;
use tailwater_model::format::capture::{count, number};

use super::chart::Chart;
use super::row::{BOLD, DIM, PLAIN, Row, coloured};
use super::{Settings, dialog};
use crate::app::{App, Mode, Screen};
use crate::line::SECOND;
use crate::log::{Connection, Log};

const GOOD: Style = coloured(AnsiColor::Green).bold();
const NOTABLE: Style = coloured(AnsiColor::Yellow).bold();
const BAD: Style = coloured(AnsiColor::Red).bold();
const TOO_FAST_LINES_PER_SECOND: f64 = 1000.0;

fn state(log: &Log, settings: &Settings) -> (String, Style) {
    let lines = count(log.matched(), "line");
    let waiting = log.hold.map(|hold| log.arrived - hold.arrived);
    match (&log.connection, log.replay, waiting) {
        (Connection::Connecting(since), ..) if since.elapsed() < Duration::from_millis(300) => (String::new(), PLAIN),
        (Connection::Connecting(_), ..) => ("Connecting …".to_owned(), PLAIN),
        (Connection::Refused(trouble, _), ..) => (trouble.text.clone(), BAD),
        (Connection::Stopped(time), ..) => (format!("Stopped at {}", settings.format(*time, "%T")), NOTABLE),
        (Connection::Lost(since), ..) => (
            format!("Connection lost {} s ago, trying again; lines are kept by the server", since.elapsed().as_secs()),
            BAD,
        ),
        (_, Some(replay), _) => {
            let (time, end) = (replay.clock.map_or(log.start, |(time, _)| time), log.counted_until);
            let percent = (time - log.start) as f64 * 100.0 / (end - log.start).max(1) as f64;
            let word = if replay.is_paused { "Paused" } else { "Replay" };
            (
                format!("{word} {}x   {}   {:.0}%", replay.speed, settings.format(time, "%T"), percent.min(100.0)),
                NOTABLE,
            )
        }
        _ if let Some((id, (first, last))) =
            log.followed_id().zip(log.window.lines.front().zip(log.window.lines.back())) =>
        {
            (format!("{id}: {lines} in {:.3} s", (last.time - first.time) as f64 / SECOND as f64), BOLD)
        }
        _ if !log.is_live() => (format!("{}, {lines}", settings.range(log.start, log.route.to)), BOLD),
        (.., Some(1)) => ("Paused   1 new line waits".to_owned(), NOTABLE),
        (.., Some(waiting)) => (format!("Paused   {} new lines wait", number(waiting)), NOTABLE),
        (Connection::Back(since, before), ..) if since.elapsed().as_secs() < 5 => {
            (format!("Back. {} since the connection was lost", count(log.arrived - before, "line")), GOOD)
        }
        (Connection::Polling(refusal), ..) => {
            let is_limit = refusal.contains(TOO_MANY_TAILS);
            (
                format!(
                    "Live through polling every 2 s: {}",
                    if is_limit { "the tenant has too many live views" } else { "WebSockets are refused" }
                ),
                NOTABLE,
            )
        }
        _ if log.away_logs > 0 => (
            format!(
                "{} not answer; the lines come later",
                if log.away_logs == 1 { "A log node does" } else { "Several log nodes do" }
            ),
            NOTABLE,
        ),
        _ if log.behind.as_secs() >= 2 => (format!("{} s behind; none is lost", log.behind.as_secs()), NOTABLE),
        _ if let minutes @ 1.. = log.last_arrival.elapsed().as_secs() / 60 => {
            (format!("Live   nothing new for {minutes} min"), GOOD)
        }
        _ => (format!("Live   {} lines/s", number(log.lines_per_second().ceil() as u64)), GOOD),
    }
}

fn counts(log: &Log) -> Row {
    let shown = number(log.window.lines.len() as u64);
    let is_known = log.is_counted || (!log.window.has_older && !log.window.has_newer);
    let row = Row::of(
        &if is_known { format!("shown {shown} of {}", number(log.matched())) } else { format!("shown {shown}") },
        PLAIN,
    );
    let missing = if log.missing == 0 && !log.notes.is_empty() { "some".to_owned() } else { number(log.missing) };
    let losses = row
        .clone()
        .with(&format!("  late {}  ", number(log.late)), PLAIN)
        .with(&format!("missing {missing}"), if log.notes.is_empty() { PLAIN } else { BAD });
    if log.is_live() { losses } else { row }
}

/// Leaves out hints from the end, and last of all the one for the list of keys.
fn with_hints(left: Row, hints: &[&str], width: usize) -> Row {
    let joined = |shown: usize| Vec::from_iter(hints[..shown].iter().copied().chain(["? keys"])).join("  ");
    let text = (0..=hints.len()).rev().map(joined).find(|text| left.width() + text.len() + 2 <= width);
    left.beside(Row::of(&text.unwrap_or_default(), DIM), width)
}

fn log_footer(app: &App, log: &Log, width: usize) -> Row {
    let (text, style) =
        app.message.as_ref().map_or_else(|| state(log, &app.settings), |(text, _)| (text.clone(), BOLD));
    let mut row = Row::of(&text, style);
    if app.message.is_none() && !log.query.is_empty() {
        // Losses must show even where the rest does not fit.
        let counts = counts(log);
        row = if log.notes.is_empty() { row } else { row.cut(width.saturating_sub(counts.width() + 3)) }
            .with("   ", PLAIN)
            .then(counts);
    }
    if let Some(search) = log.search.as_ref().filter(|_| app.message.is_none()) {
        let (hits, before) = app.hits;
        row = row.with(&format!("  [{}/{}] /{}", number(before), number(hits), search.pattern.value), BOLD);
    }
    let hints: &[&str] = match (&log.connection, log.hold) {
        (Connection::Stopped(_), _) => &["S start"],
        (Connection::Refused(..) | Connection::Lost(_), _) => &["S try now", "Esc back"],
        _ if log.replay.is_some() => &["Space pause", "[ ] speed", "G end"],
        _ if log.search.is_some() => &["n N next, previous", "c context", "Esc clear"],
        (_, Some(_)) if log.is_live() => &["Space resume", "Enter open", "c context", "r request", "Y link"],
        (_, None) if log.lines_per_second() > TOO_FAST_LINES_PER_SECOND => {
            &["Too fast to read: 1 errors only", "z shapes", "Space pause"]
        }
        _ if log.is_live() => &["Space pause", "/ find", "c context", "r request", "Y link"],
        _ => &["/ find", "] replay", "c context", "Esc back"],
    };
    with_hints(row, hints, width)
}

pub(super) fn footer(app: &App, width: usize) -> Row {
    match (&app.mode, &app.screen) {
        (Mode::Prompt(prompt), _) => dialog::field(prompt.purpose.label(), &prompt.field, width),
        (Mode::Picker(picker), _) => Row::of(picker.hint, DIM),
        (Mode::Histogram((a, b)), Screen::Log(log)) => {
            let range = app.settings.range(*a.min(b), Some(a.max(b) + Chart::of(log, width).length));
            Row::of(&range, BOLD).with("   Left, Right move  Shift extends  Enter zooms  Esc back", DIM)
        }
        (_, Screen::Log(log)) => log_footer(app, log, width),
        (_, Screen::Overview(overview)) => match (&app.message, &overview.trouble) {
            (Some((text, _)), _) => Row::of(text, BOLD),
            (_, Some(trouble)) => Row::of(&trouble.text, BAD),
            _ if overview.summary.is_none() => Row::of("Connecting …", PLAIN),
            _ => Row::of("Enter open   Space collect   / narrow   G follow everything   ? keys", DIM),
        },
    }
}
