//! The values and bounds of fields whose share of the lines differs.
//!
//! Some fields differ between any two ranges, and explain nothing: times, IDs and counters. They
//! are known by their names, and by their behaviour: IDs are replaced all the time, and the least
//! value of a counter moves.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::Range;

use tailwater_logql::pipeline::{DURATION_LABEL, ROUTE_LABEL};
use tailwater_logql::tally::{BOUNDS, FieldTally, Histogram, Quantity, Tally, Unit};
use tailwater_meaning::{Level, is_time, level};

use super::condition::{Condition, Test};
use super::count::Sides;
use super::names::Kind;
use super::release::Growth;
use super::routes::RouteGroup;
use super::shares::{Counts, is_beyond_chance};

pub(super) const SERVICE_NAME: &str = "service_name";

/// The usual names of a line's source.
const SOURCE_NAMES: [&str; 3] = [SERVICE_NAME, "pod", "namespace"];

/// Most values of one field that are listed.
const MAX_VALUES_PER_FIELD: usize = 3;

/// Most rows with equal counts. They are nearly always the same lines, named in other ways.
const MAX_EQUAL_ROWS: usize = 3;

/// Most estimated values that are counted exactly. Each takes another pass over the lines.
const MAX_GUESSES: usize = 3;

/// Least estimated rise of a share that is worth such a pass.
const MIN_GUESSED_EXCESS: f64 = 0.02;

/// Share of a field's lines above which one value stands for the presence of the field.
const DOMINANT_SHARE: f64 = 0.9;

/// Ratios of two rates that are no change.
const STEADY_RATES: Range<f64> = 0.8..1.25;

/// A field has turnover if this many values are gone, with this share of its baseline's lines.
const TURNOVER_VALUES: usize = 8;
const TURNOVER_SHARE: f64 = 0.25;

/// In such a field, a value counts only if it has this many times the lines of any that is gone.
const TURNOVER_FACTOR: u64 = 3;

/// Part of the baseline's spread by which the least or greatest value of a counter moves.
const DRIFT: f64 = 0.1;

/// A bound replaces the values of its field if its score is this many times the best of theirs.
const BOUND_ADVANTAGE: f64 = 1.25;

/// The same for slow durations. A timeout is one value, but it has a cause as any slowness does.
const SLOW_BOUND_ADVANTAGE: f64 = 0.8;

/// A field has appeared or vanished if its share has changed by this factor. Smaller changes follow
/// the rates of the services that write it.
const PRESENCE_FACTOR: f64 = 4.0;

/// Weight of that. A value that came with the field, such as a new service, says more.
const PRESENCE_WEIGHT: f64 = 0.9;

/// Weight of a release. Its pods are new too, and it is the better name for them.
const RELEASE_WEIGHT: f64 = 1.1;

/// Weight of one size or hash of a body. The route or the failure that it comes with says more.
const BODY_WEIGHT: f64 = 0.5;

/// Lines whose share differs.
#[derive(Clone, Debug)]
pub(super) struct Difference {
    pub(super) conditions: Vec<Condition>,
    pub(super) counts: Counts,
    pub(super) score: f64,
    /// True for more failures or larger quantities, which have a cause elsewhere.
    pub(super) is_symptom: bool,
    /// True if other visitors may explain it. It is then listed, but never the best explanation.
    pub(super) is_weak: bool,
    /// The kind of the first field.
    pub(super) kind: Kind,
}

impl Difference {
    fn new(condition: Condition, kind: Kind, counts: Counts, totals: Counts, score: f64) -> Self {
        let is_symptom = counts.excess(totals) > 0.0 && is_symptom(kind, &condition.test);
        let weight = match kind {
            Kind::Release => RELEASE_WEIGHT,
            Kind::Body if !is_symptom => BODY_WEIGHT,
            _ => 1.0,
        };
        Self { conditions: vec![condition], counts, score: score * weight, is_symptom, is_weak: false, kind }
    }

    fn mark_if_weak(&mut self, totals: Counts, seconds: Sides<f64>) {
        let is_source = SOURCE_NAMES.contains(&self.conditions[0].name.as_str());
        let is_firm = self.is_symptom || self.kind == Kind::Release || (is_source && self.counts.has_jumped(totals));
        self.is_weak = !is_firm && !self.counts.is_marked(totals, seconds);
    }

