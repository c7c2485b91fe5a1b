//! Filters of sessions, and their translation into LogQL. Server and agents run the same stages.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tailwater_filter::{Condition, MatchOp, Stage, TextMatch, escape_regex, one_of};
use tailwater_logql::LogQuery;
use tailwater_logql::ast::{LogExpr, Matcher};
use tailwater_meaning::Level;

use crate::line::{NO_SERVICE, NO_SOURCE};
use crate::{Error, level_of};

/// The levels that a filter may name, from the lowest. Lines without a level rank with info.
const LEVELS: [Level; 7] =
    [Level::Trace, Level::Debug, Level::Info, Level::Unknown, Level::Warn, Level::Error, Level::Fatal];

/// The size limit of a filter as JSON, which is part of records and resume tokens.
const MAX_BYTES: usize = 2 << 10;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
enum Levels {
    AtLeast(String),
    Exactly(Vec<String>),
}

/// Conditions that all hold for a line, spelled as the client sent them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filter {
    #[serde(skip_serializing_if = "Option::is_none")]
    level: Option<Levels>,
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sources: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pattern: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    regex: Option<String>,
}

impl Filter {
    /// Reads a filter. `null` is the empty one, and unknown fields are ignored.
    ///
    /// # Errors
    /// A field has the wrong type, a level is unknown, or the expression is invalid.
    pub fn parse(json: &Value) -> Result<Self, Error> {
        if !json.is_object() && !json.is_null() {
            return Err(Error::NotAnObject);
        }

        let filter = Self {
            level: field(json, "level", "a level or a list of levels")?,
            source: field(json, "source", "a text; sources takes a list")?,
            sources: field(json, "sources", "a list of texts")?,
            pattern: field(json, "pattern", "a text")?,
            regex: field(json, "regex", "a text")?,
        };

        if filter.to_json().to_string().len() > MAX_BYTES {
            return Err(Error::TooLarge { max_bytes: MAX_BYTES });
        }
        if let Some(name) = filter.level_names().iter().find(|name| parse_level(name).is_none()) {
            return Err(Error::UnknownLevel(name.clone()));
        }
        let regex = filter.regex.as_deref().unwrap_or_default();
        tailwater_golang::regex::validate(regex).map_err(Error::InvalidRegex)?;
        compile_stages(Vec::new(), &filter.stages(true))?;

        Ok(filter)
    }

    /// Returns the filter as the client sent it.
    #[must_use]
    pub fn to_json(&self) -> Value {
        serde_json::to_value(self).unwrap_or_default()
    }

    /// Returns true if the filter needs `detected_level`.
    #[must_use]
    pub fn has_level(&self) -> bool {
        self.level_stage().is_some()
    }

    /// Returns the stages of LogQL. Without `with_text` they leave out `pattern` and `regex`.
    #[must_use]
    pub fn stages(&self, with_text: bool) -> String {
        let mut filter = tailwater_filter::Filter::all_streams();
        filter.extend(source_stage(self.source.as_slice()));
        filter.extend(source_stage(self.sources.as_deref().unwrap_or_default()));
        filter.extend(self.level_stage());

        if with_text {
            if let Some(pattern) = self.pattern.clone().filter(|text| !text.is_empty()) {
                filter.push(Stage::Keep(TextMatch::Contains(pattern)));
            }
            if let Some(regex) = self.regex.clone().filter(|text| !text.is_empty()) {
                filter.push(Stage::Keep(TextMatch::Regex(regex)));
            }
        }
        filter.stages_to_logql()
    }

    fn level_names(&self) -> &[String] {
        match &self.level {
            Some(Levels::AtLeast(name)) if !name.is_empty() => std::slice::from_ref(name),
            Some(Levels::Exactly(names)) => names,
            _ => &[],
        }
    }

    fn level_stage(&self) -> Option<Stage> {
        let named: Vec<_> = self.level_names().iter().filter_map(|name| parse_level(name)).collect();
        let lowest = *named.first()?;
        let is_threshold = matches!(self.level, Some(Levels::AtLeast(_)));
        let rank = |level| LEVELS.iter().position(|known| *known == level);
        let is_wanted = |level: Level| if is_threshold { rank(level) >= rank(lowest) } else { named.contains(&level) };

        // Every value that is no known level counts as unknown, so the others are listed then.
        let lists_wanted = !is_wanted(Level::Unknown);
        let listed = LEVELS.into_iter().filter(|level| is_wanted(*level) == lists_wanted);
        let values: Vec<_> =
            listed.map(|level| if level == Level::Fatal { "fatal|critical" } else { level.name() }).collect();
        if values.is_empty() {
            return None;
        }

        let op = if lists_wanted { MatchOp::Re } else { MatchOp::NotRe };
        Some(Stage::Labels(Condition::label("detected_level", op, &values.join("|"))))
    }
}

