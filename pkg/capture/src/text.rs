//! Numbers, sizes and foreign text for people.

use std::borrow::Cow;

use tailwater_model::format::NumberStyle;

const UNITS: [&str; 5] = ["B", "KB", "MB", "GB", "TB"];

/// `1,069`.
#[must_use]
pub fn number(value: u64) -> String {
    NumberStyle::CAPTURE.number(value)
}

/// `1 line`, `1,069 lines`.
#[must_use]
pub fn count(value: u64, what: &str) -> String {
    NumberStyle::CAPTURE.count(value, what)
}

/// `4.2 KB`, in powers of 1024.
#[must_use]
pub fn size(bytes: u64) -> String {
    NumberStyle::CAPTURE.bytes(bytes)
}

/// Parses `256MB`, `1.5gb`, `10G`, `1MiB` or a number of bytes.
///
/// # Errors
/// Describes the format.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let (number, unit) =
        text.trim().split_at(text.trim().find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.trim().len()));
    let unit = unit.trim().to_ascii_uppercase().replace("IB", "B");
    let power = UNITS.iter().position(|known| *known == unit || known.strip_suffix('B') == Some(&unit));
    let bytes =
        number.parse::<f64>().ok().zip(power).map(|(number, power)| (number * (1u64 << (10 * power)) as f64) as u64);
    bytes.ok_or_else(|| "write a number with B, KB, MB, GB or TB, such as 256MB".to_owned())
}

/// The text with escapes for the characters that control a terminal or reverse text.
#[must_use]
pub fn printable(text: &str) -> Cow<'_, str> {
    let is_control =
        |c: char| (c.is_control() && c != '\t') || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    if !text.contains(is_control) {
        return text.into();
    }
    let mut out = String::new();
    text.chars().for_each(|c| if is_control(c) { out.extend(c.escape_default()) } else { out.push(c) });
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

/// `6m 47s`: the two largest units of a length in nanoseconds.
pub(crate) fn length(nanos: i64) -> String {
    match nanos.max(0) / 1_000_000_000 {
        s @ ..60 => format!("{s}s"),
        s @ ..3600 => format!("{}m {:02}s", s / 60, s % 60),
        s @ ..86_400 => format!("{}h {:02}m", s / 3600, s / 60 % 60),
        s => format!("{}d {}h", s / 86_400, s / 3600 % 24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_powers_of_1024() {
        assert_eq!([0, 1023, 2858, 50 << 30].map(size), ["0 B", "1023 B", "2.8 KB", "50.0 GB"]);
        assert_eq!(
            ["0", "8kb", "1.5 MB", "10G", "1MiB"].map(|text| parse_size(text).unwrap()),
            [0, 8192, 3 << 19, 10 << 30, 1 << 20]
        );
        assert!(["", "MB", "-1", "1XB", "1.2.3"].iter().all(|text| parse_size(text).is_err()));
    }

    #[test]
    fn foreign_text_stays_text() {
        assert_eq!(printable("a\u{1b}[2J\nb\té"), "a\\u{1b}[2J\\nb\té");
        assert_eq!(shell_word("it's $(x)"), r"'it'\''s $(x)'");
    }
}
