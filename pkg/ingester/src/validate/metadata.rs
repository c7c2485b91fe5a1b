//! Normalization of structured metadata.
//!
//! * Canonical names consist of `[a-zA-Z0-9_]`. Each run of other characters and underscores
//!   becomes one underscore. A leading digit is prefixed with `key_`. The double underscores around
//!   `__x__` stay.
//! * A name without any ASCII letter or digit is spelled with its code points: `用户` becomes
//!   `u7528_u6237`, the empty name `key_`. So is a name that is not ASCII and would otherwise equal
//!   another one of its entry.
//! * In values, each byte that is not UTF-8 becomes a space. Pairs with an empty value are dropped.

use std::borrow::Cow;
use std::collections::HashMap;

use tailwater_wire::labels::normalize_name;

/// Maximum number of characters of a name that are spelled.
const MAX_SPELLED_CHARS: usize = 32;

/// Returns true if a pair can stay as it is.
pub(crate) fn is_canonical(name: &[u8], value: &[u8]) -> bool {
    is_canonical_name(name) && !value.is_empty() && std::str::from_utf8(value).is_ok()
}

/// Returns true if [`canonical_names`] would not change the name.
fn is_canonical_name(name: &[u8]) -> bool {
    let plain = |inner: &[u8]| {
        let mut last = 0;
        inner.iter().all(|b| {
            let ok = b.is_ascii_alphanumeric() || (*b == b'_' && last != b'_');
            last = *b;
            ok
        })
    };
    let inner = reserved(name).unwrap_or(name);
    name.first().is_some_and(|b| !b.is_ascii_digit()) && plain(inner) && inner.iter().any(|b| *b != b'_')
}

/// Returns the `x` of a reserved name `__x__`.
fn reserved(name: &[u8]) -> Option<&[u8]> {
    name.strip_prefix(b"__")?.strip_suffix(b"__")
}

/// Normalizes the names of one entry.
pub(crate) fn canonical_names<'a>(names: impl Iterator<Item = &'a [u8]> + Clone) -> impl Iterator<Item = String> {
    let mut uses = HashMap::new();
    if !names.clone().all(<[u8]>::is_ascii) {
        names.clone().for_each(|name| *uses.entry(normalize_name(name)).or_insert(0) += 1);
    }
    names.map(move |name| {
        let normal = normalize_name(name);
        let is_ambiguous = !name.is_ascii() && uses.get(&normal) > Some(&1);
        if is_ambiguous || normal.bytes().all(|b| b == b'_') { spell(name) } else { normal }
    })
}

/// Replaces the characters of a name that are neither ASCII letters nor digits by code points.
fn spell(name: &[u8]) -> String {
    let spell = |c: char| if c.is_ascii_alphanumeric() { c.to_string() } else { format!("_u{:x}_", u32::from(c)) };
    let spelled: String = String::from_utf8_lossy(name).chars().take(MAX_SPELLED_CHARS).map(spell).collect();
    if spelled.is_empty() { "key_".to_owned() } else { normalize_name(spelled.trim_matches('_').as_bytes()) }
}

/// Replaces each byte of a value that is not UTF-8 by a space.
pub(crate) fn valid_value(value: &[u8]) -> Cow<'_, str> {
    match std::str::from_utf8(value) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => {
            let mut out = String::with_capacity(value.len());
            for chunk in value.utf8_chunks() {
                out.push_str(chunk.valid());
                out.extend(std::iter::repeat_n(' ', chunk.invalid().len()));
            }
            Cow::Owned(out)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_names_become_canonical() {
        for (name, canonical) in [
            ("trace_id", "trace_id"),
            ("trace-id", "trace_id"),
            ("a--b", "a_b"),
            ("a__b", "a_b"),
            ("a_-_b", "a_b"),
            ("http.status code", "http_status_code"),
            ("1abc", "key_1abc"),
            ("_x", "_x"),
            ("__y__", "__y__"),
            ("__a.b__", "__a_b__"),
            ("__y", "_y"),
            ("naïve", "na_ve"),
            ("ключ1", "_1"),
            ("a.", "a_"),
            ("", "key_"),
            ("-", "u2d"),
            ("用户", "u7528_u6237"),
        ] {
            assert_eq!(canonical_names([name.as_bytes()].into_iter()).collect::<Vec<_>>(), [canonical]);
            assert_eq!(is_canonical_name(name.as_bytes()), name == canonical, "{name}");
            assert!(is_canonical_name(canonical.as_bytes()), "{canonical}");
        }
    }

    #[test]
    fn metadata_names_of_an_entry_stay_distinct() {
        let names = canonical_names(["店id", "人id", "größe"].into_iter().map(str::as_bytes));
        assert_eq!(names.collect::<Vec<_>>(), ["u5e97_id", "u4eba_id", "gr_e"]);
    }

    #[test]
    fn metadata_values_become_utf8() {
        assert!(is_canonical(b"k", b"v"));
        assert!(!is_canonical(b"k", b"") && !is_canonical(b"k", b"a\xffb") && !is_canonical(b"k-", b"v"));
        assert_eq!(valid_value(b"a\xff\xfeb\xc3"), "a  b ");
        assert_eq!(valid_value("ä\u{fffd}".as_bytes()), "ä\u{fffd}");
    }
}
