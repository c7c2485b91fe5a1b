//! Redaction: patterns, and their replacement in lines and values.
//!
//! Invariants:
//! * Patterns run in a fixed order, each on the result of the last: `secret`, the other built-in
//!   ones, then own ones. An earlier pattern could take the key of a secret and leave its value.
//! * Redacting twice equals redacting once. A replacement can complete a match of an earlier
//!   pattern, so the patterns are repeated until nothing changes, at most [`MAX_ROUNDS`] times.
//! * Built-in patterns keep JSON valid, and take time in proportion to the text.

mod keys;
mod numbers;
mod own;
mod quotes;
mod schemes;
mod secret;
#[cfg(test)]
mod tests;
mod triggers;
mod units;
mod urls;
mod values;
mod words;
mod xml;

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use self::own::CompiledPattern;
pub use self::own::{OwnPattern, Patterns};
use self::quotes::Output;
pub use self::words::{LOGIN_PREFIX, TOKEN_LENGTH, TOKEN_PREFIX};

/// The name that stands for all built-in patterns.
pub const ALL: &str = "all";

const MAX_ROUNDS: usize = 6;

/// The beginning of the replacements of all built-in patterns.
const MARK_PREFIX: &[u8] = b"[REDACTED:";

const SECRET: usize = index_of("secret");
const TOKEN: usize = index_of("tailwater_token");

struct BuiltIn {
    name: &'static str,
    replacement: &'static str,
    search: Search,
}

enum Search {
    /// Returns the first match that begins at or after a position.
    Find(fn(&[u8], usize) -> Option<Range<usize>>),
    /// The values of keys, which depend on the quotes of the whole text.
    Keys,
}

/// The order is a part of the canonical text of a restriction, and so of resume tokens.
const BUILT_IN: [BuiltIn; 11] = [
    BuiltIn { name: "credit_card", replacement: "[REDACTED:cc]", search: Search::Find(numbers::credit_card) },
    BuiltIn { name: "email", replacement: "[REDACTED:email]", search: Search::Find(words::email) },
    BuiltIn { name: "jwt", replacement: "[REDACTED:jwt]", search: Search::Find(words::jwt) },
    BuiltIn { name: "bearer", replacement: "[REDACTED:bearer]", search: Search::Find(schemes::bearer) },
    BuiltIn { name: "ip_v4", replacement: "[REDACTED:ip]", search: Search::Find(numbers::ip_v4) },
    BuiltIn { name: "ssn", replacement: "[REDACTED:ssn]", search: Search::Find(numbers::ssn) },
    BuiltIn { name: "phone", replacement: "[REDACTED:phone]", search: Search::Find(numbers::phone) },
    BuiltIn { name: "ip_v6", replacement: "[REDACTED:ip]", search: Search::Find(numbers::ip_v6) },
    BuiltIn { name: "basic", replacement: "[REDACTED:basic]", search: Search::Find(schemes::basic) },
    BuiltIn { name: "secret", replacement: "[REDACTED:secret]", search: Search::Keys },
    BuiltIn { name: "tailwater_token", replacement: "[REDACTED:token]", search: Search::Find(words::tailwater_token) },
];

/// The index of a pattern in [`BUILT_IN`]. A constant with an unknown name does not compile.
const fn index_of(name: &str) -> usize {
    let mut index = 0;
    while !BUILT_IN[index].name.eq_ignore_ascii_case(name) {
        index += 1;
    }
    index
}

pub(crate) fn is_built_in_mark(text: &str) -> bool {
    BUILT_IN.iter().any(|pattern| pattern.replacement == text)
}

/// A selection of patterns; see [`Patterns::redactor`].
#[derive(Clone, Debug)]
pub struct Redactor {
    /// One bit per index of [`BUILT_IN`].
    built_in: u16,
    own: Vec<Arc<CompiledPattern>>,
}

/// Buffers of one reader of lines, and the numbers of its replacements.
#[derive(Debug, Default)]
pub struct Scratch {
    current: Vec<u8>,
    next: Vec<u8>,
    /// Built-in patterns first, then the redactor's own ones.
    hits: Vec<u64>,
}

impl Redactor {
    /// A redactor with all built-in patterns.
    #[must_use]
    pub fn all_built_in() -> Self {
        Self { built_in: (1 << BUILT_IN.len()) - 1, own: Vec::new() }
    }

    /// A redactor that hides only the tokens of Tailwater.
    #[must_use]
    pub fn only_tokens() -> Self {
        Self { built_in: 1 << TOKEN, own: Vec::new() }
    }

