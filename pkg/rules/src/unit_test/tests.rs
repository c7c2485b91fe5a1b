use super::*;
use crate::parse_file;

const ERRORS: &str = r#"sum by (pod) (count_over_time({app="shop"} |= "error" [2m]))"#;

/// Returns a file with one group. `ERRORS` in the rule stands for a count per pod.
fn rules(group_keys: &str, rule: &str) -> String {
    format!("groups: [{{name: g, {group_keys} rules: [{{alert: A, {}}}]}}]", rule.replace("ERRORS", ERRORS))
}

fn failures(rules: &str, test: &str) -> Vec<String> {
    let groups = parse_file(rules).unwrap().groups;
    let file = parse_tests(&format!("tests:\n- {test}")).unwrap();
    file.tests[0].run(&groups, file.evaluation_interval).into_iter().map(|problem| problem.message).collect()
}

fn input(lines: &str) -> String {
    format!("input_lines: [{{labels: {{app: shop, pod: a}}, lines: [{lines}]}}]")
}

/// Returns those of the times at which the rule has a firing alert.
fn firing_at<'a>(rules: &str, lines: &str, times: &[&'a str]) -> Vec<&'a str> {
    let fires = |time: &&str| {
        let found =
            failures(rules, &format!("{{{}, alert_rule_test: [{{eval_time: {time}, alertname: A}}]}}", input(lines)));
        assert!(found.iter().all(|failure| failure.contains("0 expected (-), 1 firing")), "{found:?}");
        !found.is_empty()
    };
    times.iter().copied().filter(fires).collect()
}

#[test]
fn alerts_wait_for_and_end_with_their_window() {
    let rule = rules("", "expr: 'ERRORS != 0', for: 2m");
    let lines = "{at: 30s, line: error, count: 4}";

    assert_eq!(firing_at(&rule, lines, &["0", "2m59s", "3m", "5m59s", "6m"]), ["3m", "5m59s"]);
}

#[test]
fn keep_firing_for_and_query_offset_delay_the_end() {
    let line = "{at: 30s, line: error}";
    let times = ["1m", "2m", "3m", "4m", "5m"];

    assert_eq!(firing_at(&rules("", "expr: 'ERRORS != 0'"), line, &times), ["1m", "2m"]);
    assert_eq!(firing_at(&rules("", "expr: 'ERRORS != 0', keep_firing_for: 2m"), line, &times), times[..4]);
    assert_eq!(firing_at(&rules("query_offset: 45s,", "expr: 'ERRORS != 0'"), line, &times), ["2m", "3m"]);
    assert_eq!(firing_at(&rules("interval: 2m,", "expr: 'ERRORS != 0'"), line, &times), ["2m", "3m"]);
}

#[test]
fn rising_rules_fire_between_turns() {
    let lines = "{at: 10s, line: error, count: 3, every: 10s}";

    assert_eq!(firing_at(&rules("", "expr: 'ERRORS > 2'"), lines, &["29s", "30s", "2m59s", "3m"]), ["30s", "2m59s"]);
    assert_eq!(firing_at(&rules("", "expr: 'ERRORS == 3'"), lines, &["30s", "1m"]), ["1m"]);

    // No turn has all three lines in its window.
    let apart = "{at: 50s, line: error}, {at: 2m10s, line: error, count: 2, every: 1s}";
    assert_eq!(firing_at(&rules("", "expr: 'ERRORS > 2'"), apart, &["2m20s", "3m"]), [""; 0]);
}

#[test]
fn early_alerts_are_those_of_the_next_turn() {
    let divided_burst = "{at: 1m50s, line: error, count: 4, every: 5s}";
    assert_eq!(firing_at(&rules("interval: 2m,", "expr: 'ERRORS > 3'"), divided_burst, &["2m10s", "4m"]), [""; 0]);

    let line = "{at: 10s, line: error}";
    assert_eq!(firing_at(&rules("query_offset: 30s,", "expr: 'ERRORS > 0'"), line, &["9s", "10s"]), ["10s"]);
    let waiting = rules("query_offset: 30s,", "expr: 'ERRORS > 0', for: 30s");
    assert_eq!(firing_at(&waiting, line, &["1m", "2m"]), ["2m"]);
}

