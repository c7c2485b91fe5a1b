//! The flush checkpoint of each log, as the store knows it (docs/formats/log-record.md).
//!
//! A block that no manifest lists is harmless while its log will flush those lines again. Manifests
//! cannot tell that, because they may be the ones that were lost or put back.
//!
//! Invariant: the catalog has listed or held all lines up to a checkpoint before it is recorded.

use serde::{Deserialize, Serialize};
use tailwater_model::{LogId, Seq};

use crate::objects::Objects;
use crate::record::{self, Stored};
use crate::{Error, ErrorKind};

/// Beginning of the paths of the records. No tenant's folder begins with a dot.
pub(crate) const PREFIX: &str = ".logs/";

#[derive(Deserialize, Serialize)]
struct LogRecord {
    flushed: Seq,
}

fn path(log: LogId) -> String {
    format!("{PREFIX}{log}.json")
}

/// Returns the checkpoint of a log; `None` if the store has no readable record of it.
///
/// # Errors
/// The store is unavailable.
pub(crate) async fn flushed(objects: &Objects, log: LogId) -> Result<Option<Seq>, Error> {
    match record::read::<LogRecord>(objects, &path(log)).await {
        Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Refused) => Ok(None),
        read => Ok(read?.map(|record| record.flushed)),
    }
}

/// Records the checkpoint of a log, unless the store has a later one.
///
/// # Errors
/// The store is unavailable. A refusal is no error, because a policy may predate these objects.
/// Neither is a full disk, which only gets room if the flush ends and the log is trimmed.
pub async fn advance(objects: &Objects, log: LogId, flushed: Seq) -> Result<(), Error> {
    let path = path(log);
    let updated = record::update(objects, &path, |stored: Stored<LogRecord>| match stored {
        Stored::Valid(record) if record.flushed >= flushed => None,
        _ => Some(LogRecord { flushed }),
    });
    match updated.await {
        Err(error) if matches!(error.kind(), ErrorKind::Refused | ErrorKind::Full) => {
            tracing::debug!(%error, "the store does not record up to where the log is in blocks");
            Ok(())
        }
        updated => updated,
    }
}
