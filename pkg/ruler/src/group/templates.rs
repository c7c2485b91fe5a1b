//! The expansion of templates, with the queries that they ask.
//!
//! Invariant: a slow or failed query delays an alert only briefly, and never withholds it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tailwater_logql::ast::Expr;
use tailwater_logql::metric::Steps;
use tailwater_model::Timestamp;
use tailwater_querier::{MetricRequest, run_blocking};
use tailwater_rules::alerts::Instance;
use tailwater_rules::alerts::on_lines::DEFAULT_LINE_ALERT_DURATION;
use tailwater_rules::{CompiledRule, Pairs, Quotes, SeriesLines, TemplateContext};
use tokio::time::{Instant, timeout_at};

use super::context::Context;
use super::history::{Vector, vector_at};
use super::output;

/// Most different queries of the templates of one evaluation.
const MAX_TEMPLATE_QUERIES: usize = 100;

/// Most queries of a template that are made from the results of each other.
const MAX_TEMPLATE_ROUNDS: usize = 4;

/// Time limit of all queries of the templates of one evaluation.
const TEMPLATE_TIMEOUT: Duration = Duration::from_secs(5);

/// Expands the templates of a rule for each series. Templates cannot wait, so those that ask a
/// query are expanded again once it has run.
pub(super) async fn instances<'a>(
    context: &Context,
    rule: &CompiledRule,
    time: Timestamp,
    vector: &Vector,
    quotes_of: impl Fn(&Pairs) -> &'a Quotes,
) -> Vec<Instance> {
    let deadline = Instant::now() + TEMPLATE_TIMEOUT;
    let mut answers = BTreeMap::new();
    let mut expanded = Expanded::default();

    for _ in 0..if vector.is_empty() { 0 } else { MAX_TEMPLATE_ROUNDS } {
        for query in expanded.asked {
            let answer = timeout_at(deadline, run_query(context, &query, time)).await;
            answers.insert(query, answer.unwrap_or_else(|_elapsed| Err("the query has timed out".to_owned())));
        }

        let _permit = context.ruler.expansions.acquire().await;
        expanded = run_blocking(|| expand(context, rule, time, vector, &quotes_of, &answers));
        if expanded.asked.is_empty() {
            break;
        }
    }
    expanded.instances
}

#[derive(Default)]
struct Expanded {
    instances: Vec<Instance>,
    /// The queries without an answer.
    asked: BTreeSet<String>,
}

fn expand<'a>(
    context: &Context,
    rule: &CompiledRule,
    time: Timestamp,
    vector: &Vector,
    quotes_of: impl Fn(&Pairs) -> &'a Quotes,
    answers: &BTreeMap<String, Result<Vector, String>>,
) -> Expanded {
    let asked = RefCell::new(BTreeSet::new());
    let query = |text: &str| {
        if let Some(answer) = answers.get(text) {
            return answer.clone();
        }

        let mut asked = asked.borrow_mut();
        if asked.len() + answers.len() < MAX_TEMPLATE_QUERIES {
            asked.insert(text.to_owned());
        }
        Err(format!(
            "the templates of a rule may ask {MAX_TEMPLATE_QUERIES} queries, and at most {} in a row",
            MAX_TEMPLATE_ROUNDS - 1
        ))
    };

    let link = |series: &Pairs| match rule.lines_of(series) {
        Some(SeriesLines { query, window, offset, .. }) => {
            let window = if window.is_zero() { DEFAULT_LINE_ALERT_DURATION } else { window };
            output::lines_url(context, &query, time.saturating_sub(window + offset + context.offset), None)
        }
        None => output::list_url(context),
    };

    let destinations = context.limits().destinations;
    let templates = TemplateContext {
        time,
        external_url: &context.ruler.config.external_url,
        external_labels: &destinations.external_labels,
        query: &query,
        link: &link,
    };
    let instance =
        |(series, value): &(Pairs, f64)| rule.instance(series.clone(), *value, quotes_of(series), &templates);
    let instances = vector.iter().map(instance).collect();
    Expanded { instances, asked: asked.take() }
}

async fn run_query(context: &Context, query: &str, time: Timestamp) -> Result<Vector, String> {
    let Expr::Metric(expr) = tailwater_logql::parse(query).map_err(|error| error.to_string())? else {
        return Err("query needs a metric query, such as count_over_time(…)".to_owned());
    };
    let limits = context.query_limits();
    tailwater_querier::check_metric(&expr, &limits).map_err(|error| error.to_string())?;

    let steps = Steps::instant(time.saturating_sub(context.offset));
    let request =
        MetricRequest { views: context.views.clone()?, expr, steps, max_series: context.max_series(), asked_at: None };
    let _permit = context.ruler.lookups.acquire().await;
    let answer = context.ruler.environment.querier.evaluate(&request).await;

    let answer = answer.map_err(|error| error.to_string())?;
    if answer.warnings.is_empty() { Ok(vector_at(&answer.value, 0)) } else { Err(answer.warnings.join("; ")) }
}
