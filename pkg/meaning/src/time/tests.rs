use super::*;

/// Reads lines of a file from Berlin that was last written on 3 January 2027.
fn times<const N: usize>(lines: [&str; N]) -> [String; N] {
    read("Europe/Berlin", "2027-01-03T12:00:00Z", lines).0
}

fn read<const N: usize>(zone: &str, last_write: &str, lines: [&str; N]) -> ([String; N], Vec<Assumption>) {
    read_by(TimeZone::get(zone).unwrap().into(), last_write, lines)
}

fn read_by<const N: usize>(rules: TimeRules, last_write: &str, lines: [&str; N]) -> ([String; N], Vec<Assumption>) {
    let mut reader = TimeReader::new(rules);
    let mut preview = Preview::new(&reader, at(last_write));
    for line in lines {
        preview.add(line.as_bytes());
    }

    let assumptions = preview.apply_to(&mut reader);
    (lines.map(|line| next(&mut reader, line, last_write)), assumptions)
}

fn at(time: &str) -> Timestamp {
    from_jiff(time.parse().unwrap()).unwrap()
}

fn next(reader: &mut TimeReader, line: &str, last_write: &str) -> String {
    reader.read(line.as_bytes(), at(last_write)).map(|time| to_jiff(time).to_string()).unwrap_or_default()
}

#[test]
fn forms_of_one_time_are_equal() {
    for line in [
        "2026-12-24T14:05:06Z a",
        "2026-12-24 15:05:06 a",
        "2026-12-24 19:35:06 +0530 IST a",
        "2026-12-24 09:05:06 EST [7] LOG:  a",
        "2026-12-24 17:05:06 +03 [7] LOG:  a",
        "2026/12/24 - 15:05:06 | 200 |",
        "20261224T140506Z a",
        "20261224-15:5:6|a",
        "24.12.2026 15:05:06 a",
        "26/12/24 15:05:06 INFO a",
        "12/24/2026, 3:05:06\u{202f}PM a",
        "24-Dec-2026 15:05:06 SEVERE a",
        "[24-Dec-2026 09:05:06 America/New_York] a",
        "Dec 24, 2026 3:05:06 PM a.B c",
        "Dec 24 15:05:06 gw a: b",
        "Thu, 24 Dec 2026 14:05:06 GMT a",
        "Thu Dec 24 2026 16:05:06 GMT+0200 a",
        "[Thu Dec 24 15:05:06 2026] [core:error] a",
        "<13>1 2026-12-24T14:05:06Z gw a",
        "12-24 15:05:06  170  867 D a",
        "W1224 15:05:06 7 a.go:1] a",
        "INFO[2026-12-24T15:05:06+01:00] a",
        "web_1  | ERROR 2026-12-24 15:05:06 a",
        "1798121106 5 10.0.0.1 TCP_MISS/200",
        "type=LOGIN time=1798121106000000",
        "[2026-12-24] [15:05:06] INFO a",
        "date=2026-12-24 time=15:05:06 level=warning",
        "<189>date=2026-12-24 time=15:05:06 a=b",
        "2026-Dec-24 15:05:06 a",
        "Dez. 24, 2026 3:05:06 PM a.B c",
        "déc. 24 15:05:06 gw a: b",
        "Dec-24-26 15:05:06 a",
        "2026年12月24日 15:05:06 a",
        r#""2026-12-24","15:05:06","a""#,
        "2026-12-24;7;15:05:06;a",
        "main::INFO::2026-12-24 15:05:06::a",
        "\u{feff}2026-12-24 15:05:06 a",
        "15:05:06 24.12.2026 a",
        "14:05:06 web.1 | 2026-12-24 15:05:06 a",
        "2026-12-24-15.05.06 a",
        "2026-12-24 16:05:06 GMT+2 a",
        "Thu Dec 24 16:05:06 2026 +0200 a",
        "[EET Dec 24 16:05:06] error : a",
        "(Thu Dec 24 15:05:06 2026) [be] a",
        "1798121106: a",
        "type=LOGIN msg=audit(1798121106.000:45): a",
        "# Time: 261224 15:05:06",
        "261224 150506 7 INFO a",
        "   7:20261224:150506 a",
        "[pid: 7|app: 0|req: 1/1] ::1 () {20 vars in 192 bytes} [Thu Dec 24 15:05:06 2026] GET /",
        r#"{"@t":"2026-12-24T14:05:06Z","Time":"00:00:12"}"#,
        r#"api-1  | {"level":"info","time":"2026-12-24T14:05:06Z"}"#,
        r#"::1 - ann [24/Dec/2026:14:05:06 +0000] "GET / HTTP/1.1" 200 1"#,
        r#"{"order":{"time":"2020-01-01T00:00:00Z"},"ts":1.798121106e+09}"#,
        r#"{"time_local":"24\/Dec\/2026:14:05:06 +0000"}"#,
    ] {
        assert_eq!(times([line]), ["2026-12-24T14:05:06Z"], "{line}");
    }
}

