use std::sync::Arc;

use tailwater_model::{Labels, Timestamp};

use super::*;

const ODD_TEXTS: [&str; 6] = ["\"} |= \"x", "a\\", "`(\n# ü", "a.*b|[c]{2}^$", "\x1b[31m\0\x7f", "\u{feff}\u{a0}🥐"];

fn passes(filter: &Filter, labels: &[(&str, &str)], line: &str) -> bool {
    let pairs = labels.iter().map(|(name, value)| ((*name).into(), (*value).into()));
    let labels = Labels::from_pairs(pairs.collect());
    let query = Arc::new(filter.compile().unwrap());
    let mut runner = query.runner(true);
    runner.set_stream(&labels);

    query.matchers().matches(&labels) && runner.run(Timestamp(1), line.as_bytes(), &[]).is_some()
}

fn filter_of(stages: impl IntoIterator<Item = Stage>) -> Filter {
    let mut filter = Filter::all_streams();
    filter.extend(stages);
    filter
}

#[test]
fn texts_match_only_themselves() {
    for text in ODD_TEXTS {
        let contains = TextMatch::Contains(text.to_owned());
        for test in [contains.clone(), contains.ignoring_case(), TextMatch::Regex(escape_regex(text))] {
            let kept = filter_of([Stage::Keep(test.clone())]);
            let dropped = filter_of([Stage::Drop(test)]);

            for line in ODD_TEXTS {
                assert_eq!(passes(&kept, &[], line), line == text, "{kept:?} {line:?}");
                assert_eq!(passes(&dropped, &[], line), line != text, "{dropped:?} {line:?}");
            }
        }
    }
}

#[test]
fn values_of_labels_survive_the_query_text() {
    let wanted = &ODD_TEXTS[..4];
    let query = Filter::new(vec![matcher("app", MatchOp::Re, &one_of(wanted))]).to_logql();
    let filter = Filter::from_logql(&query);

    for value in ODD_TEXTS {
        assert_eq!(passes(&filter, &[("app", value)], ""), wanted.contains(&value), "{value:?}");
    }
}

#[test]
fn comments_swallow_no_later_stage() {
    let needle = Stage::Keep(TextMatch::Contains("needle".to_owned()));
    let mut after_query = Filter::from_logql(r#"{app="a"} # note"#);
    after_query.push(needle.clone());
    let after_stages = filter_of([Stage::Written("| logfmt # note".to_owned()), needle]);

    for filter in [after_query, after_stages] {
        assert!(passes(&filter, &[("app", "a")], "needle"));
        assert!(!passes(&filter, &[("app", "a")], "hay"));
    }
}

#[test]
fn nested_conditions_keep_their_precedence() {
    let is_set = |name| Condition::label(name, MatchOp::Eq, "1");
    let condition = Condition::All(vec![Condition::Any(vec![is_set("a"), is_set("b")]), is_set("c")]);
    let filter = filter_of([Stage::Labels(condition)]);

    assert_eq!(filter.stages_to_logql(), r#"| (a="1" or b="1") and c="1""#);
    assert!(passes(&filter, &[("a", "1"), ("c", "1")], ""));
    assert!(!passes(&filter, &[("a", "1")], ""));
}

#[test]
fn line_or_labels_needs_one_of_both() {
    let labels = Condition::label("id", MatchOp::Eq, "7");
    let filter = filter_of([Stage::LineOr { regex: "id.7".to_owned(), found: "found".to_owned(), labels }]);

    assert!(passes(&filter, &[], "id=7"));
    assert!(passes(&filter, &[("id", "7")], "other"));
    assert!(!passes(&filter, &[("id", "8")], "other"));
}

#[test]
fn comparisons_leave_out_values_without_order() {
    let compare =
        Stage::Compare { name: label_name("http.status"), comparison: Comparison::AtLeast, operand: "500".to_owned() };
    let filter = filter_of([Stage::ParseFields, compare]);

    assert!(passes(&filter, &[], r#"{"http":{"status":502}}"#));
    assert!(passes(&filter, &[], "http.status=500"));
    assert!(!passes(&filter, &[], "http.status=200"));
    assert!(!passes(&filter, &[], "http.status=none"));
}
