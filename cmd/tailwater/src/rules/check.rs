//! `tailwater rules check`: the errors of files, and the rules that will not do what they seem to.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::PossibleValuesParser;
use serde_json::{Value, json};
use tailwater_model::format::format_count;
use tailwater_rules::Problem;
use tailwater_rules::lint::{self, Check, Severity};
use tailwater_terminal::style::Palette;
use tailwater_terminal::{Screen, escape, print_status};
use tailwater_yaml::Position;

use super::files::{self, Loaded};
use super::{IntervalArgs, ReportFormat, conclude, print_json};
use crate::error::Error;

const EXAMPLES: &str = "\
Examples:
  tailwater rules check shop.yaml
  tailwater rules check /etc/loki/rules                one subdirectory per tenant
  tailwater rules check --strict --ignore loki rules/  in CI, for rules that only Tailwater runs

Exit codes: 0 no errors, 1 errors, or warnings with --strict, 2 bad usage.";

/// The number of names in `TENANT/FILE`.
const TENANT_FILE_DEPTH: usize = 2;

/// Validate rule files without a server
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct CheckArgs {
    /// Rule files, or directories to search recursively
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<PathBuf>,
    /// Also exit with code 1 on warnings
    #[arg(long)]
    strict: bool,
    /// Suppress the warnings and notes of this check (repeatable)
    #[arg(long, value_name = "CHECK", value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(Check::ALL.map(Check::name)))]
    ignore: Vec<String>,
    #[command(flatten)]
    interval: IntervalArgs,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    output: ReportFormat,
}

struct Row<'a> {
    path: &'a Path,
    problem: Problem,
    severity: Severity,
    /// Errors have none.
    check: Option<Check>,
}

pub(super) fn run(args: &CheckArgs) -> Result<(), Error> {
    let loaded = files::load(&args.paths)?;
    let mut rows: Vec<_> = loaded.iter().flat_map(|file| rows_of(file, args)).collect();
    for folder in args.paths.iter().filter(|path| path.is_dir()) {
        rows.extend(misplaced_files(folder, &loaded));
    }
    rows.retain(|row| row.check.is_none_or(|check| !args.ignore.iter().any(|name| name == check.name())));

    let count = |severity| rows.iter().filter(|row| row.severity == severity).count() as u64;
    let errors = count(Severity::Error);
    let warnings = count(Severity::Warning);
    let groups = loaded.iter().filter_map(|file| file.content.as_ref().ok()).flat_map(|file| &file.groups);
    let rules: usize = groups.map(|group| group.rules.len()).sum();

    let printed = match args.output {
        ReportFormat::Json => print_json(&json!({
            "files": loaded.len(),
            "rules": rules,
            "errors": errors,
            "warnings": warnings,
            "findings": rows.iter().map(as_json).collect::<Value>(),
        })),
        ReportFormat::Text => print_rows(&rows, Screen::detect(false).out),
    };

    if args.output == ReportFormat::Text {
        print_status(&format!(
            "{} in {}: {}, {}",
            format_count(rules as u64, "valid rule"),
            format_count(loaded.len() as u64, "file"),
            format_count(errors, "error"),
            format_count(warnings, "warning"),
        ));
    }
    conclude(errors == 0 && (warnings == 0 || !args.strict), printed)
}

fn rows_of<'a>(file: &'a Loaded, args: &CheckArgs) -> Vec<Row<'a>> {
    let path = &file.path;

    match &file.content {
        Err(problems) => {
            let row =
                |problem: &Problem| Row { path, problem: problem.clone(), severity: Severity::Error, check: None };
            problems.iter().map(row).collect()
        }
        Ok(rules) => lint::check(rules, args.interval.evaluation_interval)
            .into_iter()
            .chain(file.emptiness.clone())
            .map(|found| Row { path, problem: found.problem, severity: found.severity, check: Some(found.check) })
            .collect(),
    }
}

/// Warns of the files that a server skips in a folder, because they are not at `TENANT/FILE`. A
/// folder with neither `fake` nor any file at such a place is not taken for that of a server.
fn misplaced_files<'a>(folder: &Path, loaded: &'a [Loaded]) -> Vec<Row<'a>> {
    if !folder.join("fake").is_dir()
        && !loaded.iter().any(|file| depth_in(folder, &file.path) == Some(TENANT_FILE_DEPTH))
    {
        return Vec::new();
    }

    let mut rows = Vec::new();
    for file in loaded {
        let advice = match depth_in(folder, &file.path) {
            None | Some(TENANT_FILE_DEPTH) => continue,
            Some(1) => "move it into the directory of its tenant, which is `fake` if there are no tenants",
            Some(_) => "move it up into the directory of its tenant",
        };

        let message =
            format!("this file does not run if the server reads its rules from {}; {advice}", folder.display());
        let problem = Problem { position: Position::default(), message };
        rows.push(Row { path: &file.path, problem, severity: Severity::Warning, check: Some(Check::Misplaced) });
    }
    rows
}

/// Returns the number of names that lead from a folder to a file below it.
fn depth_in(folder: &Path, file: &Path) -> Option<usize> {
    let folder = std::path::absolute(folder).ok()?;
    let file = std::path::absolute(file).ok()?;
    let below = file.strip_prefix(folder).ok()?;

    let is_inside = !below.starts_with("..");
    is_inside.then_some(below.components().count())
}

fn as_json(row: &Row<'_>) -> Value {
    let position = Some(row.problem.position).filter(|position| position.is_known());

    json!({
        "file": row.path.to_string_lossy(),
        "line": position.map(|position| position.line),
        "column": position.map(|position| position.column),
        "severity": row.severity.name(),
        "check": row.check.map(Check::name),
        "message": row.problem.message,
    })
}

fn print_rows(rows: &[Row<'_>], palette: Palette) -> io::Result<()> {
    let mut out = io::BufWriter::new(io::stdout().lock());

    for row in rows {
        let place = escape::one_line(&files::place(row.path, row.problem.position));
        let message = escape::one_line(&row.problem.message);
        let check = row.check.map(|check| format!(" [{}]", check.name())).unwrap_or_default();
        let severity = match row.severity {
            Severity::Error => palette.failure(row.severity.name()),
            Severity::Warning => palette.warning(row.severity.name()),
            Severity::Note => palette.dim(row.severity.name()),
        };

        writeln!(out, "{}: {severity}: {message}{}", palette.bold(place), palette.dim(check))?;
    }
    out.flush()
}
