//! The progress of each log, as the store knows it (docs/formats/log-record.md).
//!
//! A block that no manifest lists is harmless while its log will flush those lines again. Manifests
//! cannot tell that, because they may be the ones that were lost or put back. The record is also
//! the store's half of a log's [ties](crate::ties).
//!
//! Invariant: the catalog has listed or held all lines up to a checkpoint before it is recorded.

use serde::{Deserialize, Serialize};
use tailwater_model::{LogId, Seq, Timestamp};

use crate::objects::Objects;
use crate::record::{self, Stored};
use crate::{Error, ErrorKind};

/// Folder of the records. No tenant's folder begins with a dot.
pub(crate) const FOLDER: &str = ".logs";

/// Content of a record. Replicas raise `flushed` and its time, and only a log's own folder changes
/// the rest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct LogRecord {
    /// The highest flush checkpoint of any copy of the log.
    pub(crate) flushed: Seq,
    /// No batch up to `flushed` was accepted after this time, in nanoseconds. Release 0.4.0 drops
    /// the field when it writes the record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) accepted_until: Option<i64>,
    /// The flush checkpoint of the folder, which has verified that this store has all before it.
    #[serde(default)]
    pub(crate) confirmed: Seq,
    /// A batch that the log has accepted. It may have later ones.
    #[serde(default)]
    pub(crate) head: Seq,
    /// The latest timestamp of the unflushed lines at the last change, in nanoseconds. A loss of
    /// the log reaches that far, whatever the clock and the limits are by then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) latest_line: Option<i64>,
    /// The last run that has continued the log.
    pub(crate) run: Option<RunId>,
    /// The last batch before that run.
    #[serde(default)]
    pub(crate) base: Seq,
    /// Grows with every change by the folder.
    #[serde(default)]
    pub(crate) revision: u64,
}

/// The batches of a log that the store has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlushedBatches {
    /// The flush checkpoint.
    pub through: Seq,
    /// None of them was accepted after this time, by the clock of the log's owner.
    pub accepted_until: Timestamp,
}

impl LogRecord {
    /// Returns the record with a flush checkpoint, unless it has a later one.
    pub(crate) fn after_flush(self, flushed: FlushedBatches) -> Self {
        if flushed.through <= self.flushed {
            return self;
        }
        // The clock may have been set back since an earlier flush.
        let accepted_until = self.accepted_until.max(Some(flushed.accepted_until.nanos()));
        Self { flushed: flushed.through, accepted_until, ..self }
    }
}

/// Identifier of one start of a server on a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct RunId(LogId);

impl RunId {
    pub(crate) fn generate() -> Self {
        Self(LogId::generate())
    }
}

pub(crate) fn path(log: LogId) -> String {
    format!("{FOLDER}/{log}.json")
}

/// Returns the record of a log; `None` if the store has no readable one.
///
/// # Errors
/// The store is unavailable.
pub(crate) async fn read(objects: &Objects, log: LogId) -> Result<Option<LogRecord>, Error> {
    match record::read(objects, &path(log)).await {
        Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Refused) => Ok(None),
        read => read,
    }
}

/// Returns the batch up to which the store is known to have a log.
///
/// # Errors
/// The store is unavailable.
pub async fn read_flushed(objects: &Objects, log: LogId) -> Result<Seq, Error> {
    Ok(read(objects, log).await?.unwrap_or_default().flushed)
}

/// Returns the flushed batches of a log; `None` if the store does not know when they were accepted.
///
/// # Errors
/// The store is unavailable.
pub async fn read_dated(objects: &Objects, log: LogId) -> Result<Option<FlushedBatches>, Error> {
    let record = read(objects, log).await?.unwrap_or_default();
    Ok(record.accepted_until.map(|time| FlushedBatches { through: record.flushed, accepted_until: Timestamp(time) }))
}

/// Adds to the record of a log, if it has one, that it has accepted a batch.
///
/// # Errors
/// The store is unavailable.
pub(crate) async fn raise_head(objects: &Objects, log: LogId, head: Seq) -> Result<(), Error> {
    let path = path(log);
    let updated = record::update(objects, &path, |stored: Stored<LogRecord>| match stored {
        Stored::Valid(record) if record.head < head => Some(LogRecord { head, ..record }),
        _ => None,
    });
    was_taken(updated.await).map(drop)
}

/// Records the checkpoint of a log, unless the store has a later one.
///
/// # Errors
/// The store is unavailable.
pub async fn advance(objects: &Objects, log: LogId, flushed: FlushedBatches) -> Result<(), Error> {
    let path = path(log);
    let updated = record::update(objects, &path, |stored: Stored<LogRecord>| match stored {
        Stored::Valid(record) => (record.flushed < flushed.through).then(|| record.after_flush(flushed)),
        Stored::Absent | Stored::Damaged => Some(LogRecord::default().after_flush(flushed)),
    });
    was_taken(updated.await).map(drop)
}

/// Returns false if the store has declined a request for a record, which must not stop flushes. A
/// policy may predate these objects, and a full disk only gets room if the log is trimmed.
pub(crate) fn was_taken(result: Result<(), Error>) -> Result<bool, Error> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::Refused | ErrorKind::Full) => {
            tracing::debug!(%error, "the store does not keep its record of a WAL");
            Ok(false)
        }
        result => result.map(|()| true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::Options;

    const LOG: LogId = LogId::from_u128(1);

    fn flushed(through: u64, accepted_until: i64) -> FlushedBatches {
        FlushedBatches { through: Seq::new(through), accepted_until: Timestamp(accepted_until) }
    }

    #[tokio::test]
    async fn time_covers_all_flushes_although_the_clock_was_set_back() {
        let objects = Objects::open("memory:", &Options::default()).unwrap();
        for flush in [flushed(3, 900), flushed(5, 100), flushed(4, 2000)] {
            advance(&objects, LOG, flush).await.unwrap();
        }
        assert_eq!(read_dated(&objects, LOG).await.unwrap(), Some(flushed(5, 900)));
    }

    #[tokio::test]
    async fn record_of_an_earlier_release_has_no_time() {
        let objects = Objects::open("memory:", &Options::default()).unwrap();
        objects.put(&path(LOG), vec![r#"{"version":1,"flushed":7}"#.into()]).await.unwrap();
        assert_eq!(read_dated(&objects, LOG).await.unwrap(), None);
    }
}
