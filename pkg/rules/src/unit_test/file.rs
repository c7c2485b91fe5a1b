//! The file of a test: promtool's format, with `input_lines` in place of `input_series`.

use std::time::Duration;

use tailwater_golang::duration::parse_prometheus;
use tailwater_golang::number::parse_float;
use tailwater_logql::ast::MatchOp;
use tailwater_model::format::format_number;
use tailwater_yaml::{Dialect, Node, Position, Yaml};

use crate::{Pairs, Problem};

const DEFAULT_INTERVAL: Duration = Duration::from_mins(1);

/// Most lines of one test, repetitions included.
const MAX_LINES: u64 = 1_000_000;

/// A file of tests.
#[derive(Clone, Debug)]
pub struct TestFile {
    /// Paths or patterns, relative to the file's folder.
    pub rule_files: Vec<RulePattern>,
    /// The interval of groups that have none.
    pub evaluation_interval: Duration,
    /// At least one.
    pub tests: Vec<Test>,
}

/// An item of `rule_files`.
#[derive(Clone, Debug)]
pub struct RulePattern {
    /// Its place in the file of tests.
    pub position: Position,
    /// A path, which may have wildcards.
    pub text: String,
}

/// Lines, and the results that they must have.
#[derive(Clone, Debug)]
pub struct Test {
    /// Its `name`, or else `test 1`, `test 2` and so on.
    pub name: String,
    pub(super) position: Position,
    pub(super) external_labels: Pairs,
    pub(super) external_url: String,
    pub(super) streams: Vec<InputStream>,
    pub(super) alert_cases: Vec<AlertCase>,
    pub(super) query_cases: Vec<QueryCase>,
}

#[derive(Clone, Debug)]
pub(super) struct InputStream {
    pub(super) labels: Pairs,
    pub(super) lines: Vec<InputLine>,
}

/// A line that occurs `count` times.
#[derive(Clone, Debug)]
pub(super) struct InputLine {
    pub(super) text: String,
    pub(super) metadata: Pairs,
    pub(super) at: Duration,
    pub(super) every: Duration,
    pub(super) count: u32,
}

impl InputLine {
    pub(super) fn time_of(&self, repetition: u32) -> Duration {
        self.at.saturating_add(self.every.saturating_mul(repetition))
    }
}

/// An item of `alert_rule_test`.
#[derive(Clone, Debug)]
pub(super) struct AlertCase {
    pub(super) position: Position,
    pub(super) time: Duration,
    pub(super) name: String,
    pub(super) expected: Vec<FiringAlert>,
}

/// The parts of an alert that a test compares.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FiringAlert {
    pub(super) labels: Pairs,
    pub(super) annotations: Pairs,
}

/// An item of `logql_expr_test`.
#[derive(Clone, Debug)]
pub(super) struct QueryCase {
    pub(super) position: Position,
    pub(super) time: Duration,
    pub(super) expr: String,
    pub(super) expected: Vec<(Pairs, f64)>,
}

/// Returns true if a text is meant as a file of tests, valid or not.
#[must_use]
pub fn is_test_file(text: &str) -> bool {
    let Ok(root) = tailwater_yaml::parse(text, Dialect::Verbatim) else { return false };
    root.value.get("tests").is_some() && root.value.get("groups").is_none()
}

/// Parses a file of tests.
///
/// # Errors
/// The first mistake in it.
pub fn parse_tests(text: &str) -> Result<TestFile, Problem> {
    let root = tailwater_yaml::parse(text.trim_start_matches('\u{feff}'), Dialect::Verbatim).map_err(|error| {
        Problem { position: error.position, message: error.message + &tailwater_yaml::no_break_space_hint(text) }
    })?;
    if root.value.get("groups").is_some() {
        return Err(problem(&root, "this is a file of rules; name it under `rule_files` in a file of tests"));
    }

    // No rule reads the results of another, so the order of groups has no effect.
    let fields = Fields::new(&root, &["rule_files", "evaluation_interval", "group_eval_order", "tests"])?;
    let evaluation_interval = fields.interval("evaluation_interval")?.unwrap_or(DEFAULT_INTERVAL);
    let rule_files = fields
        .list("rule_files", |node| Ok(RulePattern { position: node.position, text: text_of(node)?.to_owned() }))?;

    let mut number = 0;
    let tests = fields.list("tests", |node| {
        number += 1;
        test(node, number, evaluation_interval)
    })?;
    if tests.is_empty() {
        return Err(problem(&root, "the file has no tests; list them under `tests`"));
    }
    Ok(TestFile { rule_files, evaluation_interval, tests })
}