fn field<'a, T: Deserialize<'a>>(
    json: &'a Value,
    name: &'static str,
    expected: &'static str,
) -> Result<Option<T>, Error> {
    Option::deserialize(&json[name]).map_err(|_| Error::WrongType { name, expected })
}

/// Returns the stage that passes lines whose [`crate::source_of`] is one of these.
fn source_stage(sources: &[String]) -> Option<Stage> {
    let sources: Vec<&str> = sources.iter().map(String::as_str).filter(|name| !name.is_empty()).collect();
    if sources.is_empty() {
        return None;
    }

    let names = one_of(&sources);
    let file_names: Vec<_> = sources.iter().filter_map(|name| file_name_regex(name)).collect();
    let paths = format!("(.*/)?({})", file_names.join("|"));
    let jobs = if sources.contains(&NO_SOURCE) { format!("{names}|") } else { names.clone() };

    let is = |label, value| Condition::label(label, MatchOp::Eq, value);
    let is_not = |label, value| Condition::label(label, MatchOp::Neq, value);
    // The anchors keep an expression from being read as a search for a text.
    let matches = |label, regex: &str| Condition::label(label, MatchOp::Re, &format!("(?s)^({regex})$"));

    let by_service = Condition::All(vec![matches("service_name", &names), is_not("service_name", NO_SERVICE)]);
    let has_no_service = Condition::Any(vec![is("service_name", ""), is("service_name", NO_SERVICE)]);
    let by_file = Condition::All(vec![is_not("filename", ""), matches("filename", &paths)]);
    let by_job = Condition::All(vec![is("filename", ""), matches("job", &jobs)]);
    let by_file_or_job = Condition::All(vec![has_no_service, Condition::Any(vec![by_file, by_job])]);

    Some(Stage::Labels(Condition::Any(vec![by_service, by_file_or_job])))
}

/// Returns an expression for the names of files with this stem, unless no file can have it.
fn file_name_regex(stem: &str) -> Option<String> {
    if stem.contains('/') {
        return None;
    }

    // A name with a dot is the stem only of files with a further extension.
    let optional = if stem.rfind('.').is_some_and(|dot| dot > 0) { "" } else { "?" };
    Some(format!(r"{}(\.[^./]*){optional}", escape_regex(stem)))
}

/// Returns the stages that pass what the `select` and `lines` of a role admit.
#[must_use]
pub fn scope_stages(select: &[String], lines: &str) -> String {
    let mut filter = tailwater_filter::Filter::all_streams();

    let selectors: Option<Vec<_>> = select.iter().map(|selector| selector_condition(selector)).collect();
    if let Some(selectors) = selectors
        && !selectors.is_empty()
    {
        filter.push(Stage::Labels(Condition::Any(selectors)));
    }

    // The parsers come last, so that their labels change no other condition.
    let lines = lines.trim();
    if !lines.is_empty() {
        filter.push(Stage::Written(lines.to_owned()));
        filter.push(Stage::without_errors());
    }
    filter.stages_to_logql()
}

/// Returns `None` for a selector without matchers, and for an invalid one.
fn selector_condition(selector: &str) -> Option<Condition> {
    let matchers = tailwater_logql::parse_matchers(selector).ok()?;
    if matchers.is_empty() {
        return None;
    }
    Some(Condition::All(matchers.into_iter().map(Condition::Label).collect()))
}

/// Compiles stages behind a selector. An empty selector matches all streams.
///
/// # Errors
/// The stages are invalid.
pub fn compile_stages(selector: Vec<Matcher>, stages: &str) -> Result<(LogExpr, LogQuery), Error> {
    let invalid = |error: tailwater_filter::Error| Error::InvalidStages(error.to_string());
    let mut filter = tailwater_filter::Filter::new(selector);
    filter.push(Stage::Written(stages.to_owned()));

    let expr = filter.to_expr().map_err(invalid)?;
    let query = LogQuery::compile(&expr).map_err(invalid)?;
    Ok((expr, query))
}

