//! Parser for the lines of data files.
//!
//! Lines in the form that writers produce are parsed without an allocation, and their labels once
//! per stream. All other JSON takes the general path, with the same result. Neither builds a
//! tree of a line, so memory is proportional to its text.

use std::collections::BTreeMap;
use std::sync::Arc;

use hashbrown::HashMap;
use tailwater_text::json;

use super::entry::{Entry, MAX_CACHED_STREAMS, Pair, Stream};
use super::time::{Time, ZERO};

const MAX_CACHED_BYTES: usize = 4 << 20;
/// The largest line, with escapes counted as one byte. It is twice what a receiver accepts.
pub(crate) const MAX_ENTRY_BYTES: usize = 32 << 20;
/// The largest JSON of the labels of an entry.
const MAX_LABELS_BYTES: usize = 8 << 20;
/// Most labels of an entry, and most pairs of its metadata.
pub(crate) const MAX_PAIRS: usize = 100_000;
const FIELDS: [&str; 4] = ["ts", "labels", "msg", "meta"];

/// The reason why a line is no entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LineError {
    NoObject,
    /// `ts` is missing, or the zero time.
    NoTime,
    InvalidTime,
    /// Its labels or its metadata exceed a bound.
    TooLarge,
}

/// The readable part of a line that is no entry. Its time is 0.
#[derive(Debug)]
pub(crate) struct InvalidLine<'a> {
    pub(crate) error: LineError,
    pub(crate) entry: Entry<'a>,
}

#[derive(Default)]
pub(crate) struct Parser {
    /// Indexes into `streams`, by the JSON text of labels.
    known: HashMap<Box<str>, usize>,
    known_bytes: usize,
    streams: Vec<Arc<Stream>>,
    unescaped: String,
    meta: Vec<Pair>,
}

/// An entry that does not borrow its parser.
struct Parts<'a> {
    time: Time,
    /// An index into `streams`.
    stream: usize,
    /// `None` if the line is in `unescaped`.
    line: Option<&'a str>,
}

impl Parser {
    /// Parses a line without its line end.
    #[inline]
    pub(crate) fn parse<'a>(&'a mut self, text: &'a str) -> Result<Entry<'a>, InvalidLine<'a>> {
        self.meta.clear();
        let (Parts { time, stream, line }, error) = match self.parse_usual(text) {
            Some(parts) => (parts, None),
            None => self.parse_any(text),
        };

        let entry =
            Entry { time, stream: &self.streams[stream], line: line.unwrap_or(&self.unescaped), meta: &self.meta };
        error.map_or(Ok(entry), |error| Err(InvalidLine { error, entry }))
    }

    #[inline]
    fn parse_usual<'a>(&mut self, text: &'a str) -> Option<Parts<'a>> {
        let rest = text.strip_prefix("{\"ts\":\"")?;
        let (time, len) = Time::parse_prefix(rest.as_bytes())?;
        let rest = rest.get(len..)?;

        let (labels, rest) = match rest.strip_prefix("\",\"labels\":") {
            // No string of valid JSON contains this text.
            Some(rest) => memchr::memchr_iter(b'}', rest.as_bytes())
                .find_map(|end| Some((&rest[..=end], rest[end..].strip_prefix("},\"msg\":\"")?)))?,
            None => ("{}", rest.strip_prefix("\",\"msg\":\"")?),
        };
        let stream = self.stream(labels).ok()?;

        let end = memchr::memchr2(b'"', b'\\', rest.as_bytes())?;
        let (line, rest) = match rest[end..].strip_prefix('"') {
            Some(after) => (Some(&rest[..end]), after),
            None => (None, unescape(rest, &mut self.unescaped)?),
        };

        if rest != "}" {
            self.meta = pairs(rest.strip_prefix(",\"meta\":")?.strip_suffix('}')?).ok()?;
        }
        Some(Parts { time, stream, line })
    }

    #[inline]
    fn stream(&mut self, labels: &str) -> Result<usize, LineError> {
        if let Some(index) = self.known.get(labels) {
            return Ok(*index);
        }

        let stream = parse_stream(labels)?;
        Ok(self.add_stream(labels, stream))
    }

    fn add_stream(&mut self, key: &str, stream: Arc<Stream>) -> usize {
        if self.streams.len() >= MAX_CACHED_STREAMS || self.known_bytes >= MAX_CACHED_BYTES {
            self.known = HashMap::new();
            self.streams = Vec::new();
            self.known_bytes = 0;
        }

        self.known_bytes += key.len();
        self.known.insert(key.into(), self.streams.len());
        self.streams.push(stream);
        self.streams.len() - 1
    }

    /// The index of the stream without labels.
    fn empty_stream(&mut self) -> usize {
        let known = self.known.get("{}").copied();
        known.unwrap_or_else(|| self.add_stream("{}", Stream::new(Vec::new())))
    }

    #[cold]
    fn parse_any<'a>(&mut self, text: &'a str) -> (Parts<'a>, Option<LineError>) {
        self.parse_object(text).unwrap_or_else(|error| {
            self.meta.clear();
            (Parts { time: Time::default(), stream: self.empty_stream(), line: Some(text) }, Some(error))
        })
    }

    /// Returns the parts and the problem of their time, or an error if no part is usable.
    fn parse_object(&mut self, text: &str) -> Result<(Parts<'static>, Option<LineError>), LineError> {
        let mut fields = BTreeMap::new();
        let visited = json::visit_object(text, |name, value| {
            if FIELDS.iter().any(|field| field.eq_ignore_ascii_case(name)) {
                fields.insert(name.to_owned(), value);
            }
        });
        visited.ok_or(LineError::NoObject)?;

        let mut error = Some(LineError::NoTime);
        let mut time = Time::default();
        let mut stream = None;
        self.unescaped.clear();

        for (name, value) in fields {
            match name.to_ascii_lowercase().as_str() {
                _ if value == "null" => {}
                "ts" => match text_of(value)?.as_str() {
                    ZERO => {}
                    text => {
                        let parsed = Time::parse(text);
                        time = parsed.unwrap_or(time);
                        error = parsed.is_none().then_some(LineError::InvalidTime);
                    }
                },
                "labels" if value.starts_with('{') => stream = Some(self.stream(value)?),
                "msg" => self.unescaped = text_of(value)?,
                "meta" if value.starts_with('{') => self.meta = pairs(value)?,
                _ => {}
            }
        }

        let stream = stream.unwrap_or_else(|| self.empty_stream());
        Ok((Parts { time, stream, line: None }, error))
    }
}

