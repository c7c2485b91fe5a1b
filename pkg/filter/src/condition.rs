//! Conditions on labels, and the escaping of names and values.

use std::fmt;

use tailwater_logql::ast::{MatchOp, Matcher};

/// A condition on the labels, metadata and parsed fields of a line.
#[derive(Clone, Debug)]
pub enum Condition {
    /// A comparison of one label. A missing label has the empty value.
    Label(Matcher),
    /// A conjunction of at least one condition.
    All(Vec<Condition>),
    /// A disjunction of at least one condition.
    Any(Vec<Condition>),
}

impl Condition {
    /// Compares a label with a value, or with a regular expression for the whole value.
    #[must_use]
    pub fn label(name: &str, op: MatchOp, value: &str) -> Self {
        Self::Label(matcher(name, op, value))
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (parts, operator) = match self {
            Self::Label(matcher) => return write!(f, "{matcher}"),
            Self::All(parts) => (parts, " and "),
            Self::Any(parts) => (parts, " or "),
        };

        for (index, part) in parts.iter().enumerate() {
            if index > 0 {
                f.write_str(operator)?;
            }
            match part {
                Self::Label(_) => write!(f, "{part}")?,
                Self::All(_) | Self::Any(_) => write!(f, "({part})")?,
            }
        }
        Ok(())
    }
}

/// Compares a label with a value, or with a regular expression for the whole value.
#[must_use]
pub fn matcher(name: &str, op: MatchOp, value: &str) -> Matcher {
    Matcher { name: name.to_owned(), op, value: value.into() }
}

/// Returns a regular expression that matches each of the texts literally.
#[must_use]
pub fn one_of(texts: &[impl AsRef<str>]) -> String {
    let escaped: Vec<_> = texts.iter().map(|text| escape_regex(text.as_ref())).collect();
    escaped.join("|")
}

/// Returns a regular expression that matches the text literally. It escapes the same characters as
/// Go's `regexp.QuoteMeta` and the web page.
#[must_use]
pub fn escape_regex(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if r"\^$.*+?()[]{}|".contains(c) {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

/// Returns the name that LogQL's parsers give to a field: `http.method` becomes `http_method`.
#[must_use]
pub fn label_name(field: &str) -> String {
    let name: String = field.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect();
    if name.starts_with(|c: char| !c.is_ascii_digit()) { name } else { format!("_{name}") }
}
