//! Levels that are words in the text of a line.

use super::Level;

/// Maximum length of `[module:level]` in bytes.
const MAX_TAG_BYTES: usize = 40;

/// Values that say that there is no error, warning and so on.
const EMPTY_VALUES: [&str; 11] = ["null", "nil", "<nil>", "none", "undefined", "false", "0", "\"\"", "''", "[]", "{}"];

/// First three bytes of level words. Small letters match both cases; `?` is a letter or a colon.
const PREFIXES: [&[u8; 3]; 13] =
    [b"tra", b"deb", b"inf", b"war", b"err", b"fat", b"cri", b"NOT", b"SEV", b"ALE", b"EME", b"PAN", b"[??"];

/// The lowest of the four bits of each prefix: the byte before the word, then its three bytes.
const STARTS: u64 = 0x1111_1111_1111_1111;

/// For each byte, the bits of the positions at which it may stand.
const POSITIONS: [u64; 256] = {
    let mut positions = [0; 256];
    let mut b = 0;
    while b < 256 {
        let c = b as u8;
        if is_space(c) || matches!(c, b'[' | b'(' | b'{' | b'<' | b'"' | b'\'' | b'`' | b'=' | b'|' | b',' | b';') {
            positions[b] = STARTS;
        }
        let mut i = 0;
        while i < 3 * PREFIXES.len() {
            let fits = match PREFIXES[i / 3][i % 3] {
                b'?' => c.is_ascii_alphabetic() || c == b':',
                wanted => wanted == c || wanted == c.to_ascii_lowercase(),
            };
            if fits {
                positions[b] |= 2 << (i / 3 * 4 + i % 3);
            }
            i += 1;
        }
        b += 1;
    }
    positions
};

const fn is_space(byte: u8) -> bool {
    matches!(byte, b'\t'..=b'\r' | b' ')
}

/// Returns the first level word that stands alone. All prefixes are searched at once with the
/// Shift-And algorithm, so the loop branches only at likely words.
pub(super) fn first(line: &[u8]) -> Option<Level> {
    let mut matched = STARTS;
    for (at, b) in line.iter().enumerate() {
        matched = (matched << 1 | STARTS) & POSITIONS[usize::from(*b)];
        if matched & (STARTS << 3) != 0
            && let Some(level) = word_at(&line[..at - 2], &line[at - 2..])
        {
            return Some(level);
        }
    }
    None
}

/// Returns the level word at the start of `text`, which follows `before` in the line.
#[inline(never)]
fn word_at(before: &[u8], text: &[u8]) -> Option<Level> {
    let second = text.get(1)?.to_ascii_lowercase();
    let words: &[(&str, Level)] = match (text[0].to_ascii_lowercase(), second) {
        (b't', b'r') => &[("trace", Level::Trace)],
        (b'd', b'e') => &[("debug", Level::Debug)],
        (b'f', b'a') => &[("fatal", Level::Fatal)],
        (b'c', b'r') => &[("critical", Level::Critical)],
        (b'e', b'r') => &[("error", Level::Error), ("err", Level::Error)],
        (b'w', b'a') => &[("warning", Level::Warn), ("warn", Level::Warn)],
        (b'i', b'n') => &[("info", Level::Info)],
        (b'[', _) => return in_brackets(&text[1..]),
        _ => &[],
    };
    let ends = |len: usize| text.get(len).is_none_or(|b| is_space(*b) || (b.is_ascii_punctuation() && *b != b'_'));
    let fits = |word: &str| text.get(..word.len()).is_some_and(|t| t.eq_ignore_ascii_case(word.as_bytes()));
    if let Some((word, level)) = words.iter().find(|(w, _)| fits(w) && ends(w.len())) {
        let (word, after) = text.split_at(word.len());
        return (!is_incidental(before, *level, word, after)).then_some(*level);
    }
    // Other names, such as `alert`, are ordinary words unless they are in capitals.
    let len = text.iter().take_while(|b| b.is_ascii_uppercase()).count();
    if len > 3 && matches!(text.get(len), None | Some(b' ' | b'\t' | b':' | b'|')) {
        Level::from_name(&text[..len])
    } else {
        None
    }
}

/// Returns the level in `[crit]` (nginx) or `[ssl:warn]` (Apache). `text` follows the bracket.
fn in_brackets(text: &[u8]) -> Option<Level> {
    let ends = |b: &u8| !b.is_ascii_alphanumeric() && !matches!(b, b'_' | b':');
    let end = text.iter().take(MAX_TAG_BYTES).position(ends).filter(|end| text[*end] == b']')?;
    match text[..end].rsplit(|b| *b == b':').next()? {
        [b't', b'r', b'a', b'c', b'e', b'1'..=b'8'] => Some(Level::Trace),
        name => Level::from_name(name),
    }
}

/// Returns true if the text around a level word shows that it is not the level of the line.
fn is_incidental(before: &[u8], level: Level, word: &[u8], after: &[u8]) -> bool {
    let is_lower = word[0].is_ascii_lowercase();
    match after {
        // A key such as `"error"` reports a problem if it has a value; `"trace"` never does.
        [b'"' | b'\'', b':', value @ ..] | [b'\\', b'"', b':', value @ ..] => {
            matches!(level, Level::Trace | Level::Debug | Level::Info) || is_empty(value.trim_ascii_start(), b" ,}")
        }
        [b'='] | [b'=', b' ', ..] => true,
        [b'=', value @ ..] => is_empty(value, b" \t,;)]}\""),
        // A blank does not end this value: `error: null pointer`.
        [b':', value @ ..] => word[1].is_ascii_lowercase() && is_empty(value.trim_ascii_start(), b",;)}\""),
        // Names of files and fields, and addresses.
        [b'.' | b'@' | b'-', b'a'..=b'z', ..] => is_lower,
        _ => {
            is_lower
                && matches!(
                    before.trim_ascii_end().rsplit(|b| !b.is_ascii_alphabetic()).next(),
                    Some(b"no" | b"No" | b"without")
                )
        }
    }
}

/// Returns true for one of the [`EMPTY_VALUES`] before one of `ends` or the end of the line.
fn is_empty(text: &[u8], ends: &[u8]) -> bool {
    EMPTY_VALUES.iter().any(|empty| {
        text.split_at_checked(empty.len()).is_some_and(|(value, rest)| {
            value.eq_ignore_ascii_case(empty.as_bytes())
                && rest.first().is_none_or(|b| matches!(b, b'\r' | b'\n') || ends.contains(b))
        })
    })
}
