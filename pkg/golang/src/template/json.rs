//! `fromJson`: decodes JSON like Go's `encoding/json` into an `interface {}`.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::value::Value;
use crate::number::parse_float;
use crate::unicode::{decode, push};

/// Maximum nesting of a document. Go allows 10000, far more than logs contain.
const MAX_DEPTH: u32 = 200;

/// Most values of a document, because its tree takes up to a hundred times the size of its text. A
/// line of 256 KiB, the default limit, cannot have more.
const MAX_VALUES: usize = 1 << 17;

/// Decodes any JSON value. Returns `Nil` for invalid JSON and for numbers that are too large.
///
/// # Errors
/// The document has more than [`MAX_VALUES`] values.
pub(super) fn decode_json<'a>(text: &[u8]) -> Result<Value<'a>, String> {
    let mut reader = JsonReader { rest: text, depth: 0, values: 0 };
    let value = reader.value();
    reader.spaces();

    match value {
        Some(value) if reader.rest.is_empty() => Ok(value),
        _ if reader.values > MAX_VALUES => Err(format!("the JSON has more than {MAX_VALUES} values")),
        _ => Ok(Value::Nil),
    }
}

struct JsonReader<'t> {
    rest: &'t [u8],
    depth: u32,
    values: usize,
}

impl JsonReader<'_> {
    fn spaces(&mut self) {
        let len = self.rest.iter().take_while(|b| matches!(b, b' ' | b'\t' | b'\n' | b'\r')).count();
        self.rest = &self.rest[len..];
    }

    fn eat(&mut self, text: &[u8]) -> Option<()> {
        self.rest = self.rest.strip_prefix(text)?;
        Some(())
    }

    fn value<'a>(&mut self) -> Option<Value<'a>> {
        self.values += 1;
        if self.values > MAX_VALUES {
            return None;
        }

        self.spaces();
        match self.rest.first()? {
            b'n' => self.eat(b"null").map(|()| Value::Nil),
            b't' => self.eat(b"true").map(|()| Value::Bool(true)),
            b'f' => self.eat(b"false").map(|()| Value::Bool(false)),
            b'"' => self.text().map(Value::text),
            b'[' => self.nested(Self::list),
            b'{' => self.nested(Self::map),
            _ => self.number(),
        }
    }

    fn nested<'a>(&mut self, inner: impl FnOnce(&mut Self) -> Option<Value<'a>>) -> Option<Value<'a>> {
        if self.depth == MAX_DEPTH {
            return None;
        }
        self.depth += 1;
        self.rest = &self.rest[1..];
        self.spaces();
        let value = inner(self);
        self.depth -= 1;
        value
    }

    /// Returns true if another element follows, false at the closing bracket.
    fn has_more(&mut self, close: &[u8]) -> Option<bool> {
        self.spaces();
        if self.eat(b",").is_some() {
            return Some(true);
        }
        self.eat(close).map(|()| false)
    }

    fn list<'a>(&mut self) -> Option<Value<'a>> {
        let mut items = Vec::new();
        if self.eat(b"]").is_none() {
            loop {
                items.push(self.value()?);
                if !self.has_more(b"]")? {
                    break;
                }
            }
        }
        Some(Value::List(items.into()))
    }

    fn map<'a>(&mut self) -> Option<Value<'a>> {
        let mut map = BTreeMap::new();
        if self.eat(b"}").is_none() {
            loop {
                self.spaces();
                let name = self.text()?;
                self.spaces();
                self.eat(b":")?;
                map.insert(name.into_boxed_slice(), self.value()?);
                if !self.has_more(b"}")? {
                    break;
                }
            }
        }
        Some(Value::StringMap(Rc::new(map)))
    }

    fn number<'a>(&mut self) -> Option<Value<'a>> {
        let digits = |text: &[u8]| text.iter().take_while(|b| b.is_ascii_digit()).count();
        let mut len = usize::from(self.rest.first() == Some(&b'-'));
        len += match &self.rest[len..] {
            [b'0', ..] => 1,
            whole => match digits(whole) {
                0 => return None,
                n => n,
            },
        };
        if self.rest.get(len) == Some(&b'.') {
            let fraction = digits(&self.rest[len + 1..]);
            if fraction == 0 {
                return None;
            }
            len += 1 + fraction;
        }
        if matches!(self.rest.get(len), Some(b'e' | b'E')) {
            let sign = usize::from(matches!(self.rest.get(len + 1), Some(b'+' | b'-')));
            let exponent = digits(&self.rest[len + 1 + sign..]);
            if exponent == 0 {
                return None;
            }
            len += 1 + sign + exponent;
        }
        let (number, rest) = self.rest.split_at(len);
        self.rest = rest;
        Some(parse_float(number).map_or(Value::Nil, Value::Float))
    }

    fn text(&mut self) -> Option<Vec<u8>> {
        self.eat(b"\"")?;
        let mut out = Vec::new();
        loop {
            match *self.rest.first()? {
                b'"' => {
                    self.rest = &self.rest[1..];
                    return Some(out);
                }
                b'\\' => self.escape(&mut out)?,
                0..0x20 => return None,
                _ => {
                    let (c, len) = decode(self.rest)?;
                    push(&mut out, c);
                    self.rest = &self.rest[len..];
                }
            }
        }
    }

    fn escape(&mut self, out: &mut Vec<u8>) -> Option<()> {
        let c = match self.rest.get(1)? {
            b'"' => '"',
            b'\\' => '\\',
            b'/' => '/',
            b'b' => '\x08',
            b'f' => '\x0c',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            b'u' => {
                let high = hex(self.rest)?;
                self.rest = &self.rest[6..];
                let mut code = high;
                if (0xD800..0xDC00).contains(&high)
                    && let Some(low @ 0xDC00..=0xDFFF) = hex(self.rest)
                {
                    self.rest = &self.rest[6..];
                    code = 0x1_0000 + ((high - 0xD800) << 10) + (low - 0xDC00);
                }
                push(out, char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER));
                return Some(());
            }
            _ => return None,
        };
        push(out, c);
        self.rest = &self.rest[2..];
        Some(())
    }
}

