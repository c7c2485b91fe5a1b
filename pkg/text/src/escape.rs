//! Escaping of foreign text, because log lines may hold control sequences for the terminal.
//!
//! Invariant: the output has no C0 or C1 control character except tab and the line breaks that a
//! function permits, no DEL and no bidirectional control. They are written as `\x1b` or
//! `\u{202e}`, and in JSON as `\u202e`.

use std::borrow::Cow;
use std::fmt::Write as _;

use crate::has_byte;

/// Appends `text` for display. Lines after the first are indented by `indent` columns. Colour codes
/// (`ESC [ … m`) are removed.
pub fn display(text: &str, indent: usize, out: &mut String) {
    let mut rest = text;
    while let Some(at) = rest.find(is_dangerous) {
        out.push_str(&rest[..at]);
        rest = &rest[at..];
        if let Some((_, after)) = rest.strip_prefix('\x1b').and_then(split_colour_code) {
            rest = after;
            continue;
        }

        let mut chars = rest.chars();
        match chars.next() {
            Some('\n') => {
                out.push('\n');
                out.extend(std::iter::repeat_n(' ', indent));
            }
            Some('\r') if chars.as_str().starts_with('\n') => {}
            Some(c) => escape(c, out),
            None => {}
        }
        rest = chars.as_str();
    }
    out.push_str(rest);
}

/// Appends `text` with all control characters escaped, line breaks and colour codes included.
pub fn strict(text: &str, out: &mut String) {
    for c in text.chars() {
        if is_dangerous(c) { escape(c, out) } else { out.push(c) }
    }
}

/// Escapes like [`strict`], and copies only a text that needs it.
pub fn printable(text: &str) -> Cow<'_, str> {
    if text.contains(is_dangerous) { one_line(text).into() } else { text.into() }
}

/// Escapes like [`strict`], into a new text.
pub fn one_line(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    strict(text, &mut out);
    out
}

/// Escapes the control characters of a text with several lines. Line breaks stay.
pub fn message(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if c != '\n' && is_dangerous(c) { escape(c, &mut out) } else { out.push(c) }
    }
    out
}

/// Escapes like [`message`], but keeps colour codes. It is the last guard for a text that has our
/// own colours; its foreign parts are escaped before.
pub fn coloured_message(text: &str) -> String {
    let mut parts = text.split('\x1b');
    let mut out = message(parts.next().unwrap_or_default());
    for part in parts {
        if split_colour_code(part).is_some() {
            out.push('\x1b');
        } else {
            escape('\x1b', &mut out);
        }
        out.push_str(&message(part));
    }
    out
}

/// Appends JSON, which may have several lines, and escapes the control characters that JSON permits
/// (DEL, C1, bidirectional). The JSON value stays the same.
pub fn json(text: &str, out: &mut String) {
    for c in text.chars() {
        match c {
            // In JSON these two occur only between values, where no escape is valid.
            '\n' => out.push('\n'),
            '\r' => out.push(' '),
            _ if is_dangerous(c) => {
                // All of them are in the basic multilingual plane.
                let _infallible = write!(out, "\\u{:04x}", u32::from(c));
            }
            _ => out.push(c),
        }
    }
}

/// Escapes like [`json`], into a new text.
pub fn json_document(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    json(text, &mut out);
    out
}

/// Escapes like [`json`] the valid JSON that `buffer` has from `start` on.
#[inline]
pub fn json_in_place(buffer: &mut Vec<u8>, start: usize) {
    // The first bytes of DEL, of C1, of U+061C, and of the controls from U+200E on.
    let may_be_dangerous = |b: u8| (b == 0x7f) | (b == 0xc2) | (b == 0xd8) | (b == 0xe2);
    if !has_byte(&buffer[start..], may_be_dangerous) {
        return;
    }

    let text = String::from_utf8_lossy(&buffer[start..]);
    let Some(first) = text.find(|c| c != '\n' && is_dangerous(c)) else { return };
    let escaped = json_document(&text[first..]);

    buffer.truncate(start + first);
    buffer.extend_from_slice(escaped.as_bytes());
}

