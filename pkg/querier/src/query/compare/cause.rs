//! The values in which a symptom is concentrated.
//!
//! A pod that begins to fail, or a route that becomes slow, writes as many lines as before. Only
//! the lines with the symptom show where it comes from.
//!
//! Several services log one request, each with other fields. A value is therefore judged among the
//! lines that have its field.

use tailwater_logql::tally::Tally;

use super::condition::{Condition, Test};
use super::count::Sides;
use super::fields::{Difference, Field, name_order};
use super::names::Kind;
use super::routes::RouteGroup;
use super::shares::{Counts, MAX_LINES_PER_EVENT};

/// Least score of a symptom that is followed up, as a part of the best score of all.
const MIN_RELATIVE_SCORE: f64 = 0.25;

/// Least part of a symptom's additional lines that its cause has. A proxy's copies have the name of
/// another pod, so it is less than half.
const MIN_COVERAGE: f64 = 0.4;

/// Least [`concentration`] of a cause. That of 70 % of the symptom in a third of the lines is
/// enough.
const MIN_CONCENTRATION: f64 = 0.27;

/// Most values of one field that are a cause together, and the least part that each of them has.
const MAX_VALUES: usize = 3;
const MIN_VALUE_COVERAGE: f64 = 0.15;

/// Each value must have a part of these lines that is this many times its part of all lines.
const MIN_LIFT: f64 = 1.5;

/// Weight of each further value. One service is a better cause than all of its pods.
const FURTHER_VALUE_WEIGHT: f64 = 0.9;

/// Exponent of the part of the symptom that has a field at all. It only decides close cases.
const REACH_EXPONENT: f64 = 0.25;

/// A value whose lines in the baseline have the symptom this often is a part of it, not its cause.
const IMPLIED_SHARE: f64 = 0.8;

/// Bonus of a cause, which ranks it before its symptom and the values that come with that.
const CAUSE_BONUS: f64 = 0.05;

/// Returns the best symptom among the failures, and the best among the quantities. Each has the
/// score that its cause must exceed.
pub(super) fn symptoms(differences: &[Difference], totals: Counts, has_requests: bool) -> Vec<Difference> {
    let least_score = differences.first().map_or(0.0, |best| MIN_RELATIVE_SCORE * best.score);
    let all = differences.iter().filter(|difference| difference.is_symptom && difference.score >= least_score);
    let (failures, quantities): (Vec<_>, Vec<_>) = all.partition(|symptom| symptom.kind.is_outcome());

    let mut chosen = Vec::new();
    for alike in [failures, quantities] {
        // The level of an access line follows its status, and is much quicker to filter by.
        let Some(quickest) = alike.iter().min_by_key(|symptom| symptom.conditions[0].needs_detect(has_requests)) else {
            continue;
        };

        // It stands for the others, which a proxy may have logged too.
        let score = alike.iter().map(|symptom| symptom.score).fold(quickest.counts.excess(totals), f64::max);
        chosen.push(Difference { score, ..(*quickest).clone() });
    }
    chosen
}

/// Returns the Kullback-Leibler divergence of a part of the symptom from a smaller share of the
/// lines. Two thirds of it in 4 % of the lines thus say more than all of it in 37 %.
fn concentration(coverage: f64, share: f64) -> f64 {
    if share >= coverage {
        return 0.0;
    }

    let rest = 1.0 - coverage;
    let of_rest = if rest > 0.0 { rest * (rest / (1.0 - share)).ln() } else { 0.0 };
    coverage * (coverage / share).ln() + of_rest
}

/// A value, or a group of routes, in which the symptom is concentrated.
#[derive(Clone)]
struct Place {
    test: Test,
    /// Its lines with the symptom.
    counts: Counts,
    /// Its part of the symptom's additional lines with the field.
    coverage: f64,
    /// All its lines in the range.
    lines: u64,
    /// Its usual part of the lines with the field.
    share: f64,
}

/// Values of one field that may be the cause.
struct Candidate<'a> {
    name: &'a str,
    places: Vec<Place>,
    fit: f64,
    is_exact: bool,
}

/// A field in which the cause is searched.
struct Suspect<'a> {
    field: Field<'a>,
    with_symptom: Field<'a>,
    totals: Counts,
    /// The part of the symptom's additional lines that have the field.
    reach: f64,
    /// Lines of the range that can have the symptom.
    exposed: u64,
    /// Number of fields that are searched.
    tries: usize,
}

impl<'a> Suspect<'a> {
    fn candidates(&self) -> Vec<Candidate<'a>> {
        let Self { field, with_symptom, .. } = self;
        let is_effect = field.kind.is_outcome() || matches!(field.kind, Kind::Duration | Kind::Body);
        if is_effect || self.reach * MAX_LINES_PER_EVENT < 1.0 || field.is_time() || field.is_fragment() {
            return Vec::new();
        }

        let mut places = Vec::new();
        if with_symptom.is_exact() {
            for value in with_symptom.values() {
                let test = Test::Equal(value.to_owned());
                places.extend(self.place(test, with_symptom.lines_of(value), field.lines_of(value)));
            }
        }
        let mut candidates = self.combine(places.clone());

