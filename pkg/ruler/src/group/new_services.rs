//! The services that are themselves new to a rule with the stage `new`. All their errors are new,
//! and come one by one, so they share one alert for a while.

use std::collections::HashMap;
use std::time::Duration;

use tailwater_logql::ast::{LogExpr, MatchOp, Matcher};
use tailwater_model::{SERVICE_LABEL, Timestamp};
use tailwater_querier::{LogsRequest, Lookback};
use tailwater_rules::alerts::on_lines::{ActiveStreams, NEW_SERVICE_LABEL, NEW_SERVICE_PERIOD};
use tailwater_wire::log::Direction;

use super::context::Context;

/// A service counts as old if the search for its earlier lines takes longer.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of remembered services at which those that are old are forgotten.
const MAX_SERVICES: usize = 10_000;

/// Time for which a new service must have had no line.
const LOOK_BACK: Duration = Duration::from_hours(7 * 24);
/// Number of kinds that get their own alerts if a service is young, but older than the rule. Its
/// usual errors may be known already, as when somebody tries the rule.
const OWN_ALERTS: u32 = 3;

struct Service {
    new_until: Timestamp,
    /// Number of further kinds that are told one by one.
    own_alerts: u32,
}

pub(super) struct NewServices {
    started_at: Timestamp,
    services: HashMap<String, Service>,
}

impl NewServices {
    /// `active` has the alerts from before a restart.
    pub(super) fn new(active: &ActiveStreams, now: Timestamp) -> Self {
        let mut services = HashMap::new();
        for hits in active.iter().filter(|hits| hits.stream.contains_key(NEW_SERVICE_LABEL)) {
            let name = hits.stream.get(SERVICE_LABEL).cloned().unwrap_or_default();
            services
                .insert(name, Service { new_until: hits.earliest.saturating_add(NEW_SERVICE_PERIOD), own_alerts: 0 });
        }
        Self { started_at: now, services }
    }

    /// Counts a new line of a service. Returns true if it belongs to the shared alert.
    pub(super) async fn add_line(&mut self, context: &Context, name: &str) -> bool {
        let now = context.now();
        if self.services.len() >= MAX_SERVICES {
            self.services.retain(|_, service| now < service.new_until);
        }

        if !self.services.contains_key(name) && self.services.len() < MAX_SERVICES {
            let first = tokio::time::timeout(SEARCH_TIMEOUT, find_first_line(context, name)).await;
            let first = first.ok().flatten().unwrap_or(Timestamp::MIN);
            let own_alerts = if first < self.started_at { OWN_ALERTS } else { 0 };
            self.services
                .insert(name.to_owned(), Service { new_until: first.saturating_add(NEW_SERVICE_PERIOD), own_alerts });
        }

        let Some(service) = self.services.get_mut(name) else { return false };
        let is_shared = now < service.new_until && service.own_alerts == 0;
        service.own_alerts = service.own_alerts.saturating_sub(1);
        is_shared
    }
}

/// Returns the time of the first line of a service, if that is certain. The rule's selector plays
/// no part, because it may have only the streams of errors.
async fn find_first_line(context: &Context, service: &str) -> Option<Timestamp> {
    let now = context.now();
    let start = now.saturating_sub(LOOK_BACK);
    let selector = vec![Matcher { name: SERVICE_LABEL.to_owned(), op: MatchOp::Eq, value: service.into() }];

    let request = LogsRequest {
        views: context.views.clone().ok()?,
        expr: LogExpr { selector, stages: Vec::new() },
        start: Lookback::new(&context.query_limits(), now).cut(start).unwrap_or(start),
        end: now.saturating_add(NEW_SERVICE_PERIOD),
        limit: 1,
        direction: Direction::Forward,
        interval: Duration::ZERO,
    };
    let answer = context.ruler.environment.querier.select_logs(request).await.ok()?;
    answer.lines.first().filter(|_line| answer.warnings.is_empty()).map(|(line, _)| line.timestamp)
}
