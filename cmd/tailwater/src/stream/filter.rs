//! Chooses the lines that are printed. It has no effect on those that are stored.

use std::collections::BTreeSet;

use clap::Args;
use regex::bytes::{Regex, RegexBuilder};
use tailwater_agent::{Enricher, Stages};
use tailwater_client::response::LogEntry;
use tailwater_explore::level::{self, Level};
use tailwater_filter::language::{Kind, Operator, Term};
use tailwater_filter::{MatchOp, Stage, matcher};
use tailwater_model::Timestamp;
use tailwater_source::{Entry, Stream};

use crate::error::Error;

const MAX_LISTED_SERVICES: usize = 50;

#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Filters (all lines are still stored)")]
pub(super) struct FilterArgs {
    /// Print only these services; !NAME excludes a service (repeatable)
    #[arg(short, long, alias = "service", value_name = "NAMES", value_delimiter = ',')]
    pub(super) services: Vec<String>,
    /// Print this level and above: trace, debug, info, warn, error, fatal
    #[arg(short, long, value_name = "LEVEL", value_parser = level::parse)]
    level: Option<Level>,
    /// Print only matching lines; case-sensitive if the pattern has uppercase letters (repeatable)
    #[arg(short, long, value_name = "REGEX", value_parser = parse_pattern)]
    pattern: Vec<Regex>,
    /// Hide matching lines (repeatable)
    #[arg(short = 'v', long, value_name = "REGEX", value_parser = parse_pattern)]
    exclude_pattern: Vec<Regex>,
    /// Hide health check requests such as GET /health, /ready and /metrics
    #[arg(long)]
    no_health_checks: bool,
    /// LogQL stages to apply after all other filters, for example '| json | status >= 500'
    #[arg(long, value_name = "LOGQL")]
    query: Option<String>,
}

const HEALTH_CHECK: &str = r#"(?-u)\b(?:GET|HEAD)(?:\s+"?|\W+(?:path|url|uri)"?[=:]\s*"?)/(?:healthz?|readyz?|livez|ping|metrics)/?(?:[^\w/.-]|$)"#;

impl FilterArgs {
    /// Fails if a service is not among the `known` ones.
    pub(super) fn check_services(&self, known: &BTreeSet<String>) -> Result<(), Error> {
        let mut names = self.services.iter().map(|name| name.trim().trim_start_matches('!'));
        let Some(unknown) = names.find(|name| !known.contains(*name)) else { return Ok(()) };

        let mut listed: Vec<_> = known.iter().map(String::as_str).take(MAX_LISTED_SERVICES).collect();
        if known.len() > MAX_LISTED_SERVICES {
            listed.push("…");
        }
        Err(Error::Usage(format!("unknown service {unknown:?}; there are: {}", listed.join(", "))))
    }

    /// Describes the filters in a few words. The text is empty if there are none.
    pub(super) fn summary(&self) -> String {
        let mut parts = self.services.clone();
        if let Some(level) = self.level {
            parts.push(format!("{}+", level::tag(level).to_lowercase()));
        }
        parts.extend(self.pattern.iter().map(|pattern| format!("/{pattern}/")));
        parts.extend(self.exclude_pattern.iter().map(|pattern| format!("not /{pattern}/")));
        if self.no_health_checks {
            parts.push("no health checks".to_owned());
        }
        if let Some(query) = &self.query {
            parts.push(query.clone());
        }
        parts.join(", ")
    }

