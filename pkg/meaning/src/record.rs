//! The fields of a record in JSON or logfmt.
//!
//! Loggers spell one name in many ways, such as `errorMessage`, `error.message` and
//! `"error":{"message":…}`. A [`Field`] therefore compares only the letters and digits of names.

use std::borrow::Cow;

use tailwater_text::json_scan::{self, Member, ValueKind};

use crate::colour;
use crate::scan::{is_any, is_name_byte, split_while, split_word};

/// Depth of the deepest fields that are visited. The record's own fields have depth 1.
const MAX_DEPTH: usize = 3;
/// Longer names mean nothing to any reader.
const MAX_NAME_BYTES: usize = 24;
/// Names of an error, as a text or an object.
pub(crate) const ERROR_FIELDS: [&str; 8] = ["err", "error", "exception", "exc", "ex", "excinfo", "thrown", "throwable"];
/// Values by which a field says that it has nothing to report.
const BLANK_VALUES: [&str; 9] = ["", "null", "nil", "<nil>", "None", "false", "true", "0", "-"];

/// A name in small letters and digits.
#[derive(Clone, Copy, Default)]
struct Name {
    bytes: [u8; MAX_NAME_BYTES],
    len: usize,
}

impl Name {
    fn new(key: &[u8]) -> Self {
        let mut name = Self::default();
        for byte in key.iter().filter(|byte| byte.is_ascii_alphanumeric()) {
            let Some(slot) = name.bytes.get_mut(name.len) else { return Self::default() };
            *slot = byte.to_ascii_lowercase();
            name.len += 1;
        }
        name
    }

    fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }

    fn rank(&self, names: &[&str]) -> Option<usize> {
        names.iter().position(|name| name.as_bytes() == self.as_bytes())
    }
}

/// A field with a string, a number or a boolean.
#[derive(Clone, Copy)]
pub(crate) struct Field<'a> {
    /// The name as it is written.
    pub(crate) key: &'a [u8],
    /// The value as it is written, without its quotes.
    pub(crate) raw: &'a [u8],
    pub(crate) is_quoted: bool,
    pub(crate) depth: usize,
    name: Name,
    parent: Name,
}

impl<'a> Field<'a> {
    /// Returns a field of the record itself, or a pair of structured metadata.
    pub(crate) fn new(key: &'a [u8], raw: &'a [u8], is_quoted: bool) -> Self {
        Self { key, raw, is_quoted, depth: 1, name: Name::new(key), parent: Name::default() }
    }

    /// Returns the small letters and digits of its name.
    pub(crate) fn name(&self) -> &[u8] {
        self.name.as_bytes()
    }

    /// Returns the place of its value in the line that it is a part of.
    pub(crate) fn span_in(&self, line: &[u8]) -> std::ops::Range<usize> {
        let start = self.raw.as_ptr().addr().wrapping_sub(line.as_ptr().addr());
        start..start.wrapping_add(self.raw.len())
    }

    /// Returns the index of its name in a list of small letters and digits.
    pub(crate) fn rank(&self, names: &[&str]) -> Option<usize> {
        self.name.rank(names)
    }

    pub(crate) fn is(&self, names: &[&str]) -> bool {
        self.rank(names).is_some()
    }

    /// Returns true if it is a member of an object with one of the names.
    pub(crate) fn is_within(&self, names: &[&str]) -> bool {
        self.parent.rank(names).is_some()
    }

    /// Returns true if the value reports nothing, as in `err=nil`.
    pub(crate) fn is_blank(&self) -> bool {
        is_any(self.raw, &BLANK_VALUES)
    }

    /// Returns the value without escapes and colours.
    pub(crate) fn text(&self) -> Cow<'a, [u8]> {
        if !self.is_quoted || memchr::memchr(b'\\', self.raw).is_none() {
            return colour::strip(self.raw);
        }

        let mut decoded = Vec::new();
        let (text, _) = json_scan::unescape(self.raw, &mut decoded);
        Cow::Owned(colour::strip(text).into_owned())
    }
}

/// The first of the candidates with the lowest rank.
pub(crate) struct Best<T> {
    rank: usize,
    pub(crate) value: Option<T>,
}

impl<T> Default for Best<T> {
    fn default() -> Self {
        Self { rank: usize::MAX, value: None }
    }
}

