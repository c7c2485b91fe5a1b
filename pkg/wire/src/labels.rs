//! Parser and printer for the label text of a stream, `{a="b", c="d"}`. The syntax is that of a
//! metric in PromQL, as in Loki.
//!
//! Invariants:
//! * Valid are `{…}`, `name`, `name{…}` and the empty text; `name` becomes the label `__name__`.
//!   Values are in double quotes, single quotes or backticks with Go's escapes. The list may end
//!   with a comma.
//! * Stricter than Prometheus: a quoted name must be a valid name, and a value without its escapes
//!   must be UTF-8. Queries could not select or return other streams.
//! * Parsing stops at the first error. Error texts and positions are Prometheus's: `line:column:
//!   parse error: …`, with columns in bytes.

use std::borrow::Cow;

use tailwater_golang::quote::{quote, quote_rune};

use crate::Error;

/// Names and values of labels.
pub type LabelPairs = Vec<(Box<str>, Box<str>)>;

/// Names and values that are parts of their label text, unless they have escapes.
pub type BorrowedPairs<'a> = Vec<(Cow<'a, str>, Cow<'a, str>)>;

/// Number of labels that few streams exceed.
const USUAL_LABELS: usize = 16;

/// Parses label text. Returns names and values in the order of the text, including repeated names
/// and empty values.
///
/// # Errors
/// [`Error::Labels`] for invalid text.
pub fn parse(text: &[u8]) -> Result<LabelPairs, Error> {
    Ok(parse_borrowed(text)?.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
}

/// Same as [`parse`], without an allocation for each name and value.
///
/// # Errors
/// [`Error::Labels`] for invalid text.
pub fn parse_borrowed(text: &[u8]) -> Result<BorrowedPairs<'_>, Error> {
    let mut lexer = Lexer { text, pos: 0 };
    parse_metric(&mut lexer).map_err(|error| Error::Labels(with_position(text, &error).into()))
}

/// Returns a sentence about the invalid label name at which [`parse`] fails, if that is the cause.
#[must_use]
pub fn name_hint(text: &[u8]) -> Option<String> {
    let offset = parse_metric(&mut Lexer { text, pos: 0 }).err()?.offset;
    let start = memchr::memrchr2(b'{', b',', text.get(..offset)?)? + 1;
    let name = text[start..start + memchr::memchr(b'=', &text[start..])?].trim_ascii();
    (!is_name(name) && name.len() <= MAX_QUOTED_NAME_BYTES).then(|| {
        let valid = normalize_name(name);
        let remedy = if valid.bytes().all(|b| b == b'_') { String::new() } else { format!("; write {valid}") };
        format!(
            "The label name {} is invalid: names have ASCII letters, digits and _, and no digit first{remedy}",
            quote(name)
        )
    })
}

/// Longest name that [`name_hint`] repeats.
const MAX_QUOTED_NAME_BYTES: usize = 256;

/// Returns true if `name` is a valid label name.
#[must_use]
pub fn is_name(name: &[u8]) -> bool {
    name.first().is_some_and(|b| is_alpha(*b)) && name.iter().all(|b| is_alpha(*b) || b.is_ascii_digit())
}

/// Appends label text, in the given order. Names are not validated here but when the text is
/// parsed. Returns the number of values in which bytes that are not UTF-8 were replaced.
pub(crate) fn write<'a>(out: &mut Vec<u8>, pairs: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> u64 {
    let mut replaced = 0;
    out.push(b'{');
    for (i, (name, value)) in pairs.enumerate() {
        if i > 0 {
            out.extend_from_slice(b", ");
        }
        out.extend_from_slice(name);
        out.extend_from_slice(b"=\"");
        let value = String::from_utf8_lossy(value);
        replaced += u64::from(matches!(value, Cow::Owned(_)));
        for b in value.bytes() {
            match b {
                b'"' | b'\\' => out.extend_from_slice(&[b'\\', b]),
                b'\n' => out.extend_from_slice(b"\\n"),
                _ => out.push(b),
            }
        }
        out.push(b'"');
    }
    out.push(b'}');
    replaced
}