    /// Puts weak ones last, orders by score, and the rest alike in every run.
    fn rank(&self, other: &Self) -> Ordering {
        let key = |of: &Self| of.conditions.first().map(|first| (name_order(&first.name), first.test.operand()));
        let by_worth = self.is_weak.cmp(&other.is_weak).then(other.score.total_cmp(&self.score));
        by_worth.then_with(|| key(self).cmp(&key(other)))
    }

    /// Returns true if two fields only spell the same value differently, such as `pod` and `host`.
    fn repeats(&self, other: &Self) -> bool {
        let tests = |of: &Self| of.conditions.iter().map(|condition| condition.test.clone()).collect::<Vec<_>>();
        self.counts == other.counts && tests(self) == tests(other)
    }
}

/// Puts the usual names of a line's source before their synonyms.
pub(super) fn name_order(name: &str) -> (usize, String) {
    // A filter on that label reads every line as text.
    let of_others = SOURCE_NAMES.len() + usize::from(name == ROUTE_LABEL);
    (SOURCE_NAMES.iter().position(|usual| *usual == name).unwrap_or(of_others), name.to_owned())
}

/// Returns true if the detected durations add nothing to the fields of the lines.
fn has_durations_in_fields(tally: &Tally) -> bool {
    let own = tally.fields.iter().filter(|(name, _)| &***name != DURATION_LABEL && Kind::of(name) == Kind::Duration);
    let histograms = own.flat_map(|(_, field)| Unit::ALL.map(|unit| field.numbers(unit))).flatten();
    histograms.map(|histogram| histogram.lines()).sum::<u64>()
        >= tally.fields.get(DURATION_LABEL).map_or(0, |field| field.lines)
}

/// The result for all fields.
#[derive(Debug, Default)]
pub(super) struct FieldRanking {
    /// The best first.
    pub(super) differences: Vec<Difference>,
    /// Values of fields with too many to count, whose estimated share has risen.
    pub(super) guesses: Vec<Condition>,
    pub(super) same: BTreeSet<String>,
    pub(super) skipped: BTreeSet<String>,
    totals: Counts,
    /// Number of values and bounds that are compared.
    tries: usize,
}

impl FieldRanking {
    pub(super) fn new(tallies: &Sides<Tally>, seconds: Sides<f64>) -> Self {
        let totals = Counts { range: tallies.range.lines, baseline: tallies.baseline.lines };
        let both = [&tallies.range, &tallies.baseline];
        let tries = tallies.range.fields.values().map(|field| field.values.len() + 1).sum();
        let mut ranking = Self { totals, tries, ..Self::default() };
        if totals.range == 0 || totals.baseline == 0 {
            return ranking;
        }

        let has_levels = tallies.range.fields.contains_key(level::LABEL);
        let names: BTreeSet<&str> = both.iter().flat_map(|tally| tally.fields.keys()).map(|name| &**name).collect();
        let mut guesses = Vec::new();
        for name in names {
            let is_unknown = both.iter().any(|tally| tally.lacks_fields && !tally.fields.contains_key(name));
            let is_repeated = name == DURATION_LABEL && both.into_iter().all(has_durations_in_fields);
            if is_unknown || is_repeated || (has_levels && Kind::of(name) == Kind::WrittenLevel) {
                continue;
            }

            // The level is always in question, however many IDs and times the lines have.
            let field =
                Field::new(name, tallies, if name == level::LABEL { tallies.range.fields.len() } else { tries });
            if field.is_fragment() {
                continue;
            }

            let groups = RouteGroup::all_of(&[&field]);
            let field = Field { groups: &groups, ..field };
            if !field.is_time() {
                guesses.extend(field.guesses());
            }
            let of_values = field.differences(seconds);
            if of_values.as_ref().is_none_or(Vec::is_empty)
                && let Some(presence) = field.presence(seconds)
            {
                ranking.differences.push(presence);
                continue;
            }

            let Some(found) = of_values else {
                ranking.skipped.insert(name.to_owned());
                continue;
            };
            if found.is_empty() {
                ranking.same.insert(name.to_owned());
            }
            ranking.differences.extend(found);
        }

        for difference in &mut ranking.differences {
            difference.mark_if_weak(totals, seconds);
        }

        guesses.sort_by(Difference::rank);
        ranking.guesses = guesses.into_iter().take(MAX_GUESSES).flat_map(|guess| guess.conditions).collect();
        ranking.sort();
        ranking
    }

