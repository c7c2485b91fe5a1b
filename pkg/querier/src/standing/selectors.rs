//! A few log queries that together return every line that many aggregations may count.
//!
//! Invariants:
//! * The queries return lines and labels as they are stored. They may return more lines than are
//!   counted, and several may return the same line.
//! * There are at most [`MAX_READS`], because each scans every new batch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tailwater_logql::LogQuery;
use tailwater_logql::ast::{LineFilter, LineOp, LineOperand, LogExpr, MatchOp, Matcher, Stage};
use tailwater_logql::metric::SampleQuery;

/// Maximum number of queries. One query for all lines takes the place of more.
const MAX_READS: usize = 8;

/// Maximum number of literals in the line filter of a query. With more it has no filter.
const MAX_LITERALS: usize = 64;

/// The property that the aggregations of one query have in common.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Anchor<'a> {
    /// An equality matcher on this label.
    Label(&'a str),
    /// This selector, which has no equality matcher.
    Selector(Vec<String>),
}

/// Returns the queries for some aggregations.
pub(super) fn union_queries(aggregations: &[&SampleQuery]) -> Vec<Arc<LogQuery>> {
    let mut label_uses: BTreeMap<&str, usize> = BTreeMap::new();
    for (name, _) in aggregations.iter().flat_map(|query| query.matchers().equality()) {
        *label_uses.entry(name).or_default() += 1;
    }

    let mut groups: BTreeMap<Anchor<'_>, Vec<&SampleQuery>> = BTreeMap::new();
    for query in aggregations {
        let commonest = query.matchers().equality().map(|(name, _)| name).max_by_key(|name| (label_uses[name], *name));
        let selector = || Anchor::Selector(query.matchers().iter().map(ToString::to_string).collect());
        groups.entry(commonest.map_or_else(selector, Anchor::Label)).or_default().push(query);
    }

    let mut exprs = Vec::new();
    for (anchor, members) in &groups {
        let (mut filtered, whole): (Vec<_>, Vec<_>) =
            members.iter().copied().partition(|query| literals(query).is_some());
        if !whole.is_empty() {
            let whole = union(anchor, &whole);
            let covered = LogQuery::compile(&whole).ok();
            filtered.retain(|query| !covered.as_ref().is_some_and(|covered| covers(covered, query)));
            exprs.push(whole);
        }
        if !filtered.is_empty() {
            exprs.push(union(anchor, &filtered));
        }
    }

    if exprs.len() <= MAX_READS
        && let Ok(queries) = exprs.iter().map(|expr| LogQuery::compile(expr).map(Arc::new)).collect()
    {
        return queries;
    }
    let everything = |stages| LogQuery::compile(&LogExpr { selector: Vec::new(), stages });
    let query = everything(line_filter(aggregations)).or_else(|_too_large| everything(Vec::new()));
    vec![Arc::new(query.expect("a query without matchers and stages has nothing to refuse"))]
}

/// Returns true if a query selects every stream that an aggregation does.
fn covers(union: &LogQuery, query: &SampleQuery) -> bool {
    union.matchers().iter().zip(union.matchers().tests()).all(|(matcher, (name, passes))| {
        query.matchers().iter().any(|own| own == matcher)
            || query.matchers().equality().any(|(own, value)| own == name && passes(value))
    })
}

/// Returns a query with the matchers that all members have, and with any of their anchors' values.
fn union(anchor: &Anchor<'_>, members: &[&SampleQuery]) -> LogExpr {
    let is_common = |matcher: &&Matcher| members.iter().all(|query| query.matchers().iter().any(|own| own == *matcher));
    let first_matchers = members.iter().take(1).flat_map(|query| query.matchers().iter());
    let mut selector: Vec<Matcher> = first_matchers.filter(is_common).cloned().collect();

    if let Anchor::Label(label) = anchor {
        let pairs = members.iter().flat_map(|query| query.matchers().equality());
        let values: BTreeSet<_> =
            pairs.filter(|(name, _)| name == label).map(|(_, value)| regex::escape(value)).collect();
        if values.len() > 1 {
            selector.push(Matcher {
                name: (*label).to_owned(),
                op: MatchOp::Re,
                value: any_of(values).as_str().into(),
            });
        }
    }
    LogExpr { selector, stages: line_filter(members) }
}

