//! The state of loading, and its words for the terminal, the viewer and the server's answers.

use std::ops::Range;
use std::time::Duration;

use tailwater_capture::{Period, Time};
use tailwater_model::Timestamp;
use tailwater_model::format::{format_bytes, format_count, format_number};
use tailwater_server::LoadState;
use tailwater_viewer::Import;

const LOADING_WARNING: &str = "the files are still loading, so lines and counts are incomplete";
/// Later problems are only printed and counted.
const MAX_LISTED_PROBLEMS: usize = 2;

/// The reasons for missing lines.
#[derive(Clone, Default)]
pub(super) struct Problems {
    first: Vec<String>,
    count: u64,
}

impl Problems {
    pub(super) fn add(&mut self, text: String) {
        self.count += 1;
        if self.first.len() < MAX_LISTED_PROBLEMS {
            self.first.push(text);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }
}

#[derive(Clone, Default)]
pub(super) struct Status {
    /// Bytes of the files before unpacking.
    pub(super) read_bytes: u64,
    /// `None` if an input is a pipe.
    pub(super) total_bytes: Option<u64>,
    pub(super) files: u64,
    pub(super) entries: u64,
    /// The times of the stored entries.
    pub(super) loaded: Period,
    /// The times that the first and last lines of the files promise.
    pub(super) expected: Period,
    pub(super) problems: Problems,
    /// True once the oldest lines are stored together with those that other files have beside them.
    pub(super) has_beginning: bool,
    pub(super) is_done: bool,
}

impl Status {
    /// The range of all lines in whole seconds. It is an estimate until loading is done.
    pub(super) fn range(&self) -> Range<Timestamp> {
        let mut period = self.loaded;
        if !self.is_done
            && let Some((first, last)) = self.expected.0
        {
            period.add(first);
            period.add(last);
        }

        let now = Time::utc(Timestamp::now().nanos());
        let (first, last) = period.0.unwrap_or((now, now));
        first.whole_second().timestamp()..last.whole_second().timestamp().saturating_add(Duration::from_secs(1))
    }

    /// The parameters of the page that shows all lines.
    pub(super) fn view(&self) -> String {
        let Range { start, end } = self.range();
        format!("q=&from={}&to={}", Time::utc(start.nanos()), Time::utc(end.nanos()))
    }

    pub(super) fn range_flags(&self) -> String {
        let Range { start, end } = self.range();
        format!("--from {} --to {}", Time::utc(start.nanos()), Time::utc(end.nanos()))
    }

    pub(super) fn summary(&self) -> String {
        format!("Loaded {} of {}", format_count(self.entries, "line"), format_count(self.files, "file"))
    }

    /// The work so far, without its share.
    pub(super) fn amounts(&self) -> String {
        let of_total = self.total_bytes.map(|total| format!(" of {}", format_bytes(total))).unwrap_or_default();
        let read = self.read_bytes.min(self.total_bytes.unwrap_or(u64::MAX));
        format!("{}{of_total}, {}", format_bytes(read), format_count(self.entries, "line"))
    }

    /// `None` once loading is done.
    fn progress(&self) -> Option<String> {
        let percent = self.total_bytes.map(|total| (self.read_bytes.saturating_mul(100) / total.max(1)).min(99));
        let share = percent.map(|percent| format!(" {percent} %")).unwrap_or_default();
        (!self.is_done).then(|| format!("Loading{share}: {}. Counts are incomplete.", self.amounts()))
    }

    fn problem_texts(&self) -> Vec<String> {
        let mut texts = self.problems.first.clone();
        let unlisted = self.problems.count - texts.len() as u64;
        if unlisted > 0
            && let Some(last) = texts.last_mut()
        {
            last.push_str(&format!(" (and {} more, which the command prints)", format_number(unlisted)));
        }
        texts
    }

    /// The rows above the viewer.
    pub(super) fn rows(&self) -> Vec<String> {
        let problems = self.problem_texts().into_iter().map(|text| format!("Incomplete: {text}"));
        self.progress().into_iter().chain(problems).collect()
    }

    pub(super) fn import(&self) -> Import {
        let mut known_warnings = self.problem_texts();
        known_warnings.push(LOADING_WARNING.to_owned());
        Import { is_done: self.is_done, range: self.range(), known_warnings }
    }

    pub(super) fn load_state(&self) -> LoadState {
        let mut warnings = self.problem_texts();
        if !self.is_done {
            warnings.insert(0, LOADING_WARNING.to_owned());
        }
        LoadState { view: self.view(), progress: self.progress(), warnings }
    }
}
