//! The names of rotated files. A name only says which files are worth a look: identity, content and
//! times decide, because `worker-2.log` may be a rotation of `worker.log` or another log.

use std::borrow::Cow;
use std::path::Path;

const COMPRESSED: [&str; 6] = [".gz", ".zst", ".bz2", ".xz", ".zip", ".lz4"];
/// A number with this many digits is a part of a date, and no counter.
const YEAR_DIGITS: usize = 4;

pub(super) fn file_name(path: &Path) -> Cow<'_, str> {
    path.file_name().unwrap_or_default().to_string_lossy()
}

pub(super) fn stem(path: &Path) -> Cow<'_, str> {
    path.file_stem().unwrap_or_default().to_string_lossy()
}

/// The name before compression, if the name is that of a compressed file.
pub(super) fn before_compression(name: &str) -> Option<&str> {
    COMPRESSED.iter().find_map(|extension| name.strip_suffix(extension))
}

/// The number or date that `name` adds to the name of `original`, before or after its extension.
pub(super) fn stamp<'a>(name: &'a str, original: &Path) -> Option<&'a str> {
    let original_name = file_name(original);
    let stem = stem(original);
    let extension = original_name.strip_prefix(&*stem)?;
    let rest = name.strip_prefix(&*stem)?;
    let stamp = rest.strip_suffix(extension).or_else(|| rest.strip_prefix(extension))?;

    let is_word = matches!(stamp, ".old" | ".bak" | ".tmp");
    let lengthens_number = stem.ends_with(is_digit) && rest.starts_with(is_digit);
    let is_number = stamp.contains(is_digit) && stamp.chars().all(|c| is_digit(c) || ".-_:+TZ".contains(c));
    (is_word || (is_number && !lengthens_number)).then_some(stamp)
}

/// Returns true if a stamp begins with a date, as `-2026-12-26` and `.20261226` do.
pub(super) fn is_date(stamp: &str) -> bool {
    let stamp = stamp.trim_start_matches(['.', '-', '_']);
    let has_year = stamp.starts_with("20") && stamp.chars().take_while(|c| is_digit(*c)).count() >= YEAR_DIGITS;
    has_year && stamp.matches(is_digit).count() >= 8
}

fn is_digit(character: char) -> bool {
    character.is_ascii_digit()
}

/// The way in which one log's rotations are named, learned from a file that is known to be one.
#[derive(PartialEq, Eq)]
pub(super) struct Scheme {
    before: String,
    stem: String,
    after: String,
}

impl Scheme {
    /// Returns `None` if `name` does not contain the log's `stem`, so that logs may share it.
    pub(super) fn of(name: &str, stem: &str) -> Option<Self> {
        let (before, after) = name.split_once(stem)?;
        Some(Self { before: shape(before), stem: stem.to_owned(), after: shape(after) })
    }

    /// The text with which all names begin.
    pub(super) fn prefix(&self) -> &str {
        if self.before.is_empty() { &self.stem } else { "" }
    }

    pub(super) fn matches(&self, name: &str) -> bool {
        Self::of(name, &self.stem).as_ref() == Some(self)
    }

    pub(super) fn has_dates(&self) -> bool {
        [&self.before, &self.after].iter().any(|part| part.contains(&"0".repeat(YEAR_DIGITS)))
    }

    /// Returns true if instances of a service are named in the same way, as in `worker-2.log`.
    pub(super) fn is_ambiguous(&self) -> bool {
        !self.has_dates() && !self.after.starts_with('.')
    }
}

/// Replaces each short number by `0`, and each digit of a long one.
fn shape(text: &str) -> String {
    let mut shape = String::new();
    let characters: Vec<_> = text.chars().collect();
    for run in characters.chunk_by(|a, b| is_digit(*a) == is_digit(*b)) {
        if !run.iter().copied().all(is_digit) {
            shape.extend(run);
        } else if run.len() < YEAR_DIGITS {
            shape.push('0');
        } else {
            shape.push_str(&"0".repeat(run.len()));
        }
    }
    shape
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamps_stand_before_or_after_the_extension() {
        let original = Path::new("/logs/web1.log");
        assert_eq!(stamp("web1.log.2", original), Some(".2"));
        assert_eq!(stamp("web1-2026-12-26T10-00-00.000.log", original), Some("-2026-12-26T10-00-00.000"));
        for other in ["web1.log", "web10.log", "web1-error.log", "web1-2.log.1", "web2.log.1", "web1.log.1.gz"] {
            assert_eq!(stamp(other, original), None, "{other}");
        }
    }

    #[test]
    fn schemes_leave_out_other_logs() {
        let scheme = Scheme::of("web1-2026-12-26-9.log", "web1").unwrap();
        assert!(scheme.matches("web1-2027-01-01-10.log"));
        for other in ["web2-2026-12-26-9.log", "web10-2026-12-26-9.log", "web1-2-2026-12-26-9.log", "web1-2.log"] {
            assert!(!scheme.matches(other), "{other}");
        }
    }
}
