//! Takes lines out of alerts when a narrower role hides them, or a request deletes them.
//!
//! Such a change puts the alerts that it may concern in *doubt*. They lose their lines at once, and
//! get those that a query returns now. An alert ends only if a complete answer has none.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use tailwater_logql::matchers::Matchers;
use tailwater_model::Timestamp;
use tailwater_querier::DELETE_SETTLE_TIME;
use tailwater_rules::alerts::on_lines::OVERFLOW_LABEL;
use tailwater_rules::alerts::{Alert, Basis};
use tailwater_rules::{CompiledRule, MAX_LINE_BYTES, MAX_LINES, Pairs};
use tailwater_wire::log::ActiveDelete;
use tokio::time::{Instant, timeout};

use super::context::Context;
use super::evidence::{Found, SEARCH_TIMEOUT, SearchEnd, search};
use super::history::Vector;
use super::rule::RuleRun;
use super::templates;

/// Time for which a turn waits for the delete requests. They are usually cached.
const DELETES_TIMEOUT: Duration = Duration::from_millis(500);

/// The delete requests that a group has acted on.
#[derive(Default)]
pub(super) struct KnownDeletes {
    /// The time of a second check, because other members may have answered without the request.
    by_id: BTreeMap<String, Option<Instant>>,
}

impl KnownDeletes {
    /// Returns the requests for which alerts must be checked now.
    pub(super) async fn take_due(&mut self, context: &Context) -> Vec<ActiveDelete> {
        let requests = context.ruler.environment.querier.delete_requests(&context.id.tenant);
        let Ok(Ok(mut requests)) = timeout(DELETES_TIMEOUT, requests).await else { return Vec::new() };

        let now = Instant::now();
        let earlier = std::mem::take(&mut self.by_id);
        requests.retain(|request| {
            let known = earlier.get(&request.id).copied();
            let next = known.map_or(Some(now + DELETE_SETTLE_TIME), |due| due.filter(|due| *due > now));
            self.by_id.insert(request.id.clone(), next);
            known != Some(next)
        });
        requests
    }
}

impl RuleRun {
    /// Doubts the alerts whose lines a request may delete.
    pub(super) fn doubt_deleted(&mut self, context: &Context, requests: &[ActiveDelete]) {
        let concerned = self.state.alerts.iter().filter(|alert| self.may_be_deleted(context, alert, requests));
        let series: Vec<_> = concerned.map(|alert| alert.instance.series.clone()).collect();
        self.state.doubted.extend(series);
    }

    fn may_be_deleted(&self, context: &Context, alert: &Alert, requests: &[ActiveDelete]) -> bool {
        // The lines of an ended alert on a log query may have had any time.
        let start = if alert.resolved_at.is_some() { Timestamp::MIN } else { self.lines_from(context, alert) };
        let mut in_time = requests.iter().filter(|request| request.last >= start).peekable();
        if in_time.peek().is_none() {
            return false;
        }

        // Under a role, labels may be redacted, so that the selectors cannot be compared.
        let query = self.lines_query(alert).filter(|_| self.state.view.is_empty());
        let selector = query.and_then(|query| Matchers::new(&tailwater_logql::parse_log(&query).ok()?.selector).ok());
        selector.is_none_or(|selector| in_time.any(|request| request.query.matchers().may_overlap(&selector)))
    }

    /// Doubts all alerts if they stem from another view, unless the group now sees all lines.
    pub(super) fn doubt_other_view(&mut self, view: &str) {
        if self.state.view != view && !view.is_empty() {
            self.state.doubted.extend(self.state.alerts.iter().map(|alert| alert.instance.series.clone()));
        }
        view.clone_into(&mut self.state.view);
    }