/// Returns true if a line exceeds [`MAX_ENTRY_BYTES`]. Such a line is not parsed, because a command
/// holds several copies of an entry.
pub(crate) fn is_too_long(line: &[u8]) -> bool {
    // Writers produce only UTF-8, and the repair of other bytes would triple them.
    line.len() > MAX_ENTRY_BYTES
        && (simdutf8::basic::from_utf8(line).is_err() || json::unescaped_len(line) > MAX_ENTRY_BYTES)
}

/// The text of a valid value: a string as it is, null as nothing, other values as JSON. Those that
/// are too large for a tree keep their order and spelling.
pub(crate) fn text_of(value: &str) -> Result<String, LineError> {
    if let Some(quoted) = value.strip_prefix('"') {
        let mut text = String::with_capacity(json::unescaped_len(quoted.as_bytes()));
        unescape(quoted, &mut text).ok_or(LineError::NoObject)?;
        return Ok(text);
    }
    if value == "null" {
        return Ok(String::new());
    }
    if let Some(tree) = json::tree(value.as_bytes()) {
        return Ok(tree.to_string());
    }

    let mut text = Vec::with_capacity(value.len());
    json::write_compact(value.as_bytes(), &mut text);
    String::from_utf8(text).map_err(|_| LineError::NoObject)
}

/// The members of an object, sorted by name. The last of equal names counts.
pub(crate) fn pairs(object: &str) -> Result<Vec<Pair>, LineError> {
    let mut values = BTreeMap::new();
    let visited = json::visit_object(object, |name, value| {
        if values.len() <= MAX_PAIRS {
            values.insert(Box::<str>::from(name), value);
        }
    });
    visited.ok_or(LineError::NoObject)?;

    if values.len() > MAX_PAIRS {
        return Err(LineError::TooLarge);
    }
    values.into_iter().map(|(name, value)| Ok((name, text_of(value)?.into()))).collect()
}

/// Makes a stream of an object of labels.
pub(crate) fn parse_stream(labels: &str) -> Result<Arc<Stream>, LineError> {
    if labels.len() > MAX_LABELS_BYTES {
        return Err(LineError::TooLarge);
    }
    pairs(labels).map(Stream::new)
}

