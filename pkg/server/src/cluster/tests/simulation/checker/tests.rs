//! The checker finds what it must, and excuses only what a report covers.

use serde_json::json;
use tailwater_model::LogId;

use super::super::positions::Position;
use super::*;

/// Returns a checker whose tenant has pushed the lines 0 to 4, as the batches 1 to 5 of log 1.
fn checker_with_lines(tails: usize) -> Checker {
    let mut checker = Checker::new(1, tails);
    push_lines(&mut checker);
    checker
}

fn push_lines(checker: &mut Checker) {
    let numbers = checker.on_push(0, 5, Some(Timestamp(0)));
    for number in numbers.clone() {
        checker.positions.insert(0, number, Position { log: LogId::from_u128(1), batch: number + 1 });
    }
    checker.on_acknowledgement(0, numbers, Timestamp(0));
}

fn streams(numbers: &[u64]) -> Value {
    let values: Vec<_> = numbers.iter().map(|number| json!(["1", format!("t00000 {number}")])).collect();
    json!([{"values": values}])
}

fn bytes(value: &Value) -> Vec<u8> {
    value.to_string().into_bytes()
}

/// Returns the violations without their details.
fn finish(mut checker: Checker) -> Vec<String> {
    checker.finish();
    checker.violations.iter().map(|violation| violation.split(';').next().unwrap().to_owned()).collect()
}

#[test]
fn checker_finds_lost_repeated_and_foreign_lines() {
    let mut checker = checker_with_lines(1);
    let expected = checker.acknowledged(0);
    for warnings in [vec![], vec!["partial"]] {
        let answer = json!({"status": "success", "warnings": warnings, "data": {"result": streams(&[1, 4])}});
        checker.on_answer(0, &expected, &bytes(&answer), Health::Faulty);
    }
    checker.on_frame(0, &bytes(&json!({"streams": streams(&[0, 0])})));
    checker.on_frame(0, &bytes(&json!({"streams": [{"values": [["1", "t00001 1"]]}]})));

    let violations = [
        "a query of tenant 0 lacks [0, 2-3] without a warning",
        "the tail of tenant 0 has 0 twice",
        "the tail of tenant 0 has the foreign line t00001 1",
        "the tail of tenant 0 lacks [1-4] without a report that covers them",
    ];
    assert_eq!(finish(checker), violations);
}

#[test]
fn report_excuses_only_the_lines_that_it_covers() {
    let log = LogId::from_u128(1).to_string();
    let other_log = LogId::from_u128(2).to_string();
    for (labels, uncovered) in [
        (json!({"log": log, "after": "1", "through": "4"}), None),
        (json!({"log": log, "after": "1"}), None),
        (json!({"dropped_lines": "3"}), None),
        (json!({"log": log, "after": "2"}), Some("[1]")),
        (json!({"log": log, "after": "1", "through": "3", "dropped_lines": "3"}), Some("[3]")),
        (json!({"log": other_log, "after": "0"}), Some("[1-3]")),
        (json!({"dropped_lines": "2"}), Some("[1-3]")),
        (json!({"reason": "log_trimmed"}), Some("[1-3]")),
    ] {
        let mut checker = checker_with_lines(1);
        let frame = json!({"streams": streams(&[0, 4]), "resumed": false, "dropped_entries": [{"labels": labels}]});
        checker.on_frame(0, &bytes(&frame));

        let violation =
            uncovered.map(|it| format!("the tail of tenant 0 lacks {it} without a report that covers them"));
        assert_eq!(finish(checker), violation.as_slice(), "{labels}");
    }
}

#[test]
fn report_excuses_no_stored_line() {
    let mut checker = checker_with_lines(1);
    let labels = json!({"log": LogId::from_u128(1).to_string(), "after": "0"});
    checker.on_frame(0, &bytes(&json!({"dropped_entries": [{"labels": labels}]})));
    checker.on_last_answer(0, &[3].into());

    assert_eq!(finish(checker), ["the tail of tenant 0 lacks [3] although a query finds them"]);
}

#[test]
fn incomplete_history_excuses_no_later_line() {
    let mut checker = checker_with_lines(1);
    checker.on_tail_opened(0);
    push_lines(&mut checker);
    checker.on_frame(0, &bytes(&json!({"notices": [{"what": "blocks", "reason": "the history is incomplete: x"}]})));

    assert_eq!(finish(checker), ["the tail of tenant 0 lacks [5-9] without a report that covers them"]);
}

#[test]
fn warning_after_a_mark_excuses_only_its_page() {
    let mut checker = checker_with_lines(0);
    checker.on_mark(0, checker.arrived(0), &bytes(&json!({"data": {"mark": "a"}})));
    push_lines(&mut checker);
    for (numbers, warnings) in [([5, 6], vec!["lost"]), ([8, 9], vec![])] {
        let page =
            json!({"status": "success", "warnings": warnings, "data": {"result": streams(&numbers), "mark": "b"}});
        checker.on_page(0, &checker.arrived(0), &bytes(&page));
    }

    assert_eq!(checker.violations, ["a page of tenant 0 lacks [7] without a warning"]);
}

#[test]
fn only_a_loss_excuses_later_steps() {
    for (warning, violations) in [("ingester 1 is unavailable: x", 1), ("lines may have been trimmed", 0)] {
        let mut checker = checker_with_lines(0);
        checker.on_metric_tail_opened();
        for warnings in [vec![warning], vec![]] {
            let result = json!([{"metric": {"n": "0"}, "value": [1, "1"]}]);
            let step = json!({"status": "success", "warnings": warnings, "data": {"result": result}, "time": 1});
            checker.on_step(&bytes(&step));
        }

        assert_eq!(finish(checker), vec!["a step of the metric tail lacks [4] without a warning"; violations]);
    }
}

#[test]
fn alert_must_count_all_lines_or_report_a_loss() {
    for (error, violations) in [("", 1), ("lines were lost before this rule could see them", 0)] {
        let mut checker = checker_with_lines(0);
        let alerts = json!([{"labels": {"part": "0"}, "value": "1e+00"}]);
        for rule in [json!({"health": "ok"}), json!({"lastError": error, "alerts": alerts})] {
            checker.on_rules(&bytes(&json!({"data": {"groups": [{"rules": [rule]}]}})));
        }

        assert_eq!(finish(checker).len(), violations, "{error}");
    }
}
