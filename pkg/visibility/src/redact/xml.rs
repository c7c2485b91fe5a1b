//! The content of an XML element whose name ends in a key.

use std::ops::Range;

use super::keys::Key;
use super::units::{Kind, Unit};
use super::values::Values;
use super::{before, is_name_part, run_start, starts_word};

const MAX_NAME_BYTES: usize = 128;

/// The content of the element whose name ends at a position. It reaches to the closing tag, or else
/// to the end of the string or text.
pub(super) fn content(values: Values<'_>, name_end: usize) -> Option<Range<usize>> {
    let text = values.text;
    let opening = opening_sign(text, name_end)?;
    let name = text.get(opening.end..name_end)?;
    let after_name = Unit::decoded_at(text, name_end);
    if !after_name.is_space() && !after_name.is_one_of(b">") {
        return None;
    }

    let tag_end = find(values, name_end, b"<>");
    // The value of a key among the attributes must not be skipped.
    let has_key = (name_end + 1..tag_end.start).any(|end| Key::ending_at(text, end).is_some());
    if !tag_end.is_one_of(b">") || before(text, tag_end.start, 1) == b'/' || has_key {
        return None;
    }

    // Neither `login <password> [options]` nor `List<Token>()` has an element.
    let start = tag_end.end;
    let first = Unit::decoded_at(text, start);
    let mut tag = find(values, start, b"<");
    let is_placeholder = first.kind == Kind::Blank || first.is_quote() || first.is_one_of(b"@,.:;)]}>/|&");
    let is_type = !starts_word(text, opening.start) && before(text, opening.start, 3) != b'%';
    if (is_placeholder || is_type) && !closes(text, tag, name) {
        return None;
    }

    while tag.is_one_of(b"<") && !closes(text, tag, name) {
        tag = find(values, tag.end, b"<");
    }
    Some(start..tag.start)
}

/// The spelling of `<` before the name that ends at a position.
fn opening_sign(text: &[u8], name_end: usize) -> Option<Unit> {
    let run = run_start(text, name_end, MAX_NAME_BYTES, |byte| is_name_part(byte) || byte == b':');
    // The run includes the letters of `\u003c` and `%3C`.
    let start = if text[..run].ends_with(b"&lt;") { run - 4 } else { run.checked_sub(1)? };
    let sign = Unit::decoded_at(text, start);
    sign.is_one_of(b"<").then_some(sign)
}

/// The next of some signs, or the end of the string or text.
fn find(values: Values<'_>, start: usize, signs: &[u8]) -> Unit {
    let mut unit = Unit::decoded_at(values.text, start);
    while !unit.is_one_of(signs) && !values.is_end(unit) {
        unit = Unit::decoded_at(values.text, unit.end);
    }
    unit
}

/// Returns true if the closing tag of an element begins with a unit.
fn closes(text: &[u8], unit: Unit, name: &[u8]) -> bool {
    // JSON may have backslashes before the slash.
    let slash = Unit::decoded_at(text, unit.end);
    let is_slash = slash.is_one_of(b"/") || (slash.kind == Kind::Other && text[slash.end - 1] == b'/');
    unit.is_one_of(b"<") && is_slash && text[slash.end..].starts_with(name)
}
