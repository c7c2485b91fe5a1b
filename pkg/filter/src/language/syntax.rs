//! The text of filters, as users type it and links store it.
//!
//! Invariant: parsing what was written from parsed terms gives the same terms.

use std::fmt;
use std::sync::LazyLock;

use regex::{Captures, Regex};
use tailwater_meaning::Level;

use super::operators::Keyword;
use super::{Kind, LevelSet, Operator, Pattern, Term, fixed, operators, severity_of};
use crate::query_text::QueryKind;
use crate::ranks::{INFO, LEVELS, UNKNOWN, rank_of};
use crate::{Comparison, MatchOp, label_name};

pub(super) const QUOTED: &str = r#""(?:[^"\\]|\\.)*""#;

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
            Self::Wildcard(MatchOp::Eq) => Self::Wildcard(MatchOp::Neq),
            Self::Wildcard(_) => Self::Wildcard(MatchOp::Eq),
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

/// A term with its text, before operators are applied.
#[derive(Clone)]
pub(super) struct Token {
    pub(super) term: Term,
    pub(super) text: String,
}

impl Token {
    /// Returns true for text without quotes and sign.
    pub(super) fn is_word(&self) -> bool {
        self.term.value_of(Kind::Text) == Some(&self.text)
    }
}

/// Without a selector or a range, `500` and `count(*)` are texts to find.
pub(super) fn is_logql(text: &str) -> bool {
    static SELECTOR_OR_RANGE: LazyLock<Regex> = LazyLock::new(|| fixed(r"\{|\[[0-9]+[a-z]+\]"));

    text.trim_start().starts_with('{') || (SELECTOR_OR_RANGE.is_match(text) && QueryKind::of(text) == QueryKind::Metric)
}

/// Reads a filter. Every text is a valid one.
pub fn parse(text: &str) -> Vec<Term> {
    if is_logql(text) {
        return vec![Term::pattern(Kind::Logql, text.trim())];
    }
    operators::apply(&tokens_of(text))
}

pub(super) fn tokens_of(text: &str) -> Vec<Token> {
    let mut rest = text.trim();
    let mut tokens = Vec::new();
    loop {
        let after_sign =
            rest.strip_prefix(['-', '!']).filter(|after| after.starts_with(|c: char| c != '-' && !c.is_whitespace()));
        let is_negated = after_sign.is_some();

        let Some(found) = TERM.captures(after_sign.unwrap_or(rest)) else { return tokens };
        let field = read_field(&found, is_negated);
        let term = field.unwrap_or_else(|| Term::Pattern(Pattern { is_negated, ..read_pattern(&found) }));

        let (text, after) = rest.split_at(usize::from(is_negated) + found["whole"].len());
        tokens.push(Token { term, text: text.to_owned() });
        rest = after.trim_start();
    }
}

/// Reads a typed `name:value` as `name=value`, if the name is that of a label. After a word it
/// stays text, as in `cannot reach host:8080`.
pub fn without_colons(text: &str, labels: &[String]) -> String {
    static NAME: LazyLock<Regex> =
        LazyLock::new(|| fixed(&format!(r"{QUOTED}|(?:^|\s)[-!=]?(?<name>[A-Za-z0-9_][A-Za-z0-9_.-]*):")));

    let mut read = text.to_owned();
    for name in NAME.captures_iter(text).filter_map(|found| found.name("name")) {
        let label = label_name(name.as_str());
        let has_value = text[name.end() + 1..].starts_with(|c: char| !c.is_whitespace() && !"/:=<>".contains(c));
        if has_value && (label == "level" || labels.contains(&label)) {
            read.replace_range(name.end()..=name.end(), "=");
        }
    }

    let stays = is_logql(text) || tokens_of(&read).first().is_some_and(Token::is_word);
    if stays { text.to_owned() } else { read }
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
    let list = if op.takes_regex() { vec![text] } else { VALUE.find_iter(text).map(|value| value.as_str()).collect() };
    let values: Vec<_> = list.iter().map(|value| unquote(value)).collect();

    if name == "level"
        && let Some(levels) = read_levels(op, &values)
    {
        return Some(Term::Levels(levels));
    }
    if let Operator::Match(op @ (MatchOp::Eq | MatchOp::Neq)) = op {
        return Some(list_term(label_name(name), op, &list));
    }
    // Only numbers, durations and sizes have an order: `List<String>` is a word.
    if matches!(op, Operator::Order(_)) && !NUMBER.is_match(text) {
        return None;
    }
    Some(Term::Field { name: label_name(name), op, values })
}

