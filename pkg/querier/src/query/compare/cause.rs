//! The value in which a symptom is concentrated.
//!
//! A pod that begins to fail, or a route that becomes slow, writes as many lines as before. Only
//! the lines with the symptom show where it comes from.

use std::cmp::Reverse;

use tailwater_logql::tally::Tally;

use super::condition::Condition;
use super::count::Sides;
use super::fields::{Difference, Field, name_order};
use super::names::Kind;
use super::shares::Counts;

/// Least score of a symptom that is followed up, as a part of the best score of all.
const MIN_RELATIVE_SCORE: f64 = 0.25;

/// Least part of a symptom's additional lines that its cause has.
const MIN_COVERAGE: f64 = 0.7;

/// A cause must have a part of these lines that is this many times its part of all lines.
const MIN_CONCENTRATION: f64 = 1.5;

/// A value whose lines in the baseline have the symptom this often is a part of it, not its cause.
const IMPLIED_SHARE: f64 = 0.8;

/// Weight of a cause, which ranks it before its symptom and the values that come with that.
const CAUSE_WEIGHT: f64 = 1.05;

/// Returns the best symptom among the failures, and the best among the quantities.
pub(super) fn symptoms(differences: &[Difference], has_requests: bool) -> Vec<Difference> {
    let least_score = differences.first().map_or(0.0, |best| MIN_RELATIVE_SCORE * best.score);
    let mut all: Vec<&Difference> =
        differences.iter().filter(|difference| difference.is_symptom && difference.score >= least_score).collect();

    // The level of an access line follows its status, and is much quicker to filter by.
    all.sort_by_key(|symptom| symptom.conditions.iter().any(|condition| condition.needs_detect(has_requests)));
    let failure = all.iter().find(|symptom| symptom.kind.is_outcome());
    let quantity = all.iter().find(|symptom| !symptom.kind.is_outcome());
    failure.into_iter().chain(quantity).map(|symptom| (*symptom).clone()).collect()
}

/// A value that may be the cause.
struct Candidate<'a> {
    name: &'a str,
    value: &'a str,
    /// Its lines with the symptom.
    counts: Counts,
    /// Grows with its part of the symptom, and with the symptom's part of it.
    fit: f64,
}

/// Returns the lines with the cause and the symptom. `of_symptom` has the lines with the symptom.
pub(super) fn find(symptom: &Difference, all: &Sides<Tally>, of_symptom: &Sides<Tally>) -> Option<Difference> {
    let [condition] = &symptom.conditions[..] else { return None };
    let totals = Counts { range: all.range.lines, baseline: all.baseline.lines };
    let excess = symptom.counts.excess(totals);

    // Only lines that have a field can have its values. Any line can have an error.
    let is_optional = symptom.kind == Kind::Error;
    let exposed = if is_optional { totals.range } else { Field::new(&condition.name, all, 0).lines().range };

    let mut candidates = Vec::new();
    for name in of_symptom.range.fields.keys().filter(|name| ***name != condition.name) {
        let field = Field::new(name, all, 0);
        let with_symptom = Field::new(name, of_symptom, 0);
        if field.kind.is_outcome() || field.kind == Kind::Duration || !with_symptom.is_exact() || field.is_time() {
            continue;
        }

        for value in with_symptom.values() {
            let counts = with_symptom.lines_of(value);
            let lines = field.lines_of(value);
            let own_lines = lines.range.max(counts.range) as f64;
            let coverage = (counts.excess(totals) / excess).min(1.0);

            let is_concentrated = coverage >= MIN_COVERAGE.max(MIN_CONCENTRATION * own_lines / exposed as f64);
            // This holds for a new value too, which is a finding of its own.
            let is_implied = field.is_exact() && counts.baseline as f64 >= IMPLIED_SHARE * lines.baseline as f64;
            if is_concentrated && !is_implied {
                let precision = counts.excess(totals) * totals.range as f64 / own_lines;
                candidates.push(Candidate { name, value, counts, fit: coverage * coverage * precision.sqrt() });
            }
        }
    }

    let order = |candidate: &Candidate<'_>| Reverse((name_order(candidate.name), candidate.value.to_owned()));
    let best = candidates.into_iter().max_by(|a, b| a.fit.total_cmp(&b.fit).then_with(|| order(a).cmp(&order(b))))?;
    let cause = Condition::equal(best.name, best.value);
    Some(Difference {
        conditions: vec![cause, condition.clone()],
        counts: best.counts,
        score: CAUSE_WEIGHT * excess.max(best.counts.excess(totals)),
        is_symptom: false,
        kind: Kind::of(best.name),
    })
}
