//! Results of metric queries with their exact values, for programs.

use std::collections::BTreeSet;
use std::io::{self, Write};

use jiff::tz::TimeZone;
use serde_json::json;
use tailwater_client::response::{MetricSample, MetricSeries, QueryResult};
use tailwater_explore::grid::value_of;
use tailwater_model::Timestamp;
use tailwater_terminal::render::{LabelsAsJson, TimeFormat, TimeFormatter};
use tailwater_terminal::style::Palette;
use tailwater_terminal::{OutputFormat, csv, escape};

/// Sorts the table of a `topk` or `bottomk` by value, as its reader expects. Servers sort by
/// labels, and output for programs keeps that order.
pub(super) fn rank(result: &mut QueryResult, query: &str, output: OutputFormat) {
    if !matches!(output, OutputFormat::Default | OutputFormat::Pretty) {
        return;
    }
    let QueryResult::Vector(series) = result else { return };

    let value = |series: &MetricSeries| series.samples.first().map_or(f64::NAN, value_of);
    match query.trim_start().split(|c: char| !c.is_alphabetic() && c != '_').next() {
        Some("topk" | "approx_topk") => series.sort_by(|a, b| value(b).total_cmp(&value(a))),
        Some("bottomk") => series.sort_by(|a, b| value(a).total_cmp(&value(b))),
        _ => {}
    }
}

/// Writes one row per sample: its time, a column for each label, and the exact value.
pub(super) fn write_csv(
    all: &[MetricSeries],
    zone: TimeZone,
    to_terminal: bool,
    out: &mut impl Write,
) -> io::Result<()> {
    let names: BTreeSet<_> = all.iter().flat_map(|series| series.labels.pairs()).map(|pair| &*pair.name).collect();
    let heading =
        |name: &&str| if ["time", "value"].contains(name) { format!("label_{name}") } else { (*name).to_owned() };
    let headings: Vec<_> = names.iter().map(heading).collect();
    let header = csv::row(["time"].into_iter().chain(headings.iter().map(String::as_str)).chain(["value"]));
    csv::write_row(out, &header, to_terminal)?;

    let times = TimeFormatter::new(zone, TimeFormat::DateAndTime);
    for series in all {
        for sample in &series.samples {
            let time = times.rfc3339_nano(Timestamp(((sample.seconds * 1e3).round() as i64).saturating_mul(1_000_000)));
            let labels = names.iter().map(|name| series.labels.get(name).unwrap_or_default());
            // A negative number is no formula, and a spreadsheet must be able to add it.
            let value = if value_of(sample).is_finite() { sample.value.clone() } else { csv::row([&*sample.value]) };
            csv::write_row(out, &format!("{},{value}", csv::row([&*time].into_iter().chain(labels))), to_terminal)?;
        }
    }
    Ok(())
}

pub(super) fn write_json(all: &[MetricSeries], is_matrix: bool, out: &mut impl Write) -> io::Result<()> {
    for series in all {
        let samples: Vec<_> = series.samples.iter().map(|sample| json!([sample.seconds, sample.value])).collect();
        let labels = serde_json::to_value(LabelsAsJson(&series.labels))?;
        let line = if is_matrix {
            json!({"metric": labels, "values": samples})
        } else {
            json!({"metric": labels, "value": samples.first()})
        };

        writeln!(out, "{}", escape::json_document(&line.to_string()))?;
    }
    Ok(())
}

pub(super) fn write_values(all: &[MetricSeries], out: &mut impl Write) -> io::Result<()> {
    for sample in all.iter().flat_map(|series| &series.samples) {
        writeln!(out, "{}", escaped(&sample.value))?;
    }
    Ok(())
}

pub(super) fn write_vector(all: &[MetricSeries], palette: Palette, out: &mut impl Write) -> io::Result<()> {
    let width = all.iter().map(value_width).max().unwrap_or(0);

    for series in all {
        for sample in &series.samples {
            let value = format!("{:>width$}", escaped(&sample.value));
            writeln!(out, "{}  {}", palette.bold(value), format_labels(series))?;
        }
    }
    Ok(())
}

pub(super) fn write_matrix(
    all: &[MetricSeries],
    palette: Palette,
    zone: &TimeZone,
    out: &mut impl Write,
) -> io::Result<()> {
    for series in all {
        writeln!(out, "{}", palette.bold(format_labels(series)))?;

        let width = value_width(series);
        for sample in &series.samples {
            writeln!(out, "  {}  {:>width$}", palette.dim(format_time(sample, zone)), escaped(&sample.value))?;
        }
    }
    Ok(())
}

fn value_width(series: &MetricSeries) -> usize {
    series.samples.iter().map(|sample| sample.value.chars().count()).max().unwrap_or(0)
}

fn format_labels(series: &MetricSeries) -> String {
    escaped(&series.labels.to_string())
}

fn escaped(text: &str) -> String {
    let mut safe = String::new();
    escape::strict(text, &mut safe);
    safe
}

fn format_time(sample: &MetricSample, zone: &TimeZone) -> String {
    match jiff::Timestamp::from_millisecond((sample.seconds * 1000.0) as i64) {
        Ok(at) => at.to_zoned_datetime(zone.clone()).strftime("%Y-%m-%d %H:%M:%S%.3f").to_string(),
        Err(_) => sample.seconds.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use tailwater_client::response::decode_query_response;
    use tailwater_explore::grid::into_series;
    use tailwater_model::LabelSet;

    use super::*;

    fn printed(result: &str, kind: &str, output: OutputFormat) -> String {
        let body = format!(r#"{{"data":{{"resultType":"{kind}","result":{result}}}}}"#);
        let (answer, _) = decode_query_response(body.as_bytes()).unwrap();
        let mut out = Vec::new();
        let all = into_series(answer);
        let written = match output {
            OutputFormat::Jsonl => write_json(&all, kind == "matrix", &mut out),
            OutputFormat::Raw => write_values(&all, &mut out),
            OutputFormat::Csv => write_csv(&all, TimeZone::UTC, false, &mut out),
            _ if kind == "matrix" => write_matrix(&all, Palette::new(false), &TimeZone::UTC, &mut out),
            _ => write_vector(&all, Palette::new(false), &mut out),
        };
        written.unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn tables_of_topk_are_ranked() {
        let series = |value: &str| MetricSeries {
            labels: LabelSet::from_pairs(Vec::new()),
            samples: vec![MetricSample { seconds: 0.0, value: value.to_owned() }],
        };
        for (query, output, expected) in [
            ("topk (3, …)", OutputFormat::Default, ["100", "20", "3"]),
            ("bottomk(3, …)", OutputFormat::Default, ["3", "20", "100"]),
            ("approx_topk(3, x)", OutputFormat::Default, ["100", "20", "3"]),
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
    fn csv_has_a_column_per_label() {
        let result =
            r#"[{"metric":{"app":"=a"},"values":[[1.5,"-0.25"]]},{"metric":{"value":"b,c"},"values":[[2,"+Inf"]]}]"#;
        assert_eq!(
            printed(result, "matrix", OutputFormat::Csv),
            "time,app,label_value,value\n1970-01-01T00:00:01.5Z,'=a,,-0.25\n1970-01-01T00:00:02Z,,\"b,c\",'+Inf\n"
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
