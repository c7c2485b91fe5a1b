//! Interned label names, and the sanitizing of keys.
//!
//! Invariants: equal names have equal numbers. Well-known names have the numbers of their
//! constants. Numbers are dense and valid as long as the [`Names`] exist. Owners check
//! [`Names::is_full`] between lines and then replace the table.

use std::hash::BuildHasher as _;

use hashbrown::{DefaultHashBuilder, HashMap, HashTable};
use memchr::memmem::Finder;
use tailwater_meaning::level;

/// Maximum number of names, excluding those of the query.
const MAX_NAMES: usize = 16_384;
/// Maximum total size of names and keys, in bytes.
const MAX_NAME_BYTES: usize = 1 << 20;
/// Suffix of a parsed name that the stream or the metadata already have.
pub const EXTRACTED_SUFFIX: &str = "_extracted";

/// Number of an interned name.
pub(crate) type NameId = u32;
const NO_NAME: NameId = NameId::MAX;

/// `__error__`
pub(crate) const ERROR: NameId = 0;
/// `__error_details__`
pub(crate) const ERROR_DETAILS: NameId = 1;
/// `__preserve_error__`
pub(crate) const PRESERVE_ERROR: NameId = 2;
/// `detected_level`
pub(crate) const DETECTED_LEVEL: NameId = 3;
/// Names of the constants above, in that order.
pub(crate) const WELL_KNOWN: [&str; 4] = ["__error__", "__error_details__", "__preserve_error__", level::LABEL];

/// Table of names.
#[derive(Debug)]
pub(crate) struct Names {
    text: Vec<Box<str>>,
    /// Number of `name_extracted` by the number of `name`, once used.
    suffixed: Vec<NameId>,
    by_text: HashTable<NameId>,
    /// Keys as written in lines, and their sanitized names.
    by_key: HashMap<Box<[u8]>, NameId>,
    hasher: DefaultHashBuilder,
    bytes: usize,
}

impl Names {
    /// Creates a table of the well-known names.
    pub(crate) fn new() -> Self {
        let mut names = Self {
            text: Vec::new(),
            suffixed: Vec::new(),
            by_text: HashTable::new(),
            by_key: HashMap::new(),
            hasher: DefaultHashBuilder::default(),
            bytes: 0,
        };
        for name in WELL_KNOWN {
            names.intern(name);
        }
        names
    }

    /// Returns all names except the well-known ones, by number.
    pub(crate) fn into_added(self) -> Box<[Box<str>]> {
        self.text.into_iter().skip(WELL_KNOWN.len()).collect()
    }

    /// Returns the number of a name.
    pub(crate) fn intern(&mut self, name: &str) -> NameId {
        let hash = self.hasher.hash_one(name);
        if let Some(id) = self.by_text.find(hash, |id| *self.text[*id as usize] == *name) {
            return *id;
        }
        let id = NameId::try_from(self.text.len()).unwrap_or(NO_NAME - 1);
        self.bytes += name.len();
        self.text.push(name.into());
        self.suffixed.push(NO_NAME);
        let (text, hasher) = (&self.text, &self.hasher);
        self.by_text.insert_unique(hash, id, |id| hasher.hash_one(&*text[*id as usize]));
        id
    }

    /// Returns the number of a key's sanitized name, or `None` if it is empty.
    pub(crate) fn intern_key(&mut self, key: &[u8]) -> Option<NameId> {
        if let Some(id) = self.by_key.get(key) {
            return (*id != NO_NAME).then_some(*id);
        }
        let mut name = String::with_capacity(key.len() + 1);
        let id = if sanitize(key, true, &mut name) { self.intern(&name) } else { NO_NAME };
        self.bytes += key.len();
        self.by_key.insert(key.into(), id);
        (id != NO_NAME).then_some(id)
    }

    /// Returns the number of a name if it is interned.
    pub(crate) fn find(&self, name: &str) -> Option<NameId> {
        self.by_text.find(self.hasher.hash_one(name), |id| *self.text[*id as usize] == *name).copied()
    }

    /// Returns the text of a name.
    pub(crate) fn text(&self, id: NameId) -> &str {
        &self.text[id as usize]
    }

    /// Returns the number of `name_extracted`.
    pub(crate) fn suffix(&mut self, id: NameId) -> NameId {
        let existing = self.suffixed[id as usize];
        if existing != NO_NAME {
            return existing;
        }
        let name = format!("{}{EXTRACTED_SUFFIX}", self.text(id));
        let suffixed = self.intern(&name);
        self.suffixed[id as usize] = suffixed;
        suffixed
    }

    /// Total size of names and keys, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns true if the table must be replaced.
    pub(crate) fn is_full(&self) -> bool {
        self.text.len() > MAX_NAMES || self.by_key.len() > MAX_NAMES || self.bytes > MAX_NAME_BYTES
    }
}

/// Returns true if [`sanitize`] does not change a key.
pub(crate) fn is_plain(key: &[u8]) -> bool {
    is_word(key) && key.first().is_some_and(|b| !b.is_ascii_digit())
}

/// Returns the search for `name=`, or `None` if other keys are sanitized to the same name.
pub(crate) fn assignment_finder(name: &str) -> Option<Finder<'static>> {
    // Sanitizing replaces all characters except letters and digits by `_`, and prefixes a leading
    // digit with it.
    (is_plain(name.as_bytes()) && !name.contains('_')).then(|| Finder::new(&format!("{name}=")).into_owned())
}

fn is_word(key: &[u8]) -> bool {
    // Keys are short and mostly valid, so a table without early exit is the quickest.
    const IS_WORD_BYTE: [bool; 256] = {
        let mut table = [false; 256];
        let mut byte: u8 = 0;
        while byte.is_ascii() {
            table[byte as usize] = byte.is_ascii_alphanumeric() || byte == b'_';
            byte += 1;
        }
        table
    };
    key.iter().fold(true, |is_word, byte| is_word & IS_WORD_BYTE[usize::from(*byte)])
}

/// Sanitizes a key like Loki: removes surrounding white space, replaces all characters except
/// `[A-Za-z0-9_]` by `_`, and at the `start` of a name prefixes a leading digit with `_`. Returns
/// false if the result is empty.
pub(crate) fn sanitize(key: &[u8], start: bool, out: &mut String) -> bool {
    if let Ok(plain) = std::str::from_utf8(key)
        && is_word(key)
        && plain.starts_with(|c: char| !start || !c.is_ascii_digit())
    {
        out.push_str(plain);
        return true;
    }
    let key = tailwater_golang::unicode::trim_space(key);
    let Some(first) = key.first() else { return false };
    if start && first.is_ascii_digit() {
        out.push('_');
    }
    for chunk in key.utf8_chunks() {
        out.extend(chunk.valid().chars().map(|c| if c.is_ascii_alphanumeric() || c == '_' { c } else { '_' }));
        out.extend(chunk.invalid().iter().map(|_| '_'));
    }
    true
}

/// Appends bytes as text. Invalid UTF-8, and U+FFFD if `replacements_too`, become `with`.
pub(crate) fn push_replacing(bytes: &[u8], with: &str, replacements_too: bool, out: &mut String) {
    if let Ok(text) = std::str::from_utf8(bytes)
        && (!replacements_too || text.is_ascii() || !text.contains('\u{fffd}'))
    {
        out.push_str(text);
        return;
    }
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            if replacements_too && c == '\u{fffd}' {
                out.push_str(with);
            } else {
                out.push(c);
            }
        }
        for _ in chunk.invalid() {
            out.push_str(with);
        }
    }
}
