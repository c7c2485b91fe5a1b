//! Patterns that find the lines of a signature.

use tailwater_meaning::shape::NAMED_PLACEHOLDERS;

use crate::read::filter::compile_pattern;

const MAX_PATTERN_BYTES: usize = 200;

/// Returns a pattern for `--grep` that matches `example`, a line of the signature. The message and
/// the error may stand apart in a line, so the pattern is the most specific part that matches.
pub(super) fn pattern_of(signature: &str, example: &str) -> Option<String> {
    let whole = literal_pattern(signature);
    let words: Vec<_> = signature.split_whitespace().map(literal_pattern).collect();
    let ends = signature.match_indices(": ").map(|(at, mark)| literal_pattern(&signature[at + mark.len()..]));
    let parts = signature.split(": ").map(literal_pattern);

    let mut candidates = [whole, words.join(".*")].into_iter().chain(ends).chain(parts);
    candidates.find(|pattern| {
        (1..=2 * MAX_PATTERN_BYTES).contains(&pattern.len())
            && compile_pattern(pattern).is_ok_and(|matcher| matcher.is_match(example.as_bytes()))
    })
}

fn literal_pattern(signature: &str) -> String {
    let mut rest = signature;
    let mut pattern = String::new();
    while pattern.len() < MAX_PATTERN_BYTES
        && let Some(first) = rest.chars().next()
    {
        let placeholder = NAMED_PLACEHOLDERS.iter().find(|(name, _)| rest.starts_with(name));
        match (placeholder, first) {
            (Some((_, part)), _) => pattern.push_str(part),
            (None, _) if first.is_control() || matches!(first, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}') => {
                break;
            }
            (None, _) if r"\.+*?()|[]{}^$".contains(first) => pattern.extend(['\\', first]),
            (None, _) => pattern.push(first),
        }
        rest = &rest[placeholder.map_or(first.len_utf8(), |(name, _)| name.len())..];
    }
    pattern
}

#[cfg(test)]
mod tests {
    use tailwater_meaning::Reading;

    use super::*;

    #[test]
    fn patterns_find_the_part_that_tells_errors_apart() {
        for (line, expected) in [
            ("ERROR shelf 10.9.8.75 refused (write 2817)", r"shelf [\d.]+ refused \(write [\d.]+\)"),
            (
                r#"{"err":{"type":"RangeError","message":"card 7 declined"},"msg":"no payment"}"#,
                r"card [\d.]+ declined",
            ),
            (r#"::1 - - [01/Jan/2026:12:00:00 +0000] "GET /a/7 HTTP/1.1" 502 7"#, r"GET.*/a/[\d.]+.*502"),
        ] {
            let signature = Reading::of(line.as_bytes(), &[]).signature();
            assert_eq!(pattern_of(&signature, line).unwrap(), expected);
        }
    }
}
