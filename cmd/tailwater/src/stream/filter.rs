//! Chooses the lines that are printed. It has no effect on those that are stored.

use std::collections::BTreeSet;

use clap::Args;
use regex::bytes::{Regex, RegexBuilder};
use tailwater_agent::{Enricher, Stages};
use tailwater_client::response::LogEntry;
use tailwater_model::Timestamp;
use tailwater_source::{Entry, Stream};
use tailwater_terminal::level::Level;
use tailwater_viewer::filter::{Kind, Term};

use crate::error::Error;

const MAX_LISTED_SERVICES: usize = 50;

#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Filters (every line is stored all the same)")]
pub(super) struct FilterArgs {
    /// Print only these services; !NAME leaves one out (repeatable)
    #[arg(short, long, alias = "service", value_name = "NAMES", value_delimiter = ',')]
    pub(super) services: Vec<String>,
    /// Print this level and above: trace, debug, info, warn, error, fatal
    #[arg(short, long, value_name = "LEVEL", value_parser = Level::parse)]
    level: Option<Level>,
    /// Print lines that match; case matters if the pattern has capitals (repeatable)
    #[arg(short, long, value_name = "REGEX", value_parser = parse_pattern)]
    pattern: Vec<Regex>,
    /// Leave out lines that match (repeatable)
    #[arg(short = 'v', long, value_name = "REGEX", value_parser = parse_pattern)]
    exclude_pattern: Vec<Regex>,
    /// Leave out requests such as GET /health, /ready and /metrics
    #[arg(long)]
    no_health_checks: bool,
    /// LogQL stages after all other filters, for example '| json | status >= 500'
    #[arg(long, value_name = "LOGQL")]
    query: Option<String>,
}

const HEALTH_CHECK: &str = r#"(?-u)\b(?:GET|HEAD)(?:\s+"?|\W+(?:path|url|uri)"?[=:]\s*"?)/(?:healthz?|readyz?|livez|ping|metrics)/?(?:[^\w/.-]|$)"#;

impl FilterArgs {
    /// Fails if a service is not among the `known` ones.
    pub(super) fn check_services(&self, known: &BTreeSet<String>) -> Result<(), Error> {
        let mut names = self.services.iter().map(|name| name.trim().trim_start_matches('!'));
        let Some(unknown) = names.find(|name| !known.contains(*name)) else { return Ok(()) };
        let more = (known.len() > MAX_LISTED_SERVICES).then_some("…");
        let known: Vec<_> = known.iter().map(String::as_str).take(MAX_LISTED_SERVICES).chain(more).collect();
        Err(Error::Usage(format!("unknown service {unknown:?}; there are: {}", known.join(", "))))
    }

    /// The filters in a few words. Empty if there are none.
    pub(super) fn summary(&self) -> String {
        let mut parts = self.services.clone();
        parts.extend(self.level.map(|level| format!("{}+", level.tag().to_lowercase())));
        parts.extend(self.pattern.iter().map(|pattern| format!("/{pattern}/")));
        parts.extend(self.exclude_pattern.iter().map(|pattern| format!("not /{pattern}/")));
        parts.extend(self.no_health_checks.then(|| "no health checks".to_owned()));
        parts.extend(self.query.clone());
        parts.join(", ")
    }

