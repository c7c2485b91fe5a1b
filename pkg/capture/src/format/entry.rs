//! Entries, and their encoding as lines of a data file.

use std::sync::Arc;

use hashbrown::HashMap;
use tailwater_model::Labels;
use tailwater_text::{escape, has_byte};
use tailwater_wire::labels::{is_name, normalize_name};

use super::time::Time;

/// Bound on the streams of a cache. Labels with a value per line would make it as large as the
/// data.
pub(crate) const MAX_CACHED_STREAMS: usize = 16_384;
/// Bound on the size of their labels.
const MAX_CACHED_BYTES: usize = 8 << 20;

/// A name and its value.
pub type Pair = (Box<str>, Box<str>);

/// The labels of entries. Names are arbitrary texts.
#[derive(Debug)]
pub struct Stream {
    /// Sorted by name.
    pub labels: Labels,
    /// `,"labels":{…}`, or nothing.
    field: Vec<u8>,
}

impl Stream {
    /// Creates a stream. The last of equal names counts.
    #[must_use]
    pub fn new(pairs: Vec<Pair>) -> Arc<Self> {
        let labels = Labels::from_pairs_keeping_empty(pairs);
        let mut field = Vec::new();
        write_object(&mut field, "labels", labels.iter(), Escapes::Markup);
        Arc::new(Self { labels, field })
    }

    /// The size of the labels in a data file.
    pub(crate) fn encoded_bytes(&self) -> usize {
        self.field.len()
    }

    /// The name by which people know the source: `app`, a similar label, or else the first one.
    pub(crate) fn name(&self) -> Option<&str> {
        let known = ["app", "service_name", "service", "container", "job"].into_iter();
        let mut values =
            known.filter_map(|name| self.labels.get(name)).chain(self.labels.iter().map(|(_, value)| value));
        values.find(|value| !value.is_empty())
    }

    /// The labels with names that LogQL can write.
    pub(crate) fn queryable_labels(&self) -> Labels {
        if self.labels.iter().all(|(name, _)| is_queryable(name)) {
            return self.labels.clone();
        }

        let mut pairs = Vec::new();
        let mut next_number = HashMap::<String, usize>::new();
        let mut taken: hashbrown::HashSet<String> = self.labels.iter().map(|(name, _)| name.to_owned()).collect();
        for (name, value) in self.labels.iter() {
            let mut unique = name.to_owned();
            if !is_queryable(name) {
                let base = queryable_name(name);
                let number = next_number.entry(base.clone()).or_insert(1);
                unique.clone_from(&base);
                while !taken.insert(unique.clone()) {
                    *number += 1;
                    unique = format!("{base}_{number}");
                }
            }
            pairs.push((unique.into(), value.into()));
        }
        Labels::from_pairs(pairs)
    }
}

pub(crate) fn is_queryable(name: &str) -> bool {
    is_name(name.as_bytes())
}

/// The name of a label in LogQL, as for attributes of OpenTelemetry.
pub(crate) fn queryable_name(name: &str) -> String {
    let name = normalize_name(name.as_bytes());
    if name.bytes().all(|byte| byte == b'_') { "label_".to_owned() } else { name }
}

/// A value per stream object. Equal labels may have several objects.
#[derive(Debug)]
pub(crate) struct ByStream<T> {
    by_address: HashMap<usize, (Arc<Stream>, T)>,
    /// The sum of [`Stream::encoded_bytes`].
    bytes: usize,
}

impl<T> Default for ByStream<T> {
    fn default() -> Self {
        Self { by_address: HashMap::new(), bytes: 0 }
    }
}

impl<T> ByStream<T> {
    #[inline]
    pub(crate) fn entry(&mut self, stream: &Arc<Stream>, new: impl FnOnce() -> T) -> &mut T {
        let insert = || {
            self.bytes += stream.encoded_bytes();
            // The clone keeps the address from being used again.
            (Arc::clone(stream), new())
        };
        &mut self.by_address.entry(Arc::as_ptr(stream).addr()).or_insert_with(insert).1
    }

    /// Like [`Self::entry`], for values that can be computed again.
    #[inline]
    pub(crate) fn cached(&mut self, stream: &Arc<Stream>, new: impl FnOnce() -> T) -> &mut T {
        if self.by_address.len() >= MAX_CACHED_STREAMS || self.bytes >= MAX_CACHED_BYTES {
            self.by_address.clear();
            self.bytes = 0;
        }
        self.entry(stream, new)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Stream, &T)> {
        self.by_address.values().map(|(stream, value)| (&**stream, value))
    }
}

/// A line with its time and labels.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// The time at which the line was logged.
    pub time: Time,
    /// The labels, which the entries of a stream share.
    pub stream: &'a Arc<Stream>,
    /// The text, which may contain line ends.
    pub line: &'a str,
    /// Structured metadata.
    pub meta: &'a [Pair],
}

/// An [`Entry`] that owns its parts.
#[derive(Clone, Debug)]
pub(crate) struct OwnedEntry {
    pub(crate) time: Time,
    pub(crate) stream: Arc<Stream>,
    pub(crate) line: String,
    pub(crate) meta: Vec<Pair>,
}

impl OwnedEntry {
    pub(crate) fn as_entry(&self) -> Entry<'_> {
        Entry { time: self.time, stream: &self.stream, line: &self.line, meta: &self.meta }
    }
}

