//! The end of a secret value.
//!
//! Invariants:
//! * A value never reaches beyond the string in double quotes that it lies in. That keeps JSON and
//!   logfmt valid.
//! * A quote or bracket that is not closed takes all of the text up to there.
//! * Every look ahead is bounded, so the time is in proportion to the value.
//!
//! A value in quotes ends at its closing quote. Any other ends at a blank, or at a comma, `}` or
//! quote that a blank or the next field follows. It includes blanks in `;Password=two words;`.
//! After a `name: ` that begins a line or a string, it reaches to the next field or the end of the
//! line, and includes the indented lines after it.
//! Quotes and separators may be escaped to any depth, or be written as `\u0022`, `\x22`, `&quot;`
//! or `%22`. Colour codes may stand between the parts.

use std::ops::Range;

use memchr::memchr2;

use super::schemes::ends_in_scheme;
use super::units::{Kind, Quote, Unit, skip};
use super::{at, before, is_name_part, numbers, run_start, starts_word};

/// Most signs between a value and the next field, and longest name of that field.
const MAX_SIGNS: usize = 16;
const MAX_NAME_BYTES: usize = 64;

/// Most equal quotes that open a string: two in CSV, three in Python, and four for an empty one.
const MAX_OPENING_QUOTES: usize = 4;

/// Longest card or phone number with its separators.
const MAX_NUMBER_BYTES: usize = 80;

/// The letters that languages put before a quote, as in `b'…'`.
const STRING_PREFIXES: &[u8] = b"bfruxBELNRUX";

/// The strings in double quotes that are open at a position.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OpenStrings {
    /// One bit per depth of escaping.
    depths: u64,
    position: usize,
}

impl OpenStrings {
    /// Moves forward to a position.
    pub(super) fn advance(&mut self, text: &[u8], to: usize) {
        while let Some(offset) = text.get(self.position..to).and_then(|rest| memchr2(b'"', b'\\', rest)) {
            let unit = Unit::at(text, self.position + offset);
            self.position = unit.end;

            if let Kind::Quote(Quote { sign: b'"', depth }) = unit.kind {
                // A quote after a word, as in `5" disk`, opens nothing.
                let opens = self.depths >> depth & 1 == 0 && starts_word(text, unit.start);
                self.depths = self.outside(depth).depths | u64::from(opens) << depth;
            }
        }
        self.skip_to(to);
    }

    /// Moves forward to a position, and ignores the quotes before it.
    pub(super) fn skip_to(&mut self, to: usize) {
        self.position = self.position.max(to);
    }

    fn outside(self, depth: usize) -> Self {
        Self { depths: self.depths & ((1 << depth) - 1), ..self }
    }

    /// Returns true if a unit is the end of the text or of one of the strings.
    pub(super) fn end_at(self, text: &[u8], unit: Unit) -> bool {
        match unit.kind {
            Kind::Quote(Quote { sign: b'"', depth }) => self.depths >> depth & 1 == 1 && unit.can_close(text),
            kind => kind == Kind::End,
        }
    }
}

/// The reach of a value without quotes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Extent {
    /// A number, literal, list or object of JSON.
    Json,
    /// Up to a blank, or to the signs before the next field.
    Word,
    /// Up to the next field or the end of the line. Lines with a larger indent continue it.
    Line { indent: usize },
    /// All lines with a larger indent.
    Block { indent: usize },
}

/// A string in quotes.
pub(super) struct Quoted {
    pub(super) content: Range<usize>,
    /// The position after its closing quote.
    pub(super) end: usize,
}

/// A text, and the strings that a value in it lies in.
#[derive(Clone, Copy)]
pub(super) struct Values<'t> {
    pub(super) text: &'t [u8],
    pub(super) strings: OpenStrings,
}