#[test]
fn lines_without_a_time_follow_the_previous_one() {
    let lines = input("first, {line: second, count: 2}, {at: 1h, line: third, count: 2, every: 1s}, fourth");
    let count = |time: &str, value: u32| {
        format!(
            r#"{{expr: 'sum(count_over_time({{app="shop"}}[2h]))', eval_time: {time}, exp_samples: [{{value: {value}}}]}}"#
        )
    };
    let cases = [count("0", 1), count("19s", 2), count("20s", 3), count("1h10s", 5), count("1h11s", 6)].join(", ");

    assert_eq!(failures("", &format!("{{interval: 10s, {lines}, logql_expr_test: [{cases}]}}")), [""; 0]);
}

#[test]
fn templates_get_lines_queries_and_external_settings() {
    let rule = r#"
groups:
  - name: g
    labels: {team: pay}
    rules:
      - alert: A
        expr: sum by (user) (count_over_time({app="shop"} | logfmt | detected_level="error" | region="eu" [5m])) > 1
        annotations:
          line: '{{ $value }} times, last {{ $labels.__line__ }}'
          all: '{{ query `sum(count_over_time({service_name="shop"}[5m]))` | first | value }}'
          link: '{{ $externalURL }}/{{ $externalLabels.site }}'
"#;
    let test = r#"
  external_url: http://logs
  external_labels: {site: berlin}
  input_lines:
    - labels: '{app="shop"}'
      lines:
        - {at: 1s, line: level=error user=ada n=1, metadata: {region: eu}}
        - {at: 2s, line: level=error user=ada n=2, metadata: {region: eu}}
        - {at: 3s, line: level=error user=bob n=3, metadata: {region: eu}}
        - {at: 4s, line: level=error user=ada n=4, metadata: {region: us}}
        - {at: 2m, line: level=error user=ada n=5, metadata: {region: eu}}
  alert_rule_test:
    - eval_time: 1m
      alertname: A
      exp_alerts:
        - exp_labels: {user: ada, team: pay}
          exp_annotations: {line: '2 times, last level=error user=ada n=2', all: 4, link: 'http://logs/berlin'}
"#;

    assert_eq!(failures(rule, test), [""; 0]);
}

