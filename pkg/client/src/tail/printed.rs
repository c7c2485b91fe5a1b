//! The lines that a tail has printed recently, to print each line once across connections.
//!
//! Invariants:
//! * Every printed line that is not older than [`PrintedLines::resume_start`] is remembered. So a
//!   client that requests everything since then and skips the remembered lines prints each line
//!   once.
//! * A line is skipped at most as often as it has been printed.
//! * At most [`MAX_REMEMBERED`] lines are remembered. Eviction moves `resume_start` forward, at
//!   least to just after the last evicted line.
//! * Lines printed after the last resume token are remembered separately, up to the same bound. A
//!   server that receives the token sends exactly these lines again, whatever their times.
//!
//! A live tail may show fewer labels of a line than history does: Loki leaves out structured
//! metadata. So two label sets match if one contains the other.

use std::collections::BTreeMap;
use std::time::Duration;

use tailwater_model::{LabelSet, Timestamp};
use xxhash_rust::xxh3::xxh3_64;

use crate::response::LogEntry;

/// Lines that arrive later than this after the newest one can be lost in a disconnect.
const OVERLAP: Duration = Duration::from_secs(5);
const MAX_REMEMBERED: usize = 20_000;

/// The remembered lines, by time and since the last token.
#[derive(Default)]
pub(crate) struct PrintedLines {
    by_time: BTreeMap<Timestamp, Vec<PrintedLine>>,
    /// Lines in `by_time`.
    len: usize,
    /// Some lines up to this time may have been evicted.
    evicted_through: Option<Timestamp>,
    newest: Option<Timestamp>,
    /// Lines that the current connection may still repeat. Empty before the first reconnect.
    repeats: BTreeMap<Timestamp, Vec<PrintedLine>>,
    continuity: Option<Continuity>,
    has_token: bool,
    /// Lines received after the last token, repeats included.
    after_token: Vec<(Timestamp, PrintedLine)>,
    /// Lines received after the last token that did not fit into `after_token`.
    not_remembered: u64,
}

#[derive(Clone)]
struct PrintedLine {
    line_hash: u64,
    labels: LabelSet,
}

/// Evidence that a new connection has repeated a printed line, so that no line is missing in
/// between.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Continuity {
    Unproven,
    Proven,
}

/// The decision about a received line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PrintDecision {
    Print,
    /// The line is new, but the connection should have repeated older lines before it. Lines in
    /// between may be missing.
    PrintAfterGap,
    /// The line was printed by an earlier connection.
    Skip,
}

impl PrintedLines {
    /// Start of the next request, inclusive. `None` if nothing has been printed.
    pub(crate) fn resume_start(&self) -> Option<Timestamp> {
        let overlap = self.newest?.saturating_sub(OVERLAP);
        Some(match self.evicted_through {
            Some(evicted_through) => overlap.max(Timestamp(evicted_through.nanos().saturating_add(1))),
            None => overlap,
        })
    }

    /// Prepares for a new connection that repeats everything since [`PrintedLines::resume_start`].
    pub(crate) fn expect_repeats_by_time(&mut self) {
        let Some(start) = self.resume_start() else { return };
        self.repeats = self.by_time.range(start..).map(|(at, lines)| (*at, lines.clone())).collect();
        self.continuity = (!self.repeats.is_empty()).then_some(Continuity::Unproven);

        self.has_token = false;
        self.after_token = Vec::new();
        self.not_remembered = 0;
    }

    /// Notes a token that covers everything received so far.
    pub(crate) fn token_received(&mut self) {
        self.has_token = true;
        self.after_token.clear();
        self.not_remembered = 0;
    }

    /// Number of lines received after the last token.
    pub(crate) fn lines_after_token(&self) -> u64 {
        self.after_token.len() as u64 + self.not_remembered
    }

    /// Number of those lines that are not remembered, and would be printed again.
    pub(crate) fn forgotten_after_token(&self) -> u64 {
        self.not_remembered
    }

    /// Prepares for a new connection that repeats everything after the last token.
    pub(crate) fn expect_repeats_after_token(&mut self) {
        self.continuity = None;
        for (at, line) in self.after_token.drain(..) {
            self.repeats.entry(at).or_default().push(line);
        }
        self.not_remembered = 0;
    }

