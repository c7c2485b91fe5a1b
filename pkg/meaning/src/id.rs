//! Finds the ID that ties the lines of one request together. It runs for every line, so it makes
//! one vectorised pass and parses neither JSON nor logfmt.

use std::ops::RangeInclusive;
use std::sync::LazyLock;

use aho_corasick::{AhoCorasick, MatchKind};
use memchr::memmem::Finder;
use wide::u8x16;

use crate::record::Field;
use crate::scan::{UUID, contains, has_form, lanes_within, split_while, start_of};
use crate::{colour, header};

/// Name of the structured metadata.
pub const CORRELATION_ID: &str = "correlation_id";

/// The lengths of IDs.
pub const ID_BYTES: RangeInclusive<usize> = 6..=128;
/// Names of fields in order of preference, without case and punctuation.
const NAMES: [&str; 10] = [
    "requestid",
    "reqid",
    "rid",
    "correlationid",
    "traceid",
    "xrequestid",
    "xcorrelationid",
    "httpxrequestid",
    "awsrequestid",
    "oteltraceid",
];
/// The rank of `trace_id`.
const TRACE_ID: usize = 4;
/// The rank of a `traceparent`: after fields, before names in plain text.
const TRACEPARENT: usize = NAMES.len();
const MAX_NAME_BYTES: usize = 20;
/// A time, a level and a logger fit before an ID in brackets.
const MAX_BRACKET_OFFSET: usize = 128;
/// The length of the first group of a UUID.
const UUID_GROUP_BYTES: usize = 8;
const TRACE_ID_BYTES: usize = 32;

/// Endings of the names, and the version with which a `traceparent` begins. With three bytes each,
/// the search has few false candidates.
static ENDINGS: LazyLock<AhoCorasick> = LazyLock::new(|| {
    let endings = [
        "_id", "-id", "rid", "00-", "tId", "qId", "nId", "eId", "-Id", "tID", "qID", "nID", "eID", "-ID", "_ID", ".id",
        "@tr", "es/", "eid", "{\"id",
    ];
    AhoCorasick::builder().match_kind(MatchKind::LeftmostFirst).build(endings).expect("the patterns are few and short")
});

/// Returns true for the characters of IDs.
#[must_use]
pub fn is_id_byte(byte: u8) -> bool {
    // A table, because branches on the random characters of IDs are mispredicted.
    static TABLE: [bool; 256] = {
        let mut table = [false; 256];
        let mut byte = 0_u8;
        while byte < 128 {
            table[byte as usize] = byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
            byte += 1;
        }
        table
    };
    TABLE[usize::from(byte)]
}

/// Returns the ID that a line without colours names.
#[must_use]
pub fn find(line: &[u8]) -> Option<&str> {
    let id = by_name(line).or_else(|| by_form(line))?;
    str::from_utf8(id).ok()
}

/// Finds an ID without a name.
fn by_form(line: &[u8]) -> Option<&[u8]> {
    static PREFIX: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new("req-"));

    if !line.starts_with(b"[") && !may_have_hex_id(line) && PREFIX.find(line).is_none() {
        return None;
    }
    in_brackets(line).or_else(|| in_column(line)).or_else(|| in_access_log(line))
}

/// Returns false if a line has no UUID and no trace ID. These fill a chunk wherever they begin.
fn may_have_hex_id(line: &[u8]) -> bool {
    let (chunks, _) = line.as_chunks();
    chunks.iter().any(|chunk| {
        let bytes = u8x16::from_array(*chunk);
        let letters = lanes_within(bytes | u8x16::splat(0x20), b'a', b'f');
        (letters | lanes_within(bytes, b'-', b'9')).all()
    })
}

/// Returns the ID to follow from an entry. An agent's ID comes first, then a label or metadata with
/// the name of an ID, then the line's own. The last resort is any UUID in the line.
#[must_use]
pub fn of_entry(line: &[u8], labels: &[(&str, &str)]) -> Option<String> {
    let rank_of_label = |name: &str| match name {
        CORRELATION_ID => Some(0),
        _ => Field::new(name.as_bytes(), b"", false).rank(&NAMES).map(|rank| rank + 1),
    };
    let named = labels.iter().filter(|(_, value)| id_at(value.as_bytes()) == Some(value.as_bytes()));
    let best = named.filter_map(|(name, value)| Some((rank_of_label(name)?, *value))).min_by_key(|(rank, _)| *rank);

    let plain = colour::strip(line);
    let id = best.map(|(_, value)| value).or_else(|| find(&plain)).or_else(|| first_uuid(&plain))?;
    Some(id.to_owned())
}

