//! The text of filters, as users type it and links store it.
//!
//! Invariant: parsing what was written from parsed terms gives the same terms.

use std::fmt;
use std::sync::LazyLock;

use regex::{Captures, Regex};
use tailwater_filter::{Comparison, MatchOp, label_name};
use tailwater_meaning::Level;

use super::{Kind, LevelSet, Operator, Pattern, Term, fixed, severity_of};
use crate::line::{INFO, LEVELS, UNKNOWN, rank_of};

const QUOTED: &str = r#""(?:[^"\\]|\\.)*""#;

static VALUE: LazyLock<Regex> = LazyLock::new(|| fixed(&format!(r#"(?:{QUOTED}|[^\s,"]+)"#)));
static NUMBER: LazyLock<Regex> = LazyLock::new(|| fixed(r"^-?[0-9][A-Za-z0-9_.µ]*$"));
static TERM: LazyLock<Regex> = LazyLock::new(|| {
    let value = VALUE.as_str();
    let op = "=~|!~|!=|>=|<=|==?|>|<";
    let field = format!(r"(?<name>[A-Za-z_][A-Za-z0-9_.-]*)(?<op> (?:{op}) ?|{op})(?<values>{value}(?:,{value})*)");
    let text = format!(r"(?:(?<quoted>{QUOTED})|/(?<regex>(?:[^/\\]|\\.)+)/)(?<any_case>i)?");
    fixed(&format!(r"^(?<whole>(?<prefix>id|like|logql):(?<operand>{value})|{field}|{text}|\S+)(?:\s|$)"))
});

impl Operator {
    fn parse(symbol: &str) -> Option<Self> {
        Some(match symbol {
            "=" | "==" => Self::Match(MatchOp::Eq),
            "!=" => Self::Match(MatchOp::Neq),
            "=~" => Self::Match(MatchOp::Re),
            "!~" => Self::Match(MatchOp::NotRe),
            "<" => Self::Order(Comparison::Less),
            "<=" => Self::Order(Comparison::AtMost),
            ">=" => Self::Order(Comparison::AtLeast),
            ">" => Self::Order(Comparison::Greater),
            _ => return None,
        })
    }

    fn opposite(self) -> Self {
        match self {
            Self::Match(MatchOp::Eq) => Self::Match(MatchOp::Neq),
            Self::Match(MatchOp::Neq) => Self::Match(MatchOp::Eq),
            Self::Match(MatchOp::Re) => Self::Match(MatchOp::NotRe),
            Self::Match(MatchOp::NotRe) => Self::Match(MatchOp::Re),
            Self::Order(Comparison::Less) => Self::Order(Comparison::AtLeast),
            Self::Order(Comparison::AtLeast) => Self::Order(Comparison::Less),
            Self::Order(Comparison::Greater) => Self::Order(Comparison::AtMost),
            Self::Order(Comparison::AtMost) => Self::Order(Comparison::Greater),
        }
    }

    fn takes_regex(self) -> bool {
        matches!(self, Self::Match(MatchOp::Re | MatchOp::NotRe))
    }
}

/// Reads a filter. Every text is a valid one.
pub fn parse(text: &str) -> Vec<Term> {
    let mut rest = text.trim();
    if rest.starts_with('{') {
        return vec![Term::pattern(Kind::Logql, rest)];
    }

    let mut terms = Vec::new();
    loop {
        let after_sign =
            rest.strip_prefix(['-', '!']).filter(|after| after.starts_with(|c: char| c != '-' && !c.is_whitespace()));
        let is_negated = after_sign.is_some();
        rest = after_sign.unwrap_or(rest);

        let Some(found) = TERM.captures(rest) else { return terms };
        let field = read_field(&found, is_negated);
        terms.push(field.unwrap_or_else(|| Term::Pattern(Pattern { is_negated, ..read_pattern(&found) })));
        rest = rest[found[0].len()..].trim_start();
    }
}

fn read_pattern(found: &Captures<'_>) -> Pattern {
    if let Some(prefix) = found.name("prefix") {
        let kind = match prefix.as_str() {
            "id" => Kind::Id,
            "like" => Kind::Like,
            _ => Kind::Logql,
        };
        return Pattern::new(kind, unquote(&found["operand"]));
    }

    let ignores_case = found.name("any_case").is_some();
    if let Some(quoted) = found.name("quoted") {
        Pattern { ignores_case, ..Pattern::new(Kind::Text, unquote(quoted.as_str())) }
    } else if let Some(regex) = found.name("regex") {
        Pattern { ignores_case, ..Pattern::new(Kind::Regex, regex.as_str()) }
    } else {
        Pattern { ignores_case: true, ..Pattern::new(Kind::Text, &found["whole"]) }
    }
}

fn read_field(found: &Captures<'_>, is_negated: bool) -> Option<Term> {
    let name = found.name("name")?.as_str();
    let written = Operator::parse(found["op"].trim())?;
    let op = if is_negated { written.opposite() } else { written };

    let text = &found["values"];
    let values = if op.takes_regex() {
        vec![unquote(text)]
    } else {
        VALUE.find_iter(text).map(|value| unquote(value.as_str())).collect()
    };

    if name == "level"
        && let Some(levels) = read_levels(op, &values)
    {
        return Some(Term::Levels(levels));
    }
    // Only numbers, durations and sizes have an order: `List<String>` is a word.
    if matches!(op, Operator::Order(_)) && !NUMBER.is_match(text) {
        return None;
    }
    Some(Term::Field { name: label_name(name), op, values })
}

/// Returns `None` unless all values are names of levels.
fn read_levels(op: Operator, values: &[String]) -> Option<LevelSet> {
    if op.takes_regex() {
        return None;
    }

    let mut named = Vec::new();
    for value in values {
        let value = value.to_lowercase();
        let name = value.strip_suffix("ing").unwrap_or(&value);
        let level = Level::ALL.into_iter().find(|level| level.name() == name)?;
        named.push(rank_of(level.name()));
    }

    let first = severity_of(*named.first()?);
    let passes = |rank: &usize| {
        let severity = severity_of(*rank);
        let is_named = named.contains(rank) || named.contains(&severity);
        let is_as_severe = is_named || severity == first;
        match op {
            Operator::Match(MatchOp::Eq | MatchOp::Re) => is_named,
            Operator::Match(MatchOp::Neq | MatchOp::NotRe) => !is_named,
            Operator::Order(Comparison::Greater) => !is_as_severe && severity < first,
            Operator::Order(Comparison::AtLeast) => is_as_severe || severity < first,
            Operator::Order(Comparison::AtMost) => is_as_severe || severity > first,
            Operator::Order(Comparison::Less) => !is_as_severe && severity > first,
        }
    };
    Some(LevelSet::from_ranks((0..LEVELS.len()).filter(passes)))
}

/// Returns the text of a value that may be a string of JSON. An invalid escape stays as written.
pub(crate) fn unquote(token: &str) -> String {
    let Some(inner) = token.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) else {
        return token.to_owned();
    };
    serde_json::from_str(token).unwrap_or_else(|_| inner.to_owned())
}

fn quote(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

fn is_plain(value: &str) -> bool {
    value.starts_with(|c: char| c.is_alphanumeric() || c == '_')
        && value.chars().all(|c| c.is_alphanumeric() || "_.-".contains(c))
}

fn written_value(value: &str) -> String {
    if is_plain(value) { value.to_owned() } else { quote(value) }
}

/// Writes terms in the form that [`parse`] reads.
pub(crate) fn write(terms: &[Term]) -> String {
    if let [only] = terms
        && let Some(query) = only.value_of(Kind::Logql)
    {
        return query.to_owned();
    }

    let written: Vec<_> = terms.iter().map(Term::to_string).collect();
    written.join(" ")
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Field { name, op: Operator::Order(comparison), values } => {
                write!(f, "{name}{}{}", comparison.symbol(), values.join(","))
            }
            Self::Field { name, op: Operator::Match(op), values } => {
                let values: Vec<_> = values.iter().map(|value| written_value(value)).collect();
                write!(f, "{name}{op}{}", values.join(","))
            }
            Self::Levels(levels) => write!(f, "{levels}"),
            Self::Pattern(pattern) => write!(f, "{pattern}"),
        }
    }
}

impl fmt::Display for LevelSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = |is_named: &dyn Fn(usize) -> bool| {
            let ranks = (0..LEVELS.len()).filter(|rank| is_named(*rank));
            ranks.map(|rank| LEVELS[rank].name()).collect::<Vec<_>>().join(",")
        };

        // The name `info` includes the lines without a level.
        let has_info = self.contains(INFO);
        match (0..UNKNOWN).find(|rank| *self == Self::down_to(*rank)) {
            Some(rank) => write!(f, "level>={}", LEVELS[rank].name()),
            None if self.0 == 0 => f.write_str("level>fatal"),
            None if has_info && !self.contains(UNKNOWN) => write!(f, "level!={}", names(&|rank| !self.contains(rank))),
            None => write!(f, "level={}", names(&|rank| self.contains(rank) && !(has_info && rank == UNKNOWN))),
        }
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = &self.value;
        let sign = if self.is_negated { "-" } else { "" };
        let case = if self.ignores_case { "i" } else { "" };

        match self.kind {
            Kind::Id => write!(f, "{sign}id:{}", written_value(value)),
            Kind::Like => write!(f, "{sign}like:{}", written_value(value)),
            Kind::Logql => write!(f, "{sign}logql:{}", written_value(value)),
            Kind::Regex | Kind::Anywhere => {
                let escaped = value.replace(r"\/", "/").replace('/', r"\/");
                write!(f, "{sign}/{escaped}/{case}")
            }
            Kind::Text if self.ignores_case && is_plain(value) => write!(f, "{sign}{value}"),
            Kind::Text => write!(f, "{sign}{}{case}", quote(value)),
        }
    }
}
