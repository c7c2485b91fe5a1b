//! The keys of the pattern `secret`: the ends of names whose values are secret.

use super::{MARK_PREFIX, at};

/// A key matches in any case. Its `_` may be `-` or `.`, or be missing.
const KEYS: [(&str, Key); 12] = [
    ("password", Key::Password),
    ("passwd", Key::Password),
    ("passphrase", Key::Password),
    ("password_confirmation", Key::Password),
    ("pwd", Key::Other),
    ("secret", Key::Other),
    ("token", Key::Other),
    ("api_key", Key::Other),
    ("access_key", Key::Other),
    ("secret_key", Key::Other),
    ("private_key", Key::Other),
    ("authorization", Key::Authorization),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Key {
    /// It needs no separator before a quoted value, as in SQL.
    Password,
    /// In a line, its value must begin with a scheme, because prose has this word too.
    Authorization,
    Other,
}

impl Key {
    /// The key in which a text ends.
    pub(super) fn at_end(text: &[u8]) -> Option<Self> {
        Self::at_end_joined_by(text, |byte| b"_-.".contains(&byte))
    }

    fn at_end_joined_by(text: &[u8], is_joiner: fn(u8) -> bool) -> Option<Self> {
        // Most words are ruled out by their last two letters.
        let last = text.last_chunk::<2>()?.map(|byte| byte.to_ascii_lowercase());
        if !matches!(&last, b"rd" | b"wd" | b"se" | b"on" | b"et" | b"en" | b"ey") {
            return None;
        }

        KEYS.iter().find_map(|(spelling, key)| {
            let before = strip_key(text, spelling, is_joiner)?;
            (!before.ends_with(MARK_PREFIX)).then_some(*key)
        })
    }

    /// The key of a name that ends at a position.
    pub(super) fn ending_at(text: &[u8], end: usize) -> Option<Self> {
        if at(text, end).is_ascii_alphanumeric() { None } else { Self::at_end(&text[..end]) }
    }
}

fn strip_key<'t>(mut text: &'t [u8], key: &str, is_joiner: fn(u8) -> bool) -> Option<&'t [u8]> {
    for expected in key.bytes().rev() {
        let (last, rest) = text.split_last()?;
        if last.to_ascii_lowercase() == expected || (expected == b'_' && is_joiner(*last)) {
            text = rest;
        } else if expected != b'_' {
            return None;
        }
    }
    Some(text)
}

/// Returns true for the name of a label or of structured metadata that ends in a key.
pub(super) fn is_secret_field(name: &[u8]) -> bool {
    // Queries add this suffix to a name that is taken, and their results may be pushed again.
    let name = name.strip_suffix(b"_extracted").unwrap_or(name);
    // Ingest redacts before it turns the signs of a name into `_`.
    Key::at_end_joined_by(name, |byte| !byte.is_ascii_alphanumeric()).is_some()
}
