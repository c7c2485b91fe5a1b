//! The result of an import.

use std::cmp::Ordering;
use std::ops::Range;

use tailwater_model::Timestamp;

/// The result for one tenant.
#[derive(Debug, Default)]
pub struct Report {
    /// The days of the range, oldest first.
    pub days: Vec<Day>,
    /// True if the range begins before the oldest time that the source shows.
    pub lacks_beginning: bool,
}

impl Report {
    /// Returns true if the destination is known to have as many lines as the source, on each day.
    pub fn is_complete(&self) -> bool {
        !self.lacks_beginning && self.days.iter().all(|day| day.verdict() == Verdict::Equal)
    }
}

/// The result for one day in UTC, as far as it lies in the range.
#[derive(Clone, Debug, Default)]
pub struct Day {
    /// The part of the day that was imported.
    pub span: Range<Timestamp>,
    /// The source's count.
    pub source_lines: u64,
    /// The destination's count.
    pub destination_lines: u64,
    /// Lines that the destination has refused. It may have some of them from elsewhere.
    pub refused_lines: u64,
    /// Lines that the destination's rules have dropped.
    pub dropped_lines: u64,
    /// True if the source could not return all lines.
    pub has_gap: bool,
    /// True if a server could not count all lines.
    pub is_count_partial: bool,
}

/// The judgement of a day.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// All is well.
    Equal,
    /// The destination has refused this number of lines.
    Refused(u64),
    /// The destination lacks only this number of lines, which its rules have dropped.
    Dropped(u64),
    /// The source could not return all lines.
    Gap,
    /// A server could not count all lines.
    Unknown,
    /// The destination has this many lines fewer than the source.
    Fewer(u64),
    /// The destination has this many lines more than the source.
    More(u64),
}

impl Day {
    /// The first thing that is wrong with this day.
    pub fn verdict(&self) -> Verdict {
        let difference = self.destination_lines.abs_diff(self.source_lines);

        match self.destination_lines.cmp(&self.source_lines) {
            _ if self.refused_lines > 0 => Verdict::Refused(self.refused_lines),
            _ if self.has_gap => Verdict::Gap,
            _ if self.is_count_partial => Verdict::Unknown,
            Ordering::Less if difference <= self.dropped_lines => Verdict::Dropped(difference),
            Ordering::Less => Verdict::Fewer(difference),
            Ordering::Greater => Verdict::More(difference),
            Ordering::Equal => Verdict::Equal,
        }
    }

    /// Returns true if the counts differ by the refused and dropped lines and no others.
    pub(crate) fn adds_up(&self) -> bool {
        self.source_lines.checked_sub(self.destination_lines) == Some(self.refused_lines + self.dropped_lines)
    }
}
