//! Tests of window values.

use proptest::prelude::*;
use tailwater_model::Timestamp;

use super::*;
use crate::ast::{Expr, MetricExpr};
use crate::metric::Steps;

const SECOND: i64 = 1_000_000_000;

fn query(text: &str) -> SampleQuery {
    match crate::parse(text) {
        Ok(Expr::Metric(MetricExpr::Range(of))) => SampleQuery::compile(&of, None).unwrap(),
        other => panic!("{text}: {other:?}"),
    }
}

fn labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::from_pairs_keeping_empty(pairs.iter().map(|(n, v)| ((*n).into(), (*v).into())).collect())
}

/// Creates a column from samples in seconds.
fn column(query: &SampleQuery, grid: &Grid, samples: &[(i64, f64)]) -> Column {
    let mut column = query.column();
    for (seconds, value) in samples {
        let key = SampleKey { timestamp: seconds * SECOND, ..SampleKey::default() };
        if let Some(pane) = grid.pane(key.timestamp) {
            column.add(pane.number, *value, key, &mut 100_000).unwrap();
        }
    }
    column
}

fn steps(start: i64, end: i64, step: i64) -> Steps {
    Steps::range(Timestamp(start * SECOND), Timestamp(end * SECOND), step * SECOND)
}

/// Returns the values of a series at 10 s, 20 s, …, 60 s.
fn values_of(text: &str, samples: &[(i64, f64)]) -> Vec<Option<f64>> {
    let query = query(text);
    let grid = query.grid(steps(10, 60, 10));
    let found = series(&query, &grid, [(labels(&[]), column(&query, &grid, samples))]).unwrap();
    (0..6).map(|step| found.iter().find_map(|series| series.get(step))).collect()
}

