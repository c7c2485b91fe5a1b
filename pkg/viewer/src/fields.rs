//! Fields of JSON and logfmt lines, and the ids in lines.

use std::sync::LazyLock;

use regex::Regex;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::filter::{fixed, label_name, unquote};
use super::line::Line;

pub(super) const MESSAGE_NAMES: [&str; 7] = ["msg", "message", "event", "log", "body", "@m", "@message"];
pub(super) const LEVEL_NAMES: [&str; 5] = ["level", "lvl", "severity", "levelname", "log.level"];
pub(super) const CAUSE_NAMES: [&str; 3] = ["err", "error", "reason"];
pub(super) const TIME_NAMES: [&str; 5] = ["time", "ts", "t", "timestamp", "@timestamp"];
/// In the order of their precedence.
pub(super) const ID_NAMES: [&str; 10] = [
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

pub(super) type Field = (String, String);

pub(super) fn is_among(name: &str, names: &[&str]) -> bool {
    names.iter().any(|known| known.eq_ignore_ascii_case(name))
}

pub(super) fn strip_colours(text: &str) -> String {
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

/// Nested fields are named `a.b`.
fn json_fields(text: &str, prefix: &str) -> Option<Vec<Field>> {
    let Members(members) = serde_json::from_str(text).ok().filter(|_| prefix.len() < MAX_PREFIX_BYTES)?;
    let flatten = |(name, value): (String, &RawValue)| {
        let nested =
            value.get().starts_with('{').then(|| json_fields(value.get(), &format!("{prefix}{name}."))).flatten();
        nested
            .filter(|fields| !fields.is_empty())
            .unwrap_or_else(|| vec![(format!("{prefix}{name}"), unquote(value.get()))])
    };
    Some(members.into_iter().flat_map(flatten).collect())
}

/// The fields of a text, and whether it consists of them alone.
pub(super) fn parse(text: &str) -> (Vec<Field>, bool) {
    static PAIR: LazyLock<Regex> =
        LazyLock::new(|| fixed(r#"(?:^|\s)([A-Za-z_@][[:word:].@-]*)=("[^"\\]*(?:\\.[^"\\]*)*"|\S*)"#));
    if text.len() > MAX_PARSED_BYTES {
        return (Vec::new(), false);
    }
    if let Some(fields) = text.starts_with('{').then(|| json_fields(text, "")).flatten() {
        return (fields, true);
    }
    let fields = PAIR.captures_iter(text).map(|found| (found[1].to_owned(), unquote(&found[2]))).collect();
    (fields, PAIR.split(text).all(|between| between.trim().is_empty()))
}

/// Labels, metadata and fields of a line, by their names in LogQL.
pub(super) fn fields_of(line: &Line) -> Vec<Field> {
    let mut all: Vec<Field> =
        line.labels.pairs().iter().map(|pair| (pair.name.to_string(), pair.value.to_string())).collect();
    for (name, value) in parse(&line.text).0 {
        let name = label_name(&name);
        match line.labels.get(&name) {
            Some(same) if same == value => {}
            Some(_) => all.push((name + "_extracted", value)),
            None => all.push((name, value)),
        }
    }
    all
}

/// The id of the request that a line belongs to.
pub(super) fn correlation_id(line: &Line) -> Option<String> {
    static PATTERNS: LazyLock<[Regex; 4]> = LazyLock::new(|| {
        let named = format!(r#"(?i-u)\b(?:{})"?[=: ] ?"?([\w.-]*\w)"#, ID_NAMES.join("|"));
        // Dates and numbers in brackets are no ids.
        [
            &named,
            r"(?-u)\b[\da-f]{2}-([\da-f]{32})-[\da-f]{16}-",
            r"(?-u)^\[([\w.-]*[A-Za-z_][\w.-]*)\]",
            r"(?i-u)\b([\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12})\b",
        ]
        .map(fixed)
    });
    let (fields, text) =
        (fields_of(line), strip_colours(&line.text[..line.text.floor_char_boundary(MAX_PARSED_BYTES)]));
    let field = |name: &str| fields.iter().find(|(own, _)| *own == label_name(name)).map(|(_, value)| value.as_str());
    let named = line.labels.get("correlation_id").into_iter().chain(ID_NAMES.into_iter().filter_map(field));
    let written = PATTERNS
        .iter()
        .flat_map(|pattern| pattern.captures_iter(&text))
        .filter_map(|found| Some(found.get(1)?.as_str()));
    let is_id = |id: &&str| {
        (6..=128).contains(&id.len())
            && id.bytes().all(tailwater_agent::is_id_byte)
            && id.contains(|c: char| c.is_ascii_digit())
    };
    named.chain(written).find(is_id).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_keep_their_order_and_spelling() {
        let joined = |text| {
            let (fields, is_whole) = parse(text);
            (Vec::from_iter(fields.iter().map(|(name, value)| format!("{name}:{value}"))).join(" "), is_whole)
        };
        assert_eq!(
            joined(r#"{"z":12345678901234567890123,"a":{"b":"\u00e9","c":[1]}}"#),
            ("z:12345678901234567890123 a.b:é a.c:[1]".into(), true)
        );
        assert_eq!(joined(r#"done a=1 b="x y""#), ("a:1 b:x y".into(), false));
    }

    #[test]
    fn ids_are_found_in_the_order_of_the_page() {
        let id = |text| correlation_id(&Line::of(0, text));
        assert_eq!(id("trace_id=abc123def rid=d2c0499a").unwrap(), "d2c0499a");
        assert_eq!(id("[req-abc-123] paid").unwrap(), "req-abc-123");
        assert_eq!(id("[2026-03-01] request_id=none"), None);
    }
}