/// Returns the term of `=` or `!=` with values as they were written.
pub(super) fn list_term(name: String, op: MatchOp, written: &[&str]) -> Term {
    if !written.iter().any(|value| is_wildcard(value)) {
        let values = written.iter().map(|value| unquote(value)).collect();
        return Term::Field { name, op: Operator::Match(op), values };
    }

    let normal = |value: &&str| if is_wildcard(value) { (*value).to_owned() } else { written_value(&unquote(value)) };
    Term::Field { name, op: Operator::Wildcard(op), values: written.iter().map(normal).collect() }
}

pub(super) fn is_wildcard(written: &str) -> bool {
    !written.starts_with('"') && written.contains('*')
}

/// Returns the values of a field as [`parse`] reads them.
pub(super) fn written_values(op: Operator, values: &[String]) -> Vec<String> {
    match op {
        Operator::Match(_) => values.iter().map(|value| written_value(value)).collect(),
        Operator::Wildcard(_) | Operator::Order(_) => values.to_vec(),
    }
}

/// Returns the names of levels that an expression matches. `None` if one of its alternatives
/// matches none.
fn levels_matching(expression: &str) -> Option<Vec<String>> {
    let expression = expression.trim_start_matches("(?i)");
    let ungrouped = expression.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')).unwrap_or(expression);

    let mut found = Vec::new();
    for alternative in ungrouped.split('|') {
        let regex = Regex::new(&format!("(?i)^(?:{alternative})$")).ok()?;
        let names = Level::ALL.into_iter().map(Level::name).chain(["warning"]);
        let mut matching = names.filter(|name| regex.is_match(name)).peekable();
        matching.peek()?;
        found.extend(matching.map(str::to_owned));
    }
    Some(found)
}

/// Returns `None` unless all values name levels.
fn read_levels(op: Operator, values: &[String]) -> Option<LevelSet> {
    if op.takes_regex() {
        let op = if op == Operator::Match(MatchOp::Re) { Operator::EQUAL } else { Operator::EQUAL.opposite() };
        return read_levels(op, &levels_matching(&values.concat())?);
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
            Operator::Match(op) | Operator::Wildcard(op) => is_named == (op == MatchOp::Eq),
            Operator::Order(Comparison::Greater) => !is_as_severe && severity < first,
            Operator::Order(Comparison::AtLeast) => is_as_severe || severity < first,
            Operator::Order(Comparison::AtMost) => is_as_severe || severity > first,
            Operator::Order(Comparison::Less) => !is_as_severe && severity > first,
        }
    };
    Some(LevelSet::from_ranks((0..LEVELS.len()).filter(passes)))
}

/// Returns the text of a value that may be a string of JSON. An invalid escape stays as written.
pub fn unquote(token: &str) -> String {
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
pub fn write(terms: &[Term]) -> String {
    if let [only] = terms
        && let Some(query) = only.value_of(Kind::Logql)
    {
        return query.to_owned();
    }

    let has_or = |term: &Term| matches!(term, Term::Pattern(pattern) if !pattern.any_of.is_empty());
    let mut text = terms.first().map(Term::to_string).unwrap_or_default();
    for pair in terms.windows(2) {
        // A word beside a word with OR would become a part of its phrase.
        let written = pair[1].to_string();
        let needs_and = pair.iter().any(has_or)
            && tokens_of(&pair[0].to_string()).last().is_some_and(Token::is_word)
            && tokens_of(&written).first().is_some_and(Token::is_word);
        text.extend([if needs_and { " AND " } else { " " }, &written]);
    }
    text
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Field { name, op: Operator::Order(comparison), values } => {
                write!(f, "{name}{}{}", comparison.symbol(), values.join(","))
            }
            Self::Field { name, op: operator @ (Operator::Match(op) | Operator::Wildcard(op)), values } => {
                write!(f, "{name}{op}{}", written_values(*operator, values).join(","))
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

        if !self.any_of.is_empty() {
            let parts: Vec<_> = self.any_of.iter().map(|part| format!("{sign}{part}")).collect();
            return f.write_str(&parts.join(if self.is_negated { " " } else { " OR " }));
        }

        match self.kind {
            Kind::Id => write!(f, "{sign}id:{}", written_value(value)),
            Kind::Like => write!(f, "{sign}like:{}", written_value(value)),
            Kind::Logql => write!(f, "{sign}logql:{}", written_value(value)),
            Kind::Regex | Kind::Anywhere => {
                let escaped = value.replace(r"\/", "/").replace('/', r"\/");
                write!(f, "{sign}/{escaped}/{case}")
            }
            Kind::Text if self.ignores_case && is_plain(value) && Keyword::of(value).is_none() => {
                write!(f, "{sign}{value}")
            }
            Kind::Text => write!(f, "{sign}{}{case}", quote(value)),
        }
    }
}
