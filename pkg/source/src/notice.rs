//! Messages about sources, and the merging of repeated ones.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use jiff::tz::TimeZone;
use tailwater_model::Timestamp;
use tailwater_model::format::format_count;

/// A notice is repeated at most this often.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// Further notices are not merged.
const MAX_REMEMBERED: usize = 4096;

/// The meaning of a notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum NoticeKind {
    /// An input has appeared.
    Started,
    /// An input has ended.
    Ended,
    /// A change that needs no action.
    Info,
    /// A problem that does not prevent reading.
    Warning,
    /// An input cannot be read.
    Error,
    /// An unknown number of lines may be missing.
    Gap,
}

/// A message about a source.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Notice {
    /// The kind, which determines how the notice is shown and counted.
    pub kind: NoticeKind,
    /// Name of the source or input.
    pub source: String,
    /// The event, and what happens next. It may contain foreign text.
    pub text: String,
}

/// Recent notices, with the time of their last output and the repeats since.
#[derive(Default)]
pub(crate) struct Repeats(HashMap<Notice, (Instant, u64)>);

impl Repeats {
    /// Returns false if the notice is a repeat, which [`Self::take_due`] reports later.
    pub(crate) fn admit(&mut self, notice: &Notice) -> bool {
        if matches!(notice.kind, NoticeKind::Started | NoticeKind::Ended) {
            return true;
        }
        if let Some((_, repeats)) = self.0.get_mut(notice) {
            *repeats += 1;
            return false;
        }
        if self.0.len() < MAX_REMEMBERED {
            self.0.insert(notice.clone(), (Instant::now(), 0));
        }
        true
    }

    /// The summaries of repeats whose interval has passed, or of all.
    pub(crate) fn take_due(&mut self, all: bool) -> Vec<Notice> {
        let mut due = Vec::new();
        self.0.retain(|notice, (since, repeats)| {
            if !all && since.elapsed() < REPEAT_INTERVAL {
                return true;
            }
            if *repeats > 0 {
                let text = format!("{} ({})", notice.text, format_count(*repeats, "more time"));
                due.push(Notice { text, ..notice.clone() });
            }

            *since = Instant::now();
            std::mem::take(repeats) > 0
        });
        due
    }
}

/// The local time of day, with the date unless that is today.
pub(crate) fn clock_time(time: Timestamp) -> String {
    let zoned =
        jiff::Timestamp::from_nanosecond(time.nanos().into()).unwrap_or_default().to_zoned_datetime(TimeZone::system());
    zoned
        .strftime(if zoned.date() == jiff::ZonedDateTime::now().date() { "%H:%M:%S" } else { "%Y-%m-%d %H:%M:%S" })
        .to_string()
}

/// The text for a gap between two lines.
pub(crate) fn gap_text(from: Timestamp, to: Timestamp, reason: &str) -> String {
    format!("lines between {} and {} may be missing ({reason})", clock_time(from), clock_time(to))
}

/// `1st`, `12th`, `23rd`.
pub(crate) fn ordinal(number: u64) -> String {
    let suffix = match (number % 100, number % 10) {
        (11..=13, _) => "th",
        (_, 1) => "st",
        (_, 2) => "nd",
        (_, 3) => "rd",
        _ => "th",
    };
    format!("{number}{suffix}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_are_counted_and_reported_together() {
        let notice = Notice { kind: NoticeKind::Error, source: "db".into(), text: "away".into() };
        let mut repeats = Repeats::default();
        assert_eq!([(); 4].map(|()| repeats.admit(&notice)), [true, false, false, false]);
        assert_eq!(repeats.take_due(false), []);
        assert_eq!(repeats.take_due(true)[0].text, "away (3 more times)");
        assert_eq!(repeats.take_due(true), []);
        assert!(repeats.admit(&notice));
    }
}
