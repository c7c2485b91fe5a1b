//! Levels in the fields of JSON and logfmt.

use std::ops::Range;
use std::sync::LazyLock;

use memchr::memmem::Finder;
use tailwater_text::json_scan::{block_end, string_end};

use super::{LEVEL_LABELS, Level, headers};
use crate::record::{Best, ERROR_FIELDS, Field, Record};
use crate::request::{self, level_of_status};
use crate::scan::{contains, split_while, start_of};

/// Loki's names for logfmt keys, compared without case. Earlier names take precedence.
const KEYS: [&[u8]; 6] = [b"level", b"log.level", b"severity", b"severitytext", b"lvl", b"severity_text"];
/// The names that count if a record has none of Loki's.
const OTHER_NAMES: [&str; 7] = ["level", "levelname", "loglevel", "errorseverity", "l", "s", "sev"];
/// Maximum depth of nested objects that are searched; the line's own object has depth 1.
const MAX_JSON_DEPTH: usize = 2;
/// A time and the name of a logger fit into this many bytes after the level.
const MAX_LOGGER_OFFSET: usize = 80;

static ACCESS_LOGGER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new("\"http.log.access"));
/// Parts that the names of a status have, in any case of their first letter.
static STATUS_NAMES: LazyLock<[Finder<'static>; 2]> = LazyLock::new(|| ["tatus", "esponse"].map(Finder::new));

/// The fields that count if a record has none with Loki's names.
#[derive(Default)]
struct OtherFields<'a> {
    /// The first numeric `level`.
    number: Option<&'a [u8]>,
    named: Best<Level>,
    /// The first of Loki's names in an inner object.
    nested: Option<Level>,
    /// The severity of syslog, as the journal exports it.
    priority: Option<Level>,
    /// True for the compact format of .NET's loggers, which leaves the level out if it is info.
    is_compact: bool,
}

/// Returns the level of a text that begins with a brace.
pub(super) fn in_json(object: &[u8]) -> Option<Level> {
    let members = &object[1..];
    let mut others = OtherFields::default();
    let Some(value) = json_value(members, &mut others) else {
        // A number is a level only in a log record, which has other fields too.
        let number = others.number.filter(|_number| object.contains(&b','));
        let of_gelf = number.filter(|_number| contains(object, b"\"short_message\"")).and_then(headers::of_severity);
        let own = others.named.value.or(number.and_then(Level::from_value)).or(of_gelf).or(others.priority);
        let named = own.or(others.nested).or(others.is_compact.then_some(Level::Info));
        return named.or_else(|| by_status(object));
    };

    let name = &members[value.clone()];
    let Some(level) = Level::from_value(name) else {
        return Level::from_text(&Field::new(b"", name, true).text());
    };

    let status =
        if matches!(level, Level::Info | Level::Error) { own_status(object, &members[value.end..]) } else { None };
    Some(status.map_or(level, level_of_status))
}

/// Returns the status in the access logs of Caddy and Traefik, whose level says nothing about the
/// request. `after` follows the level.
fn own_status(object: &[u8], after: &[u8]) -> Option<u16> {
    let key: &[u8] = if after.starts_with(br#"","msg":"""#) {
        br#""DownstreamStatus":"#
    } else if ACCESS_LOGGER.find(start_of(after, MAX_LOGGER_OFFSET)).is_some() {
        br#""status":"#
    } else {
        return None;
    };

    let value = &object[memchr::memmem::find(object, key)? + key.len()..];
    request::parse_status(split_while(value, |byte| byte.is_ascii_digit()).0)
}

/// Returns the level of a record that has a request and a status, and no field for it.
pub(super) fn by_status(text: &[u8]) -> Option<Level> {
    if !STATUS_NAMES.iter().any(|name| name.find(text).is_some()) {
        return None;
    }

    let record = Record::of(text)?;
    let level = level_of_status(request::in_record(record)?.status);
    let mut has_error = false;
    record.visit(|field| has_error |= field.is(&ERROR_FIELDS) && !field.is_blank());
    Some(if has_error { Level::Error } else { level })
}

/// Returns the level of a pair, and the position of its `=`.
pub(super) fn in_logfmt(line: &[u8]) -> Option<(Level, usize)> {
    let (value, sign) = logfmt_value(line)?;
    Some((of_value(value)?, sign))
}

