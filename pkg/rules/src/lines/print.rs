//! The text of a log query that parses to the same query. The canonical text does not always: it
//! rounds sizes, and quotes names that are not ASCII.

use tailwater_golang::unicode::{is_digit, is_letter};
use tailwater_logql::ast::{LabelFilter, LogExpr, Matcher, Stage};

/// Returns true if LogQL can name the label.
pub(super) fn is_name(name: &str) -> bool {
    let is_start = |c: char| c == '_' || is_letter(c);
    name.starts_with(is_start) && name.chars().all(|c| is_start(c) || is_digit(c))
}

/// Writes a query with further filters, and without the lines around its matches.
pub(super) fn query(log: &LogExpr, filters: &[LabelFilter]) -> String {
    let selector: Vec<_> = log.selector.iter().map(matcher).collect();
    let mut parts = vec![format!("{{{}}}", selector.join(", "))];

    for stage in &log.stages {
        match stage {
            Stage::Context(_) => {}
            Stage::Label(filter) => parts.push(filter_stage(filter)),
            _ => parts.push(stage.to_string()),
        }
    }
    parts.extend(filters.iter().map(filter_stage));
    parts.join(" ")
}

fn matcher(matcher: &Matcher) -> String {
    format!("{}{}{}", matcher.name, matcher.op, matcher.value)
}

fn filter_stage(filter: &LabelFilter) -> String {
    match filter {
        LabelFilter::Text(Matcher { name, .. }) if !name.is_ascii() => format!("| {}", label_filter(filter)),
        LabelFilter::Bytes { .. } | LabelFilter::And(..) | LabelFilter::Or(..) => format!("| {}", label_filter(filter)),
        _ => Stage::Label(filter.clone()).to_string(),
    }
}

fn label_filter(filter: &LabelFilter) -> String {
    match filter {
        LabelFilter::Text(text) => matcher(text),
        // `0B` begins a binary number.
        LabelFilter::Bytes { name, op, bytes: 0 } => format!("{name}{op}0KB"),
        LabelFilter::Bytes { name, op, bytes } => format!("{name}{op}{bytes}B"),
        LabelFilter::And(..) => chain(filter, " and "),
        LabelFilter::Or(..) => chain(filter, " or "),
        _ => filter.to_string(),
    }
}

/// Writes a run of one operator in one pair of parentheses, whose nesting is bounded.
fn chain(filter: &LabelFilter, operator: &str) -> String {
    let mut operands = Vec::new();
    let mut open = vec![filter];
    while let Some(next) = open.pop() {
        match (filter, next) {
            (LabelFilter::And(..), LabelFilter::And(left, right))
            | (LabelFilter::Or(..), LabelFilter::Or(left, right)) => open.extend([&**right, &**left]),
            _ => operands.push(label_filter(next)),
        }
    }
    format!("({})", operands.join(operator))
}