#[test]
fn fractions_are_exact() {
    let lines = [
        "2026-12-24 15:05:06,012 a",
        "20261224-15:05:06:12|a",
        r#"{"ts":1798121106.012}"#,
        r#"{"instant":{"epochSecond":1798121106,"nanoOfSecond":12000000}}"#,
    ];
    assert_eq!(times(lines), ["2026-12-24T14:05:06.012Z"; 4]);
}

#[test]
fn times_in_messages_and_other_numbers_are_ignored() {
    let lines = [
        "invoice is due at 2026-12-24 15:05:06",
        "due=2026-12-24T15:05:06Z",
        "2026-02-30 15:05:06 a",
        "3000000001 rows",
        "renewed 7 certificates until 2026-12-24 15:05:06",
        "INFO Backfilling 2019-03-04 00:00:00 again",
        "Created: 2019-03-04T10:00:00Z",
        "1234567890 rows copied",
        "took 00:00:05",
        "WARNING:root:took 0:00:05 to answer",
        r#"INFO:shop:renewed until="2024-03-04T10:00:00Z""#,
        "INFO wrote dump-2019-03-04T00:00:00.gz",
        "joulu 24 15:05:06 gw a: b",
        "24/gru/2026 15:05:06 a",
        "date=x time=15:05:06",
        "1970-01-01 02:00:03 boot",
        r#"{"time":12.5}"#,
        "",
    ];
    for line in lines {
        assert_eq!(times([line]), [""], "{line}");
    }
}

#[test]
fn missing_parts_lie_before_the_last_write() {
    assert_eq!(times(["Dec 31 23:59:59 a", "Jan  1 01:00:00 a"]), ["2026-12-31T22:59:59Z", "2027-01-01T00:00:00Z"]);
    assert_eq!(times(["Feb 29 12:00:00 a"]), ["2024-02-29T11:00:00Z"]);
    assert_eq!(times(["[23:00:00] a", "[01:00:00] a"]), ["2027-01-02T22:00:00Z", "2027-01-03T00:00:00Z"]);
    assert_eq!(times(["01/02/2027 01:00:00 a"]), times(["02/01/2027 01:00:00 a"]));
}

#[test]
fn the_repeated_hour_keeps_its_order() {
    let read = times(["2026-10-25 02:10:00 a", "2026-10-25 02:50:00 b", "2026-10-25 02:05:00 c"]);
    assert_eq!(read, ["2026-10-25T00:10:00Z", "2026-10-25T00:50:00Z", "2026-10-25T01:05:00Z"]);
}

#[test]
fn times_in_another_place_or_form_move_no_line() {
    for data in [
        r#"  "created": "2024-03-04T10:00:00Z","#,
        r#"{"time":"2024-03-04T10:00:00Z"}"#,
        "2024-03-04 10:00:00,ann,12",
        "00:00:05 elapsed",
    ] {
        for first in ["2026-12-20 10:00:00.1 ERROR rejected:", "2026-12-20 10:00:00.1 ERROR rejected"] {
            let read = times([first, data, data, "2026-12-20 10:00:01.1 INFO next"]);
            assert_eq!(read, ["2026-12-20T09:00:00.1Z", "", "", "2026-12-20T09:00:01.1Z"], "{data}");
        }
        assert_eq!(times(["ERROR:shop:rejected:", data]), ["", ""]);
    }
}

