//! Signatures: lines with placeholders for the parts that vary. Equal signatures are one error.

/// Longer lines are cut; their ends are mostly stack traces.
const MAX_BYTES: usize = 1000;
const UUID: &[u8] = b"hhhhhhhh-hhhh-hhhh-hhhh-hhhhhhhhhhhh";
/// Names whose digits are part of them.
const NAMES: [&str; 16] = [
    "x509", "utf8", "utf16", "sha1", "sha256", "sha512", "md5", "base64", "http2", "h2", "s3", "ipv4", "ipv6", "k8s",
    "oauth2", "ec2",
];
/// Words before a status code.
const BEFORE_STATUS: [&str; 11] =
    ["status", "code", "http", "returned", "response", "responded", "got", "error", "upstream", "exit", "signal"];
/// The first words of reason phrases.
const AFTER_STATUS: [&str; 12] = [
    "bad",
    "unauthorized",
    "forbidden",
    "not",
    "conflict",
    "too",
    "internal",
    "service",
    "gateway",
    "request",
    "ok",
    "unprocessable",
];

/// Each placeholder, and a pattern for the texts that it stands for.
const PLACEHOLDERS: [(&str, &str); 6] = [
    ("<UUID>", "[0-9a-fA-F-]{36}"),
    ("<TS>", r"[\d-]+[T ][\d:.Z+-]+"),
    ("<IP>", r"[\d.]+"),
    ("<HEX>", r"\w+"),
    ("<DUR>", r"\d[\d.a-zµ]*"),
    ("<N>", r"[\d.]+"),
];

/// Appends the signature of a line.
pub(super) fn write_signature(line: &str, out: &mut String) {
    let line = &line[..line.floor_char_boundary(MAX_BYTES)];
    let text = line.as_bytes();
    let mut copied = 0;
    let mut at = 0;

    while let Some(digit) = text[at..].iter().position(u8::is_ascii_digit).map(|skipped| at + skipped) {
        let word = digit - text[at..digit].iter().rev().take_while(|byte| byte.is_ascii_alphabetic()).count();
        // The first group of a UUID may have no digit.
        let word = word.checked_sub(9).filter(|start| *start >= at && has_shape(&text[*start..], UUID)).unwrap_or(word);

        let (start, len, placeholder) = match whole_word(&text[..word], &text[word..]) {
            Some((len, placeholder)) => (word, len, placeholder),
            None => (digit, number_len(&text[digit..]), "<N>"),
        };

        at = (start + len).max(digit + 1);
        if !placeholder.is_empty() {
            out.push_str(&line[copied..start]);
            out.push_str(placeholder);
            copied = at;
        }
    }
    out.push_str(&line[copied..]);
}

/// The length and the placeholder of what begins a word with a digit. It stays if the placeholder
/// is empty.
fn whole_word(before: &[u8], text: &[u8]) -> Option<(usize, &'static str)> {
    let len = text.iter().take_while(|byte| byte.is_ascii_alphanumeric()).count();
    let word = &text[..len];
    let digits = digits_len(text);
    let is_hex = |text: &[u8]| !text.is_empty() && text.iter().all(u8::is_ascii_hexdigit);

    if len == 8 && has_shape(text, UUID) {
        return Some((UUID.len(), "<UUID>"));
    }
    if digits == 4 && (has_shape(text, b"dddd-dd-ddTdd:dd:dd") || has_shape(text, b"dddd-dd-dd dd:dd:dd")) {
        let end = 17 + number_len(&text[17..]);
        let zone = [&b"Z"[..], b"+dd:dd", b"-dd:dd"].into_iter().find(|zone| has_shape(&text[end..], zone));
        return Some((end + zone.map_or(0, <[u8]>::len), "<TS>"));
    }
    if let Some(len) = address_len(text) {
        return Some((len, "<IP>"));
    }
    if word.strip_prefix(b"0x").is_some_and(is_hex) || (len >= 8 && digits < len && is_hex(word)) {
        return Some((len, "<HEX>"));
    }
    if let Some(len) = duration_len(text) {
        return Some((len, "<DUR>"));
    }

    let is_name = digits == 0 && NAMES.iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()));
    let is_code = digits == len && len <= 3 && number_len(text) == len && is_status(before, word, &text[len..]);
    (is_name || is_code).then_some((len, ""))
}

/// In a shape, `d` is a digit and `h` a hexadecimal digit.
fn has_shape(text: &[u8], shape: &[u8]) -> bool {
    let fits = |(byte, wanted): (&u8, &u8)| match wanted {
        b'd' => byte.is_ascii_digit(),
        b'h' => byte.is_ascii_hexdigit(),
        _ => byte == wanted,
    };
    text.len() >= shape.len() && text.iter().zip(shape).all(fits)
}

