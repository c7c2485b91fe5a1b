//! The password in `scheme://user:password@host`.

use std::ops::Range;

use super::units::{Kind, Quote, Unit};
use super::{at, run_end};

/// The position after the `://` that begins at a position. JSON may escape the slashes.
pub(super) fn authority_start(text: &[u8], colon: usize) -> Option<usize> {
    let after_slash = |start| {
        let slash = run_end(text, start, |byte| byte == b'\\');
        (at(text, slash) == b'/').then_some(slash + 1)
    };
    if at(text, colon) == b':' { after_slash(after_slash(colon + 1)?) } else { None }
}

/// The password of the URL whose scheme ends at a position. It reaches to the last `@` of the URL,
/// because people do not encode the signs in their passwords.
pub(super) fn password(text: &[u8], scheme_end: usize) -> Option<Range<usize>> {
    let is_of_user = |byte: u8| byte.is_ascii_alphanumeric() || !byte.is_ascii() || b"._-~%+@$!*".contains(&byte);
    let colon = run_end(text, authority_start(text, scheme_end)?, is_of_user);
    let start = colon + 1;

    // After a port or a drive letter, an `@` belongs to the path.
    let after_digits = at(text, run_end(text, start, |byte| byte.is_ascii_digit()));
    let is_port = at(text, start).is_ascii_digit() && b"?#,;".contains(&after_digits);
    if at(text, colon) != b':' || is_port || b"/\\".contains(&after_digits) {
        return None;
    }

    let mut end = None;
    let mut unit = Unit::at(text, start);
    loop {
        match unit.kind {
            Kind::End | Kind::Blank | Kind::LineBreak | Kind::Quote(Quote { sign: b'"', .. }) => break,
            Kind::Byte(b':') if authority_start(text, unit.start).is_some() => break,
            // `docker://image:tag@sha256:…` has no password.
            Kind::Byte(b'@') if !text[unit.end..].starts_with(b"sha256:") => end = Some(unit.start),
            _ => {}
        }
        unit = Unit::at(text, unit.end);
    }
    Some(start..end?)
}
