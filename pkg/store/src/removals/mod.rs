//! The records of lines that have left the store on purpose (docs/formats/removals.md). Blocks do
//! not show that, but reads by position, audits and backups must tell a removal from a loss.
//!
//! This file keeps `.removals`, which has times for the whole store. [`history`] keeps the reasons,
//! and [`batches`] the positions.
//!
//! Invariants:
//! * A removal is recorded before it takes effect, so a reader looks here after reading blocks.
//! * The recorded times never decrease.

mod batches;
mod history;
mod memory;
mod readers;
mod reasons;
mod retention;
mod retention_clock;

use serde::{Deserialize, Serialize};
use tailwater_model::Timestamp;

pub(crate) use self::history::{Removal, record_reasons, removed_batches};
pub use self::history::{expired_times, record_unflushed_deletions};
pub use self::memory::RemovalMemory;
pub(crate) use self::memory::RemovalNews;
pub use self::readers::RemovalCheck;
pub(crate) use self::reasons::Reasons;
pub use self::reasons::{LeftOut, LineFilter, LineRules, Policy};
pub(crate) use self::retention::DayRetention;
pub use self::retention::{Retention, StreamRule};
pub(crate) use self::retention_clock::RETENTION_TIME_PATH;
pub use self::retention_clock::RetentionClock;
use crate::objects::Objects;
use crate::record::{self, Stored};
use crate::{Error, ErrorKind};

/// Path of the record. No tenant's folder begins with a dot, so earlier releases ignore it.
pub(crate) const REMOVALS_PATH: &str = ".removals";

/// Content of `.removals`. Times are in nanoseconds.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
struct Document {
    accepted_until: i64,
    /// Release 0.3.0 drops this field when it writes the object, which is how it is noticed.
    unrecorded: Option<Unrecorded>,
    #[serde(skip_serializing_if = "Option::is_none")]
    losses_accepted_at: Option<i64>,
}

/// The removals of a release that recorded no reasons. Times are in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Unrecorded {
    /// No block that it has removed was created after this time.
    pub(crate) until: i64,
    /// It has not run after this time.
    pub(crate) noted_at: i64,
}

/// The times that readers, audits and backups need.
pub(crate) struct RemovalTimes {
    pub(crate) unrecorded: Unrecorded,
    /// All removals so far. It replaces `unrecorded` while an earlier release still runs.
    pub(crate) all: Unrecorded,
    /// The last time at which an operator accepted all known losses, in nanoseconds.
    pub(crate) losses_accepted_at: Option<i64>,
}

impl RemovalTimes {
    /// The times of a record that cannot be read.
    pub(crate) fn unknown() -> Self {
        let unrecorded = Unrecorded { until: i64::MAX, noted_at: 0 };
        Self { unrecorded, all: unrecorded, losses_accepted_at: None }
    }
}

impl Document {
    /// The content that a missing object stands for.
    fn empty() -> Self {
        Self { accepted_until: i64::MIN, unrecorded: Some(Unrecorded::default()), losses_accepted_at: None }
    }

    /// Takes all removals so far for unrecorded ones.
    fn all_unrecorded(&self, now: Timestamp) -> Unrecorded {
        Unrecorded { until: self.accepted_until, noted_at: now.nanos() }
    }
}

async fn read(objects: &Objects) -> Result<Document, Error> {
    Ok(record::read(objects, REMOVALS_PATH).await?.unwrap_or_else(Document::empty))
}

/// Returns a time after which no removed line was accepted.
#[cfg(test)]
pub(crate) async fn accepted_until(objects: &Objects) -> Result<Timestamp, Error> {
    Ok(Timestamp(read(objects).await?.accepted_until))
}

/// An unreadable record makes a repair list nothing unasked, and a backup keep all.
///
/// # Errors
/// The store fails.
pub(crate) async fn read_times(objects: &Objects) -> Result<RemovalTimes, Error> {
    let document = match read(objects).await {
        Err(error) if error.kind() == ErrorKind::Corrupt => {
            Document { unrecorded: Some(Unrecorded { until: i64::MAX, noted_at: 0 }), ..Document::empty() }
        }
        read => read?,
    };
    let all = document.all_unrecorded(Timestamp::MAX);
    Ok(RemovalTimes {
        unrecorded: document.unrecorded.unwrap_or(all),
        all,
        losses_accepted_at: document.losses_accepted_at,
    })
}

