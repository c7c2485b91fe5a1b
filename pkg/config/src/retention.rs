//! The setting `retention_stream`: retention periods for streams that match a selector.

use std::time::Duration;

use serde_json::{Value, json};
use tailwater_logql::matchers::Matchers;
use tailwater_logql::parse_selector;
use tailwater_model::{DeletionMode, StreamRetention};
use tailwater_yaml::{Node, Yaml};

use super::formats::{NamedValues, TimeSpan, ValueFormat, scalar};

/// Shortest period of a rule, the same as in Loki.
const MIN_PERIOD: Duration = Duration::from_secs(24 * 3600);

/// Value format of the list of rules.
pub(super) struct RetentionRules;

impl ValueFormat for RetentionRules {
    type Value = Vec<StreamRetention>;

    fn parse(node: &Yaml) -> Result<Vec<StreamRetention>, String> {
        match node {
            Yaml::Null => Ok(Vec::new()),
            Yaml::List(items) => {
                let rule = |(index, item): (usize, &Node)| {
                    rule(&item.value).map_err(|what| format!("rule {}: {what}", index + 1))
                };
                items.iter().enumerate().map(rule).collect()
            }
            other => Err(format!("found {}; allowed: a list of {{selector, priority, period}}", other.kind())),
        }
    }

    fn to_json(value: &Vec<StreamRetention>) -> Value {
        let rule = |rule: &StreamRetention| json!({ "selector": rule.selector, "priority": rule.priority, "period": TimeSpan::to_json(&rule.period) });
        value.iter().map(rule).collect()
    }
}

fn rule(node: &Yaml) -> Result<StreamRetention, String> {
    let Yaml::Map(pairs) = node else {
        return Err(format!("found {}; allowed: {{selector, priority, period}}", node.kind()));
    };
    let mut selector = None;
    let mut priority = 0;
    let mut period = None;

    for (key, value) in pairs {
        let value = &value.value;
        match key.value.text().unwrap_or("~") {
            "selector" => selector = Some(read_selector(value).map_err(|what| format!("selector: {what}"))?),
            "priority" => priority = read_priority(value).map_err(|what| format!("priority: {what}"))?,
            "period" => period = Some(read_period(value).map_err(|what| format!("period: {what}"))?),
            other => return Err(format!("unknown key {other:?}; allowed: selector, priority, period")),
        }
    }

    let selector = selector.ok_or("it has no selector; which streams is it about?")?;
    let period = period.ok_or("it has no period; how long are the lines kept?")?;
    Ok(StreamRetention { selector, priority, period })
}

fn read_selector(node: &Yaml) -> Result<String, String> {
    let text = scalar(node, "a stream selector such as '{app=\"x\"}'")?;
    parse_selector(text)
        .and_then(|matchers| Matchers::new(&matchers))
        .map_err(|e| format!("{text:?} is not a stream selector such as '{{app=\"x\"}}': {e}"))?;
    Ok(text.to_owned())
}

fn read_priority(node: &Yaml) -> Result<i32, String> {
    let text = scalar(node, "a whole number")?;
    text.parse().map_err(|_| format!("{text:?} is not a whole number; the highest priority wins"))
}

fn read_period(node: &Yaml) -> Result<Duration, String> {
    let period = TimeSpan::parse(node)?;
    if period < MIN_PERIOD { Err("it is too short; allowed: 24h and more".to_owned()) } else { Ok(period) }
}

impl NamedValues for DeletionMode {
    const ALL: &[(&str, Self)] = &[
        ("disabled", Self::Disabled),
        ("filter-only", Self::FilterOnly),
        ("filter-and-delete", Self::FilterAndDelete),
    ];
}