fn first_uuid(line: &[u8]) -> Option<&str> {
    let mut starts = memchr::memchr_iter(b'-', line).filter_map(|dash| dash.checked_sub(UUID_GROUP_BYTES));
    let uuid = starts.find(|start| has_form(&line[*start..], UUID))?;
    str::from_utf8(&line[uuid..uuid + UUID.len()]).ok()
}

fn by_name(line: &[u8]) -> Option<&[u8]> {
    let mut best = None;
    for ending in ENDINGS.find_iter(line) {
        let found = match line.split_at(ending.end()) {
            ([.., b'-'], _) => trace_id(&line[ending.start()..]).map(|id| (TRACEPARENT, id)),
            // `projects/shop/traces/ID`
            (before @ [.., b'/'], after) => {
                id_at(after).filter(|id| before.ends_with(b"/traces/") && is_trace_id(id)).map(|id| (TRACE_ID, id))
            }
            (before, after) => field(before, after),
        };

        match found {
            Some((0, id)) => return Some(id),
            Some((rank, _)) if best.is_none_or(|(best, _)| rank < best) => best = found,
            _ => {}
        }
    }
    best.map(|(_, id)| id)
}

/// The rank of the name at the end of `before`, and the ID after it.
fn field<'a>(before: &[u8], after: &'a [u8]) -> Option<(usize, &'a [u8])> {
    let (is_field, value) = match after {
        [b'"' | b'\'', rest @ ..] | [b'\\', b'"', rest @ ..] => (true, rest.trim_ascii_start().strip_prefix(b":")?),
        [b'=', value @ ..] if !value.starts_with(b" ") => (true, value),
        [b' ', b'=' | b':', value @ ..] | [b':' | b' ', value @ ..] => (false, value),
        _ => return None,
    };
    let name_rank = rank_of(before)?;
    let rank = if is_field { name_rank } else { TRACEPARENT + 1 + name_rank };

    let quotes = value.iter().take(4).take_while(|byte| b" \\\"'[".contains(byte)).count();
    let is_empty = value[..quotes].iter().filter(|byte| b"\"'".contains(byte)).count() > 1;
    if is_empty {
        return None;
    }

    Some((rank, id_at(&value[quotes..])?))
}

fn rank_of(before: &[u8]) -> Option<usize> {
    // The usual spelling needs no normalising.
    if matches!(before.strip_suffix(b"request_id"), Some([.., b' ' | b'"'])) {
        return Some(0);
    }
    if before.ends_with(b"\"@tr") {
        return Some(TRACE_ID);
    }

    // Of a name with dots, the last part counts, or the last two in `http.request.id`. An object
    // counts like a dot: `"trace":{"id"`.
    let before_dot = [&b".id"[..], b"\":{\"id", b"\": {\"id"].into_iter().find_map(|id| before.strip_suffix(id));
    let before = before_dot.unwrap_or(before);

    let mut name = [0; MAX_NAME_BYTES];
    let mut start = MAX_NAME_BYTES;
    if before_dot.is_some() {
        start -= "id".len();
        name[start..].copy_from_slice(b"id");
    }
    for byte in before.iter().rev().take(start).take_while(|byte| **byte != b'.' && is_id_byte(**byte)) {
        if byte.is_ascii_alphanumeric() {
            start -= 1;
            name[start] = byte.to_ascii_lowercase();
        }
    }

    NAMES.iter().position(|known| known.as_bytes() == &name[start..])
}

fn id_at(text: &[u8]) -> Option<&[u8]> {
    let text = &text[..text.len().min(ID_BYTES.end() + 2)];
    let mut has_digit = false;
    let end = text.iter().position(|byte| {
        has_digit |= byte.is_ascii_digit();
        !is_id_byte(*byte)
    });
    let word = &text[..end.unwrap_or(text.len())];

    // A full stop ends the sentence. Tracers write zeros where there is no trace.
    let id = word.strip_suffix(b".").unwrap_or(word);
    (ID_BYTES.contains(&id.len()) && has_digit && id.iter().any(|byte| *byte != b'0')).then_some(id)
}

fn is_trace_id(text: &[u8]) -> bool {
    text.len() == TRACE_ID_BYTES && text.iter().all(u8::is_ascii_hexdigit)
}

fn is_uuid(text: &[u8]) -> bool {
    text.len() == UUID.len() && has_form(text, UUID)
}

/// The second part of the W3C `traceparent` at the start of `text`.
fn trace_id(text: &[u8]) -> Option<&[u8]> {
    const TRACEPARENT: &[u8] = b"xx-xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx-xxxxxxxxxxxxxxxx-xx";
    if has_form(text, TRACEPARENT) { id_at(&text[3..3 + TRACE_ID_BYTES]) } else { None }
}