/// Converts a name to a valid label name like OTLP receivers do. Each run of characters other than
/// ASCII letters and digits becomes one `_`. A leading digit is prefixed with `key_`. The
/// underscores around names like `__name__` are kept.
#[must_use]
pub fn normalize_name(name: &[u8]) -> String {
    let inner = name.strip_prefix(b"__").and_then(|rest| rest.strip_suffix(b"__"));
    let mut out = String::with_capacity(name.len() + 4);
    if inner.is_none() && name.first().is_some_and(u8::is_ascii_digit) {
        out.push_str("key_");
    }
    out.push_str(inner.map_or("", |_| "__"));
    let mut run = false;
    for &b in inner.unwrap_or(name) {
        let plain = b.is_ascii_alphanumeric();
        if plain {
            out.push(char::from(b));
        } else if !run {
            out.push('_');
        }
        run = !plain;
    }
    out.push_str(inner.map_or("", |_| "__"));
    out
}

struct SyntaxError {
    offset: usize,
    reason: String,
}

fn with_position(text: &[u8], error: &SyntaxError) -> String {
    let before = &text[..error.offset.min(text.len())];
    let line = 1 + memchr::memchr_iter(b'\n', before).count();
    let column = before.len() - memchr::memrchr(b'\n', before).map_or(0, |i| i + 1) + 1;
    format!("{line}:{column}: parse error: {}", error.reason)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TokenKind {
    Eof,
    LeftBrace,
    RightBrace,
    Comma,
    Equals,
    /// `!=`, `=~`, `!~`
    Operator,
    Identifier,
    MetricIdentifier,
    Number,
    String,
    /// Other PromQL tokens outside braces.
    Other,
}

#[derive(Clone, Copy)]
struct Token<'a> {
    kind: TokenKind,
    offset: usize,
    text: &'a [u8],
}

impl Token<'_> {
    fn unexpected(&self, context: &str, expected: &str) -> SyntaxError {
        let quoted = || {
            let text = String::from_utf8_lossy(self.text);
            match text.char_indices().nth(10) {
                Some((end, _)) => format!("{}...", quote(&text.as_bytes()[..end])),
                None => quote(text.as_bytes()),
            }
        };
        let token = match self.kind {
            TokenKind::Eof => "end of input".to_owned(),
            TokenKind::Operator => format!("<op:{}>", String::from_utf8_lossy(self.text)),
            TokenKind::Identifier => format!("identifier {}", quote(self.text)),
            TokenKind::MetricIdentifier => format!("metric identifier {}", quote(self.text)),
            TokenKind::Number => format!("number {}", quoted()),
            TokenKind::String => format!("string {}", quoted()),
            _ => quoted(),
        };
        let context = if context.is_empty() { String::new() } else { format!(" in {context}") };
        let expected = if expected.is_empty() { String::new() } else { format!(", expected {expected}") };
        SyntaxError { offset: self.offset, reason: format!("unexpected {token}{context}{expected}") }
    }
}

fn parse_metric<'a>(lexer: &mut Lexer<'a>) -> Result<BorrowedPairs<'a>, SyntaxError> {
    let mut pairs = Vec::with_capacity(USUAL_LABELS);
    let mut token = lexer.next_outside()?;
    if matches!(token.kind, TokenKind::Identifier | TokenKind::MetricIdentifier) {
        pairs.push(("__name__".into(), to_utf8(token.offset, token.text.into())?));
        token = lexer.next_outside()?;
    }
    if token.kind == TokenKind::LeftBrace {
        parse_labels(lexer, &mut pairs)?;
        token = lexer.next_outside()?;
    }
    if token.kind != TokenKind::Eof {
        return Err(token.unexpected("", ""));
    }
    Ok(pairs)
}

fn parse_labels<'a>(lexer: &mut Lexer<'a>, pairs: &mut BorrowedPairs<'a>) -> Result<(), SyntaxError> {
    const SET: &str = "label set";
    loop {
        let token = lexer.next_inside()?;
        let name = match token.kind {
            TokenKind::RightBrace => return Ok(()),
            TokenKind::Identifier => to_utf8(token.offset, token.text.into())?,
            TokenKind::String => {
                let name = to_utf8(token.offset, unquote(token.text))?;
                if !is_name(name.as_bytes()) {
                    let reason = format!("invalid label name {}", quote(name.as_bytes()));
                    return Err(SyntaxError { offset: token.offset, reason });
                }
                name
            }
            _ => return Err(token.unexpected(SET, "identifier or \"}\"")),
        };
        let token = lexer.next_inside()?;
        if token.kind != TokenKind::Equals {
            return Err(token.unexpected(SET, "\"=\""));
        }
        let token = lexer.next_inside()?;
        if token.kind != TokenKind::String {
            return Err(token.unexpected(SET, "string"));
        }
        pairs.push((name, to_utf8(token.offset, unquote(token.text))?));
        let token = lexer.next_inside()?;
        match token.kind {
            TokenKind::Comma => {}
            TokenKind::RightBrace => return Ok(()),
            _ => return Err(token.unexpected(SET, "\",\" or \"}\"")),
        }
    }
}