    /// Replaces the lines and annotations of the alerts in doubt.
    pub(super) async fn recheck(&mut self, context: &Context) {
        let mut doubted = std::mem::take(&mut self.state.doubted);
        if doubted.is_empty() {
            return;
        }
        self.has_changed = true;

        // Streams that share the alert of another have none of their own.
        doubted.extend(self.state.lines.streams.iter().map(|hits| hits.stream.clone()));
        for series in &doubted {
            if let Some(hits) = self.state.lines.streams.get_mut(series) {
                hits.quotes.lines.clear();
                hits.quotes.fields.clear();
            }
        }
        let Ok(rule) = self.compiled.clone() else {
            for alert in self.state.alerts.iter_mut() {
                alert.instance.annotations.clear();
            }
            return;
        };

        if self.log_expr().is_some() {
            self.recheck_streams(context, &rule).await;
        } else {
            self.recheck_series(context, &doubted).await;
        }

        let alerts = self.state.alerts.iter().filter(|alert| doubted.contains(&alert.instance.series));
        let vector: Vector = alerts.map(|alert| (alert.instance.series.clone(), alert.instance.value)).collect();
        let instances =
            templates::instances(context, &rule, context.now(), &vector, |series| self.quotes_of(series)).await;
        let alerts = self.state.alerts.iter_mut().filter(|alert| doubted.contains(&alert.instance.series));
        for (alert, instance) in alerts.zip(instances) {
            alert.instance.annotations = instance.annotations;
        }
    }

    async fn recheck_series(&mut self, context: &Context, doubted: &BTreeSet<Pairs>) {
        let deadline = Instant::now() + SEARCH_TIMEOUT;
        let mut searches = Vec::new();
        for alert in self.state.alerts.active().filter(|alert| doubted.contains(&alert.instance.series)) {
            let Some(query) = self.lines_query(alert) else { continue };
            let range = self.lines_from(context, alert)..context.now();
            let series = alert.instance.series.clone();
            searches.push(async move { (series, search(context, &query, range, deadline).await) });
        }
        let mut results = BTreeMap::from_iter(join_all(searches).await);

        for alert in self.state.alerts.iter_mut().filter(|alert| alert.resolved_at.is_none()) {
            let Some((series, found)) = results.remove_entry(&alert.instance.series) else { continue };
            if found.proves_none() {
                // The next turn decides, but `keep_firing_for` no longer holds the alert.
                alert.missing_since = Some(Timestamp(0));
            }
            if found.end == SearchEnd::Failed {
                self.state.doubted.insert(series.clone());
            }
            self.evidence.set(&series, found, SEARCH_TIMEOUT);
        }
    }

    async fn recheck_streams(&mut self, context: &Context, rule: &CompiledRule) {
        let deadline = Instant::now() + SEARCH_TIMEOUT;
        let mut searches = Vec::new();
        for hits in self.state.lines.streams.iter() {
            searches.push(async move {
                let found = search_labels(context, rule, hits.stream.clone(), hits.earliest, deadline).await;

                // A value that was cut cannot be searched for, so the newest line's replaces it.
                let mut labels = hits.quotes.first_fields.clone();
                let is_cut = labels.values().any(|value| value.len() + char::MAX.len_utf8() > MAX_LINE_BYTES);
                let has_fields = !labels.is_empty();
                labels.extend(hits.stream.clone());
                let are_labels_gone = is_cut
                    || (has_fields
                        && search_labels(context, rule, labels, hits.earliest, deadline).await.lines.is_empty());
                (hits.stream.clone(), found, are_labels_gone)
            });
        }

        for (stream, found, are_labels_gone) in join_all(searches).await {
            if found.proves_none() {
                self.state.lines.streams.remove(&stream);
            }
            let Some(hits) = self.state.lines.streams.get_mut(&stream) else { continue };
            let Some(labels) = &found.labels else {
                self.state.doubted.extend((found.end == SearchEnd::Failed).then_some(stream));
                continue;
            };

            if found.end == SearchEnd::Complete && found.lines.len() < MAX_LINES {
                hits.count = found.lines.len() as u64;
            }
            let mut newest = rule.quote_labelled(String::new(), labels);
            newest.lines = found.lines.into_iter().map(|line| line.text).collect();
            if are_labels_gone {
                hits.quotes = newest;
            } else {
                hits.quotes.append(newest);
            }
        }

        let vector = self.state.lines.vector();
        let _reported_by_the_turn = self.update_alerts(context, context.now(), &vector, None, Basis::Complete).await;
    }
}

/// Searches for the lines of a log query that have some labels.
async fn search_labels(
    context: &Context,
    rule: &CompiledRule,
    mut labels: Pairs,
    start: Timestamp,
    deadline: Instant,
) -> Found {
    labels.remove(OVERFLOW_LABEL);
    let query = rule.lines_query(&labels).unwrap_or_default();
    // Such a rule also takes lines that are dated ahead.
    let end = context.now().max(start).saturating_add(context.query_limits().creation_grace_period);
    search(context, &query, start..end, deadline).await
}
