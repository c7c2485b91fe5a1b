//! Label sets: those that identify a stream, and those of an entry in a query result.
//!
//! Invariants:
//! * Names are unique and sorted by their bytes.
//! * Names and values of a stream's labels are not empty.
//! * Names and values are valid UTF-8; pushes are checked for that when they are decoded.

use std::fmt;
use std::sync::Arc;

use xxhash_rust::xxh64::Xxh64;

/// Labels that identify a stream or a series of a metric query. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Labels(Arc<[(Box<str>, Box<str>)]>);

impl Labels {
    /// Sorts the pairs and drops those with an empty value. The last of repeated names wins.
    #[must_use]
    pub fn from_pairs(mut pairs: Vec<(Box<str>, Box<str>)>) -> Self {
        pairs.retain(|(_, v)| !v.is_empty());
        Self::from_pairs_keeping_empty(pairs)
    }

    /// Like [`Labels::from_pairs`], but keeps empty values, which series of metric queries may
    /// have.
    #[must_use]
    pub fn from_pairs_keeping_empty(mut pairs: Vec<(Box<str>, Box<str>)>) -> Self {
        pairs.sort_by(|a, b| a.0.cmp(&b.0));
        pairs.reverse();
        pairs.dedup_by(|removed, kept| removed.0 == kept.0);
        pairs.reverse();
        Self(pairs.into())
    }

    /// The value of the label `name`.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.binary_search_by(|(n, _)| n.as_ref().cmp(name)).ok().map(|i| self.0[i].1.as_ref())
    }

    /// Names and values, sorted by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> + Clone + '_ {
        self.0.iter().map(|(n, v)| (n.as_ref(), v.as_ref()))
    }

    /// Returns true if both share one allocation. If not, they may still be equal.
    #[must_use]
    pub fn ptr_eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Cache key: unique while the labels are alive, reused afterwards.
    #[must_use]
    pub fn address(&self) -> usize {
        Arc::as_ptr(&self.0).cast::<()>() as usize
    }

    /// Number of labels.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns true if there are no labels.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// xxhash64 over `name 0xff value 0xff …`. Loki returns entries of equal time in the order of
    /// this hash.
    #[must_use]
    pub fn loki_hash(&self) -> u64 {
        Self::loki_hash_of(self.iter())
    }

    /// Returns [`Labels::loki_hash`] of pairs that are sorted by name.
    #[must_use]
    pub fn loki_hash_of<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> u64 {
        let mut hash = Xxh64::new(0);
        for (name, value) in pairs {
            hash.update(name.as_bytes());
            hash.update(&[0xff]);
            hash.update(value.as_bytes());
            hash.update(&[0xff]);
        }
        hash.digest()
    }
}

/// `{a="b", c="d"}`, values quoted like Go's `strconv.Quote`.
impl fmt::Display for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_selector(f, self.iter())
    }
}

impl fmt::Debug for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Origin of a label in a query result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Category {
    /// A label of the stream.
    Stream,
    /// Structured metadata of the entry.
    Metadata,
    /// Added by a stage of the query.
    Parsed,
}

/// A label of an entry in a query result.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LabelPair {
    /// The name.
    pub name: Box<str>,
    /// The value, possibly empty.
    pub value: Box<str>,
    /// The origin.
    pub category: Category,
}

/// All labels of an entry after the pipeline, sorted by name, names unique.
///
/// Entries with equal labels share an allocation, so comparison tries the address first.
#[derive(Clone, Debug, Default, Eq)]
pub struct LabelSet(Arc<[LabelPair]>);

impl LabelSet {
    /// Sorts the pairs by name. Names must be unique.
    #[must_use]
    pub fn from_pairs(mut pairs: Vec<LabelPair>) -> Self {
        pairs.sort_by(|a, b| a.name.cmp(&b.name));
        Self(pairs.into())
    }

    /// The pairs, sorted by name.
    #[must_use]
    pub fn pairs(&self) -> &[LabelPair] {
        &self.0
    }

    /// The pairs of one category, sorted by name.
    pub fn in_category(&self, category: Category) -> impl Iterator<Item = &LabelPair> + Clone {
        self.0.iter().filter(move |p| p.category == category)
    }

