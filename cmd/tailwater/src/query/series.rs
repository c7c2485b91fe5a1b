//! Results of metric queries as tables or JSON.

use std::fmt::Write as _;
use std::io::{self, Write};

use serde_json::json;
use tailwater_client::response::{MetricSample, MetricSeries, QueryResult};
use tailwater_terminal::render::LabelsAsJson;
use tailwater_terminal::style::Palette;
use tailwater_terminal::{OutputFormat, escape};

/// Sorts the table of a `topk` or `bottomk` by value, as its reader expects. Servers sort by
/// labels, and output for programs keeps that order.
pub(crate) fn rank(result: &mut QueryResult, query: &str, output: OutputFormat) {
    let (QueryResult::Vector(series), OutputFormat::Default) = (result, output) else { return };
    let value = |series: &MetricSeries| series.samples.first().and_then(|s| s.value.parse().ok()).unwrap_or(f64::NAN);
    match query.trim_start().split(|c: char| !c.is_alphabetic()).next() {
        Some("topk") => series.sort_by(|a, b| value(b).total_cmp(&value(a))),
        Some("bottomk") => series.sort_by(|a, b| value(a).total_cmp(&value(b))),
        _ => {}
    }
}

/// Writes the result of a metric query. Returns the number of series.
///
/// # Errors
/// `out` cannot be written.
pub(crate) fn write_result(
    result: &QueryResult,
    output: OutputFormat,
    palette: Palette,
    zone: &jiff::tz::TimeZone,
    out: &mut impl Write,
) -> io::Result<u64> {
    let scalar;
    let (series, is_matrix): (&[MetricSeries], bool) = match result {
        QueryResult::Vector(series) => (series, false),
        QueryResult::Matrix(series) => (series, true),
        QueryResult::Scalar(sample) => {
            scalar = [MetricSeries {
                labels: tailwater_model::LabelSet::from_pairs(Vec::new()),
                samples: vec![sample.clone()],
            }];
            (&scalar, false)
        }
        QueryResult::Streams(_) => (&[], false),
    };
    match (output, is_matrix) {
        (OutputFormat::Jsonl, _) => {
            for one_series in series {
                let samples: Vec<_> = one_series.samples.iter().map(|s| json!([s.seconds, s.value])).collect();
                let labels = serde_json::to_value(LabelsAsJson(&one_series.labels))?;
                let line = if is_matrix {
                    json!({"metric": labels, "values": samples})
                } else {
                    json!({"metric": labels, "value": samples.first()})
                };
                let mut text = String::new();
                escape::json(&line.to_string(), &mut text);
                writeln!(out, "{text}")?;
            }
        }
        (OutputFormat::Raw, _) => {
            for sample in series.iter().flat_map(|s| &s.samples) {
                writeln!(out, "{}", escaped(&sample.value))?;
            }
        }
        (OutputFormat::Default, false) => {
            let width = series.iter().flat_map(|s| &s.samples).map(|s| s.value.chars().count()).max().unwrap_or(0);
            for one_series in series {
                for sample in &one_series.samples {
                    let value = format!("{:>width$}", escaped(&sample.value));
                    writeln!(out, "{}  {}", palette.bold(value), format_labels(one_series))?;
                }
            }
        }
        (OutputFormat::Default, true) => {
            for one_series in series {
                writeln!(out, "{}", palette.bold(format_labels(one_series)))?;
                let width = one_series.samples.iter().map(|s| s.value.chars().count()).max().unwrap_or(0);
                for sample in &one_series.samples {
                    writeln!(out, "  {}  {:>width$}", palette.dim(format_time(sample, zone)), escaped(&sample.value))?;
                }
            }
        }
    }
    Ok(series.len() as u64)
}

fn format_labels(series: &MetricSeries) -> String {
    escaped(&series.labels.to_string())
}

fn escaped(text: &str) -> String {
    let mut safe = String::new();
    escape::strict(text, &mut safe);
    safe
}

fn format_time(sample: &MetricSample, zone: &jiff::tz::TimeZone) -> String {
    let mut text = String::new();
    match jiff::Timestamp::from_millisecond((sample.seconds * 1000.0) as i64) {
        Ok(at) => {
            let _infallible = write!(text, "{}", at.to_zoned(zone.clone()).strftime("%Y-%m-%d %H:%M:%S%.3f"));
        }
        Err(_) => text = sample.seconds.to_string(),
    }
    text
}

#[cfg(test)]
mod tests {
    use tailwater_client::response::decode_query_response;

    use super::*;

    fn printed(result: &str, kind: &str, output: OutputFormat) -> String {
        let body = format!(r#"{{"data":{{"resultType":"{kind}","result":{result}}}}}"#);
        let (answer, _) = decode_query_response(body.as_bytes()).unwrap();
        let mut out = Vec::new();
        write_result(&answer, output, Palette::new(false), &jiff::tz::TimeZone::UTC, &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn tables_of_topk_are_ranked() {
        let series = |value: &str| MetricSeries {
            labels: tailwater_model::LabelSet::from_pairs(Vec::new()),
            samples: vec![MetricSample { seconds: 0.0, value: value.to_owned() }],
        };
        for (query, output, expected) in [
            ("topk (3, …)", OutputFormat::Default, ["100", "20", "3"]),
            ("bottomk(3, …)", OutputFormat::Default, ["3", "20", "100"]),
            ("topk(3, …)", OutputFormat::Raw, ["20", "100", "3"]),
        ] {
            let mut result = QueryResult::Vector(["20", "100", "3"].map(series).into());
            rank(&mut result, query, output);
            assert!(matches!(result, QueryResult::Vector(all) if all.iter().map(|s| &s.samples[0].value).eq(expected)));
        }
    }

    #[test]
    fn vector_is_printed_as_table() {
        let result = r#"[{"metric":{"app":"a"},"value":[1,"12"]},{"metric":{},"value":[1,"3.5"]}]"#;
        assert_eq!(printed(result, "vector", OutputFormat::Default), " 12  {app=\"a\"}\n3.5  {}\n");
        assert_eq!(printed(result, "vector", OutputFormat::Raw), "12\n3.5\n");
        assert_eq!(
            printed(result, "vector", OutputFormat::Jsonl),
            "{\"metric\":{\"app\":\"a\"},\"value\":[1.0,\"12\"]}\n{\"metric\":{},\"value\":[1.0,\"3.5\"]}\n"
        );
    }

    #[test]
    fn matrix_is_printed_by_series_and_time() {
        let result = r#"[{"metric":{"app":"a"},"values":[[0,"1"],[1.5,"20"]]}]"#;
        assert_eq!(
            printed(result, "matrix", OutputFormat::Default),
            "{app=\"a\"}\n  1970-01-01 00:00:00.000   1\n  1970-01-01 00:00:01.500  20\n"
        );
        assert_eq!(printed(r#"[1,"2"]"#, "scalar", OutputFormat::Default), "2  {}\n");
    }
}