fn digits_len(text: &[u8]) -> usize {
    text.iter().take_while(|byte| byte.is_ascii_digit()).count()
}

/// Digits, with a fraction if there is one.
fn number_len(text: &[u8]) -> usize {
    let whole = digits_len(text);
    match &text[whole..] {
        [b'.', fraction @ ..] if whole > 0 && digits_len(fraction) > 0 => whole + 1 + digits_len(fraction),
        _ => whole,
    }
}

fn address_len(text: &[u8]) -> Option<usize> {
    let end_of_part = |start: usize| {
        let len = digits_len(&text[start..]);
        (1..=3).contains(&len).then_some(start + len)
    };

    let mut end = end_of_part(0)?;
    for _ in 0..3 {
        if text.get(end) != Some(&b'.') {
            return None;
        }
        end = end_of_part(end + 1)?;
    }
    Some(end)
}

/// `250ms`, `1m30.5s`
fn duration_len(text: &[u8]) -> Option<usize> {
    let mut end = 0;
    while let number @ 1.. = number_len(&text[end..]) {
        let units = ["ms", "us", "µs", "ns", "s", "m", "h"];
        end += number + units.into_iter().find(|unit| text[end + number..].starts_with(unit.as_bytes()))?.len();
    }
    (end > 0 && !text.get(end).is_some_and(u8::is_ascii_alphanumeric)).then_some(end)
}

/// Status and exit codes tell errors apart, so they stay.
fn is_status(before: &[u8], number: &[u8], after: &[u8]) -> bool {
    let is_gap = |byte: &u8| b" =:\"'([".contains(byte);
    let last = before.rsplit(is_gap).take(5).find(|word| !word.is_empty()).unwrap_or_default();
    let ends_with =
        |word: &&str| last.len() >= word.len() && last[last.len() - word.len()..].eq_ignore_ascii_case(word.as_bytes());
    if ["status", "code", "exit", "signal", "errno"].iter().any(ends_with) {
        return true;
    }

    let next = after.split(|byte| !byte.is_ascii_alphabetic()).nth(1).unwrap_or_default();
    matches!(number, [b'2'..=b'5', b'0'..=b'2', _])
        && before.last().is_none_or(is_gap)
        && (BEFORE_STATUS.iter().any(ends_with)
            || last.starts_with(b"/")
            || last.starts_with(b"HTTP/")
            || (number[0] >= b'4' && AFTER_STATUS.iter().any(|word| next.eq_ignore_ascii_case(word.as_bytes()))))
}

/// A pattern for `--grep` that matches the lines of a signature.
pub(super) fn pattern_of(signature: &str) -> String {
    let mut rest = signature;
    let mut pattern = String::new();
    while pattern.len() < 200
        && let Some(first) = rest.chars().next()
    {
        let placeholder = PLACEHOLDERS.iter().find(|(name, _)| rest.starts_with(name));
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
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::read::filter::compile_pattern;

    fn signature(line: &str) -> String {
        let mut out = String::new();
        write_signature(line, &mut out);
        out
    }

    #[test]
    fn variable_parts_become_placeholders() {
        for (line, expected) in [
            ("fatal: shelf 10.9.8.75 refused write 2817", "fatal: shelf <IP> refused write <N>"),
            ("tray 28 jammed after 1m30.5s (worker12)", "tray <N> jammed after <DUR> (worker<N>)"),
            ("tray 404 jammed after 12µs", "tray <N> jammed after <DUR>"),
            ("id abcdefab-e29b-41d4-a716-446655440000 at 2026-12-18T04:20:51.72+01:00", "id <UUID> at <TS>"),
            ("0xc000123 in deadbeef01: x509", "<HEX> in <HEX>: x509"),
            ("GET /a/7 503 in 4s, status=500, exit code 137", "GET /a/<N> 503 in <DUR>, status=500, exit code 137"),
            ("error: 503 service unavailable", "error: 503 service unavailable"),
        ] {
            assert_eq!(signature(line), expected);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]
        #[test]
        fn the_pattern_of_a_signature_finds_its_line(line in "([0-9a-fxmsµ.: (*é-]|status |2026-12-18[T ]04:20:51){0,20}") {
            let pattern = pattern_of(&signature(&line));
            prop_assert!(compile_pattern(&pattern).unwrap().is_match(line.as_bytes()), "{pattern}");
        }
    }
}
