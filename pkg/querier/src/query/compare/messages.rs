//! The messages that are new, or whose rate has changed.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tailwater_logql::ast::Stage;
use tailwater_logql::tally::{Curve, MessageTally, Tally};
use tailwater_meaning::Level;
use tailwater_model::Timestamp;

use super::Coverage;
use super::condition::text_filter;
use super::count::Sides;
use super::shares::{Counts, is_beyond_chance};

/// Least ratio of two rates that is a change.
const MIN_FACTOR: f64 = 1.5;

/// The change of a message's rate, in the order of the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// The baseline has lines, but none of this message.
    New,
    /// The rate has risen.
    More,
    /// The rate has fallen.
    Fewer,
    /// The range has none, and that is not by chance.
    Gone,
    /// Chance may explain the difference.
    Same,
}

/// The lines of one shape.
#[derive(Clone, Debug, PartialEq)]
pub struct MessageFinding {
    /// The value of `detected_shape`.
    pub shape: String,
    /// The level of most of its lines.
    pub level: Level,
    /// The change of its rate.
    pub change: Change,
    /// Lines of the range.
    pub lines: u64,
    /// Lines of the baseline.
    pub baseline_lines: u64,
    /// The time of its first line in the range.
    pub first: Option<Timestamp>,
    /// The starts of the steps that have lines, and their numbers.
    pub samples: Vec<(Timestamp, u32)>,
    /// The stages that select these lines after those of the query.
    pub stages: Vec<Stage>,
    /// Its rank as an explanation, if its share has risen beyond chance.
    pub(super) score: Option<f64>,
}

pub(super) struct MessageRanking {
    pub(super) findings: Vec<MessageFinding>,
    /// Number of different messages.
    pub(super) total: usize,
}

/// One message in the range and in the baseline.
struct Message<'a> {
    /// Its lines in the range if it has any, else those in the baseline.
    tally: &'a MessageTally,
    counts: Counts,
    change: Change,
    /// Rate in the range, divided by that in the baseline.
    factor: f64,
}

/// Returns at most `limit` messages: with a curve the new and the frequent ones, and otherwise
/// those that changed most.
pub(super) fn rank(
    tallies: &Sides<Tally>,
    coverage: &Sides<Coverage>,
    curve: Option<Curve>,
    limit: usize,
) -> MessageRanking {
    let mut shapes: BTreeMap<&str, (&MessageTally, Counts)> = BTreeMap::new();
    for message in &tallies.range.messages {
        shapes.insert(&message.shape, (message, Counts { range: message.lines, baseline: 0 }));
    }
    for message in &tallies.baseline.messages {
        shapes.entry(&message.shape).or_insert((message, Counts::default())).1.baseline = message.lines;
    }

    let tries = shapes.len();
    let mut all: Vec<_> =
        shapes.into_values().map(|(tally, counts)| Message::new(tally, counts, coverage, tries)).collect();
    if curve.is_some() {
        all.retain(|message| message.counts.range > 0);
    }
    let total = all.len();

    if curve.is_some() {
        keep_new_and_frequent(&mut all, limit);
    } else {
        all.sort_by(|a, b| a.change.cmp(&b.change).then(b.weight().total_cmp(&a.weight())));
        all.truncate(limit);
    }

    let totals = Counts { range: coverage.range.lines, baseline: coverage.baseline.lines };
    MessageRanking { findings: all.iter().map(|message| message.finding(totals, tries, curve)).collect(), total }
}

/// Returns the weight of a message among others. An error says more than the lines that follow it.
pub(super) fn level_weight(level: Level) -> f64 {
    match level {
        _ if level.is_at_least(Level::Error) => 2.0,
        Level::Warn => 1.5,
        _ => 1.0,
    }
}

/// Keeps the most frequent messages, in that order. New ones get up to half of the places first.
fn keep_new_and_frequent(all: &mut Vec<Message<'_>>, limit: usize) {
    all.sort_by_key(|message| Reverse(message.counts.range));
    let is_new = |message: &Message<'_>| message.change == Change::New;
    let mut new_places = all.iter().filter(|message| is_new(message)).count().min(limit / 2);
    let mut other_places = limit - new_places;

    all.retain(|message| {
        let places = if is_new(message) && new_places > 0 { &mut new_places } else { &mut other_places };
        let has_place = *places > 0;
        *places = places.saturating_sub(1);
        has_place
    });
}

impl<'a> Message<'a> {
    fn new(tally: &'a MessageTally, counts: Counts, coverage: &Sides<Coverage>, tries: usize) -> Self {
        let Sides { range, baseline } = coverage;
        let seconds = Sides { range: range.duration.as_secs_f64(), baseline: baseline.duration.as_secs_f64() };
        let factor = (counts.range as f64 / seconds.range) / (counts.baseline as f64 / seconds.baseline);

        // A message that a side lacks may be among its lines that were not counted.
        let is_unknown =
            (counts.baseline == 0 && baseline.other_lines > 0) || (counts.range == 0 && range.other_lines > 0);
        let change = match counts {
            _ if baseline.lines == 0 || is_unknown => Change::Same,
            Counts { baseline: 0, .. } => Change::New,
            _ if !is_beyond_chance(counts.g(seconds), tries) => Change::Same,
            Counts { range: 0, .. } => Change::Gone,
            _ if factor >= MIN_FACTOR => Change::More,
            _ if factor <= 1.0 / MIN_FACTOR => Change::Fewer,
            _ => Change::Same,
        };
        Self { tally, counts, change, factor }
    }

    /// Returns its rank among the messages with the same change.
    fn weight(&self) -> f64 {
        match self.change {
            Change::New => self.counts.range as f64 * level_weight(self.tally.level()),
            Change::Same => self.counts.range as f64,
            Change::More => self.factor,
            Change::Fewer => -self.factor,
            Change::Gone => self.counts.baseline as f64,
        }
    }

    fn finding(&self, totals: Counts, tries: usize, curve: Option<Curve>) -> MessageFinding {
        let level = self.tally.level();
        let has_risen = matches!(self.change, Change::New | Change::More) && self.counts.excess(totals) > 0.0;
        let score = (has_risen && self.counts.differs(totals, tries)).then(|| self.counts.score(totals));

        let start_of = |step: i64| {
            curve.map(|curve| Timestamp(curve.start.nanos().saturating_add(step.saturating_mul(curve.step))))
        };
        let steps = (0..).zip(&self.tally.curve).filter(|(_, lines)| **lines > 0);
        MessageFinding {
            shape: self.tally.shape.to_string(),
            level,
            change: self.change,
            lines: self.counts.range,
            baseline_lines: self.counts.baseline,
            first: (self.counts.range > 0).then_some(self.tally.first),
            samples: steps.filter_map(|(step, lines)| Some((start_of(step)?, *lines))).collect(),
            stages: vec![Stage::Detect, text_filter("detected_shape", &self.tally.shape)],
            score,
        }
    }
}
