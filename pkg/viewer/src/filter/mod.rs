//! The filter language of the web page (docs/web-page.md): text to terms and back.
//!
//! Invariant: both viewers translate the cases of pkg/ui/tests/filter-cases.json alike.

mod logql;
pub(super) mod shape;

use std::fmt;
use std::sync::LazyLock;

use regex::{Captures, Regex};

pub(super) use self::logql::{Schema, escape_regex, to_logql};
use super::line::{DETECTED_LEVELS, LEVELS};

const QUOTED: &str = r#""(?:[^"\\]|\\.)*""#;
const OPPOSITES: [(&str, &str); 8] =
    [("=", "!="), ("!=", "="), ("=~", "!~"), ("!~", "=~"), (">", "<="), ("<=", ">"), ("<", ">="), (">=", "<")];
/// One bit per rank.
pub(super) const ALL_LEVELS: u8 = 0b1_1111;

/// Compiles an expression of this program. No input reaches it.
pub(super) fn fixed(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the tests compile every fixed expression")
}

static VALUE: LazyLock<Regex> = LazyLock::new(|| fixed(&format!(r#"(?:{QUOTED}|[^\s,"]+)"#)));
static TERM: LazyLock<Regex> = LazyLock::new(|| {
    let (value, op) = (VALUE.as_str(), "=~|!~|!=|>=|<=|==?|>|<");
    let field = format!(r"(?<name>[A-Za-z_][A-Za-z0-9_.-]*)(?<op> (?:{op}) ?|{op})(?<values>{value}(?:,{value})*)");
    let text = format!(r"(?:(?<quoted>{QUOTED})|/(?<regex>(?:[^/\\]|\\.)+)/)(?<any_case>i)?");
    fixed(&format!(r"^(?<whole>(?<prefix>id|like|logql):(?<operand>{value})|{field}|{text}|\S+)(?:\s|$)"))
});

/// The way in which a pattern is compared with a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The line contains the text.
    Text,
    /// The line matches a regular expression.
    Regex,
    /// An expression for the line or the value of any label, as in logtap.
    Anywhere,
    /// The line belongs to a request with this ID.
    Id,
    /// The line has the shape of this text.
    Like,
    /// A query of LogQL, as the user wrote it.
    Logql,
}

/// A condition on the text of a line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pattern {
    /// The way of comparing.
    pub kind: Kind,
    /// The text or expression to look for.
    pub value: String,
    pub(crate) any_case: bool,
    /// True if matching lines are left out.
    pub not: bool,
}

/// A condition on lines. A filter is a list of them, which must all hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Term {
    /// A condition on the text of the line.
    Pattern(Pattern),
    /// A comparison of a label or a field of the line.
    Field {
        /// Name of the label or field.
        name: String,
        /// The operator as it is typed, such as `=` or `>=`.
        op: &'static str,
        /// The values to compare with.
        values: Vec<String>,
    },
    /// One bit per rank.
    Levels(u8),
}

impl Term {
    /// A condition on the text, which `not` inverts.
    pub fn pattern(kind: Kind, value: impl Into<String>, not: bool) -> Self {
        Self::Pattern(Pattern { kind, value: value.into(), any_case: false, not })
    }

    pub(crate) fn field(name: &str, values: Vec<String>) -> Self {
        Self::Field { name: label_name(name), op: "=", values }
    }

    /// The level of this rank and worse ones.
    pub(super) fn minimum_level(rank: usize) -> Self {
        Self::Levels((2 << rank) - 1)
    }

    pub(super) fn value_of(&self, kind: Kind) -> Option<&str> {
        if let Self::Pattern(pattern) = self {
            (pattern.kind == kind && !pattern.not).then_some(&pattern.value)
        } else {
            None
        }
    }
}

/// The name of a field in LogQL.
pub(super) fn label_name(name: &str) -> String {
    let name: String = name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect();
    if name.starts_with(|c: char| !c.is_ascii_digit()) { name } else { format!("_{name}") }
}

