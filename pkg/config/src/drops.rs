//! The setting `drop`: named log queries whose lines are not stored.

use serde_json::{Value, json};
use tailwater_logql::LogQuery;
use tailwater_model::DropRule;
use tailwater_yaml::Yaml;

use super::formats::{ValueFormat, scalar};

/// Each runs on every line of its streams.
const MAX_RULES: usize = 100;
const MAX_NAME_BYTES: usize = 128;

/// Value format of the list of rules.
pub(super) struct DropRules;

impl ValueFormat for DropRules {
    type Value = Vec<DropRule>;

    fn parse(node: &Yaml) -> Result<Vec<DropRule>, String> {
        let items = match node {
            Yaml::Null => return Ok(Vec::new()),
            Yaml::List(items) if items.len() <= MAX_RULES => items,
            other => {
                return Err(format!("found {}; allowed: a list of up to {MAX_RULES} {{name, query}}", other.kind()));
            }
        };

        let mut rules: Vec<DropRule> = Vec::new();
        for (number, item) in (1..).zip(items.iter()) {
            let rule = read_rule(&item.value).map_err(|what| format!("rule {number}: {what}"))?;
            if rules.iter().any(|earlier| earlier.name == rule.name) {
                return Err(format!("rule {number}: an earlier rule has the name {:?} too", rule.name));
            }
            rules.push(rule);
        }
        Ok(rules)
    }

    fn to_json(value: &Vec<DropRule>) -> Value {
        value.iter().map(|rule| json!({"name": rule.name, "query": rule.query})).collect()
    }
}

fn read_rule(node: &Yaml) -> Result<DropRule, String> {
    let Yaml::Map(pairs) = node else { return Err(format!("found {}; allowed: {{name, query}}", node.kind())) };
    let mut name = "";
    let mut query = None;
    for (key, value) in pairs {
        match key.value.text().unwrap_or("~") {
            "name" => name = scalar(&value.value, "a name")?,
            "query" => query = Some(scalar(&value.value, "a log query in quotes")?),
            other => return Err(format!("unknown key {other:?}; allowed: name, query")),
        }
    }

    // The name is a label of a metric.
    if !(1..=MAX_NAME_BYTES).contains(&name.len()) || name.contains(|c: char| c.is_control() || c == '"' || c == '\\') {
        return Err(format!("it needs a name of up to {MAX_NAME_BYTES} bytes, without quotes and backslashes"));
    }
    let query = query.ok_or("it has no query; which lines does it drop?")?;
    LogQuery::parse(query)
        .map_err(|error| format!(r#"{query:?} is not a log query such as '{{app="x"}} |= "ping"': {error}"#))?;
    Ok(DropRule { name: name.to_owned(), query: query.to_owned() })
}
