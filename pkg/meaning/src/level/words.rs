//! Levels that are words in the text of a line.

use super::{Level, headers, starts};
use crate::header::{self, MAX_HEADER_BYTES};
use crate::scan::{split_while, split_word, starts_with_any};

/// Maximum length of `[module:level]` in bytes.
const MAX_TAG_BYTES: usize = 40;

/// Values that say that there is no error, warning and so on.
const EMPTY_VALUES: [&str; 11] = ["null", "nil", "<nil>", "none", "undefined", "false", "0", "\"\"", "''", "[]", "{}"];
/// Things that are named after a level: `the error page`.
const NOUNS: [&str; 8] = [" page", " handler", " log", " rate", " budget", " counter", " template", " level"];

/// A word that names a level.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Word {
    pub(crate) level: Level,
    pub(crate) start: usize,
    pub(crate) end: usize,
    /// True if capitals or delimiters set it apart from the words of a sentence.
    pub(crate) is_marked: bool,
}

/// Returns the first level word that stands alone, unless the header has a marked one after it.
pub(super) fn find(line: &[u8]) -> Option<Word> {
    let mut first = None;
    for start in starts::candidates(line) {
        if first.is_some() && start > MAX_HEADER_BYTES {
            break;
        }

        let Some(word) = word_at(line, start) else { continue };
        if word.is_marked && (first.is_none() || header::is_header(&line[..word.start])) {
            return Some(word);
        }
        first = first.or(Some(word));
    }
    first
}

fn word_at(line: &[u8], start: usize) -> Option<Word> {
    let (before, text) = line.split_at(start);
    let previous = before.last().copied().unwrap_or(b' ');
    let opens_word = previous.is_ascii_whitespace()
        || matches!(
            previous,
            b'[' | b'(' | b'{' | b'<' | b'"' | b'\'' | b'`' | b'=' | b'|' | b',' | b';' | b'.' | b':'
        );
    if let Some(word) = beside_signs(before, text) {
        return Some(word);
    }
    if !opens_word {
        return None;
    }

    if let [] | [.., b' ' | b'\t' | b'\n' | b']'] = &before[..start.saturating_sub(1)]
        && previous == b'['
        && let Some((level, len)) = in_brackets(text)
    {
        return Some(Word { level, start, end: start + len, is_marked: true });
    }

    let (word, mut after) = split_while(text, |b| b.is_ascii_alphabetic());
    // Some programs number their levels of debugging.
    if matches!(after, [b'1'..=b'5', b':' | b' ', ..]) && word.eq_ignore_ascii_case(b"debug") {
        after = &after[1..];
    }
    if !after.first().is_none_or(|b| b.is_ascii_whitespace() || (b.is_ascii_punctuation() && *b != b'_')) {
        return None;
    }

    let found = |level, is_marked| Some(Word { level, start, end: line.len() - after.len(), is_marked });
    // `channel.ERROR: `
    if before.ends_with(b".") {
        return found(Level::from_name(word).filter(|_level| after.starts_with(b": "))?, true);
    }

    // `10:00:00:ERROR:`
    let is_capital = word.iter().all(u8::is_ascii_uppercase);
    if before.ends_with(b":") {
        return found(common(word).filter(|_level| is_capital && after.starts_with(b":"))?, true);
    }

    if let Some(level) = common(word) {
        if is_incidental(before, level, word, after) {
            return None;
        }
        return found(level, is_capital || is_set_apart(before, after));
    }

    // A tag such as `[LOG]` or `[D]` before a level is none itself.
    if let Some(next) = after.strip_prefix(b"] ")
        && common(split_while(next.strip_prefix(b"[").unwrap_or(next), |b| b.is_ascii_alphabetic()).0).is_some()
    {
        return None;
    }

    let level = match word {
        [_] => headers::letter(before, word, after),
        _ if is_capital => in_capitals(before, word, after),
        b"verbose" | b"notice" | b"Notice" | b"Information" | b"Informational" => {
            Level::from_text(word).filter(|_level| is_set_apart(before, after))
        }
        _ => before_category(word, after),
    };
    found(level?, true)
}

/// Reads the level in `[main/ERROR]`, `[shop#error]`, `[77]INFO:`, `*WARN*`, `<notice>` and
/// `,LOG,`.
fn beside_signs(before: &[u8], text: &[u8]) -> Option<Word> {
    let previous = *before.last().filter(|byte| byte.is_ascii_punctuation() && before.len() <= MAX_HEADER_BYTES)?;
    let (word, after) = split_while(text, |b| b.is_ascii_alphabetic());
    let is_capital = word.iter().all(u8::is_ascii_uppercase);

    let level = match (previous, after) {
        (b'#' | b':' | b'|', [b']', ..]) | (b'<', [b'>', ..]) => Level::from_name(word),
        _ if !is_capital => None,
        (b'/' | b'.' | b'-', [b']', ..] | [b' ', b']', ..]) | (b']' | b')' | b'>', [b':' | b' ' | b'[', ..]) => {
            Level::from_name(word)
        }
        (b'*' | b',' | b';' | b'-' | b':', [next, ..])
            if *next == previous && before.iter().any(u8::is_ascii_digit) =>
        {
            Level::from_text(word)
        }
        _ => None,
    }?;

    // The columns of CSV may have any words.
    let is_in_header =
        previous == b',' || header::is_header(&before[..memchr::memrchr(b'[', before).unwrap_or(before.len())]);
    is_in_header.then_some(Word { level, start: before.len(), end: before.len() + word.len(), is_marked: true })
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

/// Returns true for a word in a column or a bracket of its own, or between a time and a tag.
fn is_set_apart(before: &[u8], after: &[u8]) -> bool {
    let previous = before.trim_ascii_end().last();
    let begins_field = previous.is_none_or(|b| b.is_ascii_digit() || b"Z[]|-,:".contains(b));
    let is_tag = before.ends_with(b"<") && after.starts_with(b">");
    // `PHP Fatal error:  a`, `PHP Warning:  a`
    let is_wide = starts_with_any(after, &[":  ", " error:  "]);
    is_tag
        || is_wide
        || (begins_field && starts_with_any(after, &[": ", "\t", "]", "|", " |", "  ", " - ", " ]", " ["]))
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
    if !begins_field || !ends_field {
        return None;
    }

    let level = Level::from_text(word)?;
    let is_english =
        matches!(word, b"LOG" | b"FINE" | b"CONFIG" | b"NOTE" | b"SUCCESS" | b"VERBOSE" | b"GRAVE" | b"INFOS");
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

/// Returns the level in `[crit]` (nginx) or `[ssl:warn]` (Apache), and the length of the tag.
/// `text` follows the bracket.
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
            Some(b"the") => starts_with_any(after, &NOUNS),
            _ => false,
        },
    }
}

/// Returns true for one of the [`EMPTY_VALUES`] before one of `ends` or the end of the line.
pub(super) fn is_empty(text: &[u8], ends: &[u8]) -> bool {
    EMPTY_VALUES.iter().any(|empty| {
        text.split_at_checked(empty.len()).is_some_and(|(value, rest)| {
            value.eq_ignore_ascii_case(empty.as_bytes())
                && rest.first().is_none_or(|b| matches!(b, b'\r' | b'\n') || ends.contains(b))
        })
    })
}
