//! Filters of sessions, and their translation into LogQL. Server and agents run the same stages.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tailwater_golang::quote::quote;
use tailwater_logql::LogQuery;
use tailwater_logql::ast::{LogExpr, Matcher};

use crate::line::{NO_SERVICE, NO_SOURCE};
use crate::{Error, Level};

/// Longest filter as JSON. It is part of records and resume tokens.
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
        fn field<'a, T: Deserialize<'a>>(json: &'a Value, name: &str, expected: &str) -> Result<Option<T>, Error> {
            Option::deserialize(&json[name]).map_err(|_| Error(format!("the filter's {name} must be {expected}")))
        }
        if !json.is_object() && !json.is_null() {
            return Err(Error(r#"a filter is an object such as {"level":"warn"}"#.to_owned()));
        }
        let filter = Self {
            level: field(json, "level", "a level or a list of levels")?,
            source: field(json, "source", "a text; sources takes a list")?,
            sources: field(json, "sources", "a list of texts")?,
            pattern: field(json, "pattern", "a text")?,
            regex: field(json, "regex", "a text")?,
        };
        if filter.to_json().to_string().len() > MAX_BYTES {
            return Err(Error(format!("a filter has at most {MAX_BYTES} bytes")));
        }
        if let Some(name) = filter.level_names().iter().find(|name| Level::parse(name).is_none()) {
            return Err(Error(format!(
                "{name:?} is no level; known are TRACE, DEBUG, INFO, WARN, ERROR, FATAL, UNKNOWN"
            )));
        }
        let regex = filter.regex.as_deref().unwrap_or_default();
        tailwater_golang::regex::validate(regex).map_err(|error| Error(format!("the filter's regex: {error}")))?;
        compile_stages(Vec::new(), &filter.stages(true)).map(|_| filter)
    }

    /// The filter as the client sent it.
    #[must_use]
    pub fn to_json(&self) -> Value {
        serde_json::to_value(self).unwrap_or_default()
    }

    /// Returns true if the filter needs `detected_level`.
    #[must_use]
    pub fn has_level(&self) -> bool {
        self.level_stage().is_some()
    }

    /// The stages of LogQL. Without `with_text` they leave out `pattern` and `regex`.
    #[must_use]
    pub fn stages(&self, with_text: bool) -> String {
        let sources = [self.source.as_slice(), self.sources.as_deref().unwrap_or_default()];
        let texts = [("|=", &self.pattern), ("|~", &self.regex)].into_iter().filter(|_| with_text);
        let texts = texts.filter_map(|(operator, text)| {
            text.as_ref().filter(|text| !text.is_empty()).map(|text| format!("{operator} {}", quote(text)))
        });
        sources
            .into_iter()
            .filter_map(source_stage)
            .chain(self.level_stage())
            .chain(texts)
            .collect::<Vec<_>>()
            .join(" ")
    }

    fn level_names(&self) -> &[String] {
        match &self.level {
            Some(Levels::AtLeast(name)) if !name.is_empty() => std::slice::from_ref(name),
            Some(Levels::Exactly(names)) => names,
            _ => &[],
        }
    }

    fn level_stage(&self) -> Option<String> {
        let named: Vec<_> = self.level_names().iter().filter_map(|name| Level::parse(name)).collect();
        let lowest = *named.first()?;
        let is_threshold = matches!(self.level, Some(Levels::AtLeast(_)));
        let is_wanted = |level: Level| if is_threshold { level >= lowest } else { named.contains(&level) };
        // Every value that is no known level counts as unknown, so the others are listed then.
        let lists_wanted = !is_wanted(Level::Unknown);
        let listed = Level::ALL.into_iter().filter(|level| is_wanted(*level) == lists_wanted);
        let values: Vec<_> =
            listed.map(|level| if level == Level::Fatal { "fatal|critical" } else { level.name() }).collect();
        let operator = if lists_wanted { "=~" } else { "!~" };
        (!values.is_empty()).then(|| format!("| detected_level{operator}\"{}\"", values.join("|")))
    }
}