#[test]
fn steps_have_values_where_windows_have_samples() {
    let samples = [(5, 1.0), (15, 2.0), (20, 4.0), (31, 0.0)];
    let sum = |range| values_of(&format!(r#"sum_over_time({{n="1"}} | unwrap v [{range}])"#), &samples);
    assert_eq!(sum("10s"), [Some(1.0), Some(6.0), None, Some(0.0), None, None]);
    assert_eq!(sum("30s"), [Some(1.0), Some(7.0), Some(7.0), Some(6.0), Some(0.0), Some(0.0)]);
    assert_eq!(sum("13s"), [Some(1.0), Some(6.0), Some(4.0), Some(0.0), None, None]);
    assert_eq!(sum("1h"), [Some(1.0), Some(7.0), Some(7.0), Some(7.0), Some(7.0), Some(7.0)]);
    assert_eq!(sum("0s"), [None; 6]);
}

#[test]
fn series_without_values_are_omitted() {
    let query = query(r#"count_over_time({n="1"}[5s])"#);
    let grid = query.grid(steps(0, 10, 10));
    let error = labels(&[("__error__", "E")]);
    let found = series(&query, &grid, [(labels(&[]), query.column()), (error, query.column())]);
    assert!(found.is_ok_and(|found| found.is_empty()), "nor its error");
}

#[test]
fn errors_are_reported_unless_queried() {
    let query = query(r#"count_over_time({n="1"}[5s])"#);
    let grid = query.grid(steps(0, 10, 10));
    let found = |pairs: &[(&str, &str)]| series(&query, &grid, [(labels(pairs), column(&query, &grid, &[(9, 1.0)]))]);
    let error = found(&[("__error__", "E"), ("a", "b")]).unwrap_err();
    assert!(
        error.to_string().starts_with(
            "pipeline error: 'E' for series: '{__error__=\"E\", a=\"b\"}'.\nUse a label filter to intentionally skip this \
             error. (e.g | __error__!=\"E\").\n"
        ),
        "{error}"
    );
    assert!(found(&[("__error__", "E"), ("__preserve_error__", "true")]).is_ok());
    assert!(found(&[("__error__", "E"), ("__preserve_error__", "false")]).is_err());
    assert!(found(&[("__error__", "")]).is_ok());
}

#[test]
fn absent_series_has_the_selected_labels() {
    let labels = |selector: &str| absent_labels(&query(&format!("absent_over_time({selector}[1m])"))).to_string();
    assert_eq!(labels(r#"{b="1", a="2", c=~"3", d!="4", e=""}"#), r#"{a="2", b="1"}"#);
    assert_eq!(labels(r#"{a="1", a="1", b="2", b!="3", c="4"}"#), r#"{c="4"}"#);
}

#[test]
fn absence_is_one_without_samples() {
    assert_eq!(
        values_of(r#"absent_over_time({n="1"}[10s])"#, &[(5, 1.0), (31, 0.0)]),
        [None, Some(1.0), Some(1.0), None, Some(1.0), Some(1.0)]
    );
}

#[test]
fn counter_resets_are_added() {
    let rate = |samples: &[(i64, f64)]| {
        values_of(r#"rate_counter({n="1"} | unwrap v [60s])"#, samples)[5].map(|rate| (rate * 60.0 * 1e6).round() / 1e6)
    };
    // Grows by 40 from 10 s to 50 s, and by the same rate towards both ends of the minute.
    assert_eq!(rate(&[(10, 100.0), (20, 110.0), (30, 120.0), (40, 130.0), (50, 140.0)]), Some(60.0));
    // 10 before the reset, 5 after it.
    assert_eq!(
        rate(&[(1, 10.0), (20, 20.0), (40, 0.0), (59, 5.0)]),
        rate(&[(1, 10.0), (20, 20.0), (40, 20.0), (59, 25.0)])
    );
    // Not extrapolated beyond the time where it was zero.
    assert_eq!(rate(&[(10, 0.0), (60, 50.0)]), Some(50.0));
    assert_eq!((rate(&[(10, 5.0)]), rate(&[])), (Some(0.0), None));
}

const QUERIES: [&str; 12] = [
    r#"count_over_time({a="b"}[1s])"#,
    r#"rate({a="b"}[1s])"#,
    r#"absent_over_time({a="b"}[1s])"#,
    r#"bytes_over_time({a="b"}[1s])"#,
    r#"sum_over_time({a="b"} | unwrap v [1s])"#,
    r#"avg_over_time({a="b"} | unwrap v [1s])"#,
    r#"min_over_time({a="b"} | unwrap v [1s])"#,
    r#"max_over_time({a="b"} | unwrap v [1s])"#,
    r#"first_over_time({a="b"} | unwrap v [1s])"#,
    r#"last_over_time({a="b"} | unwrap v [1s])"#,
    r#"quantile_over_time(0.7, {a="b"} | unwrap v [1s])"#,
    r#"rate_counter({a="b"} | unwrap v [1s])"#,
];

fn query_over(text: &str, range: u64, offset: i64) -> SampleQuery {
    let Ok(Expr::Metric(MetricExpr::Range(mut aggregation))) = crate::syntax::parse(text) else { panic!("{text}") };
    aggregation.range = std::time::Duration::from_nanos(range);
    aggregation.offset_nanos = offset;
    SampleQuery::compile(&aggregation, None).unwrap()
}

proptest! {
    /// A single step has the same values as in the whole grid, also after earlier panes are
    /// dropped.
    #[test]
    fn single_steps_equal_those_of_the_grid(
        which in 0..QUERIES.len(), range in 1_u64..25, offset in -5_i64..5, step in 1_i64..12, count in 1_u32..15,
        samples in prop::collection::vec((80_i64..260, 0_u32..9), 0..60),
    ) {
        let query = query_over(QUERIES[which], range, offset);
        let grid = query.grid(Steps { start: Timestamp(100), step, count });
        let (mut column, mut budget) = (query.column(), usize::MAX);
        for (index, (timestamp, value)) in (0..).zip(&samples) {
            if let Some(pane) = grid.pane(*timestamp) {
                let key = SampleKey { timestamp: *timestamp, index, ..SampleKey::default() };
                column.add(pane.number, f64::from(*value), key, &mut budget).unwrap();
            }
        }
        let labels = Labels::from_pairs(vec![("a".into(), "b".into())]);
        let all = series(&query, &grid, [(labels.clone(), column.clone())]).unwrap();
        for i in 0..count {
            column.forget_before(grid.window(i).start);
            let one = series_at(&query, &grid, i, [(&labels, &column)]).unwrap();
            let at = |of: &[Series], i: u32| of.first().and_then(|series| series.get(i));
            let (wanted, got) = (at(&all, i), at(&one, 0));
            let equal = match (wanted, got) {
                (Some(a), Some(b)) => (a - b).abs() <= a.abs() * 1e-12 || a.to_bits() == b.to_bits(),
                (a, b) => a == b,
            };
            prop_assert!(equal, "step {}: {:?} and {:?}", i, wanted, got);
        }
    }
}

#[test]
fn budget_accounts_for_memory() {
    let query = query_over(QUERIES[10], 10, 0);
    let grid = query.grid(Steps { start: Timestamp(0), step: 10, count: 100 });
    let (mut column, mut budget) = (query.column(), usize::MAX);
    for timestamp in 1..=1000_u16 {
        let pane = grid.pane(i64::from(timestamp) - 10).unwrap();
        column.add(pane.number, f64::from(timestamp), SampleKey::default(), &mut budget).unwrap();
    }
    let full = column.memory();
    assert!(full >= 1000 * size_of::<f64>(), "{full}");
    column.forget_before(50);
    assert!(column.memory() < full - 400 * size_of::<f64>(), "{} of {full}", column.memory());
}

proptest! {
    #[test]
    fn overlapping_quantiles_equal_those_of_single_windows(
        q in prop::sample::select(&["0", "0.5", "0.99", "1", "1.5"][..]),
        range in 40..200,
        samples in prop::collection::vec(
            (0..600_i64, prop_oneof![8 => (-9..9).prop_map(f64::from), 4 => any::<f64>(), 1 => Just(f64::NAN)]),
            0..60,
        ),
    ) {
        let query = query(&format!(r#"quantile_over_time({q}, {{n="1"}} | unwrap v [{range}s])"#));
        let grid = query.grid(steps(201, 600, 3));
        let column = column(&query, &grid, &samples);
        let all = series(&query, &grid, [(labels(&[]), column.clone())]).unwrap();

        for step in 0..grid.steps().count {
            let found = all.first().and_then(|series| series.get(step));
            let expected = value_at(&Window::new(&query, &grid, step), grid.window(step), &column);
            prop_assert_eq!(format!("{found:?}"), format!("{expected:?}"), "step {}", step);
        }
    }
}

#[test]
fn stop_ends_the_quantiles_of_a_series() {
    for range in ["1s", "1m"] {
        let query = query(&format!(r#"quantile_over_time(0.5, {{n="1"}} | unwrap v [{range}])"#));
        let grid = query.grid(steps(1, 100, 1));
        for is_stopped in [false, true] {
            let column = column(&query, &grid, &[(50, 1.0)]);
            assert_eq!(values(&query, &grid, labels(&[]), column, &AtomicBool::new(is_stopped)).is_empty(), is_stopped);
        }
    }
}