#[test]
fn log_queries_count_lines_until_they_are_quiet() {
    let rule =
        rules("", r#"expr: '{app="shop"} |= "panic"', annotations: {a: '{{ $value }}: {{ $labels.__line__ }}'}"#);
    let lines =
        "{at: 10s, line: panic one}, {at: 20s, line: calm}, {at: 4m, line: panic two}, {at: 20m, line: panic 3}";
    let case = |time: &str, text: &str| {
        let labels = "{app: shop, pod: a, service_name: shop}";
        format!(
            "{{eval_time: {time}, alertname: A, exp_alerts: [{{exp_labels: {labels}, exp_annotations: {{a: '{text}'}}}}]}}"
        )
    };
    let cases = [case("20m", "1: panic 3"), case("10s", "1: panic one"), case("8m", "2: panic two")].join(", ");

    assert_eq!(failures(&rule, &format!("{{{}, alert_rule_test: [{cases}]}}", input(lines))), [""; 0]);
    assert_eq!(firing_at(&rule, lines, &["9s", "8m59s", "10m"]), ["8m59s"]);

    let brief = rules("", r#"expr: '{app="shop"} |= "panic"', keep_firing_for: 1m"#);
    assert_eq!(firing_at(&brief, lines, &["1m59s", "2m", "4m"]), ["1m59s", "4m"]);

    let patient = rules("", r#"expr: '{app="shop"} |= "panic"', for: 1m"#);
    assert_eq!(firing_at(&patient, lines, &["1m59s", "2m"]), ["2m"]);
}

#[test]
fn streams_beyond_the_limit_share_an_alert() {
    let rule = rules("limit: 1,", r#"expr: '{app="shop"}', annotations: {n: '{{ $value }}'}"#);
    let test = "
  input_lines:
    - {labels: {app: shop, pod: a}, lines: [x]}
    - {labels: {app: shop, pod: b}, lines: [x]}
    - {labels: {app: shop, pod: c}, lines: [x]}
  alert_rule_test:
    - alertname: A
      exp_alerts:
        - {exp_labels: {app: shop, pod: a, service_name: shop}, exp_annotations: {n: 1}}
        - {exp_labels: {OVERFLOW: true}, exp_annotations: {n: 2}}
";

    assert_eq!(failures(&rule, &test.replace("OVERFLOW", crate::alerts::on_lines::OVERFLOW_LABEL)), [""; 0]);
}

#[test]
fn difference_shows_labels_annotations_and_pending_alerts() {
    let rule = rules("", "expr: 'ERRORS != 0', for: 1m, annotations: {same: x, summary: \"{{ $value }} errors\\n\"}");
    let test = "
  input_lines:
    - {labels: {app: shop, pod: a}, lines: [error]}
    - {labels: {app: shop, pod: b}, lines: [error]}
    - {labels: {app: shop, pod: c}, lines: [{at: 1m, line: error}]}
  alert_rule_test:
    - eval_time: 1m
      alertname: A
      exp_alerts:
        - {exp_labels: {pod: a}, exp_annotations: {same: x, summary: 1 errors}}
        - {exp_labels: {pod: c}}
";
    let expected = r#"A at 1m: 2 expected (-), 2 firing (+)
  {alertname="A", pod="a"}
-     summary: "1 errors"
+     summary: "1 errors\n"
- {alertname="A", pod="c"}
+ {alertname="A", pod="b"}
+     same: "x"
+     summary: "1 errors\n"
  {alertname="A", pod="c"} is pending since 1m"#;

    assert_eq!(failures(&rule, test), [expected]);
}

#[test]
fn wrong_samples_are_shown() {
    let case =
        format!("{{expr: '{ERRORS} / 3', eval_time: 1m, exp_samples: [{{labels: '{{pod=\"a\"}}', value: VALUE}}]}}");
    let run =
        |value| failures("", &format!("{{{}, logql_expr_test: [{}]}}", input("error"), case.replace("VALUE", value)));

    assert_eq!(run("0.333333333333"), [""; 0]);
    assert_eq!(run("+Inf").len(), 1);
    assert_eq!(
        run("0.33"),
        ["the query at 1m: 1 expected (-), 1 found (+)\n- {pod=\"a\"} 0.33\n+ {pod=\"a\"} 0.3333333333333333"]
    );
}

#[test]
fn failing_rules_and_unknown_names_fail_the_test() {
    let test = |name| {
        format!("{{{}, alert_rule_test: [{{eval_time: 5m, alertname: {name}}}]}}", input("{at: 2m, line: text}"))
    };

    let found = failures(&rules("", r#"expr: 'count_over_time({app="shop"} | json [1m]) != 0'"#), &test("A"));
    assert!(found[0].starts_with("rule A of group g fails at 2m: pipeline error: 'JSONParserErr'"), "{found:?}");

    let found = failures(&rules("", "expr: 'ERRORS'"), &test("B"));
    assert_eq!(found, ["no alerting rule of `rule_files` has the name B"]);
}

#[test]
fn endless_tests_are_refused_before_they_run() {
    let found = failures(&rules("", "expr: '1'"), "{alert_rule_test: [{eval_time: 290y, alertname: A}]}");
    assert!(found[0].contains("more than 1,000,000 turns"), "{found:?}");
}

#[test]
fn mistakes_in_files_have_their_place() {
    let case = "alert_rule_test: [{alertname: A}]";
    let line = |line: &str| format!("tests:\n- {case}\n  input_lines:\n  - labels: {{a: b}}\n    lines:\n    - {line}");

    for (text, expected) in [
        ("rule_files: [a.yaml]".to_owned(), "1:1: the file has no tests"),
        ("groups: []".to_owned(), "1:1: this is a file of rules"),
        ("tests:\n- name: x".to_owned(), "2:3: the test expects nothing"),
        (format!("tests:\n- {case}\n  input_series: []"), "3:3: unknown key `input_series`; the keys here are name"),
        (format!("tests:\n- {case}\n  {case}"), "3:3: `alert_rule_test` is there twice"),
        (format!("tests:\n- {case}\n  input_lines:\n  - labels: {{a=\"b\"}}"), "4:13: these are no labels"),
        (line("{line: x, at: 1.5m}"), "6:21: `at`: "),
        (line("{line: x, every: 1s}"), "6:7: `every` needs `count`"),
        (line("{line: x, count: -1}"), "6:24: `count` must be a whole number"),
        (line("{line: x, count: 1000001}"), "2:3: the test has more than 1,000,000 lines"),
        (line(r#"{"level": "error"}"#), "needs quotes"),
    ] {
        let error = parse_tests(&text).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}
