//! Fields of JSON and logfmt lines, and the ids in lines.

use std::sync::LazyLock;

use regex::Regex;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use tailwater_filter::label_name;

use crate::filter::{fixed, unquote};
use crate::line::Line;

pub(crate) const MESSAGE_NAMES: [&str; 7] = ["msg", "message", "event", "log", "body", "@m", "@message"];
pub(crate) const LEVEL_NAMES: [&str; 5] = ["level", "lvl", "severity", "levelname", "log.level"];
pub(crate) const CAUSE_NAMES: [&str; 3] = ["err", "error", "reason"];
pub(crate) const TIME_NAMES: [&str; 5] = ["time", "ts", "t", "timestamp", "@timestamp"];
/// The names of request IDs, in the order of their precedence.
pub(crate) const ID_NAMES: [&str; 10] = [
    "request_id",
    "requestId",
    "req_id",
    "rid",
    "correlation_id",
    "correlationId",
    "trace_id",
    "traceId",
    "traceID",
    "x-request-id",
];
/// Longer lines are plain text.
const MAX_PARSED_BYTES: usize = 64 << 10;
const MAX_PREFIX_BYTES: usize = 100;

pub(crate) type Field = (String, String);

pub(crate) fn is_among(name: &str, names: &[&str]) -> bool {
    names.iter().any(|known| known.eq_ignore_ascii_case(name))
}

pub(crate) fn strip_colours(text: &str) -> String {
    static COLOUR: LazyLock<Regex> = LazyLock::new(|| fixed(r"\x1b\[[0-9;:]*m"));
    COLOUR.replace_all(text, "").into_owned()
}

/// The members of a JSON object in their order, with values as they are written.
struct Members<'a>(Vec<(String, &'a RawValue)>);

impl<'a> Deserialize<'a> for Members<'a> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Members(Vec::new()))
    }
}

impl<'a> Visitor<'a> for Members<'a> {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}

/// Returns the fields of a JSON object. Nested fields are named `a.b`.
fn json_fields(text: &str, prefix: &str) -> Option<Vec<Field>> {
    if !text.starts_with('{') || prefix.len() >= MAX_PREFIX_BYTES {
        return None;
    }
    let Members(members) = serde_json::from_str(text).ok()?;

    let mut fields = Vec::new();
    for (name, value) in members {
        match json_fields(value.get(), &format!("{prefix}{name}.")) {
            Some(nested) if !nested.is_empty() => fields.extend(nested),
            _ => fields.push((format!("{prefix}{name}"), unquote(value.get()))),
        }
    }
    Some(fields)
}

#[derive(Default)]
pub(crate) struct Parsed {
    pub(crate) fields: Vec<Field>,
    /// True if the text consists of the fields alone.
    pub(crate) is_whole: bool,
}

pub(crate) fn parse(text: &str) -> Parsed {
    static PAIR: LazyLock<Regex> =
        LazyLock::new(|| fixed(r#"(?:^|\s)([A-Za-z_@][[:word:].@-]*)=("[^"\\]*(?:\\.[^"\\]*)*"|\S*)"#));

    if text.len() > MAX_PARSED_BYTES {
        return Parsed::default();
    }
    if let Some(fields) = json_fields(text, "") {
        return Parsed { fields, is_whole: true };
    }

    Parsed {
        fields: PAIR.captures_iter(text).map(|found| (found[1].to_owned(), unquote(&found[2]))).collect(),
        is_whole: PAIR.split(text).all(|between| between.trim().is_empty()),
    }
}

/// Returns the labels, metadata and fields of a line, by their names in LogQL.
pub(crate) fn fields_of(line: &Line) -> Vec<Field> {
    let mut all: Vec<Field> =
        line.labels.pairs().iter().map(|pair| (pair.name.to_string(), pair.value.to_string())).collect();

    for (name, value) in parse(&line.text).fields {
        let name = label_name(&name);
        match line.labels.get(&name) {
            Some(same) if same == value => {}
            Some(_) => all.push((name + "_extracted", value)),
            None => all.push((name, value)),
        }
    }
    all
}

/// Returns the ID of the request that a line belongs to.
pub(crate) fn correlation_id(line: &Line) -> Option<String> {
    static PATTERNS: LazyLock<[Regex; 4]> = LazyLock::new(|| {
        let named = fixed(&format!(r#"(?i-u)\b(?:{})"?[=: ] ?"?([\w.-]*\w)"#, ID_NAMES.join("|")));
        let traceparent = fixed(r"(?-u)\b[\da-f]{2}-([\da-f]{32})-[\da-f]{16}-");
        // Dates and numbers in brackets are no IDs.
        let in_brackets = fixed(r"(?-u)^\[([\w.-]*[A-Za-z_][\w.-]*)\]");
        let uuid = fixed(r"(?i-u)\b([\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12})\b");
        [named, traceparent, in_brackets, uuid]
    });

    let fields = fields_of(line);
    let field = |name: &str| fields.iter().find(|(own, _)| *own == label_name(name)).map(|(_, value)| value.as_str());
    let in_fields = line.labels.get("correlation_id").into_iter().chain(ID_NAMES.into_iter().filter_map(field));

    let text = strip_colours(&line.text[..line.text.floor_char_boundary(MAX_PARSED_BYTES)]);
    let matches = PATTERNS.iter().flat_map(|pattern| pattern.captures_iter(&text));
    let in_text = matches.filter_map(|found| Some(found.get(1)?.as_str()));

    in_fields.chain(in_text).find(|text| is_id(text)).map(str::to_owned)
}

fn is_id(text: &str) -> bool {
    (6..=128).contains(&text.len())
        && text.bytes().all(tailwater_meaning::id::is_id_byte)
        && text.contains(|c: char| c.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn joined(parsed: &Parsed) -> String {
        let fields: Vec<_> = parsed.fields.iter().map(|(name, value)| format!("{name}:{value}")).collect();
        fields.join(" ")
    }

    #[test]
    fn fields_keep_their_order_and_spelling() {
        let json = parse(r#"{"z":12345678901234567890123,"a":{"b":"\u00e9","c":[1]}}"#);
        assert_eq!(joined(&json), "z:12345678901234567890123 a.b:é a.c:[1]");
        assert!(json.is_whole);

        let logfmt = parse(r#"done a=1 b="x y""#);
        assert_eq!(joined(&logfmt), "a:1 b:x y");
        assert!(!logfmt.is_whole);
    }

    #[test]
    fn ids_are_found_in_the_order_of_the_page() {
        let id = |text| correlation_id(&Line::of(0, text));
        assert_eq!(id("trace_id=abc123def rid=d2c0499a").unwrap(), "d2c0499a");
        assert_eq!(id("[req-abc-123] paid").unwrap(), "req-abc-123");
        assert_eq!(id("[2026-03-01] request_id=none"), None);
    }
}
