//! The tables of sessions and agents.

use std::io::{self, IsTerminal as _, Write as _};

use serde_json::Value;
use tailwater_model::format::{format_bytes, format_count};
use tailwater_terminal::table::Align::{Left, Right};
use tailwater_terminal::table::{Align, TextTable};
use tailwater_terminal::{escape, print_status};

use super::text;
use crate::error::Error;
use crate::flags::TableFormat;

const SESSION_COLUMNS: [(&str, Align); 9] = [
    ("ID", Left),
    ("AGENT", Left),
    ("OWNER", Left),
    ("STATUS", Left),
    ("ENDS", Left),
    ("VIEWERS", Right),
    ("SO FAR", Right),
    ("PER HOUR", Right),
    ("REASON", Left),
];

const AGENT_COLUMNS: [(&str, Align); 12] = [
    ("NAME", Left),
    ("ID", Left),
    ("STATUS", Left),
    ("SENDS", Left),
    ("SESSIONS", Right),
    ("LINES/S", Right),
    ("ERRORS/S", Right),
    ("PER HOUR", Right),
    ("AS OF", Right),
    ("SOURCES", Left),
    ("QUEUE", Right),
    ("DROPS/S", Right),
];

/// Most sources that a row names.
const MAX_SOURCES: usize = 5;

pub(super) fn bytes(value: &Value) -> String {
    value.as_u64().map_or_else(|| "-".to_owned(), format_bytes)
}

pub(super) fn lines(session: &Value) -> String {
    session["lines"].as_u64().map_or_else(|| "-".to_owned(), |lines| format_count(lines, "line"))
}

fn age(time: &Value) -> String {
    let Some(Ok(time)) = time.as_str().map(str::parse::<jiff::Timestamp>) else { return "-".to_owned() };

    let seconds = jiff::Timestamp::now().as_second() - time.as_second();
    format!("{} s ago", seconds.max(0))
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn print(answer: &Value, format: TableFormat, table: &TextTable, if_empty: &str) -> Result<(), Error> {
    let mut out = io::BufWriter::new(io::stdout().lock());
    match format {
        TableFormat::Json => writeln!(out, "{}", escape::json_document(&answer.to_string()))?,
        TableFormat::Table if answer["total"] == 0 => print_status(if_empty),
        TableFormat::Table => table.write(&mut out, io::stdout().is_terminal())?,
    }
    Ok(out.flush()?)
}

pub(super) fn sessions(answer: &Value, format: TableFormat) -> Result<(), Error> {
    let mut table = TextTable::new(&SESSION_COLUMNS);
    for session in items(&answer["sessions"]) {
        let first =
            |fields: &[&str]| fields.iter().find_map(|field| session.get(field)).map_or_else(|| "-".to_owned(), text);
        table.push_row(vec![
            first(&["id"]),
            first(&["agent_name", "selector"]),
            first(&["owner"]),
            first(&["status"]),
            first(&["ended_at", "expires_at"]),
            session["viewers"].as_u64().unwrap_or(0).to_string(),
            format!("{}, {}", lines(session), bytes(&session["bytes"])),
            bytes(&session["bytes_per_hour"]),
            text(&session["reason"]),
        ]);
    }

    print(answer, format, &table, "No sessions are running. Start one with `tailwater sessions start AGENT`.")
}

pub(super) fn agents(answer: &Value, format: TableFormat) -> Result<(), Error> {
    let mut table = TextTable::new(&AGENT_COLUMNS);
    for agent in items(&answer["agents"]) {
        let rates = items(&agent["rates"]);
        let byte_rate: f64 = rates.iter().filter_map(|rate| rate["bytes_per_second"].as_f64()).sum();
        let known = |text: String| if rates.is_empty() { "-".to_owned() } else { text };

        let status = if agent["status"] == "online" {
            "online".to_owned()
        } else {
            format!("offline since {}", text(&agent["last_seen"]))
        };
        let sends = if agent["on_demand"] == true { "on demand" } else { "always" };

        table.push_row(vec![
            text(&agent["name"]),
            text(&agent["id"]),
            status,
            sends.to_owned(),
            agent["sessions"].as_u64().unwrap_or(0).to_string(),
            known(format!("{:.2}", line_rate(rates, |_| true))),
            known(format!("{:.2}", line_rate(rates, |level| matches!(level, "error" | "fatal")))),
            known(format_bytes((byte_rate * 3600.0) as u64)),
            known(age(&agent["counted_at"])),
            source_names(rates),
            bytes(&agent["queue_bytes"]),
            agent["drops_per_second"].as_f64().map_or_else(|| "-".to_owned(), |rate| format!("{rate:.2}")),
        ]);
    }

    print(
        answer,
        format,
        &table,
        "No agents are known. Connect one with `tailwater agent --on-demand SOURCE --addr URL`.",
    )
}

/// Sums the lines per second of all sources, for the levels that count.
fn line_rate(rates: &[Value], is_counted: fn(&str) -> bool) -> f64 {
    let mut sum = 0.0;
    for levels in rates.iter().filter_map(|rate| rate["lines_per_second"].as_object()) {
        for (level, rate) in levels {
            if is_counted(level) {
                sum += rate.as_f64().unwrap_or(0.0);
            }
        }
    }
    sum
}

fn source_names(rates: &[Value]) -> String {
    let mut names: Vec<_> = rates.iter().take(MAX_SOURCES).map(|rate| text(&rate["source"])).collect();
    if rates.len() > MAX_SOURCES {
        names.push(format!("and {} more", rates.len() - MAX_SOURCES));
    }
    names.join(", ")
}
