//! Tests of reading and writing rule files.

use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::testing::pairs;
use crate::{Rule, RuleKind, object};

const FILE: &str = r#"namespace: mail
groups:
  - name: 2030
    interval: 90s
    limit: 0x10
    query_offset: 0
    labels: {team: post}
    rules:
      - &first
        alert: Bounces
        expr: |
          sum(rate({job="mail"}[1m]))
            > 1
        for: 14d
        keep_firing_for: 1m
        labels: {code: 0550, loud: yes, none: ~}
      - <<: *first
        alert: Again
        expr: 1.50
        labels: {team: night}
        annotations:
          text: "{{ $value }}\tof it"
      -
      - {record: "mail:up", expr: vector(1), for: 0s, keep_firing_for: 1m, annotations: {}}
  - name: empty
"#;

fn problems(text: &str) -> Vec<String> {
    parse_file(text).unwrap_err().iter().map(Problem::to_string).collect()
}

#[test]
fn file_is_read_as_written() {
    let file = parse_file(FILE).unwrap();
    let group = &file.groups[0];

    assert_eq!(file.namespace.as_deref(), Some("mail"));
    assert_eq!((group.name.as_str(), group.limit, group.query_offset), ("2030", 16, Some(Duration::ZERO)));
    assert_eq!(group.rules[0].labels, pairs("code=0550 loud=yes none="));
    assert_eq!((group.rules[1].expr.as_str(), group.rules[1].keep_firing_for), ("1.50", Duration::from_mins(1)));
    assert_eq!(group.rules[2].kind, RuleKind::Record);
    assert_eq!(file.groups[1], RuleGroup { name: "empty".to_owned(), ..RuleGroup::default() });

    let positions = &file.positions[0];
    assert_eq!(positions.keys["interval"].to_string(), "4:15");
    assert_eq!(positions.rules[1].expr.to_string(), "19:15");
    assert_eq!(positions.rules[1].annotations["text"].to_string(), "22:17");
}

#[test]
fn group_is_written_without_empty_fields() {
    let mut group = parse_file(FILE).unwrap().groups.remove(0);
    group.role = Some("secret".to_owned());

    let expected = r#"name: '2030'
interval: 1m30s
limit: 16
query_offset: 0s
rules:
  - alert: Bounces
    expr: |
      sum(rate({job="mail"}[1m]))
        > 1
    for: 2w
    keep_firing_for: 1m
    labels:
      code: '0550'
      loud: 'yes'
      none: ''
      team: post
  - alert: Again
    expr: '1.50'
    for: 2w
    keep_firing_for: 1m
    labels:
      team: night
    annotations:
      text: "{{ $value }}\tof it"
  - record: mail:up
    expr: 'vector(1)'
    labels:
      team: post
"#;
    assert_eq!(group_yaml(&group), expected);
}

#[test]
fn namespaces_are_a_map_of_lists() {
    let group = RuleGroup { name: "g".to_owned(), ..RuleGroup::default() };
    let all = BTreeMap::from([("a b".to_owned(), vec![group]), ("null".to_owned(), Vec::new())]);

    assert_eq!(namespaces_yaml(&all), "'a b':\n  - name: g\n    rules: []\n'null': []\n");
    assert_eq!(namespaces_yaml(&BTreeMap::new()), "{}\n");
}

#[test]
fn example_of_the_manual_is_valid() {
    let page = include_str!("../../../../docs/rule-files.md");
    let example = page.split("```").find_map(|block| block.strip_prefix("yaml\n")).unwrap();

    assert_eq!(parse_file(example).unwrap().groups[0].rules.len(), 2);
}

#[test]
fn bom_and_crlf_change_nothing() {
    assert_eq!(parse_file(&format!("\u{feff}{}", FILE.replace('\n', "\r\n"))), parse_file(FILE));
}

#[test]
fn empty_files_have_no_groups() {
    for text in ["", "\u{feff}", "# later\n", "---\n", "groups:\n", "groups: []\n---\n# none\n", "{}"] {
        assert_eq!(parse_file(text), Ok(RuleFile::default()), "{text:?}");
    }
}

#[test]
fn second_document_is_reported() {
    for second in ["groups: []", "\"unclosed"] {
        let file = parse_file(&format!("groups: [{{name: a}}]\n---\n{second}")).unwrap();

        assert_eq!(file.groups.len(), 1);
        assert!(file.notes[0].to_string().starts_with("3:1: a second YAML document"), "{:?}", file.notes);
    }
    assert!(parse_group("name: a\n---\nname: b").unwrap_err()[0].message.contains("second YAML document"));
}

