//! Label sets: those that identify a stream, and those of an entry in a query result.
//!
//! Invariants:
//! * Names are unique and sorted by their bytes.
//! * Names and values of a stream's labels are not empty.
//! * Names and values are valid UTF-8; pushes are checked for that when they are decoded.

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use xxhash_rust::xxh64::xxh64;

/// The label that names the service of a stream.
pub const SERVICE_LABEL: &str = "service_name";

/// Bits of a number per character of [`Labels`]. With one more, the character is still ASCII.
const DIGIT_BITS: u32 = 6;

/// Set in every character of a number but the last.
const MORE_DIGITS: u8 = 1 << DIGIT_BITS;

/// Size of the names and values that few label sets exceed, in bytes.
const USUAL_TEXT_BYTES: usize = 512;

/// Labels that identify a stream or a series of a metric query. Cheap to clone.
///
/// They are one text: the number of labels, and then each name and value after its length. With
/// many streams, every further allocation would be a cache miss per line.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Labels(Arc<str>);

impl Labels {
    /// Sorts the pairs and drops those with an empty value. The last of repeated names wins.
    #[must_use]
    pub fn from_pairs(pairs: Vec<(Box<str>, Box<str>)>) -> Self {
        Self::from_texts(pairs)
    }

    /// Same as [`Labels::from_pairs`] for texts of any type.
    #[must_use]
    pub fn from_texts<T: AsRef<str>>(mut pairs: Vec<(T, T)>) -> Self {
        pairs.retain(|(_, value)| !value.as_ref().is_empty());
        Self::from_unsorted(pairs)
    }

    /// Like [`Labels::from_pairs`], but keeps empty values, which series of metric queries may
    /// have.
    #[must_use]
    pub fn from_pairs_keeping_empty(pairs: Vec<(Box<str>, Box<str>)>) -> Self {
        Self::from_unsorted(pairs)
    }

    fn from_unsorted<T: AsRef<str>>(mut pairs: Vec<(T, T)>) -> Self {
        pairs.sort_by(|a, b| a.0.as_ref().cmp(b.0.as_ref()));
        pairs.reverse();
        pairs.dedup_by(|removed, kept| removed.0.as_ref() == kept.0.as_ref());
        Self::from_sorted(pairs.iter().rev().map(|(name, value)| (name.as_ref(), value.as_ref())))
    }

    /// Takes pairs whose names are unique and sorted. Keeps empty values.
    #[must_use]
    pub fn from_sorted<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)> + Clone) -> Self {
        debug_assert!(pairs.clone().is_sorted_by(|a, b| a.0 < b.0));

        let mut count = 0;
        let mut bytes = 0;
        for (name, value) in pairs.clone() {
            count += 1;
            bytes += name.len() + value.len();
        }

        let mut text = String::with_capacity(bytes + 4 * count + 1);
        write_number(count, &mut text);
        for (name, value) in pairs {
            write_number(name.len(), &mut text);
            text.push_str(name);
            write_number(value.len(), &mut text);
            text.push_str(value);
        }
        Self(text.into())
    }

    /// Size of the text with all names and values, in bytes.
    #[must_use]
    #[inline]
    pub fn heap_bytes(&self) -> usize {
        self.0.len()
    }

    /// The value of the label `name`. The time grows with the number of labels.
    #[must_use]
    #[inline]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|(known, _)| *known == name).map(|(_, value)| value)
    }

    /// Names and values, sorted by name.
    #[inline]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> + Clone + '_ {
        self.pairs()
    }

    #[inline]
    fn pairs(&self) -> Pairs<'_> {
        let mut rest = self.0.as_ref();
        let left = take_number(&mut rest);
        Pairs { rest, left }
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
    #[inline]
    pub fn len(&self) -> usize {
        take_number(&mut self.0.as_ref())
    }

    /// Returns true if there are no labels.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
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
        // One pass over a copy is several times as quick as an update for each piece.
        let mut bytes = Vec::with_capacity(USUAL_TEXT_BYTES);
        for (name, value) in pairs {
            bytes.extend_from_slice(name.as_bytes());
            bytes.push(0xff);
            bytes.extend_from_slice(value.as_bytes());
            bytes.push(0xff);
        }
        xxh64(&bytes, 0)
    }
}

