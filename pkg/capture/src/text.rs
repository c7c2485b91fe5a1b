//! Foreign text, made safe for terminals and shells.

pub(crate) use tailwater_text::escape::printable;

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
        assert_eq!(printable("a\u{1b}[2J\nb\té"), "a\\x1b[2J\\nb\té");
        assert_eq!(shell_word("it's $(x)"), r"'it'\''s $(x)'");
    }
}