    /// The same conditions for the viewer.
    pub(super) fn terms(&self) -> Vec<Term> {
        let (hidden, shown): (Vec<_>, Vec<_>) = self.services.iter().partition(|name| name.starts_with('!'));
        let services =
            [("=", shown), ("!=", hidden)].into_iter().filter(|(_, names)| !names.is_empty()).map(|(op, names)| {
                Term::Field {
                    name: "service_name".to_owned(),
                    op,
                    values: names.into_iter().map(|name| name.trim_start_matches('!').to_owned()).collect(),
                }
            });
        let expression = |regex: &Regex| format!("(?{}m:{regex})", if has_capitals(regex.as_str()) { "" } else { "i" });
        let kept = Some(Vec::from_iter(self.pattern.iter().map(expression)).join("|")).filter(|text| !text.is_empty());
        let hidden = self
            .exclude_pattern
            .iter()
            .map(expression)
            .chain(self.no_health_checks.then(|| HEALTH_CHECK.replace("(?-u)", "")));
        let query = self
            .query
            .iter()
            .map(|stages| Term::pattern(Kind::Logql, format!(r#"{{service_name=~".+"}} {stages}"#), false));
        let patterns = kept
            .map(|text| Term::pattern(Kind::Regex, text, false))
            .into_iter()
            .chain(hidden.map(|text| Term::pattern(Kind::Regex, text, true)));
        let level =
            self.level.iter().flat_map(|level| tailwater_viewer::filter::parse(&format!("level>={}", level.tag())));
        query.chain(services).chain(level).chain(patterns).collect()
    }

    fn admits(&self, stream: &Stream) -> bool {
        // Inputs of Kubernetes are named `POD/CONTAINER`.
        let names = [Some(&*stream.name), stream.name.split('/').next()];
        let has = |name: &str| {
            names.contains(&Some(name))
                || ["service_name", "compose_service"].iter().any(|key| stream.labels.get(key) == Some(name))
        };
        let services = self.services.iter().map(|name| name.trim());
        let mut wanted = services.clone().filter(|name| !name.starts_with('!')).peekable();
        (wanted.peek().is_none() || wanted.any(has)) && !services.filter_map(|name| name.strip_prefix('!')).any(has)
    }
}

pub(super) struct Filter {
    args: FilterArgs,
    since: Option<Timestamp>,
    enricher: Enricher,
    /// Gives each line the labels that the server would return.
    labelling: Stages,
    query: Option<Stages>,
}

impl Filter {
    pub(super) fn new(mut args: FilterArgs, since: Option<Timestamp>, enricher: Enricher) -> Result<Self, Error> {
        let stages = |text: &str| Stages::parse(text, true).map_err(|error| Error::Usage(format!("--query: {error}")));
        args.exclude_pattern.extend(args.no_health_checks.then(|| Regex::new(HEALTH_CHECK).ok()).flatten());
        Ok(Self {
            labelling: stages("")?,
            query: args.query.as_deref().map(stages).transpose()?,
            args,
            since,
            enricher,
        })
    }

    /// Fills `shown`, whose memory is used again. Returns false if the entry is not printed.
    pub(super) fn apply(&mut self, entry: Entry<'_>, shown: &mut LogEntry) -> bool {
        let args = &self.args;
        if Some(entry.time) < self.since || !args.admits(entry.stream) {
            return false;
        }
        let found = self.enricher.enrich(entry);
        let matches_any = |patterns: &[Regex]| patterns.iter().any(|pattern| pattern.is_match(found.plain));
        if !(args.pattern.is_empty() || matches_any(&args.pattern)) || matches_any(&args.exclude_pattern) {
            return false;
        }
        if let Some(least) = args.level
            && let Some(labelled) = self.labelling.run(entry, &found)
        {
            let level = Level::detect(&labelled.labels, &String::from_utf8_lossy(found.plain));
            if least > if level == Level::Unknown { Level::Info } else { level } {
                return false;
            }
        }
        let Some(result) = self.query.as_mut().unwrap_or(&mut self.labelling).run(entry, &found) else { return false };
        (shown.timestamp, shown.labels) = (entry.time, result.labels);
        shown.line.clear();
        shown.line.push_str(&String::from_utf8_lossy(result.line));
        true
    }
}

fn has_capitals(pattern: &str) -> bool {
    // The letter of an escape such as `\S` is no capital.
    let mut is_escaped = false;
    pattern.chars().any(|c| {
        let is_capital = !is_escaped && c.is_uppercase();
        is_escaped = !is_escaped && c == '\\';
        is_capital
    })
}

fn parse_pattern(text: &str) -> Result<Regex, regex::Error> {
    RegexBuilder::new(text).case_insensitive(!has_capitals(text)).multi_line(true).build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_checks_are_whole_paths() {
        let is_check = |line: &str| Regex::new(HEALTH_CHECK).unwrap().is_match(line.as_bytes());
        assert_eq!(
            ["\"GET /healthz HTTP/1.1\"", "GET /ping?a", r#"{"method":"GET","path":"/ready"}"#].map(is_check),
            [true; 3]
        );
        assert_eq!(["GET /healthcare", "GET /metrics/orders", "POST /ping"].map(is_check), [false; 3]);
    }
}