impl Entry<'_> {
    pub(crate) fn owned(self) -> OwnedEntry {
        OwnedEntry {
            time: self.time,
            stream: Arc::clone(self.stream),
            line: self.line.to_owned(),
            meta: self.meta.to_vec(),
        }
    }

    pub(crate) fn meta_pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.meta.iter().map(|(name, value)| (&**name, &**value))
    }

    /// Appends the line of a data file.
    pub(crate) fn write(&self, out: &mut Vec<u8>, escapes: Escapes) {
        out.extend_from_slice(b"{\"ts\":\"");
        self.time.write(out);
        out.push(b'"');

        if escapes == Escapes::Minimal && memchr::memchr(b'\\', &self.stream.field).is_some() {
            write_object(out, "labels", self.stream.labels.iter(), escapes);
        } else {
            out.extend_from_slice(&self.stream.field);
        }

        out.extend_from_slice(b",\"msg\":");
        write_string(out, self.line, escapes);
        write_object(out, "meta", self.meta_pairs(), escapes);
        out.extend_from_slice(b"}\n");
    }

    /// Like [`Self::write`], for output that may reach a terminal.
    pub(crate) fn write_printable(&self, out: &mut Vec<u8>, escapes: Escapes) {
        let start = out.len();
        self.write(out, escapes);
        escape::json_in_place(out, start);
    }
}

/// The characters that are escaped in strings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Escapes {
    /// Those that JSON requires, U+2028 and U+2029.
    Minimal,
    /// `<`, `>` and `&` too.
    Markup,
}

/// Appends a field after another one, unless it has no pairs.
fn write_object<'a>(out: &mut Vec<u8>, key: &str, pairs: impl Iterator<Item = (&'a str, &'a str)>, escapes: Escapes) {
    let start = out.len();
    for (name, value) in pairs {
        if out.len() == start {
            out.extend_from_slice(b",\"");
            out.extend_from_slice(key.as_bytes());
            out.extend_from_slice(b"\":{");
        } else {
            out.push(b',');
        }
        write_string(out, name, escapes);
        out.push(b':');
        write_string(out, value, escapes);
    }
    if out.len() > start {
        out.push(b'}');
    }
}

fn write_string(out: &mut Vec<u8>, text: &str, escapes: Escapes) {
    // 0xe2 begins U+2028 and U+2029.
    let may_need_escape =
        |b: u8| (b < 0x20) | (b == b'"') | (b == b'\\') | (b == b'<') | (b == b'>') | (b == b'&') | (b == 0xe2);
    let bytes = text.as_bytes();
    let mut from = 0;

    out.push(b'"');
    if has_byte(bytes, may_need_escape) {
        for (at, &byte) in bytes.iter().enumerate().filter(|(_, byte)| may_need_escape(**byte)) {
            let hex = |digit: u8| b"0123456789abcdef"[usize::from(digit)];
            let numeric = [b'\\', b'u', b'0', b'0', hex(byte >> 4), hex(byte & 15)];
            let (escape, len): (&[u8], _) = match byte {
                b'"' => (b"\\\"", 1),
                b'\\' => (b"\\\\", 1),
                b'\n' => (b"\\n", 1),
                b'\r' => (b"\\r", 1),
                b'\t' => (b"\\t", 1),
                0x08 => (b"\\b", 1),
                0x0c => (b"\\f", 1),
                0xe2 if text[at..].starts_with('\u{2028}') => (b"\\u2028", 3),
                0xe2 if text[at..].starts_with('\u{2029}') => (b"\\u2029", 3),
                0xe2 => continue,
                b'<' | b'>' | b'&' if escapes == Escapes::Minimal => continue,
                _ => (&numeric, 1),
            };
            out.extend_from_slice(&bytes[from..at]);
            out.extend_from_slice(escape);
            from = at + len;
        }
    }

    out.extend_from_slice(&bytes[from..]);
    out.push(b'"');
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stream(pairs: &[(&str, &str)]) -> Arc<Stream> {
        Stream::new(pairs.iter().map(|&(name, value)| (name.into(), value.into())).collect())
    }

    #[test]
    fn lines_have_the_escapes_of_the_format() {
        let stream = stream(&[("z", "<"), ("a", "")]);
        let entry = Entry { time: Time::utc(5), stream: &stream, line: "<&>\"\\\u{8}\u{1}\u{2028}€", meta: &[] };

        let written = |escapes| {
            let mut out = Vec::new();
            entry.write(&mut out, escapes);
            String::from_utf8(out).unwrap()
        };

        let line =
            r#"{"ts":"1970-01-01T00:00:00.000000005Z","labels":{"a":"","z":"<"},"msg":"<&>\"\\\b\u0001\u2028€"}"#;
        assert_eq!(written(Escapes::Minimal), format!("{line}\n"));
        let markup = line.replace('<', r"\u003c").replace('>', r"\u003e").replace('&', r"\u0026");
        assert_eq!(written(Escapes::Markup), format!("{markup}\n"));
    }

    #[test]
    fn odd_names_become_distinct_valid_names() {
        let labels = stream(&[("a.b", "1"), ("a-b", "2"), ("a_b", "3"), ("日本", "4"), ("9", "5")]).queryable_labels();
        let expected = [("a_b", "3"), ("a_b_2", "2"), ("a_b_3", "1"), ("key_9", "5"), ("label_", "4")];
        assert_eq!(labels.iter().collect::<Vec<_>>(), expected);
    }
}
