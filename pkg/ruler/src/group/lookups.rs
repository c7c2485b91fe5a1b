//! Queries that complete an alert: the lines behind it, and those of its templates.
//!
//! Invariant: a slow or failed query delays an alert only briefly, and never withholds it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tailwater_logql::ast::Expr;
use tailwater_logql::metric::Steps;
use tailwater_model::Timestamp;
use tailwater_querier::{LogsRequest, Lookback, MetricRequest, run_blocking};
use tailwater_rules::alerts::Instance;
use tailwater_rules::alerts::on_lines::DEFAULT_LINE_ALERT_DURATION;
use tailwater_rules::{CompiledRule, MAX_LINE_BYTES, MAX_LINES, Pairs, SeriesLines, TemplateContext};
use tailwater_wire::log::Direction;
use tokio::time::{Instant, timeout_at};

use super::context::Context;
use super::history::{Vector, vector_at};
use super::output;

/// Most series of one evaluation whose lines are fetched. The others get theirs at later turns.
const MAX_FETCHES: usize = 100;

/// Most different queries of the templates of one evaluation.
const MAX_TEMPLATE_QUERIES: usize = 100;

/// Most queries of a template that are made from the results of each other.
const MAX_TEMPLATE_ROUNDS: usize = 4;

/// Time limit of all queries of the templates of one evaluation.
const TEMPLATE_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the start of a line as text.
pub(super) fn shorten(line: &str) -> String {
    let end = line.floor_char_boundary(MAX_LINE_BYTES);
    if end == line.len() {
        return line.to_owned();
    }
    format!("{}…", &line[..line.floor_char_boundary(MAX_LINE_BYTES - '…'.len_utf8())])
}

/// The newest lines behind the series of a rule.
#[derive(Default)]
pub(super) struct Evidence {
    by_series: BTreeMap<Pairs, Fetched>,
}

struct Fetched {
    /// Oldest first.
    lines: Vec<String>,
    turn: Timestamp,
}

impl Evidence {
    pub(super) fn lines_of(&self, series: &Pairs) -> &[String] {
        self.by_series.get(series).map_or(&[], |fetched| &fetched.lines)
    }

    pub(super) fn retain(&mut self, is_needed: impl Fn(&Pairs) -> bool) {
        self.by_series.retain(|series, _| is_needed(series));
    }

    /// Fetches the lines in the window of a turn, for series without any first. Lines that were
    /// fetched for `fresh_since` or a later turn stay.
    pub(super) async fn fetch(
        &mut self,
        context: &Context,
        rule: &CompiledRule,
        vector: &Vector,
        Fetch { turn, fresh_since, timeout }: Fetch,
    ) {
        let age = |series: &Pairs| self.by_series.get(series).map(|fetched| fetched.turn);
        let mut stale: Vec<&Pairs> = vector.iter().map(|(series, _)| series).collect();
        stale.retain(|series| age(series).is_none_or(|fetched| fetched < fresh_since));
        stale.sort_by_key(|series| age(series));
        stale.truncate(MAX_FETCHES);

        let deadline = Instant::now() + timeout;
        let fetch = |series: &Pairs| {
            let series = series.clone();
            async move { (timeout_at(deadline, newest_lines(context, rule, &series, turn)).await, series) }
        };
        let mut fetches: FuturesUnordered<_> = stale.into_iter().map(fetch).collect();
        while let Some((lines, series)) = fetches.next().await {
            if let Ok(Some(lines)) = lines {
                self.by_series.insert(series, Fetched { lines, turn });
            } else {
                context.ruler.metrics.evidence_failures.inc();
            }
        }
    }
}

/// Parameters of [`Evidence::fetch`].
#[derive(Clone, Copy)]
pub(super) struct Fetch {
    pub(super) turn: Timestamp,
    pub(super) fresh_since: Timestamp,
    pub(super) timeout: Duration,
}

async fn newest_lines(context: &Context, rule: &CompiledRule, series: &Pairs, turn: Timestamp) -> Option<Vec<String>> {
    let Some(SeriesLines { query, window, offset }) = rule.lines_of(series) else { return Some(Vec::new()) };

    // A window includes its end and not its start, and a log query the other way round.
    let end = turn.saturating_sub(context.offset + offset).saturating_add(Duration::from_nanos(1));
    let start = end.saturating_sub(window);
    let limits = context.ruler.environment.query_limits.limits(&context.id.tenant);
    let start = Lookback::new(&limits, context.now()).cut(start).unwrap_or(start);
    if start >= end {
        return Some(Vec::new());
    }

    let request = LogsRequest {
        views: context.views.clone().ok()?,
        expr: tailwater_logql::parse_log(&query).ok()?,
        start,
        end,
        limit: MAX_LINES,
        direction: Direction::Backward,
        interval: Duration::ZERO,
    };

    let _permit = context.ruler.lookups.acquire().await;
    let answer = context.ruler.environment.querier.select_logs(request).await.ok()?;
    Some(answer.lines.iter().rev().map(|(_, text)| shorten(&String::from_utf8_lossy(text))).collect())
}

/// Expands the templates of a rule for each series. Templates cannot wait, so those that ask a
/// query are expanded again once it has run.
pub(super) async fn instances<'a>(
    context: &Context,
    rule: &CompiledRule,
    time: Timestamp,
    vector: &Vector,
    lines_of: impl Fn(&Pairs) -> &'a [String],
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
        expanded = run_blocking(|| expand(context, rule, time, vector, &lines_of, &answers));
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
    lines_of: impl Fn(&Pairs) -> &'a [String],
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
        Some(SeriesLines { query, window, offset }) => {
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
    let instance = |(series, value): &(Pairs, f64)| rule.instance(series.clone(), *value, lines_of(series), &templates);
    let instances = vector.iter().map(instance).collect();
    Expanded { instances, asked: asked.take() }
}

async fn run_query(context: &Context, query: &str, time: Timestamp) -> Result<Vector, String> {
    let Expr::Metric(expr) = tailwater_logql::parse(query).map_err(|error| error.to_string())? else {
        return Err("query needs a metric query, such as count_over_time(…)".to_owned());
    };
    let limits = context.ruler.environment.query_limits.limits(&context.id.tenant);
    tailwater_querier::check_metric(&expr, &limits).map_err(|error| error.to_string())?;

    let steps = Steps::instant(time.saturating_sub(context.offset));
    let request =
        MetricRequest { views: context.views.clone()?, expr, steps, max_series: context.max_series(), asked_at: None };
    let _permit = context.ruler.lookups.acquire().await;
    let answer = context.ruler.environment.querier.evaluate(&request).await;

    let answer = answer.map_err(|error| error.to_string())?;
    if answer.warnings.is_empty() { Ok(vector_at(&answer.value, 0)) } else { Err(answer.warnings.join("; ")) }
}
