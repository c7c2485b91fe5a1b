//! Lenient JSON scanner for log lines. It accepts the same malformed input as Loki.
//!
//! Invariants: only syntax needed to find the next element is validated. Anything that starts like
//! a number is a number. A string ends at the first quote with an even number of backslashes before
//! it. Every function is a single forward scan.

/// The object has no end, or the value is not an object.
pub const NO_OBJECT: &str = "Value looks like object, but can't find closing '}' symbol";
/// The array has no end, or the text ends within an object.
pub const NO_ARRAY: &str = "Value is array, but can't find closing ']' symbol";
/// The string has no end.
pub const NO_STRING: &str = "Value is string, but can't find closing '\"' symbol";
/// The key has no end or no colon.
pub const MALFORMED: &str = "Malformed JSON error";
/// The first byte starts no value.
pub const UNKNOWN: &str = "Unknown value type";
/// Has no equivalent in Loki. Deeper objects are not read.
pub const TOO_DEEP: &str = "objects are nested too deeply";

/// Type of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueKind {
    /// The span excludes the quotes.
    String,
    /// Anything that starts like a number.
    Number,
    /// `true` or `false`.
    Bool,
    /// `null`.
    Null,
    /// The span includes the braces.
    Object,
    /// The span includes the brackets.
    Array,
}

/// Value, and the position after it.
#[derive(Clone, Copy, Debug)]
pub struct JsonValue<'a> {
    /// The type, by the first byte.
    pub kind: ValueKind,
    /// The text, with its escapes.
    pub raw: &'a [u8],
    /// The position after the value and its closing quote.
    pub end: usize,
}

/// Returns the position of the first byte at or after `from` that is not white space.
#[inline]
pub fn skip_space(text: &[u8], from: usize) -> Option<usize> {
    text.get(from..)?.iter().position(|b| !matches!(b, b' ' | b'\t' | b'\n' | b'\r')).map(|i| from + i)
}

/// Length in bytes up to which a vectorised search does not pay off.
const SHORT: usize = 16;

/// Number of words of a string that are tested before a vectorised search. Most end in them.
const SHORT_WORDS: usize = 5;

/// The lowest bit of each byte of a word.
pub const ONES: u64 = 0x0101_0101_0101_0101;
/// The highest bit of each byte of a word.
pub const TOPS: u64 = 0x8080_8080_8080_8080;

/// The lowest set top bit marks the first byte that is zero. Higher ones may be wrong.
#[inline]
pub fn zero_bytes(x: u64) -> u64 {
    x.wrapping_sub(ONES) & !x & TOPS
}

/// Returns the position of the closing quote of a string. `from` is after the opening quote.
#[inline]
pub fn string_end(text: &[u8], mut from: usize) -> Option<usize> {
    for word in text.get(from..)?.as_chunks().0.iter().take(SHORT_WORDS) {
        let word = u64::from_le_bytes(*word);
        let found = zero_bytes(word ^ (ONES * u64::from(b'"'))) | zero_bytes(word ^ (ONES * u64::from(b'\\')));
        if found != 0 {
            from += (found.trailing_zeros() / 8) as usize;
            if text[from] == b'"' {
                return Some(from);
            }
            break;
        }
        from += 8;
    }
    long_string_end(text, from)
}

fn long_string_end(text: &[u8], mut from: usize) -> Option<usize> {
    loop {
        let at = from + memchr::memchr2(b'"', b'\\', text.get(from..)?)?;
        if text[at] == b'"' {
            return Some(at);
        }
        from = at + 2;
    }
}

/// Returns the position after the bracket that closes the one at `from`; skips strings.
pub fn block_end(text: &[u8], from: usize, open: u8, close: u8) -> Option<usize> {
    let mut depth = 0_usize;
    let mut at = from;
    loop {
        at += memchr::memchr3(b'"', open, close, text.get(at..)?)?;
        if text[at] == b'"' {
            at = string_end(text, at + 1)?;
        } else if text[at] == open {
            depth += 1;
        } else {
            depth = depth.saturating_sub(1);
            if depth == 0 {
                return Some(at + 1);
            }
        }
        at += 1;
    }
}

/// Reads the value whose first byte is at `at`.
#[inline]
pub fn value(text: &[u8], at: usize) -> Result<JsonValue<'_>, &'static str> {
    let Some(first) = text.get(at) else { return Err(MALFORMED) };
    let (kind, end) = match first {
        b'"' => {
            let end = string_end(text, at + 1).ok_or(NO_STRING)?;
            return Ok(JsonValue { kind: ValueKind::String, raw: &text[at + 1..end], end: end + 1 });
        }
        b'[' => (ValueKind::Array, block_end(text, at, b'[', b']').ok_or(NO_ARRAY)?),
        b'{' => (ValueKind::Object, block_end(text, at, b'{', b'}').ok_or(NO_OBJECT)?),
        first => {
            let ends = |b: &u8| matches!(b, b' ' | b'\t' | b'\r' | b'\n' | b',' | b'}' | b']');
            let end = text[at..].iter().position(ends).map_or(text.len(), |i| at + i);
            let kind = match &text[at..end] {
                b"true" | b"false" => ValueKind::Bool,
                b"null" => ValueKind::Null,
                _ if first.is_ascii_digit() || *first == b'-' => ValueKind::Number,
                _ => return Err(UNKNOWN),
            };
            (kind, end)
        }
    };
    Ok(JsonValue { kind, raw: &text[at..end], end })
}

