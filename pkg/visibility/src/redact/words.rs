//! Built-in patterns that begin with a keyword or contain a sign. Each function returns the first
//! match at or after `from`.

use std::ops::Range;

use memchr::{memchr2, memchr3, memmem};

use super::{at, run_end, run_start};

/// The beginning of every token of Tailwater.
pub const TOKEN_PREFIX: &str = "twt_";

/// The length of such a token in bytes.
pub const TOKEN_LENGTH: usize = 50;

/// The keys of `secret`. They may be the end of a longer name, and `_` may be `-`.
const SECRET_KEYS: [&str; 8] = ["password", "passwd", "pwd", "secret", "token", "api_key", "apikey", "access_key"];

/// Most blanks and quotes between a key and its separator.
const MAX_GAP: usize = 32;

fn is_blank(byte: u8) -> bool {
    byte == b' ' || byte == b'\t'
}

/// Returns true for the two bytes of a letter of most alphabets other than ASCII.
fn is_accented(first: u8, second: u8) -> bool {
    (0xc3..=0xdf).contains(&first) && second & 0xc0 == 0x80
}

pub(super) fn email(text: &[u8], from: usize) -> Option<Range<usize>> {
    let mut next = from;
    loop {
        let sign = next + memchr3(b'@', b'%', b'\\', text.get(next..)?)?;
        next = sign + 1;

        let spellings: [&[u8]; 3] = [b"@", b"%40", br"\u0040"];
        let Some(spelling) = spellings.into_iter().find(|spelling| text[sign..].starts_with(spelling)) else {
            continue;
        };

        let Some(end) = host_end(text, sign + spelling.len()) else { continue };
        let start = local_part_start(text, from, sign);
        if start < sign {
            return Some(start..end);
        }
    }
}

/// The end of the longest host name with a dot whose last part has at least two letters.
fn host_end(text: &[u8], start: usize) -> Option<usize> {
    let mut position = start;
    // The letters since the last dot, if nothing else has followed it.
    let mut letters: Option<usize> = None;
    let mut end = None;
    loop {
        let byte = at(text, position);
        let is_wide = is_accented(byte, at(text, position + 1));
        letters = match byte {
            b'.' if position > start => Some(0),
            b'0'..=b'9' | b'-' => None,
            _ if is_wide || byte.is_ascii_alphabetic() => letters.map(|letters| letters + 1),
            _ => return end,
        };
        position += 1 + usize::from(is_wide);
        if letters >= Some(2) {
            end = Some(position);
        }
    }
}

fn local_part_start(text: &[u8], from: usize, sign: usize) -> usize {
    let mut start = sign;
    loop {
        start = run_start(text, start, start - from, |byte| byte.is_ascii_alphanumeric() || b"._%+-".contains(&byte));
        if start < from + 2 || !is_accented(text[start - 2], text[start - 1]) {
            break;
        }
        start -= 2;
    }

    // The letters of an escape sequence belong to its backslash.
    let is_escaped = (start - run_start(text, start, MAX_GAP, |byte| byte == b'\\')) % 2 == 1;
    match &text[start..sign] {
        [b'u', a, b, c, d, _, ..] if is_escaped && [a, b, c, d].iter().all(|byte| byte.is_ascii_hexdigit()) => {
            start + 5
        }
        [b'n' | b'r' | b't' | b'b' | b'f', ..] if is_escaped => start + 1,
        _ => start,
    }
}