fn test(node: &Node, number: usize, default_interval: Duration) -> Result<Test, Problem> {
    let keys =
        ["name", "interval", "input_lines", "alert_rule_test", "logql_expr_test", "external_labels", "external_url"];
    let fields = Fields::new(node, &keys)?;
    let interval = fields.interval("interval")?.unwrap_or(default_interval);

    let test = Test {
        name: fields.text("name")?.map_or_else(|| format!("test {number}"), str::to_owned),
        position: node.position,
        external_labels: fields.pairs("external_labels")?,
        external_url: fields.text("external_url")?.unwrap_or_default().to_owned(),
        streams: fields.list("input_lines", |node| stream(node, interval))?,
        alert_cases: fields.list("alert_rule_test", alert_case)?,
        query_cases: fields.list("logql_expr_test", query_case)?,
    };

    if test.alert_cases.is_empty() && test.query_cases.is_empty() {
        return Err(problem(node, "the test expects nothing; add `alert_rule_test` or `logql_expr_test`"));
    }
    let lines: u64 = test.streams.iter().flat_map(|stream| &stream.lines).map(|line| u64::from(line.count)).sum();
    if lines > MAX_LINES {
        let message = format!("the test has more than {} lines; lower their `count`", format_number(MAX_LINES));
        return Err(problem(node, message));
    }
    Ok(test)
}

fn stream(node: &Node, interval: Duration) -> Result<InputStream, Problem> {
    let fields = Fields::new(node, &["labels", "lines"])?;
    let labels = labels_of(fields.required("labels")?)?;

    let mut next = Duration::ZERO;
    let lines = fields.list("lines", |node| {
        let line = line(node, next, interval)?;
        next = line.time_of(line.count.saturating_sub(1)).saturating_add(interval);
        Ok(line)
    })?;
    Ok(InputStream { labels, lines })
}

fn line(node: &Node, next: Duration, interval: Duration) -> Result<InputLine, Problem> {
    if let Yaml::Scalar(text) = &node.value {
        return Ok(InputLine { text: text.clone(), metadata: Pairs::new(), at: next, every: interval, count: 1 });
    }

    let fields = Fields::new(node, &["line", "at", "count", "every", "metadata"])
        .map_err(|error| Problem { message: error.message + ". A line of JSON or with `: ` needs quotes", ..error })?;
    let count = match fields.get("count") {
        Some(count) => text_of(count)?.parse().ok().filter(|count| *count > 0).ok_or_else(|| {
            problem(count, format!("`count` must be a whole number from 1 to {}", format_number(MAX_LINES)))
        })?,
        None if fields.get("every").is_some() => {
            return Err(problem(node, "`every` needs `count`, the number of lines"));
        }
        None => 1,
    };

    Ok(InputLine {
        text: text_of(fields.required("line")?)?.to_owned(),
        metadata: fields.pairs("metadata")?,
        at: fields.duration("at")?.unwrap_or(next),
        every: fields.duration("every")?.unwrap_or(interval),
        count,
    })
}

fn alert_case(node: &Node) -> Result<AlertCase, Problem> {
    let fields = Fields::new(node, &["eval_time", "alertname", "exp_alerts"])?;
    let name = text_of(fields.required("alertname")?)?.to_owned();

    let expected = fields.list("exp_alerts", |node| {
        let fields = Fields::new(node, &["exp_labels", "exp_annotations"])?;
        let mut labels = fields.pairs("exp_labels")?;
        labels.retain(|_, value| !value.is_empty());
        labels.insert("alertname".to_owned(), name.clone());
        Ok(FiringAlert { labels, annotations: fields.pairs("exp_annotations")? })
    })?;
    Ok(AlertCase { position: node.position, time: fields.duration("eval_time")?.unwrap_or_default(), name, expected })
}

fn query_case(node: &Node) -> Result<QueryCase, Problem> {
    let fields = Fields::new(node, &["expr", "eval_time", "exp_samples"])?;

    let expected = fields.list("exp_samples", |node| {
        let fields = Fields::new(node, &["labels", "value"])?;
        let value = fields.required("value")?;
        let number = parse_float(text_of(value)?).map_err(|_| problem(value, "`value` must be a number"))?;
        Ok((fields.get("labels").map(labels_of).transpose()?.unwrap_or_default(), number))
    })?;

    Ok(QueryCase {
        position: node.position,
        time: fields.duration("eval_time")?.unwrap_or_default(),
        expr: text_of(fields.required("expr")?)?.to_owned(),
        expected,
    })
}