fn to_utf8(offset: usize, bytes: Cow<'_, [u8]>) -> Result<Cow<'_, str>, SyntaxError> {
    let text = match bytes {
        Cow::Borrowed(bytes) => std::str::from_utf8(bytes).ok().map(Cow::Borrowed),
        Cow::Owned(bytes) => String::from_utf8(bytes).ok().map(Cow::Owned),
    };
    text.ok_or_else(|| SyntaxError { offset, reason: "invalid UTF-8 rune".to_owned() })
}

struct Lexer<'a> {
    text: &'a [u8],
    pos: usize,
}

impl<'a> Lexer<'a> {
    fn token(&self, kind: TokenKind, start: usize) -> Token<'a> {
        Token { kind, offset: start, text: &self.text[start..self.pos] }
    }

    fn skip_while(&mut self, matches: impl Fn(u8) -> bool) {
        let rest = self.text.get(self.pos..).unwrap_or_default();
        self.pos += rest.iter().take_while(|b| matches(**b)).count();
    }

    /// Skips white space and `#` comments.
    fn skip_blanks(&mut self) {
        loop {
            self.skip_while(|b| matches!(b, b' ' | b'\t' | b'\n' | b'\r'));
            if self.text.get(self.pos) != Some(&b'#') {
                return;
            }
            self.skip_while(|b| b != b'\n');
        }
    }

    /// The next token outside braces.
    fn next_outside(&mut self) -> Result<Token<'a>, SyntaxError> {
        self.skip_blanks();
        let start = self.pos;
        let Some(&b) = self.text.get(start) else { return Ok(self.token(TokenKind::Eof, start)) };
        self.pos += 1;
        let kind = match b {
            b'{' => TokenKind::LeftBrace,
            b'}' => return Err(self.unexpected("right brace", start)),
            b',' => TokenKind::Comma,
            b'=' => TokenKind::Equals,
            b'"' | b'\'' | b'`' => {
                self.read_string(b, start)?;
                TokenKind::String
            }
            b if is_alpha(b) || b == b':' => {
                self.skip_while(|b| is_alpha(b) || b.is_ascii_digit() || b == b':');
                let colon = self.text[start..self.pos].contains(&b':');
                if colon { TokenKind::MetricIdentifier } else { TokenKind::Identifier }
            }
            b if b.is_ascii_digit() => {
                self.skip_while(|b| b.is_ascii_alphanumeric() || b == b'.');
                TokenKind::Number
            }
            b'+' | b'-' | b'*' | b'/' | b'%' | b'^' | b'(' | b')' | b'[' | b']' | b'@' | b'<' | b'>' | b'!' => {
                TokenKind::Other
            }
            _ => return Err(self.unexpected("character:", start)),
        };
        Ok(self.token(kind, start))
    }

    /// The next token inside braces.
    fn next_inside(&mut self) -> Result<Token<'a>, SyntaxError> {
        self.skip_blanks();
        let start = self.pos;
        let error = |reason: String| Err(SyntaxError { offset: start, reason });
        let Some(&b) = self.text.get(start) else { return error("unexpected end of input inside braces".to_owned()) };
        self.pos += 1;
        let next = self.text.get(self.pos).copied();
        let kind = match b {
            b',' => TokenKind::Comma,
            b'}' => TokenKind::RightBrace,
            b'{' => return Err(self.unexpected("left brace", start)),
            b'=' if next == Some(b'~') => TokenKind::Operator,
            b'=' => TokenKind::Equals,
            b'!' if matches!(next, Some(b'~' | b'=')) => TokenKind::Operator,
            b'!' => {
                let next = next.map_or_else(|| "-1".to_owned(), |_| self.quoted_char(self.pos));
                return error(format!("unexpected character after '!' inside braces: {next}"));
            }
            b'"' | b'\'' | b'`' => {
                self.read_string(b, start)?;
                TokenKind::String
            }
            b if is_alpha(b) => {
                self.skip_while(|b| is_alpha(b) || b.is_ascii_digit());
                TokenKind::Identifier
            }
            _ => return Err(self.unexpected("character inside braces:", start)),
        };
        self.pos += usize::from(kind == TokenKind::Operator);
        Ok(self.token(kind, start))
    }

    fn unexpected(&self, what: &str, offset: usize) -> SyntaxError {
        SyntaxError { offset, reason: format!("unexpected {what} {}", self.quoted_char(offset)) }
    }

    /// The character at `offset`, formatted like Go's `%q`.
    fn quoted_char(&self, offset: usize) -> String {
        quote_rune(first_char(&self.text[offset..]).unwrap_or(char::REPLACEMENT_CHARACTER))
    }

    /// Reads the rest of a string after its opening quote.
    fn read_string(&mut self, quote: u8, start: usize) -> Result<(), SyntaxError> {
        let raw = quote == b'`';
        let error = |reason: String| Err(SyntaxError { offset: start, reason });
        loop {
            self.skip_while(|b| b.is_ascii() && b != quote && b != b'\\' && b != b'\n');
            match self.text.get(self.pos) {
                None if raw => return error("unterminated raw string".to_owned()),
                None | Some(b'\n') if !raw => return error("unterminated quoted string".to_owned()),
                Some(b) if *b == quote => {
                    self.pos += 1;
                    return Ok(());
                }
                Some(b'\\') if !raw => {
                    self.pos += 1;
                    self.read_escape(quote).map_err(|reason| SyntaxError { offset: start, reason })?;
                }
                _ => match first_char(&self.text[self.pos..]) {
                    Some(c) => self.pos += c.len_utf8(),
                    None => return error("invalid UTF-8 rune".to_owned()),
                },
            }
        }
    }

    /// Reads the rest of an escape sequence after its backslash.
    fn read_escape(&mut self, quote: u8) -> Result<(), String> {
        let code = first_char(&self.text[self.pos..]);
        let (digits, radix, max) = match code {
            Some('a' | 'b' | 'f' | 'n' | 'r' | 't' | 'v' | '\\') => (0, 0, 0),
            Some(c) if c == char::from(quote) => (0, 0, 0),
            Some('0'..='7') => (3, 8, 255),
            Some('x') => (2, 16, 255),
            Some('u') => (4, 16, u32::from(char::MAX)),
            Some('U') => (8, 16, u32::from(char::MAX)),
            Some(c) => return Err(format!("unknown escape sequence {}", format_code_point(c))),
            None if self.pos >= self.text.len() => return Err("escape sequence not terminated".to_owned()),
            None => return Err(format!("unknown escape sequence {}", format_code_point('\u{fffd}'))),
        };
        self.pos += usize::from(radix != 8);
        let mut value = 0u32;
        for _ in 0..digits {
            let Some(c) = first_char(&self.text[self.pos..]) else {
                return Err("escape sequence not terminated".to_owned());
            };
            let Some(digit) = c.to_digit(radix) else {
                return Err(format!("illegal character {} in escape sequence", format_code_point(c)));
            };
            value = value.saturating_mul(radix).saturating_add(digit);
            self.pos += 1;
        }
        if value > max || (0xd800..0xe000).contains(&value) {
            return Err("escape sequence is an invalid Unicode code point".to_owned());
        }
        Ok(())
    }
}

