use super::*;

fn entry(labels: &[(&str, &str)], line: &str) -> LogEntry {
    let pair = |(n, v): &(&str, &str)| LabelPair { name: (*n).into(), value: (*v).into(), category: Category::Stream };
    LogEntry {
        timestamp: Timestamp(1_500_000_000),
        line: line.to_owned(),
        labels: LabelSet::from_pairs(labels.iter().map(pair).collect()),
    }
}

fn renderer(output: OutputFormat, terminal: bool) -> EntryRenderer {
    let palette = Palette::new(terminal);
    let screen = Screen { out_is_terminal: terminal, out: palette, err: palette, err_is_terminal: terminal };
    let options = RenderOptions { format: output, zone: TimeZone::UTC, ..RenderOptions::default() };
    EntryRenderer::new(options, screen, TimeFormat::TimeOnly)
}

fn text(renderer: &mut EntryRenderer, entry: &LogEntry) -> String {
    let mut out = Vec::new();
    renderer.write(&mut out, entry).unwrap();
    String::from_utf8(out).unwrap()
}

#[test]
fn columns_stay_aligned_for_multiline_entries() {
    let mut plain = renderer(OutputFormat::Default, false);
    assert_eq!(
        text(&mut plain, &entry(&[("service_name", "web"), ("level", "info")], "started  \n")),
        "00:00:01.500 INFO  web        started\n"
    );
    assert_eq!(
        text(&mut plain, &entry(&[("app", "a-very-long-service-name-indeed"), ("level", "fatal")], "x\ny")),
        "00:00:01.500 FATAL a-very-long-service-nam… x\n                                            y\n"
    );
    assert_eq!(
        text(&mut plain, &entry(&[("service_name", "unknown_service"), ("a", "漢字")], "x")),
        "00:00:01.500       漢字                     x\n"
    );
}

#[test]
fn terminal_output_escapes_foreign_codes() {
    let evil = entry(&[("app", "w\u{1b}eb"), ("level", "error")], "bo\u{1b}[2Jom");
    let coloured = text(&mut renderer(OutputFormat::Default, true), &evil);
    assert!(coloured.contains("\u{1b}[31mbo\\x1b[2Jom\u{1b}[0m"), "{coloured:?}");
    assert!(coloured.contains("w\\x1beb"), "{coloured:?}");
    assert_eq!(text(&mut renderer(OutputFormat::Raw, true), &evil), "bo\\x1b[2Jom\n");
    assert!(!text(&mut renderer(OutputFormat::Jsonl, true), &evil).contains('\u{1b}'));
}

#[test]
fn raw_output_in_pipe_is_byte_exact() {
    assert_eq!(text(&mut renderer(OutputFormat::Raw, false), &entry(&[], "a\u{1b}[0m\r\n")), "a\u{1b}[0m\r\n");
    assert_eq!(text(&mut renderer(OutputFormat::Raw, false), &entry(&[], "  a\t ")), "  a\t \n");
}

#[test]
fn json_output_matches_logcli() {
    assert_eq!(
        text(&mut renderer(OutputFormat::Jsonl, false), &entry(&[("b", "2"), ("a", "1")], "q\"")),
        "{\"labels\":{\"a\":\"1\",\"b\":\"2\"},\"line\":\"q\\\"\",\"timestamp\":\"1970-01-01T00:00:01.5Z\"}\n"
    );
}

#[test]
fn pretty_output_has_message_error_fields_and_pod() {
    let pino = r#"{"level":50,"time":1700000000000,"err":{"message":"db down","stack":"a\n b"},"n":"\u001b[2J","msg":"failed"}"#;
    let labels = [("app", "pay"), ("pod", "pay-1"), ("zone", "a")];
    let mut pretty = renderer(OutputFormat::Pretty, false);

    assert_eq!(
        text(&mut pretty, &entry(&labels, pino)),
        "00:00:01.500 ERROR pay        failed: db down  n=\\x1b[2J  pod=pay-1\n    err.stack=a\n     b\n"
    );
    assert_eq!(
        text(&mut pretty, &entry(&labels, "plain\n at x")),
        "00:00:01.500       pay        plain  pod=pay-1\n                               at x\n"
    );
}

