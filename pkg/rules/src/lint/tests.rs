use super::*;
use crate::parse_file;

const MINUTE: Duration = Duration::from_mins(1);
const COUNT: &str = r#"count_over_time({app="shop"} |= "error" [5m])"#;

fn findings(text: &str) -> Vec<Finding> {
    check(&parse_file(text).unwrap(), MINUTE)
}

/// Returns the findings of an alerting rule. `COUNT` in the query stands for a count of lines.
fn of_rule(expr: &str, more: &str) -> Vec<Finding> {
    let expr = serde_json::Value::from(expr.replace("COUNT", COUNT));
    findings(&format!("groups:\n- name: g\n  rules:\n  - alert: A\n    expr: {expr}\n    {more}\n"))
}

fn warnings(found: &[Finding]) -> Vec<&'static str> {
    found.iter().filter(|finding| finding.severity == Severity::Warning).map(|finding| finding.check.name()).collect()
}

#[track_caller]
fn assert_warns(found: &[Finding], check: &str, advice: &str) {
    assert_eq!(warnings(found), [check], "{found:#?}");
    assert!(found.iter().any(|finding| finding.problem.message.contains(advice)), "{found:#?}");
}

#[test]
fn impossible_comparisons_never_fire() {
    for expr in [
        "COUNT == 0",
        "sum by (pod) (COUNT) < 1",
        "0 == sum(COUNT)",
        "1 > count(COUNT)",
        r#"sum(rate({app="shop"}[5m])) * 60 <= 0"#,
        "sum(COUNT) > 5 or sum(COUNT) == 0",
    ] {
        assert_warns(&of_rule(expr, ""), "never-fires", "write `absent_over_time(…)`");
    }
    assert_warns(&of_rule(r#"absent_over_time({app="shop"}[5m]) == 0"#, ""), "never-fires", "remove the comparison");
}

#[test]
fn series_in_every_result_always_fire() {
    for (expr, advice) in [
        ("sum(COUNT) or vector(0)", "remove `or vector(…)`"),
        ("sum(COUNT) > 5 or on() vector(0)", "remove `or vector(…)`"),
        ("(sum(COUNT) or vector(0)) >= 0", "remove `or vector(…)`"),
        ("(COUNT or vector(0)) == 0", "(sum(…) or vector(0))"),
        ("sum(COUNT) or vector(0) < 1", "write `(… or vector(0)) < 1`"),
        ("sum(COUNT) or vector(0) > 10", "write `(… or vector(0)) > 10`"),
        ("sum(COUNT) > bool 5", "remove `bool`"),
        ("1 > 2", "every number is an alert"),
    ] {
        assert_warns(&of_rule(expr, ""), "always-fires", advice);
    }
}

#[test]
fn ordinary_queries_have_no_warnings() {
    for expr in [
        "COUNT",
        "COUNT > 0",
        "sum(COUNT) < 2",
        "sum(COUNT) == 1",
        "sum(COUNT) / 100 < 1",
        "sum(COUNT) - 1 == 0",
        "sum(COUNT) / sum(COUNT) < 0.5",
        "(sum(COUNT) or vector(0)) == 0",
        "(COUNT or on() vector(0)) < 1",
        "(sum(COUNT) or vector(0)) > 5",
        "sum(COUNT) or vector(0) > 0",
        "(sum(COUNT) > bool 5) == 0",
        "vector(1) unless sum(COUNT)",
        "2 > 1",
        "vector(1)",
        r#"rate({app="shop"}[5m]) < 1"#,
        r#"absent_over_time({app="shop"} | json | code == 200 [15m]) == 1"#,
        r#"sum(sum_over_time({app="shop"} | logfmt | unwrap free [5m])) == 0"#,
        r#"sum(count_over_time({app="shop"} | logfmt | size > 10MB [1m])) > 0"#,
    ] {
        assert_eq!(warnings(&of_rule(expr, "")), [""; 0], "{expr}");
    }
}

#[test]
fn recording_rules_may_have_constant_series() {
    let text = format!("groups: [{{name: g, rules: [{{record: r, expr: 'sum({COUNT}) or vector(0)'}}]}}]");
    assert!(findings(&text).is_empty());

    let text = r#"groups: [{name: g, rules: [{record: r, expr: '{app="shop"}'}]}]"#;
    assert_warns(&findings(text), "always-fails", "count_over_time");
}

#[test]
fn windows_are_compared_with_the_interval() {
    let short = r#"count_over_time({app="shop"}[30s]) / count_over_time({app="web"}[30s]) > 1"#;
    assert_warns(&of_rule(short, ""), "short-window", "write [1m], or `interval: 30s`");

    let group =
        |interval| format!("groups: [{{name: g, interval: {interval}, rules: [{{alert: A, expr: '{COUNT}'}}]}}]");
    assert_warns(&findings(&group("10m")), "short-window", "write [10m]");
    assert!(findings(&group("5m")).is_empty());
}

#[test]
fn parser_errors_weigh_as_much_as_their_effect() {
    let severity = |stages: &str, outer: &str| {
        let found = of_rule(&format!(r#"{outer}({stages} [5m])) > 0"#), "");
        assert!(found.iter().all(|finding| finding.problem.message.contains(r#"`| __error__=""`"#)), "{found:#?}");
        found.first().map(|finding| finding.severity)
    };
    let by_level = |stages: &str| severity(&format!(r#"{{app="shop"}} {stages}"#), "sum by (level) (count_over_time");

    for stages in ["| json", r#"|= "x" | json | level!="info""#, "| logfmt --strict", r#"| __error__="" | json"#] {
        assert_eq!(by_level(stages), Some(Severity::Warning), "{stages}");
    }
    for stages in [r#"| json | level="error""#, "| logfmt | status >= 500"] {
        assert_eq!(by_level(stages), Some(Severity::Note), "{stages}");
    }
    for stages in [r#"| json | __error__="""#, "| json | drop __error__", "| logfmt", r#"| pattern "<level> <_>""#] {
        assert_eq!(by_level(stages), None, "{stages}");
    }

    assert_eq!(severity(r#"{app="shop"} | json"#, "sum(count_over_time"), Some(Severity::Note));
    assert_eq!(severity(r#"{app="shop"} | json | unwrap ms"#, "max(max_over_time"), Some(Severity::Note));
    assert_eq!(severity(r#"{app="shop"} | json | unwrap ms | __error__="""#, "max(max_over_time"), None);
}

#[test]
fn queries_that_cannot_run_always_fail() {
    assert_warns(&of_rule("approx_topk(3, COUNT)", ""), "always-fails", "approx_topk");
}

#[test]
fn rounded_sizes_name_the_value_in_force() {
    let expr = r#"count_over_time({app="shop"} | logfmt | size > 1234B | __error__="" [5m])"#;
    assert_warns(&of_rule(expr, ""), "rounded-size", "1234 bytes is rounded to 1200");
}

#[test]
fn values_and_lines_do_not_belong_in_labels() {
    for template in ["{{ $value }}", "{{$value|humanize}}", r#"{{ printf "%.0f" .Value }}"#] {
        assert_warns(&of_rule("COUNT", &format!("labels: {{n: '{template}'}}")), "value-in-label", "annotation");
    }
    assert_warns(&of_rule("COUNT", "labels: {n: '{{ $labels.__line__ }}'}"), "line-in-label", "annotation");

    for template in ["$value", "{{ $labels.value }}", r#"{{ "}} {{ $value" }}"#, "{{/* $value */}}"] {
        assert!(of_rule("COUNT", &format!("labels: {{n: '{template}'}}")).is_empty(), "{template}");
    }
}

#[test]
fn values_do_not_compare_with_whole_numbers() {
    let of_condition =
        |text: &str| of_rule("COUNT", &format!("annotations: {{a: 'é {{{{- if {text} -}}}}x{{{{end}}}}'}}"));

    for condition in ["gt $value 2", "le 2 .Value", "$value | lt 2", "and (ge $value 1.5) (eq $value 2)"] {
        assert_warns(&of_condition(condition), "whole-number", "write 2.0");
    }
    for condition in ["gt $value 2.0", "gt $value 1e3", "and (gt (len $labels) 2) $value", r#"eq $labels.n "2""#] {
        assert!(of_condition(condition).is_empty(), "{condition}");
    }
}

#[test]
fn differences_from_loki_are_named() {
    for (expr, more, advice) in [
        (r#"{app="shop"} |= "panic""#, "", "cannot alert on a log query"),
        (r#"count_over_time({app="shop"} | detect [5m])"#, "", "no stage `detect`"),
        ("COUNT", "keep_firing_for: 5m", "ignores `keep_firing_for`"),
        ("COUNT", "annotations: {a: '{{ $externalURL }}'}", "write `externalURL`"),
        ("COUNT", "annotations: {a: '{{ $labels.__lines__ }}'}", "leaves `__lines__`"),
    ] {
        assert_warns(&of_rule(expr, more), "loki", advice);
    }

    assert_warns(&findings("groups: [{name: g, query_offset: 1m, rules: []}]"), "loki", "`query_offset`");
    assert_warns(&findings("groups: [{name: g, labels: {a: b}, rules: []}]"), "loki", "`labels` of a group");
    assert_warns(&findings("namespace: shop\ngroups: []"), "loki", "`namespace`");
    assert_warns(check_empty("# no rules yet\n").as_slice(), "loki", "write `groups: []`");
    assert!(check_empty("groups: []").is_none());
}

#[test]
fn findings_have_their_place() {
    let found = of_rule("COUNT == 0", "labels: {n: '{{ $value }}'}\n---\ngroups: []");
    let lines: Vec<_> = found.iter().map(|finding| (finding.check, finding.problem.position.line)).collect();

    assert_eq!(lines[..2], [(Check::NeverFires, 5), (Check::ValueInLabel, 6)]);
    assert_eq!(lines[2].0, Check::Unread);
    assert_eq!(found[0].problem.position.column, 11);
    assert!(found[0].problem.message.starts_with(r#"group "g", alert "A": `== 0` never holds"#), "{found:#?}");
}