fn of_value(value: &[u8]) -> Option<Level> {
    Level::from_value(value).or_else(|| Level::from_text(value))
}

/// Finds the first string of a JSON object itself whose key is one of Loki's names. Notes the
/// `others` that it passes.
fn json_value<'a>(object: &'a [u8], others: &mut OtherFields<'a>) -> Option<Range<usize>> {
    let mut at = 0;
    let mut depth = 1;
    loop {
        at += memchr::memchr3(b'"', b'{', b'}', object.get(at..)?)?;
        match object[at] {
            b'{' => depth += 1,
            b'}' => depth -= 1,
            _ => {
                let end = string_end(object, at + 1)?;
                let key = &object[at + 1..end];
                at = end + 1;
                let colon = at + object.get(at..)?.iter().position(|b| !b.is_ascii_whitespace())?;
                if object[colon] != b':' {
                    continue;
                }
                at = colon + 1;
                let value = at + object.get(at..)?.iter().position(|b| !b.is_ascii_whitespace())?;
                if object[value] == b'[' {
                    at = block_end(object, value, b'[', b']')?;
                    continue;
                }
                if object[value] != b'"' {
                    if depth == 1 && others.number.is_none() && key == b"level" {
                        others.number = object[value..].split(|b| !b.is_ascii_digit() && *b != b'.').next();
                    }
                    continue;
                }
                let end = string_end(object, value + 1)?;
                at = end + 1;
                // All names start with one of these bytes.
                if !matches!(key.first(), Some(b'l' | b'L' | b's' | b'S' | b'e' | b'@' | b'P')) {
                    continue;
                }

                if depth <= MAX_JSON_DEPTH && LEVEL_LABELS.iter().any(|n| n.as_bytes() == key) {
                    if depth == 1 {
                        return Some(value + 1..end);
                    }
                    others.nested = others.nested.or_else(|| of_value(&object[value + 1..end]));
                }
                if depth == 1 {
                    let name = &object[value + 1..end];
                    let rank = Field::new(key, name, true).rank(&OTHER_NAMES);
                    // A name of one letter means the level only in a record with a message.
                    let rank = rank
                        .filter(|_rank| key.len() > 1 || contains(object, b"\"msg\"") || contains(object, b"\"M\""));
                    others.named.offer(rank, || Level::from_text(name).or_else(|| Level::from_letter(name)));
                    if key == b"PRIORITY" {
                        others.priority = headers::of_severity(name);
                    }
                    others.is_compact |= matches!(key, b"@mt" | b"@m");
                }
                continue;
            }
        }
        at += 1;
        if depth == 0 {
            return None;
        }
    }
}

/// Returns the logfmt value of the name with the highest precedence, and the position of its `=`.
fn logfmt_value(line: &[u8]) -> Option<(&[u8], usize)> {
    let mut best = KEYS.len();
    let mut found = None;
    let mut at = 0;
    while let Some(next) = line.get(at..).and_then(|rest| memchr::memchr2(b'=', b'"', rest)) {
        let sign = at + next;
        if line[sign] == b'"' {
            // A quote that does not start a value invalidates the pair.
            at = word_end(line, sign + 1);
            continue;
        }
        let key = &line[at..sign];
        let key = match key {
            [.., b' ', b'l', b'e', b'v', b'e', b'l'] => KEYS[0],
            _ => &key[key.iter().rposition(|b| *b <= b' ').map_or(0, |i| i + 1)..],
        };
        let value = if line.get(sign + 1) == Some(&b'"') {
            let end = string_end(line, sign + 2).unwrap_or(line.len());
            at = end + 1;
            &line[sign + 2..end]
        } else {
            at = word_end(line, sign + 1);
            &line[sign + 1..at]
        };
        if let Some(rank) = KEYS[..best].iter().position(|k| *k == key || k.eq_ignore_ascii_case(key)) {
            found = Some((value, sign));
            best = rank;
            if rank == 0 {
                // `level=notice` has no level, as in Loki.
                return found.filter(|(value, _)| *value != b"notice");
            }
        }
    }
    found
}

/// Returns the end of the word at `from`.
fn word_end(line: &[u8], from: usize) -> usize {
    line.get(from..).and_then(|rest| rest.iter().position(|b| *b <= b' ')).map_or(line.len(), |i| from + i)
}
