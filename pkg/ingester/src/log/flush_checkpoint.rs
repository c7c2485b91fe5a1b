//! The flush checkpoint, stored in a small file in the folder of the write-ahead log.
//!
//! The file is text: a title, the log's ID, the sequence number and a checksum. It is replaced as a
//! whole. Its loss is harmless, because the flusher also reads the manifests of the catalog.
//! Therefore it is not synced, and an invalid file counts as missing. A log whose file has a newer
//! version is refused.
//!
//! The stored number stays before held lines. A release that does not know held blocks then flushes
//! them from the log, as far as the log has them.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use tailwater_model::{AtomicSeq, LogId, Seq};
use tailwater_private::files::{Durability, Replacement};
use tailwater_store::{Error, wal};

const FILE_NAME: &str = "covered";

const TITLE: &str = "tailwater covered 1";

/// Last sequence number up to which all entries of the log are in blocks.
#[derive(Debug)]
pub(super) struct FlushCheckpoint {
    dir: PathBuf,
    log: LogId,
    seq: AtomicSeq,
    /// Stored number, if the log was trimmed beyond it. Lines after it may be held.
    pub(super) before_trimmed: Option<Seq>,
    write_lock: Mutex<()>,
}

impl FlushCheckpoint {
    /// Reads the stored checkpoint of a log. The result is at least `min`; a stored number above
    /// `max` is ignored.
    pub(super) fn open(dir: PathBuf, log: LogId, (min, max): (Seq, Seq)) -> Self {
        let text = std::fs::read_to_string(dir.join(FILE_NAME)).unwrap_or_default();
        let stored = parse(&text, log).filter(|seq| *seq <= max).unwrap_or_default();
        let before_trimmed = (stored < min).then_some(stored);
        Self { dir, log, seq: AtomicSeq::new(stored.max(min)), before_trimmed, write_lock: Mutex::default() }
    }

    pub(super) fn get(&self) -> Seq {
        self.seq.load(Ordering::Acquire)
    }

    /// Advances the checkpoint, and stores it up to `before_held`. Never moves it back.
    pub(super) fn advance(&self, seq: Seq, before_held: Seq) {
        let _guard = self.write_lock.lock();
        if self.seq.fetch_max(seq, Ordering::AcqRel) >= seq {
            return;
        }

        let text = print(seq.min(before_held), self.log);
        if let Err(error) = Replacement::new(&self.dir.join(FILE_NAME), Durability::Unsynced).write(text) {
            tracing::debug!(%error, "cannot save the WAL's flush checkpoint");
        }
    }
}

/// Reads the flush checkpoint that is stored in a log's folder; [`Seq::BEGINNING`] if none is.
pub(crate) fn stored_checkpoint(dir: &Path, log: LogId) -> Seq {
    FlushCheckpoint::open(dir.to_owned(), log, (Seq::BEGINNING, Seq::MAX)).get()
}

/// Refuses the folder of a log if a newer version wrote its flush checkpoint.
pub(crate) fn check_checkpoint_version(dir: &Path) -> Result<(), Error> {
    let path = dir.join(FILE_NAME);
    let is_intact = |text: &str| {
        let log = text.lines().nth(1).and_then(|line| line.strip_prefix("log ")?.parse().ok());
        log.and_then(|log| parse(text, log)).is_some()
    };
    match wal::newer_version(&std::fs::read(&path).unwrap_or_default(), TITLE, is_intact) {
        Some(version) => Err(Error::newer(path.display().to_string(), format!("version {version}"))),
        None => Ok(()),
    }
}

fn print(seq: Seq, log: LogId) -> String {
    let text = format!("{TITLE}\nlog {log}\nseq {seq}\n");
    let sum = xxhash_rust::xxh3::xxh3_64(text.as_bytes());
    format!("{text}xxh3 {sum:016x}\n")
}

fn parse(text: &str, log: LogId) -> Option<Seq> {
    let seq = text.lines().nth(2)?.strip_prefix("seq ")?.parse().map(Seq::new).ok()?;
    (text == print(seq, log)).then_some(seq)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoint_is_stored_and_invalid_files_are_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let log = LogId::generate();
        let open = |log, max| FlushCheckpoint::open(dir.path().to_owned(), log, (Seq::new(2), Seq::new(max))).get();
        assert_eq!(open(log, 100), Seq::new(2));
        let checkpoint = FlushCheckpoint::open(dir.path().to_owned(), log, (Seq::new(2), Seq::new(100)));
        checkpoint.advance(Seq::new(50), Seq::MAX);
        checkpoint.advance(Seq::new(40), Seq::MAX);
        assert_eq!(checkpoint.get(), Seq::new(50));
        assert_eq!(open(log, 100), Seq::new(50));
        assert_eq!(open(log, 49), Seq::new(2), "a number that was never assigned");
        assert_eq!(open(LogId::generate(), 100), Seq::new(2), "another log");
        let file = dir.path().join(FILE_NAME);
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&file, text.replace("50", "51")).unwrap();
        assert_eq!(open(log, 100), Seq::new(2));
    }
}
