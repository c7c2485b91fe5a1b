//! The object `.removals` at the root of the store (docs/formats/removals.md). Blocks do not show
//! that lines have left them, but a read after a mark must know it.
//!
//! Invariants:
//! * A removal is recorded before it takes effect, so a reader looks here after reading blocks.
//! * The recorded time never decreases.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tailwater_model::Timestamp;

use crate::Error;
use crate::objects::{Objects, PutOutcome};

/// Path of the record. No tenant's folder begins with a dot, so earlier releases ignore it.
pub(crate) const REMOVALS_PATH: &str = ".removals";

const FORMAT_VERSION: u32 = 1;

/// Maximum number of attempts to change the record while others change it too.
const MAX_ATTEMPTS: usize = 16;

/// No content repeats, as [`Objects::put_if`] requires, because the time only grows.
#[derive(Deserialize, Serialize)]
struct Document {
    version: u32,
    /// A newer version may lack it.
    accepted_until: Option<i64>,
}

/// Returns a time after which no removed line was accepted.
///
/// # Errors
/// The store fails, or the record is damaged or has a newer format.
pub(crate) async fn accepted_until(objects: &Objects) -> Result<Timestamp, Error> {
    match objects.get(REMOVALS_PATH).await? {
        Some((content, _)) => parse(objects, &content),
        None => Ok(Timestamp::MIN),
    }
}

/// Records that lines are about to be removed, all of which were accepted until a time.
///
/// A damaged record is replaced by one of the present. A newer one stays, since it keeps this
/// version from trusting any blocks.
///
/// # Errors
/// The store fails. The lines must then stay.
pub(crate) async fn record(objects: &Objects, accepted_until: Timestamp, now: Timestamp) -> Result<(), Error> {
    for _ in 0..MAX_ATTEMPTS {
        let stored = objects.get(REMOVALS_PATH).await?;
        let time = match stored.as_ref().map(|(content, _)| parse(objects, content)) {
            Some(Ok(recorded)) if recorded >= accepted_until => return Ok(()),
            Some(Err(error)) if error.is_unknown_format() => return Ok(()),
            Some(Err(_damaged)) => accepted_until.max(now),
            Some(Ok(_)) | None => accepted_until,
        };

        let document = Document { version: FORMAT_VERSION, accepted_until: Some(time.nanos()) };
        let content = Bytes::from(serde_json::to_vec(&document).expect("plain data is always JSON"));
        let version = stored.as_ref().map(|(_, version)| version);
        if let PutOutcome::Done(_) = objects.put_if(REMOVALS_PATH, content, version).await? {
            return Ok(());
        }
    }
    Err(Error::Conflict)
}

fn parse(objects: &Objects, content: &[u8]) -> Result<Timestamp, Error> {
    let url = objects.url_of(REMOVALS_PATH);

    let document: Document =
        serde_json::from_slice(content).map_err(|error| Error::corrupt(&url, error.to_string()))?;
    if document.version > FORMAT_VERSION {
        return Err(Error::newer(&url, format!("version {}", document.version)));
    }
    document.accepted_until.map(Timestamp).ok_or_else(|| Error::corrupt(&url, "accepted_until is missing"))
}

#[cfg(test)]
mod tests {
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
        assert_eq!(objects.get(REMOVALS_PATH).await.unwrap().unwrap().0, r#"{"version":1,"accepted_until":9}"#);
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
