//! The rules by which a line continues the entry before it.

use std::sync::LazyLock;
use std::time::Duration;

use regex::bytes::Regex;

use crate::Multiline;

pub(crate) const MAX_LINES: usize = 500;
/// Time for which an entry waits for its next line.
const WAIT: Duration = Duration::from_millis(200);
/// The same for a single line that does not look like the start of a stack trace. Otherwise every
/// line would be printed noticeably late.
pub(crate) const SHORT_WAIT: Duration = Duration::from_millis(30);

const PYTHON_START: &[u8] = b"Traceback (most recent call last):";
const PYTHON_CHAINS: [&[u8]; 2] =
    [b"During handling of the above exception", b"The above exception was the direct cause"];

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the expression is a constant that the tests compile")
}

static CONTINUATION: LazyLock<Regex> =
    LazyLock::new(|| regex(r"(?-u)^(?:[ \t]|[})][;,]?\s*$|Caused by:|Suppressed:|\.\.\. \d+ (?:more|common))"));
static GO_START: LazyLock<Regex> = LazyLock::new(|| regex(r"(?-u)^(?:panic:|goroutine \d+ \[)"));
static TIMESTAMP: LazyLock<Regex> = LazyLock::new(|| regex(r"(?-u)^.{0,40}?\d\d:\d\d:\d\d"));
static LIKELY_START: LazyLock<Regex> =
    LazyLock::new(|| regex(r"(?i-u)err|exception|panic|fatal|fail|warn|severe|throw|[:{(\[]\s*$"));

/// The part of an entry that its last line belongs to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Section {
    #[default]
    Text,
    /// No line can follow.
    Complete,
    PythonFrames,
    /// After the exception, which may be the cause of another.
    PythonEnd,
    /// Between two chained tracebacks.
    PythonChain,
    Go {
        empty_lines: u8,
    },
}

impl Multiline {
    /// The section of the first line of an entry.
    pub(crate) fn begin(&self, line: &[u8]) -> Section {
        match self {
            Self::Off => Section::Complete,
            Self::StartsWith(_) if is_json(line) => Section::Complete,
            Self::StartsWith(_) => Section::Text,
            Self::StackTraces if line.is_empty() || is_json(line) => Section::Complete,
            Self::StackTraces if line.ends_with(PYTHON_START) => Section::PythonFrames,
            Self::StackTraces if matches!(line[0], b'p' | b'g') && GO_START.is_match(line) => {
                Section::Go { empty_lines: 0 }
            }
            Self::StackTraces => Section::Text,
        }
    }

    /// The section of `line` if it continues an entry that has reached `section`.
    pub(crate) fn follow(&self, section: Section, line: &[u8]) -> Option<Section> {
        if is_json(line) {
            return None;
        }
        if let Self::StartsWith(start) = self {
            return (!start.is_match(line)).then_some(Section::Text);
        }

        match (section, line) {
            (Section::Go { empty_lines: 0 }, []) => Some(Section::Go { empty_lines: 1 }),
            (Section::Go { .. }, []) => Some(Section::Complete),
            (Section::Go { .. }, _) => (!TIMESTAMP.is_match(line)).then_some(Section::Go { empty_lines: 0 }),
            (Section::PythonFrames, [b' ' | b'\t', ..]) | (Section::PythonEnd | Section::PythonChain, []) => {
                Some(section)
            }
            (Section::PythonFrames, _) => Some(Section::PythonEnd),
            (Section::PythonChain, PYTHON_START) => Some(Section::PythonFrames),
            _ if PYTHON_CHAINS.iter().any(|chain| line.starts_with(chain)) => Some(Section::PythonChain),
            (_, [b' ' | b'\t' | b'}' | b')' | b'C' | b'S' | b'.', ..]) => {
                CONTINUATION.is_match(line).then_some(section)
            }
            _ => None,
        }
    }

    /// The time for which an entry waits for its next line.
    pub(crate) fn wait(&self, section: Section, entry: &[u8], lines: usize) -> Duration {
        let is_plain = matches!(self, Self::StackTraces) && section == Section::Text && lines == 1;
        if is_plain && !LIKELY_START.is_match(entry) { SHORT_WAIT } else { WAIT }
    }
}

fn is_json(line: &[u8]) -> bool {
    matches!(line.trim_ascii_end(), [b'{', .., b'}'])
}
