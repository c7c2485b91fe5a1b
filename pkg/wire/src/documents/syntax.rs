//! The bounds of documents in a body, and the JSON that they may have.
//!
//! A line is stored as text, so only its structure must be valid. Python's `NaN` and `Infinity`,
//! nginx's `\x22` and control characters in strings are accepted.

use std::borrow::Cow;

use serde::de::IgnoredAny;
use tailwater_text::json_scan::{self, JsonValue, ValueKind};

const NON_FINITE: [&[u8]; 3] = [b"NaN", b"Infinity", b"-Infinity"];

/// Returns the lines that are not empty, with their numbers and without their ends.
pub(super) fn lines(body: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let body = without_byte_order_mark(body);
    let mut start = 0;
    let all = memchr::memchr_iter(b'\n', body).chain([body.len()]).map(move |end| {
        let line = &body[std::mem::replace(&mut start, end + 1)..end];
        line.strip_suffix(b"\r").unwrap_or(line)
    });
    (1..).zip(all).filter(|(_, line)| !line.trim_ascii_start().is_empty())
}

fn without_byte_order_mark(body: &[u8]) -> &[u8] {
    body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body)
}

/// Returns the documents of JSON lines with their line numbers. A line may be an array of them. So
/// may the whole body, whose elements are then numbered.
pub fn split(body: &[u8]) -> Box<dyn Iterator<Item = (usize, &[u8])> + Send + '_> {
    if let Some(elements) = Elements::of(without_byte_order_mark(body)) {
        return Box::new((1..).zip(elements));
    }

    Box::new(lines(body).flat_map(|(number, line)| {
        let elements = Elements::of(line);
        let whole = elements.is_none().then_some(line);
        elements.into_iter().flatten().chain(whole).map(move |document| (number, document))
    }))
}

/// The unread text between the brackets of an array.
#[derive(Clone)]
struct Elements<'a>(&'a [u8]);

impl<'a> Elements<'a> {
    /// `None` unless the elements account for all of the text.
    fn of(text: &'a [u8]) -> Option<Self> {
        let elements = Self(text.trim_ascii().strip_prefix(b"[")?.strip_suffix(b"]")?.trim_ascii());
        let mut rest = elements.clone();
        while rest.next().is_some() {}
        rest.0.is_empty().then_some(elements)
    }
}

impl<'a> Iterator for Elements<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let (element, rest) = self.0.split_at(value(self.0, 0)?.end);
        self.0 = if rest.is_empty() { rest } else { rest.trim_ascii_start().strip_prefix(b",")?.trim_ascii_start() };
        Some(element)
    }
}

/// Reads the value at a position. A number that is not finite counts as `null`.
pub(super) fn value(text: &[u8], at: usize) -> Option<JsonValue<'_>> {
    match non_finite(text.get(at..)?) {
        Some(raw) => Some(JsonValue { kind: ValueKind::Null, raw, end: at + raw.len() }),
        None => json_scan::value(text, at).ok(),
    }
}

fn non_finite(text: &[u8]) -> Option<&'static [u8]> {
    NON_FINITE.into_iter().find(|word| text.starts_with(word))
}

/// Returns a document as strict JSON, or the reason why the line is no document.
pub(super) fn check_object(line: &[u8]) -> Result<Cow<'_, [u8]>, String> {
    let what = match line.trim_ascii_start() {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0, ..] | [_, 0, ..] => "it is UTF-16; send UTF-8",
        [0x1f, 0x8b, ..] => "it is compressed; add the header Content-Encoding: gzip",
        [b'{', ..] if serde_json::from_slice::<IgnoredAny>(line).is_ok() => return Ok(line.into()),
        [b'{', ..] => {
            let strict = mask_extensions(line);
            let Err(error) = serde_json::from_slice::<IgnoredAny>(&strict) else { return Ok(strict.into()) };
            return Err(format!("it is invalid JSON at column {}; write one whole object per line", error.column()));
        }
        _ => "it is no JSON object; write one object per line, or send the file with tailwater push",
    };
    Err(what.to_owned())
}

/// Overwrites the accepted extensions of JSON with valid text of the same length.
fn mask_extensions(line: &[u8]) -> Vec<u8> {
    let mut masked = line.to_vec();
    let mut is_in_string = false;
    let mut at = 0;
    while at < line.len() {
        match &line[at..] {
            [b'"', ..] => is_in_string = !is_in_string,
            [b'\\', b'"' | b'\\' | b'/', ..] if is_in_string => at += 1,
            [b'\\' | ..b' ', ..] if is_in_string => masked[at] = b' ',
            rest if !is_in_string => {
                if let Some(word) = non_finite(rest) {
                    // Unlike a string or a number, an array is no key and continues no value.
                    masked[at..at + word.len()].fill(b' ');
                    masked[at..at + 2].copy_from_slice(b"[]");
                    at += word.len() - 1;
                }
            }
            _ => {}
        }
        at += 1;
    }
    masked
}