/// Returns a filter that every line of the members passes, or no stage.
fn line_filter(members: &[&SampleQuery]) -> Vec<Stage> {
    let Some(all) = members.iter().map(|query| literals(query)).collect::<Option<Vec<_>>>() else { return Vec::new() };
    let patterns: BTreeSet<String> = all.into_iter().flatten().collect();
    if patterns.len() > MAX_LITERALS {
        return Vec::new();
    }

    let operands = vec![LineOperand::Text(any_of(patterns).as_str().into())];
    vec![Stage::Line(LineFilter { op: LineOp::Re, operands })]
}

/// Returns patterns of which every counted line matches one.
fn literals(query: &SampleQuery) -> Option<Vec<String>> {
    let shortest = |literals: &[Box<[u8]>]| literals.iter().map(|literal| literal.len()).min();
    let clause = query.prefilter().literals.iter().max_by_key(|clause| shortest(clause.literals()))?;

    let mut patterns = Vec::new();
    for literal in clause.literals() {
        // Bytes of a part of a character have no pattern.
        let text = regex::escape(std::str::from_utf8(literal).ok()?);
        patterns.push(if clause.ignores_case() { format!("(?i:{text})") } else { text });
    }
    Some(patterns)
}

fn any_of(patterns: BTreeSet<String>) -> String {
    Vec::from_iter(patterns).join("|")
}

#[cfg(test)]
mod tests {
    use tailwater_logql::ast::{Expr, MetricExpr};

    use super::*;

    fn reads(logs: &[impl AsRef<str>]) -> Vec<String> {
        let compile = |log: &str| {
            let parsed = tailwater_logql::parse(&format!("rate({log} [1m])"));
            let Ok(Expr::Metric(MetricExpr::Range(aggregation))) = parsed else { panic!("{log}") };
            SampleQuery::compile(&aggregation, None).unwrap()
        };
        let queries: Vec<_> = logs.iter().map(|log| compile(log.as_ref())).collect();
        let reads = union_queries(&queries.iter().collect::<Vec<_>>());
        let as_received = |query: &Arc<LogQuery>| LogQuery::from_bytes(&query.to_bytes()).unwrap();
        reads.iter().map(|query| as_received(query).canonical().to_owned()).collect()
    }

    #[test]
    fn lone_aggregation_keeps_selector_and_filter() {
        assert_eq!(reads(&[r#"{app="a", env!="dev"} |= "panic" | json"#]), [r#"{app="a", env!="dev"} |~ "panic""#]);
        assert_eq!(reads(&[r#"{app=~"a.*"} | line_format "x" |= "x""#]), [r#"{app=~"a.*"}"#]);
    }

    #[test]
    fn aggregations_share_reads_by_label() {
        let logs = [
            r#"{env="p", app="a.b"}"#,
            r#"{app="c"} | json"#,
            r#"{app="c"} |= "covered""#,
            r#"{app="d"} |= "x+""#,
            r#"{app="e"} |= "y" or "z""#,
        ];
        assert_eq!(reads(&logs), [r#"{app=~"a\\.b|c"}"#, r#"{app=~"d|e"} |~ "x\\+|y|z""#]);
    }

    #[test]
    fn too_many_reads_become_one() {
        let logs: Vec<_> = (0..=MAX_READS).map(|label| format!(r#"{{l{label}="a"}} |= "panic""#)).collect();
        assert_eq!(reads(&logs), [r#"{} |~ "panic""#]);
    }
}
