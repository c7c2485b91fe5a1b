//! `tailwater rules backtest`: runs rules on the stored lines of a server.

use std::io::{self, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use clap::{Args, ValueEnum};
use jiff::tz::TimeZone;
use serde_json::{Value, json};
use tailwater_client::query::batches::{Direction, QueryBatches};
use tailwater_client::query::pages::{Pages, QUERY_RANGE_PATH, Warnings, decode_response};
use tailwater_client::response::MetricSeries;
use tailwater_client::{ClientError, HttpClient};
use tailwater_explore::grid::{into_series, value_of};
use tailwater_model::format::{format_count, format_number, format_time};
use tailwater_model::{Timestamp, selector_text};
use tailwater_rules::backtest::{Backtest, Incident, Part, Plan, RangeSeries, Report};
use tailwater_rules::{Rule, RuleGroup, RuleKind};
use tailwater_terminal::progress::ProgressLine;
use tailwater_terminal::table::Align::{Left, Right};
use tailwater_terminal::table::{Align, TextTable};
use tailwater_terminal::time::format_range;
use tailwater_terminal::{Screen, escape, print_status};

use super::{IntervalArgs, conclude, files, print_json};
use crate::error::Error;
use crate::flags::{RangeArgs, ServerArgs, ZoneArgs};
use crate::partial::PartialArgs;

const EXAMPLES: &str = "\
Examples:
  tailwater rules backtest shop.yaml --since 7d
  tailwater rules backtest shop.yaml --rule PaymentErrors --from 'yesterday 14:00' --to 18:00
  tailwater rules backtest shop.yaml --since 30d --output openmetrics > shop.om
  promtool tsdb create-blocks-from openmetrics shop.om data/

Nothing is sent or stored. Exit codes: 0 success, whether alerts fire or not, 1 a rule failed,
2 bad usage, 3 a partial result with --fail-on-partial.";

/// Most lines that are fetched for an alert on a log query.
const MAX_LINES: u64 = 1_000_000;
const LINES_PER_REQUEST: u64 = 5000;

const COLUMNS: [(&str, Align); 6] =
    [("ALERT", Left), ("FIRED", Left), ("ENDED", Left), ("LASTED", Right), ("VALUE", Right), ("LABELS", Left)];

/// Show when alerts would have fired, or evaluate recording rules over stored logs
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct BacktestArgs {
    /// Rule files or directories
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<PathBuf>,
    #[command(flatten)]
    range: RangeArgs,
    /// Only rules with this name (repeatable)
    #[arg(long = "rule", value_name = "NAME")]
    rules: Vec<String>,
    #[command(flatten)]
    interval: IntervalArgs,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    output: BacktestFormat,
    #[command(flatten)]
    zone: ZoneArgs,
    #[command(flatten)]
    partial: PartialArgs,
    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum BacktestFormat {
    /// The alerts in aligned columns; tab-separated when piped
    #[default]
    Table,
    /// The alerts as one JSON document
    Json,
    /// The samples of recording rules, for `promtool tsdb create-blocks-from openmetrics`
    Openmetrics,
}

/// The result of one rule.
struct Tested<'a> {
    group: &'a RuleGroup,
    rule: &'a Rule,
    report: Report,
    /// The reason why some or all of its turns have no result.
    error: Option<String>,
    /// True if the server has warned that lines may be missing.
    is_partial: bool,
}

pub(super) async fn run(args: &BacktestArgs) -> Result<(), Error> {
    let zone = args.zone.get();
    let range = args.range.resolve(&zone)?;
    // Windows of the future are empty, which rules would take for an outage.
    let now = Timestamp::now();
    let range = range.start.min(now)..range.end.min(now);

    let valid = files::load_valid(&args.paths)?;
    let selected = select(valid.iter().flat_map(|file| &file.rules.groups), args)?;

    let screen = Screen::detect(false);
    let mut runner = Runner { http: HttpClient::new(Arc::new(args.server.endpoint()?)), args, screen };
    let mut all = Vec::new();
    for (group, rule) in selected {
        let tested = runner.test(group, rule, &range).await?;
        print_status(&describe(&tested, screen));
        all.push(tested);
    }

    let is_good = all.iter().all(|tested| tested.error.is_none());
    let printed = match args.output {
        BacktestFormat::Table => print_table(&all, &range, &zone, screen),
        BacktestFormat::Json => print_json(&json!({
            "from": format_time(range.start),
            "to": format_time(range.end),
            "rules": all.iter().map(|tested| as_json(tested, &range)).collect::<Value>(),
        })),
        // Importers refuse a file without its last line, so none takes a part for the whole.
        BacktestFormat::Openmetrics if is_good => writeln!(io::stdout().lock(), "# EOF"),
        BacktestFormat::Openmetrics => Ok(()),
    };

    print_status(&format!("The range was {}", format_range(&range, &zone)));
    conclude(is_good, printed)?;
    args.partial.judge(Ok(()))
}

/// Returns the rules that the flags ask for.
fn select<'a>(
    groups: impl Iterator<Item = &'a RuleGroup>,
    args: &BacktestArgs,
) -> Result<Vec<(&'a RuleGroup, &'a Rule)>, Error> {
    let kind = if args.output == BacktestFormat::Openmetrics { RuleKind::Record } else { RuleKind::Alert };
    let mut rules: Vec<_> = groups.flat_map(|group| group.rules.iter().map(move |rule| (group, rule))).collect();
    rules.retain(|(_, rule)| rule.kind == kind && (args.rules.is_empty() || args.rules.contains(&rule.name)));

    let missing = args.rules.iter().find(|name| !rules.iter().any(|(_, rule)| rule.name == **name));
    if missing.is_none() && !rules.is_empty() {
        return Ok(rules);
    }

    let name = missing.map(|name| format!(" {name}")).unwrap_or_default();
    Err(Error::Usage(match kind {
        RuleKind::Alert => format!("the files have no alerting rule{name}; recording rules need --output openmetrics"),
        RuleKind::Record => format!("the files have no recording rule{name}; alerting rules need another --output"),
    }))
}