/// Next element of an object.
pub enum Member<'a> {
    /// Key as written between its quotes, and the position of its value.
    Key(&'a [u8], usize),
    /// End of the object.
    End,
}

/// Reads up to the value of the next member. `at` is after `{` (`first`) or after a comma.
#[inline]
pub fn member(text: &[u8], at: usize, first: bool) -> Result<Member<'_>, &'static str> {
    let at = skip_space(text, at).ok_or(if first { MALFORMED } else { NO_ARRAY })?;
    match text[at] {
        b'}' => return Ok(Member::End),
        b'"' => {}
        _ => return Err(NO_OBJECT),
    }
    let end = string_end(text, at + 1).ok_or(MALFORMED)?;
    let colon = skip_space(text, end + 1).filter(|at| text[*at] == b':').ok_or(MALFORMED)?;
    let value = skip_space(text, colon + 1).ok_or(MALFORMED)?;
    Ok(Member::Key(&text[at + 1..end], value))
}

/// Reads up to the position after the next comma. Returns `None` at the end of the object.
#[inline]
pub fn after_value(text: &[u8], at: usize) -> Result<Option<usize>, &'static str> {
    let at = skip_space(text, at).ok_or(NO_ARRAY)?;
    match text[at] {
        b',' => Ok(Some(at + 1)),
        b'}' => Ok(None),
        _ => Err(NO_OBJECT),
    }
}

/// Returns true if a string has escapes.
#[inline]
fn has_escape(raw: &[u8]) -> bool {
    if raw.len() <= SHORT { raw.contains(&b'\\') } else { memchr::memchr(b'\\', raw).is_some() }
}

/// Condition of the escapes of a string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Escapes {
    /// All are decoded, or there are none.
    Valid,
    /// All are decoded; half of a surrogate pair became U+FFFD.
    LoneSurrogate,
    /// One is invalid, so none is decoded: the `\n` in `C:\Users\nina` is no line feed.
    Invalid,
}

/// Returns the text of a JSON string. `out` holds it if it differs from `raw`.
#[inline]
pub fn unescape<'a>(raw: &'a [u8], out: &'a mut Vec<u8>) -> (&'a [u8], Escapes) {
    unescape_with(raw, br#""\/"#, out)
}

/// Like [`unescape`]. `verbatim` lists the bytes that stand for themselves after a backslash.
#[inline]
pub fn unescape_with<'a>(raw: &'a [u8], verbatim: &[u8], out: &'a mut Vec<u8>) -> (&'a [u8], Escapes) {
    if !has_escape(raw) {
        return (raw, Escapes::Valid);
    }
    match decode(raw, verbatim, out) {
        Some(escapes) => (out, escapes),
        None => (raw, Escapes::Invalid),
    }
}

/// Returns `None` if an escape is invalid.
fn decode(raw: &[u8], verbatim: &[u8], out: &mut Vec<u8>) -> Option<Escapes> {
    let mut escapes = Escapes::Valid;
    out.clear();
    let mut rest = raw;
    while let Some(at) = memchr::memchr(b'\\', rest) {
        out.extend_from_slice(&rest[..at]);
        let plain = match rest.get(at + 1)? {
            b'b' => 8,
            b'f' => 12,
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'u' => {
                let (c, len) = unicode_escape(hex4(&rest[at..])?, &rest[at..]).unwrap_or_else(|| {
                    escapes = Escapes::LoneSurrogate;
                    (char::REPLACEMENT_CHARACTER, 6)
                });
                out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
                rest = &rest[at + len..];
                continue;
            }
            b if verbatim.contains(b) => *b,
            _ => return None,
        };
        out.push(plain);
        rest = &rest[at + 2..];
    }
    out.extend_from_slice(rest);
    Some(escapes)
}

/// Decodes the `\uXXXX` with the number `high`, or its surrogate pair, and returns the length.
fn unicode_escape(high: u32, text: &[u8]) -> Option<(char, usize)> {
    if !(0xD800..0xE000).contains(&high) {
        return char::from_u32(high).map(|c| (c, 6));
    }
    let low = hex4(text.get(6..)?)?;
    let (0xD800..0xDC00, 0xDC00..0xE000) = (high, low) else { return None };
    char::from_u32(0x10000 + ((high - 0xD800) << 10) + (low - 0xDC00)).map(|c| (c, 12))
}

/// Parses the number of a `\uXXXX` at the start of a text.
fn hex4(text: &[u8]) -> Option<u32> {
    let digits = text.get(2..6).filter(|_| text.starts_with(b"\\u"))?;
    digits.iter().try_fold(0, |n, b| Some(n << 4 | char::from(*b).to_digit(16)?))
}
