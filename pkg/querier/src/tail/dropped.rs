//! The items of `dropped_entries` that report lines which the server could not read.

use tailwater_model::{LabelSet, Labels, LogId, Seq, Timestamp};
use tailwater_wire::frame::Dropped;

use super::catch_up::{LOG_GONE, LostRange};

/// Returns the notice about lines that cannot be delivered: their range, number if known, and the
/// reason.
pub(crate) fn lost_notice(lost: &LostRange, now: Timestamp) -> Dropped {
    let mut pairs: Vec<(Box<str>, Box<str>)> = vec![
        ("after".into(), lost.after.to_string().into()),
        ("log".into(), lost.source_key.log.to_string().into()),
        ("reason".into(), lost.reason.into()),
    ];
    pairs.extend(lost.through.map(|through| ("through".into(), through.to_string().into())));
    pairs.extend((lost.lines > 0).then(|| ("dropped_lines".into(), lost.lines.to_string().into())));
    Dropped { timestamp: now, labels: LabelSet::from(&Labels::from_pairs(pairs)) }
}

/// Returns the notice that any lines of a log after a batch may be lost.
pub(crate) fn gone_notice(log: LogId, after: Seq, now: Timestamp) -> Dropped {
    let pairs: Vec<(Box<str>, Box<str>)> = vec![
        ("after".into(), after.to_string().into()),
        ("log".into(), log.to_string().into()),
        ("reason".into(), LOG_GONE.into()),
    ];
    Dropped { timestamp: now, labels: LabelSet::from(&Labels::from_pairs(pairs)) }
}

/// Returns the notice about lines trimmed from a log before they were read.
pub(crate) fn trimmed_notice(lines: u64, now: Timestamp) -> Dropped {
    dropped_notice(lines, "log_trimmed", now)
}

/// Returns a notice in Loki's format of dropped entries. 0 lines stand for an unknown number.
pub(crate) fn dropped_notice(lines: u64, reason: &str, now: Timestamp) -> Dropped {
    let mut pairs = vec![("reason".into(), reason.into())];
    pairs.extend((lines > 0).then(|| ("dropped_lines".into(), lines.to_string().into())));
    Dropped { timestamp: now, labels: LabelSet::from(&Labels::from_pairs(pairs)) }
}
