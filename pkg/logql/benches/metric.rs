//! Cost of metric queries after their lines are read: `cargo bench -p tailwater-logql`. Each sample
//! merges the partial aggregates of two workers and evaluates the expression.

use std::sync::Arc;

use divan::Bencher;
use tailwater_logql::ast::{Expr, MetricExpr};
use tailwater_logql::metric::{
    Column, EvaluationLimits, Grid, MergedSeries, SampleKey, SampleQuery, Steps, evaluate, leaves, series,
};
use tailwater_model::{Labels, Timestamp};

const WORKERS: u64 = 2;
const FIVE_MINUTES: i64 = 300_000_000_000;

fn main() {
    divan::main();
}

struct Question {
    expr: MetricExpr,
    query: Arc<SampleQuery>,
    grid: Grid,
}

impl Question {
    fn new(text: &str, steps: u32) -> Self {
        let Ok(Expr::Metric(expr)) = tailwater_logql::parse(text) else { panic!("{text} is no metric query") };
        let leaf = &leaves(&expr)[0];
        let query = SampleQuery::compile(leaf.aggregation, leaf.pushed.as_ref()).expect("the query is valid");

        let step = if steps > 1 { FIVE_MINUTES } else { 0 };
        let grid = query.grid(Steps { start: Timestamp(FIVE_MINUTES), step, count: steps });
        Self { expr, query: Arc::new(query), grid }
    }

    /// Returns the partial aggregates of a worker whose lines are spread evenly over the steps.
    fn collect(&self, lines: impl Iterator<Item = String>) -> Vec<(Labels, Column)> {
        let mut runner = self.query.runner(false);
        runner.set_stream(&Labels::from_pairs(vec![("a".into(), "b".into())]));
        let mut columns = Vec::new();
        let mut budget = usize::MAX;

        for (line, pane) in lines.zip((0..u64::from(self.grid.steps().count)).cycle()) {
            let (number, value) = runner.run(Timestamp(0), line.as_bytes(), &[]).expect("no filter");
            columns.resize_with(runner.series_count() as usize, || self.query.column());
            columns[number as usize].add(pane, value, SampleKey::default(), &mut budget).expect("no limit");
        }
        runner.into_series(columns).collect::<Vec<_>>()
    }

    fn answer(&self, parts: Vec<Vec<(Labels, Column)>>) {
        let mut merged = MergedSeries::default();
        for part in parts {
            merged.add(part, usize::MAX).expect("no limit");
        }

        let found = series(&self.query, &self.grid, merged.into_vec()).expect("no line has an error");
        let limits = EvaluationLimits { max_query_series: 0 };
        divan::black_box(evaluate(&self.expr, self.grid.steps(), vec![found], limits).expect("an answer"));
    }

    /// `line` makes a line from a random number.
    fn bench(&self, bencher: Bencher<'_, '_>, lines: u64, line: impl Fn(u64) -> String) {
        let random = |number: u64| xxhash_rust::xxh3::xxh3_64(&number.to_le_bytes());
        let part = |worker| self.collect((0..lines / WORKERS).map(|number| line(random(number * WORKERS + worker))));

        bencher.with_inputs(|| (0..WORKERS).map(part).collect()).bench_local_values(|parts| self.answer(parts));
    }
}

#[divan::bench(sample_count = 5)]
fn top_of_200_000_series(bencher: Bencher<'_, '_>) {
    let question = Question::new(r#"topk(10, sum by (user) (count_over_time({a="b"} | logfmt [5m])))"#, 1);
    question.bench(bencher, 1_350_000, |random| format!("user=u{}", (random % 200_000).min((random >> 32) % 400_000)));
}

#[divan::bench(sample_count = 5)]
fn quantiles_of_600_cells(bencher: Bencher<'_, '_>) {
    let question = Question::new(r#"quantile_over_time(0.95, {a="b"} | logfmt | unwrap ms [5m]) by (app)"#, 30);
    question.bench(bencher, 1_350_000, |random| format!("app=a{} ms={}", random % 20, (random >> 32) % 5000));
}
