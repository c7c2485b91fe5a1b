//! Credentials after the name of a scheme, as in the header `Authorization`. Each pattern returns
//! the first match at or after `from`.

use std::ops::Range;

use memchr::memchr2;

use super::units::{Kind, Quote, Unit, skip};
use super::values::is_field;
use super::{at, before, run_end, run_start, starts_word};

const HEADER: &[u8] = b"authorization";

/// The schemes with one credential that have no pattern of their own.
const OTHER_SCHEMES: [&str; 9] = ["token", "apikey", "api-key", "key", "bot", "negotiate", "ntlm", "splunk", "ssws"];

/// Most signs between the header and its scheme.
const MAX_GAP: usize = 32;

/// Returns true if a value ends in a word that a credential follows.
pub(super) fn ends_in_scheme(value: &[u8]) -> bool {
    OTHER_SCHEMES.iter().chain(&["bearer", "basic", "authorization:"]).any(|scheme| {
        let start = value.len().saturating_sub(scheme.len());
        let is_whole = start == 0 || (!OTHER_SCHEMES.contains(scheme) && starts_word(value, start));
        is_whole && value[start..].eq_ignore_ascii_case(scheme.as_bytes())
    })
}

/// Returns true if the value after a separator begins with one of [`OTHER_SCHEMES`] and a blank.
pub(super) fn begins_with_scheme(text: &[u8], start: usize) -> bool {
    let is_opening =
        |unit: Unit| unit.is_quote() || unit.is_one_of(b"[") || matches!(unit.kind, Kind::Blank | Kind::Colour);
    let word = skip(text, start, is_opening).start;
    let end = run_end(text, word, |byte| byte.is_ascii_alphabetic() || byte == b'-');
    at(text, end) == b' ' && OTHER_SCHEMES.iter().any(|scheme| text[word..end].eq_ignore_ascii_case(scheme.as_bytes()))
}

/// A scheme and the word after it.
struct Credential {
    scheme: usize,
    /// The start of `Authorization`, if the scheme follows it.
    header: Option<usize>,
    is_quoted: bool,
    value: Range<usize>,
}

impl Credential {
    /// Finds a scheme that begins with `b`, in any case.
    fn find(text: &[u8], mut from: usize, word: &[u8]) -> Option<Self> {
        loop {
            let scheme = from + memchr2(b'b', b'B', text.get(from..)?)?;
            let end = scheme + word.len();
            from = scheme + 1;
            // The letter of `\b` stays with its backslash.
            if text.get(scheme..end)?.eq_ignore_ascii_case(word)
                && let Some(credential) = Self::after(text, scheme + usize::from(before(text, scheme, 1) == b'\\')..end)
            {
                return Some(credential);
            }
        }
    }

    fn after(text: &[u8], scheme: Range<usize>) -> Option<Self> {
        let blank = Unit::decoded_at(text, Unit::visible_at(text, scheme.end).start);
        if blank.kind != Kind::Blank && !blank.is_one_of(b"+") {
            return None;
        }

        let first = skip(text, blank.end, |unit| matches!(unit.kind, Kind::Blank | Kind::Colour));
        let is_quoted = first.is_quote() && !first.can_close(text);
        let start = if is_quoted { first.end } else { first.start };

        let gap = run_start(text, scheme.start, MAX_GAP, |byte| b" \t:=>\"'\\[".contains(&byte));
        let header = gap.checked_sub(HEADER.len()).filter(|header| text[*header..gap].eq_ignore_ascii_case(HEADER));
        Some(Self { scheme: scheme.start, header, is_quoted, value: start..credential_end(text, start) })
    }

    /// Returns true if there is no value, or only the mark of another pattern.
    fn is_empty(&self, text: &[u8]) -> bool {
        let first = Unit::at(text, self.value.start);
        self.value.is_empty() || (first.kind == Kind::Mark && first.end == self.value.end)
    }

    /// The text to replace, from a position before the value. Quotes stay in pairs.
    fn range_from(&self, start: usize) -> Range<usize> {
        if self.is_quoted { self.value.clone() } else { start..self.value.end }
    }
}

/// The end of a credential: a blank, a double quote or the next field, without the punctuation
/// before it. Issuers use every other sign.
fn credential_end(text: &[u8], start: usize) -> usize {
    let mut end = start;
    let mut unit = Unit::at(text, start);
    loop {
        match unit.kind {
            Kind::End | Kind::Blank | Kind::LineBreak | Kind::Quote(Quote { sign: b'"' | b'&', .. }) => return end,
            Kind::Byte(b',' | b';') if is_field(text, unit.end) => return end,
            Kind::Byte(b'<') if at(text, unit.end) == b'/' => return end,
            Kind::Colour | Kind::Quote(_) | Kind::Byte(b',' | b';' | b':' | b')' | b']' | b'}' | b'>') => {}
            _ => end = unit.end,
        }
        unit = Unit::at(text, unit.end);
    }
}

pub(super) fn bearer(text: &[u8], from: usize) -> Option<Range<usize>> {
    let mut next = from;
    loop {
        let credential = Credential::find(text, next, b"bearer")?;
        let value = &text[credential.value.clone()];
        next = resume_at(&credential);

        // Some languages have no blanks between their words.
        let ascii = &value[..run_end(value, 0, |byte| byte.is_ascii())];
        let is_long = ascii.len() >= 20 || (ascii.len() >= 8 && ascii.iter().any(u8::is_ascii_digit));
        if !credential.is_empty(text) && (credential.header.is_some() || is_long) {
            // With quotes between them, header and value are two JSON strings.
            let is_plain = |header: &usize| text[header + HEADER.len()..credential.scheme].trim_ascii() == b":";
            let header = credential.header.filter(|header| *header >= from && is_plain(header));
            return Some(credential.range_from(header.unwrap_or(credential.scheme)));
        }
    }
}

pub(super) fn basic(text: &[u8], mut from: usize) -> Option<Range<usize>> {
    loop {
        let credential = Credential::find(text, from, b"basic")?;
        let value = &text[credential.value.clone()];
        from = resume_at(&credential);

        let encoded = &value[..run_end(value, 0, |byte| byte.is_ascii_alphanumeric() || b"+/=%\\".contains(&byte))];
        let is_long = encoded.len() >= 8;
        let may_be_encoded =
            is_long && text[credential.scheme..].starts_with(b"Basic") && encoded.len().is_multiple_of(4);
        let is_prose = !may_be_encoded && encoded.iter().all(u8::is_ascii_lowercase);
        if (is_long || credential.header.is_some()) && !is_prose {
            return Some(credential.range_from(credential.scheme));
        }
    }
}

/// The position at which a search goes on after a word that is no credential. The word may end in a
/// scheme. Reading all of it again would take quadratic time.
fn resume_at(credential: &Credential) -> usize {
    credential.value.start.max(credential.value.end.saturating_sub(MAX_GAP))
}