fn parse_level(name: &str) -> Option<Level> {
    let name = name.trim();
    let known = Level::from_name(name.as_bytes()).map(|level| level_of(level.name()));
    known.or_else(|| name.eq_ignore_ascii_case(Level::Unknown.name()).then_some(Level::Unknown))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;
    use tailwater_model::{Labels, Timestamp};

    use super::*;
    use crate::source_of;

    fn passes(stages: &str, labels: &[(&str, &str)], line: &str) -> bool {
        let labels = Labels::from_pairs(labels.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect());
        let query = Arc::new(compile_stages(Vec::new(), stages).unwrap().1);
        let mut runner = query.runner(true);
        runner.set_stream(&labels);
        query.matchers().matches(&labels) && runner.run(Timestamp(1), line.as_bytes(), &[]).is_some()
    }

    fn stages(filter: &Value) -> String {
        Filter::parse(filter).unwrap().stages(true)
    }

    #[test]
    fn levels_are_a_list_or_a_threshold() {
        let lines = ["trace", "debug", "info", "", "warning", "error", "critical", "fatal"];
        for (level, expected) in [
            (json!(["ERROR", "Warning"]), "----xx--"),
            (json!(["CRITICAL"]), "------xx"),
            (json!(["unknown", "ERR"]), "---x-x--"),
            (json!("warn"), "----xxxx"),
            (json!("INFO"), "--xxxxxx"),
            (json!("trace"), "xxxxxxxx"),
            (json!([]), "xxxxxxxx"),
        ] {
            let stages = stages(&json!({ "level": level }));
            let passed = lines.map(|level| if passes(&stages, &[], &format!("level={level} a=b")) { "x" } else { "-" });
            assert_eq!(passed.concat(), expected, "{level}");
        }
    }

    #[test]
    fn a_source_filter_passes_the_lines_of_that_source() {
        let streams: [&[(&str, &str)]; 11] = [
            &[("service_name", "api"), ("job", "web"), ("filename", "/log/web.log")],
            &[("service_name", "api-2")],
            &[("service_name", "a|b (\"c\")")],
            &[("service_name", NO_SERVICE), ("filename", "/log/api.log"), ("job", "web")],
            &[("filename", "/log/api.log.1")],
            &[("filename", "/api/.hidden")],
            &[("filename", "web")],
            &[("service_name", NO_SERVICE), ("job", "log/api")],
            &[("job", "web")],
            &[("service_name", NO_SERVICE)],
            &[("other", "api")],
        ];
        let source = |labels: &[(&str, &'static str)]| {
            source_of(|name| labels.iter().find(|(known, _)| *known == name).map(|(_, value)| *value))
        };
        for wanted in streams.map(source).into_iter().chain(["a", "API", NO_SERVICE]) {
            let single = stages(&json!({ "source": wanted }));
            let listed = stages(&json!({ "sources": ["zz", wanted] }));
            for labels in streams {
                let expected = source(labels) == wanted;
                assert_eq!(passes(&single, labels, ""), expected, "{wanted} {labels:?}");
                assert_eq!(passes(&listed, labels, ""), expected, "{wanted} {labels:?}");
            }
        }
    }

    #[test]
    fn stages_keep_their_released_text() {
        let expected = concat!(
            r#"| (service_name=~"(?s)^(a)$" and service_name!="unknown_service") or "#,
            r#"((service_name="" or service_name="unknown_service") and "#,
            r#"((filename!="" and filename=~"(?s)^((.*/)?(a(\\.[^./]*)?))$") or (filename="" and job=~"(?s)^(a)$"))) "#,
            r#"| detected_level=~"error" |= "b" |~ "c""#,
        );
        assert_eq!(stages(&json!({ "source": "a", "level": ["error"], "pattern": "b", "regex": "c" })), expected);
        assert_eq!(scope_stages(&[r#"{a="b"}"#.to_owned()], "| json"), "| (a=\"b\") | json\n| __error__=\"\"");
    }

    #[test]
    fn a_pattern_stays_text() {
        let pattern = "\" or \"a\\ `(\n# ü";
        let filter = Filter::parse(&json!({ "pattern": pattern, "regex": "^x", "other": 1 })).unwrap();
        assert!(passes(&filter.stages(true), &[], &format!("x{pattern}")));
        assert!(!passes(&filter.stages(true), &[], pattern));
        assert!(!passes(&filter.stages(true), &[], "xa"));
        assert_eq!(filter.stages(false), "");
    }

    #[test]
    fn invalid_filters_name_their_fault() {
        for (filter, fault) in [
            (json!([]), "is an object"),
            (json!({"level": "loud"}), "\"loud\" is no level"),
            (json!({"level": 3}), "level must be"),
            (json!({"source": ["a"]}), "sources takes a list"),
            (json!({"regex": "("}), "regex: "),
            (json!({"pattern": "a".repeat(MAX_BYTES)}), "at most 2048 bytes"),
        ] {
            assert!(Filter::parse(&filter).unwrap_err().to_string().contains(fault), "{filter}");
        }
    }

    #[test]
    fn a_scope_passes_what_its_role_sees() {
        let select = [r#"{team="shop"}"#.to_owned(), r#"{team="pay", env=~"dev|test"}"#.to_owned()];
        let scope = scope_stages(&select, r#"| json | kind != "secret" # a comment"#);
        assert!(passes(&scope, &[("team", "shop")], "{}"));
        assert!(passes(&scope, &[("team", "pay"), ("env", "dev")], "{}"));
        assert!(!passes(&scope, &[("team", "pay")], "{}"));
        assert!(!passes(&scope, &[("team", "shop")], r#"{"kind":"secret"}"#));
        assert!(!passes(&scope, &[("team", "shop")], "no JSON"));
    }
}
