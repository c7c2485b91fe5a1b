//! Comparison of metric queries, which skip stages and labels, with their own log queries.

use std::sync::Arc;

use proptest::prelude::*;
use proptest::sample::select;
use tailwater_model::{Labels, Timestamp};

use crate::LogQuery;
use crate::ast::Expr;
use crate::metric::{SampleQuery, leaves};

const STAGES: &[&str] = &[
    "| json",
    "| json",
    "| logfmt",
    "| unpack",
    "| unpack",
    "| decolorize",
    r#"| json w="user""#,
    r#"| logfmt w="user""#,
    r#"| pattern "<_>=<user> <_>""#,
    r#"| regexp "(?P<w>ann|bob)""#,
    r#"|= "error""#,
    r#"|= "ann""#,
    r#"|~ "^user""#,
    r#"| user="ann""#,
    r#"| w!="""#,
    "| n > 1",
    r#"| __error__="""#,
    "| drop user",
    "| drop __error__, __error_details__",
    "| keep w, n",
    "| label_format w=user",
    "| label_format user=`eve`",
    "| label_format w=`{{ $.user }}`",
    r#"| label_format w=`{{ index . "user" }}`"#,
    "| label_format w=`{{ index $ .key }}`",
    "| label_format w=`{{ with .n }}{{ . }}{{ $.user }}{{ end }}`",
    "| label_format w=`{{ $all := . }}{{ $all.user }}`",
    "| label_format w=`{{ (fromJson ._entry).user }}`",
    "| label_format w=`{{ __line__ }}`",
    r#"| label_format w=`{{ define "t" }}{{ .user }}{{ __line__ }}{{ end }}{{ template "t" . }}`"#,
    "| line_format `{{ .user }}`",
    "| line_format `{{ ._entry }}`",
    "| line_format `{{ __line__ }} n=7`",
    "| line_format `{{ div 4 .n }}`",
    // Only metric queries have the label `__preserve_error__`.
    r#"| line_format `{{ range $k, $v := . }}{{ if ne $k "__preserve_error__" }}{{ $k }}={{ $v }} {{ end }}{{ end }}`"#,
];

const LINES: &[&str] = &[
    r#"{"user":"ann","n":2,"key":"user"}"#,
    r#"{"n":0,"user":"bob","w":"own"}"#,
    r#"{"pod":"error-pages","_entry":"user=ann n=3"}"#,
    r#"{"user":"bob","n":"1","_entry":"{\"user\":\"ann\",\"n\":5,\"msg\":\"error\"}"}"#,
    r#"{"user":"ann","n":4,"cut":"#,
    "user=bob n=2 msg=error",
    "user=ann key=n n=1",
    "plain text",
];

const GROUPS: &[&[&str]] = &[&[], &[], &["w"], &["user"], &["app", "w", "user"]];

/// The values of the grouping labels, and the sample.
type Counted = Option<(Vec<String>, f64)>;

fn group_of<'a>(names: &[&str], label: impl Fn(&str) -> Option<&'a str>) -> Vec<String> {
    names.iter().map(|name| label(name).unwrap_or_default().to_owned()).collect()
}

/// Compares the samples of all lines. A line with an error counts under all its labels.
fn assert_same_samples(function: &str, stages: &str, names: &[&str]) {
    let log_text = format!(r#"{{app="a"}} {stages}"#);
    let unwrap = if function == "sum_over_time" { "| unwrap n" } else { "" };
    let text = format!("sum by ({}) ({function}({log_text} {unwrap} [1m]))", names.join(","));
    let Ok(Expr::Metric(expr)) = crate::parse(&text) else { panic!("{text}") };
    let leaf = &leaves(&expr)[0];

    let mut samples = Arc::new(SampleQuery::compile(leaf.aggregation, leaf.pushed.as_ref()).unwrap()).runner(false);
    let mut lines = Arc::new(LogQuery::parse(&log_text).unwrap()).runner(false);
    let stream = Labels::from_pairs(vec![("app".into(), "a".into())]);
    samples.set_stream(&stream);
    lines.set_stream(&stream);

    for line in LINES {
        let expected: Counted = lines.run(Timestamp(0), line.as_bytes(), &[]).and_then(|matched| {
            let labels = &matched.labels;
            let value = match function {
                "count_over_time" => 1.0,
                "bytes_over_time" => f64::from(matched.line.len() as u32),
                _ => labels.get("n").filter(|text| !text.is_empty())?.parse().unwrap_or_default(),
            };
            Some((group_of(names, |name| labels.get(name)), value))
        });
        let sample = samples.run(Timestamp(0), line.as_bytes(), &[]);
        let found: Counted =
            sample.map(|(series, value)| (group_of(names, |name| samples.labels(series)?.get(name)), value));
        assert_eq!(found, expected, "{text} on {line}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 3000, ..ProptestConfig::default() })]

    #[test]
    fn metric_query_counts_the_lines_of_its_log_query(
        function in select(&["count_over_time", "bytes_over_time", "sum_over_time"][..]),
        stages in prop::collection::vec(select(STAGES), 1..6),
        names in select(GROUPS),
    ) {
        assert_same_samples(function, &stages.join(" "), names);
    }
}