/// Iterator of [`Labels::iter`].
#[derive(Clone)]
struct Pairs<'a> {
    rest: &'a str,
    left: usize,
}

impl<'a> Iterator for Pairs<'a> {
    type Item = (&'a str, &'a str);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        let name = take_text(&mut self.rest);
        let value = take_text(&mut self.rest);
        Some((name, value))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for Pairs<'_> {}

/// Appends a number to the text of [`Labels`], least significant digit first.
#[inline]
fn write_number(mut number: usize, text: &mut String) {
    while number >= MORE_DIGITS.into() {
        text.push(char::from((number as u8 % MORE_DIGITS) | MORE_DIGITS));
        number >>= DIGIT_BITS;
    }
    text.push(char::from(number as u8));
}

/// Removes a number from the start of a text.
#[inline]
fn take_number(text: &mut &str) -> usize {
    let mut number = 0;
    for (at, digit) in text.bytes().enumerate() {
        number |= usize::from(digit % MORE_DIGITS) << (at as u32 * DIGIT_BITS);
        if digit < MORE_DIGITS {
            *text = text.get(at + 1..).unwrap_or_default();
            break;
        }
    }
    number
}

/// Removes a name or a value, with its length, from the start of a text.
#[inline]
fn take_text<'a>(text: &mut &'a str) -> &'a str {
    if let Some(&len @ ..MORE_DIGITS) = text.as_bytes().first()
        && let Some((taken, rest)) = text.split_at_checked(1 + usize::from(len))
    {
        *text = rest;
        return taken.get(1..).unwrap_or_default();
    }

    let len = take_number(text);
    let (taken, rest) = text.split_at_checked(len).unwrap_or_default();
    *text = rest;
    taken
}

/// The order of the pairs.
impl Ord for Labels {
    fn cmp(&self, other: &Self) -> Ordering {
        let mut own = self.pairs();
        let mut others = other.pairs();

        // Streams that are sorted share most of their text, and the pairs within that are equal.
        let words = own.rest.as_bytes().as_chunks::<8>().0.iter().zip(others.rest.as_bytes().as_chunks::<8>().0);
        let differing = own.rest.len() - words.take_while(|(a, b)| a == b).count() * 8;
        let mut ahead = own.clone();
        while ahead.next().is_some() && ahead.rest.len() >= differing {
            let skipped = own.rest.len() - ahead.rest.len();
            others = Pairs { rest: others.rest.get(skipped..).unwrap_or_default(), left: others.left - 1 };
            own = ahead.clone();
        }
        own.cmp(others)
    }
}

impl PartialOrd for Labels {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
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
    fn texts_and_counts_of_any_size_are_kept() {
        for size in [0, 1, 31, 32, 63, 64, 2047, 2048, 4096, 5000] {
            let value = "ä".repeat(size);
            let names: Vec<String> = (0..size).map(|number| format!("{number:05}")).collect();
            let mut pairs: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), "\0@")).collect();
            pairs.push(("long", &value));

            let labels = Labels::from_sorted(pairs.iter().copied());
            assert_eq!(labels.iter().collect::<Vec<_>>(), pairs);
            assert_eq!(labels.len(), size + 1);
            assert_eq!(labels.get("long"), Some(value.as_str()));
        }
    }

    #[test]
    fn labels_are_ordered_like_their_pairs() {
        let sorted: [&[(&str, &str)]; 6] =
            [&[], &[("a", "x")], &[("a", "x"), ("b", "y")], &[("a", "xx")], &[("a", "y")], &[("aa", "a")]];
        assert!(sorted.map(labels).is_sorted_by(|a, b| a < b));
    }

    #[test]
    fn labels_with_a_long_common_beginning_are_ordered_like_their_pairs() {
        let mut random = fastrand::Rng::with_seed(1);
        let values = ["a", "ab", "abcdefgh", "abcdefghä", &"a".repeat(70)];
        let mut all = Vec::new();
        for _ in 0..150 {
            let names = ["app", "b", "namespace", "pod"].into_iter().take(random.usize(..5));
            let pairs: Vec<_> = names.map(|name| (name, values[random.usize(..5).min(random.usize(..5))])).collect();
            all.push(labels(&pairs));
        }

        for a in &all {
            for b in &all {
                assert_eq!(a.cmp(b), a.iter().cmp(b.iter()), "{a} {b}");
            }
        }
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
