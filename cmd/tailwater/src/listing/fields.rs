//! `tailwater fields`: the fields of the newest lines, with their frequent values.

use clap::Args;
use serde_json::json;
use tailwater_explore::sample::{FieldCounts, FieldSample, SampleSize, most_frequent};
use tailwater_model::format::{format_count, format_number};
use tailwater_terminal::advice;
use tailwater_terminal::metric::format_share;
use tailwater_terminal::table::{Align, TextTable};

use super::{Item, ListArgs, ListFormat, examples};
use crate::error::Error;
use crate::project::ProjectServer;

const EXAMPLES: &str = "\
Examples:
  tailwater fields app=web                   the fields of a service, with frequent values
  tailwater fields 'level>=error' -o json    the fields of errors, for scripts
  tailwater fields '{app=\"web\"} | pattern \"<ip> <_>\"'   including fields from a parser

Fields come from JSON, logfmt, access logs and structured metadata. Names are shown as filters and
LogQL expect them: http.status becomes http_status. Counts are based on a sample of the newest lines
in the range. Piped output has one name per line.";

const MAX_SAMPLE_LINES: u64 = 100_000;
/// The memory for names and values. The sample ends with the line that fills it.
const MAX_SAMPLE_BYTES: usize = 256 << 20;
/// The rows that a terminal gets unasked, so that the most frequent fields stay in sight.
const MAX_ROWS: usize = 40;
const MAX_JSON_VALUES: usize = 10;

/// List log fields with their most frequent values
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct FieldsArgs {
    /// Filter or log query that selects the lines [default: all]
    #[arg(value_name = "QUERY")]
    query: Option<String>,
    /// Number of lines to sample, newest first
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..=MAX_SAMPLE_LINES))]
    limit: u64,
    #[command(flatten)]
    list: ListArgs,
}

/// Runs the command.
///
/// # Errors
/// The arguments are invalid, or the server refuses the query.
pub(crate) async fn list_fields(args: FieldsArgs, server: &mut Option<ProjectServer>) -> Result<(), Error> {
    args.list.partial.judge(print_fields(&args, server).await)
}

async fn print_fields(args: &FieldsArgs, server: &mut Option<ProjectServer>) -> Result<(), Error> {
    let list = &args.list;
    let mut lookup = list.lookup(server).await?;
    let selection = advice::select_lines(args.query.as_deref(), &mut lookup).await?;
    advice::print_searched(&selection, list.screen(), list.quiet);
    let size = SampleSize { lines: args.limit, bytes: MAX_SAMPLE_BYTES };
    let sample = FieldSample::take(&lookup, &selection.logql, size, list.partial.warnings(list.screen())).await?;

    let mut ranked: Vec<_> = sample.fields.iter().collect();
    ranked.sort_by_key(|(_, field)| std::cmp::Reverse(field.lines));
    if list.shows_table() {
        let rows = if list.output == ListFormat::Default { MAX_ROWS.min(ranked.len()) } else { ranked.len() };
        list.print_table(table(&ranked[..rows], sample.lines))?;
        if rows < ranked.len() {
            list.note(&format!("and {} more that are rarer; -o pretty lists all", ranked.len() - rows));
        }
    } else {
        let items = ranked.iter().map(|(name, field)| item(name, field, sample.lines));
        list.print_items(&["field", "type", "lines", "sampled_lines", "distinct_values"], items.collect())?;
    }

    let found = format_count(ranked.len() as u64, "field");
    let lines = format_count(sample.lines, "line");
    if sample.lines == 0 && !list.quiet {
        list.note(&format!("0 lines{}", list.range.advice()));
        advice::print_hints(lookup, &selection, false, list.screen()).await;
    } else if sample.bytes >= MAX_SAMPLE_BYTES {
        list.note(&format!("{found} in a sample, the newest {lines}; the values of more would need too much memory"));
    } else if sample.lines == args.limit {
        list.note(&format!("{found} in a sample, the newest {lines}; --limit reads more"));
    } else {
        list.note(&format!("{found} in {lines}"));
    }
    Ok(())
}

fn table(ranked: &[(&String, &FieldCounts)], lines: u64) -> TextTable {
    let mut table = TextTable::new(&[
        ("field", Align::Whole),
        ("type", Align::Left),
        ("lines", Align::Right),
        ("values", Align::Right),
        ("most frequent", Align::Left),
    ]);

    for (name, field) in ranked {
        table.push_row(vec![
            (*name).clone(),
            field.kind().to_owned(),
            format_share(field.lines, lines),
            format_number(field.values.len() as u64),
            examples(&most_frequent(&field.values)),
        ]);
    }
    table
}

fn item(name: &str, field: &FieldCounts, sampled_lines: u64) -> Item {
    let frequent = most_frequent(&field.values).into_iter().take(MAX_JSON_VALUES);
    let values: Vec<_> = frequent.map(|(value, lines)| json!({"value": value, "lines": lines})).collect();
    let kind = field.kind();
    let distinct = field.values.len();

    Item {
        raw: name.to_owned(),
        json: json!({
            "field": name,
            "type": kind,
            "lines": field.lines,
            "sampled_lines": sampled_lines,
            "distinct_values": distinct,
            "values": values,
        }),
        cells: vec![
            name.to_owned(),
            kind.to_owned(),
            field.lines.to_string(),
            sampled_lines.to_string(),
            distinct.to_string(),
        ],
    }
}
