//! Queries and tails with context over logs in memory, compared with a naive model.

mod logs;
mod queries;
mod tails;

use std::collections::BTreeMap;

/// The texts of each stream in order. Those of context begin with `-`.
type ByStream = BTreeMap<String, Vec<String>>;

/// Word in the lines that the queries match.
const HIT: &str = "hit";

/// Returns the result for the lines of a stream, of which the matches since `first` are returned.
fn model(lines: &[String], first: usize, context: usize) -> Vec<String> {
    let is_match = |at: usize| lines[at].contains(HIT);
    let is_next_to = |at: usize, of: usize| {
        at.abs_diff(of) <= context && (at.min(of) + 1..at.max(of)).all(|between| !is_match(between))
    };

    let mut result = Vec::new();
    for (at, line) in lines.iter().enumerate() {
        if is_match(at) && at >= first {
            result.push(line.clone());
        } else if !is_match(at) && (first..lines.len()).any(|of| is_match(of) && is_next_to(at, of)) {
            result.push(format!("-{line}"));
        }
    }
    result
}

/// Adds a line to its stream, which its first word names.
fn add(streams: &mut ByStream, text: &str, is_context: bool) {
    let stream = text.split(' ').next().unwrap().to_owned();
    streams.entry(stream).or_default().push(format!("{}{text}", if is_context { "-" } else { "" }));
}
