//! Stages from their YAML to their entries.

use std::sync::Arc;

use tailwater_agent::pipeline::{Pipeline, Record};
use tailwater_model::{Labels, Timestamp};
use tailwater_source::{Chunk, scrape};

use crate::{Config, Overrides};

fn pipeline(stages: &str) -> Pipeline {
    let text = format!(
        "client: {{url: 'http://a'}}\nscrape_configs:\n- job_name: j\n  static_configs: [{{labels: {{job: j}}}}]\n  \
         pipeline_stages: [{stages}]"
    );
    Config::parse("t", &text, &Overrides::default()).unwrap_or_else(|e| panic!("{e}")).jobs.remove(0).pipeline
}

/// Each entry as its labels apart from `job`, its metadata, its time if a stage set it, and its
/// line.
fn run(stages: &str, lines: &[&[u8]]) -> Vec<String> {
    let mut pipeline = pipeline(stages);
    let stream: Arc<_> = scrape::stream("j", Some(Labels::from_pairs(vec![("job".into(), "j".into())])));
    let mut chunk = Chunk::default();
    let mut entries = Vec::new();

    for line in lines {
        chunk.push(&stream, Timestamp(0), line);
    }

    let mut show = |record: &Record, labels: Labels| {
        let labels = labels.iter().filter(|pair| *pair != ("job", "j")).map(|(name, value)| format!("{name}={value} "));
        let metadata = record.metadata().into_iter().map(|(name, value)| format!("{name}:{value} "));
        let time = (record.time.0 > 1000).then(|| format!("@{} ", record.time.0));
        entries.push(
            labels.chain(metadata).chain(time).collect::<String>() + "| " + &String::from_utf8_lossy(record.line()),
        );
    };

    for entry in chunk.entries() {
        if let Some((record, labels)) = pipeline.run(entry, &[]) {
            show(record, labels);
        }
    }
    pipeline.release(true, &mut show);
    entries
}

#[track_caller]
fn check(stages: &str, lines: &[&str], expected: &[&str]) {
    assert_eq!(run(stages, &Vec::from_iter(lines.iter().map(|line| line.as_bytes()))), expected, "{stages}");
}