impl Values<'_> {
    pub(super) fn is_end(self, unit: Unit) -> bool {
        self.strings.end_at(self.text, unit)
    }

    /// The string that begins with a quote.
    pub(super) fn quoted(mut self, opening: Unit) -> Quoted {
        let text = self.text;
        if let Kind::Quote(Quote { sign: b'"', depth }) = opening.kind {
            self.strings = self.strings.outside(depth);
        }

        let (width, last) = equal_quotes(text, opening, MAX_OPENING_QUOTES);
        if width % 2 == 0 && last.can_close(text) {
            return Quoted { content: last.end..last.end, end: last.end };
        }

        let start = last.end;
        let mut position = start;
        loop {
            let unit = skip(text, position, |unit| unit.kind != opening.kind && !self.is_end(unit));
            if unit.kind != opening.kind {
                return Quoted { content: start..unit.start, end: unit.start };
            }

            // SQL and CSV double a quote that is a part of the string.
            let (count, last) = equal_quotes(text, unit, usize::MAX);
            let is_complete = if width == 1 { count % 2 == 1 } else { count >= width };
            if is_complete && last.can_close(text) {
                let closing = if width == 1 { last } else { unit };
                return Quoted { content: start..closing.start, end: last.end };
            }
            position = last.end;
        }
    }

    /// The end of a value that begins with no quote. Quotes and brackets in it are taken in pairs,
    /// which covers every wrapper such as `Some("…")`, `b'…'` and `[…, …]`.
    pub(super) fn unquoted_end(self, start: usize, mut extent: Extent) -> usize {
        let text = self.text;
        // A key in PEM has blanks and lines, and is read like a bracket that nothing closes.
        let mut brackets = usize::from(text[start..].starts_with(b"-----BEGIN"));
        let is_in_angles = matches!(text[start..], [b'<', ..] | [b'#', b'<', ..]);
        let mut position = start;
        let mut end = start;

        loop {
            let unit = Unit::at(text, position);
            if self.is_end(unit) {
                return end;
            }
            position = unit.end;

            match unit.kind {
                Kind::Colour => continue,
                Kind::Quote(quote) if self.opens_string(unit, quote, brackets) => position = self.quoted(unit).end,
                Kind::Byte(b'(' | b'[' | b'{') => brackets += 1,
                Kind::Byte(b'<') if is_in_angles => brackets += 1,
                Kind::Byte(b')' | b']' | b'}') if brackets > 0 => brackets -= 1,
                Kind::Byte(b'>') if brackets > 0 && is_in_angles => brackets -= 1,
                _ if brackets > 0 => {}
                Kind::Blank | Kind::LineBreak => {
                    if let Some(number_end) = number_across(text, start..end) {
                        position = number_end;
                    } else if let Some(next) = self.after_space(start..end, unit, &mut extent) {
                        position = next;
                        continue;
                    } else {
                        return end;
                    }
                }
                Kind::Byte(b',' | b'}' | b']') if extent == Extent::Json => return end,
                Kind::Byte(b',' | b'}') | Kind::Quote(_) if self.is_separator(unit, extent) => return end,
                _ => {}
            }
            end = position;
        }
    }

    fn opens_string(self, unit: Unit, quote: Quote, brackets: usize) -> bool {
        let prefix = run_start(self.text, unit.start, 2, |byte| STRING_PREFIXES.contains(&byte));
        let has_prefix = prefix < unit.start && starts_word(self.text, prefix);
        // Strings in single quotes are not tracked, so such a quote may end one around the value.
        let may_close = quote.sign != b'"' && brackets == 0 && self.is_separator(unit, Extent::Word);
        has_prefix || (starts_word(self.text, unit.start) && !may_close)
    }

    /// Returns true if a sign stands between a value and the text after it, and not within it.
    fn is_separator(self, mut unit: Unit, extent: Extent) -> bool {
        if matches!(extent, Extent::Block { .. }) {
            return false;
        }

        for _ in 0..MAX_SIGNS {
            let next = Unit::visible_at(self.text, unit.end);
            if next.kind == Kind::Blank && unit.is_one_of(b",") && matches!(extent, Extent::Line { .. }) {
                return is_field(self.text, next.end);
            }
            if self.is_end(next) || (next.is_space() && !next.is_escaped()) {
                return true;
            }
            if !next.is_quote() && !next.is_space() && !next.is_one_of(b",;)]}>/") {
                return is_field(self.text, next.start);
            }
            unit = next;
        }
        false
    }

    /// The position at which a value continues after white space.
    fn after_space(self, value: Range<usize>, space: Unit, extent: &mut Extent) -> Option<usize> {
        let text = self.text;
        let next = skip(text, space.start, |unit| matches!(unit.kind, Kind::Blank | Kind::Colour));
        let last = before(text, value.end, 1);

        let continues = match *extent {
            Extent::Json => false,
            Extent::Line { indent } | Extent::Block { indent } if next.kind == Kind::LineBreak => {
                *extent = Extent::Block { indent };
                return indented_line(text, next.start, indent);
            }
            Extent::Block { .. } => true,
            // Outside a string, `\n` and `\t` may be two characters of a password.
            Extent::Word if space.is_escaped() => {
                return (!self.is_separator(space, *extent)).then_some(next.start.max(space.end));
            }
            Extent::Line { .. } if !b")]}\"'".contains(&last) => !is_field(text, next.start),
            _ if ends_in_scheme(&text[value.clone()]) || text[value.clone()] == *b"new" => !is_field(text, next.start),
            // A type stands before the value, as in `string(7) "…"` and `Secret { … }`.
            _ if last == b')' => next.is_quote() || next.is_one_of(b"("),
            _ => next.is_one_of(b"({") && is_type_name(&text[value]),
        };
        (continues && next.start > space.start).then_some(next.start)
    }
}