/// Decodes a JSON string after its opening quote. Returns the text behind the string.
fn unescape<'a>(mut text: &'a str, out: &mut String) -> Option<&'a str> {
    let unit = |text: &str| {
        let digits = text.strip_prefix("\\u")?.get(..4).filter(|hex| !hex.starts_with('+'))?;
        u32::from_str_radix(digits, 16).ok()
    };

    out.clear();
    loop {
        let (plain, rest) = text.split_at(memchr::memchr2(b'"', b'\\', text.as_bytes())?);
        out.push_str(plain);

        let (character, len) = match rest.as_bytes() {
            [b'"', ..] => return Some(&rest[1..]),
            [_, same @ (b'"' | b'\\' | b'/'), ..] => (char::from(*same), 2),
            [_, b'n', ..] => ('\n', 2),
            [_, b't', ..] => ('\t', 2),
            [_, b'r', ..] => ('\r', 2),
            [_, b'b', ..] => ('\u{8}', 2),
            [_, b'f', ..] => ('\u{c}', 2),
            _ => match (unit(rest)?, unit(&rest[6..])) {
                (high @ 0xd800..0xdc00, Some(low @ 0xdc00..0xe000)) => {
                    (char::from_u32(0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00))?, 12)
                }
                (code, _) => (char::from_u32(code).unwrap_or('\u{fffd}'), 6),
            },
        };
        out.push(character);
        text = &rest[len..];
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use serde_json::Value;

    use super::*;
    use crate::format::entry::Escapes;

    fn rewritten(text: &str) -> Result<String, LineError> {
        let mut out = Vec::new();
        Parser::default().parse(text).map_err(|invalid| invalid.error)?.write(&mut out, Escapes::Markup);
        Ok(String::from_utf8(out).unwrap().trim_end().to_owned())
    }

    const TEXT: &str = r#"([a-c"\\{},:<\n\x01é\u{2028}🥐]|\},"msg":"){0,6}"#;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]
        #[test]
        fn both_paths_read_what_was_written(
            line in TEXT,
            labels in prop::collection::btree_map(TEXT, TEXT, 0..3),
            meta in prop::collection::btree_map(TEXT, TEXT, 0..2),
        ) {
            let to_pairs = |map: BTreeMap<String, String>| -> Vec<Pair> {
                map.into_iter().map(|(name, value)| (name.into(), value.into())).collect()
            };
            let stream = Stream::new(to_pairs(labels));
            let meta = to_pairs(meta);

            let mut out = Vec::new();
            Entry { time: Time::utc(7), stream: &stream, line: &line, meta: &meta }.write(&mut out, Escapes::Markup);
            let text = std::str::from_utf8(&out).unwrap().trim_end();
            prop_assert_eq!(&serde_json::from_str::<Value>(text).unwrap()["msg"], &line);
            prop_assert_eq!(rewritten(text).unwrap(), text);
            prop_assert_eq!(rewritten(&format!(" {text}")).unwrap(), text);
            for (end, _) in text.char_indices() {
                prop_assert!(rewritten(&text[..end]).is_err());
            }
        }
    }

    #[test]
    fn any_json_is_read() {
        let expected = Ok(r#"{"ts":"2026-01-01T00:00:00Z","labels":{"n":"1"},"msg":"🥐/"}"#.to_owned());
        assert_eq!(
            rewritten(r#"{ "MSG": "🥐\/", "x": [], "Labels": {"n": 1}, "Ts": "2026-01-01T00:00:00Z" }"#),
            expected
        );
        assert_eq!(rewritten(r#"{"ts":"2026-01-01T00:00:00Z","labels":{"n":1},"msg":"\ud83e\udd50\/"}"#), expected);
        assert!(rewritten(r#"{"ts":"2026-01-01T00:00:00Z","msg":"\ud83e."}"#).unwrap().contains("\u{fffd}."));
    }

    #[test]
    fn nested_values_become_text() {
        assert_eq!(text_of(r#"{"b": 1e2, "a": [null]}"#).unwrap(), r#"{"a":[null],"b":100.0}"#);

        let items = "1e2,".repeat(json::MAX_TREE_VALUES);
        assert_eq!(text_of(&format!("[ {items} 0 ]")).unwrap(), format!("[{items}0]"));
    }

    #[test]
    fn labels_and_metadata_are_bounded() {
        let members: String = (0..MAX_PAIRS).map(|number| format!(r#""{number}":0,"#)).collect();
        let line = |field: &str| format!(r#"{{"ts":"2026-01-01T00:00:00Z","msg":"a",{field}}}"#);

        assert_eq!(rewritten(&line(&format!(r#""meta":{{{members}"last":0}}"#))), Err(LineError::TooLarge));
        assert_eq!(
            rewritten(&line(&format!(r#""labels":{{"a":"{}"}}"#, "x".repeat(MAX_LABELS_BYTES)))),
            Err(LineError::TooLarge)
        );
    }

    #[test]
    fn errors_are_told_apart() {
        assert_eq!(rewritten("text"), Err(LineError::NoObject));
        assert_eq!(rewritten(r#"{"msg":"a"}"#), Err(LineError::NoTime));
        assert_eq!(rewritten(r#"{"ts":"yesterday","msg":"a"}"#), Err(LineError::InvalidTime));
    }
}