    /// The value of the label `name`.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.binary_search_by(|p| p.name.as_ref().cmp(name)).ok().map(|i| self.0[i].value.as_ref())
    }

    /// Returns true if both share one allocation. If not, they may still be equal.
    #[must_use]
    pub fn ptr_eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Cache key: unique while the set is alive, reused afterwards.
    #[must_use]
    pub fn address(&self) -> usize {
        Arc::as_ptr(&self.0).cast::<()>() as usize
    }

    /// Approximate heap use in bytes.
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        self.0.iter().map(|p| p.name.len() + p.value.len() + size_of::<LabelPair>()).sum()
    }
}

impl PartialEq for LabelSet {
    fn eq(&self, other: &Self) -> bool {
        self.ptr_eq(other) || self.0 == other.0
    }
}

impl std::hash::Hash for LabelSet {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

impl From<&Labels> for LabelSet {
    fn from(labels: &Labels) -> Self {
        let pair = |(n, v): (&str, &str)| LabelPair { name: n.into(), value: v.into(), category: Category::Stream };
        Self(labels.iter().map(pair).collect())
    }
}

/// `{a="b", c="d"}` over all categories, values quoted like Go's `strconv.Quote`. Result streams
/// are sorted by this text.
impl fmt::Display for LabelSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_selector(f, self.0.iter().map(|p| (p.name.as_ref(), p.value.as_ref())))
    }
}

/// `{a="b", c="d"}` in the given order, also for pairs that are not a label set because a name
/// repeats.
#[must_use]
pub fn selector_text<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let mut out = String::new();
    // Writing to a string does not fail.
    let _ = write_selector(&mut out, pairs);
    out
}

fn write_selector<'a>(f: &mut impl fmt::Write, pairs: impl Iterator<Item = (&'a str, &'a str)>) -> fmt::Result {
    f.write_char('{')?;
    for (i, (name, value)) in pairs.enumerate() {
        if i > 0 {
            f.write_str(", ")?;
        }
        f.write_str(name)?;
        f.write_char('=')?;
        write_quoted(f, value)?;
    }
    f.write_char('}')
}

/// Go's `strconv.Quote` for valid UTF-8.
fn write_quoted(f: &mut impl fmt::Write, s: &str) -> fmt::Result {
    f.write_char('"')?;
    for c in s.chars() {
        match c {
            '"' => f.write_str("\\\"")?,
            '\\' => f.write_str("\\\\")?,
            '\x07' => f.write_str("\\a")?,
            '\x08' => f.write_str("\\b")?,
            '\x0c' => f.write_str("\\f")?,
            '\n' => f.write_str("\\n")?,
            '\r' => f.write_str("\\r")?,
            '\t' => f.write_str("\\t")?,
            '\x0b' => f.write_str("\\v")?,
            c if (c as u32) < 0x20 || c == '\x7f' => write!(f, "\\x{:02x}", c as u32)?,
            c if is_printable(c) => f.write_char(c)?,
            c if (c as u32) < 0x10000 => write!(f, "\\u{:04x}", c as u32)?,
            c => write!(f, "\\U{:08x}", c as u32)?,
        }
    }
    f.write_char('"')
}

/// Approximates Go's `strconv.IsPrint`: characters that Rust's `{:?}` leaves unescaped, and of
/// white space only U+0020.
fn is_printable(c: char) -> bool {
    c == ' ' || (!c.is_whitespace() && c.escape_debug().len() == 1) || matches!(c, '\'')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        Labels::from_pairs(pairs.iter().map(|(n, v)| ((*n).into(), (*v).into())).collect())
    }

    #[test]
    fn labels_are_sorted_and_the_last_repeat_wins() {
        let l = labels(&[("b", "1"), ("a", "x"), ("e", ""), ("b", "2")]);
        assert_eq!(l.to_string(), r#"{a="x", b="2"}"#);
        assert_eq!((l.get("b"), l.get("e"), l.len()), (Some("2"), None, 2));
    }

    #[test]
    fn label_text_is_quoted_like_go() {
        let l = labels(&[("a", "q\"b\\s\n\u{7f}\u{200b}ä")]);
        assert_eq!(l.to_string(), r#"{a="q\"b\\s\n\x7f\u200bä"}"#);
    }

    #[test]
    fn selector_text_keeps_repeated_names() {
        assert_eq!(selector_text([("a", "1"), ("a", "\"")].into_iter()), r#"{a="1", a="\""}"#);
    }

    #[test]
    fn loki_hash_separates_names_and_values() {
        // xxh64("a\xffb\xff")
        assert_eq!(labels(&[("a", "b")]).loki_hash(), xxhash_rust::xxh64::xxh64(b"a\xffb\xff", 0));
    }
}