struct Runner<'a> {
    http: HttpClient,
    args: &'a BacktestArgs,
    screen: Screen,
}

impl Runner<'_> {
    /// Runs one rule. Only a failure that the other rules would have too is an error.
    async fn test<'a>(
        &mut self,
        group: &'a RuleGroup,
        rule: &'a Rule,
        range: &Range<Timestamp>,
    ) -> Result<Tested<'a>, Error> {
        let failed =
            |error: String| Tested { group, rule, report: Report::default(), error: Some(error), is_partial: false };
        let mut backtest = match Backtest::new(group, rule, self.args.interval.evaluation_interval, range) {
            Ok(backtest) => backtest,
            Err(error) => return Ok(failed(error)),
        };

        let progress = ProgressLine::start("querying", self.args.output == BacktestFormat::Openmetrics);
        let warnings = self.args.partial.warnings(self.screen);
        let fetched = match backtest.plan() {
            Plan::Series { query, parts } => self.fetch_series(&mut backtest, &query, &parts, warnings).await,
            Plan::Lines { query, range } => self.fetch_lines(&mut backtest, &query, range, warnings).await,
        };
        drop(progress);

        match fetched {
            Ok(is_partial) => {
                let report = backtest.finish();
                Ok(Tested { group, rule, error: report.failure.clone(), report, is_partial })
            }
            Err(error) if concerns_one_rule(&error) => Ok(failed(error.to_string())),
            Err(error) => Err(error),
        }
    }

    /// Returns true if lines may be missing.
    async fn fetch_series(
        &mut self,
        backtest: &mut Backtest,
        query: &str,
        parts: &[Part],
        mut warnings: Warnings,
    ) -> Result<bool, Error> {
        for part in parts {
            let start = part.start.nanos().to_string();
            let end = part.end.nanos().to_string();
            let step = format!("{}ms", part.step.as_millis());
            let parameters = [("query", query), ("start", &start), ("end", &end), ("step", &step)];

            let body = self.http.get(QUERY_RANGE_PATH, &parameters).await?;
            let result = decode_response(&self.http, &body, &mut warnings)?;
            let series: Vec<_> = into_series(result).iter().map(range_series).collect();

            let mut out = io::BufWriter::new(io::stdout().lock());
            for recorded in backtest.add_series(part, &series) {
                write!(out, "{recorded}")?;
            }
            out.flush()?;
        }
        Ok(means_partial(warnings.reported()))
    }

    /// Returns true if lines may be missing.
    async fn fetch_lines(
        &mut self,
        backtest: &mut Backtest,
        query: &str,
        range: Range<Timestamp>,
        warnings: Warnings,
    ) -> Result<bool, Error> {
        let batches = QueryBatches::new(range.start, range.end, MAX_LINES + 1, LINES_PER_REQUEST, Direction::Forward);
        let mut pages = Pages::new(HttpClient::new(Arc::clone(self.http.endpoint())), query, batches, warnings);

        let mut count = 0;
        while let Some(entries) = pages.next().await? {
            count += entries.len() as u64;
            for entry in &entries {
                backtest.add_line(entry.timestamp, &entry.line, &entry.labels);
            }
        }

        if count > MAX_LINES {
            let limit = format_number(MAX_LINES);
            return Err(Error::Failed(format!("it matches more than {limit} lines; narrow the query or the range")));
        }
        Ok(means_partial(pages.warnings()))
    }
}

