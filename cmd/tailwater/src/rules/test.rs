//! `tailwater rules test`: runs rules on the lines of test files.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::{Value, json};
use tailwater_model::format::format_count;
use tailwater_rules::unit_test::{TestFile, parse_tests};
use tailwater_rules::{Problem, RuleGroup};
use tailwater_terminal::style::Palette;
use tailwater_terminal::{Screen, escape, print_status};
use tailwater_yaml::Position;

use super::{ReportFormat, conclude, files, print_json};
use crate::error::Error;

const EXAMPLES: &str = "\
Examples:
  tailwater rules test shop_test.yaml

A test file has the format of `promtool test rules`, with input_lines in place of input_series:
  rule_files: [shop.yaml]
  tests:
    - input_lines:
        - labels: {app: shop}
          lines:
            - {at: 10s, line: 'payment error', count: 6, every: 5s}
      alert_rule_test:
        - eval_time: 1m
          alertname: PaymentErrors
          exp_alerts:
            - exp_labels: {severity: page}
              exp_annotations: {summary: 6 payment errors}

Exit codes: 0 all tests pass, 1 a test fails or a file is invalid, 2 bad usage.";

/// Unit-test rules on sample lines with a simulated clock, without a server
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct TestArgs {
    /// Test files
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    output: ReportFormat,
}

/// The result of a test, or of a file whose tests cannot run.
struct Outcome<'a> {
    path: &'a Path,
    /// A file has none.
    name: Option<String>,
    failures: Vec<Problem>,
}

pub(super) fn run(args: &TestArgs) -> Result<(), Error> {
    let mut outcomes = Vec::new();
    for path in &args.files {
        match load(path) {
            Ok((file, groups)) => outcomes.extend(file.tests.iter().map(|test| Outcome {
                path,
                name: Some(test.name.clone()),
                failures: test.run(&groups, file.evaluation_interval),
            })),
            Err(problem) => outcomes.push(Outcome { path, name: None, failures: vec![problem] }),
        }
    }

    let passed = outcomes.iter().filter(|outcome| outcome.failures.is_empty()).count();
    let failed = outcomes.len() - passed;
    let printed = match args.output {
        ReportFormat::Json => {
            let tests: Value = outcomes.iter().map(as_json).collect();
            print_json(&json!({ "passed": passed, "failed": failed, "tests": tests }))
        }
        ReportFormat::Text => print_outcomes(&outcomes, Screen::detect(false).out),
    };

    if args.output == ReportFormat::Text {
        print_status(&format!("{} passed, {failed} failed", format_count(passed as u64, "test")));
    }
    conclude(failed == 0, printed)
}

/// Reads a file of tests, and the groups of its `rule_files`.
fn load(path: &Path) -> Result<(TestFile, Vec<RuleGroup>), Problem> {
    let file = parse_tests(&files::read(path)?)?;
    let folder = path.parent().unwrap_or(Path::new(""));

    let patterns: Vec<_> = file.rule_files.iter().map(|pattern| folder.join(&pattern.text)).collect();
    let position = file.rule_files.first().map_or_else(Position::default, |pattern| pattern.position);
    let valid = files::load_valid(&patterns).map_err(|error| Problem { position, message: error.to_string() })?;

    Ok((file, valid.into_iter().flat_map(|file| file.rules.groups).collect()))
}

fn as_json(outcome: &Outcome<'_>) -> Value {
    let failure = |problem: &Problem| {
        let position = Some(problem.position).filter(|position| position.is_known());
        json!({
            "line": position.map(|position| position.line),
            "column": position.map(|position| position.column),
            "message": problem.message,
        })
    };

    json!({
        "file": outcome.path.to_string_lossy(),
        "name": outcome.name,
        "passed": outcome.failures.is_empty(),
        "failures": outcome.failures.iter().map(failure).collect::<Value>(),
    })
}

fn print_outcomes(outcomes: &[Outcome<'_>], palette: Palette) -> io::Result<()> {
    let mut out = io::BufWriter::new(io::stdout().lock());

    for outcome in outcomes {
        let verdict = if outcome.failures.is_empty() { palette.good("ok    ") } else { palette.failure("FAILED") };
        let name = outcome.name.as_ref().map(|name| format!(": {name}")).unwrap_or_default();
        writeln!(out, "{verdict} {}", escape::one_line(&format!("{}{name}", outcome.path.display())))?;

        for failure in &outcome.failures {
            let text = format!("{}: {}", files::place(outcome.path, failure.position), failure.message);
            for line in escape::message(&text).lines() {
                writeln!(out, "  {line}")?;
            }
        }
    }
    out.flush()
}