/// The content of a string token without escapes, which the lexer has validated.
fn unquote(token: &[u8]) -> Cow<'_, [u8]> {
    let inner = &token[1..token.len() - 1];
    if token[0] == b'`' || !inner.contains(&b'\\') {
        return inner.into();
    }
    let mut out = Vec::with_capacity(inner.len());
    let mut rest = inner;
    while let Some(at) = memchr::memchr(b'\\', rest) {
        out.extend_from_slice(&rest[..at]);
        let code = rest.get(at + 1).copied().unwrap_or_default();
        rest = rest.get(at + 2..).unwrap_or_default();
        let mut number = |digits: usize, radix: u32, first: u32| {
            let (text, after) = rest.split_at(digits.min(rest.len()));
            rest = after;
            text.iter().fold(first, |n, b| n.wrapping_mul(radix) + char::from(*b).to_digit(radix).unwrap_or_default())
        };
        match code {
            b'a' => out.push(7),
            b'b' => out.push(8),
            b'f' => out.push(12),
            b'n' => out.push(b'\n'),
            b'r' => out.push(b'\r'),
            b't' => out.push(b'\t'),
            b'v' => out.push(11),
            b'0'..=b'7' => out.push(number(2, 8, u32::from(code - b'0')) as u8),
            b'x' => out.push(number(2, 16, 0) as u8),
            b'u' | b'U' => {
                let value = number(if code == b'u' { 4 } else { 8 }, 16, 0);
                let c = char::from_u32(value).unwrap_or(char::REPLACEMENT_CHARACTER);
                out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
            }
            other => out.push(other),
        }
    }
    out.extend_from_slice(rest);
    out.into()
}

