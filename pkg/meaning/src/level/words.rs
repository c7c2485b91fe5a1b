//! Levels that are words in the text of a line.

use super::Level;
use crate::header::{self, MAX_HEADER_BYTES};
use crate::scan::{split_while, split_word, starts_with_any};

/// Maximum length of `[module:level]` in bytes.
const MAX_TAG_BYTES: usize = 40;

/// Values that say that there is no error, warning and so on.
const EMPTY_VALUES: [&str; 11] = ["null", "nil", "<nil>", "none", "undefined", "false", "0", "\"\"", "''", "[]", "{}"];
/// Words after which `the error` is the subject of a sentence.
const VERBS: [&str; 4] = [" is ", " was", " occur", " happen"];

/// The bytes before a word.
const OPENINGS: &[u8] = b" \t\n\x0b\x0c\r[({<\"'`=|,;";
const CAPITALS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ";
const TAG_BYTES: &[u8] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ:";

/// For each kind of level word: the bytes that may stand before it, and at its first three places.
const PREFIXES: [[&[u8]; 4]; 10] = [
    [OPENINGS, b"tT", b"rR", b"aAc"],
    [OPENINGS, b"dD", b"eEb", b"bBu"],
    [OPENINGS, b"iI", b"nN", b"fF"],
    [OPENINGS, b"wW", b"aA", b"rR"],
    [OPENINGS, b"eE", b"rR", b"rR"],
    [OPENINGS, b"fF", b"aA", b"tTi"],
    [OPENINGS, b"cC", b"rR", b"iI"],
    [OPENINGS, b"ACDEFLNPSTVW", CAPITALS, CAPITALS],
    [b".", b"ACDEINW", CAPITALS, CAPITALS],
    [b" \t\n]", b"[", TAG_BYTES, TAG_BYTES],
];

/// The lowest of the four bits of each prefix.
const STARTS: u64 = 0x1111_1111_1111_1111;

/// For each byte, the bits of the positions at which it may stand.
const POSITIONS: [u64; 256] = {
    let mut positions = [0; 256];
    let mut bit = 0;
    while bit < 4 * PREFIXES.len() {
        let bytes = PREFIXES[bit / 4][bit % 4];
        let mut index = 0;
        while index < bytes.len() {
            positions[bytes[index] as usize] |= 1 << bit;
            index += 1;
        }
        bit += 1;
    }
    positions
};

/// A word that names a level.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Word {
    pub(crate) level: Level,
    pub(crate) start: usize,
    pub(crate) end: usize,
    /// True if capitals or delimiters set it apart from the words of a sentence.
    pub(crate) is_marked: bool,
}

/// Returns the first level word that stands alone, unless the header has a marked one after it. All
/// prefixes are searched at once with the Shift-And algorithm, so the loop branches only at likely
/// words.
pub(super) fn find(line: &[u8]) -> Option<Word> {
    let mut first = None;
    let mut matched = POSITIONS[usize::from(b' ')] & STARTS;
    for (at, b) in line.iter().enumerate() {
        matched = (matched << 1 | STARTS) & POSITIONS[usize::from(*b)];
        if matched & (STARTS << 3) == 0 {
            continue;
        }
        if first.is_some() && at > MAX_HEADER_BYTES {
            break;
        }

        let Some(word) = word_at(line, at - 2) else { continue };
        if word.is_marked && (first.is_none() || header::is_header(&line[..word.start])) {
            return Some(word);
        }
        first = first.or(Some(word));
    }
    first
}

#[inline(never)]
fn word_at(line: &[u8], start: usize) -> Option<Word> {
    let (before, text) = line.split_at(start);
    if let [b'[', tag @ ..] = text {
        let (level, len) = in_brackets(tag)?;
        return Some(Word { level, start: start + 1, end: start + 1 + len, is_marked: true });
    }

    let (word, after) = split_while(text, |b| b.is_ascii_alphabetic());
    if !after.first().is_none_or(|b| b.is_ascii_whitespace() || (b.is_ascii_punctuation() && *b != b'_')) {
        return None;
    }

    let found = |level, is_marked| Some(Word { level, start, end: start + word.len(), is_marked });
    // `channel.ERROR: `
    if before.ends_with(b".") {
        return found(Level::from_name(word).filter(|_level| after.starts_with(b": "))?, true);
    }

    let is_capital = word.iter().all(u8::is_ascii_uppercase);
    if let Some(level) = common(word) {
        if is_incidental(before, level, word, after) {
            return None;
        }
        return found(level, is_capital || is_set_apart(before, after));
    }

    let level = if is_capital { in_capitals(before, word, after) } else { before_category(word, after) };
    found(level?, true)
}

