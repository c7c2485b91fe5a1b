//! One search for the texts that many queries require.
//!
//! Invariant: no false negatives. A query is a candidate if a line in the searched bytes may pass
//! it.

use std::collections::HashMap;

use aho_corasick::{AhoCorasick, AhoCorasickKind};
use tailwater_logql::{AnyOf, Prefilter};

/// Number of queries from which the search costs less than theirs. Small in tests.
const MIN_QUERIES: usize = if cfg!(test) { 2 } else { 32 };

/// Length of the shortest literal that is searched. Shorter ones are found in most pushes.
const MIN_LITERAL_BYTES: usize = if cfg!(test) { 1 } else { 4 };

/// Length of the end of a literal that is searched. It bounds the matches at one position, too.
const MAX_LITERAL_BYTES: usize = 24;

/// Most alternative literals of one query.
const MAX_ALTERNATIVES: usize = 8;

/// The required literals of a list of queries.
#[derive(Debug)]
pub(super) struct LiteralIndex {
    automaton: AhoCorasick,
    /// Numbers of the queries by pattern.
    queries: Vec<Vec<usize>>,
    /// Numbers of the queries without a suitable literal.
    unindexed: Vec<usize>,
}

impl LiteralIndex {
    /// Returns `None` if too few queries require a literal.
    pub(super) fn new<'a>(prefilters: impl ExactSizeIterator<Item = &'a Prefilter>) -> Option<Self> {
        let total = prefilters.len();
        if total < MIN_QUERIES {
            return None;
        }
        let (mut by_literal, mut unindexed) = (HashMap::<Vec<u8>, Vec<usize>>::new(), Vec::new());
        for (number, prefilter) in prefilters.enumerate() {
            let Some(required) = most_selective(prefilter) else {
                unindexed.push(number);
                continue;
            };
            for literal in required.literals() {
                let end = &literal[literal.len().saturating_sub(MAX_LITERAL_BYTES)..];
                by_literal.entry(end.to_ascii_lowercase()).or_default().push(number);
            }
        }
        if total - unindexed.len() < MIN_QUERIES {
            return None;
        }
        let (literals, queries): (Vec<_>, _) = by_literal.into_iter().unzip();
        let mut builder = AhoCorasick::builder();
        builder.ascii_case_insensitive(true).kind(Some(AhoCorasickKind::ContiguousNFA));
        Some(Self { automaton: builder.build(literals).ok()?, queries, unindexed })
    }

    /// Numbers of the queries that a line in `body` may pass. A number may be repeated.
    pub(super) fn candidates(&self, body: &[u8]) -> impl Iterator<Item = usize> {
        let mut is_found = vec![false; self.queries.len()];
        let patterns = self.automaton.find_overlapping_iter(body).map(|found| found.pattern().as_usize());
        let new = patterns.filter(move |pattern| !std::mem::replace(&mut is_found[*pattern], true));
        new.flat_map(|pattern| &self.queries[pattern]).chain(&self.unindexed).copied()
    }
}

/// The condition whose shortest literal is longest.
fn most_selective(prefilter: &Prefilter) -> Option<&AnyOf> {
    let shortest = |any: &&AnyOf| any.literals().iter().map(|literal| literal.len()).min().unwrap_or(0);
    let suitable = prefilter.literals.iter().filter(|any| any.literals().len() <= MAX_ALTERNATIVES);
    suitable.max_by_key(shortest).filter(|any| shortest(any) >= MIN_LITERAL_BYTES)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tailwater_logql::LogQuery;

    use super::*;

    #[test]
    fn candidates_are_the_queries_that_a_text_may_pass() {
        let filters = [
            r#"|= "timeout""#,
            r#"|~ "(?i)TIME" != "x""#,
            r#"|= "refused" or "reset""#,
            r#"!= "timeout""#,
            r#"|= "a" |= "the end of a text that is longer than any pattern""#,
            r#"| line_format "timeout" |= "timeout""#,
            r#"|= "timeout" | json"#,
        ];
        let queries = filters.map(|filter| LogQuery::parse(&format!(r#"{{a="b"}} {filter}"#)).unwrap());
        let index = LiteralIndex::new(queries.iter().map(LogQuery::prefilter)).unwrap();
        let candidates = |text: &str| Vec::from_iter(index.candidates(text.as_bytes()).collect::<BTreeSet<_>>());
        assert_eq!(candidates("nothing"), [3, 5]);
        assert_eq!(candidates("a timeout"), [0, 1, 3, 5, 6]);
        assert_eq!(candidates("Time for a reset"), [1, 2, 3, 5]);
        assert_eq!(candidates("the end of a text that is longer than any pattern"), [3, 4, 5]);
    }
}
