//! Pull parser for JSON push bodies. It builds no tree, copies nothing and checks the syntax
//! strictly, but not whether strings are UTF-8.
//!
//! Invariants:
//! * Nesting takes a byte per level and no stack.
//! * An invalid string still has an end, so it does not stop the reader. The caller decides about
//!   it; see [`JsonReader::invalid_string`].
//! * A string is returned as a [`JsonStr`]: a span of the body or, if it has escapes, of the
//!   caller's scratch buffer.
//! * Errors have the texts of the JSON library that Loki uses.

use std::borrow::Cow;

use memchr::memchr2;

use crate::Error;

/// Removes the byte-order mark that Windows programs write before UTF-8.
pub(crate) fn without_bom(text: &[u8]) -> &[u8] {
    text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text)
}

/// An error at the reader's current position.
#[derive(Debug)]
pub(crate) enum JsonError {
    /// Invalid JSON: the failed operation and the reason.
    Syntax(&'static str, Cow<'static, str>),
    /// Valid JSON of the wrong type or form: Loki's text, if Loki refuses it too, and the cause.
    Value(Option<&'static str>, &'static str),
    /// The push is rejected for other reasons, for example its size.
    Other(Error),
}

impl From<Error> for JsonError {
    fn from(error: Error) -> Self {
        Self::Other(error)
    }
}

/// The content of a JSON string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct JsonStr {
    start: u32,
    end: u32,
    unescaped: bool,
}

impl JsonStr {
    /// The content, from the body or from the scratch buffer that the string was read into.
    pub(crate) fn bytes<'a>(&self, body: &'a [u8], scratch: &'a [u8]) -> &'a [u8] {
        let source = if self.unescaped { scratch } else { body };
        source.get(self.start as usize..self.end as usize).unwrap_or_default()
    }
}

/// A reader of a JSON text of at most 4 GiB.
pub(crate) struct JsonReader<'a> {
    pub(crate) buf: &'a [u8],
    pub(crate) pos: usize,
    /// Number of unpaired surrogates that were replaced by U+FFFD.
    pub(crate) unpaired_surrogates: u64,
    /// Set by a string with a control character or an unknown escape, which are read as they stand.
    pub(crate) invalid_string: bool,
}

impl<'a> JsonReader<'a> {
    pub(crate) fn new(buf: &'a [u8]) -> Self {
        Self { buf, pos: 0, unpaired_surrogates: 0, invalid_string: false }
    }

    /// Consumes white space and the byte after it. Returns 0 at the end.
    #[inline]
    pub(crate) fn next_token(&mut self) -> u8 {
        while let Some(&b) = self.buf.get(self.pos) {
            self.pos += 1;
            if !matches!(b, b' ' | b'\n' | b'\t' | b'\r') {
                return b;
            }
        }
        0
    }

    /// Consumes white space and returns the byte after it without consuming it. Returns 0 at the
    /// end.
    #[inline]
    pub(crate) fn peek(&mut self) -> u8 {
        while let Some(&b) = self.buf.get(self.pos) {
            if !matches!(b, b' ' | b'\n' | b'\t' | b'\r') {
                return b;
            }
            self.pos += 1;
        }
        0
    }

    /// Reads the rest of a literal after its first byte.
    pub(crate) fn read_literal(&mut self, rest: &'static str) -> Result<(), JsonError> {
        let end = (self.pos + rest.len()).min(self.buf.len());
        if &self.buf[self.pos..end] != rest.as_bytes() {
            self.pos = end;
            let name = if rest.len() == 3 { "skipThreeBytes" } else { "skipFourBytes" };
            return Err(JsonError::Syntax(name, format!("expect {rest}").into()));
        }
        self.pos = end;
        Ok(())
    }

    /// Reads a string after its opening quote, including the closing quote.
    fn skip_string(&mut self) -> Result<(), JsonError> {
        while self.skip_plain_text()? {
            self.pos = (self.pos + 1).min(self.buf.len());
        }
        Ok(())
    }

    /// Reads the content of a string up to and including the next quote or backslash. Returns true
    /// for a backslash.
    #[inline]
    fn skip_plain_text(&mut self) -> Result<bool, JsonError> {
        let rest = &self.buf[self.pos..];
        let Some(len) = memchr2(b'"', b'\\', rest) else {
            self.pos = self.buf.len();
            return Err(JsonError::Syntax("ReadString", "unexpected end of input".into()));
        };
        // A fold is vectorized.
        self.invalid_string |= rest[..len].iter().fold(false, |any, b| any | (*b < 0x20));
        self.pos += len + 1;
        Ok(rest[len] == b'\\')
    }

