//! The meaning of one flag that a command lacks, or whose value it would refuse.

use clap::Arg;
use tailwater_explore::level;
use tailwater_model::parse::parse_duration;
use tailwater_terminal::time::parse_age;

use super::Called;

const JSON_FORMATS: [&str; 3] = ["json", "jsonl", "ndjson"];
const TEXT_FORMATS: [&str; 4] = ["default", "table", "text", "pretty"];

/// A flag in the terms of the called command.
pub(super) enum Meaning {
    /// One word, such as `--output=json`.
    Flag(String),
    /// Terms to add to the query.
    Filter(String),
    /// The command does this anyway.
    Default,
}

/// Returns true for the foreign flags that have no value.
pub(super) fn is_switch(name: &str) -> bool {
    matches!(name, "--json" | "--jsonl" | "-f" | "--follow")
}

/// Returns `None` if the flag stays as it is.
pub(super) fn meaning_of(called: &Called<'_>, name: &str, value: &str) -> Option<Meaning> {
    let own = called.flag(name);
    match name {
        "--since" | "--from" | "--start" => start(called, own, value),
        "--to" | "--until" | "--end" => time(own.or(called.flag("--to"))?, value),
        "--at" => time(own?, value),
        "-o" | "--output" | "--format" => match own {
            Some(flag) => listed_format(flag, value),
            None => format(called, value),
        },
        "-l" if own.is_none_or(|flag| flag.get_id() == "level") && value.contains('=') => label(called, value),
        _ if own.is_some() => None,
        "--json" | "--jsonl" if value.is_empty() => format(called, name.trim_start_matches('-')),
        "-f" | "--follow" if value.is_empty() && called.command.get_name() == "tail" => Some(Meaning::Default),
        "-l" | "--level" => lowest_level(called, value),
        "--label" | "--selector" if called.takes_filter() && value.contains('=') => label(called, value),
        "-n" | "--lines" | "--tail" | "--limit" => set(called.flag("--limit").or(called.flag("--lines"))?, value),
        "--tenant" => set(called.flag("--org-id")?, value),
        "--timeout" => set(called.flag("--within")?, value),
        _ => None,
    }
}

fn set(flag: &Arg, value: &str) -> Option<Meaning> {
    Some(Meaning::Flag(format!("--{}={value}", flag.get_long()?)))
}

fn takes_time(flag: &Arg) -> bool {
    flag.get_value_names().unwrap_or_default().iter().any(|name| name.as_str() == "TIME")
}

/// Reads a length as the time so long ago.
fn time(flag: &Arg, value: &str) -> Option<Meaning> {
    if !takes_time(flag) || value.starts_with("--") {
        return None;
    }

    // `14:00:05` and `0` are valid as both, and stay times.
    let has_unit = value.starts_with(|c: char| c.is_ascii_digit()) && value.ends_with(char::is_alphabetic);
    let sign = if has_unit && parse_duration(value).is_ok() { "-" } else { "" };
    set(flag, &format!("{sign}{value}"))
}

/// Gives the start of a range to the flag that takes its form.
fn start(called: &Called<'_>, own: Option<&Arg>, value: &str) -> Option<Meaning> {
    let wants_length = own.is_some_and(|flag| !takes_time(flag));
    if wants_length && (parse_duration(value).is_ok() || parse_age(value).is_err()) {
        return None;
    }
    match called.flag("--from") {
        Some(from) => time(from, value),
        None => set(called.flag("--since")?, value),
    }
}

/// Chooses among the values of a flag the one that is nearest to a format.
fn listed_format(flag: &Arg, wanted: &str) -> Option<Meaning> {
    let listed: Vec<_> = flag.get_value_parser().possible_values()?.collect();
    let similar: &[&str] = match wanted {
        "ndjson" => &["jsonl", "json"],
        _ if JSON_FORMATS.contains(&wanted) => &JSON_FORMATS,
        _ if TEXT_FORMATS.contains(&wanted) => &TEXT_FORMATS,
        _ => &[],
    };
    let mut names = std::iter::once(wanted).chain(similar.iter().copied());
    set(flag, names.find(|name| listed.iter().any(|value| value.matches(name, false)))?)
}

fn format(called: &Called<'_>, wanted: &str) -> Option<Meaning> {
    if let Some(meaning) = called.flag("--output").and_then(|flag| listed_format(flag, wanted)) {
        return Some(meaning);
    }

    called.flag("--json")?;
    if JSON_FORMATS.contains(&wanted) {
        return Some(Meaning::Flag("--json".to_owned()));
    }
    let listed = called.flag("--format").and_then(|flag| listed_format(flag, wanted));
    TEXT_FORMATS.contains(&wanted).then(|| listed.unwrap_or(Meaning::Default))
}

fn label(called: &Called<'_>, pairs: &str) -> Option<Meaning> {
    if !called.takes_filter() {
        return set(called.flag("--label")?, pairs);
    }

    // kubectl separates pairs by commas, and filters the values of one name.
    let is_list = !pairs.contains('"') && pairs.split(',').all(|pair| pair.contains('='));
    Some(Meaning::Filter(if is_list { pairs.replace(',', " ") } else { pairs.to_owned() }))
}

fn lowest_level(called: &Called<'_>, name: &str) -> Option<Meaning> {
    if let Some(flag) = called.flag("--level") {
        return set(flag, name);
    }
    let level = level::parse(name).ok()?;
    called.takes_filter().then(|| Meaning::Filter(format!("level>={}", level.name())))
}
