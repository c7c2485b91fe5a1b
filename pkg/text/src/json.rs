//! JSON in memory that is proportional to its text.
//!
//! A tree takes up to a hundred times the size of its text. Readers of foreign JSON therefore walk
//! the text with [`visit`], and build a tree only of a value that [`fits_tree`].

use std::borrow::Cow;
use std::fmt;

use serde::de::{Deserializer as _, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;

/// Most keys and values of a tree, which then takes less than 40 MiB.
pub const MAX_TREE_VALUES: usize = 100_000;

/// The place of a value in an object or array.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Member<'a> {
    /// The decoded key in an object.
    Key(&'a str),
    /// The index in an array.
    Index(usize),
}

struct Members<F>(F);

#[derive(serde::Deserialize)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de, F: FnMut(Member<'_>, &'de str)> Visitor<'de> for Members<F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<(), A::Error> {
        while let Some((Key(key), value)) = map.next_entry::<Key<'de>, &RawValue>()? {
            self.0(Member::Key(&key), value.get());
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<(), A::Error> {
        let mut index = 0;
        while let Some(value) = items.next_element::<&RawValue>()? {
            self.0(Member::Index(index), value.get());
            index += 1;
        }
        Ok(())
    }
}

/// Calls `each` with the place and the text of each member. Returns `None` if the text is no valid
/// object or array, possibly after some calls.
pub fn visit<'a>(json: &'a str, each: impl FnMut(Member<'_>, &'a str)) -> Option<()> {
    if !json.trim_start().starts_with(['{', '[']) {
        return None;
    }

    let mut reader = serde_json::Deserializer::from_str(json);
    reader.deserialize_any(Members(each)).ok()?;
    reader.end().ok()
}

/// Like [`visit`], for an object only.
pub fn visit_object<'a>(json: &'a str, mut each: impl FnMut(&str, &'a str)) -> Option<()> {
    if !json.trim_start().starts_with('{') {
        return None;
    }

    visit(json, |member, value| {
        if let Member::Key(key) = member {
            each(key, value);
        }
    })
}

/// A byte of JSON with its context.
struct Located {
    byte: u8,
    is_in_string: bool,
}

fn locate(json: &[u8]) -> impl Iterator<Item = Located> + '_ {
    let mut is_in_string = false;
    let mut is_escaped = false;
    json.iter().map(move |&byte| {
        if byte == b'"' && !is_escaped {
            is_in_string = !is_in_string;
        }
        is_escaped = is_in_string && byte == b'\\' && !is_escaped;
        Located { byte, is_in_string }
    })
}

/// Returns true if the text has at most about [`MAX_TREE_VALUES`] keys and values.
pub fn fits_tree(json: &[u8]) -> bool {
    let precedes_value = |at: &Located| !at.is_in_string && matches!(at.byte, b'[' | b'{' | b',' | b':');
    json.len() <= MAX_TREE_VALUES || locate(json).filter(precedes_value).nth(MAX_TREE_VALUES).is_none()
}

/// Parses a value. Returns `None` if it is invalid, too deep, or too large for a tree.
pub fn tree(json: &[u8]) -> Option<Value> {
    if fits_tree(json) { serde_json::from_slice(json).ok() } else { None }
}

/// Appends a valid value as it is written, but without the white space between its parts.
pub fn write_compact(json: &[u8], out: &mut Vec<u8>) {
    for Located { byte, is_in_string } in locate(json) {
        if is_in_string || !byte.is_ascii_whitespace() {
            out.push(byte);
        }
    }
}

/// The size of a text of JSON in which each escape counts as one byte.
pub fn unescaped_len(json: &[u8]) -> usize {
    let mut len = 0;
    let mut rest = json;
    while let Some(at) = memchr::memchr(b'\\', rest) {
        let escape_len = if rest.get(at + 1) == Some(&b'u') { r"\u0000".len() } else { r"\n".len() };
        len += at + 1;
        rest = rest.get(at + escape_len..).unwrap_or_default();
    }
    len + rest.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_passed_as_text() {
        let mut members = Vec::new();
        let visited =
            visit_object(r#" {"a\n": [1, {}], "b": "\""} "#, |key, value| members.push(format!("{key}={value}")));

        assert_eq!(visited, Some(()));
        assert_eq!(members, ["a\n=[1, {}]", r#"b="\"""#]);
        for other in ["[1]", "1", "{", "{} x"] {
            assert_eq!(visit_object(other, |_, _| {}), None, "{other}");
        }
    }

    /// A logged request body can have any key, even the one with which the parser marks raw values.
    #[test]
    fn marker_of_raw_values_is_an_ordinary_key() {
        let body = r#"{"$serde_json::private::RawValue":"1"}"#;
        let line = format!(r#"{{"body":{body}}}"#);
        let mut values = Vec::new();

        assert_eq!(visit_object(&line, |_, value| values.push(value)), Some(()));
        assert_eq!(values, [body]);
    }

    #[test]
    fn trees_are_bounded_by_values_not_bytes() {
        let items = "0,".repeat(MAX_TREE_VALUES);

        assert_eq!(tree(format!("[{items}0]").as_bytes()), None);
        assert_eq!(tree(format!(r#"["\\", {items}0]"#).as_bytes()), None);
        assert!(tree(format!(r#"["\"{items}"]"#).as_bytes()).is_some());
    }

    #[test]
    fn compact_text_keeps_its_strings() {
        let mut out = Vec::new();
        write_compact(b"{ \"b \\\" \":\n[ 1e3, \"\\\\\" ], \"a\": 1 }", &mut out);

        assert_eq!(out, br#"{"b \" ":[1e3,"\\"],"a":1}"#);
    }

    #[test]
    fn escapes_count_as_one_byte() {
        assert_eq!(unescaped_len(br"a\u003c\n\\u00"), 7);
        assert_eq!(unescaped_len(br"\u0"), 1);
    }
}