/// Parses the words that name a level even within a sentence.
fn common(word: &[u8]) -> Option<Level> {
    let words: &[(&str, Level)] = match word.first()?.to_ascii_lowercase() {
        b't' => &[("trace", Level::Trace)],
        b'd' => &[("debug", Level::Debug)],
        b'i' => &[("info", Level::Info)],
        b'w' => &[("warn", Level::Warn), ("warning", Level::Warn)],
        b'e' => &[("error", Level::Error), ("err", Level::Error)],
        b'f' => &[("fatal", Level::Fatal)],
        b'c' => &[("critical", Level::Critical)],
        _ => &[],
    };
    words.iter().find(|(name, _)| word.eq_ignore_ascii_case(name.as_bytes())).map(|(_, level)| *level)
}

/// Returns true for a word in a column or a bracket of its own, or with a colon after a time.
fn is_set_apart(before: &[u8], after: &[u8]) -> bool {
    let previous = before.trim_ascii_end().last();
    let begins_field = previous.is_none_or(|b| b.is_ascii_digit() || b"Z[]|-,:".contains(b));
    let is_tag = before.ends_with(b"<") && after.starts_with(b">");
    // `PHP Fatal error:  a`, `PHP Warning:  a`
    let is_wide = starts_with_any(after, &[":  ", " error:  "]);
    is_tag || is_wide || (begins_field && starts_with_any(after, &[": ", "\t", "]", "|", " |", "  ", " - ", " ]"]))
}

/// Parses the other names, such as `ALERT`, which are ordinary words unless they are in capitals.
fn in_capitals(before: &[u8], word: &[u8], after: &[u8]) -> Option<Level> {
    let ends_field = matches!(after.first(), None | Some(b' ' | b'\t' | b':' | b'|' | b']' | b'['));
    let begins_field = matches!(before.last(), None | Some(b' ' | b'\t' | b'\n' | b'|' | b'['));
    if word.len() > 3
        && let Some(level) = Level::from_name(word)
    {
        return ends_field.then_some(level);
    }

    // Abbreviations and words such as `LOG` count only as a column of the header.
    let level = Level::from_text(word).filter(|_level| begins_field && ends_field)?;
    let is_english = matches!(word, b"LOG" | b"FINE" | b"CONFIG" | b"NOTE" | b"SUCCESS" | b"VERBOSE");
    let is_column =
        !is_english || before.ends_with(b"  ") || starts_with_any(after, &[": ", "]", " [", " |", "  ", "\t"]);
    let line_start = before.iter().rev().take(MAX_HEADER_BYTES + 1).take_while(|b| **b != b'\n').count();
    (is_column && header::is_header(&before[before.len() - line_start..])).then_some(level)
}

/// Parses the four letters in `fail: Category[7]`, the console format of .NET.
fn before_category(word: &[u8], after: &[u8]) -> Option<Level> {
    let level = match word {
        b"fail" => Level::Error,
        b"trce" | b"dbug" | b"crit" => Level::from_text(word)?,
        _ => return None,
    };
    let (category, _) = split_word(after.strip_prefix(b": ")?);
    matches!(category, [.., b'0'..=b'9', b']']).then_some(level)
}

/// Returns the level in `[crit]` (nginx) or `[ssl:warn]` (Apache), and the length of the tag. `text`
/// follows the bracket.
fn in_brackets(text: &[u8]) -> Option<(Level, usize)> {
    let ends = |b: &u8| !b.is_ascii_alphanumeric() && !matches!(b, b'_' | b':');
    let end = text.iter().take(MAX_TAG_BYTES).position(ends).filter(|end| text[*end] == b']')?;
    let level = match text[..end].rsplit(|b| *b == b':').next()? {
        [b't', b'r', b'a', b'c', b'e', b'1'..=b'8'] => Level::Trace,
        b"Note" => Level::Info,
        name => Level::from_name(name)?,
    };
    Some((level, end))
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
        _ if !is_lower => false,
        _ => match before.trim_ascii_end().rsplit(|b| !b.is_ascii_alphabetic()).next() {
            Some(b"no" | b"No" | b"without" | b"stack" | b"Stack") => true,
            // The first half of a noun: `the error page`.
            Some(b"the") => matches!(after, [b' ', b'a'..=b'z', ..]) && !starts_with_any(after, &VERBS),
            _ => false,
        },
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
