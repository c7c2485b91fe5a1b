//! Sliding windows against instant queries over the same lines.

use std::sync::LazyLock;

use proptest::prelude::*;

use super::*;
use crate::ast::Expr;
use crate::metric::{leaves, series};

const SECOND: i64 = 1_000_000_000;
const STEPS: Steps = Steps { start: Timestamp(0), step: 3 * SECOND, count: u32::MAX };
const FIRST_STEP: u32 = 1000;

const OPERATIONS: [&str; 11] = [
    "rate(",
    "rate_counter(",
    "sum_over_time(",
    "avg_over_time(",
    "min_over_time(",
    "max_over_time(",
    "stdvar_over_time(",
    "quantile_over_time(0.3, ",
    "first_over_time(",
    "last_over_time(",
    "absent_over_time(",
];

fn query(text: &str) -> Arc<SampleQuery> {
    let Ok(Expr::Metric(expr)) = crate::parse(text) else { panic!("{text}") };
    let leaf = &leaves(&expr)[0];
    Arc::new(SampleQuery::compile(leaf.aggregation, leaf.pushed.as_ref()).unwrap())
}

static STREAM: LazyLock<Labels> = LazyLock::new(|| Labels::from_pairs(vec![("a".into(), "1".into())]));

fn push(window: &mut SlidingWindow, key: SampleKey, line: &str) -> bool {
    window.set_stream(&STREAM);
    let sample = window.sample(Timestamp(key.timestamp), line.as_bytes(), &[]).unwrap();
    window.add(sample, key)
}

fn columns(query: &Arc<SampleQuery>, grid: &Grid, lines: &[(SampleKey, String)]) -> Vec<(Labels, Column)> {
    let mut runner = query.runner(false);
    runner.set_stream(&STREAM);
    let mut columns = Vec::new();
    for (key, line) in lines {
        let (number, value) = runner.run(Timestamp(key.timestamp), line.as_bytes(), &[]).unwrap();
        columns.resize_with(runner.series_count() as usize, || query.column());
        if let Some(pane) = grid.pane(key.timestamp) {
            columns[number as usize].add(pane.number, value, *key, &mut { usize::MAX }).unwrap();
        }
    }
    runner.into_series(columns).collect()
}

fn values(series: Vec<Series>) -> Vec<(Labels, f64)> {
    let mut values: Vec<_> = series.into_iter().filter_map(|one| Some((one.labels.clone(), one.get(0)?))).collect();
    values.sort_by(|a, b| a.0.cmp(&b.0));
    values
}

proptest! {
    #[test]
    fn windows_equal_instant_queries(
        operation in prop::sample::select(&OPERATIONS[..]), range in 1..60_i64, offset in 0..8_i64,
        rounds in prop::collection::vec((0..3_u32, any::<bool>(), prop::collection::vec((-70..12_i64, 0..3, 0..9), 0..6)), 1..60),
    ) {
        let query = query(&format!(r#"{operation}{{a="1"}} | logfmt | unwrap v [{range}s] offset {offset}s)"#));
        let mut window = SlidingWindow::new(&query, STEPS, FIRST_STEP, false);
        let mut all = Vec::new();

        for (steps, is_loaded, new) in rounds {
            let step = window.step();
            let line = |(index, (delay, group, value)): (usize, (i64, i32, i32))| {
                let timestamp = STEPS.time(step).nanos() + delay * SECOND;
                (SampleKey { timestamp, seq: (all.len() + index) as u64, ..SampleKey::default() }, format!("g={group} v={value}"))
            };
            let lines: Vec<_> = new.into_iter().enumerate().map(line).collect();

            if is_loaded {
                let loaded = columns(&query, &window.grid_from_here(), &lines);
                window.advance(step + steps);
                window.merge(step, loaded);
            } else {
                for (key, line) in &lines {
                    push(&mut window, *key, line);
                }
                window.advance(step + steps);
            }
            all.extend(lines);

            let grid = query.grid(Steps::instant(STEPS.time(window.step())));
            let expected = values(series(&query, &grid, columns(&query, &grid, &all)).unwrap());
            let found = values(window.series().unwrap());
            prop_assert_eq!(found.len(), expected.len());
            for ((labels, value), (expected_labels, expected)) in found.iter().zip(&expected) {
                prop_assert_eq!(labels, expected_labels);
                prop_assert!((value - expected).abs() < 1e-9 || (value.is_nan() && expected.is_nan()), "{} {}", value, expected);
            }
        }
    }
}

#[test]
fn memory_follows_the_series_of_the_window() {
    let query = query(r#"sum by (id) (count_over_time({a="1"} | logfmt [6s]))"#);
    let mut window = SlidingWindow::new(&query, STEPS, FIRST_STEP, false);

    let mut largest = 0;
    for step in FIRST_STEP..FIRST_STEP + 2000 {
        let key = SampleKey { timestamp: STEPS.time(step).nanos(), ..SampleKey::default() };
        assert!(push(&mut window, key, &format!("id={step}")));
        largest = largest.max(window.memory());
        window.advance(step + 1);
    }

    assert_eq!(window.series().unwrap().len(), 1);
    assert!(largest < 20_000, "{largest}");
    assert!(!push(&mut window, SampleKey::default(), "id=old"));
}
