//! Sequences of turns.

use super::*;

const RESEND: Duration = Duration::from_secs(3);

fn at(seconds: i64) -> Timestamp {
    Timestamp(seconds * 1_000_000_000)
}

fn instance(pod: &str) -> Instance {
    Instance { labels: Pairs::from([("pod".to_owned(), pod.to_owned())]), ..Instance::default() }
}

fn policy(pending_for: u64, keep_firing_for: u64) -> Policy {
    Policy {
        pending_for: Duration::from_secs(pending_for),
        keep_firing_for: Duration::from_secs(keep_firing_for),
        limit: 2,
        undelivered_since: None,
    }
}

/// Runs a turn per second: `x` has the series, `.` lacks it, and `?` lacks lines. Returns the first
/// letter of the state after each turn, as a capital if it was sent for the first time.
fn states(policy: Policy, turns: &str) -> String {
    let mut alerts = Alerts::default();
    let mut letters = String::new();
    for (second, turn) in (0..).zip(turns.chars()) {
        let instances = if turn == 'x' { vec![instance("a")] } else { Vec::new() };
        let basis = if turn == '?' { Basis::Partial } else { Basis::Complete };
        alerts.apply(policy, at(second), instances, basis).unwrap();

        let is_new = alerts.take_due(at(second), RESEND, false).iter().any(|sending| sending.is_new);
        let letter = alerts.iter().next().and_then(|alert| alert.state().name().chars().next()).unwrap_or('-');
        letters.push(if is_new { letter.to_ascii_uppercase() } else { letter });
    }
    letters
}

#[test]
fn alert_waits_fires_and_resolves() {
    assert_eq!(states(policy(0, 0), ".xx..x"), "-FfIiF");
    assert_eq!(states(policy(2, 0), "xx.xxxx.x"), "pp-ppFfIp");
    assert_eq!(states(policy(0, 2), "x..x...."), "FfffffIi");
}

#[test]
fn partial_turns_end_nothing() {
    assert_eq!(states(policy(2, 0), "x??x??."), "pppFffI");
}

#[test]
fn incident_among_late_turns_fires_once() {
    let mut alerts = Alerts::default();
    alerts.apply(policy(0, 0), at(1), vec![instance("a")], Basis::Complete).unwrap();
    alerts.apply(policy(0, 0), at(2), Vec::new(), Basis::Complete).unwrap();
    let states = |due: Vec<Sending>| due.iter().map(|sending| sending.alert.state()).collect::<Vec<_>>();
    assert_eq!(states(alerts.take_due(at(2), RESEND, false)), [State::Firing]);

    alerts.apply(policy(0, 0), at(3), Vec::new(), Basis::Complete).unwrap();
    let due = alerts.take_due(at(3), RESEND, false);
    assert_eq!(due[0].alert.resolved_at, Some(at(2)));
    assert_eq!(states(due), [State::Resolved]);
}

/// Applies a turn, and returns the new sendings as `+POD` and `-POD`.
fn news(alerts: &mut Alerts, second: i64, pods: &[&str], is_muted: bool) -> String {
    alerts.apply(policy(0, 0), at(second), pods.iter().copied().map(instance).collect(), Basis::Complete).unwrap();
    *alerts = alerts.iter().cloned().collect();

    let mut text = String::new();
    for Sending { alert, .. } in alerts.take_due(at(second), RESEND, is_muted).iter().filter(|due| due.is_new) {
        text.push(if alert.state() == State::Firing { '+' } else { '-' });
        text.push_str(&alert.instance.labels["pod"]);
    }
    text
}

#[test]
fn end_of_a_mute_brings_what_receivers_have_missed() {
    let mut alerts = Alerts::default();
    assert_eq!(news(&mut alerts, 0, &["ends", "returns"], false), "+ends+returns");

    for (hour, pods) in [(1, &["short"][..]), (2, &["returns"]), (3, &[]), (4, &["lasts", "returns"])] {
        news(&mut alerts, hour * 3600, pods, true);
    }

    assert_eq!(news(&mut alerts, 5 * 3600, &["lasts", "returns"], false), "-returns-ends+lasts+returns");
    assert_eq!(news(&mut alerts, 6 * 3600, &["lasts", "returns"], false), "");
    assert_eq!(alerts.iter().count(), 2);
}

#[test]
fn resolution_among_late_turns_outlasts_a_pending_alert() {
    let mut alerts = Alerts::default();
    news(&mut alerts, 0, &["a"], false);

    for (second, instances) in [(1, Vec::new()), (2, vec![instance("a")]), (3, Vec::new())] {
        alerts.apply(policy(60, 0), at(second), instances, Basis::Complete).unwrap();
    }

    assert_eq!(news(&mut alerts, 4, &[], false), "-a");
}

#[test]
fn undelivered_resolution_is_kept() {
    let mut alerts = Alerts::default();
    news(&mut alerts, 0, &["a"], false);
    news(&mut alerts, 1, &[], false);

    for (since, count) in [(Some(at(1)), 1), (None, 0)] {
        let policy = Policy { undelivered_since: since, ..Policy::default() };
        alerts.apply(policy, at(3600), Vec::new(), Basis::Complete).unwrap();
        assert_eq!(alerts.iter().count(), count);
    }
}

#[test]
fn alerts_are_sent_again_after_more_than_the_delay() {
    let mut alerts = Alerts::default();
    alerts.apply(policy(0, 0), at(0), vec![instance("a")], Basis::Complete).unwrap();

    let sent: Vec<i64> = (0..10).filter(|second| !alerts.take_due(at(*second), RESEND, false).is_empty()).collect();
    assert_eq!(sent, [0, 4, 8]);
}

#[test]
fn equal_labels_change_nothing_and_the_limit_forgets() {
    let mut alerts = Alerts::default();
    let mut apply = |pods: &[&str]| {
        let outcome = alerts.apply(policy(0, 0), at(0), pods.iter().copied().map(instance).collect(), Basis::Complete);
        (outcome, alerts.active().count())
    };

    assert_eq!(apply(&["a"]), (Ok(true), 1));
    assert_eq!(apply(&["b", "b"]), (Err(ResultError::SameLabels), 1));
    assert_eq!(apply(&["a", "b", "c"]), (Err(ResultError::Limit { limit: 2, count: 3, unit: "alerts" }), 0));
}
