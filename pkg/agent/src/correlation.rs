//! Finds the ID that ties the lines of one request together. It runs for every line, so it makes
//! one vectorised pass and parses neither JSON nor logfmt.

use std::ops::RangeInclusive;
use std::sync::LazyLock;

use aho_corasick::{AhoCorasick, MatchKind};
use regex::bytes::Regex;

/// Name of the structured metadata.
pub const CORRELATION_ID: &str = "correlation_id";

const ID_BYTES: RangeInclusive<usize> = 6..=128;
/// Names of fields in order of preference, without case, `_` and `-`.
const NAMES: [&[u8]; 6] = [b"requestid", b"reqid", b"rid", b"correlationid", b"traceid", b"xrequestid"];
/// The rank of a `traceparent`: after fields, before names in plain text.
const TRACEPARENT: usize = NAMES.len();
const MAX_NAME_BYTES: usize = 16;
/// A time and a level fit before an ID in brackets.
const MAX_BRACKET_OFFSET: usize = 64;

/// Endings of the names, and the version with which a `traceparent` begins. With three bytes each,
/// the search has few false candidates.
static ENDINGS: LazyLock<AhoCorasick> = LazyLock::new(|| {
    let endings =
        ["_id", "-id", "rid", "00-", "tId", "qId", "nId", "eId", "-Id", "tID", "qID", "nID", "eID", "-ID", "_ID"];
    AhoCorasick::builder().match_kind(MatchKind::LeftmostFirst).build(endings).expect("the patterns are few and short")
});

/// Returns true for the characters of IDs.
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

/// The ID of a line. The user's patterns come first.
pub(crate) fn find<'a>(line: &'a [u8], patterns: &[Regex]) -> Option<&'a str> {
    let captured = patterns.iter().find_map(|pattern| {
        let groups = pattern.captures(line)?;
        let id = groups.iter().skip(1).flatten().next().or(groups.get(0))?.as_bytes();
        (1..=*ID_BYTES.end()).contains(&id.len()).then_some(id)
    });

    let id = captured.or_else(|| by_name(line)).or_else(|| in_brackets(line))?;
    str::from_utf8(id).ok()
}

fn by_name(line: &[u8]) -> Option<&[u8]> {
    let mut best = None;
    for ending in ENDINGS.find_iter(line) {
        let found = match line.split_at(ending.end()) {
            ([.., b'-'], _) => trace_id(&line[ending.start()..]).map(|id| (TRACEPARENT, id)),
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

    let mut name = [0; MAX_NAME_BYTES];
    let mut start = MAX_NAME_BYTES;
    for byte in before.iter().rev().take(MAX_NAME_BYTES).take_while(|byte| **byte != b'.' && is_id_byte(**byte)) {
        if byte.is_ascii_alphanumeric() {
            start -= 1;
            name[start] = byte.to_ascii_lowercase();
        }
    }

    NAMES.iter().position(|known| *known == &name[start..])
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

/// Returns true if `text` is groups of hexadecimal digits of these lengths, with `-` between them.
fn has_groups(text: &[u8], lengths: &[usize]) -> bool {
    let groups = text.split(|byte| *byte == b'-');
    text.iter().all(|byte| byte.is_ascii_hexdigit() || *byte == b'-')
        && groups.map(<[u8]>::len).eq(lengths.iter().copied())
}

/// The second part of the W3C `traceparent` at the start of `text`.
fn trace_id(text: &[u8]) -> Option<&[u8]> {
    let parent = text.get(..55)?;
    if has_groups(parent, &[2, 32, 16, 2]) { id_at(&parent[3..35]) } else { None }
}

fn in_brackets(line: &[u8]) -> Option<&[u8]> {
    memchr::memchr_iter(b'[', &line[..line.len().min(MAX_BRACKET_OFFSET)]).find_map(|at| {
        let id = id_at(&line[at + 1..]).filter(|id| line.get(at + 1 + id.len()) == Some(&b']'))?;

        // Brackets also hold dates and uptimes, and further on the names of threads.
        let is_number = id.iter().all(u8::is_ascii_digit);
        let is_first = at == 0 && (is_number || id.iter().any(u8::is_ascii_alphabetic));
        (is_first || id.starts_with(b"req-") || has_groups(id, &[8, 4, 4, 4, 12])).then_some(id)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_found_in_order_of_preference() {
        let patterns = [Regex::new(r"#(\d+)").unwrap()];
        let trace = "4bf92f3577b34da6a3ce929d0e0e4736";
        for (line, id) in [
            (r#"{"trace_id":"trace-1","msg":"rid: text-11","requestId" : "req-001"}"#, "req-001"),
            (r#"msg="request_id: text-11" traceId="trace-1""#, "trace-1"),
            (&format!("request_id text-11 traceparent: 00-{trace}-00f067aa0ba902b7-01"), trace),
            ("[req-abc-123] X-Request-ID: abc.123.", "abc.123"),
            ("[job-abc-123] started", "job-abc-123"),
            ("10:00:01 INFO [thread-12] [req-abc-123] started", "req-abc-123"),
            ("order #77 request_id=req-001", "77"),
            ("[2026-01-02] grid=abc1234 request_id: missing rid=a1 trace_id=00000000", ""),
            (r#"request_id= user123 req_id="" user123 parent_request_id=abc123"#, ""),
        ] {
            assert_eq!(find(line.as_bytes(), &patterns).unwrap_or_default(), id, "{line}");
        }
    }
}