/// Records that lines are about to be removed, all of which were accepted until a time.
///
/// # Errors
/// The store fails. The lines must then stay.
pub(crate) async fn record(objects: &Objects, accepted_until: Timestamp, now: Timestamp) -> Result<(), Error> {
    update(objects, now, |document| document.accepted_until = document.accepted_until.max(accepted_until.nanos())).await
}

/// Records that an operator has accepted all known losses, including those that backups report.
///
/// # Errors
/// The store fails.
pub async fn record_acceptance(objects: &Objects, now: Timestamp) -> Result<(), Error> {
    update(objects, now, |document| document.losses_accepted_at = document.losses_accepted_at.max(Some(now.nanos())))
        .await
}

/// Notes that all further removals of a starting server have their reasons recorded.
///
/// An earlier release leaves the record untouched while its time is late enough. So the server must
/// tell whether such a release has used its data folder last.
///
/// # Errors
/// The store fails.
pub(crate) async fn record_start(
    objects: &Objects,
    follows_earlier_release: bool,
    now: Timestamp,
) -> Result<(), Error> {
    record::update(objects, REMOVALS_PATH, |stored: Stored<Document>| match stored {
        Stored::Valid(document) if follows_earlier_release || document.unrecorded.is_none() => {
            Some(Document { unrecorded: Some(document.all_unrecorded(now)), ..document })
        }
        _ => None,
    })
    .await
}

/// A damaged record is replaced by one of the present. A newer one stays, since it keeps this
/// version from trusting any blocks.
async fn update(objects: &Objects, now: Timestamp, edit: impl Fn(&mut Document)) -> Result<(), Error> {
    record::update(objects, REMOVALS_PATH, |stored| {
        let mut document = match stored {
            Stored::Valid(document) => document,
            Stored::Absent => Document::empty(),
            Stored::Damaged => {
                let unrecorded = Some(Unrecorded { until: now.nanos(), noted_at: 0 });
                Document { accepted_until: now.nanos(), unrecorded, losses_accepted_at: None }
            }
        };
        document.unrecorded = document.unrecorded.or(Some(document.all_unrecorded(now)));
        edit(&mut document);

        let is_unchanged = matches!(stored, Stored::Valid(before) if before == document);
        (!is_unchanged).then_some(document)
    })
    .await
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::future::try_join_all;

    use super::*;
    use crate::objects::Options;

    const NOW: Timestamp = Timestamp(1000);

    fn memory() -> Objects {
        Objects::open("memory:", &Options::default()).unwrap()
    }

    async fn store_with(content: &'static str) -> Objects {
        let objects = memory();
        objects.put(REMOVALS_PATH, vec![Bytes::from_static(content.as_bytes())]).await.unwrap();
        objects
    }

    #[tokio::test]
    async fn latest_time_wins() {
        let objects = memory();
        assert_eq!(accepted_until(&objects).await.unwrap(), Timestamp::MIN);

        try_join_all([3, 9, 5].map(|time| record(&objects, Timestamp(time), NOW))).await.unwrap();
        assert_eq!(
            objects.get(REMOVALS_PATH).await.unwrap().unwrap().0,
            r#"{"version":1,"accepted_until":9,"unrecorded":{"until":0,"noted_at":0}}"#
        );
    }

    #[tokio::test]
    async fn unreadable_record_proves_nothing_and_stops_no_removal() {
        let damaged = store_with("{").await;
        assert!(accepted_until(&damaged).await.is_err());
        record(&damaged, Timestamp(3), NOW).await.unwrap();
        assert_eq!(accepted_until(&damaged).await.unwrap(), NOW);

        let newer = store_with(r#"{"version":2}"#).await;
        record(&newer, Timestamp(3), NOW).await.unwrap();
        assert!(accepted_until(&newer).await.unwrap_err().is_unknown_format());
    }
}