fn is_dangerous(c: char) -> bool {
    let is_line_break = matches!(c, '\u{2028}' | '\u{2029}');
    let is_bidirectional =
        matches!(c, '\u{200e}' | '\u{200f}' | '\u{061c}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    (c.is_control() && c != '\t') || is_line_break || is_bidirectional
}

fn escape(c: char, out: &mut String) {
    let code = u32::from(c);
    let _infallible = match c {
        '\n' => write!(out, "\\n"),
        '\r' => write!(out, "\\r"),
        _ if code < 0x100 => write!(out, "\\x{code:02x}"),
        _ => write!(out, "\\u{{{code:x}}}"),
    };
}

/// Splits the text after an ESC into the parameters of a colour code and the rest. Returns `None`
/// if the ESC begins no colour code.
pub fn split_colour_code(after_escape: &str) -> Option<(&str, &str)> {
    let body = after_escape.strip_prefix('[')?;
    let end = body.find(|c: char| !matches!(c, '0'..='9' | ';' | ':'))?;
    let rest = body[end..].strip_prefix('m')?;
    Some((&body[..end], rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn displayed(text: &str) -> String {
        let mut out = String::new();
        display(text, 4, &mut out);
        out
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(displayed("a\x1b]0;title\x07b"), "a\\x1b]0;title\\x07b");
        assert_eq!(displayed("a\u{9b}31mb\x7f\x08"), "a\\x9b31mb\\x7f\\x08");
        assert_eq!(displayed("a\x1b[2Jb"), "a\\x1b[2Jb");
        assert_eq!(displayed("\u{202e}cod"), "\\u{202e}cod");
        assert_eq!(displayed("a\tb ä 漢"), "a\tb ä 漢");
        for c in (0..0x3000).filter_map(char::from_u32) {
            assert!(!displayed(&format!("x{c}y")).contains(|c: char| c.is_control() && !"\n\t".contains(c)), "{c:?}");
            let mut strictly = String::new();
            strict(&c.to_string(), &mut strictly);
            assert!(!strictly.contains(|c: char| c.is_control() && c != '\t'), "{c:?}");
        }
    }

    #[test]
    fn colour_codes_are_removed_and_lines_indented() {
        assert_eq!(displayed("\x1b[1;31mERR\x1b[0m ok"), "ERR ok");
        assert_eq!(displayed("\x1b[31"), "\\x1b[31");
        assert_eq!(displayed("panic\r\n at x\n at y\rz"), "panic\n     at x\n     at y\\rz");
    }

    #[test]
    fn escaped_json_keeps_its_value() {
        let text = "del\u{7f} c1\u{9b} bidi\u{202e} q\"\n";
        let mut safe = String::new();
        json(&serde_json::to_string(text).unwrap(), &mut safe);
        assert!(!safe.contains(is_dangerous), "{safe:?}");
        assert_eq!(serde_json::from_str::<String>(&safe).unwrap(), text);
    }

    #[test]
    fn json_keeps_its_lines() {
        assert_eq!(json_document("{\r\n\t\"a\": \"\u{9b}\"\n}"), "{ \n\t\"a\": \"\\u009b\"\n}");
    }

    #[test]
    fn json_in_place_misses_no_character() {
        for c in (0..0x3000).filter_map(char::from_u32) {
            let line = format!("{}\n", serde_json::Value::from(format!("é{c}")));
            let mut buffer = format!("\u{9b}{line}").into_bytes();
            json_in_place(&mut buffer, "\u{9b}".len());

            assert_eq!(String::from_utf8(buffer).unwrap(), format!("\u{9b}{}", json_document(&line)));
        }
    }

    #[test]
    fn coloured_messages_keep_only_colours_and_lines() {
        let text = "\x1b[31ma\x1b[0m\n\x1b[2J\u{202e}\x1b";
        assert_eq!(coloured_message(text), "\x1b[31ma\x1b[0m\n\\x1b[2J\\u{202e}\\x1b");
    }
}
