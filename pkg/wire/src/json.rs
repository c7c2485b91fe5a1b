//! Encoding of JSON text. Strings without special characters are copied in bulk.
//!
//! Invariants: the output is valid UTF-8 for any input. Each byte that is not part of a valid UTF-8
//! sequence becomes one U+FFFD, as with Go's encoder. Only characters that JSON requires to be
//! escaped are escaped.

use tailwater_model::Timestamp;
use wide::u8x16;

/// Bytes that are checked for special characters at once.
const CHUNK: usize = 32;

/// Bytes of a vector register that every processor has.
const LANES: usize = 16;

/// Appends a JSON string, quotes included.
pub(crate) fn string(out: &mut Vec<u8>, text: &[u8]) {
    out.reserve(text.len() + 2);
    out.push(b'"');
    if is_plain_ascii(text) {
        out.extend_from_slice(text);
    } else if std::str::from_utf8(text).is_ok() {
        escape(out, text);
    } else {
        for chunk in text.utf8_chunks() {
            escape(out, chunk.valid().as_bytes());
            for _ in chunk.invalid() {
                out.extend_from_slice("\u{fffd}".as_bytes());
            }
        }
    }
    out.push(b'"');
}

/// Returns true if a text needs neither escapes nor validation. False for short texts.
fn is_plain_ascii(text: &[u8]) -> bool {
    let Some(last) = text.last_chunk::<LANES>() else { return false };
    let mut special = mark_special(*last);
    for chunk in text.as_chunks().0 {
        special |= mark_special(*chunk);
    }
    special.to_bitmask() == 0
}

/// Sets the highest bit of the bytes that need an escape. Those beyond ASCII have it anyway.
#[inline]
fn mark_special(chunk: [u8; LANES]) -> u8x16 {
    let bytes = u8x16::from_array(chunk);
    // The subtraction wraps for control characters.
    let controls = bytes - u8x16::splat(b' ');
    bytes | controls | bytes.simd_eq(u8x16::splat(b'"')) | bytes.simd_eq(u8x16::splat(b'\\'))
}

fn escape(out: &mut Vec<u8>, text: &[u8]) {
    let (mut from, mut at) = (0, 0);
    loop {
        while let Some(chunk) = text.get(at..at + CHUNK) {
            // A fold is vectorized, `any` is not.
            if chunk.iter().fold(false, |any, b| any | (*b < 0x20) | (*b == b'"') | (*b == b'\\')) {
                break;
            }
            at += CHUNK;
        }
        while text.get(at).is_some_and(|b| !SPECIAL[*b as usize]) {
            at += 1;
        }
        let Some(&byte) = text.get(at) else { break };
        out.extend_from_slice(&text[from..at]);
        match byte {
            b'"' => out.extend_from_slice(b"\\\""),
            b'\\' => out.extend_from_slice(b"\\\\"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            _ => {
                out.extend_from_slice(b"\\u00");
                out.extend([byte >> 4, byte & 15].map(|n| b"0123456789abcdef"[n as usize]));
            }
        }
        at += 1;
        from = at;
    }
    out.extend_from_slice(&text[from..]);
}

const SPECIAL: [bool; 256] = {
    let mut table = [false; 256];
    let mut b = 0;
    while b < 0x20 {
        table[b] = true;
        b += 1;
    }
    table[b'"' as usize] = true;
    table[b'\\' as usize] = true;
    table
};

/// Appends an object of strings.
pub(crate) fn object<'a>(out: &mut Vec<u8>, members: impl IntoIterator<Item = (&'a str, &'a str)>) {
    out.push(b'{');
    for (i, (name, value)) in members.into_iter().enumerate() {
        if i > 0 {
            out.push(b',');
        }
        string(out, name.as_bytes());
        out.push(b':');
        string(out, value.as_bytes());
    }
    out.push(b'}');
}

/// Appends an array of strings.
pub(crate) fn strings<S: AsRef<str>>(out: &mut Vec<u8>, all: impl IntoIterator<Item = S>) {
    out.push(b'[');
    for (i, text) in all.into_iter().enumerate() {
        if i > 0 {
            out.push(b',');
        }
        string(out, text.as_ref().as_bytes());
    }
    out.push(b']');
}

/// Appends a number.
pub(crate) fn integer(out: &mut Vec<u8>, value: impl itoa::Integer) {
    out.extend_from_slice(itoa::Buffer::new().format(value).as_bytes());
}

/// Appends a time as a string of nanoseconds, the form of the v1 API.
pub(crate) fn nanoseconds(out: &mut Vec<u8>, time: Timestamp) {
    out.push(b'"');
    integer(out, time.nanos());
    out.push(b'"');
}

/// Appends a time in RFC 3339 without trailing zeros, the form of the legacy API.
pub(crate) fn rfc3339(out: &mut Vec<u8>, time: Timestamp) {
    // jiff's range includes every i64 of nanoseconds, so the conversion cannot fail.
    let time = jiff::Timestamp::from_nanosecond(i128::from(time.nanos())).unwrap_or_default();
    string(out, time.to_string().as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(text: &[u8]) -> String {
        let mut out = Vec::new();
        string(&mut out, text);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn json_strings_round_trip() {
        let all: String = (0..0x300).filter_map(char::from_u32).chain(['\u{2028}', '\u{10ffff}']).collect();
        for from in (0..all.len()).filter(|i| all.is_char_boundary(*i)) {
            let text = &all[from..];
            assert_eq!(serde_json::from_str::<String>(&json(text.as_bytes())).unwrap(), text);
        }
    }

    #[test]
    fn invalid_utf8_is_replaced_byte_by_byte() {
        assert_eq!(json(b"a\xff\"\xe2\x82 \xf0\x9f\x98"), "\"a\u{fffd}\\\"\u{fffd}\u{fffd} \u{fffd}\u{fffd}\u{fffd}\"");
    }

    #[test]
    fn special_characters_are_escaped_at_any_offset() {
        for (at, byte) in (0..100).flat_map(|at| [b'\n', 0x1f, b'"', b'\\', 0x80].map(|byte| (at, byte))) {
            let mut text = vec![b'x'; 100];
            text[at] = byte;
            assert_eq!(serde_json::from_str::<String>(&json(&text)).unwrap(), String::from_utf8_lossy(&text));
        }
    }

    #[test]
    fn rfc3339_times_have_no_trailing_zeros() {
        let text = |ns| {
            let mut out = Vec::new();
            rfc3339(&mut out, Timestamp(ns));
            String::from_utf8(out).unwrap()
        };
        assert_eq!(text(1_793_535_750_370_383_810), r#""2026-11-01T12:22:30.37038381Z""#);
        assert_eq!(text(1_793_534_400_000_000_000), r#""2026-11-01T12:00:00Z""#);
        assert!(text(i64::MIN).starts_with("\"1677-09-21T") && text(i64::MAX).starts_with("\"2262-04-11T"));
    }
}
