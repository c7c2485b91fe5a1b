//! Built-in patterns that begin with a keyword or contain a sign. Each function returns the first
//! match at or after `from`.

use std::ops::Range;

use memchr::{memchr3, memmem};

use super::{at, run_end, run_start};

/// The beginning of every token of Tailwater.
pub const TOKEN_PREFIX: &str = "twt_";

/// The beginning of the tokens of `tailwater login`. Two parts of base64url follow it.
pub const LOGIN_PREFIX: &str = "twt_login_";

/// The length of any other token in bytes.
pub const TOKEN_LENGTH: usize = 50;

/// Most backslashes before an address that are counted.
const MAX_BACKSLASHES: usize = 32;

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
    let is_escaped = (start - run_start(text, start, MAX_BACKSLASHES, |byte| byte == b'\\')) % 2 == 1;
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

pub(super) fn tailwater_token(text: &[u8], mut from: usize) -> Option<Range<usize>> {
    loop {
        let start = from + memmem::find(text.get(from..)?, TOKEN_PREFIX.as_bytes())?;
        from = start + TOKEN_PREFIX.len();

        // The first part is JSON, so it begins like that of a JWT.
        if text[start..].strip_prefix(LOGIN_PREFIX.as_bytes()).is_some_and(|rest| rest.starts_with(b"eyJ")) {
            return Some(start..run_end(text, from, |byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)));
        }

        let end = run_end(text, from, |byte| byte.is_ascii_alphanumeric());
        if end - start == TOKEN_LENGTH {
            return Some(start..end);
        }
    }
}
