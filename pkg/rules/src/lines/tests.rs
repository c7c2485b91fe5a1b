//! Tests of the queries of a series' lines.

use std::sync::Arc;

use tailwater_logql::LogQuery;
use tailwater_model::{Labels, Timestamp};

use super::*;
use crate::testing::pairs;

/// `L` and `R` stand for counts of two selectors.
fn lines(query: &str, series: &Pairs) -> Option<SeriesLines> {
    let query =
        query.replace('L', r#"count_over_time({job="l"}[1m])"#).replace('R', r#"rate({job="r"}[5m] offset 1h)"#);
    let lines = of_series(&tailwater_logql::parse(&query).unwrap(), series)?;
    LogQuery::parse(&lines.query).unwrap();
    Some(lines)
}

#[track_caller]
fn assert_queries(cases: &[(&str, &str, &str)]) {
    for (query, series, expected) in cases {
        assert_eq!(lines(query, &pairs(series)).unwrap().query, *expected, "{query}");
    }
}

#[test]
fn groupings_decide_the_filters() {
    assert_queries(&[
        ("L > 0", "job=l pod=a", r#"{job="l"} | pod="a""#),
        ("sum(L)", "", r#"{job="l"}"#),
        ("sum by (pod, zone) (L)", "pod=a", r#"{job="l"} | pod="a" | zone="""#),
        ("max by (pod, zone) (sum by (pod, node) (L))", "pod=a", r#"{job="l"} | pod="a""#),
        ("sum by (pod, zone) (sum without (zone) (L))", "pod=a", r#"{job="l"} | pod="a""#),
        ("sum without (zone) (L)", "job=l pod=a", r#"{job="l"} | pod="a""#),
        ("topk by (zone) (1, sum by (pod) (L))", "pod=a", r#"{job="l"} | pod="a""#),
        (r#"sum by (x, pod) (label_replace(L, "x", "$1", "pod", "(.)"))"#, "pod=ab x=a", r#"{job="l"} | pod="ab""#),
        (r#"{job="l"} |= "x" | context 3"#, "job=l pod=a", r#"{job="l"} |= "x" | pod="a""#),
        (
            r#"sum by (job) (rate({job="l"} | label_format job=pod [1m]))"#,
            "job=l",
            r#"{job="l"} | label_format job=pod | job="l""#,
        ),
    ]);
}

#[test]
fn operators_lead_to_their_left_side() {
    assert_queries(&[
        ("0.1 < sum by (pod) (L) / sum by (pod) (R)", "pod=a", r#"{job="l"} | pod="a""#),
        ("sum by (pod, x) (L) / on (pod) sum by (pod) (R)", "pod=a", r#"{job="l"} | pod="a""#),
        ("sum by (pod, x) (L) / ignoring (x) sum by (pod) (R)", "pod=a", r#"{job="l"} | pod="a""#),
        ("L * on (pod) group_left (team) R", "job=l pod=a team=t x=1", r#"{job="l"} | pod="a" | x="1""#),
        ("L * on (pod) group_right (team) R", "job=r pod=a team=t x=1", r#"{job="l"} | pod="a" | team="t""#),
        ("sum by (pod, x) (L) unless on (pod) R", "pod=a x=1", r#"{job="l"} | pod="a" | x="1""#),
    ]);
}

#[test]
fn or_leads_to_the_side_that_fits() {
    assert_queries(&[
        ("L or R", "job=l", r#"{job="l"}"#),
        ("L or R", "job=r", r#"{job="r"}"#),
        ("sum(L) or sum by (pod) (R)", "pod=a", r#"{job="r"} | pod="a""#),
        (
            r#"label_replace(sum(L), "k", "1", "", "") or label_replace(sum(R), "k", "2", "", "")"#,
            "k=2",
            r#"{job="r"}"#,
        ),
    ]);

    let right = lines("L or R", &pairs("job=r")).unwrap();
    assert_eq!(right.window, Duration::from_mins(5));
    assert_eq!(right.offset, Duration::from_hours(1));
}

#[test]
fn absence_and_numbers_have_no_lines() {
    for query in [r#"absent_over_time({job="l"}[1m])"#, "1 + 1", "vector(1) > 0"] {
        assert_eq!(lines(query, &pairs("job=l")), None, "{query}");
    }
}

#[test]
fn unwrap_selects_the_lines_with_a_sample() {
    assert_queries(&[
        (r#"sum(rate({job="l"} | unwrap ! [1m]))"#, "", r#"{job="l"}"#),
        (
            r#"max_over_time({job="l"} | logfmt | unwrap n [1m]) by (pod)"#,
            "pod=a",
            r#"{job="l"} | logfmt | n!="" | pod="a""#,
        ),
        (
            r#"sum by (n) (sum_over_time({job="l"} | unwrap duration(n) | __error__="" [1m]))"#,
            "",
            r#"{job="l"} | n!="" | (n!=1s or n==1s) | __error__="""#,
        ),
    ]);
}

#[test]
fn numbers_and_texts_stay_exact() {
    let log =
        r#"{größe="1"} | json | a > 1234B and (b <= 0.1234567891 or c = 1m0.5s) | d > 0.1B | ü != "x" | (json != "")"#;
    let printed = lines(&format!("sum(rate({log} [1m]))"), &Pairs::new()).unwrap().query;
    assert_eq!(tailwater_logql::parse(&printed), tailwater_logql::parse(log), "{printed}");

    let series = Pairs::from([("by".to_owned(), "\"} or `\\\n".to_owned()), ("a.b".to_owned(), "1".to_owned())]);
    assert_eq!(lines("L", &series).unwrap().query, r#"{job="l"} | by="\"} or `\\\n""#);
}

#[test]
fn query_passes_exactly_the_counted_lines() {
    let rule = r#"sum by (pod, trace, user, zone) (sum_over_time({job="l"} | logfmt | unwrap n | __error__="" [1m]))"#;
    let query = lines(rule, &pairs("pod=a trace=t user=u")).unwrap().query;
    let mut runner = Arc::new(LogQuery::parse(&query).unwrap()).runner(false);

    for (pod, trace, line, is_counted) in [
        ("a", "t", "user=u n=1", true),
        ("a", "t", "user=u n=-7.5", true),
        ("b", "t", "user=u n=1", false),
        ("a", "other", "user=u n=1", false),
        ("a", "t", "user=other n=1", false),
        ("a", "t", "user=u n=1 zone=z", false),
        ("a", "t", "user=u n=many", false),
        ("a", "t", "user=u", false),
    ] {
        runner.set_stream(&Labels::from_pairs(vec![("job".into(), "l".into()), ("pod".into(), pod.into())]));
        let matched = runner.run(Timestamp(1), line.as_bytes(), &[("trace", trace)]);
        assert_eq!(matched.is_some(), is_counted, "{pod} {trace} {line}");
    }
}
