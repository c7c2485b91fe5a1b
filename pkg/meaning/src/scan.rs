//! Small steps through text, which the readers share.

/// Returns the first line, without its line end.
pub(crate) fn first_line(text: &[u8]) -> &[u8] {
    let line = &text[..memchr::memchr(b'\n', text).unwrap_or(text.len())];
    line.strip_suffix(b"\r").unwrap_or(line)
}

/// Returns the lines, without their line ends.
pub(crate) fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(|byte| *byte == b'\n').map(|line| line.strip_suffix(b"\r").unwrap_or(line))
}

/// Returns at most the first `max_bytes`.
pub(crate) fn start_of(text: &[u8], max_bytes: usize) -> &[u8] {
    &text[..text.len().min(max_bytes)]
}

/// Splits after the leading bytes that `accepts`.
pub(crate) fn split_while(text: &[u8], accepts: impl Fn(u8) -> bool) -> (&[u8], &[u8]) {
    text.split_at(text.iter().position(|byte| !accepts(*byte)).unwrap_or(text.len()))
}

/// Splits after the first word.
pub(crate) fn split_word(text: &[u8]) -> (&[u8], &[u8]) {
    split_while(text, |byte| !byte.is_ascii_whitespace())
}

/// Returns the text before and after the first `separator`.
pub(crate) fn split_once<'a>(text: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let at = find(text, separator)?;
    Some((&text[..at], &text[at + separator.len()..]))
}

/// Returns the position of the first `part`.
pub(crate) fn find(text: &[u8], part: &[u8]) -> Option<usize> {
    // The parts are short constants, for which preparing a searcher costs more than it saves.
    memchr::memchr_iter(*part.first()?, text).find(|at| text[*at..].starts_with(part))
}

pub(crate) fn contains(text: &[u8], part: &[u8]) -> bool {
    find(text, part).is_some()
}

pub(crate) fn starts_with_any(text: &[u8], starts: &[&str]) -> bool {
    starts.iter().any(|start| text.starts_with(start.as_bytes()))
}

pub(crate) fn is_any(text: &[u8], words: &[&str]) -> bool {
    words.iter().any(|word| text == word.as_bytes())
}

pub(crate) fn is_number(text: &[u8]) -> bool {
    !text.is_empty() && text.iter().all(u8::is_ascii_digit)
}

/// Returns a table that tells for each byte whether it is one of these.
pub(crate) const fn byte_table(mut bytes: &[u8]) -> [bool; 256] {
    let mut table = [false; 256];
    while let [byte, rest @ ..] = bytes {
        table[*byte as usize] = true;
        bytes = rest;
    }
    table
}

/// Returns true for a letter, a digit, `_`, `.` or `-`.
#[inline]
pub(crate) fn is_name_byte(byte: u8) -> bool {
    const IS_NAME_BYTE: [bool; 256] = byte_table(b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_.-");
    IS_NAME_BYTE[usize::from(byte)]
}

/// Returns true if the text begins with a form, in which `0` is a digit and `x` a hexadecimal one.
pub(crate) fn has_form(text: &[u8], form: &[u8]) -> bool {
    let fits = |(byte, wanted): (&u8, &u8)| match wanted {
        b'0' => byte.is_ascii_digit(),
        b'x' => byte.is_ascii_hexdigit(),
        _ => byte == wanted,
    };
    text.len() >= form.len() && text.iter().zip(form).all(fits)
}

/// The form of a UUID, for [`has_form`].
pub(crate) const UUID: &[u8] = b"xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx";

/// Marks the bytes from `first` to `last`.
#[inline]
pub(crate) fn lanes_within(bytes: wide::u8x16, first: u8, last: u8) -> wide::u8x16 {
    bytes.max(first.into()).min(last.into()).simd_eq(bytes)
}
