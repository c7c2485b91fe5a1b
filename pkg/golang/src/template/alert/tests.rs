//! Tests of the templates of alerts.

use super::*;

struct Series;

impl LabelLookup for Series {
    fn get(&self, name: &str) -> Option<&[u8]> {
        (name == "job").then_some(b"mail")
    }

    fn each(&self, visit: &mut dyn FnMut(&[u8], &[u8])) {
        visit(b"job", b"mail");
    }
}

fn pairs(name: &str, value: &str) -> BTreeMap<String, String> {
    BTreeMap::from([(name.to_owned(), value.to_owned())])
}

fn run(text: &str) -> Result<String, String> {
    let query = |query: &str| match query {
        "two" => Ok(vec![(pairs("pod", "z"), 1.5), (pairs("pod", "k"), 8.0)]),
        "many" => Ok(vec![(pairs("pod", "z"), 1.5); 5000]),
        "none" => Ok(Vec::new()),
        _ => Err("no such query".to_owned()),
    };
    let data = AlertData {
        labels: &Series,
        value: 2500.0,
        external_labels: &pairs("region", "west"),
        external_url: "http://logs.test:81/a%20b+c?x=/y",
        now: 86_400_123_456_789,
        query: &query,
    };
    AlertTemplate::parse("t", text)?.execute(&data)
}

#[track_caller]
fn assert_actions(cases: &[(&str, &str)]) {
    for (action, expected) in cases {
        assert_eq!(run(&format!("{{{{ {action} }}}}")).as_deref(), Ok(*expected), "{action}");
    }
}

