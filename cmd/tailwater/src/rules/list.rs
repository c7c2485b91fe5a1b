//! `tailwater rules list`: the rules of a server with their states, or their alerts.

use std::io::{self, Write as _};

use clap::Args;
use serde_json::Value;
use tailwater_model::selector_text;
use tailwater_terminal::report::print_warning;
use tailwater_terminal::table::Align::{Left, Right};
use tailwater_terminal::table::{Align, TextTable};
use tailwater_terminal::{Screen, print_status};

use super::api::Api;
use super::print_json;
use crate::error::Error;
use crate::flags::{ServerArgs, TableFormat};

const EXAMPLES: &str = "\
Examples:
  tailwater rules list
  tailwater rules list --alerts
  tailwater rules list -o json | jq '.groups[].rules[] | select(.health == \"err\")'

Server problems, such as a rule file that fails to load, are printed as warnings.";

const RULE_COLUMNS: [(&str, Align); 7] = [
    ("NAMESPACE", Left),
    ("GROUP", Left),
    ("RULE", Left),
    ("STATE", Left),
    ("ALERTS", Right),
    ("MUTED UNTIL", Left),
    ("PROBLEM", Left),
];

const ALERT_COLUMNS: [(&str, Align); 6] =
    [("RULE", Left), ("STATE", Left), ("ACTIVE SINCE", Left), ("VALUE", Right), ("LABELS", Left), ("SUMMARY", Left)];

/// List a server's rules and their states
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct ListArgs {
    /// One row per pending or firing alert, instead of one per rule
    #[arg(long)]
    alerts: bool,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    output: TableFormat,
    #[command(flatten)]
    server: ServerArgs,
}

pub(super) async fn run(args: &ListArgs) -> Result<(), Error> {
    let status = Api::new(&args.server)?.status().await?;
    let screen = Screen::detect(false);
    for problem in items(&status["problems"]) {
        print_warning(screen, text(problem));
    }

    if args.output == TableFormat::Json {
        return Ok(print_json(&status)?);
    }

    let mut rows = Vec::new();
    for group in items(&status["groups"]) {
        for rule in items(&group["rules"]) {
            if args.alerts {
                rows.extend(items(&rule["alerts"]).iter().map(|alert| alert_row(rule, alert)));
                warn_of_failure(screen, rule);
            } else {
                rows.push(rule_row(group, rule));
            }
        }
    }

    if rows.is_empty() {
        let no_rules = "The server shows no rules. Upload some with `tailwater rules sync FILE`.";
        print_status(if items(&status["groups"]).is_empty() { no_rules } else { "No alert is pending or firing." });
        return Ok(());
    }

    let mut table = TextTable::new(if args.alerts { &ALERT_COLUMNS } else { &RULE_COLUMNS });
    for row in rows {
        table.push_row(row);
    }

    let mut out = io::BufWriter::new(io::stdout().lock());
    table.write(&mut out, screen.out_is_terminal)?;
    Ok(out.flush()?)
}

/// Says that a rule fails, because its lack of alerts would otherwise pass for good news.
fn warn_of_failure(screen: Screen, rule: &Value) {
    if rule["health"] == "err" {
        print_warning(screen, &format!("the rule {} fails: {}", text(&rule["name"]), problem(rule)));
    }
}

fn rule_row(group: &Value, rule: &Value) -> Vec<String> {
    let is_recording = rule["type"] == "recording";
    let state = match (is_recording, rule["health"] == "err") {
        (true, true) => "failing",
        (true, false) => "recording",
        (false, _) => text(&rule["state"]),
    };

    vec![
        text(&group["file"]).to_owned(),
        text(&group["name"]).to_owned(),
        text(&rule["name"]).to_owned(),
        state.to_owned(),
        if is_recording { "-".to_owned() } else { items(&rule["alerts"]).len().to_string() },
        rule["mutedUntil"].as_str().map_or_else(|| "-".to_owned(), whole_seconds),
        problem(rule),
    ]
}

fn problem(rule: &Value) -> String {
    let error = text(&rule["lastError"]).lines().next().unwrap_or_default();
    let late_lines = rule["lateLines"].as_u64().unwrap_or(0);
    let offset = rule["suggestedQueryOffset"].as_f64().unwrap_or(0.0).ceil();

    if !error.is_empty() {
        error.to_owned()
    } else if let Some(warning) = rule["warning"].as_str() {
        warning.to_owned()
    } else if late_lines > 0 && offset > 0.0 {
        format!("lines after their turn: {late_lines}; `query_offset: {offset}s` would wait for them")
    } else {
        "-".to_owned()
    }
}

fn alert_row(rule: &Value, alert: &Value) -> Vec<String> {
    let labels = alert["labels"].as_object().into_iter().flatten();
    let labels = labels.filter(|(name, _)| *name != "alertname").map(|(name, value)| (name.as_str(), text(value)));
    let value = text(&alert["value"]);

    vec![
        text(&rule["name"]).to_owned(),
        text(&alert["state"]).to_owned(),
        whole_seconds(text(&alert["activeAt"])),
        value.parse::<f64>().map_or_else(|_| value.to_owned(), |number| number.to_string()),
        selector_text(labels),
        alert["annotations"]["summary"].as_str().unwrap_or("-").trim_end().to_owned(),
    ]
}

pub(super) fn whole_seconds(time: &str) -> String {
    time.parse::<jiff::Timestamp>().map_or_else(|_| time.to_owned(), |time| format!("{time:.0}"))
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