fn in_brackets(line: &[u8]) -> Option<&[u8]> {
    memchr::memchr_iter(b'[', start_of(line, MAX_BRACKET_OFFSET)).find_map(|at| {
        let content = start_of(&line[at + 1..], MAX_BRACKET_OFFSET);
        let content = &content[..memchr::memchr(b']', content).unwrap_or(content.len())];
        if at > 0 && content.len() < TRACE_ID_BYTES && !content.starts_with(b"req-") {
            return None;
        }

        // Tracers put their IDs beside others: `[shop,TRACE,SPAN]`.
        if content.len() >= TRACE_ID_BYTES
            && !content.starts_with(b"req-")
            && let Some(id) = content.split(|byte| b", -".contains(byte)).find(|part| is_trace_id(part))
        {
            return id_at(id);
        }

        // Brackets also hold dates and uptimes, and further on the names of threads.
        let id = id_at(content)?;
        let is_whole = id.len() == content.len();
        let is_number = id.iter().all(u8::is_ascii_digit);
        // A number is a process if a time follows, and may be the time itself.
        let is_first = at == 0
            && is_whole
            && if is_number { header::find_time(line).is_none() } else { id.iter().any(u8::is_ascii_alphabetic) };
        (is_first || id.starts_with(b"req-") || is_uuid(id)).then_some(id)
    })
}

/// Returns true for a word that is the ID of a request without a name or a bracket.
pub(crate) fn is_bare_id(word: &[u8]) -> bool {
    is_uuid(word) || (word.starts_with(b"req-") && id_at(word) == Some(word))
}

/// Finds an ID that is a column of the header. One after a plain word belongs to the message.
fn in_column(line: &[u8]) -> Option<&[u8]> {
    let is_separator = |byte: u8| matches!(byte, b' ' | b'\t' | b'|');
    memchr::memchr_iter(b'-', start_of(line, MAX_BRACKET_OFFSET)).find_map(|dash| {
        let start = dash.checked_sub(if line[..dash].ends_with(b"req") { "req".len() } else { UUID_GROUP_BYTES })?;
        let (before, rest) = line.split_at(start);
        if !is_separator(*before.last()?) || !(rest.starts_with(b"req-") || has_form(rest, UUID)) {
            return None;
        }

        let (word, after) = split_while(start_of(rest, MAX_BRACKET_OFFSET), |byte| !is_separator(byte));
        let previous = before.trim_ascii_end().rsplit(|byte| is_separator(*byte)).next()?;
        let is_column = !after.is_empty() && !header::is_plain_word(previous) && header::is_header(before);
        (is_column && is_bare_id(word)).then_some(word)
    })
}

/// Finds the column without a name in which proxies write the ID of a request.
fn in_access_log(line: &[u8]) -> Option<&[u8]> {
    let mut quotes = memchr::memchr_iter(b'"', line);
    let request = &line[..quotes.nth(1)?];
    if !contains(&request[request.len().saturating_sub(" HTTP/1.1".len())..], b" HTTP/") {
        return None;
    }

    // It is the last column, or one in quotes.
    let last = memchr::memrchr(b' ', line).map(|at| line[at + 1..].trim_ascii_end());
    let quoted = quotes.filter_map(|at| {
        let mut ends = [TRACE_ID_BYTES, UUID.len()].into_iter().map(|len| at + 1 + len);
        ends.find(|end| line.get(*end) == Some(&b'"')).map(|end| &line[at + 1..end])
    });
    last.into_iter().chain(quoted).find(|column| is_trace_id(column) || is_uuid(column)).and_then(id_at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_found_in_order_of_preference() {
        let trace = "4bf92f3577b34da6a3ce929d0e0e4736";
        for (line, id) in [
            (r#"{"trace_id":"trace-1","msg":"rid: text-11","requestId" : "req-001"}"#, "req-001"),
            (r#"msg="request_id: text-11" traceId="trace-1""#, "trace-1"),
            (&format!("request_id text-11 traceparent: 00-{trace}-00f067aa0ba902b7-01"), trace),
            ("[req-abc-123] X-Request-ID: abc.123.", "abc.123"),
            ("10:00:01 INFO shop.Pay req-abc-123 - started", "req-abc-123"),
            ("10:00:01 INFO order 123e4567-e89b-12d3-a456-426614174000 created", ""),
            ("[job-abc-123] started", "job-abc-123"),
            ("10:00:01 INFO [thread-12] [req-abc-123] started", "req-abc-123"),
            ("[2026-01-02] grid=abc1234 request_id: missing rid=a1 trace_id=00000000", ""),
            (r#"request_id= user123 req_id="" user123 parent_request_id=abc123"#, ""),
        ] {
            assert_eq!(find(line.as_bytes()).unwrap_or_default(), id, "{line}");
        }
    }
}
