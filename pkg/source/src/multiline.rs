//! The choice of the rule by which a line continues the entry before it, and the waits for it.

use std::time::Duration;

use tailwater_meaning::{Section, is_json};

use crate::Multiline;

pub(crate) const MAX_LINES: usize = 500;
/// Time for which an entry waits for its next line.
const WAIT: Duration = Duration::from_millis(200);
/// The same for a single line that does not look like the start of a stack trace. Otherwise every
/// line would be printed noticeably late.
pub(crate) const SHORT_WAIT: Duration = Duration::from_millis(30);

impl Multiline {
    /// The section of the first line of an entry.
    pub(crate) fn begin(&self, line: &[u8]) -> Section {
        match self {
            Self::Off => Section::COMPLETE,
            Self::StartsWith(_) if is_json(line) => Section::COMPLETE,
            Self::StartsWith(_) => Section::default(),
            Self::StackTraces => Section::begin(line),
        }
    }

    /// The section of `line` if it continues `entry`, which has reached `section`.
    pub(crate) fn follow(&self, section: Section, entry: &[u8], line: &[u8]) -> Option<Section> {
        match self {
            Self::Off => None,
            Self::StartsWith(start) => (!is_json(line) && !start.is_match(line)).then_some(section),
            Self::StackTraces => section.follow(entry, line),
        }
    }

    /// The time for which an entry waits for its next line.
    pub(crate) fn wait(&self, section: Section, entry: &[u8]) -> Duration {
        if matches!(self, Self::StackTraces) && !section.expects_more(entry) { SHORT_WAIT } else { WAIT }
    }
}
