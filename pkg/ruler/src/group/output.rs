//! Alerts and samples on their way to the notifier, with their links.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tailwater_golang::quote::write_json;
use tailwater_model::Timestamp;
use tailwater_notify::{STALE, Sample};
use tailwater_rules::Pairs;
use tailwater_rules::alerts::{Alert, Alerts, Sending};

use super::context::Context;
use super::history::Vector;
use super::state::{Repeats, RuleState};

/// A sending is valid for this many times the longer of the interval and the delay of resending.
const VALIDITY_FACTOR: u32 = 4;

/// The characters that Go escapes in a query string.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// The parts of a sending that only a running rule knows.
#[derive(Default)]
pub(super) struct Details {
    pub(super) generator_url: String,
    pub(super) page_url: String,
    pub(super) lines: Vec<String>,
    pub(super) new_receivers: Vec<String>,
    /// See [`RuleState::has_shared_server`].
    pub(super) has_shared_server: bool,
    pub(super) is_event: bool,
}

/// Sends the alerts that are due.
pub(super) fn send_alerts(
    context: &Context,
    name: &str,
    alerts: &mut Alerts,
    repeats: Option<&Repeats>,
    time: Timestamp,
    details_of: impl Fn(&Alert) -> Details,
) {
    let Context { ruler, id, .. } = context;
    let is_muted = context.is_muted(name);
    let due = alerts.take_due(time, ruler.config.resend_delay, is_muted);
    if due.is_empty() {
        return;
    }

    let valid_until =
        time.saturating_add(context.interval.max(ruler.config.resend_delay).saturating_mul(VALIDITY_FACTOR));
    let rule = context.name_of(name);
    let is_tenant_alone = ruler.origin(&id.tenant).is_alone;

    let message = |Sending { alert, is_new }| {
        let Details { generator_url, page_url, lines, new_receivers, has_shared_server, is_event } = details_of(&alert);
        tailwater_notify::Alert {
            rule: rule.clone(),
            lagging: repeats.and_then(|repeats| repeats.lagging(&alert)),
            is_tenant_alone: is_tenant_alone && !has_shared_server,
            labels: alert.instance.labels,
            annotations: alert.instance.annotations,
            starts_at: alert.fired_at.unwrap_or(alert.active_at),
            ends_at: alert.resolved_at.unwrap_or(valid_until),
            is_resolved: alert.resolved_at.is_some(),
            ended_at: alert.ended_at,
            is_event,
            is_new,
            is_announced: alert.is_announced,
            new_receivers,
            is_muted,
            generator_url,
            page_url,
            lines,
        }
    };
    ruler.environment.notifier.send_alerts(&id.tenant, due.into_iter().map(message).collect());
}

/// Writes the series of a turn, and ends those of the turn before that it lacks.
pub(super) fn write_series(context: &Context, written: &mut BTreeSet<Pairs>, turn: Timestamp, vector: Vector) {
    if (vector.is_empty() && written.is_empty()) || context.limits().destinations.remote_write.is_empty() {
        return written.clear();
    }

    let earlier = std::mem::replace(written, vector.iter().map(|(labels, _)| labels.clone()).collect());
    let ended = earlier.into_iter().filter(|labels| !written.contains(labels)).map(|labels| (labels, STALE));

    let time = turn.saturating_sub(context.offset);
    let samples = vector.into_iter().chain(ended).map(|(labels, value)| Sample { labels, time, value }).collect();
    context.ruler.environment.notifier.write_samples(&context.id.tenant, samples);
}

/// Returns the series `ALERTS` and `ALERTS_FOR_STATE` of some alerts.
pub(super) fn series_of_alerts(alerts: &Alerts) -> Vector {
    let mut vector = Vector::new();
    for alert in alerts.active().filter(|alert| alert.ended_at.is_none()) {
        let mut labels = alert.instance.labels.clone();
        labels.insert("__name__".to_owned(), "ALERTS_FOR_STATE".to_owned());
        vector.push((labels.clone(), alert.active_at.nanos().div_euclid(NANOS_PER_SECOND) as f64));

        labels.insert("__name__".to_owned(), "ALERTS".to_owned());
        labels.insert("alertstate".to_owned(), alert.state().name().to_owned());
        vector.push((labels, 1.0));
    }
    vector
}

/// Resolves the alerts and ends the series of a removed rule.
pub(super) fn retire(context: &Context, mut state: RuleState) {
    let now = context.now();
    for (alerts, is_event) in [(&mut state.alerts, state.is_of_events), (&mut state.failure, false)] {
        alerts.resolve_all(now);
        let page_url = list_url(context);
        send_alerts(context, &state.name, alerts, state.repeats.as_ref(), now, |_| Details {
            page_url: page_url.clone(),
            has_shared_server: state.has_shared_server,
            is_event,
            ..Details::default()
        });
    }
    write_series(context, &mut state.written, now, Vector::new());
}

fn escape(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string().replace("%20", "+")
}

/// Returns the link to a query in Grafana's Explore, as Loki writes it.
pub(super) fn generator_url(context: &Context, query: &str) -> String {
    let config = &context.ruler.config;
    let mut left = br#"{"queries":[{"expr":"#.to_vec();
    write_json(query.as_bytes(), true, &mut left);
    left.extend_from_slice(br#","queryType":"range""#);
    if !config.datasource_uid.is_empty() {
        left.extend_from_slice(br#","datasource":{"type":"loki","uid":"#);
        write_json(config.datasource_uid.as_bytes(), true, &mut left);
        left.push(b'}');
    }
    left.extend_from_slice(b"}]}");

    // Alertmanager refuses all alerts of a request for one link without a scheme or a slash.
    let base = config.external_url.trim_end_matches('/');
    let scheme = if base.is_empty() || base.starts_with('/') || base.contains("://") { "" } else { "http://" };
    format!("{scheme}{base}/explore?left={}", escape(&String::from_utf8_lossy(&left)))
}

/// Returns the link to the lines of a query in the web page. Without an end, the view is live.
pub(super) fn lines_url(context: &Context, query: &str, from: Timestamp, to: Option<Timestamp>) -> String {
    let mut parameters = format!("q={}&from={}", escape(query), from.nanos().div_euclid(NANOS_PER_SECOND));
    if let Some(to) = to {
        let _ = write!(parameters, "&to={}", to.nanos().div_euclid(NANOS_PER_SECOND) + 1);
    }
    page_url(context, &parameters)
}

/// Returns the link to the list of rules in the web page.
pub(super) fn list_url(context: &Context) -> String {
    page_url(context, "view=alerts")
}

fn page_url(context: &Context, parameters: &str) -> String {
    let Context { ruler, id, .. } = context;
    let mut url = format!("{}?{parameters}", ruler.config.page_url);
    if ruler.config.default_tenant.as_ref() != Some(&id.tenant) {
        let _ = write!(url, "&tenant={}", escape(id.tenant.as_str()));
    }
    url
}
