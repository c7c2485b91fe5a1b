//! The positions of inputs, as docs/formats/source-state.md describes them. Times are nanoseconds.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use tailwater_meaning::Format;

/// Lines arrive out of order by less than this, because the outputs are stamped independently.
const OVERLAP_NANOS: i64 = 100_000_000;
/// Further lines within the overlap are sent again on a resume, and the server counts them once.
const MAX_RECENT: usize = 250_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Position {
    /// A source has been started. Inputs without a position are read from `since` on.
    Source {
        since: Option<i64>,
    },
    File(FilePosition),
    Time(TimePosition),
    Journal(JournalPosition),
    /// The number of stored lines of a compressed file.
    Lines {
        path: String,
        inode: Inode,
        lines: u64,
        /// Takes the place of `lines`, except in the files of a job. Release 0.2.0 drops it, so
        /// `lines` has the hash of a text that is stored to its end.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        text: Option<StoredText>,
    },
}

/// The unpacked text of a compressed file, and the part of it that is stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredText {
    /// Length and hash of the whole text.
    pub(crate) content: (u64, u64),
    /// Offset of the first line that was read.
    pub(crate) first: u64,
    pub(crate) offset: u64,
}

impl Position {
    /// The path, if this is the position of a file that is followed.
    pub(super) fn file_path(&self) -> Option<&str> {
        match self {
            Self::File(file) => Some(&file.path),
            _ => None,
        }
    }
}

/// The identity of a file in its file system. The state file has it as a list of three numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "(u64, u64, i64)", into = "(u64, u64, i64)")]
pub(crate) struct Inode {
    pub(crate) device: u64,
    pub(crate) number: u64,
    /// The time of creation, or 0 if the file system does not have it.
    pub(crate) created: i64,
}

impl From<(u64, u64, i64)> for Inode {
    fn from((device, number, created): (u64, u64, i64)) -> Self {
        Self { device, number, created }
    }
}

impl From<Inode> for (u64, u64, i64) {
    fn from(inode: Inode) -> Self {
        (inode.device, inode.number, inode.created)
    }
}

/// The rule for the service of an input. An input keeps its rule, so that its queries keep working.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Naming {
    /// Dates and instances are part of the name. Positions of 0.2.0 have this rule.
    #[default]
    Verbatim,
    /// All dates and instances of a program share a name.
    Grouped,
}

/// The identity of a file, and the end of its last stored line.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FilePosition {
    /// The path before any rotation.
    pub(crate) path: String,
    pub(crate) inode: Inode,
    /// Length and hash of the first bytes.
    pub(crate) head: (usize, u64),
    /// The time at which the file was found.
    pub(crate) found: i64,
    /// Offset of the first line that was read.
    pub(crate) first: u64,
    pub(crate) offset: u64,
    /// Hash of the bytes before `offset`.
    pub(crate) mark: u64,
    /// True if the file was rotated and read to its end.
    pub(crate) ended: bool,
    /// The times of lines after `offset` that the server may have.
    pub(crate) sent: Vec<TimedRange>,
    #[serde(default)]
    pub(crate) naming: Naming,
    /// The number of lines before `offset`, if all of them were read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) lines: Option<u64>,
    /// Set by the source `pods:` before the first line of the file is sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) pod: Option<PodLabels>,
    /// Set if its lines have their own times.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) times: Option<KnownTimes>,
}

/// The facts from which the lines before `until` have got their own times. Like `sent`, it is saved
/// before they are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownTimes {
    pub(crate) format: Format,
    pub(crate) until: u64,
    /// The time of the last of those lines.
    pub(crate) latest: i64,
    pub(crate) last_write: i64,
}

impl FilePosition {
    /// A copy that has `sent` as the times of its unacknowledged lines.
    pub(crate) fn with_sent(&self, sent: Vec<TimedRange>) -> Self {
        Self { sent, path: self.path.clone(), pod: self.pod.clone(), ..*self }
    }
}

/// The facts about the log of a container that its path does not have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PodLabels {
    /// Empty if the API server has not described the pod.
    pub(crate) labels: BTreeMap<String, String>,
    /// True if its lines are left out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_excluded: bool,
}

/// Lines of a file that were read together. A line at `start + n` has the time `time + n`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TimedRange {
    pub(crate) start: u64,
    pub(crate) end: u64,
    pub(crate) time: i64,
    /// True if the next line did not continue the last entry.
    pub(crate) ends_entry: bool,
    /// True if the lines have these times although earlier lines name their own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_after_pause: bool,
}

/// The time of a line, and a hash of its output and text.
pub(crate) type SeenLine = (i64, u64);

/// The position in a log that can only be asked for by time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TimePosition {
    /// Name of the input for notices.
    pub(crate) name: String,
    /// Earlier lines were never wanted.
    pub(crate) first: i64,
    /// The greatest time seen.
    pub(crate) latest: i64,
    /// All earlier lines are known.
    pub(crate) from: i64,
    /// The known lines since `from`.
    pub(crate) recent: VecDeque<SeenLine>,
    /// The number of restarts before the run that was read last.
    pub(crate) run: Option<u64>,
    /// The same for the run of the newest line.
    pub(crate) known_run: Option<u64>,
    /// True if `run` has ended and was read to its end.
    pub(crate) ended: bool,
}

impl TimePosition {
    /// A copy that has `recent` as its known lines.
    pub(crate) fn with_recent(&self, recent: VecDeque<SeenLine>) -> Self {
        Self { name: self.name.clone(), recent, ..*self }
    }

    /// Moves `from` forward, but not past the oldest line that is still incomplete.
    pub(crate) fn advance(&mut self, incomplete: Option<i64>) {
        let overlap_start = self.latest.saturating_sub(OVERLAP_NANOS);
        let limit = overlap_start.min(incomplete.unwrap_or(i64::MAX));
        self.from = self.from.max(limit);
        self.trim();
    }

    pub(super) fn trim(&mut self) {
        let wanted = self.from..=self.latest;
        while self.recent.len() > MAX_RECENT || self.recent.front().is_some_and(|(time, _)| !wanted.contains(time)) {
            self.recent.pop_front();
        }

        if self.recent.capacity() > 1024 + 4 * self.recent.len() {
            self.recent.shrink_to_fit();
        }
    }
}

/// The last stored entry of the journal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JournalPosition {
    pub(crate) cursor: String,
    pub(crate) time: i64,
    /// The number of entries up to the cursor that have this time.
    pub(crate) count: i64,
    /// The time of the first entry that was read.
    pub(crate) first: i64,
    #[serde(default)]
    pub(crate) naming: Naming,
}
