//! Learns where the times of an input stand, and refuses those that stand elsewhere.
//!
//! A time in a known layout counts. Inputs also mix or change their formats, so another layout is
//! learned if it looks like a header and continues the input's times, or if several lines in a row
//! have it.

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::completion::{MAX_DISORDER, MAX_ZONE_ERROR};
use super::date::DateOrder;
use super::place::{Candidate, Trust};
use crate::level;

/// Lines in a row that show a new layout.
const PROOF_LINES: u32 = 3;
/// The same if it is [`Trust::Low`].
const LOW_TRUST_PROOF_LINES: u32 = 8;
/// The same if its times go back, as those of joined files and of printed tables do.
const BACKWARD_PROOF_LINES: u32 = 500;
/// A line with whole seconds seems this much older than the line before it.
const MAX_ROUNDING: SignedDuration = SignedDuration::from_secs(1);

/// The way in which an input writes its times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Format {
    /// Digests of places and forms, the last learned first. Unused ones are 0.
    layouts: [u32; 4],
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) date_order: Option<DateOrder>,
}

impl Format {
    pub(super) fn learn(&mut self, layout: u32) {
        if !self.layouts.contains(&layout) {
            self.layouts.rotate_right(1);
            self.layouts[0] = layout;
        }
    }

    pub(super) fn is_known(&self) -> bool {
        self.layouts[0] != 0
    }
}

/// A time, beside those that are known.
#[derive(Clone, Copy)]
pub(super) struct Step {
    pub(super) previous: Option<Timestamp>,
    pub(super) time: Timestamp,
    pub(super) last_write: Timestamp,
}

impl Step {
    fn goes_back(self, by: SignedDuration) -> bool {
        self.previous.is_some_and(|previous| previous.duration_since(self.time) > by)
    }

    /// Returns true if the time directly follows the previous one, or is that of the last write.
    fn is_close(self) -> bool {
        let mut known = self.previous.into_iter().chain([self.last_write]);
        !self.goes_back(MAX_ROUNDING) && known.any(|known| self.time.duration_since(known).abs() <= MAX_DISORDER)
    }

    /// Returns true if it would take an input that has reached its last day back to an earlier one.
    fn leaves_the_present(self) -> bool {
        self.goes_back(MAX_ZONE_ERROR)
            && self.previous.is_some_and(|previous| self.last_write.duration_since(previous) <= MAX_ZONE_ERROR)
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Learner {
    pub(super) format: Format,
    /// The unknown layout of the last lines, and their number.
    repeated: u32,
    repeats: u32,
    /// True if a line since the last time has announced data: `rejected rows:`.
    is_in_data: bool,
    /// True if a line has had a level and no time, before any had a time.
    has_entries_without_time: bool,
}

impl Learner {
    pub(super) fn new(format: Format) -> Self {
        Self { format, ..Self::default() }
    }

    /// Returns true if the candidate is the time of its line.
    pub(super) fn accepts(&mut self, candidate: &Candidate<'_>, step: Step) -> bool {
        if self.format.layouts.contains(&candidate.layout) {
            self.repeats = 0;
            let may_be_data = self.is_in_data || (candidate.is_indented() && !candidate.is_field());
            return !(may_be_data && step.goes_back(MAX_DISORDER)) || candidate.has_full_header();
        }

        self.repeats = if self.repeated == candidate.layout { self.repeats.saturating_add(1) } else { 1 };
        self.repeated = candidate.layout;
        let is_learned = self.repeats >= self.lines_of_proof(candidate, step);
        if is_learned {
            self.format.learn(candidate.layout);
        }
        is_learned
    }

    /// Returns the number of lines in a row that must have an unknown layout.
    fn lines_of_proof(&self, candidate: &Candidate<'_>, step: Step) -> u32 {
        let trust = match candidate.trust {
            Trust::Medium if !candidate.is_indented() && step.is_close() && candidate.has_full_header() => Trust::High,
            trust => trust,
        };
        if trust == Trust::High && step.is_close() {
            return 1;
        }

        if !self.format.is_known() {
            return match trust {
                Trust::Low => LOW_TRUST_PROOF_LINES,
                Trust::High if candidate.has_full_header() => 1,
                _ if self.is_in_data && self.has_entries_without_time => BACKWARD_PROOF_LINES,
                Trust::Medium if self.is_in_data || self.has_entries_without_time => PROOF_LINES,
                _ => 1,
            };
        }

        let is_ahead = step.time.duration_since(step.last_write) > MAX_ZONE_ERROR;
        let has_date = candidate.written.has_date();
        let is_entry = trust == Trust::High && candidate.has_full_header();
        match trust {
            _ if is_ahead => BACKWARD_PROOF_LINES,
            _ if is_entry && has_date && !step.goes_back(MAX_ROUNDING) => 1,
            _ if self.is_in_data => BACKWARD_PROOF_LINES,
            _ if step.leaves_the_present() => {
                if is_entry {
                    PROOF_LINES
                } else {
                    BACKWARD_PROOF_LINES
                }
            }
            _ if is_entry => 1,
            // A bare clock that is far from the other times may be a stopwatch.
            _ if !has_date && !step.is_close() && !candidate.has_full_header() => BACKWARD_PROOF_LINES,
            Trust::High if !step.goes_back(MAX_DISORDER) => 1,
            Trust::High => PROOF_LINES,
            Trust::Medium if !candidate.is_indented() && !step.goes_back(MAX_ZONE_ERROR) => PROOF_LINES,
            _ => BACKWARD_PROOF_LINES,
        }
    }

    /// Notes a line that offers no time.
    pub(super) fn pass(&mut self, line: &[u8]) {
        self.repeats = 0;
        if !self.format.is_known()
            && !self.has_entries_without_time
            && !line.first().is_some_and(u8::is_ascii_whitespace)
        {
            self.has_entries_without_time = level::in_header(line).is_some();
        }
    }

    /// Notes the end of any line.
    pub(super) fn end_line(&mut self, line: &[u8], has_time: bool) {
        let announces_data = matches!(line.trim_ascii_end(), [b'!'..=u8::MAX, _, .., b':' | b'{' | b'[']);
        self.is_in_data = announces_data || (self.is_in_data && !has_time);
    }
}