/// A string of JSON, and so of LogQL.
pub(super) fn quote(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// The text of a quoted value. With an invalid escape it stays as written.
pub(super) fn unquote(token: &str) -> String {
    let inner = token.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    inner.map_or_else(|| token.to_owned(), |inner| serde_json::from_str(token).unwrap_or_else(|_| inner.to_owned()))
}

/// The levels that pass all terms.
pub(super) fn levels_of(terms: &[Term]) -> u8 {
    terms.iter().fold(ALL_LEVELS, |levels, term| if let Term::Levels(own) = term { levels & own } else { levels })
}

fn level_term(op: &str, values: &[String]) -> Option<Term> {
    let rank = |value: &String| {
        DETECTED_LEVELS.iter().position(|names| names.contains(&value.to_lowercase().trim_end_matches("ing")))
    };
    let named = values.iter().map(rank).collect::<Option<Vec<_>>>().filter(|_| !op.contains('~'))?;
    let passes = |rank: &usize| match named.contains(rank) {
        is_named if op == "!=" => !is_named,
        true => op.contains('='),
        false => op.starts_with(if Some(rank) < named.first() { '>' } else { '<' }),
    };
    Some(Term::Levels((0..LEVELS.len()).filter(passes).map(|rank| 1 << rank).sum()))
}

fn read_field(found: &Captures<'_>, not: bool) -> Option<Term> {
    static NUMBER: LazyLock<Regex> = LazyLock::new(|| fixed(r"^-?[0-9][A-Za-z0-9_.µ]*$"));
    let (name, written, text) = (found.name("name")?.as_str(), found["op"].trim().replace("==", "="), &found["values"]);
    let (op, opposite) = OPPOSITES.into_iter().find(|(op, _)| *op == written)?;
    let op = if not { opposite } else { op };
    let values = if op.contains('~') {
        vec![unquote(text)]
    } else {
        VALUE.find_iter(text).map(|value| unquote(value.as_str())).collect()
    };
    // Only numbers, durations and sizes have an order: `List<String>` is a word.
    let is_field = !op.contains(['<', '>']) || NUMBER.is_match(text);
    level_term(op, &values)
        .filter(|_| name == "level")
        .or_else(|| is_field.then(|| Term::Field { name: label_name(name), op, values }))
}

fn read_term(found: &Captures<'_>, not: bool) -> Term {
    let part = |name| found.name(name).map(|part| part.as_str());
    let (kind, value, any_case) = match (part("prefix"), part("quoted"), part("regex")) {
        (Some("id"), ..) => (Kind::Id, unquote(&found["operand"]), false),
        (Some("like"), ..) => (Kind::Like, unquote(&found["operand"]), false),
        (Some(_), ..) => (Kind::Logql, unquote(&found["operand"]), false),
        (_, Some(quoted), _) => (Kind::Text, unquote(quoted), part("any_case").is_some()),
        (.., Some(regex)) => (Kind::Regex, regex.to_owned(), part("any_case").is_some()),
        _ => (Kind::Text, found["whole"].to_owned(), true),
    };
    read_field(found, not).unwrap_or(Term::Pattern(Pattern { kind, value, any_case, not }))
}

/// Every text is a valid filter.
pub fn parse(text: &str) -> Vec<Term> {
    let (mut rest, mut terms) = (text.trim(), Vec::new());
    if rest.starts_with('{') {
        return vec![Term::pattern(Kind::Logql, rest, false)];
    }
    loop {
        let signed =
            rest.strip_prefix(['-', '!']).filter(|after| after.starts_with(|c: char| c != '-' && !c.is_whitespace()));
        rest = signed.unwrap_or(rest);
        let Some(found) = TERM.captures(rest) else { return terms };
        terms.push(read_term(&found, signed.is_some()));
        rest = rest[found[0].len()..].trim_start();
    }
}

fn written_value(value: &str) -> String {
    let is_plain = value.starts_with(|c: char| c.is_alphanumeric() || c == '_')
        && value.chars().all(|c| c.is_alphanumeric() || "_.-".contains(c));
    if is_plain { value.to_owned() } else { quote(value) }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Field { name, op, values } if op.contains(['<', '>']) => write!(f, "{name}{op}{}", values.join(",")),
            Self::Field { name, op, values } => {
                write!(f, "{name}{op}{}", Vec::from_iter(values.iter().map(|value| written_value(value))).join(","))
            }
            Self::Levels(levels) => {
                let names: Vec<_> = LEVELS
                    .into_iter()
                    .enumerate()
                    .filter(|(rank, _)| levels >> rank & 1 == 1)
                    .map(|(_, name)| name)
                    .collect();
                match names.last() {
                    None => f.write_str("level>fatal"),
                    Some(last) if (levels + 1).is_power_of_two() => write!(f, "level>={last}"),
                    Some(_) => write!(f, "level={}", names.join(",")),
                }
            }
            Self::Pattern(Pattern { kind, value, any_case, not }) => {
                let (sign, case) = (if *not { "-" } else { "" }, if *any_case { "i" } else { "" });
                match kind {
                    Kind::Id => write!(f, "{sign}id:{}", written_value(value)),
                    Kind::Like => write!(f, "{sign}like:{}", written_value(value)),
                    Kind::Logql => write!(f, "{sign}logql:{}", written_value(value)),
                    Kind::Regex | Kind::Anywhere => {
                        write!(f, "{sign}/{}/{case}", value.replace(r"\/", "/").replace('/', r"\/"))
                    }
                    Kind::Text if *any_case && written_value(value) == *value => write!(f, "{sign}{value}"),
                    Kind::Text => write!(f, "{sign}{}{case}", quote(value)),
                }
            }
        }
    }
}