#[test]
fn root_and_variables_have_the_same_data() {
    assert_actions(&[
        ("print $labels.job .Labels.job $.Labels.job", "mailmailmail"),
        ("print $value .Value", "2500 2500"),
        ("print $externalLabels (len .ExternalLabels)", "map[region:west] 1"),
        (r#"printf "%q %q %q" $labels.x $externalLabels.x (index $externalLabels "x")"#, r#""" "" """#),
        ("eq $externalURL .ExternalURL externalURL", "true"),
        ("pathPrefix", "/a b+c"),
        (".", "{map[job:mail] map[region:west] http://logs.test:81/a%20b+c?x=/y 2500}"),
        ("range $k, $v := $externalLabels }}{{ $k }}={{ $v }}@{{ $.Value }}{{ end", "region=west@2500"),
        ("$value = 1 }}{{ print $value .Value", "1 2500"),
    ]);
}

#[test]
fn numbers_have_four_digits_and_a_prefix() {
    assert_actions(&[
        ("humanize $value", "2.5k"),
        ("humanize -0.0025", "-2.5m"),
        ("humanize 1e-27", "0.001y"),
        (r#"humanize "-Inf""#, "-Inf"),
        ("humanize1024 $value", "2.441ki"),
        ("humanize1024 -3145728", "-3Mi"),
        ("humanize1024 0.002", "0.002"),
        ("humanizePercentage 0.98766", "98.77%"),
        (r#"humanizePercentage "NaN""#, "NaN%"),
    ]);
}

#[test]
fn seconds_become_durations_and_times() {
    assert_actions(&[
        ("humanizeDuration $value", "41m 40s"),
        ("humanizeDuration -86465.9", "-1d 0h 1m 5s"),
        ("humanizeDuration -0.03", "-30ms"),
        ("humanizeDuration 12.3456", "12.35s"),
        ("humanizeDuration 0", "0s"),
        (r#"humanizeDuration "Inf""#, "+Inf"),
        ("now", "86400.123"),
        ("humanizeTimestamp 61.2509", "1970-01-01 00:01:01.25 +0000 UTC"),
        (r#"((toTime now).Add (toDuration $value)).Format "Jan 2 15:04""#, "Jan 2 00:41"),
        (r#"parseDuration "-1w1s""#, "-604801"),
        ("(toDuration 90).Minutes", "1.5"),
    ]);
}

#[test]
fn texts_and_addresses_are_rewritten() {
    assert_actions(&[
        (r#"title "it's db_main, éa.b x-ray... ok""#, "It's Db_main, Éa.b X-Ray... Ok"),
        (r#"$labels.job | reReplaceAll "m(a)" "${1}$1-" | toUpper"#, "AA-IL"),
        (r#"print (match "ai" $labels.job) (match "^ai" $labels.job)"#, "true false"),
        (r#"stripPort "[fe80::2]:9""#, "fe80::2"),
        (r#"stripPort "fe80::2""#, "fe80::2"),
        (r#"stripDomain "db.eu.test:5432""#, "db:5432"),
        (r#"stripDomain "192.0.2.1""#, "192.0.2.1"),
        (r#"stripDomain "[fe80::2]:9""#, "[fe80::2]:9"),
        (r#"tableLink "a + b""#, "/graph?g0.expr=a+%2B+b&g0.tab=1"),
    ]);
}

#[test]
fn query_gives_samples() {
    assert_actions(&[
        (r#"query "two" | first | value"#, "1.5"),
        (r#"query "two" | sortByLabel "pod" | first | label "pod""#, "k"),
        (r#"range query "two" }}{{ .Labels.pod }}{{ .Labels.x }}={{ .Value }};{{ end"#, "z=1.5;k=8;"),
        (r#"(index (query "two") 1).Value"#, "8"),
        (r#"if query "none" }}some{{ else }}none{{ end"#, "none"),
        (r#"$all := query "many" }}{{ range $i, $_ := $all }}{{ $_ = index $all $i }}{{ end"#, ""),
        (r#"define "d" }}{{ .arg1.job }}{{ $.arg0 }}{{ end }}{{ template "d" args 7 $labels"#, "mail7"),
    ]);
}

#[test]
fn errors_have_the_position_in_the_text() {
    let error = run("a\nbc {{ query \"x\" }}").unwrap_err();
    assert_eq!(error, r#"template: t:2:6: executing "t" at <query "x">: error calling query: no such query"#);

    for (text, part) in [
        ("{{ .Job }}", "t:1:3: executing \"t\" at <.Job>: can't evaluate field Job in type struct"),
        ("{{ gt $value 2 }}", "incompatible types for comparison: float64 and int"),
        ("{{ humanize true }}", "can't convert bool to float"),
        ("{{ toTime 1e12 }}", "1e+12 is no time"),
        (r#"{{ query "none" | first }}"#, "the query has no result"),
        (r#"{{ query "two" | value }}"#, "expected one sample"),
        (r#"{{ match "(" "" }}"#, "error parsing regexp"),
        ("\n{{ upper $labels.job }}", "t:2: function \"upper\" not defined"),
        ("{{ __line__ }}", "function \"__line__\" not defined"),
        (r#"{{ define "d" }}{{ $value }}{{ end }}"#, "undefined variable \"$value\""),
    ] {
        let error = run(text).unwrap_err();
        assert!(error.contains(part), "{text}: {error}");
    }
}

#[test]
fn line_format_lacks_the_names_of_alerts() {
    assert!(Template::parse("line", "{{ humanize 1 }}").is_err());
    assert!(Template::parse("line", "{{ $labels }}").is_err());
}

#[test]
fn execution_is_bounded() {
    for (text, part) in [
        (r#"{{ range 1000 }}{{ $_ := query "none" }}{{ end }}"#, "too much work"),
        (r#"{{ $all := query "many" }}{{ range 1000 }}{{ $_ := args $all }}{{ end }}"#, "too much work"),
        ("{{ $a := 1 }}{{ range 100000 }}{{ $a = args $a }}{{ end }}", "in each other"),
        ("{{ $a := 1 }}{{ range 15 }}{{ $a = args $a $a $a $a $a $a }}{{ end }}{{ $a }}", "too much work"),
        (r#"{{ printf "%1000000v" (query "many") }}"#, "text too long"),
    ] {
        let error = run(text).unwrap_err();
        assert!(error.contains(part), "{text}: {error}");
    }
}