fn means_partial(warnings: &[String]) -> bool {
    warnings.iter().any(|text| crate::partial::means_partial(text))
}

fn concerns_one_rule(error: &Error) -> bool {
    match error {
        Error::Client(ClientError::Refused { status, .. }) => !matches!(status.as_u16(), 401 | 403 | 404),
        Error::Client(ClientError::TooLarge) | Error::Failed(_) => true,
        _ => false,
    }
}

fn range_series(series: &MetricSeries) -> RangeSeries {
    let time_of = |seconds: f64| Timestamp(((seconds * 1e3).round() as i64).saturating_mul(1_000_000));

    RangeSeries {
        labels: series.labels.pairs().iter().map(|pair| (pair.name.to_string(), pair.value.to_string())).collect(),
        samples: series.samples.iter().map(|sample| (time_of(sample.seconds), value_of(sample))).collect(),
    }
}

/// Returns a line for standard error.
fn describe(tested: &Tested<'_>, screen: Screen) -> String {
    let name = escape::one_line(&tested.rule.name);
    if let Some(error) = &tested.error {
        return format!("{} {name}: {}", screen.err.failure("error:"), escape::message(error.trim_end()));
    }

    let result = match (tested.rule.kind, tested.report.incidents.len()) {
        (RuleKind::Record, _) => format!("has {}", format_count(tested.report.samples, "sample")),
        (RuleKind::Alert, 0) => "would not have fired".to_owned(),
        (RuleKind::Alert, count) => format!("would have fired {}", format_count(count as u64, "time")),
    };
    let doubt = if tested.is_partial { ", but lines may be missing" } else { "" };
    format!("{name} {result}{doubt}")
}

fn as_json(tested: &Tested<'_>, range: &Range<Timestamp>) -> Value {
    let alert = |incident: &Incident| {
        json!({
            "labels": incident.labels,
            "fired_at": (incident.fired_at >= range.start).then(|| format_time(incident.fired_at)),
            "ended_at": incident.ended_at.map(format_time),
            "value": incident.value.to_string(),
        })
    };

    json!({
        "group": tested.group.name,
        "name": tested.rule.name,
        "error": tested.error,
        "partial": tested.is_partial,
        "alerts": tested.report.incidents.iter().map(alert).collect::<Value>(),
    })
}

fn print_table(all: &[Tested<'_>], range: &Range<Timestamp>, zone: &TimeZone, screen: Screen) -> io::Result<()> {
    let mut incidents: Vec<_> =
        all.iter().flat_map(|tested| tested.report.incidents.iter().map(move |one| (tested.rule, one))).collect();
    incidents.sort_by_key(|(_, incident)| incident.fired_at);
    if incidents.is_empty() {
        return Ok(());
    }

    let clock = |time: Timestamp| {
        let time = jiff::Timestamp::from_nanosecond(time.nanos().into()).unwrap_or_default();
        time.to_zoned_datetime(zone.clone()).strftime("%Y-%m-%d %H:%M:%S").to_string()
    };

    let mut table = TextTable::new(&COLUMNS);
    for (rule, incident) in incidents {
        let began_earlier = incident.fired_at < range.start;
        let length = incident.ended_at.unwrap_or(range.end).since(incident.fired_at.max(range.start));
        let length = jiff::SignedDuration::from_secs(length.as_secs() as i64);
        let more = if began_earlier || incident.ended_at.is_none() { ">" } else { "" };
        let labels = incident.labels.iter().filter(|(name, _)| *name != "alertname");

        table.push_row(vec![
            rule.name.clone(),
            if began_earlier { "before the range".to_owned() } else { clock(incident.fired_at) },
            incident.ended_at.map_or_else(|| "still firing".to_owned(), clock),
            format!("{more}{length:#}"),
            incident.value.to_string(),
            selector_text(labels.map(|(name, value)| (name.as_str(), value.as_str()))),
        ]);
    }

    let mut out = io::BufWriter::new(io::stdout().lock());
    table.write(&mut out, screen.out_is_terminal)?;
    out.flush()
}