/// The inverse of [`parse`].
pub(super) fn write(terms: &[Term]) -> String {
    match terms {
        [only] if let Some(query) = only.value_of(Kind::Logql) => query.to_owned(),
        _ => Vec::from_iter(terms.iter().map(Term::to_string)).join(" "),
    }
}

/// Adds terms. Each replaces the one that it would contradict or repeat.
pub(super) fn add(terms: &[Term], added: Vec<Term>) -> Vec<Term> {
    let slot = |term: &Term| match term {
        Term::Field { name, op: "=", .. } => format!("{name}="),
        Term::Levels(_) => "=".to_owned(),
        other => other.to_string(),
    };
    let (slots, is_query) = (
        Vec::from_iter(added.iter().map(slot)),
        added.first().is_some_and(|term| term.value_of(Kind::Logql).is_some()),
    );
    let kept = terms.iter().filter(|term| !is_query && !slots.contains(&slot(term))).cloned();
    kept.chain(added).filter(|term| *term != Term::Levels(ALL_LEVELS)).collect()
}

/// The search of a typed text, or `None` if it is a filter.
pub(super) fn search_of(text: &str) -> Option<Pattern> {
    let pattern = |term| if let Term::Pattern(pattern) = term { Some(pattern) } else { None };
    let mut patterns = parse(text)
        .into_iter()
        .map(pattern)
        .collect::<Option<Vec<_>>>()
        .filter(|_| !text.trim_start().starts_with('='))?;
    if patterns.len() == 1 {
        return patterns
            .pop()
            .filter(|only| matches!(only.kind, Kind::Text | Kind::Regex) && !only.not && !only.value.is_empty());
    }
    let is_phrase =
        !patterns.is_empty() && patterns.iter().all(|word| word.kind == Kind::Text && word.any_case && !word.not);
    is_phrase.then(|| Pattern { kind: Kind::Text, value: text.trim().to_owned(), any_case: true, not: false })
}

/// The terms that a typed text adds: `=text` keeps, `!text` hides.
pub(super) fn filter_of(text: &str) -> Vec<Term> {
    let text = text.trim_start();
    let rest = text.strip_prefix(['=', '!']).unwrap_or(text);
    match search_of(rest) {
        Some(search) => vec![Term::Pattern(Pattern { not: text.starts_with('!'), ..search })],
        None => parse(text.strip_prefix('=').unwrap_or(text)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cases_of_the_web_page_give_the_same_logql() {
        let file: serde_json::Value =
            serde_json::from_str(include_str!("../../../ui/tests/filter-cases.json")).unwrap();
        let labels = serde_json::from_value(file["schema"]["labels"].clone()).unwrap();
        let schema = Schema { labels, service: file["schema"]["service"].as_str().unwrap().to_owned() };
        for case in file["cases"].as_array().unwrap() {
            let terms = parse(case["input"].as_str().unwrap());
            assert_eq!(to_logql(&terms, &schema), case["logql"], "{case}");
            assert_eq!(parse(&write(&terms)), terms, "{case}");
        }
    }

    #[test]
    fn typed_text_is_a_search_or_a_filter() {
        assert_eq!(search_of("card service").unwrap().value, "card service");
        assert!(["=a", "!a", "app=a", "", "a -b"].iter().all(|text| search_of(text).is_none()));
        let terms =
            add(&parse("app=a level>=warn x"), [filter_of("!two words"), filter_of("app=b level>=debug")].concat());
        assert_eq!(write(&terms), r#"x -"two words"i app=b"#);
    }
}
