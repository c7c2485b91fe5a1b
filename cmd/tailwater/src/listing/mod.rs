//! `tailwater labels`, `series` and `fields`: what there is to filter by.

mod fields;
mod streams;

use std::io::{self, BufWriter, Write};

use clap::{Args, ValueEnum};
use serde_json::Value;
use tailwater_client::HttpClient;
use tailwater_explore::lookup::Lookup;
use tailwater_terminal::render::cut_to_cells;
use tailwater_terminal::table::TextTable;
use tailwater_terminal::{Screen, csv, escape, print_status, terminal_width};

pub(crate) use self::fields::{FieldsArgs, list_fields};
pub(crate) use self::streams::{LabelsArgs, SeriesArgs, list_labels, list_series};
use crate::error::Error;
use crate::flags::{RangeArgs, ServerArgs, ZoneArgs};
use crate::partial::PartialArgs;
use crate::project::{self, ProjectServer};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum ListFormat {
    /// Same as pretty on a terminal, and raw when piped
    #[default]
    Default,
    /// A table
    Pretty,
    /// One item per line, and nothing else
    Raw,
    /// One JSON array
    Json,
    /// One JSON value per line
    Jsonl,
    /// Comma-separated values with a header
    Csv,
}

/// The flags of all three commands.
#[derive(Args, Debug)]
struct ListArgs {
    #[command(flatten)]
    range: RangeArgs,
    #[command(flatten)]
    zone: ZoneArgs,
    /// Output format
    #[arg(short, long, value_enum, default_value_t, value_name = "FORMAT")]
    output: ListFormat,
    /// Disable colours (also disabled by NO_COLOR, or when standard output is not a terminal)
    #[arg(long)]
    no_color: bool,
    /// Print only errors and warnings to standard error
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    partial: PartialArgs,
    #[command(flatten)]
    server: ServerArgs,
}

/// An item of a list, in each form for programs.
struct Item {
    raw: String,
    json: Value,
    /// The cells of CSV.
    cells: Vec<String>,
}

impl ListArgs {
    fn screen(&self) -> Screen {
        Screen::detect(self.no_color)
    }

    fn shows_table(&self) -> bool {
        self.output == ListFormat::Pretty || (self.output == ListFormat::Default && self.screen().out_is_terminal)
    }

    async fn lookup(&self, server: &mut Option<ProjectServer>) -> Result<Lookup, Error> {
        let range = self.range.resolve(&self.zone.get())?;
        let endpoint = project::endpoint_for_reading(&self.server, self.quiet, server).await?;
        Ok(Lookup { http: HttpClient::new(endpoint), range, warnings: self.partial.warnings(self.screen()) })
    }

    fn note(&self, text: &str) {
        if !self.quiet {
            print_status(&self.screen().err.dim(escape::one_line(text)).to_string());
        }
    }

    /// Prints a table, unless it has no rows.
    fn print_table(&self, mut table: TextTable) -> io::Result<()> {
        if let Some(width) = terminal_width() {
            table.fit(width, cut_to_cells);
        }
        let lines = table.aligned();
        let [heading, rows @ ..] = &lines[..] else { return Ok(()) };
        if rows.is_empty() {
            return Ok(());
        }

        let mut out = BufWriter::new(io::stdout().lock());
        writeln!(out, "{}", self.screen().out.bold(heading.trim_end()))?;
        for row in rows {
            writeln!(out, "{}", row.trim_end())?;
        }
        out.flush()
    }

    fn print_items(&self, header: &[&str], items: Vec<Item>) -> io::Result<()> {
        let mut out = BufWriter::new(io::stdout().lock());
        let to_terminal = self.screen().out_is_terminal;

        match self.output {
            ListFormat::Json => {
                let array = Value::Array(items.into_iter().map(|item| item.json).collect());
                writeln!(out, "{}", escape::json_document(&array.to_string()))?;
            }
            ListFormat::Jsonl => {
                for item in items {
                    writeln!(out, "{}", escape::json_document(&item.json.to_string()))?;
                }
            }
            ListFormat::Csv => {
                csv::write_row(&mut out, &csv::row(header.iter().copied()), to_terminal)?;
                for item in items {
                    csv::write_row(&mut out, &csv::row(item.cells.iter().map(String::as_str)), to_terminal)?;
                }
            }
            ListFormat::Default | ListFormat::Pretty | ListFormat::Raw => {
                for item in items {
                    writeln!(out, "{}", escape::one_line(&item.raw))?;
                }
            }
        }
        out.flush()
    }
}

/// Joins the first of these values for a cell of a table.
fn examples(ranked: &[(&str, u64)]) -> String {
    const MAX_EXAMPLES: usize = 5;
    const MAX_EXAMPLE_CELLS: usize = 40;

    let shown = ranked.iter().take(MAX_EXAMPLES).map(|(value, _)| cut_to_cells(value, MAX_EXAMPLE_CELLS));
    let more = if ranked.len() > MAX_EXAMPLES { ", …" } else { "" };
    shown.collect::<Vec<_>>().join(", ") + more
}
