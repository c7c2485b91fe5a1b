//! Levels that are letters, signs or numbers in a header.

use super::Level;
use crate::header;
use crate::scan::{find, has_form, is_number, split_while, start_of};
use crate::time::Written;

/// Levels of syslog's severities 0 to 7.
const SEVERITIES: [Level; 8] =
    [Level::Fatal, Level::Critical, Level::Critical, Level::Error, Level::Warn, Level::Info, Level::Info, Level::Debug];

/// Largest syslog priority: facility 23, severity 7.
const MAX_PRIORITY: u8 = 191;

/// Number of bytes in which `facility.severity` is searched. It follows the time and the host.
const MAX_HEADER_BYTES: usize = 96;

/// Returns the level of a header with a fixed form, and the end of that header.
pub(crate) fn fixed(line: &[u8]) -> Option<(Level, usize)> {
    match line.first()? {
        b'I' | b'W' | b'E' | b'F' => klog(line),
        b'0'..=b'9' => redis(line),
        _ => None,
    }
}

/// Returns the level of such a header after the name or the time that a collector has put first.
pub(super) fn behind_prefix(line: &[u8]) -> Option<Level> {
    let gaps = memchr::memchr_iter(b' ', start_of(line, MAX_HEADER_BYTES));
    let mut starts = gaps.filter(|gap| matches!(line[..*gap], [.., b'|' | b'Z' | b':' | b']']));
    starts.find_map(|gap| fixed(&line[gap + 1..])).map(|(level, _)| level)
}

/// Parses one of syslog's severities.
pub(super) fn of_severity(digit: &[u8]) -> Option<Level> {
    let [digit @ b'0'..=b'7'] = digit else { return None };
    Some(SEVERITIES[usize::from(digit - b'0')])
}

/// Reads `W0102 15:04:05.000000 7 file.go:1] `, the format of klog and glog.
fn klog(line: &[u8]) -> Option<(Level, usize)> {
    let (letter, rest) = line.split_at(1);
    if !has_form(rest, b"0000 00:00:00.0") && !has_form(rest, b"00000000 00:00:00.0") {
        return None;
    }

    let end = find(start_of(line, header::MAX_HEADER_BYTES), b"] ").map_or(0, |at| at + "] ".len());
    Some((Level::from_letter(letter)?, end))
}

/// Reads `7:M 02 Jan 2026 15:04:05.000 # `, the format of Redis and its relatives.
fn redis(line: &[u8]) -> Option<(Level, usize)> {
    const TIME_BYTES: usize = "02 Jan 2026 15:04:05.000".len();

    let (_, [b':', b'M' | b'S' | b'C' | b'X', b' ', rest @ ..]) = split_while(line, |byte| byte.is_ascii_digit())
    else {
        return None;
    };
    let [b' ', sign, b' ', message @ ..] = rest.get(TIME_BYTES..)? else { return None };
    let level = match sign {
        b'.' | b'-' => Level::Debug,
        b'*' => Level::Info,
        b'#' => Level::Warn,
        _ => return None,
    };
    Some((level, line.len() - message.len()))
}

/// Returns the level of an initial next to the time: `[E 15:04:05]`, `15:04:05 [E]`, `15:04:05 E!`,
/// `15:04:05 E/Tag` or `15:04:05 170 867 E Tag`.
pub(super) fn letter(before: &[u8], letter: &[u8], after: &[u8]) -> Option<Level> {
    let level = match letter {
        _ if before.len() > MAX_HEADER_BYTES => return None,
        b"T" => Level::Trace,
        b"N" => Level::Info,
        b"C" => Level::Critical,
        _ => Level::from_letter(letter)?,
    };

    // The time follows: `E [02/Jan/2026…`, `<E>2026-…` or `[E] 2026-…`.
    let (signs, rest) = split_while(start_of(after, MAX_HEADER_BYTES), |byte| b" ,[]>".contains(&byte));
    if matches!(before, [] | [b'['] | [.., b'<']) && !signs.is_empty() && Written::parse(rest).is_some() {
        return Some(level);
    }

    let (before, numbers) = match (before, after) {
        (b"[", [b' ', b'0'..=b'9', ..]) => return Some(level),
        ([], [b'/', b'A'..=b'z', ..]) => return find(start_of(after, MAX_HEADER_BYTES), b"): ").map(|_end| level),
        ([before @ .., b'['], [b']', ..]) | ([before @ .., b'<'], [b'>', ..]) | ([before @ .., b'|'], [b'|', ..]) => {
            (before, 0)
        }
        (_, [b'!', b' ', ..] | [b'/', b'A'..=b'z', b'A'..=b'z', ..] | [b' ', b' ' | b'[', ..]) => (before, 0),
        (_, [b' ', ..]) => (before, 2),
        _ => return None,
    };

    // Android may write the user before the process and the thread.
    let time = header::find_time(before)?;
    let words = before[time.end..].split(|byte| b" []".contains(byte)).filter(|word| !word.is_empty());
    ((numbers..=3).contains(&words.clone().count()) && words.rev().take(2).all(is_number)).then_some(level)
}

/// Returns the level of `<28>…` (RFC 3164, RFC 5424) or `Jan  2 15:04:05 host daemon.warn …`.
pub(super) fn syslog(line: &[u8]) -> Option<Level> {
    match line {
        [b'<', rest @ ..] => {
            let end = rest.iter().take(4).position(|b| *b == b'>')?;
            let priority: u8 = std::str::from_utf8(&rest[..end]).ok()?.parse().ok()?;
            (priority <= MAX_PRIORITY).then(|| SEVERITIES[usize::from(priority % 8)])
        }
        [b'A'..=b'Z', b'a'..=b'z', b'a'..=b'z', b' ', ..] => {
            memchr::memchr_iter(b'.', start_of(line, MAX_HEADER_BYTES)).find_map(|dot| {
                let facility = line[..dot].rsplit(|b| b" <[".contains(b)).next()?;
                let (severity, rest) = split_while(&line[dot + 1..], |b| b.is_ascii_alphanumeric());
                if is_facility(facility) {
                    return Level::from_name(severity);
                }
                of_severity(severity).filter(|_level| is_number(facility) && rest.starts_with(b"> "))
            })
        }
        _ => None,
    }
}

fn is_facility(word: &[u8]) -> bool {
    const NAMES: [&str; 12] =
        ["kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp"];
    matches!(word.strip_prefix(b"local"), Some([b'0'..=b'7'])) || NAMES.iter().any(|name| name.as_bytes() == word)
}
