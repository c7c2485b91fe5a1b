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

        let is_new = alerts.take_due(at(second), RESEND).iter().any(|sending| sending.is_new);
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
    assert_eq!(states(alerts.take_due(at(2), RESEND)), [State::Firing]);

    alerts.apply(policy(0, 0), at(3), Vec::new(), Basis::Complete).unwrap();
    assert_eq!(states(alerts.take_due(at(3), RESEND)), [State::Resolved]);
}

#[test]
fn alerts_are_sent_again_after_more_than_the_delay() {
    let mut alerts = Alerts::default();
    alerts.apply(policy(0, 0), at(0), vec![instance("a")], Basis::Complete).unwrap();

    let sent: Vec<i64> = (0..10).filter(|second| !alerts.take_due(at(*second), RESEND).is_empty()).collect();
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
