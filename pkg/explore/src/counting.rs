//! Requests for counts of lines, as metric queries.

use std::collections::BTreeMap;
use std::time::Duration;

use tailwater_client::Error;
use tailwater_client::query::pages::decode_response;
use tailwater_client::response::{MetricSeries, QueryResult};
use tailwater_filter::ranks::rank_of;
use tailwater_meaning::level;
use tailwater_model::Timestamp;

use crate::Server;
use crate::counts::{Counts, Steps, add_counts};
use crate::steps::{MILLISECOND, NANOSECOND, TimeRange, step_end};

/// One count in the answer to [`counting_query`].
struct Sample {
    /// The value of the label by which lines are grouped.
    group: String,
    time: Timestamp,
    rank: usize,
    lines: u64,
}

/// Counts the lines of a range by the value of `label`, which may be the level's.
pub async fn count(
    server: &dyn Server,
    query: &str,
    label: &str,
    range: TimeRange,
) -> Result<BTreeMap<String, Counts>, Error> {
    let mut counts = BTreeMap::<String, Counts>::new();
    if range.is_empty() {
        return Ok(counts);
    }

    let milliseconds = range.length().as_nanos().div_ceil(MILLISECOND.as_nanos());
    let query = counting_query(query, label, &format!("{milliseconds}ms"));
    let time = range.last().nanos().to_string();

    for sample in samples(server, "/loki/api/v1/query", &[("query", &query), ("time", &time)], label).await? {
        counts.entry(sample.group).or_default()[sample.rank] += sample.lines;
    }
    Ok(counts)
}

/// Counts like [`count`], by steps. The first step is whole, and the last one ends with
/// the range.
pub async fn count_steps(
    server: &dyn Server,
    query: &str,
    label: &str,
    range: TimeRange,
    step: Duration,
) -> Result<BTreeMap<String, Steps>, Error> {
    let first = step_end(range.start.saturating_add(NANOSECOND), step);
    let last = step_end(range.last(), step);
    let last_whole = last.saturating_sub(step);
    let mut groups = BTreeMap::<String, Steps>::new();

    if first < last {
        let seconds = format!("{}s", step.as_secs());
        let counting = counting_query(query, label, &seconds);
        let start = first.nanos().to_string();
        let end = last_whole.nanos().to_string();
        let parameters = [("query", counting.as_str()), ("start", &start), ("end", &end), ("step", &seconds)];

        for sample in samples(server, "/loki/api/v1/query_range", &parameters, label).await? {
            let steps = groups.entry(sample.group).or_default();
            steps.entry(step_end(sample.time, step)).or_default()[sample.rank] += sample.lines;
        }

        // A window lacks its first instant, at which a file's first line may stand.
        if first.since(range.start) == step {
            let instant = TimeRange::new(range.start, range.start.saturating_add(NANOSECOND));
            for (group, counts) in count(server, query, label, instant).await? {
                let sums = groups.entry(group).or_default().entry(first).or_default();
                add_counts(sums, &counts);
            }
        }
    }

    let rest = TimeRange::new(range.start.max(last_whole.saturating_add(NANOSECOND)), range.end);
    for (group, counts) in count(server, query, label, rest).await? {
        groups.entry(group).or_default().insert(last, counts);
    }
    Ok(groups)
}

async fn samples(
    server: &dyn Server,
    path: &str,
    parameters: &[(&str, &str)],
    label: &str,
) -> Result<Vec<Sample>, Error> {
    let mut http = server.http();
    let body = http.get(path, parameters).await?;
    let result = decode_response(&http, &body, &mut server.warnings())?;
    let (QueryResult::Vector(series) | QueryResult::Matrix(series)) = result else { return Ok(Vec::new()) };

    let mut all = Vec::new();
    for MetricSeries { labels, samples } in &series {
        let group = labels.get(label).unwrap_or_default();
        let rank = rank_of(labels.get(level::LABEL).unwrap_or_default());
        all.extend(samples.iter().map(|sample| Sample {
            group: group.to_owned(),
            time: Timestamp((sample.seconds.round() as i64).saturating_mul(1_000_000_000)),
            rank,
            lines: sample.value.parse::<f64>().unwrap_or(0.0) as u64,
        }));
    }
    Ok(all)
}

fn counting_query(query: &str, label: &str, length: &str) -> String {
    let by = if label == level::LABEL { label.to_owned() } else { format!("{label}, {}", level::LABEL) };
    // The line break ends a comment, and a line with a parser's error would fail the count.
    format!("sum by ({by}) (count_over_time({query}\n| drop __error__, __error_details__ [{length}]))")
}
