//! Names of the files of a capture.

use super::time::{SECOND, Time};

pub(crate) const METADATA: &str = "metadata.json";
pub(crate) const INDEX: &str = "index.jsonl";
pub(crate) const AUDIT: &str = "audit.jsonl";
pub(crate) const MANIFEST: &str = "manifest.sha256";
pub(crate) const PLAIN: &str = ".jsonl";
pub(crate) const COMPRESSED: &str = ".jsonl.zst";

/// The name without its ending, if it is that of a data file. A plain and a compressed file with
/// the same stem have the same lines.
pub(crate) fn stem(name: &str) -> Option<&str> {
    let stem = name.strip_suffix(PLAIN).or_else(|| name.strip_suffix(COMPRESSED))?;
    let is_audit = stem.strip_prefix("audit-m").is_some_and(|number| number.bytes().all(|byte| byte.is_ascii_digit()));
    // macOS adds files that begin with `._` to archives.
    (!is_audit && !["index", "audit"].contains(&stem) && !name.starts_with('.') && is_flat(name)).then_some(stem)
}

/// Returns true if a name cannot lead out of its folder.
pub(crate) fn is_flat(name: &str) -> bool {
    !["", ".", ".."].contains(&name) && !name.contains(['/', '\\', '\0', '\n'])
}

/// The second and the counter in a stem such as `2026-12-18T042415-006`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Serial {
    second: i64,
    counter: u32,
}

impl Serial {
    pub(crate) fn parse(stem: &str) -> Option<Self> {
        let (time, counter) = stem.rsplit_once('-').filter(|(time, _)| time.len() == 17 && time.is_ascii())?;
        let time = Time::parse(&format!("{}:{}:{}Z", &time[..13], &time[13..15], &time[15..]))?;
        Some(Self { second: time.nanos.div_euclid(SECOND), counter: counter.parse().ok()? })
    }

    /// The serial of a file that is opened at `now`. Its name sorts after this one, even if the
    /// clock was set back.
    pub(crate) fn next(self, now: Time) -> Self {
        let next = match self.counter {
            ..999 => Self { counter: self.counter + 1, ..self },
            _ => Self { second: self.second + 1, counter: 0 },
        };
        next.max(Self { second: now.nanos.div_euclid(SECOND), counter: 0 })
    }

    pub(crate) fn stem(self) -> String {
        let time = Time::utc(self.second.saturating_mul(SECOND)).date_time().replace(':', "").replace(' ', "T");
        format!("{time}-{:03}", self.counter)
    }
}

/// The stem, or the next one that is not taken.
pub(crate) fn free_stem(stem: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let counted = stem.rsplit_once('-').and_then(|(head, counter)| Some((head, counter.parse::<u32>().ok()?)));

    let mut free = stem.to_owned();
    let mut step = 0u64;
    while is_taken(&free) {
        step += 1;
        free = match counted {
            Some((head, counter)) => format!("{head}-{:03}", u64::from(counter) + step),
            None => format!("{stem}-m{step:03}"),
        };
    }
    free
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn audit_files_are_no_data() {
        let names = ["a.jsonl", "audit.jsonl", "audit-m001.jsonl", "audit-more.jsonl.zst", "index.jsonl", "../a.jsonl"];
        assert_eq!(names.into_iter().filter_map(stem).collect::<Vec<_>>(), ["a", "audit-more"]);
    }

    #[test]
    fn names_ascend_whatever_the_clock_says() {
        let next = |stem, now| Serial::parse(stem).unwrap().next(Time::parse(now).unwrap()).stem();
        assert_eq!(next("2026-12-18T042415-006", "2026-12-18T09:54:17+05:30"), "2026-12-18T042417-000");
        assert_eq!(next("2026-12-18T042415-006", "2020-01-01T00:00:00Z"), "2026-12-18T042415-007");
        assert_eq!(next("2026-12-18T042415-999", "2026-12-18T04:24:15Z"), "2026-12-18T042416-000");
    }

    #[test]
    fn taken_names_get_a_counter() {
        assert_eq!(free_stem("export-000", |stem| stem < "export-002"), "export-002");
        assert_eq!(free_stem("mine", |stem| stem == "mine"), "mine-m001");
    }
}
