//! The comparison of an open log with its record in the store.

use tailwater_model::{LogId, Seq};

use super::{Tie, Ties};
use crate::Error;
use crate::log_record::{self, FlushedBatches, LogRecord, was_taken};
use crate::record::{self, Stored};

/// The positions of a log in the data folder.
#[derive(Clone, Copy, Debug)]
pub struct LogProgress {
    /// The last batch that any reader or replica may have.
    pub last: Seq,
    /// An accepted batch that the store should know of.
    pub noted: Seq,
    /// The batches that blocks have.
    pub flushed: FlushedBatches,
    /// The latest timestamp of the lines after them, in nanoseconds.
    pub latest_line: Option<i64>,
}

/// The result of comparing a log with the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Neither has gone back.
    Current,
    /// The store has gone back, or is another one.
    StoreBehind,
    /// The log has gone on elsewhere, and this copy is a beginning of it.
    Outdated,
    /// The log has gone on elsewhere, and this copy may have other lines at the same positions.
    Forked,
}

impl Tie {
    /// Compares a copy of the log that ends at `last` with the record.
    pub(super) fn judge(&self, stored: Option<LogRecord>, last: Seq) -> Verdict {
        let record = stored.unwrap_or_default();
        // Another run with the same revision is the one that a failed claim was to replace.
        let is_taken = self.run.is_some() && record.run != self.run && record.revision > self.revision;
        let is_behind = record.revision < self.revision || record.confirmed < self.confirmed;

        if self.fork.is_some() || (is_taken && last > record.base) {
            Verdict::Forked
        } else if self.store.is_some() && is_behind {
            Verdict::StoreBehind
        } else if is_taken || last < record.head.max(record.flushed).max(self.acknowledged) {
            Verdict::Outdated
        } else {
            Verdict::Current
        }
    }

    /// Returns the record after some progress; `None` if it says all that already.
    fn updated(&self, before: LogRecord, progress: LogProgress) -> Option<LogRecord> {
        let mut record = LogRecord {
            confirmed: before.confirmed.max(progress.flushed.through),
            head: before.head.max(progress.noted),
            ..before.after_flush(progress.flushed)
        };
        let is_behind = before.revision < self.revision || before.revision == 0;
        if self.run.is_some() && before.run != self.run {
            record.run = self.run;
            record.base = progress.last;
        }

        let revision = before.revision.max(self.revision).saturating_add(1);
        let latest_line = progress.latest_line.or(before.latest_line).filter(|_| record.head > record.flushed);
        (is_behind || record != before).then_some(LogRecord { latest_line, revision, ..record })
    }
}

impl Ties {
    /// Returns true if the store confirms a log that ends at `last`. This only reads, so it also
    /// works while the store takes no writes.
    ///
    /// # Errors
    /// The record cannot be read.
    pub async fn is_current(&self, log: LogId, last: Seq) -> Result<bool, Error> {
        let tie = self.tie(log);
        let stored = record::read(self.identity.objects(), &log_record::path(log)).await?;
        Ok(tie.judge(stored, last) == Verdict::Current)
    }

    /// Compares a log with the store, and records its progress if it is [`Verdict::Current`]. Calls
    /// for one log must not overlap. `progress` is asked after the record is read, because replicas
    /// may flush later batches meanwhile.
    ///
    /// # Errors
    /// The store is unavailable.
    pub async fn compare(&self, log: LogId, progress: impl Fn() -> LogProgress) -> Result<Verdict, Error> {
        let tie = self.tie(log);
        // A record that is refused, damaged or of a newer version contradicts nothing.
        let mut verdict = if tie.fork.is_some() { Verdict::Forked } else { Verdict::Current };
        let mut current = None;

        let path = log_record::path(log);
        let updated = record::update(self.identity.objects(), &path, |stored: Stored<LogRecord>| {
            let progress = progress();
            let record = if let Stored::Valid(record) = stored { Some(record) } else { None };
            if !matches!(stored, Stored::Damaged) {
                verdict = tie.judge(record, progress.last);
            }
            let next = tie.updated(record.unwrap_or_default(), progress).filter(|_| verdict == Verdict::Current);
            current = next.or(record);
            next
        });

        if was_taken(Box::pin(updated).await)?
            && let Some(record) = current.filter(|_| verdict == Verdict::Current)
            && (tie.revision != record.revision || tie.store != self.identity.known())
        {
            self.note_recorded(log, record).await;
        }
        Ok(verdict)
    }

    pub(super) async fn note_recorded(&self, log: LogId, record: LogRecord) {
        let LogRecord { revision, confirmed, .. } = record;
        let store = self.identity.known();
        self.edit_tie(log, |tie| *tie = Tie { store, revision, confirmed, ..*tie }).await;
    }
}

#[cfg(test)]
mod tests {
    use tailwater_model::StoreId;

    use super::*;
    use crate::log_record::RunId;

    #[test]
    fn verdict_names_the_side_that_has_gone_back() {
        let run = Some(RunId::generate());
        let other_run = Some(RunId::generate());
        let flushed = Seq::new(5);
        let last = Seq::new(8);
        let tie = Tie { run, store: Some(StoreId::generate()), revision: 3, confirmed: flushed, ..Tie::default() };
        let same =
            LogRecord { flushed, confirmed: flushed, head: Seq::new(6), run, revision: 3, ..LogRecord::default() };

        let cases = [
            ("unchanged", same, Verdict::Current),
            ("a crash before the folder was saved", LogRecord { revision: 4, ..same }, Verdict::Current),
            ("a claim that has failed", LogRecord { run: other_run, ..same }, Verdict::Current),
            ("a replica has flushed", LogRecord { flushed: last, ..same }, Verdict::Current),
            ("an older store", LogRecord { revision: 2, ..same }, Verdict::StoreBehind),
            (
                "a replica has flushed into an empty store",
                LogRecord { flushed: last, ..LogRecord::default() },
                Verdict::StoreBehind,
            ),
            ("later pushes", LogRecord { head: Seq::new(9), revision: 4, ..same }, Verdict::Outdated),
            ("a later run", LogRecord { run: other_run, base: last, revision: 4, ..same }, Verdict::Outdated),
            ("a run on an earlier copy", LogRecord { run: other_run, revision: 4, ..same }, Verdict::Forked),
        ];
        for (name, record, expected) in cases {
            assert_eq!(tie.judge(Some(record), last), expected, "{name}");
        }
        assert_eq!(tie.judge(None, last), Verdict::StoreBehind);
        assert_eq!(Tie::default().judge(None, last), Verdict::Current, "the log of an earlier release");
    }
}