    /// Reads a string after its opening quote. A string with escapes is appended to `scratch`
    /// without them.
    #[inline]
    pub(crate) fn read_string(&mut self, scratch: &mut Vec<u8>) -> Result<JsonStr, JsonError> {
        let start = self.pos;
        if !self.skip_plain_text()? {
            return Ok(JsonStr { start: start as u32, end: self.pos as u32 - 1, unescaped: false });
        }

        let from = scratch.len();
        scratch.extend_from_slice(&self.buf[start..self.pos - 1]);
        loop {
            self.unescape(scratch);
            if !self.copy_plain_text(scratch)? {
                return Ok(JsonStr { start: from as u32, end: scratch.len() as u32, unescaped: true });
            }
        }
    }

    /// Same as [`JsonReader::skip_plain_text`], and appends the text.
    #[inline]
    fn copy_plain_text(&mut self, out: &mut Vec<u8>) -> Result<bool, JsonError> {
        // In a line of JSON, the next escape is only a few bytes away. A copy of a fixed length and
        // a search within words need no calls.
        if let Some(chunk) = self.buf[self.pos..].first_chunk::<16>() {
            let len = plain_len(chunk);
            if let Some(end @ (b'"' | b'\\')) = chunk.get(len) {
                let kept = out.len() + len;
                out.extend_from_slice(chunk);
                out.truncate(kept);
                self.pos += len + 1;
                return Ok(*end == b'\\');
            }
        }

        let start = self.pos;
        let has_escape = self.skip_plain_text()?;
        out.extend_from_slice(&self.buf[start..self.pos - 1]);
        Ok(has_escape)
    }

    /// Reads an escape after its backslash, and appends what it stands for.
    #[inline]
    fn unescape(&mut self, out: &mut Vec<u8>) {
        let byte = match self.buf.get(self.pos) {
            Some(code @ (b'"' | b'\\' | b'/')) => *code,
            Some(b'b') => b'\x08',
            Some(b'f') => b'\x0c',
            Some(b'n') => b'\n',
            Some(b'r') => b'\r',
            Some(b't') => b'\t',
            _ => return self.unescape_code_point(out),
        };
        out.push(byte);
        self.pos += 1;
    }

    /// Same as [`JsonReader::unescape`] for `\u`, and for invalid escapes.
    fn unescape_code_point(&mut self, out: &mut Vec<u8>) {
        let escape = &self.buf[self.pos - 1..];
        let Some(unit) = code_unit(escape) else {
            self.invalid_string = true;
            return out.push(b'\\');
        };

        let decoded = char::decode_utf16([unit].into_iter().chain(code_unit(&escape[6..]))).next();
        let character = decoded.and_then(Result::ok);
        self.unpaired_surrogates += u64::from(character.is_none());
        self.pos += 6 * character.map_or(1, char::len_utf16) - 1;
        out.extend_from_slice(character.unwrap_or(char::REPLACEMENT_CHARACTER).encode_utf8(&mut [0; 4]).as_bytes());
    }

    /// Reads any value as text: the content of a string, otherwise its JSON.
    pub(crate) fn read_text(&mut self, scratch: &mut Vec<u8>) -> Result<JsonStr, JsonError> {
        if self.peek() == b'"' {
            self.pos += 1;
            return self.read_string(scratch);
        }
        let start = self.pos;
        self.skip()?;
        Ok(JsonStr { start: start as u32, end: self.pos as u32, unescaped: false })
    }

    /// Reads the key of an object's member after its opening quote, including the colon.
    #[inline]
    pub(crate) fn read_key(&mut self, scratch: &mut Vec<u8>) -> Result<JsonStr, JsonError> {
        let key = self.read_string(scratch)?;
        self.read_colon()?;
        Ok(key)
    }

    #[inline]
    fn read_colon(&mut self) -> Result<(), JsonError> {
        match self.next_token() {
            b':' => Ok(()),
            c => Err(unexpected("ReadObject", "expect : after object field, but found ", c)),
        }
    }

    /// Reads the opening quote of an object's first key, after the opening brace. Returns `false`
    /// if it reads the closing brace instead.
    #[inline]
    pub(crate) fn first_member(&mut self) -> Result<bool, JsonError> {
        match self.next_token() {
            b'"' => Ok(true),
            b'}' => Ok(false),
            c => Err(unexpected("ReadObjectCB", "expect \" after {, but found ", c)),
        }
    }

    /// Reads the comma after a member and the opening quote of the next key. Returns `false` if it
    /// reads the closing brace instead.
    #[inline]
    pub(crate) fn next_member(&mut self) -> Result<bool, JsonError> {
        match self.next_token() {
            b',' => match self.next_token() {
                b'"' => Ok(true),
                c => Err(unexpected("ReadString", "expects \" or n, but found ", c)),
            },
            b'}' => Ok(false),
            _ => Err(JsonError::Syntax("ReadObjectCB", "object not ended with }".into())),
        }
    }

    /// Returns true if an array has elements, after the opening bracket. If not, reads the closing
    /// bracket.
    #[inline]
    pub(crate) fn first_element(&mut self) -> bool {
        if self.peek() == b']' {
            self.pos += 1;
            return false;
        }
        true
    }