fn is_alpha(b: u8) -> bool {
    b == b'_' || b.is_ascii_alphabetic()
}

/// The first character; `None` at the end and for invalid UTF-8.
#[inline]
fn first_char(text: &[u8]) -> Option<char> {
    if let Some(byte) = text.first().filter(|byte| byte.is_ascii()) {
        return Some(char::from(*byte));
    }
    let head = &text[..text.len().min(4)];
    match std::str::from_utf8(head) {
        Ok(valid) => valid.chars().next(),
        Err(e) => std::str::from_utf8(&head[..e.valid_up_to()]).ok()?.chars().next(),
    }
}

/// Formats like Go's `%#U`.
fn format_code_point(c: char) -> String {
    format!("U+{:04X} '{c}'", u32::from(c))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ok(text: &str) -> Vec<(String, String)> {
        let pairs = parse(text.as_bytes()).unwrap_or_else(|e| panic!("{text}: {e}"));
        pairs.into_iter().map(|(n, v)| (n.into(), v.into())).collect()
    }

    fn pairs(all: &[(&str, &str)]) -> Vec<(String, String)> {
        all.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect()
    }

    #[test]
    fn label_text_accepts_every_form_of_a_metric() {
        for (text, want) in [
            ("", &[][..]),
            ("{}", &[]),
            (" { } ", &[]),
            (r#"{a="b", c="d"}"#, &[("a", "b"), ("c", "d")]),
            ("{z=\"1\"\n,\t_a9 = '2' , }", &[("z", "1"), ("_a9", "2")]),
            (r#"{a="1",a="2",b=""}"#, &[("a", "1"), ("a", "2"), ("b", "")]),
            ("foo", &[("__name__", "foo")]),
            ("foo:bar{a=`b\\n`}", &[("__name__", "foo:bar"), ("a", "b\\n")]),
            ("sum{by='x'} # why", &[("__name__", "sum"), ("by", "x")]),
            (r#"{"a"="b", 'c'="d"}"#, &[("a", "b"), ("c", "d")]),
            (r#"{a="\a\b\f\n\r\t\v\\\"\101\x41\u00e4\U0001f600'"}"#, &[("a", "\x07\x08\x0c\n\r\t\x0b\\\"AAä😀'")]),
            (r#"{a='\'"'}"#, &[("a", "'\"")]),
            (r#"{a="\xc3\xa4 ü"}"#, &[("a", "ä ü")]),
        ] {
            assert_eq!(ok(text), pairs(want), "{text}");
        }
    }

    #[test]
    fn label_errors_have_prometheus_texts_and_positions() {
        for (text, error) in [
            ("{", "1:2: parse error: unexpected end of input inside braces"),
            ("{a", "1:3: parse error: unexpected end of input inside braces"),
            ("{a=\"b\"", "1:7: parse error: unexpected end of input inside braces"),
            ("{a=\"b", "1:4: parse error: unterminated quoted string"),
            ("{a=\"b\n\"}", "1:4: parse error: unterminated quoted string"),
            ("{a=`b", "1:4: parse error: unterminated raw string"),
            ("{a=b}", r#"1:4: parse error: unexpected identifier "b" in label set, expected string"#),
            ("{a}", r#"1:3: parse error: unexpected "}" in label set, expected "=""#),
            ("{a!=\"b\"}", r#"1:3: parse error: unexpected <op:!=> in label set, expected "=""#),
            ("{a!b}", "1:3: parse error: unexpected character after '!' inside braces: 'b'"),
            ("{a=\"b\" c=\"d\"}", r#"1:8: parse error: unexpected identifier "c" in label set, expected "," or "}""#),
            ("{,}", r#"1:2: parse error: unexpected "," in label set, expected identifier or "}""#),
            ("{{", "1:2: parse error: unexpected left brace '{'"),
            ("{\na-b=\"c\"}", "2:2: parse error: unexpected character inside braces: '-'"),
            ("{ü=\"c\"}", "1:2: parse error: unexpected character inside braces: 'ü'"),
            ("{a=\"b\"}}", "1:8: parse error: unexpected right brace '}'"),
            ("{a=\"b\"} x", r#"1:9: parse error: unexpected identifier "x""#),
            ("5", r#"1:1: parse error: unexpected number "5""#),
            ("a{b=\"\\q\"}", "1:5: parse error: unknown escape sequence U+0071 'q'"),
            ("a{b=\"\\xg0\"}", "1:5: parse error: illegal character U+0067 'g' in escape sequence"),
            ("a{b=\"\\ud800\"}", "1:5: parse error: escape sequence is an invalid Unicode code point"),
            ("a{b=\"\\400\"}", "1:5: parse error: escape sequence is an invalid Unicode code point"),
            ("a{b=\"\\", "1:5: parse error: escape sequence not terminated"),
            ("{\"a.b\"=\"c\"}", r#"1:2: parse error: invalid label name "a.b""#),
            ("{a=\"\\xff\"}", "1:4: parse error: invalid UTF-8 rune"),
            (
                "{abcdefghijklmno 'pqrstuvwxyz'",
                r#"1:18: parse error: unexpected string "'pqrstuvwx"... in label set, expected "=""#,
            ),
        ] {
            let message = parse(text.as_bytes()).unwrap_err().to_string();
            assert_eq!(message, format!("couldn't parse labels: {error}"), "{text}");
        }
        let bad = parse(b"{app=\"\xff\"}").unwrap_err().to_string();
        assert_eq!(bad, "couldn't parse labels: 1:6: parse error: invalid UTF-8 rune");
        assert!(parse(b"\xff").is_err() && parse(b"{\xff}").is_err() && parse(b"{a=`\xff`}").is_err());
    }

    #[test]
    fn normalized_names_are_valid() {
        for (name, want) in [
            ("service.name", "service_name"),
            ("a--b", "a_b"),
            ("1abc", "key_1abc"),
            ("__x__", "__x__"),
            ("_x", "_x"),
            ("ünïcode", "_n_code"),
            ("http.status code", "http_status_code"),
            ("__a.b__", "__a_b__"),
        ] {
            assert_eq!(normalize_name(name.as_bytes()), want);
            assert!(is_name(want.as_bytes()), "{want}");
        }
        assert!(!is_name(b"") && !is_name(b"1a") && !is_name("ü".as_bytes()));
    }

    proptest! {
        #[test]
        fn label_text_round_trips(all in proptest::collection::vec(("[a-zA-Z_][a-zA-Z0-9_]{0,9}", "(.|\n|\"|\\\\){0,20}"), 0..5)) {
            let mut text = Vec::new();
            write(&mut text, all.iter().map(|(n, v)| (n.as_bytes(), v.as_bytes())));
            prop_assert_eq!(ok(std::str::from_utf8(&text).unwrap()), all.clone());
            // The model prints labels with other quoting.
            let labels = tailwater_model::Labels::from_pairs(parse(&text).unwrap());
            prop_assert_eq!(tailwater_model::Labels::from_pairs(parse(labels.to_string().as_bytes()).unwrap()), labels);
        }

        #[test]
        fn label_parser_never_panics(text in "[{}a=\"'`,!~\\\\xu0-9 \nü#]{0,40}", bytes in proptest::collection::vec(any::<u8>(), 0..30)) {
            drop(parse(text.as_bytes()));
            drop(parse(&bytes));
            drop(normalize_name(&bytes));
        }
    }
}