/// Counts the equal quotes that begin with `first`, and returns the last one too.
fn equal_quotes(text: &[u8], first: Unit, max: usize) -> (usize, Unit) {
    let mut count = 1;
    let mut last = first;
    loop {
        let next = Unit::at(text, last.end);
        if next.kind != first.kind || count == max {
            return (count, last);
        }
        count += 1;
        last = next;
    }
}

/// The end of a card or phone number that begins in a value and has a blank after it.
fn number_across(text: &[u8], value: Range<usize>) -> Option<usize> {
    let is_part = |byte: u8| byte.is_ascii_digit() || b"()- ".contains(&byte);
    if at(text, value.end) != b' ' || !is_part(before(text, value.end, 1)) || !is_part(at(text, value.end + 1)) {
        return None;
    }

    let window = &text[..text.len().min(value.end + MAX_NUMBER_BYTES)];
    let from = value.start.max(value.end.saturating_sub(MAX_NUMBER_BYTES));
    let mut found = [numbers::credit_card(window, from), numbers::phone(window, from)].into_iter().flatten();
    Some(found.find(|number| number.start < value.end && number.end > value.end)?.end)
}

fn is_type_name(word: &[u8]) -> bool {
    word.len() <= MAX_NAME_BYTES && at(word, 0).is_ascii_uppercase() && word.iter().all(u8::is_ascii_alphabetic)
}

/// The start of the text in the line after a line break, if its indent is larger than `indent`.
pub(super) fn indented_line(text: &[u8], line_break: usize, indent: usize) -> Option<usize> {
    let line = skip(text, line_break, |unit| unit.kind == Kind::LineBreak);
    let first = skip(text, line.start, |unit| unit.kind == Kind::Blank);
    (first.start - line.start > indent).then_some(first.start)
}

/// Returns true if `name=…`, `name: ` or `"name":` begins at a position.
pub(super) fn is_field(text: &[u8], start: usize) -> bool {
    let first = Unit::visible_at(text, start);
    let name = if first.is_quote() { first.end } else { first.start };
    let length = text[name..].iter().take(MAX_NAME_BYTES).take_while(|byte| is_name_part(**byte)).count();
    if length == 0 || text[name].is_ascii_digit() {
        return false;
    }

    let after_name = Unit::visible_at(text, name + length);
    let separator = if after_name.is_quote() { Unit::visible_at(text, after_name.end) } else { after_name };
    let next = Unit::visible_at(text, separator.end);
    match separator.kind {
        // Base64 ends in `=`.
        Kind::Byte(b'=') if next.is_quote() => !next.can_close(text) || Unit::at(text, next.end).kind == next.kind,
        Kind::Byte(b'=') => next.kind != Kind::End && !next.is_space() && !next.is_one_of(b"=,;)]}"),
        Kind::Byte(b':') => after_name.is_quote() || next.is_space() || next.is_quote(),
        _ => false,
    }
}
