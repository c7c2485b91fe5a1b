//! The values in which a symptom is concentrated.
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

/// Most values of one field that are a cause together, and the least part that each of them has.
const MAX_VALUES: usize = 3;
const MIN_VALUE_COVERAGE: f64 = 0.15;

/// Weight of each further value. One service is a better cause than all of its pods.
const FURTHER_VALUE_WEIGHT: f64 = 0.9;

/// A cause must have a part of these lines that is this many times its part of all lines.
const MIN_CONCENTRATION: f64 = 1.5;

/// A value whose lines in the baseline have the symptom this often is a part of it, not its cause.
const IMPLIED_SHARE: f64 = 0.8;

/// Bonus of a cause, which ranks it before its symptom and the values that come with that.
const CAUSE_BONUS: f64 = 0.05;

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

/// A value in which the symptom is concentrated.
struct Place<'a> {
    value: &'a str,
    /// Its lines with the symptom.
    counts: Counts,
    /// Its part of the symptom's additional lines.
    coverage: f64,
    /// All its lines in the range.
    lines: u64,
}

/// Values of one field that may be the cause.
struct Candidate<'a> {
    name: &'a str,
    places: Vec<Place<'a>>,
    /// Grows with their part of the symptom, and with the symptom's part of them.
    fit: f64,
}

impl<'a> Candidate<'a> {
    /// Takes the fewest places that have most of the symptom.
    fn new(name: &'a str, mut places: Vec<Place<'a>>) -> Option<Self> {
        places.sort_by(|a, b| b.coverage.total_cmp(&a.coverage));
        places.truncate(MAX_VALUES);

        let coverage_of = |places: &[Place<'_>]| places.iter().map(|place| place.coverage).sum::<f64>().min(1.0);
        let count = (1..=places.len()).find(|count| coverage_of(&places[..*count]) >= MIN_COVERAGE)?;
        places.truncate(count);

        let coverage = coverage_of(&places);
        let lines: u64 = places.iter().map(|place| place.lines).sum();
        let weight = FURTHER_VALUE_WEIGHT.powi(count as i32 - 1);
        Some(Self { name, places, fit: weight * coverage * coverage * (coverage / lines as f64).sqrt() })
    }
}

/// Returns the lines with the symptom for each value of its cause. `of_symptom` has the lines with
/// the symptom.
pub(super) fn find(symptom: &Difference, all: &Sides<Tally>, of_symptom: &Sides<Tally>) -> Vec<Difference> {
    let [condition] = &symptom.conditions[..] else { return Vec::new() };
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

        let mut places = Vec::new();
        for value in with_symptom.values() {
            let counts = with_symptom.lines_of(value);
            let of_value = field.lines_of(value);
            let lines = of_value.range.max(counts.range);
            let coverage = counts.excess(totals) / excess;

            let is_concentrated = coverage >= MIN_VALUE_COVERAGE.max(MIN_CONCENTRATION * lines as f64 / exposed as f64);
            // This holds for a new value too, which is a finding of its own.
            let is_implied = field.is_exact() && counts.baseline as f64 >= IMPLIED_SHARE * of_value.baseline as f64;
            if is_concentrated && !is_implied {
                places.push(Place { value, counts, coverage, lines });
            }
        }
        candidates.extend(Candidate::new(name, places));
    }

    let order = |candidate: &Candidate<'_>| Reverse(name_order(candidate.name));
    let best = candidates.into_iter().max_by(|a, b| a.fit.total_cmp(&b.fit).then_with(|| order(a).cmp(&order(b))));
    let Some(Candidate { name, places, .. }) = best else { return Vec::new() };

    let difference = |place: &Place<'_>| Difference {
        conditions: vec![Condition::equal(name, place.value), condition.clone()],
        counts: place.counts,
        score: excess * (1.0 + CAUSE_BONUS * place.coverage),
        is_symptom: false,
        kind: Kind::of(name),
    };
    places.iter().map(difference).collect()
}
