//! The pattern `secret` in a line: finds the keys, and the values that belong to them.
//!
//! Invariants:
//! * A value that swallows another key does not uncover the value of that key.
//! * No byte is read more than a fixed number of times.

use std::ops::Range;

use super::keys::Key;
use super::quotes::Output;
use super::schemes::begins_with_scheme;
use super::units::{Kind, Quote, Unit, skip};
use super::values::{Extent, OpenStrings, Values, indented_line, is_field};
use super::{at, before, is_name_part, run_end, run_start, urls, xml};

/// Longest name, indent, or item of a list of names that is looked at.
const MAX_CONTEXT_BYTES: usize = 128;

/// Words that follow the name of a flag in a sentence, as in `--password is required`.
const PROSE: [&str; 14] = [
    "and", "argument", "can", "cannot", "flag", "instead", "is", "must", "not", "option", "or", "requires", "to", "was",
];

/// A value to replace.
struct Secret {
    range: Range<usize>,
    /// The quote that its mark needs to be a value of JSON. Empty if it needs none.
    quote: Range<usize>,
}

impl Secret {
    fn plain(range: Range<usize>) -> Self {
        Self { range, quote: 0..0 }
    }
}

/// Replaces all secret values of a text.
pub(super) fn replace(text: &[u8], mark: &[u8], output: &mut Output<'_>) {
    let mut search = Search { text, strings: OpenStrings::default() };
    let mut write = |secret: Secret| output.replace_in_quotes(secret.range, mark, &text[secret.quote]);
    let mut pending: Option<Secret> = None;
    let mut covered = 0;
    let mut position = 0;
    let mut in_value: Option<Search<'_>> = None;

    while position < text.len() {
        let found = match in_value.take() {
            Some(mut in_value) => in_value.after(position),
            None => search.after(position),
        };
        let Some(secret) = found.filter(|secret| secret.range.end > covered) else {
            position = covered.max(position + 1);
            continue;
        };

        // The last key within the value may have its own value after it.
        let mut inside = secret.range.start.max(covered) + 1..=secret.range.end;
        covered = secret.range.end;
        position = inside.rfind(|end| Key::ending_at(text, *end).is_some()).unwrap_or(covered);

        // An unpaired `"` within a secret must not change how the later ones are read.
        search.strings.advance(text, secret.range.start);
        in_value = (position < covered).then_some(Search { text, strings: search.strings });
        search.strings.skip_to(covered);

        if let Some(earlier) = pending.as_mut().filter(|earlier| earlier.range.end >= secret.range.start) {
            earlier.range.end = covered;
        } else if let Some(earlier) = pending.replace(secret) {
            write(earlier);
        }
    }
    if let Some(last) = pending {
        write(last);
    }
}

/// The blanks, quotes and closing brackets after a name.
#[derive(Clone, Copy)]
struct Gap {
    start: usize,
    last_quote: Option<Unit>,
    has_blank: bool,
    /// The unit after the gap.
    next: Unit,
}

impl Gap {
    fn at(values: Values<'_>, start: usize) -> Self {
        let text = values.text;
        let mut gap = Self { start, last_quote: None, has_blank: false, next: Unit::decoded_at(text, start) };
        loop {
            match gap.next.kind {
                // After a blank, a quote that closes nothing begins the value.
                Kind::Quote(_) if gap.has_blank && (gap.last_quote.is_some() || !values.is_end(gap.next)) => {
                    return gap;
                }
                Kind::Quote(_) => gap.last_quote = Some(gap.next),
                Kind::Blank => gap.has_blank = true,
                Kind::Colour | Kind::Byte(b']') => {}
                _ => return gap,
            }
            gap.next = Unit::decoded_at(text, gap.next.end);
        }
    }

    /// The end of the separator after the gap.
    fn separator_end(self, text: &[u8]) -> Option<usize> {
        let Kind::Byte(first) = self.next.kind else { return None };
        let second = Unit::decoded_at(text, self.next.end);
        let end = match (first, second.kind) {
            // `token::parse` is a path in a program.
            (b':', Kind::Byte(b':')) => return None,
            (b'=', Kind::Byte(b'=')) if at(text, second.end) == b'=' => second.end + 1,
            (b'=', Kind::Byte(b'>' | b'=' | b'~')) | (b':', Kind::Byte(b'=')) => second.end,
            (b'!', Kind::Byte(b'=' | b'~')) => return Some(second.end),
            (b'-', Kind::Byte(b'>')) => return self.has_blank.then_some(second.end),
            (b'=' | b':', _) => return Some(self.next.end),
            _ => return None,
        };

        // In `password=>abc`, the second sign may be a part of the password.
        let next = Unit::visible_at(text, end);
        let stands_apart = self.has_blank || self.last_quote.is_some() || next.is_space() || next.is_quote();
        Some(if stands_apart { end } else { self.next.end })
    }