#[test]
fn changed_format_is_learned_again() {
    let read = times(["2026-12-20 10:00:00 a", r#"{"time":"2026-12-22T09:00:00Z"}"#, "Dec 24 10:00:00 b"]);
    assert_eq!(read, ["2026-12-20T09:00:00Z", "2026-12-22T09:00:00Z", "2026-12-24T09:00:00Z"]);
}

#[test]
fn number_in_a_table_is_a_time_only_in_many_lines() {
    let row = "17 node-4 fan 1798121106 1 stopped";
    assert_eq!(times([row; 2]), [""; 2]);
    assert_eq!(times([row; 9]), ["2026-12-24T14:05:06Z"; 9]);
    assert_eq!(times(["paid order 1798121106"; 9]), [""; 9]);
}

#[test]
fn input_has_one_order_of_day_and_month() {
    const COPIED: &str = "2026-12-29T18:00:00Z";
    for lines in
        [["03/09/2026 10:00:00 a", "03/13/2026 10:00:00 b"], ["09/03/2026 10:00:00 a", "13/03/2026 10:00:00 b"]]
    {
        let (times, assumptions) = read("UTC", COPIED, lines);
        assert_eq!(times, ["2026-03-09T10:00:00Z", "2026-03-13T10:00:00Z"]);
        assert_eq!(assumptions, []);
    }

    let lines = ["03/09/2026 10:00:00 a", "03/10/2026 10:00:00 b"];
    assert_eq!(read("UTC", COPIED, lines).1, [Assumption::Order(DateOrder::MonthFirst)]);
    let (times, assumptions) =
        read_by(TimeRules { date_order: Some(DateOrder::DayFirst), ..TimeZone::UTC.into() }, COPIED, lines);
    assert_eq!(times, ["2026-09-03T10:00:00Z", "2026-10-03T10:00:00Z"]);
    assert_eq!(assumptions, []);
}

#[test]
fn clocks_keep_their_order() {
    let lines = ["23:59:59 a", "00:00:01 b", "23:59:58 late", "09:00:00 c", "16:00:00 d"];
    let (times, assumptions) = read("UTC", "2026-12-29T12:00:00Z", lines);
    assert_eq!(times.each_ref().map(|time| &time[8..13]), ["27T23", "28T00", "27T23", "28T09", "28T16"]);
    assert_eq!(assumptions, [Assumption::LastDate(jiff::civil::date(2026, 12, 28))]);

    let rules = TimeRules { last_date: Some(jiff::civil::date(2024, 3, 4)), ..TimeZone::UTC.into() };
    assert_eq!(read_by(rules, "2026-12-29T12:00:00Z", lines).0[0], "2024-03-03T23:59:59Z");
}

#[test]
fn live_clock_is_of_the_day_of_its_writing() {
    let mut reader = TimeReader::new(TimeZone::UTC);
    for now in ["2026-12-18T09:00:00Z", "2026-12-21T09:00:00Z"] {
        assert_eq!(next(&mut reader, "09:00:00 a", now), now);
    }
}

#[test]
fn file_may_begin_in_the_second_of_two_equal_hours() {
    let lines = ["2026-10-25 02:10:00 a", "2026-10-25 02:50:00 b"];
    assert_eq!(read("Europe/Berlin", "2026-10-25T00:50:00Z", lines).0[0], "2026-10-25T00:10:00Z");
    assert_eq!(read("Europe/Berlin", "2026-10-25T01:50:00Z", lines).0[0], "2026-10-25T01:10:00Z");
}

#[test]
fn abbreviation_of_the_named_zone_means_that_zone() {
    assert_eq!(read("Asia/Manila", "2027-01-01T00:00:00Z", ["2026-12-20 10:00:00 PST a"]).0, ["2026-12-20T02:00:00Z"]);
}

#[test]
fn later_entries_end_the_data_that_a_colon_announces() {
    let record = r#"{"time":"2026-12-20T15:00:00Z","level":"error"}"#;
    assert_eq!(times(["2026-12-20 10:00:00 INFO listening on:", record])[1], "2026-12-20T15:00:00Z");
}

#[test]
fn clocks_take_the_date_of_a_later_line_and_ignore_stopwatches() {
    let watch = "00:00:05 elapsed";
    let read = times(["[09:00:00] INFO a", watch, watch, watch, "2027-01-02 10:00:00 INFO b", "[16:00:00] INFO c"]);
    assert_eq!(read, ["2027-01-02T08:00:00Z", "", "", "", "2027-01-02T09:00:00Z", "2027-01-02T15:00:00Z"]);
}
