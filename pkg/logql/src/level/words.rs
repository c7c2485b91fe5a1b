//! Levels that are words in the text of a line.

use super::Level;

/// Maximum length of `[module:level]` in bytes.
const MAX_TAG_BYTES: usize = 40;

/// Values that say that there is no error, warning and so on.
const EMPTY_VALUES: [&str; 11] = ["null", "nil", "<nil>", "none", "undefined", "false", "0", "\"\"", "''", "[]", "{}"];

/// Class of bytes before a level word: white space, or an opening bracket, quote or value
/// separator.
const BEFORE: u8 = 1;
/// Class of bytes that start a level word.
const FIRST: u8 = 2;
/// Class of bytes after a level word: white space and ASCII punctuation except `_`.
const AFTER: u8 = 4;

/// Classes of each byte.
const CLASS: [u8; 256] = {
    let mut class = [0_u8; 256];
    let mut b = 0;
    while b < 256 {
        let c = b as u8;
        let space = matches!(c, b'\t'..=b'\r' | b' ');
        if space || matches!(c, b'[' | b'(' | b'{' | b'<' | b'"' | b'\'' | b'`' | b'=' | b'|' | b',' | b';') {
            class[b] |= BEFORE;
        }
        if space || (c.is_ascii_punctuation() && c != b'_') {
            class[b] |= AFTER;
        }
        if matches!(c.to_ascii_lowercase(), b't' | b'd' | b'f' | b'c' | b'e' | b'w' | b'i')
            || matches!(c, b'[' | b'A' | b'N' | b'P' | b'S')
        {
            class[b] |= FIRST;
        }
        b += 1;
    }
    class
};

/// Returns the first level word that stands alone.
pub(super) fn first(line: &[u8]) -> Option<Level> {
    let mut before = BEFORE;
    for (at, b) in line.iter().enumerate() {
        let class = CLASS[*b as usize];
        if before & BEFORE != 0
            && class & FIRST != 0
            && let Some(level) = word_at(&line[..at], &line[at..])
        {
            return Some(level);
        }
        before = class;
    }
    None
}

/// Returns the level word at the start of `text`, which follows `before` in the line.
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
    let ends = |len: usize| text.get(len).is_none_or(|b| CLASS[*b as usize] & AFTER != 0);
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
