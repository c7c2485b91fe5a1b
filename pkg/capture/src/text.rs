//! Foreign text, made safe for terminals and shells.

use std::borrow::Cow;

/// The text with escapes for the characters that control a terminal or reverse text.
#[must_use]
pub fn printable(text: &str) -> Cow<'_, str> {
    let is_control =
        |c: char| (c.is_control() && c != '\t') || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    if !text.contains(is_control) {
        return text.into();
    }

    let mut out = String::new();
    for c in text.chars() {
        if is_control(c) {
            out.extend(c.escape_default());
        } else {
            out.push(c);
        }
    }
    out.into()
}

/// The printable beginning of a text.
pub(crate) fn excerpt(text: &str, max_bytes: usize) -> String {
    let end = text.floor_char_boundary(max_bytes);
    format!("{}{}", printable(&text[..end]), if end < text.len() { "…" } else { "" })
}

/// A word of a shell command.
#[must_use]
pub fn shell_word(text: &str) -> String {
    let is_plain = !text.is_empty() && text.chars().all(|c| c.is_alphanumeric() || "/._-:+=,".contains(c));
    if is_plain { text.to_owned() } else { format!("'{}'", printable(text).replace('\'', r"'\''")) }
}

pub(crate) fn percent(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 * 100.0 / whole as f64 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_text_stays_text() {
        assert_eq!(printable("a\u{1b}[2J\nb\té"), "a\\u{1b}[2J\\nb\té");
        assert_eq!(shell_word("it's $(x)"), r"'it'\''s $(x)'");
    }
}