    /// The quote for a mark, if name and separator are those of JSON.
    fn json_quote(self) -> Option<Range<usize>> {
        let quote = self.last_quote.filter(|quote| matches!(quote.kind, Kind::Quote(Quote { sign: b'"', .. })))?;
        self.next.is_one_of(b":,").then_some(quote.start..quote.end)
    }
}

struct Search<'t> {
    text: &'t [u8],
    /// The strings at the end of the last key.
    strings: OpenStrings,
}

impl<'t> Search<'t> {
    /// The value that belongs to a key, or to the scheme of a URL, which ends at a position.
    #[inline]
    fn after(&mut self, end: usize) -> Option<Secret> {
        if self.text[end].is_ascii_alphanumeric() {
            return None;
        }

        let secret = match urls::password(self.text, end) {
            Some(password) => Secret::plain(password),
            None => {
                let key = Key::ending_at(self.text, end)?;
                self.strings.advance(self.text, end);
                self.value_of(key, end)?
            }
        };
        (!secret.range.is_empty()).then_some(secret)
    }

    fn value_of(&self, key: Key, end: usize) -> Option<Secret> {
        let text = self.text;
        let name = run_start(text, end, MAX_CONTEXT_BYTES, is_name_part)..end;
        let gap = Gap::at(self.values_at(end), end);

        if let Some(separator_end) = gap.separator_end(text) {
            let has_value = key != Key::Authorization || begins_with_scheme(text, separator_end);
            return if has_value { self.assigned(name.start, gap, separator_end) } else { None };
        }
        if key == Key::Authorization {
            return None;
        }

        self.in_field_named_value(gap)
            .or_else(|| xml::content(self.values_at(end), end).map(Secret::plain))
            .or_else(|| self.argument(key, name, gap))
    }

    fn values_at(&self, position: usize) -> Values<'t> {
        let mut strings = self.strings;
        strings.advance(self.text, position);
        Values { text: self.text, strings }
    }

    /// The value after a separator.
    fn assigned(&self, name: usize, gap: Gap, separator_end: usize) -> Option<Secret> {
        let text = self.text;
        let is_name_quoted = gap.last_quote.is_some();
        let first = skip(text, separator_end, |unit| match unit.kind {
            Kind::LineBreak => is_name_quoted,
            kind => matches!(kind, Kind::Blank | Kind::Colour),
        });
        let is_apart = Unit::visible_at(text, separator_end).is_space();

        // An empty value of logfmt.
        if is_apart && gap.next.is_one_of(b"=") && gap.next.end == separator_end && !gap.has_blank {
            let is_pair = at(text, run_end(text, first.start, is_name_part)) != b':' && !first.is_quote();
            if is_pair && is_field(text, first.start) {
                return None;
            }
        }

        let indent = if is_apart && !is_name_quoted { indent_of(text, name) } else { None };
        if let Some(indent) = indent
            && first.kind == Kind::LineBreak
        {
            let start = indented_line(text, first.start, indent)?;
            return self.value(Unit::at(text, start), Extent::Block { indent }, gap);
        }

        let extent = match indent {
            Some(indent) => Extent::Line { indent },
            None if is_in_connection_string(text, name, first.start) => Extent::Line { indent: usize::MAX },
            None => Extent::Word,
        };
        self.value(first, extent, gap)
    }

    /// The value in `"name": "password", "value": "…"`, and in its forms in XML and YAML.
    fn in_field_named_value(&self, gap: Gap) -> Option<Secret> {
        const NAME: &[u8] = b"value";
        let text = self.text;
        let name = skip(text, gap.next.start, |unit| unit.is_space() || unit.is_quote() || unit.is_one_of(b",")).start;
        if !text.get(name..name + NAME.len())?.eq_ignore_ascii_case(NAME) {
            return None;
        }

        let gap = Gap::at(self.values_at(name), name + NAME.len());
        self.assigned(name, gap, gap.separator_end(text)?)
    }

    /// The value in `--password …`, `PASSWORD '…'` and `("password", "…")`.
    fn argument(&self, key: Key, name: Range<usize>, gap: Gap) -> Option<Secret> {
        let text = self.text;
        let is_flag = text[name.start] == b'-' && !text[name.clone()].starts_with(b"--no-");
        let after_name = Unit::visible_at(text, gap.start);

        let is_listed = after_name.is_quote() && gap.next.is_one_of(b",");
        let first = if is_listed {
            skip(text, gap.next.end, |unit| unit.is_space() || unit.kind == Kind::Colour)
        } else {
            let blank = if after_name.is_quote() { Unit::at(text, after_name.end) } else { after_name };
            let first = skip(text, blank.start, |unit| matches!(unit.kind, Kind::Blank | Kind::Colour));
            (blank.kind == Kind::Blank && (first.is_quote() || !after_name.is_quote())).then_some(first)?
        };

        // In `"flag": "--token", "next": 1`, the comma is one of an object.
        let word = if first.is_quote() { first.end } else { first.start };
        let is_one_word = !first.is_quote() || Unit::at(text, run_end(text, word, is_name_part)).kind == first.kind;
        if is_listed && is_one_word && is_field(text, first.start) {
            return None;
        }

        let gap = if is_listed { gap } else { Gap { last_quote: None, ..gap } };
        if is_flag {
            let is_prose = PROSE.iter().any(|prose| {
                text[word..].starts_with(prose.as_bytes()) && matches!(at(text, word + prose.len()), b' ' | 0)
            });
            let is_next_flag = at(text, word) == b'-' && (at(text, word + 1) == b'-' || is_short_flag(text, word));
            return if is_prose || is_next_flag { None } else { self.value(first, Extent::Word, gap) };
        }

        if is_listed && begins_list(text, name.start) {
            let secret = self.value(first, Extent::Word, gap)?;
            // A longer list is one of names.
            let after = skip(text, secret.range.end, Unit::is_quote);
            return (!after.is_one_of(b",") || secret.range.len() > MAX_CONTEXT_BYTES).then_some(secret);
        }

        // The quote in `'enter password ' + name` opens nothing.
        let has_content = !b" ,)\0".contains(&at(text, word));
        let is_sql = key == Key::Password && !after_name.is_quote() && first.is_quote() && has_content;
        if is_sql { self.value(first, Extent::Word, gap) } else { None }
    }

    /// The value that begins with a unit.
    fn value(&self, first: Unit, extent: Extent, gap: Gap) -> Option<Secret> {
        let values = self.values_at(first.start);
        if values.is_end(first) {
            return None;
        }
        if first.is_quote() && !matches!(extent, Extent::Block { .. }) {
            return Some(Secret::plain(values.quoted(first).content));
        }

        let is_json = gap.last_quote.is_some() && is_json_value(self.text, first);
        let end = values.unquoted_end(first.start, if is_json { Extent::Json } else { extent });
        Some(Secret { range: first.start..end, quote: gap.json_quote().unwrap_or_default() })
    }
}