/// Parses the code of `\uXXXX` at the start of the text.
fn hex(text: &[u8]) -> Option<u32> {
    let digits = text.strip_prefix(b"\\u")?.get(..4)?;
    digits.iter().try_fold(0, |n, &b| Some(n * 16 + char::from(b).to_digit(16)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::template::format::Printer;

    fn shown(text: &str) -> String {
        let mut out = Vec::new();
        Printer::new(&|_| {}).value(&decode_json(text.as_bytes()).unwrap(), &mut out);
        String::from_utf8_lossy(&out).into_owned()
    }

    #[test]
    fn longest_default_line_decodes() {
        let line = format!("[{}0]", "0,".repeat((256 << 10) / 2 - 2));
        assert!(matches!(decode_json(line.as_bytes()), Ok(Value::List(items)) if items.len() == MAX_VALUES - 1));
    }

    #[test]
    fn only_valid_json_decodes() {
        for (text, expected) in [
            (r#" {"b" : [1, -2.5e3, true, null], "a":{}} "#, "map[a:map[] b:[1 -2500 true <nil>]]"),
            (r#""\u00e9\ud83d\ude00\ud800x\/\n""#, "é😀\u{fffd}x/\n"),
            (r#"{"a":1,"a":2}"#, "map[a:2]"),
            ("1e999", "<nil>"),
            ("0", "0"),
        ] {
            assert_eq!(shown(text), expected, "{text}");
        }
        for text in
            ["", "{", "[1,]", "{\"a\"}", "01", "1.", ".5", "+1", "nul", "\"a\nb\"", "\"\\x\"", "[1] x", "{a:1}", "1e"]
        {
            assert_eq!(shown(text), "<nil>", "{text}");
        }
        assert_eq!(shown(&"[".repeat(100_000)), "<nil>");
    }
}