    /// Decides whether to print a received line, and remembers it.
    pub(crate) fn check(&mut self, entry: &LogEntry) -> PrintDecision {
        let line = PrintedLine { line_hash: xxh3_64(entry.line.as_bytes()), labels: entry.labels.clone() };

        if self.has_token {
            if self.after_token.len() < MAX_REMEMBERED {
                self.after_token.push((entry.timestamp, line.clone()));
            } else {
                self.not_remembered += 1;
            }
        }

        if self.is_repeat(entry.timestamp, &line) {
            if let Some(continuity) = &mut self.continuity {
                *continuity = Continuity::Proven;
            }
            return PrintDecision::Skip;
        }

        let follows_gap = self.continuity == Some(Continuity::Unproven) && Some(entry.timestamp) > self.newest;
        if follows_gap {
            self.continuity = Some(Continuity::Proven);
        }

        self.remember(entry.timestamp, line);
        if follows_gap { PrintDecision::PrintAfterGap } else { PrintDecision::Print }
    }

    fn is_repeat(&mut self, at: Timestamp, line: &PrintedLine) -> bool {
        let Some(candidates) = self.repeats.get_mut(&at) else { return false };
        let Some(found) = candidates.iter().position(|p| p.matches(line)) else { return false };

        candidates.swap_remove(found);
        if candidates.is_empty() {
            self.repeats.remove(&at);
        }
        true
    }

    fn remember(&mut self, at: Timestamp, line: PrintedLine) {
        self.newest = self.newest.max(Some(at));
        if self.resume_start().is_some_and(|start| at < start) {
            return;
        }

        self.by_time.entry(at).or_default().push(line);
        self.len += 1;
        self.evict();
    }

    /// Evicts the lines before the overlap, and the oldest ones above the bound.
    fn evict(&mut self) {
        while let Some(oldest) = self.by_time.first_entry() {
            let too_old = self.newest.is_some_and(|newest| *oldest.key() < newest.saturating_sub(OVERLAP));
            if !too_old && self.len <= MAX_REMEMBERED {
                break;
            }

            let (at, evicted) = oldest.remove_entry();
            self.len -= evicted.len();
            if !too_old {
                self.evicted_through = self.evicted_through.max(Some(at));
            }
        }
    }
}

impl PrintedLine {
    fn matches(&self, other: &Self) -> bool {
        self.line_hash == other.line_hash
            && (self.labels == other.labels
                || contains_all(&self.labels, &other.labels)
                || contains_all(&other.labels, &self.labels))
    }
}

/// Returns true if `larger` has every pair of `smaller`.
fn contains_all(larger: &LabelSet, smaller: &LabelSet) -> bool {
    smaller.pairs().iter().all(|p| larger.get(&p.name) == Some(&*p.value))
}

#[cfg(test)]
mod tests {
    use tailwater_model::{Category, LabelPair};

    use super::*;

    fn entry(at: i64, line: &str, labels: &[(&str, &str)]) -> LogEntry {
        let pair =
            |(n, v): &(&str, &str)| LabelPair { name: (*n).into(), value: (*v).into(), category: Category::Stream };
        LogEntry {
            timestamp: Timestamp(at),
            line: line.to_owned(),
            labels: LabelSet::from_pairs(labels.iter().map(pair).collect()),
        }
    }

    const SECOND: i64 = 1_000_000_000;

    #[test]
    fn reconnect_prints_each_entry_once() {
        let mut printed = PrintedLines::default();
        assert_eq!(printed.resume_start(), None);

        let a = entry(10 * SECOND, "a", &[]);
        let b = entry(10 * SECOND, "b", &[]);
        let c = entry(11 * SECOND, "c", &[]);
        for e in [&a, &b, &b] {
            assert_eq!(printed.check(e), PrintDecision::Print, "equal lines of a live tail are all printed");
        }
        assert_eq!(printed.resume_start(), Some(Timestamp(5 * SECOND)));
        printed.expect_repeats_by_time();
        let verdicts: Vec<_> = [&a, &b, &b, &b, &c].map(|e| printed.check(e)).into();
        assert_eq!(
            verdicts,
            [PrintDecision::Skip, PrintDecision::Skip, PrintDecision::Skip, PrintDecision::Print, PrintDecision::Print]
        );
    }

    #[test]
    fn second_reconnect_repeats_nothing() {
        let mut printed = PrintedLines::default();
        printed.check(&entry(1, "a", &[]));
        printed.expect_repeats_by_time();
        printed.expect_repeats_by_time();
        assert_eq!(printed.check(&entry(1, "a", &[])), PrintDecision::Skip);
        printed.expect_repeats_by_time();
        assert_eq!(printed.check(&entry(1, "a", &[])), PrintDecision::Skip);
        assert_eq!(printed.check(&entry(2, "b", &[])), PrintDecision::Print);
    }