/// Returns true if a list, an object, or a whole number or literal of JSON begins with a unit.
fn is_json_value(text: &[u8], first: Unit) -> bool {
    let rest = &text[first.start..];
    let literal = ["true", "false", "null"].into_iter().find(|literal| rest.starts_with(literal.as_bytes()));
    let number_length = || run_end(rest, 0, |byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
    let length = literal.map_or_else(number_length, str::len);

    let next = Unit::at(text, first.start + length);
    first.is_one_of(b"[{") || (length > 0 && (next.is_space() || next.is_one_of(b",]}")))
}

/// The indent of a name that begins a line or a string, as in YAML and in a dump of headers.
fn indent_of(text: &[u8], name: usize) -> Option<usize> {
    // The letter of `\n` looks like a part of the name.
    if before(text, name, 1) == b'\\' && text[name] == b'n' {
        return Some(0);
    }

    let line = run_start(text, name, MAX_CONTEXT_BYTES, |byte| b" \t-<>".contains(&byte));
    let begins_string = line == name && before(text, line, 1) == b'"';
    let begins_line = line == 0 || text[line - 1] == b'\n' || text[..line].ends_with(br"\n");
    (begins_string || begins_line).then_some(name - line)
}

/// Returns true for `;Password=two words;`.
fn is_in_connection_string(text: &[u8], name: usize, value: usize) -> bool {
    let mut rest = text[value..].iter().take(MAX_CONTEXT_BYTES);
    before(text, name, 1) == b';' && rest.find(|byte| b";=\"\n".contains(byte)) == Some(&b';')
}

fn is_short_flag(text: &[u8], start: usize) -> bool {
    let next = Unit::at(text, (start + 2).min(text.len()));
    next.kind == Kind::End || next.is_space() || next.is_quote()
}

/// Returns true if a name in quotes is the first item in brackets.
fn begins_list(text: &[u8], name: usize) -> bool {
    let quote = run_start(text, name, MAX_CONTEXT_BYTES, |byte| b"\"'\\".contains(&byte));
    let item = run_start(text, quote, 1, |byte| byte == b'b');
    quote < name && b"([".contains(&before(text, item, 1))
}