    /// Reads the comma after an element. Returns `false` if it reads the closing bracket instead.
    #[inline]
    pub(crate) fn next_element(&mut self) -> Result<bool, JsonError> {
        match self.next_token() {
            b',' => Ok(true),
            b']' => Ok(false),
            c => Err(unexpected("ReadArrayCB", "expect ] in the end, but found ", c)),
        }
    }

    /// Reads a value and checks its syntax.
    pub(crate) fn skip(&mut self) -> Result<(), JsonError> {
        let mut open = Vec::new();
        'value: loop {
            match self.next_token() {
                b'"' => {
                    self.skip_string()?;
                }
                b'n' => self.read_literal("ull")?,
                b't' => self.read_literal("rue")?,
                b'f' => self.read_literal("alse")?,
                c @ (b'-' | b'0'..=b'9') => self.skip_number(c)?,
                c @ (b'[' | b'{') => {
                    let empty = if c == b'[' { !self.first_element() } else { !self.first_member()? };
                    if !empty {
                        open.push(c);
                        if c == b'{' {
                            self.skip_string()?;
                            self.read_colon()?;
                        }
                        continue 'value;
                    }
                }
                c => return Err(JsonError::Syntax("Skip", format!("do not know how to skip: {c}").into())),
            }
            loop {
                match open.last() {
                    None => return Ok(()),
                    Some(b'[') => {
                        if self.next_element()? {
                            continue 'value;
                        }
                    }
                    Some(_) => {
                        if self.next_member()? {
                            self.skip_string()?;
                            self.read_colon()?;
                            continue 'value;
                        }
                    }
                }
                open.pop();
            }
        }
    }

    /// Reads the rest of a number after its first byte.
    fn skip_number(&mut self, first: u8) -> Result<(), JsonError> {
        let digits = |r: &mut Self| {
            let from = r.pos;
            while r.buf.get(r.pos).is_some_and(u8::is_ascii_digit) {
                r.pos += 1;
            }
            r.pos > from
        };
        let bad = || JsonError::Syntax("skipNumber", "invalid number".into());
        let leading = if first == b'-' { self.pos } else { self.pos - 1 };
        self.pos = leading;
        if !digits(self) || (self.buf[leading] == b'0' && self.pos > leading + 1) {
            return Err(bad());
        }
        if self.buf.get(self.pos) == Some(&b'.') {
            self.pos += 1;
            if !digits(self) {
                return Err(bad());
            }
        }
        if matches!(self.buf.get(self.pos), Some(b'e' | b'E')) {
            self.pos += 1;
            if matches!(self.buf.get(self.pos), Some(b'+' | b'-')) {
                self.pos += 1;
            }
            if !digits(self) {
                return Err(bad());
            }
        }
        Ok(())
    }

    /// Adds the position and the surrounding text to an error, as Loki does. `path` names the type
    /// and field that is decoded.
    #[cold]
    pub(crate) fn locate(&self, path: &str, error: JsonError) -> Error {
        let around = |n: usize| {
            let excerpt = &self.buf[self.pos.saturating_sub(n)..(self.pos + n).min(self.buf.len())];
            String::from_utf8_lossy(excerpt)
        };
        let (near, far, at) = (around(10), around(50), self.pos.min(10));
        let place = format!("error found in #{at} byte of ...|{near}|..., bigger context ...|{far}|...");
        Error::malformed(match error {
            JsonError::Other(error) => return error,
            JsonError::Syntax(operation, message) => format!("{path}{operation}: {message}, {place}"),
            JsonError::Value(Some(message), cause) => format!("{path}unmarshalerDecoder: {message}, {place}\n{cause}"),
            JsonError::Value(None, cause) => format!("{cause}, near ...|{far}|..."),
        })
    }
}

#[cold]
pub(crate) fn unexpected(operation: &'static str, message: &'static str, byte: u8) -> JsonError {
    JsonError::Syntax(operation, format!("{message}{}", char::from(byte)).into())
}

/// Returns the number of bytes before the first quote, backslash or control character.
#[inline]
fn plain_len(chunk: &[u8; 16]) -> usize {
    const ONES: u128 = u128::MAX / 0xff;
    // The lowest set top bit marks the first byte that is below a limit. Higher ones may be wrong.
    let below = |bytes: u128, limit: u8| bytes.wrapping_sub(ONES * u128::from(limit)) & !bytes & (ONES << 7);
    let bytes = u128::from_le_bytes(*chunk);
    let equal = |byte: u8| below(bytes ^ (ONES * u128::from(byte)), 1);
    (equal(b'"') | equal(b'\\') | below(bytes, 0x20)).trailing_zeros() as usize / 8
}

/// Parses the escape `\uXXXX` at the start of a text.
fn code_unit(text: &[u8]) -> Option<u16> {
    let digits = text.strip_prefix(b"\\u")?.get(..4)?;
    digits.iter().try_fold(0, |unit, digit| Some(unit << 4 | char::from(*digit).to_digit(16)? as u16))
}
