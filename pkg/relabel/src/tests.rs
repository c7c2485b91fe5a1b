//! Tests of reading and applying rules.

use std::collections::BTreeMap;

use tailwater_yaml::Dialect;

use crate::Relabel;

fn parse(text: &str) -> Result<Relabel, String> {
    Relabel::parse(&tailwater_yaml::parse(text, Dialect::Checked).unwrap().value)
}

fn labels(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

const RULES: &str = "
- {source_labels: [severity], regex: debug, action: Drop}
- {source_labels: [app, severity], regex: '(.*);(.*)', target_label: route, replacement: $2-$1}
- {regex: replica, action: labeldrop}
- {source_labels: [app], modulus: 1, target_label: shard, action: hashmod}
";

#[test]
fn rules_change_and_drop_labels() {
    let rules = parse(RULES).unwrap();

    let mut kept = labels(&[("app", "api"), ("severity", "page"), ("replica", "a")]);
    assert!(rules.apply(&mut kept));
    assert_eq!(kept, labels(&[("app", "api"), ("severity", "page"), ("route", "page-api"), ("shard", "0")]));

    assert!(!rules.apply(&mut labels(&[("severity", "debug")])));
}

#[test]
fn printed_rules_are_read_back() {
    let rules = parse(RULES).unwrap();

    assert_eq!(parse(&rules.to_json().to_string()).unwrap(), rules);
    assert!(parse("").unwrap().is_empty());
}

#[test]
fn errors_name_rule_and_key() {
    for (text, start) in [
        ("[{action: drop}, {action: drop, regex: '('}]", "rule 2: regex: "),
        ("[{action: remove}]", "rule 1: action: \"remove\" is none of replace, "),
        ("[{action: hashmod, target_label: a}]", "rule 1: modulus: "),
        ("[{regex: a}]", "rule 1: target_label: replace needs one"),
        ("[{target_label: a-b}]", "rule 1: target_label: \"a-b\" is no name"),
        ("[{source_labels: a}]", "rule 1: source_labels: write a list"),
        ("[{target: a}]", "rule 1: target: unknown key"),
        ("a: b", "write a list"),
    ] {
        let error = parse(text).unwrap_err();
        assert!(error.starts_with(start), "{text}: {error}");
    }
}