    /// Adds a guess, if its exact counts bear it out.
    pub(super) fn add_verified(&mut self, condition: Condition, counts: Counts, seconds: Sides<f64>) {
        if counts.excess(self.totals) > 0.0 && counts.differs(self.totals, self.tries) {
            let score = counts.score(self.totals);
            let kind = Kind::of(&condition.name);
            let mut difference = Difference::new(condition, kind, counts, self.totals, score);
            difference.mark_if_weak(self.totals, seconds);
            self.add(difference);
        }
    }

    pub(super) fn add(&mut self, difference: Difference) {
        for condition in &difference.conditions {
            self.same.remove(&condition.name);
            self.skipped.remove(&condition.name);
        }

        // A symptom that all lines of a value have selects nothing further.
        let has_same_lines = |known: &&mut Difference| {
            known.counts == difference.counts && difference.conditions.starts_with(&known.conditions)
        };
        match self.differences.iter_mut().find(has_same_lines) {
            Some(known) => {
                known.score = known.score.max(difference.score);
                known.is_weak &= difference.is_weak;
            }
            None => self.differences.push(difference),
        }
        self.sort();
    }

    /// Puts each release before the `others` that it explains. The tallies have their lines.
    pub(super) fn lift_releases(&mut self, others: &[Difference], tallies: &Sides<Tally>, seconds: Sides<f64>) {
        for difference in &mut self.differences {
            if difference.counts.excess(self.totals) > 0.0
                && let Some(growth) = Growth::of(difference, tallies, seconds)
            {
                difference.score = difference.score.max(growth.score_before(others));
            }
        }
        self.sort();
    }

    fn sort(&mut self) {
        let mut all = std::mem::take(&mut self.differences);
        all.sort_by(Difference::rank);

        for difference in all {
            let mut equals = self.differences.iter().rev().take_while(|known| known.counts == difference.counts);
            if equals.clone().count() < MAX_EQUAL_ROWS && !equals.any(|known| known.repeats(&difference)) {
                self.differences.push(difference);
            }
        }
    }
}

/// Returns true if two rates are about the same, or differ only by chance.
pub(super) fn is_steady(counts: Counts, seconds: Sides<f64>) -> bool {
    STEADY_RATES.contains(&counts.rate_factor(seconds)) || !is_beyond_chance(counts.g(seconds), 1)
}

/// Returns true if more lines that pass the test are worse.
fn is_symptom(kind: Kind, test: &Test) -> bool {
    match (kind, test) {
        (_, Test::AtLeast(_)) | (Kind::Error, _) => true,
        (Kind::Level | Kind::WrittenLevel, Test::Equal(value)) => {
            Level::from_name(value.as_bytes()).is_some_and(|level| level.is_at_least(Level::Warn))
        }
        (Kind::Status, Test::Equal(value)) => !value.starts_with(['1', '2', '3']) && !value.eq_ignore_ascii_case("ok"),
        _ => false,
    }
}

/// Returns true if the first quote in a text closes a string of JSON.
fn ends_json_string(text: &str) -> bool {
    text.split_once('"').is_some_and(|(_, rest)| rest.starts_with([',', '}', ']']))
}

/// One field in the range and in the baseline.
pub(super) struct Field<'a> {
    pub(super) name: &'a str,
    pub(super) kind: Kind,
    tallies: Sides<Option<&'a FieldTally>>,
    /// Values that are also compared together.
    groups: &'a [RouteGroup<'a>],
    totals: Counts,
    tries: usize,
}