#[test]
fn all_problems_have_a_place_and_a_subject() {
    let text = r#"groups:
  - name: a
    intervall: 1m
    limit: 1.5
    labels: {who: '{{ $me }}'}
    rules:
      - alert: A
        expr: rate(
        for: 1.5h
        labels: {9x: a, __name__: b, c: 1, c: 2}
        annotations:
          summary: {{ $value }}
          text: "a\n{{ end }}"
      - record: r-1
        expr: 1
        for: 1m
        annotations: {a: b}
      - {alert: B, record: b, expr: 1}
      - labels: []
      - text
  - name: a
    rules: {}
  - interval: 1s
"#;
    let expected = [
        r#"3:5: group "a": unknown key "intervall"; a group has name, interval,"#,
        r#"4:12: group "a": limit: "1.5" is no whole number"#,
        r#"5:19: group "a": template: labels.who:1: undefined variable "$me""#,
        r#"8:15: group "a", alert "A": expr: parse error at line 1, col 6"#,
        r#"9:14: group "a", alert "A": for: unknown unit "." in duration "1.5h"; write whole numbers"#,
        r#"10:18: group "a", alert "A": labels: invalid name "9x""#,
        r#"10:25: group "a", alert "A": labels: invalid name "__name__""#,
        r#"10:44: group "a", alert "A": the key "c" is repeated"#,
        r#"12:20: group "a", alert "A": annotations.summary must be a single value, not a map of keys; put"#,
        r#"13:17: group "a", alert "A": template: annotations.text:2: unexpected {{end}}"#,
        r#"14:17: group "a", record "r-1": invalid name"#,
        r#"16:14: group "a", record "r-1": for: only alerting rules"#,
        r#"17:22: group "a", record "r-1": annotations: only alerting rules"#,
        r#"18:28: group "a", alert "B": only one of the keys "alert" and "record""#,
        r#"19:9: group "a", rule 4: a rule needs a name"#,
        r#"19:9: group "a", rule 4: a rule needs a LogQL query"#,
        r#"19:17: group "a", rule 4: labels must be a map of keys, not a list"#,
        r#"20:9: group "a", rule 5: a rule must be a map of keys, not a single value"#,
        r#"21:5: group "a": the name is repeated from line 2"#,
        r#"22:12: group "a": rules must be a list"#,
        r#"23:5: group 3: a group needs a name"#,
    ];

    let found = problems(text);
    assert_eq!(found.len(), expected.len(), "{found:#?}");
    for (problem, start) in found.iter().zip(expected) {
        assert!(problem.starts_with(start), "{problem}");
    }
}

#[test]
fn other_documents_are_named() {
    for (text, part) in [
        ("groups:\n\t- name: a", "invalid YAML"),
        ("groups: []\n\0groups: x", "2:1: the text has a zero byte"),
        ("apiVersion: v1\nkind: ConfigMap", "object of Kubernetes"),
        ("name: a\nrules: []", "this is a single group"),
        ("- name: a", "a rule file must be a map of keys"),
    ] {
        assert!(problems(text)[0].contains(part), "{text}: {:?}", problems(text));
    }
    assert!(parse_group("groups: []").unwrap_err()[0].message.contains("must be one group"));
    assert_eq!(parse_group("").unwrap_err()[0].to_string(), "1:1: a group needs a name that is not empty");
}

#[test]
fn requests_may_have_unknown_keys_but_no_role() {
    let group = parse_group("{name: a, role: admin, rules: [{alert: A, expr: 1, colour: [red]}]}").unwrap();

    assert_eq!(group.role, None);
    assert_eq!(group.rules.len(), 1);
}

#[test]
fn sizes_and_problems_are_bounded() {
    assert_eq!(problems(&"#".repeat(MAX_FILE_BYTES + 1)), ["1:1: the text has more than 8 MiB; split its rules"]);

    let found = problems(&format!("groups: [{}]", "1,".repeat(500)));
    assert_eq!(found.len(), 101);
    assert!(found[100].contains("there are more problems"));

    let rules = "{record: r, expr: 1},".repeat(200);
    let found = problems(&format!("groups: [{{name: a, labels: {{a: {}}}, rules: [{rules}]}}]", "x".repeat(100_000)));
    assert!(found[0].contains("their copies in the rules exceed 16 MiB"), "{found:?}");
}

fn awkward_text() -> impl Strategy<Value = String> {
    let words = "true|No|null|~|007|1e3|_1|.inf|2030-01-01|<<|=|---|...|a|b:c|é|- |? |: | #|'|\"|\\|{|[|&a|*a|!|%|@|>|\n|\n|\n| | \
        |  |\t|\r|\0|\u{1b}|\u{7f}|\u{85}|\u{a0}|\u{2028}|\u{feff}|\u{ffff}|🙂";
    let part = prop_oneof![
        20 => proptest::sample::select(words.split('|').map(String::from).collect::<Vec<_>>()),
        2 => any::<char>().prop_map(String::from),
        1 => Just("k".repeat(1100)),
    ];
    proptest::collection::vec(part, 1..6).prop_map(|parts| parts.concat())
}

proptest! {
    #[test]
    fn texts_come_back_byte_for_byte(name in awkward_text(), value in awkward_text(), millis in 0..1_u64 << 36) {
        let labels = [("a", &value), ("on", &name), (&"l".repeat(1100), &value)];
        let rule = Rule {
            kind: RuleKind::Record,
            name: "r".to_owned(),
            expr: "1 # comment\n".to_owned(),
            labels: labels.into_iter().map(|(name, text)| (name.to_owned(), text.clone())).collect(),
            ..Rule::default()
        };
        let interval = Duration::from_millis(millis);
        let group = RuleGroup { name: name.clone(), interval, rules: vec![rule], ..RuleGroup::default() };

        prop_assert_eq!(parse_group(&group_yaml(&group)), Ok(group.clone()));
        prop_assert_eq!(object::decode(&object::encode("t", &value, &group)), Ok(group.clone()));
        prop_assert_eq!(object::parse_key(&object::key(&value, &name)), Some((value.clone(), name.clone())));

        let namespace = format!("{value}.");
        let yaml = namespaces_yaml(&BTreeMap::from([(namespace.clone(), vec![group])]));
        let root = tailwater_yaml::parse(&yaml, Dialect::Verbatim).unwrap().value;
        let read = &root.get(&namespace).unwrap().items()[0].value;
        prop_assert_eq!(read.get("name").unwrap().text(), Some(name.as_str()));
    }
}