    #[test]
    fn late_lines_during_disconnect_are_printed() {
        let mut printed = PrintedLines::default();
        printed.check(&entry(10 * SECOND, "new", &[]));
        printed.expect_repeats_by_time();
        assert_eq!(printed.check(&entry(8 * SECOND, "late", &[])), PrintDecision::Print);
        assert_eq!(printed.check(&entry(10 * SECOND, "new", &[])), PrintDecision::Skip);
    }

    #[test]
    fn repeats_match_despite_extra_labels() {
        let mut printed = PrintedLines::default();
        printed.check(&entry(1, "x", &[("app", "a")]));
        printed.check(&entry(1, "x", &[("app", "b")]));
        printed.expect_repeats_by_time();
        assert_eq!(printed.check(&entry(1, "x", &[("app", "a"), ("detected_level", "info")])), PrintDecision::Skip);
        assert_eq!(printed.check(&entry(1, "x", &[("app", "c")])), PrintDecision::Print);
        assert_eq!(printed.check(&entry(1, "x", &[("app", "b")])), PrintDecision::Skip);
    }

    #[test]
    fn gap_is_reported_once() {
        let mut printed = PrintedLines::default();
        printed.check(&entry(10 * SECOND, "a", &[]));
        printed.expect_repeats_by_time();
        assert_eq!(printed.check(&entry(12 * SECOND, "c", &[])), PrintDecision::PrintAfterGap);
        assert_eq!(printed.check(&entry(13 * SECOND, "d", &[])), PrintDecision::Print);
    }

    #[test]
    fn evicted_lines_are_not_requested_again() {
        let mut printed = PrintedLines::default();
        let total = MAX_REMEMBERED as i64 + 500;
        for i in 0..total {
            printed.check(&entry(SECOND + i, &i.to_string(), &[]));
        }
        assert_eq!(printed.len, MAX_REMEMBERED);
        let start = printed.resume_start().unwrap();
        assert_eq!(start, Timestamp(SECOND + 500));
        printed.expect_repeats_by_time();
        for i in 500..total {
            assert_eq!(printed.check(&entry(SECOND + i, &i.to_string(), &[])), PrintDecision::Skip, "{i}");
        }
        assert_eq!(printed.check(&entry(SECOND + total, "new", &[])), PrintDecision::Print);
    }

    #[test]
    fn lines_after_token_are_printed_once() {
        let mut printed = PrintedLines::default();
        let old = entry(20 * SECOND, "same", &[]);
        let a = entry(9 * SECOND, "a", &[]);
        let b = entry(20 * SECOND, "same", &[]);
        let c = entry(30 * SECOND, "c", &[]);

        printed.check(&old);
        printed.token_received();
        assert_eq!(printed.lines_after_token(), 0);
        // The first one is too old to be remembered by time.
        for e in [&a, &b, &b] {
            assert_eq!(printed.check(e), PrintDecision::Print);
        }
        assert_eq!(printed.lines_after_token(), 3);
        assert_eq!(printed.forgotten_after_token(), 0);

        printed.expect_repeats_after_token();
        assert_eq!(printed.check(&b), PrintDecision::Skip);
        // Another disconnect before the next token repeats the same lines.
        printed.expect_repeats_after_token();
        assert_eq!([&b, &a].map(|e| printed.check(e)), [PrintDecision::Skip, PrintDecision::Skip]);
        printed.token_received();
        // The token does not cover the second of the equal lines, which was printed before.
        printed.expect_repeats_after_token();
        let verdicts = [&c, &b, &b].map(|e| printed.check(e));
        assert_eq!(verdicts, [PrintDecision::Print, PrintDecision::Skip, PrintDecision::Print], "no gap is reported");
    }

    #[test]
    fn lines_after_token_are_bounded() {
        let mut printed = PrintedLines::default();
        printed.check(&entry(1, "x", &[]));
        assert_eq!(printed.lines_after_token(), 0, "there is no token yet");
        printed.token_received();
        for i in 0..MAX_REMEMBERED as i64 + 7 {
            printed.check(&entry(i, "x", &[]));
        }
        assert_eq!(printed.lines_after_token(), MAX_REMEMBERED as u64 + 7);
        assert_eq!(printed.forgotten_after_token(), 7);

        printed.token_received();
        assert_eq!(printed.lines_after_token(), 0);
    }

    #[test]
    fn overfull_timestamp_is_evicted_whole() {
        let mut printed = PrintedLines::default();
        for i in 0..=MAX_REMEMBERED {
            printed.check(&entry(7, &i.to_string(), &[]));
        }
        assert_eq!(printed.resume_start(), Some(Timestamp(8)));
    }
}