#[test]
fn pretty_output_shows_only_new_labels_of_parsers() {
    let parsed = [("level_extracted", "info"), ("msg", "done"), ("n", "1"), ("detected_shape", "done"), ("made", "2")];
    let pairs =
        parsed.map(|(name, value)| LabelPair { name: name.into(), value: value.into(), category: Category::Parsed });
    let entry = LogEntry { labels: LabelSet::from_pairs(pairs.into()), ..entry(&[], "level=info msg=done n=1") };

    assert_eq!(
        text(&mut renderer(OutputFormat::Pretty, false), &entry),
        "00:00:01.500 INFO  -          done  n=1  made=2\n"
    );
}

#[test]
fn csv_has_one_header_and_no_formula() {
    let mut csv = renderer(OutputFormat::Csv, false);
    let row = "1970-01-01T00:00:01.5Z,unknown,a,\"'=1,\u{1b}\",\"{\"\"app\"\":\"\"a\"\"}\"\n";
    let entry = entry(&[("app", "a")], "=1,\u{1b}");

    assert_eq!(text(&mut csv, &entry), format!("time,level,source,line,labels\n{row}"));
    assert_eq!(text(&mut csv, &entry), row);
    assert!(!text(&mut renderer(OutputFormat::Csv, true), &entry).contains('\u{1b}'));
}

#[test]
fn varying_labels_are_shown_after_source() {
    let entries = [
        entry(&[("app", "a"), ("env", "x"), ("pod", "1"), ("level", "info")], "m"),
        entry(&[("app", "a"), ("env", "x"), ("pod", "2"), ("level", "warn")], "n"),
    ];
    let common = common_labels(&entries);
    assert_eq!(common.to_string(), r#"{app="a", env="x"}"#);
    let mut plain = renderer(OutputFormat::Default, false);
    plain.hide_common(common);
    assert_eq!(text(&mut plain, &entries[1]), "00:00:01.500 WARN  a          {pod=\"2\"} n\n");
}

#[test]
fn tenant_is_shown_after_source() {
    let mut plain = renderer(OutputFormat::Default, false);
    plain.hide_common(LabelSet::default());
    let of_both = entry(&[("__tenant_id__", "blue"), ("app", "a")], "m");
    assert_eq!(text(&mut plain, &of_both), "00:00:01.500       a@blue     m\n");
    let nameless = entry(&[("__tenant_id__", "blue")], "m");
    assert_eq!(text(&mut plain, &nameless), "00:00:01.500       -@blue     m\n");
}

#[test]
fn times_use_the_given_zone() {
    let zone = TimeZone::fixed(jiff::tz::offset(2));
    let mut times = TimeFormatter::new(zone, TimeFormat::DateAndTime);
    assert_eq!(times.short(Timestamp(0)), "1970-01-01 02:00:00.000");
    assert_eq!(times.short(Timestamp(-1)), "1970-01-01 01:59:59.999");
    assert_eq!(times.rfc3339_nano(Timestamp(1)), "1970-01-01T02:00:00.000000001+02:00");
    assert_eq!(times.rfc3339_nano(Timestamp(i64::MIN)).len(), "1677-09-21T02:12:43.145224192+02:00".len());
}

#[test]
fn pretty_text_begins_with_message_and_exception() {
    let line =
        "2026-01-02 10:00:00,123 ERROR [req-12345] not saved\nTraceback (most recent call last):\n  x\nKeyError: 'a'";
    let id = LabelPair { name: CORRELATION_ID.into(), value: "req-12345".into(), category: Category::Metadata };
    let entry = LogEntry { labels: LabelSet::from_pairs(vec![id]), ..entry(&[], line) };
    let shown = text(&mut renderer(OutputFormat::Pretty, false), &entry);

    assert_eq!(shown.lines().next().unwrap(), "00:00:01.500 ERROR -          not saved: KeyError: 'a'  [req-12345]");
    assert_eq!(shown.lines().count(), 4);
}

#[test]
fn pretty_fields_end_with_their_room() {
    let mut pretty = renderer(OutputFormat::Pretty, false);
    for cells in 40..80 {
        pretty.row_cells = cells;
        let shown = text(&mut pretty, &entry(&[], &format!("msg=done{}", " name=value".repeat(20))));
        assert!(shown.ends_with("…\n") && shown.trim_end().width() <= cells, "{shown}");
    }
}
