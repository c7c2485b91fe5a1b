//! The search for the time in the header of a line of text.

use super::{MAX_HEADER_BYTES, is_plain_word, last_part};
use crate::Level;
use crate::scan::{byte_table, first_line, has_form, is_number, split_while, split_word, start_of};
use crate::time::Written;

const OPENS_FIELD: [bool; 256] = byte_table(b" \t[](|<>\"',;");

/// The time in a header.
pub(crate) struct HeaderTime {
    pub(crate) time: Written,
    pub(crate) start: usize,
    pub(crate) end: usize,
}

/// Finds the time in the header of a text without colours.
pub(crate) fn find_time(text: &[u8]) -> Option<HeaderTime> {
    let line = first_line(start_of(text, 2 * MAX_HEADER_BYTES));
    let found = find_from(line, 0)?;
    if found.time.has_date() {
        return Some(found);
    }

    // A program that runs others may put its own clock before their headers.
    let full = find_from(line, found.end).filter(|full| {
        let is_next = !line[found.end..full.start].iter().any(u8::is_ascii_alphanumeric);
        full.time.has_date() && (is_next || full.time.has_minute_of(&found.time))
    });
    full.or_else(|| Some(HeaderTime { time: add_date(found.time, &line[..found.start])?, ..found }))
}

fn find_from(line: &[u8], mut start: usize) -> Option<HeaderTime> {
    let mut plain_words = 0;
    while start < line.len().min(MAX_HEADER_BYTES) {
        let (before, rest) = line.split_at(start);
        if let Some((time, len)) = Written::parse(rest).or_else(|| parse_leading(before, rest)) {
            let is_own = is_time_of_line(before, &time, &rest[len..]);
            return is_own.then_some(HeaderTime { time, start, end: start + len });
        }

        if let [b'{', inside @ ..] = rest {
            // The words in braces are no message, but the time of a record is among its fields.
            let end = memchr::memchr3(b'}', b'"', b'\'', inside).filter(|end| inside[*end] == b'}')?;
            start += end + "{}".len();
            continue;
        }

        let (word, after) = split_while(rest, |byte| !OPENS_FIELD[usize::from(byte)]);
        if let Some(at) = find_glued(word).filter(|at| Written::parse(&rest[*at..]).is_some()) {
            start += at;
            continue;
        }

        let is_prose = is_plain_word(word) && !matches!(after, [b'[' | b']' | b'|' | b'\t', ..]);
        plain_words += usize::from(is_prose);
        // The user of an access log stands before the time's bracket.
        if plain_words >= 2 && is_prose && !after.starts_with(b" [") {
            return None;
        }
        start += word.len() + 1;
    }
    None
}

/// Returns the start of the date in `main::2026-01-02`, unless the word is a path or a pair.
fn find_glued(word: &[u8]) -> Option<usize> {
    let at =
        (1..word.len()).find(|at| has_form(&word[*at..], b"2000-00-00") || has_form(&word[*at..], b"2000/00/00"))?;
    let name = &word[..at];
    (!name.contains(&b'=') && (name.ends_with(b":") || memchr::memchr2(b'/', b'.', name).is_none())).then_some(at)
}

/// Reads a time that counts only at the start of a line, and not if it counts something:
/// `1234567890 rows`.
fn parse_leading(before: &[u8], text: &[u8]) -> Option<(Written, usize)> {
    if before.iter().any(u8::is_ascii_alphabetic) {
        return None;
    }
    // Zabbix writes its process first: `7:20260102:150405`.
    let (process, rest) = split_while(text, |byte| byte.is_ascii_digit());
    if has_form(rest, b":20000000:") {
        return Written::parse_leading(&rest[1..]).map(|(time, len)| (time, process.len() + 1 + len));
    }

    let (time, len) = Written::parse_epoch(text).or_else(|| Written::parse_leading(text))?;
    let (number, after) = text.split_at(len);
    let (next, _) = split_word(after.trim_ascii_start());
    let is_count = is_number(number) && is_plain_word(next) && Level::from_name(next).is_none();
    let is_field = after.first().is_some_and(|byte| OPENS_FIELD[usize::from(*byte)] || b":)".contains(byte));
    (is_field && !is_count).then_some((time, len))
}

/// Gives a clock the date that stands earlier in its header. `None` if that cannot be read.
fn add_date(clock: Written, before: &[u8]) -> Option<Written> {
    let words = before.split(|byte| OPENS_FIELD[usize::from(*byte)]).filter(|word| !word.is_empty());
    if let Some(date) = words.clone().find(|word| is_like_date(word)) {
        return clock.with_date(date);
    }

    // The name of the month may be unknown: `joulu 20` or `20 grudnia 2026`.
    let mut numbers = words.clone().map(|word| word.strip_suffix(b".").unwrap_or(word)).filter(|word| is_number(word));
    let has_day = numbers.clone().any(|number| number.len() <= 2);
    let has_year = numbers.any(|number| number.len() == 4 && number.starts_with(b"20"));
    let has_month = words.map(|word| word.strip_suffix(b".").unwrap_or(word)).any(is_plain_word);
    let ends_in_day = before.trim_ascii_end().last().is_some_and(u8::is_ascii_digit);
    (!(has_day && (has_year || (has_month && ends_in_day)))).then_some(clock)
}

/// Returns true for three parts between signs, of which the outer ones are numbers.
fn is_like_date(word: &[u8]) -> bool {
    let parts: Vec<_> = word.splitn(4, |byte| b"-/.".contains(byte)).collect();
    word.len() >= "26-01-02".len() && matches!(parts[..], [[b'0'..=b'9', ..], _, [b'0'..=b'9', ..]])
}

/// Returns false for a time that a word or a name introduces: `Backfilling 2019-03-04 00:00:00`.
fn is_time_of_line(before: &[u8], time: &Written, after: &[u8]) -> bool {
    let sign = before.last().copied().unwrap_or(b' ');
    let introduction = if b"\"'([<".contains(&sign) { &before[..before.len() - 1] } else { before }.trim_ascii();
    if matches!(introduction, [.., b'='] | [.., b'"' | b'\'', b':']) && !introduction.ends_with(b"==") {
        return false;
    }

    let previous = introduction.rsplit(u8::is_ascii_whitespace).next().unwrap_or_default();
    let word = last_part(previous);
    let is_glued = !OPENS_FIELD[usize::from(sign)];
    if is_glued {
        // Names of files have times too: `wrote dump-2019-03-04T00:00:00.gz`.
        return !introduction[..introduction.len() - previous.len()]
            .split(u8::is_ascii_whitespace)
            .any(|word| is_plain_word(last_part(word)))
            && !matches!(after, [] | [b'.' | b'/', ..]);
    }
    if !is_plain_word(word) || Level::from_name(word).is_some() || sign == b'\t' || after.starts_with(b"] \"") {
        return true;
    }

    // The name of a program or a protocol may open the line, and then a message follows the time.
    let is_first = word.len() + 1 >= introduction.len();
    let is_name = if sign == b'[' {
        is_first || crate::level::in_header(before).is_none()
    } else {
        is_first && !word[0].is_ascii_uppercase()
    };
    is_name && (time.has_date() || sign == b'[') && after.trim_ascii().len() > 1
}
