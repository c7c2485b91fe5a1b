//! The object `.limits` at the root of the store (docs/formats/limits.md).
//!
//! Invariant: the object is created once and never replaced.

use bytes::Bytes;
use serde::Deserialize;

use crate::Error;
use crate::objects::Objects;

/// Path of the record. No tenant's folder begins with a dot, so earlier releases ignore it.
pub const LIMITS_PATH: &str = ".limits";

const FORMAT_VERSION: u32 = 1;

const CONTENT: &[u8] = br#"{"version":1,"global":true}"#;

#[derive(Deserialize)]
struct Document {
    version: u32,
    #[serde(default)]
    global: bool,
}

/// Returns true if the store records that limits hold for its whole cluster.
///
/// # Errors
/// The store fails, or the record is damaged or has a newer format.
pub async fn is_global(objects: &Objects) -> Result<bool, Error> {
    let Some((content, _)) = objects.get(LIMITS_PATH).await? else { return Ok(false) };
    let url = objects.url_of(LIMITS_PATH);

    let document: Document =
        serde_json::from_slice(&content).map_err(|error| Error::corrupt(&url, error.to_string()))?;
    if document.version > FORMAT_VERSION {
        return Err(Error::newer(&url, format!("version {}", document.version)));
    }
    Ok(document.global)
}

/// Creates the record, unless the store has one.
///
/// # Errors
/// The store fails. The write may have happened all the same.
pub async fn record_global(objects: &Objects) -> Result<(), Error> {
    objects.put_if(LIMITS_PATH, Bytes::from_static(CONTENT), None).await.map(drop)
}