impl<T> Best<T> {
    /// Takes a candidate. `value` is only called if its rank is the best so far.
    pub(crate) fn offer(&mut self, rank: Option<usize>, value: impl FnOnce() -> Option<T>) {
        if let Some(rank) = rank.filter(|rank| *rank < self.rank)
            && let Some(value) = value()
        {
            self.rank = rank;
            self.value = Some(value);
        }
    }
}

/// An entry, or the end of one, that consists of fields.
#[derive(Clone, Copy)]
pub(crate) enum Record<'a> {
    /// Text that begins with the opening brace.
    Json(&'a [u8]),
    Logfmt(&'a [u8]),
}

impl<'a> Record<'a> {
    /// Returns the record if the text begins with a field.
    pub(crate) fn of(text: &'a [u8]) -> Option<Self> {
        let text = text.trim_ascii_start();
        if let [b'{', members @ ..] = text {
            return members.trim_ascii_start().starts_with(b"\"").then_some(Self::Json(text));
        }
        split_pair(text).map(|_| Self::Logfmt(text))
    }

    /// Calls `each` for the fields in their order, up to the first flaw of the syntax.
    pub(crate) fn visit(self, mut each: impl FnMut(&Field<'a>)) {
        match self {
            Self::Json(object) => {
                visit_object(object, Name::default(), 1, &mut each);
            }
            Self::Logfmt(mut rest) => {
                while !rest.is_empty() {
                    match split_pair(rest) {
                        Some((field, after)) => {
                            each(&field);
                            rest = after;
                        }
                        None => rest = split_word(rest).1,
                    }
                    rest = rest.trim_ascii_start();
                }
            }
        }
    }
}

fn visit_object<'a>(object: &'a [u8], parent: Name, depth: usize, each: &mut impl FnMut(&Field<'a>)) -> Option<()> {
    let mut at = 1;
    while let Member::Key(key, value_at) = json_scan::member(object, at, at == 1).ok()? {
        let Ok(value) = json_scan::value(object, value_at) else {
            // Python writes `NaN` and `Infinity` into its JSON.
            let (word, _) = split_while(&object[value_at..], |byte| byte.is_ascii_alphabetic());
            at = json_scan::after_value(object, value_at + word.len()).ok()??;
            continue;
        };

        match value.kind {
            ValueKind::Object if depth < MAX_DEPTH => {
                visit_object(value.raw, Name::new(key), depth + 1, each);
            }
            ValueKind::Object | ValueKind::Array | ValueKind::Null => {}
            kind => each(&Field { depth, parent, ..Field::new(key, value.raw, kind == ValueKind::String) }),
        }

        at = json_scan::after_value(object, value.end).ok()??;
    }
    Some(())
}

/// Splits after the `name=value` at the start of the text.
pub(crate) fn split_pair(text: &[u8]) -> Option<(Field<'_>, &[u8])> {
    if !matches!(text.first()?, b'a'..=b'z' | b'A'..=b'Z' | b'_' | b'@') {
        return None;
    }

    let (key, rest) = split_while(text, |byte| is_name_byte(byte) || byte == b'@');
    let value = rest.strip_prefix(b"=")?;
    if let [quote @ (b'"' | b'\''), quoted @ ..] = value {
        let end = if *quote == b'"' { json_scan::string_end(quoted, 0) } else { memchr::memchr(b'\'', quoted) };
        // A value without an end takes the rest, so that no later pair searches it again.
        let end = end.unwrap_or(quoted.len());
        return Some((Field::new(key, &quoted[..end], true), quoted.get(end + 1..).unwrap_or_default()));
    }

    let (raw, after) = split_word(value);
    Some((Field::new(key, raw, false), after))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(text: &str) -> Vec<String> {
        let mut all = Vec::new();
        Record::of(text.as_bytes()).unwrap().visit(|field| {
            let parts = [field.parent.as_bytes(), field.name.as_bytes(), &field.text()].join(&b'|');
            all.push(String::from_utf8(parts).unwrap());
        });
        all
    }

    #[test]
    fn names_are_compared_by_their_letters() {
        let json = r#"{"@Time":1,"ratio":NaN,"err":{"Stack_Trace":"a\nb","n":null},"tags":[{"x":1}],"cut":"of"#;

        assert_eq!(fields(json), ["|time|1", "err|stacktrace|a\nb"]);
        assert_eq!(fields(r#"log.level=warn stray a="b \"c\"" d='e f'"#), ["|loglevel|warn", "|a|b \"c\"", "|d|e f"]);
    }
}
