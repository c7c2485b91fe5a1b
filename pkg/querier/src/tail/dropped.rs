//! The items of `dropped_entries` that report lines which the server could not read.

use tailwater_model::{LabelSet, Labels, LogId, Seq, Timestamp};
use tailwater_wire::frame::Dropped;
use tailwater_wire::log::GapCause;

use crate::HoleCause;
use crate::cursor::Gap;

/// Reason of losses in a log that has responded, or in blocks. The label `cause` tells more.
const LOG_TRIMMED: &str = "log_trimmed";

/// Reason of losses in a log that does not respond.
const LOG_AWAY: &str = "log_away";

/// Reason of losses in a log that was given up or has vanished.
const LOG_GONE: &str = "log_gone";

/// Reason that stands for the notices of an incomplete history, where a client has chosen none.
pub(crate) const HISTORY_UNREADABLE: &str = "log_history_unreadable";

/// Reason of lines that `not in` has skipped. The label `cause` tells more.
const UNDECIDED: &str = "undecided";

/// Returns the notice about a gap: its range, its cause, and the number of lines if known.
pub(crate) fn gap_notice(gap: &Gap, now: Timestamp) -> Dropped {
    let reason = if gap.cause == GapCause::Unreachable { LOG_AWAY } else { LOG_TRIMMED };
    let mut pairs: Vec<(Box<str>, Box<str>)> = vec![
        ("after".into(), gap.range.after.to_string().into()),
        ("cause".into(), gap.cause.as_str().into()),
        ("log".into(), gap.log.to_string().into()),
        ("reason".into(), reason.into()),
    ];
    if gap.range.through < Seq::MAX {
        pairs.push(("through".into(), gap.range.through.to_string().into()));
    }
    if let Some(lines) = gap.lines {
        pairs.push(("dropped_lines".into(), lines.to_string().into()));
    }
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
    dropped_notice(lines, LOG_TRIMMED, now)
}

/// Returns the notice about gaps that were too many to remember.
pub(crate) fn unknown_gaps_notice(now: Timestamp) -> Dropped {
    let pairs: Vec<(Box<str>, Box<str>)> =
        vec![("cause".into(), GapCause::Unknown.as_str().into()), ("reason".into(), LOG_TRIMMED.into())];
    Dropped { timestamp: now, labels: LabelSet::from(&Labels::from_pairs(pairs)) }
}

/// Returns the notice about lines that `not in` cannot decide.
pub(crate) fn undecided_notice(lines: u64, cause: HoleCause, now: Timestamp) -> Dropped {
    let pairs: Vec<(Box<str>, Box<str>)> = vec![
        ("cause".into(), cause.name().into()),
        ("dropped_lines".into(), lines.to_string().into()),
        ("reason".into(), UNDECIDED.into()),
    ];
    Dropped { timestamp: now, labels: LabelSet::from(&Labels::from_pairs(pairs)) }
}

/// Returns a notice in Loki's format of dropped entries. 0 lines stand for an unknown number.
pub(crate) fn dropped_notice(lines: u64, reason: &str, now: Timestamp) -> Dropped {
    let mut pairs = vec![("reason".into(), reason.into())];
    pairs.extend((lines > 0).then(|| ("dropped_lines".into(), lines.to_string().into())));
    Dropped { timestamp: now, labels: LabelSet::from(&Labels::from_pairs(pairs)) }
}