#[test]
fn json_values_become_text() {
    let stages = "json: {expressions: {v: 'a.b[1]'}}, output: {source: v}";
    for (value, expected) in [
        ("9007199254740993", "9007199254740993"),
        ("2.50e2", "250"),
        (r#""\ud83d\ude00 \ud83d \"\u00fc\"""#, "😀 \u{fffd} \"ü\""),
        (r#"{ "z": 1.0, "a": ["<"] }"#, r#"{"a":["\u003c"],"z":1}"#),
    ] {
        check(stages, &[&format!(r#"{{"a":{{"b":[0,{value}]}}}}"#)], &[&format!("| {expected}")]);
    }

    let stages = "json: {expressions: {v: 'x || length(y)'}, drop_malformed: true}, output: {source: v}";
    check(stages, &[r#"{"y":[1,2]}"#, r#"{"x":"a"} b"#, "[1]"], &["| 2"]);
}

#[test]
fn logfmt_keeps_the_keys_before_a_break() {
    let stages = "logfmt: {mapping: {a: , v: b}}, labels: {a: , v: }";
    check(
        stages,
        &[r#"a=1 b="x \"y\"" a=2"#, "a=1 u=/?x=1 b=2"],
        &[r#"a=2 v=x "y" | a=1 b="x \"y\"" a=2"#, "a=1 | a=1 u=/?x=1 b=2"],
    );
}

#[test]
fn replace_changes_groups_and_sets_named_ones() {
    let stages =
        r"replace: {expression: 'k=(?P<k>(\w)\w*)', replace: '{{ .Value | upper }}'}, structured_metadata: {k: }";
    check(stages, &["k=ab k=cd e", "none"], &["k:AB | k=AB k=CD e", "| none"]);
}

#[test]
fn stages_inside_match_run_only_for_matches() {
    let stages = r#"match: {selector: '{level=""} |= "a"', stages: [
        {match: {selector: '{job="j"} |= "b"', action: drop}}, {static_labels: {x: 1}}, {tenant: {value: t}}]},
        labelallow: [x]"#;
    check(stages, &["a", "ab", "b"], &["__tenant_id__=t x=1 | a", "| b"]);
}

#[test]
fn pieces_of_containers_are_joined_for_each_output() {
    let lines =
        ["1970-01-01T00:00:01Z stdout P a", "1970-01-01T00:00:02Z stderr P b", "1970-01-01T00:00:03Z stdout F c"];
    check("cri: {}", &lines, &["stream=stdout @3000000000 | ac", "stream=stderr @2000000000 | b"]);
    let piece = "x".repeat(16 << 10);
    let record = |log: &str| format!(r#"{{"log":"{log}","stream":"stdout"}}"#);
    check("docker: {}", &[&record(&piece), &record("y\\n")], &[&format!("stream=stdout | {piece}y")]);
}

#[test]
fn multiline_parts_keep_the_values_and_metadata_of_the_first_line() {
    let stages = "regex: {expression: '^!(?P<id>.)'}, structured_metadata: {id: }, \
                  multiline: {firstline: '^!', max_lines: 2}, labels: {n: id}";
    check(stages, &["a", "!1", "b", "c", "!2"], &["| a", "n=1 id:1 | !1\nb", "n=1 id:1 | c", "n=2 id:2 | !2"]);
}

#[test]
fn unfinished_entries_of_all_streams_share_one_bound() {
    let text = "x".repeat(1 << 20);
    for (stages, line) in [
        ("multiline: {firstline: '^x', max_wait_time: 1h}", text.clone()),
        ("cri: {}", format!("2024-05-06T07:08:09Z stdout P {text}")),
        ("docker: {}", format!(r#"{{"log":"{text}"}}"#)),
    ] {
        let mut pipeline = pipeline(stages);
        let mut sizes = Vec::new();
        let mut held = 0;

        while sizes.is_empty() && held <= 64 {
            let stream = scrape::stream("j", Some(Labels::from_pairs(vec![("n".into(), held.to_string().into())])));
            let mut chunk = Chunk::default();
            chunk.push(&stream, Timestamp(0), line.as_bytes());
            assert!(pipeline.run(chunk.entries().next().unwrap(), &[]).is_none(), "{stages}");

            held += 1;
            pipeline.release(false, |record, _| sizes.push(record.line().len()));
        }

        assert!(held >= 8, "{stages}: {held}");
        assert_eq!(sizes, vec![text.len(); held], "{stages}");
    }
}

#[test]
fn a_failed_time_follows_the_last_one() {
    let stages = "regex: {expression: '^(?P<t>.*)$'}, timestamp: {source: t, format: UnixUs}";
    check(stages, &["a", "7", "b", "c"], &["| a", "@7000 | 7", "@7001 | b", "@7002 | c"]);
}

#[test]
fn windows_events_become_values() {
    let stages = "json: {expressions: {message: }}, eventlogmessage: {}, \
                  template: {source: l, template: '{{ .User_Name }}/{{ .job_extracted }}'}, output: {source: l}";
    check(stages, &[r#"{"message":"Title\r\nUser Name: a:b \r\njob: x"}"#], &["| a:b/x"]);
}

#[test]
fn damaged_lines_leave_every_stage() {
    let stages = "cri: {}, docker: {}, json: {expressions: {a: , b: 'a[-1]'}}, logfmt: {mapping: {a: }}, \
                  template: {source: message, template: '{{ .Entry }}'}, eventlogmessage: {}, decolorize: {}, \
                  replace: {expression: '(x*)', replace: '-'}, timestamp: {source: a, format: Unix}, \
                  structured_metadata: {a: }, labels: {a: }, pack: {labels: [a]}";
    let seeds: [&[u8]; 3] =
        [br#"2024-05-06T07:08:09.1Z stdout F {"a":[1,"\u00fc"]}"#, br#"a="x\"y\u00fc" b=1.5"#, b"a: \x1b[1m"];
    let mut random = fastrand::Rng::with_seed(1);
    let damage = |seed: &&[u8]| {
        let mut line = seed[..random.usize(..=seed.len())].to_vec();
        line.insert(random.usize(..=line.len()), *random.choice(b"\\\" =\xff\n:.").unwrap());
        line
    };

    let lines: Vec<_> = seeds.iter().cycle().take(3000).map(damage).collect();
    assert_eq!(run(stages, &Vec::from_iter(lines.iter().map(Vec::as_slice))).len(), lines.len());
}

/// A map in MaxMind's format, from keys of less than 29 bytes and encoded values.
fn mmdb_map(pairs: &[(&str, &[u8])]) -> Vec<u8> {
    let mut map = vec![0xe0 | pairs.len() as u8];
    for (key, value) in pairs {
        map.push(0x40 | key.len() as u8);
        map.extend(key.bytes());
        map.extend(*value);
    }
    map
}

/// A database in which every IPv4 address has this record.
fn mmdb(record: &[u8]) -> tempfile::NamedTempFile {
    // Both branches of the only node point behind the separator.
    const TREE: [u8; 6] = [0, 0, 17, 0, 0, 17];
    const SEPARATOR: [u8; 16] = [0; 16];

    let metadata = mmdb_map(&[
        ("binary_format_major_version", b"\xa1\x02"),
        ("binary_format_minor_version", b"\xa0"),
        ("build_epoch", b"\x01\x02\x01"),
        ("database_type", b"\x44test"),
        ("description", &mmdb_map(&[("en", b"\x44test")])),
        ("ip_version", b"\xa1\x04"),
        ("languages", b"\x00\x04"),
        ("node_count", b"\xc1\x01"),
        ("record_size", b"\xa1\x18"),
    ]);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, [&TREE[..], &SEPARATOR, record, b"\xab\xcd\xefMaxMind.com", &metadata].concat()).unwrap();
    file
}

#[test]
fn geoip_takes_numbers_of_every_type() {
    let values: [(&[u8], &str); 8] = [
        (b"\xa2\x0c\xf8", "3320"),
        (b"\xc3\x01\x00\x00", "65536"),
        (b"\x05\x02\x01\x00\x00\x00\x00", "4294967296"),
        (b"\x02\x03\x0c\xf8", "3320"),
        (b"\x04\x01\xff\xff\xff\xfe", "-2"),
        (b"\x04\x08\x42\x52\x14\x7b", "52.52"),
        (b"\x68\x40\x4a\x40\0\0\0\0\0", "52.5"),
        (b"\xa0", "0"),
    ];
    for (value, text) in values {
        let location = mmdb_map(&[("latitude", value)]);
        let file = mmdb(&mmdb_map(&[("autonomous_system_number", value), ("location", &location)]));

        for (kind, label) in [("asn", "geoip_autonomous_system_number"), ("city", "geoip_location_latitude")] {
            let stages = format!(
                "regex: {{expression: '(?P<ip>.+)'}}, geoip: {{db: '{}', source: ip, db_type: {kind}}}",
                file.path().display()
            );
            check(&stages, &["192.0.2.1"], &[&format!("{label}={text} | 192.0.2.1")]);
        }
    }
}
