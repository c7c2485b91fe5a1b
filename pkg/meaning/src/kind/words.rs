//! The words of a shape, and the punctuation between them.

use std::ops::Range;

use crate::request::METHODS;
use crate::shape::BLANK;
use crate::trace;

/// Most words of a shape that are told apart. The rest must be equal.
pub(super) const MAX_WORDS: usize = u64::BITS as usize;

/// A path with more segments is taken for that of a file.
const MAX_ROUTE_SEGMENTS: usize = 4;

/// The characters that end a word, and those that end a segment of a route.
const WORD_ENDS: &str = " ,:;=()[]";
const SEGMENT_ENDS: &str = "/ ,:;=()[]";

/// Units that a program chooses by the size of a number.
const UNITS: [&str; 22] = [
    "B", "kB", "KB", "MB", "GB", "TB", "KiB", "MiB", "GiB", "TiB", "byte", "bytes", "ns", "us", "ms", "s", "sec",
    "second", "seconds", "min", "minute", "minutes",
];

/// The likelihood that a word is a value, judged by its look alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Look {
    /// A placeholder, or the path of a file.
    Value,
    Plain,
    /// A route or a segment of one that may name an endpoint.
    Endpoint,
    /// A method, a code or the name of an exception. It tells events apart, however many there are.
    Fixed,
}

#[derive(Clone, Debug)]
pub(super) struct Word {
    /// Its place in the shape, without quotes.
    pub(super) span: Range<usize>,
    /// The end of the units after it, which are no words of their own.
    pub(super) end_of_units: usize,
    /// The characters that no word in its place has.
    pub(super) ends: &'static str,
    pub(super) look: Look,
}

/// The sort of text that is split.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Text {
    Shape,
    Route,
}

/// Returns the first [`MAX_WORDS`] words of a text.
pub(super) fn split(text: &str, sort: Text) -> Vec<Word> {
    let mut words: Vec<Word> = Vec::new();
    let mut is_in_route = false;
    let mut at = 0;
    while words.len() < MAX_WORDS
        && let Some(first) = text[at..].chars().next()
    {
        let previous = words.last().map_or("", |word| &text[word.span.clone()]);
        is_in_route |= first == '/' && (sort == Text::Route || METHODS.contains(&previous));
        is_in_route &= first != ' ';
        let ends = if is_in_route { SEGMENT_ENDS } else { WORD_ENDS };

        if ends.contains(first) {
            at += 1;
        } else if let Some(word) = read_quoted(text, at) {
            at = word.span.end + 1;
            words.push(word);
        } else {
            let word = &text[at..at + len_of_word(&text[at..], ends)];
            let span = at..at + word.len();
            let look = if is_in_route { look_of_segment(word, previous) } else { look_of(word) };
            at = if word.ends_with(BLANK) { text.len() - skip_units(&text[span.end..]).len() } else { span.end };
            words.push(Word { span, end_of_units: at, ends, look });
        }
    }
    words
}

pub(super) fn len_of_word(text: &str, ends: &str) -> usize {
    text.bytes().position(|byte| ends.as_bytes().contains(&byte)).unwrap_or(text.len())
}

/// Reads one word in quotes. Several are a text like any other, which may be a whole error.
fn read_quoted(text: &str, at: usize) -> Option<Word> {
    let ends = [" \"", " '"].into_iter().find(|ends| text[at..].starts_with(ends.trim_start()))?;
    let len = len_of_word(&text[at + 1..], ends);
    if len == 0 || !text[at + 1 + len..].starts_with(ends.trim_start()) {
        return None;
    }

    let span = at + 1..at + 1 + len;
    Some(Word { end_of_units: span.end, ends, look: look_of(&text[span.clone()]), span })
}

/// Skips the unit of a number, and the same number in another unit: ` bytes (<_> KB)`.
fn skip_units(text: &str) -> &str {
    let rest = strip_unit(text).unwrap_or(text);
    rest.strip_prefix(" (<_>").and_then(strip_unit).and_then(|after| after.strip_prefix(')')).unwrap_or(rest)
}

fn strip_unit(text: &str) -> Option<&str> {
    let text = text.strip_prefix(' ')?;
    let (word, rest) = text.split_at(len_of_word(text, WORD_ENDS));
    UNITS.contains(&word).then_some(rest)
}

fn look_of(word: &str) -> Look {
    // Frameworks name the route of an error without its method.
    if word.starts_with('/')
        && !word.contains('.')
        && word.trim_end_matches('/').matches('/').count() <= MAX_ROUTE_SEGMENTS
    {
        return Look::Endpoint;
    }
    if word.contains(BLANK) || word.matches(['/', '\\']).nth(1).is_some() {
        return Look::Value;
    }

    // Shapes keep only the digits that say something.
    let has_digit = word.bytes().any(|byte| byte.is_ascii_digit());
    let is_errno = word.starts_with('E') && word.len() > 2 && word.bytes().all(|byte| byte.is_ascii_uppercase());
    let is_fixed = has_digit || is_errno || METHODS.contains(&word) || trace::is_exception_name(word.as_bytes());
    if is_fixed { Look::Fixed } else { Look::Plain }
}

/// A segment after a plural usually names one item of that collection.
fn look_of_segment(segment: &str, previous: &str) -> Look {
    if segment.contains(BLANK) || previous.ends_with('s') { Look::Plain } else { Look::Endpoint }
}