impl<'a> Field<'a> {
    pub(super) fn new(name: &'a str, tallies: &'a Sides<Tally>, tries: usize) -> Self {
        let Sides { range, baseline } = tallies;
        // A field that every line has reports no error, even if it is named `stack`.
        let is_everywhere = baseline.fields.get(name).is_some_and(|field| field.lines == baseline.lines);
        let kind = Some(Kind::of(name)).filter(|kind| *kind != Kind::Error || !is_everywhere);
        Self {
            name,
            kind: kind.unwrap_or(Kind::Other),
            groups: &[],
            tallies: Sides { range: range.fields.get(name), baseline: baseline.fields.get(name) },
            totals: Counts { range: range.lines, baseline: baseline.lines },
            tries,
        }
    }

    fn both(&self) -> impl Iterator<Item = &'a FieldTally> + use<'a> {
        self.tallies.range.into_iter().chain(self.tallies.baseline)
    }

    pub(super) fn counts(&self, count: impl Fn(&FieldTally) -> u64) -> Counts {
        Counts { range: self.tallies.range.map_or(0, &count), baseline: self.tallies.baseline.map_or(0, &count) }
    }

    /// Returns the lines that have the field.
    pub(super) fn lines(&self) -> Counts {
        self.counts(|field| field.lines)
    }

    pub(super) fn lines_of(&self, value: &str) -> Counts {
        self.counts(|field| field.values.get(value).copied().unwrap_or(0))
    }