        for group in RouteGroup::all_of(&[field, with_symptom]) {
            places.retain(|place| !group.contains(&place.test));
            places.extend(self.place(group.test.clone(), group.lines_in(with_symptom), group.lines_in(field)));
        }
        candidates.extend(self.combine(places));
        candidates
    }

    /// Takes the lines of a value with the symptom, and all its lines.
    fn place(&self, test: Test, counts: Counts, of_value: Counts) -> Option<Place> {
        let of_field = self.field.lines();
        let lines = of_value.range.max(counts.range);
        let coverage = counts.excess(self.totals) / self.with_symptom.lines().excess(self.totals);

        // This holds for a new value too, which is a finding of its own.
        let is_implied = self.field.is_exact() && counts.baseline as f64 >= IMPLIED_SHARE * of_value.baseline as f64;
        if is_implied || coverage < MIN_VALUE_COVERAGE {
            return None;
        }

        // A value that has spread with the symptom, as the misses of a cache do, was rare before.
        let shares = Counts { range: lines, ..of_value }.shares(of_field);
        let has_jumped = of_value.has_jumped(of_field) && of_value.differs(of_field, self.tries);
        let has_spread = self.field.is_exact() && shares.range > shares.baseline && has_jumped;
        let share = if has_spread { shares.baseline } else { shares.range };

        let share_of_exposed = share * (of_field.range as f64 / self.exposed as f64).max(1.0);
        (coverage >= MIN_LIFT * share_of_exposed).then_some(Place { test, counts, coverage, lines, share })
    }

    /// Returns the largest place, the largest two and so on, if they have enough of the symptom.
    fn combine(&self, mut places: Vec<Place>) -> Vec<Candidate<'a>> {
        places.sort_by(|a, b| b.coverage.total_cmp(&a.coverage));
        (1..=places.len().min(MAX_VALUES)).filter_map(|count| self.candidate(&places[..count])).collect()
    }

    fn candidate(&self, places: &[Place]) -> Option<Candidate<'a>> {
        let coverage = places.iter().map(|place| place.coverage).sum::<f64>().min(1.0);
        let concentration = concentration(coverage, places.iter().map(|place| place.share).sum());
        if coverage < MIN_COVERAGE || concentration < MIN_CONCENTRATION || !self.stands_out(places) {
            return None;
        }

        let weight = FURTHER_VALUE_WEIGHT.powi(places.len() as i32 - 1) * self.reach.min(1.0).powf(REACH_EXPONENT);
        let has_groups = places.iter().any(|place| matches!(place.test, Test::Matches { .. }));
        let is_exact = !has_groups || self.with_symptom.is_complete();
        Some(Candidate { name: self.field.name, places: places.to_vec(), fit: weight * concentration, is_exact })
    }

    /// Returns true if chance does not explain that the field's other values have less of the
    /// symptom.
    fn stands_out(&self, places: &[Place]) -> bool {
        let affected: u64 = places.iter().map(|place| place.counts.range).sum();
        let lines: u64 = places.iter().map(|place| place.lines).sum();

        // The other values of the range serve as the baseline.
        let affected = Counts { range: affected, baseline: self.with_symptom.lines().range.saturating_sub(affected) };
        let lines = Counts { range: lines, baseline: self.field.lines().range.saturating_sub(lines) };
        affected.excess(lines) > 0.0 && affected.differs(lines, self.tries)
    }
}

/// The cause of a symptom.
pub(super) struct Cause {
    /// The lines with the symptom, for each of its values.
    pub(super) differences: Vec<Difference>,
    /// False if their counts are estimates.
    pub(super) is_exact: bool,
}

/// `of_symptom` has the lines with the symptom.
pub(super) fn find(symptom: &Difference, all: &Sides<Tally>, of_symptom: &Sides<Tally>) -> Option<Cause> {
    let [condition] = &symptom.conditions[..] else { return None };
    let totals = Counts { range: all.range.lines, baseline: all.baseline.lines };
    let tries = of_symptom.range.fields.len();

    // Only lines that have a field can have its values. Any line can have an error.
    let is_optional = symptom.kind == Kind::Error;
    let exposed = if is_optional { totals.range } else { Field::new(&condition.name, all, 0).lines().range };

    let mut candidates = Vec::new();
    for name in of_symptom.range.fields.keys().filter(|name| ***name != condition.name) {
        let field = Field::new(name, all, 0);
        let with_symptom = Field::new(name, of_symptom, 0);
        let reach = with_symptom.lines().excess(totals) / symptom.counts.excess(totals);
        candidates.extend(Suspect { field, with_symptom, totals, reach, exposed, tries }.candidates());
    }

    candidates.sort_by(|a, b| b.fit.total_cmp(&a.fit).then_with(|| name_order(a.name).cmp(&name_order(b.name))));
    let Candidate { name, places, is_exact, .. } = candidates.into_iter().next()?;

    let mut differences = Vec::new();
    for Place { test, counts, coverage, .. } in places {
        differences.push(Difference {
            conditions: vec![Condition { name: name.to_owned(), test }, condition.clone()],
            counts,
            score: symptom.score * (1.0 + CAUSE_BONUS * coverage),
            is_symptom: false,
            is_weak: false,
            kind: Kind::of(name),
        });
    }
    Some(Cause { differences, is_exact })
}