    /// Returns the same conditions for the viewer, which shows each and can take it back.
    pub(super) fn terms(&self) -> Vec<Term> {
        let mut terms = Vec::new();
        if let Some(stages) = &self.query {
            let mut query = tailwater_filter::Filter::new(vec![matcher("service_name", MatchOp::Re, ".+")]);
            query.push(Stage::Written(stages.clone()));
            terms.push(Term::pattern(Kind::Logql, query.to_logql()));
        }

        let (hidden, shown): (Vec<_>, Vec<_>) = self.services.iter().partition(|name| name.starts_with('!'));
        terms.extend(services_term(MatchOp::Eq, &shown));
        terms.extend(services_term(MatchOp::Neq, &hidden));

        if let Some(level) = self.level {
            terms.extend(tailwater_filter::language::parse(&format!("level>={}", level::tag(level))));
        }

        if !self.pattern.is_empty() {
            let alternatives: Vec<_> = self.pattern.iter().map(with_inline_flags).collect();
            terms.push(Term::pattern(Kind::Regex, alternatives.join("|")));
        }
        for pattern in &self.exclude_pattern {
            terms.push(Term::excluding(Kind::Regex, with_inline_flags(pattern)));
        }
        if self.no_health_checks {
            terms.push(Term::excluding(Kind::Regex, HEALTH_CHECK.replace("(?-u)", "")));
        }
        terms
    }

    fn admits(&self, stream: &Stream) -> bool {
        let services = self.services.iter().map(|name| name.trim());
        let mut hidden = services.clone().filter_map(|name| name.strip_prefix('!'));
        let mut wanted = services.filter(|name| !name.starts_with('!')).peekable();

        let is_wanted = wanted.peek().is_none() || wanted.any(|name| is_of_service(stream, name));
        is_wanted && !hidden.any(|name| is_of_service(stream, name))
    }
}

fn is_of_service(stream: &Stream, service: &str) -> bool {
    // Inputs of Kubernetes are named `POD/CONTAINER`.
    &*stream.name == service
        || stream.name.split('/').next() == Some(service)
        || stream.labels.get("service_name") == Some(service)
        || stream.labels.get("compose_service") == Some(service)
}

fn services_term(op: MatchOp, names: &[&String]) -> Option<Term> {
    if names.is_empty() {
        return None;
    }

    let values = names.iter().map(|name| name.trim_start_matches('!').to_owned()).collect();
    Some(Term::Field { name: "service_name".to_owned(), op: Operator::Match(op), values })
}

/// Writes an expression with the flags that [`parse_pattern`] has set.
fn with_inline_flags(regex: &Regex) -> String {
    let case = if has_capitals(regex.as_str()) { "" } else { "i" };
    format!("(?{case}m:{regex})")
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
        if args.no_health_checks {
            args.exclude_pattern.push(Regex::new(HEALTH_CHECK).expect("a test compiles this expression"));
        }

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
        let is_wanted = args.pattern.is_empty() || matches_any(&args.pattern);
        if !is_wanted || matches_any(&args.exclude_pattern) {
            return false;
        }

        if let Some(least) = args.level
            && let Some(labelled) = self.labelling.run(entry, &found)
        {
            let level = level::of_entry(&labelled.labels, &String::from_utf8_lossy(found.plain));
            if !level.is_at_least(least) {
                return false;
            }
        }

        let stages = self.query.as_mut().unwrap_or(&mut self.labelling);
        let Some(result) = stages.run(entry, &found) else { return false };
        shown.timestamp = entry.time;
        shown.labels = result.labels;
        shown.line.clear();
        shown.line.push_str(&String::from_utf8_lossy(result.line));
        true
    }
}

fn has_capitals(pattern: &str) -> bool {
    // The letter of an escape such as `\S` is no capital.
    let mut is_escaped = false;
    for c in pattern.chars() {
        if !is_escaped && c.is_uppercase() {
            return true;
        }
        is_escaped = !is_escaped && c == '\\';
    }
    false
}

fn parse_pattern(text: &str) -> Result<Regex, regex::Error> {
    RegexBuilder::new(text).case_insensitive(!has_capitals(text)).multi_line(true).build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_checks_are_whole_paths() {
        let health_check = Regex::new(HEALTH_CHECK).unwrap();

        for line in ["\"GET /healthz HTTP/1.1\"", "GET /ping?a", r#"{"method":"GET","path":"/ready"}"#] {
            assert!(health_check.is_match(line.as_bytes()), "{line}");
        }
        for line in ["GET /healthcare", "GET /metrics/orders", "POST /ping"] {
            assert!(!health_check.is_match(line.as_bytes()), "{line}");
        }
    }
}
