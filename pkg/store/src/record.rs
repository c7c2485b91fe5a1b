//! Small JSON objects of version 1 that change by compare-and-swap, and that nothing caches.
//!
//! Invariants:
//! * An object of a newer version is never replaced.
//! * Edits never return to an earlier content, as [`Objects::put_if`] requires.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tailwater_model::Backoff;

use crate::Error;
use crate::objects::{Objects, PutOutcome};

const VERSION: u32 = 1;

/// Maximum number of attempts to change a record while others change it too.
const MAX_ATTEMPTS: usize = 32;

/// Delays after lost races.
const RACE_BACKOFF: Backoff = Backoff::new(Duration::from_millis(3), Duration::from_millis(300));

/// A record as an edit finds it.
pub enum Stored<T> {
    /// There is no object.
    Absent,
    /// The object is no such record.
    Damaged,
    /// The content of the record.
    Valid(T),
}

#[derive(Deserialize)]
struct Header {
    version: u32,
}

#[derive(Serialize)]
struct Versioned<T> {
    version: u32,
    #[serde(flatten)]
    content: T,
}

/// Reads a record; `None` if it does not exist.
///
/// # Errors
/// The store fails, or the record is damaged or has a newer version.
pub async fn read<T: DeserializeOwned>(objects: &Objects, path: &str) -> Result<Option<T>, Error> {
    let Some((content, _)) = objects.get(path).await? else { return Ok(None) };
    parse(&objects.url_of(path), &content).map(Some)
}

/// Replaces a record by the result of `edit`, unless that is `None` or the record is newer.
///
/// # Errors
/// The store fails.
pub(crate) async fn update<T: Serialize + DeserializeOwned>(
    objects: &Objects,
    path: &str,
    edit: impl FnMut(Stored<T>) -> Option<T>,
) -> Result<(), Error> {
    match update_known(objects, path, edit).await {
        Err(error) if error.is_unknown_format() => Ok(()),
        outcome => outcome,
    }
}

/// Replaces a record by the result of `edit`, unless that is `None`.
///
/// # Errors
/// The store fails, or the record has a newer version.
pub async fn update_known<T: Serialize + DeserializeOwned>(
    objects: &Objects,
    path: &str,
    mut edit: impl FnMut(Stored<T>) -> Option<T>,
) -> Result<(), Error> {
    let mut backoff = RACE_BACKOFF;
    for _ in 0..MAX_ATTEMPTS {
        let (content, version) = objects.get(path).await?.unzip();
        let stored = match content.map(|content| parse(path, &content)) {
            None => Stored::Absent,
            Some(Ok(record)) => Stored::Valid(record),
            Some(Err(error)) if error.is_unknown_format() => return Err(error),
            Some(Err(_)) => Stored::Damaged,
        };
        let Some(content) = edit(stored) else { return Ok(()) };

        if objects.put_if(path, print(content).into(), version.as_ref()).await? != PutOutcome::Conflict {
            return Ok(());
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
    Err(Error::Conflict)
}

/// Returns the JSON of a record. Files of the data folder have the same form.
pub(crate) fn print(content: impl Serialize) -> Vec<u8> {
    serde_json::to_vec(&Versioned { version: VERSION, content }).expect("plain data is always JSON")
}

/// # Errors
/// The record is damaged or has a newer version.
pub(crate) fn parse<T: DeserializeOwned>(url: &str, content: &[u8]) -> Result<T, Error> {
    let Header { version } = serde_json::from_slice(content).map_err(|error| Error::corrupt(url, error.to_string()))?;
    if version > VERSION {
        return Err(Error::newer(url, format!("version {version}")));
    }
    serde_json::from_slice(content).map_err(|error| Error::corrupt(url, error.to_string()))
}
