//! Properties that hold for every input. The fuzz targets run these checks; the tests replay the
//! corpus through them.

use tailwater_model::Timestamp;
use tailwater_rules::{CompiledRule, Pairs, RuleGroup, TemplateContext, group_yaml, parse_file, parse_group};

/// Checks a rule file. It has problems with a place, or groups that run and come back unchanged
/// from the API's YAML and from the store.
pub(crate) fn file(data: &[u8]) {
    let file = match parse_file(&String::from_utf8_lossy(data)) {
        Ok(file) => file,
        Err(problems) => {
            return assert!(!problems.is_empty() && problems.iter().all(|problem| problem.position.is_known()));
        }
    };

    assert_eq!(file.groups.len(), file.positions.len());
    for group in &file.groups {
        check_stored(group);

        let yaml = group_yaml(group);
        let read = parse_group(&yaml).expect("a written group is valid");
        assert_eq!(group_yaml(&read), yaml);

        for (rule, read) in group.rules.iter().zip(&read.rules) {
            assert_eq!(read.expr, rule.expr);
            assert_eq!(read.labels, group.labels_of(rule));
            assert_eq!(read.annotations, rule.annotations);
            run(&CompiledRule::new(group, rule).expect("the rules of a valid file compile"));
        }
    }
}

/// Checks a stored object. It is refused, or its group can be stored again, listed and run.
pub(crate) fn object(data: &[u8]) {
    let Ok(group) = tailwater_rules::object::decode(data) else { return };

    check_stored(&group);
    assert!(group_yaml(&group).starts_with("name: "));
    for rule in group.rules.iter().filter_map(|rule| CompiledRule::new(&group, rule).ok()) {
        run(&rule);
    }
}

fn check_stored(group: &RuleGroup) {
    let bytes = tailwater_rules::object::encode("tenant", "namespace", group);
    assert_eq!(tailwater_rules::object::decode(&bytes).as_ref(), Ok(group));
}

fn run(rule: &CompiledRule) {
    let series = Pairs::from([("pod".to_owned(), "a\"\n".to_owned())]);
    let query = |_: &str| Ok(vec![(series.clone(), 1.5)]);
    let context = TemplateContext {
        time: Timestamp(1),
        external_url: "/x",
        external_labels: &series,
        query: &query,
        link: &|_| String::new(),
    };

    let instance = rule.instance(series.clone(), 2.0, &rule.quote("line".to_owned(), &[("a", "b")]), &context);
    assert_eq!(instance.labels["alertname"], rule.rule.name);

    // The parser takes stray signs such as `!` for names, which cannot be printed.
    if tailwater_logql::parse(&rule.expr.to_string()).is_err() {
        return;
    }
    // The parser bounds the length and the nesting, which the added filters can exceed.
    if let Some(query) = rule.lines_query(&series).filter(|query| query.len() < 256) {
        assert!(tailwater_logql::parse_log(&query).is_ok(), "{query}");
    }
}
