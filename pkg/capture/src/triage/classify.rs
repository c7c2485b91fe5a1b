//! The detection of errors among lines: by the user's patterns, else by level, else by words.

use tailwater_golang::regex::Matcher;
use tailwater_meaning::level;

use crate::Error;
use crate::format::entry::Entry;
use crate::read::filter::compile_pattern;

const ERROR_WORDS: [&str; 12] = [
    "error",
    "panic",
    "fatal",
    "exception",
    "fail",
    "refused",
    "timeout",
    "oomkilled",
    "crashloopbackoff",
    "segfault",
    "x509",
    "deadline exceeded",
];
/// For each byte, the words that have it at their first four places: 16 bits per place.
const BEGINNINGS: [u64; 256] = {
    let mut table = [0; 256];
    let mut step = 0;
    while step < 4 * ERROR_WORDS.len() {
        let word = step / 4;
        let place = step % 4;
        let byte = ERROR_WORDS[word].as_bytes()[place];
        let bit = 1 << (place * 16 + word);

        table[byte as usize] |= bit;
        table[byte.to_ascii_uppercase() as usize] |= bit;
        step += 1;
    }
    table
};
const ERROR_LEVELS: [&str; 3] = ["error", "critical", "fatal"];
const OTHER_LEVELS: [&str; 4] = ["info", "warn", "debug", "trace"];

pub(super) struct Classifier {
    errors: Vec<Matcher>,
    non_errors: Vec<Matcher>,
}

impl Classifier {
    pub(super) fn new(errors: &[String], non_errors: &[String]) -> Result<Self, Error> {
        let compile =
            |patterns: &[String]| patterns.iter().map(|pattern| compile_pattern(pattern)).collect::<Result<_, _>>();
        Ok(Self { errors: compile(errors)?, non_errors: compile(non_errors)? })
    }

    /// The level of an error, or an empty text if it has none. `None` for other lines.
    #[inline]
    pub(super) fn error_level(&self, entry: &Entry<'_>) -> Option<&'static str> {
        let line = entry.line.as_bytes();
        let meta = Vec::from_iter(entry.meta_pairs());
        let level = level::detect(&entry.stream.labels, &meta, line);
        let error_level = ERROR_LEVELS.into_iter().find(|known| *known == level);

        let is_labelled = || level::detect(&entry.stream.labels, &meta, b"") == level;
        let is_error = error_level.is_some()
            || self.errors.iter().any(|pattern| pattern.is_match(line))
            || (has_error_word(line)
                && (!OTHER_LEVELS.contains(&level) || (is_prose(entry.line, level) && !is_labelled())));

        if !is_error || self.non_errors.iter().any(|pattern| pattern.is_match(line)) {
            return None;
        }
        Some(error_level.unwrap_or_default())
    }
}

/// Shift-and over the beginnings of all words at once.
#[inline]
fn has_error_word(line: &[u8]) -> bool {
    let mut state = 0u64;
    line.iter().enumerate().any(|(at, byte)| {
        state = (state << 16 | 0xffff) & BEGINNINGS[usize::from(*byte)];
        let begins = |word: &&str| {
            line[at - 3..].get(..word.len()).is_some_and(|text| text.eq_ignore_ascii_case(word.as_bytes()))
        };
        state >> 48 != 0 && ERROR_WORDS.iter().any(begins)
    })
}

/// Returns true if a level seems to be only a word of a sentence: `failed to send trace`.
fn is_prose(line: &str, level: &str) -> bool {
    let before = |(at, _): (usize, &str)| line[..at].chars().next_back();
    let mut places = line.match_indices(level).map(before).peekable();
    places.peek().is_some() && places.all(|before| before == Some(' ')) && !line.contains(&level.to_ascii_uppercase())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Stream, Time};

    #[test]
    fn error_words_are_found_anywhere_and_in_any_case() {
        for word in ERROR_WORDS {
            assert!(has_error_word(word.as_bytes()));
            assert!(has_error_word(format!("faifata{}s", word.to_uppercase()).as_bytes()));
            assert!(!has_error_word(&word.as_bytes()[..word.len() - 1]));
            assert!(!has_error_word(&word.as_bytes()[1..]));
        }
    }

    #[test]
    fn declarations_come_before_levels_and_levels_before_words() {
        let classifier = Classifier::new(&["^jam".to_owned()], &["failover".to_owned()]).unwrap();
        for (label, line, expected) in [
            ("", "Connection REFUSED", Some("")),
            ("", "level=info timeout=30s", None),
            ("", r#"{"level":"warn","msg":"failed once"}"#, None),
            ("", "failed to send trace 7", Some("")),
            ("info", "failed to read info", None),
            ("fatal", "disk gone", Some("fatal")),
            ("info", "jam in tray 2", Some("")),
            ("", "ERROR failover done", None),
        ] {
            let labels = if label.is_empty() { Vec::new() } else { vec![("level".into(), label.into())] };
            let entry = Entry { time: Time::utc(0), stream: &Stream::new(labels), line, meta: &[] };

            assert_eq!(classifier.error_level(&entry), expected, "{line}");
        }
    }
}