pub(super) fn jwt(text: &[u8], mut from: usize) -> Option<Range<usize>> {
    let part_end = |start| run_end(text, start, |byte| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-');
    loop {
        let start = from + memmem::find(text.get(from..)?, b"eyJ")?;
        from = part_end(start);
        if text[from..].starts_with(b".eyJ") {
            let claims_end = part_end(from + 1);
            if at(text, claims_end) == b'.' {
                return Some(start..part_end(claims_end + 1));
            }
        }
    }
}

/// Finds a word that begins with `b`, in any case and followed by blanks. Returns its start and the
/// position after the blanks.
fn find_scheme(text: &[u8], mut from: usize, word: &[u8]) -> Option<(usize, usize)> {
    loop {
        let start = from + memchr2(b'b', b'B', text.get(from..)?)?;
        let end = start + word.len();
        if text.get(start..end)?.eq_ignore_ascii_case(word) && is_blank(at(text, end)) {
            return Some((start, run_end(text, end, is_blank)));
        }
        from = start + 1;
    }
}

pub(super) fn bearer(text: &[u8], from: usize) -> Option<Range<usize>> {
    const HEADER: &[u8] = b"authorization";
    let mut next = from;
    loop {
        let (start, value) = find_scheme(text, next, b"bearer")?;
        let end = run_end(text, value, |byte| byte.is_ascii_alphanumeric() || b"_-.~+/=".contains(&byte));
        next = value;

        let gap = run_start(text, start, MAX_GAP.min(start - from), |byte| b" \t:=\"'\\[".contains(&byte));
        let header = gap.checked_sub(HEADER.len()).filter(|header| text[*header..gap].eq_ignore_ascii_case(HEADER));
        let is_long = end - value >= 20 || (end - value >= 8 && text[value..end].iter().any(u8::is_ascii_digit));
        if end > value && (header.is_some() || is_long) {
            // With quotes between them, header and value are two JSON strings.
            let is_plain = text[gap..start].trim_ascii() == b":";
            return Some(header.filter(|header| is_plain && *header >= from).unwrap_or(start)..end);
        }
    }
}

pub(super) fn basic(text: &[u8], mut from: usize) -> Option<Range<usize>> {
    loop {
        let (start, value) = find_scheme(text, from, b"basic")?;
        let end = run_end(text, value, |byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte));
        from = value;

        let may_be_encoded = text[start..].starts_with(b"Basic") && (end - value) % 4 == 0;
        let is_prose = !may_be_encoded && text[value..end].iter().all(u8::is_ascii_lowercase);
        if end - value >= 8 && !is_prose {
            return Some(start..end);
        }
    }
}

/// The value after one of [`SECRET_KEYS`] and `=` or `:`.
pub(super) fn secret(text: &[u8], mut from: usize) -> Option<Range<usize>> {
    loop {
        let separator = from + memchr2(b'=', b':', text.get(from..)?)?;
        from = separator + 1;

        let key_end = run_start(text, separator, MAX_GAP, |byte| b" \t\"'\\".contains(&byte));
        let ends_with = |key: &&str| {
            let is_same = |(found, key): (&u8, u8)| found.to_ascii_lowercase() == key || (*found, key) == (b'-', b'_');
            key_end >= key.len() && text[..key_end].iter().rev().zip(key.bytes().rev()).all(is_same)
        };
        // `token::parse` is a path in a program.
        if !SECRET_KEYS.iter().any(ends_with) || text[separator..].starts_with(b"::") {
            continue;
        }

        let is_key_quoted = text[key_end..separator].contains(&b'"');
        if let Some(value) = secret_value(text, run_end(text, from, is_blank), is_key_quoted) {
            return Some(value);
        }
    }
}

fn secret_value(text: &[u8], start: usize, is_key_quoted: bool) -> Option<Range<usize>> {
    let opening = match &text[start..] {
        [b'\\', b'"', ..] => &text[start..start + 2],
        [b'"' | b'\'', ..] => &text[start..=start],
        // An object or a list.
        [b'{' | b'[', ..] if is_key_quoted => return None,
        _ => &[],
    };

    let start = start + opening.len();
    // The quote ends a string that the key is in.
    if !opening.is_empty() && !is_key_quoted && b",:}] ".contains(&at(text, start)) {
        return None;
    }

    let mut end = start;
    while let Some(rest @ [byte, ..]) = text.get(end..) {
        let is_end = match opening {
            [] => b" \t\r\n\"',}".contains(byte) || rest.starts_with(b"\\\""),
            [b'"'] => *byte == b'"',
            _ => *byte == b'"' || rest.starts_with(opening),
        };
        if is_end {
            break;
        }
        end += 1 + usize::from(*byte == b'\\' && at(text, end + 1).is_ascii());
    }
    Some(start..end.min(text.len())).filter(|value| !value.is_empty())
}

pub(super) fn tailwater_token(text: &[u8], mut from: usize) -> Option<Range<usize>> {
    loop {
        let start = from + memmem::find(text.get(from..)?, TOKEN_PREFIX.as_bytes())?;
        from = start + TOKEN_PREFIX.len();
        let end = run_end(text, from, |byte| byte.is_ascii_alphanumeric());
        if end - start == TOKEN_LENGTH {
            return Some(start..end);
        }
    }
}
