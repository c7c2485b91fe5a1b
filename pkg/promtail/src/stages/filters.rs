//! The stages that choose entries: `match`, `drop` and `sampling`.

use std::sync::Arc;

use tailwater_agent::pipeline::{Record, Verdict};
use tailwater_golang::regex::compile_unanchored;
use tailwater_logql::LogQuery;
use tailwater_logql::matchers::Matchers;
use tailwater_model::Timestamp;

use super::{BoxedStage, Scope, decide, filter};
use crate::config::item::Item;

/// LogQL refuses a selector that matches streams without labels, such as `{level=""}`.
const PLACEHOLDER: &str = "{any=\"x\",";

/// Compiles the stages inside into the scope. The caller puts the result before them.
pub(super) fn match_stage(item: &Item<'_>, scope: &mut Scope<'_>) -> Option<BoxedStage> {
    let selector = item.keys("selector stages action drop_counter_reason pipeline_name").get("selector");
    let drops = item.get("action").choice(&["keep", "drop"]) == Some("drop");
    let before = scope.stages.len();
    scope.parse_stages(&item.get("stages"));
    if drops != item.get("stages").list().is_empty() {
        item.error("needs either `stages` or `action: drop`");
    }

    let text = selector.required()?;
    let inner = scope.stages.len() - before;

    // The error of the text as it was written has the right columns.
    let parsed = tailwater_logql::parse_log(&text.replacen('{', PLACEHOLDER, 1));
    let expression = selector.check(parsed.map_err(|error| tailwater_logql::parse_log(text).err().unwrap_or(error)))?;
    let matchers = selector.check(Matchers::new(expression.selector.get(1..).unwrap_or_default()))?;
    let query = Arc::new(selector.check(LogQuery::compile(&expression))?);
    let mut runner = query.has_pipeline().then(|| query.runner(false));

    Some(decide(item.get("drop_counter_reason").string(), move |record, shared| {
        let labels = shared.labels(record);
        let is_match = matchers.matches(&labels)
            && runner.as_mut().is_none_or(|runner| {
                runner.set_stream(&labels);
                runner.run(record.time, record.line(), &[]).is_some()
            });

        if !is_match {
            Verdict::Skip(inner)
        } else if drops {
            Verdict::Drop("match_stage")
        } else {
            Verdict::Next
        }
    }))
}

/// Joins the texts of the values that exist. Returns `None` if one has no text.
fn join(record: &Record, names: &[String], separator: &str, out: &mut Vec<u8>) -> Option<()> {
    out.clear();
    for (index, name) in names.iter().filter(|name| record.has_value(name)).enumerate() {
        if index > 0 {
            out.extend_from_slice(separator.as_bytes());
        }
        out.extend_from_slice(record.value(name)?);
    }
    Some(())
}

pub(super) fn drop_stage(item: &Item<'_>, _: &mut Scope<'_>) -> Option<BoxedStage> {
    let source =
        item.keys("source value expression separator older_than longer_than drop_counter_reason").get("source");
    let sources = if source.is_list() { source.texts() } else { Vec::from_iter(source.string()) };
    let value = item.get("value").text().map(str::to_owned);
    let expression = item.get("expression");
    let pattern = expression.text().and_then(|pattern| expression.check(compile_unanchored(pattern)));
    let age = item.get("older_than").duration();
    let length = item.get("longer_than").size();
    let separator = item.get("separator").text().unwrap_or(";").to_owned();

    if value.is_some() && expression.is_set() {
        return item.fail("takes `value` or `expression`, not both");
    }
    if ["source", "expression", "older_than", "longer_than"].iter().all(|key| !item.get(key).is_set()) {
        return item.fail("needs one of source, expression, older_than and longer_than");
    }

    Some(filter("drop_stage", item.get("drop_counter_reason").string(), move |record, shared| {
        let is_match = |text: &[u8]| {
            value.as_ref().is_none_or(|value| value.as_bytes() == text)
                && pattern.as_ref().is_none_or(|p| p.is_match(text))
        };
        if length.is_some_and(|length| record.line.len() <= length) {
            return false;
        }
        if age.is_some_and(|age| Timestamp::now().since(record.time) <= age) {
            return false;
        }

        if sources.is_empty() {
            is_match(record.line())
        } else if value.is_none() && pattern.is_none() {
            sources.iter().all(|name| record.has_value(name))
        } else {
            join(record, &sources, &separator, &mut shared.scratch).is_some() && is_match(&shared.scratch)
        }
    }))
}

pub(super) fn sampling(item: &Item<'_>, _: &mut Scope<'_>) -> Option<BoxedStage> {
    let rate = item.keys("rate drop_counter_reason").get("rate").number::<f64>().unwrap_or(0.0);
    if !(0.0..=1.0).contains(&rate) {
        return item.get("rate").fail("must be between 0 and 1");
    }
    Some(filter("sampling_stage", item.get("drop_counter_reason").string(), move |_, _| fastrand::f64() >= rate))
}