    /// The names of the patterns: built-in ones, then own ones.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.indexed_names().map(|(_, name)| name)
    }

    fn indexed_names(&self) -> impl Iterator<Item = (usize, &str)> {
        let built_in = BUILT_IN.iter().map(|pattern| pattern.name).enumerate();
        let own = (BUILT_IN.len()..).zip(self.own.iter().map(|own| own.source.name.as_str()));
        built_in.filter(|(index, _)| self.built_in >> index & 1 == 1).chain(own)
    }

    pub(crate) fn own_patterns(&self) -> impl Iterator<Item = &OwnPattern> {
        self.own.iter().map(|own| &own.source)
    }

    /// The patterns that have replaced something with this scratch, and how often.
    pub fn hits<'a>(&'a self, scratch: &'a Scratch) -> impl Iterator<Item = (&'a str, u64)> {
        let hits = self.indexed_names().filter_map(|(index, name)| Some((name, *scratch.hits.get(index)?)));
        hits.filter(|(_, count)| *count > 0)
    }

    /// Returns the redacted text, or `None` if there is nothing to replace.
    pub fn redact<'s>(&self, text: &[u8], scratch: &'s mut Scratch) -> Option<&'s [u8]> {
        let mut candidates = triggers::candidates(text) & self.built_in;
        if candidates == 0 && self.own.is_empty() {
            return None;
        }

        let Scratch { current, next, hits } = scratch;
        let patterns = BUILT_IN.len() + self.own.len();
        let mut last_changed = None;
        let order = std::iter::once(SECRET).chain(0..SECRET).chain(SECRET + 1..patterns);
        for (step, index) in order.cycle().take(patterns * MAX_ROUNDS).enumerate() {
            if step > last_changed.map_or(patterns - 1, |last| last + patterns) {
                break;
            }
            let input = if last_changed.is_some() { current.as_slice() } else { text };

            let replaced = match BUILT_IN.get(index) {
                Some(pattern) if candidates >> index & 1 == 1 => pattern.replace(input, next),
                Some(_) => continue,
                None => self.own[index - BUILT_IN.len()].replace(input, next),
            };

            if replaced > 0 {
                hits.resize(hits.len().max(patterns), 0);
                hits[index] += replaced;
                std::mem::swap(current, next);
                candidates = triggers::candidates(current) & self.built_in;
                last_changed = Some(step);
            }
        }
        last_changed.map(|_| current.as_slice())
    }

    /// Like [`Redactor::redact`], for single texts.
    #[must_use]
    pub fn redact_str<'t>(&self, text: &'t str) -> Cow<'t, str> {
        or_original(self.redact(text.as_bytes(), &mut Scratch::default()), text)
    }

    /// Returns true if the name of a label or of structured metadata makes its value a secret.
    #[must_use]
    pub fn is_secret_field(&self, name: &[u8]) -> bool {
        self.built_in >> SECRET & 1 == 1 && keys::is_secret_field(name)
    }

    /// Like [`Redactor::redact`], for the value of a label or of structured metadata.
    pub fn redact_field<'s>(&self, name: &[u8], value: &[u8], scratch: &'s mut Scratch) -> Option<&'s [u8]> {
        if !self.is_secret_field(name) {
            return self.redact(value, scratch);
        }

        // An empty value is an absent field.
        let mark = BUILT_IN[SECRET].replacement.as_bytes();
        if value.is_empty() || value == mark {
            return None;
        }

        scratch.hits.resize(scratch.hits.len().max(BUILT_IN.len()), 0);
        scratch.hits[SECRET] += 1;
        Some(mark)
    }

    /// Like [`Redactor::redact_field`], for single values.
    #[must_use]
    pub fn redact_field_str<'t>(&self, name: &str, value: &'t str) -> Cow<'t, str> {
        or_original(self.redact_field(name.as_bytes(), value.as_bytes(), &mut Scratch::default()), value)
    }
}

fn or_original<'t>(redacted: Option<&[u8]>, original: &'t str) -> Cow<'t, str> {
    redacted.map_or(original.into(), |redacted| String::from_utf8_lossy(redacted).into_owned().into())
}

impl BuiltIn {
    /// Returns the number of replacements. `out` has the result unless it is 0.
    fn replace(&self, text: &[u8], out: &mut Vec<u8>) -> u64 {
        let mut output = Output::new(text, out);
        let replacement = self.replacement.as_bytes();
        match self.search {
            Search::Keys => secret::replace(text, replacement, &mut output),
            Search::Find(find) => {
                let mut from = 0;
                while let Some(found) = find(text, from) {
                    from = found.end;
                    output.replace(found, replacement);
                }
            }
        }
        output.finish()
    }
}

/// The byte at a position, or 0 outside the text.
fn at(text: &[u8], position: usize) -> u8 {
    text.get(position).copied().unwrap_or(0)
}

/// The byte that is `distance` before a position, or 0 outside the text.
fn before(text: &[u8], position: usize, distance: usize) -> u8 {
    at(text, position.wrapping_sub(distance))
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

fn is_name_part(byte: u8) -> bool {
    is_word(byte) || byte == b'-' || byte == b'.'
}

/// The end of the run of bytes that begins at `from`.
fn run_end(text: &[u8], from: usize, is_part: impl Fn(u8) -> bool) -> usize {
    from + text.get(from..).unwrap_or_default().iter().take_while(|byte| is_part(**byte)).count()
}

/// The start of the run of at most `max` bytes that ends at `end`.
fn run_start(text: &[u8], end: usize, max: usize, is_part: impl Fn(u8) -> bool) -> usize {
    end - text[..end].iter().rev().take(max).take_while(|byte| is_part(**byte)).count()
}

/// Returns true if no letter, digit or underscore precedes a position. The last letter of `\n`, of
/// `\u003c` or of a colour code does not count.
fn starts_word(text: &[u8], position: usize) -> bool {
    let last = before(text, position, 1);
    let is_colour = || {
        let code = run_start(text, position - 1, 16, |byte| byte.is_ascii_digit() || byte == b';');
        text[..code].ends_with(b"\x1b[") || text[..code].ends_with(b"\\u001b[")
    };
    !is_word(last)
        || (matches!(last, b'n' | b'r' | b't') && before(text, position, 2) == b'\\')
        || (before(text, position, 6) == b'\\' && before(text, position, 5) == b'u')
        || (last == b'm' && is_colour())
}