/// Reads labels from a map, or from a text such as `{app="shop"}`.
fn labels_of(node: &Node) -> Result<Pairs, Problem> {
    let invalid = || problem(node, "these are no labels; write {app: shop}, or '{app=\"shop\"}' with the quotes");

    let Yaml::Scalar(text) = &node.value else {
        let labels = pairs_of(node)?;
        return if labels.keys().any(|name| name.contains('=')) { Err(invalid()) } else { Ok(labels) };
    };

    let mut labels = Pairs::new();
    for matcher in tailwater_logql::parse_matchers(text).map_err(|_| invalid())? {
        if matcher.op != MatchOp::Eq {
            return Err(invalid());
        }
        labels.insert(matcher.name, matcher.value.to_str_lossy().into_owned());
    }
    Ok(labels)
}

fn pairs_of(node: &Node) -> Result<Pairs, Problem> {
    if !matches!(node.value, Yaml::Map(_)) {
        return Err(problem(node, format!("a map of names and values is needed here, not {}", node.value.kind())));
    }

    let mut pairs = Pairs::new();
    for (key, value) in node.value.pairs() {
        let name = text_of(key)?;
        if pairs.insert(name.to_owned(), text_of(value)?.to_owned()).is_some() {
            return Err(problem(key, format!("`{name}` is there twice")));
        }
    }
    Ok(pairs)
}

fn text_of(node: &Node) -> Result<&str, Problem> {
    match &node.value {
        Yaml::Scalar(text) => Ok(text),
        Yaml::Null => Ok(""),
        other => Err(problem(node, format!("a text is needed here, not {}; put it in quotes", other.kind()))),
    }
}

fn problem(node: &Node, message: impl Into<String>) -> Problem {
    Problem { position: node.position, message: message.into() }
}

/// A map whose keys are known and unique. A key without a value counts as missing.
struct Fields<'a>(&'a Node);

impl<'a> Fields<'a> {
    fn new(node: &'a Node, known: &[&str]) -> Result<Self, Problem> {
        let keys = || known.join(", ");
        if matches!(node.value, Yaml::Scalar(_) | Yaml::List(_)) {
            return Err(problem(node, format!("a map is needed here, with the keys {}", keys())));
        }

        let mut seen = Vec::new();
        for (key, _) in node.value.pairs() {
            let name = text_of(key)?;
            if !known.contains(&name) {
                return Err(problem(key, format!("unknown key `{name}`; the keys here are {}", keys())));
            }
            if seen.contains(&name) {
                return Err(problem(key, format!("`{name}` is there twice")));
            }
            seen.push(name);
        }
        Ok(Self(node))
    }

    fn get(&self, key: &str) -> Option<&'a Node> {
        let (_, node) = self.0.value.pairs().iter().find(|(name, _)| name.value.text() == Some(key))?;
        (node.value != Yaml::Null).then_some(node)
    }

    fn required(&self, key: &str) -> Result<&'a Node, Problem> {
        self.get(key).ok_or_else(|| problem(self.0, format!("`{key}` is missing")))
    }

    fn text(&self, key: &str) -> Result<Option<&'a str>, Problem> {
        self.get(key).map(text_of).transpose()
    }

    fn pairs(&self, key: &str) -> Result<Pairs, Problem> {
        Ok(self.get(key).map(pairs_of).transpose()?.unwrap_or_default())
    }

    fn duration(&self, key: &str) -> Result<Option<Duration>, Problem> {
        let Some(node) = self.get(key) else { return Ok(None) };

        let invalid = |error| problem(node, format!("`{key}`: {error}; write for example 0s, 90s or 1h30m"));
        parse_prometheus(text_of(node)?).map(Some).map_err(invalid)
    }

    /// Reads a duration for which 0 stands for the default.
    fn interval(&self, key: &str) -> Result<Option<Duration>, Problem> {
        Ok(self.duration(key)?.filter(|interval| !interval.is_zero()))
    }

    fn list<T>(&self, key: &str, read: impl FnMut(&'a Node) -> Result<T, Problem>) -> Result<Vec<T>, Problem> {
        let Some(node) = self.get(key) else { return Ok(Vec::new()) };

        match &node.value {
            Yaml::List(items) => items.iter().map(read).collect(),
            other => Err(problem(node, format!("`{key}` must be a list, not {}", other.kind()))),
        }
    }
}
