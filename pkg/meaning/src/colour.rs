//! Colour codes and the other control sequences that programs write for terminals.

use std::borrow::Cow;

use crate::scan::split_while;

/// The first byte of every sequence.
pub const ESCAPE: u8 = 0x1b;

/// Removes the sequences `ESC [ parameters letter`.
#[must_use]
pub fn strip(text: &[u8]) -> Cow<'_, [u8]> {
    if memchr::memchr(ESCAPE, text).is_none() {
        return Cow::Borrowed(text);
    }

    let mut plain = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = memchr::memchr(ESCAPE, rest) {
        plain.extend_from_slice(&rest[..at]);
        rest = &rest[at + 1..];
        match after_sequence(rest) {
            Some(after) => rest = after,
            None => plain.push(ESCAPE),
        }
    }
    plain.extend_from_slice(rest);
    Cow::Owned(plain)
}

/// Skips the rest of a sequence. `text` follows the escape.
fn after_sequence(text: &[u8]) -> Option<&[u8]> {
    let (_, rest) = split_while(text.strip_prefix(b"[")?, |byte| matches!(byte, b'0'..=b'?'));
    let (command, after) = rest.split_first()?;
    command.is_ascii_alphabetic().then_some(after)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_sequences_are_removed() {
        assert_eq!(strip("\x1b[1;31mrot\x1b[m \x1b[38:5:3mgrün\x1b[K".as_bytes()), "rot grün".as_bytes());
        assert_eq!(*strip(b"a \x1b[ b \x1b"), *b"a \x1b[ b \x1b");
    }
}