    pub(super) fn values(&self) -> BTreeSet<&'a str> {
        self.both().flat_map(|field| field.values.keys()).map(|value| &**value).collect()
    }

    pub(super) fn is_exact(&self) -> bool {
        self.both().all(|field| field.is_exact)
    }

    /// Returns true if each line is counted under its value. Very long values are not.
    pub(super) fn is_complete(&self) -> bool {
        self.both().all(|field| field.is_exact && field.values.values().sum::<u64>() == field.lines)
    }

    /// Returns true for a piece that `| logfmt` cuts out of JSON, such as
    /// `charset=utf-8","etag":…`.
    pub(super) fn is_fragment(&self) -> bool {
        let mut values = self.both().flat_map(|field| field.values.keys()).peekable();
        values.peek().is_some() && values.all(|value| ends_json_string(value))
    }

    pub(super) fn is_time(&self) -> bool {
        let values = || self.both().flat_map(|field| field.values.keys());
        let times = values().filter(|value| is_time(value.as_bytes())).count();
        let has_durations = self.histograms(Unit::Nanoseconds).is_some();

        // Durations in nanoseconds can look like times since 1970.
        let has_times = 2 * times > values().count() && self.kind != Kind::Duration;
        (self.kind == Kind::Time && !has_durations) || (has_times && self.kind != Kind::Release)
    }

    /// Returns `None` if the field cannot be compared.
    fn differences(&self, seconds: Sides<f64>) -> Option<Vec<Difference>> {
        if self.is_time() {
            return None;
        }

        let has_order = !matches!(self.kind, Kind::Id | Kind::Release);
        let quantities = Unit::ALL.into_iter().find_map(|unit| Some((unit, self.histograms(unit)?)));
        let quantities = quantities.filter(|(unit, histograms)| has_order && !self.drifts(*unit, histograms));
        let bound = quantities.as_ref().and_then(|(unit, histograms)| self.best_bound(*unit, histograms));

        // When lines with large values end, the share of the small ones rises by itself.
        let is_remainder = |bound: &Difference| {
            matches!(bound.conditions[..], [Condition { test: Test::Below(_), .. }]) && is_steady(bound.counts, seconds)
        };
        let bound = bound.filter(|bound| !is_remainder(bound));

        let floor = self.turnover_floor();
        let values = if self.is_exact() { self.best_values(floor, seconds) } else { Vec::new() };
        let best_value = values.first().map_or(0.0, |value| value.score);
        let is_duration = self.kind == Kind::Duration || matches!(quantities, Some((Unit::Nanoseconds, _)));
        let is_slower = is_duration && bound.as_ref().is_some_and(|bound| bound.is_symptom);
        let advantage = if is_slower { SLOW_BOUND_ADVANTAGE } else { BOUND_ADVANTAGE };
        match bound {
            Some(bound) if bound.score > advantage * best_value => Some(vec![bound]),
            _ if values.is_empty() && quantities.is_none() && (floor > 0 || !self.is_exact()) => None,
            _ => Some(values),
        }
    }

    /// Returns the lines with the field, if it has appeared or vanished.
    fn presence(&self, seconds: Sides<f64>) -> Option<Difference> {
        let lines = self.lines();
        let shares = lines.shares(self.totals);
        let has_jumped = shares.range.max(shares.baseline) >= PRESENCE_FACTOR * shares.range.min(shares.baseline);
        if !has_jumped || !lines.differs(self.totals, self.tries) || self.is_time() {
            return None;
        }

        let score = PRESENCE_WEIGHT * lines.score(self.totals);
        (!self.is_diluted(lines, seconds)).then(|| self.difference(Test::Present, lines, score))
    }

    /// Returns true if a share has fallen only because there are more other lines.
    fn is_diluted(&self, counts: Counts, seconds: Sides<f64>) -> bool {
        counts.excess(self.totals) < 0.0 && counts.rate_factor(seconds) >= STEADY_RATES.start
    }

    /// Returns the lines that a value needs to stand out in a field with turnover, and otherwise 0.
    fn turnover_floor(&self) -> u64 {
        let counts = self.values().into_iter().map(|value| self.lines_of(value));
        let gone: Vec<u64> = counts.filter(|counts| counts.range == 0).map(|counts| counts.baseline).collect();

        let is_many = gone.len() >= if self.kind == Kind::Id { 1 } else { TURNOVER_VALUES };
        let is_much = gone.iter().sum::<u64>() as f64 >= TURNOVER_SHARE * self.lines().baseline as f64;
        let most = gone.into_iter().max().unwrap_or(0);
        if is_many && is_much && self.lines().range > 0 { TURNOVER_FACTOR.saturating_mul(most) } else { 0 }
    }

    /// Returns the values that differ and have `floor` lines in the range, the best first.
    fn differing_values(&self, floor: u64) -> Vec<Difference> {
        let difference = |value: &str| {
            let counts = self.lines_of(value);
            let score = self.score(counts).filter(|_score| counts.range >= floor)?;
            Some(self.difference(Test::Equal(value.to_owned()), counts, score))
        };
        let mut found: Vec<Difference> = self.values().into_iter().filter_map(difference).collect();
        if self.is_complete() {
            for group in self.groups {
                let counts = group.lines_in(self);
                found.extend(self.score(counts).map(|score| self.difference(group.test.clone(), counts, score)));
            }
        }

        found.sort_by(Difference::rank);
        for group in self.groups {
            group.remove_overlap(&mut found, self.totals, MAX_VALUES_PER_FIELD);
        }
        found
    }

    fn best_values(&self, floor: u64, seconds: Sides<f64>) -> Vec<Difference> {
        if self.differing_values(floor).is_empty() {
            return Vec::new();
        }

        // The field is now known to differ, so only its own values count as tries.
        let alone = Self { tries: self.tries.min(self.values().len()), ..*self };
        let mut found = alone.differing_values(floor);
        found.retain(|difference| !self.is_diluted(difference.counts, seconds));

        // When a source falls silent, the shares of the others rise although they do nothing new.
        let excess = |difference: &Difference| difference.counts.excess(self.totals);
        let rate_factor = |difference: &Difference| difference.counts.rate_factor(seconds);
        if found.iter().any(|difference| rate_factor(difference) < STEADY_RATES.start) {
            found.retain(|difference| !is_steady(difference.counts, seconds));
        }

        // A fall is no news beside the rise that makes up for it.
        let best_score = found.iter().find(|difference| excess(difference) > 0.0).map_or(0.0, |rise| rise.score);
        found.retain(|difference| excess(difference) > 0.0 || difference.score > 2.0 * best_score);
        found.truncate(MAX_VALUES_PER_FIELD);
        found
    }

    /// Returns `None` if the share is about the same. That includes a share that only follows the
    /// share of the lines that have the field at all, as when one service logs more.
    fn score(&self, counts: Counts) -> Option<f64> {
        // Services without a version can hide the change of a release among all lines.
        let lines = self.lines();
        let is_rollout = self.kind == Kind::Release && lines.baseline > 0 && counts.differs(lines, self.tries);
        if !is_rollout && !counts.differs(self.totals, self.tries) {
            return None;
        }

        let score = counts.score(self.totals);
        let is_dominant = |count: u64, of_field: u64| count as f64 >= DOMINANT_SHARE * of_field as f64;
        let is_presence = is_dominant(counts.range, lines.range) && is_dominant(counts.baseline, lines.baseline);
        if lines.range == 0 || lines.baseline == 0 || (is_presence && self.kind != Kind::Id) {
            return Some(score);
        }

        let is_own_change =
            counts.differs(lines, self.tries) && counts.excess(lines) * counts.excess(self.totals) > 0.0;
        let presence = lines.range as f64 / self.totals.range as f64;
        is_own_change.then(|| score.min(counts.score(lines) * presence))
    }

    fn difference(&self, test: Test, counts: Counts, score: f64) -> Difference {
        let condition = Condition { name: self.name.to_owned(), test };
        Difference::new(condition, self.kind, counts, self.totals, score)
    }

    fn guesses(&self) -> Vec<Difference> {
        let mut guesses = Vec::new();
        if !self.is_exact() {
            for value in self.values() {
                guesses.extend(self.guess(Test::Equal(value.to_owned()), self.lines_of(value)));
            }
        }
        if !self.is_complete() {
            for group in self.groups {
                guesses.extend(self.guess(group.test.clone(), group.lines_in(self)));
            }
        }
        guesses
    }

    fn guess(&self, test: Test, counts: Counts) -> Option<Difference> {
        let score = counts.score(self.totals);
        let has_risen = counts.excess(self.totals) > 0.0 && score >= MIN_GUESSED_EXCESS;
        has_risen.then(|| self.difference(test, counts, score))
    }

    /// Returns the quantities of a unit, if most values on both sides are such.
    fn histograms(&self, unit: Unit) -> Option<Sides<Histogram>> {
        let of = |field: Option<&FieldTally>| {
            let field = field?;
            field.numbers(unit).filter(|numbers| 2 * numbers.lines() > field.lines)
        };
        Some(Sides { range: of(self.tallies.range)?, baseline: of(self.tallies.baseline)? })
    }

    /// Returns true if the values move as a whole, as those of a counter do.
    fn drifts(&self, unit: Unit, Sides { range, baseline }: &Sides<Histogram>) -> bool {
        let is_measure = unit == Unit::Nanoseconds || matches!(self.kind, Kind::Duration | Kind::Status);
        let spread = baseline.max - baseline.min;
        let has_moved = (range.min - baseline.min).abs() > DRIFT * spread;
        let is_whole = [range.min, range.max, baseline.min, baseline.max].iter().all(|end| end.fract() == 0.0);

        // A gauge that has jumped repeats its values, and leaves a gap.
        let values = if self.is_exact() { self.values().len() } else { usize::MAX };
        let has_gap = (range.min - baseline.max).max(baseline.min - range.max) > spread;
        let is_gauge = values <= 2 * TURNOVER_VALUES || (has_gap && values as u64 <= self.lines().range / 2);
        has_moved && is_whole && !is_measure && !is_gauge
    }

    fn best_bound(&self, unit: Unit, Sides { range, baseline }: &Sides<Histogram>) -> Option<Difference> {
        let numbers = Counts { range: range.lines(), baseline: baseline.lines() };
        let mut found = Vec::new();
        for (index, value) in BOUNDS.iter().copied().enumerate() {
            let below = Counts { range: range.below(index), baseline: baseline.below(index) };
            let at_least = Counts { range: numbers.range - below.range, baseline: numbers.baseline - below.baseline };
            let bound = Quantity { value, unit };

            // A filter on durations also keeps the value `0`, which is counted as a plain number.
            let has_exact_below = unit == Unit::Plain || numbers == self.lines();
            for (test, counts) in [(Test::AtLeast(bound), at_least), (Test::Below(bound), below)] {
                let is_valid = has_exact_below || matches!(test, Test::AtLeast(_));
                let is_rise = counts.excess(self.totals) > 0.0 && counts.differs(numbers, self.tries);
                if let Some(score) = self.score(counts).filter(|_score| is_valid && is_rise) {
                    found.push(self.difference(test, counts, score));
                }
            }
        }

        // The highest bound wins among equal scores.
        found.into_iter().max_by(|a, b| a.score.total_cmp(&b.score))
    }
}
