//! Conditions on one field, and the stages that select their lines.

use tailwater_logql::ast::{CmpOp, LabelFilter, MatchOp, Matcher, Stage};
use tailwater_logql::pipeline::{DURATION_LABEL, ROUTE_LABEL};
use tailwater_logql::tally::{Quantity, REQUEST_FIELDS, TallyOptions, Unit};
use tailwater_meaning::level;

/// Units of the bounds of durations, and their nanoseconds.
const DURATION_UNITS: [(&str, f64); 3] = [("s", 1e9), ("ms", 1e6), ("us", 1e3)];

/// A test of one field.
#[derive(Clone, Debug, PartialEq)]
pub struct Condition {
    /// The name of the label.
    pub name: String,
    /// The test of its value.
    pub test: Test,
}

/// The test of a value.
#[derive(Clone, Debug, PartialEq)]
pub enum Test {
    /// The value is this text.
    Equal(String),
    /// The value is one of several that differ only in a name.
    Matches {
        /// The regular expression that matches them.
        pattern: String,
        /// One of them, with `<_>` for the name.
        text: String,
    },
    /// The value is a quantity, and at least this one.
    AtLeast(Quantity),
    /// The value is a quantity, and below this one.
    Below(Quantity),
    /// The line has the field, with any value.
    Present,
}

impl Test {
    /// Returns the operator as filters write it.
    #[must_use]
    pub fn operator(&self) -> &'static str {
        match self {
            Self::Equal(_) => "=",
            Self::Matches { .. } => "=~",
            Self::AtLeast(_) => ">=",
            Self::Below(_) => "<",
            Self::Present => "!=",
        }
    }

    /// Returns the value as filters write it, without quotes.
    #[must_use]
    pub fn operand(&self) -> String {
        let Quantity { value, unit } = match self {
            Self::Equal(text) => return text.clone(),
            Self::Matches { pattern, .. } => return pattern.clone(),
            Self::Present => return String::new(),
            Self::AtLeast(bound) | Self::Below(bound) => *bound,
        };
        if unit == Unit::Plain {
            return value.to_string();
        }

        let (name, nanos) = DURATION_UNITS.into_iter().find(|(_, nanos)| value >= *nanos).unwrap_or(("ns", 1.0));
        format!("{}{name}", value / nanos)
    }
}

impl Condition {
    /// Returns true if some lines have the field only by `| detect`, which is slow.
    pub(super) fn needs_detect(&self, has_requests: bool) -> bool {
        self.name == ROUTE_LABEL
            || self.name == DURATION_LABEL
            || (has_requests && REQUEST_FIELDS.contains(&self.name.as_str()))
    }

    fn append_to(&self, stages: &mut Vec<Stage>) {
        let name = self.name.clone();
        let (op, Quantity { value, unit }) = match &self.test {
            Test::Equal(text) => return stages.push(text_filter(&name, text)),
            Test::Matches { pattern, .. } => return stages.push(label_filter(&name, MatchOp::Re, pattern)),
            Test::Present => return stages.push(label_filter(&name, MatchOp::Neq, "")),
            Test::AtLeast(bound) => (CmpOp::Gte, *bound),
            Test::Below(bound) => (CmpOp::Lt, *bound),
        };

        stages.push(Stage::Label(match unit {
            Unit::Plain => LabelFilter::Number { name, op, value },
            Unit::Nanoseconds => LabelFilter::Duration { name, op, nanos: value as i64 },
        }));
        // A comparison keeps the lines whose value is no number, and marks them.
        stages.push(text_filter("__error__", ""));
    }
}

pub(super) fn text_filter(name: &str, value: &str) -> Stage {
    label_filter(name, MatchOp::Eq, value)
}

pub(super) fn label_filter(name: &str, op: MatchOp, value: &str) -> Stage {
    Stage::Label(LabelFilter::Text(Matcher { name: name.to_owned(), op, value: value.into() }))
}

/// Returns the stages that select the lines with all conditions, the cheapest first.
pub(super) fn stages(conditions: &[Condition], has_requests: bool) -> Vec<Stage> {
    let mut stages = Vec::new();
    let (of_level, others): (Vec<_>, Vec<_>) = conditions.iter().partition(|condition| condition.name == level::LABEL);
    for condition in of_level {
        condition.append_to(&mut stages);
    }
    if others.is_empty() {
        return stages;
    }

    stages.extend(TallyOptions { fields: true, ..TallyOptions::default() }.stages());
    let (of_request, parsed): (Vec<_>, Vec<_>) = others.into_iter().partition(|other| other.needs_detect(has_requests));
    for condition in parsed {
        condition.append_to(&mut stages);
    }

    if of_request.iter().any(|condition| condition.name == DURATION_LABEL) {
        stages.push(Stage::DetectDuration);
    } else if !of_request.is_empty() {
        stages.push(Stage::Detect);
    }
    for condition in of_request {
        condition.append_to(&mut stages);
    }
    stages
}