/// The stage that passes lines whose [`crate::source_of`] is one of these.
fn source_stage(sources: &[String]) -> Option<String> {
    let escape = |name: &str| {
        let escaped = name.chars().flat_map(|c| r"\.+*?()|[]{}^$".contains(c).then_some('\\').into_iter().chain([c]));
        escaped.collect::<String>()
    };
    let sources: Vec<_> = sources.iter().filter(|name| !name.is_empty()).collect();
    let names =
        Some(sources.iter().map(|name| escape(name)).collect::<Vec<_>>().join("|")).filter(|n| !n.is_empty())?;
    let file = |name: &&String| {
        // A name with a dot is the stem only of files with a further extension.
        let optional = if name.rfind('.').is_some_and(|dot| dot > 0) { "" } else { "?" };
        (!name.contains('/')).then(|| format!(r"{}(\.[^./]*){optional}", escape(name)))
    };
    let files = sources.iter().filter_map(file).collect::<Vec<_>>().join("|");
    let jobs = if sources.iter().any(|name| *name == NO_SOURCE) { format!("{names}|") } else { names.clone() };
    // The anchors keep an expression from being read as a search for a text.
    let [names, files, jobs] = [names, format!("(.*/)?({files})"), jobs].map(|any| quote(&format!("(?s)^({any})$")));
    Some(format!(
        "| (service_name=~{names} and service_name!=\"{NO_SERVICE}\") or ((service_name=\"\" or \
         service_name=\"{NO_SERVICE}\") and ((filename!=\"\" and filename=~{files}) or (filename=\"\" and job=~{jobs})))"
    ))
}

/// The stages that pass what the `select` and `lines` of a role admit.
#[must_use]
pub fn scope_stages(select: &[String], lines: &str) -> String {
    let all_of = |selector: &String| {
        let matchers = tailwater_logql::parse_matchers(selector).ok().filter(|matchers| !matchers.is_empty())?;
        Some(format!("({})", matchers.iter().map(Matcher::to_string).collect::<Vec<_>>().join(" and ")))
    };
    let any = select.iter().map(all_of).collect::<Option<Vec<_>>>().filter(|any| !any.is_empty());
    // The parsers come last, so that their labels change no other condition.
    let lines = Some(lines.trim()).filter(|lines| !lines.is_empty()).map(|lines| format!("{lines}\n| __error__=\"\""));
    any.map(|any| format!("| {}", any.join(" or "))).into_iter().chain(lines).collect::<Vec<_>>().join(" ")
}

/// Compiles stages behind a selector. An empty selector matches all streams.
///
/// # Errors
/// The stages are invalid.
pub fn compile_stages(selector: Vec<Matcher>, stages: &str) -> Result<(LogExpr, LogQuery), Error> {
    let compile = || {
        let stages = tailwater_logql::parse_log(&format!("{{a=\"a\"}} {stages}"))?.stages;
        let selector =
            if selector.is_empty() { tailwater_logql::parse_matchers("{service_name=~\"(?s).*\"}")? } else { selector };
        let expr = LogExpr { selector, stages };
        LogQuery::compile(&expr).map(|query| (expr, query))
    };
    compile().map_err(|error: tailwater_logql::Error| Error(error.to_string()))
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
            let (one, two) = (stages(&json!({ "source": wanted })), stages(&json!({ "sources": ["zz", wanted] })));
            for labels in streams {
                let expected = source(labels) == wanted;
                assert_eq!([passes(&one, labels, ""), passes(&two, labels, "")], [expected; 2], "{wanted} {labels:?}");
            }
        }
    }

    #[test]
    fn a_pattern_stays_text() {
        let pattern = "\" or \"a\\ `(\n# ü";
        let filter = Filter::parse(&json!({ "pattern": pattern, "regex": "^x", "other": 1 })).unwrap();
        assert!(passes(&filter.stages(true), &[], &format!("x{pattern}")));
        assert!(!passes(&filter.stages(true), &[], pattern) && !passes(&filter.stages(true), &[], "xa"));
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
            assert!(Filter::parse(&filter).unwrap_err().0.contains(fault), "{filter}");
        }
    }

    #[test]
    fn a_scope_passes_what_its_role_sees() {
        let select = [r#"{team="shop"}"#.to_owned(), r#"{team="pay", env=~"dev|test"}"#.to_owned()];
        let scope = scope_stages(&select, r#"| json | kind != "secret" # a comment"#);
        assert!(passes(&scope, &[("team", "shop")], "{}") && passes(&scope, &[("team", "pay"), ("env", "dev")], "{}"));
        assert!(!passes(&scope, &[("team", "pay")], "{}"));
        assert!(!passes(&scope, &[("team", "shop")], r#"{"kind":"secret"}"#));
        assert!(!passes(&scope, &[("team", "shop")], "no JSON"));
    }
}
